//! Streams that keep what their consumers need.

use super::cluster::cluster;
use super::js::{MS, sequences, take};
use crate::Cx;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster interest => ["TestJetStreamClusterInterestRetention": "an acknowledged message goes; the others go with the consumer", "TestJetStreamClusterStreamInterestOnlyPolicy": "without consumers nothing is kept, and the sequence grows", "TestJetStreamClusterConsumerDeleteInterestPolicyMultipleConsumers": "what only a deleted consumer lacked goes with it", "TestJetStreamClusterConsumerAckNoneInterestPolicyShouldNotRetainAfterDelivery": "a consumer without acknowledgements needs a message until it is delivered", "TestJetStreamClusterConsumerDeleteAckNoneInterestPolicyWithOthers": "such a consumer that has read nothing holds all messages until it is deleted"],
    cluster interest_by_subject => ["TestJetStreamClusterInterestRetentionWithFilteredConsumers", "server/jetstream_cluster_2_test.go::TestJetStreamClusterInterestRetentionWithFilteredConsumersExtra", "TestJetStreamClusterInterestPolicyAckAll"],
    cluster work_queues => ["TestJetStreamClusterWorkQueueRetention", "TestJetStreamClusterMaxDeliveriesOnInterestStreams"],
    cluster copies_take_part => ["TestJetStreamClusterMirrorAndSourceWorkQueues", "TestJetStreamClusterMirrorAndSourceInterestPolicyStream"],
}

async fn interest(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("foo", 3, json!({"retention": "interest"})).await;
    js.publish_many("foo", 10).await;
    let state = js.info("foo").await["state"].take();
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(0), &json!(10)));
    let mut sub = js.subscribe("to").await;
    js.consumer("foo", "dlc", json!({"deliver_subject": "to"})).await;
    // Stream and consumer may have different leaders.
    let leader = js.consumer_leader("foo", "dlc").await;
    if js.stream_leader("foo").await == leader {
        js.ask("STREAM.LEADER.STEPDOWN.foo", Value::Null).await;
        js.stream_leader_without("foo", leader).await;
        js.stream_leader("foo").await;
    }
    assert_eq!(js.publish("foo", "OK").await, 11);
    js.ack(&take(&mut sub, 1).await[0]).await;
    js.holds("foo", 0).await;
    js.publish_many("foo", 50).await;
    take(&mut sub, 50).await;
    assert_eq!(js.holds("foo", 50).await["state"]["first_seq"], 12);
    js.ask("CONSUMER.DELETE.foo.dlc", Value::Null).await;
    js.holds("foo", 0).await;

    js.ask("STREAM.PURGE.foo", json!({"seq": 100_000_000})).await;
    js.consumer("foo", "acks", json!({})).await;
    js.consumer("foo", "idle", json!({})).await;
    js.publish_many("foo", 100).await;
    js.holds("foo", 100).await;
    let messages = js.fetch("foo", "acks", 50).await;
    assert_eq!(sequences(&messages)[0], 100_000_000);
    js.ack_all(&messages).await;
    js.ask("CONSUMER.DELETE.foo.idle", Value::Null).await;
    js.holds("foo", 50).await;

    js.consumer("foo", "none", json!({"ack_policy": "none", "deliver_policy": "new"})).await;
    js.publish_many("foo", 100).await;
    let messages = js.fetch("foo", "acks", 150).await;
    js.ack_all(&messages).await;
    js.holds("foo", 100).await;
    js.fetch("foo", "none", 60).await;
    js.holds("foo", 40).await;
    js.ask("CONSUMER.DELETE.foo.none", Value::Null).await;
    js.holds("foo", 0).await;
    assert_eq!(cluster.same("foo", 3).await["messages"], 0);
}

