//! Limits of an account on a cluster, and JetStream of another account.

use super::cluster::{ELECTION, SYS, cluster, cluster_with};
use super::js::{Js, next, stream};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster reserved_bytes => ["TestJetStreamClusterAccountReservations", "TestJetStreamClusterAccountReservationsCreateUpdateConsistency", "TestJetStreamClusterConfigUpdateCheckReplicaScalingReservation"],
    cluster used_bytes => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAccountInfoAndLimits", "TestJetStreamClusterMaxConsumers", "server/jetstream_cluster_4_test.go::TestJetStreamClusterSingleMaxConsumerUpdate"],
    cluster account_info => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAccountInfo", "server/jetstream_cluster_1_test.go::TestJetStreamClusterExtendedAccountInfo"],
    cluster an_imported_api => ["TestJetStreamClusterJSAPIImport"],
    cluster groups_are_limited => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterHAssetsEnforcement"],
}

async fn reserved_bytes(cx: Cx) {
    let accounts = format!(
        "no_auth_user: u\naccounts {{ {SYS}\nU {{ users: [{{ user: u, password: p }}], \
         jetstream: {{ max_mem: 128MB, max_file: 3GB, max_bytes: true }} }} }}"
    );
    let cluster = cluster_with(&cx, 3, "max_file_store: 4GB", &accounts).await;
    let js = cluster.js(0).await;
    let set = async |how: &str, name: &str, replicas: u8, bytes: u64| {
        let config = stream(name, replicas, json!({"max_bytes": bytes}));
        let answer = js.try_ask(&format!("STREAM.{how}.{name}"), config).await;
        answer["error"]["description"].as_str().unwrap_or("done").to_owned()
    };
    let full = "insufficient storage resources available";
    let gb = 1_u64 << 30;
    for replicas in [3, 1] {
        // What a stream may take is counted for each copy.
        let all = 3 * gb / u64::from(replicas);
        assert_eq!(set("CREATE", "S1", replicas, all + 1).await, full);
        assert_eq!(set("CREATE", "S1", replicas, all).await, "done");
        assert_eq!(set("UPDATE", "S1", replicas, all).await, "done");
        assert_eq!(set("CREATE", "S2", replicas, 1024).await, full);
        assert_eq!(set("UPDATE", "S1", replicas, all / 2).await, "done");
        assert_eq!(set("CREATE", "S2", replicas, all / 2).await, "done");
        assert_eq!(set("CREATE", "S3", replicas, 1024).await, full);
        assert_eq!(set("UPDATE", "S2", replicas, all / 2 + 2).await, full);
        for name in ["S1", "S2"] {
            js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        }
    }
    let none = js.try_ask("STREAM.CREATE.N", stream("N", 1, json!({}))).await;
    assert_eq!(none["error"]["err_code"], 10113);
    // Fewer and larger copies.
    assert_eq!(set("CREATE", "S", 3, gb).await, "done");
    assert_eq!(set("UPDATE", "S", 1, 2 * gb).await, "done");
}

async fn used_bytes(cx: Cx) {
    let accounts = format!(
        "no_auth_user: u\naccounts {{ {SYS}\nU {{ users: [{{ user: u, password: p }}], \
         jetstream: {{ max_mem: 1KB, max_file: 8000, max_streams: 3, max_consumers: 2 }} }} }}"
    );
    let cluster = cluster_with(&cx, 5, "max_file_store: 1GB", &accounts).await;
    let js = cluster.js(0).await;
    for (name, replicas, messages) in [("foo", 1, 25), ("bar", 2, 75), ("baz", 3, 10)] {
        js.stream(name, replicas, json!({})).await;
        js.stream(name, replicas, json!({})).await;
        for _ in 0..messages {
            js.publish(name, "JSC-OK").await;
        }
    }
    // Each message takes 39 bytes.
    let info = js.await_answer("INFO", |info| info["storage"] == 39 * (25 + 2 * 75 + 3 * 10)).await;
    assert_eq!(info["streams"], 3);
    let code = async |subject: &str, request: Value| {
        js.try_ask(subject, request).await["error"]["err_code"].as_u64()
    };
    assert_eq!(code("STREAM.CREATE.fail", stream("fail", 3, json!({}))).await, Some(10027));
    // The meta leader gave that sum. The stream's leader hears of the others' usage by itself.
    let leader = cluster.server(js.stream_leader("baz").await);
    eventually(PATIENCE, async || {
        leader.json("/jsz?acc=U").await["account_details"][0]["storage"] == info["storage"]
    })
    .await;
    let refused = js.publish_with("baz", &[], "JSC-NOT-OK").await;
    assert_eq!(refused["error"]["err_code"], 10002, "{refused}");
    for name in ["a", "b"] {
        js.consumer("foo", name, json!({})).await;
        js.consumer("foo", name, json!({})).await;
    }
    let third =
        json!({"stream_name": "foo", "config": {"durable_name": "c", "ack_policy": "explicit"}});
    assert_eq!(code("CONSUMER.DURABLE.CREATE.foo.c", third).await, Some(10026));
    js.ask("STREAM.DELETE.bar", Value::Null).await;
    js.stream("one", 3, json!({"max_consumers": 1})).await;
    js.consumer("one", "a", json!({"max_ack_pending": 1000})).await;
    js.consumer("one", "a", json!({"max_ack_pending": 1001})).await;
    let second =
        json!({"stream_name": "one", "config": {"durable_name": "b", "ack_policy": "explicit"}});
    assert_eq!(code("CONSUMER.DURABLE.CREATE.one.b", second).await, Some(10026));
}

