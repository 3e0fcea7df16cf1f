//! One write-ahead log that holds many named logs, so that one write and one sync serve them all.
//!
//! Each log has entries by index, and a few values by slot. Every change is a record at the end of
//! the newest segment. After a crash, the records up to some point are left, and all synced ones
//! are among them. So a change never outlasts an earlier one, and only a promise needs a sync.
//!
//! | file | owns |
//! | --- | --- |
//! | `record.rs` | the bytes of records |
//! | `segment.rs` | the files, their keys, and reading them |
//! | `index.rs` | where the live records are |
//! | `writer.rs` | appending to the buffer |
//! | `output.rs` | writing and syncing; errors |
//! | `busy.rs` | which logs a power cut puts in doubt |
//! | `sync_mark_file.rs` | a copy of the last mark |
//! | `recover.rs` | opening; torn ends and damage |
//! | `check.rs` | finding damage without a change |
//! | `reclaim.rs` | new segments, and the removal of old ones |
//!
//! A change is only a copy into a buffer. There is no thread or timer; the owner
//! calls [`Wal::sync`], [`Wal::rest`] and [`Wal::reclaim`].

mod busy;
mod check;
mod index;
mod output;
mod reclaim;
mod record;
mod recover;
mod segment;
mod sync_mark_file;
mod writer;

use crate::base::Env;
use crate::base::limits::LONG_STEP_TIME;
use crate::base::lock::{Guard, Mutex};
use crate::base::sorted::SortedMap;
use crate::store::file::crypt::KeyRing;
use crate::store::file::files::FileError;
use index::Location;
use output::Output;
use reclaim::Waste;
use record::{Kind, Operation};
use segment::{Reader, Segment};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use sync_mark_file::SyncMarkFile;
use tokio::sync::Notify;
use writer::{Body, Writer};

/// The usual length of a segment.
pub const SEGMENT_LEN: u64 = 64 << 20;

/// The slots beyond those of the owner: a log's name, and its [`Loss`].
const NAME: u64 = 256;
const LOSS: u64 = 257;

/// How to open the log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The folder of the segments.
    pub dir: PathBuf,
    /// Damaged segments are moved to this folder.
    pub set_aside: PathBuf,
    /// The keys, if records are encrypted.
    pub keys: Option<Arc<KeyRing>>,
    /// [`Wal::reclaim`] ends a segment that has reached this length, or less on a small volume.
    pub segment_len: u64,
    /// Whether entries are synced before they are acknowledged.
    pub always_synced: bool,
    /// Identifies the cache that unsynced writes go to ([`crate::base::host::cache_id`]).
    pub boot: Option<[u8; 16]>,
}

/// Identifies a log. A later log of the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LogId(u64);

/// The entries of a log. Only a [`Loss`] leaves gaps between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The lowest index.
    pub first: u64,
    /// The highest index.
    pub last: u64,
    /// Their size on disk.
    pub bytes: u64,
}

/// An entry that was added.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// Its size on disk.
    pub bytes: u64,
    /// Whether it may be acknowledged only after a sync, as the first ones after a rest.
    pub needs_sync: bool,
}

/// Which records of a log may be gone. It is remembered until [`Wal::forget_loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// The last ones, which were not synced.
    Unsynced,
    /// Any. Values may be outdated, and removed entries may be back.
    Damage,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// What was written.
    Sound(Vec<u8>),
    /// The record fails its checksum.
    Damaged,
    /// There is no such record.
    Missing,
}

impl Stored {
    /// The content of a sound record.
    pub fn sound(self) -> Option<Vec<u8>> {
        if let Self::Sound(content) = self { Some(content) } else { None }
    }
}

/// The write-ahead log. Its methods fail on I/O errors, and changes also if their log is deleted.
#[derive(Debug)]
pub struct Wal {
    env: Env,
    options: Options,
    /// Whether the last process did not sync all that it acknowledged, and ran before a reboot.
    pub(crate) follows_power_cut: bool,
    /// Held while space is reclaimed.
    reclaiming: Mutex<Waste>,
    /// The bytes of all segments when space was last looked at.
    len: AtomicU64,
    /// See [`Wal::erase_removed`].
    erases: AtomicBool,
    /// See [`Wal::segment_full`].
    filled: Notify,
    /// Held during a sync, so that the threads which wait share the next one.
    syncing: Mutex<SyncMarkFile>,
    /// Held during a write.
    output: Mutex<Output>,
    /// See [`Wal::position`], [`Wal::synced`] and [`Wal::is_failing`].
    position: AtomicU64,
    synced: AtomicU64,
    is_failing: AtomicBool,
    /// See [`Wal::is_crowded`].
    is_crowded: AtomicBool,
    writer: Mutex<Writer>,
    /// The values of [`Wal::put_later`].
    later: Mutex<SortedMap<(LogId, u8), Vec<u8>>>,
}

