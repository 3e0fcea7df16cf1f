//! Routes and leaf connections under load.

use super::cluster::two_servers;
use crate::Cx;
use crate::cases::leafs::hub;
use crate::cases::peers::{CLUSTER, alone, leaf, leaf_lines, route, route_to, settle};
use crate::cases::traffic::{barrier, holds_subs, log_in, meshed, received};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use futures_util::future::join_all;
use serde_json::json;

crate::cases! {
    "test/norace_test.go",
    cluster a_route_forms_with_many_subscriptions => ["TestNoRaceRouteSendSubs", "test/fanout_test.go::TestNoRaceRouteFormTimeWithHighSubscriptions"],
    wire weights_arrive_in_order => ["TestNoRaceQueueSubWeightOrderMultipleConnections"],
    wire a_leaf_joins_while_subscriptions_come => ["TestNoRaceLeafNodeSmapUpdate"],
    cluster closed_clients_leave_no_interest => ["TestNoRaceClusterLeaksSubscriptions"],
    cluster accounts_publish_side_by_side => ["server/norace_1_test.go::TestNoRaceRoutePool", "server/norace_1_test.go::TestNoRaceRoutePerAccount", "server/norace_1_test.go::TestNoRaceRoutePerAccountSubWithWildcard"],
    cluster members_that_take_one_message => ["server/norace_1_test.go::TestNoRaceRoutedQueueAutoUnsubscribe"],
    cluster answers_do_not_pile_up => ["server/norace_1_test.go::TestNoRaceRouteMemUsage"],
    not_applicable "TestNoRaceSlowProxy" => "always skipped upstream; it measures the test suite's own proxy",
    not_applicable "TestNoRaceLargeClusterMem" => "sums what Go's allocator ever handed out in the test's own process",
    not_applicable "server/norace_1_test.go::TestNoRaceRouteCache" => "counts the entries of a private cache after lowering its private limit",
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|n| line(n) + "\r\n").collect()
}

async fn a_route_forms_with_many_subscriptions(cx: Cx) {
    let servers = [alone(&cx, "").await, alone(&cx, "").await];
    let mut clients = Vec::new();
    for server in &servers {
        let mut client = server.raw_connected().await;
        client.send(lines(50_000, |n| format!("SUB foo.{n} f{n}\r\nSUB bar.{n} q{n} b{n}"))).await;
        holds_subs(server, 100_000).await;
        clients.push(client);
    }
    let routes = format!("routes: [{}], listen", route_to(&servers[0]));
    servers[1].reload(&CLUSTER.replace("listen", &routes)).await;
    for server in &servers {
        holds_subs(server, 200_000).await;
    }
    let publish = format!("PUB foo.1 400\r\n{}\r\n", "x".repeat(400)).repeat(2_000);
    join_all(clients.iter_mut().map(async |client| {
        client.send(&publish).await;
        client.read_msgs(4_000).await;
    }))
    .await;
    for server in &servers {
        assert_eq!(server.varz().await["slow_consumers"], 0);
    }
}

async fn weights_arrive_in_order(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    settle(&mut other).await;
    let mut clients = join_all((0..20).map(|_| server.raw_connected())).await;
    for client in &mut clients {
        client.send(lines(100, |sid| format!("SUB foo bar {sid}"))).await;
    }
    let mut weight = 0;
    while weight < 2_000 {
        let next: usize = other.expect_re(r"^RS\+ \$G foo bar (\d+)$").await[1].parse().unwrap();
        assert!(next > weight, "{next} after {weight}");
        weight = next;
    }
}

async fn a_leaf_joins_while_subscriptions_come(cx: Cx) {
    const COUNT: usize = 5_000;
    let hub = hub(&cx, "", "").await;
    let mut client = hub.raw_connected().await;
    client.send(lines(COUNT, |n| format!("SUB foo.{n:04} {n}"))).await;
    let mut other = leaf(&hub, json!({})).await;
    for verb in ["LS+", "LS-"] {
        let told = leaf_lines(&mut other, COUNT).await;
        assert!(told.into_iter().eq((0..COUNT).map(|n| format!("{verb} foo.{n:04}"))), "{verb}");
        client.send(lines(COUNT, |n| format!("UNSUB {n}"))).await;
    }
}

