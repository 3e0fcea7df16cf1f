//! Streams and consumers that are encrypted on disk, and other keys for them.

use crate::Cx;
use crate::cases::js::Js;
use crate::kit::Server;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

crate::cases! {
    "server/jetstream_test.go",
    wire nothing_is_readable_on_disk => ["TestJetStreamServerEncryption", "TestJetStreamServerEncryptionServerRestarts"],
    wire without_an_index => ["TestJetStreamServerEncryptionRecoveryWithoutStreamStateFile"],
    wire another_cipher => ["TestJetStreamServerCipherConvert"],
    wire another_key => ["TestJetStreamServerReencryption"],
    better consumers_under_another_key => "consumers-key-rotation",
    better a_half_converted_stream_needs_both_keys => "key-change-interrupted",
    wire without_its_key_a_stream_waits => [],
}

async fn start(cx: &Cx, settings: &str) -> (Server, Js) {
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js', {settings} }}")).await;
    let js = Js::new(&server).await;
    (server, js)
}

/// Makes a stream with three messages, and a consumer that was given two and has acknowledged one.
async fn fill(js: &mut Js, config: Value) {
    js.create("STREAM", config).await;
    for _ in 0..3 {
        js.publish("subject", "", "confidential").await;
    }
    let config =
        json!({"durable_name": "CONSUMER", "ack_policy": "explicit", "max_ack_pending": 77});
    let request = json!({"stream_name": "STREAM", "config": config});
    js.ask("CONSUMER.DURABLE.CREATE.STREAM.CONSUMER", request).await;
    js.send("$JS.API.CONSUMER.MSG.NEXT.STREAM.CONSUMER", "_R.next", "", "2").await;
    let first = js.raw.read_msg().await;
    js.raw.read_msg().await;
    js.publish(first.reply.as_deref().unwrap(), "", "").await;
}

/// What must be the same after a start.
async fn seen(js: &mut Js) -> [Value; 5] {
    let consumer = js.ask("CONSUMER.INFO.STREAM.CONSUMER", Value::Null).await;
    let state = js.state("STREAM").await;
    [
        state["messages"].clone(),
        consumer["config"]["max_ack_pending"].clone(),
        consumer["ack_floor"]["stream_seq"].clone(),
        consumer["delivered"]["stream_seq"].clone(),
        consumer["num_ack_pending"].clone(),
    ]
}

fn expected() -> [Value; 5] {
    [json!(3), json!(77), json!(1), json!(2), json!(1)]
}

/// No file of a folder holds any of these words.
fn hides(dir: &Path, words: &[&str]) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            hides(&path, words);
            continue;
        }
        let content = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        let found = words.iter().find(|word| content.contains(**word));
        assert_eq!(found, None, "{}", path.display());
    }
}

async fn nothing_is_readable_on_disk(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|key", "jetstream|cipher");
    for (settings, dir) in [
        ("key: s3cr3t", "a"),
        ("key: s3cr3t, cipher: chacha", "b"),
        ("key: s3cr3t, cipher: aes", "c"),
    ] {
        let config = format!("jetstream {{ store_dir: '{{dir}}/{dir}', {settings} }}");
        let mut server = cx.server(&config).await;
        fill(&mut Js::new(&server).await, json!({"subjects": ["subject"]})).await;
        server.stop().await;
        let stream = cx.dir().join(dir).join("jetstream/$G/streams/STREAM");
        hides(&stream, &["confidential", "subject", "max_msgs", "ack_policy"]);
        for key in ["meta.key", "msgs/1.key", "obs/CONSUMER/meta.key"] {
            assert!(stream.join(key).exists(), "{settings}: {key}");
        }
        let server = cx.server(&config).await;
        assert_eq!(seen(&mut Js::new(&server).await).await, expected(), "{settings}");
    }
}

async fn without_an_index(cx: Cx) {
    for cipher in ["", ", cipher: chacha", ", cipher: aes"] {
        let settings = format!("key: s3cr3t{cipher}");
        let (mut server, mut js) = start(&cx, &settings).await;
        fill(&mut js, json!({"subjects": ["subject"]})).await;
        server.stop().await;
        let index = cx.dir().join("js/jetstream/$G/streams/STREAM/msgs/index.db");
        fs::remove_file(index).unwrap();
        // The second start finds what the first one has written.
        for _ in 0..2 {
            let (mut server, mut js) = start(&cx, &settings).await;
            assert_eq!(seen(&mut js).await, expected(), "{settings}");
            server.stop().await;
        }
        let (mut server, mut js) = start(&cx, &settings).await;
        js.ask("STREAM.DELETE.STREAM", Value::Null).await;
        server.stop().await;
    }
}

async fn another_cipher(cx: Cx) {
    let (mut server, mut js) = start(&cx, "key: s3cr3t, cipher: aes").await;
    fill(&mut js, json!({"subjects": ["subject"]})).await;
    server.stop().await;
    for _ in 0..2 {
        let (mut server, mut js) = start(&cx, "key: s3cr3t, cipher: chacha").await;
        assert_eq!(seen(&mut js).await, expected());
        server.stop().await;
    }
}

