//! Watches on whether literal subjects have subscribers.

use hashbrown::HashMap;
use tokio::sync::watch::{Receiver, Sender};

/// The watches of a sublist. Most have none.
#[derive(Debug, Default)]
pub(super) struct Watches(HashMap<Watched, Sender<bool>>);

/// The key of a watch. The queue group is empty for plain subscriptions.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Watched {
    subject: Box<[u8]>,
    queue: Box<[u8]>,
}

impl Watches {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, subject: &[u8], queue: &[u8], interest: bool) -> Receiver<bool> {
        // Drop unused watches only when the table is full, so that adding takes constant time.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, watch| watch.receiver_count() > 0);
            self.0.reserve(self.0.len());
        }
        let watch = self.0.entry(Watched { subject: subject.into(), queue: queue.into() });
        watch.or_insert_with(|| Sender::new(interest)).subscribe()
    }

    /// Updates a watch, or removes it if it has no receivers left.
    pub(super) fn set(&mut self, subject: &[u8], queue: &[u8], interest: bool) {
        let key = Watched { subject: subject.into(), queue: queue.into() };
        let Some(watch) = self.0.get(&key) else { return };
        if watch.receiver_count() == 0 {
            self.0.remove(&key);
            return;
        }
        watch.send_if_modified(|was| std::mem::replace(was, interest) != interest);
    }
}
