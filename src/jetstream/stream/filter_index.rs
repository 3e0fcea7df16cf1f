//! The consumers of a stream by filter.
//!
//! After each ack on an interest stream, the question is whether any consumer still needs the message.
//! The one that needed the last message of its filter most likely does. So a [`Search`] begins there,
//! and only the last ack of a message has all consumers asked.

use crate::ds::generic_sublist::GenericSublist;
use crate::wire::subject::has_wildcard;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The most consumers in one step of a search.
const STEP_MAX: usize = 64;

/// With more filters with wildcards, the index notes their matches. That spares each consumer a look at the
/// messages of all others.
const FEW_PATTERNS: usize = 16;
/// The most matches that it keeps of one filter.
const MATCHES_MAX: usize = 32;

/// The last messages that match a filter. They may have been removed since.
#[derive(Debug, Default)]
struct Matches {
    /// All from this sequence on are listed, if the index has seen all messages.
    since: u64,
    seqs: VecDeque<u64>,
}

/// A consumer under one of its filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FilterEntry {
    /// The number of the filter.
    filter: u64,
    /// The consumer's id.
    pub id: u64,
}

/// The ids of consumers by filter.
#[derive(Debug, Default)]
pub struct FilterIndex {
    last_filter: u64,
    /// The number of each filter that a consumer has.
    filters: GenericSublist<u64>,
    all: BTreeSet<FilterEntry>,
    /// By filter, the consumer at which the last search has ended.
    laggards: BTreeMap<u64, u64>,
    /// How many filters were removed. An updated consumer may be back under another number.
    removals: u64,
    /// By filter with a wildcard.
    matches: BTreeMap<u64, Matches>,
    /// The sequences whose subjects it has seen, without a gap.
    seen: Range<u64>,
}

/// A walk through the consumers of a subject. Their filters take turns, with growing steps.
#[derive(Debug)]
pub struct Search {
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
            if has_wildcard(subject) && subject != b">" {
                let matches = Matches { since: self.seen.end, ..Matches::default() };
                self.matches.insert(self.last_filter, matches);
            }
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
            self.matches.remove(&filter);
            let _ = self.filters.remove(subject, &filter);
        }
    }

    fn among(&self, filter: u64, ids: Range<u64>) -> impl Iterator<Item = FilterEntry> {
        self.all
            .range(FilterEntry { filter, id: ids.start }..FilterEntry { filter, id: ids.end })
            .copied()
    }

    /// Notes the subject of the message with the next sequence.
    #[inline]
    pub fn see(&mut self, seq: u64, subject: &[u8]) {
        if self.matches.len() <= FEW_PATTERNS {
            return;
        }
        if self.seen.end != seq {
            self.forget_matches();
            self.seen.start = seq;
        }
        self.seen.end = seq + 1;
        let Self { filters, matches, .. } = self;
        filters.for_each_match(subject, |filter| {
            let Some(Matches { since, seqs }) = matches.get_mut(filter) else { return };
            if seqs.len() == MATCHES_MAX {
                *since = seqs.pop_front().map_or(*since, |dropped| dropped + 1);
            }
            seqs.push_back(seq);
        });
    }

    /// To be called if the sequences that it has seen may not be those of the store.
    pub fn forget_matches(&mut self) {
        if !std::mem::take(&mut self.seen).is_empty() {
            self.matches.values_mut().for_each(|matches| *matches = Matches::default());
        }
    }

    /// The messages among `seqs` that have matched a consumer's filter, if that is known.
    pub fn matches(
        &self,
        filter: &[u8],
        seqs: Range<u64>,
    ) -> Option<impl Iterator<Item = u64> + use<'_>> {
        let has_seen = self.seen.start <= seqs.start && self.seen.end == seqs.end;
        let matches = self.matches.get(has_seen.then(|| self.filters.first_of(filter))??)?;
        let listed = matches.seqs.iter().copied().filter(move |seq| *seq >= seqs.start);
        (matches.since <= seqs.start).then_some(listed)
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
    fn matches_are_told_only_where_all_are_known() {
        let mut index = FilterIndex::default();
        (0..20).for_each(|id| index.insert(format!("{id}.*").as_bytes(), id));
        (5..=900).for_each(|seq| index.see(seq, format!("{}.x", seq % 21).as_bytes()));
        index.insert(b"20.*", 20);
        let told = |index: &FilterIndex, filter: &[u8], seqs| {
            index.matches(filter, seqs).map(Vec::from_iter)
        };
        assert_eq!(told(&index, b"3.*", 850..901), Some(vec![864, 885]));
        assert_eq!(told(&index, b"20.*", 901..901), Some(vec![]));
        for (filter, seqs) in [(&b"3.*"[..], 5..901), (b"3.*", 850..902), (b"20.*", 850..901)] {
            assert_eq!(told(&index, filter, seqs), None);
        }
        index.see(903, b"3.x");
        assert_eq!(told(&index, b"3.*", 902..904), None);
        assert_eq!(told(&index, b"3.*", 903..904), Some(vec![903]));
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
