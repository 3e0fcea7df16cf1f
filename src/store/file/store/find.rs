//! Finds the next and the last message that match a filter.
//!
//! A search checks nearby messages and lists the matching subjects in turns that grow, so it costs
//! about as much as the shorter of the two. The subjects tell a message, or the blocks that may hold
//! one. Within those the search uses the block's [`super::postings`], unless many subjects match.

use super::FileStore;
use super::message_block::MessageBlock;
use super::postings::Postings;
use crate::store::file::subjects::{SubjectId, SubjectState};
use crate::store::stream::{Filter, StoreError};
use std::ops::ControlFlow;

/// Number of nearby messages to check before consulting the subject index.
const NEAR: usize = 64;
/// Searching for a pattern or a subject costs about as much as checking this many messages.
const SEARCH_COST: usize = 8;
/// Up to this many subjects are searched for individually, however short the block is.
const FEW: usize = 32;
/// Marks a subject's `first_seq` as a lower bound: the first message comes after it, but its
/// sequence is unknown.
const BEHIND: u64 = 1 << 63;

/// The first sequence of a subject, if it is known.
pub(super) fn known(first_seq: u64) -> Option<u64> {
    (first_seq != 0 && first_seq & BEHIND == 0).then_some(first_seq)
}

/// The `first_seq` of a subject whose first message comes somewhere after `seq`.
pub(super) fn behind(seq: u64) -> u64 {
    seq | BEHIND
}

/// The direction of a search.
#[derive(Clone, Copy)]
enum Way {
    Next,
    Prev,
}

impl Way {
    /// The message of a block that the search meets first, from `seq` on.
    fn held(self, block: &MessageBlock, seq: u64) -> Option<u64> {
        match self {
            Self::Next => block.next_held(seq),
            Self::Prev => block.prev_held(seq),
        }
    }

    /// The sequence that the search meets after that of a message.
    fn step(self, seq: u64) -> u64 {
        match self {
            Self::Next => seq + 1,
            Self::Prev => seq.saturating_sub(1),
        }
    }

    /// The sequence that the search meets first.
    fn nearest(self, seqs: impl Iterator<Item = u64>) -> Option<u64> {
        match self {
            Self::Next => seqs.min(),
            Self::Prev => seqs.max(),
        }
    }
}

/// What the matching subjects tell a search.
struct Candidates {
    /// The nearest of the messages that are known.
    known: Option<u64>,
    /// The subjects whose nearest message is not known, and the blocks that may hold one.
    open: Vec<SubjectId>,
    first_block: u32,
    last_block: u32,
}

impl FileStore {
    /// The first message from `start` on that matches the filter.
    pub(super) fn find_next(
        &mut self,
        filter: Filter<'_>,
        start: u64,
    ) -> Result<Option<u64>, StoreError> {
        let next = self.next_held(start.max(self.totals.first_seq));
        if matches!(filter, Filter::All) {
            return Ok(next);
        }
        if let Some(state) = self.state_of_literal(filter) {
            match known(state.first_seq) {
                Some(first) if first >= start => return Ok(Some(first)),
                _ if state.last_seq != 0 && state.last_seq < start => return Ok(None),
                _ => {}
            }
        }
        self.search(filter, Way::Next, next)
    }

    /// The last message up to `start` that matches the filter.
    pub(super) fn find_prev(
        &mut self,
        filter: Filter<'_>,
        start: u64,
    ) -> Result<Option<u64>, StoreError> {
        let prev = self.prev_held(start);
        if matches!(filter, Filter::All) {
            return Ok(prev);
        }
        if let Some(state) = self.state_of_literal(filter) {
            if state.last_seq != 0 && state.last_seq <= start {
                return Ok(Some(state.last_seq));
            }
            if known(state.first_seq).is_some_and(|first| first > start) {
                return Ok(None);
            }
        }
        self.search(filter, Way::Prev, prev)
    }

