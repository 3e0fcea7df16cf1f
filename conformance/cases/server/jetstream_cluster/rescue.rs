//! A cluster that lost most of its servers, and servers that are about to leave.

use super::cluster::{Cluster, ELECTION, cluster, cluster_with};
use super::js::{Js, named, next_json};
use crate::Cx;
use crate::kit::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster two_of_five => ["TestJetStreamClusterMetaRescue"],
    cluster one_of_three => ["TestJetStreamClusterMetaRescueSingleSurvivor"],
    cluster not_without_need => ["TestJetStreamClusterMetaRescueRejectedWithLeader", "TestJetStreamClusterMetaRescueBadRequest"],
    cluster lame_ducks => ["TestJetStreamClusterNoLeadersDuringLameDuck", "TestJetStreamClusterNoR1AssetsDuringLameDuck"],
}

/// Asks all servers to go on with fewer others; returns the answers of `count` of them.
async fn rescue(sys: &Js, request: &str, count: usize) -> Vec<Value> {
    let inbox = sys.client.new_inbox();
    let mut answers = sys.subscribe(&inbox).await;
    let request = request.to_owned().into();
    sys.client.publish_with_reply("$JS.API.META.RESCUE", inbox, request).await.unwrap();
    let mut all = Vec::new();
    while all.len() < count {
        all.push(next_json(&mut answers).await);
    }
    all
}

async fn two_of_five(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.SERVER.META_RESCUE");
    let mut cluster = cluster(&cx, 5).await;
    let leader = cluster.leader().await;
    let survivors = cluster.others(leader)[..2].to_vec();
    let gone: Vec<usize> = (0..5).filter(|at| !survivors.contains(at)).collect();
    for &at in &gone {
        cluster.stop(at).await;
    }
    let leaderless = async |cluster: &Cluster| {
        for &at in &survivors {
            if !cluster.meta(at).await["leader"].is_null() {
                return false;
            }
        }
        true
    };
    eventually(ELECTION, async || leaderless(&cluster).await).await;
    let sys = cluster.sys(survivors[0]).await;
    let mut advisories = sys.subscribe("$JS.EVENT.ADVISORY.SERVER.META_RESCUE").await;
    let answers = rescue(&sys, r#"{"quorum_needed": 2}"#, 2).await;
    let applied: Vec<_> = answers.iter().filter(|answer| answer["error"].is_null()).collect();
    assert!(!applied.is_empty(), "{answers:?}");
    for answer in applied {
        assert_eq!((&answer["prev_quorum"], &answer["new_quorum"]), (&json!(3), &json!(2)));
        let advisory = next_json(&mut advisories).await;
        assert_eq!((&advisory["prev_quorum"], &advisory["new_quorum"]), (&json!(3), &json!(2)));
    }
    let leader = cluster.leader().await;
    let meta = cluster.meta(leader).await;
    assert_eq!((&meta["quorum_needed"], &meta["rescue"]), (&json!(2), &json!(true)), "{meta}");
    for &at in &gone {
        let request = json!({"peer": named(at)});
        eventually(ELECTION, async || sys.poll("SERVER.REMOVE", request.clone()).await.is_some())
            .await;
    }
    eventually(ELECTION, async || {
        let meta = cluster.meta(leader).await;
        meta["cluster_size"] == 2 && meta["quorum_needed"] == 2 && meta["rescue"].is_null()
    })
    .await;
    let js = cluster.js(survivors[1]).await;
    js.stream("NEW", 2, json!({})).await;
    assert_eq!(js.publish("NEW", "x").await, 1);
}

async fn one_of_three(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    eventually(ELECTION, async || cluster.meta(0).await["leader"].is_null()).await;
    let sys = cluster.sys(0).await;
    let answer = rescue(&sys, r#"{"quorum_needed": 1}"#, 1).await.remove(0);
    assert!(answer["prev_quorum"] == 2 && answer["new_quorum"] == 1, "{answer}");
    assert_eq!(cluster.leader().await, 0);
    for gone in [1, 2] {
        let request = json!({"peer": named(gone)});
        eventually(ELECTION, async || sys.poll("SERVER.REMOVE", request.clone()).await.is_some())
            .await;
    }
    let has = async |cluster: &Cluster, size: u64, quorum: u64| {
        let meta = cluster.meta(0).await;
        meta["cluster_size"] == size && meta["quorum_needed"] == quorum && meta["rescue"].is_null()
    };
    eventually(ELECTION, async || has(&cluster, 1, 1).await).await;
    cluster.grow().await;
    cluster.grow().await;
    cluster.ready().await;
    eventually(ELECTION, async || has(&cluster, 3, 2).await).await;
    let (js, config) = (cluster.js(0).await, super::js::stream("NEW", 3, json!({})));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.NEW", config.clone()).await.is_some())
        .await;
    assert_eq!(js.publish("NEW", "x").await, 1);
}

async fn not_without_need(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let sys = cluster.sys(0).await;
    for (request, code, text) in [
        ("", 10003, "bad request"),
        (r#"{"quorum_needed": 4}"#, 10224, "quorum"),
        (r#"{"quorum_needed": 1}"#, 10224, "leader is known"),
    ] {
        let answers = rescue(&sys, request, 3).await;
        let mut servers: Vec<_> =
            answers.iter().map(|answer| answer["server"].to_string()).collect();
        servers.sort();
        assert_eq!(servers, [r#""S-0""#, r#""S-1""#, r#""S-2""#]);
        for answer in answers {
            assert_eq!(answer["error"]["err_code"], code, "{answer}");
            assert!(answer["error"]["description"].as_str().unwrap().contains(text), "{answer}");
        }
    }
}

async fn lame_ducks(cx: Cx) {
    let slow = "lame_duck_duration: 30s\nlame_duck_grace_period: 1s";
    let cluster = cluster_with(&cx, 3, "max_file_store: 1GB", slow).await;
    let js = cluster.js(2).await;
    // Until server 0 leads something.
    let mut count = 0;
    let led = async |at: usize| {
        let jsz = cluster.server(at).json("/jsz?raft=true").await;
        jsz["streams_leader"].as_u64().unwrap_or_default()
    };
    eventually(ELECTION, async || {
        count += 1;
        js.stream(&format!("T-{count}"), 3, json!({})).await;
        led(0).await > 0
    })
    .await;
    // A client that stays keeps it from ending at once.
    let guest = cluster.server(0).raw_connected().await;
    cluster.server(0).signal(Signal::USR2);
    cluster.server(0).log_line("Entering lame duck mode").await;
    for n in 1..=count {
        js.stream_leader_without(&format!("T-{n}"), 0).await;
    }
    eventually(ELECTION, async || {
        let leader = cluster.meta(2).await["leader"].take();
        !leader.is_null() && leader != named(0)
    })
    .await;
    for n in 0..20 {
        let three = js.stream(&format!("N-{n}"), 3, json!({})).await;
        assert_ne!(three["cluster"]["leader"], named(0));
        let one = js.stream(&format!("O-{n}"), 1, json!({})).await;
        assert_ne!(one["cluster"]["leader"], named(0));
    }
    drop(guest);
}
