//! Streams, their copies and their consumers on a cluster without faults other than a restart.

use super::cluster::{SYS, cluster, cluster_with};
use super::js::{Js, MS, consumer, followers_of, is_current, leader_of, sequences, stream, take};
use super::meddling::{listen, position};
use super::replicas::{extent, hand_lead, replicas_hold};
use crate::Cx;
use async_nats::ConnectOptions;
use futures_util::StreamExt;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster without_configured_limits => ["TestJetStreamClusterMultiReplicaStreamsDefaultFileMem"],
    cluster filters_on_copies => ["TestJetStreamClusterMirrorAndSourcesFilteredConsumers"],
    cluster a_push_consumer_without_a_subscriber => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerUpgrade"],
    cluster copies_expire_and_go_on => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterMirrorAndSourceExpiration"],
    cluster scaling_keeps_sources_running => ["TestJetStreamClusterStreamScaleFromAndToR1SkipsTeardown"],
    cluster successors_survive_restarts => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterDeleteAndRestoreAndRestart"],
}

async fn without_configured_limits(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "", "").await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({"subjects": ["a", "b"], "max_bytes": 1024})).await;
    js.publish_many("a", 10).await;
    assert_eq!(js.info("S").await["state"]["messages"], 10);
    let mut sub = js.subscribe("pushed").await;
    let ephemeral =
        json!({"deliver_subject": "pushed", "filter_subject": "a", "ack_policy": "explicit"});
    js.ask("CONSUMER.CREATE.S", json!({"stream_name": "S", "config": ephemeral})).await;
    assert_eq!(sequences(&take(&mut sub, 10).await), Vec::from_iter(1..=10));
    let made = js.consumer("S", "C", json!({})).await;
    assert_eq!(
        json!([made["name"], made["stream_name"], made["num_pending"]]),
        json!(["C", "S", 10])
    );
}

async fn filters_on_copies(cx: Cx) {
    let accounts = format!(
        "no_auth_user: near\naccounts {{ {SYS}\n\
         FAR {{ jetstream: enabled, users: [{{ user: far, password: far }}]\n\
           exports: [{{ service: '$JS.API.CONSUMER.>' }}, {{ stream: 'sync.>' }}, {{ service: '$JS.FC.>' }}] }}\n\
         NEAR {{ jetstream: enabled, users: [{{ user: near, password: near }}]\n\
           imports: [{{ service: {{ account: FAR, subject: '$JS.API.CONSUMER.>' }}, to: 'far.CONSUMER.>' }}\n\
             {{ stream: {{ account: FAR, subject: 'sync.>' }} }}\n\
             {{ service: {{ account: FAR, subject: '$JS.FC.>' }} }}] }} }}"
    );
    let cluster = cluster_with(&cx, 5, "", &accounts).await;
    let js = cluster.js(0).await;
    let far =
        cluster.js_as(0, ConnectOptions::with_user_and_password("far".into(), "far".into())).await;
    js.stream("O", 1, json!({"subjects": ["a", "b", "c.*"]})).await;
    js.stream("O1", 1, json!({"subjects": ["a.*"]})).await;
    js.stream("O2", 1, json!({"subjects": ["b.*"]})).await;
    far.stream("O", 1, json!({"subjects": ["a.*"]})).await;
    js.stream("M", 1, json!({"mirror": {"name": "O"}})).await;
    js.stream("S", 1, json!({"sources": [{"name": "O1"}, {"name": "O2"}]})).await;
    let external = json!({"name": "O", "external": {"api": "far", "deliver": "sync.sources"}});
    js.stream("X", 1, json!({"sources": [external]})).await;
    for subject in ["a", "b", "c.1", "a.1", "b.1"] {
        js.publish(subject, "").await;
    }
    far.publish("a.1", "").await;
    tokio::join!(js.holds("M", 3), js.holds("S", 2), js.holds("X", 1));
    let create = async |name: &str, filter: &str| {
        let config =
            json!({"deliver_subject": "nobody", "filter_subject": filter, "ack_policy": "none"});
        js.try_ask(
            &format!("CONSUMER.CREATE.{name}"),
            json!({"stream_name": name, "config": config}),
        )
        .await
    };
    for (name, filters) in [
        ("M", &[("a", 1), ("b", 1), ("c.1", 1), ("*", 2), (">", 3)][..]),
        ("S", &[("a.1", 1), ("b.1", 1)]),
        ("X", &[("a.1", 1), ("b.1", 0), ("c", 0)]),
    ] {
        for (filter, pending) in filters {
            assert_eq!(create(name, filter).await["num_pending"], *pending, "{name} {filter}");
        }
    }
    for invalid in [".", ">.a"] {
        assert_eq!(create("M", invalid).await["error"]["description"], "invalid subject");
    }
}

