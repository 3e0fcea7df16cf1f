//! Message ids within the duplicate window.

use crate::base::Rng;
use hashbrown::HashTable;
use highway::{HighwayHash, HighwayHasher, Key};
use std::collections::VecDeque;

/// The message ids within the duplicate window. Each is kept as a 128-bit keyed hash, so that all
/// have the same size and clients cannot forge collisions.
#[derive(Debug)]
pub struct Ids {
    hasher: HighwayHasher,
    /// Oldest first.
    entries: VecDeque<Entry>,
    /// The number of entries removed from the front so far.
    gone: u64,
    /// The absolute number of each id's latest entry; subtract `gone` to index `entries`.
    latest: HashTable<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: [u64; 2],
    seq: u64,
    time_ns: i64,
}

impl Ids {
    /// Creates an empty set with a random hash key.
    pub fn new(rng: &mut Rng) -> Self {
        Self {
            hasher: HighwayHasher::new(Key(std::array::from_fn(|_| rng.next_u64()))),
            entries: VecDeque::new(),
            gone: 0,
            latest: HashTable::new(),
        }
    }

    fn hash(&self, id: &[u8]) -> [u64; 2] {
        self.hasher.clone().hash128(id)
    }

    /// The sequence of the message with this id, if it was stored within `window_ns`.
    pub fn get(&self, id: &[u8], window_ns: i64, now_ns: i64) -> Option<u64> {
        if self.entries.is_empty() {
            return None;
        }
        let hash = self.hash(id);
        let number = self.latest.find(hash[0], |number| self.entry(*number).hash == hash)?;
        let entry = self.entry(*number);
        (now_ns.saturating_sub(entry.time_ns) < window_ns).then_some(entry.seq)
    }

    fn entry(&self, number: u64) -> Entry {
        self.entries[(number - self.gone) as usize]
    }

    /// Remembers that an id was stored as `seq`, if the window is positive.
    pub fn insert(&mut self, id: &[u8], seq: u64, window_ns: i64, now_ns: i64) {
        if window_ns <= 0 {
            return;
        }
        self.forget(window_ns, now_ns);
        let hash = self.hash(id);
        let (entries, gone) = (&mut self.entries, self.gone);
        let number = gone + entries.len() as u64;
        entries.push_back(Entry { hash, seq, time_ns: now_ns });
        let at = |number: &u64| entries[(*number - gone) as usize].hash;
        match self.latest.find_mut(hash[0], |number| at(number) == hash) {
            Some(known) => *known = number,
            None => drop(self.latest.insert_unique(hash[0], number, |number| at(number)[0])),
        }
    }

    /// Forgets ids older than `window_ns`. Returns when the next one expires.
    pub fn forget(&mut self, window_ns: i64, now_ns: i64) -> Option<i64> {
        while let Some(first) = self.entries.front() {
            if now_ns.saturating_sub(first.time_ns) < window_ns {
                return Some(first.time_ns.saturating_add(window_ns));
            }
            let (hash, number) = (first.hash, self.gone);
            // Keep the id if it has a newer entry.
            if let Ok(entry) = self.latest.find_entry(hash[0], |known| *known == number) {
                entry.remove();
            }
            self.entries.pop_front();
            self.gone += 1;
        }
        // The set is empty: release the memory left from a burst.
        self.entries = VecDeque::new();
        self.latest = HashTable::new();
        None
    }

    /// The memory that the ids need, in bytes.
    pub fn bytes(&self) -> usize {
        self.entries.len() * (size_of::<Entry>() + size_of::<u64>())
    }

    /// The number of distinct ids.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.latest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn follows_a_map(steps in prop::collection::vec(("[a-e]", 0..4i64), 0..80)) {
            const WINDOW: i64 = 7;
            let mut ids = Ids::new(&mut Rng::from_seed(1));
            let mut model = BTreeMap::<String, (u64, i64)>::new();
            let mut now = 0;
            for (seq, (id, pause)) in (1..).zip(steps) {
                now += pause;
                model.retain(|_, (_, at)| now - *at < WINDOW);
                for id in ["a", "b", "c", "d", "e"] {
                    let known = model.get(id).map(|(seq, _)| *seq);
                    prop_assert_eq!(ids.get(id.as_bytes(), WINDOW, now), known);
                }
                ids.insert(id.as_bytes(), seq, WINDOW, now);
                model.insert(id, (seq, now));
                prop_assert_eq!(ids.len(), model.len());
            }
            let oldest = ids.forget(WINDOW, now);
            prop_assert_eq!(oldest.is_some(), !model.is_empty());
            prop_assert_eq!(ids.forget(WINDOW, now + WINDOW), None);
            prop_assert_eq!(ids.len(), 0);
        }
    }

    #[test]
    fn without_a_window_nothing_is_kept() {
        let mut ids = Ids::new(&mut Rng::from_seed(1));
        ids.insert(b"a", 1, 0, 5);
        assert_eq!((ids.get(b"a", 0, 5), ids.len()), (None, 0));
    }
}
