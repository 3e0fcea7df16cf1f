//! All replicas remove the same messages, also where mirrors and sources consume them.

use super::cluster::{cluster, cluster_with};
use super::js::{SECOND, next, next_json, payloads, stream, take, with};
use super::replicas::{
    consumer_led_by_first, extent, hand_lead, read_replica, replicas_hold, restart_with_snapshots,
    stream_led_by_first,
};
use crate::Cx;
use crate::kit::never;
use async_nats::HeaderMap;
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster acknowledgements_in_any_order => ["TestJetStreamClusterInterestStreamConsumer"],
    cluster flow_control_acknowledges_its_own_messages => ["TestJetStreamClusterAckAllAfterConsumerFilterUpdate", "TestJetStreamClusterWorkQueueSourceMustNotAckOtherSubjects"],
    cluster a_queue_keeps_what_its_copy_has_not_committed => [],
    cluster dead_letters_stay => [],
    cluster sources_of_full_queues => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterSourceWorkingQueueWithLimit", "TestJetStreamClusterActiveActiveSourcedStreams"],
    cluster purged_copies_stay_empty => ["TestJetStreamClusterSourceWithOptStartTime"],
    cluster every_replica_knows_where_its_source_goes_on => ["TestJetStreamClusterSourcesStateSnapshot"],
    cluster gaps_in_mirrors => ["TestJetStreamClusterSkipMsgsRaftDeleteRange"],
}

async fn acknowledgements_in_any_order(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"retention": "interest"})).await;
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        js.consumer("S", name, json!({})).await;
    }
    js.publish_many("S", 10).await;
    let messages = join_all(names.map(|name| js.fetch("S", name, 10))).await.concat();
    for at in 1..50 {
        js.ack(&messages[at * 13 % 50]).await;
    }
    replicas_hold(&cluster, "S", [1, 1, 10]).await;
    js.ack(&messages[0]).await;
    replicas_hold(&cluster, "S", [0, 11, 10]).await;
}

async fn flow_control_acknowledges_its_own_messages(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({"subjects": ["a", "b"], "retention": "workqueue"})).await;
    js.publish("a", "").await;
    js.publish("b", "").await;
    let config = |filters: &[&str]| json!({"deliver_subject": "to", "filter_subjects": filters, "ack_policy": "flow_control", "flow_control": true, "idle_heartbeat": SECOND});
    consumer_led_by_first(&js, "S", config(&["a", "b"])).await;
    let mut sub = js.subscribe("to").await;
    let (mut delivered, mut request) = (0, None);
    while delivered < 2 || request.is_none() {
        let message = next(&mut sub).await;
        let stalled = message.headers.as_ref().and_then(|all| all.get("Nats-Consumer-Stalled"));
        match message.status {
            None => delivered += 1,
            Some(_) => {
                request =
                    message.reply.as_deref().or(stalled.map(|to| to.as_str())).map(str::to_owned)
            }
        }
    }
    js.consumer("S", "C", config(&["b"])).await;
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Last-Consumer", "2");
    headers.insert("Nats-Last-Stream", "2");
    js.client.publish_with_headers(request.unwrap(), headers, "".into()).await.unwrap();
    replicas_hold(&cluster, "S", [0, 3, 2]).await;

    for replicas in [1, 3] {
        let (queue, target) = (&format!("Q{replicas}"), &format!("T{replicas}"));
        js.stream(
            queue,
            replicas,
            json!({"subjects": [format!("{queue}.*")], "retention": "workqueue"}),
        )
        .await;
        for key in ["mine", "other", "other", "other", "mine"] {
            js.publish(&format!("{queue}.{key}"), "").await;
        }
        js.stream(
            target,
            replicas,
            json!({"sources": [{"name": queue, "filter_subject": format!("{queue}.mine")}]}),
        )
        .await;
        js.holds(target, 2).await;
        assert_eq!(extent(&js.holds(queue, 3).await["state"]), [3, 2, 5]);
    }
}

async fn dead_letters_stay(cx: Cx) {
    crate::exercises!("field_statements", "F10");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut exceeded = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.>").await;
    stream_led_by_first(&js, "S", json!({"retention": "workqueue"})).await;
    consumer_led_by_first(&js, "S", json!({"max_deliver": 2, "ack_wait": SECOND})).await;
    js.publish("S", "dead").await;
    js.fetch("S", "C", 2).await;
    assert!(js.pull("S", "C", json!({"expires": 2 * SECOND})).await.is_empty());
    take(&mut exceeded, 1).await;
    // This raises the floor above the dead letter.
    js.publish("S", "done").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    replicas_hold(&cluster, "S", [1, 1, 2]).await;
    for at in [1, 2, 0] {
        hand_lead(&js, "S.C", at).await;
        assert_eq!(read_replica(&js, "S", at).await[0].payload, "dead");
    }
}

