//! Batches that are stored whole or not at all.

use super::sites::{BatchSite, everywhere, keeps, kinds};
use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::cases::server::jetstream_cluster::js::with;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_batching_test.go",
    cluster whole_or_not_at_all => ["TestJetStreamAtomicBatchPublish", "TestJetStreamAtomicBatchPublishEmptyAck"],
    cluster committed_by_its_end => ["TestJetStreamAtomicBatchPublishCommitEob"],
    wire as_large_as_allowed => ["TestJetStreamAtomicBatchPublishCommitEobMaxBatchSize"],
    wire as_large_as_allowed_by_default => [],
    cluster as_many_as_allowed => ["TestJetStreamAtomicBatchPublishLimits"],
    wire as_many_as_allowed_by_default => [],
    cluster without_duplicates => ["TestJetStreamAtomicBatchPublishDedupeNotAllowed"],
    cluster without_a_last_id => ["TestJetStreamAtomicBatchPublishDenyHeaders"],
    cluster last_sequences_before_it => ["TestJetStreamAtomicBatchPublishExpectedPerSubject", "TestJetStreamAtomicBatchPublishExpectedSeq"],
    wire last_sequences_of_other_subjects => ["TestJetStreamAtomicBatchPublishExpectedLastSubjectSequence", "TestJetStreamAtomicBatchPublishExpectedLastSubjectSequenceOwnership"],
    wire of_counters => ["TestJetStreamAtomicBatchPublishCounterSingleServer"],
    cluster given_up_and_told => ["TestJetStreamAtomicBatchPublishAdvisories"],
    wire committed_in_words_of_its_own => ["TestJetStreamAtomicBatchPublishCommitUnsupported"],
    wire sequences_that_are_none => ["TestJetStreamAtomicPublishGetBatchSequence"],
}

const INCOMPLETE: (u16, u16, &str) = (400, 10176, "atomic publish batch is incomplete");

fn refused(error: (u16, u16, &str)) -> String {
    refusal("S", error.0, error.1, error.2)
}

/// The headers of a message of a batch.
fn of(batch: &str, seq: u64) -> String {
    format!("Nats-Batch-Id: {batch}\r\nNats-Batch-Sequence: {seq}\r\n")
}

fn last_of(batch: &str, seq: u64) -> String {
    of(batch, seq) + "Nats-Batch-Commit: 1\r\n"
}

fn end_of(batch: &str, seq: u64) -> String {
    of(batch, seq) + "Nats-Batch-Commit: eob\r\n"
}

fn whole(seq: u64, batch: &str, count: u64) -> String {
    format!("{{\"stream\":\"S\",\"seq\":{seq},\"batch\":\"{batch}\",\"count\":{count}}}")
}

async fn stream(js: &mut Js, config: Value) {
    let mut all = json!({"subjects": ["foo", "foo.*"], "allow_atomic": true});
    let (Value::Object(all_fields), Value::Object(more)) = (&mut all, config) else { return };
    all_fields.extend(more);
    js.create("S", all).await;
}

/// As [`stream`], at a site.
async fn stream_at(js: &mut Js, site: &BatchSite, config: Value) {
    let own = json!({"subjects": ["foo", "foo.*"], "allow_atomic": true});
    site.create(js, "S", with(own, config)).await;
}

