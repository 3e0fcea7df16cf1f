//! Subscriptions, queue groups and requests across a route.

use crate::Cx;
use crate::cases::peers::{alone, cluster, route, route_to, settle};
use crate::cases::traffic::{
    barrier, crossing, holds_subs, log_in, meshed, received, round_trip, shares,
};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use futures_util::{FutureExt, StreamExt};
use std::time::Duration;

crate::cases! {
    "test/cluster_test.go",
    cluster remote_subscriptions_end => ["TestClusterDropsRemoteSids", "TestAutoUnsubscribePropagation", "TestAutoUnsubscribePropagationOnClientDisconnect"],
    cluster no_message_comes_twice => ["TestClusterDoubleMsgs", "test/new_routes_test.go::TestNewRouteLargeDistinctQueueSubscribers"],
    cluster requests_cross_routes => ["test/client_cluster_test.go::TestRequestsAcrossRoutes", "test/client_cluster_test.go::TestRequestsAcrossRoutesToQueues", "test/new_routes_test.go::TestNewRouteNoQueueSubscribersBounce"],
    cluster queue_members_share_evenly => ["test/client_cluster_test.go::TestQueueDistributionAcrossRoutes"],
    wire remote_members_count_by_weight => ["server/sublist_test.go::TestSublistRemoteQueueSubscriptions", "server/sublist_test.go::TestSublistRemoteQueueSubscriptionsNoCache"],
    cluster queue_groups_survive_restarts => ["test/client_cluster_test.go::TestServerRestartAndQueueSubs", "TestDoubleRouteConfig"],
    cluster client_traffic_is_counted_apart => ["server/client_test.go::TestClientMsgsMetric", "server/client_test.go::TestCloseConnectionLogsReason"],
    cluster slow_consumers_leave_no_interest => ["server/routes_test.go::TestRouteNoAppSubLeakOnSlowConsumer"],
    cluster imports_and_exports_of_routes => ["test/routes_test.go::TestRouteBasicPermissions", "test/routes_test.go::TestRoutesOnlyImportOrExport"],
    cluster a_subscription_that_is_sent_twice => ["test/new_routes_test.go::TestNewRouteDuplicateSubscription"],
    cluster unanswered_requests_leave_no_interest => ["test/new_routes_test.go::TestNewRouteServiceImportDanglingRemoteSubs"],
    not_applicable "TestProperServerWithRoutesShutdown" => "counts the goroutines of the test's own process",
}

/// Two servers without a system account.
pub(super) async fn two_servers(cx: &Cx, extra: &str) -> Vec<Server> {
    let servers = cluster(cx, 2, extra).await;
    servers.iter().for_each(Server::allow_lost_peers);
    meshed(&servers, &[3, 3]).await;
    servers
}

async fn clients_of(servers: &[Server]) -> (Raw, Raw) {
    (servers[0].raw_connected().await, servers[1].raw_connected().await)
}

async fn remote_subscriptions_end(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let mut client = servers[0].raw_connected().await;
    for sid in 1..=100 {
        client.send(format!("SUB foo {sid}\r\nUNSUB {sid} 1\r\nPUB foo 2\r\nok\r\n")).await;
        assert_eq!(client.read_msg().await.brief(), format!("foo {sid} ok"));
    }
    for (line, count) in
        [("SUB a 1", 1), ("SUB b 2", 2), ("UNSUB 1", 1), ("SUB c 3\r\nUNSUB 3 1", 2)]
    {
        client.send(format!("{line}\r\n")).await;
        for server in &servers {
            holds_subs(server, count).await;
        }
    }
    drop(client);
    for server in &servers {
        holds_subs(server, 0).await;
    }
}

