//! Checksums for the lengths of a record's subject and headers, which its own hash leaves out.
//!
//! There are three sums for each block, over the records of its messages up to a sequence: of their hashes, of
//! their lengths, and of each hash times its lengths. If one record's lengths are off by some amount, the products
//! are off by its hash times that amount, which names the record. Sums of other records name none, so upstream may
//! change the blocks, and a crash may leave old sums.
//!
//! To tell several damaged records apart, the last two sums are also kept for *cells*. Its hash puts a record into
//! one cell of each table. A record that is the only damaged one in any of its cells is found, and taking it out
//! of its other cells uncovers the next. That fails for about one pair in 500, and with more than a dozen.
//!
//! Whoever reads a whole block compares it. The reader of one message does so only if a flipped bit could
//! explain its lengths. From then on, and in a block that this process has begun, [`Parities`] check each read.
//!
//! `lengths.db` is written with the index. Only the stream's manifest has the cells, and it gets the sums before a
//! log drops its copy of a record.
//!
//! ```text
//! (u32 block | u64 last sequence | u64 hashes | u64 lengths | u64 products)*, sealed like meta.inf | hash
//! ```

use super::crypt::AssetKey;
use super::files::{self, FileError};
use super::hash::{HASH_LEN, KeyedHash};
use super::record::{HEADER_LEN, Header, Kind, Record};
use super::subjects::Subjects;
use super::{block, layout};
use crate::base::codec::Cursor;
use crate::base::fs::Fs;
use crate::base::sorted::SortedMap;
use crate::ds::seq_set::SeqSet;
use std::path::Path;

/// The number of tables, and of the cells in each.
const TABLES: (usize, usize) = (3, 8);

/// The sums of some records. Both wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cell {
    lengths: u64,
    products: u64,
}

/// The sums of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LengthSums {
    /// They cover the messages up to this one.
    pub last_seq: u64,
    hashes: u64,
    /// The first has all records. The tables follow.
    cells: [Cell; 1 + TABLES.0 * TABLES.1],
}

/// The cells that have the record with this hash.
fn cells_of(hash: u64) -> [usize; 1 + TABLES.0] {
    std::array::from_fn(|at| match at.checked_sub(1) {
        None => 0,
        Some(table) => 1 + table * TABLES.1 + (hash >> (8 * at)) as usize % TABLES.1,
    })
}

/// Both lengths of a record in one number, which is not 0, since a message has a subject.
fn packed(subject_len: usize, headers_len: usize) -> u64 {
    (headers_len as u64) << 16 | subject_len as u64
}

/// The sums of a stream's blocks, by their numbers.
pub(super) type LengthTable = SortedMap<u32, LengthSums>;

/// The sums that a manifest has, each sealed like `meta.inf`.
pub(super) type SealedSums = SortedMap<u32, Box<[u8]>>;

/// The records of messages, up to the first whose end is unknown.
fn messages(records: &[u8]) -> impl Iterator<Item = Record<'_>> {
    let mut end = 0;
    let next = move || {
        let rest = &records[end..];
        let record = Record::decode_unverified(rest).ok().or_else(|| outline(rest))?;
        end += record.len;
        Some(record)
    };
    std::iter::from_fn(next).filter(|record| record.kind == Kind::Message)
}

/// A record whose parts do not fit into it, without these. Its hash still counts, so that the sums apply to the others.
fn outline(bytes: &[u8]) -> Option<Record<'_>> {
    let Header { kind, seq, time_ns, len, .. } = Header::decode(bytes).ok()?;
    let hash = *bytes.get(..len)?.last_chunk()?;
    Some(Record { kind, seq, time_ns, subject: b"", headers: b"", payload: b"", len, hash })
}

impl LengthSums {
    /// Those of a block that ends at `last_seq`.
    pub fn of(records: &[u8], last_seq: u64) -> Self {
        Self::of_all(messages(records).filter(|record| record.seq <= last_seq), last_seq)
    }

