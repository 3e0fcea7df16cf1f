//! What Linux, macOS and FreeBSD have in common.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use smallvec::SmallVec;
use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Whether a read from any of these sockets would return at once.
pub fn has_input<'a>(sockets: impl Iterator<Item = &'a tokio::net::TcpStream>) -> bool {
    let mut asked: SmallVec<[_; 4]> = sockets.map(|it| PollFd::new(it, PollFlags::IN)).collect();
    poll(&mut asked, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// The machine's name.
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// How many file descriptors the process may have (`ulimit -n`).
pub fn open_files_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard limit.
pub fn raise_open_files_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = maximum.into_iter().chain(super::system::open_files_ceiling()).min();
    if current != highest {
        // If the system refuses, the server runs with the present limit.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum });
    }
}

/// Whether standard error is a regular file.
pub fn stderr_is_file() -> bool {
    use rustix::fs::{FileType, fstat};
    let found = fstat(rustix::stdio::stderr());
    found.is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::RegularFile)
}

/// Whether standard error is a terminal.
pub fn stderr_is_terminal() -> bool {
    rustix::termios::isatty(io::stderr())
}

/// glibc's text of an error for which musl has another.
pub fn wording(error: &io::Error) -> Option<&'static str> {
    match Errno::from_io_error(error)? {
        Errno::ADDRINUSE => Some("address already in use"),
        Errno::ADDRNOTAVAIL => Some("cannot assign requested address"),
        Errno::MFILE => Some("too many open files"),
        Errno::IO => Some("input/output error"),
        _ => None,
    }
}

/// Opens a file. One that this creates has the permission bits `mode`.
pub fn open(options: &mut OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    options.mode(mode).open(path)
}

/// Creates a directory and its parents, for their owner alone.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    super::sync(&File::open(path)?, File::sync_all)
}

/// Tells the file systems of two paths apart.
pub fn device(metadata: &Metadata) -> u64 {
    metadata.dev()
}

/// Whether this process may create names in a folder. That is false on a volume that is mounted read-only.
pub fn is_writable(folder: &Path) -> bool {
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK).is_ok()
}

/// Whether a file takes less room than its length.
pub fn is_sparse(metadata: &Metadata) -> bool {
    metadata.blocks().saturating_mul(512) < metadata.len()
}

/// Free inodes on the file system that holds the path, if it has a fixed number.
pub fn free_inodes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().filter(|found| found.f_files > 0).map(|found| found.f_favail)
}

/// Whether an open file is a regular one, and no pipe, terminal or directory.
pub fn is_regular(_: &File, metadata: &Metadata) -> bool {
    metadata.is_file()
}

/// Reads once at `offset`.
pub fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buf, offset)
}

/// Writes all of `buf` at `offset`.
pub fn write_all_at(file: &File, buf: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(buf, offset)
}

/// Writes some of `parts` at `offset`, and returns how many bytes.
pub fn write_vectored_at(file: &File, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
    Ok(rustix::io::pwritev(file, parts, offset)?)
}

/// Only Windows has an event log.
#[derive(Debug)]
pub enum EventLog {}

impl EventLog {
    pub fn open() -> Option<io::Result<Self>> {
        None
    }

    pub fn report(&self, _: super::Event, _: &str) -> io::Result<()> {
        match *self {}
    }
}
