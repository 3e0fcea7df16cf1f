//! What each server of a cluster tells about itself.

use super::cluster::cluster_with;
use super::cluster::{ELECTION, SYS, cluster};
use super::js::{followers_of, named, sequences};
use super::replicas::log_dir;
use crate::Cx;
use crate::kit::{eventually, free_port};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster leaders_and_groups => ["TestJetStreamClusterJszRaftLeaderReporting": "each server counts what it leads", "server/jetstream_cluster_3_test.go::TestJetStreamClusterMetaReplicasInJsz": "each server lists the others of the cluster", "TestJetStreamClusterInfoRaftGroup": "INFO and the disk have the same names of groups", "server/jetstream_cluster_2_test.go::TestJetStreamClusterVarzReporting": "a server counts its own copy, the account all of them"],
    cluster consumers_of_followers => ["TestJetStreamClusterConsumerDeliveredSyncReporting", "TestJetStreamClusterConsumerAckSyncReporting", "server/jetstream_cluster_3_test.go::TestJetStreamClusterConsumerInfoForJszForFollowers"],
    cluster health => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterNewHealthz"],
    wire the_expected_size => ["server/raft_test.go::TestNRGBootstrapExpectedClusterSize"],
    cluster groups_leave_no_subscriptions => ["server/raft_test.go::TestNRGSystemClientCleanupFromAccount"],
}

async fn leaders_and_groups(cx: Cx) {
    crate::exercises!("http_endpoints", "/raftz|acc");
    let cluster = cluster_with(&cx, 3, "", "").await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    js.consumer("TEST", "d", json!({})).await;
    for _ in 0..10 {
        js.publish("TEST", &"A".repeat(99_960)).await;
    }
    let (stream, consumer) =
        (js.stream_leader("TEST").await, js.consumer_leader("TEST", "d").await);
    let group = |info: Value| info["cluster"]["raft_group"].as_str().unwrap().to_owned();
    let groups = [group(js.info("TEST").await), group(js.consumer_info("TEST", "d").await)];
    let size = cluster.same("TEST", 3).await["bytes"].as_u64().unwrap();
    let leader = cluster.leader().await;
    for at in 0..3 {
        let meta = cluster.meta(at).await;
        assert_eq!(meta["replicas"].as_array().unwrap().len(), 2, "{meta}");
        assert_eq!((&meta["cluster_size"], &meta["quorum_needed"]), (&json!(3), &json!(2)));
        assert_eq!(meta["leader"], named(leader));
        eventually(ELECTION, async || {
            let jsz = cluster.server(at).json("/jsz?raft=true").await;
            let led = |field: &str| jsz[field].as_u64().unwrap_or_default();
            led("streams_leader") == u64::from(at == stream)
                && led("consumers_leader") == u64::from(at == consumer)
        })
        .await;
        let own = cluster.server(at).json("/raftz").await["$SYS"]["_meta_"].take();
        assert_eq!(own["state"], if at == leader { "LEADER" } else { "FOLLOWER" });
        let raftz = cluster.server(at).json("/raftz?acc=$G").await["$G"].take();
        for (name, leader) in groups.iter().zip([stream, consumer]) {
            let state = if at == leader { "LEADER" } else { "FOLLOWER" };
            assert_eq!((&raftz[name]["state"], &raftz[name]["size"]), (&json!(state), &json!(3)));
        }
        for (group, kind) in groups.iter().zip(["stream", "consumer"]) {
            let path = log_dir(&cluster, at, group).join("meta.inf");
            let meta: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
            let metadata = &meta["metadata"];
            assert_eq!((&metadata["type"], &metadata["stream"]), (&json!(kind), &json!("TEST")));
            assert_eq!(metadata["account"], "$G");
        }
        let stats = cluster.server(at).varz().await["jetstream"]["stats"].take();
        assert_eq!(stats["storage"], size);
    }
    js.await_answer("INFO", |info| info["storage"] == 3 * size).await;
}

