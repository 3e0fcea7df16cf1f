//! The right to ingest into a stream, which one thread or piece of work holds at a time.

use super::{DiskWait, HOLD, Queued};
use crate::base::disk::DiskUse;
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Posts, Work, service};
use crate::jetstream::stream::Stream;
use std::sync::Arc;

/// How many messages of other connections a thread stores before a task takes over.
const FOR_OTHERS: usize = 4 * HOLD;

/// Held until the inbox is empty.
#[derive(Debug)]
pub(super) struct DrainGuard {
    pub stream: Arc<Stream>,
    /// The messages of others since a task last took over.
    taken: usize,
    /// The next message has to wait for the disk.
    needs_thread: bool,
    is_done: bool,
}

impl DrainGuard {
    /// For the thread that found the stream idle.
    pub fn new(stream: Arc<Stream>) -> Self {
        Self { stream, taken: 0, needs_thread: false, is_done: false }
    }

    /// Stores the messages that other threads left in the inbox. A task takes over if there are
    /// many. Their acks leave before the stream is released, or later ones could overtake them.
    pub fn drain(mut self, posts: &mut Posts) {
        if self.taken >= FOR_OTHERS {
            self.taken = 0;
            return self.stream.ctx.tasks.clone().spawn(async move {
                let stream = self.stream.clone();
                service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                    self.postpone(Queued::default(), 0, posts);
                });
            });
        }
        let Some(buffered) = self.stream.inbox.take() else {
            self.is_done = true;
            return;
        };
        self.taken += buffered.len();
        self.go_on(buffered, 0, DiskWait::Forbidden, posts);
    }

    /// Stores messages from `next` on, until a turn runs out of time or meets one that needs a blocking thread.
    fn go_on(mut self, buffered: Queued, mut next: usize, wait: DiskWait, posts: &mut Posts) {
        while next < buffered.len() {
            let some = next..buffered.len().min(next + HOLD);
            next = some.end;
            self.stream.turn(posts, |turn| {
                turn.waiting = wait;
                next = turn.ingest_buffered(&buffered, some.clone());
                self.needs_thread = turn.waiting == DiskWait::Needed;
            });
            if next < some.end {
                return self.postpone(buffered, next, posts);
            }
        }
        self.postpone(Queued::default(), 0, posts);
    }

    /// Leaves the messages from `next` on until the acks so far are sent and others had their turn.
    /// Later messages wait in the inbox meanwhile, so the order stays.
    pub fn postpone(self, buffered: Queued, next: usize, posts: &mut Posts) {
        let disk_use = self.stream.disk_use();
        let arguments = Mutex::new(Rank::Leaf, Some((self, buffered, next)));
        posts.later(Arc::new(Postponed(disk_use, arguments)));
    }
}

impl Drop for DrainGuard {
    /// After a panic, or if the work was dropped, the next publisher takes over.
    fn drop(&mut self) {
        if !self.is_done {
            self.stream.inbox.give_up();
        }
    }
}

/// The arguments of [`DrainGuard::postpone`].
#[derive(Debug)]
struct Postponed(DiskUse, Mutex<Option<(DrainGuard, Queued, usize)>>);

impl Work for Postponed {
    fn disk_use(&self) -> DiskUse {
        self.0
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some((mut drain_guard, buffered, next)) = self.1.lock().take() else { return };
        if std::mem::take(&mut drain_guard.needs_thread) {
            let stream = drain_guard.stream.clone();
            return stream.clone().spawn_blocking(move || {
                service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                    let _occupied = stream.occupy();
                    drain_guard.go_on(buffered, next, DiskWait::Allowed, posts);
                });
            });
        }
        match next < buffered.len() {
            true => drain_guard.go_on(buffered, next, DiskWait::Forbidden, posts),
            false => drain_guard.drain(posts),
        }
    }
}
