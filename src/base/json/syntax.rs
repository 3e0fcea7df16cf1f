//! JSON as Go's decoder accepts it. Error messages match Go's, which operators know from the log.

use crate::base::text::quote;

/// Documents with deeper nesting are refused.
const DEPTH_MAX: usize = 10_000;

/// Why bytes are not a valid JSON document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// A character that is not allowed at its place.
    #[error("invalid character {} {context}", quoted(.character))]
    Character {
        /// The character's bytes; a single byte if they are not valid UTF-8.
        character: Vec<u8>,
        /// Go's description of the position, such as "after array element".
        context: String,
    },
    /// An unknown escape.
    #[error("invalid escape sequence {} in string", raw(.0))]
    Escape(Vec<u8>),
    /// The document ends too early.
    #[error("unexpected end of JSON input")]
    End,
    /// The document is nested too deeply.
    #[error("exceeded max depth")]
    Depth,
}

/// A character in single quotes, escaped if necessary.
fn quoted(character: &[u8]) -> String {
    match character {
        b"'" => r"'\''".to_owned(),
        b"\"" => "'\"'".to_owned(),
        _ => {
            let text = quote(character);
            format!("'{}'", &text[1..text.len() - 1])
        }
    }
}

/// An escape as it was written, if it can be shown.
fn raw(escape: &[u8]) -> String {
    let printable = |text: &&str| !text.contains(|c: char| c == '`' || c.is_control());
    match std::str::from_utf8(escape).ok().filter(printable) {
        Some(text) => format!("`{text}`"),
        None => quote(escape),
    }
}

/// Checks the syntax of a complete document.
///
/// # Errors
/// The first error in the document.
pub fn check(bytes: &[u8]) -> Result<(), SyntaxError> {
    let mut scanner = Scanner::new(bytes);
    scanner.document()?;
    match scanner.peek() {
        None => Ok(()),
        Some(_) => scanner.wrong("after top-level value"),
    }
}

/// Folds a character for comparing field names without case. Two letters outside ASCII also stand
/// for `s` and `k`.
pub fn fold(c: char) -> char {
    match c {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        c => c.to_ascii_lowercase(),
    }
}

/// A document, and what comes after it.
pub type Split<'a> = (&'a [u8], &'a [u8]);

/// Splits off the first of several documents; `None` if only white space is left.
///
/// # Errors
/// The first error, and its offset.
pub fn split_document(bytes: &[u8]) -> Result<Option<Split<'_>>, (SyntaxError, usize)> {
    let mut scanner = Scanner::new(bytes);
    if scanner.peek().is_none() {
        return Ok(None);
    }
    let from = scanner.at;
    match scanner.document() {
        Ok(()) => Ok(Some((&bytes[from..scanner.at], &bytes[scanner.at..]))),
        Err(e) => Err((e, scanner.at + 1)),
    }
}

/// The members of an object in order, with raw values; `None` if `bytes` is not an object. `bytes`
/// must have passed [`check`].
pub fn members(bytes: &[u8]) -> Option<Vec<(String, &[u8])>> {
    let mut scanner = Scanner::new(bytes);
    let mut members = Vec::new();
    if scanner.peek() != Some(b'{') {
        return None;
    }
    scanner.at += 1;
    while scanner.peek() == Some(b'"') {
        let from = scanner.at;
        scanner.string().ok()?;
        let name = text(&bytes[from..scanner.at]);
        // Skip to the colon.
        scanner.peek()?;
        scanner.at += 1;
        scanner.peek()?;
        let from = scanner.at;
        scanner.document().ok()?;
        members.push((name, &bytes[from..scanner.at]));
        if scanner.peek() == Some(b',') {
            scanner.at += 1;
        }
    }
    Some(members)
}

/// The raw elements of an array; `None` if `bytes` is not an array. `bytes` must have passed
/// [`check`].
pub fn elements(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut scanner = Scanner::new(bytes);
    let mut elements = Vec::new();
    if scanner.peek() != Some(b'[') {
        return None;
    }
    scanner.at += 1;
    while scanner.peek()? != b']' {
        let from = scanner.at;
        scanner.document().ok()?;
        elements.push(&bytes[from..scanner.at]);
        if scanner.peek() == Some(b',') {
            scanner.at += 1;
        }
    }
    Some(elements)
}

/// Decodes a quoted string that has passed [`check`]. Invalid UTF-8 and unpaired surrogates become
/// replacement characters.
pub fn text(string: &[u8]) -> String {
    let inside = string.strip_prefix(b"\"").and_then(|s| s.strip_suffix(b"\""));
    let mut rest = inside.unwrap_or_default();
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = memchr::memchr(b'\\', rest) {
        push(&mut text, &rest[..at]);
        let (c, len) = escaped(&rest[at..]);
        text.push(c);
        rest = rest.get(at + len..).unwrap_or_default();
    }
    push(&mut text, rest);
    text
}

