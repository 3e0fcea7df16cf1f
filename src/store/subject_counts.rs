//! The subjects of a stream with their numbers of messages, page by page.

use super::stream::{Filter, StreamStore};
use crate::base::long_step;
use std::ops::Range;

/// Sorting this many subjects is a long step.
const LONG_SORT: usize = 16 * 1024;

/// A copy of the subjects that is quick to make. Only a page of it is sorted, and without the store.
#[derive(Debug, Default)]
pub struct SubjectCounts {
    names: Vec<u8>,
    /// Where each subject is in `names`, and its number of messages.
    counts: Vec<(Range<usize>, u64)>,
}

impl SubjectCounts {
    /// Copies the subjects that match the filter.
    pub fn of(store: &dyn StreamStore, filter: Filter<'_>) -> Self {
        let mut all = Self::default();
        store.for_each_subject(filter, &mut |subject, count| {
            all.counts.push((all.names.len()..all.names.len() + subject.len(), count));
            all.names.extend_from_slice(subject);
        });
        all
    }

    /// Number of subjects.
    pub fn len(&self) -> usize {
        self.counts.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Up to `limit` subjects in order, after the `offset` lowest ones.
    pub fn page(self, offset: usize, limit: usize) -> Vec<(String, u64)> {
        let Self { names, mut counts } = self;
        let name = |(at, _): &(Range<usize>, u64)| &names[at.clone()];
        long_step::run_if(counts.len() >= LONG_SORT, || {
            let end = offset.saturating_add(limit);
            if end < counts.len() {
                counts.select_nth_unstable_by_key(end, name);
                counts.truncate(end);
            }
            if (1..counts.len()).contains(&offset) {
                counts.select_nth_unstable_by_key(offset, name);
            }
            let page = counts.get_mut(offset..).unwrap_or_default();
            page.sort_unstable_by_key(name);
            page.iter()
                .map(|one| (String::from_utf8_lossy(name(one)).into_owned(), one.1))
                .collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use crate::model::{StorageType, StreamConfig};
    use crate::store::memory::MemoryStore;
    use crate::store::stream::NewMessage;

    #[test]
    fn a_page_is_a_part_of_the_sorted_subjects_and_allocates_only_that() {
        let config = StreamConfig { storage: StorageType::Memory, ..StreamConfig::default() };
        let mut store = MemoryStore::new(&Env::simulated(1), &config).unwrap();
        for n in 0..6000 {
            let subject = format!("a.{}", n * 7919 % 5000);
            store
                .store(NewMessage { subject: subject.as_bytes(), ..NewMessage::default() }, 1)
                .unwrap();
        }
        let all = store.subjects_totals(Filter::All);
        for offset in [0, 1, 2500, 4900, 4950, 5000, usize::MAX] {
            let mut page = Vec::new();
            let counted = allocation_counter::measure(|| {
                page = SubjectCounts::of(&store, Filter::All).page(offset, 100);
            });
            let expected = all.iter().skip(offset).take(100).map(|(name, n)| (&name[..], n));
            assert!(page.iter().map(|(name, n)| (name.as_bytes(), n)).eq(expected), "{offset}");
            assert!(counted.count_total < 250, "{counted:?}");
        }
    }
}
