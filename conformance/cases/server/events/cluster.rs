//! Events and requests of servers that know each other.

use super::Asker;
use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::peers::{formed, introduce, knows, leaf_port, other_server, route_to, settle};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/events_test.go",
    cluster numbers_of_connections => ["TestSystemAccountConnectionUpdatesStopAfterNoLocal", "TestConnectionUpdatesTimerProperlySet"],
    cluster limits_hold_for_all_servers => ["TestSystemAccountConnectionLimits", "TestSystemAccountSystemConnectionLimitsHonored", "TestSystemAccountConnectionLimitsServerShutdownGraceful"],
    cluster a_server_that_comes_later => ["TestSystemAccountConnectionLimitsServersStaggered"],
    wire the_newest_connections_go_first => ["server/accounts_test.go::TestAccountUpdateRemoteServerDisconnectsNewestFirst"],
    cluster limits_and_lame_ducks => ["server/accounts_test.go::TestAccountMaxConnectionsDuringLameDuckMode"],
    cluster statistics_of_several_servers => ["TestServerEventsStatsZ", "TestServerEventsPingStatsZ", "TestServerEventsPingStatsZDedicatedRecvQ"],
    cluster all_servers_answer => ["TestServerEventsPingMonitorz", "TestGatewayNameClientInfo"],
    cluster some_servers_answer => ["TestServerEventsFilteredByTag", "TestServerUnstableEventFilterMatch"],
    cluster each_event_comes_once => ["TestServerEventsAndDQSubscribers"],
    cluster leaf_nodes_are_counted => ["TestSystemAccountingWithLeafNodes", "server/monitor_test.go::TestMonitorAccountStatzLeafNodes"],
    wire bad_measurements_of_other_servers => ["TestSystemAccountWithBadRemoteLatencyUpdate", "TestEventsRemoteLatencyUpdateNilLatency"],
}

/// By this, servers tell each other how many connections accounts have.
const CONNS: &str = "$SYS.SERVER.ACCOUNT.*.CONNS";

const ACCOUNTS: &str = "system_account: SYS, accounts {
    SYS { users: [{ user: sys, password: s }] }
    A { users: [{ user: a, password: a }], limits { max_connections: 4 } } }";

fn config(name: &str, first: Option<&Server>, more: &str) -> String {
    let routes = first.map(route_to).unwrap_or_default();
    format!(
        "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}\n{more}"
    )
}

async fn servers(cx: &Cx, more: [&str; 2]) -> [Server; 2] {
    let first = cx.server(&config("A_SRV", None, more[0])).await;
    let second = cx.server(&config("B_SRV", Some(&first), more[1])).await;
    let servers = [first, second];
    for server in &servers {
        server.allow_lost_peers();
        server.allow_errors("maximum account active connections exceeded");
    }
    formed(&servers).await;
    for server in &servers {
        for subject in ["$SYS.REQ.SERVER.PING.VARZ", CONNS] {
            knows(server, subject, true).await;
        }
    }
    servers
}

/// Whether a user may connect, and not its account has too many connections.
async fn enters(server: &Server, options: Value) -> Option<Raw> {
    let mut c = server.raw().await;
    let mut all = json!({"verbose": false});
    all.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    c.connect(all).await;
    c.send("PING\r\n").await;
    let line = c.read_line().await;
    let refused = line == "-ERR 'maximum account active connections exceeded'";
    assert!(refused || line == "PONG", "{line}");
    (!refused).then_some(c)
}

/// The next event with another number of connections than `before`. A server may repeat its numbers at any time.
async fn next_count(sys: &mut Asker, before: u64) -> Value {
    loop {
        let (_, event) = sys.event().await;
        if event["conns"] != before {
            return event;
        }
    }
}

async fn numbers_of_connections(cx: Cx) {
    let [first, second] = servers(&cx, [ACCOUNTS, ACCOUNTS]).await;
    let mut sys = Asker::system(&first).await;
    sys.listen(&["$SYS.ACCOUNT.A.SERVER.CONNS"]).await;
    let other = second.varz().await["server_id"].clone();
    let mut clients = Vec::new();
    for count in 1..=4 {
        clients.push(Asker::user(&second, "a", "a").await);
        let event = next_count(&mut sys, count - 1).await;
        assert_eq!((&event["conns"], &event["server"]["id"]), (&json!(count), &other));
    }
    for count in (0..4).rev() {
        clients.pop();
        assert_eq!(next_count(&mut sys, count + 1).await["conns"], count);
    }
    sys.raw.expect_nothing(Duration::from_millis(100)).await;
}

