//! WebSocket over TLS.

use rcgen::{DistinguishedName, DnType};
use serde_json::json;

use crate::Cx;
use crate::cases::ws::Opening;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};

crate::cases! {
    "server/websocket_test.go",
    wire clients_need_tls => ["TestWSTLSConnection"],
    wire clients_may_need_a_certificate => ["TestWSTLSVerifyClientCert"],
    wire certificates_name_users => ["TestWSTLSVerifyAndMap"],
    wire slow_handshakes_are_cut_off => ["TestWSHandshakeTimeout"],
    wire a_reload_changes_certificates => ["TestWSReloadTLSConfig"],
    better pinned_certificates_are_checked => "websocket-pinned-certs",
}

/// A configuration with this certificate and these further options of `tls`.
fn config(
    authority: &Authority,
    identity: &Identity,
    more: &str,
    block: &str,
    top: &str,
) -> String {
    let Identity { cert, key } = identity;
    format!(
        "{top}\nwebsocket {{\nlisten: \"127.0.0.1:-1\"\n{block}\ntls {{\ncert_file: {cert:?}\n\
         key_file: {key:?}\nca_file: {:?}\n{more}\n}}\n}}\n",
        authority.ca()
    )
}

fn addr(server: &Server) -> std::net::SocketAddr {
    ([127, 0, 0, 1], server.port_of("websocket")).into()
}

async fn clients_need_tls(cx: Cx) {
    crate::exercises!("gap_areas", "15.1");
    crate::exercises!("config_keys", "websocket|tls");
    let authority = Authority::new(cx.dir(), "ca");
    let identity = authority.issue(&["localhost"]);
    let server = cx.server(&config(&authority, &identity, "", "", "")).await;
    server.allow_errors("TLS handshake error");
    let mut c = Opening::new().tls(&TlsClient::new()).open(&server).await;
    let port = json!(server.port_of("websocket"));
    for (field, want) in
        [("tls_required", json!(true)), ("tls_available", json!(true)), ("port", port)]
    {
        assert_eq!(c.info[field], want, "{field}");
    }
    c.connect(json!({})).await;
    let payload = "x".repeat(300_000);
    c.send(&format!("SUB foo 1\r\nPUB foo 300000\r\n{payload}\r\n")).await;
    c.expect(&format!("MSG foo 1 300000\r\n{payload}\r\n")).await;
    let connz = server.connz("").await;
    assert_eq!(connz["connections"][0]["tls_version"], "1.3");
    assert!(server.ports()["websocket"][0].as_str().unwrap().starts_with("wss://"));
    // Whoever forgot TLS is told.
    assert_eq!(
        Opening::new().ask(&server).await.unwrap().answer,
        "HTTP/1.0 400 Bad Request\r\n\r\n"
    );
}

async fn clients_may_need_a_certificate(cx: Cx) {
    crate::exercises!("config_keys", "websocket.tls|verify");
    let authority = Authority::new(cx.dir(), "ca");
    let identity = authority.issue(&["localhost"]);
    let server = cx.server(&config(&authority, &identity, "verify: true", "", "")).await;
    server.allow_errors("TLS handshake error");
    let with = TlsClient::new().identity(&authority.issue(&["client"]));
    Opening::new().tls(&with).open(&server).await;
    assert!(Opening::new().tls(&TlsClient::new()).ask(&server).await.is_err());
    let line = server.log_line("TLS handshake error").await;
    assert!(line.contains("[ERR] websocket: TLS handshake error from 127.0.0.1:"), "{line}");
}

async fn certificates_name_users(cx: Cx) {
    crate::exercises!("config_keys", "websocket.tls|verify_and_map");
    let authority = Authority::new(cx.dir(), "ca");
    let identity = authority.issue(&["localhost"]);
    let client = authority.issue_with(&["client"], |params| {
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, "NATS.io");
        params.distinguished_name.push(DnType::CommonName, "example.com");
        params.subject_alt_names.clear();
    });
    for types in ["", ", allowed_connection_types: [STANDARD, WEBSOCKET]"] {
        let accounts = format!(
            "accounts {{ MyAccount {{ users: [{{user: \"CN=example.com,OU=NATS.io\"{types}}}] }} }}"
        );
        let text = config(&authority, &identity, "verify_and_map: true", "", &accounts);
        let server = cx.server(&text).await;
        server.allow_errors("TLS handshake error");
        let tls = TlsClient::new().identity(&client);
        let _c = Opening::new().tls(&tls).connect(&server).await;
        let connz = server.connz("auth=1").await;
        let seen = &connz["connections"][0];
        assert_eq!(seen["authorized_user"], "CN=example.com,OU=NATS.io");
        assert_eq!(seen["account"], "MyAccount");
        assert!(Opening::new().tls(&TlsClient::new()).ask(&server).await.is_err());
    }
}

async fn slow_handshakes_are_cut_off(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let identity = authority.issue(&["localhost"]);
    let text = config(&authority, &identity, "", "handshake_timeout: \"50ms\"", "");
    let server = cx.server(&text).await;
    server.allow_errors("i/o timeout");
    Raw::tcp(addr(&server)).await.expect_closed().await;
    let line = server.log_line("timeout").await;
    assert!(line.contains("[ERR] websocket: "), "{line}");
}

async fn a_reload_changes_certificates(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let (before, after) = (authority.issue(&["before"]), authority.issue(&["after"]));
    let server = cx.server(&config(&authority, &before, "", "no_tls: false", "")).await;
    server.allow_errors("TLS handshake error");
    let (without, with) =
        (TlsClient::new(), TlsClient::new().identity(&authority.issue(&["client"])));
    let mut stays = Opening::new().tls(&without).connect(&server).await;
    server.reload(&config(&authority, &after, "verify: true", "no_tls: false", "")).await;
    assert!(Opening::new().tls(&without).ask(&server).await.is_err());
    let c = Opening::new().tls(&with).open(&server).await;
    assert_eq!((&c.info["tls_required"], &c.info["host"]), (&json!(true), &json!("127.0.0.1")));
    // TLS itself stays.
    let block = |no_tls| format!("websocket {{\nlisten: \"127.0.0.1:-1\"\nno_tls: {no_tls}\n}}\n");
    let line = server.reload_refused(&block(false)).await;
    assert!(line.contains("websocket requires TLS configuration"), "{line}");
    let line = server.reload_refused(&block(true)).await;
    assert!(line.contains("config reload not supported for Websocket"), "{line}");
    Opening::new().tls(&with).open(&server).await;
    stays.send("PING\r\n").await;
    stays.expect("PONG\r\n").await;
}

/// Upstream reads `pinned_certs` of this block, and lets everybody in.
async fn pinned_certificates_are_checked(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let identity = authority.issue(&["localhost"]);
    let (known, other) = (authority.issue(&["known"]), authority.issue(&["other"]));
    let (known, other) = (TlsClient::new().identity(&known), TlsClient::new().identity(&other));
    let open = cx.server(&config(&authority, &identity, "verify: true", "", "")).await;
    let _c = Opening::new().tls(&known).connect(&open).await;
    let connz = open.connz("auth=1").await;
    let pin = &connz["connections"][0]["tls_peer_certs"][0]["spki_sha256"];
    let pinned = format!("verify: true, pinned_certs: [{pin}]");
    let server = cx.server(&config(&authority, &identity, &pinned, "", "")).await;
    server.allow_errors("certificate not pinned");
    Opening::new().tls(&known).open(&server).await;
    assert_eq!(Opening::new().tls(&other).ask(&server).await.is_ok(), cx.on_upstream());
}
