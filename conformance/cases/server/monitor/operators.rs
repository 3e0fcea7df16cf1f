//! Monitoring in operator mode, where accounts have keys for names, and of accounts that import.

use super::seen::list;
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::jwt::{Account, Operator, Signer, User};
use crate::kit::{PATIENCE, Server, eventually};
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/monitor_test.go",
    wire accounts_have_names => ["TestMonitorAccountzOperatorMode", "TestMonitorAccountStatzOperatorMode", "TestSubszOperatorMode"],
    wire clients_have_names => ["TestMonitorConnzOperatorAccountNames", "TestMonitorConnzOperatorModeFilterByUser"],
    wire jwts_of_clients => ["TestMonitorConnzJWTVisibility"],
    wire users_by_how_they_came => ["TestMonitorAuthorizedUsers"],
    wire the_operator => ["TestMonitorOpJWT"],
    wire who_signed_an_account => ["TestMonitorAccountzAccountIssuerUpdate"],
    not_applicable "TestMonitorProfilez" => "asks for Go's profiles of heap, goroutines and locks; this server has only a CPU profile (docs/deviations.md)",
    wire streams_of_accounts => ["TestMonitorJszOperatorMode"],
    wire exports_and_imports => ["TestMonitorAccountszMappingOrderReporting"],
}

