//! Parses the NATS protocol as clients speak it.
//!
//! [`parse`] takes one operation off the front of a buffer. It keeps no state: the caller keeps
//! incomplete lines and payloads and calls again with more bytes. It copies nothing; operations
//! borrow from the buffer.
//!
//! It accepts exactly what upstream's state machine accepts (`server/parser.go`), with its quirks:
//! verbs in any case, tabs as separators, any text between `PING` and the end of its line, and a
//! lone `\n` as line end.

mod args;

pub use args::{parse_size, split_args};

use crate::base::text::quote;
use memchr::memchr;
use thiserror::Error;

/// The limits that the parser enforces, from the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Longest argument line, bytes.
    pub max_control_line: usize,
    /// Longest payload with headers, bytes; `None` means no limit.
    pub max_payload: Option<usize>,
    /// Whether the connection may send headers.
    pub headers: bool,
}

/// A published message, as offsets into the buffer it was parsed from.
///
/// If the line is canonical (single spaces, CRLF), everything after the subject and its space is
/// identical to the tail of the `MSG` that delivers it, so delivery needs no formatting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pub<'a> {
    /// The subject it is published to.
    pub subject: &'a [u8],
    /// The reply subject; empty if there is none.
    pub reply: &'a [u8],
    /// Header bytes at the front of `payload`; `None` for `PUB`.
    pub header_len: Option<usize>,
    /// The header size as the client wrote it; empty for `PUB`.
    pub header_size: &'a [u8],
    /// The total size as the client wrote it.
    pub size: &'a [u8],
    /// Headers and body.
    pub payload: &'a [u8],
    /// Offset of the subject in the buffer.
    pub subject_at: usize,
    /// Whether the line is canonical.
    pub canonical: bool,
}

