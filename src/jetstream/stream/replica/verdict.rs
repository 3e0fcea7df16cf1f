//! Which replica is right when digests differ.
//!
//! A majority is right. A catch-up copies a loss, though, so a replica that has just caught up adds only to the
//! votes of a confirmed one. Without a majority, the replica with the most messages is right: that may undo a
//! removal, but loses nothing.
//!
//! Replicas with the same sequences then compare their content. Without a majority, only a confirmed replica
//! replaces the content of another.

use crate::raft::wire::PeerId;
use crate::store::digest::Digest;
use crate::store::file::state::Gaps;
use serde::{Deserialize, Serialize};

/// What a member sends when it applies a tick.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub peer: String,
    pub leads: bool,
    /// It was new or found right, and has only applied entries since, without a restart.
    pub is_confirmed: bool,
    /// It has taken over the state of another replica since it was opened or confirmed.
    #[serde(default)]
    pub is_copy: bool,
    pub digest: Digest,
    /// The first runs of the sequences that a leader reports as lost. A catch-up takes them for deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<(u64, u64)>,
}

/// How a comparison has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing is left to do until the stream changes.
    Settled { last_seq: u64, confirms: bool },
    /// The sequences are right, but the content cannot be judged yet.
    LacksContent(u64),
    /// A member is away, or the leader has no digests.
    AwaitsNextLeader,
    /// This follower has the first digest, and its leader the right one.
    Differs(Digest, Digest),
    /// This follower's leader is wrong. The stream ends at this sequence.
    LeaderDiffers(u64),
    /// This leader is wrong, and that follower is right.
    TransferLeadership(PeerId),
}

/// The reports of one tick.
#[derive(Debug)]
pub(super) struct Reports {
    own: PeerId,
    size: usize,
    silent: Vec<PeerId>,
    all: Vec<(PeerId, Report)>,
}

impl Reports {
    /// Expects them of these `members`, in a group of this `size`.
    pub fn new(own: PeerId, members: impl Iterator<Item = PeerId>, size: usize) -> Self {
        Self { own, size, silent: members.collect(), all: Vec::new() }
    }

    pub fn add(&mut self, report: Report) {
        if let Some(at) = self.silent.iter().position(|id| id.to_string() == report.peer) {
            self.all.push((self.silent.swap_remove(at), report));
        }
    }

    /// Whether there is an outcome, which further reports would not change.
    pub fn are_enough(&self) -> bool {
        let has_majorities = self.majority().is_some()
            && (self.content_majority().is_some() || !self.disagree(content));
        self.own_and_leader().is_some() && (self.silent.is_empty() || has_majorities)
    }

    /// Whether the members that have reported differ, and a silent one could decide between them.
    pub fn need_silent_member(&self) -> bool {
        !self.silent.is_empty() && self.majority().is_none() && self.disagree(sequences)
    }

    /// See [`Report::lost`].
    pub fn lost(&self) -> Gaps {
        self.all.iter().flat_map(|(_, report)| report.lost.iter().copied()).collect()
    }

    fn own_and_leader(&self) -> Option<(&Report, &Report)> {
        let own = self.all.iter().find(|(peer, _)| *peer == self.own)?;
        Some((&own.1, &self.all.iter().find(|(_, report)| report.leads)?.1))
    }

    fn disagree(&self, view: View) -> bool {
        let all = || self.all.iter().filter_map(|(_, it)| view(it));
        all().any(|a| all().any(|b| differ(&a, &b)))
    }

    /// A member that has the sequences of a majority.
    fn majority(&self) -> Option<&(PeerId, Report)> {
        self.backed(|it, by| sequences(by) == sequences(it) && (it.is_confirmed || !by.is_copy))
    }

    /// A member that has the content of a majority. Copies count, since nothing else could decide.
    fn content_majority(&self) -> Option<&(PeerId, Report)> {
        self.backed(|it, by| content(it).is_some() && content(by) == content(it))
    }

    fn backed(&self, is_backed: fn(&Report, &Report) -> bool) -> Option<&(PeerId, Report)> {
        let votes = |it| self.all.iter().filter(|(_, by)| is_backed(it, by)).count();
        self.all.iter().find(|(_, it)| votes(it) > self.size / 2)
    }

    /// What follows if this replica or its leader differs from the `right` one, or else from each other.
    fn judge(&self, view: View, right: Option<&(PeerId, Report)>) -> Option<Outcome> {
        let (own, leader) = self.own_and_leader()?;
        let (ours, theirs) = (view(own)?, view(leader)?);
        match right.filter(|(_, it)| view(it).is_some_and(|it| differ(&it, &theirs))) {
            Some((peer, _)) if own.leads => Some(Outcome::TransferLeadership(*peer)),
            Some(_) => Some(Outcome::LeaderDiffers(ours.last_seq)),
            None => differ(&ours, &theirs).then_some(Outcome::Differs(ours, theirs)),
        }
    }

