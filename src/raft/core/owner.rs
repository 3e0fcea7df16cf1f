//! The interface to a group's owner: the stream, consumer or meta layer that applies its entries.

use super::{Action, Core, ELECTION_TIMEOUT, HEARTBEAT, Role};
use crate::base::Mono;
use crate::raft::wire::PeerId;
use smallvec::SmallVec;

/// A follower that has not heard its leader for this long is not current.
const CURRENT: std::time::Duration = HEARTBEAT.saturating_mul(2);

/// A member that has heard no leader for this long may lack what others have committed. It outlasts the
/// replacement of a leader that has died silently.
const IN_TOUCH: std::time::Duration = HEARTBEAT.saturating_mul(3);

/// A follower is healthy if its owner applies what is committed within this time.
const APPLIES_WITHIN: std::time::Duration = HEARTBEAT;

/// What is known about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// The member.
    pub id: PeerId,
    /// Whether the peer has all committed entries. Only the leader knows this of others; a follower
    /// assumes it of a leader that it has heard from recently.
    pub current: bool,
    /// When it was heard last.
    pub heard: Option<Mono>,
    /// The last entry that it is known to have.
    pub index: u64,
    /// How many committed entries it lacks, if this member leads.
    pub lag: u64,
}

impl Core {
    /// Records that the owner has processed all entries up to `processed`, and that its state
    /// includes all up to `applied`.
    pub fn processed(&mut self, processed: u64, applied: u64) {
        if processed > self.released {
            return;
        }
        self.processed = self.processed.max(processed);
        self.applied = self.applied.max(applied.min(processed));
        if self.is_newcomer && self.catching_up().is_none() {
            self.is_newcomer = self.applied < self.commit && self.backlog.1.is_none();
        }
    }

    /// Whether this new member has a sound log, and has yet to apply it for the first time.
    pub fn is_newcomer(&self) -> bool {
        self.is_newcomer && !self.doubtful && !self.diverged
    }

    /// Holds committed entries back. A leader steps down, since it must apply.
    pub fn pause(&mut self, now: Mono) {
        if !matches!(self.role, Role::Follower(_)) {
            self.follow(now, None);
        }
        self.paused = true;
    }

    /// Hands out the entries that were held back.
    pub fn resume(&mut self, now: Mono) {
        if !self.paused {
            return;
        }
        self.paused = false;
        self.release();
        if self.chosen {
            self.campaign_as_successor(now);
        } else {
            self.reset_election(now, ELECTION_TIMEOUT);
        }
    }

    /// Pauses, so that the owner can start again from the saved snapshot; [`Core::resume`] then
    /// hands out the entries after it. Returns whether there is a snapshot.
    pub fn replay(&mut self, now: Mono) -> bool {
        if self.snapshot().index == 0 {
            return false;
        }
        self.pause(now);
        self.end_catch_up();
        self.released = self.snapshot().index;
        true
    }

    /// Whether entries are held back.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// The last index that the owner was given.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Whether the owner has processed the group's entries up to `index`.
    pub fn has_processed(&self, index: u64) -> bool {
        self.processed.min(self.released) >= index && (index == 0 || !self.diverged)
    }

    /// The last index that the owner's state includes.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Sets whether this member never campaigns.
    pub fn set_observer(&mut self, now: Mono, observer: bool) {
        if self.observer && !observer {
            self.reset_election(now, ELECTION_TIMEOUT);
        }
        self.observer = observer;
    }

    /// Whether this member ignores its leader, since its owner is far behind.
    pub fn is_overrun(&self) -> bool {
        self.overrun
    }

    /// How often a backlog made this member step down or ignore its leader.
    pub fn overruns(&self) -> u64 {
        self.overruns
    }

    /// Whether this member never campaigns.
    pub fn is_observer(&self) -> bool {
        self.observer
    }

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<PeerId> {
        self.leader
    }

    /// Whether the owner has applied everything that is committed, as far as this member knows.
    pub fn is_current(&self, now: Mono) -> bool {
        self.is_log_current(now) && (self.is_leader() || self.applied >= self.commit)
    }

    /// Whether it is current and in touch. The owner may still be working on what was just committed:
    /// under load it nearly always is.
    pub fn is_healthy(&self, now: Mono) -> bool {
        let is_recent = self.backlog.1.is_some_and(|at| now.since(at) < APPLIES_WITHIN);
        let applies = self.is_leader() || self.applied >= self.commit || is_recent;
        self.is_in_touch(now) && self.follows_leader(now) && !self.lags(now) && applies
    }

    /// Whether it is in a catch-up that is not brief.
    fn lags(&self, now: Mono) -> bool {
        self.catching_up().is_some_and(|catch_up| now >= catch_up.brief_until)
    }