    /// All matches from `start` on, unless a subject's state leaves one open.
    pub(super) fn known_matches(&self, filter: Filter<'_>, start: u64) -> Option<Vec<u64>> {
        let mut seqs = Vec::new();
        let flow = self.subjects.try_for_each(filter, |_, _, state| {
            match (state.messages, known(state.first_seq), known(state.last_seq)) {
                (_, _, Some(last)) if last < start => {}
                (1, _, Some(last)) => seqs.push(last),
                (2, Some(first), Some(last)) => {
                    seqs.extend([first, last].iter().filter(|it| **it >= start))
                }
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        });
        flow.is_continue().then_some(seqs)
    }

    /// The nearest match from message `next` on.
    fn search(
        &mut self,
        filter: Filter<'_>,
        way: Way,
        mut next: Option<u64>,
    ) -> Result<Option<u64>, StoreError> {
        let mut turn = match filter {
            Filter::Set(set) => NEAR.max(set.len() * SEARCH_COST),
            Filter::Literal(_) if next.is_some_and(|seq| self.has_postings(seq)) => SEARCH_COST / 2,
            _ => NEAR,
        };
        loop {
            for _ in 0..turn {
                let Some(seq) = next else { return Ok(None) };
                if self.matches_filter(filter, seq)? {
                    return Ok(Some(seq));
                }
                next = match way {
                    Way::Next => self.next_held(way.step(seq)),
                    Way::Prev => self.prev_held(way.step(seq)),
                };
            }
            let Some(rest) = next else { return Ok(None) };
            turn = turn.saturating_mul(SEARCH_COST);
            let Some(found) = self.candidates(filter, way, rest, turn) else { continue };
            let nearest = self.search_blocks(filter, way, rest, &found)?;
            // A subject's state may name a message that is damaged, or was removed as such.
            if nearest.map_or(Ok(true), |seq| self.matches_filter(filter, seq))? {
                return Ok(nearest);
            }
        }
    }

    /// Whether a subject can be searched for in the block of a message without reading all of it.
    fn has_postings(&self, seq: u64) -> bool {
        self.blocks.get(self.block_of(seq)).and_then(|block| block.postings.with(|_| ())).is_some()
    }

    /// The state of the filter's subject, if the filter is a literal subject with messages.
    fn state_of_literal(&self, filter: Filter<'_>) -> Option<SubjectState> {
        let Filter::Literal(subject) = filter else { return None };
        self.subjects.get(subject).copied()
    }

    /// The first message from `seq` on.
    pub(super) fn next_held(&self, seq: u64) -> Option<u64> {
        let at = self.block_of(seq);
        self.blocks.range(at..).find_map(|block| block.next_held(seq))
    }

    /// The last message up to `seq`.
    pub(super) fn prev_held(&self, seq: u64) -> Option<u64> {
        let at = self.block_of(seq);
        let end = self.blocks.len().min(at + 1);
        self.blocks.range(..end).rev().find_map(|block| block.prev_held(seq))
    }

    /// The first message of a subject, which must have messages.
    pub(super) fn first_of(&mut self, id: SubjectId) -> Result<Option<u64>, StoreError> {
        let state = *self.subjects.state(id);
        if let Some(seq) = known(state.first_seq) {
            return Ok(Some(seq));
        }
        let from = (state.first_seq & !BEHIND).saturating_add(1);
        let begin = self.blocks.partition_point(|block| block.index < state.first_block);
        for at in begin.max(self.block_of(from))..self.blocks.len() {
            if let Some(seq) = self.among(at, Way::Next, &[id], from)? {
                let index = self.blocks.get(at).map_or(state.first_block, |block| block.index);
                let state = self.subjects.state_mut(id);
                (state.first_seq, state.first_block) = (seq, index);
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }

    /// The last message of a subject up to `max_seq`.
    pub(super) fn last_of(
        &mut self,
        id: SubjectId,
        max_seq: u64,
    ) -> Result<Option<u64>, StoreError> {
        let state = *self.subjects.state(id);
        if state.last_seq != 0 && state.last_seq <= max_seq {
            return Ok(Some(state.last_seq));
        }
        if known(state.first_seq).is_some_and(|first| first > max_seq) {
            return Ok(None);
        }
        let behind = self.blocks.partition_point(|block| block.index <= state.last_block);
        let end = behind.min(self.block_of(max_seq).saturating_add(1));
        for at in (0..end).rev() {
            let Some(block) = self.blocks.get(at) else { continue };
            if block.index < state.first_block {
                break;
            }
            let index = block.index;
            if let Some(seq) = self.among(at, Way::Prev, &[id], max_seq)? {
                if max_seq >= self.totals.last_seq {
                    let state = self.subjects.state_mut(id);
                    (state.last_seq, state.last_block) = (seq, index);
                }
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }

    /// Reads the subject of a message into `self.subject`; returns whether the message exists.
    pub(super) fn read_subject(&mut self, seq: u64) -> Result<bool, StoreError> {
        self.subject.clear();
        let at = self.block_of(seq);
        if !self.blocks.get(at).is_some_and(|block| block.holds(seq)) {
            return Ok(false);
        }
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        let Some(record) = block.peek(&mut self.disk, seq)? else { return Ok(false) };
        self.subject.extend_from_slice(record.subject);
        Ok(true)
    }

    /// Whether a message matches the filter.
    fn matches_filter(&mut self, filter: Filter<'_>, seq: u64) -> Result<bool, StoreError> {
        let at = self.block_of(seq);
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        match block.peek(&mut self.disk, seq) {
            Ok(record) => Ok(record.is_some_and(|record| filter.matches(record.subject))),
            // A search skips a damaged message; only reading it reports the damage.
            Err(StoreError::BadMessage(_)) => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// Asks the matching subjects for messages from message `start` on; `None` if more than `most`
    /// subjects match.
    fn candidates(
        &self,
        filter: Filter<'_>,
        way: Way,
        start: u64,
        mut most: usize,
    ) -> Option<Candidates> {
        let here = self.blocks.get(self.block_of(start))?.index;
        let mut found =
            Candidates { known: None, open: Vec::new(), first_block: u32::MAX, last_block: 0 };
        let flow = self.subjects.try_for_each(filter, |id, _, state| {
            let Some(left) = most.checked_sub(1) else { return ControlFlow::Break(()) };
            most = left;
            let (first, last) = (known(state.first_seq), known(state.last_seq));
            let (is_passed, nearest) = match way {
                Way::Next => (
                    state.last_block < here || last.is_some_and(|last| last < start),
                    first.filter(|first| *first >= start),
                ),
                Way::Prev => (
                    state.first_block > here || first.is_some_and(|first| first > start),
                    last.filter(|last| *last <= start),
                ),
            };
            if nearest.is_some() {
                found.known = way.nearest(found.known.into_iter().chain(nearest));
            } else if !is_passed {
                found.open.push(id);
                found.first_block = found.first_block.min(state.first_block);
                found.last_block = found.last_block.max(state.last_block);
            }
            ControlFlow::Continue(())
        });
        flow.is_continue().then_some(found)
    }

    /// The nearest message of the candidates from message `start` on.
    fn search_blocks(
        &mut self,
        filter: Filter<'_>,
        way: Way,
        start: u64,
        found: &Candidates,
    ) -> Result<Option<u64>, StoreError> {
        let (here, limit) = (self.block_of(start), found.known.map(|seq| self.block_of(seq)));
        let (from, to) = match way {
            Way::Next => (here, limit.unwrap_or(usize::MAX)),
            Way::Prev => (limit.unwrap_or(0), here),
        };
        let begin = self.blocks.partition_point(|block| block.index < found.first_block);
        let end = self.blocks.partition_point(|block| block.index <= found.last_block);
        let mut blocks = begin.max(from)..end.min(to.saturating_add(1));
        while let Some(at) = match way {
            Way::Next => blocks.next(),
            Way::Prev => blocks.next_back(),
        } {
            let few = FEW.max(self.blocks[at].messages as usize / SEARCH_COST);
            let seq = match found.open.len() <= few {
                true => self.among(at, way, &found.open, start)?,
                false => self.scan_block(at, way, filter, start)?,
            };
            if seq.is_some() {
                return Ok(way.nearest(seq.into_iter().chain(found.known)));
            }
        }
        Ok(found.known)
    }

    /// The nearest match in a block from `start` on.
    fn scan_block(
        &mut self,
        at: usize,
        way: Way,
        filter: Filter<'_>,
        mut start: u64,
    ) -> Result<Option<u64>, StoreError> {
        while let Some(seq) = self.blocks.get(at).and_then(|block| way.held(block, start)) {
            if self.matches_filter(filter, seq)? {
                return Ok(Some(seq));
            }
            start = way.step(seq);
        }
        Ok(None)
    }

    /// The nearest message of these subjects in a block from `start` on.
    fn among(
        &mut self,
        at: usize,
        way: Way,
        ids: &[SubjectId],
        start: u64,
    ) -> Result<Option<u64>, StoreError> {
        let found = self.with_postings(at, |block, postings| {
            let (start, held) = (way.held(block, start)?, |seq: &u64| block.holds(*seq));
            way.nearest(ids.iter().filter_map(|id| match way {
                Way::Next => postings.from(*id, start).find(held),
                Way::Prev => postings.up_to(*id, start).find(held),
            }))
        });
        Ok(found?.flatten())
    }

    /// Passes a block and its postings to `read`; `None` if the block has no messages.
    pub(super) fn with_postings<R>(
        &mut self,
        at: usize,
        read: impl FnOnce(&MessageBlock, &Postings) -> R,
    ) -> Result<Option<R>, StoreError> {
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at).filter(|block| block.messages > 0) else {
            return Ok(None);
        };
        let (first, last) = (block.first.0, block.last.0);
        let kept = block.postings.take().filter(|postings| postings.reaches(last));
        let mut postings = kept.unwrap_or_else(|| Postings::new(first));
        if postings.end() <= last {
            let messages = self.subjects_from(at, postings.end())?;
            if postings.end() <= first {
                self.learn(self.blocks[at].index, &messages);
            }
            postings.extend(&messages, last);
        }
        let block = &mut self.blocks[at];
        let (found, bytes) = (read(block, &postings), postings.memory());
        block.postings.put(&self.disk.env.cache().indexes, postings, bytes);
        Ok(Some(found))
    }

    /// The readable messages of a block from `seq` on, each with its subject.
    fn subjects_from(&mut self, at: usize, seq: u64) -> Result<Vec<(SubjectId, u64)>, StoreError> {
        let (block, mut messages) = (&mut self.blocks[at], Vec::new());
        let mut next = block.next_held(seq);
        while let Some(seq) = next {
            match block.peek(&mut self.disk, seq) {
                Ok(Some(record)) => {
                    messages.extend(self.subjects.find(record.subject).map(|id| (id, seq)));
                }
                Ok(None) | Err(StoreError::BadMessage(_)) => {}
                Err(e) => return Err(e),
            }
            next = block.next_held(seq + 1);
        }
        Ok(messages)
    }

    /// Notes which of all the messages of block `index` are the first or last of their subjects.
    /// `index.db` tells only blocks, and this way one reading of a block serves all its subjects.
    fn learn(&mut self, index: u32, messages: &[(SubjectId, u64)]) {
        for (id, seq) in messages.iter().rev() {
            let state = self.subjects.state_mut(*id);
            let is_only = state.messages == 1 && state.last_block > index;
            if state.last_seq == 0 && (state.last_block == index || is_only) {
                (state.last_seq, state.last_block) = (*seq, index);
            }
        }
        for (id, seq) in messages {
            let state = self.subjects.state_mut(*id);
            let is_oldest = state.messages == 1 + u64::from(state.last_seq > *seq);
            if known(state.first_seq).is_none() && (state.first_block == index || is_oldest) {
                (state.first_seq, state.first_block) = (*seq, index);
            }
        }
    }
}
