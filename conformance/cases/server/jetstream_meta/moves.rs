//! Streams that move between servers and clusters, with their consumers.

use super::assets::{consumer_request, emptied, peers_of, refusal, settled, tags, update};
use super::sites::supercluster;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, sequences, take};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster there_and_back => ["TestJetStreamSuperClusterMovingStreamsAndConsumers": "the stream's state and the positions of push, pull and ephemeral consumers are the same after the move", "TestJetStreamSuperClusterMovingR1Stream": "a stream with one replica ends on one server of the other cluster", "TestJetStreamSuperClusterMovingStreamAndMoveBack": "both sizes return with all messages", "TestJetStreamSuperClusterMovingStreamsWithMirror": "a mirror has all that was published during the move"],
    cluster off_a_server => ["TestJetStreamSuperClusterDoubleStreamMove", "TestJetStreamSuperClusterPeerEvacuationAndStreamReassignment", "TestJetStreamSuperClusterServerMoveRequestUpdatesGroupCluster"],
    cluster cancelled => ["TestJetStreamSuperClusterStreamCancelMoveAPI": "the account's own request restores peers and placement, and is refused without a stream or a move", "TestJetStreamSuperClusterTagInducedMoveCancel": "the operator's request restores the tags", "TestJetStreamSuperClusterMoveThenScaleThenCancel": "a moving stream refuses to scale or move again", "TestJetStreamSuperClusterMoveCancel": "after a cancelled move off a server, consumers and the account's usage are as before"],
}

async fn there_and_back(cx: Cx) {
    crate::exercises!("gap_areas", "2.4");
    let servers = supercluster(&cx, &[(3, ""); 2]).await;
    let js = servers.js(1).await;
    let journey = async |stream: &str, replicas: u8| {
        let (size, asset) =
            (usize::from(replicas), |consumer: &str| format!("{stream}.{consumer}"));
        js.stream(stream, replicas, tags(&["site:A"])).await;
        js.publish_many(stream, 50).await;
        let pushes = |to: &str| json!({"deliver_subject": asset(to), "ack_wait": 600 * SECOND});
        let mut subs =
            [js.subscribe(&asset("push")).await, js.subscribe(&asset("ephemeral")).await];
        js.consumer(stream, "push", pushes("push")).await;
        js.consumer(stream, "pull", json!({})).await;
        assert_eq!(consumer_request(&js, &asset("ephemeral"), pushes("ephemeral")).await, 0);
        js.ack_all(&js.fetch(stream, "pull", 10).await).await;
        for sub in &mut subs {
            js.ack_all(&take(sub, 50).await[..10]).await;
        }
        let before = js.info(stream).await["state"].take();

        assert_eq!(update(&js, stream, replicas, tags(&["site:B"])).await["cluster"]["name"], "A");
        let info = settled(&js, stream, size, |at| at >= 3).await;
        assert_eq!((&info["cluster"]["name"], &info["state"]), (&json!("B"), &before));
        js.publish_many(stream, 5).await;
        for sub in &mut subs {
            assert_eq!(sequences(&take(sub, 5).await), [51, 52, 53, 54, 55]);
        }
        for (consumer, size, delivered) in
            [("push", size, 55), ("ephemeral", 1, 55), ("pull", size, 10)]
        {
            let info = settled(&js, &asset(consumer), size, |at| at >= 3).await;
            let position = [
                &info["delivered"]["consumer_seq"],
                &info["ack_floor"]["stream_seq"],
                &info["num_ack_pending"],
            ];
            assert_eq!(json!(position), json!([delivered, 10, delivered - 10]), "{info}");
        }

        let mirror = format!("{stream}-mirror");
        js.stream(&mirror, 1, json!({"mirror": {"name": stream}})).await;
        update(&js, stream, replicas, tags(&["site:A"])).await;
        let mut last = 55;
        eventually(ELECTION, async || {
            let seq = js.publish_at_last(stream, "moving").await;
            assert!(seq > std::mem::replace(&mut last, seq));
            servers.holders(stream).await.iter().all(|at| *at < 3)
        })
        .await;
        assert_eq!(settled(&js, stream, size, |at| at < 3).await["state"]["messages"], last);
        js.holds(&mirror, last).await;
    };
    tokio::join!(journey("R1", 1), journey("R3", 3));
}

/// Creates stream S with messages, a durable consumer and an ephemeral one. Returns its peers.
async fn inhabited(js: &Js, replicas: u8) -> Vec<usize> {
    js.stream("S", replicas, json!({})).await;
    js.consumer("S", "durable", json!({})).await;
    assert_eq!(consumer_request(js, "S.ephemeral", json!({})).await, 0);
    js.publish_many("S", 20).await;
    peers_of(&settled(js, "S", replicas.into(), |_| true).await)
}

/// Waits until all that [`inhabited`] has made is on peers that `fit`, and nowhere else. Returns them.
async fn arrived(
    servers: &Cluster,
    js: &Js,
    replicas: usize,
    fit: impl Fn(usize) -> bool,
) -> Vec<usize> {
    let peers = peers_of(&settled(js, "S", replicas, fit).await);
    for (asset, replicas) in [("S.durable", replicas), ("S.ephemeral", 1)] {
        settled(js, asset, replicas, |at| peers.contains(&at)).await;
    }
    assert_eq!(servers.same("S", replicas).await["messages"], 20);
    for at in servers.running().into_iter().filter(|at| !peers.contains(at)) {
        emptied(servers.server(at)).await;
    }
    peers
}

