//! Messages that are not acknowledged, and what consumers say is pending.

use crate::Cx;
use crate::cases::server::jetstream_consumer::client::{Js, MS, SECOND, numbers, start, status};
use crate::kit::{PATIENCE, eventually, in_time};
use serde_json::{Value, json};
use std::time::Instant;

crate::cases! {
    "server/jetstream_test.go",
    wire all_in_order_each_time => ["TestJetStreamAckAllRedelivery"],
    wire how_many_are_left => ["TestJetStreamAckReplyStreamPending"],
    wire how_many_of_its_subject_are_left => ["TestJetStreamAckReplyStreamPendingWithAcks"],
    wire refused_and_refused => ["TestJetStreamRedeliverCount", "TestJetStreamCanNotNakAckd"],
    wire acknowledged_late => ["TestJetStreamRedeliverAndLateAck", "TestJetStreamPendingNextTimer"],
    wire refused_for_a_while => ["TestJetStreamNakRedeliveryWithNoWait"],
    wire longer_each_time => ["TestJetStreamBackOffCheckPending"],
    wire given_up_or_delivered_again => ["TestJetStreamMaxDeliveryRedeliveredReporting"],
    wire one_for_all_at_huge_sequences => ["TestJetStreamAckAllWithLargeFirstSequenceAndNoAckFloor", "TestJetStreamAckAllWithLargeFirstSequenceAndNoAckFloorWithInterestPolicy"],
}

const BOTH: [&str; 2] = ["memory", "file"];

async fn all_in_order_each_time(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        js.stream("S", &["S"], json!({"storage": storage})).await;
        js.publish("S", &["Hello World!"; 50]).await;
        js.raw.send("SUB d d\r\n").await;
        let config = json!({"deliver_subject": "d", "ack_policy": "all", "ack_wait": 100 * MS});
        js.consumer("S", "C", config).await;
        for delivery in 1..=5 {
            for seq in 1..=50 {
                let expected = [delivery, seq, (delivery - 1) * 50 + seq];
                assert_eq!(numbers(&js.msg().await)[..3], expected);
            }
        }
        js.raw.send("UNSUB d\r\n").await;
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

/// Fetches a message, after which so many are pending.
async fn left(js: &mut Js, consumer: &str, count: u64) {
    eventually(PATIENCE, async || js.info("Q", consumer).await["num_pending"] == count + 1).await;
    assert_eq!(numbers(&js.fetch("Q", consumer, 1).await[0])[3], count);
}

async fn how_many_are_left(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        let config = |max_age: i64| {
            json!({
                "name": "Q", "subjects": ["foo.*"], "storage": storage, "retention": "workqueue",
                "max_age": max_age,
            })
        };
        js.ok("STREAM.CREATE.Q", config(0)).await;
        let many = ["Hello World!"; 100];
        js.consumer("Q", "ALL", json!({})).await;
        js.publish("foo.1", &many).await;
        left(&mut js, "ALL", 99).await;
        js.publish("foo.1", &many).await;
        left(&mut js, "ALL", 198).await;
        js.ok("STREAM.PURGE.Q", Value::Null).await;
        js.publish("foo.1", &["new"]).await;
        left(&mut js, "ALL", 0).await;
        js.publish("foo.22", &many).await;
        left(&mut js, "ALL", 99).await;
        // One that was delivered, and one that was not.
        js.ok("STREAM.MSG.DELETE.Q", json!({"seq": 201})).await;
        left(&mut js, "ALL", 98).await;
        js.ok("STREAM.MSG.DELETE.Q", json!({"seq": 250})).await;
        left(&mut js, "ALL", 96).await;
        js.ok("STREAM.UPDATE.Q", config(100 * MS)).await;
        eventually(PATIENCE, async || {
            js.ok("STREAM.INFO.Q", Value::Null).await["state"]["messages"] == 0
        })
        .await;
        js.ok("STREAM.UPDATE.Q", config(0)).await;
        js.publish("foo.33", &["after they expired"]).await;
        left(&mut js, "ALL", 0).await;
        js.ok("CONSUMER.DELETE.Q.ALL", Value::Null).await;
        js.consumer("Q", "SOME", json!({"filter_subject": "foo.22"})).await;
        js.publish("foo.33", &many).await;
        assert_eq!(js.info("Q", "SOME").await["num_pending"], 0);
        js.publish("foo.22", &["x"]).await;
        left(&mut js, "SOME", 0).await;
        let last = js.publish("foo.22", &["x"; 4]).await;
        left(&mut js, "SOME", 3).await;
        js.ok("STREAM.MSG.DELETE.Q", json!({"seq": last - 1})).await;
        left(&mut js, "SOME", 1).await;
        js.publish("foo.22", &many).await;
        left(&mut js, "SOME", 100).await;
        js.ok("STREAM.PURGE.Q", Value::Null).await;
        js.publish("foo.22", &["x"]).await;
        left(&mut js, "SOME", 0).await;
        js.ok("STREAM.DELETE.Q", Value::Null).await;
    }
}

