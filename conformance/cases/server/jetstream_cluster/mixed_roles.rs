//! Clusters in which some servers have no JetStream, and requests from there.

use super::cluster::{Cluster, ELECTION, SYS};
use super::js::stream;
use crate::Cx;
use crate::kit::eventually;
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster servers_without_jetstream => ["TestJetStreamClusterMixedMode", "TestJetStreamClusterMixedModeColdStartPrune"],
    cluster routes_named_twice => ["TestJetStreamClusterDuplicateRoutesDisruptJetStreamMetaGroup"],
    cluster an_account_on_servers_without_jetstream => ["TestJetStreamClusterMixedMode"],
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

async fn an_account_on_servers_without_jetstream(cx: Cx) {
    let accounts = format!(
        "no_auth_user: u\naccounts {{ {SYS}\nU {{ jetstream: enabled, users: [{{ user: u, password: p }}] }} }}"
    );
    let mut cluster = Cluster::planned(&cx, 5, "max_file_store: 1GB", &accounts);
    for at in 3..5 {
        cluster.without_jetstream(at);
    }
    cluster.start_all().await;
    let (js, config) = (cluster.js(4).await, stream("TEST", 3, json!({})));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.TEST", config.clone()).await.is_some())
        .await;
    assert_eq!(js.publish("TEST", "").await, 1);
    for at in 0..3 {
        eventually(ELECTION, async || {
            let jsz = cluster.server(at).json("/jsz").await;
            jsz["meta_cluster"]["cluster_size"] == 3 && jsz["messages"] == 1
        })
        .await;
    }
}
