//! Backups of streams, made and restored on a cluster.

use super::cluster::{Cluster, cluster, cluster_with};
use super::js::{Js, MS, next, payloads, sequences, stream, with};
use super::kinds::alone;
use super::replicas::hand_lead;
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster with_consumers => ["TestJetStreamClusterUserSnapshotAndRestore"],
    cluster with_another_configuration => ["TestJetStreamClusterUserSnapshotAndRestoreConfigChanges"],
    cluster the_meta_leader_dies_during_a_restore => [],
    cluster into_a_cluster_and_a_single_server => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterSnapshotAndRestoreWithHealthz", "server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamRestoreNameMismatch"],
}

/// A backup, and the configuration and state that came with it.
pub(crate) struct Backup {
    chunks: Vec<bytes::Bytes>,
    description: Value,
}

pub(crate) async fn backup(js: &Js, name: &str) -> Backup {
    let inbox = js.client.new_inbox();
    let mut sub = js.subscribe(&inbox).await;
    let request = json!({"deliver_subject": inbox, "chunk_size": 1024});
    let answer = js.ask(&format!("STREAM.SNAPSHOT.{name}"), request).await;
    let mut chunks = Vec::new();
    loop {
        let chunk = next(&mut sub).await;
        if chunk.payload.is_empty() {
            break;
        }
        if let Some(reply) = chunk.reply {
            js.client.publish(reply, "".into()).await.unwrap();
        }
        chunks.push(chunk.payload);
    }
    Backup { chunks, description: json!({"config": answer["config"], "state": answer["state"]}) }
}

/// Restores a stream, and waits for its leader.
pub(crate) async fn restore(js: &Js, name: &str, backup: &Backup, config: Value) -> Value {
    let answer = send_archive(js, name, backup, config).await;
    js.stream_leader(name).await;
    answer
}

/// Restores a stream; the answer to the last chunk.
pub(crate) async fn send_archive(js: &Js, name: &str, backup: &Backup, config: Value) -> Value {
    let mut request = backup.description.clone();
    request["config"] = with(request["config"].take(), config);
    let answer = js.ask(&format!("STREAM.RESTORE.{name}"), request).await;
    let to = answer["deliver_subject"].as_str().unwrap().to_owned();
    for chunk in &backup.chunks {
        // The interest in the chunks may come after the answer.
        eventually(PATIENCE, async || js.client.request(to.clone(), chunk.clone()).await.is_ok())
            .await;
    }
    let answer = js.client.request(to, "".into()).await.unwrap();
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
    assert!(answer["error"].is_null(), "{answer}");
    answer
}

/// Waits until the copies agree, and returns how many messages they have.
async fn messages(cluster: &Cluster, name: &str, copies: usize) -> Value {
    cluster.same(name, copies).await["messages"].take()
}

async fn with_consumers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 2, json!({"subjects": ["foo"]})).await;
    js.publish_many("foo", 200).await;
    js.consumer("TEST", "rip", json!({})).await;
    js.consumer("TEST", "dlc", json!({"ack_wait": 10_000 * MS})).await;
    let fetched = js.fetch("TEST", "dlc", 100).await;
    js.ack_all(&fetched[..50]).await;
    for message in fetched[50..].iter().step_by(3) {
        js.ack(message).await;
    }
    let floor = js.consumer_info("TEST", "dlc").await["ack_floor"]["stream_seq"].take();
    assert_eq!(floor, 51);
    let backup = backup(&js, "TEST").await;
    let taken = js.try_ask("STREAM.RESTORE.TEST", backup.description.clone()).await;
    assert_eq!(taken["error"]["err_code"], 10130);
    js.ask("STREAM.DELETE.TEST", Value::Null).await;
    restore(&js, "TEST", &backup, json!({})).await;
    assert_eq!(js.publish("foo", "new").await, 201);
    assert_eq!(messages(&cluster, "TEST", 2).await, 201);
    js.consumer_leader("TEST", "dlc").await;
    // What was pending is delivered anew.
    let info = js.consumer_info("TEST", "dlc").await;
    for field in ["ack_floor", "delivered"] {
        assert!(
            info[field]["stream_seq"] == floor && info[field]["consumer_seq"] == floor,
            "{info}"
        );
    }
    let rest = js.fetch("TEST", "dlc", 150).await;
    assert_eq!(sequences(&rest), Vec::from_iter(52..=201));
    assert_eq!(payloads(&rest).last().unwrap(), "new");
    js.ack_all(&rest).await;
    let old = js.stream_leader("TEST").await;
    js.ask("STREAM.LEADER.STEPDOWN.TEST", Value::Null).await;
    js.stream_leader_without("TEST", old).await;
    assert_eq!(js.info("TEST").await["state"]["messages"], 201);
    js.consumer_leader("TEST", "rip").await;
    assert_eq!(js.consumer_info("TEST", "rip").await["num_pending"], 201);
}

