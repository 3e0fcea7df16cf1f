//! Clusters of servers with JetStream, whose members stop, die and come back.

use super::js::Js;
use crate::Cx;
use crate::kit::{Server, eventually, free_port};
use futures_util::future::join_all;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long an election may take, and whatever follows it: members wait up to nine seconds before they
/// stand for one.
pub(crate) const ELECTION: Duration = Duration::from_secs(45);

/// Connections between two servers: a pool of three, and that of the system account.
const ROUTES: usize = 4;

/// How much each server may store, if a case does not say otherwise.
const LIMITS: &str = "max_memory_store: 2GB, max_file_store: 2GB";

/// The system account and its user, as part of `accounts`.
pub(crate) const SYS: &str = "$SYS { users: [{ user: sys, password: sys }] }";

/// Servers that know each other's ports. They keep their names, ports and stores when they restart.
pub(crate) struct Cluster {
    cx: Cx,
    configs: Vec<String>,
    servers: Vec<Option<Server>>,
}

/// A cluster that is ready for requests.
pub(crate) async fn cluster(cx: &Cx, size: usize) -> Cluster {
    cluster_with(cx, size, LIMITS, "").await
}

/// As [`cluster`], with these options of JetStream, and more in each configuration. `{name}` in them is
/// the name of the server. Who adds `accounts` has [`SYS`] among them.
pub(crate) async fn cluster_with(cx: &Cx, size: usize, options: &str, more: &str) -> Cluster {
    let mut cluster = Cluster::planned(cx, size, options, more);
    cluster.start_all().await;
    cluster.ready().await;
    cluster
}

impl Cluster {
    /// Servers yet to be started.
    pub(crate) fn planned(cx: &Cx, size: usize, options: &str, more: &str) -> Self {
        let ports: Vec<u16> = (0..2 * size).map(|_| free_port()).collect();
        let routes: Vec<String> =
            ports[..size].iter().map(|port| format!("'nats-route://127.0.0.1:{port}'")).collect();
        let accounts = match more.contains("accounts {") {
            true => String::new(),
            false => format!("accounts {{ {SYS} }}"),
        };
        let config = |at: usize| {
            let text = format!(
                "server_name: {{name}}\nlisten: '127.0.0.1:{}'\n\
                 jetstream {{ store_dir: '{{dir}}/{{name}}', {options} }}\n\
                 cluster {{ name: C, listen: '127.0.0.1:{}', routes: [{}] }}\n\
                 {accounts}\n{more}\n",
                ports[size + at],
                ports[at],
                routes.join(", ")
            );
            text.replace("{name}", &name(at))
        };
        let configs = (0..size).map(config).collect();
        Self { cx: cx.clone(), configs, servers: (0..size).map(|_| None).collect() }
    }

    /// Servers of any topology, yet to be started. Each must have the [`name`] of its position.
    pub(crate) fn of_configs(cx: &Cx, configs: Vec<String>) -> Self {
        Self { cx: cx.clone(), servers: configs.iter().map(|_| None).collect(), configs }
    }

    /// Adds a server that the others do not know yet, and starts it.
    pub(crate) async fn grow(&mut self) -> usize {
        let at = self.servers.len();
        let (old, new) = (name(0), name(at));
        let ports = [free_port(), free_port()];
        let mut text = self.configs[0].replace(&old, &new);
        let first = self.configs[0].clone();
        for (key, port) in ["listen: '127.0.0.1:", "name: C, listen: '127.0.0.1:"].iter().zip(ports)
        {
            let rest = first.split_once(key).expect("a port in the configuration").1;
            let taken = rest.split_once('\'').expect("a port ends").0;
            text = text.replace(&format!("{key}{taken}'"), &format!("{key}{port}'"));
        }
        self.configs.push(text);
        self.servers.push(None);
        self.start(at).await;
        at
    }

    /// The running server number `at`.
    pub(crate) fn server(&self, at: usize) -> &Server {
        self.servers[at].as_ref().expect("the server runs")
    }

