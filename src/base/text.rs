//! Small functions that parse and format text. Go: `server/util.go`.

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{self, BufRead, BufReader, Read};
use std::num::{IntErrorKind, ParseIntError};
use std::time::Duration;

/// `a == b`, for hot paths on which both are mostly empty. An empty slice has no valid address, and
/// glibc's `memcmp` for AVX-512 takes over 100 ns to read nothing from there.
#[inline]
pub fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && (a.is_empty() || a == b)
}

/// Parses a decimal number without a sign; `None` if it is empty, has other characters, or is too
/// large.
pub fn parse_i64(digits: &[u8]) -> Option<i64> {
    parse_u64(digits).and_then(|n| i64::try_from(n).ok())
}

/// Parses a decimal number without a sign; `None` if it is empty, has other characters, or is too
/// large.
pub fn parse_u64(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0u64, |n, b| {
        let digit = b.is_ascii_digit().then(|| u64::from(b - b'0'))?;
        n.checked_mul(10)?.checked_add(digit)
    })
}

/// Formats `1234567` as `1,234,567`.
pub fn comma(n: i64) -> String {
    let digits = n.unsigned_abs().to_string();
    let mut out = String::from(if n < 0 { "-" } else { "" });
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Parses the major, minor and patch number of a semantic version.
pub fn parse_version(text: &str) -> Option<(u64, u64, u64)> {
    let (text, build) = text.split_once('+').map_or((text, None), |(v, b)| (v, Some(b)));
    let (core, pre) = text.split_once('-').map_or((text, None), |(v, p)| (v, Some(p)));
    let word = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let plain = |part: &str| part == "0" || !part.starts_with('0');
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let pre_ok = |part: &str| word(part) && (!digits(part) || plain(part));
    if !build.is_none_or(|b| b.split('.').all(word))
        || !pre.is_none_or(|p| p.split('.').all(pre_ok))
    {
        return None;
    }
    let mut numbers =
        core.split('.').map(|n| if plain(n) { parse_u64(n.as_bytes()) } else { None });
    let version = (numbers.next()??, numbers.next()??, numbers.next()??);
    numbers.next().is_none().then_some(version)
}

/// Whether `text` is a version that is at least `least`. Ignores pre-release marks.
pub fn version_at_least(text: &str, least: (u64, u64, u64)) -> bool {
    parse_version(text).is_some_and(|version| version >= least)
}

/// Why text is not `host:port`. The texts are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostPortError {
    /// The text is empty.
    #[error("no hostport specified")]
    Empty,
    /// The text cannot be split into host and port.
    #[error("address {address}: {reason}")]
    Address {
        /// The text.
        address: String,
        /// The reason, in Go's words.
        reason: &'static str,
    },
    /// The port is not a number.
    #[error("strconv.Atoi: parsing {port:?}: {reason}")]
    Port {
        /// The port's text.
        port: String,
        /// The reason, in Go's words.
        reason: &'static str,
    },
}

const MISSING_PORT: &str = "missing port in address";

/// Parses `host:port`, `[v6]:port` or only a host, and trims white space around both. The port is
/// `default_port` if it is missing, 0 or -1. Does not check its range.
pub fn parse_host_port(text: &str, default_port: i64) -> Result<(String, i64), HostPortError> {
    if text.is_empty() {
        return Err(HostPortError::Empty);
    }
    let with_default = format!("{text}:{default_port}");
    let fail = |address: &str| {
        let address = address.to_owned();
        move |reason| HostPortError::Address { address, reason }
    };
    let (host, port) = match split_host_port(text) {
        Err(reason) if reason == MISSING_PORT => {
            split_host_port(&with_default).map_err(fail(&with_default))?
        }
        split => split.map_err(fail(text))?,
    };
    let port = port.trim();
    let wrong = |e: ParseIntError| HostPortError::Port {
        port: port.to_owned(),
        reason: match e.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
            _ => "invalid syntax",
        },
    };
    let port = match port.parse().map_err(wrong)? {
        0 | -1 => default_port,
        port => port,
    };
    Ok((host.trim().to_owned(), port))
}

fn split_host_port(text: &str) -> Result<(&str, &str), &'static str> {
    let colon = text.rfind(':').ok_or(MISSING_PORT)?;
    let (host, before, after) = if let Some(inside) = text.strip_prefix('[') {
        let end = inside.find(']').ok_or("missing ']' in address")? + 1;
        if end + 1 != colon {
            let more = text[end + 1..].starts_with(':');
            return Err(if more { "too many colons in address" } else { MISSING_PORT });
        }
        (&text[1..end], &text[1..], &text[end + 1..])
    } else if text[..colon].contains(':') {
        return Err("too many colons in address");
    } else {
        (&text[..colon], text, text)
    };
    if before.contains('[') {
        return Err("unexpected '[' in address");
    }
    if after.contains(']') {
        return Err("unexpected ']' in address");
    }
    Ok((host, &text[colon + 1..]))
}

