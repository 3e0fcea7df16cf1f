//! Many streams, consumers, subjects and log entries.

use super::load::{drain, fill, for_many};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, stream};
use crate::cases::server::jetstream_cluster::replicas::{raft_group, raft_state, replicas_hold};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;

crate::cases! {
    "server/norace_1_test.go",
    cluster pages_of_streams => ["TestNoRaceJetStreamClusterStreamNamesAndInfosMoreThanAPILimit"],
    cluster pages_of_consumers => ["TestNoRaceJetStreamClusterConsumerListPaging"],
    cluster coming_and_going_under_health_checks => ["server/norace_2_test.go::TestNoRaceJetStreamClusterBadRestartsWithHealthzPolling", "TestNoRaceJetStreamClusterLargeActiveOnReplica"],
    cluster many_subjects => ["TestNoRaceJetStreamClusterConsumerInfoSpeed", "server/norace_2_test.go::TestNoRaceJetStreamAPIDispatchQueuePending"],
    cluster purges => ["TestNoRaceJetStreamClusterExtendedStreamPurge"],
    cluster logs_are_compacted => ["TestNoRaceJetStreamClusterEnsureWALCompact", "TestNoRaceJetStreamClusterMemoryStreamConsumerRaftGrowth", "TestNoRaceJetStreamKeyValueCompaction"],
    cluster scaling_up => ["TestNoRaceJetStreamClusterDirectAccessAllPeersSubs", "server/norace_2_test.go::TestNoRaceJetStreamClusterStreamCatchupLargeInteriorDeletes"],
}

/// A few more than fit on a page of names.
const ASSETS: usize = 1030;

/// Reads all pages of a list, which must be full and name each asset once.
async fn check_pages(js: &Js, subject: &str, field: &str, limit: usize) {
    let mut names = BTreeSet::new();
    for offset in (0..ASSETS).step_by(limit) {
        let page = js.ask(subject, json!({"offset": offset})).await;
        assert_eq!([&page["total"], &page["limit"]], [ASSETS, limit], "{subject}");
        let items = page[field].as_array().unwrap();
        assert_eq!(items.len(), limit.min(ASSETS - offset), "{subject}");
        names.extend(
            items.iter().map(|item| item.pointer("/config/name").unwrap_or(item).to_string()),
        );
    }
    assert_eq!(names.len(), ASSETS, "{subject}");
}

async fn pages_of_streams(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.follower().await).await;
    for_many(ASSETS, async |n| {
        _ = js.stream(&format!("S{n}"), 1, json!({"storage": "memory"})).await
    })
    .await;
    check_pages(&js, "STREAM.NAMES", "streams", 1024).await;
    check_pages(&js, "STREAM.LIST", "streams", 256).await;
}

async fn pages_of_consumers(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.follower().await).await;
    js.stream("S", 3, json!({"max_consumers": ASSETS})).await;
    for_many(ASSETS, async |n| {
        let name = format!("c{n}");
        js.consumer("S", &name, json!({"name": name, "num_replicas": 1, "mem_storage": true}))
            .await;
    })
    .await;
    check_pages(&js, "CONSUMER.NAMES.S", "consumers", 1024).await;
    check_pages(&js, "CONSUMER.LIST.S", "consumers", 256).await;
}

async fn coming_and_going_under_health_checks(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, is_done) = (cluster.js(0).await, Cell::new(false));
    let all_count = async |field: &str, count: u64| {
        for at in 0..3 {
            eventually(ELECTION, async || cluster.server(at).json("/jsz").await[field] == count)
                .await;
        }
    };
    let churn = async {
        for n in 0..4 {
            let info = js.stream(&format!("S{n}"), 3, json!({})).await;
            // A replica that was never heard must not count as silent since 1970.
            let replicas = info["cluster"]["replicas"].as_array().unwrap();
            assert!(replicas.iter().all(|peer| peer["active"].as_u64().unwrap() < 60 * SECOND));
        }
        for n in 0..4 {
            js.consumer("S0", &format!("c{n}"), json!({})).await;
        }
        all_count("streams", 4).await;
        all_count("consumers", 4).await;
        for_many(4, async |n| _ = js.ask(&format!("CONSUMER.DELETE.S0.c{n}"), Value::Null).await)
            .await;
        all_count("consumers", 0).await;
        for_many(4, async |n| _ = js.ask(&format!("STREAM.DELETE.S{n}"), Value::Null).await).await;
        all_count("streams", 0).await;
        is_done.set(true);
    };
    let checks = eventually(ELECTION, async || {
        for_many(3, async |at| _ = cluster.server(at).get("/healthz").await).await;
        is_done.get()
    });
    tokio::join!(churn, checks);
    all_count("ha_assets", 1).await;
}