impl Wal {
    /// The names of all logs.
    pub fn names(&self) -> Vec<String> {
        self.writer.lock().names.keys().cloned().collect()
    }

    /// The names that begin with `prefix`.
    pub fn names_with(&self, prefix: &str) -> Vec<String> {
        let writer = self.writer.lock();
        let from_there = writer.names.range(prefix.to_owned()..).map(|(name, _)| name);
        from_there.take_while(|name| name.starts_with(prefix)).cloned().collect()
    }

    /// The log of this name.
    pub fn find(&self, name: &str) -> Option<LogId> {
        self.writer.lock().names.get(name).copied()
    }

    /// Adds a log with these values, in the place of any other of this name.
    pub fn create(&self, name: &str, values: &[(u8, &[u8])]) -> Result<LogId, FileError> {
        let mut writer = self.writer.lock();
        writer.last_log.0 += 1;
        let log = writer.last_log;
        // The name comes last, since recovery drops a log without one.
        let values = values.iter().map(|(slot, value)| (u64::from(*slot), *value));
        for (number, value) in values.chain([(NAME, name.as_bytes())]) {
            writer.push(Operation { kind: Kind::Value, log, number }, Some(Body::new(value)))?;
        }
        if let Some(log) = writer.names.insert(name.to_owned(), log) {
            writer.push(Operation { kind: Kind::Delete, log, number: 0 }, Some(Body::default()))?;
        }
        // The sync of its first vote then serves its first entries, too.
        writer.note_busy(log);
        Ok(log)
    }

    /// Removes the log of this name, if there is one.
    pub fn delete(&self, name: &str) -> Result<(), FileError> {
        self.find(name).map_or(Ok(()), |log| self.delete_own(name, log))
    }

    /// Removes a log, unless another one has taken its name.
    pub fn delete_own(&self, name: &str, log: LogId) -> Result<(), FileError> {
        let mut writer = self.writer.lock();
        if writer.names.get(name) == Some(&log) {
            writer.push(Operation { kind: Kind::Delete, log, number: 0 }, Some(Body::default()))?;
            writer.names.remove(name);
        }
        Ok(())
    }

    /// Adds an entry.
    pub fn append(&self, log: LogId, index: u64, entry: &[u8]) -> Result<Appended, FileError> {
        self.append_entry(log, index, Body::new(entry), false)
    }

    /// Adds an entry that leaves an idle log at rest, and then needs a sync. So an election, or another
    /// step that the group takes by itself, does not put it in doubt after a power cut.
    pub fn append_upkeep(
        &self,
        log: LogId,
        index: u64,
        entry: &[u8],
    ) -> Result<Appended, FileError> {
        self.append_entry(log, index, Body::new(entry), true)
    }

    /// Like [`Wal::append_upkeep`], for an entry in two parts.
    pub fn append_joined(
        &self,
        log: LogId,
        index: u64,
        parts: [&[u8]; 2],
    ) -> Result<(), FileError> {
        self.append_entry(log, index, Body::joined(parts), true).map(drop)
    }

    fn append_entry(
        &self,
        log: LogId,
        index: u64,
        entry: Body<'_>,
        is_upkeep: bool,
    ) -> Result<Appended, FileError> {
        let mut writer = self.writer.lock();
        let bytes = writer.change(Kind::Entry, log, index, entry)?;
        if writer.end().offset >= self.segment_len() {
            self.filled.notify_one();
        }
        let needs_sync = is_upkeep && !writer.busy.has(log) || !writer.note_busy(log);
        let buffered = writer.buffered();
        drop(writer);
        self.make_room(buffered).map(|()| Appended { bytes, needs_sync })
    }

    /// Sets a value.
    pub fn put(&self, log: LogId, slot: u8, value: &[u8]) -> Result<(), FileError> {
        self.change(Kind::Value, log, slot.into(), value)
    }

