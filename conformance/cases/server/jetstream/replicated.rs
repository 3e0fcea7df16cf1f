//! Reads, retention and consumer state of replicated streams.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{
    Js, MS, SECOND, followers_of, next, payloads, sequences, stream, take,
};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    cluster last_messages => ["TestJetStreamGetLastMsgBySubject", "TestJetStreamGetLastMsgBySubjectAfterUpdate", "server/jetstream_consumer_test.go::TestJetStreamConsumerMultipleFiltersLastPerSubject"],
    cluster from_limits_to_interest => ["TestJetStreamLimitsToInterestPolicy", "TestJetStreamLimitsToInterestPolicyWhileAcking"],
    cluster purges_clear_every_replica => ["TestJetStreamWQMaxDeliveryReached", "server/jetstream_consumer_test.go::TestJetStreamConsumerMaxDeliveryRdcCleanedOnStreamPurge", "server/jetstream_consumer_test.go::TestJetStreamConsumerPurgeCleanupIsReplicated"],
    cluster only_the_leader_counts_pending => ["server/jetstream_consumer_test.go::TestJetStreamConsumerStreamNumPendingOnlyOnLeader", "server/jetstream_consumer_test.go::TestJetStreamConsumerStreamNumPendingClearedOnStepDown"],
    cluster a_returning_leader_starts_afresh => ["server/jetstream_consumer_test.go::TestJetStreamConsumerFlowControlResetOnLeaderChange", "server/jetstream_consumer_test.go::TestJetStreamConsumerSwitchLeaderDuringInflightAck", "server/jetstream_consumer_test.go::TestJetStreamConsumerStepDownResetsPendingAndRdc"],
    cluster readers_never_see_half_a_rollup => ["server/jetstream_batching_test.go::TestJetStreamRollupIsolatedRead"],
    not_applicable "TestJetStreamClusterInfoDoesNotBlockJSMutex" => "holds the mutex of a hand-made Go struct and checks that another mutex is free; no server runs",
    not_applicable "TestJetStreamStoreFilterIsAll" => "calls a private predicate of Go's stores that only selects a faster path",
    not_applicable "TestJetStreamUsageSyncDeadlock" => "writes a negative number into a private usage counter to reach the Go code that recounts it",
    not_applicable "server/jetstream_consumer_test.go::TestJetStreamConsumerNoDeleteAfterConcurrentShutdownAndLeaderChange" => "revives a closed Go consumer after shutdown by resetting its private fields",
    not_applicable "server/jetstream_sourcing_scaling_test.go::TestStreamSourcingScalingSourcingManyBenchmark" => "skipped by upstream; a benchmark that prints how fast 1,000 sources are read",
}

async fn last_messages(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for name in ["file", "memory"] {
        let subjects = ["a", "b", "c"].map(|key| format!("{name}.{key}"));
        let config = |subjects: &[String]| json!({"subjects": subjects, "storage": name, "max_msgs_per_subject": 2});
        js.stream(name, 2, config(&subjects[..1])).await;
        js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, 2, config(&subjects))).await;
        for value in ["old", "old", "old", "new"] {
            for subject in &subjects {
                js.publish(subject, value).await;
            }
        }
        let get = format!("STREAM.MSG.GET.{name}");
        let both = js.try_ask(&get, json!({"last_by_subj": subjects[0], "seq": 10})).await;
        assert_eq!(both["error"]["err_code"], 10003);
        for (filter, at) in [(&*subjects[0], 0), (&subjects[1], 1), ("*.*", 2), (">", 2)] {
            let got = js.ask(&get, json!({"last_by_subj": filter})).await["message"].take();
            assert!(
                got["seq"] == 10 + at && got["subject"] == subjects[at] && got["data"] == "bmV3",
                "{got}"
            );
        }
        cluster.same(name, 2).await;
        let mut sub = js.subscribe(name).await;
        let config = json!({"filter_subjects": subjects[..2], "deliver_policy": "last_per_subject", "deliver_subject": name});
        js.consumer(name, "C", config).await;
        assert_eq!(sequences(&take(&mut sub, 2).await), [10, 11]);
    }
}

