//! Atomic and fast batches on a replicated stream.

use super::cluster::{ELECTION, cluster};
use super::js::{Js, next_json, stream};
use super::replicas::{
    hand_lead, messages_dir, raft_group, raft_state, read_replica, replicas_hold,
    stream_led_by_first,
};
use crate::Cx;
use crate::kit::eventually;
use async_nats::HeaderMap;
use nats_server::jetstream::stream::replica::{Entry, Message, batch_head};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_batching_test.go",
    cluster only_whole_batches_are_applied => ["TestJetStreamAtomicBatchPublishProposeMultiple": "a batch over several entries, between plain messages, is stored only with its commit", "TestJetStreamAtomicBatchPublishProposeOnePartialBatch": "a batch without its first, middle or last message uses up no sequence", "TestJetStreamAtomicBatchPublishProposeMultiplePartialBatches": "a whole batch follows an open one of the same or another id", "TestJetStreamAtomicBatchPublishRejectPartialBatchOnLeaderChange": "all replicas drop an open batch at a leader change, and agree on the next sequence", "TestJetStreamAtomicBatchPublishContinuousBatchesStillMoveAppliedUp": "the applied index moves up to the start of the open batch"],
    cluster open_batches_end => ["TestJetStreamAtomicBatchPublishCleanup", "TestJetStreamAtomicBatchPublishProposeOne"],
    cluster a_batch_that_a_follower_stored_in_part => ["TestJetStreamAtomicBatchPublishPartiallyAppliedBatchOnRecovery"],
    cluster duplicates_in_a_fast_batch => ["TestJetStreamFastBatchPublishDuplicatesCluster"],
    library entries_of_a_batch => ["TestJetStreamAtomicBatchPublishEncode"],
    not_applicable "TestJetStreamFastBatchPublishFlowControlOnLeaderChangeAfterFailedCommitProposal" => "sets two private fields of a Go batch and reads them after two elections; TestJetStreamFastBatchPublishFlowControlOnLeaderChange has what a client sees",
    not_applicable "TestJetStreamAtomicBatchPublishPartialBatchInSharedAppendEntry" => "calls a private Go function and reads its offsets into a buffered entry; TestJetStreamAtomicBatchPublishProposeMultiplePartialBatches has what is stored",
    cluster fast_batches_outlive_their_leader => ["TestJetStreamFastBatchPublishFlowControlOnLeaderChange"],
}

