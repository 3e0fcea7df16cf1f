//! Restarts delivery at another sequence.

use super::turn::source;
use super::{Consumer, State};
use crate::broker::Posts;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::retention;
use crate::store::stream::StoredMessage;
use std::sync::Arc;
use tokio::sync::oneshot;

impl Consumer {
    /// Restarts delivery at a stream sequence, or after the ack floor if that is 0. Returns the new
    /// start. Blocks.
    ///
    /// # Errors
    /// If the deliver policy forbids that sequence, or on an I/O error.
    pub fn reset(self: &Arc<Self>, seq: u64) -> Result<u64, ApiError> {
        self.reset_and(seq, |_, _| ())
    }

    /// Like [`Consumer::reset`]. With replicas, it also returns what completes once a quorum has
    /// the reset. Until then the consumer's information shows the committed state.
    pub(in crate::jetstream) fn reset_for_client(
        self: &Arc<Self>,
        seq: u64,
    ) -> Result<(u64, Option<oneshot::Receiver<()>>), ApiError> {
        let (mut committed, mut is_follower) = (None, false);
        let seq = self.reset_and(seq, |state, posts| {
            self.replicate(state, posts.mark(), false, posts);
            committed = state.proposals.as_mut().map(|proposals| proposals.watch_reset());
            is_follower = state.is_follower;
        })?;
        if is_follower { Err(errors::CLUSTER_NOT_AVAIL) } else { Ok((seq, committed)) }
    }

    /// Resets, and runs `then` under the same lock.
    fn reset_and(
        self: &Arc<Self>,
        seq: u64,
        then: impl FnOnce(&mut State, &mut Posts),
    ) -> Result<u64, ApiError> {
        let stream = self.stream.upgrade().ok_or(errors::STREAM_NOT_FOUND)?;
        let mut start = Ok(seq);
        self.publish(|posts| {
            let mut state = self.state.lock();
            start = {
                let (mut messages, mut message) = (stream.lock(), StoredMessage::default());
                let mut source = source(&mut messages, &mut message);
                state.core.reset(seq, &mut source)
            };
            if start.is_ok() {
                then(&mut state, posts);
            }
        });
        let start = start.map_err(errors::consumer_invalid_reset)?;
        self.save_now().map_err(errors::consumer_store_failed)?;
        retention::enforce(&stream);
        self.fire_timer_now();
        Ok(start)
    }

    /// Goes back to the ack floor if a mirror or source asks for its consumer again: it has lost the
    /// messages in flight. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn restart_for_source(self: &Arc<Self>) -> Result<(), ApiError> {
        let has_delivered = self.state.lock().core.positions().0.consumer_seq > 0;
        if self.config().sourcing && has_delivered {
            self.reset(0)?;
        }
        Ok(())
    }
}
