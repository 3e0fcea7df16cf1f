//! Each way to take a peer from a stream or a server from all streams, with and without a replacement.

use super::assets::{in_site, peers_of, placed, settled};
use super::sites::{Sites, formed, lead_meta, supercluster};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, SYS, cluster, name};
use crate::cases::server::jetstream_cluster::js::{SECOND, followers_of, leader_of, sequences};
use crate::cases::server::jetstream_cluster::meddling::peer;
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::{eventually, free_port, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster a_peer_is_removed => ["TestJetStreamClusterPeerRemoveAndEvacuateMatrix"],
    cluster a_peer_is_evacuated => ["TestJetStreamClusterPeerRemoveAndEvacuateMatrix"],
    cluster a_server_is_removed => ["TestJetStreamClusterPeerRemoveAndEvacuateMatrix"],
    cluster a_server_is_evacuated => ["TestJetStreamClusterPeerRemoveAndEvacuateMatrix"],
    cluster consumers_of_a_removed_peer => ["TestJetStreamClusterPeerRemoveAndEvacuateConsumersMatrix"],
    cluster consumers_of_an_evacuated_peer => ["TestJetStreamClusterPeerRemoveAndEvacuateConsumersMatrix"],
    cluster no_replacement_in_another_cluster => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterR1StreamPeerRemove"],
    cluster a_peer_turns_jetstream_off => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterPeerReassign"],
}

const NO_REPLACEMENT: u64 = 10075;

async fn a_peer_is_removed(cx: Cx) {
    streams_lose_a_peer(&cx, "STREAM.PEER", "REMOVE").await;
}

async fn a_peer_is_evacuated(cx: Cx) {
    streams_lose_a_peer(&cx, "STREAM.PEER", "EVACUATE").await;
}

async fn a_server_is_removed(cx: Cx) {
    streams_lose_a_peer(&cx, "SERVER", "REMOVE").await;
}

async fn a_server_is_evacuated(cx: Cx) {
    streams_lose_a_peer(&cx, "SERVER", "EVACUATE").await;
}

/// Of three servers, one has the only replica of `R1` and follows in `R3`. It leaves, and a new one comes.
async fn streams_lose_a_peer(cx: &Cx, scope: &str, verb: &str) {
    let mut servers = cluster(cx, 3).await;
    let js = servers.js(0).await;
    for (stream, replicas) in [("R3", 3), ("R1", 1)] {
        placed(&js, stream, replicas, json!({})).await;
        js.publish_many(stream, 10).await;
    }
    let gone = js.stream_leader("R1").await;
    let leader = servers.others(gone)[0];
    lead_meta(&servers, leader).await;
    let (js, request) = (servers.js(leader).await, json!({"peer": peer(gone)}));
    hand_lead(&js, "R3", leader).await;

    let (is_server, is_removal) = (scope == "SERVER", verb == "REMOVE");
    let members = if is_server && is_removal { 2 } else { 3 };
    if members == 2 {
        servers.server(gone).allow_errors("JetStream being DISABLED");
    }
    let done = if is_server {
        let request = json!({"peer_id": peer(gone)});
        servers.sys(leader).await.ask(&format!("SERVER.{verb}"), request).await
    } else {
        let refused = js.try_ask(&format!("{scope}.{verb}.R3"), request.clone()).await;
        assert_eq!(refused["error"]["err_code"], NO_REPLACEMENT, "{refused}");
        js.ask(&format!("{scope}.{verb}.R1"), request).await
    };
    assert_eq!(done["success"], true);
    eventually(ELECTION, async || servers.meta(leader).await["cluster_size"] == members).await;

    // A removal does not wait for the messages of the only replica.
    let kept = if is_removal { 0 } else { 10 };
    let single = settled(&js, "R1", 1, |at| at != gone).await;
    let stays = |at: usize| !is_server || at != gone;
    let replicated = settled(&js, "R3", if is_server { 2 } else { 3 }, stays).await;
    for (stream, info, messages) in [("R1", &single, kept), ("R3", &replicated, 10)] {
        assert_eq!(info["state"]["messages"], messages, "{stream}");
        js.publish(stream, "").await;
        assert_eq!(js.info(stream).await["state"]["messages"], messages + 1);
    }

    // Only a stream that is short of a peer takes the new server.
    let new = servers.grow().await;
    eventually(ELECTION, async || servers.meta(leader).await["cluster_size"] == members + 1).await;
    let info = settled(&js, "R3", 3, |at| at != if is_server { gone } else { new }).await;
    assert_eq!(info["state"]["messages"], 11);
    never(Duration::from_secs(1), async || {
        !servers.copy(new, "R1").await.is_null()
            || !is_server && !servers.copy(new, "R3").await.is_null()
    })
    .await;
    let info = settled(&js, "R1", 1, |at| at == leader_of(&single)).await;
    assert_eq!(info["state"]["messages"], kept + 1);
}

