//! A file system in memory that fails like real disks, for tests of crashes and errors.
//!
//! It models these faults:
//!
//! - **Power loss** ([`CrashFs::crash`]). Every file has a live content, which programs see, and a
//!   durable one. [`File::sync_data`] and [`File::sync_all`] make a file's changes durable. Changes
//!   that were not synced may be lost, kept, kept up to any byte, or kept in sectors of 512 bytes
//!   in any order; or the file has its new length without the data. Names are independent of
//!   content: creating, renaming or removing is durable after [`Fs::sync_dir`] on a directory that
//!   it affects. Until then any subset of these changes may survive. However, a change never
//!   survives without older ones of the same name, and a rename survives completely or not at all.
//!   Syncing a file does not make its name durable.
//! - **Death of the process** ([`CrashFs::kill`]). Everything that was written survives.
//! - **A failed operation** ([`CrashFs::fail_at`]). The n-th operation from now reports an I/O
//!   error or a full disk, or reads too little. Writing to a full disk leaves the first half. A
//!   failed sync loses what it should have written; as on Linux, later syncs succeed without it.
//! - **A freeze at the n-th operation** ([`Fault::Freeze`]). This operation and all later ones fail
//!   and change nothing, so a test can crash at every operation in a loop.
//! - **A damaged medium** ([`CrashFs::flip_bit`], [`CrashFs::truncate`]). The stored content of a
//!   file changes.
//!
//! [`CrashFs::windows`] adds the rules of that system. Otherwise it does not model hard links.
//! Nor does it model permissions, times, or reads that return old data.
//!
//! The outcome depends only on the calls and the seeds.

mod image;
mod names;
#[cfg(test)]
mod tests;
mod windows;
#[cfg(test)]
mod windows_tests;

use super::{DirLock, File, Fs, Metadata, MovableFiles, OpenMode, SCRATCH, Sharing};
use crate::base::Rng;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedMap};
use image::FileImage;
use names::{Ino, Names};
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use windows::{Held, Windows};

const ROOT: Ino = 0;

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `EIO`.
    Io,
    /// `ENOSPC`; a write leaves the first half of its data.
    NoSpace,
    /// `EACCES`.
    Denied,
    /// Another program has the file open.
    Busy,
    /// A read returns half of the available data; other operations succeed.
    ShortRead,
    /// This operation and all later ones fail with `EIO` and change nothing.
    Freeze,
}

/// A file system with the faults that the module's documentation lists. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct CrashFs {
    disk: Arc<Mutex<Disk>>,
    /// The disk as programs use it.
    fs: Arc<dyn Fs>,
    is_windows: bool,
}

/// The disk with Unix's rules.
#[derive(Clone, Debug)]
struct Bare(Arc<Mutex<Disk>>);

#[derive(Clone, Debug, PartialEq)]
enum Node {
    File(FileImage),
    Dir,
}

#[derive(Clone, Debug)]
struct Disk {
    nodes: Vec<Node>,
    names: Names,
    /// Number of operations so far.
    operations: u64,
    bytes_read: u64,
    faults: SortedMap<u64, Fault>,
    frozen: bool,
    held: Held,
}

#[derive(Debug)]
struct CrashFile {
    disk: Arc<Mutex<Disk>>,
    ino: Ino,
    writable: bool,
}

impl Default for CrashFs {
    fn default() -> Self {
        Self::with(Disk::new(vec![Node::Dir], Names::default()), false)
    }
}

impl CrashFs {
    /// An empty disk with Windows' rules for open files and names, behind what the server puts in
    /// front of a real one there. Its root counts as a locked store.
    pub fn windows() -> Self {
        let mut disk = Disk::new(vec![Node::Dir], Names::default());
        disk.add(ROOT, OsStr::new(SCRATCH), Node::Dir);
        disk.names.sync(ROOT);
        Self::with(disk, true)
    }

    /// An empty disk with Unix's rules for an even number, and with Windows' for an odd one.
    pub fn either(number: u64) -> Self {
        if number.is_multiple_of(2) { Self::default() } else { Self::windows() }
    }

    fn with(disk: Disk, is_windows: bool) -> Self {
        let disk = Arc::new(Mutex::new(Rank::Disk, disk));
        let bare = Bare(disk.clone());
        if !is_windows {
            return Self { disk, fs: Arc::new(bare), is_windows };
        }
        let fs = MovableFiles::new(Arc::new(Windows(bare)));
        fs.take_over(Path::new("/"));
        disk.lock().operations = 0;
        Self { disk, fs: Arc::new(fs), is_windows }
    }

