//! Unacknowledged messages survive updates, purges and restarts; acknowledged ones do not.

use super::client::{Js, SECOND, payloads, start, status};
use crate::Cx;
use crate::kit::{PATIENCE, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire a_new_filter_removes_no_work => [],
    wire failed_work_stays_until_it_is_acked => [],
    wire finished_work_stays_gone_after_a_kill => [],
    wire a_purge_skips_no_last_message_of_another_subject => [],
    wire an_overflow_request_gets_the_backlog_once_it_is_long => [],
    wire a_held_up_no_wait_request_ends_at_its_heartbeat => [],
    wire the_largest_numbers_do_no_harm => [],
}

async fn work_queue(cx: &Cx, consumer: Value) -> (Server, Js) {
    let (server, mut js) = start(cx).await;
    js.stream("S", &["s.*"], json!({"retention": "workqueue"})).await;
    js.consumer("S", "C", consumer).await;
    (server, js)
}

async fn stored(js: &mut Js) -> Value {
    js.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"].take()
}

async fn a_new_filter_removes_no_work(cx: Cx) {
    crate::exercises!("gap_areas", "4.6");
    let (_server, mut js) = work_queue(&cx, json!({"filter_subject": "s.a"})).await;
    js.publish("s.b", &["1", "2", "3"]).await;
    js.pull("S", "C", json!({"batch": 1, "expires": SECOND / 10})).await;
    js.msg().await;
    js.consumer("S", "C", json!({"filter_subject": "s.b"})).await;
    assert_eq!(stored(&mut js).await, 3);
}

async fn failed_work_stays_until_it_is_acked(cx: Cx) {
    crate::exercises!("gap_areas", "3.9");
    let (mut server, mut js) = work_queue(&cx, json!({"max_deliver": 2})).await;
    js.publish("s.a", &["done", "late", "failed"]).await;
    let first = js.fetch("S", "C", 3).await;
    for msg in &first[1..] {
        js.ack(msg, "-NAK").await;
        let again = js.fetch("S", "C", 1).await;
        js.ack(&again[0], "-NAK").await;
    }
    js.ack(&first[0], "").await;
    js.ack(&first[1], "").await;
    eventually(PATIENCE, async || stored(&mut js).await == 1).await;
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    assert_eq!(stored(&mut js).await, 1);
}

async fn finished_work_stays_gone_after_a_kill(cx: Cx) {
    crate::exercises!("gap_areas", "4.6");
    let (mut server, mut js) = work_queue(&cx, json!({})).await;
    js.publish("s.a", &["1", "2", "3"]).await;
    for msg in js.fetch("S", "C", 2).await {
        js.ack(&msg, "").await;
    }
    eventually(PATIENCE, async || stored(&mut js).await == 1).await;
    js.ok("CONSUMER.DELETE.S.C", Value::Null).await;
    server.signal(Signal::KILL);
    server.ended().await;
    let (_server, mut js) = start(&cx).await;
    assert_eq!(stored(&mut js).await, 1);
}

async fn a_purge_skips_no_last_message_of_another_subject(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.PURGE.*");
    let (_server, mut js) = start(&cx).await;
    js.stream("S", &["s.*"], json!({})).await;
    for key in ["a", "b", "c", "z", "z"] {
        js.publish(&format!("s.{key}"), &[key]).await;
    }
    let config = json!({"deliver_policy": "last_per_subject", "filter_subject": "s.*"});
    js.consumer("S", "C", config).await;
    let first = js.fetch("S", "C", 1).await;
    js.ack(&first[0], "").await;
    js.ok("STREAM.PURGE.S", json!({"filter": "s.z"})).await;
    assert_eq!(js.info("S", "C").await["ack_floor"]["stream_seq"], 1);
    let rest = js.fetch("S", "C", 2).await;
    assert_eq!(payloads(&rest), ["b", "c"]);
    js.ack(&rest[0], "").await;
}

async fn an_overflow_request_gets_the_backlog_once_it_is_long(cx: Cx) {
    crate::exercises!("gap_areas", "3.6");
    let config = json!({"priority_policy": "overflow", "priority_groups": ["G"]});
    let (server, mut js) = work_queue(&cx, config).await;
    js.pull("S", "C", json!({"batch": 1, "group": "G", "min_pending": 3})).await;
    let mut other = server.raw_connected().await;
    for _ in 0..2 {
        other.send("PUB s.a 4\r\nwork\r\n").await;
        js.nothing(100).await;
    }
    other.send("PUB s.a 0\r\n\r\nPUB s.a 0\r\n\r\n").await;
    assert_eq!(js.msg().await.payload, "work");
}

async fn a_held_up_no_wait_request_ends_at_its_heartbeat(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.CONSUMER.MSG.NEXT.*.*");
    let (_server, mut js) = work_queue(&cx, json!({"max_ack_pending": 1})).await;
    js.publish("s.a", &["1", "2"]).await;
    let request =
        json!({"batch": 2, "no_wait": true, "expires": 5 * SECOND, "idle_heartbeat": SECOND / 2});
    js.pull("S", "C", request).await;
    assert_eq!(js.msg().await.payload, "1");
    assert!(status(&js.msg().await).contains("404"));
}

async fn the_largest_numbers_do_no_harm(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.CONSUMER.MSG.NEXT.*.*");
    let (_server, mut js) = work_queue(&cx, json!({"max_ack_pending": 1})).await;
    js.publish("s.a", &["1", "2"]).await;
    js.fetch("S", "C", 1).await;
    for no_wait in [false, false, false, true] {
        js.pull("S", "C", json!({"batch": i64::MAX, "no_wait": no_wait})).await;
    }
    js.stream("T", &["t"], json!({})).await;
    let config = json!({
        "deliver_subject": "out", "ack_policy": "all", "flow_control": true, "idle_heartbeat": SECOND,
    });
    js.consumer("T", "P", config).await;
    js.send(&format!("$JS.ACK.T.P.1.{}.1.1.0", u64::MAX), "", "").await;
    assert_eq!(stored(&mut js).await, 2);
}
