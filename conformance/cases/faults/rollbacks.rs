//! A majority that is restored from older volumes, and does not notice.

use super::nemesis::files_below;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster};
use crate::cases::server::jetstream_cluster::replicas::{replicas_hold, stream_led_by_first};
use crate::kit::{eventually, never};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    better the_third_replica_is_unhealthy => "replica-rolled-back",
}

async fn the_third_replica_is_unhealthy(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.publish_many("S", 5).await;
    replicas_hold(&cluster, "S", [5, 1, 5]).await;
    let files = (0..2).flat_map(|at| files_below(&cluster.store(at)));
    let volumes: Vec<_> = files.filter_map(|file| Some((fs::read(&file).ok()?, file))).collect();
    for _ in 0..15 {
        js.publish("S", "lost").await;
    }
    replicas_hold(&cluster, "S", [20, 1, 20]).await;
    // A replica writes its stream's files some time after its log.
    let has_all = |file: &PathBuf| {
        let is_block = file.ends_with("streams/S/msgs/1.blk");
        is_block && memchr::memmem::find_iter(&fs::read(file).unwrap(), b"lost").count() == 15
    };
    eventually(ELECTION, async || files_below(&cluster.store(2)).iter().any(has_all)).await;
    (0..3).for_each(|at| cluster.kill(at));
    if cx.on_upstream() {
        return;
    }
    (0..2)
        .flat_map(|at| files_below(&cluster.store(at)))
        .for_each(|it| fs::remove_file(it).unwrap());
    volumes.iter().for_each(|(content, file)| fs::write(file, content).unwrap());
    cluster.start(0).await;
    cluster.start(1).await;
    let js = cluster.js(0).await;
    for _ in 0..30 {
        js.publish_at_last("S", "new").await;
    }
    cluster.start(2).await;
    let third = cluster.server(2);
    eventually(ELECTION, async || third.log().contains("lacks entries that are committed")).await;
    never(Duration::from_secs(3), async || third.get("/healthz").await.status == 200).await;
    assert_eq!(cluster.copy(2, "S").await["state"]["messages"], 20);
}
