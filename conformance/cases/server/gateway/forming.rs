//! Clusters connect to each other, and again.

use super::members::{launch, member, routed};
use crate::Cx;
use crate::cases::peers::formed;
use crate::cases::superclusters::{connected, connections, gateway, port};
use crate::kit::{PATIENCE, Server, eventually, free_port, in_time, never};
use std::time::{Duration, Instant};

crate::cases! {
    "server/gateway_test.go",
    cluster clusters_connect_again => ["TestGatewayBasic", "TestGatewayNoReconnectOnClose"],
    cluster its_own_name_is_left_out => ["TestGatewayIgnoreSelfReference"],
    cluster learned_clusters_are_called_again => ["TestGatewayImplicitReconnect"],
    cluster learned_clusters_are_given_up => ["TestGatewayImplicitReconnectHonorConnectRetries"],
    cluster pauses_double => ["TestGatewayReconnectExponentialBackoff"],
    cluster a_cluster_forms_before_it_calls => ["TestGatewaySolicitDelay", "TestGatewaySolicitDelayWithImplicitOutbounds"],
    cluster a_server_ends_while_it_calls => ["TestGatewaySolicitShutdown"],
    cluster the_address_that_works_counts => ["TestGatewayUseUpdatedURLs", "TestGatewayRandomIP"],
    cluster a_name_for_one_server => ["TestGatewayDuplicateServerName"],
    cluster names_of_whole_clusters => ["TestGatewayDuplicateServerName"],
}

/// Starts a server whose gateway has this port.
async fn at(cx: &Cx, cluster: &str, port: u16, remotes: &[(&str, u16)], more: &str) -> Server {
    let more = format!("listen: '127.0.0.1:{port}'\n{more}");
    let config = format!("no_sys_acc: true\n{}", gateway(cluster, remotes, &more));
    launch(cx, &format!("{config}reconnect_error_reports: 1\n")).await
}

async fn clusters_connect_again(cx: Cx) {
    let (port_a, port_b) = (free_port(), free_port());
    let mut b = at(&cx, "B", port_b, &[], "").await;
    let mut a = at(&cx, "A", port_a, &[("B", port_b)], "").await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    b.stop().await;
    connected(&a, 0, 0).await;
    b = at(&cx, "B", port_b, &[], "").await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    a.stop().await;
    connected(&b, 0, 0).await;
    // It calls a cluster that it was only told about once more.
    b.log_line("Error connecting to implicit gateway \"A\"").await;
    a = at(&cx, "A", port_a, &[], "").await;
    never(Duration::from_millis(1500), async || {
        connections(&a).await != (0, 0) || connections(&b).await != (0, 0)
    })
    .await;
}

async fn its_own_name_is_left_out(cx: Cx) {
    let (port_a, port_b) = (free_port(), free_port());
    // All clusters can have the same list.
    let all = [("A", port_a), ("B", port_b)];
    let a = at(&cx, "A", port_a, &all, "").await;
    let b = at(&cx, "B", port_b, &all, "").await;
    for (server, other) in [(&a, "B"), (&b, "A")] {
        connected(server, 1, 1).await;
        let gatewayz = server.json("/gatewayz").await;
        assert!(gatewayz["outbound_gateways"][other].is_object(), "{gatewayz}");
    }
}