/// A server with the accounts SYS and APP.
async fn with_accounts(cx: &Cx, more: &str) -> (Server, Account, Account) {
    let operator = Operator::new();
    let limits = json!({"mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1});
    let app = operator.account(json!({"name": "APP", "nats": {"limits": limits}}));
    let sys = operator.account(json!({"name": "SYS"}));
    let config = operator.memory(&[&sys, &app]);
    let server = cx.server(&format!("{config}system_account: {}\n{more}", sys.key())).await;
    (server, sys, app)
}

async fn accounts_have_names(cx: Cx) {
    let (server, sys, app) = with_accounts(&cx, "").await;
    let mut c = app.user(json!({})).connect(&server).await;
    c.send("SUB foo 1\r\n").await;
    c.flush().await;
    let names = [("$G".to_owned(), "$G"), (sys.key(), "SYS"), (app.key(), "APP")];
    let name_of = |key: &Value| names.iter().find(|(name, _)| key == name).map(|(_, name)| *name);
    let accountz = server.json("/accountz").await;
    assert_eq!(accountz["system_account"], sys.key());
    let accounts = accountz["accounts"].as_array().unwrap();
    assert!(accounts.len() == 3 && accounts.iter().all(|key| name_of(key).is_some()));
    let detail =
        server.json(&format!("/accountz?acc={}", sys.key())).await["account_detail"].clone();
    assert_eq!((&detail["name_tag"], &detail["is_system"]), (&json!("SYS"), &json!(true)));
    let statz = server.json("/accstatz?unused=1").await["account_statz"].clone();
    assert_eq!(statz.as_array().unwrap().len(), 3);
    for stat in statz.as_array().unwrap() {
        assert_eq!(stat["name"].as_str(), name_of(&stat["acc"]), "{stat}");
        assert_eq!(stat["conns"], i32::from(stat["acc"] == app.key()), "{stat}");
    }
    let subs = server.subsz("subs=1").await["subscriptions_list"].clone();
    let subs = subs.as_array().unwrap();
    assert!(subs.iter().any(|sub| sub["subject"] == "foo" && sub["account_tag"] == "APP"));
    for sub in subs {
        assert_eq!(sub["account_tag"].as_str(), name_of(&sub["account"]), "{sub}");
    }
}

async fn clients_have_names(cx: Cx) {
    let (server, _, app) = with_accounts(&cx, "").await;
    let (a, b) = (app.user(json!({})), app.user(json!({})));
    let mut clients = vec![a.connect(&server).await, a.connect(&server).await];
    for _ in 0..5 {
        clients.push(b.connect(&server).await);
    }
    let connz = server.connz("auth=1").await;
    for c in list(&connz) {
        assert_eq!((&c["account"], &c["name_tag"]), (&json!(app.key()), &json!("APP")));
    }
    for (user, count) in [(&a, 2), (&b, 5)] {
        let found = server.connz(&format!("auth=1&user={}", user.signer.key())).await;
        assert_eq!(found["num_connections"], count);
    }
}

async fn jwts_of_clients(cx: Cx) {
    for bearer in [true, false] {
        let (server, _, app) = with_accounts(&cx, "").await;
        let user = app.user(json!({"nats": {"bearer_token": bearer, "tags": ["blue"]}}));
        // Whoever has a bearer token can use it: it is not shown.
        let jwt = if bearer { Value::Null } else { json!(user.jwt) };
        let check = async |query: &str| {
            let connz = server.connz(query).await;
            assert_eq!(list(&connz).len(), 1);
            let c = &connz["connections"][0];
            assert_eq!((&c["jwt"], &c["issuer_key"]), (&jwt, &json!(app.key())), "{query}");
            assert_eq!(c["tags"], json!(["blue"]));
        };
        let c = user.connect(&server).await;
        check("auth=1").await;
        assert_eq!(server.connz("").await["connections"][0].get("jwt"), None);
        drop(c);
        eventually(PATIENCE, async || server.connz("state=closed").await["total"] == 1).await;
        check("state=closed").await;
        check("state=closed&auth=1").await;
    }
}

async fn users_by_how_they_came(cx: Cx) {
    let authorized = async |server: &Server| {
        let connz = server.connz("auth=true").await;
        assert_eq!(list(&connz).len(), 1);
        connz["connections"][0]["authorized_user"].clone()
    };
    for (config, login, expected) in [
        ("users [ { user: user, password: pwd } ]", json!({"user": "user", "pass": "pwd"}), "user"),
        ("token: sometoken", json!({"auth_token": "sometoken"}), "[REDACTED]"),
    ] {
        let server = cx.server(&format!("authorization {{ {config} }}")).await;
        let mut c = server.raw().await;
        c.connect(login).await;
        c.send("PING\r\n").await;
        c.expect("+OK\r\nPONG\r\n").await;
        assert_eq!(authorized(&server).await, expected);
    }
    let (server, _, app) = with_accounts(&cx, "").await;
    let user: User = app.user(json!({}));
    let _c = user.connect(&server).await;
    assert_eq!(authorized(&server).await, user.signer.key());
}

async fn the_operator(cx: Cx) {
    let operator = Operator::new();
    let server = cx.server(&operator.memory(&[])).await;
    let varz = server.varz().await;
    assert_eq!(varz["trusted_operators_jwt"], json!([operator.jwt]));
    let claims = &varz["trusted_operators_claim"];
    assert_eq!(claims.as_array().unwrap().len(), 1);
    assert_eq!(claims[0]["sub"], operator.signer.key());
}

async fn streams_of_accounts(cx: Cx) {
    let (server, _, app) = with_accounts(&cx, crate::cases::js::ON).await;
    let user = app.user(json!({"nats": {"bearer_token": true}}));
    let mut js = Js::with(&server, json!({"jwt": user.jwt})).await;
    js.create("S", json!({"subjects": ["foo"], "max_bytes": 1024})).await;
    let jsz = server.json("/jsz?accounts=1").await;
    let details = jsz["account_details"].as_array().unwrap();
    let ours: Vec<_> = details.iter().filter(|detail| detail["id"] == app.key()).collect();
    assert_eq!(ours.len(), 1);
    assert_eq!(ours[0]["name"], "APP");
}

async fn exports_and_imports(cx: Cx) {
    let server = cx
        .server(
            "accounts {
                ONE { exports [
                    { service: 'down.>', accounts: [APP], response: stream }
                    { service: timed, latency: { sampling: '50%', subject: results } }
                    { stream: 's.*' }
                ] }
                TWO { exports [ { service: 'down.>' } ] }
                APP { imports [
                    { service: { account: ONE, subject: 'down.>' }, to: 'event.>', share: true }
                    { service: { account: TWO, subject: 'down.>' }, to: 'event.>' }
                    { service: { account: ONE, subject: timed } }
                    { stream: { account: ONE, subject: 's.*' }, prefix: x }
                ] }
            }",
        )
        .await;
    let detail = async |account: &str, field: &str| {
        let accountz = server.json(&format!("/accountz?acc={account}")).await;
        let mut all = accountz["account_detail"][field].as_array().unwrap().clone();
        // Every account imports services of the system account.
        all.retain(|one| one["account"] != "$SYS");
        all.sort_by_key(|one| one.to_string());
        json!(all)
    };
    let latency = json!({"sampling": 50, "results": "results"});
    let service = |account: &str, share: bool| {
        json!({
            "subject": "down.>", "account": account, "to": "event.>", "local_subject": "event.>",
            "type": "service", "invalid": false, "share": share, "tracking": false,
        })
    };
    let imports = json!([
        service("ONE", true),
        service("TWO", false),
        {
            "subject": "s.*", "account": "ONE", "local_subject": "x.s.*", "type": "stream",
            "invalid": false, "share": false, "tracking": false,
        },
        {
            "subject": "timed", "account": "ONE", "to": "timed", "local_subject": "timed",
            "type": "service", "invalid": false, "share": false, "tracking": false,
            "latency": latency,
        },
    ]);
    assert_eq!(detail("APP", "imports").await, imports);
    let exports = json!([
        {
            "subject": "down.>", "type": "service", "response_type": "Streamed",
            "approved_accounts": ["APP"],
        },
        {"subject": "s.*", "type": "stream"},
        {
            "subject": "timed", "type": "service", "response_type": "Singleton",
            "service_latency": latency,
        },
    ]);
    assert_eq!(detail("ONE", "exports").await, exports);
}

async fn who_signed_an_account(cx: Cx) {
    let signers = [Signer::new(Kind::Operator), Signer::new(Kind::Operator)];
    let keys: Vec<String> = signers.iter().map(Signer::key).collect();
    let operator = Operator::with(json!({"nats": {"signing_keys": keys}}));
    let sys = operator.account(json!({"name": "SYS"}));
    let mut app = operator.account(json!({"name": "APP"}));
    let config =
        |app: &Account| format!("{}system_account: {}\n", operator.memory(&[&sys, app]), sys.key());
    app.jwt = signers[0].sign(app.claims(json!({})));
    let server = cx.server(&config(&app)).await;
    let _c = app.user(json!({})).connect(&server).await;
    let path = format!("/accountz?acc={}", app.key());
    let issuer = async || server.json(&path).await["account_detail"]["issuer_key"].clone();
    assert_eq!(issuer().await, keys[0]);
    app.jwt = signers[1].sign(app.claims(json!({})));
    server.reload(&config(&app)).await;
    eventually(PATIENCE, async || issuer().await == keys[1]).await;
}