async fn another_key(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|prev_key");
    for (from, to, compression) in [
        ("aes", "aes", "none"),
        ("aes", "chacha", "s2"),
        ("chacha", "chacha", "s2"),
        ("chacha", "aes", "none"),
    ] {
        let (mut server, mut js) = start(&cx, &format!("key: first, cipher: {from}")).await;
        js.create("STREAM", json!({"subjects": ["subject"], "compression": compression})).await;
        js.publish("subject", "", "confidential").await;
        server.stop().await;
        // After the second start all of it is under the new key.
        for keys in ["key: second, prev_key: first", "key: second"] {
            let (mut server, mut js) = start(&cx, &format!("{keys}, cipher: {to}")).await;
            assert_eq!(js.extent("STREAM").await, [1, 1, 1], "{from} to {to}, {keys}");
            let stored = js.stored("STREAM", 1).await.unwrap();
            assert_eq!(stored.payload, "confidential");
            if keys == "key: second" {
                js.ask("STREAM.DELETE.STREAM", Value::Null).await;
            }
            server.stop().await;
        }
    }
}

async fn consumers_under_another_key(cx: Cx) {
    let (mut server, mut js) = start(&cx, "key: first, cipher: aes").await;
    fill(&mut js, json!({"subjects": ["subject"]})).await;
    server.stop().await;
    for keys in ["key: second, prev_key: first", "key: second"] {
        let (mut server, mut js) = start(&cx, keys).await;
        if cx.on_upstream() {
            let lost = js.try_ask("CONSUMER.INFO.STREAM.CONSUMER", Value::Null).await;
            assert_eq!(lost["error"]["err_code"], 10014, "{lost}");
        } else {
            assert_eq!(seen(&mut js).await, expected(), "{keys}");
        }
        server.stop().await;
    }
}

async fn without_its_key_a_stream_waits(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|key");
    let (mut server, mut js) = start(&cx, "key: first").await;
    fill(&mut js, json!({"subjects": ["subject"]})).await;
    server.stop().await;
    let (mut server, mut js) = start(&cx, "key: wrong").await;
    assert_eq!(js.try_ask("STREAM.INFO.STREAM", Value::Null).await["error"]["err_code"], 10059);
    assert_eq!(server.get("/healthz").await.status, 503);
    server.stop().await;
    let (_server, mut js) = start(&cx, "key: first").await;
    assert_eq!(seen(&mut js).await, expected());
}

async fn a_half_converted_stream_needs_both_keys(cx: Cx) {
    let messages = cx.dir().join("js/jetstream/$G/streams/STREAM/msgs");
    for (old, new) in [("key: first", "key: second, prev_key: first"), ("", "key: third")] {
        let (mut server, mut js) = start(&cx, old).await;
        js.create("STREAM", json!({"max_bytes": 100_000})).await;
        for _ in 0..80 {
            js.publish("STREAM", "", &"x".repeat(1000)).await;
        }
        server.stop().await;
        let stream = messages.parent().unwrap();
        if cx.on_upstream() {
            // Upstream cannot be stopped at a chosen block, so put back all but the first one.
            let names = [
                "meta.inf",
                "meta.sum",
                "meta.key",
                "msgs/2.blk",
                "msgs/2.key",
                "msgs/3.blk",
                "msgs/3.key",
            ];
            let saved = names.map(|name| (stream.join(name), fs::read(stream.join(name))));
            let (mut server, _) = start(&cx, new).await;
            server.stop().await;
            for (path, content) in saved {
                match content {
                    Ok(content) => fs::write(path, content).unwrap(),
                    Err(_) => fs::remove_file(path).unwrap(),
                }
            }
        } else {
            // Writing the second block's key fails, as on a full disk.
            let obstacle = messages.join("new.2.key.part.tmp");
            fs::create_dir(&obstacle).unwrap();
            let (mut server, _) = start(&cx, new).await;
            server.stop().await;
            fs::remove_dir(obstacle).unwrap();
        }
        // Without an index, as after a kill, the server reads all blocks.
        fs::remove_file(messages.join("index.db")).unwrap();
        for incomplete in ["key: second", old] {
            if cx.on_upstream() && incomplete != old {
                continue;
            }
            let (mut server, mut js) = start(&cx, incomplete).await;
            let answer = js.try_ask("STREAM.INFO.STREAM", Value::Null).await;
            assert_eq!(answer["error"].is_null(), cx.on_upstream(), "{incomplete}: {answer}");
            server.stop().await;
        }
        let (mut server, mut js) = start(&cx, new).await;
        // Upstream has lost the first block, whose size depends on its encryption.
        let [messages, first, last] = js.extent("STREAM").await;
        assert_eq!((messages + first, last), (81, 80), "{new}");
        assert_eq!(first > 1, cx.on_upstream(), "{new}");
        server.stop().await;
        fs::remove_dir_all(stream).unwrap();
    }
}
