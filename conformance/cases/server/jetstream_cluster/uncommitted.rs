//! Messages and acknowledgements that a leader has taken and cannot commit yet, or ever.

use super::cluster::{Cluster, ELECTION, SYS, cluster, cluster_with};
use super::js::{Js, SECOND, next_json};
use super::raft_traffic::{freeze, last_index, member, thaw};
use super::replicas::{
    extent, hand_lead, raft_group, read_replica, replicas_hold, stream_led_by_first,
};
use crate::Cx;
use crate::kit::{PATIENCE, eventually, never};
use async_nats::HeaderMap;
use futures_util::future::join_all;
use serde_json::json;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster the_id_of_a_lost_message => ["TestJetStreamClusterPubAckSequenceDupeResetAfterLeaderChange"],
    cluster proposals_amid_step_downs => ["TestJetStreamClusterStreamLeaderChangeDedupeCleanupRace", "server/jetstream_cluster_3_test.go::TestJetStreamClusterProposeFailureDoesNotDriftClseq"],
    cluster gaps_of_a_mirror_amid_step_downs => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterMirrorSkipMsgsPropagatesProposeFailure"],
    cluster expected_sequences => ["TestJetStreamClusterExpectedPerSubjectConsistency"],
    cluster a_leader_is_elected_again => ["TestJetStreamClusterConsistencyAfterLeaderChange"],
    cluster only_an_ack_removes_a_job => ["TestJetStreamClusterStreamAckMsgR1SignalsRemovedMsg", "TestJetStreamClusterStreamAckMsgR3SignalsRemovedMsg"],
    cluster refusals_by_the_account => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterLimitsBasedStreamFileStoreDesync"],
}

fn header_map(headers: &[(&str, &str)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    for &(name, value) in headers {
        map.insert(name, value);
    }
    map
}

/// Publishes without waiting. The answer goes to `reply`.
async fn send(js: &Js, subject: &str, reply: &str, headers: &[(&str, &str)], payload: &str) {
    let (subject, reply, payload) = (subject.to_owned(), reply.to_owned(), payload.to_owned());
    let sent = js.client.publish_with_reply_and_headers(
        subject,
        reply,
        header_map(headers),
        payload.into(),
    );
    sent.await.unwrap();
}

/// Publishes through server 0, and waits until the message is in that server's log.
async fn log_one(cluster: &Cluster, js: &Js, group: &str, headers: &[(&str, &str)], payload: &str) {
    let before = last_index(cluster, 0, group).await;
    send(js, "S", "first", headers, payload).await;
    eventually(PATIENCE, async || last_index(cluster, 0, group).await > before).await;
}

async fn the_id_of_a_lost_message(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    let (stored, lost) = ([("Nats-Msg-Id", "stored")], [("Nats-Msg-Id", "lost")]);
    assert_eq!(js.publish_with("S", &stored, "").await["seq"], 1);
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    cluster.kill(1);
    cluster.kill(2);
    log_one(&cluster, &js, &group, &lost, "").await;
    // The leader keeps its memory while the others elect another one.
    freeze(&cluster, &[0]).await;
    cluster.start_all().await;
    assert_eq!(cluster.js(1).await.publish_at_last("S", "other").await, 2);
    thaw(&cluster, &[0]);
    cluster.ready().await;
    replicas_hold(&cluster, "S", [2, 1, 2]).await;
    hand_lead(&js, "S", 0).await;
    assert_eq!(js.publish_with("S", &lost, "").await, json!({"stream": "S", "seq": 3}));
    let again = js.publish_with("S", &stored, "").await;
    assert_eq!(again, json!({"stream": "S", "seq": 1, "duplicate": true}));
}

/// Runs `step` again and again, while the lead of a stream goes twice around the cluster.
async fn amid_step_downs(js: &Js, stream: &str, mut step: impl AsyncFnMut()) {
    let is_done = Cell::new(false);
    let steps = async {
        while !is_done.get() {
            step().await;
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
    };
    let step_downs = async {
        for at in [1, 2, 0, 1, 2, 0] {
            hand_lead(js, stream, at).await;
        }
        is_done.set(true);
    };
    tokio::join!(steps, step_downs);
}

async fn proposals_amid_step_downs(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"allow_atomic": true, "duplicate_window": 600 * SECOND});
    let group = raft_group(&stream_led_by_first(&js, "S", config).await);
    let mut count = 0_u64;
    amid_step_downs(&js, "S", async || {
        count += 1;
        let id = count.to_string();
        let batch =
            [("Nats-Batch-Id", &*id), ("Nats-Batch-Sequence", "1"), ("Nats-Batch-Commit", "1")];
        let batch = if count.is_multiple_of(2) { &batch[..] } else { &[] };
        send(&js, "S", "nobody", &[batch, &[("Nats-Msg-Id", &*id)]].concat(), &id).await;
    })
    .await;
    js.publish_at_last("S", "0").await;
    // No id is left behind by a proposal that failed, and none has used up a sequence.
    for ids in Vec::from_iter((1..=count).map(|id| id.to_string())).chunks(100) {
        let again =
            ids.iter().map(async |id| js.publish_with("S", &[("Nats-Msg-Id", id)], id).await);
        for answer in join_all(again).await {
            assert!(answer["error"].is_null() && answer["seq"] != 0, "{answer}");
        }
    }
    replicas_hold(&cluster, "S", [count + 1, 1, count + 1]).await;
    let stored = read_replica(&js, "S", 0).await;
    let numbers = BTreeSet::from_iter(stored.iter().map(|one| one.payload.parse::<u64>().unwrap()));
    assert!(numbers.into_iter().eq(0..=count));
    for at in 0..3 {
        assert!(!member(&cluster, at, &group).await.is_null());
        assert!(!cluster.server(at).log().contains("Resetting stream"));
    }
}

