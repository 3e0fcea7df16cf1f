//! A service decides who may connect.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::StreamExt;
use nats_server::auth::nkey::{CurveKeyPair, Kind, PublicKey};
use nats_server::base::Env;
use serde_json::{Value, json};

use crate::Cx;
use crate::cases::jwt::{Signer, User, now};
use crate::cases::mqtt::{Client, Hello, address};
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};

crate::cases! {
    "server/auth_callout_test.go",
    wire the_service_decides => ["TestAuthCalloutBasics"],
    wire users_go_where_the_service_says => ["TestAuthCalloutMultiAccounts"],
    wire only_some_accounts_are_delegated => ["TestAuthCalloutAllowedAccounts"],
    wire guests_are_asked_about_too => ["TestAuthCalloutNoAuthUserPreConnectInvokesCallout", "TestAuthCalloutNoAuthUserPreConnectHonorsExpiration"],
    wire mqtt_clients_are_asked_about_too => ["TestAuthCalloutMQTTJwtPassedInConnectOptions", "TestAuthCalloutNonOperatorMQTTOpaquePassword"],
    wire certificates_are_shown => ["TestAuthCalloutClientTLSCerts"],
    wire the_service_learns_about_the_server => ["TestAuthCalloutServerTags", "TestAuthCalloutServerClusterAndVersion"],
    wire errors_of_the_service => ["TestAuthCalloutErrorResponse", "TestAuthCallout_ClientAuthErrorConf"],
    wire users_of_the_service_are_not_asked_about => ["TestAuthCalloutAuthUserFailDoesNotInvokeCallout"],
    wire answers_about_something_else => ["TestAuthCalloutBadServer", "TestAuthCalloutBadUser"],
    wire answers_that_are_too_old => ["TestAuthCalloutExpiredUser", "TestAuthCalloutExpiredResponse"],
    wire only_the_server_may_ask => [],
    wire keys_are_shown_with_their_signature => ["TestAuthCalloutVerifiedUserCalloutsWithSig"],
    wire the_account_of_the_service_hears_of_refusals => ["TestAuthCalloutAuthErrEvents", "TestAuthCalloutProxyRequiredInUserNotInAuthJWT"],
    wire admitted_clients_are_told_once => ["TestAuthCalloutConnectEvents"],
    wire who_left_before_the_answer_does_not_count => ["TestAuthCalloutRegisterWithAccountAfterClose", "TestAuthCalloutZombieInflatesAccountConnections"],
    wire questions_and_answers_may_be_encrypted => ["TestAuthCalloutServerConfigEncryption"],
    better limits_of_admitted_users => "callout-limits",
    not_applicable "TestTitleCaseEmptyString" => "It is about a Go function; a refusal without a reason is in the_service_decides",
}

/// A server whose callout asks the user `auth`, and that user.
pub(super) struct Callout {
    pub(super) server: Server,
    pub(super) service: Raw,
    pub(super) issuer: Signer,
}

/// A question of the server.
pub(super) struct Question {
    pub(super) reply: String,
    pub(super) claims: Value,
}

impl Question {
    /// A question from the text of its JWT.
    pub(super) fn parse(reply: Option<String>, jwt: &str) -> Self {
        let claims = jwt.split('.').nth(1).expect("three parts");
        let claims = BASE64URL_NOPAD.decode(claims.as_bytes()).expect("base64");
        let claims: Value = serde_json::from_slice(&claims).expect("JSON");
        assert_eq!(claims["aud"], "nats-authorization-request");
        assert_eq!(claims["nats"]["type"], "authorization_request");
        assert_eq!(claims["iss"], claims["nats"]["server_id"]["id"]);
        Self { reply: reply.expect("a question"), claims }
    }

    pub(super) fn user(&self) -> &Value {
        &self.claims["nats"]["user_nkey"]
    }

    pub(super) fn options(&self) -> &Value {
        &self.claims["nats"]["connect_opts"]
    }
}

