//! Claims of the first version, limits on sharing, and what monitoring tells about claims.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, Signer, User, now};
use crate::cases::sites::subscribed;
use crate::kit::{PATIENCE, eventually};
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire first_version => [],
    wire limits_on_imports_and_exports => [],
    wire the_data_limit_has_no_effect => [],
    wire accountz_follows_updates => [],
}

/// Version 1 has its type outside of `nats`, and its signature does not cover the header.
fn sign_v1(issuer: &Signer, subject: &Signer, kind: &str, nats: Value) -> String {
    let part = |value: Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let head = part(json!({"typ": "jwt", "alg": "ed25519"}));
    let (iss, sub) = (issuer.key(), subject.key());
    let claims =
        part(json!({"jti": "1", "iat": now(), "iss": iss, "sub": sub, "type": kind, "nats": nats}));
    format!("{head}.{claims}.{}", BASE64URL_NOPAD.encode(&issuer.signature(claims.as_bytes())))
}

async fn first_version(cx: Cx) {
    crate::exercises!("config_keys", "top|operator");
    let signer = Signer::new(Kind::Operator);
    let operator = Operator { jwt: sign_v1(&signer, &signer, "operator", json!({})), signer };
    let account = |signer: Signer, mut nats: Value| {
        nats["limits"] = json!({"subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true, "conn": -1});
        Account { jwt: sign_v1(&operator.signer, &signer, "account", nats), signer }
    };
    let user = |account: &Account, nats: Value| {
        let signer = Signer::new(Kind::User);
        User { jwt: sign_v1(&account.signer, &signer, "user", nats), signer }
    };
    let [from, to] = [(); 2].map(|()| Signer::new(Kind::Account));
    let token = sign_v1(&from, &to, "activation", json!({"subject": "news.>", "type": "stream"}));
    let imports = json!([
        {"account": from.key(), "subject": "news.>", "type": "stream", "token": token, "to": "far"},
        {"account": from.key(), "subject": "local", "type": "service", "to": "work"},
    ]);
    let exports = json!([
        {"subject": "news.>", "type": "stream", "token_req": true},
        {"subject": "work", "type": "service"},
    ]);
    let exporter = account(from, json!({"exports": exports}));
    let importer = account(to, json!({"imports": imports}));
    let server = cx.server(&operator.memory(&[&exporter, &importer])).await;
    for expected in ["Publish Violation", "authentication error", "Bad src Ip"] {
        server.allow_errors(expected);
    }

    let mut service =
        subscribed(user(&exporter, json!({})).connect(&server).await, &["work"]).await;
    let limited =
        user(&importer, json!({"pub": {"deny": ["no"]}, "src": "10.0.0.0/8,127.0.0.0/8"}));
    let mut c = subscribed(limited.connect(&server).await, &["far.>"]).await;
    service.send("PUB news.one 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "far.news.one");
    c.send("PUB local 0\r\n\r\nPUB no 0\r\n\r\n").await;
    assert_eq!(service.read_msg().await.subject, "work");
    c.expect_err("Permissions Violation for Publish to \"no\"").await;
    user(&importer, json!({"src": "10.0.0.0/8"})).refused(&server).await;
}

async fn limits_on_imports_and_exports(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "jwt.OperatorLimits|imports",
        "jwt.OperatorLimits|exports",
        "jwt.OperatorLimits|wildcards"
    );
    let operator = Operator::new();
    let exports = json!([{"subject": "a.*", "type": "stream"}, {"subject": "b", "type": "stream"}]);
    let exporter = operator.account(json!({"nats": {"exports": exports}}));
    let import = |subject| json!({"account": exporter.key(), "subject": subject, "type": "stream"});
    let imports = json!([import("a.1"), import("b")]);
    let rows = [
        (json!({"exports": 2, "imports": 2}), true),
        (json!({"exports": 1}), false),
        (json!({"imports": 1}), false),
        (json!({"exports": 2, "wildcards": false}), false),
    ];
    let accounts = rows.each_ref().map(|(limits, _)| {
        operator
            .account(json!({"nats": {"exports": exports, "imports": imports, "limits": limits}}))
    });
    let all: Vec<_> = accounts.iter().chain([&exporter]).collect();
    let server = cx.server(&operator.memory(&all)).await;
    server.allow_errors("authentication error");
    for (account, (_, is_within)) in accounts.iter().zip(rows) {
        match is_within {
            true => drop(account.user(json!({})).connect(&server).await),
            false => account.user(json!({})).refused(&server).await,
        }
    }
}

async fn the_data_limit_has_no_effect(cx: Cx) {
    crate::exercises!("event_fields", "jwt.OperatorLimits|data");
    let operator = Operator::new();
    let account = operator.account(json!({"nats": {"limits": {"data": 5}}}));
    let server = cx.server(&operator.memory(&[&account])).await;
    let user = account.user(json!({"nats": {"data": 5}}));
    let mut c = subscribed(user.connect(&server).await, &["echo"]).await;
    for _ in 0..2 {
        c.send("PUB echo 10\r\n0123456789\r\n").await;
        assert_eq!(c.read_msg().await.payload, "0123456789");
    }
}

async fn accountz_follows_updates(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/accountz|account_detail.complete",
        "/accountz|account_detail.update_time"
    );
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("Can't locate account");
    let exports = json!([{"subject": "news", "type": "stream"}]);
    let exporter = realm.operator.account(json!({"nats": {"exports": exports}}));
    let imports = json!([{"account": exporter.key(), "subject": "news", "type": "stream"}]);
    let importer = realm.operator.account(json!({"nats": {"imports": imports}}));
    realm.push(&importer.jwt).await;
    importer.user(json!({})).connect(&realm.server).await;
    let path = format!("/accountz?acc={}", importer.key());
    let detail = async || realm.server.json(&path).await["account_detail"].take();
    let before = detail().await;
    assert_eq!(before["complete"], false);

    realm.push(&exporter.jwt).await;
    exporter.user(json!({})).connect(&realm.server).await;
    eventually(PATIENCE, async || detail().await["complete"] == true).await;
    realm.update(&importer, json!({"name": "renamed", "nats": {"imports": imports}})).await;
    assert_ne!(detail().await["update_time"], before["update_time"]);
}
