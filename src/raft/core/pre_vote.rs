//! Pre-votes: a member asks whether the others have a leader, before it raises its term.
//!
//! So one that was cut off or paused does not depose a leader when it returns, and followers can
//! replace a crashed leader without a timeout. Pre-votes only decide when a campaign begins; no
//! guarantee rests on them.
//!
//! The request is a vote request with term 0 and the end of a log. Servers without pre-votes answer
//! it with their term, and change nothing.

use super::{Action, Core, HEARTBEAT, LOST_QUORUM, Position, Role};
use crate::base::Mono;
use crate::base::sorted::SortedSet;
use crate::raft::wire::{PeerId, PreVoteResponse, Verdict, VoteRequest, VoteResponse};
use bytes::Bytes;
use std::time::Duration;

/// A leader that was heard within this time is up. It is below the shortest election timeout.
const LEADER_HEARD: Duration = HEARTBEAT.saturating_mul(3);
/// The pause before the first request after a disconnect, in which the others notice it, too.
const FIRST_PAUSE: Duration = Duration::from_millis(30);
/// The same after a start, in which the routes come up.
const START_PAUSE: Duration = Duration::from_millis(100);
/// The same for a candidate, whose votes may be split.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After so many quick retries, a candidate leaves the others' timeouts their turn.
const RETRIES_MAX: u8 = 3;

/// Why a member wants to campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The leader's server is gone, or this one has restarted. It only campaigns if it is likely to win.
    Disconnect,
    /// Its election timer has expired.
    Timeout,
}

/// The state of a member that asks for pre-votes.
#[derive(Clone, Debug)]
pub struct PreVote {
    cause: Cause,
    /// Who has agreed since the last request; `None` if answers do not count.
    agreed: Option<SortedSet<PeerId>>,
    /// When the next request is due.
    pub next: Mono,
    /// The pause before it, without its random part.
    pause: Duration,
    /// When a member first said that it hears a leader.
    refused_since: Option<Mono>,
    /// How many campaigns have led to these requests.
    campaigns: u8,
}

impl Core {
    /// Names the peers whose servers answer pre-votes.
    pub fn set_pre_voters(&mut self, peers: Vec<PeerId>) {
        self.pre_voters = peers;
    }

    /// Notes that a peer's server is gone.
    pub fn disconnected(&mut self, now: Mono, peer: PeerId) {
        let answers = |other: &&PeerId| **other != peer && self.is_pre_voter(**other);
        let has_quorum = self.peers().iter().filter(answers).count() >= self.quorum();
        if has_quorum && self.leader == Some(peer) && !self.chosen && self.pre_vote.is_none() {
            self.begin_pre_vote(now, Cause::Disconnect, FIRST_PAUSE);
        }
    }

    /// Asks whether the group has a leader, so that servers which all restart need no timeout. The first
    /// message of a leader ends that.
    pub fn restarted(&mut self, now: Mono) {
        if self.last().index > 0 && self.quorum() > 1 {
            self.begin_pre_vote(now, Cause::Disconnect, START_PAUSE);
        }
    }

    /// Whether an answer may start a campaign.
    pub fn is_pre_voting(&self) -> bool {
        self.pre_vote.is_some()
    }

    /// Whether it would be a candidate, but for the pre-votes.
    pub(super) fn is_pre_candidate(&self) -> bool {
        self.pre_vote.as_ref().is_some_and(|it| it.cause == Cause::Timeout)
    }

    /// Whether a campaign after a timeout has to wait for pre-votes. In a mixed group none does, since
    /// too few may answer.
    pub(super) fn needs_pre_votes(&self) -> bool {
        !self.chosen
            && self.last().index > 0
            && self.quorum() > 1
            && self.peers().len() >= self.size()
            && self.peers().iter().all(|peer| self.is_pre_voter(*peer))
    }

    pub(super) fn is_pre_voter(&self, peer: PeerId) -> bool {
        peer == self.id || self.pre_voters.contains(&peer)
    }

    /// Asks for pre-votes after a timeout.
    pub(super) fn pre_campaign(&mut self, now: Mono) {
        if !self.is_pre_candidate() {
            self.begin_pre_vote(now, Cause::Timeout, HEARTBEAT);
        }
        self.request_pre_votes(now);
    }

    fn begin_pre_vote(&mut self, now: Mono, cause: Cause, pause: Duration) {
        let next = self.random_time(now, (pause, 3 * pause));
        self.pre_vote =
            Some(PreVote { cause, agreed: None, next, pause, refused_since: None, campaigns: 0 });
    }