async fn learned_clusters_are_called_again(cx: Cx) {
    let (port_a, port_b) = (free_port(), free_port());
    let b = at(&cx, "B", port_b, &[], "connect_retries: 5").await;
    let mut a = at(&cx, "A", port_a, &[("B", port_b)], "").await;
    connected(&b, 1, 1).await;
    a.stop().await;
    connected(&b, 0, 0).await;
    let a = at(&cx, "A", port_a, &[], "").await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

fn failures(server: &Server) -> usize {
    server.log().matches("Error connecting to implicit gateway \"A\"").count()
}

async fn learned_clusters_are_given_up(cx: Cx) {
    let port_b = free_port();
    let b = at(&cx, "B", port_b, &[], "connect_retries: 2").await;
    let mut a = at(&cx, "A", free_port(), &[("B", port_b)], "").await;
    let c = at(&cx, "C", free_port(), &[("B", port_b)], "").await;
    for server in [&a, &b, &c] {
        connected(server, 2, 2).await;
    }
    a.stop().await;
    eventually(PATIENCE, async || failures(&b) == 3).await;
    never(Duration::from_millis(1500), async || failures(&b) != 3).await;
    connected(&b, 1, 1).await;
    connected(&c, 1, 1).await;
}

async fn pauses_double(cx: Cx) {
    crate::exercises!("gap_areas", "11.2");
    let port_b = free_port();
    let more = "connect_retries: 3, connect_backoff: true";
    let b = at(&cx, "B", port_b, &[], more).await;
    let mut a = at(&cx, "A", free_port(), &[("B", port_b)], "").await;
    connected(&b, 1, 1).await;
    // Counted from the start, since a busy machine may see one failure late and the next in time.
    let start = Instant::now();
    a.stop().await;
    for (count, seconds) in [(1, 0), (2, 1), (3, 3), (4, 7)] {
        eventually(PATIENCE, async || failures(&b) >= count).await;
        assert!(start.elapsed() >= Duration::from_secs(seconds), "attempt {count}");
    }
}

async fn a_cluster_forms_before_it_calls(cx: Cx) {
    let b = member(&cx, "B", &[], "").await;
    let mut a = member(&cx, "A", &[("B", port(&b).await)], "").await;
    never(Duration::from_millis(500), async || connections(&a).await.0 > 0).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    // B was told of A before it would have called, and does not call twice.
    never(Duration::from_millis(1200), async || connections(&a).await != (1, 1)).await;
    a.stop().await;
    let mut a = member(&cx, "A", &[("B", free_port())], "").await;
    let start = Instant::now();
    a.stop().await;
    in_time!(start.elapsed() < Duration::from_millis(900));
}

async fn a_server_ends_while_it_calls(cx: Cx) {
    let dead: Vec<_> = (0..5).map(|_| ("B", free_port())).collect();
    let urls: Vec<_> = dead.iter().map(|(_, port)| format!("'nats://127.0.0.1:{port}'")).collect();
    let more = format!("gateways: [{{ name: B, urls: [{}] }}]", urls.join(", "));
    let mut a = launch(&cx, &gateway("A", &[], &more)).await;
    a.log_line("Error connecting to explicit gateway \"B\"").await;
    let start = Instant::now();
    a.stop().await;
    in_time!(start.elapsed() < Duration::from_millis(1200));
}

async fn the_address_that_works_counts(cx: Cx) {
    let b = member(&cx, "B", &[("A", free_port())], "").await;
    b.log_line("Error connecting to explicit gateway \"A\"").await;
    let more = format!(
        "gateways: [{{ name: B, urls: ['nats://noport', 'nats://localhost:{}'] }}]",
        port(&b).await
    );
    let a = launch(&cx, &format!("no_sys_acc: true\n{}", gateway("A", &[], &more))).await;
    a.allow_errors("Error getting IP for explicit gateway \"B\" (noport)");
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

async fn a_name_for_one_server(cx: Cx) {
    let b = member(&cx, "B", &[], "server_name: one").await;
    let a = member(&cx, "A", &[("B", port(&b).await)], "server_name: one").await;
    a.allow_errors("Remote server has a duplicate name");
    b.allow_errors("Remote server has a duplicate name");
    a.log_line("Remote server has a duplicate name: \"one\"").await;
    assert_eq!(connections(&a).await, (0, 0));
    drop(a);
    let a = member(&cx, "A", &[("B", port(&b).await)], "server_name: two").await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

/// A name counts as taken also when it is that of another server of the cluster.
async fn names_of_whole_clusters(cx: Cx) {
    const TWICE: &str = "Remote server has a duplicate name";
    let start = async |name: &str, block: String, known: Option<&Server>| {
        let config = format!("no_sys_acc: true\nserver_name: {name}\n{block}{}", routed(known));
        let server = launch(&cx, &config).await;
        server.allow_errors(TWICE);
        server
    };
    let ports = [free_port(), free_port()];
    let cluster_a = async |names: [&str; 2]| {
        let block = |port| gateway("A", &[("B", port)], "reject_unknown_cluster: true");
        let first = start(names[0], block(ports[1]), None).await;
        let second = start(names[1], block(ports[0]), Some(&first)).await;
        let servers = [first, second];
        formed(&servers).await;
        servers
    };
    // Each server of A calls the one of B that has the name of its neighbour.
    let a = cluster_a(["one", "two"]).await;
    let block = |port: u16| gateway("B", &[], &format!("listen: '127.0.0.1:{port}'"));
    let b1 = start("one", block(ports[0]), None).await;
    let b2 = start("two", block(ports[1]), Some(&b1)).await;
    for server in &a {
        server.log_line(TWICE).await;
    }
    drop(a);
    let a = cluster_a(["three", "four"]).await;
    for server in [&a[0], &a[1], &b1, &b2] {
        eventually(PATIENCE, async || connections(server).await.0 == 1).await;
    }
    // One that has learned of A from its own cluster.
    let b3 = start("four", gateway("B", &[], ""), Some(&b2)).await;
    b3.log_line(TWICE).await;
    drop(b3);
    // One of a cluster that A refuses anyway.
    for server in &a {
        server.allow_errors("Rejecting connection from gateway \"C\"");
        server.allow_errors("wrong gateway");
    }
    let c = start("four", gateway("C", &[("B", ports[0])], ""), None).await;
    c.allow_errors("Connection to gateway \"A\" rejected");
    c.log_line(TWICE).await;
}
