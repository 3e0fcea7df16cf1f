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
use std::fmt;
use std::sync::{Arc, Weak};

/// Interest in one subject, outside of queue groups or of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wish<'a> {
    /// Subject, wildcards included.
    pub subject: &'a [u8],
    /// Queue group; empty if none.
    pub queue: &'a [u8],
    /// The cluster of the leaf nodes that want it; empty if others do.
    pub origin: &'a [u8],
    /// Number of subscribers; 0 once the last is gone.
    pub weight: u32,
}

impl Wish<'_> {
    /// Writes the end of the line that tells of it, from the subject on.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.subject);
        if !self.queue.is_empty() {
            out.push(b' ');
            out.extend_from_slice(self.queue);
            if self.weight > 0 {
                out.push(b' ');
                out.extend_from_slice(itoa::Buffer::new().format(self.weight).as_bytes());
            }
        }
        out.extend_from_slice(b"\r\n");
    }
}

/// Tells other servers.
pub trait Teller: Send + Sync + fmt::Debug {
    /// Passes on how the interest in an account changed. It must not take locks below
    /// [`Rank::Interest`].
    fn tell(&self, account: &str, wishes: &[Wish<'_>]);

    /// An account is new on this server. It must not take locks below [`Rank::Sublist`].
    fn introduce(&self, _: &Arc<Account>) {}
}

/// The interest in one account, as some other servers know it.
#[derive(Debug)]
pub struct Interest {
    seed: Seed,
    account: String,
    /// What these servers are.
    to: Kind,
    /// Their connection, if it is a single one. It is not told of its own subscriptions.
    except: Weak<Endpoint>,
    /// Whether the interest of leaf nodes is withheld.
    isolated: bool,
    wanted: Mutex<Table<Wanted>>,
    teller: Weak<dyn Teller>,
    /// Where to note new subscriptions, until all of these servers know them.
    fresh: Option<(Arc<ReturnPaths>, Clock)>,
}

#[derive(Debug)]
struct Wanted {
    /// The subject, the queue group and the origin.
    text: Box<[u8]>,
    subject_len: u32,
    queue_len: u32,
    /// Two threads may report a subscription's end before its beginning, so this may be negative for a
    /// moment.
    count: i64,
    /// The weight that others know.
    told: u32,
}

/// What a subscription counts for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key<'a> {
    pub subject: &'a [u8],
    pub queue: &'a [u8],
    pub origin: &'a [u8],
}

impl Wanted {
    /// The weight that others should know.
    fn weight(&self, to: Kind) -> u32 {
        let count = u32::try_from(self.count.max(0)).unwrap_or(u32::MAX);
        // Plain subscriptions are all the same. Other clusters only pick one for the whole group.
        if self.queue_len == 0 || to == Kind::Gateway { count.min(1) } else { count }
    }

    fn key(&self) -> Key<'_> {
        let (subject, rest) = self.text.split_at(self.subject_len as usize);
        let (queue, origin) = rest.split_at(self.queue_len as usize);
        Key { subject, queue, origin }
    }

    fn wish(&self, to: Kind) -> Wish<'_> {
        let Key { subject, queue, origin } = self.key();
        Wish { subject, queue, origin, weight: self.weight(to) }
    }

    fn is(&self, key: &Key<'_>) -> bool {
        let own = self.key();
        own.subject == key.subject && same(own.queue, key.queue) && same(own.origin, key.origin)
    }
}

impl Interest {
    /// The interest in `account` that servers of kind `to` learn of by `teller`.
    pub fn new(
        seed: Seed,
        account: &str,
        to: Kind,
        except: Weak<Endpoint>,
        teller: Weak<dyn Teller>,
    ) -> Self {
        let wanted = Mutex::new(Rank::Interest, Table::default());
        let (account, isolated, fresh) = (account.to_owned(), false, None);
        Self { seed, account, to, except, isolated, wanted, teller, fresh }
    }

    /// Notes new subscriptions in `paths`, for requests that may be faster than these are known.
    pub(super) fn noting(self, paths: Arc<ReturnPaths>, clock: Clock) -> Self {
        Self { fresh: Some((paths, clock)), ..self }
    }

    /// The same without what leaf nodes and hubs want.
    pub fn without_leafs(self) -> Self {
        Self { isolated: true, ..self }
    }

    /// Whether servers of this kind learn of it.
    pub fn is_for(&self, kind: Kind) -> bool {
        self.to == kind
    }