const MOVE: &str = "ACCOUNT.STREAM.MOVE.$G.S";

async fn off_a_server(cx: Cx) {
    crate::exercises!("gap_areas", "7.2");
    let servers = supercluster(&cx, &[(4, ""), (3, "")]).await;
    let (js, sys) = (servers.js(1).await, servers.sys(2).await);
    let code = async |subject: &str, request: Value| {
        sys.try_ask(subject, request).await["error"]["err_code"].take()
    };
    assert_eq!(code("ACCOUNT.STREAM.MOVE.none.S", json!({})).await, 10035);
    assert_eq!(code(MOVE, json!({})).await, 10059);
    for replicas in 1..=3 {
        js.try_ask("STREAM.DELETE.S", Value::Null).await;
        let mut peers = inhabited(&js, replicas).await;
        let (from, to) =
            (js.stream_leader("S").await, (0..4).find(|at| !peers.contains(at)).unwrap());
        assert_eq!(code(MOVE, json!({"server": "none"})).await, 10044);
        assert_eq!(code(MOVE, json!({"server": name(to)})).await, 10040);
        for (from, to) in [(from, to), (to, from)] {
            sys.ask(MOVE, json!({"server": name(from), "tags": [name(to)]})).await;
            peers = arrived(&servers, &js, peers.len(), |at| {
                at == to || at != from && peers.contains(&at)
            })
            .await;
        }
        sys.ask(MOVE, json!({})).await;
        let after = arrived(&servers, &js, peers.len(), |at| at < 4).await;
        assert_eq!(after.iter().filter(|at| !peers.contains(at)).count(), 1);
        assert_eq!(js.fetch("S", "ephemeral", 20).await.len(), 20);
    }
    let moving = sys.ask(MOVE, json!({"tags": ["site:B"]})).await;
    assert!(
        moving["cluster"]["desired"]["name"] == "B" && moving["config"]["placement"].is_null(),
        "{moving}"
    );
    arrived(&servers, &js, 3, |at| at >= 4).await;
    // The stream belongs to B now, though its client is in A.
    for replicas in [1, 3] {
        update(&js, "S", replicas, json!({})).await;
        arrived(&servers, &js, replicas.into(), |at| at >= 4).await;
    }
}

async fn cancelled(cx: Cx) {
    crate::exercises!("js_errors", "400|10124");
    let mut servers = supercluster(&cx, &[(3, ""), (2, "")]).await;
    let (js, sys) = (servers.js(1).await, servers.sys(2).await);
    let own = "STREAM.CANCEL_MOVE.S";
    assert_eq!(js.try_ask(own, Value::Null).await["error"]["err_code"], 10059);
    let peers = inhabited(&js, 2).await;
    assert_eq!(js.try_ask(own, Value::Null).await["error"]["err_code"], 10129);
    let used = 2 * js.info("S").await["state"]["bytes"].as_u64().unwrap();
    js.stream("T", 2, tags(&["site:A"])).await;
    // Killed servers still count as online, so moves to them begin and cannot end.
    servers.kill(3);
    servers.kill(4);

    sys.ask(MOVE, json!({"server": name(peers[0]), "tags": ["site:B"]})).await;
    js.await_answer("STREAM.INFO.S", |info| peers_of(info).len() == 4).await;
    let answer = js.ask(own, Value::Null).await;
    assert_eq!(answer["type"], "io.nats.jetstream.api.v1.stream_cancel_move_response");

    // Without a gateway to it, the cluster has to be named.
    let in_b = |tag: &str| json!({"placement": {"cluster": "B", "tags": [tag]}});
    let origin = peers_of(&js.info("T").await);
    js.publish_many("T", 5).await;
    for (client, subject) in
        [(&js, "STREAM.CANCEL_MOVE.T"), (&sys, "ACCOUNT.STREAM.CANCEL_MOVE.$G.T")]
    {
        update(&js, "T", 2, in_b("site:B")).await;
        js.await_answer("STREAM.INFO.T", |info| peers_of(info).len() == 4).await;
        for (replicas, tag) in [(1, "site:B"), (2, "node:0")] {
            assert_eq!(
                refusal(&js, "UPDATE", "T", replicas, in_b(tag)).await,
                "stream move already in progress"
            );
        }
        client.ask(subject, Value::Null).await;
        let info = settled(&js, "T", 2, |at| origin.contains(&at)).await;
        assert_eq!(info["config"]["placement"], json!({"tags": ["site:A"]}));
        assert!(info["config"]["num_replicas"] == 2 && info["state"]["messages"] == 5, "{info}");
    }
    js.ask("STREAM.DELETE.T", Value::Null).await;
    arrived(&servers, &js, 2, |at| peers.contains(&at)).await;
    js.await_answer("INFO", |info| info["storage"] == used).await;
}