async fn a_push_consumer_without_a_subscriber(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let single = cx.server("jetstream { store_dir: '{dir}/single' }").await;
    for js in [Js::connect(&[single.url()], ConnectOptions::new()).await, cluster.js(0).await] {
        js.stream("S", 1, json!({})).await;
        js.publish("S", "").await;
        assert_eq!(
            js.consumer("S", "C", json!({"deliver_subject": "later"})).await["num_pending"],
            1
        );
        assert_eq!(sequences(&take(&mut js.subscribe("later").await, 1).await), [1]);
    }
}

async fn copies_expire_and_go_on(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let origin = leader_of(&js.stream("O", 1, json!({})).await);
    js.stream("M", 2, json!({"mirror": {"name": "O"}, "max_age": 500 * MS})).await;
    let made = js.stream("S", 2, json!({"sources": [{"name": "O"}], "max_age": 500 * MS})).await;
    if leader_of(&made) == origin {
        hand_lead(&js, "S", followers_of(&made)[0]).await;
    }
    for last in [100, 200] {
        if last == 200 {
            cluster.stop(origin).await;
            cluster.start(origin).await;
            cluster.ready().await;
            tokio::join!(js.stream_leader("O"), js.stream_leader("M"), js.stream_leader("S"));
        }
        js.publish_many("O", 100).await;
        // Each message arrives once, although none is left to tell where to go on.
        for subject in ["STREAM.INFO.M", "STREAM.INFO.S"] {
            js.await_answer(subject, |info| extent(&info["state"]) == [0, last + 1, last]).await;
        }
        js.holds("O", last).await;
    }
}

async fn scaling_keeps_sources_running(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("O", 1, json!({})).await;
    let config = json!({"sources": [{"name": "O"}]});
    let mut leader = leader_of(&js.stream("S", 1, config.clone()).await);
    let mut count = 0;
    for size in [3, 1] {
        js.publish_many("O", 10).await;
        count += 10;
        js.holds("S", count).await;
        let near = cluster.js(leader).await;
        let mut creations = listen(&near, "$JS.API.CONSUMER.CREATE.>").await;
        js.ask("STREAM.UPDATE.S", stream("S", size, config.clone())).await;
        let scaled = |info: &Value| {
            is_current(info)
                && info["cluster"]["desired"].is_null()
                && followers_of(info).len() + 1 == usize::from(size)
        };
        assert_eq!(leader_of(&js.await_answer("STREAM.INFO.S", scaled).await), leader);
        js.publish_many("O", 10).await;
        count += 10;
        js.holds("S", count).await;
        creations.drain().await.unwrap();
        assert_eq!(creations.count().await, 0, "the source started anew at size {size}");
        if size == 3 {
            replicas_hold(&cluster, "S", [count, 1, count]).await;
            leader = (leader + 1) % 3;
            hand_lead(&js, "S", leader).await;
        }
    }
}

async fn successors_survive_restarts(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 1, json!({})).await;
    js.publish_many("S", 10).await;
    js.consumer("S", "C", json!({})).await;
    js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let host = leader_of(&js.stream("S", 1, json!({})).await);
    js.publish_many("S", 22).await;
    let js = cluster.js((host + 1) % 3).await;
    let mut sub = js.subscribe("pushed").await;
    let second = consumer("C", json!({"deliver_subject": "pushed", "description": "second"}));
    js.ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": second})).await;
    js.ack_all(&take(&mut sub, 22).await[..5]).await;
    cluster.stop(host).await;
    cluster.start(host).await;
    cluster.ready().await;
    js.holds("S", 22).await;
    let info = js.await_answer("CONSUMER.INFO.S.C", is_current).await;
    assert!(position(&info) == [22, 5] && info["config"]["description"] == "second", "{info}");

    js.stream("T", 1, json!({})).await;
    js.ask("STREAM.DELETE.T", Value::Null).await;
    js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    cluster.stop(host).await;
    cluster.start(host).await;
    cluster.ready().await;
    assert_eq!(js.holds("S", 22).await["state"]["consumer_count"], 0);
    assert_eq!(js.try_ask("CONSUMER.INFO.S.C", Value::Null).await["error"]["err_code"], 10014);
}
