//! Entries and snapshots that are cut short or damaged.

use super::cluster::cluster;
use super::js::leader_of;
use super::raft_traffic::{forward, message_entry};
use super::replicas::raft_group;
use crate::Cx;
use nats_server::jetstream::plan::table::{Change, Table};
use nats_server::jetstream::stream::replica::{Entry, Message, batch_head};
use nats_server::raft::wire::{AppendEntry, EntryKind};
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    library messages => ["TestJetStreamClusterDecodeStreamMsgRejectsMalformed", "TestJetStreamClusterDecodeStreamMsgRejectOversizedLength"],
    library messages_of_a_batch => ["TestJetStreamClusterDecodeBatchMsgRejectsMalformed"],
    cluster updates_of_a_consumer => ["TestJetStreamClusterDecodeUpdatesRejectMalformed", "TestJetStreamClusterApplyEntriesRejectEmptyNormal"],
    library empty_entries => ["TestJetStreamClusterApplyEntriesRejectEmptyNormal"],
    library meta_snapshots => ["TestJetStreamClusterMetaSnapshotDecodeError"],
    not_applicable "TestJetStreamClusterBusyStreams" => "skipped by upstream; a manual load of 25 runs of four minutes each",
}

const MESSAGE: Message<'static> = Message {
    stamp: None,
    last_seq: 12_345,
    time_ns: 67_890,
    subject: &[b's'; 20],
    reply: &[b'r'; 10],
    headers: &[b'h'; 10],
    payload: &[b'p'; 10],
    checked: true,
    wanted: None,
};

fn messages() {
    let bytes = message_entry(MESSAGE).split_off(1);
    assert_eq!(Message::decode(&bytes), Some(MESSAGE));
    // Older servers write no flags.
    let flags = 16 + (2 + 20) + (2 + 10) + (2 + 10) + (4 + 10);
    assert_eq!(Message::decode(&bytes[..flags]), Some(Message { checked: false, ..MESSAGE }));
    for end in 0..flags {
        assert_eq!(Message::decode(&bytes[..end]), None, "{end}");
    }
    let mut oversized = bytes;
    oversized[flags - 14..flags - 10].fill(0xff);
    assert_eq!(Message::decode(&oversized), None);
}

fn messages_of_a_batch() {
    let head = batch_head(b"batch", 7, false);
    let entry = [&head[..], &message_entry(MESSAGE)[1..]].concat();
    let Some(Entry::Batched(b"batch", 7, false, body)) = Entry::decode(&entry) else {
        panic!("{:?}", Entry::decode(&entry));
    };
    assert_eq!(body.message(&mut Vec::new()), Some(MESSAGE));
    for end in 0..head.len() {
        assert!(Entry::decode(&entry[..end]).is_none(), "{end}");
    }
}

async fn updates_of_a_consumer(cx: Cx) {
    let cluster = cluster(&cx, 2).await;
    let js = cluster.js(0).await;
    js.stream("S", 2, json!({})).await;
    let seq = 10_u64.to_le_bytes();
    // A delivery, an acknowledgement, a skip and a reset, and where each is cut.
    let updates = [
        (vec![7, 10, 20, 1, 2], &[0, 1, 2, 3, 4][..]),
        (vec![8, 10, 20], &[1, 2]),
        ([&[10], &seq[..]].concat(), &[1, 2, 8]),
        ([&[18], &seq[..]].concat(), &[1, 2, 8]),
    ];
    let cut =
        updates.iter().flat_map(|(entry, ends)| ends.iter().map(|end| entry[..*end].to_vec()));
    for (number, entry) in cut.enumerate() {
        let name = format!("C{number}");
        let info = js.consumer("S", &name, json!({})).await;
        let (leader, group) = (leader_of(&info), raft_group(&info));
        let complaint = match cx.on_upstream() {
            true => format!("{name}': jetstream cluster bad replicated"),
            false => format!(
                "[{group}] Critical write error: a committed entry or snapshot is unreadable"
            ),
        };
        for at in 0..2 {
            cluster.server(at).allow_errors(&complaint);
            cluster.server(at).allow_errors("could not decode consumer");
            cluster
                .server(at)
                .allow_errors(&format!("{name}' critical write error: jetstream cluster bad"));
        }
        forward(&cluster, leader, &group, entry).await;
        cluster.server(leader).log_line(&complaint).await;
    }
    assert_eq!(js.publish("S", "").await, 1);
}

fn empty_entries() {
    // A header that announces one entry, and an entry of only its kind.
    let sent = [&[0; 40][..], &[1, 0], &[1, 0, 0, 0], &[0]].concat();
    let sent = AppendEntry::decode(sent.into()).unwrap();
    let [entry] = Vec::from_iter(sent.entries())[..] else { panic!("not one entry") };
    assert!(entry.kind == EntryKind::Normal && entry.data.is_empty());
    assert!(Change::decode(entry.data).is_err());
    assert!(Entry::decode(entry.data).is_none());
}

fn meta_snapshots() {
    assert_eq!(Table::decode(b"").unwrap().counts(), (0, 0));
    assert!(Table::decode(b"these bytes are no table").is_err());
    // Sound compression around something else: its length, and one literal of two bytes.
    assert!(Table::decode(b"\x02\x04[]").is_ok());
    assert!(Table::decode(b"\x02\x04[{").is_err());
}
