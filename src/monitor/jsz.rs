//! `/jsz`: JetStream, its accounts, streams and consumers.

use super::Monitor;
use super::jetstream::{Config, Limits, Stats};
use super::json::Time;
use super::meta_cluster::MetaCluster;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::json::is_zero;
use crate::jetstream::common::refusals::Refused;
use crate::jetstream::consumer::{Consumer, ConsumerInfo, StreamExt};
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::stream::sourcing::SourceInfo;
use crate::jetstream::stream::{BackupStatus, Stream, StreamExtInfo, StreamInfo};
use crate::jetstream::{JetStream, JsAccount};
use crate::model::{StreamConfig, StreamState, Time as Created};
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Default number of accounts per page.
const PAGE: i64 = 1024;

#[derive(Debug, Default, Serialize)]
struct Jsz {
    #[serde(flatten)]
    stats: Stats,
    server_id: String,
    now: Time,
    #[serde(skip_serializing_if = "is_zero")]
    disabled: bool,
    config: Config,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Limits>,
    streams: usize,
    #[serde(skip_serializing_if = "is_zero")]
    streams_leader: usize,
    consumers: usize,
    #[serde(skip_serializing_if = "is_zero")]
    consumers_leader: usize,
    messages: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta_cluster: Option<MetaCluster>,
    /// Only in a cluster, and on request: upstream has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_balancing: Option<Balancing>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    account_details: Vec<AccountDetail>,
    total: usize,
}

#[derive(Debug, Serialize)]
struct Balancing {
    /// Why it is off, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    off: Option<String>,
    moves: u64,
}

#[derive(Debug, Serialize)]
struct AccountDetail {
    name: String,
    id: String,
    #[serde(flatten)]
    stats: Stats,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stream_detail: Vec<StreamDetail>,
    /// Only for a page of consumers: where the next one begins; empty after the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_consumer: Option<String>,
}

#[derive(Debug, Serialize)]
struct StreamDetail {
    name: String,
    created: Created,
    cluster: ClusterInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<StreamConfig>,
    state: StreamState,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumer_detail: Vec<ConsumerInfo>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    direct_consumer_detail: Vec<ConsumerInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<SourceInfo>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sources: Vec<SourceInfo>,
    #[serde(skip_serializing_if = "is_zero")]
    stream_raft_group: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumer_raft_groups: Vec<ConsumerGroup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ext: Option<StreamExtInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    refused: Vec<Refused>,
}

#[derive(Debug, Serialize)]
struct ConsumerGroup {
    name: String,
    raft_group: String,
}

/// The request's options.
struct Wanted<'a> {
    account: &'a str,
    accounts: bool,
    streams: bool,
    consumers: bool,
    direct_consumers: bool,
    config: bool,
    offset: i64,
    limit: i64,
    leader_only: bool,
    /// Only streams that this server leads.
    stream_leader_only: bool,
    /// Include Raft group names and this server's leader counts.
    raft: bool,
    balancing: bool,
    /// The most consumers of an account to report; 0 for all. Upstream has no such pages.
    consumer_limit: usize,
    /// The stream and the consumer with which a page begins. They need not exist.
    consumer_from: (&'a str, &'a str),
}

impl<'a> Wanted<'a> {
    fn of(query: &'a Query) -> Result<Self, Refusal> {
        let from = query.text("consumer-from");
        let wanted = Self {
            account: query.text("acc"),
            accounts: query.bool("accounts")?,
            streams: query.bool("streams")?,
            consumers: query.bool("consumers")?,
            direct_consumers: query.bool("direct-consumers")?,
            config: query.bool("config")?,
            offset: query.int("offset")?,
            limit: query.int("limit")?,
            leader_only: query.bool("leader-only")?,
            stream_leader_only: query.bool("stream-leader-only")?,
            raft: query.bool("raft")?,
            balancing: query.bool("balancing")?,
            consumer_limit: usize::try_from(query.int("consumer-limit")?).unwrap_or(0),
            consumer_from: from.split_once('.').unwrap_or((from, "")),
        };
        Ok(wanted)
    }

