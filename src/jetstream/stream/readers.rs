//! A stream's consumers by filter, so that a message costs nothing for the consumers of other
//! subjects.
//!
//! The index says which consumers may need a message, and which sleeping ones a change has to wake.
//! Waking too many is harmless, so a change that is not known message by message wakes all.

use super::StreamConsumer;
use super::filter_index::FilterIndex;
use super::removals::{Removals, gone};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::{Posts, Work};
use crate::jetstream::plan::consumer_config::filters_or_all;
use crate::model::ConsumerConfig;
use crate::store::stream::StreamStore;
use crate::store::wal::Wal;
use std::collections::VecDeque;
use std::sync::Arc;

/// Up to this many sleepers are all woken, which is cheaper than looking up the subjects of a
/// batch.
const FEW_SLEEPERS: usize = 16;
/// About how many look-ups cost as much as one needless turn of a consumer.
const LOOKUPS_PER_TURN: usize = 8;

/// The most changes that are told apart while they wait for their sync.
const UNSYNCED_MAX: usize = 1024;

/// The consumers of a stream, under the stream's lock.
#[derive(Debug, Default)]
pub struct Readers {
    last_id: u64,
    /// Each consumer with the configuration whose filters are indexed.
    by_id: SortedMap<u64, (Arc<dyn StreamConsumer>, Arc<ConsumerConfig>)>,
    /// Their ids by filter.
    pub(super) by_filter: FilterIndex,
    asleep: SortedMap<u64, Arc<dyn Work>>,
    change: Change,
    /// The store's epoch when the index has seen its messages.
    epoch: u64,
    /// The server's log.
    wal: Option<Arc<Wal>>,
    /// The position in that log of each change that may not be durable yet, and the last sequence before it.
    /// A power cut could take the later messages, and their readers would skip those that reuse the sequences.
    unsynced: VecDeque<(u64, u64)>,
    /// The position of the last change that did more than store messages.
    removed_at: u64,
    /// Sleepers that have stopped there.
    await_sync: SortedSet<u64>,
}

/// The change of the stream that is under way.
#[derive(Debug, Default)]
struct Change {
    /// The last sequence before it.
    last_seq: u64,
    /// The number of its first removal.
    removal: u64,
    /// New sequences that were reported one by one.
    reported: u64,
    /// Look-ups left; at 0, all sleepers are woken.
    budget: usize,
    woken: Vec<Arc<dyn Work>>,
}

impl Readers {
    /// No consumers, on a server with this log.
    pub(super) fn new(wal: Option<&Arc<Wal>>) -> Self {
        Self { wal: wal.cloned(), ..Self::default() }
    }

    /// An id for a new consumer.
    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Adds a consumer with the filters in `config`.
    pub fn insert(&mut self, consumer: Arc<dyn StreamConsumer>, config: Arc<ConsumerConfig>) {
        for filter in filters_or_all(&config) {
            self.by_filter.insert(filter, consumer.id());
        }
        self.by_id.insert(consumer.id(), (consumer, config));
    }

    /// Replaces the filters of a consumer, unless it was removed meanwhile.
    pub fn update(&mut self, id: u64, config: Arc<ConsumerConfig>) {
        if let Some(consumer) = self.unindex(id) {
            self.insert(consumer, config);
        }
    }

    /// Removes a consumer.
    pub(super) fn remove(&mut self, id: u64) {
        self.unindex(id);
        self.asleep.remove(&id);
    }

    fn unindex(&mut self, id: u64) -> Option<Arc<dyn StreamConsumer>> {
        let (consumer, config) = self.by_id.remove(&id)?;
        for filter in filters_or_all(&config) {
            self.by_filter.remove(filter, id);
        }
        Some(consumer)
    }

    /// Whether a filter of any consumer matches `subject`.
    pub(super) fn has_interest(&self, subject: &[u8]) -> bool {
        self.by_filter.has_interest(subject)
    }

    /// Whether the stream has another consumer than this one.
    pub(super) fn has_other_than(&self, id: u64) -> bool {
        self.by_id.keys().any(|other| *other != id)
    }

    /// The consumer with this id.
    pub(super) fn get(&self, id: u64) -> Option<Arc<dyn StreamConsumer>> {
        self.by_id.get(&id).map(|(consumer, _)| consumer.clone())
    }

    /// All consumers.
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<dyn StreamConsumer>> {
        self.by_id.values().map(|(consumer, _)| consumer)
    }

