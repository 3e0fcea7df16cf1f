//! What each message of a batch is checked for: it sees those before it.

use super::sites::{BatchSite, everywhere};
use crate::Cx;
use crate::cases::js::{Js, ack, refusal};
use crate::cases::server::jetstream_cluster::js::with;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_batching_test.go",
    cluster of_every_message => ["TestJetStreamAtomicBatchPublishStageAndCommit"],
    cluster a_refused_batch_leaves_nothing => ["TestJetStreamAtomicBatchPublishHighLevelRollback"],
    cluster counters_without_sources => ["TestJetStreamCounterNullSourcesHeaderDoesNotPanic"],
}

/// A message: its subject, its headers beside those of the batch, its payload.
type Message = (&'static str, &'static str, &'static str);

/// Publishes a batch; what its commit is answered.
async fn publish(js: &mut Js, messages: &[Message]) -> Value {
    let mut answer = String::new();
    for (seq, (subject, lines, payload)) in (1..).zip(messages) {
        let commit = if seq == messages.len() { "Nats-Batch-Commit: 1\r\n" } else { "" };
        let of = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n{commit}{lines}");
        answer = js.publish(subject, &of, payload).await;
        assert_eq!(answer.is_empty(), commit.is_empty(), "{answer}");
    }
    serde_json::from_str(&answer).expect("an answer")
}

const AT: &str = "Nats-Schedule: @at 1970-01-01T00:00:00Z\r\n";

/// What is tried, the stream's configuration, its messages, and the error that they get.
type Tried<'a> = (&'a str, &'a Value, &'a [Message], Option<(u64, &'a str)>);

async fn of_every_message(cx: Cx) {
    crate::exercises!("js_errors", "400|10188", "400|10189", "400|10190", "400|10191", "400|10192");
    crate::exercises!("js_errors", "400|10212", "400|10223", "500|10111");
    let schedules = json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true});
    let with_ttl =
        json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true, "allow_msg_ttl": true});
    let rollup = json!({"allow_rollup_hdrs": true});
    let full = json!({"discard": "new", "max_msgs": 2});
    let small = json!({"discard": "new", "max_bytes": 80});
    let one_each =
        json!({"discard": "new", "discard_new_per_subject": true, "max_msgs_per_subject": 1});
    let renamed =
        with(one_each.clone(), json!({"subject_transform": {"src": "foo", "dest": "bar"}}));
    let scheduled = |lines: &'static str| -> &'static str { format!("{AT}{lines}").leak() };
    let to_baz = scheduled("Nats-Schedule-Target: baz\r\n");
    let ends_foo = "Nats-Schedule-Next: purge\r\nNats-Scheduler: foo\r\n";
    let last_seq =
        |seq: u64| -> &'static str { format!("Nats-Expected-Last-Sequence: {seq}\r\n").leak() };
    let no_foo = "Nats-Expected-Last-Subject-Sequence: 0\r\n";
    let no_baz = "Nats-Expected-Last-Subject-Sequence: 0\r\n\
        Nats-Expected-Last-Subject-Sequence-Subject: baz\r\n";
    let rolls = |what: &str| -> &'static str { format!("Nats-Rollup: {what}\r\n").leak() };
    let plain = json!({});
    let cases: &[Tried<'_>] = &[
        (
            "distinct ids",
            &plain,
            &[("foo", "Nats-Msg-Id: a\r\n", ""), ("bar", "Nats-Msg-Id: b\r\n", "")],
            None,
        ),
        (
            "one id twice",
            &plain,
            &[("foo", "Nats-Msg-Id: a\r\n", ""), ("foo", "Nats-Msg-Id: a\r\n", "")],
            Some((10201, "")),
        ),
        (
            "no schedules",
            &plain,
            &[("foo", AT, "")],
            Some((10188, "message schedules is disabled")),
        ),
        (
            "no schedules, bad one",
            &plain,
            &[("foo", "Nats-Schedule: x\r\n", "")],
            Some((10188, "")),
        ),
        (
            "ttl disabled",
            &schedules,
            &[("foo", scheduled("Nats-Schedule-TTL: 1s\r\n"), "")],
            Some((10166, "per-message TTL is disabled")),
        ),
        (
            "ttl invalid",
            &with_ttl,
            &[("foo", scheduled("Nats-Schedule-TTL: x\r\n"), "")],
            Some((10191, "")),
        ),
        (
            "rollup of what it makes",
            &schedules,
            &[("foo", scheduled("Nats-Schedule-Rollup: all\r\n"), "")],
            Some((10192, "")),
        ),
        ("pattern", &schedules, &[("foo", "Nats-Schedule: invalid\r\n", "")], Some((10189, ""))),
        (
            "time zone",
            &schedules,
            &[("foo", "Nats-Schedule: 0 * * * * *\r\nNats-Schedule-Time-Zone: Not/A/Zone\r\n", "")],
            Some((10223, "")),
        ),
        (
            "no time zone",
            &schedules,
            &[("foo", "Nats-Schedule: 0 * * * * *\r\nNats-Schedule-Time-Zone: \r\n", "")],
            Some((10223, "")),
        ),
        (
            "target elsewhere",
            &schedules,
            &[("foo", scheduled("Nats-Schedule-Target: not.here\r\n"), "")],
            Some((10190, "")),
        ),
        (
            "target with wildcards",
            &schedules,
            &[("foo", scheduled("Nats-Schedule-Target: foo.*\r\n"), "")],
            Some((10190, "")),
        ),
        (
            "target is itself",
            &schedules,
            &[("foo", scheduled("Nats-Schedule-Target: foo\r\n"), "")],
            Some((10190, "")),
        ),
        ("two schedules", &schedules, &[("foo", to_baz, ""), ("bar", to_baz, "")], None),
        (
            "a schedule that rolls up",
            &schedules,
            &[
                ("foo", to_baz, ""),
                ("bar", scheduled("Nats-Schedule-Target: baz\r\nNats-Rollup: sub\r\n"), ""),
            ],
            None,
        ),
        (
            "ends what is none",
            &schedules,
            &[("foo", "", ""), ("bar", ends_foo, "")],
            Some((10212, "")),
        ),
        ("ends a schedule", &schedules, &[("foo", to_baz, ""), ("bar", ends_foo, "")], None),
        (
            "ends what is none any more",
            &schedules,
            &[("foo", to_baz, ""), ("foo", "", ""), ("bar", ends_foo, "")],
            Some((10212, "")),
        ),
        ("room for two", &full, &[("foo", "", ""), ("foo", "", "")], None),
        (
            "no room for three",
            &full,
            &[("foo", "", ""), ("foo", "", ""), ("foo", "", "")],
            Some((10077, "maximum messages exceeded")),
        ),
        (
            "too many bytes",
            &small,
            &[("foo", "", "0123456789"), ("bar", "", "0123456789")],
            Some((10077, "maximum bytes exceeded")),
        ),
        ("one of each subject", &one_each, &[("foo", "", ""), ("bar", "", "")], None),
        (
            "two of a subject",
            &one_each,
            &[("foo", "", ""), ("foo", "", "")],
            Some((10077, "maximum messages per subject exceeded")),
        ),
        (
            "two that become one subject",
            &renamed,
            &[("foo", "", ""), ("bar", "", "")],
            Some((10077, "maximum messages per subject exceeded")),
        ),
        ("last sequence first", &plain, &[("foo", last_seq(0), ""), ("bar", "", "")], None),
        (
            "last sequence later",
            &plain,
            &[("foo", "", ""), ("bar", last_seq(1), "")],
            Some((10164, "wrong last sequence")),
        ),
        (
            "last sequence before it",
            &plain,
            &[("foo", last_seq(0), ""), ("bar", last_seq(0), "")],
            Some((10071, "wrong last sequence: 1")),
        ),
        (
            "last sequence wrong",
            &plain,
            &[("foo", last_seq(1), "")],
            Some((10071, "wrong last sequence: 0")),
        ),
        ("last of each subject", &plain, &[("foo", no_foo, ""), ("bar", no_foo, "")], None),
        (
            "last of a subject twice",
            &plain,
            &[("foo", no_foo, ""), ("foo", no_foo, "")],
            Some((10164, "")),
        ),
        (
            "last of a subject within the batch",
            &plain,
            &[("foo", no_foo, ""), ("foo", "Nats-Expected-Last-Subject-Sequence: 1\r\n", "")],
            Some((10164, "")),
        ),
        ("last of another, twice", &plain, &[("foo", no_baz, ""), ("bar", no_baz, "")], None),
        ("last of one it has", &plain, &[("baz", "", ""), ("bar", no_baz, "")], Some((10164, ""))),
        (
            "rollup disabled",
            &plain,
            &[("foo", rolls("sub"), "")],
            Some((10111, "rollup not permitted")),
        ),
        (
            "rollup of what",
            &rollup,
            &[("foo", rolls("x"), "")],
            Some((10111, "rollup value invalid: \"x\"")),
        ),
        ("rollup of all first", &rollup, &[("foo", rolls("all"), ""), ("bar", "", "")], None),
        (
            "rollup of all later",
            &rollup,
            &[("foo", "", ""), ("bar", rolls("all"), "")],
            Some((10111, "batch rollup all invalid")),
        ),
        (
            "rollup of subjects",
            &rollup,
            &[("foo", rolls("sub"), ""), ("bar", rolls("sub"), "")],
            None,
        ),
        (
            "rollup of a subject twice",
            &rollup,
            &[("foo", rolls("sub"), ""), ("foo", rolls("sub"), "")],
            Some((10111, "batch rollup sub invalid")),
        ),
    ];
    let own = json!({"subjects": ["foo", "bar", "baz"], "allow_atomic": true, "storage": "memory"});
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        for (what, config, batch, error) in cases {
            site.create(js, "S", with(own.clone(), (*config).clone())).await;
            let answer = publish(js, batch).await;
            match error {
                None => assert_eq!(answer["count"], batch.len(), "{what}: {answer}"),
                Some((err_code, text)) => {
                    assert_eq!(answer["error"]["err_code"], *err_code, "{what}: {answer}");
                    let description = answer["error"]["description"].as_str().expect("a text");
                    assert!(text.is_empty() || description == *text, "{what}: {description}");
                    assert_eq!(js.extent("S").await[2], 0, "{what}");
                }
            }
            site.delete(js, "S").await;
        }
        // What the stream has already counts, too.
        site.create(js, "S", with(own.clone(), one_each.clone())).await;
        assert_eq!(js.publish("foo", "", "").await, ack("S", 1));
        let answer = publish(js, &[("foo", "", "")]).await;
        assert_eq!(answer["error"]["description"], "maximum messages per subject exceeded");
    })
    .await;
}

