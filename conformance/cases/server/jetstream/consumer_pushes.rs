//! Messages that a consumer delivers unasked, and how long it stays when nobody wants them.

use crate::Cx;
use crate::cases::server::jetstream_consumer::client::{
    Js, MS, SECOND, numbers, payloads, start, status,
};
use crate::kit::{PATIENCE, eventually, in_time};
use serde_json::{Value, json};
use std::time::Instant;

crate::cases! {
    "server/jetstream_test.go",
    wire from_where_it_is_told => ["TestJetStreamBasicDeliverSubject"],
    wire as_long_as_somebody_listens => ["TestJetStreamActiveDelivery", "TestJetStreamEphemeralConsumers"],
    wire asked_whether_it_is_too_fast => ["TestJetStreamPushConsumerFlowControl", "TestJetStreamFlowControlStall"],
    wire heartbeats => ["TestJetStreamPushConsumerIdleHeartbeats", "TestJetStreamPushConsumerIdleHeartbeatsWithFilterSubject", "TestJetStreamPushConsumerIdleHeartbeatsWithNoInterest"],
    wire nobody_can_pull => ["TestJetStreamPushConsumersPullError"],
    wire requests_keep_it => ["TestJetStreamEphemeralPullConsumers", "TestJetStreamEphemeralPullConsumersInactiveThresholdAndNoWait"],
    wire deleted_while_it_waits_for_workers => ["TestJetStreamServerCrashOnPullConsumerDeleteWithInactiveThresholdAfterAck"],
}

const BOTH: [&str; 2] = ["memory", "file"];

/// Makes a consumer that is not durable; its name.
async fn ephemeral(js: &mut Js, stream: &str, config: Value) -> String {
    let request = json!({"stream_name": stream, "config": config});
    let made = js.ok(&format!("CONSUMER.CREATE.{stream}"), request).await;
    made["name"].as_str().expect("a name").to_owned()
}

async fn is_there(js: &mut Js, stream: &str, name: &str) -> bool {
    js.api(&format!("CONSUMER.INFO.{stream}.{name}"), Value::Null).await["error"].is_null()
}

async fn from_where_it_is_told(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        js.stream("MSET", &["foo.*"], json!({"storage": storage})).await;
        let numbered: Vec<String> = (1..=40).map(|number| number.to_string()).collect();
        let numbered: Vec<&str> = numbered.iter().map(String::as_str).collect();
        js.publish("foo.bar", &numbered[..20]).await;
        js.raw.send("SUB d one\r\nSUB q dev queue\r\n").await;
        let all = json!({"deliver_subject": "d"});
        let by_seq = json!({
            "deliver_subject": "d", "deliver_policy": "by_start_sequence", "opt_start_seq": 21,
        });
        for (config, from) in [
            (all, 1),
            (json!({"deliver_subject": "d", "deliver_policy": "last"}), 40),
            (by_seq, 21),
            (json!({"deliver_subject": "q", "deliver_group": "dev"}), 1),
        ] {
            js.consumer("MSET", "C", config.clone()).await;
            if from == 1 && config["deliver_group"].is_null() {
                // Half of them come later.
                let msgs = js.msgs(20).await;
                assert_eq!(payloads(&msgs), numbered[..20]);
                js.publish("foo.bar", &numbered[20..]).await;
                for (seq, msg) in (21..).zip(js.msgs(20).await) {
                    assert_eq!((msg.subject.as_str(), numbers(&msg)[2]), ("foo.bar", seq));
                }
            } else {
                for (consumer_seq, seq) in (1..).zip(from..=40) {
                    let msg = js.msg().await;
                    assert_eq!(msg.payload, seq.to_string(), "{config}");
                    assert_eq!(numbers(&msg), [1, seq, consumer_seq, 40 - seq], "{config}");
                    js.ack(&msg, "").await;
                }
            }
            js.nothing(20).await;
            js.ok("CONSUMER.DELETE.MSET.C", Value::Null).await;
        }
        js.raw.send("UNSUB one\r\nUNSUB queue\r\n").await;
        js.ok("STREAM.DELETE.MSET", Value::Null).await;
    }
}