    /// Selects the accounts to report in detail.
    fn select(&self, mut accounts: Vec<Arc<JsAccount>>) -> Vec<Arc<JsAccount>> {
        let name = |account: &Arc<JsAccount>| account.account.name == self.account;
        if let Some(at) = accounts.iter().position(name) {
            return vec![accounts.swap_remove(at)];
        }
        let in_detail = self.streams || self.consumers;
        if !(self.accounts || in_detail && self.account.is_empty()) {
            return Vec::new();
        }
        let limit = if self.limit == 0 { PAGE } else { self.limit };
        // A negative limit disables paging.
        let Ok(limit) = usize::try_from(limit) else { return accounts };
        let offset = usize::try_from(self.offset).unwrap_or(0);
        accounts.into_iter().skip(offset).take(limit).collect()
    }
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/jsz");
    let wanted = Wanted::of(query)?;
    let head = Jsz { server_id: monitor.server_id(), now: monitor.now(), ..Jsz::default() };
    let leads = |jetstream: &JetStream| {
        jetstream.cluster().is_none_or(|cluster| cluster.node.is_meta_leader())
    };
    match monitor.jetstream() {
        Some(jetstream) if wanted.leader_only && !leads(&jetstream) => {
            Err(Refusal("filtered response: not leader".to_owned()))
        }
        Some(jetstream) => monitor.reply(&describe(monitor, &jetstream, &wanted, head)),
        None if wanted.leader_only => Err(Refusal("filtered response: not leader".to_owned())),
        None => monitor.reply(&Jsz { disabled: true, ..head }),
    }
}

/// JetStream of one account (`acc`), for a request to the system account.
pub fn ask(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let wanted = Wanted::of(query)?;
    let name = wanted.account;
    let refuse = |text: String| Err(Refusal(text));
    let Some(jetstream) = monitor.jetstream() else {
        return refuse("jetstream not enabled".to_owned());
    };
    if monitor.ctx.accounts.get(name).is_none() {
        return refuse(format!("account {name:?} not found"));
    }
    match jetstream.account(name) {
        Some(account) => monitor.reply(&detail(monitor, &account, &wanted)),
        None => refuse(format!("account {name:?} not jetstream enabled")),
    }
}

/// Completes `head` with JetStream's statistics and the requested details.
fn describe(monitor: &Monitor, jetstream: &JetStream, wanted: &Wanted<'_>, head: Jsz) -> Jsz {
    let accounts = jetstream.accounts();
    let ctx = jetstream.context();
    let mut jsz = Jsz {
        stats: Stats::of(jetstream),
        config: Config::of(ctx),
        limits: Some(Limits::of(&ctx.options.load().limits)),
        total: accounts.len(),
        meta_cluster: MetaCluster::of(jetstream),
        leader_balancing: jetstream.cluster().filter(|_| wanted.balancing).map(|cluster| {
            Balancing {
                off: cluster.node.why_not_balancing(),
                moves: cluster.node.balance.moves.load(Ordering::Relaxed),
            }
        }),
        ..head
    };
    for stream in accounts.iter().flat_map(|account| account.streams()) {
        let state = stream.recent_state();
        jsz.streams += 1;
        jsz.consumers += stream.num_client_consumers();
        jsz.messages += state.messages;
        jsz.bytes += state.bytes;
        if wanted.raft {
            jsz.streams_leader += usize::from(stream.leads());
            jsz.consumers_leader +=
                stream.client_consumers().iter().filter(|it| it.leads()).count();
        }
    }
    let accounts = wanted.select(accounts);
    jsz.account_details = accounts.iter().map(|account| detail(monitor, account, wanted)).collect();
    jsz
}

