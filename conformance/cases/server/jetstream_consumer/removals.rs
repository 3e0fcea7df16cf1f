//! Messages that are deleted or purged while consumers are at work.

use super::client::{MS, SECOND, numbers, start, status};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire a_deleted_message_frees_its_place => ["TestJetStreamConsumerStuckMaxAckPendingAfterMsgDelete", "TestJetStreamConsumerMessageDeletedDuringRedelivery"],
    wire only_consumers_of_its_subject_lose_it => ["TestJetStreamConsumerDontDecrementPendingCountOnSkippedMsg", "TestJetStreamConsumerCheckNumPending"],
    wire a_purge_takes_what_was_to_come => ["TestJetStreamConsumerPurge"],
    wire a_purge_of_one_subject => [],
    wire whom_a_purge_concerns => ["TestJetStreamConsumerIsEqualOrSubsetMatch"],
    wire pending_messages_expire => ["TestJetStreamConsumerAckFloorWithExpired"],
    wire a_reset_where_a_time_is_the_beginning => ["TestJetStreamConsumerResetToSequenceConstraintOnStartTime"],
    wire a_reset => ["TestJetStreamConsumerResetToSequence", "TestJetStreamConsumerResetToSequenceConstraintOnStartSeq"],
    better one_for_all_after_a_purge => "ack-all-purge",
    better pulls_into_the_api => "pull-into-api",
}

async fn a_deleted_message_frees_its_place(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"max_ack_pending": 2})).await;
    js.publish("foo", &["1", "2", "3"]).await;
    js.pull("TEST", "C", json!({"batch": 3, "expires": 60 * SECOND})).await;
    js.msgs(2).await;
    js.nothing(50).await;
    js.ok("STREAM.MSG.DELETE.TEST", json!({"seq": 1})).await;
    assert_eq!(numbers(&js.msg().await), [1, 3, 3, 0]);
    let info = js.info("TEST", "C").await;
    assert_eq!(
        (&info["num_ack_pending"], &info["ack_floor"]["stream_seq"]),
        (&json!(2), &json!(1))
    );
}

async fn only_consumers_of_its_subject_lose_it(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.*"], json!({})).await;
    js.publish("foo.1", &["x"; 3]).await;
    js.publish("foo.2", &["x"; 3]).await;
    for (name, filter) in [("ONE", "foo.1"), ("TWO", "foo.2"), ("ALL", "foo.*")] {
        js.consumer("TEST", name, json!({"filter_subject": filter})).await;
    }
    js.ok("STREAM.MSG.DELETE.TEST", json!({"seq": 2})).await;
    for (name, left) in [("ONE", 2), ("TWO", 3), ("ALL", 5)] {
        assert_eq!(js.info("TEST", name).await["num_pending"], left, "{name}");
    }
    assert_eq!(numbers(&js.fetch("TEST", "ONE", 2).await[1]), [1, 3, 2, 0]);
}

async fn a_purge_takes_what_was_to_come(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["test.>"], json!({})).await;
    js.publish("test.1", &["hello"; 4]).await;
    js.consumer("TEST", "C", json!({})).await;
    let msgs = js.fetch("TEST", "C", 2).await;
    js.ack(&msgs[0], "").await;
    js.ok("STREAM.PURGE.TEST", Value::Null).await;
    let info = js.info("TEST", "C").await;
    for (at, value) in [
        ("/num_pending", 0),
        ("/num_ack_pending", 0),
        ("/delivered/consumer_seq", 2),
        ("/delivered/stream_seq", 4),
        ("/ack_floor/consumer_seq", 2),
        ("/ack_floor/stream_seq", 4),
    ] {
        assert_eq!(info.pointer(at), Some(&json!(value)), "{at}");
    }
    js.pull("TEST", "C", json!({"no_wait": true})).await;
    assert_eq!(status(&js.msg().await), "404 No Messages");
    js.publish("test.1", &["new"]).await;
    assert_eq!(numbers(&js.fetch("TEST", "C", 1).await[0]), [1, 5, 3, 0]);
}

async fn a_purge_of_one_subject(cx: Cx) {
    crate::exercises!("gap_areas", "4.5");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.*"], json!({})).await;
    for subject in ["foo.1", "foo.2", "foo.3", "foo.1", "foo.2"] {
        js.publish(subject, &["x"]).await;
    }
    js.consumer("TEST", "C", json!({"filter_subjects": ["foo.1", "foo.2"]})).await;
    js.ok("STREAM.PURGE.TEST", json!({"filter": "foo.1"})).await;
    assert_eq!(js.info("TEST", "C").await["num_pending"], 2);
    let seqs: Vec<u64> = js.fetch("TEST", "C", 2).await.iter().map(|m| numbers(m)[1]).collect();
    assert_eq!(seqs, [2, 5]);
}

async fn a_reset(cx: Cx) {
    crate::exercises!("gap_areas", "3.12");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["x"; 6]).await;
    js.consumer("TEST", "C", json!({})).await;
    let msgs = js.fetch("TEST", "C", 4).await;
    js.ack(&msgs[0], "").await;
    js.ack(&msgs[1], "").await;
    let answer = js.ok("CONSUMER.RESET.TEST.C", Value::Null).await;
    assert_eq!((&answer["reset_seq"], &answer["num_pending"]), (&json!(3), &json!(4)));
    assert_eq!(numbers(&js.fetch("TEST", "C", 1).await[0]), [1, 3, 1, 3]);
    js.ok("CONSUMER.RESET.TEST.C", json!({"seq": 6})).await;
    assert_eq!(numbers(&js.fetch("TEST", "C", 1).await[0]), [1, 6, 1, 0]);
    let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 3});
    js.consumer("TEST", "S", config).await;
    js.ok("CONSUMER.RESET.TEST.S", json!({"seq": 3})).await;
    let answer = js.api("CONSUMER.RESET.TEST.S", json!({"seq": 2})).await;
    assert_eq!(answer["error"]["err_code"], 10204);
    js.consumer("TEST", "N", json!({"deliver_policy": "new"})).await;
    let answer = js.api("CONSUMER.RESET.TEST.N", json!({"seq": 2})).await;
    assert_eq!(answer["error"]["description"], "invalid reset: not allowed");
}