async fn as_long_as_somebody_listens(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        js.stream("S", &["foo.*"], json!({"storage": storage})).await;
        js.publish("foo.22", &["Hello World!"; 50]).await;
        js.consumer("S", "to", json!({"deliver_subject": "d"})).await;
        js.nothing(50).await;
        js.raw.send("SUB d d\r\n").await;
        assert_eq!(payloads(&js.msgs(50).await), ["Hello World!"; 50]);
        js.ok("CONSUMER.DELETE.S.to", Value::Null).await;
        let config = json!({
            "deliver_subject": "d", "deliver_policy": "new", "inactive_threshold": 300 * MS,
        });
        let name = ephemeral(&mut js, "S", config).await;
        assert_eq!(js.info("S", &name).await["push_bound"], true);
        js.publish("foo.22", &["new"]).await;
        assert_eq!(js.msg().await.payload, "new");
        js.nothing(400).await;
        assert!(is_there(&mut js, "S", &name).await);
        // Who is gone may come back for a while.
        let begin = Instant::now();
        js.raw.send("UNSUB d\r\n").await;
        eventually(PATIENCE, async || js.info("S", &name).await["push_bound"].is_null()).await;
        eventually(PATIENCE, async || !is_there(&mut js, "S", &name).await).await;
        assert!(begin.elapsed().as_millis() >= 250, "{:?}", begin.elapsed());
        eventually(PATIENCE, async || {
            js.ok("STREAM.INFO.S", Value::Null).await["state"]["consumer_count"] == 0
        })
        .await;
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn asked_whether_it_is_too_fast(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    let kib = |size: usize| "X".repeat(size * 1024);
    // A few messages come without an answer, however large the first one is.
    for (stream, sizes, answers) in
        [("FEW", vec![32, 256, 256], false), ("MANY", vec![64; 100], true)]
    {
        js.stream(stream, &[stream], json!({})).await;
        for size in &sizes {
            js.publish(stream, &[kib(*size).as_str()]).await;
        }
        js.raw.send(format!("SUB d.{stream} {stream}\r\n")).await;
        let config = json!({
            "deliver_subject": format!("d.{stream}"), "flow_control": true,
            "idle_heartbeat": 5 * SECOND, "ack_policy": "none",
        });
        js.consumer(stream, "C", config).await;
        let (mut messages, mut asked) = (0, 0);
        while messages < sizes.len() {
            let msg = js.msg().await;
            match status(&msg) {
                "" => messages += 1,
                "100 FlowControl Request" => {
                    asked += 1;
                    if answers {
                        js.send(&msg.reply.expect("where to answer"), "", "").await;
                    }
                }
                other => panic!("{other}"),
            }
        }
        assert_eq!(asked >= 2, answers, "{asked}");
        js.raw.send(format!("UNSUB {stream}\r\n")).await;
        js.raw.flush().await;
    }
}

async fn heartbeats(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo", "bar"], json!({})).await;
    js.raw.send("SUB d d\r\nSUB e.> e\r\n").await;
    let config = |subject: &str, beat: i64| json!({"deliver_subject": subject, "filter_subject": "bar", "idle_heartbeat": beat});
    let request = json!({"stream_name": "TEST", "config": config("d", MS)});
    let answer = js.api("CONSUMER.CREATE.TEST", request).await;
    assert_eq!(answer["error"]["err_code"], 10083);
    // Nobody listens to exactly the subject of the second.
    let name = ephemeral(&mut js, "TEST", config("d", 100 * MS)).await;
    ephemeral(&mut js, "TEST", config("e.22", 100 * MS)).await;
    for _ in 0..5 {
        // What others are sent is no sign of life.
        js.publish("foo", &["HELLO FOO"]).await;
        let msg = js.msg().await;
        assert_eq!((msg.sid.as_str(), status(&msg)), ("d", "100 Idle Heartbeat"));
    }
    js.ok(&format!("CONSUMER.DELETE.TEST.{name}"), Value::Null).await;
}

async fn nobody_can_pull(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["TEST"], json!({})).await;
    js.publish("TEST", &["TSS"]).await;
    let name = ephemeral(&mut js, "TEST", json!({"deliver_subject": "d"})).await;
    js.pull("TEST", &name, Value::Null).await;
    assert_eq!(status(&js.msg().await), "409 Consumer is push based");
}

async fn requests_keep_it(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("EC", &["EC"], json!({"storage": "memory"})).await;
    let config = json!({"ack_policy": "explicit", "inactive_threshold": 1000 * MS});
    let mut names = Vec::new();
    for _ in 0..3 {
        names.push(ephemeral(&mut js, "EC", config.clone()).await);
    }
    let waits = "{\"batch\":10,\"expires\":60000000000}";
    js.raw.send("SUB xx xx\r\n").await;
    js.send(&format!("$JS.API.CONSUMER.MSG.NEXT.EC.{}", names[0]), "xx", waits).await;
    // It goes by itself up to a second later than it may.
    let begin = Instant::now();
    while begin.elapsed().as_millis() < 2400 || is_there(&mut js, "EC", &names[2]).await {
        in_time!(begin.elapsed() < PATIENCE, "the consumer without requests stays");
        js.pull("EC", &names[1], json!({"batch": 10, "no_wait": true})).await;
        assert_eq!(status(&js.msg().await), "404 No Messages");
        js.nothing(25).await;
    }
    for (name, stays) in names.iter().zip([true, true, false]) {
        assert_eq!(is_there(&mut js, "EC", name).await, stays);
    }
    js.raw.send("UNSUB xx\r\n").await;
    for name in &names {
        eventually(PATIENCE, async || !is_there(&mut js, "EC", name).await).await;
    }
}

async fn deleted_while_it_waits_for_workers(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["msg"]).await;
    js.consumer("TEST", "dlc", json!({"inactive_threshold": 10 * SECOND})).await;
    let msg = js.fetch("TEST", "dlc", 1).await.remove(0);
    // Nobody waits until the acknowledgement is noted.
    js.send(&msg.reply.expect("a subject"), "", "").await;
    js.ok("CONSUMER.DELETE.TEST.dlc", Value::Null).await;
    assert_eq!(js.ok("STREAM.INFO.TEST", Value::Null).await["state"]["messages"], 1);
}
