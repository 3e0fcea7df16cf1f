//! Formats deliveries: `MSG` and `HMSG` lines with their payload.

use super::sub::Subscription;
use crate::base::limits::BORROW_THRESHOLD;
use crate::wire::subject::split_return_path;
use smallvec::SmallVec;
use std::io::IoSlice;
use std::ops::Range;

/// A message of the batch, in 16 bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    /// Offset of the subject; the top bits are [`IN_SIDE`] and [`HAS_HEADERS`].
    pub at: u32,
    /// Bytes from the subject to the final CRLF.
    pub len: u32,
    /// Bytes of headers and body.
    pub size: u32,
    pub subject_len: u32,
}

pub(super) const IN_SIDE: u32 = 1 << 31;
pub(super) const HAS_HEADERS: u32 = 1 << 30;

impl Message {
    #[inline]
    fn offset(&self) -> usize {
        (self.at & !(IN_SIDE | HAS_HEADERS)) as usize
    }
    #[inline]
    fn in_side(&self) -> bool {
        self.at & IN_SIDE != 0
    }
    #[inline]
    pub(super) fn has_headers(&self) -> bool {
        self.at & HAS_HEADERS != 0
    }
}

/// The output for one target. Long payloads stay where they are and are not copied.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub bytes: Vec<u8>,
    /// Pieces in order; empty means all of `bytes`.
    pieces: Vec<Piece>,
    /// Where the current piece of `bytes` starts.
    open: usize,
    pub len: usize,
}

#[derive(Clone, Debug)]
enum Piece {
    Formatted(Range<usize>),
    Input(Range<usize>),
    Side(Range<usize>),
}

/// The buffers that hold the bytes of messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source<'a> {
    /// The input of the read.
    pub input: &'a [u8],
    /// Messages that had to be reformatted.
    pub side: &'a [u8],
}

impl<'a> Source<'a> {
    #[inline]
    fn of(&self, message: &Message) -> &'a [u8] {
        let from = if message.in_side() { self.side } else { self.input };
        &from[message.offset()..message.offset() + message.len as usize]
    }

    /// The published subject.
    #[inline]
    pub(super) fn subject(&self, message: &Message) -> &'a [u8] {
        &self.of(message)[..message.subject_len as usize]
    }

    /// The `len` bytes before the published subject.
    pub(super) fn before(&self, message: &Message, len: usize) -> &'a [u8] {
        let from = if message.in_side() { self.side } else { self.input };
        &from[message.offset() - len..message.offset()]
    }

    /// Everything after the subject and its space.
    #[inline]
    pub(super) fn tail(&self, message: &Message) -> &'a [u8] {
        &self.of(message)[message.subject_len as usize + 1..]
    }

    /// The arguments after the subject, and the payload with its CRLF.
    pub(super) fn args_and_payload(&self, message: &Message) -> (&'a [u8], &'a [u8]) {
        let tail = self.tail(message);
        let (args, body) = tail.split_at(tail.len() - message.size as usize - 4);
        (args, &body[2..])
    }

    /// The reply subject; empty if there is none.
    pub(super) fn reply(&self, message: &Message) -> &'a [u8] {
        self.reply_and_header_size(message).0
    }

    /// The reply subject and the header size, each empty if absent. Scans from the end, since reply
    /// subjects are long.
    #[inline]
    pub(super) fn reply_and_header_size(&self, message: &Message) -> (&'a [u8], &'a [u8]) {
        let split_last = |args: &'a [u8]| match args.iter().rposition(|b| *b == b' ') {
            Some(space) => (&args[..space], &args[space + 1..]),
            None => (&args[..0], args),
        };
        let (rest, _) = split_last(self.args_and_payload(message).0);
        if message.has_headers() { split_last(rest) } else { (rest, &rest[..0]) }
    }
}

impl Output {
    /// Reserves `capacity` bytes. Unused capacity takes no physical memory, whereas a buffer that
    /// grows leaves freed ones behind.
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self { bytes: Vec::with_capacity(capacity), ..Self::default() }
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.pieces.clear();
        self.open = 0;
        self.len = 0;
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Formats deliveries that begin as the previous one did. `opening` is that beginning, from its
    /// `MSG` on.
    pub(super) fn repeat(
        &mut self,
        source: &Source<'_>,
        opening: Range<usize>,
        messages: &[Message],
    ) {
        for message in messages {
            if message.has_headers() {
                self.bytes.push(b'H');
                self.len += 1;
            }
            self.bytes.extend_from_within(opening.clone());
            self.len += opening.len();
            self.tail(source, message);
        }
    }

