//! Maps log indexes to terms.

use std::collections::VecDeque;

/// A place in a log. Later ones compare greater, by term first, as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The term of the entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The terms of all entries of a log. Successive entries mostly have the same one, so only the
/// first index of each term is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The last entry that the snapshot covers; zeros without a snapshot.
    base: Position,
    /// The first entry of each term.
    starts: VecDeque<Position>,
    last: u64,
}

impl Terms {
    /// A log without entries after its snapshot.
    pub fn new(base: Position) -> Self {
        Self { base, starts: VecDeque::new(), last: base.index }
    }

    /// The last entry that the snapshot covers.
    pub fn base(&self) -> Position {
        self.base
    }

    /// The last entry.
    pub fn last(&self) -> Position {
        let term = self.starts.back().map_or(self.base.term, |start| start.term);
        Position { term, index: self.last }
    }

    /// Adds the next entry.
    pub fn push(&mut self, term: u64) {
        self.last += 1;
        if self.starts.back().is_none_or(|start| start.term != term) {
            self.starts.push_back(Position { term, index: self.last });
        }
    }

    /// The term at an index; `None` if it is after the last entry or before the snapshot's last.
    pub fn at(&self, index: u64) -> Option<u64> {
        if index < self.base.index || index > self.last {
            return None;
        }
        let after = self.starts.partition_point(|start| start.index <= index);
        Some(after.checked_sub(1).map_or(self.base.term, |at| self.starts[at].term))
    }

    /// The last index up to `index` whose term is not above `term`. Not before the snapshot.
    pub fn back_to(&self, index: u64, term: u64) -> u64 {
        let higher = self.starts.iter().find(|start| start.term > term);
        let last = higher.map_or(self.last, |start| start.index - 1);
        last.min(index).max(self.base.index)
    }

    /// Removes all entries after `last`.
    pub fn truncate(&mut self, last: u64) {
        assert!(last >= self.base.index, "a snapshot is never cut");
        self.last = self.last.min(last);
        while self.starts.back().is_some_and(|start| start.index > self.last) {
            self.starts.pop_back();
        }
    }

    /// Removes all entries that a snapshot covers.
    pub fn compact(&mut self, base: Position) {
        if base.index >= self.last {
            *self = Self::new(base);
            return;
        }
        let first = self.at(base.index + 1);
        while self.starts.front().is_some_and(|start| start.index <= base.index + 1) {
            self.starts.pop_front();
        }
        if let Some(term) = first {
            self.starts.push_front(Position { term, index: base.index + 1 });
        }
        self.base = base;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    /// Compares the table with a plain list of terms, over random changes.
    #[test]
    fn knows_the_term_of_every_index() {
        let mut rng = Rng::from_seed(1);
        let (mut terms, mut base) = (Terms::default(), Position::default());
        let mut list: Vec<u64> = Vec::new();
        for _ in 0..5000 {
            let len = list.len() as u64;
            match rng.below(10) {
                0 => {
                    let keep = rng.below(len + 1);
                    terms.truncate(base.index + keep);
                    list.truncate(keep as usize);
                }
                1 => {
                    let covered = rng.below(len + 1);
                    let term = covered.checked_sub(1).map_or(base.term, |at| list[at as usize]);
                    base = Position { term, index: base.index + covered };
                    terms.compact(base);
                    list.drain(..covered as usize);
                }
                _ => {
                    let term = list.last().copied().unwrap_or(base.term) + rng.below(8) / 7;
                    terms.push(term);
                    list.push(term);
                }
            }
            let last = base.index + list.len() as u64;
            let at = |index: u64| match index.checked_sub(base.index + 1) {
                _ if index == base.index => Some(base.term),
                Some(at) => list.get(at as usize).copied(),
                None => None,
            };
            assert_eq!(terms.last(), Position { term: at(last).unwrap(), index: last });
            for index in base.index.saturating_sub(2)..last + 3 {
                assert_eq!(terms.at(index), at(index), "{terms:?} at {index}");
            }
            let (index, term) = (base.index + rng.below(len + 2), base.term + rng.below(4));
            let fits = (base.index..=index.min(last)).rev().find(|i| at(*i).unwrap() <= term);
            assert_eq!(terms.back_to(index, term), fits.unwrap_or(base.index));
        }
    }

    #[test]
    fn a_snapshot_beyond_the_log_replaces_it() {
        let mut terms = Terms::default();
        terms.push(1);
        let base = Position { term: 3, index: 9 };
        terms.compact(base);
        assert_eq!((terms.base(), terms.last()), (base, base));
        assert_eq!((terms.at(1), terms.at(9), terms.at(10)), (None, Some(3), None));
    }
}