async fn how_many_of_its_subject_are_left(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        js.stream("S", &["foo", "bar", "baz"], json!({"storage": storage})).await;
        for _ in 0..100 {
            for subject in ["foo", "bar", "baz"] {
                js.publish(subject, &["Hello!"]).await;
            }
        }
        let config = json!({"filter_subject": "foo", "deliver_subject": "d"});
        assert_eq!(js.consumer("S", "D-1", config).await["num_pending"], 100);
        js.raw.send("SUB d d\r\n").await;
        for (number, msg) in (0..).zip(js.msgs(100).await) {
            assert_eq!(numbers(&msg), [1, 3 * number + 1, number + 1, 99 - number]);
        }
        let info = js.info("S", "D-1").await;
        assert_eq!((&info["num_pending"], &info["num_ack_pending"]), (&json!(0), &json!(100)));
        js.raw.send("UNSUB d\r\n").await;
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn refused_and_refused(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        js.stream("S", &["S"], json!({"storage": storage})).await;
        js.publish("S", &["OK!"]).await;
        js.consumer("S", "WQ", json!({})).await;
        for delivery in 1..=10 {
            let msg = js.fetch("S", "WQ", 1).await.remove(0);
            assert_eq!(numbers(&msg), [delivery, 1, delivery, 0]);
            js.ack(&msg, if delivery == 10 { "" } else { "-NAK" }).await;
        }
        // What was acknowledged or never delivered cannot be refused.
        js.publish("S", &["OK!"; 4]).await;
        let msgs = js.fetch("S", "WQ", 4).await;
        js.ack(&msgs[0], "").await;
        js.ack(&msgs[2], "").await;
        for seq in [2, 4, 22] {
            js.send(&format!("$JS.ACK.S.WQ.1.{seq}.{seq}.0.0"), "", "-NAK").await;
        }
        js.pull("S", "WQ", json!({"no_wait": true})).await;
        assert_eq!(status(&js.msg().await), "404 No Messages");
        assert_eq!(js.info("S", "WQ").await["num_ack_pending"], 2);
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn acknowledged_late(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("NT", &["ORDERS.*"], json!({"storage": "memory"})).await;
    let config = json!({"ack_wait": 100 * MS, "filter_subject": "ORDERS.test"});
    js.consumer("NT", "DDD", config).await;
    js.publish("ORDERS.test", &["Hello World!"]).await;
    let msg = js.fetch("NT", "DDD", 1).await.remove(0);
    js.nothing(150).await;
    js.ack(&msg, "").await;
    js.pull("NT", "DDD", json!({"expires": 150 * MS})).await;
    assert_eq!(status(&js.msg().await), "408 Request Timeout");
    // Each client leaves while its messages are pending, and the next one gets what is there.
    for _ in 0..3 {
        let mut other = Js::connect(&server).await;
        other.publish("ORDERS.test", &["#1", "#2"]).await;
        for _ in 0..2 {
            other.fetch("NT", "DDD", 1).await;
        }
        drop(other);
        js.nothing(200).await;
    }
    let info = js.info("NT", "DDD").await;
    assert_eq!((&info["num_ack_pending"], &info["num_pending"]), (&json!(2), &json!(4)));
}

async fn refused_for_a_while(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["NAK"]).await;
    let config = json!({
        "max_deliver": 3, "ack_wait": 60 * SECOND, "backoff": [5 * SECOND, 10 * SECOND],
    });
    js.consumer("TEST", "dlc", config).await;
    let msg = js.fetch("TEST", "dlc", 1).await.remove(0);
    let begin = Instant::now();
    js.ack(&msg, "-NAK  {\"delay\":500000000}").await;
    // Requests that do not wait find it once it is due.
    loop {
        js.pull("TEST", "dlc", json!({"batch": 1, "no_wait": true})).await;
        let msg = js.msg().await;
        if msg.payload == "NAK" {
            assert_eq!(numbers(&msg)[0], 2);
            break;
        }
        assert_eq!(status(&msg), "404 No Messages");
        js.nothing(50).await;
    }
    let took = begin.elapsed().as_millis();
    assert!(took >= 450, "{took} ms");
    in_time!(took < 2000, "{took} ms");
}

async fn longer_each_time(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["Hello World!"]).await;
    js.raw.send("SUB d d\r\n").await;
    let config = json!({
        "deliver_subject": "d", "max_deliver": 1000, "backoff": [100 * MS, 300 * MS, SECOND],
    });
    // Lower bounds count from the start, since a delivery that is read late shortens the next gap.
    let (begin, mut due) = (Instant::now(), 0);
    js.consumer("TEST", "C", config).await;
    let mut last = Instant::now();
    for (delivery, [least, most]) in (1..).zip([[0, 90], [70, 250], [270, 500], [970, 1300]]) {
        assert_eq!(numbers(&js.msg().await)[0], delivery);
        let took = last.elapsed().as_millis();
        due += least;
        assert!(begin.elapsed().as_millis() >= due, "{delivery}: {took} ms");
        in_time!(took < most, "{delivery}: {took} ms");
        last = Instant::now();
    }
}

