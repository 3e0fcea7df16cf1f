//! Which servers get a stream.

use super::cluster::{ELECTION, cluster, cluster_with};
use super::js::{followers_of, leader_of, named, stream};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster by_tags => ["server/jetstream_cluster_4_test.go::TestJetStreamStreamTagPlacement", "TestJetStreamClusterPeerExclusionTag", "TestJetStreamClusterUnsetEmptyPlacement"],
    cluster by_room => ["TestJetStreamClusterMaxBytesForStream": "a stream larger than any server is refused", "TestJetStreamClusterStreamLimitWithAccountDefaults": "so is one that does not fit beside others", "server/jetstream_cluster_2_test.go::TestJetStreamClusterBalancedPlacement": "streams go where there is room until there is none", "TestJetStreamClusterPersistModeAsync": "messages written later are for one copy only"],
    cluster evenly => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterStreamPlacementDistribution", "server/jetstream_cluster_2_test.go::TestJetStreamClusterR1StreamPlacementNoReservation"],
    cluster while_servers_are_gone => ["TestJetStreamClusterCreateR3StreamWithOfflineNodes": "a stream is made without one of its servers, which gets it later", "TestJetStreamClusterCreateEphemeralConsumerWithOfflineNodes": "consumers go to servers that run", "TestJetStreamClusterOfflineR1StreamDenyUpdate": "a stream whose only server is gone is offline, and not changed", "TestJetStreamClusterOfflineR1ConsumerDenyUpdate": "the same for a consumer"],
    cluster by_reloaded_tags => [],
}

async fn by_tags(cx: Cx) {
    let tags = "server_tags: ['server:{name}', 'all', 'only-{name}']";
    let mut cluster = cluster_with(&cx, 3, "max_file_store: 1GB", tags).await;
    let js = cluster.js(0).await;
    let placed = |tags: &[&str]| json!({"placement": {"tags": tags}});
    let refused = async |replicas: u8, config: Value| {
        let answer = js.try_ask("STREAM.CREATE.T", stream("T", replicas, config)).await;
        assert_eq!(answer["error"]["err_code"], 10005);
        answer["error"]["description"].as_str().unwrap().to_owned()
    };
    let none = "no suitable peers for placement";
    assert_eq!(refused(1, placed(&["nope"])).await, format!("{none}, tags not matched ['nope']"));
    assert_eq!(
        refused(3, placed(&["!server:S-1"])).await,
        format!("{none}, tags excluded ['server:S-1']")
    );
    assert_eq!(refused(1, json!({"placement": {"cluster": "other"}})).await, none);
    for at in 0..3 {
        let tag = format!("server:S-{at}");
        let made = js.stream(&format!("on-{at}"), 1, placed(&[&tag, "all"])).await;
        assert_eq!(leader_of(&made), at);
        let excluded = format!("!{tag}");
        let made = js.stream(&format!("not-{at}"), 2, placed(&[&excluded])).await;
        let mut members = followers_of(&made);
        members.push(leader_of(&made));
        assert!(!members.contains(&at), "{made}");
    }
    let empty = js.stream("E", 1, json!({"placement": {}})).await;
    assert_eq!(empty["config"]["placement"], Value::Null);
    for (placement, kept) in
        [(json!({"cluster": "C"}), json!({"cluster": "C"})), (json!({}), Value::Null)]
    {
        let updated =
            js.ask("STREAM.UPDATE.E", stream("E", 1, json!({"placement": placement}))).await;
        assert_eq!(updated["config"]["placement"], kept);
    }
    js.stream("full", 3, json!({})).await;
    let stuck = js.try_ask("STREAM.UPDATE.full", stream("full", 3, placed(&["!server:S-1"]))).await;
    assert_eq!(stuck["error"]["description"], format!("{none}, tags excluded ['server:S-1']"));

    // A stream moves away from a server that its tags exclude.
    let made = js.stream("moves", 2, json!({})).await;
    let leader = leader_of(&made);
    let excluded = format!("!server:S-{leader}");
    js.ask("STREAM.UPDATE.moves", stream("moves", 2, placed(&[&excluded]))).await;
    js.await_answer("STREAM.INFO.moves", |info| {
        let followers = followers_of(info);
        followers.len() == 1
            && !followers.contains(&leader)
            && info["cluster"]["leader"] != named(leader)
    })
    .await;

    // `!jetstream` keeps streams from a server until a reload takes it away.
    cluster.configure(1, "'only-S-1'", "'!jetstream'");
    cluster.reload(1).await;
    eventually(ELECTION, async || {
        let answer = js.try_ask("STREAM.CREATE.X", stream("X", 3, json!({}))).await;
        if answer["error"].is_null() {
            js.ask("STREAM.DELETE.X", Value::Null).await;
            return false;
        }
        assert_eq!(answer["error"]["description"], format!("{none}, exclude tag set"));
        true
    })
    .await;
    js.stream("grows", 2, json!({})).await;
    let grow = async || js.try_ask("STREAM.UPDATE.grows", stream("grows", 3, json!({}))).await;
    assert_eq!(grow().await["error"]["description"], format!("{none}, exclude tag set"));
    cluster.configure(1, "'!jetstream'", "'only-S-1'");
    cluster.reload(1).await;
    eventually(ELECTION, async || {
        js.try_ask("STREAM.CREATE.X", stream("X", 3, json!({}))).await["error"].is_null()
    })
    .await;
    assert_eq!(grow().await["config"]["num_replicas"], 3);
}