async fn from_limits_to_interest(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for name in ["file", "memory"] {
        js.stream(name, 3, json!({"storage": name})).await;
        js.publish_many(name, 20).await;
        for (consumer, replicas, acked) in [("slow", 3, 10), ("single", 1, 13), ("busy", 3, 20)] {
            js.consumer(name, consumer, json!({"ack_policy": "all", "num_replicas": replicas}))
                .await;
            js.ack(&js.fetch(name, consumer, acked).await[acked - 1]).await;
        }
        let traffic = async {
            for _ in 0..20 {
                js.publish(name, "more").await;
                js.ack_all(&js.fetch(name, "busy", 1).await).await;
            }
        };
        let interest = stream(name, 3, json!({"storage": name, "retention": "interest"}));
        tokio::join!(traffic, js.ask(&format!("STREAM.UPDATE.{name}"), interest));
        js.await_answer(&format!("CONSUMER.INFO.{name}.single"), |info| {
            followers_of(info).len() == 2
        })
        .await;
        let info = js.holds(name, 30).await;
        assert!(info["state"]["first_seq"] == 11 && info["config"]["retention"] == "interest");
    }
}

/// Waits until each server reports `wanted(server)` in a field of the only consumer of a stream.
#[track_caller]
fn each_reports(
    cluster: &Cluster,
    name: &str,
    field: &str,
    wanted: impl Fn(usize) -> u64,
) -> impl Future<Output = ()> {
    eventually(ELECTION, async move || {
        for at in cluster.running() {
            if cluster.copy(at, name).await["consumer_detail"][0][field] != wanted(at) {
                return false;
            }
        }
        true
    })
}

async fn purges_clear_every_replica(cx: Cx) {
    crate::exercises!("field_statements", "F10");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 5).await;
    js.consumer("S", "C", json!({"ack_wait": 3600 * SECOND})).await;
    js.fetch("S", "C", 5).await;
    each_reports(&cluster, "S", "num_ack_pending", |_| 5).await;
    js.ask("STREAM.PURGE.S", Value::Null).await;
    each_reports(&cluster, "S", "num_ack_pending", |_| 0).await;

    js.stream("Q", 3, json!({"retention": "workqueue"})).await;
    js.publish_many("Q", 3).await;
    js.consumer("Q", "C", json!({"ack_wait": 500 * MS, "max_deliver": 2})).await;
    js.fetch("Q", "C", 6).await;
    assert!(js.pull("Q", "C", json!({"batch": 1, "expires": SECOND})).await.is_empty());
    js.publish("Q", "fourth").await;
    js.ack_all(&js.fetch("Q", "C", 1).await).await;
    js.await_answer("CONSUMER.INFO.Q.C", |info| {
        let floor = &info["ack_floor"];
        info["num_ack_pending"] == 0 && floor["stream_seq"] == 4 && floor["consumer_seq"] == 7
    })
    .await;
    each_reports(&cluster, "Q", "num_redelivered", |_| 3).await;
    js.holds("Q", 3).await;
    assert_eq!(cluster.same("Q", 3).await["first_seq"], 1);
    js.ask("STREAM.MSG.GET.Q", json!({"seq": 1})).await;
    js.ask("STREAM.PURGE.Q", Value::Null).await;
    each_reports(&cluster, "Q", "num_redelivered", |_| 0).await;
}

/// Moves the leadership of a consumer of stream S to another server, and returns that server.
async fn step_down(js: &Js, consumer: &str) -> usize {
    let old = js.consumer_leader("S", consumer).await;
    let mut new = old;
    let mut asked: Option<std::time::Instant> = None;
    eventually(ELECTION, async || {
        // The old leader may win again. A request that follows too soon would depose the new one.
        if asked.is_none_or(|at| at.elapsed() > crate::kit::PATIENCE) {
            js.poll(&format!("CONSUMER.LEADER.STEPDOWN.S.{consumer}"), Value::Null).await;
            asked = Some(std::time::Instant::now());
        }
        new = js.consumer_leader("S", consumer).await;
        new != old
    })
    .await;
    new
}

