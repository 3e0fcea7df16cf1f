//! Servers that leave a stream or the cluster for good.

use super::cluster::{Cluster, ELECTION, cluster};
use super::js::{followers_of, is_current, leader_of, named, next_json};
use crate::Cx;
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster one_leaves_a_stream => ["TestJetStreamClusterStreamRemovePeer": "another server takes its place in the stream and its consumers", "TestJetStreamClusterStreamPeerRemoveConsumerRemap": "consumers with one copy elsewhere stay where they are", "TestJetStreamClusterStreamPeerRemoveEphemeralDeleted": "an ephemeral consumer on that server is gone"],
    cluster nobody_can_take_its_place => ["TestJetStreamClusterStreamPeerRemoveNoReplacementIsRejected"],
    cluster one_leaves_the_cluster => ["TestJetStreamClusterPeerRemovalAPI": "the system account is told which server left", "TestJetStreamClusterPeerRemovalAndStreamReassignment": "another server takes its place in a stream"],
    cluster one_that_nobody_knows_leaves => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterRemovePeerByID"],
    cluster leaving_takes_a_majority => ["TestJetStreamClusterMetaPeerRemoveResponseAfterQuorum"],
    cluster a_new_one_fills_the_gap => ["TestJetStreamClusterPeerRemovalAndStreamReassignmentWithoutSpace"],
    cluster one_is_evacuated => ["TestJetStreamClusterStreamAddPeerConsumerRemap", "TestJetStreamClusterPeerRemovalAndStreamReassignmentOnNewServer"],
}

/// The servers that have a stream or a consumer, by what INFO tells.
fn members(info: &Value) -> Vec<usize> {
    let mut members = followers_of(info);
    members.push(leader_of(info));
    members.sort_unstable();
    members
}

/// Waits until a stream has `count` copies, all up to date and none on `gone`.
async fn healed(js: &super::js::Js, subject: &str, count: usize, gone: usize) -> Value {
    js.await_answer(subject, |info| {
        is_current(info) && members(info).len() == count && !members(info).contains(&gone)
    })
    .await
}

async fn one_leaves_a_stream(cx: Cx) {
    let cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    js.publish_many("TEST", 10).await;
    js.consumer("TEST", "cat", json!({})).await;
    let alone = leader_of(&js.consumer("TEST", "alone", json!({"num_replicas": 1})).await);
    // Ephemeral consumers go to any of the three.
    let mut ephemeral = Vec::new();
    while ephemeral.iter().all(|(_, at)| *at == alone) {
        let config = json!({"ack_policy": "explicit", "inactive_threshold": 60_000_000_000_u64});
        let made =
            js.ask("CONSUMER.CREATE.TEST", json!({"stream_name": "TEST", "config": config})).await;
        ephemeral.push((made["name"].as_str().unwrap().to_owned(), leader_of(&made)));
    }
    let gone = ephemeral.last().unwrap().1;
    let bad = js.try_ask("STREAM.PEER.REMOVE.TEST", json!({"peer": "NOT VALID"})).await;
    assert_eq!(bad["error"]["err_code"], 10040);
    let removed = js.ask("STREAM.PEER.REMOVE.TEST", json!({"peer": named(gone)})).await;
    assert_eq!(removed["success"], true);
    let info = healed(&js, "STREAM.INFO.TEST", 3, gone).await;
    assert_eq!(info["state"]["messages"], 10);
    healed(&js, "CONSUMER.INFO.TEST.cat", 3, gone).await;
    assert_eq!(members(&js.consumer_info("TEST", "alone").await), [alone]);
    for (name, at) in ephemeral {
        let subject = format!("CONSUMER.INFO.TEST.{name}");
        if at == gone {
            eventually(ELECTION, async || {
                js.try_ask(&subject, Value::Null).await["error"]["err_code"] == 10014
            })
            .await;
        } else {
            assert_eq!(members(&js.ask(&subject, Value::Null).await), [at]);
        }
    }
    assert_eq!(cluster.same("TEST", 3).await["messages"], 10);
    assert!(cluster.copy(gone, "TEST").await.is_null());
    // By its ID, too.
    let peer = info["cluster"]["replicas"][0].clone();
    let id = json!({"peer": peer["peer"]});
    assert_eq!(js.ask("STREAM.PEER.REMOVE.TEST", id).await["success"], true);
    healed(&js, "STREAM.INFO.TEST", 3, super::cluster::number(&peer["name"]).unwrap()).await;
}