fn push(text: &mut String, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
}

/// Decodes an escape; returns its character and its length.
fn escaped(escape: &[u8]) -> (char, usize) {
    let unit = |at: usize| {
        let digits = escape.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    match (escape.get(1), unit(0), unit(6)) {
        (Some(b'b'), ..) => ('\x08', 2),
        (Some(b'f'), ..) => ('\x0c', 2),
        (Some(b'n'), ..) => ('\n', 2),
        (Some(b'r'), ..) => ('\r', 2),
        (Some(b't'), ..) => ('\t', 2),
        (_, Some(high @ 0xd800..0xdc00), Some(low @ 0xdc00..0xe000)) => {
            let c = char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00));
            (c.unwrap_or(char::REPLACEMENT_CHARACTER), 12)
        }
        (_, Some(unit), _) => (char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER), 6),
        (Some(other), ..) => (char::from(*other), 2),
        (None, ..) => (char::REPLACEMENT_CHARACTER, 1),
    }
}

/// What encloses a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    Array,
    Object,
}

struct Scanner<'a> {
    bytes: &'a [u8],
    at: usize,
    open: Vec<Open>,
}

impl<'a> Scanner<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0, open: Vec::new() }
    }

    /// Scans a value with everything in it.
    fn document(&mut self) -> Result<(), SyntaxError> {
        self.value()?;
        while !self.open.is_empty() {
            self.after_value()?;
        }
        Ok(())
    }

    /// The next byte that is not white space.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\r' | b'\n') = self.bytes.get(self.at) {
            self.at += 1;
        }
        self.bytes.get(self.at).copied()
    }

    /// The error for the current character.
    fn wrong<T>(&self, context: impl Into<String>) -> Result<T, SyntaxError> {
        let rest = &self.bytes[self.at.min(self.bytes.len())..];
        let Some(first) = rest.get(..1) else { return Err(SyntaxError::End) };
        let is_one = |len: &usize| rest.get(..*len).is_some_and(|c| std::str::from_utf8(c).is_ok());
        let character = (1..=4).find(is_one).map_or(first, |len| &rest[..len]).to_vec();
        Err(SyntaxError::Character { character, context: context.into() })
    }

    /// Scans a value, or the start of an array or object.
    fn value(&mut self) -> Result<(), SyntaxError> {
        loop {
            match self.peek() {
                Some(b'{') => {
                    self.enter(Open::Object)?;
                    if self.peek() == Some(b'}') {
                        return self.leave();
                    }
                    self.key()?;
                }
                Some(b'[') => {
                    self.enter(Open::Array)?;
                    if self.peek() == Some(b']') {
                        return self.leave();
                    }
                }
                Some(b'"') => return self.string(),
                Some(b't') => return self.literal("true"),
                Some(b'f') => return self.literal("false"),
                Some(b'n') => return self.literal("null"),
                Some(b'-' | b'0'..=b'9') => return self.number(),
                _ => return self.wrong("looking for beginning of value"),
            }
        }
    }

    fn enter(&mut self, open: Open) -> Result<(), SyntaxError> {
        self.at += 1;
        self.open.push(open);
        if self.open.len() > DEPTH_MAX { Err(SyntaxError::Depth) } else { Ok(()) }
    }

    fn leave(&mut self) -> Result<(), SyntaxError> {
        self.at += 1;
        self.open.pop();
        Ok(())
    }

    /// Scans what follows a value in an array or object.
    fn after_value(&mut self) -> Result<(), SyntaxError> {
        match (self.open.last().copied(), self.peek()) {
            (Some(Open::Object), Some(b',')) => {
                self.at += 1;
                self.key()?;
                self.value()
            }
            (Some(Open::Array), Some(b',')) => {
                self.at += 1;
                self.value()
            }
            (Some(Open::Object), Some(b'}')) | (Some(Open::Array), Some(b']')) => self.leave(),
            (Some(Open::Object), _) => self.wrong("after object key:value pair"),
            _ => self.wrong("after array element"),
        }
    }

    fn key(&mut self) -> Result<(), SyntaxError> {
        if self.peek() != Some(b'"') {
            return self.wrong("looking for beginning of object key string");
        }
        self.string()?;
        if self.peek() != Some(b':') {
            return self.wrong("after object key");
        }
        self.at += 1;
        Ok(())
    }

    fn string(&mut self) -> Result<(), SyntaxError> {
        self.at += 1;
        loop {
            self.at += plain_len(self.bytes.get(self.at..).unwrap_or_default());
            match self.bytes.get(self.at) {
                Some(b'"') => break,
                Some(b'\\') => self.escape()?,
                _ => return self.wrong("in string"),
            }
            self.at += 1;
        }
        self.at += 1;
        Ok(())
    }

    /// Moves from the backslash to the last byte of an escape.
    fn escape(&mut self) -> Result<(), SyntaxError> {
        let escape = &self.bytes[self.at..];
        let len = match escape.get(1) {
            Some(b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => 2,
            Some(b'u') => match escape.get(2..6) {
                Some(digits) if digits.iter().all(u8::is_ascii_hexdigit) => 6,
                Some(_) => return Err(SyntaxError::Escape(escape[..6].to_vec())),
                None => return Err(SyntaxError::End),
            },
            Some(_) => return Err(SyntaxError::Escape(escape[..2].to_vec())),
            None => return Err(SyntaxError::End),
        };
        self.at += len - 1;
        Ok(())
    }

    fn literal(&mut self, word: &str) -> Result<(), SyntaxError> {
        for expected in word.bytes() {
            if self.bytes.get(self.at) != Some(&expected) {
                let expected = char::from(expected);
                return self.wrong(format!("in literal {word} (expecting '{expected}')"));
            }
            self.at += 1;
        }
        Ok(())
    }

    fn number(&mut self) -> Result<(), SyntaxError> {
        if self.bytes.get(self.at) == Some(&b'-') {
            self.at += 1;
        }
        match self.bytes.get(self.at) {
            Some(b'0') => self.at += 1,
            _ => self.digits()?,
        }
        if self.bytes.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.bytes.get(self.at), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.bytes.get(self.at), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(())
    }

    fn digits(&mut self) -> Result<(), SyntaxError> {
        if !self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            return self.wrong("in numeric literal");
        }
        while self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
        Ok(())
    }
}