async fn closed_clients_leave_no_interest(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    join_all((0..20).map(async |round| {
        let mut members = Vec::new();
        for at in 0..8 {
            let mut member = servers[at % 2].raw_connected().await;
            member.send(format!("SUB inbox.{round} group{round} 1\r\nSUB all 2\r\n")).await;
            member.flush().await;
            members.push(member);
        }
        // They all close while messages are on their way to them.
        members[0].send(format!("PUB inbox.{round} 2\r\nok\r\n").repeat(100)).await;
    }))
    .await;
    for server in &servers {
        holds_subs(server, 0).await;
    }
}

async fn accounts_publish_side_by_side(cx: Cx) {
    const COUNT: usize = 2_000;
    let accounts = lines(5, |n| format!("A{n} {{ users: [{{user: u{n}, password: u{n}}}] }}"));
    for (block, routes) in
        [("pool_size: -1", 1), ("pool_size: 5", 5), ("accounts: [A0, A1, A2, A3, A4]", 8)]
    {
        let mut servers: Vec<Server> = Vec::new();
        for _ in 0..2 {
            let more = format!(
                "{block}, routes: [{}], listen",
                servers.first().map(route_to).unwrap_or_default()
            );
            let server = cx
                .server(&format!("{}accounts {{ {accounts} }}", CLUSTER.replace("listen", &more)))
                .await;
            server.allow_lost_peers();
            servers.push(server);
        }
        meshed(&servers, &[routes; 2]).await;
        join_all((0..5).map(async |account| {
            let user = format!("u{account}");
            let mut from = log_in(servers[0].addr(), &user).await;
            let mut to = log_in(servers[1].addr(), &user).await;
            to.send("SUB foo 1\r\nSUB foo.* 2\r\n").await;
            barrier(&mut from, &mut to).await;
            from.send(lines(COUNT, |n| format!("PUB foo 2\r\n{user}\r\nPUB foo.{n} 2\r\n{user}")))
                .await;
            to.expect(&lines(COUNT, |n| {
                format!("MSG foo 1 2\r\n{user}\r\nMSG foo.{n} 2 2\r\n{user}")
            }))
            .await;
        }))
        .await;
    }
}

async fn members_that_take_one_message(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let mut clients: Vec<Raw> = join_all(servers.iter().map(Server::raw_connected)).await;
    for client in &mut clients {
        for group in ["bar", "baz"] {
            client
                .send(lines(100, |n| format!("SUB foo {group} {group}{n}\r\nUNSUB {group}{n} 1")))
                .await;
        }
        client.flush().await;
    }
    let mut got = Vec::new();
    for server in &servers {
        holds_subs(server, 202).await;
    }
    // Some messages reach a server whose last member has just ended, and have to go back.
    for client in &mut clients {
        client.send("PUB foo 0\r\n\r\n".repeat(100)).await;
    }
    eventually(PATIENCE, async || {
        for client in &mut clients {
            got.extend(received(client).await);
        }
        got.len() >= 400
    })
    .await;
    for group in ["bar", "baz"] {
        assert_eq!(got.iter().filter(|msg| msg.sid.starts_with(group)).count(), 200);
    }
}

async fn answers_do_not_pile_up(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let mut service = servers[0].raw_connected().await;
    let memory = async || servers[1].varz().await["mem"].as_u64().unwrap();
    let (before, payload) = (memory().await, "x".repeat(50_000));
    service.send("SUB foo 1\r\n").await;
    holds_subs(&servers[1], 1).await;
    for round in 0..100 {
        let mut asker = servers[1].raw_connected().await;
        asker.send(format!("SUB in.{round} 1\r\nPUB foo in.{round} 50000\r\n{payload}\r\n")).await;
        service.read_msg().await;
        service.send(format!("PUB in.{round} 50000\r\n{payload}\r\n").repeat(10)).await;
        for _ in 0..10 {
            asker.expect(&format!("MSG in.{round} 1 50000\r\n{payload}\r\n")).await;
        }
    }
    let after = memory().await;
    assert!(after < 3 * before, "{before} bytes, then {after}");
}
