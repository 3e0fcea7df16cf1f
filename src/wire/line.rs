//! Writes the protocol lines that carry subjects and names: messages and interest.
//!
//! No other module spells these lines (`tests/tidy.rs` checks that). They take only [`Arg`]s, so no
//! text can add an argument or a line. Lines for other servers also keep to the length that the
//! peer accepts, since it would close a connection that all accounts share.
//!
//! ```text
//! MSG subject sid [reply] size                  to clients
//! RMSG account subject [reply] size             to subscribers outside of queue groups
//! RMSG account subject | queue.. size           to one member of each of these groups, too
//! RMSG account subject + reply queue.. size
//! HMSG ... header-size size                     any of these, with headers
//! LMSG subject ...                              to leaf nodes, which know one account only
//! LMSG origin account subject ... header-size size      from a leaf node cluster
//! RS+ account subject [queue weight]            RS- without the weight
//! LS+ [origin account] subject [queue weight]   the interest of leaf nodes; LS- likewise
//! ```

/// One argument of a protocol line: not empty, and without a blank, a tab or a line end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arg<'a>(&'a [u8]);

/// A value cannot be part of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// It is no [`Arg`].
    #[error("a subject or name is empty or has white space")]
    WhiteSpace,
    /// The line would be longer than the peer accepts.
    #[error("the line is longer than other servers accept; shorten the subject")]
    TooLong,
}

impl<'a> Arg<'a> {
    /// Checks a value.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<Self, Unfit> {
        match bytes.is_empty() || has_separator(bytes) {
            true => Err(Unfit::WhiteSpace),
            false => Ok(Self(bytes)),
        }
    }

    /// Checks a value that is absent if it is empty.
    #[inline]
    pub fn optional(bytes: &'a [u8]) -> Result<Option<Self>, Unfit> {
        if bytes.is_empty() { Ok(None) } else { Self::new(bytes).map(Some) }
    }

    /// A value that was checked when it entered a batch, a match result or a subscription. Only
    /// those call this, so that each delivery need not check again.
    #[inline]
    pub fn checked_before(bytes: &'a [u8]) -> Self {
        debug_assert!(Self::new(bytes).is_ok(), "unchecked {:?}", String::from_utf8_lossy(bytes));
        Self(bytes)
    }

    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

/// Whether any parser of the protocol would split `bytes`.
#[inline]
pub fn has_separator(bytes: &[u8]) -> bool {
    /// Whether one of eight bytes is below `!`.
    fn has_low(word: &[u8; 8]) -> bool {
        const EACH: u64 = 0x0101_0101_0101_0101;
        let word = u64::from_ne_bytes(*word);
        word.wrapping_sub(EACH * 0x21) & !word & (EACH * 0x80) != 0
    }
    let may = bytes
        .last_chunk()
        .is_none_or(|last| has_low(last) || bytes.as_chunks().0.iter().any(has_low));
    may && bytes.iter().any(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'))
}

#[inline]
fn push(out: &mut Vec<u8>, arg: Arg<'_>) {
    out.extend_from_slice(arg.0);
    out.push(b' ');
}

/// The sizes that end the line of a message.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// Bytes of the header block; `None` in a line without that argument.
    pub headers: Option<usize>,
    /// Bytes of headers and body.
    pub total: usize,
}

impl Sizes {
    /// Most bytes that the sizes take, with the line's end.
    const WRITTEN_MAX: usize = "1000000000 1000000000\r\n".len();

