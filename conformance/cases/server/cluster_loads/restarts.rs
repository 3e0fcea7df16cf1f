//! Servers that restart, and what they have missed.

use super::load::{drain, fill, for_many};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{
    Cluster, ELECTION, SYS, cluster, cluster_with,
};
use crate::cases::server::jetstream_cluster::js::{Js, MS, SECOND, sequences};
use crate::cases::server::jetstream_cluster::log_folders::export_folders;
use crate::cases::server::jetstream_cluster::replicas::{
    consumer_led_by_first, extent, hand_lead, log_dir, raft_group, read_replica, replicas_hold,
    restart_with_snapshots, stream_led_by_first,
};
use crate::kit::eventually;
use async_nats::HeaderMap;
use data_encoding::BASE64;
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

crate::cases! {
    "server/norace_1_test.go",
    cluster from_the_log => ["TestNoRaceJetStreamClusterLargeStreamInlineCatchup", "TestNoRaceJetStreamClusterHealthz"],
    cluster from_snapshots => ["TestNoRaceJetStreamClusterStreamDropCLFS": "a replica that missed refused messages stores the next one under the same sequence", "TestNoRaceJetStreamClusterStreamSeqMismatchIssue": "so does one whose missed messages have all expired", "server/norace_2_test.go::TestNoRaceJetStreamClusterStreamSnapshotCatchup": "a replica gets two messages and the long gap between them", "server/norace_2_test.go::TestNoRaceLargeStreamCatchups": "a replica gets many times max_outstanding_catchup", "TestNoRaceJetStreamClusterStreamCreateAndLostQuorum": "neither a new stream nor a restart of all servers announces a lost quorum"],
    cluster with_a_full_account => ["TestNoRaceJetStreamAccountLimitsAndRestart", "TestNoRaceJetStreamAccountLimitsAndRestartForceSnapshot"],
    cluster with_streams_in_memory => ["server/norace_2_test.go::TestNoRaceJetStreamClusterMemoryStreamLastSequenceResetAfterRestart", "server/norace_2_test.go::TestNoRaceJetStreamClusterMemoryWorkQueueLastSequenceResetAfterRestart"],
    cluster under_load => ["server/norace_2_test.go::TestNoRaceJetStreamClusterKVWithServerKill", "server/norace_2_test.go::TestNoRaceJetStreamKVReplaceWithServerRestart", "TestNoRaceJetStreamClusterGhostConsumers"],
    cluster with_a_damaged_consumer_log => ["TestNoRaceJetStreamClusterCorruptWAL"],
}

async fn restart_in_turn(cluster: &mut Cluster) {
    for at in 0..3 {
        cluster.stop(at).await;
        cluster.start(at).await;
        cluster.ready().await;
        cluster.healthy(at).await;
    }
}

async fn from_the_log(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.publish("S", "").await;
    cluster.stop(2).await;
    fill(&js, 5000, |_| "S".into()).await;
    cluster.kill(0);
    cluster.kill(1);
    cluster.start(2).await;
    assert_eq!(cluster.server(2).get("/healthz").await.status, 503);
    cluster.start(1).await;
    cluster.healthy(2).await;
    replicas_hold(&cluster, "S", [5001, 1, 5001]).await;
    assert_eq!(extent(&hand_lead(&js, "S", 2).await["state"]), [5001, 1, 5001]);
}

async fn from_snapshots(cx: Cx) {
    const LOST: &str = "$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST.*";
    let mut cluster = cluster_with(&cx, 3, "max_outstanding_catchup: 64KB", "").await;
    let js = cluster.js(0).await;
    let mut advisories = js.subscribe(LOST).await;
    stream_led_by_first(&js, "KEYS", json!({"subjects": ["k.*"], "max_msgs_per_subject": 1})).await;
    stream_led_by_first(&js, "BRIEF", json!({"max_age": 200 * MS})).await;
    stream_led_by_first(&js, "LARGE", json!({})).await;
    js.publish("k.first", "").await;
    let load = async || {
        for _ in 0..5 {
            let answer = js
                .publish_with("k.first", &[("Nats-Expected-Last-Subject-Sequence", "0")], "")
                .await;
            assert_eq!(answer["error"]["err_code"], 10071);
        }
        fill(&js, 2000, |_| "k.busy".into()).await;
        js.publish_many("BRIEF", 10).await;
        js.holds("BRIEF", 0).await;
    };
    load().await;
    cluster.stop(2).await;
    load().await;
    for_many(200, async |_| _ = js.publish("LARGE", &"x".repeat(4000)).await).await;
    let js = restart_with_snapshots(&mut cluster).await;
    for name in ["KEYS", "BRIEF", "LARGE"] {
        js.stream_leader(name).await;
    }
    replicas_hold(&cluster, "KEYS", [2, 1, 4001]).await;
    replicas_hold(&cluster, "LARGE", [200, 1, 200]).await;
    assert_eq!([js.publish("k.last", "").await, js.publish("BRIEF", "").await], [4002, 21]);
    replicas_hold(&cluster, "KEYS", [3, 1, 4002]).await;
    replicas_hold(&cluster, "BRIEF", [0, 22, 21]).await;
    assert!(advisories.next().now_or_never().is_none());
}

