//! S2's stream format: frames of compressed blocks, each with its checksum. Also reads and writes
//! Snappy's framed streams.
//!
//! ```text
//! stream: identifier (ff 06 00 00 "S2sTwO") chunk...
//! chunk:  type u8 | length u24 LE | body
//! body:   of data (types 00 compressed, 01 plain): masked CRC-32C u32 LE | at most 4 MiB of it
//!         of all types from 80 up: skipped
//! ```
//!
//! The `minlz` crate decodes the blocks. This module parses the frames itself, so that untrusted
//! data from disks and peers can cause neither recursion nor allocations of a size it merely
//! declares.

use crate::base::codec::Cursor;
use crate::base::long_step::{self, CODED_BYTES_PER_UNIT};

/// Maximum decoded bytes in a block.
pub const BLOCK_MAX: usize = 4 << 20;
/// Decoded bytes in each block that this module writes.
pub const BLOCK_WRITTEN: usize = 1 << 20;
/// Maximum decoded bytes in a block of a Snappy stream.
const SNAPPY_BLOCK_MAX: usize = 64 << 10;
/// Length of a chunk's header, bytes: type and length.
pub const CHUNK_HEADER_LEN: usize = 4;
/// This much of a chunk tells the length of its content: header, checksum and a varint.
pub const CHUNK_HEAD_LEN: usize = CHUNK_HEADER_LEN + 4 + 5;
/// Largest chunk that the format allows; a block may need it if it does not compress.
const CHUNK_MAX: usize = (1 << 24) - 1;

const COMPRESSED: u8 = 0x00;
const PLAIN: u8 = 0x01;
const IDENTIFIER: u8 = 0xff;
const MAGIC: &[u8] = b"S2sTwO";
const MAGIC_SNAPPY: &[u8] = b"sNaPpY";

/// The compression level. Every decoder reads all levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[allow(missing_docs)]
pub enum Level {
    Uncompressed,
    #[default]
    Fast,
    Better,
    Best,
}

/// About how many times longer [`Level::Best`] takes than the others.
const BEST_EFFORT: usize = 32;

/// What is wrong with a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The stream does not begin with its identifier.
    #[error("not an S2 stream")]
    Identifier,
    /// The stream ends within a chunk.
    #[error("the stream is cut at byte {at}")]
    Cut {
        /// Where the chunk begins.
        at: usize,
    },
    /// A chunk has an unknown type that may not be skipped.
    #[error("unknown chunk type {kind:#04x} at byte {at}")]
    Kind {
        /// Where the chunk begins.
        at: usize,
        /// Its type.
        kind: u8,
    },
    /// A block cannot be decoded, or is larger than allowed.
    #[error("bad block at byte {at}")]
    Block {
        /// Where the chunk begins.
        at: usize,
    },
    /// A block's checksum does not match.
    #[error("bad checksum of the block at byte {at}")]
    Checksum {
        /// Where the chunk begins.
        at: usize,
    },
    /// The stream holds more than the caller accepts.
    #[error("more than {limit} bytes when decoded")]
    TooLong {
        /// The caller's limit, bytes.
        limit: usize,
    },
}

/// Appends up to `limit` decoded bytes of a stream to `out`. After an error, `out` holds the
/// content of the chunks before the bad one.
pub fn decode(stream: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), StreamError> {
    let end = out.len().saturating_add(limit);
    let mut at = 0;
    while at < stream.len() {
        let cut = StreamError::Cut { at };
        let [kind, a, b, c] = *stream[at..].first_chunk::<CHUNK_HEADER_LEN>().ok_or(cut)?;
        let len = u32::from_le_bytes([a, b, c, 0]) as usize;
        let body =
            stream.get(at + CHUNK_HEADER_LEN..).and_then(|rest| rest.get(..len)).ok_or(cut)?;
        chunk_within(kind, body, at, end, limit, out)?;
        at += CHUNK_HEADER_LEN + len;
    }
    if at == 0 { Err(StreamError::Identifier) } else { Ok(()) }
}

/// The length of the chunk that begins with `head`, and the length that it claims for its content.
/// `None` if no chunk begins like that.
pub fn chunk_lens(head: &[u8]) -> Option<(u64, u64)> {
    let ([kind, a, b, c], body) = head.split_first_chunk::<CHUNK_HEADER_LEN>()?;
    let len = u64::from(u32::from_le_bytes([*a, *b, *c, 0]));
    let content = match *kind {
        COMPRESSED => Cursor::new(body.get(4..)?).uvarint()?,
        PLAIN => len.checked_sub(4)?,
        0x80.. => 0,
        _ => return None,
    };
    (content <= BLOCK_MAX as u64).then_some((CHUNK_HEADER_LEN as u64 + len, content))
}

