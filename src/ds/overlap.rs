//! Finds overlapping subjects without comparing each with every other one.
//!
//! A trie narrows the search, and [`collide`] or [`subset_match`] has the last word. Wildcards can
//! be arranged so that no index helps, so the number of steps is limited as well.

use crate::base::limits::MAX_OVERLAP_STEPS;
use crate::wire::subject::{FULL_WILDCARD, WILDCARD, collide, subset_match, tokens};
use std::collections::HashMap;
use std::hash::BuildHasher;

/// Steps that each search adds to the limit, so that only searches that branch use it up.
const STEPS_PER_SEARCH: usize = 64;
/// Bytes whose comparison counts as one step.
const BYTES_PER_STEP: usize = 32;

/// The limit of steps was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many subjects with wildcards to check for overlaps, use fewer and wider ones")]
pub struct TooComplex;

/// The steps that a check has left.
#[derive(Debug)]
pub struct Steps(usize);

impl Default for Steps {
    fn default() -> Self {
        Self(MAX_OVERLAP_STEPS)
    }
}

impl Steps {
    /// Only the steps that each search brings.
    pub fn none() -> Self {
        Self(0)
    }

    /// Counts a step that reads this many bytes.
    ///
    /// # Errors
    /// If no steps are left.
    pub fn take(&mut self, bytes: usize) -> Result<(), TooComplex> {
        self.0 = self.0.checked_sub(1 + bytes / BYTES_PER_STEP).ok_or(TooComplex)?;
        Ok(())
    }
}

/// What a search looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// A subject that has a match in common with the given one.
    Overlaps,
    /// A subject that matches all that the given one matches.
    Covers,
}

/// A list of subjects, which need not be valid.
#[derive(Debug)]
pub struct SubjectIndex<'a> {
    subjects: Vec<&'a [u8]>,
    /// For searches with a comparison of their own.
    pub trie: SubjectTrie,
}

/// Narrows a search in a list of subjects that its owner keeps.
#[derive(Debug)]
pub struct SubjectTrie {
    /// The root comes first.
    nodes: Vec<Node>,
    /// The child of a node for the hash of a literal token. A collision only adds candidates.
    literals: HashMap<(usize, u64), usize>,
}

#[derive(Debug, Default)]
struct Node {
    children: Vec<usize>,
    /// The child for tokens that may count as a wildcard.
    wild: Option<usize>,
    /// The subjects that end here.
    ends: Vec<usize>,
    /// The subjects whose next token is `>`.
    open: Vec<usize>,
}

/// Comparisons take some tokens for wildcards that only begin like one.
fn is_wild(token: &[u8]) -> bool {
    matches!(token.first(), Some(&(WILDCARD | FULL_WILDCARD)))
}

impl SubjectTrie {
    /// Indexes the first `depth` tokens of each subject. Longer ones count as ending in `>` there.
    pub fn new<'a>(subjects: impl Iterator<Item = &'a [u8]>, depth: usize) -> Self {
        let mut trie = Self { nodes: vec![Node::default()], literals: HashMap::new() };
        for (position, subject) in subjects.enumerate() {
            let cut = |(at, token): (usize, &'a [u8])| if at < depth { token } else { &b">"[..] };
            trie.push(position, tokens(subject).enumerate().map(cut));
        }
        trie
    }

    fn key(&self, node: usize, token: &[u8]) -> (usize, u64) {
        (node, self.literals.hasher().hash_one(token))
    }

    fn push<'a>(&mut self, position: usize, tokens: impl Iterator<Item = &'a [u8]>) {
        let mut at = 0;
        for token in tokens {
            if token == [FULL_WILDCARD] {
                return self.nodes[at].open.push(position);
            }
            let (new, key) = (self.nodes.len(), self.key(at, token));
            let child = match is_wild(token) {
                true => *self.nodes[at].wild.get_or_insert(new),
                false => *self.literals.entry(key).or_insert(new),
            };
            if child == new {
                self.nodes[at].children.push(new);
                self.nodes.push(Node::default());
            }
            at = child;
        }
        self.nodes[at].ends.push(position);
    }

    /// Passes the position of each subject that may be in that relation to `subject` to `compare`,
    /// which counts its own steps.
    ///
    /// # Errors
    /// If `steps` runs out.
    pub fn for_each_candidate(
        &self,
        relation: Relation,
        subject: &[u8],
        steps: &mut Steps,
        mut compare: impl FnMut(usize, &mut Steps) -> Result<(), TooComplex>,
    ) -> Result<(), TooComplex> {
        steps.0 += STEPS_PER_SEARCH;
        let mut left = vec![(0, tokens(subject))];
        while let Some((at, here)) = left.pop() {
            let (node, mut rest) = (&self.nodes[at], here.clone());
            let token = rest.next();
            steps.take(token.map_or(0, <[u8]>::len))?;
            let mut ends = &node.ends[..0];
            match token {
                None => ends = &node.ends,
                Some([FULL_WILDCARD]) if relation == Relation::Overlaps => {
                    ends = &node.ends;
                    left.extend(node.children.iter().map(|child| (*child, here.clone())));
                }
                Some(token) if relation == Relation::Overlaps && is_wild(token) => {
                    left.extend(node.children.iter().map(|child| (*child, rest.clone())));
                }
                Some(token) => {
                    let literal = self.literals.get(&self.key(at, token)).copied();
                    left.extend(literal.into_iter().chain(node.wild).map(|at| (at, rest.clone())));
                }
            }
            ends.iter().chain(&node.open).try_for_each(|position| compare(*position, steps))?;
        }
        Ok(())
    }
}

