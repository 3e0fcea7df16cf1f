//! Message ids within the duplicate window. They outlast their messages, so they are part of a
//! store's state.
//!
//! An id `q2/<slot>/<number>` is *lasting*: it counts beyond the window, until the window of a later id of its
//! slot has ended. An MQTT session has a slot for each open release, which its client may repeat at any time.

use crate::base::codec::Cursor;
use crate::base::limits::LASTING_IDS_MAX;
use crate::base::sorted::SortedMap;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use highway::{HighwayHash, HighwayHasher, Key};
use std::collections::VecDeque;
use std::hash::BuildHasher;

/// Stands for an id, in files and between servers too. Whoever forges another's digest gains nothing
/// over sending that id.
type Digest = [u64; 2];

/// Begins a lasting id.
pub const LASTING: &str = "q2/";
/// The second word of such an id's digest has this mark, above so many bits of the digest of its slot.
const LASTING_MARK: (u64, u32) = (0x71_32_2f, 40);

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

    /// Whether it counts beyond the window.
    pub fn is_lasting(&self) -> bool {
        self.digest[1] >> LASTING_MARK.1 == LASTING_MARK.0
    }

    /// Whether it may still count, if the window begins after `since_ns`.
    pub fn counts_since(&self, since_ns: i64) -> bool {
        self.time_ns > since_ns || self.is_lasting()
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
    let hash = |bytes| HighwayHasher::new(Key::default()).hash128(bytes);
    let slot =
        id.strip_prefix(LASTING.as_bytes()).and_then(|it| it.get(..memchr::memrchr(b'/', it)?));
    let (whole, (mark, bits)) = (hash(id), LASTING_MARK);
    slot.map_or(whole, |slot| [whole[0], mark << bits | hash(slot)[0] >> (u64::BITS - bits)])
}

/// Of each slot, the last lasting id whose window has ended.
#[derive(Debug, Default)]
struct Aged {
    by_seq: SortedMap<u64, KnownId>,
    /// Their sequences, by the second words of their digests.
    by_slot: HashMap<u64, u64>,
}

impl Aged {
    fn get(&self, digest: Digest) -> Option<&KnownId> {
        self.by_seq.get(self.by_slot.get(&digest[1])?).filter(|known| known.digest == digest)
    }

    fn push(&mut self, new: KnownId) {
        if let Some(replaced) = self.by_slot.insert(new.digest[1], new.seq) {
            self.by_seq.remove(&replaced);
        }
        self.by_seq.insert(new.seq, new);
        if self.by_seq.len() > LASTING_IDS_MAX
            && let Some((_, oldest)) = self.by_seq.pop_first()
        {
            self.by_slot.remove(&oldest.digest[1]);
        }
    }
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
    latest: HashTable<Place>,
    /// They come before all entries.
    aged: Option<Box<Aged>>,
    last_lasting_seq: u64,
}

/// Holds its own hash, so that a growing table need not look at the entries.
#[derive(Clone, Copy, Debug)]
struct Place {
    hash: u32,
    /// The entry's index, plus [`Ids::gone`].
    number: u32,
}