/// Connects with these fields in CONNECT.
pub(super) async fn begin(server: &Server, options: Value) -> Raw {
    let mut c = server.raw().await;
    let mut all = json!({"verbose": false});
    all.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    c.connect(all).await;
    c.send("PING\r\n").await;
    c
}

pub(super) async fn is_refused(mut c: Raw) {
    c.expect_err("Authorization Violation").await;
    c.expect_closed().await;
}

impl Callout {
    /// `callout` adds to the callout's block, `more` to the configuration.
    pub(super) async fn start(cx: &Cx, users: &str, callout: &str, more: &str) -> Self {
        let issuer = Signer::new(Kind::Account);
        let server = cx
            .server(&format!(
                "server_name: A
                 authorization {{
                   timeout: 1s, {users}
                   auth_callout {{ issuer: {}, auth_users: [auth], {callout} }}
                 }}
                 {more}",
                issuer.key(),
            ))
            .await;
        server.allow_errors("authentication error");
        let mut service = begin(&server, json!({"user": "auth", "pass": "pwd"})).await;
        service.send("SUB $SYS.REQ.USER.AUTH 1\r\n").await;
        service.expect("PONG\r\n").await;
        service.flush().await;
        Self { server, service, issuer }
    }

    pub(super) async fn question(&mut self) -> Question {
        let message = self.service.read_msg().await;
        let question = Question::parse(message.reply, &message.payload);
        assert_eq!(question.claims["sub"], self.issuer.key());
        question
    }

    pub(super) async fn reply(&mut self, question: &Question, text: &str) {
        let reply = &question.reply;
        self.service.send(format!("PUB {reply} {}\r\n{text}\r\n", text.len())).await;
    }

    /// Admits the user with these claims.
    pub(super) async fn admit(&mut self, question: &Question, account: &str, claims: Value) {
        let user = self.user(question, account, claims);
        self.answer(question, json!({}), json!({"jwt": user})).await;
    }

    fn user(&self, question: &Question, account: &str, claims: Value) -> String {
        let mut all = json!({"sub": question.user(), "aud": account, "nats": {
            "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1,
        }});
        for (name, value) in claims.as_object().unwrap() {
            match name.as_str() {
                "nats" => {
                    all["nats"].as_object_mut().unwrap().extend(value.as_object().unwrap().clone())
                }
                _ => all[name] = value.clone(),
            }
        }
        self.issuer.sign(all)
    }

    pub(super) async fn answer(&mut self, question: &Question, claims: Value, contents: Value) {
        let text = self.response(question, claims, contents);
        self.reply(question, &text).await;
    }

    /// The text of an answer.
    pub(super) fn response(&self, question: &Question, claims: Value, contents: Value) -> String {
        let mut all = json!({
            "sub": question.user(),
            "aud": question.claims["nats"]["server_id"]["id"],
            "nats": {"type": "authorization_response", "version": 2},
        });
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        all["nats"].as_object_mut().unwrap().extend(contents.as_object().unwrap().clone());
        self.issuer.sign(all)
    }
}

const AUTH: &str = "users: [{user: auth, password: pwd}]";

async fn the_service_decides(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    // No reason signals no.
    let c = begin(&callout.server, json!({"user": "dlc", "pass": "xxx"})).await;
    let question = callout.question().await;
    assert_eq!(question.claims["nats"]["client_info"]["host"], "127.0.0.1");
    assert_eq!(question.claims["nats"]["client_info"]["user"], "dlc");
    assert_eq!(
        (&question.options()["user"], &question.options()["pass"]),
        (&json!("dlc"), &json!("xxx"))
    );
    callout.reply(&question, "").await;
    is_refused(c).await;
    // This one may connect, and publish only there.
    let mut c = begin(&callout.server, json!({"user": "dlc", "pass": "zzz"})).await;
    let question = callout.question().await;
    callout.admit(&question, "$G", json!({"nats": {"pub": {"allow": ["foo"]}}})).await;
    c.expect_re("^(INFO .*)?PONG").await;
    callout.server.allow_errors("Publish Violation");
    c.send("PUB bar 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish to \"bar\"").await;
    // A token is told, but not in the user's name.
    let mut c = begin(&callout.server, json!({"auth_token": "SECRET_TOKEN"})).await;
    let question = callout.question().await;
    assert_eq!(question.claims["nats"]["client_info"]["user"], "[REDACTED]");
    assert_eq!(question.options()["auth_token"], "SECRET_TOKEN");
    callout.admit(&question, "$G", json!({})).await;
    c.expect_re("PONG").await;
    // This one would have to come through a proxy.
    let c = begin(&callout.server, json!({"user": "proxy"})).await;
    let question = callout.question().await;
    callout.admit(&question, "$G", json!({"nats": {"proxy_required": true}})).await;
    is_refused(c).await;
}

