//! Compression on routes.

use crate::Cx;
use crate::cases::leafs::Relay;
use crate::cases::peers::{formed, knows, route_to};
use crate::kit::{PATIENCE, Server, eventually};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

crate::cases! {
    "server/routes_test.go",
    cluster each_side_chooses_for_itself => ["TestRouteCompressionMatrixModes", "TestRouteCompressionWithOlderServer"],
    cluster compressed_messages_are_shorter => ["TestRouteCompression"],
    cluster servers_that_were_told_of => ["TestRouteCompressionImplicitRoute"],
    cluster slow_routes_are_compressed_more => ["TestRouteCompressionAuto"],
    cluster a_server_that_says_nothing => ["TestRouteCompressionStaleConnectionUsesClusterPingMax"],
    cluster many_messages_stay_whole => ["TestRouteMsgWithManyHeadersDoesNotCorruptJSON"],
}

async fn member(cx: &Cx, name: &str, routes: &str, block: &str) -> Server {
    let config = format!(
        "server_name: {name}\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', \
         routes: [{routes}], {block} }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

/// What a server says of its routes to the server `to`.
async fn modes(server: &Server, to: &str) -> Vec<String> {
    let routez = server.json("/routez").await;
    let routes = routez["routes"].as_array().cloned().unwrap_or_default();
    let routes = routes.iter().filter(|route| route["remote_name"] == to);
    let mut modes: Vec<_> =
        routes.map(|route| route["compression"].as_str().unwrap_or_default().to_owned()).collect();
    modes.dedup();
    modes
}

/// A message from one server to another.
async fn passes(from: &Server, to: &Server, subject: &str) {
    let mut sub = to.raw_connected().await;
    sub.send(format!("SUB {subject} 1\r\n")).await;
    sub.flush().await;
    knows(from, subject, true).await;
    let mut publisher = from.raw_connected().await;
    let payload = "x".repeat(128);
    publisher.send(format!("PUB {subject} 128\r\n{payload}\r\n")).await;
    sub.expect(&format!("MSG {subject} 1 128\r\n{payload}\r\n")).await;
}

async fn each_side_chooses_for_itself(cx: Cx) {
    crate::exercises!("config_keys", "cluster|compression");
    for (one, other, wanted) in [
        ("off", "on", ["off", "off"]),
        ("accept", "accept", ["off", "off"]),
        ("accept", "on", ["s2_fast", "s2_fast"]),
        ("accept", "best", ["s2_best", "s2_best"]),
        ("on", "accept", ["s2_fast", "s2_fast"]),
        ("on", "better", ["s2_fast", "s2_better"]),
        ("better", "off", ["off", "off"]),
        ("best", "better", ["s2_best", "s2_better"]),
        ("on", "'not supported'", ["not supported", "not supported"]),
        ("'not supported'", "on", ["not supported", "not supported"]),
    ] {
        for pool in [-1, 3] {
            let block = |mode: &str| format!("compression: {mode}, pool_size: {pool}");
            let a = member(&cx, "a", "", &block(one)).await;
            let b = member(&cx, "b", &route_to(&a), &block(other)).await;
            let servers = [a, b];
            formed(&servers).await;
            let [a, b] = servers;
            passes(&a, &b, "foo").await;
            passes(&b, &a, "bar").await;
            assert_eq!(modes(&a, "b").await, [wanted[0]], "{one} with {other}");
            assert_eq!(modes(&b, "a").await, [wanted[1]], "{one} with {other}");
        }
    }
}

async fn compressed_messages_are_shorter(cx: Cx) {
    let a = member(&cx, "a", "", "compression: on, pool_size: -1").await;
    let relay = Relay::to(a.port_of("cluster")).await;
    let routes = format!("'nats://127.0.0.1:{}'", relay.port);
    let b = member(&cx, "b", &routes, "compression: on, pool_size: -1").await;
    let servers = [a, b];
    formed(&servers).await;
    let [a, b] = servers;
    let mut sub = b.raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    knows(&a, "foo", true).await;
    let before = relay.answered();
    let mut publisher = a.raw_connected().await;
    for letter in "ABCDEFGHIJ".chars() {
        let payload = letter.to_string().repeat(10_000);
        publisher.send(format!("PUB foo 10000\r\n{payload}\r\n")).await;
        sub.expect(&format!("MSG foo 1 10000\r\n{payload}\r\n")).await;
    }
    let sent = relay.answered() - before;
    assert!((1..20_000).contains(&sent), "{sent}");
}

async fn servers_that_were_told_of(cx: Cx) {
    let a = member(&cx, "a", "", "").await;
    let b = member(&cx, "b", &route_to(&a), "compression: fast").await;
    let c = member(&cx, "c", &route_to(&a), "compression: best").await;
    let servers = [a, b, c];
    formed(&servers).await;
    for (at, to, wanted) in [
        (0, "b", "s2_fast"),
        (0, "c", "s2_best"),
        (1, "a", "s2_fast"),
        (1, "c", "s2_fast"),
        (2, "a", "s2_best"),
        (2, "b", "s2_best"),
    ] {
        assert_eq!(modes(&servers[at], to).await, [wanted], "{at} to {to}");
    }
}

async fn slow_routes_are_compressed_more(cx: Cx) {
    let a = member(&cx, "a", "", "compression: s2_fast").await;
    let relay = Relay::to(a.port_of("cluster")).await;
    let config = |rtts: &str| {
        format!(
            "server_name: b\nno_sys_acc: true\nping_interval: '500ms'\ncluster {{ name: C, listen: '127.0.0.1:-1', \
             routes: ['nats://127.0.0.1:{}'], compression: {{mode: s2_auto, rtt_thresholds: [{rtts}]}} }}",
            relay.port
        )
    };
    let b = cx.server(&config("'100ms', '200ms', '300ms'")).await;
    b.allow_lost_peers();
    for (rtt, level) in
        [(0, "s2_uncompressed"), (150, "s2_fast"), (250, "s2_better"), (350, "s2_best")]
    {
        relay.set_rtt(Duration::from_millis(rtt));
        eventually(PATIENCE, async || modes(&b, "a").await == [level]).await;
    }
    b.reload(&config("'0ms', '100ms', '0ms', '300ms'")).await;
    relay.set_rtt(Duration::ZERO);
    eventually(PATIENCE, async || modes(&b, "a").await == ["s2_fast"]).await;
    let off = "server_name: a\nno_sys_acc: true\ncluster { name: C, listen: '127.0.0.1:-1', compression: off }";
    a.reload(off).await;
    eventually(PATIENCE, async || modes(&b, "a").await == ["off"]).await;
    eventually(PATIENCE, async || modes(&a, "b").await == ["off"]).await;
}

async fn a_server_that_says_nothing(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!(
        "no_sys_acc: true\nping_max: 100\ncluster {{ name: C, listen: '127.0.0.1:-1', compression: s2_fast, \
         ping_interval: '50ms', ping_max: 1, pool_size: -1, routes: ['nats://{}'] }}",
        listener.local_addr().unwrap()
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    let (mut silent, _) = listener.accept().await.unwrap();
    let mut said = Vec::new();
    let closed = tokio::time::timeout(Duration::from_secs(3), silent.read_to_end(&mut said)).await;
    assert!(closed.is_ok(), "{:?}", String::from_utf8_lossy(&said));
}

async fn many_messages_stay_whole(cx: Cx) {
    let a = member(&cx, "a", "", "compression: s2_fast").await;
    let b = member(&cx, "b", &route_to(&a), "compression: s2_fast").await;
    let servers = [a, b];
    formed(&servers).await;
    let [a, b] = servers;
    let mut sub = b.raw().await;
    sub.connect(serde_json::json!({"verbose": false, "headers": true})).await;
    sub.send("SUB svc.* 1\r\n").await;
    sub.flush().await;
    knows(&a, "svc.*", true).await;
    let publish = async |producer: usize| {
        let mut client = a.raw().await;
        client.connect(serde_json::json!({"verbose": false, "headers": true})).await;
        for n in 0..300 {
            let headers = format!("NATS/1.0\r\nProducer: {producer}\r\nNumber: {n}\r\n\r\n");
            let body = format!("{{\"n\":{n},\"filler\":\"{}\"}}", "x".repeat(n * 37 % 12_000));
            let (head, total) = (headers.len(), headers.len() + body.len());
            client.send(format!("HPUB svc.{producer} {head} {total}\r\n{headers}{body}\r\n")).await;
        }
        client.flush().await;
    };
    let receive = async {
        let mut next = [0; 4];
        for _ in 0..1200 {
            let msg = sub.read_msg().await;
            let producer: usize = msg.subject[4..].parse().unwrap();
            let body: serde_json::Value = serde_json::from_str(&msg.payload).unwrap();
            assert_eq!(body["n"], next[producer]);
            let headers = msg.headers.unwrap();
            assert!(headers.contains(&format!("\r\nNumber: {}\r\n", next[producer])), "{headers}");
            next[producer] += 1;
        }
    };
    tokio::join!(publish(0), publish(1), publish(2), publish(3), receive);
}
