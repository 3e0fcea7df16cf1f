//! Messages that a stream with several copies publishes later, and markers of what expired.

use super::cluster::cluster;
use super::js::{Js, SECOND, with};
use super::kinds::KINDS;
use super::replicas::hand_lead;
use crate::Cx;
use crate::kit::never;
use data_encoding::BASE64;
use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::time::Duration;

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
    for (replicas, storage) in KINDS {
        js.stream("OFF", replicas, json!({"subjects": ["off.*"], "storage": storage})).await;
        let lasting =
            json!({"subjects": ["lasting.*"], "allow_msg_schedules": true, "storage": storage});
        js.stream("LASTING", replicas, lasting).await;
        let on = json!({
            "subjects": ["on.*"], "storage": storage,
            "allow_msg_schedules": true, "allow_msg_ttl": true,
        });
        js.stream("ON", replicas, on).await;
        let code = async |subject: &str, headers: &[(&str, &str)]| {
            js.publish_with(subject, headers, "x").await["error"]["err_code"].as_u64()
        };
        js.publish("off.victim", "OK").await;
        let purge = ("Nats-Schedule-Next", "purge");
        assert_eq!(code("off.a", &[PAST]).await, Some(10188));
        assert_eq!(code("off.a", &[purge, ("Nats-Scheduler", "off.victim")]).await, Some(10188));
        assert_eq!(code("off.a", &[("Nats-Schedule", "invalid")]).await, Some(10188));
        assert_eq!(code("lasting.a", &[PAST, ("Nats-Schedule-TTL", "1s")]).await, Some(10166));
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
            (
                vec![("Nats-Schedule", "0 * * * * *"), ("Nats-Schedule-Time-Zone", "Not/A/Zone")],
                10223,
            ),
            (vec![("Nats-Schedule", "invalid"), ("Nats-Schedule-Time-Zone", "UTC")], 10189),
            (vec![PAST, target, ("Nats-Schedule-Rollup", "invalid")], 10192),
            (vec![PAST, target, ("Nats-Schedule-Source", "on.s")], 10203),
            (vec![PAST, target, ("Nats-Schedule-Source", "on.>")], 10203),
            (vec![PAST, target, ("Nats-Schedule-Source", "elsewhere")], 10203),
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
        let far =
            [("Nats-Schedule-Next", "2126-01-01T00:00:00Z"), ("Nats-Scheduler", "on.schedule")];
        assert_eq!(code("on.last", &far).await, Some(10212));
        assert_eq!(code("on.last", &far[1..]).await, Some(10212));
        assert_eq!(code("on.last", &[purge, ("Nats-Scheduler", "on.schedule")]).await, None);
        let state = cluster.same("ON", replicas.into()).await;
        assert_eq!((&state["messages"], &state["last_seq"]), (&json!(2), &json!(3)));
        assert_eq!(cluster.same("OFF", replicas.into()).await["messages"], 1);
        // A schedule that is not there may be taken back, unless the client expects it.
        let none = ("Nats-Scheduler", "on.none");
        assert_eq!(code("on.last", &[purge, none]).await, None);
        let expects = [
            purge,
            none,
            ("Nats-Expected-Last-Subject-Sequence", "1"),
            ("Nats-Expected-Last-Subject-Sequence-Subject", "on.none"),
        ];
        assert_eq!(code("on.last", &expects).await, Some(10071));
        for name in ["OFF", "LASTING", "ON"] {
            js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        }
    }
}

