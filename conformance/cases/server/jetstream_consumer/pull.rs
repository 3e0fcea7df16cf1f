//! Pull requests: what they get, and how they end.

use super::client::{Js, MS, SECOND, numbers, payloads, start, status};
use crate::Cx;
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::{PATIENCE, eventually, in_time};
use serde_json::json;
use std::time::Instant;

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire requests_that_do_not_wait => ["TestJetStreamConsumerPullOneShotBehavior", "TestJetStreamConsumerNoWaitNoMessagesOnEos", "TestJetStreamConsumerNoWaitNoMessagesOnEosWithDeliveredMsgs"],
    wire one_that_does_not_wait_gets_what_is_there => ["TestJetStreamConsumerPullNoWaitBatchLargerThanPending"],
    wire requests_end_in_their_own_time => ["TestJetStreamConsumerPullMultipleRequestsExpireOutOfOrder", "TestJetStreamConsumerPullRequestCleanup"],
    wire a_timeout_tells_what_was_left => ["TestJetStreamConsumerPullTimeoutHeaders"],
    wire bytes_are_counted => ["TestJetStreamConsumerPullMaxBytes", "TestJetStreamConsumerPullBatchCompleted"],
    wire requests_take_turns => ["TestJetStreamConsumerPullConsumerFIFO"],
    wire one_request_may_wait => ["TestJetStreamConsumerPullMaxWaitingOfOne", "TestJetStreamConsumerPullMaxWaitingOfOneWithHeartbeatInterval"],
    wire what_a_consumer_does_not_allow => ["TestJetStreamConsumerPullRequestMaximums"],
    wire heartbeats_of_requests => ["TestJetStreamConsumerPullHeartBeats"],
    wire who_is_gone_gets_nothing => ["TestJetStreamConsumerPullRemoveInterest"],
    cluster a_deleted_consumer_says_so => ["TestJetStreamConsumerDelete"],
    wire without_acknowledgements => ["TestJetStreamConsumerPullNoAck"],
    wire huge_batches_cost_nothing => ["TestJetStreamConsumerPullLargeBatchExpired"],
    wire messages_come_while_requests_end => ["TestJetStreamConsumerPullTimeout"],
    not_applicable "TestJetStreamConsumerFetchWithDrain" => "skipped by upstream; drains a subscription while it fetches, and logs the gaps that it finds",
    wire nobody_answers_for_a_consumer_that_is_not => [],
    better what_was_just_acknowledged => "no-wait-at-once",
    wire they_end_with_the_server => ["TestJetStreamConsumerPullTimeoutHeaders"],
}

async fn requests_that_do_not_wait(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "dlc", json!({"filter_subject": "foo"})).await;
    let begin = Instant::now();
    let reply = js.pull("TEST", "dlc", json!({"batch": 1, "no_wait": true})).await;
    let msg = js.msg().await;
    assert_eq!((msg.subject, msg.payload.as_str()), (reply, ""));
    assert_eq!(msg.headers.as_deref(), Some("NATS/1.0 404 No Messages\r\n\r\n"));
    let timeout = "NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: 1\r\n\
                   Nats-Pending-Bytes: 0\r\n\r\n";
    for no_wait in [true, false] {
        let body = json!({"batch": 1, "no_wait": no_wait, "expires": 250 * MS});
        js.pull("TEST", "dlc", body).await;
        assert_eq!(js.msg().await.headers.as_deref(), Some(timeout));
    }
    assert!(begin.elapsed().as_millis() >= 500);
    js.publish("foo", &["1", "2", "3", "4", "5", "6"]).await;
    js.pull("TEST", "dlc", json!({"batch": 1, "no_wait": true})).await;
    assert_eq!(js.msg().await.payload, "1");
    js.pull("TEST", "dlc", json!({"batch": 4, "no_wait": true, "expires": SECOND})).await;
    assert_eq!(payloads(&js.msgs(4).await), ["2", "3", "4", "5"]);
    js.pull("TEST", "dlc", json!({"batch": 2, "no_wait": true})).await;
    assert_eq!(js.msg().await.payload, "6");
    assert_eq!(status(&js.msg().await), "404 No Messages");
}

