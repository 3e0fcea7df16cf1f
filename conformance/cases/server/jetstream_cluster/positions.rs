//! The position of a replicated consumer, when its members or its clients disagree about it.

use super::cluster::{Cluster, ELECTION, cluster, cluster_with};
use super::filtered::filtered;
use super::js::{Js, MS, SECOND, consumer, followers_of, is_current, leader_of, next, sequences};
use super::meddling::{consumer_copy, position, propose, send};
use super::replicas::{
    consumer_led_by_first, hand_lead, raft_group, raft_state, replicas_hold, stream_led_by_first,
};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, never};
use futures_util::StreamExt;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster acks_of_unknown_deliveries => ["TestJetStreamClusterStuckConsumerAfterLeaderChangeWithUnknownDeliveries"],
    cluster long_acks_of_unknown_deliveries => ["TestJetStreamClusterStuckConsumerV2AfterLeaderChangeWithUnknownDeliveries"],
    cluster a_long_ack_beyond_the_stream => ["TestJetStreamClusterConsumerAckV2OutOfBounds"],
    cluster a_logged_ack_of_nothing => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerRedeliveryAfterUnexpectedReplicatedAck"],
    cluster deliveries_without_a_quorum => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerResetStartingSequenceToAgreedState"],
    cluster a_reset_waits_for_a_quorum => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerResetDoesNotMutateLocalStateBeforeQuorum"],
    cluster the_stream_lags_behind => ["TestJetStreamClusterPreserveRedeliveredWithLaggingStream"],
    cluster scaling_keeps_waiting_requests => ["TestJetStreamClusterConsumerScaleFromAndToR1SkipsTeardown"],
    cluster a_subscriber_comes_and_goes => ["TestJetStreamClusterConsumerActiveAfterDidNotDeliverOverRoute"],
    cluster a_work_queue_restarts => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterPanicDecodingConsumerState"],
    cluster ten_clients_create_one => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterRaceOnRAFTCreate"],
    not_applicable "TestJetStreamClusterConsumerResetPendingDeliveriesOnMaxAckPendingUpdate" => "plants an entry in a private Go map, and checks that the map is dropped to free its buckets",
    not_applicable "TestJetStreamClusterClearAllPreAcksOnRemoveMsg" => "plants entries in a private Go map that, as the test says, no server would put there, and counts them",
}

const LONG_ACKS: &str = "feature_flags { js_ack_fc_v2: true }";
const LONG_PREFIX: &str = "$JS.ACK._.szMpdrwD.S.C";

async fn is_ignored(js: &Js, ack: String) {
    let answer = timeout(Duration::from_secs(1), js.client.request(ack, "".into())).await;
    assert!(answer.is_err(), "{answer:?}");
}

/// Waits until consumer C has delivered so many messages, each once, and all are acknowledged.
async fn is_done_with(js: &Js, count: u64) {
    let info = js.await_answer("CONSUMER.INFO.S.C", |info| position(info)[1] >= count).await;
    for field in ["delivered", "ack_floor"] {
        assert!(
            info[field]["consumer_seq"] == count && info[field]["stream_seq"] == count,
            "{info}"
        );
    }
}

async fn unknown_deliveries(cx: &Cx, flags: &str, prefix: &str) {
    let cluster = cluster_with(cx, 3, "", flags).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 3).await;
    replicas_hold(&cluster, "S", [3, 1, 3]).await;
    js.consumer("S", "C", json!({})).await;
    let reply = js.fetch("S", "C", 1).await.remove(0).reply.unwrap();
    assert!(reply.starts_with(&format!("{prefix}.1.1.1.")), "{reply}");
    // As if an earlier leader had delivered the third message.
    is_ignored(&js, format!("{prefix}.1.3.3.0.0")).await;
    js.client.request(format!("{prefix}.1.1.1.0.0"), "".into()).await.unwrap();
    is_done_with(&js, 1).await;
    let rest = js.fetch("S", "C", 2).await;
    assert_eq!(sequences(&rest), [2, 3]);
    js.ack_all(&rest).await;
    is_done_with(&js, 3).await;
}

async fn acks_of_unknown_deliveries(cx: Cx) {
    unknown_deliveries(&cx, "feature_flags { js_ack_fc_v2: false }", "$JS.ACK.S.C").await;
}

async fn long_acks_of_unknown_deliveries(cx: Cx) {
    unknown_deliveries(&cx, LONG_ACKS, LONG_PREFIX).await;
}