async fn a_refused_batch_leaves_nothing(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        site.create(
            js,
            "S",
            json!({"subjects": ["foo"], "allow_atomic": true, "allow_msg_counter": true}),
        )
        .await;
        let incr = "Nats-Incr: 1\r\nNats-Msg-Id: a\r\n";
        // The second one has no increment: neither id nor counter of the first one stay.
        let answer = publish(js, &[("foo", incr, ""), ("foo", "", "")]).await;
        assert_eq!(answer["error"]["err_code"], 10169);
        let answer = publish(js, &[("foo", incr, ""), ("foo", "Nats-Incr: 2\r\n", "")]).await;
        assert_eq!((&answer["seq"], &answer["count"]), (&json!(2), &json!(2)));
        assert_eq!(js.stored("S", 2).await.expect("a message").payload, r#"{"val":"3"}"#);
        // Nor does a single message that is refused leave its id or its expectation.
        site.create(
            js,
            "ONE",
            json!({"subjects": ["one"], "retention": "interest", "max_msgs": 1}),
        )
        .await;
        let lines = |last: u64| {
            format!("Nats-Msg-Id: a\r\nNats-Expected-Last-Subject-Sequence: {last}\r\n")
        };
        let wrong = refusal("ONE", 400, 10071, "wrong last sequence: 0");
        assert_eq!(js.publish("one", &lines(1), "").await, wrong);
        assert_eq!(js.publish("one", &lines(0), "").await, ack("ONE", 1));
    })
    .await;
}

