//! Answers come back across gateways, also to subscribers that the other cluster does not know yet.

use super::members::{member, pair};
use crate::Cx;
use crate::cases::leafs::Relay;
use crate::cases::peers::formed;
use crate::cases::server::accounts::answer;
use crate::cases::superclusters::{called, connected, knows, port};
use crate::cases::traffic::barrier;
use crate::kit::{Raw, Server};
use serde_json::json;
use std::time::Duration;
use tokio::net::TcpListener;

crate::cases! {
    "server/gateway_test.go",
    wire new_subscriptions_have_a_way_back => ["TestGatewayMapReplyOnlyForRecentSub"],
    cluster answers_for_all_who_want_them => ["TestGatewaySendReplyAcrossGateways"],
    cluster answers_for_others_of_the_cluster => ["TestGatewaySendReplyAcrossGateways"],
    cluster answers_to_answers => ["TestGatewayPingPongReplyAcrossGateways"],
    cluster clients_do_not_see_the_way_back => ["TestGatewayClientsDontReceiveMsgsOnGWPrefix"],
    cluster many_requests_at_once => ["TestGatewayReplyMapTracking"],
    cluster answers_from_leaf_nodes => [],
    cluster leaf_nodes_answer_where_they_may => ["server/leafnode_test.go::TestLeafNodePermissionWithGateways"],
}

async fn new_subscriptions_have_a_way_back(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = member(&cx, "A", &[("B", port)], "").await;
    let mut other = called(&listener, "B", json!({})).await;
    connected(&server, 1, 0).await;
    let mut client = server.raw_connected().await;
    client.send("SUB inbox.* 1\r\nPUB foo inbox.1 2\r\nok\r\n").await;
    let mut request = async || loop {
        let line = other.read_line().await;
        if line.starts_with("RMSG") {
            assert_eq!(other.read_line().await, "ok");
            return line;
        }
    };
    let line = request().await;
    let reply = line.split(' ').nth(3).unwrap();
    let path = reply.strip_suffix("inbox.1").unwrap();
    assert!(path.starts_with("_GR_.") && path.len() == 19, "{line}");
    client.send("PUB foo else 2\r\nok\r\n").await;
    assert_eq!(request().await, "RMSG $G foo else 2");
    client.expect_nothing(Duration::from_millis(2500)).await;
    client.send("PUB foo inbox.1 2\r\nok\r\n").await;
    assert_eq!(request().await, "RMSG $G foo inbox.1 2");
}

/// A cluster A of two servers, and B with one. B calls the first of A; routes pass the relay.
async fn clusters(cx: &Cx, pool: &str) -> ([Server; 2], Server, Relay) {
    let b = member(cx, "B", &[], "").await;
    let port = port(&b).await;
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}], {pool} }}");
    let a1 = member(cx, "A", &[("B", port)], &cluster("")).await;
    connected(&a1, 1, 1).await;
    let relay = Relay::to(a1.port_of("cluster")).await;
    let route = format!("'nats-route://127.0.0.1:{}'", relay.port);
    let a2 = member(cx, "A", &[("B", port)], &cluster(&route)).await;
    connected(&b, 1, 2).await;
    let a = [a1, a2];
    formed(&a).await;
    // Of a pool, the route of this very account must be there.
    barrier(&mut a[0].raw_connected().await, &mut a[1].raw_connected().await).await;
    (a, b, relay)
}

/// A client that subscribed to this, as all of these servers know.
async fn service(at: &Server, from: &[Server], cluster: &str, subs: &str) -> Raw {
    let mut client = at.raw_connected().await;
    client.send(subs).await;
    client.flush().await;
    for server in from {
        let subject = subs.split(' ').nth(1).unwrap();
        knows(server, cluster, "$G", subject, true).await;
    }
    client
}

async fn answers_for_all_who_want_them(cx: Cx) {
    for pool in ["pool_size: -1", "pool_size: 5", "accounts: ['$G']"] {
        let (a, b, relay) = clusters(&cx, pool).await;
        let mut service = service(&b, &a, "B", "SUB foo 1\r\nSUB bar 2\r\n").await;
        for server in &a {
            for subscribes in [true, false] {
                let mut client = server.raw_connected().await;
                if subscribes {
                    client.send("SUB bar 1\r\n").await;
                }
                client.send("PUB foo bar 5\r\nhello\r\n").await;
                let request = service.read_msg().await;
                assert_eq!(request.reply.as_deref(), Some("bar"));
                answer(&mut service, &request, "reply").await;
                if subscribes {
                    assert_eq!(client.read_msg().await.brief(), "bar 1 reply");
                }
                assert_eq!(service.read_msg().await.brief(), "bar 2 reply");
                client.expect_nothing(Duration::from_millis(50)).await;
                service.expect_nothing(Duration::from_millis(1)).await;
            }
        }
        // On a slow route the answer comes to the first server before the subscription does.
        ask_by_a_slow_route(&a[1], &mut service, &relay).await;
    }
}

