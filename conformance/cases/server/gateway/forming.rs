//! Clusters connect to each other, and again.

use crate::Cx;
use crate::cases::superclusters::{connected, connections, gateway, member, port};
use crate::kit::{PATIENCE, Server, eventually, free_port, never};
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
}

/// Starts a server whose gateway has this port.
async fn at(cx: &Cx, cluster: &str, port: u16, remotes: &[(&str, u16)], more: &str) -> Server {
    let more = format!("listen: '127.0.0.1:{port}'\n{more}");
    let config = format!("no_sys_acc: true\n{}", gateway(cluster, remotes, &more));
    let server = cx.server(&format!("{config}reconnect_error_reports: 1\n")).await;
    server.allow_errors("Error ");
    server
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
    a.stop().await;
    let mut times = Vec::new();
    for count in 1..=3 {
        eventually(PATIENCE, async || failures(&b) >= count).await;
        times.push(Instant::now());
    }
    let pauses = [times[1] - times[0], times[2] - times[1]];
    assert!(pauses[0] >= Duration::from_millis(900), "{pauses:?}");
    assert!(pauses[1] >= Duration::from_millis(1800), "{pauses:?}");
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
    let mut a = member(&cx, "A", &[("B", 1)], "").await;
    let start = Instant::now();
    a.stop().await;
    assert!(start.elapsed() < Duration::from_millis(900));
}

async fn a_server_ends_while_it_calls(cx: Cx) {
    let dead: Vec<_> = (0..5).map(|_| ("B", free_port())).collect();
    let urls: Vec<_> = dead.iter().map(|(_, port)| format!("'nats://127.0.0.1:{port}'")).collect();
    let more = format!("gateways: [{{ name: B, urls: [{}] }}]", urls.join(", "));
    let mut a = cx.server(&gateway("A", &[], &more)).await;
    a.allow_errors("Error ");
    a.log_line("Error connecting to explicit gateway \"B\"").await;
    let start = Instant::now();
    a.stop().await;
    assert!(start.elapsed() < Duration::from_millis(1200));
}

async fn the_address_that_works_counts(cx: Cx) {
    let b = member(&cx, "B", &[("A", free_port())], "").await;
    b.log_line("Error connecting to explicit gateway \"A\"").await;
    let more = format!(
        "gateways: [{{ name: B, urls: ['nats://noport', 'nats://localhost:{}'] }}]",
        port(&b).await
    );
    let a = cx.server(&format!("no_sys_acc: true\n{}", gateway("A", &[], &more))).await;
    a.allow_errors("Error ");
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

async fn a_name_for_one_server(cx: Cx) {
    let b = member(&cx, "B", &[], "server_name: one").await;
    let a = member(&cx, "A", &[("B", port(&b).await)], "server_name: one").await;
    a.allow_errors("duplicate name");
    b.allow_errors("duplicate name");
    a.log_line("Remote server has a duplicate name: \"one\"").await;
    assert_eq!(connections(&a).await, (0, 0));
    drop(a);
    let a = member(&cx, "A", &[("B", port(&b).await)], "server_name: two").await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}
