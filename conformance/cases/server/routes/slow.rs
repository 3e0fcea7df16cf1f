//! Servers that read too slowly.

use crate::Cx;
use crate::cases::peers::{CLUSTER, remotes, route, settle};
use crate::cases::server::client::slow::{MORE_THAN_BUFFERS, flood};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::json;

crate::cases! {
    "server/routes_test.go",
    wire a_server_that_stopped_reading => ["TestRouteNoLeakOnSlowConsumer", "TestRouteConfigureWriteDeadline", "TestRouteConfigureWriteTimeoutPolicy"],
    wire a_server_that_catches_up => ["TestRouteSlowConsumerRecover"],
}

/// Waits until the figures show one slow route and nothing else, and each line of the log.
async fn slow(server: &Server) {
    let slow = json!({"clients": 0, "routes": 1, "gateways": 0, "leafs": 0});
    eventually(PATIENCE, async || {
        let (varz, count) =
            (server.varz().await, server.log().matches(" - Slow Consumer ").count());
        varz["slow_consumers"] == count && varz["slow_consumer_stats"] == slow
    })
    .await;
}

async fn a_server_that_stopped_reading(cx: Cx) {
    crate::exercises!("config_keys", "cluster|write_deadline", "cluster|write_timeout");
    for (policy, retries) in [("default", true), ("retry", true), ("close", false)] {
        let config = format!(
            "no_sys_acc: true\nwrite_deadline: '60s'\ncluster {{ name: C, listen: '127.0.0.1:-1', \
             write_deadline: '1s', write_timeout: {policy} }}"
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        let mut other = route(&server, "other").await;
        other.send("RS+ $G foo\r\n").await;
        settle(&mut other).await;
        flood(&server).await;
        server.log_line("Slow Consumer Detected: WriteDeadline of 1s exceeded").await;
        server.log_line("connection closed: Slow Consumer (Write Deadline)").await;
        assert_eq!(server.log().contains("Slow Consumer State"), retries, "{policy}");
        slow(&server).await;
        assert!(remotes(&server).await.is_empty());
    }
}

async fn a_server_that_catches_up(cx: Cx) {
    let config = CLUSTER.replace("listen", "write_deadline: '1s', listen");
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    let mut other = route(&server, "other").await;
    other.send("RS+ $G foo\r\n").await;
    settle(&mut other).await;
    let reading = async {
        server.log_line("Slow Consumer Detected: WriteDeadline of 1s exceeded").await;
        let mut messages = 0;
        while messages < MORE_THAN_BUFFERS / 65536 {
            messages += usize::from(other.read_line().await.starts_with("RMSG $G foo"));
        }
    };
    tokio::join!(flood(&server), reading);
    server.log_line("Slow Consumer Recovered").await;
    settle(&mut other).await;
    assert_eq!(server.varz().await["slow_consumer_stats"]["routes"], 1);
    assert_eq!(remotes(&server).await.len(), 1);
}