async fn account_info(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.follower().await).await;
    for (name, storage) in [("TEST-1", "file"), ("TEST-2", "file"), ("TEST-3", "memory")] {
        js.stream(name, 3, json!({"storage": storage})).await;
        js.consumer(name, "d", json!({})).await;
        js.publish_many(name, 10).await;
    }
    js.await_answer("INFO", |info| {
        info["streams"] == 3
            && info["consumers"] == 3
            && info["memory"].as_u64().is_some_and(|bytes| bytes > 0)
            && info["api"]["total"].as_u64().is_some_and(|total| total >= 6)
    })
    .await;
    let errors = js.ask("INFO", Value::Null).await["api"]["errors"].as_u64().unwrap();
    for subject in [
        "STREAM.INFO.NO",
        "CONSUMER.INFO.TEST-1.NO",
        "CONSUMER.INFO.TEST-2.NO",
        "CONSUMER.INFO.TEST-3.NO",
    ] {
        assert!(!js.try_ask(subject, Value::Null).await["error"].is_null());
    }
    js.await_answer("INFO", |info| info["api"]["errors"] == errors + 4).await;
    // One server answers.
    let mut answers = js.subscribe("info").await;
    js.client.publish_with_reply("$JS.API.INFO", "info", "".into()).await.unwrap();
    next(&mut answers).await;
    js.ask("INFO", Value::Null).await;
    js.client.publish("info", "end".into()).await.unwrap();
    assert_eq!(next(&mut answers).await.payload, "end");
}

async fn an_imported_api(cx: Cx) {
    let accounts = format!(
        "no_auth_user: dlc\naccounts {{ {SYS}\n\
         JS {{ jetstream: enabled, users: [{{ user: rip, password: pass }}], exports: [\
         {{ service: '$JS.API.>', response: stream }}, {{ service: 'TEST' }}, \
         {{ service: '$JS.ACK.TEST.*.>' }}, {{ service: '$JS.ACK.*.*.TEST.*.>' }}] }}\n\
         IA {{ users: [{{ user: dlc, password: pass }}], imports: [\
         {{ service: {{ subject: '$JS.API.>', account: JS }} }}, {{ service: {{ subject: 'TEST', account: JS }} }}, \
         {{ service: {{ subject: '$JS.ACK.TEST.*.>', account: JS }} }}, \
         {{ service: {{ subject: '$JS.ACK.*.*.TEST.*.>', account: JS }} }}] }} }}"
    );
    let cluster = cluster_with(&cx, 3, "max_file_store: 1GB", &accounts).await;
    let js: Js = cluster.js(cluster.follower().await).await;
    js.stream("TEST", 2, json!({})).await;
    assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["streams"], json!(["TEST"]));
    assert_eq!(js.publish("TEST", "First").await, 1);
    js.consumer("TEST", "tr", json!({})).await;
    for payload in ["Second", "Third"] {
        js.publish("TEST", payload).await;
    }
    js.await_answer("CONSUMER.INFO.TEST.tr", |info| info["num_pending"] == 3).await;
    let mut message = js.fetch("TEST", "tr", 1).await.remove(0);
    let mut more = js.subscribe("more").await;
    for payload in ["Second", "Third"] {
        // An acknowledgement that asks for the next one.
        let to = message.reply.clone().unwrap();
        js.client.publish_with_reply(to, "more", "+NXT".into()).await.unwrap();
        message = next(&mut more).await;
        assert_eq!(message.payload, payload);
    }
    js.await_answer("CONSUMER.INFO.TEST.tr", |info| info["ack_floor"]["stream_seq"] == 2).await;
}

async fn groups_are_limited(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "limits: { max_ha_assets: 2 }", "").await;
    let js = cluster.js(0).await;
    // The cluster's own group is counted, too, as servers tell each other now and then.
    let mut made = 0;
    eventually(ELECTION, async || {
        let name = format!("TEST-{made}");
        let answer =
            js.try_ask(&format!("STREAM.CREATE.{name}"), stream(&name, 3, json!({}))).await;
        made += 1;
        match answer["error"]["err_code"].as_u64() {
            None => false,
            Some(code) => {
                assert!([10005, 10008].contains(&code), "{answer}");
                true
            }
        }
    })
    .await;
    assert!((2..=3).contains(&made), "{made}");
}
