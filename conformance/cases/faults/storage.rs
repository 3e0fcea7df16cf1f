//! Disks that damage files, or lose what was not synced.

use super::nemesis::files_below;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, cluster, cluster_with};
use crate::cases::server::jetstream_cluster::js::{Js, sequences};
use crate::cases::server::jetstream_cluster::replicas::{
    consumer_led_by_first, hand_lead, log_dir, messages_dir, raft_group, read_replica,
    replicas_hold, restart_with_snapshots, stream_led_by_first,
};
use crate::kit::never;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    better a_flipped_bit_in_a_message => "replica-repair",
    better damaged_snapshots => "replica-repair",
    better a_log_that_lost_its_end => "replica-short-log",
    better a_store_that_is_ahead_of_all_logs => "replica-diverged",
    cluster a_power_cut_with_synced_logs => ["TestJetStreamClusterWALReplayPreservesFirstSeq"],
}

/// Publishes `message-<number>.` for each number, one after the other.
async fn publish_numbers(js: &Js, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        js.publish("S", &format!("message-{number}.")).await;
    }
}

/// A stream `S` with ten messages on three servers, of which the first leads. Also returns its group.
async fn ten_messages(cx: &Cx) -> (Cluster, Js, String) {
    let cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    publish_numbers(&js, 1..=10).await;
    replicas_hold(&cluster, "S", [10, 1, 10]).await;
    (cluster, js, group)
}

/// Changes the block in a folder that holds a message. `change` gets the message's offset.
fn change_block(dir: &Path, number: u64, change: impl Fn(&mut Vec<u8>, usize)) {
    let text = format!("message-{number}.");
    for file in files_below(dir) {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|part| part == text.as_bytes()) {
            change(&mut bytes, at);
            fs::write(file, bytes).unwrap();
        }
    }
}

/// Starts a server with damaged files. Upstream's logs errors then.
async fn start_damaged(cx: &Cx, cluster: &mut Cluster, at: usize) {
    cluster.start(at).await;
    if cx.on_upstream() {
        cluster.server(at).allow_errors("[ERR]");
    }
}

async fn a_flipped_bit_in_a_message(cx: Cx) {
    crate::exercises!("field_statements", "J2");
    let (mut cluster, js, _) = ten_messages(&cx).await;
    consumer_led_by_first(&js, "S", json!({})).await;
    let sound = read_replica(&js, "S", 0).await;
    // With its index a store opens without reading messages. Without, it finds the damage at once.
    for (at, keeps_index) in [(1, true), (2, false)] {
        cluster.stop(at).await;
        let dir = messages_dir(&cluster, at, "S");
        change_block(&dir, 5, |bytes, at| bytes[at] ^= 1);
        if !keeps_index {
            fs::remove_file(dir.join("index.db")).unwrap();
            // The consumer's configuration is cut, and its floor is above its last delivery.
            fs::write(dir.join("../obs/C/meta.inf"), "{").unwrap();
            fs::write(dir.join("../obs/C/o.dat"), [22, 2, 9, 9, 1, 1, 0, 0]).unwrap();
        }
        start_damaged(&cx, &mut cluster, at).await;
        cluster.server(at).allow_errors("o.dat");
        cluster.healthy(at).await;
        if cx.on_upstream() {
            return assert_ne!(read_replica(&js, "S", at).await, sound);
        }
        assert_eq!(read_replica(&js, "S", at).await, sound);
    }
    hand_lead(&js, "S.C", 2).await;
    assert_eq!(sequences(&js.fetch("S", "C", 10).await), Vec::from_iter(1..=10));
}

