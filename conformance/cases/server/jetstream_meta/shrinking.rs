//! Streams and consumers that shrink, lose peers or change their retention while servers are missing.

use super::assets::{emptied, insist, placed, settled, tags, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::cluster_with;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, name};
use crate::cases::server::jetstream_cluster::js::{
    Js, SECOND, followers_of, leader_of, sequences, stream, with,
};
use crate::cases::server::jetstream_cluster::log_folders::count_logs;
use crate::cases::server::jetstream_cluster::raft_traffic::{
    ASSIGN_CONSUMER, LogTap, META, assign, consumer_copy, floors_reach, freeze, member,
    newest_snapshot, thaw,
};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, raft_group, replicas_hold};
use crate::kit::{eventually, never};
use nats_server::jetstream::plan::table::Table;
use nats_server::raft::wire::PeerId;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster behind_a_silent_leader => ["TestJetStreamClusterScaleDownWhileNoQuorum"],
    cluster not_without_a_quorum => ["TestJetStreamClusterStreamScaleDownOfflinePeersHonorsReplicaCount"],
    cluster then_peers_can_be_removed => ["TestJetStreamClusterStreamPeerRemoveAfterScaleDownRestoresQuorum"],
    cluster peers_of_the_stream_are_removed => ["TestJetStreamClusterPeerRemoveRestoresQuorumWhileScalingDown"],
    cluster servers_are_removed => ["TestJetStreamClusterPeerRemoveRestoresQuorumWhileScalingDown"],
    cluster down_and_up_in_the_log => ["TestJetStreamClusterStreamRescaleCatchup", "TestJetStreamClusterConsumerRescaleCatchup"],
    cluster down_and_up_in_a_snapshot => ["TestJetStreamClusterStreamRescaleCatchup", "TestJetStreamClusterConsumerRescaleCatchup"],
    cluster under_load => ["TestJetStreamClusterScaleDownWaitsForMonitorRoutineQuit"],
    cluster a_consumer_without_subjects => ["TestJetStreamClusterOrphanConsumerSubjects"],
    cluster no_consumer_state_in_the_snapshot => ["TestJetStreamClusterDontEncodeConsumerStateInMetaSnapshot"],
    cluster pending_changes_of_the_retention => ["TestJetStreamClusterDesiredOriginRetentionScaleUpFirst", "TestJetStreamClusterDesiredOriginRetentionRemovedForLimits", "TestJetStreamClusterDesiredOriginRetentionSurvivesConfigEdit"],
    cluster all_agree_on_a_replaced_peer => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterServerPeerRemovePeersDrift"],
}

/// A cluster whose first servers have the tag `holder`. The last one leads the meta group.
async fn with_holders(cx: &Cx, size: usize, holders: usize) -> (Cluster, Js) {
    let mut servers = Cluster::planned(cx, size, "", "server_tags: [holder]");
    (holders..size).for_each(|at| servers.configure(at, "[holder]", "[other]"));
    servers.start_all().await;
    servers.ready().await;
    lead_meta(&servers, size - 1).await;
    let js = servers.js(size - 1).await;
    (servers, js)
}

/// Asks for fewer replicas of `S`, and waits until the meta log has that. Only a leader of `S` would answer.
async fn shrink(js: &Js, log: &mut LogTap, replicas: u8, config: Value) {
    js.soon("STREAM.UPDATE.S", stream("S", replicas, config)).await;
    eventually(ELECTION, async || log.assignment("S").await["stream"]["num_replicas"] == replicas)
        .await;
}

async fn leaderless(servers: &Cluster, at: usize, group: &str) {
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        member(servers, at, group).await["leader"].is_null()
    })
    .await;
}

async fn behind_a_silent_leader(cx: Cx) {
    let (servers, js) = with_holders(&cx, 5, 2).await;
    let mut log = LogTap::on(&servers.sys(4).await, META).await;
    placed(&js, "S", 2, tags(&["holder"])).await;
    let group = raft_group(&hand_lead(&js, "S", 0).await);
    js.publish_many("S", 1000).await;
    freeze(&servers, &[0]).await;
    leaderless(&servers, 1, &group).await;
    shrink(&js, &mut log, 1, tags(&["holder"])).await;
    thaw(&servers, &[0]);
    assert_eq!(settled(&js, "S", 1, |at| at < 2).await["state"]["messages"], 1000);
    assert_eq!(js.publish_at_last("S", "").await, 1001);
}

