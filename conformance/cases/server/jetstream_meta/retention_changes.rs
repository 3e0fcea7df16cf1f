//! Changes of a stream's retention, which decides whether an ephemeral consumer needs all of its peers.

use super::assets::{peers_of, placed, settled, tags, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::filtered::{Block, Filtered, filtered};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, leader_of, sequences, stream, with};
use crate::cases::server::jetstream_cluster::meddling::{Entries, list};
use crate::cases::server::jetstream_cluster::raft_traffic::{LogTap, META};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, replicas_hold, stored_copy};
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster to_limits_and_more_replicas => ["TestJetStreamClusterConsumerNoAutoScaleOnRetentionChange"],
    cluster no_move_meanwhile => ["TestJetStreamClusterRetentionChangeMoveExclusion"],
    cluster more_replicas_meanwhile => ["TestJetStreamClusterRetentionChangeOriginSurvivesScale"],
    cluster interest_waits_for_the_consumer => ["TestJetStreamClusterRetentionChangeWaitsForConsumerParity"],
}

fn interest() -> Value {
    json!({"retention": "interest"})
}

/// Creates a consumer of `S` without a name or a number of replicas. Returns its asset and its info.
async fn ephemeral(js: &Js, more: Value) -> (String, Value) {
    let config = with(json!({"ack_policy": "explicit", "inactive_threshold": 600 * SECOND}), more);
    let info = js.ask("CONSUMER.CREATE.S", json!({"stream_name": "S", "config": config})).await;
    (format!("S.{}", info["name"].as_str().unwrap()), info)
}

/// Keeps the meta leader from hearing how far a consumer on `host` has come.
async fn hold_up_consumer(servers: &Filtered, host: usize) -> Block {
    let leader = servers.others(host)[0];
    lead_meta(servers, leader).await;
    servers.block(leader, &["$SYS.JSC.CONSUMER.ASSIGNMENT.RECONCILE"], &[])
}

async fn all_have_interest(servers: &Cluster) {
    for at in servers.running() {
        eventually(ELECTION, async || {
            servers.copy(at, "S").await["config"]["retention"] == "interest"
        })
        .await;
    }
}

async fn to_limits_and_more_replicas(cx: Cx) {
    let servers = cluster(&cx, 5).await;
    let leader = servers.leader().await;
    let js = servers.js(leader).await;
    placed(&js, "S", 3, interest()).await;
    let (asset, _) = ephemeral(&js, json!({})).await;
    settled(&js, &asset, 3, |_| true).await;
    let mut entries = Entries::of(&servers.sys(leader).await, META).await;
    update(&js, "S", 5, json!({})).await;
    tokio::join!(settled(&js, "S", 5, |_| true), settled(&js, &asset, 1, |_| true));
    never(Duration::from_secs(2), async || {
        let info = js.poll(&format!("CONSUMER.INFO.{asset}"), Value::Null).await;
        info.is_some_and(|info| peers_of(&info).len() > 1)
    })
    .await;
    // It has not followed the stream even for a moment.
    let assignments = entries.assignments_so_far();
    let own = assignments.iter().filter(|one| one["consumer"].is_object());
    let sizes = Vec::from_iter(own.map(|one| list(&one["group"]["peers"]).count()));
    assert!(sizes.last() == Some(&1) && sizes.iter().all(|size| *size <= 3), "{sizes:?}");
}

async fn no_move_meanwhile(cx: Cx) {
    let servers = filtered(&cx, 3, "").await;
    lead_meta(&servers, 0).await;
    let (js, mut log) = (servers.js(0).await, LogTap::on(&servers.sys(0).await, META).await);
    placed(&js, "S", 3, json!({})).await;
    hand_lead(&js, "S", 1).await;
    // Without a consumer that needs more peers, the oracle changes the retention in one step.
    ephemeral(&js, json!({})).await;
    let unheard = servers.block(0, &["$SYS.JSC.STREAM.ASSIGNMENT.RECONCILE"], &[]);
    update(&js, "S", 3, interest()).await;
    eventually(ELECTION, async || log.assignment("S").await["group"]["desired"].is_object()).await;
    let desired = log.assignment("S").await["group"]["desired"].take();
    assert!(desired["move"].is_null() && desired["origin"]["replicas"] == 3, "{desired}");
    let moved = stream("S", 3, with(interest(), tags(&["elsewhere"])));
    let refused = js.try_ask("STREAM.UPDATE.S", moved).await;
    assert_eq!(
        refused["error"]["description"], "stream reconfiguration already in progress",
        "{refused}"
    );
    drop(unheard);
    assert_eq!(settled(&js, "S", 3, |_| true).await["config"]["retention"], "interest");
    all_have_interest(&servers).await;
}

async fn more_replicas_meanwhile(cx: Cx) {
    let servers = filtered(&cx, 5, "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    let (asset, info) = ephemeral(&js, json!({})).await;
    assert_eq!(peers_of(&info).len(), 1);
    let unheard = hold_up_consumer(&servers, leader_of(&info)).await;
    for replicas in [3, 5] {
        let info = update(&js, "S", replicas, interest()).await;
        assert_eq!(info["cluster"]["desired"]["origin"]["retention"], "limits", "{info}");
    }
    drop(unheard);
    tokio::join!(settled(&js, "S", 5, |_| true), settled(&js, &asset, 5, |_| true));
    all_have_interest(&servers).await;
    js.publish("S", "").await;
    js.ack_all(&js.fetch("S", &asset[2..], 1).await).await;
    replicas_hold(&servers, "S", [0, 2, 1]).await;
}

async fn interest_waits_for_the_consumer(cx: Cx) {
    let servers = filtered(&cx, 3, "").await;
    let (js, subjects) = (servers.js(0).await, json!({"subjects": ["wanted", "other"]}));
    placed(&js, "S", 3, subjects.clone()).await;
    let (asset, info) = ephemeral(&js, json!({"filter_subject": "wanted"})).await;
    assert_eq!(peers_of(&info).len(), 1);
    let unheard = hold_up_consumer(&servers, leader_of(&info)).await;
    update(&js, "S", 3, with(subjects, interest())).await;
    // Under interest, no replica would keep the second one, and only the consumer's the first.
    for subject in ["wanted", "other"] {
        js.publish(subject, "").await;
    }
    replicas_hold(&servers, "S", [2, 1, 2]).await;
    never(Duration::from_secs(1), async || {
        let mut has_dropped = false;
        for at in 0..3 {
            has_dropped |= servers.copy(at, "S").await["state"]["messages"] != 2;
        }
        has_dropped
    })
    .await;

    drop(unheard);
    settled(&js, "S", 3, |_| true).await;
    settled(&js, &asset, 3, |_| true).await;
    all_have_interest(&servers).await;
    let unwanted = js.publish("other", "").await;
    assert_eq!(stored_copy(&js, "S", unwanted).await, None);
    assert_eq!(sequences(&js.fetch("S", &asset[2..], 1).await), [1]);
}
