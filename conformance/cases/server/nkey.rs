//! The cases of `server/nkey_test.go`: users that sign a nonce.

use crate::Cx;
use crate::kit::{Raw, Server};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::{Value, json};

crate::cases! {
    "server/nkey_test.go",
    wire who_signs_gets_a_nonce => ["TestServerInfoNonce"],
    wire the_signature_counts => ["TestNkeyClientConnect"],
    wire beside_passwords => ["TestMixedClientConnect", "TestMixedClientConfig"],
    not_applicable "TestServerInfoNonceAlwaysEnabled" => "an option of the Go API only",
}

fn user() -> KeyPair {
    KeyPair::create(&Env::os(), Kind::User)
}

async fn nonce(server: &Server) -> (Raw, String) {
    let mut c = server.raw().await;
    let nonce = c.info().await["nonce"].as_str().unwrap_or_default().to_owned();
    (c, nonce)
}

async fn connect(mut c: Raw, mut options: Value) -> Raw {
    options["verbose"] = json!(true);
    c.connect(options).await;
    c
}

async fn who_signs_gets_a_nonce(cx: Cx) {
    let server = cx.server("").await;
    assert_eq!(nonce(&server).await.1, "");
    let config = format!("authorization {{ users: [{{ nkey: {} }}] }}", user().public());
    let server = cx.server(&config).await;
    let (one, other) = (nonce(&server).await.1, nonce(&server).await.1);
    assert!(one.len() > 10 && one != other, "{one} {other}");
}

async fn the_signature_counts(cx: Cx) {
    let (own, stranger) = (user(), user());
    let key = own.public().to_string();
    let server = cx.server(&format!("authorization {{ users: [{{ nkey: {key} }}] }}")).await;
    server.allow_errors("authentication error");
    for options in [
        json!({}),
        json!({"nkey": key}),
        json!({"nkey": key, "sig": "bad_sig"}),
        json!({"nkey": stranger.public().to_string()}),
    ] {
        let mut c = connect(nonce(&server).await.0, options).await;
        c.expect_err("Authorization Violation").await;
    }
    let (c, text) = nonce(&server).await;
    let forged = BASE64URL_NOPAD.encode(&stranger.sign(text.as_bytes()));
    let mut c = connect(c, json!({"nkey": key, "sig": forged})).await;
    c.expect_err("Authorization Violation").await;
    for encode in [|b: &[u8]| BASE64URL_NOPAD.encode(b), |b: &[u8]| BASE64.encode(b)] {
        let (c, text) = nonce(&server).await;
        let signature = encode(&own.sign(text.as_bytes()));
        let mut c = connect(c, json!({"nkey": key, "sig": signature})).await;
        c.expect("+OK\r\n").await;
        // A signature is good for its own connection only.
        let mut c = connect(nonce(&server).await.0, json!({"nkey": key, "sig": signature})).await;
        c.expect_err("Authorization Violation").await;
    }
}

async fn beside_passwords(cx: Cx) {
    let own = user();
    let key = own.public().to_string();
    let users = format!("[{{ nkey: {key} }}, {{ user: derek, password: foo }}]");
    let server = cx.server(&format!("authorization {{ users: {users} }}")).await;
    let mut c = connect(nonce(&server).await.0, json!({"user": "derek", "pass": "foo"})).await;
    c.expect("+OK\r\n").await;
    let (c, text) = nonce(&server).await;
    let signature = BASE64URL_NOPAD.encode(&own.sign(text.as_bytes()));
    let mut c = connect(c, json!({"nkey": key, "sig": signature})).await;
    c.expect("+OK\r\n").await;
}
