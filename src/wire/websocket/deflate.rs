//! WebSocket compression (`permessage-deflate`). Each message is compressed independently: the
//! handshake disables context takeover on both sides.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// Ends a flushed block. The sender leaves it out, the receiver adds it.
const FLUSHED: [u8; 4] = [0, 0, 0xff, 0xff];
/// An empty last block, after which the library knows that the stream is complete.
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
/// Maximum compressed size of a message, as a multiple of the uncompressed limit.
const PACKED_FACTOR: usize = 8;
/// Absolute cap on a message's compressed size, bytes.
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
    /// Compressed (`packed`) and decompressed (`clear`) length of the message so far.
    packed: usize,
    clear: usize,
    /// Whether the whole message was pushed.
    complete: bool,
    /// Whether the deflate stream ended. The rest of the message is ignored.
    ended: bool,
    /// Whether `read` may yield more output or an error.
    pending: bool,
    /// A deferred error, reported after the output that precedes it.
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

    /// Whether the caller must call `read` before pushing more input.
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

    /// Decompresses into `out`, which must not be empty; returns the number of bytes.
    pub(super) fn read(&mut self, out: &mut [u8], max: usize) -> Result<usize, InflateError> {
        if let Some(wrong) = self.wrong {
            return Err(wrong);
        }
        // Allow one extra byte to detect a message that exceeds the limit.
        let room = out.len().min(max.saturating_add(1).saturating_sub(self.clear));
        let mut n = 0;
        while !self.ended && self.wrong.is_none() && n < room {
            let (taken, given) = (self.state.total_in(), self.state.total_out());
            let input = &self.input[self.read..];
            // An empty block of ten bits takes microseconds.
            let input = &input[..input.len().min(1024)];
            crate::base::long_step::count(input.len() / 4);
            let status = self.state.decompress(input, &mut out[n..room], FlushDecompress::None);
            // The casts are lossless: both differences are bounded by slice lengths.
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
            // Drop the extra byte. There is none if a login has lowered `max` within the message.
            n = n.saturating_sub(1);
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
    /// Compresses the concatenated `parts` as one message; `None` if the compressor fails.
    pub fn compress<'a>(&mut self, parts: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        /// Minimum spare output capacity per compressor call, bytes.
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