async fn not_without_a_quorum(cx: Cx) {
    let (mut servers, js) = with_holders(&cx, 7, 5).await;
    let mut log = LogTap::on(&servers.sys(6).await, META).await;
    placed(&js, "S", 5, tags(&["holder"])).await;
    let group = raft_group(&hand_lead(&js, "S", 0).await);
    js.publish("S", "").await;
    for at in 2..5 {
        servers.stop(at).await;
    }
    leaderless(&servers, 0, &group).await;
    shrink(&js, &mut log, 3, tags(&["holder"])).await;
    never(Duration::from_secs(2), async || {
        let group = log.assignment("S").await["group"].take();
        group["desired"].is_null() || group["peers"].as_array().unwrap().len() != 5
    })
    .await;
    servers.start(2).await;
    assert_eq!(settled(&js, "S", 3, |at| at < 3).await["state"]["messages"], 1);
}

async fn then_peers_can_be_removed(cx: Cx) {
    let (mut servers, js) = with_holders(&cx, 5, 3).await;
    let mut log = LogTap::on(&servers.sys(4).await, META).await;
    placed(&js, "S", 3, tags(&["holder"])).await;
    let group = raft_group(&hand_lead(&js, "S", 1).await);
    js.publish_many("S", 5).await;
    servers.same("S", 3).await;
    servers.stop(2).await;
    servers.stop(1).await;
    leaderless(&servers, 0, &group).await;
    // No server could take its place.
    let refused = js.try_ask("STREAM.PEER.REMOVE.S", json!({"peer": name(1)})).await;
    assert_eq!(refused["error"]["err_code"], 10075, "{refused}");
    assert_eq!(log.assignment("S").await["group"]["peers"].as_array().unwrap().len(), 3);
    shrink(&js, &mut log, 1, tags(&["holder"])).await;
    for gone in [1, 2] {
        js.ask("STREAM.PEER.REMOVE.S", json!({"peer": name(gone)})).await;
    }
    settled(&js, "S", 1, |at| at == 0).await;
    assert_eq!(js.publish_at_last("S", "").await, 6);
    js.holds("S", 6).await;
}

async fn peers_of_the_stream_are_removed(cx: Cx) {
    removal_ends_a_scale_down(&cx, "STREAM.PEER.REMOVE.S", 5).await;
}

async fn servers_are_removed(cx: Cx) {
    removal_ends_a_scale_down(&cx, "SERVER.REMOVE", 3).await;
}

async fn removal_ends_a_scale_down(cx: &Cx, request: &str, members: u64) {
    let (mut servers, js) = with_holders(cx, 5, 3).await;
    let sys = servers.sys(4).await;
    let mut log = LogTap::on(&sys, META).await;
    placed(&js, "S", 3, tags(&["holder"])).await;
    update(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({})).await;
    let groups = [hand_lead(&js, "S", 0).await, hand_lead(&js, "S.C", 0).await];
    js.publish("S", "").await;
    servers.stop(1).await;
    servers.stop(2).await;
    shrink(&js, &mut log, 1, json!({})).await;
    for info in &groups {
        leaderless(&servers, 0, &raft_group(info)).await;
    }
    assert!(js.client.request("S", "".into()).await.is_err());
    // The consumer has chosen the peer that stays, so a removal does not change its target.
    let mut chosen = log.assignment("S.C").await;
    let stays = PeerId::of_server(&name(0)).to_string();
    chosen["group"]["desired"] = json!({"id": "chosen", "peers": [stays]});
    assign(&servers, ASSIGN_CONSUMER, &chosen).await;
    for gone in [1, 2] {
        insist(if members == 3 { &sys } else { &js }, request, json!({"peer": name(gone)})).await;
    }
    assert_eq!(settled(&js, "S", 1, |at| at == 0).await["config"]["num_replicas"], 1);
    settled(&js, "S.C", 1, |at| at == 0).await;
    assert_eq!(js.publish_at_last("S", "").await, 2);
    assert_eq!(sequences(&js.fetch("S", "C", 2).await), [1, 2]);
    assert_eq!(servers.meta(4).await["cluster_size"], members);
}

async fn down_and_up_in_the_log(cx: Cx) {
    down_and_up_while_away(&cx, false).await;
}