const ACCOUNTS: &str = "accounts { AUTH { users: [{user: auth, password: pwd}] }
    FOO { users: [{user: foo, password: foo}] }, BAR {} }";

async fn users_go_where_the_service_says(cx: Cx) {
    let mut callout = Callout::start(&cx, "", "account: AUTH", ACCOUNTS).await;
    let mut bar = Vec::new();
    for (user, account) in [("one", "BAR"), ("two", "BAR"), ("three", "FOO")] {
        let mut c = begin(&callout.server, json!({"user": user})).await;
        let question = callout.question().await;
        callout.admit(&question, account, json!({"name": user})).await;
        c.expect_re("PONG").await;
        c.send("SUB foo 1\r\n").await;
        c.flush().await;
        bar.push(c);
    }
    bar[0].send("PUB foo 2\r\nhi\r\n").await;
    assert_eq!(bar[1].read_msg().await.payload, "hi");
    assert_eq!(bar[0].read_msg().await.payload, "hi");
    bar[2].flush().await;
    // There is no such account.
    let c = begin(&callout.server, json!({"user": "four"})).await;
    let question = callout.question().await;
    callout.admit(&question, "NONE", json!({})).await;
    is_refused(c).await;
}

async fn only_some_accounts_are_delegated(cx: Cx) {
    let mut callout =
        Callout::start(&cx, "", "account: AUTH, allowed_accounts: [BAR]", ACCOUNTS).await;
    // The configuration alone decides about this user.
    let mut c = begin(&callout.server, json!({"user": "foo", "pass": "foo"})).await;
    c.expect_re("PONG").await;
    callout.service.flush().await;
    let c = begin(&callout.server, json!({"user": "foo", "pass": "wrong"})).await;
    let question = callout.question().await;
    callout.reply(&question, "").await;
    is_refused(c).await;
}

async fn guests_are_asked_about_too(cx: Cx) {
    let users = "users: [{user: auth, password: pwd}, {user: guest, password: pwd}]";
    let mut callout = Callout::start(&cx, users, "", "no_auth_user: guest").await;
    let mut c = callout.server.raw().await;
    c.info().await;
    c.send("PING\r\n").await;
    let question = callout.question().await;
    callout.admit(&question, "$G", json!({"exp": now() + 2})).await;
    c.expect_re("PONG").await;
    callout.server.allow_errors("Authentication Expired");
    c.expect_err("User Authentication Expired").await;
    c.expect_closed().await;
}

/// Their password may also be a JWT.
async fn mqtt_clients_are_asked_about_too(cx: Cx) {
    let more = "jetstream { store_dir: '{dir}/js' }, mqtt { listen: '127.0.0.1:-1' }";
    let mut callout = Callout::start(&cx, AUTH, "", more).await;
    let user = Signer::new(Kind::User).key();
    let claims = json!({"sub": user, "aud": "$G", "nats": {"type": "user", "version": 2}});
    let jwt = callout.issuer.sign(claims);
    for (password, told) in [(jwt.as_str(), json!(jwt)), ("a secret", Value::Null)] {
        let mut client = Client::tcp(address(&callout.server).await).await;
        client.send(&Hello::new("me").user("ignored", password).packet()).await;
        let question = callout.question().await;
        assert_eq!(question.options()["jwt"], told);
        assert_eq!(question.options()["pass"], password);
        callout.admit(&question, "$G", json!({})).await;
        assert_eq!(client.expect(0x20).await, [0, 0]);
        client.disconnect().await;
    }
}

