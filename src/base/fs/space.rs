//! The room on the store's volume, and a reserve for the time when it is full.
//!
//! Making room takes writes itself: acks, tombstones, Raft entries, snapshots. So a file holds some room
//! back, and a write that finds the disk full takes what it needs from there and is repeated. The store
//! sees an error only once that file is empty. Empty files beside it hold inodes back in the same way. Callers keep it from coming to that:
//!
//! | before | they ask | which is false |
//! | --- | --- | --- |
//! | taking a new message | [`Space::admits`] | a little before the disk is full, and until the reserve is whole again |
//! | a write that can wait | [`Space::has_room_for`] | if less than half of the reserve would be left |

use super::{DirLock, File, Fs, Metadata, OpenMode, SCRATCH, Sharing};
use crate::base::lock::{Mutex, Rank};
use arc_swap::ArcSwapOption;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The reserve's file, in the store's [`SCRATCH`].
const RESERVE: &str = "reserve";
/// The reserve has this size, or this fraction of a smaller volume.
const RESERVE_MAX: u64 = 8 << 20;
const RESERVE_SHARE: u64 = 16;
/// The reserve is given up in this many steps, since other programs may take what is free.
const STEPS: u64 = 32;
/// The reserve has this many empty files, where a volume can run out of inodes.
const SPARE_FILES: u64 = 16;
/// Room is tight below this many times the reserve.
const TIGHT: u64 = 4;