async fn by_room(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "max_memory_store: 2MB, max_file_store: 8MB", "").await;
    let js = cluster.js(0).await;
    let limits = js.ask("INFO", Value::Null).await["limits"].take();
    assert_eq!((&limits["max_storage"], &limits["max_memory"]), (&json!(-1), &json!(-1)));
    let make = async |name: &str, replicas: u8, megabytes: u64| {
        let config = stream(name, replicas, json!({"max_bytes": megabytes << 20}));
        let answer = js.try_ask(&format!("STREAM.CREATE.{name}"), config).await;
        answer["error"]["description"].as_str().unwrap_or("made").to_owned()
    };
    let full = "no suitable peers for placement, insufficient storage";
    assert_eq!(make("huge", 2, 15).await, full);
    // Two copies of 4 MB each, three times: all that three servers have.
    for name in ["a", "b", "c"] {
        assert_eq!(make(name, 2, 4).await, "made");
    }
    // Servers tell each other now and then how much room is left.
    eventually(ELECTION, async || {
        let answer = make("d", 2, 4).await;
        if answer == "made" {
            js.ask("STREAM.DELETE.d", Value::Null).await;
        }
        answer == full
    })
    .await;
    js.ask("STREAM.DELETE.a", Value::Null).await;
    eventually(ELECTION, async || make("d", 2, 4).await == "made").await;
    let later = stream("later", 3, json!({"persist_mode": "async"}));
    let refused = js.try_ask("STREAM.CREATE.later", later).await["error"]["description"].take();
    assert_eq!(refused, "async persist mode is not supported on replicated streams");
}

async fn evenly(cx: Cx) {
    let cluster = cluster(&cx, 5).await;
    let js = cluster.js(0).await;
    for n in 0..10 {
        js.stream(&format!("TEST-{n}"), 3, json!({})).await;
    }
    for at in 0..5 {
        eventually(ELECTION, async || cluster.server(at).json("/jsz").await["streams"] == 6).await;
    }
    let mut homes = [0; 5];
    for n in 0..30 {
        homes[leader_of(&js.stream(&format!("one-{n}"), 1, json!({})).await)] += 1;
    }
    assert!(homes.iter().all(|&streams| streams <= 18), "{homes:?}");
}

async fn while_servers_are_gone(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let meta = cluster.leader().await;
    let js = cluster.js(meta).await;
    let [gone, second] = cluster.others(meta)[..] else { panic!("three servers") };
    // A stream and a consumer with their only copy on the server that goes.
    let mut only = None;
    for n in 0..20 {
        let name = format!("one-{n}");
        if leader_of(&js.stream(&name, 1, json!({})).await) == gone {
            only = Some(name);
            break;
        }
    }
    let only = only.expect("streams go to all servers");
    js.stream("FOO", 3, json!({})).await;
    let mut alone = None;
    for n in 0..30 {
        let name = format!("c-{n}");
        if leader_of(&js.consumer("FOO", &name, json!({"num_replicas": 1})).await) == gone {
            alone = Some(name);
            break;
        }
    }
    let alone = alone.expect("consumers go to all servers");
    cluster.stop(gone).await;
    js.stream_leader_without("FOO", gone).await;
    let code = async |subject: &str, request: Value| {
        js.try_ask(subject, request).await["error"]["err_code"].as_u64()
    };
    assert_eq!(code(&format!("STREAM.INFO.{only}"), Value::Null).await, Some(10118));
    assert_eq!(
        code(&format!("STREAM.UPDATE.{only}"), stream(&only, 3, json!({}))).await,
        Some(10118)
    );
    assert_eq!(code(&format!("CONSUMER.INFO.FOO.{alone}"), Value::Null).await, Some(10119));
    let config = super::js::consumer(&alone, json!({"num_replicas": 3}));
    let request = json!({"stream_name": "FOO", "config": config});
    assert_eq!(code(&format!("CONSUMER.DURABLE.CREATE.FOO.{alone}"), request).await, Some(10119));
    js.stream("BAR", 3, json!({})).await;
    for name in ["FOO", "BAR"] {
        js.publish_many(name, 10).await;
    }
    for _ in 0..10 {
        let config = json!({"ack_policy": "explicit"});
        let made =
            js.ask("CONSUMER.CREATE.FOO", json!({"stream_name": "FOO", "config": config})).await;
        assert_ne!(leader_of(&made), gone);
    }
    cluster.stop(second).await;
    let refused = js.try_ask("STREAM.CREATE.BAZ", stream("BAZ", 3, json!({}))).await;
    assert_eq!(refused["error"]["description"], "no suitable peers for placement, peer offline");
    cluster.start_all().await;
    cluster.ready().await;
    for name in ["FOO", "BAR"] {
        assert_eq!(cluster.same(name, 3).await["messages"], 10);
    }
    js.stream_leader(&only).await;
    js.consumer_leader("FOO", &alone).await;
}

async fn by_reloaded_tags(cx: Cx) {
    crate::exercises!("config_keys", "top|server_tags");
    let mut cluster = cluster_with(&cx, 3, "max_file_store: 1GB", "server_tags: [tag0]").await;
    let follower = (cluster.ready().await + 1) % 3;
    let js = cluster.js(0).await;
    // Regular statistics are frequent after a start; six rounds would outlast that.
    for round in 0..6 {
        let tag = format!("tag{}", round + 1);
        cluster.configure(follower, &format!("[tag{round}]"), &format!("[{tag}]"));
        cluster.reload(follower).await;
        // A stream would cause statistics of its own, so ask for one that is too large.
        let config =
            stream("T", 1, json!({"placement": {"tags": [tag]}, "max_bytes": 2_u64 << 30}));
        eventually(PATIENCE / 2, async || {
            let answer = js.try_ask("STREAM.CREATE.T", config.clone()).await;
            answer["error"].to_string().contains("insufficient storage,")
        })
        .await;
    }
}
