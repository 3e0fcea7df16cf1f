//! Compressed blocks.
//!
//! ```text
//! "cmp" | algorithm u8 (0 none, 1 S2) | uvarint original length | body
//! body of S2: an S2 stream of all but the block's last 8 bytes | those 8 bytes
//! ```
//!
//! The last 8 bytes, the hash of the last record, stay readable without decompressing. A block
//! without this beginning is not compressed. A record's length can read as `cmp` too, so
//! what follows decides; see [`is_packed`] and [`decompress`].
//!
//! Go: server/filestore.go CompressionInfo, StoreCompression.

use super::hash::HASH_LEN;
use super::record::{Header, RECORD_LEN_MAX, Record};
use crate::base::codec::{Cursor, put_uvarint};
use crate::wire::s2;

/// Maximum decompressed bytes in a block: 8 MiB and the record that exceeds them, with a reserve
/// for what other settings allow.
pub const BLOCK_LEN_MAX: usize = 2 * RECORD_LEN_MAX;

const MAGIC: &[u8] = b"cmp";
const NONE: u8 = 0;
const S2: u8 = 1;
/// Where the original length is: after the mark and the algorithm.
const LENGTH_AT: usize = MAGIC.len() + 1;
/// The first chunk of an S2 stream.
const S2_IDENTIFIER: &[u8] = b"\xff\x06\0\0S2sTwO";
/// Reading a record decompresses its whole chunk, so chunks are short. They have at least this
/// many bytes, and room for this many average records, which compress against each other.
const CHUNK_MIN: usize = 64 << 10;
const CHUNK_RECORDS: usize = 32;

/// Why a compressed block cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompressError {
    /// The block ends within its header, or has no room for the last hash.
    #[error("a compressed block of {have} bytes")]
    TooShort {
        /// Length of the block, bytes.
        have: usize,
    },
    /// The algorithm is unknown.
    #[error("unknown compression algorithm {0}")]
    Algorithm(u8),
    /// The compressed stream is damaged.
    #[error("compressed block: {0}")]
    Stream(#[from] s2::StreamError),
    /// The decompressed length differs from the announced one.
    #[error("a block of {found} bytes instead of {expected}")]
    Length {
        /// The length in the block's header.
        expected: u64,
        /// The decompressed length.
        found: usize,
    },
}

/// The result of [`decompress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unpacked {
    /// The block is not compressed, and nothing was appended.
    Plain,
    /// The block was decompressed.
    Whole,
    /// The block is damaged. The content before the damage was appended.
    Damaged(CompressError),
}

/// Number of bytes that show whether a block is compressed: the mark, the longest varint, and the
/// identifier of the stream.
pub const HEAD_LEN: usize = LENGTH_AT + 10 + S2_IDENTIFIER.len();

/// Whether a block that begins with these bytes is compressed, with one of the algorithms that
/// servers use.
///
/// A record of 24,145,251 bytes begins with the same mark, but has its sequence and time where the
/// stream has its identifier. Two bytes of that may be damaged.
pub fn is_packed(head: &[u8]) -> bool {
    let Some([S2, rest @ ..]) = head.strip_prefix(MAGIC) else { return false };
    let is_identifier =
        |bytes: &[u8]| bytes.iter().zip(S2_IDENTIFIER).filter(|(a, b)| a != b).count() <= 2;
    head.len() < HEAD_LEN || rest.windows(S2_IDENTIFIER.len()).take(11).any(is_identifier)
}

/// Appends the records of a block to `out`, if the block is compressed.
pub fn decompress(block: &[u8], out: &mut Vec<u8>) -> Unpacked {
    let Some([algorithm, rest @ ..]) = block.strip_prefix(MAGIC) else { return Unpacked::Plain };
    let is_record = match *algorithm {
        NONE => Record::decode_unverified(block).is_ok(),
        // The header is enough, since a crash may have torn the record.
        _ => !is_packed(block) && Header::decode(block).is_ok(),
    };
    if is_record {
        return Unpacked::Plain;
    }
    match unpack(*algorithm, rest, block.len(), BLOCK_LEN_MAX, out) {
        Ok(()) => Unpacked::Whole,
        Err(e) => Unpacked::Damaged(e),
    }
}

/// Like [`decompress`], but goes on after a damaged chunk, whose content becomes zeros.
pub fn salvage(block: &[u8], out: &mut Vec<u8>) -> Unpacked {
    let (from, unpacked) = (out.len(), decompress(block, out));
    let is_damaged = matches!(unpacked, Unpacked::Damaged(_)) && is_packed(block);
    let Some((_, start)) = stream_start(block).filter(|_| is_damaged) else { return unpacked };
    out.truncate(from);
    let (mut at, end) = (start + S2_IDENTIFIER.len(), block.len().saturating_sub(HASH_LEN));
    while let Some((len, content)) = block.get(at..).and_then(s2::chunk_lens)
        && let Some([kind, _, _, _, body @ ..]) = block.get(at..at + len as usize)
        && let filled = out.len() + content as usize
        && filled - from <= BLOCK_LEN_MAX
    {
        let before = out.len();
        if s2::decode_chunk(*kind, body, at, out).is_err() {
            out.truncate(before);
            out.resize(filled, 0);
        }
        at += len as usize;
        if at == end {
            out.extend_from_slice(&block[end..]);
            break;
        }
    }
    unpacked
}

