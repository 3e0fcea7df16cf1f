//! The files in `examples/monitoring`, and the list in `docs/monitoring.md`.

use super::scrape::Scrape;
use super::sites::{Links, add_consumer, cluster_with_backlog};
use nats_testkit::s3::{Mode, Store};
use nats_testkit::{Server, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

const ALERTS: &str = include_str!("../../examples/monitoring/alerts.yml");
const ALERT_TESTS: &str = include_str!("../../examples/monitoring/alerts_test.yml");
const DASHBOARD: &str = include_str!("../../examples/monitoring/dashboard.json");
const MANUAL: &str = include_str!("../../docs/monitoring.md");

/// Runs promtool, which must succeed. Without it, the test is skipped.
pub fn promtool(arguments: [&str; 2], file: &Path) {
    match Command::new("promtool").args(arguments).arg(file).output() {
        Err(e) if e.kind() == ErrorKind::NotFound => {
            nats_testkit::skips::skip("no promtool on the PATH")
        }
        ran => {
            let ran = ran.unwrap();
            let said = [ran.stdout, ran.stderr].concat();
            assert!(ran.status.success(), "{}", String::from_utf8_lossy(&said));
        }
    }
}

/// The names of our metrics in a text.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("nats_") || word.starts_with("process_")).collect()
}

#[test]
fn every_alert_fires_when_it_should() {
    for alert in ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(ALERT_TESTS.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test");
    }
    let tests = nats_testkit::root().join("examples/monitoring/alerts_test.yml");
    promtool(["test", "rules"], &tests);
}

#[test]
fn prometheus_parses_the_dashboards_queries() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let rule = |(at, target): (usize, &Value)| {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        json!({"record": format!("query{at}"), "expr": query})
    };
    let rules: Vec<_> = targets.enumerate().map(rule).collect();
    assert!(!rules.is_empty());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json!({"groups": [{"name": "all", "rules": rules}]}).to_string())
        .unwrap();
    promtool(["check", "rules"], file.path());
}

#[test]
fn the_examples_and_the_manual_name_what_servers_expose() {
    let (cluster, mut client) = cluster_with_backlog();
    add_consumer(&mut client, "P", json!({"pause_until": "2200-01-01T00:00:00Z"}));
    let extensions = json!({"ext.dead_letter": "term", "ext.max_ack_pending_per_subject": "1"});
    add_consumer(&mut client, "E", json!({"metadata": extensions}));
    client.api_ok("STREAM.CREATE.R", &json!({"name": "R", "metadata": {"ext.rate.msgs": "9"}}));
    client.api_ok("STREAM.CREATE.M", &json!({"name": "M", "mirror": {"name": "S"}}));
    client.request("s.a", "NATS/1.0\r\nNats-Rollup: all\r\n\r\n", "");
    let target = Store::start();
    target.set_mode(Mode::Denies);
    let backs_up = Server::start(&crate::backups::config(&target, ""));
    backs_up.client("a").api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let site = Links::start();
    let _device = site.device("device");
    let named: BTreeSet<_> = [ALERTS, DASHBOARD].into_iter().flat_map(metrics_in).collect();
    let exposed = eventually("every metric of the examples is exposed", || {
        let servers = cluster.iter().chain([&site.hub, &site.leaf, &backs_up]);
        let scrapes: Vec<_> = servers.map(|server| Scrape::of(server, "consumers=true")).collect();
        let exposed: BTreeSet<_> =
            scrapes.iter().flat_map(Scrape::names).map(String::from).collect();
        let missing: Vec<_> = named.iter().filter(|name| !exposed.contains(**name)).collect();
        println!("missing: {missing:?}");
        missing.is_empty().then_some(exposed)
    });
    let documented = metrics_in(MANUAL);
    for name in &exposed {
        let ends = ["_bucket", "_sum", "_count"];
        let family = ends.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        // The manual lists the figures of connections once, under the names of routes.
        let of_routes = family.replace("_gateway_", "_route_").replace("_leafnode_", "_route_");
        assert!(documented.contains(family) || documented.contains(&*of_routes), "{name}");
    }
}
