//! The subscriptions of an account, found by subject.
//!
//! One hash look-up finds the subscriptions to a literal subject; only those with wildcards are in
//! a trie. Each change increases the generation, which makes the match caches of the worker threads
//! stale.

mod change;
mod entry;
mod trie;
mod watch;

use super::endpoint::Endpoint;
use super::hash::{Place, Seed, Table};
use super::interest::Interest;
use super::kind::Kind;
use super::links::Exporters;
use super::sub::Subscription;
use crate::base::lock::{Rank, RwLock};
use crate::base::long_step;
use crate::wire::{mark, subject};
use arc_swap::ArcSwapOption;
pub use change::Change;
use entry::Entry;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use trie::Trie;
pub use watch::Watcher;
use watch::Watches;

/// The subscriptions of one account.
#[derive(Debug)]
pub struct Sublist {
    seed: Seed,
    generation: AtomicU64,
    epoch: AtomicU64,
    index: RwLock<Index>,
    stats: Stats,
    /// The sum of [`Sublist::len`] over a server's lists.
    pub(super) total: Arc<AtomicUsize>,
    /// Accounts whose cached results depend on these subscriptions. Most accounts have none.
    exporters: ArcSwapOption<Exporters>,
}

#[derive(Debug)]
struct Index {
    literals: Table<Entry>,
    wildcards: Trie,
    count: usize,
    /// The tokens in `wildcards` that count against the account.
    deep_tokens: usize,
    watches: Watches,
    /// The interest announced to other servers; empty on a single server.
    interests: Vec<Arc<Interest>>,
}

#[derive(Debug, Default)]
struct Stats {
    inserts: AtomicU64,
    removes: AtomicU64,
    matches: AtomicU64,
    cache_hits: AtomicU64,
}

/// Figures for /subsz.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SublistStats {
    /// Subscriptions held.
    pub count: usize,
    /// Subscriptions ever added.
    pub inserts: u64,
    /// Subscriptions ever removed.
    pub removes: u64,
    /// Look-ups, answered from a cache or not.
    pub matches: u64,
    /// Look-ups answered from a worker's cache.
    pub cache_hits: u64,
}

/// Receives the result of a look-up in pieces.
pub trait Collect {
    /// Takes plain subscriptions.
    fn plain(&mut self, subs: &[Arc<Subscription>]);
    /// Takes members of one queue group.
    fn group(&mut self, subs: &[Arc<Subscription>]);
}

/// The subject of a subscription is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid subject")]
pub struct InvalidSubject;

impl Sublist {
    /// An empty list.
    pub fn new(seed: Seed) -> Self {
        Self {
            seed,
            generation: AtomicU64::new(1),
            epoch: AtomicU64::new(0),
            index: RwLock::new(Rank::Sublist, Index::new(seed)),
            stats: Stats::default(),
            total: Arc::default(),
            exporters: ArcSwapOption::empty(),
        }
    }

    /// Counts all current and future subscriptions in `interest`.
    pub fn follow(&self, interest: &Arc<Interest>) {
        let mut index = self.index.write();
        let count = |sub: &Arc<Subscription>| {
            if let Some(key) = interest.key(sub) {
                interest.count(&key, i64::from(sub.weight()));
            }
        };
        index.for_each(count);
        index.interests.push(interest.clone());
    }

    /// Ends [`Sublist::follow`].
    pub fn forget(&self, interest: &Arc<Interest>) {
        self.index.write().interests.retain(|other| !Arc::ptr_eq(other, interest));
    }

    /// The interest trackers that follow this sublist.
    pub fn interests(&self) -> Vec<Arc<Interest>> {
        self.index.read().interests.clone()
    }

    /// Sets the accounts that this one imports streams from; returns the former ones.
    pub(in crate::broker) fn set_exporters(
        &self,
        exporters: Option<Exporters>,
    ) -> Option<Arc<Exporters>> {
        self.exporters.swap(exporters.map(Arc::new))
    }

    /// The accounts that this one imports streams from.
    pub(in crate::broker) fn exporters(&self) -> Option<Arc<Exporters>> {
        self.exporters.load_full()
    }

