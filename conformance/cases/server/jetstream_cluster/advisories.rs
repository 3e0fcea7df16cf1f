//! What a cluster tells of its streams and consumers, and what it does not tell again.

use super::cluster::{ELECTION, cluster};
use super::js::{next, next_json, sequences, stream, take};
use super::kinds::alone;
use super::snapshots::{backup, send_archive};
use crate::Cx;
use crate::cases::sites::settle;
use crate::kit::timed_out;
use futures_util::StreamExt;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster of_changes => ["TestJetStreamClusterStreamAdvisories": "making, changing and deleting a stream, and its leader", "TestJetStreamClusterR1ConsumerAdvisory": "consumers with one copy are told of, too", "server/jetstream_cluster_1_test.go::TestJetStreamClusterCreateResponseAdvisoriesHaveSubject": "each request to the API, with its subject"],
    cluster none_for_restarts => ["TestJetStreamClusterNoRestartAdvisories"],
    cluster pauses => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseAdvisories": "each pause and its end are told once, but not a new leader", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseViaEndpoint": "nothing is delivered until the pause ends", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseResumeViaEndpoint": "INFO tells of the pause until it is taken back", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseTimerFollowsLeader": "a pause ends in time under another leader", "server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerPauseHeartbeats": "a paused consumer sends its heartbeats"],
    cluster the_system_account_gets_copies => [],
    cluster of_backups => ["TestJetStreamClusterStreamAdvisories"],
}

async fn of_changes(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for replicas in [1, 3] {
        let name = format!("S{replicas}");
        let mut streams = js.subscribe(&format!("$JS.EVENT.ADVISORY.STREAM.*.{name}")).await;
        let mut consumers = js.subscribe(&format!("$JS.EVENT.ADVISORY.CONSUMER.*.{name}.*")).await;
        let mut requests = js.subscribe("$JS.EVENT.ADVISORY.API").await;
        js.stream(&name, replicas, json!({})).await;
        js.ask(&format!("STREAM.UPDATE.{name}"), stream(&name, replicas, json!({"max_msgs": 9})))
            .await;
        js.consumer(&name, "one", json!({"num_replicas": 1})).await;
        js.consumer(&name, "same", json!({})).await;
        for consumer in ["one", "same"] {
            js.ask(&format!("CONSUMER.DELETE.{name}.{consumer}"), Value::Null).await;
        }
        js.ask(&format!("STREAM.PURGE.{name}"), Value::Null).await;
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        // They come from several servers, in any order.
        let elected = usize::from(replicas > 1);
        let kinds = async |sub: &mut async_nats::Subscriber, count: usize| {
            let messages = take(sub, count).await;
            let kind = |subject: &str| subject.split('.').nth(4).unwrap().to_owned();
            messages.iter().map(|message| kind(&message.subject)).collect::<BTreeSet<_>>()
        };
        let mut expected = BTreeSet::from(["CREATED", "UPDATED", "DELETED"].map(str::to_owned));
        if replicas > 1 {
            expected.insert("LEADER_ELECTED".to_owned());
        }
        assert_eq!(kinds(&mut streams, 3 + elected).await, expected);
        expected.remove("UPDATED");
        assert_eq!(kinds(&mut consumers, 4 + elected).await, expected);
        let mut subjects = BTreeSet::new();
        for _ in 0..8 {
            let audit = next_json(&mut requests).await;
            assert_eq!(audit["type"], "io.nats.jetstream.advisory.v1.api_audit");
            subjects.insert(audit["subject"].as_str().unwrap().replace(&name, "S"));
        }
        let asked = [
            "STREAM.CREATE.S",
            "STREAM.UPDATE.S",
            "CONSUMER.DURABLE.CREATE.S.one",
            "CONSUMER.DURABLE.CREATE.S.same",
            "CONSUMER.DELETE.S.one",
            "CONSUMER.DELETE.S.same",
            "STREAM.PURGE.S",
            "STREAM.DELETE.S",
        ];
        assert_eq!(subjects, BTreeSet::from(asked.map(|subject| format!("$JS.API.{subject}"))));
    }
}

