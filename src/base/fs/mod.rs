//! The file system: a small synchronous interface with three implementations. One uses the
//! operating system, one keeps files in memory, and one in memory fails like real disks. Code on
//! network threads calls it through [`crate::base::tasks::TaskScope::blocking`].

mod behind;
mod crash;
mod direct;
mod folders;
mod gate;
mod mem;
mod movable;
mod os;
mod pipes;
mod pool;
mod space;
mod windows_names;

pub use behind::{QUEUED_HIGH, WriteBehind};
pub use crash::{CrashFs, Fault};
pub use folders::DirLock;
pub(crate) use folders::SCRATCH;
pub use gate::{
    Gate, GateStats, GatedFs, OPERATIONS_DEFAULT, OPERATIONS_MAX, OPERATIONS_MIN, Pass,
};
pub use mem::MemFs;
pub(crate) use movable::MovableFiles;
pub use os::OsFs;
pub use pipes::PipesKept;
pub use pool::FilePool;
pub use space::{Space, is_no_room};
pub use windows_names::windows_objection;

use std::io;
use std::path::{Path, PathBuf};

/// How to open a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenMode {
    /// Allow writing.
    pub write: bool,
    /// Do not open for reading, so that permission to write is enough.
    pub no_read: bool,
    /// Create it if it does not exist.
    pub create: bool,
    /// Fail if it exists.
    pub create_new: bool,
    /// Remove the previous content.
    pub truncate: bool,
    /// Append every write, even if another process appends, too.
    pub append: bool,
    /// Keep the descriptor, so that the file stays readable after it is removed or replaced.
    /// Otherwise a [`FilePool`] may close the file, and open its path again.
    pub pinned: bool,
    /// Let writes bypass the system's cache, where it can do that. A write may then replace what
    /// follows it by zeros, up to the next multiple of 4 KiB, so this suits only a log.
    pub direct: bool,
    /// Let a [`WriteBehind`] queue its writes, and its creation.
    pub behind: bool,
    /// Permission bits of a created file; 0 means `0o600`.
    pub mode: u32,
}

/// Metadata of a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Length in bytes.
    pub len: u64,
    /// Whether the file takes less room than its length.
    pub is_sparse: bool,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Last change, nanoseconds since the Unix epoch.
    pub modified_ns: i64,
}

/// Who else may hold the lock of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Nobody.
    Exclusive,
    /// Others that share it.
    Shared,
}

