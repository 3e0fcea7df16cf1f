//! Requests that overlap each other, or changes that the meta group has not committed yet.

use super::assets::{consumer_request, insist, peers_of, placed, settled};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, cluster_with, number};
use crate::cases::server::jetstream_cluster::js::{Js, consumer, next_json, sequences, stream};
use crate::cases::server::jetstream_cluster::log_folders::count_logs;
use crate::cases::server::jetstream_cluster::raft_traffic::{
    META, consumer_copy, freeze, last_index, thaw,
};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::{PATIENCE, eventually, in_time, patience};
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster pauses => ["TestJetStreamClusterConsumerPauseMetadataRace"],
    cluster creations_that_differ => ["TestJetStreamClusterInvalidR1Config", "TestJetStreamClusterMultiLeaderR3Config"],
    cluster creations_that_agree => ["TestJetStreamClusterParallelCreateRaftGroup", "TestJetStreamClusterParallelCreateRaftGroupHighConcurrency"],
    cluster creations_wait_for_no_timeout => ["TestJetStreamClusterCreateStreamPerf"],
    cluster a_backlog_of_requests => ["TestJetStreamClusterRoutedAPIRecoverPerformance"],
    cluster observers_do_not_take_over => ["TestJetStreamClusterObserverNotElectedMetaLeader"],
    cluster consumers_of_streams_in_flight => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamConfigConsidersInflight", "server/jetstream_cluster_3_test.go::TestJetStreamClusterConsumerAssignmentsOrInflightSeqWithInflightStream"],
    cluster followers_begin_where_the_leader_does => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterConsumerSelectStartingSeqDeferred"],
    not_applicable "server/jetstream_cluster_3_test.go::TestJetStreamClusterMetaLeaderRespectsInflight" => "expects \"offline\" for a proposal that it plants in a Go map with a made-up peer; here an asset is \"not found\" until the cluster has agreed on it (docs/deviations.md, info-during-create)",
}

async fn pauses(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 3})).await;
    let until = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 3600).unwrap();
    join_all((0..32).map(async |_| {
        for _ in 0..50 {
            let answer =
                js.ask("CONSUMER.PAUSE.S.C", json!({"pause_until": until.to_string()})).await;
            assert!(
                answer["paused"] == true && answer["pause_until"] == until.to_string(),
                "{answer}"
            );
        }
    }))
    .await;
    for at in 0..3 {
        eventually(ELECTION, async || {
            let config = consumer_copy(&servers, at, "S", "C").await["config"].take();
            config["pause_until"] == until.to_string()
                && config["metadata"]["_nats.req.level"] == "1"
        })
        .await;
    }
}

async fn creations_that_differ(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let (first, second) = (servers.js(0).await, servers.js(2).await);
    placed(&first, "probe", 3, json!({})).await;
    for (number, sizes) in [[1, 2], [3, 1]].repeat(5).into_iter().enumerate() {
        let name = &format!("S{number}");
        let create = async |js: &Js, replicas: u8| {
            let config = stream(name, replicas, json!({"max_msgs_per_subject": 5}));
            let answer = js.try_ask(&format!("STREAM.CREATE.{name}"), config).await;
            let request = json!({"stream_name": name, "config": consumer("C", json!({}))});
            insist(js, &format!("CONSUMER.CREATE.{name}.C"), request).await;
            js.publish(name, "").await;
            answer["error"]["err_code"].as_u64()
        };
        let replicas = match tokio::join!(create(&first, sizes[0]), create(&second, sizes[1])) {
            (None, Some(10058)) => sizes[0],
            (Some(10058), None) => sizes[1],
            codes => panic!("{name}: {codes:?}"),
        };
        let info = settled(&first, name, replicas.into(), |_| true).await;
        assert_eq!(info["config"]["num_replicas"], replicas);
        assert_eq!(servers.same(name, replicas.into()).await["messages"], 2);
        for at in peers_of(&info) {
            assert_eq!(
                servers.copy(at, name).await["cluster"]["leader"],
                info["cluster"]["leader"]
            );
        }
        for size in [1, replicas] {
            first.consumer(name, "scaled", json!({"num_replicas": size})).await;
            settled(&first, &format!("{name}.scaled"), size.into(), |_| true).await;
        }
    }
}

async fn creations_that_agree(cx: Cx) {
    let servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    for _ in 0..3 {
        // The old members are still stopping when the requests come.
        js.ask("STREAM.DELETE.S", Value::Null).await;
        let answers =
            join_all((0..25).map(|_| js.soon("STREAM.CREATE.S", stream("S", 3, json!({}))))).await;
        placed(&js, "S", 3, json!({})).await;
        let group = settled(&js, "S", 3, |_| true).await["cluster"]["raft_group"].take();
        for answer in answers.into_iter().flatten().filter(|answer| answer["error"].is_null()) {
            assert_eq!(answer["cluster"]["raft_group"], group, "{answer}");
        }
        assert_eq!(js.publish("S", "").await, 1);
        assert_eq!(servers.same("S", 3).await["messages"], 1);
        for at in 0..3 {
            eventually(PATIENCE, async || {
                servers.server(at).json("/jsz").await["ha_assets"] == 2
                    && count_logs(&servers, at) == 2
            })
            .await;
        }
    }
}

async fn creations_wait_for_no_timeout(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "probe", 3, json!({})).await;
    let mut times = Vec::new();
    for number in 0..10 {
        let start = Instant::now();
        js.stream(&format!("S{number}"), 3, json!({})).await;
        times.push(start.elapsed());
    }
    // Upstream wants 150 ms, and skips its test on a busy machine. An election timeout takes four seconds.
    times.sort();
    in_time!(times[5] < patience(Duration::from_secs(2)), "{times:?}");
}

