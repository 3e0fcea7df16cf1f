//! Servers that come back: what they missed, and what they had.

use super::cluster::{Cluster, ELECTION, cluster};
use super::js::{Js, SECOND, followers_of, named};
use super::replicas::{
    extent, hand_lead, replicas_hold, restart_with_snapshots, stream_led_by_first,
};
use crate::Cx;
use crate::kit::eventually;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster the_leader_comes_back => ["TestJetStreamClusterStreamNormalCatchup": "it gets the messages stored meanwhile, but not the deleted one", "TestJetStreamClusterExtendedStreamInfo": "INFO shows it as not current while it is gone, and as current later"],
    cluster all_servers_restart => ["TestJetStreamClusterRestoreSingleConsumer": "stream and consumer with one copy are listed again", "TestJetStreamClusterDeleteMsgAndRestart": "a deleted message stays deleted", "TestJetStreamClusterPurgeReplayAfterRestart": "a purge is not applied to later messages"],
    cluster changes_while_a_server_is_gone => ["TestJetStreamClusterMetaSnapshotsAndCatchup", "TestJetStreamClusterMetaSnapshotsMultiChange", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDeleteConsumerWhileServerDown"],
    cluster changes_in_a_snapshot => ["TestJetStreamClusterMetaSnapshotsAndCatchup", "TestJetStreamClusterMetaSnapshotsMultiChange", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDeleteConsumerWhileServerDown"],
    cluster removals_around_a_snapshot => ["TestJetStreamClusterStreamSnapshotCatchup", "TestJetStreamClusterStreamSnapshotCatchupWithPurge"],
    cluster ids_in_a_snapshot => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterDuplicateMsgIdsOnCatchupAndLeaderTakeover", "server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamFailTrackingSnapshots"],
    cluster while_messages_come_and_expire => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterFirstSeqMismatch"],
}

async fn the_leader_comes_back(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo"]})).await;
    js.publish_many("foo", 10).await;
    cluster.same("TEST", 3).await;
    let old = js.stream_leader("TEST").await;
    cluster.kill(old);
    let js = cluster.js(cluster.running()[0]).await;
    let info = js
        .await_answer("STREAM.INFO.TEST", |info| {
            let leader = &info["cluster"]["leader"];
            leader.is_string() && *leader != named(old)
        })
        .await;
    let replicas = info["cluster"]["replicas"].as_array().unwrap();
    assert_eq!(replicas.len(), 2);
    js.await_answer("STREAM.INFO.TEST", |info| {
        let replicas = info["cluster"]["replicas"].as_array().unwrap();
        replicas.iter().all(|peer| (peer["current"] == true) != (peer["name"] == named(old)))
    })
    .await;
    js.publish_many("foo", 100).await;
    for seq in [10, 50, 51] {
        js.ask("STREAM.MSG.DELETE.TEST", json!({"seq": seq})).await;
    }
    js.publish_many("foo", 10).await;
    cluster.start(old).await;
    js.stream_leader("TEST").await;
    let state = cluster.same("TEST", 3).await;
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(117), &json!(120)));
    assert_eq!(state["num_deleted"], 3);

    cluster.kill(old);
    js.publish_many("foo", 100).await;
    cluster.start(old).await;
    js.ask("STREAM.PURGE.TEST", Value::Null).await;
    let state = cluster.same("TEST", 3).await;
    assert_eq!((&state["messages"], &state["first_seq"]), (&json!(0), &json!(221)));
    // It can lead again.
    js.stream_leader("TEST").await;
    eventually(ELECTION, async || {
        let to = json!({"placement": {"preferred": named(old)}});
        js.poll("STREAM.LEADER.STEPDOWN.TEST", to).await;
        js.stream_leader("TEST").await == old
    })
    .await;
    assert_eq!(js.publish_at_last("foo", "last").await, 221);
}

