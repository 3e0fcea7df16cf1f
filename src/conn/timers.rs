//! The timers of all connections: one queue, one task.
//!
//! A connection owns no timer. It adds its next deadline to this queue. When a deadline comes, the
//! connection checks whether it still applies, so nothing must be cancelled.

use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::base::{Clock, Mono};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::sync::Notify;

/// The kinds of deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The client must have authenticated by now.
    Auth,
    /// The server should send a PING.
    Ping,
    /// The client's credentials expire.
    Expiry,
}

/// A deadline of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    /// When it is due.
    pub at: Mono,
    /// The connection's id.
    pub cid: u64,
    pub kind: Kind,
}

/// The queue of deadlines.
#[derive(Debug)]
pub struct Timers {
    queue: Mutex<SortedSet<Due>>,
    earlier: Notify,
}

impl Default for Timers {
    fn default() -> Self {
        Self { queue: Mutex::new(Rank::Timers, SortedSet::new()), earlier: Notify::new() }
    }
}

impl Timers {
    /// Adds a deadline.
    pub fn set(&self, due: Due) {
        let first = {
            let mut queue = self.queue.lock();
            queue.insert(due);
            queue.first() == Some(&due)
        };
        if first {
            self.earlier.notify_one();
        }
    }

    /// Removes a deadline that is no longer needed.
    pub fn clear(&self, due: Due) {
        self.queue.lock().remove(&due);
    }

    /// Passes every deadline to `fire` when it comes, forever. If `fire` panics, `broken` gets the
    /// deadline, and the others are not affected.
    pub async fn run(&self, clock: &Clock, fire: impl Fn(Due), broken: impl Fn(Due)) {
        loop {
            let now = clock.now();
            let (due, next) = {
                let mut queue = self.queue.lock();
                let due: Vec<Due> =
                    std::iter::from_fn(|| queue.pop_first_if(|due| due.at <= now)).collect();
                (due, queue.first().map(|d| d.at))
            };
            for due in due {
                if catch_unwind(AssertUnwindSafe(|| fire(due))).is_err() {
                    broken(due);
                }
            }
            match next {
                Some(at) => {
                    tokio::select! {
                        biased;
                        () = self.earlier.notified() => {}
                        () = clock.sleep_until(at) => {}
                    }
                }
                None => self.earlier.notified().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use std::cell::RefCell;

    #[tokio::test(start_paused = true)]
    async fn a_panic_stops_no_other_deadline() {
        let clock = Env::simulated(7).clock().clone();
        let timers = Timers::default();
        for cid in 1..=3 {
            timers.set(Due { at: clock.now(), cid, kind: Kind::Ping });
        }
        let (fired, broken) = (RefCell::new(Vec::new()), RefCell::new(Vec::new()));
        let fire = |due: Due| {
            assert_ne!(due.cid, 2);
            fired.borrow_mut().push(due.cid);
        };
        let run = timers.run(&clock, fire, |due| broken.borrow_mut().push(due.cid));
        tokio::select! {
            biased;
            () = run => {}
            () = tokio::task::yield_now() => {}
        }
        assert_eq!((fired.into_inner(), broken.into_inner()), (vec![1, 3], vec![2]));
    }
}
