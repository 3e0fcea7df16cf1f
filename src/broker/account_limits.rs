//! Account limits. Connection limits count the connections of all servers together.

use super::Account;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::model::Rate;
use std::sync::atomic::{AtomicU64, Ordering};

/// Limits of an account; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountLimits {
    /// Clients connected at the same time.
    pub connections: Option<u64>,
    /// Leaf connections at the same time.
    pub leafs: Option<u64>,
    /// Subscriptions of each client.
    pub subscriptions: Option<usize>,
    /// Payload of a message, bytes.
    pub payload: Option<usize>,
    /// What its connections to this server may publish together.
    pub publish_rate: Option<Rate>,
    /// Bytes in all of its streams. JetStream enforces it; others bound what they derive from streams.
    pub storage: Option<u64>,
}

impl Account {
    pub fn limits(&self) -> AccountLimits {
        **self.limits.load()
    }

    /// Sets its limits. Clients that are connected apply them when they next authenticate, which
    /// each reload makes them do.
    pub fn set_limits(&self, limits: AccountLimits) {
        self.limits.store(limits.into());
    }

    /// Counts a new client; returns false if the account is at its limit.
    pub fn admit_client(&self) -> bool {
        admit(&self.stats.clients, self.most_clients(), self.elsewhere.total().clients)
    }

    /// Counts a new leaf node; returns false if the account is at its limit.
    pub fn admit_leaf(&self) -> bool {
        admit(&self.stats.leaf_connections, self.limits().leafs, self.elsewhere.total().leafs)
    }

    /// Whether it has clients or leaf nodes on this server.
    pub fn is_connected(&self) -> bool {
        let stats = &self.stats;
        [&stats.clients, &stats.leaf_connections]
            .iter()
            .any(|count| count.load(Ordering::Relaxed) > 0)
    }

    /// Number of clients above the limit, counting all servers.
    pub fn surplus_clients(&self) -> u64 {
        let all = self.stats.clients.load(Ordering::Relaxed) + self.elsewhere.total().clients;
        self.most_clients().map_or(0, |max| all.saturating_sub(max))
    }

    /// The limit of clients. Those that have hung up take no place.
    fn most_clients(&self) -> Option<u64> {
        let lingering = self.stats.lingering.load(Ordering::Relaxed);
        self.limits().connections.map(|max| max.saturating_add(lingering))
    }

    /// [`Account::surplus_clients`] for leaf nodes.
    pub fn surplus_leafs(&self) -> u64 {
        let all =
            self.stats.leaf_connections.load(Ordering::Relaxed) + self.elsewhere.total().leafs;
        self.limits().leafs.map_or(0, |max| all.saturating_sub(max))
    }
}

fn admit(connections: &AtomicU64, max: Option<u64>, elsewhere: u64) -> bool {
    let max = max.unwrap_or(u64::MAX);
    let one_more = |here: u64| (here.saturating_add(elsewhere) < max).then_some(here + 1);
    connections.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok()
}

/// Connections of one account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    pub clients: u64,
    pub leafs: u64,
}

/// An account's connection counts on other servers.
#[derive(Debug)]
pub struct Elsewhere {
    clients: AtomicU64,
    leafs: AtomicU64,
    servers: Mutex<SortedMap<String, Connections>>,
}

impl Default for Elsewhere {
    fn default() -> Self {
        let servers = Mutex::new(Rank::Leaf, SortedMap::new());
        Self { clients: AtomicU64::new(0), leafs: AtomicU64::new(0), servers }
    }
}

impl Elsewhere {
    /// The sum over all other servers.
    pub fn total(&self) -> Connections {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Connections { clients: load(&self.clients), leafs: load(&self.leafs) }
    }

    /// Number of other servers on which the account has connections.
    pub fn servers(&self) -> usize {
        self.servers.lock().len()
    }

    /// Records one server's counts; zero counts remove the server.
    pub fn set(&self, server: &str, connections: Connections) {
        let mut servers = self.servers.lock();
        match connections == Connections::default() {
            true => servers.remove(server),
            false => servers.insert(server.to_owned(), connections),
        };
        let sum = |of: fn(&Connections) -> u64| servers.values().map(of).sum();
        self.clients.store(sum(|one| one.clients), Ordering::Relaxed);
        self.leafs.store(sum(|one| one.leafs), Ordering::Relaxed);
    }
}
