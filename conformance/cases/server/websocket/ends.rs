//! How connections end.

use serde_json::json;

use crate::Cx;
use crate::cases::ws::{CLOSE, LAST, Opening};

crate::cases! {
    "server/websocket_test.go",
    wire clients_learn_why_they_are_closed => ["TestWSCloseMsgSendOnConnectionClose"],
    wire a_stopping_server_says_goodbye => [],
    wire lame_ducks_accept_nobody => [],
    better errors_of_the_protocol_are_told => "websocket-errors",
}

async fn clients_learn_why_they_are_closed(cx: Cx) {
    crate::exercises!("protocol", "fact|websocket close codes");
    let server = super::server(
        &cx,
        "authorization { user: a, password: b }",
        "max_payload: 10, max_control_line: 100, max_subscriptions: 1",
    )
    .await;
    for text in [
        "authentication error",
        "maximum payload exceeded",
        "maximum control line exceeded",
        "invalid client protocol",
    ] {
        server.allow_errors(text);
    }
    let user = json!({"user": "a", "pass": "b"});
    let mut c = Opening::new().open(&server).await;
    c.begin(json!({"user": "a", "pass": "c"})).await;
    c.expect_refusal("Authorization Violation", 1008, "Authentication Failure").await;
    let mut c = Opening::new().open(&server).await;
    c.connect(user.clone()).await;
    c.send("PUB foo 11\r\n").await;
    c.expect_refusal("Maximum Payload Violation", 1009, "Maximum Message Payload Exceeded").await;
    let mut c = Opening::new().open(&server).await;
    c.connect(user).await;
    c.send(&format!("SUB {} 1\r\n", "a".repeat(200))).await;
    let text = "Maximum Control Line Exceeded";
    c.expect_refusal("maximum control line exceeded", 1008, text).await;
    let mut c = Opening::new().open(&server).await;
    c.begin(json!({"user": "a", "pass": "b", "protocol": 2})).await;
    c.expect_refusal("invalid client protocol", 1002, "Bad Client Protocol Version").await;
}

async fn a_stopping_server_says_goodbye(cx: Cx) {
    crate::exercises!("close_reasons", "21");
    let mut server = super::server(&cx, "", "").await;
    let mut c = Opening::new().connect(&server).await;
    server.stop().await;
    c.expect_close(1001, "Server Shutdown").await;
}

async fn lame_ducks_accept_nobody(cx: Cx) {
    crate::exercises!("protocol", "INFO field|ldm");
    let lame = "lame_duck_grace_period: \"1s\", lame_duck_duration: \"30s\"";
    let mut server = super::server(&cx, "", lame).await;
    let mut c = Opening::new().open(&server).await;
    c.connect(json!({"protocol": 1})).await;
    assert!(c.line().await.starts_with("INFO "));
    server.signal(rustix::process::Signal::USR2);
    let told = c.line().await;
    assert!(told.starts_with("INFO ") && told.contains("\"ldm\":true"), "{told}");
    assert!(Opening::new().ask(&server).await.is_err());
    let last = c.next().await.expect("a closing frame");
    assert_eq!((last.first, &last.payload[2..]), (LAST | CLOSE, &b"Server Shutdown"[..]));
    server.ended().await;
}

/// Upstream closes without a word, and calls it a read error.
async fn errors_of_the_protocol_are_told(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    server.allow_errors("Client parser ERROR");
    let mut c = Opening::new().connect(&server).await;
    c.send("NONSENSE\r\n").await;
    if cx.on_upstream() {
        return server.closed_for("Read Error").await;
    }
    c.expect_refusal("Unknown Protocol Operation", 1002, "Protocol Violation").await;
    server.closed_for("Protocol Violation").await;
}
