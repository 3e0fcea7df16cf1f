//! Groups that change their size, their retention or single peers.

use super::assets::{
    consumer_request, emptied, group_of, in_site, peers_of, placed, refusal, settled, tags, update,
};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::cluster_loads::load::fill;
use crate::cases::server::jetstream_cluster::cluster::cluster_with;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, name};
use crate::cases::server::jetstream_cluster::js::{
    Js, followers_of, leader_of, named, sequences, with,
};
use crate::cases::server::jetstream_cluster::log_folders::count_logs;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster names_of_groups => ["TestJetStreamClusterStreamRaftGroupChangesWhenMovingToOrOffR1": "a stream's group is renamed when it reaches or leaves one replica, and only then", "TestJetStreamClusterConsumerRaftGroupChangesWhenMovingToOrOffR1": "so is a consumer's", "TestJetStreamClusterStreamRecreateChangesRaftGroup": "a recreated stream has another group", "TestJetStreamClusterConsumerRecreateChangesRaftGroup": "so has a recreated consumer", "TestJetStreamClusterDetectOrphanNRGs": "only the meta group runs after the deletion", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerNRGCleanup": "only its folder is left"],
    cluster with_other_changes => ["TestJetStreamClusterStreamUpdateCombinedScaleUpWithSubjectsChange": "a subject added while scaling up is stored", "TestJetStreamClusterStreamUpdateCombinedScaleDownWithSubjectsChange": "so is one added while scaling down", "TestJetStreamClusterStreamUpdateCombinedScaleDownWithSourcesRemoved": "the answer has no sources any more", "TestJetStreamClusteredStreamCreateIdempotentWithSources": "a stream with sources on the meta leader can be created again", "TestJetStreamClusterWorkQueueConsumerReplicatedAfterScaleUp": "the ephemeral consumer of a work queue follows it to three replicas", "TestJetStreamClusterInterestPolicyStreamForConsumersToMatchRFactor": "an interest stream refuses a consumer with fewer replicas", "TestJetStreamClusterDesiredOriginRetentionEphemeralAutoScale": "an ephemeral consumer scales with the retention, both ways", "TestJetStreamClusterDesiredOriginRetentionSingleton": "one replica changes its retention without a desired state"],
    cluster retention_waits_for_consumers => ["TestJetStreamClusterDesiredOriginReportsTarget", "server/jetstream_cluster_1_test.go::TestJetStreamClusterScaleStackingMoveExclusion"],
    cluster down_to_the_peers_that_run => ["TestJetStreamClusterConsumerScaleDownPrefersOnlinePeers": "the consumer keeps its leader and the two other running peers", "TestJetStreamClusterScaleDownDuringServerOffline": "a server that missed a scale-down is healthy afterwards", "TestJetStreamClusterStreamScaleDownChangesRaftGroup": "a server that missed a scale-down and a scale-up joins the new group and has its messages", "TestJetStreamClusterConsumerScaleDownChangesRaftGroup": "and the consumer's new group"],
    cluster up_to_peers_that_do_not_run => ["TestJetStreamClusterPendingPeersReportedInClusterInfo", "TestJetStreamClusterMigrationStatusReportedInClusterInfo"],
    cluster peers_are_replaced => ["TestJetStreamClusterAfterPeerRemoveZeroState"],
    cluster removal_restores_the_quorum => ["TestJetStreamClusterPeerRemoveRestoresQuorum"],
}

async fn scale(js: &Js, asset: &str, replicas: u8) -> Value {
    match asset.split_once('.') {
        Some((stream, consumer)) => {
            js.consumer(stream, consumer, json!({"num_replicas": replicas})).await
        }
        None => update(js, asset, replicas, json!({})).await,
    };
    settled(js, asset, replicas.into(), |_| true).await
}

