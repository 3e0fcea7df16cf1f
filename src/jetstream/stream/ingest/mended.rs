//! Changes the store of a replica under repair, or of an only copy that is damaged.

use super::directives::Directives;
use super::timers::Task;
use crate::jetstream::stream::Stream;
use crate::store::file::state::Gaps;
use crate::store::ids::KnownId;
use crate::store::stream::{Mended, StoreError, StoredMessage};
use crate::store::stream_state::DeleteBlock;
use std::sync::Arc;

impl Stream {
    /// Durably stores messages of another replica in place of this one's; `None` if that fails. Blocks.
    pub(in crate::jetstream::stream) fn mend(
        self: &Arc<Self>,
        messages: &[StoredMessage],
    ) -> Option<Mended> {
        let (mut mended, since_ns) =
            (None, self.ctx.now_ns().saturating_sub(self.config().duplicate_window.0));
        self.write(|turn| {
            turn.plan(Task::Expire, turn.now_ns);
            turn.store.mend(messages, turn.now_ns).map(|it| mended = Some(it))
        });
        // This replica has to recognize duplicates once it leads.
        let ids = messages.iter().filter_map(|it| {
            let id = Directives::read(it.headers()).msg_id.filter(|id| !id.is_empty())?;
            Some(KnownId::new(id, it.seq, it.time_ns)).filter(|known| known.counts_since(since_ns))
        });
        let ids = Vec::from_iter(ids);
        if !ids.is_empty() {
            self.adopt_ids(ids);
        }
        mended
    }

    /// Removes the messages with these sequences. Returns whether it succeeded. Blocks.
    pub(in crate::jetstream::stream) fn remove_all(self: &Arc<Self>, seqs: &Gaps) -> bool {
        let runs = seqs
            .ranges()
            .iter()
            .filter_map(|(first, last)| DeleteBlock::run(*first, last - first + 1));
        self.write(|turn| turn.store.sync_deleted(&Vec::from_iter(runs)))
    }

    /// See [`crate::store::stream::StreamStore::enforce_limits`]. Returns whether it succeeded. Blocks.
    pub(in crate::jetstream::stream) fn enforce_after_mending(self: &Arc<Self>) -> bool {
        self.write(|turn| turn.store.enforce_limits())
    }

    /// See [`crate::store::stream::StreamStore::give_up_damaged`]. Blocks.
    pub(in crate::jetstream::stream) fn give_up_damaged(self: &Arc<Self>) -> Gaps {
        let (mut lost, _occupied) = (Gaps::default(), self.occupy());
        self.turn_outside_delivery(|turn| {
            turn.is_changed = true;
            match turn.store.give_up_damaged() {
                Ok(seqs) => lost = seqs,
                Err(StoreError::Closed) => {}
                Err(e) => turn.store_failed(e),
            }
        });
        lost
    }

    /// See [`crate::store::stream::StreamStore::recount`]. Returns whether it succeeded. Blocks.
    pub(in crate::jetstream::stream) fn recount(self: &Arc<Self>) -> bool {
        self.write(|turn| turn.store.recount())
    }
}
