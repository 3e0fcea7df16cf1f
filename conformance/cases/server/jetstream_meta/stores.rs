//! Replicas in encrypted files, and messages that are too large for any file.

use super::assets::placed;
use super::sites::Sites;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, SYS, cluster_with};
use crate::cases::server::jetstream_cluster::js::leader_of;
use crate::cases::server::jetstream_cluster::replicas::{
    hand_lead, log_dir, raft_group, raft_state, read_replica, replicas_hold, stream_led_by_first,
};
use serde_json::json;
use std::path::{Path, PathBuf};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster no_start_without_the_key => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterBadEncryptKey"],
    cluster snapshots_of_an_encrypted_log => ["TestJetStreamClusterEncryptedDoubleSnapshotBug"],
    cluster a_log_with_cut_keys => ["TestJetStreamClusterEncryptedReplicaRecoversFromCorruptKeyFile"],
    cluster too_large_to_replicate => ["TestJetStreamClusterRejectLargePublishesBeforeProposal"],
    cluster too_large_to_mirror => ["TestJetStreamClusterMirrorRejectsLargeMessagesBeforeProposal"],
}

const KEY: &str = "key: 'a long secret'";

/// A payload whose record is longer than the 32 MiB that a file allows.
const OVERSIZED: usize = (32 << 20) + 1024;

fn files(folder: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

async fn no_start_without_the_key(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("C", 3, KEY, "", &format!("accounts {{ {SYS} }}"));
    let mut servers = sites.launched(&cx).await;
    servers.ready().await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish_many("S", 5).await;
    replicas_hold(&servers, "S", [5, 1, 5]).await;
    servers.stop(2).await;
    let exit = cx.launch().config(&sites.configs[2].replace(KEY, "key: ''")).run().await;
    assert_eq!(exit.code, Some(1), "{exit:?}");
    assert!(exit.stderr.contains("Can't start JetStream"), "{exit:?}");
    // The attempt has destroyed nothing: the server has its messages without the others.
    servers.stop_all().await;
    servers.start(2).await;
    replicas_hold(&servers, "S", [5, 1, 5]).await;
}

/// A server takes a snapshot and shortens its log when it stops.
async fn snapshots_of_an_encrypted_log(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, KEY, "").await;
    let js = servers.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish_many("S", 50).await;
    let mut snapshots = Vec::new();
    for (removed, held) in [(&[][..], [51, 1, 51]), (&[1, 11, 22, 51], [48, 2, 52])] {
        js.publish("S", "between").await;
        for seq in removed {
            js.ask("STREAM.MSG.DELETE.S", json!({"seq": seq})).await;
        }
        replicas_hold(&servers, "S", held).await;
        servers.stop(2).await;
        let taken = files(&log_dir(&servers, 2, &group).join("snapshots"));
        assert!(!taken.is_empty() && taken != snapshots, "{taken:?}");
        snapshots = taken;
        servers.start(2).await;
        servers.ready().await;
        servers.healthy(2).await;
    }
    js.publish("S", "last").await;
    replicas_hold(&servers, "S", [49, 2, 53]).await;
    assert_eq!(read_replica(&js, "S", 0).await, read_replica(&js, "S", 2).await);
}

async fn a_log_with_cut_keys(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, KEY, "").await;
    let js = servers.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    // The first length is too short for a key; the second one only fails to decrypt.
    for (length, total) in [(0, 200), (70, 400)] {
        js.publish_many("S", 100).await;
        replicas_hold(&servers, "S", [total - 100, 1, total - 100]).await;
        servers.stop(2).await;
        let mut keys = files(&log_dir(&servers, 2, &group).join("msgs"));
        keys.retain(|file| file.extension().is_some_and(|extension| extension == "key"));
        assert!(!keys.is_empty());
        for key in keys {
            std::fs::File::options().write(true).open(key).unwrap().set_len(length).unwrap();
        }
        js.publish_many("S", 100).await;
        servers.start(2).await;
        replicas_hold(&servers, "S", [total, 1, total]).await;
        servers.healthy(2).await;
    }
    assert_eq!(read_replica(&js, "S", 0).await, read_replica(&js, "S", 2).await);
}

async fn roomy(cx: &Cx) -> Cluster {
    cluster_with(cx, 3, "", &format!("max_payload: {}", OVERSIZED + 1024)).await
}

async fn too_large_to_replicate(cx: Cx) {
    let servers = roomy(&cx).await;
    let js = servers.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "first").await;
    let entries = async || raft_state(&servers, 0, &group).await["pindex"].as_u64().unwrap();
    let before = entries().await;
    let error = js.publish_with("S", &[], &"x".repeat(OVERSIZED)).await["error"].take();
    assert!(error["err_code"] == 10077 && error["description"] == "message too large", "{error}");
    assert_eq!(entries().await, before);
    assert_eq!(js.publish("S", "second").await, 2);
    replicas_hold(&servers, "S", [2, 1, 2]).await;
    for at in 0..3 {
        servers.healthy(at).await;
    }
}

async fn too_large_to_mirror(cx: Cx) {
    let servers = roomy(&cx).await;
    let holder = leader_of(&servers.js(0).await.stream("O", 1, json!({"storage": "memory"})).await);
    let js = servers.js(holder).await;
    js.stream("M", 3, json!({"mirror": {"name": "O"}})).await;
    hand_lead(&js, "M", holder).await;
    js.publish("O", &"x".repeat(OVERSIZED)).await;
    servers.server(holder).log_line("message too large").await;
    replicas_hold(&servers, "M", [0, 0, 0]).await;
    // The mirror goes on after it, on all replicas.
    js.publish("O", "small").await;
    replicas_hold(&servers, "M", [1, 2, 2]).await;
    for at in 0..3 {
        servers.healthy(at).await;
    }
}
