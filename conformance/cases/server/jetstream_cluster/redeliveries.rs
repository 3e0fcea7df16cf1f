//! Messages that are not acknowledged, or not in time, by consumers with several copies.

use super::cluster::cluster;
use super::js::{MS, SECOND, consumer, next, sequences, take};
use super::kinds::alone;
use crate::Cx;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster refused_ones => ["TestJetStreamClusterNAKBackoffs", "TestJetStreamClusterRedeliverBackoffs"],
    cluster lost_ones => ["TestJetStreamClusterAckPendingWithExpired", "TestJetStreamClusterAckPendingWithMaxRedelivered", "server/jetstream_cluster_4_test.go::TestJetStreamClusterAckDeleted"],
    cluster changed_consumers => ["TestJetStreamClusterConsumerUpdates", "TestJetStreamClusterConsumerMaxDeliverUpdate", "TestJetStreamClusterPullConsumerMaxWaiting"],
    cluster new_messages_only => ["TestJetStreamClusterConsumerDeliverNewNotConsumingBeforeStepDownOrRestart", "TestJetStreamClusterConsumerDeliverNewMaxRedeliveriesAndServerRestart"],
    cluster from_a_sequence => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterRespectConsumerStartSeq", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumeWithStartSequence"],
}

async fn refused_ones(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 2, json!({"subjects": ["foo", "bar"]})).await;
    js.publish_many("bar", 10).await;
    let mut sub = js.subscribe("to").await;
    js.consumer("TEST", "dlc", json!({"deliver_subject": "to", "filter_subject": "foo"})).await;
    js.publish("foo", "NAK").await;
    let message = next(&mut sub).await;
    let refused = Instant::now();
    js.answer(&message, "-NAK 200ms").await;
    let message = next(&mut sub).await;
    assert!(refused.elapsed() >= Duration::from_millis(200));
    // The delay holds under another leader.
    let refused = Instant::now();
    js.answer(&message, "-NAK 2s").await;
    let old = js.consumer_leader("TEST", "dlc").await;
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.dlc", Value::Null).await;
    js.consumer_leader_without("TEST", "dlc", old).await;
    let message = next(&mut sub).await;
    let waited = refused.elapsed();
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
    js.answer(&message, r#"-NAK {"delay": 20000000}"#).await;
    let message = next(&mut sub).await;
    js.ack(&message).await;

    let steps = [50, 200, 500];
    let config = |tries: u64| {
        let backoff = steps.map(|step| step * MS);
        let config = json!({"deliver_subject": "x", "filter_subject": "foo", "deliver_policy": "new",
            "ack_wait": 30 * SECOND, "max_deliver": tries, "backoff": backoff});
        json!({"stream_name": "TEST", "config": consumer("steps", config)})
    };
    let few = js.try_ask("CONSUMER.DURABLE.CREATE.TEST.steps", config(2)).await;
    assert_eq!(few["error"]["err_code"], 10116);
    let made = js.ask("CONSUMER.DURABLE.CREATE.TEST.steps", config(5)).await["config"].take();
    assert_eq!((&made["ack_wait"], &made["max_deliver"]), (&json!(50 * MS), &json!(5)));
    let mut sub = js.subscribe("x").await;
    // Counted from the start, since this client may read any of the deliveries late.
    let (published, mut due) = (Instant::now(), Duration::ZERO);
    js.publish("foo", "m22").await;
    for step in [0, 50, 200, 500, 500] {
        next(&mut sub).await;
        due += Duration::from_millis(step);
        assert!(published.elapsed() >= due, "{step}: {:?}", published.elapsed());
    }
}

