//! Servers that lose what they stored, or stored what the others did not.

use super::cluster::{ELECTION, cluster};
use super::js::is_current;
use super::raft_traffic::noise;
use super::replicas::{replicas_hold, restart_with_snapshots, stream_led_by_first};
use crate::Cx;
use crate::kit::{eventually, never};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::fs::remove_dir_all;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster an_empty_disk => ["TestJetStreamClusterDesyncAfterDiskResetDuringRollout"],
    cluster an_empty_disk_does_not_vote => ["TestJetStreamClusterDesyncAfterDiskResetOne"],
    cluster one_disk_is_left => ["TestJetStreamClusterDesyncAfterDiskResetAllButOne"],
    cluster a_message_that_only_the_leader_has => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterDesyncAfterPublishToLeaderWithoutQuorum", "TestJetStreamClusterStaleReadsOnRestart"],
    cluster killed_at_once => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterHardKillAfterStreamAdd", "server/jetstream_cluster_4_test.go::TestJetStreamClusterKeyValueDesyncAfterHardKill"],
    cluster an_empty_disk_behind_a_compacted_log => ["TestJetStreamClusterMultiRestartBug"],
    cluster many_empty_streams_on_empty_disks => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterStreamLastSequenceResetAfterStorageWipe"],
}

async fn an_empty_disk(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 5, json!({})).await;
    js.consumer("TEST", "d", json!({})).await;
    js.publish_many("TEST", 500).await;
    let messages = js.fetch("TEST", "d", 100).await;
    js.ack_all(&messages).await;
    let before = cluster.same("TEST", 5).await;
    for at in 0..5 {
        cluster.stop(at).await;
        remove_dir_all(cluster.store(at)).unwrap();
        cluster.start(at).await;
        cluster.ready().await;
        let js = cluster.js(at).await;
        js.stream_leader("TEST").await;
        js.consumer_leader("TEST", "d").await;
        assert_eq!(cluster.same("TEST", 5).await, before);
        cluster.healthy(at).await;
    }
    let js = cluster.js(0).await;
    js.consumer_leader("TEST", "d").await;
    assert_eq!(js.consumer_info("TEST", "d").await["ack_floor"]["stream_seq"], 100);
    assert_eq!(js.publish_at_last("TEST", "next").await, 501);
}

async fn an_empty_disk_does_not_vote(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    let leader = js.stream_leader("TEST").await;
    let js = cluster.js(leader).await;
    js.publish("TEST", "first").await;
    cluster.same("TEST", 3).await;
    let [outdated, emptied] = cluster.others(leader)[..] else { panic!("three servers") };
    cluster.stop(outdated).await;
    assert_eq!(js.publish_at_last("TEST", "second").await, 2);
    cluster.stop_all().await;
    remove_dir_all(cluster.store(emptied)).unwrap();
    // These two do not know the second message, and must not go on without it.
    cluster.start(outdated).await;
    cluster.start(emptied).await;
    let alone = cluster.js(outdated).await;
    never(Duration::from_secs(12), async || {
        let info = alone.poll("STREAM.INFO.TEST", Value::Null).await;
        info.is_some_and(|info| info["cluster"]["leader"].is_string())
    })
    .await;
    cluster.start(leader).await;
    cluster.ready().await;
    let js = cluster.js(leader).await;
    js.stream_leader("TEST").await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 2);
}

async fn one_disk_is_left(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 5, json!({})).await;
    js.publish("TEST", "first").await;
    cluster.same("TEST", 5).await;
    cluster.stop_all().await;
    for at in 1..5 {
        remove_dir_all(cluster.store(at)).unwrap();
    }
    // The empty servers are a majority, but do not begin anew.
    for at in 1..5 {
        cluster.start(at).await;
    }
    never(Duration::from_secs(5), async || !cluster.meta(1).await["leader"].is_null()).await;
    cluster.start(0).await;
    cluster.ready().await;
    let js = cluster.js(1).await;
    js.stream_leader("TEST").await;
    assert_eq!(cluster.same("TEST", 5).await["messages"], 1);
    assert_eq!(js.publish_at_last("TEST", "second").await, 2);
}

