//! Subjects whose publishers wait for a moment, while their subscriber moves to another server.
//!
//! The messages wait where they enter, in the input of a client or leaf node. So none is copied, doubled or
//! overtaken. A hold is a subscription that takes nothing, which also keeps the interest of leaf nodes.

use super::batch::Publisher;
use super::rounds::{Rounds, UnderWay};
use super::{Account, Arrival, Endpoint, Hub, Posts, Service, Subscription, service};
use crate::base::changes::{self, Changes};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The id of a hold's subscriptions. No client can choose it, since it has a blank.
const SID: &[u8] = b"a hold";
/// The most subjects that a message is followed to, through mappings and imports.
const SEARCH_MAX: usize = 64;

/// The holds of a server.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    count: AtomicUsize,
    ended: AtomicU64,
    changes: Changes,
    /// The reads of clients and leaf nodes. One looks for holds only when it begins.
    pub(super) reads: Rounds,
}

/// Tells a read that the server has holds. It is the number of those that had ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holding(u64);

/// Holds subjects of an account until it is dropped.
#[derive(Debug)]
pub(crate) struct Hold {
    hub: Arc<Hub>,
    pub account: Arc<Account>,
    subs: Vec<Arc<Subscription>>,
    _subscriber: (Arc<Nobody>, Arc<Endpoint>),
}

/// Gets the messages that cannot wait: those of other servers, and this one's own.
#[derive(Debug)]
struct Nobody;

impl Service for Nobody {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        arrivals.iter().for_each(|_| posts.reached_nobody());
    }
}

impl Holds {
    pub(super) fn holding(&self) -> Option<Holding> {
        let ended = self.ended.load(Ordering::SeqCst);
        (self.count.load(Ordering::SeqCst) > 0).then_some(Holding(ended))
    }
}

impl Hold {
    /// Also returns the reads that do not know of it. Do not call it from within a delivery.
    pub fn new(hub: &Arc<Hub>, account: Arc<Account>, subjects: &[String]) -> (Self, UnderWay) {
        let nobody = Arc::new(Nobody);
        let endpoint = service::endpoint(hub, Arc::<Nobody>::downgrade(&nobody));
        let subscription = |subject: &String| {
            let sub = Subscription::new(Arc::downgrade(&endpoint), subject.as_bytes(), b"", SID);
            Arc::new(sub.internal())
        };
        let subs: Vec<_> = subjects.iter().map(subscription).collect();
        let coming = subs.iter().filter_map(|sub| account.sublist.coming(sub.clone()).ok());
        account.sublist.apply(&mut coming.collect());
        hub.holds.count.fetch_add(1, Ordering::SeqCst);
        let hold = Self { hub: hub.clone(), account, subs, _subscriber: (nobody, endpoint) };
        (hold, hub.holds.reads.under_way(|_| true))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.account.sublist.remove_batch(&self.subs);
        self.subs.iter().for_each(|sub| sub.close());
        let holds = &self.hub.holds;
        holds.count.fetch_sub(1, Ordering::SeqCst);
        holds.ended.fetch_add(1, Ordering::SeqCst);
        holds.changes.announce();
    }
}

impl Holding {
    /// Whether a message that is published in `account` may end up at a held subject.
    #[cold]
    pub fn concerns(self, account: &Arc<Account>, subject: &[u8]) -> bool {
        let mapped = account.mappings().and_then(|mappings| mappings.destinations(subject));
        let subjects = mapped.unwrap_or_else(|| vec![subject.to_vec()]);
        let mut open: Vec<_> = subjects.into_iter().map(|to| (account.clone(), to)).collect();
        for _ in 0..SEARCH_MAX {
            let Some((account, to)) = open.pop() else { break };
            if account.sublist.find(&to, |sub| sub.sid() == SID).is_some() {
                return true;
            }
            open.extend(account.importers_of(&to).into_iter().chain(account.exporters_of(&to)));
        }
        false
    }

    /// Waits until a hold has ended since the read began. Each does within a second.
    pub async fn wait(self, hub: &Hub) {
        let has_ended = || hub.holds.ended.load(Ordering::SeqCst) != self.0;
        let changes = [&hub.holds.changes];
        changes::wait_until((hub.env.clock(), &hub.tasks), &changes, None, has_ended).await;
    }
}
