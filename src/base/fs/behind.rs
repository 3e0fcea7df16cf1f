//! Write-behind: a write to a file is only queued, and another thread makes the system call. So the thread that
//! reads a client waits for no disk when it stores a message.
//!
//! The queue is one more cache in front of the system's, and its user cannot tell the two apart. Reads see the
//! queued bytes. A sync, and any other change of the file system, first empties the queue, so all changes reach
//! the disk in their order. Only the end of the process differs: it loses what is queued.
//!
//! The first write that fails stays in the queue, with all later ones. They can still be read, and each further
//! write or sync returns that error.

use super::{DirLock, File, Fs, Metadata, OpenMode, Sharing};
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Reservation;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// When the queues that share a budget have this many bytes, whoever adds to one empties it.
const QUEUED_MAX: usize = 32 << 20;
/// From this many bytes on, a thread that must not wait leaves further writes to one that may.
pub const QUEUED_HIGH: usize = QUEUED_MAX / 4 * 3;
/// A write joins the one before it up to this length. Longer ones are not worth another copy.
const JOINED_MAX: usize = 64 << 10;

/// A file system that can queue the writes to files that are opened with [`OpenMode::behind`]. Clones share the queue.
#[derive(Clone, Debug)]
pub struct WriteBehind(Arc<Shared>);

type Notify = Box<dyn Fn(&WriteBehind) + Send + Sync>;

struct Shared {
    fs: Arc<dyn Fs>,
    /// See [`WriteBehind::set_writer`].
    notify: OnceLock<Notify>,
    defers: AtomicBool,
    /// Held while queued writes are made.
    writing: Mutex<()>,
    queue: Mutex<Queue>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteBehind").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Queue {
    /// A write leaves only once its file has it.
    writes: VecDeque<Arc<Write>>,
    bytes: usize,
    budget: Option<Reservation>,
    /// Whether the writer has been notified, and has not begun yet.
    is_notified: bool,
    failure: Option<(ErrorKind, String)>,
}

impl Queue {
    fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |(kind, text)| Err(io::Error::new(*kind, &**text)))
    }

    /// Returns whether the budget is used up.
    fn set_bytes(&mut self, bytes: usize) -> bool {
        self.bytes = bytes;
        self.budget.iter_mut().for_each(|budget| budget.set(bytes));
        self.budget.as_ref().is_some_and(|budget| budget.of_all() > QUEUED_MAX)
    }
}

struct Write {
    to: Arc<Target>,
    offset: u64,
    bytes: Vec<u8>,
}

impl Write {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

/// A file, which its first queued write may have to create.
struct Target {
    path: PathBuf,
    mode: OpenMode,
    file: OnceLock<Box<dyn File>>,
}

impl Target {
    fn open(&self, fs: &dyn Fs) -> io::Result<&dyn File> {
        if let Some(file) = self.file.get() {
            return Ok(&**file);
        }
        let file = fs.open(&self.path, self.mode)?;
        Ok(&**self.file.get_or_init(|| file))
    }
}

impl WriteBehind {
    /// Passes all writes on to `fs`, until it has a writer and is told to [defer](WriteBehind::defer).
    pub fn new(fs: Arc<dyn Fs>) -> Self {
        Self(Arc::new(Shared {
            fs,
            notify: OnceLock::new(),
            defers: false.into(),
            writing: Mutex::new(Rank::WriteBehind, ()),
            queue: Mutex::new(Rank::Leaf, Queue::default()),
        }))
    }

    /// Names the writer. `notify` runs before the write that it is about returns, and must see to it that
    /// [`WriteBehind::write_queued`] is called. The queued bytes count against `budget`.
    pub fn set_writer(&self, budget: Reservation, notify: impl Fn(&Self) + Send + Sync + 'static) {
        self.0.queue.lock().budget = Some(budget);
        self.0.notify.get_or_init(|| Box::new(notify));
    }

    /// Sets whether later writes are queued.
    pub fn defer(&self, defers: bool) {
        self.0.defers.store(defers && self.0.notify.get().is_some(), Ordering::Relaxed);
    }

    /// Makes the queued writes, in answer to a notification. Blocks.
    ///
    /// # Errors
    /// If one of them fails, or an earlier one has.
    pub fn write_queued(&self) -> io::Result<()> {
        self.0.queue.lock().is_notified = false;
        self.drain()
    }

    /// Makes the writes that are queued now. Blocks.
    fn drain(&self) -> io::Result<()> {
        if self.0.queue.lock().writes.is_empty() {
            return Ok(());
        }
        let _writing = self.0.writing.lock();
        let count = {
            let queue = self.0.queue.lock();
            queue.check().map(|()| queue.writes.len())?
        };
        for _ in 0..count {
            let write = self.0.queue.lock().writes[0].clone();
            let written = write.to.open(&*self.0.fs).and_then(|file| match &write.bytes[..] {
                [] => Ok(()),
                bytes => file.write_at(bytes, write.offset),
            });
            let mut queue = self.0.queue.lock();
            if let Err(error) = written {
                queue.failure = Some((error.kind(), error.to_string()));
                return Err(error);
            }
            queue.writes.pop_front();
            let left = queue.bytes - write.bytes.len();
            queue.set_bytes(left);
        }
        Ok(())
    }

    /// Empties the queue if it has a write to this path.
    fn drain_for(&self, path: &Path) -> io::Result<()> {
        let is_queued = self.0.queue.lock().writes.iter().any(|write| write.to.path == path);
        if is_queued { self.drain() } else { Ok(()) }
    }

