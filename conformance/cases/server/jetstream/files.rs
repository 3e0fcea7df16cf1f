//! Where streams have their files, and what else is there.

use super::stream_configs::{made, refusal};
use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use serde_json::{Value, json};
use std::fs;

crate::cases! {
    "server/jetstream_test.go",
    wire as_large_as_limits_suggest => ["TestJetStreamAutoTuneFSConfig"],
    wire where_another_file_is => ["TestJetStreamAddStreamWithFilestoreFailure"],
    wire beside_unfinished_restores => ["TestJetStreamSnapshotRestoreStallAndHealthz"],
}

/// Small streams have small files, so that removed messages soon give back their room.
async fn as_large_as_limits_suggest(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for (limits, count, len, blocks) in [
        (json!({"max_bytes": 100_000}), 80, 1000, 3),
        (json!({"max_msgs": 80, "max_msg_size": 1000}), 80, 1000, 3),
        (json!({"max_bytes": 8 << 20}), 7, 1_000_000, 2),
        (json!({"max_bytes": 32 << 20}), 7, 1_000_000, 1),
    ] {
        js.create("S", limits.clone()).await;
        for seq in 1..=count {
            assert_eq!(js.publish("S", "", &"x".repeat(len)).await, ack("S", seq));
        }
        let messages = cx.dir().join("js/jetstream/$G/streams/S/msgs");
        let entries = fs::read_dir(messages).expect("a folder");
        let names = entries.map(|entry| entry.expect("an entry").file_name());
        let found = names.filter(|name| name.to_string_lossy().ends_with(".blk")).count();
        assert_eq!(found, blocks, "{limits}");
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn where_another_file_is(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    let path = cx.dir().join("js/jetstream/$G/streams/S");
    fs::write(&path, "something else").expect("written");
    let text = refusal(&mut js, json!({"name": "S"})).await;
    assert!(text.starts_with("10049 "), "{text}");
    if !cx.on_upstream() {
        assert_eq!(fs::read_to_string(&path).expect("it is still there"), "something else");
        fs::remove_file(&path).expect("removed");
    }
    made(&mut js, json!({"name": "S"})).await;
    assert_eq!(js.publish("S", "", "").await, ack("S", 1));
}

async fn beside_unfinished_restores(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    js.publish("S", "", "").await;
    assert_eq!(server.json("/healthz").await["status"], "ok");
    fs::create_dir_all(cx.dir().join("js/jetstream/.snap-staging")).expect("a folder");
    assert_eq!(server.json("/healthz").await["status"], "ok");
}