/// The batch id, the place in it and whether it commits; an empty id for a plain message.
type Part = (&'static str, u8, bool);

/// The entry of a stream's log for a message to `S`, whose payload names the part.
fn log_entry(last_seq: u64, (id, seq, commits): Part) -> Vec<u8> {
    let sized = |text: &str| [&(text.len() as u16).to_le_bytes(), text.as_bytes()].concat();
    let mut entry = Vec::new();
    if !id.is_empty() {
        entry = [vec![16 + u8::from(commits)], sized(id), vec![seq]].concat();
    }
    let (payload, now) = (format!("{id}{seq}"), jiff::Timestamp::now().as_nanosecond() as u64);
    entry.push(4);
    entry.extend([last_seq, now].map(u64::to_le_bytes).concat());
    entry.extend(["S", "", ""].map(sized).concat());
    entry.extend((payload.len() as u32).to_le_bytes());
    entry.extend(payload.bytes().chain([0]));
    entry
}

/// A leader that dies while it proposes leaves such entries. Here they are forwarded to the leader.
async fn only_whole_batches_are_applied(cx: Cx) {
    const PLAIN: Part = ("", 0, false);
    let cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let group = raft_group(&stream_led_by_first(&js, "S", json!({"allow_atomic": true})).await);
    let (first, second, third) = (("a", 1, false), ("a", 2, false), ("a", 3, true));
    let stories: [(&[Part], &str); 9] = [
        (&[PLAIN, first, second, third, PLAIN], "0 a1 a2 a3 0"),
        (&[first, second, PLAIN], "0"),
        (&[first, third, PLAIN], "0"),
        (&[second, third, PLAIN], "0"),
        (&[first, ("b", 1, true)], "b1"),
        (&[first, ("b", 1, false), ("b", 2, true)], "b1 b2"),
        (&[first, ("a", 1, true)], "a1"),
        (&[first, first, ("a", 2, true)], "a1 a2"),
        (&[first, second, third, ("b", 1, false), ("b", 2, false)], "a1 a2 a3"),
    ];
    let index = async |field: &str| raft_state(&cluster, 0, &group).await[field].as_u64().unwrap();
    let mut entries: Vec<Vec<u8>> = Vec::new();
    for is_compressed in [false, true] {
        for part in stories.iter().flat_map(|(parts, _)| *parts) {
            let mut entry = log_entry(entries.len() as u64, *part);
            if is_compressed {
                // Operation 14 holds the message as a block of S2: its length, then one literal.
                let operation = if part.0.is_empty() { 0 } else { 4 + part.0.len() };
                let message = entry.split_off(operation + 1);
                let len = message.len() as u8;
                entry[operation] = 14;
                entry.extend([len, (len - 1) << 2]);
                entry.extend(message);
            }
            entries.push(entry);
        }
    }
    for entry in entries {
        let before = index("pindex").await;
        sys.client.publish(format!("$NRG.P.{group}"), entry.into()).await.unwrap();
        eventually(ELECTION, async || index("committed").await > before).await;
    }
    eventually(ELECTION, async || index("applied").await + 2 == index("committed").await).await;
    let mut expected: Vec<_> = stories.iter().flat_map(|(_, stored)| stored.split(' ')).collect();
    expected.extend_from_within(..);
    for at in [1, 2, 0] {
        let stored = read_replica(&js, "S", at).await;
        assert_eq!(Vec::from_iter(stored.iter().map(|copy| &copy.payload)), expected);
        expected.push("next");
        assert_eq!(js.publish_at_last("S", "next").await, expected.len() as u64);
    }
}

/// Sends a message of an atomic batch, and returns the answer: null until the commit.
pub(crate) async fn send_atomic(
    js: &Js,
    subject: &str,
    (id, seq, commits): Part,
    more: &[(&str, &str)],
) -> Value {
    let (mut headers, seq) = (HeaderMap::new(), seq.to_string());
    let own = [("Nats-Batch-Id", id), ("Nats-Batch-Sequence", &seq), ("Nats-Batch-Commit", "1")];
    for &(name, value) in own[..2 + usize::from(commits)].iter().chain(more) {
        headers.insert(name, value);
    }
    let answer = js.client.request_with_headers(subject.to_owned(), headers, "".into()).await;
    serde_json::from_slice(&answer.unwrap().payload).unwrap_or_default()
}

async fn open_batches_end(cx: Cx) {
    crate::exercises!("field_statements", "F24");
    const ADD: &[(&str, &str)] = &[("Nats-Incr", "1")];
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = |atomic: bool| json!({"allow_atomic": atomic, "allow_msg_counter": true});
    stream_led_by_first(&js, "S", config(true)).await;
    for end in ["delete", "disable", "step down"] {
        assert!(send_atomic(&js, "S", ("a", 1, false), ADD).await.is_null());
        if end == "delete" {
            js.ask("STREAM.DELETE.S", Value::Null).await;
            js.stream("S", 3, config(true)).await;
        } else if end == "disable" {
            for atomic in [false, true] {
                js.ask("STREAM.UPDATE.S", stream("S", 3, config(atomic))).await;
            }
        } else {
            hand_lead(&js, "S", 1).await;
        }
        hand_lead(&js, "S", 0).await;
        let answer = send_atomic(&js, "S", ("a", 2, true), ADD).await;
        assert_eq!(answer["error"]["err_code"], 10176, "{end}: {answer}");
    }
    assert_eq!(js.publish_with("S", ADD, "").await["val"], "1");
    // A batch that is refused at its commit adds nothing either.
    send_atomic(&js, "S", ("a", 1, false), ADD).await;
    assert!(send_atomic(&js, "S", ("a", 2, true), &[]).await["error"].is_object());
    send_atomic(&js, "S", ("a", 1, false), ADD).await;
    assert_eq!(send_atomic(&js, "S", ("a", 2, true), ADD).await["seq"], 3);
    assert_eq!(send_atomic(&js, "S", ("a", 3, true), ADD).await["error"]["err_code"], 10176);
    assert_eq!(js.publish_with("S", ADD, "").await["val"], "4");
    replicas_hold(&cluster, "S", [4, 1, 4]).await;
}

async fn a_batch_that_a_follower_stored_in_part(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"allow_atomic": true})).await;
    js.publish("S", "before").await;
    for seq in 1..=4 {
        // Long enough for upstream to compress it.
        send_atomic(&js, "S", ("a", seq, seq == 4), &[("Long", &"x".repeat(10_000))]).await;
    }
    assert_eq!(js.publish("S", "after").await, 6);
    let block = messages_dir(&cluster, 2, "S").join("1.blk");
    eventually(ELECTION, async || std::fs::read(&block).is_ok_and(|bytes| bytes.len() > 40_000))
        .await;
    cluster.kill(2);
    let bytes = std::fs::read(&block).unwrap();
    let next = |at: usize| at + usize::from(u16::from_le_bytes([bytes[at], bytes[at + 1]]));
    std::fs::write(&block, &bytes[..next(next(next(0)))]).unwrap();
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [6, 1, 6]).await;
    assert_eq!(read_replica(&js, "S", 0).await, read_replica(&js, "S", 2).await);
}

