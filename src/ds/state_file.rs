//! The common format of the state files that a stream derives from its messages (`thw.db`,
//! `sched.db`, `sources.db`):
//!
//! ```text
//! 1 (version), u64 entries, u64 high sequence, the entries
//! ```
//!
//! The high sequence is one more than the stream's last sequence when the file was written. The
//! file does not cover messages from there on, so recovery must read them.

use crate::base::codec::Cursor;

const VERSION: u8 = 1;
/// Length of the header, bytes.
pub const HEADER_LEN: usize = 1 + 8 + 8;

/// Why a state file cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The file is shorter than a header.
    #[error("short buffer")]
    Header,
    /// The version is unknown.
    #[error("encoded version {0} not known")]
    Version(u8),
    /// The file ends within the entries, or an entry is invalid.
    #[error("unexpected EOF")]
    Entries,
}

/// Begins a file with its header; the caller appends `entries` entries.
pub fn begin(entries: usize, high_seq: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_LEN + entries * 16);
    out.push(VERSION);
    out.extend_from_slice(&(entries as u64).to_le_bytes());
    out.extend_from_slice(&high_seq.to_le_bytes());
    out
}

/// Calls `entry` to read every entry of a file; returns the high sequence.
///
/// # Errors
/// If the bytes are not such a file, or an entry is missing.
pub fn read<'a>(
    bytes: &'a [u8],
    mut entry: impl FnMut(&mut Cursor<'a>) -> Option<()>,
) -> Result<u64, DecodeError> {
    let mut cursor = Cursor::new(bytes);
    let header = (cursor.u8(), cursor.u64(), cursor.u64());
    let (Some(version), Some(entries), Some(high_seq)) = header else {
        return Err(DecodeError::Header);
    };
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    for _ in 0..entries {
        entry(&mut cursor).ok_or(DecodeError::Entries)?;
    }
    Ok(high_seq)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers() {
        assert_eq!(read(&[1; 16], |_| None), Err(DecodeError::Header));
        let mut bytes = begin(2, 7);
        assert_eq!(bytes.len(), HEADER_LEN);
        let mut calls = 0;
        let high_seq = read(&bytes, |cursor| {
            calls += 1;
            cursor.is_empty().then_some(())
        });
        assert_eq!((high_seq, calls), (Ok(7), 2));
        assert_eq!(read(&bytes, |cursor| cursor.u8().map(drop)), Err(DecodeError::Entries));
        bytes[0] = 2;
        assert_eq!(read(&bytes, |_| None), Err(DecodeError::Version(2)));
    }
}
