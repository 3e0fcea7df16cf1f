//! Streams and consumers that are deleted, or created again, while one of their servers is down.
//! That server then gets only a snapshot of the meta log.

use super::nemesis::files_below;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{Js, consumer, sequences, stream};
use crate::cases::server::jetstream_cluster::replicas::{
    hand_lead, read_replica, replicas_hold, restart_with_snapshots, stream_led_by_first,
};
use crate::kit::eventually;
use serde_json::{Value, json};
use std::fs;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster a_stream_that_is_created_again => [],
    cluster a_consumer_that_is_created_again => [],
    cluster a_deleted_stream_leaves_no_message => [],
    cluster folders_without_an_identity => [],
}

const OLD: &str = "to be forgotten";

/// Asks until the answer is no error, or says that the stream or consumer is gone.
async fn insist(js: &Js, subject: &str, request: Value) {
    eventually(ELECTION, async || {
        js.soon(subject, request.clone())
            .await
            .is_some_and(|answer| answer["error"].is_null() || answer["error"]["code"] == 404)
    })
    .await;
}

/// A stream `S` with ten messages on three servers, of which the first leads.
async fn ten_messages(cx: &Cx) -> (Cluster, Js) {
    let cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    for _ in 0..10 {
        js.publish("S", OLD).await;
    }
    replicas_hold(&cluster, "S", [10, 1, 10]).await;
    (cluster, js)
}

async fn a_stream_that_is_created_again(cx: Cx) {
    crate::exercises!("gap_areas", "2.2");
    let (mut cluster, js) = ten_messages(&cx).await;
    cluster.kill(2);
    cluster.leader().await;
    insist(&js, "STREAM.DELETE.S", Value::Null).await;
    insist(&js, "STREAM.CREATE.S", stream("S", 3, json!({}))).await;
    for _ in 0..3 {
        js.publish("S", "new").await;
    }
    let js = restart_with_snapshots(&mut cluster).await;
    replicas_hold(&cluster, "S", [3, 1, 3]).await;
    let stored = read_replica(&js, "S", 2).await;
    assert_eq!(Vec::from_iter(stored.iter().map(|copy| &copy.payload)), ["new"; 3]);
}

async fn a_consumer_that_is_created_again(cx: Cx) {
    crate::exercises!("gap_areas", "2.2");
    let (mut cluster, js) = ten_messages(&cx).await;
    js.consumer("S", "C", json!({})).await;
    hand_lead(&js, "S.C", 2).await;
    js.ack_all(&js.fetch("S", "C", 6).await).await;
    // A stop writes the position into the consumer's folder.
    cluster.stop(2).await;
    cluster.start(2).await;
    cluster.healthy(2).await;
    // The server cannot know that its last meta entry is committed, so it opens nothing by itself.
    insist(&js, "STREAM.CREATE.LAST", stream("LAST", 3, json!({}))).await;
    replicas_hold(&cluster, "LAST", [0, 0, 0]).await;
    cluster.kill(2);
    cluster.leader().await;
    insist(&js, "CONSUMER.DELETE.S.C", Value::Null).await;
    let request = json!({"stream_name": "S", "config": consumer("C", json!({}))});
    insist(&js, "CONSUMER.DURABLE.CREATE.S.C", request).await;
    let js = restart_with_snapshots(&mut cluster).await;
    cluster.healthy(2).await;
    assert_eq!(hand_lead(&js, "S.C", 2).await["delivered"]["stream_seq"], 0);
    assert_eq!(sequences(&js.fetch("S", "C", 2).await), [1, 2]);
}

async fn a_deleted_stream_leaves_no_message(cx: Cx) {
    crate::exercises!("gap_areas", "2.2");
    let (mut cluster, js) = ten_messages(&cx).await;
    cluster.kill(2);
    cluster.leader().await;
    insist(&js, "STREAM.DELETE.S", Value::Null).await;
    restart_with_snapshots(&mut cluster).await;
    let has_old = |bytes: Vec<u8>| bytes.windows(OLD.len()).any(|part| part == OLD.as_bytes());
    let store = cluster.store(2);
    // The server removes folders meanwhile, so list them only once the stream's is gone.
    eventually(ELECTION, async || {
        let has_log = match fs::read_dir(store.join("$SYS/_js_")) {
            Ok(groups) => groups.count() > 1,
            Err(_) => files_below(&store.join("$SYS/_wal_"))
                .iter()
                .any(|it| fs::read(it).is_ok_and(has_old)),
        };
        !has_log && fs::read_dir(store.join("$G/streams")).into_iter().flatten().count() == 0
    })
    .await;
    cluster.stop(2).await;
    let mut files = files_below(&store);
    files.retain(|file| fs::read(file).is_ok_and(has_old));
    assert!(files.is_empty(), "{files:?}");
}

/// Upstream's stores have no identities, and a power cut may leave empty ones.
async fn folders_without_an_identity(cx: Cx) {
    crate::exercises!("gap_areas", "2.2");
    let (mut cluster, js) = ten_messages(&cx).await;
    js.consumer("S", "C", json!({"num_replicas": 1})).await;
    js.ack_all(&js.fetch("S", "C", 6).await).await;
    cluster.stop_all().await;
    for at in 0..3 {
        for file in files_below(&cluster.store(at)) {
            match file.ends_with("identity.idx") || file.ends_with("history.idx") {
                true if at == 0 => fs::write(file, "").unwrap(),
                true => fs::remove_file(file).unwrap(),
                false => {}
            }
        }
    }
    cluster.start_all().await;
    cluster.ready().await;
    replicas_hold(&cluster, "S", [10, 1, 10]).await;
    assert_eq!(sequences(&cluster.js(0).await.fetch("S", "C", 1).await), [7]);
    for at in 0..3 {
        assert!(!cluster.store(at).join("$G/set_aside").exists());
    }
}
