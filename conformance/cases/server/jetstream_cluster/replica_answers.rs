//! What replicas answer when a message is missing, damaged, late or too much.

use super::cluster::{ELECTION, SYS, cluster, cluster_with};
use super::js::{MS, leader_of, take};
use super::replicas::{consumer_led_by_first, hand_lead, messages_dir, stream_led_by_first};
use crate::Cx;
use crate::kit::eventually;
use async_nats::{ConnectOptions, HeaderMap, RequestErrorKind};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use tokio::time::timeout;

crate::cases! {
    "",
    cluster deleting_outside_the_range => [],
    cluster a_mirror_answers_once_it_has_caught_up => [],
    cluster the_floor_after_a_late_ack_outlives_its_leader => [],
    better a_get_that_finds_damage => "replica-repair",
    better a_batch_over_the_account_limit => "batch-over-limit",
}

/// How long one of many tries waits for its answer.
const TRY: Duration = Duration::from_secs(1);

async fn deleting_outside_the_range(cx: Cx) {
    crate::exercises!("js_errors", "400|10043");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (storage, code) in [("memory", 10043), ("file", 10057)] {
        js.stream(storage, 3, json!({"storage": storage})).await;
        js.publish_many(storage, 4).await;
        let delete = format!("STREAM.MSG.DELETE.{storage}");
        js.ask(&delete, json!({"seq": 1})).await;
        for seq in [0, 1, 9] {
            let answer = js.try_ask(&delete, json!({"seq": seq})).await;
            assert_eq!(answer["error"]["err_code"], code, "{storage} {seq}: {answer}");
        }
    }
}

async fn a_mirror_answers_once_it_has_caught_up(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.DIRECT.GET.*");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let orphan = json!({"mirror": {"name": "GONE"}, "mirror_direct": true});
    let host = cluster.js(leader_of(&js.stream("M", 1, orphan).await)).await;
    let got = host.client.request("$JS.API.DIRECT.GET.GONE", r#"{"seq":1}"#.into()).await;
    assert_eq!(got.unwrap_err().kind(), RequestErrorKind::NoResponders);

    js.stream("S", 1, json!({"allow_direct": true})).await;
    js.publish("S", "value").await;
    js.stream("N", 1, json!({"mirror": {"name": "S"}, "mirror_direct": true})).await;
    js.holds("N", 1).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    eventually(ELECTION, async || {
        let asked = js.client.request("$JS.API.DIRECT.GET.S", r#"{"seq":1}"#.into());
        matches!(timeout(TRY, asked).await, Ok(Ok(got)) if got.payload == "value")
    })
    .await;
}

async fn the_floor_after_a_late_ack_outlives_its_leader(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.CONSUMER.LEADER.STEPDOWN.*.*");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut exceeded = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.>").await;
    js.stream("S", 3, json!({})).await;
    let config = json!({"ack_policy": "all", "max_deliver": 1, "ack_wait": 200 * MS});
    consumer_led_by_first(&js, "S", config).await;
    js.publish_many("S", 3).await;
    let messages = js.fetch("S", "C", 3).await;
    take(&mut exceeded, 3).await;
    js.ack(&messages[1]).await;
    // Upstream ignores this ack. Either way, the floor never falls.
    let floor = |info: Value| info["ack_floor"]["stream_seq"].as_u64().unwrap();
    let before = floor(js.consumer_info("S", "C").await);
    assert_eq!(floor(hand_lead(&js, "S.C", 1).await), before);
}

async fn a_get_that_finds_damage(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.publish("S", "value").await;
    // This pushes the first message out of memory.
    js.publish("S", &"x".repeat(900_000)).await;
    let block = messages_dir(&cluster, 0, "S").join("1.blk");
    let offset = || fs::read(&block).ok()?.windows(5).position(|part| part == b"value");
    eventually(ELECTION, async || offset().is_some()).await;
    let file = fs::File::options().write(true).open(&block).unwrap();
    file.write_all_at(b"V", offset().unwrap() as u64).unwrap();

    let got = js.try_ask("STREAM.MSG.GET.S", json!({"seq": 1})).await;
    if cx.on_upstream() {
        // Upstream denies the message once its block has left the cache.
        cluster.server(0).allow_errors("[ERR]");
        return assert!(got["message"]["seq"] == 1 || got["error"]["err_code"] == 10037, "{got}");
    }
    assert_eq!(got["error"]["err_code"], 10008, "{got}");
    eventually(ELECTION, async || js.poll("STREAM.MSG.GET.S", json!({"seq": 1})).await.is_some())
        .await;
}

async fn a_batch_over_the_account_limit(cx: Cx) {
    let limited = "A { jetstream { max_mem: 30000 }, users: [{user: a, password: a}] }";
    let accounts = format!("accounts {{ {SYS}, {limited} }}");
    let cluster = cluster_with(&cx, 3, "max_memory_store: 2GB", &accounts).await;
    let js = cluster.js_as(0, ConnectOptions::with_user_and_password("a".into(), "a".into())).await;
    js.stream("S", 3, json!({"storage": "memory", "allow_atomic": true})).await;
    js.publish("S", "").await;
    let mut first = HeaderMap::new();
    first.insert("Nats-Batch-Id", "b");
    first.insert("Nats-Batch-Sequence", "1");
    // Three copies of one message fit, but not those of both.
    let payload = "x".repeat(8000);
    js.client.request_with_headers("S", first, payload.clone().into()).await.unwrap();
    let last = [("Nats-Batch-Id", "b"), ("Nats-Batch-Sequence", "2"), ("Nats-Batch-Commit", "1")];
    let answer = js.publish_with("S", &last, &payload).await;
    if cx.on_upstream() {
        return assert_eq!(answer["count"], 2, "{answer}");
    }
    assert_eq!(answer["error"]["err_code"], 10002, "{answer}");
    assert_eq!(js.publish("S", "").await, 2);
}
