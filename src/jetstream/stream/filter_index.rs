//! The consumers of a stream by filter.
//!
//! After each ack on an interest stream, the question is whether any consumer still needs the message.
//! The one that needed the last message of its filter most likely does. So a [`Search`] begins there,
//! and only the last ack of a message has all consumers asked.

use crate::ds::generic_sublist::GenericSublist;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The most consumers in one step of a search.
const STEP_MAX: usize = 64;

/// A consumer under one of its filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FilterEntry {
    /// The number of the filter.
    filter: u64,
    /// The consumer's id.
    pub id: u64,
}

/// The ids of consumers by filter.
#[derive(Debug, Default)]
pub(super) struct FilterIndex {
    last_filter: u64,
    /// The number of each filter that a consumer has.
    filters: GenericSublist<u64>,
    all: BTreeSet<FilterEntry>,
    /// By filter, the consumer at which the last search has ended.
    laggards: BTreeMap<u64, u64>,
    /// How many filters were removed. An updated consumer may be back under another number.
    removals: u64,
}

/// A walk through the consumers of a subject. Their filters take turns, with growing steps.
#[derive(Debug)]
pub(super) struct Search {
    walks: VecDeque<Walk>,
    /// [`Takers::removals`] when it began.
    removals: u64,
}

#[derive(Debug)]
struct Walk {
    filter: u64,
    ids: Range<u64>,
    step: usize,
}

impl Search {
    /// Whether no consumer is left.
    pub fn is_over(&self) -> bool {
        self.walks.is_empty()
    }
}

impl FilterIndex {
    /// Adds a filter of a consumer.
    pub fn insert(&mut self, subject: &[u8], id: u64) {
        let filter = self.filters.first_of(subject).copied().unwrap_or_else(|| {
            self.last_filter += 1;
            // Validation has refused invalid subjects.
            let _ = self.filters.insert(subject, self.last_filter);
            self.last_filter
        });
        self.all.insert(FilterEntry { filter, id });
    }

    /// Removes a filter of a consumer.
    pub fn remove(&mut self, subject: &[u8], id: u64) {
        let Some(&filter) = self.filters.first_of(subject) else { return };
        self.all.remove(&FilterEntry { filter, id });
        self.removals += 1;
        if self.among(filter, 0..u64::MAX).next().is_none() {
            self.laggards.remove(&filter);
            let _ = self.filters.remove(subject, &filter);
        }
    }

    fn among(&self, filter: u64, ids: Range<u64>) -> impl Iterator<Item = FilterEntry> {
        self.all
            .range(FilterEntry { filter, id: ids.start }..FilterEntry { filter, id: ids.end })
            .copied()
    }

    /// Whether any filter matches `subject`.
    pub fn has_interest(&self, subject: &[u8]) -> bool {
        self.filters.has_interest(subject)
    }

    /// Passes the id of each consumer with a filter that matches `subject` to `f`.
    pub fn for_each_match(&self, subject: &[u8], mut f: impl FnMut(u64)) {
        self.filters.for_each_match(subject, |filter| {
            self.among(*filter, 0..u64::MAX).for_each(|entry| f(entry.id));
        });
    }

    /// Begins a search among the consumers of `subject`.
    pub fn search(&self, subject: &[u8]) -> Search {
        let mut walks = VecDeque::new();
        self.filters.for_each_match(subject, |&filter| {
            let laggard = self.laggards.get(&filter).copied().unwrap_or(0);
            walks.push_front(Walk { filter, ids: laggard..u64::MAX, step: 1 });
            walks.push_back(Walk { filter, ids: 0..laggard, step: 1 });
        });
        Search { walks, removals: self.removals }
    }

    /// The next consumers of a search, which may be none before it is over. If filters have changed
    /// since it began, they are all consumers of `subject`, so that none is missed.
    pub fn step(&self, search: &mut Search, subject: &[u8]) -> Vec<FilterEntry> {
        if search.removals != self.removals {
            search.walks.clear();
            let mut all = Vec::new();
            self.filters.for_each_match(subject, |at| all.extend(self.among(*at, 0..u64::MAX)));
            return all;
        }
        let Some(Walk { filter, ids, step }) = search.walks.pop_front() else { return Vec::new() };
        let found: Vec<_> = self.among(filter, ids.clone()).take(step).collect();
        if let Some(last) = found.last().filter(|_| found.len() == step) {
            let (ids, step) = (last.id + 1..ids.end, STEP_MAX.min(step * 2));
            search.walks.push_back(Walk { filter, ids, step });
        }
        found
    }

    /// Notes the consumer that has ended a search.
    pub fn found(&mut self, entry: FilterEntry) {
        if self.all.contains(&entry) {
            self.laggards.insert(entry.filter, entry.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(index: &FilterIndex, subject: &[u8]) -> Vec<FilterEntry> {
        let (mut search, mut all) = (index.search(subject), Vec::new());
        while !search.is_over() {
            all.extend(index.step(&mut search, subject));
        }
        all
    }

    #[test]
    fn a_search_meets_a_consumer_that_is_updated_meanwhile() {
        let mut index = FilterIndex::default();
        index.insert(b"a.1", 7);
        let mut search = index.search(b"a.1");
        index.remove(b"a.1", 7);
        index.insert(b"a.*", 7);
        let found = index.step(&mut search, b"a.1");
        assert!(found.iter().map(|entry| entry.id).eq([7]) && search.is_over());
    }

    #[test]
    fn a_search_meets_each_consumer_of_the_subject_once_wherever_it_begins() {
        let (mut index, filters) = (FilterIndex::default(), [&b"a.*"[..], b">", b"b"]);
        (1..=300).for_each(|id| index.insert(filters[id as usize % 3], id));
        for laggard in all(&index, b"a.1") {
            index.found(laggard);
            let mut ids: Vec<_> = all(&index, b"a.1").iter().map(|entry| entry.id).collect();
            assert!(ids[..2].contains(&laggard.id));
            ids.sort_unstable();
            assert!(ids.into_iter().eq((1..=300).filter(|id| id % 3 != 2)));
        }
        (1..=300).for_each(|id| index.remove(filters[id as usize % 3], id));
        assert!(index.search(b"a.1").is_over() && !index.has_interest(b"b"));
        assert!(index.filters.is_empty() && index.laggards.is_empty());
    }
}
