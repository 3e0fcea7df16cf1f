//! What servers in a network tell each other of their addresses, and one name for many of them.

use crate::Cx;
use crate::cases::traffic::routes_settle;
use crate::kit::Raw;
use serde_json::json;
use testcontainers::ImageExt;
use testcontainers::core::Mount;

crate::cases! {
    "server/routes_test.go",
    cluster one_name_for_all_servers => [],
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
    let config = "cluster { name: C, port: 6222, routes: ['nats://servers:6222'] }";
    let joining = cx.container().config(config).network(&network).with(move |request| {
        request
            .with_mount(Mount::bind_mount(hosts.to_string_lossy(), "/etc/hosts"))
            .with_mount(Mount::bind_mount(multi.to_string_lossy(), "/etc/host.conf"))
    });
    let joining = joining.start().await;
    seed.allow_errors("Error ");
    routes_settle(&[4], async |_| joining.json("/routez").await).await;
    // Listeners on all interfaces advertise the address that others can reach.
    let urls = json!([seed.addr().await.to_string(), joining.addr().await.to_string()]);
    assert_eq!(seed.raw().await.last_info()["connect_urls"], urls);
    let info = Raw::tcp((ip, 7422).into()).await.info().await;
    assert_eq!(info["leafnode_urls"], json!([format!("{ip}:7422")]));
}