/// The length of the records that a compressed block announces; `None` for other blocks.
pub fn announced_len(block: &[u8]) -> Option<u64> {
    is_packed(block).then(|| Cursor::new(&block[LENGTH_AT..]).uvarint().unwrap_or(0))
}

/// The length of the records of a compressed block that begins with `head`, and the offset of its
/// stream.
pub fn stream_start(head: &[u8]) -> Option<(u64, usize)> {
    let mut rest = Cursor::new(head.get(LENGTH_AT..)?);
    Some((rest.uvarint()?, head.len() - rest.rest().len()))
}

/// Like [`decompress`], for a block that has an [`announced_len`]. Appends no more than that.
///
/// # Errors
///
/// If the block is damaged.
pub fn decompress_strictly(block: &[u8], out: &mut Vec<u8>) -> Result<(), CompressError> {
    let max = announced_len(block).unwrap_or(0).min(BLOCK_LEN_MAX as u64) as usize;
    unpack(S2, block.get(LENGTH_AT..).unwrap_or_default(), block.len(), max, out)
}

fn unpack(
    algorithm: u8,
    rest: &[u8],
    have: usize,
    max: usize,
    out: &mut Vec<u8>,
) -> Result<(), CompressError> {
    let short = CompressError::TooShort { have };
    let mut rest = Cursor::new(rest);
    let expected = rest.uvarint().ok_or(short)?;
    let body = rest.rest();
    let (packed, last) = body.split_last_chunk::<HASH_LEN>().ok_or(short)?;
    match algorithm {
        NONE => out.extend_from_slice(body),
        S2 => {
            let from = out.len();
            s2::decode(packed, max, out)?;
            out.extend_from_slice(last);
            let found = out.len() - from;
            if found as u64 != expected {
                return Err(CompressError::Length { expected, found });
            }
        }
        other => return Err(CompressError::Algorithm(other)),
    }
    Ok(())
}

/// Appends the compressed block to `out`. Appends nothing if `records` are shorter than a record;
/// such a block stays uncompressed.
pub fn compress(records: &[u8], out: &mut Vec<u8>) {
    let Some((body, last)) = records.split_last_chunk::<HASH_LEN>() else { return };
    out.extend_from_slice(MAGIC);
    out.push(S2);
    put_uvarint(out, records.len() as u64);
    s2::encode_identifier(out);
    body.chunks(chunk_len(records)).for_each(|chunk| s2::encode_block(chunk, out));
    out.extend_from_slice(last);
}

fn chunk_len(records: &[u8]) -> usize {
    let next = |at: &usize| Some(at + Header::decode(records.get(*at..)?).ok()?.len);
    let count = std::iter::successors(Some(0), next).count();
    (records.len() / count).saturating_mul(CHUNK_RECORDS).clamp(CHUNK_MIN, s2::BLOCK_WRITTEN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::file::hash::KeyedHash;
    use crate::store::file::record::append_message;

    fn records() -> Vec<u8> {
        let (mut block, hash) = (Vec::new(), KeyedHash::for_block("S", 1));
        for seq in 1..2000 {
            append_message(&mut block, &hash, seq, 0, b"orders.new", b"", &[b'x'; 100]).unwrap();
        }
        block
    }

    fn unpacked(block: &[u8]) -> (Unpacked, Vec<u8>) {
        let mut out = Vec::new();
        (decompress(block, &mut out), out)
    }

    #[test]
    fn there_and_back() {
        let records = records();
        let mut packed = Vec::new();
        compress(&records, &mut packed);
        assert!(packed.len() < records.len() / 2);
        assert_eq!(packed[packed.len() - 8..], records[records.len() - 8..]);
        assert_eq!(unpacked(&packed), (Unpacked::Whole, records.clone()));
        assert_eq!(unpacked(&records), (Unpacked::Plain, Vec::new()));
    }

    #[test]
    fn damage_is_told() {
        let mut packed = Vec::new();
        compress(&records(), &mut packed);
        let damaged = |block: &[u8]| match unpacked(block).0 {
            Unpacked::Damaged(e) => e,
            other => panic!("{other:?}"),
        };
        let mut bad = packed.clone();
        bad[3] = 7;
        assert_eq!(damaged(&bad), CompressError::Algorithm(7));
        bad[3] = 1;
        bad[4] ^= 1;
        assert!(matches!(damaged(&bad), CompressError::Length { .. }));
        let cut = &packed[..packed.len() / 2];
        assert!(matches!(damaged(cut), CompressError::Stream(_)));
        assert_eq!(damaged(&packed[..5]), CompressError::TooShort { have: 5 });
        assert_eq!(damaged(b"cmp\x00\x00abc"), CompressError::TooShort { have: 8 });
    }

    #[test]
    fn a_record_that_begins_like_a_header_is_a_record() {
        let len = u32::from_le_bytes(*b"cmp\0") as usize;
        let (mut block, hash) = (Vec::new(), KeyedHash::for_block("S", 1));
        let payload = vec![0; len - super::super::record::message_len(1, 0, 0)];
        append_message(&mut block, &hash, 1, 0, b"a", b"", &payload).unwrap();
        assert!(block.starts_with(b"cmp"));
        assert_eq!(unpacked(&block).0, Unpacked::Plain);
    }
}
