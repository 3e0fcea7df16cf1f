//! Writes JSON like Go: escapes `<`, `>`, `&` and the line separators U+2028 and U+2029.

use crate::base::long_step::{self, CODED_BYTES_PER_UNIT};
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};
use std::io::{self, Write};

/// The meaning of U+FFFD in a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The character itself. It is written unchanged.
    Itself,
    /// A stand-in for invalid UTF-8, which Go writes as an escape.
    InvalidBytes,
}

/// Writes `value` on one line, leaving U+FFFD unescaped.
pub fn compact(value: &impl Serialize) -> Vec<u8> {
    encode(value, CompactFormatter, Replacement::Itself)
}

/// Writes `value` with one of serde's layouts.
pub fn encode(value: &impl Serialize, layout: impl Formatter, fffd: Replacement) -> Vec<u8> {
    let mut out = Vec::with_capacity(2048);
    write(value, layout, fffd, &mut out).expect("plain fields always serialize, and into memory");
    long_step::count(out.len() / CODED_BYTES_PER_UNIT);
    out
}

/// Like [`encode`], but gives up once the text would exceed `max` bytes.
pub fn encode_within(
    value: &impl Serialize,
    layout: impl Formatter,
    fffd: Replacement,
    max: usize,
) -> Option<Vec<u8>> {
    let mut out = Bounded { text: Vec::with_capacity(2048), max };
    let written = write(value, layout, fffd, &mut out);
    long_step::count(out.text.len() / CODED_BYTES_PER_UNIT);
    written.ok().map(|()| out.text)
}

fn write(
    value: &impl Serialize,
    layout: impl Formatter,
    fffd: Replacement,
    out: impl Write,
) -> serde_json::Result<()> {
    let layout = Escaping { layout, escape_fffd: fffd == Replacement::InvalidBytes };
    value.serialize(&mut serde_json::Serializer::with_formatter(out, layout))
}

/// A text that takes at most `max` bytes.
struct Bounded {
    text: Vec<u8>,
    max: usize,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.text.len() + bytes.len() > self.max {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.text.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A layout that makes strings safe inside HTML, like Go's.
struct Escaping<F> {
    layout: F,
    escape_fffd: bool,
}

macro_rules! as_the_layout_does {
    ($($name:ident($($arg:ident: $type:ty),*);)*) => {
        $(fn $name<W: ?Sized + Write>(
            &mut self,
            writer: &mut W
            $(, $arg: $type)*
        ) -> io::Result<()> {
            self.layout.$name(writer $(, $arg)*)
        })*
    };
}

impl<F: Formatter> Formatter for Escaping<F> {
    as_the_layout_does! {
        begin_array();
        end_array();
        begin_array_value(first: bool);
        end_array_value();
        begin_object();
        end_object();
        begin_object_key(first: bool);
        end_object_key();
        begin_object_value();
        end_object_value();
        write_char_escape(escape: CharEscape);
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        // Most texts are ASCII, which needs no decoding.
        if fragment.bytes().all(|byte| !matches!(byte, b'<' | b'>' | b'&' | 0x80..)) {
            return writer.write_all(fragment.as_bytes());
        }
        let escaped = |c| match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => true,
            '\u{fffd}' => self.escape_fffd,
            _ => false,
        };
        let mut rest = fragment;
        while let Some(at) = rest.find(escaped) {
            let (plain, special) = rest.split_at(at);
            let special = special.chars().next().unwrap_or_default();
            writer.write_all(plain.as_bytes())?;
            write!(writer, "\\u{:04x}", u32::from(special))?;
            rest = &rest[at + special.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_what_go_writes() {
        let text = "a.>&<\u{2028}\u{2029}\u{fffd}\"\\\n\u{8}\u{1}\u{7f}\u{e9}";
        let exact =
            "\"a.\\u003e\\u0026\\u003c\\u2028\\u2029\u{fffd}\\\"\\\\\\n\\b\\u0001\u{7f}\u{e9}\"";
        assert_eq!(String::from_utf8(compact(&text)).unwrap(), exact);
        let lossy = encode(&text, CompactFormatter, Replacement::InvalidBytes);
        assert_eq!(String::from_utf8(lossy).unwrap(), exact.replace('\u{fffd}', "\\ufffd"));
    }
}
