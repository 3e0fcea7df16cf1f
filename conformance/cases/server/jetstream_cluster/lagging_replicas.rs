//! Replicas that have missed entries, messages or a consumer, and must not cost the others what they have.

use super::cluster::{Cluster, ELECTION, cluster};
use super::filtered::filtered;
use super::js::{MS, sequences, take};
use super::meddling::listen;
use super::raft_traffic::{consumer_copy, floors_reach, last_index, member};
use super::replicas::{
    consumer_led_by_first, hand_lead, raft_group, replicas_hold, stream_led_by_first,
};
use crate::Cx;
use crate::kit::{eventually, never, patience};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster a_missed_entry_costs_no_log => ["TestJetStreamClusterPreserveWALDuringCatchupWithMatchingTerm"],
    cluster a_catch_up_loses_its_leader => ["TestJetStreamClusterDesyncAfterErrorDuringCatchup", "TestJetStreamClusterConsumerDesyncAfterErrorDuringStreamCatchup"],
    cluster a_catch_up_runs_out_of_tries => ["TestJetStreamClusterDesyncAfterErrorDuringCatchup"],
    cluster interest_that_one_replica_missed => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterNoInterestDesyncOnConsumerCreate"],
    cluster missed_interest_of_a_deleted_consumer => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterNoInterestDesyncOnConsumerCreate"],
    cluster step_downs_amid_redeliveries => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerLeaderChangeDeadlock"],
}

async fn a_missed_entry_costs_no_log(cx: Cx) {
    let cluster = filtered(&cx, 3, "").await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "foo", json!({})).await);
    js.publish("foo", "").await;
    js.publish("foo", "").await;
    replicas_hold(&cluster, "foo", [2, 1, 2]).await;
    let before = member(&cluster, 2, &group).await;
    let deaf = cluster.block_group(2, &group);
    js.publish("foo", "").await;
    // By then the entry has met the filter.
    replica_has(&cluster, 1, "foo", 3).await;
    drop(deaf);
    replicas_hold(&cluster, "foo", [3, 1, 3]).await;
    assert_eq!(cluster.same("foo", 3).await["bytes"], 99);
    let after = member(&cluster, 2, &group).await;
    let entries = |state: &Value| state["wal"]["messages"].as_u64().unwrap();
    assert_eq!(entries(&after), entries(&before) + 1, "{before}, then {after}");
    for field in ["/term", "/leader", "/wal/first_seq", "/wal/first_ts"] {
        assert_eq!(after.pointer(field), before.pointer(field), "{field}");
    }
}

async fn replica_has(cluster: &Cluster, at: usize, stream: &str, last: u64) {
    eventually(ELECTION, async || cluster.copy(at, stream).await["state"]["last_seq"] == last)
        .await;
}

async fn a_catch_up_loses_its_leader(cx: Cx) {
    a_failed_catch_up_keeps_the_logs(&cx, 1).await;
}

async fn a_catch_up_runs_out_of_tries(cx: Cx) {
    a_failed_catch_up_keeps_the_logs(&cx, 4).await;
}

/// Server 2 has the newest entries in its logs, and asks so many times in vain for older messages. If it
/// gave up its logs then, it would vote for server 1, which lacks those entries.
async fn a_failed_catch_up_keeps_the_logs(cx: &Cx, requests: usize) {
    let mut cluster = filtered(cx, 3, "").await;
    let js = cluster.js(0).await;
    let groups = [
        raft_group(&stream_led_by_first(&js, "S", json!({})).await),
        raft_group(&consumer_led_by_first(&js, "S", json!({})).await),
    ];
    js.publish_many("S", 5).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    floors_reach(&cluster, ("S", "C"), 1).await;
    cluster.stop(2).await;
    js.publish_many("S", 5).await;
    // After a restart, the logs no longer have those messages.
    cluster.stop_all().await;
    cluster.start(0).await;
    cluster.start(1).await;
    let js = cluster.js(0).await;
    tokio::join!(hand_lead(&js, "S", 0), hand_lead(&js, "S.C", 0));

    let unanswered = cluster.block(2, &[], &["$JSC.SYNC."]);
    cluster.start(2).await;
    for expected in ["catchup aborted, no leader", "catchup failed, too many retries"] {
        cluster.server(2).allow_errors(expected);
    }
    let sys = cluster.sys(2).await;
    let mut asked = listen(&sys, "$JSC.SYNC.>").await;
    let mut next_request = async || {
        tokio::time::timeout(patience(ELECTION), asked.next())
            .await
            .expect("a request for messages")
    };
    next_request().await;
    cluster.stop(1).await;
    for _ in 0..10 {
        js.publish("S", "").await;
    }
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    for _ in 1..requests {
        next_request().await;
    }
    let ends =
        [last_index(&cluster, 0, &groups[0]).await, last_index(&cluster, 0, &groups[1]).await];
    cluster.stop(0).await;
    cluster.start(1).await;
    // That is longer than any election timeout. Server 1 may lead once it has got the entries from server 2.
    never(Duration::from_secs(10), async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut leads_too_early = false;
        for (group, end) in groups.iter().zip(ends) {
            let state = member(&cluster, 1, group).await;
            leads_too_early |= state["state"] == "LEADER" && state["pindex"].as_u64() < Some(end);
        }
        leads_too_early
    })
    .await;
    drop(unanswered);
    cluster.start(0).await;
    replicas_hold(&cluster, "S", [20, 1, 20]).await;
    floors_reach(&cluster, ("S", "C"), 2).await;
}

