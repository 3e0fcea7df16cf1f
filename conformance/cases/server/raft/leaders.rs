//! What a leader appends and commits.

use std::time::Duration;

use nats_server::raft::core::{Action, ProposeError};
use nats_server::raft::wire::{AppendEntryResponse, Batch, EntryKind};

use super::node::{NATS0, NATS1, NATS2, NATS3, Node, heartbeat, message};

crate::cases! {
    "server/raft_test.go",
    library a_new_leader_commits_what_it_inherited => ["TestNRGAppendEntryCanEstablishQuorumAfterLeaderChange"],
    library a_majority_commits => ["TestNRGQuorumAccounting"],
    library answers_of_earlier_terms_do_not_count => ["TestNRGRevalidateQuorumAfterLeaderChange", "TestNRGIgnoreTrackResponseWhenNotLeader"],
    library only_entries_of_its_own_term_commit_others => ["TestNRGOnlyCommitIfCurrentTerm"],
    library followers_append_nothing => ["TestNRGSendAppendEntryNotLeader"],
    library proposals_name_their_term => ["TestNRGTermFencedProposals"],
    library a_leader_with_a_backlog_steps_down => ["TestNRGLeaderStepsDownIfOverrun"],
    library a_refusal_does_not_touch_the_log => ["TestNRGNoResetOnAppendEntryResponse"],
    library forwarded_entries_wait_for_the_owner => ["TestNRGIgnoreForwardedProposalIfNotCaughtUpLeader"],
    library the_quorum_is_who_was_heard => ["TestNRGLostQuorum", "TestNRGQuorumAfterLeaderStepdown"],
    library a_lost_quorum_is_noticed_before_proposing => [],
    library reads_need_no_entry => [],
    library the_lag_of_peers => ["TestNRGPeersResponse"],
    not_applicable "TestNRGProcessAppendEntryResponseTermRace" => "a test for the race detector; the compiler refuses unlocked access",
}

fn a_new_leader_commits_what_it_inherited() {
    let mut node = Node::among(&[NATS0]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.lead();
    assert_eq!((node.last(), node.core.commit()), ((2, 2), 0));
    node.answer(NATS0, 2, 2);
    assert_eq!(node.core.commit(), 2);
    let leads = |node: &mut Node| {
        let leads = |action: &Action| matches!(action, Action::Leader { leading: true, .. });
        node.take().iter().any(leads)
    };
    assert!(!leads(&mut node));
    node.apply(2);
    assert!(leads(&mut node));
}

fn a_majority_commits() {
    let mut node = Node::among(&[NATS0, NATS1, NATS2, NATS3]);
    assert_eq!((node.core.size(), node.core.quorum()), (5, 3));
    node.lead();
    node.answer(NATS1, 1, 1);
    node.answer(NATS1, 1, 1);
    assert_eq!(node.core.commit(), 0);
    node.answer(NATS2, 1, 1);
    assert_eq!(node.core.commit(), 1);
}

fn answers_of_earlier_terms_do_not_count() {
    let mut node = Node::among(&[NATS0, NATS1, NATS2, NATS3]);
    node.lead();
    node.answer(NATS1, 1, 1);
    assert_eq!(node.core.commit(), 0);
    node.core.step_down(node.now, None, |_| false).unwrap();
    // Now nobody's answer counts.
    node.answer(NATS2, 1, 1);
    node.answer(NATS3, 1, 1);
    assert_eq!(node.core.commit(), 0);
    node.lead();
    assert_eq!(node.last(), (2, 2));
    // The first member may have lost the entry since.
    node.answer(NATS2, 2, 2);
    assert_eq!(node.core.commit(), 0);
    node.answer(NATS1, 2, 2);
    assert_eq!(node.core.commit(), 2);
}

fn only_entries_of_its_own_term_commit_others() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.live(&message((NATS0, 2, 0), (1, 1)));
    node.lead();
    assert_eq!(node.last(), (3, 3));
    // Two of three have the entries of earlier terms. Another leader could still replace them.
    node.answer(NATS1, 1, 1);
    node.answer(NATS1, 2, 2);
    assert_eq!(node.core.commit(), 0);
    node.answer(NATS1, 3, 3);
    assert_eq!(node.core.commit(), 3);
}

fn followers_append_nothing() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.take();
    let batch = Batch::of(EntryKind::Normal, b"");
    assert_eq!(node.core.propose(node.now, 0, batch), Err(ProposeError::NotLeader));
    assert!(!node.core.forwarded(node.now, b""));
    node.work();
    assert_eq!((node.last(), node.take()), ((0, 0), vec![]));
}

fn proposals_name_their_term() {
    let mut node = Node::alone();
    node.lead();
    node.apply(1);
    let propose = |node: &mut Node, term| {
        let mut batch = Batch::of(EntryKind::Normal, b"one");
        assert!(batch.push(EntryKind::Normal, &[b"t", b"wo"]));
        let proposed = node.core.propose(node.now, term, batch);
        node.work();
        proposed
    };
    assert_eq!(propose(&mut node, 1), Ok(2));
    assert_eq!(
        node.log[&2].entries().map(|entry| entry.data).collect::<Vec<_>>(),
        [b"one", b"two"]
    );
    for term in [0, 2] {
        assert_eq!(propose(&mut node, term), Err(ProposeError::NotLeader));
    }
    assert!(node.core.is_leader());
    node.take();
    node.core.step_down(node.now, None, |_| true).unwrap();
    node.work();
    let told = Action::Leader { leader: None, leading: false, term: 1 };
    assert!(node.take().contains(&told));
    node.lead();
    // Who still believes in the earlier term is refused.
    assert_eq!(propose(&mut node, 1), Err(ProposeError::NotLeader));
    assert_eq!(propose(&mut node, 2), Ok(4));
    node.apply(4);
    assert!(node.core.forwarded(node.now, b"forwarded"));
}

