//! Servers that join a cluster under less usual conditions: TLS, wrong passwords, other addresses, and
//! clusters that grow together.

use crate::Cx;
use crate::cases::peers::{formed, knows, remotes, route_to};
use crate::kit::tls::Authority;
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port, never};
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

crate::cases! {
    "server/routes_test.go",
    cluster a_chain_with_tls => ["TestTLSChainedSolicitWorks"],
    cluster certificates_without_addresses => ["TestRouteSaveTLSName"],
    cluster certificates_of_known_servers => ["TestTLSRoutesCertificateImplicitAllowPass", "TestTLSRoutesCertificateImplicitAllowFail"],
    cluster a_wrong_password_is_tried_calmly => ["TestRoutePoolBadAuthNoRunawayCreateRoute"],
    cluster two_clusters_become_one => ["TestRouteImplicitJoinsSeparateGroups"],
    cluster interest_that_changes_hands => ["TestRouteSubUnsubRaceLosesRemoteInterest", "TestClusterQueueGroupWeightTrackingLeak"],
    cluster a_server_that_answers_first => ["TestRoutePoolFirstPongBlocksChain"],
    cluster names_are_agreed_on => ["TestRouteNoRaceOnClusterNameNegotiation"],
    wire over_ipv6 => ["TestRouteUseIPv6"],
    wire a_server_without_tls => ["TestRouteLockReleasedOnTLSFailure"],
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

fn tls(authority: &Authority, names: &[&str], more: &str) -> String {
    let own = authority.issue(names);
    format!(
        "tls {{ cert_file: '{}', key_file: '{}', ca_file: '{}', {more} }}",
        own.cert.display(),
        own.key.display(),
        authority.ca().display()
    )
}

async fn a_chain_with_tls(cx: Cx) {
    let tls = tls(&Authority::new(cx.dir(), "ca"), &["127.0.0.1"], "");
    let mut servers: Vec<Server> = Vec::new();
    for name in ["a", "b", "c"] {
        let known = servers.last().map(route_to).unwrap_or_default();
        servers.push(member(&cx, name, &known, &tls).await);
    }
    formed(&servers).await;
    let mut sub = servers[0].raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    knows(&servers[2], "foo", true).await;
    servers[2].raw_connected().await.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG foo 1 2\r\nok\r\n").await;
}

async fn certificates_without_addresses(cx: Cx) {
    let tls = tls(&Authority::new(cx.dir(), "ca"), &["localhost"], "");
    let first = member(&cx, "a", "", &tls).await;
    let config = |name: &str, host: &str| {
        format!(
            "server_name: {name}\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', \
             routes: ['nats://{host}:{}'], {tls} }}",
            first.port_of("cluster")
        )
    };
    let second = cx.server(&config("b", "localhost")).await;
    let third = cx.server(&config("c", "localhost")).await;
    // Servers tell each other only their addresses, and try those, too.
    for server in [&first, &second, &third] {
        server.allow_lost_peers();
        server.allow_errors("TLS route handshake error");
    }
    let reloaded = config("b", "127.0.0.1");
    let servers = [first, second, third];
    formed(&servers).await;
    let configured = async || {
        let routez = servers[1].json("/routez").await;
        let routes = routez["routes"].as_array().cloned().unwrap_or_default();
        let configured = routes.iter().filter(|route| route["is_configured"] == true);
        configured.filter_map(|route| route["rid"].as_u64()).max()
    };
    let before = configured().await;
    servers[1].reload(&reloaded).await;
    eventually(PATIENCE, async || configured().await > before).await;
    formed(&servers).await;
}

async fn certificates_of_known_servers(cx: Cx) {
    crate::exercises!("config_keys", "cluster.tls|verify_cert_and_check_known_urls");
    let authority = Authority::new(cx.dir(), "ca");
    for (host, joins) in [("localhost", true), ("127.0.0.1", false)] {
        let tls = tls(
            &authority,
            &["localhost"],
            &format!("verify_cert_and_check_known_urls: true, insecure: {}", !joins),
        );
        let ports = [free_port(), free_port()];
        let routes = ports.map(|port| format!("'nats://{host}:{port}'")).join(", ");
        let mut servers = Vec::new();
        for (name, port) in ["a", "b"].iter().zip(ports) {
            let config = format!(
                "server_name: {name}\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:{port}', \
                 routes: [{routes}], {tls} }}"
            );
            let server = cx.server(&config).await;
            server.allow_lost_peers();
            for line in [
                "authentication error",
                "Route Error 'Authorization Violation'",
                "TLS route handshake error",
            ] {
                server.allow_errors(line);
            }
            servers.push(server);
        }
        match joins {
            true => formed(&servers).await,
            false => {
                servers[0].log_line("authentication error").await;
                // A server lists its own attempt until the refusal arrives.
                let has_accepted = async || {
                    let routez = servers[0].json("/routez").await;
                    routez["routes"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .any(|it| it["port"] != ports[1])
                };
                never(Duration::from_millis(500), has_accepted).await;
            }
        }
    }
}

async fn a_wrong_password_is_tried_calmly(cx: Cx) {
    let login = "authorization { user: me, password: correct, timeout: 5 }";
    let a = member(&cx, "a", "", &format!("pool_size: 4, {login}")).await;
    a.allow_errors("authentication error");
    let port = a.port_of("cluster");
    let config = |password: &str| {
        format!(
            "server_name: b\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', pool_size: 5, \
             routes: ['nats://me:{password}@127.0.0.1:{port}'] }}"
        )
    };
    let b = cx.server(&config("wrong")).await;
    b.allow_lost_peers();
    b.allow_errors("Route Error 'Authorization Violation'");
    let refused = || a.log().matches("authentication error").count();
    eventually(PATIENCE, async || refused() > 0).await;
    never(Duration::from_secs(2), async || refused() > 10).await;
    b.reload(&config("correct")).await;
    formed(&[a, b]).await;
}

async fn two_clusters_become_one(cx: Cx) {
    for settings in ["pool_size: -1, compression: off", "pool_size: 3, compression: on"] {
        let a = member(&cx, "a", "", settings).await;
        let b = member(&cx, "b", &route_to(&a), settings).await;
        let c = member(&cx, "c", &route_to(&a), settings).await;
        let first = [a, b, c];
        formed(&first).await;
        let d = member(&cx, "d", "", settings).await;
        let e = member(&cx, "e", &route_to(&d), settings).await;
        let second = [d, e];
        formed(&second).await;
        let routes = format!("{}, {}", route_to(&first[0]), route_to(&second[0]));
        let config = format!(
            "server_name: c\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', \
             routes: [{routes}], {settings} }}"
        );
        first[2].reload(&config).await;
        formed(&first.into_iter().chain(second).collect::<Vec<_>>()).await;
    }
}

async fn interest_that_changes_hands(cx: Cx) {
    let a = member(&cx, "a", "", "").await;
    let b = member(&cx, "b", &route_to(&a), "").await;
    let servers = [a, b];
    formed(&servers).await;
    let [a, b] = servers;
    let (mut old, mut new) = (a.raw_connected().await, a.raw_connected().await);
    let lines = |verb: &str, end: &dyn Fn(usize) -> String| {
        (0..200).map(|n| format!("{verb} {}\r\n", end(n))).collect::<String>()
    };
    for round in 0..10 {
        let subscribe = lines("SUB", &|n| format!("foo.{round}.{n} {n}"));
        old.send(&subscribe).await;
        old.flush().await;
        // One connection gives up what the other one begins to want.
        let leave = lines("UNSUB", &|n| n.to_string());
        tokio::join!(old.send(leave), new.send(subscribe));
        old.flush().await;
        new.send(format!("SUB last.{round} last{round}\r\n")).await;
        new.flush().await;
        knows(&b, &format!("last.{round}"), true).await;
        let mut publisher = b.raw_connected().await;
        publisher.send(lines("PUB", &|n| format!("foo.{round}.{n} 0\r\n"))).await;
        assert_eq!(new.read_msgs(200).await.len(), 200);
        new.send(lines("UNSUB", &|n| n.to_string())).await;
        new.flush().await;
    }
    old.send("SUB group queue 1\r\n").await;
    old.flush().await;
    knows(&b, "group", true).await;
    old.send("UNSUB 1\r\n").await;
    knows(&b, "group", false).await;
}

async fn a_server_that_answers_first(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let config = format!(
        "server_name: a\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', pool_size: 3, \
         compression: off, ping_interval: '100ms', ping_max: 50, routes: ['nats://127.0.0.1:{port}'] }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    let (stream, _) = listener.accept().await.unwrap();
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    let mut until = async |stream: &mut BufReader<_>, wanted: &str| {
        while !line.starts_with(wanted) {
            line.clear();
            let read = tokio::time::timeout(PATIENCE, stream.read_line(&mut line)).await;
            assert_ne!(read.unwrap().unwrap(), 0, "closed instead of {wanted}");
        }
        line.clear();
    };
    until(&mut stream, "CONNECT").await;
    until(&mut stream, "PING").await;
    let info = json!({
        "server_id": "MOCK", "server_name": "mock", "host": "127.0.0.1", "port": port, "cluster": "C",
        "headers": true, "proto": 1, "route_pool_size": 3,
    });
    stream.write_all(format!("PONG\r\nINFO {info}\r\n").as_bytes()).await.unwrap();
    until(&mut stream, "INFO").await;
    until(&mut stream, "PING").await;
    stream.write_all(b"PONG\r\n").await.unwrap();
    // The pool goes on growing.
    tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
}

async fn names_are_agreed_on(cx: Cx) {
    let accounts = "accounts { A {}, B {}, D {} }";
    let block = "listen: '127.0.0.1:-1', pool_size: 5, accounts: [A, B, D]";
    for _ in 0..3 {
        let a = cx.server(&format!("server_name: a\n{accounts}\ncluster {{ {block} }}")).await;
        let b = cx
            .server(&format!(
                "server_name: b\n{accounts}\ncluster {{ name: ZZZZZZ, {block}, routes: [{}] }}",
                route_to(&a)
            ))
            .await;
        let servers = [a, b];
        servers.iter().for_each(Server::allow_lost_peers);
        formed(&servers).await;
        assert_eq!(servers[0].raw().await.info().await["cluster"], "ZZZZZZ");
    }
}

async fn over_ipv6(cx: Cx) {
    crate::kit::needs_ipv6();
    let port = free_port();
    let config = format!("no_sys_acc: true\ncluster {{ name: C, host: '::1', port: {port} }}");
    let server = cx.server(&config).await;
    let info = Raw::tcp(([0, 0, 0, 0, 0, 0, 0, 1], port).into()).await.info().await;
    assert_eq!((&info["host"], &info["port"]), (&json!("::1"), &json!(port)));
    drop(server);
}

async fn a_server_without_tls(cx: Cx) {
    let tls = tls(&Authority::new(cx.dir(), "ca"), &["localhost"], "timeout: 0.25");
    let server = member(&cx, "a", "", &tls).await;
    server.allow_errors("TLS route handshake error");
    server.allow_errors("TLS handshake timeout");
    let mut raw = Raw::tcp(([127, 0, 0, 1], server.port_of("cluster")).into()).await;
    let _ = raw.try_send("CONNECT {}\r\n").await;
    server.log_line("TLS route handshake error").await;
    raw.read_to_close().await;
    assert_eq!(remotes(&server).await.len(), 0);
}