/// Whether an error says that there is no room.
pub fn is_no_room(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn spare_file(dir: &Path, number: u64) -> PathBuf {
    dir.join(SCRATCH).join(format!("{RESERVE}.{number}"))
}

/// A file system whose writes in the store's folder can draw on a reserve. Clones share it.
#[derive(Clone, Debug)]
pub struct Space(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    fs: Arc<dyn Fs>,
    /// The store's folder, while its volume is watched.
    dir: ArcSwapOption<PathBuf>,
    /// Free bytes at the last look; `u64::MAX` if unknown.
    free: AtomicU64,
    /// Bytes written since then.
    written: AtomicU64,
    /// The size that the reserve should have, and the one that it has.
    wanted: AtomicU64,
    held: AtomicU64,
    /// How many of the [`SPARE_FILES`] it lacks; always the last ones.
    missing_files: AtomicU64,
    /// Held while the reserve changes.
    resizing: Mutex<()>,
    /// Bytes that are in a log, and may still have to be written to a stream.
    owed: AtomicU64,
    /// The size of the last message that found no room, until that is reported and there is room for it.
    refused: AtomicU64,
}

impl Space {
    /// Passes everything on to `fs` until [`Space::watch`].
    pub fn new(fs: Arc<dyn Fs>) -> Self {
        Self(Arc::new(Shared {
            fs,
            dir: ArcSwapOption::empty(),
            free: u64::MAX.into(),
            written: 0.into(),
            wanted: 0.into(),
            held: 0.into(),
            missing_files: 0.into(),
            resizing: Mutex::new(Rank::Reserve, ()),
            owed: 0.into(),
            refused: 0.into(),
        }))
    }

    /// Watches the volume of a store, whose lock the caller holds, and fills the reserve. Blocks.
    pub fn watch(&self, dir: &Path) {
        self.0.dir.store(Some(Arc::new(dir.to_owned())));
        let (fs, reserve) = (&self.0.fs, dir.join(SCRATCH).join(RESERVE));
        // A copy of the store may have made a hole of it.
        if fs.metadata(&reserve).is_ok_and(|found| found.is_sparse) {
            _ = fs.remove_file(&reserve);
        }
        self.0.held.store(self.reserve_len(dir), Relaxed);
        let lacks = |number: &u64| fs.metadata(&spare_file(dir, *number)).is_err();
        let first_missing = fs.free_inodes(dir).and_then(|_| (0..SPARE_FILES).find(lacks));
        self.0.missing_files.store(first_missing.map_or(0, |first| SPARE_FILES - first), Relaxed);
        self.0.owed.store(0, Relaxed);
        self.refresh();
    }

    /// Looks at the volume, and fills the reserve as far as there is room. Blocks.
    pub fn refresh(&self) {
        let Some(dir) = self.0.dir.load_full() else { return };
        let _resizing = self.0.resizing.lock();
        let size = self.0.fs.volume_size(&dir).unwrap_or(0);
        let (wanted, held) = (RESERVE_MAX.min(size / RESERVE_SHARE), self.0.held.load(Relaxed));
        self.0.wanted.store(wanted, Relaxed);
        self.look(&dir);
        // A step or two stay free, or each write would take back what this has just taken.
        let spare = self.free().saturating_sub(2 * wanted / STEPS);
        if held < wanted && spare > 0 {
            _ = self.0.fs.create_dir_all(&dir.join(SCRATCH));
            // What it could not get shows in its length.
            _ = self
                .0
                .fs
                .allocate(&dir.join(SCRATCH).join(RESERVE), wanted.min(held.saturating_add(spare)));
            self.0.held.store(self.reserve_len(&dir), Relaxed);
            self.look(&dir);
        }
        self.add_spare_files(&dir);
    }

    fn add_spare_files(&self, dir: &Path) {
        let (fs, missing) = (&self.0.fs, &self.0.missing_files);
        // A few inodes stay free, as with the bytes. Some file systems always report none, so 0 is worth a try.
        let is_scarce =
            || fs.free_inodes(dir).is_some_and(|free| (1..=SPARE_FILES / 2).contains(&free));
        while self.lacks_inodes()
            && !is_scarce()
            && fs.create_dir_all(&dir.join(SCRATCH)).is_ok()
            && fs.write(&spare_file(dir, SPARE_FILES - missing.load(Relaxed)), b"", 0).is_ok()
        {
            missing.fetch_sub(1, Relaxed);
        }
    }

    /// Whether the reserve is short of inodes, because the volume has had none left.
    pub fn lacks_inodes(&self) -> bool {
        self.0.missing_files.load(Relaxed) > 0
    }

    /// Free bytes without the reserve; `u64::MAX` if that is unknown.
    pub fn free(&self) -> u64 {
        self.0.free.load(Relaxed).saturating_sub(self.0.written.load(Relaxed))
    }

    /// Free bytes with the reserve.
    pub fn left(&self) -> u64 {
        self.free().saturating_add(self.0.held.load(Relaxed))
    }

    /// Bytes of new messages that may be taken. A replicated one is written twice.
    pub fn admitted(&self) -> u64 {
        let wanted = self.0.wanted.load(Relaxed);
        if self.0.held.load(Relaxed) < wanted || self.lacks_inodes() {
            return 0;
        }
        // A little stays free in any case, so the reserve is only needed if others fill the volume.
        self.free().saturating_sub(self.0.owed.load(Relaxed).saturating_add(wanted / 2)) / 2
    }

    /// Like [`Space::admitted`], for messages that lead to more room. They may take a quarter of the
    /// reserve.
    pub fn admitted_with_reserve(&self) -> u64 {
        self.left().saturating_sub(self.0.wanted.load(Relaxed) / 4 * 3) / 2
    }

    /// Whether new messages of this size may be taken.
    pub fn admits(&self, bytes: u64) -> bool {
        bytes < self.admitted()
    }

    /// Notes that a message of this size has found no room.
    pub fn note_refusal(&self, bytes: u64) {
        self.0.refused.store(bytes, Relaxed);
    }

    /// Whether no message finds room, or one has been refused since [`Space::forget_refusal`] found room for it.
    pub fn is_full(&self) -> bool {
        self.0.refused.load(Relaxed) > 0 || !self.admits(0)
    }

    /// Forgets the last refusal if its message would find room now. To be called once the refusal is reported,
    /// since room can return at once: the shared log gives up its copies of messages.
    pub fn forget_refusal(&self) {
        let refused = self.0.refused.load(Relaxed);
        if self.admits(refused) {
            _ = self.0.refused.compare_exchange(refused, 0, Relaxed, Relaxed);
        }
    }

    /// Whether a write that can wait should be made now.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        bytes.saturating_add(self.0.wanted.load(Relaxed) / 2) <= self.left()
    }

    /// Whether so little is free that each gain counts.
    pub fn is_tight(&self) -> bool {
        self.free() < TIGHT * self.0.wanted.load(Relaxed) || !self.admits(0)
    }

    /// Keeps room for what the Raft logs hold, which their streams may not have written yet.
    pub fn set_owed(&self, bytes: u64) {
        self.0.owed.store(bytes, Relaxed);
    }

    fn reserve_len(&self, dir: &Path) -> u64 {
        self.0.fs.metadata(&dir.join(SCRATCH).join(RESERVE)).map_or(0, |found| found.len)
    }

    fn look(&self, dir: &Path) {
        self.0.free.store(self.0.fs.available(dir).unwrap_or(u64::MAX), Relaxed);
        self.0.written.store(0, Relaxed);
    }

    /// Counts a write, and looks again once half of the room may be gone. It is not known what a write
    /// replaces, nor what others have freed.
    fn count(&self, bytes: usize) {
        let written = self.0.written.fetch_add(bytes as u64, Relaxed) + bytes as u64;
        let room = self.0.free.load(Relaxed).saturating_sub(self.0.wanted.load(Relaxed));
        if written > (room / 2).max(self.0.wanted.load(Relaxed) / STEPS) {
            self.0.dir.load().iter().for_each(|dir| self.look(dir));
        }
    }

    fn is_in_store(&self, path: &Path) -> bool {
        self.0.dir.load().as_ref().is_some_and(|dir| path.starts_with(&**dir))
    }

    /// Frees a part of the reserve, unless it is empty.
    #[cold]
    fn release(&self) -> bool {
        let Some(dir) = self.0.dir.load_full() else { return false };
        let _resizing = self.0.resizing.lock();
        if self.0.fs.free_inodes(&dir) == Some(0)
            && let Some(last) = (SPARE_FILES - 1).checked_sub(self.0.missing_files.load(Relaxed))
        {
            self.0.missing_files.fetch_add(1, Relaxed);
            _ = self.0.fs.remove_file(&spare_file(&dir, last));
            return true;
        }
        let held = self.0.held.load(Relaxed);
        let rest = held.saturating_sub((self.0.wanted.load(Relaxed) / STEPS).max(1));
        let mode = OpenMode { write: true, ..OpenMode::default() };
        let shrink = |file: Box<dyn File>| file.set_len(rest);
        let is_freed = held > 0
            && self.0.fs.open(&dir.join(SCRATCH).join(RESERVE), mode).and_then(shrink).is_ok();
        self.0.held.store(if is_freed { rest } else { 0 }, Relaxed);
        self.look(&dir);
        is_freed
    }

    /// Repeats an operation in the store while it lacks room and the reserve has some.
    fn retry<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(e) if is_no_room(&e) && self.release() => {}
                outcome => return outcome,
            }
        }
    }

    fn retry_at<T>(
        &self,
        path: &Path,
        mut operation: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        if self.is_in_store(path) { self.retry(operation) } else { operation() }
    }

    /// Lets whoever has made room publish at once.
    fn freeing(&self, removed: io::Result<()>) -> io::Result<()> {
        if !self.admits(0) {
            self.refresh();
        }
        removed
    }
}