async fn gaps_of_a_mirror_amid_step_downs(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("O", 3, json!({"subjects": ["O.*"]})).await;
    stream_led_by_first(&js, "M", json!({"mirror": {"name": "O", "filter_subject": "O.kept"}}))
        .await;
    let mut kept = Vec::new();
    let mut round = async || {
        js.publish_many("O.skipped", 3).await;
        kept.push(js.publish("O.kept", "").await);
    };
    round().await;
    js.holds("M", 1).await;
    amid_step_downs(&js, "M", &mut round).await;
    round().await;
    replicas_hold(&cluster, "M", [kept.len() as u64, kept[0], kept[kept.len() - 1]]).await;
    for at in [0, 1] {
        assert_eq!(
            Vec::from_iter(read_replica(&js, "M", at).await.iter().map(|one| one.seq)),
            kept
        );
    }
}

async fn expected_sequences(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    let (mut first, mut second) = (js.subscribe("first").await, js.subscribe("second").await);
    // The message in flight has an expectation of its own, or none.
    for (last, has_header) in [(0_u64, true), (1, false)] {
        let text = last.to_string();
        let expects = [("Nats-Expected-Last-Subject-Sequence", &*text)];
        freeze(&cluster, &[1, 2]).await;
        log_one(&cluster, &js, &group, if has_header { &expects } else { &[] }, "").await;
        let before = cluster.server(0).varz().await["in_msgs"].as_u64();
        send(&js, "S", "second", &expects, "").await;
        eventually(PATIENCE, async || cluster.server(0).varz().await["in_msgs"].as_u64() > before)
            .await;
        thaw(&cluster, &[1, 2]);
        assert_eq!(next_json(&mut first).await["seq"], last + 1);
        // Refused at once, or when the first one is stored (docs/deviations.md, replica-in-flight).
        let refused = next_json(&mut second).await;
        assert!(matches!(refused["error"]["err_code"].as_u64(), Some(10164 | 10071)), "{refused}");
    }
    let expects = [("Nats-Expected-Last-Subject-Sequence", "2")];
    assert_eq!(js.publish_with("S", &expects, "").await["seq"], 3);
    replicas_hold(&cluster, "S", [3, 1, 3]).await;
}

async fn a_leader_is_elected_again(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", "1").await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    cluster.kill(1);
    cluster.kill(2);
    for number in 2..=12 {
        // A small message may wait outside the log for the commit of the one before.
        log_one(&cluster, &js, &group, &[], &format!("{number:17000}")).await;
    }
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        member(&cluster, 0, &group).await["state"] != "LEADER"
    })
    .await;
    // Only the longest log can win. The first new message must follow what it holds.
    cluster.start(1).await;
    assert_eq!(js.publish_at_last("S", "13").await, 13);
    cluster.start(2).await;
    assert_eq!(js.stream_leader("S").await, 0);
    assert_eq!(js.publish("S", "14").await, 14);
    replicas_hold(&cluster, "S", [14, 1, 14]).await;
    let stored = read_replica(&js, "S", 2).await;
    assert!(stored.iter().map(|one| one.payload.trim().parse::<u64>().unwrap()).eq(1..=14));
}

