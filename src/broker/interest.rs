//! Announces an account's subscription interest to other servers.
//!
//! Other servers only need to know whether a subject has subscriptions, and how many members a
//! queue group has. The counts change under the sublist's lock. Announcements follow outside that
//! lock and read the count again, so the last one is always right.

use super::account::Account;
use super::endpoint::Endpoint;
use super::hash::{Place, Seed, Table};
use super::kind::Kind;
use super::return_path::ReturnPaths;
use super::sub::Subscription;
use crate::base::Clock;
use crate::base::lock::{Mutex, Rank};
use crate::base::text::same;
use crate::wire::line::{Arg, Link};
use crate::wire::subject::LOOP_DETECTION;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// On routes, the origin of interest from leaf nodes that belong to no cluster.
pub const NO_CLUSTER: &[u8] = b"_";

/// Interest in one subject, outside of queue groups or of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wish<'a> {
    /// Subject, wildcards included.
    pub subject: &'a [u8],
    /// Queue group; empty if none.
    pub queue: &'a [u8],
    /// The leaf node cluster that the interest comes from; otherwise empty.
    pub origin: &'a [u8],
    /// Number of subscribers; 0 once the last is gone.
    pub weight: u32,
    /// The weight for servers that do not know [`NO_CLUSTER`], which get that interest and the
    /// clients' as one. `None` if they need no announcement.
    pub merged: Option<u32>,
}

impl Wish<'_> {
    /// Appends the line that announces this to `peer`. Interest that no line can carry stays on this
    /// server.
    pub fn write_to(&self, out: &mut Vec<u8>, peer: &Endpoint, account: &str) {
        self.write_as(out, peer, account, false);
    }

    /// Like [`Wish::write_to`], for a route whose server expects no origin in `LS-`.
    pub fn write_without_origin(&self, out: &mut Vec<u8>, peer: &Endpoint, account: &str) {
        self.write_as(out, peer, account, true);
    }

    fn write_as(&self, out: &mut Vec<u8>, peer: &Endpoint, account: &str, omits_origin: bool) {
        let written = peer.link(account, self.origin).and_then(|link| {
            let link = match omits_origin && link.origin.is_some() {
                true => Link { is_leaf: true, origin: None, ..link },
                false => link,
            };
            link.interest(out, Arg::new(self.subject)?, Arg::optional(self.queue)?, self.weight)
        });
        if let Err(why) = written {
            peer.out.hub().warn_rarely(format_args!(
                "Subscription in account {account:?} not announced to other servers: {why}"
            ));
        }
    }
}