    /// The paths that were asked for although Windows forbids a name in them.
    pub fn forbidden_paths(&self) -> Vec<PathBuf> {
        self.disk.lock().held.forbidden.clone()
    }

    /// Number of operations so far, including failed ones.
    pub fn operations(&self) -> u64 {
        self.disk.lock().operations
    }

    /// Number of bytes read from files so far.
    pub fn bytes_read(&self) -> u64 {
        self.disk.lock().bytes_read
    }

    /// The bytes of all files that have a name.
    pub fn used(&self) -> u64 {
        let disk = self.disk.lock();
        let len = |ino: Ino| match &disk.nodes[ino] {
            Node::File(file) => file.live().len() as u64,
            Node::Dir => 0,
        };
        disk.names.all().map(len).sum()
    }

    /// Makes the `n`-th operation from now fail; 1 is the next one.
    pub fn fail_at(&self, n: u64, fault: Fault) {
        let mut disk = self.disk.lock();
        let at = disk.operations.saturating_add(n);
        disk.faults.insert(at, fault);
    }

    /// The disk after a power loss now. The same seed gives the same result. This disk continues to
    /// work.
    pub fn crash(&self, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed);
        let disk = self.disk.lock();
        let nodes = disk.nodes.iter().map(|node| match node {
            Node::Dir => Node::Dir,
            Node::File(file) => Node::File(FileImage::settled(file.after_power_loss(&mut rng))),
        });
        let nodes = nodes.collect();
        let names = disk.names.clone().after_power_loss(&mut rng);
        drop(disk);
        Self::with(Disk::new(nodes, Names::settled(names)), self.is_windows)
    }

    /// The disk as the next process finds it if this one dies now. This disk continues to work.
    pub fn kill(&self) -> Self {
        let disk = self.disk.lock();
        let copy = Disk::new(disk.nodes.clone(), disk.names.clone());
        drop(disk);
        Self::with(copy, self.is_windows)
    }

    /// Whether both disks have the same content, and the same part of it is durable. Code that only
    /// reads must not change either.
    pub fn holds_the_same(&self, other: &Self) -> bool {
        let (nodes, names) = {
            let other = other.disk.lock();
            (other.nodes.clone(), other.names.clone())
        };
        let disk = self.disk.lock();
        disk.nodes == nodes && disk.names == names
    }

    /// Flips bit `bit` (0 is the lowest of the first byte) of a file.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let offset = usize::try_from(bit / 8).map_err(io::Error::other)?;
        let found = self.disk.lock().file(path)?.damage(offset, 1 << (bit % 8));
        if found { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    /// Cuts a file to its first `len` bytes.
    pub fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.disk.lock().file(path)?.cut(len);
        Ok(())
    }

    /// All files, sorted, with their live content.
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let disk = self.disk.lock();
        let mut found = Vec::new();
        let mut dirs = vec![(PathBuf::from("/"), ROOT)];
        while let Some((path, dir)) = dirs.pop() {
            for (name, ino) in disk.names.list(dir) {
                match &disk.nodes[ino] {
                    Node::Dir => dirs.push((path.join(name), ino)),
                    Node::File(file) => found.push((path.join(name), file.live().to_vec())),
                }
            }
        }
        found.order();
        found
    }
}

impl Disk {
    fn new(nodes: Vec<Node>, names: Names) -> Self {
        let (faults, held) = Default::default();
        Self { nodes, names, operations: 0, bytes_read: 0, faults, frozen: false, held }
    }

    /// Counts an operation. Returns the fault injected for it, or an error if the disk is frozen.
    fn begin(&mut self) -> io::Result<Option<Fault>> {
        self.operations += 1;
        let fault = self.faults.remove(&self.operations);
        self.frozen |= fault == Some(Fault::Freeze);
        if self.frozen {
            return Err(io_error());
        }
        Ok(fault)
    }

