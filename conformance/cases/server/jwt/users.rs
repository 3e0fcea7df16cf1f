//! Who may connect with a JWT, and for how long.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, Signer, User, now};
use crate::kit::Server;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire a_user_needs_a_jwt_of_its_account => ["TestJWTUser", "TestJWTUserBadTrusted"],
    wire users_expire => ["TestJWTUserExpired", "TestJWTUserExpiresAfterConnect"],
    wire permissions_are_in_the_claims => ["TestJWTUserPermissionClaims"],
    wire responders => ["TestJWTUserResponsePermissionClaims", "TestJWTUserResponsePermissionClaimsDefaultValues", "TestJWTUserResponsePermissionClaimsNegativeValues"],
    wire a_bearer_signs_nothing => ["TestJWTBearerToken", "TestJWTBearerWithIssuerSameAsAccountToken", "TestJWTBearerWithBadIssuerToken"],
    wire revoked_users => ["TestJWTUserRevoked", "TestJWTUserRevokedOnAccountUpdate", "TestJWTUserRevocation"],
    wire from_where_and_when => ["TestJWTUserLimits"],
    wire the_day_ends => ["TestJWTTimeExpiration"],
    wire without_operators_a_jwt_says_nothing => ["TestJWTNoOperatorMode"],
    wire renewed_credentials => ["TestJWTExpiredUserCredentialsRenewal"],
    wire a_default_sentinel => ["TestDefaultSentinelUser"],
    wire operators_demand_authentication => ["TestJWTServerOperatorModeNoAuthRequired"],
}

async fn start(cx: &Cx, operator: &Operator, accounts: &[&Account]) -> Server {
    let server = cx.server(&operator.memory(accounts)).await;
    server.allow_errors("authentication error");
    server
}

async fn a_user_needs_a_jwt_of_its_account(cx: Cx) {
    let operator = Operator::new();
    let (known, unknown) = (operator.account(json!({})), operator.account(json!({})));
    let foreign = Operator::new().account(json!({}));
    let server = start(&cx, &operator, &[&known, &foreign]).await;
    let mut c = server.raw().await;
    let info = c.info().await;
    assert_eq!(info["auth_required"], true);
    assert!(info["nonce"].as_str().is_some_and(|nonce| nonce.len() > 10));
    c.connect(json!({"verbose": false})).await;
    c.expect_err("Authorization Violation").await;
    c.expect_closed().await;
    known.user(json!({})).connect(&server).await;
    unknown.user(json!({})).refused(&server).await;
    foreign.user(json!({})).refused(&server).await;
    // The claims are somebody else's.
    let (mine, other) = (known.user(json!({})), known.user(json!({})));
    User { signer: mine.signer, jwt: other.jwt }.refused(&server).await;
}

async fn users_expire(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    account.user(json!({"exp": now() - 2})).refused(&server).await;
    account.user(json!({"nbf": now() + 100})).refused(&server).await;
    let mut c = account.user(json!({"exp": now() + 2})).connect(&server).await;
    c.expect_err("User Authentication Expired").await;
    c.expect_closed().await;
    server.closed_for("Authentication Expired").await;
}

async fn permissions_are_in_the_claims(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    for line in [
        r#"Subscription Violation - Subject "bar.baz""#,
        r#"Publish Violation - Subject "bar.baz""#,
        r#"Publish Violation - Subject "x""#,
    ] {
        server.allow_errors(line);
    }
    let some = json!({"allow": ["foo", "bar.*"], "deny": ["bar.baz"]});
    let user = account.user(json!({"nats": {"pub": some, "sub": some}}));
    let mut c = user.connect(&server).await;
    c.send("SUB foo 1\r\nSUB bar.baz 2\r\nPUB bar.a 0\r\n\r\nPUB bar.baz 0\r\n\r\nPUB x 0\r\n\r\n")
        .await;
    c.expect_err("Permissions Violation for Subscription to \"bar.baz\"").await;
    c.expect_err("Permissions Violation for Publish to \"bar.baz\"").await;
    c.expect_err("Permissions Violation for Publish to \"x\"").await;
    c.send("PUB foo 2\r\nok\r\n").await;
    assert_eq!(c.read_msg().await.brief(), "foo 1 ok");
}

