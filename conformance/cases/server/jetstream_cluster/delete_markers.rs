//! Subject delete markers in replicated streams: only the leader's proposals remove what has expired.

use super::cluster::cluster;
use super::js::{Js, SECOND, with};
use super::raft_traffic::{forward, freeze, last_words, message_entry, thaw};
use super::replicas::{extent, raft_group, replicas_hold, stored_copy, stream_led_by_first};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, in_time};
use futures_util::future::join_all;
use nats_server::jetstream::stream::replica::Message;
use nats_server::raft::wire::{Batch, EntryKind};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster followers_remove_nothing => ["TestJetStreamClusterSDMMaxAgeRemoveMsgProposal", "TestJetStreamClusterSDMTTLRemoveMsgProposal"],
    cluster a_new_leader_looks_again => ["TestJetStreamClusterSDMResetLast"],
    cluster a_message_that_arrives_expired => ["TestJetStreamClusterSDMMaxAgeProposeExpiryShortRetry"],
}

const HOUR: u64 = 3600 * SECOND;
const MARKER: &str = "Nats-Marker-Reason: MaxAge";

/// Creates a stream in files and one in memory, led by server 0. Returns their names and groups.
async fn in_both_stores(js: &Js, prefix: &str, config: Value) -> Vec<(String, String)> {
    let mut streams = Vec::new();
    for storage in ["file", "memory"] {
        let (name, config) =
            (format!("{prefix}_{storage}"), with(json!({"storage": storage}), config.clone()));
        let group = raft_group(&stream_led_by_first(js, &name, config).await);
        streams.push((name, group));
    }
    streams
}

async fn publish_with_ttl(js: &Js, name: &str, ttl: &str) {
    let answer = js.publish_with(name, &[("Nats-TTL", ttl)], "").await;
    assert!(answer["error"].is_null(), "{answer}");
}

async fn followers_remove_nothing(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let marked = json!({"subject_delete_marker_ttl": HOUR});
    let aged =
        in_both_stores(&js, "AGE", with(json!({"max_age": 4 * SECOND}), marked.clone())).await;
    // With one message for each subject, a time to live may be shorter than that of the markers.
    let timed = in_both_stores(&js, "TTL", with(json!({"max_msgs_per_subject": 1}), marked)).await;
    let names = Vec::from_iter(aged.iter().chain(&timed).map(|(name, _)| name));
    join_all(aged.iter().map(|(name, _)| js.publish(name, ""))).await;
    join_all(timed.iter().map(|(name, _)| publish_with_ttl(&js, name, "4s"))).await;
    let expiry = Instant::now() + Duration::from_secs(4);
    for name in &names {
        replicas_hold(&cluster, name, [1, 1, 1]).await;
    }
    sleep_until(expiry - Duration::from_secs(2)).await;
    freeze(&cluster, &[0, 1]).await;
    sleep_until(expiry + Duration::from_millis(700)).await;
    for name in &names {
        assert_eq!(extent(&cluster.copy(2, name).await["state"]), [1, 1, 1], "{name}");
    }
    thaw(&cluster, &[0, 1]);
    for name in names {
        replicas_hold(&cluster, name, [1, 2, 2]).await;
        js.stream_leader(name).await;
        let marker = stored_copy(&js, name, 2).await.unwrap();
        assert!(marker.subject == *name && marker.headers.contains(MARKER), "{marker:?}");
    }
}

/// Followers see the last message of a subject expire, while the next one is only in their logs.
async fn a_new_leader_looks_again(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    let config = json!({"max_age": 3 * SECOND, "subject_delete_marker_ttl": HOUR});
    let streams = in_both_stores(&js, "S", config).await;
    let expiry = Instant::now() + Duration::from_secs(3);
    join_all(streams.iter().map(|(name, _)| js.publish(name, ""))).await;
    join_all(streams.iter().map(|(name, _)| replicas_hold(&cluster, name, [1, 1, 1]))).await;
    // Without a majority nobody takes over, however soon the leader's end is noticed.
    freeze(&cluster, &[2]).await;
    cluster.kill(0);
    for (name, group) in &streams {
        let entry = message_entry(Message {
            last_seq: 1,
            time_ns: jiff::Timestamp::now().as_nanosecond() as i64,
            subject: name.as_bytes(),
            headers: b"NATS/1.0\r\nNats-TTL: never\r\n\r\n",
            ..Message::default()
        });
        last_words(&cluster, (0, 1), group, Batch::of(EntryKind::Normal, &entry)).await;
    }
    in_time!(Instant::now() < expiry, "the messages expired before the leader's last words");
    sleep_until(expiry + Duration::from_millis(700)).await;
    thaw(&cluster, &[2]);
    for (name, _) in &streams {
        replicas_hold(&cluster, name, [1, 2, 2]).await;
        js.stream_leader_without(name, 0).await;
        let kept = stored_copy(&js, name, 2).await.unwrap();
        assert_eq!(kept.headers, "NATS/1.0\r\nNats-TTL: never\r\n\r\n");
        assert_eq!(js.publish_at_last(name, "next").await, 3);
    }
}

async fn a_message_that_arrives_expired(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = |age: u64| json!({"max_age": age, "subject_delete_marker_ttl": HOUR});
    for (name, group) in in_both_stores(&js, "S", config(2 * HOUR)).await {
        let old = Message { time_ns: 1, subject: name.as_bytes(), ..Message::default() };
        forward(&cluster, 0, &group, message_entry(old)).await;
        let subject = format!("STREAM.INFO.{name}");
        let stored = js.await_answer(&subject, |info| info["state"]["last_seq"] != 0).await;
        let shorter = with(stored["config"].clone(), config(HOUR));
        js.ask(&format!("STREAM.UPDATE.{name}"), shorter).await;
        // Its removal does not wait for another hour.
        eventually(PATIENCE, async || stored_copy(&js, &name, 1).await.is_none()).await;
    }
}