async fn no_message_comes_twice(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let (mut members, mut publisher) = clients_of(&servers).await;
    members.send("SUB foo q 1\r\nSUB foo q 2\r\nSUB foo q 3\r\n").await;
    assert_eq!(crossing(&mut publisher, &mut members, &["foo"]).await, ["foo"]);
    let mut plain = servers[0].raw_connected().await;
    plain.send("SUB * 1\r\nSUB foo 2\r\n").await;
    assert_eq!(crossing(&mut publisher, &mut plain, &["foo"]).await, ["foo"; 2]);
    assert_eq!(barrier(&mut publisher, &mut members).await.len(), 1);
    drop(members);
    assert_eq!(crossing(&mut publisher, &mut plain, &["foo"]).await, ["foo"; 2]);
    for group in 0..100 {
        plain.send(format!("SUB job.x group{group} g{group}\r\n")).await;
    }
    holds_subs(&servers[1], 102).await;
    barrier(&mut publisher, &mut plain).await;
    publisher.send("PUB job.x 0\r\n\r\n".repeat(10)).await;
    let msgs = barrier(&mut publisher, &mut plain).await;
    assert!(
        (0..100)
            .all(|group| msgs.iter().filter(|msg| msg.sid == format!("g{group}")).count() == 10)
    );
}

