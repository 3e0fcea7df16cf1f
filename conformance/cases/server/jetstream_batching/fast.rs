//! Fast batches: who publishes one hears now and then how far it is.

use super::sites::{BatchSite, everywhere, keeps, kinds};
use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::cases::server::jetstream_cluster::js::with;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_batching_test.go",
    cluster from_first_to_last => ["TestJetStreamFastBatchPublish"],
    cluster with_messages_missing => ["TestJetStreamFastBatchPublishGapDetection", "TestJetStreamFastBatchPublishGapOkBackwardSeq"],
    cluster up_to_the_highest_sequence => ["TestJetStreamFastBatchPublishMaxUint64SequenceRejected"],
    cluster told_as_often_as_wanted => ["TestJetStreamFastBatchPublishFlowControl"],
    wire side_by_side => ["TestJetStreamFastBatchInitAckMessages"],
    cluster with_duplicates => ["TestJetStreamFastBatchPublishDuplicates", "TestJetStreamFastBatchPublishDuplicatesEobCommit"],
    cluster with_faults => ["TestJetStreamFastBatchPublishHeaderCheckError", "TestJetStreamFastBatchPublishHeaderCheckErrorOnCommit"],
    wire duplicates_and_faults => ["TestJetStreamFastBatchSequentialDuplicateAndErrorPubAck"],
    wire asked_how_far_it_is => ["TestJetStreamFastBatchPublishPing"],
    cluster as_many_as_allowed => ["TestJetStreamFastBatchPublishLimits"],
}

const START: u8 = 0;
const APPEND: u8 = 1;
const COMMIT: u8 = 2;
const END: u8 = 3;
const PING: u8 = 4;

/// A batch as its client knows it.
struct Batch {
    id: String,
    flow: u32,
    gaps: &'static str,
    /// An answer may wait for replicas, and then comes on the reply subject of an earlier message.
    replicated: bool,
}

impl Batch {
    fn new(id: &str, flow: u32, gaps: &'static str) -> Self {
        Self { id: id.to_owned(), flow, gaps, replicated: false }
    }

    fn at(site: &BatchSite, id: &str, flow: u32, gaps: &'static str) -> Self {
        Self { replicated: site.replicas > 1, ..Self::new(id, flow, gaps) }
    }

    fn reply(&self, seq: u64, operation: u8) -> String {
        let Self { id, flow, gaps, .. } = self;
        format!("_R.x.{id}.{flow}.{gaps}.{seq}.{operation}.$FI")
    }

    async fn send(&self, js: &mut Js, seq: u64, operation: u8, lines: &str) {
        js.send("foo", &self.reply(seq, operation), lines, "").await;
    }

    /// Sends something that is answered as often as this, each time on its own reply subject.
    async fn expect(&self, js: &mut Js, seq: u64, operation: u8, lines: &str, answers: &[String]) {
        self.send(js, seq, operation, lines).await;
        for answer in answers {
            let got = js.raw.read_msg().await;
            assert_eq!(got.payload, *answer);
            assert!(self.replicated || got.subject == self.reply(seq, operation), "{got:?}");
        }
    }

    fn whole(&self, seq: u64, count: u64) -> String {
        let id = &self.id;
        format!("{{\"stream\":\"S\",\"seq\":{seq},\"batch\":\"{id}\",\"count\":{count}}}")
    }
}

fn flow(seq: u64, msgs: u32) -> String {
    format!("{{\"type\":\"ack\",\"seq\":{seq},\"msgs\":{msgs}}}")
}

fn gap(last_seq: u64, seq: u64) -> String {
    format!("{{\"type\":\"gap\",\"last_seq\":{last_seq},\"seq\":{seq}}}")
}

fn wrong_last_sequence(seq: u64, last: u64) -> String {
    format!(
        "{{\"type\":\"err\",\"seq\":{seq},\"error\":{{\"code\":400,\"err_code\":10071,\
         \"description\":\"wrong last sequence: {last}\"}}}}"
    )
}

fn refused(code: u16, err_code: u16, text: &str) -> String {
    refusal("S", code, err_code, text)
}

async fn stream(js: &mut Js) {
    js.create("S", json!({"subjects": ["foo"], "allow_batched": true})).await;
}

