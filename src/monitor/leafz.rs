//! `/leafz`: leaf node connections.

use super::Monitor;
use super::json::Time;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::text::go_duration;
use crate::conn::leaf::LeafSnapshot;
use serde::Serialize;

#[derive(Debug, Serialize)]
struct Leafz {
    server_id: String,
    now: Time,
    leafnodes: usize,
    leafs: Vec<Leaf>,
}

/// One connection.
#[derive(Debug, Serialize)]
struct Leaf {
    id: u64,
    name: String,
    is_spoke: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_isolated: bool,
    account: String,
    ip: String,
    port: u16,
    rtt: String,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    subscriptions: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    compression: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<Proxy>,
}

#[derive(Debug, Serialize)]
struct Proxy {
    key: String,
}

impl Leaf {
    fn new(s: LeafSnapshot) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            id: s.id,
            name: s.name,
            is_spoke: s.is_spoke,
            is_isolated: s.is_isolated,
            account: s.account,
            ip: s.activity.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            port: s.activity.peer.map_or(0, |peer| peer.port()),
            rtt: go_duration(s.activity.rtt),
            in_msgs: s.activity.in_msgs,
            out_msgs: s.activity.out_msgs,
            in_bytes: s.activity.in_bytes,
            out_bytes: s.activity.out_bytes,
            subscriptions: s.num_subs,
            subscriptions_list: s.subs.iter().map(|sub| text(sub.subject())).collect(),
            compression: s.compression.as_str(),
            proxy: s.proxy_key.map(|key| Proxy { key }),
        }
    }
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/leafz");
    let subs = query.bool("subs")?;
    let account = query.text("acc");
    let leafs = monitor.ctx.leafs.iter().flat_map(|leafs| leafs.all());
    let shown = |leaf: &LeafSnapshot| account.is_empty() || leaf.account == account;
    let leafs: Vec<_> =
        leafs.filter_map(|leaf| leaf.snapshot(subs)).filter(shown).map(Leaf::new).collect();
    monitor.reply(&Leafz {
        server_id: monitor.server_id(),
        now: monitor.now(),
        leafnodes: leafs.len(),
        leafs,
    })
}
