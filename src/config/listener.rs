//! The options that all listeners have in common.
//!
//! Each block of [`Options`] stores them in fields of its own, since embedding programs set those
//! by name. The server reads them through [`Options::listener`].

use super::options::{Options, WriteTimeoutPolicy, default_to};
use crate::base::limits;
use crate::base::text::{HostPortError, parse_host_port};
use crate::tls::TlsOptions;
use std::time::Duration;

/// Who connects to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    Client,
    Websocket,
    Mqtt,
    Route,
    Gateway,
    Leafnode,
}

impl ListenerKind {
    /// The name in errors and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Websocket => "websocket",
            Self::Mqtt => "mqtt",
            Self::Route => "cluster",
            Self::Gateway => "gateway",
            Self::Leafnode => "leafnode",
        }
    }
}

/// The options of one listener, with the server's values where its block has none.
#[derive(Clone, Copy)]
pub(crate) struct ListenerOptions<'a> {
    pub host: &'a str,
    /// 0 is off, -1 random.
    pub port: i64,
    /// The `host:port` to announce in place of the real one; may be empty.
    pub advertise: &'a str,
    pub tls: Option<&'a TlsOptions>,
    pub auth_timeout: Duration,
    pub write_deadline: Duration,
    pub write_timeout: WriteTimeoutPolicy,
}

impl Options {
    pub(crate) fn listener(&self, kind: ListenerKind) -> ListenerOptions<'_> {
        let or_servers = |own: Duration, servers| if own.is_zero() { servers } else { own };
        macro_rules! read {
            ($block:ident, advertise: $advertise:expr, writes_as: $writes:ident) => {
                ListenerOptions {
                    host: &$block.host,
                    port: $block.port,
                    advertise: $advertise,
                    tls: $block.tls.as_ref(),
                    auth_timeout: or_servers($block.auth_timeout, self.auth_timeout),
                    write_deadline: or_servers($writes.write_deadline, self.write_deadline),
                    write_timeout: $writes.write_timeout,
                }
            };
        }
        let Self { websocket: ws, mqtt, cluster, gateway, leafnode: leaf, .. } = self;
        match kind {
            ListenerKind::Client => read!(self, advertise: &self.client_advertise, writes_as: self),
            ListenerKind::Websocket => read!(ws, advertise: &ws.advertise, writes_as: self),
            ListenerKind::Mqtt => read!(mqtt, advertise: "", writes_as: self),
            ListenerKind::Route => {
                read!(cluster, advertise: &cluster.advertise, writes_as: cluster)
            }
            ListenerKind::Gateway => {
                read!(gateway, advertise: &gateway.advertise, writes_as: gateway)
            }
            ListenerKind::Leafnode => read!(leaf, advertise: &leaf.advertise, writes_as: leaf),
        }
    }
}

impl ListenerOptions<'_> {
    /// The address to announce for a listener that is bound to `port`.
    pub fn advertised(&self, port: i64) -> Result<(String, i64), HostPortError> {
        match self.advertise {
            "" => Ok((self.host.to_owned(), port)),
            text => parse_host_port(text, port),
        }
    }
}

/// Sets the default host and timeouts. With TLS, the time to authenticate includes the handshake.
pub(super) fn fill_defaults(
    host: &mut String,
    tls: &Option<TlsOptions>,
    tls_timeout: &mut Duration,
    auth_timeout: &mut Duration,
) {
    default_to(host, limits::DEFAULT_HOST.to_owned());
    default_to(tls_timeout, limits::TLS_TIMEOUT);
    let with_tls = tls_timeout.saturating_add(Duration::from_secs(1));
    default_to(auth_timeout, if tls.is_some() { with_tls } else { limits::AUTH_TIMEOUT });
}
