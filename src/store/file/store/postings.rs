//! Posting lists: a per-block index from subject to sequences.

use crate::store::file::subjects::SubjectId;

/// New entries are merged into the long list once there are this many.
const FRESH_MAX: usize = 1024;

/// A subject, and how far its message comes after the first sequence.
type Entry = (SubjectId, u32);

/// The messages of a block by subject, including deleted ones. Takes eight bytes a message, and
/// exists only while searches need it.
#[derive(Debug)]
pub(super) struct Postings {
    /// Both lists are sorted. The messages of the second, short one are all newer.
    lists: [Vec<Entry>; 2],
    first: u64,
    end: u64,
}

impl Postings {
    /// Postings for messages from `first` on.
    pub fn new(first: u64) -> Self {
        Self { lists: Default::default(), first, end: first }
    }

    /// The first sequence that is not included yet.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Whether messages up to `last` can be added. The messages of a block are never too far apart
    /// for that, but a block that was emptied may go on anywhere.
    pub fn reaches(&self, last: u64) -> bool {
        last.saturating_sub(self.first) <= u32::MAX.into()
    }

    /// Adds the messages from [`Postings::end`] to `last`.
    pub fn extend(&mut self, messages: &[(SubjectId, u64)], last: u64) {
        debug_assert!(self.reaches(last));
        self.end = last.saturating_add(1);
        let [sorted, fresh] = &mut self.lists;
        fresh.extend(messages.iter().map(|(id, seq)| (*id, (seq - self.first) as u32)));
        // These lists begin with a sorted part, which a stable sort only merges.
        fresh.sort();
        if fresh.len() >= FRESH_MAX {
            sorted.reserve_exact(fresh.len());
            sorted.extend(std::mem::take(fresh));
            sorted.sort();
        }
    }

    /// Memory in use, bytes.
    pub fn memory(&self) -> usize {
        self.lists.iter().map(|list| list.capacity() * size_of::<Entry>()).sum()
    }

    /// All messages.
    pub fn all(&self) -> impl Iterator<Item = (SubjectId, u64)> {
        self.lists.iter().flatten().map(|entry| self.message(entry))
    }

    /// The messages of a subject from `seq` on, ascending.
    pub fn from(&self, id: SubjectId, seq: u64) -> impl Iterator<Item = u64> {
        self.lists.iter().flat_map(move |list| {
            let at = list.partition_point(|entry| self.message(entry) < (id, seq));
            let own = list[at..].iter().take_while(move |entry| entry.0 == id);
            own.map(move |entry| self.message(entry).1)
        })
    }

    /// The messages of a subject up to `seq`, descending.
    pub fn up_to(&self, id: SubjectId, seq: u64) -> impl Iterator<Item = u64> {
        self.lists.iter().rev().flat_map(move |list| {
            let at = list.partition_point(|entry| self.message(entry) <= (id, seq));
            let own = list[..at].iter().rev().take_while(move |entry| entry.0 == id);
            own.map(move |entry| self.message(entry).1)
        })
    }

    fn message(&self, (id, after): &Entry) -> (SubjectId, u64) {
        (*id, self.first + u64::from(*after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn finds_what_came(
            ids in prop::collection::vec(0..5u32, 0..4000), settled in prop::collection::vec(1..4000u64, 0..5),
            id in 0..5u32, from in 0..4000u64,
        ) {
            let (mut postings, mut new) = (Postings::new(1), Vec::new());
            for (seq, of) in (1..).zip(&ids) {
                new.push((*of, seq));
                if settled.contains(&seq) || seq == ids.len() as u64 {
                    postings.extend(&std::mem::take(&mut new), seq);
                    prop_assert_eq!(postings.end(), seq + 1);
                }
            }
            let of = (1..).zip(&ids).filter(|(_, of)| **of == id).map(|(seq, _)| seq);
            let all: Vec<u64> = of.collect();
            prop_assert!(postings.from(id, from).eq(all.iter().copied().filter(|s| *s >= from)));
            let down = all.iter().rev().copied().filter(|seq| *seq <= from);
            prop_assert!(postings.up_to(id, from).eq(down));
        }
    }
}
