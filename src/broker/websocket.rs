//! The WebSocket layer of a connection, between its protocol and TLS or the socket.
//!
//! The reader decodes frames and the writing thread encodes them, each under its own lock.

use super::compression::Compression;
use crate::base::Rng;
use crate::base::limits::MAX_PAYLOAD;
use crate::base::lock::{Mutex, Rank};
use crate::base::net::Stream;
use crate::tls::session::TlsSession;
use crate::wire::mqtt::packet::Boundaries;
use crate::wire::websocket::{
    Answers, Deflater, Ended, Framing, Opcode, Received, Receiver, close_payload, control,
};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

/// Most framed bytes read at once.
const RAW_READ: usize = 64 * 1024;
/// The least and the most where messages may be compressed. A few bytes can make the decompressor
/// start anew and bring nothing, so a read is at most twice what the last one has brought.
const RAW_READ_COMPRESSED: (usize, usize) = (512, 16 * 1024);
/// Most bytes that are framed before writing.
const WRITE_STEP: usize = 256 * 1024;

thread_local! {
    static RAW: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static OUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static DEFLATER: RefCell<Option<Deflater>> = const { RefCell::new(None) };
}

/// A socket with optional compression and TLS.
#[derive(Clone, Copy, Debug)]
pub struct Carrier<'a> {
    /// The socket.
    pub stream: &'a Stream,
    /// Its TLS session, if it has one.
    pub tls: Option<&'a TlsSession>,
    /// Its compression, if another server agreed to it.
    pub compression: Option<&'a Compression>,
}

impl<'a> Carrier<'a> {
    /// A socket without compression.
    pub fn new(stream: &'a Stream, tls: Option<&'a TlsSession>) -> Self {
        Self { stream, tls, compression: None }
    }

    /// Reads clear text; `Ready(Ok(0))` means the peer closed.
    pub fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.compression {
            None => self.poll_packed(cx, buf),
            Some(compression) => {
                compression.poll_read(cx, buf, |cx, raw| self.poll_packed(cx, raw))
            }
        }
    }

    fn poll_packed(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.tls {
            None => self.stream.poll_read(cx, buf),
            Some(tls) => tls.poll_read(self.stream, cx, buf),
        }
    }

    /// Writes until the socket accepts no more. Returns the number of bytes, and whether some are
    /// left.
    pub fn write(&self, bytes: &[u8]) -> io::Result<(usize, bool)> {
        match self.compression {
            None => self.write_packed(bytes),
            Some(compression) => {
                compression.write(&[IoSlice::new(bytes)], 0, |bytes| self.write_packed(bytes))
            }
        }
    }

    /// Writes compressed bytes, or those of a socket without compression.
    pub(super) fn write_packed(&self, bytes: &[u8]) -> io::Result<(usize, bool)> {
        if let Some(tls) = self.tls {
            return tls.write(self.stream, &[IoSlice::new(bytes)], 0);
        }
        let mut sent = 0;
        while sent < bytes.len() {
            match self.stream.try_write(&bytes[sent..]) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero)),
                Ok(n) => sent += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok((sent, true)),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok((sent, false))
    }

    fn wants_write(&self) -> bool {
        self.tls.is_some_and(TlsSession::wants_write)
            || self.compression.is_some_and(Compression::wants_write)
    }
}

/// This server's end of a WebSocket connection.
#[derive(Debug)]
pub struct WebsocketSession {
    reading: Mutex<Reading>,
    writing: Mutex<Writing>,
    wants_write: AtomicBool,
    /// Most bytes of a compressed message.
    max_payload: AtomicUsize,
}

#[derive(Debug)]
struct Reading {
    receiver: Receiver,
    /// Received bytes; those after `read` are not decoded yet.
    kept: Vec<u8>,
    read: usize,
    /// Most bytes to read at once.
    window: usize,
}

#[derive(Debug)]
struct Writing {
    framing: Framing,
    /// Generates frame masks, which must be unpredictable.
    masks: Rng,
    /// Set if each MQTT packet gets a frame of its own.
    packets: Option<Boundaries>,
    pongs: Vec<u8>,
    /// The payload of the frame that ends the connection.
    close: Option<Vec<u8>>,
    /// Framed bytes that the socket did not accept yet.
    outgoing: Vec<u8>,
    sent: usize,
}

