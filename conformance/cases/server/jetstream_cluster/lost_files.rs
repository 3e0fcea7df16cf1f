//! Replicas whose messages and logs disagree after a restart, and what reaches the disk when.

use super::cluster::{Cluster, ELECTION, cluster, cluster_with, number};
use super::js::{Js, followers_of, is_current, leader_of, stream};
use super::meddling::{consumer_copy, copy_folder, position};
use super::replicas::{
    hand_lead, log_dir, messages_dir, raft_group, read_replica, replicas_hold, stream_led_by_first,
};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, never};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster no_log_on_any_replica => ["TestJetStreamClusterStreamCatchupNoState"],
    cluster a_store_shorter_than_its_snapshot => ["TestJetStreamClusterStreamCatchupWithTruncateAndPriorSnapshot"],
    cluster a_catch_up_after_an_update => ["TestJetStreamClusterStreamUpdateSyncBug"],
    cluster new_replicas_without_anything => ["TestJetStreamClusterDesyncAfterFailedScaleUp"],
    cluster new_replicas_with_only_a_snapshot => ["TestJetStreamClusterDesyncAfterFailedScaleUp"],
    cluster a_store_ahead_of_its_snapshot => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterPrepareForWALReplayTruncatesStore"],
    cluster a_store_behind_its_snapshot => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterPrepareForWALReplayDoesNotAdvanceStore"],
    cluster writes_at_each_size => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAsyncFlushBasics"],
    cluster synced_writes_at_each_size => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAsyncFlushBasics", "server/jetstream_cluster_1_test.go::TestJetStreamClusterFileStoreSyncOnFlushReplicaTransitions"],
    cluster messages_are_written_before_their_snapshot => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAsyncFlushFileStoreFlushOnSnapshot"],
}

const SYNCED: &str = "sync_interval: always";
/// What a replica may log that has to fetch messages while nobody leads.
const NO_LEADER: &str = "catchup aborted, no leader";

async fn no_log_on_any_replica(cx: Cx) {
    let mut cluster = cluster(&cx, 2).await;
    let js = cluster.js(0).await;
    js.stream("S", 2, json!({})).await;
    let group = raft_group(&hand_lead(&js, "S", 0).await);
    js.publish_many("S", 100).await;
    replicas_hold(&cluster, "S", [100, 1, 100]).await;
    cluster.stop_all().await;
    for folder in ["snapshots", "msgs"] {
        fs::remove_dir_all(log_dir(&cluster, 0, &group).join(folder)).unwrap();
    }
    fs::remove_dir_all(log_dir(&cluster, 1, &group)).unwrap();
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(0).await;
    js.stream_leader("S").await;
    assert_eq!(js.publish("S", "").await, 101);
    replicas_hold(&cluster, "S", [101, 1, 101]).await;
}

/// Starts the first two servers, and the third one when stream S has a leader. Returns a new client.
async fn third_comes_last(cluster: &mut Cluster) -> Js {
    cluster.start(0).await;
    cluster.start(1).await;
    let js = cluster.js(0).await;
    js.stream_leader_without("S", 2).await;
    cluster.start(2).await;
    js
}

async fn a_store_shorter_than_its_snapshot(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    cluster.stop(2).await;
    js.publish_many("S", 100).await;
    replicas_hold(&cluster, "S", [100, 1, 100]).await;
    cluster.stop_all().await;
    // The records have one size, so the former leader keeps exactly 50.
    let folder = messages_dir(&cluster, 0, "S");
    let block = fs::read(folder.join("1.blk")).unwrap();
    fs::write(folder.join("1.blk"), &block[..block.len() / 2]).unwrap();
    fs::remove_file(folder.join("index.db")).unwrap();
    cluster.start_all().await;
    (0..3).for_each(|at| cluster.server(at).allow_errors(NO_LEADER));
    cluster.js(0).await.stream_leader("S").await;
    cluster.healthy(2).await;
    replicas_hold(&cluster, "S", [100, 1, 100]).await;
}

async fn a_catch_up_after_an_update(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"subjects": ["a", "b"]})).await;
    js.publish_many("a", 100).await;
    js.ask("STREAM.UPDATE.S", stream("S", 3, json!({"subjects": ["a", "b", "c"]}))).await;
    cluster.stop(2).await;
    cluster.leader().await;
    js.publish_many("a", 400).await;
    for seq in (200..300).step_by(4) {
        js.ask("STREAM.MSG.DELETE.S", json!({"seq": seq})).await;
    }
    cluster.stop_all().await;
    third_comes_last(&mut cluster).await;
    replicas_hold(&cluster, "S", [475, 1, 500]).await;
    assert_eq!(cluster.same("S", 3).await["num_deleted"], 25);
}

