//! How a member that has lost its term learns it again.
//!
//! Such a member would follow a deposed leader, and the two could commit entries that the real
//! leader replaces. So it stores and applies what a leader sends, but acknowledges nothing until
//! `size - quorum + 1` others have told their terms. They overlap every majority that it was part
//! of. A vote request with term 0 asks for a term and changes nothing, also on upstream's servers.
//!
//! One that has lost its vote, too, abstains for a while. It need not once all others have told their terms:
//! any candidate that had its vote has told that term or a later one.

use super::{Action, CAMPAIGN_TIMEOUT, Core};
use crate::base::Mono;
use crate::base::sorted::SortedMap;
use crate::raft::wire::{PeerId, VoteRequest, VoteResponse};
use std::time::Duration;

/// The least time between two requests. The leader's messages trigger them.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// The state of a member that asks for the term.
#[derive(Clone, Debug, Default)]
pub struct TermQuery {
    /// Who has answered, and whether its log is sound. Others may have lost their terms, too.
    answers: SortedMap<PeerId, bool>,
    /// When the next request may leave.
    next: Mono,
    /// The term in which the log has matched the leader's. Only then are the members known.
    matched: Option<u64>,
}

impl Core {
    /// Whether this member has lost its term and not learned it again. If a member starts that way,
    /// the driver must save it until [`Action::Trust`].
    pub fn forgot_term(&self) -> bool {
        self.query.is_some()
    }

    /// Asks for the terms when a leader is heard. Without a leader there is nothing to acknowledge,
    /// and the requests would delay the campaigns of a new group on upstream's servers.
    pub(super) fn ask_terms(&mut self, now: Mono) {
        let Some(query) = &mut self.query else { return };
        // A leader that this member voted for has had a majority after the loss. A leaf node that
        // observes its hub's meta group may not reach the other leaf nodes.
        let is_own_choice = self.vote.is_some() && self.vote == self.leader;
        if is_own_choice || (self.observer && self.maybe_lost) {
            self.end_query();
        } else if now >= query.next {
            query.next = now.after(ASK_AGAIN);
            self.request_terms();
        }
    }

    /// Has the others answer with their terms, and whether they are in doubt.
    pub(super) fn request_terms(&mut self) {
        let request = VoteRequest { term: 0, last_term: 0, last_index: 0, candidate: self.id };
        self.actions.push(Action::RequestVotes(request));
    }

    /// Asks for the terms in place of a campaign, if this member abstains and knows all others. Upstream's
    /// servers are not asked, since each request would delay their campaigns.
    pub(super) fn ask_terms_to_vote(&mut self, now: Mono) {
        let are_ours = self.peers().iter().all(|peer| self.is_pre_voter(*peer));
        if self.managed && are_ours && self.forgot_term() && self.is_silent(now) {
            self.request_terms();
        }
    }

    /// Notes another member's term. The caller has entered it, if it is a later one.
    pub(super) fn note_term(&mut self, now: Mono, response: &VoteResponse) {
        let Some(query) = self.query.as_mut().filter(|_| response.peer != self.id) else { return };
        *query.answers.entry(response.peer).or_default() |= !response.empty;
        let mut voters = self.members.peers().iter().chain(&self.assigned);
        let all_answered = voters.all(|peer| *peer == self.id || query.answers.contains_key(peer));
        if all_answered && self.managed && self.leader.is_none() && self.is_silent(now) {
            // The lost vote may be of this term.
            (self.silent_until, self.vote) = (None, self.vote.or(Some(self.id)));
            self.save_vote();
            self.reset_election(now, CAMPAIGN_TIMEOUT);
        }
        self.confirm_match();
    }

    /// Notes that the log matches the leader's, and acknowledges that if the term is known.
    pub(super) fn note_match(&mut self) {
        if let Some(query) = &mut self.query {
            query.matched = Some(self.term);
        }
        self.confirm_match();
    }

    fn confirm_match(&mut self) {
        if let Some(query) = &self.query {
            let others = self.members.peers().iter().filter(|peer| **peer != self.id);
            let answers: Vec<_> = others.map(|peer| query.answers.get(peer)).collect();
            let sound = answers.iter().filter(|answer| **answer == Some(&true)).count();
            let all_answered = answers.iter().all(Option::is_some);
            let is_known = all_answered || sound + self.members.quorum() > self.members.size();
            if !is_known || query.matched != Some(self.term) {
                return;
            }
            // This term has its leader, so the member is free to vote in the next.
            if all_answered && self.leader.is_some() {
                self.silent_until = None;
                self.vote = self.vote.or(self.leader);
                self.save_vote();
            }
            self.end_query();
        }
        // The log matches the leader's, so it has every committed entry.
        self.trust();
        self.acknowledge();
    }

    pub(super) fn end_query(&mut self) {
        if self.query.take().is_some() {
            self.report_leader_at();
        }
    }
}
