//! Reads from anywhere in a compressed block. The chunks of its S2 stream are independent, so a read
//! decompresses only those that it needs.

use super::super::compress::{self, BLOCK_LEN_MAX, CompressError};
use super::super::hash::HASH_LEN;
use super::disk::BlockFile;
use crate::base::cache::{Cache, Cached};
use crate::base::long_step::{self, BYTES_PER_UNIT};
use crate::wire::s2::{self, StreamError};
use std::io;
use std::ops::Range;

/// Chunks form one piece until it has this many bytes of records, so that the list stays short.
const PIECE_MIN: u64 = 32 * 1024;
/// One read of this many bytes has the headers of the block, its stream and the first chunk.
const HEAD_LEN: usize = 64;

/// Where the records of a compressed block are in its file.
pub(super) struct Pieces {
    list: Vec<Piece>,
    /// The hash of the last record follows the stream, uncompressed.
    last_hash: [u8; HASH_LEN],
    /// The piece in which the last read began.
    recent: usize,
}

/// Adjacent chunks.
struct Piece {
    in_file: Range<u64>,
    in_records: Range<u64>,
    records: Cached<Vec<u8>>,
}

fn damaged(error: impl Into<CompressError>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.into())
}

impl Pieces {
    /// Reads the headers of the chunks in a file of `len` bytes.
    pub fn list(file: &BlockFile, len: u64) -> io::Result<Self> {
        let short = || damaged(CompressError::TooShort { have: len as usize });
        let (mut head, mut head_at) = ([0; HEAD_LEN], 0);
        let mut have = file.read(&mut head, 0)?;
        let (expected, start) = compress::stream_start(&head[..have]).ok_or_else(short)?;
        let mut at = start as u64;
        let end = len.checked_sub(HASH_LEN as u64).filter(|end| *end > at).ok_or_else(short)?;
        let (mut list, mut found) = (Vec::<Piece>::new(), 0);
        while at < end {
            long_step::count(1);
            if at + s2::CHUNK_HEAD_LEN as u64 > head_at + have as u64 {
                (head_at, have) = (at, file.read(&mut head, at)?);
            }
            let lens = s2::chunk_lens(&head[(at - head_at) as usize..have]);
            let lens = lens.filter(|(whole, _)| at + whole <= end);
            let (whole, content) =
                lens.ok_or_else(|| damaged(StreamError::Block { at: at as usize - start }))?;
            let (in_file, in_records) = (at..at + whole, found..found + content);
            (at, found) = (in_file.end, in_records.end);
            if found > BLOCK_LEN_MAX as u64 {
                return Err(damaged(StreamError::TooLong { limit: BLOCK_LEN_MAX }));
            }
            match list.last_mut() {
                Some(last) if last.in_records.end - last.in_records.start < PIECE_MIN => {
                    (last.in_file.end, last.in_records.end) = (at, found);
                }
                _ => list.push(Piece { in_file, in_records, records: Cached::default() }),
            }
        }
        let mut pieces = Self { list, last_hash: [0; HASH_LEN], recent: 0 };
        file.read(&mut pieces.last_hash, end)?;
        match pieces.len() {
            found if found == expected => Ok(pieces),
            found => Err(damaged(CompressError::Length { expected, found: found as usize })),
        }
    }

    /// Length of the records, bytes.
    pub fn len(&self) -> u64 {
        self.list.last().map_or(0, |piece| piece.in_records.end) + HASH_LEN as u64
    }

    /// Fills `out` with the records from `at` on; returns how many bytes there were. A reader that
    /// goes `onward` leaves nothing in the cache behind it.
    pub fn read(
        &mut self,
        (file, cache): (&BlockFile, &Cache),
        out: &mut [u8],
        at: u64,
        onward: bool,
    ) -> io::Result<usize> {
        let first = self.list.partition_point(|piece| piece.in_records.end <= at);
        let before = std::mem::replace(&mut self.recent, first);
        if onward && before < first {
            self.list[before..first].iter_mut().for_each(|piece| piece.records.clear());
        }
        let mut done = 0;
        let reaches_end = onward && at + out.len() as u64 >= self.len();
        for piece in &mut self.list[first..] {
            if done == out.len() {
                return Ok(done);
            }
            let from = at + done as u64 - piece.in_records.start;
            let records = piece.records.take().map_or_else(|| piece.decode(file), Ok)?;
            done += copy(&records, from, &mut out[done..]);
            match records.capacity() {
                _ if reaches_end => piece.records.clear(),
                bytes => piece.records.put(&cache.data, records, bytes),
            }
        }
        let from = (at + done as u64).saturating_sub(self.len() - HASH_LEN as u64);
        Ok(done + copy(&self.last_hash, from, &mut out[done..]))
    }
}

impl Piece {
    fn decode(&self, file: &BlockFile) -> io::Result<Vec<u8>> {
        let mut identifier = Vec::new();
        s2::encode_identifier(&mut identifier);
        let mut stream =
            vec![0; identifier.len() + (self.in_file.end - self.in_file.start) as usize];
        let (head, chunks) = stream.split_at_mut(identifier.len());
        head.copy_from_slice(&identifier);
        file.read(chunks, self.in_file.start)?;
        let expected = self.in_records.end - self.in_records.start;
        let mut records = Vec::with_capacity(expected as usize);
        s2::decode(&stream, expected as usize, &mut records).map_err(damaged)?;
        long_step::count(records.len() / BYTES_PER_UNIT);
        match records.len() {
            found if found as u64 == expected => Ok(records),
            found => Err(damaged(CompressError::Length { expected, found })),
        }
    }
}

/// Copies as much of `bytes` from `from` on as `out` takes; returns how much.
fn copy(bytes: &[u8], from: u64, out: &mut [u8]) -> usize {
    let rest = bytes.get(from as usize..).unwrap_or_default();
    let len = rest.len().min(out.len());
    out[..len].copy_from_slice(&rest[..len]);
    len
}
