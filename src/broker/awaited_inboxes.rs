//! Subscriptions that may turn out to be for a push consumer of another user.
//!
//! A user with `$CAN.inbox` gets an inbox as it is written only if a consumer delivers there. The
//! subscription may come first, or the server may not know the cluster's consumers yet. Its connection then
//! looks again when the consumer appears.

use super::endpoint::flag;
use super::sub::Subscription;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::ops::RangeBounds;
use std::sync::{Arc, Weak};

/// An inbox as its client wrote it, and the address of the subscription.
type Key = (Box<[u8]>, usize);

/// Those of one account.
#[derive(Debug)]
pub struct AwaitedInboxes(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    subs: SortedMap<Key, Weak<Subscription>>,
    /// How many were left by the last sweep of ended subscriptions. The next one comes at twice as many.
    swept: usize,
}

impl Default for AwaitedInboxes {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Entries::default()))
    }
}

impl AwaitedInboxes {
    /// Notes `sub`, which its client has written as `inbox`.
    pub(crate) fn insert(&self, inbox: &[u8], sub: &Arc<Subscription>) {
        let Entries { subs, swept } = &mut *self.0.lock();
        if subs.len() > 2 * *swept {
            subs.retain(|_, sub| sub.strong_count() > 0);
            *swept = subs.len();
        }
        subs.insert((inbox.into(), Arc::as_ptr(sub).addr()), Arc::downgrade(sub));
    }

    /// Tells those who subscribe to `inbox` that a consumer delivers there now.
    pub fn announce(&self, inbox: &[u8]) {
        self.review((inbox.into(), 0)..=(inbox.into(), usize::MAX));
    }

    /// Tells all that there may be any new consumers.
    pub fn announce_all(&self) {
        self.review(..);
    }

    fn review(&self, keys: impl RangeBounds<Key>) {
        let subs: Vec<_> = self.0.lock().subs.range(keys).map(|(_, sub)| sub.clone()).collect();
        for endpoint in subs.iter().filter_map(|sub| sub.upgrade()?.endpoint().upgrade()) {
            endpoint.set_flag(flag::REVIEW, true);
            endpoint.wake();
        }
    }
}
