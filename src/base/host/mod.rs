//! What Linux, macOS, FreeBSD and Windows each tell or do in their own way. `docs/install.md` and
//! `docs/windows.md` list what a system cannot give.
//!
//! A simulated machine is a Linux on every system: it has what its file system holds in `/proc`.

#[cfg(all(unix, not(target_os = "linux")))]
mod bsd;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod not_linux;
mod procfs;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(all(unix, not(target_os = "linux")))]
use bsd as system;
#[cfg(target_os = "linux")]
use linux as system;
#[cfg(unix)]
use unix as family;
#[cfg(windows)]
use {windows as family, windows as system};

pub(crate) use family::{EventLog, open_files_limit};
pub(super) use family::{
    create_dir_all, device, free_inodes, has_input, hostname, is_regular, is_sparse, open,
    raise_open_files_limit, read_at, stderr_is_file, stderr_is_terminal, sync_dir, wording,
    write_all_at, write_vectored_at,
};
pub(super) use procfs::BOOT_ID;
pub(super) use system::{
    allocate, available, bypass_cache, entropy, exchange, memory, sync, sync_file_system,
    volume_size,
};

use super::Env;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kind of an entry in the [`EventLog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Fatal,
    Error,
    Warning,
    Notice,
    Debug,
    Trace,
}

/// Whether the machine is a Windows. Nothing may be read from `/etc`, `/usr` or `/proc` there: they
/// are folders of the current drive, which any user can create.
pub(crate) fn is_windows(env: &Env) -> bool {
    cfg!(windows) && !env.is_simulated()
}

/// The folder for temporary files.
pub(crate) fn temp_dir(env: &Env) -> PathBuf {
    if is_windows(env) {
        return std::env::temp_dir();
    }
    env.var("TMPDIR").filter(|dir| !dir.is_empty()).unwrap_or_else(|| "/tmp".to_owned()).into()
}

/// The folder for the lasting state of the program `name`, if its user has one: by systemd.exec(5), or by the
/// XDG Base Directory Specification.
pub(crate) fn state_dir(env: &Env, name: &str) -> Option<PathBuf> {
    // The specification has relative paths ignored.
    let absolute = |text: &str| Some(PathBuf::from(text)).filter(|path| path.is_absolute());
    let var = |name| absolute(&env.var(name)?);
    if is_windows(env) {
        return Some(var("LOCALAPPDATA")?.join(name));
    }
    // Users of containers and services often have the root, or a home that does not exist.
    let is_home = |home: &PathBuf| home.parent().is_some() && env.fs().metadata(home).is_ok();
    let in_home = || Some(var("HOME").filter(is_home)?.join(".local/state"));
    let of_unit = env.var("STATE_DIRECTORY").and_then(|all| absolute(all.split(':').next()?));
    of_unit.or_else(|| Some(var("XDG_STATE_HOME").or_else(in_home)?.join(name)))
}

/// Whether this process may create the folder `path`, with those above it that are missing.
pub(crate) fn may_create(env: &Env, path: &Path) -> bool {
    let present = path.ancestors().find(|above| env.fs().metadata(above).is_ok());
    env.is_simulated() || present.is_some_and(family::is_writable)
}

/// The user's home folder, or else the variables that would name it.
pub(crate) fn home_dir(env: &Env) -> Result<String, &'static str> {
    let var = |name| env.var(name).filter(|value| !value.is_empty());
    if !is_windows(env) {
        return var("HOME").ok_or("$HOME");
    }
    let on_drive = var("HOMEDRIVE").zip(var("HOMEPATH")).map(|(drive, path)| drive + &path);
    on_drive.or_else(|| var("USERPROFILE")).ok_or("%HOMEDRIVE% and %HOMEPATH% or %USERPROFILE%")
}

/// The certificate authorities that Windows trusts, in DER; `None` on a system that has them in files.
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
pub(crate) fn stored_roots(env: &Env) -> Option<Vec<Vec<u8>>> {
    #[cfg(windows)]
    let load =
        || rustls_native_certs::load_native_certs().certs.iter().map(|c| c.to_vec()).collect();
    #[cfg(unix)]
    let load = Vec::new;
    is_windows(env).then(load)
}

/// Resident memory and the number of usable cores; zero if unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// Bytes.
    pub memory: u64,
    /// Those that the process may run on.
    pub cores: usize,
}

impl Resources {
    /// Reads the current values.
    pub fn of(env: &Env) -> Self {
        if env.is_simulated() { procfs::resources(env) } else { system::resources(env) }
    }
}

/// A thread of this process, as the kernel sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thread {
    /// The kernel's number for it.
    pub id: String,
    /// Its name, as far as the kernel keeps it.
    pub name: String,
    /// `running`, `sleeping`, `blocked`, or the kernel's letter for a rarer state.
    pub state: String,
    /// CPU time used.
    pub cpu: Duration,
    /// The kernel function in which it waits, if it does and the kernel tells.
    pub waits_in: Option<String>,
}

/// The threads of this process.
///
/// # Errors
/// A sentence that says why they cannot be listed.
pub fn threads(env: &Env) -> Result<Vec<Thread>, String> {
    if env.is_simulated() { procfs::threads(env) } else { system::threads(env) }
}

/// CPU time used by the process, if available.
pub fn cpu_time(env: &Env) -> Option<Duration> {
    if env.is_simulated() { procfs::cpu_time(env) } else { system::cpu_time(env) }
}

/// Bytes that the process has mapped for its heap and thread stacks, resident or not, if the system
/// counts them.
pub fn data_bytes(env: &Env) -> Option<u64> {
    if env.is_simulated() { procfs::data_bytes(env) } else { system::data_bytes(env) }
}

/// The machine's boot id, if the system has one.
pub fn boot_id(env: &Env) -> Option<[u8; 16]> {
    if env.is_simulated() { procfs::boot_id(env) } else { system::boot_id(env) }
}

/// Identifies the system's cache of the volume that holds `path`, by the boot and the mount. Unsynced
/// writes to another cache may be lost.
pub fn cache_id(env: &Env, path: &Path) -> Option<[u8; 16]> {
    let mount = if env.is_simulated() { 0 } else { system::mount_id(path)? };
    Some((u128::from_be_bytes(boot_id(env)?) ^ u128::from(mount)).to_be_bytes())
}

/// The bytes of a UUID in hexadecimal digits.
fn uuid(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    u128::from_str_radix(&digits, 16).ok().map(u128::to_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uuid_in_either_case() {
        let bytes = 0x0a1b_2c3d_0000_4000_8000_0000_0000_00ff_u128.to_be_bytes();
        assert_eq!(uuid("0a1b2c3d-0000-4000-8000-0000000000ff\n"), Some(bytes));
        assert_eq!(uuid("0A1B2C3D-0000-4000-8000-0000000000FF"), Some(bytes));
        assert_eq!(uuid(""), None);
    }

    #[tokio::test]
    async fn this_machine_tells_about_itself() {
        let env = Env::os();
        let resources = Resources::of(&env);
        assert!(resources.memory > 0 && resources.cores > 0, "{resources:?}");
        assert!(memory() > Some(resources.memory));
        assert!(cpu_time(&env).is_some());
        assert!(boot_id(&env).is_some());
        assert_eq!(boot_id(&env), boot_id(&env));
    }

    #[tokio::test]
    async fn a_simulated_machine_tells_nothing_of_the_real_one() {
        let env = Env::simulated(1);
        assert_eq!(Resources::of(&env), Resources::default());
        assert_eq!((cpu_time(&env), data_bytes(&env), boot_id(&env)), (None, None, None));
    }
}