async fn all_servers_restart(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (name, replicas) in [("one", 1), ("two", 2), ("three", 3)] {
        js.stream(name, replicas, json!({})).await;
        js.publish_many(name, 10).await;
        js.consumer(name, "dlc", json!({})).await;
        let messages = js.fetch(name, "dlc", 2).await;
        js.ack_all(&messages).await;
    }
    js.ask("STREAM.MSG.DELETE.two", json!({"seq": 5})).await;
    js.ask("STREAM.PURGE.three", Value::Null).await;
    js.publish_many("three", 7).await;
    cluster.same("three", 3).await;
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(2).await;
    for (name, replicas, expected) in
        [("one", 1, (10, 1, 10)), ("two", 2, (9, 1, 10)), ("three", 3, (7, 11, 17))]
    {
        js.stream_leader(name).await;
        let state = cluster.same(name, replicas).await;
        let number = |field: &str| state[field].as_u64().unwrap();
        assert_eq!((number("messages"), number("first_seq"), number("last_seq")), expected);
        js.consumer_leader(name, "dlc").await;
        assert_eq!(js.ask(&format!("CONSUMER.NAMES.{name}"), Value::Null).await["total"], 1);
        assert_eq!(js.consumer_info(name, "dlc").await["ack_floor"]["consumer_seq"], 2);
    }
    let names = js.ask("STREAM.NAMES", Value::Null).await["streams"].take();
    assert_eq!(names, json!(["one", "three", "two"]));
    assert_eq!(js.ask("STREAM.LIST", Value::Null).await["total"], 3);
}

async fn changes_while_a_server_is_gone(cx: Cx) {
    Box::pin(missed_changes(&cx, false)).await;
}

async fn changes_in_a_snapshot(cx: Cx) {
    Box::pin(missed_changes(&cx, true)).await;
}

/// Starts the server that is gone. If the others restart too, they have snapshots in place of their logs.
async fn comes_back(cluster: &mut Cluster, by_snapshot: bool) -> Js {
    if by_snapshot {
        cluster.stop_all().await;
    }
    cluster.start_all().await;
    cluster.js(cluster.ready().await).await
}