    /// Whether it has lately heard a leader, or as the leader a quorum.
    pub fn is_in_touch(&self, now: Mono) -> bool {
        self.last_in_touch(now).is_some_and(|at| now.since(at) < IN_TOUCH)
    }

    pub(super) fn last_in_touch(&self, now: Mono) -> Option<Mono> {
        if !self.is_leader() {
            return self.in_touch_at;
        }
        let heard =
            |peer: &PeerId| if *peer == self.id { Some(now) } else { self.last_heard(*peer) };
        let mut heard: SmallVec<[_; 8]> = self.peers().iter().map(heard).collect();
        heard.sort_unstable();
        // A new member has yet to answer.
        heard.into_iter().nth_back(self.quorum() - 1).flatten().max(self.grown)
    }

    /// Whether the log keeps up with that of a leader who is heard.
    pub fn agrees_with_leader(&self, now: Mono) -> bool {
        self.leader.is_some()
            && self.is_log_current(now)
            && (!self.is_leader() || self.has_quorum(now))
    }

    /// Whether the log keeps up with the leader's.
    fn is_log_current(&self, now: Mono) -> bool {
        self.follows_leader(now) && self.catching_up().is_none()
    }

    /// Whether the log is sound, and the leader is heard if there is one.
    fn follows_leader(&self, now: Mono) -> bool {
        // While a member is in doubt, the group cannot bear the loss of another one.
        if self.commit == 0 || self.diverged || self.doubtful {
            return false;
        }
        match self.leader {
            _ if self.is_leader() => true,
            Some(leader) => self.last_heard(leader).is_some_and(|at| now.since(at) <= CURRENT),
            None => true,
        }
    }

    /// When a peer was heard last, member or not.
    pub fn last_heard(&self, peer: PeerId) -> Option<Mono> {
        self.contacts.get(&peer).and_then(|contact| contact.heard)
    }

    /// What is known about each member.
    pub fn peer_infos(&self, now: Mono) -> Vec<PeerInfo> {
        let info = |id: &PeerId| {
            let (id, contact) = (*id, self.contacts.get(id).copied().unwrap_or_default());
            let lags = self.is_leader() && id != self.id;
            let lag = if lags { self.commit.saturating_sub(contact.index) } else { 0 };
            let heard = contact.heard.is_some_and(|at| now.since(at) <= CURRENT);
            let current = id == self.id
                || if self.is_leader() { lag == 0 } else { self.leader == Some(id) && heard };
            PeerInfo { id, current, heard: contact.heard, index: contact.index, lag }
        };
        self.members.peers().iter().map(info).collect()
    }

    /// Advances the commit index, capped at the end of the log.
    pub(super) fn commit_to(&mut self, now: Mono, index: u64) {
        let index = index.min(self.last().index);
        if index <= self.commit {
            return;
        }
        if self.leader.is_none() || self.lags(now) {
            self.backlog = (index, None);
        } else if self.applied >= self.backlog.0 {
            self.backlog = (index, (self.applied > 0).then_some(now));
        }
        self.commit = index;
        let changed = self.members.commit(index, self.is_leader());
        self.release();
        self.adopt_carried();
        let Some((before, removed)) = changed else { return };
        self.apply_membership(now, &before);
        // Require an explicit removal: a peer state without this member may predate its addition.
        if removed.contains(&self.id) && !self.members.committed().peers.contains(&self.id) {
            // The leader transfer entry also announces this commit. On a follower the call fails
            // harmlessly.
            let _ = self.step_down(now, None, |_| true);
            self.actions.push(Action::Removed);
        }
    }

    fn release(&mut self) {
        if !self.paused && self.released < self.commit {
            self.actions.push(Action::Commit { first: self.released + 1, last: self.commit });
            self.released = self.commit;
        }
    }

    /// Notes where the leader's log ends, if this is the first that the member hears of it.
    pub(super) fn note_leader_log_end(&mut self, last: u64) {
        if self.leader_at.is_none() {
            self.leader_at = Some(last);
            self.report_leader_at();
        }
    }

    /// Queues [`Action::LeaderAt`].
    pub(super) fn report_leader_at(&mut self) {
        if !self.forgot_term() {
            self.actions.extend(self.leader_at.map(Action::LeaderAt));
        }
    }

    /// Queues [`Action::Leader`] if the leadership has changed.
    pub(super) fn report_leader(&mut self) {
        let (leader, leading) = (self.leader, self.leads());
        // Without a leader, a term change is not reported.
        let now = (leader, leading, if leader.is_some() { self.term } else { 0 });
        if self.reported_leader != now {
            self.reported_leader = now;
            self.actions.push(Action::Leader { leader, leading, term: self.term });
        }
    }
}
