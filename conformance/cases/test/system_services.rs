//! Services of the system account whose answers come from several servers.

use crate::Cx;
use crate::cases::server::accounts::{Asker, enter};
use crate::cases::sites::{self, next_json, subscribed, with_system};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

crate::cases! {
    "test/system_services_test.go",
    cluster subscribers_on_all_servers => ["TestSystemServiceSubscribers", "TestSystemServiceSubscribersWildcards", "TestSystemServiceSubscribersQueueGroups"],
    cluster subscribers_behind_leaf_nodes => ["TestSystemServiceSubscribersLeafNodesWithoutSystem", "TestSystemServiceSubscribersLeafNodesWithSystem"],
    cluster an_account_sees_all_its_servers => [],
    cluster servers_know_of_each_other => [],
    cluster a_lame_duck_makes_room => [],
    cluster leaf_nodes_are_named_like_clients => [],
    cluster with_the_other_implementation => [],
}

const FOO: &str = "FOO { users: [{user: foo, password: foo}]
    imports: [{service: {account: SYS, subject: '$SYS.DEBUG.SUBSCRIBERS'}}] }";

/// Waits for this count; servers learn a little later where an account has connections.
async fn counts(asker: &mut Asker, query: &str, count: usize) {
    println!("{query}: expecting {count}");
    eventually(PATIENCE, async || {
        asker.ask("$SYS.DEBUG.SUBSCRIBERS", query).await.payload == count.to_string()
    })
    .await;
}

/// Two clients at each server: number `n` subscribes to `bar.<n>`, and in a group to `bar.all`.
async fn subscribers(servers: &[Server; 3]) -> Vec<Raw> {
    let mut clients = Vec::new();
    for n in 0..6 {
        let subjects = [&format!("bar.{n}"), "bar.all workers"];
        clients.push(subscribed(enter(&servers[n % 3], "foo").await, &subjects).await);
    }
    clients
}

async fn subscribers_on_all_servers(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.NSUBS", "$SYS._INBOX.<server hash>.<token>");
    let servers = sites::start([&cx; 3], FOO, &["foo"]).await;
    let mut asker = Asker::new(&servers[0], "foo").await;
    counts(&mut asker, "bar.1", 0).await;
    let _clients = subscribers(&servers).await;
    let more = ["bar.*", "bar.all idle", "bar.4 idle"];
    let _more = subscribed(enter(&servers[2], "foo").await, &more).await;
    for (query, count) in [
        ("bar.1", 2),
        ("bar.all", 8),
        ("bar.*", 15),
        ("bar.>", 15),
        ("_INBOX.*.*", 1),
        (">", 16),
        ("bar.all workers", 6),
        ("bar.4 idle", 1),
        ("bar.> idle", 2),
        ("*.all workers", 6),
    ] {
        counts(&mut asker, query, count).await;
    }
}

/// A leaf node that shares the system account reports its subscribers, which its hub counts, too.
async fn subscribers_behind_leaf_nodes(cx: Cx) {
    let servers = sites::start([&cx; 3], FOO, &["foo"]).await;
    let mut asker = Asker::new(&servers[0], "foo").await;
    let _clients = subscribers(&servers).await;
    let accounts = with_system("FOO { users: [{user: foo, password: foo}] }");
    for (users, steps) in [(&["foo"][..], &[(2, 7), (2, 8)][..]), (&["sys", "foo"], &[(3, 8)])] {
        let leaf = sites::leaf(&cx, users[0], &servers[2], users, &accounts).await;
        counts(&mut asker, "bar.*", 12).await;
        let mut behind = Vec::new();
        for (plain, members) in steps {
            behind.push(subscribed(enter(&leaf, "foo").await, &["bar.3", "bar.all workers"]).await);
            counts(&mut asker, "bar.3", *plain).await;
            counts(&mut asker, "bar.all workers", *members).await;
        }
    }
}

