//! Work queues: workers ask for messages, one or many at a time.

use crate::Cx;
use crate::cases::server::jetstream_consumer::client::{
    Js, MS, SECOND, numbers, payloads, start, status,
};
use crate::kit::{Msg, PATIENCE, eventually, in_time};
use serde_json::{Value, json};
use std::time::Instant;

crate::cases! {
    "server/jetstream_test.go",
    wire one_message_after_the_other => ["TestJetStreamBasicWorkQueue", "TestJetStreamWorkQueueSubjectFiltering"],
    wire acknowledged_with_a_request_for_more => ["TestJetStreamWorkQueueAckAndNext", "TestJetStreamAckNext"],
    wire several_messages_at_once => ["TestJetStreamWorkQueueRequest", "TestJetStreamWorkQueueRequestBatch", "TestJetStreamNextReqFromMsg"],
    wire workers_that_wait => ["TestJetStreamWorkQueueMaxWaiting", "TestJetStreamWorkQueueWrapWaiting"],
    wire workers_that_are_gone => ["TestJetStreamNextMsgNoInterest"],
    wire who_may_work => ["TestJetStreamWorkQueueRetentionStream"],
    wire nobody_acknowledges => ["TestJetStreamWorkQueueAckWaitRedelivery", "TestJetStreamWorkQueueNakRedelivery"],
    wire work_that_takes_longer => ["TestJetStreamWorkQueueWorkingIndicator"],
    wire work_that_is_given_up => ["TestJetStreamWorkQueueTerminateDelivery"],
    wire where_a_message_is_from => ["TestJetStreamMetadata"],
    wire filled_from_other_streams => ["TestJetStreamWorkQueueSourceRestart", "TestJetStreamWorkQueueSourceNamingRestart"],
    not_applicable "TestJetStreamMultiplePullPerf" => "skipped by upstream; prints how many messages a second ten clients fetch, and asserts nothing",
}

const BOTH: [&str; 2] = ["memory", "file"];

/// A stream with the subjects `foo` and `bar`, and a worker's consumer of it.
async fn queue(js: &mut Js, storage: &str, more: Value) {
    js.stream("Q", &["foo", "bar"], json!({"storage": storage})).await;
    js.consumer("Q", "WQ", more).await;
}

/// The next message, by a request without a body.
async fn next(js: &mut Js) -> Msg {
    js.pull("Q", "WQ", Value::Null).await;
    js.msg().await
}

async fn delete(js: &mut Js) {
    js.ok("STREAM.DELETE.Q", Value::Null).await;
}

async fn messages(js: &mut Js) -> u64 {
    let info = js.ok("STREAM.INFO.Q", Value::Null).await;
    info["state"]["messages"].as_u64().expect("a number")
}

async fn one_message_after_the_other(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    let mut other = Js::connect(&server).await;
    for storage in BOTH {
        queue(&mut js, storage, json!({})).await;
        js.consumer("Q", "BAR", json!({"filter_subject": "bar"})).await;
        js.publish("bar", &["Hello World!"; 20]).await;
        // Upstream's consumers count new messages a moment after the acknowledgement.
        eventually(PATIENCE, async || {
            js.ok("CONSUMER.INFO.Q.WQ", Value::Null).await["num_pending"] == 20
        })
        .await;
        for seq in 1..=20 {
            let msg = next(&mut js).await;
            assert_eq!((msg.subject.as_str(), numbers(&msg)), ("bar", [1, seq, seq, 20 - seq]));
        }
        // A worker that waits gets the message when it comes.
        js.pull("Q", "WQ", Value::Null).await;
        js.nothing(50).await;
        other.publish("foo", &["new"]).await;
        assert_eq!(numbers(&js.msg().await), [1, 21, 21, 0]);
        let publish = async {
            for _ in 0..20 {
                other.publish("foo", &["more"]).await;
            }
        };
        let work = async {
            for seq in 22..=41 {
                assert_eq!(numbers(&next(&mut js).await)[..3], [1, seq, seq]);
            }
        };
        tokio::join!(publish, work);
        for seq in 1..=20 {
            let msg = js.fetch("Q", "BAR", 1).await.remove(0);
            assert_eq!((msg.subject.as_str(), numbers(&msg)[2]), ("bar", seq));
            js.ack(&msg, "").await;
        }
        delete(&mut js).await;
    }
}

