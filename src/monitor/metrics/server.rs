//! The process, the server, its accounts and MQTT in `/metrics`.

use super::assets::Assets;
use super::seconds;
use super::text::{Labels, Rows, Text};
use crate::auth::tokens::Reason;
use crate::base::host::Resources;
use crate::base::sorted::SortedMap;
use crate::config::listener::ListenerKind;
use crate::conn::TlsBlock;
use crate::monitor::Monitor;
use crate::monitor::process;
use crate::tls::expiry_in_file;
use std::num::NonZeroU64;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The streams that hold the state of MQTT, and the gauges that show their sizes.
const MQTT_STREAMS: [(&str, &str, &str); 3] = [
    ("$MQTT_sess", "nats_mqtt_sessions", "Stored MQTT sessions."),
    ("$MQTT_rmsgs", "nats_mqtt_retained_messages", "Retained messages."),
    ("$MQTT_msgs", "nats_mqtt_queued_messages", "QoS 1 and 2 messages that a session lacks."),
];

pub fn write(monitor: &Monitor, assets: Option<&Assets>, text: &mut Text) {
    process(monitor, text);
    server(monitor, text);
    traffic(monitor, text);
    accounts(monitor, text);
    if monitor.ctx.mqtt_port.get().is_some() || monitor.ctx.websocket.get().is_some() {
        mqtt_clients(monitor, text);
    }
    assets.into_iter().for_each(|assets| mqtt_state(assets, text));
}

/// Writes the standard Prometheus `process_*` metrics.
fn process(monitor: &Monitor, text: &mut Text) {
    let env = &monitor.ctx.hub.env;
    let started = seconds(monitor.start_wall_ns);
    text.gauge("process_start_time_seconds", "When the server started.", started);
    text.counter("process_cpu_seconds_total", "Processor time used.", process::cpu_seconds(env));
    text.gauge("process_resident_memory_bytes", "Memory in use.", Resources::of(env).memory);
}

fn server(monitor: &Monitor, text: &mut Text) {
    let (ctx, settings) = (&monitor.ctx, monitor.ctx.settings.load());
    let info = ctx.info.load();
    let labels = Labels::new(&[
        ("server_id", &info.server_id),
        ("server_name", &info.server_name),
        ("version", &info.version),
        ("release", env!("CARGO_PKG_VERSION")),
    ]);
    let help = "Always 1. The labels describe the server.";
    text.table(&[(labels, ())]).gauge("nats_server_info", help, |()| true);
    let help = "When the configuration was loaded.";
    text.gauge("nats_server_config_load_time_seconds", help, seconds(settings.loaded_ns));
    certificates(monitor, text);
    token_issuers(monitor, text);
    text.gauge("nats_server_connections", "Connected clients.", ctx.registry.num_open());
    let max = settings.options.max_conn.max(0);
    text.gauge("nats_server_max_connections", "Most clients that may be connected.", max);
    let accepted = ctx.registry.total();
    text.counter("nats_server_accepted_connections_total", "Connections accepted.", accepted);
    let subscriptions = ctx.accounts.subscriptions();
    text.gauge("nats_server_subscriptions", "Subscriptions.", subscriptions);
}

/// When the certificates of listeners and of connections to other servers expire.
fn certificates(monitor: &Monitor, text: &mut Text) {
    let (ctx, options) = (&monitor.ctx, monitor.ctx.settings.load().options.clone());
    let (mut rows, mut unused): (Rows<i64>, Rows<i64>) = Default::default();
    for TlsBlock { listener, remote, certificates } in ctx.tls_blocks() {
        let mut add = |labels: &[(&str, &str)]| {
            rows.extend(
                certificates.accepts().first_expiry().map(|end| (Labels::new(labels), end)),
            );
            unused.push((Labels::new(labels), certificates.has_problem().into()));
        };
        match &remote {
            Some(remote) => add(&[("listener", "gateway_remote"), ("remote", remote)]),
            None if options.listener(listener).port != 0 => add(&[("listener", listener.name())]),
            None => {}
        }
        if listener == ListenerKind::Client && options.https_port != 0 {
            add(&[("listener", "monitoring")]);
        }
    }
    // Remotes may share a name, and a series must not repeat.
    let mut remotes = SortedMap::<&str, i64>::new();
    for remote in options.leafnode.remotes.iter().filter(|remote| !remote.disabled) {
        // Each attempt to connect reads the files again.
        if let Some(end) = remote.tls.as_ref().and_then(|block| expiry_in_file(&ctx.hub.env, block))
        {
            let first =
                remotes.entry(remote.urls.first().map_or("", |url| &url.host)).or_insert(end);
            *first = end.min(*first);
        }
    }
    for (remote, end) in &remotes {
        rows.push((Labels::new(&[("listener", "leafnode_remote"), ("remote", remote)]), *end));
    }
    let help = "Whether changed TLS files of a listener or a remote cannot be used.";
    text.table(&unused).gauge("nats_server_certificate_renewal_failing", help, |it| *it);
    let help = "When the first certificate of a listener or a remote expires.";
    text.table(&rows).gauge("nats_server_certificate_expiry_time_seconds", help, |end| *end);
}

