//! Tracks deliveries that are decided but not written yet.
//!
//! A worker thread picks a message's recipients and writes it a little later. A client that
//! unsubscribes in between could get the message after the `PONG` that confirms its `UNSUB`. It
//! would drop the message, and its queue group would lose it. Responses after an `UNSUB` therefore
//! wait for these deliveries. Each thread uses its own counter, so there is no cost per message.
//! It names the publisher's account, so that nobody waits for a long step of another account.

use crate::base::lock::{Mutex, Rank};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// The counters of all worker threads of a server.
#[derive(Debug)]
pub struct Rounds {
    workers: Mutex<Vec<Weak<Worker>>>,
}

#[derive(Debug, Default)]
struct Worker {
    /// Its lower half is odd while the thread delivers, and another number each time. Its upper half
    /// is the id of the account whose messages these are.
    counter: AtomicU64,
    /// Whether a task waits for `ended`.
    is_awaited: AtomicBool,
    ended: Notify,
}

/// The counter of one thread.
#[derive(Debug)]
pub(super) struct Round(Arc<Worker>);

/// The deliveries that had not ended when this was created.
#[derive(Debug)]
pub struct UnderWay(Vec<(Arc<Worker>, u64)>);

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
        let new = Arc::<Worker>::default();
        let mut workers = self.workers.lock();
        workers.retain(|worker| worker.strong_count() > 0);
        workers.push(Arc::downgrade(&new));
        Round(new)
    }

    /// The deliveries that are going on now, in the accounts whose ids `concerns` accepts. Later ones
    /// already see that a subscription was closed.
    pub fn under_way(&self, concerns: impl Fn(u32) -> bool) -> UnderWay {
        // Pairs with the fence in `begin`: either that thread sees the closed subscription, or this
        // thread sees its counter.
        fence(Ordering::SeqCst);
        let workers = self.workers.lock();
        let now = workers.iter().filter_map(Weak::upgrade).map(|worker| {
            let now = worker.counter.load(Ordering::Acquire);
            (worker, now)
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
        self.0.retain(|(worker, then)| worker.is_in(*then));
        self.0.is_empty()
    }

    /// Waits until they have ended. Polling instead would take the processor from the very threads
    /// that it waits for, which the system often preempts when they wake a client.
    pub async fn over(self) {
        for (worker, then) in self.0 {
            loop {
                let ended = worker.ended.notified();
                // Either `Round::end` sees the flag, or this task sees the new counter.
                worker.is_awaited.store(true, Ordering::SeqCst);
                if !worker.is_in(then) {
                    break;
                }
                ended.await;
            }
        }
    }
}

impl Worker {
    /// Whether the round goes on in which the counter had this value.
    fn is_in(&self, then: u64) -> bool {
        self.counter.load(Ordering::SeqCst) as u32 == then as u32
    }
}

impl Round {
    /// Call before deciding who gets a message of the account with this id.
    pub(super) fn begin(&self, account: u32) {
        let number = self.0.counter.load(Ordering::Relaxed);
        let begun = match number.is_multiple_of(2) {
            true => counter(account, number as u32 + 1),
            false if account_of(number) == account => return,
            false => counter(ANY_ACCOUNT, number as u32),
        };
        self.0.counter.store(begun, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Call after everything was written.
    pub(super) fn end(&self) {
        let number = self.0.counter.load(Ordering::Relaxed);
        if number % 2 == 1 {
            self.0.counter.store(counter(0, (number as u32).wrapping_add(1)), Ordering::SeqCst);
            if self.0.is_awaited.load(Ordering::SeqCst) {
                self.0.is_awaited.store(false, Ordering::SeqCst);
                self.0.ended.notify_waiters();
                crate::base::tasks::note_woken();
            }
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
    fn a_task_sleeps_until_the_last_round_has_ended() {
        use std::task::{Context, Wake, Waker};
        #[derive(Default)]
        struct Wakes(AtomicU64);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let (rounds, wakes) = (Rounds::default(), Arc::<Wakes>::default());
        let (workers, waker) = ([rounds.worker(), rounds.worker()], Waker::from(wakes.clone()));
        workers.iter().for_each(|worker| worker.begin(1));
        let mut over = std::pin::pin!(rounds.under_way(|_| true).over());
        for worker in &workers {
            assert!(over.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
            worker.end();
            worker.begin(1);
            assert_eq!(wakes.0.swap(0, Ordering::Relaxed), 1);
        }
        assert!(over.poll(&mut Context::from_waker(&waker)).is_ready());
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
