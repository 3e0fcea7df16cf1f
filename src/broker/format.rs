//! Formats deliveries: `MSG` and `HMSG` lines with their payload.

use super::sub::Subscription;
use crate::base::limits::BORROW_THRESHOLD;
use crate::wire::line::{self, Arg, Sizes};
use crate::wire::mark;
use crate::wire::subject::split_return_path;
use smallvec::SmallVec;
use std::io::IoSlice;
use std::ops::Range;

/// A message of the batch, in 16 bytes. Its subjects were checked when it was added.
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

    /// The subject that a subscriber sees: that of a match result, or else the published one.
    #[inline]
    pub(super) fn shown<'b>(&self, message: &Message, deliver_as: Option<&'b [u8]>) -> Arg<'b>
    where
        'a: 'b,
    {
        Arg::checked_before(deliver_as.unwrap_or_else(|| self.subject(message)))
    }

    /// The reply subject, the header block, and the body with its CRLF.
    pub(super) fn parts(&self, message: &Message) -> (&'a [u8], &'a [u8], &'a [u8]) {
        let (reply, header_size) = self.reply_and_header_size(message);
        let headers = crate::wire::parser::parse_size(header_size).unwrap_or(0);
        let payload = self.args_and_payload(message).1;
        let (headers, body) = payload.split_at(headers.min(message.size as usize));
        (reply, headers, body)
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
        let (subject, from) = (source.shown(message, deliver_as), self.bytes.len());
        line::client_opening(&mut self.bytes, message.has_headers(), subject, sub.sid_arg());
        self.len += self.bytes.len() - from;
        self.tail(source, message);
    }

    #[inline(always)]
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
    fn borrow(&mut self, message: &Message, tail_len: usize) {
        self.pieces.push(Piece::Formatted(self.open..self.bytes.len()));
        self.open = self.bytes.len();
        let end = message.offset() + message.len as usize;
        let range = end - tail_len..end;
        self.pieces.push(if message.in_side() { Piece::Side(range) } else { Piece::Input(range) });
    }

    /// Formats a delivery that cannot reuse the published bytes: strips the prefixes of the
    /// reply subject and, unless `headers` is set, the headers.
    pub(super) fn rewritten(
        &mut self,
        source: &Source<'_>,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
        headers: bool,
    ) {
        let (reply, block, body) = source.parts(message);
        let block = headers.then_some(block);
        let reply = mark::bare(split_return_path(reply).map_or(reply, |(_, reply)| reply));
        let reply = (!reply.is_empty()).then(|| Arg::checked_before(reply));
        let (subject, from) = (source.shown(message, deliver_as), self.bytes.len());
        line::client_message(&mut self.bytes, subject, sub.sid_arg(), reply, sizes(block, body));
        self.end_message(from, message, block, body);
    }

    /// Completes the message whose line begins at `from`. `body` ends with the message's CRLF.
    pub(super) fn end_message(
        &mut self,
        from: usize,
        message: &Message,
        headers: Option<&[u8]>,
        body: &[u8],
    ) {
        self.bytes.extend_from_slice(headers.unwrap_or_default());
        self.len += self.bytes.len() - from + body.len();
        if body.len() < BORROW_THRESHOLD {
            self.bytes.extend_from_slice(body);
        } else {
            self.borrow(message, body.len());
        }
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

/// The sizes of a message whose `body` ends with a CRLF.
pub(super) fn sizes(headers: Option<&[u8]>, body: &[u8]) -> Sizes {
    let headers = headers.map(<[u8]>::len);
    Sizes { headers, total: headers.unwrap_or(0) + body.len() - "\r\n".len() }
}
