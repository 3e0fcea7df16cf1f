//! [`SeqSet`] is a sparse set of sequence numbers; the store keeps deleted messages in it. Go:
//! `server/avl`.
//!
//! Nodes have 2048 bits each and lie on one grid, so every sequence belongs to exactly one node.
//! The grid may be shifted, so that a set with a known start needs one node less. No node is empty.
//! The encoding is that of a balanced tree, which upstream rebuilds from it; this set keeps its
//! nodes in a sorted map.

mod encoding;

pub use encoding::{DecodeError, NODE_ENCODED_LEN};

use crate::base::long_step;
use std::collections::BTreeMap;
use std::fmt;

/// Sequences in a node.
pub const NODE_BITS: u64 = 2048;
const WORDS: usize = (NODE_BITS / 64) as usize;

/// The bits of a node, lowest sequence first.
type Bits = [u64; WORDS];

/// A set of sequence numbers. Dense ranges take 1.125 bits per sequence.
#[derive(Clone, Default)]
pub struct SeqSet {
    /// Nodes by their place on the grid. The first sequence of a node is `place * NODE_BITS +
    /// shift`.
    nodes: BTreeMap<u64, Box<Bits>>,
    /// Where the grid begins, less than [`NODE_BITS`]. No member is lower.
    shift: u64,
    len: u64,
}

impl SeqSet {
    /// An empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty set whose first node begins at `min`, the expected lowest sequence. Lower sequences
    /// may still be inserted.
    pub fn starting_at(min: u64) -> Self {
        Self { shift: min % NODE_BITS, ..Self::default() }
    }

    /// Number of sequences.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of nodes. Memory and the length of the encoding are proportional to it.
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// Adds `seq`; returns false if it was there already.
    pub fn insert(&mut self, seq: u64) -> bool {
        if seq < self.shift {
            self.realign();
        }
        let (place, word, bit) = self.locate(seq);
        let bits = self.nodes.entry(place).or_insert_with(|| Box::new([0; WORDS]));
        let new = bits[word] & bit == 0;
        bits[word] |= bit;
        self.len += u64::from(new);
        new
    }

    /// Adds the sequences from `first` to `last`, a word at a time.
    pub fn insert_range(&mut self, mut first: u64, last: u64) {
        if first < self.shift && first <= last {
            self.realign();
        }
        while first <= last {
            let (place, word, bit) = self.locate(first);
            let more = (last - first).min(u64::from(bit.leading_zeros()));
            let mask = (u64::MAX >> (63 - more)) * bit;
            let bits = self.nodes.entry(place).or_insert_with(|| Box::new([0; WORDS]));
            self.len += u64::from((mask & !bits[word]).count_ones());
            bits[word] |= mask;
            long_step::count(1);
            let Some(next) = (first + more).checked_add(1) else { return };
            first = next;
        }
    }

    /// The runs of sequences in ascending order, each as its first and last. Runs may touch.
    pub fn runs(&self) -> impl Iterator<Item = (u64, u64)> {
        self.words().flat_map(|(base, mut word)| {
            std::iter::from_fn(move || {
                let start = (word != 0).then(|| word.trailing_zeros())?;
                let end = start + (word >> start).trailing_ones();
                word &= u64::MAX.checked_shl(end).unwrap_or(0);
                Some((base + u64::from(start), base + u64::from(end - 1)))
            })
        })
    }

    /// Whether `seq` is in the set.
    pub fn contains(&self, seq: u64) -> bool {
        if seq < self.shift {
            return false;
        }
        let (place, word, bit) = self.locate(seq);
        self.nodes.get(&place).is_some_and(|bits| bits[word] & bit != 0)
    }

    /// Removes `seq`; returns whether it was there.
    pub fn remove(&mut self, seq: u64) -> bool {
        if seq < self.shift {
            return false;
        }
        let (place, word, bit) = self.locate(seq);
        let Some(bits) = self.nodes.get_mut(&place) else { return false };
        if bits[word] & bit == 0 {
            return false;
        }
        bits[word] &= !bit;
        self.len -= 1;
        if bits.iter().all(|word| *word == 0) {
            self.nodes.remove(&place);
        }
        true
    }

    /// Removes all sequences below `end`.
    pub fn remove_below(&mut self, end: u64) {
        if end <= self.shift {
            return;
        }
        let (last, word, bit) = self.locate(end);
        let members =
            |words: &[u64]| words.iter().map(|it| u64::from(it.count_ones())).sum::<u64>();
        for (_, bits) in self.nodes.extract_if(..last, |_, _| true) {
            long_step::count(1);
            self.len -= members(&bits[..]);
        }
        let Some(bits) = self.nodes.get_mut(&last) else { return };
        self.len -= members(&bits[..word]) + members(&[bits[word] & (bit - 1)]);
        bits[..word].fill(0);
        bits[word] &= !(bit - 1);
        if bits.iter().all(|word| *word == 0) {
            self.nodes.remove(&last);
        }
    }

