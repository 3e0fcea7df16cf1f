//! The trait that every store of a stream's messages implements. Go: `server/store.go`
//! `StreamStore`.
//!
//! Stores have no clock and no callbacks; callers pass the time in. A write records its removals as
//! [`Effects`], which the store's owner (the stream) collects. Times are nanoseconds since the Unix
//! epoch.

use super::file::record::SEQ_MAX;
use super::file::state::Gaps;
use super::ids::{Ids, KnownId};
use super::limits::Limits;
use super::redo::RedoLog;
use super::schedules::Schedules;
use super::sources::{SourceState, Sources};
use super::stream_state::DeleteBlock;
use crate::base::long_step;
use crate::ds::generic_sublist::SimpleSublist;
use crate::model::{SimpleState, StorageType, StreamConfig, StreamState};
use crate::wire::subject;
use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;

/// A time at which no message has expired.
pub const NO_TIME: i64 = 0;

/// Why a store refused an operation.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store was stopped or deleted.
    #[error("store is closed")]
    Closed,
    /// There is no message with this sequence.
    #[error("no message found")]
    NotFound,
    /// The message exists, but its record is damaged.
    #[error("message {0} is damaged")]
    BadMessage(u64),
    /// There is no further message.
    #[error("stream store EOF")]
    Eof,
    /// The stream has `max_msgs` messages and refuses new ones.
    #[error("maximum messages exceeded")]
    MaxMsgs,
    /// The stream has `max_bytes` bytes and refuses new messages.
    #[error("maximum bytes exceeded")]
    MaxBytes,
    /// The subject has `max_msgs_per_subject` messages, and the stream refuses new ones.
    #[error("maximum messages per subject exceeded")]
    MaxMsgsPerSubject,
    /// Messages cannot be removed during a snapshot.
    #[error("snapshot in progress")]
    SnapshotInProgress,
    /// The message does not fit into a record.
    #[error("message too large")]
    TooLarge,
    /// The configuration asks for another type of storage.
    #[error("wrong storage type")]
    WrongType,
    /// The consumer's ack policy is `none`.
    #[error("ack policy is none")]
    NoAckPolicy,
    /// The sequence is not the next one.
    #[error("expected sequence does not match store")]
    SequenceMismatch,
    /// More subjects match than the caller allows.
    #[error("too many matching results for request")]
    TooManyResults,
    /// The consumer's state is older than the current one.
    #[error("old update ignored")]
    OldUpdate,
    /// The consumer's state contradicts itself.
    #[error("{0}")]
    BadState(&'static str),
    /// A pending message is outside the range of delivered, unacknowledged messages.
    #[error("bad pending entry, sequence [{0}] out of range")]
    BadPending(u64),
    /// The file system reported an error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl StoreError {
    /// Whether the content of a file is at fault, so that reading it again would not help.
    pub fn is_damage(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        match self {
            Self::Io(e) => matches!(e.kind(), UnexpectedEof | InvalidData | NotFound),
            other => matches!(other, Self::BadMessage(_)),
        }
    }
}

/// Gets the sequence of a message, and the message unless its record is damaged.
pub type Inspector<'a> = &'a mut dyn FnMut(u64, Option<&StoredMessage>) -> ControlFlow<()>;

/// What [`StreamStore::mend`] leaves to do.
#[derive(Debug, Default)]
pub struct Mended {
    /// Further messages of the same files whose records are damaged.
    pub damaged: Gaps,
    /// Whether a replaced record may have been counted for another subject.
    pub is_miscounted: bool,
}

/// A message to be stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewMessage<'a> {
    /// The literal subject.
    pub subject: &'a [u8],
    /// The header block, or empty.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
    /// Time to live in seconds. With 0 only the stream's limits apply; a negative value means
    /// forever.
    pub ttl_s: i64,
}

/// A message that was read. Reuse it for further messages, since it keeps its buffer.
#[derive(Clone, Debug, Default)]
pub struct StoredMessage {
    /// Its sequence.
    pub seq: u64,
    /// When it was stored.
    pub time_ns: i64,
    buffer: Vec<u8>,
    subject_len: usize,
    headers_len: usize,
}

impl StoredMessage {
    /// Replaces this message; `bytes` holds subject, headers and payload.
    pub(crate) fn set(&mut self, seq: u64, time_ns: i64, bytes: &[u8], lens: (usize, usize)) {
        (self.seq, self.time_ns) = (seq, time_ns);
        (self.subject_len, self.headers_len) = lens;
        self.buffer.clear();
        self.buffer.extend_from_slice(bytes);
    }

