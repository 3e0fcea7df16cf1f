//! Detects characters that get into a configuration by copying and pasting: non-ASCII blanks, curly
//! quotes and invisible characters.

use super::cursor::{END, decode};

/// Lookahead limit for trailing non-ASCII blanks. A longer run counts as part of the value.
const BLANKS: usize = 16;

/// Whether `c` is a space, a tab or non-ASCII whitespace.
pub(super) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t') || !c.is_ascii() && c.is_whitespace()
}

/// Whether a value without quotes ends before `c`.
pub(super) fn ends_value(c: char) -> bool {
    matches!(c, '\n' | '\r' | END | ';' | ',' | ']' | '}' | ' ' | '\t')
}

/// Whether `rest` has only non-ASCII blanks before a value terminator or a comment.
pub(super) fn value_ends_at(mut rest: &[u8]) -> bool {
    for _ in 0..BLANKS {
        let Some((c, width)) = (!rest.is_empty()).then(|| decode(rest)) else { return true };
        if c.is_ascii() || !is_blank(c) {
            return ends_value(c) || c == '#';
        }
        rest = &rest[width..];
    }
    false
}

/// The length of `wildcard(1)}}` or another mapping function at the start of `rest`, its closing
/// braces included; 0 if there is none.
pub(super) fn function_length(rest: &[u8]) -> usize {
    let name = rest.iter().take_while(|b| b.is_ascii_alphabetic() || **b == b' ').count();
    let call = |b: &&u8| !matches!(b, b'{' | b'}' | b'\n' | b'\r');
    let length = name + rest[name..].iter().take_while(call).count();
    let is_call = name > 0 && rest[name..length].starts_with(b"(");
    if is_call && rest[length..].starts_with(b"}}") { length + 2 } else { 0 }
}

/// The length of `{NAME}` at the start of `rest`, if the value ends after it; otherwise 0.
pub(super) fn braced_name_length(rest: &[u8]) -> usize {
    let Some(inside) = rest.strip_prefix(b"{") else { return 0 };
    let name = inside.iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count();
    let whole = name > 0 && inside[name..].starts_with(b"}") && value_ends_at(&inside[name + 1..]);
    if whole { name + 2 } else { 0 }
}

/// The error for a key or value in curly quotes. They do not quote, and would become part of the
/// text.
pub(super) fn curly_quotes(text: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(text).ok()?;
    let double = |c: &char| matches!(c, '\u{201c}'..='\u{201f}');
    let curly = |c: &char| matches!(c, '\u{2018}'..='\u{201f}');
    let found = text.chars().next().filter(curly).or(text.chars().next_back().filter(double))?;
    let code = u32::from(found);
    Some(format!("Unexpected curly quotation mark '{found}' (U+{code:04X}), use \" instead"))
}

/// The error for a text with an invisible character, which would make a name, subject or password
/// differ from how it looks. Between non-ASCII letters such characters are allowed, since Persian
/// and emoji need them.
pub(super) fn invisible(text: &[u8]) -> Option<String> {
    if text.is_ascii() {
        return None;
    }
    let text = std::str::from_utf8(text).ok()?;
    let alone = |c: Option<char>| c.is_none_or(|c| c.is_ascii());
    let (at, c, name) = text.char_indices().find_map(|(at, c)| {
        let name = invisible_name(c)?;
        let (before, after) = (&text[..at], &text[at + c.len_utf8()..]);
        let stray = alone(before.chars().next_back()) || alone(after.chars().next());
        stray.then_some((at, c, name))
    })?;
    let bytes = &text.as_bytes()[at..at + c.len_utf8()];
    let escaped: String = bytes.iter().map(|b| format!("\\x{b:02x}")).collect();
    let code = u32::from(c);
    Some(format!(
        "Unexpected invisible character U+{code:04X} ({name}), write \"{escaped}\" if it is meant"
    ))
}

fn invisible_name(c: char) -> Option<&'static str> {
    Some(match c {
        '\u{ad}' => "soft hyphen",
        '\u{200b}' => "zero width space",
        '\u{200c}' => "zero width non-joiner",
        '\u{200d}' => "zero width joiner",
        '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            "direction of text"
        }
        '\u{2060}' => "word joiner",
        '\u{2061}'..='\u{2064}' => "invisible operator",
        '\u{feff}' => "byte-order mark",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_beside_ascii_are_strays() {
        for stray in
            ["secret.>\u{200b}", "\u{feff}port", "pass\u{ad}word", "\u{200d}", "a\u{200c}é"]
        {
            assert!(invisible(stray.as_bytes()).is_some(), "{stray:?}");
        }
        for meant in ["", "joe", "é", "👩\u{200d}💻", "می\u{200c}خواهم"] {
            assert_eq!(invisible(meant.as_bytes()), None, "{meant:?}");
        }
    }

    #[test]
    fn apostrophes_are_no_quotation_marks() {
        for text in ["“a”", "‘a’", "„a“", "a”"] {
            assert!(curly_quotes(text.as_bytes()).is_some(), "{text}");
        }
        for text in ["Joe’s", "the-Smiths’", "a“b”c", ""] {
            assert_eq!(curly_quotes(text.as_bytes()), None, "{text}");
        }
    }
}
