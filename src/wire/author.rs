//! The header that binds a rollup or a schedule to the permissions of its author.
//!
//! The author's server writes it (`conn::guards::orders`), and the stream that obeys reads it
//! (`ingest::authors`). It is stored, so it also holds for copies. Its words are:
//!
//! | word | meaning |
//! | --- | --- |
//! | `?` | the stream only warns |
//! | `-pattern` | the author is denied publishing there |
//! | `+pattern` | the author may publish there |
//! | `<stream.subject` | the author may read that subject; the stream may be `*` |
//!
//! Each leaf connection on the way adds a header of its own, and all of them must allow the order. So a
//! further header can only narrow it.

use super::headers::{self, VERSION_LINE};
use super::subject::{collide, is_valid_subject, strict_subset_match};
use memchr::memmem;

pub(crate) const AUTHOR_MAY: &[u8] = b"Nats-Author-May";
/// Most headers in one message.
const HEADERS_MAX: usize = 4;
/// Most words in one header. A stream compares each with each of its subjects.
const WORDS_MAX: usize = 512;
/// Longest header. All of a message together leave room in the 64 KiB that a stream stores.
const LEN_MAX: usize = 13 << 10;
const CRLF: &[u8] = b"\r\n";

/// What an order does to a subject or a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It stores or removes messages there.
    Write,
    Read,
}

/// A header that is being written. It takes no word after the first that does not fit.
pub(crate) struct Writer {
    line: Vec<u8>,
    room: usize,
}

impl Writer {
    /// Begins with the denials, so that the words which are left out can only narrow the order.
    pub(crate) fn new(only_warns: bool, denied: &[impl AsRef<[u8]>]) -> Self {
        let line = [AUTHOR_MAY, if only_warns { b": ?" } else { b":" }].concat();
        let mut writer = Self { line, room: WORDS_MAX };
        denied.iter().for_each(|pattern| writer.push(b'-', pattern.as_ref()));
        writer
    }

    pub(crate) fn allow(&mut self, pattern: &[u8]) {
        self.push(b'+', pattern);
    }

    pub(crate) fn allow_reading(&mut self, stream: &[u8], subject: &[u8]) {
        self.push(b'<', &[stream, subject].join(&b'.'));
    }

    fn push(&mut self, sign: u8, pattern: &[u8]) {
        let fits = self.room > 0 && self.line.len() + 2 + pattern.len() <= LEN_MAX;
        if fits && is_valid_subject(pattern) && !pattern.iter().any(u8::is_ascii_whitespace) {
            self.line.extend([b' ', sign].iter().chain(pattern));
            self.room -= 1;
        } else {
            self.room = 0;
        }
    }

    /// A copy of `block` with this header before all others.
    pub(crate) fn add_to(self, block: &[u8]) -> Vec<u8> {
        with_lines(&[&self.line], block)
    }
}

/// The lines of the header in `block`, without their ends.
fn lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    memmem::find_iter(block, b"\r\nNats-Author-May:").map(|at| {
        let line = &block[at + CRLF.len()..];
        &line[..memmem::find(line, CRLF).unwrap_or(line.len())]
    })
}

/// A copy of `block` that begins with the lines `new`, and then has its own other ones. If those are too many,
/// one that allows nothing stands for all. The version line is written anew, since a copy that drops an odd
/// first line could lose the next one with it.
fn with_lines(new: &[&[u8]], block: &[u8]) -> Vec<u8> {
    let earlier = lines(block).filter(|line| !new.contains(line));
    let all: Vec<_> = new.iter().copied().chain(earlier).take(HEADERS_MAX + 1).collect();
    let all = if all.len() > HEADERS_MAX { [AUTHOR_MAY, b":"].concat() } else { all.join(CRLF) };
    let block = without(block);
    let rest = memmem::find(&block, CRLF).map_or(CRLF, |end| &block[end + CRLF.len()..]);
    [VERSION_LINE, &all, CRLF, rest].concat()
}