    fn write(self, out: &mut Vec<u8>) {
        if let Some(headers) = self.headers {
            out.extend_from_slice(itoa::Buffer::new().format(headers).as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(itoa::Buffer::new().format(self.total).as_bytes());
        out.extend_from_slice(b"\r\n");
    }
}

/// Begins a message for a client. The rest of a canonical `PUB` completes it.
#[inline]
pub fn client_opening(out: &mut Vec<u8>, headers: bool, subject: Arg<'_>, sid: Arg<'_>) {
    out.extend_from_slice(if headers { b"HMSG " } else { b"MSG " });
    push(out, subject);
    push(out, sid);
}

/// Writes the whole line of a message for a client.
pub fn client_message(
    out: &mut Vec<u8>,
    subject: Arg<'_>,
    sid: Arg<'_>,
    reply: Option<Arg<'_>>,
    sizes: Sizes,
) {
    client_opening(out, sizes.headers.is_some(), subject, sid);
    reply.into_iter().for_each(|reply| push(out, reply));
    sizes.write(out);
}

/// The connection to another server that a line is for.
#[derive(Clone, Copy, Debug)]
pub struct Link<'a> {
    /// Whether the peer is a leaf node or a hub.
    pub is_leaf: bool,
    /// The cluster of leaf nodes that the message or interest comes from. Only routes and
    /// gateways carry it.
    pub origin: Option<Arg<'a>>,
    /// `None` on a connection that has only one account.
    pub account: Option<Arg<'a>>,
    /// Longest line that the peer accepts, bytes.
    pub line_max: usize,
}

/// The reply subject of a message for another server.
#[derive(Clone, Copy, Debug)]
pub struct Reply<'a> {
    /// The prefix that leads back to this cluster.
    pub path: Option<Arg<'a>>,
    pub subject: Arg<'a>,
    /// The stored subject of a consumer's delivery, which follows an `@`.
    pub shown: Option<Arg<'a>>,
}

impl Link<'_> {
    /// Writes the verb and the arguments up to the subject, if `rest` more bytes fit into the line.
    #[inline]
    fn open(
        &self,
        out: &mut Vec<u8>,
        verb: &[u8],
        subject: Arg<'_>,
        rest: usize,
    ) -> Result<(), Unfit> {
        let from = out.len();
        out.extend_from_slice(verb);
        self.origin.into_iter().for_each(|origin| push(out, origin));
        self.account.into_iter().for_each(|account| push(out, account));
        push(out, subject);
        if out.len() - from + rest > self.line_max {
            out.truncate(from);
            return Err(Unfit::TooLong);
        }
        Ok(())
    }

    #[inline]
    fn message_verb(&self, headers: bool) -> &'static [u8] {
        match (self.origin, headers, self.is_leaf) {
            (Some(_), ..) | (None, false, true) => b"LMSG ",
            (None, true, _) => b"HMSG ",
            (None, false, false) => b"RMSG ",
        }
    }

    /// Begins a message that the rest of a canonical `PUB` completes; `rest` is the length of that
    /// up to the payload. With an origin, the message must have headers.
    #[inline]
    pub fn message_opening(
        &self,
        out: &mut Vec<u8>,
        headers: bool,
        subject: Arg<'_>,
        rest: usize,
    ) -> Result<(), Unfit> {
        self.open(out, self.message_verb(headers), subject, rest)
    }

    /// Writes the whole line of a message. Returns whether it had room for all `queues`.
    pub fn message<'q>(
        &self,
        out: &mut Vec<u8>,
        subject: Arg<'_>,
        reply: Option<Reply<'_>>,
        queues: impl Iterator<Item = Arg<'q>>,
        sizes: Sizes,
    ) -> Result<bool, Unfit> {
        let from = out.len();
        let room = self.line_max.saturating_sub(Sizes::WRITTEN_MAX);
        self.open(out, self.message_verb(sizes.headers.is_some()), subject, 0)?;
        let mark = out.len();
        let mut queues = queues.peekable();
        if queues.peek().is_some() {
            out.extend_from_slice(if reply.is_some() { b"+ " } else { b"| " });
        }
        let marked = mark..out.len();
        if let Some(Reply { path, subject, shown }) = reply {
            path.into_iter().for_each(|path| out.extend_from_slice(path.0));
            out.extend_from_slice(subject.0);
            if let Some(shown) = shown {
                out.push(b'@');
                out.extend_from_slice(shown.0);
            }
            out.push(b' ');
        }
        if out.len() - from > room {
            out.truncate(from);
            return Err(Unfit::TooLong);
        }
        let (before_queues, mut all) = (out.len(), true);
        for queue in queues {
            match out.len() - from + queue.0.len() < room {
                true => push(out, queue),
                false => all = false,
            }
        }
        if out.len() == before_queues {
            out.drain(marked);
        }
        // The form with an origin always has a header size.
        Sizes { headers: sizes.headers.or(self.origin.map(|_| 0)), ..sizes }.write(out);
        Ok(all)
    }

    /// Writes a line that announces interest or, with a `weight` of 0, withdraws it. A line fits
    /// regardless of its weight, so that all that was announced can be withdrawn.
    pub fn interest(
        &self,
        out: &mut Vec<u8>,
        subject: Arg<'_>,
        queue: Option<Arg<'_>>,
        weight: u32,
    ) -> Result<(), Unfit> {
        let verb = match (self.is_leaf || self.origin.is_some(), weight) {
            (false, 1..) => b"RS+ ",
            (false, 0) => b"RS- ",
            (true, 1..) => b"LS+ ",
            (true, 0) => b"LS- ",
        };
        let rest = queue.map_or(0, |queue| queue.0.len()) + " 4294967295\r\n".len();
        self.open(out, verb, subject, rest)?;
        if let Some(queue) = queue {
            push(out, queue);
            if weight > 0 {
                // Peers read at most nine digits, and close the connection at a longer number.
                let weight = weight.min(999_999_999);
                push(out, Arg(itoa::Buffer::new().format(weight).as_bytes()));
            }
        }
        out.pop();
        out.extend_from_slice(b"\r\n");
        Ok(())
    }
}