/// Formats a duration like Go: `1h2m3.5s`, `2ms`, `1.5µs`, `0s`.
pub fn go_duration(d: Duration) -> String {
    let nanos = d.as_nanos();
    match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", decimal(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", decimal(nanos, 1_000_000)),
        _ => {
            let (hours, minutes) = (d.as_secs() / 3600, d.as_secs() / 60 % 60);
            let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
            match (hours, minutes) {
                (0, 0) => format!("{seconds}s"),
                (0, m) => format!("{m}m{seconds}s"),
                (h, m) => format!("{h}h{m}m{seconds}s"),
            }
        }
    }
}

/// Formats `value / unit` (a power of ten) with as many decimals as necessary.
fn decimal(value: u128, unit: u128) -> String {
    let (whole, part) = (value / unit, value % unit);
    if part == 0 {
        return whole.to_string();
    }
    let width = unit.ilog10() as usize;
    let digits = format!("{part:0width$}");
    format!("{whole}.{}", digits.trim_end_matches('0'))
}

/// Quotes bytes like Go's `%q`. It escapes everything that is not printable, so that no input can
/// end a log line or hide in one.
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\x07' => out.push_str("\\a"),
                '\x08' => out.push_str("\\b"),
                '\x0c' => out.push_str("\\f"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\x0b' => out.push_str("\\v"),
                ' '..='~' => out.push(c),
                c if c.is_ascii() => out.push_str(&format!("\\x{:02x}", c as u32)),
                c if is_printable(c) => out.push(c),
                '\u{10000}'.. => out.push_str(&format!("\\U{:08x}", c as u32)),
                c => out.push_str(&format!("\\u{:04x}", c as u32)),
            }
        }
        for b in chunk.invalid() {
            out.push_str(&format!("\\x{b:02x}"));
        }
    }
    out.push('"');
    out
}

/// Reads text as UTF-8. Some editors and shells write a byte-order mark, or save UTF-16 behind one.
///
/// # Errors
/// If the input cannot be read, or is UTF-16 without that mark.
pub fn decoded<'a>(input: impl Read + 'a) -> io::Result<impl BufRead + 'a> {
    let text = DecodeReaderBytesBuilder::new().strip_bom(true).utf8_passthru(true).build(input);
    let mut text = BufReader::new(text);
    // The decoder's first read ends after the three bytes in which it has looked for a mark.
    match text.fill_buf()? {
        [1..=0x7f, 0, 1..=0x7f, ..] | [0, 1..=0x7f, 0, ..] => {
            Err(io::Error::other("the text is UTF-16 without a byte-order mark: save it as UTF-8"))
        }
        _ => Ok(text),
    }
}

/// [`decoded`] for a whole file.
///
/// # Errors
/// If it is UTF-16 without a byte-order mark.
pub fn decode_file(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len());
    decoded(io::Cursor::new(bytes))?.read_to_end(&mut text)?;
    Ok(text)
}

/// Letters, marks, numbers, punctuation and symbols are printable. `escape_debug` knows them, but
/// escapes a mark that stands alone.
fn is_printable(c: char) -> bool {
    let mut text = [b'a'; 5];
    let len = c.encode_utf8(&mut text[1..]).len();
    std::str::from_utf8(&text[..=len]).is_ok_and(|text| text.escape_debug().count() == 2)
}

/// What the suffix of a size multiplies it by: 1,000 for `k`, and 1,024 for `kb`, `ki` or `kib`.
pub fn size_unit(suffix: &str) -> Option<i64> {
    let suffix = suffix.to_ascii_lowercase();
    let mut rest = suffix.chars();
    let Some(unit) = rest.next() else { return Some(1) };
    let base: i64 = match rest.as_str() {
        "" => 1000,
        "b" | "i" | "ib" => 1024,
        _ => return None,
    };
    "kmgtpe".chars().zip(1..).find(|(known, _)| *known == unit).map(|(_, power)| base.pow(power))
}

