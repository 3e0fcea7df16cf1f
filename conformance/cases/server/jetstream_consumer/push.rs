//! Consumers that deliver without being asked.

use super::client::{MS, SECOND, numbers, payloads, start, status};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, in_time};
use serde_json::json;
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire somebody_listens => ["TestJetStreamConsumerPushBound", "TestJetStreamConsumerReconnect"],
    wire another_subject => ["TestJetStreamConsumerDurableReconnect", "TestJetStreamConsumerDurableReconnectWithOnlyPending", "TestJetStreamConsumerUpdateRedelivery"],
    wire headers_only => ["TestJetStreamConsumerNoMsgPayload"],
    wire idle_heartbeats => [],
    wire flow_control => [],
    wire flow_control_acknowledges => ["TestJetStreamConsumerAckFlowControlBasics"],
    wire as_fast_as_allowed => ["TestJetStreamConsumerRateLimit"],
    better no_message_too_large_for_a_rate => "rate-limit-large",
    wire in_their_own_rhythm => ["TestJetStreamConsumerReplayRate", "TestJetStreamConsumerReplayRateNoAck", "TestJetStreamConsumerPullDelayedFirstPullWithReplayOriginal"],
    wire no_more_than_may_be_pending => ["TestJetStreamConsumerMaxAckPending", "TestJetStreamConsumerPullMaxAckPending"],
    wire names_with_percent => ["TestJetStreamConsumerWithFormattingSymbol"],
    wire the_last_of_a_subject_and_what_follows => ["TestJetStreamConsumerDurableFilteredSubjectReconnect"],
    wire deleted_between_two_messages => ["TestJetStreamConsumerReplayQuit"],
    not_applicable "TestJetStreamConsumerPerf" => "skipped by upstream; prints how many messages a second are delivered, and asserts nothing",
    not_applicable "TestJetStreamConsumerAckFileStorePerf" => "skipped by upstream; prints how many messages a second are acknowledged, and asserts nothing",
    wire a_long_stream_comes_whole_and_in_order => ["TestJetStreamConsumerInactiveNoDeadlock"],
}

async fn somebody_listens(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"storage": "memory"})).await;
    let info = js.consumer("TEST", "C", json!({"deliver_subject": "d.X"})).await;
    assert!(info["push_bound"].is_null());
    js.publish("foo", &["1"]).await;
    js.raw.send("SUB d.X one\r\n").await;
    let msg = js.msg().await;
    assert_eq!((msg.subject.as_str(), msg.sid.as_str(), msg.payload.as_str()), ("foo", "one", "1"));
    js.ack(&msg, "").await;
    assert_eq!(js.info("TEST", "C").await["push_bound"], true);
    js.raw.send("UNSUB one\r\n").await;
    eventually(PATIENCE, async || js.info("TEST", "C").await["push_bound"].is_null()).await;
    js.publish("foo", &["2", "3"]).await;
    assert_eq!(js.info("TEST", "C").await["num_pending"], 2);
    js.raw.send("SUB d.X two\r\n").await;
    assert_eq!(payloads(&js.msgs(2).await), ["2", "3"]);
    // A queue group is another listener than the consumer was made for.
    js.consumer("TEST", "G", json!({"deliver_subject": "d.Z"})).await;
    js.raw.send("SUB d.Z g22 three\r\n").await;
    js.raw.flush().await;
    assert!(js.info("TEST", "G").await["push_bound"].is_null());
    js.consumer("TEST", "H", json!({"deliver_subject": "d.Y", "deliver_group": "g"})).await;
    js.raw.send("SUB d.Y g four\r\n").await;
    assert_eq!(payloads(&js.msgs(3).await), ["1", "2", "3"]);
}

async fn another_subject(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("DT", &["foo.*"], json!({})).await;
    js.publish("foo.22", &["1", "2", "3", "4"]).await;
    js.raw.send("SUB first one\r\n").await;
    let config = |subject: &str| json!({"deliver_subject": subject, "ack_wait": 60 * SECOND});
    js.consumer("DT", "d22", config("first")).await;
    let msgs = js.msgs(4).await;
    js.ack(&msgs[1], "").await;
    js.raw.send("UNSUB one\r\n").await;
    eventually(PATIENCE, async || js.info("DT", "d22").await["push_bound"].is_null()).await;
    js.publish("foo.22", &["5"]).await;
    js.raw.send("SUB second two\r\n").await;
    js.consumer("DT", "d22", config("second")).await;
    let msgs = js.msgs(4).await;
    assert_eq!(payloads(&msgs), ["1", "3", "4", "5"]);
    let deliveries: Vec<u64> = msgs.iter().map(|msg| numbers(msg)[0]).collect();
    assert_eq!(deliveries, [2, 2, 2, 1]);
}

