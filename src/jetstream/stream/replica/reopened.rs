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

use super::Replica;
use crate::jetstream::stream::Stream;
use crate::store::stream::{Filter, StoredMessage, StreamStore};

/// How far a replica has applied its log.
#[derive(Clone, Copy, Debug)]
enum Progress {
    /// It has only old entries so far. They end at this index, where the log of the first leader
    /// ended when the replica heard it.
    Old { last_index: u64 },
    /// It has reached the new entries. The old messages end at this sequence.
    New { last_old_seq: u64 },
}

impl Default for Progress {
    fn default() -> Self {
        Self::Old { last_index: u64::MAX }
    }
}

/// When a replica was opened, and which of its messages are older.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Opened {
    time_ns: i64,
    progress: Progress,
    /// Whether a message is new only if its time says so, too.
    needs_clock: bool,
    /// The clock has shown the messages up to here to be old. After a clock step, times are out of
    /// order, and a later search could call a message new that was delivered as an old one.
    old_by_clock: u64,
    /// The log may have lost its end, and has not reached the store's last message again.
    may_have_lost_end: bool,
}

impl Opened {
    pub fn now(stream: &Stream) -> Self {
        Self { time_ns: stream.ctx.now_ns(), needs_clock: true, ..Self::default() }
    }

    /// Notes where a leader's log ends. A later leader may have replaced the tail of an earlier one.
    pub fn note_leader_at(&mut self, index: u64, has_elected: bool) {
        if let Progress::Old { last_index } = &mut self.progress {
            if *last_index == u64::MAX {
                self.needs_clock = !has_elected;
            }
            *last_index = index.min(*last_index);
        }
    }

    /// Notes that the messages after `seq` are fetched without their entries.
    pub fn note_undated_after(&mut self, seq: u64) {
        self.needs_clock |= self.last_old_seq() >= Some(seq);
    }

    /// Notes that the next entry follows messages up to `last_seq`, which only the leader's store
    /// has. They are old, unless this store, which ends at `own_seq`, has a new one already.
    pub fn note_missing(&mut self, own_seq: u64, last_seq: u64) {
        if let Progress::New { last_old_seq } = &mut self.progress
            && own_seq <= *last_old_seq
            && !self.needs_clock
        {
            *last_old_seq = last_seq.max(*last_old_seq);
        }
    }

    /// The last old sequence, once the replica has reached the new entries.
    fn last_old_seq(&self) -> Option<u64> {
        match self.progress {
            Progress::Old { .. } => None,
            Progress::New { last_old_seq } => Some(last_old_seq),
        }
    }

    /// The index of the last old entry, unless the replica has reached the new ones.
    pub fn last_old_index(&self) -> Option<u64> {
        match self.progress {
            Progress::Old { last_index } => Some(last_index),
            Progress::New { .. } => None,
        }
    }

    /// Notes that the store may end with messages that all logs have lost.
    pub fn note_end_may_be_lost(&mut self) {
        self.may_have_lost_end = true;
    }
}

impl Replica {
    fn opened(&self) -> Opened {
        self.state.lock().opened
    }

    /// Trusts the store's end again if the log has confirmed the messages, or has no old entries
    /// left. Returns whether it did.
    pub(super) fn settle_end(&self, stream: &Stream) -> bool {
        let opened = self.opened();
        opened.may_have_lost_end
            && (opened.last_old_seq().is_some() || stream.is_all_logged())
            && std::mem::take(&mut self.state.lock().opened.may_have_lost_end)
    }

    /// Whether the store has messages that the old entries, all applied by now, have not confirmed.
    pub(super) fn has_unlogged_end(&self, stream: &Stream) -> bool {
        let opened = self.opened();
        opened.may_have_lost_end && !opened.needs_clock && !stream.is_all_logged()
    }

    /// Notes that the stream has all its old messages.
    pub(super) fn note_old_end(&self, stream: &Stream) {
        let last_old_seq = stream.applied_seq().max(stream.state().last_seq);
        if let progress @ Progress::Old { .. } = &mut self.state.lock().opened.progress {
            *progress = Progress::New { last_old_seq };
        }
    }
}

impl Stream {
    /// The first message in `store`, the stream's own, that was published after this replica was
    /// opened.
    pub fn first_new_seq(&self, store: &mut dyn StreamStore) -> Option<u64> {
        let replica = self.replica()?;
        let opened = replica.opened();
        let last_old_seq = opened.last_old_seq().filter(|seq| *seq < store.last_seq())?;
        if !opened.needs_clock {
            return Some(last_old_seq + 1);
        }
        let next = last_old_seq.max(opened.old_by_clock).saturating_add(1);
        let (by_time, mut message) =
            (store.seq_from_time(opened.time_ns), StoredMessage::default());
        let first = [next, by_time.max(next)].into_iter().find_map(|from| {
            store.load_next(Filter::All, from, &mut message).ok()?;
            (message.time_ns >= opened.time_ns).then_some(message.seq)
        });
        let old_by_clock = first.map_or(store.last_seq(), |seq| seq - 1);
        replica.state.lock().opened.old_by_clock = old_by_clock;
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
        let replica = self.replica.load();
        replica.as_ref().is_some_and(|it| it.is_damaged() || it.opened().may_have_lost_end)
    }

    /// Whether the entry being applied is new for certain, although an old message had its sequence.
    pub(in crate::jetstream::stream) fn is_reusing(&self, seq: u64) -> bool {
        let opened = self.replica().map(|replica| replica.opened());
        opened.is_some_and(|it| !it.needs_clock && it.last_old_seq() >= Some(seq))
    }

    /// Notes that the group may use the sequences after `seq` again.
    pub(in crate::jetstream::stream) fn note_reused_after(&self, seq: u64) {
        let Some(replica) = self.replica() else { return };
        let opened = &mut replica.state.lock().opened;
        if let Progress::New { last_old_seq } = &mut opened.progress {
            *last_old_seq = seq.min(*last_old_seq);
            opened.old_by_clock = opened.old_by_clock.min(seq);
        }
    }
}
