//! Compression negotiation between servers. Each side picks the level of its own output, and either
//! can veto compression.
//!
//! 1. The accepting server sends an INFO with its mode.
//! 2. The soliciting server replies with its own INFO and compresses everything after it.
//! 3. The accepting server sends its INFO again, compressed.
//!
//! The handshake then continues as it does without compression.

use crate::broker::compression::Compression;
use crate::broker::{CloseReason, Endpoint};
use crate::config::cluster::CompressionOptions;
use crate::wire::s2::Level;
use std::sync::Arc;
use std::time::Duration;

const OFF: &str = "off";
const NOT_SUPPORTED: &str = "not supported";
const ACCEPT: &str = "accept";
const AUTO: &str = "s2_auto";

/// The negotiated compression mode of a connection to another server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// One side does not support compression.
    #[default]
    NotSupported,
    /// Compression is disabled on one side, or requested by neither.
    Off,
    /// Output is compressed at this level.
    On(Level),
}

impl Mode {
    /// Upstream's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotSupported => NOT_SUPPORTED,
            Self::Off => OFF,
            Self::On(Level::Uncompressed) => "s2_uncompressed",
            Self::On(Level::Fast) => "s2_fast",
            Self::On(Level::Better) => "s2_better",
            Self::On(Level::Best) => "s2_best",
        }
    }

    /// The connection's current mode, or `otherwise` if it is not compressed.
    pub(super) fn of(endpoint: &Endpoint, otherwise: Self) -> Self {
        endpoint.out.compression().map_or(otherwise, |compression| Self::On(compression.level()))
    }

    /// The mode as it is announced to the other side.
    pub(super) fn told(self, options: &CompressionOptions) -> String {
        if options.mode == AUTO { AUTO } else { self.as_str() }.to_owned()
    }

    /// Negotiates the mode from the local options and the peer's announced mode, `told`.
    ///
    /// # Errors
    /// If the peer's mode is unknown.
    pub(super) fn agree(
        options: &CompressionOptions,
        told: &str,
        rtt: Duration,
    ) -> Result<Self, String> {
        let own = options.mode.as_str();
        match (own, told) {
            (NOT_SUPPORTED, _) | (_, "" | NOT_SUPPORTED) => Ok(Self::NotSupported),
            ("" | OFF, _) | (_, OFF) | (ACCEPT, ACCEPT) => Ok(Self::Off),
            // The peer's RTT thresholds are unknown, so use the fast level.
            (ACCEPT, AUTO) => Ok(Self::On(Level::Fast)),
            (ACCEPT, told) => level(told).map(Self::On).ok_or_else(|| unknown(told)),
            (_, told) if told != ACCEPT && told != AUTO && level(told).is_none() => {
                Err(unknown(told))
            }
            (own, _) => Ok(Self::On(level(own).unwrap_or_else(|| by_rtt(options, rtt)))),
        }
    }
}

/// The configured mode as a server announces it. Without support for compression it looks like an
/// older server.
pub fn told(options: &CompressionOptions) -> String {
    if options.mode == NOT_SUPPORTED { String::new() } else { options.mode.clone() }
}

/// Whether the configuration allows compression.
pub(super) fn is_wanted(options: &CompressionOptions) -> bool {
    !matches!(options.mode.as_str(), "" | OFF | NOT_SUPPORTED)
}

fn unknown(told: &str) -> String {
    format!("unsupported route compression mode {told:?}")
}

fn level(mode: &str) -> Option<Level> {
    let all = [Level::Uncompressed, Level::Fast, Level::Better, Level::Best];
    all.into_iter().find(|level| Mode::On(*level).as_str() == mode)
}

/// The level for a round trip time: the slower the network, the more effort is worth it.
fn by_rtt(options: &CompressionOptions, rtt: Duration) -> Level {
    let thresholds = &options.rtt_thresholds;
    let last = if thresholds.len() >= 3 { 3 } else { thresholds.len().saturating_sub(1) };
    match thresholds.iter().position(|threshold| rtt <= *threshold).unwrap_or(last) {
        0 => Level::Uncompressed,
        1 => Level::Fast,
        2 => Level::Better,
        _ => Level::Best,
    }
}

