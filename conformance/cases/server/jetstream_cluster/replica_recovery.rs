//! Replicas that restart, replay their logs, and catch up from snapshots.

use super::cluster::{Cluster, ELECTION, cluster, cluster_with};
use super::js::{Js, SECOND, sequences};
use super::replicas::{
    consumer_led_by_first, extent, hand_lead, log_dir, messages_dir, raft_group, raft_state,
    read_replica, replicas_hold, stored_copy, stream_led_by_first,
};
use super::scaling::scale;
use crate::Cx;
use crate::cases::server::cluster_loads::load::fill;
use crate::kit::{eventually, never};
use futures_util::future::join_all;
use futures_util::join;
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster purges_are_replayed_once => ["TestJetStreamClusterPurgeExReplayAfterRestart"],
    cluster duplicates_after_a_catch_up => ["TestJetStreamClusterStreamFailTracking", "TestJetStreamClusterStreamFailTrackingSnapshots", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMaxOutstandingCatchup"],
    cluster limits_during_a_catch_up => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterStreamResetOnExpirationDuringPeerDownAndRestartWithLeaderChange": "it keeps the sequences of the emptied stream over two restarts, and as the leader", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMessageTTLCatchup": "fetched messages expire by their own time to live"],
    cluster a_snapshot_without_its_messages => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterDesyncAfterRestartReplacesLeaderSnapshot", "server/jetstream_cluster_1_test.go::TestJetStreamClusterSnapshotStreamAssetOnShutdown", "TestJetStreamClusterBinaryStreamSnapshotCapability"],
    cluster replicas_in_memory => ["TestJetStreamClusterMemLeaderRestart", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMemoryConsumerCompactVsSnapshot"],
    cluster direct_gets_are_not_stale => ["TestJetStreamClusterStaleDirectGetOnRestart"],
    cluster interest_streams_on_emptied_disks => ["TestJetStreamClusterStreamResetPreacks", "TestJetStreamClusterInterestBasedStreamAndConsumerSnapshots", "server/jetstream_cluster_4_test.go::TestJetStreamClusterStreamLastSequenceResetAfterStorageWipe"],
    cluster a_replica_alone_lets_nothing_expire => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterSDMMaxAgeOnRecover"],
    not_applicable "TestJetStreamClusterCurrentVsHealth" => "logs fields of a Go struct while it publishes, and asserts nothing about them",
}

/// Stops the servers, which write snapshots then, and starts the first two. The third one follows when the
/// stream has a leader, whose log does not have what that server lacks. Returns a new client.
async fn rejoin_behind_snapshots(cluster: &mut Cluster, stream: &str) -> Js {
    cluster.stop_all().await;
    cluster.start(0).await;
    cluster.start(1).await;
    let js = cluster.js(0).await;
    js.stream_leader_without(stream, 2).await;
    cluster.start(2).await;
    js
}

async fn purges_are_replayed_once(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let purges = [
        ("A", json!({"filter": "A.0"}), [6, 2, 8]),
        ("B", Value::Null, [4, 5, 8]),
        ("C", json!({"keep": 1}), [5, 4, 8]),
        ("D", json!({"filter": "D.0", "keep": 1}), [7, 2, 8]),
    ];
    for (name, purge, wanted) in &purges {
        stream_led_by_first(&js, name, json!({"subjects": [format!("{name}.*")]})).await;
        for number in 0..8 {
            if number == 4 {
                js.ask(&format!("STREAM.PURGE.{name}"), purge.clone()).await;
            }
            js.publish(&format!("{name}.{}", number % 2), "").await;
        }
        replicas_hold(&cluster, name, *wanted).await;
    }
    for (name, ..) in &purges {
        hand_lead(&js, name, 1).await;
    }
    // Without a last snapshot, the server applies the purges again to a stream with later messages.
    cluster.kill(2);
    cluster.start(2).await;
    for (name, _, wanted) in purges {
        assert_eq!(extent(&hand_lead(&js, name, 2).await["state"]), wanted, "{name}");
    }
}

/// Publishes each number twice under the same id. It has to be its sequence both times.
async fn publish_twice(js: &Js, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers.flat_map(|number| [number; 2]) {
        let id = number.to_string();
        let answer = js.publish_with("S", &[("Nats-Msg-Id", &id)], &format!("{id:2048}")).await;
        assert_eq!(answer["seq"], number);
    }
}

