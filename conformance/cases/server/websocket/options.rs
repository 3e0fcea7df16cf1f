//! The `websocket` block.

use std::time::Duration;

use nats_server::base::Env;
use nats_server::config::load_str;
use nats_server::config::websocket::WebsocketOptions;

use crate::Cx;
use crate::kit::free_port;

crate::cases! {
    "server/websocket_test.go",
    library the_block_is_read => ["TestWSParseOptions"],
    wire wrong_values_are_refused => ["TestWSParseOptions"],
    wire contradictions_are_refused => ["TestWSValidateOptions", "TestWSSetOriginOptions", "TestWSNoAuthUserValidation"],
    wire a_port_in_use_is_an_error => ["TestWSFailureToStartServer"],
    wire nothing_but_certificates_can_change => [],
}

fn the_block_is_read() {
    let load = |text: &str| {
        let (options, _) = load_str(&Env::os(), &format!("websocket {{ {text} }}")).unwrap();
        options.websocket
    };
    let check = |text: &str, set: fn(&mut WebsocketOptions)| {
        // A port has the default host.
        let mut want = load("");
        set(&mut want);
        let mut got = load(text);
        got.host = if text.contains("host") { got.host } else { want.host.clone() };
        assert_eq!(got, want, "{text}");
    };
    check("listen: 1234", |o| o.port = 1234);
    check("listen: \"localhost:1234\"", |o| (o.host, o.port) = ("localhost".into(), 1234));
    check("host: localhost", |o| o.host = "localhost".into());
    check("port: 1234", |o| o.port = 1234);
    check("advertise: \"host:1234\"", |o| o.advertise = "host:1234".into());
    check("same_origin: true", |o| o.same_origin = true);
    check("allowed_origins: \"https://a/\"", |o| o.allowed_origins = vec!["https://a/".into()]);
    check("allowed_origins: [\"https://a/\", \"https://b/\"]", |o| {
        o.allowed_origins = vec!["https://a/".into(), "https://b/".into()];
    });
    check("handshake_timeout: 3", |o| o.handshake_timeout = Duration::from_secs(3));
    check("handshake_timeout: \"4s\"", |o| o.handshake_timeout = Duration::from_secs(4));
    check("compression: true", |o| o.compression = true);
    check("jwt_cookie: c", |o| o.jwt_cookie = "c".into());
    check("no_auth_user: u", |o| o.no_auth_user = "u".into());
    check("authorization { user: u, password: p, token: t, timeout: 2.0 }", |o| {
        (o.username, o.password, o.token) = ("u".into(), "p".into(), "t".into());
        o.auth_timeout = Duration::from_secs(2);
    });
    check("authorization { timeout: 2 }", |o| o.auth_timeout = Duration::from_secs(2));
    check("headers { X-Header: a, X-Another: b }", |o| {
        o.headers =
            [("X-Header", "a"), ("X-Another", "b")].map(|(k, v)| (k.into(), v.into())).into();
    });
}

async fn wrong_values_are_refused(cx: Cx) {
    for (block, problem) in [
        ("websocket: []", "to be a map"),
        ("websocket: { listen: [] }", "port or host:port"),
        ("websocket: { port: \"abc\" }", "not int64"),
        ("websocket: { host: 123 }", "not string"),
        ("websocket: { advertise: 123 }", "not string"),
        ("websocket: { tls: 123 }", "not map[string]interface {}"),
        ("websocket: { same_origin: \"abc\" }", "not bool"),
        ("websocket: { allowed_origins: {} }", "unsupported type"),
        ("websocket: { allowed_origins: [ {} ] }", "unsupported type in array"),
        ("websocket: { handshake_timeout: [] }", "unsupported type"),
        ("websocket: { handshake_timeout: \"abc\" }", "invalid duration"),
        ("websocket: { headers: 123 }", "unsupported type"),
        ("websocket: { headers: [] }", "unsupported type"),
        ("websocket: { headers: { \"key\": 123 } }", "unsupported type"),
        ("websocket: { this_does_not_exist: 123 }", "unknown"),
    ] {
        let exit = cx.check_config(block).await;
        assert_eq!(exit.code, Some(1), "{block}");
        assert!(exit.stderr.contains(problem), "{block}: {}", exit.stderr);
    }
}

/// The server must not start with this block and these further options.
async fn refused(cx: &Cx, block: &str, top: &str, problem: &str) {
    let exit = cx.launch().config(&super::config(block, top)).run().await;
    assert_eq!(exit.code, Some(1), "{block}");
    assert!(exit.stderr.contains(problem), "{block}: {}", exit.stderr);
}

async fn contradictions_are_refused(cx: Cx) {
    refused(&cx, "no_tls: false", "", "websocket requires TLS configuration").await;
    for (origin, problem) in [
        ("http://this:is:bad:url", "unable to parse allowed origin"),
        ("@@@://host.com/", "invalid URI"),
        ("http://this:is:bad:url/", "invalid port"),
        ("foo", "unable to parse allowed origin"),
        ("ftp://host.com", "must be absolute URLs with http or https scheme"),
    ] {
        refused(&cx, &format!("allowed_origins: [\"{origin}\"]"), "", problem).await;
    }
    refused(&cx, "jwt_cookie: jwt", "", "keys configuration is required").await;
    let users = "authorization { users: [{user: user, password: pwd}] }";
    let mixed = "not compatible with presence of users/nkeys";
    let username = format!("websocket authentication username {mixed}");
    refused(&cx, "authorization { user: b, password: pwd }", users, &username).await;
    let token = format!("websocket authentication token {mixed}");
    refused(&cx, "authorization { token: t }", users, &token).await;
    refused(&cx, "no_auth_user: notfound", users, "not present as user").await;
    let global = format!("no_auth_user: user\n{users}");
    refused(&cx, "no_auth_user: notfound", &global, "not present as user").await;
    for name in ["Host", "Content-Length", "Connection", "Upgrade", "Nats-No-Masking"] {
        let problem = format!("websocket: invalid header \"{name}\" not allowed");
        refused(&cx, &format!("headers {{ {name}: a }}"), "", &problem).await;
    }
    let problem = "invalid header \"Sec-WebSocket-Key\", \"Sec-WebSocket-\" prefix not allowed";
    refused(&cx, "headers { Sec-WebSocket-Key: abc }", "", problem).await;
    refused(&cx, "advertise: \"xxx:host:yyy\"", "", "Unable to get websocket connect URLs").await;
    // Without a port, nothing else matters.
    cx.server("websocket { allowed_origins: [foo], jwt_cookie: jwt }").await;
}

async fn a_port_in_use_is_an_error(cx: Cx) {
    let taken = std::net::TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let port = taken.local_addr().unwrap().port();
    let config = format!("websocket {{ listen: \"127.0.0.1:{port}\", no_tls: true }}");
    let exit = cx.launch().config(&config).run().await;
    assert_eq!(exit.code, Some(1));
    let problem = format!(
        "Unable to listen for websocket connections: listen tcp 127.0.0.1:{port}: bind: address \
         already in use"
    );
    assert!(exit.stderr.contains(&problem), "{}", exit.stderr);
}

async fn nothing_but_certificates_can_change(cx: Cx) {
    crate::exercises!("config_keys", "top|websocket");
    let server = super::server(&cx, "", "").await;
    server.reload(&super::config("", "debug: true")).await;
    for block in ["compression: true", "headers { a: b }", "same_origin: true"] {
        let line = server.reload_refused(&super::config(block, "")).await;
        assert!(line.contains("config reload not supported for Websocket"), "{line}");
    }
}
