//! What a follower stores, and what it cuts off.

use nats_server::raft::core::Action;
use nats_server::raft::wire::EntryKind;

use super::node::{NATS0, NATS1, Node, SELF, again, entry, heartbeat, message};

crate::cases! {
    "server/raft_test.go",
    library old_leaders_are_refused => ["TestNRGAEFromOldLeader"],
    library a_second_leader_of_a_term_does_not_clear_the_vote => ["TestNRGStepDownOnSameTermDoesntClearVote"],
    library a_term_never_decreases => ["TestNRGTermNoDecreaseAfterWALReset"],
    library a_new_leaders_entry_replaces_an_uncommitted_one => ["TestNRGTruncateDownToCommitted"],
    library a_refused_cut_stops_the_member => ["TestNRGTruncateDownToCommittedWhenTruncateFails"],
    library a_vote_ends_the_old_leaders_term => ["TestNRGRejectNewAppendEntryFromPreviousLeader"],
    library repeated_entries_cut_nothing_off => ["TestNRGReplayOnSnapshotSameTerm", "TestNRGReplayOnSnapshotDifferentTerm"],
    library committed_entries_survive_another_term => ["TestNRGProcessAppendEntryTermMismatchDoesNotRegressCommit"],
    library leaders_and_candidates_follow_a_later_term => ["TestNRGStepdownWithHighestTermDuringCatchup"],
    library a_committed_removal_is_not_undone_by_the_removed => ["TestNRGAppendEntryResurrectsLeader"],
    library a_slow_owner_pauses_the_follower => ["TestNRGFollowerPausesQuorumIfOverrun", "TestNRGSwitchToCandidateResetsQuorumPaused", "TestNRGPausingQuorumCancelsCatchup"],
    library a_catch_up_ends_when_its_leader_dies => [],
}

fn a_catch_up_ends_when_its_leader_dies() {
    crate::exercises!("raft_wire", "message|append entry");
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&heartbeat((NATS0, 1, 0), (1, 5)));
    node.caught_up(&super::node::again(&message((NATS0, 1, 0), (0, 0)), 1));
    assert_eq!(node.last(), (1, 1));
    (0..4).for_each(|_| node.pass(std::time::Duration::from_secs(10)));
    assert!(node.core.term() > 1, "it campaigns");
}

fn old_leaders_are_refused() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.lead();
    assert_eq!(node.core.term(), 2);
    let last = node.last();
    let answer = node.live(&heartbeat((NATS0, 1, 0), (0, 0))).unwrap();
    assert!(!answer.success && answer.term == 2);
    assert!(!node.done.iter().any(|action| matches!(action, Action::Listen(_))));
    assert_eq!((node.last(), node.core.is_leader()), (last, true));
}

fn a_second_leader_of_a_term_does_not_clear_the_vote() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.lead();
    node.live(&heartbeat((NATS1, 1, 0), (1, 1)));
    assert!(node.core.is_leader());
    node.live(&heartbeat((NATS1, 2, 0), (1, 1)));
    assert!(!node.core.is_leader());
    assert_eq!((node.core.term(), node.core.vote()), (2, Some(SELF)));
}

fn a_term_never_decreases() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 20, 0), (0, 0)));
    assert_eq!(node.core.term(), 20);
    let old = message((NATS0, 3, 0), (0, 0));
    assert!(!node.live(&old).unwrap().success);
    assert_eq!(node.core.term(), 20);
    // Nor when the log is lost.
    node.log.clear();
    node.restart();
    assert!(!node.live(&old).unwrap().success);
    assert_eq!((node.core.term(), node.last()), (20, (0, 0)));
}

fn a_new_leaders_entry_replaces_an_uncommitted_one() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.live(&message((NATS0, 1, 1), (1, 1)));
    assert_eq!((node.core.commit(), node.leader_of(2)), (1, Some(NATS0)));
    node.live(&message((NATS1, 2, 1), (1, 1)));
    assert_eq!((node.core.commit(), node.last(), node.leader_of(2)), (1, (2, 2), Some(NATS1)));
    node.live(&heartbeat((NATS1, 2, 2), (2, 2)));
    assert_eq!(node.core.commit(), 2);
}

