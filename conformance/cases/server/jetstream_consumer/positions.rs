//! Where consumers begin, and what they say is still to come.

use super::client::{MS, SECOND, numbers, payloads, start};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire the_last_message => ["TestJetStreamConsumerMultipleSubjectsLast", "TestJetStreamConsumerWithMultipleStartOptions"],
    wire the_last_of_each_subject => ["TestJetStreamConsumerMultipleSubjectsLastPerSubject", "TestJetStreamConsumerNumPendingWithMaxPerSubjectGreaterThanOne", "TestJetStreamConsumerPendingForKV"],
    wire the_last_of_each_subject_again => ["TestJetStreamConsumerPullLastPerSubjectRedeliveries"],
    wire one_message_a_subject => ["TestJetStreamConsumerPendingBugWithKV"],
    wire a_time => ["TestJetStreamConsumerWithStartTime", "TestJetStreamConsumerMultipleFitersWithStartDate"],
    wire a_sequence => [],
    wire only_new_messages => [],
    wire evicted_messages_do_not_count => ["TestJetStreamConsumerInfoNumPending", "TestJetStreamConsumerBadNumPending"],
}

async fn the_last_message(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["events", "data", "other"], json!({})).await;
    for (subject, payload) in
        [("events", "1"), ("data", "2"), ("events", "3"), ("data", "4"), ("other", "5")]
    {
        js.publish(subject, &[payload]).await;
    }
    let config = json!({"deliver_policy": "last", "filter_subjects": ["events", "data"]});
    js.consumer("TEST", "C", config).await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    assert_eq!((msg.payload.as_str(), numbers(&msg)), ("4", [1, 4, 1, 0]));
    js.ack(&msg, "").await;
    let info = js.info("TEST", "C").await;
    assert_eq!(info["ack_floor"]["stream_seq"], 4);
    js.consumer("TEST", "D", json!({"deliver_policy": "last"})).await;
    assert_eq!(js.fetch("TEST", "D", 1).await[0].payload, "5");
    // Nothing matches: it waits for the first that does.
    let info = js
        .consumer("TEST", "E", json!({"deliver_policy": "last", "filter_subject": "other.x"}))
        .await;
    assert_eq!(info["num_pending"], 0);
}

async fn the_last_of_each_subject(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in ["memory", "file"] {
        let name = format!("L-{storage}");
        let subject = |rest: &str| format!("{storage}.{rest}");
        js.stream(&name, &[&subject(">")], json!({"storage": storage, "max_msgs_per_subject": 3}))
            .await;
        for rest in ["events.1", "events.1", "data.1", "data.1", "events.2", "other", "data.1"] {
            js.publish(&subject(rest), &["bad"]).await;
        }
        for rest in ["events.2", "events.1"] {
            js.publish(&subject(rest), &[rest]).await;
        }
        let filters = [subject("events.*"), subject("data.>")];
        let config = json!({"deliver_policy": "last_per_subject", "filter_subjects": filters});
        let info = js.consumer(&name, "C", config).await;
        assert_eq!(info["num_pending"], 3);
        js.publish(&subject("data.2"), &["new"]).await;
        // Upstream counts a message for its consumers after it has acknowledged it.
        eventually(PATIENCE, async || js.info(&name, "C").await["num_pending"] == 4).await;
        let msgs = js.fetch(&name, "C", 4).await;
        assert_eq!(payloads(&msgs), ["bad", "events.2", "events.1", "new"]);
        let left: Vec<u64> = msgs.iter().map(|msg| numbers(msg)[3]).collect();
        assert_eq!(left, [3, 2, 1, 0]);
        js.ack(&msgs[0], "").await;
        let info = js.info(&name, "C").await;
        assert_eq!(
            (&info["delivered"]["stream_seq"], &info["num_pending"]),
            (&json!(10), &json!(0))
        );
        assert_eq!(info["ack_floor"]["stream_seq"], 7);
    }
}

async fn the_last_of_each_subject_again(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.>"], json!({})).await;
    for number in 0..12 {
        js.publish(&format!("foo.{number}"), &["msg"]).await;
    }
    let config = json!({
        "deliver_policy": "last_per_subject", "max_ack_pending": 6, "ack_wait": 250 * MS,
        "filter_subject": "foo.>",
    });
    js.consumer("TEST", "dur", config).await;
    js.fetch("TEST", "dur", 6).await;
    let again = js.fetch("TEST", "dur", 6).await;
    for (number, msg) in again.iter().enumerate() {
        assert_eq!((msg.subject.clone(), numbers(msg)[0]), (format!("foo.{number}"), 2));
        js.ack(msg, "").await;
    }
    let rest = js.fetch("TEST", "dur", 6).await;
    assert!(rest.iter().all(|msg| numbers(msg)[0] == 1));
}

