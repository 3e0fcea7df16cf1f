//! Messages that were delivered and not acknowledged, by stream sequence.

use std::collections::VecDeque;

/// How many acknowledged entries may stay between pending ones before the list is compacted.
const SPARE: usize = 64;

/// A message that was delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its sequence in the stream.
    pub seq: u64,
    /// The sequence of its first delivery.
    pub consumer_seq: u64,
    /// When the ack wait began.
    pub time: i64,
    /// The message is queued for redelivery.
    pub queued: bool,
    done: bool,
}

impl Entry {
    /// A message that was delivered now.
    pub fn new(seq: u64, consumer_seq: u64, time: i64) -> Self {
        Self { seq, consumer_seq, time, queued: false, done: false }
    }
}

/// Pending messages in stream order. Most are acknowledged near the front, where the sequence gives
/// the index.
#[derive(Debug, Default)]
pub struct Pending {
    entries: VecDeque<Entry>,
    len: usize,
}

impl Pending {
    /// The number of pending messages.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no message is pending.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a message.
    pub fn push(&mut self, entry: Entry) {
        debug_assert!(self.entries.back().is_none_or(|last| last.seq < entry.seq));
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
        self.find(seq).map(|at| &mut self.entries[at])
    }

    /// Takes a message out.
    pub fn remove(&mut self, seq: u64) -> Option<Entry> {
        let at = self.find(seq)?;
        let entry = self.entries[at];
        self.entries[at].done = true;
        self.len -= 1;
        while self.entries.front().is_some_and(|first| first.done) {
            self.entries.pop_front();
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

    /// All messages in order.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use std::collections::BTreeMap;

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
