//! `/metrics`: figures for Prometheus, in its text format. `docs/monitoring.md` lists them. Names and
//! labels stay as they are, since dashboards and alerts depend on them.

mod jetstream;
mod text;

use super::Monitor;
use super::process::{self, Resources};
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::broker::Account;
use crate::broker::hub::ServerStats;
use crate::tls::ServerTls;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use text::Kind::{Counter, Gauge};
use text::{Kind, Text};

/// A family with one sample for each `T`: name, kind, help and value.
type Family<T> = (&'static str, Kind, &'static str, fn(&T) -> u64);

const TRAFFIC: [Family<ServerStats>; 7] = [
    ("nats_server_received_messages_total", Counter, "Messages from clients.", |s| {
        load(&s.in_msgs)
    }),
    ("nats_server_received_bytes_total", Counter, "Payload bytes from clients.", |s| {
        load(&s.in_bytes)
    }),
    ("nats_server_sent_messages_total", Counter, "Messages to clients.", |s| load(&s.out_msgs)),
    ("nats_server_sent_bytes_total", Counter, "Payload bytes to clients.", |s| load(&s.out_bytes)),
    ("nats_server_slow_consumers_total", Counter, "Connections that read too slowly.", |s| {
        load(&s.slow_consumers.all)
    }),
    ("nats_server_stale_connections_total", Counter, "Connections that stopped answering.", |s| {
        load(&s.stale_connections.all)
    }),
    (
        "nats_server_publisher_stalls_total",
        Counter,
        "How often a publisher waited for a slow subscriber.",
        |s| load_signed(&s.stalls),
    ),
];

const ACCOUNTS: [Family<Account>; 7] = [
    ("nats_account_connections", Gauge, "Clients connected to an account.", |a| {
        load(&a.stats.clients)
    }),
    ("nats_account_subscriptions", Gauge, "Subscriptions of an account.", |a| {
        a.sublist.len() as u64
    }),
    ("nats_account_received_messages_total", Counter, "Messages from an account's clients.", |a| {
        load(&a.stats.in_msgs)
    }),
    (
        "nats_account_received_bytes_total",
        Counter,
        "Payload bytes from an account's clients.",
        |a| load(&a.stats.in_bytes),
    ),
    ("nats_account_sent_messages_total", Counter, "Messages to an account's clients.", |a| {
        load(&a.stats.out_msgs)
    }),
    ("nats_account_sent_bytes_total", Counter, "Payload bytes to an account's clients.", |a| {
        load(&a.stats.out_bytes)
    }),
    (
        "nats_account_slow_consumers_total",
        Counter,
        "An account's clients that read too slowly.",
        |a| load(&a.stats.slow_consumers),
    ),
];

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let consumers = query.bool("consumers")?;
    monitor.count("/metrics");
    let mut text = Text::default();
    process(monitor, &mut text);
    server(monitor, &mut text);
    for (name, kind, help, value) in TRAFFIC {
        text.one(name, kind, help, value(&monitor.ctx.hub.stats));
    }
    let accounts = monitor.accounts("");
    for (name, kind, help, value) in ACCOUNTS {
        text.family(name, kind, help);
        for account in &accounts {
            text.sample(name, &[("account", &account.name)], value(account));
        }
    }
    jetstream::write(monitor.jetstream().as_deref(), consumers, &mut text);
    Ok(Reply::metrics(text.into_bytes()))
}

/// Writes the standard Prometheus `process_*` metrics.
fn process(monitor: &Monitor, text: &mut Text) {
    let env = &monitor.ctx.hub.env;
    let started = seconds(monitor.start_wall_ns);
    text.one("process_start_time_seconds", Gauge, "When the server started.", started);
    if let Some(used) = process::cpu_seconds(env) {
        text.one("process_cpu_seconds_total", Counter, "Processor time used.", used);
    }
    let memory = Resources::of(env).memory;
    text.one("process_resident_memory_bytes", Gauge, "Memory in use.", memory);
}

fn server(monitor: &Monitor, text: &mut Text) {
    let (ctx, settings) = (&monitor.ctx, monitor.ctx.settings.load());
    let info = ctx.info.load();
    let labels = [
        ("server_id", info.server_id.as_str()),
        ("server_name", &info.server_name),
        ("version", &info.version),
    ];
    text.family("nats_server_info", Gauge, "Always 1. The labels describe the server.");
    text.sample("nats_server_info", &labels, 1);
    let loaded = seconds(settings.loaded_ns);
    let help = "When the configuration was loaded.";
    text.one("nats_server_config_load_time_seconds", Gauge, help, loaded);
    if let Some(end) = settings.tls.as_ref().and_then(ServerTls::not_after) {
        let help = "When the server's certificate expires.";
        text.one("nats_server_certificate_expiry_time_seconds", Gauge, help, end);
    }
    let connections = ctx.registry.num_open();
    text.one("nats_server_connections", Gauge, "Connected clients.", connections);
    let max = settings.options.max_conn;
    let help = "Most clients that may be connected.";
    text.one("nats_server_max_connections", Gauge, help, max.max(0));
    let accepted = ctx.registry.total();
    let help = "Connections accepted.";
    text.one("nats_server_accepted_connections_total", Counter, help, accepted);
    let subscriptions: usize = ctx.accounts.all().iter().map(|a| a.sublist.len()).sum();
    text.one("nats_server_subscriptions", Gauge, "Subscriptions.", subscriptions);
}

/// Converts nanoseconds to seconds, Prometheus' unit of time.
fn seconds(nanos: i64) -> f64 {
    nanos as f64 / 1e9
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn load_signed(counter: &AtomicI64) -> u64 {
    u64::try_from(counter.load(Ordering::Relaxed)).unwrap_or(0)
}
