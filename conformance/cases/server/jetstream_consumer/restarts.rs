//! Consumers of a stream whose messages changed while the server was away.

use super::client::{Js, SECOND, numbers, start};
use crate::Cx;
use crate::kit::in_time;
use nats_server::base::Env;
use nats_server::store::file::store::{FileStore, Options};
use nats_server::store::stream::{NewMessage, StreamStore};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Instant;

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire messages_are_lost => ["TestJetStreamConsumerReconcileConsumerAfterStreamDataLoss"],
    wire messages_are_removed => ["TestJetStreamConsumerPendingLowerThanStreamFirstSeq"],
    wire a_long_gap_before_the_last => ["TestJetStreamConsumerEfficientInterestStateCheck"],
    wire a_long_nak_delay_goes_on => [],
    better its_state_is_damaged => "consumer-state-damaged",
    not_applicable "TestJetStreamConsumerWithCorruptStateIsDeleted" => "expects the consumer to be gone, which begins anew here (docs/deviations.md, consumer-state-damaged)",
    wire a_mirror_has_read_nothing_yet => ["TestJetStreamConsumerEOFBugNewFileStore"],
}

fn stream_dir(cx: &Cx) -> PathBuf {
    cx.dir().join("js/jetstream/$G/streams/TEST")
}

/// Changes the messages of stream TEST; no server may run.
fn change(cx: &Cx, edit: impl FnOnce(&mut FileStore, i64)) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.expect("after 1970").as_nanos() as i64;
    let opened = FileStore::open(&Env::os(), &stream_dir(cx), Options::default(), now);
    let mut store = opened.expect("a sound stream").store;
    edit(&mut store, now);
    store.stop().expect("it is written");
}

/// Delivered and acknowledged: stream and consumer sequences.
fn positions(info: &Value) -> [u64; 4] {
    [
        "/delivered/stream_seq",
        "/delivered/consumer_seq",
        "/ack_floor/stream_seq",
        "/ack_floor/consumer_seq",
    ]
    .map(|at| info.pointer(at).and_then(Value::as_u64).expect("a number"))
}

async fn a_long_nak_delay_goes_on(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["delayed", "due"]).await;
    js.consumer("TEST", "C", json!({"ack_wait": SECOND})).await;
    let delayed = js.fetch("TEST", "C", 2).await.remove(0);
    js.ack(&delayed, "-NAK 1h").await;
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    for _ in 0..3 {
        assert_eq!(js.fetch("TEST", "C", 1).await[0].payload, "due");
    }
}

async fn messages_are_lost(cx: Cx) {
    for count in [1, 2] {
        let (mut server, mut js) = start(&cx).await;
        js.stream("TEST", &["foo"], json!({})).await;
        js.publish("foo", &["", ""][..count]).await;
        js.consumer("TEST", "C", json!({})).await;
        for msg in js.fetch("TEST", "C", count).await {
            js.ack(&msg, "").await;
        }
        let last = count as u64;
        assert_eq!(positions(&js.info("TEST", "C").await), [last; 4]);
        server.stop().await;
        let block = stream_dir(&cx).join("msgs/1.blk");
        if count == 1 {
            std::fs::remove_file(&block).expect("a block");
        } else {
            let file = std::fs::File::options().write(true).open(&block).expect("a block");
            let len = file.metadata().expect("its length").len();
            file.set_len(len / 2 + 1).expect("shorter");
        }
        std::fs::remove_file(stream_dir(&cx).join("msgs/index.db")).expect("an index");
        // No manifest may know of the message; see `missing-files` in docs/deviations.md.
        _ = std::fs::remove_dir_all(cx.dir().join("js/jetstream/.snap-staging"));
        let (mut server, mut js) = start(&cx).await;
        // The sequence that was lost is used again, and the consumer delivers it.
        assert_eq!(js.publish("foo", &["new"]).await, last);
        let msg = js.fetch("TEST", "C", 1).await.remove(0);
        assert_eq!(numbers(&msg), [1, last, last + 1, 0]);
        js.ack(&msg, "").await;
        let info = js.info("TEST", "C").await;
        assert_eq!(positions(&info), [last, last + 1, last, last + 1]);
        assert_eq!((&info["num_pending"], &info["num_ack_pending"]), (&json!(0), &json!(0)));
        server.stop().await;
        std::fs::remove_dir_all(cx.dir().join("js")).expect("the store's folder");
    }
}

