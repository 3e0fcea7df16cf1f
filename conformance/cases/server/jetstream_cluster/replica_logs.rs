//! What the logs and snapshots of streams and consumers hold, and what replicas make of their entries.

use super::cluster::cluster_with;
use super::cluster::{ELECTION, cluster};
use super::js::{next, stream};
use super::raft_traffic::{
    LogTap, META, consumer_copy, floors_reach, forward, freeze, last_index, member, message_entry,
    newest_snapshot, noise, thaw,
};
use super::replicas::{
    consumer_led_by_first, extent, hand_lead, log_dir, messages_dir, raft_group, replicas_hold,
    stream_led_by_first,
};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use nats_server::base::codec::Cursor;
use nats_server::jetstream::stream::replica::{Entry, Gap, Message};
use nats_server::raft::wire::EntryKind;
use nats_server::store::consumer::codec;
use nats_server::store::stream_state::EncodedStreamState;
use serde_json::{Value, json};
use std::cell::Cell;
use std::fs;
use std::path::Path;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster snapshots_are_not_ahead_of_their_index => ["TestJetStreamClusterDontInstallSnapshotWhenStoppingStream", "TestJetStreamClusterDontInstallSnapshotWhenStoppingConsumer"],
    cluster a_new_consumer_leader_sends_no_snapshot => ["TestJetStreamClusterConsumerDontSendSnapshotOnLeaderChange"],
    cluster a_stop_while_streams_open => ["TestJetStreamClusterKeepRaftStateIfStreamCreationFailedDuringShutdown"],
    cluster reservations_after_a_mismatch => ["TestJetStreamClusterReservedResourcesAccountingAfterClusterReset"],
    cluster gaps_are_applied_once => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterApplyDeleteRangeOpIdempotent"],
    cluster a_forwarded_proposal_is_confirmed => ["server/raft_test.go::TestNRGForwardProposalResponse"],
    cluster removals_during_a_backup => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamDesyncDuringSnapshot"],
    cluster sizes_of_blocks => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterCheckFileStoreBlkSizes"],
}

// The first byte of an entry of a consumer's log.
const DELIVERED: u8 = 7;
const REQUEST_ENDED: u8 = 13;

async fn snapshots_are_not_ahead_of_their_index(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let stream =
        raft_group(&stream_led_by_first(&js, "S", json!({"retention": "workqueue"})).await);
    let consumer = raft_group(&consumer_led_by_first(&js, "S", json!({})).await);
    let mut taps = [LogTap::on(&sys, &stream).await, LogTap::on(&sys, &consumer).await];
    let (is_done, mut snapshots) = (Cell::new(false), Vec::new());
    let load = async {
        while !is_done.get() {
            js.publish_many("S", 5).await;
            js.ack_all(&js.fetch("S", "C", 5).await).await;
        }
    };
    let stops = async {
        for _ in 0..3 {
            let last = js.info("S").await["state"]["last_seq"].as_u64().unwrap();
            eventually(ELECTION, async || {
                let copy = consumer_copy(&cluster, 2, "S", "C").await;
                copy["ack_floor"]["stream_seq"].as_u64() > Some(last + 20)
            })
            .await;
            cluster.stop(2).await;
            snapshots.push([&stream, &consumer].map(|group| newest_snapshot(&cluster, 2, group)));
            cluster.start(2).await;
        }
        is_done.set(true);
    };
    tokio::join!(load, stops);
    let [of_stream, of_consumer] = taps.each_mut().map(LogTap::entries);
    let up_to = |entries: &[(u64, EntryKind, Vec<u8>)], index: u64| -> Vec<Vec<u8>> {
        let normal = entries.iter().filter(|one| one.0 <= index && one.1 == EntryKind::Normal);
        normal.map(|one| one.2.clone()).collect()
    };
    // Upstream stops counting applied entries when its shutdown begins, so its last snapshot may have more.
    let fits = |held: u64, logged: u64| held == logged || cx.on_upstream() && held > logged;
    for [stream, consumer] in snapshots {
        let (index, state) = stream.expect("a snapshot of the stream");
        // An entry without a subject is for the replicas alone, and takes no sequence.
        let is_message = |data: &&Vec<u8>| match Entry::decode(data) {
            Some(Entry::Message(body)) => {
                body.message(&mut Vec::new()).is_some_and(|it| !it.subject.is_empty())
            }
            _ => false,
        };
        let logged = up_to(&of_stream, index).iter().filter(is_message).count() as u64;
        let held = EncodedStreamState::decode(&state).unwrap().last_seq;
        assert!(fits(held, logged), "{held} messages, {logged} in the log");
        // Upstream may close a consumer's store before it gets to its snapshot.
        let Some((index, state)) = consumer else { continue };
        let deliveries = up_to(&of_consumer, index).into_iter().filter(|data| data[0] == DELIVERED);
        let logged = deliveries.filter_map(|data| Cursor::new(&data[1..]).uvarint()).max();
        let held = codec::decode_snapshot(&state).unwrap().delivered.consumer_seq;
        assert!(fits(held, logged.unwrap()), "{held} deliveries, {logged:?} in the log");
    }
}