async fn interest_that_one_replica_missed(cx: Cx) {
    a_replica_learns_of_a_consumer_late(&cx, false).await;
}

async fn missed_interest_of_a_deleted_consumer(cx: Cx) {
    a_replica_learns_of_a_consumer_late(&cx, true).await;
}

async fn a_replica_learns_of_a_consumer_late(cx: &Cx, is_deleted: bool) {
    let cluster = filtered(cx, 3, "").await;
    let leader = cluster.leader().await;
    let (late, js) = (cluster.others(leader)[0], cluster.js(leader).await);
    js.stream("S", 3, json!({"retention": "interest", "subjects": ["one", "two"]})).await;
    hand_lead(&js, "S", leader).await;
    replica_has(&cluster, late, "S", 0).await;
    let unaware = cluster.block_meta(late);
    let config = super::js::consumer("C", json!({"filter_subject": "one"}));
    js.soon("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    js.consumer_leader_without("S", "C", late).await;
    let has_consumer = async |at: usize, name: &str| {
        eventually(ELECTION, async || !consumer_copy(&cluster, at, "S", name).await.is_null())
            .await;
    };
    for at in cluster.others(late) {
        has_consumer(at, "C").await;
    }
    js.publish("one", "").await;
    for at in 0..3 {
        replica_has(&cluster, at, "S", 1).await;
    }
    drop(unaware);
    has_consumer(late, "C").await;
    if is_deleted {
        js.consumer("S", "D", json!({"filter_subject": "two"})).await;
        for at in 0..3 {
            has_consumer(at, "D").await;
        }
    }
    js.publish("one", "").await;
    replica_has(&cluster, late, "S", 2).await;

    // Upstream's replica saw no interest in the first message. This server's has kept it.
    hand_lead(&js, "S.C", late).await;
    let expected = if cx.on_upstream() { &[2][..] } else { &[1, 2] };
    let fetched = js.fetch("S", "C", expected.len()).await;
    assert_eq!(sequences(&fetched), expected);
    assert!(
        fetched.last().unwrap().reply.as_ref().unwrap().ends_with(".0"),
        "no message is pending"
    );
    js.ack_all(&fetched).await;
    floors_reach(&cluster, ("S", "C"), 2).await;
    if is_deleted {
        js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    }
    // Upstream looks for messages without interest every two minutes, and when a replica is elected.
    for at in [late].into_iter().chain(cluster.others(late)) {
        hand_lead(&js, "S", at).await;
    }
    replicas_hold(&cluster, "S", [0, 3, 2]).await;
}

async fn step_downs_amid_redeliveries(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.consumer("S", "C", json!({"deliver_subject": "pushed", "ack_wait": 250 * MS})).await;
    js.publish("S", "").await;
    let mut pushed = js.subscribe("pushed").await;
    assert_eq!(sequences(&take(&mut pushed, 3).await), [1, 1, 1]);
    // Each new message makes the stream wake its consumer, on all replicas.
    let (is_done, last) = (Cell::new(false), Cell::new(1));
    let load = async {
        while !is_done.get() {
            last.set(js.publish("S", "").await);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let step_downs = async {
        for _ in 0..5 {
            let leader = js.consumer_leader("S", "C").await;
            assert_eq!(js.ask("CONSUMER.LEADER.STEPDOWN.S.C", Value::Null).await["success"], true);
            js.consumer_leader_without("S", "C", leader).await;
        }
        is_done.set(true);
    };
    tokio::join!(load, step_downs);
    replicas_hold(&cluster, "S", [last.get(), 1, last.get()]).await;
    // A new subscription has only what the last leader delivers.
    drop(pushed);
    let mut pushed = js.subscribe("pushed").await;
    eventually(ELECTION, async || sequences(&take(&mut pushed, 1).await) == [1]).await;
}
