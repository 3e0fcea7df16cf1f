//! Requests for consumers that leave something out, ask for the same again or for what does not go
//! together.

use super::client::{Js, MS, SECOND, merge, start};
use crate::Cx;
use crate::cases::server::deployments::{Deployment, Topology};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    cluster pedantic_clients_are_told => ["TestJetStreamConsumerPedanticMode"],
    cluster groups_need_a_policy => ["TestJetStreamConsumerWithPriorityGroups"],
    cluster with_and_without_a_change => ["TestJetStreamConsumerStreamUpdate"],
    cluster files_or_memory_for_good => ["TestJetStreamConsumerUpdateRejectsStorageChange"],
}

/// The number of an answer's error, 0 if there is none.
fn code(answer: &Value) -> u64 {
    answer["error"]["err_code"].as_u64().unwrap_or(0)
}

async fn pedantic_clients_are_told(cx: Cx) {
    crate::exercises!("js_errors", "400|10157");
    for topology in [Topology::Single, Topology::R3] {
        let limits = [
            json!({"inactive_threshold": 60 * SECOND, "max_ack_pending": 100}),
            json!({"inactive_threshold": 60 * SECOND}),
            json!({"max_ack_pending": 100}),
        ];
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        for (number, limits) in limits.into_iter().enumerate() {
            let name = format!("LIMITS{number}");
            site.create(&name, json!({"consumer_limits": limits})).await;
            defaults_are_refused(&mut js, &name, json!({})).await;
        }
        site.create("PLAIN", json!({"subjects": ["PLAIN"]})).await;
        let backoff = json!({"backoff": [SECOND, 60 * SECOND], "max_deliver": 3});
        defaults_are_refused(&mut js, "PLAIN", backoff).await;
        drop(site);
        let site =
            Deployment::start_with(&cx, topology, "limits: {max_request_batch: 250}", "").await;
        let mut js = Js::connect(site.server()).await;
        site.create("PLAIN", json!({"subjects": ["PLAIN"]})).await;
        defaults_are_refused(&mut js, "PLAIN", json!({})).await;
    }
}

/// What the server fills in for others is an error for a pedantic client.
async fn defaults_are_refused(js: &mut Js, stream: &str, more: Value) {
    let mut config = json!({"durable_name": "C", "ack_policy": "explicit", "max_deliver": -1});
    merge(&mut config, more);
    for (pedantic, expected) in [(true, 10157), (false, 0)] {
        let request = json!({"stream_name": stream, "config": config, "pedantic": pedantic});
        let answer = js.api(&format!("CONSUMER.CREATE.{stream}.C"), request).await;
        assert_eq!(code(&answer), expected, "{stream}: {answer}");
        let text = answer["error"]["description"].as_str().unwrap_or("pedantic mode: ");
        assert!(text.starts_with("pedantic mode: "), "{text}");
    }
}

async fn groups_need_a_policy(cx: Cx) {
    crate::exercises!("js_errors", "400|10159", "400|10161", "400|10178", "400|10196", "400|10197");
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        site.create("TEST", json!({"subjects": ["foo.>", "bar", "baz"]})).await;
        for (groups, policy, to, expected) in [
            (json!(["A"]), "pinned_client", "", 0),
            (json!(["A"]), "overflow", "", 0),
            (Value::Null, "pinned_client", "", 10159),
            (Value::Null, "overflow", "", 10159),
            (json!([""]), "pinned_client", "", 10161),
            (json!([""]), "overflow", "", 10161),
            (json!([]), "none", "", 10197),
            (json!(["A"]), "none", "", 10196),
            (json!(["A"]), "overflow", "subject", 10178),
        ] {
            let name = if expected == 0 { policy } else { "REFUSED" };
            let request = json!({"stream_name": "TEST", "action": "create", "config": {
                "durable_name": name, "filter_subject": "foo.>", "ack_policy": "explicit",
                "priority_groups": groups, "priority_policy": policy, "deliver_subject": to,
                "priority_timeout": 10 * SECOND,
            }});
            let answer = js.api(&format!("CONSUMER.DURABLE.CREATE.TEST.{name}"), request).await;
            assert_eq!(code(&answer), expected, "{groups} {policy}: {answer}");
        }
    }
}

async fn with_and_without_a_change(cx: Cx) {
    for topology in [Topology::Single, Topology::R1, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        let stream = json!({"duplicate_window": 60 * SECOND});
        site.create("foo", stream.clone()).await;
        let consumer = json!({"ack_wait": 500 * MS});
        site.consumer("foo", "dur1", consumer.clone()).await;
        for description in [json!(null), json!("changed")] {
            let mut config = json!({
                "name": "foo", "subjects": ["foo"], "retention": "limits", "storage": "file",
                "num_replicas": site.replicas, "description": description,
            });
            merge(&mut config, stream.clone());
            let updated = js.ok("STREAM.UPDATE.foo", config).await;
            assert_eq!(updated["config"]["description"], description);
            let mut config = json!({
                "durable_name": "dur1", "ack_policy": "explicit", "description": description,
            });
            merge(&mut config, consumer.clone());
            let request = json!({"stream_name": "foo", "config": config, "action": "update"});
            let updated = js.ok("CONSUMER.CREATE.foo.dur1", request).await;
            assert_eq!(updated["config"]["description"], description);
        }
    }
}

async fn files_or_memory_for_good(cx: Cx) {
    for topology in [Topology::Single, Topology::R1, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        site.create("TEST", json!({"subjects": ["TEST"]})).await;
        for in_memory in [false, true] {
            let name = format!("DUR-{in_memory}");
            site.consumer("TEST", &name, json!({"mem_storage": in_memory})).await;
            let config = json!({
                "durable_name": name, "ack_policy": "explicit", "mem_storage": !in_memory,
            });
            let request = json!({"stream_name": "TEST", "config": config, "action": "update"});
            let answer = js.api(&format!("CONSUMER.CREATE.TEST.{name}"), request).await;
            let text = "storage type can not be updated";
            let error = json!({"code": 500, "err_code": 10012, "description": text});
            assert_eq!(answer["error"], error);
            let config = &js.info("TEST", &name).await["config"];
            assert_eq!(config["mem_storage"].as_bool().unwrap_or(false), in_memory);
        }
    }
}
