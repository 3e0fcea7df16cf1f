//! A consumer's numbers for `/metrics`, which reads thousands of consumers at once. Unlike
//! [`Consumer::info`], this copies nothing, and locks the stream only to count what has changed.

use super::info::deferred_in;
use super::outlet::Out;
use super::{Consumer, ConsumerExtInfo};
use crate::model::{ConsumerConfig, SequencePair, StreamState};
use std::sync::Arc;

/// A consumer at one moment. A follower has the committed state, and nothing pending or waiting.
#[derive(Clone, Debug)]
pub struct Figures {
    /// Its configuration.
    pub config: Arc<ConsumerConfig>,
    /// Whether this server delivers its messages.
    pub leads: bool,
    /// The last delivery.
    pub delivered: SequencePair,
    /// The position up to which all messages are acked.
    pub ack_floor: SequencePair,
    /// The monotonic times of the last delivery and the last ack, in nanoseconds.
    pub last_times: (Option<i64>, Option<i64>),
    /// Messages that wait for an acknowledgement.
    pub unacknowledged: usize,
    /// Those of them that were delivered again.
    pub redelivered: usize,
    /// Pull requests that wait.
    pub waiting: usize,
    /// Messages that are still to be delivered.
    pub pending: u64,
    /// Its extensions, if its metadata names any.
    pub ext: Option<Box<ConsumerExtInfo>>,
}

impl Consumer {
    /// The consumer's numbers, at least as new as `stream`, a recent state of its stream. Must not
    /// be called during a delivery.
    pub fn figures(self: &Arc<Self>, stream: &StreamState) -> Figures {
        let follows =
            self.replica().filter(|replica| !replica.leads() && replica.group().is_some());
        let mut state = self.state.lock();
        let left =
            if follows.is_some() { Some(0) } else { state.core.left_in(stream, state.listed) };
        let is_stale = left.is_none();
        if is_stale || state.core.num_waiting() > 0 {
            drop(state);
            self.publish(|posts| match is_stale && !self.is_held_up() {
                true => self.refresh(posts),
                false => {
                    self.state.lock().core.forget_gone(&mut Out::new(self, &self.account, posts));
                }
            });
            state = self.state.lock();
        }
        let core = &state.core;
        let ((delivered, ack_floor), (unacknowledged, redelivered)) =
            (core.positions(), core.outstanding());
        let mut figures = Figures {
            config: core.config().clone(),
            leads: self.leads(),
            delivered,
            ack_floor,
            last_times: core.last_times(),
            unacknowledged,
            redelivered,
            waiting: core.num_waiting() + state.requests.len(),
            pending: left.unwrap_or(core.left()),
            ext: self.ext_info(core),
        };
        drop(state);
        if let Some(replica) = follows {
            figures.last_times = replica.last_times();
            replica.read_committed(|committed| {
                (figures.delivered, figures.ack_floor) = (committed.delivered, committed.ack_floor);
                figures.unacknowledged = committed.pending.len();
                if figures.ext.is_some() {
                    figures.unacknowledged -= deferred_in(committed);
                }
                figures.redelivered = committed.redelivered.len();
            });
        }
        // Without redeliveries, the counts only mark exhausted messages.
        if figures.config.max_deliver == 1 {
            figures.redelivered = 0;
        }
        figures
    }
}
