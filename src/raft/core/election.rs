//! Elections.
//!
//! A member campaigns if it has not heard from a leader for some time. It votes for one candidate
//! a term, whose log must not be behind its own, and only answers once its vote is durable.

use super::{
    Action, CAMPAIGN_TIMEOUT, Core, ELECTION_TIMEOUT, LOST_QUORUM, Position, Role, SILENCE,
};
use crate::base::Mono;
use crate::base::sorted::SortedSet;
use crate::raft::wire::{NUMBER_MAX, PeerId, PreVoteResponse, Verdict, VoteRequest, VoteResponse};
use bytes::Bytes;
use std::time::Duration;

/// The interval between repeated [`Action::QuorumLost`] reports.
const QUORUM_LOST_EVERY: Duration = LOST_QUORUM.saturating_mul(2);
/// The retry delay for a member that may not campaign yet.
const RETRY: Duration = Duration::from_secs(1);
/// The retry delay for a peer that is not a member, or is being removed.
const RETRY_OUTSIDE: Duration = ELECTION_TIMEOUT.0;
/// A candidate that has never seen a leader repeats its vote request at this interval, since the
/// other members may not have started yet.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The chosen successor of a leader waits this long.
const TRANSFER_DELAY: Duration = Duration::from_millis(10);
/// After this many campaigns of others have failed at its log, a member campaigns although it is busy.
const REFUSALS_MAX: u8 = 2;

/// What a member without a leader knows of votes that only count if all members vote.
#[derive(Clone, Debug)]
pub(crate) struct Doubt {
    /// All whose votes that takes.
    pub voters: SortedSet<PeerId>,
    /// Those among them whose logs may lack entries.
    pub doubtful: SortedSet<PeerId>,
    pub quorum: usize,
}

