//! Streams with one copy and with several: making, changing, listing and deleting them.

use super::cluster::{ELECTION, cluster};
use super::js::{followers_of, leader_of, named, sequences, stream, take, with};
use crate::Cx;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster one_copy => ["TestJetStreamClusterSingleReplicaStreams": "stream, messages and consumer are there after their server restarts", "TestJetStreamClusterExtendedStreamInfoSingleReplica": "INFO names the cluster and the leader, and no followers", "TestJetStreamClusterStreamGetMsg": "a message is read by its sequence", "TestJetStreamClusterDeleteMsg": "a message is deleted, then the stream purged"],
    cluster three_copies => ["TestJetStreamClusterMultiReplicaStreams": "all messages are in a file store on three servers", "TestJetStreamClusterMemoryStore": "the same in memory", "TestJetStreamClusterNoDupePeerSelection": "leader and followers are different servers", "TestJetStreamClusterStreamSynchedTimeStamps": "a follower that takes over has the same time for a message"],
    cluster lists => ["TestJetStreamClusterStreamInfoList": "each stream of the list has its own count of messages", "TestJetStreamClusterStreamOverlapSubjects": "a stream with taken subjects is refused, and not listed", "TestJetStreamClusterDoubleAdd": "the same stream and consumer again are no error", "TestJetStreamClusterConsumerInfoList": "each consumer of the list has its own state"],
    cluster updates => ["TestJetStreamClusterStreamUpdateSubjects": "a message on a removed subject has no stream", "TestJetStreamClusterBadStreamUpdate": "a refused update leaves the stream as it was", "TestJetStreamClusterStreamUpdate": "a full stream takes more after its limit grew", "TestJetStreamClusterStreamExtendedUpdates": "a stream does not become a mirror"],
    cluster deletes => ["TestJetStreamClusterDelete", "TestJetStreamClusterStreamPurge"],
}

async fn one_copy(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.follower().await).await;
    let made = js.stream("TEST", 1, json!({"subjects": ["foo", "bar"]})).await;
    let home = leader_of(&made);
    js.publish_many("foo", 50).await;
    let info = js.info("TEST").await;
    assert_eq!(info["state"]["messages"], 50);
    assert_eq!(info["cluster"]["name"], "C");
    assert_eq!(leader_of(&info), home);
    assert!(followers_of(&info).is_empty());
    assert_eq!(cluster.holders("TEST").await, [home]);
    assert_eq!(js.ask("CONSUMER.LIST.TEST", Value::Null).await["total"], 0);
    let consumer = js.consumer("TEST", "dlc", json!({})).await;
    assert_eq!(leader_of(&consumer), home);
    assert_eq!(consumer["num_pending"], 50);
    assert_eq!(js.ask("CONSUMER.LIST.TEST", Value::Null).await["total"], 1);
    assert_eq!(js.ask("CONSUMER.NAMES.TEST", Value::Null).await["consumers"], json!(["dlc"]));
    let first = json!({"seq": 1});
    let message = js.ask("STREAM.MSG.GET.TEST", first.clone()).await["message"].take();
    assert_eq!((&message["subject"], &message["data"]), (&json!("foo"), &json!("T0s=")));
    assert_eq!(js.ask("STREAM.MSG.DELETE.TEST", first.clone()).await["success"], true);
    assert_eq!(js.try_ask("STREAM.MSG.GET.TEST", first).await["error"]["err_code"], 10037);
    cluster.stop(home).await;
    cluster.start(home).await;
    assert_eq!(js.stream_leader("TEST").await, home);
    assert_eq!(js.consumer_leader("TEST", "dlc").await, home);
    let state = js.info("TEST").await["state"].take();
    assert_eq!((&state["messages"], &state["first_seq"]), (&json!(49), &json!(2)));
    assert_eq!(js.ask("STREAM.PURGE.TEST", Value::Null).await["purged"], 49);
}

async fn three_copies(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    for (name, storage) in [("F", "file"), ("M", "memory")] {
        let made = js.stream(name, 3, json!({"storage": storage, "max_bytes": 10_000})).await;
        let mut members = followers_of(&made);
        assert!(members.is_sorted(), "{made}");
        members.push(leader_of(&made));
        members.sort_unstable();
        members.dedup();
        assert_eq!(members.len(), 3, "{made}");
        js.publish_many(name, 100).await;
        let state = cluster.same(name, 3).await;
        assert_eq!((&state["messages"], &state["last_seq"]), (&json!(100), &json!(100)));
        let consumer = js.consumer(name, "dlc", json!({})).await;
        assert_eq!(consumer["num_pending"], 100);
        assert!(!followers_of(&consumer).contains(&leader_of(&consumer)));
        assert_eq!(followers_of(&consumer).len(), 2);
        let to = format!("to.{name}");
        let mut sub = js.subscribe(&to).await;
        js.consumer(name, "push", json!({"deliver_subject": to})).await;
        assert_eq!(sequences(&take(&mut sub, 100).await), Vec::from_iter(1..=100));
    }
    let leader = js.stream_leader("M").await;
    let first = json!({"seq": 1});
    let message = js.ask("STREAM.MSG.GET.M", first.clone()).await;
    cluster.stop(leader).await;
    cluster.leader().await;
    let js = cluster.js(cluster.running()[0]).await;
    let info =
        js.await_answer("STREAM.INFO.M", |info| info["cluster"]["leader"] != named(leader)).await;
    assert_eq!(info["state"]["messages"], 100);
    assert_eq!(js.ask("STREAM.MSG.GET.M", first).await, message);
}