    /// The generation changes with every change of subscriptions; it is never 0.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The epoch changes only with [`Sublist::invalidate`]. Read it after the generation.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Whether [`Sublist::collect`] finds these very subscriptions, in this order.
    pub(super) fn still_matches(&self, subject: &[u8], before: &[Arc<Subscription>]) -> bool {
        /// The subscriptions that are yet to be found; `None` after a difference.
        struct Rest<'a>(Option<&'a [Arc<Subscription>]>);
        impl Collect for Rest<'_> {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                self.0 = self.0.and_then(|all| {
                    let (next, rest) = all.split_at_checked(subs.len())?;
                    // Without an early exit, the compiler compares several addresses at once.
                    let address = |sub: &Arc<Subscription>| Arc::as_ptr(sub).addr();
                    let bits = next.iter().zip(subs).map(|(old, new)| address(old) ^ address(new));
                    (bits.fold(0, |all, one| all | one) == 0).then_some(rest)
                });
            }

            fn group(&mut self, members: &[Arc<Subscription>]) {
                self.plain(members);
            }
        }
        let mut rest = Rest(Some(before));
        self.collect(subject, &mut rest);
        rest.0.is_some_and(<[_]>::is_empty)
    }

    /// Makes every cached result stale (mappings or permissions changed).
    pub fn invalidate(&self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Passes everything that matches the literal `subject` to `found`. A subject with an empty
    /// token matches nothing, not even `>`. One with a user's path matches only what leads to that user.
    pub fn collect(&self, subject: &[u8], found: &mut impl Collect) {
        long_step::count(1);
        self.collect_family(subject, found);
    }

    /// Like [`Sublist::collect`], but returns the length of the suffix of `subject` that only
    /// wildcards matched. Any suffix with as many tokens gives the same result, unless
    /// [`Sublist::has_literal`] holds.
    pub(super) fn collect_family(&self, subject: &[u8], found: &mut impl Collect) -> usize {
        if !subject.starts_with(mark::PATH) {
            return self.collect_as_written(subject, found);
        }
        match mark::has_path(subject) {
            true => self.collect_on_path(subject, found),
            // Its family would include subjects with a path.
            false => _ = self.collect_as_written(subject, found),
        }
        0
    }

    /// Like [`Sublist::collect_family`], but takes a path for ordinary tokens.
    pub(super) fn collect_as_written(&self, subject: &[u8], found: &mut impl Collect) -> usize {
        let index = self.index.read();
        let literal = index.literals.find(self.seed.hash(subject), |e| e.is(subject));
        if let Some(entry) = literal {
            entry.collect(found);
        }
        if index.wildcards.is_empty() || subject::has_empty_token(subject) {
            return 0;
        }
        let free = index.wildcards.walk(subject, &mut |entry| entry.collect(found));
        if literal.is_some() { 0 } else { free }
    }

    /// Whether a subscription without wildcards has this subject.
    pub(super) fn has_literal(&self, subject: &[u8]) -> bool {
        self.index.read().literals.find(self.seed.hash(subject), |e| e.is(subject)).is_some()
    }

    /// Passes every subscription to `found` that a subject matching `pattern` could reach. It
    /// checks all subscriptions, so do not call it for messages.
    pub fn collect_colliding(&self, pattern: &[u8], found: &mut impl Collect) {
        let index = self.index.read();
        let mut check = |entry: &Entry| {
            if entry.subject().is_some_and(|subject| subject::collide(subject, pattern)) {
                entry.collect(found);
            }
        };
        index.literals.iter().for_each(&mut check);
        index.wildcards.for_each(&mut check);
    }

    /// Whether anybody subscribes to exactly this literal `subject`; subscriptions with wildcards
    /// do not count. With a `queue`, only members of that group count, otherwise only plain
    /// subscriptions.
    pub fn has_exactly(&self, subject: &[u8], queue: &[u8]) -> bool {
        self.index.read().has_exactly(self.seed.hash(subject), subject, queue)
    }

    /// Calls `watcher` whenever [`Self::has_exactly`] changes, until it is dropped.
    pub fn watch(&self, subject: &[u8], queue: &[u8], watcher: Weak<dyn Watcher>) {
        let mut index = self.index.write();
        let interest = index.has_exactly(self.seed.hash(subject), subject, queue);
        index.watches.add(subject, queue, interest, watcher);
    }

    /// Calls [`Watcher::importers_changed`] for the subjects that are `concerned`.
    pub(in crate::broker) fn note_changed_importers(&self, concerned: impl Fn(&[u8]) -> bool) {
        let watchers = self.index.read().watches.watchers(concerned);
        watchers.iter().filter_map(Weak::upgrade).for_each(|it| it.importers_changed());
    }

    /// Whether anything matches the literal `subject`.
    pub fn has_interest(&self, subject: &[u8]) -> bool {
        let (plain, groups) = self.num_interest(subject);
        plain + groups > 0
    }

    /// Whether a subscription of `endpoint` matches the literal `subject`.
    pub fn has_interest_of(&self, subject: &[u8], endpoint: &Endpoint) -> bool {
        self.find(subject, |sub| std::ptr::eq(sub.endpoint().as_ptr(), endpoint)).is_some()
    }

    /// The first subscription that matches the literal `subject` and is `wanted`, which must take
    /// no lock.
    pub fn find(
        &self,
        subject: &[u8],
        wanted: impl FnMut(&Arc<Subscription>) -> bool,
    ) -> Option<Arc<Subscription>> {
        struct Find<F>(F, Option<Arc<Subscription>>);
        impl<F: FnMut(&Arc<Subscription>) -> bool> Collect for Find<F> {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                if self.1.is_none() {
                    self.1 = subs.iter().find(|sub| (self.0)(sub)).cloned();
                }
            }
            fn group(&mut self, subs: &[Arc<Subscription>]) {
                self.plain(subs);
            }
        }
        let mut find = Find(wanted, None);
        self.collect(subject, &mut find);
        find.1
    }

    /// All subscriptions that match the literal `subject`.
    pub fn matching(&self, subject: &[u8]) -> Vec<Arc<Subscription>> {
        let mut all = Vec::new();
        self.find(subject, |sub| {
            all.push(sub.clone());
            false
        });
        all
    }

    /// How many plain subscriptions and how many members of queue groups match the literal
    /// `subject`.
    pub fn num_interest(&self, subject: &[u8]) -> (usize, usize) {
        struct Count(usize, usize);
        impl Collect for Count {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                self.0 += subs.len();
            }
            fn group(&mut self, subs: &[Arc<Subscription>]) {
                self.1 += subs.len();
            }
        }
        let mut count = Count(0, 0);
        self.collect(subject, &mut count);
        (count.0, count.1)
    }

    /// All subscriptions but those of other clusters, in no particular order.
    pub fn all(&self) -> Vec<Arc<Subscription>> {
        let index = self.index.read();
        let mut all = Vec::with_capacity(index.count);
        index.for_each(|sub| {
            if sub.kind() != Kind::Gateway {
                all.push(sub.clone());
            }
        });
        all
    }

    /// Number of subscriptions, without those of other clusters.
    pub fn len(&self) -> usize {
        self.index.read().count
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Deepest level of the wildcard trie.
    pub fn levels(&self) -> usize {
        self.index.read().wildcards.levels()
    }

    /// Counts the look-ups of one batch.
    pub fn count_matches(&self, matches: u64, cache_hits: u64) {
        self.stats.matches.fetch_add(matches, Ordering::Relaxed);
        self.stats.cache_hits.fetch_add(cache_hits, Ordering::Relaxed);
    }

    /// Figures for /subsz.
    pub fn stats(&self) -> SublistStats {
        SublistStats {
            count: self.len(),
            inserts: self.stats.inserts.load(Ordering::Relaxed),
            removes: self.stats.removes.load(Ordering::Relaxed),
            matches: self.stats.matches.load(Ordering::Relaxed),
            cache_hits: self.stats.cache_hits.load(Ordering::Relaxed),
        }
    }
}

