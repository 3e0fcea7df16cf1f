//! Messages that a stream with several copies publishes later, and markers of what expired.

use super::cluster::cluster;
use super::js::{Js, SECOND, stream};
use crate::Cx;
use data_encoding::BASE64;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster refused_ones => ["TestJetStreamClusterScheduledPurgeHeadersRequiresSchedulingEnabled", "TestJetStreamClusterPurgeScheduleWithInvalidScheduler", "TestJetStreamClusterScheduledRearmHeaderRejectedFromClient"],
    cluster due_once => ["TestJetStreamClusterScheduledDelayedMessage", "TestJetStreamClusterScheduledMessageSubjectSourcing", "TestJetStreamClusterScheduledDelayedMessageRollup"],
    cluster due_again_and_again => ["TestJetStreamClusterScheduledIntervalMessage"],
    cluster markers => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterSubjectDeleteMarkers", "server/jetstream_cluster_2_test.go::TestJetStreamClusterSubjectDeleteMarkerClusteredProposal", "server/jetstream_cluster_4_test.go::TestJetStreamClusterSubjectDeleteMarkersNoMsgTTLSet"],
}

const PAST: (&str, &str) = ("Nats-Schedule", "@at 1970-01-01T00:00:00Z");

/// The last message of a subject: its payload, and its header lines in their order.
async fn last(js: &Js, stream: &str, subject: &str) -> Option<(String, Vec<String>)> {
    let request = json!({"last_by_subj": subject});
    let message = js.poll(&format!("STREAM.MSG.GET.{stream}"), request).await?["message"].take();
    let text = |field: &str| {
        let bytes = BASE64.decode(message[field].as_str().unwrap_or_default().as_bytes()).unwrap();
        String::from_utf8(bytes).unwrap()
    };
    let headers =
        text("hdrs").lines().skip(1).filter(|line| !line.is_empty()).map(str::to_owned).collect();
    Some((text("data"), headers))
}

async fn refused_ones(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("OFF", 3, json!({"subjects": ["off.*"]})).await;
    js.stream(
        "ON",
        3,
        json!({"subjects": ["on.*"], "allow_msg_schedules": true, "allow_msg_ttl": true}),
    )
    .await;
    let code = async |subject: &str, headers: &[(&str, &str)]| {
        js.publish_with(subject, headers, "x").await["error"]["err_code"].as_u64()
    };
    js.publish("off.victim", "OK").await;
    let purge = ("Nats-Schedule-Next", "purge");
    assert_eq!(code("off.a", &[PAST]).await, Some(10188));
    assert_eq!(code("off.a", &[purge, ("Nats-Scheduler", "off.victim")]).await, Some(10188));
    let target = ("Nats-Schedule-Target", "on.p");
    for (headers, expected) in [
        (vec![("Nats-Schedule", "invalid")], 10189),
        (vec![PAST, ("Nats-Schedule-Target", "not.matching")], 10190),
        (vec![PAST, ("Nats-Schedule-Target", "on.*")], 10190),
        (vec![PAST, ("Nats-Schedule-Target", "on.s")], 10190),
        (vec![PAST, target, ("Nats-Schedule-TTL", "invalid")], 10191),
        (vec![PAST, target, ("Nats-Rollup", "all")], 10192),
        (vec![PAST, target, ("Nats-Schedule-Source", "on.p")], 10203),
        (vec![PAST, target, ("Nats-Schedule-Source", "on.*")], 10203),
        (vec![("Nats-Schedule", "0 * * * * *"), ("Nats-Schedule-Time-Zone", "Not/A/Zone")], 10223),
        (vec![purge], 10212),
        (vec![purge, ("Nats-Scheduler", "on.*")], 10212),
        (vec![purge, ("Nats-Scheduler", "on.s")], 10212),
    ] {
        assert_eq!(code("on.s", &headers).await, Some(expected), "{headers:?}");
    }
    // Only a schedule can be taken back like this, and nobody else sets when it is due.
    js.publish("on.normal", "stays").await;
    js.publish_with("on.schedule", &[("Nats-Schedule", "@every 1h"), target], "x").await;
    assert_eq!(code("on.last", &[purge, ("Nats-Scheduler", "on.normal")]).await, Some(10212));
    let far = [("Nats-Schedule-Next", "2126-01-01T00:00:00Z"), ("Nats-Scheduler", "on.schedule")];
    assert_eq!(code("on.last", &far).await, Some(10212));
    assert_eq!(code("on.last", &far[1..]).await, Some(10212));
    assert_eq!(code("on.last", &[purge, ("Nats-Scheduler", "on.schedule")]).await, None);
    let state = cluster.same("ON", 3).await;
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(2), &json!(3)));
    assert_eq!(cluster.same("OFF", 3).await["messages"], 1);
}