async fn a_long_ack_beyond_the_stream(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", LONG_ACKS).await;
    let js = cluster.js(1).await;
    js.stream("S", 3, json!({"retention": "workqueue"})).await;
    js.publish_many("S", 10).await;
    consumer_led_by_first(&js, "S", json!({})).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    is_ignored(&js, format!("{LONG_PREFIX}.1.10000000000.0.0.0")).await;
    is_done_with(&js, 1).await;
    cluster.stop(0).await;
    cluster.start(0).await;
    js.consumer_leader("S", "C").await;
    is_done_with(&js, 1).await;
    replicas_hold(&cluster, "S", [9, 2, 10]).await;
}

/// Streams `file` and `memory` with three messages and a consumer C that server 0 leads. Returns the consumers' groups.
async fn both_storages(js: &Js) -> Vec<(&'static str, String)> {
    join_all(["file", "memory"].map(async |name| {
        js.stream(name, 3, json!({"storage": name})).await;
        js.publish_many(name, 3).await;
        (name, raft_group(&consumer_led_by_first(js, name, json!({})).await))
    }))
    .await
}

async fn progress(cluster: &Cluster, group: &str, field: &str) -> u64 {
    raft_state(cluster, 0, group).await[field].as_u64().unwrap()
}

async fn a_logged_ack_of_nothing(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    for (name, group) in both_storages(&js).await {
        let before = progress(&cluster, &group, "pindex").await;
        // Acknowledges delivery 100 of message 100.
        propose(&sys, &group, 8, &[100, 100]).await;
        eventually(PATIENCE, async || progress(&cluster, &group, "applied").await > before).await;
        for at in [1, 0] {
            hand_lead(&js, &format!("{name}.C"), at).await;
        }
        assert_eq!(sequences(&js.fetch(name, "C", 3).await), [1, 2, 3]);
    }
}

async fn deliveries_without_a_quorum(cx: Cx) {
    let cluster = filtered(&cx, 3, "").await;
    let js = cluster.js(0).await;
    let consumers = both_storages(&js).await;
    js.ack_all(&js.fetch("memory", "C", 1).await).await;
    js.publish("memory", "").await;
    let unsent = Vec::from_iter(
        consumers
            .iter()
            .flat_map(|(_, group)| ["AE", "V"].map(|kind| format!("$NRG.{kind}.{group}"))),
    );
    let unsent = Vec::from_iter(unsent.iter().map(String::as_str));
    let block = cluster.block(0, &[], &unsent);
    // The leader moves on, but its entries reach nobody, and the next leader's replace them.
    join_all(consumers.iter().map(async |(name, group)| {
        let before = progress(&cluster, group, "pindex").await;
        assert!(js.pull(name, "C", json!({"batch": 3, "expires": 500 * MS})).await.is_empty());
        assert!(progress(&cluster, group, "pindex").await > before);
        js.consumer_leader_without(name, "C", 0).await;
    }))
    .await;
    drop(block);
    for (name, wanted) in [("file", [1, 2, 3]), ("memory", [2, 3, 4])] {
        hand_lead(&js, &format!("{name}.C"), 0).await;
        assert_eq!(sequences(&js.fetch(name, "C", 3).await), wanted);
    }
}

async fn a_reset_waits_for_a_quorum(cx: Cx) {
    let cluster = filtered(&cx, 3, "").await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let group = raft_group(&consumer_led_by_first(&js, "S", json!({})).await);
    js.publish_many("S", 3).await;
    js.fetch("S", "C", 2).await;
    let entries = format!("$NRG.AE.{group}");
    let block = cluster.block(0, &[], &[&entries]);
    let before = progress(&cluster, &group, "pindex").await;
    let _answer = send(&js, "$JS.API.CONSUMER.RESET.S.C", &json!({})).await;
    eventually(PATIENCE, async || progress(&cluster, &group, "pindex").await > before).await;
    let state = async |cluster: &Cluster| {
        let copy = consumer_copy(cluster, 0, "S", "C").await;
        json!([copy["delivered"]["consumer_seq"], position(&copy), copy["num_ack_pending"]])
    };
    never(Duration::from_millis(300), async || state(&cluster).await != json!([2, [2, 0], 2]))
        .await;
    drop(block);
    eventually(ELECTION, async || state(&cluster).await == json!([0, [0, 0], 0])).await;
    assert_eq!(sequences(&js.fetch("S", "C", 3).await), [1, 2, 3]);
}

