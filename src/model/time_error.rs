//! Go's error texts for invalid times, which clients show to their users.

use crate::base::text::quote;

const LAYOUT: &str = "2006-01-02T15:04:05Z07:00";

/// The elements of Go's layout, each with its number of digits and its name in range errors.
const PARTS: [(&str, usize, &str); 11] = [
    ("2006", 4, ""),
    ("-", 0, ""),
    ("01", 2, "month"),
    ("-", 0, ""),
    ("02", 2, "day"),
    ("T", 0, ""),
    ("15", 2, "hour"),
    (":", 0, ""),
    ("04", 2, "minute"),
    (":", 0, ""),
    ("05", 2, "second"),
];

/// The text is not a valid RFC 3339 time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parsing time {}{}", quote(.0.as_bytes()), problem(.0))]
pub struct TimeError(pub(super) String);

fn problem(text: &str) -> String {
    let unlike = |rest: &[u8], part: &str| {
        format!(" as \"{LAYOUT}\": cannot parse {} as \"{part}\"", quote(rest))
    };
    let mut rest = text.as_bytes();
    for (part, digits, name) in PARTS {
        let Some((number, after)) = rest.split_at_checked(digits.max(1)) else {
            return unlike(rest, part);
        };
        let fits = match digits {
            0 => number == part.as_bytes(),
            _ => number.iter().all(u8::is_ascii_digit),
        };
        if !fits {
            return unlike(rest, part);
        }
        let range: std::ops::RangeInclusive<&[u8]> = match name {
            "month" => b"01"..=b"12",
            "day" => b"01"..=b"31",
            "hour" => b"00"..=b"23",
            "minute" | "second" => b"00"..=b"59",
            _ => b""..=b"\xff",
        };
        if !range.contains(&number) {
            return format!(": {name} out of range");
        }
        rest = after;
    }
    if let [b'.' | b',', after @ ..] = rest {
        let digits = after.iter().take_while(|digit| digit.is_ascii_digit()).count();
        if digits > 0 {
            rest = &after[digits..];
        }
    }
    let zone = match rest {
        [b'Z', ..] => 1,
        [b'+' | b'-', _, _, b':', _, _, ..] => 6,
        _ => return unlike(rest, "Z07:00"),
    };
    match &rest[zone..] {
        // Everything else is valid, so the day must be beyond the end of its month.
        [] => ": day out of range".to_owned(),
        extra => format!(": extra text: {}", quote(extra)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Time;

    #[test]
    fn is_told_in_gos_words() {
        for (text, problem) in [
            ("", "cannot parse \"\" as \"2006\""),
            ("20x6-01-01T00:00:00Z", "cannot parse \"20x6-01-01T00:00:00Z\" as \"2006\""),
            ("2026-1-01T00:00:00Z", "cannot parse \"1-01T00:00:00Z\" as \"01\""),
            ("2026-01-01", "cannot parse \"\" as \"T\""),
            ("2026-01-01 00:00:00Z", "cannot parse \" 00:00:00Z\" as \"T\""),
            ("2026-01-01T00:00:00", "cannot parse \"\" as \"Z07:00\""),
            ("2026-01-01T00:00:00.Z", "cannot parse \".Z\" as \"Z07:00\""),
            ("2026-01-01T00:00:00+0100", "cannot parse \"+0100\" as \"Z07:00\""),
        ] {
            let error = Time::parse_lenient(text).unwrap_err().to_string();
            let layout = "as \"2006-01-02T15:04:05Z07:00\":";
            assert_eq!(error, format!("parsing time \"{text}\" {layout} {problem}"));
        }
        for (text, problem) in [
            ("2026-13-01T00:00:00Z", "month out of range"),
            ("2026-02-30T00:00:00Z", "day out of range"),
            ("2026-01-01T24:00:00Z", "hour out of range"),
            ("2026-01-01T00:00:60Z", "second out of range"),
            ("2026-01-01T00:00:00.5Zx", "extra text: \"x\""),
        ] {
            let error = Time::parse_lenient(text).unwrap_err().to_string();
            assert_eq!(error, format!("parsing time \"{text}\": {problem}"));
        }
    }
}