async fn acknowledged_with_a_request_for_more(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    let inbox = js.inbox("next");
    for storage in BOTH {
        queue(&mut js, storage, json!({})).await;
        for number in 0..13 {
            js.publish("foo", &[&format!("msg {number}")]).await;
        }
        let (mut msg, mut number) = (next(&mut js).await, 0);
        for (ack, count) in [("+NXT", 1), ("+NXT", 1), ("+NXT 5", 5), ("+NXT{\"batch\": 5}", 5)] {
            assert_eq!(msg.payload, format!("msg {number}"));
            js.send(&msg.reply.expect("a subject"), &inbox, ack).await;
            let msgs = js.msgs(count).await;
            for more in &msgs {
                number += 1;
                assert_eq!(more.payload, format!("msg {number}"));
            }
            msg = msgs.into_iter().next_back().expect("a message");
        }
        // Each acknowledged one message, however many it asked for.
        let info = js.info("Q", "WQ").await;
        assert_eq!(
            (&info["ack_floor"]["stream_seq"], &info["num_ack_pending"]),
            (&json!(3), &json!(9))
        );
        delete(&mut js).await;
    }
}

async fn several_messages_at_once(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        queue(&mut js, storage, json!({})).await;
        js.publish("bar", &["Hello World!"; 50]).await;
        let inbox = js.inbox("batch");
        let subject = "$JS.API.CONSUMER.MSG.NEXT.Q.WQ";
        // A bare number is a batch too.
        for body in ["25", "{\"batch\":25}"] {
            js.send(subject, &inbox, body).await;
            assert_eq!(payloads(&js.msgs(25).await), ["Hello World!"; 25]);
        }
        js.pull("Q", "WQ", json!({"batch": 1, "no_wait": true})).await;
        assert_eq!(status(&js.msg().await), "404 No Messages");
        js.publish("foo", &["x"; 25]).await;
        js.pull("Q", "WQ", json!({"batch": 35, "no_wait": true})).await;
        let msgs = js.msgs(26).await;
        assert_eq!(payloads(&msgs[..25]), ["x"; 25]);
        assert_eq!(status(&msgs[25]), "404 No Messages");
        js.ok("STREAM.PURGE.Q", Value::Null).await;
        let begin = Instant::now();
        js.send(subject, &inbox, "{\"expires\":100000000}").await;
        assert_eq!(status(&js.msg().await), "408 Request Timeout");
        let took = begin.elapsed().as_millis();
        assert!(took >= 100, "{took} ms");
        in_time!(took < 1000, "{took} ms");
        // What comes later is for the next request.
        js.publish("foo", &["later"; 51]).await;
        js.nothing(50).await;
        js.send(subject, &inbox, "50").await;
        assert_eq!(payloads(&js.msgs(50).await), ["later"; 50]);
        js.nothing(50).await;
        // So it is when the request comes first.
        js.ok("STREAM.PURGE.Q", Value::Null).await;
        js.send(subject, &inbox, "50").await;
        js.publish("foo", &["last"; 60]).await;
        assert_eq!(payloads(&js.msgs(50).await), ["last"; 50]);
        js.nothing(50).await;
        delete(&mut js).await;
    }
}

