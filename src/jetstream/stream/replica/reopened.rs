//! Tells the messages that a stream had when a replica was opened from those published since.
//!
//! A power cut may take a stream's last messages from all servers, but leave a consumer's record of
//! having delivered them. New messages then get their sequences. A replica cannot see that from its
//! last sequence, since it may just be behind; but a state that is older than the opening cannot
//! cover a message that was published after it.
//!
//! A message counts as new if both the log and the clock say so. The clock alone would take old
//! messages for new ones if it is behind the leader's. The log alone cannot date those of a snapshot.

use crate::base::lock::{Mutex, Rank};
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

/// When a replica was opened, and which of its messages are older.
#[derive(Debug)]
pub(super) struct Opened {
    time_ns: i64,
    progress: Mutex<Progress>,
}

impl Opened {
    pub fn now(stream: &Stream) -> Self {
        let progress = Mutex::new(Rank::Leaf, Progress::Old { last_index: u64::MAX });
        Self { time_ns: stream.ctx.now_ns(), progress }
    }

    /// Notes where a leader's log ends. A later leader may have replaced the tail of an earlier one.
    pub fn note_leader_at(&self, index: u64) {
        if let Progress::Old { last_index } = &mut *self.progress.lock() {
            *last_index = index.min(*last_index);
        }
    }

    /// The index of the last old entry, unless the replica has reached the new ones.
    pub fn last_old_index(&self) -> Option<u64> {
        match *self.progress.lock() {
            Progress::Old { last_index } => Some(last_index),
            Progress::New { .. } => None,
        }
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
        let Progress::New { last_old_seq } = *opened.progress.lock() else { return None };
        if store.last_seq() <= last_old_seq {
            return None;
        }
        let (from, mut message) = (store.seq_from_time(opened.time_ns), StoredMessage::default());
        store.load_next(Filter::All, from.max(last_old_seq + 1), &mut message).ok()?;
        (message.time_ns >= opened.time_ns).then_some(message.seq)
    }

    /// Notes that the group may use the sequences after `seq` again.
    pub(in crate::jetstream::stream) fn note_reused_after(&self, seq: u64) {
        if let Some(replica) = self.replica()
            && let Progress::New { last_old_seq } = &mut *replica.opened.progress.lock()
        {
            *last_old_seq = seq.min(*last_old_seq);
        }
    }
}
