//! Rewrites incoming requests for hyper, whose parser is stricter than Go's.
//!
//! `curl 'http://host:8222/connz?filter_subject=orders.>'` sends the `>` unescaped, so characters
//! that are illegal in a URI are percent-encoded. Proxies and browsers can add many or large
//! headers, so only the headers in use are forwarded, each unfolded to one line. The rest are
//! validated and dropped.

use crate::base::limits::MONITOR_HEADER_MAX;

/// Maximum size of a request head in bytes, as upstream.
const HEAD_MAX: usize = (1 << 20) + 4096;

/// The headers that hyper or an endpoint looks at.
const KNOWN: [&str; 11] = [
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "expect",
    "host",
    "origin",
    "sec-websocket-key",
    "sec-websocket-version",
    "transfer-encoding",
    "upgrade",
];

/// Marker header that replaces the headers of a head that is too large. A client's header of this
/// name is dropped.
pub const TOO_LARGE: &str = "too-large";

/// Which part of a request the next byte belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// The request line.
    Line,
    /// The first byte of a header line. Whitespace here continues the previous header.
    Start,
    /// The name of a header.
    Name,
    /// A header value, forwarded only if `known`.
    Value { known: bool },
    /// After a CR in the headers: only LF may follow.
    Return { in_value: Option<bool> },
    /// A body, or a chunk with its line end. It passes unchanged, to preserve its length.
    Body { left: u64 },
    /// The line before a chunk; `in_size` until its digits end.
    Chunk { size: u64, in_size: bool },
    /// A line after the last chunk; an empty one ends the request.
    Trailer { empty: bool },
    /// After a malformed request: further input is ignored.
    Refused,
}

/// The rewriting state of one connection.
#[derive(Debug)]
pub struct RequestLines {
    part: Part,
    /// Whether the request line has begun; empty lines may precede it.
    begun: bool,
    /// The request's `Content-Length`.
    length: u64,
    /// Whether the request's body comes in chunks.
    chunked: bool,
    /// The current header, buffered while it is or may turn out to be in [`KNOWN`].
    header: Vec<u8>,
    /// Whether the previous header was in [`KNOWN`]; `None` before the first header.
    last: Option<bool>,
    /// Bytes of the head so far.
    size: usize,
}

impl RequestLines {
    pub fn new() -> Self {
        Self {
            part: Part::Line,
            begun: false,
            length: 0,
            chunked: false,
            header: Vec::new(),
            last: None,
            size: 0,
        }
    }

    /// Rewrites the connection's next bytes for hyper. The output may be empty.
    pub fn encode(&mut self, input: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(input.len());
        for &byte in input {
            self.push(byte, &mut out);
        }
        out
    }

    fn push(&mut self, byte: u8, out: &mut Vec<u8>) {
        match self.part {
            Part::Line => self.push_line(byte, out),
            Part::Body { .. } | Part::Chunk { .. } | Part::Trailer { .. } => {
                out.push(byte);
                self.follow_body(byte);
            }
            Part::Refused => {}
            _ => self.push_header(byte, out),
        }
    }

    fn push_line(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.size += 1;
        match byte {
            b'\n' if self.begun => (self.part, self.last) = (Part::Start, None),
            b'"' | b'#' | b'<' | b'>' | b'`' | 0x80.. => {
                return out.extend(format!("%{byte:02X}").as_bytes());
            }
            b'\r' | b'\n' => {}
            _ => self.begun = true,
        }
        out.push(byte);
    }

    fn push_header(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.size += 1;
        if self.size > HEAD_MAX || self.header.len() > MONITOR_HEADER_MAX {
            out.extend(format!("{TOO_LARGE}: 1\r\nconnection: close\r\n\r\n").as_bytes());
            self.part = Part::Refused;
            return;
        }
        self.part = match (self.part, byte) {
            (Part::Start, b'\r') => Part::Return { in_value: None },
            (Part::Start | Part::Return { in_value: None }, b'\n') => return self.end_head(out),
            (Part::Start, b' ' | b'\t') if self.last.is_some() => {
                let known = self.last == Some(true);
                self.header.extend(known.then_some(b' '));
                Part::Value { known }
            }
            (Part::Start, _) if is_name(byte) => {
                self.end_header(out);
                self.header.push(byte);
                Part::Name
            }
            (Part::Name, b':') => {
                let known =
                    KNOWN.iter().any(|name| self.header.eq_ignore_ascii_case(name.as_bytes()));
                self.header.push(byte);
                Part::Value { known }
            }
            (Part::Name, _) if is_name(byte) => {
                self.header.push(byte);
                Part::Name
            }
            (Part::Value { known }, b'\r') => Part::Return { in_value: Some(known) },
            (Part::Value { known } | Part::Return { in_value: Some(known) }, b'\n') => {
                self.last = Some(known);
                Part::Start
            }
            (Part::Value { known }, b'\t' | b' '..=b'~' | 0x80..) => {
                if known {
                    self.header.push(byte);
                }
                Part::Value { known }
            }
            _ => {
                // An invalid header line makes hyper refuse the request.
                out.extend(b"\0\r\n\r\n");
                Part::Refused
            }
        };
    }