impl WebsocketSession {
    /// Starts a session after the HTTP upgrade. `masked` says whether the peer masks its frames;
    /// `masks` generates this side's masks, if `framing` needs any.
    pub fn new(framing: Framing, masked: bool, masks: Rng) -> Self {
        let receiver = Receiver::new(masked, framing.compressed);
        let window = if framing.compressed { RAW_READ_COMPRESSED.0 } else { RAW_READ };
        let reading = Reading { receiver, kept: Vec::new(), read: 0, window };
        let writing = Writing {
            framing,
            masks,
            packets: None,
            pongs: Vec::new(),
            close: None,
            outgoing: Vec::new(),
            sent: 0,
        };
        Self {
            reading: Mutex::new(Rank::Websocket, reading),
            writing: Mutex::new(Rank::Websocket, writing),
            wants_write: false.into(),
            max_payload: MAX_PAYLOAD.into(),
        }
    }

    /// Makes a text frame end the connection, as MQTT demands. Each packet gets a frame of its own,
    /// since Paho's C library reads only the first one. That library never asks for compression, which
    /// works better on many packets.
    pub fn carry_mqtt(&self) {
        self.reading.lock().receiver.refuse_text();
        let mut writing = self.writing.lock();
        writing.packets = (!writing.framing.compressed).then(Boundaries::default);
    }

    /// Whether messages are compressed.
    pub fn is_compressed(&self) -> bool {
        self.writing.lock().framing.compressed
    }

    /// Sets how long a compressed message may be; `None` means the default.
    pub fn set_max_payload(&self, max: Option<usize>) {
        self.max_payload.store(max.unwrap_or(MAX_PAYLOAD), Ordering::Relaxed);
    }

    /// Reads message payloads; `Ready(Ok(0))` means the client closed. May queue control frames.
    pub fn poll_read(
        &self,
        carrier: Carrier<'_>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let max = self.max_payload.load(Ordering::Relaxed);
        let (read, answers) = {
            let mut reading = self.reading.lock();
            let read = reading.poll(carrier, cx, buf, max);
            (read, reading.receiver.take_answers())
        };
        if answers != Answers::default() {
            let mut writing = self.writing.lock();
            if !answers.pongs.is_empty() {
                self.wants_write.store(true, Ordering::Release);
            }
            writing.answer(answers);
        }
        read
    }

    /// Writes what was left over before, then frames and writes `parts` from byte `skip` on.
    /// Returns how far it got in `parts`, and whether the socket accepts no more. Only the holder
    /// of the connection's output may call it.
    pub fn write(
        &self,
        carrier: Carrier<'_>,
        parts: &[IoSlice<'_>],
        skip: usize,
    ) -> io::Result<(usize, bool)> {
        let mut writing = self.writing.lock();
        let total: usize = parts.iter().map(|p| p.len()).sum();
        let mut done = skip;
        loop {
            let blocked = writing.push(carrier)?;
            let over = done == total && writing.pongs.is_empty();
            if blocked || over {
                self.wants_write.store(blocked, Ordering::Release);
                return Ok((done, blocked));
            }
            done += writing.send(carrier, parts, done)?;
        }
    }

    /// Whether there are pongs to send, or framed bytes that the socket did not accept yet.
    pub fn wants_write(&self) -> bool {
        self.wants_write.load(Ordering::Acquire)
    }

    /// Why a frame or a message of the client was refused.
    pub fn problem(&self) -> Option<String> {
        match self.reading.lock().receiver.ended()? {
            Ended::Closed => None,
            Ended::Frame(bad) => Some(bad.to_string()),
            Ended::Message(bad) => Some(bad.to_string()),
        }
    }

    /// Sets the close frame's status and text, unless a frame from the client has already set them.
    pub fn end_with(&self, status: u16, text: &str) {
        let mut writing = self.writing.lock();
        writing.close.get_or_insert_with(|| close_payload(status, text));
    }

    /// Sends the closing frame, as far as the socket accepts it.
    pub fn close(&self, carrier: Carrier<'_>) {
        let mut writing = self.writing.lock();
        let Some(payload) = writing.close.take() else { return };
        // Ignore errors, because the connection ends anyway.
        if let Ok(false) = writing.push(carrier) {
            let mut frame = Vec::new();
            let Writing { framing, masks, .. } = &mut *writing;
            framing.controls(&control(Opcode::Close, &payload), masks, &mut frame);
            let _ = carrier.write(&frame);
        }
    }
}

impl Reading {
    fn poll(
        &mut self,
        carrier: Carrier<'_>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
        max: usize,
    ) -> Poll<io::Result<usize>> {
        let mut has_read = false;
        loop {
            let n = self.take_kept(buf, max);
            if n > 0 {
                return Poll::Ready(Ok(n));
            }
            match self.receiver.ended() {
                None => {}
                Some(Ended::Closed) => return Poll::Ready(Ok(0)),
                Some(Ended::Frame(bad)) => return Poll::Ready(Err(io::Error::other(bad))),
                Some(Ended::Message(bad)) => return Poll::Ready(Err(io::Error::other(bad))),
            }
            // Frames without payload must not keep the thread from other tasks.
            if std::mem::replace(&mut has_read, true) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let read = RAW.with_borrow_mut(|raw| {
                raw.resize(RAW_READ, 0);
                let n = ready!(carrier.poll_read(cx, &mut raw[..self.window]))?;
                Poll::Ready(io::Result::Ok((n, self.take_new(&mut raw[..n], buf, max))))
            });
            if read.is_pending() {
                self.receiver.rest();
            }
            let (received, n) = ready!(read)?;
            if self.window < RAW_READ {
                self.window = (2 * n).clamp(RAW_READ_COMPRESSED.0, RAW_READ_COMPRESSED.1);
            }
            if received == 0 || n > 0 {
                return Poll::Ready(Ok(n));
            }
        }
    }

