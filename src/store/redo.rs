//! Makes writes to the files of streams and consumers durable through the shared log, so that one sync serves
//! all of them.
//!
//! A folder's owner records each write in its [`Redo`]. The write is durable once the log is synced. Later the
//! owner syncs the files, which is a *checkpoint*, and trims the records. A start repeats the writes that are
//! left, before anything reads the files. It needs no key, since a record has the bytes of the file.
//!
//! An owner that changes a file in any other way first has its records durably trimmed. A start would
//! otherwise repeat them on the changed file.
//!
//! Each folder with records has a log, whose name is its path in the store between slashes. Its entries are:
//!
//! ```text
//! 0                                               the folder is created
//! 1                                               the folder is removed
//! 2  uvarint length, name                  bytes  the file has this content
//! 3  uvarint length, name  offset u64  [8] bytes  the file has these bytes at the offset, after those eight
//! ```
//!
//! The log of a stream's blocks has one value: the CRC-32C of that stream's `meta.inf`. If somebody has put another
//! stream in its place, the writes are not repeated.

use super::file::files::FileError;
use super::file::layout::{META, block_index};
use super::wal::{LogId, Loss, Stored, Wal};
use crate::base::Env;
use crate::base::codec::{Cursor, put_bytes};
use crate::base::fs::{Fs, OpenMode};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Begins the name of each folder's log. No Raft group's name has it.
const PREFIX: &str = "/";
/// A checkpoint is due after this many bytes: usually, and in a log that is crowded.
const CHECKPOINT_BYTES: (u64, u64) = (8 << 20, 128 << 10);
/// The slot of the value that tells a stream from another.
const STREAM: u8 = 0;
/// Beyond this many syncs, one of the file system is cheaper, although it waits for all files.
pub(crate) const SYNCS_MAX: usize = 256;

/// No block is longer, so a record with a higher offset is not for one.
const BLOCK_LEN_MAX: u64 = 128 << 20;

/// Whether a name in the shared log is that of a folder.
pub fn is_folder_name(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// A change of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    /// The folder is created, and its parent if necessary.
    Create,
    /// The folder is removed with all its files.
    Remove,
    /// A file gets a new content.
    Replace {
        /// The file's name.
        file: &'a str,
        /// Its content.
        bytes: &'a [u8],
    },
    /// A file grows.
    Append {
        /// The file's name.
        file: &'a str,
        /// Its length before.
        offset: u64,
        /// Its last bytes before, unless it was empty. They tell a file that somebody has exchanged.
        after: [u8; 8],
        /// What is added.
        bytes: &'a [u8],
    },
}

impl<'a> Write<'a> {
    /// The entry, in two parts.
    fn encode(&self) -> (Vec<u8>, &'a [u8]) {
        let mut head = Vec::new();
        match *self {
            Self::Create => (vec![0], &[]),
            Self::Remove => (vec![1], &[]),
            Self::Replace { file, bytes } => {
                head.push(2);
                put_bytes(&mut head, file.as_bytes());
                (head, bytes)
            }
            Self::Append { file, offset, after, bytes } => {
                head.reserve(file.len() + 20);
                head.push(3);
                put_bytes(&mut head, file.as_bytes());
                head.extend_from_slice([offset.to_le_bytes(), after].as_flattened());
                (head, bytes)
            }
        }
    }