async fn whole_or_not_at_all(cx: Cx) {
    crate::exercises!(
        "protocol",
        "header|Nats-Batch-Id",
        "header|Nats-Batch-Sequence",
        "header|Nats-Batch-Commit"
    );
    crate::exercises!("js_errors", "400|10174", "400|10175", "400|10176");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        for kind in kinds() {
            let config = |atomic: bool| {
                with(json!({"subjects": ["foo", "foo.*"], "allow_atomic": atomic}), kind.clone())
            };
            site.create(js, "S", config(false)).await;
            let disabled = refused((400, 10174, "atomic publish is disabled"));
            assert_eq!(js.publish("foo", "Nats-Batch-Id: b\r\n", "").await, disabled);
            site.update(js, "S", config(true)).await;
            let missing = (400, 10175, "atomic publish sequence is missing");
            assert_eq!(js.publish("foo", "Nats-Batch-Id: b\r\n", "").await, refused(missing));
            assert_eq!(js.publish("foo", &of("b", 2), "").await, refused(INCOMPLETE));
            assert_eq!(js.publish("foo.0", &last_of("b", 1), "0").await, whole(1, "b", 1));
            js.send("foo", "", &of("b", 1), "lost").await;
            assert_eq!(js.publish("foo", &of("b", 3), "lost").await, refused(INCOMPLETE));
            for seq in 1..=4 {
                let subject = format!("foo.{seq}");
                assert_eq!(js.publish(&subject, &of("b", seq), &seq.to_string()).await, "");
                assert_eq!(js.extent("S").await[2], 1, "nothing is seen before the commit");
            }
            assert_eq!(js.publish("foo.5", &last_of("b", 5), "5").await, whole(6, "b", 5));
            if keeps(&kind) {
                assert_eq!(js.extent("S").await, [6, 1, 6]);
                for seq in 0..=5 {
                    let stored = js.stored("S", seq + 1).await.expect("a message");
                    assert_eq!(
                        (stored.subject, stored.payload),
                        (format!("foo.{seq}"), seq.to_string())
                    );
                }
            }
            site.delete(js, "S").await;
        }
    })
    .await;
}

async fn committed_by_its_end(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        for kind in kinds() {
            stream_at(js, site, kind.clone()).await;
            assert_eq!(js.publish("foo", &end_of("b", 1), "").await, refused(INCOMPLETE));
            js.send("foo", "", &of("b", 1), "").await;
            js.send("foo", "", &of("b", 2), "").await;
            assert_eq!(js.publish("foo", &end_of("b", 3), "not stored").await, whole(2, "b", 2));
            if keeps(&kind) {
                assert_eq!(js.extent("S").await, [2, 1, 2]);
                assert_eq!(js.stored("S", 1).await.expect("a message").headers, of("b", 1));
                assert_eq!(js.stored("S", 2).await.expect("a message").headers, last_of("b", 2));
            }
            site.delete(js, "S").await;
        }
    })
    .await;
}

async fn as_large_as_allowed(cx: Cx) {
    crate::exercises!("js_errors", "400|10199");
    let config = "jetstream { store_dir: '{dir}/js', limits { batch { max_msgs: 3 } } }";
    let server = cx.server(config).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({})).await;
    for seq in 1..=3 {
        js.send("foo", "", &of("a", seq), "").await;
    }
    assert_eq!(js.publish("foo", &end_of("a", 4), "").await, whole(3, "a", 3));
    for seq in 1..=4 {
        js.send("foo", "", &of("b", seq), "").await;
    }
    let too_large = refused((400, 10199, "atomic publish batch is too large: 3"));
    assert_eq!(js.publish("foo", &end_of("b", 5), "").await, too_large);
    assert_eq!(js.publish("foo", &end_of("c", 4), "").await, refused(INCOMPLETE));
    assert_eq!(js.publish("foo", &of("c", 4), "").await, too_large);
}

async fn as_large_as_allowed_by_default(cx: Cx) {
    crate::exercises!("js_errors", "400|10199");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({})).await;
    for seq in 1..=1000 {
        js.send("foo", "", &of("a", seq), "").await;
    }
    assert_eq!(js.publish("foo", &end_of("a", 1001), "").await, whole(1000, "a", 1000));
    for seq in 1..=1000 {
        js.send("foo", "", &of("b", seq), "").await;
    }
    let too_large = refused((400, 10199, "atomic publish batch is too large: 1000"));
    assert_eq!(js.publish("foo", &last_of("b", 1001), "").await, too_large);
    assert_eq!(js.extent("S").await, [1000, 1, 1000]);
}