/// Each server answers once with the account's connections, and only one with the user.
async fn sees_all(servers: &[Server; 3], asker: &mut Asker) {
    for subject in ["ACCOUNT.PING.CONNZ", "SERVER.PING.CONNZ", "ACCOUNT.PING.STATZ"] {
        asker.send(&format!("$SYS.REQ.{subject}"), r#"{"auth":true,"acc":"SYS"}"#).await;
        let mut by_server = BTreeMap::new();
        for _ in servers {
            let answer = next_json(&mut asker.raw).await;
            let data = &answer["data"];
            let accounts: Vec<&Value> = match data["connections"].as_array() {
                Some(all) => all.iter().map(|one| &one["account"]).collect(),
                None => vec![&data["account_statz"][0]["acc"]],
            };
            let only_own = !accounts.is_empty() && accounts.iter().all(|name| *name == "FOO");
            by_server.insert(answer["server"]["name"].as_str().unwrap().to_owned(), only_own);
        }
        assert_eq!(json!(by_server), json!({"A1": true, "A2": true, "B1": true}), "{subject}");
    }
    knows_itself(asker, "foo").await;
}

async fn knows_itself(asker: &mut Asker, user: &str) {
    asker.send("$SYS.REQ.USER.INFO", "").await;
    assert_eq!(next_json(&mut asker.raw).await["data"]["user"], user);
    asker.raw.expect_nothing(Duration::from_millis(150)).await;
}

async fn an_account_sees_all_its_servers(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.USER.<acc>.INFO");
    let servers = sites::start([&cx; 3], FOO, &["foo"]).await;
    let (mut asker, mut sys) =
        (Asker::new(&servers[0], "foo").await, Asker::new(&servers[0], "sys").await);
    // These draw the requests to their servers, which must not answer a second time.
    let mut watchers = Vec::new();
    for server in &servers {
        watchers.push(subscribed(enter(server, "foo").await, &["$SYS.REQ.>"]).await);
    }
    sites::settle(&servers.each_ref(), "foo").await;
    sees_all(&servers, &mut asker).await;
    knows_itself(&mut sys, "sys").await;
}

async fn servers_know_of_each_other(cx: Cx) {
    crate::exercises!("gap_areas", "10.8");
    crate::exercises!(
        "events",
        "$SYS.REQ.SERVER.<id>.STATSZ",
        "$SYS.ACCOUNT.<acc>.LEAFNODE.CONNECT"
    );
    let mut servers = sites::start([&cx; 3], FOO, &["foo"]).await;
    let mut sys = Asker::new(&servers[0], "sys").await;
    let statsz =
        format!("$SYS.REQ.SERVER.{}.STATSZ", sys.raw.last_info()["server_id"].as_str().unwrap());
    let mut active = async |count: usize| {
        eventually(PATIENCE, async || {
            sys.send(&statsz, "").await;
            next_json(&mut sys.raw).await["statsz"]["active_servers"] == count
        })
        .await;
    };
    active(3).await;

    let subjects = ["$SYS.ACCOUNT.*.LEAFNODE.CONNECT"];
    let mut events = subscribed(enter(&servers[0], "sys").await, &subjects).await;
    sites::settle(&servers.each_ref(), "sys").await;
    let _leaf = sites::leaf(&cx, "leaf", &servers[2], &["foo"], &with_system(FOO)).await;
    let event = next_json(&mut events).await;
    assert_eq!((&event["server"]["name"], &event["acc"]), (&json!("B1"), &json!("FOO")));

    servers[2].stop().await;
    active(2).await;
}

/// Its clients may connect elsewhere before they leave it, although their account is at its limit.
async fn a_lame_duck_makes_room(cx: Cx) {
    crate::exercises!("gap_areas", "10.8");
    let accounts = FOO.replace("imports:", "limits: {max_connections: 2}, imports:");
    let [a1, _a2, b1] = sites::start([&cx; 3], &accounts, &[]).await;
    a1.allow_errors("maximum account active connections exceeded");
    let mut asker = Asker::new(&a1, "foo").await;
    let mut leaving = subscribed(enter(&b1, "foo").await, &["bar"]).await;
    counts(&mut asker, "bar", 1).await;
    let has_room = async || {
        let mut c = a1.raw().await;
        c.connect(json!({"verbose": true, "user": "foo", "pass": "foo"})).await;
        c.read_line().await == "+OK"
    };
    assert!(!has_room().await);
    b1.allow_errors("maximum account active connections exceeded");
    leaving.flush().await;
    b1.signal(rustix::process::Signal::USR2);
    // Sooner than the end of its grace period.
    eventually(PATIENCE / 2, has_room).await;
}

async fn leaf_nodes_are_named_like_clients(cx: Cx) {
    crate::exercises!("gap_areas", "10.1", "10.6");
    let accounts = with_system(FOO);
    let hub = cx.server(&format!("leafnodes {{ listen: '127.0.0.1:-1' }}\n{accounts}")).await;
    let mut events = subscribed(enter(&hub, "sys").await, &["$SYS.ACCOUNT.FOO.*"]).await;
    sites::leaf(&cx, "edge", &hub, &["foo"], &accounts).await.stop().await;
    let mut types = Vec::new();
    while types.len() < 2 {
        let event = next_json(&mut events).await;
        let client = &event["client"];
        if client["kind"] == "Leafnode" {
            assert_eq!(
                json!([client["name"], client["user"], client["ver"]]),
                json!(["edge", "foo", "2.15.1"])
            );
            types.push(event["type"].as_str().unwrap().rsplit('_').next().unwrap().to_owned());
        }
    }
    assert_eq!(types, ["connect", "disconnect"]);
    eventually(PATIENCE, async || {
        let closed = hub.connz("state=closed&auth=1").await;
        closed["connections"].as_array().unwrap().iter().any(|one| {
            one["kind"] == "Leafnode"
                && one["authorized_user"] == "foo"
                && one["reason"].is_string()
        })
    })
    .await;
}

async fn with_the_other_implementation(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.NSUBS");
    let other = Cx::new(cx.target().other_or_skip());
    let servers = sites::start([&cx, &other, &other], FOO, &["foo"]).await;
    let _clients = subscribers(&servers).await;
    for server in &servers {
        let mut asker = Asker::new(server, "foo").await;
        counts(&mut asker, "bar.all workers", 6).await;
        sees_all(&servers, &mut asker).await;
    }
}