    /// The numbers of the running servers.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.servers.len()).filter(|&at| self.servers[at].is_some()).collect()
    }

    /// The running servers but this one.
    pub(crate) fn others(&self, than: usize) -> Vec<usize> {
        self.running().into_iter().filter(|&at| at != than).collect()
    }

    // --- their life

    /// Starts a server on its own ports and store.
    pub(crate) async fn start(&mut self, at: usize) {
        self.servers[at] = Some(started(self.cx.clone(), self.configs[at].clone()).await);
    }

    /// Starts all servers that do not run.
    pub(crate) async fn start_all(&mut self) {
        let starting = self.servers.iter().zip(&self.configs).map(|(server, config)| {
            let (idle, cx, config) = (server.is_none(), self.cx.clone(), config.clone());
            async move { if idle { Some(started(cx, config).await) } else { None } }
        });
        let started = join_all(starting).await;
        for (server, fresh) in self.servers.iter_mut().zip(started) {
            if fresh.is_some() {
                *server = fresh;
            }
        }
    }

    /// Stops a server as an operator does.
    pub(crate) async fn stop(&mut self, at: usize) {
        let mut server = self.servers[at].take().expect("the server runs");
        server.stop().await;
    }

    /// Ends a server without a warning.
    pub(crate) fn kill(&mut self, at: usize) {
        drop(self.servers[at].take().expect("the server runs"));
    }

    /// Stops all servers.
    pub(crate) async fn stop_all(&mut self) {
        join_all(self.servers.iter_mut().flatten().map(Server::stop)).await;
        self.servers.iter_mut().for_each(|server| *server = None);
    }

    /// The folder that a server stores in.
    pub(crate) fn store(&self, at: usize) -> std::path::PathBuf {
        self.cx.dir().join(name(at)).join("jetstream")
    }

    /// Changes the configuration of a server for its next start, or for [`Cluster::reload`].
    pub(crate) fn configure(&mut self, at: usize, from: &str, to: &str) {
        assert!(self.configs[at].contains(from), "{from:?} is not in the configuration");
        self.configs[at] = self.configs[at].replace(from, to);
    }

    /// Takes JetStream out of a server's configuration.
    pub(crate) fn without_jetstream(&mut self, at: usize) {
        let config = self.configs[at].lines().filter(|line| !line.starts_with("jetstream "));
        self.configs[at] = config.collect::<Vec<_>>().join("\n");
    }

    /// Names each route of a server twice.
    pub(crate) fn repeat_routes(&mut self, at: usize) {
        let (before, rest) = self.configs[at].split_once("routes: [").expect("routes");
        let (routes, after) = rest.split_once(']').expect("their end");
        self.configs[at] = format!("{before}routes: [{routes}, {routes}]{after}");
    }

    /// Lets a server read its configuration again.
    pub(crate) async fn reload(&self, at: usize) {
        self.server(at).reload(&self.configs[at]).await;
    }

    // --- their state

    /// Waits until the running servers have routes to each other, agree on the leader of the cluster, and
    /// the leader sees all of them up to date; returns the leader.
    pub(crate) async fn ready(&self) -> usize {
        eventually(ELECTION, async || {
            for at in self.running() {
                let routez = self.server(at).json("/routez").await;
                let routes = routez["routes"].as_array().cloned().unwrap_or_default();
                let names: BTreeSet<String> =
                    routes.iter().map(|route| route["remote_name"].to_string()).collect();
                // An account's messages are dropped until its route of the pool is there.
                let others = self.running().len() - 1;
                if names.len() < others || routes.len() < ROUTES * others {
                    return false;
                }
            }
            true
        })
        .await;
        let mut leader = 0;
        eventually(ELECTION, async || {
            let Some(found) = self.agreed_leader().await else { return false };
            leader = found;
            let meta = self.meta(found).await;
            let replicas = meta["replicas"].as_array().cloned().unwrap_or_default();
            let sound =
                replicas.iter().filter(|peer| peer["current"] == true && peer["offline"].is_null());
            sound.count() + 1 >= self.running().len()
        })
        .await;
        leader
    }

    /// Waits until all running servers name one of them as the leader of the cluster.
    pub(crate) async fn leader(&self) -> usize {
        let mut leader = 0;
        eventually(ELECTION, async || match self.agreed_leader().await {
            Some(found) => {
                leader = found;
                true
            }
            None => false,
        })
        .await;
        leader
    }

    async fn agreed_leader(&self) -> Option<usize> {
        let running = self.running();
        let mut agreed = None;
        for &at in &running {
            let meta = self.meta(at).await;
            let leader = running.iter().copied().find(|&at| meta["leader"] == name(at))?;
            if agreed.is_some_and(|agreed| agreed != leader) {
                return None;
            }
            agreed = Some(leader);
        }
        agreed
    }

    /// A running server that does not lead the cluster.
    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        self.others(leader)[0]
    }

    /// What a server says of the cluster's own group.
    pub(crate) async fn meta(&self, at: usize) -> Value {
        self.server(at).json("/jsz").await["meta_cluster"].take()
    }

    /// What a server itself has of a stream, its consumers included; null if it has nothing.
    pub(crate) async fn copy(&self, at: usize, stream: &str) -> Value {
        let query = "/jsz?acc=$G&streams=true&consumers=true&config=true";
        let mut jsz = self.server(at).json(query).await;
        let streams = jsz["account_details"][0]["stream_detail"].take();
        let Value::Array(streams) = streams else { return Value::Null };
        streams.into_iter().find(|found| found["name"] == stream).unwrap_or_default()
    }

    /// The running servers that have a copy of a stream.
    pub(crate) async fn holders(&self, stream: &str) -> Vec<usize> {
        let mut holders = Vec::new();
        for at in self.running() {
            if !self.copy(at, stream).await.is_null() {
                holders.push(at);
            }
        }
        holders
    }

    /// Waits until `count` running servers have the stream, all in the same state; returns that.
    pub(crate) async fn same(&self, stream: &str, count: usize) -> Value {
        let mut agreed = Value::Null;
        eventually(ELECTION, async || {
            let mut states = Vec::new();
            for at in self.running() {
                let mut copy = self.copy(at, stream).await;
                if !copy.is_null() {
                    // Each server counts the consumers that it has itself.
                    copy["state"]["consumer_count"].take();
                    states.push(copy["state"].take());
                }
            }
            agreed = states.first().cloned().unwrap_or_default();
            states.len() == count && states.iter().all(|state| *state == agreed)
        })
        .await;
        agreed
    }

    /// Waits until a server says that all is well.
    pub(crate) async fn healthy(&self, at: usize) {
        eventually(ELECTION, async || self.server(at).get("/healthz").await.status == 200).await;
    }

    // --- clients

    /// A client of server number `at`, which goes to the other ones when that is gone.
    pub(crate) async fn js(&self, at: usize) -> Js {
        self.js_as(at, async_nats::ConnectOptions::new()).await
    }

    /// As [`Cluster::js`], in the system account.
    pub(crate) async fn sys(&self, at: usize) -> Js {
        let options =
            async_nats::ConnectOptions::with_user_and_password("sys".into(), "sys".into());
        self.js_as(at, options).await
    }

    /// As [`Cluster::js`], with other options.
    pub(crate) async fn js_as(&self, at: usize, options: async_nats::ConnectOptions) -> Js {
        let mut urls = vec![self.server(at).url()];
        urls.extend(self.others(at).into_iter().map(|at| self.server(at).url()));
        Js::connect(&urls, options).await
    }
}

/// The name of server number `at`.
pub(crate) fn name(at: usize) -> String {
    format!("S-{at}")
}

/// The number of the server of this name.
pub(crate) fn number(name: &Value) -> Option<usize> {
    name.as_str()?.strip_prefix("S-")?.parse().ok()
}

async fn started(cx: Cx, config: String) -> Server {
    let server = cx.server(&config).await;
    // Members call others that have not started yet, and write to those who leave.
    server.allow_errors("Error trying to connect to route");
    server.allow_errors("Error flushing");
    server
}