async fn lost_ones(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("AGE", 3, json!({"max_age": 1000 * MS})).await;
    js.consumer("AGE", "d", json!({"max_ack_pending": 1000})).await;
    js.publish_many("AGE", 100).await;
    js.fetch("AGE", "d", 100).await;
    js.holds("AGE", 0).await;
    js.await_answer("CONSUMER.INFO.AGE.d", |info| info["num_ack_pending"] == 0).await;

    js.stream("TRIES", 3, json!({})).await;
    js.publish_many("TRIES", 100).await;
    let mut sub = js.subscribe("to").await;
    let config = json!({"deliver_subject": "to", "max_deliver": 2, "ack_wait": 50 * MS, "max_ack_pending": 50});
    js.consumer("TRIES", "d", config).await;
    take(&mut sub, 200).await;
    js.await_answer("CONSUMER.INFO.TRIES.d", |info| info["num_ack_pending"] == 0).await;

    // Only the last message is kept; the others are acknowledged when they are gone.
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (js, 3)] {
        js.stream("ONE", replicas, json!({"max_msgs": 1})).await;
        js.consumer("ONE", "d", json!({})).await;
        let mut messages = Vec::new();
        for seq in 1..=10 {
            assert_eq!(js.publish("ONE", "x").await, seq);
            messages.extend(js.fetch("ONE", "d", 1).await);
        }
        assert_eq!(sequences(&messages), (1..=10).collect::<Vec<_>>());
        let floor = async |pending: u64, seq: u64| {
            js.await_answer("CONSUMER.INFO.ONE.d", |info| {
                info["num_ack_pending"] == pending
                    && info["ack_floor"]["stream_seq"] == seq
                    && info["ack_floor"]["consumer_seq"] == seq
            })
            .await;
        };
        floor(1, 9).await;
        js.ack_all(&messages).await;
        floor(0, 10).await;
    }
}

async fn changed_consumers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 2)] {
        js.stream("TEST", replicas, json!({"subjects": ["foo", "bar"]})).await;
        js.publish_many("foo", 100).await;
        let config = json!({"deliver_subject": "d.foo", "filter_subject": "foo", "ack_wait": 60 * SECOND,
        "max_deliver": 5, "max_ack_pending": 50, "description": "first"});
        js.consumer("TEST", "dlc", config.clone()).await;
        let change = async |field: &str, value: Value| {
            let mut config = js.consumer_info("TEST", "dlc").await["config"].take();
            config[field] = value;
            js.try_ask(
                "CONSUMER.DURABLE.CREATE.TEST.dlc",
                json!({"stream_name": "TEST", "config": config}),
            )
            .await
        };
        let mut sub = js.subscribe("d.bar").await;
        for (field, value) in
            [("deliver_subject", json!("d.bar")), ("description", json!("second"))]
        {
            assert_eq!(change(field, value.clone()).await["config"][field], value);
        }
        let first = take(&mut sub, 50).await;
        assert!(change("max_ack_pending", json!(75)).await["error"].is_null());
        let mut messages = take(&mut sub, 25).await;
        js.ack_all(&first[10..]).await;
        messages.extend(take(&mut sub, 25).await);
        js.ack_all(&messages).await;
        // Ten are left, which come again sooner.
        assert!(change("ack_wait", json!(200 * MS)).await["error"].is_null());
        take(&mut sub, 10).await;
        for rate in [8192, 0] {
            assert!(change("rate_limit_bps", json!(rate)).await["error"].is_null(), "{rate}");
        }
        for (field, value) in [
            ("deliver_policy", json!("last")),
            ("opt_start_seq", json!(22)),
            ("opt_start_time", json!("2026-01-01T00:00:00Z")),
            ("ack_policy", json!("all")),
            ("replay_policy", json!("original")),
            ("idle_heartbeat", json!(SECOND)),
            ("flow_control", json!(true)),
        ] {
            assert!(change(field, value).await["error"]["err_code"].is_u64(), "{field}");
        }

        js.consumer(
            "TEST",
            "ard",
            json!({"filter_subject": "bar", "max_deliver": 2, "max_waiting": 10}),
        )
        .await;
        for tries in [2, 3] {
            js.consumer(
                "TEST",
                "ard",
                json!({"filter_subject": "bar", "max_deliver": tries, "max_waiting": 10}),
            )
            .await;
            js.publish("bar", "Hello").await;
            for _ in 0..tries {
                let messages = js.fetch("TEST", "ard", 1).await;
                js.answer(&messages[0], "-NAK").await;
            }
            assert!(js.pull("TEST", "ard", json!({"expires": 200 * MS})).await.is_empty());
        }
        let waiting =
            consumer("ard", json!({"filter_subject": "bar", "max_deliver": 3, "max_waiting": 1}));
        let request = json!({"stream_name": "TEST", "config": waiting});
        let refused = js.try_ask("CONSUMER.DURABLE.CREATE.TEST.ard", request).await;
        assert_eq!(refused["error"]["description"], "max waiting can not be updated");
    }
}

