//! Streams whose files were damaged while no server ran.

use super::reading::{acknowledge, consumer, fetch, holds, publish};
use super::stream_configs::{error, made};
use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

crate::cases! {
    "server/jetstream_test.go",
    wire without_a_configuration => ["TestJetStreamMetaDataFailOnKernelFault"],
    wire a_stream_with_a_damaged_configuration_is_created_again => [],
    better a_stream_with_a_damaged_configuration_is_deleted => "stream-config-damaged",
    better a_stream_without_its_configuration_is_deleted => "stream-config-damaged",
    wire a_deletion_takes_no_path_for_a_name => [],
    wire without_a_block => ["TestJetStreamMsgBlkFailOnKernelFault"],
    wire cut_at_the_end => [
        "TestJetStreamRecoversStreamFirstSeqWhenNotEmpty",
        "TestJetStreamRecoversStreamFirstSeqWhenEmpty",
    ],
    wire cut_down_to_a_byte => ["TestJetStreamFileStoreErrorOpeningBlockAfterTruncate"],
    wire a_consumer_with_an_empty_file_goes_on => [],
    wire an_unfinished_consumer_holds_no_message => [],
    better unreadable_consumers_miss_no_message => "consumers-unreadable",
    wire repairs_are_logged_in_words => [],
    wire retention_resumes_with_a_recreated_consumer => [],
    better a_damaged_consumer_is_deleted => "consumer-config-damaged",
    better a_memory_consumer_replaces_a_damaged_one => "consumer-config-damaged",
}

fn folder(cx: &Cx, stream: &str) -> PathBuf {
    cx.dir().join("js/jetstream/$G/streams").join(stream)
}

/// The files that hold a stream's messages, in order.
fn blocks(cx: &Cx, stream: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder(cx, stream).join("msgs")).expect("a folder");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut found: Vec<(u32, PathBuf)> = paths
        .filter_map(|path| {
            let index = path.file_name()?.to_str()?.strip_suffix(".blk")?.parse().ok()?;
            Some((index, path))
        })
        .collect();
    found.sort();
    found.into_iter().map(|(_, path)| path).collect()
}

fn cut(path: &PathBuf, len: u64) {
    let file = fs::OpenOptions::new().write(true).open(path).expect("a file");
    file.set_len(len).expect("cut");
}

/// A machine that loses power may leave files without their content.
async fn without_a_configuration(cx: Cx) {
    let config = json!({"name": "S", "subjects": ["foo"]});
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    made(&mut js, config.clone()).await;
    publish(&mut js, "foo", 10).await;
    server.stop().await;
    for name in ["meta.inf", "meta.sum"] {
        fs::write(folder(&cx, "S").join(name), "").expect("emptied");
    }
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let answer = js.try_ask("STREAM.INFO.S", Value::Null).await;
    assert_eq!(error(&answer).as_deref(), Some("10059 stream not found"));
    let health = server.get("/healthz").await;
    let text = "JetStream stream '$G > S' could not be recovered";
    assert_eq!(health.json(), json!({"status": "unavailable", "error": text}));
    // Who makes it again has its messages.
    made(&mut js, config).await;
    assert_eq!(js.extent("S").await, [10, 1, 10]);
    assert_eq!(server.get("/healthz").await.status, 200);
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.extent("S").await, [10, 1, 10]);
    assert_eq!(js.stored("S", 10).await.expect("a message").payload, "10");
}

/// Leaves a stream with ten messages and a part of its configuration.
async fn with_damaged_configuration(cx: &Cx) {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    publish(&mut js, "S", 10).await;
    server.stop().await;
    cut(&folder(cx, "S").join("meta.inf"), 20);
}

async fn a_stream_with_a_damaged_configuration_is_created_again(cx: Cx) {
    crate::exercises!("gap_areas", "1.4");
    with_damaged_configuration(&cx).await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    assert_eq!(js.extent("S").await, [10, 1, 10]);
    assert_eq!(server.get("/healthz").await.status, 200);
}

async fn a_stream_with_a_damaged_configuration_is_deleted(cx: Cx) {
    with_damaged_configuration(&cx).await;
    is_deleted_only_here(&cx).await;
}

async fn a_stream_without_its_configuration_is_deleted(cx: Cx) {
    with_damaged_configuration(&cx).await;
    fs::remove_file(folder(&cx, "S").join("meta.inf")).expect("a file");
    is_deleted_only_here(&cx).await;
}

