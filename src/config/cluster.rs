//! The `cluster {}` block.

use super::authorization::{self, Authorization, check_subjects};
use super::go::{Plain, quote};
use super::options::{Options, default_to};
use super::read::{ConfigError, Cx, Item, Listen, entries, listen};
use super::{Secret, WriteTimeoutPolicy, listener, schema, tls, url};
use crate::auth::users::{Permissions, SubjectPermission};
use crate::base::duration::GoDuration;
use crate::conf::ValueKind;
use crate::tls::TlsOptions;
use std::time::Duration;

/// Compression of a route or leaf node connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompressionOptions {
    /// Upstream's name of the mode (`s2_auto`, `accept`, ...); empty for the block's default.
    pub mode: String,
    /// Round trip times from which `s2_auto` uses the next level; empty for the default ones.
    pub rtt_thresholds: Vec<Duration>,
}

/// Which subjects may cross a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutePermissions {
    /// Subjects accepted from the other server.
    pub import: Option<SubjectPermission>,
    /// Subjects offered to the other server.
    pub export: Option<SubjectPermission>,
}

/// The `cluster {}` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterOptions {
    /// Cluster name; if empty, the server chooses one at start.
    pub name: String,
    /// Bind address.
    pub host: String,
    /// Port; 0 is off, -1 random.
    pub port: i64,
    /// User name routes must present.
    pub username: String,
    /// Password routes must present.
    pub password: Secret,
    /// Time a route has to authenticate.
    pub auth_timeout: Duration,
    /// Subjects that cross routes.
    pub permissions: Option<RoutePermissions>,
    /// Time for a TLS handshake.
    pub tls_timeout: Duration,
    /// TLS between routes.
    pub tls: Option<TlsOptions>,
    /// `--cluster` as given.
    pub listen_str: String,
    /// `host:port` announced to peers.
    pub advertise: String,
    /// Client URLs of the cluster are not announced to clients.
    pub no_advertise: bool,
    /// Attempts for routes learned from peers.
    pub connect_retries: i64,
    /// Exponential backoff between attempts.
    pub connect_backoff: bool,
    /// Connections per peer; -1 disables the pool, 0 means the default.
    pub pool_size: i64,
    /// Accounts with their own route.
    pub pinned_accounts: Vec<String>,
    /// Compression of routes.
    pub compression: CompressionOptions,
    /// Interval between PINGs; zero means the server's.
    pub ping_interval: Duration,
    /// Allowed number of unanswered PINGs; zero means the server's.
    pub max_pings_out: i64,
    /// How long a write may take; zero means the server's.
    pub write_deadline: Duration,
    /// What happens to a route whose write timed out.
    pub write_timeout: WriteTimeoutPolicy,
}

impl ClusterOptions {
    /// Sets default values, if clustering is on.
    pub(super) fn fill_defaults(&mut self, system_account: Option<&str>) {
        if self.port == 0 && self.listen_str.is_empty() {
            return;
        }
        listener::fill_defaults(
            &mut self.host,
            &self.tls,
            &mut self.tls_timeout,
            &mut self.auth_timeout,
        );
        default_to(&mut self.pool_size, 3);
        if let Some(name) = system_account
            && self.pool_size > 0
            && !self.pinned_accounts.iter().any(|a| a == name)
        {
            self.pinned_accounts.push(name.to_owned());
        }
        default_to(&mut self.compression.mode, "accept".to_owned());
    }
}

/// Longest interval between PINGs on a route.
const MAX_PING_INTERVAL: GoDuration = GoDuration(30_000_000_000);

/// Reads the block. Go: parseCluster.
pub(super) fn parse(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    cx.block(item, "map to define cluster", |entry, cx| field(entry, options, cx))
}

