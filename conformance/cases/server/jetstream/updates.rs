//! Changes of a running stream.

use super::stream_configs::{error, made, refusal, update_refusal};
use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire of_everything => ["TestJetStreamUpdateStream"],
    wire keep_when_it_was_made => ["TestJetStreamFileStreamCreatedTimePreservedAfterRestartAndUpdate"],
    wire to_more_replicas => ["TestJetStreamStreamUpdateReplicasNotSupported"],
    wire that_seal => ["TestJetStreamRecoverSealedAfterServerRestart"],
    wire while_others_ask => ["TestJetStreamStreamConfigConcurrentReadWrite", "TestJetStreamStreamSubjectsOverlapDataRace"],
    wire that_can_not_be_taken_back => [],
    wire of_limits_that_consumers_exceed => [],
    wire of_what_there_is_not => [],
    better that_republish_nowhere => "republish-nowhere",
}

const HOUR: u64 = 3_600_000_000_000;

async fn of_everything(cx: Cx) {
    crate::exercises!("gap_areas", "4.8");
    crate::exercises!("js_api", "$JS.API.STREAM.UPDATE.*");
    for (storage, other) in [("file", "memory"), ("memory", "file")] {
        let mut server = cx.server(ON).await;
        let mut js = Js::new(&server).await;
        let base = json!({"name": "foo", "max_age": HOUR, "storage": storage});
        let with = |field: &str, value: Value| {
            let mut config = base.clone();
            config[field] = value;
            config
        };
        made(&mut js, base.clone()).await;
        for (field, value, text) in [
            ("storage", json!(other), "stream configuration update can not change storage type"),
            ("num_replicas", json!(10), "maximum replicas is 5"),
            (
                "retention",
                json!("workqueue"),
                "stream configuration update can not change retention policy to/from workqueue",
            ),
        ] {
            let text = format!("10052 {text}");
            assert_eq!(update_refusal(&mut js, with(field, value)).await, text);
        }
        let answer = js.try_ask("STREAM.UPDATE.foo", with("name", json!("bar"))).await;
        let text = "10056 stream name in subject does not match request";
        assert_eq!(error(&answer).as_deref(), Some(text));
        for _ in 0..100 {
            js.publish("foo", "", "0123456789").await;
        }
        let bytes = js.state("foo").await["bytes"].as_u64().expect("a number");
        for (field, value, left) in
            [("max_msgs", 200, 100), ("max_msgs", 50, 50), ("max_bytes", bytes / 4, 25)]
        {
            let answer = js.ask("STREAM.UPDATE.foo", with(field, json!(value))).await;
            assert_eq!(answer["config"][field], value);
            let state = &answer["state"];
            assert_eq!((&state["messages"], &state["last_seq"]), (&json!(left), &json!(100)));
            assert_eq!(state["bytes"], bytes * left / 100);
        }
        js.ask("STREAM.UPDATE.foo", with("subjects", json!(["foo", "bar"]))).await;
        js.publish("foo", "", "").await;
        assert_eq!(js.publish("bar", "", "").await, "{\"stream\":\"foo\",\"seq\":102}");
        js.ask("STREAM.UPDATE.foo", with("subjects", json!(["baz"]))).await;
        assert_eq!(js.publish("foo", "", "").await, "", "nobody subscribes");
        assert_eq!(js.publish("bar", "", "").await, "", "nobody subscribes");
        assert_eq!(js.publish("baz", "", "").await, "{\"stream\":\"foo\",\"seq\":103}");
        let last = json!({
            "name": "foo", "subjects": ["foo", "bar"], "max_msgs": 2222, "max_bytes": 3_333_333,
            "max_age": 22 * HOUR, "storage": storage,
        });
        let config = js.ask("STREAM.UPDATE.foo", last).await["config"].take();
        server.stop().await;
        if storage == "file" {
            let server = cx.server(ON).await;
            let mut js = Js::new(&server).await;
            let answer = js.ask("STREAM.INFO.foo", Value::Null).await;
            assert_eq!(answer["config"], config);
            assert_eq!(js.publish("bar", "", "").await, "{\"stream\":\"foo\",\"seq\":104}");
            js.ask("STREAM.DELETE.foo", Value::Null).await;
        }
    }
}

