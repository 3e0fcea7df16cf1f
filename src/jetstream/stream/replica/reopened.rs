//! Tells the messages that a stream had when a replica was opened from those published since.
//!
//! A power cut may take a stream's last messages from all servers, but leave a consumer's record of
//! having delivered them. New messages then get their sequences. A replica cannot see that from its
//! last sequence, since it may just be behind; but a state that is older than the opening cannot
//! cover a message that was published after it.
//!
//! If the replica has elected its first leader, as all do after such a power cut, the log tells which
//! messages are new. Otherwise that leader may be a deposed one, and the clock must agree. It must also
//! for the messages of a snapshot, which the log cannot date.

use crate::base::lock::{Mutex, Rank};
use crate::jetstream::stream::Stream;
use crate::store::stream::{Filter, StoredMessage, StreamStore};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// How far a replica has applied its log.
#[derive(Clone, Copy, Debug)]
enum Progress {
    /// It has only old entries so far. They end at this index, where the log of the first leader
    /// ended when the replica heard it.
    Old { last_index: u64 },
    /// It has reached the new entries. The old messages end at this sequence.
    New { last_old_seq: u64 },
}

/// When a replica was opened, and which of its messages are older.
#[derive(Debug)]
pub(super) struct Opened {
    time_ns: i64,
    progress: Mutex<Progress>,
    /// Whether a message is new only if its time says so, too.
    needs_clock: AtomicBool,
    /// The clock has shown the messages up to here to be old. After a clock step, times are out of
    /// order, and a later search could call a message new that was delivered as an old one.
    old_by_clock: AtomicU64,
    /// The log may have lost its end, and has not reached the store's last message again.
    is_end_in_doubt: AtomicBool,
}

impl Opened {
    pub fn now(stream: &Stream) -> Self {
        let progress = Mutex::new(Rank::Leaf, Progress::Old { last_index: u64::MAX });
        Self {
            time_ns: stream.ctx.now_ns(),
            progress,
            needs_clock: AtomicBool::new(true),
            old_by_clock: AtomicU64::new(0),
            is_end_in_doubt: AtomicBool::new(false),
        }
    }

    /// Notes where a leader's log ends. A later leader may have replaced the tail of an earlier one.
    pub fn note_leader_at(&self, index: u64, has_elected: bool) {
        if let Progress::Old { last_index } = &mut *self.progress.lock() {
            if *last_index == u64::MAX {
                self.needs_clock.store(!has_elected, Ordering::Relaxed);
            }
            *last_index = index.min(*last_index);
        }
    }

    /// Notes that the messages after `seq` are fetched without their entries.
    pub fn note_undated_after(&self, seq: u64) {
        if self.last_old_seq() >= Some(seq) {
            self.needs_clock.store(true, Ordering::Relaxed);
        }
    }

    /// Notes that the next entry follows messages up to `last_seq`, which only the leader's store
    /// has. They are old, unless this store, which ends at `own_seq`, has a new one already.
    pub fn note_missing(&self, own_seq: u64, last_seq: u64) {
        if let Progress::New { last_old_seq } = &mut *self.progress.lock()
            && own_seq <= *last_old_seq
            && !self.needs_clock.load(Ordering::Relaxed)
        {
            *last_old_seq = last_seq.max(*last_old_seq);
        }
    }

    /// The last old sequence, once the replica has reached the new entries.
    fn last_old_seq(&self) -> Option<u64> {
        match *self.progress.lock() {
            Progress::Old { .. } => None,
            Progress::New { last_old_seq } => Some(last_old_seq),
        }
    }

    /// The index of the last old entry, unless the replica has reached the new ones.
    pub fn last_old_index(&self) -> Option<u64> {
        match *self.progress.lock() {
            Progress::Old { last_index } => Some(last_index),
            Progress::New { .. } => None,
        }
    }

    /// Notes that the store may end with messages that all logs have lost.
    pub fn doubt_end(&self) {
        self.is_end_in_doubt.store(true, Ordering::Relaxed);
    }

    /// Ends that doubt if the log has confirmed the messages, or has no old entries left. Returns
    /// whether it did.
    pub fn settle_end(&self, stream: &Stream) -> bool {
        self.is_end_in_doubt.load(Ordering::Relaxed)
            && (self.last_old_seq().is_some() || stream.is_all_logged())
            && self.is_end_in_doubt.swap(false, Ordering::Relaxed)
    }

    /// Whether the store has messages that the old entries, all applied by now, have not confirmed.
    pub fn has_unlogged_end(&self, stream: &Stream) -> bool {
        self.is_end_in_doubt.load(Ordering::Relaxed)
            && !self.needs_clock.load(Ordering::Relaxed)
            && !stream.is_all_logged()
    }

    /// Notes that the stream has all its old messages.
    pub fn end_old(&self, stream: &Stream) {
        let last_old_seq = stream.applied_seq().max(stream.state().last_seq);
        if let progress @ Progress::Old { .. } = &mut *self.progress.lock() {
            *progress = Progress::New { last_old_seq };
        }
    }
}

impl Stream {
    /// The first message in `store`, the stream's own, that was published after this replica was
    /// opened.
    pub fn first_new_seq(&self, store: &mut dyn StreamStore) -> Option<u64> {
        let opened = &self.replica()?.opened;
        let last_old_seq = opened.last_old_seq().filter(|seq| *seq < store.last_seq())?;
        if !opened.needs_clock.load(Ordering::Relaxed) {
            return Some(last_old_seq + 1);
        }
        let next = last_old_seq.max(opened.old_by_clock.load(Ordering::Relaxed)).saturating_add(1);
        let (by_time, mut message) =
            (store.seq_from_time(opened.time_ns), StoredMessage::default());
        let first = [next, by_time.max(next)].into_iter().find_map(|from| {
            store.load_next(Filter::All, from, &mut message).ok()?;
            (message.time_ns >= opened.time_ns).then_some(message.seq)
        });
        opened.old_by_clock.store(first.map_or(store.last_seq(), |seq| seq - 1), Ordering::Relaxed);
        first
    }

    /// Whether the message with this sequence may have been published after this replica was opened.
    pub fn may_be_new(&self, seq: u64) -> bool {
        let mut state = self.lock();
        let store = state.store.get_mut();
        // A sequence beyond the store may belong to a new message that is not committed yet.
        seq > store.last_seq() || self.first_new_seq(store).is_some_and(|first| first <= seq)
    }

    /// Whether consumers must wait, since the store may lack messages or have wrong ones.
    pub fn is_unreliable(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| {
            replica.is_damaged() || replica.opened.is_end_in_doubt.load(Ordering::Relaxed)
        })
    }

    /// Whether the entry being applied is new for certain, although an old message had its sequence.
    pub(in crate::jetstream::stream) fn is_reusing(&self, seq: u64) -> bool {
        self.replica().is_some_and(|replica| {
            let opened = &replica.opened;
            !opened.needs_clock.load(Ordering::Relaxed) && opened.last_old_seq() >= Some(seq)
        })
    }

    /// Notes that the group may use the sequences after `seq` again.
    pub(in crate::jetstream::stream) fn note_reused_after(&self, seq: u64) {
        if let Some(replica) = self.replica()
            && let Progress::New { last_old_seq } = &mut *replica.opened.progress.lock()
        {
            *last_old_seq = seq.min(*last_old_seq);
            replica.opened.old_by_clock.fetch_min(seq, Ordering::Relaxed);
        }
    }
}
