//! `/accstatz`: traffic by account. System events report the same statistics.

use super::Monitor;
use super::json::Time;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::broker::account::AccountStats;
use crate::broker::{Account, Kind, hub};
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Serialize)]
struct Accstatz {
    server_id: String,
    now: Time,
    account_statz: Vec<Stat>,
}

/// The connections and the traffic of an account.
#[derive(Debug, Serialize)]
pub struct Stat {
    acc: String,
    name: String,
    conns: u64,
    leafnodes: u64,
    total_conns: u64,
    num_subscriptions: usize,
    sent: Traffic,
    received: Traffic,
    slow_consumers: u64,
}

/// Traffic in one direction, in total and by connection kind.
#[derive(Debug, Serialize)]
struct Traffic {
    #[serde(flatten)]
    all: Counts,
    gateways: Counts,
    routes: Counts,
    leafs: Counts,
}

#[derive(Debug, Default, Serialize)]
struct Counts {
    msgs: u64,
    bytes: u64,
}

impl Traffic {
    /// The traffic of an account; `pick` chooses its direction.
    fn new(
        stats: &AccountStats,
        (msgs, bytes): (&AtomicU64, &AtomicU64),
        pick: impl Fn(&hub::Traffic) -> (&AtomicU64, &AtomicU64),
    ) -> Self {
        let of =
            |kind| stats.of(kind).map(|traffic| Counts::new(pick(traffic))).unwrap_or_default();
        Self {
            all: Counts::new((msgs, bytes)),
            gateways: of(Kind::Gateway),
            routes: of(Kind::Route),
            leafs: of(Kind::Leaf),
        }
    }
}

impl Counts {
    fn new((msgs, bytes): (&AtomicU64, &AtomicU64)) -> Self {
        Self { msgs: msgs.load(Ordering::Relaxed), bytes: bytes.load(Ordering::Relaxed) }
    }
}

impl Stat {
    /// Snapshots the account's counters.
    pub fn of(account: &Account) -> Self {
        let stats = &account.stats;
        let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let (conns, leafnodes) = (load(&stats.clients), load(&stats.leaf_connections));
        Self {
            acc: account.name.clone(),
            name: account.name.clone(),
            conns,
            leafnodes,
            total_conns: conns + leafnodes,
            num_subscriptions: account.sublist.len(),
            sent: Traffic::new(stats, (&stats.out_msgs, &stats.out_bytes), |t| {
                (&t.out_msgs, &t.out_bytes)
            }),
            received: Traffic::new(stats, (&stats.in_msgs, &stats.in_bytes), |t| {
                (&t.in_msgs, &t.in_bytes)
            }),
            slow_consumers: load(&stats.slow_consumers),
        }
    }
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/accstatz");
    let unused = query.bool("unused")?;
    monitor.reply(&accstatz(monitor, &monitor.accounts(""), unused))
}

/// Handles the system account request, optionally filtered by `acc`. Returns `None` (no reply) if
/// the list is empty and `unused` is not set.
pub fn ask(monitor: &Monitor, query: &Query) -> Result<Option<Reply>, Refusal> {
    let unused = query.bool("unused")?;
    let named = query.texts("acc").filter_map(|name| monitor.ctx.accounts.get(name));
    let accounts = match query.text("acc") {
        "" => monitor.accounts(""),
        _ => named.collect(),
    };
    let found = accstatz(monitor, &accounts, unused);
    (unused || !found.account_statz.is_empty()).then(|| monitor.reply(&found)).transpose()
}

fn accstatz(monitor: &Monitor, accounts: &[Arc<Account>], unused: bool) -> Accstatz {
    let stats = accounts
        .iter()
        .map(|account| Stat { name: monitor.name_tag(&account.name), ..Stat::of(account) });
    Accstatz {
        server_id: monitor.server_id(),
        now: monitor.now(),
        account_statz: stats.filter(|stat| unused || stat.total_conns > 0).collect(),
    }
}
