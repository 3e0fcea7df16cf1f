//! The subsystem configuration blocks in `/varz`, shown even for disabled subsystems.

use super::jetstream::{Config, Limits, Stats};
use super::json::{Seconds, float};
use super::meta_cluster::MetaCluster;
use crate::auth::users::ConnectionType;
use crate::base::json::is_zero;
use crate::config::Options;
use crate::config::WriteTimeoutPolicy;
use crate::config::leafnode::RemoteLeaf;
use crate::conn::Context;
use crate::jetstream::JetStream;

use crate::tls::TlsOptions;
use serde::Serialize;
use std::time::Duration;

/// The subsystem blocks, in upstream's order.
#[derive(Debug, Serialize)]
pub struct Blocks {
    cluster: Cluster,
    gateway: Gateway,
    leaf: Leaf,
    mqtt: Mqtt,
    websocket: Websocket,
    jetstream: Shown,
}

/// The JetStream block; empty while JetStream is disabled.
#[derive(Debug, Default, Serialize)]
struct Shown {
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Config>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<Stats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<MetaCluster>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Limits>,
}

#[derive(Debug, Serialize)]
struct Cluster {
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    addr: String,
    #[serde(skip_serializing_if = "is_zero")]
    cluster_port: i64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    auth_timeout: f64,
    /// Addresses of the configured routes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    urls: Vec<String>,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    tls_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_verify: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pool_size: i64,
    #[serde(flatten)]
    writes: Writes,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
}

#[derive(Debug, Serialize)]
struct Gateway {
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    host: String,
    #[serde(skip_serializing_if = "is_zero")]
    port: i64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    auth_timeout: f64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    tls_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_verify: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    advertise: String,
    #[serde(skip_serializing_if = "is_zero")]
    connect_retries: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gateways: Vec<OtherCluster>,
    #[serde(skip_serializing_if = "is_zero")]
    reject_unknown: bool,
    #[serde(flatten)]
    writes: Writes,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
}

