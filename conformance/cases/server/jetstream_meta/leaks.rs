//! What streams and consumers leave behind: no subscription, connection, queue, group or file.

use super::assets::{emptied, in_site, placed};
use super::sites::{ACCOUNTS, Sites, formed, login};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::cluster_with;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{SECOND, next_json, take};
use crate::cases::server::jetstream_cluster::log_folders::count_logs;
use crate::kit::{eventually, in_time, patience};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster pull_requests => ["TestJetStreamClusterPullConsumerLeakedSubs"],
    cluster mirrors_and_sources => ["TestJetStreamClusterMirrorAndSourceSubLeaks"],
    cluster short_lived_consumers => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterConsumerLeak"],
    cluster streams_are_no_connections => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterConnectionCount"],
}

/// The number of subscriptions of all servers, in all accounts.
async fn subscriptions(servers: &Cluster) -> u64 {
    let mut all = 0;
    for at in servers.running() {
        all += servers.server(at).varz().await["subscriptions"].as_u64().unwrap();
    }
    all
}

/// [`subscriptions`], once that number has stopped changing.
async fn steady_subscriptions(servers: &Cluster) -> u64 {
    let mut last = (0, Instant::now());
    eventually(ELECTION, async || {
        let now = subscriptions(servers).await;
        if now != last.0 {
            last = (now, Instant::now());
        }
        last.1.elapsed() > Duration::from_millis(500)
    })
    .await;
    last.0
}

async fn subscriptions_fall_to(servers: &Cluster, most: u64) {
    let end = Instant::now() + patience(ELECTION);
    eventually(2 * ELECTION, async || {
        let now = subscriptions(servers).await;
        in_time!(Instant::now() < end, "{now} subscriptions, not {most}");
        now <= most
    })
    .await;
}

async fn pull_requests(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 1, json!({"retention": "interest"})).await;
    js.consumer("S", "c", json!({})).await;
    let js = servers.js(servers.others(js.stream_leader("S").await)[0]).await;
    js.publish_many("S", 100).await;
    js.holds("S", 100).await;
    let before = steady_subscriptions(&servers).await;
    for _ in 0..10 {
        // The server ends each inbox after its last message, as clients ask it to.
        let inbox = js.client.new_inbox();
        let mut batch = js.client.subscribe(inbox.clone()).await.unwrap();
        batch.unsubscribe_after(10).await.unwrap();
        let request = json!({"batch": 10, "expires": 60 * SECOND}).to_string();
        let subject = "$JS.API.CONSUMER.MSG.NEXT.S.c";
        js.client.publish_with_reply(subject, inbox, request.into()).await.unwrap();
        js.ack_all(&take(&mut batch, 10).await).await;
    }
    js.holds("S", 0).await;
    subscriptions_fall_to(&servers, before).await;
}

async fn mirrors_and_sources(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "probe", 3, json!({})).await;
    js.ask("STREAM.DELETE.probe", Value::Null).await;
    let before = steady_subscriptions(&servers).await;
    let origins: Vec<_> = (0..10).map(|n| format!("O{n}")).collect();
    for origin in &origins {
        js.stream(origin, 1, json!({})).await;
        js.publish(origin, "").await;
    }
    let sources = Value::from_iter(origins.iter().map(|name| json!({"name": name})));
    js.stream("ALL", 2, json!({"sources": sources})).await;
    js.stream("COPY", 2, json!({"mirror": {"name": "ALL"}})).await;
    js.holds("COPY", 10).await;
    assert!(subscriptions(&servers).await > before + 60);
    for name in ["COPY", "ALL"].into_iter().chain(origins.iter().map(String::as_str)) {
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    // A server subscribes to the replies of its account's imports at its first request, and each
    // server knows that subscription.
    subscriptions_fall_to(&servers, before + 9).await;
    for at in 0..3 {
        emptied(servers.server(at)).await;
    }
}

async fn short_lived_consumers(cx: Cx) {
    let servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(servers.follower().await).await;
    placed(&js, "S", 3, json!({"subjects": ["s.>"], "retention": "interest"})).await;
    let come_and_go = async |numbers: std::ops::Range<usize>| {
        let one = async |n: usize| {
            let config = json!({"deliver_subject": "out", "filter_subject": "s.other"});
            js.consumer("S", &format!("c{n}"), config).await;
            js.ask(&format!("CONSUMER.DELETE.S.c{n}"), Value::Null).await;
        };
        stream::iter(numbers).for_each_concurrent(8, one).await;
        for at in 0..3 {
            let entries = |dir: &str| {
                std::fs::read_dir(servers.store(at).join(dir)).into_iter().flatten().count()
            };
            eventually(ELECTION, async || {
                let jsz = servers.server(at).json("/jsz").await;
                (jsz["consumers"] == 0 && jsz["ha_assets"] == 2)
                    && (count_logs(&servers, at), entries("$G/streams/S/obs")) == (2, 0)
            })
            .await;
        }
    };
    // A queue that stays registered keeps its consumer or group in memory.
    let queues = async || {
        let mut all = 0;
        for at in 0..3 {
            all += servers.server(at).json("/ipqueuesz?all=1").await.as_object().unwrap().len();
        }
        all
    };
    let memory = async || {
        let mut all = 0;
        for at in 0..3 {
            all += servers.server(at).varz().await["mem"].as_u64().unwrap();
        }
        all
    };
    come_and_go(0..50).await;
    let before = (steady_subscriptions(&servers).await, queues().await, memory().await);
    come_and_go(50..350).await;
    subscriptions_fall_to(&servers, before.0).await;
    eventually(ELECTION, async || queues().await <= before.1).await;
    let after = memory().await;
    assert!(after < before.2 + (48 << 20), "{} bytes, then {after}", before.2);
}

async fn streams_are_no_connections(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("A", 2, "", "", ACCOUNTS);
    sites.site("B", 2, "", "", ACCOUNTS);
    sites.join_by_gateways();
    let servers = sites.launched(&cx).await;
    formed(&servers, 0..4).await;
    let js = login(servers.server(0), "a").await;
    placed(&js, "X", 2, in_site("A")).await;
    placed(&js, "Y", 2, in_site("B")).await;
    let sources = json!({"sources": [{"name": "X"}, {"name": "Y"}], "placement": {"cluster": "A"}});
    placed(&js, "BOTH", 2, sources).await;
    placed(&js, "COPY", 2, json!({"mirror": {"name": "X"}, "placement": {"cluster": "B"}})).await;
    js.publish("X", "").await;
    js.publish("Y", "").await;
    js.holds("BOTH", 2).await;
    js.holds("COPY", 1).await;

    // Only servers with connections of the account answer.
    let sys = login(servers.server(2), "sys").await;
    let mut answers = sys.subscribe("answers").await;
    let ask = async || {
        let subject = "$SYS.REQ.ACCOUNT.A.CONNS";
        sys.client.publish_with_reply(subject, "answers", "".into()).await.unwrap();
    };
    ask().await;
    let answer = next_json(&mut answers).await;
    assert_eq!((&answer["server"]["name"], &answer["conns"]), (&json!("S-0"), &json!(1)));
    drop(js);
    for at in 0..4 {
        eventually(ELECTION, async || {
            let statz = servers.server(at).json("/accstatz?unused=1").await;
            let mut accounts = statz["account_statz"].as_array().unwrap().iter();
            accounts.any(|one| one["acc"] == "A" && one["conns"] == 0 && one["total_conns"] == 0)
        })
        .await;
    }
    ask().await;
    let late = tokio::time::timeout(Duration::from_millis(500), answers.next()).await;
    assert!(late.is_err(), "{late:?}");
}
