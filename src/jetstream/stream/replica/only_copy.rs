//! Damage in the only copy of a stream that scales up or moves.
//!
//! No other server can repair it, so waiting for a repair would stop the stream for good. The new
//! replicas get gaps instead, since such messages are lost with one replica, too.

use super::Replica;
use crate::jetstream::stream::Stream;
use crate::store::stream::StoreError;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The sequences that no other server has.
#[derive(Debug, Default)]
pub(super) struct OnlyCopy {
    /// Those from before the group that no catch-up has sent yet.
    unsent: Range<u64>,
    /// Those that were found damaged before that.
    lost: BTreeSet<u64>,
}

impl OnlyCopy {
    pub(super) fn up_to(last_seq: u64) -> Self {
        Self { unsent: 1..last_seq.saturating_add(1), lost: BTreeSet::new() }
    }

    pub(super) fn note_sent(&mut self, seq: u64) {
        self.unsent.start = self.unsent.start.max(seq.saturating_add(1));
    }
}

impl Replica {
    /// Whether this replica counts messages that it could not send, and that the others therefore lack.
    pub(super) fn has_unsent_damage(&self) -> bool {
        !self.state.lock().only_copy.lost.is_empty()
    }

    /// To be called when a scale or move has ended. A repair makes this replica equal to the others.
    pub(super) fn end_only_copy(&self, stream: &Arc<Stream>) {
        if self.has_unsent_damage() && self.has_peers() {
            stream.begin_repair();
        }
        self.state.lock().only_copy = OnlyCopy::default();
    }

    /// The sequence of the message that `error` is about, if it cannot be repaired.
    pub(super) fn lost_for_good(&self, error: &StoreError) -> Option<u64> {
        let &StoreError::BadMessage(seq) = error else { return None };
        self.assignment.load().group.desired.as_ref()?;
        let mut state = self.state.lock();
        let only_copy = &mut state.only_copy;
        let is_new = only_copy.unsent.contains(&seq) && only_copy.lost.insert(seq);
        let is_lost = only_copy.lost.contains(&seq);
        drop(state);
        if is_new {
            self.warn(&format!("{error}, and is left out since no other server has it"));
        }
        is_lost.then_some(seq)
    }
}
