//! Servers in clusters, and a bare connection that speaks as another server.

use crate::Cx;
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// A server that others can join. Without the system account, nothing but the case asks for messages.
pub(crate) const CLUSTER: &str = "no_sys_acc: true\ncluster { name: C, listen: '127.0.0.1:-1' }\n";

/// A server that others can join, with more in its configuration.
pub(crate) async fn alone(cx: &Cx, extra: &str) -> Server {
    let server = cx.server(&format!("{CLUSTER}{extra}")).await;
    // It tries to reach those who left.
    server.allow_lost_peers();
    server
}

/// Starts a cluster; each server knows the first one. `extra` is added to each configuration.
pub(crate) async fn cluster(cx: &Cx, size: usize, extra: &str) -> Vec<Server> {
    let mut servers: Vec<Server> = Vec::new();
    for at in 0..size {
        let routes = servers.first().map(route_to).unwrap_or_default();
        let config = format!(
            "server_name: s{at}\nno_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', \
             routes: [{routes}] }}\n{extra}\n"
        );
        servers.push(cx.server(&config).await);
    }
    formed(&servers).await;
    servers
}

/// The URL by which other servers reach this one.
pub(crate) fn route_to(server: &Server) -> String {
    format!("'nats-route://127.0.0.1:{}'", server.port_of("cluster"))
}

/// Waits until each server has routes to all others.
#[track_caller]
pub(crate) fn formed(servers: &[Server]) -> impl Future<Output = ()> + '_ {
    eventually(PATIENCE, async move || {
        for server in servers {
            if remotes(server).await.len() + 1 < servers.len() {
                return false;
            }
        }
        true
    })
}

/// The names of the servers that this one has routes to.
pub(crate) async fn remotes(server: &Server) -> std::collections::BTreeSet<String> {
    let routez = server.json("/routez").await;
    let routes = routez["routes"].as_array().cloned().unwrap_or_default();
    routes.iter().map(|route| route["remote_id"].to_string()).collect()
}

/// Waits until the other servers told this one that somebody there subscribed to `subject`.
#[track_caller]
pub(crate) fn knows<'a>(
    server: &'a Server,
    subject: &'a str,
    wanted: bool,
) -> impl Future<Output = ()> + 'a {
    eventually(PATIENCE, async move || {
        let routez = server.json("/routez?subs=1").await;
        let routes = routez["routes"].as_array().cloned().unwrap_or_default();
        let lists = routes.iter().filter_map(|route| route["subscriptions_list"].as_array());
        lists.flatten().any(|known| known == subject) == wanted
    })
}

/// A connection to a server's cluster port on which INFO was read and CONNECT sent.
pub(crate) async fn other_server(server: &Server, id: &str) -> Raw {
    let addr = SocketAddr::from(([127, 0, 0, 1], server.port_of("cluster")));
    let mut raw = Raw::tcp(addr).await;
    let options = json!({
        "verbose": false, "pedantic": false, "tls_required": false, "name": id, "cluster": "C",
        "headers": true,
    });
    raw.connect(options).await;
    raw
}

/// Like [`other_server`], with the INFO by which the server knows the other one.
pub(crate) async fn route(server: &Server, id: &str) -> Raw {
    let mut raw = other_server(server, id).await;
    introduce(&mut raw, id, json!({})).await;
    raw
}

/// Sends the INFO of a server without a pool, with `more` fields.
pub(crate) async fn introduce(raw: &mut Raw, id: &str, more: Value) {
    let mut info = json!({
        "server_id": id, "server_name": id, "cluster": "C", "host": "127.0.0.1", "port": 1,
        "headers": true, "max_payload": 1_048_576, "proto": 2,
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        info[key] = value.clone();
    }
    raw.send(format!("INFO {info}\r\n")).await;
}

/// Waits until the server has processed everything that this connection sent, whatever else it says.
pub(crate) async fn settle(raw: &mut Raw) {
    raw.send("PING\r\n").await;
    while raw.read_line().await != "PONG" {}
}

/// The port for leaf nodes.
pub(crate) async fn leaf_port(hub: &Server) -> u16 {
    let port = hub.varz().await["leaf"]["port"].as_u64();
    u16::try_from(port.expect("a server with a port for leaf nodes")).unwrap()
}

/// A leaf node of this server that has read its INFO; `options` are those of its CONNECT.
pub(crate) async fn leaf(hub: &Server, options: Value) -> Raw {
    let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(hub).await).into()).await;
    raw.info().await;
    raw.send(format!("CONNECT {options}\r\n")).await;
    raw.info().await;
    raw
}

/// The next lines about interest that a leaf node gets, sorted. Those that detect loops are left out.
pub(crate) async fn leaf_lines(raw: &mut Raw, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.len() < count {
        let line = raw.read_line().await;
        let internal = ["$LDS.", "$SYS.", "$JS.", "_R_.", "_GR_.", "$GR."];
        if line.starts_with("LS") && !internal.iter().any(|prefix| line.contains(prefix)) {
            lines.push(line);
        }
    }
    lines.sort();
    lines
}
