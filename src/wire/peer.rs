//! Parses the protocol between servers: routes, gateways and leaf nodes.
//!
//! [`parse`] takes one operation off the front of a buffer, as [`super::parser::parse`] does for
//! clients. The arguments before the subject depend on the kind of connection, so the caller
//! interprets them:
//!
//! ```text
//! RMSG [account] subject [reply | + reply queue.. | "|" queue..] size
//! HMSG [account] subject [...] header-size size
//! LMSG origin [account] subject [...] header-size size      leaf node traffic elsewhere
//! LMSG subject [...] size                                   on leaf nodes
//! RS+ [account] subject [queue weight]                      RS- without the weight
//! LS+, LS-, A+, A-                                          see the connection modules
//! ```

use super::parser::parse_size;
use crate::base::text::quote;
use memchr::memchr;
use smallvec::SmallVec;

/// Longest line, bytes. An `INFO` may hold the addresses of many servers.
pub const LINE_MAX: usize = 4 * 1024 * 1024;

/// A message between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// The arguments before the subject (origin cluster, account), separated by spaces.
    pub names: &'a [u8],
    /// The subject to route by.
    pub subject: &'a [u8],
    /// The reply subject; empty if there is none.
    pub reply: &'a [u8],
    /// The queue groups to deliver to, separated by spaces; empty if there are none.
    pub queues: &'a [u8],
    /// The header size as written; empty without headers.
    pub header_size: &'a [u8],
    /// The total size as written.
    pub size: &'a [u8],
    /// Headers and body.
    pub payload: &'a [u8],
    /// Offset of the subject in the buffer.
    pub subject_at: usize,
    /// Whether the bytes after the subject can be reused verbatim as the tail of a `MSG`. No argument
    /// has white space then.
    pub canonical: bool,
}

impl<'a> Message<'a> {
    /// The cluster of leaf nodes that it comes from, which is empty for most, and its account.
    #[inline]
    pub fn origin_and_account(&self) -> (&'a [u8], &'a [u8]) {
        match memchr(b' ', self.names) {
            Some(at) => (&self.names[..at], &self.names[at + 1..]),
            None => (b"", self.names),
        }
    }
}

