//! Who may connect.

use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::{Value, json};

use crate::Cx;
use crate::cases::jwt::{Operator, User};
use crate::cases::ws::{Opening, Ws};
use crate::kit::Server;

crate::cases! {
    "server/websocket_test.go",
    wire the_block_may_have_a_user_of_its_own => ["TestWSBasicAuth", "TestWSUsersAuth"],
    wire the_block_may_have_a_token_of_its_own => ["TestWSTokenAuth"],
    wire the_block_may_have_a_timeout_of_its_own => ["TestWSAuthTimeout"],
    wire users_keep_their_accounts => ["TestWSBindToProperAccount"],
    wire guests_are_somebody_else_here => ["TestWSNoAuthUser", "TestWSNoAuthUserOverride"],
    wire nkeys_sign_the_nonce => ["TestWSNkeyAuth"],
    wire claims_name_the_kinds_of_connections => ["TestWSJWTWithAllowedConnectionTypes"],
    wire a_cookie_may_hold_the_jwt => ["TestWSJWTCookieUser"],
}

/// Whether the server accepts these options of CONNECT; it must refuse others with the usual error.
async fn accepts(mut c: Ws, options: Value) -> bool {
    c.begin(options).await;
    match c.line().await.as_str() {
        "PONG" => true,
        "-ERR 'Authorization Violation'" => false,
        other => panic!("{other}"),
    }
}

async fn server(cx: &Cx, block: &str, top: &str) -> Server {
    let server = super::server(cx, block, top).await;
    server.allow_errors("authentication error");
    server
}

fn login(user: &str, pass: &str) -> Value {
    json!({"user": user, "pass": pass})
}

async fn the_block_may_have_a_user_of_its_own(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "websocket.authorization|user",
        "websocket.authorization|pass",
        "websocket|user_cookie",
        "websocket|pass_cookie",
    );
    let top = "authorization { user: normal, password: client }";
    let own = "authorization { user: websocket, password: client }";
    for (block, top, right, wrong) in [
        ("", top, "normal", "websocket"),
        (own, "", "websocket", "normal"),
        (own, top, "websocket", "normal"),
    ] {
        let server = server(&cx, block, top).await;
        let open = async || Opening::new().open(&server).await;
        assert_eq!(open().await.info["auth_required"], true);
        assert!(accepts(open().await, login(right, "client")).await, "{block} {top}");
        assert!(!accepts(open().await, login(wrong, "client")).await, "{block} {top}");
        assert!(!accepts(open().await, login(right, "wrong")).await, "{block} {top}");
        // The block is for WebSocket alone.
        let mut plain = server.raw().await;
        plain.connect(json!({"verbose": false, "user": "normal", "pass": "client"})).await;
        plain.flush().await;
    }
    let cookies = "user_cookie: un, pass_cookie: pw";
    let hidden = server(&cx, cookies, "authorization { user: me, password: \"s3cr3t!\" }").await;
    for (cookies, right) in
        [("un=me; pw=s3cr3t!", true), ("un=m; pw=s3cr3t!", false), ("un=me; pw=hi!", false)]
    {
        let c = Opening::new().header("Cookie", cookies).open(&hidden).await;
        assert_eq!(accepts(c, json!({})).await, right, "{cookies}");
    }
    let apart = Opening::new().header("Cookie", "un=me").and("Cookie", "pw=s3cr3t!");
    assert!(accepts(apart.open(&hidden).await, json!({})).await);
    for (types, right) in
        [("", true), ("[STANDARD]", false), ("[STANDARD, WEBSOCKET]", true), ("[websocket]", true)]
    {
        let types =
            if types.is_empty() { "" } else { &format!(", allowed_connection_types: {types}") };
        let users = format!("authorization {{ users: [{{user: user, password: pwd{types}}}] }}");
        let server = server(&cx, "", &users).await;
        let open = async || Opening::new().open(&server).await;
        assert_eq!(accepts(open().await, login("user", "pwd")).await, right, "{types}");
        assert!(!accepts(open().await, login("user", "badpassword")).await);
        assert!(!accepts(open().await, login("wronguser", "pwd")).await);
    }
}

async fn the_block_may_have_a_token_of_its_own(cx: Cx) {
    crate::exercises!("config_keys", "websocket.authorization|token", "websocket|token_cookie");
    let (top, own) = ("authorization { token: client }", "authorization { token: websocket }");
    for (block, top, right, wrong) in [
        ("", top, "client", "websocket"),
        (own, "", "websocket", "client"),
        (own, top, "websocket", "client"),
    ] {
        let server = server(&cx, block, top).await;
        let open = async || Opening::new().open(&server).await;
        assert!(accepts(open().await, json!({"auth_token": right})).await, "{block} {top}");
        assert!(!accepts(open().await, json!({"auth_token": wrong})).await, "{block} {top}");
    }
    let hidden = server(&cx, "token_cookie: tok", "authorization { token: \"l3tm31n!\" }").await;
    for (cookie, right) in
        [("tok=l3tm31n!", true), ("tok=hello!", false), ("other=l3tm31n!", false)]
    {
        let c = Opening::new().header("Cookie", cookie).open(&hidden).await;
        assert_eq!(accepts(c, json!({})).await, right, "{cookie}");
    }
}

