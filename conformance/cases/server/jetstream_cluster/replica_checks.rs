//! What the leader of a stream checks before it proposes a message.

use super::cluster::{ELECTION, cluster};
use super::js::{Js, SECOND, next_json, with};
use super::kinds::alone;
use super::replica_batches::send_atomic;
use super::replicas::{extent, hand_lead, replicas_hold, stored_copy, stream_led_by_first};
use crate::Cx;
use crate::kit::eventually;
use async_nats::HeaderMap;
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster full_subjects_and_rollups => ["TestJetStreamClusterDiscardNewPerSubjectRejectsWithoutCLFSBump", "TestJetStreamClusterRollupWithDiscardNewPerSubject", "TestJetStreamClusterInterestStreamMsgWithNoInterestStillAppliesRollup"],
    cluster transformed_subjects => ["TestJetStreamClusterSubjectTransformDoesntCycle", "TestJetStreamClusterSubjectTransformWithExpectedSubjectSequenceHeader"],
    cluster headers => ["TestJetStreamClusterRemoveStatusHeaderOnStreamInbound", "server/jetstream_cluster_2_test.go::TestJetStreamClusterLargeHeaders", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMsgIdDuplicateBug"],
    cluster messages_in_flight_count => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterMsgCounterRunningTotalConsistency", "server/jetstream_cluster_4_test.go::TestJetStreamClusterWorkQueueStreamDiscardNewDesync"],
    cluster markers_and_times_to_live => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterSubjectDeleteMarkersMinimumTTL", "server/jetstream_cluster_4_test.go::TestJetStreamClusterSubjectDeleteMarkersMinimumTTLExceptionMaxMsgsPer", "server/jetstream_cluster_4_test.go::TestJetStreamClusterSDMTTLAndMaxMsgsPer"],
}

const KINDS: [(u8, &str); 4] = [(1, "file"), (1, "memory"), (3, "file"), (3, "memory")];
const CREATES: &[(&str, &str)] = &[("Nats-Expected-Last-Subject-Sequence", "0")];

async fn full_subjects_and_rollups(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (replicas, storage) in KINDS {
        let create = async |name: &str, more: Value| {
            let config = json!({"subjects": [format!("{name}.*")], "storage": storage, "allow_rollup_hdrs": true});
            js.stream(name, replicas, with(config, more)).await;
            ["a", "b"].map(|key| format!("{name}.{key}"))
        };
        let agreed = async |name: &str| extent(&cluster.same(name, replicas.into()).await);
        let name = &format!("{storage}{replicas}");
        let [a, b] = &create(
            name,
            json!({"discard": "new", "discard_new_per_subject": true, "max_msgs_per_subject": 1}),
        )
        .await;
        js.publish(a, "").await;
        let refused = js.publish_with(a, &[], "").await;
        assert_eq!(refused["error"]["description"], "maximum messages per subject exceeded");
        js.ask(&format!("STREAM.MSG.DELETE.{name}"), json!({"seq": 1})).await;
        assert_eq!([js.publish(a, "").await, js.publish(b, "").await], [2, 3]);
        for (what, wanted) in [("sub", [2, 3, 4]), ("ALL", [1, 5, 5])] {
            assert_eq!(js.publish_with(a, &[("Nats-Rollup", what)], what).await["seq"], wanted[2]);
            assert_eq!(agreed(name).await, wanted);
            assert_eq!(stored_copy(&js, name, wanted[2]).await.unwrap().payload, what);
        }

        let name = &format!("interest-{name}");
        let [a, b] = &create(name, json!({"retention": "interest"})).await;
        js.consumer(name, "C", json!({"filter_subject": a})).await;
        js.publish(a, "").await;
        assert_eq!(js.publish_with(b, &[("Nats-Rollup", "all")], "").await["seq"], 2);
        let state = js.holds(name, 0).await["state"].take();
        assert_eq!(extent(&state), [0, 3, 2]);
        if replicas == 3 {
            replicas_hold(&cluster, name, [0, 3, 2]).await;
        }
    }
}

/// Sends a message alone, as a fast batch and as an atomic batch. Returns the answers.
async fn send_each_way(js: &Js, subject: &str, headers: &[(&str, &str)]) -> [Value; 3] {
    let reply = format!("{}.id.0.fail.1.2.$FI", js.client.new_inbox());
    let (mut answers, mut map) = (js.subscribe(&reply).await, HeaderMap::new());
    headers.iter().for_each(|&(name, value)| map.insert(name, value));
    let plain = js.publish_with(subject, headers, "").await;
    js.client
        .publish_with_reply_and_headers(subject.to_owned(), reply, map, "".into())
        .await
        .unwrap();
    [plain, next_json(&mut answers).await, send_atomic(js, subject, ("id", 1, true), headers).await]
}

async fn transformed_subjects(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 3)] {
        let [once, from, to] = &["once", "from", "to"].map(|name| format!("{name}{replicas}"));
        let config = |src: &str, dest: &str| json!({"subject_transform": {"src": src, "dest": dest}, "allow_atomic": true, "allow_batched": true});
        js.stream(once, replicas, config(">", "stored.>")).await;
        js.stream(to, replicas, with(config(from, to), json!({"subjects": [from, to]}))).await;
        for (name, subject, stored) in [(once, once, &format!("stored.{once}")), (to, from, to)] {
            for (seq, answer) in (1..).zip(send_each_way(&js, subject, &[]).await) {
                assert_eq!(answer["seq"], seq);
                assert_eq!(stored_copy(&js, name, seq).await.unwrap().subject, *stored);
            }
        }
        for subject in [to, from] {
            for answer in send_each_way(&js, subject, CREATES).await {
                assert_eq!(answer["error"]["description"], "wrong last sequence: 3");
            }
        }
    }
}

