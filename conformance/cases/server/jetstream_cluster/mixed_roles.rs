//! Clusters in which some servers have no JetStream, and requests from there.

use super::cluster::{Cluster, ELECTION};
use crate::Cx;
use crate::kit::eventually;
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster servers_without_jetstream => ["TestJetStreamClusterMixedMode", "TestJetStreamClusterMixedModeColdStartPrune"],
    cluster routes_named_twice => ["TestJetStreamClusterDuplicateRoutesDisruptJetStreamMetaGroup"],
}

async fn servers_without_jetstream(cx: Cx) {
    // More servers without it than with it: those do not count for a majority.
    let mut cluster = Cluster::planned(&cx, 7, "max_file_store: 1GB", "");
    for at in 3..7 {
        cluster.without_jetstream(at);
    }
    cluster.start_all().await;
    eventually(ELECTION, async || {
        for at in 0..3 {
            let meta = cluster.meta(at).await;
            if meta["leader"].is_null() || meta["cluster_size"] != 3 {
                return false;
            }
        }
        true
    })
    .await;
    let js = cluster.js(6).await;
    js.stream("TEST", 3, json!({"subjects": ["foo"]})).await;
    js.publish_many("foo", 10).await;
    js.consumer("TEST", "d", json!({})).await;
    let messages = js.fetch("TEST", "d", 10).await;
    js.ack_all(&messages).await;
    js.await_answer("CONSUMER.INFO.TEST.d", |info| info["ack_floor"]["stream_seq"] == 10).await;
}

async fn routes_named_twice(cx: Cx) {
    let mut cluster = Cluster::planned(&cx, 3, "max_file_store: 1GB", "");
    for at in 0..3 {
        cluster.repeat_routes(at);
    }
    cluster.start_all().await;
    let leader = cluster.ready().await;
    let meta = cluster.meta(leader).await;
    assert_eq!((&meta["cluster_size"], &meta["quorum_needed"]), (&json!(3), &json!(2)));
    cluster.js(0).await.stream("TEST", 3, json!({})).await;
}
