//! Leaf nodes that read too slowly.

use crate::Cx;
use crate::cases::leafs::hub;
use crate::cases::peers::{leaf, settle};
use crate::cases::server::client::slow::flood;
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/leafnode_test.go",
    wire slow_leaf_nodes => ["TestLeafNodeSlowConsumer", "TestLeafNodeConfigureWriteDeadline", "TestLeafNodeConfigureWriteTimeoutPolicy"],
}

async fn slow_leaf_nodes(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|write_deadline", "leafnodes|write_timeout");
    for (policy, retries) in [("default", true), ("retry", true), ("close", false)] {
        let block = format!("write_deadline: '1s', write_timeout: {policy}, compression: off");
        let hub = hub(&cx, &block, "write_deadline: '60s'").await;
        let mut other = leaf(&hub, json!({})).await;
        other.send("LS+ foo\r\n").await;
        settle(&mut other).await;
        flood(&hub).await;
        hub.log_line("Slow Consumer Detected: WriteDeadline of 1s exceeded").await;
        hub.log_line("connection closed: Slow Consumer (Write Deadline)").await;
        assert_eq!(hub.log().contains("Slow Consumer State"), retries, "{policy}");
        eventually(PATIENCE, async || {
            let (varz, count) = (hub.varz().await, hub.log().matches(" - Slow Consumer ").count());
            let slow = json!({"clients": 0, "routes": 0, "gateways": 0, "leafs": count});
            varz["slow_consumers"] == count && varz["slow_consumer_stats"] == slow
        })
        .await;
    }
}
