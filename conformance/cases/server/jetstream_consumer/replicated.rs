//! Consumers in a cluster, with one replica and with three.

use crate::Cx;
use crate::cases::server::deployments::{Deployment, Topology};
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, name};
use crate::cases::server::jetstream_cluster::js::{
    Js, MS, SECOND, consumer, sequences, stream, with,
};
use crate::cases::server::jetstream_cluster::meddling::consumer_copy;
use crate::kit::eventually;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

crate::cases! {
    "server/jetstream_consumer_test.go",
    cluster what_acks_by_flow_control_require => ["TestJetStreamConsumerAckFlowControlBasics"],
    cluster active_while_an_ack_is_awaited => ["TestJetStreamConsumerNotInactiveDuringAckWait", "TestJetStreamConsumerNotInactiveDuringAckWaitBackoff"],
    cluster no_wait_gets_a_partial_batch => ["TestJetStreamConsumerPullNoWaitBatchLargerThanPending"],
    cluster resets_on_an_interest_stream => ["TestJetStreamConsumerResetToSequence"],
    cluster a_message_deleted_between_leaders => ["TestJetStreamConsumerStuckMaxAckPendingAfterMsgDelete"],
}

async fn what_acks_by_flow_control_require(cx: Cx) {
    for topology in [Topology::R1, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        site.create("S", json!({})).await;
        let js = &site.client;
        let least = json!({"ack_policy": "flow_control", "deliver_subject": "d"});
        let by_default = js.consumer("S", "DEFAULT", least).await;
        let pedantic = async |config: &Value| {
            let config = consumer("C", config.clone());
            let request = json!({"stream_name": "S", "config": config, "pedantic": true});
            js.try_ask("CONSUMER.DURABLE.CREATE.S.C", request).await
        };
        let mut config = json!({
            "ack_policy": "flow_control", "max_ack_pending": -1, "ack_wait": 30 * SECOND,
            "max_deliver": 1,
        });
        for (refusal, change) in [
            (10218, json!({"deliver_subject": "d"})),
            (10219, json!({"flow_control": true})),
            (10052, json!({"idle_heartbeat": SECOND})),
            (10220, json!({"max_ack_pending": 1000})),
            (10221, json!({"ack_wait": SECOND, "backoff": [SECOND, 2 * SECOND]})),
            (10221, json!({"ack_wait": 0, "backoff": null})),
            (10222, json!({"max_deliver": 0})),
        ] {
            let answer = pedantic(&config).await;
            assert_eq!(answer["error"]["err_code"], refusal, "{config}: {answer}");
            config = with(config, change);
        }
        let expected = json!({
            "ack_policy": "flow_control", "flow_control": true, "idle_heartbeat": SECOND,
            "ack_wait": null, "max_ack_pending": 1000, "max_deliver": -1,
        });
        for answer in [by_default, pedantic(&config).await] {
            for (field, value) in expected.as_object().unwrap() {
                assert_eq!(answer["config"][field], *value, "{field}: {answer}");
            }
        }
    }
}

async fn active_while_an_ack_is_awaited(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    // After each delivery, the client is silent for one of `pauses`, in milliseconds.
    let work = async |name: &str, replicas, config: &Value, pauses: &[u64]| {
        js.stream(name, replicas, json!({"subjects": [format!("{name}.*")]})).await;
        // The skipped messages make the stream's sequences differ from the consumer's.
        js.publish_many(&format!("{name}.skip"), 5).await;
        let subject = format!("{name}.match");
        js.publish(&subject, "").await;
        let idle = json!({"filter_subject": subject, "inactive_threshold": 3 * SECOND});
        js.consumer(name, "C", with(idle, config.clone())).await;
        for (delivery, &pause) in (1..).zip(pauses) {
            let message = js.fetch(name, "C", 1).await.remove(0);
            sleep(Duration::from_millis(pause)).await;
            js.consumer_info(name, "C").await;
            js.answer(&message, if delivery < pauses.len() { "-NAK" } else { "+ACK" }).await;
        }
        eventually(ELECTION, async || {
            let info = js.soon(&format!("CONSUMER.INFO.{name}.C"), Value::Null).await;
            info.is_some_and(|info| info["error"]["err_code"] == 10014)
        })
        .await;
    };
    // Up to a second is added to the threshold. The second pause outlasts that and the first backoff.
    let plain = json!({"ack_wait": 3600 * SECOND});
    let backoff = json!({"backoff": [6 * SECOND, 3600 * SECOND]});
    tokio::join!(
        work("PLAIN1", 1, &plain, &[4500]),
        work("PLAIN3", 3, &plain, &[4500]),
        work("BACKOFF1", 1, &backoff, &[4500, 10_500]),
        work("BACKOFF3", 3, &backoff, &[4500, 10_500]),
    );
}

async fn no_wait_gets_a_partial_batch(cx: Cx) {
    for topology in [Topology::R1, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        site.create("S", json!({})).await;
        site.consumer("S", "C", json!({"filter_subject": "S"})).await;
        let js = &site.client;
        js.publish_many("S", 5).await;
        js.await_answer("CONSUMER.INFO.S.C", |info| info["num_pending"] == 5).await;
        // The status that ends the request must not overtake deliveries that await their quorum.
        let messages = js.pull("S", "C", json!({"batch": 10, "no_wait": true})).await;
        assert_eq!(sequences(&messages), [1, 2, 3, 4, 5], "{topology:?}");
    }
}