async fn one_message_a_subject(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("KV", &["kv.>"], json!({"max_msgs_per_subject": 1})).await;
    for subject in ["kv.1", "kv.2", "kv.3", "kv.1"] {
        js.publish(subject, &["x"]).await;
    }
    let config = json!({"deliver_policy": "last_per_subject", "filter_subject": "kv.*"});
    assert_eq!(js.consumer("KV", "dlc", config).await["num_pending"], 3);
    js.publish("kv.2", &["y"]).await;
    eventually(PATIENCE, async || js.info("KV", "dlc").await["num_pending"] == 3).await;
    let msgs = js.fetch("KV", "dlc", 3).await;
    let seqs: Vec<u64> = msgs.iter().map(|msg| numbers(msg)[1]).collect();
    assert_eq!(seqs, [3, 4, 5]);
}

async fn a_time(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["events.>"], json!({})).await;
    for (subject, payload) in [("events.foo", "1"), ("events.bar", "2"), ("events.foo", "3")] {
        js.publish(subject, &[payload]).await;
    }
    // Between two messages, by the server's own clock.
    js.consumer("TEST", "clock", json!({})).await;
    let times: Vec<Value> = {
        let created = js.info("TEST", "clock").await["created"].clone();
        js.publish("events.baz", &["4"]).await;
        js.publish("events.foo", &["5"]).await;
        vec![json!("2020-01-01T00:00:00Z"), created, json!("2099-01-01T00:00:00Z")]
    };
    for (name, at, filters, pending) in [
        ("A", 0, json!(["events.foo"]), 3),
        ("B", 0, json!(["events.bar", "events.baz"]), 2),
        ("C", 1, json!(["events.foo", "events.bar"]), 1),
        ("D", 1, json!([]), 2),
        ("E", 2, json!(["events.foo"]), 0),
    ] {
        let config = json!({
            "deliver_policy": "by_start_time", "opt_start_time": times[at],
            "filter_subjects": filters,
        });
        let info = js.consumer("TEST", name, config).await;
        assert_eq!(info["num_pending"], pending, "{name}");
    }
    assert_eq!(numbers(&js.fetch("TEST", "D", 1).await[0]), [1, 4, 1, 1]);
}

async fn a_sequence(cx: Cx) {
    crate::exercises!("gap_areas", "3.1");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"max_msgs": 5})).await;
    js.publish("foo", &["x"; 8]).await;
    for (name, seq, first) in [("A", 6, 6), ("B", 2, 4), ("C", 8, 8)] {
        let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": seq});
        let info = js.consumer("TEST", name, config).await;
        assert_eq!(info["delivered"]["stream_seq"], first - 1);
        assert_eq!(numbers(&js.fetch("TEST", name, 1).await[0]), [1, first, 1, 8 - first]);
    }
}

async fn only_new_messages(cx: Cx) {
    crate::exercises!("gap_areas", "3.1");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["old"; 3]).await;
    let info = js.consumer("TEST", "C", json!({"deliver_policy": "new"})).await;
    assert_eq!((&info["num_pending"], &info["delivered"]["stream_seq"]), (&json!(0), &json!(3)));
    js.publish("foo", &["new"]).await;
    assert_eq!(numbers(&js.fetch("TEST", "C", 1).await[0]), [1, 4, 1, 0]);
}

async fn evicted_messages_do_not_count(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("LIMITS", &["in.*"], json!({"max_msgs": 20})).await;
    js.consumer("LIMITS", "PULL", json!({})).await;
    js.consumer("LIMITS", "ODD", json!({"filter_subject": "in.1", "ack_wait": 60 * SECOND})).await;
    for number in 0..100 {
        js.publish(&format!("in.{}", number % 2), &["x"]).await;
        if number == 10 {
            assert_eq!(js.info("LIMITS", "ODD").await["num_pending"], 5);
        }
    }
    eventually(PATIENCE, async || js.info("LIMITS", "PULL").await["num_pending"] == 20).await;
    assert_eq!(js.info("LIMITS", "ODD").await["num_pending"], 10);
    assert_eq!(numbers(&js.fetch("LIMITS", "ODD", 1).await[0]), [1, 82, 1, 9]);
}
