//! Clusters learn of each other, and of each other's servers.

use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::superclusters::{connected, connections, gateway, member, port};
use crate::kit::{PATIENCE, Server, eventually, never};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/gateway_test.go",
    cluster all_clusters_find_each_other => ["TestGatewayAutoDiscovery", "TestGatewaySingleOutbound"],
    cluster all_servers_of_a_cluster_connect => ["TestGatewayCreateImplicit", "TestGatewayCreateImplicitOnNewRoute"],
    cluster addresses_of_a_whole_cluster => ["TestGatewayURLsFromClusterSentInINFO", "TestGatewayUpdateURLsFromRemoteCluster", "TestGatewayURLsNotRemovedOnDuplicateRoute"],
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
    let routes = known.map(route_to).unwrap_or_default();
    let extra = format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    member(cx, cluster, remotes, &extra).await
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
}

async fn all_servers_of_a_cluster_connect(cx: Cx) {
    let b1 = sibling(&cx, "B", None, &[]).await;
    let b2 = sibling(&cx, "B", Some(&b1), &[]).await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 2).await;
    // One that comes later learns of the other clusters from its own.
    let b3 = sibling(&cx, "B", Some(&b2), &[]).await;
    connected(&a, 1, 3).await;
    for server in [&b1, &b2, &b3] {
        assert_eq!(connections(server).await.0, 1);
    }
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

async fn unknown_clusters_stay_out(cx: Cx) {
    let b = member(&cx, "B", &[], "").await;
    let config = gateway("A", &[("B", port(&b).await)], "reject_unknown_cluster: true");
    let a = cx.server(&format!("no_sys_acc: true\n{config}")).await;
    a.allow_errors("Rejecting connection from gateway \"C\"");
    a.allow_errors("wrong gateway");
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    let c = member(&cx, "C", &[("B", port(&b).await)], "").await;
    c.allow_errors("Connection to gateway \"A\" rejected");
    a.log_line("Rejecting connection from gateway \"C\"").await;
    connected(&b, 2, 2).await;
    never(Duration::from_millis(500), async || connections(&a).await != (1, 1)).await;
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