/// One protocol operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op<'a> {
    /// `PUB` and `HPUB`.
    Pub(Pub<'a>),
    /// `SUB`, with its arguments as written.
    Sub(&'a [u8]),
    /// `UNSUB`, with its arguments as written.
    Unsub(&'a [u8]),
    /// `CONNECT`, with its JSON as written.
    Connect(&'a [u8]),
    /// `INFO`, with its JSON as written.
    Info(&'a [u8]),
    /// `-ERR`, with its text as written.
    Err(&'a [u8]),
    /// `PING`.
    Ping,
    /// `PONG`.
    Pong,
    /// `+OK`.
    Ok,
}

/// The result of parsing the front of a buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// An operation and its length in bytes.
    Op(Op<'a>, usize),
    /// The start of an operation.
    Incomplete {
        /// Length of the whole operation; 0 if unknown.
        need: usize,
    },
    /// The bytes are not a valid operation.
    Fail(ParseError),
}

/// Why bytes are not a valid operation.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ParseError {
    /// No verb starts with these bytes, or a payload does not end in CRLF.
    #[error("parser ERROR, state={state}, i={at}: proto='{snippet}...'")]
    Unknown {
        /// The number of upstream's parser state at the error.
        state: usize,
        /// Offset of the error from the start of the operation.
        at: usize,
        /// The bytes around the error, quoted.
        snippet: String,
    },
    /// A line longer than allowed.
    #[error("maximum control line exceeded")]
    MaxControlLine {
        /// Its length so far.
        len: usize,
        /// The start of the line, quoted.
        snippet: String,
    },
    /// A payload longer than allowed.
    #[error("maximum payload exceeded")]
    MaxPayload {
        /// The size that the client announced.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// `HPUB` from a connection that did not enable headers.
    #[error("message headers not supported")]
    HeadersNotSupported,
    /// Invalid arguments.
    #[error("{0}")]
    Args(String),
}

/// Bytes quoted in an error about an unknown operation.
const SNIPPET: usize = 32;
/// Bytes quoted in an error about a line that is too long.
const LINE_SNIPPET: usize = 128;

/// Takes one operation off the front of `buf`.
#[inline]
pub fn parse<'a>(buf: &'a [u8], limits: &Limits) -> Step<'a> {
    if let Some(step) = fast_pub(buf, limits) {
        return step;
    }
    let Some(first) = buf.first() else { return Step::Incomplete { need: 0 } };
    match first.to_ascii_uppercase() {
        b'P' => match buf.get(1).map(u8::to_ascii_uppercase) {
            Some(b'U') | None => publication(buf, b"PUB", false, limits),
            Some(b'I') => bare(buf, b"PING", Op::Ping, limits),
            Some(b'O') => bare(buf, b"PONG", Op::Pong, limits),
            Some(_) => unknown(buf, state(b"P", 1), 1),
        },
        b'H' => publication(buf, b"HPUB", true, limits),
        b'S' => line(buf, b"SUB", Gap::Required, limits, Op::Sub),
        b'U' => line(buf, b"UNSUB", Gap::Required, limits, Op::Unsub),
        b'C' => line(buf, b"CONNECT", Gap::Optional, limits, Op::Connect),
        b'I' => line(buf, b"INFO", Gap::Optional, limits, Op::Info),
        b'+' => bare(buf, b"+OK", Op::Ok, limits),
        b'-' => line(buf, b"-ERR", Gap::Required, limits, Op::Err),
        _ => unknown(buf, 0, 0),
    }
}

/// Parses the common forms `PUB subject [reply] size\r\n` and the same for `HPUB` in one pass.
/// Returns `None` for anything else, including incomplete and invalid lines, which the general code
/// handles.
#[inline]
fn fast_pub<'a>(buf: &'a [u8], limits: &Limits) -> Option<Step<'a>> {
    let (verb_len, headers) = match buf {
        [b'P', b'U', b'B', b' ', ..] => (4, false),
        [b'H', b'P', b'U', b'B', b' ', ..] if limits.headers => (5, true),
        _ => return None,
    };
    let rest = &buf[verb_len..];
    let subject_len = token_len(rest)?;
    let mut at = subject_len + 1;
    let mut reply: &[u8] = &[];
    let sizes = match sizes(&rest[at..], headers) {
        Some(sizes) => sizes,
        None => {
            let reply_len = token_len(&rest[at..])?;
            reply = &rest[at..at + reply_len];
            at += reply_len + 1;
            sizes(&rest[at..], headers)?
        }
    };
    let line_end = at + sizes.end;
    if rest.get(line_end + 1) != Some(&b'\n') || line_end > limits.max_control_line {
        return None;
    }
    let size = sizes.total;
    if limits.max_payload.is_some_and(|max| size > max) {
        return None;
    }
    let body = line_end + 2;
    let need = verb_len + body + size + 2;
    let Some(payload) = rest.get(body..body + size) else {
        return Some(Step::Incomplete { need });
    };
    if rest.get(body + size..body + size + 2)? != b"\r\n" {
        return None;
    }
    let publication = Pub {
        subject: &rest[..subject_len],
        reply,
        header_len: headers.then_some(sizes.header),
        header_size: &rest[at..at + sizes.header_digits],
        size: &rest[at + sizes.total_at..line_end],
        payload,
        subject_at: verb_len,
        canonical: true,
    };
    Some(Step::Op(Op::Pub(publication), need))
}

/// Length of the token at the front of `s`, if exactly one space and then the next token follow.
///
/// Checks eight bytes at a time. The lowest marked byte is the first one below `!`. If that is a
/// control character, the general code handles the line.
#[inline]
fn token_len(s: &[u8]) -> Option<usize> {
    const EACH: u64 = 0x0101_0101_0101_0101;
    let mut len = 0;
    while let Some(word) = s[len..].first_chunk::<8>() {
        let word = u64::from_le_bytes(*word);
        let low = word.wrapping_sub(EACH * 0x21) & !word & (EACH * 0x80);
        if low != 0 {
            len += low.trailing_zeros() as usize / 8;
            return ends_token(s, len).then_some(len);
        }
        len += 8;
    }
    len += s[len..].iter().position(|b| *b <= b' ')?;
    ends_token(s, len).then_some(len)
}

#[inline]
fn ends_token(s: &[u8], len: usize) -> bool {
    len > 0 && s[len] == b' ' && s.get(len + 1).is_some_and(|next| *next > b' ')
}

/// The sizes at the end of a line, as offsets from the start of the first one.
struct Sizes {
    header: usize,
    header_digits: usize,
    total: usize,
    total_at: usize,
    /// Offset of the carriage return.
    end: usize,
}

/// The one or two sizes at the front of `s`, if they are valid and a carriage return follows.
#[inline(always)]
fn sizes(s: &[u8], headers: bool) -> Option<Sizes> {
    let (first, digits) = number(s);
    if digits == 0 || digits > args::MAX_SIZE_DIGITS {
        return None;
    }
    let sizes = if headers {
        let total_at = digits + 1;
        let (total, total_digits) = number(s.get(total_at..)?);
        let sane = s[digits] == b' '
            && (1..=args::MAX_SIZE_DIGITS).contains(&total_digits)
            && first <= total;
        if !sane {
            return None;
        }
        let end = total_at + total_digits;
        Sizes { header: first, header_digits: digits, total, total_at, end }
    } else {
        Sizes { header: 0, header_digits: 0, total: first, total_at: 0, end: digits }
    };
    (s.get(sizes.end) == Some(&b'\r')).then_some(sizes)
}

/// Value and length of the digits at the front of `s`. Longer numbers are cut at the limit.
#[inline]
fn number(s: &[u8]) -> (usize, usize) {
    let (mut value, mut len) = (0_usize, 0);
    while let Some(digit) = s.get(len).map(|b| b.wrapping_sub(b'0')).filter(|d| *d < 10) {
        if len > args::MAX_SIZE_DIGITS {
            break;
        }
        value = value * 10 + usize::from(digit);
        len += 1;
    }
    (value, len)
}

/// Whether a separator must follow the verb.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gap {
    Required,
    Optional,
}