    /// Decodes buffered bytes; returns the number of bytes written to `buf`.
    fn take_kept(&mut self, buf: &mut [u8], max: usize) -> usize {
        let Received { used, written } = self.receiver.read(&mut self.kept[self.read..], buf, max);
        self.read += used;
        if self.read == self.kept.len() {
            (self.kept, self.read) = (Vec::new(), 0);
        }
        written
    }

    /// Like [`Reading::take_kept`], for bytes that were just received.
    fn take_new(&mut self, new: &mut [u8], buf: &mut [u8], max: usize) -> usize {
        if !self.kept.is_empty() {
            self.kept.drain(..std::mem::take(&mut self.read));
            self.kept.extend_from_slice(new);
            return self.take_kept(buf, max);
        }
        let Received { used, written } = self.receiver.read(new, buf, max);
        self.kept = new[used..].to_vec();
        written
    }
}

impl Writing {
    fn answer(&mut self, answers: Answers) {
        /// Limit on unsent pongs in bytes; beyond it, only the newest are kept.
        const PONGS_MAX: usize = 16 * 1024;
        if self.pongs.len() > PONGS_MAX {
            self.pongs.clear();
        }
        self.pongs.extend(answers.pongs);
        self.close = answers.close.or(self.close.take());
    }

    /// Frames and writes the next part of `parts` from byte `skip` on, after the pongs. Returns its
    /// length. The thread's buffer takes the frames, and what the socket does not accept is kept.
    fn send(
        &mut self,
        carrier: Carrier<'_>,
        parts: &[IoSlice<'_>],
        skip: usize,
    ) -> io::Result<usize> {
        OUT.with_borrow_mut(|out| {
            out.clear();
            let Self { framing, masks, packets, pongs, .. } = self;
            framing.controls(&std::mem::take(pongs), masks, out);
            let taken = slice(parts, skip, WRITE_STEP);
            DEFLATER.with_borrow_mut(|deflater| {
                let mut frame = smallvec::SmallVec::<[&[u8]; 8]>::new();
                for mut part in taken.iter().copied() {
                    while let Some(end) = packets.as_mut().and_then(|packets| packets.next(part)) {
                        frame.push(&part[..end]);
                        framing.encode(frame.iter().copied(), deflater, masks, out);
                        frame.clear();
                        part = &part[end..];
                    }
                    frame.push(part);
                }
                framing.encode(frame.iter().copied(), deflater, masks, out);
            });
            let (sent, _) = carrier.write(out)?;
            self.outgoing.extend_from_slice(&out[sent..]);
            Ok(taken.iter().map(|part| part.len()).sum())
        })
    }

    /// Writes kept frames; returns whether the socket accepts no more.
    fn push(&mut self, carrier: Carrier<'_>) -> io::Result<bool> {
        if self.outgoing.is_empty() && !carrier.wants_write() {
            return Ok(false);
        }
        let (sent, blocked) = carrier.write(&self.outgoing[self.sent..])?;
        self.sent += sent;
        if !blocked {
            (self.outgoing, self.sent) = (Vec::new(), 0);
        }
        Ok(blocked)
    }
}

/// `len` bytes of `parts` from byte `skip` on, or as many as there are.
fn slice<'a>(
    parts: &'a [IoSlice<'a>],
    mut skip: usize,
    mut len: usize,
) -> smallvec::SmallVec<[&'a [u8]; 8]> {
    let mut found = smallvec::SmallVec::new();
    for part in parts {
        let rest = &part[skip.min(part.len())..];
        skip -= part.len() - rest.len();
        let now = &rest[..rest.len().min(len)];
        len -= now.len();
        if !now.is_empty() {
            found.push(now);
        }
    }
    found
}
