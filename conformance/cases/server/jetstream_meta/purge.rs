//! Purging an account's streams from all servers.

use super::assets::{insist, placed, settled};
use super::claims::{limits, trusting};
use super::sites::{Sites, login_with};
use crate::Cx;
use crate::cases::jwt::{Account, Operator};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::Js;
use crate::cases::server::jetstream_cluster::log_folders::groups_dir;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster also_from_a_server_that_was_down => ["TestJetStreamClusterAccountPurge"],
    cluster then_the_account_is_used_again => ["TestJetStreamClusterAccountPurge"],
    cluster of_an_account_that_is_gone => ["TestJetStreamClusterAccountPurge"],
}

async fn also_from_a_server_that_was_down(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let (leader, absent) = (servers.leader().await, servers.follower().await);
    let (js, streams) = (servers.js(leader).await, [("ONE", 1), ("THREE", 3)]);
    for (name, replicas) in streams {
        placed(&js, name, replicas, json!({})).await;
        js.consumer(name, "C", json!({})).await;
        js.publish(name, "").await;
    }
    servers.stop(absent).await;
    let answer = servers.sys(leader).await.ask("ACCOUNT.PURGE.$G", Value::Null).await;
    assert_eq!(answer["initiated"], true);
    js.await_answer("STREAM.NAMES", |names| names["total"] == 0).await;
    servers.start(absent).await;
    for at in 0..3 {
        let folder = servers.store(at).join("$G/streams");
        eventually(ELECTION, async || {
            servers.server(at).json("/jsz").await["streams"] == 0
                && streams.iter().all(|(name, _)| !folder.join(name).exists())
        })
        .await;
    }
}

/// A cluster of an operator, its system account, and an account with JetStream.
async fn with_account(cx: &Cx) -> (Cluster, Account, Account) {
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let account =
        operator.account(limits(json!({"disk_storage": -1, "streams": -1, "consumer": -1})));
    let mut sites = Sites::default();
    sites.site("C", 3, "", "", &trusting(&operator, &[&system, &account]));
    let servers = sites.launched(cx).await;
    servers.ready().await;
    (servers, system, account)
}

/// Makes four replicas of streams, and two groups of three members.
async fn populate(js: &Js) {
    for (name, replicas) in [("ONE", 1), ("THREE", 3)] {
        placed(js, name, replicas, json!({})).await;
        js.consumer(name, "same", json!({})).await;
        js.consumer(name, "one", json!({"num_replicas": 1})).await;
        assert_eq!(js.publish(name, "").await, 1);
        js.publish_many(name, 999).await;
    }
}

/// Waits until all servers together have so many folders of groups, the meta group aside, and of streams.
async fn folders_are(servers: &Cluster, [system, account]: [&Account; 2], wanted: [usize; 2]) {
    let count = |dir: &dyn Fn(usize) -> std::path::PathBuf| -> usize {
        let folders = (0..3).flat_map(|at| std::fs::read_dir(dir(at)));
        folders.flatten().flatten().filter(|entry| entry.file_name() != "_meta_").count()
    };
    let groups = |at| groups_dir(servers, at, &system.key().to_string());
    let streams = |at| servers.store(at).join(format!("{}/streams", account.key()));
    eventually(ELECTION, async || [count(&streams), count(&groups)] == [wanted[1], wanted[0]])
        .await;
}

async fn purge(servers: &Cluster, system: &Account, account: &Account) {
    let sys = login_with(servers.server(0), system).await;
    let answer = insist(&sys, &format!("ACCOUNT.PURGE.{}", account.key()), Value::Null).await;
    assert_eq!(answer["initiated"], true);
    folders_are(servers, [system, account], [0, 0]).await;
}

async fn then_the_account_is_used_again(cx: Cx) {
    let (mut servers, system, account) = with_account(&cx).await;
    let js = login_with(servers.server(0), &account).await;
    for _ in 0..2 {
        populate(&js).await;
        folders_are(&servers, [&system, &account], [6, 4]).await;
        settled(&js, "THREE.same", 3, |_| true).await;
        purge(&servers, &system, &account).await;
    }

    // A start removes the folders of accounts that have nothing in them.
    servers.stop_all().await;
    let stores = [0, 1, 2].map(|at| servers.store(at));
    for store in &stores {
        for folder in ["BARE", "EMPTY/streams"] {
            std::fs::create_dir_all(store.join(folder)).unwrap();
        }
    }
    servers.start_all().await;
    servers.ready().await;
    for store in &stores {
        assert!(!store.join("BARE").exists() && !store.join("EMPTY").exists(), "{store:?}");
    }
    folders_are(&servers, [&system, &account], [0, 0]).await;
}

async fn of_an_account_that_is_gone(cx: Cx) {
    let (mut servers, system, account) = with_account(&cx).await;
    populate(&login_with(servers.server(0), &account).await).await;
    folders_are(&servers, [&system, &account], [6, 4]).await;
    servers.stop_all().await;
    for at in 0..3 {
        servers.configure(at, &format!("{}: {}", account.key(), account.jwt), "");
    }
    servers.start_all().await;
    (0..3).for_each(|at| servers.server(at).allow_errors(&account.key()));
    servers.ready().await;
    // Its files stay until the operator says otherwise.
    folders_are(&servers, [&system, &account], [6, 4]).await;
    purge(&servers, &system, &account).await;
    servers.stop_all().await;
    servers.start_all().await;
    (0..3).for_each(|at| servers.server(at).allow_errors(&account.key()));
    servers.ready().await;
    folders_are(&servers, [&system, &account], [0, 0]).await;
}