/// A new client asks, and gets one answer on the subject `late`.
async fn ask_by_a_slow_route(server: &Server, service: &mut Raw, relay: &Relay) {
    let mut client = server.raw_connected().await;
    relay.set_rtt(Duration::from_millis(400));
    client.send("SUB late 1\r\nPUB foo late 5\r\nhello\r\n").await;
    let request = service.read_msg().await;
    answer(service, &request, "reply").await;
    assert_eq!(client.read_msg().await.brief(), "late 1 reply");
    relay.set_rtt(Duration::ZERO);
    client.expect_nothing(Duration::from_millis(250)).await;
}

/// An answer that is sent to the server that asked also reaches subscribers on the other one.
async fn answers_for_others_of_the_cluster(cx: Cx) {
    for pool in ["pool_size: -1", "pool_size: 5", "accounts: ['$G']"] {
        let (a, b, relay) = clusters(&cx, pool).await;
        let mut service = service(&b, &a, "B", "SUB foo 1\r\n").await;
        let mut beside = a[0].raw_connected().await;
        beside.send("SUB late 1\r\n").await;
        barrier(&mut a[1].raw_connected().await, &mut beside).await;
        ask_by_a_slow_route(&a[1], &mut service, &relay).await;
        assert_eq!(beside.read_msg().await.brief(), "late 1 reply");
        beside.flush().await;
    }
}

async fn answers_to_answers(cx: Cx) {
    let (a, b, _relay) = clusters(&cx, "").await;
    let mut service = service(&b, &a, "B", "SUB foo 1\r\nSUB back 2\r\n").await;
    for server in &a {
        let mut client = server.raw_connected().await;
        client.send("SUB inbox 1\r\nPUB foo inbox 2\r\nhi\r\n").await;
        let reply = service.read_msg().await.reply.unwrap();
        service.send(format!("PUB {reply} back 5\r\nhello\r\n")).await;
        let msg = client.read_msg().await;
        assert_eq!((&*msg.payload, msg.reply.as_deref()), ("hello", Some("back")));
        client.send("PUB back 3\r\nbye\r\n").await;
        let msg = service.read_msg().await;
        assert_eq!((&*msg.brief(), msg.reply), ("back 2 bye", None));
    }
}

async fn clients_do_not_see_the_way_back(cx: Cx) {
    let [a, b] = pair(&cx, "").await;
    b.allow_errors("Publish Violation");
    let mut service = b.raw_connected().await;
    service.send("SUB foo 1\r\n").await;
    service.flush().await;
    let mut all = b.raw_connected().await;
    all.send("SUB > 2\r\n").await;
    all.flush().await;
    knows(&a, "B", "$G", ">", true).await;
    let mut client = a.raw_connected().await;
    client.send("SUB inbox.* 1\r\nPUB foo inbox.1 7\r\nrequest\r\n").await;
    let request = service.read_msg().await;
    assert_eq!(request.reply.as_deref(), Some("inbox.1"));
    answer(&mut service, &request, "reply").await;
    assert_eq!(client.read_msg().await.brief(), "inbox.1 1 reply");
    assert_eq!(all.read_msg().await.brief(), "foo 2 request");
    // It comes by the cluster that asked.
    assert_eq!(all.read_msg().await.brief(), "inbox.1 2 reply");
    all.expect_nothing(Duration::from_millis(100)).await;
    service.send("PUB _GR_.AAAAAA.BBBBBB.inbox 2\r\nno\r\n").await;
    let text = "Permissions Violation for Publish to \"_GR_.AAAAAA.BBBBBB.inbox\"";
    service.expect_err(text).await;
}

