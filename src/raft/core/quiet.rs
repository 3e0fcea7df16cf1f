//! Quiet groups: while every member has everything, the servers' [beats](crate::raft::wire::Beat)
//! stand in for the group's heartbeats.
//!
//! A beat only restarts timers, and only where a heartbeat would do nothing else. It commits no entry
//! and confirms no read, so no guarantee rests on it. A follower that differs in any way refuses it,
//! and gets a heartbeat.

use super::{Core, ELECTION_TIMEOUT, HEARTBEAT, LOST_QUORUM, Position, Role, TIMER_GRID};
use crate::base::Mono;
use crate::raft::wire::PeerId;
use std::time::Duration;

/// A group without a new entry for this long may become quiet.
const IDLE_AFTER: Duration = HEARTBEAT.saturating_mul(2);
/// Heartbeats resume at the first beat after this long a silence, before any election timer expires.
pub const BEAT_TIMEOUT: Duration = HEARTBEAT.saturating_mul(2);

impl Core {
    /// Whether this member leads, and its next heartbeat would be news to nobody.
    pub fn is_idle(&self, now: Mono) -> bool {
        let Role::Leader(leading) = &self.role else { return false };
        let is_level = |peer: PeerId| {
            self.contacts.get(&peer).is_some_and(|contact| {
                contact.matched == self.commit
                    && contact.heard.is_some_and(|at| now.since(at) < BEAT_TIMEOUT)
            })
        };
        // Peers that are yet to be added show themselves by answering heartbeats.
        self.managed
            && leading.idle_since().is_some_and(|at| now.since(at) >= IDLE_AFTER)
            && self.commit == self.last().index
            && self.peers().len() == self.size()
            && self.peers().len() == self.assigned.len()
            && self.assigned.iter().all(|peer| self.members.has(*peer))
            && self.followers().all(is_level)
    }

    /// The other members.
    pub fn followers(&self) -> impl Iterator<Item = PeerId> {
        self.peers().iter().copied().filter(|peer| *peer != self.id)
    }

    /// Suspends the heartbeats of an [idle](Core::is_idle) leader, since a beat names this group. The
    /// driver must call this or [`Core::resume_heartbeats`] again within [`HEARTBEAT`].
    pub fn suspend_heartbeats(&mut self, now: Mono) {
        if let Role::Leader(leading) = &mut self.role {
            leading.heartbeat = now.after(LOST_QUORUM).floor(TIMER_GRID);
        }
    }

    /// Whether this member leads, and has suspended its heartbeats.
    pub fn is_quiet(&self, now: Mono) -> bool {
        matches!(&self.role, Role::Leader(leading) if leading.heartbeat > now.after(HEARTBEAT))
    }

    /// Sends a heartbeat now, if they are suspended.
    pub fn resume_heartbeats(&mut self, now: Mono) {
        if self.is_quiet(now) {
            self.send_heartbeat(now);
        }
    }

    /// Handles a beat of `leader`, whose log is committed up to its `last` entry. Returns whether this
    /// member confirms it.
    pub fn beat(&mut self, now: Mono, leader: PeerId, last: Position) -> bool {
        let follows = matches!(self.role, Role::Follower(_))
            && (self.leader, self.term) == (Some(leader), last.term)
            && self.pre_vote.is_none()
            && !self.chosen;
        let is_level = self.last() == last
            && (self.commit, self.persisted) == (last.index, last.index)
            && self.catching_up().is_none();
        let is_sound = !(self.doubtful || self.diverged || self.overrun || self.forgot_term());
        let confirms = follows && is_level && is_sound;
        if confirms {
            self.reset_election(now, ELECTION_TIMEOUT);
            self.record_leader_contact(now, Some(leader));
        }
        confirms
    }

    /// Notes that a follower has confirmed a beat of this `term`.
    pub fn beat_confirmed(&mut self, now: Mono, peer: PeerId, term: u64) {
        if self.is_leader() && term == self.term && self.members.has(peer) {
            self.record_contact(now, peer);
        }
    }
}
