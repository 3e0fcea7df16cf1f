//! The HTTP request.

use serde_json::json;

use crate::Cx;
use crate::cases::ws::Opening;
use crate::kit::PATIENCE;
use crate::kit::eventually;

crate::cases! {
    "server/websocket_test.go",
    wire wrong_requests_are_refused => ["TestWSUpgradeValidationErrors", "TestWSServerReportUpgradeFailure"],
    wire only_these_pages_may_connect => ["TestWSCheckOrigin"],
    wire both_sides_have_to_want_compression => ["TestWSCompressNegotiation"],
    wire the_answer_has_the_configured_headers => ["TestWSSetHeader", "TestWSSetHeaderServer"],
    wire the_log_names_who_is_behind_a_proxy => ["TestWSXForwardedFor", "TestWSUpgradeWithEmptyXForwardedForSliceDoesNotPanic"],
    wire the_time_limit_ends_with_the_request => ["TestWSUpgradeConnDeadline"],
    wire other_protocols_have_paths_of_their_own => ["TestWSUpgradeMQTTOnlyWhenEnabled"],
}

async fn wrong_requests_are_refused(cx: Cx) {
    let server = super::server(&cx, "same_origin: true", "").await;
    server.allow_errors("websocket handshake error: ");
    server.allow_errors("hijacked connection");
    let sound = Opening::new;
    let key = |key| sound().header("Sec-WebSocket-Key", key);
    for (opening, status, reason) in [
        (sound().method("POST"), 405, "request method must be GET"),
        (sound().without("Upgrade"), 400, "invalid value for header 'Upgrade'"),
        (sound().header("Upgrade", "h2c"), 400, "invalid value for header 'Upgrade'"),
        (sound().without("Connection"), 400, "invalid value for header 'Connection'"),
        (sound().without("Sec-WebSocket-Key"), 400, "key missing"),
        (key(""), 400, "key missing"),
        (key("%%%"), 400, "invalid websocket key"),
        (key("c2hvcnQ="), 400, "invalid websocket key"),
        (sound().without("Sec-WebSocket-Version"), 400, "invalid version"),
        (sound().header("Sec-WebSocket-Version", "99"), 400, "invalid version"),
        (
            sound().header("Origin", "http://bad.host.com"),
            403,
            "origin not allowed: not same origin",
        ),
    ] {
        let from = server.log().len();
        assert_eq!(opening.refused(&server).await, status, "{}", opening.text());
        let line = server.log_line_from(from, "websocket handshake error").await;
        assert!(line.contains(" 127.0.0.1:"), "{line}");
        assert!(line.ends_with(&format!("websocket handshake error: {reason}")), "{line}");
    }
    assert_eq!(sound().without("Host").refused(&server).await, 400);
    // A client has to wait for the answer.
    let eager = sound().header("Eager", "1\r\n\r\nmore");
    assert!(eager.ask(&server).await.map_or(true, |ws| !ws.answer.contains(" 101 ")));
    server.log_line("client sent data before handshake is complete").await;
}

async fn only_these_pages_may_connect(cx: Cx) {
    crate::exercises!("config_keys", "websocket|same_origin", "websocket|allowed_origins");
    let from =
        |origin: &str, host: &str| Opening::new().header("Origin", origin).header("Host", host);
    let same = super::server(&cx, "same_origin: true", "").await;
    same.allow_errors("origin not allowed");
    from("http://host.com:80", "host.com").open(&same).await;
    from("http://HOST.com", "host.com:80").open(&same).await;
    Opening::new().open(&same).await;
    for (origin, host) in [
        ("http://other.host.com", "host.com"),
        ("http://host.com:81", "host.com"),
        ("https://host.com:80", "host.com"),
        ("@@@://invalid:url:1234", "host.com"),
        ("http://invalid:url:1234", "host.com"),
        ("null", "host.com"),
        ("http://host.com", "invalid:url:1234"),
    ] {
        assert_eq!(from(origin, host).refused(&same).await, 403, "{origin} {host}");
    }
    let list = "allowed_origins: [\"http://host1.com\", \"http://host2.com:1234\", \
                \"http://host3.com\", \"https://host3.com\"]";
    let listed = super::server(&cx, list, "").await;
    listed.allow_errors("origin not allowed");
    for origin in [
        "http://host1.com",
        "http://host1.com/some/path",
        "http://host2.com:1234",
        "http://host3.com",
        "https://host3.com",
    ] {
        from(origin, "any").open(&listed).await;
    }
    Opening::new().open(&listed).await;
    Opening::new().header("Sec-WebSocket-Origin", "http://host1.com").open(&listed).await;
    for origin in ["http://host1.com:1234", "https://host2.com:1234", "http://host4.com"] {
        assert_eq!(from(origin, "host1.com").refused(&listed).await, 403, "{origin}");
        listed.log_line("origin not allowed: not in the allowed list").await;
    }
    let any = super::server(&cx, "", "").await;
    from("http://any.host.com", "host.com").open(&any).await;
    from("null", "host.com").open(&any).await;
}

