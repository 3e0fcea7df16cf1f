//! An immutable set of subjects with wildcards, each with or without a queue group.
//!
//! Leaf nodes and the owners of accounts choose the subjects, so nothing recurses over their tokens.

use crate::base::long_step;
use crate::base::sorted::Sort as _;
use crate::wire::subject;
use smallvec::{SmallVec, smallvec};
use std::num::NonZeroUsize;

/// The entries of a permission list for one subject.
#[derive(Debug, Default)]
struct Entry {
    /// Whether the subject is listed without a queue group.
    plain: bool,
    /// The subject's queue groups, which may have wildcards. Most subjects have none.
    #[expect(clippy::box_collection, reason = "sixteen bytes less in every node")]
    queues: Option<Box<Vec<Box<[u8]>>>>,
}

impl Entry {
    fn queues(&self) -> &[Box<[u8]>] {
        self.queues.as_deref().map_or(&[], Vec::as_slice)
    }
}

/// Whether `*` in the set matches a `>` in the checked subject. In a list of denials it does, which
/// errs on the safe side (`foo.>` is refused where `foo.*` is denied). In a list of allowed
/// subjects, it would allow too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Star {
    CoversRest,
    CoversToken,
}

#[derive(Debug, Default)]
struct Node {
    /// Literal tokens, sorted, with the indexes of their nodes.
    literals: Vec<(Box<[u8]>, usize)>,
    star: Option<NonZeroUsize>,
    /// The entry for a `>` at this position.
    rest: Option<Entry>,
    /// The entry for the subject that ends here.
    here: Option<Entry>,
}

/// A trie of subjects. The root is its first node.
#[derive(Debug)]
pub(super) struct SubjectSet(Vec<Node>);

impl Default for SubjectSet {
    fn default() -> Self {
        Self(vec![Node::default()])
    }
}

impl SubjectSet {
    /// A set of valid subjects with their queue groups.
    pub(super) fn of(mut entries: Vec<(&[u8], Option<&[u8]>)>) -> Self {
        // In this order, each new token is the last one of its node, and none has to be moved.
        entries.order_by(|(one, _), (other, _)| subject::tokens(one).cmp(subject::tokens(other)));
        let mut set = Self::default();
        entries.into_iter().for_each(|(subject, queue)| set.insert(subject, queue));
        // There may be a set for each of very many users.
        set.0.shrink_to_fit();
        set.0.iter_mut().for_each(|node| node.literals.shrink_to_fit());
        set
    }

    fn insert(&mut self, subject: &[u8], queue: Option<&[u8]>) {
        let (mut at, mut is_open) = (0, false);
        for token in subject::tokens(subject) {
            let (new, node) = (self.0.len(), &mut self.0[at]);
            at = match token {
                b">" => {
                    is_open = true;
                    break;
                }
                b"*" => {
                    node.star = node.star.or(NonZeroUsize::new(new));
                    node.star.map_or(new, NonZeroUsize::get)
                }
                _ => match node.literals.binary_search_by(|(t, _)| (**t).cmp(token)) {
                    Ok(place) => node.literals[place].1,
                    Err(place) => {
                        node.literals.insert(place, (token.into(), new));
                        new
                    }
                },
            };
            if at == new {
                self.0.push(Node::default());
            }
        }
        let node = &mut self.0[at];
        let entry = if is_open { &mut node.rest } else { &mut node.here };
        let entry = entry.get_or_insert_default();
        match queue {
            Some(queue) => entry.queues.get_or_insert_default().push(queue.into()),
            None => entry.plain = true,
        }
    }

    /// Whether an entry without a queue group matches `subject`.
    pub(super) fn matches_plain(&self, subject: &[u8], star: Star) -> bool {
        !has_empty_token(subject) && self.visit(subject, star, |entry| entry.plain)
    }

    /// Whether any entry with a queue group matches `subject`, and whether one of them is for
    /// `queue`.
    pub(super) fn match_queue(&self, subject: &[u8], queue: &[u8], star: Star) -> QueueMatch {
        let mut found = QueueMatch::NoEntry;
        if has_empty_token(subject) {
            return found;
        }
        self.visit(subject, star, |entry| {
            long_step::count(entry.queues().len());
            if entry.queues().iter().any(|q| queue_matches(queue, q)) {
                found = QueueMatch::Listed;
            } else if found == QueueMatch::NoEntry && !entry.queues().is_empty() {
                found = QueueMatch::Unlisted;
            }
            found == QueueMatch::Listed
        });
        found
    }

    /// Calls `found` for every matching entry until it returns true.
    fn visit(&self, subject: &[u8], star: Star, mut found: impl FnMut(&Entry) -> bool) -> bool {
        let mut left: SmallVec<[_; 8]> = smallvec![(0, subject::tokens(subject))];
        while let Some((at, mut rest)) = left.pop() {
            let (node, token) = (&self.0[at], rest.next());
            let entry = if token.is_some() { &node.rest } else { &node.here };
            if entry.as_ref().is_some_and(&mut found) {
                return true;
            }
            let Some(token) = token else { continue };
            if let Ok(place) = node.literals.binary_search_by(|(t, _)| (**t).cmp(token)) {
                left.push((node.literals[place].1, rest.clone()));
            }
            if let Some(next) = node.star.filter(|_| star == Star::CoversRest || token != b">") {
                // Each `*` may double the nodes to visit.
                long_step::count(1);
                left.push((next.get(), rest));
            }
        }
        false
    }
}

/// The result of checking a queue group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueueMatch {
    /// No entry with a queue group matches the subject.
    NoEntry,
    /// The queue group is listed for the subject.
    Listed,
    /// Only other queue groups are listed for the subject.
    Unlisted,
}

fn queue_matches(queue: &[u8], listed: &[u8]) -> bool {
    queue == listed || (subject::has_wildcard(listed) && subject::subset_match(queue, listed))
}

/// Whether a token is empty. Nothing matches such a subject, not even `>`.
fn has_empty_token(subject: &[u8]) -> bool {
    subject::tokens(subject).any(<[u8]>::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn subject_strategy() -> impl Strategy<Value = String> {
        (proptest::collection::vec("[ab*]", 1..4), any::<bool>()).prop_map(|(mut tokens, rest)| {
            if rest {
                tokens.push(">".to_owned());
            }
            tokens.join(".")
        })
    }

    proptest! {
        /// Compares the set with a list that checks every entry.
        #[test]
        fn as_the_naive_list(
            entries in proptest::collection::vec(subject_strategy(), 0..8),
            asked in subject_strategy(),
        ) {
            let mut set = SubjectSet::default();
            for entry in &entries {
                set.insert(entry.as_bytes(), None);
            }
            let covered = |e: &String| subject::subset_match(asked.as_bytes(), e.as_bytes());
            prop_assert_eq!(
                set.matches_plain(asked.as_bytes(), Star::CoversToken),
                entries.iter().any(covered)
            );
        }

        #[test]
        fn literals_do_not_care_about_the_star(
            entries in proptest::collection::vec(subject_strategy(), 0..8),
            asked in "[ab](\\.[ab]){0,3}",
        ) {
            let mut set = SubjectSet::default();
            for entry in &entries {
                set.insert(entry.as_bytes(), None);
            }
            let naive = entries.iter().any(|e| subject::matches(asked.as_bytes(), e.as_bytes()));
            for star in [Star::CoversRest, Star::CoversToken] {
                prop_assert_eq!(set.matches_plain(asked.as_bytes(), star), naive);
            }
        }
    }
}
