//! Servers that come back: what they missed, and what they had.

use super::cluster::{ELECTION, cluster};
use super::js::{followers_of, named};
use crate::Cx;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster the_leader_comes_back => ["TestJetStreamClusterStreamNormalCatchup": "it gets the messages stored meanwhile, but not the deleted one", "TestJetStreamClusterExtendedStreamInfo": "INFO shows it as not current while it is gone, and as current later", "TestJetStreamClusterStreamSnapshotCatchup": "its deleted messages are those of the others", "TestJetStreamClusterStreamSnapshotCatchupWithPurge": "a purge while it catches up holds on it, too"],
    cluster all_servers_restart => ["TestJetStreamClusterRestoreSingleConsumer": "stream and consumer with one copy are listed again", "TestJetStreamClusterDeleteMsgAndRestart": "a deleted message stays deleted", "TestJetStreamClusterPurgeReplayAfterRestart": "a purge is not applied to later messages", "server/jetstream_cluster_2_test.go::TestJetStreamClusterSnapshotBeforePurgeAndCatchup": "every server has the messages after the purge"],
    cluster changes_while_a_server_is_gone => ["TestJetStreamClusterMetaSnapshotsAndCatchup", "TestJetStreamClusterMetaSnapshotsMultiChange", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDeleteConsumerWhileServerDown"],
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
    let info =
        js.await_answer("STREAM.INFO.TEST", |info| info["cluster"]["leader"] != named(old)).await;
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
    let mut cluster = cluster(&cx, 3).await;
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
    cluster.start(gone).await;
    cluster.ready().await;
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
    js.stream_leader_without("kept", gone).await;
    for name in ["kept", "new", "new-0", "new-1", "new-2", "new-3"] {
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    cluster.start(gone).await;
    cluster.ready().await;
    eventually(ELECTION, async || cluster.server(gone).json("/jsz").await["streams"] == 0).await;
    cluster.healthy(gone).await;
}
