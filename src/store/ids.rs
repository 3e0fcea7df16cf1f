//! Message ids within the duplicate window. They outlast their messages, so they are part of a
//! store's state.

use crate::base::codec::Cursor;
use hashbrown::{DefaultHashBuilder, HashTable};
use highway::{HighwayHash, HighwayHasher, Key};
use std::collections::VecDeque;
use std::hash::BuildHasher;

/// Stands for an id, in files and between servers too. Whoever forges another's digest gains nothing
/// over sending that id.
type Digest = [u64; 2];

/// The id of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownId {
    digest: Digest,
    /// The message's sequence.
    pub seq: u64,
    /// When the window begins.
    pub time_ns: i64,
}

impl KnownId {
    /// The length of one that is encoded.
    pub const LEN: usize = 32;

    /// The id of message `seq`.
    pub fn new(id: &[u8], seq: u64, time_ns: i64) -> Self {
        Self { digest: digest(id), seq, time_ns }
    }

    /// Appends its bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for word in [self.digest[0], self.digest[1], self.seq, self.time_ns as u64] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    /// The whole ones in `bytes`.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Self> {
        let mut cursor = Cursor::new(bytes);
        std::iter::from_fn(move || {
            let mut word = || cursor.array().map(u64::from_le_bytes);
            Some(Self { digest: [word()?, word()?], seq: word()?, time_ns: word()? as i64 })
        })
    }
}

fn digest(id: &[u8]) -> Digest {
    HighwayHasher::new(Key::default()).hash128(id)
}

/// The message ids within the duplicate window.
#[derive(Debug, Default)]
pub struct Ids {
    /// Random, since clients can compute digests.
    hasher: DefaultHashBuilder,
    /// By sequence.
    entries: VecDeque<KnownId>,
    /// The number of entries removed from the front so far; it wraps around.
    gone: u32,
    /// Each id's latest entry.
    latest: HashTable<Slot>,
}

/// Holds its own hash, so that a growing table need not look at the entries.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u32,
    /// The entry's index, plus [`Ids::gone`].
    number: u32,
}

