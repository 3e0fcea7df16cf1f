//! The names and labels of prometheus-nats-exporter, for the dashboards and alerts written for it.
//!
//! Types and units are the exporter's too: nearly everything is a gauge. Its names begin with a
//! prefix and the endpoint that it reads, as in `gnatsd_varz_cpu`.

mod connections;
mod documents;
mod jetstream;

use super::assets::Assets;
use super::text::{Labels, Text};
use crate::monitor::Monitor;
use crate::monitor::query::Query;
use crate::monitor::reply::Refusal;

/// The help text of every family.
const HELP: &str = "As in prometheus-nats-exporter.";
/// The longest prefix. Every line repeats it.
const PREFIX_MAX: usize = 32;

/// A request for the exporter's metrics.
pub struct Exporter<'a> {
    monitor: &'a Monitor,
    /// The prefixes of the server's metrics, and of JetStream's.
    core_prefix: &'a str,
    jetstream_prefix: &'a str,
    /// The label `server_id`, which every series has.
    server: Labels,
    with_health: bool,
}

impl<'a> Exporter<'a> {
    /// Reads the parameters; `None` without `exporter=true`.
    pub fn asked_for(monitor: &'a Monitor, query: &'a Query) -> Result<Option<Self>, Refusal> {
        if !query.bool("exporter")? {
            let mut options = ["prefix", "server_id", "healthz"].into_iter();
            return match options.find(|name| !query.text(name).is_empty()) {
                Some(name) => Err(Refusal(format!("'{name}' needs 'exporter=true'"))),
                None => Ok(None),
            };
        }
        let (core_prefix, jetstream_prefix) = match query.text("prefix") {
            "" => ("gnatsd", "jetstream"),
            prefix if is_name(prefix) && prefix.len() <= PREFIX_MAX => (prefix, prefix),
            _ => {
                return Err(Refusal(format!(
                    "'prefix' takes up to {PREFIX_MAX} letters, digits and underscores, and no digit first"
                )));
            }
        };
        let info = monitor.ctx.info.load();
        let server = match query.text("server_id") {
            "" | "id" => Labels::new(&[("server_id", &info.server_id)]),
            "name" => Labels::new(&[("server_id", &info.server_name)]),
            _ => return Err(Refusal("'server_id' is either 'id' or 'name'".to_owned())),
        };
        let with_health = query.bool("healthz")?;
        Ok(Some(Self { monitor, core_prefix, jetstream_prefix, server, with_health }))
    }

    pub fn write(&self, assets: Option<&Assets>, text: &mut Text) {
        self.documents(text);
        if self.with_health {
            self.health(text);
        }
        self.clients(text);
        self.accounts(text);
        self.gateways(text);
        self.leafs(text);
        self.jetstream(assets, text);
    }

    /// What the names of an endpoint's metrics begin with.
    fn prefix(&self, endpoint: &str) -> String {
        format!("{}_{endpoint}_", self.core_prefix)
    }
}

/// Whether Prometheus takes this as the name of a metric.
fn is_name(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