async fn many_subjects(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.follower().await).await;
    js.stream("S", 3, json!({"subjects": ["s.>"]})).await;
    js.consumer("S", "c", json!({"filter_subject": "s.*.*"})).await;
    fill(&js, 10_000, |n| format!("s.{}.{n}", n % 3)).await;
    replicas_hold(&cluster, "S", [10_000, 1, 10_000]).await;
    for_many(100, async |n| {
        let config =
            json!({"filter_subject": format!("s.*.{n}"), "num_replicas": 1, "mem_storage": true});
        assert_eq!(js.consumer("S", &format!("c{n}"), config).await["num_pending"], 1);
    })
    .await;
    let pending =
        |count: u64| js.await_answer("CONSUMER.INFO.S.c", move |info| info["num_pending"] == count);
    pending(10_000).await;
    js.ack_all(&js.fetch("S", "c", 20).await).await;
    pending(9980).await;
    js.ask("STREAM.PURGE.S", json!({"keep": 3000})).await;
    pending(3000).await;
}

async fn purges(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for name in ["file", "memory"] {
        let (subject, purge) =
            (|last: &str| format!("{name}.{last}"), format!("STREAM.PURGE.{name}"));
        js.stream(
            name,
            2,
            json!({"storage": name, "subjects": [subject("*")], "max_msgs_per_subject": 50}),
        )
        .await;
        js.consumer(name, "c", json!({"filter_subject": subject("2")})).await;
        fill(&js, 400, |n| subject(&(n % 4).to_string())).await;
        assert!(js.try_ask(&purge, json!({"seq": 5, "keep": 5})).await["error"].is_object());
        for (request, left, pending) in [
            (json!({"filter": subject("0")}), 150, 50),
            (json!({"filter": subject("1"), "keep": 1}), 101, 50),
            (json!({"filter": subject("1"), "keep": 1}), 101, 50),
            (json!({"filter": subject("2"), "seq": 301}), 76, 25),
            (json!({"seq": 361}), 21, 10),
            (json!({"keep": 3}), 3, 1),
            (json!({"filter": subject("*")}), 0, 0),
        ] {
            js.ask(&purge, request.clone()).await;
            assert_eq!(cluster.same(name, 2).await["messages"], left, "{name} {request}");
            js.await_answer(&format!("CONSUMER.INFO.{name}.c"), |info| {
                info["num_pending"] == pending
            })
            .await;
        }
    }
}

async fn logs_are_compacted(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    // Publishes until the first entries have left the log of every replica.
    let compacts = async |info: &Value, work: &dyn Fn(u64) -> (String, String), reads: bool| {
        let (group, mut count) = (raft_group(info), 0);
        for at in 0..3 {
            eventually(2 * ELECTION, async || {
                for _ in 0..20 {
                    let (subject, payload) = work(count);
                    count = js.publish(&subject, &payload).await;
                    if reads {
                        js.ack_all(&js.fetch("M", "c", 1).await).await;
                    }
                }
                raft_state(&cluster, at, &group).await["wal"]["first_seq"].as_u64() > Some(50)
            })
            .await;
        }
    };
    let bucket = js.stream("KV", 3, json!({"subjects": ["kv.*"], "max_msgs_per_subject": 1})).await;
    // Upstream compresses entries, so the value is random.
    let value = nats_server::base::Rng::from_seed(1).letters(64 << 10);
    compacts(&bucket, &|n| (format!("kv.{}", n % 16), value.clone()), false).await;
    assert_eq!(cluster.same("KV", 3).await["messages"], 16);
    js.stream("M", 3, json!({"storage": "memory", "max_msgs": 100})).await;
    let consumer = js.consumer("M", "c", json!({})).await;
    compacts(&consumer, &|_| ("M".into(), String::new()), true).await;
    let last = js.publish("M", "").await;
    assert_eq!(drain(&js, "M", "c", 1).await, [last]);
}

async fn scaling_up(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config = json!({"subjects": ["k.*"], "max_msgs_per_subject": 5, "allow_direct": true});
    js.stream("S", 1, config.clone()).await;
    js.publish("k.first", "kept").await;
    // Scattered holes on both sides of a long one.
    fill(&js, 8000, |n| format!("k.{}", if (2000..6000).contains(&n) { 0 } else { n * n % 401 }))
        .await;
    let publish = async {
        for n in 0..200 {
            js.publish_at_last(&format!("k.{n}"), "").await;
        }
    };
    tokio::join!(publish, js.ask("STREAM.UPDATE.S", stream("S", 3, config)));
    let state = cluster.same("S", 3).await;
    assert!(state["first_seq"] == 1 && state["last_seq"].as_u64() > Some(8200), "{state}");
    for at in 0..3 {
        let query = "subs=1&acc=$G&test=$JS.API.DIRECT.GET.S";
        eventually(ELECTION, async || {
            cluster.server(at).subsz(query).await.to_string().contains("_sys_")
        })
        .await;
        let client = cluster.js(at).await.client;
        eventually(PATIENCE, async || {
            let answer = client.request("$JS.API.DIRECT.GET.S.k.first", "".into()).await;
            answer.is_ok_and(|answer| answer.payload == "kept")
        })
        .await;
    }
}