/// A copy of `block` that names no author.
pub(crate) fn without(block: &[u8]) -> Vec<u8> {
    let mut block = block.to_vec();
    headers::remove(&mut block, AUTHOR_MAY);
    block
}

/// Whether `block` names an author.
pub(crate) fn is_named(block: &[u8]) -> bool {
    lines(block).next().is_some()
}

/// A copy of `block` that is also bound to the author of the block `of`.
pub(crate) fn inherit(block: &[u8], of: &[u8]) -> Vec<u8> {
    let new: Vec<_> = lines(of).take(HEADERS_MAX + 1).collect();
    if new.is_empty() { block.to_vec() } else { with_lines(&new, block) }
}

/// One header of a message.
pub(crate) struct Rights<'a>(Vec<(u8, &'a [u8])>);

impl<'a> Rights<'a> {
    /// All headers in `block`. A message without any has an author who may do anything.
    pub(crate) fn all(block: &'a [u8]) -> impl Iterator<Item = Self> {
        lines(block).take(HEADERS_MAX).map(|line| {
            let words = line.split(|byte| *byte == b' ').skip(1).take(WORDS_MAX + 1);
            let signed = words.filter_map(<[u8]>::split_first).map(|(sign, rest)| (*sign, rest));
            Self(signed.collect())
        })
    }

    fn after(&self, sign: u8) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter(move |word| word.0 == sign).map(|word| word.1)
    }

    pub(crate) fn only_warn(&self) -> bool {
        self.after(b'?').next().is_some()
    }

    /// Whether they allow `access` to all subjects of `pattern` in `stream`.
    pub(crate) fn allow(&self, access: Access, stream: &str, pattern: &[u8]) -> bool {
        match access {
            Access::Write => covers(self.after(b'+'), self.after(b'-'), pattern),
            Access::Read => {
                let place = [stream.as_bytes(), pattern].join(&b'.');
                covers(self.after(b'<'), std::iter::empty(), &place)
            }
        }
    }
}

/// Whether an entry of `allowed` has all subjects of `pattern`, and none of `denied` has any.
pub(crate) fn covers<'a>(
    mut allowed: impl Iterator<Item = &'a [u8]>,
    mut denied: impl Iterator<Item = &'a [u8]>,
    pattern: &[u8],
) -> bool {
    allowed.any(|entry| strict_subset_match(pattern, entry))
        && !denied.any(|entry| collide(entry, pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &[u8] = b"NATS/1.0\r\nNats-Rollup: all\r\n\r\n";

    fn added(block: &[u8], denied: &[String], allowed: &str) -> Vec<u8> {
        let mut writer = Writer::new(false, denied);
        writer.allow(allowed.as_bytes());
        writer.add_to(block)
    }

    fn writes(block: &[u8], pattern: &str) -> bool {
        Rights::all(block).all(|rights| rights.allow(Access::Write, "S", pattern.as_bytes()))
    }

    #[test]
    fn what_does_not_fit_only_narrows() {
        let denied = |count, len| vec!["x".repeat(len); count];
        assert!(writes(&added(BLOCK, &denied(WORDS_MAX - 1, 1), ">"), "a"));
        for denied in [denied(WORDS_MAX, 1), denied(1, LEN_MAX)] {
            let block = added(BLOCK, &denied, ">");
            assert!(!writes(&block, "a") && block.len() < LEN_MAX + 64);
        }
        assert!(!writes(&added(BLOCK, &[], "b +>"), "a"));
    }

    #[test]
    fn further_headers_narrow_and_do_not_pile_up() {
        let twice = added(&added(BLOCK, &[], "a.>"), &[], "*.b");
        assert!(writes(&twice, "a.b") && !writes(&twice, "a.c") && !writes(&twice, "c.b"));
        assert_eq!(added(&twice, &[], "*.b"), twice);
        assert_eq!(without(&twice), BLOCK);
        let many = ["*.*", ">", "a.*"].iter().fold(twice, |block, it| added(&block, &[], it));
        assert_eq!((lines(&many).count(), writes(&many, "a.b")), (1, false));
    }
}
