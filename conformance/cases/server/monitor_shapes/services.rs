//! The answers of the services under `$SYS.REQ`, and the request to an auth callout service.

use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

use super::advisories::{alone, user_of};
use super::shape::Shape;
use crate::Cx;
use crate::cases::jwt::{Operator, Realm, Signer, now};
use crate::cases::server::accounts::{Asker, enter};
use crate::cases::sites::{next_json, subscribed};

crate::cases! {
    "server/monitor_test.go",
    wire about_the_server => [],
    wire about_an_account => [],
    wire about_claims_and_users => [],
    wire the_request_of_a_callout => [],
}

/// The answer to `$SYS.REQ.<subject>`.
async fn ask(asker: &mut Asker, subject: &str, request: &str) -> Value {
    let answer = asker.ask(&format!("$SYS.REQ.{subject}"), request).await;
    serde_json::from_str(&answer.payload).unwrap_or_else(|e| panic!("{e} in {answer:?}"))
}

/// The data of an answer, which must name the server and no error.
async fn data(asker: &mut Asker, subject: &str, request: &str) -> Value {
    let mut answer = ask(asker, subject, request).await;
    Shape::of_struct("ServerAPIResponse").check(&answer, &[]);
    assert!(answer["error"].is_null(), "{subject}: {answer}");
    answer["data"].take()
}

