//! Messages that come twice.

use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire within_the_window => ["TestJetStreamPublishDeDupe"],
    wire by_the_right_header => ["TestJetStreamMsgIDHeaderCollision"],
    wire with_a_stale_expectation => [],
    better of_messages_that_are_gone => "ids-of-removed",
}

const WINDOW_NS: u64 = 400_000_000;

fn id(id: &str) -> String {
    format!("Nats-Msg-Id: {id}\r\n")
}

fn again(seq: u64) -> String {
    format!("{{\"stream\":\"S\",\"seq\":{seq},\"duplicate\": true}}")
}

async fn within_the_window(cx: Cx) {
    crate::exercises!("gap_areas", "4.4");
    crate::exercises!("protocol", "header|Nats-Msg-Id");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    let config = json!({"subjects": ["foo"], "duplicate_window": WINDOW_NS});
    js.create("S", config).await;
    for (seq, name) in (1..).zip(["AA", "BB", "CC", "ZZ"]) {
        assert_eq!(js.publish("foo", &id(name), "").await, ack("S", seq));
        assert_eq!(js.publish("foo", &id(name), "").await, again(seq));
    }
    // After its time an id is as good as new.
    eventually(PATIENCE, async || js.publish("foo", &id("AA"), "").await == ack("S", 5)).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    // Without a window of its own, a stream has two minutes; ids are known after a restart.
    js.create("S", json!({"subjects": ["foo"], "duplicate_window": 120_000_000_000_u64})).await;
    for (seq, name) in (1..).zip(["AAAA", "BBBB", "CCCC"]) {
        assert_eq!(js.publish("foo", &id(name), "").await, ack("S", seq));
    }
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (seq, name) in (1..).zip(["AAAA", "BBBB", "CCCC"]) {
        assert_eq!(js.publish("foo", &id(name), "").await, again(seq));
    }
    assert_eq!(js.extent("S").await, [3, 1, 3]);
}

async fn by_the_right_header(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "duplicate_window": 120_000_000_000_u64})).await;
    for (seq, lines) in (1..).zip([
        "Nats-Msg-Id: 1\r\n",
        "Orig-Nats-Msg-Id: 1\r\n",
        "Original-Nats-Msg-Id: 1\r\nReally-Original-Nats-Msg-Id: 1\r\n",
        "X: Nats-Msg-Id:1\r\n",
        "nats-msg-id: 1\r\n",
        "Nats-Msg-Id: \r\n",
    ]) {
        assert_eq!(js.publish("foo", lines, "ok").await, ack("S", seq), "{lines}");
    }
    assert_eq!(js.publish("foo", "X: y\r\nNats-Msg-Id:1\r\n", "ok").await, again(1));
}

/// With one replica, what is expected counts first.
async fn with_a_stale_expectation(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Msg-Id", "header|Nats-Expected-Last-Sequence");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "duplicate_window": 120_000_000_000_u64})).await;
    let lines = id("a") + "Nats-Expected-Last-Sequence: 0\r\n";
    assert_eq!(js.publish("foo", &lines, "").await, ack("S", 1));
    let wrong = refusal("S", 400, 10071, "wrong last sequence: 1");
    assert_eq!(js.publish("foo", &lines, "").await, wrong);
}

/// An id counts although its message is deleted or evicted; upstream forgets it at a restart.
async fn of_messages_that_are_gone(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Msg-Id");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("FULL", json!({"subjects": ["full"], "max_msgs": 1})).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    for (seq, name) in (1..).zip(["a", "b", "c"]) {
        js.publish("full", &id(name), "").await;
        assert_eq!(js.publish("foo", &id(name), "").await, ack("S", seq));
    }
    let evicted = js.publish("full", &id("a"), "").await;
    assert_eq!(evicted, r#"{"stream":"FULL","seq":1,"duplicate": true}"#);
    js.ask("STREAM.MSG.DELETE.S", json!({"seq": 2})).await;
    for (seq, name) in (1..).zip(["a", "b", "c"]) {
        assert_eq!(js.publish("foo", &id(name), "").await, again(seq));
    }
    // Dropping a server kills it.
    drop(server);
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.publish("foo", &id("a"), "").await, again(1));
    let expected = if cx.on_upstream() { ack("S", 4) } else { again(2) };
    assert_eq!(js.publish("foo", &id("b"), "").await, expected);
}
