//! Committed entries that no server can read, as a later release might write them.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::replicas::{
    consumer_led_by_first, raft_group, replicas_hold, stream_led_by_first,
};
use crate::kit::eventually;
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster in_the_meta_log => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterMalformedMetaEntrySetsWriteErr"],
    better in_the_log_of_an_asset => "unreadable-entry",
}

/// Proposes an unknown operation, and waits until the health check of some server fails.
async fn poison(cluster: &Cluster, group: &str, health: &str) -> usize {
    for at in 0..3 {
        for line in [
            "ritical write error",
            "could not decode an entry of",
            "unknown meta entry op type: 255",
        ] {
            cluster.server(at).allow_errors(line);
        }
    }
    let sys = cluster.sys(0).await;
    sys.client.publish(format!("$NRG.P.{group}"), vec![255, 1, 2, 3].into()).await.unwrap();
    sys.client.flush().await.unwrap();
    let mut failing = 0;
    eventually(ELECTION, async || {
        failing = (failing + 1) % 3;
        let server = cluster.server(failing);
        server.log().contains("ritical write error") && server.get(health).await.status == 503
    })
    .await;
    failing
}

async fn in_the_meta_log(cx: Cx) {
    crate::exercises!("gap_areas", "2.10");
    let cluster = cluster(&cx, 3).await;
    poison(&cluster, "_meta_", "/healthz").await;
}

async fn in_the_log_of_an_asset(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let stream = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    stream_led_by_first(&js, "T", json!({})).await;
    let consumer = raft_group(&consumer_led_by_first(&js, "T", json!({})).await);
    if cx.on_upstream() {
        return;
    }
    let of_consumer = "/healthz?account=$G&stream=T&consumer=C";
    let failing = poison(&cluster, &consumer, of_consumer).await;
    // Other groups go on.
    js.publish("T", "").await;
    replicas_hold(&cluster, "T", [1, 1, 1]).await;
    poison(&cluster, &stream, "/healthz?account=$G&stream=S").await;
    // No snapshot covers the entry, so a restart does not get around it.
    cluster.stop(failing).await;
    cluster.start(failing).await;
    cluster.server(failing).allow_errors("ritical write error");
    cluster.server(failing).allow_errors("could not decode an entry of");
    eventually(ELECTION, async || cluster.server(failing).get(of_consumer).await.status == 503)
        .await;
}