async fn certificates_are_shown(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let issuer = Signer::new(Kind::Account);
    let server = cx
        .server(&format!(
            "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?}, timeout: 5, verify: true }}
             {ACCOUNTS}
             authorization {{ timeout: 5, auth_callout {{ issuer: {}, account: AUTH, auth_users: [auth] }} }}",
            authority.ca(),
            issuer.key(),
        ))
        .await;
    let client = authority.issue(&["example.com"]);
    let tls = TlsClient::new().identity(&client);
    let mut service = server.raw_tls(&tls).await;
    service.connect(json!({"user": "auth", "pass": "pwd", "verbose": false})).await;
    service.send("SUB $SYS.REQ.USER.AUTH 1\r\n").await;
    service.flush().await;
    let mut callout = Callout { server, service, issuer };
    let mut c = callout.server.raw_tls(&tls).await;
    c.connect(json!({"verbose": false})).await;
    c.send("PING\r\n").await;
    let question = callout.question().await;
    let session = &question.claims["nats"]["client_tls"];
    assert!(session["version"].is_string() && session["cipher"].is_string(), "{session}");
    let own = std::fs::read_to_string(&client.cert).unwrap().replace("\r\n", "\n");
    assert_eq!(session["verified_chains"][0][0], own);
    callout.admit(&question, "FOO", json!({"name": "dlc"})).await;
    c.expect_re("PONG").await;
}

async fn the_service_learns_about_the_server(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "server_tags: [foo, bar]").await;
    let _c = begin(&callout.server, json!({"user": "dlc"})).await;
    let question = callout.question().await;
    let server = &question.claims["nats"]["server_id"];
    assert_eq!((&server["name"], &server["tags"]), (&json!("A"), &json!(["foo", "bar"])));
    assert!(server["version"].is_string() && server["host"].is_string());
    let left = question.claims["exp"].as_i64().unwrap() - now();
    assert!((-1..=2).contains(&left), "{left}");
}

async fn errors_of_the_service(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    let c = begin(&callout.server, json!({"user": "dlc"})).await;
    let question = callout.question().await;
    callout.answer(&question, json!({}), json!({"error": "BAD AUTH"})).await;
    is_refused(c).await;
    callout.server.log_line("[WRN] Auth callout service returned an error: BAD AUTH").await;
    // Without an answer the client waits as long as for any authentication.
    let c = begin(&callout.server, json!({"user": "dlc"})).await;
    callout.question().await;
    is_refused(c).await;
}

async fn users_of_the_service_are_not_asked_about(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    is_refused(begin(&callout.server, json!({"user": "auth", "pass": "wrong"})).await).await;
    callout.service.expect_nothing(Duration::from_millis(100)).await;
    callout.service.flush().await;
}

async fn answers_about_something_else(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    let other = Signer::new(Kind::User).key();
    for (claims, user, said) in [
        (
            json!({"aud": Signer::new(Kind::Server).key()}),
            json!({}),
            "Auth callout violation: auth callout response is not for server",
        ),
        (
            json!({"sub": other}),
            json!({}),
            "Auth callout violation: auth callout response is not for expected user",
        ),
        (json!({}), json!({"sub": other}), "Expected authorized user of "),
    ] {
        let c = begin(&callout.server, json!({"user": "dlc"})).await;
        let question = callout.question().await;
        let user = callout.user(&question, "$G", user);
        callout.answer(&question, claims, json!({"jwt": user})).await;
        is_refused(c).await;
        callout.server.log_line(said).await;
    }
    // Somebody else signed it.
    let c = begin(&callout.server, json!({"user": "dlc"})).await;
    let question = callout.question().await;
    let issuer = std::mem::replace(&mut callout.issuer, Signer::new(Kind::Account));
    callout.admit(&question, "$G", json!({})).await;
    callout.issuer = issuer;
    is_refused(c).await;
    callout.server.log_line("Auth callout signing key is unknown").await;
}