/// The table looks at the lowest and the highest bits.
fn widened(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Ids {
    /// The sequence of the message with this id, if it was stored within `window_ns`.
    pub fn get(&self, id: &[u8], window_ns: i64, now_ns: i64) -> Option<u64> {
        if self.entries.is_empty() {
            return None;
        }
        let digest = digest(id);
        let hash = self.hasher.hash_one(digest) as u32;
        let is_it = |it: &Slot| it.hash == hash && self.entry(it).digest == digest;
        let entry = self.entry(self.latest.find(widened(hash), is_it)?);
        (now_ns.saturating_sub(entry.time_ns) < window_ns).then_some(entry.seq)
    }

    fn entry(&self, slot: &Slot) -> KnownId {
        self.entries[slot.number.wrapping_sub(self.gone) as usize]
    }

    /// Remembers that an id was stored as `seq`, the last message, if the window is positive.
    pub fn insert(&mut self, id: &[u8], seq: u64, window_ns: i64, now_ns: i64) {
        if window_ns > 0 {
            self.forget(window_ns, now_ns);
            self.push(KnownId::new(id, seq, now_ns));
        }
    }

    fn push(&mut self, new: KnownId) {
        let Self { hasher, entries, gone, latest } = self;
        let (number, hash) =
            (gone.wrapping_add(entries.len() as u32), hasher.hash_one(new.digest) as u32);
        entries.push_back(new);
        let is_it = |it: &Slot| {
            it.hash == hash && entries[it.number.wrapping_sub(*gone) as usize].digest == new.digest
        };
        latest.entry(widened(hash), is_it, |it| widened(it.hash)).insert(Slot { hash, number });
    }

    /// Adds the ids of any messages. One that is known stays as it is.
    pub fn merge(&mut self, others: impl IntoIterator<Item = KnownId>) {
        let mut all = Vec::from(std::mem::take(self).entries);
        all.extend(others);
        all.sort_by_key(|known| known.seq);
        all.dedup_by_key(|known| known.seq);
        all.into_iter().for_each(|known| self.push(known));
    }

    /// The ids of the messages after `seq`, in order.
    pub fn after(&self, seq: u64) -> impl ExactSizeIterator<Item = KnownId> {
        self.entries.range(self.entries.partition_point(|known| known.seq <= seq)..).copied()
    }

    /// Forgets the ids of the messages after `seq`, whose sequences will be used again.
    pub fn truncate(&mut self, seq: u64) {
        if self.after(seq).len() > 0 {
            let all = std::mem::take(self).entries;
            self.merge(all.into_iter().take_while(|known| known.seq <= seq));
        }
    }

    /// Forgets ids older than `window_ns`. Returns when the next one expires.
    pub fn forget(&mut self, window_ns: i64, now_ns: i64) -> Option<i64> {
        while let Some(first) = self.entries.front() {
            if now_ns.saturating_sub(first.time_ns) < window_ns {
                return Some(first.time_ns.saturating_add(window_ns));
            }
            let (hash, number) = (self.hasher.hash_one(first.digest) as u32, self.gone);
            // Keep the id if it has a newer entry.
            if let Ok(entry) = self.latest.find_entry(widened(hash), |known| known.number == number)
            {
                entry.remove();
            }
            self.entries.pop_front();
            self.gone = self.gone.wrapping_add(1);
        }
        // The set is empty: release the memory left from a burst.
        self.entries = VecDeque::new();
        self.latest = HashTable::new();
        None
    }

    /// The memory that the ids need, in bytes.
    pub fn bytes(&self) -> usize {
        self.entries.len() * (size_of::<KnownId>() + size_of::<Slot>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn follows_a_map(steps in prop::collection::vec(("[a-e]", 0..4i64), 0..80)) {
            const WINDOW: i64 = 7;
            let mut ids = Ids { gone: u32::MAX - 20, ..Ids::default() };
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
                prop_assert_eq!(ids.latest.len(), model.len());
            }
            let oldest = ids.forget(WINDOW, now);
            prop_assert_eq!(oldest.is_some(), !model.is_empty());
            prop_assert_eq!(ids.forget(WINDOW, now + WINDOW), None);
            prop_assert_eq!(ids.latest.len(), 0);
        }
    }

    #[test]
    fn without_a_window_nothing_is_kept() {
        let mut ids = Ids::default();
        ids.insert(b"a", 1, 0, 5);
        assert_eq!((ids.get(b"a", 0, 5), ids.latest.len()), (None, 0));
    }

    /// Files and other servers hold digests.
    #[test]
    fn the_encoding_stays() {
        let mut bytes = Vec::new();
        KnownId::new(b"a", 2, 3).encode(&mut bytes);
        let hex = "a81d3aabbe4ce9f408e50817b7af200402000000000000000300000000000000";
        assert_eq!(data_encoding::HEXLOWER.encode(&bytes), hex);
        assert!(KnownId::decode_all(&bytes).eq([KnownId::new(b"a", 2, 3)]));
        assert_eq!(KnownId::decode_all(&bytes[..KnownId::LEN - 1]).count(), 0);
    }

    #[test]
    fn a_truncation_uncovers_the_earlier_use_of_an_id() {
        let mut ids = Ids::default();
        ids.insert(b"a", 3, 10, 0);
        ids.merge([KnownId::new(b"b", 2, 0), KnownId::new(b"a", 1, 0), KnownId::new(b"c", 3, 0)]);
        let found = |ids: &Ids| [b"a", b"b", b"c"].map(|id| ids.get(id, 10, 0));
        assert_eq!(found(&ids), [Some(3), Some(2), None]);
        ids.truncate(1);
        assert_eq!(found(&ids), [Some(1), None, None]);
    }
}
