//! Draws servers and writes their configurations.
//!
//! One or two clusters are joined by gateways. Leaf nodes, alone or as clusters, hang on them or on
//! each other. A site of leaf nodes either has all accounts and imports, as its hub does, or some
//! accounts and no imports.

use super::model::{ACCOUNTS, Import, Kind, offers};
use nats_server::base::Rng;
use std::fmt::Write;
use std::ops::Range;

pub const CLIENT_PORT: usize = 4000;
const ROUTE_PORT: usize = 5000;
const LEAF_PORT: usize = 6000;
const GATEWAY_PORT: usize = 7000;

/// A cluster, or a single server.
#[derive(Clone, Debug)]
pub struct Site {
    pub servers: Range<usize>,
    pub accounts: Vec<&'static str>,
    has_imports: bool,
    /// For each server and account, the server that it is a leaf node of. Empty for a hub.
    hubs: Vec<Vec<usize>>,
    /// Whether its servers are leaf nodes of different clusters.
    is_split: bool,
}

#[derive(Debug)]
pub struct Topology {
    pub sites: Vec<Site>,
    /// The first sites, which are no leaf nodes.
    clusters: usize,
}

pub fn below(rng: &mut Rng, n: usize) -> usize {
    rng.below(n as u64) as usize
}

impl Topology {
    pub fn draw(rng: &mut Rng) -> Self {
        let mut topology = Self { sites: Vec::new(), clusters: 1 + below(rng, 2) };
        for _ in 0..topology.clusters {
            let (servers, accounts) = (topology.next(1 + below(rng, 3)), ACCOUNTS.to_vec());
            let site = Site { servers, accounts, has_imports: true, hubs: vec![], is_split: false };
            topology.sites.push(site);
        }
        for _ in 0..below(rng, 4) {
            let site = topology.draw_leaf_site(rng);
            topology.sites.push(site);
        }
        topology
    }

    pub fn servers(&self) -> usize {
        self.sites.last().map_or(0, |site| site.servers.end)
    }

    fn next(&self, count: usize) -> Range<usize> {
        self.servers()..self.servers() + count
    }

    fn draw_leaf_site(&self, rng: &mut Rng) -> Site {
        let parents: Vec<_> = self.sites.iter().filter(|site| !site.is_split).collect();
        let parent = parents[below(rng, parents.len())];
        let servers = self.next(1 + below(rng, 2));
        let is_split = parent.hubs.is_empty()
            && self.clusters == 2
            && servers.len() == 2
            && below(rng, 2) == 0;
        let has_imports = parent.has_imports && below(rng, 2) == 0;
        let kept = parent.accounts[below(rng, parent.accounts.len())];
        let mut accounts = parent.accounts.clone();
        accounts.retain(|account| has_imports || *account == kept || below(rng, 2) == 0);
        let hubs_of = |n: usize| {
            let hubs = if is_split { &self.sites[n].servers } else { &parent.servers };
            accounts.iter().map(|_| hubs.start + below(rng, hubs.len())).collect()
        };
        let hubs = (0..servers.len()).map(hubs_of).collect();
        Site { servers, accounts, has_imports, hubs, is_split }
    }

    /// The configuration of server `n`.
    pub fn config(&self, n: usize, imports: &[Import]) -> String {
        let index = self.sites.iter().position(|site| site.servers.contains(&n)).expect("a server");
        let site = &self.sites[index];
        let url = |port: usize| format!("\"nats://127.0.0.1:{port}\"");
        let mut config = format!("server_name: n{n}\nport: {}\n", CLIENT_PORT + n);
        let mut add = |text: String| writeln!(config, "{text}").expect("a string takes it");
        add("ping_interval: \"1h\"\nsystem_account: SYS\naccounts { SYS {}".into());
        for account in &site.accounts {
            let links = if site.has_imports { links(account, imports) } else { String::new() };
            add(format!("{account} {{ users: [{{user: {account}, password: p}}]\n{links} }}"));
        }
        add("}".into());
        if site.servers.len() > 1 {
            let routes: Vec<_> = site.servers.clone().map(|n| url(ROUTE_PORT + n)).collect();
            let (port, routes) = (ROUTE_PORT + n, routes.join(", "));
            add(format!("cluster {{ name: S{index}, port: {port}, routes: [{routes}] }}"));
        }
        if site.hubs.is_empty() && self.clusters == 2 {
            let other = url(GATEWAY_PORT + self.sites[1 - index].servers.start);
            let (port, other) =
                (GATEWAY_PORT + n, format!("{{name: S{}, url: {other}}}", 1 - index));
            add(format!("gateway {{ name: S{index}, port: {port}, gateways: [{other}] }}"));
        }
        let hubs = site.hubs.get(n - site.servers.start).into_iter().flatten();
        let remote = |(account, hub): (&&str, &usize)| {
            let url = format!("nats://{account}:p@127.0.0.1:{}", LEAF_PORT + hub);
            format!("{{account: {account}, url: \"{url}\"}}")
        };
        let remotes: Vec<_> = site.accounts.iter().zip(hubs).map(remote).collect();
        add(format!("leafnodes {{ port: {}, remotes: [{}] }}", LEAF_PORT + n, remotes.join(", ")));
        config
    }
}

/// The exports and imports of an account.
fn links(account: &str, imports: &[Import]) -> String {
    let word = |kind| if kind == Kind::Stream { "stream" } else { "service" };
    let exports = offers(account).map(|(kind, there)| format!("{{{}: \"{there}.>\"}}", word(kind)));
    let import = |Import { kind, exporter, there, here, .. }: &Import| {
        let from = format!("{{account: {exporter}, subject: \"{there}.>\"}}");
        format!("{{{}: {from}, to: \"{here}.>\"}}", word(*kind))
    };
    let imports: Vec<_> =
        imports.iter().filter(|one| one.importer == account).map(import).collect();
    format!("exports: [{}]\nimports: [{}]", exports.join(", "), imports.join(", "))
}