async fn many_requests_at_once(cx: Cx) {
    const TOTAL: usize = 100;
    let [a, b] = pair(&cx, "").await;
    let mut service = service(&b, std::slice::from_ref(&a), "B", "SUB foo 1\r\n").await;
    let mut client = a.raw_connected().await;
    client.send("SUB bar.> 1\r\n").await;
    for n in 0..TOTAL {
        client.send(format!("PUB foo bar.{n} 7\r\nrequest\r\n")).await;
    }
    let requests = service.read_msgs(TOTAL).await;
    for (n, request) in requests.iter().enumerate() {
        assert_eq!(request.reply, Some(format!("bar.{n}")));
        answer(&mut service, request, "reply").await;
    }
    for n in 0..TOTAL {
        assert_eq!(client.read_msg().await.brief(), format!("bar.{n} 1 reply"));
    }
    client.flush().await;
}

async fn answers_from_leaf_nodes(cx: Cx) {
    crate::exercises!("gap_areas", "11.5");
    let hub = "accounts { SYS {} }\nsystem_account: SYS\nleafnodes { listen: '127.0.0.1:-1' }\n";
    let config = |name, remotes: &[(&str, u16)]| {
        format!("{hub}{}", crate::cases::superclusters::gateway(name, remotes, ""))
    };
    let b = cx.server(&config("B", &[])).await;
    let a = cx.server(&config("A", &[("B", port(&b).await)])).await;
    for server in [&a, &b] {
        server.allow_errors("Error connecting to implicit gateway");
        server.allow_errors("Error connecting to explicit gateway");
        connected(server, 1, 1).await;
    }
    let url = format!("nats://127.0.0.1:{}", crate::cases::peers::leaf_port(&b).await);
    let leaf = cx.server(&format!("leafnodes {{ remotes: [{{ url: '{url}' }}] }}")).await;
    let mut service = leaf.raw_connected().await;
    service.send("SUB foo 1\r\n").await;
    service.flush().await;
    knows(&a, "B", "$G", "foo", true).await;
    for n in 0..3 {
        let mut client = a.raw_connected().await;
        client.send(format!("SUB inbox.{n} 1\r\nPUB foo inbox.{n} 2\r\nhi\r\n")).await;
        let request = service.read_msg().await;
        assert_eq!(request.reply, Some(format!("inbox.{n}")));
        answer(&mut service, &request, "ok").await;
        assert_eq!(client.read_msg().await.brief(), format!("inbox.{n} 1 ok"));
    }
}

async fn leaf_nodes_answer_where_they_may(cx: Cx) {
    let accounts = |permissions: &str| {
        format!(
            "system_account: SYS\naccounts {{ SYS {{}}, L {{ users: [
                {{user: l, password: l}}, {{user: leaf, password: leaf, {permissions}}}] }} }}\n"
        )
    };
    let gateway = crate::cases::superclusters::gateway;
    let us = cx.server(&format!("{}{}", accounts(""), gateway("US", &[], ""))).await;
    // EU ends first, and US may call it again at once.
    us.allow_errors("Error connecting to implicit gateway");
    let remotes = [("US", port(&us).await)];
    let eu = format!(
        "leafnodes {{ listen: '127.0.0.1:-1' }}\n{}{}",
        accounts("permissions: {publish: bar, subscribe: foo}"),
        gateway("EU", &remotes, "")
    );
    let eu = cx.server(&eu).await;
    for server in [&us, &eu] {
        connected(server, 1, 1).await;
    }
    let url = format!("nats://leaf:leaf@127.0.0.1:{}", crate::cases::peers::leaf_port(&eu).await);
    let leaf = cx.server(&format!("leafnodes {{ remotes: [{{ url: '{url}' }}] }}")).await;
    let mut service = leaf.raw_connected().await;
    service.send("SUB foo 1\r\n").await;
    service.flush().await;
    knows(&us, "EU", "L", "foo", true).await;
    let mut client = crate::cases::server::accounts::enter(&us, "l").await;
    client.send("SUB bar 1\r\nSUB baz 2\r\n").await;
    client.flush().await;
    knows(&eu, "US", "L", "bar", true).await;
    knows(&eu, "US", "L", "baz", true).await;
    // EU passes the interest on only after it shows it, so a request could overtake it.
    crate::cases::leafs::told(&leaf, "bar", true).await;
    for (reply, gets_it) in [("bar", true), ("baz", false), ("bar", true)] {
        client.send(format!("PUB foo {reply} 2\r\nhi\r\n")).await;
        let request = service.read_msg().await;
        answer(&mut service, &request, reply).await;
        if gets_it {
            assert_eq!(client.read_msg().await.brief(), format!("{reply} 1 {reply}"));
        }
    }
}