/// Undelivered and unacknowledged messages; then the last delivery and the ack floor, first as
/// sequences of the consumer, then of the stream.
fn progress(info: &Value) -> [u64; 6] {
    let (delivered, floor) = (&info["delivered"], &info["ack_floor"]);
    [
        &info["num_pending"],
        &info["num_ack_pending"],
        &delivered["consumer_seq"],
        &floor["consumer_seq"],
        &delivered["stream_seq"],
        &floor["stream_seq"],
    ]
    .map(|number| number.as_u64().expect("a number"))
}

/// Waits until consumer C has this [`progress`].
#[track_caller]
fn progresses(js: &Js, stream: &str, expected: [u64; 6]) -> impl Future<Output = Value> {
    js.await_answer(&format!("CONSUMER.INFO.{stream}.C"), move |info| progress(info) == expected)
}

async fn resets_on_an_interest_stream(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (replicas, policy) in [(1, "explicit"), (1, "all"), (3, "explicit"), (3, "all")] {
        let name = &format!("{policy}{replicas}");
        let fetch = async |seq: u64| {
            let mut messages = js.fetch(name, "C", 1).await;
            assert_eq!(sequences(&messages), [seq], "{name}");
            messages.remove(0)
        };
        let begins_at = async |first: u64| {
            js.holds(name, 5 - first).await;
            assert_eq!(cluster.same(name, replicas.into()).await["first_seq"], first, "{name}");
        };
        js.stream(name, replicas, json!({})).await;
        js.consumer(name, "C", json!({"ack_policy": policy, "max_ack_pending": 1})).await;
        js.publish_many(name, 4).await;
        js.ack(&fetch(1).await).await;
        let interest = stream(name, replicas, json!({"retention": "interest"}));
        js.ask(&format!("STREAM.UPDATE.{name}"), interest).await;
        begins_at(2).await;
        progresses(&js, name, [3, 0, 1, 1, 1, 1]).await;
        fetch(2).await;
        progresses(&js, name, [2, 1, 2, 1, 2, 1]).await;
        for (request, seq) in [(Value::Null, 2), (json!({"seq": 0}), 2), (json!({"seq": 4}), 4)] {
            let answer = js.ask(&format!("CONSUMER.RESET.{name}.C"), request).await;
            assert_eq!(answer["type"], "io.nats.jetstream.api.v1.consumer_reset_response");
            let expected = [5 - seq, 0, 0, 0, seq - 1, seq - 1];
            assert!(answer["reset_seq"] == seq && progress(&answer) == expected, "{answer}");
            for position in ["delivered", "ack_floor"] {
                assert!(answer[position]["last_active"].is_null(), "{answer}");
            }
            assert_eq!(progress(&js.consumer_info(name, "C").await), expected, "{name}");
        }
        begins_at(4).await;
        let last = fetch(4).await;
        progresses(&js, name, [0, 1, 1, 0, 4, 3]).await;
        js.ack(&last).await;
        progresses(&js, name, [0, 0, 1, 1, 4, 4]).await;
        begins_at(5).await;
    }
}

async fn a_message_deleted_between_leaders(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let meta_leader = cluster.leader().await;
    let js = cluster.js(meta_leader).await;
    js.stream("S", 3, json!({"subjects": ["foo", "bar"]})).await;
    let config = json!({"filter_subject": "bar", "max_ack_pending": 1, "ack_wait": 500 * MS});
    js.consumer("S", "C", config).await;
    for subject in ["foo", "bar", "foo", "bar"] {
        js.publish(subject, "").await;
    }
    // The consumer's leader must lead nothing else, so that the stream goes on without it.
    let stream_leader = js.stream_leader("S").await;
    let leader = (0..3).find(|at| ![meta_leader, stream_leader].contains(at)).unwrap();
    eventually(ELECTION, async || {
        let leads = js.consumer_leader("S", "C").await == leader;
        if !leads {
            let request = json!({"placement": {"preferred": name(leader)}});
            js.poll("CONSUMER.LEADER.STEPDOWN.S.C", request).await;
        }
        leads
    })
    .await;
    progresses(&js, "S", [2, 0, 0, 0, 0, 0]).await;
    assert_eq!(sequences(&js.fetch("S", "C", 1).await), [2]);
    for at in 0..3 {
        let is_pending =
            async || consumer_copy(&cluster, at, "S", "C").await["num_ack_pending"] == 1;
        eventually(ELECTION, is_pending).await;
    }
    cluster.kill(leader);
    js.ask("STREAM.MSG.DELETE.S", json!({"seq": 2, "no_erase": true})).await;
    cluster.same("S", 2).await;
    js.consumer_leader_without("S", "C", leader).await;
    js.await_answer("CONSUMER.INFO.S.C", |info| info["num_pending"] == 1).await;
    assert_eq!(sequences(&js.fetch("S", "C", 1).await), [4]);
    progresses(&js, "S", [0, 1, 2, 1, 4, 2]).await;
}
