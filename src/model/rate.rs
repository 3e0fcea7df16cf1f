//! A rate limit, as configurations, JWTs and metadata state it.

use crate::base::duration::GoDuration;
use crate::base::text::{go_duration, parse_u64, quote, size_unit};
use serde::{Serialize, Serializer};
use std::num::NonZeroU64;
use std::time::Duration;

/// The burst of a limit that states none.
const BURST: Duration = Duration::from_secs(1);
/// Marks a rate with a fraction. Embedding programs build a [`Rate`], so it cannot get another field.
const THOUSANDTHS: u64 = 1 << 63;
/// An error quotes this many bytes of a key or value.
const QUOTED_MAX: usize = 64;

/// A limit on messages per second, on bytes per second, or on both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Rate {
    /// Messages per second. With the highest bit set, the others count messages in 1,000 seconds.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_number")]
    pub msgs: Option<NonZeroU64>,
    /// Bytes of headers and payloads per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<NonZeroU64>,
    /// What the rate allows in this time may pass at once. It is never zero.
    #[serde(serialize_with = "as_text")]
    pub burst: Duration,
}

/// Why fields state no rate limit. The text names the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {problem}", quoted(key))]
pub struct RateError {
    /// The key, with its prefix.
    pub key: String,
    /// What is wrong with it.
    pub problem: String,
}

impl Rate {
    /// What the keys begin with in tags and in metadata.
    pub const PREFIX: &str = "ext.rate.";
    /// The keys, without a prefix.
    pub const KEYS: [&str; 3] = ["msgs", "bytes", "burst"];

    /// Reads the fields whose keys begin with `prefix`. Returns `None` if there are none.
    ///
    /// # Errors
    /// If a key is unknown or repeated, or a value is wrong.
    pub fn read<'a>(
        prefix: &str,
        fields: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Option<Self>, RateError> {
        let wrong = |name: &str, problem: &str| RateError {
            key: format!("{prefix}{name}"),
            problem: problem.to_owned(),
        };
        let mut values = [None; Self::KEYS.len()];
        for (key, value) in fields {
            let Some(name) = key.strip_prefix(prefix) else { continue };
            let Some(slot) = Self::KEYS.iter().position(|key| *key == name) else {
                return Err(wrong(name, "is unknown: a rate has msgs, bytes and burst"));
            };
            if values[slot].replace(value).is_some() {
                return Err(wrong(name, "is given twice"));
            }
        }
        let [msgs, bytes, burst] = values;
        let must_be = |name, what: &str, value| {
            wrong(name, &format!("must be {what}, not {}", quoted(value)))
        };
        let per_second = |name, value: Option<&'a str>, read: fn(&str) -> Option<NonZeroU64>| {
            let read = |value| read(value).ok_or_else(|| must_be(name, "a number above 0", value));
            value.map(read).transpose()
        };
        let msgs = per_second("msgs", msgs, fractional_amount)?;
        let bytes = per_second("bytes", bytes, amount)?;
        let burst = match (burst, msgs, bytes) {
            (None, None, None) => return Ok(None),
            (Some(_), None, None) => return Err(wrong("burst", "needs msgs or bytes")),
            (None, ..) => BURST,
            (Some(value), Some(_), Some(_)) => time(value).ok_or_else(|| {
                must_be("burst", "a time such as \"2s\" if both msgs and bytes are set", value)
            })?,
            (Some(value), Some(rate), None) | (Some(value), None, Some(rate)) => time(value)
                .or_else(|| Some(time_for(amount(value)?, rate)))
                .ok_or_else(|| must_be("burst", "a number or a time above 0", value))?,
        };
        Ok(Some(Self { msgs, bytes, burst }))
    }

    /// One of its two rates as a count, and the nanoseconds in which that passes.
    #[inline]
    pub(crate) fn per_period(rate: NonZeroU64) -> (u64, u64) {
        match rate.get() {
            whole @ ..=THOUSANDTHS => (whole, 1_000_000_000),
            marked => (marked - THOUSANDTHS, 1_000_000_000_000),
        }
    }

    /// Messages per second.
    pub(crate) fn msgs_per_second(self) -> Option<f64> {
        self.msgs.map(per_second)
    }

    /// Reads the tags of a JWT, such as `ext.rate.msgs:1000`.
    ///
    /// # Errors
    /// As [`Rate::read`].
    pub fn of_tags(tags: &[String]) -> Result<Option<Self>, RateError> {
        Self::read(Self::PREFIX, tags.iter().map(|tag| tag.split_once(':').unwrap_or((tag, ""))))
    }
}

fn per_second(rate: NonZeroU64) -> f64 {
    let (count, period_ns) = Rate::per_period(rate);
    count as f64 / (period_ns / 1_000_000_000) as f64
}

/// A number in thousandths, rounded up. It may have a fraction, and a suffix such as `k` or `MB` as in
/// a configuration.
fn thousandths(text: &str) -> Option<u128> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = u128::from(parse_u64([whole, fraction].concat().as_bytes())?);
    let scaled = digits.checked_mul(1000 * u128::from(size_unit(suffix)?.unsigned_abs()))?;
    Some(scaled.div_ceil(10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?))
}

/// A whole number above 0; a fraction is rounded up.
fn amount(text: &str) -> Option<NonZeroU64> {
    NonZeroU64::new(u64::try_from(thousandths(text)?.div_ceil(1000)).ok()?.min(THOUSANDTHS))
}

/// Like [`amount`], but it keeps three places of a fraction.
fn fractional_amount(text: &str) -> Option<NonZeroU64> {
    match u64::try_from(thousandths(text)?) {
        Ok(count @ ..THOUSANDTHS) if count % 1000 != 0 => NonZeroU64::new(count | THOUSANDTHS),
        _ => amount(text),
    }
}

fn time(text: &str) -> Option<Duration> {
    GoDuration::parse(text).ok().filter(|time| time.0 > 0).map(GoDuration::to_std)
}

/// How long `rate` takes to allow `amount`.
fn time_for(amount: NonZeroU64, rate: NonZeroU64) -> Duration {
    let (count, period_ns) = Rate::per_period(rate);
    let ns = u128::from(amount.get()) * u128::from(period_ns) / u128::from(count);
    GoDuration(i64::try_from(ns).unwrap_or(i64::MAX).max(1)).to_std()
}

fn quoted(text: &str) -> String {
    quote(&text.as_bytes()[..text.len().min(QUOTED_MAX)])
}

#[allow(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn as_number<S: Serializer>(rate: &Option<NonZeroU64>, serializer: S) -> Result<S::Ok, S::Error> {
    match rate {
        Some(rate) if rate.get() > THOUSANDTHS => serializer.serialize_f64(per_second(*rate)),
        whole => whole.serialize(serializer),
    }
}

fn as_text<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&go_duration(*time))
}
