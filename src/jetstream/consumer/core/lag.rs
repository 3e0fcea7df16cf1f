//! Keeps `num_pending` exact without recounting the stream.
//!
//! New messages are counted by reading their subjects, or by the store's index. The index visits
//! every subject that a wildcard may match, which can be a few or millions. So the consumer measures
//! that work, and takes the cheaper way. Either way costs a bounded time for each new message.

use super::{Core, Event, Held, Outlet, Source};
use crate::base::long_step;
use crate::jetstream::stream::removals::{REMEMBERED, gone};
use crate::model::{AckPolicy, StreamState};
use crate::store::lookahead::Lookahead;
use crate::store::stream::{Filter, StoreError};

/// Up to this many messages are always matched one by one.
const FEW: u64 = 64;
/// Matching a message costs about as much as visiting this many subjects in the index,
const SUBJECTS_PER_MESSAGE: u64 = 2;
/// and one more for this many of its bytes.
const BYTES_PER_SUBJECT: u64 = 512;
/// A measurement wears off by one for this many matched messages, since it may have been too high.
const WEAR: u64 = 16;
/// The matches are listed ahead if fewer than one in this many messages is one.
const SPARSE: u64 = 8;

/// The cached `num_pending`, and the stream state for which it is valid.
#[derive(Debug, Default)]
pub struct Lag {
    /// Undelivered messages that match the filters.
    pub left: u64,
    /// The last stream sequence that was counted.
    counted: u64,
    /// The value of [`gone`] when the messages were counted.
    gone: u64,
    /// The next entry to read in the stream's removals; `None` if the count is ahead of that list.
    read: Option<u64>,
    /// The count is valid.
    known: bool,
    /// Matching this many messages costs as much as asking the store's index.
    break_even: u64,
    /// The units of work of the last recount.
    recount: u32,
    /// The box keeps other consumers in a smaller size class.
    listed: Option<Box<Listed>>,
}

/// The last attempt to list the matches.
#[derive(Debug)]
struct Listed {
    list: Option<Lookahead>,
    /// The store is not asked again before this sequence.
    until: u64,
}

impl Lag {
    /// Invalidates the count.
    pub fn forget(&mut self) {
        self.known = false;
    }
}

impl Source<'_> {
    /// The messages from `from` on that match, if the stream has noted them as they came.
    fn noted(&mut self, filter: Filter<'_>, from: u64) -> Option<impl Iterator<Item = u64>> {
        let Filter::Pattern(pattern) = filter else { return None };
        let noted = self.filters?.matches(pattern, from..self.store.last_seq().checked_add(1)?)?;
        Some(noted.filter(|seq| self.holds(*seq)))
    }

    /// Whether the stream has this message, and the filter matches it.
    fn matches(&mut self, seq: u64, filter: Filter<'_>) -> Result<bool, StoreError> {
        match self.store.subject_for_seq(seq) {
            Ok(subject) => Ok(filter.matches(&subject)),
            Err(StoreError::NotFound | StoreError::Eof) => Ok(false),
            Err(e) => Err(e),
        }
    }
}

impl Core {
    /// The undelivered messages in this state of the stream, if they are known without its store. The
    /// count of a consumer that `sleeps` holds: any change that concerns it would have woken it.
    pub fn left_in(&self, stream: &StreamState, sleeps: bool) -> Option<u64> {
        let Lag { counted, gone, known, .. } = self.lag;
        let after = |seq: u64| stream.last_seq.saturating_sub(seq.max(self.next.saturating_sub(1)));
        let none_removed = gone == stream.last_seq.wrapping_sub(stream.messages);
        if !known {
            return None;
        }
        if sleeps || none_removed && after(counted) == 0 {
            return Some(self.left());
        }
        if !matches!(self.filters.get(&self.config), Filter::All) {
            return None;
        }
        if none_removed {
            return Some(self.left() + after(counted));
        }
        // Only the oldest messages were removed, and the consumer holds none that may be among them.
        let holds_none =
            self.first.is_empty() && self.pending.is_empty() && self.redelivered.is_empty();
        let is_trimmed = stream.messages > 0 && stream.num_deleted == 0;
        (holds_none && is_trimmed).then(|| after(stream.first_seq.saturating_sub(1)))
    }

