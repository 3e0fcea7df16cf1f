//! Which compression two servers agree on. Each decides for what it sends; either can prevent it.
//!
//! ```text
//! the one that was called                the one that called
//! INFO with its mode            ->
//!                               <-       INFO with its mode, then everything compressed
//! INFO again, compressed        ->
//! ```
//!
//! From there on both greet each other as without compression.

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

/// What a connection to another server uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// One side does not know compression.
    #[default]
    NotSupported,
    /// One side does not want it.
    Off,
    /// Messages to the other side are compressed like this.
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

    /// The mode of a connection that would use `otherwise` without compression.
    pub(super) fn of(endpoint: &Endpoint, otherwise: Self) -> Self {
        endpoint.out.compression().map_or(otherwise, |compression| Self::On(compression.level()))
    }

    /// The mode as it is announced to the other side.
    pub(super) fn told(self, options: &CompressionOptions) -> String {
        if options.mode == AUTO { AUTO } else { self.as_str() }.to_owned()
    }

    /// Decides by the own configuration and by the mode that the other side told.
    ///
    /// # Errors
    /// If that is unknown.
    pub(super) fn agree(
        options: &CompressionOptions,
        told: &str,
        rtt: Duration,
    ) -> Result<Self, String> {
        let own = options.mode.as_str();
        match (own, told) {
            (NOT_SUPPORTED, _) | (_, "" | NOT_SUPPORTED) => Ok(Self::NotSupported),
            ("" | OFF, _) | (_, OFF) | (ACCEPT, ACCEPT) => Ok(Self::Off),
            // Nobody knows the levels of the other side's round trip times.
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

/// Whether the configuration leaves room for compression.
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

/// Compresses everything from now on. `info` tells the other side, which knows already if it has
/// `called`. `input` is what came from there after its own word.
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

/// Follows a new round trip time.
pub(super) fn follow_rtt(endpoint: &Endpoint, options: &CompressionOptions, rtt: Duration) {
    if let Some(compression) = endpoint.out.compression().filter(|_| options.mode == AUTO) {
        compression.set_level(by_rtt(options, rtt));
    }
}

/// Follows a reload. A connection that has to agree anew is closed; its servers connect again.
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