async fn requests_cross_routes(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let (mut service, mut asker) = clients_of(&servers).await;
    service.send("SUB plain 1\r\n").await;
    barrier(&mut asker, &mut service).await;
    for _ in 0..100 {
        round_trip(&mut asker, &mut service, "plain").await;
    }
    drop(service);
    let mut services = Vec::new();
    for (server, members) in servers.iter().zip([100, 1]) {
        let mut service = server.raw_connected().await;
        for sid in 0..members {
            service.send(format!("SUB queued workers {sid}\r\n")).await;
        }
        barrier(&mut asker, &mut service).await;
        services.push(tokio::spawn(async move {
            loop {
                for request in received(&mut service).await {
                    service.send(format!("PUB {} 2\r\nok\r\n", request.reply.unwrap())).await;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }));
    }
    let ask = async |server: &Server| {
        let client = server.client().await;
        for _ in 0..100 {
            assert_eq!(client.request("queued", "?".into()).await.unwrap().payload, "ok");
        }
    };
    ask(&servers[0]).await;
    ask(&servers[1]).await;
    // The one member that is left takes over.
    services[0].abort();
    holds_subs(&servers[1], 1).await;
    ask(&servers[1]).await;
}

/// Members on the publisher's own server have no precedence.
async fn queue_members_share_evenly(cx: Cx) {
    let servers = two_servers(&cx, "").await;
    let mut members = Vec::new();
    for at in [0, 0, 1, 1, 1, 1, 1, 1, 0, 0, 0, 0] {
        let mut member = servers[at].raw_connected().await;
        member.send("SUB foo bar 1\r\n").await;
        members.push(member);
    }
    let shares = shares(&mut servers[1].raw_connected().await, &mut members, "foo", 9_600).await;
    assert!(shares.iter().all(|share| share.abs_diff(800) < 240), "{shares:?}");
}

async fn remote_members_count_by_weight(cx: Cx) {
    for config in ["", "disable_sublist_cache: true"] {
        let server = alone(&cx, config).await;
        let (mut one, mut two) = (route(&server, "one").await, route(&server, "two").await);
        let mut client = server.raw_connected().await;
        // What the client and the two servers send; the subscriptions, and the client's share of 2,200.
        for (own, first, second, subs, share) in [
            (
                "SUB foo q 1\r\nSUB foo q 2\r\n",
                "RS+ $G foo q 10\r\n",
                "RS+ $G foo q 10\r\n",
                4,
                200,
            ),
            ("UNSUB 1\r\n", "RS- $G foo q\r\n", "", 2, 200),
            ("", "", "RS+ $G foo q 1\r\n", 2, 1100),
        ] {
            for (raw, lines) in [(&mut client, own), (&mut one, first), (&mut two, second)] {
                raw.send(lines).await;
                settle(raw).await;
            }
            holds_subs(&server, subs).await;
            client.send("PUB foo 0\r\n\r\n".repeat(2_200)).await;
            let got = received(&mut client).await.len();
            assert!(got.abs_diff(share) < 70 + share / 10, "{got} instead of {share}");
        }
    }
}

async fn queue_groups_survive_restarts(cx: Cx) {
    let ports = [(); 4].map(|()| free_port());
    let start = async |at: usize| {
        let config = format!(
            "no_sys_acc: true\nlisten: '127.0.0.1:{}'\n\
             cluster {{ name: C, listen: '127.0.0.1:{}', routes: ['nats://127.0.0.1:{}'] }}",
            ports[at],
            ports[at + 2],
            ports[3 - at]
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        server
    };
    let mut servers = vec![start(0).await, start(1).await];
    let (mut clients, mut subs) = (Vec::new(), Vec::new());
    for at in 0..2 {
        let options = async_nats::ConnectOptions::new().retain_servers_order();
        let client = options.connect(vec![servers[at].url(), servers[1 - at].url()]).await.unwrap();
        subs.push(client.queue_subscribe("foo.bar", "workers".to_owned()).await.unwrap());
        subs.push(client.subscribe("foo.*").await.unwrap());
        clients.push(client);
    }
    let mut all = futures_util::stream::select_all(subs);
    for (restarts, counts) in [(0..0, [4, 4]), (0..2, [4, 2])] {
        for at in restarts {
            drop(servers.remove(at));
            eventually(PATIENCE, async || servers[0].varz().await["connections"] == 2).await;
            servers.insert(at, start(at).await);
        }
        meshed(&servers, &[3, 3]).await;
        for (server, count) in servers.iter().zip(counts) {
            holds_subs(server, count).await;
        }
        for number in 0..10 {
            clients[number % 2].publish("foo.bar", number.to_string().into()).await.unwrap();
            for _ in 0..3 {
                assert_eq!(all.next().await.unwrap().payload, number.to_string());
            }
        }
        assert!(all.next().now_or_never().is_none());
    }
}

async fn client_traffic_is_counted_apart(cx: Cx) {
    let mut servers = two_servers(&cx, "").await;
    let (mut one, mut two) = clients_of(&servers).await;
    one.send("SUB foo 1\r\n").await;
    two.send("SUB bar workers 1\r\n").await;
    holds_subs(&servers[0], 2).await;
    holds_subs(&servers[1], 2).await;
    round_trip(&mut two, &mut one, "foo").await;
    round_trip(&mut one, &mut two, "bar").await;
    // Each message has one byte.
    for server in &servers {
        for (way, unit) in [("in", "msgs"), ("in", "bytes"), ("out", "msgs"), ("out", "bytes")] {
            let (all, of_clients) = (format!("{way}_{unit}"), format!("{way}_client_{unit}"));
            eventually(PATIENCE, async || {
                let varz = server.varz().await;
                varz[&all] == 4 && varz[&of_clients] == 2
            })
            .await;
        }
    }
    servers[1].stop().await;
    servers[0].log_line("Router connection closed: Client Closed").await;
}

async fn slow_consumers_leave_no_interest(cx: Cx) {
    let servers = two_servers(&cx, "max_pending: 1MB").await;
    let (mut stalled, mut publisher) =
        (servers[0].raw_connected().await, servers[0].raw_connected().await);
    stalled.send("SUB foo 1\r\n").await;
    holds_subs(&servers[1], 1).await;
    let publish = format!("PUB foo 500000\r\n{}\r\n", "x".repeat(500_000));
    eventually(PATIENCE, async || {
        publisher.send(&publish).await;
        servers[0].varz().await["slow_consumers"] == 1
    })
    .await;
    drop(stalled);
    holds_subs(&servers[1], 0).await;
    servers[0].closed_for("Slow Consumer (Pending Bytes)").await;
    let closed = servers[0].connz("state=closed&subs=1").await;
    assert_eq!(closed["connections"][0]["subscriptions_list"], serde_json::json!(["foo"]));
}

async fn imports_and_exports_of_routes(cx: Cx) {
    const ALL: [&str; 3] = ["foo", "bar", "baz"];
    for (permissions, imported, exported) in [
        (
            "import: [foo, 'barrier.>'], export: {allow: ['*', 'barrier.>'], deny: foo}",
            &ALL[..1],
            &ALL[1..],
        ),
        ("import: {allow: [foo, bar, 'barrier.>'], deny: foo}", &ALL[1..2], &ALL[..]),
        ("import: {deny: foo}", &ALL[1..], &ALL[..]),
        ("export: [foo, 'barrier.>']", &ALL[..], &ALL[..1]),
        ("export: {deny: foo}", &ALL[..], &ALL[1..]),
    ] {
        let config = |more: String| {
            format!("no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1'\n{more}\n}}")
        };
        let limited = cx
            .server(&config(format!(
                "authorization {{ user: u, password: p, permissions {{ {permissions} }} }}"
            )))
            .await;
        limited.allow_lost_peers();
        let mut inside = limited.raw_connected().await;
        inside.send("SUB foo 1\r\nSUB bar 2\r\nSUB baz 3\r\n").await;
        let other = cx
            .server(&config(format!("routes: [{}]", route_to(&limited).replace("//", "//u:p@"))))
            .await;
        holds_subs(&other, imported.len()).await;
        let mut outside = other.raw_connected().await;
        assert_eq!(crossing(&mut outside, &mut inside, &ALL).await, imported);
        outside.send("SUB foo 1\r\nSUB bar 2\r\nSUB baz 3\r\n").await;
        holds_subs(&limited, 3 + exported.len()).await;
        assert_eq!(crossing(&mut inside, &mut outside, &ALL).await, exported);
        // A wildcard does not get what is denied either.
        outside.send("UNSUB 1\r\nUNSUB 2\r\nUNSUB 3\r\nSUB * 4\r\n").await;
        if permissions.contains("export: {") {
            assert_eq!(crossing(&mut inside, &mut outside, &ALL).await, exported);
        }
        drop(other);
        holds_subs(&limited, 3).await;
    }
}

const SHARING: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{stream: foo}, {service: ask}] }
    B { users: [{user: b, password: b}], imports: [{stream: {account: A, subject: foo}}, {service: {account: A, subject: ask}}] }
}";

