//! JSON encoding that matches upstream: integral floats without a fraction, times and durations in
//! Go's formats.

use crate::base::json::{Layout, Replacement, encode, encode_within};
use jiff::Timestamp;
use serde::{Serialize, Serializer};
use std::cell::RefCell;
use std::iter::Peekable;

/// Encodes `value` as indented JSON.
pub fn pretty(value: &impl Serialize) -> Vec<u8> {
    encode(value, Layout::Indented, Replacement::InvalidBytes)
}

/// Encodes `value` as single-line JSON.
pub fn compact(value: &impl Serialize) -> Vec<u8> {
    encode(value, Layout::Compact, Replacement::InvalidBytes)
}

/// Like [`compact`]; `None` if that takes more than `max` bytes.
pub fn compact_within(value: &impl Serialize, max: usize) -> Option<Vec<u8>> {
    encode_within(value, Layout::Compact, Replacement::InvalidBytes, max)
}

/// A list whose items are made one by one while it is encoded, so that none is made beyond the limit of
/// a document. It can be encoded once.
pub(super) struct Lazy<'a, T>(RefCell<Peekable<Box<dyn Iterator<Item = T> + 'a>>>);

impl<'a, T> Lazy<'a, T> {
    pub fn new(items: impl Iterator<Item = T> + 'a) -> Self {
        let items: Box<dyn Iterator<Item = T> + 'a> = Box::new(items);
        Self(RefCell::new(items.peekable()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow_mut().peek().is_none()
    }
}

impl<T: Serialize> Lazy<'_, (String, T)> {
    /// Serializes pairs as the members of an object.
    pub fn members<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&mut *self.0.borrow_mut())
    }
}

impl<T: Serialize> Serialize for Lazy<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&mut *self.0.borrow_mut())
    }
}

/// A point of time, nanoseconds since the Unix epoch, in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub i64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let at = Timestamp::from_nanosecond(i128::from(self.0)).unwrap_or(Timestamp::UNIX_EPOCH);
        serializer.collect_str(&at)
    }
}

/// A time in seconds since the Unix epoch. Unlike [`Time`] it reaches beyond 2262, as certificates do.
#[derive(Clone, Copy, Debug)]
pub struct Seconds(pub i64);

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
        let at = epoch.saturating_add(jiff::SignedDuration::from_secs(self.0));
        serializer.collect_str(&format_args!("{at}Z"))
    }
}

/// Serializes a float, as an integer if it has no fractional part.
pub fn float<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    /// 2^53: an `f64` represents every integer up to this exactly.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() < EXACT {
        serializer.serialize_i64(*value as i64)
    } else {
        serializer.serialize_f64(*value)
    }
}

/// `1y2d3h4m5s` without leading zeros; always with seconds.
pub fn uptime(nanos: i64) -> String {
    let seconds = nanos / 1_000_000_000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86400);
    let years = days / 365;
    let mut text = String::new();
    for (total, shown, unit) in [
        (years, years, 'y'),
        (days, days % 365, 'd'),
        (hours, hours % 24, 'h'),
        (minutes, minutes % 60, 'm'),
    ] {
        if total > 0 {
            text.push_str(&shown.to_string());
            text.push(unit);
        }
    }
    format!("{text}{}s", seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Sample {
        text: &'static str,
        at: Time,
        #[serde(serialize_with = "float")]
        rate: f64,
        list: [u8; 0],
    }

    #[test]
    fn is_what_go_writes() {
        let sample = Sample {
            text: "a.>&<\u{2028}\"\n",
            at: Time(1_700_000_000_120_000_000),
            rate: 2.0,
            list: [],
        };
        let expected = concat!(
            "{\n  \"text\": \"a.\\u003e\\u0026\\u003c\\u2028\\\"\\n\",\n",
            "  \"at\": \"2023-11-14T22:13:20.12Z\",\n  \"rate\": 2,\n  \"list\": []\n}"
        );
        assert_eq!(String::from_utf8(pretty(&sample)).unwrap(), expected);
        let sample = Sample { text: "", at: Time(0), rate: 0.5, list: [] };
        let expected = r#"{"text":"","at":"1970-01-01T00:00:00Z","rate":0.5,"list":[]}"#;
        assert_eq!(String::from_utf8(compact(&sample)).unwrap(), expected);
    }

    #[test]
    fn nothing_is_made_beyond_the_limit() {
        let endless = Lazy::new(std::iter::repeat("item"));
        assert_eq!(compact_within(&endless, 1000), None);
    }

    #[test]
    fn uptimes() {
        const SECOND: i64 = 1_000_000_000;
        for (seconds, text) in [
            (0, "0s"),
            (59, "59s"),
            (60, "1m0s"),
            (3600, "1h0m0s"),
            (86_400, "1d0h0m0s"),
            (365 * 86_400 + 61, "1y0d0h1m1s"),
        ] {
            assert_eq!(uptime(seconds * SECOND), text);
        }
    }
}
