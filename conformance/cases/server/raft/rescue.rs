//! A lowered quorum, with which the rest of a group gets a leader again.

use std::time::Duration;

use nats_server::raft::core::MembershipError;
use nats_server::raft::wire::EntryKind;

use super::node::{NATS0, NATS1, NATS2, NATS3, Node, SELF, entry, message, state};

crate::cases! {
    "server/raft_test.go",
    library when_the_quorum_can_be_lowered => ["TestNRGRescueQuorum"],
    library it_ends_once_the_ordinary_one_is_as_low => ["TestNRGRescueQuorumRecalc"],
    library a_leaders_list_of_members_does_not_end_it => ["TestNRGRescueQuorumKeptOnPeerState"],
    library it_ends_after_five_minutes => ["TestNRGRescueQuorumExpires"],
    library with_it_votes_of_empty_logs_count => ["TestNRGRescueQuorumCountsEmptyVotes", "TestNRGRescueQuorumEmptyVotesRequireRescue"],
}

/// A member of a group of five with one entry and no leader.
fn stuck() -> Node {
    let mut node = Node::among(&[NATS0, NATS1, NATS2, NATS3]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.vote(2, (0, 0), NATS0);
    assert_eq!((node.core.leader(), node.core.quorum()), (None, 3));
    node
}

fn when_the_quorum_can_be_lowered() {
    let rescue = |node: &mut Node, quorum| node.core.rescue(node.now, quorum);
    let mut node = Node::among(&[NATS0, NATS1, NATS2, NATS3]);
    assert_eq!(rescue(&mut node, 2), Err(MembershipError::EmptyLog));
    node.live(&message((NATS0, 1, 0), (0, 0)));
    assert_eq!(rescue(&mut node, 2), Err(MembershipError::LeaderKnown));

    let mut node = stuck();
    for quorum in [0, 4] {
        assert_eq!(rescue(&mut node, quorum), Err(MembershipError::BadQuorum));
    }
    node.core.set_observer(node.now, true);
    assert_eq!(rescue(&mut node, 2), Err(MembershipError::NotVoting));
    node.core.set_observer(node.now, false);
    for quorum in [3, 2, 1] {
        assert_eq!(rescue(&mut node, quorum), Ok(()));
        assert_eq!((node.core.quorum(), node.core.in_rescue()), (quorum, true));
    }
    assert_eq!(rescue(&mut node, 2), Err(MembershipError::BadQuorum));

    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::RemovePeer, &SELF.0));
    node.vote(2, (0, 0), NATS0);
    assert_eq!(rescue(&mut node, 1), Err(MembershipError::NotVoting));
}

fn it_ends_once_the_ordinary_one_is_as_low() {
    let mut node = stuck();
    node.core.rescue(node.now, 2).unwrap();
    let expected = [(4, 2, true), (3, 2, false), (1, 1, false)];
    for (index, (left, quorum, in_rescue)) in (1..).zip(expected) {
        let peers = state(&[SELF, NATS0, NATS1, NATS2][..left]).encode();
        node.live(&entry((NATS0, 2, 0), (index.min(2), index), EntryKind::PeerState, &peers));
        assert_eq!((node.core.quorum(), node.core.in_rescue()), (quorum, in_rescue));
    }
}

fn a_leaders_list_of_members_does_not_end_it() {
    let mut node = stuck();
    node.core.rescue(node.now, 1).unwrap();
    let peers = state(&[SELF, NATS0, NATS1]).encode();
    node.live(&entry((NATS0, 2, 2), (1, 1), EntryKind::PeerState, &peers));
    assert_eq!((node.core.size(), node.core.quorum(), node.core.in_rescue()), (3, 1, true));
}

fn it_ends_after_five_minutes() {
    let mut node = stuck();
    node.core.rescue(node.now, 2).unwrap();
    node.pass(Duration::from_secs(299));
    assert_eq!(node.core.quorum(), 2);
    assert!(node.core.deadline() <= node.now.after(Duration::from_secs(1)));
    node.pass(Duration::from_secs(1));
    assert_eq!((node.core.quorum(), node.core.in_rescue()), (3, false));
}

fn with_it_votes_of_empty_logs_count() {
    for rescued in [true, false] {
        let mut node = stuck();
        if rescued {
            node.core.rescue(node.now, 2).unwrap();
        }
        assert!(node.campaign());
        node.grant(NATS0, true);
        if !rescued {
            // Even a majority of them is not enough.
            node.grant(NATS1, true);
        }
        assert_eq!(node.core.is_leader(), rescued);
    }
}
