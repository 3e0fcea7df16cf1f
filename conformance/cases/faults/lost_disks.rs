//! Servers that return with an empty disk, while the meta log still has the cluster's whole past.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, cluster_with};
use crate::cases::server::jetstream_cluster::js::{followers_of, is_current, leader_of, stream};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, replicas_hold};
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::fs::remove_dir_all;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster the_origin_of_scaled_streams => [],
    better no_vote_for_a_stale_replica => "replica-short-log",
}

/// The old entries make the server the only peer of each stream, and then scale it up.
async fn the_origin_of_scaled_streams(cx: Cx) {
    crate::exercises!("gap_areas", "2.6");
    let mut cluster = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let js = cluster.js(1).await;
    let names = ["A", "B", "C", "D", "E", "F"];
    for name in names {
        let (create, update) = (format!("STREAM.CREATE.{name}"), format!("STREAM.UPDATE.{name}"));
        let placed = stream(name, 1, json!({"placement": {"tags": ["S-0"]}}));
        eventually(ELECTION, async || js.poll(&create, placed.clone()).await.is_some()).await;
        js.publish_many(name, 5).await;
        for replicas in [1, 3] {
            let config = stream(name, replicas, json!({}));
            eventually(ELECTION, async || js.poll(&update, config.clone()).await.is_some()).await;
        }
    }
    for name in names {
        js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
            is_current(info)
                && followers_of(info).len() == 2
                && info["cluster"]["desired"].is_null()
        })
        .await;
        replicas_hold(&cluster, name, [5, 1, 5]).await;
    }
    cluster.stop(0).await;
    remove_dir_all(cluster.store(0)).unwrap();
    cluster.start(0).await;
    cluster.healthy(0).await;
    for name in names {
        replicas_hold(&cluster, name, [5, 1, 5]).await;
    }
    hand_lead(&js, "A", 0).await;
    assert_eq!(js.publish_at_last("A", "new").await, 6);
    replicas_hold(&cluster, "A", [6, 1, 6]).await;
}

/// With five servers the meta group has a leader while the stream has none.
async fn no_vote_for_a_stale_replica(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let info = js.await_answer("STREAM.INFO.S", is_current).await;
    let (complete, followers) = (leader_of(&info), followers_of(&info));
    let [emptied, stale] = followers[..] else { panic!("{info}") };
    let other = (0..5).find(|at| *at != complete && !followers.contains(at)).unwrap();
    let js = cluster.js(other).await;
    js.publish_many("S", 5).await;
    cluster.same("S", 3).await;
    cluster.stop(stale).await;
    js.publish_many("S", 15).await;
    cluster.stop(emptied).await;
    remove_dir_all(cluster.store(emptied)).unwrap();
    cluster.stop(complete).await;
    cluster.start(stale).await;
    cluster.leader().await;
    cluster.start(emptied).await;
    eventually(ELECTION, async || !cluster.copy(emptied, "S").await.is_null()).await;
    // Upstream's servers elect the stale replica now and then.
    if cx.on_upstream() {
        return;
    }
    never(Duration::from_secs(12), async || {
        let info = js.poll("STREAM.INFO.S", Value::Null).await;
        info.is_some_and(|info| info["cluster"]["leader"].is_string())
    })
    .await;
    cluster.start(complete).await;
    js.stream_leader("S").await;
    assert_eq!(cluster.same("S", 3).await["messages"], 20);
}