async fn nobody_can_take_its_place(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let made = js.stream("TEST", 3, json!({})).await;
    for how in ["REMOVE", "EVACUATE"] {
        let request = json!({"peer": named(followers_of(&made)[0])});
        let answer = js.try_ask(&format!("STREAM.PEER.{how}.TEST"), request).await;
        assert_eq!(answer["error"]["err_code"], 10075, "{how}: {answer}");
    }
    // Nor does the next meta leader find a removal to carry out.
    let old = cluster.leader().await;
    cluster.sys(old).await.ask("META.LEADER.STEPDOWN", Value::Null).await;
    eventually(ELECTION, async || cluster.leader().await != old).await;
    never(Duration::from_millis(500), async || {
        let info = js.info("TEST").await;
        members(&info) != [0, 1, 2] || !info["cluster"]["desired"].is_null()
    })
    .await;
    js.publish("TEST", "OK").await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 1);
}

/// Asks the leader of the cluster to do without a server.
async fn remove(cluster: &Cluster, request: Value) -> Value {
    let sys = cluster.sys(cluster.leader().await).await;
    let mut answer = None;
    // A leader that is new may not hear the first request.
    eventually(ELECTION, async || {
        answer = sys.soon("SERVER.REMOVE", request.clone()).await;
        answer.is_some()
    })
    .await;
    answer.unwrap_or_default()
}

async fn one_leaves_the_cluster(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.SERVER.REMOVED");
    let mut cluster = cluster(&cx, 5).await;
    let meta = cluster.leader().await;
    let js = cluster.js(meta).await;
    let made = js.stream("TEST", 3, json!({})).await;
    js.publish_many("TEST", 10).await;
    let gone = members(&made).into_iter().find(|&at| at != meta).unwrap();
    assert_eq!(remove(&cluster, json!({"peer": "S-9"})).await["error"]["err_code"], 10044);
    let mut advisories =
        cluster.sys(meta).await.subscribe("$JS.EVENT.ADVISORY.SERVER.REMOVED").await;
    cluster.server(gone).allow_errors("JetStream being DISABLED, our server was removed");
    let id = cluster.server(gone).varz().await["server_id"].take();
    assert_eq!(remove(&cluster, json!({"peer": named(gone)})).await["success"], true);
    let advisory = next_json(&mut advisories).await;
    assert_eq!(advisory["type"], "io.nats.jetstream.advisory.v1.server_removed");
    assert_eq!((&advisory["server"], &advisory["server_id"]), (&named(gone), &id));
    cluster.stop(gone).await;
    eventually(ELECTION, async || cluster.meta(meta).await["cluster_size"] == 4).await;
    healed(&js, "STREAM.INFO.TEST", 3, gone).await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 10);
}

/// What the leader of the cluster calls another server.
async fn peer_id(cluster: &Cluster, at: usize) -> Value {
    let replicas = cluster.meta(cluster.leader().await).await["replicas"].take();
    let peer = replicas.as_array().unwrap().iter().find(|peer| peer["name"] == named(at));
    peer.expect("a member of the cluster")["peer"].clone()
}

