//! Changes while a server is down, evacuated or without JetStream.

use super::assets::{consumer_request, peers_of, placed, settled, tags, update};
use super::sites::{launch, lead_meta};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, cluster, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{Js, consumer, named, stream};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster scaling_up_a_peer_that_is_down => ["TestJetStreamClusterMetaSnapshotRecoveryScaleStream", "TestJetStreamClusterMetaSnapshotRecoveryScaleConsumer"],
    cluster two_of_three => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterUnknownReplicaOnClusterRestart": "a peer that was not seen since the restart has no name, lag or activity", "server/jetstream_cluster_1_test.go::TestJetStreamClusterStreamPeerRemoveOfflinePeerIsRejected": "a stopped peer without a replacement can only be scaled away", "server/jetstream_cluster_2_test.go::TestJetStreamClusterScaleUpWithQuorum": "a stream scales up and takes messages without its third peer, which catches up later", "TestJetStreamClusterLostConsumers": "the returning server, as meta leader, knows the consumers made meanwhile"],
    cluster evacuated_and_disabled => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterEvacuateExclusionClearedByReplicaDecrease", "TestJetStreamClusterInterestLeakOnDisableJetStream"],
}

/// Stops all servers, which replaces their meta logs by snapshots, and starts 0 and 1.
async fn restart_two(servers: &mut Cluster) -> Js {
    servers.stop_all().await;
    launch(servers, 0..2).await;
    servers.leader().await;
    servers.js(0).await
}

async fn scaling_up_a_peer_that_is_down(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    for stream in ["S", "T"] {
        placed(&js, stream, 1, tags(&["S-2"])).await;
        js.publish_many(stream, 20).await;
    }
    js.consumer("T", "c", json!({"num_replicas": 1})).await;
    js.ack_all(&js.fetch("T", "c", 10).await).await;
    update(&js, "T", 3, json!({})).await;
    settled(&js, "T", 3, |_| true).await;
    // A killed server still counts as online, so the requests are accepted, and nobody answers them.
    servers.kill(2);
    let scaled = json!({"stream_name": "T", "config": consumer("c", json!({"num_replicas": 3}))});
    let answers = tokio::join!(
        js.soon("STREAM.UPDATE.S", stream("S", 3, json!({}))),
        js.soon("CONSUMER.DURABLE.CREATE.T.c", scaled)
    );
    assert_eq!(answers, (None, None));
    let js = restart_two(&mut servers).await;
    servers.start(2).await;
    settled(&js, "S", 3, |_| true).await;
    assert_eq!(servers.same("S", 3).await["messages"], 20);
    assert_eq!(settled(&js, "T.c", 3, |_| true).await["delivered"]["consumer_seq"], 10);
}

async fn two_of_three(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.stream_leader("S").await;
    servers.stop(2).await;
    js.await_answer("STREAM.INFO.S", |info| {
        info["cluster"]["leader"].is_string() && info["cluster"].to_string().contains("offline")
    })
    .await;
    for verb in ["REMOVE", "EVACUATE"] {
        assert_eq!(
            js.try_ask(&format!("STREAM.PEER.{verb}.S"), json!({"peer": name(2)})).await["error"]["err_code"],
            10075
        );
    }
    assert_eq!(peers_of(&js.info("S").await), [0, 1, 2]);
    update(&js, "S", 2, json!({})).await;
    settled(&js, "S", 2, |at| at < 2).await;

    js.stream("T", 1, json!({})).await;
    js.publish("T", "").await;
    update(&js, "T", 3, json!({})).await;
    js.await_answer("STREAM.INFO.T", |info| info["cluster"]["desired"].is_null()).await;
    assert_eq!(js.publish("T", "").await, 2);
    for n in 0..50 {
        assert_eq!(consumer_request(&js, &format!("T.c{n}"), json!({})).await, 0);
    }
    let js = restart_two(&mut servers).await;
    js.stream_leader_without("T", 2).await;
    let peer = js.info("T").await["cluster"]["replicas"][1].take();
    assert!(peer["name"].as_str().unwrap().contains("unknown"), "{peer}");
    assert!(peer["current"] == false && peer["lag"].is_null() && peer["active"] == 0, "{peer}");
    servers.start(2).await;
    assert_eq!(servers.same("T", 3).await["messages"], 2);
    lead_meta(&servers, 2).await;
    assert_eq!(js.ask("CONSUMER.NAMES.T", Value::Null).await["total"], 50);
}

async fn evacuated_and_disabled(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    placed(&js, "S", 3, json!({})).await;
    sys.ask("SERVER.EVACUATE", json!({"peer": name(2)})).await;
    settled(&js, "S", 2, |at| at < 2).await;
    // A new meta leader fills gaps, but not with the evacuated server.
    lead_meta(&servers, 1).await;
    assert_eq!(peers_of(&update(&js, "S", 2, json!({})).await), [0, 1]);
    settled(&js, "S", 2, |at| at < 2).await;
    js.ask("STREAM.PEER.EVACUATE.S", json!({"peer": name(0)})).await;
    settled(&js, "S", 2, |at| at > 0).await;

    let listens = async |server: &Server| {
        let routez = server.json("/routez?subs=1").await;
        let routes = routez["routes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|route| route["remote_name"] == named(2));
        // The deviation `hold-subject`.
        let mut subjects = routes.map(|route| route.to_string().replace("$JSC.HOLD.", ""));
        subjects.any(|route| route.contains("$NRG.") || route.contains("$JSC."))
    };
    assert!(listens(servers.server(0)).await);
    servers.without_jetstream(2);
    servers.reload(2).await;
    eventually(PATIENCE, async || !listens(servers.server(0)).await).await;
}
