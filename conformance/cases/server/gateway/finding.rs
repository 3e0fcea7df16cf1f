//! Clusters learn of each other, and of each other's servers.

use super::members::{launch, member, routed};
use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::superclusters::{connected, connections, gateway, port};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port, never};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/gateway_test.go",
    cluster all_clusters_find_each_other => ["TestGatewayAutoDiscovery"],
    cluster all_servers_of_a_cluster_connect => ["TestGatewayCreateImplicit", "TestGatewayCreateImplicitOnNewRoute"],
    cluster addresses_of_a_whole_cluster => ["TestGatewayURLsFromClusterSentInINFO", "TestGatewayUpdateURLsFromRemoteCluster"],
    cluster addresses_outlast_a_second_route => ["TestGatewayURLsNotRemovedOnDuplicateRoute"],
    cluster unknown_clusters_stay_out => ["TestGatewayRejectUnknown"],
    cluster a_route_to_a_server_without_gateway => ["TestGatewayRoutedServerWithoutGatewayConfigured"],
    wire unknown_commands_between_servers => ["TestGatewayUnknownGatewayCommand"],
}

/// A server of a cluster with several; `known` is another one of it.
async fn sibling(
    cx: &Cx,
    cluster: &str,
    known: Option<&Server>,
    remotes: &[(&str, u16)],
) -> Server {
    member(cx, cluster, remotes, &routed(known)).await
}

async fn all_clusters_find_each_other(cx: Cx) {
    crate::exercises!("gap_areas", "11.1");
    let d = member(&cx, "D", &[], "").await;
    let c = member(&cx, "C", &[("D", port(&d).await)], "").await;
    let b = member(&cx, "B", &[("C", port(&c).await)], "").await;
    let a = member(&cx, "A", &[("B", port(&b).await)], "").await;
    for server in [&a, &b, &c, &d] {
        connected(server, 3, 3).await;
    }
    drop([a, b, c, d]);
    // All know the same one.
    let mut star = vec![member(&cx, "B", &[], "").await];
    let hub = [("B", port(&star[0]).await)];
    for name in ["D", "C", "A"] {
        star.push(member(&cx, name, &hub, "").await);
    }
    for server in &star {
        connected(server, 3, 3).await;
    }
    drop(star);
    // Each server of a cluster calls one that only another cluster knows.
    let first = sibling(&cx, "A", None, &[]).await;
    let second = sibling(&cx, "A", Some(&first), &[]).await;
    let third = sibling(&cx, "A", Some(&first), &[]).await;
    let a = [first, second, third];
    formed(&a).await;
    let b = member(&cx, "B", &[("A", port(&a[0]).await)], "").await;
    connected(&b, 1, 3).await;
    let c = member(&cx, "C", &[("B", port(&b).await)], "").await;
    for server in [&b, &c] {
        connected(server, 2, 4).await;
    }
    for server in &a {
        eventually(PATIENCE, async || connections(server).await.0 == 2).await;
    }
}

async fn all_servers_of_a_cluster_connect(cx: Cx) {
    let b1 = sibling(&cx, "B", None, &[]).await;
    let b2 = sibling(&cx, "B", Some(&b1), &[]).await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 2).await;
    // One that comes later learns of the other clusters from its own.
    let b3 = sibling(&cx, "B", Some(&b2), &[]).await;
    connected(&a, 1, 3).await;
    let mut inbound = 0;
    for server in [&b1, &b2, &b3] {
        eventually(PATIENCE, async || connections(server).await.0 == 1).await;
        inbound += connections(server).await.1;
    }
    assert_eq!(inbound, 1, "A calls one server of B");
}

