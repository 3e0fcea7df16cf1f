//! `index.db` holds the state of a stream at the time when it was last written.
//!
//! ```text
//! 11, version (1 to 4)
//! uvarint messages, bytes, first sequence; varint first time
//! uvarint last sequence; varint last time
//! uvarint subjects, for each:
//!     uvarint length, subject, uvarint messages, first block,
//!     last block (version 4, or with more than one message)
//! uvarint blocks, for each:
//!     uvarint number, bytes, first sequence; varint first time since the stream's first;
//!     uvarint last sequence; varint last time since the stream's first; uvarint deleted,
//!     messages with a time to live (version 2), schedules (version 3);
//!     a sequence set if any are deleted
//! uvarint number of the last block, hash of its last record (8 bytes)
//! ```
//!
//! In an encrypted store, all of it is sealed. The last 8 bytes are the hash of everything before
//! them as it is on disk.
//!
//! Go: server/filestore.go _writeFullState, recoverFullState.

use super::crypt::{AssetKey, CryptError};
use super::hash::{HASH_LEN, KeyedHash};
use super::state::{BlockState, Totals};
use super::subjects::{SubjectState, Subjects};
use crate::base::codec::{Cursor, put_bytes, put_uvarint, put_varint};
use crate::ds::seq_set::SeqSet;

const MAGIC: u8 = 11;
pub(super) const VERSION: u8 = 4;
/// Length of the shortest file, bytes.
const LEN_MIN: usize = 32;

/// The state of a stream in `index.db`.
#[derive(Clone, Debug, Default)]
pub struct Index {
    /// The totals of the stream.
    pub totals: Totals,
    /// The stream's subjects.
    pub subjects: Subjects,
    /// The stream's blocks, ascending.
    pub blocks: Vec<BlockState>,
    /// Number of the block that was written last.
    pub last_block: u32,
    /// Hash of the last record in that block.
    pub last_hash: [u8; HASH_LEN],
}

/// Why bytes are not an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The file is too short.
    #[error("{0} bytes are too few for an index")]
    TooShort(usize),
    /// The file does not match its hash.
    #[error("checksum mismatch")]
    Hash,
    /// The file cannot be decrypted.
    #[error(transparent)]
    Crypt(#[from] CryptError),
    /// The magic byte is wrong, or the version is unknown.
    #[error("unknown format {0}, version {1}")]
    Version(u8, u8),
    /// The file ends too early, or holds impossible values.
    #[error("corrupt")]
    Corrupt,
    /// The stream's totals differ from the sum of its blocks.
    #[error("totals and blocks disagree")]
    Inconsistent,
}

impl Index {
    /// Decodes a file. `hash` is keyed by the stream's name; `key` is the stream's, if it is
    /// encrypted.
    ///
    /// # Errors
    ///
    /// If the file is not a valid index. Counts are checked against the available bytes.
    pub fn decode(
        file: &[u8],
        hash: &KeyedHash,
        key: Option<&AssetKey>,
    ) -> Result<Self, IndexError> {
        let (content, sum) = file
            .split_last_chunk::<HASH_LEN>()
            .filter(|_| file.len() >= LEN_MIN)
            .ok_or(IndexError::TooShort(file.len()))?;
        if hash.sum(&[content]) != *sum {
            return Err(IndexError::Hash);
        }
        let opened = key.map(|key| key.unseal(content)).transpose()?;
        let content = opened.as_deref().unwrap_or(content);
        let mut cursor = Cursor::new(content);
        let [magic, version] = cursor.array().ok_or(IndexError::Corrupt)?;
        if magic != MAGIC || !(1..=VERSION).contains(&version) {
            return Err(IndexError::Version(magic, version));
        }
        let index = body(version, &mut cursor).ok_or(IndexError::Corrupt)?;
        if index.is_consistent() { Ok(index) } else { Err(IndexError::Inconsistent) }
    }