impl Core {
    /// The doubt that may be why this member knows no leader, if there is any.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        let own = self.votes_in_doubt().then_some(self.id);
        let knows_members = self.managed || self.last().index > 0;
        if self.leader.is_some() || !knows_members || own.is_none() && self.doubted.is_empty() {
            return None;
        }
        Some(Doubt {
            voters: self.peers().iter().chain(&self.assigned).copied().collect(),
            doubtful: self.doubted.iter().copied().chain(own).collect(),
            quorum: self.quorum(),
        })
    }

    /// Campaigns soon, if it does not lead already.
    pub fn campaign_soon(&mut self, now: Mono) {
        if !self.is_leader() {
            self.reset_election(now, CAMPAIGN_TIMEOUT);
        }
    }

    /// Campaigns at once, since the owner prefers this member as the first leader. It has data that
    /// the others lack, even if its log is empty, so its vote alone must not help them.
    pub fn campaign_first(&mut self, now: Mono) {
        (self.preferred, self.initializing) = (true, false);
        if !self.is_leader() {
            self.election = now.after(CAMPAIGN_TIMEOUT.0 / 2);
        }
    }

    /// Whether the leader has handed over to this member, which has yet to be elected.
    pub fn is_successor(&self) -> bool {
        self.chosen
    }

    /// Whether this member's last term as the leader began with a leadership transfer.
    pub fn has_succeeded(&self) -> bool {
        self.led_as_chosen
    }

    /// Campaigns as the leader's successor.
    pub(super) fn campaign_as_successor(&mut self, now: Mono) {
        self.chosen = true;
        // A paused member campaigns once it has resumed.
        if !self.paused {
            self.election = now.after(TRANSFER_DELAY);
        }
    }

    /// Whether this member must not lead for now.
    pub(super) fn must_wait(&self, now: Mono) -> bool {
        // An owner may wait for data from a leader, while no other member can win against this log.
        // This member then leads until the others have the log; its owner learns of that last.
        let is_busy = self.processed < self.released && self.refusals < REFUSALS_MAX;
        self.observer || self.paused || is_busy || self.is_silent(now)
    }

    /// Whether this member may campaign. If not, it tries again later.
    pub(super) fn may_campaign(&mut self, now: Mono) -> bool {
        if self.must_wait(now) {
            self.ask_terms_to_vote(now);
            // A chosen successor retries quickly: the group is leaderless while it applies its last
            // entries.
            let hurries = self.chosen && !self.paused && self.processed < self.released;
            self.election = now.after(if hurries { TRANSFER_DELAY } else { RETRY });
            return false;
        }
        // A non-member must not lead. A member being removed may campaign if its log is ahead: the
        // others may be unable to win without its entries, which may include that removal.
        let leaves = self.members.changing() == Some(self.id);
        let outside = match self.managed {
            _ if leaves => false,
            true => !self.members.has(self.id),
            // A server that replaces a removed one waits for a leader to add it.
            false => self.maybe_lost && !self.members.may_vote(self.id),
        };
        if outside || (leaves && !self.ahead) {
            self.set_leader(None);
            (self.election, self.pre_vote) = (now.after(RETRY_OUTSIDE), None);
            return false;
        }
        true
    }

    /// Asks for pre-votes or votes, unless this member must not lead now.
    pub(super) fn campaign(&mut self, now: Mono) {
        if !self.may_campaign(now) {
            return;
        }
        if self.is_candidate()
            && self.has_lost_quorum(now)
            && now.since(self.quorum_lost) > QUORUM_LOST_EVERY
        {
            self.quorum_lost = now;
            self.actions.push(Action::QuorumLost);
        }
        if !self.needs_pre_votes() {
            return self.become_candidate(now);
        }
        self.set_leader(None);
        self.reset_election(now, ELECTION_TIMEOUT);
        self.pre_campaign(now);
    }

    /// Asks for votes in a new term.
    pub(super) fn become_candidate(&mut self, now: Mono) {
        let pre_vote = self.pre_vote.take();
        self.enter_term(self.term + 1);
        self.plan_retry(now, pre_vote);
        (self.vote, self.is_vote_cast) = (Some(self.id), true);
        (self.overrun, self.ahead) = (false, false);
        self.set_leader(None);
        let again = if self.had_leader { Mono(u64::MAX) } else { now.after(ASK_AGAIN) };
        let (votes, doubtful, awaited) =
            (SortedSet::new(), SortedSet::new(), self.assigned.clone());
        self.role = Role::Candidate { votes, doubtful, awaited, again };
        self.reset_election(now, ELECTION_TIMEOUT);
        self.save_vote();
        self.request_votes(self.term);
        let in_doubt = self.doubtful || (self.votes_in_doubt() && !self.preferred);
        self.count_vote(now, self.id, in_doubt);
    }

    pub(super) fn request_votes(&mut self, term: u64) {
        let Position { term: last_term, index: last_index } = self.last();
        let request = VoteRequest { term, last_term, last_index, candidate: self.id };
        self.actions.push(Action::RequestVotes(request));
    }

    /// Asks for votes in the same term once more.
    pub(super) fn ask_again(&mut self, now: Mono) {
        if let Role::Candidate { again, .. } = &mut self.role {
            *again = now.after(ASK_AGAIN);
            self.request_votes(self.term);
        }
    }

    /// Handles a vote request.
    pub fn vote_request(&mut self, now: Mono, request: VoteRequest, reply: Bytes) {
        // A candidate receives its own request, which must not reset its election timer.
        if request.term > NUMBER_MAX || request.candidate == self.id {
            return;
        }
        if request.is_pre_vote() {
            return self.pre_vote_request(now, request, reply);
        }
        let is_new_term = request.term > self.term;
        let has_voted_in_vain =
            is_new_term && self.is_vote_cast && self.leader_at.is_none() && self.leader.is_none();
        if is_new_term {
            self.follow(now, None);
            self.end_catch_up();
            self.enter_term(request.term);
        }
        let theirs = Position { term: request.last_term, index: request.last_index };
        let free = self.vote.is_none_or(|vote| vote == request.candidate) && !self.is_silent(now);
        // A request with term 0 only asks for the term.
        let is_current = request.term == self.term && request.term > 0;
        let granted = is_current && free && theirs >= self.last();
        if granted {
            (self.vote, self.is_vote_cast, self.pre_vote) = (Some(request.candidate), true, None);
            self.reset_election(now, ELECTION_TIMEOUT);
        } else if is_current && self.vote.is_none() {
            // The candidate cannot win against this log, so this member should try.
            self.ahead = true;
            self.refusals = self.refusals.saturating_add(is_new_term.into());
            // Repeated vote requests must not postpone the campaign.
            let due = self.election;
            self.reset_election(now, CAMPAIGN_TIMEOUT);
            self.election = self.election.min(due);
        }
        self.save_vote();
        let empty = self.votes_in_doubt();
        let response = VoteResponse { term: self.term, peer: self.id, granted, empty };
        self.actions.push(Action::Vote { to: reply, response });
        if has_voted_in_vain && self.last().index > 0 {
            // Only candidates hear who is in doubt, and this member may never become one.
            self.request_terms();
        }
    }

    /// Counts a vote, or learns that there is a later term.
    pub fn vote_response(&mut self, now: Mono, response: VoteResponse) {
        self.note_vote(now, response);
        // This is also how a server without pre-votes answers a request for one.
        if !response.granted {
            self.count_pre_vote(
                now,
                PreVoteResponse { vote: response, verdict: Verdict::Declines },
            );
        }
    }

    pub(super) fn note_vote(&mut self, now: Mono, response: VoteResponse) {
        if response.empty && self.leader.is_none() && self.members.has(response.peer) {
            self.doubted.insert(response.peer);
        } else {
            self.doubted.remove(&response.peer);
        }
        let is_asking =
            !matches!(self.role, Role::Follower(_)) || self.forgot_term() || self.is_pre_voting();
        if !is_asking || response.term > NUMBER_MAX {
            return;
        }
        if response.term > self.term {
            let is_starting = self.is_pre_voting() && !self.had_leader;
            self.follow(now, None);
            self.end_catch_up();
            self.enter_term(response.term);
            self.save_vote();
            if is_starting {
                // A restarted leader plans an early campaign, which in this term would depose its
                // successor. But the term may have no leader, so it goes on asking.
                self.reset_election(now, ELECTION_TIMEOUT);
                self.restarted(now);
            }
        } else if response.granted && response.term == self.term {
            self.record_contact(now, response.peer);
            self.count_vote(now, response.peer, response.empty);
        }
        self.note_term(now, &response);
    }

    /// Notes that any vote which this member has forgotten was cast before `at`.
    pub fn note_absent_since(&mut self, at: Mono) {
        self.silent_until = self.silent_until.map(|until| until.min(at.after(SILENCE)));
    }

    pub(super) fn is_silent(&self, now: Mono) -> bool {
        // Of two members, neither wins a term without the other, whatever this one has forgotten.
        let is_pair = self.managed && self.members.size() == 2;
        !is_pair && self.silent_until.is_some_and(|until| now < until)
    }

    fn count_vote(&mut self, now: Mono, peer: PeerId, in_doubt: bool) {
        // During a rescue, doubtful votes count in full, unless the candidate's log is empty.
        let rescued = self.members.rescued_until().is_some() && self.last().index > 0;
        let (counts, quorum) = (self.members.may_vote(peer), self.members.quorum());
        let size = self.members.size();
        let Role::Candidate { votes, doubtful, awaited, .. } = &mut self.role else { return };
        awaited.retain(|other| *other != peer);
        if counts {
            if in_doubt && !rescued {
                doubtful.insert(peer)
            } else {
                votes.insert(peer)
            };
        }
        // A unanimous vote proves that no log is ahead of this one.
        if votes.len() >= quorum || votes.len() + doubtful.len() >= size && awaited.is_empty() {
            let voters: SortedSet<PeerId> = votes.iter().chain(&*doubtful).copied().collect();
            self.lead(now, &Vec::from_iter(voters));
        }
    }
}
