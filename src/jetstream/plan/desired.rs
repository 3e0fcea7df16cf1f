//! The desired state of a group: where a move or a change of size leads.
//!
//! The meta leader records the target beside the group's present peers. The group's leader takes
//! one safe step at a time (`migration`) and reports it. Each accepted report gives the desired
//! state a new id, so that repeated reports and those of a former leader change nothing.

use super::assignment::{RaftGroup, StreamAssignment};
use super::placement::group_name;
use crate::base::Rng;
use crate::base::json::is_zero;
use crate::jetstream::events::unique_id;
use crate::model::{Placement, RetentionPolicy, StreamConfig, Time};
use crate::raft::wire::PeerId;
use serde::{Deserialize, Serialize};

/// The peers that a group is to have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Desired {
    /// When the change began.
    pub created: Time,
    /// Changes with every step.
    pub id: String,
    /// The term of the group's leader that drives the change.
    #[serde(skip_serializing_if = "is_zero")]
    pub term: u64,
    /// The target.
    pub peers: Vec<String>,
    /// The cluster of the target.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// The first leader, if the group had no log before.
    #[serde(skip_serializing_if = "is_zero")]
    pub preferred: String,
    /// `peers` are only candidates; the group's leader picks those that stay.
    #[serde(skip_serializing_if = "is_zero")]
    pub scale_down: bool,
    /// The placement changes, which excludes other moves and scaling.
    #[serde(rename = "move", skip_serializing_if = "is_zero")]
    pub moves: bool,
    /// The group returns to its origin.
    #[serde(skip_serializing_if = "is_zero")]
    pub cancel_move: bool,
    /// Peers that an operator removed. A group without a quorum may evict only these.
    #[serde(skip_serializing_if = "is_zero")]
    pub removed: Vec<String>,
    /// Peers that are known to have the data.
    #[serde(skip_serializing_if = "is_zero")]
    pub members: Vec<String>,
    /// The state that a cancellation restores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// A stream before the first of its pending changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// Its peers.
    #[serde(skip_serializing_if = "is_zero")]
    pub peers: Vec<String>,
    /// Their cluster.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// Its configured replicas.
    pub replicas: i64,
    /// Its configured placement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Stays in force until every consumer is on all peers of the stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionPolicy>,
}

/// What a group's leader reports to the meta leader. Upstream ignores a report with other fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    #[serde(skip_serializing_if = "is_zero")]
    pub id: String,
    pub term: u64,
    /// The candidates that stay.
    #[serde(skip_serializing_if = "is_zero")]
    pub scale_down_peers: Vec<String>,
    /// The peers that the assignment is to name next.
    #[serde(skip_serializing_if = "is_zero")]
    pub meta_peers: Vec<String>,
    /// Peers that have caught up.
    #[serde(skip_serializing_if = "is_zero")]
    pub members: Vec<String>,
    /// The members of the Raft group are those of the assignment.
    #[serde(rename = "match", skip_serializing_if = "is_zero")]
    pub matches: bool,
}

/// The time and randomness of one decision.
pub struct Stamp {
    pub now: Time,
    pub rng: Rng,
}

/// The `peers` that are not among `others`.
pub fn without(peers: &[String], others: &[String]) -> Vec<String> {
    peers.iter().filter(|peer| !others.contains(peer)).cloned().collect()
}

/// The `peers` that are also among `others`.
pub fn among(peers: &[String], others: &[String]) -> Vec<String> {
    peers.iter().filter(|peer| others.contains(peer)).cloned().collect()
}

/// The `peers`, then the `others` that are not among them.
pub(super) fn union(peers: &[String], others: &[String]) -> Vec<String> {
    [peers, &without(others, peers)].concat()
}

/// Whether two lists have the same peers, in any order.
pub fn same(peers: &[String], others: &[String]) -> bool {
    peers.len() == others.len() && peers.iter().all(|peer| others.contains(peer))
}

impl RaftGroup {
    /// The peers that the group has or is heading for, and their cluster.
    pub fn target(&self) -> (&[String], &str) {
        match &self.desired {
            Some(desired) => (&desired.peers, &desired.cluster),
            None => (&self.peers, &self.cluster),
        }
    }

