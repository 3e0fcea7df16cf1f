//! `/metrics` of server processes, and the alert rules and the dashboard in `examples/monitoring`.

mod examples;
mod exporter;
mod figures;
mod latencies;
pub mod refusals;
pub mod scrape;
mod sites;