/// The line that tells a gateway that nobody here has an account.
pub fn no_account(account: Arg<'_>) -> Vec<u8> {
    [b"A- ", account.0, b"\r\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::peer::{Names, Op, Step, parse};
    use proptest::prelude::*;

    fn arg(text: &str) -> Arg<'_> {
        Arg::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn white_space_is_no_argument() {
        for text in ["", "a b", "a\tb", "a\rb", "\nb", "a.very.long.subject.of.many.tokens "] {
            assert_eq!(Arg::new(text.as_bytes()), Err(Unfit::WhiteSpace), "{text:?}");
        }
        assert!(Arg::new(b"form\x0cfeed\0").is_ok());
    }

    #[test]
    fn interest_that_was_announced_can_be_withdrawn() {
        for line_max in 0..40 {
            let link = Link { is_leaf: false, origin: None, account: Some(arg("A")), line_max };
            let line = |weight| {
                let mut out = Vec::new();
                let _ = link.interest(&mut out, arg("foo"), Some(arg("q")), weight);
                String::from_utf8(out).unwrap()
            };
            let lines = [line(u32::MAX), line(0)];
            assert!(lines[0].len() <= line_max);
            assert!(lines == ["", ""] || lines == ["RS+ A foo q 999999999\r\n", "RS- A foo q\r\n"]);
        }
    }

    proptest! {
        #[test]
        fn a_separator_is_found_anywhere(text in "[a\u{e9}\x0c]{0,20}[ \t\r\n]?[a\u{e9}!]{0,20}") {
            prop_assert_eq!(has_separator(text.as_bytes()), text.contains([' ', '\t', '\r', '\n']));
        }

        #[test]
        fn a_message_is_read_as_written_and_fits(
            subject in "[a+|]{1,30}",
            reply in proptest::option::of("[a+|]{1,30}"),
            queues in proptest::collection::vec("[a+|]{1,30}", 0..5),
            origin in proptest::option::of("[a-z]{1,9}"),
            headers in proptest::option::of(Just(1_usize)),
            line_max in 0..200_usize,
        ) {
            let origin = origin.as_deref().map(arg);
            let link = Link { is_leaf: false, origin, account: Some(arg("A")), line_max };
            let to = reply.as_deref().map(|to| Reply { path: None, subject: arg(to), shown: None });
            let (mut out, sizes) = (Vec::new(), Sizes { headers, total: 2 });
            let named = queues.iter().map(|queue| arg(queue));
            let Ok(all) = link.message(&mut out, arg(&subject), to, named, sizes) else {
                prop_assert!(out.is_empty());
                return Ok(());
            };
            prop_assert!(out.len() <= line_max);
            out.extend_from_slice(b"ok\r\n");
            let names = Names { usual: 1, leaf: 2, leaf_headers: true };
            let Step::Op(Op::Message(read), len) = parse(&out, names) else { panic!("{out:?}") };
            prop_assert_eq!((read.subject, read.payload), (subject.as_bytes(), &b"ok"[..]));
            prop_assert_eq!((read.reply, len), (reply.as_deref().unwrap_or("").as_bytes(), out.len()));
            prop_assert_eq!(all, read.queues == queues.join(" ").as_bytes());
        }
    }
}
