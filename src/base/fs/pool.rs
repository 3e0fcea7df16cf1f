//! Shares the process's file descriptors among any number of open files.
//!
//! A pooled file holds a descriptor only while there is room for it, and reopens its path when it
//! is used again. Nobody therefore holds one descriptor while waiting for another. Closing loses no
//! pending sync: a sync covers all written data of a file, through whichever descriptor.
//!
//! A shortage of descriptors or kernel memory says nothing about the disk, and the store cannot
//! abandon a change halfway. An operation that meets one closes the pooled files and tries again;
//! inside the store directory, until it succeeds. Meanwhile [`FilePool::is_stalled`] tells callers
//! to refuse new work.

use super::{DirLock, File, Fs, Metadata, OpenMode, Sharing};
use crate::base::lock::{Mutex, Rank};
use crate::base::tasks;
use arc_swap::ArcSwapOption;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The pause between two tries of an operation.
const PAUSE: Duration = Duration::from_millis(5);
/// After this many tries, the shortage is more than other operations that are just running.
const TRIES_UNTIL_STALLED: u64 = 20;
/// `ERROR_TOO_MANY_OPEN_FILES` and `ERROR_NO_SYSTEM_RESOURCES`, or `EMFILE` and `ENFILE`. No
/// [`ErrorKind`] stands for them.
const NO_DESCRIPTOR: [i32; 2] = if cfg!(windows) { [4, 1450] } else { [24, 23] };

/// A file system whose open files share a budget of descriptors. Clones share the budget.
#[derive(Clone, Debug)]
pub struct FilePool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    fs: Arc<dyn Fs>,
    budget: usize,
    /// The files that got a descriptor, the next one to give it up first.
    open: Mutex<VecDeque<Weak<Slot>>>,
    /// Operations below this directory wait for the end of a shortage.
    store: ArcSwapOption<PathBuf>,
    /// Number of operations that have been waiting for a while.
    stalled: AtomicUsize,
}

/// The descriptor of a pooled file.
#[derive(Debug)]
struct Slot {
    file: Mutex<Option<Arc<dyn File>>>,
    /// Whether the file was used since the pool last considered closing it.
    used: AtomicBool,
}

impl Slot {
    /// Operations that are running keep the descriptor until they end.
    fn close(&self) {
        let file = self.file.lock().take();
        drop(file);
    }
}

fn lacks_descriptor(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| NO_DESCRIPTOR.contains(&code))
}

fn is_shortage(error: &io::Error) -> bool {
    // Without a code, it is this process that could not allocate a buffer.
    lacks_descriptor(error)
        || error.kind() == ErrorKind::OutOfMemory && error.raw_os_error().is_some()
}

impl FilePool {
    /// A pool that keeps up to `budget` files of `fs` open.
    pub fn new(fs: Arc<dyn Fs>, budget: usize) -> Self {
        Self(Arc::new(Shared {
            fs,
            budget,
            open: Mutex::new(Rank::Leaf, VecDeque::new()),
            store: ArcSwapOption::empty(),
            stalled: AtomicUsize::new(0),
        }))
    }

    /// Sets the directory in which operations wait out a shortage. With `None`, those that are
    /// waiting fail.
    pub fn wait_in(&self, store: Option<&Path>) {
        self.0.store.store(store.map(|dir| Arc::new(dir.to_owned())));
    }

    /// Whether an operation is waiting for the end of a shortage.
    pub fn is_stalled(&self) -> bool {
        self.0.stalled.load(Ordering::Relaxed) > 0
    }

    /// Closes the files that were not used since the last call.
    pub fn close_idle(&self) {
        let count = self.0.open.lock().len();
        (0..count).for_each(|_| _ = self.close_next_if_idle(0));
    }

    /// Closes all files.
    pub fn close_all(&self) {
        let open = std::mem::take(&mut *self.0.open.lock());
        open.iter().filter_map(Weak::upgrade).for_each(|slot| slot.close());
    }

    /// Closes the next file, or queues it again if it was used. Returns `false` if no more than
    /// `keep` files are open.
    fn close_next_if_idle(&self, keep: usize) -> bool {
        let next = {
            let mut open = self.0.open.lock();
            if open.len() <= keep {
                return false;
            }
            open.pop_front()
        };
        match next.and_then(|slot| slot.upgrade()) {
            Some(slot) if slot.used.swap(false, Ordering::Relaxed) => {
                self.0.open.lock().push_back(Arc::downgrade(&slot));
            }
            Some(slot) => slot.close(),
            None => {}
        }
        true
    }

    /// Gives `slot` a descriptor, at the expense of a file that was not used lately.
    fn fill(&self, slot: &Arc<Slot>, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        while self.close_next_if_idle(self.0.budget.saturating_sub(1)) {}
        let file: Arc<dyn File> = self.retry(path, || self.0.fs.open(path, mode))?.into();
        let before = slot.file.lock().replace(file.clone());
        if before.is_none() {
            self.0.open.lock().push_back(Arc::downgrade(slot));
        }
        Ok(file)
    }

    /// Runs an operation on `path` that can be repeated, until it meets no shortage.
    fn retry<T>(&self, path: &Path, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let waits = || self.0.store.load().as_ref().is_some_and(|dir| path.starts_with(&**dir));
        let mut tries = 0;
        let outcome = loop {
            match operation() {
                Err(e) if is_shortage(&e) && (tries == 0 || waits()) => {}
                outcome => break outcome,
            }
            if tries > 0 {
                tasks::pause(PAUSE);
            }
            self.close_all();
            tries += 1;
            if tries == TRIES_UNTIL_STALLED {
                self.0.stalled.fetch_add(1, Ordering::Relaxed);
            }
        };
        if tries >= TRIES_UNTIL_STALLED {
            self.0.stalled.fetch_sub(1, Ordering::Relaxed);
        }
        outcome
    }
}

