//! API errors that need unusual requests or a damaged store directory.

use super::reading::{consumer, holds, publish};
use crate::Cx;
use crate::cases::js::{Js, ON, refusal};
use serde_json::{Value, json};
use std::fs;

crate::cases! {
    "server/jetstream_test.go",
    wire of_consumer_configurations => [],
    wire of_a_consumer_that_cannot_be_saved => [],
    wire of_deleting_consumers => [],
    wire of_an_account_name_with_a_path => [],
    wire of_deleting_a_missing_message => [],
    wire a_damaged_consumer_does_not_keep_its_stream => [],
    better of_a_batch_over_the_account_limit => "batch-over-limit",
}

/// The error code of an API request, if it fails.
async fn code(js: &mut Js, subject: &str, request: Value) -> Option<u64> {
    js.try_ask(subject, request).await["error"]["err_code"].as_u64()
}

/// Puts a file in the place of a stream's folder, so that writes there fail even for root.
fn obstruct(cx: &Cx, folder: &str) {
    let path = cx.dir().join("js/jetstream/$G/streams").join(folder);
    fs::rename(&path, cx.dir().join("moved")).unwrap();
    fs::write(path, "").unwrap();
}

async fn of_consumer_configurations(cx: Cx) {
    crate::exercises!("js_errors", "400|10013", "400|10091");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    js.raw.send("SUB bound 2\r\n").await;
    for (name, mut config, expected) in [
        ("P", json!({"deliver_subject": "bound"}), None),
        ("P", json!({"deliver_subject": "other"}), Some(10013)),
        ("D", json!({"deliver_subject": "other", "direct": true}), Some(10091)),
        // These mistakes have error codes of their own, but defaults and other checks come first.
        ("W", json!({"max_waiting": -1}), None),
        ("B", json!({"max_batch": -1}), None),
        ("A", json!({"ack_policy": 7}), Some(10025)),
        ("R", json!({"replay_policy": "x"}), Some(10025)),
        ("a/b", json!({}), Some(10127)),
    ] {
        config["durable_name"] = json!(name);
        let request = json!({"stream_name": "S", "config": config});
        let found = code(&mut js, &format!("CONSUMER.CREATE.S.{name}"), request).await;
        assert_eq!(found, expected, "{config}");
    }
    js.ask("CONSUMER.CREATE.S", json!({"stream_name": "S"})).await;
}

async fn of_a_consumer_that_cannot_be_saved(cx: Cx) {
    crate::exercises!("js_errors", "500|10104");
    let server = cx.server(ON).await;
    server.allow_errors("ot a directory");
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    consumer(&mut js, "S", "C", json!({})).await;
    obstruct(&cx, "S/obs/C");
    let pause = json!({"pause_until": "2099-01-01T00:00:00Z"});
    assert_eq!(code(&mut js, "CONSUMER.PAUSE.S.C", pause).await, Some(10104));
}

async fn of_deleting_consumers(cx: Cx) {
    crate::exercises!("js_errors", "500|10051");
    let server = cx.server(ON).await;
    server.allow_errors("ot a directory");
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    let longest = "c".repeat(255);
    for name in [longest.as_str(), "C", "D"] {
        consumer(&mut js, "S", name, json!({})).await;
    }
    js.ask(&format!("CONSUMER.DELETE.S.{longest}"), Value::Null).await;
    obstruct(&cx, "S/obs/C");
    js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    fs::remove_dir_all(cx.dir().join("moved")).unwrap();
    obstruct(&cx, "S/obs");
    assert_eq!(code(&mut js, "CONSUMER.DELETE.S.D", Value::Null).await, Some(10051));
}

async fn of_an_account_name_with_a_path(cx: Cx) {
    crate::exercises!("js_errors", "500|10051");
    let accounts = "accounts { SYS { users: [{user: s, password: s}] } }\nsystem_account: SYS";
    let server = cx.server(&format!("{ON}\n{accounts}")).await;
    let mut js = Js::with(&server, json!({"user": "s", "pass": "s"})).await;
    assert_eq!(code(&mut js, "ACCOUNT.PURGE.a/b", Value::Null).await, Some(10051));
}

async fn of_deleting_a_missing_message(cx: Cx) {
    crate::exercises!("js_errors", "400|10043", "500|10057");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (storage, outside) in [("file", Some(10057)), ("memory", Some(10043))] {
        js.create(storage, json!({"storage": storage})).await;
        publish(&mut js, storage, 3).await;
        let subject = format!("STREAM.MSG.DELETE.{storage}");
        for (seq, expected) in [(2, None), (2, Some(10043)), (1, None), (1, outside), (9, outside)]
        {
            let found = code(&mut js, &subject, json!({"seq": seq})).await;
            assert_eq!(found, expected, "{storage} {seq}");
        }
    }
}

async fn a_damaged_consumer_does_not_keep_its_stream(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.DELETE.*");
    let mut server = cx.server(ON).await;
    server.allow_errors("ot a directory");
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    publish(&mut js, "S", 1).await;
    consumer(&mut js, "S", "C", json!({})).await;
    obstruct(&cx, "S/obs");
    js.ask("STREAM.DELETE.S", Value::Null).await;
    assert_eq!(js.ask("INFO", Value::Null).await["storage"], 0);
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(code(&mut js, "STREAM.INFO.S", Value::Null).await, Some(10059));
}

async fn of_a_batch_over_the_account_limit(cx: Cx) {
    let accounts =
        "accounts { A { jetstream { max_file: 1000 }, users: [{user: a, password: a}] } }";
    let server = cx.server(&format!("{ON}\n{accounts}")).await;
    let mut js = Js::with(&server, json!({"user": "a", "pass": "a"})).await;
    js.create("S", json!({"allow_atomic": true})).await;
    let payload = "x".repeat(300);
    let headers = |seq: u64| format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n");
    for seq in 1..5 {
        assert_eq!(js.publish("S", &headers(seq), &payload).await, "");
    }
    js.send("S", "_R.commit", &(headers(5) + "Nats-Batch-Commit: 1\r\n"), &payload).await;
    if cx.on_upstream() {
        return holds(&mut js, "S", [2, 1, 2]).await;
    }
    let refused = refusal("S", 400, 10002, "resource limits exceeded for account");
    assert_eq!(js.answer_to("_R.commit").await.payload, refused);
    assert_eq!(js.extent("S").await, [0, 0, 0]);
}
