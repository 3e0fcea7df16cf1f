//! The `cluster` field of stream and consumer information.

use super::{Group, Node, Status};
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use crate::base::sorted::{Sort as _, SortedSet};
use crate::jetstream::common::requester::Requester;
use crate::jetstream::events::PeerInfo;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::desired::{Desired, Origin};
use crate::jetstream::plan::migration;
use crate::model::Time;
use crate::raft::wire::PeerId;
use serde::Serialize;
use std::time::Duration;

/// A peer that has been silent for this long is not current.
const LOST: Duration = Duration::from_secs(10);

/// The servers of a stream, a consumer or the cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ClusterInfo {
    /// The cluster.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// The group, if there is more than one server.
    #[serde(skip_serializing_if = "is_zero")]
    pub raft_group: String,
    /// Its leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub leader: String,
    /// When the leader was elected; only the leader reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_since: Option<Time>,
    /// Whether the leader before it has handed over; only the leader reports it.
    #[serde(skip_serializing_if = "is_zero")]
    pub handed_over: bool,
    /// Whether Raft traffic uses the system account.
    #[serde(skip_serializing_if = "is_zero")]
    pub system_account: bool,
    /// The account that carries the Raft traffic.
    #[serde(skip_serializing_if = "is_zero")]
    pub traffic_account: String,
    /// The other servers by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<PeerInfo>,
    /// The change that is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired: Option<Box<DesiredInfo>>,
}

/// Where a group is heading, and how far it is.
#[derive(Clone, Debug, Serialize)]
pub struct DesiredInfo {
    created: Time,
    #[serde(skip_serializing_if = "is_zero")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replicas: Vec<DesiredPeer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<Origin>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<migration::Status>,
}

#[derive(Clone, Debug, Serialize)]
struct DesiredPeer {
    name: String,
    #[serde(skip_serializing_if = "is_zero")]
    offline: bool,
    peer: String,
}

/// A stream or one of its mirrors.
#[derive(Clone, Debug, Serialize)]
pub struct Alternate {
    name: String,
    #[serde(skip_serializing_if = "is_zero")]
    domain: String,
    cluster: String,
}

impl Node {
    /// Describes a group's servers. Without a running `group`, the asset is only on this server.
    pub fn info(&self, assigned: &RaftGroup, group: Option<&Group>) -> ClusterInfo {
        let identity = &self.ctx.identity;
        let name = self.ctx.cluster_name();
        let Some(group) = group else {
            return ClusterInfo { name, leader: identity.name.clone(), ..ClusterInfo::default() };
        };
        let status = group.status();
        let mut replicas: Vec<_> = assigned
            .ids()
            .into_iter()
            // Without a leader, list this server among the replicas too.
            .filter(|id| *id != self.id || status.leader.is_none())
            .map(|id| self.peer_info(id, &status))
            .collect();
        replicas.order_by(|a, b| a.name.cmp(&b.name));
        ClusterInfo {
            name,
            raft_group: assigned.name.clone(),
            leader: self.leader_name(&status),
            leader_since: status.leader_since.map(Time::from_unix_ns),
            handed_over: status.is_handed_over,
            system_account: group.traffic_account().is_system,
            traffic_account: group.traffic_account().name.clone(),
            replicas,
            desired: assigned
                .desired
                .as_ref()
                .map(|desired| Box::new(self.desired_info(desired, &assigned.name, &status))),
        }
    }

    fn desired_info(&self, desired: &Desired, group: &str, status: &Status) -> DesiredInfo {
        let describe = |peer: &String| {
            let PeerInfo { name, offline, peer, .. } =
                self.peer_info(PeerId::decode(peer.as_bytes())?, status);
            Some(DesiredPeer { name, offline, peer })
        };
        let public = |origin| Origin { peers: Vec::new(), cluster: String::new(), ..origin };
        DesiredInfo {
            created: desired.created,
            name: desired.cluster.clone(),
            replicas: desired
                .peers
                .iter()
                .filter(|_| !desired.scale_down)
                .filter_map(describe)
                .collect(),
            origin: desired.origin.clone().map(public),
            status: self.migrations.lock().get(group).cloned(),
        }
    }

    /// A stream and its mirrors, the nearest to the client first. Empty if there are no mirrors.
    pub fn alternates(&self, client: &Requester, stream: &str) -> Vec<Alternate> {
        let (table, options) = (self.table(), self.ctx.options.load());
        let configs = table.configs(client.account());
        let names: SortedSet<_> = configs.mirrors_of(stream).chain([stream]).collect();
        let copies =
            names.iter().filter_map(|name| Some(&table.get(client.account(), name)?.stream));
        let mut all: Vec<_> = copies
            .map(|one| Alternate {
                name: one.config.name.clone(),
                domain: options.domain.clone(),
                cluster: one.group.cluster.clone(),
            })
            .collect();
        all.order_by_key(|one| {
            client.clusters().position(|near| near == one.cluster).unwrap_or(usize::MAX)
        });
        if all.len() > 1 { all } else { Vec::new() }
    }

    /// The name of a group's leader, if one is known.
    pub fn leader_name(&self, status: &Status) -> String {
        status.leader.and_then(|leader| self.peers().name(leader)).unwrap_or_default()
    }

    /// All members of a group, including this server.
    pub fn members_of(&self, group: &Group) -> Vec<PeerInfo> {
        let status = group.status();
        status.peers.iter().map(|peer| self.peer_info(peer.id, &status)).collect()
    }

    /// A server of a group.
    pub fn peer_info(&self, id: PeerId, status: &Status) -> PeerInfo {
        let now = self.ctx.hub.env.clock().now();
        let member = status.peers.iter().find(|peer| peer.id == id);
        let heard = member.and_then(|member| member.heard).map(|heard| now.since(heard));
        let peer = self.peers().get(id);
        let is_known = peer.is_some();
        PeerInfo {
            offline: peer.as_ref().is_none_or(|peer| peer.offline),
            name: peer.map_or_else(
                || format!("Server name unknown at this time (peerID: {id})"),
                |peer| peer.name,
            ),
            current: member.is_some_and(|member| member.current)
                && heard.is_none_or(|ago| ago <= LOST),
            active: GoDuration(heard.map_or(0, |ago| ago.as_nanos() as i64)),
            // The peer may be further ahead than this server knows.
            lag: member.filter(|_| is_known).map_or(0, |member| member.lag),
            peer: id.to_string(),
            pending: member.is_none(),
        }
    }
}