async fn stream_at(js: &mut Js, site: &BatchSite) {
    site.create(js, "S", json!({"subjects": ["foo"], "allow_batched": true})).await;
}

async fn from_first_to_last(cx: Cx) {
    crate::exercises!("js_errors", "400|10205", "400|10206", "400|10207", "400|10208");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        let b = Batch::at(site, "b", 0, "fail");
        for kind in kinds() {
            let config = |batched: bool| {
                with(json!({"subjects": ["foo", "foo.*"], "allow_batched": batched}), kind.clone())
            };
            site.create(js, "S", config(false)).await;
            let disabled = refused(400, 10205, "batch publish is disabled");
            b.expect(js, 0, START, "", &[disabled]).await;
            site.update(js, "S", config(true)).await;
            let pattern = refused(400, 10206, "batch publish pattern is invalid");
            for (seq, operation) in [(0, START), (1, END), (2, START), (1, APPEND), (1, 5)] {
                b.expect(js, seq, operation, "", std::slice::from_ref(&pattern)).await;
            }
            let long = Batch::at(site, &"A".repeat(65), 0, "fail");
            let invalid = refused(400, 10207, "batch publish ID is invalid");
            long.expect(js, 1, START, "", &[invalid]).await;
            let unknown = refused(400, 10208, "batch publish ID unknown");
            b.expect(js, 2, APPEND, "", &[unknown]).await;
            let sent =
                [(1, COMMIT), (1, START), (2, APPEND), (3, APPEND), (4, APPEND), (5, COMMIT)];
            for (n, (seq, operation)) in sent.into_iter().enumerate() {
                js.send(&format!("foo.{n}"), &b.reply(seq, operation), "", &n.to_string()).await;
                let answer = match n {
                    0 => b.whole(1, 1),
                    1 => flow(0, 10),
                    5 => b.whole(6, 5),
                    _ => continue,
                };
                assert_eq!(js.answer_to(&b.reply(seq, operation)).await.payload, answer);
            }
            if keeps(&kind) {
                assert_eq!(js.extent("S").await, [6, 1, 6]);
                for n in 0..=5 {
                    let stored = js.stored("S", n + 1).await.expect("a message");
                    assert_eq!(
                        (stored.subject, stored.payload),
                        (format!("foo.{n}"), n.to_string())
                    );
                }
            }
            site.delete(js, "S").await;
        }
    })
    .await;
}

async fn with_messages_missing(cx: Cx) {
    crate::exercises!("js_errors", "400|10208");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site).await;
        // What came before the gap is stored and acknowledged, what comes later is not known.
        let b = Batch::at(site, "b", 0, "fail");
        b.expect(js, 1, START, "", &[flow(0, 10)]).await;
        b.expect(js, 3, APPEND, "", &[gap(2, 3), b.whole(1, 1)]).await;
        let unknown = refused(400, 10208, "batch publish ID unknown");
        b.expect(js, 4, APPEND, "", &[unknown]).await;
        // The last acknowledgement counts sequences, not messages.
        let b = Batch::at(site, "b", 0, "ok");
        b.expect(js, 1, START, "", &[flow(0, 10)]).await;
        b.expect(js, 3, APPEND, "", &[gap(2, 3)]).await;
        b.send(js, 4, APPEND, "").await;
        b.expect(js, 6, APPEND, "", &[gap(5, 6)]).await;
        b.expect(js, 7, END, "", &[b.whole(5, 6)]).await;
        // What comes too late ends it.
        b.expect(js, 1, START, "", &[flow(0, 10)]).await;
        b.expect(js, 5, APPEND, "", &[gap(2, 5)]).await;
        b.expect(js, 3, APPEND, "", &[gap(6, 3), b.whole(7, 5)]).await;
        js.raw.expect_nothing(Duration::from_millis(50)).await;
        let pattern = refused(400, 10206, "batch publish pattern is invalid");
        Batch::at(site, "b", 0, "unknown").expect(js, 1, START, "", &[pattern]).await;
        assert_eq!(js.extent("S").await, [7, 1, 7]);
    })
    .await;
}

