//! Mirrors and sources within one cluster.

use super::load::{fill, for_many, spans};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{MS, payloads, stream, take};
use crate::kit::{eventually, never};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/norace_1_test.go",
    cluster many_of_them => ["TestNoRaceJetStreamClusterMaxConsumersAndDirect", "TestNoRaceJetStreamClusterSourcesMuxd", "TestNoRaceJetStreamClusterInterestRetentionDeadlock"],
    cluster of_messages_that_vanish => ["TestNoRaceJetStreamStalledMirrorsAfterExpire", "TestNoRaceJetStreamClusterMirrorExpirationAndMissingSequences", "server/norace_2_test.go::TestNoRaceJetStreamClusterMirrorSkipSequencingBug"],
    cluster of_an_origin_that_is_down => ["server/norace_2_test.go::TestNoRaceJetStreamMirrorAndSourceConsumerFailBackoff"],
}

fn mirror(of: &str) -> Value {
    json!({"mirror": {"name": of}})
}

async fn many_of_them(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for_many(5, async |n| {
        js.stream(&format!("O{n}"), 1, json!({"max_consumers": 1})).await;
        fill(&js, 1000, |_| format!("O{n}")).await;
    })
    .await;
    let sources = Vec::from_iter((0..5).map(|n| json!({"name": format!("O{n}")})));
    js.stream("ALL", 2, json!({"sources": sources})).await;
    for_many(5, async |n| {
        js.stream(&format!("M{n}"), 1, mirror("O0")).await;
        js.holds(&format!("M{n}"), 1000).await;
    })
    .await;
    js.holds("ALL", 5000).await;

    js.stream("INTEREST", 1, json!({"retention": "interest", "storage": "memory"})).await;
    js.stream("COPY", 1, mirror("INTEREST")).await;
    let mut last = 0;
    eventually(ELECTION, async || {
        last = js.publish("INTEREST", "").await;
        js.info("COPY").await["state"]["messages"] != 0
    })
    .await;
    fill(&js, 2000, |_| "INTEREST".into()).await;
    spans(&js, "INTEREST", [0, last + 2001, last + 2000]).await;
    js.await_answer("STREAM.INFO.COPY", |info| info["state"]["last_seq"] == last + 2000).await;
}

async fn of_messages_that_vanish(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let js = cluster.js(leader).await;
    js.stream("KEYS", 1, json!({"subjects": ["k.*"], "max_msgs_per_subject": 1})).await;
    js.stream("WIDE", 3, json!({"mirror": {"name": "KEYS"}, "max_msgs_per_subject": 1})).await;
    fill(&js, 3000, |n| format!("k.{}", if n % 100 == 50 { n - 1 } else { n })).await;
    spans(&js, "WIDE", [2970, 1, 3000]).await;

    let on = |at| json!({"tags": [name(at)]});
    let aged = |age: u64| stream("S", 1, json!({"max_age": age * MS, "placement": on(leader)}));
    js.ask("STREAM.CREATE.S", aged(100)).await;
    js.stream("PAIR", 2, mirror("S")).await;
    fill(&js, 2000, |_| "S".into()).await;
    js.holds("S", 0).await;
    js.ask("STREAM.UPDATE.S", aged(0)).await;
    fill(&js, 1000, |_| "S".into()).await;
    js.await_answer("STREAM.INFO.PAIR", |info| info["state"]["last_seq"] == 3000).await;

    // Messages come and expire while the mirror's server is down.
    js.stream("M", 1, json!({"mirror": {"name": "S"}, "placement": on(follower)})).await;
    spans(&js, "M", [1000, 2001, 3000]).await;
    cluster.stop(follower).await;
    js.ask("STREAM.UPDATE.S", aged(100)).await;
    js.publish_many("S", 10).await;
    js.holds("S", 0).await;
    js.ask("STREAM.UPDATE.S", aged(0)).await;
    cluster.start(follower).await;
    js.publish_many("S", 10).await;
    spans(&js, "M", [1010, 2001, 3020]).await;
}

async fn of_an_origin_that_is_down(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let js = cluster.js(leader).await;
    let on = |at| json!({"tags": [name(at)]});
    js.stream("S", 1, json!({"placement": on(follower)})).await;
    cluster.stop(follower).await;
    let mut requests = js.subscribe("$JS.API.CONSUMER.CREATE.>").await;
    js.stream("M", 1, json!({"mirror": {"name": "S"}, "placement": on(leader)})).await;
    js.stream("A", 1, json!({"sources": [{"name": "S"}], "placement": on(leader)})).await;
    let first = payloads(&take(&mut requests, 2).await).concat();
    assert!(first.contains("$JS.M.") && first.contains("$JS.S."), "{first}");
    never(Duration::from_secs(3), async || requests.next().now_or_never().is_some()).await;
}
