//! What a publisher expects the stream to be like.

use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::cases::server::deployments::{Deployment, Topology};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire of_the_stream => ["TestJetStreamPublishExpect"],
    cluster of_a_subject => ["TestJetStreamLastSequenceBySubject", "TestJetStreamPublishExpectNoMsg"],
    cluster of_other_subjects => ["TestJetStreamLastSequenceBySubjectWithSubject"],
    cluster of_a_subject_by_many => ["TestJetStreamLastSequenceBySubjectConcurrent"],
}

fn wrong(last: u64) -> String {
    refusal("S", 400, 10071, &format!("wrong last sequence: {last}"))
}

async fn of_the_stream(cx: Cx) {
    crate::exercises!(
        "protocol",
        "header|Nats-Expected-Stream",
        "header|Nats-Expected-Last-Msg-Id"
    );
    crate::exercises!("js_errors", "400|10060", "400|10070", "400|10071");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    assert_eq!(js.publish("foo", "Nats-Expected-Stream: S\r\n", "").await, ack("S", 1));
    let other = refusal("S", 400, 10060, "expected stream does not match");
    assert_eq!(js.publish("foo", "Nats-Expected-Stream: ORDERS\r\n", "").await, other);
    for seq in ["10", "0", "x"] {
        let lines = format!("Nats-Expected-Last-Sequence: {seq}\r\n");
        assert_eq!(js.publish("foo", &lines, "").await, wrong(1), "{seq}");
    }
    assert_eq!(js.publish("foo", "Nats-Msg-Id: AAA\r\n", "").await, ack("S", 2));
    let last = "Nats-Msg-Id: ZZZ\r\nNats-Expected-Last-Msg-Id: BBB\r\n";
    let refused = refusal("S", 400, 10070, "wrong last msg ID: AAA");
    assert_eq!(js.publish("foo", last, "").await, refused);
    // Last sequence and id are known after a restart.
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.publish("foo", last, "").await, refused);
    let right = "Nats-Expected-Last-Sequence: 2\r\nNats-Expected-Last-Msg-Id: AAA\r\n";
    assert_eq!(js.publish("foo", right, "").await, ack("S", 3));
    // The last one had no id.
    let none = refusal("S", 400, 10070, "wrong last msg ID: ");
    assert_eq!(js.publish("foo", last, "").await, none);
}

async fn of_a_subject(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Expected-Last-Subject-Sequence");
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.keep_folders().await;
        for storage in ["file", "memory"] {
            let config =
                json!({"subjects": ["kv.>"], "storage": storage, "max_msgs_per_subject": 1});
            site.create("S", config).await;
            for (seq, subject) in (1..).zip(["kv.foo", "kv.bar", "kv.baz"]) {
                assert_eq!(js.publish(subject, "", "").await, ack("S", seq));
            }
            for (subject, expected, answer) in [
                ("kv.foo", 1, ack("S", 4)),
                ("kv.foo", 1, wrong(4)),
                ("kv.bar", 2, ack("S", 5)),
                ("kv.bar", 5, ack("S", 6)),
                ("kv.xxx", 5, wrong(0)),
                ("kv.xxx", 0, ack("S", 7)),
                ("kv.xxx", 0, wrong(7)),
            ] {
                let lines = format!("Nats-Expected-Last-Subject-Sequence: {expected}\r\n");
                assert_eq!(js.publish(subject, &lines, "").await, answer, "{subject} {expected}");
            }
            site.delete("S").await;
        }
    }
}

async fn of_other_subjects(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Expected-Last-Subject-Sequence-Subject");
    crate::exercises!("js_errors", "400|10193");
    for topology in [Topology::Single, Topology::R1, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.keep_folders().await;
        for storage in ["file", "memory"] {
            let config =
                json!({"subjects": ["kv.>"], "storage": storage, "max_msgs_per_subject": 1});
            site.create("S", config).await;
            let first = ["1.foo", "1.bar", "2.foo", "3.bar", "1.baz", "1.bar", "2.baz"];
            for (seq, subject) in (1..).zip(first) {
                assert_eq!(js.publish(&format!("kv.{subject}"), "", "").await, ack("S", seq));
            }
            for (subject, filter, expected, answer) in [
                ("kv.1.foo", "kv.1.*", 0, wrong(6)),
                ("kv.1.xxx", "kv.1.*", 1, wrong(6)),
                ("kv.2.bar", "kv.2.*", 1, wrong(7)),
                ("kv.1.bar", "kv.1.*", 5, wrong(6)),
                ("kv.1.bar", "kv.1.*", 6, ack("S", 8)),
                ("kv.1.baz", "kv.1.*", 2, wrong(8)),
                ("kv.1.xxx", "kv.1.*", 8, ack("S", 9)),
                ("kv.2.foo", "kv.2.*", 7, ack("S", 10)),
                ("kv.xxx", "kv.*", 0, ack("S", 11)),
                ("kv.xxx", "kv.*.*", 0, wrong(10)),
                ("kv.3.xxx", "kv.3.*", 4, ack("S", 12)),
                ("kv.3.xyz", "kv.3.*", 12, ack("S", 13)),
                ("kv.new", "kv.1.xxx", 9, ack("S", 14)),
            ] {
                let lines = format!(
                    "Nats-Expected-Last-Subject-Sequence: {expected}\r\n\
                     Nats-Expected-Last-Subject-Sequence-Subject: {filter}\r\n"
                );
                assert_eq!(js.publish(subject, &lines, "").await, answer, "{subject} {expected}");
            }
            let lines = "Nats-Expected-Last-Subject-Sequence-Subject: kv.x\r\n";
            let text = "missing sequence for expected last sequence per subject";
            assert_eq!(js.publish("kv.x", lines, "").await, refusal("S", 400, 10193, text));
            site.delete("S").await;
        }
    }
}

/// Of many who expect the same, one gets its way each time.
async fn of_a_subject_by_many(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        site.keep_folders().await;
        let mut others = Vec::new();
        let inboxes = ["_A", "_B", "_C", "_D", "_E", "_F", "_G", "_H"];
        for (inbox, server) in inboxes.into_iter().zip(site.servers().into_iter().cycle()) {
            others.push(Js::apart(server, inbox).await);
        }
        // A replicated stream names no sequence while the winner's message awaits its quorum.
        let in_flight = refusal("S", 400, 10164, "wrong last sequence");
        for storage in ["file", "memory"] {
            let config = json!({"subjects": ["kv"], "storage": storage, "max_msgs_per_subject": 1});
            site.create("S", config).await;
            for last in 0..20 {
                let lines = format!("Nats-Expected-Last-Subject-Sequence: {last}\r\n");
                let all = others.iter_mut().map(|js| js.publish("kv", &lines, ""));
                let answers = futures_util::future::join_all(all).await;
                let taken = answers.iter().filter(|answer| **answer == ack("S", last + 1)).count();
                let refused = answers
                    .iter()
                    .filter(|answer| {
                        **answer == wrong(last + 1) || site.replicas > 1 && **answer == in_flight
                    })
                    .count();
                assert_eq!((taken, refused), (1, 7), "{answers:?}");
            }
            site.delete("S").await;
        }
    }
}