/// Waits until stream S or its consumer has so many current replicas. Returns its info.
async fn has_size(js: &Js, subject: &str, size: usize) -> Value {
    js.await_answer(subject, |info| {
        is_current(info)
            && info["cluster"]["desired"].is_null()
            && followers_of(info).len() + 1 == size
    })
    .await
}

/// The two replicas that a stream has gained lose their files while the first one is down.
async fn new_replicas_lose(cx: &Cx, logs: bool) {
    let mut cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    let first = leader_of(&js.stream("S", 1, json!({})).await);
    js.consumer("S", "C", json!({})).await;
    js.publish("S", "").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    js.ask("STREAM.UPDATE.S", stream("S", 3, json!({}))).await;
    let groups = [
        raft_group(&has_size(&js, "STREAM.INFO.S", 3).await),
        raft_group(&has_size(&js, "CONSUMER.INFO.S.C", 3).await),
    ];
    let agree = async |cluster: &Cluster| {
        replicas_hold(cluster, "S", [1, 1, 1]).await;
        for at in 0..3 {
            let copy = async || consumer_copy(cluster, at, "S", "C").await;
            eventually(ELECTION, async || position(&copy().await) == [1, 1]).await;
        }
    };
    agree(&cluster).await;
    let others = cluster.others(first);
    cluster.stop_all().await;
    for &at in &others {
        fs::remove_dir_all(cluster.store(at).join("$G/streams/S")).unwrap();
        for group in groups.iter().filter(|_| logs) {
            fs::remove_dir_all(log_dir(&cluster, at, group)).unwrap();
        }
        cluster.start(at).await;
        cluster.server(at).allow_errors(NO_LEADER);
    }
    cluster.leader().await;
    let js = cluster.js(others[0]).await;
    never(Duration::from_secs(4), async || {
        let led = async |subject| {
            let info = js.poll(subject, Value::Null).await.unwrap_or_default();
            number(&info["cluster"]["leader"]).is_some()
        };
        tokio::time::sleep(Duration::from_millis(100)).await;
        let (stream, consumer) = tokio::join!(led("STREAM.INFO.S"), led("CONSUMER.INFO.S.C"));
        stream || consumer && logs
    })
    .await;
    cluster.start(first).await;
    agree(&cluster).await;
    assert_eq!(js.publish_at_last("S", "").await, 2);
}

async fn new_replicas_without_anything(cx: Cx) {
    new_replicas_lose(&cx, true).await;
}

async fn new_replicas_with_only_a_snapshot(cx: Cx) {
    new_replicas_lose(&cx, false).await;
}

/// Publishes a message whose id and payload are its sequence, and waits until the running replicas have it.
async fn store(cluster: &Cluster, js: &Js, seq: u64) {
    let id = seq.to_string();
    assert_eq!(js.publish_with("S", &[("Nats-Msg-Id", &id)], &id).await["seq"], seq);
    replicas_hold(cluster, "S", [seq, 1, seq]).await;
}

/// Server 2 is killed with a snapshot of two messages and a log of the third. It may have `lost` the last two.
async fn replays(cx: &Cx, lost: bool) {
    let mut cluster = cluster_with(cx, 3, SYNCED, "").await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    let (messages, saved) = (messages_dir(&cluster, 2, "S"), cx.dir().join("saved"));
    for seq in 1..=2 {
        store(&cluster, &js, seq).await;
        cluster.stop(2).await;
        if seq == 1 {
            copy_folder(&messages, &saved);
        }
        cluster.start(2).await;
        cluster.healthy(2).await;
    }
    store(&cluster, &js, 3).await;
    cluster.kill(2);
    if lost {
        copy_folder(&saved, &messages);
    }
    cluster.start(2).await;
    store(&cluster, &js, 4).await;
    let stored = read_replica(&js, "S", 2).await;
    assert_eq!(Vec::from_iter(stored.iter().map(|copy| &copy.payload)), ["1", "2", "3", "4"]);
    let again = js.publish_with("S", &[("Nats-Msg-Id", "3")], "").await;
    assert!(again["seq"] == 3 && again["duplicate"] == true, "{again}");
}

