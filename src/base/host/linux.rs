//! Linux, with glibc or musl.

pub use super::procfs::{boot_id, cpu_time, data_bytes, resources, threads};

use std::fs::File;
use std::io;
use std::path::Path;

/// Total RAM in bytes, if known.
pub fn memory() -> Option<u64> {
    let found = rustix::system::sysinfo();
    Some(found.totalram as u64 * u64::from(found.mem_unit))
}

/// Fills `buf` with bytes that are good enough for secrets.
pub fn entropy(buf: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while filled < buf.len() {
        match rustix::rand::getrandom(&mut buf[filled..], rustix::rand::GetRandomFlags::empty()) {
            Ok(n) => filled += n,
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// The most descriptors that a process gets, whatever its hard limit says. Here that limit is true.
pub fn open_files_ceiling() -> Option<u64> {
    None
}

/// Free bytes on the file system that holds the path, if known.
pub fn available(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// All bytes of the file system that holds the path, if known.
pub fn volume_size(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_blocks.saturating_mul(found.f_frsize))
}

/// Gives a file room for `len` bytes at `offset` without writing them. Not every file system can.
pub fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, len)?)
}

/// Makes a file durable with `how`, which is one of std's two syncs.
///
/// Linux marks pages as clean although their write has failed. They could be read, and a later sync would
/// pass without writing them. So a failure drops them from the cache.
pub fn sync(file: &File, how: fn(&File) -> io::Result<()>) -> io::Result<()> {
    how(file).inspect_err(|_| _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed))
}

/// Sets whether reads and writes of a file bypass the cache. Not every file system can.
pub fn bypass_cache(file: &File, is_on: bool) -> io::Result<()> {
    let mut flags = rustix::fs::fcntl_getfl(file)?;
    flags.set(rustix::fs::OFlags::DIRECT, is_on);
    Ok(rustix::fs::fcntl_setfl(file, flags)?)
}

/// A number for the mount that holds the path, which no other mount of this boot has. Linux tells it
/// from 6.8 on.
pub fn mount_id(path: &Path) -> Option<u64> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    const MNT_ID_UNIQUE: u32 = 0x4000;
    let wanted = StatxFlags::from_bits_retain(MNT_ID_UNIQUE);
    let found = statx(CWD, path, AtFlags::empty(), wanted).ok()?;
    (found.stx_mask & MNT_ID_UNIQUE != 0).then_some(found.stx_mnt_id)
}

/// Makes all of the file system that holds the path durable.
pub fn sync_file_system(path: &Path) -> io::Result<()> {
    const FUSE: rustix::fs::FsWord = 0x6573_5546;
    let file = File::open(path)?;
    // The call succeeds without reaching the program that has the files.
    if rustix::fs::fstatfs(&file)?.f_type == FUSE {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(rustix::fs::syncfs(file)?)
}

/// Swaps two names in one step.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(|errno| match errno {
        // The file system does not know the flag, or a folder is in a lower layer of an overlay.
        rustix::io::Errno::INVAL | rustix::io::Errno::XDEV => io::ErrorKind::Unsupported.into(),
        errno => errno.into(),
    })
}
