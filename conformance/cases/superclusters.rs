//! Clusters that gateways connect, and bare connections that speak as a server of another cluster.

use crate::Cx;
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// A server of another cluster: the cluster's name, and where its gateway is.
pub(crate) type Remote<'a> = (&'a str, u16);

/// A configuration with a gateway. The remotes are other clusters, and `more` goes into the block.
pub(crate) fn gateway(cluster: &str, remotes: &[Remote<'_>], more: &str) -> String {
    let remotes = remotes
        .iter()
        .map(|(name, port)| format!("{{ name: {name}, url: 'nats://127.0.0.1:{port}' }}"))
        .collect::<Vec<_>>()
        .join(", ");
    let listen = if more.contains("listen") { "" } else { "listen: '127.0.0.1:-1'" };
    format!("gateway {{\n name: {cluster}\n {listen}\n gateways: [{remotes}]\n {more}\n}}\n")
}

/// Starts a server of a cluster, without the system account: nothing but the case asks for messages.
pub(crate) async fn member(cx: &Cx, cluster: &str, remotes: &[Remote<'_>], extra: &str) -> Server {
    let config = format!("no_sys_acc: true\n{}{extra}\n", gateway(cluster, remotes, ""));
    let server = cx.server(&config).await;
    // It tries to reach those who left.
    server.allow_lost_peers();
    server
}

/// Two connected clusters of one server each, A and B. `extra` is added to both configurations.
pub(crate) async fn pair(cx: &Cx, extra: &str) -> [Server; 2] {
    let b = member(cx, "B", &[], extra).await;
    let a = member(cx, "A", &[("B", port(&b).await)], extra).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    [a, b]
}

/// The port for other clusters.
pub(crate) async fn port(server: &Server) -> u16 {
    let port = server.json("/gatewayz").await["port"].as_u64();
    u16::try_from(port.expect("a server with a gateway")).unwrap()
}

/// How many connections there are to other clusters, and from them.
pub(crate) async fn connections(server: &Server) -> (usize, usize) {
    let gatewayz = server.json("/gatewayz").await;
    let outbound = gatewayz["outbound_gateways"].as_object().map_or(0, |all| all.len());
    let inbound = gatewayz["inbound_gateways"].as_object().into_iter().flatten();
    (outbound, inbound.map(|(_, all)| all.as_array().map_or(0, Vec::len)).sum())
}

/// Waits for these numbers of connections to other clusters, and from them.
#[track_caller]
pub(crate) fn connected(
    server: &Server,
    outbound: usize,
    inbound: usize,
) -> impl Future<Output = ()> + '_ {
    eventually(PATIENCE, async move || connections(server).await == (outbound, inbound))
}

/// What a server knows of the interest of a cluster in an account.
pub(crate) async fn interest(server: &Server, cluster: &str, account: &str) -> Value {
    let gatewayz = server.json("/gatewayz?accs=1&subs=1").await;
    let accounts = gatewayz["outbound_gateways"][cluster]["accounts"].as_array().cloned();
    let mut accounts = accounts.unwrap_or_default().into_iter();
    accounts.find(|known| known["name"] == account).unwrap_or_default()
}

/// Waits until a server knows, or does not know any more, that a cluster wants a subject.
#[track_caller]
pub(crate) fn knows<'a>(
    server: &'a Server,
    cluster: &'a str,
    account: &'a str,
    subject: &'a str,
    wanted: bool,
) -> impl Future<Output = ()> + 'a {
    eventually(PATIENCE, async move || {
        let interest = interest(server, cluster, account).await;
        let subjects = interest["subscriptions_list"].as_array().cloned().unwrap_or_default();
        subjects.iter().any(|known| known == subject) == wanted
    })
}

/// How many messages went to another cluster.
pub(crate) async fn sent(server: &Server, cluster: &str) -> u64 {
    let gatewayz = server.json("/gatewayz").await;
    let connection = &gatewayz["outbound_gateways"][cluster]["connection"];
    connection["out_msgs"].as_u64().unwrap_or_default()
}

/// A connection from a server of another cluster, which has said who it is.
pub(crate) async fn caller(server: &Server, cluster: &str) -> Raw {
    let mut raw = Raw::tcp(([127, 0, 0, 1], port(server).await).into()).await;
    raw.info().await;
    let connect = json!({"verbose": false, "pedantic": false, "gateway": cluster});
    let info = json!({"server_id": cluster, "server_name": cluster, "gateway": cluster});
    raw.send(format!("CONNECT {connect}\r\nINFO {info}\r\n")).await;
    raw
}

/// The next connection of a server to another cluster, whose server has said this and got the answer.
pub(crate) async fn called(listener: &TcpListener, cluster: &str, more: Value) -> Raw {
    let mut raw = Raw::accepted(listener).await;
    let mut info = json!({
        "server_id": cluster, "server_name": cluster, "gateway": cluster, "headers": true,
        "max_payload": 1_048_576, "gateway_nrp": true,
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        info[key] = value.clone();
    }
    raw.send(format!("INFO {info}\r\n")).await;
    assert!(raw.read_line().await.starts_with("CONNECT "));
    raw.info().await;
    raw
}