    /// Appends the index's content; see [`encode`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        let Self { totals, subjects, blocks, last_block, last_hash } = self;
        encode(out, totals, subjects, blocks, *last_block, *last_hash);
    }

    /// The block with this number.
    pub fn block(&self, index: u32) -> Option<&BlockState> {
        let at = self.blocks.binary_search_by_key(&index, |block| block.index).ok()?;
        self.blocks.get(at)
    }

    /// Whether the stream had a message with this sequence.
    pub fn holds(&self, seq: u64) -> bool {
        let at = self.blocks.partition_point(|block| block.last_seq < seq);
        self.blocks.get(at).is_some_and(|block| block.holds(seq))
    }

    /// Whether a message with this sequence and time was removed before the index was written. A
    /// newer message may reuse an earlier sequence, so the time matters.
    pub fn knows_removed(&self, seq: u64, time_ns: i64) -> bool {
        let is_older = seq <= self.totals.last_seq && time_ns <= self.totals.last_ns;
        is_older && !self.holds(seq)
    }

    fn is_consistent(&self) -> bool {
        let sum = |of: fn(&BlockState) -> u64| {
            self.blocks.iter().map(of).try_fold(0_u64, u64::checked_add)
        };
        let first = self.blocks.iter().find(|block| block.first_ns != 0);
        let first = first.or(self.blocks.first()).map_or(0, |block| block.first_seq);
        let last = self.blocks.iter().map(|block| block.last_seq).max().unwrap_or(0);
        sum(|block| block.messages) == Some(self.totals.messages)
            && sum(|block| block.bytes) == Some(self.totals.bytes)
            && last == self.totals.last_seq
            && (first <= 1 || first == self.totals.first_seq)
    }
}

/// The numbers of messages and of blocks that the content of an index claims. They bound the memory
/// that decoding takes.
pub(super) fn claims(content: &[u8]) -> Option<(u64, u64)> {
    let mut cursor = Cursor::new(content);
    let [_, version] = cursor.array()?;
    let messages = totals(&mut cursor)?.messages;
    // Decoding may stop at the subjects, too, and then takes nothing for blocks.
    let mut blocks = || {
        (0..cursor.uvarint()?).try_for_each(|_| subject(version, &mut cursor).map(drop))?;
        cursor.uvarint()
    };
    Some((messages, blocks().unwrap_or(0)))
}

/// Appends the content of an index. The caller seals it with the stream's key if the store is
/// encrypted, and appends its hash.
pub fn encode(
    out: &mut Vec<u8>,
    totals: &Totals,
    subjects: &Subjects,
    blocks: &[BlockState],
    last_block: u32,
    last_hash: [u8; HASH_LEN],
) {
    out.extend_from_slice(&[MAGIC, VERSION]);
    put_uvarint(out, totals.messages);
    put_uvarint(out, totals.bytes);
    put_uvarint(out, totals.first_seq);
    put_varint(out, totals.first_ns);
    put_uvarint(out, totals.last_seq);
    put_varint(out, totals.last_ns);
    put_uvarint(out, subjects.len() as u64);
    for (subject, state) in subjects.iter() {
        put_bytes(out, subject);
        put_uvarint(out, state.messages);
        put_uvarint(out, state.first_block.into());
        put_uvarint(out, state.last_block.into());
    }
    put_uvarint(out, blocks.len() as u64);
    for block in blocks {
        put_block(out, block, totals.first_ns);
    }
    put_uvarint(out, last_block.into());
    out.extend_from_slice(&last_hash);
}

pub(super) fn put_block(out: &mut Vec<u8>, block: &BlockState, base_ns: i64) {
    put_uvarint(out, block.index.into());
    put_uvarint(out, block.bytes);
    put_uvarint(out, block.first_seq);
    put_varint(out, block.first_ns.wrapping_sub(base_ns));
    put_uvarint(out, block.last_seq);
    put_varint(out, block.last_ns.wrapping_sub(base_ns));
    put_uvarint(out, block.deleted.len());
    put_uvarint(out, block.ttls);
    put_uvarint(out, block.schedules);
    if !block.deleted.is_empty() {
        block.deleted.to_set().encode(out);
    }
}

/// How many subjects or blocks an index may list beyond its messages, and still be read.
const STALE_ENTRIES_MAX: u64 = 4096;