async fn duplicates_after_a_catch_up(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|max_outstanding_catchup");
    crate::exercises!("gap_areas", "8.3");
    let mut cluster = cluster_with(&cx, 3, "max_outstanding_catchup: 1KB", "").await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    publish_twice(&js, 1..=10).await;
    cluster.stop(2).await;
    fs::remove_dir_all(log_dir(&cluster, 2, &group)).unwrap();
    publish_twice(&js, 11..=60).await;
    cluster.stop_all().await;
    cluster.start(0).await;
    cluster.start(1).await;
    hand_lead(&cluster.js(0).await, "S", 0).await;
    let sys = cluster.sys(0).await;
    let mut traffic = sys.subscribe("$JSC.>").await;
    cluster.start(2).await;
    // A message is larger than the limit, so each waits for the acknowledgement of the one before. This
    // client may see that acknowledgement a moment after the leader does.
    let (mut sent, mut acknowledged) = (0, 0);
    replicas_hold(&cluster, "S", [60, 1, 60]).await;
    while sent < 50 {
        let message = super::js::next(&mut traffic).await;
        sent += i32::from(message.payload.len() > 2048);
        acknowledged += i32::from(message.subject.starts_with("$JSC.ACK."));
        assert!(sent - acknowledged <= 2, "{sent} sent, {acknowledged} acknowledged");
    }
    cluster.ready().await;
    let js = cluster.js(2).await;
    hand_lead(&js, "S", 2).await;
    publish_twice(&js, 55..=70).await;
    scale(&js, "S", 1, json!({})).await;
    let stored = read_replica(&js, "S", 2).await;
    assert!(stored.iter().map(|copy| copy.payload.trim().parse::<u64>().unwrap()).eq(1..=70));
    let config = fs::read_to_string(cluster.server(0).config_path()).unwrap();
    let refused = cluster.server(0).reload_refused(&config.replace(": 1KB", ": 1MB")).await;
    assert!(refused.contains("JetStreamMaxCatchup: old=1024, new=1048576"), "{refused}");
}

async fn limits_during_a_catch_up(cx: Cx) {
    crate::exercises!("field_statements", "F8");
    crate::exercises!("field_statements", "F21");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (name, config) in [
        ("AGED", json!({"max_age": SECOND})),
        ("TTL", json!({"allow_msg_ttl": true})),
        ("MARKED", json!({"max_age": 4 * SECOND, "subject_delete_marker_ttl": 3600 * SECOND})),
        ("FULL", json!({"max_msgs": 10, "discard": "new"})),
        ("OBJ", json!({"subjects": ["OBJ.*"], "allow_rollup_hdrs": true, "discard": "new"})),
    ] {
        stream_led_by_first(&js, name, config).await;
    }
    // As an object store replaces an object: new chunks, its description, then a purge of the old chunks.
    let put = async |version: u8| {
        js.publish_many(&format!("OBJ.{version}"), 5).await;
        js.publish_with("OBJ.info", &[("Nats-Rollup", "sub")], "").await;
        js.ask("STREAM.PURGE.OBJ", json!({"filter": format!("OBJ.{}", version - 1)})).await;
    };
    js.publish("OBJ.other", "").await;
    join!(put(1), js.publish_many("AGED", 50), js.publish_many("FULL", 10));
    cluster.stop(2).await;
    cluster.leader().await;
    js.ask("STREAM.MSG.DELETE.FULL", json!({"seq": 5})).await;
    join!(put(2), js.publish_many("AGED", 50), js.publish_many("FULL", 1));
    js.publish_with("TTL", &[("Nats-TTL", "20s")], "").await;
    js.publish("MARKED", "").await;
    cluster.stop_all().await;
    // No server runs while the message expires.
    tokio::time::sleep(Duration::from_millis(4100)).await;
    cluster.start_all().await;
    for (name, wanted) in
        [("AGED", [0, 101, 100]), ("FULL", [10, 1, 11]), ("OBJ", [7, 1, 13]), ("TTL", [0, 2, 1])]
    {
        replicas_hold(&cluster, name, wanted).await;
    }
    cluster.same("OBJ", 3).await;
    cluster.stop(2).await;
    cluster.start(2).await;
    let js = cluster.js(0).await;
    assert_eq!(extent(&hand_lead(&js, "AGED", 2).await["state"]), [0, 101, 100]);
    js.await_answer("STREAM.INFO.MARKED", |info| info["state"]["last_seq"] == 2).await;
}

