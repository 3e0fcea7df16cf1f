//! A store's buffer for reading records, which reads ahead for callers that go forward.

use super::super::record::{HEADER_LEN, Header};
use std::io;

/// Size of a read when nothing suggests that the following records are needed.
pub(super) const WINDOW_MIN: usize = 4 * 1024;
/// Size of a read for callers that read sequentially. Larger ones are no faster.
const WINDOW_MAX: usize = 64 * 1024;

/// Which part of a record the caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Header,
    Whole,
}

/// A part of one block's records.
#[derive(Default)]
pub(super) struct Window {
    block: u32,
    start: u64,
    /// How much of `buffer` holds records.
    len: usize,
    buffer: Vec<u8>,
}

impl Window {
    /// Reads a record of `block` or its header from `at`, but nothing after `end`. Returns fewer
    /// bytes if there are no more.
    ///
    /// `source` fills a buffer from an offset and returns how much it had. It is also told whether
    /// the read continues the one before.
    pub fn read(
        &mut self,
        block: u32,
        (at, end): (u64, u64),
        part: Part,
        mut source: impl FnMut(&mut [u8], u64, bool) -> io::Result<usize>,
    ) -> io::Result<&[u8]> {
        if !suffices(self.bytes(block, at), part) {
            let reach = self.start..=self.start + (self.len + WINDOW_MIN) as u64;
            let onward = self.block == block && self.len > 0 && reach.contains(&at);
            let ahead = if onward { self.len * 2 } else { 0 }.clamp(WINDOW_MIN, WINDOW_MAX);
            if !onward && self.buffer.len() > WINDOW_MAX {
                self.shrink();
            }
            self.move_to(block, at);
            let left = usize::try_from(end.saturating_sub(at)).unwrap_or(usize::MAX);
            let mut source = |buffer: &mut [u8], at| source(buffer, at, onward);
            self.extend(ahead.min(left), &mut source)?;
            if part == Part::Whole
                && let Ok(header) = Header::decode(self.bytes(block, at))
            {
                self.extend(header.len.min(left), &mut source)?;
            }
        }
        Ok(self.bytes(block, at))
    }

    /// Drops the content if it belongs to this block, whose file has changed.
    pub fn forget(&mut self, block: u32) {
        if self.block == block {
            self.len = 0;
        }
    }

    /// Frees a buffer that has grown.
    pub fn shrink(&mut self) {
        if self.buffer.len() > WINDOW_MIN {
            *self = Self::default();
        }
    }

    fn bytes(&self, block: u32, at: u64) -> &[u8] {
        match at.checked_sub(self.start) {
            Some(from) if self.block == block && from < self.len as u64 => {
                &self.buffer[from as usize..self.len]
            }
            _ => &[],
        }
    }

    /// Lets the window begin at `at`, with what it has from there on.
    fn move_to(&mut self, block: u32, at: u64) {
        let kept = self.bytes(block, at).len();
        self.buffer.copy_within(self.len - kept..self.len, 0);
        (self.block, self.start, self.len) = (block, at, kept);
    }

    /// Reads on until the window has `len` bytes.
    fn extend(
        &mut self,
        len: usize,
        source: &mut impl FnMut(&mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<()> {
        if len > self.buffer.len() {
            let mut larger = vec![0; len];
            larger[..self.len].copy_from_slice(&self.buffer[..self.len]);
            self.buffer = larger;
        }
        if len > self.len {
            self.len += source(&mut self.buffer[self.len..len], self.start + self.len as u64)?;
        }
        Ok(())
    }
}

/// Whether `bytes` include the needed part of their first record.
fn suffices(bytes: &[u8], part: Part) -> bool {
    match part {
        Part::Header => bytes.len() >= HEADER_LEN,
        Part::Whole => Header::decode(bytes).is_ok_and(|header| header.len <= bytes.len()),
    }
}