async fn workers_that_wait(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    let waiting = async |js: &mut Js, count: usize| {
        eventually(PATIENCE, async || js.info("Q", "WQ").await["num_waiting"] == count).await;
    };
    for storage in BOTH {
        queue(&mut js, storage, json!({})).await;
        let config = json!({"durable_name": "push", "deliver_subject": "d", "max_waiting": 10});
        let request = json!({"stream_name": "Q", "config": config});
        let answer = js.api("CONSUMER.CREATE.Q.push", request).await;
        assert_eq!(answer["error"]["err_code"], 10080);
        assert_eq!(js.info("Q", "WQ").await["config"]["max_waiting"], 512);
        for _ in 0..512 {
            js.pull("Q", "WQ", Value::Null).await;
        }
        waiting(&mut js, 512).await;
        let reply = js.pull("Q", "WQ", Value::Null).await;
        let refused = js.msg().await;
        assert_eq!(
            (refused.subject.as_str(), status(&refused)),
            (reply.as_str(), "409 Exceeded MaxWaiting")
        );
        js.publish("foo", &["1", "2"]).await;
        assert_eq!(payloads(&js.msgs(2).await), ["1", "2"]);
        waiting(&mut js, 510).await;
        js.nothing(50).await;
        js.send("$JS.API.CONSUMER.DELETE.Q.WQ", "", "").await;
        assert!(js.msgs(510).await.iter().all(|msg| status(msg) == "409 Consumer Deleted"));
        delete(&mut js).await;
        // Those that were served make room for others.
        queue(&mut js, storage, json!({"max_waiting": 8})).await;
        for (asked, published, left) in [(8, 4, 4), (2, 0, 6), (0, 6, 0)] {
            for _ in 0..asked {
                js.pull("Q", "WQ", Value::Null).await;
            }
            waiting(&mut js, left + published).await;
            js.publish("bar", &vec!["x"; published]).await;
            js.msgs(published).await;
            waiting(&mut js, left).await;
        }
        assert_eq!(js.info("Q", "WQ").await["delivered"]["consumer_seq"], 10);
        delete(&mut js).await;
    }
}

async fn workers_that_are_gone(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        queue(&mut js, storage, json!({})).await;
        let ask = "PUB $JS.API.CONSUMER.MSG.NEXT.Q.WQ gone 0\r\n\r\n";
        for count in [1, 10] {
            js.raw.send(format!("SUB gone gone\r\n{}", ask.repeat(count))).await;
            eventually(PATIENCE, async || js.info("Q", "WQ").await["num_waiting"] == count).await;
            js.raw.send("UNSUB gone\r\n").await;
            for _ in 0..count {
                js.publish("foo", &["OK"]).await;
            }
            for _ in 0..count {
                let msg = next(&mut js).await;
                assert_eq!(msg.payload, "OK");
                js.ack(&msg, "").await;
            }
        }
        let info = js.info("Q", "WQ").await;
        assert_eq!(
            (&info["ack_floor"]["stream_seq"], &info["num_ack_pending"]),
            (&json!(11), &json!(0))
        );
        delete(&mut js).await;
    }
}

