//! Who may connect by MQTT.

use std::time::Duration;

use serde_json::json;

use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::mqtt::{BASE, Client, Hello, address, broker, broker_with, with_mqtt};
use crate::kit::tls::{Authority, Identity, TlsClient, key_digest};
use crate::kit::{Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire one_user => ["TestMQTTBasicAuth"],
    wire a_token => ["TestMQTTTokenAuth"],
    wire several_users => ["TestMQTTUsersAuth"],
    wire who_says_nothing_becomes_somebody => ["TestMQTTNoAuthUser"],
    wire a_default_user_must_exist => ["TestMQTTNoAuthUserValidation"],
    wire time_to_authenticate => ["TestMQTTAuthTimeout"],
    wire a_jwt_as_password => ["TestMQTTJWTWithAllowedConnectionTypes"],
    wire an_account_without_jetstream => ["TestMQTTRequiresJSEnabled"],
    wire encrypted => ["TestMQTTTLS"],
    wire users_by_certificate => ["TestMQTTTLSVerifyAndMap"],
    wire users_by_certificate_have_no_password => ["TestMQTTCertMappedUserNotPasswordAuthenticatable"],
    wire pinned_keys => [],
}

const ACCEPTED: u8 = 0;
const NOT_AUTHORIZED: u8 = 5;

/// The code that a client with these credentials gets.
async fn code(server: &Server, user: &str, password: &str) -> u8 {
    server.allow_errors("authentication error");
    let (mut client, code, _) = Hello::new("me").user(user, password).answer(server).await;
    if code != ACCEPTED {
        client.expect_closed().await;
    } else {
        client.disconnect().await;
    }
    code
}

async fn one_user(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "config|authorization",
        "connack code|0x05",
        "connack code|0x00",
        "close condition|auth failure"
    );
    let of_all = "authorization { user: normal, password: client }";
    let own = "authorization { user: mqtt, password: client }";
    for (block, more, user, want) in [
        ("", of_all, "mqtt", NOT_AUTHORIZED),
        ("", of_all, "normal", ACCEPTED),
        (own, "", "normal", NOT_AUTHORIZED),
        (own, "", "mqtt", ACCEPTED),
        (own, of_all, "normal", NOT_AUTHORIZED),
        (own, of_all, "mqtt", ACCEPTED),
    ] {
        let server = broker_with(&cx, block, more).await;
        assert_eq!(code(&server, user, "client").await, want, "{block} {more} {user}");
    }
}

async fn a_token(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|authorization");
    let of_all = "authorization { token: clienttoken }";
    let own = "authorization { token: mqtttoken }";
    for (block, more, token, want) in [
        ("", of_all, "badtoken", NOT_AUTHORIZED),
        ("", of_all, "clienttoken", ACCEPTED),
        (own, "", "badtoken", NOT_AUTHORIZED),
        (own, "", "mqtttoken", ACCEPTED),
        (own, of_all, "clienttoken", NOT_AUTHORIZED),
        (own, of_all, "mqtttoken", ACCEPTED),
    ] {
        let server = broker_with(&cx, block, more).await;
        assert_eq!(code(&server, "whoever", token).await, want, "{block} {more} {token}");
    }
}

async fn several_users(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|allowed connection types");
    let users = "authorization { users: [
        { user: all, password: pwd }
        { user: nats, password: pwd, allowed_connection_types: [STANDARD] }
        { user: both, password: pwd, allowed_connection_types: [STANDARD, MQTT] }
    ] }";
    let server = broker(&cx, users).await;
    for (user, password, want) in [
        ("nobody", "pwd", NOT_AUTHORIZED),
        ("all", "pwd", ACCEPTED),
        ("nats", "pwd", NOT_AUTHORIZED),
        ("both", "pwd", ACCEPTED),
        ("both", "badpassword", NOT_AUTHORIZED),
    ] {
        assert_eq!(code(&server, user, password).await, want, "{user} {password}");
    }
}

/// User and account of the client with this id.
async fn identity(server: &Server, id: &str) -> (String, String) {
    let connz = server.connz(&format!("auth=1&mqtt_client={id}")).await;
    let text = |field: &str| connz["connections"][0][field].as_str().unwrap_or("").to_owned();
    (text("authorized_user"), text("account"))
}