async fn the_stream_lags_behind(cx: Cx) {
    let cluster = filtered(&cx, 3, "").await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "").await;
    consumer_led_by_first(&js, "S", json!({"ack_wait": 500 * MS})).await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    let block = cluster.block_group(2, &group);
    js.publish("S", "").await;
    let is_delivery = async |count: u64| {
        let reply = js.fetch("S", "C", 1).await.remove(0).reply.unwrap();
        assert!(reply.contains(&format!(".S.C.{count}.2.")), "{reply}");
    };
    is_delivery(1).await;
    is_delivery(2).await;
    hand_lead(&js, "S.C", 2).await;
    assert!(js.pull("S", "C", json!({"batch": 1, "expires": SECOND})).await.is_empty());
    drop(block);
    replicas_hold(&cluster, "S", [2, 1, 2]).await;
    is_delivery(3).await;
}

async fn scaling_keeps_waiting_requests(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let mut leader = leader_of(&js.consumer("S", "C", json!({"num_replicas": 1})).await);
    js.publish_many("S", 10).await;
    js.ack_all(&js.fetch("S", "C", 10).await).await;
    for (replicas, done) in [(3, 20), (1, 30)] {
        // A consumer that stops leading ends this request.
        let mut waiting = send(&js, "$JS.API.CONSUMER.MSG.NEXT.S.C", &json!({"batch": 10})).await;
        js.await_answer("CONSUMER.INFO.S.C", |info| info["num_waiting"] == 1).await;
        js.consumer("S", "C", json!({"num_replicas": replicas})).await;
        let scaled = |info: &Value| {
            is_current(info)
                && info["cluster"]["desired"].is_null()
                && followers_of(info).len() + 1 == replicas
        };
        assert_eq!(leader_of(&js.await_answer("CONSUMER.INFO.S.C", scaled).await), leader);
        js.publish_many("S", 10).await;
        for _ in 0..10 {
            let message = next(&mut waiting).await;
            assert_eq!(message.status, None, "{message:?}");
            js.ack(&message).await;
        }
        if replicas == 3 {
            leader = (leader + 1) % 3;
            hand_lead(&js, "S.C", leader).await;
        }
        is_done_with(&js, done).await;
    }
}

async fn a_subscriber_comes_and_goes(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, far) = (cluster.js(0).await, cluster.js(1).await);
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 200).await;
    let config = json!({"deliver_subject": "pushed", "ack_wait": SECOND});
    assert!(consumer_led_by_first(&js, "S", config).await["push_bound"].is_null());
    // Deliveries wait for a quorum, and by then their subscriber has left.
    for _ in 0..10 {
        let mut brief = far.subscribe("pushed").await;
        js.publish_many("S", 10).await;
        brief.unsubscribe().await.unwrap();
    }
    let (mut sub, mut seen) = (far.subscribe("pushed").await, BTreeSet::new());
    while seen.len() < 300 {
        seen.extend(sequences(&[next(&mut sub).await]));
    }
    assert_eq!(js.consumer_info("S", "C").await["push_bound"], true);
}

async fn a_work_queue_restarts(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({
        "subjects": ["S.*"], "retention": "workqueue", "discard": "new", "max_age": 365 * 86_400 * SECOND,
    });
    js.stream("S", 3, config).await;
    js.consumer("S", "C", json!({"filter_subject": "S.wanted", "max_ack_pending": 1000})).await;
    for round in 0..2 {
        if round == 1 {
            cluster.stop_all().await;
            cluster.start_all().await;
            cluster.ready().await;
            tokio::join!(js.stream_leader("S"), js.consumer_leader("S", "C"));
        }
        for _ in 0..100 {
            js.publish("S.other", "").await;
            js.publish("S.wanted", "").await;
        }
        let jobs = js.fetch("S", "C", 100).await;
        assert_eq!(sequences(&jobs), Vec::from_iter((1..=100).map(|job| 200 * round + 2 * job)));
        js.ack_all(&jobs).await;
        replicas_hold(&cluster, "S", [100 * (round + 1), 1, 200 * (round + 1)]).await;
    }
}

async fn ten_clients_create_one(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let request = json!({"stream_name": "S", "config": consumer("C", json!({}))});
    join_all((0..10).map(|_| js.soon("CONSUMER.CREATE.S.C", request.clone()))).await;
    js.consumer_leader("S", "C").await;
    js.publish("S", "").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    for at in 0..3 {
        eventually(ELECTION, async || {
            position(&consumer_copy(&cluster, at, "S", "C").await) == [1, 1]
        })
        .await;
        let groups = cluster.server(at).json("/raftz?acc=$G").await["$G"].take();
        assert_eq!(groups.as_object().unwrap().len(), 2, "{groups}");
    }
}
