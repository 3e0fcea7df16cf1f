//! macOS and FreeBSD, which have `sysctl` where Linux has `/proc`.

pub use super::not_linux::{allocate, bypass_cache, entropy, exchange, mount_id, sync_file_system};

use super::{Resources, Thread, uuid};
use crate::base::Env;
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;
use sysctl::{Ctl, CtlValue, Sysctl};

const IS_MACOS: bool = cfg!(target_os = "macos");

fn value(name: &str) -> Option<CtlValue> {
    Ctl::new(name).ok()?.value().ok()
}

/// The systems differ in the C types of their numbers.
fn number(name: &str) -> Option<u64> {
    match value(name)? {
        CtlValue::Int(n) | CtlValue::S32(n) => n.try_into().ok(),
        CtlValue::Long(n) | CtlValue::S64(n) => n.try_into().ok(),
        CtlValue::Uint(n) | CtlValue::U32(n) => Some(n.into()),
        CtlValue::Ulong(n) | CtlValue::U64(n) => Some(n),
        _ => None,
    }
}

/// Total RAM in bytes, if known.
pub fn memory() -> Option<u64> {
    // macOS has `hw.physmem`, too, but in 32 bits.
    number(if IS_MACOS { "hw.memsize" } else { "hw.physmem" })
}

/// The time of the boot would not do, since it moves when the clock is set.
pub fn boot_id(_: &Env) -> Option<[u8; 16]> {
    match value(if IS_MACOS { "kern.bootsessionuuid" } else { "kern.boot_id" })? {
        CtlValue::String(text) => uuid(&text),
        CtlValue::Struct(bytes) => bytes.try_into().ok(),
        _ => None,
    }
}

pub fn cpu_time(_: &Env) -> Option<Duration> {
    clock_gettime(ClockId::ProcessCPUTime).try_into().ok()
}

/// The size of the address space is no substitute: on macOS it is hundreds of gigabytes.
pub fn data_bytes(_: &Env) -> Option<u64> {
    None
}

pub fn resources(_: &Env) -> Resources {
    Resources {
        memory: memory_stats::memory_stats().map_or(0, |found| found.physical_mem as u64),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
    }
}

pub fn threads(env: &Env) -> Result<Vec<Thread>, String> {
    let tool = if IS_MACOS { "sample" } else { "procstat -kk" };
    Err(format!("Threads are listed only on Linux; run `{tool} {}`", env.pid()))
}

/// The most descriptors that a process gets, whatever its hard limit says. On macOS that limit is
/// usually "unlimited", which cannot become the soft one.
pub fn open_files_ceiling() -> Option<u64> {
    number("kern.maxfilesperproc")
}

/// Free bytes on the file system that holds the path, if known.
// The types of the fields differ between the two systems.
#[allow(clippy::useless_conversion)]
pub fn available(path: &Path) -> Option<u64> {
    // Not `statvfs`: macOS counts its blocks in 32 bits, and FreeBSD drops the sign of a count that
    // is negative once root's reserve is in use.
    let found = rustix::fs::statfs(path).ok()?;
    Some(u64::try_from(found.f_bavail).unwrap_or(0).saturating_mul(found.f_bsize.into()))
}

/// All bytes of the file system that holds the path, if known.
pub fn volume_size(path: &Path) -> Option<u64> {
    let found = rustix::fs::statfs(path).ok()?;
    Some(found.f_blocks.saturating_mul(found.f_bsize.into()))
}

/// Makes a file durable with `how`, which is one of std's two syncs.
///
/// On macOS both are `F_FULLFSYNC`, since `fsync` leaves the data in the drive's cache. File systems
/// without it, such as SMB shares, get `fsync`, as with upstream. No other error is retried: a
/// second sync may succeed although the data is lost.
pub fn sync(file: &File, how: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let is_unknown = |error: &io::Error| {
        matches!(Errno::from_io_error(error), Some(Errno::NOTSUP | Errno::NOTTY | Errno::INVAL))
    };
    match how(file) {
        Err(e) if IS_MACOS && is_unknown(&e) => {
            Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        synced => synced,
    }
}
