//! Membership changes: one at a time, through the log. A group that has lost its quorum has two
//! ways around that: eviction and a lowered quorum.

use super::{Action, CAMPAIGN_TIMEOUT, Core, LOST_QUORUM, REMOVED_FOR, Role};
use crate::base::Mono;
use crate::raft::wire::{Batch, EntryKind, Extension, PeerId, PeerState};
use std::time::Duration;

/// A lowered quorum ends after this time.
const RESCUE: Duration = Duration::from_secs(5 * 60);
/// A new group assumes at least this size until it knows its members.
const BOOT_SIZE_MIN: u32 = 2;

/// Why the members cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only a leader can do this.
    #[error("not leader")]
    NotLeader,
    /// Another change is not committed yet, or the leader's first entry is not.
    #[error("membership change in progress")]
    InProgress,
    /// The peer is a member already.
    #[error("peer is a member")]
    Member,
    /// The peer is not a member.
    #[error("peer not found")]
    NotFound,
    /// The last member cannot be removed.
    #[error("cannot remove the last peer")]
    Last,
    /// The group's leader controls the membership, not the meta layer.
    #[error("group membership is not managed")]
    NotManaged,
    /// There is a leader, or there was one.
    #[error("leader is known")]
    LeaderKnown,
    /// The other remaining members could form a quorum without this one.
    #[error("remaining peers could still reach quorum")]
    QuorumPossible,
    /// The quorum can only be lowered.
    #[error("rescue quorum must be between 1 and current quorum")]
    BadQuorum,
    /// This server is an observer, or not a member.
    #[error("not a voting member")]
    NotVoting,
    /// This member's log is empty.
    #[error("log is empty")]
    EmptyLog,
}

impl Core {
    /// Adds a member.
    ///
    /// # Errors
    /// If this member does not lead, another change is under way, or the peer is a member.
    pub fn add_peer(&mut self, now: Mono, peer: PeerId) -> Result<(), MembershipError> {
        self.may_change()?;
        if self.members.has(peer) {
            return Err(MembershipError::Member);
        }
        self.append(now, Batch::of(EntryKind::AddPeer, &peer.0));
        Ok(())
    }

    /// Removes a member, which may be this one.
    ///
    /// # Errors
    /// If this member does not lead, another change is under way, or the peer cannot be removed.
    pub fn remove_peer(&mut self, now: Mono, peer: PeerId) -> Result<(), MembershipError> {
        self.may_change()?;
        if !self.members.has(peer) {
            return Err(MembershipError::NotFound);
        }
        if self.members.peers().len() == 1 {
            return Err(MembershipError::Last);
        }
        self.append(now, Batch::of(EntryKind::RemovePeer, &peer.0));
        Ok(())
    }

    /// Allows a change only if none is pending and the leader has committed an entry of its term.
    /// Before that it may not know the committed membership, and two changes from different
    /// memberships could create two majorities.
    fn may_change(&self) -> Result<(), MembershipError> {
        if !self.is_leader() {
            return Err(MembershipError::NotLeader);
        }
        let settled = self.terms.at(self.commit) == Some(self.term);
        if !settled || self.members.changing().is_some() {
            return Err(MembershipError::InProgress);
        }
        Ok(())
    }

    /// Removes members without a log entry, on the meta group's decision, to restore a lost quorum.
    /// Returns the evicted peers.
    ///
    /// # Errors
    /// If the group is not managed, has a leader, or could elect one without this member.
    pub fn evict(&mut self, now: Mono, peers: &[PeerId]) -> Result<Vec<PeerId>, MembershipError> {
        if !self.managed {
            return Err(MembershipError::NotManaged);
        }
        if self.leader.is_some() {
            return Err(MembershipError::LeaderKnown);
        }
        let voters = self.members.voters();
        let stays = |peer: &&PeerId| **peer != self.id && !peers.contains(peer);
        // A vote in doubt is of no use while an evicted peer is missing.
        let others = voters.iter().filter(stays).filter(|it| !self.doubted.contains(it)).count();
        if others > voters.len() / 2 {
            return Err(MembershipError::QuorumPossible);
        }
        let evicted = self.members.evict(self.id, peers);
        evicted.iter().for_each(|peer| self.forget_peer(now, *peer));
        self.actions.push(Action::SavePeers(self.members.committed().clone()));
        Ok(evicted)
    }

    /// Lowers the quorum for five minutes, so that the surviving members can elect a leader and
    /// remove the lost ones. Entries that only the lost members had are gone.
    ///
    /// # Errors
    /// If the group has a leader, or this member cannot become one.
    pub fn rescue(&mut self, now: Mono, quorum: usize) -> Result<(), MembershipError> {
        if quorum == 0 || quorum > self.members.quorum() {
            return Err(MembershipError::BadQuorum);
        }
        if self.leader.is_some() {
            return Err(MembershipError::LeaderKnown);
        }
        if self.observer || !self.members.has(self.id) {
            return Err(MembershipError::NotVoting);
        }
        if self.last().index == 0 {
            return Err(MembershipError::EmptyLog);
        }
        self.members.rescue(quorum, now.after(RESCUE));
        self.reset_election(now, CAMPAIGN_TIMEOUT);
        Ok(())
    }