async fn a_backlog_of_requests(cx: Cx) {
    // One less than the queue holds.
    const COUNT: usize = 9_999;
    let servers = cluster(&cx, 3).await;
    let leader = servers.leader().await;
    let at = servers.others(leader)[0];
    let js = servers.js(at).await;
    assert_eq!(js.try_ask("CONSUMER.INFO.no.such", Value::Null).await["error"]["err_code"], 10059);
    let mut answers = js.subscribe("answers").await;
    freeze(&servers, &[leader]).await;
    for _ in 0..COUNT {
        js.client
            .publish_with_reply("$JS.API.CONSUMER.INFO.no.such", "answers", "".into())
            .await
            .unwrap();
    }
    js.client.flush().await.unwrap();
    thaw(&servers, &[leader]);
    for _ in 0..COUNT {
        assert_eq!(next_json(&mut answers).await["error"]["err_code"], 10059);
    }
}

/// Lame duck mode makes a server an observer, perhaps just as the leader hands over to it.
async fn observers_do_not_take_over(cx: Cx) {
    let slow = "lame_duck_duration: 30s\nlame_duck_grace_period: 20s";
    let mut servers = cluster_with(&cx, 5, "", slow).await;
    for delay in [0, 5, 20] {
        let leader = servers.ready().await;
        let (ducks, rest) = ([leader, servers.others(leader)[0]], &servers.others(leader)[1..]);
        // A client keeps a server from ending at once.
        let _guests = join_all(ducks.map(|at| servers.server(at).raw_connected())).await;
        for at in ducks {
            servers.server(at).signal(Signal::USR2);
            tokio::time::sleep(Duration::from_millis(delay)).await;
        }
        eventually(ELECTION, async || {
            number(&servers.meta(rest[0]).await["leader"]).is_some_and(|at| rest.contains(&at))
        })
        .await;
        insist(&servers.js(rest[0]).await, "STREAM.NAMES", Value::Null).await;
        ducks.into_iter().for_each(|at| servers.kill(at));
        servers.start_all().await;
    }
}

async fn consumers_of_streams_in_flight(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let leader = servers.leader().await;
    let js = servers.js(leader).await;
    let limit = |max: u64| json!({"consumer_limits": {"max_ack_pending": max}});
    placed(&js, "UPDATED", 3, limit(10)).await;
    js.stream("DELETED", 3, json!({})).await;
    let create =
        |on: &str, more: Value| json!({"stream_name": on, "config": consumer("first", more)});
    assert_eq!(consumer_request(&js, "NEW.first", json!({})).await, 10059);
    assert_eq!(consumer_request(&js, "UPDATED.first", json!({"max_ack_pending": 20})).await, 10121);
    servers.others(leader).into_iter().for_each(|at| servers.kill(at));
    // Each is accepted, and waits for a quorum.
    for (subject, request) in [
        ("STREAM.CREATE.NEW", stream("NEW", 3, json!({"max_consumers": 1})).to_string()),
        ("CONSUMER.CREATE.NEW.first", create("NEW", json!({})).to_string()),
        ("STREAM.UPDATE.UPDATED", stream("UPDATED", 3, limit(20)).to_string()),
        (
            "CONSUMER.CREATE.UPDATED.first",
            create("UPDATED", json!({"max_ack_pending": 20})).to_string(),
        ),
        ("STREAM.DELETE.DELETED", String::new()),
    ] {
        let before = last_index(&servers, leader, META).await;
        js.client
            .publish_with_reply(format!("$JS.API.{subject}"), "later", request.into())
            .await
            .unwrap();
        eventually(PATIENCE, async || last_index(&servers, leader, META).await > before).await;
    }
    assert_eq!(consumer_request(&js, "NEW.second", json!({})).await, 10026);
    assert_eq!(consumer_request(&js, "DELETED.first", json!({})).await, 10059);
    // The leader has the longest log, and this server cannot win without it.
    let (proposed, follower) = (last_index(&servers, leader, META).await, (leader + 1) % 3);
    servers.start(follower).await;
    eventually(ELECTION, async || last_index(&servers, follower, META).await >= proposed).await;
    js.await_answer("STREAM.NAMES", |names| names["streams"] == json!(["NEW", "UPDATED"])).await;
    servers.start_all().await;
    for asset in ["NEW.first", "UPDATED.first"] {
        settled(&js, asset, 3, |_| true).await;
    }
}

async fn followers_begin_where_the_leader_does(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    hand_lead(&js, "S", 0).await;
    js.publish("S", "").await;
    servers.same("S", 3).await;
    js.consumer("S", "all", json!({})).await;
    // This server opens the second consumer when the stream has more messages than at its creation.
    servers.stop(2).await;
    js.consumer("S", "new", json!({"deliver_policy": "new"})).await;
    js.publish_many("S", 3).await;
    servers.start(2).await;
    for (name, first) in [("all", 1), ("new", 2)] {
        js.consumer_leader("S", name).await;
        for at in 0..3 {
            eventually(ELECTION, async || {
                let delivered = consumer_copy(&servers, at, "S", name).await["delivered"].take();
                delivered["consumer_seq"] == 0 && delivered["stream_seq"] == first - 1
            })
            .await;
        }
        hand_lead(&js, &format!("S.{name}"), 2).await;
        assert_eq!(sequences(&js.fetch("S", name, 1).await), [first]);
    }
}