/// A snapshot of a leader that has not applied its log would take committed acknowledgements back.
async fn a_new_consumer_leader_sends_no_snapshot(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(1).await, cluster.sys(1).await);
    stream_led_by_first(&js, "S", json!({})).await;
    let group = raft_group(&consumer_led_by_first(&js, "S", json!({})).await);
    js.publish_many("S", 2).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    let second = js.fetch("S", "C", 1).await;
    floors_reach(&cluster, ("S", "C"), 1).await;
    let mut tap = LogTap::on(&sys, &group).await;
    // The followers get the acknowledgement, but not its commit.
    let own = cluster.js(0).await;
    freeze(&cluster, &[1, 2]).await;
    let before = last_index(&cluster, 0, &group).await;
    own.client.publish(second[0].reply.clone().unwrap(), "+ACK".into()).await.unwrap();
    eventually(PATIENCE, async || last_index(&cluster, 0, &group).await > before).await;
    freeze(&cluster, &[0]).await;
    thaw(&cluster, &[1, 2]);
    js.consumer_leader_without("S", "C", 0).await;
    thaw(&cluster, &[0]);
    for at in [0, 1, 2] {
        hand_lead(&js, "S.C", at).await;
    }
    let floor = js.consumer_info("S", "C").await["ack_floor"]["stream_seq"].as_u64().unwrap();
    // The leader may have been stopped before it had sent the entry.
    let was_sent = tap.entries().iter().any(|one| one.2 == [8, 2, 2]);
    assert!(floor == 2 || !was_sent && floor == 1, "{floor}");
    floors_reach(&cluster, ("S", "C"), floor).await;
    let kinds = Vec::from_iter(tap.entries().into_iter().map(|one| one.1));
    let is_snapshot =
        |kind: &EntryKind| matches!(kind, EntryKind::Snapshot | EntryKind::OldSnapshot);
    assert!(!kinds.is_empty() && !kinds.iter().any(is_snapshot), "{kinds:?}");
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(file.file_name());
        match file.path().is_dir() {
            true => copy_folder(&file.path(), &target),
            false => drop(fs::copy(file.path(), target).unwrap()),
        }
    }
}

async fn a_stop_while_streams_open(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut streams = Vec::new();
    for name in (0..8).map(|number| format!("S{number}")) {
        let group = raft_group(&stream_led_by_first(&js, &name, json!({})).await);
        js.publish(&name, "kept").await;
        replicas_hold(&cluster, &name, [1, 1, 1]).await;
        streams.push((name, group));
    }
    cluster.stop(2).await;
    for groups_open in [0, 1, 2, 4] {
        cluster.start(2).await;
        eventually(ELECTION, async || {
            cluster.server(2).json("/jsz").await["ha_assets"].as_u64() > Some(groups_open)
        })
        .await;
        cluster.stop(2).await;
        for (name, group) in &streams {
            let vote = log_dir(&cluster, 2, group).join("tav.idx");
            assert!(vote.exists() && newest_snapshot(&cluster, 2, group).is_some(), "{name}");
            assert!(messages_dir(&cluster, 2, name).join("1.blk").exists(), "{name}");
        }
    }
    cluster.start(2).await;
    cluster.healthy(2).await;
}

/// Upstream's replicas begin anew after a message that does not follow their last one.
async fn reservations_after_a_mismatch(cx: Cx) {
    const RESERVED: u64 = 1 << 30;
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({"max_bytes": RESERVED})).await);
    js.publish("S", "first").await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    let are_reserved = async || {
        for at in 0..3 {
            let jsz = cluster.server(at).json("/jsz").await;
            if jsz["reserved_storage"] != RESERVED || jsz["reserved_memory"] != 0 {
                return false;
            }
        }
        true
    };
    assert!(are_reserved().await);
    (0..3).for_each(|at| cluster.server(at).allow_errors("last sequence mismatch"));
    let time_ns = jiff::Timestamp::now().as_nanosecond() as i64;
    let stray = Message { last_seq: 100, time_ns, subject: b"S", ..Message::default() };
    // docs/deviations.md, skipped-sequences.
    if cx.on_upstream() {
        forward(&cluster, 0, &group, message_entry(stray)).await;
    } else {
        let (sys, entry) = (cluster.sys(0).await, message_entry(stray));
        sys.client.publish(format!("$NRG.P.{group}"), entry.into()).await.unwrap();
        sys.client.flush().await.unwrap();
    }
    js.publish_at_last("S", "next").await;
    js.stream_leader("S").await;
    eventually(PATIENCE, are_reserved).await;
}

