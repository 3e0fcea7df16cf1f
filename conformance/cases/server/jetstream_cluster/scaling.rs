//! More and fewer copies of streams and consumers.

use super::cluster::{ELECTION, cluster};
use super::js::{Js, SECOND, consumer, followers_of, is_current, leader_of, stream, take};
use super::meddling::consumer_copy;
use crate::Cx;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster streams => ["TestJetStreamClusterStreamReplicaUpdates": "one copy, three, five, three, one: the leader stays, and all copies have all messages", "TestJetStreamClusterStreamCatchupInteriorNilMsgs": "empty messages are copied, too", "server/jetstream_cluster_1_test.go::TestJetStreamClusterStreamUpscalePeersAfterDownscale": "five copies again after three", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerReplicasAfterScale": "each consumer keeps its own number of copies, and its state"],
    cluster streams_with_listeners => ["TestJetStreamClusterStreamAndConsumerScaleUpAndDown", "server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerScaleUp"],
    cluster consumers => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterScaleConsumer": "one copy, three, one, as many as the stream: no message is lost or comes twice", "TestJetStreamClusterConsumerOverrides": "a consumer has fewer copies than its stream, but not more", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerReplicasAfterScaleMoveConsumer": "a consumer moves to the server that keeps the stream, with its state", "server/jetstream_cluster_3_test.go::TestJetStreamClusterCreateConsumerWithReplicaOneGetsResponse": "making one with one copy is answered"],
    cluster consumers_follow_their_stream => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerAutoScaleWithStream", "server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerScaleOnRetentionChange"],
}

/// Changes how many copies a stream has, and waits until all are there.
pub(super) async fn scale(js: &Js, name: &str, replicas: u8, config: Value) -> Value {
    js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, replicas, config)).await;
    js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
        is_current(info) && followers_of(info).len() + 1 == usize::from(replicas)
    })
    .await
}

/// Waits until a consumer has so many copies.
pub(super) async fn copies(js: &Js, stream: &str, name: &str, replicas: usize) -> Value {
    js.await_answer(&format!("CONSUMER.INFO.{stream}.{name}"), |info| {
        is_current(info) && followers_of(info).len() + 1 == replicas
    })
    .await
}

async fn streams(cx: Cx) {
    let cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    let config = json!({"subjects": ["foo"]});
    let home = leader_of(&js.stream("TEST", 1, config.clone()).await);
    for _ in 0..10 {
        js.publish("foo", "").await;
        js.publish_many("foo", 99).await;
    }
    js.consumer("TEST", "own", json!({"num_replicas": 1})).await;
    js.consumer("TEST", "inherits", json!({})).await;
    let ephemeral =
        json!({"name": "brief", "ack_policy": "explicit", "inactive_threshold": 600 * SECOND});
    js.ask("CONSUMER.CREATE.TEST.brief", json!({"stream_name": "TEST", "config": ephemeral})).await;
    let messages = js.fetch("TEST", "own", 20).await;
    js.ack_all(&messages[..10]).await;
    for replicas in [3, 5, 3, 5, 1] {
        let info = scale(&js, "TEST", replicas, config.clone()).await;
        assert_eq!(leader_of(&info), home);
        let state = cluster.same("TEST", replicas.into()).await;
        assert_eq!((&state["messages"], &state["last_seq"]), (&json!(1000), &json!(1000)));
        copies(&js, "TEST", "inherits", replicas.into()).await;
        assert_eq!(copies(&js, "TEST", "brief", 1).await["config"]["num_replicas"], 0);
        let info = copies(&js, "TEST", "own", 1).await;
        assert_eq!(info["delivered"]["stream_seq"], 20);
        assert_eq!(info["ack_floor"]["stream_seq"], 10);
        // The cluster's own group, and those of the stream and the consumer that follows it.
        let groups = if replicas == 1 { 1 } else { 3 };
        eventually(ELECTION, async || {
            cluster.server(home).json("/jsz").await["ha_assets"] == groups
        })
        .await;
    }
}