    /// `None` if the entry is malformed, or names a file outside its folder.
    fn decode(entry: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::new(entry);
        let name = |cursor: &mut Cursor<'a>| {
            let name = std::str::from_utf8(cursor.prefixed()?).ok()?;
            (Path::new(name).file_name() == Some(name.as_ref())).then_some(name)
        };
        Some(match cursor.u8()? {
            0 => Self::Create,
            1 => Self::Remove,
            2 => Self::Replace { file: name(&mut cursor)?, bytes: cursor.rest() },
            3 => Self::Append {
                file: name(&mut cursor)?,
                offset: cursor.u64()?,
                after: cursor.array()?,
                bytes: cursor.rest(),
            },
            _ => return None,
        })
    }

    /// Repeats it, and adds what it has changed to `unsynced`. Skips a write whose folder or file is gone, or is
    /// no longer what the write has followed. A block that is missing or too short gets the write behind a hole, so
    /// that its last messages and sequences are kept.
    fn repeat(&self, fs: &dyn Fs, dir: &Path, unsynced: &mut Unsynced) -> io::Result<()> {
        let parents = || dir.ancestors().skip(1).map(Path::to_owned);
        let mut open = |file: &str, create| {
            let opened =
                fs.open(&dir.join(file), OpenMode { write: true, create, ..OpenMode::default() })?;
            unsynced.files.insert(dir.join(file));
            unsynced.folders.insert(dir.to_owned());
            Ok::<_, io::Error>(opened)
        };
        let repeated = match *self {
            Self::Create => parents().nth(1).map_or(Ok(()), |outer| {
                fs.metadata(&outer)?;
                unsynced.folders.extend(parents().take(2));
                fs.create_dir_all(dir)
            }),
            Self::Remove => {
                unsynced.folders.extend(parents().take(1));
                fs.remove_dir_all(dir)
            }
            Self::Replace { file, bytes } => open(file, true).and_then(|file| {
                file.write_at(bytes, 0).and_then(|()| file.set_len(bytes.len() as u64))
            }),
            Self::Append { file, offset, after, bytes } => {
                let is_block = block_index(Path::new(file)).is_some() && offset < BLOCK_LEN_MAX;
                open(file, offset == 0 || is_block).and_then(|opened| {
                    let mut found = [0; 8];
                    let follows = match offset.checked_sub(found.len() as u64) {
                        Some(at) if opened.read_at(&mut found, at)? == found.len() => {
                            found == after
                        }
                        Some(_) => is_block && !unsynced.exchanged.contains(&dir.join(file)),
                        None => true,
                    };
                    unsynced.exchanged.extend((!follows).then(|| dir.join(file)));
                    if follows { opened.write_at(bytes, offset) } else { Ok(()) }
                })
            }
        };
        unless_gone(repeated)
    }
}

