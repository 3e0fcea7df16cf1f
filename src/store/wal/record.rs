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
/// The number of a [`Kind::Begin`] whose body is the [`Position`] at which the records of the earlier
/// segments end.
pub const RESUMES: u64 = 0;

/// The numbers of the first [`Kind::Begin`]: of a file that ends with its records, and of those in which old
/// bytes or zeros follow a [`Kind::Tail`].
pub const FORMAT: u64 = 1;
pub const FORMAT_REUSED: u64 = 2;
pub const FORMAT_FILLED: u64 = 3;

/// What a record means, and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The first record of a segment. The number is the format, the body a key file or empty. A start
    /// that keeps the earlier segments adds one with the number [`RESUMES`].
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
    /// Stands for the end of a file in which old bytes or zeros follow. Each write replaces it.
    Tail,
}

/// A place among all segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub segment: u32,
    pub offset: u64,
}

impl Position {
    pub fn encode(self) -> Vec<u8> {
        [&self.segment.to_le_bytes()[..], &self.offset.to_le_bytes()].concat()
    }

    pub fn decode(cursor: &mut Cursor<'_>) -> Option<Self> {
        Some(Self { segment: cursor.u32()?, offset: cursor.u64()? })
    }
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
        !matches!(self.kind, Kind::Begin | Kind::End | Kind::Mark | Kind::Tail)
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
    /// The [`Kind::Tail`] at this offset.
    pub fn tail(hash: &KeyedHash, offset: u64) -> [u8; HEADER_LEN] {
        let operation = Operation::general(Kind::Tail, 0);
        Self { operation, is_encrypted: false, len: 0, checksum: 0 }.encode(hash, offset)
    }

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
        use Kind::{Begin, Delete, End, Entry, Mark, Tail, Trim, Truncate, Value};
        let (fields, sum) = bytes.get(..HEADER_LEN)?.split_last_chunk::<HASH_LEN>()?;
        let mut cursor = Cursor::new(fields.strip_prefix(&MAGIC)?);
        let kinds = [Begin, End, Mark, Entry, Value, Truncate, Trim, Delete, Tail];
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
    /// See [`super::Options::boot`].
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
    /// The logs that are busy (`busy.rs`); `None` if any may be, unless `always_synced`.
    pub busy: Option<SortedSet<LogId>>,
}

impl Mark {
    /// The record's number and body. The busy logs follow the writers, and the number is one more than
    /// their count. So a release that knows none takes them for writers, which does no harm.
    pub fn encode(&self) -> (u64, Vec<u8>) {
        let mut out = self.boot.unwrap_or_default().to_vec();
        out.push(self.always_synced.into());
        out.extend(self.first_segment.to_le_bytes());
        out.extend([self.synced, self.since].into_iter().flat_map(Position::encode));
        for logs in [Some(&self.writers), self.busy.as_ref()].into_iter().flatten() {
            out.extend(logs.iter().flat_map(|log| log.0.to_le_bytes()));
        }
        (self.busy.as_ref().map_or(0, |busy| busy.len() as u64 + 1), out)
    }

    pub fn decode(number: u64, bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let boot = Some(cursor.array()?).filter(|boot| *boot != [0; 16]);
        let (always_synced, first_segment) = (cursor.u8()? != 0, cursor.u32()?);
        let (synced, since) = (Position::decode(&mut cursor)?, Position::decode(&mut cursor)?);
        let logs: Vec<_> = std::iter::from_fn(|| cursor.u64().map(LogId)).collect();
        let busy_len = usize::try_from(number.saturating_sub(1)).ok()?;
        let (writers, busy) = logs.split_at(logs.len().checked_sub(busy_len)?);
        let (writers, busy) = (writers.iter().copied().collect(), busy.iter().copied().collect());
        let busy = (number > 0).then_some(busy);
        Some(Self { boot, always_synced, first_segment, synced, since, writers, busy })
    }
}
