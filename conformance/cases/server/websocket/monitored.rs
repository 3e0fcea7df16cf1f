//! What monitoring, files and logs show of WebSocket.

use serde_json::json;

use crate::Cx;
use crate::cases::ws::Opening;

crate::cases! {
    "server/monitor_test.go",
    wire varz_has_the_block => ["TestMonitorWebsocket"],
    wire connz_has_the_clients => [],
    wire info_names_the_port_for_websocket => [],
}

async fn varz_has_the_block(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/varz|websocket",
        "/varz|websocket.port",
        "/varz|websocket.no_tls"
    );
    let block = "advertise: \"somehost:8080\", no_auth_user: someuser, same_origin: true
         allowed_origins: [\"https://origin1\", \"https://origin2\"]
         compression: true, handshake_timeout: \"4s\", authorization { timeout: 2 }";
    let server = super::server(&cx, block, "authorization { users: [{user: someuser}] }").await;
    let want = json!({
        "host": "127.0.0.1",
        "port": server.port_of("websocket"),
        "advertise": "somehost:8080",
        "no_auth_user": "someuser",
        "handshake_timeout": 4_000_000_000_u64,
        "auth_timeout": 2,
        "no_tls": true,
        "same_origin": true,
        "allowed_origins": ["https://origin1", "https://origin2"],
        "compression": true,
    });
    assert_eq!(server.varz().await["websocket"], want);
}

async fn connz_has_the_clients(cx: Cx) {
    crate::exercises!("http_fields", "/connz|connections[].type");
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().open(&server).await;
    c.connect(json!({"name": "page", "lang": "js"})).await;
    c.send("SUB foo 1\r\nPUB foo 2\r\nhi\r\n").await;
    c.expect("MSG foo 1 2\r\nhi\r\n").await;
    c.send("PING\r\n").await;
    c.expect("PONG\r\n").await;
    let connz = server.connz("").await;
    let seen = &connz["connections"][0];
    for (field, want) in [
        ("cid", c.info["client_id"].clone()),
        ("type", json!("websocket")),
        ("kind", json!("Client")),
        ("ip", json!("127.0.0.1")),
        ("name", json!("page")),
        ("in_msgs", json!(1)),
        ("out_bytes", json!(2)),
        ("subscriptions", json!(1)),
    ] {
        assert_eq!(seen[field], want, "{field}");
    }
}

async fn info_names_the_port_for_websocket(cx: Cx) {
    crate::exercises!(
        "log_lines",
        "INF|Listening for websocket clients on %s://%s:%d",
        "WRN|Websocket not configured with TLS. DO NOT USE IN PRODUCTION!"
    );
    let server = super::server(&cx, "", "").await;
    let port = server.port_of("websocket");
    let c = Opening::new().open(&server).await;
    assert_eq!((&c.info["host"], &c.info["port"]), (&json!("127.0.0.1"), &json!(port)));
    assert_eq!(c.info["client_ip"], "127.0.0.1");
    assert!(c.info["ws_connect_urls"].is_null() && c.info["auth_required"].is_null());
    server.log_line(&format!("Listening for websocket clients on ws://127.0.0.1:{port}")).await;
    server.log_line("Websocket not configured with TLS. DO NOT USE IN PRODUCTION!").await;
    assert_eq!(server.ports()["websocket"], json!([format!("ws://127.0.0.1:{port}")]));
}
