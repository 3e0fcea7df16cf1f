//! Many servers that start at the same time, and servers without pools among others.

use crate::Cx;
use crate::cases::peers::{formed, introduce, knows, other_server, route_to, settle};
use crate::kit::{PATIENCE, Server, eventually, free_port, never};
use std::time::Duration;

crate::cases! {
    "server/routes_test.go",
    cluster everybody_calls_everybody => ["TestRoutePoolConnectRace", "TestRoutePerAccountConnectRace"],
    cluster one_is_known_to_ten => ["TestRouteImplicitNotTooManyDuplicates", "TestRouteNoCrashOnAddingSubToRoute"],
    cluster a_server_without_pools_is_left_alone => ["TestRoutePerAccountGossipWorksWithOldServerNotSeed"],
    cluster a_server_without_pools_gets_them => ["TestRoutePerAccountGossipWorksWithOldServerSeed"],
    cluster pauses_become_longer => ["TestRouteReconnectExponentialBackoff"],
    cluster clients_on_both_servers => ["TestServerRoutesWithClients"],
    wire dedicated_routes_come_before_the_pools => [],
}

async fn member(cx: &Cx, name: &str, port: &str, routes: &str, block: &str) -> Server {
    let config = format!(
        "server_name: {name}\nno_sys_acc: true\n\
         accounts {{ A {{ users: [{{user: a, password: a}}] }}, B {{ users: [{{user: b, password: b}}] }} }}\n\
         cluster {{ name: C, listen: '127.0.0.1:{port}', routes: [{routes}], {block} }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

/// The routes of a server: their ids, and whether the configuration names the other end.
async fn routes(server: &Server) -> Vec<(u64, bool)> {
    let routez = server.json("/routez").await;
    let routes = routez["routes"].as_array().cloned().unwrap_or_default();
    let is_configured =
        |route: &serde_json::Value| route["did_solicit"] == true && route["is_configured"] == true;
    let id = |route: &serde_json::Value| route["rid"].as_u64().unwrap();
    let mut routes: Vec<_> = routes.iter().map(|route| (id(route), is_configured(route))).collect();
    routes.sort();
    routes
}

async fn everybody_calls_everybody(cx: Cx) {
    for (block, count) in [
        ("pool_size: -1", 2),
        ("pool_size: 1", 2),
        ("pool_size: 5", 10),
        ("pool_size: 1, accounts: [A]", 4),
    ] {
        let ports = [free_port(), free_port(), free_port()].map(|port| port.to_string());
        let known = ports.clone().map(|port| format!("'nats://127.0.0.1:{port}'")).join(", ");
        let (a, b, c) = tokio::join!(
            member(&cx, "a", &ports[0], &known, block),
            member(&cx, "b", &ports[1], &known, block),
            member(&cx, "c", &ports[2], &known, block),
        );
        let servers = [a, b, c];
        formed(&servers).await;
        for server in &servers {
            eventually(PATIENCE, async || {
                let routes = routes(server).await;
                routes.len() == count && routes.iter().all(|(_, configured)| *configured)
            })
            .await;
        }
        // Nobody tries again: that would be after a second.
        let before = routes(&servers[0]).await;
        never(Duration::from_millis(1250), async || routes(&servers[0]).await != before).await;
    }
}

async fn one_is_known_to_ten(cx: Cx) {
    for block in ["pool_size: -1, compression: off", "pool_size: 3, compression: s2_fast"] {
        let first = member(&cx, "first", "-1", "", block).await;
        let known = route_to(&first);
        let names: Vec<_> = (0..10).map(|at| format!("n{at}")).collect();
        let mut starting = tokio::task::JoinSet::new();
        for name in names {
            let (cx, known) = (cx.clone(), known.clone());
            starting.spawn(async move { member(&cx, &name, "-1", &known, block).await });
        }
        let mut servers = vec![first];
        servers.extend(starting.join_all().await);
        formed(&servers).await;
        let duplicates = |server: &Server| server.log().matches("Duplicate Route").count();
        let duplicates = servers.iter().map(duplicates).sum::<usize>();
        assert!(duplicates <= 40, "{duplicates}");
        let mut subs = Vec::new();
        for server in &servers[1..] {
            let mut sub = crate::cases::leafs::client(server, "a").await;
            sub.send("SUB foo 1\r\n").await;
            sub.flush().await;
            subs.push(sub);
        }
        eventually(PATIENCE, async || {
            let routez = servers[0].json("/routez?subs=1").await;
            let routes = routez["routes"].as_array().cloned().unwrap_or_default();
            assert!(
                routes
                    .iter()
                    .all(|route| !route["last_activity"].as_str().unwrap().starts_with("0001"))
            );
            let lists = routes.iter().filter_map(|route| route["subscriptions_list"].as_array());
            lists.flatten().filter(|known| **known == "foo").count() == 10
        })
        .await;
        crate::cases::leafs::client(&servers[0], "a").await.send("PUB foo 2\r\nok\r\n").await;
        for sub in &mut subs {
            sub.expect("MSG foo 1 2\r\nok\r\n").await;
        }
    }
}

async fn a_server_without_pools_is_left_alone(cx: Cx) {
    let first = member(&cx, "a", "-1", "", "accounts: [A]").await;
    let known = route_to(&first);
    let old = member(&cx, "b", "-1", &known, "pool_size: -1").await;
    let new = member(&cx, "c", "-1", &known, "accounts: [A]").await;
    let servers = [first, old, new];
    formed(&servers).await;
    never(Duration::from_secs(1), async || {
        servers.iter().any(|server| server.log().contains("dedicated route"))
    })
    .await;
    assert_eq!(routes(&servers[1]).await.len(), 2);
}

async fn a_server_without_pools_gets_them(cx: Cx) {
    let port = free_port().to_string();
    let first = member(&cx, "a", &port, "", "pool_size: -1").await;
    let known = route_to(&first);
    let pools = "pool_size: 3, accounts: [A]";
    let second = member(&cx, "b", "-1", &known, pools).await;
    let third = member(&cx, "c", "-1", &known, pools).await;
    for server in [&first, &second, &third] {
        server.allow_errors(r#"Not possible to have a dedicated route for account "A""#);
    }
    let has = async |server: &Server, count: usize| {
        eventually(PATIENCE, async || routes(server).await.len() == count).await;
    };
    has(&first, 2).await;
    // One to the first server, three of the pool and that of the account.
    has(&second, 5).await;
    has(&third, 5).await;
    drop(first);
    let first = member(&cx, "a", &port, "", pools).await;
    first.allow_errors(r#"Not possible to have a dedicated route for account "A""#);
    for server in [&first, &second, &third] {
        has(server, 8).await;
    }
}

async fn pauses_become_longer(cx: Cx) {
    crate::exercises!("config_keys", "cluster|connect_backoff");
    let known = format!("'nats://127.0.0.1:{}'", free_port());
    let config = format!(
        "debug: true\ncluster {{ name: C, listen: '127.0.0.1:-1', pool_size: 1, routes: [{known}], connect_backoff: true }}"
    );
    let server = cx.server(&format!("no_sys_acc: true\n{config}")).await;
    server.allow_lost_peers();
    let mut times = Vec::new();
    for attempt in 1..=3 {
        server.log_line(&format!("Error trying to connect to route (attempt {attempt})")).await;
        times.push(tokio::time::Instant::now());
    }
    let pauses = [times[1] - times[0], times[2] - times[1]];
    assert!(
        pauses[0] > Duration::from_millis(900) && pauses[1] > Duration::from_millis(1900),
        "{pauses:?}"
    );
}

async fn clients_on_both_servers(cx: Cx) {
    let first = member(&cx, "a", "-1", "", "").await;
    let mut sub = crate::cases::leafs::client(&first, "a").await;
    sub.send("SUB foo 1\r\nSUB foo bar 2\r\nPUB foo 1\r\n1\r\n").await;
    sub.read_msgs(2).await;
    sub.send("UNSUB 1\r\n").await;
    sub.flush().await;
    let servers = [member(&cx, "b", "-1", &route_to(&first), "").await, first];
    formed(&servers).await;
    knows(&servers[0], "foo", true).await;
    crate::cases::leafs::client(&servers[0], "a").await.send("PUB foo 1\r\n2\r\n").await;
    sub.expect("MSG foo 2 1\r\n2\r\n").await;
    sub.flush().await;
}

/// Two servers join at once. The first must hear of the second, or the account gets no route
/// between them.
async fn dedicated_routes_come_before_the_pools(cx: Cx) {
    crate::exercises!("config_keys", "cluster|accounts");
    let config = "accounts { A {} }\ncluster { name: C, listen: '127.0.0.1:-1', accounts: [A] }";
    let seed = cx.server(config).await;
    let mut joining = Vec::new();
    for id in ["ONE", "TWO"] {
        let mut raw = other_server(&seed, id).await;
        let dedicated = serde_json::json!({"route_pool_size": 3, "route_account": "A"});
        introduce(&mut raw, id, dedicated).await;
        settle(&mut raw).await;
        joining.push(raw);
    }
    let gossip: serde_json::Value = loop {
        if let Some(json) = joining[0].read_line().await.strip_prefix("INFO ") {
            break serde_json::from_str(json).unwrap();
        }
    };
    assert!(gossip["server_id"] == "TWO" && gossip["route_account"] == "A", "{gossip}");
}
