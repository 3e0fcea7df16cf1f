//! A service decides who may connect, in operator mode: an account's claims name it.

use futures_util::StreamExt;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

use super::auth_callout::{Callout, Sealer, is_refused, user_info};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, Signer, User};
use crate::kit::{Raw, Server};

crate::cases! {
    "server/auth_callout_test.go",
    wire the_configuration_names_no_service => ["TestAuthCalloutOperatorNoServerConfigCalloutAllowed"],
    wire only_a_service_admits_others => ["TestAuthCalloutUpdateAccountClaimsClearsExternalAuthorization"],
    wire users_go_where_the_service_says => ["TestAuthCalloutOperatorModeBasics"],
    wire users_of_scoped_keys => ["TestAuthCalloutScopedUserAssignedAccount", "TestAuthCalloutScopedUserAllAccount"],
    wire any_account => ["TestAuthCalloutOperator_AnyAccount"],
    wire errors_of_the_service => ["TestAuthCallout_ClientAuthErrorOperatorMode"],
    wire questions_and_answers_may_be_encrypted => ["TestAuthCalloutOperatorModeEncryption"],
    wire admitted_users_are_revoked => ["TestOperatorModeUserRevocation"],
    wire the_service_proves_itself => ["TestAuthCalloutOperatorModeMismatchedCalloutCreds"],
    better connection_types_of_a_scoped_key => "callout-limits",
}

/// An account whose service decides about its users, and users of it.
struct Auth {
    account: Account,
    /// Runs the service.
    service: User,
    /// May ask, but do nothing else.
    guest: User,
}

impl Auth {
    /// The service may place users in the accounts `allowed`.
    fn new(operator: &Operator, allowed: &[&str], xkey: &str) -> Self {
        let mut account = operator.account(json!({}));
        let service = account.user(json!({"name": "auth-service"}));
        let authorization = json!({
            "auth_users": [service.signer.key()], "allowed_accounts": allowed, "xkey": xkey,
        });
        let claims = json!({"name": "AUTH", "nats": {"authorization": authorization}});
        account.jwt = operator.sign(&account, claims);
        let nothing = json!({"deny": [">"]});
        let guest = account.user(json!({"nats": {"pub": nothing, "sub": nothing}}));
        Self { account, service, guest }
    }

    async fn callout(&self, server: Server) -> Callout {
        let mut service = self.service.connect(&server).await;
        service.send("SUB $SYS.REQ.USER.AUTH 1\r\n").await;
        service.flush().await;
        Callout { server, service, issuer: self.account.signer.clone() }
    }
}

/// A server of this operator with these accounts and one for the system.
async fn start(cx: &Cx, operator: &Operator, accounts: &[&Account], more: &str) -> Server {
    let system = operator.account(json!({"name": "SYS"}));
    let all: Vec<_> = accounts.iter().copied().chain([&system]).collect();
    let config = format!("{}system_account: {}\n{more}", operator.memory(&all), system.key());
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    server
}

/// Connects as `user`, with a token for the service.
async fn begin(server: &Server, user: &User, token: &str) -> Raw {
    let mut c = server.raw().await;
    let info = c.info().await;
    let mut options = user.options(&info);
    options["auth_token"] = json!(token);
    c.connect(options).await;
    c.send("PING\r\n").await;
    c
}

/// Answers the question that comes with a user of `account`, signed by `signer`.
async fn admit(callout: &mut Callout, signer: &Signer, account: &str, claims: Value) {
    let question = callout.question().await;
    let mut all = json!({"sub": question.user(), "nats": {"type": "user", "version": 2}});
    if signer.key() != account {
        all["nats"]["issuer_account"] = json!(account);
    }
    for (name, value) in claims.as_object().unwrap() {
        match name.as_str() {
            "nats" => {
                all["nats"].as_object_mut().unwrap().extend(value.as_object().unwrap().clone());
            }
            _ => all[name] = value.clone(),
        }
    }
    let jwt = signer.sign(all);
    callout.answer(&question, json!({}), json!({"jwt": jwt})).await;
}