    fn of_all<'a>(records: impl Iterator<Item = Record<'a>>, last_seq: u64) -> Self {
        let mut sums = Self { last_seq, ..Self::default() };
        records.for_each(|it| sums.add(it.hash, it.subject.len(), it.headers.len()));
        sums
    }

    /// The numbers that the file has. They change whenever any cell does.
    pub fn totals(&self) -> [u64; 4] {
        [self.last_seq, self.hashes, self.cells[0].lengths, self.cells[0].products]
    }

    /// The totals and the tables, as the manifest has them.
    pub fn encode(&self) -> Vec<u8> {
        let tables = self.cells[1..].iter().flat_map(|cell| [cell.lengths, cell.products]);
        self.totals().into_iter().chain(tables).flat_map(u64::to_le_bytes).collect()
    }

    /// Reads the sums with their first `cells`. The others stay empty, and then name no record.
    fn decode(cursor: &mut Cursor<'_>, cells: usize) -> Option<Self> {
        let mut sums = Self { last_seq: cursor.u64()?, hashes: cursor.u64()?, ..Self::default() };
        for cell in sums.cells.iter_mut().take(cells) {
            *cell = Cell { lengths: cursor.u64()?, products: cursor.u64()? };
        }
        Some(sums)
    }

    /// Adds a record.
    pub fn add(&mut self, hash: [u8; HASH_LEN], subject_len: usize, headers_len: usize) {
        let hash = u64::from_le_bytes(hash);
        self.hashes = self.hashes.wrapping_add(hash);
        self.add_to_cells(hash, packed(subject_len, headers_len));
    }

    /// Takes a record out.
    pub fn remove(&mut self, record: &Record<'_>) {
        let hash = u64::from_le_bytes(record.hash);
        self.hashes = self.hashes.wrapping_sub(hash);
        self.add_to_cells(hash, packed(record.subject.len(), record.headers.len()).wrapping_neg());
    }

    fn add_to_cells(&mut self, hash: u64, lengths: u64) {
        let product = hash.wrapping_mul(lengths);
        for at in cells_of(hash) {
            let cell = &mut self.cells[at];
            cell.lengths = cell.lengths.wrapping_add(lengths);
            cell.products = cell.products.wrapping_add(product);
        }
    }

    /// Whether they cover a record with a subject or headers. A Raft log has none.
    pub fn cover_any(&self) -> bool {
        self.cells[0].lengths != 0
    }

    /// By how much a record's lengths differ from those in `original`, if that explains all of one cell's difference.
    fn excess_of(&self, original: &Self, record: &Record<'_>) -> Option<u64> {
        let hash = u64::from_le_bytes(record.hash);
        cells_of(hash).into_iter().find_map(|at| {
            let (found, original) = (self.cells[at], original.cells[at]);
            let by = found.lengths.wrapping_sub(original.lengths);
            // A record that the original sums lack, or that is there twice, would have had no lengths, or negative ones.
            let lengths = packed(record.subject.len(), record.headers.len()).wrapping_sub(by);
            let is_damage = by != 0 && lengths.cast_signed() > 0;
            let explains = hash.wrapping_mul(by) == found.products.wrapping_sub(original.products);
            (is_damage && explains).then_some(by)
        })
    }

    /// The sequences of the records with wrong lengths, ascending. Of those that the cells cannot tell apart, only
    /// the ones are named whose headers show it.
    pub fn find_damage(&self, records: &[u8], hash: &KeyedHash) -> Vec<u64> {
        if Self::of(records, self.last_seq).totals() == self.totals() {
            return Vec::new();
        }
        let mut covered = Vec::new();
        let unreadable = block::scan(records, hash, |_, record| covered.push(record));
        // A record that fails its hash may still have that and its lengths, and then leaves its cells clear.
        covered.extend(unreadable.iter().flat_map(|it| messages(&records[it.from..it.until])));
        covered.retain(|record| record.kind == Kind::Message && record.seq <= self.last_seq);
        let (mut found, mut damaged) =
            (Self::of_all(covered.iter().copied(), self.last_seq), Vec::new());
        // Each record that is found clears a cell.
        for _ in 0..self.cells.len() {
            let next = covered.iter().find_map(|it| Some((it, found.excess_of(self, it)?)));
            let Some((record, by)) = next else { break };
            found.add_to_cells(u64::from_le_bytes(record.hash), by.wrapping_neg());
            damaged.push(record.seq);
        }
        // Without any damage, the sums are of other records.
        let applies = found.hashes == self.hashes || !unreadable.is_empty();
        if applies && found.totals() != self.totals() {
            let is_odd = |record: &&Record<'_>| has_odd_headers(record);
            damaged.extend(covered.iter().filter(is_odd).map(|record| record.seq));
        }
        damaged.sort_unstable();
        damaged.dedup();
        damaged
    }

    /// Has the damaged ones among `records` fail their own hash, so that all readers refuse them.
    pub fn expose_damage(&self, records: &mut [u8], hash: &KeyedHash) {
        let (damaged, mut ends) = (self.find_damage(records, hash), Vec::new());
        if !damaged.is_empty() {
            block::scan(records, hash, |at, record| {
                let is_damaged =
                    record.kind == Kind::Message && damaged.binary_search(&record.seq).is_ok();
                ends.extend(is_damaged.then_some(at + record.len));
            });
        }
        ends.into_iter().for_each(|end| records[end - 1] ^= 0xff);
    }
}

/// Whether its headers lack their empty line. A client may have sent them so.
fn has_odd_headers(record: &Record<'_>) -> bool {
    !record.headers.is_empty() && !record.headers.ends_with(b"\r\n\r\n")
}