async fn only_the_leader_counts_pending(cx: Cx) {
    crate::exercises!("field_statements", "F12");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({"subjects": ["a", "b"]})).await;
    js.publish("a", "").await;
    js.publish("b", "").await;
    cluster.same("S", 3).await;
    for (config, pending) in [(json!({}), 2), (json!({"filter_subject": "b"}), 1)] {
        assert_eq!(js.consumer("S", "C", config).await["num_pending"], pending);
        let leader = js.consumer_leader("S", "C").await;
        each_reports(&cluster, "S", "num_pending", |at| pending * u64::from(at == leader)).await;
    }
    let leader = step_down(&js, "C").await;
    each_reports(&cluster, "S", "num_pending", |at| u64::from(at == leader)).await;
}

/// With two replicas, the second step-down gives the consumer back to its first leader.
async fn a_returning_leader_starts_afresh(cx: Cx) {
    crate::exercises!("field_statements", "F26");
    let cluster = cluster(&cx, 2).await;
    let js = cluster.js(0).await;
    js.stream("S", 2, json!({"subjects": ["small", "large"], "storage": "memory"})).await;
    js.publish_many("small", 3).await;
    js.consumer("S", "pull", json!({"filter_subject": "small", "ack_wait": 200 * MS})).await;
    let mut messages = js.fetch("S", "pull", 6).await;
    messages.retain(|message| sequences(std::slice::from_ref(message)) != [3]);
    step_down(&js, "pull").await;
    // The new leader's subscription for acknowledgements may not have reached this server yet.
    for reply in messages.into_iter().filter_map(|message| message.reply) {
        let ack = || async_nats::Request::new().timeout(Some(std::time::Duration::from_secs(1)));
        eventually(ELECTION, async || js.client.send_request(reply.clone(), ack()).await.is_ok())
            .await;
    }
    step_down(&js, "pull").await;
    assert_eq!(sequences(&js.fetch("S", "pull", 2).await), [3, 3], "only the unacknowledged one");

    let mut sub = js.subscribe("to").await;
    let config = json!({
        "filter_subject": "large", "deliver_subject": "to", "ack_policy": "none",
        "flow_control": true, "idle_heartbeat": 100 * MS,
    });
    js.consumer("S", "push", config).await;
    for _ in 0..9 {
        js.publish("large", &"x".repeat(256 * 1024)).await;
    }
    // Nobody answers flow control, so the first leader ends with a full window.
    eventually(ELECTION, async || {
        next(&mut sub).await.headers.is_some_and(|all| all.get("Nats-Consumer-Stalled").is_some())
    })
    .await;
    step_down(&js, "push").await;
    step_down(&js, "push").await;
    js.publish("large", "last").await;
    eventually(ELECTION, async || payloads(&[next(&mut sub).await]) == ["last"]).await;
}

async fn readers_never_see_half_a_rollup(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream(
        "S",
        3,
        json!({"subjects": ["s.*"], "allow_rollup_hdrs": true, "allow_direct": true}),
    )
    .await;
    js.publish("s.first", "").await;
    cluster.same("S", 3).await;
    let reader = cluster.js(cluster.others(js.stream_leader("S").await)[0]).await;
    let write = async {
        for n in 0..200 {
            js.publish_with(&format!("s.{n}"), &[("Nats-Rollup", "all")], "").await;
        }
    };
    let read = eventually(ELECTION, async || {
        let mut is_done = false;
        for request in [r#"{"next_by_subj":"s.*","batch":1}"#, r#"{"multi_last":["s.*"]}"#] {
            let got = reader.client.request("$JS.API.DIRECT.GET.S", request.into()).await.unwrap();
            let header = |name| Some(got.headers.as_ref()?.get(name)?.as_str());
            assert!(header("Nats-Num-Pending").is_none_or(|others| others == "0"), "{got:?}");
            is_done = header("Nats-Sequence") == Some("201");
        }
        is_done
    });
    tokio::join!(write, read);
    cluster.same("S", 3).await;
    let first = reader.client.request("$JS.API.DIRECT.GET.S.s.first", "".into()).await.unwrap();
    assert_eq!(first.status, Some(async_nats::StatusCode::NOT_FOUND));
    assert_eq!(js.consumer("S", "C", json!({})).await["num_pending"], 1);
}