    /// The present peers that are not about to leave.
    pub fn staying(&self) -> Vec<PeerId> {
        let staying = among(&self.peers, self.target().0);
        staying.iter().filter_map(|peer| PeerId::decode(peer.as_bytes())).collect()
    }

    /// All present and future peers.
    pub fn involved(&self) -> Vec<String> {
        union(&self.peers, self.target().0)
    }

    /// Whether the group's leader has yet to pick the peers that stay.
    pub(super) fn is_scaling_down(&self) -> bool {
        self.desired.as_ref().is_some_and(|desired| desired.scale_down)
    }

    /// Sets a new target. A change that is under way keeps its origin.
    pub(super) fn set_target(&mut self, peers: Vec<String>, stamp: &mut Stamp) -> &mut Desired {
        if !self.is_replicated() {
            self.rename(peers.len(), stamp);
        }
        if self.desired.is_none() {
            self.scale_up = false;
        }
        let desired = self.desired.get_or_insert_with(|| Desired {
            created: stamp.now,
            cluster: self.cluster.clone(),
            members: self.peers.clone(),
            ..Desired::default()
        });
        desired.preferred = match &self.peers[..] {
            [alone] => alone.clone(),
            _ => String::new(),
        };
        desired.id = unique_id(&mut stamp.rng);
        desired.removed = without(&desired.removed, &peers);
        (desired.peers, desired.scale_down) = (peers, false);
        desired
    }

    /// A single peer keeps no log. A new name keeps old logs on other servers out of its next
    /// group.
    pub fn rename(&mut self, size: usize, stamp: &mut Stamp) {
        let kind = if self.name.starts_with('C') { 'C' } else { 'S' };
        self.name = group_name(kind, size, self.store, &mut stamp.rng);
    }

    /// The only server that had data when the group began with all its peers, as after a restore.
    pub fn founder(&self) -> Option<PeerId> {
        PeerId::decode(self.preferred.as_bytes())
            .filter(|_| self.scale_up && self.desired.is_none())
    }

    /// Takes peers out of a changing group at once. If none with the data is left, the group begins
    /// without it.
    pub fn remove(&mut self, peers: &[String]) {
        let Some(desired) = &mut self.desired else { return };
        self.peers = without(&self.peers, peers);
        let knew_members = !desired.members.is_empty();
        desired.members = without(&desired.members, peers);
        let is_lost = self.peers.is_empty() || knew_members && desired.members.is_empty();
        desired.removed = without(&union(&desired.removed, peers), &desired.peers);
        for preferred in [&mut self.preferred, &mut desired.preferred] {
            if peers.contains(preferred) {
                preferred.clear();
            }
        }
        if self.peers.is_empty() {
            self.peers.clone_from(&desired.peers);
            self.cluster.clone_from(&desired.cluster);
        }
        if is_lost {
            desired.members.clone_from(&self.peers);
            // The new group counts its terms from the start.
            (desired.term, self.scale_up) = (0, false);
        }
    }

    /// The group after its leader's report, unless that changes nothing. A stream `may_finish` once
    /// its consumers have.
    pub(super) fn reconciled(
        &self,
        report: &Report,
        replicas: usize,
        may_finish: bool,
        stamp: &mut Stamp,
    ) -> Option<Self> {
        let mut group = self.clone();
        let Some(desired) = &mut group.desired else {
            // Servers before 2.15 express a move by appending the target to the peers.
            let surplus = self.peers.len().saturating_sub(replicas);
            let desired = group.set_target(self.peers[surplus..].to_vec(), stamp);
            (desired.term, desired.moves) = (report.term, surplus > 0);
            desired.members.truncate(replicas);
            return (report.id.is_empty() && self.is_replicated()).then_some(group);
        };
        if report.id != desired.id || report.term < desired.term {
            return None;
        }
        desired.id = unique_id(&mut stamp.rng);
        if report.term > desired.term {
            desired.term = report.term;
            return Some(group);
        }
        if desired.scale_down {
            let staying = &report.scale_down_peers;
            let is_valid = !staying.is_empty() && without(staying, &desired.peers).is_empty();
            (desired.peers, desired.scale_down) = (staying.clone(), false);
            return is_valid.then_some(group);
        }
        let peers = if report.meta_peers.is_empty() { &self.peers } else { &report.meta_peers };
        if report.matches && may_finish && same(peers, &desired.peers) {
            return Some(self.arrived(replicas, stamp));
        }
        let members = among(&union(&desired.members, &report.members), peers);
        let has_changed = !same(peers, &self.peers) || !same(&members, &desired.members);
        desired.members = members;
        group.scale_up |= !without(peers, &self.peers).is_empty();
        group.peers.clone_from(peers);
        has_changed.then_some(group)
    }

