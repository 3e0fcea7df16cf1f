//! Which addresses a server dials, and for how long.

use crate::Cx;
use crate::cases::superclusters::{connections, member, port};
use crate::kit::{PATIENCE, Raw, eventually};
use futures_util::future::join_all;
use nats_server::base::Env;
use nats_server::config::load_str;
use serde_json::json;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

crate::cases! {
    "server/leafnode_test.go",
    wire time_limits_of_remotes => ["TestLeafNodeDialTimeoutOption"],
    wire each_url_has_its_turn => ["server/opts_test.go::TestParsingLeafNodeRemotes"],
    library fields_of_remotes => ["server/opts_test.go::TestParsingLeafNodeRemotes"],
    cluster a_cluster_returns_during_a_dial => ["server/gateway_test.go::TestGatewayImplicitReconnectRace"],
}

/// A port that refuses connections.
fn bound() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

/// An address that neither accepts nor refuses, since its backlog is full; and what keeps it so.
async fn silent() -> (SocketAddr, (TcpListener, TcpStream)) {
    let listener = bound().listen(0).unwrap();
    let addr = listener.local_addr().unwrap();
    (addr, (listener, TcpStream::connect(addr).await.unwrap()))
}

async fn time_limits_of_remotes(cx: Cx) {
    let (addr, _kept) = silent().await;
    let start = async |(block, remote): (&str, &str)| {
        let config = format!(
            "leafnodes {{ dial_timeout: '{block}'
                remotes: [{{url: 'nats://{addr}', dial_timeout: '{remote}'}}] }}"
        );
        let server = cx.server(&config).await;
        server.allow_errors("Error trying to connect as leafnode");
        server
    };
    let patient = join_all([("1h", "0s"), ("10ms", "1h"), ("1h", "-1s")].map(&start)).await;
    // The default is one second.
    for hasty in join_all([("1h", "10ms"), ("0s", "0s"), ("-1s", "0s")].map(&start)).await {
        hasty.log_line("i/o timeout").await;
    }
    assert!(patient.iter().all(|server| !server.log().contains("i/o timeout")));
}

async fn each_url_has_its_turn(cx: Cx) {
    let sockets = [(); 12].map(|()| bound());
    let hosts = sockets.each_ref().map(|socket| socket.local_addr().unwrap().to_string());
    let urls = hosts.each_ref().map(|host| format!("nats://{host}"));
    for in_order in [true, false] {
        let config = format!(
            "connect_error_reports: 1\n\
             leafnodes {{ reconnect: '10ms', remotes: [{{urls: {urls:?}, dont_randomize: {in_order}}}] }}"
        );
        let server = cx.server(&config).await;
        server.allow_errors("Error trying to connect as leafnode");
        let mut tried = Vec::new();
        for attempt in 1..=hosts.len() {
            let line = server.log_line(&format!("(attempt {attempt})")).await;
            tried.extend(hosts.iter().position(|host| line.contains(&format!("{host:?}"))));
        }
        assert_eq!(tried.is_sorted(), in_order, "{tried:?}");
        tried.sort_unstable();
        assert_eq!(tried, Vec::from_iter(0..hosts.len()));
    }
}

fn fields_of_remotes() {
    let config = "leafnodes { remotes: [
        {url: 'nats-leaf://127.0.0.1:1', account: A, credentials: './a', js_cluster_migrate: true}
        {url: 'nats-leaf://127.0.0.1:1', account: B, credentials: '~/b', js_cluster_migrate: false}
        {url: 'nats-leaf://127.0.0.1:1', account: C, js_cluster_migrate: {leader_migrate_delay: 7s}}
    ] }";
    let home = format!("{}/b", std::env::var("HOME").unwrap().trim_end_matches('/'));
    let (options, _) = load_str(&Env::os(), config).unwrap();
    let read = options.leafnode.remotes.iter().map(|remote| {
        let delay = remote.jetstream_cluster_migrate_delay.as_secs();
        (&*remote.local_account, &*remote.credentials, remote.jetstream_cluster_migrate, delay)
    });
    assert_eq!(
        Vec::from_iter(read),
        [("A", "./a", true, 0), ("B", &*home, false, 0), ("C", "", true, 7)]
    );
}

/// The only attempt to reach a learned cluster hangs, and meanwhile another server of it connects.
async fn a_cluster_returns_during_a_dial(cx: Cx) {
    let (addr, _kept) = silent().await;
    let b = member(&cx, "B", &[], "debug: true").await;
    let mut gone = Raw::tcp(([127, 0, 0, 1], port(&b).await).into()).await;
    gone.connect(json!({"verbose": false, "gateway": "A"})).await;
    let info = json!({"server_id": "gone", "gateway": "A", "gateway_urls": [addr.to_string()]});
    gone.send(format!("INFO {info}\r\n")).await;
    b.log_line("Connecting to implicit gateway").await;
    drop(gone);
    let a = member(&cx, "A", &[("B", port(&b).await)], "").await;
    eventually(3 * PATIENCE, async || connections(&a).await == (1, 1)).await;
}
