//! When a meta leader gives streams and consumers the peers that they lack, and which ones.

use super::assets::{peers_of, placed, settled};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, name};
use crate::cases::server::jetstream_cluster::filtered::{Filtered, filtered_with_spares};
use crate::cases::server::jetstream_cluster::js::{Js, named};
use crate::cases::server::jetstream_cluster::meddling::{list, peer, servers_in};
use crate::cases::server::jetstream_cluster::raft_traffic::{
    ASSIGN_CONSUMER, LogTap, META, assign,
};
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster an_exclusion_outlasts_its_server => ["TestJetStreamClusterEvacuateExclusionNotClearedByNoOpMigration"],
    cluster a_consumer_on_a_removed_server => ["TestJetStreamClusterPeerRemovalAndConsumerReassignmentOnMetaLeaderChange"],
    cluster the_next_leader_knows_a_spare => ["TestJetStreamClusterPeerRemovalAndStreamReassignmentOnMetaLeaderChange"],
    cluster a_new_server_reports_late => ["TestJetStreamClusterReconcileOnlyForNewMetaPeers"],
    cluster a_new_server_reports_to_the_next_leader => ["TestJetStreamClusterReconcileOnlyForNewMetaPeers"],
    cluster the_first_leader_is_online => ["TestJetStreamClusterSetPreferredToOnlineNode"],
}

/// The beginning of the subjects of a server's statistics.
const STATISTICS: &str = "$SYS.SERVER.";

/// Makes server 0 the meta leader, and creates `S` and `S.C` with three replicas. Returns the meta log, too.
async fn inhabit(servers: &Cluster) -> (Js, LogTap) {
    lead_meta(servers, 0).await;
    let (js, log) = (servers.js(0).await, LogTap::on(&servers.sys(0).await, META).await);
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({})).await;
    (js, log)
}

async fn both_are_on(js: &Js, peers: &[usize]) {
    for asset in ["S", "S.C"] {
        settled(js, asset, peers.len(), |at| peers.contains(&at)).await;
    }
}

/// Takes everything off server 2, for which the meta leader knows no replacement.
async fn evacuate(servers: &Cluster, js: &Js) {
    servers.sys(0).await.ask("SERVER.EVACUATE", json!({"peer_id": peer(2)})).await;
    both_are_on(js, &[0, 1]).await;
}

/// Removes a server from the meta group, which server 0 leads, and stops it.
async fn remove(servers: &mut Cluster, gone: usize) {
    servers.server(gone).allow_errors("JetStream being DISABLED");
    servers.sys(0).await.ask("SERVER.REMOVE", json!({"peer": name(gone)})).await;
    servers.stop(gone).await;
    has_members(servers, servers.running().len()).await;
}

async fn has_members(servers: &Cluster, count: usize) {
    eventually(ELECTION, async || servers.meta(0).await["cluster_size"] == count).await;
}

async fn an_exclusion_outlasts_its_server(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let (js, mut log) = inhabit(&servers).await;
    evacuate(&servers, &js).await;
    let short = log.assignment("S").await["group"].take();
    assert_eq!(servers_in(&short["excluded"]), [2], "{short}");
    remove(&mut servers, 2).await;
    // To forget the exclusion is not worth a change of the group.
    lead_meta(&servers, 1).await;
    never(Duration::from_secs(1), async || log.assignment("S").await["group"] != short).await;

    let new = servers.grow().await;
    both_are_on(&js, &[0, 1, new]).await;
    eventually(ELECTION, async || log.assignment("S").await["group"]["excluded"].is_null()).await;
}

/// A meta leader may lose its lead between the entries for a stream and those for its consumers.
async fn a_consumer_on_a_removed_server(cx: Cx) {
    let mut servers = cluster(&cx, 5).await;
    let (js, mut log) = inhabit(&servers).await;
    let peers = peers_of(&settled(&js, "S", 3, |_| true).await);
    let gone = (1..5).find(|at| !peers.contains(at)).unwrap();
    remove(&mut servers, gone).await;
    let mut stale = log.assignment("S.C").await;
    stale["group"]["peers"] = json!([peers[0], peers[1], gone].map(peer));
    assign(&servers, ASSIGN_CONSUMER, &stale).await;

    lead_meta(&servers, servers.others(0)[0]).await;
    eventually(ELECTION, async || {
        servers_in(&log.assignment("S.C").await["group"]["peers"]) == peers
    })
    .await;
    both_are_on(&js, &peers).await;
}

async fn the_next_leader_knows_a_spare(cx: Cx) {
    let mut servers = filtered_with_spares(&cx, 3, 1, "").await;
    let (js, _) = inhabit(&servers).await;
    let unaware = servers.block(0, &[STATISTICS], &[]);
    servers.start(3).await;
    has_members(&servers, 4).await;
    evacuate(&servers, &js).await;
    lead_meta(&servers, 1).await;
    drop(unaware);
    both_are_on(&js, &[0, 1, 3]).await;
}

async fn a_new_server_reports_late(cx: Cx) {
    first_statistics_heal(filtered_with_spares(&cx, 3, 1, "").await, 0).await;
}

async fn a_new_server_reports_to_the_next_leader(cx: Cx) {
    first_statistics_heal(filtered_with_spares(&cx, 3, 1, "").await, 1).await;
}

async fn first_statistics_heal(mut servers: Filtered, leader: usize) {
    let (js, mut log) = inhabit(&servers).await;
    evacuate(&servers, &js).await;
    let short = log.assignment("S").await;
    let silent = servers.block(3, &[], &[STATISTICS]);
    servers.start(3).await;
    has_members(&servers, 4).await;
    lead_meta(&servers, leader).await;
    // The statistics of the old servers change nothing.
    servers.sys(0).await.client.publish("$SYS.REQ.SERVER.PING", "".into()).await.unwrap();
    never(Duration::from_secs(1), async || log.assignment("S").await != short).await;
    drop(silent);
    both_are_on(&js, &[0, 1, 3]).await;
}

async fn the_first_leader_is_online(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let (js, mut log) = inhabit(&servers).await;
    servers.stop(2).await;
    eventually(ELECTION, async || {
        let meta = servers.meta(0).await;
        list(&meta["replicas"]).any(|peer| peer["name"] == named(2) && peer["offline"] == true)
    })
    .await;
    // The choice is random, so one stream would say little.
    for stream in (0..12).map(|number| format!("S{number}")) {
        js.stream(&stream, 3, Value::Null).await;
        let group = log.assignment(&stream).await["group"].take();
        assert_eq!(servers_in(&group["peers"]), [0, 1, 2]);
        assert!([0, 1].iter().any(|at| group["preferred"] == peer(*at)), "{group}");
    }
}