/// Appends the decoded content of a chunk to `out`, at most 4 MiB. `at` is the chunk's offset in
/// the stream; the chunk at 0 must be the identifier.
pub fn decode_chunk(
    kind: u8,
    body: &[u8],
    at: usize,
    out: &mut Vec<u8>,
) -> Result<(), StreamError> {
    decode_chunk_within(kind, body, at, BLOCK_MAX, out)
}

/// Like [`decode_chunk`], but refuses content of more than `limit` bytes without decoding it.
pub fn decode_chunk_within(
    kind: u8,
    body: &[u8],
    at: usize,
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), StreamError> {
    chunk_within(kind, body, at, out.len().saturating_add(limit), limit, out)
}

fn chunk_within(
    kind: u8,
    body: &[u8],
    at: usize,
    end: usize,
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), StreamError> {
    match kind {
        IDENTIFIER if body == MAGIC || body == MAGIC_SNAPPY => Ok(()),
        _ if at == 0 || kind == IDENTIFIER => Err(StreamError::Identifier),
        COMPRESSED | PLAIN => block(kind, body, at, end, limit, out),
        0x80.. => Ok(()),
        _ => Err(StreamError::Kind { at, kind }),
    }
}

fn block(
    kind: u8,
    body: &[u8],
    at: usize,
    end: usize,
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), StreamError> {
    let bad = StreamError::Block { at };
    let (crc, data) = body.split_first_chunk::<4>().ok_or(bad)?;
    let len = match kind {
        PLAIN => data.len(),
        _ => minlz::s2::decode_len(data).map_err(|_| bad)?.0,
    };
    if len > BLOCK_MAX {
        return Err(bad);
    }
    let from = out.len();
    if end - from < len {
        return Err(StreamError::TooLong { limit });
    }
    let decoded = if kind == PLAIN {
        out.extend_from_slice(data);
        true
    } else {
        out.resize(from + len, 0);
        minlz::s2::decode_into(&mut out[from..], data).is_ok()
    };
    let whole = decoded && checksum(&out[from..]) == u32::from_le_bytes(*crc);
    if !whole {
        out.truncate(from);
    }
    match (decoded, whole) {
        (false, _) => Err(bad),
        (_, false) => Err(StreamError::Checksum { at }),
        _ => Ok(()),
    }
}

/// Encodes `data` as a stream and appends it to `out`.
pub fn encode(data: &[u8], out: &mut Vec<u8>) {
    encode_identifier(out);
    data.chunks(BLOCK_WRITTEN).for_each(|block| encode_block(block, out));
}

/// Encodes `data` as a Snappy stream and appends it to `out`.
pub fn encode_snappy(data: &[u8], out: &mut Vec<u8>) {
    chunk(out, IDENTIFIER, &[MAGIC_SNAPPY]);
    for block in data.chunks(SNAPPY_BLOCK_MAX) {
        packed_or_plain(block, &minlz::s2::encode_snappy(block), out);
    }
}

/// Appends the identifier, with which a stream begins.
pub fn encode_identifier(out: &mut Vec<u8>) {
    chunk(out, IDENTIFIER, &[MAGIC]);
}

/// Appends a chunk with `block`, of at most [`BLOCK_WRITTEN`] bytes.
pub fn encode_block(block: &[u8], out: &mut Vec<u8>) {
    encode_block_at(Level::Fast, block, out);
}

/// Like [`encode_block`], at the given compression level.
pub fn encode_block_at(level: Level, block: &[u8], out: &mut Vec<u8>) {
    let packed = match level {
        Level::Uncompressed => {
            let crc = checksum(block).to_le_bytes();
            return chunk(out, PLAIN, &[&crc, block]);
        }
        Level::Fast => minlz::s2::encode(block),
        Level::Better => minlz::s2::encode_better(block),
        Level::Best => minlz::s2::encode_best(block),
    };
    let effort = if level == Level::Best { BEST_EFFORT } else { 1 };
    long_step::count(block.len() * effort / CODED_BYTES_PER_UNIT);
    packed_or_plain(block, &packed, out);
}