async fn answers_that_are_too_old(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    for (response, user, said) in [
        (json!({"exp": now() - 60}), json!({}), "claim is expired"),
        (json!({}), json!({"exp": now() - 60}), "Error validating user JWT: claim is expired"),
    ] {
        let c = begin(&callout.server, json!({"user": "dlc"})).await;
        let question = callout.question().await;
        let user = callout.user(&question, "$G", user);
        callout.answer(&question, response, json!({"jwt": user})).await;
        is_refused(c).await;
        callout.server.log_line(said).await;
    }
}

/// Otherwise any client of the service's account could have it judge made-up questions.
async fn only_the_server_may_ask(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.USER.AUTH");
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    callout.server.allow_errors("Publish Violation");
    let refused = "Permissions Violation for Publish to \"$SYS.REQ.USER.AUTH\"";
    callout.service.send("PUB $SYS.REQ.USER.AUTH 0\r\n\r\n").await;
    callout.service.expect_err(refused).await;
}

async fn limits_of_admitted_users(cx: Cx) {
    let mut callout = Callout::start(&cx, AUTH, "", "").await;
    callout.server.allow_errors("maximum subscriptions exceeded");
    let mut c = begin(&callout.server, json!({"user": "dlc"})).await;
    let question = callout.question().await;
    callout.admit(&question, "$G", json!({"nats": {"subs": 1}})).await;
    c.expect_re("PONG").await;
    c.send("SUB a 1\r\nSUB b 2\r\n").await;
    if !cx.on_upstream() {
        c.expect_err("maximum subscriptions exceeded").await;
    }
    c.flush().await;
}

/// What a client knows of its user.
pub(super) async fn user_info(c: &mut Raw) -> Value {
    c.send("SUB _INBOX.info 99\r\nPUB $SYS.REQ.USER.INFO _INBOX.info 0\r\n\r\n").await;
    let answer: Value = serde_json::from_str(&c.read_msg().await.payload).expect("JSON");
    answer["data"].clone()
}

async fn keys_are_shown_with_their_signature(cx: Cx) {
    let issuer = Signer::new(Kind::Account);
    let user = User::signed_by(&issuer, json!({}));
    let key = user.signer.key();
    let users = format!("users: [{{user: auth, password: pwd}}, {{nkey: {key}}}]");
    let mut callout = Callout::start(&cx, &users, "", "").await;
    let mut c = callout.server.raw().await;
    let info = c.info().await;
    let sig = user.options(&info)["sig"].clone();
    c.connect(json!({"nkey": key, "sig": sig, "verbose": false})).await;
    c.send("PING\r\n").await;
    let question = callout.question().await;
    assert_eq!(question.options()["sig"], sig);
    assert_eq!(question.claims["nats"]["client_info"]["nonce"], info["nonce"]);
    callout.admit(&question, "$G", json!({})).await;
    c.expect("PONG\r\n").await;
    let info = user_info(&mut c).await;
    assert_eq!((&info["user"], &info["account"]), (&json!(key), &json!("$G")));
    assert_eq!(info["permissions"]["publish"]["deny"], json!(["$SYS.REQ.USER.AUTH"]));
}