async fn down_and_up_in_a_snapshot(cx: Cx) {
    down_and_up_while_away(&cx, true).await;
}

async fn down_and_up_while_away(cx: &Cx, with_snapshots: bool) {
    let mut servers = cluster(cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    for name in ["S", "T"] {
        placed(&js, name, 3, json!({})).await;
        hand_lead(&js, name, 0).await;
        js.publish(name, "").await;
        servers.same(name, 3).await;
    }
    js.consumer("T", "C", json!({"num_replicas": 3})).await;
    let old = raft_group(&hand_lead(&js, "T.C", 0).await);
    js.consumer_leader("T", "C").await;
    servers.stop(2).await;
    update(&js, "S", 1, json!({})).await;
    js.consumer("T", "C", json!({"num_replicas": 1})).await;
    tokio::join!(settled(&js, "S", 1, |_| true), settled(&js, "T.C", 1, |_| true));
    update(&js, "S", 3, json!({})).await;
    js.consumer("T", "C", json!({"num_replicas": 3})).await;
    eventually(ELECTION, async || {
        servers.copy(1, "S").await["state"]["messages"] == 1
            && !consumer_copy(&servers, 1, "T", "C").await.is_null()
    })
    .await;
    assert_eq!(js.publish_at_last("S", "").await, 2);
    js.ack_all(&js.fetch("T", "C", 1).await).await;
    if with_snapshots {
        servers.stop_all().await;
        servers.start(0).await;
        servers.start(1).await;
        servers.leader().await;
    }
    servers.start(2).await;
    let js = servers.js(0).await;
    settled(&js, "S", 3, |_| true).await;
    replicas_hold(&servers, "S", [2, 1, 2]).await;
    let new = raft_group(&settled(&js, "T.C", 3, |_| true).await);
    floors_reach(&servers, ("T", "C"), 1).await;
    for at in 0..3 {
        assert!(!member(&servers, at, &new).await.is_null());
        eventually(ELECTION, async || member(&servers, at, &old).await.is_null()).await;
    }
}

/// A replica that is deleted while it still applies entries would write its files again.
async fn under_load(cx: Cx) {
    let servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 3})).await;
    hand_lead(&js, "S", 0).await;
    hand_lead(&js, "S.C", 0).await;
    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            for _ in 0..10 {
                js.client.publish("S", "".into()).await.unwrap();
            }
            for message in js.pull("S", "C", json!({"batch": 10, "expires": SECOND / 10})).await {
                js.client.publish(message.reply.unwrap(), "+ACK".into()).await.unwrap();
            }
        }
    };
    let folder = |at: usize, below: &str| servers.store(at).join("$G/streams").join(below);
    let scaling = async {
        js.await_answer("CONSUMER.INFO.S.C", |info| info["ack_floor"]["stream_seq"] != 0).await;
        js.consumer("S", "C", json!({"num_replicas": 1})).await;
        for at in [1, 2] {
            eventually(ELECTION, async || {
                consumer_copy(&servers, at, "S", "C").await.is_null()
                    && !folder(at, "S/obs/C").exists()
            })
            .await;
        }
        update(&js, "S", 1, json!({})).await;
        for at in [1, 2] {
            emptied(servers.server(at)).await;
        }
        is_done.set(true);
    };
    tokio::join!(load, scaling);
    let has_files = |at: usize| folder(at, "S").exists() || count_logs(&servers, at) > 1;
    eventually(ELECTION, async || !has_files(1) && !has_files(2)).await;
    never(Duration::from_millis(500), async || has_files(1) || has_files(2)).await;
    settled(&js, "S.C", 1, |at| at == 0).await;
}

async fn a_consumer_without_subjects(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({"subjects": ["foo.>", "bar.>"]})).await;
    js.consumer("S", "C", json!({"filter_subject": "foo.something"})).await;
    for replicas in [3, 1, 3] {
        update(&js, "S", replicas, json!({"subjects": ["bar.>"]})).await;
        settled(&js, "S", replicas.into(), |_| true).await;
    }
    let info = settled(&js, "S.C", 3, |_| true).await;
    assert_eq!(info["config"]["filter_subject"], "foo.something");
}

