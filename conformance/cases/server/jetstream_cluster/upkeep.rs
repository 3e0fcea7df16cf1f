//! Interest and work-queue streams whose consumers change, and messages acknowledged in any order.

use super::cluster::cluster;
use super::js::{Js, MS, SECOND, consumer, next, sequences, take};
use super::kinds::alone;
use super::scaling::{copies, scale};
use crate::Cx;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster changed_filters => ["TestJetStreamClusterInterestStreamWithConsumerFilterUpdate", "server/jetstream_cluster_4_test.go::TestClusteredInterestConsumerFilterEdit"],
    cluster queues_by_subject => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterWQRoundRobinSubjectRetention", "server/jetstream_cluster_2_test.go::TestJetStreamClusterWorkQueueLosingMessagesOnConsumerDelete", "server/jetstream_cluster_4_test.go::TestJetStreamClusterWorkQueueConsumerCreateRejectionNoOrphan"],
    cluster more_copies => ["TestJetStreamClusterWorkQueueAfterScaleUp", "TestJetStreamClusterStreamMaxAgeScaleUp"],
    cluster floors => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterAckFloorBetweenLeaderAndFollowers", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMemoryConsumerInterestRetention"],
    cluster listeners_that_stay => ["TestJetStreamClusterInterestPolicyEphemeral", "TestJetStreamClusterInterestStreamFilteredConsumersWithNoInterest"],
    cluster own_consumers_of_copies => ["TestJetStreamClusterDurableStreamMirror", "TestJetStreamClusterDurableStreamSource", "TestJetStreamClusterDurableStreamMirrorServerManaged"],
}

async fn changed_filters(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo.*"], "retention": "interest"})).await;
    // Each of upstream's replicas decides by the filters that it knows when a message arrives.
    let filter = async |name: &str, key: &str, value: Value| {
        js.consumer("TEST", name, json!({key: value})).await;
        for at in 0..3 {
            crate::kit::eventually(super::cluster::ELECTION, async || {
                let copy = cluster.copy(at, "TEST").await;
                let mut consumers = copy["consumer_detail"].as_array().into_iter().flatten();
                consumers.any(|one| one["name"] == name && one["config"][key] == value)
            })
            .await;
        }
    };
    filter("c", "filter_subjects", json!(["foo.a", "foo.c"])).await;
    for (subject, seq) in [("foo.a", 1), ("foo.b", 2)] {
        assert_eq!(js.publish(subject, "x").await, seq);
        let state = cluster.same("TEST", 3).await;
        assert_eq!((&state["messages"], &state["first_seq"]), (&json!(1), &json!(seq)));
        let messages = js.fetch("TEST", "c", 1).await;
        assert_eq!(messages[0].subject.as_str(), subject);
        js.ack_all(&messages).await;
        js.holds("TEST", 0).await;
        filter("c", "filter_subjects", json!(["foo.b", "foo.c"])).await;
    }
    // What no consumer wants any more goes.
    filter("wide", "filter_subject", json!("foo.>")).await;
    for n in 0..10 {
        js.publish(&format!("foo.{n}"), "x").await;
    }
    js.holds("TEST", 10).await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 10);
    filter("wide", "filter_subject", json!("foo.1")).await;
    js.holds("TEST", 1).await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 1);
}

