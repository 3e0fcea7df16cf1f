//! Consumers when the server ends and starts, and while it is asked for them.

use crate::Cx;
use crate::cases::server::jetstream_consumer::client::{Js, MS, SECOND, numbers, payloads, start};
use crate::kit::{PATIENCE, eventually};
use nats_server::base::Env;
use nats_server::model::{FileConsumerInfo, SequencePair};
use nats_server::store::consumer::codec;
use nats_server::store::file::consumer_store::{FileConsumerStore, Place};
use nats_server::store::file::files;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::PathBuf;

crate::cases! {
    "server/jetstream_test.go",
    wire what_was_not_acknowledged => ["TestJetStreamRedeliveryAfterServerRestart", "TestJetStreamDeliveryAfterServerRestart"],
    wire many_streams_and_consumers => ["TestJetStreamSimpleFileRecovery"],
    wire messages_that_nobody_needs_any_more => ["TestJetStreamDanglingMessageAutoCleanup"],
    wire made_by_an_older_server => ["TestJetStreamUpgradeConsumerVersioning"],
    wire deleted_while_the_server_ends => ["TestJetStreamNoPanicOnRaceBetweenShutdownAndConsumerDelete"],
    wire made_and_deleted_while_health_is_checked => ["TestJetStreamHealthzConsumerCheckConcurrentMapRace"],
    not_applicable "TestJetStreamSetConsumerIgnoresDuplicateName" => "fills the private lists that a stream has of its consumers with two of one name, which no request can do",
    not_applicable "TestJetStreamRemoveConsumerOnlyRemovesMatchingInstance" => "fills the private lists that a stream has of its consumers, and removes one that was never in them",
}

/// The folder of a consumer.
fn dir(cx: &Cx, stream: &str, consumer: &str) -> PathBuf {
    cx.dir().join(format!("js/jetstream/$G/streams/{stream}/obs/{consumer}"))
}

async fn what_was_not_acknowledged(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("MYQ", &["MYQ"], json!({})).await;
    js.stream("I", &["foo.>"], json!({"retention": "interest"})).await;
    js.publish("MYQ", &["Hello World!"; 25]).await;
    js.raw.send("SUB d.1 d\r\nSUB d.2 e\r\n").await;
    js.consumer("MYQ", "TO", json!({"deliver_subject": "d.1", "ack_wait": SECOND})).await;
    js.msgs(25).await;
    let config = |subject: &str| {
        json!({
            "deliver_subject": subject, "deliver_policy": "new", "ack_wait": 60 * SECOND,
        })
    };
    js.consumer("I", "dur", config("d.2")).await;
    js.publish("foo.bar", &["msg1"]).await;
    let msg = js.msg().await;
    assert_eq!(msg.payload, "msg1");
    js.ack(&msg, "").await;
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    js.raw.send("SUB d.1 d\r\n").await;
    let msgs = js.msgs(25).await;
    for (seq, msg) in (1..).zip(&msgs) {
        assert_eq!(numbers(msg)[..2], [2, seq]);
        js.ack(msg, "").await;
    }
    // The other one goes on elsewhere.
    js.consumer("I", "dur", config("e")).await;
    js.publish("foo.bar", &["msg2"]).await;
    js.raw.send("SUB e e\r\n").await;
    assert_eq!(payloads(&js.msgs(1).await), ["msg2"]);
}

async fn many_streams_and_consumers(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    let assets = async |js: &mut Js| {
        let mut seen = vec![js.ok("INFO", Value::Null).await["storage"].take()];
        for number in 1..=6_u64 {
            let stream = format!("MMS-{number}");
            let mut info = js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await;
            seen.extend([info["config"].take(), info["state"].take(), info["created"].take()]);
            for consumer in 0..=number % 3 {
                let mut info = js.info(&stream, &format!("WQ-{consumer}")).await;
                seen.extend([
                    info["config"].take(),
                    info["created"].take(),
                    info["num_pending"].take(),
                ]);
                for position in ["delivered", "ack_floor"] {
                    seen.push(json!([
                        info[position]["consumer_seq"],
                        info[position]["stream_seq"]
                    ]));
                }
            }
        }
        seen
    };
    for number in 1..=6_u64 {
        let stream = format!("MMS-{number}");
        let subjects = [format!("{stream}.a"), format!("{stream}.b"), format!("{stream}.c")];
        let subjects = subjects.each_ref().map(String::as_str);
        js.stream(&stream, &subjects, json!({"max_msgs": 30})).await;
        for message in 1..=number * 7 {
            js.publish(subjects[message as usize % 3], &[&format!("Hello {message}")]).await;
        }
        for consumer in 0..=number % 3 {
            let name = format!("WQ-{consumer}");
            js.consumer(&stream, &name, json!({})).await;
            for msg in js.fetch(&stream, &name, (number * 3 + consumer) as usize).await {
                js.ack(&msg, "").await;
            }
        }
    }
    let before = assets(&mut js).await;
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    assert_eq!(assets(&mut js).await, before);
}