    /// Like [`StoredMessage::set`], from separate parts.
    pub(crate) fn set_parts(
        &mut self,
        seq: u64,
        time_ns: i64,
        subject: &[u8],
        headers: &[u8],
        payload: &[u8],
    ) {
        (self.seq, self.time_ns) = (seq, time_ns);
        (self.subject_len, self.headers_len) = (subject.len(), headers.len());
        self.buffer.clear();
        [subject, headers, payload].iter().for_each(|part| self.buffer.extend_from_slice(part));
    }

    /// The bytes of its subject, headers and payload.
    pub(crate) fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Its subject.
    pub fn subject(&self) -> &[u8] {
        &self.buffer[..self.subject_len]
    }

    /// Its headers; empty if there are none.
    pub fn headers(&self) -> &[u8] {
        &self.buffer[self.subject_len..][..self.headers_len]
    }

    /// Its payload.
    pub fn payload(&self) -> &[u8] {
        &self.buffer[self.subject_len + self.headers_len..]
    }
}

/// Selects messages by subject.
#[derive(Clone, Copy, Debug)]
pub enum Filter<'a> {
    /// All messages.
    All,
    /// Messages of one subject.
    Literal(&'a [u8]),
    /// Messages whose subject matches a pattern.
    Pattern(&'a [u8]),
    /// Messages whose subject matches any of several patterns.
    Set(&'a SimpleSublist),
}

impl<'a> Filter<'a> {
    /// The filter for a subject that may have wildcards; empty selects all messages.
    pub fn of(subject: &'a [u8]) -> Self {
        match subject {
            b"" | b">" => Self::All,
            _ if subject::has_wildcard(subject) => Self::Pattern(subject),
            _ => Self::Literal(subject),
        }
    }

    /// Whether the filter matches this subject.
    pub fn matches(&self, subject: &[u8]) -> bool {
        long_step::count(1);
        match self {
            Self::All => true,
            Self::Literal(literal) => *literal == subject,
            Self::Pattern(pattern) => subject::matches(subject, pattern),
            Self::Set(set) => set.has_interest(subject),
        }
    }
}

/// An expired message in a stream with subject delete markers. The store's owner must remove it,
/// after storing a marker or replicating the removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// Its sequence.
    pub seq: u64,
    /// Its subject.
    pub subject: Box<[u8]>,
    /// Whether a marker must replace the message, because it is the last one of its subject.
    pub marker: bool,
}

/// The changes since the last [`StreamStore::take_effects`]. Reuse the value, since it keeps its
/// buffers: replacing a message then allocates nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Change in the number of messages.
    pub messages: i64,
    /// Change in the number of bytes.
    pub bytes: i64,
    /// Messages that the owner must remove.
    pub expired: Vec<Expired>,
    /// Sequence, and the end of its subject in `subjects`.
    removed: Vec<(u64, usize)>,
    subjects: Vec<u8>,
}

impl Effects {
    /// Records that message `seq` was removed individually.
    pub fn push_removed(&mut self, seq: u64, subject: &[u8]) {
        self.subjects.extend_from_slice(subject);
        self.removed.push((seq, self.subjects.len()));
    }

    /// Sequences and subjects of the messages that were removed individually, in order. The totals
    /// also include purged messages, and the blocks that a new limit has evicted.
    pub fn removed(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let mut start = 0;
        self.removed.iter().map(move |(seq, end)| {
            let subject = &self.subjects[start..*end];
            start = *end;
            (*seq, subject)
        })
    }

    /// Moves everything into `out` and keeps the emptied buffers of `out` for the next time.
    pub fn take_into(&mut self, out: &mut Self) {
        /// Most bytes of each buffer that an idle stream keeps.
        const KEPT: usize = 128 << 10;
        (out.messages, out.bytes) = (0, 0);
        out.expired.clear();
        out.removed.clear();
        out.subjects.clear();
        out.subjects.shrink_to(KEPT);
        out.removed.shrink_to(KEPT / size_of::<(u64, usize)>());
        mem::swap(self, out);
    }
}

/// The last sequence that a message can have.
pub fn seq_max(storage: StorageType) -> u64 {
    match storage {
        StorageType::File => SEQ_MAX,
        // Reserve `u64::MAX`, so that `last_seq + 1` cannot overflow.
        StorageType::Memory => u64::MAX - 1,
    }
}

/// A store for the messages of a stream.
pub trait StreamStore: Send {
    /// Whether it stores in files or in memory.
    fn kind(&self) -> StorageType;
    /// Replaces the content of `out` by the changes since the last call.
    fn take_effects(&mut self, out: &mut Effects);

