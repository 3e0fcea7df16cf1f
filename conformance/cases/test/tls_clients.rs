//! Clients that speak TLS, and those that do not.

use rcgen::{DistinguishedName, DnType};
use rustls::NamedGroup;
use serde_json::json;

use crate::Cx;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};

crate::cases! {
    "test/tls_test.go",
    wire who_speaks_tls_enters => ["TestTLSConnection", "TestTLSBadAuthError", "TestTLSAuthorizationShortTimeout"],
    wire a_certificate_is_needed => ["TestTLSClientCertificate", "TestTLSVerifyClientCertificate"],
    wire a_certificate_without_subject => ["TestTLSClientCertificateNoSubjectWithSANAuth"],
    wire who_says_nothing_must_go => ["TestTLSConnectionTimeout"],
    wire both_kinds_of_clients => ["TestClientTLSAndNonTLSConnections", "TestAllowNonTLSReload"],
    wire many_clients_at_once => ["TestTLSStressConnect"],
    wire one_curve => ["TestTLSConnectionCurvePref"],
    wire pinned_keys => ["TestTLSPinnedCertsClient"],
}

const USER: &str = "authorization { user: derek, password: boo, timeout: 1 }";

/// A server with these options of `tls` and this at its top level.
async fn start(cx: &Cx, authority: &Authority, tls: &str, more: &str) -> Server {
    cx.server(&config(authority, tls, more)).await
}

fn config(authority: &Authority, tls: &str, more: &str) -> String {
    let Identity { cert, key } = authority.issue(&["localhost"]);
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, {tls} }}\n{more}")
}

async fn enter(mut c: Raw, password: &str) -> Raw {
    c.connect(json!({"user": "derek", "pass": password, "verbose": false})).await;
    c
}

async fn echoes(c: &mut Raw) {
    c.send("SUB foo-tls 1\r\nPUB foo-tls 2\r\nhi\r\n").await;
    assert_eq!(c.read_msg().await.payload, "hi");
}

async fn who_speaks_tls_enters(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = start(&cx, &authority, "timeout: 5", USER).await;
    server.allow_errors("authentication error");
    server.allow_errors("TLS handshake error");
    assert_eq!(server.raw().await.info().await["tls_required"], true);
    let mut plain = server.raw().await;
    plain.connect(json!({"user": "derek", "pass": "boo"})).await;
    plain.read_to_close().await;
    for password in ["", "NOT_THE_PASSWORD"] {
        let mut c = enter(server.raw_tls(&TlsClient::new()).await, password).await;
        c.expect_err("Authorization Violation").await;
        c.expect_closed().await;
    }
    echoes(&mut enter(server.raw_tls(&TlsClient::new()).await, "boo").await).await;
    // The time for CONNECT begins after the handshake.
    let short = USER.replace("timeout: 1", "timeout: 0.001");
    let server = start(&cx, &authority, "timeout: 5", &short).await;
    server.allow_errors("Authentication Timeout");
    let mut c = server.raw_tls(&TlsClient::new()).await;
    assert!(c.read_to_close().await.contains("Authentication Timeout"));
}

async fn a_certificate_is_needed(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let client = TlsClient::new().identity(&authority.issue(&["client"]));
    let refused = async |server: &Server, tls: &TlsClient| {
        server.allow_errors("TLS handshake error");
        let mut c = server.raw().await;
        c.info().await;
        c.start_tls_refused(tls).await;
    };
    let tls = format!("ca_file: {:?}, verify: true, timeout: 5", authority.ca());
    let server = start(&cx, &authority, &tls, "").await;
    refused(&server, &TlsClient::new()).await;
    echoes(&mut enter(server.raw_tls(&client).await, "").await).await;
    // Without an authority of its own the server trusts those of the machine.
    let server = start(&cx, &authority, "verify: true, timeout: 5", "").await;
    refused(&server, &client).await;
}