    /// Runs `wake` once, when a message that matches the consumer's filters is stored or removed. A
    /// consumer that found no message calls this before it releases the stream's lock, so it misses
    /// none.
    pub fn sleep(&mut self, id: u64, wake: Arc<dyn Work>) {
        self.asleep.insert(id, wake);
    }

    /// The index of filters, unless the store has used sequences again since that saw them.
    pub fn filter_index(&self, store: &dyn StreamStore) -> Option<&FilterIndex> {
        (self.epoch == store.epoch()).then_some(&self.by_filter)
    }

    fn synced_position(&self) -> u64 {
        self.wal.as_ref().map_or(u64::MAX, |wal| wal.synced())
    }

    /// The last sequence that consumers may deliver.
    pub fn durable_seq(&self) -> u64 {
        let synced = self.synced_position();
        let first = self.unsynced.partition_point(|(position, _)| *position <= synced);
        self.unsynced.get(first).map_or(u64::MAX, |(_, last_seq)| *last_seq)
    }

    /// Whether a search that has found this message would find it after a power cut, too.
    pub fn is_durable(&self, seq: u64) -> bool {
        seq <= self.durable_seq() && self.removed_at <= self.synced_position()
    }

    /// Has [`Readers::synced`] wake a sleeper, too. Returns whether it is the first.
    pub(super) fn wake_after_sync(&mut self, id: u64) -> bool {
        self.await_sync.insert(id) && self.await_sync.len() == 1
    }

    /// Keeps the change that has just ended from readers, until the log is durable up to `position`.
    pub(super) fn hold_back(&mut self, position: u64, store: &dyn StreamStore) {
        let synced = self.synced_position();
        while self.unsynced.pop_front_if(|(position, _)| *position <= synced).is_some() {}
        match store.last_seq() > self.change.last_seq {
            // Without readers, no sync may come for minutes. The last entry then stands for the later changes, too.
            true if self.unsynced.len() >= UNSYNCED_MAX => {
                self.unsynced.back_mut().into_iter().for_each(|(last, _)| *last = position)
            }
            true => self.unsynced.push_back((position, self.change.last_seq)),
            false => self.removed_at = position,
        }
    }

    /// Wakes the sleepers that have waited for a sync.
    pub(super) fn synced(&mut self, posts: &mut Posts) {
        let waiting = std::mem::take(&mut self.await_sync);
        waiting.iter().filter_map(|id| self.asleep.remove(id)).for_each(|wake| posts.later(wake));
    }

    /// Wakes all sleepers.
    pub(super) fn wake_all(&mut self, posts: &mut Posts) {
        while let Some((_, wake)) = self.asleep.pop_first() {
            posts.later(wake);
        }
    }

    /// Begins a change of the stream.
    pub(super) fn begin(&mut self, store: &dyn StreamStore, removals: &Removals) {
        if std::mem::replace(&mut self.epoch, store.epoch()) != store.epoch() {
            self.by_filter.forget_matches();
        }
        let change = &mut self.change;
        (change.last_seq, change.removal, change.reported) = (store.last_seq(), removals.end(), 0);
        change.budget = self.asleep.len().saturating_sub(FEW_SLEEPERS) * LOOKUPS_PER_TURN;
    }

    /// Reports that a message of this subject takes the next sequence.
    pub(super) fn stored(&mut self, subject: &[u8]) {
        self.change.reported += 1;
        self.by_filter.see(self.change.last_seq + self.change.reported, subject);
        self.wake_matching(subject);
    }

    fn wake_matching(&mut self, subject: &[u8]) {
        let Change { budget, woken, .. } = &mut self.change;
        if *budget > 0 {
            *budget -= 1;
            self.by_filter.for_each_match(subject, |id| {
                *budget = budget.saturating_sub(1);
                woken.extend(self.asleep.remove(&id));
            });
        }
    }

    /// Ends a change, and wakes the consumers that it concerns.
    pub(super) fn end(&mut self, store: &dyn StreamStore, removals: &Removals, posts: &mut Posts) {
        let Change { last_seq, removal, reported, budget, .. } = self.change;
        let has_all = store.last_seq() == last_seq.wrapping_add(reported);
        if !has_all {
            self.by_filter.forget_matches();
        }
        let is_known = budget > 0 && has_all && (reported > 0 || removals.end() > removal);
        match is_known.then(|| removals.since(removal, gone(store))).flatten() {
            Some(removed) => removed.for_each(|(_, subject)| self.wake_matching(subject)),
            None => self.change.budget = 0,
        }
        self.change.woken.drain(..).for_each(|wake| posts.later(wake));
        if self.change.budget == 0 {
            self.wake_all(posts);
        }
    }
}