/// The result of finding a line's end.
enum Line<'a> {
    /// The arguments, and the length of the line with its end.
    Whole(&'a [u8], usize),
    Step(Step<'a>),
}

fn find_line<'a>(buf: &'a [u8], verb: &[u8], gap: Gap, limits: &Limits) -> Line<'a> {
    for (i, expected) in verb.iter().enumerate() {
        match buf.get(i) {
            None => return Line::Step(Step::Incomplete { need: 0 }),
            Some(b) if b.to_ascii_uppercase() == *expected => {}
            Some(_) => return Line::Step(unknown(buf, state(verb, i), i)),
        }
    }
    let rest = &buf[verb.len()..];
    if gap == Gap::Required && rest.first().is_some_and(|b| !matches!(b, b' ' | b'\t')) {
        return Line::Step(unknown(buf, state(verb, verb.len()), verb.len()));
    }
    let Some(start) = rest.iter().position(|b| !matches!(b, b' ' | b'\t')) else {
        return Line::Step(too_long(rest, limits).unwrap_or(Step::Incomplete { need: 0 }));
    };
    // As upstream, the first byte always belongs to the arguments, so a line end there does not end
    // the line.
    let args = &rest[start..];
    let Some(end) = memchr(b'\n', args.get(1..).unwrap_or_default()).map(|i| i + 1) else {
        return Line::Step(too_long_so_far(args, limits).unwrap_or(Step::Incomplete { need: 0 }));
    };
    // As upstream, a carriage return anywhere but at the front removes the last byte.
    let drop = usize::from(args[end - 1] == b'\r' && end > 1 || args[1..end].contains(&b'\r'));
    let whole = verb.len() + start + end + 1;
    let args = &args[..end - drop];
    match too_long(args, limits) {
        Some(fail) => Line::Step(fail),
        None => Line::Whole(args, whole),
    }
}

fn line<'a>(
    buf: &'a [u8],
    verb: &[u8],
    gap: Gap,
    limits: &Limits,
    op: fn(&'a [u8]) -> Op<'a>,
) -> Step<'a> {
    match find_line(buf, verb, gap, limits) {
        Line::Whole(args, len) => Step::Op(op(args), len),
        Line::Step(step) => step,
    }
}

/// Parses `PING`, `PONG` or `+OK` and skips any text up to the end of the line.
fn bare<'a>(buf: &'a [u8], verb: &[u8], op: Op<'a>, limits: &Limits) -> Step<'a> {
    for (i, expected) in verb.iter().enumerate() {
        match buf.get(i) {
            None => return Step::Incomplete { need: 0 },
            Some(b) if b.to_ascii_uppercase() == *expected => {}
            Some(_) => return unknown(buf, state(verb, i), i),
        }
    }
    match memchr(b'\n', &buf[verb.len()..]) {
        Some(end) => Step::Op(op, verb.len() + end + 1),
        None => too_long(&buf[verb.len()..], limits).unwrap_or(Step::Incomplete { need: 0 }),
    }
}

