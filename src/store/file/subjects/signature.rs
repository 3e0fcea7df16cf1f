//! A Bloom filter of the tokens in a chunk of names, so that a search can skip most chunks.

use crate::wire::subject::{FULL_WILDCARD, WILDCARD, tokens};
use smallvec::SmallVec;

/// The names that share a signature.
pub(super) const CHUNK_LEN: usize = 512;
/// Four bytes for each name. If each has one token of its own, about one chunk in 500 is searched in vain.
const WORDS: usize = CHUNK_LEN / 2;

/// The tokens of [`CHUNK_LEN`] names, each with its position.
#[derive(Clone, Debug)]
pub(super) struct Signature([u64; WORDS]);

/// The literal tokens of a pattern, as [`bits`].
pub(super) struct Probe(SmallVec<[(usize, u64); 4]>);

impl Signature {
    pub(super) fn new<'n>(names: impl Iterator<Item = &'n [u8]>) -> Self {
        let mut words = [0; WORDS];
        for name in names {
            tokens(name).enumerate().map(bits).for_each(|(word, mask)| words[word] |= mask);
        }
        Self(words)
    }

    /// False if no name matches the pattern.
    pub(super) fn may_match(&self, probe: &Probe) -> bool {
        // The last token is mostly the rarest.
        probe.0.iter().rev().all(|(word, mask)| self.0[*word] & mask == *mask)
    }
}

impl Probe {
    pub(super) fn new(pattern: &[u8]) -> Self {
        let all = tokens(pattern).enumerate();
        Self(all.filter(|(_, it)| !matches!(it, [WILDCARD | FULL_WILDCARD])).map(bits).collect())
    }
}

/// The word and the four bits of a token. The hash has no seed, so that every run sorts at the same
/// moment. Colliding tokens only cost the search of their chunks.
fn bits((position, token): (usize, &[u8])) -> (usize, u64) {
    let mix = |hash: u64, word: u64| {
        let wide = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        (wide >> 64) as u64 ^ wide as u64
    };
    let (words, rest) = token.as_chunks();
    let hash = words.iter().copied().map(u64::from_le_bytes).fold((position as u64) << 56, mix);
    let hash = mix(mix(hash, rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))), 1);
    let mask = (0..4).fold(0, |mask, nth| mask | 1 << ((hash >> (6 * nth)) & 63));
    ((hash >> 32) as usize % WORDS, mask)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_absent_tokens_pass() {
        let names: Vec<_> = (0..CHUNK_LEN).map(|n| format!("S.{}.{n}", n % 100)).collect();
        let signature = Signature::new(names.iter().map(String::as_bytes));
        let passes = |n: usize| signature.may_match(&Probe::new(format!("S.*.{n}").as_bytes()));
        assert!((0..CHUNK_LEN).all(passes));
        assert!((10_000..20_000).filter(|n| passes(*n)).count() < 50);
    }
}