async fn streams_with_listeners(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"subjects": ["foo"]});
    js.stream("TEST", 3, config.clone()).await;
    let mut sub = js.subscribe("to").await;
    js.consumer("TEST", "cat", json!({"deliver_subject": "to"})).await;
    let old = js.stream_leader("TEST").await;
    js.ask("STREAM.LEADER.STEPDOWN.TEST", Value::Null).await;
    let leader = js.stream_leader_without("TEST", old).await;
    for replicas in [3, 1, 2, 3] {
        let info = scale(&js, "TEST", replicas, config.clone()).await;
        assert_eq!(leader_of(&info), leader);
        copies(&js, "TEST", "cat", replicas.into()).await;
        js.publish_many("foo", 10).await;
        take(&mut sub, 10).await;
    }
    let state = cluster.same("TEST", 3).await;
    let number = |field: &str| state[field].as_u64().unwrap();
    assert_eq!((number("messages"), number("first_seq"), number("last_seq")), (40, 1, 40));
}

async fn consumers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"subjects": ["foo"]});
    js.stream("TEST", 3, config.clone()).await;
    js.publish_many("foo", 100).await;
    let too_many =
        json!({"stream_name": "TEST", "config": consumer("d", json!({"num_replicas": 5}))});
    let refused = js.try_ask("CONSUMER.DURABLE.CREATE.TEST.d", too_many).await;
    assert_eq!(refused["error"]["err_code"], 10126);
    let made = js.consumer("TEST", "d", json!({})).await;
    assert_eq!((&made["config"]["num_replicas"], followers_of(&made).len()), (&json!(0), 2));
    for (seq, (replicas, expected)) in (1..).zip([(0, 3), (1, 1), (3, 3), (1, 1), (0, 3), (1, 1)]) {
        js.consumer("TEST", "d", json!({"num_replicas": replicas})).await;
        let info = copies(&js, "TEST", "d", expected).await;
        assert_eq!(info["ack_floor"]["stream_seq"], seq - 1);
        let messages = js.fetch("TEST", "d", 1).await;
        assert_eq!(super::js::sequences(&messages), [seq]);
        js.ack_all(&messages).await;
    }
    // A consumer may keep its state in memory although its stream is in files.
    js.consumer("TEST", "m", json!({"mem_storage": true, "num_replicas": 3})).await;
    for at in 0..3 {
        eventually(ELECTION, async || !consumer_copy(&cluster, at, "TEST", "m").await.is_null())
            .await;
        assert!(!cluster.store(at).join("$G/streams/TEST/obs/m").exists());
    }
    js.await_answer("STREAM.INFO.TEST", |info| info["state"]["consumer_count"] == 2).await;
    js.ask("CONSUMER.DELETE.TEST.m", Value::Null).await;
    js.await_answer("STREAM.INFO.TEST", |info| info["state"]["consumer_count"] == 1).await;

    // The only copy is not where the stream's last one will be.
    let home = leader_of(&js.consumer_info("TEST", "d").await);
    if js.stream_leader("TEST").await == home {
        js.ask("STREAM.LEADER.STEPDOWN.TEST", Value::Null).await;
        js.stream_leader_without("TEST", home).await;
        js.stream_leader("TEST").await;
    }
    let info = scale(&js, "TEST", 1, config).await;
    let moved = js
        .await_answer("CONSUMER.INFO.TEST.d", |moved| {
            moved["cluster"]["leader"] == info["cluster"]["leader"]
        })
        .await;
    assert_eq!(moved["ack_floor"]["stream_seq"], 6);
    let messages = js.fetch("TEST", "d", 1).await;
    assert_eq!(super::js::sequences(&messages), [7]);
}

async fn consumers_follow_their_stream(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 1, json!({})).await;
    js.consumer("TEST", "durable", json!({})).await;
    let config = json!({"name": "ephemeral", "ack_policy": "explicit", "inactive_threshold": 60_000_000_000_u64});
    let request = json!({"stream_name": "TEST", "config": config});
    js.ask("CONSUMER.CREATE.TEST.ephemeral", request).await;
    for replicas in [2, 3, 2, 1, 3] {
        scale(&js, "TEST", replicas, json!({})).await;
        copies(&js, "TEST", "durable", replicas.into()).await;
        assert!(followers_of(&js.consumer_info("TEST", "ephemeral").await).is_empty());
    }
    // Who keeps messages for consumers has a copy of each of them.
    for (retention, expected) in [("interest", 3), ("limits", 1), ("interest", 3)] {
        scale(&js, "TEST", 3, json!({"retention": retention})).await;
        copies(&js, "TEST", "ephemeral", expected).await;
        copies(&js, "TEST", "durable", 3).await;
    }
}