fn publication<'a>(buf: &'a [u8], verb: &[u8], headers: bool, limits: &Limits) -> Step<'a> {
    let (line, line_len) = match find_line(buf, verb, Gap::Required, limits) {
        Line::Whole(args, len) => (args, len),
        Line::Step(step) => return step,
    };
    if headers && !limits.headers {
        return Step::Fail(ParseError::HeadersNotSupported);
    }
    let parsed = match args::publication(line, headers) {
        Ok(parsed) => parsed,
        Err(text) => return Step::Fail(ParseError::Args(text)),
    };
    if let Some(max) = limits.max_payload.filter(|max| parsed.size > *max) {
        return Step::Fail(ParseError::MaxPayload { size: parsed.size, max });
    }
    let need = line_len + parsed.size + 2;
    let Some(payload) = buf.get(line_len..line_len + parsed.size) else {
        return Step::Incomplete { need };
    };
    for (i, expected) in b"\r\n".iter().enumerate() {
        match buf.get(line_len + parsed.size + i) {
            None => return Step::Incomplete { need },
            Some(b) if b == expected => {}
            Some(_) => return unknown(buf, PAYLOAD_END + i, line_len + parsed.size + i),
        }
    }
    let subject_at = verb.len() + 1;
    let canonical = buf[verb.len()] == b' '
        && buf[subject_at..].starts_with(line)
        && buf[..line_len].ends_with(b"\r\n")
        && line_len == subject_at + line.len() + 2
        && parsed.canonical;
    let publication = Pub {
        subject: parsed.subject,
        reply: parsed.reply,
        header_len: parsed.header_len,
        header_size: parsed.header_size,
        size: parsed.size_arg,
        payload,
        subject_at,
        canonical,
    };
    Step::Op(Op::Pub(publication), need)
}

fn too_long<'a>(args: &[u8], limits: &Limits) -> Option<Step<'a>> {
    (args.len() > limits.max_control_line).then(|| {
        Step::Fail(ParseError::MaxControlLine {
            len: args.len(),
            snippet: quote(&args[..args.len().min(LINE_SNIPPET)]),
        })
    })
}

/// Checks the length of a line that has no end yet. A carriage return may belong to that end.
fn too_long_so_far<'a>(args: &[u8], limits: &Limits) -> Option<Step<'a>> {
    too_long(args, limits)?;
    let drop = usize::from(args.get(1..).unwrap_or_default().contains(&b'\r'));
    too_long(&args[..args.len() - drop], limits)
}

/// The numbers of upstream's parser states for each verb. They count up from the first byte. Verbs
/// with a common prefix share its states, and the later verb's remaining states begin elsewhere.
const STATES: &[(&[u8], usize, usize)] = &[
    (b"+OK", 0, 1),
    (b"-ERR", 0, 4),
    (b"CONNECT", 0, 10),
    (b"HPUB", 0, 18),
    (b"PUB", 0, 29),
    (b"PING", 1, 34),
    (b"PONG", 1, 37),
    (b"P", 0, 29),
    (b"SUB", 0, 43),
    (b"UNSUB", 0, 59),
    (b"INFO", 0, 71),
];

/// Upstream's state after a payload, where the CR of CRLF must follow.
pub const PAYLOAD_END: usize = 41;
/// Upstream's state where the LF must follow.
pub const PAYLOAD_END_LF: usize = 42;

/// Upstream's state after `matched` bytes of `verb`.
#[cold]
fn state(verb: &[u8], matched: usize) -> usize {
    let shared = |skip: usize| matched <= skip && skip > 0;
    match STATES.iter().find(|(name, ..)| *name == verb) {
        _ if matched == 0 => 0,
        Some((_, skip, _)) if shared(*skip) => state(b"P", matched),
        Some((_, skip, first)) => first + matched - skip - 1,
        None => 0,
    }
}

fn unknown<'a>(buf: &[u8], state: usize, at: usize) -> Step<'a> {
    // As upstream, quote one byte less if the buffer ends earlier.
    let end = if at + SNIPPET > buf.len() { buf.len().saturating_sub(1) } else { at + SNIPPET };
    let snippet = quote(buf.get(at..end).unwrap_or_default());
    Step::Fail(ParseError::Unknown { state, at, snippet })
}

#[cfg(test)]
mod tests;
