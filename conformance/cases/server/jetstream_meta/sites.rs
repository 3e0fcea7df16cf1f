//! Several clusters and single servers, connected by gateways or as leaf nodes.

use super::assets::{peers_of, placed, tags};
use crate::Cx;
use crate::cases::jwt::Account;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, SYS, name, number};
use crate::cases::server::jetstream_cluster::js::{Js, is_current, named};
use crate::kit::{Server, eventually, free_port};
use async_nats::ConnectOptions;
use serde_json::{Value, json};
use std::ops::Range;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The system account, account A with JetStream, and account B without. Clients without a user are in A.
pub(super) const ACCOUNTS: &str = "no_auth_user: a\naccounts {\n\
    $SYS { users: [{ user: sys, password: sys }] }\n\
    A { jetstream: enabled, users: [{ user: a, password: a }] }\n\
    B { users: [{ user: b, password: b }] }\n}\n";

/// The configurations of servers, numbered across all sites.
#[derive(Default)]
pub(super) struct Sites {
    pub(super) configs: Vec<String>,
    sites: Vec<(&'static str, Range<usize>)>,
    /// Where each server accepts leaf nodes.
    pub(super) leaf_ports: Vec<u16>,
}

fn urls(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("'nats://127.0.0.1:{port}'")).collect::<Vec<_>>().join(", ")
}

impl Sites {
    /// Adds a cluster, or a single server, with these options of JetStream and these remotes of leaf nodes.
    /// A server's tags are its name, `site:<site>` and `node:<position in the site>`.
    pub(super) fn site(
        &mut self,
        site: &'static str,
        size: usize,
        jetstream: &str,
        remotes: &str,
        more: &str,
    ) {
        let routes: Vec<u16> = (0..size).map(|_| free_port()).collect();
        let first = self.configs.len();
        for (node, route) in routes.iter().enumerate() {
            let (own, port, leafs) = (name(first + node), free_port(), free_port());
            let mut config = format!(
                "server_name: {own}\nlisten: '127.0.0.1:{port}'\n\
                 server_tags: ['{own}', 'site:{site}', 'node:{node}']\n\
                 jetstream {{ store_dir: '{{dir}}/{own}', {jetstream} }}\n\
                 leafnodes {{ listen: '127.0.0.1:{leafs}', authorization {{ timeout: 30 }}, remotes: [{remotes}] }}\n{more}\n"
            );
            if size > 1 {
                config += &format!(
                    "cluster {{ name: {site}, listen: '127.0.0.1:{route}', routes: [{}] }}\n",
                    urls(&routes)
                );
            }
            self.configs.push(config.replace("{name}", &own));
            self.leaf_ports.push(leafs);
        }
        self.sites.push((site, first..first + size));
    }

    /// Connects the sites so far by gateways.
    pub(super) fn join_by_gateways(&mut self) {
        let ports: Vec<u16> = self.configs.iter().map(|_| free_port()).collect();
        let remote = |(site, servers): &(&str, Range<usize>)| {
            format!("{{ name: {site}, urls: [{}] }}", urls(&ports[servers.clone()]))
        };
        let all = self.sites.iter().map(remote).collect::<Vec<_>>().join(", ");
        for (site, servers) in &self.sites {
            for at in servers.clone() {
                if !self.configs[at].contains("system_account") {
                    self.configs[at] += "system_account: '$SYS'\n";
                }
                self.configs[at] += &format!(
                    "gateway {{ name: {site}, listen: '127.0.0.1:{}', gateways: [{all}] }}\n",
                    ports[at]
                );
            }
        }
    }

    /// The servers, yet to be started.
    pub(super) fn unstarted(&self, cx: &Cx) -> Cluster {
        Cluster::of_configs(cx, self.configs.clone())
    }

    /// Starts all servers.
    pub(super) async fn launched(&self, cx: &Cx) -> Cluster {
        let mut servers = self.unstarted(cx);
        launch(&mut servers, 0..self.configs.len()).await;
        servers
    }
}