/// A file of the store that is open for writing.
#[derive(Debug)]
struct StoreFile {
    space: Space,
    file: Box<dyn File>,
    /// Its length, if all writes are appends.
    end: Option<AtomicU64>,
}

impl File for StoreFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.space.retry(|| self.file.write_at(buf, offset))?;
        self.space.count(buf.len());
        Ok(())
    }

    fn append(&self, buf: &[u8]) -> io::Result<()> {
        self.appending(buf.len(), &|| self.file.append(buf))
    }

    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()> {
        let len = parts.iter().map(|part| part.len()).sum();
        self.appending(len, &|| self.file.append_vectored(parts))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.space.retry(|| self.file.set_len(len))?;
        self.end.iter().for_each(|end| end.store(len, Relaxed));
        Ok(())
    }

    // A failed sync is never repeated, because the system may have dropped the data.

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl StoreFile {
    fn appending(&self, len: usize, append: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        let end = self.end.as_ref().map(|end| end.load(Relaxed));
        let end = end.map_or_else(|| self.file.len(), Ok)?;
        while let Err(e) = append() {
            // The next try must not follow a part of this one.
            if !(is_no_room(&e) && self.space.release() && self.file.set_len(end).is_ok()) {
                return Err(e);
            }
        }
        self.end.iter().for_each(|it| it.store(end + len as u64, Relaxed));
        self.space.count(len);
        Ok(())
    }
}

macro_rules! passed {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> $result {
            self.0.fs.$name($($arg),*)
        })*
    };
}

macro_rules! retried {
    ($($name:ident($path:ident: &Path $(, $arg:ident: $kind:ty)*);)*) => {
        $(fn $name(&self, $path: &Path $(, $arg: $kind)*) -> io::Result<()> {
            self.retry_at($path, || self.0.fs.$name($path $(, $arg)*))
        })*
    };
}

impl Fs for Space {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        if !(mode.write || mode.append) || !self.is_in_store(path) {
            return self.0.fs.open(path, mode);
        }
        let file = self.retry(|| self.0.fs.open(path, mode))?;
        let end = mode.append.then(|| file.len()).transpose()?.map(AtomicU64::new);
        Ok(Box::new(StoreFile { space: self.clone(), file, end }))
    }

    fn write(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        self.retry_at(path, || self.0.fs.write(path, content, mode))?;
        self.count(content.len());
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.freeing(self.retry_at(path, || self.0.fs.remove_file(path)))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.freeing(self.retry_at(path, || self.0.fs.remove_dir_all(path)))
    }

    retried! {
        create_dir_all(path: &Path);
        rename(from: &Path, to: &Path);
        link(from: &Path, to: &Path);
        exchange(one: &Path, other: &Path);
        remove_dir(path: &Path);
    }

    passed! {
        metadata(path: &Path) -> io::Result<Metadata>;
        read_dir(path: &Path) -> io::Result<Vec<PathBuf>>;
        read(path: &Path) -> io::Result<Vec<u8>>;
        sync_dir(path: &Path) -> io::Result<()>;
        sync_tree(path: &Path) -> io::Result<()>;
        sync_volumes(dirs: &[PathBuf]) -> io::Result<()>;
        sync_together(files: &[Box<dyn File>], dirs: &[PathBuf]) -> io::Result<()>;
        lock_dir(path: &Path, sharing: Sharing) -> io::Result<DirLock>;
        available(path: &Path) -> Option<u64>;
        has_windows_names() -> bool;
    }
}
