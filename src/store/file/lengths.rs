//! Checksums for the lengths of a record's subject and headers, which its own hash leaves out.
//!
//! `lengths.db` has three sums for each block, over the records of its messages up to a sequence: of their
//! hashes, of their lengths, and of each hash times its lengths. The first tells whether the sums are for these
//! records at all, so upstream may change the blocks, and a crash may leave an old file. The other two show
//! damage, and which record has it.
//!
//! Whoever reads a whole block compares it. The reader of one message does so only if that looks odd.
//!
//! ```text
//! (u32 block | u64 last sequence | u64 hashes | u64 lengths | u64 products)*, sealed like meta.inf | hash
//! ```

use super::crypt::AssetKey;
use super::files::{self, FileError};
use super::hash::{HASH_LEN, KeyedHash};
use super::layout;
use super::record::{Kind, Record};
use crate::base::codec::Cursor;
use crate::base::fs::Fs;
use crate::base::sorted::SortedMap;
use std::path::Path;

/// The sums of a block. All wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LengthSums {
    /// They cover the messages up to this one.
    pub last_seq: u64,
    hashes: u64,
    lengths: u64,
    products: u64,
}

/// The sums of a stream's blocks, by their numbers.
pub(super) type LengthTable = SortedMap<u32, LengthSums>;

/// The records of messages with their offsets, up to the first whose lengths are impossible.
fn messages(records: &[u8]) -> impl Iterator<Item = (usize, Record<'_>)> {
    let mut end = 0;
    let next = move || {
        let (at, record) = (end, Record::decode_unverified(&records[end..]).ok()?);
        end += record.len;
        Some((at, record))
    };
    std::iter::from_fn(next).filter(|(_, record)| record.kind == Kind::Message)
}

impl LengthSums {
    /// Those of a block that ends at `last_seq`.
    pub fn of(records: &[u8], last_seq: u64) -> Self {
        let mut sums = Self { last_seq, ..Self::default() };
        for (_, record) in messages(records).filter(|(_, record)| record.seq <= last_seq) {
            sums.add(record.hash, record.subject.len(), record.headers.len());
        }
        sums
    }

    /// Adds a record.
    pub fn add(&mut self, hash: [u8; HASH_LEN], subject_len: usize, headers_len: usize) {
        let (hash, lengths) =
            (u64::from_le_bytes(hash), (headers_len as u64) << 16 | subject_len as u64);
        self.hashes = self.hashes.wrapping_add(hash);
        self.lengths = self.lengths.wrapping_add(lengths);
        self.products = self.products.wrapping_add(hash.wrapping_mul(lengths));
    }

    /// Takes a record out.
    pub fn remove(&mut self, record: &Record<'_>) {
        let mut own = Self::default();
        own.add(record.hash, record.subject.len(), record.headers.len());
        self.hashes = self.hashes.wrapping_sub(own.hashes);
        self.lengths = self.lengths.wrapping_sub(own.lengths);
        self.products = self.products.wrapping_sub(own.products);
    }

    /// Whether they cover a record with a subject or headers. A Raft log has none.
    pub fn cover_any(&self) -> bool {
        self.lengths != 0
    }

    /// The sequences of the records with wrong lengths. If there are several, the sums cannot tell which,
    /// and only those are named whose headers show it.
    pub fn find_damage(&self, records: &[u8]) -> Vec<u64> {
        let found = Self::of(records, self.last_seq);
        if found == *self || found.hashes != self.hashes {
            return Vec::new();
        }
        let by = found.lengths.wrapping_sub(self.lengths);
        let explains = |record: &Record<'_>| {
            u64::from_le_bytes(record.hash).wrapping_mul(by)
                == found.products.wrapping_sub(self.products)
        };
        let all = || messages(records).map(|(_, record)| record);
        match all().find(explains) {
            Some(record) => vec![record.seq],
            None => all().filter(has_odd_headers).map(|record| record.seq).collect(),
        }
    }

    /// Has the damaged ones among `records` fail their own hash, so that all readers refuse them.
    pub fn expose_damage(&self, records: &mut [u8]) {
        let damaged = self.find_damage(records);
        if damaged.is_empty() {
            return;
        }
        let bad =
            messages(records).filter(|(_, record)| damaged.binary_search(&record.seq).is_ok());
        for end in bad.map(|(at, record)| at + record.len).collect::<Vec<_>>() {
            records[end - 1] ^= 0xff;
        }
    }
}

/// Whether its headers lack their empty line. A client may have sent them so.
pub(super) fn has_odd_headers(record: &Record<'_>) -> bool {
    !record.headers.is_empty() && !record.headers.ends_with(b"\r\n\r\n")
}

/// The content of the file; `None` if no record has a subject or headers, as in a Raft log.
pub(super) fn encode(
    blocks: impl Iterator<Item = (u32, LengthSums)>,
    seal: impl FnOnce(Vec<u8>) -> Vec<u8>,
) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for (index, sums) in blocks.filter(|(_, sums)| sums.cover_any()) {
        body.extend_from_slice(&index.to_le_bytes());
        let numbers = [sums.last_seq, sums.hashes, sums.lengths, sums.products];
        body.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    }
    let mut file = seal(Some(body).filter(|body| !body.is_empty())?);
    let sum = KeyedHash::named(layout::LENGTHS).sum(&[&file]);
    file.extend_from_slice(&sum);
    Some(file)
}

/// Reads the file in a stream's folder. One that is missing, damaged or under another key covers nothing.
pub(super) fn read(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&AssetKey>,
) -> Result<LengthTable, FileError> {
    let file = files::read_if_there(fs, &dir.join(layout::LENGTHS))?.unwrap_or_default();
    let content = || {
        let (body, sum) = file.split_last_chunk()?;
        (*sum == KeyedHash::named(layout::LENGTHS).sum(&[body])).then_some(())?;
        key.map_or_else(|| Some(body.to_vec()), |key| key.unseal(body).ok())
    };
    let content = content().unwrap_or_default();
    let mut cursor = Cursor::new(&content);
    let next = || {
        let (index, last_seq, hashes) = (cursor.u32()?, cursor.u64()?, cursor.u64()?);
        Some((
            index,
            LengthSums { last_seq, hashes, lengths: cursor.u64()?, products: cursor.u64()? },
        ))
    };
    Ok(std::iter::from_fn(next).collect())
}