async fn a_subscription_that_is_sent_twice(cx: Cx) {
    let servers = two_servers(&cx, SHARING).await;
    let before = servers[0].varz().await["subscriptions"].as_u64().unwrap() as usize;
    let mut publisher = log_in(servers[0].addr(), "a").await;
    // An importer's subscription counts in both accounts.
    for (user, subs) in [("a", 1), ("b", 2)] {
        let mut client = log_in(servers[1].addr(), user).await;
        client.send("SUB foo 1\r\nSUB foo 1\r\n").await;
        holds_subs(&servers[0], before + subs).await;
        publisher.send("PUB foo 2\r\nok\r\n").await;
        client.expect("MSG foo 1 2\r\nok\r\n").await;
        client.send("UNSUB 1\r\n").await;
        client.flush().await;
        holds_subs(&servers[0], before).await;
    }
}

async fn unanswered_requests_leave_no_interest(cx: Cx) {
    let servers = two_servers(&cx, SHARING).await;
    let before = servers[0].varz().await["subscriptions"].as_u64().unwrap() as usize;
    let mut service = log_in(servers[0].addr(), "a").await;
    service.send("SUB ask 1\r\n").await;
    barrier(&mut log_in(servers[1].addr(), "a").await, &mut service).await;
    let mut asker = log_in(servers[1].addr(), "b").await;
    asker.send(format!("SUB reply 1\r\n{}", "PUB ask reply 2\r\nhi\r\n".repeat(100))).await;
    service.read_msgs(100).await;
    asker.flush().await;
    service.send("UNSUB 1\r\n").await;
    // The reply subject, and at most one wildcard for all answers.
    eventually(PATIENCE, async || {
        servers[0].varz().await["subscriptions"].as_u64() <= Some(before as u64 + 2)
    })
    .await;
}
