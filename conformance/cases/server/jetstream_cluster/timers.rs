//! Messages that a stream's leader adds when their time has come: scheduled ones, and markers of expiry.

use super::cluster::{Cluster, cluster};
use super::js::{Js, SECOND, next, take, with};
use super::replicas::{extent, replicas_hold, stored_copy};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use async_nats::{Message, Subscriber};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster the_target_before_the_schedule => ["TestJetStreamClusterScheduledDelayedMessageReversedHeaderOrder"],
    cluster a_source_without_messages => ["TestJetStreamClusterScheduledMessageSubjectSourcingFallback"],
    cluster a_source_that_names_a_scheduler => ["TestJetStreamClusterScheduledMessageSubjectSourcingRepeatingNotStuck"],
    cluster a_rollup_reaches_the_age_limit => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterSubjectDeleteMarkersTTLRollupWithMaxAge"],
    cluster a_rollup_expires => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterSubjectDeleteMarkersTTLRollupWithoutMaxAge"],
    cluster markers_do_not_wait_for_the_age_limit => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterSubjectDeleteMarkersTimingWithMaxAge"],
}

const PAST: &str = "@at 1970-01-01T00:00:00Z";

/// Runs `check` with the name and size of four streams: one and three replicas, in files and in memory.
async fn with_schedules(cx: &Cx, check: impl AsyncFn(&Cluster, &Js, &str, usize)) {
    let cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    join_all([(1, "file"), (1, "memory"), (3, "file"), (3, "memory")].map(
        async |(size, storage)| {
            let name = format!("{storage}{size}");
            let config = json!({
                "subjects": [format!("{name}.*")], "storage": storage,
                "allow_msg_schedules": true, "allow_msg_ttl": true,
            });
            js.stream(&name, size, config).await;
            check(&cluster, &js, &name, size.into()).await;
        },
    ))
    .await;
}

/// Waits until the message that a schedule made has replaced the schedule.
async fn has_fired(cluster: &Cluster, js: &Js, name: &str, size: usize) {
    js.await_answer(&format!("STREAM.INFO.{name}"), |info| extent(&info["state"]) == [1, 2, 2])
        .await;
    assert_eq!(extent(&cluster.same(name, size).await), [1, 2, 2]);
    assert_eq!(stored_copy(js, name, 2).await.unwrap().subject, format!("{name}.target"));
}

async fn the_target_before_the_schedule(cx: Cx) {
    with_schedules(&cx, async |cluster, js, name, size| {
        let mut raw = cluster.server(js.stream_leader(name).await).raw().await;
        raw.connect(json!({"verbose": false, "headers": true})).await;
        let block = format!(
            "NATS/1.0\r\nNats-Schedule-Target: {name}.target\r\nNats-Schedule: {PAST}\r\n\r\n"
        );
        raw.send(format!("HPUB {name}.schedule {0} {0}\r\n{block}\r\n", block.len())).await;
        has_fired(cluster, js, name, size).await;
    })
    .await;
}

async fn schedule(js: &Js, name: &str, when: &str) -> Value {
    let (target, source) = (format!("{name}.target"), format!("{name}.source"));
    let headers = [
        ("Nats-Schedule", when),
        ("Nats-Schedule-Target", &target),
        ("Nats-Schedule-Source", &source),
        ("Own", "header"),
    ];
    js.publish_with(&format!("{name}.schedule"), &headers, "own payload").await["seq"].take()
}

async fn a_source_without_messages(cx: Cx) {
    with_schedules(&cx, async |cluster, js, name, size| {
        assert_eq!(schedule(js, name, PAST).await, 1);
        has_fired(cluster, js, name, size).await;
        let made = stored_copy(js, name, 2).await.unwrap();
        assert_eq!(made.payload, "own payload");
        let mut headers = Vec::from_iter(made.headers.trim_end().lines().skip(1));
        headers.sort_unstable();
        let scheduler = format!("Nats-Scheduler: {name}.schedule");
        assert_eq!(headers, ["Nats-Schedule-Next: purge", &scheduler, "Own: header"]);
    })
    .await;
}

