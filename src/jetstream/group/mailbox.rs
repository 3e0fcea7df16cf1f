//! Input from a task that must not wait for a group's lock, such as the one that watches all servers' pulses.
//!
//! A blocking thread empties the mailbox. Later input queues behind it, without taking that lock.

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
    /// Whether input waits that may change the member's role.
    pub fn has_mail(&self) -> bool {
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