async fn up_to_the_highest_sequence(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site).await;
        let b = Batch::at(site, "b", 1, "ok");
        b.expect(js, 1, START, "", &[flow(0, 1), flow(1, 1)]).await;
        let last = u64::MAX - 1;
        b.expect(js, last, APPEND, "", &[gap(2, last), flow(last, 1)]).await;
        let pattern = refused(400, 10206, "batch publish pattern is invalid");
        for operation in [COMMIT, END] {
            b.expect(js, u64::MAX, operation, "", std::slice::from_ref(&pattern)).await;
        }
    })
    .await;
}

async fn told_as_often_as_wanted(cx: Cx) {
    everywhere(&cx, "timeout: 1500ms", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site).await;
        let b = Batch::at(site, "b", 2, "fail");
        b.expect(js, 1, START, "", &[flow(0, 2)]).await;
        for seq in 2..=5 {
            // Longer than a batch may be silent, all together: each message lets it live on.
            js.raw.expect_nothing(Duration::from_millis(450)).await;
            match seq {
                5 => b.expect(js, 5, COMMIT, "", &[b.whole(5, 5)]).await,
                2 | 4 => b.expect(js, seq, APPEND, "", &[flow(seq, 2)]).await,
                _ => b.send(js, seq, APPEND, "").await,
            }
        }
    })
    .await;
}

async fn side_by_side(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js).await;
    let [a, b] = ["a", "b"].map(|id| Batch::new(id, 1000, "fail"));
    a.expect(&mut js, 1, START, "", &[flow(0, 500)]).await;
    // The second one begins with a flow window of 1, and hears less and less.
    b.expect(&mut js, 1, START, "", &[flow(0, 1), flow(1, 2)]).await;
    b.send(&mut js, 2, APPEND, "").await;
    b.expect(&mut js, 3, APPEND, "", &[flow(3, 4)]).await;
    a.expect(&mut js, 2, COMMIT, "", &[a.whole(5, 2)]).await;
    b.expect(&mut js, 4, COMMIT, "", &[b.whole(6, 4)]).await;
    Batch::new("c", 50, "fail").expect(&mut js, 1, START, "", &[flow(0, 50)]).await;
    Batch::new("d", 50, "fail").expect(&mut js, 1, START, "", &[flow(0, 1), flow(1, 2)]).await;
}

async fn with_duplicates(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site).await;
        let id = "Nats-Msg-Id: a\r\n";
        assert_eq!(js.publish("foo", id, "").await, ack("S", 1));
        let b = Batch::at(site, "b", 3, "fail");
        let twice = r#"{"stream":"S","seq":1,"duplicate": true,"batch":"b","count":1}"#;
        b.expect(js, 1, COMMIT, id, &[twice.to_owned()]).await;
        b.expect(js, 1, START, id, &[flow(0, 3)]).await;
        b.send(js, 2, APPEND, id).await;
        b.expect(js, 3, APPEND, id, &[flow(3, 3)]).await;
        b.send(js, 4, APPEND, id).await;
        b.expect(js, 5, COMMIT, id, &[b.whole(0, 5)]).await;
        b.expect(js, 1, START, "", &[flow(0, 3)]).await;
        b.send(js, 2, APPEND, id).await;
        b.expect(js, 3, END, "", &[b.whole(2, 2)]).await;
        // The first of the two may still be on its way to the replicas.
        b.expect(js, 1, START, "Nats-Msg-Id: b\r\n", &[flow(0, 3)]).await;
        b.send(js, 2, APPEND, "Nats-Msg-Id: b\r\n").await;
        b.expect(js, 3, END, "", &[b.whole(3, 2)]).await;
        assert_eq!(js.extent("S").await, [3, 1, 3]);
    })
    .await;
}

