//! Connects to another server.

use crate::base::fs::reason;
use crate::base::net::{Stream, first_to_answer};
use crate::config::options::Options;
use crate::config::url::Url;
use crate::conn::context::Context;
use std::net::SocketAddr;
use std::time::Duration;

/// How long connecting to one address may take by default.
pub(in crate::conn) const DIAL: Duration = Duration::from_secs(1);
/// Pause between attempts of routes and gateways.
pub(in crate::conn) const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause with `connect_backoff`.
pub(in crate::conn) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// See [`Context::reconnect_pause`].
const JITTER: Duration = Duration::from_millis(100);

impl Context {
    /// The addresses of a URL's host, beginning with a random one: one name may stand for a whole
    /// cluster, whose servers should share the connections.
    pub(in crate::conn) async fn resolve(&self, url: &Url) -> Result<Vec<SocketAddr>, String> {
        let (host, port) = url.host_and_port().ok_or("missing port in address")?;
        let found = self.hub.env.net().resolve(&host, port).await;
        let mut addresses =
            found.map_err(|e| format!("lookup for host {host:?}: {}", reason(&e)))?;
        let first = self.hub.rng().below(addresses.len().max(1) as u64);
        addresses.rotate_left(first as usize);
        Ok(addresses)
    }

    /// Connects to the address that answers first. Each has `limit` for that.
    pub(in crate::conn) async fn dial_any(
        &self,
        addresses: &[SocketAddr],
        limit: Duration,
    ) -> Result<Stream, String> {
        let env = &self.hub.env;
        let dial = |address: SocketAddr| async move {
            match env.clock().timeout(limit, env.net().connect_to(address)).await {
                Some(dialed) => dialed.map_err(|e| format!("dial tcp {address}: {}", reason(&e))),
                None => Err(format!("dial tcp {address}: i/o timeout")),
            }
        };
        let first = first_to_answer(env.clock(), addresses, dial).await;
        first.map_err(|problem| problem.unwrap_or_else(|| "no such host".to_owned()))
    }

    /// Connects to any address of a URL's host.
    pub(in crate::conn) async fn dial_url(
        &self,
        url: &Url,
        limit: Duration,
    ) -> Result<Stream, String> {
        self.dial_any(&self.resolve(url).await?, limit).await
    }

    /// The pause after a connection ended. It is partly random, because two servers that connect to
    /// each other at the same moment may each close one of the two connections.
    pub(in crate::conn) fn reconnect_pause(&self, at_once: bool) -> Duration {
        let jitter = Duration::from_nanos(self.hub.rng().below(JITTER.as_nanos() as u64));
        if at_once { jitter } else { PAUSE + jitter }
    }
}

/// Whether a failed attempt is logged as an error rather than as a debug line. `first` means that
/// there has been no connection yet.
pub(in crate::conn) fn is_reported(options: &Options, first: bool, attempt: i64) -> bool {
    let every = if first { options.connect_error_reports } else { options.reconnect_error_reports };
    attempt == 1 || every > 0 && attempt % every == 0
}