/// Sends interest updates to other servers.
pub trait Announcer: Send + Sync {
    /// Sends changes of an account's interest. Must not take locks below [`Rank::Interest`].
    fn tell(&self, account: &str, wishes: &[Wish<'_>]);

    /// Called when this server creates an account. Must not take locks below [`Rank::Sublist`].
    fn introduce(&self, _: &Arc<Account>) {}

    /// The routes of all accounts.
    fn routes(&self) -> Vec<Arc<Endpoint>> {
        Vec::new()
    }

    /// The routes of one account.
    fn routes_of(&self, _account: &str) -> Vec<Arc<Endpoint>> {
        Vec::new()
    }

    /// The connection that carries messages to another cluster, and brings its interest.
    fn gateway_to(&self, _cluster: &str) -> Option<Arc<Endpoint>> {
        None
    }
}

crate::base::debug_by_name!(Announcer);

/// The bytes of the lines that announce all accounts' interest to routes and gateways.
#[derive(Debug, Default)]
pub struct InterestSize {
    now: AtomicUsize,
    peak: AtomicUsize,
}

impl InterestSize {
    /// The most that there were. So much can be due at once, for a new link or when clients leave.
    pub(super) fn peak(&self) -> usize {
        self.peak.load(Ordering::Relaxed)
    }

    fn add(&self, bytes: usize) {
        let now = self.now.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if now > self.peak() {
            self.peak.fetch_max(now, Ordering::Relaxed);
        }
    }

    fn remove(&self, bytes: usize) {
        self.now.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One account's interest, as announced to one set of peer servers.
#[derive(Debug)]
pub struct Interest {
    seed: Seed,
    account: String,
    /// The kind of the peers.
    to: Kind,
    /// The peer's connection, if there is only one. Its own subscriptions are not echoed to it.
    except: Weak<Endpoint>,
    /// Whether the interest of leaf nodes is withheld.
    isolated: bool,
    /// Whether any interest ever had the origin [`NO_CLUSTER`]. Saves a look-up if not.
    merges: AtomicBool,
    wanted: Mutex<Table<Wanted>>,
    announcer: Weak<dyn Announcer>,
    size: Arc<InterestSize>,
    /// Records recent subscriptions, which the peers may not know yet.
    fresh: Option<(Arc<ReturnPaths>, Clock)>,
}

#[derive(Debug)]
struct Wanted {
    /// The subject, the queue group and the origin.
    text: Box<[u8]>,
    subject_len: u32,
    queue_len: u32,
    /// May be negative briefly, if one thread counts a removal before another counts the addition.
    count: i64,
    /// The weight last announced.
    told: u32,
}

/// The key under which a subscription is counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key<'a> {
    pub subject: &'a [u8],
    pub queue: &'a [u8],
    pub origin: &'a [u8],
}

impl Wanted {
    /// The weight to announce.
    fn weight(&self, to: Kind) -> u32 {
        let count = u32::try_from(self.count.max(0)).unwrap_or(u32::MAX);
        // Only queue groups have weights, and gateways see a whole group as one member.
        if self.queue_len == 0 || to == Kind::Gateway { count.min(1) } else { count }
    }

    fn key(&self) -> Key<'_> {
        let (subject, rest) = self.text.split_at(self.subject_len as usize);
        let (queue, origin) = rest.split_at(self.queue_len as usize);
        Key { subject, queue, origin }
    }

    fn is(&self, key: &Key<'_>) -> bool {
        let own = self.key();
        own.subject == key.subject && same(own.queue, key.queue) && same(own.origin, key.origin)
    }
}

impl Interest {
    /// Tracks the interest in `account`, which `announcer` announces to servers of kind `to`.
    pub fn new(
        seed: Seed,
        account: &str,
        to: Kind,
        except: Weak<Endpoint>,
        announcer: Weak<dyn Announcer>,
    ) -> Self {
        let wanted = Mutex::new(Rank::Interest, Table::default());
        let (account, isolated, fresh) = (account.to_owned(), false, None);
        let (merges, size) = (AtomicBool::new(false), Arc::default());
        Self { seed, account, to, except, isolated, merges, wanted, announcer, size, fresh }
    }

    /// Counts the bytes of its lines in `size`.
    pub(super) fn counted_in(self, size: Arc<InterestSize>) -> Self {
        Self { size, ..self }
    }

    /// The most bytes of a line about `key`.
    fn line_len(&self, key: &Key<'_>) -> usize {
        /// The operation, blanks, the weight and the line's end.
        const OTHER_BYTES: usize = 20;
        self.account.len() + key.subject.len() + key.queue.len() + key.origin.len() + OTHER_BYTES
    }

    /// Records new subscriptions in `paths`, since a request may overtake their announcement.
    pub(super) fn noting(self, paths: Arc<ReturnPaths>, clock: Clock) -> Self {
        Self { fresh: Some((paths, clock)), ..self }
    }

    /// Withholds the interest of leaf nodes and hubs.
    pub fn without_leafs(self) -> Self {
        Self { isolated: true, ..self }
    }

    /// Whether this interest is announced to servers of this kind.
    pub fn is_for(&self, kind: Kind) -> bool {
        self.to == kind
    }

    /// The key of a subscription; `None` if it is not announced to these peers.
    pub(super) fn key<'a>(&self, sub: &'a Subscription) -> Option<Key<'a>> {
        // Subscriptions of leaf nodes and routes hold their origin cluster in the sid.
        let tells_origin = matches!(sub.kind(), Kind::Leaf | Kind::Route);
        self.key_from(sub, if tells_origin { sub.sid() } else { &[] })
            .filter(|_| !sub.is_withdrawn())
    }