    /// The group at its target.
    pub fn arrived(&self, replicas: usize, stamp: &mut Stamp) -> Self {
        let (peers, cluster) = self.target();
        let mut group = Self {
            name: self.name.clone(),
            peers: peers.to_vec(),
            store: self.store,
            cluster: cluster.to_owned(),
            excluded: if peers.len() < replicas { self.excluded.clone() } else { Vec::new() },
            ..Self::default()
        };
        if !group.is_replicated() {
            group.rename(1, stamp);
        }
        group
    }
}

impl StreamAssignment {
    /// Whether a server before 2.15 began a move, which has no desired state yet.
    fn is_legacy_move(&self) -> bool {
        self.group.desired.is_none() && self.group.peers.len() > self.replicas()
    }

    /// Whether a move is under way.
    pub fn is_moving(&self) -> bool {
        self.is_legacy_move() || self.group.desired.as_ref().is_some_and(|desired| desired.moves)
    }

    /// The state that a cancellation would restore.
    pub fn origin(&self) -> Option<Origin> {
        match &self.group.desired {
            Some(desired) => desired.origin.clone(),
            None => self.is_legacy_move().then(|| self.as_origin()),
        }
    }

    /// The origin of a change that begins now.
    pub(super) fn as_origin(&self) -> Origin {
        let (peers, cluster) = self.group.target();
        Origin {
            peers: peers.iter().take(self.replicas()).cloned().collect(),
            cluster: cluster.to_owned(),
            replicas: self.config.num_replicas,
            placement: self.config.placement.clone(),
            retention: None,
        }
    }

    /// The peers that the stream's consumers belong on.
    pub fn consumer_hosts(&self) -> &[String] {
        let peers = &self.group.peers;
        match &self.group.desired {
            Some(desired) if desired.scale_down => peers,
            Some(desired) => &desired.peers,
            None => &peers[peers.len().saturating_sub(self.replicas())..],
        }
    }

    /// The configuration that the stream runs with for now.
    pub fn running_config(&self) -> StreamConfig {
        let held_back = self.origin().and_then(|origin| origin.retention);
        let retention = held_back.unwrap_or(self.config.retention);
        StreamConfig { retention, ..StreamConfig::clone(&self.config) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(names: &str) -> Vec<String> {
        names.chars().map(String::from).collect()
    }

    #[test]
    fn only_the_present_leader_advances_the_present_state() {
        let stamp = &mut Stamp { now: Time::default(), rng: Rng::from_seed(1) };
        let mut group = RaftGroup { peers: peers("ab"), ..RaftGroup::default() };
        let desired = group.set_target(peers("bc"), stamp);
        desired.term = 2;
        let id = desired.id.clone();
        let report =
            |term| Report { id: id.clone(), term, meta_peers: peers("abc"), ..Report::default() };

        assert_eq!(group.reconciled(&report(1), 2, true, stamp), None);
        // A new leader's first report only records its term.
        assert_eq!(group.reconciled(&report(3), 2, true, stamp).unwrap().peers, peers("ab"));
        let next = group.reconciled(&report(2), 2, true, stamp).unwrap();
        assert_eq!((&next.peers, next.scale_up), (&peers("abc"), true));
        assert_eq!(next.reconciled(&report(2), 2, true, stamp), None);
    }
}