    /// What a subscription counts for; `None` if these servers do not learn of it.
    pub(super) fn key<'a>(&self, sub: &'a Subscription) -> Option<Key<'a>> {
        let is_own = self.except.strong_count() > 0 && sub.endpoint().ptr_eq(&self.except);
        // Leaf nodes have one account, and tell where they come from. Routes pass that on.
        let tells_origin = matches!(sub.kind(), Kind::Leaf | Kind::Route);
        let origin = if tells_origin { sub.sid() } else { &[] };
        let own_cluster = || {
            let except = self.except.upgrade();
            !origin.is_empty() && except.is_some_and(|endpoint| endpoint.origin() == origin)
        };
        let hidden = self.isolated && matches!(sub.kind(), Kind::Leaf | Kind::Hub);
        if hidden || !sub.kind().is_told_to(self.to) || sub.is_guess() || is_own || own_cluster() {
            return None;
        }
        let origin = if self.to == Kind::Route { origin } else { &[] };
        Some(Key { subject: sub.subject(), queue: sub.queue(), origin })
    }

    fn hash(&self, key: &Key<'_>) -> u64 {
        self.seed.hash(key.subject)
            ^ self.seed.hash(key.queue).rotate_left(1)
            ^ self.seed.hash(key.origin).rotate_left(2)
    }

    /// Counts a subscription that came or, with a negative weight, went.
    pub(super) fn count(&self, key: &Key<'_>, weight: i64) {
        let mut wanted = self.wanted.lock();
        match wanted.place(self.hash(key), |held| held.is(key)) {
            Place::Held(held) => held.count += weight,
            Place::Free(free) => free.insert(Wanted {
                text: [key.subject, key.queue, key.origin].concat().into(),
                subject_len: key.subject.len() as u32,
                queue_len: key.queue.len() as u32,
                count: weight,
                told: 0,
            }),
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
                wanted.remove(hash, |held| held.is(&key));
            }
            if told != weight {
                let Key { subject, queue, origin } = key;
                wishes.push(Wish { subject, queue, origin, weight });
            }
        }
        wanted.shrink();
        if let Some((paths, clock)) = &self.fresh {
            let new = wishes.iter().filter(|wish| wish.weight > 0);
            new.for_each(|wish| paths.subscribed(wish.subject, clock.now()));
        }
        if !wishes.is_empty()
            && let Some(teller) = self.teller.upgrade()
        {
            teller.tell(&self.account, &wishes);
        }
    }

    /// Passes everything that is wanted now to `tell`, for a server that comes later than others. They
    /// wait for changes meanwhile.
    pub fn all(&self, tell: impl FnOnce(&[Wish<'_>])) {
        let wanted = self.wanted.lock();
        tell(&self.wishes(&wanted));
    }

    /// Announces all interest that is not announced yet.
    pub fn announce_all(&self) {
        let mut wanted = self.wanted.lock();
        wanted.iter_mut().for_each(|wanted| wanted.told = wanted.weight(self.to));
        if let Some(teller) = self.teller.upgrade() {
            teller.tell(&self.account, &self.wishes(&wanted));
        }
    }

    /// Everything that is wanted.
    fn wishes<'a>(&self, wanted: &'a Table<Wanted>) -> Vec<Wish<'a>> {
        let wishes = wanted.iter().map(|wanted| wanted.wish(self.to));
        wishes.filter(|wish| wish.weight > 0).collect()
    }

    /// Counts interest that no subscription stands for.
    pub fn want(&self, subject: &[u8]) {
        self.count(&Key { subject, queue: &[], origin: &[] }, 1);
    }

    /// Replaces the extra interest `before` by `now`, independently of subscriptions.
    pub fn want_instead(&self, before: &[Vec<u8>], now: &[Vec<u8>]) {
        let key = |subject| Key { subject, queue: &[], origin: &[] };
        let (gone, new): (Vec<_>, Vec<_>) = (
            before.iter().filter(|subject| !now.contains(subject)).collect(),
            now.iter().filter(|subject| !before.contains(subject)).collect(),
        );
        gone.iter().for_each(|subject| self.count(&key(subject), -1));
        new.iter().for_each(|subject| self.count(&key(subject), 1));
        self.announce(gone.into_iter().chain(new).map(|subject| key(subject)));
    }
}

/// How much a subscription counts when it comes or goes.
pub(super) fn weight(sub: &Subscription, comes: bool) -> i64 {
    let weight = i64::from(sub.weight());
    if comes { weight } else { -weight }
}