async fn none_for_restarts(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    // Streams of one replica go to each server in turn.
    for n in 0..3 {
        let name = format!("ONE-{n}");
        js.stream(&name, 1, json!({})).await;
        js.publish_many(&name, 100).await;
    }
    for n in 0..10 {
        js.consumer("TEST", &format!("dlc-{n}"), json!({})).await;
    }
    js.publish_many("TEST", 100).await;
    let messages = js.fetch("TEST", "dlc-2", 5).await;
    js.ack_all(&messages).await;
    cluster.same("TEST", 3).await;
    let stays = js.consumer_leader("TEST", "dlc-2").await;
    let js = cluster.js(stays).await;
    let mut sub = js.subscribe("$JS.EVENT.ADVISORY.>").await;
    for at in cluster.others(stays) {
        cluster.stop(at).await;
        cluster.start(at).await;
        cluster.ready().await;
        cluster.healthy(at).await;
        cluster.same("TEST", 3).await;
    }
    // New leaders are news; what was made before is not.
    js.client.publish("$JS.EVENT.ADVISORY.end", "".into()).await.unwrap();
    while let Some(message) = sub.next().await {
        if message.subject.as_str().ends_with(".end") {
            break;
        }
        let news = [".LEADER_ELECTED.", ".QUORUM_LOST."];
        assert!(news.iter().any(|kind| message.subject.contains(kind)), "{message:?}");
    }
}

async fn pauses(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.CONSUMER.PAUSE.<stream>.<consumer>");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo"]})).await;
    js.consumer("TEST", "c", json!({})).await;
    let mut told = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.TEST.c").await;
    let pause = async |seconds: i64| {
        let until = Timestamp::now() + SignedDuration::from_secs(seconds);
        let answer =
            js.ask("CONSUMER.PAUSE.TEST.c", json!({"pause_until": until.to_string()})).await;
        assert_eq!(answer["paused"], true, "{answer}");
        until
    };
    let mut tells = async |paused: bool, until: Timestamp| {
        let advisory = next_json(&mut told).await;
        assert_eq!((&advisory["consumer"], &advisory["paused"]), (&json!("c"), &json!(paused)));
        assert_eq!(advisory["pause_until"].as_str().unwrap().parse::<Timestamp>().unwrap(), until);
    };
    js.publish_many("foo", 10).await;
    let until = pause(3).await;
    tells(true, until).await;
    let early = js.pull("TEST", "c", json!({"batch": 10, "expires": 1_000_000_000})).await;
    assert!(early.is_empty());
    // The end comes in time, whoever leads by then.
    let old = js.consumer_leader("TEST", "c").await;
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.c", Value::Null).await;
    js.consumer_leader_without("TEST", "c", old).await;
    js.fetch("TEST", "c", 10).await;
    assert!(Timestamp::now() >= until);
    tells(false, until).await;
    let until = pause(3600).await;
    tells(true, until).await;
    let info = js.consumer_info("TEST", "c").await;
    assert_eq!(info["paused"], true);
    assert!(info["pause_remaining"].as_u64().unwrap() > 3_500_000_000_000);
    let resumed = js.ask("CONSUMER.PAUSE.TEST.c", Value::Null).await;
    assert_eq!(resumed["paused"], Value::from(false));
    let end = next_json(&mut told).await;
    assert_eq!(end["paused"], Value::from(false));
    js.await_answer("CONSUMER.INFO.TEST.c", |info| info["paused"].is_null()).await;

    let mut beats = js.subscribe("beats").await;
    let until = Timestamp::now() + SignedDuration::from_hours(1);
    let config = json!({
        "deliver_subject": "beats", "idle_heartbeat": 100_000_000, "pause_until": until.to_string(),
    });
    js.consumer("TEST", "push", config).await;
    for message in take(&mut beats, 10).await {
        assert_eq!(message.description.as_deref(), Some("Idle Heartbeat"));
    }
    let more = tokio::time::timeout(Duration::from_millis(50), told.next()).await;
    assert!(more.is_err(), "{more:?}");

    // A push consumer that is made with a pause tells of both its ends, and delivers nothing in between.
    let mut pushed = js.subscribe("late").await;
    let mut told = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.TEST.late").await;
    let until = Timestamp::now() + SignedDuration::from_secs(3);
    let config = json!({"deliver_subject": "late", "pause_until": until.to_string()});
    js.consumer("TEST", "late", config).await;
    assert_eq!(sequences(&take(&mut pushed, 1).await), [1]);
    assert!(Timestamp::now() >= until);
    assert_eq!(sequences(&take(&mut pushed, 9).await), Vec::from_iter(2..=10));
    for paused in [true, false] {
        assert_eq!(next_json(&mut told).await["paused"], paused);
    }
}