async fn who_says_nothing_becomes_somebody(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|no_auth_user");
    let accounts = "accounts {
        normal { jetstream: enabled, users: [{user: noauth, password: pwd}, {user: user, password: pwd}] }
        mqtt { jetstream: enabled, users: [{user: mqttnoauth, password: pwd}, {user: mqttuser, password: pwd}] }
    }
    no_auth_user: noauth";
    for (block, named, want) in [
        ("", None, ("noauth", "normal")),
        ("", Some("user"), ("user", "normal")),
        ("no_auth_user: mqttnoauth", None, ("mqttnoauth", "mqtt")),
        ("no_auth_user: mqttnoauth", Some("mqttuser"), ("mqttuser", "mqtt")),
    ] {
        let server = broker_with(&cx, block, accounts).await;
        let mut hello = Hello::new("me");
        if let Some(user) = named {
            hello = hello.user(user, "pwd");
        }
        let (_client, _) = hello.connect(&server).await;
        let (user, account) = identity(&server, "me").await;
        assert_eq!((user.as_str(), account.as_str()), want, "{block} {named:?}");
    }
}

async fn a_default_user_must_exist(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|no_auth_user");
    let mqtt = "mqtt { port: -1, no_auth_user: notfound }";
    let users = "authorization { users: [{ user: user, password: pwd }] }";
    for more in ["", "no_auth_user: user"] {
        let config = format!("{BASE}{mqtt}\n{users}\n{more}");
        let exit = cx.launch().config(&config).run().await;
        assert_eq!(exit.code, Some(1));
        assert!(exit.stderr.contains("not present as user"), "{}", exit.stderr);
    }
}

async fn time_to_authenticate(cx: Cx) {
    crate::exercises!("mqtt_surface", "close condition|no CONNECT in auth timeout");
    let own = "authorization { user: mqtt, password: client, timeout: 0.05 }";
    let mut server = broker_with(&cx, own, "authorization { timeout: 30 }").await;
    Client::tcp(address(&server).await).await.expect_closed().await;
    server.closed_for("Authentication Timeout").await;
    server.stop().await;
    // Otherwise that of all clients counts. Afterwards the connection stays.
    let own = "authorization { user: mqtt, password: client }";
    let server = broker_with(&cx, own, "authorization { timeout: 0.5 }").await;
    let (mut client, _) = Hello::new("me").user("mqtt", "client").connect(&server).await;
    client.expect_nothing(Duration::from_millis(700)).await;
    client.publish(1, "foo", "msg").await;
}

async fn a_jwt_as_password(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|allowed connection types");
    let operator = Operator::new();
    let limits =
        json!({"mem_storage": 1 << 20, "disk_storage": 1 << 20, "streams": -1, "consumer": -1});
    let account = operator.account(json!({"nats": {"limits": limits}}));
    let system = operator.account(json!({}));
    let accounts = operator.memory(&[&account, &system]);
    let server = broker(&cx, &format!("{accounts}system_account: {}", system.key())).await;
    for (types, want) in [
        (json!(["STANDARD"]), NOT_AUTHORIZED),
        (json!(["STANDARD", "mqtt"]), ACCEPTED),
        (json!(["MQTT", "SomeNewType"]), ACCEPTED),
        (json!(["SomeNewType"]), NOT_AUTHORIZED),
    ] {
        let claims = json!({"nats": {"allowed_connection_types": types, "bearer_token": true}});
        let user = account.user(claims);
        assert_eq!(code(&server, "whoever", &user.jwt).await, want, "{types}");
    }
}

async fn an_account_without_jetstream(cx: Cx) {
    crate::exercises!("mqtt_surface", "error|unable to connect: %v");
    let accounts = "accounts { mqtt { users: [{user: mqtt, password: pwd}] } }";
    let server = broker_with(&cx, "js_api_timeout: '500ms'", accounts).await;
    server.allow_errors("unable to connect");
    let mut client = Client::tcp(address(&server).await).await;
    client.send(&Hello::new("me").user("mqtt", "pwd").packet()).await;
    client.expect_closed().await;
    server.log_line("unable to connect").await;
}

/// A `tls` block with a certificate of this authority.
pub(super) fn tls(authority: &Authority, more: &str) -> String {
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let ca = authority.ca();
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, {more} }}")
}

