//! Makes a subscription with QoS 1 or 2 take effect before its consumer exists.
//!
//! The stream of messages drops what no consumer wants. A message is delivered live before it is
//! stored, so a new subscription sees it coming, and has the publisher wait with storing it.

use super::until;
use crate::base::Clock;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use std::time::Duration;
use tokio::sync::Notify;

/// How long after a SUBSCRIBE it can begin to hold a publisher, and how long that one waits.
pub(super) const BARRIER_MAX: Duration = Duration::from_secs(1);

/// Which publishers of an account wait for which subscribers.
#[derive(Debug)]
pub(super) struct SubscribeBarrier {
    /// The ids of both endpoints.
    pairs: Mutex<SortedSet<(u64, u64)>>,
    released: Notify,
}

impl SubscribeBarrier {
    pub(super) fn new() -> Self {
        Self { pairs: Mutex::new(Rank::Leaf, SortedSet::new()), released: Notify::new() }
    }

    pub(super) fn add(&self, publisher: u64, subscriber: u64) {
        self.pairs.lock().insert((publisher, subscriber));
    }

    /// Lets all go on that wait for this subscriber.
    pub(super) fn release(&self, subscriber: u64) {
        self.pairs.lock().retain(|(_, by)| *by != subscriber);
        self.released.notify_waiters();
    }

    pub(super) fn has(&self, publisher: u64) -> bool {
        self.pairs.lock().range((publisher, 0)..=(publisher, u64::MAX)).next().is_some()
    }

    /// Waits until the publisher may store its messages.
    pub(super) async fn pass(&self, publisher: u64, clock: &Clock) {
        let is_free = || !self.has(publisher);
        if !is_free() && clock.timeout(BARRIER_MAX, until(&self.released, is_free)).await.is_none()
        {
            self.pairs.lock().retain(|(held, _)| *held != publisher);
        }
    }
}