/// The table looks at the lowest and the highest bits.
fn widened(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Ids {
    /// The sequence of the message with this id, if that is lasting or was stored within `window_ns`.
    pub fn get(&self, id: &[u8], window_ns: i64, now_ns: i64) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        let digest = digest(id);
        let hash = self.hasher.hash_one(digest) as u32;
        let is_it = |it: &Place| it.hash == hash && self.entry(it).digest == digest;
        let entry = match self.latest.find(widened(hash), is_it) {
            Some(place) => self.entry(place),
            None => *self.aged.as_ref()?.get(digest)?,
        };
        entry.counts_since(now_ns.saturating_sub(window_ns)).then_some(entry.seq)
    }

    fn entry(&self, place: &Place) -> KnownId {
        self.entries[place.number.wrapping_sub(self.gone) as usize]
    }

    /// How many ids there are.
    pub fn len(&self) -> usize {
        self.entries.len() + self.aged.as_ref().map_or(0, |aged| aged.by_seq.len())
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The sequence of the last lasting id, or 0.
    pub fn last_lasting_seq(&self) -> u64 {
        self.last_lasting_seq
    }

    /// The sequence of the last lasting id whose window has ended, or 0.
    pub fn last_aged_seq(&self) -> u64 {
        self.aged.as_ref().and_then(|aged| aged.by_seq.last_key_value()).map_or(0, |(seq, _)| *seq)
    }

    /// Forgets the lasting ids whose window has ended.
    pub fn forget_aged(&mut self) {
        self.aged = None;
    }

    /// Remembers that an id was stored as `seq`, the last message, if the window is positive.
    pub fn insert(&mut self, id: &[u8], seq: u64, window_ns: i64, now_ns: i64) {
        if window_ns > 0 {
            self.forget(window_ns, now_ns);
            self.push(KnownId::new(id, seq, now_ns));
        }
    }

    fn push(&mut self, new: KnownId) {
        if new.is_lasting() {
            self.last_lasting_seq = new.seq;
        }
        let Self { hasher, entries, gone, latest, .. } = self;
        let (number, hash) =
            (gone.wrapping_add(entries.len() as u32), hasher.hash_one(new.digest) as u32);
        entries.push_back(new);
        let is_it = |it: &Place| {
            it.hash == hash && entries[it.number.wrapping_sub(*gone) as usize].digest == new.digest
        };
        latest.entry(widened(hash), is_it, |it| widened(it.hash)).insert(Place { hash, number });
    }

    /// Adds the ids of any messages. One that is known stays as it is.
    pub fn merge(&mut self, others: impl IntoIterator<Item = KnownId>) {
        let mut all = Vec::from_iter(std::mem::take(self).after(0));
        all.extend(others);
        all.sort_by_key(|known| known.seq);
        all.dedup_by_key(|known| known.seq);
        all.into_iter().for_each(|known| self.push(known));
    }

    /// The ids of the messages after `seq`, in order.
    pub fn after(&self, seq: u64) -> impl Iterator<Item = KnownId> {
        let aged = self.aged.iter().flat_map(move |it| it.by_seq.range(seq.saturating_add(1)..));
        let recent = self.entries.range(self.entries.partition_point(|known| known.seq <= seq)..);
        aged.map(|(_, known)| known).chain(recent).copied()
    }

    /// Forgets the ids of the messages after `seq`, whose sequences will be used again.
    pub fn truncate(&mut self, seq: u64) {
        if self.after(seq).next().is_some() {
            let all = std::mem::take(self);
            self.merge(all.after(0).take_while(|known| known.seq <= seq));
        }
    }

    /// Forgets ids older than `window_ns`, but for lasting ones. Returns when the next window ends.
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
            if let Some(lasting) = self.entries.pop_front().filter(KnownId::is_lasting) {
                self.aged.get_or_insert_default().push(lasting);
            }
            self.gone = self.gone.wrapping_add(1);
        }
        // The set is empty: release the memory left from a burst.
        self.entries = VecDeque::new();
        self.latest = HashTable::new();
        None
    }

    /// The memory that the ids need, in bytes.
    pub fn bytes(&self) -> usize {
        let aged = self.len() - self.entries.len();
        // An aged one is in two maps.
        (self.len() + aged) * (size_of::<KnownId>() + size_of::<Place>())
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
    fn a_lasting_id_counts_until_the_window_of_the_next_one_in_its_slot_has_ended() {
        let all: [&[u8]; 4] = [b"q2/a/1", b"q2/b/1", b"q2/a", b"q2/a/2"];
        let mut ids = Ids::default();
        for (seq, (id, now)) in (1..).zip(all.into_iter().zip([0, 0, 0, 100])) {
            ids.insert(id, seq, 10, now);
        }
        assert_eq!(all.map(|id| ids.get(id, 10, 105)), [Some(1), Some(2), None, Some(4)]);
        assert_eq!(ids.forget(10, 200), None);
        let mut copy = Ids::default();
        copy.merge(ids.after(0));
        for ids in [&ids, &copy] {
            assert_eq!(all.map(|id| ids.get(id, 10, 200)), [None, Some(2), None, Some(4)]);
        }
        ids.truncate(3);
        assert_eq!(all.map(|id| ids.get(id, 10, 200)), [None, Some(2), None, None]);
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