async fn damaged_snapshots(cx: Cx) {
    crate::exercises!("field_statements", "J3");
    let (mut cluster, js, group) = ten_messages(&cx).await;
    let sound = read_replica(&js, "S", 0).await;
    cluster.stop(2).await;
    // Upstream's server does not start with a damaged snapshot of the meta group.
    let groups = [&*group, "_meta_"].into_iter().take(if cx.on_upstream() { 1 } else { 2 });
    for file in groups.flat_map(|group| files_below(&log_dir(&cluster, 2, group).join("snapshots")))
    {
        let mut bytes = fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    start_damaged(&cx, &mut cluster, 2).await;
    if cx.on_upstream() {
        cluster.server(2).log_line("napshot corrupt").await;
        return;
    }
    let js = restart_with_snapshots(&mut cluster).await;
    for at in 0..3 {
        assert_eq!(read_replica(&js, "S", at).await, sound);
        assert!(!cluster.server(at).log().contains("Catchup for stream"), "its messages were gone");
    }
}

/// One server misses messages, and a second one loses them in a crash. Together they are a majority.
async fn a_log_that_lost_its_end(cx: Cx) {
    crate::exercises!("field_statements", "J5");
    let (mut cluster, js, group) = ten_messages(&cx).await;
    cluster.stop(2).await;
    publish_numbers(&js, 11..=20).await;
    cluster.kill(1);
    cluster.kill(0);
    let log = match cx.on_upstream() {
        true => log_dir(&cluster, 1, &group),
        false => cluster.store(1).join("$SYS/_wal_"),
    };
    for dir in [log, messages_dir(&cluster, 1, "S")] {
        change_block(&dir, 11, Vec::truncate);
    }
    start_damaged(&cx, &mut cluster, 1).await;
    cluster.start(2).await;
    let js = cluster.js(2).await;
    if cx.on_upstream() {
        return assert!(js.publish_at_last("S", "next").await <= 20);
    }
    never(Duration::from_secs(15), async || js.client.request("S", "early".into()).await.is_ok())
        .await;
    cluster.start(0).await;
    js.stream_leader("S").await;
    replicas_hold(&cluster, "S", [20, 1, 20]).await;
}

/// A power cut takes messages from all files but one server's stream, and their sequences are used again.
async fn a_store_that_is_ahead_of_all_logs(cx: Cx) {
    crate::exercises!("field_statements", "J5");
    let (mut cluster, ..) = ten_messages(&cx).await;
    cluster.stop(2).await;
    // The same files as after such a cut: the server takes more messages while it runs alone.
    let store = cx.dir().join("alone");
    let (home, away) = (cluster.store(2).join("$G"), store.join("jetstream/$G"));
    let mut alone = cx.server(&format!("jetstream {{ store_dir: {store:?} }}")).await;
    let js = Js { client: alone.client().await };
    js.stream("S", 1, json!({})).await;
    publish_numbers(&js, 1..=12).await;
    alone.stop().await;
    fs::remove_dir_all(home.join("streams/S/msgs")).unwrap();
    fs::rename(away.join("streams/S/msgs"), home.join("streams/S/msgs")).unwrap();
    start_damaged(&cx, &mut cluster, 2).await;
    let js = cluster.js(0).await;
    publish_numbers(&js, 101..=103).await;
    replicas_hold(&cluster, "S", [13, 1, 13]).await;
    let are_equal = read_replica(&js, "S", 0).await == read_replica(&js, "S", 2).await;
    assert_eq!(are_equal, !cx.on_upstream());
}

/// With `sync_interval: always` only the logs are synced, so a power cut may empty the streams' files.
async fn a_power_cut_with_synced_logs(cx: Cx) {
    crate::exercises!("field_statements", "J4");
    crate::exercises!("field_statements", "F3");
    let mut cluster = cluster_with(&cx, 3, "sync_interval: always", "").await;
    let js = cluster.js(0).await;
    for name in ["EMPTY", "S"] {
        js.stream(name, 3, json!({"first_seq": 1000})).await;
    }
    js.consumer("S", "C", json!({})).await;
    publish_numbers(&js, 1..=10).await;
    js.ack_all(&js.fetch("S", "C", 4).await).await;
    replicas_hold(&cluster, "S", [10, 1000, 1009]).await;
    for at in 0..3 {
        cluster.kill(at);
        change_block(&messages_dir(&cluster, at, "S"), 1 + at as u64, Vec::truncate);
    }
    for at in 0..3 {
        start_damaged(&cx, &mut cluster, at).await;
    }
    let js = cluster.js(0).await;
    js.stream_leader("S").await;
    replicas_hold(&cluster, "S", [10, 1000, 1009]).await;
    replicas_hold(&cluster, "EMPTY", [0, 1000, 999]).await;
    assert_eq!(js.publish("S", "next").await, 1010);
    js.consumer_leader("S", "C").await;
    assert_eq!(sequences(&js.fetch("S", "C", 7).await), Vec::from_iter(1004..=1010));
    js.await_answer("STREAM.NAMES", |names: &Value| names["streams"] == json!(["EMPTY", "S"]))
        .await;
}
