//! Tracks deliveries that are decided but not written yet.
//!
//! A worker thread picks a message's recipients and writes it a little later. A client that
//! unsubscribes in between could get the message after the `PONG` that confirms its `UNSUB`. It
//! would drop the message, and its queue group would lose it. Responses after an `UNSUB` therefore
//! wait for these deliveries. Each thread uses its own counter, so there is no cost per message.

use crate::base::lock::{Mutex, Rank};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Weak};

/// The counters of all worker threads of a server.
#[derive(Debug)]
pub struct Rounds {
    workers: Mutex<Vec<Weak<AtomicU64>>>,
}

/// The counter of one thread: odd while it delivers, and each odd number is used only once.
#[derive(Debug)]
pub(super) struct Round(Arc<AtomicU64>);

/// The deliveries that had not ended when this was created.
#[derive(Debug)]
pub struct UnderWay(Vec<(Arc<AtomicU64>, u64)>);

impl Default for Rounds {
    fn default() -> Self {
        Self { workers: Mutex::new(Rank::Leaf, Vec::new()) }
    }
}

impl Rounds {
    /// Adds a worker thread.
    pub(super) fn worker(&self) -> Round {
        let number = Arc::new(AtomicU64::new(0));
        let mut workers = self.workers.lock();
        workers.retain(|worker| worker.strong_count() > 0);
        workers.push(Arc::downgrade(&number));
        Round(number)
    }

    /// The deliveries that are going on now. Later ones already see that a subscription was closed.
    pub fn under_way(&self) -> UnderWay {
        // Pairs with the fence in `begin`: either that thread sees the closed subscription, or this
        // thread sees its counter.
        fence(Ordering::SeqCst);
        let workers = self.workers.lock();
        let now = workers.iter().filter_map(Weak::upgrade).map(|number| {
            let now = number.load(Ordering::Acquire);
            (number, now)
        });
        UnderWay(now.filter(|(_, now)| now % 2 == 1).collect())
    }
}

impl UnderWay {
    /// Whether all of these deliveries have ended.
    pub fn is_over(&mut self) -> bool {
        self.0.retain(|(number, then)| number.load(Ordering::Acquire) == *then);
        self.0.is_empty()
    }
}

impl Round {
    /// Call before deciding who gets a message.
    pub(super) fn begin(&self) {
        let number = self.0.load(Ordering::Relaxed);
        if number.is_multiple_of(2) {
            self.0.store(number + 1, Ordering::Relaxed);
            fence(Ordering::SeqCst);
        }
    }

    /// Call after everything was written.
    pub(super) fn end(&self) {
        let number = self.0.load(Ordering::Relaxed);
        if number % 2 == 1 {
            self.0.store(number + 1, Ordering::Release);
        }
    }
}

/// A thread that panicked will write nothing more.
impl Drop for Round {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_began_before_is_waited_for_and_nothing_else() {
        let rounds = Rounds::default();
        let (one, other) = (rounds.worker(), rounds.worker());
        assert!(rounds.under_way().is_over());
        one.begin();
        let mut under_way = rounds.under_way();
        other.begin();
        one.begin();
        assert!(!under_way.is_over());
        one.end();
        one.begin();
        assert!(under_way.is_over(), "a later round of it, and another's, do not count");
        let mut under_way = rounds.under_way();
        assert!(!under_way.is_over());
        drop((one, other));
        assert!(under_way.is_over() && rounds.under_way().is_over());
    }
}
