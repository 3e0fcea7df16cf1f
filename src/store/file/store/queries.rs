//! Counts messages and reports states.

use super::FileStore;
use super::find::known;
use crate::ds::seq_set::SeqSet;
use crate::model::{SimpleState, StreamState, Time};
use crate::store::file::state::Gaps;
use crate::store::file::subjects::SubjectId;
use crate::store::stream::{Filter, StoreError};
use crate::store::stream_state::DeleteBlock;
use std::ops::ControlFlow;

/// Gaps of at least this length are encoded as runs, shorter ones as members of a set.
const LONG_GAP: u64 = 2048;
/// Checking a message costs about as much as visiting this many subjects.
const SUBJECTS_PER_MESSAGE: u64 = 2;
/// A count reads messages in place of subjects only in so many last blocks: they may be large.
const TAIL_BLOCKS: usize = 2;
/// Up to this many subjects are looked up in a block's postings one by one.
const LOOKUPS_MAX: usize = 1024;

impl FileStore {
    /// The number, the first and the last of the matching messages from `seq` on.
    pub(super) fn count(
        &mut self,
        seq: u64,
        filter: Filter<'_>,
    ) -> Result<SimpleState, StoreError> {
        let Some((first_seq, messages)) = self.first_and_count(seq, filter)? else {
            return Ok(SimpleState::default());
        };
        let last_seq = match filter {
            Filter::All => self.totals.last_seq,
            _ => self.find_prev(filter, u64::MAX)?.unwrap_or(first_seq),
        };
        Ok(SimpleState { messages, first_seq, last_seq })
    }

    /// The same without the search for the last one; `None` if nothing matches.
    pub(super) fn first_and_count(
        &mut self,
        seq: u64,
        filter: Filter<'_>,
    ) -> Result<Option<(u64, u64)>, StoreError> {
        let seq = seq.max(self.totals.first_seq);
        if seq > self.totals.last_seq || self.totals.messages == 0 {
            return Ok(None);
        }
        let Some(first_seq) = self.find_next(filter, seq)? else { return Ok(None) };
        let messages = match filter {
            Filter::All => self.count_all(seq),
            _ => {
                self.count_tail(seq, filter).map_or_else(|| self.count_matching(seq, filter), Ok)?
            }
        };
        Ok(Some((first_seq, messages)))
    }

    /// Counts all messages from `seq` on.
    fn count_all(&self, seq: u64) -> u64 {
        if seq <= self.totals.first_seq {
            return self.totals.messages;
        }
        let at = self.block_of(seq);
        let mut blocks = self.blocks.range(at..);
        let partial = blocks.next().map_or(0, |block| match block.next_held(seq) {
            Some(first) => {
                let deleted = block.deleted.iter_from(first).count() as u64;
                block.last.0 - first + 1 - deleted
            }
            None => 0,
        });
        partial + blocks.map(|block| block.messages).sum::<u64>()
    }