    /// Removes all sequences.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The lowest sequence.
    pub fn first(&self) -> Option<u64> {
        self.iter().next()
    }

    /// The highest sequence.
    pub fn last(&self) -> Option<u64> {
        let (place, bits) = self.nodes.last_key_value()?;
        let word = bits.iter().rposition(|word| *word != 0)?;
        Some(self.base(*place) + word as u64 * 64 + u64::from(63 - bits[word].leading_zeros()))
    }

    /// The sequences in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.words().flat_map(|(base, word)| ones(word).map(move |bit| base + bit))
    }

    /// The sequences from `start` on, in ascending order.
    pub fn iter_from(&self, start: u64) -> impl Iterator<Item = u64> {
        let place = start.saturating_sub(self.shift) / NODE_BITS;
        let words = self.nodes.range(place..).flat_map(|(place, bits)| self.words_of(*place, bits));
        words
            .flat_map(|(base, word)| ones(word).map(move |bit| base + bit))
            .skip_while(move |seq| *seq < start)
    }

    /// The first sequence from `seq` on that is not in the set, if there is one.
    pub fn absent_from(&self, mut seq: u64) -> Option<u64> {
        while seq >= self.shift {
            let (place, word, bit) = self.locate(seq);
            let Some(bits) = self.nodes.get(&place) else { break };
            let at = bit.trailing_zeros();
            let run = (bits[word] >> at).trailing_ones();
            seq = seq.checked_add(run.into())?;
            if at + run < 64 {
                break;
            }
            long_step::count(1);
        }
        Some(seq)
    }

    /// The last sequence up to `seq` that is not in the set, if there is one.
    pub fn absent_to(&self, mut seq: u64) -> Option<u64> {
        while seq >= self.shift {
            let (place, word, bit) = self.locate(seq);
            let Some(bits) = self.nodes.get(&place) else { break };
            let at = bit.trailing_zeros();
            let run = (bits[word] << (63 - at)).leading_ones();
            seq = seq.checked_sub(run.into())?;
            if run <= at {
                break;
            }
            long_step::count(1);
        }
        Some(seq)
    }

    /// Adds all sequences of `other`.
    pub fn union_with(&mut self, other: &SeqSet) {
        if self.shift != other.shift {
            self.extend(other.iter());
            return;
        }
        for (place, more) in &other.nodes {
            let bits = self.nodes.entry(*place).or_insert_with(|| Box::new([0; WORDS]));
            for (word, more) in bits.iter_mut().zip(more.iter()) {
                self.len += u64::from((*more & !*word).count_ones());
                *word |= more;
            }
        }
    }

    /// Place, word and bit of a sequence that is not below the shift.
    fn locate(&self, seq: u64) -> (u64, usize, u64) {
        let at = seq - self.shift;
        (at / NODE_BITS, (at % NODE_BITS / 64) as usize, 1 << (at % 64))
    }

    /// The first sequence of a node.
    fn base(&self, place: u64) -> u64 {
        place * NODE_BITS + self.shift
    }

    /// All words that have members, each with the sequence of its lowest bit.
    fn words(&self) -> impl Iterator<Item = (u64, u64)> {
        self.nodes.iter().flat_map(|(place, bits)| self.words_of(*place, bits))
    }

    fn words_of(&self, place: u64, bits: &Bits) -> impl Iterator<Item = (u64, u64)> {
        long_step::count(WORDS);
        let base = self.base(place);
        let words = (0..).zip(bits.iter()).filter(|(_, word)| **word != 0);
        words.map(move |(at, word)| (base + at * 64, *word))
    }

    /// Moves the grid back to 0, to make room for a sequence below the shift.
    fn realign(&mut self) {
        *self = self.iter().collect();
    }
}

/// The positions of the set bits.
fn ones(mut word: u64) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        let bit = (word != 0).then(|| u64::from(word.trailing_zeros()))?;
        word &= word - 1;
        Some(bit)
    })
}

/// Sets are equal if they have the same members, whatever their grids.
impl PartialEq for SeqSet {
    fn eq(&self, other: &Self) -> bool {
        if self.shift == other.shift {
            return self.len == other.len && self.nodes == other.nodes;
        }
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for SeqSet {}

impl Extend<u64> for SeqSet {
    fn extend<I: IntoIterator<Item = u64>>(&mut self, seqs: I) {
        for seq in seqs {
            self.insert(seq);
        }
    }
}

impl FromIterator<u64> for SeqSet {
    fn from_iter<I: IntoIterator<Item = u64>>(seqs: I) -> Self {
        let mut set = Self::default();
        set.extend(seqs);
        set
    }
}

impl fmt::Debug for SeqSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