async fn queues_by_subject(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("WQ", 3, json!({"subjects": ["wq.>"], "retention": "workqueue"})).await;
    for n in 0..100 {
        js.publish(&format!("wq.{}", n % 5), "x").await;
    }
    js.consumer("WQ", "four", json!({"filter_subject": "wq.4"})).await;
    let messages = js.fetch("WQ", "four", 20).await;
    assert_eq!(sequences(&messages), (1..=20).map(|n| 5 * n).collect::<Vec<_>>());
    js.ack_all(&messages).await;
    let state = js.holds("WQ", 80).await["state"].take();
    // The last message is among those that went.
    assert_eq!((&state["num_subjects"], &state["num_deleted"]), (&json!(4), &json!(20)));
    // A consumer takes nothing with it but what it acknowledged.
    for _ in 0..3 {
        let to = json!({"filter_subjects": ["wq.1", "wq.3"], "deliver_subject": "bob", "max_ack_pending": 1});
        let mut sub = js.subscribe("bob").await;
        js.consumer("WQ", "bob", to).await;
        take(&mut sub, 1).await;
        js.ask("CONSUMER.DELETE.WQ.bob", Value::Null).await;
    }
    assert_eq!(js.info("WQ").await["state"]["messages"], 80);
    // One consumer for each subject: another one is refused, and nothing of it stays.
    let request = json!({"stream_name": "WQ", "config": {"durable_name": "five", "ack_policy": "explicit",
        "filter_subject": "wq.4"}});
    let refused = js.try_ask("CONSUMER.DURABLE.CREATE.WQ.five", request).await;
    assert_eq!(refused["error"]["err_code"], 10100);
    // So is one that would leave out the first jobs.
    let late = json!({"filter_subject": "wq.0", "deliver_policy": "by_start_sequence", "opt_start_seq": 1});
    let request = json!({"stream_name": "WQ", "config": consumer("late", late)});
    assert_eq!(js.try_ask("CONSUMER.CREATE.WQ.late", request).await["error"]["err_code"], 10101);
    assert_eq!(js.ask("CONSUMER.NAMES.WQ", Value::Null).await["consumers"], json!(["four"]));
    js.ask("CONSUMER.DELETE.WQ.four", Value::Null).await;
    js.consumer("WQ", "five", json!({"filter_subject": "wq.4"})).await;
    assert_eq!(cluster.same("WQ", 3).await["messages"], 80);
}

async fn more_copies(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let queue = json!({"retention": "workqueue"});
    js.stream("WQ", 1, queue.clone()).await;
    let mut sub = js.subscribe("d1").await;
    js.consumer("WQ", "d1", json!({"deliver_subject": "d1"})).await;
    scale(&js, "WQ", 3, queue).await;
    copies(&js, "WQ", "d1", 3).await;
    js.publish("WQ", "SOME WORK").await;
    js.ack(&next(&mut sub).await).await;
    js.holds("WQ", 0).await;
    assert_eq!(cluster.same("WQ", 3).await["messages"], 0);
    for storage in ["file", "memory"] {
        let aging = json!({"max_age": 4 * SECOND, "storage": storage});
        js.stream("AGE", 1, aging.clone()).await;
        js.publish_many("AGE", 10).await;
        js.ask("STREAM.PURGE.AGE", Value::Null).await;
        js.publish_many("AGE", 10).await;
        scale(&js, "AGE", 3, aging).await;
        assert_eq!(cluster.same("AGE", 3).await["messages"], 10);
        js.holds("AGE", 0).await;
        let old = js.stream_leader("AGE").await;
        js.ask("STREAM.LEADER.STEPDOWN.AGE", Value::Null).await;
        js.stream_leader_without("AGE", old).await;
        let state = cluster.same("AGE", 3).await;
        assert_eq!((&state["messages"], &state["first_seq"]), (&json!(0), &json!(21)));
        js.ask("STREAM.DELETE.AGE", Value::Null).await;
    }
}

async fn floors(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for storage in ["file", "memory"] {
        js.stream("TEST", 3, json!({"retention": "interest", "storage": storage})).await;
        js.consumer("TEST", "c", json!({})).await;
        for round in 1..=5 {
            js.publish_many("TEST", 50).await;
            let mut messages = js.fetch("TEST", "c", 50).await;
            // Every third first, then the rest from the end.
            let (first, mut rest): (Vec<_>, Vec<_>) =
                messages.drain(..).enumerate().partition(|(n, _)| n % 3 == 0);
            rest.reverse();
            for (_, message) in first.iter().chain(&rest) {
                js.ack(message).await;
            }
            for at in 0..3 {
                crate::kit::eventually(super::cluster::ELECTION, async || {
                    let copy = cluster.copy(at, "TEST").await;
                    let consumer = &copy["consumer_detail"][0];
                    consumer["num_ack_pending"] == 0
                        && consumer["ack_floor"]["consumer_seq"] == round * 50
                        && consumer["ack_floor"]["stream_seq"] == round * 50
                        && copy["state"]["messages"] == 0
                })
                .await;
            }
        }
        // New leaders have the same.
        for what in ["STREAM.LEADER.STEPDOWN.TEST", "CONSUMER.LEADER.STEPDOWN.TEST.c"] {
            js.ask(what, Value::Null).await;
        }
        js.stream_leader("TEST").await;
        js.consumer_leader("TEST", "c").await;
        assert_eq!(js.consumer_info("TEST", "c").await["ack_floor"]["stream_seq"], 250);
        assert_eq!(js.info("TEST").await["state"]["messages"], 0);
        js.ask("STREAM.DELETE.TEST", Value::Null).await;
    }
}

