//! Accounts whose claims expire or change.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, now};
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/jwt_test.go",
    wire accounts_expire => ["TestJWTAccountExpired", "TestJWTAccountExpiresAfterConnect"],
    wire accounts_are_renewed => ["TestJWTAccountRenew", "TestJWTAccountRenewFromResolver"],
    wire new_default_permissions => ["TestJWTAccountDefaultPermissionsUpdateRefreshesClients", "TestJWTAccountDefaultPermissionsUpdateKeepsExplicitUserPermissions"],
    wire mappings_in_claims => ["TestJWTMappings"],
    wire pinned_accounts => ["TestJWTOperatorPinnedAccounts"],
}

async fn accounts_expire(cx: Cx) {
    crate::exercises!("gap_areas", "9.5");
    let operator = Operator::new();
    let expired = operator.account(json!({"exp": now() - 2}));
    let account = operator.account(json!({"exp": now() + 3}));
    let server = cx.server(&operator.memory(&[&expired, &account])).await;
    server.allow_errors("authentication error");
    expired.user(json!({})).refused(&server).await;
    let user = account.user(json!({}));
    let mut c = user.connect(&server).await;
    c.expect_err("Account Authentication Expired").await;
    c.expect_closed().await;
    server.closed_for("Authentication Expired").await;
    user.refused(&server).await;
}

async fn accounts_are_renewed(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("authentication error");
    let account = realm.operator.account(json!({"exp": now() + 2}));
    realm.push(&account.jwt).await;
    let user = account.user(json!({}));
    let mut c = user.connect(&realm.server).await;
    c.expect_err("Account Authentication Expired").await;
    user.refused(&realm.server).await;
    realm.update(&account, json!({"exp": now() + 100})).await;
    user.connect(&realm.server).await;
}

async fn new_default_permissions(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors(r#"Publish Violation - Subject "foo""#);
    realm.server.allow_errors(r#"Publish Violation - Subject "bar""#);
    let allowing = |subject: &str| {
        let list = json!({"allow": [subject]});
        json!({"nats": {"default_permissions": {"pub": list, "sub": list}}})
    };
    let account = realm.operator.account(allowing("foo"));
    realm.push(&account.jwt).await;
    let mut c = account.user(json!({})).connect(&realm.server).await;
    let own = json!({"allow": ["baz"]});
    let mut other =
        account.user(json!({"nats": {"pub": own, "sub": own}})).connect(&realm.server).await;
    c.send("SUB foo 1\r\n").await;
    c.flush().await;
    other.send("SUB baz 1\r\n").await;
    other.flush().await;
    realm.update(&account, allowing("bar")).await;
    c.expect_err("Permissions Violation for Subscription to \"foo\" (sid \"1\")").await;
    c.send("PUB bar 0\r\n\r\nPUB foo 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish to \"foo\"").await;
    other.send("PUB baz 2\r\nok\r\nPUB bar 0\r\n\r\n").await;
    assert_eq!(other.read_msg().await.brief(), "baz 1 ok");
    other.expect_err("Permissions Violation for Publish to \"bar\"").await;
}

async fn mappings_in_claims(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let mapping = |from: &str, to: &str| json!({"nats": {"mappings": {from: [{"subject": to}]}}});
    let account = realm.operator.account(mapping("foo1", "bar1"));
    realm.push(&account.jwt).await;
    let mut c = account.user(json!({})).connect(&realm.server).await;
    c.send("SUB > 1\r\nPUB foo1 0\r\n\r\nPUB foo2 0\r\n\r\n").await;
    let subjects =
        |msgs: Vec<crate::kit::Msg>| msgs.into_iter().map(|m| m.subject).collect::<Vec<_>>();
    assert_eq!(subjects(c.read_msgs(2).await), ["bar1", "foo2"]);
    realm.update(&account, mapping("foo2", "bar2")).await;
    c.send("PUB foo1 0\r\n\r\nPUB foo2 0\r\n\r\n").await;
    assert_eq!(subjects(c.read_msgs(2).await), ["foo1", "bar2"]);
    realm.update(&account, json!({})).await;
    c.send("PUB foo2 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo2");
}

async fn pinned_accounts(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver_pinned_accounts");
    let operator = Operator::new();
    let accounts: Vec<_> = (0..4).map(|_| operator.account(json!({}))).collect();
    let preloaded = operator.memory(&accounts.iter().collect::<Vec<_>>());
    let common = format!("{preloaded}system_account: {}\n", accounts[0].key());
    let pinning = |pinned: [usize; 2]| {
        let [one, other] = pinned.map(|at| accounts[at].key());
        format!("{common}resolver_pinned_accounts: [{one}, {other}]\n")
    };
    let server = cx.server(&pinning([1, 2])).await;
    server.allow_errors("authentication error");
    let mut fails = 0;
    for (config, allowed) in [
        (None, [true, true, true, false]),
        (Some(pinning([2, 3])), [true, false, true, true]),
        (Some(common.clone()), [true; 4]),
    ] {
        if let Some(config) = config {
            server.reload(&config).await;
        }
        for (account, allowed) in accounts.iter().zip(allowed) {
            let user = account.user(json!({}));
            if allowed {
                user.connect(&server).await;
            } else {
                user.refused(&server).await;
                fails += 1;
                let counted = async || server.varz().await["pinned_account_fails"] == fails;
                eventually(PATIENCE, counted).await;
            }
        }
    }
}