    /// Finishes the previous header and forwards it if it is known.
    fn end_header(&mut self, out: &mut Vec<u8>) {
        if self.last == Some(true) {
            let header = String::from_utf8_lossy(&self.header).to_ascii_lowercase();
            // hyper refuses invalid lengths and other encodings, and closes the connection.
            match header.split_once(':') {
                Some(("content-length", value)) => self.length = value.trim().parse().unwrap_or(0),
                Some(("transfer-encoding", _)) => self.chunked = true,
                _ => {}
            }
            out.extend(&self.header);
            out.extend(b"\r\n");
        }
        self.header.clear();
    }

    /// Finishes the head. Expects the body that it announced, or another request.
    fn end_head(&mut self, out: &mut Vec<u8>) {
        self.end_header(out);
        out.extend(b"\r\n");
        match (self.chunked, self.length) {
            (true, _) => self.part = Part::Chunk { size: 0, in_size: true },
            (false, 0) => *self = Self::new(),
            (false, left) => self.part = Part::Body { left },
        }
    }

    /// Finds the end of the body, where the next request begins.
    fn follow_body(&mut self, byte: u8) {
        self.part = match (self.part, byte) {
            (Part::Body { left: 1 }, _) if self.chunked => Part::Chunk { size: 0, in_size: true },
            (Part::Body { left: 1 }, _) | (Part::Trailer { empty: true }, b'\n') => {
                *self = Self::new();
                return;
            }
            (Part::Body { left }, _) => Part::Body { left: left - 1 },
            (Part::Chunk { size: 0, .. } | Part::Trailer { .. }, b'\n') => {
                Part::Trailer { empty: true }
            }
            (Part::Chunk { size, .. }, b'\n') => Part::Body { left: size.saturating_add(2) },
            (Part::Chunk { size, in_size: true }, _) => match char::from(byte).to_digit(16) {
                Some(digit) => {
                    Part::Chunk { size: size.saturating_mul(16) | u64::from(digit), in_size: true }
                }
                None => Part::Chunk { size, in_size: false },
            },
            (Part::Trailer { .. }, _) if byte != b'\r' => Part::Trailer { empty: false },
            (part, _) => part,
        };
    }
}

/// Whether `byte` is valid in a header name.
fn is_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that `sent` is rewritten to `want`, whether fed whole or byte by byte.
    #[track_caller]
    fn check(sent: &str, want: &str) {
        let mut lines = RequestLines::new();
        assert_eq!(String::from_utf8(lines.encode(sent.as_bytes())).unwrap(), want);
        let (mut lines, mut out) = (RequestLines::new(), Vec::new());
        sent.bytes().for_each(|byte| out.extend(lines.encode(&[byte])));
        assert_eq!(String::from_utf8(out).unwrap(), want);
    }

    #[test]
    fn request_lines_are_encoded() {
        check("GET /?a=b.> HTTP/1.1\r\n\r\n", "GET /?a=b.%3E HTTP/1.1\r\n\r\n");
        check("GET /\u{e9}`\"# HTTP/1.1\r\n", "GET /%C3%A9%60%22%23 HTTP/1.1\r\n");
        check("GET / HTTP/1.1\r\nHost: <b>\r\n\r\n", "GET / HTTP/1.1\r\nHost: <b>\r\n\r\n");
        check(
            "GET /> HTTP/1.1\r\nhost: >\r\n\r\n\r\nHEAD /< HTTP/1.1\n\n",
            "GET /%3E HTTP/1.1\r\nhost: >\r\n\r\n\r\nHEAD /%3C HTTP/1.1\n\r\n",
        );
    }

    #[test]
    fn bodies_pass_unchanged() {
        for rest in [
            "Content-Length: 4\r\n\r\n>\r\n>",
            "Content-Length: 0\r\n\r\n",
            "Transfer-Encoding: chunked\r\n\r\nA;b\r\n>>>>\r\n\r\n>>\r\n0\r\nA: >\r\n\r\n",
        ] {
            let first = format!("GET / HTTP/1.1\r\n{rest}");
            check(&format!("{first}GET />"), &format!("{first}GET /%3E"));
        }
    }

    #[test]
    fn headers_that_mean_nothing_are_left_out() {
        let headers = |sent: &str, want: &str| {
            check(&format!("GET / HTTP/1.1\r\n{sent}"), &format!("GET / HTTP/1.1\r\n{want}"));
        };
        headers("Cookie: a\r\nHOST: x\r\nToo-Large: 1\r\n\r\n", "HOST: x\r\n\r\n");
        headers("Host:\r\n x\r\nA: b\r\n\tc\r\n\r\n", "Host: x\r\n\r\n");
        for wrong in [" A: b", "A b", "A : b", ": b", "A", "A: \0", "A: b\rc", "(: b"] {
            headers(&format!("{wrong}\r\n\r\n"), "\0\r\n\r\n");
        }
        let cookies = format!("Cookie: {}\r\n", "x".repeat(1000));
        headers(&format!("{}\r\n", cookies.repeat(1000)), "\r\n");
        let refused = "too-large: 1\r\nconnection: close\r\n\r\n";
        headers(&format!("{}\r\n", cookies.repeat(1100)), refused);
    }
}