async fn due_once(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let streams = of_each_kind(&js).await;
    join_all(streams.iter().map(async |(name, replicas)| {
        let [previous, data, own, other, target] =
            ["previous", "data", "own", "other", "target"].map(|token| format!("{name}.{token}"));
        js.publish(&previous, "previous").await;
        js.publish_with(&data, &[("Header", "Value")], "data").await;
        let to_target = ("Nats-Schedule-Target", target.as_str());
        // The next schedule on this subject takes the place of this one.
        let replaced = [("Nats-Schedule", "@at 2126-01-01T00:00:00Z"), to_target];
        assert_eq!(js.publish_with(&own, &replaced, "").await["seq"], 3);

        let due = Timestamp::now() + SignedDuration::from_secs(3);
        let soon = format!("@at {due}");
        let when = ("Nats-Schedule", soon.as_str());
        let plain = [
            when,
            to_target,
            ("Nats-Schedule-TTL", "4s"),
            ("Nats-Msg-Id", "X"),
            ("Nats-TTL", "60s"),
            ("Nats-Expected-Stream", name.as_str()),
            ("Nats-Expected-Last-Sequence", "3"),
            ("Nats-Expected-Last-Subject-Sequence", "3"),
            ("Header", "Value"),
        ];
        assert_eq!(js.publish_with(&own, &plain, "hello").await["seq"], 4);
        let copies = [
            when,
            ("Nats-Schedule-Target", previous.as_str()),
            ("Nats-Schedule-Source", data.as_str()),
            ("Nats-Schedule-Rollup", "sub"),
        ];
        assert_eq!(js.publish_with(&other, &copies, "").await["seq"], 5);
        assert_eq!(js.info(name).await["state"]["messages"], 4);

        // Both schedules are gone, and one message took another's place.
        js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
            info["state"]["last_seq"] == 7 && info["state"]["messages"] == 3
        })
        .await;
        assert!(Timestamp::now() >= due);
        for (subject, payload, scheduler, more) in [
            (&target, "hello", &own, "Nats-TTL: 4s"),
            (&previous, "data", &other, "Nats-Rollup: sub"),
        ] {
            let scheduler = format!("Nats-Scheduler: {scheduler}");
            let headers = ["Header: Value", scheduler.as_str(), "Nats-Schedule-Next: purge", more];
            let expected = (payload.to_owned(), headers.map(str::to_owned).to_vec());
            assert_eq!(last(&js, name, subject).await, Some(expected));
        }
        let config = js.holds(name, 2).await["config"].take();
        cluster.same(name, (*replicas).into()).await;

        let off = with(config, json!({"allow_msg_schedules": false}));
        let refused = js.try_ask(&format!("STREAM.UPDATE.{name}"), off).await;
        assert_eq!(refused["error"]["description"], "message schedules can not be disabled");
    }))
    .await;
}

async fn due_again_and_again(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let streams = of_each_kind(&js).await;
    join_all(streams.iter().map(async |(name, replicas)| {
        let (target, info) = (format!("{name}.target"), format!("STREAM.INFO.{name}"));
        let every = [("Nats-Schedule", "@every 1s"), ("Nats-Schedule-Target", target.as_str())];
        assert_eq!(js.publish_with(&format!("{name}.schedule"), &every, "x").await["seq"], 1);
        let count = |info: &Value| info["state"]["messages"].as_u64().unwrap();
        let mut before = count(&js.await_answer(&info, |info| count(info) >= 3).await);
        // Another leader goes on.
        if *replicas > 1 {
            let next = (js.stream_leader(name).await + 1) % 3;
            before = count(&hand_lead(&js, name, next).await);
        }
        js.await_answer(&info, |info| count(info) >= before + 2).await;

        // A schedule ends with its message, however that goes.
        let (verb, request) = match name.starts_with("file") {
            true => ("MSG.DELETE", json!({"seq": 1})),
            false => ("PURGE", json!({"filter": format!("{name}.schedule")})),
        };
        js.ask(&format!("STREAM.{verb}.{name}"), request).await;
        // One more message may have been on its way.
        let most = count(&js.info(name).await) + 1;
        never(Duration::from_millis(2500), async || count(&js.info(name).await) > most).await;
        assert_eq!(cluster.same(name, (*replicas).into()).await["first_seq"], 2);
    }))
    .await;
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
    join_all(KINDS.map(async |(replicas, storage)| {
        let name = &format!("{storage}{replicas}");
        let config =
            json!({"storage": storage, "allow_msg_ttl": true, "subject_delete_marker_ttl": SECOND});
        js.stream(name, replicas, config).await;
        js.publish(name, "stays").await;
        never(Duration::from_millis(1500), async || js.info(name).await["state"]["first_seq"] != 1)
            .await;
    }))
    .await;
}

/// Makes a stream of each kind that allows schedules and takes `<name>.*`. Returns names and replicas.
async fn of_each_kind(js: &Js) -> Vec<(String, u8)> {
    let mut streams = Vec::new();
    for (replicas, storage) in KINDS {
        let name = format!("{storage}{replicas}");
        let config = json!({
            "subjects": [format!("{name}.*")], "storage": storage,
            "allow_msg_schedules": true, "allow_msg_ttl": true,
        });
        js.stream(&name, replicas, config).await;
        streams.push((name, replicas));
    }
    streams
}
