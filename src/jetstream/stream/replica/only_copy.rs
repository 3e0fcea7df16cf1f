//! Damage in the only copy of a stream that scales up or moves.
//!
//! No other server can repair it, so waiting for a repair would stop the stream for good. The new
//! replicas get gaps instead, since such messages are lost with one replica, too.

use super::Replica;
use crate::store::stream::StoreError;
use std::collections::BTreeSet;
use std::ops::Range;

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
    /// The sequence of the message that `error` is about, if it cannot be repaired.
    pub(super) fn lost_for_good(&self, error: &StoreError) -> Option<u64> {
        let &StoreError::BadMessage(seq) = error else { return None };
        // Afterwards a repair makes this replica equal to the others.
        self.assignment.load().group.desired.as_ref()?;
        let mut only_copy = self.only_copy.lock();
        let is_new = only_copy.unsent.contains(&seq) && only_copy.lost.insert(seq);
        let is_lost = only_copy.lost.contains(&seq);
        drop(only_copy);
        if is_new {
            self.warn(&format!("{error}, and is left out since no other server has it"));
        }
        is_lost.then_some(seq)
    }
}
