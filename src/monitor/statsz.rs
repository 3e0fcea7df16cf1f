//! `STATSZ`: server statistics for system account requests and events. It has no HTTP endpoint.

use super::Monitor;
use super::jetstream::{Config, Limits, Stats};
use super::json::{Time, float};
use super::meta_cluster::MetaCluster;
use super::varz::ByPeer;
use crate::base::container::go_memory_limit;
use crate::base::host::Resources;
use crate::base::json::is_zero;
use crate::conn::Context;
use crate::conn::peer::Link;
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Serialize)]
pub struct Statsz {
    start: Time,
    mem: u64,
    cores: usize,
    #[serde(serialize_with = "float")]
    cpu: f64,
    connections: usize,
    total_connections: u64,
    active_accounts: usize,
    subscriptions: usize,
    sent: Traffic,
    sent_to_clients: Traffic,
    received: Traffic,
    received_from_clients: Traffic,
    slow_consumers: u64,
    #[serde(skip_serializing_if = "ByPeer::is_empty")]
    slow_consumer_stats: ByPeer,
    #[serde(skip_serializing_if = "is_zero")]
    stale_connections: u64,
    #[serde(skip_serializing_if = "ByPeer::is_empty")]
    stale_connection_stats: ByPeer,
    #[serde(skip_serializing_if = "is_zero")]
    stalled_clients: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<Route>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gateways: Vec<Gateway>,
    active_servers: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    jetstream: Option<JetStream>,
    gomaxprocs: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    gomemlimit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Traffic {
    msgs: u64,
    bytes: u64,
}

/// The traffic of a route.
#[derive(Debug, Serialize)]
struct Route {
    rid: u64,
    name: String,
    sent: Traffic,
    received: Traffic,
    pending: usize,
}

impl Route {
    fn new(of: Link) -> Self {
        Self {
            rid: of.id,
            name: of.name,
            sent: Traffic { msgs: of.activity.out_msgs, bytes: of.activity.out_bytes },
            received: Traffic { msgs: of.activity.in_msgs, bytes: of.activity.in_bytes },
            pending: of.activity.pending,
        }
    }
}

/// The outbound and inbound gateway connections for one remote cluster.
#[derive(Debug, Serialize)]
struct Gateway {
    gwid: u64,
    name: String,
    sent: Traffic,
    received: Traffic,
    inbound_connections: usize,
}

#[derive(Debug, Serialize)]
struct JetStream {
    config: Config,
    stats: Stats,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<MetaCluster>,
    limits: Limits,
}

impl Gateway {
    fn all(ctx: &Context) -> Vec<Self> {
        let Some(gateways) = &ctx.gateways else { return Vec::new() };
        let inbound: Vec<_> = gateways.inbound().iter().filter_map(|one| one.figures()).collect();
        let outbound = gateways.outbound().into_iter().filter_map(|one| one.figures());
        let of = |one: Link| {
            let from = || inbound.iter().filter(|other| other.name == one.name);
            Self {
                gwid: one.id,
                sent: Traffic { msgs: one.activity.out_msgs, bytes: one.activity.out_bytes },
                received: Traffic {
                    msgs: from().map(|other| other.activity.in_msgs).sum(),
                    bytes: from().map(|other| other.activity.in_bytes).sum(),
                },
                inbound_connections: from().count(),
                name: one.name,
            }
        };
        outbound.map(of).collect()
    }
}

impl Statsz {
    /// Snapshots the server's statistics.
    pub fn of(monitor: &Monitor, other_servers: usize) -> Self {
        let ctx = &monitor.ctx;
        let stats = &ctx.hub.stats;
        let traffic = |msgs: &AtomicU64, bytes: &AtomicU64| Traffic {
            msgs: msgs.load(Ordering::Relaxed),
            bytes: bytes.load(Ordering::Relaxed),
        };
        let sent = traffic(&stats.out_msgs, &stats.out_bytes);
        let received = traffic(&stats.in_msgs, &stats.in_bytes);
        let of_servers = &stats.of_servers;
        let of_clients = |all: Traffic, others: Traffic| Traffic {
            msgs: all.msgs.saturating_sub(others.msgs),
            bytes: all.bytes.saturating_sub(others.bytes),
        };
        let sent_to_servers = traffic(&of_servers.out_msgs, &of_servers.out_bytes);
        let received_from_servers = traffic(&of_servers.in_msgs, &of_servers.in_bytes);
        let routes = ctx.routes.iter().flat_map(|routes| routes.registered());
        let routes = routes.filter_map(|route| route.figures()).map(Route::new);
        let resources = Resources::of(&ctx.hub.env);
        let slow = ByPeer::of(&stats.slow_consumers);
        let stale = ByPeer::of(&stats.stale_connections);
        Self {
            start: Time(monitor.start_wall_ns),
            mem: resources.memory,
            cores: resources.cores,
            cpu: monitor.usage.cpu_percent(),
            connections: ctx.registry.num_open(),
            total_connections: ctx.registry.total(),
            active_accounts: ctx.accounts.active(),
            subscriptions: ctx.accounts.subscriptions(),
            sent,
            sent_to_clients: of_clients(sent, sent_to_servers),
            received,
            received_from_clients: of_clients(received, received_from_servers),
            slow_consumers: stats.slow_consumers.all.load(Ordering::Relaxed),
            slow_consumer_stats: slow,
            stale_connections: stats.stale_connections.all.load(Ordering::Relaxed),
            stale_connection_stats: stale,
            stalled_clients: stats.stalls.load(Ordering::Relaxed),
            routes: routes.collect(),
            gateways: Gateway::all(ctx),
            active_servers: 1 + other_servers,
            jetstream: monitor.jetstream().map(|jetstream| {
                let ctx = jetstream.context();
                JetStream {
                    config: Config::of(ctx).without_dir(),
                    stats: Stats::of(&jetstream),
                    meta: MetaCluster::for_statsz(&jetstream),
                    limits: Limits::of(&ctx.options.load().limits),
                }
            }),
            gomaxprocs: monitor.planned_cores,
            gomemlimit: go_memory_limit(&monitor.ctx.hub.env).unwrap_or_default(),
        }
    }
}
