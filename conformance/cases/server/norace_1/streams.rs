//! Streams with many messages: over a restart, when most are replaced or removed, and as a lock.

use super::super::jetstream_consumer::client::{Js, SECOND, start};
use super::load;
use crate::Cx;
use crate::cases::js;
use crate::kit::{PATIENCE, Server, eventually, in_time};
use data_encoding::BASE64;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::{Duration, Instant};

crate::cases! {
    "server/norace_1_test.go",
    wire all_expired_while_it_was_away => ["TestNoRaceJetStreamSlowRestartWithManyExpiredMsgs"],
    wire encrypted_from_now_on => ["TestNoRaceJetStreamEncryptionEnabledOnRestartWithExpire"],
    wire what_is_replaced_leaves_the_disk => ["TestNoRaceJetStreamFileStoreCompaction"],
    wire last_sequences_while_blocks_are_rewritten => ["TestNoRaceJetStreamLastSubjSeqAndFilestoreCompact"],
    wire one_subject_of_many_is_purged => ["TestNoRaceJetStreamClusterExtendedStreamPurgeStall"],
    wire most_are_gone => ["TestNoRaceJetStreamMemstoreWithLargeInteriorDeletes"],
    wire one_client_has_the_lock => ["TestNoRaceJetStreamKVLock"],
    not_applicable "TestNoRaceJetStreamFileStoreBufferReuse" => "skipped by upstream; prints how long publishing and reading take and what Go's heap holds then, and asserts nothing of it",
    not_applicable "TestNoRaceJetStreamRebuildDeDupeAndMemoryPerf" => "skipped by upstream; prints how fast a million ids are stored and read again and what Go's heap holds, and asserts nothing of it",
    not_applicable "TestNoRaceJetStreamMemoryUsageOnLimitedStreamWithMirror" => "skipped by upstream; prints how many messages a second are stored and what Go's heap holds, and asserts nothing of it",
}

/// A restart takes less, also with a debug build on a busy machine.
const RESTART: Duration = Duration::from_secs(20);

fn state(info: &Value) -> [u64; 3] {
    let number = |field: &str| info["state"][field].as_u64().expect("a number");
    ["messages", "first_seq", "last_seq"].map(number)
}

async fn extent(js: &mut Js, stream: &str) -> [u64; 3] {
    state(&js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await)
}

async fn all_expired_while_it_was_away(cx: Cx) {
    const COUNT: usize = 50_000;
    let (mut server, mut js) = start(&cx).await;
    // Long enough to have all of them before the first one ends.
    js.stream("ORDERS", &["orders.*"], json!({"max_age": 4 * SECOND})).await;
    js.consumer("ORDERS", "c22", json!({"filter_subject": "orders.*"})).await;
    load(&mut js, COUNT, "OK", |number| format!("orders.{number}")).await;
    let last = Instant::now();
    server.stop().await;
    eventually(PATIENCE, async || last.elapsed() > Duration::from_millis(4100)).await;
    let begin = Instant::now();
    let (_server, mut js) = start(&cx).await;
    in_time!(begin.elapsed() < RESTART, "{:?}", begin.elapsed());
    let end = COUNT as u64;
    eventually(PATIENCE, async || extent(&mut js, "ORDERS").await == [0, end + 1, end]).await;
}

async fn encrypted_from_now_on(cx: Cx) {
    const KEPT: usize = 1000;
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo", "bar"], json!({"max_msgs": KEPT})).await;
    let subject = |number: usize| ["foo", "bar"][number % 2].to_owned();
    let last = load(&mut js, 2 * KEPT, &"x".repeat(1024), subject).await;
    js.consumer("TEST", "dlc", json!({})).await;
    let before = extent(&mut js, "TEST").await;
    assert_eq!(before, [KEPT as u64, last - KEPT as u64 + 1, last]);
    server.stop().await;
    let server = cx.server("jetstream: {key: 's3cr3t!', store_dir: \"{dir}/js\"}").await;
    let mut js = Js::connect(&server).await;
    assert_eq!(extent(&mut js, "TEST").await, before);
    let msgs = js.fetch("TEST", "dlc", KEPT).await;
    assert!(msgs.iter().all(|msg| msg.payload.len() == 1024));
}

/// Bytes of the stream's blocks on disk.
fn on_disk(cx: &Cx, stream: &str) -> u64 {
    let dir = cx.dir().join(format!("js/jetstream/$G/streams/{stream}/msgs"));
    let files = std::fs::read_dir(dir).expect("a stream's folder").flatten();
    let blocks = files.filter(|file| file.path().extension().is_some_and(|ext| ext == "blk"));
    blocks.filter_map(|file| file.metadata().ok()).map(|data| data.len()).sum()
}

async fn what_is_replaced_leaves_the_disk(cx: Cx) {
    const KEYS: usize = 10_000;
    let (_server, mut js) = start(&cx).await;
    js.stream("KV", &["KV.>"], json!({"max_msgs_per_subject": 1})).await;
    let payload = "x".repeat(4096);
    js.publish("KV.FM", &[&payload]).await;
    for _ in 0..2 {
        load(&mut js, KEYS, &payload, |number| format!("KV.{number}")).await;
    }
    let info = js.ok("STREAM.INFO.KV", Value::Null).await;
    assert_eq!(state(&info), [KEYS as u64 + 1, 1, 2 * KEYS as u64 + 1]);
    let used = info["state"]["bytes"].as_u64().expect("bytes");
    // Four fifths of what is on disk is in use.
    eventually(PATIENCE, async || on_disk(&cx, "KV") * 4 < used * 5).await;
}