async fn headers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let mut raw = cluster.server(0).raw().await;
    raw.connect(json!({"verbose": false, "headers": true})).await;
    for replicas in 1..=3 {
        let name = &format!("R{replicas}");
        js.stream(name, replicas, json!({})).await;
        for (id, seq, duplicate) in [("1", 1, None), ("1", 1, Some(true)), ("2", 2, None)] {
            let answer = js.publish_with(name, &[("Nats-Msg-Id", id)], "").await;
            assert_eq!((&answer["seq"], answer["duplicate"].as_bool()), (&json!(seq), duplicate));
        }
        let answer = js.publish_with(name, &[("Large", &"x".repeat(80_000))], "").await;
        assert_eq!(answer["error"]["err_code"], 10097);
        // This looks like a request of flow control.
        raw.send(format!("HPUB {name} reply 21 21\r\nNATS/1.0 100 Text\r\n\r\n\r\n")).await;
        js.holds(name, 3).await;
        assert_eq!(stored_copy(&js, name, 3).await.unwrap().headers, "");
    }
}

async fn messages_in_flight_count(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let burst = async |subject: &str, headers: &[(&str, &str)], payload: &str| {
        let mut answers =
            join_all((0..100).map(|_| js.publish_with(subject, headers, payload))).await;
        answers.retain(|answer| answer["error"].is_null());
        answers
    };
    stream_led_by_first(&js, "SUM", json!({"allow_msg_counter": true})).await;
    for answer in burst("SUM", &[("Nats-Incr", "1")], "").await {
        assert_eq!(answer["val"], answer["seq"].to_string());
    }
    assert_eq!(js.publish_with("SUM", &[("Nats-Incr", "1")], "").await["val"], "101");
    js.stream("TOTAL", 3, json!({"allow_msg_counter": true, "sources": [{"name": "SUM"}]})).await;
    js.holds("TOTAL", 101).await;
    let last = stored_copy(&js, "TOTAL", 101).await.unwrap();
    assert!(
        last.payload.contains("\"101\"") && last.headers.contains("Nats-Incr: 1\r"),
        "{last:?}"
    );

    stream_led_by_first(&js, "KEY", json!({"subject_transform": {"src": "KEY", "dest": "other"}}))
        .await;
    assert_eq!(burst("KEY", CREATES, "").await.len(), 1);

    for (name, limit) in [("M", json!({"max_msgs": 10})), ("B", json!({"max_bytes": 10_500}))] {
        stream_led_by_first(
            &js,
            name,
            with(json!({"retention": "workqueue", "discard": "new"}), limit),
        )
        .await;
        js.consumer(name, "C", json!({})).await;
        let mut last = 0;
        for _ in 0..3 {
            let taken = burst(name, &[], &"x".repeat(1000)).await.len() as u64;
            assert!((1..=10).contains(&taken), "{taken}");
            replicas_hold(&cluster, name, [taken, last + 1, last + taken]).await;
            js.ack_all(&js.fetch(name, "C", taken as usize).await).await;
            last += taken;
            replicas_hold(&cluster, name, [0, last + 1, last]).await;
        }
    }
}

/// Waits until all messages before `seq` have expired, and a single marker stands for them.
async fn marked_at(js: &Js, name: &str, seq: u64) {
    eventually(ELECTION, async || {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        extent(&js.info(name).await["state"]) == [1, seq, seq]
    })
    .await;
    let marker = stored_copy(js, name, seq).await.unwrap();
    assert!(marker.subject == name && marker.headers.contains("Nats-Marker-Reason: MaxAge"));
}

async fn markers_and_times_to_live(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    // The limit per subject, the marker's seconds, the stored time to live, messages at a time.
    let stories = [(-1, 3, "3", 1), (1, 3600, "1s", 1), (3, 3, "3", 6)];
    let mut streams = Vec::new();
    for (replicas, storage) in KINDS {
        for (most, seconds, ttl, count) in stories {
            let name = format!("{storage}{replicas}_{most}");
            let config = json!({"storage": storage, "allow_msg_ttl": true, "max_msgs_per_subject": most, "subject_delete_marker_ttl": seconds * SECOND});
            js.stream(&name, replicas, config).await;
            streams.push((name, ttl, count));
        }
    }
    join_all(streams.iter().map(async |(name, ttl, count)| {
        for marker in [count + 1, 2 * count + 2] {
            for n in 0..*count {
                // The messages that the limit leaves expire one by one at first, then together.
                if n > 0 && (n < 4 || marker == *count + 1) {
                    tokio::time::sleep(std::time::Duration::from_millis(400)).await;
                }
                js.publish_with(name, &[("Nats-TTL", "1s")], "").await;
            }
            if let Some(stored) = stored_copy(&js, name, marker - 1).await {
                assert!(stored.headers.contains(&format!("Nats-TTL: {ttl}\r")), "{stored:?}");
            }
            marked_at(&js, name, marker).await;
        }
    }))
    .await;
    // The next leader marks what expires under it.
    hand_lead(&js, "file3_1", 0).await;
    js.publish_with("file3_1", &[("Nats-TTL", "1s")], "").await;
    hand_lead(&js, "file3_1", 1).await;
    marked_at(&js, "file3_1", 6).await;
}