async fn consumers_of_a_removed_peer(cx: Cx) {
    consumers_lose_a_peer(&cx, "REMOVE").await;
}

async fn consumers_of_an_evacuated_peer(cx: Cx) {
    consumers_lose_a_peer(&cx, "EVACUATE").await;
}

async fn consumers_lose_a_peer(cx: &Cx, verb: &str) {
    let servers = cluster(cx, 3).await;
    let js = servers.js(0).await;
    for (of_stream, of_consumer) in [(3, 3), (3, 1), (1, 1)] {
        for durable in [Some("C"), None] {
            let stream = format!("S{of_stream}{of_consumer}{}", durable.unwrap_or_default());
            placed(&js, &stream, of_stream, json!({})).await;
            let config = json!({
                "durable_name": durable, "ack_policy": "explicit", "num_replicas": of_consumer,
                "inactive_threshold": 600 * SECOND,
            });
            let path = durable.map_or(stream.clone(), |name| format!("{stream}.{name}"));
            let request = json!({"stream_name": stream, "config": config});
            let made = js.ask(&format!("CONSUMER.CREATE.{path}"), request).await;
            let consumer = made["name"].as_str().unwrap();
            let asset = format!("{stream}.{consumer}");
            let target = match of_consumer {
                1 => leader_of(&made),
                _ => followers_of(&js.info(&stream).await)[0],
            };

            let request = json!({"peer": peer(target)});
            let answer = js.try_ask(&format!("STREAM.PEER.{verb}.{stream}"), request).await;
            if of_stream == 3 {
                assert_eq!(answer["error"]["err_code"], NO_REPLACEMENT, "{answer}");
                settled(&js, &stream, 3, |_| true).await;
                assert!(
                    peers_of(&settled(&js, &asset, of_consumer, |_| true).await).contains(&target)
                );
            } else {
                assert_eq!(answer["success"], true, "{answer}");
                let host = leader_of(&settled(&js, &stream, 1, |at| at != target).await);
                if verb == "REMOVE" && durable.is_none() {
                    let names = format!("CONSUMER.NAMES.{stream}");
                    js.await_answer(&names, |names| names["total"] == 0).await;
                    continue;
                }
                settled(&js, &asset, 1, |at| at == host).await;
            }
            js.publish(&stream, "").await;
            assert_eq!(sequences(&js.fetch(&stream, consumer, 1).await), [1], "{asset}");
        }
    }
}

async fn no_replacement_in_another_cluster(cx: Cx) {
    let mut sites = Sites::default();
    for site in ["A", "B", "C"] {
        // JetStream needs a route, also in a cluster of one.
        let own = format!("127.0.0.1:{}", free_port());
        let more = format!(
            "accounts {{ {SYS} }}\ncluster {{ name: {site}, listen: '{own}', routes: ['nats://{own}'] }}"
        );
        sites.site(site, 1, "", "", &more);
    }
    sites.join_by_gateways();
    let servers = sites.launched(&cx).await;
    formed(&servers, 0..3).await;
    let js = servers.js(0).await;
    // The others could take a stream.
    for site in ["B", "C", "A"] {
        assert_eq!(placed(&js, site, 1, in_site(site)).await, site);
    }
    assert_eq!(placed(&js, "S", 1, json!({})).await, "A");
    let refused = js.try_ask("STREAM.PEER.REMOVE.S", json!({"peer": name(0)})).await;
    assert_eq!(refused["error"]["err_code"], NO_REPLACEMENT, "{refused}");
    assert_eq!(js.publish("S", "").await, 1);
    assert_eq!(peers_of(&js.info("S").await), [0]);
}

async fn a_peer_turns_jetstream_off(cx: Cx) {
    let mut servers = supercluster(&cx, &[(3, ""); 3]).await;
    let js = servers.js(0).await;
    assert_eq!(placed(&js, "S", 3, in_site("B")).await, "B");
    js.publish_many("S", 10).await;
    let info = settled(&js, "S", 3, |at| at / 3 == 1).await;
    assert_eq!(info["state"]["messages"], 10);
    let gone = followers_of(&info)[0];
    servers.without_jetstream(gone);
    servers.reload(gone).await;
    // Its own cluster has no other server, and those of the other clusters stay out.
    never(Duration::from_secs(2), async || {
        let info = js.poll("STREAM.INFO.S", Value::Null).await;
        info.is_some_and(|info| peers_of(&info) != [3, 4, 5])
    })
    .await;
    assert_eq!(js.publish("S", "").await, 11);
    for at in (3..6).filter(|at| *at != gone) {
        eventually(ELECTION, async || servers.copy(at, "S").await["state"]["messages"] == 11).await;
    }
}