    /// Like [`Disk::begin`], for an operation that succeeds or fails as a whole.
    fn begin_whole(&mut self) -> io::Result<()> {
        match self.begin()? {
            Some(Fault::Io) => Err(io_error()),
            Some(Fault::Denied) => Err(ErrorKind::PermissionDenied.into()),
            Some(Fault::Busy) => Err(ErrorKind::ResourceBusy.into()),
            Some(Fault::NoSpace) => Err(ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }

    fn lookup(&self, path: &Path) -> io::Result<Ino> {
        let mut at = ROOT;
        for name in parts(path)? {
            if !matches!(self.nodes[at], Node::Dir) {
                return Err(ErrorKind::NotADirectory.into());
            }
            at = self.names.find(at, name).ok_or(ErrorKind::NotFound)?;
        }
        Ok(at)
    }

    /// The directory of a path, and the name within it.
    fn place<'p>(&self, path: &'p Path) -> io::Result<(Ino, &'p OsStr)> {
        let mut names = parts(path)?;
        let name = names.pop().ok_or(ErrorKind::InvalidInput)?;
        let mut at = ROOT;
        for part in names {
            at = self.names.find(at, part).ok_or(ErrorKind::NotFound)?;
        }
        if matches!(self.nodes[at], Node::Dir) {
            Ok((at, name))
        } else {
            Err(ErrorKind::NotADirectory.into())
        }
    }

    fn file(&mut self, path: &Path) -> io::Result<&mut FileImage> {
        let ino = self.lookup(path)?;
        self.image(ino)
    }

    fn image(&mut self, ino: Ino) -> io::Result<&mut FileImage> {
        match &mut self.nodes[ino] {
            Node::File(file) => Ok(file),
            Node::Dir => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn is_dir(&self, ino: Ino) -> bool {
        matches!(self.nodes[ino], Node::Dir)
    }

    fn add(&mut self, dir: Ino, name: &OsStr, node: Node) -> Ino {
        let ino = self.nodes.len();
        self.nodes.push(node);
        self.names.insert(dir, name, ino);
        ino
    }

    /// Everything below a directory, deepest first, so that it can be removed name by name.
    fn below(&self, dir: Ino) -> Vec<(Ino, std::ffi::OsString)> {
        let mut found = Vec::new();
        let mut dirs = vec![dir];
        while let Some(dir) = dirs.pop() {
            for (name, ino) in self.names.list(dir) {
                found.push((dir, name.to_owned()));
                if self.is_dir(ino) {
                    dirs.push(ino);
                }
            }
        }
        found.reverse();
        found
    }
}

/// `ERROR_IO_DEVICE` or `EIO`.
fn io_error() -> io::Error {
    io::Error::from_raw_os_error(if cfg!(windows) { 1117 } else { 5 })
}

/// The components of a path, from the root.
fn parts(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name),
            Component::RootDir | Component::CurDir => {}
            _ => return Err(ErrorKind::InvalidInput.into()),
        }
    }
    Ok(names)
}

impl CrashFile {
    fn write(&self, offset: Option<u64>, buf: &[u8]) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let fault = disk.begin()?;
        if !self.writable {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let file = disk.image(self.ino)?;
        let offset = match offset {
            Some(offset) => usize::try_from(offset).map_err(io::Error::other)?,
            None => file.live().len(),
        };
        offset.checked_add(buf.len()).ok_or(ErrorKind::FileTooLarge)?;
        match fault {
            Some(Fault::Io) => Err(io_error()),
            Some(Fault::Denied) => Err(ErrorKind::PermissionDenied.into()),
            Some(Fault::NoSpace) => {
                file.write(offset, &buf[..buf.len() / 2]);
                Err(ErrorKind::StorageFull.into())
            }
            _ => {
                file.write(offset, buf);
                Ok(())
            }
        }
    }
}

impl File for CrashFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.disk.lock();
        let fault = disk.begin()?;
        if fault == Some(Fault::Io) {
            return Err(io_error());
        }
        let content = disk.image(self.ino)?.live();
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(content.len());
        let mut n = buf.len().min(content.len() - start);
        if fault == Some(Fault::ShortRead) {
            n /= 2;
        }
        buf[..n].copy_from_slice(&content[start..start + n]);
        disk.bytes_read += n as u64;
        Ok(n)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write(Some(offset), buf)
    }

    fn append(&self, buf: &[u8]) -> io::Result<()> {
        self.write(None, buf)
    }

    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()> {
        self.write(None, &parts.concat())
    }

    fn len(&self) -> io::Result<u64> {
        let mut disk = self.disk.lock();
        disk.begin_whole()?;
        Ok(disk.image(self.ino)?.live().len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.begin_whole()?;
        if !self.writable {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let len = usize::try_from(len).map_err(io::Error::other)?;
        disk.image(self.ino)?.set_len(len);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let begun = disk.begin_whole();
        let frozen = disk.frozen;
        let file = disk.image(self.ino)?;
        match begun {
            Ok(()) => file.sync(),
            Err(_) if !frozen => file.sync_failed(),
            Err(_) => {}
        }
        begun
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}

macro_rules! passed {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> $result {
            self.fs.$name($($arg),*)
        })*
    };
}