async fn as_many_as_allowed(cx: Cx) {
    crate::exercises!("js_errors", "400|10179", "429|10210");
    let limits = "max_inflight_per_stream: 1, max_inflight_total: 1, max_msgs: 2, timeout: 2s";
    everywhere(&cx, limits, async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site, json!({})).await;
        site.create(js, "OTHER", json!({"subjects": ["other"], "allow_atomic": true})).await;
        // The total is that of a server.
        site.lead_together(&[("S", "foo"), ("OTHER", "other")]).await;
        js.raw.send("SUB $JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.* 2\r\n").await;
        let id = "A".repeat(64);
        assert_eq!(js.publish("foo", &last_of(&id, 1), "").await, whole(1, &id, 1));
        let invalid = refused((400, 10179, "atomic publish batch ID is invalid"));
        assert_eq!(js.publish("foo", &last_of(&"A".repeat(65), 1), "").await, invalid);
        assert_eq!(js.publish("foo", &of("open", 1), "").await, "");
        let many = |stream| refusal(stream, 429, 10210, "atomic publish too many inflight");
        assert_eq!(js.publish("foo", &last_of("another", 1), "").await, many("S"));
        assert_eq!(js.publish("other", &last_of("another", 1), "").await, many("OTHER"));
        // The first one is given up when nothing comes for two seconds.
        let advisory: Value = serde_json::from_str(&js.raw.read_msg().await.payload).unwrap();
        assert_eq!((&advisory["batch"], &advisory["reason"]), (&json!("open"), &json!("timeout")));
        assert_eq!(js.publish("foo", &last_of("open", 2), "").await, refused(INCOMPLETE));
        assert_eq!(js.publish("foo", &last_of("another", 1), "").await, whole(2, "another", 1));
        js.raw.send("UNSUB 2\r\n").await;
        js.send("foo", "", &of("b", 1), "").await;
        assert_eq!(js.publish("foo", &last_of("b", 2), "").await, whole(4, "b", 2));
        for seq in 1..=2 {
            js.send("foo", "", &of("b", seq), "").await;
        }
        let too_large = refused((400, 10199, "atomic publish batch is too large: 2"));
        assert_eq!(js.publish("foo", &last_of("b", 3), "").await, too_large);
    })
    .await;
}

async fn as_many_as_allowed_by_default(cx: Cx) {
    crate::exercises!("js_errors", "429|10210");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({})).await;
    for batch in 1..=50 {
        assert_eq!(js.publish("foo", &of(&batch.to_string(), 1), "").await, "");
    }
    let many = refused((429, 10210, "atomic publish too many inflight"));
    assert_eq!(js.publish("foo", &of("51", 1), "").await, many);
    assert_eq!(js.publish("foo", &last_of("7", 2), "").await, whole(2, "7", 2));
    assert_eq!(js.publish("foo", &of("51", 1), "").await, "");
}

async fn without_duplicates(cx: Cx) {
    crate::exercises!("js_errors", "400|10201");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        for kind in kinds() {
            stream_at(js, site, kind).await;
            let id = |id: &str| format!("Nats-Msg-Id: {id}\r\n");
            assert_eq!(js.publish("foo", &id("there"), "").await, ack("S", 1));
            let twice = refused((400, 10201, "atomic publish batch contains duplicate message id"));
            assert_eq!(js.publish("foo", &(last_of("b", 1) + &id("there")), "").await, twice);
            js.send("foo", "", &(of("b", 1) + &id("new")), "").await;
            assert_eq!(js.publish("foo", &(last_of("b", 2) + &id("new")), "").await, twice);
            js.send("foo", "", &(of("b", 1) + &id("new")), "").await;
            assert_eq!(
                js.publish("foo", &(last_of("b", 2) + &id("newer")), "").await,
                whole(3, "b", 2)
            );
            site.delete(js, "S").await;
        }
    })
    .await;
}

async fn without_a_last_id(cx: Cx) {
    crate::exercises!("js_errors", "400|10177");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site, json!({})).await;
        js.send("foo", "", &(of("b", 1) + "Nats-Expected-Last-Msg-Id: a\r\n"), "").await;
        let text = "atomic publish unsupported header used: Nats-Expected-Last-Msg-Id";
        assert_eq!(js.publish("foo", &end_of("b", 2), "").await, refused((400, 10177, text)));
    })
    .await;
}