async fn with_a_full_account(cx: Cx) {
    let accounts = format!(
        "no_auth_user: a\naccounts {{ {SYS}, A {{ jetstream {{ max_file: 1MB }}, users: [{{ user: a, password: a }}] }} }}"
    );
    let mut cluster = cluster_with(&cx, 3, "", &accounts).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.publish_many("S", 100).await;
    cluster.stop(2).await;
    let (payload, mut stored) = ("x".repeat(4000), 100);
    while js.publish_with("S", &[], &payload).await["error"].is_null() {
        stored += 1;
        assert!(stored < 1000, "the account has no limit");
    }
    restart_with_snapshots(&mut cluster).await;
    for at in 0..3 {
        eventually(ELECTION, async || cluster.server(at).json("/jsz").await["messages"] == stored)
            .await;
    }
}

async fn with_streams_in_memory(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let streams = [("limits", [30, 1, 30]), ("workqueue", [0, 31, 30])];
    for (name, _) in streams {
        js.stream(name, 3, json!({"storage": "memory", "retention": name})).await;
        js.consumer(name, "c", json!({})).await;
        js.publish_many(name, 30).await;
        drain(&js, name, "c", 30).await;
    }
    for at in 0..3 {
        cluster.stop(at).await;
        cluster.start(at).await;
        cluster.healthy(at).await;
        for (name, wanted) in streams {
            replicas_hold(&cluster, name, wanted).await;
        }
    }
}

/// Reads a key, and writes its revision as the next value unless somebody was faster. Returns the
/// acknowledged revision and value.
async fn replace(js: &Js, key: &str, last: Option<(u64, u64)>) -> Option<(u64, u64)> {
    let found = js.soon("STREAM.MSG.GET.KV", json!({"last_by_subj": key})).await?;
    assert_ne!(found["error"]["err_code"], 10037, "{key} is gone");
    let revision = found["message"]["seq"].as_u64()?;
    if let Some((_, value)) = last.filter(|last| last.0 == revision) {
        assert_eq!(found["message"]["data"], BASE64.encode(value.to_string().as_bytes()));
    }
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Expected-Last-Subject-Sequence", revision.to_string());
    let sent = js.client.request_with_headers(key.to_owned(), headers, revision.to_string().into());
    let answer = tokio::time::timeout(Duration::from_secs(1), sent).await.ok()?.ok()?;
    let answer: Value = serde_json::from_slice(&answer.payload).ok()?;
    answer["seq"].as_u64().filter(|seq| *seq > 0).map(|seq| (seq, revision))
}

async fn under_load(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let clients = [cluster.js(0).await, cluster.js(1).await, cluster.js(2).await];
    clients[0].stream("KV", 3, json!({"subjects": ["kv.*"], "max_msgs_per_subject": 10})).await;
    fill(&clients[0], 2, |n| format!("kv.{n}")).await;
    replicas_hold(&cluster, "KV", [2, 1, 2]).await;
    let is_done = Cell::new(false);
    let work = async |at: usize| {
        let (js, mut last) = (&clients[at], None);
        let mut pace = tokio::time::interval(Duration::from_millis(50));
        while !is_done.get() || last.is_none() {
            pace.tick().await;
            pace.reset();
            last = replace(js, &format!("kv.{}", at % 2), last).await.or(last);
            let config =
                json!({"num_replicas": 1, "mem_storage": true, "inactive_threshold": SECOND});
            let request = json!({"stream_name": "KV", "config": config}).to_string();
            js.client
                .publish_with_reply("$JS.API.CONSUMER.CREATE.KV", "unread", request.into())
                .await
                .unwrap();
        }
    };
    tokio::join!(for_many(3, work), async {
        restart_in_turn(&mut cluster).await;
        is_done.set(true);
    });
    let js = cluster.js(0).await;
    js.await_answer("CONSUMER.LIST.KV", |list| list["missing"].is_null()).await;
    cluster.same("KV", 3).await;
    let first = read_replica(&js, "KV", 0).await;
    for at in [1, 2] {
        assert_eq!(read_replica(&js, "KV", at).await, first);
    }
}

async fn with_a_damaged_consumer_log(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", "").await;
    let js = cluster.js(1).await;
    js.stream("S", 3, json!({})).await;
    let group =
        raft_group(&consumer_led_by_first(&js, "S", json!({"ack_wait": 600 * SECOND})).await);
    js.publish_many("S", 100).await;
    let messages = js.fetch("S", "C", 40).await;
    for message in messages[..10].iter().chain(messages[11..].iter().step_by(2)) {
        js.ack(message).await;
    }
    cluster.kill(0);
    export_folders(&cx, &cluster, 0);
    // The log loses its second half, and ends with an entry that does not belong there.
    let block = log_dir(&cluster, 0, &group).join("msgs/1.blk");
    let bytes = std::fs::read(&block).unwrap();
    let next =
        |at: &usize| Some(at + usize::from(u16::from_le_bytes([*bytes.get(*at)?, bytes[at + 1]])));
    let starts = Vec::from_iter(std::iter::successors(Some(0), next));
    let (middle, last) = (starts[starts.len() / 2], starts[starts.len() - 2]);
    std::fs::write(&block, [&bytes[..middle], &bytes[last..]].concat()).unwrap();
    cluster.start(0).await;
    let info = hand_lead(&js, "S.C", 0).await;
    assert_eq!(
        [
            &info["delivered"]["stream_seq"],
            &info["ack_floor"]["stream_seq"],
            &info["num_ack_pending"]
        ],
        [40, 10, 15]
    );
    assert_eq!(sequences(&js.fetch("S", "C", 1).await), [41]);
}
