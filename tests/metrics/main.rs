//! `/metrics` of server processes, and the alert rules and the dashboard in `examples/monitoring`.

// The tests stand outside the server: they drive processes, files and sockets of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

#[path = "../guards/kit/mod.rs"]
mod kit;
#[allow(dead_code)]
#[path = "../guards/mqtt/client.rs"]
mod mqtt;
#[path = "../skips/mod.rs"]
mod skips;

mod examples;
mod exporter;
mod figures;
mod latencies;
mod scrape;
mod sites;