async fn headers_only(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("S", &["S"], json!({})).await;
    js.raw.send("HPUB S 23 27\r\nNATS/1.0\r\nname: x y\r\n\r\nbody\r\n").await;
    js.publish("S", &["plain"]).await;
    js.raw.send("SUB d one\r\n").await;
    js.consumer("S", "C", json!({"deliver_subject": "d", "headers_only": true})).await;
    for headers in [
        "NATS/1.0\r\nname: x y\r\nNats-Msg-Size: 4\r\n\r\n",
        "NATS/1.0\r\nNats-Msg-Size: 5\r\n\r\n",
    ] {
        let msg = js.msg().await;
        assert_eq!((msg.headers.as_deref(), msg.payload.as_str()), (Some(headers), ""));
    }
}

async fn idle_heartbeats(cx: Cx) {
    crate::exercises!("gap_areas", "3.5");
    let (_server, mut js) = start(&cx).await;
    js.stream("S", &["S"], json!({})).await;
    js.publish("S", &["1", "2"]).await;
    js.raw.send("SUB d one\r\n").await;
    let config = json!({"deliver_subject": "d", "idle_heartbeat": 200 * MS});
    let begin = Instant::now();
    js.consumer("S", "C", config).await;
    js.msgs(2).await;
    let beat =
        "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 2\r\nNats-Last-Stream: 2\r\n\r\n";
    for _ in 0..3 {
        let msg = js.msg().await;
        assert_eq!((msg.subject.as_str(), msg.headers.as_deref()), ("d", Some(beat)));
    }
    assert!(begin.elapsed() >= Duration::from_millis(550));
}

async fn flow_control(cx: Cx) {
    crate::exercises!("js_api", "$JS.FC.<stream>.<consumer>.<token>");
    let (_server, mut js) = start(&cx).await;
    js.stream("FC", &["FC"], json!({})).await;
    let payload = "x".repeat(100_000);
    js.publish("FC", &[payload.as_str(); 60]).await;
    js.raw.send("SUB d one\r\n").await;
    let config = json!({
        "deliver_subject": "d", "idle_heartbeat": 300 * MS, "flow_control": true,
        "ack_policy": "none",
    });
    js.consumer("FC", "C", config).await;
    let (mut messages, mut request, mut stalled) = (0, None, None);
    while messages < 60 {
        let msg = js.msg().await;
        match status(&msg) {
            "" => messages += 1,
            "100 FlowControl Request" => {
                let reply = msg.reply.unwrap();
                assert!(reply.starts_with("$JS.FC.FC.C."), "{reply}");
                request = Some(reply);
            }
            // It waits for the answer, and says so.
            "100 Idle Heartbeat" => {
                let asked = request.take().expect("a request that is not answered");
                let headers = msg.headers.unwrap();
                assert!(headers.contains(&format!("Nats-Consumer-Stalled: {asked}\r\n")));
                stalled.get_or_insert(messages);
                js.send(&asked, "", "").await;
            }
            other => panic!("{other}"),
        }
    }
    assert!(stalled.is_some_and(|at| (10..40).contains(&at)), "{stalled:?}");
}

async fn flow_control_acknowledges(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB d one\r\n").await;
    let config = json!({
        "deliver_subject": "d", "idle_heartbeat": 100 * MS, "flow_control": true,
        "ack_policy": "flow_control", "max_ack_pending": 4,
    });
    js.consumer("TEST", "C", config).await;
    js.publish("foo", &["x"; 6]).await;
    let (mut delivered, mut last) = (0, [0; 4]);
    while delivered < 6 {
        let msg = js.msg().await;
        match status(&msg) {
            "" => {
                delivered += 1;
                last = numbers(&msg);
            }
            "100 FlowControl Request" => {
                let headers = format!(
                    "NATS/1.0\r\nNats-Last-Consumer: {}\r\nNats-Last-Stream: {}\r\n\r\n",
                    last[2], last[1]
                );
                let (reply, size) = (msg.reply.unwrap(), headers.len());
                js.raw.send(format!("HPUB {reply} {size} {size}\r\n{headers}\r\n")).await;
            }
            _ => {}
        }
    }
    let info = js.info("TEST", "C").await;
    assert_eq!(info["ack_floor"]["stream_seq"], 4);
    assert_eq!(info["num_ack_pending"], 2);
}