async fn due_once(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"subjects": ["foo.*"], "allow_msg_schedules": true, "allow_msg_ttl": true});
    for storage in ["file", "memory"] {
        let mut config = config.clone();
        config["storage"] = json!(storage);
        js.stream("T", 3, config).await;
        js.publish("foo.previous", "previous").await;
        js.publish_with("foo.data", &[("Header", "Value")], "data").await;
        let soon = format!("@at {}", Timestamp::now() + SignedDuration::from_millis(1500));
        let when = ("Nats-Schedule", soon.as_str());
        let plain = [
            when,
            ("Nats-Schedule-Target", "foo.publish"),
            ("Nats-Schedule-TTL", "4s"),
            ("Nats-Msg-Id", "X"),
            ("Nats-Expected-Stream", "T"),
            ("Header", "Value"),
        ];
        assert_eq!(js.publish_with("foo.schedule", &plain, "hello").await["seq"], 3);
        let copies = [
            when,
            ("Nats-Schedule-Target", "foo.previous"),
            ("Nats-Schedule-Source", "foo.data"),
            ("Nats-Schedule-Rollup", "sub"),
        ];
        assert_eq!(js.publish_with("foo.other", &copies, "").await["seq"], 4);
        assert_eq!(js.info("T").await["state"]["messages"], 4);
        // Both schedules are gone, and one message took another's place.
        js.await_answer("STREAM.INFO.T", |info| {
            info["state"]["last_seq"] == 6 && info["state"]["messages"] == 3
        })
        .await;
        let (payload, headers) = last(&js, "T", "foo.publish").await.unwrap();
        let expected = [
            "Header: Value",
            "Nats-Scheduler: foo.schedule",
            "Nats-Schedule-Next: purge",
            "Nats-TTL: 4s",
        ];
        assert_eq!((payload.as_str(), headers), ("hello", expected.map(str::to_owned).to_vec()));
        let (payload, headers) = last(&js, "T", "foo.previous").await.unwrap();
        assert_eq!(payload, "data");
        assert!(headers.contains(&"Nats-Rollup: sub".to_owned()), "{headers:?}");
        js.holds("T", 2).await;
        cluster.same("T", 3).await;
        let off = json!({"subjects": ["foo.*"], "storage": storage, "allow_msg_ttl": true});
        let refused = js.try_ask("STREAM.UPDATE.T", stream("T", 3, off)).await;
        assert_eq!(refused["error"]["description"], "message schedules can not be disabled");
        js.ask("STREAM.DELETE.T", Value::Null).await;
    }
}

async fn due_again_and_again(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("T", 3, json!({"subjects": ["foo.*"], "allow_msg_schedules": true})).await;
    let every = [("Nats-Schedule", "@every 1s"), ("Nats-Schedule-Target", "foo.publish")];
    assert_eq!(js.publish_with("foo.schedule", &every, "x").await["seq"], 1);
    js.await_answer("STREAM.INFO.T", |info| info["state"]["messages"] == 3).await;
    // Another leader goes on.
    let old = js.stream_leader("T").await;
    js.ask("STREAM.LEADER.STEPDOWN.T", Value::Null).await;
    js.stream_leader_without("T", old).await;
    js.await_answer("STREAM.INFO.T", |info| info["state"]["messages"] == 5).await;
    js.ask("STREAM.PURGE.T", json!({"filter": "foo.schedule"})).await;
    let count = js.info("T").await["state"]["messages"].take();
    crate::kit::never(std::time::Duration::from_millis(1500), async || {
        js.info("T").await["state"]["messages"] != count
    })
    .await;
    assert_eq!(cluster.same("T", 3).await["messages"], count);
}

async fn markers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for storage in ["file", "memory"] {
        let config = json!({
            "subjects": ["test"], "storage": storage, "max_age": SECOND, "allow_msg_ttl": true,
            "subject_delete_marker_ttl": 2 * SECOND,
        });
        js.stream("T", 3, config).await;
        for _ in 0..3 {
            js.publish("test", "x").await;
        }
        // One marker for all three, by which others learn that the subject is empty.
        js.await_answer("STREAM.INFO.T", |info| info["state"]["last_seq"] == 4).await;
        let (payload, headers) = last(&js, "T", "test").await.unwrap();
        assert_eq!(payload, "");
        assert_eq!(headers, ["Nats-Marker-Reason: MaxAge", "Nats-TTL: 2s", "Nats-Rollup: sub"]);
        assert_eq!(js.publish("test", "next").await, 5);
        cluster.same("T", 3).await;
        js.ask("STREAM.DELETE.T", Value::Null).await;
    }
    // Without an age, only messages with a TTL expire.
    js.stream("K", 3, json!({"allow_msg_ttl": true, "subject_delete_marker_ttl": SECOND})).await;
    js.publish("K", "stays").await;
    crate::kit::never(std::time::Duration::from_millis(1500), async || {
        js.info("K").await["state"]["messages"] != 1
    })
    .await;
}
