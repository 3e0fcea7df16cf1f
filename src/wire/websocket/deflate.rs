//! Compressed messages (`permessage-deflate`). Each is compressed on its own: both sides agreed to
//! forget earlier messages.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// Ends a flushed block. The sender leaves it out, the receiver adds it.
const FLUSHED: [u8; 4] = [0, 0, 0xff, 0xff];
/// An empty last block, after which the library knows that the stream is complete.
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
/// The compressed form of a message may be longer than the message itself, but only so many times.
const PACKED_FACTOR: usize = 8;
/// The compressed form is never longer than this, bytes.
const PACKED_MAX: usize = 64 * 1024 * 1024;

/// Why a compressed message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InflateError {
    /// The data is not a deflate stream.
    #[error("flate: corrupt input")]
    Corrupt,
    /// The data exceeds the maximum payload.
    #[error("maximum payload exceeded")]
    TooLong,
}

/// Decompresses one message after the other.
#[derive(Debug)]
pub(super) struct Inflater {
    state: Decompress,
    /// Compressed bytes. Those before `read` were decompressed.
    input: Vec<u8>,
    read: usize,
    /// Length of the message so far, compressed and not.
    packed: usize,
    clear: usize,
    /// Whether the whole message was pushed.
    complete: bool,
    /// Whether the stream ended. A message may go on, without effect.
    ended: bool,
    /// Whether reading may give something.
    pending: bool,
    /// The error to report after the bytes that were read.
    wrong: Option<InflateError>,
}

impl Inflater {
    pub(super) fn new() -> Self {
        Self {
            state: Decompress::new(false),
            input: Vec::new(),
            read: 0,
            packed: 0,
            clear: 0,
            complete: false,
            ended: false,
            pending: false,
            wrong: None,
        }
    }

    /// Whether to read before more is pushed.
    pub(super) fn is_pending(&self) -> bool {
        self.pending
    }

    /// Adds the next part of a message of at most `max` bytes; `last` completes it.
    pub(super) fn push(&mut self, part: &[u8], last: bool, max: usize) -> Result<(), InflateError> {
        self.packed += part.len();
        if self.packed > max.saturating_mul(PACKED_FACTOR).min(PACKED_MAX) {
            return Err(InflateError::TooLong);
        }
        self.complete = last;
        self.pending = true;
        if !self.ended {
            self.input.extend_from_slice(part);
            if last {
                self.input.extend([FLUSHED.as_slice(), &LAST_BLOCK].concat());
            }
        }
        Ok(())
    }

    /// Decompresses into `out`, which has room; returns the number of bytes.
    pub(super) fn read(&mut self, out: &mut [u8], max: usize) -> Result<usize, InflateError> {
        if let Some(wrong) = self.wrong {
            return Err(wrong);
        }
        // One byte more than allowed shows that a message is too long.
        let room = out.len().min(max.saturating_add(1).saturating_sub(self.clear));
        let mut n = 0;
        while !self.ended && self.wrong.is_none() && n < room {
            let (taken, given) = (self.state.total_in(), self.state.total_out());
            let input = &self.input[self.read..];
            let status = self.state.decompress(input, &mut out[n..room], FlushDecompress::None);
            // Both are at most the length of a slice.
            let taken = (self.state.total_in() - taken) as usize;
            let given = (self.state.total_out() - given) as usize;
            self.read += taken;
            n += given;
            match status {
                Ok(Status::StreamEnd) => self.ended = true,
                Ok(_) if taken > 0 || given > 0 => {}
                Ok(_) if self.complete => self.wrong = Some(InflateError::Corrupt),
                Ok(_) => break,
                Err(_) => self.wrong = Some(InflateError::Corrupt),
            }
        }
        self.pending = n == room && !self.ended || self.wrong.is_some();
        if self.read == self.input.len() || self.ended {
            (self.input, self.read) = (Vec::new(), 0);
        }
        self.clear += n;
        if self.clear > max {
            (self.wrong, self.pending) = (Some(InflateError::TooLong), true);
            n -= 1;
        }
        if self.complete && self.ended && self.wrong.is_none() {
            self.state.reset(false);
            (self.packed, self.clear) = (0, 0);
            (self.complete, self.ended) = (false, false);
        }
        Ok(n)
    }
}

/// Compresses messages.
#[derive(Debug)]
pub struct Deflater(Compress);

impl Default for Deflater {
    fn default() -> Self {
        Self(Compress::new(Compression::fast(), false))
    }
}

impl Deflater {
    /// The compressed form of a message in parts; `None` if the library fails.
    pub fn compress<'a>(&mut self, parts: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        /// A flush needs little room, and the library no more calls than needed.
        const ROOM: usize = 512;
        self.0.reset();
        let mut out = Vec::new();
        for mut part in parts {
            while !part.is_empty() {
                out.reserve(ROOM.max(part.len() / 2));
                let before = self.0.total_in();
                self.0.compress_vec(part, &mut out, FlushCompress::None).ok()?;
                part = &part[(self.0.total_in() - before) as usize..];
            }
        }
        loop {
            out.reserve(ROOM);
            self.0.compress_vec(&[], &mut out, FlushCompress::Sync).ok()?;
            if out.len() < out.capacity() {
                break;
            }
        }
        out.ends_with(&FLUSHED).then(|| out.truncate(out.len() - FLUSHED.len()))?;
        Some(out)
    }
}
