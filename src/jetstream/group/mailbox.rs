//! Keeps syncs off the threads that serve all groups.
//!
//! A vote must be durable before it is sent. If a route's reader or the timer task waited for that,
//! the groups of a server would hold their elections one after the other, and stall all other
//! traffic meanwhile. So input that may cause a sync goes to the group's mailbox, which a blocking
//! thread empties. Later input queues behind it, without taking the group's lock.

use super::Group;
use super::input::Input;
use crate::base::lock::{Mutex, Rank};
use std::sync::Arc;

/// Bytes in a mailbox above which messages are dropped, as a network might drop them.
const BYTES_MAX: usize = 32 << 20;

/// Input that waits for a blocking thread.
#[derive(Debug)]
pub struct Mailbox(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<Input>,
    bytes: usize,
    /// A thread is emptying the mailbox, or is about to.
    is_busy: bool,
}

impl Default for Mailbox {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Queue::default()))
    }
}

impl Mailbox {
    /// Whether new input has to queue behind earlier input.
    pub fn is_busy(&self) -> bool {
        self.0.lock().is_busy
    }
}

impl Group {
    /// Whether a network thread that takes the group's lock might wait for the disk.
    pub fn may_be_syncing(&self) -> bool {
        self.mailbox.is_busy()
    }

    /// Has a blocking thread handle this input, after all that waits already.
    pub(super) fn defer(self: &Arc<Self>, inputs: impl IntoIterator<Item = Input>) {
        let mut queue = self.mailbox.0.lock();
        for input in inputs {
            // Nothing would repeat a lost timer.
            if queue.bytes < BYTES_MAX || matches!(input, Input::Due(_) | Input::ResumeHeartbeats) {
                queue.bytes += input.size();
                queue.waiting.push(input);
            }
        }
        if !queue.waiting.is_empty() && !std::mem::replace(&mut queue.is_busy, true) {
            drop(queue);
            self.empty_mailbox_soon();
        }
    }

    /// Handles one batch, then lets the other groups have their turn.
    fn empty_mailbox_soon(self: &Arc<Self>) {
        let group = self.clone();
        self.ctx.elections.spawn(move || {
            let inputs = {
                let mut queue = group.mailbox.0.lock();
                queue.bytes = 0;
                std::mem::take(&mut queue.waiting)
            };
            group.drive_outside_delivery(|state, now| {
                inputs.into_iter().for_each(|input| group.receive(state, now, input));
            });
            let mut queue = group.mailbox.0.lock();
            queue.is_busy = !queue.waiting.is_empty();
            if queue.is_busy {
                drop(queue);
                group.empty_mailbox_soon();
            }
        });
    }
}
