//! The client's side of the NATS protocol, without I/O, written apart from the server's.

use memchr::{memchr, memchr_iter};
use serde_json::Value;

/// What a server sends.
#[derive(Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    Message(Delivery<'a>),
    Ping,
    Pong,
    Ok,
    /// The JSON.
    Info(&'a [u8]),
    /// The text, with its quotes.
    Error(&'a [u8]),
    /// A line that is malformed, or not meant for a client.
    Unknown(&'a [u8]),
}

/// A `MSG` or `HMSG`, as parts of the input. A part that it lacks is empty.
#[derive(Debug, PartialEq, Eq)]
pub struct Delivery<'a> {
    pub subject: &'a [u8],
    pub sid: &'a [u8],
    pub reply: &'a [u8],
    pub headers: &'a [u8],
    pub body: &'a [u8],
}

impl Delivery<'_> {
    /// The subscription's id, for clients that count theirs.
    #[track_caller]
    pub fn sid_number(&self) -> u64 {
        number(self.sid).expect("the subscription's id is a number") as u64
    }

    pub fn to_message(&self) -> Message {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let (subject, reply, headers) = (text(self.subject), text(self.reply), text(self.headers));
        Message { subject, reply, headers, body: self.body.to_vec() }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Message {
    pub subject: String,
    pub reply: String,
    /// The whole header block; empty if there is none.
    pub headers: String,
    pub body: Vec<u8>,
}

impl Message {
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }

    /// Whether this is a status such as "no responders", and no message.
    pub fn is_status(&self) -> bool {
        self.headers.starts_with("NATS/1.0 ")
    }
}

/// The first operation of `input` and its length, once it is complete.
pub fn decode(input: &[u8]) -> Option<(Operation<'_>, usize)> {
    let start = memchr(b'\n', input)? + 1;
    let line = input[..start].trim_ascii_end();
    let (name, rest) = match memchr(b' ', line) {
        Some(at) => (&line[..at], &line[at + 1..]),
        None => (line, &b""[..]),
    };
    let operation = match (name, rest) {
        (b"MSG" | b"HMSG", _) => match arguments(rest, name == b"HMSG") {
            Some(([subject, sid, reply], head, size)) => {
                let end = size.checked_add(start + "\r\n".len())?;
                let (headers, body) = input.get(start..end)?[..size].split_at(head);
                let delivery = Delivery { subject, sid, reply, headers, body };
                return Some((Operation::Message(delivery), end));
            }
            None => Operation::Unknown(line),
        },
        (b"PING", []) => Operation::Ping,
        (b"PONG", []) => Operation::Pong,
        (b"+OK", []) => Operation::Ok,
        (b"INFO", _) => Operation::Info(rest),
        (b"-ERR", _) => Operation::Error(rest),
        _ => Operation::Unknown(line),
    };
    Some((operation, start))
}

/// A message's subject, subscription and reply subject, the size of its headers, and its whole size.
fn arguments(text: &[u8], has_headers: bool) -> Option<([&[u8]; 3], usize, usize)> {
    let (mut fields, mut count, mut from) = ([&b""[..]; 4], 0, 0);
    for at in memchr_iter(b' ', text) {
        *fields.get_mut(count)? = &text[from..at];
        (count, from) = (count + 1, at + 1);
    }
    let (names, head) = match (has_headers, &fields[..count]) {
        (false, &[subject, sid]) => ([subject, sid, b""], 0),
        (false, &[subject, sid, reply]) => ([subject, sid, reply], 0),
        (true, &[subject, sid, head]) => ([subject, sid, b""], number(head)?),
        (true, &[subject, sid, reply, head]) => ([subject, sid, reply], number(head)?),
        _ => return None,
    };
    let size = number(&text[from..])?;
    (head <= size).then_some((names, head, size))
}

fn number(field: &[u8]) -> Option<usize> {
    str::from_utf8(field).ok()?.parse().ok()
}

/// The complete messages among all that a server has sent.
pub fn messages(mut input: &[u8]) -> Vec<Message> {
    let mut messages = Vec::new();
    while let Some((operation, len)) = decode(input) {
        if let Operation::Message(delivery) = operation {
            messages.push(delivery.to_message());
        }
        input = &input[len..];
    }
    messages
}

/// Input that arrives in pieces.
#[derive(Default)]
pub struct Decoder {
    input: Vec<u8>,
    used: usize,
}

impl Decoder {
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.used));
        self.input.extend_from_slice(bytes);
    }

    /// Takes the first operation, once it is complete.
    pub fn pop(&mut self) -> Option<Operation<'_>> {
        let (operation, len) = decode(&self.input[self.used..])?;
        self.used += len;
        Some(operation)
    }

    pub fn is_empty(&self) -> bool {
        self.used == self.input.len()
    }
}

/// A `PUB` or `HPUB`. `reply` may be empty. `headers` is empty, or the whole block from `NATS/1.0` on.
pub fn publish(subject: &str, reply: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let name = if headers.is_empty() { "PUB" } else { "HPUB" };
    encode(name, subject.as_bytes(), reply.as_bytes(), headers.as_bytes(), body)
}

/// Like [`publish`], for any bytes and any operation of that form.
pub fn encode(name: &str, subject: &[u8], reply: &[u8], headers: &[u8], body: &[u8]) -> Vec<u8> {
    let sizes = match headers.len() {
        0 => format!(" {}\r\n", body.len()),
        head => format!(" {head} {}\r\n", head + body.len()),
    };
    [name.as_bytes(), b" ", subject, b" ", reply, sizes.as_bytes(), headers, body, b"\r\n"].concat()
}