async fn as_fast_as_allowed(cx: Cx) {
    crate::exercises!("gap_areas", "3.13");
    let (_server, mut js) = start(&cx).await;
    js.stream("RATE", &["RATE"], json!({})).await;
    let payload = "x".repeat(128 * 1024);
    js.publish("RATE", &[payload.as_str(); 24]).await;
    js.raw.send("SUB to one\r\n").await;
    // 2 MiB a second, with 1 MiB in advance: the other 2 MiB take a second.
    let config = json!({
        "deliver_subject": "to", "ack_policy": "none", "rate_limit_bps": 16 * 1024 * 1024,
    });
    let begin = Instant::now();
    js.consumer("RATE", "rate", config).await;
    js.msgs(24).await;
    let took = begin.elapsed().as_millis();
    assert!(took >= 800, "{took} ms");
    in_time!(took < 3000, "{took} ms");
}

/// What may come at once is `max_msg_size`; upstream counts a message's subject too.
async fn no_message_too_large_for_a_rate(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"max_msg_size": 50_000})).await;
    js.raw.send("SUB to one\r\n").await;
    let config = json!({"deliver_subject": "to", "ack_policy": "none", "rate_limit_bps": 800_000});
    js.consumer("TEST", "C", config).await;
    let payload = "x".repeat(50_000);
    let begin = Instant::now();
    js.publish("foo", &[payload.as_str(); 2]).await;
    if cx.on_upstream() {
        return js.nothing(1500).await;
    }
    js.msgs(2).await;
    // The second one takes half a second.
    let took = begin.elapsed().as_millis();
    assert!(took >= 400, "{took} ms");
    in_time!(took < 3000, "{took} ms");
}

async fn in_their_own_rhythm(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("DC", &["DC"], json!({})).await;
    let first = Instant::now();
    for pause in [120, 60, 0] {
        js.publish("DC", &["OK!"]).await;
        js.nothing(pause).await;
    }
    let span = first.elapsed().as_millis();
    js.raw.send("SUB d one\r\n").await;
    for (policy, least, most) in [("instant", 0, 100), ("original", 170, span + 800)] {
        let config = json!({
            "deliver_subject": "d", "ack_policy": "none", "replay_policy": policy,
        });
        // A busy machine only makes a replay longer, so one within the upper bound is proof.
        eventually(PATIENCE, async || {
            let begin = Instant::now();
            js.consumer("DC", policy, config.clone()).await;
            js.msgs(3).await;
            let took = begin.elapsed().as_millis();
            assert!(took >= least, "{policy}: {took} ms");
            js.ok(&format!("CONSUMER.DELETE.DC.{policy}"), json!(null)).await;
            took < most
        })
        .await;
    }
    js.consumer("DC", "pull", json!({"replay_policy": "original"})).await;
    js.nothing(150).await;
    js.fetch("DC", "pull", 1).await;
}

async fn no_more_than_may_be_pending(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("MY", &["foo.*"], json!({})).await;
    js.publish("foo.bar", &["x"; 30]).await;
    js.raw.send("SUB d one\r\n").await;
    js.consumer("MY", "push", json!({"deliver_subject": "d", "max_ack_pending": 10})).await;
    let msgs = js.msgs(10).await;
    js.nothing(50).await;
    for msg in &msgs {
        js.ack(msg, "").await;
    }
    let msgs = js.msgs(10).await;
    assert_eq!(numbers(&msgs[9]), [1, 20, 20, 10]);
    js.nothing(50).await;
    js.consumer("MY", "pull", json!({"max_ack_pending": 10})).await;
    js.pull("MY", "pull", json!({"batch": 30, "expires": 60 * SECOND})).await;
    let msgs = js.msgs(10).await;
    js.nothing(50).await;
    js.ack(&msgs[5], "").await;
    assert_eq!(numbers(&js.msg().await)[1], 11);
    js.nothing(50).await;
}