    /// Like [`Wal::put`], but never waits for the disk. The value counts from the next flush or sync on.
    pub fn put_later(&self, log: LogId, slot: u8, value: Vec<u8>) {
        self.later.lock().insert((log, slot), value);
    }

    /// The writer, once it has the values of [`Wal::put_later`].
    fn whole_writer(&self) -> Result<Guard<'_, Writer>, FileError> {
        let mut writer = self.writer.lock();
        let later = std::mem::take(&mut *self.later.lock());
        for ((log, slot), value) in later {
            if writer.index.has(log) {
                writer.change(Kind::Value, log, slot.into(), Body::new(&value))?;
            }
        }
        Ok(writer)
    }

    /// Removes the entries after `last`.
    pub fn truncate(&self, log: LogId, last: u64) -> Result<(), FileError> {
        self.change(Kind::Truncate, log, last, &[])
    }

    /// Removes the entries up to `index`.
    pub fn trim(&self, log: LogId, index: u64) -> Result<(), FileError> {
        self.change(Kind::Trim, log, index, &[])
    }

    fn change(&self, kind: Kind, log: LogId, number: u64, body: &[u8]) -> Result<(), FileError> {
        self.whole_writer()?.change(kind, log, number, Body::new(body)).map(drop)
    }

    /// Reads an entry.
    pub fn entry(&self, log: LogId, index: u64) -> Result<Stored, FileError> {
        self.read(Kind::Entry, log, index)
    }

    /// Reads a value.
    pub fn value(&self, log: LogId, slot: u8) -> Result<Stored, FileError> {
        self.read(Kind::Value, log, slot.into())
    }

    fn read(&self, kind: Kind, log: LogId, number: u64) -> Result<Stored, FileError> {
        let writer = self.whole_writer()?;
        let Some(at) = writer.index.find(Operation { kind, log, number }) else {
            return Ok(Stored::Missing);
        };
        let content = match writer.buffered_record(at) {
            Some(bytes) => Reader::unwritten(writer.active(), at, bytes).content(at),
            None => Reader::exact(&*self.written_segment(writer, at)?).content(at),
        };
        Ok(content?.map_or(Stored::Damaged, Stored::Sound))
    }

    /// The segment of a live record, once its file has that.
    fn written_segment(
        &self,
        writer: Guard<'_, Writer>,
        at: Location,
    ) -> Result<Arc<Segment>, FileError> {
        let (segment, is_written) = (writer.segment_of(at), at.position() < writer.written);
        drop(writer);
        if is_written { Ok(segment) } else { self.flush().map(|()| segment) }
    }

    /// The entries of a log, if it has any. Takes time in proportion to their number.
    pub fn extent(&self, log: LogId) -> Option<Extent> {
        self.writer.lock().index.extent(log)
    }

    /// Bytes of the entries and values of all logs.
    pub fn live_bytes(&self) -> u64 {
        self.writer.lock().index.live()
    }

    /// What a recovery may have lost of a log.
    pub fn loss(&self, log: LogId) -> Result<Option<Loss>, FileError> {
        Ok(match self.read(Kind::Value, log, LOSS)? {
            Stored::Missing => None,
            Stored::Sound(value) if value.is_empty() => None,
            Stored::Sound(value) if value == [Loss::Unsynced as u8] => Some(Loss::Unsynced),
            _ => Some(Loss::Damage),
        })
    }

    /// To be called once the owner has written what follows from the loss.
    pub fn forget_loss(&self, log: LogId) -> Result<(), FileError> {
        self.change(Kind::Value, log, LOSS, &[])
    }

    /// Puts the logs to rest that have had no entry since the last call, so that a power cut leaves them
    /// in no doubt. Returns whether a sync is needed, for that or for any change. Never waits for the disk.
    pub fn rest(&self) -> bool {
        let output = self.output.lock_within(Duration::ZERO);
        let Some(mut writer) = self.writer.lock_within(LONG_STEP_TIME) else { return true };
        let synced = writer.mark.synced;
        writer.busy.rest(synced);
        if let Some(mut output) = output.filter(|_| writer.is_synced() && writer.is_flushed()) {
            output.spare = Vec::new();
            writer.shrink();
        }
        !writer.is_synced() || !self.later.lock().is_empty()
    }
}