async fn about_the_server(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "ServerID|id",
        "ServerAPIResponse|data",
        "ExpvarzStatus|cmdline"
    );
    let server = alone(&cx, "").await;
    let varz = server.varz().await;
    let id = varz["server_id"].as_str().unwrap();
    let mut sys = Asker::new(&server, "sys").await;
    for whom in [id, "PING"] {
        let to = |service: &str| format!("SERVER.{whom}.{service}");
        for (service, request, needed) in [
            ("VARZ", "", "jetstream.stats.api.level"),
            ("SUBSZ", r#"{"subscriptions": true}"#, "subscriptions_list[].subject"),
            ("CONNZ", "", "connections[].cid"),
            ("ROUTEZ", "", "routes"),
            ("GATEWAYZ", "", "outbound_gateways"),
            ("LEAFZ", "", "leafs"),
            ("ACCOUNTZ", r#"{"account": "A"}"#, "account_detail.account_name"),
            ("JSZ", r#"{"accounts": true}"#, "account_details[].name"),
            ("HEALTHZ", "", "status_code"),
            ("IPQUEUESZ", r#"{"all": true}"#, "<queue>.pending"),
        ] {
            let shape = Shape::of_document(&format!("/{}", service.to_lowercase()));
            shape.check(&data(&mut sys, &to(service), request).await, &[needed]);
        }
        assert_eq!(data(&mut sys, &to("RAFTZ"), "").await, json!({}));
        Shape::of_struct("ExpvarzStatus").check(&data(&mut sys, &to("EXPVARZ"), "").await, &[]);
        let profile = data(&mut sys, &to("PROFILEZ"), r#"{"name": "none"}"#).await;
        assert_eq!(profile, json!({"profile": null, "error": profile["error"].as_str().unwrap()}));
        Shape::of_struct("ServerID").check(&ask(&mut sys, &to("IDZ"), "").await, &[]);
    }
    for subject in [format!("SERVER.{id}.STATSZ").as_str(), "SERVER.PING.STATSZ", "SERVER.PING"] {
        let answer = ask(&mut sys, subject, "").await;
        Shape::of_struct("ServerStatsMsg").check(&answer, &[]);
        Shape::of_document("/varz").check_part("jetstream", &answer["statsz"]["jetstream"]);
    }

    let mut client = server.raw().await;
    client.connect(json!({"user": "a", "pass": "a", "protocol": 1, "verbose": false})).await;
    client.flush().await;
    let cid = json!({"cid": client.last_info()["client_id"]}).to_string();
    for (service, request) in [("LDM", cid.as_str()), ("KICK", cid.as_str()), ("RELOAD", "")] {
        assert_eq!(data(&mut sys, &format!("SERVER.{id}.{service}"), request).await, Value::Null);
    }
    let refusal = ask(&mut sys, &format!("SERVER.{id}.LDM"), r#"{"cid": 9999}"#).await;
    Shape::of_struct("ServerAPIResponse").check(&refusal, &[]);
    assert_eq!(refusal["error"], json!({"code": 500, "description": "no such client id"}));
}

async fn about_an_account(cx: Cx) {
    crate::exercises!("event_fields", "AccountStatz|account_statz", "UserInfo|account_name");
    let server = alone(&cx, "").await;
    let js = user_of(&server).await;
    js.stream("S", 1, json!({})).await;
    let (mut sys, mut a) = (Asker::new(&server, "sys").await, Asker::new(&server, "a").await);
    for (subject, endpoint, needed) in [
        ("ACCOUNT.A.SUBSZ", "/subsz", "subscriptions_list[].subject"),
        ("ACCOUNT.A.CONNZ", "/connz", "connections[].cid"),
        ("ACCOUNT.A.LEAFZ", "/leafz", "leafs"),
        ("ACCOUNT.A.STATZ", "/accstatz", "account_statz[].acc"),
        ("ACCOUNT.PING.STATZ", "/accstatz", "account_statz[].acc"),
    ] {
        Shape::of_document(endpoint).check(&data(&mut sys, subject, "").await, &[needed]);
    }
    let jsz = data(&mut sys, "ACCOUNT.A.JSZ", r#"{"streams": true}"#).await;
    Shape::of_document("/jsz").check_part("account_details[]", &jsz);
    assert_eq!(jsz["stream_detail"][0]["name"], "S");
    let info = data(&mut sys, "ACCOUNT.A.INFO", "").await;
    Shape::of_document("/accountz").check_part("account_detail", &info);
    Shape::of_struct("AccountNumConns").check(&ask(&mut sys, "ACCOUNT.A.CONNS", "").await, &[]);

    for (subject, endpoint, needed) in [
        ("ACCOUNT.PING.CONNZ", "/connz", "connections[].cid"),
        ("SERVER.PING.CONNZ", "/connz", "connections[].cid"),
        ("ACCOUNT.PING.STATZ", "/accstatz", "account_statz[].acc"),
    ] {
        Shape::of_document(endpoint).check(&data(&mut a, subject, "").await, &[needed]);
    }
    let user = data(&mut a, "USER.INFO", "").await;
    assert_eq!(user, json!({"user": "a", "account": "A", "account_name": "A"}));
}

async fn about_claims_and_users(cx: Cx) {
    crate::exercises!("event_fields", "ClaimUpdateStatus|message", "ClaimUpdateError|description");
    let realm = Realm::with(&cx, Operator::new(), "type: full, allow_delete: true", "").await;
    realm.server.allow_errors("subject does not match jwt content");
    realm.server.allow_errors("delete accounts request");
    realm.server.allow_errors("authentication error");
    let (account, other) = (realm.operator.account(json!({})), realm.operator.account(json!({})));
    let (shape, key) = (Shape::of_struct("ServerAPIClaimUpdateResponse"), account.key());
    let answer = realm.request("$SYS.REQ.CLAIMS.UPDATE", &account.jwt).await;
    shape.check(&answer, &["data.account", "data.code", "data.message"]);
    for prefix in ["$SYS.REQ.ACCOUNT", "$SYS.ACCOUNT"] {
        let subject = format!("{prefix}.{key}.CLAIMS.UPDATE");
        let answer = realm.request(&subject, &account.jwt).await;
        shape.check(&answer, &["data.account", "data.code", "data.message"]);
        let answer = realm.request(&subject, &other.jwt).await;
        shape.check(&answer, &["error.account", "error.description"]);
    }
    let list = realm.request("$SYS.REQ.CLAIMS.LIST", "").await;
    Shape::of_struct("ServerAPIResponse").check(&list, &["data"]);

    let permissions = json!({
        "pub": {"allow": ["$SYS.>"]}, "sub": {"deny": ["x"]}, "resp": {"max": 1, "ttl": 1000},
    });
    let user = account.user(json!({"name": "U", "exp": now() + 3600, "nats": permissions}));
    let mut c = user.connect(&realm.server).await;
    c.send("SUB answer 1\r\nPUB $SYS.REQ.USER.INFO answer 0\r\n\r\n").await;
    let needed = ["user_name", "expires", "permissions.responses.ttl"];
    Shape::of_struct("UserInfo").check(&next_json(&mut c).await["data"], &needed);

    let deletions =
        [(&other.signer, "error.description"), (&realm.operator.signer, "data.message")];
    for (signer, needed) in deletions {
        let claims = json!({"sub": signer.key(), "nats": {"accounts": [key], "version": 2}});
        shape
            .check(&realm.request("$SYS.REQ.CLAIMS.DELETE", &signer.sign(claims)).await, &[needed]);
    }
}

async fn the_request_of_a_callout(cx: Cx) {
    crate::exercises!("event_fields", "jwt.AuthorizationRequest|client_info");
    let issuer = Signer::new(Kind::Account).key();
    let config = format!(
        "authorization {{ users: [{{user: auth, password: auth}}]
            auth_callout {{ issuer: {issuer}, auth_users: [auth] }} }}"
    );
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let mut service = subscribed(enter(&server, "auth").await, &["$SYS.REQ.USER.AUTH"]).await;
    let mut c = server.raw().await;
    c.connect(json!({"user": "u", "pass": "u", "name": "n", "verbose": false})).await;
    let jwt = service.read_msg().await.payload;
    let claims = BASE64URL_NOPAD.decode(jwt.split('.').nth(1).unwrap().as_bytes()).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    let needed =
        ["exp", "nats.server_id.version", "nats.client_info.name", "nats.client_info.kind"];
    Shape::of_struct("jwt.AuthorizationRequestClaims").check(&claims, &needed);
}
