//! Subjects whose publishers wait for a moment, while their subscriber moves to another server.
//!
//! The messages wait where they enter, in the input of a client or leaf node. So none is copied, doubled or
//! overtaken. Those that the server publishes itself have no such input, so the pause keeps them.
//! A pause is a subscription that takes nothing, which also keeps the interest of leaf nodes.

use super::batch::Publisher;
use super::rounds::{Rounds, UnderWay};
use super::{Account, Arrival, Endpoint, Hub, Posts, Service, Subscription, service};
use crate::base::changes::{self, Changes};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The id of a pause's subscriptions. No client can choose it, since it has a blank.
const SID: &[u8] = b"a hold";
/// The most subjects that a message is followed to, through mappings and imports.
const SEARCH_MAX: usize = 64;
/// How often an ending pause delivers what has come while it delivered.
const LAST_ROUNDS: usize = 8;

/// The pauses of a server.
#[derive(Debug)]
pub(crate) struct PublishPauses {
    count: AtomicUsize,
    ended: AtomicU64,
    changes: Changes,
    /// The reads of clients and leaf nodes. One looks for pauses only when it begins.
    pub(super) reads: Rounds,
    /// The server's own messages that wait, by the id of their pause's endpoint.
    kept: Mutex<SortedMap<u64, Posts>>,
}

impl Default for PublishPauses {
    fn default() -> Self {
        Self {
            count: AtomicUsize::new(0),
            ended: AtomicU64::new(0),
            changes: Changes::default(),
            reads: Rounds::default(),
            kept: Mutex::new(Rank::Leaf, SortedMap::new()),
        }
    }
}

/// Tells a read that the server has pauses. It is the number of those that had ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActivePauses(u64);

/// Pauses subjects of an account until it is dropped, which must not happen within a delivery.
#[derive(Debug)]
pub(crate) struct PublishPause {
    hub: Arc<Hub>,
    pub account: Arc<Account>,
    subs: Vec<Arc<Subscription>>,
    endpoint: Arc<Endpoint>,
    _subscriber: Arc<Nobody>,
}

/// Gets the messages that cannot wait: those of other servers.
#[derive(Debug)]
struct Nobody;

impl Service for Nobody {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        arrivals.iter().for_each(|_| posts.reached_nobody());
    }
}

impl PublishPauses {
    pub(super) fn active(&self) -> Option<ActivePauses> {
        let ended = self.ended.load(Ordering::SeqCst);
        (self.count.load(Ordering::SeqCst) > 0).then_some(ActivePauses(ended))
    }

    /// Has `keep` add a message of `poster` to those that wait, if its subject is paused. Returns whether it is.
    #[cold]
    pub(super) fn defer(
        &self,
        poster: &Endpoint,
        (account, subject, maps): (&Arc<Account>, &[u8], bool),
        keep: impl FnOnce(&mut Posts),
    ) -> bool {
        let pause = pause_of(account, subject, maps).and_then(|sub| sub.endpoint().upgrade());
        let Some(id) = pause.map(|pause| pause.id).filter(|id| *id != poster.id) else {
            return false;
        };
        self.kept.lock().get_mut(&id).map(keep).is_some()
    }
}

impl PublishPause {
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
        hub.publish_pauses.kept.lock().insert(endpoint.id, Posts::default());
        hub.publish_pauses.count.fetch_add(1, Ordering::SeqCst);
        let pause = Self { hub: hub.clone(), account, subs, endpoint, _subscriber: nobody };
        (pause, hub.publish_pauses.reads.under_way(|_| true))
    }

    /// Delivers the messages that it has kept. Later ones wait meanwhile, so that none overtakes them.
    fn deliver_kept(&self) {
        for round in 1..=LAST_ROUNDS {
            let mut all = self.hub.publish_pauses.kept.lock();
            let Some(kept) = all.remove(&self.endpoint.id).filter(|it| !it.is_empty()) else {
                return;
            };
            if round < LAST_ROUNDS {
                all.insert(self.endpoint.id, Posts::default());
            }
            drop(all);
            service::publish(&self.hub, &self.endpoint, |posts| posts.append(kept));
        }
    }
}

impl Drop for PublishPause {
    fn drop(&mut self) {
        self.deliver_kept();
        self.account.sublist.remove_batch(&self.subs);
        self.subs.iter().for_each(|sub| sub.close());
        let pauses = &self.hub.publish_pauses;
        pauses.count.fetch_sub(1, Ordering::SeqCst);
        pauses.ended.fetch_add(1, Ordering::SeqCst);
        pauses.changes.announce();
    }
}

impl ActivePauses {
    /// Whether a message that is published in `account` may end up at a paused subject.
    #[cold]
    pub fn concerns(self, account: &Arc<Account>, subject: &[u8]) -> bool {
        pause_of(account, subject, true).is_some()
    }

    /// Waits until a pause has ended since the read began. Each does within a second.
    pub async fn wait(self, hub: &Hub) {
        let has_ended = || hub.publish_pauses.ended.load(Ordering::SeqCst) != self.0;
        let changes = [&hub.publish_pauses.changes];
        changes::wait_until((hub.env.clock(), &hub.tasks), &changes, None, has_ended).await;
    }
}

/// The subscription of a pause that a message may end up at. `maps` says whether mappings apply to it.
fn pause_of(account: &Arc<Account>, subject: &[u8], maps: bool) -> Option<Arc<Subscription>> {
    let mapped = account.mappings().filter(|_| maps).and_then(|all| all.destinations(subject));
    let subjects = mapped.unwrap_or_else(|| vec![subject.to_vec()]);
    let mut open: Vec<_> = subjects.into_iter().map(|to| (account.clone(), to)).collect();
    for _ in 0..SEARCH_MAX {
        let (account, to) = open.pop()?;
        if let Some(pause) = account.sublist.find(&to, |sub| sub.sid() == SID) {
            return Some(pause);
        }
        open.extend(account.importers_of(&to).into_iter().chain(account.exporters_of(&to)));
    }
    None
}
