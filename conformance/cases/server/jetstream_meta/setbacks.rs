//! Restores, moves and evacuations that meet an obstacle.

use super::assets::{insist, placed, settled, tags, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster_with};
use crate::cases::server::jetstream_cluster::js::{Js, stream, with};
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster an_abandoned_restore_spares_its_successor => [],
    cluster an_evacuation_that_fits_no_single_server => [],
    cluster the_source_of_a_move_is_removed => [],
}

/// Three servers with their names as tags, and a client of server 0, which leads.
async fn three(cx: &Cx) -> (Cluster, Js) {
    let servers = cluster_with(cx, 3, "max_file_store: 100MB", "server_tags: ['{name}']").await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    // The leader places nothing on a server before it has its statistics.
    placed(&js, "probe", 3, json!({})).await;
    js.ask("STREAM.DELETE.probe", Value::Null).await;
    (servers, js)
}

async fn an_abandoned_restore_spares_its_successor(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let (servers, js) = three(&cx).await;
    let request = json!({"config": stream("S", 1, tags(&["S-0"])), "state": {}});
    let begun = js.ask("STREAM.RESTORE.S", request).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    placed(&js, "S", 1, tags(&["S-0"])).await;
    js.publish_many("S", 10).await;
    // A chunk without a reply subject ends the restore sooner than its timeout does.
    let chunks = begun["deliver_subject"].as_str().unwrap().to_owned();
    js.client.publish(chunks, "chunk".into()).await.unwrap();
    js.client.flush().await.unwrap();
    never(Duration::from_secs(1), async || servers.copy(0, "S").await.is_null()).await;
    assert_eq!(js.publish("S", "").await, 11);
}

async fn an_evacuation_that_fits_no_single_server(cx: Cx) {
    crate::exercises!("gap_areas", "2.8");
    let (servers, js) = three(&cx).await;
    let size = |megabytes: u64| json!({"max_bytes": megabytes << 20});
    placed(&js, "X", 1, with(size(50), tags(&["S-0"]))).await;
    placed(&js, "Y", 1, with(size(51), tags(&["S-1"]))).await;
    let names = ["A", "B", "C", "D"];
    for name in names {
        placed(&js, name, 1, with(size(20), tags(&["S-2"]))).await;
        update(&js, name, 1, size(20)).await;
        js.publish(name, "").await;
    }
    servers.sys(0).await.ask("SERVER.EVACUATE", json!({"peer": "S-2"})).await;
    for name in names {
        assert_eq!(settled(&js, name, 1, |at| at < 2).await["state"]["messages"], 1);
    }
}

async fn the_source_of_a_move_is_removed(cx: Cx) {
    crate::exercises!("gap_areas", "2.4");
    let (mut servers, js) = three(&cx).await;
    placed(&js, "S", 1, tags(&["S-1"])).await;
    js.publish("S", "").await;
    // A killed server still counts as online, so it becomes the target and gets no message.
    servers.kill(2);
    update(&js, "S", 1, tags(&["S-2"])).await;
    js.await_answer("STREAM.INFO.S", |info| {
        info["cluster"]["desired"]["status"]["type"] == "quorum"
    })
    .await;
    servers.kill(1);
    servers.start(2).await;
    servers.leader().await;
    eventually(ELECTION, async || !servers.copy(2, "S").await.is_null()).await;
    insist(&js, "STREAM.PEER.REMOVE.S", json!({"peer": "S-1"})).await;
    settled(&js, "S", 1, |at| at == 2).await;
    assert_eq!(js.publish_at_last("S", "").await, 1);
}
