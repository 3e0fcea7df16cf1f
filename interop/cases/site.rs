//! Starts and configures the servers of a mixed topology.

use crate::Cx;
use crate::cases::traffic::routes_settle;
use crate::kit::tls::Authority;
use crate::kit::{Lan, LanHost, Target};
use futures_util::future::join_all;

/// A exports a stream and a service to B.
const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{stream: 'news.>'}, {service: 'help.>'}] }
    B {
        users: [{user: b, password: b}]
        imports: [
            {stream: {account: A, subject: 'news.>'}, prefix: a}
            {service: {account: A, subject: 'help.>'}}
        ]
    }
}";

/// A pool of three, and the system account's route.
const ROUTES_PER_PEER: usize = 4;

/// How servers talk to each other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Transport {
    pub tls: bool,
    pub compressed: bool,
}

/// Which server a host runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Build {
    UnderTest,
    Release,
}

pub(super) struct Site {
    pub lan: Lan,
    pub transport: Transport,
    under_test: Target,
    release: Target,
    /// A block with a certificate for all hosts.
    tls: String,
}

impl Site {
    pub(super) async fn new(cx: &Cx, version: &str) -> Self {
        let lan = Lan::new(cx).await;
        let authority = Authority::new(cx.dir(), "ca");
        let addresses: Vec<_> = (0..5).map(|number| lan.ip(number).to_string()).collect();
        let own = authority.issue(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        let (cert, key, ca) = (own.cert, own.key, authority.ca());
        Self {
            lan,
            transport: Transport::default(),
            under_test: cx.target().clone(),
            release: Target::upstream_release(version),
            tls: format!(
                "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, timeout: 5 }}"
            ),
        }
    }

    /// For a story that runs once with each release. The release decides the transport, so that the
    /// story meets every transport, too.
    pub(super) async fn for_story(cx: &Cx, version: &str) -> Self {
        let (tls, compressed) = match version {
            "2.11.11" => (true, false),
            "2.12.8" => (false, true),
            "2.14.6" => (false, false),
            _ => (true, true),
        };
        Self { transport: Transport { tls, compressed }, ..Self::new(cx, version).await }
    }

    pub(super) async fn host(&self, number: usize, build: Build, config: &str) -> LanHost {
        let target = match build {
            Build::UnderTest => &self.under_test,
            Build::Release => &self.release,
        };
        let config = format!("server_name: s{number}\n{ACCOUNTS}\n{config}");
        let host = self.lan.start_host(number, target, &config).await;
        // Other servers start later, or end sooner.
        for expected in [
            "Error trying to connect",
            "Error connecting to",
            "Error flushing",
            "read error",
            "handshake error: EOF",
            "TLS route handshake error",
        ] {
            host.allow_errors(expected);
        }
        host
    }

    /// Starts hosts at the same time, numbered from 0.
    pub(super) async fn hosts(&self, all: &[(Build, String)]) -> Vec<LanHost> {
        let all = all.iter().enumerate();
        join_all(all.map(|(number, (build, config))| self.host(number, *build, config))).await
    }

    fn tls(&self) -> &str {
        if self.transport.tls { &self.tls } else { "" }
    }

    pub(super) fn compression(&self) -> &'static str {
        if self.transport.compressed { "s2_fast" } else { "off" }
    }

    /// A `cluster` block with routes to these hosts.
    pub(super) fn cluster(&self, name: &str, seeds: &[usize]) -> String {
        let url = |seed: &usize| format!("nats://{}:6222", self.lan.ip(*seed));
        let routes: Vec<_> = seeds.iter().map(url).collect();
        let (tls, mode) = (self.tls(), self.compression());
        format!(
            "cluster {{ name: {name}, port: 6222, routes: {routes:?}, compression: '{mode}'\n{tls}\n}}\n"
        )
    }

    /// The `gateway` block of a host, which knows one host of another cluster.
    pub(super) fn gateway(&self, own: (&str, usize), other: (&str, usize)) -> String {
        format!(
            "gateway {{ name: {}, port: 7222, advertise: '{}:7222'\n\
             gateways: [{{name: {}, url: 'nats://{}:7222'}}]\n{}\n}}\n",
            own.0,
            self.lan.ip(own.1),
            other.0,
            self.lan.ip(other.1),
            self.tls()
        )
    }

    /// A hub advertises only its address in this network, which is the one that the certificate names.
    pub(super) fn hub(&self, number: usize) -> String {
        format!(
            "leafnodes {{ port: 7422, advertise: '{}:7422', compression: '{}'\n{}\n}}\n",
            self.lan.ip(number),
            self.compression(),
            self.tls()
        )
    }

    /// Shares account A with a hub.
    pub(super) fn leaf_of(&self, hub: usize) -> String {
        let (ip, tls, mode) = (self.lan.ip(hub), self.tls(), self.compression());
        format!(
            "leafnodes {{ remotes: [{{ url: 'nats://a:a@{ip}:7422', account: A, \
             compression: '{mode}'\n{tls}\n}}] }}\n"
        )
    }
}

/// Waits until these hosts, and no others, have all routes to each other.
pub(super) async fn clustered(hosts: &[LanHost]) {
    let counts = vec![ROUTES_PER_PEER * (hosts.len() - 1); hosts.len()];
    routes_settle(&counts, async |at| hosts[at].json("/routez").await).await;
}
