//! The subjects of a memory store: a hash table for single subjects, and a sorted tree for filters.

use super::messages::allocated;
use crate::ds::subject_tree::SubjectTree;
use crate::model::SimpleState;
use crate::store::stream::Filter;
use hashbrown::HashMap;
use std::ops::ControlFlow;

/// A subject's part of the table while that grows: the old one is full, and the new one twice as large.
const TABLE_BYTES: usize = 3 * (size_of::<(Box<[u8]>, SimpleState)>() + 1) * 8 / 7;
/// A subject's part of the tree's nodes, if it branches off as it does among random names.
const TREE_BYTES: usize = 80;
/// A table does not shrink for fewer subjects than this.
const TABLE_KEPT: usize = 128;
/// The tree keeps a part of a subject up to this length within its node.
const INLINE_LEN: usize = 22;

/// The memory for a subject outside the table. The tree may share its bytes with others, or not.
fn footprint(subject: &[u8]) -> usize {
    allocated(subject.len()) * (1 + usize::from(subject.len() > INLINE_LEN)) + TREE_BYTES
}

/// The state of each subject.
#[derive(Debug, Default)]
pub struct Subjects {
    states: HashMap<Box<[u8]>, SimpleState>,
    names: SubjectTree<()>,
    footprint: usize,
}

impl Subjects {
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// The memory that they take, bytes. It includes the table's next growth, which comes all at once.
    pub fn footprint(&self) -> usize {
        self.footprint + self.states.allocation_size().max(self.len() * TABLE_BYTES)
    }

    pub fn get(&self, subject: &[u8]) -> Option<&SimpleState> {
        self.states.get(subject)
    }

    /// Makes message `seq` the last one of its subject; returns the previous one.
    pub fn add(&mut self, subject: &[u8], seq: u64) -> u64 {
        if let Some(state) = self.states.get_mut(subject) {
            state.messages += 1;
            return std::mem::replace(&mut state.last_seq, seq);
        }
        // Empty subjects and those with 0x7f are not indexed, as upstream: replicas must agree on
        // which subjects are.
        if !subject.is_empty() && !subject.contains(&0x7f) {
            self.names.insert(subject, ());
            self.footprint += footprint(subject);
            let state = SimpleState { messages: 1, first_seq: seq, last_seq: seq };
            self.states.insert(subject.into(), state);
        }
        0
    }

    /// Counts message `seq`, wherever it is among the others of its subject. Returns the first of those, or 0.
    pub fn insert(&mut self, subject: &[u8], seq: u64) -> u64 {
        let Some(state) = self.states.get_mut(subject) else { return self.add(subject, seq) };
        let first = state.first_seq;
        (state.first_seq, state.last_seq) = (first.min(seq), state.last_seq.max(seq));
        state.messages += 1;
        first
    }

    /// Updates a subject after a message between these neighbours was removed.
    pub fn remove(&mut self, subject: &[u8], prev: u64, next: u64) {
        let Some(state) = self.states.get_mut(subject) else { return };
        state.messages -= 1;
        if state.messages == 0 {
            self.states.remove(subject);
            self.names.remove(subject);
            self.footprint -= footprint(subject);
            if self.states.capacity() > 8 * self.len().max(TABLE_KEPT) {
                self.states.shrink_to(2 * self.len());
            }
            return;
        }
        if prev == 0 {
            state.first_seq = next;
        }
        if next == 0 {
            state.last_seq = prev;
        }
    }

    /// Passes every matching subject to `f`, until it breaks.
    pub fn try_for_each<B>(
        &self,
        filter: Filter<'_>,
        mut f: impl FnMut(&[u8], &SimpleState) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut each = |subject: &[u8], (): &()| match self.states.get(subject) {
            Some(state) => f(subject, state),
            None => ControlFlow::Continue(()),
        };
        match filter {
            Filter::All => self.names.try_for_each(each),
            Filter::Literal(subject) => each(subject, &()),
            Filter::Pattern(pattern) => self.names.try_for_each_match(pattern, each),
            Filter::Set(set) => self.names.try_for_each_interest(set, each),
        }
    }

    /// Passes every matching subject to `f`.
    pub fn for_each(&self, filter: Filter<'_>, mut f: impl FnMut(&[u8], &SimpleState)) {
        let _ = self.try_for_each(filter, |subject, state| {
            f(subject, state);
            ControlFlow::<()>::Continue(())
        });
    }
}
