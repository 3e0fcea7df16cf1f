//! What macOS, FreeBSD and Windows have in common.

use std::fs::File;
use std::io;
use std::path::Path;

/// Fills `buf` with bytes that are good enough for secrets.
pub fn entropy(buf: &mut [u8]) -> io::Result<()> {
    getrandom::fill(buf).map_err(io::Error::other)
}

/// Only Linux is asked for room without writing to it.
pub fn allocate(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux waits for the sync of a whole file system, for any user.
pub fn sync_file_system(_path: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux is asked to swap two names in one step.
pub fn exchange(_one: &Path, _other: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux is asked to bypass its cache.
pub fn bypass_cache(_file: &File, _is_on: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux tells one mount of a volume from the next, so elsewhere all count as the same.
pub fn mount_id(_path: &Path) -> Option<u64> {
    Some(0)
}