async fn who_may_work(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    let ask = async |js: &mut Js, name: &str, more: &Value| {
        let mut config = json!({"ack_policy": "explicit", "durable_name": name});
        config
            .as_object_mut()
            .expect("an object")
            .extend(more.as_object().expect("an object").clone());
        let subject = if name.is_empty() { String::new() } else { format!(".{name}") };
        let request = json!({"stream_name": "MWQ", "config": config});
        js.api(&format!("CONSUMER.CREATE.MWQ{subject}"), request).await
    };
    let filter = |rest: &str| json!({"filter_subject": format!("W.{rest}")});
    for storage in BOTH {
        let more = json!({"storage": storage, "retention": "workqueue"});
        js.stream("MWQ", &["W.>"], more).await;
        let answer = ask(&mut js, "", &json!({"deliver_policy": "last"})).await;
        assert_eq!(answer["error"]["err_code"], 10101);
        // Those that come first, and who is refused beside them.
        for (first, refused, code) in [
            (vec![json!({})], vec![json!({}), filter("A")], [10099, 10100]),
            (
                vec![filter("A"), filter("B"), filter("C")],
                vec![filter("A"), filter("B")],
                [10100; 2],
            ),
            (vec![filter(">")], vec![filter("*.BAR")], [10100; 2]),
            (vec![filter("*.BAR")], vec![filter(">")], [10100; 2]),
            (
                vec![json!({"deliver_subject": "d"})],
                vec![json!({"deliver_subject": "e"})],
                [10099; 2],
            ),
            (vec![json!({"deliver_subject": "e"})], vec![], [0; 2]),
        ] {
            for (name, config) in ["c0", "c1", "c2"].iter().zip(&first) {
                let answer = ask(&mut js, name, config).await;
                assert!(answer["error"].is_null(), "{config}: {answer}");
            }
            for (config, code) in refused.iter().zip(code) {
                let answer = ask(&mut js, "", config).await;
                assert_eq!(answer["error"]["err_code"], code, "{config}");
            }
            for name in &["c0", "c1", "c2"][..first.len()] {
                js.ok(&format!("CONSUMER.DELETE.MWQ.{name}"), Value::Null).await;
            }
            let info = js.ok("STREAM.INFO.MWQ", Value::Null).await;
            assert_eq!(info["state"]["consumer_count"], 0);
        }
        js.ok("STREAM.DELETE.MWQ", Value::Null).await;
    }
}

/// A stream that keeps messages until they are acknowledged, with some, and a worker's consumer.
async fn work(js: &mut Js, storage: &str, count: usize, ack_wait: i64) {
    js.stream("Q", &["foo"], json!({"storage": storage, "retention": "workqueue"})).await;
    js.consumer("Q", "WQ", json!({"ack_wait": ack_wait})).await;
    js.publish("foo", &vec!["Hello World!"; count]).await;
}

async fn nobody_acknowledges(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        work(&mut js, storage, 30, 400 * MS).await;
        for seq in 1..=30 {
            assert_eq!(numbers(&next(&mut js).await)[..3], [1, seq, seq]);
        }
        assert_eq!(messages(&mut js).await, 30);
        for seq in 1..=30 {
            let msg = next(&mut js).await;
            assert_eq!(numbers(&msg), [2, seq, 30 + seq, 0]);
            js.ack(&msg, "").await;
        }
        eventually(PATIENCE, async || messages(&mut js).await == 0).await;
        delete(&mut js).await;
        work(&mut js, storage, 10, 30 * SECOND).await;
        for (seq, consumer_seq, answer) in
            [(1, 1, ""), (2, 2, ""), (3, 3, "-NAK"), (3, 4, "+WPI"), (4, 5, "+WPI"), (5, 6, "+WPI")]
        {
            let msg = next(&mut js).await;
            assert_eq!(numbers(&msg)[1..3], [seq, consumer_seq]);
            js.ack(&msg, answer).await;
        }
        delete(&mut js).await;
    }
}

async fn work_that_takes_longer(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        work(&mut js, storage, 1, 300 * MS).await;
        assert_eq!(numbers(&next(&mut js).await)[..3], [1, 1, 1]);
        let msg = next(&mut js).await;
        assert_eq!(numbers(&msg)[..3], [2, 1, 2]);
        // Who says that he is at work keeps the message for himself.
        js.pull("Q", "WQ", Value::Null).await;
        for _ in 0..12 {
            js.ack(&msg, "+WPI").await;
            js.nothing(50).await;
        }
        js.publish("foo", &["second"]).await;
        assert_eq!(numbers(&js.msg().await)[..3], [1, 2, 3]);
        let msg = next(&mut js).await;
        assert_eq!(numbers(&msg)[..3], [3, 1, 4]);
        js.ack(&msg, "").await;
        assert_eq!(numbers(&next(&mut js).await)[..3], [2, 2, 5]);
        delete(&mut js).await;
    }
}

