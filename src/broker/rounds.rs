//! Tracks deliveries that are decided but not written yet.
//!
//! A worker thread picks a message's recipients and writes it a little later. A client that
//! unsubscribes in between could get the message after the `PONG` that confirms its `UNSUB`. It
//! would drop the message, and its queue group would lose it. Responses after an `UNSUB` therefore
//! wait for these deliveries. Each thread uses its own counter, so there is no cost per message.
//! It names the publisher's account, so that nobody waits for a long step of another account.

use crate::base::lock::{Mutex, Rank};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Weak};

/// The counters of all worker threads of a server.
#[derive(Debug)]
pub struct Rounds {
    workers: Mutex<Vec<Weak<AtomicU64>>>,
}

/// The counter of one thread. Its lower half is odd while the thread delivers, and another number
/// each time. Its upper half is the id of the account whose messages these are.
#[derive(Debug)]
pub(super) struct Round(Arc<AtomicU64>);

/// The deliveries that had not ended when this was created.
#[derive(Debug)]
pub struct UnderWay(Vec<(Arc<AtomicU64>, u64)>);

/// Stands for the account if one round has messages of several.
const ANY_ACCOUNT: u32 = u32::MAX;

fn account_of(counter: u64) -> u32 {
    (counter >> 32) as u32
}

fn counter(account: u32, round: u32) -> u64 {
    u64::from(account) << 32 | u64::from(round)
}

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

    /// The deliveries that are going on now, in the accounts whose ids `concerns` accepts. Later ones
    /// already see that a subscription was closed.
    pub fn under_way(&self, concerns: impl Fn(u32) -> bool) -> UnderWay {
        // Pairs with the fence in `begin`: either that thread sees the closed subscription, or this
        // thread sees its counter.
        fence(Ordering::SeqCst);
        let workers = self.workers.lock();
        let now = workers.iter().filter_map(Weak::upgrade).map(|number| {
            let now = number.load(Ordering::Acquire);
            (number, now)
        });
        let mut open: Vec<_> = now.filter(|(_, now)| now % 2 == 1).collect();
        drop(workers);
        open.retain(|(_, now)| account_of(*now) == ANY_ACCOUNT || concerns(account_of(*now)));
        UnderWay(open)
    }
}

impl UnderWay {
    /// Whether all of these deliveries have ended.
    pub fn is_over(&mut self) -> bool {
        self.0.retain(|(number, then)| number.load(Ordering::Acquire) as u32 == *then as u32);
        self.0.is_empty()
    }
}

impl Round {
    /// Call before deciding who gets a message of the account with this id.
    pub(super) fn begin(&self, account: u32) {
        let number = self.0.load(Ordering::Relaxed);
        let begun = match number.is_multiple_of(2) {
            true => counter(account, number as u32 + 1),
            false if account_of(number) == account => return,
            false => counter(ANY_ACCOUNT, number as u32),
        };
        self.0.store(begun, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Call after everything was written.
    pub(super) fn end(&self) {
        let number = self.0.load(Ordering::Relaxed);
        if number % 2 == 1 {
            self.0.store(counter(0, (number as u32).wrapping_add(1)), Ordering::Release);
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
        assert!(rounds.under_way(|_| true).is_over());
        one.begin(1);
        let mut under_way = rounds.under_way(|_| true);
        other.begin(1);
        one.begin(1);
        assert!(!under_way.is_over());
        one.end();
        one.begin(1);
        assert!(under_way.is_over(), "a later round of it, and another's, do not count");
        let mut under_way = rounds.under_way(|_| true);
        assert!(!under_way.is_over());
        drop((one, other));
        assert!(under_way.is_over() && rounds.under_way(|_| true).is_over());
    }

    #[test]
    fn other_accounts_are_not_waited_for() {
        let rounds = Rounds::default();
        let worker = rounds.worker();
        worker.begin(1);
        let mut own = rounds.under_way(|id| id == 1);
        assert!(rounds.under_way(|id| id == 2).is_over());
        worker.begin(2);
        assert!(!own.is_over() && !rounds.under_way(|id| id == 2).is_over());
        worker.end();
        assert!(own.is_over());
    }
}
