//! `/raftz`: the Raft groups of streams and consumers, and the meta group.

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::json::is_zero;
use crate::base::sorted::SortedMap;
use crate::base::text::go_duration;
use crate::jetstream::group::Group;
use crate::jetstream::meta::Cluster;
use crate::model::{StreamState, Time};
use hyper::StatusCode;
use serde::Serialize;

/// A group as one of its members sees it.
#[derive(Debug, Serialize)]
struct Raftz {
    id: String,
    state: &'static str,
    size: usize,
    quorum_needed: usize,
    #[serde(skip_serializing_if = "is_zero")]
    observer: bool,
    #[serde(skip_serializing_if = "is_zero")]
    overrun: bool,
    #[serde(skip_serializing_if = "is_zero")]
    overrun_count: u64,
    committed: u64,
    applied: u64,
    #[serde(skip_serializing_if = "is_zero")]
    catching_up: bool,
    #[serde(skip_serializing_if = "is_zero")]
    leader: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_since: Option<Time>,
    ever_had_leader: bool,
    term: u64,
    #[serde(skip_serializing_if = "is_zero")]
    voted_for: String,
    pterm: u64,
    pindex: u64,
    system_account: bool,
    traffic_account: String,
    /// This field and the next two are always 0; they exist for tools written against upstream.
    ipq_proposal_len: usize,
    ipq_entry_len: usize,
    ipq_resp_len: usize,
    ipq_apply_len: usize,
    wal: StreamState,
    peers: SortedMap<String, Peer>,
}

#[derive(Debug, Serialize)]
struct Peer {
    name: String,
    known: bool,
    #[serde(skip_serializing_if = "is_zero")]
    last_replicated_index: u64,
    #[serde(skip_serializing_if = "is_zero")]
    last_seen: String,
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let none = |text| match monitor.over_http {
        true => Ok(Reply::text(StatusCode::NOT_FOUND, text)),
        false => monitor.reply(&SortedMap::<String, Raftz>::new()),
    };
    let cluster = monitor.jetstream().and_then(|jetstream| jetstream.cluster());
    let (Some(cluster), Some(system)) = (cluster, monitor.ctx.accounts.system()) else {
        return none("No Raft nodes registered");
    };
    let (account, wanted) = (query.text("acc"), query.text("group"));
    let account = if account.is_empty() { &system.name } else { account };
    let mut groups = SortedMap::new();
    for group in cluster.node.groups.all().iter().filter(|group| group.account == *account) {
        if wanted.is_empty() || wanted == group.name {
            groups.insert(group.name.clone(), describe(&cluster, group));
        }
    }
    let accounts = [(account, groups)].into_iter().filter(|(_, groups)| !groups.is_empty());
    monitor.reply(&accounts.collect::<SortedMap<_, _>>())
}

fn describe(cluster: &Cluster, group: &Group) -> Raftz {
    let status = group.status();
    let state = match (status.is_leader, status.leader) {
        (true, _) => "LEADER",
        (_, None) if status.is_candidate => "CANDIDATE",
        _ => "FOLLOWER",
    };
    let peer = |peer: &crate::raft::core::PeerInfo| {
        let ago = peer.heard.map(|heard| go_duration(status.now.since(heard)));
        let described = Peer {
            name: cluster.node.peers().name(peer.id).unwrap_or_default(),
            known: status.changing != Some(peer.id),
            last_replicated_index: peer.index,
            last_seen: ago.unwrap_or_default(),
        };
        (peer.id.to_string(), described)
    };
    let text = |id: Option<crate::raft::wire::PeerId>| id.map(|id| id.to_string());
    Raftz {
        id: status.id.to_string(),
        state,
        size: status.size,
        quorum_needed: status.quorum,
        observer: status.is_observer,
        overrun: status.is_overrun,
        overrun_count: status.overruns,
        committed: status.commit,
        applied: status.applied,
        catching_up: status.catches_up,
        leader: text(status.leader).unwrap_or_default(),
        leader_since: status.leader_since.map(Time::from_unix_ns),
        ever_had_leader: status.had_leader,
        term: status.term,
        voted_for: text(status.vote).unwrap_or_default(),
        pterm: status.last.0,
        pindex: status.last.1,
        system_account: group.traffic_account().is_system,
        traffic_account: group.traffic_account().name.clone(),
        ipq_proposal_len: 0,
        ipq_entry_len: 0,
        ipq_resp_len: 0,
        ipq_apply_len: group.queued_entries(),
        wal: status.log.clone(),
        peers: status.peers.iter().filter(|one| one.id != status.id).map(peer).collect(),
    }
}