async fn is_deleted_only_here(cx: &Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let refusal = error(&js.try_ask("STREAM.DELETE.S", Value::Null).await);
    assert_eq!(refusal.as_deref(), cx.on_upstream().then_some("10059 stream not found"));
    assert_eq!(folder(cx, "S").exists(), cx.on_upstream());
}

async fn a_deletion_takes_no_path_for_a_name(cx: Cx) {
    crate::exercises!("gap_areas", "1.4");
    let consumers = with_interest(&cx).await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for name in ["S/", "S/obs/C"] {
        let refusal = error(&js.try_ask(&format!("STREAM.DELETE.{name}"), Value::Null).await);
        assert_eq!(refusal.as_deref(), Some("10059 stream not found"), "{name}");
    }
    assert!(consumers.join("C/meta.inf").exists());
}

async fn without_a_block(cx: Cx) {
    const MB: usize = 1 << 20;
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "max_bytes": 10 * MB})).await;
    let payload = "x".repeat(MB);
    for seq in 1..=20 {
        assert_eq!(js.publish("foo", "", &payload).await, ack("S", seq));
    }
    server.stop().await;
    let blocks = blocks(&cx, "S");
    assert!(blocks.len() > 2);
    fs::remove_file(&blocks[blocks.len() - 2]).expect("a file");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.stored("S", 17).await, None);
    let info = js.ask("STREAM.INFO.S", json!({"deleted_details": true})).await;
    let state = &info["state"];
    assert_eq!((&state["num_deleted"], &state["deleted"]), (&json!(3), &json!([16, 17, 18])));
    for seq in 21..=40 {
        assert_eq!(js.publish("foo", "", &payload).await, ack("S", seq));
    }
    assert!(js.state("S").await["bytes"].as_u64().is_some_and(|bytes| bytes <= 10 * MB as u64));
}

/// The sequences are known even where the last record is not readable.
async fn cut_at_the_end(cx: Cx) {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for name in ["SOME", "NONE"] {
        js.create(name, json!({"retention": "interest"})).await;
        consumer(&mut js, name, "C", json!({})).await;
        publish(&mut js, name, 20).await;
    }
    for message in fetch(&mut js, "SOME", "C", 10).await {
        acknowledge(&mut js, &message).await;
    }
    js.ask("STREAM.PURGE.NONE", Value::Null).await;
    let expected = [[10, 11, 20], [0, 21, 20]];
    assert_eq!([js.extent("SOME").await, js.extent("NONE").await], expected);
    server.stop().await;
    for name in ["SOME", "NONE"] {
        for block in blocks(&cx, name) {
            let len = fs::metadata(&block).expect("a file").len();
            cut(&block, len.saturating_sub(1));
        }
    }
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!([js.extent("SOME").await, js.extent("NONE").await], expected);
}

async fn cut_down_to_a_byte(cx: Cx) {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    assert_eq!(js.publish("foo", "", "").await, ack("S", 1));
    server.stop().await;
    cut(&blocks(&cx, "S")[0], 1);
    // No manifest may know of the message; see `missing-files` in docs/deviations.md.
    _ = fs::remove_dir_all(cx.dir().join("js/jetstream/.snap-staging"));
    fs::remove_file(folder(&cx, "S").join("msgs/index.db")).expect("a file");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.publish("foo", "", "").await, ack("S", 1));
    assert_eq!(js.extent("S").await, [1, 1, 1]);
}

async fn a_consumer_with_an_empty_file_goes_on(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|key");
    let encrypted = "jetstream { store_dir: '{dir}/js', key: secret }";
    for (before, after, file, next) in [
        (encrypted, encrypted, "o.dat", "1"),
        (ON, encrypted, "o.dat", "1"),
        (ON, ON, "meta.inf", "2"),
    ] {
        let mut server = cx.server(before).await;
        let mut js = Js::new(&server).await;
        js.create("S", json!({})).await;
        consumer(&mut js, "S", "C", json!({})).await;
        publish(&mut js, "S", 2).await;
        let first = fetch(&mut js, "S", "C", 1).await.remove(0);
        acknowledge(&mut js, &first).await;
        server.stop().await;
        cut(&folder(&cx, "S").join("obs/C").join(file), 0);
        let mut server = cx.server(after).await;
        server.allow_errors(file);
        let mut js = Js::new(&server).await;
        if file == "meta.inf" {
            consumer(&mut js, "S", "C", json!({})).await;
        }
        assert_eq!(fetch(&mut js, "S", "C", 1).await[0].payload, next, "{file}");
        server.stop().await;
        fs::remove_dir_all(folder(&cx, "S")).expect("a folder");
    }
}

