//! What is delivered again, and when.

use super::client::{MS, SECOND, numbers, start, status};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, in_time};
use nats_server::store::consumer::codec;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire as_often_as_allowed => ["TestJetStreamConsumerMaxDeliveries", "TestJetStreamConsumerMaxDeliverUpdate", "TestJetStreamConsumerDeliveryCount"],
    wire given_up_after_one => ["TestJetStreamConsumerPendingCountWithRedeliveries"],
    wire longer_each_time => ["TestJetStreamConsumerBackoffWhenBackoffLengthIsEqualToMaxDeliverConfig", "TestJetStreamConsumerBackoffNotRespectedWithMultipleInflightRedeliveries"],
    wire one_at_a_time => ["TestJetStreamConsumerPullMaxAckPendingRedeliveries", "TestJetStreamConsumerPullConsumerOneShotOnMaxAckLimit"],
    wire a_refusal_comes_back_at_once_or_later => ["TestJetStreamConsumerStuckAckPending"],
    wire work_in_progress_is_not_disturbed => [],
    wire any_number_of_times => ["TestJetStreamConsumerMaxDeliverUnderflow"],
    wire what_was_given_up => ["TestJetStreamConsumerWQMaxDeliveryRdcCleanedOnMaxAge", "TestJetStreamConsumerMaxDeliveryRdcNoLeakOnBatchRemoval", "TestJetStreamConsumerCheckRedeliveredUpdatesRdc"],
    better a_delay_where_there_are_backoffs => "nak-delay-backoff",
}

async fn as_often_as_allowed(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.<stream>.<consumer>");
    crate::exercises!("gap_areas", "3.9");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB d d\r\nSUB $JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.> max\r\n").await;
    let config = json!({"deliver_subject": "d", "ack_wait": 50 * MS, "max_deliver": 3});
    js.consumer("TEST", "C", config).await;
    js.publish("foo", &["Hello"]).await;
    for deliveries in 1..=3 {
        assert_eq!(numbers(&js.msg().await), [deliveries, 1, deliveries, 0]);
    }
    let advisory = js.msg().await;
    assert_eq!(advisory.subject, "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.TEST.C");
    let advisory: Value = serde_json::from_str(&advisory.payload).unwrap();
    assert_eq!((&advisory["stream_seq"], &advisory["deliveries"]), (&json!(1), &json!(3)));
    js.nothing(150).await;
    assert_eq!(js.info("TEST", "C").await["num_ack_pending"], 0);
    let config = json!({"deliver_subject": "d", "ack_wait": 50 * MS, "max_deliver": 1});
    js.consumer("TEST", "C", config).await;
    js.publish("foo", &["again"]).await;
    assert_eq!(js.msg().await.payload, "again");
    assert_eq!(js.msg().await.sid, "max");
    js.nothing(100).await;
}

async fn given_up_after_one(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "test", json!({"ack_wait": 50 * MS, "max_deliver": 1})).await;
    js.publish("foo", &["msg1"]).await;
    assert_eq!(js.fetch("TEST", "test", 1).await[0].payload, "msg1");
    eventually(PATIENCE, async || js.info("TEST", "test").await["num_ack_pending"] == 0).await;
    js.publish("foo", &["msg2"]).await;
    let msg = js.fetch("TEST", "test", 1).await.remove(0);
    assert_eq!((msg.payload.as_str(), numbers(&msg)), ("msg2", [1, 2, 2, 0]));
    assert_eq!(js.info("TEST", "test").await["num_redelivered"], 0);
}

async fn longer_each_time(cx: Cx) {
    crate::exercises!("gap_areas", "3.4");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB d d\r\n").await;
    let config = json!({
        "deliver_subject": "d", "max_deliver": 4, "backoff": [100 * MS, 300 * MS, 500 * MS],
    });
    js.consumer("TEST", "C", config).await;
    // Lower bounds count from the start, since a delivery that is read late shortens the next gap.
    let (begin, mut due) = (Instant::now(), 0);
    js.publish("foo", &["Hello"]).await;
    js.msg().await;
    let mut last = Instant::now();
    for (deliveries, wait) in [(2, 100), (3, 300), (4, 500)] {
        assert_eq!(numbers(&js.msg().await)[0], deliveries);
        let took = last.elapsed();
        due += wait;
        assert!(begin.elapsed() > Duration::from_millis(due - 30), "{deliveries}: {took:?}");
        in_time!(took < Duration::from_millis(wait + 190), "{deliveries}: {took:?}");
        last = Instant::now();
    }
}

