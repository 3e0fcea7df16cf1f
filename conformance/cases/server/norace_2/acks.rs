//! What an answered acknowledgement promises.

use super::super::jetstream_consumer::client::{Js, SECOND, start};
use crate::Cx;
use crate::kit::in_time;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/norace_2_test.go",
    wire at_high_sequences => ["TestNoRaceCheckAckFloorWithVeryLargeFirstSeqAndNewConsumers"],
    wire there_is_room_again => ["TestNoRaceJetStreamStandaloneDontReplyToAckBeforeProcessingIt"],
    not_applicable "TestNoRaceAccessTimeLeakCheck" => "counts the goroutines that a server leaves behind in the test's process; here it has a process of its own, which ends",
}

async fn at_high_sequences(cx: Cx) {
    const HIGH: u64 = 1_200_000_000;
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["wq-req"], json!({"retention": "workqueue"})).await;
    js.consumer("TEST", "dlc", json!({})).await;
    for first_seq in [HIGH, 2 * HIGH] {
        js.ok("STREAM.PURGE.TEST", json!({"seq": first_seq})).await;
        let info = js.ok("STREAM.INFO.TEST", Value::Null).await;
        assert_eq!(info["state"]["first_seq"], first_seq);
        assert_eq!(js.publish("wq-req", &["HELP"]).await, first_seq);
        let msg = js.fetch("TEST", "dlc", 1).await.remove(0);
        let begin = Instant::now();
        js.ack(&msg, "").await;
        in_time!(begin.elapsed() < Duration::from_secs(1), "{:?}", begin.elapsed());
        assert_eq!(js.info("TEST", "dlc").await["ack_floor"]["stream_seq"], first_seq);
    }
}

async fn there_is_room_again(cx: Cx) {
    const SUBJECTS: usize = 1000;
    const CLIENTS: usize = 50;
    let (server, mut js) = start(&cx).await;
    let config = json!({
        "retention": "workqueue", "discard": "new", "discard_new_per_subject": true,
        "max_msgs_per_subject": 1,
    });
    js.stream("WQ", &["queue.>"], config).await;
    for number in 0..SUBJECTS {
        js.publish(&format!("queue.{number}"), &["hello"]).await;
    }
    js.consumer("WQ", "cons", json!({"max_ack_pending": -1, "ack_wait": 60 * SECOND})).await;
    let clients = join_all((0..CLIENTS).map(|_| Js::connect(&server))).await;
    let work = async |mut js: Js| {
        for _ in 0..3 * SUBJECTS / CLIENTS {
            let msg = js.fetch("WQ", "cons", 1).await.remove(0);
            js.ack(&msg, "").await;
            // The acknowledged message is gone, or this one would be refused.
            js.publish(&msg.subject, &["hello"]).await;
        }
    };
    join_all(clients.into_iter().map(work)).await;
    assert_eq!(js.ok("STREAM.INFO.WQ", Value::Null).await["state"]["messages"], SUBJECTS);
}
