//! Users without a password. Where certificates name users, such a name alone lets nobody in.

use crate::Cx;
use crate::cases::peers::leaf_port;
use crate::cases::ws::Opening;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};
use rcgen::{DistinguishedName, DnType};
use serde_json::json;

crate::cases! {
    "server/auth_test.go",
    wire a_name_is_no_certificate => ["TestAuthCertMappedUserNotPasswordAuthenticatable"],
    wire a_certificate_and_a_password => ["TestAuthCertMappedUserWithPassword"],
    wire guests_need_no_certificate => ["TestAuthNoAuthUserWithoutPasswordAndCertMapping"],
    wire where_certificates_name_users => ["TestAuthCertMappedUserConnectionTypeScope", "TestAuthCertMappedUserOnOtherListeners", "TestAuthCertMappedLeafNodeUsersScope"],
    wire certificates_over_websocket => ["TestAuthCertMappedUserOverWebsocketTransport"],
}

const NAME: &str = "CN=example.com,OU=NATS.io";
const WEBSOCKET: &str = "websocket { listen: '127.0.0.1:-1', no_tls: true }";
const MAPS: &str = "verify_and_map: true";

fn tls(authority: &Authority, more: &str) -> String {
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let ca = authority.ca();
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, {more} }}")
}

/// A client with a certificate for [`NAME`].
fn named(authority: &Authority) -> TlsClient {
    let identity = authority.issue_with(&["client"], |params| {
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, "NATS.io");
        params.distinguished_name.push(DnType::CommonName, "example.com");
        params.subject_alt_names.clear();
    });
    TlsClient::new().identity(&identity)
}

fn admitted(line: &str) -> bool {
    assert!(["PONG", "-ERR 'Authorization Violation'"].contains(&line), "{line}");
    line == "PONG"
}

/// Whether a client over WebSocket is let in.
async fn by_websocket(server: &Server, user: &str, pass: &str) -> bool {
    let mut c = Opening::new().open(server).await;
    c.begin(json!({"user": user, "pass": pass})).await;
    admitted(&c.line().await)
}

/// Whether a client is let in that has neither TLS nor a password.
async fn by_name(server: &Server, user: &str) -> bool {
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "user": user})).await;
    c.send("PING\r\n").await;
    admitted(&c.read_line().await)
}

async fn a_name_is_no_certificate(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = cx
        .server(&format!(
            "{}\n{WEBSOCKET}\nleafnodes {{ listen: '127.0.0.1:-1' }}
             authorization {{ users: [ {{ user: 'CN=other.example.com,OU=NATS.io' }}, {{ user: '{NAME}' }} ] }}",
            tls(&authority, MAPS)
        ))
        .await;
    server.allow_errors("authentication error");
    for (user, pass) in [(NAME, ""), (NAME, "wrong"), ("CN=attacker.com,OU=NATS.io", ""), ("", "")]
    {
        assert!(!by_websocket(&server, user, pass).await, "{user} {pass}");
        let mut other = leaf_of(&server, user, pass).await;
        other.expect_err("Authorization Violation").await;
    }
    let mut c = server.raw_tls(&named(&authority)).await;
    c.connect(json!({"verbose": false})).await;
    c.flush().await;
}

async fn leaf_of(server: &Server, user: &str, pass: &str) -> Raw {
    let port = leaf_port(server).await;
    let mut other = Raw::tcp(([127, 0, 0, 1], port).into()).await;
    other.connect(json!({"user": user, "pass": pass})).await;
    other
}

async fn a_certificate_and_a_password(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = cx
        .server(&format!(
            "{}\n{WEBSOCKET}
             authorization {{ users: [ {{ user: 'CN=other.example.com,OU=NATS.io' }}, {{ user: '{NAME}', password: s3cr3t }} ] }}",
            tls(&authority, MAPS)
        ))
        .await;
    server.allow_errors("authentication error");
    let client = named(&authority);
    for (pass, enters) in [("", false), ("s3cr3t", true)] {
        let mut c = server.raw_tls(&client).await;
        c.connect(json!({"verbose": false, "pass": pass})).await;
        c.send("PING\r\n").await;
        assert_eq!(admitted(&c.read_line().await), enters, "{pass}");
        assert_eq!(by_websocket(&server, NAME, pass).await, enters, "{pass}");
    }
}