async fn limits_hold_for_all_servers(cx: Cx) {
    let accounts = "system_account: SYS, accounts {
        SYS { users: [{ user: sys, password: s }], limits { max_connections: 4 } }
        A { users: [{ user: a, password: s }], limits { max_connections: 4 } } }";
    let [first, mut second] = servers(&cx, [accounts, accounts]).await;
    let mut watchers = [Asker::system(&first).await, Asker::system(&second).await];
    for watcher in &mut watchers {
        watcher.listen(&[CONNS]).await;
    }
    let mut kept = Vec::new();
    // Those who watch are connections of the system account.
    for (user, account, more) in [("a", "A", 2), ("sys", "SYS", 1)] {
        let options = json!({"user": user, "pass": "s"});
        for _ in 0..more {
            for server in [&first, &second] {
                kept.push(enters(server, options.clone()).await.expect("there is room"));
            }
        }
        for watcher in &mut watchers {
            learns(watcher, account, 2).await;
        }
        for server in [&first, &second] {
            assert!(enters(server, options.clone()).await.is_none(), "{user}");
        }
    }
    for c in &mut kept {
        c.flush().await;
    }
    second.stop().await;
    for user in ["a", "sys"] {
        let options = json!({"user": user, "pass": "s"});
        eventually(PATIENCE, async || enters(&first, options.clone()).await.is_some()).await;
    }
}

/// Waits until a server knows that another one has so many connections of an account.
async fn learns(watcher: &mut Asker, account: &str, connections: u64) {
    loop {
        let (_, event) = watcher.event().await;
        let other = event["server"]["id"] != watcher.server.as_str();
        if other && event["acc"] == account && event["conns"] == connections {
            break;
        }
    }
    // It takes messages in their order, so it has read that one when it answers.
    let answer = watcher.send(&format!("$SYS.REQ.SERVER.{}.STATSZ", watcher.server), "").await;
    while watcher.raw.read_msg().await.subject != answer {}
}

async fn a_server_that_comes_later(cx: Cx) {
    crate::exercises!("events", "$SYS._INBOX_.<server id>");
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let account = operator.account(json!({"nats": {
        "limits": {"conn": 2},
        "exports": [{"subject": "foo", "type": "stream"}],
    }}));
    let import = json!([{"account": account.key(), "subject": "foo", "type": "stream"}]);
    let importer = operator.account(json!({"nats": {"imports": import}}));
    let accounts = operator.memory(&[&system, &account, &importer]);
    let more = format!("{accounts}\nsystem_account: {}", system.key());
    let first = cx.server(&config("first", None, &more)).await;
    let user = account.user(json!({}));
    let mut kept = [user.connect(&first).await, user.connect(&first).await];
    let second = cx.server(&config("second", Some(&first), &more)).await;
    let servers = [first, second];
    for server in &servers {
        server.allow_lost_peers();
        server.allow_errors("maximum account active connections exceeded");
    }
    formed(&servers).await;
    // The second server learns of the account by one that imports from it, and asks for its clients.
    let mut sys = system.user(json!({})).connect(&servers[1]).await;
    // Answers about the system account may still be on their way.
    sys.send("SUB $SYS._INBOX_.* 1\r\nSUB ready 3\r\nPUB ready 0\r\n\r\n").await;
    while sys.read_msg().await.subject != "ready" {}
    importer.user(json!({})).connect(&servers[1]).await;
    let told = format!("\"acc\":\"{}\",", account.key());
    loop {
        let answer = sys.read_msg().await.payload.replace(' ', "");
        if answer.contains(&told) && answer.contains("\"conns\":2,") {
            break;
        }
    }
    // It has read that one when it answers the next.
    let id = sys.last_info()["server_id"].clone();
    let subject = format!("$SYS.REQ.SERVER.{}.STATSZ", id.as_str().unwrap());
    sys.send(format!("SUB answer 2\r\nPUB {subject} answer 0\r\n\r\n")).await;
    while sys.read_msg().await.subject != "answer" {}
    let mut c = user.begin(&servers[1]).await;
    c.send("PING\r\n").await;
    c.expect_err("maximum account active connections exceeded").await;
    for c in &mut kept {
        c.flush().await;
    }
}

/// A connection that speaks as another server, which has 4 connections of the account.
async fn the_newest_connections_go_first(cx: Cx) {
    let accounts =
        "accounts { A { users: [{ user: a, password: a }], limits { max_connections: 5 } } }";
    let server = cx.server(&config("own", None, accounts)).await;
    server.allow_lost_peers();
    server.allow_errors("maximum account active connections exceeded");
    let mut route = other_server(&server, "other").await;
    introduce(&mut route, "other", json!({})).await;
    settle(&mut route).await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(enters(&server, json!({"user": "a", "pass": "a"})).await.unwrap());
    }
    let told = json!({
        "server": {"name": "other", "id": "other", "host": "h", "ver": "2.15.1", "seq": 1},
        "acc": "A", "conns": 4, "leafnodes": 0, "total_conns": 4,
    });
    let told = told.to_string();
    route.send(format!("RMSG $SYS $SYS.SERVER.ACCOUNT.A.CONNS {}\r\n{told}\r\n", told.len())).await;
    for c in &mut clients[1..] {
        c.expect_err("maximum account active connections exceeded").await;
        c.expect_closed().await;
    }
    clients[0].flush().await;
}