async fn a_source_that_names_a_scheduler(cx: Cx) {
    with_schedules(&cx, async |cluster, js, name, size| {
        let other = format!("{name}.other");
        let stale = [("Nats-Schedule-Next", "purge"), ("Nats-Scheduler", &other)];
        assert_eq!(js.publish_with(&format!("{name}.source"), &stale, "").await["seq"], 1);
        assert_eq!(schedule(js, name, "@every 1s").await, 2);
        js.await_answer(&format!("STREAM.INFO.{name}"), |info| extent(&info["state"])[0] >= 5)
            .await;
        for seq in 3..=5 {
            let made = stored_copy(js, name, seq).await.unwrap();
            assert!(made.subject == format!("{name}.target") && !made.headers.contains(&other));
        }
        assert!(
            stored_copy(js, name, 2).await.unwrap().headers.contains("Nats-Schedule: @every 1s")
        );
        cluster.same(name, size).await;
    })
    .await;
}

/// Creates a stream whose markers live for a second, and subscribes to all that it stores.
async fn marking(js: &Js, name: &str, more: Value) -> Subscriber {
    let config = json!({"allow_msg_ttl": true, "allow_rollup_hdrs": true, "subject_delete_marker_ttl": SECOND});
    js.stream(name, 3, with(config, more)).await;
    let inbox = js.client.new_inbox();
    let sub = js.subscribe(&inbox).await;
    js.consumer(name, "C", json!({"deliver_subject": inbox, "ack_policy": "none"})).await;
    js.await_answer(&format!("CONSUMER.INFO.{name}.C"), |info| info["push_bound"] == true).await;
    sub
}

fn header<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    Some(message.headers.as_ref()?.get(name)?.as_str())
}

async fn is_marker(sub: &mut Subscriber) {
    let marker = next(sub).await;
    assert_eq!(header(&marker, "Nats-Marker-Reason"), Some("MaxAge"));
    assert_eq!(header(&marker, "Nats-TTL"), Some("1s"));
}

async fn a_rollup_is_marked(cx: &Cx, config: Value, ttl: &str) {
    let cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    let mut sub = marking(&js, "S", config).await;
    js.publish_many("S", 3).await;
    take(&mut sub, 3).await;
    let sent = Instant::now();
    let answer = js.publish_with("S", &[("Nats-TTL", ttl), ("Nats-Rollup", "sub")], "").await;
    assert_eq!(answer["seq"], 4);
    assert_eq!(extent(&js.info("S").await["state"]), [1, 4, 4]);
    let rollup = next(&mut sub).await;
    assert_eq!(
        [header(&rollup, "Nats-Rollup"), header(&rollup, "Nats-TTL")],
        [Some("sub"), Some(ttl)]
    );
    is_marker(&mut sub).await;
    assert!(sent.elapsed() >= Duration::from_secs(1));
    // The marker gets no marker.
    replicas_hold(&cluster, "S", [0, 6, 5]).await;
}

async fn a_rollup_reaches_the_age_limit(cx: Cx) {
    a_rollup_is_marked(&cx, json!({"max_age": SECOND}), "2s").await;
}

async fn a_rollup_expires(cx: Cx) {
    a_rollup_is_marked(&cx, json!({}), "1s").await;
}

async fn markers_do_not_wait_for_the_age_limit(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    join_all(["file", "memory"].map(async |name| {
        let mut sub = marking(&js, name, json!({"storage": name, "max_age": 60 * SECOND})).await;
        for round in 1..=3 {
            js.publish_with(name, &[("Nats-TTL", "1s")], "message").await;
            assert_eq!(next(&mut sub).await.payload, "message");
            is_marker(&mut sub).await;
            let emptied = [0, 2 * round + 1, 2 * round];
            eventually(PATIENCE, async || extent(&js.info(name).await["state"]) == emptied).await;
        }
    }))
    .await;
}