async fn no_consumer_state_in_the_snapshot(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    let host = leader_of(&js.consumer("S", "C", json!({"num_replicas": 1})).await);
    js.publish_many("S", 2).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    // The consumer has to move to the server that keeps the stream.
    hand_lead(&js, "S", (host + 1) % 3).await;
    update(&js, "S", 1, json!({})).await;
    settled(&js, "S", 1, |at| at != host).await;
    assert_eq!(settled(&js, "S.C", 1, |at| at != host).await["ack_floor"]["stream_seq"], 1);
    servers.stop_all().await;
    for at in 0..3 {
        let table = Table::decode(&newest_snapshot(&servers, at, META).unwrap().1).unwrap();
        assert_eq!(table.counts(), (1, 1));
        assert!(table.consumer("$G", "S", "C").unwrap().state.is_none());
    }
}

async fn pending_changes_of_the_retention(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    let (interest, names) = (json!({"retention": "interest"}), ["KEPT", "EDITED", "REVERTED"]);
    for stream in names {
        placed(&js, stream, 3, json!({})).await;
        hand_lead(&js, stream, 0).await;
        js.consumer(stream, "C", json!({"num_replicas": 3})).await;
        let asset = format!("{stream}.C");
        hand_lead(&js, &asset, 2).await;
        js.consumer(stream, "C", json!({"num_replicas": 1})).await;
        settled(&js, &asset, 1, |at| at == 2).await;
        js.publish_many(stream, 5).await;
        js.ack_all(&js.fetch(stream, "C", 2).await).await;
    }
    // The consumers cannot scale up without their server, so the changes stay pending.
    servers.stop(2).await;
    let origin = |info: &Value| info["cluster"]["desired"]["origin"]["retention"].clone();
    for stream in names {
        let info = update(&js, stream, 3, interest.clone()).await;
        assert!(info["config"]["retention"] == "interest" && origin(&info) == "limits", "{info}");
    }
    let edited = with(js.info("EDITED").await["config"].take(), json!({"description": "edited"}));
    assert_eq!(origin(&js.ask("STREAM.UPDATE.EDITED", edited).await), "limits");
    update(&js, "REVERTED", 3, json!({})).await;
    assert_eq!(js.info("REVERTED").await["config"]["retention"], "limits");
    for stream in names {
        // No replica that runs has a consumer, so under interest it would drop this.
        js.publish(stream, "").await;
        replicas_hold(&servers, stream, [6, 1, 6]).await;
    }

    servers.start(2).await;
    for stream in names {
        settled(&js, stream, 3, |_| true).await;
        let (retention, left) =
            if stream == "REVERTED" { ("limits", [6, 1, 6]) } else { ("interest", [0, 7, 6]) };
        if retention == "interest" {
            settled(&js, &format!("{stream}.C"), 3, |_| true).await;
        }
        let rest = js.fetch(stream, "C", 4).await;
        assert_eq!(sequences(&rest), [3, 4, 5, 6]);
        js.ack_all(&rest).await;
        replicas_hold(&servers, stream, left).await;
        for at in 0..3 {
            let config = servers.copy(at, stream).await["config"].take();
            assert_eq!(config["retention"], retention);
            assert_eq!(config["description"] == "edited", stream == "EDITED");
        }
    }
}

async fn all_agree_on_a_replaced_peer(cx: Cx) {
    let mut servers = cluster(&cx, 4).await;
    let leader = servers.leader().await;
    let (js, sys) = (servers.js(leader).await, servers.sys(leader).await);
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 3})).await;
    let infos = [settled(&js, "S", 3, |_| true).await, settled(&js, "S.C", 3, |_| true).await];
    let gone = followers_of(&infos[0]).into_iter().find(|at| *at != leader).unwrap();
    servers.stop(gone).await;
    sys.ask("SERVER.REMOVE", json!({"peer": name(gone)})).await;
    for asset in ["S", "S.C"] {
        let group = raft_group(&settled(&js, asset, 3, |at| at != gone).await);
        for at in servers.running() {
            let mut others = Vec::from_iter(
                servers.others(at).into_iter().map(|at| PeerId::of_server(&name(at)).to_string()),
            );
            others.sort();
            eventually(ELECTION, async || {
                let state = member(&servers, at, &group).await;
                let mut known = Vec::from_iter(
                    state["peers"].as_object().into_iter().flatten().map(|(id, _)| id.clone()),
                );
                known.sort();
                state["size"] == 3 && known == others
            })
            .await;
        }
    }
}
