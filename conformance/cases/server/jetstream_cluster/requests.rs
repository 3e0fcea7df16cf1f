//! Requests to the API that a cluster refuses, or answers as one server does.

use super::cluster::cluster;
use super::js::{SECOND, consumer, leader_of, next, stream, take};
use super::kinds::alone;
use crate::Cx;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster names => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterConsumerAndStreamNamesWithPathSeparators": "names with separators of paths are refused", "TestJetStreamClusterUserGivenConsName": "a consumer has the name that it is given, and is not changed by making it", "TestJetStreamClusterConsumerActions": "`create` and `update` are told apart", "TestJetStreamClusterNegativeReplicas": "there are no negative numbers of copies"],
    cluster lists_and_pages => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterListFilter", "TestJetStreamClusterApiPagedRequestOffsetValidation", "server/jetstream_cluster_2_test.go::TestJetStreamClusterStreamConsumersCount"],
    cluster refused_configurations => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterFlowControlRequiresHeartbeats", "server/jetstream_cluster_2_test.go::TestJetStreamClusterUpdateStreamToExisting", "TestJetStreamClusterConsumerDefaultsFromStream"],
    cluster those_who_wait_are_told => ["TestJetStreamClusterSignalPullConsumersOnDelete", "server/jetstream_cluster_2_test.go::TestJetStreamClusterEphemeralPullConsumerServerShutdown"],
    cluster odd_characters => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterInvalidJSACKOverRoute"],
    cluster a_new_consumer_tells_what_is_left => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterAddConsumerWithInfo"],
    not_applicable "TestJetStreamClusterConsumerMonitorWaitGroupRace" => "calls Add and Wait of a Go wait group from two goroutines, for Go's race detector",
    not_applicable "TestJetStreamClusterStreamMonitorWaitGroupRace" => "calls Add and Wait of a Go wait group from two goroutines, for Go's race detector",
}

async fn names(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    let member = cluster.js(0).await;
    for (js, replicas) in [(&single, 1), (&member, 1), (&member, 3)] {
        let code = async |subject: &str, request: Value| {
            js.try_ask(subject, request).await["error"]["err_code"].as_u64()
        };
        for name in ["usr/bin", r"Documents\readme"] {
            assert_eq!(
                code(&format!("STREAM.CREATE.{name}"), stream(name, 1, json!({}))).await,
                Some(10128)
            );
        }
        js.stream("T", replicas, json!({"subjects": ["t.*"]})).await;
        for name in ["a/b", r"a\b"] {
            let request = json!({"stream_name": "T", "config": consumer(name, json!({}))});
            assert_eq!(
                code(&format!("CONSUMER.DURABLE.CREATE.T.{name}"), request).await,
                Some(10127)
            );
        }
        let negative = |replicas: i32| json!({"num_replicas": replicas});
        assert_eq!(code("STREAM.CREATE.N", stream("N", 1, negative(-1))).await, Some(10133));
        assert_eq!(code("STREAM.UPDATE.T", stream("T", 1, negative(-11))).await, Some(10133));
        let request = json!({"stream_name": "T", "config": consumer("d", negative(-1))});
        assert_eq!(code("CONSUMER.DURABLE.CREATE.T.d", request).await, Some(10133));
        js.consumer("T", "d", json!({"num_replicas": 1})).await;
        let request = json!({"stream_name": "T", "config": consumer("d", negative(-11))});
        assert_eq!(code("CONSUMER.DURABLE.CREATE.T.d", request).await, Some(10133));

        let config = |description: &str, policy: &str| {
            json!({"name": "cons", "filter_subject": "t.a", "ack_policy": "explicit", "deliver_policy": policy,
            "inactive_threshold": 10 * SECOND, "description": description})
        };
        let ask = async |action: &str, config: Value| {
            let request = json!({"stream_name": "T", "action": action, "config": config});
            js.try_ask("CONSUMER.CREATE.T.cons.t.a", request).await
        };
        assert_eq!(ask("update", config("", "all")).await["error"]["err_code"], 10149);
        let made = ask("create", config("", "all")).await;
        assert_eq!((&made["name"], &made["config"]["name"]), (&json!("cons"), &json!("cons")));
        assert!(ask("create", config("", "all")).await["error"].is_null());
        assert_eq!(ask("create", config("changed", "all")).await["error"]["err_code"], 10148);
        assert_eq!(
            ask("update", config("changed", "all")).await["config"]["description"],
            "changed"
        );
        let refused = ask("", config("changed", "new")).await["error"]["description"].take();
        assert_eq!(refused, "deliver policy can not be updated");
        js.ask("STREAM.DELETE.T", Value::Null).await;
    }
}