/// Claims of a user without limits.
fn free(name: &str) -> Value {
    json!({"name": name, "nats": {"subs": -1, "data": -1, "payload": -1}})
}

async fn the_configuration_names_no_service(cx: Cx) {
    let operator = Operator::new();
    let issuer = Signer::new(Kind::Account).key();
    let config = format!(
        "{} authorization {{ auth_callout {{ issuer: {issuer}, auth_users: [auth] }} }}",
        operator.memory(&[])
    );
    let exit = cx.launch().config(&config).run().await;
    assert_eq!(exit.code, Some(1));
    let why = "operators do not allow authorization callouts to be configured directly";
    assert!(exit.stderr.contains(why), "{}", exit.stderr);
}

async fn only_a_service_admits_others(cx: Cx) {
    let realm = Realm::start(&cx, "authorization { timeout: 1 }").await;
    realm.server.allow_errors("authentication error");
    let account = realm.operator.account(json!({}));
    let (service, other) = (account.user(json!({})), account.user(json!({})));
    let named = json!({"auth_users": [service.signer.key()]});
    realm.update(&account, json!({"nats": {"authorization": named}})).await;
    service.connect(&realm.server).await;
    other.refused(&realm.server).await;
    realm.update(&account, json!({})).await;
    other.connect(&realm.server).await;
}

async fn users_go_where_the_service_says(cx: Cx) {
    let operator = Operator::new();
    let (signer, scoped) = (Signer::new(Kind::Account), Signer::new(Kind::Account));
    let template = json!({
        "pub": {"allow": ["foo.>", "$SYS.REQ.USER.INFO"]}, "sub": {"allow": ["_INBOX.>"]},
        "subs": -1, "data": -1, "payload": -1,
    });
    let scope = json!({"kind": "user_scope", "key": scoped.key(), "template": template});
    let test = operator.account(json!({"nats": {"signing_keys": [signer.key(), scope]}}));
    let elsewhere = operator.account(json!({}));
    let auth = Auth::new(&operator, &[&test.key()], "");
    let sentinel = auth.account.user(json!({"nats": {"bearer_token": true}}));
    let more = format!("default_sentinel: {}", sentinel.jwt);
    let server = start(&cx, &operator, &[&test, &elsewhere, &auth.account], &more).await;
    let mut callout = auth.callout(server).await;
    let info = user_info(&mut callout.service).await;
    assert_eq!(info["user"], auth.service.signer.key());
    assert_eq!(info["permissions"]["publish"]["deny"], json!(["$SYS.REQ.USER.AUTH"]));

    let key = test.key();
    for signer in [&test.signer, &signer] {
        let mut c = begin(&callout.server, &auth.guest, "secret").await;
        admit(&mut callout, signer, &key, free("dlc")).await;
        c.expect("PONG\r\n").await;
        let info = user_info(&mut c).await;
        assert_eq!((&info["user"], &info["account"]), (&json!("dlc"), &json!(key)));
    }
    // The key decides, so the user may have no limits of its own.
    let mut c = begin(&callout.server, &auth.guest, "scoped").await;
    admit(&mut callout, &scoped, &key, json!({"name": "scoped"})).await;
    c.expect("PONG\r\n").await;
    let allowed = user_info(&mut c).await["permissions"]["publish"]["allow"].clone();
    assert_eq!(allowed.as_array().expect("a list").len(), 2);
    let c = begin(&callout.server, &auth.guest, "scoped").await;
    admit(&mut callout, &scoped, &key, free("scoped")).await;
    is_refused(c).await;
    // The service may not place users there, nor name a key that the account does not know.
    let c = begin(&callout.server, &auth.guest, "elsewhere").await;
    admit(&mut callout, &elsewhere.signer, &elsewhere.key(), free("dlc")).await;
    is_refused(c).await;
    let c = begin(&callout.server, &auth.guest, "unknown").await;
    admit(&mut callout, &Signer::new(Kind::Account), &key, free("dlc")).await;
    is_refused(c).await;
    // Clients without a JWT get that of the configuration.
    let mut c = callout.server.raw().await;
    c.connect(json!({"auth_token": "default", "verbose": false})).await;
    c.send("PING\r\n").await;
    admit(&mut callout, &test.signer, &key, free("default")).await;
    c.expect("PONG\r\n").await;
    assert_eq!(user_info(&mut c).await["user"], "default");
}

