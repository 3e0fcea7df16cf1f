//! A reload changes how a server connects to other servers, and when it gives up on them.

use super::client::slow::flood;
use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::leafs::{hub, joined, leafs, node, url};
use crate::cases::peers::{CLUSTER, introduce, route, settle};
use crate::cases::sites::amend;
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port, in_time};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

crate::cases! {
    "server/reload_test.go",
    wire write_timeout_of_new_routes => [],
    better write_timeout_of_open_routes => "reload-write-deadline",
    wire retries_for_learned_servers => [],
    wire backoff_for_new_routes => [],
    better backoff_ends_for_an_unreachable_server => "reload-route-attempts",
    cluster failed_attempts_are_reported_more_often => [],
    cluster other_credentials_for_a_hub => [],
}

/// A server with these options in its `cluster` block. It logs every attempt to connect.
async fn member(cx: &Cx, options: &str) -> Server {
    let block = CLUSTER.replace("name: C,", &format!("name: C, {options},"));
    let server = cx.server(&format!("{block}debug: true")).await;
    server.allow_lost_peers();
    server
}

/// A route that wants `foo` and reads no more.
async fn stalled(server: &Server) -> Raw {
    let mut other = route(server, "other").await;
    other.send("RS+ $G foo\r\n").await;
    settle(&mut other).await;
    other
}

/// Floods a stalled route until it is closed. Returns whether it outlived its first write deadline.
async fn writes_are_retried(server: &Server) -> bool {
    flood(server).await;
    server.log_line("connection closed: Slow Consumer (Write Deadline)").await;
    server.log().contains("Slow Consumer State")
}

async fn write_timeout_of_new_routes(cx: Cx) {
    crate::exercises!("config_keys", "cluster|write_timeout");
    for (old, new) in [("'retry'", "'close'"), ("'close'", "'retry'")] {
        let server = member(&cx, &format!("write_deadline: '500ms', write_timeout: {old}")).await;
        amend(&server, old, new).await;
        let _other = stalled(&server).await;
        assert_eq!(writes_are_retried(&server).await, new == "'retry'", "{old} to {new}");
    }
}

async fn write_timeout_of_open_routes(cx: Cx) {
    crate::exercises!("config_keys", "cluster|write_timeout");
    let server = member(&cx, "write_deadline: '500ms', write_timeout: 'retry'").await;
    let _other = stalled(&server).await;
    amend(&server, "'retry'", "'close'").await;
    assert_eq!(writes_are_retried(&server).await, cx.on_upstream());
}

async fn retries_for_learned_servers(cx: Cx) {
    crate::exercises!("config_keys", "cluster|connect_retries");
    let server = member(&cx, "connect_retries: 0").await;
    let mut other = route(&server, "other").await;
    settle(&mut other).await;
    amend(&server, "connect_retries: 0", "connect_retries: 30").await;
    let port = free_port();
    let address = json!({"port": port, "ip": format!("nats-route://127.0.0.1:{port}/")});
    introduce(&mut other, "late", address).await;
    // At the former setting, the first attempt would be the last.
    server.log_line("Error trying to connect to route (attempt 1)").await;
    let late = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    Raw::accepted(&late).await.expect("CONNECT ").await;
}

async fn backoff_for_new_routes(cx: Cx) {
    crate::exercises!("config_keys", "cluster|connect_backoff");
    let server = member(&cx, "pool_size: 1, connect_backoff: false").await;
    let on = format!("connect_backoff: true, routes: ['nats://127.0.0.1:{}']", free_port());
    let start = Instant::now();
    amend(&server, "connect_backoff: false", &on).await;
    server.log_line("Error trying to connect to route (attempt 3)").await;
    // The pauses are one and two seconds; without a backoff, one second each.
    assert!(start.elapsed() > Duration::from_millis(2900), "{:?}", start.elapsed());
}

async fn backoff_ends_for_an_unreachable_server(cx: Cx) {
    crate::exercises!("config_keys", "cluster|connect_backoff");
    let routes = format!("routes: ['nats://127.0.0.1:{}']", free_port());
    let server = member(&cx, &format!("pool_size: 1, connect_backoff: true, {routes}")).await;
    server.log_line("Error trying to connect to route (attempt 1)").await;
    amend(&server, "connect_backoff: true", "connect_backoff: false").await;
    server.log_line("Error trying to connect to route (attempt 2)").await;
    let start = Instant::now();
    server.log_line("Error trying to connect to route (attempt 4)").await;
    // With a backoff, the pauses are two and four seconds; without, one second each.
    let pauses = start.elapsed();
    match cx.on_upstream() {
        true => assert!(pauses > Duration::from_millis(3700), "{pauses:?}"),
        false => in_time!(pauses <= Duration::from_millis(3700), "{pauses:?}"),
    }
}

async fn failed_attempts_are_reported_more_often(cx: Cx) {
    crate::exercises!("config_keys", "top|connect_error_reports", "top|reconnect_error_reports");
    for (key, was_connected) in
        [("connect_error_reports", false), ("reconnect_error_reports", true)]
    {
        let port = free_port();
        let (rarely, always) = (format!("{key}: 100000"), format!("{key}: 1"));
        let server = node(&cx, &format!("{{ url: 'nats://127.0.0.1:{port}' }}"), &rarely).await;
        server.log_line("(attempt 1)").await;
        if was_connected {
            let hub = cx.server(&format!("leafnodes {{ listen: '127.0.0.1:{port}' }}")).await;
            joined(&hub, 1).await;
            let from = server.log().len();
            drop(hub);
            server.log_line_from(from, "(attempt 1)").await;
        }
        let from = server.log().len();
        amend(&server, &rarely, &always).await;
        let line = server.log_line_from(from, "(attempt ").await;
        assert!(line.contains("[ERR]") && !line.contains("(attempt 1)"), "{line}");
    }
}

async fn other_credentials_for_a_hub(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|creds");
    let operator = Operator::new();
    let (old, new) = (operator.account(json!({})), operator.account(json!({})));
    let hub = hub(&cx, "", &operator.memory(&[&old, &new])).await;
    let creds = cx.file("old.creds", &old.user(json!({})).credentials());
    cx.file("new.creds", &new.user(json!({})).credentials());
    let remote = format!("{{ url: '{}', creds: {creds:?} }}", url(&hub, "").await);
    let server = node(&cx, &remote, "").await;
    let is_only_in = async |account: String| {
        let leafs = leafs(&hub).await;
        leafs.len() == 1 && leafs[0]["account"] == account
    };
    eventually(PATIENCE, async || is_only_in(old.key()).await).await;
    amend(&server, "old.creds", "new.creds").await;
    eventually(PATIENCE, async || is_only_in(new.key()).await).await;
}