async fn last_sequences_while_blocks_are_rewritten(cx: Cx) {
    const SESSIONS: u64 = 4000;
    let server = cx.server(js::ON).await;
    let mut js = js::Js::new(&server).await;
    js.create("MQTT_sess", json!({"subjects": ["MQTT.sess.>"], "max_msgs_per_subject": 1})).await;
    let (short, long) = ("x".repeat(40), "x".repeat(380));
    let mut seq = 0;
    for _ in 0..2 {
        for first in (0..SESSIONS).step_by(100) {
            for session in first..first + 100 {
                let subject = format!("MQTT.sess.client_{session}");
                js.send(&subject, "_R.x", "", &short).await;
                seq += 1;
                let expected = format!("Nats-Expected-Last-Subject-Sequence: {seq}\r\n");
                js.send(&subject, "_R.x", &expected, &long).await;
                seq += 1;
            }
            for stored in seq - 199..=seq {
                assert_eq!(js.answer_to("_R.x").await.payload, js::ack("MQTT_sess", stored));
            }
        }
    }
    assert_eq!(js.extent("MQTT_sess").await, [SESSIONS, 2 * SESSIONS + 2, 4 * SESSIONS]);
}

async fn one_subject_of_many_is_purged(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("KV", &["kv.>"], json!({})).await;
    load(&mut js, 50_000, &"x".repeat(1024), |number| format!("kv.{}", number % 1000)).await;
    let begin = Instant::now();
    let answer = js.ok("STREAM.PURGE.KV", json!({"filter": "kv.20"})).await;
    in_time!(begin.elapsed() < Duration::from_secs(2), "{:?}", begin.elapsed());
    assert_eq!(answer["purged"], 50);
    assert_eq!(extent(&mut js, "KV").await, [49_950, 1, 50_000]);
}

async fn most_are_gone(cx: Cx) {
    const COUNT: usize = 200_000;
    let (_server, mut js) = start(&cx).await;
    let config = json!({"max_msgs_per_subject": 1, "storage": "memory"});
    js.stream("TEST", &["foo", "bar"], config).await;
    js.publish("foo", &["Hello World!"]).await;
    load(&mut js, COUNT, "Hello World!", |_| "bar".to_owned()).await;
    let begin = Instant::now();
    let info = js.ok("STREAM.INFO.TEST", json!({"deleted_details": true})).await;
    in_time!(begin.elapsed() < Duration::from_secs(2), "{:?}", begin.elapsed());
    assert_eq!(state(&info), [2, 1, COUNT as u64 + 1]);
    assert_eq!(info["state"]["num_deleted"], COUNT - 1);
    assert_eq!(info["state"]["deleted"].as_array().map(Vec::len), Some(COUNT - 1));
}

/// Many clients take a lock and give it back, as a key-value bucket has it: the lock is free while
/// its key is not there or its last message says that it was deleted.
async fn one_client_has_the_lock(cx: Cx) {
    const CLIENTS: usize = 30;
    const EACH: usize = 5;
    let server = cx.server(js::ON).await;
    let mut js = js::Js::new(&server).await;
    js.create("KV_LOCKS", json!({"subjects": ["$KV.LOCKS.>"], "max_msgs_per_subject": 1})).await;
    let holders = Cell::new(0);
    join_all((0..CLIENTS).map(|number| lock_and_unlock(&server, number, EACH, &holders))).await;
    let last = js.extent("KV_LOCKS").await[2];
    assert_eq!(last, 2 * (CLIENTS * EACH) as u64, "locked and unlocked that often");
}

async fn lock_and_unlock(server: &Server, number: usize, times: usize, holders: &Cell<u32>) {
    let mut js = js::Js::apart(server, format!("_LOCK{number}").leak()).await;
    let publish = async |js: &mut js::Js, revision: &Value, lines: &str| {
        let lines = format!("Nats-Expected-Last-Subject-Sequence: {revision}\r\n{lines}");
        let answer = js.publish("$KV.LOCKS.MY_LOCK", &lines, "Z").await;
        serde_json::from_str::<Value>(&answer).expect("an answer")
    };
    let mut done = 0;
    while done < times {
        let request = json!({"last_by_subj": "$KV.LOCKS.MY_LOCK"});
        let last = js.try_ask("STREAM.MSG.GET.KV_LOCKS", request).await;
        let message = &last["message"];
        let headers = BASE64.decode(message["hdrs"].as_str().unwrap_or_default().as_bytes());
        let headers = String::from_utf8(headers.expect("base64")).expect("text");
        let free = match message {
            Value::Null => json!(0),
            message if headers.contains("KV-Operation: DEL") => message["seq"].clone(),
            _ => continue,
        };
        let taken = publish(&mut js, &free, "").await;
        if taken["error"].is_object() {
            continue;
        }
        holders.set(holders.get() + 1);
        assert_eq!(holders.get(), 1, "two have the lock");
        js.raw.flush().await;
        holders.set(holders.get() - 1);
        let released = publish(&mut js, &taken["seq"], "KV-Operation: DEL\r\n").await;
        assert!(released["error"].is_null(), "{released}");
        done += 1;
    }
}
