//! The `gateway {}` block.

use super::cluster::single_user;
use super::go::Plain;
use super::read::{ConfigError, Cx, Item, Listen, entries, listen};
use super::{Secret, Url, WriteTimeoutPolicy, listener, schema, tls, url};
use crate::tls::TlsOptions;
use std::time::Duration;

/// The `gateway {}` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayOptions {
    /// Name of this cluster.
    pub name: String,
    /// Bind address.
    pub host: String,
    /// Port; 0 is off, -1 random.
    pub port: i64,
    /// User name gateways must present.
    pub username: String,
    /// Password gateways must present.
    pub password: Secret,
    /// Time a gateway has to authenticate.
    pub auth_timeout: Duration,
    /// TLS between gateways.
    pub tls: Option<TlsOptions>,
    /// Time for a TLS handshake.
    pub tls_timeout: Duration,
    /// `host:port` announced to others.
    pub advertise: String,
    /// Attempts for gateways learned from others.
    pub connect_retries: i64,
    /// Exponential backoff between attempts.
    pub connect_backoff: bool,
    /// Remote clusters.
    pub gateways: Vec<RemoteGateway>,
    /// Refuse clusters that are not configured.
    pub reject_unknown: bool,
    /// How long a write may take; zero means the server's.
    pub write_deadline: Duration,
    /// What happens to a gateway whose write timed out.
    pub write_timeout: WriteTimeoutPolicy,
}

/// One entry of `gateways: []`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RemoteGateway {
    /// Name of the remote cluster.
    pub name: String,
    /// The URLs of the remote cluster.
    pub urls: Vec<Url>,
    /// TLS for connections to this gateway.
    pub tls: Option<TlsOptions>,
    /// Time for a TLS handshake.
    pub tls_timeout: Duration,
}

impl GatewayOptions {
    /// Sets default values, if gateways are on.
    pub(super) fn fill_defaults(&mut self) {
        if self.port == 0 {
            return;
        }
        listener::fill_defaults(
            &mut self.host,
            &self.tls,
            &mut self.tls_timeout,
            &mut self.auth_timeout,
        );
    }
}

/// Reads the block. Go: parseGateway.
pub(super) fn parse(
    item: Item<'_>,
    gateway: &mut GatewayOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    cx.block(item, "gateway to be a map", |entry, cx| field(entry, gateway, cx))
}

fn field(
    entry: Item<'_>,
    gateway: &mut GatewayOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    use schema::Gateway as Key;
    match Key::find(&entry.key()) {
        Some(Key::Name) => gateway.name = entry.name_of("gateway")?,
        Some(Key::Listen) => Listen { host: gateway.host, port: gateway.port } = listen(entry)?,
        Some(Key::Host) => gateway.host = entry.text()?,
        Some(Key::Port) => gateway.port = entry.integer()?,
        Some(Key::Authorization) => {
            let auth = single_user(entry, "Gateway", cx)?;
            gateway.username = auth.user;
            gateway.password = auth.pass.into();
            gateway.auth_timeout = auth.timeout;
        }
        Some(Key::Tls) => {
            (gateway.tls, gateway.tls_timeout) = tls::timed_block(entry, tls::Context::Peer, cx)?;
        }
        Some(Key::Advertise) => gateway.advertise = entry.text()?,
        Some(Key::ConnectRetries) => gateway.connect_retries = entry.integer()?,
        Some(Key::ConnectBackoff) => gateway.connect_backoff = entry.boolean()?,
        Some(Key::Gateways) => gateway.gateways = remotes(entry, cx)?,
        Some(Key::RejectUnknownCluster) => gateway.reject_unknown = entry.boolean()?,
        Some(Key::WriteDeadline) => {
            gateway.write_deadline = cx.duration("write_deadline", entry).to_std();
        }
        Some(Key::WriteTimeout) => gateway.write_timeout = cx.write_timeout(entry),
        None => cx.unknown(entry),
    }
    Ok(())
}

fn remotes(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Vec<RemoteGateway>, ConfigError> {
    let items = item.array().map_err(|_| {
        let got = item.type_name();
        item.placeless(format!("Expected gateways field to be an array, got {got}"))
    })?;
    let mut remotes = Vec::with_capacity(items.len());
    for item in items {
        let map = item.map_or(|| {
            format!("Expected gateway entry to be a map/struct, got {}", Plain(item.value))
        });
        let Some(map) = cx.check(map) else { continue };
        let mut remote = RemoteGateway::default();
        for entry in entries(map) {
            cx.check_with(|cx| remote_field(entry, &mut remote, cx));
        }
        remotes.push(remote);
    }
    Ok(remotes)
}

fn remote_field(
    entry: Item<'_>,
    remote: &mut RemoteGateway,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    use schema::RemoteGateway as Key;
    match Key::find(&entry.key()) {
        Some(Key::Name) => remote.name = entry.text()?,
        Some(Key::Tls) => {
            (remote.tls, remote.tls_timeout) = tls::timed_block(entry, tls::Context::Peer, cx)?;
        }
        Some(Key::Url) => remote.urls.push(url::single(entry, "gateway")?),
        Some(Key::Urls) => remote.urls = url::list(entry, "gateway", cx)?,
        None => cx.unknown(entry),
    }
    Ok(())
}