async fn one_for_all_after_a_purge(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.*"], json!({})).await;
    for subject in ["foo.1", "foo.2", "foo.1", "foo.2"] {
        js.publish(subject, &["x"]).await;
    }
    js.consumer("TEST", "C", json!({"ack_policy": "all", "ack_wait": 60 * SECOND})).await;
    js.fetch("TEST", "C", 4).await;
    js.ok("STREAM.MSG.DELETE.TEST", json!({"seq": 4})).await;
    if cx.on_upstream() {
        // Nobody acknowledged messages 1 to 3.
        eventually(PATIENCE, async || js.info("TEST", "C").await["ack_floor"]["stream_seq"] == 4)
            .await;
        return;
    }
    let info = js.info("TEST", "C").await;
    assert_eq!(
        (&info["ack_floor"]["stream_seq"], &info["num_ack_pending"]),
        (&json!(0), &json!(3))
    );
}

async fn pulls_into_the_api(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.publish("foo", &[""]).await;
    js.send("$JS.API.CONSUMER.MSG.NEXT.TEST.C", "$JS.API.STREAM.DELETE.TEST", "").await;
    if cx.on_upstream() {
        // The message went there.
        eventually(PATIENCE, async || js.info("TEST", "C").await["num_pending"] == 0).await;
        return;
    }
    server.log_line("Refused an answer to a JetStream request").await;
    assert_eq!(js.info("TEST", "C").await["num_pending"], 1);
}

async fn whom_a_purge_concerns(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    let subjects = ["foo.bar", "foo.baz", "foo.ban", "bar.foo.x", "foo.bar.x", "baz.foo.x"];
    for (number, (filters, purged, [before, after])) in [
        (json!([]), "foo.bar", [6, 5]),
        (json!(["foo.baz", "foo.bar"]), "foo.bar", [2, 1]),
        (json!(["foo.baz", "foo.bar"]), "foo.ban", [2, 2]),
        (json!(["bar.>", "foo.>"]), "foo.>", [5, 1]),
        (json!(["bar.foo.>", "foo.bar.>"]), "bar.>", [2, 1]),
        (json!(["bar.>", "foo.>"]), "baz.foo.>", [5, 5]),
    ]
    .into_iter()
    .enumerate()
    {
        let stream = format!("T{number}");
        js.stream(&stream, &["foo.>", "bar.>", "baz.>"], json!({})).await;
        for subject in subjects {
            js.publish(subject, &["x"]).await;
        }
        let config = json!({"filter_subjects": filters, "ack_wait": 60 * SECOND});
        js.consumer(&stream, "C", config).await;
        js.fetch(&stream, "C", before).await;
        js.ok(&format!("STREAM.PURGE.{stream}"), json!({"filter": purged})).await;
        let info = js.info(&stream, "C").await;
        assert_eq!(info["num_ack_pending"], after, "{filters} {purged}");
        js.ok(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    }
}

async fn pending_messages_expire(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({"max_age": 700 * MS})).await;
    js.publish("foo", &["OK"; 50]).await;
    js.consumer("TEST", "C", json!({"ack_wait": 10 * SECOND})).await;
    js.fetch("TEST", "C", 50).await;
    eventually(PATIENCE, async || {
        js.ok("STREAM.INFO.TEST", Value::Null).await["state"]["messages"] == 0
    })
    .await;
    eventually(PATIENCE, async || js.info("TEST", "C").await["num_ack_pending"] == 0).await;
    let info = js.info("TEST", "C").await;
    for (at, value) in [
        ("/delivered/consumer_seq", 50),
        ("/delivered/stream_seq", 50),
        ("/ack_floor/consumer_seq", 50),
        ("/ack_floor/stream_seq", 50),
        ("/num_pending", 0),
        ("/num_redelivered", 0),
    ] {
        assert_eq!(info.pointer(at), Some(&json!(value)), "{at}");
    }
}

async fn a_reset_where_a_time_is_the_beginning(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.publish("foo", &["1", "2"]).await;
    // A time between two messages, by the server's own clock.
    let time = js.consumer("TEST", "clock", json!({})).await["created"].clone();
    js.publish("foo", &["3", "4"]).await;
    let config = json!({"deliver_policy": "by_start_time", "opt_start_time": time});
    js.consumer("TEST", "C", config).await;
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    assert_eq!((msg.payload.as_str(), numbers(&msg)), ("3", [1, 3, 1, 1]));
    js.ack(&msg, "").await;
    let answer = js.api("CONSUMER.RESET.TEST.C", json!({"seq": 2})).await;
    assert_eq!(answer["type"], "io.nats.jetstream.api.v1.consumer_reset_response");
    assert_eq!(answer["error"]["err_code"], 10204);
    assert_eq!(answer["error"]["description"], "invalid reset: below start time");
    let answer = js.ok("CONSUMER.RESET.TEST.C", json!({"seq": 3})).await;
    assert_eq!(answer["reset_seq"], 3);
    for field in ["delivered", "ack_floor"] {
        assert_eq!(answer[field], json!({"consumer_seq": 0, "stream_seq": 2}), "{field}");
    }
    let msg = js.fetch("TEST", "C", 1).await.remove(0);
    assert_eq!((msg.payload.as_str(), numbers(&msg)), ("3", [1, 3, 1, 1]));
}
