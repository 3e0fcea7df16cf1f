//! A removed server that returns empty under its old name, as a pod does.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::named;
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster a_successor_keeps_jetstream_on => [],
}

async fn a_successor_keeps_jetstream_on(cx: Cx) {
    crate::exercises!("gap_areas", "2.4");
    let mut cluster = cluster(&cx, 3).await;
    let leader = cluster.leader().await;
    let gone = cluster.others(leader)[0];
    cluster.stop(gone).await;
    std::fs::remove_dir_all(cluster.store(gone)).unwrap();
    let sys = cluster.sys(leader).await;
    sys.ask("SERVER.REMOVE", json!({"peer": named(gone)})).await;
    eventually(ELECTION, async || cluster.meta(leader).await["cluster_size"] == 2).await;
    cluster.start(gone).await;
    let server = cluster.server(gone);
    eventually(ELECTION, async || cluster.meta(gone).await["leader"] == named(leader)).await;
    never(Duration::from_secs(3), async || server.json("/jsz").await["disabled"] == true).await;
    // Only the leader that removed a server refuses its name for five minutes.
    cluster.stop_all().await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    eventually(ELECTION, async || cluster.meta(leader).await["cluster_size"] == 3).await;
    let js = cluster.js(gone).await;
    eventually(ELECTION, async || js.poll("INFO", Value::Null).await.is_some()).await;
}
