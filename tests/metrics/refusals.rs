//! Each error of a publish shows in a metric, and raises the shipped alert.

use super::examples::promtool;
use super::scrape::Scrape;
use nats_testkit::{Server, root};
use serde_json::{Value, json};
use std::time::SystemTime;

const CONFIG: &str = "jetstream { store_dir: '<store>', max_memory_store: 64KB }
    accounts {
        A { jetstream: on, users: [{user: a, password: a}] }
        B { jetstream: { max_file: 1KB }, users: [{user: b, password: b}] }
    }";

/// Has promtool compare the alerts that a scrape raises within a few minutes with the `expected` labels.
pub fn assert_alerts(scrape: &Scrape, expected: &[String]) {
    // Its clock begins at 0.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let input = scrape.series().filter(|(series, _)| !series.contains("duration")).map(
        |(series, value)| {
            let value =
                if series.contains("_time_seconds") { (value - now).max(0.0) } else { *value };
            json!({"series": series, "values": format!("{value}x4")})
        },
    );
    let samples =
        expected.iter().map(|labels| json!({"labels": format!("{{{labels}}}"), "value": 1}));
    let test = json!({
        "interval": "1m",
        "input_series": Vec::from_iter(input),
        "promql_expr_test": [{
            "expr": r#"count by (alertname, stream, cause) (ALERTS{alertstate="firing"})"#,
            "eval_time": "3m",
            "exp_samples": Vec::from_iter(samples),
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = root().join("examples/monitoring/alerts.yml");
    std::fs::write(&file, json!({"rule_files": [rules], "tests": [test]}).to_string()).unwrap();
    promtool(["test", "rules"], file.path());
}

#[test]
fn each_cause_is_counted_and_all_but_conditions_raise_an_alert() {
    let server = Server::start(CONFIG);
    let mut expected = Vec::new();
    let cases = [
        ("stream_limit", "a", json!({"max_msgs": 1, "discard": "new"}), "", 1),
        ("stream_limit", "a", json!({"max_bytes": 100}), "", 200),
        ("too_large", "a", json!({"max_msg_size": 10}), "", 20),
        ("account_limit", "b", json!({}), "", 2000),
        ("server_limit", "a", json!({"storage": "memory"}), "", 70_000),
        ("overload", "a", json!({"metadata": {"ext.rate.msgs": "1"}}), "", 1),
        ("invalid", "a", json!({}), "Nats-Rollup: all", 1),
        ("invalid", "a", json!({}), "Nats-TTL: 1m", 1),
        ("invalid", "a", json!({}), "Nats-Expected-Stream: OTHER", 1),
        ("invalid", "a", json!({}), "Nats-Batch-Id: 1", 1),
        ("condition", "a", json!({}), "Nats-Expected-Last-Sequence: 9", 1),
        ("condition", "a", json!({}), "Nats-Expected-Last-Msg-Id: 9", 1),
    ];
    for (at, (cause, user, mut config, header, len)) in cases.into_iter().enumerate() {
        let (mut client, name) = (server.client(user), format!("S{at}"));
        config["name"] = json!(name);
        client.api_ok(&format!("STREAM.CREATE.{name}"), &config);
        let headers =
            if header.is_empty() { String::new() } else { format!("NATS/1.0\r\n{header}\r\n\r\n") };
        let errors =
            (0..50).map(|_| client.request(&name, &headers, vec![0; len]).json()["error"].take());
        let error = { errors }.find(Value::is_object).expect(&name);
        // One that nobody waits for counts, too.
        client.publish(&name, "", &headers, vec![0; len]);
        let told =
            client.api_ok(&format!("STREAM.INFO.{name}"), &Value::Null)["refused"][0].clone();
        let labels = format!(r#"stream="{name}",cause="{cause}""#);
        let counted = Scrape::of(&server, "").one("nats_stream_refused_messages_total", &labels);
        assert!(counted == 2.0 || cause == "overload", "{counted} for {labels}");
        if cause == "condition" {
            assert!(told.is_null(), "{told}");
        } else {
            assert_eq!([&told["cause"], &told["error"]], [&json!(cause), &error]);
            expected.push(format!(r#"alertname="NatsMessagesRefused",{labels}"#));
        }
    }
    assert_alerts(&Scrape::of(&server, ""), &expected);
}