async fn lists_and_pages(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 3)] {
        js.stream("ONE", replicas, json!({"subjects": ["one.>"]})).await;
        js.stream("TWO", replicas, json!({"subjects": ["two.>"]})).await;
        let names = async |request: Value| {
            let names = js.ask("STREAM.NAMES", request.clone()).await;
            let list = js.ask("STREAM.LIST", request).await;
            assert_eq!(names["total"], list["total"]);
            let listed = list["streams"]
                .as_array()
                .unwrap()
                .iter()
                .map(|info| info["config"]["name"].clone());
            assert_eq!(names["streams"], listed.collect::<Value>());
            (names["streams"].clone(), names["offset"].clone())
        };
        let both = json!(["ONE", "TWO"]);
        assert_eq!(names(json!({})).await, (both.clone(), json!(0)));
        assert_eq!(names(json!({"subject": "two.x"})).await, (json!(["TWO"]), json!(0)));
        assert_eq!(names(json!({"offset": -1})).await, (both, json!(0)));
        assert_eq!(names(json!({"offset": 1})).await, (json!(["TWO"]), json!(1)));
        js.publish("one.a", "x").await;
        for n in 0..10 {
            js.consumer("ONE", &format!("c-{n}"), json!({"num_replicas": 1})).await;
        }
        for offset in [-1, 7] {
            let consumers = js.ask("CONSUMER.NAMES.ONE", json!({"offset": offset})).await;
            let listed = js.ask("CONSUMER.LIST.ONE", json!({"offset": offset})).await;
            let expected = if offset < 0 { 10 } else { 3 };
            assert_eq!(consumers["consumers"].as_array().unwrap().len(), expected);
            assert_eq!(listed["consumers"].as_array().unwrap().len(), expected);
            assert_eq!(listed["total"], 10);
        }
        let info = js.ask("STREAM.INFO.ONE", json!({"offset": -1, "subjects_filter": ">"})).await;
        assert_eq!(
            (&info["offset"], &info["state"]["subjects"]),
            (&json!(0), &json!({"one.a": 1}))
        );
        js.await_answer("STREAM.INFO.ONE", |info| info["state"]["consumer_count"] == 10).await;
        js.await_answer("STREAM.LIST", |list| list["streams"][0]["state"]["consumer_count"] == 10)
            .await;
    }
}

async fn refused_configurations(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("ORDERS1", 3, json!({"subjects": ["foo"]})).await;
    js.stream("ORDERS2", 3, json!({"subjects": ["bar"]})).await;
    let taken = js
        .try_ask("STREAM.UPDATE.ORDERS2", stream("ORDERS2", 3, json!({"subjects": ["foo"]})))
        .await;
    assert_eq!(taken["error"]["err_code"], 10065);
    assert_eq!(js.info("ORDERS2").await["config"]["subjects"], json!(["bar"]));
    let make = async |stream: &str, name: &str, config: Value| {
        let request = json!({"stream_name": stream, "config": consumer(name, config)});
        js.try_ask(&format!("CONSUMER.DURABLE.CREATE.{stream}.{name}"), request).await
    };
    let flow = make("ORDERS1", "f", json!({"deliver_subject": "x", "flow_control": true})).await;
    assert_eq!(flow["error"]["err_code"], 10108);

    let limits = |pending: u64, threshold: u64| json!({"consumer_limits": {"max_ack_pending": pending, "inactive_threshold": threshold}});
    js.stream("L", 3, limits(15, 60 * SECOND)).await;
    let made = make("L", "inherits", json!({})).await["config"].take();
    assert_eq!(
        (&made["max_ack_pending"], &made["inactive_threshold"]),
        (&json!(15), &json!(60 * SECOND))
    );
    assert_eq!(make("L", "p", json!({"max_ack_pending": 30})).await["error"]["err_code"], 10121);
    assert_eq!(
        make("L", "t", json!({"inactive_threshold": 120 * SECOND})).await["error"]["err_code"],
        10153
    );
    for tighter in [limits(10, 0), limits(0, 30 * SECOND)] {
        let answer = js.try_ask("STREAM.UPDATE.L", stream("L", 3, tighter)).await;
        assert!(!answer["error"].is_null());
    }
}

