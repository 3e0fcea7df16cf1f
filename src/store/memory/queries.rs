//! Finds and counts messages.

use super::MemoryStore;
use super::messages::Message;
use crate::base::long_step;
use crate::ds::seq_set::SeqSet;
use crate::model::SimpleState;
use crate::store::stream::{Filter, StoreError};
use crate::store::stream_state::DeleteBlock;
use std::iter;
use std::ops::ControlFlow;

/// Number of nearby messages to check before consulting the subject index.
const NEAR: usize = 256;
/// Gaps of at least this length are encoded as runs, shorter ones as members of a set.
const LONG_GAP: u64 = 2048;

impl MemoryStore {
    /// The first message from `start` on that matches the filter.
    pub(super) fn find_next(&self, filter: Filter<'_>, start: u64) -> Option<(u64, &Message)> {
        let start = start.max(self.first_seq);
        if start > self.last_seq {
            return None;
        }
        if let Filter::Literal(subject) = filter {
            let state = self.subjects.get(subject)?;
            let back = self.chain(state.last_seq, |message| message.prev);
            let along = self.messages.range(start..=state.last_seq);
            return self.meet(back.take_while(|seq| *seq >= start), along, subject);
        }
        let meant = |(_, message): &(u64, &Message)| filter.matches(message.subject());
        let mut all = self.messages.range(start..=self.last_seq);
        if let Some(near) = all.by_ref().take(NEAR).find(meant) {
            return Some(near);
        }
        let (mut from, mut to) = (u64::MAX, 0);
        let rest = all.next()?.0;
        let _ = self.subjects.try_for_each(filter, |_, state| {
            if state.last_seq >= rest {
                from = from.min(state.first_seq.max(rest));
                to = to.max(state.last_seq);
            }
            // The range cannot grow any further.
            if from == rest && to == self.last_seq {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        if from > to {
            return None;
        }
        self.messages.range(from..=to).find(meant)
    }

    /// The last message up to `start` that matches the filter.
    pub(super) fn find_prev(&self, filter: Filter<'_>, start: u64) -> Option<(u64, &Message)> {
        let start = start.min(self.last_seq);
        if start < self.first_seq {
            return None;
        }
        if let Filter::Literal(subject) = filter {
            let state = self.subjects.get(subject)?;
            let on = self.chain(state.first_seq, |message| message.next);
            let along = self.messages.range(state.first_seq..=start).rev();
            return self.meet(on.take_while(|seq| *seq <= start), along, subject);
        }
        let meant = |(_, message): &(u64, &Message)| filter.matches(message.subject());
        let mut all = self.messages.range(self.first_seq..=start).rev();
        if let Some(near) = all.by_ref().take(NEAR).find(meant) {
            return Some(near);
        }
        let rest = all.next()?.0;
        let (mut from, mut to) = (u64::MAX, 0);
        self.subjects.for_each(filter, |_, state| {
            if state.first_seq <= rest {
                from = from.min(state.first_seq);
                to = to.max(state.last_seq.min(rest));
            }
        });
        if from > to {
            return None;
        }
        self.messages.range(from..=to).rev().find(meant)
    }

    /// Searches for a subject's message from both ends in lockstep, so that the shorter walk
    /// determines the cost. `along` scans all messages from the starting point; `own` follows the
    /// subject's linked list from the far end, and its last item is the target.
    fn meet<'a>(
        &'a self,
        own: impl Iterator<Item = u64>,
        mut along: impl Iterator<Item = (u64, &'a Message)>,
        subject: &[u8],
    ) -> Option<(u64, &'a Message)> {
        let mut last = None;
        for seq in own {
            last = Some(seq);
            let found = along.next().filter(|(_, message)| message.subject() == subject);
            if found.is_some() {
                return found;
            }
        }
        Some((last?, self.messages.get(last?)?))
    }

    /// The last message of a subject up to `max_seq`.
    fn last_of(&self, subject: &[u8], state: &SimpleState, max_seq: u64) -> Option<u64> {
        if state.last_seq <= max_seq {
            return Some(state.last_seq);
        }
        // In lockstep, so that the shorter walk determines the cost.
        let along = self.messages.range(state.first_seq..=max_seq).rev();
        let back = self.chain(state.last_seq, |message| message.prev);
        along.zip(back).find_map(|((seq, message), own)| match own <= max_seq {
            true => Some(own),
            false => (message.subject() == subject).then_some(seq),
        })
    }

    /// The last sequence of the matching subjects; 0 if there are none.
    pub(super) fn find_last(&self, filter: Filter<'_>) -> u64 {
        // Check a message with each subject: the more subjects match, the sooner a message does.
        let mut along = self.messages.range(self.first_seq..=self.last_seq).rev();
        let mut last = 0;
        let flow = self.subjects.try_for_each(filter, |_, state| {
            last = last.max(state.last_seq);
            match along.next() {
                Some((seq, message)) if self.counts(filter, message) => ControlFlow::Break(seq),
                _ => ControlFlow::Continue(()),
            }
        });
        flow.break_value().unwrap_or(last)
    }

    /// Whether a message belongs to a matching subject of the index, which lacks some subjects.
    fn counts(&self, filter: Filter<'_>, message: &Message) -> bool {
        filter.matches(message.subject()) && self.subjects.get(message.subject()).is_some()
    }

    /// The sequences of a subject, forwards or backwards from one of them.
    fn chain(&self, from: u64, step: fn(&Message) -> u64) -> impl Iterator<Item = u64> {
        iter::successors(Some(from).filter(|seq| *seq != 0), move |seq| {
            long_step::count(1);
            self.messages.get(*seq).map(step).filter(|seq| *seq != 0)
        })
    }

    /// Counts the matching messages from `seq` on; with `last_per_subject` only the last one of
    /// each subject.
    pub(super) fn count(
        &self,
        seq: u64,
        filter: Filter<'_>,
        last_per_subject: bool,
    ) -> SimpleState {
        let seq = seq.max(self.first_seq);
        if seq > self.last_seq || self.messages.len() == 0 {
            return SimpleState::default();
        }
        match (filter, last_per_subject) {
            (Filter::All, false) => return self.count_all(seq),
            (Filter::All, true) if seq == self.first_seq => {
                let messages = self.subjects.len() as u64;
                return SimpleState { messages, first_seq: seq, last_seq: self.last_seq };
            }
            _ => {}
        }
        let mut sum = SimpleState::default();
        // The subjects with messages on both sides of `seq`.
        let mut both = Vec::new();
        let (mut subjects, mut all) = (0, 0);
        let flow = self.subjects.try_for_each(filter, |_, state| {
            subjects += 1;
            all += state.messages;
            if subjects > self.last_seq - seq + 1 {
                return ControlFlow::Break(());
            }
            if state.last_seq < seq {
                return ControlFlow::Continue(());
            }
            if last_per_subject {
                add(&mut sum, single(state.last_seq));
            } else if state.first_seq >= seq {
                add(&mut sum, *state);
            } else {
                both.push(*state);
            }
            ControlFlow::Continue(())
        });
        if flow.is_break() {
            return self.count_tail(seq, filter, last_per_subject);
        }
        if !both.is_empty() && all == self.messages.len() {
            // All subjects match.
            return self.count_all(seq);
        }
        both.iter().for_each(|state| add(&mut sum, self.part_from(state, seq)));
        sum
    }

    /// Counts by checking each message from `seq` on, for when more subjects than that match.
    fn count_tail(&self, seq: u64, filter: Filter<'_>, last_per_subject: bool) -> SimpleState {
        let mut sum = SimpleState::default();
        for (seq, message) in self.messages.range(seq..=self.last_seq) {
            if (!last_per_subject || message.next == 0) && self.counts(filter, message) {
                add(&mut sum, single(seq));
            }
        }
        sum
    }

    /// The part from `seq` on of a subject with messages on both sides. Walks from the nearer end.
    fn part_from(&self, state: &SimpleState, seq: u64) -> SimpleState {
        let (messages, first_seq) = if seq - state.first_seq < state.last_seq - seq {
            let on = self.chain(state.first_seq, |message| message.next);
            (1..=state.messages).rev().zip(on).find(|(_, at)| *at >= seq).unwrap_or_default()
        } else {
            let back = self.chain(state.last_seq, |message| message.prev);
            back.take_while(|at| *at >= seq).fold((0, 0), |(messages, _), at| (messages + 1, at))
        };
        SimpleState { messages, first_seq, last_seq: state.last_seq }
    }

    fn count_all(&self, seq: u64) -> SimpleState {
        if seq == self.first_seq {
            let messages = self.messages.len();
            return SimpleState { messages, first_seq: seq, last_seq: self.last_seq };
        }
        let messages = self.messages.count_from(seq);
        let mut range = self.messages.range(seq..=self.last_seq);
        let Some((first_seq, _)) = range.next() else { return SimpleState::default() };
        let last_seq = range.next_back().map_or(first_seq, |(seq, _)| seq);
        SimpleState { messages, first_seq, last_seq }
    }

    /// The last sequences up to `max_seq` of the matching subjects, ascending.
    pub(super) fn last_seqs(
        &self,
        filter: Filter<'_>,
        max_seq: u64,
        max_allowed: usize,
    ) -> Result<Vec<u64>, StoreError> {
        let max_seq = if max_seq == 0 { self.last_seq } else { max_seq };
        let mut seqs = Vec::new();
        let flow = self.subjects.try_for_each(filter, |subject, state| {
            seqs.extend(self.last_of(subject, state, max_seq));
            if max_allowed > 0 && seqs.len() > max_allowed {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        if flow.is_break() {
            return Err(StoreError::TooManyResults);
        }
        seqs.sort_unstable();
        Ok(seqs)
    }

    /// The gaps between first and last: the first sequence and the length of each.
    fn gaps(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut next = self.first_seq;
        let end = self.last_seq.checked_add(1).filter(|_| self.messages.len() > 0);
        self.messages.stretches().chain(end.zip(end)).filter_map(move |(first, last)| {
            let gap = (next, first - next);
            next = last.saturating_add(1);
            (gap.1 > 0).then_some(gap)
        })
    }

    /// The missing sequences between first and last.
    pub(super) fn deleted(&self) -> Vec<u64> {
        self.gaps().flat_map(|(first, count)| first..first + count).collect()
    }

    /// The missing sequences in the format that replicas exchange.
    pub(super) fn delete_blocks(&self) -> Vec<DeleteBlock> {
        let mut blocks = Vec::new();
        for (first, count) in self.gaps() {
            if count >= LONG_GAP {
                blocks.extend(DeleteBlock::run(first, count));
                continue;
            }
            if !matches!(blocks.last(), Some(DeleteBlock::Set(_))) {
                blocks.push(DeleteBlock::Set(SeqSet::starting_at(first)));
            }
            if let Some(DeleteBlock::Set(set)) = blocks.last_mut() {
                set.extend(first..first + count);
            }
        }
        blocks
    }
}

fn single(seq: u64) -> SimpleState {
    SimpleState { messages: 1, first_seq: seq, last_seq: seq }
}

fn add(sum: &mut SimpleState, part: SimpleState) {
    sum.first_seq =
        if sum.messages == 0 { part.first_seq } else { sum.first_seq.min(part.first_seq) };
    sum.last_seq = sum.last_seq.max(part.last_seq);
    sum.messages += part.messages;
}