async fn gaps_are_applied_once(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "first").await;
    // A new range, one within it, the next one, and one that overlaps.
    for (first, num, last) in
        [(2, 999, 1000), (100, 401, 1000), (1001, 1000, 2000), (1501, 1000, 2500)]
    {
        forward(&cluster, 0, &group, Gap { first, num, time: None }.encode()).await;
        let index = last_index(&cluster, 0, &group).await;
        for at in 0..3 {
            let applied = async || member(&cluster, at, &group).await["applied"].as_u64();
            eventually(PATIENCE, async || applied().await >= Some(index)).await;
            assert_eq!(extent(&cluster.copy(at, "S").await["state"]), [1, 1, last]);
        }
    }
    hand_lead(&js, "S", 1).await;
    assert_eq!(js.publish_at_last("S", "next").await, 2501);
    replicas_hold(&cluster, "S", [2, 1, 2501]).await;
}

async fn a_forwarded_proposal_is_confirmed(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "first").await;
    let entry = Gap { first: 2, num: 122, time: None }.encode();
    let answer = sys.client.request(format!("$NRG.P.{group}"), entry.into()).await.unwrap();
    assert!(answer.payload.is_empty());
    replicas_hold(&cluster, "S", [1, 1, 123]).await;
}

async fn removals_during_a_backup(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let payload = noise(500_000);
    for (name, subject, request, left) in [
        ("ONE", "MSG.DELETE", json!({"seq": 1, "no_erase": true}), [5, 2, 6]),
        ("SOME", "PURGE", json!({"keep": 1}), [1, 6, 6]),
        ("ALL", "PURGE", Value::Null, [0, 7, 6]),
    ] {
        stream_led_by_first(&js, name, json!({})).await;
        for _ in 0..6 {
            js.publish(name, &payload).await;
        }
        // Nobody acknowledges the chunks, so the backup goes on when its server has become a follower.
        let inbox = js.client.new_inbox();
        let mut chunks = js.subscribe(&inbox).await;
        let backup = json!({"deliver_subject": inbox, "chunk_size": 1024, "window_size": 1024});
        js.ask(&format!("STREAM.SNAPSHOT.{name}"), backup).await;
        next(&mut chunks).await;
        hand_lead(&js, name, 1).await;
        js.ask(&format!("STREAM.{subject}.{name}"), request).await;
        replicas_hold(&cluster, name, left).await;
    }
}

async fn sizes_of_blocks(cx: Cx) {
    const MIB: u64 = 1 << 20;
    const PIECE: usize = 100_000;
    let cluster = cluster_with(&cx, 3, "", "").await;
    let js = cluster.js(0).await;
    let payload = noise(PIECE);
    let pieces = |size: u64| size / PIECE as u64 + 3;
    // A block is full when the next one is there.
    let are_full_at = async |folder: &dyn Fn(usize) -> std::path::PathBuf, size: u64| {
        for folder in (0..3).map(folder) {
            let len = |block: &str| fs::metadata(folder.join(block)).map_or(0, |file| file.len());
            let is_full = || len("2.blk") > 0 && len("1.blk") > size - 3 * PIECE as u64;
            eventually(PATIENCE, async || is_full()).await;
            assert!(len("1.blk") <= size, "{folder:?}: {}", len("1.blk"));
        }
    };
    // Logs are trimmed meanwhile, and this server has one size for the blocks of all logs.
    let log_stays_within = |group: &str, size: u64| {
        for at in 0..3 {
            let files = fs::read_dir(log_dir(&cluster, at, group).join("msgs")).unwrap().flatten();
            let largest = files.filter_map(|file| Some(file.metadata().ok()?.len())).max();
            assert!(largest <= Some(size), "{group}: {largest:?}");
        }
    };
    let bucket = json!({"max_msgs_per_subject": 64, "discard": "new", "allow_rollup_hdrs": true});
    for (name, config, size) in [("S", json!({}), 8 * MIB), ("KV_B", bucket, 4 * MIB)] {
        let group = raft_group(&stream_led_by_first(&js, name, config).await);
        for piece in 0..pieces(size) {
            js.publish(name, &payload).await;
            if piece % 16 == 15 {
                log_stays_within(&group, 4 * MIB);
            }
        }
        are_full_at(&|at| messages_dir(&cluster, at, name), size).await;
    }
    // The end of a pull request that nobody knows changes nothing.
    let group = raft_group(&consumer_led_by_first(&js, "S", json!({})).await);
    for _ in 0..pieces(4 * MIB) {
        forward(&cluster, 0, &group, [&[REQUEST_ENDED], payload.as_bytes()].concat()).await;
    }
    log_stays_within(&group, 4 * MIB);
    let of_meta_log = if cx.on_upstream() { MIB } else { 2 * MIB };
    for number in 0..pieces(of_meta_log) {
        let config = json!({"metadata": {"padding": payload, "number": number.to_string()}});
        js.ask("STREAM.UPDATE.S", stream("S", 3, config)).await;
    }
    log_stays_within(META, of_meta_log);
}