/// Whether the record at the start of `bytes` may have had other lengths: it is not like the stream's
/// messages, or would also be with one bit flipped.
pub(super) fn is_suspect(bytes: &[u8], record: &Record<'_>, subjects: &Subjects) -> bool {
    let body = &bytes[HEADER_LEN..record.len - HASH_LEN];
    let flipped = |len: usize, max: usize| {
        (0..usize::BITS - max.leading_zeros())
            .map(move |bit| len ^ 1 << bit)
            .filter(move |len| *len <= max)
    };
    let is_known = |len| subjects.may_have_len(len) && subjects.find(&body[..len]).is_some();
    if body.len() == record.subject.len() + record.payload.len() {
        return !is_known(record.subject.len())
            || flipped(record.subject.len(), body.len()).any(is_known);
    }
    // The hash shows a wrong length of the subject here, since it leaves out the length that follows.
    let rest = &body[body.len() - record.headers.len() - record.payload.len()..];
    let ends_headers = |len: usize| rest[..len].ends_with(b"\r\n\r\n");
    !ends_headers(record.headers.len())
        || flipped(record.headers.len(), rest.len()).any(ends_headers)
}

/// A parity bit for the lengths in each record of a block. Those that are like the first take no memory.
#[derive(Debug, Default)]
pub(super) struct Parities {
    first: Option<bool>,
    others: SeqSet,
}

fn parity(subject: &[u8], headers: &[u8]) -> bool {
    (subject.len() ^ headers.len()).count_ones() % 2 == 1
}

impl Parities {
    /// Those of a block's `records`. They do not admit the `damaged` ones.
    pub fn of(records: &[u8], hash: &KeyedHash, damaged: &[u64]) -> Self {
        let mut parities = Self::default();
        block::scan(records, hash, |_, record| {
            if record.kind == Kind::Message {
                let found = parity(record.subject, record.headers);
                parities.set(record.seq, found != damaged.contains(&record.seq));
            }
        });
        parities
    }

    /// Notes the parts of a message that is appended.
    pub fn add(&mut self, seq: u64, subject: &[u8], headers: &[u8]) {
        self.set(seq, parity(subject, headers));
    }

    fn set(&mut self, seq: u64, parity: bool) {
        if *self.first.get_or_insert(parity) != parity {
            self.others.insert(seq);
        } else if self.others.last() >= Some(seq) {
            self.others.remove(seq);
        }
    }

    /// Whether a record has the lengths with which it was noted, as far as one bit can tell.
    pub fn admits(&self, record: &Record<'_>) -> bool {
        let expected = self.first.map(|first| first != self.others.contains(record.seq));
        expected.is_none_or(|expected| expected == parity(record.subject, record.headers))
    }
}

/// The content of the file; `None` if no record has a subject or headers, as in a Raft log.
pub(super) fn encode(
    blocks: impl Iterator<Item = (u32, LengthSums)>,
    seal: impl FnOnce(Vec<u8>) -> Vec<u8>,
) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for (index, sums) in blocks.filter(|(_, sums)| sums.cover_any()) {
        body.extend_from_slice(&index.to_le_bytes());
        body.extend(sums.totals().into_iter().flat_map(u64::to_le_bytes));
    }
    let mut file = seal(Some(body).filter(|body| !body.is_empty())?);
    let sum = KeyedHash::named(layout::LENGTHS).sum(&[&file]);
    file.extend_from_slice(&sum);
    Some(file)
}

/// Reads the file in a stream's folder, and adds the `listed` sums. What is missing, damaged or under another key
/// covers nothing.
pub(super) fn read(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&AssetKey>,
    listed: &SealedSums,
) -> Result<LengthTable, FileError> {
    let file = files::read_if_there(fs, &dir.join(layout::LENGTHS))?.unwrap_or_default();
    let unseal = |body: &[u8]| key.map_or_else(|| Some(body.to_vec()), |key| key.unseal(body).ok());
    let content = || {
        let (body, sum) = file.split_last_chunk()?;
        (*sum == KeyedHash::named(layout::LENGTHS).sum(&[body])).then_some(())?;
        unseal(body)
    };
    let content = content().unwrap_or_default();
    let mut cursor = Cursor::new(&content);
    let next = || Some((cursor.u32()?, LengthSums::decode(&mut cursor, 1)?));
    let mut table: LengthTable = std::iter::from_fn(next).collect();
    for (index, sealed) in listed.iter() {
        let content = unseal(sealed).unwrap_or_default();
        let mut cursor = Cursor::new(&content);
        if let Some(sums) =
            LengthSums::decode(&mut cursor, usize::MAX).filter(|_| cursor.is_empty())
        {
            table.insert(*index, sums);
        }
    }
    Ok(table)
}