async fn interest_by_subject(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["*"], "retention": "interest"})).await;
    js.consumer("TEST", "d1", json!({"filter_subject": "foo"})).await;
    js.consumer("TEST", "d2", json!({"filter_subject": "bar"})).await;
    let read = async |name: &str, count: usize| {
        let messages = js.fetch("TEST", name, count).await;
        js.ack_all(&messages).await;
    };
    js.publish("bar", "").await;
    js.publish("foo", "").await;
    js.publish("other", "").await;
    js.holds("TEST", 2).await;
    read("d2", 1).await;
    js.holds("TEST", 1).await;
    read("d1", 1).await;
    js.holds("TEST", 0).await;
    js.publish_many("foo", 1000).await;
    js.publish_many("bar", 1000).await;
    js.holds("TEST", 2000).await;
    read("d1", 1000).await;
    read("d2", 990).await;
    js.holds("TEST", 10).await;
    js.publish_many("foo", 10).await;
    js.ask("CONSUMER.DELETE.TEST.d1", Value::Null).await;
    js.holds("TEST", 10).await;
    js.ask("CONSUMER.DELETE.TEST.d2", Value::Null).await;
    js.holds("TEST", 0).await;

    // One acknowledgement for all messages up to it.
    js.consumer("TEST", "all", json!({"ack_policy": "all"})).await;
    js.publish_many("foo", 10).await;
    let messages = js.fetch("TEST", "all", 8).await;
    js.ack(&messages[7]).await;
    js.holds("TEST", 2).await;
    assert_eq!(cluster.same("TEST", 3).await["messages"], 2);
}

async fn work_queues(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("FOO", 2, json!({"subjects": ["foo.*"], "retention": "workqueue"})).await;
    js.consumer("FOO", "test", json!({"filter_subject": "foo.test"})).await;
    js.publish("foo.test", "OK").await;
    js.holds("FOO", 1).await;
    let messages = js.fetch("FOO", "test", 1).await;
    js.ack_all(&messages).await;
    js.holds("FOO", 0).await;
    assert_eq!(cluster.same("FOO", 2).await["messages"], 0);

    // What nobody acknowledges stays, although it is not delivered again.
    js.stream("TEST", 1, json!({"subjects": ["test.*"], "retention": "interest"})).await;
    for name in ["c1", "c2"] {
        js.consumer("TEST", name, json!({"ack_wait": 10 * MS, "max_deliver": 1})).await;
    }
    js.publish("test.bar", "HELLO").await;
    for name in ["c1", "c2"] {
        js.fetch("TEST", name, 1).await;
    }
    for name in ["c1", "c2"] {
        let info = js
            .await_answer(&format!("CONSUMER.INFO.TEST.{name}"), |info| {
                info["num_ack_pending"] == 0
            })
            .await;
        let seq = |field: &str| {
            [&info[field]["consumer_seq"], &info[field]["stream_seq"]].map(Value::clone)
        };
        assert_eq!(
            (seq("delivered"), seq("ack_floor")),
            ([json!(1), json!(1)], [json!(0), json!(0)])
        );
        assert_eq!((&info["num_redelivered"], &info["num_pending"]), (&json!(0), &json!(0)));
    }
    let state = js.info("TEST").await["state"].take();
    assert_eq!((&state["messages"], &state["consumer_count"]), (&json!(1), &json!(2)));
}

async fn copies_take_part(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (origin, replicas, retention) in [("WQ", 2, "workqueue"), ("IP", 3, "interest")] {
        js.stream(origin, replicas, json!({"retention": retention})).await;
        let (mirror, source) = (format!("M-{origin}"), format!("S-{origin}"));
        js.stream(&mirror, 2, json!({"mirror": {"name": origin}})).await;
        js.stream(&source, 2, json!({"sources": [{"name": origin}]})).await;
        // Each copies through a consumer of the origin, which must be there.
        for name in [&mirror, &source] {
            js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
                let origin =
                    if info["mirror"].is_null() { &info["sources"][0] } else { &info["mirror"] };
                origin["active"].as_i64().is_some_and(|active| active >= 0)
            })
            .await;
        }
        js.publish(origin, "ok").await;
        js.holds(&mirror, 1).await;
        js.holds(&source, 1).await;
        js.holds(origin, 0).await;
    }
    // A consumer of its own holds the message, too.
    js.consumer("IP", "dlc", json!({})).await;
    js.publish("IP", "ok").await;
    js.holds("M-IP", 2).await;
    js.holds("S-IP", 2).await;
    js.holds("IP", 1).await;
}