/// One operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op<'a> {
    /// `RMSG`, `HMSG` and `LMSG`.
    Message(Message<'a>),
    /// `RS+`, or `LS+` for a leaf node's subscription.
    Sub {
        /// Whether it is `LS+`.
        leaf: bool,
        /// The arguments as written.
        args: &'a [u8],
    },
    /// `RS-` and `LS-`.
    Unsub {
        /// Whether it is `LS-`.
        leaf: bool,
        /// The arguments as written.
        args: &'a [u8],
    },
    /// `A+` and `A-`: whether there is any interest in an account.
    Account {
        /// Whether it is `A+`.
        wanted: bool,
        /// The account's name.
        name: &'a [u8],
    },
    /// `CONNECT`, with its JSON.
    Connect(&'a [u8]),
    /// `INFO`, with its JSON.
    Info(&'a [u8]),
    /// `-ERR`, with its text.
    Err(&'a [u8]),
    /// `PING`.
    Ping,
    /// `PONG`.
    Pong,
    /// [`PROGRESS`].
    Progress,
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
    /// The bytes are not a valid operation; the text is for the log.
    Fail(String),
}

/// How many arguments (origin cluster, account) precede a message's subject on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Names {
    /// In `RMSG` and `HMSG`.
    pub usual: usize,
    /// In `LMSG`.
    pub leaf: usize,
    /// Whether `LMSG` always has a header size.
    pub leaf_headers: bool,
}

/// Bytes quoted in an error.
const SNIPPET: usize = 64;

/// The size of the headers that the whole `line` of an `HMSG` announces; 0 for other lines.
pub fn header_size(line: &[u8]) -> usize {
    let mut args = line.split(u8::is_ascii_whitespace).filter(|arg| !arg.is_empty());
    let has_headers = args.next().is_some_and(|verb| verb.eq_ignore_ascii_case(b"HMSG"));
    args.nth_back(1).filter(|_| has_headers).and_then(parse_size).unwrap_or(0)
}

/// Takes one operation off the front of `buf`.
pub fn parse<'a>(buf: &'a [u8], names: Names) -> Step<'a> {
    let Some(end) = memchr(b'\n', &buf[..buf.len().min(LINE_MAX)]) else {
        return match buf.len() < LINE_MAX {
            true => Step::Incomplete { need: 0 },
            false => Step::Fail(format!("line of more than {LINE_MAX} bytes")),
        };
    };
    let line = buf[..end].strip_suffix(b"\r").unwrap_or(&buf[..end]);
    let verb_len = memchr(b' ', line).unwrap_or(line.len());
    // Other white space, such as a form feed, belongs to the subject that a client published to.
    let blanks = line[verb_len..].iter().take_while(|b| matches!(b, b' ' | b'\t')).count();
    let (verb, args) = (&line[..verb_len], &line[verb_len + blanks..]);
    let mut upper = [0; 8];
    let upper = match upper.get_mut(..verb.len()) {
        Some(upper) => {
            upper.copy_from_slice(verb);
            upper.make_ascii_uppercase();
            &*upper
        }
        None => &[],
    };
    let op = match upper {
        b"RMSG" => return message(buf, args, end + 1, names.usual, false),
        b"HMSG" => return message(buf, args, end + 1, names.usual, true),
        b"LMSG" => return message(buf, args, end + 1, names.leaf, names.leaf_headers),
        b"RS+" => Op::Sub { leaf: false, args },
        b"RS-" => Op::Unsub { leaf: false, args },
        b"LS+" => Op::Sub { leaf: true, args },
        b"LS-" => Op::Unsub { leaf: true, args },
        b"A+" => Op::Account { wanted: true, name: args },
        b"A-" => Op::Account { wanted: false, name: args },
        b"PING" => Op::Ping,
        b"PONG" if args == b"unasked" => Op::Progress,
        b"PONG" => Op::Pong,
        b"INFO" => Op::Info(args),
        b"CONNECT" => Op::Connect(args),
        b"-ERR" => Op::Err(args),
        b"+OK" => Op::Ok,
        _ => return Step::Fail(format!("unknown operation {}", snippet(line))),
    };
    Step::Op(op, end + 1)
}

/// Tells a peer that its output is being read, and answers no PING. Upstream's servers take it for a PONG, since
/// they ignore the rest of that line.
pub const PROGRESS: &[u8] = b"PONG unasked\r\n";

fn snippet(line: &[u8]) -> String {
    quote(&line[..line.len().min(SNIPPET)])
}

