//! Deletes a stream in two steps, if its servers could go on acknowledging while they are cut off from the meta group.
//!
//! The first step marks the assignment, and each server that applies it deletes its copy. The name stays taken until
//! those that have not confirmed this are no quorum. The second step removes the assignment.

use super::assignment::{RaftGroup, StreamAssignment};
use super::desired::among;
use super::planner::Planner;
use super::table::Change;
use crate::jetstream::errors::{self, ApiError};
use crate::raft::wire::PeerId;
use std::sync::Arc;

fn quorum(peers: &[String]) -> usize {
    peers.len() / 2 + 1
}

impl RaftGroup {
    /// The members that its Raft group can have, before, during and after a move or scaling.
    fn memberships(&self) -> impl Iterator<Item = &[String]> {
        let origin = self.desired.as_ref().and_then(|desired| desired.origin.as_ref());
        let all = [&self.peers[..], self.target().0, origin.map_or(&[][..], |it| &it.peers)];
        all.into_iter().filter(|peers| !peers.is_empty())
    }

    /// Those of its peers that are among `servers`, if they can acknowledge without the others.
    fn quorum_among(&self, servers: &[PeerId]) -> Option<Vec<PeerId>> {
        let own = Vec::from_iter(self.ids().into_iter().filter(|id| servers.contains(id)));
        let names = Vec::from_iter(own.iter().map(PeerId::to_string));
        let suffices = |peers: &[String]| among(peers, &names).len() >= quorum(peers);
        self.memberships().any(suffices).then_some(own)
    }
}

impl Planner {
    /// The change that deletes a stream, or begins to.
    ///
    /// # Errors
    /// If servers that could go on with the stream are out of reach.
    pub fn deletion(&self, mut stream: StreamAssignment) -> Result<Change, ApiError> {
        let minority = self.members.len().saturating_sub(1) / 2;
        let can_go_on = stream.group.memberships().any(|peers| quorum(peers) <= minority);
        let is_known_to_all = self.members.iter().all(|id| self.may_confirm_deletions(*id));
        if !can_go_on || stream.restore.is_some() || !is_known_to_all {
            return Ok(Change::StreamGone(Arc::new(stream)));
        }
        if let Some(away) = self.absent_quorum(&stream.group) {
            return Err(self.offline("it cannot be deleted without", &away));
        }
        stream.group.deleting = true;
        Ok(Change::StreamUpdate(Arc::new(stream)))
    }

    /// The servers for which a deletion waits, once these have `confirmed` it; `None` if it can end.
    pub fn awaited_by_deletion(
        &self,
        group: &RaftGroup,
        confirmed: &[PeerId],
    ) -> Option<Vec<PeerId>> {
        let is_open = |id: &PeerId| !confirmed.contains(id) && self.may_confirm_deletions(*id);
        group.quorum_among(&Vec::from_iter(self.members.iter().copied().filter(is_open)))
    }

    /// The peers of a group that are out of reach, if they can acknowledge without the others.
    pub fn absent_quorum(&self, group: &RaftGroup) -> Option<Vec<PeerId>> {
        group.quorum_among(&self.unreachable)
    }

    /// The answer to a request about a stream whose deletion has begun.
    pub fn pending_deletion(&self, group: &RaftGroup) -> ApiError {
        match self.absent_quorum(group) {
            Some(away) => self.offline("its deletion waits for", &away),
            None => errors::stream_offline_reason("it is being deleted, try again"),
        }
    }

    fn offline(&self, problem: &str, away: &[PeerId]) -> ApiError {
        let name = |id: &PeerId| self.peers.name(*id).unwrap_or_else(|| format!("with id {id}"));
        let names = Vec::from_iter(away.iter().map(name)).join(" or ");
        errors::stream_offline_reason(format_args!(
            "{problem} server {names}; start that, or remove it from the cluster"
        ))
    }

    /// Upstream's servers ignore the mark, and leave it out of their snapshots.
    fn may_confirm_deletions(&self, id: PeerId) -> bool {
        Some(id) == self.leader || self.peers.get(id).is_none_or(|peer| peer.confirms_deletions)
    }
}