async fn consumers_of_followers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo.*"], "retention": "workqueue"})).await;
    js.consumer("TEST", "mc", json!({"filter_subject": "foo.bar"})).await;
    // All servers tell the same of the consumer: delivered, then the floor of acknowledgements.
    let tell = async |expected: [u64; 4]| {
        eventually(ELECTION, async || {
            for at in 0..3 {
                let consumer = cluster.copy(at, "TEST").await["consumer_detail"][0].take();
                let seq = |what: &str, of: &str| consumer[what][of].as_u64().unwrap_or(u64::MAX);
                let told = [
                    seq("delivered", "consumer_seq"),
                    seq("delivered", "stream_seq"),
                    seq("ack_floor", "consumer_seq"),
                    seq("ack_floor", "stream_seq"),
                ];
                if told != expected {
                    return false;
                }
            }
            true
        })
        .await;
    };
    js.publish_many("foo.bar", 10).await;
    tell([0; 4]).await;
    let messages = js.fetch("TEST", "mc", 10).await;
    tell([10, 10, 0, 0]).await;
    // The floor counts first deliveries until nothing is pending.
    for message in &messages {
        js.answer(message, "-NAK").await;
    }
    let messages = js.fetch("TEST", "mc", 10).await;
    assert_eq!(sequences(&messages), Vec::from_iter(1..=10));
    tell([20, 10, 0, 0]).await;
    // All but the seventh and the last.
    js.ack_all(&messages[..6]).await;
    js.ack_all(&messages[7..9]).await;
    tell([20, 10, 6, 6]).await;
    js.ack(&messages[6]).await;
    tell([20, 10, 9, 9]).await;
    js.ack(&messages[9]).await;
    tell([20, 10, 20, 10]).await;
    // A request that finds nothing passes over messages for others.
    js.publish_many("foo.baz", 10).await;
    js.publish("foo.bar", "11").await;
    js.publish_many("foo.baz", 10).await;
    let messages = js.fetch("TEST", "mc", 1).await;
    js.ack_all(&messages).await;
    assert!(js.pull("TEST", "mc", json!({"expires": 200_000_000})).await.is_empty());
    eventually(ELECTION, async || {
        let mut told = Vec::new();
        for at in 0..3 {
            told.push(
                cluster.copy(at, "TEST").await["consumer_detail"][0]["delivered"]["stream_seq"]
                    .take(),
            );
        }
        told.iter().all(|seq| *seq == 31)
    })
    .await;
}

async fn health(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let home = super::js::leader_of(&js.stream("R1", 1, json!({})).await);
    js.stream("R3", 3, json!({})).await;
    for stream in ["R1", "R3"] {
        js.consumer(stream, "d", json!({})).await;
        js.publish_many(stream, 20).await;
    }
    assert_eq!(followers_of(&js.info("R3").await).len(), 2);
    cluster.stop(home).await;
    js.stream_leader_without("R3", home).await;
    js.publish_many("R3", 10).await;
    cluster.start(home).await;
    for at in 0..3 {
        cluster.healthy(at).await;
        for query in [
            "js-enabled-only=true",
            "js-server-only=true",
            "account=$G&stream=R3",
            "account=$G&stream=R3&consumer=d",
        ] {
            // A replica that has just returned may still learn that it is behind.
            let (server, path) = (cluster.server(at), format!("/healthz?{query}"));
            eventually(ELECTION, async || server.get(&path).await.json()["status"] == "ok").await;
        }
    }
    let healthz = cluster.server(0).get("/healthz?account=$G&stream=none").await;
    assert_eq!((healthz.status, &healthz.json()["status"]), (404, &json!("unavailable")));
    assert_eq!(cluster.same("R3", 3).await["messages"], 30);
}

/// Each URL of a route or of another cluster counts as one server, however many addresses it has.
async fn the_expected_size(cx: Cx) {
    let urls =
        |host: &str| Value::from_iter((0..3).map(|_| format!("nats://{host}:{}", free_port())));
    for (host, clusters) in [("127.0.0.1", 2), ("localhost", 2), ("localhost", 3)] {
        let gateways = Value::from_iter(
            (0..clusters).map(|n| json!({"name": format!("C{n}"), "urls": urls(host)})),
        );
        let config = format!(
            "server_name: S, jetstream {{ store_dir: '{{dir}}/{host}-{clusters}' }}, accounts {{ {SYS} }}
            cluster {{ name: C0, listen: '127.0.0.1:-1', routes: {} }}
            gateway {{ name: C0, listen: '127.0.0.1:-1', gateways: {gateways} }}",
            urls("127.0.0.1")
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        assert_eq!(server.json("/jsz").await["meta_cluster"]["cluster_size"], 3 * clusters);
    }
}

async fn groups_leave_no_subscriptions(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.stream_leader("S").await;
    let group = js.info("S").await["cluster"]["raft_group"].as_str().unwrap().to_owned();
    for exists in [true, false] {
        if !exists {
            js.ask("STREAM.DELETE.S", Value::Null).await;
        }
        for at in 0..3 {
            eventually(ELECTION, async || {
                let subsz = cluster.server(at).subsz("subs=1&acc=$SYS").await;
                subsz.to_string().contains(&group) == exists
            })
            .await;
        }
    }
}
