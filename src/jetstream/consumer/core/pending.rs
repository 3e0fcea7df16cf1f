//! Messages that were delivered and not acknowledged, by stream sequence.

use super::unsaved::Touched;
use std::collections::VecDeque;

/// How many acknowledged entries may stay between pending ones before the list is compacted.
const SPARE: usize = 64;

/// [`Entry::key`] of a message without a limit per key.
pub const NO_KEY: u32 = u32::MAX;

/// How much of an account's memory for pending messages is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// More than half.
    Ample,
    /// Less. No consumer defers more than its `max_ack_pending`, so stuck keys leave that to others.
    Tight,
    /// Each consumer has only those that are free.
    None,
}

impl Room {
    /// A consumer that lacks room looks again after this many nanoseconds: whoever frees some, in any
    /// of the account's streams, wakes nobody.
    pub(super) const LOOK_AGAIN: i64 = 1_000_000_000;
}

/// Why no ack wait runs for a pending message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// One does.
    No,
    /// It waits for its key, and was never delivered.
    Deferred,
    /// Its redelivery waits for its key.
    Behind,
    /// It has used up its deliveries, and waits for its dead letter.
    Exhausted,
    /// It was terminated, and waits for its dead letter.
    Terminated,
}

impl Held {
    /// The time that stands for this state in files and logs. Upstream's servers take it for an ack
    /// wait that ended long ago. Files keep whole seconds.
    pub const fn stored_time(self) -> Option<i64> {
        match self {
            Self::Deferred => Some(0),
            Self::Exhausted => Some(1_000_000_000),
            Self::No | Self::Behind | Self::Terminated => None,
        }
    }
}

/// A message that was delivered or deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its sequence in the stream.
    pub seq: u64,
    /// The sequence of its first delivery.
    pub consumer_seq: u64,
    /// The lower half of the sequence of its last delivery.
    pub last_sent: u32,
    /// When the ack wait began.
    pub time: i64,
    /// The message is queued for redelivery.
    pub queued: bool,
    /// No client has got its last delivery, so that one does not count.
    pub is_untaken: bool,
    /// Changed by [`Pending::hold`] only.
    pub held: Held,
    /// Its key's index, with limits per key.
    pub key: u32,
    /// A digest of the message's time, which its acks repeat; 0 if it is not known yet.
    time_digest: u32,
    done: bool,
}

impl Entry {
    /// The time that stands for [`Entry::is_untaken`] in files and logs, like [`Held::stored_time`].
    pub(super) const UNTAKEN_TIME: i64 = 2_000_000_000;

    /// A message that was delivered now.
    pub fn new(seq: u64, consumer_seq: u64, time: i64) -> Self {
        let (queued, is_untaken, held, done) = (false, false, Held::No, false);
        let last_sent = consumer_seq as u32;
        Self {
            seq,
            consumer_seq,
            last_sent,
            time,
            queued,
            is_untaken,
            held,
            key: NO_KEY,
            time_digest: 0,
            done,
        }
    }

    /// Notes when the message was stored.
    pub(super) fn set_stored_at(&mut self, time_ns: u64) {
        self.time_digest = digest(time_ns);
    }

    /// Whether the message was stored at this time, if that is known.
    pub(super) fn was_stored_at(&self, time_ns: u64) -> Option<bool> {
        (self.time_digest != 0).then(|| self.time_digest == digest(time_ns))
    }

    /// Whether its ack wait runs.
    pub fn awaits_ack(&self) -> bool {
        !self.queued && self.held == Held::No
    }
}

fn digest(time_ns: u64) -> u32 {
    ((time_ns ^ time_ns >> 32) as u32).max(1)
}

/// Pending messages in stream order. Most are acknowledged near the front, where the sequence gives
/// the index.
#[derive(Debug, Default)]
pub struct Pending {
    entries: VecDeque<Entry>,
    len: usize,
    deferred: usize,
    /// The messages that may have changed since the state was saved.
    pub(super) touched: Touched,
}

impl Pending {
    /// The number of pending messages.
    pub fn len(&self) -> usize {
        self.len
    }

    /// How many of them are deferred.
    pub fn deferred(&self) -> usize {
        self.deferred
    }

    /// How many of them were delivered.
    pub fn delivered(&self) -> usize {
        self.len - self.deferred
    }