async fn one_that_does_not_wait_gets_what_is_there(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    for round in 0..20 {
        js.publish("foo", &["a", "b", "c"]).await;
        js.pull("TEST", "C", json!({"batch": 10, "no_wait": true})).await;
        assert_eq!(payloads(&js.msgs(3).await), ["a", "b", "c"], "round {round}");
        assert_eq!(status(&js.msg().await), "404 No Messages");
    }
}

async fn requests_end_in_their_own_time(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "dlc", json!({})).await;
    let mut replies = Vec::new();
    for expires in [400, 200, 50, 100] {
        let reply = js.pull("TEST", "dlc", json!({"expires": expires * MS})).await;
        replies.push((expires, reply));
    }
    replies.sort_unstable();
    for (_, reply) in replies {
        let msg = js.msg().await;
        assert_eq!((msg.subject.as_str(), status(&msg)), (reply.as_str(), "408 Request Timeout"));
    }
    assert_eq!(js.info("TEST", "dlc").await["num_waiting"], 0);
}

async fn a_timeout_tells_what_was_left(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo.>"], json!({})).await;
    js.consumer("TEST", "dlc", json!({})).await;
    js.publish("foo.foo", &["foo"]).await;
    js.publish("foo.else", &["baz"]).await;
    js.pull("TEST", "dlc", json!({"batch": 50, "expires": 100 * MS, "max_bytes": 1024})).await;
    let msgs = js.msgs(2).await;
    // Payload, subject and the subject of the acknowledgement.
    let size = |msg: &crate::kit::Msg| {
        msg.payload.len() + msg.subject.len() + msg.reply.as_deref().unwrap_or_default().len()
    };
    let left = 1024 - msgs.iter().map(size).sum::<usize>();
    let headers = format!(
        "NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: 48\r\n\
         Nats-Pending-Bytes: {left}\r\n\r\n"
    );
    assert_eq!(js.msg().await.headers, Some(headers));
}

async fn bytes_are_counted(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "pr", json!({})).await;
    let payload = "Z".repeat(900);
    js.publish("foo", &[payload.as_str(); 10]).await;
    js.pull("TEST", "pr", json!({"max_bytes": 100, "no_wait": true})).await;
    let msg = js.msg().await;
    assert_eq!(
        msg.headers.as_deref(),
        Some(
            "NATS/1.0 409 Message Size Exceeds MaxBytes\r\nNats-Pending-Messages: 0\r\n\
             Nats-Pending-Bytes: 100\r\n\r\n"
        )
    );
    js.pull("TEST", "pr", json!({"batch": 2, "max_bytes": 100_000, "no_wait": true})).await;
    assert_eq!(payloads(&js.msgs(2).await), [payload.as_str(); 2]);
    assert_eq!(status(&js.msg().await), "409 Batch Completed");
    js.pull("TEST", "pr", json!({"max_bytes": 1024, "expires": SECOND})).await;
    assert_eq!(js.msg().await.payload, payload);
    assert_eq!(status(&js.msg().await), "409 Batch Completed");
    js.pull("TEST", "pr", json!({"batch": 1000, "max_bytes": 4000, "no_wait": true})).await;
    assert_eq!(payloads(&js.msgs(4).await), [payload.as_str(); 4]);
    assert_eq!(status(&js.msg().await), "409 Message Size Exceeds MaxBytes");
}

async fn requests_take_turns(cx: Cx) {
    crate::exercises!("gap_areas", "3.2");
    let (_server, mut js) = start(&cx).await;
    js.stream("T", &["T"], json!({})).await;
    js.consumer("T", "d", json!({})).await;
    for _ in 0..5 {
        js.pull("T", "d", json!({"batch": 4, "expires": 60 * SECOND})).await;
    }
    eventually(PATIENCE, async || js.info("T", "d").await["num_waiting"] == 5).await;
    for seq in 1..=20 {
        js.publish("T", &["FIFO"]).await;
        let msg = js.msg().await;
        assert_eq!(numbers(&msg)[1], seq);
    }
    assert_eq!(js.info("T", "d").await["num_waiting"], 0);
}