fn totals(cursor: &mut Cursor<'_>) -> Option<Totals> {
    Some(Totals {
        messages: cursor.uvarint()?,
        bytes: cursor.uvarint()?,
        first_seq: cursor.uvarint()?,
        first_ns: cursor.varint()?,
        last_seq: cursor.uvarint()?,
        last_ns: cursor.varint()?,
    })
}

/// Reads the entry of a subject. An empty subject has no state.
fn subject<'a>(version: u8, cursor: &mut Cursor<'a>) -> Option<(&'a [u8], SubjectState)> {
    let subject = cursor.prefixed()?;
    if subject.is_empty() {
        return Some((subject, SubjectState::default()));
    }
    let (messages, first_block) = (cursor.uvarint()?, u32::try_from(cursor.uvarint()?).ok()?);
    let last_block = match version {
        ..=3 if messages <= 1 => first_block,
        _ => u32::try_from(cursor.uvarint()?).ok()?,
    };
    Some((subject, SubjectState { messages, first_block, last_block, ..Default::default() }))
}

fn body(version: u8, cursor: &mut Cursor<'_>) -> Option<Index> {
    let totals = totals(cursor)?;
    // Each subject and block has a message. They take far more memory than bytes of the index, so
    // an archive's index must not list more than its messages, which are checked, account for.
    let listed_max = totals.messages.saturating_add(STALE_ENTRIES_MAX);
    let count = cursor.uvarint().filter(|count| *count <= listed_max)?;
    // An entry takes at least three bytes.
    let room = usize::try_from(count).ok()?.min(cursor.rest().len() / 3);
    let mut subjects = Subjects::with_capacity(room, cursor.rest().len() - 3 * room);
    for _ in 0..count {
        let (name, state) = subject(version, cursor)?;
        if !name.is_empty() {
            subjects.insert_unique(name, state);
        }
    }
    let count = cursor.uvarint()?;
    let mut blocks = Vec::new();
    let mut gaps_max = totals.messages;
    for i in 1..=count {
        // A message follows every gap but a block's last one.
        gaps_max = gaps_max.saturating_add(1);
        let block = block(version, cursor, totals.first_ns, gaps_max)?;
        gaps_max -= block.deleted.ranges().len() as u64;
        // Upstream keeps empty blocks only if they are the last.
        if block.messages > 0 || i == count {
            blocks.push(block);
        }
        if blocks.len() as u64 > listed_max {
            return None;
        }
    }
    let last_block = u32::try_from(cursor.uvarint()?).ok()?;
    let last_hash = cursor.array()?;
    let ascending = blocks.is_sorted_by(|a, b| a.index < b.index && a.last_seq < b.first_seq);
    ascending.then_some(Index { totals, subjects, blocks, last_block, last_hash })
}

pub(super) fn block(
    version: u8,
    cursor: &mut Cursor<'_>,
    base_ns: i64,
    gaps_max: u64,
) -> Option<BlockState> {
    let mut block = BlockState {
        index: u32::try_from(cursor.uvarint()?).ok()?,
        bytes: cursor.uvarint()?,
        first_seq: cursor.uvarint()?,
        first_ns: cursor.varint()?.wrapping_add(base_ns),
        last_seq: cursor.uvarint()?,
        last_ns: cursor.varint()?.wrapping_add(base_ns),
        ..BlockState::default()
    };
    let deleted = cursor.uvarint()?;
    if version >= 2 {
        block.ttls = cursor.uvarint()?;
    }
    if version >= 3 {
        block.schedules = cursor.uvarint()?;
    }
    let span = block.last_seq.checked_add(1)?.checked_sub(block.first_seq)?;
    block.messages = span.saturating_sub(deleted);
    if deleted > 0 {
        let (set, len) = SeqSet::decode(cursor.rest()).ok()?;
        cursor.bytes(len)?;
        for (first, last) in set.runs() {
            block.deleted.push(first, last);
            if block.deleted.ranges().len() as u64 > gaps_max {
                return None;
            }
        }
        let ranges = block.deleted.ranges();
        let inside = |seq: &(u64, u64)| block.first_seq <= seq.0 && seq.1 <= block.last_seq;
        if block.deleted.len() != deleted || !ranges.iter().all(inside) {
            return None;
        }
    }
    Some(block)
}