/// Remotes for the accounts of these users of [`ACCOUNTS`].
pub(super) fn remotes(port: u16, users: &[&str]) -> String {
    let remote = |user: &&str| {
        let account = if *user == "sys" { "$SYS".to_owned() } else { user.to_uppercase() };
        format!(
            "{{ url: 'nats://{user}:{user}@127.0.0.1:{port}', account: '{account}', ignore_discovered_servers: true, first_info_timeout: '30s' }}\n"
        )
    };
    users.iter().map(remote).collect()
}

/// Starts servers, which may call others that do not run.
pub(super) async fn launch(servers: &mut Cluster, which: Range<usize>) {
    for at in which {
        servers.start(at).await;
        servers.server(at).allow_errors("Error trying to connect as leafnode");
        servers.server(at).allow_errors("Error connecting to explicit gateway");
    }
}

/// Waits until exactly these servers form a meta group and are current. Returns its leader.
pub(super) async fn formed(servers: &Cluster, members: Range<usize>) -> usize {
    let mut leader = 0;
    eventually(ELECTION, async || {
        let Some(found) = number(&servers.meta(members.start).await["leader"]) else {
            return false;
        };
        for at in members.clone() {
            if servers.meta(at).await["leader"] != named(found) {
                return false;
            }
        }
        leader = found;
        let info = json!({"cluster": servers.meta(leader).await});
        is_current(&info) && peers_of(&info) == Vec::from_iter(members.clone())
    })
    .await;
    leader
}

/// Clusters A, B and so on, of these sizes and with these options of JetStream. Server 0 leads.
pub(super) async fn supercluster(cx: &Cx, clusters: &[(usize, &str)]) -> Cluster {
    let mut sites = Sites::default();
    for (site, (size, jetstream)) in ["A", "B", "C"].into_iter().zip(clusters) {
        sites.site(site, *size, jetstream, "", &format!("accounts {{ {SYS} }}"));
    }
    sites.join_by_gateways();
    let servers = sites.launched(cx).await;
    for at in servers.running() {
        eventually(ELECTION, async || {
            crate::cases::superclusters::connections(servers.server(at)).await.0 + 1
                == clusters.len()
        })
        .await;
    }
    formed(&servers, 0..sites.configs.len()).await;
    lead_meta(&servers, 0).await;
    // The leader places nothing on a server before it has its statistics.
    let js = servers.js(0).await;
    for at in servers.running() {
        placed(&js, "probe", 1, tags(&[&name(at)])).await;
        js.ask("STREAM.DELETE.probe", Value::Null).await;
    }
    servers
}

/// Makes a server the meta leader of all running ones.
pub(super) async fn lead_meta(servers: &Cluster, wanted: usize) {
    hand_meta_to(&servers.sys(wanted).await, wanted).await;
    eventually(ELECTION, async || servers.leader().await == wanted).await;
}

/// Asks for a meta leader until that server itself answers.
pub(super) async fn hand_meta_to(sys: &Js, wanted: usize) {
    eventually(ELECTION, async || {
        let answer = sys
            .soon("META.LEADER.STEPDOWN", json!({"placement": {"preferred": name(wanted)}}))
            .await;
        answer.is_some_and(|answer| answer.to_string().contains("already leader"))
    })
    .await;
}

/// A client of one server, whose password is its name.
pub(super) async fn login(server: &Server, user: &str) -> Js {
    Js::connect(&[server.url()], ConnectOptions::with_user_and_password(user.into(), user.into()))
        .await
}

/// A client of one server in operator mode.
pub(super) async fn login_with(server: &Server, account: &Account) -> Js {
    let user = account.user(json!({}));
    let options = ConnectOptions::with_jwt(user.jwt, move |nonce| {
        std::future::ready(Ok(user.signer.signature(&nonce)))
    });
    Js::connect(&[server.url()], options).await
}

/// Forwards one port to another. Once it is dropped, its connections end and new ones are refused.
pub(super) struct Link {
    _accepting: JoinSet<()>,
}

impl Link {
    pub(super) async fn between(from: u16, to: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", from)).await.unwrap();
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut near, _)) = listener.accept().await {
                let Ok(mut far) = TcpStream::connect(("127.0.0.1", to)).await else { continue };
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                connections
                    .spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        });
        Self { _accepting: accepting }
    }
}