async fn responders(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    server.allow_errors(r#"Publish Violation - Subject "answer""#);
    server.allow_errors(r#"Publish Violation - Subject "other""#);
    for (resp, answers) in [
        (json!({"max": 2, "ttl": 60_000_000_000_i64}), 2),
        (json!({"max": 0, "ttl": 0}), 1),
        (json!({"max": -1, "ttl": -1_000_000_000}), 5),
    ] {
        let mut c = account.user(json!({"nats": {"resp": resp}})).connect(&server).await;
        let mut asking = account.user(json!({})).connect(&server).await;
        c.send("SUB ask 1\r\n").await;
        c.flush().await;
        asking.send("SUB answer 1\r\nPUB ask answer 0\r\n\r\n").await;
        c.read_msg().await;
        for _ in 0..answers {
            c.send("PUB answer 2\r\nok\r\n").await;
            assert_eq!(asking.read_msg().await.brief(), "answer 1 ok");
        }
        if answers < 5 {
            c.send("PUB answer 2\r\nno\r\n").await;
            c.expect_err("Permissions Violation for Publish to \"answer\"").await;
        }
        c.send("PUB other 0\r\n\r\n").await;
        c.expect_err("Permissions Violation for Publish to \"other\"").await;
    }
}

async fn a_bearer_signs_nothing(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let strict = operator.account(json!({"nats": {"limits": {"disallow_bearer": true}}}));
    let server = start(&cx, &operator, &[&account, &strict]).await;
    let connecting = async |user: &User| {
        let mut c = server.raw().await;
        c.connect(json!({"jwt": user.jwt, "verbose": false})).await;
        c.send("PING\r\n").await;
        c
    };
    let bearer = json!({"nats": {"bearer_token": true}});
    connecting(&account.user(bearer.clone())).await.expect("PONG\r\n").await;
    // The account itself may be named as the issuer's account.
    let own = account.user_by(&account.signer, false, bearer.clone());
    connecting(&own).await.expect("PONG\r\n").await;
    for user in [
        account.user(json!({})),
        strict.user(bearer.clone()),
        account.user_by(&Signer::new(Kind::Account), false, bearer),
    ] {
        connecting(&user).await.expect_err("Authorization Violation").await;
    }
}

async fn revoked_users(cx: Cx) {
    crate::exercises!("gap_areas", "9.8");
    let realm = Realm::start(&cx, "").await;
    let server = &realm.server;
    server.allow_errors("authentication error");
    for all in [false, true] {
        let account = realm.operator.account(json!({}));
        realm.push(&account.jwt).await;
        let user = account.user(json!({"iat": now() - 5}));
        let mut c = user.connect(server).await;
        let key = if all { "*".to_owned() } else { user.signer.key() };
        realm.update(&account, json!({"nats": {"revocations": {key: now() - 1}}})).await;
        c.expect_err("User Authentication Revoked").await;
        c.expect_closed().await;
        server.closed_for("Credentials Revoked").await;
        user.refused(server).await;
        // The same key, with a JWT issued later.
        let claims = json!({"sub": user.signer.key(), "iat": now() + 1});
        let renewed = User { jwt: account.user(claims).jwt, ..user };
        renewed.connect(server).await;
    }
}

fn clock(unix_s: i64) -> String {
    let s = unix_s.rem_euclid(24 * 60 * 60);
    format!("{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60)
}

fn range(from: i64, to: i64) -> Value {
    json!({"start": clock(from), "end": clock(to)})
}

async fn from_where_and_when(cx: Cx) {
    const HOUR: i64 = 60 * 60;
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    server.allow_errors("Bad src Ip 127.0.0.1");
    server.allow_errors("Outside connect times");
    let allows = async |limits: Value, allowed: bool| {
        let mut limits = limits;
        limits["times_location"] = json!("UTC");
        let user = account.user(json!({"nats": limits}));
        if allowed {
            user.connect(&server).await;
        } else {
            user.refused(&server).await;
        }
    };
    allows(json!({"src": ["8.8.8.8/8"]}), false).await;
    allows(json!({"src": ["8.8.8.8/0"]}), true).await;
    allows(json!({"src": ["8.8.8.8/8", "127.0.0.1/8"]}), true).await;
    allows(json!({"src": "8.8.8.8/8,127.0.0.1/8"}), true).await;
    allows(json!({"src": "8.8.8.8/8,9.9.9.9/8"}), false).await;
    let n = now();
    let (here, later) = (range(n - 60, n + HOUR), range(n + HOUR, n + 2 * HOUR));
    allows(json!({"times": [here]}), true).await;
    allows(json!({"times": [later]}), false).await;
    allows(json!({"times": [later, here]}), true).await;
    // It ends on the next day.
    allows(json!({"times": [range(n - 60, n - HOUR)]}), true).await;
}

async fn the_day_ends(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    let n = now();
    let times = json!([range(n - 60, n + 2)]);
    for claims in [
        json!({"nats": {"times": times, "times_location": "UTC"}}),
        // The JWT expires before the range ends.
        json!({"exp": n + 2, "nats": {"times": [range(n - 60, n + 600)], "times_location": "UTC"}}),
    ] {
        let mut c = account.user(claims).connect(&server).await;
        c.expect_err("User Authentication Expired").await;
        c.expect_closed().await;
        if now() > n + 1 {
            break;
        }
    }
    assert!((n + 2..n + 4).contains(&now()), "{} seconds", now() - n);
}

async fn without_operators_a_jwt_says_nothing(cx: Cx) {
    let user = Operator::new().account(json!({})).user(json!({}));
    user.connect(&cx.server("").await).await;
    let server = cx.server("authorization { user: u, password: pwd }").await;
    server.allow_errors("authentication error");
    let mut c = server.raw().await;
    let mut options = user.options(&c.info().await);
    options["user"] = json!("u");
    options["pass"] = json!("pwd");
    c.connect(options).await;
    c.flush().await;
    user.refused(&server).await;
}

async fn renewed_credentials(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = start(&cx, &operator, &[&account]).await;
    let user = account.user(json!({"exp": now() + 2}));
    let mut c = user.connect(&server).await;
    c.send("SUB foo 22\r\n").await;
    c.expect_err("User Authentication Expired").await;
    let told = user.begin(&server).await.read_to_close().await;
    assert!(told.contains("Authorization Violation") || told.contains("Expired"), "{told}");
    let renewed = account.user(json!({"sub": user.signer.key(), "exp": now() + 100}));
    User { jwt: renewed.jwt, ..user }.connect(&server).await;
}

async fn a_default_sentinel(cx: Cx) {
    crate::exercises!("config_keys", "top|default_sentinel");
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let grants = json!({"allow": ["hello"]});
    let sentinel = account.user(json!({"nats": {"bearer_token": true, "pub": grants}}));
    let config = format!("{}default_sentinel: {}\n", operator.memory(&[&account]), sentinel.jwt);
    let server = cx.server(&config).await;
    server.allow_errors("Publish Violation");
    let mut c = server.raw_connected().await;
    c.send("PUB hello 0\r\n\r\nPUB other 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish to \"other\"").await;
    // What is no JWT counts as none.
    let mut c = server.raw().await;
    c.connect(json!({"jwt": "something", "verbose": false})).await;
    c.flush().await;
    let signing = account.user(json!({}));
    let config = format!("{}default_sentinel: {}\n", operator.memory(&[&account]), signing.jwt);
    let exit = cx.launch().config(&config).run().await;
    assert_eq!(exit.code, Some(1));
    assert!(exit.stderr.contains("default sentinel must be a bearer token"), "{}", exit.stderr);
}

async fn operators_demand_authentication(cx: Cx) {
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let config = format!("{}system_account: {}\n", operator.memory(&[&system]), system.key());
    let server = cx.server(&config).await;
    assert_eq!(server.raw().await.info().await["auth_required"], true);
    assert_eq!(server.varz().await["auth_required"], true);
    server.reload(&format!("{config}max_payload: 1000\n")).await;
    assert_eq!(server.raw().await.info().await["auth_required"], true);
}