fn field(entry: Item<'_>, options: &mut Options, cx: &mut Cx<'_>) -> Result<(), ConfigError> {
    use schema::Cluster as Key;
    let cluster = &mut options.cluster;
    match Key::find(&entry.key()) {
        Some(Key::Name) => cluster.name = entry.name_of("cluster")?,
        Some(Key::Listen) => Listen { host: cluster.host, port: cluster.port } = listen(entry)?,
        Some(Key::Host) => cluster.host = entry.text()?,
        Some(Key::Port) => cluster.port = entry.integer()?,
        Some(Key::Authorization) => authorize(entry, cluster, cx)?,
        Some(Key::Routes) => options.routes = url::list(entry, "route", cx)?,
        Some(Key::Tls) => {
            (cluster.tls, cluster.tls_timeout) = tls::timed_block(entry, tls::Context::Peer, cx)?;
        }
        Some(Key::Advertise) => cluster.advertise = entry.text()?,
        Some(Key::NoAdvertise) => {
            cluster.no_advertise = entry.boolean()?;
        }
        Some(Key::ConnectRetries) => cluster.connect_retries = entry.integer()?,
        Some(Key::ConnectBackoff) => cluster.connect_backoff = entry.boolean()?,
        Some(Key::Permissions) => {
            if !matches!(entry.kind(), ValueKind::Map(_)) {
                let got = Plain(entry.value);
                let message = format!("Expected permissions to be a map/struct, got {got}");
                return Err(entry.placeless(message));
            }
            let permissions = authorization::permissions(entry, cx)?;
            if permissions.response.is_some() {
                let message = "Cluster permissions do not support dynamic responses";
                return Err(entry.error(message));
            }
            cluster.permissions =
                Some(route_permissions(&permissions).map_err(|e| entry.error(e))?);
        }
        Some(Key::PoolSize) => cluster.pool_size = entry.integer()?,
        Some(Key::Accounts) => {
            cluster.pinned_accounts = cx.strings("accounts", entry).unwrap_or_default();
        }
        Some(Key::Compression) => cluster.compression = compression(entry, "s2_fast")?,
        Some(Key::PingInterval) => {
            let interval = cx.duration("ping_interval", entry);
            if interval > MAX_PING_INTERVAL {
                let message = format!(
                    "Cluster 'ping_interval' will reset to {MAX_PING_INTERVAL} which is the max \
                     for routes"
                );
                cx.warnings.push(entry.error(message));
            }
            cluster.ping_interval = interval.to_std();
        }
        Some(Key::PingMax) => cluster.max_pings_out = entry.integer()?,
        Some(Key::WriteDeadline) => {
            cluster.write_deadline = cx.duration("write_deadline", entry).to_std();
        }
        Some(Key::WriteTimeout) => cluster.write_timeout = cx.write_timeout(entry),
        None => cx.unknown(entry),
    }
    Ok(())
}

fn authorize(
    entry: Item<'_>,
    cluster: &mut ClusterOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let auth = single_user(entry, "Cluster", cx)?;
    cluster.username = auth.user;
    cluster.password = auth.pass.into();
    cluster.auth_timeout = auth.timeout;
    let Some(permissions) = auth.default_permissions else { return Ok(()) };
    let permissions = route_permissions(&permissions).map_err(|e| entry.error(e))?;
    let reason = "setting \"permissions\" within cluster authorization block is deprecated";
    cx.misuse(entry, entry.name, reason);
    // Permissions in the block itself take precedence.
    cluster.permissions.get_or_insert(permissions);
    Ok(())
}

/// Reads an authorization block with a single user, for routes and gateways.
pub(super) fn single_user(
    entry: Item<'_>,
    who: &str,
    cx: &mut Cx<'_>,
) -> Result<Authorization, ConfigError> {
    let auth = authorization::block(entry, cx)?;
    let wrong = if auth.users.is_some() {
        "does not allow multiple users"
    } else if !auth.token.is_empty() {
        "does not support tokens"
    } else if auth.callout.is_some() {
        "does not support callouts"
    } else {
        return Ok(auth);
    };
    Err(entry.error(format!("{who} authorization {wrong}")))
}

/// Converts permissions: `publish` becomes import, `subscribe` becomes export.
fn route_permissions(permissions: &Permissions) -> Result<RoutePermissions, String> {
    let check = |side: &str, permission: &Option<SubjectPermission>| {
        let Some(permission) = permission else { return Ok(()) };
        let allow = permission.allow.as_deref().unwrap_or_default();
        check_subjects(allow, false).map_err(|e| format!("cluster {side} allow: {e}"))?;
        check_subjects(&permission.deny, false).map_err(|e| format!("cluster {side} deny: {e}"))
    };
    check("import", &permissions.publish)?;
    check("export", &permissions.subscribe)?;
    Ok(RoutePermissions {
        import: permissions.publish.clone(),
        export: permissions.subscribe.clone(),
    })
}

/// Reads a compression mode, a boolean (`on` means the mode `when_on`) or a block. Modes are
/// validated later. Go: parseCompression.
pub(super) fn compression(
    item: Item<'_>,
    when_on: &str,
) -> Result<CompressionOptions, ConfigError> {
    use schema::Compression as Key;
    let mut compression = CompressionOptions::default();
    match item.kind() {
        ValueKind::String(mode) => compression.mode.clone_from(mode),
        ValueKind::Bool(true) => compression.mode = when_on.to_owned(),
        ValueKind::Bool(false) => compression.mode = "off".to_owned(),
        ValueKind::Map(map) => {
            for entry in entries(map) {
                match Key::find(&entry.key()) {
                    Some(Key::Mode) => compression.mode = entry.text()?,
                    Some(Key::RttThresholds) => {
                        for rtt in entry.array()? {
                            let rtt = rtt.reported_at(entry).duration("")?;
                            compression.rtt_thresholds.push(GoDuration(rtt.0.max(0)).to_std());
                        }
                    }
                    None if entry.is_variable => {}
                    None => {
                        return Err(entry.error(format!("unknown field {}", quote(entry.name))));
                    }
                }
            }
        }
        _ => {
            return Err(item.error(format!(
                "field {} should be a boolean or a structure, got {}",
                quote(item.name),
                item.type_name()
            )));
        }
    }
    Ok(compression)
}
