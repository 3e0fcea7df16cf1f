//! Messages that expire while the leader does not learn that its proposals to remove them have a quorum.

use super::filtered::{Block, Filtered, filtered};
use super::js::{Js, SECOND, with};
use super::raft_traffic::LogTap;
use super::replicas::{raft_group, replicas_hold, stored_copy, stream_led_by_first};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, never};
use futures_util::future::join_all;
use nats_server::raft::wire::EntryKind;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster in_their_order => ["TestJetStreamClusterSDMInflightTTL"],
    cluster the_later_one_first => ["TestJetStreamClusterSDMMsgTTLReverseExpiry"],
    cluster one_proposal_is_enough => ["TestJetStreamClusterSDMMaxAgeRemoveMsgProposalLimitRetries"],
}

const MARKER: &str = "Nats-Marker-Reason: MaxAge";

/// A stream in files and one in memory, named so and led by server 0.
const STREAMS: [&str; 2] = ["file", "memory"];

/// Creates [`STREAMS`], and publishes a message with each of these headers to both. Returns their logs from
/// then on, and what keeps the followers' answers from the leader.
async fn unconfirmed(
    cluster: &Filtered,
    js: &Js,
    config: Value,
    messages: &[&[(&str, &str)]],
) -> (Vec<LogTap>, Block) {
    let mut groups = Vec::new();
    for name in STREAMS {
        let own = json!({"storage": name, "subjects": [name, format!("{name}.other")]});
        groups.push(raft_group(&stream_led_by_first(js, name, with(own, config.clone())).await));
    }
    let (sys, mut logs) = (cluster.sys(0).await, Vec::new());
    for name in STREAMS {
        for headers in messages {
            let answer = js.publish_with(name, headers, "").await;
            assert!(answer["error"].is_null(), "{answer}");
        }
    }
    let block = cluster.block(0, &["$NRG.R."], &[]);
    for group in groups {
        logs.push(LogTap::on(&sys, &group).await);
    }
    (logs, block)
}

fn proposals(log: &mut LogTap) -> Vec<String> {
    let normal = log.entries().into_iter().filter(|(_, kind, _)| *kind == EntryKind::Normal);
    normal.map(|(.., data)| String::from_utf8_lossy(&data).into_owned()).collect()
}

async fn markers_are_proposed(logs: &mut [LogTap]) {
    for log in logs {
        eventually(PATIENCE, async || proposals(log).iter().any(|entry| entry.contains(MARKER)))
            .await;
    }
}

/// Publishes to `<stream><suffix>`. Only that message and one marker before it are left, and the log has
/// so many new entries.
async fn only_a_marker_is_left(
    (cluster, js): (&Filtered, &Js),
    logs: &mut [LogTap],
    suffix: &str,
    marker: u64,
    entries: usize,
) {
    let published = join_all(STREAMS.map(|name| js.publish(&format!("{name}{suffix}"), ""))).await;
    assert_eq!(published, [marker + 1; 2]);
    for (name, log) in STREAMS.into_iter().zip(logs) {
        let stored = stored_copy(js, name, marker).await.expect("a marker");
        assert!(stored.subject == name && stored.headers.contains(MARKER), "{stored:?}");
        replicas_hold(cluster, name, [2, marker, marker + 1]).await;
        // A removal is repeated after two seconds, which a busy machine may take. Markers never are equal.
        let distinct = BTreeSet::from_iter(proposals(log));
        assert_eq!(distinct.len(), entries, "{name}: {distinct:?}");
    }
}

/// The first message to expire is only removed. The other one is then the subject's last.
async fn two_expire(cx: &Cx, ttls: [&str; 2], suffix: &str) {
    let cluster = filtered(cx, 3, "").await;
    let (js, config) = (cluster.js(0).await, json!({"subject_delete_marker_ttl": 4 * SECOND}));
    let messages = [&[("Nats-TTL", ttls[0])][..], &[("Nats-TTL", ttls[1])]];
    let (mut logs, block) = unconfirmed(&cluster, &js, config, &messages).await;
    markers_are_proposed(&mut logs).await;
    for name in STREAMS {
        assert_eq!(cluster.copy(0, name).await["state"]["messages"], 2);
    }
    drop(block);
    only_a_marker_is_left((&cluster, &js), &mut logs, suffix, 3, 3).await;
}

async fn in_their_order(cx: Cx) {
    two_expire(&cx, ["4s", "5s"], "").await;
}

async fn the_later_one_first(cx: Cx) {
    two_expire(&cx, ["5s", "4s"], ".other").await;
}

async fn one_proposal_is_enough(cx: Cx) {
    let cluster = filtered(&cx, 3, "").await;
    let js = cluster.js(0).await;
    let config = json!({"max_age": 3 * SECOND, "subject_delete_marker_ttl": 3600 * SECOND});
    let (mut logs, block) = unconfirmed(&cluster, &js, config, &[&[]]).await;
    markers_are_proposed(&mut logs).await;
    // The store looks at its expired message several times a second.
    never(Duration::from_millis(800), async || logs.iter_mut().any(|log| proposals(log).len() > 1))
        .await;
    drop(block);
    only_a_marker_is_left((&cluster, &js), &mut logs, "", 2, 2).await;
}
