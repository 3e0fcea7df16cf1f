//! The exporter's metrics of `/varz`, `/subsz`, `/routez` and `/healthz`. It names them after the
//! fields of these documents, whose size does not depend on the server's load.

use super::{Exporter, HELP, is_name};
use crate::base::sorted::SortedMap;
use crate::monitor::metrics::text::{Labels, Text, Value};
use crate::monitor::{healthz, subsz, varz};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value as Json, json};

/// Numbers that the exporter leaves out.
const LEFT_OUT: [&str; 8] = [
    "leaf",
    "cluster_tls_timeout",
    "cluster_cluster_port",
    "cluster_auth_timeout",
    "gateway_port",
    "gateway_auth_timeout",
    "gateway_tls_timeout",
    "gateway_connect_retries",
];
/// Fields whose text becomes the label `value`.
const TEXTS: [&str; 6] = ["server_id", "server_name", "version", "domain", "leader", "name"];
/// Fields whose time becomes milliseconds since the Unix epoch.
const TIMES: [&str; 2] = ["start", "config_load_time"];

/// One series for each name.
type Fields = SortedMap<String, (Labels, Value)>;

impl Exporter<'_> {
    pub(super) fn documents(&self, text: &mut Text) {
        let ctx = &self.monitor.ctx;
        self.document("varz", &varz::varz(self.monitor), text);
        self.document("subsz", &subsz::summary(self.monitor, &self.monitor.accounts("")), text);
        let info = ctx.info.load();
        let routez = json!({
            "server_id": info.server_id,
            "server_name": info.server_name,
            "num_routes": ctx.routes.as_ref().map_or(0, |routes| routes.registered().len()),
        });
        self.document("routez", &routez, text);
    }

    fn document(&self, endpoint: &str, document: &impl Serialize, text: &mut Text) {
        let mut fields = Fields::new();
        self.flatten("", &serde_json::to_value(document).unwrap_or_default(), &mut fields);
        let prefix = self.prefix(endpoint);
        for (name, row) in fields {
            text.prefixed(&prefix, &[row]).gauge(&name, HELP, |value| *value);
        }
    }

    /// Adds the fields of an object, whose own name is `path`.
    fn flatten(&self, path: &str, object: &Json, fields: &mut Fields) {
        for (key, field) in object.as_object().into_iter().flatten() {
            let words = path.split('_').chain(key.split(['_', '/']));
            let name = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_");
            if LEFT_OUT.contains(&&*name) || !is_name(&name) {
                continue;
            }
            let row = match field {
                Json::Number(number) => (self.server.clone(), number.as_f64().into()),
                Json::String(time) if TIMES.contains(&&**key) => {
                    let ms = time.parse().ok().map(Timestamp::as_millisecond);
                    (self.server.clone(), ms.into())
                }
                Json::String(text) if TEXTS.contains(&&**key) => {
                    (self.server.with(&[("value", text)]), true.into())
                }
                _ => {
                    self.flatten(&name, field, fields);
                    continue;
                }
            };
            fields.insert(name, row);
        }
    }

    pub(super) fn health(&self, text: &mut Text) {
        for (endpoint, depth) in [
            ("healthz", healthz::Depth::Streams),
            ("healthz_js_enabled_only", healthz::Depth::Enabled),
            ("healthz_js_server_only", healthz::Depth::Server),
        ] {
            let (prefix, status) = (self.prefix(endpoint), healthz::status(self.monitor, depth));
            let plain = [(self.server.clone(), status)];
            text.prefixed(&prefix, &plain).gauge("status", HELP, |status| *status != "ok");
            let named = [(self.server.with(&[("value", status)]), status)];
            text.prefixed(&prefix, &named).gauge("status_value", HELP, |status| *status == "ok");
        }
    }
}
