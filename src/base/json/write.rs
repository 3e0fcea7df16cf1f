//! Writes JSON like Go: escapes `<`, `>`, `&` and the line separators U+2028 and U+2029.

use crate::base::long_step::{self, CODED_BYTES_PER_UNIT};
use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, PrettyFormatter};
use std::io::{self, Write};

/// The meaning of U+FFFD in a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The character itself. It is written unchanged.
    Itself,
    /// A stand-in for invalid UTF-8, which Go writes as an escape.
    InvalidBytes,
}

/// Where a document has white space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Nowhere.
    Compact,
    /// A line for each member, indented by two spaces.
    Indented,
}

/// Writes `value` on one line, leaving U+FFFD unescaped.
pub fn compact(value: &impl Serialize) -> Vec<u8> {
    encode(value, Layout::Compact, Replacement::Itself)
}

/// Writes `value` in a layout.
pub fn encode(value: &impl Serialize, layout: Layout, fffd: Replacement) -> Vec<u8> {
    encode_within(value, layout, fffd, usize::MAX).expect("plain fields always serialize")
}

/// Like [`encode`], but gives up once the text would exceed `max` bytes.
pub fn encode_within(
    value: &impl Serialize,
    layout: Layout,
    fffd: Replacement,
    max: usize,
) -> Option<Vec<u8>> {
    write(&|to| value.serialize(to), layout, fffd, max)
}

/// One type for all layouts and limits, since each document is compiled for each type of serializer.
type Serializer = serde_json::Serializer<Bounded, Escaping>;

fn write(
    value: &dyn Fn(&mut Serializer) -> serde_json::Result<()>,
    layout: Layout,
    fffd: Replacement,
    max: usize,
) -> Option<Vec<u8>> {
    let escaping = Escaping {
        indented: (layout == Layout::Indented).then(|| PrettyFormatter::with_indent(b"  ")),
        escape_fffd: fffd == Replacement::InvalidBytes,
    };
    let out = Bounded { text: Vec::with_capacity(2048), max };
    let mut to = Serializer::with_formatter(out, escaping);
    let written = value(&mut to);
    let text = to.into_inner().text;
    long_step::count(text.len() / CODED_BYTES_PER_UNIT);
    written.ok().map(|()| text)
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
struct Escaping {
    indented: Option<PrettyFormatter<'static>>,
    escape_fffd: bool,
}

macro_rules! as_the_layout_does {
    ($($name:ident($($arg:ident: $type:ty),*);)*) => {
        $(#[inline(never)]
        fn $name<W: ?Sized + Write>(
            &mut self,
            writer: &mut W
            $(, $arg: $type)*
        ) -> io::Result<()> {
            match &mut self.indented {
                Some(indented) => indented.$name(writer $(, $arg)*),
                None => CompactFormatter.$name(writer $(, $arg)*),
            }
        })*
    };
}

impl Formatter for Escaping {
    as_the_layout_does! {
        begin_array();
        end_array();
        begin_array_value(first: bool);
        end_array_value();
        begin_object();
        end_object();
        begin_object_key(first: bool);
        begin_object_value();
        end_object_value();
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let mut rest = fragment.as_bytes();
        while let Some(at) = rest.iter().position(|byte| MAY_BE_ESCAPED[usize::from(*byte)]) {
            let (plain, special) = rest.split_at(at);
            let (text, len): (&[u8], _) = match special {
                [b'<', ..] => (br"\u003c", 1),
                [b'>', ..] => (br"\u003e", 1),
                [b'&', ..] => (br"\u0026", 1),
                [0xe2, 0x80, 0xa8, ..] => (br"\u2028", 3),
                [0xe2, 0x80, 0xa9, ..] => (br"\u2029", 3),
                [0xef, 0xbf, 0xbd, ..] if self.escape_fffd => (br"\ufffd", 3),
                _ => (&special[..1], 1),
            };
            writer.write_all(plain)?;
            writer.write_all(text)?;
            rest = &special[len..];
        }
        writer.write_all(rest)
    }
}

/// The first bytes of the characters that [`Escaping`] replaces.
static MAY_BE_ESCAPED: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0);
    while byte < table.len() {
        table[byte] = matches!(byte as u8, b'<' | b'>' | b'&' | 0xe2 | 0xef);
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_what_go_writes() {
        let text = "a.>&<\u{2028}\u{2029}\u{fffd}\"\\\n\u{8}\u{1}\u{7f}\u{e9}";
        let exact =
            "\"a.\\u003e\\u0026\\u003c\\u2028\\u2029\u{fffd}\\\"\\\\\\n\\b\\u0001\u{7f}\u{e9}\"";
        assert_eq!(String::from_utf8(compact(&text)).unwrap(), exact);
        assert_eq!(compact(&"\u{20ac}\u{2027}\u{feff}"), "\"\u{20ac}\u{2027}\u{feff}\"".as_bytes());
        let lossy = encode(&text, Layout::Compact, Replacement::InvalidBytes);
        assert_eq!(String::from_utf8(lossy).unwrap(), exact.replace('\u{fffd}', "\\ufffd"));
    }
}