    /// Counts the matching messages from `seq` on by reading them; `None` if asking their subjects
    /// is cheaper, or a message is unreadable.
    fn count_tail(&mut self, seq: u64, filter: Filter<'_>) -> Option<u64> {
        let mut left = (self.totals.last_seq - seq + 1).saturating_mul(SUBJECTS_PER_MESSAGE);
        if left > self.subjects.len() as u64 || self.block_of(seq) + TAIL_BLOCKS < self.blocks.len()
        {
            return None;
        }
        let many = self.subjects.try_for_each(filter, |_, _, _| {
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        many.break_value()?;
        let (mut messages, mut from) = (0, seq);
        while let Some(seq) = self.next_held(from) {
            self.read_subject(seq).ok().filter(|exists| *exists)?;
            // Subjects without an entry never count.
            let counts =
                filter.matches(&self.subject) && self.subjects.find(&self.subject).is_some();
            messages += u64::from(counts);
            from = seq.checked_add(1)?;
        }
        Some(messages)
    }

    /// Counts the matching messages from `seq` on, using the state of their subjects. It only reads
    /// blocks for subjects with messages on both sides of `seq`, and only on the shorter side.
    fn count_matching(&mut self, seq: u64, filter: Filter<'_>) -> Result<u64, StoreError> {
        let at = self.block_of(seq);
        let here = self.blocks.get(at).map_or(u32::MAX, |block| block.index);
        let mut messages = 0;
        let mut both = Vec::new();
        let (mut first_block, mut last_block) = (u32::MAX, 0);
        let (mut either, mut all) = (0, 0);
        let _ = self.subjects.try_for_each(filter, |id, _, state| {
            let first = known(state.first_seq);
            all += state.messages;
            if first.is_some_and(|first| first >= seq) || state.first_block > here {
                messages += state.messages;
            } else if (state.last_seq == 0 || state.last_seq >= seq) && state.last_block >= here {
                both.push(id);
                either += state.messages;
                first_block = first_block.min(state.first_block);
                last_block = last_block.max(state.last_block);
            }
            ControlFlow::<()>::Continue(())
        });
        if both.is_empty() {
            return Ok(messages);
        }
        if all == self.totals.messages {
            // All subjects match.
            return Ok(self.count_all(seq));
        }
        let begin = self.blocks.partition_point(|block| block.index < first_block);
        let end = self.blocks.partition_point(|block| block.index <= last_block);
        if at.saturating_sub(begin) < end.saturating_sub(at + 1) {
            let before = self.count_of(&both, begin, at + 1, 0..seq)?;
            return Ok(messages + either.saturating_sub(before));
        }
        Ok(messages + self.count_of(&both, at, end, seq..u64::MAX)?)
    }

    /// Counts the messages of these subjects in these blocks.
    fn count_of(
        &mut self,
        ids: &[SubjectId],
        begin: usize,
        end: usize,
        seqs: std::ops::Range<u64>,
    ) -> Result<u64, StoreError> {
        let is_meant = (ids.len() > LOOKUPS_MAX).then(|| {
            let mut is_meant = vec![false; self.subjects.len() + self.subjects.dead()];
            ids.iter().for_each(|id| is_meant[*id as usize] = true);
            is_meant
        });
        let mut messages = 0;
        for at in begin..end.min(self.blocks.len()) {
            let here = self.with_postings(at, |block, postings| {
                let here = |seq: &u64| seqs.contains(seq) && block.holds(*seq);
                if let Some(is_meant) = &is_meant {
                    return postings
                        .all()
                        .filter(|(id, seq)| is_meant.get(*id as usize) == Some(&true) && here(seq))
                        .count();
                }
                ids.iter().map(|id| postings.from(*id, seqs.start).filter(here).count()).sum()
            })?;
            messages += here.unwrap_or(0) as u64;
        }
        Ok(messages)
    }

    /// Counts the matching messages from `seq` on that are the last ones of their subjects.
    pub(super) fn count_last(&mut self, seq: u64, filter: Filter<'_>) -> Result<u64, StoreError> {
        let seq = seq.max(self.totals.first_seq);
        if seq > self.totals.last_seq || self.totals.messages == 0 {
            return Ok(0);
        }
        Ok(self.last_seqs(filter, u64::MAX, 0)?.iter().filter(|last| **last >= seq).count() as u64)
    }

    /// The last sequences up to `max_seq` of the matching subjects, ascending.
    pub(super) fn last_seqs(
        &mut self,
        filter: Filter<'_>,
        max_seq: u64,
        max_allowed: usize,
    ) -> Result<Vec<u64>, StoreError> {
        let (mut seqs, mut unknown) = (Vec::new(), Vec::new());
        let enough = |count: usize| max_allowed > 0 && count > max_allowed;
        let flow = self.subjects.try_for_each(filter, |id, _, state| {
            if known(state.first_seq).is_some_and(|first| first > max_seq) {
                return ControlFlow::Continue(());
            }
            if state.last_seq != 0 && state.last_seq <= max_seq {
                seqs.push(state.last_seq);
            } else {
                unknown.push((state.last_block, id));
            }
            if enough(seqs.len()) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if flow.is_break() {
            return Err(StoreError::TooManyResults);
        }
        // Go block by block, so that each is loaded only once.
        unknown.sort_unstable();
        for (_, id) in unknown {
            seqs.extend(self.last_of(id, max_seq)?);
            if enough(seqs.len()) {
                return Err(StoreError::TooManyResults);
            }
        }
        seqs.sort_unstable();
        Ok(seqs)
    }

    /// The state of each matching subject.
    pub(super) fn states(
        &mut self,
        filter: Filter<'_>,
    ) -> Result<Vec<(Vec<u8>, SimpleState)>, StoreError> {
        let mut found = Vec::new();
        let _ = self.subjects.try_for_each(filter, |id, name, state| {
            found.push((state.last_block, id, name.to_vec(), state.messages));
            ControlFlow::<()>::Continue(())
        });
        found.sort_unstable();
        let mut states = Vec::with_capacity(found.len());
        for (_, id, name, messages) in found {
            let first_seq = self.first_of(id)?.unwrap_or(0);
            let last_seq = self.last_of(id, u64::MAX)?.unwrap_or(0);
            states.push((name, SimpleState { messages, first_seq, last_seq }));
        }
        Ok(states)
    }

    /// The first message stored at `time_ns` or later; the next sequence if there is none.
    pub(super) fn find_time(&mut self, time_ns: i64) -> Result<u64, StoreError> {
        let none = self.totals.last_seq + 1;
        let at = self.blocks.partition_point(|block| block.last.1 < time_ns);
        for at in at..self.blocks.len() {
            self.touch(at);
            let Some(block) = self.blocks.get_mut(at) else { break };
            // Times increase with sequences, so use binary search.
            let (mut from, mut to) = (block.first.0, block.last.0 + 1);
            while from < to {
                let middle = from + (to - from) / 2;
                match block.next_held(middle) {
                    Some(seq) if block.time_of(&mut self.disk, seq)? < time_ns => from = seq + 1,
                    _ => to = middle,
                }
            }
            if let Some(seq) = block.next_held(from) {
                return Ok(seq);
            }
        }
        Ok(none)
    }

    /// The state without its deleted sequences.
    pub(super) fn short_state(&self) -> StreamState {
        let totals = &self.totals;
        let time = |ns: i64| if ns == 0 { Time::default() } else { Time::from_unix_ns(ns) };
        let empty = totals.messages == 0;
        let span = if empty { 0 } else { totals.last_seq - totals.first_seq + 1 };
        StreamState {
            messages: totals.messages,
            bytes: totals.bytes,
            first_seq: totals.first_seq,
            first_ts: time(totals.first_ns),
            last_seq: totals.last_seq,
            last_ts: time(totals.last_ns),
            num_subjects: self.subjects.len() as u64,
            num_deleted: span.saturating_sub(totals.messages),
            ..StreamState::default()
        }
    }

    /// The missing sequences between first and last.
    pub(super) fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        if self.totals.messages == 0 {
            return gaps;
        }
        let mut next = self.totals.first_seq;
        for block in self.blocks.iter().filter(|block| block.messages > 0) {
            gaps.push(next, block.first.0.saturating_sub(1));
            block.deleted.runs().for_each(|(first, last)| gaps.push(first, last));
            next = block.last.0.saturating_add(1);
        }
        gaps.push(next, self.totals.last_seq);
        gaps
    }

    /// The missing sequences in the format that replicas exchange.
    pub(super) fn delete_blocks(&self) -> Vec<DeleteBlock> {
        let mut blocks = Vec::new();
        for (first, last) in self.gaps().ranges() {
            let count = last - first + 1;
            if count >= LONG_GAP {
                blocks.extend(DeleteBlock::run(*first, count));
                continue;
            }
            if !matches!(blocks.last(), Some(DeleteBlock::Set(_))) {
                blocks.push(DeleteBlock::Set(SeqSet::starting_at(*first)));
            }
            if let Some(DeleteBlock::Set(set)) = blocks.last_mut() {
                set.extend(*first..=*last);
            }
        }
        blocks
    }
}