async fn the_account_of_the_service_hears_of_refusals(cx: Cx) {
    crate::exercises!("events", "$SYS.ACCOUNT.CLIENT.AUTH.ERR");
    let accounts = "accounts { AUTH { users: [{user: auth, password: pwd}] }
        FOO { users: [{user: far, password: pwd, proxy_required: true}] } }";
    let mut callout = Callout::start(&cx, "", "account: AUTH", accounts).await;
    let mut events = begin(&callout.server, json!({"user": "auth", "pass": "pwd"})).await;
    events.send("SUB $SYS.ACCOUNT.CLIENT.AUTH.ERR 1\r\n").await;
    events.expect("PONG\r\n").await;
    events.flush().await;
    let mut c = begin(&callout.server, json!({"user": "dlc"})).await;
    let question = callout.question().await;
    callout.admit(&question, "FOO", json!({})).await;
    c.expect_re("PONG").await;
    for (user, claims, reason) in [
        ("dlc", None, "Auth callout service returned an error: BAD CREDS"),
        ("dlc", Some(json!({"proxy_required": true})), "Proxy connection required"),
        // The configuration demands it, whatever the service says.
        ("far", Some(json!({})), "Proxy connection required"),
    ] {
        let c = begin(&callout.server, json!({"user": user, "pass": "pwd"})).await;
        let question = callout.question().await;
        match claims {
            Some(limits) => callout.admit(&question, "FOO", json!({"nats": limits})).await,
            None => callout.answer(&question, json!({}), json!({"error": "BAD CREDS"})).await,
        }
        is_refused(c).await;
        let event: Value = serde_json::from_str(&events.read_msg().await.payload).expect("JSON");
        assert_eq!(event["type"], "io.nats.server.advisory.v1.client_disconnect");
        assert_eq!(event["reason"], reason);
        assert_eq!(
            (&event["client"]["user"], &event["client"]["acc"]),
            (&json!(user), &json!("AUTH"))
        );
    }
}

async fn admitted_clients_are_told_once(cx: Cx) {
    let accounts = "accounts { AUTH { users: [{user: auth, password: pwd}] }, FOO {}, BAR {}
        $SYS { users: [{user: admin, password: pwd}] } }";
    let issuer = Signer::new(Kind::Account);
    let config = format!(
        "{accounts}\nauthorization {{ auth_callout {{
            issuer: {}, account: AUTH, auth_users: [auth, admin] }} }}",
        issuer.key()
    );
    let server = cx.server(&config).await;
    let mut service = begin(&server, json!({"user": "auth", "pass": "pwd"})).await;
    service.expect("PONG\r\n").await;
    service.send("SUB $SYS.REQ.USER.AUTH 1\r\n").await;
    service.flush().await;
    let mut callout = Callout { server, service, issuer };
    let mut events = begin(&callout.server, json!({"user": "admin", "pass": "pwd"})).await;
    events.expect("PONG\r\n").await;
    // The answer follows the event of this client's own connect.
    events.send("SUB done 9\r\nPUB $SYS.REQ.SERVER.PING.IDZ done 0\r\n\r\n").await;
    events.read_msg().await;
    events.send("SUB $SYS.ACCOUNT.*.CONNECT 1\r\nSUB $SYS.ACCOUNT.*.DISCONNECT 2\r\n").await;
    events.send("SUB $SYS.ACCOUNT.*.SERVER.CONNS 3\r\n").await;
    events.flush().await;
    for (user, account) in [("dlc", "FOO"), ("rip", "BAR")] {
        let mut c = begin(&callout.server, json!({"user": user})).await;
        let question = callout.question().await;
        callout.admit(&question, account, json!({})).await;
        c.expect_re("PONG").await;
        let mut told = async |count: usize| {
            let mut seen: Vec<(String, Value)> = Vec::new();
            for message in events.read_msgs(count).await {
                let event: Value = serde_json::from_str(&message.payload).expect("JSON");
                let what = match message.sid.as_str() {
                    "3" => event["conns"].clone(),
                    _ => json!([event["client"]["user"], event["client"]["acc"]]),
                };
                seen.push((message.sid, what));
            }
            seen.sort_by(|a, b| a.0.cmp(&b.0));
            seen
        };
        let who = json!([user, account]);
        assert_eq!(told(2).await, [("1".to_owned(), who.clone()), ("3".to_owned(), json!(1))]);
        drop(c);
        assert_eq!(told(2).await, [("2".to_owned(), who), ("3".to_owned(), json!(0))]);
        events.flush().await;
    }
}

