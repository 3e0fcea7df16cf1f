//! Consumers whose leader goes, and consumers with one copy.

use super::cluster::{ELECTION, cluster};
use super::js::{MS, SECOND, followers_of, leader_of, next, payloads, sequences, take, with};
use super::kinds::alone;
use crate::Cx;
use crate::kit::{eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster their_state_survives_the_leader => ["TestJetStreamClusterConsumerState", "TestJetStreamClusterFullConsumerState"],
    cluster pushes_go_on => ["TestJetStreamClusterStreamPublishWithActiveConsumers", "TestJetStreamClusterDefaultMaxAckPending", "server/jetstream_cluster_2_test.go::TestJetStreamClusterPushConsumerQueueGroup"],
    cluster nothing_twice_after_a_restart => ["TestJetStreamClusterNoDuplicateOnNodeRestart"],
    cluster acknowledged_from_another_server => ["TestJetStreamClusterQueueSubConsumer", "TestJetStreamClusterConsumerRedeliveredInfo"],
    cluster ephemeral_ones => ["TestJetStreamClusterEphemeralConsumersNotReplicated": "it has one copy in a stream with three", "TestJetStreamClusterEphemeralConsumerCleanup": "it goes once nobody listens", "TestJetStreamClusterEphemeralConsumerNoImmediateInterest": "it is made without a listener, and goes later", "server/jetstream_cluster_3_test.go::TestJetStreamClusterConsumerInactiveThreshold": "pull consumers go, too, durable ones included"],
    cluster thresholds_of_inactivity => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterConsumerInactiveThreshold"],
}

/// Delivered messages and the floor of acknowledgements, without their times.
fn positions(info: &Value) -> [Value; 4] {
    [
        info["delivered"]["consumer_seq"].clone(),
        info["delivered"]["stream_seq"].clone(),
        info["ack_floor"]["consumer_seq"].clone(),
        info["ack_floor"]["stream_seq"].clone(),
    ]
}

async fn their_state_survives_the_leader(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    let made = js.stream("TEST", 3, json!({"subjects": ["foo", "bar"]})).await;
    // The client's server has no replica, so all requests cross a route.
    let is_outside = |at: &usize| *at != leader_of(&made) && !followers_of(&made).contains(at);
    let js = cluster.js((0..5).find(is_outside).unwrap()).await;
    js.publish_many("foo", 10).await;
    js.consumer("TEST", "dlc", json!({})).await;
    let messages = js.fetch("TEST", "dlc", 5).await;
    js.ack_all(&messages).await;
    assert_eq!(positions(&js.consumer_info("TEST", "dlc").await), [5, 5, 5, 5].map(Value::from));
    let old = js.consumer_leader("TEST", "dlc").await;
    cluster.stop(old).await;
    cluster.leader().await;
    js.stream_leader_without("TEST", old).await;
    js.consumer_leader_without("TEST", "dlc", old).await;
    assert_eq!(positions(&js.consumer_info("TEST", "dlc").await), [5, 5, 5, 5].map(Value::from));
    let messages = js.fetch("TEST", "dlc", 5).await;
    assert_eq!(sequences(&messages), [6, 7, 8, 9, 10]);
    js.ack_all(&messages).await;
    let info = js.consumer_info("TEST", "dlc").await;
    assert_eq!(positions(&info), [10, 10, 10, 10].map(Value::from));
    assert_eq!((&info["num_ack_pending"], &info["num_pending"]), (&json!(0), &json!(0)));
    js.publish("foo", "unread").await;
    js.fetch("TEST", "dlc", 1).await;
    assert_eq!(js.ask("STREAM.PURGE.TEST", Value::Null).await["purged"], 11);
}

