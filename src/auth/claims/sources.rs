//! The restrictions in user claims on how, from where and when a user connects.

use super::user::Limits;
use crate::auth::users::ConnectionType;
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

/// How a connection reached the server.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// The type of the connection.
    pub connection: ConnectionType,
    /// The client's address; `None` if it is in this process.
    pub ip: Option<IpAddr>,
    /// Whether it came through a trusted proxy.
    pub proxied: bool,
}

/// Why a user may not use a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Restriction {
    /// The user must come through a trusted proxy.
    #[error("proxy connection required")]
    Proxy,
    /// The type of the connection is not listed.
    #[error("Connection type not allowed")]
    Connection,
    /// The client's address is in none of the networks.
    #[error("Bad src Ip {0}")]
    Address(String),
    /// The claims name a time zone that this machine does not know.
    #[error("unknown time zone {0}")]
    Zone(String),
    /// The current time is outside all allowed ranges.
    #[error("Outside connect times")]
    Times,
}

impl Limits {
    /// Checks all restrictions on the connection; every login by claims passes here. Returns the
    /// time left in the user's allowed time range, if it has any.
    ///
    /// # Errors
    /// The first restriction that is not met.
    pub fn admit(&self, source: Source, env: &Env) -> Result<Option<Duration>, Restriction> {
        // Every field is named, so that a new one cannot go unchecked.
        let Self {
            proxy_required,
            allowed_connection_types: types,
            src,
            // `left_of_times` checks these.
            times: _,
            times_location: _,
            // The account decides whether a bearer token is enough.
            bearer_token: _,
            // These hold for what the user does once connected.
            publish: _,
            subscribe: _,
            resp: _,
            subs: _,
            payload: _,
            // Callers warn that this is not enforced.
            data: _,
        } = self;
        if *proxy_required && !source.proxied {
            return Err(Restriction::Proxy);
        }
        // Unknown types and malformed networks match nothing.
        let is_type = |name: &String| ConnectionType::from_name(name) == Some(source.connection);
        if !types.is_empty() && !types.iter().any(is_type) {
            return Err(Restriction::Connection);
        }
        let is_in = |text: &String| {
            Network::parse(text).zip(source.ip).is_some_and(|(network, ip)| network.contains(ip))
        };
        if !src.is_empty() && !src.iter().any(is_in) {
            let ip = source.ip.map(|ip| ip.to_string()).unwrap_or_default();
            return Err(Restriction::Address(ip));
        }
        self.left_of_times(env)
    }

    /// Time left until the user's allowed time range ends; `None` if `times` is empty.
    fn left_of_times(&self, env: &Env) -> Result<Option<Duration>, Restriction> {
        let zone = match self.times_location.as_str() {
            "" if self.times.is_empty() => return Ok(None),
            "" => Zone::local(env),
            name => Zone::named(env, name).ok_or_else(|| Restriction::Zone(name.to_owned()))?,
        };
        if self.times.is_empty() {
            return Ok(None);
        }
        let now = zone.civil(env.clock().wall_ns());
        let left = self.times.iter().filter_map(|range| {
            left_of_range(time_of_day(&range.start)?, time_of_day(&range.end)?, &now)
        });
        let left = left.max().and_then(|left| u64::try_from(left).ok());
        left.map(|left| Some(Duration::from_nanos(left))).ok_or(Restriction::Times)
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
