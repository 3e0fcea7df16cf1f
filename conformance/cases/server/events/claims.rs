//! New claims of accounts, as the system account gets them.

use super::super::jwt::web;
use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, now};
use crate::kit::{PATIENCE, Raw, eventually};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/events_test.go",
    wire claims_of_another_account => ["TestBadAccountUpdate"],
    wire the_system_account_from_the_web => ["TestSystemAccountFromConfig"],
    wire both_subjects_take_claims => ["TestAccountClaimsUpdates"],
    wire imports_are_there_once => ["TestAccountClaimsUpdatesWithServiceImports"],
    wire fewer_connections_from_now_on => ["TestAccountConnsLimitExceededAfterUpdate", "TestAccountConnsLimitExceededAfterUpdateDisconnectNewOnly"],
}

fn connections(most: i64) -> serde_json::Value {
    json!({"nats": {"limits": {"conn": most}}})
}

async fn claims_of_another_account(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("subject does not match jwt content");
    realm.server.allow_errors("authentication error");
    let (account, other) = (realm.operator.account(json!({})), realm.operator.account(json!({})));
    realm.push(&account.jwt).await;
    let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", account.key());
    let answer = realm.request(&subject, &other.jwt).await;
    assert!(!answer["error"].is_null(), "{answer}");
    account.user(json!({})).connect(&realm.server).await;
    other.user(json!({})).refused(&realm.server).await;
}

async fn the_system_account_from_the_web(cx: Cx) {
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let (url, _) = web(&[&system], Duration::ZERO).await;
    let (trusted, key) = (operator.signer.key(), system.key());
    let config = format!("trusted: {trusted}, system_account: {key}, resolver: URL(\"{url}\")");
    let server = cx.server(&config).await;
    assert_eq!(server.varz().await["system_account"], key);
    system.user(json!({})).connect(&server).await;
}

async fn both_subjects_take_claims(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.CLAIMS.UPDATE");
    crate::exercises!("events", "$SYS.ACCOUNT.<acc>.CLAIMS.UPDATE");
    for subject in ["$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", "$SYS.ACCOUNT.{}.CLAIMS.UPDATE"] {
        let realm = Realm::start(&cx, "").await;
        realm.server.allow_errors("maximum account active connections exceeded");
        let account = realm.operator.account(json!({}));
        realm.update(&account, connections(1)).await;
        let user = account.user(json!({}));
        let _first = user.connect(&realm.server).await;
        let mut c = user.begin(&realm.server).await;
        c.expect_err("maximum account active connections exceeded").await;
        let mut claims = connections(2);
        claims["iat"] = json!(now() - 30);
        let jwt = realm.operator.sign(&account, claims);
        let mut admin = realm.admin.connect(&realm.server).await;
        let subject = subject.replace("{}", &account.key());
        admin.send(format!("PUB {subject} {}\r\n{jwt}\r\n", jwt.len())).await;
        admin.flush().await;
        eventually(PATIENCE, async || {
            let mut c = user.begin(&realm.server).await;
            c.send("PING\r\n").await;
            c.read_line().await == "PONG"
        })
        .await;
    }
}

async fn imports_are_there_once(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let export = json!({"type": "service", "subject": "req.*"});
    let exporter = realm.operator.account(json!({"nats": {"exports": [export]}}));
    realm.push(&exporter.jwt).await;
    let import = json!({"type": "service", "subject": "req.1", "account": exporter.key()});
    let importer = realm.operator.account(json!({}));
    let claims = |most: i64| {
        let mut claims = connections(most);
        claims["nats"]["imports"] = json!([import]);
        claims
    };
    realm.update(&importer, claims(1)).await;
    let mut admin = realm.admin.connect(&realm.server).await;
    admin.flush().await;
    let count = async || realm.server.subsz("").await["num_subscriptions"].as_i64().unwrap();
    let before = count().await;
    for most in 2..12 {
        realm.update(&importer, claims(most)).await;
    }
    eventually(PATIENCE, async || count().await <= before).await;
}

async fn fewer_connections_from_now_on(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("maximum account active connections exceeded");
    let account: Account = realm.operator.account(json!({}));
    realm.update(&account, connections(6)).await;
    let user = account.user(json!({}));
    let mut clients: Vec<Raw> = Vec::new();
    for _ in 0..6 {
        clients.push(user.connect(&realm.server).await);
    }
    realm.update(&account, connections(3)).await;
    for mut newest in clients.split_off(3) {
        newest.expect_err("maximum account active connections exceeded").await;
        newest.expect_closed().await;
    }
    for oldest in &mut clients {
        oldest.flush().await;
    }
}