/// How many bytes at the start stand for themselves in a string.
fn plain_len(bytes: &[u8]) -> usize {
    const CHUNK: usize = 16;
    let is_plain = |byte: &u8| (*byte >= 0x20) & (*byte != b'"') & (*byte != b'\\');
    // Without an early exit, the compiler checks a whole chunk at once.
    let are_plain =
        |chunk: &&[u8; CHUNK]| chunk.iter().fold(true, |all, byte| all & is_plain(byte));
    let len = CHUNK * bytes.as_chunks().0.iter().take_while(are_plain).count();
    len + bytes[len..].iter().take_while(|byte| is_plain(byte)).count()
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn errors_are_in_gos_words() {
        for (text, error) in [
            ("", "unexpected end of JSON input"),
            ("{\"a\":", "unexpected end of JSON input"),
            ("hello", "invalid character 'h' looking for beginning of value"),
            ("{} x", "invalid character 'x' after top-level value"),
            ("{x", "invalid character 'x' looking for beginning of object key string"),
            ("{\"a\":tr}", "invalid character '}' in literal true (expecting 'u')"),
            ("{\"a\" 1}", "invalid character '1' after object key"),
            ("{\"a\":1 \"b\"}", "invalid character '\"' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("\"a\tb\"", "invalid character '\\t' in string"),
            ("\"\\x\"", "invalid escape sequence `\\x` in string"),
            ("\"\\u12x\"}", "invalid escape sequence `\\u12x\"` in string"),
            ("\"\\u12", "unexpected end of JSON input"),
            ("-a", "invalid character 'a' in numeric literal"),
            ("1.a", "invalid character 'a' in numeric literal"),
            ("1ea", "invalid character 'a' in numeric literal"),
            ("01", "invalid character '1' after top-level value"),
            ("'", "invalid character '\\'' looking for beginning of value"),
            ("\u{e9}", "invalid character '\u{e9}' looking for beginning of value"),
            ("[1\u{a0}", "invalid character '\\u00a0' after array element"),
            ("\"\\\u{e9}\"", "invalid escape sequence \"\\\\\\xc3\" in string"),
        ] {
            assert_eq!(check(text.as_bytes()).unwrap_err().to_string(), error, "{text}");
        }
        let deep = "[".repeat(10_001);
        assert_eq!(check(deep.as_bytes()).unwrap_err().to_string(), "exceeded max depth");
    }

    #[test]
    fn accepts_what_is_json() {
        for text in ["{}", " [ ] ", "null", "-0.5e+3", r#"{"a":[1,{"b":"\ud800\n"}],"c":true}"#] {
            assert_eq!(check(text.as_bytes()), Ok(()), "{text}");
        }
    }
}
