//! `/gatewayz`: connections to other clusters.

use super::Monitor;
use super::connz::{SubDetail, rounded};
use super::json::{Time, uptime};
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::json::is_zero;
use crate::base::sorted::SortedMap;
use crate::base::text::go_duration;
use crate::conn::gateway::{AccountInterest, Gateway, GatewaySnapshot, NO_INTEREST_MAX};
use serde::Serialize;
use std::sync::Arc;

#[derive(Debug, Serialize)]
struct Gatewayz {
    server_id: String,
    now: Time,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    host: String,
    #[serde(skip_serializing_if = "is_zero")]
    port: i64,
    outbound_gateways: Option<SortedMap<String, Remote>>,
    inbound_gateways: SortedMap<String, Vec<Remote>>,
}

/// A connection to or from another cluster.
#[derive(Debug, Serialize)]
struct Remote {
    configured: bool,
    connection: Connection,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accounts: Vec<Account>,
}

#[derive(Debug, Serialize)]
struct Connection {
    cid: u64,
    kind: &'static str,
    ip: String,
    port: u16,
    start: Time,
    last_activity: Time,
    #[serde(skip_serializing_if = "String::is_empty")]
    rtt: String,
    uptime: String,
    idle: String,
    pending_bytes: usize,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    subscriptions: usize,
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_cipher_suite: String,
}

/// The remote side's interest in one account.
#[derive(Debug, Serialize)]
struct Account {
    name: String,
    interest_mode: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    no_interest_count: usize,
    interest_only_threshold: usize,
    #[serde(skip_serializing_if = "is_zero")]
    num_subs: usize,
    #[serde(skip_serializing_if = "is_zero")]
    num_queue_subs: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list_detail: Vec<SubDetail>,
}

/// The request's filters and detail options.
struct Shown<'a> {
    cluster: &'a str,
    accounts: bool,
    account: &'a str,
    subs: bool,
    detail: bool,
}

impl Shown<'_> {
    fn remote(&self, gateway: &Arc<Gateway>) -> Option<(String, Remote)> {
        let s = gateway.snapshot(self.accounts && (self.subs || self.detail))?;
        if !self.cluster.is_empty() && s.cluster != self.cluster {
            return None;
        }
        let concerned = |name: &String| self.account.is_empty() || name == self.account;
        let accounts = s.accounts.iter().filter(|(name, _)| self.accounts && concerned(name));
        let remote = Remote {
            configured: s.is_configured,
            accounts: accounts.map(|(name, of)| self.account(name, of, s.gid)).collect(),
            connection: Connection::new(&s),
        };
        Some((s.cluster, remote))
    }

    fn account(&self, name: &str, of: &AccountInterest, gid: u64) -> Account {
        let subs = &of.subs;
        let subject =
            |sub: &crate::broker::Subscription| String::from_utf8_lossy(sub.subject()).into_owned();
        Account {
            name: name.to_owned(),
            interest_mode: of.mode.as_str(),
            no_interest_count: of.refused,
            interest_only_threshold: NO_INTEREST_MAX,
            num_subs: of.num_subs,
            num_queue_subs: of.num_groups,
            subscriptions_list: match self.subs {
                true => subs.iter().map(|sub| subject(sub)).collect(),
                false => Vec::new(),
            },
            subscriptions_list_detail: match self.detail {
                true => subs.iter().map(|sub| SubDetail::new(sub, gid)).collect(),
                false => Vec::new(),
            },
        }
    }
}

impl Connection {
    fn new(s: &GatewaySnapshot) -> Self {
        let nanos = |duration: std::time::Duration| i64::try_from(duration.as_nanos()).unwrap_or(0);
        let tls = s.tls.clone().unwrap_or_default();
        Self {
            cid: s.gid,
            kind: "Gateway",
            ip: s.activity.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            port: s.activity.peer.map_or(0, |peer| peer.port()),
            start: Time(s.activity.start_ns),
            last_activity: Time(s.activity.last_activity_ns),
            rtt: if s.activity.rtt.is_zero() {
                String::new()
            } else {
                go_duration(rounded(s.activity.rtt))
            },
            uptime: uptime(nanos(s.activity.uptime)),
            idle: uptime(nanos(s.activity.idle)),
            pending_bytes: s.activity.pending,
            in_msgs: s.activity.in_msgs,
            out_msgs: s.activity.out_msgs,
            in_bytes: s.activity.in_bytes,
            out_bytes: s.activity.out_bytes,
            subscriptions: s.accounts.values().map(|account| account.num_subs).sum(),
            name: s.remote.server_id.clone(),
            tls_version: tls.version,
            tls_cipher_suite: tls.cipher_suite,
        }
    }
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/gatewayz");
    let (subs, detail) = query.subs()?;
    let account = query.text("acc_name");
    let accounts = query.bool("accs")? || !account.is_empty();
    let shown = Shown { cluster: query.text("gw_name"), accounts, account, subs, detail };
    let gateways = monitor.ctx.gateways.as_ref();
    let info = gateways.map(|gateways| gateways.info()).unwrap_or_default();
    let outbound = gateways.map(|gateways| gateways.outbound()).unwrap_or_default();
    let outbound: SortedMap<_, _> = outbound.iter().filter_map(|one| shown.remote(one)).collect();
    let mut inbound: SortedMap<_, Vec<Remote>> = SortedMap::new();
    for gateway in gateways.map(|gateways| gateways.inbound()).unwrap_or_default() {
        if let Some((name, remote)) = shown.remote(&gateway) {
            inbound.entry(name).or_default().push(remote);
        }
    }
    monitor.reply(&Gatewayz {
        server_id: monitor.server_id(),
        now: monitor.now(),
        name: info.gateway,
        host: info.host,
        port: info.port,
        // As upstream, filtering by an unconnected cluster gives `null`, not an empty map.
        outbound_gateways: Some(outbound).filter(|all| !all.is_empty() || shown.cluster.is_empty()),
        inbound_gateways: inbound,
    })
}
