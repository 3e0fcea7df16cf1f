//! An auth callout decides about leaf nodes, and clients over MQTT and WebSocket.

use super::auth_callout::{Callout, Question, begin, is_refused};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, Signer, User};
use crate::cases::leafs::{self, joined};
use crate::cases::mqtt::{Client, Hello, address};
use crate::cases::sites::{amend, reaches, subscribed};
use crate::cases::ws::Opening;
use crate::kit::Server;
use crate::kit::tls::{Authority, Identity, TlsClient};
use nats_server::auth::nkey::Kind;
use serde_json::json;

crate::cases! {
    "server/auth_callout_test.go",
    cluster leaf_nodes => ["TestAuthCalloutLeafNodeAndConfigMode"],
    cluster leaf_nodes_in_operator_mode => ["TestAuthCalloutLeafNodeAndOperatorMode", "TestAuthCalloutLeafNodeOperatorModeMismatchedCreds"],
    wire mqtt_with_the_default_sentinel => ["TestAuthCalloutOperatorModeMQTTOpaquePasswordUsesDefaultSentinel"],
    wire certificates_over_websocket => ["TestAuthCalloutWSClientTLSCerts"],
    better connection_types_hold => "callout-limits",
    better a_reload_asks_again => "reload-callout",
    better a_leaf_node_in_a_removed_account => "leaf-user-removed",
    better a_leaf_node_that_bypasses_the_service => "leaf-user-removed",
    better the_request_is_not_traced => "secrets-in-traces",
}

const LEAFS: &str = "leafnodes { listen: '127.0.0.1:-1', authorization { timeout: 5 } }";

/// A callout of the configuration, which may place users in account A.
async fn configured(cx: &Cx, more: &str) -> Callout {
    let more =
        format!("accounts {{ AUTH {{ users: [{{user: auth, password: pwd}}] }}, A {{}} }}\n{more}");
    let callout = Callout::start(cx, "", "account: AUTH", &more).await;
    // Time enough for a busy machine.
    crate::cases::sites::amend(&callout.server, "timeout: 1s", "timeout: 9s").await;
    callout
}

