//! The smallest network with every kind of link, all of it sharing one system account.
//!
//! ```text
//! A1 ---route--- A2      cluster A
//!   \           /
//!    gateways to B1      cluster B
//! ```

use crate::Cx;
use crate::cases::peers::{leaf_port, route_to};
use crate::cases::server::accounts::enter;
use crate::cases::superclusters::{connected, gateway, port};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::Value;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The accounts of a server: these, and the system account with the user `sys`, which exports
/// `$SYS.DEBUG.SUBSCRIBERS`.
pub(crate) fn with_system(accounts: &str) -> String {
    format!(
        "system_account: SYS
        accounts {{
            SYS {{ users: [{{user: sys, password: sys}}], exports: [{{service: '$SYS.DEBUG.SUBSCRIBERS'}}] }}
            {accounts}
        }}\n"
    )
}

/// Starts A1, A2 and B1 with `more` in their configurations. Each has a port for leaf nodes.
pub(crate) async fn launch(cxs: [&Cx; 3], more: impl Fn(&str) -> String) -> [Server; 3] {
    let start = async |cx: &Cx, name: &str, links: String| {
        let leafs = "leafnodes { listen: '127.0.0.1:-1' }";
        let server =
            cx.server(&format!("server_name: {name}\n{links}\n{leafs}\n{}", more(name))).await;
        // It tries to reach those that have ended.
        server.allow_lost_peers();
        server
    };
    let b1 = start(cxs[2], "B1", gateway("B", &[], "")).await;
    let to_b = gateway("A", &[("B", port(&b1).await)], "");
    let links = |routes: &str| {
        format!("{to_b}cluster {{ name: A, listen: '127.0.0.1:-1', routes: [{routes}] }}")
    };
    let a1 = start(cxs[0], "A1", links("")).await;
    let a2 = start(cxs[1], "A2", links(&route_to(&a1))).await;
    connected(&b1, 1, 2).await;
    [a1, a2, b1]
}

/// [`launch`] with these accounts. Waits until messages of `users` and of the system account pass
/// between all servers.
pub(crate) async fn start(cxs: [&Cx; 3], accounts: &str, users: &[&str]) -> [Server; 3] {
    let servers = launch(cxs, |_| with_system(accounts)).await;
    for user in users.iter().chain(&["sys"]) {
        settle(&servers.each_ref(), user).await;
    }
    servers
}

/// A leaf node with one connection to `hub` for each of `users`. A user's account has its name in
/// upper case.
pub(crate) async fn leaf(cx: &Cx, name: &str, hub: &Server, users: &[&str], more: &str) -> Server {
    let port = leaf_port(hub).await;
    let remote = |user: &&str| {
        format!(
            "{{ url: 'nats://{user}:{user}@127.0.0.1:{port}', account: {} }}\n",
            user.to_uppercase()
        )
    };
    let remotes: String = users.iter().map(remote).collect();
    let block = format!("leafnodes {{ listen: '127.0.0.1:-1', remotes: [{remotes}] }}");
    let leaf = cx.server(&format!("server_name: {name}\n{block}\n{more}")).await;
    leaf.allow_lost_peers();
    for user in users {
        settle(&[hub, &leaf], user).await;
    }
    leaf
}

/// Waits until each server knows what the others have subscribed to so far in this user's account.
pub(crate) async fn settle(servers: &[&Server], user: &str) {
    let mut clients = Vec::new();
    for server in servers {
        clients.push(enter(server, user).await);
    }
    settle_clients(clients).await;
}

/// [`settle`] with a client at each server.
pub(crate) async fn settle_clients(mut clients: Vec<Raw>) {
    while let Some(mut one) = clients.pop() {
        for other in &mut clients {
            reaches(&mut one, other).await;
            reaches(other, &mut one).await;
        }
    }
}

/// Waits until a new subscription of `to` gets a message of `from`. Interest travels in order, so
/// its earlier subscriptions are known by then, too.
pub(crate) async fn reaches(from: &mut Raw, to: &mut Raw) {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let marker = format!("marker.of.interest.{}", NEXT.fetch_add(1, Ordering::Relaxed));
    to.send(format!("SUB {marker} {marker}\r\nUNSUB {marker} 1\r\n")).await;
    eventually(PATIENCE, async || {
        from.send(format!("PUB {marker} 1\r\n.\r\n")).await;
        to.send("PING\r\n").await;
        let mut came = false;
        loop {
            match to.read_line().await.as_str() {
                "PONG" => return came,
                line => came |= line.contains(&marker),
            }
        }
    })
    .await;
}

/// Subscribes a client to these subjects, each perhaps with a queue group; ids begin at 1.
pub(crate) async fn subscribed(mut client: Raw, subjects: &[&str]) -> Raw {
    for (subject, sid) in subjects.iter().zip(1..) {
        client.send(format!("SUB {subject} {sid}\r\n")).await;
    }
    client.flush().await;
    client
}

/// The next message of a client, which is JSON.
pub(crate) async fn next_json(client: &mut Raw) -> Value {
    let message = client.read_msg().await;
    serde_json::from_str(&message.payload).unwrap_or_else(|e| panic!("{e} in {message:?}"))
}

/// Replaces a text in a server's configuration, and reloads it.
pub(crate) async fn amend(server: &Server, old: &str, new: &str) {
    let config = std::fs::read_to_string(server.config_path()).expect("a configuration");
    assert!(config.contains(old), "no {old:?} in {config}");
    server.reload(&config.replace(old, new)).await;
}
