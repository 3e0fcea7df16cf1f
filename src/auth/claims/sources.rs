//! Source network and time-of-day restrictions in user claims.

use super::user::Limits;
use crate::base::Env;
use crate::base::zone::{Civil, Zone};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// A CIDR network, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    /// Parses a network.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let is_number = !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit());
        let bits = bits.parse().ok().filter(|_| is_number)?;
        let most = if address.is_ipv4() { 32 } else { 128 };
        (bits <= most).then_some(Self { address, bits })
    }

    /// Whether the address is in the network.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (own, other) = (self.address.to_canonical(), address.to_canonical());
        if own.is_ipv4() != other.is_ipv4() {
            return false;
        }
        let number = |address: IpAddr| match address {
            IpAddr::V4(v4) => u128::from(v4.to_bits()) << 96,
            IpAddr::V6(v6) => Ipv6Addr::to_bits(v6),
        };
        // An IPv4-mapped IPv6 prefix is 96 bits longer than its IPv4 form.
        let bits = match self.address.is_ipv6() && own.is_ipv4() {
            true => self.bits.saturating_sub(96),
            false => self.bits,
        };
        let different = number(own) ^ number(other);
        bits == 0 || different >> (128 - bits) == 0
    }
}

/// Why a user may not be connected at this time of day.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimesError {
    /// The claims name a time zone that this machine does not know.
    #[error("unknown time zone {0}")]
    Zone(String),
    /// The current time is outside all allowed ranges.
    #[error("Outside connect times")]
    Outside,
}

impl Limits {
    /// Time left until the user's allowed time range ends; `None` if `times` is empty.
    ///
    /// # Errors
    /// If the current time is outside all ranges, or the time zone is unknown.
    pub fn left_of_times(&self, env: &Env) -> Result<Option<Duration>, TimesError> {
        let zone = match self.times_location.as_str() {
            "" if self.times.is_empty() => return Ok(None),
            "" => Zone::local(env),
            name => Zone::named(env, name).ok_or_else(|| TimesError::Zone(name.to_owned()))?,
        };
        if self.times.is_empty() {
            return Ok(None);
        }
        let now = zone.civil(env.clock().wall_ns());
        let left = self.times.iter().filter_map(|range| {
            left_of_range(time_of_day(&range.start)?, time_of_day(&range.end)?, &now)
        });
        let left = left.max().and_then(|left| u64::try_from(left).ok());
        left.map(|left| Some(Duration::from_nanos(left))).ok_or(TimesError::Outside)
    }
}

/// Seconds of a day.
const DAY: i64 = 24 * 60 * 60;

/// Parses a time of day, as `08:30:00`, into seconds.
pub fn time_of_day(text: &str) -> Option<i64> {
    let parts: Vec<&str> = text.split(':').collect();
    let [hour, minute, second] = parts[..] else { return None };
    let number = |text: &str, shortest: usize, below: i64| {
        let fits = (shortest..=2).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
        text.parse::<i64>().ok().filter(|n| fits && *n < below)
    };
    // As Go, accept a single digit only for the hour.
    Some(number(hour, 1, 24)? * 3600 + number(minute, 2, 60)? * 60 + number(second, 2, 60)?)
}

/// Nanoseconds from `now` to the end of a daily range; `None` if `now` is outside it. A range whose
/// end is before its start spans midnight.
pub fn left_of_range(start_s: i64, end_s: i64, now: &Civil) -> Option<i64> {
    const NS: i64 = 1_000_000_000;
    let seconds = i64::from(now.hour) * 3600 + i64::from(now.minute) * 60 + i64::from(now.second);
    let now = seconds * NS + i64::from(now.nanosecond);
    let (start, end) = (start_s * NS, end_s * NS);
    match start > end {
        true if now < end => Some(end - now),
        true if now > start => Some(end + DAY * NS - now),
        false if start < now && now < end => Some(end - now),
        _ => None,
    }
}