async fn the_block_may_have_a_timeout_of_its_own(cx: Cx) {
    crate::exercises!("config_keys", "websocket.authorization|timeout");
    let top = "authorization { timeout: 60 }";
    let server = server(&cx, "authorization { user: a, password: b, timeout: 0.05 }", top).await;
    let mut c = Opening::new().open(&server).await;
    assert_eq!(c.info["auth_required"], true);
    c.expect_refusal("Authentication Timeout", 1008, "Authentication Timeout").await;
    let top = "authorization { timeout: 0.05 }";
    let server = super::server(&cx, "authorization { user: a, password: b }", top).await;
    let mut c = Opening::new().open(&server).await;
    c.expect_refusal("Authentication Timeout", 1008, "Authentication Timeout").await;
}

async fn users_keep_their_accounts(cx: Cx) {
    let accounts = "accounts {
        a { users: [{user: a, password: pwd, allowed_connection_types: [STANDARD, websocket]}] }
        b { users: [{user: b, password: pwd}] }
    }";
    let server = server(&cx, "", accounts).await;
    let mut plain = server.raw().await;
    plain.connect(json!({"verbose": false, "user": "a", "pass": "pwd"})).await;
    plain.send("SUB foo 1\r\n").await;
    plain.flush().await;
    for (user, payload) in [("b", "other"), ("a", "same!")] {
        let mut c = Opening::new().open(&server).await;
        c.connect(login(user, "pwd")).await;
        c.send(&format!("PUB foo 5\r\n{payload}\r\nPING\r\n")).await;
        c.expect("PONG\r\n").await;
    }
    plain.expect("MSG foo 1 5\r\nsame!\r\n").await;
}

async fn guests_are_somebody_else_here(cx: Cx) {
    crate::exercises!("config_keys", "websocket|no_auth_user");
    let top = "no_auth_user: noauth
        accounts {
            normal { users: [{user: noauth, password: pwd}, {user: user, password: pwd}] }
            websocket { users: [{user: wsnoauth, password: pwd}, {user: wsuser, password: pwd}] }
        }";
    for (block, guest, user, account) in [
        ("", "noauth", "user", "normal"),
        ("no_auth_user: wsnoauth", "wsnoauth", "wsuser", "websocket"),
    ] {
        let server = server(&cx, block, top).await;
        let check = async |c: &Ws, user: &str| {
            let connz = server.connz(&format!("auth=1&cid={}", c.info["client_id"])).await;
            let seen = &connz["connections"][0];
            assert_eq!(
                (&seen["authorized_user"], &seen["account"]),
                (&json!(user), &json!(account))
            );
        };
        let mut c = Opening::new().connect(&server).await;
        check(&c, guest).await;
        c = Opening::new().open(&server).await;
        c.connect(login(user, "pwd")).await;
        check(&c, user).await;
        // Without any CONNECT, it is the same guest.
        c = Opening::new().open(&server).await;
        c.send("PING\r\n").await;
        c.expect("PONG\r\n").await;
        check(&c, guest).await;
    }
}

async fn nkeys_sign_the_nonce(cx: Cx) {
    let keys = [(); 3].map(|()| KeyPair::create(&Env::os(), Kind::User));
    let [anywhere, standard, stranger] = &keys;
    let users = format!(
        "authorization {{ users: [
            {{nkey: {}, allowed_connection_types: [STANDARD, WEBSOCKET]}}
            {{nkey: {}, allowed_connection_types: [STANDARD]}}
        ] }}",
        anywhere.public(),
        standard.public()
    );
    let server = server(&cx, "", &users).await;
    for (key, right) in [(anywhere, true), (standard, false), (stranger, false)] {
        let c = Opening::new().open(&server).await;
        let nonce = c.info["nonce"].as_str().expect("a nonce").to_owned();
        let sig = BASE64URL_NOPAD.encode(&key.sign(nonce.as_bytes()));
        assert_eq!(accepts(c, json!({"nkey": key.public().to_string(), "sig": sig})).await, right);
    }
}

async fn claims_name_the_kinds_of_connections(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = server(&cx, "", &operator.memory(&[&account])).await;
    for (types, right) in [
        (&["STANDARD"][..], false),
        (&["STANDARD", "websocket"], true),
        (&["WEBSOCKET", "SomeNewType"], true),
        (&["SomeNewType"], false),
    ] {
        let user = account.user(json!({"nats": {"allowed_connection_types": types}}));
        let c = Opening::new().open(&server).await;
        let options = user.options(&c.info);
        assert_eq!(accepts(c, options).await, right, "{types:?}");
    }
}

async fn a_cookie_may_hold_the_jwt(cx: Cx) {
    crate::exercises!("gap_areas", "15.1");
    crate::exercises!("config_keys", "websocket|jwt_cookie");
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = server(&cx, "jwt_cookie: jwt", &operator.memory(&[&account])).await;
    let signing = || account.user(json!({}));
    let bearer = || account.user(json!({"nats": {"bearer_token": true}}));
    let with = async |user: &User| {
        Opening::new().header("Cookie", &format!("jwt={}", user.jwt)).open(&server).await
    };
    let c = with(&signing()).await;
    assert!(!accepts(c, json!({})).await, "a JWT needs a signature");
    let c = with(&bearer()).await;
    assert!(accepts(c, json!({})).await, "a bearer token needs none");
    let (user, c) = (signing(), Opening::new().open(&server).await);
    let options = user.options(&c.info);
    assert!(accepts(c, options).await, "without a cookie");
    let c = Opening::new().open(&server).await;
    assert!(!accepts(c, json!({"jwt": signing().jwt})).await, "without a signature");
    let c = Opening::new().open(&server).await;
    assert!(accepts(c, json!({"jwt": bearer().jwt})).await);
    let c = with(&signing()).await;
    assert!(accepts(c, json!({"jwt": bearer().jwt})).await, "CONNECT comes first");
}
