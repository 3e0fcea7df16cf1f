//! Elections, as one member sees them.

use std::time::Duration;

use nats_server::raft::core::{Action, ELECTION_TIMEOUT, ProposeError};
use nats_server::raft::wire::{Batch, EntryKind};

use super::node::{NATS0, NATS1, Node, SELF, entry, heartbeat, message, snapshot, state};

crate::cases! {
    "server/raft_test.go",
    library who_is_ahead_of_a_candidate_campaigns_soon => ["TestNRGUnsuccessfulVoteRequestCampaignEarly"],
    library old_vote_requests_change_no_timer => ["TestNRGUnsuccessfulVoteRequestDoesntResetElectionTimer"],
    library a_vote_is_saved_before_it_is_asked_for => ["TestNRGDoesntRequestVoteOnWriteError"],
    library a_new_term_forgets_the_vote => ["TestNRGSwitchToCandidateResetsVote"],
    library stepping_down_keeps_the_vote => ["TestNRGMustNotResetVoteOnStepDownOrLeaderTransfer"],
    library a_snapshot_is_applied_before_campaigning => ["TestNRGDontSwitchToCandidateWithInflightSnapshot"],
    library every_snapshot_is_applied_before_campaigning => ["TestNRGDontSwitchToCandidateWithMultipleInflightSnapshots"],
    library whom_an_entry_removes_does_not_campaign => ["TestNRGDontSwitchToCandidateWithInflightSelfMembershipChange"],
    library outsiders_of_managed_groups_do_not_campaign => ["TestNRGDontSwitchToCandidateAsManagedNodeOutsidePeerSet"],
    library new_members_vote_as_if_they_had_data => ["TestNRGInitializeAndScaleUp"],
    library a_leader_is_told_once_it_is_up_to_date => ["TestNRGReportLeaderAfterNoopEntry"],
    library the_preferred_leader_learns_of_another_one => ["TestNRGSignalLeadChangeFalseIfCampaignImmediately"],
    library a_term_stays_after_old_messages => ["TestNRGCandidateDoesntRevertTermAfterOldAE", "TestNRGCandidateDontStepdownDueToLeaderOfPreviousTerm"],
    library a_new_group_of_one => ["TestNRGInitSingleMemRaftNodeDefaults"],
    not_applicable "TestNRGSwitchStateClearsQueues" => "a member has no queues: it appends or refuses a proposal, and counts an answer, when it comes",
    not_applicable "TestNRGProposalFastPath" => "the second way to propose exists to avoid a lock, and the core has none",
}

fn who_is_ahead_of_a_candidate_campaigns_soon() {
    let soon = |node: &Node| node.core.deadline().since(node.now) < Duration::from_millis(800);
    let mut node = Node::alone();
    assert!(node.vote(1, (0, 0), NATS0).granted);
    assert_eq!((node.core.term(), node.core.vote()), (1, Some(NATS0)));
    // Who has voted gives the candidate time.
    assert!(node.core.deadline().since(node.now) >= ELECTION_TIMEOUT.0);

    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    assert!(!node.vote(2, (0, 0), NATS0).granted);
    assert_eq!((node.core.term(), node.core.vote()), (2, None));
    assert!(soon(&node));

    // A candidate that hears of a later term starts over soon.
    assert!(node.campaign());
    assert_eq!(node.core.term(), 3);
    assert!(!node.vote(4, (0, 0), NATS0).granted);
    assert_eq!((node.core.term(), node.core.vote()), (4, None));
    assert!(soon(&node));

    // In its own term, others cannot make it start over.
    assert!(node.campaign());
    let deadline = node.core.deadline();
    assert!(!node.vote(5, (0, 0), NATS0).granted);
    assert_eq!((node.core.term(), node.core.deadline()), (5, deadline));
}

