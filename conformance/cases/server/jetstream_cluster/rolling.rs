//! A cluster in use while its servers restart, one after the other.

use super::cluster::cluster_with;
use super::js::{Js, MS, SECOND, payloads};
use crate::Cx;
use async_nats::header::HeaderMap;
use futures_util::join;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster restarts_under_load => ["TestJetStreamClusterDoubleAckRedelivery"],
}

/// Publishes numbers until `done`, each with an ID and as often as it takes; returns how many.
async fn publish(js: &Js, done: &Cell<bool>) -> u64 {
    let mut number = 0;
    // A message without an answer may be stored, so the last one has to be acknowledged.
    let mut is_open = false;
    while !done.get() || is_open || number <= 100 {
        is_open = true;
        // The reader has to keep up.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", number.to_string());
        let asked = js.client.request_with_headers("foo.bar", headers, number.to_string().into());
        let Ok(Ok(answer)) = tokio::time::timeout(Duration::from_secs(1), asked).await else {
            continue;
        };
        let answer: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
        if answer["error"].is_null() && answer["seq"].is_u64() {
            (number, is_open) = (number + 1, false);
        }
    }
    number
}

/// Reads and acknowledges numbers until all that were published have come. None may come again once its
/// acknowledgement was answered.
async fn read(js: &Js, published: &Cell<Option<u64>>) {
    // An acknowledgement may take effect although its answer is lost with the leader.
    let (mut seen, mut acknowledged) = (BTreeSet::new(), BTreeSet::new());
    let is_empty = async || {
        js.poll("STREAM.INFO.WORK", Value::Null)
            .await
            .is_some_and(|info| info["state"]["messages"] == 0)
    };
    while published.get().is_none_or(|count| (seen.len() as u64) < count) || !is_empty().await {
        let messages = js.pull("WORK", "d", json!({"batch": 20, "expires": 500 * MS})).await;
        for (message, payload) in messages.iter().zip(payloads(&messages)) {
            assert!(!acknowledged.contains(&payload), "{payload} came again");
            seen.insert(payload.clone());
            for _ in 0..10 {
                let reply = message.reply.clone().unwrap();
                let asked = js.client.request(reply, "+ACK".into());
                if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(500), asked).await {
                    acknowledged.insert(payload);
                    break;
                }
            }
        }
    }
}

async fn restarts_under_load(cx: Cx) {
    let slow = "lame_duck_duration: 30s\nlame_duck_grace_period: 1s";
    let mut cluster = cluster_with(&cx, 3, "", slow).await;
    let (writer, reader) = (cluster.js(0).await, cluster.js(1).await);
    writer.stream("WORK", 3, json!({"subjects": ["foo.>"], "retention": "workqueue"})).await;
    writer.consumer("WORK", "d", json!({"ack_wait": 5 * SECOND})).await;
    let (done, published) = (Cell::new(false), Cell::new(None));
    let restarts = async {
        for what in ["STREAM.LEADER.STEPDOWN.WORK", "CONSUMER.LEADER.STEPDOWN.WORK.d"] {
            reader.poll(what, Value::Null).await;
            reader.consumer_leader("WORK", "d").await;
        }
        for at in 0..3 {
            // The clients' servers go as lame ducks, which serve on for a while without leading.
            if at < 2 {
                cluster.server(at).signal(Signal::USR2);
                cluster.server(at).log_line("Server Exiting").await;
            }
            cluster.stop(at).await;
            cluster.start(at).await;
            cluster.ready().await;
            cluster.healthy(at).await;
        }
        done.set(true);
    };
    let writes = async { published.set(Some(publish(&writer, &done).await)) };
    join!(restarts, writes, read(&reader, &published));
    let count = published.get().unwrap();
    reader.holds("WORK", 0).await;
    let state = cluster.same("WORK", 3).await;
    assert_eq!(state["last_seq"], count);
}