async fn the_system_account_gets_copies(cx: Cx) {
    crate::exercises!(
        "events",
        "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST.<stream>",
        "$JS.EVENT.ADVISORY.CONSUMER.LEADER_ELECTED.<stream>.<consumer>",
        "$JS.EVENT.ADVISORY.CONSUMER.QUORUM_LOST.<stream>.<consumer>"
    );
    let mut cluster = cluster(&cx, 3).await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let mut copies = sys.subscribe("$JS.EVENT.ADVISORY.*.*.>").await;
    settle(&[0, 1, 2].map(|at| cluster.server(at)), "sys").await;
    let mut expect = async |kinds: &[&str]| {
        let mut missing = kinds.to_vec();
        while !missing.is_empty() {
            let copy = tokio::time::timeout(ELECTION, copies.next()).await;
            let copy = copy.unwrap_or_else(|_| timed_out(format_args!("no {missing:?}"))).unwrap();
            let advisory: Value = serde_json::from_slice(&copy.payload).unwrap();
            assert_eq!((&advisory["account"], &advisory["stream"]), (&json!("$G"), &json!("S")));
            missing.retain(|kind| !copy.subject.as_str().contains(*kind));
        }
    };
    js.stream("S", 3, json!({"allow_atomic": true})).await;
    js.consumer("S", "C", json!({})).await;
    expect(&["STREAM.LEADER_ELECTED", "CONSUMER.LEADER_ELECTED"]).await;
    js.publish_at_last("S", "").await;
    let mut publisher = cluster.server(0).raw().await;
    publisher.connect(json!({"verbose": false, "headers": true})).await;
    for sequence in [1, 3] {
        let block =
            format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {sequence}\r\n\r\n");
        publisher.send(format!("HPUB S {0} {0}\r\n{block}\r\n", block.len())).await;
    }
    expect(&["STREAM.BATCH_ABANDONED"]).await;
    cluster.kill(1);
    cluster.kill(2);
    expect(&["STREAM.QUORUM_LOST", "CONSUMER.QUORUM_LOST"]).await;
}

async fn of_backups(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    let member = cluster.js(0).await;
    for (js, replicas) in [(&single, 1), (&member, 1), (&member, 3)] {
        let name = &format!("S{replicas}");
        let mut sub = js.subscribe(&format!("$JS.EVENT.ADVISORY.STREAM.*.{name}")).await;
        // Those of one step come from several servers, in any order.
        let mut are_next = async |kinds: &[&str]| {
            let mut due = kinds.to_vec();
            due.retain(|kind| replicas > 1 || *kind != "LEADER_ELECTED");
            while !due.is_empty() {
                let subject = next(&mut sub).await.subject.to_string();
                let at = due.iter().position(|kind| subject.split('.').nth(4) == Some(*kind));
                due.remove(at.unwrap_or_else(|| panic!("{subject} instead of {due:?}")));
            }
        };
        js.stream(name, replicas, json!({})).await;
        are_next(&["CREATED", "LEADER_ELECTED"]).await;
        js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, replicas, json!({"max_msgs": 9})))
            .await;
        are_next(&["UPDATED"]).await;
        let backup = backup(js, name).await;
        are_next(&["SNAPSHOT_CREATE", "SNAPSHOT_COMPLETE"]).await;
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        are_next(&["DELETED"]).await;
        send_archive(js, name, &backup, json!({})).await;
        are_next(&["RESTORE_CREATE", "CREATED", "LEADER_ELECTED", "RESTORE_COMPLETE"]).await;
    }
}
