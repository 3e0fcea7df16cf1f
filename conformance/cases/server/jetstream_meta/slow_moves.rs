//! Moves between clusters that meet other moves, or catch-ups that do not end.

use super::assets::{peers_of, placed, settled, tags, update};
use super::sites::supercluster;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{Js, leader_of, named, next, stream};
use crate::cases::server::jetstream_cluster::meddling::{Entries, list, listen, peer};
use crate::cases::server::jetstream_cluster::raft_traffic::{LogTap, META, member, noise};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, raft_group};
use crate::kit::{eventually, never};
use async_nats::{Message, Subscriber};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster one_target_after_another => ["TestJetStreamSuperClusterCyclingMovesBoundGroupSize"],
    cluster an_old_peer_stays_behind => ["TestJetStreamSuperClusterMovingStreamStaleCatchupPeerDoesNotBlock"],
    cluster the_target_lacks_the_messages => ["TestJetStreamSuperClusterMovingStreamWaitsForStoreCatchup"],
}

/// Asks for `S` in another site. Returns whether that is accepted.
async fn retarget(js: &Js, site: &str) -> bool {
    let (config, mut error) = (stream("S", 5, tags(&[&format!("site:{site}")])), Value::Null);
    let mut tries = 0;
    // Nobody answers while the stream changes its leader.
    eventually(ELECTION, async || {
        tries += 1;
        let Some(mut answer) = js.soon("STREAM.UPDATE.S", config.clone()).await else {
            return false;
        };
        error = answer["error"].take();
        true
    })
    .await;
    assert!(
        error.is_null() || error["description"] == "stream move already in progress",
        "{error}"
    );
    if tries > 1 && !error.is_null() {
        // The move in progress may be the one that an unanswered try began.
        let info = js.await_answer("STREAM.INFO.S", |_| true).await;
        return info["config"]["placement"]["tags"] == config["placement"]["tags"];
    }
    error.is_null()
}

async fn one_target_after_another(cx: Cx) {
    let servers = supercluster(&cx, &[(5, ""); 3]).await;
    let js = servers.js(1).await;
    placed(&js, "S", 5, tags(&["site:A"])).await;
    js.consumer("S", "C", json!({})).await;
    let sys = servers.sys(0).await;
    let (mut all, mut growth) = (Entries::of(&sys, META).await, Entries::of(&sys, META).await);
    let size = |assignment: &Value| list(&assignment["group"]["peers"]).count();
    assert!(retarget(&js, "A").await && retarget(&js, "B").await);
    assert!(!retarget(&js, "C").await);
    growth.assignment(|one| one["consumer"].is_object() && size(one) > 5).await;
    // The way back cancels the move, if that is still under way.
    let mut last = ("B", 1);
    for (number, site) in ["A", "B", "C"].into_iter().enumerate() {
        if retarget(&js, site).await {
            last = (site, number);
        }
    }
    for asset in ["S", "S.C"] {
        assert_eq!(settled(&js, asset, 5, |at| at / 5 == last.1).await["cluster"]["name"], last.0);
    }
    // A group never has more than its origin and one target.
    let assignments = all.assignments_so_far();
    for of_consumer in [false, true] {
        let own = assignments.iter().filter(|one| one["consumer"].is_object() == of_consumer);
        let largest = own.map(size).max().unwrap();
        assert!((6..=10).contains(&largest), "{largest} peers");
    }
}

/// Clusters A and B with stream `S` in A, led by server 0. Its log lacks the messages, and one of them
/// exceeds what a server of A may have under way for catch-ups. Returns the subject that asks for them.
async fn with_a_small_budget(cx: &Cx, messages: usize) -> (Cluster, Js, String) {
    let servers = supercluster(cx, &[(3, "max_outstanding_catchup: 1KB"), (3, "")]).await;
    let (js, mut log) = (servers.js(0).await, LogTap::on(&servers.sys(0).await, META).await);
    placed(&js, "S", 1, tags(&["site:A"])).await;
    for _ in 0..10 {
        js.publish("S", &noise(2000)).await;
    }
    js.publish_many("S", messages - 10).await;
    update(&js, "S", 3, tags(&["site:A"])).await;
    settled(&js, "S", 3, |at| at < 3).await;
    assert_eq!(servers.same("S", 3).await["messages"], messages);
    hand_lead(&js, "S", 0).await;
    let subject = log.assignment("S").await["sync"].as_str().unwrap().to_owned();
    (servers, js, subject)
}

/// Asks for the first ten messages in the name of a server. Returns the first part, unconfirmed, and the rest.
async fn begin_catch_up(sys: &Js, subject: String, at: usize) -> (Message, Subscriber) {
    let request = json!({"peer": peer(at), "first_seq": 1, "last_seq": 10}).to_string();
    let mut parts = listen(sys, "parts").await;
    sys.client.publish_with_reply(subject, "parts", request.into()).await.unwrap();
    (next(&mut parts).await, parts)
}

async fn an_old_peer_stays_behind(cx: Cx) {
    let (servers, js, subject) = with_a_small_budget(&cx, 100).await;
    let sys = servers.sys(0).await;
    let _silent = begin_catch_up(&sys, subject, 2).await;
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let log = servers.server(0).log();
        log.lines().any(|line| line.contains("'$G > S'") && line.contains("stalled"))
    })
    .await;
    let info = js.info("S").await;
    let mut peers = list(&info["cluster"]["replicas"]);
    assert!(peers.any(|peer| peer["name"] == named(2) && peer["current"] == false), "{info}");

    update(&js, "S", 3, tags(&["site:B"])).await;
    let info = settled(&js, "S", 3, |at| at >= 3).await;
    assert!(info["cluster"]["name"] == "B" && info["state"]["messages"] == 100, "{info}");
}

async fn the_target_lacks_the_messages(cx: Cx) {
    let (servers, js, subject) = with_a_small_budget(&cx, 1000).await;
    let (sys, group) = (servers.sys(0).await, raft_group(&js.info("S").await));
    // Another catch-up holds the whole budget.
    let (mut part, mut parts) = begin_catch_up(&sys, subject, 2).await;
    update(&js, "S", 3, tags(&["site:B"])).await;
    let size = async || member(&servers, 0, &group).await["size"].take();
    eventually(ELECTION, async || size().await == 6).await;
    never(Duration::from_secs(2), async || {
        let info = js.info("S").await;
        leader_of(&info) != 0 || peers_of(&info).len() != 6 || size().await != 6
    })
    .await;
    for at in 3..6 {
        assert_ne!(servers.copy(at, "S").await["state"]["messages"], 1000);
    }

    while !part.payload.is_empty() {
        if let Some(reply) = part.reply {
            sys.client.publish(reply, "".into()).await.unwrap();
        }
        part = next(&mut parts).await;
    }
    let info = settled(&js, "S", 3, |at| at >= 3).await;
    assert!(info["cluster"]["name"] == "B" && info["state"]["messages"] == 1000, "{info}");
    assert_eq!(servers.same("S", 3).await["messages"], 1000);
}
