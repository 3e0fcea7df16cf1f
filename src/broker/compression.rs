//! S2 compression of connections between servers.
//!
//! As upstream, each write is a separate S2 stream. The reader also accepts a single stream for the
//! whole connection.

use crate::base::lock::{Mutex, Rank};
use crate::wire::s2::{self, BLOCK_MAX, BLOCK_WRITTEN, CHUNK_HEADER_LEN, Level};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, ready};

/// Most compressed bytes read at once.
const RAW_READ: usize = 64 * 1024;
/// Reads without any content after which other tasks get their turn.
const READS_PER_POLL: usize = 4;
/// Longest chunk that is accepted. One with a whole block that does not compress fits.
const CHUNK_MAX: usize = BLOCK_MAX + 1024;
/// An empty buffer of at most this many bytes is kept.
const KEEP: usize = 64 * 1024;

thread_local! {
    static RAW: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The compression of one connection.
#[derive(Debug)]
pub struct Compression {
    level: AtomicU8,
    reading: Mutex<Reading>,
    /// Compressed bytes that were not accepted yet.
    unsent: Mutex<Vec<u8>>,
    wants_write: AtomicBool,
}

#[derive(Debug, Default)]
struct Reading {
    /// Received bytes; the chunks after the first `decoded` of them are not decoded yet.
    raw: Vec<u8>,
    decoded: usize,
    /// How many more bytes the peer may send or have decompressed; `None` means any number.
    left: Option<usize>,
    /// Whether the S2 stream identifier has arrived.
    begun: bool,
    /// Decoded bytes; the first `read` of them are taken.
    clear: Vec<u8>,
    read: usize,
}

impl Compression {
    /// Starts compression. `received` holds compressed bytes already read from the peer.
    pub fn new(level: Level, received: Vec<u8>) -> Self {
        let reading = Reading { raw: received, ..Reading::default() };
        Self {
            level: AtomicU8::new(level as u8),
            reading: Mutex::new(Rank::Leaf, reading),
            unsent: Mutex::new(Rank::Leaf, Vec::new()),
            wants_write: AtomicBool::new(false),
        }
    }

    /// The compression level of the output.
    pub fn level(&self) -> Level {
        let level = self.level.load(Ordering::Relaxed);
        let all = [Level::Uncompressed, Level::Fast, Level::Better, Level::Best];
        all.into_iter().find(|known| *known as u8 == level).unwrap_or_default()
    }

    /// Sets the compression level of later writes.
    pub fn set_level(&self, level: Level) {
        self.level.store(level as u8, Ordering::Relaxed);
    }

    /// Limits the input from now on, for a peer that has not logged in. Each chunk counts with its
    /// own length or that of its content, whichever is greater. `None` lifts the limit.
    pub fn limit_input(&self, bytes: Option<usize>) {
        self.reading.lock().left = bytes;
    }

    /// Whether there are compressed bytes left to write.
    pub fn wants_write(&self) -> bool {
        self.wants_write.load(Ordering::Acquire)
    }

    /// Reads decompressed bytes; `below` supplies the compressed ones.
    pub fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
        mut below: impl FnMut(&mut Context<'_>, &mut [u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut reads = 0;
        loop {
            let n = self.reading.lock().take(buf)?;
            if n > 0 {
                return Poll::Ready(Ok(n));
            }
            if reads == READS_PER_POLL {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            reads += 1;
            let received = RAW.with_borrow_mut(|raw| {
                raw.resize(RAW_READ, 0);
                let n = ready!(below(cx, raw))?;
                self.reading.lock().receive(&raw[..n]);
                Poll::Ready(io::Result::Ok(n))
            });
            if ready!(received)? == 0 {
                return Poll::Ready(Ok(0));
            }
        }
    }

    /// Flushes leftover bytes, then compresses and writes `parts` from byte `skip` on. `below`
    /// writes compressed bytes. Both return how far they got and whether the socket is full. Only
    /// the holder of the connection's output may call this.
    pub fn write(
        &self,
        parts: &[IoSlice<'_>],
        skip: usize,
        mut below: impl FnMut(&[u8]) -> io::Result<(usize, bool)>,
    ) -> io::Result<(usize, bool)> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let mut unsent = std::mem::take(&mut *self.unsent.lock());
        let mut done = skip;
        loop {
            // Call `below` even if `unsent` is empty: a lower layer may have bytes to flush.
            let (sent, blocked) = below(&unsent)?;
            if blocked || sent < unsent.len() {
                unsent.drain(..sent);
                self.wants_write.store(!unsent.is_empty(), Ordering::Release);
                *self.unsent.lock() = unsent;
                return Ok((done, true));
            }
            unsent.clear();
            if done == total {
                self.wants_write.store(false, Ordering::Release);
                return Ok((done, false));
            }
            let block = slice(parts, done, BLOCK_WRITTEN);
            s2::encode_identifier(&mut unsent);
            s2::encode_block_at(self.level(), &block, &mut unsent);
            done += block.len();
        }
    }
}

impl Reading {
    fn receive(&mut self, bytes: &[u8]) {
        self.raw.drain(..std::mem::take(&mut self.decoded));
        self.raw.extend_from_slice(bytes);
    }

    /// Moves decoded bytes to `buf`; 0 if more have to be received first.
    fn take(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.read == self.clear.len() {
            self.clear.clear();
            self.clear.shrink_to(KEEP);
            self.read = 0;
            if !self.decode()? {
                return Ok(0);
            }
        }
        let rest = &self.clear[self.read..];
        let n = rest.len().min(buf.len());
        buf[..n].copy_from_slice(&rest[..n]);
        self.read += n;
        Ok(n)
    }

    /// Decodes the next chunk; false if it is not complete.
    fn decode(&mut self) -> io::Result<bool> {
        let raw = &self.raw[self.decoded..];
        let Some(&[kind, a, b, c]) = raw.first_chunk::<CHUNK_HEADER_LEN>() else {
            return Ok(false);
        };
        let len = u32::from_le_bytes([a, b, c, 0]) as usize;
        let (end, left) = (CHUNK_HEADER_LEN + len, self.left.unwrap_or(usize::MAX));
        if len > CHUNK_MAX || end > left {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "compressed chunk too long"));
        }
        let Some(body) = raw.get(CHUNK_HEADER_LEN..end) else { return Ok(false) };
        let (at, most) = (usize::from(self.begun), left.min(BLOCK_MAX));
        s2::decode_chunk_within(kind, body, at, most, &mut self.clear)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
        self.left = self.left.map(|left| left - end.max(self.clear.len()));
        self.begun = true;
        self.decoded += end;
        if self.decoded == self.raw.len() {
            self.receive(&[]);
            self.raw.shrink_to(KEEP);
        }
        Ok(true)
    }
}