async fn one_that_nobody_knows_leaves(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let gone = cluster.follower().await;
    let id = peer_id(&cluster, gone).await;
    // Upstream stores no names: whoever restarts knows the IDs only.
    cluster.stop_all().await;
    for at in (0..3).filter(|&at| at != gone) {
        cluster.start(at).await;
    }
    cluster.ready().await;
    // docs/deviations.md, remove-by-name.
    let by_name = cx.on_upstream().then(|| json!({"peer": named(gone)}));
    for request in
        by_name.into_iter().chain([json!({"peer": named(gone), "peer_id": "some_bad_id"})])
    {
        assert_eq!(remove(&cluster, request).await["error"]["err_code"], 10044);
    }
    assert_eq!(remove(&cluster, json!({"peer_id": id})).await["success"], true);
    let leader = cluster.leader().await;
    eventually(ELECTION, async || cluster.meta(leader).await["cluster_size"] == 2).await;
}

async fn leaving_takes_a_majority(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let meta = cluster.leader().await;
    let sys = cluster.sys(meta).await;
    let gone = cluster.others(meta)[..3].to_vec();
    let mut answers = sys.subscribe("answer").await;
    let mut audits = sys.subscribe("$JS.EVENT.ADVISORY.API").await;
    for &at in &gone {
        cluster.kill(at);
    }
    let request = |at: usize| json!({"peer": named(at)});
    let subject = "$JS.API.SERVER.REMOVE";
    sys.client
        .publish_with_reply(subject, "answer", request(gone[0]).to_string().into())
        .await
        .unwrap();
    // Until that is agreed on, no other change of the members begins.
    let mut audited = async || {
        let audit = next_json(&mut audits).await;
        serde_json::from_str::<Value>(audit["response"].as_str().unwrap()).unwrap()
    };
    for at in &gone[..2] {
        let answer = sys.try_ask("SERVER.REMOVE", request(*at)).await;
        assert_eq!(answer["error"]["err_code"], 10202, "{answer}");
        assert_eq!(audited().await, answer);
    }
    cluster.start(gone[2]).await;
    let answer = next_json(&mut answers).await;
    assert_eq!(answer["success"], true, "{answer}");
    assert_eq!(audited().await, answer);
    let again = sys.try_ask("SERVER.REMOVE", request(gone[0])).await;
    assert_eq!(again["error"]["err_code"], 10044);
    assert_eq!(audited().await, again);
}

async fn a_new_one_fills_the_gap(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let meta = cluster.leader().await;
    let js = cluster.js(meta).await;
    js.stream("TEST", 3, json!({})).await;
    js.publish_many("TEST", 10).await;
    let gone = cluster.others(meta)[0];
    cluster.stop(gone).await;
    assert_eq!(remove(&cluster, json!({"peer": named(gone)})).await["success"], true);
    eventually(ELECTION, async || cluster.meta(meta).await["cluster_size"] == 2).await;
    healed(&js, "STREAM.INFO.TEST", 2, gone).await;
    cluster.grow().await;
    healed(&js, "STREAM.INFO.TEST", 3, gone).await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 10);
}

async fn one_is_evacuated(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let meta = cluster.leader().await;
    let js = cluster.js(meta).await;
    js.stream("TEST", 3, json!({})).await;
    js.publish_many("TEST", 10).await;
    js.consumer("TEST", "three", json!({})).await;
    let alone = leader_of(&js.consumer("TEST", "one", json!({"num_replicas": 1})).await);
    let gone = cluster.others(meta).into_iter().find(|&at| at != alone).unwrap();
    let sys = cluster.sys(meta).await;
    assert_eq!(sys.ask("SERVER.EVACUATE", json!({"peer": named(gone)})).await["success"], true);
    healed(&js, "STREAM.INFO.TEST", 2, gone).await;
    healed(&js, "CONSUMER.INFO.TEST.three", 2, gone).await;
    // It stays in the cluster, but does not get the stream back.
    assert_eq!(cluster.meta(meta).await["cluster_size"], 3);
    let new = cluster.grow().await;
    let info = healed(&js, "STREAM.INFO.TEST", 3, gone).await;
    assert!(members(&info).contains(&new));
    healed(&js, "CONSUMER.INFO.TEST.three", 3, gone).await;
    assert_eq!(members(&js.consumer_info("TEST", "one").await), [alone]);
    assert_eq!(cluster.same("TEST", 3).await["messages"], 10);
}