    /// Has a new candidate go on asking, so that a split vote needs no timeout. A slow voter causes no
    /// second campaign: it answers in order, so its vote arrives first.
    pub(super) fn plan_retry(&mut self, now: Mono, before: Option<PreVote>) {
        let may_retry = |it: &PreVote| it.cause == Cause::Disconnect && it.campaigns < RETRIES_MAX;
        let Some(before) = before.filter(may_retry) else { return };
        self.begin_pre_vote(now, Cause::Disconnect, RETRY_PAUSE);
        self.pre_vote.iter_mut().for_each(|it| it.campaigns = before.campaigns + 1);
    }

    /// Sends a request if this member could lead now, and plans the next one.
    pub(super) fn request_pre_votes(&mut self, now: Mono) {
        let Some(mut pre_vote) = self.pre_vote.take() else { return };
        let (pause_max, is_fit) = match pre_vote.cause {
            // Its requests become rare, since the timeout takes over.
            Cause::Disconnect => (LOST_QUORUM, !self.votes_in_doubt() && self.members.has(self.id)),
            Cause::Timeout => (HEARTBEAT, true),
        };
        pre_vote.pause = pause_max.min(2 * pre_vote.pause);
        pre_vote.next = self.random_time(now, (pre_vote.pause, 2 * pre_vote.pause));
        let asks = is_fit && !self.must_wait(now) && self.catching_up().is_none();
        pre_vote.agreed = asks.then(|| SortedSet::from([self.id]));
        self.pre_vote = Some(pre_vote);
        if asks {
            self.request_votes(0);
        }
    }

    /// Answers a request. Of two members that ask at once, one gives way, or they would split the vote.
    pub(super) fn pre_vote_request(&mut self, now: Mono, request: VoteRequest, reply: Bytes) {
        let theirs = Position { term: request.last_term, index: request.last_index };
        let heard = self.leader.and_then(|leader| self.last_heard(leader));
        let hears_leader = heard.is_some_and(|at| now.since(at) < LEADER_HEARD)
            && self.leader != Some(request.candidate)
            && self.pre_vote.is_none();
        let asks = self.pre_vote.as_ref().is_some_and(|it| it.agreed.is_some());
        let goes_first = asks && theirs == self.last() && self.id < request.candidate;
        let awaits_winner = self.is_vote_cast
            && self.leader_at.is_none()
            && self.pre_vote.is_none()
            && self.vote.is_some_and(|vote| vote != request.candidate && vote != self.id);
        let verdict = if self.is_leader() || hears_leader {
            Verdict::HasLeader
        } else if goes_first || theirs < self.last() {
            // This member's own requests may have become rare while nobody was up to answer them.
            self.pre_vote
                .iter_mut()
                .for_each(|own| own.next = own.next.min(now.after(START_PAUSE)));
            Verdict::Declines
        } else if awaits_winner || self.is_silent(now) {
            Verdict::Declines
        } else {
            self.pre_vote.iter_mut().for_each(|own| own.agreed = None);
            Verdict::Agrees
        };
        let empty = self.votes_in_doubt();
        let vote = VoteResponse { term: self.term, peer: self.id, granted: false, empty };
        self.save_vote();
        self.actions
            .push(Action::PreVote { to: reply, response: PreVoteResponse { vote, verdict } });
    }

    /// Counts a pre-vote, or learns that there is a later term.
    pub fn pre_vote_response(&mut self, now: Mono, response: PreVoteResponse) {
        self.note_vote(now, response.vote);
        self.count_pre_vote(now, response);
    }

    pub(super) fn count_pre_vote(&mut self, now: Mono, response: PreVoteResponse) {
        let (PreVoteResponse { vote, verdict }, quorum) = (response, self.quorum());
        let Some(pre_vote) = &mut self.pre_vote else { return };
        let counts = match (pre_vote.cause, verdict) {
            (Cause::Disconnect, _) => verdict == Verdict::Agrees && !vote.empty,
            // A leader that only others reach is of no use to this server's clients. Elections move
            // the lead to a server that all reach.
            (Cause::Timeout, Verdict::HasLeader) => {
                now.since(*pre_vote.refused_since.get_or_insert(now)) > LOST_QUORUM
            }
            // A campaign that fails at a longer log makes that member campaign.
            (Cause::Timeout, _) => true,
        };
        let Some(agreed) = pre_vote.agreed.as_mut().filter(|_| counts) else { return };
        agreed.extend(self.members.has(vote.peer).then_some(vote.peer));
        if agreed.len() >= quorum && self.may_campaign(now) {
            assert!(!matches!(self.role, Role::Leader(_)), "a leader asks for no pre-votes");
            self.become_candidate(now);
        }
    }
}