impl<'a> SubjectIndex<'a> {
    /// Indexes subjects.
    pub fn new(subjects: impl IntoIterator<Item = &'a String>) -> Self {
        let subjects: Vec<_> = subjects.into_iter().map(String::as_bytes).collect();
        Self { trie: SubjectTrie::new(subjects.iter().copied(), usize::MAX), subjects }
    }

    /// The position of the first subject in that relation to `subject`, other than `except`.
    ///
    /// # Errors
    /// If `steps` runs out.
    pub fn find(
        &self,
        relation: Relation,
        subject: &[u8],
        except: Option<usize>,
        steps: &mut Steps,
    ) -> Result<Option<usize>, TooComplex> {
        let mut first = None;
        self.trie.for_each_candidate(relation, subject, steps, |position, steps| {
            if Some(position) == except || first.is_some_and(|first| first < position) {
                return Ok(());
            }
            let other = self.subjects[position];
            steps.take(subject.len() + other.len())?;
            let is_related = match relation {
                Relation::Overlaps => collide(subject, other),
                Relation::Covers => subset_match(subject, other),
            };
            if is_related {
                first = Some(position);
            }
            Ok(())
        })?;
        Ok(first)
    }

    /// Whether any of `subjects` overlaps one in the list.
    ///
    /// # Errors
    /// If `steps` runs out.
    pub fn overlaps_any<'b>(
        &self,
        subjects: impl IntoIterator<Item = &'b String>,
        steps: &mut Steps,
    ) -> Result<bool, TooComplex> {
        for subject in subjects.into_iter().take_while(|_| !self.subjects.is_empty()) {
            if self.find(Relation::Overlaps, subject.as_bytes(), None, steps)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SUBJECT: &str = r"(a|b|\*|\*a|>a|>|)(\.(a|b|\*|\*a|>a|>|)){0,3}";

    proptest! {
        #[test]
        fn finds_what_comparing_all_finds(
            subjects in prop::collection::vec(SUBJECT, 0..8), subject in SUBJECT,
        ) {
            let (index, subject) = (SubjectIndex::new(&subjects), subject.as_bytes());
            let find = |relation| index.find(relation, subject, None, &mut Steps::default());
            let overlapping = subjects.iter().position(|other| collide(subject, other.as_bytes()));
            prop_assert_eq!(find(Relation::Overlaps), Ok(overlapping));
            let covering = subjects.iter().position(|other| subset_match(subject, other.as_bytes()));
            prop_assert_eq!(find(Relation::Covers), Ok(covering));
        }
    }

    #[test]
    fn searches_that_branch_use_up_the_steps() {
        let subjects: Vec<_> = (0..1000).map(|n| format!("{n}.a")).collect();
        let index = SubjectIndex::new(&subjects);
        let find =
            |subject: &[u8]| index.find(Relation::Overlaps, subject, None, &mut Steps::none());
        assert_eq!(find(b"7.*"), Ok(Some(7)));
        assert_eq!(find(b"*.b"), Err(TooComplex));
    }
}