async fn with_another_configuration(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 2, json!({"subjects": ["foo"]})).await;
    js.publish_many("foo", 10).await;
    let other = json!({"config": stream("RANDOM", 1, json!({})), "state": {}});
    assert_eq!(js.try_ask("STREAM.RESTORE.NEW", other).await["error"]["err_code"], 10056);
    let backup = backup(&js, "TEST").await;
    js.ask("STREAM.DELETE.TEST", Value::Null).await;
    for (config, copies) in [
        (json!({"subjects": ["bar", "baz"]}), 2),
        (json!({"subjects": ["bar"], "storage": "memory"}), 2),
        (json!({"subjects": ["bar"], "num_replicas": 3}), 3),
        (json!({"subjects": ["bar"], "num_replicas": 1}), 1),
    ] {
        restore(&js, "TEST", &backup, config.clone()).await;
        let restored = js.info("TEST").await["config"].take();
        for (field, value) in config.as_object().unwrap() {
            assert_eq!(restored[field], *value);
        }
        assert_eq!(messages(&cluster, "TEST", copies).await, 10);
        assert_eq!(js.publish("bar", "more").await, 11);
        for at in 0..3 {
            cluster.healthy(at).await;
        }
        js.ask("STREAM.DELETE.TEST", Value::Null).await;
    }
}

async fn the_meta_leader_dies_during_a_restore(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let mut cluster = cluster_with(&cx, 3, "max_file_store: 1GB", "server_tags: ['{name}']").await;
    let leader = cluster.leader().await;
    let restorer = cluster.others(leader)[0];
    let js = cluster.js(restorer).await;
    let config = stream("S", 1, json!({"placement": {"tags": [super::cluster::name(restorer)]}}));
    // The leader places nothing on a server before it has its statistics.
    eventually(PATIENCE, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    js.publish("S", "old").await;
    js.consumer("S", "c", json!({})).await;
    let backup = backup(&js, "S").await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let begun = js.ask("STREAM.RESTORE.S", backup.description).await;
    let to = begun["deliver_subject"].as_str().unwrap().to_owned();
    for chunk in backup.chunks {
        js.client.request(to.clone(), chunk).await.unwrap();
    }
    cluster.kill(leader);
    js.client.request(to, "".into()).await.unwrap();
    assert_eq!(js.stream_leader("S").await, restorer);
    assert_eq!(js.consumer_leader("S", "c").await, restorer);
    assert_eq!(js.publish("S", "new").await, 2);
    assert_eq!(payloads(&js.fetch("S", "c", 2).await), ["old", "new"]);
}

async fn into_a_cluster_and_a_single_server(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let payload = "Z".repeat(1024);
    for _ in 0..5 {
        join_all((0..200).map(|_| js.publish("S", &payload))).await;
    }
    let backup = backup(&js, "S").await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    restore(&js, "S", &backup, json!({})).await;
    let first = js.stream_leader("S").await;
    for leader in [first, (first + 1) % 3] {
        assert_eq!(hand_lead(&js, "S", leader).await["state"]["messages"], 1000);
        for at in 0..3 {
            cluster.healthy(at).await;
        }
    }

    let (server, single) = alone(&cx).await;
    send_archive(&single, "S", &backup, json!({"num_replicas": 1})).await;
    single.holds("S", 1000).await;
    assert_eq!(server.get("/healthz").await.status, 200);

    for js in [js, single] {
        for (name, config, code) in [("S", json!({}), 10130), ("T", json!({"name": "U"}), 10056)] {
            let answer =
                js.try_ask(&format!("STREAM.RESTORE.{name}"), json!({"config": config})).await;
            assert_eq!(answer["error"]["err_code"], code, "{answer}");
        }
    }
}
