//! Takes messages that the stream has removed out of the committed state.
//!
//! No entry of the log tells that of a message whose deliveries were used up, nor of a pending one
//! whose ack would cover earlier ones.

use super::Replica;
use crate::jetstream::consumer::core::is_in_store;
use crate::jetstream::stream::Stream;

/// The stream is searched once the entries have doubled, and grown by this many more.
const GROWTH_MIN: usize = 1024;

impl Replica {
    pub(super) fn prune(&self, stream: &Stream) {
        let first_seq = stream.state().first_seq;
        let mut seqs: Vec<u64> = {
            let mut committed = self.committed.lock();
            committed.core.remove_redelivered_below(first_seq);
            let (count, seqs) = committed.core.forgettable();
            if count <= 2 * committed.kept + GROWTH_MIN {
                return;
            }
            seqs.collect()
        };
        {
            let mut locked = stream.lock();
            if stream.is_unreliable() || stream.write_error().is_some() {
                return;
            }
            seqs.retain(|seq| !is_in_store(locked.store.get_mut(), *seq));
        }
        let mut committed = self.committed.lock();
        seqs.into_iter().for_each(|seq| committed.core.forget(seq));
        let kept = committed.core.forgettable().0;
        committed.kept = kept;
    }
}
