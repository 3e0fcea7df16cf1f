//! The state of a replicated consumer is the same whichever server leads it.

use super::cluster::{ELECTION, cluster};
use super::js::{Js, MS, SECOND, next, sequences, take};
use super::replicas::{
    consumer_led_by_first, hand_lead, raft_group, raft_state, replicas_hold,
    restart_with_snapshots, stream_led_by_first,
};
use crate::Cx;
use crate::kit::{eventually, never};
use futures_util::{FutureExt, StreamExt, join};
use jiff::Timestamp;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster floors_under_each_leader => ["TestJetStreamClusterConsumerFollowerStoreStateAckFloorBug", "TestJetStreamClusterConsumerMaxDeliveryNumAckPendingBug", "server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerAckOutOfBounds"],
    cluster inactivity => ["TestJetStreamClusterDurableConsumerInactiveThresholdLeaderSwitch", "TestJetStreamClusterPullConsumerAcksExtendInactivityThreshold", "TestJetStreamClusterDeleteNotActiveOnFollowerDoesNotDeleteConsumer"],
    cluster waiting_requests_of_a_killed_leader => ["TestJetStreamClusterUserGivenConsNameWithLeaderChange"],
    cluster idle_consumers_keep_short_logs => ["TestJetStreamClusterWALBuildupOnNoOpPull", "server/jetstream_cluster_2_test.go::TestJetStreamClusterFilteredAndIdleConsumerNRGGrowth", "server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerPendingBug"],
    cluster pauses => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseViaConfig", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseSurvivesRestart"],
    cluster no_delivery_without_a_quorum => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerOnlyDeliverMsgAfterQuorum"],
    cluster the_start_and_the_state_outlive_their_group => [],
    cluster flow_control_of_an_old_leader => [],
    cluster a_stream_that_is_made_again => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterStreamConsumerStateResetAfterRecreate"],
}

/// Waits for these numbers: delivered, the floor, pending acknowledgements, messages to deliver.
async fn stands_at(js: &Js, consumer: &str, [delivered, floor, pending, left]: [u64; 4]) {
    js.await_answer(&format!("CONSUMER.INFO.{consumer}"), |info| {
        let is = |field: &str, seq: u64| {
            info[field]["stream_seq"] == seq && info[field]["consumer_seq"] == seq
        };
        is("delivered", delivered)
            && is("ack_floor", floor)
            && info["num_ack_pending"] == pending
            && info["num_pending"] == left
            && info["num_redelivered"] == 0
    })
    .await;
}

async fn floors_under_each_leader(cx: Cx) {
    crate::exercises!("field_statements", "F12");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut exceeded = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.>").await;
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 50).await;
    js.consumer("S", "C", json!({"ack_wait": 300 * SECOND})).await;
    let messages = js.fetch("S", "C", 41).await;
    for at in 0..40 {
        js.ack(&messages[(at * 7 + 3) % 40]).await;
    }
    let beyond = js.client.request("$JS.ACK.S.C.1.10000000000.0.0.0", "".into());
    assert!(timeout(Duration::from_millis(250), beyond).await.is_err());
    for (name, replicas, in_memory) in [("file", 3, false), ("memory", 3, true), ("one", 1, false)]
    {
        let config = json!({"max_deliver": 1, "ack_wait": 500 * MS, "max_ack_pending": 10, "mem_storage": in_memory, "num_replicas": replicas});
        js.consumer("S", name, config).await;
        js.fetch("S", name, 10).await;
    }
    take(&mut exceeded, 30).await;
    stands_at(&js, "S.one", [10, 0, 0, 40]).await;
    for (name, numbers) in
        [("S.C", [41, 40, 1, 9]), ("S.file", [10, 0, 0, 40]), ("S.memory", [10, 0, 0, 40])]
    {
        for at in 0..3 {
            hand_lead(&js, name, at).await;
            stands_at(&js, name, numbers).await;
        }
    }
    assert!(exceeded.next().now_or_never().is_none(), "a new leader repeats an advisory");

    // The same comes back from the disks.
    let js = restart_with_snapshots(&mut cluster).await;
    stands_at(&js, "S.one", [10, 0, 0, 40]).await;
    for (name, numbers) in [("S.C", [41, 40, 1, 9]), ("S.file", [10, 0, 0, 40])] {
        for at in 0..3 {
            hand_lead(&js, name, at).await;
            stands_at(&js, name, numbers).await;
        }
    }
    assert!(exceeded.next().now_or_never().is_none(), "a restart repeats an advisory");
}