impl Fs for CrashFs {
    passed! {
        open(path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>>;
        metadata(path: &Path) -> io::Result<Metadata>;
        read_dir(path: &Path) -> io::Result<Vec<PathBuf>>;
        create_dir_all(path: &Path) -> io::Result<()>;
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove_file(path: &Path) -> io::Result<()>;
        remove_dir(path: &Path) -> io::Result<()>;
        remove_dir_all(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        lock_dir(path: &Path, sharing: Sharing) -> io::Result<DirLock>;
        has_windows_names() -> bool;
    }
}

impl Fs for Bare {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let (dir, name) = disk.place(path)?;
        let ino = match disk.names.find(dir, name) {
            Some(_) if mode.create_new => return Err(ErrorKind::AlreadyExists.into()),
            Some(ino) => {
                let file = disk.image(ino)?;
                if mode.truncate && !file.live().is_empty() {
                    file.set_len(0);
                }
                ino
            }
            None if mode.create || mode.create_new => {
                disk.add(dir, name, Node::File(FileImage::default()))
            }
            None => return Err(ErrorKind::NotFound.into()),
        };
        let writable = mode.write || mode.append;
        Ok(Box::new(CrashFile { disk: Arc::clone(&self.0), ino, writable }))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let ino = disk.lookup(path)?;
        Ok(match &disk.nodes[ino] {
            Node::File(file) => Metadata {
                len: file.live().len() as u64,
                is_dir: false,
                is_sparse: false,
                modified_ns: 0,
            },
            Node::Dir => Metadata { len: 0, is_dir: true, is_sparse: false, modified_ns: 0 },
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let dir = disk.lookup(path)?;
        if !disk.is_dir(dir) {
            return Err(ErrorKind::NotADirectory.into());
        }
        Ok(disk.names.list(dir).map(|(name, _)| path.join(name)).collect())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        let mut at = ROOT;
        for name in parts(path)? {
            at = match disk.names.find(at, name) {
                Some(ino) if disk.is_dir(ino) => ino,
                Some(_) => return Err(ErrorKind::NotADirectory.into()),
                None => {
                    disk.begin_whole()?;
                    disk.add(at, name, Node::Dir)
                }
            };
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let source = disk.place(from)?;
        let ino = disk.names.find(source.0, source.1).ok_or(ErrorKind::NotFound)?;
        let target = disk.place(to)?;
        if from != to && to.starts_with(from) {
            return Err(ErrorKind::InvalidInput.into());
        }
        match disk.names.find(target.0, target.1) {
            Some(old) if old == ino => return Ok(()),
            Some(old) => match (disk.is_dir(ino), disk.is_dir(old)) {
                (false, true) => return Err(ErrorKind::IsADirectory.into()),
                (true, false) => return Err(ErrorKind::NotADirectory.into()),
                (true, true) if disk.names.list(old).next().is_some() => {
                    return Err(ErrorKind::DirectoryNotEmpty.into());
                }
                _ => {}
            },
            None => {}
        }
        disk.names.rename(source, target, ino);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let (dir, name) = disk.place(path)?;
        let ino = disk.names.find(dir, name).ok_or(ErrorKind::NotFound)?;
        if disk.is_dir(ino) {
            return Err(ErrorKind::IsADirectory.into());
        }
        disk.names.remove(dir, name);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let (dir, name) = disk.place(path)?;
        let ino = disk.names.find(dir, name).ok_or(ErrorKind::NotFound)?;
        if !disk.is_dir(ino) {
            return Err(ErrorKind::NotADirectory.into());
        }
        if disk.names.list(ino).next().is_some() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        disk.names.remove(dir, name);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        let (dir, name) = disk.place(path)?;
        let ino = disk.names.find(dir, name).ok_or(ErrorKind::NotFound)?;
        if !disk.is_dir(ino) {
            return Err(ErrorKind::NotADirectory.into());
        }
        for (dir, name) in disk.below(ino) {
            disk.begin_whole()?;
            disk.names.remove(dir, &name);
        }
        disk.begin_whole()?;
        disk.names.remove(dir, name);
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.begin_whole()?;
        let dir = disk.lookup(path)?;
        if !disk.is_dir(dir) {
            return Err(ErrorKind::NotADirectory.into());
        }
        disk.names.sync(dir);
        Ok(())
    }
}