async fn counters_without_sources(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        let counter = |subject: &str| {
json!({"subjects": [subject], "allow_msg_counter": true, "storage": "memory"})
};
        site.create(js, "O1", counter("far.*")).await;
        js.publish("far.1", "Nats-Incr: 5\r\n", "").await;
        site.create(js, "S", counter("foo")).await;
        let lines = "Nats-Incr: 1\r\nNats-Counter-Sources: {\"O1\":null}\r\n";
        for (seq, value) in [(1, 1), (2, 2)] {
            let expected = format!("{{\"stream\":\"S\",\"seq\":{seq},\"val\":\"{value}\"}}");
            assert_eq!(js.publish("foo", lines, "").await, expected);
            assert_eq!(js.stored("S", seq).await.expect("a message").headers, lines);
        }
        // The first count of that source takes the place of the null.
        let source = json!({"name": "O1", "subject_transforms": [{"src": "far.*", "dest": "foo"}]});
        site.update(js, "S", with(counter("foo"), json!({"sources": [source]}))).await;
        eventually(3 * PATIENCE, async || js.extent("S").await == [3, 1, 3]).await;
        let sum = js.stored("S", 3).await.expect("a message");
        assert_eq!(sum.payload, r#"{"val":"7"}"#);
        assert!(sum.headers.contains(r#"Nats-Counter-Sources: {"O1":{"far.1":"5"}}"#), "{sum:?}");
    })
    .await;
}
