//! A server alone or a cluster behind one interface, for cases that run on both.

use super::jetstream_cluster::cluster::{Cluster, ELECTION};
use super::jetstream_cluster::js as cluster_client;
use super::jetstream_cluster::raft_traffic::{META, member};
use crate::Cx;
use crate::cases::sites::settle_clients;
use crate::kit::{Server, eventually};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Where a case runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// One server.
    Single,
    /// Three servers, and streams with one replica.
    R1,
    /// Three servers, and streams with three replicas.
    R3,
}

enum Deployed {
    Single(Box<Server>),
    Cluster(Box<Cluster>),
}

/// Servers with JetStream and empty stores. Each change returns once all servers know of it.
pub(super) struct Deployment {
    /// A client without credentials.
    pub(super) client: cluster_client::Js,
    pub(super) replicas: u8,
    deployed: Deployed,
}

impl Deployment {
    pub(super) async fn start(cx: &Cx, topology: Topology) -> Self {
        Self::start_with(cx, topology, "", "").await
    }

    /// As [`Deployment::start`], with these options of JetStream, and more in each configuration.
    pub(super) async fn start_with(cx: &Cx, topology: Topology, options: &str, more: &str) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let folder = format!("{{dir}}/{topology:?}-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let (url, deployed) = if topology == Topology::Single {
            let config = format!("jetstream {{ store_dir: '{folder}', {options} }}\n{more}");
            let server = cx.server(&config).await;
            (server.url(), Deployed::Single(Box::new(server)))
        } else {
            let mut cluster = Cluster::planned(cx, 3, options, more);
            (0..3).for_each(|at| cluster.configure(at, "{dir}", &folder));
            Box::pin(cluster.start_all()).await;
            Box::pin(cluster.ready()).await;
            (cluster.server(0).url(), Deployed::Cluster(Box::new(cluster)))
        };
        let client = Box::pin(cluster_client::Js::connect(&[url], Default::default())).await;
        Self { client, replicas: if topology == Topology::R3 { 3 } else { 1 }, deployed }
    }

    pub(super) fn servers(&self) -> Vec<&Server> {
        match &self.deployed {
            Deployed::Single(server) => vec![server],
            Deployed::Cluster(cluster) => (0..3).map(|at| cluster.server(at)).collect(),
        }
    }

    /// The server that clients connect to.
    pub(super) fn server(&self) -> &Server {
        self.servers()[0]
    }

    /// Makes a stream, in files unless `config` says otherwise.
    pub(super) async fn create(&self, name: &str, config: Value) {
        self.client.stream(name, self.replicas, config).await;
        self.settle().await;
    }

    /// Replaces the configuration of a stream; returns the answer.
    pub(super) async fn update(&self, name: &str, config: Value) -> Value {
        let config = cluster_client::stream(name, self.replicas, config);
        let answer = self.client.ask(&format!("STREAM.UPDATE.{name}"), config).await;
        self.settle().await;
        answer
    }

    pub(super) async fn delete(&self, name: &str) {
        self.client.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        self.settle().await;
    }

    /// Makes a stream that stays. Upstream removes an account's folder with its last stream, and may
    /// then fail to make another one.
    pub(super) async fn keep_folders(&self) {
        self.create("KEPT", json!({"num_replicas": self.servers().len()})).await;
    }

    /// Makes a durable consumer with explicit acknowledgements.
    pub(super) async fn consumer(&self, stream: &str, name: &str, config: Value) {
        self.client.consumer(stream, name, config).await;
        self.settle().await;
    }

    /// Waits until all servers have applied the meta log and know each other's subscriptions. The
    /// API's answer may overtake both.
    pub(super) async fn settle(&self) {
        let Deployed::Cluster(cluster) = &self.deployed else { return };
        let index = async |at, field: &str| {
            member(cluster, at, META).await[field].as_u64().expect("an index")
        };
        let mut committed = 0;
        for at in 0..3 {
            committed = committed.max(index(at, "committed").await);
        }
        let mut clients = Vec::new();
        for at in 0..3 {
            eventually(ELECTION, async || index(at, "applied").await >= committed).await;
            clients.push(cluster.server(at).raw_connected().await);
        }
        settle_clients(clients).await;
    }
}