async fn those_who_wait_are_told(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    let mut replies = js.subscribe("reply").await;
    let wait = async |name: &str| {
        js.consumer_leader("TEST", name).await;
        let request = json!({"expires": 60 * SECOND}).to_string();
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.TEST.{name}");
        js.client.publish_with_reply(subject, "reply", request.into()).await.unwrap();
        js.await_answer(&format!("CONSUMER.INFO.TEST.{name}"), |info| info["num_waiting"] == 1)
            .await;
    };
    for name in ["d1", "d2"] {
        js.consumer("TEST", name, json!({})).await;
        wait(name).await;
    }
    js.ask("CONSUMER.DELETE.TEST.d1", Value::Null).await;
    assert_eq!(next(&mut replies).await.description.as_deref(), Some("Consumer Deleted"));
    js.ask("STREAM.DELETE.TEST", Value::Null).await;
    assert_eq!(next(&mut replies).await.description.as_deref(), Some("Consumer Deleted"));
    // The only copy of a consumer goes with its server.
    js.stream("TEST", 3, json!({})).await;
    let mut alone = None;
    for n in 0..30 {
        let name = format!("one-{n}");
        let at = leader_of(&js.consumer("TEST", &name, json!({"num_replicas": 1})).await);
        if at != 0 {
            alone = Some((name, at));
            break;
        }
    }
    let (name, at) = alone.expect("consumers go to all servers");
    wait(&name).await;
    cluster.stop(at).await;
    let told = next(&mut replies).await;
    assert_eq!(told.status.unwrap().as_u16(), 409, "{:?}", told.description);
}

async fn odd_characters(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let scout = cluster.js(0).await;
    for (n, stream) in ["Plain", "With@At"].into_iter().enumerate() {
        scout.stream(stream, 3, json!({"subjects": [format!("foo.{n}.>")]})).await;
        for consumer in ["plain", "with@at"] {
            let at = leader_of(&scout.consumer(stream, consumer, json!({})).await);
            // Acknowledgements cross a route.
            let js = cluster.js(cluster.others(at)[0]).await;
            for subject in ["no.at", "with@at"] {
                js.publish(&format!("foo.{n}.{subject}"), "x").await;
            }
            let count = if consumer == "plain" { 2 } else { 4 };
            let messages = js.fetch(stream, consumer, count).await;
            let subjects: Vec<_> =
                messages.iter().map(|message| message.subject.to_string()).collect();
            assert_eq!(subjects[..2], [format!("foo.{n}.no.at"), format!("foo.{n}.with@at")]);
            js.ack_all(&messages).await;
            let subject = format!("CONSUMER.INFO.{stream}.{consumer}");
            js.await_answer(&subject, |info| info["num_ack_pending"] == 0).await;
        }
    }
}

/// The answer is made before the first delivery, although a subscriber waits.
async fn a_new_consumer_tells_what_is_left(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    let member = cluster.js(0).await;
    for (js, replicas) in [(&single, 1), (&member, 1), (&member, 3)] {
        js.stream("S", replicas, json!({})).await;
        js.publish_many("S", 10).await;
        if replicas > 1 {
            cluster.same("S", 3).await;
        }
        for n in 0..100 {
            let to = format!("to.{n}");
            let mut sub = js.subscribe(&to).await;
            let config = json!({"deliver_subject": to, "ack_policy": "explicit"});
            let made =
                js.ask("CONSUMER.CREATE.S", json!({"stream_name": "S", "config": config})).await;
            assert_eq!(made["num_pending"], 10);
            take(&mut sub, 10).await;
            js.ask(&format!("CONSUMER.DELETE.S.{}", made["name"].as_str().unwrap()), Value::Null)
                .await;
        }
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}
