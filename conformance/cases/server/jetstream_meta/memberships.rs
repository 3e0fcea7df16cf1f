//! The members of a stream's Raft group follow its assignment, also when some are down or know nothing of it.

use super::assets::{placed, settled, tags};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::filtered::filtered;
use crate::cases::server::jetstream_cluster::js::{followers_of, leader_of, stream};
use crate::cases::server::jetstream_cluster::meddling::{list, peer, send, servers_in};
use crate::cases::server::jetstream_cluster::raft_traffic::{LogTap, META, last_words, member};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, raft_group, replicas_hold};
use crate::kit::{eventually, never};
use nats_server::jetstream::plan::assignment::RaftGroup;
use nats_server::jetstream::plan::desired::Desired;
use nats_server::jetstream::plan::migration::{Step, View};
use nats_server::raft::wire::{Batch, EntryKind};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    library the_next_peer_to_add => ["TestJetStreamClusterSelectPeerToAdd"],
    cluster more_replicas_while_two_are_down => ["TestJetStreamClusterScaleUpOfflinePeerPreservesQuorum"],
    cluster a_removed_peer_goes_on_answering => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterStreamPeerRemovePeerSetDesync"],
    cluster the_survivor_was_about_to_leave => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamPeerRemoveWithUncommittedSelfRemoval"],
}

/// A view has only whether a peer answers, not since when: any that does is as good as another.
fn the_next_peer_to_add() {
    let peers = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
    // The members, the candidates, those that answer, and those that may be added.
    for (members, candidates, live, expected) in [
        ("a", "", "a", ""),
        ("a", "bc", "ac", "c"),
        ("a", "bc", "abc", "bc"),
        // A silent candidate raises the quorum, which the others must reach without it.
        ("a", "b", "a", ""),
        ("abc", "d", "ab", ""),
        ("abc", "d", "abc", "d"),
        ("abc", "de", "abe", "e"),
    ] {
        let all = peers(&format!("{members}{candidates}"));
        let desired = Some(Desired { term: 1, peers: all.clone(), ..Desired::default() });
        let view = View {
            leader: "a".to_owned(),
            term: 1,
            assigned: &RaftGroup { peers: all.clone(), desired, ..RaftGroup::default() },
            replicas: all.len(),
            members: peers(members),
            is_changing: false,
            live: peers(live),
            current: peers("a"),
            hosts: &all,
            blocked_by: None,
        };
        match view.next(&str::to_owned).0 {
            Step::Add(added) => assert!(expected.contains(&added), "{added} joins {members}"),
            step => assert!(expected.is_empty(), "{step:?} of {members} with {candidates}"),
        }
    }
}

/// The members of a group as one of them knows them, itself included.
async fn members(servers: &Cluster, at: usize, group: &str) -> Vec<usize> {
    let state = member(servers, at, group).await;
    Vec::from_iter((0..5).filter(|one| *one == at || state["peers"][peer(*one)].is_object()))
}

async fn more_replicas_while_two_are_down(cx: Cx) {
    let mut servers = filtered(&cx, 5, "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish("S", "").await;
    let info = settled(&js, "S", 3, |_| true).await;
    let (leader, followers) = (leader_of(&info), followers_of(&info));
    lead_meta(&servers, followers[0]).await;
    let js = servers.js(leader).await;
    let mut log = LogTap::on(&servers.sys(followers[0]).await, META).await;

    // The stream's leader learns of its new peers only when the first of them and an old one are down.
    let unaware = servers.block_meta(leader);
    send(&js, "$JS.API.STREAM.UPDATE.S", &stream("S", 5, json!({}))).await;
    let target = log.assignment("S").await["group"]["desired"]["peers"].take();
    assert_eq!(list(&target).count(), 5);
    let mut in_order = list(&target).flat_map(|one| servers_in(&json!([one])));
    let first_new = in_order.find(|at| *at != leader && !followers.contains(at)).unwrap();
    servers.stop(followers[1]).await;
    servers.stop(first_new).await;
    drop(unaware);

    eventually(ELECTION, async || {
        let group = log.assignment("S").await["group"].take();
        group["desired"].is_null() && list(&group["peers"]).count() == 5
    })
    .await;
    let last = js.publish_at_last("S", "").await;
    servers.start_all().await;
    settled(&js, "S", 5, |_| true).await;
    replicas_hold(&servers, "S", [last, 1, last]).await;
}

async fn a_removed_peer_goes_on_answering(cx: Cx) {
    let servers = filtered(&cx, 5, "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    let info = settled(&js, "S", 3, |_| true).await;
    let (leader, gone, group) = (leader_of(&info), followers_of(&info)[0], raft_group(&info));
    lead_meta(&servers, leader).await;
    let js = servers.js(leader).await;
    let mut log = LogTap::on(&servers.sys(leader).await, META).await;

    let unaware = servers.block_meta(gone);
    js.ask("STREAM.PEER.REMOVE.S", json!({"peer": name(gone)})).await;
    eventually(ELECTION, async || {
        let members = members(&servers, leader, &group).await;
        members.len() == 3 && !members.contains(&gone)
    })
    .await;
    // That is time for several heartbeats.
    never(Duration::from_secs(3), async || members(&servers, leader, &group).await.contains(&gone))
        .await;
    drop(unaware);
    eventually(ELECTION, async || servers.copy(gone, "S").await.is_null()).await;
    settled(&js, "S", 3, |at| at != gone).await;
    let assigned = servers_in(&log.assignment("S").await["group"]["peers"]);
    assert_eq!(assigned.len(), 3);
    for &at in &assigned {
        eventually(ELECTION, async || members(&servers, at, &group).await == assigned).await;
    }
}

async fn the_survivor_was_about_to_leave(cx: Cx) {
    let mut servers = filtered(&cx, 5, "").await;
    lead_meta(&servers, 4).await;
    let (js, mut log) = (servers.js(4).await, LogTap::on(&servers.sys(4).await, META).await);
    placed(&js, "S", 3, tags(&["first"])).await;
    let group = raft_group(&hand_lead(&js, "S", 1).await);
    js.publish("S", "").await;
    servers.same("S", 3).await;
    servers.stop(2).await;
    servers.kill(1);
    let removal = Batch::of(EntryKind::RemovePeer, peer(0).as_bytes());
    last_words(&servers, (1, 0), &group, removal).await;
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        member(&servers, 0, &group).await["leader"].is_null()
    })
    .await;

    // With three replicas, the removals would be refused for want of replacements.
    send(&js, "$JS.API.STREAM.UPDATE.S", &stream("S", 1, tags(&["first"]))).await;
    eventually(ELECTION, async || log.assignment("S").await["stream"]["num_replicas"] == 1).await;
    for gone in [1, 2] {
        js.ask("STREAM.PEER.REMOVE.S", json!({"peer": peer(gone)})).await;
    }
    if cx.on_upstream() {
        // Upstream's test only marks the removal in memory. With the entry in its log, the oracle stays
        // without a leader.
        return;
    }
    settled(&js, "S", 1, |at| at == 0).await;
    assert_eq!(js.publish_at_last("S", "").await, 2);
    js.holds("S", 2).await;
}