    /// The key of a subscription in an importing account. It has no origin, since a cluster of leaf
    /// nodes gets its own messages back by an import that only its hub has.
    pub(super) fn imported_key<'a>(&self, sub: &'a Subscription) -> Option<Key<'a>> {
        self.key_from(sub, &[])
    }

    #[inline]
    fn key_from<'a>(&self, sub: &'a Subscription, origin: &'a [u8]) -> Option<Key<'a>> {
        let is_own = self.except.strong_count() > 0 && sub.endpoint().ptr_eq(&self.except);
        let own_cluster = || {
            let except = self.except.upgrade();
            !origin.is_empty() && except.is_some_and(|endpoint| endpoint.origin() == origin)
        };
        let hidden =
            self.isolated && (matches!(sub.kind(), Kind::Leaf | Kind::Hub) || !origin.is_empty());
        // Servers detect loops of leaf connections by these, so a client's would end one.
        let hidden = hidden || sub.kind().is_here() && sub.subject().starts_with(LOOP_DETECTION);
        if hidden || !sub.kind().is_told_to(self.to) || sub.is_guess() || is_own || own_cluster() {
            return None;
        }
        let origin: &[u8] = match self.to {
            Kind::Route if origin.is_empty() && sub.kind() == Kind::Leaf => NO_CLUSTER,
            Kind::Route => origin,
            _ => &[],
        };
        Some(Key { subject: sub.subject(), queue: sub.queue(), origin })
    }

    fn hash(&self, key: &Key<'_>) -> u64 {
        self.seed.hash(key.subject)
            ^ self.seed.hash(key.queue).rotate_left(1)
            ^ self.seed.hash(key.origin).rotate_left(2)
    }

    /// The entry that `key` is merged with; see [`Wish::merged`].
    fn twin<'a>(&self, wanted: &'a Table<Wanted>, key: &Key<'_>) -> Option<&'a Wanted> {
        let origin: &[u8] = match key.origin {
            [] if self.merges.load(Ordering::Relaxed) => NO_CLUSTER,
            NO_CLUSTER => &[],
            _ => return None,
        };
        let twin = Key { subject: key.subject, queue: key.queue, origin };
        wanted.find(self.hash(&twin), |held| held.is(&twin))
    }

    /// Counts an added subscription or, with a negative weight, a removed one.
    pub(super) fn count(&self, key: &Key<'_>, weight: i64) {
        let mut wanted = self.wanted.lock();
        if key.origin == NO_CLUSTER {
            self.merges.store(true, Ordering::Relaxed);
        }
        match wanted.place(self.hash(key), |held| held.is(key)) {
            Place::Held(held) => held.count += weight,
            Place::Free(free) => {
                self.size.add(self.line_len(key));
                free.insert(Wanted {
                    text: [key.subject, key.queue, key.origin].concat().into(),
                    subject_len: key.subject.len() as u32,
                    queue_len: key.queue.len() as u32,
                    count: weight,
                    told: 0,
                });
            }
        }
    }

    /// Announces these subjects and groups, if their interest has changed.
    pub(super) fn announce<'a>(&self, keys: impl Iterator<Item = Key<'a>>) {
        let mut keys = keys.peekable();
        if keys.peek().is_none() {
            return;
        }
        let mut wanted = self.wanted.lock();
        let mut wishes = Vec::new();
        for key in keys {
            let hash = self.hash(&key);
            let Some(held) = wanted.find_mut(hash, |held| held.is(&key)) else { continue };
            let weight = held.weight(self.to);
            let (told, gone) = (std::mem::replace(&mut held.told, weight), held.count == 0);
            if gone {
                self.size.remove(self.line_len(&key));
                wanted.remove(hash, |held| held.is(&key));
            }
            if told != weight {
                let twin = self.twin(&wanted, &key).map_or(0, |twin| twin.told);
                let Key { subject, queue, origin } = key;
                let is_news = twin == 0 || !queue.is_empty();
                let merged = is_news.then_some(weight.saturating_add(twin));
                wishes.push(Wish { subject, queue, origin, weight, merged });
            }
        }
        wanted.shrink();
        if let Some((paths, clock)) = &self.fresh {
            let new = wishes.iter().filter(|wish| wish.weight > 0);
            new.for_each(|wish| paths.subscribed(wish.subject, clock.now()));
        }
        if !wishes.is_empty()
            && let Some(announcer) = self.announcer.upgrade()
        {
            announcer.tell(&self.account, &wishes);
        }
    }

    /// See [`Announcer::routes`].
    pub(super) fn routes(&self) -> Vec<Arc<Endpoint>> {
        self.announcer.upgrade().map(|announcer| announcer.routes()).unwrap_or_default()
    }

    /// See [`Announcer::gateway_to`].
    pub(super) fn gateway_to(&self, cluster: &str) -> Option<Arc<Endpoint>> {
        self.announcer.upgrade()?.gateway_to(cluster)
    }

    /// See [`Announcer::routes_of`].
    pub(super) fn own_routes(&self) -> Vec<Arc<Endpoint>> {
        self.announcer
            .upgrade()
            .map(|announcer| announcer.routes_of(&self.account))
            .unwrap_or_default()
    }

    /// Passes all current interest to `tell`, for a newly connected peer. Updates block meanwhile.
    pub fn all(&self, tell: impl FnOnce(&[Wish<'_>])) {
        let wanted = self.wanted.lock();
        tell(&self.wishes(&wanted));
    }

    /// Announces all interest that is not announced yet.
    pub fn announce_all(&self) {
        let mut wanted = self.wanted.lock();
        wanted.iter_mut().for_each(|wanted| wanted.told = wanted.weight(self.to));
        if let Some(announcer) = self.announcer.upgrade() {
            announcer.tell(&self.account, &self.wishes(&wanted));
        }
    }

    /// All entries with a positive weight.
    fn wishes<'a>(&self, wanted: &'a Table<Wanted>) -> Vec<Wish<'a>> {
        let wishes = wanted.iter().map(|one| {
            let (key, weight) = (one.key(), one.weight(self.to));
            let twin = self.twin(wanted, &key).map_or(0, |twin| twin.weight(self.to));
            let Key { subject, queue, origin } = key;
            // The clients' entry stands for both twins.
            let merged = (twin == 0 || origin.is_empty()).then_some(weight.saturating_add(twin));
            Wish { subject, queue, origin, weight, merged }
        });
        wishes.filter(|wish| wish.weight > 0).collect()
    }

    /// Adds interest in `subject` without a subscription.
    pub fn want(&self, subject: &[u8]) {
        self.count(&Key { subject, queue: &[], origin: &[] }, 1);
    }

    /// Replaces the extra interest `before` by `now`, independently of subscriptions.
    pub fn want_instead(&self, before: &[Vec<u8>], now: &[Vec<u8>]) {
        let key = |subject| Key { subject, queue: &[], origin: &[] };
        now.iter().for_each(|subject| self.count(&key(subject), 1));
        before.iter().for_each(|subject| self.count(&key(subject), -1));
        self.announce(now.iter().chain(before).map(|subject| key(subject)));
    }

    /// Leaves out one subscription for each subject of `now`, and no longer for those of `before`.
    pub fn withhold_instead(&self, before: &[Vec<u8>], now: &[Vec<u8>]) {
        self.want_instead(now, before);
    }
}

/// The weight of a subscription: positive if it is added, negative if it is removed.
pub(super) fn weight(sub: &Subscription, comes: bool) -> i64 {
    let weight = i64::from(sub.weight());
    if comes { weight } else { -weight }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Nobody;

    impl Announcer for Nobody {
        fn tell(&self, _: &str, _: &[Wish<'_>]) {}
    }

    #[test]
    fn the_peak_size_covers_all_accounts_and_does_not_grow_with_churn() {
        let size = Arc::new(InterestSize::default());
        let all = ["A", "B"].map(|account| {
            Interest::new(Seed(1), account, Kind::Route, Weak::new(), Weak::<Nobody>::new())
                .counted_in(size.clone())
        });
        for letter in b'a'..=b'z' {
            let twice = [vec![letter; 1000], vec![letter; 1000]];
            all.iter().for_each(|interest| interest.want_instead(&[], &twice));
            all.iter().for_each(|interest| interest.want_instead(&twice, &[]));
        }
        assert!((2000..2100).contains(&size.peak()), "{size:?}");
    }
}