async fn only_an_ack_removes_a_job(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(1).await;
    for (name, replicas) in [("ONE", 1), ("THREE", 3)] {
        js.stream(name, replicas, json!({"retention": "workqueue"})).await;
        js.consumer(name, "C", json!({})).await;
        js.publish(name, "").await;
        if replicas == 3 {
            hand_lead(&js, name, 0).await;
            hand_lead(&js, "THREE.C", 1).await;
        }
        let job = js.fetch(name, "C", 1).await.remove(0);
        // An acknowledgement of a message that does not exist yet.
        let reply = job.reply.clone().unwrap().to_string();
        let beyond = reply.replace(".C.1.1.1.", ".C.1.100.100.");
        assert_ne!(beyond, reply);
        js.client.publish(beyond, "+ACK".into()).await.unwrap();
        js.answer(&job, "+WPI").await;
        assert_eq!(extent(&cluster.same(name, replicas.into()).await), [1, 1, 1]);
        if replicas == 1 {
            js.ack(&job).await;
        } else {
            // The consumer has its quorum, but the stream's followers wait for their leader.
            freeze(&cluster, &[0]).await;
            js.ack(&job).await;
            never(Duration::from_millis(500), async || {
                let copies = [cluster.copy(1, name).await, cluster.copy(2, name).await];
                copies.iter().any(|copy| copy["state"]["messages"] != 1)
            })
            .await;
            thaw(&cluster, &[0]);
        }
        js.holds(name, 0).await;
        assert_eq!(extent(&cluster.same(name, replicas.into()).await), [0, 2, 1]);
    }
}

async fn refusals_by_the_account(cx: Cx) {
    let accounts = format!(
        "no_auth_user: a\naccounts {{ {SYS}\nA {{ jetstream {{ max_store: 3MB }}, users: [{{ user: a, password: a }}] }} }}"
    );
    let cluster = cluster_with(&cx, 3, "", &accounts).await;
    let (js, reader) = (cluster.js(0).await, cluster.js(1).await);
    let config = json!({"subjects": ["S.*"], "max_age": 600 * SECOND, "max_msgs": 100_000});
    stream_led_by_first(&js, "S", config).await;
    js.consumer("S", "C", json!({})).await;
    let (payload, is_done) = ("A".repeat(1024), Cell::new(false));
    let (mut accepted, mut received) = (BTreeSet::new(), BTreeSet::new());
    let publishing = async {
        let (mut sent, mut refused) = (0, 0);
        while refused < 5000 {
            let subjects = Vec::from_iter((sent..sent + 50).map(|number| format!("S.{number}")));
            let answers =
                join_all(subjects.iter().map(|to| js.publish_with(to, &[], &payload))).await;
            for (subject, answer) in subjects.into_iter().zip(answers) {
                match answer["error"]["err_code"].as_u64() {
                    None => drop(accepted.insert(subject)),
                    Some(10002) => refused += 1,
                    Some(_) => panic!("{answer}"),
                }
            }
            sent += 50;
        }
        is_done.set(true);
    };
    let consuming = async {
        while !is_done.get() || reader.consumer_info("S", "C").await["num_pending"] != 0 {
            let some = reader.pull("S", "C", json!({"batch": 100, "expires": SECOND / 5})).await;
            reader.ack_all(&some).await;
            received.extend(some.iter().map(|message| message.subject.to_string()));
        }
    };
    tokio::join!(publishing, consuming);
    assert!(
        accepted.len() > 500 && received == accepted,
        "{} of {}",
        received.len(),
        accepted.len()
    );
    let count = accepted.len() as u64;
    assert_eq!(reader.consumer_info("S", "C").await["delivered"]["consumer_seq"], count);
    for at in [1, 2, 0] {
        assert_eq!(extent(&hand_lead(&js, "S", at).await["state"]), [count, 1, count]);
    }
    assert_eq!(js.consumer("S", "late", json!({})).await["num_pending"], count);
}