async fn sources_of_full_queues(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    let sent: Vec<_> = (0..30).map(|number| format!("{number:1000}")).collect();
    for payload in &sent {
        js.publish("S", payload).await;
    }
    let queues = [("M", json!({"max_msgs": 10})), ("B", json!({"max_bytes": 11_500}))];
    join_all(queues.map(async |(name, limit)| {
        let config =
            json!({"retention": "workqueue", "discard": "new", "sources": [{"name": "S"}]});
        js.stream(name, 3, with(config, limit)).await;
        js.consumer(name, "C", json!({})).await;
        for (round, part) in (1..).zip(sent.chunks(10)) {
            replicas_hold(&cluster, name, [10, round * 10 - 9, round * 10]).await;
            let messages = js.fetch(name, "C", 10).await;
            assert_eq!(payloads(&messages), part);
            js.ack_all(&messages).await;
        }
    }))
    .await;

    // Two streams may source each other if their filters keep a message from coming back.
    for name in ["X", "Y"] {
        js.stream(name, 1, json!({})).await;
        js.publish(name, "").await;
    }
    for (name, other) in [("X", "Y"), ("Y", "X")] {
        let config =
            json!({"subjects": [name], "sources": [{"name": other, "filter_subject": other}]});
        js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, 1, config)).await;
        js.holds(name, 2).await;
    }
}

async fn purged_copies_stay_empty(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.publish_many("S", 10).await;
    let origin = json!({"name": "S", "opt_start_time": "2020-01-01T00:00:00Z"});
    for (name, config) in
        [("SOURCE", json!({"sources": [origin]})), ("MIRROR", json!({"mirror": origin}))]
    {
        js.stream(name, 3, config).await;
        js.holds(name, 10).await;
        js.ask(&format!("STREAM.PURGE.{name}"), Value::Null).await;
        replicas_hold(&cluster, name, [0, 11, 10]).await;
    }
    let js = restart_with_snapshots(&mut cluster).await;
    js.stream_leader("S").await;
    js.publish("S", "next").await;
    for name in ["SOURCE", "MIRROR"] {
        replicas_hold(&cluster, name, [1, 11, 11]).await;
    }
}

async fn gaps_in_mirrors(cx: Cx) {
    for (ranges, next) in [(true, 100_000_000), (false, 50_000)] {
        let flags = format!("feature_flags {{ js_raft_delete_range: {ranges} }}");
        let mut cluster = cluster_with(&cx, 3, "", &flags).await;
        let js = cluster.js(0).await;
        js.stream("S", 1, json!({})).await;
        js.publish("S", "").await;
        js.stream("M", 3, json!({"mirror": {"name": "S"}})).await;
        js.holds("M", 1).await;
        js.ask("STREAM.PURGE.S", json!({"seq": next})).await;
        js.publish("S", "").await;
        replicas_hold(&cluster, "M", [2, 1, next]).await;
        for at in 0..3 {
            cluster.kill(at);
            std::fs::remove_dir_all(cluster.store(at)).unwrap();
        }
    }
}

/// The messages that told the position are purged. Server 1 has stored them, server 2 only gets a snapshot.
async fn every_replica_knows_where_its_source_goes_on(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", "feature_flags { js_snapshot_sources: true }").await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    stream_led_by_first(&js, "COPY", json!({"sources": [{"name": "S"}]})).await;
    cluster.stop(2).await;
    js.publish_many("S", 5).await;
    js.holds("COPY", 5).await;
    js.ask("STREAM.PURGE.COPY", Value::Null).await;
    replicas_hold(&cluster, "COPY", [0, 6, 5]).await;
    restart_with_snapshots(&mut cluster).await;
    replicas_hold(&cluster, "COPY", [0, 6, 5]).await;
    hand_lead(&cluster.js(0).await, "COPY", 0).await;
    for at in [1, 2] {
        let js = cluster.js(at).await;
        let mut requests = js.subscribe("$JS.API.CONSUMER.CREATE.>").await;
        hand_lead(&js, "COPY", at).await;
        assert_eq!(next_json(&mut requests).await["config"]["opt_start_seq"], 6);
    }
}

async fn a_queue_keeps_what_its_copy_has_not_committed(cx: Cx) {
    crate::exercises!("gap_areas", "4.3");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("Q", 1, json!({"retention": "workqueue"})).await;
    let home = js.stream_leader("Q").await;
    let js = cluster.js(home).await;
    js.stream("COPY", 3, json!({"sources": [{"name": "Q"}]})).await;
    hand_lead(&js, "COPY", home).await;
    js.publish("Q", "").await;
    js.holds("Q", 0).await;
    let signal =
        |signal| cluster.others(home).iter().for_each(|at| cluster.server(*at).signal(signal));
    signal(Signal::STOP);
    js.publish("Q", "").await;
    let messages = async |name: &str| extent(&cluster.copy(home, name).await["state"])[0];
    never(Duration::from_secs(3), async || messages("Q").await + messages("COPY").await < 2).await;
    signal(Signal::CONT);
    replicas_hold(&cluster, "COPY", [2, 1, 2]).await;
}