async fn one_request_may_wait(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["TEST.A"], json!({})).await;
    js.consumer("TEST", "dur", json!({"max_waiting": 1})).await;
    js.pull("TEST", "dur", json!({"batch": 1, "expires": 100 * MS})).await;
    assert_eq!(status(&js.msg().await), "408 Request Timeout");
    js.pull("TEST", "dur", json!({"batch": 1})).await;
    eventually(PATIENCE, async || js.info("TEST", "dur").await["num_waiting"] == 1).await;
    js.pull("TEST", "dur", json!({"batch": 1, "expires": 250 * MS})).await;
    let headers = js.msg().await.headers;
    assert_eq!(headers.as_deref(), Some("NATS/1.0 409 Exceeded MaxWaiting\r\n\r\n"));
    // One that expects heartbeats notices by itself.
    let body = json!({"batch": 1, "expires": 500 * MS, "idle_heartbeat": 250 * MS});
    js.pull("TEST", "dur", body).await;
    js.nothing(400).await;
}

async fn what_a_consumer_does_not_allow(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    let limits = json!({"max_batch": 5, "max_bytes": 1000, "max_expires": 2 * SECOND});
    js.consumer("TEST", "dlc", limits).await;
    for (body, text) in [
        (json!({"batch": 6}), "409 Exceeded MaxRequestBatch of 5"),
        (json!({"expires": 3 * SECOND}), "409 Exceeded MaxRequestExpires of 2s"),
        (json!({"batch": 5, "max_bytes": 2000}), "409 Exceeded MaxRequestMaxBytes of 1000"),
    ] {
        js.pull("TEST", "dlc", body).await;
        assert_eq!(js.msg().await.headers, Some(format!("NATS/1.0 {text}\r\n\r\n")));
    }
}

async fn heartbeats_of_requests(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("T", &["T"], json!({})).await;
    js.consumer("T", "dlc", json!({})).await;
    let too_large = "NATS/1.0 400 Bad Request - heartbeat value too large\r\n\r\n";
    for body in [
        json!({"batch": 1, "idle_heartbeat": 100 * MS}),
        json!({"batch": 1, "idle_heartbeat": 600 * MS, "expires": SECOND}),
    ] {
        js.pull("T", "dlc", body).await;
        assert_eq!(js.msg().await.headers.as_deref(), Some(too_large));
    }
    let body = json!({"batch": 10, "idle_heartbeat": 200 * MS, "expires": 900 * MS});
    let begin = Instant::now();
    js.pull("T", "dlc", body).await;
    let beat =
        "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 0\r\nNats-Last-Stream: 0\r\n\r\n";
    for number in 1..=4 {
        assert_eq!(js.msg().await.headers.as_deref(), Some(beat));
        assert!(begin.elapsed().as_millis() >= 200 * number);
    }
    assert_eq!(status(&js.msg().await), "408 Request Timeout");
}

async fn who_is_gone_gets_nothing(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("T", &["T"], json!({})).await;
    js.consumer("T", "worker", json!({})).await;
    let mut other = super::client::Js::connect(&server).await;
    other.pull("T", "worker", json!({})).await;
    eventually(PATIENCE, async || js.info("T", "worker").await["num_waiting"] == 1).await;
    drop(other);
    eventually(PATIENCE, async || js.info("T", "worker").await["num_waiting"] == 0).await;
    js.publish("T", &["Hello"]).await;
    js.pull("T", "worker", json!(null)).await;
    assert_eq!(numbers(&js.msg().await), [1, 1, 1, 0]);
}

async fn a_deleted_consumer_says_so(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        site.create("TEST", json!({"subjects": ["events.>"]})).await;
        site.consumer("TEST", "consumer", json!({"filter_subject": "events.>"})).await;
        js.publish("events.1", &["hello"]).await;
        js.pull("TEST", "consumer", json!({"batch": 10, "expires": 30 * SECOND})).await;
        assert_eq!(js.msg().await.payload, "hello");
        js.ok("CONSUMER.DELETE.TEST.consumer", json!(null)).await;
        let headers = js.msg().await.headers;
        assert_eq!(headers.as_deref(), Some("NATS/1.0 409 Consumer Deleted\r\n\r\n"));
        site.settle().await;
        assert_eq!(
            js.api("CONSUMER.INFO.TEST.consumer", json!(null)).await["error"]["err_code"],
            10014
        );
    }
}