async fn messages_are_removed(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["x"; 10]).await;
    js.raw.send("SUB d d\r\n").await;
    js.consumer("TEST", "C", json!({"deliver_subject": "d"})).await;
    for msg in js.msgs(10).await {
        js.ack(&msg, "").await;
    }
    server.stop().await;
    change(&cx, |store, _| _ = store.compact(1_000_000).expect("a purge"));
    let (_server, mut js) = start(&cx).await;
    let info = js.ok("STREAM.INFO.TEST", Value::Null).await;
    assert_eq!(info["state"]["first_seq"], 1_000_000);
    assert_eq!(info["state"]["last_seq"], 999_999);
    js.raw.send("SUB d d\r\n").await;
    // It delivered no more than it did.
    let info = js.info("TEST", "C").await;
    assert_eq!(
        (&info["num_ack_pending"], &info["delivered"]["stream_seq"]),
        (&json!(0), &json!(10))
    );
    js.publish("foo", &["x"]).await;
    assert_eq!(numbers(&js.msg().await), [1, 1_000_000, 11, 0]);
}

async fn a_long_gap_before_the_last(cx: Cx) {
    const GAP: u64 = 10_000_000;
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"retention": "interest"})).await;
    js.consumer("TEST", "C", json!({"ack_wait": 60 * SECOND})).await;
    js.publish("foo", &["1", "2"]).await;
    server.stop().await;
    change(&cx, |store, now| {
        store.skip_many(3, GAP, now).expect("a gap");
        let message =
            NewMessage { subject: b"foo", headers: b"", payload: b"3", ..NewMessage::default() };
        assert_eq!(store.store(message, now).expect("a message"), GAP + 3);
    });
    let (mut server, mut js) = start(&cx).await;
    let msgs = js.fetch("TEST", "C", 3).await;
    assert_eq!(numbers(&msgs[2])[1], GAP + 3);
    js.ack(&msgs[0], "").await;
    server.stop().await;
    // A server that starts looks which messages its consumers still need.
    let begin = Instant::now();
    let (server, mut js) = start(&cx).await;
    let info = js.ok("STREAM.INFO.TEST", Value::Null).await;
    let took = crate::cases::server::pse::worked(&server, begin);
    in_time!(took.as_secs() < 5, "{took:?}");
    assert_eq!((&info["state"]["messages"], &info["state"]["first_seq"]), (&json!(2), &json!(2)));
    assert_eq!(js.info("TEST", "C").await["num_ack_pending"], 2);
}

async fn a_mirror_has_read_nothing_yet(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.bar.*"], json!({})).await;
    js.stream("M", &[], json!({"mirror": {"name": "TEST"}})).await;
    js.raw.send("SUB d d\r\n").await;
    let config = json!({"deliver_subject": "d", "filter_subject": "foo.>"});
    js.consumer("M", "C", config).await;
    js.publish("foo.bar.baz", &["OK"; 100]).await;
    for msg in js.msgs(100).await {
        js.ack(&msg, "").await;
    }
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    js.raw.send("SUB d d\r\n").await;
    js.publish("foo.bar.baz", &["OK"]).await;
    assert_eq!(numbers(&js.msg().await)[..3], [1, 101, 101]);
}

async fn its_state_is_damaged(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.publish("foo", &["x"; 3]).await;
    for msg in js.fetch("TEST", "C", 2).await {
        js.ack(&msg, "").await;
    }
    server.stop().await;
    let file = stream_dir(&cx).join("obs/C/o.dat");
    let len = std::fs::read(&file).expect("a state").len();
    std::fs::write(&file, vec![0; len]).expect("zeros");
    let (server, mut js) = start(&cx).await;
    server.allow_errors("begins anew");
    if cx.on_upstream() {
        let answer = js.api("CONSUMER.INFO.TEST.C", Value::Null).await;
        assert_eq!(answer["error"]["err_code"], 10014);
        return;
    }
    server.log_line("Consumer 'TEST > C' begins anew").await;
    assert_eq!(numbers(&js.fetch("TEST", "C", 1).await[0]), [1, 1, 1, 2]);
    assert!(file.with_file_name("damaged.o.dat").exists());
}