async fn users_of_scoped_keys(cx: Cx) {
    for any in [false, true] {
        let operator = Operator::new();
        let scoped = Signer::new(Kind::Account);
        let template = json!({
            "pub": {"allow": ["foo.>"]}, "sub": {"allow": ["foo.>", "_INBOX.>"]},
            "resp": {"max": 1, "ttl": 3_000_000_000_i64}, "subs": 10, "data": -1, "payload": 512,
        });
        let scope = json!({"kind": "user_scope", "key": scoped.key(), "template": template});
        let test = operator.account(json!({"nats": {"signing_keys": [scope]}}));
        let key = test.key();
        let auth = Auth::new(&operator, &[if any { "*" } else { &key }], "");
        let server = start(&cx, &operator, &[&test, &auth.account], "").await;
        let mut callout = auth.callout(server).await;
        callout.server.allow_errors("Publish Violation");
        let mut c = begin(&callout.server, &auth.guest, "scoped").await;
        admit(&mut callout, &scoped, &key, json!({})).await;
        c.expect("PONG\r\n").await;
        c.send("SUB foo.> 1\r\nPUB foo.bar _INBOX.a 2\r\nhi\r\n").await;
        assert_eq!(c.read_msg().await.payload, "hi");
        // The reply is allowed once.
        c.send("SUB _INBOX.a 2\r\nPUB _INBOX.a 0\r\n\r\nPUB _INBOX.a 0\r\n\r\n").await;
        assert_eq!(c.read_msg().await.subject, "_INBOX.a");
        c.expect_err("Permissions Violation for Publish to \"_INBOX.a\"").await;
    }
}

async fn any_account(cx: Cx) {
    let operator = Operator::new();
    let (a, b) = (operator.account(json!({})), operator.account(json!({})));
    let auth = Auth::new(&operator, &["*"], "");
    let server = start(&cx, &operator, &[&a, &b, &auth.account], "").await;
    let mut callout = auth.callout(server).await;
    let c = begin(&callout.server, &auth.guest, "").await;
    let question = callout.question().await;
    callout.reply(&question, "").await;
    is_refused(c).await;
    for account in [&a, &b] {
        let mut c = begin(&callout.server, &auth.guest, &account.key()).await;
        admit(&mut callout, &account.signer, &account.key(), free("user")).await;
        c.expect("PONG\r\n").await;
        assert_eq!(user_info(&mut c).await["account"], account.key());
    }
}

async fn errors_of_the_service(cx: Cx) {
    let operator = Operator::new();
    let auth = Auth::new(&operator, &["*"], "");
    let server = start(&cx, &operator, &[&auth.account], "").await;
    let mut callout = auth.callout(server).await;
    for error in ["", "not today"] {
        let c = begin(&callout.server, &auth.guest, "").await;
        let question = callout.question().await;
        match error {
            "" => callout.reply(&question, "").await,
            error => callout.answer(&question, json!({}), json!({"error": error})).await,
        }
        is_refused(c).await;
    }
    callout.server.log_line("Auth callout service returned an error: not today").await;
}