async fn addresses_of_a_whole_cluster(cx: Cx) {
    let b1 = sibling(&cx, "B", None, &[]).await;
    let b2 = sibling(&cx, "B", Some(&b1), &[]).await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 2).await;
    let knows = async |servers: &[&Server]| {
        let mut addresses = BTreeSet::new();
        for server in servers {
            addresses.insert(format!("127.0.0.1:{}", port(server).await));
        }
        eventually(PATIENCE, async || {
            let varz = a.varz().await;
            let urls = varz["gateway"]["gateways"][0]["urls"].as_array().cloned();
            let urls = urls.unwrap_or_default().into_iter();
            urls.filter_map(|url| url.as_str().map(str::to_owned)).collect::<BTreeSet<_>>()
                == addresses
        })
        .await;
    };
    knows(&[&b1, &b2]).await;
    let b3 = sibling(&cx, "B", Some(&b1), &[]).await;
    knows(&[&b1, &b2, &b3]).await;
    drop(b2);
    knows(&[&b1, &b3]).await;
    // It goes on with any server of the cluster.
    let from = a.log().len();
    drop(b1);
    a.log_line_from(from, "Outbound gateway connection to \"B\"").await;
    connected(&a, 1, 1).await;
}

/// Two servers that call each other close the routes that they have twice.
async fn addresses_outlast_a_second_route(cx: Cx) {
    let ports = [free_port(), free_port()];
    let routes = ports.map(|port| format!("'nats-route://127.0.0.1:{port}'")).join(", ");
    let mut b = Vec::new();
    for port in ports {
        let cluster = format!("cluster {{ listen: '127.0.0.1:{port}', routes: [{routes}] }}");
        b.push(member(&cx, "B", &[], &cluster).await);
    }
    formed(&b).await;
    // A calls after a second, and by then the first server has tried its route again.
    let a = member(&cx, "A", &[("B", port(&b[0]).await)], "").await;
    connected(&a, 1, 2).await;
    let count = |urls: &serde_json::Value| urls.as_array().map_or(0, Vec::len);
    for server in &b {
        let addr = std::net::SocketAddr::from(([127, 0, 0, 1], port(server).await));
        eventually(PATIENCE, async || {
            count(&Raw::tcp(addr).await.info().await["gateway_urls"]) == 2
        })
        .await;
    }
    eventually(PATIENCE, async || count(&a.varz().await["gateway"]["gateways"][0]["urls"]) == 2)
        .await;
}

async fn unknown_clusters_stay_out(cx: Cx) {
    let b = member(&cx, "B", &[], "").await;
    let config = gateway("A", &[("B", port(&b).await)], "reject_unknown_cluster: true");
    let strict = async || {
        let a = launch(&cx, &format!("no_sys_acc: true\n{config}")).await;
        a.allow_errors("Rejecting connection from gateway \"C\"");
        a.allow_errors("wrong gateway");
        a
    };
    let mut a = strict().await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    let c = member(&cx, "C", &[("B", port(&b).await)], "").await;
    c.allow_errors("Connection to gateway \"A\" rejected");
    a.log_line("Rejecting connection from gateway \"C\"").await;
    connected(&b, 2, 2).await;
    never(Duration::from_millis(500), async || connections(&a).await != (1, 1)).await;
    // Now C is there first, and B tells A of it.
    a.stop().await;
    connected(&b, 1, 1).await;
    let a = strict().await;
    connected(&b, 2, 2).await;
    for server in [&a, &c] {
        connected(server, 1, 1).await;
    }
    never(Duration::from_millis(500), async || connections(&a).await != (1, 1)).await;
    assert!(!a.log().contains("Connecting to implicit gateway"));
}

async fn a_route_to_a_server_without_gateway(cx: Cx) {
    let b = sibling(&cx, "B", None, &[]).await;
    let a = member(&cx, "A", &[("B", port(&b).await)], "").await;
    connected(&a, 1, 1).await;
    let routes = route_to(&b);
    let cluster = format!("cluster {{ name: B, listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let plain = cx.server(&format!("no_sys_acc: true\n{cluster}")).await;
    plain.allow_errors("but gateway is not configured");
    plain.log_line("Received information about gateway \"A\" from ").await;
    formed(&[b, plain]).await;
}

async fn unknown_commands_between_servers(cx: Cx) {
    let server = sibling(&cx, "C", None, &[]).await;
    server.allow_errors("Unknown command");
    let mut route = crate::cases::peers::route(&server, "other").await;
    let info = json!({"server_id": "", "gateway": "B", "gateway_cmd": 255});
    route.send(format!("INFO {info}\r\n")).await;
    server.log_line("Unknown command 255 from server other").await;
    route.send("PING\r\n").await;
    while route.read_line().await != "PONG" {}
}