/// A callout of operator mode, its own account, the one for its users, and the default sentinel.
async fn by_claims(cx: &Cx, more: &str) -> (Callout, Account, Account, User) {
    let operator = Operator::new();
    let (system, mut auth) = (operator.account(json!({})), operator.account(json!({})));
    let storage = json!({"mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1});
    let target = operator.account(json!({"nats": {"limits": storage}}));
    let (service, sentinel) =
        (auth.user(json!({})), auth.user(json!({"nats": {"bearer_token": true}})));
    let authorization = json!({"auth_users": [service.signer.key()], "allowed_accounts": ["*"]});
    auth.jwt = operator.sign(&auth, json!({"nats": {"authorization": authorization}}));
    let accounts = operator.memory(&[&system, &auth, &target]);
    let server = cx
        .server(&format!(
            "{accounts}system_account: {}\ndefault_sentinel: {}\n{more}",
            system.key(),
            sentinel.jwt
        ))
        .await;
    server.allow_errors("authentication error");
    let service = subscribed(service.connect(&server).await, &["$SYS.REQ.USER.AUTH"]).await;
    (Callout { server, service, issuer: auth.signer.clone() }, auth, target, sentinel)
}

/// Admits a user to `account` of operator mode, or else to A.
async fn admit(callout: &mut Callout, question: &Question, account: Option<&Account>) {
    match account {
        None => callout.admit(question, "A", json!({"name": "admitted"})).await,
        Some(account) => {
            let jwt = account.user(json!({"sub": question.user()})).jwt;
            callout.answer(question, json!({}), json!({"jwt": jwt})).await;
        }
    }
}

/// A leaf node that tries once within a case.
async fn leaf(cx: &Cx, hub: &Server, login: &str, more: &str) -> Server {
    let remote = format!("{{ url: '{}'\n{more} }}", leafs::url(hub, login).await);
    let leaf = cx.server(&format!("leafnodes {{ reconnect: '1m', remotes: [{remote}] }}")).await;
    leaf.allow_errors("Authorization Violation");
    leaf
}

/// The service sees the token or password of leaf nodes, and its answer decides.
async fn decides_about_leafs(
    cx: &Cx,
    callout: &mut Callout,
    account: Option<&Account>,
    more: &str,
) {
    let mut c = begin(&callout.server, json!({"auth_token": "client"})).await;
    let question = callout.question().await;
    admit(callout, &question, account).await;
    c.expect("PONG\r\n").await;
    for (login, field) in [("secret@", "auth_token"), ("leaf:secret@", "pass")] {
        for admits in [false, true] {
            joined(&callout.server, 0).await;
            let leaf = leaf(cx, &callout.server, login, more).await;
            let question = callout.question().await;
            assert_eq!(question.options()[field], "secret");
            assert_eq!(question.claims["nats"]["client_info"]["kind"], "Leafnode");
            if admits {
                admit(callout, &question, account).await;
                reaches(&mut leaf.raw_connected().await, &mut c).await;
            } else {
                callout.reply(&question, "").await;
                leaf.log_line("Authorization Violation").await;
                joined(&leaf, 0).await;
            }
        }
    }
}

async fn leaf_nodes(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.USER.AUTH");
    decides_about_leafs(&cx, &mut configured(&cx, LEAFS).await, None, "").await;
}

/// The service knows the client by another name than the one that it gives it.
async fn a_reload_asks_again(cx: Cx) {
    let mut callout = configured(&cx, "").await;
    let mut c = begin(&callout.server, json!({"user": "alice", "pass": "pw"})).await;
    let question = callout.question().await;
    callout.admit(&question, "A", json!({"name": "Alice Smith"})).await;
    c.expect("PONG\r\n").await;
    amend(&callout.server, "A {}", "A {}, B {}").await;
    if cx.on_upstream() {
        assert!(!c.read_to_close().await.contains("-ERR"));
        return;
    }
    let again = callout.question().await;
    assert_eq!(again.options(), question.options());
    callout.admit(&again, "A", json!({"name": "Alice Smith"})).await;
    c.flush().await;
}

async fn a_leaf_node_in_a_removed_account(cx: Cx) {
    let mut callout = configured(&cx, LEAFS).await;
    let _leaf = leaf(&cx, &callout.server, "leaf:secret@", "").await;
    let question = callout.question().await;
    admit(&mut callout, &question, None).await;
    joined(&callout.server, 1).await;
    amend(&callout.server, ", A {}", "").await;
    joined(&callout.server, cx.on_upstream().into()).await;
}

async fn a_leaf_node_that_bypasses_the_service(cx: Cx) {
    let callout = configured(&cx, LEAFS).await;
    let _leaf = leaf(&cx, &callout.server, "auth:pwd@", "").await;
    joined(&callout.server, 1).await;
    amend(&callout.server, "password: pwd", "password: other").await;
    joined(&callout.server, cx.on_upstream().into()).await;
}

async fn leaf_nodes_in_operator_mode(cx: Cx) {
    let (mut callout, auth, target, _) = by_claims(&cx, LEAFS).await;
    let credentials =
        |user: &User| format!("credentials: {:?}", cx.file("leaf.creds", &user.credentials()));
    let user = auth.user(json!({}));
    decides_about_leafs(&cx, &mut callout, Some(&target), &credentials(&user)).await;
    // Without the key of its JWT, the service is not even asked.
    let mismatched = credentials(&User { signer: Signer::new(Kind::User), ..user });
    leaf(&cx, &callout.server, "secret@", &mismatched)
        .await
        .log_line("Authorization Violation")
        .await;
    callout.service.flush().await;
}

async fn mqtt_with_the_default_sentinel(cx: Cx) {
    let more =
        "server_name: S, jetstream { store_dir: '{dir}/js' }, mqtt { listen: '127.0.0.1:-1' }";
    let (mut callout, _, target, sentinel) = by_claims(&cx, more).await;
    let mut client = Client::tcp(address(&callout.server).await).await;
    client.send(&Hello::new("sensor").user("ignored", "opaque").packet()).await;
    let question = callout.question().await;
    assert!(question.options()["jwt"] == sentinel.jwt && question.options()["pass"] == "opaque");
    assert_eq!(question.claims["nats"]["client_info"]["mqtt_id"], "sensor");
    admit(&mut callout, &question, Some(&target)).await;
    assert_eq!(client.expect(0x20).await, [0, 0]);
}

async fn certificates_over_websocket(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca");
    let (Identity { cert, key }, client) = (ca.issue(&["localhost"]), ca.issue(&["client"]));
    let tls = format!(
        "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?}, verify: true }}",
        ca.ca()
    );
    let mut callout =
        configured(&cx, &format!("websocket {{ listen: '127.0.0.1:-1', {tls} }}")).await;
    let mut ws =
        Opening::new().tls(&TlsClient::new().identity(&client)).open(&callout.server).await;
    ws.begin(json!({"verbose": false})).await;
    let question = callout.question().await;
    let shown = &question.claims["nats"]["client_tls"];
    let chain = [client.cert, ca.ca()].map(|file| std::fs::read_to_string(file).unwrap());
    assert!(shown["certs"].is_null() && shown["verified_chains"] == json!([chain]), "{shown}");
    admit(&mut callout, &question, None).await;
    ws.expect("PONG\r\n").await;
    let listed = &callout.server.connz("auth=1&acc=A").await["connections"][0];
    assert!(listed["authorized_user"] == "admitted" && listed["type"] == "websocket", "{listed}");
}

async fn connection_types_hold(cx: Cx) {
    let mut callout = configured(&cx, "").await;
    for (allowed, enters) in [("STANDARD", true), ("WEBSOCKET", cx.on_upstream())] {
        let mut c = begin(&callout.server, json!({"user": "someone"})).await;
        let question = callout.question().await;
        callout
            .admit(&question, "A", json!({"nats": {"allowed_connection_types": [allowed]}}))
            .await;
        if enters { c.expect("PONG\r\n").await } else { is_refused(c).await }
    }
}

async fn the_request_is_not_traced(cx: Cx) {
    let mut callout = configured(&cx, "trace: true").await;
    let _c = begin(&callout.server, json!({"user": "someone", "pass": "secret"})).await;
    let request = callout.service.read_msg().await.payload;
    callout.service.send("SUB last.line 2\r\n").await;
    callout.server.log_line("last.line").await;
    assert_eq!(callout.server.log().contains(&request), cx.on_upstream());
}
