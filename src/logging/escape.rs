//! Keeps the text of a log line on one line.
//!
//! Lines quote names and subjects that clients chose. With a line break, these could forge a line;
//! with an escape sequence, they could control the terminal of whoever reads the log.

use std::fmt::{self, Arguments, Display, Formatter, Write};

/// Shows a text with its control characters escaped. Tabs stay, and a final line break is left out.
pub(super) struct Escaped<'a>(pub Arguments<'a>);

struct Escaping<'a, 'b> {
    out: &'a mut Formatter<'b>,
    /// The text so far ends with a line break that is not written yet.
    broken: bool,
}

impl Display for Escaped<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        Escaping { out, broken: false }.write_fmt(self.0)
    }
}

impl Write for Escaping<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let is_escaped = |c: char| c.is_control() && c != '\t';
        for piece in text.split_inclusive(is_escaped) {
            if std::mem::take(&mut self.broken) {
                self.out.write_str("\\n")?;
            }
            let plain = piece.strip_suffix(is_escaped).unwrap_or(piece);
            self.out.write_str(plain)?;
            match &piece[plain.len()..] {
                "\n" => self.broken = true,
                control => write!(self.out, "{}", control.escape_default())?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown() {
        let shown = |text: &str| Escaped(format_args!("{text}{}", String::new())).to_string();
        assert_eq!(shown("plain\tü\n"), "plain\tü");
        assert_eq!(shown("a\r\n[INF] b\n\n"), r"a\r\n[INF] b\n");
        assert_eq!(shown("\x1b[2J\u{9b}\0"), r"\u{1b}[2J\u{9b}\u{0}");
    }
}