fn old_vote_requests_change_no_timer() {
    let mut follower = Node::among(&[NATS0, NATS1]);
    follower.live(&message((NATS0, 3, 0), (0, 0)));
    let mut leader = Node::among(&[NATS0, NATS1]);
    leader.live(&message((NATS0, 3, 0), (0, 0)));
    leader.lead();
    for node in [&mut follower, &mut leader] {
        let deadline = node.core.deadline();
        assert!(!node.vote(2, (2, 0), NATS1).granted);
        assert_eq!(node.core.deadline(), deadline);
    }
}

fn a_vote_is_saved_before_it_is_asked_for() {
    let mut node = Node::among(&[NATS0, NATS1]);
    assert!(node.campaign());
    // If an action fails, those after it are not carried out.
    let actions = node.take();
    let saves = Action::SaveVote { term: 1, vote: Some(SELF) };
    let saved = actions.iter().position(|action| *action == saves).unwrap();
    let asked = actions.iter().position(|action| matches!(action, Action::RequestVotes(_)));
    assert!(saved < asked.unwrap());
}

fn a_new_term_forgets_the_vote() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.vote(1, (0, 0), NATS0);
    assert!(node.campaign());
    assert_eq!(node.core.term(), 2);
    assert_ne!(node.core.vote(), Some(NATS0));
    assert_eq!((node.start.saved.term, node.start.saved.vote), (2, Some(SELF)));
}

fn stepping_down_keeps_the_vote() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    let vote = node.core.vote();
    node.core.step_down(node.now, None, |_| true).unwrap();
    assert_eq!((node.core.is_leader(), node.core.vote()), (false, vote));

    let mut node = Node::among(&[NATS0, NATS1]);
    node.vote(1, (0, 0), NATS0);
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::LeaderTransfer, &NATS0.0));
    assert_eq!((node.core.term(), node.core.vote()), (1, Some(NATS0)));
}

fn a_snapshot_is_applied_before_campaigning() {
    let mut node = Node::alone();
    node.live(&heartbeat((NATS0, 1, 1), (1, 1)));
    assert_eq!(node.catching_up_from(), Some((0, 0)));
    node.caught_up(&snapshot((NATS0, 1, 1), (1, 1), &[SELF], b""));
    assert_eq!((node.last(), node.core.commit()), ((1, 1), 1));
    node.live(&heartbeat((NATS0, 1, 1), (1, 1)));
    assert!(!node.campaign());
    node.apply(1);
    assert!(node.campaign());
}

fn every_snapshot_is_applied_before_campaigning() {
    let mut node = Node::alone();
    for index in 0..2 {
        let previous = (index.min(1), index);
        node.live(&entry((NATS0, 1, index), previous, EntryKind::Snapshot, b"state"));
        assert_eq!((node.last(), node.core.commit()), ((1, index + 1), index));
    }
    node.live(&heartbeat((NATS0, 1, 2), (1, 2)));
    assert_eq!((node.core.commit(), node.core.applied()), (2, 0));
    for index in 1..=2 {
        assert!(!node.campaign());
        node.apply(index);
    }
    assert!(node.campaign());
}

fn whom_an_entry_removes_does_not_campaign() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.live(&entry((NATS0, 1, 1), (1, 1), EntryKind::RemovePeer, &SELF.0));
    assert!(!node.core.peers().contains(&SELF));
    assert_eq!((node.core.changing(), node.core.leader()), (Some(SELF), Some(NATS0)));
    node.apply(1);
    assert!(!node.campaign());
    // It still notices that nobody leads.
    assert_eq!(node.core.leader(), None);
    // Another leader's entry replaces the removal.
    node.live(&message((NATS1, 2, 1), (1, 1)));
    assert!(node.core.peers().contains(&SELF) && node.core.changing().is_none());
    assert!(node.campaign());
}

fn outsiders_of_managed_groups_do_not_campaign() {
    let others = state(&[NATS0]).encode();
    let mut node = Node::with(&[], |start| start.managed = true);
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::PeerState, &others));
    assert!(!node.core.peers().contains(&SELF));
    assert!(!node.campaign());
    let all = state(&[NATS0, SELF]).encode();
    node.live(&entry((NATS0, 1, 0), (1, 1), EntryKind::PeerState, &all));
    assert!(node.core.peers().contains(&SELF));
    assert!(node.campaign());

    let mut node = Node::alone();
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::PeerState, &others));
    assert!(node.campaign());
}