/// A follower gets its leader's snapshot, and stops before it has fetched the messages.
async fn a_snapshot_without_its_messages(cx: Cx) {
    crate::exercises!("field_statements", "F5");
    crate::exercises!("gap_areas", "8.5");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "").await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    cluster.stop(2).await;
    cluster.leader().await;
    js.ask("STREAM.PURGE.S", json!({"seq": 10})).await;
    js.publish("S", "tenth").await;
    let applied = raft_state(&cluster, 0, &group).await["applied"].as_u64().unwrap();
    cluster.stop(1).await;
    cluster.stop(0).await;
    let [leaders, _, own] = [0, 1, 2].map(|at| {
        let files = fs::read_dir(log_dir(&cluster, at, &group).join("snapshots")).unwrap();
        let [file] = Vec::from_iter(files.map(|file| file.unwrap().path())).try_into().unwrap();
        file
    });
    assert!(leaders.extension().unwrap().to_str().unwrap().parse::<u64>().unwrap() >= applied);
    // The stream's state follows term, index and peers, and begins with the mark of the binary format.
    let bytes = fs::read(&leaders).unwrap();
    assert_eq!(bytes[20 + usize::from(bytes[16])], 42);
    fs::remove_file(&own).unwrap();
    fs::write(own.with_file_name(leaders.file_name().unwrap()), bytes).unwrap();
    cluster.start(2).await;
    let js = rejoin_behind_snapshots(&mut cluster, "S").await;
    replicas_hold(&cluster, "S", [1, 10, 10]).await;
    hand_lead(&js, "S", 2).await;
    assert_eq!(stored_copy(&js, "S", 10).await.unwrap().payload, "tenth");
    assert_eq!(js.publish_at_last("S", "").await, 11);
}

async fn replicas_in_memory(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    stream_led_by_first(&js, "S", json!({"storage": "memory"})).await;
    consumer_led_by_first(&js, "S", json!({})).await;
    fill(&js, 10_000, |_| "S".to_owned()).await;
    cluster.stop(0).await;
    js.stream_leader_without("S", 0).await;
    js.consumer_leader_without("S", "C", 0).await;
    js.holds("S", 10_000).await;
    // One entry each, so that the consumer's log is compacted.
    for _ in 0..12 {
        for message in js.fetch("S", "C", 100).await {
            js.ack(&message).await;
        }
    }
    cluster.start(0).await;
    replicas_hold(&cluster, "S", [10_000, 1, 10_000]).await;
    js.stream_leader("S").await;
    js.consumer_leader("S", "C").await;
    assert_eq!(hand_lead(&js, "S.C", 0).await["ack_floor"]["stream_seq"], 1200);
    assert_eq!(sequences(&js.fetch("S", "C", 1).await), [1201]);
}

async fn direct_gets_are_not_stale(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"allow_direct": true, "max_msgs_per_subject": 1})).await;
    js.publish("S", "old").await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    cluster.stop(2).await;
    js.publish("S", "new").await;
    replicas_hold(&cluster, "S", [1, 2, 2]).await;
    cluster.start(2).await;
    let returned = cluster.js(2).await;
    let get = async || returned.client.request("$JS.API.DIRECT.GET.S.S", "".into()).await.ok();
    never(Duration::from_secs(3), async || get().await.is_some_and(|got| got.payload != "new"))
        .await;
    eventually(ELECTION, async || get().await.is_some_and(|got| got.payload == "new")).await;
}

async fn interest_streams_on_emptied_disks(cx: Cx) {
    crate::exercises!("field_statements", "F7");
    const FIRST: u64 = 100_000_000;
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for name in ["KEPT", "EMPTIED", "UNWANTED"] {
        stream_led_by_first(&js, name, json!({"retention": "interest"})).await;
        js.ask(&format!("STREAM.PURGE.{name}"), json!({"seq": FIRST})).await;
        if name != "UNWANTED" {
            consumer_led_by_first(&js, name, json!({})).await;
        }
        js.publish_many(name, 21).await;
    }
    let consume = || {
        join_all(
            ["KEPT", "EMPTIED"].map(async |name| js.ack_all(&js.fetch(name, "C", 10).await).await),
        )
    };
    consume().await;
    cluster.stop(2).await;
    consume().await;
    fs::remove_dir_all(messages_dir(&cluster, 2, "EMPTIED")).unwrap();
    let js = rejoin_behind_snapshots(&mut cluster, "EMPTIED").await;
    for at in [2, 1] {
        if at == 1 {
            cluster.stop(at).await;
            fs::remove_dir_all(cluster.store(at)).unwrap();
            cluster.start(at).await;
        }
        for (name, left) in [("KEPT", 1), ("EMPTIED", 1), ("UNWANTED", 0)] {
            let wanted = [left, FIRST + 21 - left, FIRST + 20];
            replicas_hold(&cluster, name, wanted).await;
            assert_eq!(extent(&hand_lead(&js, name, at).await["state"]), wanted);
        }
    }
}

/// The removal has to go through the log, since a marker takes the message's place.
async fn a_replica_alone_lets_nothing_expire(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"max_age": 5 * SECOND, "subject_delete_marker_ttl": 3600 * SECOND});
    stream_led_by_first(&js, "S", config).await;
    js.publish("S", "").await;
    let expiry = tokio::time::Instant::now() + Duration::from_millis(5100);
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    cluster.stop_all().await;
    tokio::time::sleep_until(expiry).await;
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    never(Duration::from_secs(1), async || {
        extent(&cluster.copy(2, "S").await["state"]) != [1, 1, 1]
    })
    .await;
    cluster.start_all().await;
    replicas_hold(&cluster, "S", [1, 2, 2]).await;
}