async fn messages_that_nobody_needs_any_more(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"retention": "interest"})).await;
    js.consumer("TEST", "dlc", json!({"max_ack_pending": 10})).await;
    js.publish("foo", &["msg"; 100]).await;
    for msg in js.fetch("TEST", "dlc", 10).await {
        js.ack(&msg, "").await;
    }
    assert_eq!(js.info("TEST", "dlc").await["ack_floor"]["stream_seq"], 10);
    server.stop().await;
    // It had acknowledged more than the stream knows of.
    let file = dir(&cx, "TEST", "dlc").join("o.dat");
    let mut state = codec::decode_file(&std::fs::read(&file).expect("a state")).expect("sound");
    let position = SequencePair { consumer_seq: 90, stream_seq: 90 };
    (state.delivered, state.ack_floor) = (position, position);
    std::fs::write(&file, codec::encode(&state, 0)).expect("written");
    let (_server, mut js) = start(&cx).await;
    eventually(PATIENCE, async || {
        js.ok("STREAM.INFO.TEST", Value::Null).await["state"]["messages"] == 10
    })
    .await;
}

async fn made_by_an_older_server(cx: Cx) {
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    server.stop().await;
    // Servers before 2.11 wrote nothing about versions.
    let (stream_dir, env) = (cx.dir().join("js/jetstream/$G/streams/TEST"), Env::os());
    let meta = files::meta(env.fs(), &dir(&cx, "TEST", "C"), "TEST.C", "TEST/C", None);
    let mut info = FileConsumerInfo::decode(&meta.expect("a file").content).expect("sound");
    info.config.metadata = Default::default();
    let place = Place {
        fs: env.shared_fs(),
        stream_dir: &stream_dir,
        keys: None,
        entropy: Box::new(|_| {}),
        log: None,
    };
    let mut store = FileConsumerStore::open(place, &info).expect("a consumer");
    store.update_config(&info.config).expect("written");
    let (_server, mut js) = start(&cx).await;
    for (action, written) in [("create", Value::Null), ("update", json!("0"))] {
        let config = json!({"durable_name": "C", "name": "C", "ack_policy": "explicit"});
        let request = json!({"stream_name": "TEST", "config": config, "action": action});
        let made = js.ok("CONSUMER.DURABLE.CREATE.TEST.C", request).await;
        assert_eq!(made["config"]["metadata"]["_nats.req.level"], written, "{action}");
    }
}

async fn deleted_while_the_server_ends(cx: Cx) {
    for storage in ["memory", "file"] {
        let (mut server, mut js) = start(&cx).await;
        js.stream("S", &["S"], json!({"storage": storage})).await;
        let mut requests = String::new();
        for number in 0..100 {
            js.consumer("S", &format!("d{number}"), json!({})).await;
            let inbox = js.inbox("deleted");
            requests += &format!("PUB $JS.API.CONSUMER.DELETE.S.d{number} {inbox} 0\r\n\r\n");
        }
        js.raw.send(requests).await;
        assert!(js.msg().await.payload.contains("\"success\":true"));
        server.signal(Signal::TERM);
        assert_eq!(server.ended().await, Some(0));
        let (mut server, mut js) = start(&cx).await;
        js.api("STREAM.DELETE.S", Value::Null).await;
        server.stop().await;
    }
}

async fn made_and_deleted_while_health_is_checked(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    let change = async {
        for number in 0..100 {
            let name = format!("C-{number}");
            js.consumer("TEST", &name, json!({"mem_storage": true})).await;
            js.ok(&format!("CONSUMER.DELETE.TEST.{name}"), Value::Null).await;
        }
    };
    let check = async {
        for _ in 0..100 {
            let path = "/healthz?account=$G&stream=TEST&consumer=MISSING&details=true";
            let response = server.get(path).await;
            assert_eq!(response.status, 404);
            assert_eq!(response.json()["errors"][0]["type"], "CONSUMER");
        }
    };
    tokio::join!(change, check);
}