async fn last_sequences_before_it(cx: Cx) {
    crate::exercises!("js_errors", "400|10164");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site, json!({})).await;
        let expected = "Nats-Expected-Last-Subject-Sequence: 1\r\n";
        let wrong = refused((400, 10164, "wrong last sequence"));
        assert_eq!(js.publish("foo", "", "").await, ack("S", 1));
        for first in [expected, ""] {
            js.send("foo", "", &(of("b", 1) + first), "").await;
            assert_eq!(js.publish("foo", &(last_of("b", 2) + expected), "").await, wrong);
        }
        js.send("foo", "", &(of("b", 1) + expected), "").await;
        assert_eq!(js.publish("foo", &last_of("b", 2), "").await, whole(3, "b", 2));
        assert_eq!(js.stored("S", 2).await.expect("a message").headers, of("b", 1) + expected);
        assert_eq!(js.stored("S", 3).await.expect("a message").headers, last_of("b", 2));
        let of_stream = last_of("b", 1) + "Nats-Expected-Last-Sequence: 3\r\n";
        assert_eq!(js.publish("foo", &of_stream, "").await, whole(4, "b", 1));
        let wrong = refused((400, 10071, "wrong last sequence: 4"));
        assert_eq!(js.publish("foo", &of_stream, "").await, wrong);
    })
    .await;
}

async fn last_sequences_of_other_subjects(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({"subjects": ["foo.>"]})).await;
    let of_subject = |subject: &str, seq: u64| {
        format!(
            "Nats-Expected-Last-Subject-Sequence: {seq}\r\n\
             Nats-Expected-Last-Subject-Sequence-Subject: {subject}\r\n"
        )
    };
    assert_eq!(js.publish("foo.a.x", "", "").await, ack("S", 1));
    assert_eq!(js.publish("foo.b.x", "", "").await, ack("S", 2));
    let first = of("b", 1) + "Nats-Expected-Last-Sequence: 2\r\n" + &of_subject("foo.a.x", 1);
    assert_eq!(js.publish("foo.a.x", &first, "").await, "");
    let last = last_of("b", 2) + &of_subject("foo.b.x", 2);
    assert_eq!(js.publish("foo.b.x", &last, "").await, whole(4, "b", 2));
    // Also by wildcards, and for subjects that have no message.
    js.send("foo.b.x", "", &(of("b", 1) + &of_subject("foo.b.*", 4)), "").await;
    js.send("foo.a.x", "", &(of("b", 2) + &of_subject("foo.a.*", 3)), "").await;
    let last = last_of("b", 3) + &of_subject("foo.c.*", 0);
    assert_eq!(js.publish("foo.c.x", &last, "").await, whole(7, "b", 3));
    // Long subjects that differ in length, so that one read over the bytes of another shows.
    js.create("M", json!({"subjects": ["m.>"], "allow_atomic": true, "storage": "memory"})).await;
    let long =
        [("a", 30), ("b", 57), ("c", 57), ("d", 56)].map(|(letter, size)| letter.repeat(size));
    for seq in 1..=19 {
        let at = [18, 19, 11].iter().position(|own| *own == seq);
        let token = at.map_or(seq.to_string(), |at| long[at].clone());
        assert_eq!(js.publish(&format!("m.{token}.x"), "", "").await, ack("M", seq));
    }
    let mut answer = String::new();
    for ((seq, token), last) in (1..).zip(&long).zip([18, 19, 11, 0]) {
        let own = if seq == 4 { last_of("b", seq) } else { of("b", seq) };
        let lines = of_subject(&format!("m.{token}.*"), last) + &own;
        answer = js.publish(&format!("m.{token}.x"), &lines, "").await;
    }
    assert_eq!(answer, r#"{"stream":"M","seq":23,"batch":"b","count":4}"#);
}

