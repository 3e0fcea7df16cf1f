//! TLS between clusters.

use super::members::{launch, routed};
use crate::Cx;
use crate::cases::leafs::Relay;
use crate::cases::superclusters::{connected, connections, gateway, port};
use crate::kit::tls::{Authority, Identity};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port, never};
use std::time::Duration;
use tokio::net::TcpListener;

crate::cases! {
    "server/gateway_test.go",
    cluster clusters_with_tls => ["TestGatewayTLS", "TestGatewayTLSErrors"],
    cluster names_in_certificates => ["TestGatewayServerNameInTLSConfig"],
    cluster names_and_addresses_in_one_cluster => ["test/gateway_test.go::TestGatewayTLSMixedIPAndDNS"],
    cluster handshakes_that_take_too_long => ["TestGatewaySingleOutbound", "TestGatewayTLS"],
    cluster certificates_of_known_clusters => ["TestGatewayTLSCertificateImplicitAllowPass", "TestGatewayTLSCertificateImplicitAllowFail"],
    cluster a_reload_brings_certificates => ["TestGatewayTLSConfigReload", "TestGatewayTLSConfigReloadForRemote"],
    cluster a_reload_counts_for_learned_clusters => ["TestGatewayTLSConfigReloadForImplicitRemote"],
    cluster pinned_certificates => ["TestGatewayTLSPinnedCertsReloadDisconnectsPeers"],
    cluster a_remote_without_a_timeout_has_the_gateways => [],
}

/// A `tls` block with a certificate for these names. It trusts `ca`.
fn tls(authority: &Authority, ca: &Authority, names: &[&str], more: &str) -> String {
    let Identity { cert, key } = authority.issue(names);
    let ca = ca.ca();
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, timeout: 5, {more} }}")
}

async fn start(cx: &Cx, config: &str) -> Server {
    let server = launch(cx, &format!("no_sys_acc: true\n{config}")).await;
    server.allow_errors("TLS gateway handshake error");
    server.allow_errors("TLS handshake timeout");
    server
}

async fn clusters_with_tls(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let block = tls(&authority, &authority, &["127.0.0.1"], "");
    let (port_b, remotes) = (free_port(), |port| [("B", port)]);
    let listen = format!("listen: '127.0.0.1:{port_b}'\n{block}");
    let mut b = start(&cx, &gateway("B", &[], &listen)).await;
    let plain = start(&cx, &gateway("C", &remotes(port_b), "")).await;
    b.log_line("TLS gateway handshake error").await;
    assert_eq!(connections(&plain).await, (0, 0));
    drop(plain);
    let a = start(&cx, &gateway("A", &remotes(port_b), &block)).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    let gatewayz = a.json("/gatewayz").await;
    assert_eq!(gatewayz["outbound_gateways"]["B"]["connection"]["tls_version"], "1.3");
    b.stop().await;
    connected(&a, 0, 0).await;
    let b = start(&cx, &gateway("B", &[], &listen)).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    // The other way round: who calls wants TLS, and the port has none.
    let plain = start(&cx, &gateway("D", &[], "")).await;
    plain.allow_errors("authentication error");
    let strict = start(&cx, &gateway("E", &[("D", port(&plain).await)], &block)).await;
    strict.log_line("TLS gateway handshake error").await;
    assert_eq!(connections(&strict).await, (0, 0));
}

async fn names_in_certificates(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let named = tls(&authority, &authority, &["localhost"], "");
    let b = start(&cx, &gateway("B", &[], &named)).await;
    let port = port(&b).await;
    // The certificate has no address, and A knows no name.
    let strict = start(&cx, &gateway("A", &[("B", port)], &named)).await;
    strict.log_line("TLS gateway handshake error").await;
    assert_eq!(connections(&strict).await.0, 0);
    drop(strict);
    let more = format!("{named}\ngateways: [{{ name: B, url: 'nats://localhost:{port}' }}]");
    let a = start(&cx, &gateway("A", &[], &more)).await;
    connected(&a, 1, 0).await;
    drop(a);
    let insecure = tls(&authority, &authority, &["localhost"], "insecure: true");
    let a = start(&cx, &gateway("A", &[("B", port)], &insecure)).await;
    a.log_line("solicited gateways will not be verified").await;
    connected(&a, 1, 0).await;
}

