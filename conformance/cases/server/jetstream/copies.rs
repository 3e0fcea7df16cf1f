//! What mirrors and streams with sources make of messages that mean more than their payload.

use super::reading::holds;
use crate::Cx;
use crate::cases::js::{Js, Stored, ack};
use crate::cases::server::deployments::{Deployment, Topology};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    cluster counters_as_they_are => ["TestJetStreamAllowMsgCounterMirror", "TestJetStreamAllowMsgCounterSourceVerbatim"],
    cluster counters_added_up => ["TestJetStreamAllowMsgCounterSourceAggregates"],
    cluster counters_that_had_begun => ["TestJetStreamAllowMsgCounterSourceStartingAboveZero"],
    cluster rollups_remove_nothing => ["TestJetStreamRollupMirrorOrSource"],
    cluster schedules_run_once => ["TestJetStreamScheduledMirrorOrSource"],
}

async fn counted(js: &mut Js, subject: &str, by: u64) {
    let answer = js.publish(subject, &format!("Nats-Incr: {by}\r\n"), "").await;
    assert!(answer.contains("\"val\":"), "{answer}");
}

/// Makes two streams of counters, `foo.1` and `foo.2`.
async fn origins(site: &Deployment, more: Value) {
    for (name, subject) in [("O1", "foo.1"), ("O2", "foo.2")] {
        let mut config = json!({"subjects": [subject], "allow_msg_counter": true});
        for (field, value) in more.as_object().into_iter().flatten() {
            config[field] = value.clone();
        }
        site.create(name, config).await;
    }
}

/// Both of them, as counters of the subject `foo`.
fn both() -> Value {
    let source =
        |name: &str| json!({"name": name, "subject_transforms": [{"src": "foo.*", "dest": "foo"}]});
    json!([source("O1"), source("O2")])
}

async fn value(js: &mut Js, stream: &str, seq: u64) -> (String, Stored) {
    let stored = js.stored(stream, seq).await.expect("a message");
    let mut payload: Value = serde_json::from_str(&stored.payload).expect("JSON");
    let Value::String(value) = payload["val"].take() else { panic!("no value: {stored:?}") };
    (value, stored)
}

async fn counters_as_they_are(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        origins(&site, Value::Null).await;
        site.create("M", json!({"mirror": {"name": "O1"}})).await;
        site.create("S", json!({"sources": both()})).await;
        counted(&mut js, "foo.1", 1).await;
        for stream in ["M", "S"] {
            holds(&mut js, stream, [1, 1, 1]).await;
            let (value, stored) = value(&mut js, stream, 1).await;
            assert_eq!(value, "1");
            assert!(stored.headers.starts_with("Nats-Incr: 1\r\n"), "{stored:?}");
        }
        counted(&mut js, "foo.2", 2).await;
        holds(&mut js, "S", [2, 1, 2]).await;
        assert_eq!(value(&mut js, "S", 2).await.0, "2");
    }
}

async fn counters_added_up(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        origins(&site, Value::Null).await;
        site.create("S", json!({"sources": both(), "allow_msg_counter": true})).await;
        counted(&mut js, "foo.1", 1).await;
        counted(&mut js, "foo.2", 2).await;
        holds(&mut js, "S", [2, 1, 2]).await;
        let (value, stored) = value(&mut js, "S", 2).await;
        assert_eq!((value.as_str(), stored.subject.as_str()), ("3", "foo"));
    }
}

/// Only the last message of each counter is left: it stands for all before it.
async fn counters_that_had_begun(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Counter-Sources");
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        origins(&site, json!({"max_msgs_per_subject": 1})).await;
        for _ in 0..5 {
            counted(&mut js, "foo.1", 1).await;
            counted(&mut js, "foo.2", 2).await;
        }
        let mut config = json!({"name": "S", "subjects": ["foo"], "allow_msg_counter": true});
        site.create("S", config.clone()).await;
        counted(&mut js, "foo", 1).await;
        config["sources"] = both();
        site.update("S", config).await;
        holds(&mut js, "S", [3, 1, 3]).await;
        counted(&mut js, "foo", 1).await;
        let mut by = Vec::new();
        for seq in 1..=4 {
            let stored = value(&mut js, "S", seq).await.1;
            assert_eq!(stored.subject, "foo");
            by.push(header(&stored, "Nats-Incr").to_owned());
        }
        // Which of the two came first is nobody's choice.
        by[1..3].sort();
        assert_eq!(by, ["1", "10", "5", "1"]);
        let (total, last) = value(&mut js, "S", 4).await;
        assert_eq!(total, "17");
        let sources: Value =
            serde_json::from_str(header(&last, "Nats-Counter-Sources")).expect("JSON");
        assert_eq!(sources, json!({"O1": {"foo.1": "5"}, "O2": {"foo.2": "10"}}));
    }
}

fn header<'a>(stored: &'a Stored, name: &str) -> &'a str {
    let mut lines = stored.headers.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_else(|| panic!("no {name} in {stored:?}"))
}

async fn rollups_remove_nothing(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.create("O", json!({"allow_rollup_hdrs": true})).await;
        site.create("M", json!({"mirror": {"name": "O"}})).await;
        site.create("S", json!({"sources": [{"name": "O"}]})).await;
        for seq in 1..=2 {
            assert_eq!(js.publish("O", "Nats-Rollup: sub\r\n", "").await, ack("O", seq));
            assert_eq!(js.extent("O").await, [1, seq, seq]);
            for stream in ["M", "S"] {
                holds(&mut js, stream, [seq, 1, seq]).await;
            }
        }
    }
}

/// The origin publishes when a schedule is due; the others only have both messages.
async fn schedules_run_once(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.create("O", json!({"subjects": ["O.>"], "allow_msg_schedules": true})).await;
        site.create("M", json!({"mirror": {"name": "O"}})).await;
        site.create("S", json!({"sources": [{"name": "O"}]})).await;
        // The origin drops a schedule that has run, so both must be reading by then.
        assert_eq!(js.publish("O.first", "", "").await, ack("O", 1));
        for stream in ["M", "S"] {
            holds(&mut js, stream, [1, 1, 1]).await;
        }
        let at = Timestamp::now() + SignedDuration::from_secs(2);
        let lines = format!("Nats-Schedule: @at {at}\r\nNats-Schedule-Target: O.target\r\n");
        assert_eq!(js.publish("O.schedule", &lines, "").await, ack("O", 2));
        holds(&mut js, "O", [2, 1, 3]).await;
        for stream in ["M", "S"] {
            holds(&mut js, stream, [3, 1, 3]).await;
            for (seq, subject) in [(2, "O.schedule"), (3, "O.target")] {
                assert_eq!(js.stored(stream, seq).await.expect("a message").subject, subject);
            }
        }
    }
}