async fn guests_need_no_certificate(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let server = cx
        .server(&format!(
            "{}\n{WEBSOCKET}\nno_auth_user: guest
             authorization {{ users: [ {{ user: '{NAME}' }}, {{ user: guest }} ] }}",
            tls(&authority, MAPS)
        ))
        .await;
    server.allow_errors("authentication error");
    for (user, enters) in [("", true), ("guest", true), (NAME, false)] {
        assert_eq!(by_websocket(&server, user, "").await, enters, "{user}");
    }
}

/// Users that may only connect in other ways than those where certificates count are let in by name.
async fn where_certificates_name_users(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let maps = tls(&authority, MAPS);
    let users = |types: &str| {
        let types = match types {
            "" => String::new(),
            types => format!(", allowed_connection_types: [{types}]"),
        };
        format!("authorization {{ users: [ {{ user: '{NAME}' }}, {{ user: scoped{types} }} ] }}")
    };
    for (types, enters) in [
        ("", false),
        ("STANDARD, WEBSOCKET", false),
        ("WEBSOCKET", true),
        ("MQTT, WEBSOCKET", true),
    ] {
        let server = cx.server(&format!("{maps}\n{WEBSOCKET}\n{}", users(types))).await;
        server.allow_errors("authentication error");
        assert_eq!(by_websocket(&server, "scoped", "").await, enters, "{types}");
    }
    let listen = "listen: '127.0.0.1:-1'";
    for (block, types, enters) in [
        (format!("websocket {{ {listen}, {maps} }}"), "", false),
        (format!("websocket {{ {listen}, {maps} }}"), "STANDARD", true),
        (mqtt(&maps), "", false),
        (mqtt(&maps), "STANDARD", true),
        (format!("websocket {{ {maps} }}"), "", true),
        (format!("mqtt {{ {maps} }}"), "", true),
        (format!("leafnodes {{ {maps} }}"), "", true),
        (format!("leafnodes {{ {listen}, {maps} }}"), "", false),
        // These leaf nodes have users of their own.
        (
            format!(
                "leafnodes {{ {listen}, {maps}, authorization {{ users: [ {{ user: x }} ] }} }}"
            ),
            "",
            true,
        ),
    ] {
        let server = cx.server(&format!("{block}\n{}", users(types))).await;
        server.allow_errors("authentication error");
        assert_eq!(by_name(&server, "scoped").await, enters, "{block} {types}");
    }
}

fn mqtt(tls: &str) -> String {
    format!(
        "server_name: S, jetstream {{ store_dir: '{{dir}}/js' }}\nmqtt {{ listen: '127.0.0.1:-1', {tls} }}"
    )
}

/// MQTT clients and leaf nodes over WebSocket only have a certificate if its port asks for one.
async fn certificates_over_websocket(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let maps = tls(&authority, MAPS);
    let asks =
        format!("websocket {{ listen: '127.0.0.1:-1', {} }}", tls(&authority, "verify: true"));
    let leafs = format!("leafnodes {{ listen: '127.0.0.1:-1', {maps} }}");
    for (block, direct, over) in
        [(mqtt(&maps), "MQTT", "MQTT_WS"), (leafs, "LEAFNODE", "LEAFNODE_WS")]
    {
        for (websocket, types, enters) in
            [(WEBSOCKET, over, true), (&*asks, over, false), (WEBSOCKET, direct, false)]
        {
            let users = format!(
                "authorization {{ users: [ {{ user: '{NAME}' }}
                    {{ user: scoped, allowed_connection_types: [STANDARD, {types}] }} ] }}"
            );
            let server = cx.server(&format!("{block}\n{websocket}\n{users}")).await;
            server.allow_errors("authentication error");
            assert_eq!(by_name(&server, "scoped").await, enters, "{types} {websocket}");
        }
    }
}
