//! Consumers that are left alone, and what survives the server.

use super::client::{Js, MS, SECOND, numbers, payloads, start};
use crate::Cx;
use crate::kit::{PATIENCE, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire a_state_survives => ["TestJetStreamConsumerMaxDeliveryAndServerRestart", "TestJetStreamConsumerSurvivesRestart", "TestJetStreamConsumerUpdateSurvival"],
    wire positions_survive => ["TestJetStreamConsumerDeliverNewNotConsumingBeforeRestart", "TestJetStreamConsumerDeliverNewMaxRedeliveriesAndServerRestart"],
    wire a_deleted_one_stays_deleted => ["TestJetStreamConsumerDeleteAndServerRestart"],
    wire one_that_is_not_durable_survives_too => ["TestJetStreamConsumerEphemeralRecoveryAfterServerRestart"],
    wire nobody_uses_it => ["TestJetStreamConsumerNotInactiveDuringAckWait", "TestJetStreamConsumerInternalClientLeak"],
    wire as_long_as_its_backoff_says => ["TestJetStreamConsumerNotInactiveDuringAckWaitBackoff"],
    not_applicable "TestJetStreamConsumerFailedRecoverStateDoesNotLeakInternalClients" => "counts the internal clients that Go's server makes for each consumer, which here has none",
    better what_was_confirmed => "confirmed-acks",
}

const CONFIG: &str = "jetstream: {store_dir: \"{dir}/js\"}";

async fn restart(cx: &Cx, mut server: Server, signal: Signal) -> (Server, Js) {
    server.signal(signal);
    server.ended().await;
    let server = cx.server(CONFIG).await;
    let js = Js::connect(&server).await;
    (server, js)
}

async fn a_state_survives(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("MYS", &["orders"], json!({})).await;
    let config = json!({"ack_wait": 60 * SECOND, "max_ack_pending": 22, "max_deliver": 3});
    js.consumer("MYS", "TO", config).await;
    js.publish("orders", &["1", "2", "3", "4"]).await;
    let msgs = js.fetch("MYS", "TO", 3).await;
    js.ack(&msgs[1], "").await;
    js.ack(&msgs[0], "-NAK").await;
    assert_eq!(numbers(&js.fetch("MYS", "TO", 1).await[0])[0], 2);
    let before = js.info("MYS", "TO").await;
    let (_server, mut js) = restart(&cx, server, Signal::TERM).await;
    let after = js.info("MYS", "TO").await;
    for field in ["created", "config", "num_ack_pending", "num_redelivered", "num_pending"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    for at in ["/delivered/stream_seq", "/delivered/consumer_seq", "/ack_floor/stream_seq"] {
        assert_eq!(after.pointer(at), before.pointer(at), "{at}");
    }
    let msg = js.fetch("MYS", "TO", 1).await.remove(0);
    assert_eq!((msg.payload.as_str(), numbers(&msg)), ("4", [1, 4, 5, 0]));
}

async fn positions_survive(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["old"; 3]).await;
    js.consumer("TEST", "dur", json!({"deliver_subject": "d", "deliver_policy": "new"})).await;
    js.publish("foo", &["new"; 5]).await;
    assert_eq!(js.info("TEST", "dur").await["num_pending"], 5);
    let (_server, mut js) = restart(&cx, server, Signal::TERM).await;
    assert_eq!(js.info("TEST", "dur").await["num_pending"], 5);
    js.raw.send("SUB d d\r\n").await;
    assert_eq!(payloads(&js.msgs(5).await), ["new"; 5]);
}

async fn a_deleted_one_stays_deleted(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("MYQ", &["MYQ"], json!({})).await;
    js.consumer("MYQ", "WQ", json!({})).await;
    js.consumer("MYQ", "STAYS", json!({})).await;
    js.ok("CONSUMER.DELETE.MYQ.WQ", Value::Null).await;
    let (_server, mut js) = restart(&cx, server, Signal::TERM).await;
    assert_eq!(js.api("CONSUMER.INFO.MYQ.WQ", Value::Null).await["error"]["err_code"], 10014);
    js.info("MYQ", "STAYS").await;
}