    /// Formats one delivery.
    #[inline]
    pub(super) fn message(
        &mut self,
        source: &Source<'_>,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
    ) {
        let verb: &[u8] = if message.has_headers() { b"HMSG " } else { b"MSG " };
        let subject = deliver_as.unwrap_or_else(|| source.subject(message));
        let sid = sub.sid();
        self.bytes.extend_from_slice(verb);
        self.bytes.extend_from_slice(subject);
        self.bytes.push(b' ');
        self.bytes.extend_from_slice(sid);
        self.bytes.push(b' ');
        self.len += verb.len() + subject.len() + sid.len() + 2;
        self.tail(source, message);
    }

    #[inline]
    pub(super) fn tail(&mut self, source: &Source<'_>, message: &Message) {
        let tail = source.tail(message);
        self.len += tail.len();
        if tail.len() < BORROW_THRESHOLD {
            self.bytes.extend_from_slice(tail);
        } else {
            self.borrow(message, tail.len());
        }
    }

    #[cold]
    pub(super) fn borrow(&mut self, message: &Message, tail_len: usize) {
        self.pieces.push(Piece::Formatted(self.open..self.bytes.len()));
        self.open = self.bytes.len();
        let end = message.offset() + message.len as usize;
        let range = end - tail_len..end;
        self.pieces.push(if message.in_side() { Piece::Side(range) } else { Piece::Input(range) });
    }

    /// Formats a delivery that cannot reuse the published bytes: strips the gateway prefix of the
    /// reply subject and, unless `headers` is set, the headers.
    pub(super) fn rewritten(
        &mut self,
        source: &Source<'_>,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
        headers: bool,
    ) {
        let (args, payload) = source.args_and_payload(message);
        let header_len = if message.has_headers() { header_len(&split(args)) } else { 0 };
        let header_len = header_len.min(message.size as usize);
        let body = if headers { payload } else { &payload[header_len..] };
        let subject = deliver_as.unwrap_or_else(|| source.subject(message));
        let reply = source.reply(message);
        let reply = split_return_path(reply).map_or(reply, |(_, reply)| reply);
        let before = self.bytes.len();
        self.bytes.extend_from_slice(if headers { b"HMSG " } else { b"MSG " });
        for arg in [subject, sub.sid(), reply].into_iter().filter(|arg| !arg.is_empty()) {
            self.bytes.extend_from_slice(arg);
            self.bytes.push(b' ');
        }
        if headers {
            self.bytes.extend_from_slice(itoa::Buffer::new().format(header_len).as_bytes());
            self.bytes.push(b' ');
        }
        self.bytes.extend_from_slice(itoa::Buffer::new().format(body.len() - 2).as_bytes());
        self.bytes.extend_from_slice(b"\r\n");
        self.bytes.extend_from_slice(body);
        self.len += self.bytes.len() - before;
    }

    /// The pieces in order.
    pub(super) fn parts<'a>(&'a self, source: &Source<'a>) -> SmallVec<[IoSlice<'a>; 4]> {
        let mut parts = SmallVec::new();
        for piece in &self.pieces {
            parts.push(IoSlice::new(match piece {
                Piece::Formatted(range) => &self.bytes[range.clone()],
                Piece::Input(range) => &source.input[range.clone()],
                Piece::Side(range) => &source.side[range.clone()],
            }));
        }
        parts.push(IoSlice::new(&self.bytes[self.open..]));
        parts
    }
}

/// Splits the arguments of a line with single spaces.
pub(super) fn split(args: &[u8]) -> SmallVec<[&[u8]; 4]> {
    args.split(|b| *b == b' ').collect()
}

pub(super) fn header_len(args: &[&[u8]]) -> usize {
    let at = args.len().saturating_sub(2);
    args.get(at).and_then(|arg| crate::wire::parser::parse_size(arg)).unwrap_or(0)
}