/// Starts compression. The accepting side (`called`) sends `info` compressed; the soliciting side
/// sends it first, uncompressed. `input` holds the bytes read after the peer's INFO.
pub(super) async fn begin(
    endpoint: &Arc<Endpoint>,
    level: Level,
    info: &[u8],
    called: bool,
    input: Vec<u8>,
) -> Result<(), CloseReason> {
    let compression = Compression::new(level, input);
    let (before, after): (&[u8], &[u8]) = if called { (&[], info) } else { (info, &[]) };
    endpoint.out.compress(endpoint, before, compression).await?;
    if !after.is_empty() {
        endpoint.out.send_bytes(endpoint, after);
    }
    Ok(())
}

/// Adjusts the level to a new round trip time, in `s2_auto` mode.
pub(super) fn follow_rtt(endpoint: &Endpoint, options: &CompressionOptions, rtt: Duration) {
    if let Some(compression) = endpoint.out.compression().filter(|_| options.mode == AUTO) {
        compression.set_level(by_rtt(options, rtt));
    }
}

/// Applies reloaded options. If the change needs a new negotiation, closes the connection so that
/// the servers reconnect.
pub(super) fn reload(endpoint: &Endpoint, now: Mode, options: &CompressionOptions, rtt: Duration) {
    let mode = options.mode.as_str();
    match (endpoint.out.compression(), mode) {
        _ if now == Mode::NotSupported || now.as_str() == mode => {}
        (None, _) | (_, "" | OFF | NOT_SUPPORTED | ACCEPT) => {
            endpoint.close(CloseReason::ClientClosed);
        }
        (Some(_), AUTO) => follow_rtt(endpoint, options, rtt),
        (Some(compression), mode) => compression.set_level(level(mode).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(mode: &str, rtts: &[u64]) -> CompressionOptions {
        let rtt_thresholds = rtts.iter().copied().map(Duration::from_millis).collect();
        CompressionOptions { mode: mode.to_owned(), rtt_thresholds }
    }

    #[test]
    fn two_servers_agree() {
        let modes =
            ["not supported", "off", "accept", "s2_fast", "s2_better", "s2_best", "s2_auto"];
        let expected = [
            "not supported, not supported, not supported, not supported, not supported, not supported, not supported",
            "not supported, off, off, off, off, off, off",
            "not supported, off, off, s2_fast, s2_better, s2_best, s2_fast",
            "not supported, off, s2_fast, s2_fast, s2_fast, s2_fast, s2_fast",
            "not supported, off, s2_better, s2_better, s2_better, s2_better, s2_better",
            "not supported, off, s2_best, s2_best, s2_best, s2_best, s2_best",
            "not supported, off, s2_uncompressed, s2_uncompressed, s2_uncompressed, s2_uncompressed, s2_uncompressed",
        ];
        for (own, expected) in modes.iter().zip(expected) {
            let options = options(own, &[10, 50, 100]);
            let agreed = modes.map(|told| {
                Mode::agree(&options, told, Duration::from_millis(1)).unwrap().as_str()
            });
            assert_eq!(agreed.join(", "), expected, "{own}");
        }
        assert!(Mode::agree(&options("s2_fast", &[]), "zip", Duration::ZERO).is_err());
        assert!(Mode::agree(&options("accept", &[]), "zip", Duration::ZERO).is_err());
    }

    #[test]
    fn slow_networks_get_more_effort() {
        let check = |rtts: &[u64], rtt, level| {
            let options = options("s2_auto", rtts);
            assert_eq!(by_rtt(&options, Duration::from_millis(rtt)), level, "{rtts:?} {rtt}");
        };
        for (rtt, level) in [
            (0, Level::Uncompressed),
            (10, Level::Uncompressed),
            (11, Level::Fast),
            (51, Level::Better),
            (101, Level::Best),
        ] {
            check(&[10, 50, 100], rtt, level);
        }
        check(&[0, 0, 20, 30], 5, Level::Better);
        check(&[0, 0, 20, 30], 25, Level::Best);
        check(&[10], 11, Level::Uncompressed);
        check(&[0, 10], 11, Level::Fast);
    }
}