#[derive(Debug)]
struct PooledFile {
    pool: FilePool,
    slot: Arc<Slot>,
    path: PathBuf,
    /// How to open the file again.
    mode: OpenMode,
}

impl PooledFile {
    fn file(&self) -> io::Result<Arc<dyn File>> {
        self.slot.used.store(true, Ordering::Relaxed);
        let open = self.slot.file.lock().clone();
        open.map_or_else(|| self.pool.fill(&self.slot, &self.path, self.mode), Ok)
    }

    fn retry<T>(&self, mut operation: impl FnMut(&dyn File) -> io::Result<T>) -> io::Result<T> {
        self.pool.retry(&self.path, || operation(&*self.file()?))
    }

    /// A failed sync is never repeated, because the system may have dropped the data.
    fn sync(&self, sync: impl FnOnce(&dyn File) -> io::Result<()>) -> io::Result<()> {
        match self.file() {
            // Syncs run beside the store, which may have removed the file since.
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
            file => sync(&*file?),
        }
    }
}

impl File for PooledFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.retry(|file| file.read_at(buf, offset))
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.retry(|file| file.write_at(buf, offset))
    }

    fn append(&self, buf: &[u8]) -> io::Result<()> {
        self.file()?.append(buf)
    }

    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()> {
        self.file()?.append_vectored(parts)
    }

    fn len(&self) -> io::Result<u64> {
        self.retry(|file| file.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.retry(|file| file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(|file| file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync(|file| file.sync_all())
    }
}

macro_rules! retried {
    ($($name:ident($path:ident: &Path $(, $arg:ident: $kind:ty)*) -> $result:ty;)*) => {
        $(fn $name(&self, $path: &Path $(, $arg: $kind)*) -> io::Result<$result> {
            self.retry($path, || self.0.fs.$name($path $(, $arg)*))
        })*
    };
}

impl Fs for FilePool {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        if mode.pinned {
            // Pinned files may be what uses up the descriptors, so waiting might never end.
            return self.0.fs.open(path, mode);
        }
        let slot = Arc::new(Slot { file: Mutex::new(Rank::Leaf, None), used: true.into() });
        self.fill(&slot, path, mode)?;
        let mode = OpenMode { create: false, create_new: false, truncate: false, ..mode };
        Ok(Box::new(PooledFile { pool: self.clone(), slot, path: path.to_owned(), mode }))
    }

    fn sync_together(&self, files: &[Box<dyn File>], dirs: &[PathBuf]) -> io::Result<()> {
        // Syncing all at once takes a descriptor for each.
        match self.0.fs.sync_together(files, dirs) {
            Err(e) if lacks_descriptor(&e) => {
                files.iter().try_for_each(|file| file.sync_all())?;
                dirs.iter().try_for_each(|dir| self.sync_dir(dir))
            }
            synced => synced,
        }
    }

    fn has_windows_names(&self) -> bool {
        self.0.fs.has_windows_names()
    }

    fn available(&self, path: &Path) -> Option<u64> {
        self.0.fs.available(path)
    }

    fn sync_volumes(&self, dirs: &[PathBuf]) -> io::Result<()> {
        self.0.fs.sync_volumes(dirs)
    }

    retried! {
        metadata(path: &Path) -> Metadata;
        read_dir(path: &Path) -> Vec<PathBuf>;
        create_dir_all(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        link(from: &Path, to: &Path) -> ();
        exchange(one: &Path, other: &Path) -> ();
        sync_tree(path: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(path: &Path) -> ();
        lock_dir(path: &Path, sharing: Sharing) -> DirLock;
        read(path: &Path) -> Vec<u8>;
        write(path: &Path, content: &[u8], mode: u32) -> ();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fs::CrashFs;

    const CREATE: OpenMode = OpenMode {
        write: true,
        no_read: false,
        create: true,
        create_new: false,
        truncate: true,
        append: false,
        pinned: false,
        direct: false,
        behind: false,
        mode: 0,
    };

    #[test]
    fn a_file_that_was_closed_is_written_and_synced() {
        let disk = Arc::new(CrashFs::default());
        let pool = FilePool::new(disk.clone(), 2);
        let paths: Vec<PathBuf> = (0..5).map(|n| format!("/{n}").into()).collect();
        let files: Vec<_> = paths.iter().map(|path| pool.open(path, CREATE).unwrap()).collect();
        for (at, byte) in [(0, b"a"), (1, b"b")] {
            files.iter().for_each(|file| file.write_at(byte, at).unwrap());
            assert_eq!(pool.0.open.lock().len(), 2);
        }
        pool.close_idle();
        pool.close_idle();
        assert!(pool.0.open.lock().is_empty());
        files.iter().for_each(|file| file.sync_data().unwrap());
        pool.sync_dir(Path::new("/")).unwrap();
        let after = disk.crash(0);
        assert!(paths.iter().all(|path| after.read(path).unwrap() == b"ab"));
    }

    #[test]
    #[cfg(unix)]
    fn only_the_store_waits_out_a_shortage() {
        use rustix::io::Errno;
        let pool = FilePool::new(Arc::new(CrashFs::default()), 2);
        pool.wait_in(Some(Path::new("/store")));
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            let until_stalled = || if pool.is_stalled() { Ok(()) } else { Err(errno.into()) };
            pool.retry(Path::new("/store/a"), until_stalled).unwrap();
            pool.retry(Path::new("/proc/a"), until_stalled).unwrap_err();
        }
        pool.retry(Path::new("/store/a"), || Err::<(), _>(Errno::IO.into())).unwrap_err();
    }
}