fn a_leader_with_a_backlog_steps_down() {
    const MANY: u64 = 100_000;
    let propose = |node: &mut Node| {
        let batch = Batch::of(EntryKind::Normal, b"");
        let proposed = node.core.propose(node.now, node.core.term(), batch);
        node.work();
        node.take();
        proposed
    };
    // Entries that are not committed, and entries that are not applied.
    for others in [&[NATS0, NATS1][..], &[]] {
        let mut node = Node::among(others);
        assert!(propose(&mut node).is_err());
        node.lead();
        for index in 2..=MANY + 1 {
            assert_eq!(propose(&mut node), Ok(index));
        }
        assert_eq!(propose(&mut node), Err(ProposeError::Overrun));
        assert!(!node.core.is_leader());
    }
}

fn a_refusal_does_not_touch_the_log() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    let last = (node.propose(), node.last()).1;
    let refusal = AppendEntryResponse { term: 2, index: 0, peer: NATS0, success: false };
    node.core.append_response(node.now, refusal, None, None);
    assert_eq!((node.core.is_leader(), node.core.term(), node.last()), (false, 2, last));
}

fn forwarded_entries_wait_for_the_owner() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    node.answer(NATS0, 1, 1);
    assert!(!node.core.forwarded(node.now, b"early"));
    assert_eq!(node.last(), (1, 1));
    node.apply(1);
    assert!(node.core.forwarded(node.now, b"late"));
}

fn the_quorum_is_who_was_heard() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let quorum = |node: &Node| node.core.has_quorum(node.now);
    assert!(!quorum(&node));
    assert!(node.campaign());
    assert!(!quorum(&node));
    // A vote is a sign of life.
    node.grant(NATS0, false);
    assert!(node.core.is_leader() && quorum(&node));
    node.answer(NATS1, 1, 1);
    // Who hands over still knows whom it has heard.
    node.core.step_down(node.now, None, |_| true).unwrap();
    assert!(quorum(&node));
    for peer in [NATS0, NATS1] {
        assert!(node.core.last_heard(peer).is_some());
    }
    // A follower only hears its leader.
    node.live(&heartbeat((NATS0, 2, 0), (1, 2)));
    assert!(quorum(&node));
    node.live(&heartbeat((NATS1, 3, 0), (1, 2)));
    assert!(node.core.last_heard(NATS0).is_none() && node.core.last_heard(NATS1).is_some());
}

fn a_lost_quorum_is_noticed_before_proposing() {
    crate::exercises!("gap_areas", "8.6");
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    let last = node.last();
    let propose = |node: &mut Node, after| {
        let now = node.now.after(Duration::from_secs(after));
        node.core.propose(now, 1, Batch::of(EntryKind::Normal, b""))
    };
    assert_eq!(propose(&mut node, 9), Ok(2));
    // Nobody has answered since the election.
    assert_eq!(propose(&mut node, 11), Err(ProposeError::QuorumLost));
    assert_eq!((node.core.last().index, node.core.is_leader()), (last.1 + 1, false));
}

fn reads_need_no_entry() {
    crate::exercises!("gap_areas", "8.7");
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    node.answer(NATS0, 1, 1);
    // The owner must have seen everything that earlier leaders committed.
    assert_eq!(node.core.read(node.now), Err(ProposeError::NotLeader));
    node.apply(1);
    let (last, first) = (node.last(), node.core.read(node.now).unwrap());
    let second = node.core.read(node.now).unwrap();
    node.work();
    let rounds: Vec<_> = node
        .take()
        .into_iter()
        .filter_map(|action| match action {
            Action::Publish { round, .. } => round,
            _ => None,
        })
        .collect();
    assert_eq!((rounds, node.last()), (vec![first, second], last));
    // An answer to another message does not confirm them; one to the second confirms both.
    node.answer(NATS0, 1, 1);
    assert_eq!(node.take(), []);
    let answer = AppendEntryResponse { term: 1, index: 1, peer: NATS1, success: true };
    node.core.append_response(node.now, answer, None, Some(second));
    node.work();
    let read = [first, second].map(|round| Action::Read { round, index: 1 });
    assert_eq!(node.take(), read);
}

fn the_lag_of_peers() {
    let mut node = Node::among(&[NATS0, NATS1, NATS2]);
    node.lead();
    for _ in 2..=10 {
        node.propose();
    }
    node.answer(NATS1, 1, 3);
    node.answer(NATS2, 1, 10);
    node.answer(NATS0, 1, 10);
    let infos = |node: &Node| {
        let infos = node.core.peer_infos(node.now).into_iter();
        infos.map(|info| (info.id, info.current, info.lag)).collect::<Vec<_>>()
    };
    assert_eq!(node.core.commit(), 10);
    let own = node.core.id();
    assert_eq!(
        infos(&node),
        [(NATS0, true, 0), (NATS2, true, 0), (own, true, 0), (NATS1, false, 7)]
    );

    let mut node = Node::among(&[NATS0, NATS1]);
    assert_eq!(infos(&node), [(NATS0, false, 0), (own, true, 0), (NATS1, false, 0)]);
    node.live(&heartbeat((NATS0, 1, 0), (0, 0)));
    assert_eq!(infos(&node), [(NATS0, true, 0), (own, true, 0), (NATS1, false, 0)]);
}