/// At most `len` bytes of `parts` from byte `skip` on.
fn slice(parts: &[IoSlice<'_>], mut skip: usize, len: usize) -> Vec<u8> {
    let mut found = Vec::new();
    for part in parts {
        let rest = &part[skip.min(part.len())..];
        skip -= part.len() - rest.len();
        found.extend_from_slice(&rest[..rest.len().min(len - found.len())]);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    /// Reads everything from `wire`, `step` bytes at once.
    fn read(wire: &[u8], step: usize) -> io::Result<Vec<u8>> {
        let compression = Compression::new(Level::Fast, Vec::new());
        let (mut at, mut clear) = (0, Vec::new());
        let mut cx = Context::from_waker(Waker::noop());
        let mut buf = [0; 1000];
        loop {
            let read = compression.poll_read(&mut cx, &mut buf, |_, raw| {
                let n = step.min(wire.len() - at).min(raw.len());
                raw[..n].copy_from_slice(&wire[at..at + n]);
                at += n;
                Poll::Ready(Ok(n))
            });
            match read {
                Poll::Ready(Ok(0)) => return Ok(clear),
                Poll::Ready(Ok(n)) => clear.extend_from_slice(&buf[..n]),
                Poll::Ready(Err(e)) => return Err(e),
                Poll::Pending => {}
            }
        }
    }

    #[test]
    fn what_a_slow_socket_takes_comes_out_whole() {
        let compression = Compression::new(Level::Better, Vec::new());
        let text = b"PUB foo 5\r\nhello\r\n".repeat(100_000);
        let parts = [IoSlice::new(&text[..77]), IoSlice::new(&text[77..])];
        let (mut wire, mut done, mut turn) = (Vec::new(), 0, 0);
        while done < text.len() || compression.wants_write() {
            turn += 1;
            let mut room = 9;
            (done, _) = compression
                .write(&parts, done, |bytes| {
                    let n = bytes.len().min(room);
                    room -= n;
                    wire.extend_from_slice(&bytes[..n]);
                    Ok((n, n < bytes.len()))
                })
                .unwrap();
        }
        assert!(turn > 2 && wire.len() < text.len() / 10);
        for step in [1, 7, 4096, usize::MAX] {
            assert!(read(&wire, step).unwrap() == text, "{step}");
        }
    }

    #[test]
    fn what_claims_too_much_is_refused() {
        let mut wire = Vec::new();
        s2::encode_identifier(&mut wire);
        // A block that claims 4 GiB.
        let huge = [0, 9, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f];
        assert!(read(&[&wire[..], &huge].concat(), 5).is_err());
        assert!(read(&[&wire[..], &[0xfe, 0xff, 0xff, 0xff]].concat(), 5).is_err());
        assert!(read(b"PING\r\n", 5).is_err());
    }
}
