//! TLS between servers.

use crate::Cx;
use crate::cases::peers::{formed, knows, leaf_port, route_to};
use crate::kit::tls::{Authority, Identity};
use crate::kit::{PATIENCE, Raw, eventually};
use std::time::Duration;

crate::cases! {
    "test/cluster_tls_test.go",
    cluster clusters_with_tls => ["TestTLSClusterConfig": "servers with certificates form a cluster", "TestBasicTLSClusterPubSub": "messages cross encrypted routes", "server/routes_test.go::TestTLSSeedSolicitWorks": "a third server that learned of the second", "server/routes_test.go::TestRouteTLSHandshakeError": "a server without TLS"],
    cluster names_in_certificates => ["TestClusterTLSInsecure"],
    cluster leaf_nodes_that_begin_with_tls => ["server/leafnode_test.go::TestLeafNodeTLSHandshakeFirst", "server/leafnode_test.go::TestLeafNodeTLSHandshakeFirstVerifyNoInfoSent"],
    cluster leaf_nodes_with_tls => ["test/leafnode_test.go::TestLeafNodeTLS", "server/leafnode_test.go::TestLeafNodeTLSWithCerts"],
}

/// A `tls` block with a certificate for these names.
fn tls(authority: &Authority, names: &[&str], more: &str) -> String {
    let Identity { cert, key } = authority.issue(names);
    let ca = authority.ca();
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, timeout: 5, {more} }}")
}

async fn clusters_with_tls(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let config = |name: &str, routes: &str| {
        let tls = tls(&authority, &["127.0.0.1", "localhost"], "");
        format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {tls} }}"
        )
    };
    let first = cx.server(&config("a", "")).await;
    first.allow_errors("TLS route handshake error");
    let second = cx.server(&config("b", &route_to(&first))).await;
    let third = cx.server(&config("c", &route_to(&second))).await;
    for server in [&second, &third] {
        server.allow_lost_peers();
    }
    let plain =
        format!("cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}", route_to(&first));
    let plain = cx.server(&plain).await;
    plain.allow_lost_peers();
    plain.allow_errors("Router parser ERROR");
    plain.allow_errors("Router parser error");
    first.log_line("TLS route handshake error").await;
    let servers = [first, second, third];
    formed(&servers).await;
    let mut sub = servers[0].raw_connected().await;
    sub.send("SUB foo 22\r\n").await;
    sub.flush().await;
    for from in &servers[1..] {
        knows(from, "foo", true).await;
        let mut publisher = from.raw_connected().await;
        let large = "x".repeat(100_000);
        publisher.send(format!("PUB foo {}\r\n{large}\r\n", large.len())).await;
        assert_eq!(sub.read_msg().await.payload, large);
    }
}

async fn names_in_certificates(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let config = |more: &str, routes: &str| {
        let tls = tls(&authority, &["other.example"], more);
        format!("cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {tls} }}")
    };
    let first = cx.server(&config("", "")).await;
    first.allow_lost_peers();
    first.allow_errors("TLS route handshake error");
    let strict = cx.server(&config("", &route_to(&first))).await;
    strict.allow_lost_peers();
    strict.allow_errors("TLS route handshake error");
    strict.log_line("TLS route handshake error").await;
    drop(strict);
    let insecure = cx.server(&config("insecure: true", &route_to(&first))).await;
    insecure.allow_lost_peers();
    insecure.log_line("solicited routes will not be verified").await;
    eventually(PATIENCE, async || !crate::cases::peers::remotes(&insecure).await.is_empty()).await;
}

async fn leaf_nodes_that_begin_with_tls(cx: Cx) {
    let (authority, next) = (Authority::new(cx.dir(), "ca"), Authority::new(cx.dir(), "next"));
    let hub_with = |authority: &Authority, first: &str| {
        let tls = tls(authority, &["localhost"], &format!("handshake_first: {first}"));
        format!("leafnodes {{ listen: '127.0.0.1:-1', {tls} }}")
    };
    let hub = cx.server(&hub_with(&authority, "true")).await;
    hub.allow_failed_writes();
    hub.allow_errors("TLS leafnode handshake error");
    let port = leaf_port(&hub).await;
    let mut silent = Raw::tcp(([127, 0, 0, 1], port).into()).await;
    silent.expect_nothing(Duration::from_millis(500)).await;
    drop(silent);
    let leaf = async |authority: &Authority, first: bool| {
        let tls = tls(authority, &["leaf"], &format!("handshake_first: {first}"));
        let url = format!("url: 'tls://localhost:{port}'");
        let leaf = format!("leafnodes {{ reconnect: '100ms', remotes: [{{ {url}, {tls} }}] }}");
        let leaf = cx.server(&leaf).await;
        leaf.allow_lost_peers();
        leaf.allow_errors("TLS leafnode handshake error");
        leaf
    };
    let connected = async |count: usize| {
        eventually(PATIENCE, async || hub.json("/leafz").await["leafnodes"] == count).await;
    };
    let waits_for_info = leaf(&authority, false).await;
    waits_for_info.log_line("Leafnode connection closed").await;
    let begins = leaf(&authority, true).await;
    connected(1).await;
    drop((waits_for_info, begins));
    connected(0).await;

    // With a delay, both kinds may come. New certificates count at once.
    hub.reload(&hub_with(&next, "'100ms'")).await;
    let _both = (leaf(&next, false).await, leaf(&next, true).await);
    connected(2).await;
}

async fn leaf_nodes_with_tls(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let hub = format!(
        "leafnodes {{ listen: '127.0.0.1:-1', {} }}",
        tls(&authority, &["localhost"], "verify: true")
    );
    let hub = cx.server(&hub).await;
    hub.allow_failed_writes();
    hub.allow_errors("TLS leafnode handshake error");
    let port = leaf_port(&hub).await;
    let remote = |tls: &str| {
        format!("leafnodes {{ remotes: [{{ url: 'tls://localhost:{port}', {tls} }}] }}")
    };
    let stranger = cx.server(&remote("")).await;
    stranger.allow_lost_peers();
    stranger.allow_errors("TLS leafnode handshake error");
    stranger.log_line("TLS leafnode handshake error").await;
    let spoke = cx.server(&remote(&tls(&authority, &["leaf"], ""))).await;
    spoke.allow_lost_peers();
    eventually(PATIENCE, async || hub.json("/leafz").await["leafnodes"] == 1).await;
    let mut sub = hub.raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    eventually(PATIENCE, async || {
        spoke.json("/leafz?subs=1").await.to_string().contains("\"foo\"")
    })
    .await;
    let mut publisher = spoke.raw_connected().await;
    publisher.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG foo 1 2\r\nok\r\n").await;
}