async fn inactivity(cx: Cx) {
    crate::exercises!("field_statements", "F15");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 4).await;
    consumer_led_by_first(&js, "S", json!({"inactive_threshold": 4 * SECOND, "ack_wait": SECOND}))
        .await;
    hand_lead(&js, "S.C", 1).await;
    let is_gone = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let info = js.soon("CONSUMER.INFO.S.C", Value::Null).await;
        info.is_some_and(|info| info["error"]["err_code"] == 10014)
    };
    // Together this takes twice the threshold, during which the other two servers see no client.
    for (message, what) in js.fetch("S", "C", 4).await.iter().zip(["+ACK", "-NAK", "+TERM", "+WPI"])
    {
        never(Duration::from_secs(2), &is_gone).await;
        js.answer(message, what).await;
    }
    assert!(!is_gone().await);
    eventually(ELECTION, is_gone).await;
}

async fn waiting_requests_of_a_killed_leader(cx: Cx) {
    crate::exercises!("gap_areas", "3.14");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    js.stream("S", 3, json!({})).await;
    hand_lead(&js, "S", 1).await;
    let config = json!({"name": "C", "ack_policy": "explicit", "inactive_threshold": 3600 * SECOND, "num_replicas": 3});
    let made = js.ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    assert!(made["name"] == "C" && made["config"]["name"] == "C");
    hand_lead(&js, "S.C", 0).await;
    js.publish_at_last("S", "").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    let mut inbox = js.subscribe("inbox").await;
    js.client
        .publish_with_reply("$JS.API.CONSUMER.MSG.NEXT.S.C", "inbox", "2".into())
        .await
        .unwrap();
    js.publish("S", "").await;
    js.ack(&next(&mut inbox).await).await;
    cluster.kill(0);
    js.consumer_leader_without("S", "C", 0).await;
    assert_eq!(next(&mut inbox).await.description.as_deref(), Some("Leadership Change"));
    js.publish("S", "").await;
    assert_eq!(sequences(&js.fetch("S", "C", 1).await), [3]);
}

async fn idle_consumers_keep_short_logs(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"subjects": ["a", "b"]})).await;
    let mut pushed = js.subscribe("to").await;
    let push =
        js.consumer("S", "push", json!({"filter_subject": "b", "deliver_subject": "to"})).await;
    let pull = consumer_led_by_first(&js, "S", json!({"filter_subject": "b"})).await;
    let publish = async {
        for _ in 0..20 {
            js.publish_many("a", 500).await;
        }
    };
    join!(
        publish,
        js.consumer("S", "late", json!({"filter_subject": "a", "deliver_subject": "nobody"}))
    );
    stands_at(&js, "S.late", [0, 0, 0, 10_000]).await;
    let log = async |info: &Value| raft_state(&cluster, 1, &raft_group(info)).await["wal"].take();
    assert!(log(&push).await["messages"].as_u64().unwrap() <= 8192);
    eventually(ELECTION, async || {
        for _ in 0..50 {
            js.pull("S", "C", json!({"expires": MS})).await;
        }
        let log = log(&pull).await;
        log["last_seq"].as_u64() > Some(1100) && log["messages"].as_u64() <= Some(1024)
    })
    .await;
    hand_lead(&js, "S.push", (js.consumer_leader("S", "push").await + 1) % 3).await;
    js.publish("b", "").await;
    assert_eq!(sequences(&take(&mut pushed, 1).await), [10_001]);
}

async fn pauses(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let mut js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    consumer_led_by_first(&js, "S", json!({})).await;
    for (seconds, then) in [(2, "nothing"), (2, "step down"), (12, "restart")] {
        let until = Timestamp::now() + Duration::from_secs(seconds);
        js.ask("CONSUMER.PAUSE.S.C", json!({"pause_until": until.to_string()})).await;
        js.await_answer("CONSUMER.INFO.S.C", |info| {
            info["paused"] == true || Timestamp::now() > until
        })
        .await;
        js.publish_many("S", 5).await;
        match then {
            "step down" => _ = hand_lead(&js, "S.C", 1).await,
            "restart" => js = restart_with_snapshots(&mut cluster).await,
            _ => {}
        }
        js.consumer_leader("S", "C").await;
        let messages = js.fetch("S", "C", 5).await;
        assert!(Timestamp::now() >= until, "{then}");
        js.ack_all(&messages).await;
        assert!(js.consumer_info("S", "C").await["paused"].is_null());
    }
}