async fn keep_when_it_was_made(cx: Cx) {
    let mut server = cx.server(ON).await;
    let made = Js::new(&server).await.ask("STREAM.CREATE.S", json!({"name": "S"})).await;
    for max_msgs in [1, 2] {
        server.stop().await;
        server = cx.server(ON).await;
        let mut js = Js::new(&server).await;
        assert_eq!(js.ask("STREAM.INFO.S", Value::Null).await["created"], made["created"]);
        let config = json!({"name": "S", "max_msgs": max_msgs});
        let updated = js.ask("STREAM.UPDATE.S", config).await;
        assert_eq!(updated["created"], made["created"]);
        assert_eq!(updated["did_create"], Value::Null);
    }
}

async fn to_more_replicas(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config =
        |replicas: i64| json!({"name": "S", "subjects": ["foo"], "num_replicas": replicas});
    let text = "10074 replicas > 1 not supported in non-clustered mode";
    assert_eq!(refusal(&mut js, config(3)).await, text);
    assert_eq!(made(&mut js, config(1)).await["num_replicas"], 1);
    assert_eq!(update_refusal(&mut js, config(3)).await, text);
    let config = json!({"name": "S", "subjects": ["foo", "bar"]});
    let answer = js.ask("STREAM.UPDATE.S", config).await;
    assert_eq!(answer["config"]["num_replicas"], 1);
    assert_eq!(answer["config"]["subjects"], json!(["foo", "bar"]));
}

async fn that_seal(cx: Cx) {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let text = "10052 stream configuration for create can not be sealed";
    assert_eq!(refusal(&mut js, json!({"name": "foo", "sealed": true})).await, text);
    made(&mut js, json!({"name": "foo", "max_age": HOUR, "allow_rollup_hdrs": true})).await;
    for _ in 0..100 {
        js.publish("foo", "", "OK").await;
    }
    let sealed = json!({"name": "foo", "sealed": true, "max_age": HOUR, "allow_rollup_hdrs": true});
    let config = js.ask("STREAM.UPDATE.foo", sealed).await["config"].take();
    for (field, value) in [
        ("sealed", json!(true)),
        ("max_age", json!(0)),
        ("discard", json!("new")),
        ("deny_delete", json!(true)),
        ("deny_purge", json!(true)),
        ("allow_rollup_hdrs", json!(false)),
    ] {
        assert_eq!(config[field], value, "{field}");
    }
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.extent("foo").await, [100, 1, 100]);
    let text = "10052 stream configuration update can not unseal a sealed stream";
    assert_eq!(update_refusal(&mut js, json!({"name": "foo"})).await, text);
}

async fn while_others_ask(cx: Cx) {
    const COUNT: u64 = 200;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let mut other = Js::apart(&server, "_OTHER").await;
    let config =
        |at: u64| json!({"name": "S", "subjects": [format!("a.{at}")], "max_bytes": 1024 + at});
    js.create("S", config(0)).await;
    for at in 1..=COUNT {
        js.send("$JS.API.STREAM.UPDATE.S", "_R.update", "", &config(at).to_string()).await;
    }
    for _ in 0..20 {
        for subject in ["INFO", "STREAM.NAMES", "STREAM.LIST", "STREAM.INFO.S", "STREAM.PURGE.S"] {
            other.ask(subject, Value::Null).await;
        }
        other.create("T", json!({"subjects": ["b.>"]})).await;
        other.ask("STREAM.DELETE.T", Value::Null).await;
    }
    for at in 1..=COUNT {
        let answer = js.answer_to("_R.update").await.payload;
        let answer: Value = serde_json::from_str(&answer).expect("JSON");
        assert_eq!(answer["error"], Value::Null);
        // Upstream may answer with what another request has made of it.
        if !cx.on_upstream() {
            assert_eq!(answer["config"]["subjects"], json!([format!("a.{at}")]));
        }
    }
    if !cx.on_upstream() {
        assert_eq!(other.ask("INFO", Value::Null).await["reserved_storage"], 1024 + COUNT);
    }
}