    /// Prefetch hint: the subjects of up to 64 messages that are stored next. Speeds up streams
    /// with many subjects, and has no other effect.
    fn look_ahead(&self, subjects: &[&[u8]]) {
        let _ = subjects;
    }
    /// The bytes that a message counts against the stream's limits.
    fn size_of(&self, message: &NewMessage<'_>) -> u64;
    /// The last used sequence.
    fn last_seq(&self) -> u64;
    /// Bytes of all messages.
    fn bytes(&self) -> u64;
    /// The memory for the subjects of messages that are in files, bytes.
    fn subject_memory(&self) -> usize {
        0
    }
    /// The memory that a store in memory takes, bytes; 0 for one in files.
    fn footprint(&self) -> usize {
        0
    }
    /// The limits of its configuration.
    fn limits(&self) -> Limits;
    /// Checks a message against `limits` under `DiscardPolicy::New`, without storing it.
    ///
    /// # Errors
    /// If a limit refuses the message.
    fn admit(&mut self, message: &NewMessage<'_>, limits: &Limits) -> Result<(), StoreError>;
    /// Stores a message with the next sequence, unless a limit refuses it; returns the sequence.
    fn store(&mut self, message: NewMessage<'_>, now_ns: i64) -> Result<u64, StoreError>;
    /// Stores a message as `seq`, which must be the next sequence or 0 (meaning the next). `check`
    /// applies the `DiscardPolicy::New` limits; a replicated stream checks them before it proposes
    /// the message.
    fn store_raw(
        &mut self,
        message: NewMessage<'_>,
        seq: u64,
        time_ns: i64,
        check: bool,
    ) -> Result<(), StoreError>;
    /// Skips the next sequence; `seq` must be that sequence or 0. `no_interest` means that a
    /// message was dropped for lack of consumer interest, which updates the last timestamp.
    fn skip(&mut self, seq: u64, now_ns: i64, no_interest: bool) -> Result<u64, StoreError>;
    /// Skips the next sequence for a message with an id, which no consumer wants. A store that
    /// outlives a crash still knows the id after one.
    fn skip_with_id(&mut self, _message: NewMessage<'_>, time_ns: i64) -> Result<u64, StoreError> {
        self.skip(0, time_ns, true)
    }
    /// Skips `count` sequences starting at `seq`, which must be the next one or 0 (meaning the
    /// next).
    fn skip_many(&mut self, seq: u64, count: u64, now_ns: i64) -> Result<(), StoreError>;
    /// Writes all buffered data.
    fn flush(&mut self) -> Result<(), StoreError>;
    /// Has the shared log make its writes durable from now on, or no longer. Syncs what it has written so
    /// far, as far as that takes. Does nothing if the store does not outlive a crash.
    fn use_log(&mut self, _log: Option<&Arc<RedoLog>>) -> Result<(), StoreError> {
        Ok(())
    }
    /// Whether storing a message of `len` bytes, which replaces no others, may wait for the disk.
    fn waits_for_disk(&self, _len: usize) -> bool {
        false
    }
    /// While set, the last block grows past its size where a new one would wait for the disk. It is for
    /// callers of [`StreamStore::waits_for_disk`], whose `len` is an estimate: an entry may be compressed,
    /// end a batch or cause tombstones.
    fn avoid_waits(&mut self, _avoids: bool) {}
    /// Takes the place of a flush if some, but fewer than `max` bytes are buffered, and returns
    /// whether it did. The caller has another copy, so they stay readable if their write fails.
    fn defer_flush(&mut self, _max: u64) -> bool {
        false
    }
    /// Lets new messages exceed the limits until [`StreamStore::resume_limits`]. Returns false,
    /// and does nothing, if the store does not outlive a crash.
    fn defer_limits(&mut self) -> bool {
        false
    }
    /// Removes the messages that exceed the limits after [`StreamStore::defer_limits`].
    fn resume_limits(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads message `seq`.
    fn load(&mut self, seq: u64, out: &mut StoredMessage) -> Result<(), StoreError>;
    /// Reads the first message from `start` on that matches the filter.
    fn load_next(
        &mut self,
        filter: Filter<'_>,
        start: u64,
        out: &mut StoredMessage,
    ) -> Result<(), StoreError>;
    /// Lists the matches from `start` on, if the index of subjects knows them all. Reads no message.
    fn list_matches(
        &self,
        _filter: Filter<'_>,
        _start: u64,
    ) -> Option<super::lookahead::Lookahead> {
        None
    }
    /// In a store that lists matches, this changes before a sequence gets another message.
    fn epoch(&self) -> u64 {
        0
    }
    /// Reads the last message up to `start` that matches the filter.
    fn load_prev(
        &mut self,
        filter: Filter<'_>,
        start: u64,
        out: &mut StoredMessage,
    ) -> Result<(), StoreError>;
    /// Reads the last message that matches the filter.
    fn load_last(&mut self, filter: Filter<'_>, out: &mut StoredMessage) -> Result<(), StoreError>;
    /// The subject of message `seq`.
    fn subject_for_seq(&mut self, seq: u64) -> Result<Vec<u8>, StoreError>;
    /// Verifies the messages from the first to the last of `seqs`, and passes each to `visit` until that breaks.
    fn inspect(&mut self, seqs: (u64, u64), visit: Inspector<'_>) -> Result<(), StoreError>;
    /// The wrapping sum of a hash of each message that damage could change; `None` until all of those have
    /// been [inspected](StreamStore::inspect) since the store was opened.
    fn content_sum(&self) -> Option<u64> {
        Some(0)
    }
    /// Durably stores messages under sequences that are used already, in place of whatever the store has
    /// there. They must ascend. No limit is enforced.
    fn mend(&mut self, messages: &[StoredMessage], now_ns: i64) -> Result<Mended, StoreError>;
    /// Counts bytes, subjects and content anew from all records. The counts go wrong when a damaged record is
    /// counted or removed. Changes nothing while a record is damaged.
    fn recount(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Reads all records, and durably removes the messages whose records are damaged, as lost. Their blocks are set
    /// aside. Returns their sequences; none while the disk has no room for that.
    fn give_up_damaged(&mut self) -> Result<Gaps, StoreError> {
        Ok(Gaps::default())
    }
    /// Evicts what the limits had left room for while damaged messages were missing.
    fn enforce_limits(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Removes a message; returns whether it existed.
    fn remove(&mut self, seq: u64) -> Result<bool, StoreError>;
    /// Removes a message and overwrites its bytes; returns whether it existed.
    fn erase(&mut self, seq: u64) -> Result<bool, StoreError>;
    /// Removes all messages; returns their number.
    fn purge(&mut self) -> Result<u64, StoreError>;
    /// Removes messages that match the filter, except for the last `keep` of them. If `seq` is not
    /// 0, removes only messages below it. Returns the number of removed messages.
    fn purge_ex(&mut self, filter: Filter<'_>, seq: u64, keep: u64) -> Result<u64, StoreError>;
    /// Removes all messages below `seq`, which may be after the last one; returns their number.
    fn compact(&mut self, seq: u64) -> Result<u64, StoreError>;
    /// Removes all messages after `seq` and makes it the last sequence. With 0, the stream starts
    /// anew.
    fn truncate(&mut self, seq: u64, now_ns: i64) -> Result<(), StoreError>;
    /// Removes expired messages. Returns when to call it again, if ever.
    fn expire(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError>;
    /// Removes messages that another replica has deleted.
    fn sync_deleted(&mut self, deleted: &[DeleteBlock]) -> Result<(), StoreError>;

    /// The first sequence that was stored at `time_ns` or later; the next sequence if there is
    /// none.
    fn seq_from_time(&mut self, time_ns: i64) -> u64;
    /// The state of the messages from `seq` on that match the filter.
    fn filtered_state(&mut self, seq: u64, filter: Filter<'_>) -> Result<SimpleState, StoreError>;
    /// The state of each subject that matches the filter.
    ///
    /// # Errors
    /// If a necessary message cannot be read.
    fn subjects_state(
        &mut self,
        filter: Filter<'_>,
    ) -> Result<BTreeMap<Vec<u8>, SimpleState>, StoreError>;
    /// Passes each subject that matches the filter and its number of messages to `visit`.
    fn for_each_subject(&self, filter: Filter<'_>, visit: &mut dyn FnMut(&[u8], u64));
    /// The number of messages of each subject that matches the filter.
    fn subjects_totals(&self, filter: Filter<'_>) -> BTreeMap<Vec<u8>, u64> {
        let mut all = BTreeMap::new();
        self.for_each_subject(filter, &mut |subject, count| {
            _ = all.insert(subject.to_vec(), count)
        });
        all
    }
    /// The last sequence of every subject, ascending.
    fn all_last_seqs(&mut self) -> Result<Vec<u64>, StoreError>;
    /// The last sequence up to `max_seq` (0 for no limit) of each matching subject, ascending.
    ///
    /// # Errors
    /// If there are more than `max_allowed`, unless that is 0.
    fn multi_last_seqs(
        &mut self,
        filter: Filter<'_>,
        max_seq: u64,
        max_allowed: usize,
    ) -> Result<Vec<u64>, StoreError>;
    /// Reads the messages of [`StreamStore::multi_last_seqs`] from `min_seq` on. Passes each to
    /// `visit` with the number of messages still to come, until `visit` breaks. Returns how many
    /// messages there are, including those before `min_seq`, and how many were not visited.
    ///
    /// # Errors
    /// If [`StreamStore::multi_last_seqs`] fails (before any call to `visit`), or a message cannot
    /// be read.
    fn multi_last_msgs(
        &mut self,
        filter: Filter<'_>,
        (min_seq, max_seq): (u64, u64),
        max_allowed: usize,
        visit: &mut dyn FnMut(&StoredMessage, u64) -> ControlFlow<()>,
    ) -> Result<(u64, u64), StoreError> {
        let seqs = self.multi_last_seqs(filter, max_seq, max_allowed)?;
        let total = seqs.len() as u64;
        let mut message = StoredMessage::default();
        for (seq, left) in seqs.into_iter().zip((0..total).rev()) {
            if seq < min_seq {
                continue;
            }
            self.load(seq, &mut message)?;
            if visit(&message, left).is_break() {
                return Ok((total, left));
            }
        }
        Ok((total, 0))
    }
    /// The number of messages from `seq` on that match the filter; with `last_per_subject` only the
    /// last one of each subject counts. Also returns the sequence up to which this number holds.
    fn num_pending(
        &mut self,
        seq: u64,
        filter: Filter<'_>,
        last_per_subject: bool,
    ) -> Result<(u64, u64), StoreError>;

    /// The stream's state with its deleted sequences.
    fn state(&self) -> StreamState;
    /// The stream's state without its deleted sequences.
    fn fast_state(&self) -> StreamState;
    /// The stream's state in the encoding that replicas exchange.
    fn encoded_stream_state(&self, failed: u64, with_sources: bool) -> Result<Vec<u8>, StoreError>;
    /// The bytes in use, and the part of them that messages use.
    fn utilization(&self) -> (u64, u64);

    /// Applies a new configuration and enforces its limits.
    fn update_config(&mut self, config: &StreamConfig, now_ns: i64) -> Result<(), StoreError>;
    /// Sets the sources to follow, by the names that messages' headers use.
    fn track_sources(&mut self, names: &[Vec<u8>]);
    /// How far the sources were read. Leaves out sources that were not read yet.
    fn sources_state(&self) -> Sources;
    /// Durably replaces the state of the sources, if any are followed.
    fn apply_sources_state(&mut self, sources: &Sources) -> Result<(), StoreError>;
    /// Sets the state of one source, if it is followed.
    fn advance_source(&mut self, name: &[u8], state: SourceState);
    /// The message ids within the duplicate window, those of removed messages too.
    fn ids(&self) -> &Ids;
    /// Notes the id of the last sequence.
    fn note_id(&mut self, id: &[u8], time_ns: i64);
    /// See [`Ids::forget_aged`].
    fn forget_aged_ids(&mut self);
    /// Adds the ids that another copy of the stream knows.
    fn adopt_ids(&mut self, ids: Vec<KnownId>) -> Result<(), StoreError>;
    /// Forgets the ids whose window has ended. Returns when the next one does.
    fn expire_ids(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError>;
    /// The schedules, if the stream allows them.
    fn schedules(&mut self) -> Option<&mut Schedules>;
    /// Forgets in-flight scheduled messages after a leader change.
    fn reset_state(&mut self);
    /// Closes the store; durable data stays.
    fn stop(&mut self) -> Result<(), StoreError>;
    /// Closes the store and deletes its data.
    fn delete(&mut self) -> Result<(), StoreError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_are_filled_again_in_their_buffers() {
        let (mut effects, mut out) = (Effects::default(), Effects::default());
        let mut capacities = Vec::new();
        for round in 0..6u64 {
            effects.messages -= 2;
            effects.push_removed(round, b"a.longer.subject");
            effects.push_removed(round + 1, b"");
            effects.take_into(&mut out);
            assert_eq!(out.messages, -2);
            assert!(out.removed().eq([(round, &b"a.longer.subject"[..]), (round + 1, b"")]));
            assert_eq!(effects.removed().count(), 0);
            capacities.push((out.removed.capacity(), out.subjects.capacity()));
        }
        assert!(capacities.iter().all(|capacity| *capacity == capacities[0]));
        assert!(capacities[0].1 >= 16);
    }
}