fn unless_gone(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

/// What a replay has changed.
#[derive(Default)]
struct Unsynced {
    files: SortedSet<PathBuf>,
    folders: SortedSet<PathBuf>,
    /// The files of which it has skipped a write.
    exchanged: SortedSet<PathBuf>,
}

impl Unsynced {
    fn sync(self, fs: &dyn Fs) -> Result<(), FileError> {
        let folders = Vec::from_iter(self.folders);
        if self.files.len() + folders.len() > SYNCS_MAX {
            match fs.sync_volumes(&folders) {
                Err(e) if e.kind() == ErrorKind::Unsupported => {}
                synced => return synced.map_err(FileError::io(&folders[0])),
            }
        }
        let mode = OpenMode { write: true, ..OpenMode::default() };
        for file in self.files.iter() {
            unless_gone(fs.open(file, mode).and_then(|it| it.sync_data()))
                .map_err(FileError::io(file))?;
        }
        folders.iter().try_for_each(|dir| unless_gone(fs.sync_dir(dir)).map_err(FileError::io(dir)))
    }
}

/// The shared log, as the folders of a store use it.
#[derive(Debug)]
pub struct RedoLog {
    env: Env,
    wal: Arc<Wal>,
    /// The store's folder, which has those of the accounts.
    root: PathBuf,
}

impl RedoLog {
    /// The log for the folders below `root`.
    pub fn new(env: &Env, wal: &Arc<Wal>, root: &Path) -> Arc<Self> {
        Arc::new(Self { env: env.clone(), wal: wal.clone(), root: root.to_owned() })
    }

    /// The shared log.
    pub fn wal(&self) -> &Arc<Wal> {
        &self.wal
    }

    /// The name of a folder's log. Those of the folders in it begin with that.
    fn name(&self, dir: &Path) -> String {
        let parts = dir.strip_prefix(&self.root).unwrap_or(dir).iter();
        parts.fold(PREFIX.to_owned(), |name, part| name + &part.to_string_lossy() + "/")
    }

    /// Begins the records of a folder. Its first one replaces those of any earlier owner.
    pub fn folder(self: &Arc<Self>, dir: &Path) -> Redo {
        let (log, name) = (self.clone(), self.name(dir).into());
        let state = Mutex::new(Rank::Redo, State::default());
        Redo(Arc::new(Folder { log, name, state, position: 0.into(), bytes: 0.into() }))
    }

    /// What tells the stream whose blocks are in `dir` from another, if its configuration is readable.
    fn stream_of(&self, dir: &Path) -> Option<[u8; 4]> {
        Some(crc32c::crc32c(&self.env.fs().read(&dir.with_file_name(META)).ok()?).to_le_bytes())
    }

    /// Whether an earlier owner of the folder has left records.
    pub fn has_records(&self, dir: &Path) -> bool {
        self.wal.find(&self.name(dir)).is_some()
    }

    /// Repeats the writes to a folder and all in it, which have no owners now, and durably drops their records.
    /// Returns the folders whose records are damaged, or are those of another stream. Blocks.
    ///
    /// # Errors
    /// On an I/O error. The records stay then.
    pub fn replay(&self, below: &Path) -> Result<Vec<PathBuf>, FileError> {
        let (mut unsynced, mut damaged) = (Unsynced::default(), Vec::new());
        for name in self.wal.names_with(&self.name(below)) {
            let path = Path::new(&name[PREFIX.len()..]);
            let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
            let dir: PathBuf = self.root.iter().chain(path).collect();
            if let Some(log) = self.wal.find(&name)
                && !(is_inside && self.repeat(log, &dir, &mut unsynced)?)
            {
                damaged.push(dir);
            }
        }
        unsynced.sync(self.env.fs())?;
        self.forget(below).map(|()| damaged)
    }

    /// Repeats a folder's writes up to the first damaged one. Returns whether there was none.
    fn repeat(&self, log: LogId, dir: &Path, unsynced: &mut Unsynced) -> Result<bool, FileError> {
        // Trimmed records may be back, and would undo later changes.
        if self.wal.loss(log)? == Some(Loss::Damage) {
            return Ok(false);
        }
        if let Stored::Sound(recorded) = self.wal.value(log, STREAM)?
            && let Some(found) = self.stream_of(dir)
        {
            if found[..] != recorded[..] {
                return Ok(false);
            }
            // The folder of the blocks may be lost.
            if self.env.fs().metadata(dir).is_err() {
                Write::Create.repeat(self.env.fs(), dir, unsynced).map_err(FileError::io(dir))?;
            }
        }
        for index in self.wal.extent(log).into_iter().flat_map(|it| it.first..=it.last) {
            let Stored::Sound(entry) = self.wal.entry(log, index)? else { return Ok(false) };
            let Some(write) = Write::decode(&entry) else { return Ok(false) };
            write.repeat(self.env.fs(), dir, unsynced).map_err(FileError::io(dir))?;
        }
        Ok(true)
    }

    /// Durably drops the records of a folder and all in it, which is gone. Blocks.
    ///
    /// # Errors
    /// If the log cannot be synced.
    pub fn forget(&self, below: &Path) -> Result<(), FileError> {
        let names = self.wal.names_with(&self.name(below));
        names.iter().try_for_each(|name| self.wal.delete(name))?;
        if names.is_empty() { Ok(()) } else { self.wal.sync() }
    }
}

/// The records of one folder. Clones share them.
#[derive(Clone, Debug)]
pub struct Redo(Arc<Folder>);

#[derive(Debug)]
struct Folder {
    log: Arc<RedoLog>,
    name: Box<str>,
    state: Mutex<State>,
    /// See [`Redo::position`].
    position: AtomicU64,
    /// The bytes that were recorded since the last checkpoint began.
    bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// `None` while there are no records.
    id: Option<LogId>,
    /// The number of the last record, and of the last one that is trimmed.
    last: u64,
    trimmed: u64,
    /// The log's position after that trim.
    trimmed_at: u64,
    /// See [`Redo::bind_to_stream`].
    stream: Option<[u8; 4]>,
    /// See [`Redo::keep`].
    is_kept: bool,
}

fn to_io(error: FileError) -> io::Error {
    match error {
        FileError::Io { source, .. } => source,
        error => io::Error::other(error),
    }
}

impl Redo {
    /// Has later records count only while the stream of the blocks in `dir` has its present `meta.inf`.
    pub fn bind_to_stream(&self, dir: &Path) {
        let stream = self.0.log.stream_of(dir);
        self.0.state.lock().stream = stream;
    }

    /// Records a write, and returns the record's number.
    ///
    /// # Errors
    /// If the log takes no more.
    pub fn record(&self, write: Write<'_>) -> io::Result<u64> {
        let Folder { log, name, state, position, bytes } = &*self.0;
        let ((head, rest), mut state) = (write.encode(), state.lock());
        let stream = state.stream.as_ref().map(|stream| (STREAM, &stream[..]));
        let id =
            state.id.map_or_else(|| log.wal.create(name, stream.as_slice()), Ok).map_err(to_io)?;
        (state.id, state.last) = (Some(id), state.last + 1);
        log.wal.append_joined(id, state.last, [&head, rest]).map_err(to_io)?;
        position.store(log.wal.position(), Ordering::Release);
        bytes.fetch_add(rest.len() as u64, Ordering::Relaxed);
        Ok(state.last)
    }

    /// The [`Wal::position`] from which on all its records are durable.
    pub fn position(&self) -> u64 {
        self.0.position.load(Ordering::Acquire)
    }

    /// Whether any record is not trimmed.
    pub fn has_records(&self) -> bool {
        self.0.state.lock().id.is_some()
    }

    /// Whether it has so many records that a checkpoint should not wait for its time.
    pub fn wants_checkpoint(&self) -> bool {
        let is_crowded = self.0.log.wal.is_crowded();
        let max = if is_crowded { CHECKPOINT_BYTES.1 } else { CHECKPOINT_BYTES.0 };
        self.0.bytes.load(Ordering::Relaxed) >= max
    }

    /// Whether no bytes were recorded since the last checkpoint began.
    pub fn is_at_checkpoint(&self) -> bool {
        self.0.bytes.load(Ordering::Relaxed) == 0
    }

    /// Notes that a checkpoint begins. Returns the number of the last record that it covers.
    pub fn begin_checkpoint(&self) -> u64 {
        self.0.bytes.store(0, Ordering::Relaxed);
        self.0.state.lock().last
    }

    /// Drops the records up to `last`, whose writes are synced. That is durable after the log's next sync.
    ///
    /// # Errors
    /// If the log takes no more, or the records are [kept](Redo::keep).
    pub fn trim(&self, last: u64) -> io::Result<()> {
        let Folder { log, name, state, .. } = &*self.0;
        let mut state = state.lock();
        let Some(id) = state.id.filter(|_| last > state.trimmed) else { return Ok(()) };
        if state.is_kept {
            return Err(io::Error::other("an earlier sync has failed"));
        }
        if last == state.last {
            log.wal.delete_own(name, id).map_err(to_io)?;
            state.id = None;
        } else {
            log.wal.trim(id, last).map_err(to_io)?;
        }
        (state.trimmed, state.trimmed_at) = (last, log.wal.position());
        Ok(())
    }

    /// Whether the record of this number is trimmed, and whether that is durable.
    pub fn is_trimmed(&self, number: u64) -> (bool, bool) {
        let state = self.0.state.lock();
        let is_trimmed = number <= state.trimmed;
        (is_trimmed, is_trimmed && state.trimmed_at <= self.0.log.wal.synced())
    }

    /// Keeps all records for a replay, after a sync of the files has failed. A later one may pass without writing them.
    pub fn keep(&self) {
        self.0.state.lock().is_kept = true;
    }

    /// Whether its records are [kept](Redo::keep).
    pub fn is_kept(&self) -> bool {
        self.0.state.lock().is_kept
    }

    /// Makes its records and trims durable. Blocks.
    ///
    /// # Errors
    /// If the log cannot be synced.
    pub fn sync(&self) -> io::Result<()> {
        let (wal, trimmed_at) = (&self.0.log.wal, self.0.state.lock().trimmed_at);
        if self.position().max(trimmed_at) <= wal.synced() {
            Ok(())
        } else {
            wal.sync().map_err(to_io)
        }
    }
}

#[cfg(test)]
#[path = "redo_tests.rs"]
pub(crate) mod tests;