async fn that_can_not_be_taken_back(cx: Cx) {
    crate::exercises!(
        "js_api_fields",
        "StreamConfigRequest|deny_delete",
        "StreamConfigRequest|deny_purge"
    );
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (field, text) in [("deny_delete", "deny message deletes"), ("deny_purge", "deny purge")] {
        made(&mut js, json!({"name": "S", field: true})).await;
        let text = format!("10052 stream configuration update can not cancel {text}");
        assert_eq!(update_refusal(&mut js, json!({"name": "S"})).await, text);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn of_limits_that_consumers_exceed(cx: Cx) {
    crate::exercises!("js_errors", "500|10069", "400|10153");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    made(&mut js, json!({"name": "S"})).await;
    let consumer = json!({"durable_name": "C", "ack_policy": "explicit", "max_ack_pending": 100});
    let request = json!({"stream_name": "S", "config": consumer});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    let config = |limits: Value| json!({"name": "S", "consumer_limits": limits});
    let text = "10069 change to limits violates consumers: C";
    assert_eq!(update_refusal(&mut js, config(json!({"max_ack_pending": 99}))).await, text);
    let limits = json!({"max_ack_pending": 100, "inactive_threshold": 60_000_000_000_u64});
    let answer = js.ask("STREAM.UPDATE.S", config(limits.clone())).await;
    assert_eq!(answer["config"]["consumer_limits"], limits);
    // Who asks for nothing gets what is allowed; who asks for more gets nothing.
    for (config, text) in [
        (
            json!({"durable_name": "D", "max_ack_pending": 101}),
            "10121 consumer max ack pending exceeds system limit of 100",
        ),
        (
            json!({"durable_name": "D", "inactive_threshold": 60_000_000_001_u64}),
            "10153 consumer inactive threshold exceeds system limit of 1m0s",
        ),
    ] {
        let request = json!({"stream_name": "S", "config": config});
        let answer = js.try_ask("CONSUMER.DURABLE.CREATE.S.D", request).await;
        assert_eq!(error(&answer).as_deref(), Some(text));
    }
    let request = json!({"stream_name": "S", "config": {"durable_name": "D"}});
    let answer = js.ask("CONSUMER.DURABLE.CREATE.S.D", request).await;
    assert_eq!(answer["config"]["max_ack_pending"], 100);
    assert_eq!(answer["config"]["inactive_threshold"], 60_000_000_000_u64);
}

async fn of_what_there_is_not(cx: Cx) {
    crate::exercises!("js_errors", "404|10059");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(update_refusal(&mut js, json!({"name": "S"})).await, "10059 stream not found");
}

async fn that_republish_nowhere(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config = |max_msgs: u64| json!({"name": "S", "max_msgs": max_msgs, "republish": {"src": "", "dest": ""}});
    made(&mut js, config(100)).await;
    let answer = js.ask("STREAM.UPDATE.S", config(101)).await;
    let dest = answer["config"]["republish"]["dest"].clone();
    js.publish("S", "", "once").await;
    if cx.on_upstream() {
        // Every message comes back to the stream, and goes out again.
        assert_eq!(dest, ">");
        eventually(PATIENCE, async || js.extent("S").await[2] > 10).await;
        return;
    }
    assert_eq!(dest, "");
    js.publish("S", "", "twice").await;
    assert_eq!(js.extent("S").await, [2, 1, 2]);
}
