//! `/varz`: general server configuration and statistics.

use super::Monitor;
use super::blocks::{Blocks, nanos, write_timeout};
use super::json::{Seconds, Time, float, uptime};
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::auth::claims;
use crate::base::Mono;
use crate::base::container::go_memory_limit;
use crate::base::fs::GateStats;
use crate::base::host::Resources;
use crate::base::json::is_zero;
use crate::base::sorted::SortedMap;
use crate::broker::kind::ByKind;
use crate::config::feature_flags;
use crate::config::operator::TrustedOperator;
use crate::config::options::Options;
use crate::conn::issuers::Issuer;
use crate::ocsp;
use crate::wire::info::Info;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Serialize)]
pub(super) struct Varz {
    #[serde(flatten)]
    identity: Identity,
    #[serde(flatten)]
    limits: Limits,
    #[serde(flatten)]
    blocks: Blocks,
    #[serde(serialize_with = "float")]
    tls_timeout: f64,
    write_deadline: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    write_timeout: &'static str,
    #[serde(flatten)]
    process: Process,
    #[serde(flatten)]
    traffic: Traffic,
    subscriptions: usize,
    http_req_stats: SortedMap<&'static str, u64>,
    #[serde(flatten)]
    config: Config,
    #[serde(skip_serializing_if = "Option::is_none")]
    ocsp_peer_cache: Option<OcspCache>,
    slow_consumer_stats: ByPeer,
    stale_connection_stats: ByPeer,
    disk_io_wait_stats: DiskWaits,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxies: Option<Proxies>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert_not_after: Option<Seconds>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    token_issuers: Vec<TokenIssuer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slow_sync_time: Option<u64>,
    #[serde(skip_serializing_if = "is_zero")]
    disk_full: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
}