async fn new_messages_only(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo", "bar"]})).await;
    js.publish_many("foo", 5).await;
    let new = |subject: &str, to: &str| json!({"deliver_policy": "new", "filter_subject": subject, "deliver_subject": to});
    js.consumer("TEST", "late", new("foo", "late")).await;
    js.publish_many("foo", 10).await;
    let mut tries = new("bar", "tries");
    (tries["max_deliver"], tries["ack_wait"]) = (json!(3), json!(250 * MS));
    js.consumer("TEST", "tries", tries).await;
    let mut sub = js.subscribe("tries").await;
    js.publish("bar", "msg").await;
    take(&mut sub, 3).await;
    js.await_answer("CONSUMER.INFO.TEST.tries", |info| info["num_ack_pending"] == 0).await;
    let pending = |info: &Value| info["num_pending"] == 10;
    js.await_answer("CONSUMER.INFO.TEST.late", pending).await;
    let old = js.consumer_leader("TEST", "late").await;
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.late", Value::Null).await;
    js.consumer_leader_without("TEST", "late", old).await;
    js.await_answer("CONSUMER.INFO.TEST.late", pending).await;
    drop(sub);
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(1).await;
    js.consumer_leader("TEST", "late").await;
    js.consumer_leader("TEST", "tries").await;
    js.await_answer("CONSUMER.INFO.TEST.late", pending).await;
    let (mut late, mut tries) = (js.subscribe("late").await, js.subscribe("tries").await);
    let messages = take(&mut late, 10).await;
    assert_eq!(sequences(&messages), (6..=15).collect::<Vec<_>>());
    js.ack_all(&messages).await;
    js.await_answer("CONSUMER.INFO.TEST.late", |info| info["num_pending"] == 0).await;
    let again = tokio::time::timeout(Duration::from_millis(400), next(&mut tries)).await;
    assert!(again.is_err(), "{again:?}");
}

async fn from_a_sequence(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 3)] {
        js.stream("TEST", replicas, json!({"subjects": ["foo.*"]})).await;
        let begin = async |seq: u64| {
            let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": seq, "ack_policy": "explicit"});
            js.ask("CONSUMER.CREATE.TEST", json!({"stream_name": "TEST", "config": config})).await
        };
        // A sequence that is still to come is kept, one that is gone is not.
        assert_eq!(begin(20).await["delivered"]["stream_seq"], 19);
        js.ask("STREAM.PURGE.TEST", json!({"seq": 10})).await;
        if replicas > 1 {
            assert_eq!(cluster.same("TEST", 3).await["first_seq"], 10);
        }
        assert_eq!(begin(20).await["delivered"]["stream_seq"], 19);
        assert_eq!(begin(5).await["delivered"]["stream_seq"], 9);
        for n in 10..20 {
            assert_eq!(js.publish(&format!("foo.{n}"), "x").await, n);
        }
        let made = begin(15).await;
        let messages = js.fetch("TEST", made["name"].as_str().unwrap(), 5).await;
        assert_eq!(sequences(&messages), [15, 16, 17, 18, 19]);
        let message = js.ask("STREAM.MSG.GET.TEST", json!({"last_by_subj": "foo.15"})).await;
        assert_eq!(message["message"]["seq"], 15);

        let mut pushed = js.subscribe("to").await;
        for (name, to) in [("pull", Value::Null), ("push", json!("to"))] {
            let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 15, "deliver_subject": to});
            js.consumer("TEST", name, config).await;
        }
        assert_eq!(sequences(&js.fetch("TEST", "pull", 1).await), [15]);
        assert_eq!(sequences(&take(&mut pushed, 1).await), [15]);

        // With a filter, the first message is looked up by its subject.
        let mut filtered = js.subscribe("filtered").await;
        for (name, to) in [("pull-some", Value::Null), ("push-some", json!("filtered"))] {
            let config = json!({
                "deliver_policy": "by_start_sequence", "opt_start_seq": 15, "deliver_subject": to,
                "filter_subject": "foo.*",
            });
            js.consumer("TEST", name, config).await;
        }
        assert_eq!(sequences(&js.fetch("TEST", "pull-some", 1).await), [15]);
        assert_eq!(sequences(&take(&mut filtered, 1).await), [15]);
        let stored = js.ask("STREAM.MSG.GET.TEST", json!({"seq": 15})).await;
        assert_eq!(stored["message"]["subject"], "foo.15");
    }
}