fn token_issuers(monitor: &Monitor, text: &mut Text) {
    let (all, now) = (monitor.ctx.issuers.all(), monitor.ctx.hub.env.clock().now());
    let rows: Rows<_> =
        all.iter().map(|it| (Labels::new(&[("issuer", &it.options.name)]), it)).collect();
    let mut t = text.table(&rows);
    t.counter("nats_server_token_logins_total", "Logins by a token.", |it| &it.counts.admitted);
    let help = "How long ago an issuer's keys were fetched.";
    t.gauge("nats_server_token_keys_age_seconds", help, |it| Some(now.since(it.known().fetched?)));
    let help = "Whether the last fetch of an issuer's keys has failed.";
    t.gauge("nats_server_token_issuer_failing", help, |it| it.known().problem.is_some());
    let mut refused = Rows::new();
    for (labels, issuer) in &rows {
        let reasons = Reason::ALL.map(|reason| labels.with(&[("reason", reason.name())]));
        refused.extend(reasons.into_iter().zip(&issuer.counts.rejected));
    }
    let help = "Tokens that were not accepted.";
    text.table(&refused).counter("nats_server_token_refusals_total", help, |count| *count);
}

fn traffic(monitor: &Monitor, text: &mut Text) {
    let stats = &monitor.ctx.hub.stats;
    for (name, help, counter) in [
        ("nats_server_received_messages_total", "Messages received.", &stats.in_msgs),
        ("nats_server_received_bytes_total", "Payload bytes received.", &stats.in_bytes),
        ("nats_server_sent_messages_total", "Messages sent.", &stats.out_msgs),
        ("nats_server_sent_bytes_total", "Payload bytes sent.", &stats.out_bytes),
        (
            "nats_server_slow_consumers_total",
            "Connections that read too slowly.",
            &stats.slow_consumers.all,
        ),
        (
            "nats_server_stale_connections_total",
            "Connections that stopped answering.",
            &stats.stale_connections.all,
        ),
    ] {
        text.counter(name, help, counter);
    }
    let help = "How often a publisher waited for a slow subscriber.";
    text.counter("nats_server_publisher_stalls_total", help, stats.stalls.load(Ordering::Relaxed));
}

fn accounts(monitor: &Monitor, text: &mut Text) {
    let accounts = monitor.accounts("").into_iter();
    let rows: Rows<_> = accounts.map(|a| (Labels::new(&[("account", &a.name)]), a)).collect();
    let mut t = text.table(&rows);
    t.gauge("nats_account_connections", "An account's clients.", |a| &a.stats.clients);
    t.gauge("nats_account_subscriptions", "Its subscriptions.", |a| a.sublist.len());
    t.counter("nats_account_received_messages_total", "Messages received.", |a| &a.stats.in_msgs);
    t.counter("nats_account_received_bytes_total", "Bytes received.", |a| &a.stats.in_bytes);
    t.counter("nats_account_sent_messages_total", "Messages sent.", |a| &a.stats.out_msgs);
    t.counter("nats_account_sent_bytes_total", "Bytes sent.", |a| &a.stats.out_bytes);
    let help = "An account's clients that read too slowly.";
    t.counter("nats_account_slow_consumers_total", help, |a| &a.stats.slow_consumers);
    let help = "How long rate limits have paused an account's connections, in sum.";
    t.counter("nats_account_publish_paused_seconds_total", help, |a| {
        Duration::from_nanos(a.stats.paused_ns.load(Ordering::Relaxed))
    });
    let help = "Messages per second that an account may publish on this server.";
    t.gauge("nats_account_max_publish_rate_messages", help, |a| {
        a.limits().publish_rate?.msgs_per_second()
    });
    let help = "Bytes per second that an account may publish on this server.";
    t.gauge("nats_account_max_publish_rate_bytes", help, |a| {
        a.limits().publish_rate?.bytes.map(NonZeroU64::get)
    });
}

fn mqtt_clients(monitor: &Monitor, text: &mut Text) {
    let mqtt = monitor.ctx.registry.mqtt_totals();
    text.gauge("nats_mqtt_connections", "Connected MQTT clients.", mqtt.open);
    for (name, help, count) in [
        ("nats_mqtt_accepted_connections_total", "MQTT connections accepted.", mqtt.accepted),
        ("nats_mqtt_received_messages_total", "Messages from MQTT clients.", mqtt.in_msgs),
        ("nats_mqtt_received_bytes_total", "Bytes of those messages.", mqtt.in_bytes),
        ("nats_mqtt_sent_messages_total", "Messages to MQTT clients.", mqtt.out_msgs),
        ("nats_mqtt_sent_bytes_total", "Bytes of those messages.", mqtt.out_bytes),
    ] {
        text.counter(name, help, count);
    }
    let refused = monitor.ctx.hub.stats.mqtt_refused.load(Ordering::Relaxed);
    let help = "Messages from or for MQTT clients that a stream has refused.";
    text.counter("nats_mqtt_refused_messages_total", help, refused);
}

/// Only the leader of each stream reports, so that a sum over the servers is right.
fn mqtt_state(assets: &Assets, text: &mut Text) {
    for (stream, name, help) in MQTT_STREAMS {
        let led = assets.streams().filter(|(_, s)| s.leads && s.stream.name == stream);
        let rows: Rows<_> = led.map(|(of, s)| (Labels::new(&[("account", of)]), s)).collect();
        text.table(&rows).gauge(name, help, |s| s.state.messages);
    }
}