async fn no_delivery_without_a_quorum(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    consumer_led_by_first(&js, "S", json!({"ack_wait": 2 * SECOND})).await;
    js.publish("S", "").await;
    let mut lost = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.QUORUM_LOST.S.C").await;
    let signal = |signal| (1..3).for_each(|at| cluster.server(at).signal(signal));
    signal(Signal::STOP);
    // A signal takes a moment to stop all threads.
    eventually(ELECTION, async || {
        timeout(Duration::from_millis(500), js.publish("S", "")).await.is_err()
    })
    .await;
    assert!(js.pull("S", "C", json!({"expires": SECOND})).await.is_empty());
    timeout(ELECTION, lost.next()).await.expect("an advisory");
    signal(Signal::CONT);
    js.consumer_leader("S", "C").await;
    eventually(ELECTION, async || sequences(&js.fetch("S", "C", 1).await) == [1]).await;
}

async fn flow_control_of_an_old_leader(cx: Cx) {
    crate::exercises!("field_statements", "F26");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    let config = json!({"deliver_subject": "to", "flow_control": true, "idle_heartbeat": 200 * MS, "ack_policy": "none"});
    consumer_led_by_first(&js, "S", config).await;
    for _ in 0..32 {
        js.publish("S", &"x".repeat(256 << 10)).await;
    }
    let mut sub = js.subscribe("to").await;
    while next(&mut sub)
        .await
        .headers
        .is_none_or(|headers| headers.get("Nats-Consumer-Stalled").is_none())
    {}
    hand_lead(&js, "S.C", 1).await;
    hand_lead(&js, "S.C", 0).await;
    // The first request stays unanswered.
    loop {
        let message = next(&mut sub).await;
        match (message.status, message.reply.clone()) {
            (Some(_), Some(reply)) => js.client.publish(reply, "".into()).await.unwrap(),
            _ if sequences(&[message]) == [32] => break,
            _ => {}
        }
    }
}

async fn a_stream_that_is_made_again(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let create = async || {
        stream_led_by_first(&js, "S", json!({"retention": "workqueue", "storage": "memory"})).await;
        consumer_led_by_first(&js, "S", json!({})).await;
    };
    create().await;
    js.publish_many("S", 20).await;
    let old = js.fetch("S", "C", 20).await;
    js.ack_all(&old[..10]).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    create().await;
    // Late acknowledgements for the old stream must not move the new consumer.
    for message in &old[10..] {
        js.client.publish(message.reply.clone().unwrap(), "+ACK".into()).await.unwrap();
    }
    stands_at(&js, "S.C", [0; 4]).await;
    js.publish_many("S", 5).await;
    js.ack_all(&js.fetch("S", "C", 5).await).await;
    stands_at(&js, "S.C", [5, 5, 0, 0]).await;
    replicas_hold(&cluster, "S", [0, 6, 5]).await;
}

async fn the_start_and_the_state_outlive_their_group(cx: Cx) {
    crate::exercises!("field_statements", "F11");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    consumer_led_by_first(&js, "S", json!({"deliver_policy": "new"})).await;
    js.publish_many("S", 5).await;
    // To the next leader these messages are not new any more.
    hand_lead(&js, "S.C", 1).await;
    stands_at(&js, "S.C", [0, 0, 0, 5]).await;
    js.consumer("S", "C", json!({"deliver_policy": "new", "num_replicas": 1})).await;
    eventually(ELECTION, async || cluster.server(1).json("/jsz").await["ha_assets"] == 2).await;
    js.ack_all(&js.fetch("S", "C", 3).await).await;
    // Without a log the state has to be in its file: version, floor, delivered.
    let file = cluster.store(1).join("$G/streams/S/obs/C/o.dat");
    eventually(ELECTION, async || {
        std::fs::read(&file).is_ok_and(|bytes| bytes.starts_with(&[22, 2, 3, 3, 3, 3]))
    })
    .await;
    cluster.kill(1);
    cluster.start(1).await;
    stands_at(&js, "S.C", [3, 3, 0, 2]).await;
}
