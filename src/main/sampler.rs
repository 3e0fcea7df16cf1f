//! Samples where the process spends its CPU time. This belongs to the program, since a library must
//! not take over a signal of the process that embeds it.
//!
//! The signal handler only stores the interrupted address. Unwinding the stack there could deadlock
//! on a lock that the interrupted code holds.

#![allow(unsafe_code)]

use nats_server::base::sampler::{PERIOD, Sampler};
use std::ffi::{c_int, c_void};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::{io, ptr};

pub const SAMPLER: Sampler = Sampler { start, stop };

/// Room for 40 minutes of CPU time. The pages take no memory before a profile uses them.
static SAMPLES: [AtomicUsize; 1 << 18] = [const { AtomicUsize::new(0) }; 1 << 18];
static TAKEN: AtomicUsize = AtomicUsize::new(0);
static RUNNING: AtomicBool = AtomicBool::new(false);

extern "C" fn sample(_: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: with SA_SIGINFO, the kernel passes the registers of the interrupted thread.
    let address = unsafe { interrupted_at(context.cast()) };
    if let Some(slot) = SAMPLES.get(TAKEN.fetch_add(1, SeqCst)) {
        slot.store(address, SeqCst);
    }
}

/// The instruction pointer in `context`, which must be what a signal handler got.
unsafe fn interrupted_at(context: *const libc::ucontext_t) -> usize {
    // SAFETY: the caller vouches for the context. On macOS it points to the registers.
    unsafe {
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        let address = (*context).uc_mcontext.gregs[libc::REG_RIP as usize];
        #[cfg(all(target_os = "linux", target_arch = "aarch64"))]
        let address = (*context).uc_mcontext.pc;
        #[cfg(all(target_os = "macos", target_arch = "x86_64"))]
        let address = (*(*context).uc_mcontext).__ss.__rip;
        #[cfg(all(target_os = "macos", target_arch = "aarch64"))]
        let address = (*(*context).uc_mcontext).__ss.__pc;
        #[cfg(all(target_os = "freebsd", target_arch = "x86_64"))]
        let address = (*context).uc_mcontext.mc_rip;
        #[cfg(all(target_os = "freebsd", target_arch = "aarch64"))]
        let address = (*context).uc_mcontext.mc_gpregs.gp_elr;
        address as usize
    }
}

fn start() -> io::Result<()> {
    if RUNNING.swap(true, SeqCst) {
        return Err(io::Error::other("cpu profiling already in use"));
    }
    TAKEN.store(0, SeqCst);
    // The handler stays installed afterwards: a late SIGPROF would otherwise end the process.
    // SAFETY: zeros are a valid `sigaction`, and the handler touches only atomics.
    let installed = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = sample as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
        libc::sigaction(libc::SIGPROF, &action, ptr::null_mut())
    };
    if installed != 0 || set_timer(PERIOD.subsec_micros().cast_signed()) != 0 {
        RUNNING.store(false, SeqCst);
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn stop() -> Vec<usize> {
    set_timer(0);
    let taken = SAMPLES.iter().take(TAKEN.load(SeqCst)).map(|slot| slot.swap(0, SeqCst));
    let addresses = taken.filter(|address| *address != 0).collect();
    RUNNING.store(false, SeqCst);
    addresses
}

/// Has the kernel send SIGPROF after every `micros` of CPU time; 0 turns that off.
fn set_timer(micros: i32) -> c_int {
    // `tv_usec` has 32 bits on macOS, and 64 elsewhere.
    #[allow(clippy::useless_conversion)]
    let period = libc::timeval { tv_sec: 0, tv_usec: micros.into() };
    let timer = libc::itimerval { it_interval: period, it_value: period };
    // SAFETY: the call only reads `timer`.
    unsafe { libc::setitimer(libc::ITIMER_PROF, &timer, ptr::null_mut()) }
}