async fn both_sides_have_to_want_compression(cx: Cx) {
    crate::exercises!("config_keys", "websocket|compress");
    let extension = "\r\nSec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; \
                     client_no_context_takeover\r\n";
    let without = super::server(&cx, "", "").await;
    let answer = Opening::new().compressed().open(&without).await.answer;
    assert!(!answer.contains("permessage-deflate"), "{answer}");
    let with = super::server(&cx, "compression: true", "").await;
    let answer = Opening::new().open(&with).await.answer;
    assert!(!answer.contains("permessage-deflate"), "{answer}");
    let answer = Opening::new().compressed().open(&with).await.answer;
    assert!(answer.contains(extension), "{answer}");
    // As browsers ask for it.
    let offer = "permessage-deflate; client_max_window_bits";
    let answer = Opening::new().header("Sec-WebSocket-Extensions", offer).open(&with).await.answer;
    assert!(answer.contains(extension), "{answer}");
}

async fn the_answer_has_the_configured_headers(cx: Cx) {
    crate::exercises!("config_keys", "websocket|headers");
    let block = "headers { X-Header: some-value, X-Another-Header: another-value }";
    let server = super::server(&cx, block, "").await;
    let answer = Opening::new().open(&server).await.answer;
    let mut lines: Vec<&str> = answer.trim_end().split("\r\n").collect();
    lines.sort_unstable();
    assert_eq!(
        lines,
        [
            "Connection: Upgrade",
            "HTTP/1.1 101 Switching Protocols",
            "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=",
            "Upgrade: websocket",
            "X-Another-Header: another-value",
            "X-Header: some-value",
        ]
    );
}

async fn the_log_names_who_is_behind_a_proxy(cx: Cx) {
    let server = super::server(&cx, "", "debug: true").await;
    let check = async |opening: Opening, want: &str| {
        let from = server.log().len();
        opening.connect(&server).await;
        let line = server.log_line_from(from, "Client connection created").await;
        assert!(line.contains(&format!("[DBG] {want}127.0.0.1:")), "{line}");
        assert!(line.contains(" - wid:"), "{line}");
    };
    let through = |address| Opening::new().header("X-Forwarded-For", address);
    check(Opening::new(), "").await;
    check(through(""), "").await;
    check(through("not a valid IP"), "").await;
    check(through("1.2.3.4"), "1.2.3.4/").await;
    check(through("1.2.3.4").and("X-Forwarded-For", "5.6.7.8"), "1.2.3.4/").await;
    check(through("::1"), "[::1]/").await;
}

async fn the_time_limit_ends_with_the_request(cx: Cx) {
    crate::exercises!("config_keys", "websocket|handshake_timeout");
    let server =
        super::server(&cx, "handshake_timeout: \"200ms\", ping_interval: \"500ms\"", "").await;
    let mut c = Opening::new().open(&server).await;
    c.begin(json!({})).await;
    c.expect("PONG\r\n").await;
    // This comes after the time limit.
    c.expect("PING\r\n").await;
    // A client that does not ask is not waited for.
    server.allow_errors("websocket: handshake error from");
    let addr = std::net::SocketAddr::from(([127, 0, 0, 1], server.port_of("websocket")));
    let mut silent = crate::kit::Raw::tcp(addr).await;
    silent.expect_closed().await;
    eventually(PATIENCE, async || server.varz().await["connections"] == 1).await;
}

async fn other_protocols_have_paths_of_their_own(cx: Cx) {
    crate::exercises!("protocol", "fact|websocket paths");
    let server = super::server(&cx, "", "").await;
    server.allow_errors("mqtt websocket endpoint not enabled");
    assert_eq!(Opening::new().path("/mqtt").refused(&server).await, 404);
    assert_eq!(Opening::new().path("/proxied/mqtt").refused(&server).await, 404);
    Opening::new().path("/any/other?path").open(&server).await;
}