async fn one_that_is_not_durable_survives_too(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("MYS", &["MYS"], json!({})).await;
    let config = json!({"ack_policy": "explicit", "deliver_policy": "all"});
    let request = json!({"stream_name": "MYS", "config": config});
    let made = js.ok("CONSUMER.CREATE.MYS", request).await;
    let name = made["name"].as_str().unwrap();
    assert_eq!(name.len(), 8);
    js.publish("MYS", &["1", "2"]).await;
    let msg = js.fetch("MYS", name, 1).await.remove(0);
    js.ack(&msg, "").await;
    let (_server, mut js) = restart(&cx, server, Signal::TERM).await;
    assert_eq!(js.fetch("MYS", name, 1).await[0].payload, "2");
    assert!(js.info("MYS", name).await["config"]["durable_name"].is_null());
}

async fn nobody_uses_it(cx: Cx) {
    crate::exercises!("gap_areas", "3.8");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["x"]).await;
    js.raw.send("SUB d d\r\n").await;
    let idle = json!({"inactive_threshold": 300 * MS, "ack_wait": 60 * SECOND});
    for name in ["WORKS", "IDLE"] {
        js.consumer("TEST", name, idle.clone()).await;
    }
    let mut push = idle.clone();
    super::client::merge(&mut push, json!({"deliver_subject": "d", "ack_policy": "none"}));
    push["ack_wait"] = Value::Null;
    js.consumer("TEST", "PUSH", push).await;
    js.msg().await;
    let msg = js.fetch("TEST", "WORKS", 1).await.remove(0);
    let there = async |js: &mut Js, name: &str| {
        js.api(&format!("CONSUMER.INFO.TEST.{name}"), Value::Null).await["error"].is_null()
    };
    eventually(PATIENCE, async || !there(&mut js, "IDLE").await).await;
    js.nothing(1000).await;
    // Somebody is at work on a message of one, and somebody listens to the other.
    assert!(there(&mut js, "WORKS").await && there(&mut js, "PUSH").await);
    js.ack(&msg, "").await;
    js.raw.send("UNSUB d\r\n").await;
    for name in ["WORKS", "PUSH"] {
        eventually(PATIENCE, async || !there(&mut js, name).await).await;
    }
}

/// It stays while somebody may still acknowledge a message, which is longer at every delivery.
async fn as_long_as_its_backoff_says(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.>"], json!({})).await;
    js.publish("foo.skip", &["x"; 5]).await;
    js.publish("foo.match", &["x"]).await;
    // Up to a second is added to the threshold.
    let config = json!({
        "filter_subject": "foo.match", "inactive_threshold": 100 * MS, "max_deliver": 3,
        "backoff": [1600 * MS, 3200 * MS],
    });
    js.consumer("TEST", "C", config).await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    js.nothing(1300).await;
    js.info("TEST", "C").await;
    js.ack(&msg, "-NAK").await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    js.nothing(2850).await;
    js.info("TEST", "C").await;
    js.ack(&msg, "").await;
    eventually(PATIENCE, async || {
        js.api("CONSUMER.INFO.TEST.C", Value::Null).await["error"]["err_code"] == 10014
    })
    .await;
}

async fn what_was_confirmed(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"ack_wait": 60 * SECOND})).await;
    js.publish("foo", &["x"; 200]).await;
    let mut lost = 0;
    for round in 1..=10 {
        for msg in js.fetch("TEST", "C", 5).await {
            js.ack(&msg, "").await;
        }
        (server, js) = restart(&cx, server, Signal::KILL).await;
        let floor = js.info("TEST", "C").await["ack_floor"]["stream_seq"].as_u64().unwrap();
        lost += u64::from(floor < round * 5);
        if cx.on_upstream() && lost > 0 {
            return;
        }
    }
    assert_eq!(lost, 0);
    assert!(!cx.on_upstream(), "upstream forgot nothing");
}
