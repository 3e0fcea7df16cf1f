//! Servers of clusters that may log nothing but the calls that nobody took.

use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::superclusters::{Remote, connected, connections, gateway, port};
use crate::kit::{PATIENCE, Server, eventually};

/// Starts a server. It tries to reach those who left, also when the case ends.
pub(super) async fn launch(cx: &Cx, config: &str) -> Server {
    let server = cx.server(config).await;
    server.allow_errors("Error connecting to explicit gateway");
    server.allow_errors("Error connecting to implicit gateway");
    server.allow_errors("Error trying to connect to route");
    server
}

/// A server of a cluster, without the system account: nothing but the case asks for messages.
pub(super) async fn member(cx: &Cx, cluster: &str, remotes: &[Remote<'_>], extra: &str) -> Server {
    launch(cx, &format!("no_sys_acc: true\n{}{extra}\n", gateway(cluster, remotes, ""))).await
}

/// Two connected clusters of one server each, A and B. `extra` is added to both configurations.
pub(super) async fn pair(cx: &Cx, extra: &str) -> [Server; 2] {
    let b = member(cx, "B", &[], extra).await;
    let a = member(cx, "A", &[("B", port(&b).await)], extra).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    [a, b]
}

/// The block of a server that has a route to `known`, or waits for others.
pub(super) fn routed(known: Option<&Server>) -> String {
    let routes = known.map(route_to).unwrap_or_default();
    format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}\n")
}

/// Two connected clusters of two servers each, A and B. `extra` is added to all configurations.
pub(super) async fn two_by_two(cx: &Cx, extra: &str) -> [[Server; 2]; 2] {
    let start = async |cluster: &str, known: Option<&Server>, remotes: &[Remote<'_>]| {
        launch(cx, &format!("{}{}{extra}", gateway(cluster, remotes, ""), routed(known))).await
    };
    let b1 = start("B", None, &[]).await;
    let b2 = start("B", Some(&b1), &[]).await;
    let a1 = start("A", None, &[("B", port(&b1).await)]).await;
    let a2 = start("A", Some(&a1), &[("B", port(&b2).await)]).await;
    let clusters = [[a1, a2], [b1, b2]];
    for servers in &clusters {
        formed(servers).await;
        for server in servers {
            eventually(PATIENCE, async || connections(server).await.0 == 1).await;
        }
    }
    clusters
}
