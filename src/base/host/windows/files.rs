//! Files and folders. They have no permission bits, but inherit the access rights of their folder.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, IoSlice};
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use winsafe::co;

/// Parts of a write are copied together up to this many bytes, to save system calls.
const GATHERED_MAX: usize = 1 << 20;

/// Free bytes on the file system that holds the folder, if known.
pub fn available(path: &Path) -> Option<u64> {
    Some(free_and_all(path)?.0)
}

/// All bytes of the file system that holds the folder, if known.
pub fn volume_size(path: &Path) -> Option<u64> {
    Some(free_and_all(path)?.1)
}

fn free_and_all(path: &Path) -> Option<(u64, u64)> {
    // The name of a share must end with a separator.
    let folder = path.join("");
    let (mut free, mut all) = (0, 0);
    winsafe::GetDiskFreeSpaceEx(Some(folder.to_str()?), Some(&mut free), Some(&mut all), None)
        .ok()?;
    Some((free, all))
}

/// Opens a file.
pub fn open(options: &mut OpenOptions, path: &Path, _mode: u32) -> io::Result<File> {
    options.open(path)
}

/// Creates a directory and its parents.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)
}

/// Makes a file durable with `how`, which is one of std's two syncs. It must be open for writing.
pub fn sync(file: &File, how: fn(&File) -> io::Result<()>) -> io::Result<()> {
    how(file)
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    // Without this flag, a directory cannot be opened.
    let flags = co::FILE_FLAG::BACKUP_SEMANTICS.raw();
    let dir = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
    let lacking = [co::ERROR::INVALID_FUNCTION, co::ERROR::NOT_SUPPORTED, co::ERROR::ACCESS_DENIED];
    let lacking = lacking.map(|code| Some(code.raw().cast_signed()));
    dir.sync_all().map_err(|e| match lacking.contains(&e.raw_os_error()) {
        true => io::ErrorKind::Unsupported.into(),
        false => e,
    })
}

/// No file system is synced as a whole, so none need be told apart.
pub fn device(_: &Metadata) -> u64 {
    0
}

/// Only an attempt tells what a folder's access list allows. Users may write to their own folders.
pub fn is_writable(_: &Path) -> bool {
    true
}

/// A file has holes only if its writer asks for that.
pub fn is_sparse(_: &Metadata) -> bool {
    false
}

/// NTFS has no fixed number of files.
pub fn free_inodes(_: &Path) -> Option<u64> {
    None
}

/// Whether an open file is a regular one. The metadata of a pipe claims so, too.
pub fn is_regular(file: &File, metadata: &Metadata) -> bool {
    metadata.is_file() && winapi_util::file::typ(file).is_ok_and(|kind| kind.is_disk())
}

/// Reads once at `offset`.
pub fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buf, offset)
}

/// Writes all of `buf` at `offset`.
pub fn write_all_at(file: &File, buf: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buf.len() {
        match file.seek_write(&buf[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            n => done += n,
        }
    }
    Ok(())
}

/// Writes some of `parts` at `offset`, and returns how many bytes. Windows itself gathers only whole
/// pages, past its cache.
pub fn write_vectored_at(file: &File, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
    let mut len = 0;
    let fitting = parts.iter().take_while(|part| {
        len += part.len();
        len <= GATHERED_MAX
    });
    let fitting: Vec<&[u8]> = fitting.map(|part| &**part).collect();
    match (fitting.len(), parts.first()) {
        (0 | 1, Some(first)) => file.seek_write(first, offset),
        _ => file.seek_write(&fitting.concat(), offset),
    }
}