    fn push(&self, to: &Arc<Target>, bytes: &[u8], offset: u64) -> io::Result<()> {
        let write = || Arc::new(Write { to: to.clone(), offset, bytes: bytes.to_vec() });
        // The writer needs the lock, so a long copy is made before that.
        let long = (bytes.len() >= JOINED_MAX).then(write);
        let mut queue = self.0.queue.lock();
        queue.check()?;
        let continues = |last: &&mut Write| {
            Arc::ptr_eq(&last.to, to)
                && last.end() == offset
                && last.bytes.len() + bytes.len() < JOINED_MAX
        };
        // A write that is being made or read has another owner, and so stays as it is.
        match queue.writes.back_mut().and_then(Arc::get_mut).filter(continues) {
            Some(last) => last.bytes.extend_from_slice(bytes),
            None => queue.writes.push_back(long.unwrap_or_else(write)),
        }
        let queued = queue.bytes + bytes.len();
        let is_full = queue.set_bytes(queued);
        let is_first = !std::mem::replace(&mut queue.is_notified, true);
        drop(queue);
        self.0.notify.get().filter(|_| is_first).inspect(|notify| notify(self));
        if is_full { self.drain() } else { Ok(()) }
    }
}

struct BehindFile {
    fs: WriteBehind,
    target: Arc<Target>,
}

impl BehindFile {
    /// The file, once it has all writes. Blocks.
    fn written(&self) -> io::Result<&dyn File> {
        self.fs.drain()?;
        self.target.open(&*self.fs.0.fs)
    }

    /// Its queued writes that end after `offset`. Call this before looking at the file, which gets them meanwhile.
    fn queued_after(&self, offset: u64) -> Vec<Arc<Write>> {
        let queue = self.fs.0.queue.lock();
        let is_meant = |it: &&Arc<Write>| Arc::ptr_eq(&it.to, &self.target) && it.end() > offset;
        queue.writes.iter().filter(is_meant).cloned().collect()
    }
}

impl File for BehindFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let (queued, end) = (self.queued_after(offset), offset.saturating_add(buf.len() as u64));
        let covered = queued
            .iter()
            .fold(offset, |at, it| if it.offset <= at { it.end().max(at) } else { at });
        let mut len = match self.target.file.get() {
            Some(file) if covered < end => file.read_at(buf, offset)?,
            _ => 0,
        };
        for write in queued {
            let (from, to) = (write.offset.clamp(offset, end), write.end().min(end));
            let (at, until) = ((from - offset) as usize, (to - offset) as usize);
            // A write beyond the end of a file leaves zeros before it.
            buf[len.min(at)..at].fill(0);
            if from < to {
                let skipped = (from - write.offset) as usize;
                buf[at..until].copy_from_slice(&write.bytes[skipped..][..until - at]);
            }
            len = len.max(until);
        }
        Ok(len)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        match self.fs.0.defers.load(Ordering::Relaxed) && !buf.is_empty() {
            true => self.fs.push(&self.target, buf, offset),
            false => self.written()?.write_at(buf, offset),
        }
    }

    fn len(&self) -> io::Result<u64> {
        let queued = self.queued_after(0).iter().map(|write| write.end()).max().unwrap_or(0);
        Ok(self.target.file.get().map_or(Ok(0), |file| file.len())?.max(queued))
    }

    fn append(&self, buf: &[u8]) -> io::Result<()> {
        self.written()?.append(buf)
    }

    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()> {
        self.written()?.append_vectored(parts)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.written()?.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.written()?.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.written()?.sync_all()
    }
}

/// These calls follow the queued writes. They go on after a failed one, so that its folder can be removed.
macro_rules! ordered {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> io::Result<$result> {
            _ = self.drain();
            self.0.fs.$name($($arg),*)
        })*
    };
}

impl Fs for WriteBehind {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.drain_for(path)?;
        if !mode.behind {
            return self.0.fs.open(path, mode);
        }
        let target = Arc::new(Target { path: path.to_owned(), mode, file: OnceLock::new() });
        match mode.create && mode.truncate && self.0.defers.load(Ordering::Relaxed) {
            true => self.push(&target, &[], 0)?,
            false => _ = target.open(&*self.0.fs)?,
        }
        Ok(Box::new(BehindFile { fs: self.clone(), target }))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.drain_for(path).and_then(|()| self.0.fs.metadata(path))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.drain_for(path).and_then(|()| self.0.fs.read(path))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.drain_for(from).and_then(|()| self.0.fs.link(from, to))
    }

    fn available(&self, path: &Path) -> Option<u64> {
        self.0.fs.available(path)
    }

    fn has_windows_names(&self) -> bool {
        self.0.fs.has_windows_names()
    }

    ordered! {
        read_dir(path: &Path) -> Vec<PathBuf>;
        create_dir_all(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        exchange(one: &Path, other: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(path: &Path) -> ();
        sync_tree(path: &Path) -> ();
        sync_volumes(dirs: &[PathBuf]) -> ();
        sync_together(files: &[Box<dyn File>], dirs: &[PathBuf]) -> ();
        lock_dir(path: &Path, sharing: Sharing) -> DirLock;
        write(path: &Path, content: &[u8], mode: u32) -> ();
    }
}

#[cfg(test)]
#[path = "behind_tests.rs"]
mod tests;