async fn without_acknowledgements(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["ORDERS.*"], json!({})).await;
    js.consumer("TEST", "dlc", json!({"ack_policy": "none"})).await;
    js.publish("ORDERS.1", &["a", "b"]).await;
    assert_eq!(payloads(&js.fetch("TEST", "dlc", 2).await), ["a", "b"]);
    let info = js.info("TEST", "dlc").await;
    assert_eq!(
        (&info["num_ack_pending"], &info["ack_floor"]["stream_seq"]),
        (&json!(0), &json!(2))
    );
}

async fn huge_batches_cost_nothing(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "dlc", json!({"max_ack_pending": 500_000_000})).await;
    let begin = Instant::now();
    for _ in 0..10 {
        js.pull("TEST", "dlc", json!({"batch": 50_000_000, "expires": 100 * MS})).await;
    }
    for msg in js.msgs(10).await {
        assert!(msg.headers.is_some_and(|h| h.contains("Nats-Pending-Messages: 50000000")));
    }
    in_time!(begin.elapsed().as_secs() < 5);
}

async fn nobody_answers_for_a_consumer_that_is_not(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.CONSUMER.MSG.NEXT.*.*");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    for subject in ["$JS.API.CONSUMER.MSG.NEXT.TEST.none", "$JS.ACK.TEST.none.1.1.1.1.1"] {
        let msg = js.request(subject, "").await;
        let headers = format!("NATS/1.0 503\r\nNats-Subject: {subject}\r\n\r\n");
        assert_eq!(msg.headers, Some(headers));
    }
}

async fn messages_come_while_requests_end(cx: Cx) {
    const COUNT: u64 = 300;
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["TEST"], json!({})).await;
    js.consumer("TEST", "pr", json!({})).await;
    let mut other = super::client::Js::connect(&server).await;
    let publish = async {
        for _ in 0..COUNT {
            other.publish("TEST", &["data"]).await;
            other.nothing(5).await;
        }
    };
    let pull = async {
        let body = json!({"batch": 200, "expires": 50 * MS});
        let (mut seq, mut requests) = (0, 1);
        js.pull("TEST", "pr", body.clone()).await;
        while seq < COUNT {
            let msg = js.msg().await;
            if status(&msg) == "408 Request Timeout" {
                js.pull("TEST", "pr", body.clone()).await;
                requests += 1;
                continue;
            }
            seq += 1;
            assert_eq!(numbers(&msg)[..3], [1, seq, seq]);
            js.ack(&msg, "").await;
        }
        assert!(requests > 5, "{requests}");
    };
    tokio::join!(publish, pull);
}

async fn they_end_with_the_server(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.CONSUMER.MSG.NEXT.*.*");
    let (mut server, mut js) = start(&cx).await;
    js.stream("TEST", &["TEST"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.publish("TEST", &["one"]).await;
    let reply = js.pull("TEST", "C", json!({"batch": 3, "expires": 60 * SECOND})).await;
    assert_eq!(js.msg().await.payload, "one");
    server.stop().await;
    let msg = js.msg().await;
    assert_eq!((msg.subject.as_str(), status(&msg)), (reply.as_str(), "409 Server Shutdown"));
    let left = "Nats-Pending-Messages: 2\r\nNats-Pending-Bytes: 0\r\n";
    assert!(msg.headers.is_some_and(|headers| headers.contains(left)));
}

/// Upstream tells consumers of a message after its publisher.
async fn what_was_just_acknowledged(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"ack_policy": "none"})).await;
    let mut other = Js::connect(&server).await;
    let mut is_missed = false;
    for _ in 0..3000 {
        js.publish("foo", &["x"]).await;
        other.pull("TEST", "C", json!({"batch": 1, "no_wait": true})).await;
        if status(&other.msg().await) == "404 No Messages" {
            is_missed = true;
            break;
        }
    }
    assert_eq!(is_missed, cx.on_upstream());
}
