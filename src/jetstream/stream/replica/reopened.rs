//! Tells the messages that a replica had when it was opened from those published since.
//!
//! A power cut may take a stream's last messages from all servers, but leave a consumer's record of
//! having delivered them. New messages then get their sequences. A replica cannot see that from its
//! last sequence, since it may just be behind; but a state that is older than the opening cannot
//! cover a message that was published after it.

use crate::base::lock::{Mutex, Rank};
use crate::jetstream::stream::Stream;
use crate::raft::wire::AppendEntry;
use crate::store::stream::{Filter, StoredMessage, StreamStore};
use std::sync::atomic::{AtomicU64, Ordering};

/// When a replica was opened, and how far its store went.
#[derive(Debug)]
pub(super) struct Opened {
    time_ns: i64,
    /// Messages up to this one are old, whatever the clocks say.
    last_seq: AtomicU64,
    /// The term and index at which its log ended. The messages of those entries are old, too.
    log_end: Mutex<(u64, u64)>,
}

impl Opened {
    pub fn now(stream: &Stream) -> Self {
        let last_seq = AtomicU64::new(stream.state().last_seq);
        Self { time_ns: stream.ctx.now_ns(), last_seq, log_end: Mutex::new(Rank::Leaf, (0, 0)) }
    }

    pub fn set_log_end(&self, log_end: (u64, u64)) {
        *self.log_end.lock() = log_end;
    }

    /// Whether the entry was in the log when that was opened.
    pub fn has_recovered(&self, entry: &AppendEntry) -> bool {
        let (term, index) = *self.log_end.lock();
        entry.header.term <= term && entry.index() <= index
    }

    pub fn note_old(&self, seq: u64) {
        self.last_seq.fetch_max(seq, Ordering::Relaxed);
    }
}

impl Stream {
    /// The first message in `store`, the stream's own, that was published after this replica was
    /// opened.
    pub fn first_new_seq(&self, store: &mut dyn StreamStore) -> Option<u64> {
        let replica = self.replica()?;
        let (time_ns, old) =
            (replica.opened.time_ns, replica.opened.last_seq.load(Ordering::Relaxed));
        if store.last_seq() <= old {
            return None;
        }
        let (from, mut message) = (store.seq_from_time(time_ns), StoredMessage::default());
        store.load_next(Filter::All, from.max(old + 1), &mut message).ok()?;
        (message.time_ns >= time_ns).then_some(message.seq)
    }

    /// Notes that the group may use the sequences after `seq` again.
    pub(in crate::jetstream::stream) fn note_reused_after(&self, seq: u64) {
        if let Some(replica) = self.replica() {
            replica.opened.last_seq.fetch_min(seq, Ordering::Relaxed);
        }
    }
}