async fn with_faults(cx: Cx) {
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        let wrong = "Nats-Expected-Last-Sequence: 100\r\n";
        for gaps in ["fail", "ok"] {
            stream_at(js, site).await;
            let b = Batch::at(site, "b", 0, gaps);
            b.expect(js, 1, START, "", &[flow(0, 10)]).await;
            let error = wrong_last_sequence(2, 1);
            if gaps == "fail" {
                b.expect(js, 2, APPEND, wrong, &[error, b.whole(1, 1)]).await;
            } else {
                b.expect(js, 2, APPEND, wrong, &[error]).await;
                b.expect(js, 3, END, "", &[b.whole(1, 2)]).await;
            }
            b.expect(js, 1, START, "", &[flow(0, 10)]).await;
            let error = wrong_last_sequence(2, 2);
            b.expect(js, 2, COMMIT, wrong, &[error, b.whole(2, 1)]).await;
            if gaps == "ok" {
                b.expect(js, 1, START, "", &[flow(0, 10)]).await;
                let answers = [gap(2, 3), wrong_last_sequence(3, 3), b.whole(3, 2)];
                b.expect(js, 3, COMMIT, wrong, &answers).await;
            } else {
                // As any other message, when it is the first.
                let plain = refused(400, 10071, "wrong last sequence: 2");
                b.expect(js, 1, COMMIT, wrong, &[plain]).await;
            }
            site.delete(js, "S").await;
        }
    })
    .await;
}

async fn duplicates_and_faults(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js).await;
    assert_eq!(js.publish("foo", "Nats-Msg-Id: a\r\n", "").await, ack("S", 1));
    let b = Batch::new("b", 2, "fail");
    b.expect(&mut js, 1, START, "Nats-Msg-Id: a\r\n", &[flow(0, 2)]).await;
    let answers = [wrong_last_sequence(2, 1), b.whole(0, 1)];
    b.expect(&mut js, 2, APPEND, "Nats-Expected-Last-Sequence: 100\r\n", &answers).await;
}

async fn asked_how_far_it_is(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    stream(&mut js).await;
    let b = Batch::new("b", 2, "ok");
    b.expect(&mut js, 1, START, "", &[flow(0, 2)]).await;
    b.expect(&mut js, 2, APPEND, "", &[flow(2, 2)]).await;
    b.expect(&mut js, 2, PING, "", &[flow(2, 2)]).await;
    b.expect(&mut js, 3, PING, "", &[gap(3, 4), flow(2, 2)]).await;
    b.expect(&mut js, 4, APPEND, "", &[flow(4, 2)]).await;
    b.expect(&mut js, 100, PING, "", &[gap(5, 101), flow(100, 2)]).await;
    b.expect(&mut js, 101, END, "", &[b.whole(3, 100)]).await;
    let b = Batch::new("b", 2, "fail");
    b.expect(&mut js, 1, START, "", &[flow(0, 2)]).await;
    b.expect(&mut js, 2, PING, "", &[gap(2, 3), b.whole(4, 1)]).await;
}

async fn as_many_as_allowed(cx: Cx) {
    crate::exercises!("js_errors", "429|10211");
    let limits = "max_inflight_per_stream: 1, max_inflight_total: 1, timeout: 2s";
    everywhere(&cx, limits, async |js: &mut Js, site: &BatchSite| {
        stream_at(js, site).await;
        site.create(js, "OTHER", json!({"subjects": ["other"], "allow_batched": true})).await;
        // The total is that of a server.
        site.lead_together(&[("S", "foo"), ("OTHER", "other")]).await;
        let long = Batch::at(site, &"A".repeat(64), 0, "fail");
        long.expect(js, 1, COMMIT, "", &[long.whole(1, 1)]).await;
        let [a, b] = ["a", "b"].map(|id| Batch::at(site, id, 0, "fail"));
        a.expect(js, 1, START, "", &[flow(0, 10)]).await;
        let many = |stream| refusal(stream, 429, 10211, "batch publish too many inflight");
        b.expect(js, 1, COMMIT, "", &[many("S")]).await;
        js.send("other", &b.reply(1, COMMIT), "", "").await;
        assert_eq!(js.answer_to(&b.reply(1, COMMIT)).await.payload, many("OTHER"));
        // The first one is given up after a while, and makes room.
        crate::kit::eventually(crate::kit::PATIENCE, async || {
            js.send("foo", &b.reply(1, COMMIT), "", "").await;
            js.answer_to(&b.reply(1, COMMIT)).await.payload == b.whole(3, 1)
        })
        .await;
        let unknown = refused(400, 10208, "batch publish ID unknown");
        a.expect(js, 2, COMMIT, "", &[unknown]).await;
    })
    .await;
}