/// An open file.
pub trait File: Send + Sync {
    /// Reads at `offset`; fewer bytes than asked for means end of file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf` at `offset`.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Writes all of `buf` at the end.
    fn append(&self, buf: &[u8]) -> io::Result<()>;
    /// Appends all `parts` in order, with as few system calls as possible.
    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Shortens or extends the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes content and length durable. The file's name needs [`Fs::sync_dir`].
    fn sync_data(&self) -> io::Result<()>;
    /// Like [`File::sync_data`], with times and permissions.
    fn sync_all(&self) -> io::Result<()>;
    /// Whether this is a regular file, to which writing never blocks, unlike a pipe or terminal.
    fn is_regular(&self) -> bool {
        true
    }
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

crate::base::debug_by_name!(File);

/// A file system.
pub trait Fs: Send + Sync {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>>;
    /// Reads a path's metadata.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// The paths of all files and directories in a directory, sorted by name.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Creates a directory and its parents, for their owner alone. Does not make them durable.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or directory. A file may replace a file, and a directory an empty directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name. Not every file system can.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Swaps two files or directories in one step. Not every file system can.
    fn exchange(&self, _one: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with its content.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Syncs files and directories in any order. A real disk syncs them concurrently, which takes
    /// hardly longer than one sync.
    fn sync_together(&self, files: &[Box<dyn File>], dirs: &[PathBuf]) -> io::Result<()> {
        files.iter().try_for_each(|file| file.sync_all())?;
        dirs.iter().try_for_each(|dir| self.sync_dir(dir))
    }
    /// Makes all that is in a directory durable, at any depth.
    fn sync_tree(&self, path: &Path) -> io::Result<()> {
        sync_each(self, path)
    }
    /// Makes all of the file systems that hold these directories durable, with one sync for each
    /// file system. Skips missing directories. Not every file system can.
    fn sync_volumes(&self, _dirs: &[PathBuf]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Free bytes on the file system that holds the path, if known.
    fn available(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// All bytes of the file system that holds the path, if known.
    fn volume_size(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// How many more files the file system that holds the path can have, if it counts them.
    fn free_inodes(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// Whether Windows' rules for names hold.
    fn has_windows_names(&self) -> bool {
        cfg!(windows)
    }
    /// Creates or extends a file to `len` bytes that take room on the disk. It may get only a part.
    fn allocate(&self, path: &Path, len: u64) -> io::Result<()> {
        let file =
            self.open(path, OpenMode { write: true, create: true, ..OpenMode::default() })?;
        let end = file.len()?;
        file.write_at(&vec![0; len.saturating_sub(end) as usize], end)
    }

    /// Locks a store's directory against other processes, until the lock is dropped or the process
    /// ends. An exclusive lock leaves an empty file in it. Fails with [`io::ErrorKind::WouldBlock`]
    /// if another process holds the lock. A file system in memory is not shared with others.
    fn lock_dir(&self, _path: &Path, _sharing: Sharing) -> io::Result<DirLock> {
        Ok(DirLock::default())
    }

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::default())?;
        let (mut out, mut filled) = (vec![0; READ_FIRST], 0);
        loop {
            match file.read_at(&mut out[filled..], filled as u64)? {
                0 => break,
                n => filled += n,
            }
            if filled == out.len() {
                out.resize(filled + filled.min(READ_STEP_MAX), 0);
            }
        }
        out.truncate(filled);
        Ok(out)
    }

    /// Reads a whole text file.
    fn read_to_string(&self, path: &Path) -> io::Result<String> {
        String::from_utf8(self.read(path)?)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "not valid UTF-8"))
    }

    /// Replaces a file's content; a crash may leave part of it.
    fn write(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        let open =
            OpenMode { write: true, create: true, truncate: true, mode, ..Default::default() };
        self.open(path, open)?.write_at(content, 0)
    }

    /// Replaces a file's content atomically and durably. After a crash there is the old file or the
    /// new one; once this has returned, only the new one. Only a crash leaves the temporary file
    /// `<name>.tmp` behind.
    fn replace(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        self.replace_with(path, mode, &|file| file.write_at(content, 0))
    }

    /// Like [`Fs::replace`], with the content that `fill` writes.
    fn replace_with(
        &self,
        path: &Path,
        mode: u32,
        fill: &dyn Fn(&dyn File) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut aside = path.as_os_str().to_owned();
        aside.push(".tmp");
        let aside = Path::new(&aside);
        let written = (|| {
            let open =
                OpenMode { write: true, create: true, truncate: true, mode, ..Default::default() };
            let file = self.open(aside, open)?;
            fill(&*file)?;
            file.sync_all()?;
            self.rename(aside, path)
        })();
        if let Err(e) = written {
            // Return the first error, not this one.
            let _ = self.remove_file(aside);
            return Err(e);
        }
        self.sync_dir(path.parent().unwrap_or(Path::new("/")))
    }
}

crate::base::debug_by_name!(Fs);

/// Copies a file, or a directory with all that is in it, without a sync.
pub fn copy_tree(source: &dyn Fs, from: &Path, target: &dyn Fs, to: &Path) -> io::Result<()> {
    if !source.metadata(from)?.is_dir {
        return target.write(to, &source.read(from)?, 0);
    }
    target.create_dir_all(to)?;
    source.read_dir(from)?.iter().try_for_each(|path| {
        copy_tree(source, path, target, &to.join(path.file_name().unwrap_or_default()))
    })
}

/// [`Fs::sync_tree`] with one sync for each file and directory.
fn sync_each(fs: &(impl Fs + ?Sized), path: &Path) -> io::Result<()> {
    if !fs.metadata(path)?.is_dir {
        // Windows syncs only what is open for writing.
        return fs.open(path, OpenMode { write: cfg!(windows), ..OpenMode::default() })?.sync_all();
    }
    fs.read_dir(path)?.iter().try_for_each(|inner| sync_each(fs, inner))?;
    fs.sync_dir(path)
}

/// The buffer for a whole file starts small, since most are keys and configurations. It doubles, by
/// at most the second size at a time.
const READ_FIRST: usize = 4 * 1024;
const READ_STEP_MAX: usize = 8 * 1024 * 1024;

/// An error's `strerror` text (`no such file or directory`). Upstream's messages use these texts,
/// and tools search for them.
pub fn reason(error: &io::Error) -> String {
    let known = match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory",
        io::ErrorKind::PermissionDenied => "permission denied",
        io::ErrorKind::IsADirectory => "is a directory",
        io::ErrorKind::NotADirectory => "not a directory",
        io::ErrorKind::AlreadyExists => "file exists",
        io::ErrorKind::ConnectionRefused => "connection refused",
        _ => super::host::wording(error).unwrap_or_default(),
    };
    if !known.is_empty() {
        return known.to_owned();
    }
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |c| c.to_lowercase().chain(chars).collect())
}