async fn listeners_that_stay(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for retention in ["limits", "interest"] {
        js.stream(
            "TEST",
            3,
            json!({"subjects": ["foo.x", "bar.x", "baz.x"], "retention": retention}),
        )
        .await;
        let mut subs = Vec::new();
        for subject in ["foo.x", "bar.x", "baz.x"] {
            let to = format!("to.{subject}");
            subs.push(js.subscribe(&to).await);
            let name = subject.replace('.', "-");
            let mut config = json!({"name": name, "deliver_subject": to, "filter_subject": subject,
                "ack_policy": "explicit", "inactive_threshold": 1000 * MS});
            if subject == "bar.x" {
                config["durable_name"] = json!(name);
            }
            let request = json!({"stream_name": "TEST", "config": config});
            js.ask(&format!("CONSUMER.CREATE.TEST.{name}"), request).await;
        }
        // Longer than a consumer without a listener would stay.
        let begin = std::time::Instant::now();
        let mut count = 0;
        while begin.elapsed().as_millis() < 2500 {
            for (n, subject) in ["foo.x", "bar.x"].iter().enumerate() {
                js.publish(subject, "x").await;
                js.ack(&next(&mut subs[n]).await).await;
                count += 1;
            }
        }
        for _ in 0..10 {
            for (subject, sub) in ["foo.x", "bar.x"].iter().zip(&mut subs) {
                js.publish_many(subject, 250).await;
                js.ack_all(&take(sub, 250).await).await;
                count += 250;
            }
        }
        assert_eq!(js.ask("CONSUMER.NAMES.TEST", Value::Null).await["total"], 3);
        js.holds("TEST", if retention == "limits" { count } else { 0 }).await;
        for mut sub in subs {
            sub.unsubscribe().await.unwrap();
        }
        js.await_answer("CONSUMER.NAMES.TEST", |names| names["total"] == 0).await;
        js.ask("STREAM.DELETE.TEST", Value::Null).await;
    }
}

/// Waits until a copy has its origin's messages, and tells of no error.
async fn copied(js: &Js, name: &str, messages: u64) {
    let info = js.holds(name, messages).await;
    let origin = if info["mirror"].is_null() { &info["sources"][0] } else { &info["mirror"] };
    assert!(origin["name"] == "O" && origin["error"].is_null(), "{info}");
}

async fn own_consumers_of_copies(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 3)] {
        for retention in ["limits", "interest", "workqueue"] {
            js.stream("O", replicas, json!({"retention": retention})).await;
            let flow = |to: &str| {
                json!({
                    "deliver_subject": to, "ack_policy": "flow_control",
                    "idle_heartbeat": SECOND, "flow_control": true,
                })
            };
            js.consumer("O", "C", flow("to-copy")).await;
            js.publish_many("O", 5).await;
            let origin =
                json!({"name": "O", "consumer": {"name": "C", "deliver_subject": "to-copy"}});
            js.stream("M", replicas, json!({"mirror": origin})).await;
            copied(&js, "M", 5).await;
            js.ask("STREAM.DELETE.M", Value::Null).await;
            js.ask("STREAM.DELETE.O", Value::Null).await;

            js.stream("O", replicas, json!({"retention": retention})).await;
            js.consumer("O", "C", flow("to-copy")).await;
            js.publish_many("O", 5).await;
            js.stream("S", replicas, json!({"sources": [origin]})).await;
            copied(&js, "S", 5).await;
            js.ask("STREAM.DELETE.S", Value::Null).await;
            js.ask("STREAM.DELETE.O", Value::Null).await;

            // The server may make that consumer itself, beside others.
            js.stream("O", replicas, json!({"retention": retention})).await;
            js.consumer("O", "other", json!({})).await;
            js.publish_many("O", 5).await;
            js.stream("M", replicas, json!({"mirror": {"name": "O"}})).await;
            copied(&js, "M", 5).await;
            js.ask("STREAM.DELETE.M", Value::Null).await;
            js.ask("STREAM.DELETE.O", Value::Null).await;
        }
    }
}
