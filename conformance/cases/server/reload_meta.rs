//! Reloaded options take effect in a running meta group.

use super::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, cluster_with};
use super::jetstream_cluster::js::stream;
use crate::Cx;
use crate::kit::{PATIENCE, eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/reload_test.go",
    cluster when_the_log_is_compacted => [],
    cluster another_name_of_the_cluster => [],
}

/// Replaces a text in the configuration of each server, and reloads it.
async fn amend_all(servers: &mut Cluster, old: &str, new: &str) {
    for at in servers.running() {
        servers.configure(at, old, new);
        servers.reload(at).await;
    }
}

async fn when_the_log_is_compacted(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|meta_compact", "jetstream|meta_compact_size");
    const STREAMS: u64 = 6;
    let mut old = "meta_compact: 1000000";
    let mut servers = cluster_with(&cx, 2, old, "").await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    for (round, new, compacts) in [
        ("A", "meta_compact: 1", true),
        ("B", "meta_compact_size: 1000000", false),
        ("C", "meta_compact_size: 1", true),
        ("D", "meta_compact: 1000000", false),
    ] {
        amend_all(&mut servers, old, new).await;
        old = new;
        for n in 0..STREAMS {
            let name = format!("{round}{n}");
            let subject = format!("STREAM.CREATE.{name}");
            let config = stream(&name, 1, json!({"storage": "memory"}));
            eventually(ELECTION, async || js.poll(&subject, config.clone()).await.is_some()).await;
        }
        // Upstream compares the log with its limits when a server becomes the leader.
        let former = servers.leader().await;
        eventually(ELECTION, async || {
            let has_moved = servers.leader().await != former;
            if !has_moved {
                sys.poll("META.LEADER.STEPDOWN", Value::Null).await;
            }
            has_moved
        })
        .await;
        let is_short = async || {
            let meta = servers.meta(1 - former).await;
            meta["snapshot"]["pending_entries"].as_u64().unwrap() < STREAMS
        };
        if compacts {
            eventually(PATIENCE, is_short).await;
        } else {
            never(Duration::from_millis(200), is_short).await;
        }
    }
}

async fn another_name_of_the_cluster(cx: Cx) {
    crate::exercises!("config_keys", "cluster|name");
    let mut servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    assert_eq!(js.stream("S", 1, json!({})).await["cluster"]["name"], "C");
    for at in 0..2 {
        // The servers refuse each other until both have the new name.
        servers.server(at).allow_errors("Rejecting connection, cluster name");
        servers.server(at).allow_errors("cluster name from remote server conflicts");
    }
    amend_all(&mut servers, "name: C,", "name: D,").await;
    for at in 0..2 {
        assert_eq!(servers.meta(at).await["name"], "D");
    }
    js.await_answer("STREAM.INFO.S", |info| info["cluster"]["name"] == "D").await;
}