async fn fast_batches_outlive_their_leader(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    // A client of the next leader, which learns first when that takes messages.
    let js = cluster.js(1).await;
    let mut answers = js.subscribe("fast.>").await;
    stream_led_by_first(&js, "S", json!({"allow_batched": true})).await;
    js.publish_at_last("S", "before").await;
    let send = async |seq: u64, operation: u8| {
        let reply = format!("fast.id.2.fail.{seq}.{operation}.$FI");
        js.client.publish_with_reply("S", reply, "".into()).await.unwrap();
    };
    let flow = |seq: u64| json!({"type": "ack", "seq": seq, "msgs": 2});
    for seq in 1..=3 {
        send(seq, u8::from(seq > 1)).await;
    }
    assert_eq!([next_json(&mut answers).await, next_json(&mut answers).await], [0, 2].map(flow));
    replicas_hold(&cluster, "S", [4, 1, 4]).await;
    hand_lead(&js, "S", 1).await;
    assert_eq!(next_json(&mut answers).await, flow(3));
    send(4, 1).await;
    send(5, 1).await;
    assert_eq!(next_json(&mut answers).await, flow(5));
    send(6, 2).await;
    assert_eq!(
        next_json(&mut answers).await,
        json!({"stream": "S", "seq": 7, "batch": "id", "count": 6})
    );
    replicas_hold(&cluster, "S", [7, 1, 7]).await;
}

/// The duplicates arrive while the first message is still being replicated.
async fn duplicates_in_a_fast_batch(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut answers = js.subscribe("fast.>").await;
    stream_led_by_first(&js, "S", json!({"allow_batched": true})).await;
    js.publish_with("S", &[("Nats-Msg-Id", "old")], "").await;
    let send = async |seq: u64, operation: u8, id: &str| {
        let (reply, mut headers) =
            (format!("fast.id.4.fail.{seq}.{operation}.$FI"), HeaderMap::new());
        headers.insert("Nats-Msg-Id", id);
        js.client.publish_with_reply_and_headers("S", reply, headers, "".into()).await.unwrap();
    };
    send(1, 0, "new").await;
    for seq in 2..=8 {
        send(seq, 1, "old").await;
    }
    // One acknowledgement may stand for both windows.
    while next_json(&mut answers).await != json!({"type": "ack", "seq": 8, "msgs": 4}) {}
    send(9, 2, "old").await;
    assert_eq!(
        next_json(&mut answers).await,
        json!({"stream": "S", "seq": 2, "batch": "id", "count": 9})
    );
    replicas_hold(&cluster, "S", [2, 1, 2]).await;
}

fn entries_of_a_batch() {
    let message = Message {
        last_seq: 7,
        time_ns: 9,
        subject: b"S",
        reply: b"R",
        headers: b"NATS/1.0\r\n\r\n",
        payload: b"hi",
        ..Message::default()
    };
    let mut plain = Vec::new();
    message.encode(&mut plain);
    // An S2 block of one literal: the length of the block, then that of the literal.
    let packed = [&[plain.len() as u8, (plain.len() as u8 - 1) << 2], &plain[..]].concat();
    for commits in [false, true] {
        let head = batch_head(b"a", 3, commits);
        assert_eq!(head, log_entry(0, ("a", 3, commits))[..6]);
        for entry in [[&head[..], &plain].concat(), [&head[..5], &[14], &packed].concat()] {
            let Some(Entry::Batched(b"a", 3, ends, body)) = Entry::decode(&entry) else {
                panic!("not the batch: {entry:?}")
            };
            assert_eq!((ends, body.message(&mut Vec::new())), (commits, Some(message)));
        }
    }
}
