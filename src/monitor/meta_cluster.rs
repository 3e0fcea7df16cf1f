//! The JetStream meta group, as shown in `/jsz`, `/varz` and `STATSZ`.

use crate::base::json::is_zero;
use crate::base::sorted::Sort as _;
use crate::jetstream::JetStream;
use crate::jetstream::common::subjects::META;
use crate::jetstream::events::PeerInfo;
use crate::model::Time;
use serde::Serialize;

/// The meta group's status.
#[derive(Debug, Serialize)]
pub struct MetaCluster {
    #[serde(skip_serializing_if = "is_zero")]
    name: String,
    #[serde(skip_serializing_if = "is_zero")]
    leader: String,
    #[serde(skip_serializing_if = "is_zero")]
    peer: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replicas: Vec<PeerInfo>,
    cluster_size: usize,
    quorum_needed: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rescue: bool,
    pending: usize,
    pending_requests: usize,
    pending_infos: usize,
    snapshot: Snapshot,
}

#[derive(Debug, Default, Serialize)]
struct Snapshot {
    pending_entries: u64,
    pending_size: u64,
    last_time: Time,
    #[serde(skip_serializing_if = "is_zero")]
    last_duration: u64,
}

impl MetaCluster {
    /// The group for `STATSZ`. As upstream, only the leader lists the members, so that a large
    /// cluster does not send each list to each server; the others give the group's name.
    pub fn for_statsz(jetstream: &JetStream) -> Option<Self> {
        let whole = Self::of(jetstream)?;
        if jetstream.cluster()?.node.is_meta_leader() {
            return Some(whole);
        }
        Some(Self { name: META.to_owned(), replicas: Vec::new(), ..whole })
    }

    /// The group, if JetStream is in a cluster.
    pub fn of(jetstream: &JetStream) -> Option<Self> {
        let cluster = jetstream.cluster()?;
        let status = cluster.node.meta_group()?.status();
        // As upstream, a server lists itself only while there is no leader.
        let listed = status
            .peers
            .iter()
            .filter(|peer| peer.id != cluster.node.id || status.leader.is_none());
        let mut replicas: Vec<PeerInfo> =
            listed.map(|peer| cluster.node.peer_info(peer.id, &status)).collect();
        replicas.order_by(|a, b| a.name.cmp(&b.name));
        let waiting = jetstream.accounts().into_iter().map(|account| account.requests.waiting());
        let (requests, infos) = waiting.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
        Some(Self {
            name: jetstream.context().cluster_name(),
            leader: cluster.node.leader_name(&status),
            peer: status.leader.map(|peer| peer.to_string()).unwrap_or_default(),
            replicas,
            cluster_size: status.size,
            quorum_needed: status.quorum,
            rescue: status.is_rescued,
            pending: requests + infos,
            pending_requests: requests,
            pending_infos: infos,
            snapshot: Snapshot {
                pending_entries: status.log.messages,
                pending_size: status.log.bytes,
                last_time: status.snapshot_at.map(Time::from_unix_ns).unwrap_or_default(),
                last_duration: u64::try_from(status.snapshot_took.as_nanos()).unwrap_or(u64::MAX),
            },
        })
    }
}