#[derive(Debug, Serialize)]
struct Backup {
    url: String,
    every: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Backup {
    fn of(jetstream: &crate::jetstream::Context) -> Option<Self> {
        let options = jetstream.options.load();
        let backup = options.backup.as_ref()?;
        Some(Self {
            url: backup.location.to_string(),
            every: super::blocks::nanos(backup.every),
            error: jetstream.backup_failure.load().as_ref().map(|failure| failure.text.clone()),
        })
    }
}

#[derive(Debug, Serialize)]
struct TokenIssuer {
    name: String,
    issuer: String,
    keys: usize,
    /// Nanoseconds since they were fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys_age: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl TokenIssuer {
    fn of(issuer: &Issuer, now: Mono) -> Self {
        let known = issuer.known();
        Self {
            name: issuer.options.name.clone(),
            issuer: known.issuer,
            keys: known.keys.count(),
            keys_age: known.fetched.map(|at| nanos(now.since(at))),
            error: known.problem,
        }
    }
}

/// Statistics of the OCSP peer response cache.
#[derive(Debug, Serialize)]
struct OcspCache {
    cache_type: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    cache_hits: u64,
    #[serde(skip_serializing_if = "is_zero")]
    cache_misses: u64,
    #[serde(skip_serializing_if = "is_zero")]
    cached_responses: u64,
    #[serde(skip_serializing_if = "is_zero")]
    cached_revoked_responses: u64,
    #[serde(skip_serializing_if = "is_zero")]
    cached_good_responses: u64,
    #[serde(skip_serializing_if = "is_zero")]
    cached_unknown_responses: u64,
}

impl From<ocsp::Stats> for OcspCache {
    fn from(stats: ocsp::Stats) -> Self {
        Self {
            cache_type: "local",
            cache_hits: stats.hits,
            cache_misses: stats.misses,
            cached_responses: stats.responses,
            cached_revoked_responses: stats.revoked,
            cached_good_responses: stats.good,
            cached_unknown_responses: stats.unknown,
        }
    }
}

#[derive(Debug, Serialize)]
struct Identity {
    server_id: String,
    server_name: String,
    version: String,
    proto: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    git_commit: String,
    go: String,
    host: String,
    port: i64,
    #[serde(skip_serializing_if = "is_zero")]
    auth_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_verify: bool,
    #[serde(skip_serializing_if = "is_zero")]
    tls_ocsp_peer_verify: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    ip: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    connect_urls: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ws_connect_urls: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Limits {
    max_connections: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_subscriptions: i64,
    ping_interval: u64,
    ping_max: i64,
    http_host: String,
    http_port: i64,
    http_base_path: String,
    https_port: i64,
    #[serde(serialize_with = "float")]
    auth_timeout: f64,
    max_control_line: i32,
    max_payload: i32,
    max_pending: i64,
}

#[derive(Debug, Serialize)]
struct Process {
    start: Time,
    now: Time,
    uptime: String,
    mem: u64,
    cores: usize,
    gomaxprocs: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    gomemlimit: Option<u64>,
    #[serde(serialize_with = "float")]
    cpu: f64,
}

#[derive(Debug, Serialize)]
struct Traffic {
    connections: usize,
    total_connections: u64,
    routes: usize,
    remotes: usize,
    leafnodes: usize,
    in_msgs: u64,
    in_bytes: u64,
    in_client_msgs: u64,
    in_client_bytes: u64,
    out_msgs: u64,
    out_bytes: u64,
    out_client_msgs: u64,
    out_client_bytes: u64,
    slow_consumers: u64,
    stale_connections: u64,
    stalled_clients: i64,
}

#[derive(Debug, Serialize)]
struct Config {
    config_load_time: Time,
    config_digest: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    metadata: BTreeMap<String, String>,
    feature_flags: BTreeMap<String, bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    trusted_operators_jwt: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    trusted_operators_claim: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    system_account: String,
    #[serde(skip_serializing_if = "is_zero")]
    pinned_account_fails: u64,
}

/// A count by kind of connection.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct ByPeer {
    clients: u64,
    routes: u64,
    gateways: u64,
    leafs: u64,
}

impl ByPeer {
    pub(super) fn of(counts: &ByKind) -> Self {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Self {
            clients: load(&counts.clients),
            routes: load(&counts.routes),
            gateways: load(&counts.gateways),
            leafs: load(&counts.leafs),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.clients + self.routes + self.gateways + self.leafs == 0
    }
}

#[derive(Debug, Serialize)]
struct DiskWaits {
    waiters: usize,
    waits: u64,
    wait_time: u64,
    max_wait_time: u64,
}

#[derive(Debug, Serialize)]
struct Proxies {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    trusted: Vec<Proxy>,
}

#[derive(Debug, Serialize)]
struct Proxy {
    key: String,
}

pub fn handle(monitor: &Monitor, _: &Query) -> Result<Reply, Refusal> {
    monitor.count("/varz");
    monitor.reply(&varz(monitor))
}

pub(super) fn varz(monitor: &Monitor) -> Varz {
    let ctx = &monitor.ctx;
    let settings = ctx.settings.load();
    let options = &settings.options;
    let operators = &options.operator.operators;
    let traffic = Traffic::of(monitor);
    // Not inside the literal below, which would hold the lock until its end.
    let http_req_stats = monitor.requests.lock().clone();
    let stats = &ctx.hub.stats;
    Varz {
        identity: Identity::of(&ctx.info.load(), options),
        limits: Limits::of(options),
        blocks: Blocks::of(&monitor.ctx, options, monitor.jetstream().as_deref()),
        tls_timeout: options.tls_timeout.as_secs_f64(),
        write_deadline: nanos(options.write_deadline),
        write_timeout: write_timeout(options.write_timeout),
        process: Process::of(monitor),
        subscriptions: ctx.accounts.subscriptions(),
        http_req_stats,
        config: Config {
            config_load_time: Time(settings.loaded_ns),
            config_digest: options.config_digest.clone(),
            tags: options.server_tags.clone(),
            metadata: options.metadata(),
            feature_flags: feature_flags::merged(&options.feature_flags),
            trusted_operators_jwt: operators.iter().map(|o| o.jwt.clone()).collect(),
            trusted_operators_claim: operators.iter().filter_map(operator_claims).collect(),
            system_account: ctx.accounts.system().map(|a| a.name.clone()).unwrap_or_default(),
            pinned_account_fails: ctx.operator.as_ref().map_or(0, |o| o.pinned_fails()),
        },
        ocsp_peer_cache: ctx.ocsp.stats().map(Into::into),
        slow_consumer_stats: ByPeer::of(&stats.slow_consumers),
        stale_connection_stats: ByPeer::of(&stats.stale_connections),
        disk_io_wait_stats: DiskWaits::of(&monitor.disk.stats()),
        proxies: options.proxies.as_ref().map(|keys| Proxies {
            trusted: keys.iter().map(|key| Proxy { key: key.clone() }).collect(),
        }),
        token_issuers: (ctx.issuers.all().iter())
            .map(|issuer| TokenIssuer::of(issuer, ctx.hub.env.clock().now()))
            .collect(),
        slow_sync_time: (monitor.jetstream()).and_then(|it| {
            it.context().latencies.slow_sync.get().map(|time| super::blocks::nanos(*time))
        }),
        disk_full: monitor.jetstream().is_some() && ctx.hub.env.space().is_full(),
        backup: monitor.jetstream().and_then(|it| Backup::of(it.context())),
        tls_cert_not_after: settings
            .tls
            .as_ref()
            .and_then(|tls| tls.accepts().not_after())
            .map(Seconds),
        traffic,
    }
}

/// An operator's claims as they are in its JWT.
fn operator_claims(operator: &TrustedOperator) -> Option<Box<RawValue>> {
    RawValue::from_string(claims::document(&operator.jwt)?).ok()
}

impl DiskWaits {
    fn of(stats: &GateStats) -> Self {
        Self {
            waiters: stats.waiting,
            waits: stats.waits,
            wait_time: nanos(stats.waited),
            max_wait_time: nanos(stats.longest),
        }
    }
}

impl Identity {
    fn of(info: &Info, options: &Options) -> Self {
        Self {
            server_id: info.server_id.clone(),
            server_name: info.server_name.clone(),
            version: info.version.clone(),
            proto: info.proto,
            git_commit: info.git_commit.clone(),
            go: info.go.clone(),
            host: info.host.clone(),
            port: info.port,
            auth_required: info.auth_required,
            tls_required: info.tls_required,
            tls_verify: info.tls_verify,
            tls_ocsp_peer_verify: super::blocks::checks_peers(&options.tls),
            ip: info.ip.clone(),
            connect_urls: info.connect_urls.clone(),
            ws_connect_urls: info.ws_connect_urls.clone(),
        }
    }
}

impl Limits {
    fn of(options: &Options) -> Self {
        Self {
            max_connections: options.max_conn,
            max_subscriptions: options.max_subs,
            ping_interval: nanos(options.ping_interval),
            ping_max: options.max_pings_out,
            http_host: options.http_host.clone(),
            http_port: options.http_port,
            http_base_path: options.http_base_path.clone(),
            https_port: options.https_port,
            auth_timeout: options.auth_timeout.as_secs_f64(),
            max_control_line: options.max_control_line,
            max_payload: options.max_payload,
            max_pending: options.max_pending,
        }
    }
}

impl Process {
    fn of(monitor: &Monitor) -> Self {
        let resources = Resources::of(&monitor.ctx.hub.env);
        let age = monitor.clock().now().since(monitor.start);
        Self {
            start: Time(monitor.start_wall_ns),
            now: monitor.now(),
            uptime: uptime(i64::try_from(age.as_nanos()).unwrap_or(i64::MAX)),
            mem: resources.memory,
            cores: resources.cores,
            gomaxprocs: monitor.planned_cores,
            gomemlimit: go_memory_limit(&monitor.ctx.hub.env).unwrap_or_default(),
            cpu: monitor.usage.cpu_percent(),
        }
    }
}

impl Traffic {
    fn of(monitor: &Monitor) -> Self {
        let (registry, stats) = (&monitor.ctx.registry, &monitor.ctx.hub.stats);
        let of_servers = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        // The counters are not read atomically, so subtotals may be slightly newer than totals.
        let (in_msgs, in_bytes) =
            (stats.in_msgs.load(Ordering::Relaxed), stats.in_bytes.load(Ordering::Relaxed));
        let (out_msgs, out_bytes) =
            (stats.out_msgs.load(Ordering::Relaxed), stats.out_bytes.load(Ordering::Relaxed));
        Self {
            connections: registry.num_open(),
            total_connections: registry.total(),
            routes: monitor.ctx.routes.as_ref().map_or(0, |routes| routes.registered().len()),
            remotes: monitor.ctx.routes.as_ref().map_or(0, |routes| routes.num_servers()),
            leafnodes: monitor.ctx.leafs.as_ref().map_or(0, |leafs| leafs.num_joined()),
            in_msgs,
            in_bytes,
            in_client_msgs: in_msgs.saturating_sub(of_servers(&stats.of_servers.in_msgs)),
            in_client_bytes: in_bytes.saturating_sub(of_servers(&stats.of_servers.in_bytes)),
            out_msgs,
            out_bytes,
            out_client_msgs: out_msgs.saturating_sub(of_servers(&stats.of_servers.out_msgs)),
            out_client_bytes: out_bytes.saturating_sub(of_servers(&stats.of_servers.out_bytes)),
            slow_consumers: stats.slow_consumers.all.load(Ordering::Relaxed),
            stale_connections: stats.stale_connections.all.load(Ordering::Relaxed),
            stalled_clients: stats.stalls.load(Ordering::Relaxed),
        }
    }
}
