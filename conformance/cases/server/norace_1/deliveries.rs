//! Messages that are pushed as they are published, and the few that somebody wants of many.

use super::super::jetstream_consumer::client::{Js, SECOND, numbers, start, status};
use super::load;
use crate::Cx;
use crate::kit::{PATIENCE, eventually, in_time};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/norace_1_test.go",
    wire few_of_many => ["TestNoRaceJetStreamSparseConsumers"],
    wire one_of_many_consumers => ["TestNoRaceJetStreamLargeNumConsumersSparseDelivery"],
    wire every_message_has_its_own_subject => ["TestNoRaceJetStreamConsumerFilterPerfDegradation"],
    wire at_once => ["TestNoRaceJetStreamEndToEndLatency"],
    wire all_in_order_to_everyone => ["TestNoRaceJetStreamOrderedConsumerMissingMsg"],
    not_applicable "TestNoRaceJetStreamOrderedConsumerLongRTTPerformance" => "skipped by upstream; prints how fast 3 GB arrive with and without 10 ms between client and server, and asserts nothing of it",
    not_applicable "TestNoRaceJetStreamLargeNumConsumersPerfImpact" => "skipped by upstream; prints how fast a million messages are stored beside 0, 10, 100 and 1000 idle consumers, and asserts nothing of it",
}

async fn few_of_many(cx: Cx) {
    const BETWEEN: usize = 100_000;
    let (server, mut js) = start(&cx).await;
    let started = Instant::now();
    let worked = || crate::cases::server::pse::worked(&server, started);
    for storage in ["memory", "file"] {
        let config = json!({"storage": storage, "max_msgs_per_subject": 25_000_000});
        js.stream("TEST", &["*"], config).await;
        for _ in 0..2 {
            js.publish("foo", &["ok"]).await;
            load(&mut js, BETWEEN, "ok", |_| "bar".to_owned()).await;
            js.publish("foo", &["ok"]).await;
        }
        let config =
            json!({"deliver_subject": "x.x", "filter_subject": "foo", "ack_policy": "none"});
        assert_eq!(js.consumer("TEST", "C", config).await["num_pending"], 4);
        let before = worked();
        js.raw.send("SUB x.x x\r\n").await;
        let seqs: Vec<_> = js.msgs(4).await.iter().map(|msg| numbers(msg)[1]).collect();
        let took = worked() - before;
        in_time!(took < Duration::from_secs(2), "{storage}: {took:?}");
        let second = BETWEEN as u64 + 2;
        assert_eq!(seqs, [1, second, second + 1, 2 * second]);
        js.raw.send("UNSUB x\r\n").await;
        js.ok("STREAM.DELETE.TEST", Value::Null).await;
    }
}

async fn one_of_many_consumers(cx: Cx) {
    const CONSUMERS: usize = 1000;
    const COUNT: usize = 20_000;
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["ID.*"], json!({})).await;
    for number in 3..CONSUMERS {
        let config = json!({"filter_subject": format!("ID.{number}"), "ack_policy": "none"});
        js.consumer("TEST", &format!("d-{number}"), config).await;
    }
    let mut reader = Js::connect(&server).await;
    reader.raw.send("SUB to.1 1\r\nSUB to.2 2\r\n").await;
    reader.raw.flush().await;
    for number in 1..=2 {
        let config = json!({
            "filter_subject": format!("ID.{number}"), "deliver_subject": format!("to.{number}"),
            "ack_policy": "none",
        });
        js.consumer("TEST", &format!("d-{number}"), config).await;
    }
    let publish = async {
        load(&mut js, COUNT, "ok", |_| "ID.2".to_owned()).await;
        js.publish("ID.1", &["last"]).await;
    };
    let (_, msgs) = tokio::join!(publish, reader.msgs(COUNT + 1));
    assert_eq!(msgs.iter().filter(|msg| msg.subject == "ID.2").count(), COUNT);
    assert_eq!(msgs.iter().filter(|msg| msg.payload == "last").count(), 1);
}

async fn every_message_has_its_own_subject(cx: Cx) {
    const PUBLISHERS: usize = 5;
    const EACH: usize = 2000;
    let (server, mut js) = start(&cx).await;
    js.stream("test", &["test.*.subj"], json!({})).await;
    js.raw.send("SUB to x\r\n").await;
    let config = json!({
        "filter_subject": "test.*.subj", "deliver_subject": "to", "deliver_policy": "new",
        "ack_wait": 60 * SECOND,
    });
    js.consumer("test", "C", config).await;
    let payload = "x".repeat(1024);
    let publish = async |number: usize| {
        let mut js = Js::connect(&server).await;
        for message in 0..EACH {
            js.publish(&format!("test.{number}-{message}.subj"), &[&payload]).await;
        }
    };
    let read = async {
        for _ in 0..PUBLISHERS * EACH {
            let msg = js.msg().await;
            js.send(&msg.reply.expect("to be acknowledged"), "", "").await;
        }
    };
    tokio::join!(join_all((0..PUBLISHERS).map(publish)), read);
    let all = PUBLISHERS * EACH;
    eventually(PATIENCE, async || js.info("test", "C").await["ack_floor"]["stream_seq"] == all)
        .await;
}

async fn at_once(cx: Cx) {
    const COUNT: usize = 3000;
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB to x\r\n").await;
    js.consumer("TEST", "C", json!({"deliver_subject": "to", "ack_policy": "none"})).await;
    let mut publisher = Js::connect(&server).await;
    let mut took = Vec::new();
    for _ in 0..COUNT {
        let begin = Instant::now();
        publisher.publish("foo", &["ok"]).await;
        js.msg().await;
        took.push(begin.elapsed());
    }
    took.sort();
    // Others use this machine too, so a few may take longer.
    let most = took[COUNT * 99 / 100];
    in_time!(most < Duration::from_millis(250), "{most:?}");
}

async fn all_in_order_to_everyone(cx: Cx) {
    const READERS: usize = 5;
    const COUNT: usize = 20_000;
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["testsubject"], json!({})).await;
    let mut readers = join_all((0..READERS).map(|_| Js::connect(&server))).await;
    for (number, reader) in readers.iter_mut().enumerate() {
        reader.raw.send(format!("SUB to.{number} to\r\n")).await;
        // As clients make them that want all messages in order.
        let config = json!({
            "deliver_subject": format!("to.{number}"), "ack_policy": "none", "max_deliver": 1,
            "flow_control": true, "idle_heartbeat": 5 * SECOND, "mem_storage": true,
        });
        reader.consumer("TEST", &format!("C{number}"), config).await;
    }
    let read = async |mut js: Js| {
        let mut seq = 0;
        while seq < COUNT as u64 {
            let msg = js.msg().await;
            match (status(&msg), &msg.reply) {
                ("", _) => {
                    seq += 1;
                    assert_eq!(numbers(&msg)[..3], [1, seq, seq]);
                }
                ("100 FlowControl Request", Some(reply)) => js.send(reply, "", "").await,
                _ => {}
            }
        }
    };
    let payload = "x".repeat(500);
    let publish = load(&mut js, COUNT, &payload, |_| "testsubject".to_owned());
    tokio::join!(publish, join_all(readers.into_iter().map(read)));
}
