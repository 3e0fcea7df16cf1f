//! A cluster whose servers may be of different releases, as processes or in containers.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, SYS, name};
use crate::cases::server::jetstream_cluster::js::Js;
use crate::kit::{Lan, LanHost, Server, Target, eventually, free_port};
use async_nats::ConnectOptions;
use rustix::process::Signal;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

/// One client of each running server.
pub(super) type Clients = Rc<RefCell<BTreeMap<usize, Js>>>;

enum Node {
    Process(Server),
    Container(Box<LanHost>),
}

/// The servers keep their names, addresses and stores when they restart.
pub(super) struct Fleet {
    /// What each server runs from its next start on.
    pub(super) targets: Vec<Target>,
    pub(super) clients: Clients,
    cx: Cx,
    nodes: BTreeMap<usize, Node>,
    /// Where each listens for routes.
    routes: Vec<String>,
    lan: Option<Lan>,
}

/// The server under test for an empty string, else that release of upstream.
pub(super) fn releases(cx: &Cx, versions: &[&str]) -> Vec<Target> {
    let target = |version: &&str| match *version {
        "" => cx.target().clone(),
        version => Target::upstream_release(version),
    };
    versions.iter().map(target).collect()
}

impl Fleet {
    pub(super) async fn of_processes(cx: &Cx, versions: &[&str]) -> Self {
        let routes = versions.iter().map(|_| format!("127.0.0.1:{}", free_port())).collect();
        Self::started(cx, versions, routes, None).await
    }

    pub(super) async fn of_containers(cx: &Cx, versions: &[&str]) -> Self {
        let lan = Lan::new(cx).await;
        let routes = (0..versions.len()).map(|at| format!("{}:6222", lan.ip(at))).collect();
        Self::started(cx, versions, routes, Some(lan)).await
    }

    async fn started(cx: &Cx, versions: &[&str], routes: Vec<String>, lan: Option<Lan>) -> Self {
        let (targets, clients) = (releases(cx, versions), Clients::default());
        let mut fleet =
            Self { targets, clients, cx: cx.clone(), nodes: BTreeMap::new(), routes, lan };
        for at in 0..versions.len() {
            fleet.start(at).await;
        }
        eventually(ELECTION, async || fleet.jsz(0).await["meta_cluster"]["leader"].is_string())
            .await;
        fleet
    }

    pub(super) fn size(&self) -> usize {
        self.targets.len()
    }

    pub(super) fn store(&self, at: usize) -> PathBuf {
        self.cx.dir().join(name(at))
    }

    /// The client of a running server.
    pub(super) fn js(&self, at: usize) -> Js {
        self.clients.borrow()[&at].clone()
    }

    pub(super) async fn start(&mut self, at: usize) {
        let (name, own, target) = (name(at), &self.routes[at], &self.targets[at]);
        let listen = if self.lan.is_some() { "0.0.0.0:6222" } else { own };
        let routes: Vec<_> = self.routes.iter().map(|route| format!("nats://{route}")).collect();
        let config = format!(
            "server_name: {name}\naccounts {{ {SYS} }}\n\
             jetstream {{ store_dir: '{{dir}}/{name}', max_memory_store: 1GB, max_file_store: 2GB }}\n\
             cluster {{ name: C, listen: '{listen}', advertise: '{own}', routes: {routes:?} }}"
        );
        // Routes fail and files are damaged here. Upstream's servers log more errors that they get over.
        let errors: &[&str] = if target.is_rust() {
            &["route", "Route", "Error flushing", "o.dat"]
        } else {
            &["[ERR]"]
        };
        let (addr, node) = match &self.lan {
            Some(lan) => {
                let host = lan.start_host(at, target, &config).await;
                errors.iter().for_each(|error| host.allow_errors(error));
                (host.addr().await, Node::Container(Box::new(host)))
            }
            None => {
                let server = self.cx.launch().config(&config).start_as(target).await;
                errors.iter().for_each(|error| server.allow_errors(error));
                (server.addr(), Node::Process(server))
            }
        };
        self.nodes.insert(at, node);
        let options = ConnectOptions::new().ignore_discovered_servers().max_reconnects(1);
        let js = Js::connect(&[addr.to_string()], options).await;
        self.clients.borrow_mut().insert(at, js);
    }

    /// Stops a server as an operator does.
    pub(super) async fn stop(&mut self, at: usize) {
        match self.remove(at) {
            Node::Process(mut server) => _ = server.stop().await,
            Node::Container(host) => _ = host.stop().await,
        }
    }

    pub(super) async fn kill(&mut self, at: usize) {
        if let Node::Container(host) = self.remove(at) {
            host.signal("KILL").await;
            host.ended().await;
        }
    }

    fn remove(&mut self, at: usize) -> Node {
        self.clients.borrow_mut().remove(&at);
        self.nodes.remove(&at).expect("the server runs")
    }

    pub(super) async fn set_paused(&self, at: usize, paused: bool) {
        match &self.nodes[&at] {
            Node::Process(server) => {
                server.signal(if paused { Signal::STOP } else { Signal::CONT })
            }
            Node::Container(host) => host.signal(if paused { "STOP" } else { "CONT" }).await,
        }
    }

    /// Its clients still reach a partitioned server.
    pub(super) async fn set_partitioned(&self, at: usize, partitioned: bool) {
        let (Some(lan), Node::Container(host)) = (&self.lan, &self.nodes[&at]) else {
            panic!("only containers can be partitioned");
        };
        if partitioned { lan.partition(host).await } else { lan.heal(host).await }
    }

    /// Steps the wall clock of one of our servers, and checks that it reports that time.
    pub(super) async fn step_clock(&self, at: usize, offset_s: i64) {
        let (Some(lan), Node::Container(host)) = (&self.lan, &self.nodes[&at]) else {
            panic!("only containers have clocks of their own");
        };
        lan.set_clock_offset(at, offset_s);
        eventually(ELECTION, async || {
            let own: jiff::Timestamp = host.varz().await["now"].as_str().unwrap().parse().unwrap();
            own.as_second() - jiff::Timestamp::now().as_second() == offset_s
        })
        .await;
    }

    async fn jsz(&self, at: usize) -> Value {
        let path = "/jsz?acc=$G&streams=true&consumers=true";
        match &self.nodes[&at] {
            Node::Process(server) => server.json(path).await,
            Node::Container(host) => host.json(path).await,
        }
    }

    /// A new client of a running server, in the system account.
    pub(super) async fn system_client(&self, at: usize) -> Js {
        let addr = match &self.nodes[&at] {
            Node::Process(server) => server.addr(),
            Node::Container(host) => host.addr().await,
        };
        let options = ConnectOptions::with_user_and_password("sys".into(), "sys".into());
        Js::connect(&[addr.to_string()], options).await
    }

    /// The name of the meta leader, if this server knows one.
    pub(super) async fn meta_leader_seen_by(&self, at: usize) -> Value {
        self.jsz(at).await["meta_cluster"]["leader"].take()
    }

    /// What a server says of its own replica of a stream.
    pub(super) async fn replica(&self, at: usize, stream: &str) -> Value {
        let jsz = self.jsz(at).await;
        let mut streams =
            jsz["account_details"][0]["stream_detail"].as_array().into_iter().flatten();
        streams.find(|found| found["name"] == stream).cloned().unwrap_or_default()
    }
}