async fn missed_changes(cx: &Cx, by_snapshot: bool) {
    let mut cluster = cluster(cx, 3).await;
    let leader = cluster.leader().await;
    let js = cluster.js(leader).await;
    js.stream("old", 3, json!({})).await;
    js.stream("kept", 3, json!({})).await;
    js.consumer("kept", "old", json!({})).await;
    js.consumer("kept", "kept", json!({})).await;
    cluster.same("kept", 3).await;
    let gone = cluster.others(leader)[0];
    cluster.stop(gone).await;
    js.stream_leader_without("kept", gone).await;
    js.ask("STREAM.DELETE.old", Value::Null).await;
    js.ask("CONSUMER.DELETE.kept.old", Value::Null).await;
    js.consumer("kept", "new", json!({})).await;
    for at in 0..4 {
        js.stream(&format!("new-{at}"), 1, json!({})).await;
    }
    js.stream("new", 2, json!({})).await;
    let updated = super::js::stream("kept", 3, json!({"subjects": ["kept", "more"]}));
    js.ask("STREAM.UPDATE.kept", updated).await;
    let js = comes_back(&mut cluster, by_snapshot).await;
    js.stream_leader("kept").await;
    eventually(ELECTION, async || {
        let copy = cluster.copy(gone, "kept").await;
        let consumers = copy["consumer_detail"].as_array().cloned().unwrap_or_default();
        let mut names: Vec<_> =
            consumers.iter().map(|consumer| consumer["name"].as_str()).collect();
        names.sort_unstable();
        names == [Some("kept"), Some("new")]
            && copy["config"]["subjects"] == json!(["kept", "more"])
            && cluster.copy(gone, "old").await.is_null()
    })
    .await;
    cluster.healthy(gone).await;
    let info = js.info("kept").await;
    assert_eq!(followers_of(&info).len(), 2);
    // Gone again, while everything is deleted.
    cluster.stop(gone).await;
    let js = cluster.js(cluster.leader().await).await;
    for name in ["kept", "new", "new-0", "new-1", "new-2", "new-3"] {
        js.stream_leader_without(name, gone).await;
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    comes_back(&mut cluster, by_snapshot).await;
    eventually(ELECTION, async || cluster.server(gone).json("/jsz").await["streams"] == 0).await;
    cluster.healthy(gone).await;
}

/// Restarts servers 0 and 1, which replaces their logs by snapshots, while server 2 stays away.
async fn snapshot_without_the_third(cluster: &mut Cluster) -> Js {
    cluster.stop_all().await;
    cluster.start(0).await;
    cluster.start(1).await;
    cluster.ready().await;
    cluster.js(0).await
}

async fn removals_around_a_snapshot(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let names = ["DELETED", "PURGED"];
    for name in names {
        js.stream(name, 3, json!({})).await;
        js.publish_many(name, 2).await;
        hand_lead(&js, name, 2).await;
    }
    cluster.stop(2).await;
    cluster.leader().await;
    for name in names {
        js.stream_leader_without(name, 2).await;
        js.publish_many(name, 100).await;
    }
    for seq in [51, 52] {
        js.ask("STREAM.MSG.DELETE.DELETED", json!({"seq": seq})).await;
    }
    let js = snapshot_without_the_third(&mut cluster).await;
    for name in names {
        js.stream_leader_without(name, 2).await;
    }
    // The snapshot has this message, which the leader can no longer send.
    js.ask("STREAM.MSG.DELETE.DELETED", json!({"seq": 101})).await;
    js.publish_many("DELETED", 100).await;

    cluster.start(2).await;
    js.ask("STREAM.PURGE.PURGED", Value::Null).await;
    replicas_hold(&cluster, "DELETED", [199, 1, 202]).await;
    replicas_hold(&cluster, "PURGED", [0, 103, 102]).await;
    cluster.same("DELETED", 3).await;
    hand_lead(&js, "DELETED", 2).await;
    let info = js.ask("STREAM.INFO.DELETED", json!({"deleted_details": true})).await;
    assert_eq!(info["state"]["deleted"], json!([51, 52, 101]));
    assert_eq!(extent(&hand_lead(&js, "PURGED", 2).await["state"]), [0, 103, 102]);
}

async fn ids_in_a_snapshot(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"duplicate_window": 600 * SECOND})).await;
    let publish = async |js: &Js, first: u64, is_duplicate: bool| {
        for batch in Vec::from_iter(first..first + 1000).chunks(200) {
            let answers = batch.iter().map(async |id| {
                js.publish_with("S", &[("Nats-Msg-Id", id.to_string().as_str())], "").await
            });
            for answer in join_all(answers).await {
                assert!(answer["error"].is_null(), "{answer}");
                assert_eq!(answer["duplicate"] == true, is_duplicate, "{answer}");
            }
        }
    };
    publish(&js, 0, false).await;
    publish(&js, 0, true).await;
    cluster.stop(2).await;
    publish(&js, 1000, false).await;
    publish(&js, 1000, true).await;

    let js = restart_with_snapshots(&mut cluster).await;
    replicas_hold(&cluster, "S", [2000, 1, 2000]).await;
    hand_lead(&js, "S", 2).await;
    publish(&js, 500, true).await;
    assert_eq!(js.publish("S", "").await, 2001);
    replicas_hold(&cluster, "S", [2001, 1, 2001]).await;
}

/// All that the returning server has, and all that the snapshot names, has expired by then.
async fn while_messages_come_and_expire(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"max_age": 2 * SECOND})).await;
    js.publish_many("S", 100).await;
    cluster.stop(2).await;
    js.publish_many("S", 100).await;
    let js = snapshot_without_the_third(&mut cluster).await;
    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            js.publish_at_last("S", "").await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let returning = async {
        let expired = |info: &Value| info["state"]["first_seq"].as_u64() > Some(210);
        let [_, _, last] = extent(&js.await_answer("STREAM.INFO.S", expired).await["state"]);
        cluster.start(2).await;
        eventually(ELECTION, async || {
            cluster.copy(2, "S").await["state"]["last_seq"].as_u64() > Some(last + 50)
        })
        .await;
        is_done.set(true);
    };
    tokio::join!(load, returning);
    let last = js.publish_at_last("S", "").await;
    replicas_hold(&cluster, "S", [0, last + 1, last]).await;
    assert!(!cluster.server(2).log().contains("sequence mismatch"));
}
