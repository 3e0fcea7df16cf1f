//! Counters: each message adds to the integer, of any length, in its subject's last message.

use crate::base::sorted::SortedMap;
use crate::base::{json, long_step};
use crate::wire::headers;
use serde::Deserialize;
use std::cmp::Ordering;
use std::fmt;

/// A counter's contributions, by source stream and subject.
type Sources = SortedMap<String, Option<SortedMap<String, String>>>;

/// The state of a counter.
#[derive(Clone, Debug, Default)]
pub struct Counter {
    /// Its value.
    pub total: Integer,
    /// The contributions of sources as JSON, or nothing. Parsed, they take forty times the memory.
    pub sources: Vec<u8>,
}

impl Counter {
    /// Parses a stored message. `None` if it is not a counter.
    pub fn read(block: &[u8], payload: &[u8]) -> Option<Self> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Value {
            val: String,
        }
        let value: Value = json::from_slice(payload).ok()?;
        let total = Integer::parse(value.val.as_bytes()).unwrap_or_default();
        let sources = match headers::value(block, b"Nats-Counter-Sources") {
            None | Some(b"") => Sources::new(),
            Some(text) => {
                long_step::count(text.len() / 16);
                json::from_slice(text).ok()?
            }
        };
        let sources = if sources.is_empty() { Vec::new() } else { json::compact(&sources) };
        Some(Self { total, sources })
    }

    /// Whether a client's value of the header with the contributions can be read, and replaced as one line.
    pub fn are_sources(text: &[u8]) -> bool {
        long_step::count(text.len() / 16);
        !text.contains(&b'\r') && json::from_slice::<Sources>(text).is_ok()
    }

    /// Sets what a subject of a source has contributed, and returns what that was before.
    pub fn contribute(&mut self, stream: String, subject: String, value: &Integer) -> Integer {
        let mut sources: Sources = json::from_slice(&self.sources).unwrap_or_default();
        let known = sources.entry(stream).or_default().get_or_insert_default();
        let before = known.insert(subject, value.to_string());
        self.sources = json::compact(&sources);
        before.and_then(|text| Integer::parse(text.as_bytes())).unwrap_or_default()
    }
}

/// An arbitrary-precision decimal integer that supports only parsing, addition and printing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Integer {
    is_negative: bool,
    /// Least significant digit first, without leading zeros.
    digits: Vec<u8>,
}

impl Integer {
    /// Parses digits with an optional sign.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (is_negative, digits) = match text {
            [b'-', digits @ ..] => (true, digits),
            [b'+', digits @ ..] => (false, digits),
            digits => (false, digits),
        };
        if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        Some(Self::new(is_negative, digits.iter().rev().map(|digit| digit - b'0').collect()))
    }

    fn new(is_negative: bool, mut digits: Vec<u8>) -> Self {
        let len = digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1);
        digits.truncate(len);
        Self { is_negative: is_negative && len > 0, digits }
    }

    /// Returns `-self`.
    pub fn negated(&self) -> Self {
        Self::new(!self.is_negative, self.digits.clone())
    }

    /// Returns `self + other`.
    pub fn plus(&self, other: &Self) -> Self {
        if self.is_negative == other.is_negative {
            return Self::new(self.is_negative, add(&self.digits, &other.digits));
        }
        let size = |one: &Self| one.digits.len();
        let by_size = size(self).cmp(&size(other));
        let order = by_size.then_with(|| self.digits.iter().rev().cmp(other.digits.iter().rev()));
        let (larger, smaller) = if order == Ordering::Less { (other, self) } else { (self, other) };
        Self::new(larger.is_negative, subtract(&larger.digits, &smaller.digits))
    }
}

fn add(one: &[u8], other: &[u8]) -> Vec<u8> {
    let digit = |of: &[u8], at: usize| of.get(at).copied().unwrap_or(0);
    let mut carry = 0;
    let sum = (0..=one.len().max(other.len())).map(|at| {
        let sum = digit(one, at) + digit(other, at) + carry;
        carry = sum / 10;
        sum % 10
    });
    sum.collect()
}

/// `larger` is not less than `smaller`.
fn subtract(larger: &[u8], smaller: &[u8]) -> Vec<u8> {
    let mut borrow = 0;
    let rest = larger.iter().enumerate().map(|(at, digit)| {
        let less = smaller.get(at).copied().unwrap_or(0) + borrow;
        borrow = u8::from(*digit < less);
        digit + 10 * borrow - less
    });
    rest.collect()
}

impl fmt::Display for Integer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.digits.is_empty() {
            return f.write_str("0");
        }
        let sign = if self.is_negative { "-" } else { "" };
        let digits: String =
            self.digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
        write!(f, "{sign}{digits}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_is_a_number() {
        for (text, value) in [("+5", "5"), ("-007", "-7"), ("-0", "0"), ("0", "0")] {
            assert_eq!(Integer::parse(text.as_bytes()).unwrap().to_string(), value);
        }
        for text in ["", "-", "+-1", "1.5", "1_0", " 1", "x"] {
            assert_eq!(Integer::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn what_a_message_says() {
        let counter = Counter::read(b"", br#"{"val":"12"}"#).unwrap();
        assert_eq!((counter.total.to_string(), counter.sources.len()), ("12".to_owned(), 0));
        let block = b"NATS/1.0\r\nNats-Counter-Sources: {\"S\":{\"a\":\"3\"}}\r\n\r\n";
        assert_eq!(Counter::read(block, b"{}").unwrap().sources, br#"{"S":{"a":"3"}}"#);
        assert!(Counter::read(b"", b"12 apples").is_none());
        assert!(Counter::read(b"NATS/1.0\r\nNats-Counter-Sources: x\r\n\r\n", b"{}").is_none());
    }

    proptest! {
        #[test]
        fn adds_as_numbers_do(one: i64, other: i64) {
            let sum = i128::from(one) + i128::from(other);
            let [one, other] = [one, other].map(|n| Integer::parse(n.to_string().as_bytes()).unwrap());
            prop_assert_eq!(one.plus(&other).to_string(), sum.to_string());
        }
    }
}
