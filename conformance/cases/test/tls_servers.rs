//! Certificates that name the users of routes and gateways, and handshakes that fail.

use crate::Cx;
use crate::cases::peers::{knows, remotes, route_to};
use crate::cases::sites::{reaches, subscribed};
use crate::cases::superclusters::{connections, gateway, port};
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};
use serde_json::json;

crate::cases! {
    "test/tls_test.go",
    cluster routes_by_their_subject => ["TestTLSRoutesCertificateCNBasedAuth"],
    cluster gateways_by_their_subject => ["TestTLSGatewaysCertificateCNBasedAuth"],
    wire an_address_counts_before_a_name => ["TestTLSClientCertificateTLSAuthMultipleOptions"],
    wire failed_handshakes_keep_no_memory => ["TestTLSHandshakeFailureMemUsage"],
    wire a_late_handshake_is_no_slow_consumer => ["TestTLSTimeoutNotReportSlowConsumer"],
}

/// A `tls` block with a certificate of this machine whose subject is `CN=<name>`.
fn tls(ca: &Authority, name: &str, more: &str) -> String {
    let Identity { cert, key } = ca.issue(&[name, "127.0.0.1"]);
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?}, {more} }}\n", ca.ca())
}

/// The same in a block that only takes `CN=member`.
fn mapping(ca: &Authority, name: &str) -> String {
    tls(ca, name, "verify_and_map: true, timeout: 5") + "authorization { user: 'CN=member' }\n"
}

async fn start(cx: &Cx, config: &str) -> Server {
    let server = cx.server(config).await;
    server.allow_lost_peers();
    for expected in [
        "authentication error",
        "Route Error 'Authorization Violation'",
        "Gateway Error 'Authorization Violation'",
        "TLS route handshake error",
        "TLS gateway handshake error",
    ] {
        server.allow_errors(expected);
    }
    server
}

async fn routes_by_their_subject(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca");
    let config = |tls: &str, routes: &str| {
        let permissions = "permissions { import: 'public.>', export: 'public.>' }";
        format!(
            "cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}]\n{tls}{permissions} }}"
        )
    };
    let member = mapping(&ca, "member");
    let a = start(&cx, &config(&member, "")).await;
    let b = start(&cx, &config(&member, &route_to(&a))).await;
    let stranger = start(&cx, &config(&mapping(&ca, "stranger"), &route_to(&a))).await;
    let mut subscriber = subscribed(a.raw_connected().await, &["private.>", "public.>"]).await;
    knows(&b, "public.>", true).await;
    a.log_line("authentication error").await;
    for (server, name) in [(&stranger, "stranger"), (&b, "b")] {
        let mut c = server.raw_connected().await;
        c.send(format!("PUB private.{name} 0\r\n\r\nPUB public.{name} 0\r\n\r\n")).await;
        c.flush().await;
    }
    assert_eq!(subscriber.read_msg().await.subject, "public.b");
    subscriber.flush().await;
    assert_eq!(remotes(&a).await.len(), 1);
}

async fn gateways_by_their_subject(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca");
    let member = mapping(&ca, "member");
    let a = start(&cx, &gateway("A", &[], &member)).await;
    let known = [("A", port(&a).await)];
    let b = start(&cx, &gateway("B", &known, &member)).await;
    let _stranger = start(&cx, &gateway("C", &known, &mapping(&ca, "stranger"))).await;
    reaches(&mut a.raw_connected().await, &mut b.raw_connected().await).await;
    a.log_line("authentication error").await;
    assert_eq!(connections(&a).await, (1, 1));
}

async fn an_address_counts_before_a_name(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca");
    let users = "authorization { users: [
        {user: app.example, permissions: {subscribe: 'public.>'}}
        {user: 'dev@example.org', permissions: {subscribe: 'sandbox.>', publish: ['sandbox.>', 'public.>']}}
        {user: 'CN=prod'}] }";
    let server =
        start(&cx, &(tls(&ca, "server", "verify_and_map: true, timeout: 5") + users)).await;
    for line in [
        r#"Subscription Violation - Subject "sandbox.>""#,
        r#"Subscription Violation - Subject "foo""#,
        r#"Publish Violation - Subject "foo""#,
    ] {
        server.allow_errors(line);
    }
    let enter = async |identity: Identity, subject: &str| {
        let mut c = server.raw_tls(&TlsClient::new().identity(&identity)).await;
        c.connect(json!({"verbose": false})).await;
        subscribed(c, &[subject]).await
    };
    let address = rcgen::SanType::Rfc822Name("dev@example.org".try_into().unwrap());
    let mut dev = enter(
        ca.issue_with(&["app.example"], |cert| cert.subject_alt_names.push(address)),
        "sandbox.>",
    )
    .await;
    let mut app = enter(ca.issue(&["app.example"]), "public.>").await;
    let mut prod = enter(ca.issue(&["prod"]), ">").await;
    app.send("SUB sandbox.> 2\r\n").await;
    app.expect_err("Permissions Violation for Subscription to \"sandbox.>\"").await;
    dev.send("SUB foo 2\r\nPUB foo 0\r\n\r\nPUB sandbox.1 0\r\n\r\nPUB public.1 0\r\n\r\n").await;
    dev.expect_err("Permissions Violation for Subscription to \"foo\"").await;
    dev.expect_err("Permissions Violation for Publish to \"foo\"").await;
    for (c, subject) in [(&mut dev, "sandbox.1"), (&mut app, "public.1")] {
        assert_eq!(c.read_msg().await.subject, subject);
        assert_eq!(prod.read_msg().await.subject, subject);
    }
}

async fn failed_handshakes_keep_no_memory(cx: Cx) {
    let tls = tls(&Authority::new(cx.dir(), "ca"), "server", "timeout: 5");
    let cluster = format!("cluster {{ name: A, listen: '127.0.0.1:-1'\n{tls} }}\n");
    let server = start(&cx, &(cluster + &tls + &gateway("A", &[], &tls))).await;
    let memory = async || server.varz().await["mem"].as_u64().unwrap();
    let zeros = vec![0; 1 << 20];
    for port in [server.port(), server.port_of("cluster"), port(&server).await] {
        let before = memory().await;
        for _ in 0..100 {
            // The server closes at the first bytes.
            let _ = Raw::tcp(([127, 0, 0, 1], port).into()).await.try_send(&zeros).await;
        }
        assert!(memory().await < before + (50 << 20));
    }
}

async fn a_late_handshake_is_no_slow_consumer(cx: Cx) {
    let tls = tls(&Authority::new(cx.dir(), "ca"), "server", "timeout: 0.001");
    let server = start(&cx, &format!("cluster {{ name: A, listen: '127.0.0.1:-1'\n{tls} }}")).await;
    server.allow_errors("TLS handshake timeout");
    Raw::tcp(([127, 0, 0, 1], server.port_of("cluster")).into()).await.read_to_close().await;
    server.log_line("Router connection closed: TLS Handshake Failure").await;
    assert!(!server.log().contains("Slow Consumer"));
    assert_eq!(server.varz().await["slow_consumers"], 0);
}
