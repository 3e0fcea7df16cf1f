//! The records of a segment. Numbers are little-endian.
//!
//! ```text
//! "WL"  kind u8  encrypted u8  length u32  CRC-32C of the body u32  log u64  number u64  hash [8]  body
//! ```
//!
//! The hash covers the header and its offset, under a key that only the segment's name gives. So a
//! search for the next record after damage never finds one that a client has put into a message.

use super::LogId;
use crate::base::codec::Cursor;
use crate::base::sorted::SortedSet;
use crate::store::file::hash::{HASH_LEN, KeyedHash};

/// The length of a record without its body.
pub const HEADER_LEN: usize = 36;
const MAGIC: [u8; 2] = *b"WL";

/// What a record means, and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The first record of a segment. The number is the format, the body a key file or empty.
    Begin,
    /// The last record of a segment, written once the next segment exists durably.
    End,
    /// A [`Mark`].
    Mark,
    /// The log's entry with this index.
    Entry,
    /// The log's value in this slot.
    Value,
    /// Removes the log's entries after this index.
    Truncate,
    /// Removes the log's entries up to this index.
    Trim,
    /// Removes the log.
    Delete,
}

/// A place among all segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub segment: u32,
    pub offset: u64,
}

/// What a record does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    pub kind: Kind,
    pub log: LogId,
    pub number: u64,
}

impl Operation {
    /// An operation that concerns no log.
    pub fn general(kind: Kind, number: u64) -> Self {
        Self { kind, log: LogId(0), number }
    }

    /// Whether it changes a log.
    pub fn has_log(&self) -> bool {
        !matches!(self.kind, Kind::Begin | Kind::End | Kind::Mark)
    }
}

/// The part of a record before its body.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub operation: Operation,
    pub is_encrypted: bool,
    pub len: u32,
    pub checksum: u32,
}

impl Header {
    pub fn encode(&self, hash: &KeyedHash, offset: u64) -> [u8; HEADER_LEN] {
        let Operation { kind, log, number } = self.operation;
        let mut out = [0; HEADER_LEN];
        out[..4].copy_from_slice(&[MAGIC[0], MAGIC[1], kind as u8, self.is_encrypted.into()]);
        out[4..8].copy_from_slice(&self.len.to_le_bytes());
        out[8..12].copy_from_slice(&self.checksum.to_le_bytes());
        out[12..20].copy_from_slice(&log.0.to_le_bytes());
        out[20..28].copy_from_slice(&number.to_le_bytes());
        out[28..].copy_from_slice(&offset.to_le_bytes());
        let sum = hash.sum(&[&out]);
        out[28..].copy_from_slice(&sum);
        out
    }

    /// `None` unless `bytes` begin with a header that was written at this offset.
    pub fn decode(bytes: &[u8], hash: &KeyedHash, offset: u64) -> Option<Self> {
        use Kind::{Begin, Delete, End, Entry, Mark, Trim, Truncate, Value};
        let (fields, sum) = bytes.get(..HEADER_LEN)?.split_last_chunk::<HASH_LEN>()?;
        let mut cursor = Cursor::new(fields.strip_prefix(&MAGIC)?);
        let kinds = [Begin, End, Mark, Entry, Value, Truncate, Trim, Delete];
        let kind = *kinds.get(usize::from(cursor.u8()?))?;
        let (is_encrypted, len, checksum) = (cursor.u8()? != 0, cursor.u32()?, cursor.u32()?);
        let operation = Operation { kind, log: LogId(cursor.u64()?), number: cursor.u64()? };
        let is_sound = hash.sum(&[fields, &offset.to_le_bytes()]) == *sum;
        is_sound.then_some(Self { operation, is_encrypted, len, checksum })
    }
}

/// Follows each sync. It lets recovery tell a torn end from damage, and whose records are lost.
#[derive(Clone, Debug, Default)]
pub struct Mark {
    /// The machine's boot id.
    pub boot: Option<[u8; 16]>,
    /// Whether entries are synced before they are acknowledged.
    pub always_synced: bool,
    /// Segments before this one are retired, even if their files are still there.
    pub first_segment: u32,
    /// Everything before this was synced.
    pub synced: Position,
    /// The end of the previous mark.
    pub since: Position,
    /// The logs with records since then.
    pub writers: SortedSet<LogId>,
}

impl Mark {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.boot.unwrap_or_default().to_vec();
        out.push(self.always_synced.into());
        out.extend(self.first_segment.to_le_bytes());
        for position in [self.synced, self.since] {
            out.extend(position.segment.to_le_bytes());
            out.extend(position.offset.to_le_bytes());
        }
        out.extend(self.writers.iter().flat_map(|log| log.0.to_le_bytes()));
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let boot = Some(cursor.array()?).filter(|boot| *boot != [0; 16]);
        let (always_synced, first_segment) = (cursor.u8()? != 0, cursor.u32()?);
        let mut position = || Some(Position { segment: cursor.u32()?, offset: cursor.u64()? });
        let (synced, since) = (position()?, position()?);
        let writers = std::iter::from_fn(|| cursor.u64().map(LogId)).collect();
        Some(Self { boot, always_synced, first_segment, synced, since, writers })
    }
}
