//! Several connections between two servers, and accounts with connections of their own.

use crate::Cx;
use crate::cases::peers::{formed, knows, route_to};
use crate::cases::server::accounts::enter;
use crate::kit::{PATIENCE, Server, eventually};
use std::collections::BTreeMap;

crate::cases! {
    "server/routes_test.go",
    cluster accounts_share_a_pool => ["TestRoutePool", "TestRoutePoolRouteStoredSameIndexBothSides"],
    cluster pools_of_different_sizes => ["TestRoutePoolSizeDifferentOnEachServer", "TestRoutePoolAndPerAccountWithOlderServer"],
    cluster accounts_with_their_own_route => ["TestRoutePerAccount", "TestRoutePerAccountImplicit", "TestRoutePerAccountGossipWorks"],
    cluster the_system_account_has_its_own_route => ["TestRoutePerAccountDefaultForSysAccount"],
    cluster accounts_that_only_one_server_gives_a_route => ["TestRoutePoolAndPerAccountErrors"],
    cluster interest_comes_and_goes_on_any_route => ["TestRoutePoolPerAccountSubUnsubProtoParsing", "TestRoutePoolPerAccountStreamImport"],
}

const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{stream: foo}] }
    B { users: [{user: b, password: b}], imports: [{stream: {account: A, subject: foo}}] }
}";

/// Servers whose `cluster` blocks have these settings; each knows the first one.
async fn servers(cx: &Cx, settings: &[&str], more: &str) -> Vec<Server> {
    let mut servers: Vec<Server> = Vec::new();
    for (at, settings) in settings.iter().enumerate() {
        let routes = servers.first().map(route_to).unwrap_or_default();
        let config = format!(
            "server_name: s{at}\n{ACCOUNTS}\n{more}\n\
             cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {settings} }}"
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        servers.push(server);
    }
    formed(&servers).await;
    servers
}

/// The number of routes by account; those that several share are under an empty name.
async fn routes(server: &Server) -> BTreeMap<String, usize> {
    let routez = server.json("/routez").await;
    let mut count = BTreeMap::new();
    for route in routez["routes"].as_array().into_iter().flatten() {
        *count.entry(route["account"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
    }
    count
}

async fn has(server: &Server, wanted: &[(&str, usize)]) {
    let wanted: BTreeMap<_, _> = wanted.iter().map(|(name, n)| ((*name).to_owned(), *n)).collect();
    eventually(PATIENCE, async || routes(server).await == wanted).await;
}

/// Messages of one account go from the first server to the last, each once.
async fn exchange(servers: &[Server], user: &str) {
    let (from, to) = (&servers[0], &servers[servers.len() - 1]);
    let mut sub = enter(to, user).await;
    sub.send(format!("SUB only.{user} 1\r\n")).await;
    sub.flush().await;
    knows(from, &format!("only.{user}"), true).await;
    let mut publisher = enter(from, user).await;
    publisher.send(format!("PUB only.{user} 2\r\nok\r\n").repeat(1000)).await;
    publisher.flush().await;
    assert!(sub.read_msgs(1000).await.iter().all(|msg| msg.payload == "ok"));
    sub.flush().await;
}

async fn accounts_share_a_pool(cx: Cx) {
    let servers = servers(&cx, &["pool_size: 2", "pool_size: 2"], "no_sys_acc: true").await;
    has(&servers[0], &[("", 2)]).await;
    has(&servers[1], &[("", 2)]).await;
    exchange(&servers, "a").await;
    exchange(&servers, "b").await;
    for (server, field) in [(&servers[0], "out_msgs"), (&servers[1], "in_msgs")] {
        let routez = server.json("/routez").await;
        let routes = routez["routes"].as_array().unwrap();
        assert!(routes.iter().all(|route| route[field] == 1000), "{routez}");
    }
}

async fn pools_of_different_sizes(cx: Cx) {
    crate::exercises!("gap_areas", "13.3");
    for (one, other, count) in
        [("pool_size: 5", "pool_size: 2", 5), ("pool_size: 3", "pool_size: -1", 1)]
    {
        let servers = servers(&cx, &[one, other], "no_sys_acc: true").await;
        has(&servers[0], &[("", count)]).await;
        has(&servers[1], &[("", count)]).await;
        exchange(&servers, "a").await;
        exchange(&servers, "b").await;
    }
}

async fn accounts_with_their_own_route(cx: Cx) {
    let servers = servers(&cx, &["accounts: [B]"; 3], "no_sys_acc: true").await;
    for server in &servers {
        has(server, &[("", 6), ("B", 2)]).await;
    }
    exchange(&servers, "a").await;
    exchange(&servers, "b").await;
    let routez = servers[0].json("/routez").await;
    let own = routez["routes"].as_array().unwrap().iter().filter(|route| route["account"] == "B");
    assert_eq!(own.map(|route| route["out_msgs"].as_u64().unwrap()).sum::<u64>(), 1000);
}

async fn the_system_account_has_its_own_route(cx: Cx) {
    for (settings, more, wanted) in [
        ("", "", &[("", 3), ("$SYS", 1)][..]),
        ("accounts: [A, '$SYS']", "", &[("", 3), ("$SYS", 1), ("A", 1)]),
        ("", "system_account: B", &[("", 3), ("B", 1)]),
        ("accounts: [A]", "no_sys_acc: true", &[("", 3), ("A", 1)]),
    ] {
        let servers = servers(&cx, &[settings; 2], more).await;
        has(&servers[0], wanted).await;
        has(&servers[1], wanted).await;
    }
}

async fn accounts_that_only_one_server_gives_a_route(cx: Cx) {
    let twice = cx.check_config("cluster { port: -1, accounts: [a, b, a] }").await;
    assert!(twice.stderr.contains("duplicate") || twice.code == Some(0), "{}", twice.stderr);
    let config = |own: &str, routes: &str| {
        format!(
            "{ACCOUNTS}\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', accounts: [{own}], routes: [{routes}] }}"
        )
    };
    let one = cx.server(&config("A", "")).await;
    let other = cx.server(&config("B", &route_to(&one))).await;
    one.allow_lost_peers();
    one.allow_errors("No route for account");
    other.allow_lost_peers();
    other.allow_errors("No route for account");
    one.log_line("No route for account \"B\"").await;
}

async fn interest_comes_and_goes_on_any_route(cx: Cx) {
    for settings in ["", "pool_size: 5", "accounts: [A]", "accounts: [A, B]"] {
        let servers = servers(&cx, &[settings; 2], "").await;
        let mut publisher = enter(&servers[0], "a").await;
        for (user, sub) in
            [("a", "SUB foo 1\r\n"), ("a", "SUB foo bar 1\r\n"), ("b", "SUB foo 1\r\n")]
        {
            let mut client = enter(&servers[1], user).await;
            client.send(sub).await;
            client.flush().await;
            knows(&servers[0], "foo", true).await;
            // An importing account's subscriptions count in both accounts.
            let wanted = if user == "b" { 2 } else { 1 };
            let known = async || {
                let routez = servers[0].json("/routez?subs=detail").await.to_string();
                routez.matches("\"subject\":\"foo\"").count()
            };
            eventually(PATIENCE, async || known().await == wanted).await;
            publisher.send("PUB foo 2\r\nok\r\n").await;
            client.expect("MSG foo 1 2\r\nok\r\n").await;
            client.send("UNSUB 1\r\n").await;
            client.flush().await;
            knows(&servers[0], "foo", false).await;
        }
    }
}