async fn pushes_go_on(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    // The listener stays when the consumer's leader goes.
    let scout = cluster.js(0).await;
    scout.stream("foo", 3, json!({})).await;
    let made = scout
        .consumer("foo", "dlc", json!({"deliver_subject": "to", "ack_wait": 600 * SECOND}))
        .await;
    assert_eq!(made["config"]["max_ack_pending"], 1000);
    let leader = leader_of(&made);
    let js = cluster.js(cluster.others(leader)[0]).await;
    let mut sub = js.subscribe("to").await;
    for n in 0..11 {
        js.publish("foo", &format!("MSG-{n}")).await;
    }
    let messages = take(&mut sub, 11).await;
    assert_eq!(payloads(&messages), (0..11).map(|n| format!("MSG-{n}")).collect::<Vec<_>>());
    // The others stay pending, and the next leader must not send them again.
    js.ack(&messages[0]).await;
    let before = js
        .await_answer("CONSUMER.INFO.foo.dlc", |info| {
            info["ack_floor"]["stream_seq"] == 1 && info["num_ack_pending"] == 10
        })
        .await;
    cluster.stop(leader).await;
    js.stream_leader_without("foo", leader).await;
    js.consumer_leader_without("foo", "dlc", leader).await;
    let after = js.consumer_info("foo", "dlc").await;
    assert_eq!(positions(&after), positions(&before));
    for field in ["config", "created", "num_ack_pending", "num_redelivered", "num_pending"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    for n in 11..21 {
        js.publish_at_last("foo", &format!("MSG-{n}")).await;
    }
    let messages = take(&mut sub, 10).await;
    assert_eq!(payloads(&messages), (11..21).map(|n| format!("MSG-{n}")).collect::<Vec<_>>());

    // A group's members share the messages, whichever server they are connected to.
    let group = json!({"deliver_subject": "group", "deliver_group": "g", "ack_policy": "none"});
    cluster.leader().await;
    js.consumer("foo", "grouped", group).await;
    // A subscriber outside the group neither starts the deliveries nor keeps them going.
    let _outsider = js.subscribe("group").await;
    let delivered =
        async || js.consumer_info("foo", "grouped").await["delivered"]["stream_seq"].take();
    never(Duration::from_millis(200), async || delivered().await != 0).await;
    let mut members = Vec::new();
    for at in cluster.running() {
        let js = cluster.js(at).await;
        members.push(js.client.queue_subscribe("group", "g".into()).await.unwrap());
        js.client.flush().await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.len() < 21 {
        let (first, second) = members.split_at_mut(1);
        tokio::select! {
            message = next(&mut first[0]) => seen.extend(sequences(&[message])),
            message = next(&mut second[0]) => seen.extend(sequences(&[message])),
        }
    }
    seen.sort_unstable();
    assert_eq!(seen, (1..=21).collect::<Vec<_>>());
    for mut member in members {
        member.unsubscribe().await.unwrap();
    }
    js.await_answer("CONSUMER.INFO.foo.grouped", |info| info["push_bound"].is_null()).await;
    js.publish("foo", "unheard").await;
    never(Duration::from_millis(200), async || delivered().await != 21).await;
}

async fn nothing_twice_after_a_restart(cx: Cx) {
    let mut cluster = cluster(&cx, 2).await;
    let scout = cluster.js(0).await;
    let home = leader_of(&scout.stream("TEST", 1, json!({"subjects": ["foo"]})).await);
    let js = cluster.js(1 - home).await;
    let mut sub = js.subscribe("to").await;
    js.consumer("TEST", "dlc", json!({"deliver_subject": "to"})).await;
    js.publish("foo", "msg1").await;
    js.ack(&next(&mut sub).await).await;
    cluster.stop(home).await;
    cluster.start(home).await;
    assert_eq!(js.consumer_leader("TEST", "dlc").await, home);
    assert_eq!(js.publish_at_last("foo", "msg2").await, 2);
    let second = next(&mut sub).await;
    assert_eq!(second.payload, "msg2");
    js.ack(&second).await;
    let more = tokio::time::timeout(Duration::from_millis(250), next(&mut sub)).await;
    assert!(more.is_err(), "{more:?}");
    assert_eq!(js.consumer_info("TEST", "dlc").await["num_redelivered"], 0);
}

async fn acknowledged_from_another_server(cx: Cx) {
    let cluster = cluster(&cx, 2).await;
    let scout = cluster.js(0).await;
    let home = leader_of(&scout.stream("TEST", 1, json!({"subjects": ["foo.>"]})).await);
    let js = cluster.js(1 - home).await;
    let mut sub = js.client.queue_subscribe("to", "queue".into()).await.unwrap();
    js.client.flush().await.unwrap();
    let grouped = json!({"deliver_subject": "to", "deliver_group": "queue", "ack_wait": 300 * MS});
    js.consumer("TEST", "ivan", grouped).await;
    js.publish("foo.bar", "hello").await;
    let message = next(&mut sub).await;
    js.client.publish(message.reply.unwrap(), "".into()).await.unwrap();
    let again = tokio::time::timeout(Duration::from_millis(600), next(&mut sub)).await;
    assert!(again.is_err(), "{again:?}");
    let info = js.consumer_info("TEST", "ivan").await;
    assert_eq!((&info["num_ack_pending"], &info["num_redelivered"]), (&json!(0), &json!(0)));

    let mut unanswered = js.subscribe("R").await;
    js.consumer("TEST", "late", json!({"deliver_subject": "R", "ack_wait": 100 * MS})).await;
    take(&mut unanswered, 2).await;
    assert_eq!(js.consumer_info("TEST", "late").await["num_redelivered"], 1);
}

async fn ephemeral_ones(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("foo", 3, json!({})).await;
    let create = async |config: Value| {
        let whole = with(json!({"ack_policy": "explicit", "inactive_threshold": 500 * MS}), config);
        js.ask("CONSUMER.CREATE.foo", json!({"stream_name": "foo", "config": whole})).await
    };
    let mut sub = js.subscribe("to").await;
    let pushed = create(json!({"deliver_subject": "to"})).await;
    assert!(followers_of(&pushed).is_empty(), "{pushed}");
    leader_of(&pushed);
    create(json!({"deliver_subject": "nobody"})).await;
    create(json!({})).await;
    js.consumer("foo", "durable", json!({"inactive_threshold": 500 * MS})).await;
    js.consumer("foo", "stays", json!({})).await;
    js.publish("foo", "OK").await;
    next(&mut sub).await;
    let names = async || js.ask("CONSUMER.NAMES.foo", Value::Null).await["consumers"].take();
    let mut left = vec![pushed["name"].clone(), json!("stays")];
    left.sort_by_key(ToString::to_string);
    eventually(ELECTION, async || names().await == Value::from(left.clone())).await;
    sub.unsubscribe().await.unwrap();
    eventually(ELECTION, async || names().await == json!(["stays"])).await;
    // Pull requests keep one of them alive.
    let pulled = create(json!({"inactive_threshold": SECOND})).await;
    let name = pulled["name"].as_str().unwrap();
    for _ in 0..6 {
        let messages = js.pull("foo", name, json!({"batch": 2, "expires": 300 * MS})).await;
        js.ack_all(&messages).await;
    }
    assert_eq!(js.consumer_info("foo", name).await["name"], name);
    eventually(ELECTION, async || names().await == json!(["stays"])).await;
}

async fn thresholds_of_inactivity(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    let member = cluster.js(0).await;
    for (js, replicas) in [(&single, 1), (&member, 1), (&member, 3)] {
        js.stream("S", replicas, json!({})).await;
        js.publish_many("S", 10).await;
        js.consumer("S", "stays", json!({})).await;
        for (name, mode) in [("push", json!({"deliver_subject": "nobody"})), ("pull", json!({}))] {
            let brief = with(mode.clone(), json!({"inactive_threshold": 500 * MS}));
            let ephemeral = with(brief.clone(), json!({"ack_policy": "explicit"}));
            js.ask("CONSUMER.CREATE.S", json!({"stream_name": "S", "config": ephemeral})).await;
            js.consumer("S", name, brief.clone()).await;
            // This one gets its threshold by an update.
            let later = format!("{name}-later");
            js.consumer("S", &later, mode).await;
            js.consumer("S", &later, brief).await;
        }
        js.await_answer("CONSUMER.NAMES.S", |names| names["consumers"] == json!(["stays"])).await;
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}