async fn one_at_a_time(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("MY", &["foo.*"], json!({})).await;
    js.publish("foo.bar", &["x"; 10]).await;
    let config = json!({
        "deliver_policy": "by_start_sequence", "opt_start_seq": 4, "ack_wait": 20 * MS,
        "max_ack_pending": 1,
    });
    js.consumer("MY", "d22", config).await;
    for delivery in 1..=4 {
        assert_eq!(numbers(&js.fetch("MY", "d22", 1).await[0]), [delivery, 4, delivery, 6]);
    }
    js.consumer("MY", "five", json!({"max_ack_pending": 5})).await;
    js.pull("MY", "five", json!({"batch": 10, "no_wait": true, "expires": 300 * MS})).await;
    js.msgs(5).await;
    assert!(js.msg().await.headers.is_some_and(|h| h.starts_with("NATS/1.0 408")));
}

async fn a_refusal_comes_back_at_once_or_later(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"ack_wait": 10 * SECOND})).await;
    js.publish("foo", &["x"]).await;
    let mut msg = js.fetch("TEST", "C", 1).await.remove(0);
    for (answer, least, most) in
        [("-NAK", 0, 500), ("-NAK {\"delay\": 400000000}", 350, 900), ("-NAK 300ms", 250, 800)]
    {
        let begin = Instant::now();
        js.ack(&msg, answer).await;
        msg = js.fetch("TEST", "C", 1).await.remove(0);
        let took = begin.elapsed().as_millis();
        assert!(took >= least, "{answer}: {took} ms");
        in_time!(took < most, "{answer}: {took} ms");
    }
    assert_eq!(numbers(&msg)[0], 4);
}

async fn work_in_progress_is_not_disturbed(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"ack_wait": 400 * MS})).await;
    js.publish("foo", &["x"]).await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    js.pull("TEST", "C", json!({"expires": 10 * SECOND})).await;
    for _ in 0..4 {
        js.nothing(200).await;
        js.ack(&msg, "+WPI").await;
    }
    assert_eq!(numbers(&js.msg().await)[0], 2);
}

async fn a_delay_where_there_are_backoffs(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"backoff": [100 * MS, 2 * SECOND], "max_deliver": 9})).await;
    js.publish("foo", &["x"]).await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    js.ack(&msg, "-NAK").await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    js.ack(&msg, "-NAK 100ms").await;
    let begin = Instant::now();
    js.fetch("TEST", "C", 1).await;
    let took = begin.elapsed();
    match cx.on_upstream() {
        true => assert!(took > Duration::from_secs(1), "{took:?}"),
        false => in_time!(took <= Duration::from_secs(1), "{took:?}"),
    }
}

async fn any_number_of_times(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    for (most, seq, deliveries) in [(-1, 1, 4), (1, 2, 1), (-1, 3, 4)] {
        let config = json!({"ack_wait": 50 * MS, "max_deliver": most});
        let info = js.consumer("TEST", "C", config).await;
        assert_eq!(info["config"]["max_deliver"], most);
        js.publish("foo", &["x"]).await;
        for delivery in 1..=deliveries {
            let msg = js.fetch("TEST", "C", 1).await.remove(0);
            assert_eq!(numbers(&msg)[..2], [delivery, seq]);
            if delivery == 4 {
                js.ack(&msg, "").await;
            }
        }
        eventually(PATIENCE, async || js.info("TEST", "C").await["num_ack_pending"] == 0).await;
    }
}

async fn what_was_given_up(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    let queue = json!({"retention": "workqueue", "max_age": 1000 * MS});
    for (name, more) in [("PURGED", json!({})), ("EXPIRED", queue)] {
        js.stream(name, &[name], more).await;
        js.publish(name, &["x"; 3]).await;
        js.consumer(name, "C", json!({"ack_wait": 100 * MS, "max_deliver": 2})).await;
        for delivery in 1..=2 {
            for msg in js.fetch(name, "C", 3).await {
                assert_eq!(numbers(&msg)[0], delivery);
            }
        }
        js.pull(name, "C", json!({"expires": 250 * MS})).await;
        assert_eq!(status(&js.msg().await), "408 Request Timeout");
        assert_eq!(js.info(name, "C").await["num_ack_pending"], 0);
        // As long as the messages are there, somebody may ask which they are.
        assert_eq!(js.info(name, "C").await["num_redelivered"], 3);
        if name == "PURGED" {
            js.ok("STREAM.PURGE.PURGED", json!({"seq": 4})).await;
        }
        eventually(PATIENCE, async || js.info(name, "C").await["num_redelivered"] == 0).await;
        let info = js.ok(&format!("STREAM.INFO.{name}"), Value::Null).await;
        assert_eq!(info["state"]["messages"], 0);
    }
    server.stop().await;
    for name in ["PURGED", "EXPIRED"] {
        let file = cx.dir().join(format!("js/jetstream/$G/streams/{name}/obs/C/o.dat"));
        let state = codec::decode_file(&std::fs::read(file).expect("a state")).expect("sound");
        assert!(state.redelivered.is_empty() && state.pending.is_empty(), "{name}: {state:?}");
        assert_eq!(state.delivered.consumer_seq, 6);
    }
}