fn a_refused_cut_stops_the_member() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.live(&message((NATS0, 1, 1), (1, 1)));
    node.live(&message((NATS1, 2, 1), (1, 1)));
    // The cut comes first. If it fails, the group stops: nothing is stored after the old entries,
    // and nobody is told otherwise.
    let order: Vec<_> = node
        .take()
        .into_iter()
        .filter_map(|action| match action {
            Action::Truncate { last: 1 } => Some("cut"),
            Action::Append(_) => Some("store"),
            Action::Answer { .. } => Some("answer"),
            _ => None,
        })
        .collect();
    assert_eq!(order, ["cut", "store", "answer"]);
}

fn a_vote_ends_the_old_leaders_term() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    assert!(node.vote(5, (1, 2), NATS1).granted);
    node.live(&message((NATS0, 1, 1), (1, 1)));
    assert_eq!(node.last(), (1, 1));
}

fn repeated_entries_cut_nothing_off() {
    for term in [1, 2] {
        let mut node = Node::among(&[NATS0, NATS1]);
        let second = message((NATS0, term, 1), (1, 1));
        node.live(&message((NATS0, 1, 0), (0, 0)));
        node.live(&heartbeat((NATS0, 1, 1), (1, 1)));
        node.apply(1);
        node.snap(b"");
        assert_eq!(node.snapshot.as_ref().unwrap().index, 1);
        node.live(&second);
        node.live(&message((NATS0, term, 1), (term, 2)));
        assert_eq!(node.last(), (term, 3));
        // The entry after the snapshot comes again.
        node.live(&second);
        assert_eq!(node.last(), (term, 3));
        node.live(&message((NATS0, term, 1), (term, 3)));
        assert_eq!(node.last(), (term, 4));
    }
}

fn committed_entries_survive_another_term() {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..5 {
        node.live(&message((NATS0, 1, index), (index.min(1), index)));
    }
    node.live(&heartbeat((NATS0, 1, 5), (1, 5)));
    assert_eq!((node.core.commit(), node.last()), (5, (1, 5)));
    node.live(&message((NATS1, 2, 5), (2, 5)));
    assert_eq!((node.core.commit(), node.last()), (5, (1, 5)));
}

fn leaders_and_candidates_follow_a_later_term() {
    let mut node = Node::among(&[NATS0, NATS1]);
    assert!(node.campaign());
    node.live(&again(&message((NATS0, 1, 0), (0, 0)), 10));
    assert_eq!((node.core.term(), node.last()), (10, (1, 1)));
    node.lead();
    assert_eq!((node.core.term(), node.last()), (11, (11, 2)));
    node.live(&again(&message((NATS0, 11, 0), (11, 2)), 20));
    assert_eq!((node.core.term(), node.last().1, node.core.is_leader()), (20, 3, false));
}

fn a_committed_removal_is_not_undone_by_the_removed() {
    let mut node = Node::among(&[NATS0]);
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::RemovePeer, &NATS0.0));
    node.live(&heartbeat((NATS0, 1, 1), (1, 1)));
    assert_eq!((node.core.peers(), node.core.size()), (&[SELF][..], 1));
    node.live(&heartbeat((NATS0, 1, 1), (1, 1)));
    assert_eq!((node.core.peers(), node.core.size()), (&[SELF][..], 1));
}

fn a_slow_owner_pauses_the_follower() {
    const MANY: u64 = 100_000;
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..=MANY {
        node.live(&message((NATS0, 1, index), (index.min(1), index)));
    }
    assert_eq!((node.last().1, node.core.commit()), (MANY + 1, MANY));
    // One more committed entry is too many.
    let beat = heartbeat((NATS0, 1, MANY + 1), (1, MANY + 1));
    assert!(node.live(&beat).is_some());
    assert_eq!(node.live(&beat), None);
    node.apply(MANY + 1 - 10_001);
    assert_eq!(node.live(&beat), None);
    node.apply(MANY + 1 - 10_000);
    assert!(node.live(&beat).unwrap().success);

    // A catch-up ends, too: a snapshot will serve better.
    for index in MANY + 1..2 * MANY - 9_999 {
        node.live(&message((NATS0, 1, index + 1), (1, index)));
    }
    let last = node.last().1;
    node.live(&heartbeat((NATS0, 1, last), (1, last + 5)));
    assert!(node.core.catching_up().is_some());
    let next = again(&message((NATS0, 1, last + 1), (1, last)), 1);
    node.caught_up(&next);
    node.live(&heartbeat((NATS0, 1, last + 1), (1, last + 9)));
    assert!(node.core.catching_up().is_none());
    // Whoever may campaign has applied everything, and takes part again.
    node.apply(node.core.released());
    assert!(node.campaign());
    assert!(node.live(&heartbeat((NATS0, 2, 0), node.last())).unwrap().success);
}
