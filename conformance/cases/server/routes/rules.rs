//! Who may connect as a server, and what may cross a route.

use crate::Cx;
use crate::cases::peers::{
    CLUSTER, alone, formed, introduce, knows, other_server, route, route_to, settle,
};
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/routes_test.go",
    cluster hashed_passwords => ["TestServerRoutesWithAuthAndBCrypt", "test/route_discovery_test.go::TestAuthSeedSolicitWorks"],
    wire clients_at_the_wrong_port => ["TestClientConnectToRoutePort"],
    wire permissions_of_routes => ["TestRoutePermsAppliedOnInboundAndOutboundRoute"],
    cluster much_interest_and_little_room => ["TestRouteSendLocalSubsWithLowMaxPending"],
    cluster round_trip_times => ["TestRouteRTT"],
    wire silent_servers_are_closed => ["TestRoutePings", "TestRouteCustomPing"],
    wire a_server_that_does_not_introduce_itself => ["TestRouteNoLeakOnAuthTimeout"],
}

async fn hashed_passwords(cx: Cx) {
    // "pw"
    let hash = "$2a$04$Q1PPVZwJOWkZvRsPJrQpJuoqOhApjKonakjjAaGPMDjnbDBr5mhZG";
    let first = format!(
        "server_name: a\ncluster {{ name: C, listen: '127.0.0.1:-1', authorization {{ user: r, password: '{hash}' }} }}"
    );
    let first = cx.server(&first).await;
    first.allow_lost_peers();
    first.allow_errors("authentication error");
    let second = |name: &str, password: &str| {
        let port = first.port_of("cluster");
        format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: ['nats://r:{password}@127.0.0.1:{port}'] }}"
        )
    };
    let wrong = cx.server(&second("b", "wrong")).await;
    wrong.allow_lost_peers();
    wrong.allow_errors("Route Error 'Authorization Violation'");
    wrong.log_line("Authorization Violation").await;
    let right = cx.server(&second("c", "pw")).await;
    right.allow_lost_peers();
    formed(&[first, right]).await;
}

async fn clients_at_the_wrong_port(cx: Cx) {
    let server = cx.server(CLUSTER).await;
    server.allow_errors("attempted to connect to route port");
    let addr = ([127, 0, 0, 1], server.port_of("cluster")).into();
    let mut client = crate::kit::Raw::tcp(addr).await;
    client.connect(json!({"verbose": false, "lang": "go"})).await;
    assert_eq!(client.last_info()["connect_urls"], json!([server.addr().to_string()]));
    client.expect_err("attempted to connect to route port").await;
    client.expect_closed().await;
}

async fn permissions_of_routes(cx: Cx) {
    let config = "no_sys_acc: true
        cluster { name: C, listen: '127.0.0.1:-1', permissions {
            import { allow: ['imp.*'], deny: [imp.bar] }, export { allow: ['exp.*'], deny: [exp.bar] } } }";
    let server = cx.server(config).await;
    server.allow_lost_peers();
    let mut other = other_server(&server, "other").await;
    assert_eq!(other.last_info()["import"], json!({"allow": ["imp.*"], "deny": ["imp.bar"]}));
    introduce(&mut other, "other", json!({})).await;
    settle(&mut other).await;
    let mut client = server.raw_connected().await;
    client.send("SUB exp.foo 1\r\nSUB imp.bar 2\r\nSUB imp.foo 3\r\n").await;
    other.expect("RS+ $G imp.foo\r\n").await;
    other.send("RS+ $G imp.foo\r\nRS+ $G exp.bar\r\nRS+ $G exp.foo\r\n").await;
    other.flush().await;
    client.send("PUB imp.foo 1\r\na\r\nPUB exp.bar 1\r\nb\r\nPUB exp.foo 1\r\nc\r\n").await;
    other.expect("RMSG $G exp.foo 1\r\nc\r\n").await;
    other.flush().await;
}

async fn much_interest_and_little_room(cx: Cx) {
    let first = alone(&cx, "server_name: a\nmax_payload: 1024\nmax_pending: 1024").await;
    let mut client = first.raw_connected().await;
    for n in 0..1000 {
        client.send(format!("SUB fo.bar.{n} {n}\r\n")).await;
    }
    client.flush().await;
    let config = format!(
        "no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}",
        route_to(&first)
    );
    let second = cx.server(&config).await;
    eventually(PATIENCE, async || second.subsz("").await["num_subscriptions"] == 1000).await;
}

async fn round_trip_times(cx: Cx) {
    let servers = crate::cases::peers::cluster(&cx, 2, "ping_interval: '1m'").await;
    for server in &servers {
        eventually(PATIENCE, async || {
            let routez = server.json("/routez").await;
            routez["routes"].as_array().unwrap().iter().any(|route| route["rtt"] != "0s")
        })
        .await;
    }
    knows(&servers[0], "nobody", false).await;
}

async fn silent_servers_are_closed(cx: Cx) {
    let config = "no_sys_acc: true
        cluster { name: C, listen: '127.0.0.1:-1', ping_interval: '50ms', ping_max: 2 }";
    let server = cx.server(config).await;
    server.allow_lost_peers();
    let mut other = route(&server, "other").await.manual_pongs();
    let sent = other.read_to_close().await;
    assert!(sent.contains("PING\r\n") && sent.contains("-ERR 'Stale Connection'"), "{sent:?}");
}

async fn a_server_that_does_not_introduce_itself(cx: Cx) {
    let config = "no_sys_acc: true
        cluster { name: C, listen: '127.0.0.1:-1', authorization { user: r, password: p, timeout: 0.1 } }";
    let server = cx.server(config).await;
    server.allow_errors("Authentication Timeout");
    let addr = ([127, 0, 0, 1], server.port_of("cluster")).into();
    let mut other = crate::kit::Raw::tcp(addr).await;
    other.info().await;
    other.expect_err("Authentication Timeout").await;
    other.expect_closed().await;
}