async fn work_that_is_given_up(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        work(&mut js, storage, 1, 100 * MS).await;
        js.raw.send("SUB $JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.> adv\r\n").await;
        next(&mut js).await;
        let msg = next(&mut js).await;
        assert_eq!(numbers(&msg)[..3], [2, 1, 2]);
        js.ack(&msg, "+TERM with reason").await;
        let advisory = js.msg().await;
        assert_eq!(advisory.subject, "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.Q.WQ");
        let advisory: Value = serde_json::from_str(&advisory.payload).expect("JSON");
        for (field, value) in [
            ("stream", json!("Q")),
            ("consumer", json!("WQ")),
            ("stream_seq", json!(1)),
            ("consumer_seq", json!(2)),
            ("deliveries", json!(2)),
            ("reason", json!("with reason")),
        ] {
            assert_eq!(advisory[field], value, "{field}");
        }
        js.pull("Q", "WQ", Value::Null).await;
        js.nothing(250).await;
        js.publish("foo", &["second"]).await;
        assert_eq!(numbers(&js.msg().await)[..3], [1, 2, 3]);
        js.raw.send("UNSUB adv\r\n").await;
        delete(&mut js).await;
    }
}

async fn where_a_message_is_from(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in BOTH {
        work(&mut js, storage, 10, 30 * SECOND).await;
        // Upstream counts new messages after it has acknowledged them.
        eventually(PATIENCE, async || js.info("Q", "WQ").await["num_pending"] == 10).await;
        for seq in 1..=10 {
            let msg = next(&mut js).await;
            assert_eq!(numbers(&msg), [1, seq, seq, 10 - seq]);
            let stored = js.ok("STREAM.MSG.GET.Q", json!({"seq": seq})).await;
            let time = stored["message"]["time"].clone();
            let time: nats_server::model::Time = serde_json::from_value(time).expect("a time");
            let reply = msg.reply.as_deref().expect("a subject");
            assert_eq!(reply.split('.').nth_back(1), Some(time.unix_ns().to_string().as_str()));
            js.ack(&msg, "+ACK").await;
        }
        let answer = js.api("STREAM.MSG.GET.Q", json!({"seq": 1})).await;
        let error = json!({"code": 404, "err_code": 10037, "description": "no message found"});
        assert_eq!(answer["error"], error);
        delete(&mut js).await;
    }
}

async fn filled_from_other_streams(cx: Cx) {
    // The queue is found before its origins, or after them.
    for name in ["A", "D"] {
        let (mut server, mut js) = start(&cx).await;
        for origin in ["C1", "C2"] {
            js.stream(origin, &[&format!("{origin}.*")], json!({})).await;
            js.publish(&format!("{origin}.x"), &["x"; 10]).await;
        }
        let more = json!({"retention": "workqueue", "sources": [{"name": "C1"}, {"name": "C2"}]});
        js.stream(name, &[], more).await;
        js.consumer(name, "dur", json!({})).await;
        eventually(PATIENCE, async || js.info(name, "dur").await["num_pending"] == 20).await;
        let keep = if name == "A" { 0 } else { 2 };
        for msg in js.fetch(name, "dur", 20 - keep).await {
            js.ack(&msg, "").await;
        }
        let state = async |js: &mut Js| {
            let info = js.ok(&format!("STREAM.INFO.{name}"), Value::Null).await;
            (info["state"]["messages"].clone(), js.info(name, "dur").await["num_pending"].clone())
        };
        let kept = (json!(keep), json!(keep));
        eventually(PATIENCE, async || state(&mut js).await == kept).await;
        server.stop().await;
        let (_server, mut js) = start(&cx).await;
        assert_eq!(state(&mut js).await, kept);
        // Nothing that was done comes again.
        js.publish("C1.x", &["new"]).await;
        let msgs = js.fetch(name, "dur", keep + 1).await;
        assert_eq!(msgs[keep].payload, "new");
        assert_eq!(state(&mut js).await, (json!(keep + 1), json!(0)));
        for stream in ["C1", "C2", name] {
            js.ok(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
        }
    }
}