/// Parses a message with these `args`, whose payload begins at `body`.
fn message<'a>(
    buf: &'a [u8],
    args: &'a [u8],
    body: usize,
    names: usize,
    headers: bool,
) -> Step<'a> {
    let bad = |what: &str| Step::Fail(format!("{what} in message {}", snippet(args)));
    let at = |part: &[u8]| part.as_ptr().addr() - buf.as_ptr().addr();
    let parts: SmallVec<[&[u8]; 8]> = args.split(|b| *b == b' ').collect();
    let sizes = if headers { 2 } else { 1 };
    if parts.len() < names + 1 + sizes || parts.iter().any(|part| part.is_empty()) {
        return bad("wrong number of arguments");
    }
    let (front, rest) = parts.split_at(names);
    let (between, sizes) = rest[1..].split_at(rest.len() - 1 - sizes);
    let subject = rest[0];
    // The slice of `buf` that spans consecutive arguments.
    let span = |parts: &[&'a [u8]]| -> &'a [u8] {
        match parts {
            [] => &[],
            [first, .., last] => &buf[at(first)..at(last) + last.len()],
            [one] => one,
        }
    };
    let (reply, queues): (&[u8], &[u8]) = match between {
        [] => (&[], &[]),
        [reply] => (reply, &[]),
        [b"|", queues @ ..] => (&[], span(queues)),
        [b"+", reply, queues @ ..] => (reply, span(queues)),
        _ => return bad("missing reply indicator"),
    };
    let (Some(size), Some(header)) = (parse_size(sizes[sizes.len() - 1]), parse_size(sizes[0]))
    else {
        return bad("bad or missing size");
    };
    if headers && header > size {
        return bad("header size larger than total size");
    }
    let need = body + size + 2;
    let Some(payload) = buf.get(body..body + size) else { return Step::Incomplete { need } };
    match buf.get(body + size..need) {
        Some(b"\r\n") => {}
        Some(_) => return bad("payload of another size"),
        None => return Step::Incomplete { need },
    }
    let crlf = buf.get(body.wrapping_sub(2)) == Some(&b'\r');
    let message = Message {
        names: span(front),
        subject,
        reply,
        queues,
        header_size: if headers { sizes[0] } else { &[] },
        size: sizes[sizes.len() - 1],
        payload,
        subject_at: at(subject),
        canonical: between.len() < 2 && crlf && memchr::memchr2(b'\t', b'\r', args).is_none(),
    };
    Step::Op(Op::Message(message), need)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTE: Names = Names { usual: 1, leaf: 2, leaf_headers: true };

    fn one(text: &str) -> Message<'_> {
        match parse(text.as_bytes(), ROUTE) {
            Step::Op(Op::Message(message), len) => {
                assert_eq!(len, text.len());
                message
            }
            other => panic!("{text:?}: {other:?}"),
        }
    }

    #[test]
    fn messages_name_where_they_go() {
        let plain = one("RMSG $G foo 2\r\nok\r\n");
        assert_eq!(
            (plain.names, plain.subject, plain.payload),
            (&b"$G"[..], &b"foo"[..], &b"ok"[..])
        );
        assert!(plain.canonical && plain.subject_at == 8);
        let reply = one("RMSG $G foo bar 2\r\nok\r\n");
        assert_eq!((reply.reply, reply.queues), (&b"bar"[..], &b""[..]));
        let queues = one("RMSG $G foo | a b 2\r\nok\r\n");
        assert_eq!((queues.reply, queues.queues, queues.canonical), (&b""[..], &b"a b"[..], false));
        let both = one("RMSG $G foo + bar a 2\r\nok\r\n");
        assert_eq!((both.reply, both.queues), (&b"bar"[..], &b"a"[..]));
        let headers = one("HMSG $G foo bar 12 14\r\nNATS/1.0\r\n\r\nok\r\n");
        assert_eq!((headers.header_size, headers.size), (&b"12"[..], &b"14"[..]));
        let leaf = one("LMSG leafs $G foo 0 2\r\nok\r\n");
        assert_eq!((leaf.names, leaf.subject), (&b"leafs $G"[..], &b"foo"[..]));
    }

    #[test]
    fn what_is_cut_anywhere_is_incomplete() {
        let text = b"RMSG $G foo + bar a b 5\r\nhello\r\n";
        for cut in 0..text.len() {
            assert!(matches!(parse(&text[..cut], ROUTE), Step::Incomplete { .. }), "{cut}");
        }
    }

    #[test]
    fn bad_lines_are_refused() {
        for text in [
            "RMSG $G 2\r\nok\r\n",
            "RMSG $G foo x y 2\r\nok\r\n",
            "RMSG $G foo 2x\r\nok\r\n",
            "RMSG $G foo 1\r\nok\r\n",
            "HMSG $G foo 3 2\r\nok\r\n",
            "RMSG  foo 2\r\nok\r\n",
            "FOO\r\n",
            "\r\n",
        ] {
            assert!(matches!(parse(text.as_bytes(), ROUTE), Step::Fail(_)), "{text:?}");
        }
    }
}