    /// Whether no message is pending.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a message.
    pub fn push(&mut self, entry: Entry) {
        debug_assert!(self.entries.back().is_none_or(|last| last.seq < entry.seq));
        self.touched.note(entry.seq);
        self.entries.push_back(entry);
        self.len += 1;
    }

    fn find(&self, seq: u64) -> Option<usize> {
        let distance = seq.checked_sub(self.entries.front()?.seq)?;
        let guess = usize::try_from(distance).unwrap_or(usize::MAX);
        let at = match self.entries.get(guess) {
            Some(entry) if entry.seq == seq => guess,
            _ => self.entries.binary_search_by_key(&seq, |entry| entry.seq).ok()?,
        };
        (!self.entries[at].done).then_some(at)
    }

    /// The message of that sequence.
    pub fn get(&self, seq: u64) -> Option<&Entry> {
        self.find(seq).map(|at| &self.entries[at])
    }

    /// Mutable version of [`Pending::get`].
    pub fn get_mut(&mut self, seq: u64) -> Option<&mut Entry> {
        let at = self.find(seq)?;
        self.touched.note(seq);
        Some(&mut self.entries[at])
    }

    /// Why a message is held, if it is pending.
    pub fn held(&self, seq: u64) -> Option<Held> {
        self.get(seq).map(|entry| entry.held)
    }

    /// Holds a message or lets it go. It leaves the queue of redeliveries either way.
    pub fn hold(&mut self, seq: u64, held: Held) {
        let Some(entry) = self.get_mut(seq) else { return };
        entry.queued = false;
        let before = std::mem::replace(&mut entry.held, held);
        self.deferred += usize::from(held == Held::Deferred);
        self.deferred -= usize::from(before == Held::Deferred);
    }

    /// Takes a message out.
    pub fn remove(&mut self, seq: u64) -> Option<Entry> {
        let at = self.find(seq)?;
        self.touched.note(seq);
        let entry = self.entries[at];
        self.entries[at].done = true;
        self.len -= 1;
        self.deferred -= usize::from(entry.held == Held::Deferred);
        while self.entries.front().is_some_and(|first| first.done) {
            self.entries.pop_front();
        }
        // After a rewind, new messages have these sequences.
        while self.entries.back().is_some_and(|last| last.done) {
            self.entries.pop_back();
        }
        if self.entries.len() > 2 * self.len + SPARE {
            self.entries.retain(|entry| !entry.done);
        }
        if self.len == 0 {
            self.entries = VecDeque::new();
        }
        Some(entry)
    }

    /// The first message.
    pub fn first(&self) -> Option<&Entry> {
        self.entries.front()
    }

    /// The last message.
    pub fn last(&self) -> Option<&Entry> {
        self.entries.back()
    }

    /// Mutable version of [`Pending::iter`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.touched = Touched::default();
        self.entries.iter_mut().filter(|entry| !entry.done)
    }

    /// All messages in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use std::collections::BTreeMap;

    #[test]
    fn the_sequences_of_removed_last_messages_can_be_used_again() {
        let mut pending = Pending::default();
        (5..=7).for_each(|seq| pending.push(Entry::new(seq, seq, 0)));
        (6..=7).for_each(|seq| _ = pending.remove(seq));
        pending.push(Entry::new(6, 8, 0));
        assert_eq!(pending.get(6).map(|entry| entry.consumer_seq), Some(8));
    }

    #[test]
    fn is_a_sorted_map() {
        for seed in 0..40 {
            let mut rng = Rng::from_seed(seed);
            let (mut pending, mut model) = (Pending::default(), BTreeMap::new());
            let mut next = rng.below(100);
            for turn in 0..600 {
                // The list first grows, then shrinks.
                if rng.below(600) > turn {
                    next += 1 + rng.below(2) * rng.below(20);
                    pending.push(Entry::new(next, turn, 0));
                    model.insert(next, turn);
                }
                let seq = next.saturating_sub(rng.below(400));
                let removed = pending.remove(seq).map(|entry| entry.consumer_seq);
                assert_eq!(removed, model.remove(&seq), "seed {seed}");
                assert_eq!(pending.len(), model.len());
                assert_eq!(pending.first().map(|entry| entry.seq), model.keys().next().copied());
                let near = seq + rng.below(4);
                assert_eq!(pending.get(near).is_some(), model.contains_key(&near));
            }
            assert!(pending.iter().map(|entry| entry.seq).eq(model.into_keys()));
        }
    }
}
