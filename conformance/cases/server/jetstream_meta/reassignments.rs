//! Assignments that the API does not write: those of older servers, late ones, and wrong ones.

use super::assets::{consumer_request, placed, settled, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::cluster_with;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, sequences, with};
use crate::cases::server::jetstream_cluster::raft_traffic::{
    ASSIGN_CONSUMER, ASSIGN_STREAM, LogTap, META, REASSIGN_STREAM, REMOVE_CONSUMER, assign,
    floors_reach, member, newest_snapshot,
};
use crate::cases::server::jetstream_cluster::replicas::{
    hand_lead, log_dir, raft_group, replicas_hold, restart_with_snapshots,
};
use crate::kit::eventually;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster a_late_removal_spares_the_successor => ["TestJetStreamClusterConsumerAssignmentSameIdentity"],
    cluster a_group_without_a_cluster => ["TestJetStreamClusterStreamScaleUpNoGroupCluster"],
    cluster another_group_for_a_consumer => ["TestJetStreamClusterConsumerRemapWaitsForMonitorRoutineQuit"],
    cluster a_stopped_stream_leaves_its_group => ["TestJetStreamClusterStreamNodeShutdownBugOnStop"],
    cluster an_ack_floor_far_behind => ["TestJetStreamClusterConsumerAckFloorDrift"],
    cluster an_older_state => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerSetStoreStateOldUpdate", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerSetStoreStateOldUpdateRestart"],
    cluster an_impossible_update => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterKeepRaftStateIfStreamUpdateFailed"],
    cluster too_few_peers_for_a_consumer => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterCreateGroupForConsumerNoPeers"],
}

/// Three servers, a client of the meta leader, and the meta log.
async fn tapped(cx: &Cx) -> (Cluster, Js, LogTap) {
    tap_meta(cluster(cx, 3).await).await
}

async fn tap_meta(servers: Cluster) -> (Cluster, Js, LogTap) {
    lead_meta(&servers, 0).await;
    let (js, tap) = (servers.js(0).await, LogTap::on(&servers.sys(0).await, META).await);
    (servers, js, tap)
}

/// The part of an assignment that gives a consumer a state without pending messages.
fn state(delivered: u64, floor: u64) -> Value {
    let pair = |seq: u64| json!({"consumer_seq": seq, "stream_seq": seq});
    json!({"state": {"delivered": pair(delivered), "ack_floor": pair(floor)}})
}

async fn a_late_removal_spares_the_successor(cx: Cx) {
    let (servers, js, mut log) = tapped(&cx).await;
    placed(&js, "S", 3, json!({})).await;
    let identity = |one: &Value| [one["created"].clone(), one["group"]["name"].clone()];
    js.consumer("S", "C", json!({"num_replicas": 1})).await;
    let first = log.assignment("S.C").await;
    js.consumer("S", "C", json!({"num_replicas": 1, "inactive_threshold": 3600 * SECOND})).await;
    eventually(ELECTION, async || log.assignment("S.C").await["consumer"] != first["consumer"])
        .await;
    assert_eq!(identity(&log.assignment("S.C").await), identity(&first));

    js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    let created = js.consumer("S", "C", json!({"num_replicas": 1})).await["created"].take();
    eventually(ELECTION, async || {
        let second = identity(&log.assignment("S.C").await);
        second.iter().zip(identity(&first)).all(|(new, old)| *new != old)
    })
    .await;
    // The first one's timer of inactivity would propose this.
    assign(&servers, REMOVE_CONSUMER, &first).await;
    assert_eq!(js.consumer_info("S", "C").await["created"], created);
}

async fn a_group_without_a_cluster(cx: Cx) {
    let (servers, js, mut log) = tapped(&cx).await;
    placed(&js, "probe", 3, json!({})).await;
    js.stream("S", 1, json!({})).await;
    js.publish("S", "").await;
    let mut old = log.assignment("S").await;
    let group = old["group"].as_object_mut().unwrap();
    assert_eq!(group.remove("cluster").unwrap(), "C");
    group.remove("preferred");
    assign(&servers, REASSIGN_STREAM, &old).await;
    update(&js, "S", 3, json!({})).await;
    assert_eq!(settled(&js, "S", 3, |_| true).await["cluster"]["name"], "C");
    replicas_hold(&servers, "S", [1, 1, 1]).await;
}

/// A server that missed a scale-down and a scale-up sees both as one change.
async fn another_group_for_a_consumer(cx: Cx) {
    let (servers, js, mut log) = tapped(&cx).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 3})).await;
    js.publish_many("S", 2).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    floors_reach(&servers, ("S", "C"), 1).await;
    let mut assignment = log.assignment("S.C").await;
    let old = assignment["group"]["name"].as_str().unwrap().to_owned();
    assignment["group"]["name"] = json!("C-R3F-another");
    assign(&servers, ASSIGN_CONSUMER, &assignment).await;
    for at in 0..3 {
        eventually(ELECTION, async || {
            member(&servers, at, &old).await.is_null()
                && !member(&servers, at, "C-R3F-another").await.is_null()
        })
        .await;
    }
    assert_eq!(raft_group(&settled(&js, "S.C", 3, |_| true).await), "C-R3F-another");
    floors_reach(&servers, ("S", "C"), 1).await;
}

