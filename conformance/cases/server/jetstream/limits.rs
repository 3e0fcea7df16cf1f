//! Messages that are too large or too many.

use super::reading::{consumer, fetch, publish};
use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire full_streams_that_refuse => ["TestJetStreamAddStreamDiscardNew"],
    wire large_messages => ["TestJetStreamAddStreamMaxMsgSize", "TestJetStreamRejectLargePublishes"],
    wire old_messages_make_room => ["TestJetStreamMaxBytesIgnored", "TestJetStreamMaxMsgsPerSubject"],
    wire only_the_last_ones_stay => [
        "TestJetStreamLimitLockBug",
        "TestJetStreamMessagePerSubjectKeepBug",
        "TestJetStreamChangeMaxMessagesPerSubject",
    ],
    wire full_subjects_that_refuse => ["TestJetStreamMaxMsgsPerSubjectWithDiscardNew"],
    wire sealed => ["TestJetStreamRecoverSealedAfterServerRestart"],
    better headers_leave_room_for_a_source => "header-room",
    better larger_than_the_stream => "stream-emptied",
    better more_than_a_stream_can_take => "ingest-in-place",
    not_applicable "TestJetStreamRateLimitHighStreamIngest" => "expects messages to be refused that are stored here, by who publishes them (docs/deviations.md, ingest-in-place)",
    not_applicable "TestJetStreamRateLimitHighStreamIngestDefaults" => "reads how long the queue of a Go stream may get; here who publishes stores (docs/deviations.md, ingest-in-place)",
}

fn full(what: &str) -> String {
    refusal("S", 503, 10077, &format!("maximum {what} exceeded"))
}