async fn lists(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    for (name, messages) in [("foo", 10), ("bar", 22), ("baz", 33)] {
        js.stream(name, 1, json!({})).await;
        js.stream(name, 1, json!({})).await;
        js.publish_many(name, messages).await;
    }
    let refused =
        js.try_ask("STREAM.CREATE.other", stream("other", 1, json!({"subjects": ["foo"]})));
    assert_eq!(refused.await["error"]["err_code"], 10065);
    let names = js.ask("STREAM.NAMES", Value::Null).await;
    assert_eq!(names["streams"], json!(["bar", "baz", "foo"]));
    let list = js.ask("STREAM.LIST", Value::Null).await;
    assert_eq!((&list["total"], &list["missing"]), (&json!(3), &Value::Null));
    let streams = list["streams"].as_array().unwrap().iter();
    let mut counts: Vec<_> = streams
        .map(|info| (info["config"]["name"].to_string(), info["state"]["messages"].as_u64()))
        .collect();
    counts.sort();
    let expected = [("\"bar\"", 22), ("\"baz\"", 33), ("\"foo\"", 10)];
    assert_eq!(counts, expected.map(|(name, count)| (name.to_owned(), Some(count))));

    js.stream("T", 3, json!({})).await;
    js.publish_many("T", 10).await;
    for (name, fetched, acked) in [("a", 4, 2), ("b", 2, 0), ("c", 8, 6)] {
        js.consumer("T", name, json!({})).await;
        js.consumer("T", name, json!({})).await;
        let messages = js.fetch("T", name, fetched).await;
        js.ack_all(&messages[..acked]).await;
    }
    let list = js.ask("CONSUMER.LIST.T", Value::Null).await;
    let consumers = list["consumers"].as_array().unwrap().iter();
    let mut states: Vec<_> = consumers
        .map(|info| {
            let seq = |field: &str| info[field]["consumer_seq"].as_u64().unwrap();
            (info["name"].as_str().unwrap(), seq("delivered"), seq("ack_floor"))
        })
        .collect();
    states.sort_unstable();
    assert_eq!(states, [("a", 4, 2), ("b", 2, 0), ("c", 8, 6)]);
}

async fn updates(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let made =
        js.stream("TEST", 3, json!({"subjects": ["foo", "bar"], "max_msgs": 10, "discard": "new"}));
    let config = made.await["config"].take();
    js.publish_many("foo", 10).await;
    let full = js.publish_with("foo", &[], "more").await;
    assert_eq!(full["error"]["description"], "maximum messages exceeded");
    let refused =
        js.try_ask("STREAM.UPDATE.TEST", with(config.clone(), json!({"subjects": ["foo..bar"]})));
    assert!(refused.await["error"]["err_code"].is_u64());
    assert_eq!(js.info("TEST").await["config"], config);

    // Another server than the leader takes the request, too, and one answer comes.
    let js = cluster.js(followers_of(&js.info("TEST").await)[0]).await;
    let changed = with(config.clone(), json!({"max_msgs": 20, "subjects": ["bar", "baz"]}));
    let updated = js.ask("STREAM.UPDATE.TEST", changed.clone()).await["config"].take();
    assert_eq!((&updated["max_msgs"], &updated["subjects"]), (&json!(20), &json!(["bar", "baz"])));
    assert_eq!(js.publish("baz", "more").await, 11);
    eventually(ELECTION, async || {
        let asked = js.client.request("foo", "".into()).await;
        asked.is_err_and(|error| error.kind() == async_nats::RequestErrorKind::NoResponders)
    })
    .await;
    let renamed =
        js.try_ask("STREAM.UPDATE.TEST", with(changed.clone(), json!({"name": "TEST22"})));
    assert_eq!(renamed.await["error"]["err_code"], 10056);
    let mirror = with(changed, json!({"subjects": null, "mirror": {"name": "ORDERS"}}));
    assert_eq!(js.try_ask("STREAM.UPDATE.TEST", mirror).await["error"]["err_code"], 10055);
    let state = cluster.same("TEST", 3).await;
    assert_eq!(state["messages"], 11);
}

async fn deletes(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("C22", 2, json!({"subjects": ["foo", "bar", "baz"], "max_msgs": 100})).await;
    js.stream("TEST", 3, json!({"subjects": ["test"]})).await;
    js.consumer("C22", "dlc", json!({})).await;
    assert_eq!(js.ask("CONSUMER.DELETE.C22.dlc", Value::Null).await["success"], true);
    assert_eq!(js.try_ask("CONSUMER.INFO.C22.dlc", Value::Null).await["error"]["err_code"], 10014);
    assert_eq!(js.ask("STREAM.DELETE.C22", Value::Null).await["success"], true);
    assert_eq!(js.try_ask("STREAM.INFO.C22", Value::Null).await["error"]["err_code"], 10059);
    js.publish_many("test", 100).await;
    assert_eq!(js.ask("STREAM.PURGE.TEST", Value::Null).await["purged"], 100);
    let state = cluster.same("TEST", 3).await;
    assert_eq!((&state["messages"], &state["first_seq"]), (&json!(0), &json!(101)));
    js.ask("STREAM.DELETE.TEST", Value::Null).await;
    js.await_answer("INFO", |info| info["streams"] == 0 && info["consumers"] == 0).await;
    eventually(ELECTION, async || {
        cluster.holders("TEST").await.is_empty() && cluster.holders("C22").await.is_empty()
    })
    .await;
}