/// Formats a byte count, such as `61.04 MB`. Go: friendlyBytes.
pub fn friendly_bytes(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["KB", "MB", "GB", "TB", "PB", "EB"];
    let (mut size, mut unit) = (bytes as f64, "B");
    for larger in UNITS {
        if size < 1024.0 {
            break;
        }
        (size, unit) = (size / 1024.0, larger);
    }
    if unit == "B" { format!("{bytes} B") } else { format!("{size:.2} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_is_not_printable_is_escaped() {
        for (text, quoted) in [
            ("a \"b\" \\ \n\u{1}\u{7f}", r#"a \"b\" \\ \n\x01\x7f"#),
            ("\u{e9}\u{1f389}a\u{301}\u{fffd}", "\u{e9}\u{1f389}a\u{301}\u{fffd}"),
            ("\u{85}\u{a0}\u{200b}\u{2028}\u{feff}", r"\u0085\u00a0\u200b\u2028\ufeff"),
            ("\u{e0001}", r"\U000e0001"),
        ] {
            assert_eq!(quote(text.as_bytes()), format!("\"{quoted}\""));
        }
        assert_eq!(quote(b"a\xffb"), r#""a\xffb""#);
    }

    #[test]
    fn files_as_editors_save_them() {
        let text = "port: 4222 # \u{e9}\u{1f389}";
        let with = |mark: &[u8], unit: fn(u16) -> [u8; 2]| {
            [mark.to_vec(), text.encode_utf16().flat_map(unit).collect()].concat()
        };
        for saved in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            with(b"\xff\xfe", u16::to_le_bytes),
            with(b"\xfe\xff", u16::to_be_bytes),
        ] {
            assert_eq!(decode_file(saved.clone()).unwrap(), text.as_bytes(), "{saved:?}");
        }
        for unmarked in [with(b"", u16::to_le_bytes), with(b"", u16::to_be_bytes)] {
            assert!(decode_file(unmarked).unwrap_err().to_string().contains("UTF-16"));
        }
        for other in [&b""[..], b"a", b"a\0", b"ab\0", b"\xe9", b"\0\0\0\0"] {
            assert_eq!(decode_file(other.to_vec()).unwrap(), other);
        }
    }

    #[test]
    fn versions() {
        assert_eq!(parse_version("2.15.1-RC.1+build-7.x"), Some((2, 15, 1)));
        assert!(parse_version(crate::base::limits::COMPATIBLE_VERSION).is_some());
        for bad in
            ["", "1.2", "1.2.3.4", "01.2.3", "1.2.3-", "1.2.3-01", "1.2.3+", "v1.2.3", "1.2.3-a..b"]
        {
            assert_eq!(parse_version(bad), None, "{bad}");
        }
        assert_eq!(parse_version("1.2.3-0a.-"), Some((1, 2, 3)));
    }

    #[test]
    fn texts_of_host_port_errors() {
        let text = |given| parse_host_port(given, 4222).unwrap_err().to_string();
        assert_eq!(text(""), "no hostport specified");
        assert_eq!(text("a:b"), "strconv.Atoi: parsing \"b\": invalid syntax");
        let huge = "strconv.Atoi: parsing \"99999999999999999999\": value out of range";
        assert_eq!(text("a:99999999999999999999"), huge);
        assert_eq!(text("a::1"), "address a::1: too many colons in address");
        assert_eq!(text("[::1"), "address [::1: missing ']' in address");
        assert_eq!(text("a[:1"), "address a[:1: unexpected '[' in address");
        assert_eq!(text("a]:1"), "address a]:1: unexpected ']' in address");
        assert_eq!(text("[::1]::1"), "address [::1]::1: too many colons in address");
        assert_eq!(parse_host_port("[::1]", 4222), Ok(("::1".to_owned(), 4222)));
        assert_eq!(parse_host_port("[::1]:5", 4222), Ok(("::1".to_owned(), 5)));
    }

    #[test]
    fn as_go_prints_them() {
        for (nanos, text) in [
            (0, "0s"),
            (7, "7ns"),
            (1_500, "1.5µs"),
            (2_000_000, "2ms"),
            (1_000_000_000, "1s"),
            (500_000_000, "500ms"),
            (60_000_000_001, "1m0.000000001s"),
            (61_500_000_000, "1m1.5s"),
            (3_600_000_000_000, "1h0m0s"),
            (60_000_000_000, "1m0s"),
        ] {
            assert_eq!(go_duration(Duration::from_nanos(nanos)), text);
        }
    }

    proptest! {
        #[test]
        fn numbers(n: u64, m: i64, junk in "\\PC{0,6}") {
            prop_assert_eq!(parse_u64(n.to_string().as_bytes()), Some(n));
            prop_assert_eq!(parse_i64(n.to_string().as_bytes()), i64::try_from(n).ok());
            prop_assert_eq!(comma(m).replace(',', ""), m.to_string());
            let _ = (parse_u64(junk.as_bytes()), parse_version(&junk));
        }

        #[test]
        fn any_host_port_is_fine(text in "[\\[\\]:a1 é]{0,8}") {
            let _ = parse_host_port(&text, 1);
        }
    }

    #[test]
    fn sizes_read_well() {
        for (bytes, text) in [
            (-1, "-1 B"),
            (1023, "1023 B"),
            (1024, "1.00 KB"),
            (64_000_000, "61.04 MB"),
            (1 << 40, "1.00 TB"),
            (i64::MAX, "8.00 EB"),
        ] {
            assert_eq!(friendly_bytes(bytes), text);
        }
    }
}
