//! A list of imports that finds those of a subject without comparing all.

use crate::base::long_step;
use crate::ds::overlap::{Relation, Steps, SubjectTrie};
use std::sync::OnceLock;

/// Comparing this many costs no more than asking an index.
const SCAN_MAX: usize = 8;
/// Tokens of a subject that are indexed, which bounds the memory for one import.
const DEPTH: usize = 8;

#[derive(Debug)]
pub(in crate::broker) struct BySubject<T> {
    all: Vec<T>,
    subject_of: fn(&T) -> &str,
    /// Built at the first search: while accounts are loaded, most lists are replaced before that.
    trie: OnceLock<SubjectTrie>,
}

impl<T> BySubject<T> {
    pub(super) fn new(all: Vec<T>, subject_of: fn(&T) -> &str) -> Self {
        Self { all, subject_of, trie: OnceLock::new() }
    }

    pub(super) fn all(&self) -> &[T] {
        &self.all
    }

    /// Those that may be in that relation to `subject`, in the order of the list.
    pub(super) fn candidates(
        &self,
        relation: Relation,
        subject: &[u8],
    ) -> impl Iterator<Item = &T> + use<'_, T> {
        let (scanned, found) = match self.search(relation, subject) {
            Some(found) => (&self.all[..0], found),
            None => (&self.all[..], Vec::new()),
        };
        long_step::count((scanned.len() + found.len()) / 16);
        scanned.iter().chain(found.into_iter().map(|at| &self.all[at]))
    }

    /// Their positions; `None` if the index does not help.
    fn search(&self, relation: Relation, subject: &[u8]) -> Option<Vec<usize>> {
        if self.all.len() <= SCAN_MAX {
            return None;
        }
        let subjects = self.all.iter().map(|one| (self.subject_of)(one).as_bytes());
        let trie = self.trie.get_or_init(|| SubjectTrie::new(subjects, DEPTH));
        // A search that branches gives way to the scan, whose cost is counted.
        let (mut found, mut steps) = (Vec::new(), Steps::none());
        let note = |at, _: &mut Steps| {
            found.push(at);
            Ok(())
        };
        trie.for_each_candidate(relation, subject, &mut steps, note).ok()?;
        found.sort_unstable();
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::subject::{collide, matches};
    use proptest::prelude::*;

    const SUBJECT: &str = r"((a\.){7})?(a|b|\*|\*a|>a|>|)(\.(a|b|\*|\*a|>a|>|)){0,3}";

    proptest! {
        #[test]
        fn misses_nothing_that_a_scan_finds(all in prop::collection::vec(SUBJECT, 0..30), subject in SUBJECT) {
            let (list, subject) = (BySubject::new(all, String::as_str), subject.as_bytes());
            for relation in [Relation::Covers, Relation::Overlaps] {
                let compare = if relation == Relation::Covers { matches } else { collide };
                let fits = |one: &&String| compare(subject, one.as_bytes());
                prop_assert!(list.candidates(relation, subject).filter(fits).eq(list.all().iter().filter(fits)));
            }
        }
    }

    #[test]
    fn one_tenant_among_many_is_the_only_candidate() {
        let all = (0..1000).map(|n| format!("events.*.{n}.>")).collect();
        let list = BySubject::new(all, String::as_str);
        assert!(list.candidates(Relation::Covers, b"events.a.7.b").eq(["events.*.7.>"]));
        assert_eq!(list.candidates(Relation::Overlaps, b"_INBOX.a.*").count(), 0);
    }
}