async fn limits_and_lame_ducks(cx: Cx) {
    let more = format!("{ACCOUNTS}\nlame_duck_grace_period: 1s");
    let [first, _second] = servers(&cx, [&more, &more]).await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(enters(&first, json!({"user": "a", "pass": "a"})).await.unwrap());
    }
    first.signal(Signal::USR2);
    for c in &mut clients {
        let last = c.read_to_close().await;
        assert!(!last.contains("-ERR"), "{last}");
    }
}

async fn statistics_of_several_servers(cx: Cx) {
    let [first, second] = servers(&cx, [ACCOUNTS, ACCOUNTS]).await;
    let mut sys = Asker::system(&first).await;
    let ids = [sys.server.clone(), second.varz().await["server_id"].as_str().unwrap().to_owned()];
    for subject in ["$SYS.REQ.SERVER.PING", "$SYS.REQ.SERVER.PING.STATSZ"] {
        for filter in ["", r#"{"cluster":"C"}"#, r#"{"server_name":"SRV"}"#, r#"{"host":"127"}"#] {
            sys.send(subject, filter).await;
            for _ in 0..2 {
                let (_, answer) = sys.event().await;
                assert!(answer["statsz"]["start"].is_string(), "{answer}");
            }
        }
    }
    eventually(PATIENCE, async || {
        let answer = sys.ask(&format!("$SYS.REQ.SERVER.{}.STATSZ", ids[0]), "").await;
        answer["statsz"]["active_servers"] == 2
    })
    .await;
    for (id, other) in [(&ids[0], "B_SRV"), (&ids[1], "A_SRV")] {
        let answer = sys.ask(&format!("$SYS.REQ.SERVER.{id}.STATSZ"), "").await;
        let statsz = &answer["statsz"];
        assert_eq!(
            (&answer["server"]["id"], &answer["server"]["cluster"]),
            (&json!(id), &json!("C"))
        );
        // A pool of three, and the system account's own route.
        let routes = statsz["routes"].as_array().unwrap();
        assert_eq!(routes.len(), 4, "{statsz}");
        assert!(routes.iter().all(|route| route["name"] == other), "{statsz}");
        assert!(routes.iter().any(|route| route["received"]["msgs"].as_u64() > Some(0)));
        assert_eq!(statsz["active_accounts"], 1);
    }
}

async fn all_servers_answer(cx: Cx) {
    let [first, second] = servers(&cx, [ACCOUNTS, ACCOUNTS]).await;
    let mut sys = Asker::system(&second).await;
    assert_eq!(sys.raw.last_info()["cluster"], "C");
    for (what, field) in [
        ("VARZ", "server_id"),
        ("SUBSZ", "num_subscriptions"),
        ("CONNZ", "connections"),
        ("ROUTEZ", "routes"),
        ("GATEWAYZ", "server_id"),
        ("LEAFZ", "server_id"),
        ("ACCOUNTZ", "accounts"),
        ("JSZ", "server_id"),
        ("HEALTHZ", "status"),
    ] {
        sys.send(&format!("$SYS.REQ.SERVER.PING.{what}"), "").await;
        let mut names = Vec::new();
        for _ in 0..2 {
            let (_, answer) = sys.event().await;
            assert!(!answer["data"][field].is_null(), "{what}: {answer}");
            names.push(answer["server"]["name"].as_str().unwrap().to_owned());
        }
        names.sort();
        assert_eq!(names, ["A_SRV", "B_SRV"], "{what}");
    }
    drop(first);
}