async fn a_message_that_only_the_leader_has(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    let leader = js.stream_leader("TEST").await;
    let followers = cluster.others(leader);
    let js = cluster.js(leader).await;
    for &at in &followers {
        cluster.stop(at).await;
    }
    let asked = js.client.request("TEST", "first".into());
    let answer = tokio::time::timeout(Duration::from_secs(1), asked).await;
    assert!(answer.is_err(), "{answer:?}");
    cluster.stop(leader).await;
    for &at in &followers {
        cluster.start(at).await;
    }
    cluster.ready().await;
    let js = cluster.js(followers[0]).await;
    assert_eq!(js.publish_at_last("TEST", "first, again").await, 1);
    cluster.start(leader).await;
    cluster.ready().await;
    js.await_answer("STREAM.INFO.TEST", is_current).await;
    let state = cluster.same("TEST", 3).await;
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(1), &json!(1)));
    // Who comes back with fewer messages gets the others, before it leads.
    let last = js.stream_leader("TEST").await;
    let [first, second] = cluster.others(last)[..] else { panic!("three servers") };
    cluster.stop(first).await;
    let js = cluster.js(last).await;
    for _ in 0..2 {
        js.publish_at_last("TEST", "x").await;
    }
    cluster.stop(second).await;
    cluster.stop(last).await;
    cluster.start(first).await;
    cluster.start(second).await;
    cluster.ready().await;
    let js = cluster.js(first).await;
    assert_eq!(js.publish_at_last("TEST", "x").await, 4);
    cluster.start(last).await;
    cluster.ready().await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 4);
}

async fn killed_at_once(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("KV_b", 3, json!({"subjects": ["$KV.b.>"], "max_msgs_per_subject": 1})).await;
    let create = [("Nats-Expected-Last-Subject-Sequence", "0")];
    assert_eq!(js.publish_with("$KV.b.key", &create, "1").await["seq"], 1);
    assert_eq!(js.publish_with("$KV.b.key", &create, "2").await["error"]["err_code"], 10071);
    assert_eq!(js.publish("$KV.b.other", "3").await, 2);
    let before = cluster.same("KV_b", 3).await;
    js.stream("LAST", 3, json!({})).await;
    for at in 0..3 {
        cluster.kill(at);
    }
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(0).await;
    js.stream_leader("LAST").await;
    js.stream_leader("KV_b").await;
    assert_eq!(cluster.same("KV_b", 3).await, before);
}

async fn an_empty_disk_behind_a_compacted_log(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.consumer("S", "C", json!({})).await;
    // Forty megabytes are more than a log keeps.
    let payload = noise(4096);
    for _ in 0..100 {
        join_all((0..100).map(|_| js.publish("S", &payload))).await;
    }
    js.ack_all(&js.fetch("S", "C", 100).await).await;
    cluster.stop(2).await;
    remove_dir_all(cluster.store(2)).unwrap();
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [10_000, 1, 10_000]).await;
    cluster.healthy(2).await;

    let js = restart_with_snapshots(&mut cluster).await;
    js.consumer_leader("S", "C").await;
    assert_eq!(js.consumer_info("S", "C").await["ack_floor"]["stream_seq"], 100);
    js.stream_leader("S").await;
    assert_eq!(js.publish("S", "next").await, 10_001);
    assert_eq!(cluster.same("S", 3).await["messages"], 10_001);
}

/// Nobody is interested in the messages, so only the last sequence is left of them.
async fn many_empty_streams_on_empty_disks(cx: Cx) {
    const STREAMS: usize = 12;
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for name in (0..STREAMS).map(|number| format!("S{number}")) {
        js.stream(&name, 3, json!({"retention": "interest"})).await;
        js.publish_many(&name, 222).await;
    }
    for at in 0..3 {
        cluster.stop(at).await;
        remove_dir_all(cluster.store(at)).unwrap();
        cluster.start(at).await;
        eventually(ELECTION, async || {
            // The answer is long, and making it takes time from the catch-ups.
            tokio::time::sleep(Duration::from_millis(200)).await;
            let jsz = cluster.server(at).json("/jsz?acc=$G&streams=true").await;
            let copies = jsz["account_details"][0]["stream_detail"].as_array();
            copies.into_iter().flatten().filter(|copy| copy["state"]["last_seq"] == 222).count()
                == STREAMS
        })
        .await;
        cluster.healthy(at).await;
    }
}