fn new_members_vote_as_if_they_had_data() {
    let mut node = Node::with(&[], |start| start.joins = true);
    assert!(node.core.is_observer());
    let vote = node.vote(1, (0, 0), NATS0);
    assert_eq!((vote.granted, vote.empty), (true, false));
    assert!(node.core.is_observer());
    // The first entry ends that.
    node.live(&message((NATS0, 1, 1), (0, 0)));
    assert_eq!((node.last(), node.core.is_observer()), ((1, 1), false));

    // Who has lost its log says so.
    node.log.clear();
    node.restart();
    let vote = node.vote(2, (0, 0), NATS1);
    assert_eq!((vote.granted, vote.empty), (true, true));

    // A snapshot of the leader ends it, too.
    let mut node = Node::with(&[], |start| start.joins = true);
    node.live(&heartbeat((NATS0, 2, 1), (1, 1)));
    node.caught_up(&snapshot((NATS0, 2, 1), (1, 1), &[SELF], b""));
    assert!(!node.core.is_observer());

    let vote = Node::alone().vote(3, (0, 0), NATS1);
    assert_eq!((vote.granted, vote.empty), (true, false));
}

fn told(node: &mut Node) -> Option<bool> {
    let told = |action| match action {
        Action::Leader { leading, .. } => Some(leading),
        _ => None,
    };
    node.take().into_iter().filter_map(told).last()
}

fn a_leader_is_told_once_it_is_up_to_date() {
    let mut node = Node::alone();
    assert_eq!((node.core.term(), told(&mut node)), (0, None));
    // The only member wins at once, and appends the first entry of its term.
    assert!(node.campaign());
    assert!(node.core.is_leader());
    assert_eq!((node.core.term(), node.last(), node.core.applied()), (1, (1, 1), 0));
    assert_eq!(told(&mut node), Some(false));
    node.apply(1);
    assert_eq!(told(&mut node), Some(true));
}

fn the_preferred_leader_learns_of_another_one() {
    for leads in [None, Some(false), Some(true)] {
        let mut node = Node::among(&[NATS0, NATS1]);
        node.core.campaign_first(node.now);
        if leads.is_some() {
            assert!(node.campaign());
        }
        if leads == Some(true) {
            node.grant(NATS1, false);
            assert!(node.core.is_leader());
            assert_ne!(told(&mut node), Some(true));
        }
        // A leader can only learn of one in a later term.
        let term = 1 + u64::from(leads == Some(true));
        node.live(&message((NATS0, term, 0), (0, 0)));
        assert_eq!(told(&mut node), Some(false));
        assert!(!node.core.is_leader() && !node.core.is_candidate());
        assert_eq!((node.core.leader(), node.core.term()), (Some(NATS0), term));
    }
}

fn a_term_stays_after_old_messages() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 4, 0), (0, 0)));
    node.vote(8, (4, 1), NATS1);
    assert!(node.campaign());
    assert_eq!(node.core.term(), 9);
    // Its sender still leads in an earlier term, although that is later than the last entry's.
    let answer = node.live(&heartbeat((NATS0, 6, 0), (4, 1))).unwrap();
    assert_eq!((answer.success, answer.term), (false, 9));
    assert!(node.core.is_candidate());
    assert_eq!(node.core.term(), 9);
}

fn a_new_group_of_one() {
    assert_eq!(SELF, nats_server::raft::wire::PeerId::of_server("S-1"));
    let mut node = Node::alone();
    assert_eq!((node.core.id(), node.core.peers(), node.core.size()), (SELF, &[SELF][..], 1));
    assert!(node.core.has_quorum(node.now));
    let proposed = node.core.propose(node.now, 0, Batch::of(EntryKind::Normal, b""));
    assert_eq!(proposed, Err(ProposeError::NotLeader));
    node.lead();
}
