//! JWTs as tools and editors leave them, and what a new one or a reload keeps.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, now};
use crate::kit::Raw;
use serde_json::{Value, json};

crate::cases! {
    "",
    wire a_new_jwt_keeps_open_requests => [],
    better a_reload_keeps_open_requests => "reload-open-requests",
    wire a_push_with_an_invalid_mapping_is_refused => [],
    wire an_invalid_mapping_leaves_the_others => [],
    wire null_in_claims_means_nothing => [],
    wire permissions_that_match_nothing => [],
    wire an_expiry_before_1970_has_passed => [],
    better jwts_as_editors_save_them => "jwt-as-saved",
}

/// Has `responder` take a request with the reply subject `inbox`.
async fn ask(requester: &mut Raw, responder: &mut Raw) {
    responder.send("SUB svc 1\r\n").await;
    responder.flush().await;
    requester.send("SUB inbox 1\r\nPUB svc inbox 0\r\n\r\n").await;
    responder.read_msg().await;
}

/// Sends the one answer that is allowed, and a second one.
async fn answer(requester: &mut Raw, responder: &mut Raw) {
    responder.send("PUB inbox 2\r\nok\r\n").await;
    responder.flush().await;
    assert_eq!(requester.read_msg().await.payload, "ok");
    responder.send("PUB inbox 0\r\n\r\n").await;
    responder.expect_err("Permissions Violation for Publish to \"inbox\"").await;
}