async fn names_with_percent(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("Test%123", &["foo"], json!({})).await;
    js.publish("foo", &["OK"]).await;
    js.raw.send("SUB bar one\r\n").await;
    js.consumer("Test%123", "Test%123", json!({"deliver_subject": "bar"})).await;
    let msg = js.msg().await;
    assert!(msg.reply.is_some_and(|reply| reply.starts_with("$JS.ACK.Test%123.Test%123.1.1.1.")));
}

async fn a_long_stream_comes_whole_and_in_order(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("DC", &["DC"], json!({})).await;
    const COUNT: u64 = 20_000;
    let payload = "x".repeat(100);
    for _ in 0..COUNT / 100 {
        let line = format!("PUB DC 100\r\n{payload}\r\n").repeat(100);
        js.raw.send(line).await;
    }
    js.publish("DC", &["last"]).await;
    js.raw.send("SUB d one\r\n").await;
    let config = json!({"deliver_subject": "d", "ack_policy": "none"});
    js.consumer("DC", "C", config).await;
    // Others publish meanwhile.
    let mut other = super::client::Js::connect(&server).await;
    for seq in 1..=COUNT + 11 {
        if seq % 2000 == 0 {
            other.publish("DC", &["more"]).await;
        }
        assert_eq!(numbers(&js.msg().await)[1..3], [seq, seq]);
    }
}

async fn the_last_of_a_subject_and_what_follows(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in ["memory", "file"] {
        js.stream("DT", &["foo.*"], json!({"storage": storage})).await;
        let send = async |js: &mut super::client::Js| {
            for _ in 0..10 {
                js.publish("foo.AA", &["OK!"]).await;
                js.publish("foo.ZZ", &["OK!"]).await;
            }
        };
        send(&mut js).await;
        let config = json!({
            "deliver_subject": "d", "filter_subject": "foo.AA", "deliver_policy": "last",
            "ack_wait": 1500 * MS,
        });
        js.consumer("DT", "d33", config).await;
        js.raw.send("SUB d d\r\n").await;
        let msg = js.msg().await;
        assert_eq!(numbers(&msg)[..3], [1, 19, 1]);
        js.ack(&msg, "").await;
        send(&mut js).await;
        let msgs = js.msgs(10).await;
        for (number, msg) in (0..).zip(&msgs) {
            assert_eq!(numbers(msg)[..3], [1, 21 + 2 * number, 2 + number]);
            if number % 2 == 0 {
                js.ack(msg, "").await;
            }
        }
        // Those that nobody acknowledged come again, as new deliveries.
        for number in 0..5 {
            let msg = js.msg().await;
            assert_eq!(numbers(&msg)[..3], [2, 23 + 4 * number, 12 + number]);
            js.ack(&msg, "").await;
        }
        send(&mut js).await;
        for (number, msg) in (0..).zip(js.msgs(10).await) {
            assert_eq!(numbers(&msg)[..3], [1, 41 + 2 * number, 17 + number]);
            js.ack(&msg, "").await;
        }
        js.raw.send("UNSUB d\r\n").await;
        js.ok("STREAM.DELETE.DT", json!(null)).await;
    }
}

async fn deleted_between_two_messages(cx: Cx) {
    let (server, _) = start(&cx).await;
    'storages: for storage in ["memory", "file"] {
        // A busy machine may miss a short gap. A deletion that waits for the replay misses all.
        for gap in [200, 800, 3200] {
            let mut js = super::client::Js::connect(&server).await;
            js.stream("DC", &["DC"], json!({"storage": storage})).await;
            js.publish("DC", &["1"]).await;
            js.nothing(gap).await;
            js.publish("DC", &["2"]).await;
            let to = format!("d.{storage}.{gap}");
            js.raw.send(format!("SUB {to} d\r\n")).await;
            let config = json!({"deliver_subject": to, "replay_policy": "original"});
            let begin = Instant::now();
            js.consumer("DC", "C", config).await;
            assert_eq!(js.msg().await.payload, "1");
            js.ok("CONSUMER.DELETE.DC.C", json!(null)).await;
            let in_time = begin.elapsed() < Duration::from_millis(gap * 3 / 4);
            if in_time {
                js.nothing(gap + 100).await;
            }
            js.ok("STREAM.DELETE.DC", json!(null)).await;
            if in_time {
                continue 'storages;
            }
        }
        panic!("{storage}: the deletion waits for the next message");
    }
}