async fn of_counters(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for storage in ["file", "memory"] {
        stream(&mut js, json!({"storage": storage, "allow_msg_counter": true})).await;
        js.send("foo", "", &(of("b", 1) + "Nats-Incr: 1\r\n"), "").await;
        let last = last_of("b", 2) + "Nats-Incr: 2\r\n";
        assert_eq!(js.publish("foo", &last, "").await, whole(2, "b", 2));
        let next = js.publish("foo", "Nats-Incr: 5\r\n", "").await;
        assert_eq!(next, r#"{"stream":"S","seq":3,"val":"8"}"#);
        for (seq, value) in [(1, 1), (2, 3), (3, 8)] {
            let stored = js.stored("S", seq).await.expect("a message");
            assert_eq!(stored.payload, format!("{{\"val\":\"{value}\"}}"));
        }
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn given_up_and_told(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.<stream>");
    everywhere(&cx, "timeout: 2s", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site, json!({})).await;
        js.raw.send("SUB $JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.* 2\r\n").await;
        let told = async |js: &mut Js, reason: &str| {
            let advisory = js.raw.read_msg().await;
            assert_eq!(advisory.subject, "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.S");
            let advisory: Value = serde_json::from_str(&advisory.payload).unwrap();
            assert_eq!(advisory["type"], "io.nats.jetstream.advisory.v1.stream_batch_abandoned");
            assert_eq!(advisory["id"].as_str().map(str::len), Some(22));
            assert!(advisory["timestamp"].is_string());
            let [stream, batch, why] = ["stream", "batch", "reason"].map(|field| &advisory[field]);
            assert_eq!([stream, batch, why], ["S", "b", reason]);
        };
        js.send("foo", "", &of("b", 1), "").await;
        js.send("foo", "", &of("b", 3), "").await;
        told(js, "incomplete").await;
        for seq in 1..=1001 {
            js.send("foo", "", &of("b", seq), "").await;
        }
        told(js, "large").await;
        let too_large = refused((400, 10199, "atomic publish batch is too large: 1000"));
        assert_eq!(js.publish("foo", &last_of("b", 1002), "").await, too_large);
        js.send("foo", "", &of("b", 1), "").await;
        told(js, "timeout").await;
        js.send("foo", "", &(of("b", 1) + "Nats-Required-Api-Level: 999999\r\n"), "").await;
        told(js, "unsupported").await;
        js.raw.expect_nothing(Duration::from_millis(50)).await;
        js.raw.send("UNSUB 2\r\n").await;
    })
    .await;
}

async fn committed_in_words_of_its_own(cx: Cx) {
    crate::exercises!("js_errors", "400|10200", "412|10185");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({"storage": "memory"})).await;
    let invalid = refused((400, 10200, "atomic publish batch commit is invalid"));
    for word in ["", "unsupported", "0"] {
        assert_eq!(js.publish("foo", &of("b", 1), "").await, "");
        let commit = of("b", 2) + &format!("Nats-Batch-Commit: {word}\r\n");
        assert_eq!(js.publish("foo", &commit, "").await, invalid, "{word:?}");
        assert_eq!(js.publish("foo", &last_of("b", 2), "").await, refused(INCOMPLETE));
    }
    let level = |level: &str| last_of("b", 1) + &format!("Nats-Required-Api-Level: {level}\r\n");
    let newer = refused((412, 10185, "JetStream minimum api level required"));
    for wrong in ["9223372036854775807", "x"] {
        assert_eq!(js.publish("foo", &level(wrong), "").await, newer);
    }
    assert_eq!(js.publish("foo", &level("0"), "").await, whole(1, "b", 1));
    assert_eq!(js.stored("S", 1).await.expect("a message").headers, last_of("b", 1));
}

async fn sequences_that_are_none(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js, json!({})).await;
    let missing = refused((400, 10175, "atomic publish sequence is missing"));
    for seq in ["", "abc", "-1", "18446744073709551616"] {
        let lines = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n");
        assert_eq!(js.publish("foo", &lines, "").await, missing, "{seq:?}");
    }
    assert_eq!(js.publish("foo", &of("b", 42), "").await, refused(INCOMPLETE));
}