async fn a_new_jwt_keeps_open_requests(cx: Cx) {
    crate::exercises!("config_keys", "top|operator");
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors(r#"Publish Violation - Subject "inbox""#);
    let claims = |age: i64, subjects: &[&str]| {
        let defaults = json!({"sub": {"allow": subjects}, "resp": {"max": 1, "ttl": 0}});
        json!({"iat": now() - age, "nats": {"default_permissions": defaults}})
    };
    let account = realm.operator.account(claims(2, &["svc", "old"]));
    realm.push(&account.jwt).await;
    let mut responder = account.user(json!({})).connect(&realm.server).await;
    let requester = account.user(json!({"nats": {"pub": {"allow": [">"]}}}));
    let mut requester = requester.connect(&realm.server).await;
    responder.send("SUB old 2\r\n").await;
    ask(&mut requester, &mut responder).await;
    realm.update(&account, claims(1, &["svc"])).await;
    assert!(responder.read_line().await.contains("Violation for Subscription to \"old\""));
    answer(&mut requester, &mut responder).await;
}

async fn a_reload_keeps_open_requests(cx: Cx) {
    let config = |subjects: &str| {
        format!(
            "authorization {{ users [{{ user: asks, password: p }}, {{ user: answers, password: p, \
             permissions {{ subscribe: [{subjects}], allow_responses: true }} }}] }}"
        )
    };
    let server = cx.server(&config("svc")).await;
    server.allow_errors(r#"Publish Violation - Subject "inbox""#);
    let user = async |name: &str| {
        let mut c = server.raw().await;
        c.connect(json!({"verbose": false, "user": name, "pass": "p"})).await;
        c
    };
    let (mut requester, mut responder) = (user("asks").await, user("answers").await);
    ask(&mut requester, &mut responder).await;
    server.reload(&config("svc, more")).await;
    if cx.on_upstream() {
        responder.send("PUB inbox 0\r\n\r\n").await;
        responder.expect_err("Permissions Violation for Publish to \"inbox\"").await;
    } else {
        answer(&mut requester, &mut responder).await;
    }
}

async fn a_push_with_an_invalid_mapping_is_refused(cx: Cx) {
    crate::exercises!("config_keys", "resolver|type");
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("jwt validation failed");
    let half = json!({"subject": "to", "weight": 50});
    for (mappings, problem) in [
        (json!({"a.*": [{"subject": "b.{{wildcard(3)}}"}]}), "wildcard index out of range"),
        (json!({"a": [{"subject": "b.>"}]}), "mapping \"a\" -> \"b.>\": invalid subject"),
        (json!({"a.>.b": [{"subject": "b"}]}), "mapping \"a.>.b\": invalid subject"),
        (json!({"a": [half, half]}), "mapping \"a\": duplicate entry for \"to\""),
    ] {
        let account = realm.operator.account(json!({"nats": {"mappings": mappings}}));
        let answer = realm.request("$SYS.REQ.CLAIMS.UPDATE", &account.jwt).await;
        let description = answer["error"]["description"].as_str();
        assert!(description.is_some_and(|text| text.contains(problem)), "{answer}");
    }
}

async fn an_invalid_mapping_leaves_the_others(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver_preload");
    let operator = Operator::new();
    let mappings = json!({"a": [{"subject": "b.>"}], "from": [{"subject": "to"}]});
    let account = operator.account(json!({"nats": {"mappings": mappings}}));
    let server = cx.server(&operator.memory(&[&account])).await;
    server.allow_errors("Error adding mappings of account");
    server.allow_errors(r#"Error adding subject mapping "a""#);
    let mut c = account.user(json!({})).connect(&server).await;
    c.send("SUB * 1\r\nPUB from 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "to");
}

async fn null_in_claims_means_nothing(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver_preload");
    let operator = Operator::new();
    let mappings = json!({"from": [{"subject": "to", "weight": null}]});
    let account = operator.account(json!({"nats": {"signing_keys": [null], "mappings": mappings}}));
    let server = cx.server(&operator.memory(&[&account])).await;
    let mut c = account.user(json!({})).connect(&server).await;
    c.send("SUB * 1\r\nPUB from 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "to");
}

async fn permissions_that_match_nothing(cx: Cx) {
    crate::exercises!("config_keys", "top|operator");
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = cx.server(&operator.memory(&[&account])).await;
    for line in [
        r#"Subscription Violation - Subject "a.x.b""#,
        r#"Publish Violation - Subject "a.x.b""#,
        r#"subject "a.>.b""#,
        r#"invalid subject-queue "a.>.b""#,
    ] {
        server.allow_errors(line);
    }
    let with = async |list: Value| {
        account.user(json!({"nats": {"pub": list, "sub": list}})).connect(&server).await
    };
    for list in [json!({"allow": ["a.>.b", "a.x.b"]}), json!({"deny": ["a.>.b"]})] {
        let mut c = with(list).await;
        c.send("SUB a.x.b 1\r\nPUB a.x.b 0\r\n\r\n").await;
        c.read_msg().await;
    }
    let mut c = with(json!({"allow": ["a.>.b"]})).await;
    c.send("SUB a.x.b 1\r\nPUB a.x.b 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Subscription to \"a.x.b\"").await;
    c.expect_err("Permissions Violation for Publish to \"a.x.b\"").await;
}

/// An operator's own expiry is not checked.
async fn an_expiry_before_1970_has_passed(cx: Cx) {
    crate::exercises!("config_keys", "top|operator");
    let operator = Operator::with(json!({"exp": -1}));
    let (lasting, expired) = (operator.account(json!({})), operator.account(json!({"exp": -1})));
    let server = cx.server(&operator.memory(&[&lasting, &expired])).await;
    server.allow_errors("authentication error");
    lasting.user(json!({})).connect(&server).await;
    expired.user(json!({})).refused(&server).await;
    let said = lasting.user(json!({"exp": -1})).begin(&server).await.read_to_close().await;
    assert!(said.contains("User Authentication Expired"), "{said}");
}

async fn jwts_as_editors_save_them(cx: Cx) {
    let (operator, mark) = (Operator::new(), "\u{feff}");
    let (system, account) = (operator.account(json!({})), operator.account(json!({})));
    cx.file(&format!("jwt/{}.jwt", system.key()), &system.jwt);
    cx.file(&format!("jwt/{}.jwt", account.key()), &format!("{mark}{} \r\n", account.jwt));
    let file = cx.file("operator.jwt", &format!("{mark}{} \r\n", operator.jwt));
    let config = format!(
        "operator: {file:?}\nsystem_account: {}\nresolver {{ type: full, dir: '{{dir}}/jwt' }}",
        system.key()
    );
    if cx.on_upstream() {
        return assert_eq!(cx.check_config(&config).await.code, Some(1));
    }
    let server = cx.server(&config).await;
    server.log_line("Trusted Operators").await;
    account.user(json!({})).connect(&server).await;
}
