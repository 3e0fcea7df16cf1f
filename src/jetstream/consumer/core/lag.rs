//! Keeps `num_pending` exact without recounting the stream.

use super::{Core, Event, Held, Outlet, Source};
use crate::jetstream::stream::removals::gone;
use crate::model::{AckPolicy, StreamState};
use crate::store::stream::{Filter, StoreError};

/// Up to this many new messages are matched one by one; the store counts larger ranges.
const FEW: u64 = 64;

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
}

impl Lag {
    /// Invalidates the count.
    pub fn forget(&mut self) {
        self.known = false;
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
        if !matches!(self.filters.get(), Filter::All) {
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
            let mut forget_removed = Vec::new();
            let removals = self.lag.read.and_then(|read| source.removals.since(read, gone));
            let Some(removals) = removals else { return self.recount(source, gone) };
            let filter = self.filters.get();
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
                if let Ok(at) = self.first.binary_search(&seq) {
                    self.first.remove(at);
                }
            }
            forget_removed.into_iter().for_each(|seq| self.forget_removed(seq, out));
            (self.lag.gone, self.lag.read) = (gone, Some(source.removals.end()));
        }
        let from = self.next.max(self.lag.counted + 1);
        if from <= state.last_seq {
            self.lag.left += self.count_new(source, from, state.last_seq)?;
            self.lag.counted = state.last_seq;
        }
        Ok(())
    }

    /// Counts the matching messages from `from` to the stream's end.
    fn count_new(&self, source: &mut Source<'_>, from: u64, last: u64) -> Result<u64, StoreError> {
        let filter = self.filters.get();
        let simple = matches!(filter, Filter::All | Filter::Literal(_));
        if simple || last - from >= FEW {
            return Ok(source.store.num_pending(from, filter, false)?.0);
        }
        let mut meant = 0;
        for seq in from..=last {
            match source.store.subject_for_seq(seq) {
                Ok(subject) => meant += u64::from(filter.matches(&subject)),
                Err(StoreError::NotFound | StoreError::Eof) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(meant)
    }

    /// Counts from scratch, and forgets pending messages that the stream has removed.
    fn recount(&mut self, source: &mut Source<'_>, gone: u64) -> Result<(), StoreError> {
        let state = source.store.fast_state();
        let purged = self.lag.known && gone != self.lag.gone;
        self.next = self.next.max(state.first_seq);
        let left = source.store.num_pending(self.next, self.filters.get(), false)?.0;
        let there = |source: &mut Source<'_>, seq: u64| seq >= state.first_seq && source.holds(seq);
        self.first.retain(|seq| there(source, *seq));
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
        self.lag = Lag {
            left,
            counted: state.last_seq,
            gone,
            read: settled.then(|| source.removals.end()),
            known: true,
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