async fn a_certificate_without_subject(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let tls = format!("ca_file: {:?}, verify_and_map: true, timeout: 5", authority.ca());
    let users = "authorization { users: [{user: client}] }";
    let server = start(&cx, &authority, &tls, users).await;
    server.allow_errors("TLS handshake error");
    let client = authority.issue_with(&["client"], |params| {
        params.distinguished_name = DistinguishedName::new();
    });
    let mut c = server.raw_tls(&TlsClient::new().identity(&client)).await;
    c.connect(json!({"verbose": false})).await;
    echoes(&mut c).await;
    let mut c = server.raw().await;
    c.info().await;
    c.start_tls_refused(&TlsClient::new()).await;
}

async fn who_says_nothing_must_go(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = start(&cx, &authority, "timeout: 0.25", USER).await;
    let mut c = server.raw().await;
    c.info().await;
    c.read_to_close().await;
    server.closed_for("TLS Handshake Failure").await;
}

async fn both_kinds_of_clients(cx: Cx) {
    crate::exercises!("config_keys", "top|allow_non_tls");
    let authority = Authority::new(cx.dir(), "ca");
    let config = |interval: &str| {
        config(&authority, "timeout: 5", &format!("allow_non_tls: true, ping_interval: {interval}"))
    };
    let server = cx.server(&config("10s")).await;
    for interval in ["20s", "30s"] {
        let info = server.raw().await.info().await;
        assert_eq!((&info["tls_available"], &info["tls_required"]), (&json!(true), &json!(null)));
        let mut plain = server.raw_connected().await;
        let mut secure = server.raw_tls(&TlsClient::new()).await;
        secure.connect(json!({"verbose": false})).await;
        for (c, subject) in [(&mut plain, "a"), (&mut secure, "b")] {
            c.send(format!("SUB {subject} 1\r\n")).await;
            c.flush().await;
        }
        plain.send("PUB b 2\r\nhi\r\n".repeat(100)).await;
        secure.send("PUB a 2\r\nhi\r\n".repeat(100)).await;
        assert!(plain.read_msgs(100).await.iter().all(|message| message.brief() == "a 1 hi"));
        assert!(secure.read_msgs(100).await.iter().all(|message| message.brief() == "b 1 hi"));
        server.reload(&config(interval)).await;
    }
}

async fn many_clients_at_once(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = start(&cx, &authority, "timeout: 5", "").await;
    let some = async || {
        for _ in 0..33 {
            echoes(&mut enter(server.raw_tls(&TlsClient::new()).await, "").await).await;
        }
    };
    tokio::join!(some(), some(), some());
}

async fn one_curve(cx: Cx) {
    crate::exercises!("config_keys", "tls|curve_preferences");
    let authority = Authority::new(cx.dir(), "ca");
    let tls = "timeout: 5, curve_preferences: [CurveP256]";
    let server = start(&cx, &authority, tls, USER).await;
    server.allow_errors("TLS handshake error");
    let with = |group| TlsClient::new().groups(&[group]);
    let mut c = server.raw_tls(&with(NamedGroup::secp256r1)).await;
    c = enter(c, "boo").await;
    echoes(&mut c).await;
    let mut c = server.raw().await;
    c.info().await;
    c.start_tls_refused(&with(NamedGroup::X25519)).await;
}

async fn pinned_keys(cx: Cx) {
    crate::exercises!("config_keys", "tls|pinned_certs");
    let authority = Authority::new(cx.dir(), "ca");
    let client = authority.issue_with(&["client"], |params| {
        params.distinguished_name.push(DnType::CommonName, "pinned");
    });
    let pin = crate::kit::tls::key_digest(&client);
    let tls = |pin: &str| {
        format!("ca_file: {:?}, verify: true, timeout: 5, pinned_certs: [{pin:?}]", authority.ca())
    };
    let other = "a".repeat(64);
    let server = start(&cx, &authority, &tls(&other), "").await;
    server.allow_errors("TLS handshake error");
    server.allow_errors("certificate not pinned");
    let client = TlsClient::new().identity(&client);
    let mut c = server.raw().await;
    c.info().await;
    c.start_tls_refused(&client).await;
    server.reload(&config(&authority, &tls(&pin), "")).await;
    let mut c = server.raw_tls(&client).await;
    c.connect(json!({"verbose": false})).await;
    echoes(&mut c).await;
}