async fn questions_and_answers_may_be_encrypted(cx: Cx) {
    let operator = Operator::new();
    let test = operator.account(json!({}));
    let sealer = Sealer::new();
    let auth = Auth::new(&operator, &[&test.key()], &sealer.key());
    let server = start(&cx, &operator, &[&test, &auth.account], "").await;
    let signer = auth.service.signer.clone();
    let options = async_nats::ConnectOptions::with_jwt(auth.service.jwt.clone(), move |nonce| {
        let signature = signer.signature(&nonce);
        async move { Ok(signature) }
    });
    let client = server.client_with(options).await;
    let mut questions = client.subscribe("$SYS.REQ.USER.AUTH").await.expect("a subscription");
    // This client's `flush` does not wait for the server; a request does.
    client.request("nobody", "".into()).await.expect_err("no responders");
    let service = server.raw().await;
    let callout = Callout { server, service, issuer: auth.account.signer.clone() };
    for encrypted in [false, true] {
        let mut c = begin(&callout.server, &auth.guest, "token").await;
        let message = questions.next().await.expect("a question");
        let (question, server) = sealer.open(&message);
        assert_eq!(question.options()["auth_token"], "token");
        let mut user = free("dlc");
        (user["sub"], user["nats"]["type"]) = (question.user().clone(), json!("user"));
        user["nats"]["version"] = json!(2);
        let jwt = test.signer.sign(user);
        let text = callout.response(&question, json!({}), json!({"jwt": jwt}));
        let answer = if encrypted { sealer.seal(&text, &server) } else { text.into_bytes() };
        client.publish(question.reply, answer.into()).await.expect("a connection");
        c.expect("PONG\r\n").await;
    }
}

async fn admitted_users_are_revoked(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let test = realm.operator.account(json!({}));
    let auth = Auth::new(&realm.operator, &[&test.key()], "");
    realm.push(&test.jwt).await;
    realm.push(&auth.account.jwt).await;
    let (operator, admin) = (realm.operator, realm.admin);
    let mut callout = auth.callout(realm.server).await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut c = begin(&callout.server, &auth.guest, "secret").await;
        let question = callout.question().await;
        let key = question.user().as_str().expect("a key").to_owned();
        // Without limits of its own; those of the account hold.
        let user = json!({"sub": key, "nats": {"type": "user", "version": 2}});
        let jwt = test.signer.sign(user);
        callout.answer(&question, json!({}), json!({"jwt": jwt})).await;
        c.expect("PONG\r\n").await;
        clients.push((c, key));
    }
    let mut admin = admin.connect(&callout.server).await;
    admin.send("SUB answer 1\r\n").await;
    let mut revoke = async |revocations: Value| {
        let jwt = operator.sign(&test, json!({"nats": {"revocations": revocations}}));
        admin.send(format!("PUB $SYS.REQ.CLAIMS.UPDATE answer {}\r\n{jwt}\r\n", jwt.len())).await;
        assert!(admin.read_msg().await.payload.contains("\"code\":200"));
    };
    let soon = crate::cases::jwt::now() + 60;
    let (mut first, key) = clients.remove(0);
    revoke(json!({(key): soon})).await;
    first.expect_err("User Authentication Revoked").await;
    first.expect_closed().await;
    for (c, _) in &mut clients {
        c.flush().await;
        c.send("SUB foo 1\r\n").await;
        c.flush().await;
    }
    revoke(json!({"*": soon})).await;
    for (mut c, _) in clients {
        c.expect_err("User Authentication Revoked").await;
        c.expect_closed().await;
    }
}

/// The JWT of the service's user is public; only its key proves who connects.
async fn the_service_proves_itself(cx: Cx) {
    let operator = Operator::new();
    let auth = Auth::new(&operator, &["*"], "");
    let more = "authorization { timeout: 1 }";
    let server = start(&cx, &operator, &[&auth.account], more).await;
    let thief = User { signer: Signer::new(Kind::User), jwt: auth.service.jwt.clone() };
    thief.refused(&server).await;
    auth.service.connect(&server).await;
}

async fn connection_types_of_a_scoped_key(cx: Cx) {
    let (operator, scoped) = (Operator::new(), Signer::new(Kind::Account));
    let template = json!({"allowed_connection_types": ["MQTT"], "subs": -1, "payload": -1});
    let scope = json!({"kind": "user_scope", "key": scoped.key(), "template": template});
    let test = operator.account(json!({"nats": {"signing_keys": [scope]}}));
    let auth = Auth::new(&operator, &[&test.key()], "");
    let server = start(&cx, &operator, &[&test, &auth.account], "").await;
    let mut callout = auth.callout(server).await;
    let mut c = begin(&callout.server, &auth.guest, "scoped").await;
    admit(&mut callout, &scoped, &test.key(), json!({})).await;
    match cx.on_upstream() {
        true => c.expect("PONG\r\n").await,
        false => is_refused(c).await,
    }
}