async fn some_servers_answer(cx: Cx) {
    let with = |tags: &str| format!("{ACCOUNTS}\nserver_tags: [{tags}]");
    let [first, second] = servers(&cx, [&with("foo, bar"), &with("bar, baz")]).await;
    for near in [&first, &second] {
        let mut sys = Asker::system(near).await;
        for (filter, expected) in [
            (r#"{"tags":["none"]}"#, &[][..]),
            (r#"{"tags":["foo"]}"#, &["A_SRV"]),
            (r#"{"tags":["foo","bar"]}"#, &["A_SRV"]),
            (r#"{"tags":["baz"]}"#, &["B_SRV"]),
            (r#"{"tags":["bar"]}"#, &["A_SRV", "B_SRV"]),
            (r#"{"server_name":"A_SRV","exact_match":true}"#, &["A_SRV"]),
            (r#"{"server_name":"B_SRV","exact_match":true}"#, &["B_SRV"]),
            (r#"{"server_name":"SRV","exact_match":true}"#, &[]),
        ] {
            sys.send("$SYS.REQ.SERVER.PING.VARZ", filter).await;
            let mut names = Vec::new();
            for _ in expected {
                names.push(sys.event().await.1["server"]["name"].as_str().unwrap().to_owned());
            }
            names.sort();
            assert_eq!(names, expected, "{filter}");
        }
        sys.raw.expect_nothing(Duration::from_millis(100)).await;
    }
}

async fn each_event_comes_once(cx: Cx) {
    // Closed connections count for a moment longer.
    let accounts = ACCOUNTS.replace("max_connections: 4", "max_connections: 10");
    let servers = servers(&cx, [accounts.as_str(); 2]).await;
    let mut sys = Asker::system(&servers[0]).await;
    sys.raw.send("SUB $SYS.ACCOUNT.*.DISCONNECT group 1\r\n").await;
    sys.raw.flush().await;
    crate::cases::peers::knows(&servers[1], "$SYS.ACCOUNT.*.DISCONNECT", true).await;
    for at in 0..10 {
        drop(Asker::user(&servers[at % 2], "a", "a").await);
    }
    for _ in 0..10 {
        let (subject, event) = sys.event().await;
        assert_eq!(
            (&*subject, &event["client"]["acc"]),
            ("$SYS.ACCOUNT.A.DISCONNECT", &json!("A"))
        );
    }
    sys.raw.expect_nothing(Duration::from_millis(100)).await;
}

async fn leaf_nodes_are_counted(cx: Cx) {
    let hub = cx.server(&format!("{ACCOUNTS}\nleafnodes {{ listen: '127.0.0.1:-1' }}")).await;
    hub.allow_lost_peers();
    let mut sys = Asker::system(&hub).await;
    sys.listen(&["$SYS.ACCOUNT.A.DISCONNECT"]).await;
    let config = format!(
        "server_name: L\nleafnodes {{ remotes: [{{ url: 'nats://a:a@127.0.0.1:{}' }}] }}",
        leaf_port(&hub).await
    );
    let mut spoke = cx.server(&config).await;
    spoke.allow_lost_peers();
    let mut near = Asker::user(&hub, "a", "a").await;
    near.listen(&["foo"]).await;
    eventually(PATIENCE, async || {
        spoke.json("/leafz?subs=1").await["leafs"].to_string().contains("\"foo\"")
    })
    .await;
    let statz = hub.json("/accstatz").await;
    let of_a = statz["account_statz"].as_array().unwrap().iter().find(|one| one["acc"] == "A");
    let counts = of_a.map(|one| [&one["conns"], &one["leafnodes"], &one["total_conns"]]);
    assert_eq!(counts, Some([&json!(1), &json!(1), &json!(2)]), "{statz}");
    let mut far = spoke.raw_connected().await;
    far.send("SUB * 1\r\n").await;
    far.flush().await;
    eventually(PATIENCE, async || {
        hub.json("/leafz?subs=1").await["leafs"].to_string().contains("\"*\"")
    })
    .await;
    far.send("PUB foo 11\r\nHELLO WORLD\r\nPUB bar 11\r\nHELLO WORLD\r\n".repeat(10)).await;
    far.read_msgs(20).await;
    near.raw.read_msgs(10).await;
    near.raw.send("PUB foo 11\r\nHELLO WORLD\r\nPUB bar 11\r\nHELLO WORLD\r\n".repeat(10)).await;
    near.raw.read_msgs(10).await;
    far.read_msgs(20).await;
    spoke.stop().await;
    let (_, event) = sys.event().await;
    assert_eq!(event["client"]["kind"], "Leafnode");
    assert_eq!(event["sent"]["msgs"], 10, "{event}");
    assert_eq!(event["received"]["msgs"], 20, "{event}");
    assert_eq!((&event["sent"]["bytes"], &event["received"]["bytes"]), (&json!(110), &json!(220)));
}

async fn bad_measurements_of_other_servers(cx: Cx) {
    let server = cx.server(ACCOUNTS).await;
    server.allow_errors("remote latency");
    let mut sys = Asker::system(&server).await;
    for body in [
        "",
        "no JSON",
        r#"{"account":"NONSENSE","req_id":"_INBOX.22"}"#,
        r#"{"account":"A","req_id":"_R_.abcdef.T"}"#,
    ] {
        sys.raw
            .send(format!("PUB $SYS.LATENCY.M2._R_.abcdef.T {}\r\n{body}\r\n", body.len()))
            .await;
    }
    let answer = sys.ask("$SYS.REQ.SERVER.PING.STATSZ", "").await;
    assert_eq!(answer["statsz"]["connections"], 1);
}
