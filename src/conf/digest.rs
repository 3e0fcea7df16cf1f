//! The digest of a configuration: SHA-256 over its JSON form, so that only values matter, not
//! comments, order or spelling. `-t` and /varz show it. It must equal upstream's, so the JSON must
//! match byte for byte.

use super::value::{Map, Value, ValueKind};
use crate::base::sorted::Sort as _;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use std::fmt::Write;

/// `sha256:` and the digest of `map` in hexadecimal. Variables count as the values they stand for.
pub fn digest(map: &Map) -> String {
    hash(map, true)
}

/// The digest as upstream had it before 2.12.6: without the keys that serve as variables, except in arrays.
pub fn digest_without_variables(map: &Map) -> String {
    hash(map, false)
}

fn hash(map: &Map, with_variables: bool) -> String {
    let mut json = String::new();
    write_map(&mut json, map, with_variables);
    json.push('\n');
    format!("sha256:{}", HEXLOWER.encode(&Sha256::digest(json.as_bytes())))
}

/// Depth is bounded by the parser's limit on nesting.
fn write_value(out: &mut String, value: &Value, with_variables: bool) {
    match &value.kind {
        ValueKind::Bool(b) => out.push_str(if *b { "true" } else { "false" }),
        ValueKind::Integer(n) => push(out, format_args!("{n}")),
        ValueKind::Float(x) => write_float(out, *x),
        ValueKind::String(s) => write_string(out, s),
        ValueKind::DateTime(seconds) => write_date_time(out, *seconds),
        ValueKind::Array(items) => {
            out.push('[');
            for (i, item) in items.iter().enumerate() {
                if i > 0 {
                    out.push(',');
                }
                write_value(out, item, true);
            }
            out.push(']');
        }
        ValueKind::Map(map) => write_map(out, map, with_variables),
    }
}

fn write_map(out: &mut String, map: &Map, with_variables: bool) {
    let mut entries: Vec<_> =
        map.iter().filter(|(_, value)| with_variables || !value.used_as_variable).collect();
    entries.order_by_key(|(key, _)| key.name.as_str());
    out.push('{');
    for (i, (key, value)) in entries.into_iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        write_string(out, &key.name);
        out.push(':');
        write_value(out, value, with_variables);
    }
    out.push('}');
}

/// Writes the shortest digits that round-trip, with an exponent outside 1e-6 to 1e21.
fn write_float(out: &mut String, x: f64) {
    let size = x.abs();
    if size != 0.0 && !(1e-6..1e21).contains(&size) {
        let text = format!("{x:e}");
        out.push_str(&if size >= 1.0 { text.replace('e', "e+") } else { text });
    } else {
        push(out, format_args!("{x}"));
    }
}

fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            // Like Go, also escape characters that are unsafe in HTML and JavaScript.
            '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                push(out, format_args!("\\u{:04x}", c as u32));
            }
            c => out.push(c),
        }
    }
    out.push('"');
}

fn write_date_time(out: &mut String, seconds: i64) {
    let (year, month, day) = civil(seconds.div_euclid(86_400));
    let time = seconds.rem_euclid(86_400);
    let (hour, minute, second) = (time / 3600, time / 60 % 60, time % 60);
    push(out, format_args!("\"{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z\""));
}

fn push(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _ = out.write_fmt(text);
}

/// Days since 1970-01-01 of a date in the proleptic Gregorian calendar.
pub(super) fn days(year: i64, month: i64, day: i64) -> i64 {
    // Years begin in March here, so that the leap day is a year's last.
    let year = if month <= 2 { year - 1 } else { year };
    let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// The inverse of [`days`]: year, month and day.
fn civil(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    let year = era * 400 + year_of_era + i64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_as_go_writes_them() {
        for (x, want) in [
            (0.5, "0.5"),
            (1.0, "1"),
            (-0.0, "-0"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (1.5e22, "1.5e+22"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (-1.25e-10, "-1.25e-10"),
        ] {
            let mut out = String::new();
            write_float(&mut out, x);
            assert_eq!(out, want);
        }
    }

    #[test]
    fn days_there_and_back() {
        assert_eq!(days(1970, 1, 1), 0);
        assert_eq!(days(2000, 3, 1), 11_017);
        for day in (-719_528..2_932_897).step_by(97) {
            let (y, m, d) = civil(day);
            assert_eq!(days(y, m, d), day);
        }
    }
}
