//! The `nats-server` executable, a thin wrapper around the library.

#[cfg(all(unix, any(target_arch = "x86_64", target_arch = "aarch64")))]
#[path = "main/sampler.rs"]
mod sampler;

use std::process::ExitCode;

/// glibc's allocator cannot release heap memory below a live allocation, which holds on to
/// gigabytes after a burst of buffered output. jemalloc releases it within seconds.
#[cfg(all(feature = "jemalloc", target_os = "linux", target_env = "gnu"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// How the allocator starts out; `_RJEM_MALLOC_CONF` changes it at run time. Messages are not
/// allocated for, so one arena does, and what one thread frees another uses. What is free goes back to
/// the system after a second. It stands here since `cargo install --git` reads no `.cargo/config.toml`.
// SAFETY: jemalloc declares this symbol as a weak pointer to a NUL-terminated string, for programs to define.
#[cfg(all(feature = "jemalloc", target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 = &c"narenas:1,dirty_decay_ms:1000".to_bytes_with_nul()[0];

/// Restricts host lookups to the hosts file and DNS, as upstream does, in the order of
/// `/etc/nsswitch.conf`. Other sources make glibc load NSS modules, which crash a static executable
/// unless they come from the glibc release it was built with.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
fn look_up_names_without_modules() {
    use std::ffi::{c_char, c_int};
    // The declaration from <nss.h>.
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    let order = if nats_server::base::net::asks_dns_first() { c"dns files" } else { c"files dns" };
    // SAFETY: both arguments are NUL-terminated strings, which glibc copies; no other thread runs
    // yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), order.as_ptr()) };
}

/// Blocks or unblocks the server's signals in this thread. The kernel keeps blocked ones pending.
#[cfg(unix)]
#[allow(unsafe_code)]
fn block_signals(blocked: bool) {
    let how = if blocked { libc::SIG_BLOCK } else { libc::SIG_UNBLOCK };
    // SAFETY: zeros are a valid `sigset_t`, and the pointer for the old mask may be null.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2] {
            libc::sigaddset(&mut set, signal);
        }
        libc::pthread_sigmask(how, &set, std::ptr::null_mut());
    }
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    look_up_names_without_modules();
    let args: Vec<String> = std::env::args().skip(1).collect();
    let env = nats_server::base::Env::os();
    #[cfg(unix)]
    let env = env.with_signal_mask(block_signals);
    #[cfg(all(unix, any(target_arch = "x86_64", target_arch = "aarch64")))]
    let env = env.with_sampler(sampler::SAMPLER);
    nats_server::base::signals::run_program(env, |env| nats_server::server::cli::run_in(env, &args))
}
