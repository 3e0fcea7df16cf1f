//! Keeps syncs off the threads that serve all groups.
//!
//! A vote must be durable before it is sent. If a route's reader or the timer task waited for that,
//! the groups of a server would hold their elections one after the other, and stall all other
//! traffic meanwhile. So input that may cause a sync goes to the group's mailbox, which a blocking
//! thread empties. Later input queues behind it, without taking the group's lock.

use super::Group;
use super::input::Input;
use crate::base::queue::{ONE_LINE, Queue, Worker};
use std::sync::Arc;

/// Bytes in a mailbox above which messages are dropped, as a network might drop them.
const BYTES_MAX: usize = 32 << 20;

/// Input that waits for a blocking thread.
#[derive(Debug)]
pub struct Mailbox(Queue<Input>);

impl Default for Mailbox {
    fn default() -> Self {
        Self(Queue::new(1))
    }
}

impl Mailbox {
    /// Whether new input has to queue behind earlier input.
    pub fn is_busy(&self) -> bool {
        !self.0.is_idle()
    }
}

impl Group {
    /// Whether a network thread that takes the group's lock might wait for the disk.
    pub fn may_be_syncing(&self) -> bool {
        self.mailbox.is_busy()
    }

    /// Has a blocking thread handle this input, after all that waits already.
    pub(super) fn defer(self: &Arc<Self>, inputs: impl IntoIterator<Item = Input>) {
        let mut worker = None;
        for input in inputs {
            // Nothing would repeat a lost timer.
            let is_timer = matches!(input, Input::Due(_) | Input::ResumeHeartbeats);
            let (bytes, bytes_max) = (input.size(), if is_timer { usize::MAX } else { BYTES_MAX });
            let pushed = self.mailbox.0.try_push(ONE_LINE, input, bytes, bytes_max);
            worker = worker.or(pushed.ok().flatten());
        }
        if let Some(worker) = worker {
            self.empty_mailbox_soon(worker);
        }
    }

    /// Handles one batch, then lets the other groups have their turn.
    fn empty_mailbox_soon(self: &Arc<Self>, mut worker: Worker<Input>) {
        let Some(first) = worker.next() else { return };
        let group = self.clone();
        self.ctx.elections.spawn(move || {
            let further = std::iter::from_fn(|| worker.join(ONE_LINE, |_| true));
            let further = further.take(group.mailbox.0.load().waiting);
            let inputs: Vec<Input> = [first].into_iter().chain(further).collect();
            group.drive_outside_delivery(|state, now| {
                inputs.into_iter().for_each(|input| group.receive(state, now, input));
            });
            group.empty_mailbox_soon(worker);
        });
    }
}
