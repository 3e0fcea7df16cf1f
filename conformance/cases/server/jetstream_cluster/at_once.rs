//! Requests for the same things at the same time.

use super::cluster::{ELECTION, SYS, cluster, cluster_with};
use super::js::{Js, consumer, stream};
use super::replicas::restart_with_snapshots;
use crate::Cx;
use crate::kit::eventually;
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster one_stream => ["TestJetStreamClusterParallelStreamCreation", "TestJetStreamClusterParallelStreamCreationDupeRaftGroups", "server/jetstream_cluster_1_test.go::TestJetStreamClusterMaxStreamsReached"],
    cluster one_consumer => ["TestJetStreamClusterParallelConsumerCreation", "server/jetstream_cluster_2_test.go::TestJetStreamClusterCreateConcurrentDurableConsumers", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMaxConsumersMultipleConcurrentRequests"],
    cluster the_last_room => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConcurrentAccountLimits", "server/jetstream_cluster_2_test.go::TestJetStreamClusterAccountMaxStreamsAndConsumersMultipleConcurrentRequests"],
}

/// Sends the same request from all clients, `times` each, at once.
async fn all_ask(clients: &[Js], times: usize, subject: &str, request: &Value) -> Vec<Value> {
    let asked =
        clients.iter().flat_map(|js| (0..times).map(move |_| js.try_ask(subject, request.clone())));
    join_all(asked).await
}

async fn one_stream(cx: Cx) {
    let mut cluster = cluster_with(
        &cx,
        3,
        "max_file_store: 1GB",
        &format!("no_auth_user: u\naccounts {{ {SYS}\nA {{ users: [{{ user: u, password: p }}], jetstream: {{ max_streams: 1 }} }} }}"),
    )
    .await;
    let clients = [cluster.js(0).await, cluster.js(1).await, cluster.js(2).await];
    let config = stream("TEST", 3, json!({"subjects": ["common.*.*"]}));
    for _ in 0..2 {
        for answer in all_ask(&clients, 34, "STREAM.CREATE.TEST", &config).await {
            assert!(answer["error"].is_null(), "{answer}");
        }
    }
    clients[0].publish("common.a.b", "OK").await;
    // A replica catches up from a snapshot only if all agree on where to ask for the messages.
    cluster.stop(1).await;
    clients[0].stream_leader_without("TEST", 1).await;
    clients[0].publish_many("common.a.b", 99).await;
    let js = restart_with_snapshots(&mut cluster).await;
    js.stream_leader("TEST").await;
    // The cluster's own group, and one for the stream.
    for at in 0..3 {
        eventually(ELECTION, async || {
            let jsz = cluster.server(at).json("/jsz").await;
            jsz["ha_assets"] == 2 && jsz["messages"] == 100
        })
        .await;
    }

    // A stream of one replica is counted once against the limit, too.
    js.ask("STREAM.DELETE.TEST", Value::Null).await;
    for answer in all_ask(&[js], 15, "STREAM.CREATE.ONE", &stream("ONE", 1, json!({}))).await {
        assert!(answer["error"].is_null(), "{answer}");
    }
}

async fn one_consumer(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let clients = [cluster.js(0).await, cluster.js(1).await, cluster.js(2).await];
    let js = &clients[0];
    js.stream("TEST", 3, json!({})).await;
    let request =
        json!({"stream_name": "TEST", "config": consumer("dlc", json!({"num_replicas": 3}))});
    for answer in all_ask(&clients, 15, "CONSUMER.DURABLE.CREATE.TEST.dlc", &request).await {
        assert!(answer["error"].is_null(), "{answer}");
    }
    js.consumer_leader("TEST", "dlc").await;
    for at in 0..3 {
        eventually(ELECTION, async || cluster.server(at).json("/jsz").await["ha_assets"] == 3)
            .await;
    }
    js.stream("MAXCC", 3, json!({"storage": "memory", "max_consumers": 1})).await;
    let request = json!({"stream_name": "MAXCC", "config": {"ack_policy": "explicit"}});
    let answers = all_ask(&clients, 4, "CONSUMER.CREATE.MAXCC", &request).await;
    assert_eq!(answers.iter().filter(|answer| answer["error"].is_null()).count(), 1);
    assert!(
        answers
            .iter()
            .all(|answer| answer["error"].is_null() || answer["error"]["err_code"] == 10026)
    );
    assert_eq!(js.ask("CONSUMER.NAMES.MAXCC", Value::Null).await["total"], 1);
}

async fn the_last_room(cx: Cx) {
    let accounts = format!(
        "no_auth_user: u\naccounts {{ {SYS}\nA {{ users: [{{ user: u, password: p }}], \
         jetstream: {{ max_file: 3GB, max_streams: 2, max_consumers: 1 }} }} }}"
    );
    let cluster = cluster_with(&cx, 3, "max_file_store: 4GB", &accounts).await;
    let clients = [cluster.js(0).await, cluster.js(1).await];
    let room = |name: &str| stream(name, 3, json!({"max_bytes": 1_u64 << 30}));
    let answers = join_all(
        ["foo", "bar"]
            .iter()
            .zip(&clients)
            .map(|(name, js)| js.try_ask(&format!("STREAM.CREATE.{name}"), room(name))),
    )
    .await;
    let refused: Vec<_> = answers.iter().filter(|answer| !answer["error"].is_null()).collect();
    assert_eq!(refused.len(), 1, "{answers:?}");
    assert_eq!(refused[0]["error"]["description"], "insufficient storage resources available");
    let js = &clients[0];
    for name in js.ask("STREAM.NAMES", Value::Null).await["streams"].as_array().unwrap() {
        js.ask(&format!("STREAM.DELETE.{}", name.as_str().unwrap()), Value::Null).await;
    }
    let names: Vec<String> = (0..8).map(|n| format!("S-{n}")).collect();
    let made = names.iter().enumerate().map(|(n, name)| {
        clients[n % 2].try_ask(&format!("STREAM.CREATE.{name}"), stream(name, 3, json!({})))
    });
    let answers = join_all(made).await;
    assert_eq!(answers.iter().filter(|answer| answer["error"].is_null()).count(), 2, "{answers:?}");
    assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["total"], 2);
    let taken = js.ask("STREAM.NAMES", Value::Null).await["streams"][0].take();
    let stream = taken.as_str().unwrap();
    let request = json!({"stream_name": stream, "config": {"ack_policy": "explicit"}});
    let answers = all_ask(&clients, 5, &format!("CONSUMER.CREATE.{stream}"), &request).await;
    assert_eq!(answers.iter().filter(|answer| answer["error"].is_null()).count(), 1, "{answers:?}");
    assert_eq!(js.ask(&format!("CONSUMER.NAMES.{stream}"), Value::Null).await["total"], 1);
}