/// Connects over TLS and returns the code of the CONNACK.
async fn over_tls(server: &Server, tls: &TlsClient) -> std::io::Result<u8> {
    let mut client = Client::tls(address(server).await, tls).await?;
    client.send(&Hello::new("me").packet()).await;
    Ok(client.expect(0x20).await[1])
}

async fn encrypted(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|tls");
    let authority = Authority::new(cx.dir(), "authority");
    let mut server = broker_with(&cx, &tls(&authority, "timeout: 2"), "").await;
    server.log_line("Listening for MQTT clients on tls://").await;
    assert_eq!(over_tls(&server, &TlsClient::new()).await.unwrap(), ACCEPTED);
    server.allow_errors("TLS handshake error");
    let mut plain = Client::tcp(address(&server).await).await;
    plain.send(&Hello::new("plain").packet()).await;
    server.closed_for("TLS Handshake Failure").await;
    server.stop().await;

    let mut server = broker_with(&cx, &tls(&authority, "verify: true"), "").await;
    server.allow_errors("TLS handshake error");
    let with_cert = TlsClient::new().identity(&authority.issue(&["client"]));
    assert_eq!(over_tls(&server, &with_cert).await.unwrap(), ACCEPTED);
    drop(Client::tls(address(&server).await, &TlsClient::new()).await);
    server.closed_for("TLS Handshake Failure").await;
    server.stop().await;

    let server = broker_with(&cx, &tls(&authority, "timeout: 0.05"), "").await;
    server.allow_errors("TLS handshake error");
    let _silent = Client::tcp(address(&server).await).await;
    server.closed_for("TLS Handshake Failure").await;
}

async fn users_by_certificate(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|tls");
    let authority = Authority::new(cx.dir(), "authority");
    for types in ["", ", allowed_connection_types: [STANDARD, MQTT]"] {
        let accounts = format!(
            "accounts {{ A {{ jetstream: enabled, users: [{{ user: example.com{types} }}] }} }}"
        );
        let server = broker_with(&cx, &tls(&authority, "verify_and_map: true"), &accounts).await;
        server.allow_errors("TLS handshake error");
        let known = TlsClient::new().identity(&authority.issue(&["example.com"]));
        let mut client = Client::tls(address(&server).await, &known).await.unwrap();
        client.send(&Hello::new("me").packet()).await;
        assert_eq!(client.expect(0x20).await, [0, ACCEPTED]);
        assert_eq!(identity(&server, "me").await, ("example.com".to_owned(), "A".to_owned()));
        drop(Client::tls(address(&server).await, &TlsClient::new()).await);
        server.closed_for("TLS Handshake Failure").await;
    }
}

async fn users_by_certificate_have_no_password(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|tls");
    let authority = Authority::new(cx.dir(), "authority");
    let users = "authorization { users: [
        { user: 'CN=other.example.com,OU=NATS.io' }
        { user: 'CN=example.com,OU=NATS.io' }
    ] }";
    let more = format!("{}\n{users}", tls(&authority, "verify_and_map: true"));
    let server = cx.server(&with_mqtt(&more)).await;
    for (user, password) in [
        ("CN=example.com,OU=NATS.io", ""),
        ("CN=example.com,OU=NATS.io", "wrongpassword"),
        ("CN=attacker.com,OU=NATS.io", ""),
    ] {
        assert_eq!(code(&server, user, password).await, NOT_AUTHORIZED, "{user} {password}");
    }
    let (_, anonymous, _) = Hello::new("me").answer(&server).await;
    assert_eq!(anonymous, NOT_AUTHORIZED);
    eventually(crate::kit::PATIENCE, async || server.varz().await["connections"] == 0).await;
}

async fn pinned_keys(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|tls");
    let authority = Authority::new(cx.dir(), "authority");
    let [pinned, other] = ["pinned", "other"].map(|name| authority.issue(&[name]));
    let checks = format!("verify: true, timeout: 5, pinned_certs: [{:?}]", key_digest(&pinned));
    let server = broker_with(&cx, &tls(&authority, &checks), "").await;
    server.allow_errors("certificate not pinned");
    let [pinned, other] = [pinned, other].map(|own| TlsClient::new().identity(&own));
    assert_eq!(over_tls(&server, &pinned).await.unwrap(), ACCEPTED);
    if let Ok(mut client) = Client::tls(address(&server).await, &other).await {
        client.expect_closed().await;
    }
    server.log_line("certificate not pinned").await;
}
