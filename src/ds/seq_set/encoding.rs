//! Encodes and decodes a set.
//!
//! ```text
//! 22, version, u32 nodes, u32 sequences,
//! per node: u64 first sequence, 32 (version 1: 64) words of 64 bits, u16 height
//! ```
//!
//! All numbers are little-endian. Upstream inserts the nodes into a search tree in the order in
//! which they are written, and trusts their heights. They must therefore be those of a balanced
//! tree, with every node before its children.

use super::{NODE_BITS, SeqSet, WORDS, ones};
use crate::base::codec::Cursor;

const MAGIC: u8 = 22;
const VERSION: u8 = 2;
/// Words in a node of version 1.
const WORDS_V1: usize = 64;
const HEADER_LEN: usize = 2 + 4 + 4;
/// Length of an encoded node in the version that this module writes.
pub const NODE_ENCODED_LEN: usize = node_len(WORDS);

const fn node_len(words: usize) -> usize {
    8 + words * 8 + 2
}

/// Why bytes are not a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a set, or only part of one.
    #[error("ss: bad encoding")]
    Encoding,
    /// The version is unknown.
    #[error("ss: bad version")]
    Version(u8),
}

impl SeqSet {
    /// Number of bytes that [`SeqSet::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        HEADER_LEN + self.nodes.len() * NODE_ENCODED_LEN
    }

    /// Appends the encoded set.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_len());
        out.extend_from_slice(&[MAGIC, VERSION]);
        // Both numbers fit, because a larger set fits neither into memory nor into a stream.
        out.extend_from_slice(&(self.nodes.len() as u32).to_le_bytes());
        out.extend_from_slice(&(self.len as u32).to_le_bytes());
        let nodes: Vec<_> = self.nodes.iter().collect();
        // Subtrees that are still to be written, the next one last. Each tree is split in the
        // middle, so the halves differ by at most one node, and their heights by at most one.
        let mut trees = vec![&nodes[..]];
        while let Some(tree) = trees.pop() {
            let (left, [(place, bits), right @ ..]) = tree.split_at(tree.len() / 2) else {
                continue;
            };
            out.extend_from_slice(&self.base(**place).to_le_bytes());
            for word in bits.iter() {
                out.extend_from_slice(&word.to_le_bytes());
            }
            out.extend_from_slice(&height(tree.len()).to_le_bytes());
            trees.extend([right, left]);
        }
    }

    /// Decodes the set at the start of `bytes`; also returns its length.
    ///
    /// # Errors
    /// If the bytes do not start with a valid set. Counts are checked against the available bytes
    /// before anything is allocated.
    pub fn decode(bytes: &[u8]) -> Result<(SeqSet, usize), DecodeError> {
        let mut cursor = Cursor::new(bytes);
        let set = match (cursor.u8(), cursor.u8()) {
            // Input shorter than a header is invalid in every version.
            _ if bytes.len() < HEADER_LEN => None,
            (Some(MAGIC), Some(1)) => decode_nodes::<WORDS_V1>(&mut cursor)
                .filter(|(set, size)| set.len == u64::from(*size)),
            (Some(MAGIC), Some(VERSION)) => decode_nodes::<WORDS>(&mut cursor),
            (Some(MAGIC), Some(version)) => return Err(DecodeError::Version(version)),
            _ => None,
        };
        let (set, _) = set.ok_or(DecodeError::Encoding)?;
        Ok((set, bytes.len() - cursor.rest().len()))
    }
}

/// The height of the tree that [`SeqSet::encode`] writes for this many nodes.
fn height(nodes: usize) -> u16 {
    (usize::BITS - nodes.leading_zeros()) as u16
}

/// Decodes the set; also returns the number of members that it claims. Upstream counts a sequence
/// twice when nodes overlap, so callers use the real number.
fn decode_nodes<const N: usize>(cursor: &mut Cursor<'_>) -> Option<(SeqSet, u32)> {
    let (nodes, size) = (cursor.u32()?, cursor.u32()?);
    if usize::try_from(nodes).ok()? > cursor.rest().len() / node_len(N) {
        return None;
    }
    let mut set = SeqSet::new();
    for n in 0..nodes {
        let base = cursor.u64()?;
        if n == 0 {
            set = SeqSet::starting_at(base);
        }
        for at in 0..N as u64 {
            let word = cursor.u64()?;
            if word != 0 {
                set.insert_word(base.checked_add(at * 64)?, word)?;
            }
        }
        cursor.u16()?;
    }
    Some((set, size))
}

impl SeqSet {
    /// Inserts up to 64 sequences from `first` on; `None` if one of them exceeds 64 bits.
    fn insert_word(&mut self, first: u64, word: u64) -> Option<()> {
        first.checked_add(u64::from(63 - word.leading_zeros()))?;
        if first >= self.shift && (first - self.shift).is_multiple_of(64) {
            let (place, at, _) = self.locate(first);
            let bits = self.nodes.entry(place).or_insert_with(|| Box::new([0; WORDS]));
            self.len += u64::from((word & !bits[at]).count_ones());
            bits[at] |= word;
        } else {
            self.extend(ones(word).map(|bit| first + bit));
        }
        Some(())
    }
}

const _: () = assert!(WORDS as u64 * 64 == NODE_BITS);