async fn a_store_ahead_of_its_snapshot(cx: Cx) {
    replays(&cx, false).await;
}

async fn a_store_behind_its_snapshot(cx: Cx) {
    replays(&cx, true).await;
}

/// Whether a block in this folder has the text.
fn is_written(folder: &Path, text: &str) -> bool {
    fs::read_dir(folder).into_iter().flatten().flatten().any(|file| {
        let is_block = file.path().extension().is_some_and(|extension| extension == "blk");
        let bytes = if is_block { fs::read(file.path()).unwrap_or_default() } else { Vec::new() };
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    })
}

/// A single replica has written a message when it acknowledges it. Of three, the logs have, and the stores follow.
async fn writes(cx: &Cx, options: &str) {
    let mut cluster = cluster_with(cx, 3, options, "").await;
    let js = cluster.js(0).await;
    let mut count = 0;
    for (verb, size) in
        [("CREATE", 1), ("UPDATE", 3), ("UPDATE", 1), ("CREATE", 3), ("UPDATE", 1), ("UPDATE", 3)]
    {
        if verb == "CREATE" && std::mem::take(&mut count) > 0 {
            js.ask("STREAM.DELETE.S", Value::Null).await;
        }
        js.ask(&format!("STREAM.{verb}.S"), stream("S", size, json!({}))).await;
        let info = has_size(&js, "STREAM.INFO.S", size.into()).await;
        for _ in 0..10 {
            count += 1;
            let text = format!("<message {count}>");
            assert_eq!(js.publish("S", &text).await, count);
            let in_store = |at: usize| is_written(&messages_dir(&cluster, at, "S"), &text);
            // A snapshot may have replaced the log.
            let has_it = |at: &usize| {
                size > 1
                    && is_written(&log_dir(&cluster, *at, &raft_group(&info)).join("msgs"), &text)
                    || in_store(*at)
            };
            // Both followers may be quicker than their leader.
            assert!(
                has_it(&leader_of(&info)) || (0..3).filter(has_it).count() == 2,
                "{text} of {size}"
            );
            eventually(PATIENCE, async || in_store(leader_of(&info))).await;
        }
        assert_eq!(cluster.same("S", size.into()).await["messages"], count);
    }
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start_all().await;
    cluster.js(0).await.holds("S", count).await;
    replicas_hold(&cluster, "S", [count, 1, count]).await;
}

async fn writes_at_each_size(cx: Cx) {
    writes(&cx, "").await;
}

async fn synced_writes_at_each_size(cx: Cx) {
    writes(&cx, SYNCED).await;
}

/// How many messages the latest snapshot in a log's folder counts.
fn messages_in_snapshot(log: &Path) -> u64 {
    let files = fs::read_dir(log.join("snapshots")).into_iter().flatten().flatten();
    let count = |bytes: Vec<u8>| {
        // The state follows term, index and peers. It begins with a mark, a version and a varint.
        let state =
            bytes.get(20 + usize::from(*bytes.get(16)?)..)?.strip_prefix(&[42])?.get(1..)?;
        let digits = &state[..=state.iter().position(|byte| *byte < 128)?];
        Some(digits.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 127)))
    };
    files.filter_map(|file| count(fs::read(file.path()).ok()?)).max().unwrap_or(0)
}

async fn messages_are_written_before_their_snapshot(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "", "").await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    // Too small to be compressed. Megabytes of them make the servers compact their logs.
    let filler = "x".repeat(7000);
    let publish = async |batches: std::ops::Range<usize>| {
        for batch in batches {
            let payloads = (1..=20).map(|at| format!("<{}>{filler}", 20 * batch + at));
            join_all(payloads.map(|payload| js.publish("S", &payload))).await;
        }
    };
    // A look at the logs takes much longer than a batch.
    publish(0..65).await;
    let publishing = async {
        publish(65..500).await;
        std::future::pending::<()>().await;
    };
    let checks = join_all([0, 1, 2].map(async |at| {
        let mut covered = 0;
        eventually(ELECTION, async || {
            covered = messages_in_snapshot(&log_dir(&cluster, at, &group));
            covered > 100
        })
        .await;
        assert!(is_written(&messages_dir(&cluster, at, "S"), &format!("<{covered}>")));
    }));
    tokio::select! { _ = checks => {}, () = publishing => {} }
}