impl Index {
    fn new(seed: Seed) -> Self {
        Self {
            literals: Table::default(),
            wildcards: Trie::new(seed),
            count: 0,
            deep_tokens: 0,
            watches: Watches::default(),
            interests: Vec::new(),
        }
    }

    fn for_each(&self, each: impl FnMut(&Arc<Subscription>)) {
        struct Each<F>(F);
        impl<F: FnMut(&Arc<Subscription>)> Collect for Each<F> {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                subs.iter().for_each(&mut self.0);
            }
            fn group(&mut self, subs: &[Arc<Subscription>]) {
                subs.iter().for_each(&mut self.0);
            }
        }
        let mut each = Each(each);
        self.literals.iter().for_each(|entry| entry.collect(&mut each));
        self.wildcards.for_each(&mut |entry| entry.collect(&mut each));
    }

    fn has_exactly(&self, hash: u64, subject: &[u8], queue: &[u8]) -> bool {
        self.literals.find(hash, |e| e.is(subject)).is_some_and(|entry| entry.has(queue))
    }

    fn insert_literal(&mut self, hash: u64, sub: Arc<Subscription>) {
        if !self.watches.is_empty() {
            self.watches.set(sub.subject(), sub.queue(), true);
        }
        match self.literals.place(hash, |e| e.is(sub.subject())) {
            Place::Held(entry) => entry.insert(sub),
            Place::Free(free) => free.insert(Entry::One(sub)),
        }
    }

    fn remove_literal(&mut self, hash: u64, sub: &Arc<Subscription>) -> bool {
        let (mut removed, mut interest) = (false, false);
        let watches = &self.watches;
        self.literals.retain_one(
            hash,
            |e| e.is(sub.subject()),
            |entry| {
                removed = entry.remove(sub);
                interest = !watches.is_empty() && entry.has(sub.queue());
                !entry.is_empty()
            },
        );
        if removed {
            self.literals.shrink();
            if !self.watches.is_empty() {
                self.watches.set(sub.subject(), sub.queue(), interest);
            }
        }
        removed
    }
}

#[cfg(test)]
mod tests;
