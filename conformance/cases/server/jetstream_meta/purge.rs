//! Purging an account's streams from all servers.

use super::assets::placed;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster also_from_a_server_that_was_down => ["TestJetStreamClusterAccountPurge"],
}

async fn also_from_a_server_that_was_down(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let (leader, absent) = (servers.leader().await, servers.follower().await);
    let (js, streams) = (servers.js(leader).await, [("ONE", 1), ("THREE", 3)]);
    for (name, replicas) in streams {
        placed(&js, name, replicas, json!({})).await;
        js.consumer(name, "C", json!({})).await;
        js.publish(name, "").await;
    }
    servers.stop(absent).await;
    let answer = servers.sys(leader).await.ask("ACCOUNT.PURGE.$G", Value::Null).await;
    assert_eq!(answer["initiated"], true);
    js.await_answer("STREAM.NAMES", |names| names["total"] == 0).await;
    servers.start(absent).await;
    for at in 0..3 {
        let folder = servers.store(at).join("$G/streams");
        eventually(ELECTION, async || {
            servers.server(at).json("/jsz").await["streams"] == 0
                && streams.iter().all(|(name, _)| !folder.join(name).exists())
        })
        .await;
    }
}