/// A remote gateway, with its configured and advertised URLs.
#[derive(Debug, Serialize)]
struct OtherCluster {
    name: String,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    urls: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Leaf {
    #[serde(skip_serializing_if = "String::is_empty")]
    host: String,
    #[serde(skip_serializing_if = "is_zero")]
    port: i64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    auth_timeout: f64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    tls_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_verify: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remotes: Vec<Remote>,
    #[serde(skip_serializing_if = "is_zero")]
    tls_ocsp_peer_verify: bool,
    #[serde(flatten)]
    writes: Writes,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
}

/// A leaf node remote.
#[derive(Debug, Serialize)]
struct Remote {
    #[serde(skip_serializing_if = "String::is_empty")]
    local_account: String,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    urls: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deny: Option<Deny>,
    #[serde(skip_serializing_if = "is_zero")]
    tls_ocsp_peer_verify: bool,
}

/// A remote's denied exports and imports.
#[derive(Debug, Serialize)]
struct Deny {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exports: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<String>,
}

impl Remote {
    fn new(remote: &RemoteLeaf) -> Self {
        let RemoteLeaf { deny_exports, deny_imports, .. } = remote;
        let deny = (!deny_exports.is_empty() || !deny_imports.is_empty())
            .then(|| Deny { exports: deny_exports.clone(), imports: deny_imports.clone() });
        Self {
            local_account: remote.local_account.clone(),
            tls_timeout: remote.tls_timeout.as_secs_f64(),
            urls: remote.urls.iter().map(|url| url.host.clone()).collect(),
            deny,
            tls_ocsp_peer_verify: checks_peers(&remote.tls),
        }
    }
}

#[derive(Debug, Serialize)]
struct Mqtt {
    #[serde(skip_serializing_if = "String::is_empty")]
    host: String,
    #[serde(skip_serializing_if = "is_zero")]
    port: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    no_auth_user: String,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    auth_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    tls_map: bool,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    tls_timeout: f64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_pinned_certs: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    js_domain: String,
    #[serde(skip_serializing_if = "is_zero")]
    ack_wait: u64,
    #[serde(skip_serializing_if = "is_zero")]
    max_ack_pending: u16,
    #[serde(skip_serializing_if = "is_zero")]
    tls_ocsp_peer_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
}

#[derive(Debug, Serialize)]
struct Websocket {
    #[serde(skip_serializing_if = "String::is_empty")]
    host: String,
    #[serde(skip_serializing_if = "is_zero")]
    port: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    advertise: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    no_auth_user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    jwt_cookie: String,
    #[serde(skip_serializing_if = "is_zero")]
    handshake_timeout: u64,
    #[serde(skip_serializing_if = "is_zero", serialize_with = "float")]
    auth_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    no_tls: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_map: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_pinned_certs: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    same_origin: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allowed_origins: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    compression: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_ocsp_peer_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
}

/// The write deadline and the policy for connections that miss it.
#[derive(Clone, Debug, Serialize)]
struct Writes {
    #[serde(skip_serializing_if = "is_zero")]
    write_deadline: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    write_timeout: &'static str,
}

impl Blocks {
    /// Builds the blocks. A random port is shown as the port actually bound.
    pub fn of(ctx: &Context, options: &Options, jetstream: Option<&JetStream>) -> Self {
        let cluster_info = ctx.routes.as_ref().map(|routes| routes.info()).unwrap_or_default();
        let leaf_port = ctx.leafs.as_ref().and_then(|leafs| leafs.port.get().copied());
        let not_after = |connection| ctx.listener_tls(connection)?.not_after().map(Seconds);
        let Options { cluster, gateway, leafnode, mqtt, websocket, .. } = options;
        // As upstream, the gateway and leaf blocks show the cluster's write settings.
        let writes = Writes {
            write_deadline: nanos(cluster.write_deadline),
            write_timeout: write_timeout(cluster.write_timeout),
        };
        Self {
            cluster: Cluster {
                name: match cluster_info.cluster.as_str() {
                    "" => cluster.name.clone(),
                    name => name.to_owned(),
                },
                addr: cluster.host.clone(),
                cluster_port: if cluster.port == 0 { 0 } else { cluster_info.port },
                auth_timeout: cluster.auth_timeout.as_secs_f64(),
                urls: options.routes.iter().map(|url| url.host.clone()).collect(),
                tls_timeout: cluster.tls_timeout.as_secs_f64(),
                tls_required: cluster.tls.is_some(),
                tls_verify: cluster.tls.is_some(),
                pool_size: cluster.pool_size,
                tls_cert_not_after: ctx
                    .routes
                    .as_ref()
                    .and_then(|routes| routes.tls()?.accepts.not_after())
                    .map(Seconds),
                writes: writes.clone(),
            },
            gateway: Gateway {
                name: gateway.name.clone(),
                host: gateway.host.clone(),
                port: ctx.gateways.as_ref().map_or(0, |gateways| gateways.port()),
                auth_timeout: gateway.auth_timeout.as_secs_f64(),
                tls_timeout: gateway.tls_timeout.as_secs_f64(),
                tls_required: gateway.tls.is_some(),
                tls_verify: gateway.tls.is_some(),
                advertise: gateway.advertise.clone(),
                connect_retries: gateway.connect_retries,
                gateways: gateway
                    .gateways
                    .iter()
                    .map(|remote| OtherCluster {
                        name: remote.name.clone(),
                        tls_timeout: remote.tls_timeout.as_secs_f64(),
                        urls: match ctx.gateways.as_ref().map(|all| all.urls_of(&remote.name)) {
                            Some(urls) if !urls.is_empty() => urls,
                            _ => remote.urls.iter().map(|url| url.host.clone()).collect(),
                        },
                    })
                    .collect(),
                reject_unknown: gateway.reject_unknown,
                writes: writes.clone(),
                tls_cert_not_after: ctx.gateways.as_ref().and_then(|g| g.not_after()).map(Seconds),
            },
            leaf: Leaf {
                host: leafnode.host.clone(),
                port: leaf_port.map_or(0, i64::from),
                auth_timeout: leafnode.auth_timeout.as_secs_f64(),
                tls_timeout: leafnode.tls_timeout.as_secs_f64(),
                tls_required: leafnode.tls.is_some(),
                tls_verify: leafnode.tls.as_ref().is_some_and(|tls| tls.verify),
                remotes: leafnode.remotes.iter().map(Remote::new).collect(),
                writes,
                tls_ocsp_peer_verify: checks_peers(&leafnode.tls),
                tls_cert_not_after: not_after(ConnectionType::Leafnode),
            },
            mqtt: Mqtt {
                host: mqtt.host.clone(),
                port: ctx.mqtt_port.get().copied().unwrap_or(0),
                no_auth_user: mqtt.no_auth_user.clone(),
                auth_timeout: mqtt.auth_timeout.as_secs_f64(),
                tls_map: mqtt.tls.as_ref().is_some_and(|tls| tls.map),
                tls_timeout: mqtt.tls_timeout.as_secs_f64(),
                tls_pinned_certs: mqtt
                    .tls
                    .iter()
                    .flat_map(|tls| tls.pinned_certs.iter().cloned())
                    .collect(),
                js_domain: mqtt.js_domain.clone(),
                ack_wait: nanos(mqtt.ack_wait),
                max_ack_pending: mqtt.max_ack_pending,
                tls_ocsp_peer_verify: checks_peers(&mqtt.tls),
                tls_cert_not_after: not_after(ConnectionType::Mqtt),
            },
            websocket: Websocket {
                host: websocket.host.clone(),
                port: ctx.websocket.get().map_or(0, |listener| listener.port),
                advertise: websocket.advertise.clone(),
                no_auth_user: websocket.no_auth_user.clone(),
                jwt_cookie: websocket.jwt_cookie.clone(),
                handshake_timeout: nanos(websocket.handshake_timeout),
                auth_timeout: websocket.auth_timeout.as_secs_f64(),
                no_tls: websocket.no_tls,
                tls_map: websocket.tls.as_ref().is_some_and(|tls| tls.map),
                tls_pinned_certs: websocket
                    .tls
                    .iter()
                    .flat_map(|tls| tls.pinned_certs.iter().cloned())
                    .collect(),
                same_origin: websocket.same_origin,
                allowed_origins: websocket.allowed_origins.clone(),
                compression: websocket.compression,
                tls_ocsp_peer_verify: checks_peers(&websocket.tls),
                tls_cert_not_after: not_after(ConnectionType::Websocket),
            },
            jetstream: jetstream.map(Shown::of).unwrap_or_default(),
        }
    }
}

impl Shown {
    fn of(jetstream: &JetStream) -> Self {
        let ctx = jetstream.context();
        Self {
            config: Some(Config::of(ctx)),
            stats: Some(Stats::of(jetstream)),
            meta: MetaCluster::of(jetstream),
            limits: Some(Limits::of(&ctx.options.load().limits)),
        }
    }
}

/// Whether a block has `ocsp_peer`.
pub fn checks_peers(tls: &Option<TlsOptions>) -> bool {
    tls.as_ref().is_some_and(|tls| tls.ocsp_peer.is_some())
}

pub fn nanos(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)
}

pub fn write_timeout(policy: WriteTimeoutPolicy) -> &'static str {
    match policy {
        WriteTimeoutPolicy::Default => "",
        WriteTimeoutPolicy::Close => "close",
        WriteTimeoutPolicy::Retry => "retry",
    }
}