    /// `None` if this replica or the leader has not reported.
    pub fn outcome(&self) -> Option<Outcome> {
        let (own, leader) = self.own_and_leader()?;
        let (majority, last_seq) = (self.majority(), own.digest.last_seq);
        let fuller = self.all.iter().filter(|(_, it)| it.digest.exceeds(&leader.digest));
        let right = majority.or_else(|| fuller.max_by_key(|(_, it)| it.digest.messages));
        if let Some(outcome) = self.judge(sequences, right) {
            return Some(outcome);
        }
        let confirmed =
            || self.all.iter().filter(|(_, it)| it.is_confirmed && sequences(it) == sequences(own));
        let is_undisputed = |(_, it): &&(PeerId, Report)| {
            content(it).is_some() && confirmed().all(|(_, other)| content(other) == content(it))
        };
        // Copies with other sequences have not won above, and must not win by the content that follows from those.
        let has_own_sequences = |(_, it): &&(PeerId, Report)| sequences(it) == sequences(own);
        let sound = self
            .content_majority()
            .filter(has_own_sequences)
            .or_else(|| confirmed().find(is_undisputed));
        let is_sure = majority.is_some() || self.silent.is_empty();
        Some(match sound.and_then(|_| self.judge(content, sound)) {
            Some(outcome) => outcome,
            None if own.leads && !is_sure => Outcome::AwaitsNextLeader,
            None if content(own).is_none() || content(leader).is_none() => {
                Outcome::LacksContent(last_seq)
            }
            None if sound.is_none() && self.disagree(content) => Outcome::LacksContent(last_seq),
            None => {
                let is_right = sequences(own) == sequences(right.map_or(leader, |(_, it)| it));
                Outcome::Settled { last_seq, confirms: is_sure && is_right }
            }
        })
    }
}

/// What is compared of a report, if it has that.
type View = fn(&Report) -> Option<Digest>;

fn sequences(report: &Report) -> Option<Digest> {
    Some(report.digest.without_content())
}

fn content(report: &Report) -> Option<Digest> {
    report.digest.has_content().then_some(report.digest)
}

/// After a power cut the stores may end differently. The next message settles that.
fn differ(a: &Digest, b: &Digest) -> bool {
    a != b && a.last_seq == b.last_seq
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(at: usize) -> PeerId {
        PeerId::of_server(&at.to_string())
    }

    fn digest(messages: u64, content: Option<u64>) -> Digest {
        let digest = serde_json::json!({
            "last_seq": 9, "messages": messages, "bytes": 0, "seq_sum": 0, "content": content,
        });
        crate::base::json::from_slice_exactly(digest.to_string().as_bytes()).unwrap()
    }

    #[derive(Clone, Copy, PartialEq)]
    enum Past {
        Confirmed,
        Reopened,
        Copied,
    }
    use Past::*;

    /// The reports at member `own` of three. Each has its messages and content; the first is the leader's.
    fn reports(own: usize, found: &[(u64, Option<u64>, Past)]) -> Reports {
        let mut reports = Reports::new(peer(own), (0..3).map(peer), 3);
        for (at, &(messages, content, past)) in found.iter().enumerate() {
            let (peer, digest) = (peer(at).to_string(), digest(messages, content));
            let (is_confirmed, is_copy) = (past == Confirmed, past == Copied);
            reports.add(Report {
                peer,
                leads: at == 0,
                is_confirmed,
                is_copy,
                digest,
                lost: Vec::new(),
            });
        }
        reports
    }

    fn outcome(own: usize, found: &[(u64, Past)]) -> Option<Outcome> {
        reports(own, &Vec::from_iter(found.iter().map(|it| (it.0, Some(it.0), it.1)))).outcome()
    }

    #[test]
    fn a_replica_that_knows_no_members_yet_waits_before_it_asks_again() {
        assert!(!Reports::new(peer(0), std::iter::empty(), 0).are_enough());
    }

    #[test]
    fn a_surplus_does_not_spread_to_a_majority() {
        for (first, second) in [(Confirmed, Copied), (Reopened, Reopened)] {
            let found = [(7, first), (7, second), (8, Reopened)];
            assert_eq!(
                outcome(2, &found),
                Some(Outcome::Differs(digest(8, None), digest(7, None)))
            );
            assert_eq!(outcome(0, &found), Some(Outcome::Settled { last_seq: 9, confirms: true }));
            let found = [(8, Confirmed), (7, first), (7, second)];
            assert_eq!(outcome(0, &found), Some(Outcome::TransferLeadership(peer(1))));
        }
        assert!(reports(0, &[(7, None, Reopened), (8, None, Reopened)]).need_silent_member());
    }

    #[test]
    fn a_loss_that_a_catch_up_has_copied_does_not_win() {
        let found = [(7, Reopened), (7, Copied), (8, Reopened)];
        assert_eq!(outcome(2, &found), Some(Outcome::LeaderDiffers(9)));
        assert_eq!(outcome(0, &found), Some(Outcome::TransferLeadership(peer(2))));
        assert_eq!(outcome(0, &found[..2]), Some(Outcome::AwaitsNextLeader));
        assert_eq!(
            outcome(1, &found[..2]),
            Some(Outcome::Settled { last_seq: 9, confirms: false })
        );
        assert_eq!(outcome(2, &found[..2]), None);
    }

    /// A catch-up ends with a later state than that of the tick, which lacks what was removed meanwhile.
    #[test]
    fn copies_that_are_ahead_by_removals_do_not_depose_their_leader() {
        let found = [(21, Copied), (2, Copied), (2, Copied)];
        assert_eq!(outcome(0, &found), Some(Outcome::LacksContent(9)));
    }

    #[test]
    fn content_is_replaced_only_by_that_of_a_majority_or_a_confirmed_replica() {
        let [right, wrong, unread] = [Some(1), Some(2), None].map(|content| (7, content, Reopened));
        let differs = Some(Outcome::Differs(digest(7, Some(2)), digest(7, Some(1))));
        assert_eq!(reports(1, &[right, wrong, right]).outcome(), differs);
        assert_eq!(reports(1, &[right, wrong, (7, Some(1), Copied)]).outcome(), differs);
        assert_eq!(reports(1, &[(7, Some(1), Confirmed), wrong]).outcome(), differs);
        assert_eq!(
            reports(0, &[wrong, right, right]).outcome(),
            Some(Outcome::TransferLeadership(peer(1)))
        );
        assert_eq!(reports(1, &[wrong, right, unread]).outcome(), Some(Outcome::LacksContent(9)));
        assert!(!reports(1, &[wrong, right]).are_enough());
    }
}