fn detail(monitor: &Monitor, account: &JsAccount, wanted: &Wanted<'_>) -> AccountDetail {
    let (name, limits) = (&account.account.name, account.limits.load());
    let streams = account.streams();
    let (reserved_memory, reserved_storage) = limits.reserved();
    let mut stats = Stats { reserved_memory, reserved_storage, ..Stats::default() };
    stats.set_to(account);
    let in_detail = wanted.streams || wanted.consumers;
    let told = |stream: &&Arc<Stream>| in_detail && (!wanted.stream_leader_only || stream.leads());
    let streams = streams.iter().filter(told);
    let whole = |stream: &Arc<Stream>| {
        let consumers = if wanted.consumers { stream.consumers() } else { Vec::new() };
        stream_detail(stream, &consumers, wanted)
    };
    let (stream_detail, next_consumer) = if wanted.consumers && wanted.consumer_limit > 0 {
        let (page, next) = page(streams, wanted);
        (page, Some(next))
    } else {
        (streams.map(whole).collect(), None)
    };
    let (name, id) = (monitor.name_tag(name), name.clone());
    AccountDetail { name, id, stats, stream_detail, next_consumer }
}

/// One page of consumers with their streams, in the order of their names, and where the next page
/// begins. Unlike an offset, a name skips no consumer when others are deleted between two pages.
fn page<'a>(
    streams: impl Iterator<Item = &'a Arc<Stream>>,
    wanted: &Wanted<'_>,
) -> (Vec<StreamDetail>, String) {
    let (from, mut room, mut page) = (wanted.consumer_from, wanted.consumer_limit, Vec::new());
    for stream in streams.filter(|stream| stream.name.as_str() >= from.0) {
        let all = stream.consumers();
        let first = all.partition_point(|one| (stream.name.as_str(), one.name.as_str()) < from);
        let (taken, rest) = all[first..].split_at(room.min(all.len() - first));
        if !taken.is_empty() {
            page.push(stream_detail(stream, taken, wanted));
        }
        if let Some(next) = rest.first() {
            return (page, format!("{}.{}", stream.name, next.name));
        }
        room -= taken.len();
    }
    (page, String::new())
}

fn stream_detail(
    stream: &Stream,
    consumers: &[Arc<Consumer>],
    wanted: &Wanted<'_>,
) -> StreamDetail {
    let StreamInfo {
        config, created, state, mirror, sources, cluster, ext, backup, refused, ..
    } = stream.info_with(stream.recent_state());
    let (mut direct, mut others) = (Vec::new(), Vec::new());
    // A standalone server leads all its streams.
    let leader =
        || ClusterInfo { leader: stream.ctx.identity.name.clone(), ..ClusterInfo::default() };
    let mut groups = Vec::new();
    for consumer in consumers {
        let config = consumer.config();
        if let Some(replica) = consumer.replica().filter(|_| wanted.raft && !config.direct) {
            let raft_group = replica.assignment().group.name.clone();
            groups.push(ConsumerGroup { name: consumer.name.clone(), raft_group });
        }
        let list = if config.direct { &mut direct } else { &mut others };
        let info = consumer.recent_info();
        list.push(ConsumerInfo { config: info.config.filter(|_| wanted.config), ..info });
    }
    if !wanted.direct_consumers {
        direct.clear();
    }
    StreamDetail {
        name: stream.name.clone(),
        created,
        cluster: cluster.unwrap_or_else(leader),
        config: wanted
            .config
            .then(|| StreamConfig { metadata: stream.config().metadata.clone(), ..config }),
        state,
        consumer_detail: others,
        direct_consumer_detail: direct,
        mirror,
        sources,
        stream_raft_group: match stream.replica() {
            Some(replica) if wanted.raft => replica.assignment().group.name.clone(),
            _ => String::new(),
        },
        consumer_raft_groups: groups,
        ext,
        backup,
        refused,
    }
}