async fn full_streams_that_refuse(cx: Cx) {
    crate::exercises!("js_errors", "503|10077");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        let config = json!({"subjects": ["foo"], "discard": "new", "storage": storage});
        let Value::Object(mut fields) = config else { unreachable!() };
        fields.extend([("max_msgs".to_owned(), json!(10)), ("max_bytes".to_owned(), json!(4096))]);
        js.create("S", Value::Object(fields)).await;
        assert_eq!(js.publish("foo", "", &"x".repeat(4096)).await, full("bytes"));
        for seq in 1..=10 {
            assert_eq!(js.publish("foo", "", "MSG").await, ack("S", seq));
        }
        assert_eq!(js.publish("foo", "", "discard me").await, full("messages"));
        assert_eq!(js.extent("S").await, [10, 1, 10]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn large_messages(cx: Cx) {
    crate::exercises!("js_errors", "400|10054", "400|10097");
    let server = cx.server("jetstream { store_dir: '{dir}/js' }\nmax_payload: 40MB").await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    let too_large = refusal("S", 400, 10054, "message size exceeds maximum allowed");
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo"], "storage": storage, "max_msg_size": 22})).await;
        assert_eq!(js.publish("foo", "", &"x".repeat(22)).await, ack("S", 1));
        assert_eq!(js.publish("foo", "", &"x".repeat(23)).await, too_large);
        // Headers count.
        assert_eq!(js.publish("foo", "A: b\r\n", "1234").await, ack("S", 2));
        assert_eq!(js.publish("foo", "A: b\r\n", "12345").await, too_large);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
    js.create("S", json!({"subjects": ["foo"]})).await;
    let headers = refusal("S", 400, 10097, "header size exceeds maximum allowed of 64k");
    assert_eq!(js.publish("foo", &header_of(64_000), "").await, ack("S", 1));
    assert_eq!(js.publish("foo", &header_of(65_536), "").await, headers);
    // Records of files have 32 MiB at most.
    let most = (32 << 20) - 1024;
    assert_eq!(js.publish("foo", "", &"x".repeat(most)).await, ack("S", 2));
    let refused = refusal("S", 503, 10077, "message too large");
    assert_eq!(js.publish("foo", "", &"x".repeat(most + 2048)).await, refused);
    assert_eq!(js.publish("foo", "", "ok").await, ack("S", 3));
}

/// The line that makes a header block of `len` bytes.
fn header_of(len: usize) -> String {
    // The first line and the empty last one are 12 bytes, `A: ` and the line's end 5.
    format!("A: {}\r\n", "x".repeat(len - 12 - 5))
}

async fn headers_leave_room_for_a_source(cx: Cx) {
    crate::exercises!("gap_areas", "4.5");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    js.create("COPY", json!({"sources": [{"name": "S"}]})).await;
    let most = if cx.on_upstream() { 65_535 } else { 63 * 1024 - "foo".len() };
    let refused = refusal("S", 400, 10097, "header size exceeds maximum allowed of 64k");
    assert_eq!(js.publish("foo", &header_of(most + 1), "").await, refused);
    assert_eq!(js.publish("foo", &header_of(most), "").await, ack("S", 1));
    if !cx.on_upstream() {
        eventually(PATIENCE, async || js.extent("COPY").await[0] == 1).await;
    }
}

async fn old_messages_make_room(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        let config = json!({"subjects": ["x"], "storage": storage, "max_bytes": 100_000});
        js.create("S", config).await;
        for _ in 0..20 {
            js.publish("x", "", &"x".repeat(10_000)).await;
        }
        assert_eq!(js.extent("S").await, [9, 12, 20]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
        js.create(
            "S",
            json!({"subjects": ["foo", "b.*"], "storage": storage, "max_msgs_per_subject": 5}),
        )
        .await;
        for (subject, count, stored) in [
            ("foo", 1, 1),
            ("foo", 4, 5),
            ("foo", 2, 5),
            ("b.1", 5, 10),
            ("b.2", 5, 15),
            ("b.1", 5, 15),
        ] {
            for _ in 0..count {
                js.publish(subject, "", "TSLA").await;
            }
            assert_eq!(js.extent("S").await[0], stored);
        }
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn only_the_last_ones_stay(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        for (limit, most) in
            [("max_msgs", 10), ("max_msgs_per_subject", 10), ("max_msgs_per_subject", 1)]
        {
            js.create("S", json!({"storage": storage, limit: most})).await;
            publish(&mut js, "S", 100).await;
            assert_eq!(js.extent("S").await, [most, 101 - most, 100]);
            js.ask("STREAM.DELETE.S", Value::Null).await;
        }
        let config = |most: u64| {
            let subjects = ["one.>"];
            json!({
                "name": "S", "storage": storage, "subjects": subjects, "max_msgs_per_subject": most,
            })
        };
        js.create("S", config(5)).await;
        publish(&mut js, "one.data", 10).await;
        assert_eq!(js.extent("S").await, [5, 6, 10]);
        js.ask("STREAM.UPDATE.S", config(3)).await;
        assert_eq!(js.extent("S").await, [3, 8, 10]);
        publish(&mut js, "one.data", 10).await;
        assert_eq!(js.extent("S").await, [3, 18, 20]);
        consumer(&mut js, "S", "C", json!({})).await;
        let payloads = fetch(&mut js, "S", "C", 3).await.into_iter().map(|message| message.payload);
        assert_eq!(payloads.collect::<Vec<_>>(), ["8", "9", "10"]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn full_subjects_that_refuse(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        let config = json!({
            "subjects": ["foo", "bar", "baz", "x"], "discard": "new", "storage": storage,
            "max_msgs_per_subject": 4, "max_msgs": 10, "max_bytes": 500,
        });
        js.create("S", config).await;
        for (subject, count, stored) in
            [("foo", 5, 4), ("bar", 8, 8), ("baz", 2, 10), ("foo", 1, 10), ("bar", 1, 10)]
        {
            for _ in 0..count {
                let answer = js.publish(subject, "", "TSLA").await;
                assert!(!answer.contains("error"), "{answer}");
            }
            assert_eq!(js.extent("S").await[0], stored, "{subject}");
        }
        assert_eq!(js.publish("bar", "", &"X".repeat(300)).await, full("bytes"));
        assert_eq!(js.publish("x", "", "XX").await, full("messages"));
        js.ask("STREAM.DELETE.S", Value::Null).await;
        // Where full subjects refuse too, a rollup is taken.
        let config = json!({
            "subjects": ["foo"], "discard": "new", "discard_new_per_subject": true,
            "max_msgs_per_subject": 1, "allow_rollup_hdrs": true, "storage": storage,
        });
        js.create("S", config).await;
        assert_eq!(js.publish("foo", "", "").await, ack("S", 1));
        assert_eq!(js.publish("foo", "", "").await, full("messages per subject"));
        assert_eq!(js.publish("foo", "Nats-Rollup: sub\r\n", "").await, ack("S", 2));
        assert_eq!(js.extent("S").await, [1, 2, 2]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn sealed(cx: Cx) {
    crate::exercises!("js_errors", "400|10109");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let mut config = json!({
        "name": "S", "subjects": ["foo"], "storage": "file", "retention": "limits",
        "discard": "old", "num_replicas": 1,
    });
    js.create("S", config.clone()).await;
    assert_eq!(js.publish("foo", "", "OK").await, ack("S", 1));
    config["sealed"] = json!(true);
    js.ask("STREAM.UPDATE.S", config).await;
    let refused = refusal("S", 400, 10109, "invalid operation on sealed stream");
    assert_eq!(js.publish("foo", "", "").await, refused);
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.publish("foo", "", "").await, refused);
    assert_eq!(js.extent("S").await, [1, 1, 1]);
}

/// Upstream acknowledges it, and removes it and everything else.
async fn larger_than_the_stream(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo"], "storage": storage, "max_bytes": 1000})).await;
        for seq in 1..=5 {
            assert_eq!(js.publish("foo", "", "small").await, ack("S", seq));
        }
        let answer = js.publish("foo", "", &"x".repeat(1000)).await;
        if cx.on_upstream() {
            assert_eq!(answer, ack("S", 6));
            assert_eq!(js.extent("S").await, [0, 7, 6]);
        } else {
            assert_eq!(answer, full("bytes"));
            assert_eq!(js.extent("S").await, [5, 1, 5]);
        }
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

/// Upstream queues what comes and refuses it when the queue is full. Here who publishes stores it,
/// so messages only queue while a timer works on the stream.
async fn more_than_a_stream_can_take(cx: Cx) {
    let config =
        "jetstream { store_dir: '{dir}/js', max_buffered_msgs: 1, max_buffered_size: 1kb }";
    let server = cx.server(config).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    let mut refused = Vec::new();
    // A server that loses its processor in a burst takes the messages for slow ones, and queues the rest.
    eventually(PATIENCE, async || {
        js.raw.send("PUB foo _R.all 0\r\n\r\n".repeat(1000)).await;
        let answers = js.raw.read_msgs(1000).await.into_iter().filter(|answer| {
            answer.headers.as_deref() == Some("NATS/1.0 429 Too Many Requests\r\n\r\n")
        });
        refused.push(answers.count() as u64);
        refused.len() >= 5 && refused.iter().any(|count| (*count > 0) == cx.on_upstream())
    })
    .await;
    let sent = 1000 * refused.len() as u64;
    assert_eq!(js.extent("S").await[0], sent - refused.iter().sum::<u64>());
}