/// Leaves an interest stream with a consumer and a message. Returns the folder of its consumers.
async fn with_interest(cx: &Cx) -> PathBuf {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"retention": "interest"})).await;
    consumer(&mut js, "S", "C", json!({})).await;
    publish(&mut js, "S", 1).await;
    server.stop().await;
    folder(cx, "S").join("obs")
}

async fn an_unfinished_consumer_holds_no_message(cx: Cx) {
    crate::exercises!("gap_areas", "4.6");
    fs::create_dir(with_interest(&cx).await.join("UNFINISHED")).expect("a folder");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let first = fetch(&mut js, "S", "C", 1).await.remove(0);
    acknowledge(&mut js, &first).await;
    holds(&mut js, "S", [0, 2, 1]).await;
}

async fn unreadable_consumers_miss_no_message(cx: Cx) {
    let (consumers, moved) = (with_interest(&cx).await, cx.dir().join("moved"));
    fs::rename(&consumers, &moved).expect("a folder");
    fs::write(&consumers, "").expect("written");
    let mut server = cx.server(ON).await;
    server.allow_errors("cannot be read");
    let answer = Js::new(&server).await.publish("S", "", "meanwhile").await;
    server.stop().await;
    if cx.on_upstream() {
        assert!(!folder(&cx, "S").exists());
        return;
    }
    assert_eq!(answer, ack("S", 2));
    fs::remove_file(&consumers).expect("a file");
    fs::rename(&moved, &consumers).expect("a folder");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(fetch(&mut js, "S", "C", 2).await[1].payload, "meanwhile");
}

async fn repairs_are_logged_in_words(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|store");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("TORN", json!({})).await;
    publish(&mut js, "TORN", 2).await;
    server.stop().await;
    let block = blocks(&cx, "TORN").remove(0);
    cut(&block, fs::metadata(&block).expect("a file").len() - 1);
    let server = cx.server(ON).await;
    server.log_line("Server is ready").await;
    let log = server.log();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("[WRN]")).collect();
    assert!(warnings.iter().any(|line| line.contains("TORN")), "{log}");
    assert!(!warnings.iter().any(|line| line.contains('{')), "{log}");
}

async fn retention_resumes_with_a_recreated_consumer(cx: Cx) {
    crate::exercises!("gap_areas", "4.6");
    cut(&with_interest(&cx).await.join("C/meta.inf"), 0);
    let server = cx.server(ON).await;
    server.allow_errors("meta.inf");
    let mut js = Js::new(&server).await;
    consumer(&mut js, "S", "C", json!({})).await;
    let first = fetch(&mut js, "S", "C", 1).await.remove(0);
    acknowledge(&mut js, &first).await;
    holds(&mut js, "S", [0, 2, 1]).await;
}

async fn a_damaged_consumer_is_deleted(cx: Cx) {
    let damaged = with_interest(&cx).await.join("C");
    cut(&damaged.join("meta.inf"), 0);
    let server = cx.server(ON).await;
    server.allow_errors("meta.inf");
    let mut js = Js::new(&server).await;
    publish(&mut js, "S", 1).await;
    let kept = js.extent("S").await;
    let refusal = error(&js.try_ask("CONSUMER.DELETE.S.C", Value::Null).await);
    if cx.on_upstream() {
        assert_eq!((kept, refusal.as_deref()), ([1, 1, 2], Some("10014 consumer not found")));
        return;
    }
    assert_eq!((kept, refusal), ([2, 1, 2], None));
    assert!(!damaged.exists());
    publish(&mut js, "S", 1).await;
    holds(&mut js, "S", [0, 4, 3]).await;
}

async fn a_memory_consumer_replaces_a_damaged_one(cx: Cx) {
    let damaged = with_interest(&cx).await.join("C");
    cut(&damaged.join("meta.inf"), 0);
    let server = cx.server(ON).await;
    server.allow_errors("meta.inf");
    let mut js = Js::new(&server).await;
    consumer(&mut js, "S", "C", json!({"mem_storage": true})).await;
    // Files that stayed would make the stream keep all messages after the next start.
    assert_eq!(damaged.exists(), cx.on_upstream());
}