fn packed_or_plain(block: &[u8], packed: &[u8], out: &mut Vec<u8>) {
    let crc = checksum(block).to_le_bytes();
    // Like upstream's encoder, store the block uncompressed if compression saves too little.
    if packed.len() + block.len() / 32 + 5 <= block.len() {
        chunk(out, COMPRESSED, &[&crc, packed]);
    } else {
        chunk(out, PLAIN, &[&crc, block]);
    }
}

fn chunk(out: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    debug_assert!(len <= CHUNK_MAX);
    let [a, b, c, ..] = (len as u32).to_le_bytes();
    out.extend_from_slice(&[kind, a, b, c]);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// The checksum of a chunk: CRC-32C, masked as Snappy's framing format says.
fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    fn stream(data: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(data, &mut out);
        out
    }

    fn unpack(stream: &[u8]) -> (Result<(), StreamError>, Vec<u8>) {
        let mut out = Vec::new();
        (decode(stream, usize::MAX, &mut out), out)
    }

    /// Compressible data followed by noise, enough for several chunks of each kind.
    fn sample() -> Vec<u8> {
        let mut data = b"orders.eu.new ".repeat(200_000);
        let noise = data.len();
        data.resize(noise + BLOCK_WRITTEN + 17, 0);
        Rng::from_seed(3).fill(&mut data[noise..]);
        data
    }

    #[test]
    fn there_and_back() {
        for data in [&b""[..], b"a", b"abcabcabcabcabcabcabcabcabcabcabcabcabc", &sample()] {
            let packed = stream(data);
            assert_eq!(unpack(&packed), (Ok(()), data.to_vec()));
            let mut snappy = Vec::new();
            encode_snappy(data, &mut snappy);
            assert_eq!(unpack(&snappy), (Ok(()), data.to_vec()));
            for level in [Level::Uncompressed, Level::Fast, Level::Better, Level::Best] {
                let mut packed = Vec::new();
                encode_identifier(&mut packed);
                let blocks = data.chunks(BLOCK_WRITTEN);
                blocks.for_each(|block| encode_block_at(level, block, &mut packed));
                assert_eq!(unpack(&packed), (Ok(()), data.to_vec()), "{level:?}");
            }
        }
        assert!(stream(&sample()).len() < sample().len() / 2);
    }

    #[test]
    fn what_is_before_the_damage_is_kept() {
        let data = sample();
        let mut packed = stream(&data);
        let last = packed.len() - 1;
        packed[last] ^= 1;
        let (error, out) = unpack(&packed);
        assert!(matches!(error, Err(StreamError::Checksum { .. })), "{error:?}");
        assert!(out.len() > BLOCK_WRITTEN && data.starts_with(&out));
        let (error, out) = unpack(&packed[..last]);
        assert!(matches!(error, Err(StreamError::Cut { .. })), "{error:?}");
        assert!(data.starts_with(&out));
    }

    #[test]
    fn what_is_no_stream_is_refused() {
        let whole = stream(b"abcabcabcabcabcabcabcabcabcabcabcabcabc");
        assert_eq!(unpack(b"").0, Err(StreamError::Identifier));
        assert_eq!(unpack(&whole[10..]).0, Err(StreamError::Identifier));
        assert_eq!(unpack(&whole[..3]).0, Err(StreamError::Cut { at: 0 }));
        let with = |chunk: &[u8]| unpack(&[&whole[..10], chunk].concat()).0;
        assert_eq!(with(&[2, 0, 0, 0]), Err(StreamError::Kind { at: 10, kind: 2 }));
        assert_eq!(with(&[0x99, 2, 0, 0, 1, 2]), Ok(()));
        // A block that claims 4 GiB, one without a checksum, and one that claims more than it
        // holds.
        let huge = [0, 9, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f];
        assert_eq!(with(&huge), Err(StreamError::Block { at: 10 }));
        assert_eq!(with(&[1, 3, 0, 0, 0, 0, 0]), Err(StreamError::Block { at: 10 }));
        assert_eq!(with(&[0, 5, 0, 0, 0, 0, 0, 0, 9]), Err(StreamError::Block { at: 10 }));
    }

    #[test]
    fn the_limit_holds() {
        let packed = stream(&[7; 3_000_000]);
        let mut out = vec![1];
        assert_eq!(decode(&packed, 3_000_000, &mut out), Ok(()));
        let mut out = vec![1];
        let error = decode(&packed, 2_999_999, &mut out);
        assert_eq!(error, Err(StreamError::TooLong { limit: 2_999_999 }));
        assert_eq!(out.len(), 1 + 2 * BLOCK_WRITTEN);
    }
}