async fn given_up_or_delivered_again(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &[""]).await;
    let config = |most: i64| json!({"ack_wait": 100 * MS, "max_deliver": most});
    let numbers = async |js: &mut Js| {
        let info = js.info("TEST", "C").await;
        [info["num_ack_pending"].clone(), info["num_redelivered"].clone()]
    };
    js.consumer("TEST", "C", config(1)).await;
    js.fetch("TEST", "C", 1).await;
    assert_eq!(numbers(&mut js).await, [1, 0]);
    js.pull("TEST", "C", json!({"expires": 250 * MS})).await;
    assert_eq!(status(&js.msg().await), "408 Request Timeout");
    // Nothing was delivered again, and with another limit it would be.
    assert_eq!(numbers(&mut js).await, [0, 0]);
    for most in [2, -1] {
        js.consumer("TEST", "C", config(most)).await;
        assert_eq!(numbers(&mut js).await, [0, 1]);
    }
}

async fn one_for_all_at_huge_sequences(cx: Cx) {
    const FIRST: u64 = 10_000_000_000;
    let (_server, mut js) = start(&cx).await;
    for (retention, storage) in [("limits", "memory"), ("interest", "file")] {
        let more = json!({"retention": retention, "storage": storage});
        js.stream("TEST", &["foo.>"], more).await;
        js.ok("STREAM.PURGE.TEST", json!({"seq": FIRST})).await;
        let begin = Instant::now();
        let config = json!({"ack_policy": "all", "filter_subject": "foo.*"});
        for name in ["C1", "C2"] {
            js.consumer("TEST", name, config.clone()).await;
        }
        js.publish("foo.bar", &["hello"; 40]).await;
        for (name, acknowledged) in [("C1", 9), ("C2", 5)] {
            let msgs = js.fetch("TEST", name, 10).await;
            js.ack(&msgs[acknowledged], "").await;
            assert_eq!(numbers(&js.fetch("TEST", name, 10).await[9])[1], FIRST + 19);
            let info = js.info("TEST", name).await;
            assert_eq!(info["ack_floor"]["stream_seq"], FIRST + acknowledged as u64);
            assert_eq!(info["num_ack_pending"], 19 - acknowledged);
        }
        js.ok("STREAM.INFO.TEST", Value::Null).await;
        in_time!(begin.elapsed().as_millis() < 2000, "{:?}", begin.elapsed());
        js.ok("STREAM.DELETE.TEST", Value::Null).await;
    }
}