    /// Updates the count for messages that were stored or removed since the last call.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn sync(
        &mut self,
        source: &mut Source<'_>,
        out: &mut dyn Outlet,
    ) -> Result<(), StoreError> {
        let state = source.store.fast_state();
        let gone = gone(source.store);
        if !self.lag.known {
            return self.recount(source, gone);
        }
        if gone != self.lag.gone {
            let (mut forget_removed, mut firsts) = (Vec::new(), Vec::new());
            let oldest =
                source.removals.end().saturating_sub(REMEMBERED + u64::from(self.lag.recount));
            let read = self.lag.read.filter(|read| *read >= oldest);
            let Some(removals) = read.and_then(|read| source.removals.since(read, gone)) else {
                self.recount(source, gone)?;
                source.removals.caused_recount(self.lag.recount.into());
                return Ok(());
            };
            let filter = self.filters.get(&self.config);
            // Removals cannot concern a consumer without undelivered or pending messages.
            let is_idle =
                self.left() == 0 && self.pending.is_empty() && self.redelivered.is_empty();
            for (seq, subject) in removals.take_while(|_| !is_idle) {
                let counted = seq >= self.next && seq <= self.lag.counted;
                if counted && filter.matches(subject) {
                    self.lag.left = self.lag.left.saturating_sub(1);
                }
                if self.pending.get(seq).is_some() || self.redelivered.contains_key(&seq) {
                    forget_removed.push(seq);
                }
                if self.first.binary_search(&seq).is_ok() {
                    firsts.push(seq);
                }
                long_step::count(1);
            }
            self.remove_firsts(firsts);
            forget_removed.into_iter().for_each(|seq| self.forget_removed(seq, out));
            (self.lag.gone, self.lag.read) = (gone, Some(source.removals.end()));
        }
        let from = self.next.max(self.lag.counted + 1);
        if from <= state.last_seq {
            self.lag.left += self.count_from(source, from, &state)?;
            self.lag.counted = state.last_seq;
        }
        Ok(())
    }

    /// Takes these out of the messages to deliver first, in one pass if they are many.
    fn remove_firsts(&mut self, mut seqs: Vec<u64>) {
        if seqs.len() as u64 > FEW {
            seqs.sort_unstable();
            long_step::count(self.first.len() / 16);
            return self.first.retain(|seq| seqs.binary_search(seq).is_err());
        }
        for seq in seqs {
            if let Ok(at) = self.first.binary_search(&seq) {
                long_step::count(at.min(self.first.len() - at) / 512);
                self.first.remove(at);
            }
        }
    }

    /// Counts the matching messages from `from` to the stream's end.
    fn count_from(
        &mut self,
        source: &mut Source<'_>,
        from: u64,
        state: &StreamState,
    ) -> Result<u64, StoreError> {
        let filter = self.filters.get(&self.config);
        if matches!(filter, Filter::All | Filter::Literal(_)) {
            self.lag.break_even = 0;
            return Ok(source.store.num_pending(from, filter, false)?.0);
        }
        if let Some(noted) = source.noted(filter, from) {
            return Ok(noted.count() as u64);
        }
        let span = (state.last_seq + 1).saturating_sub(from);
        if span <= FEW.max(self.lag.break_even) {
            let matched = (from..=state.last_seq).map(|seq| source.matches(seq, filter));
            // The index also knows of a message that cannot be read.
            let count: Result<u64, _> = matched.map(|matches| matches.map(u64::from)).sum();
            if let Ok(count) = count {
                self.lag.break_even = self.lag.break_even.saturating_sub(span / WEAR);
                return Ok(count);
            }
        }
        let (counted, units) = long_step::measure(|| source.store.num_pending(from, filter, false));
        let size = state.bytes / state.messages.max(1);
        self.lag.break_even =
            units.min(state.num_subjects) / (SUBJECTS_PER_MESSAGE + size / BYTES_PER_SUBJECT);
        Ok(counted?.0)
    }

    /// The next sequence that may match, by a list that costs one walk of the store's index.
    fn next_listed(&mut self, source: &Source<'_>) -> Option<u64> {
        let lag = Some(&mut self.lag).filter(|lag| lag.known)?;
        let span = lag.counted.saturating_sub(self.next);
        let pays = (FEW..span).contains(&lag.break_even) && (2..span / SPARSE).contains(&lag.left);
        if pays && lag.listed.as_ref().is_none_or(|listed| self.next >= listed.until) {
            let filter = self.filters.get(&self.config);
            let (list, units) = long_step::measure(|| source.store.list_matches(filter, self.next));
            // A further list is worth its walk only if this one was.
            let has_paid = |end: &u64| end.saturating_sub(self.next) > units / SUBJECTS_PER_MESSAGE;
            let until = list.as_ref().map(Lookahead::end).filter(has_paid).unwrap_or(lag.counted);
            lag.listed = Some(Box::new(Listed { list, until }));
        }
        let list = &mut lag.listed.as_mut()?.list;
        let next = list.as_ref()?.next(self.next, source.store.epoch());
        list.take_if(|list| next.is_none_or(|next| next == list.end()));
        next
    }

    /// Where the store should search for the next message. It would ask its index after a few
    /// messages that do not match, so this passes over them while that is cheaper.
    pub(super) fn search_start(&mut self, source: &mut Source<'_>) -> u64 {
        let end = source.store.last_seq().saturating_add(1).max(self.next);
        if let Some(mut noted) = source.noted(self.filters.get(&self.config), self.next) {
            return noted.next().unwrap_or(end);
        }
        if let Some(seq) = self.next_listed(source) {
            return seq;
        }
        let Lag { break_even, known, .. } = self.lag;
        if !known || break_even <= FEW {
            return self.next;
        }
        let end = end.min(self.next.saturating_add(break_even));
        if end <= self.next.saturating_add(FEW) {
            return self.next;
        }
        let filter = self.filters.get(&self.config);
        (self.next..end).find(|seq| source.matches(*seq, filter).unwrap_or(true)).unwrap_or(end)
    }

    /// Counts from scratch, and forgets pending messages that the stream has removed.
    fn recount(&mut self, source: &mut Source<'_>, gone: u64) -> Result<(), StoreError> {
        let state = source.store.fast_state();
        let purged = self.lag.known && gone != self.lag.gone;
        self.next = self.next.max(state.first_seq);
        let (left, units) = long_step::measure(|| self.count_from(source, self.next, &state));
        let left = left?;
        let there = |source: &mut Source<'_>, seq: u64| seq >= state.first_seq && source.holds(seq);
        if !self.first.is_empty() {
            self.first.retain(|seq| there(source, *seq));
        }
        if purged && self.first.is_empty() {
            // No message is left to deliver, so move past the removed ones.
            if left == 0 {
                self.next = self.next.max(state.last_seq + 1);
            }
            if left == 0 || self.next == state.first_seq {
                self.delivered.stream_seq = self.delivered.stream_seq.max(self.next - 1);
                self.replicate_start();
                self.changed = true;
            }
        }
        let delivered: Vec<u64> = self.pending.iter().map(|entry| entry.seq).collect();
        for seq in delivered {
            if !there(source, seq)
                && let Some(entry) = self.take_pending(seq)
            {
                self.changed = true;
                self.replicate_removal(entry.consumer_seq, seq);
            }
        }
        let again = self.redelivered.len();
        self.redelivered.retain(|seq, _| there(source, *seq));
        self.changed |= again != self.redelivered.len();
        if purged && self.pending.is_empty() {
            self.floor = self.delivered;
        }
        let settled = source.removals.since(source.removals.end(), gone).is_some();
        let units = units + (self.first.len() + self.pending.len() + again) as u64;
        self.lag = Lag {
            left,
            counted: state.last_seq,
            gone,
            read: settled.then(|| source.removals.end()),
            known: true,
            listed: None,
            break_even: self.lag.break_even,
            recount: u32::try_from(units).unwrap_or(u32::MAX),
        };
        Ok(())
    }

    /// Replicates the removal of a pending message as an ack, unless that would cover earlier ones.
    fn replicate_removal(&mut self, consumer_seq: u64, seq: u64) {
        let was_first = self.pending.first().is_none_or(|first| first.seq > seq);
        if was_first || self.config.ack_policy == AckPolicy::Explicit {
            self.record_update(super::Update::Acked { consumer_seq, seq });
        }
    }

    /// Forgets a delivered message that the stream removed, which frees its place in
    /// `max_ack_pending`.
    pub(super) fn forget_removed(&mut self, seq: u64, out: &mut dyn Outlet) {
        let deliveries = self.redelivered.remove(&seq).unwrap_or(0).saturating_add(1);
        self.changed = true;
        if let Some(entry) = self.take_pending(seq) {
            self.replicate_removal(entry.consumer_seq, seq);
            // No client has a deferred message, and one with a letter has had its advisory.
            if !matches!(entry.held, Held::No | Held::Behind) {
                return;
            }
            out.event(Event::Terminated {
                seq,
                consumer_seq: entry.consumer_seq,
                deliveries,
                reason: "Unacknowledged message was deleted",
            });
        }
    }
}