/// The name by which B knows one server of A is not in the certificate of the other.
async fn names_and_addresses_in_one_cluster(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let by_address = tls(&authority, &authority, &["127.0.0.1"], "");
    let by_name = tls(&authority, &authority, &["localhost", "127.0.0.1"], "");
    let block = |tls: &str| gateway("A", &[], &format!("{tls}\nconnect_retries: 3"));
    let a1 = start(&cx, &(block(&by_address) + routed(None).as_str())).await;
    let a2 = start(&cx, &(block(&by_name) + routed(Some(&a1)).as_str())).await;
    let remote = format!("{{ name: A, url: 'nats://localhost:{}' }}", port(&a2).await);
    let b = start(&cx, &gateway("B", &[], &format!("{by_name}\ngateways: [{remote}]"))).await;
    connected(&b, 1, 2).await;
    let known = format!("127.0.0.1:{}", port(&a1).await);
    eventually(PATIENCE, async || b.varz().await["gateway"].to_string().contains(&known)).await;
    drop(a2);
    eventually(3 * PATIENCE, async || connections(&a1).await == (1, 1)).await;
    connected(&b, 1, 1).await;
}

async fn handshakes_that_take_too_long(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let block = tls(&authority, &authority, &["127.0.0.1"], "");
    let port_b = free_port();
    let mute = TcpListener::bind(("127.0.0.1", port_b)).await.unwrap();
    // The remote's own timeout counts, and the gateway's is longer than the case waits.
    let [long, short] =
        ["timeout: 60,", "timeout: 1,"].map(|own| block.replace("timeout: 5,", own));
    let more =
        format!("{long}\ngateways: [{{ name: B, url: 'nats://127.0.0.1:{port_b}', {short} }}]");
    let a = start(&cx, &gateway("A", &[], &more)).await;
    for _ in 0..2 {
        Raw::accepted(&mute).await.read_to_close().await;
    }
    drop(mute);
    let b = start(&cx, &gateway("B", &[], &format!("listen: '127.0.0.1:{port_b}'\n{block}"))).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    // No attempt that failed has left a second caller behind.
    never(Duration::from_millis(1500), async || connections(&b).await.1 > 1).await;
}

async fn certificates_of_known_clusters(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    for (host, knows) in [("localhost", true), ("127.0.0.1", false)] {
        let (port_a, port_b) = (free_port(), free_port());
        let more = |port| {
            let check = format!("verify_cert_and_check_known_urls: true, insecure: {}", !knows);
            let block = tls(&authority, &authority, &["localhost"], &check);
            format!(
                "listen: '127.0.0.1:{port}'\n{block}\ngateways: [\
                 {{ name: A, url: 'nats://{host}:{port_a}' }}, {{ name: B, url: 'nats://{host}:{port_b}' }}]"
            )
        };
        let a = start(&cx, &gateway("A", &[], &more(port_a))).await;
        let b = start(&cx, &gateway("B", &[], &more(port_b))).await;
        for server in [&a, &b] {
            if !knows {
                server.allow_errors("authentication error");
                server.allow_errors("Gateway Error 'Authorization Violation'");
            }
            match knows {
                true => connected(server, 1, 1).await,
                false => drop(server.log_line("authentication error").await),
            }
        }
        if !knows {
            never(Duration::from_millis(500), async || connections(&a).await.1 > 0).await;
        }
    }
}