/// Servers stop a stream that needs a newer one, and keep its files.
async fn a_stopped_stream_leaves_its_group(cx: Cx) {
    let (mut servers, js, mut log) = tap_meta(cluster_with(&cx, 3, "", "").await).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish_many("S", 100).await;
    replicas_hold(&servers, "S", [100, 1, 100]).await;
    let mut assignment = log.assignment("S").await;
    let group =
        raft_group(&settled(&restart_with_snapshots(&mut servers).await, "S", 3, |_| true).await);
    let groups = async |at: usize| servers.server(at).json("/jsz").await["ha_assets"].take();
    assert!(groups(0).await == 2 && newest_snapshot(&servers, 0, &group).is_some());
    assignment["stream"]["metadata"]["_nats.req.level"] = json!("99");
    assign(&servers, REASSIGN_STREAM, &assignment).await;
    for at in 0..3 {
        eventually(ELECTION, async || groups(at).await == 1).await;
        assert!(
            member(&servers, at, &group).await.is_null() && log_dir(&servers, at, &group).exists()
        );
    }
}

async fn an_ack_floor_far_behind(cx: Cx) {
    let (servers, js, mut log) = tapped(&cx).await;
    placed(&js, "S", 3, json!({"max_age": SECOND, "max_msgs": 10})).await;
    js.consumer("S", "model", json!({})).await;
    js.publish_many("S", 55).await;
    replicas_hold(&servers, "S", [0, 56, 55]).await;
    // Nothing is pending between its ack floor and its last delivery, and all of that has expired.
    let mut drifted = with(log.assignment("S.model").await, state(10, 5));
    drifted["name"] = json!("C");
    drifted["consumer"] =
        with(drifted["consumer"].take(), json!({"name": "C", "durable_name": "C"}));
    drifted["group"]["name"] = json!("C-R3F-drifted");
    assign(&servers, ASSIGN_CONSUMER, &drifted).await;
    let next = (js.consumer_leader("S", "C").await + 1) % 3;
    let info = hand_lead(&js, "S.C", next).await;
    assert!(info["delivered"]["consumer_seq"] == 10 && info["num_ack_pending"] == 0, "{info}");
    assert!(info["ack_floor"]["stream_seq"].as_u64() >= Some(5), "{info}");
    update(&js, "S", 3, json!({"max_msgs": 10})).await;
    js.publish("S", "").await;
    let fresh = js.fetch("S", "C", 1).await;
    assert_eq!(sequences(&fresh), [56]);
    js.ack_all(&fresh).await;
    floors_reach(&servers, ("S", "C"), 56).await;
}

async fn an_older_state(cx: Cx) {
    let (mut servers, js, mut log) = tapped(&cx).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 3})).await;
    hand_lead(&js, "S", 0).await;
    let group = raft_group(&hand_lead(&js, "S.C", 0).await);
    js.publish_many("S", 10).await;
    js.ack_all(&js.fetch("S", "C", 10).await).await;
    floors_reach(&servers, ("S", "C"), 10).await;
    let stale = with(log.assignment("S.C").await, state(5, 5));
    // All servers get the assignment as they run. Then one gets it as it catches up.
    for (is_away, floor) in [(false, 10), (true, 15)] {
        if is_away {
            servers.stop(2).await;
        }
        assign(&servers, ASSIGN_CONSUMER, &stale).await;
        servers.start_all().await;
        servers.ready().await;
        servers.healthy(2).await;
        floors_reach(&servers, ("S", "C"), floor).await;
        for at in 0..3 {
            assert!(!member(&servers, at, &group).await.is_null());
        }
        js.publish_many("S", 5).await;
        let more = js.fetch("S", "C", 5).await;
        assert!(sequences(&more).into_iter().eq(floor + 1..=floor + 5));
        js.ack_all(&more).await;
        floors_reach(&servers, ("S", "C"), floor + 5).await;
    }
}

async fn an_impossible_update(cx: Cx) {
    let (mut servers, js, mut log) = tap_meta(cluster_with(&cx, 3, "", "").await).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish_many("S", 10).await;
    replicas_hold(&servers, "S", [10, 1, 10]).await;
    let (sound, group) = (log.assignment("S").await, raft_group(&js.info("S").await));
    // A meta leader withdraws an assignment that fails within its first five seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut wrong = sound.clone();
    wrong["stream"]["storage"] = json!("memory");
    assign(&servers, ASSIGN_STREAM, &wrong).await;
    for at in 0..3 {
        eventually(ELECTION, async || servers.server(at).get("/healthz").await.status != 200).await;
        assert!(log_dir(&servers, at, &group).join("tav.idx").exists());
    }
    assign(&servers, ASSIGN_STREAM, &sound).await;
    let js = restart_with_snapshots(&mut servers).await;
    assert_eq!(js.publish_at_last("S", "after").await, 11);
    replicas_hold(&servers, "S", [11, 1, 11]).await;
}

async fn too_few_peers_for_a_consumer(cx: Cx) {
    let (servers, js, mut log) = tapped(&cx).await;
    placed(&js, "S", 3, json!({})).await;
    assert_eq!(consumer_request(&js, "S.four", json!({"num_replicas": 4})).await, 10126);
    assert_eq!(consumer_request(&js, "S.three", json!({"num_replicas": 3})).await, 0);
    settled(&js, "S.three", 3, |_| true).await;
    let mut empty = log.assignment("S").await;
    empty["stream"] = with(empty["stream"].take(), json!({"name": "E", "subjects": ["E"]}));
    empty["group"] = json!({"name": "S-R3F-empty", "peers": [], "store": "file"});
    empty["sync"] = json!("$JSC.SYNC.empty");
    assign(&servers, ASSIGN_STREAM, &empty).await;
    assert_ne!(consumer_request(&js, "E.one", json!({"num_replicas": 1})).await, 0);
    assert_eq!(js.ask("CONSUMER.NAMES.E", Value::Null).await["total"], 0);
}
