//! What the configurations of server and stream say of batches.

use super::sites::{BatchSite, everywhere};
use crate::Cx;
use crate::cases::js::{Js, ON, refusal};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_batching_test.go",
    wire limits_are_configured => ["TestJetStreamAtomicBatchPublishConfigOpts"],
    wire limits_by_default => ["TestJetStreamAtomicBatchPublishConfigOpts"],
    wire never_where_storing_is_not_waited_for => ["TestJetStreamAtomicBatchPublishPersistModeAsync"],
    cluster a_refused_batch_counts_nothing => ["TestJetStreamCounterStagingDoesNotCorruptCommittedTotal"],
}

/// They also change at a reload. Upstream's test is older than that.
async fn limits_are_configured(cx: Cx) {
    crate::exercises!("js_errors", "400|10199", "429|10210");
    let config = |limits: &str| {
        format!("jetstream {{ store_dir: '{{dir}}/js', limits {{ batch {{ {limits} }} }} }}")
    };
    let server = cx
        .server(&config(
            "max_inflight_per_stream: 1, max_inflight_total: 20, max_msgs: 2, timeout: 5s",
        ))
        .await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "allow_atomic": true})).await;
    let many = refusal("S", 429, 10210, "atomic publish too many inflight");
    too_large(&mut js, 2).await;
    assert_eq!(js.publish("foo", &of("open", 1), "").await, "");
    assert_eq!(js.publish("foo", &of("second", 1), "").await, many);
    let more = "max_inflight_per_stream: 2, max_inflight_total: 40, max_msgs: 3, timeout: 10s";
    server.reload(&config(more)).await;
    assert_eq!(js.publish("foo", &of("second", 1), "").await, "");
    assert_eq!(js.publish("foo", &of("third", 1), "").await, many);
    assert_eq!(js.publish("foo", &of("open", 2), "").await, "");
    let whole = r#"{"stream":"S","seq":3,"batch":"open","count":3}"#;
    assert_eq!(js.publish("foo", &(of("open", 3) + COMMIT), "").await, whole);
    too_large(&mut js, 3).await;
}

async fn limits_by_default(cx: Cx) {
    // A busy machine must not end the first batch before the last one begins.
    let server =
        cx.server("jetstream { store_dir: '{dir}/js', limits { batch { timeout: 80s } } }").await;
    let mut js = Js::new(&server).await;
    for stream in 0..=20 {
        let name = format!("S{stream}");
        let config = json!({
            "subjects": [name], "storage": "memory", "allow_atomic": true, "allow_batched": true,
        });
        js.create(&name, config).await;
        let many = refusal(&name, 429, 10210, "atomic publish too many inflight");
        // Fifty for a stream, and a thousand for the server.
        for batch in 0..=50 {
            let expected = if stream < 20 && batch < 50 { "" } else { many.as_str() };
            assert_eq!(js.publish(&name, &of(&batch.to_string(), 1), "").await, expected);
        }
    }
    // A stream takes a thousand fast batches.
    for batch in 0..=1000 {
        let reply = format!("_R.x.{batch}.10.fail.1.0.$FI");
        js.send("S0", &reply, "", "").await;
        let mut answer = js.raw.read_msg().await;
        while answer.subject != reply {
            answer = js.raw.read_msg().await;
        }
        assert_eq!(answer.payload.contains("10211"), batch == 1000, "{answer:?}");
    }
}

const COMMIT: &str = "Nats-Batch-Commit: 1\r\n";

fn of(batch: &str, seq: u64) -> String {
    format!("Nats-Batch-Id: {batch}\r\nNats-Batch-Sequence: {seq}\r\n")
}

/// One message more than allowed ends a batch.
async fn too_large(js: &mut Js, size: u64) {
    for seq in 1..=size {
        assert_eq!(js.publish("foo", &of("large", seq), "").await, "");
    }
    let text = format!("atomic publish batch is too large: {size}");
    let refused = refusal("S", 400, 10199, &text);
    assert_eq!(js.publish("foo", &(of("large", size + 1) + COMMIT), "").await, refused);
}

async fn never_where_storing_is_not_waited_for(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config = json!({
        "name": "S", "subjects": ["foo"], "allow_atomic": true, "persist_mode": "async",
    });
    let answer = js.try_ask("STREAM.CREATE.S", config).await;
    let text = "async persist mode is not supported with atomic batch publish";
    assert_eq!(answer["error"], json!({"code": 500, "err_code": 10052, "description": text}));
    assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["total"], 0);
}

async fn a_refused_batch_counts_nothing(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        let config = json!({
            "subjects": ["foo"], "allow_atomic": true, "allow_msg_counter": true,
            "storage": "memory",
        });
        site.create(js, "S", config).await;
        let value = async |js: &mut Js, lines: &str| {
            let answer = js.publish("foo", &format!("{lines}Nats-Incr: 3\r\n"), "").await;
            let answer: Value = serde_json::from_str(&answer).expect("an answer");
            answer["val"].as_str().map(str::to_owned)
        };
        for expected in ["3", "6"] {
            assert_eq!(value(js, "").await.as_deref(), Some(expected));
        }
        for round in 0..3 {
            let first = "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1\r\nNats-Incr: 30\r\n";
            assert_eq!(js.publish("foo", first, "").await, "");
            let last = "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 2\r\nNats-Batch-Commit: 1\r\n\
            Nats-Expected-Last-Subject-Sequence: 99\r\nNats-Incr: 30\r\n";
            let answer = js.publish("foo", last, "").await;
            assert!(answer.contains("\"error\""), "{answer}");
            let expected = (9 + 3 * round).to_string();
            assert_eq!(value(js, "").await, Some(expected));
        }
    })
    .await;
}