async fn names_of_groups(cx: Cx) {
    crate::exercises!("gap_areas", "2.9");
    let servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(0).await;
    js.stream("S", 1, json!({})).await;
    for (asset, kind) in [("S", 'S'), ("S.c", 'C')] {
        for (replicas, in_name) in [(1, 1), (2, 2), (1, 1), (3, 3), (2, 3), (3, 3)] {
            let group =
                group_of(servers.server(leader_of(&scale(&js, asset, replicas).await)), asset)
                    .await;
            assert!(group.starts_with(&format!("{kind}-R{in_name}F-")), "{replicas}: {group}");
        }
    }
    js.publish_at_last("S", "old").await;
    servers.same("S", 3).await;
    for (kind, asset) in [("CONSUMER", "S.c"), ("STREAM", "S")] {
        let before = scale(&js, asset, 3).await["cluster"]["raft_group"].take();
        js.ask(&format!("{kind}.DELETE.{asset}"), Value::Null).await;
        js.stream("S", 3, json!({})).await;
        assert_ne!(scale(&js, asset, 3).await["cluster"]["raft_group"], before);
    }
    // No replica of the new stream has anything of the old one.
    js.publish_many("S", 2).await;
    let state = servers.same("S", 3).await;
    assert!(state["messages"] == 2 && state["last_seq"] == 2, "{state}");
    js.stream("M", 3, json!({"storage": "memory"})).await;
    for stream in ["S", "M"] {
        js.consumer(stream, "c", json!({})).await;
        js.ask(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    }
    for at in 0..3 {
        emptied(servers.server(at)).await;
        eventually(PATIENCE, async || count_logs(&servers, at) == 1).await;
    }
}

async fn with_other_changes(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    let sourcing = |subjects: &[&str]| json!({"subjects": subjects, "sources": [{"name": "O", "filter_subject": "O"}]});
    js.stream("O", 1, json!({})).await;
    js.stream("S", 1, sourcing(&["a"])).await;
    js.publish("a", "").await;
    update(&js, "S", 3, sourcing(&["a", "b"])).await;
    lead_meta(&servers, leader_of(&settled(&js, "S", 3, |_| true).await)).await;
    assert_eq!(js.publish("b", "").await, 2);
    js.stream("S", 3, sourcing(&["a", "b"])).await;
    assert_eq!(js.info("S").await["sources"][0]["name"], "O");
    assert_eq!(
        update(&js, "S", 1, json!({"subjects": ["a", "b", "c"]})).await["sources"],
        Value::Null
    );
    settled(&js, "S", 1, |_| true).await;
    assert_eq!(js.publish("c", "").await, 3);

    let retention = |policy: &str| json!({"retention": policy});
    let single = update(&js, "O", 1, retention("interest")).await;
    assert!(
        single["config"]["retention"] == "interest" && single["cluster"]["desired"].is_null(),
        "{single}"
    );
    js.stream("W", 1, retention("workqueue")).await;
    assert_eq!(consumer_request(&js, "W.e", json!({})).await, 0);
    update(&js, "W", 3, retention("workqueue")).await;
    settled(&js, "W.e", 3, |_| true).await;
    js.stream("I", 3, json!({})).await;
    assert_eq!(consumer_request(&js, "I.e", json!({})).await, 0);
    for (policy, replicas, code) in [("interest", 3, 10134), ("limits", 1, 0)] {
        update(&js, "I", 3, retention(policy)).await;
        settled(&js, "I", 3, |_| true).await;
        settled(&js, "I.e", replicas, |_| true).await;
        assert_eq!(
            consumer_request(&js, "I.d", json!({"durable_name": "d", "num_replicas": 1})).await,
            code
        );
    }
}

async fn retention_waits_for_consumers(cx: Cx) {
    crate::exercises!("js_errors", "400|10123", "400|10226");
    let mut servers = cluster(&cx, 4).await;
    let js = servers.js(0).await;
    js.stream("S", 3, in_site("C")).await;
    js.publish_many("S", 5).await;
    let host = leader_of(&js.consumer("S", "c", json!({"num_replicas": 1})).await);
    js.ack_all(&js.fetch("S", "c", 2).await).await;
    assert_eq!(
        refusal(&js, "UPDATE", "S", 4, tags(&["x"])).await,
        "can not move and scale a stream in a single update"
    );
    // The consumer cannot scale while its only server is down.
    lead_meta(&servers, (host + 1) % 4).await;
    servers.stop(host).await;
    let js = servers.js((host + 1) % 4).await;
    let leader = js.stream_leader_without("S", host).await;
    let interest = || json!({"retention": "interest"});
    let answer = update(&js, "S", 3, interest()).await;
    let listed = js.ask("STREAM.LIST", Value::Null).await["streams"][0].take();
    for info in [answer, listed, js.info("S").await, servers.copy(leader, "S").await] {
        assert!(
            info["config"]["retention"] == "interest" && info["config"]["placement"].is_null(),
            "{info}"
        );
        assert_eq!(
            info["cluster"]["desired"]["origin"],
            json!({"replicas": 3, "placement": {"cluster": "C"}, "retention": "limits"})
        );
        assert_eq!(info["state"]["messages"], 5);
    }
    assert_eq!(
        update(&js, "S", 4, interest()).await["cluster"]["desired"]["origin"]["replicas"],
        3
    );
    assert_eq!(
        refusal(&js, "UPDATE", "S", 4, with(interest(), tags(&["x"]))).await,
        "stream reconfiguration already in progress"
    );
    assert_eq!(
        update(&js, "S", 2, interest()).await["cluster"]["desired"]["origin"]["replicas"],
        3
    );
    servers.start(host).await;
    settled(&js, "S", 2, |_| true).await;
    settled(&js, "S.c", 2, |_| true).await;
    assert_eq!(sequences(&js.fetch("S", "c", 3).await), [3, 4, 5]);
    js.holds("S", 3).await;
}

async fn down_to_the_peers_that_run(cx: Cx) {
    let mut servers = cluster(&cx, 5).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    for stream in ["S", "T"] {
        placed(&js, stream, 5, json!({})).await;
        js.publish(stream, "before").await;
    }
    scale(&js, "S.c", 5).await;
    let old = [group_of(servers.server(4), "S").await, group_of(servers.server(4), "S.c").await];
    for gone in [4, 3] {
        servers.stop(gone).await;
        tokio::join!(
            js.stream_leader_without("S", gone),
            js.stream_leader_without("T", gone),
            js.consumer_leader_without("S", "c", gone)
        );
    }
    assert_eq!(peers_of(&scale(&js, "S.c", 3).await), [0, 1, 2]);
    for asset in ["S.c", "S", "T"] {
        scale(&js, asset, 1).await;
    }
    js.publish("S", "between").await;
    update(&js, "S", 5, json!({})).await;
    servers.start_all().await;
    let new = [settled(&js, "S", 5, |_| true).await, scale(&js, "S.c", 5).await];
    for ((asset, old), new) in ["S", "S.c"].into_iter().zip(old).zip(new) {
        assert_ne!(new["cluster"]["raft_group"], old);
        assert_eq!(new["cluster"]["raft_group"], group_of(servers.server(4), asset).await);
    }
    js.publish("S", "after").await;
    assert_eq!(servers.same("S", 5).await["messages"], 3);
    servers.healthy(4).await;
    servers.same("T", 1).await;
}

async fn up_to_peers_that_do_not_run(cx: Cx) {
    let mut servers = Cluster::planned(&cx, 3, "", "server_tags: [pair]");
    servers.configure(2, "[pair]", "[other]");
    servers.start_all().await;
    servers.ready().await;
    lead_meta(&servers, 2).await;
    let js = servers.js(2).await;
    placed(&js, "both", 2, tags(&["pair"])).await;
    let gone = 1 - leader_of(&js.stream("S", 1, tags(&["pair"])).await);
    servers.kill(gone);
    update(&js, "S", 2, tags(&["pair"])).await;
    let info = js
        .await_answer("STREAM.INFO.S", |info| {
            info["cluster"]["desired"]["status"]["type"] == "quorum"
        })
        .await;
    let desired = &info["cluster"]["desired"];
    assert_eq!(
        desired["status"],
        json!({"type": "quorum", "description": "waiting for quorum to add peer"})
    );
    assert!(desired["name"] == "C" && desired["replicas"][1]["name"] == named(gone), "{desired}");
    assert_eq!(info["cluster"]["replicas"][0]["pending"], true);
    // The silent peer was not added, so the stream keeps its quorum.
    assert_eq!(js.publish("S", "").await, 1);
    servers.start(gone).await;
    assert_eq!(
        settled(&js, "S", 2, |_| true).await["cluster"]["replicas"][0]["pending"],
        Value::Null
    );
    assert_eq!(servers.same("S", 2).await["messages"], 1);
}

async fn peers_are_replaced(cx: Cx) {
    crate::exercises!("field_statements", "F25");
    let servers = cluster(&cx, 4).await;
    let js = servers.js(0).await;
    js.stream("S", 3, json!({})).await;
    fill(&js, 10_000, |_| "S".to_owned()).await;
    let before = settled(&js, "S", 3, |_| true).await;
    let (first, spare) =
        (followers_of(&before)[0], (0..4).find(|at| !peers_of(&before).contains(at)).unwrap());
    for gone in [first, spare] {
        js.ask("STREAM.PEER.REMOVE.S", json!({"peer": name(gone)})).await;
        let info = settled(&js, "S", 3, |at| at != gone).await;
        emptied(servers.server(gone)).await;
        for at in peers_of(&info) {
            eventually(ELECTION, async || {
                let raftz = servers.server(at).json("/raftz?acc=$G").await;
                let group = &raftz["$G"][info["cluster"]["raft_group"].as_str().unwrap()];
                let knows_removed = group["peers"]
                    .as_object()
                    .into_iter()
                    .flatten()
                    .any(|(_, peer)| peer["name"] == named(gone));
                group["size"] == 3
                    && !knows_removed
                    && servers.server(at).json("/jsz").await["storage"] == before["state"]["bytes"]
            })
            .await;
        }
    }

    let mut info = scale(&js, "S.c", 2).await;
    js.ack_all(&js.fetch("S", "c", 7).await).await;
    for (verb, of_leader) in [("EVACUATE", true), ("REMOVE", false)] {
        let gone = if of_leader { leader_of(&info) } else { followers_of(&info)[0] };
        js.ask(&format!("CONSUMER.PEER.{verb}.S.c"), json!({"peer": name(gone)})).await;
        info = settled(&js, "S.c", 2, |at| at != gone && at != spare).await;
        assert_eq!(info["ack_floor"]["stream_seq"], 7);
    }
    scale(&js, "S.c", 3).await;
    for (asset, peer, code) in
        [("S.c", first, 10075), ("S.c", spare, 10040), ("S.none", first, 10014)]
    {
        let answer =
            js.try_ask(&format!("CONSUMER.PEER.REMOVE.{asset}"), json!({"peer": name(peer)})).await;
        assert_eq!(answer["error"]["err_code"], code);
    }
}

async fn removal_restores_the_quorum(cx: Cx) {
    crate::exercises!("field_statements", "F18");
    let mut servers = Cluster::planned(&cx, 5, "", "server_tags: ['{name}']");
    servers.start_all().await;
    servers.ready().await;
    lead_meta(&servers, 0).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    for stream in ["S", "T"] {
        placed(&js, stream, 3, tags(&["!S-0", "!S-1"])).await;
        update(&js, stream, 3, json!({})).await;
        js.consumer(stream, "c", json!({})).await;
        js.publish(stream, "").await;
        servers.same(stream, 3).await;
        js.consumer_leader(stream, "c").await;
    }
    servers.stop(3).await;
    servers.stop(4).await;
    for (stream, client, subject) in
        [("S", &js, "STREAM.PEER.REMOVE.S"), ("T", &sys, "SERVER.REMOVE")]
    {
        eventually(ELECTION, async || servers.copy(2, stream).await["cluster"]["leader"].is_null())
            .await;
        for gone in [3, 4] {
            client.ask(subject, json!({"peer": name(gone)})).await;
        }
        settled(&js, stream, 3, |at| at < 3).await;
        settled(&js, &format!("{stream}.c"), 3, |at| at < 3).await;
        assert_eq!(js.publish(stream, "").await, 2);
        assert_eq!(servers.meta(0).await["cluster_size"], if stream == "S" { 5 } else { 3 });
    }
}