    /// Whether the quorum is lowered.
    pub fn in_rescue(&self) -> bool {
        self.members.rescued_until().is_some()
    }

    /// Corrects the expected size of a new group.
    ///
    /// # Errors
    /// If the group has ever had a leader.
    pub fn set_boot_size(&mut self, size: u32) -> Result<(), MembershipError> {
        if self.had_leader {
            return Err(MembershipError::LeaderKnown);
        }
        // After a restart, the members that the log names still count.
        let logged = if self.last().index > 0 { self.members.peers().len() } else { 0 };
        self.members.resize(size.max(BOOT_SIZE_MIN).max(logged as u32));
        Ok(())
    }

    /// Names the peers that the meta layer has assigned to the group. A doubtful log may have lost
    /// the entries that added them, so doubtful votes count only if these peers vote, too.
    pub fn set_assigned(&mut self, peers: Vec<PeerId>) {
        self.assigned = peers;
    }

    /// Sets the group's size and replicates the new peer state.
    ///
    /// # Errors
    /// If this member does not lead.
    pub fn set_size(&mut self, now: Mono, size: u32) -> Result<(), MembershipError> {
        if !self.is_leader() {
            return Err(MembershipError::NotLeader);
        }
        self.members.resize(size.max(BOOT_SIZE_MIN));
        self.append_members(now);
        Ok(())
    }

    /// Whether the group extends over domains.
    pub fn extension(&self) -> Extension {
        self.members.committed().extension
    }

    /// Sets whether the group extends over domains.
    pub fn set_extension(&mut self, extension: Extension) {
        self.members.set_extension(extension);
    }

    /// The members, including uncommitted changes.
    pub fn peers(&self) -> &[PeerId] {
        self.members.peers()
    }

    /// The size of the group.
    pub fn size(&self) -> usize {
        self.members.size()
    }

    /// Whether an operator has lowered the quorum.
    pub fn is_rescued(&self) -> bool {
        self.members.rescued_until().is_some()
    }

    /// How many members must agree.
    pub fn quorum(&self) -> usize {
        self.members.quorum()
    }

    /// The peer that an uncommitted entry adds or removes.
    pub fn changing(&self) -> Option<PeerId> {
        self.members.changing()
    }

    /// Everyone who may still vote: the members, and a peer whose removal is not committed.
    pub fn voters(&self) -> Vec<PeerId> {
        self.members.voters()
    }

    /// Whether the group has removed this peer lately.
    pub fn has_removed(&self, now: Mono, peer: PeerId) -> bool {
        self.removed.get(&peer).is_some_and(|at| now.since(*at) < REMOVED_FOR)
    }

    /// Whether a quorum has been heard from recently.
    pub fn has_quorum(&self, now: Mono) -> bool {
        let heard = |peer: &&PeerId| {
            let contact = self.contacts.get(peer).and_then(|contact| contact.heard);
            **peer == self.id || contact.is_some_and(|at| now.since(at) < LOST_QUORUM)
        };
        self.members.peers().iter().filter(heard).count() >= self.members.quorum()
    }

    /// Whether the quorum is lost. A group that has just grown gets a grace period.
    pub(super) fn has_lost_quorum(&self, now: Mono) -> bool {
        let settles = self.grown.is_some_and(|at| now.since(at) < LOST_QUORUM);
        !settles && !self.has_quorum(now)
    }

    /// Records contact with a peer. The leader of an unmanaged group adds an unknown peer.
    pub(super) fn record_contact(&mut self, now: Mono, peer: PeerId) {
        let removed = self.has_removed(now, peer);
        if self.members.has(peer) || (self.managed && !removed) {
            self.contacts.entry(peer).or_default().heard = Some(now);
        } else if !self.managed && !removed {
            // If this is not possible now, the peer's next message tries again.
            let _ = self.add_peer(now, peer);
        }
    }

    /// Updates the peer tracking and saves the membership, after a commit or snapshot changed it.
    pub(super) fn apply_membership(&mut self, now: Mono, before: &PeerState) {
        let committed = self.members.committed().clone();
        for peer in &committed.peers {
            self.removed.remove(peer);
        }
        for peer in before.peers.iter().filter(|peer| !committed.peers.contains(peer)) {
            self.forget_peer(now, *peer);
        }
        self.actions.push(Action::SavePeers(committed));
    }

    fn forget_peer(&mut self, now: Mono, peer: PeerId) {
        self.removed.insert(peer, now);
        self.contacts.remove(&peer);
        if let Role::Leader(leading) = &mut self.role {
            leading.forget(peer);
        }
    }

    pub(super) fn note_growth(&mut self, now: Mono, before: usize) {
        if self.members.size() > before {
            self.grown = Some(now);
        }
    }
}
