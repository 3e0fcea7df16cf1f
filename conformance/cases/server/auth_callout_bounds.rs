//! What an auth callout must decide, and what it cannot.

use super::auth_callout::{Callout, begin, is_refused};
use crate::Cx;
use crate::cases::jwt::{Signer, now};
use crate::cases::peers::{leaf, leaf_port};
use crate::kit::Raw;
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::json;

crate::cases! {
    "server/auth_callout_test.go",
    wire invalid_responses => [],
    wire a_removed_account => [],
    wire the_server_judges_proxies => [],
    wire naming_the_service_exempts_nobody => [],
    wire no_account_exempts_leaf_nodes => [],
    wire leaf_nodes_with_their_own_users => [],
}

async fn start(cx: &Cx, more: &str) -> Callout {
    let accounts = "accounts {
        AUTH { users: [{user: auth, password: pwd}] }
        A { users: [{user: a, password: p}] }
        B { users: [{user: b, password: p}] }
        GONE {}
    }";
    Callout::start(cx, "", "account: AUTH, allowed_accounts: [A]", &format!("{accounts}\n{more}"))
        .await
}

async fn invalid_responses(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.USER.AUTH");
    let mut callout = start(&cx, "").await;
    for (from, account, valid) in [(0, "", true), (now() + 999, "", false), (0, "x", false)] {
        let mut c = begin(&callout.server, json!({"user": "z"})).await;
        let question = callout.question().await;
        let nats = json!({"type": "user", "version": 2});
        let jwt = callout.issuer.sign(json!({"sub": question.user(), "aud": "A", "nats": nats}));
        let contents = json!({"jwt": jwt, "issuer_account": account});
        callout.answer(&question, json!({"nbf": from}), contents).await;
        match valid {
            true => c.expect("PONG\r\n").await,
            false => is_refused(c).await,
        }
    }
}

async fn a_removed_account(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.USER.AUTH");
    let mut callout = start(&cx, "").await;
    let config = std::fs::read_to_string(callout.server.config_path()).unwrap();
    callout.server.reload(&config.replace("GONE {}", "")).await;
    let c = begin(&callout.server, json!({"user": "z"})).await;
    let question = callout.question().await;
    callout.admit(&question, "GONE", json!({})).await;
    is_refused(c).await;
}

async fn the_server_judges_proxies(cx: Cx) {
    crate::exercises!("config_keys", "proxies|trusted");
    let (proxy, stranger) = (Signer::new(Kind::User), Signer::new(Kind::User));
    let mut callout =
        start(&cx, &format!("proxies {{ trusted: [{{key: {}}}] }}", proxy.key())).await;
    for (signer, trusted) in [(proxy, true), (stranger, false)] {
        let mut c = callout.server.raw().await;
        let info = c.info().await;
        let sig =
            BASE64URL_NOPAD.encode(&signer.signature(info["nonce"].as_str().unwrap().as_bytes()));
        c.connect(json!({"verbose": false, "user": "z", "proxy_sig": sig})).await;
        if trusted {
            let question = callout.question().await;
            callout.admit(&question, "A", json!({"nats": {"proxy_required": true}})).await;
            c.flush().await;
        } else {
            is_refused(c).await;
            // No question comes before the PONG.
            callout.service.flush().await;
        }
    }
}

async fn naming_the_service_exempts_nobody(cx: Cx) {
    crate::exercises!("config_keys", "authorization.auth_callout|auth_users");
    let mut callout = start(&cx, "").await;
    let c = begin(&callout.server, json!({"user": "a", "pass": "p", "nkey": "auth"})).await;
    let question = callout.question().await;
    callout.reply(&question, "").await;
    is_refused(c).await;
}

async fn no_account_exempts_leaf_nodes(cx: Cx) {
    crate::exercises!("config_keys", "authorization.auth_callout|allowed_accounts");
    let mut callout = start(&cx, "leafnodes { listen: '127.0.0.1:-1', compression: off }").await;
    let mut node = Raw::tcp(([127, 0, 0, 1], leaf_port(&callout.server).await).into()).await;
    node.connect(json!({"name": "L", "user": "b", "pass": "p"})).await;
    let question = callout.question().await;
    callout.reply(&question, "").await;
    is_refused(node).await;
}

async fn leaf_nodes_with_their_own_users(cx: Cx) {
    crate::exercises!("config_keys", "authorization|auth_callout");
    let block = "leafnodes { listen: '127.0.0.1:-1', compression: off
        authorization { user: l, password: p, account: A } }";
    let mut callout = start(&cx, block).await;
    let _admitted = leaf(&callout.server, json!({"name": "L", "user": "l", "pass": "p"})).await;
    let mut node = Raw::tcp(([127, 0, 0, 1], leaf_port(&callout.server).await).into()).await;
    node.connect(json!({"name": "M", "user": "l", "pass": "wrong"})).await;
    is_refused(node).await;
    // No question comes before the PONG.
    callout.service.flush().await;
}
