//! What servers in a network tell each other of their addresses, and one name for many of them.

use crate::Cx;
use crate::cases::traffic::routes_settle;
use crate::kit::Raw;
use serde_json::json;
use std::net::SocketAddr;

crate::cases! {
    "server/routes_test.go",
    cluster one_name_for_all_servers => ["TestRouteIPResolutionAndRouteToSelf", "server/server_test.go::TestGetRandomIP"],
    wire any_address_of_a_name => ["server/server_test.go::TestGetRandomIP"],
    wire addresses_for_clients => ["server/server_test.go::TestGetConnectURLs"],
}

/// The name's first address is the server's own, as with a headless service of Kubernetes.
async fn one_name_for_all_servers(cx: Cx) {
    crate::exercises!("config_keys", "cluster|routes");
    let network = cx.network().await;
    let config = "cluster { name: C, port: 6222 }\nleafnodes { port: 7422 }";
    let seed = cx.container().config(config).network(&network).start().await;
    let ip = seed.addr().await.ip();
    let hosts = cx.file("hosts", &format!("127.0.0.1 servers\n{ip} servers\n"));
    // Without this, the C library reads only the first line for a name.
    let multi = cx.file("host.conf", "multi on\n");
    let config = "debug: true, cluster { name: C, port: 6222, routes: ['nats://servers:6222'] }";
    let joining = cx
        .container()
        .config(config)
        .network(&network)
        .mount(&hosts, "/etc/hosts")
        .mount(&multi, "/etc/host.conf");
    let joining = joining.start().await;
    seed.allow_errors("Error trying to connect to route");
    seed.allow_errors("Error flushing: ");
    routes_settle(&[4], async |_| joining.json("/routez").await).await;
    assert!(!joining.log().await.contains("127.0.0.1:6222 - rid"), "it has dialed itself");
    // Listeners on all interfaces advertise the address that others can reach.
    let urls = json!([seed.addr().await.to_string(), joining.addr().await.to_string()]);
    assert_eq!(seed.raw().await.last_info()["connect_urls"], urls);
    let info = Raw::tcp((ip, 7422).into()).await.info().await;
    assert_eq!(info["leafnode_urls"], json!([format!("{ip}:7422")]));
}

async fn any_address_of_a_name(cx: Cx) {
    let network = cx.network().await;
    let hosts = cx.file("hosts", "127.0.0.2 hubs\n127.0.0.3 hubs\n127.0.0.4 hubs\n");
    let multi = cx.file("host.conf", "multi on\n");
    let config = "connect_error_reports: 1
        leafnodes { reconnect: '10ms', remotes: [{url: 'nats://hubs:7422'}] }";
    let node = cx
        .container()
        .config(config)
        .network(&network)
        .mount(&hosts, "/etc/hosts")
        .mount(&multi, "/etc/host.conf");
    let node = node.start().await;
    node.allow_errors("Error trying to connect as leafnode");
    for last in 2..=4 {
        node.log_line(&format!("dial tcp 127.0.0.{last}:7422")).await;
    }
}

/// A server on all interfaces names those that other hosts reach; any other names its own address.
async fn addresses_for_clients(cx: Cx) {
    let network = cx.network().await;
    let told =
        async |routes: SocketAddr| Raw::tcp(routes).await.info().await["connect_urls"].take();
    for host in ["0.0.0.0", "::"] {
        let config = format!("host: '{host}', cluster {{ name: C, port: 6222 }}");
        let server = cx.container().config(&config).network(&network).start().await;
        server.log_line("Listening for route connections").await;
        let addr = server.addr().await;
        assert_eq!(told((addr.ip(), 6222).into()).await, json!([addr.to_string()]), "{host}");
    }
    let server = cx.server("cluster { name: C, listen: '127.0.0.1:-1' }").await;
    let addr = server.addr();
    assert_eq!(
        told((addr.ip(), server.port_of("cluster")).into()).await,
        json!([addr.to_string()])
    );
}
