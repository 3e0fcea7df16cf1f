//! `/metrics`: figures for Prometheus, in its text format. `docs/monitoring.md` lists them. Names and
//! labels stay as they are, since dashboards and alerts depend on them.
//!
//! ```text
//! text.rs       the format
//! assets.rs     reads streams and consumers, once for all families
//! server.rs     the process, the server, its accounts, MQTT
//! links.rs      routes, gateways and leaf nodes
//! jetstream.rs  JetStream, its streams and consumers
//! raft.rs       Raft groups
//! exporter/     the names and labels of prometheus-nats-exporter
//! ```

mod assets;
mod exporter;
mod jetstream;
mod links;
mod raft;
mod server;
mod text;

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use assets::Assets;
use exporter::Exporter;
use text::Text;

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let exporter = Exporter::asked_for(monitor, query)?;
    let consumers = match query.text("consumers") {
        // The exporter's dashboards show consumers.
        "" => exporter.is_some(),
        _ => query.bool("consumers")?,
    };
    monitor.count("/metrics");
    let assets = monitor.jetstream().map(|jetstream| Assets::read(jetstream, consumers));
    let mut text = Text::default();
    server::write(monitor, assets.as_ref(), &mut text);
    links::write(monitor, &mut text);
    text.gauge("nats_jetstream_enabled", "1 if JetStream is on.", assets.is_some());
    if let Some(assets) = &assets {
        jetstream::write(assets, &mut text);
        raft::write(assets, &mut text);
    }
    if let Some(exporter) = exporter {
        exporter.write(assets.as_ref(), &mut text);
    }
    Ok(Reply::metrics(text.into_body()))
}

/// Converts nanoseconds to seconds, Prometheus' unit of time.
fn seconds(nanos: i64) -> f64 {
    nanos as f64 / 1e9
}