async fn a_reload_brings_certificates(cx: Cx) {
    let (authority, other) = (Authority::new(cx.dir(), "ca"), Authority::new(cx.dir(), "other"));
    let names = &["127.0.0.1"];
    let b_with = |ca| gateway("B", &[], &tls(&authority, ca, names, ""));
    let b = start(&cx, &b_with(&other)).await;
    let port = port(&b).await;
    let own = tls(&authority, &authority, names, "");
    let a_with = |ca| {
        let remote = tls(&authority, ca, names, "");
        let remote = format!("{{ name: B, url: 'nats://127.0.0.1:{port}', {remote} }}");
        format!("no_sys_acc: true\n{}", gateway("A", &[], &format!("{own}\ngateways: [{remote}]")))
    };
    let a = start(&cx, &a_with(&other)).await;
    a.log_line("TLS gateway handshake error").await;
    a.reload(&a_with(&authority)).await;
    // Now only B refuses.
    let from = b.log().len();
    b.log_line_from(from, "TLS gateway handshake error").await;
    assert_eq!(connections(&a).await, (0, 0));
    b.reload(&format!("no_sys_acc: true\n{}", b_with(&authority))).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

async fn a_reload_counts_for_learned_clusters(cx: Cx) {
    let (authority, other) = (Authority::new(cx.dir(), "ca"), Authority::new(cx.dir(), "other"));
    let block = |ca| tls(&authority, ca, &["127.0.0.1"], "");
    let a_with = |ca| gateway("A", &[], &format!("{}\nconnect_retries: 5", block(ca)));
    let a = start(&cx, &a_with(&authority)).await;
    let more = format!("listen: '127.0.0.1:{}'\n{}", free_port(), block(&authority));
    let b_config = gateway("B", &[("A", port(&a).await)], &more);
    let mut b = start(&cx, &b_config).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    a.reload(&format!("no_sys_acc: true\n{}", a_with(&other))).await;
    b.stop().await;
    let from = a.log().len();
    let b = start(&cx, &b_config).await;
    // A does not trust B any more, whoever connects.
    a.log_line_from(from, "TLS gateway handshake error").await;
    never(Duration::from_millis(1500), async || connections(&b).await != (0, 0)).await;
}

async fn pinned_certificates(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let own = tls(&authority, &authority, &["127.0.0.1"], "");
    // B has another key than A.
    let identity = authority.issue(&["127.0.0.1", "b"]);
    let pin = crate::kit::tls::key_digest(&identity);
    let (cert, key, ca) = (cx.dir().join("b.pem"), cx.dir().join("b.key"), authority.ca());
    std::fs::copy(&identity.cert, &cert).unwrap();
    std::fs::copy(&identity.key, &key).unwrap();
    let a_with = |pin: &str| {
        let more = own.replace("timeout: 5,", &format!("timeout: 5, pinned_certs: [{pin}]"));
        format!("no_sys_acc: true\n{}", gateway("A", &[], &more))
    };
    // The files of both have the same names, so A's come last.
    let own_again = tls(&authority, &authority, &["127.0.0.1"], "");
    assert_eq!(own, own_again);
    let a = launch(&cx, &a_with(&format!("'{pin}'"))).await;
    a.allow_errors("TLS gateway handshake error: certificate not pinned");
    let b =
        format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, timeout: 5 }}");
    let b = start(&cx, &gateway("B", &[("A", port(&a).await)], &b)).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    a.reload(&a_with(&format!("'{}'", "ab".repeat(32)))).await;
    for server in [&a, &b] {
        connected(server, 0, 0).await;
    }
    for pin in ["", &format!("'{pin}'")] {
        a.reload(&a_with(pin)).await;
        for server in [&a, &b] {
            connected(server, 1, 1).await;
        }
    }
}

async fn a_remote_without_a_timeout_has_the_gateways(cx: Cx) {
    crate::exercises!("config_keys", "gateway.gateways[].tls|timeout");
    let authority = Authority::new(cx.dir(), "ca");
    let block = tls(&authority, &authority, &["127.0.0.1"], "");
    let b = start(&cx, &gateway("B", &[], &block)).await;
    let relay = Relay::to(port(&b).await).await;
    relay.set_rtt(Duration::from_millis(50));
    let config = format!(
        "gateway {{ name: A, listen: '127.0.0.1:-1', {block}
            gateways: [{{ name: B, url: 'nats://127.0.0.1:{}', {} }}] }}",
        relay.port,
        block.replace("timeout: 5,", "")
    );
    let a = start(&cx, &config).await;
    connected(&a, 1, 1).await;
}