async fn who_left_before_the_answer_does_not_count(cx: Cx) {
    let accounts = "accounts { AUTH { users: [{user: auth, password: pwd}] }
        FOO { limits: {max_conn: 2} } }";
    let mut callout = Callout::start(&cx, "", "account: AUTH", accounts).await;
    for _ in 0..2 {
        let c = begin(&callout.server, json!({"user": "late"})).await;
        let question = callout.question().await;
        is_refused(c).await;
        callout.admit(&question, "FOO", json!({})).await;
        callout.service.flush().await;
    }
    let mut all = Vec::new();
    for _ in 0..2 {
        let mut c = begin(&callout.server, json!({"user": "dlc"})).await;
        let question = callout.question().await;
        callout.admit(&question, "FOO", json!({})).await;
        c.expect_re("PONG").await;
        all.push(c);
    }
}

/// A service's key for encryption.
pub(super) struct Sealer(CurveKeyPair);

impl Sealer {
    pub(super) fn new() -> Self {
        Self(CurveKeyPair::create(&Env::os()))
    }

    pub(super) fn key(&self) -> String {
        self.0.public().to_string()
    }

    /// The question in a message that is encrypted, and the server's key.
    pub(super) fn open(&self, message: &async_nats::Message) -> (Question, PublicKey) {
        let headers = message.headers.as_ref().expect("headers");
        let key = headers.get("Nats-Server-Xkey").expect("the server's key").as_str();
        let server = PublicKey::parse(key).expect("a key");
        let text = self.0.open(&message.payload, &server).expect("a message for this key");
        let reply = message.reply.as_ref().map(ToString::to_string);
        let question = Question::parse(reply, &String::from_utf8(text).expect("a JWT"));
        assert_eq!(question.claims["nats"]["server_id"]["xkey"], key);
        (question, server)
    }

    pub(super) fn seal(&self, text: &str, to: &PublicKey) -> Vec<u8> {
        self.0.seal(&Env::os(), text.as_bytes(), to).expect("a key for encryption")
    }
}

async fn questions_and_answers_may_be_encrypted(cx: Cx) {
    crate::exercises!("config_keys", "authorization.auth_callout|xkey");
    let sealer = Sealer::new();
    let xkey = format!("xkey: {}", sealer.key());
    let callout = Callout::start(&cx, AUTH, &xkey, "").await;
    let Callout { server, service, issuer } = callout;
    drop(service);
    let options =
        async_nats::ConnectOptions::with_user_and_password("auth".to_owned(), "pwd".to_owned());
    let client = server.client_with(options).await;
    let mut questions = client.subscribe("$SYS.REQ.USER.AUTH").await.expect("a subscription");
    // This client's `flush` does not wait for the server; a request does.
    client.request("nobody", "".into()).await.expect_err("no responders");
    let service = server.raw().await;
    let callout = Callout { server, service, issuer };
    for encrypted in [false, true] {
        let mut c = begin(&callout.server, json!({"user": "dlc", "pass": "zzz"})).await;
        let message = questions.next().await.expect("a question");
        let (question, server) = sealer.open(&message);
        assert_eq!(question.options()["pass"], "zzz");
        let user = callout.user(&question, "$G", json!({}));
        let text = callout.response(&question, json!({}), json!({"jwt": user}));
        let answer = if encrypted { sealer.seal(&text, &server) } else { text.into_bytes() };
        client.publish(question.reply, answer.into()).await.expect("a connection");
        c.expect_re("PONG").await;
    }
    // Nobody else can have written an encrypted answer.
    let c = begin(&callout.server, json!({"user": "dlc"})).await;
    let message = questions.next().await.expect("a question");
    let (question, server) = sealer.open(&message);
    let answer = Sealer::new().seal("eyJ", &server);
    client.publish(question.reply, answer.into()).await.expect("a connection");
    is_refused(c).await;
    callout.server.log_line("Error decrypting auth callout response on account").await;
}
