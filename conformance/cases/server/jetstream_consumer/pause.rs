//! Consumers that rest for a while.

use super::client::{MS, SECOND, payloads, start, status};
use crate::Cx;
use serde_json::{Value, json};
use std::time::Instant;

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire what_waits_is_delivered_when_it_goes_on => ["TestJetStreamConsumerPauseViaEndpoint", "TestJetStreamConsumerPauseResumeViaEndpoint"],
    wire it_shows_that_it_lives => ["TestJetStreamConsumerPauseHeartbeats"],
    wire from_the_beginning => ["TestJetStreamConsumerPauseViaConfig"],
    wire observers_are_told => ["TestJetStreamConsumerPauseAdvisories"],
    better a_request_that_waits_for_the_end_of_a_pause => "resumed-pulls",
}

/// A time that many milliseconds from now, by the clock that the server uses too.
fn in_ms(ms: i64) -> Value {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let at = nats_server::model::Time::from_unix_ns(now.as_nanos() as i64 + ms * MS);
    serde_json::to_value(at).unwrap()
}

async fn what_waits_is_delivered_when_it_goes_on(cx: Cx) {
    crate::exercises!("gap_areas", "3.7", "7.5");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB d push\r\n").await;
    js.consumer("TEST", "PULL", json!({})).await;
    js.consumer("TEST", "PUSH", json!({"deliver_subject": "d", "ack_policy": "none"})).await;
    let begin = Instant::now();
    for name in ["PULL", "PUSH"] {
        let body = json!({"pause_until": in_ms(1000)});
        let answer = js.ok(&format!("CONSUMER.PAUSE.TEST.{name}"), body).await;
        assert_eq!(answer["paused"], true);
        assert!(answer["pause_remaining"].as_i64().is_some_and(|ns| ns > 500 * MS));
        assert_eq!(js.info("TEST", name).await["paused"], true);
    }
    js.publish("foo", &["1", "2"]).await;
    js.pull("TEST", "PULL", json!({"batch": 2, "expires": 10 * SECOND})).await;
    js.nothing(300).await;
    let msgs = js.msgs(4).await;
    assert!(begin.elapsed().as_millis() >= 900);
    let push = |msg: &&crate::kit::Msg| msg.sid == "push";
    assert_eq!(msgs.iter().filter(push).count(), 2);
    js.ok("CONSUMER.PAUSE.TEST.PULL", json!({"pause_until": in_ms(60_000)})).await;
    js.publish("foo", &["3"]).await;
    assert_eq!(js.msg().await.sid, "push");
    let answer = js.ok("CONSUMER.PAUSE.TEST.PULL", json!(null)).await;
    assert_eq!(answer["paused"], false);
    assert!(js.info("TEST", "PULL").await["paused"].is_null());
    assert_eq!(payloads(&js.fetch("TEST", "PULL", 1).await), ["3"]);
}

async fn a_request_that_waits_for_the_end_of_a_pause(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.ok("CONSUMER.PAUSE.TEST.C", json!({"pause_until": in_ms(60_000)})).await;
    js.publish("foo", &["x"]).await;
    js.pull("TEST", "C", json!({"expires": 2 * SECOND})).await;
    js.nothing(100).await;
    js.ok("CONSUMER.PAUSE.TEST.C", json!(null)).await;
    let expected = if cx.on_upstream() { "408 Request Timeout" } else { "" };
    assert_eq!(status(&js.msg().await), expected);
}

async fn it_shows_that_it_lives(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.raw.send("SUB d push\r\n").await;
    let config = json!({
        "deliver_subject": "d", "idle_heartbeat": 100 * MS, "pause_until": in_ms(60_000),
    });
    js.consumer("TEST", "C", config).await;
    js.publish("foo", &["x"]).await;
    for msg in js.msgs(5).await {
        assert_eq!(status(&msg), "100 Idle Heartbeat");
    }
}

async fn observers_are_told(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.raw.send("SUB $JS.EVENT.ADVISORY.CONSUMER.PAUSE.TEST.C adv\r\n").await;
    let until = in_ms(400);
    js.ok("CONSUMER.PAUSE.TEST.C", json!({"pause_until": until})).await;
    for paused in [true, false] {
        let advisory: Value = serde_json::from_str(&js.msg().await.payload).unwrap();
        assert_eq!(advisory["type"], "io.nats.jetstream.advisory.v1.consumer_pause");
        assert_eq!((&advisory["paused"], &advisory["pause_until"]), (&json!(paused), &until));
    }
}

async fn from_the_beginning(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    let until = json!("2099-01-01T00:00:00Z");
    let info = js.consumer("TEST", "A", json!({"pause_until": until})).await;
    assert_eq!((&info["config"]["pause_until"], &info["paused"]), (&until, &json!(true)));
    js.consumer("TEST", "B", json!({})).await;
    // An update does not pause.
    let info = js.consumer("TEST", "B", json!({"pause_until": until})).await;
    assert_eq!((&info["config"]["pause_until"], &info["paused"]), (&Value::Null, &Value::Null));
}
