//! Changes of the members, as one member sees them.

use nats_server::raft::core::MembershipError;
use nats_server::raft::wire::{EntryKind, PeerId};

use super::node::{NATS0, NATS1, NATS2, NATS3, Node, SELF, entry, heartbeat, message, state};

crate::cases! {
    "server/raft_test.go",
    library a_replaced_addition_is_undone => ["TestNRGTruncateWALRevertsUncommittedAddPeer", "TestNRGUncommittedMembershipChangeGetsTruncated"],
    library a_replaced_removal_is_undone => ["TestNRGTruncateWALRevertsUncommittedRemovePeer"],
    library members_are_evicted_without_an_entry => ["TestNRGEvictPeers"],
    library a_new_leader_finishes_the_change_of_another => ["TestNRGUncommittedMembershipChangeOnNewLeader", "TestNRGUncommittedMembershipChangeOnNewLeaderForwardedRemovePeerProposal"],
    library unknown_peers_are_not_removed => ["TestNRGProposeRemovePeerNonExistent", "TestNRGForwardedRemovePeerProposalNonExistent"],
    library a_known_member_is_added_again => ["TestNRGReplayAddPeerKeepsClusterSize"],
    library peers_outside_a_managed_group_are_observed => ["TestNRGTrackPeerObserved", "TestNRGTrackPeerAutoAddOnlyUnmanaged"],
}

/// A member that has a change of its members as its second, uncommitted entry: as a leader, as a
/// follower, or found after a restart.
fn with_change(others: &[PeerId], kind: EntryKind, way: u8) -> Node {
    let mut node = Node::among(others);
    if way == 0 {
        node.lead();
        node.answer(NATS0, 1, 1);
        match kind {
            EntryKind::AddPeer => node.core.add_peer(node.now, NATS1).unwrap(),
            _ => node.core.remove_peer(node.now, NATS1).unwrap(),
        }
        node.work();
    } else {
        node.live(&message((NATS0, 1, 1), (0, 0)));
        node.live(&entry((NATS0, 1, 1), (1, 1), kind, &NATS1.0));
        if way == 2 {
            node.restart();
        }
    }
    assert_eq!((node.last(), node.core.commit()), ((1, 2), 1));
    assert_eq!(node.core.changing(), Some(NATS1));
    node
}

fn a_replaced_addition_is_undone() {
    crate::exercises!("gap_areas", "8.2");
    for way in 0..3 {
        let mut node = with_change(&[NATS0], EntryKind::AddPeer, way);
        assert_eq!((node.core.peers().len(), node.core.size(), node.core.quorum()), (3, 3, 2));
        // What is saved has only what is committed.
        assert_eq!(node.start.saved.peers.peers.len(), 2);
        node.live(&heartbeat((NATS0, 1, 1), (1, 2)));
        assert_eq!(node.core.changing(), Some(NATS1));
        node.live(&message((NATS0, 2, 1), (1, 1)));
        assert_eq!((node.core.peers().len(), node.core.size(), node.core.quorum()), (2, 2, 2));
        assert_eq!((node.core.changing(), node.core.peers().contains(&NATS1)), (None, false));
    }
}

fn a_replaced_removal_is_undone() {
    for way in 0..3 {
        let mut node = with_change(&[NATS0, NATS1], EntryKind::RemovePeer, way);
        assert_eq!((node.core.peers().len(), node.core.size(), node.core.quorum()), (2, 2, 2));
        assert!(!node.core.has_removed(node.now, NATS1));
        node.live(&message((NATS0, 2, 1), (1, 1)));
        assert_eq!((node.core.peers().len(), node.core.size(), node.core.quorum()), (3, 3, 2));
        assert_eq!((node.core.changing(), node.core.has_removed(node.now, NATS1)), (None, false));
    }
}

/// A member of a managed group that has lost its leader.
fn stuck(others: &[PeerId]) -> Node {
    let mut node = Node::with(&[], |start| {
        start.managed = true;
        start.saved.peers = state(&[&[SELF], others].concat());
    });
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node
}

/// The same, with a change of its members that is not committed.
fn stuck_with(others: &[PeerId], kind: EntryKind, peer: PeerId) -> Node {
    let mut node = stuck(others);
    node.live(&entry((NATS0, 1, 0), (1, 1), kind, &peer.0));
    forget_leader(&mut node);
    node
}

fn forget_leader(node: &mut Node) {
    // A candidate that gets no vote shows that nobody leads.
    node.vote(node.core.term() + 1, (0, 0), NATS3);
    assert_eq!(node.core.leader(), None);
}

fn evict(node: &mut Node, peers: &[PeerId]) -> Result<Vec<PeerId>, MembershipError> {
    let evicted = node.core.evict(node.now, peers);
    node.work();
    evicted
}

fn sizes(node: &Node) -> (usize, usize) {
    (node.core.size(), node.core.quorum())
}

fn members_are_evicted_without_an_entry() {
    // What is refused, and who stays.
    let mut node = Node::among(&[NATS0]);
    assert_eq!(evict(&mut node, &[NATS0]), Err(MembershipError::NotManaged));
    let mut node = stuck(&[NATS0]);
    assert_eq!(evict(&mut node, &[NATS0]), Err(MembershipError::LeaderKnown));
    forget_leader(&mut node);
    assert_eq!(evict(&mut node, &[SELF]), Ok(vec![]));
    assert_eq!(evict(&mut node, &[NATS1]), Ok(vec![]));
    assert_eq!(evict(&mut node, &[NATS0]), Ok(vec![NATS0]));
    assert_eq!((sizes(&node), node.core.has_removed(node.now, NATS0)), ((1, 1), true));
    assert_eq!(evict(&mut node, &[SELF]), Ok(vec![]));
    assert_eq!(node.start.saved.peers.peers, [SELF]);

    // Those left behind must not be able to go on alone.
    let all = [NATS0, NATS1, NATS2, NATS3];
    let mut node = stuck(&all);
    forget_leader(&mut node);
    assert_eq!(evict(&mut node, &[NATS0]), Err(MembershipError::QuorumPossible));
    assert_eq!(evict(&mut node, &[NATS0, NATS1]), Ok(vec![NATS0, NATS1]));
    assert_eq!(node.core.size(), 3);

    // One whose removal is not committed still votes.
    let mut node = stuck_with(&all, EntryKind::RemovePeer, NATS3);
    assert_eq!((node.core.peers().len(), node.core.voters().len()), (4, 5));
    assert_eq!(evict(&mut node, &[NATS0]), Err(MembershipError::QuorumPossible));
    let gone = [NATS0, NATS1, NATS3];
    assert_eq!(evict(&mut node, &gone), Ok(gone.to_vec()));
    assert_eq!((node.core.changing(), node.core.size()), (None, 2));

    // A removal under way of whom is evicted, and of the member itself.
    let mut node = stuck_with(&[NATS0, NATS1], EntryKind::RemovePeer, NATS1);
    assert_eq!(evict(&mut node, &[NATS1]), Ok(vec![NATS1]));
    assert!(node.core.has_removed(node.now, NATS1));
    assert_eq!((sizes(&node), node.core.changing()), ((2, 2), None));
    let mut node = stuck_with(&[NATS0, NATS1], EntryKind::RemovePeer, SELF);
    assert!(!node.core.peers().contains(&SELF));
    assert_eq!(evict(&mut node, &[NATS0, NATS1]), Ok(vec![NATS0, NATS1]));
    assert_eq!((node.core.peers(), sizes(&node)), (&[SELF][..], (1, 1)));
    node.lead();
    let index = node.propose();
    assert_eq!(node.core.commit(), index);

    // An addition under way stays, until the new member is evicted itself.
    let mut node = stuck_with(&[NATS0], EntryKind::AddPeer, NATS1);
    assert_eq!(evict(&mut node, &[NATS0]), Ok(vec![NATS0]));
    assert_eq!((sizes(&node), node.core.changing()), ((2, 2), Some(NATS1)));
    assert_eq!(evict(&mut node, &[NATS1]), Ok(vec![]));
    assert!(!node.core.has_removed(node.now, NATS1));
    assert_eq!((sizes(&node), node.core.changing()), ((1, 1), None));
    // Its entry is still in the log, and changes nothing when a leader commits it.
    node.lead();
    assert_eq!((node.core.commit(), sizes(&node)), (node.last().1, (1, 1)));
    let index = node.propose();
    assert_eq!((node.core.commit(), node.core.peers()), (index, &[SELF][..]));
}

fn a_new_leader_finishes_the_change_of_another() {
    let mut node = Node::among(&[NATS1, NATS2]);
    node.live(&entry((NATS1, 1, 0), (0, 0), EntryKind::RemovePeer, &NATS2.0));
    assert!(!node.core.is_current(node.now));
    node.lead();
    let last = node.last();
    // The driver does the same for a removal that another server forwards.
    assert_eq!(node.core.remove_peer(node.now, NATS1), Err(MembershipError::InProgress));
    assert_eq!((node.last(), node.core.changing()), (last, Some(NATS2)));
}

fn unknown_peers_are_not_removed() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    node.answer(NATS0, 1, 1);
    let last = node.last();
    assert_eq!(node.core.remove_peer(node.now, NATS3), Err(MembershipError::NotFound));
    assert_eq!((node.core.changing(), node.last(), node.core.size()), (None, last, 3));
    assert!(!node.core.has_removed(node.now, NATS3));
    node.core.remove_peer(node.now, NATS1).unwrap();
    assert_eq!(node.core.size(), 2);
}

fn a_known_member_is_added_again() {
    let mut node = Node::among(&[NATS1, NATS2]);
    node.live(&message((NATS1, 2, 0), (0, 0)));
    node.live(&entry((NATS1, 2, 2), (2, 1), EntryKind::AddPeer, &NATS1.0));
    node.restart();
    assert_eq!(sizes(&node), (3, 2));
}

fn peers_outside_a_managed_group_are_observed() {
    let mut node = Node::with(&[NATS0, NATS1], |start| start.managed = true);
    node.lead();
    node.answer(NATS0, 1, 1);
    assert_eq!(node.core.last_heard(NATS2), None);
    let last = node.last();
    node.answer(NATS2, 1, 1);
    assert!(node.core.last_heard(NATS2).is_some() && !node.core.peers().contains(&NATS2));
    assert_eq!(node.last(), last);
    // As a member it is known in the same way. Who was removed is not observed.
    node.core.add_peer(node.now, NATS2).unwrap();
    assert!(node.core.last_heard(NATS2).is_some());
    node.work();
    node.answer(NATS0, 1, 2);
    node.answer(NATS1, 1, 2);
    node.core.remove_peer(node.now, NATS1).unwrap();
    node.work();
    node.answer(NATS0, 1, 3);
    node.answer(NATS2, 1, 3);
    node.answer(NATS1, 1, 3);
    assert_eq!(node.core.last_heard(NATS1), None);

    // The leader of a group that nobody manages adds whom it hears.
    let mut node = Node::among(&[NATS0]);
    node.lead();
    node.answer(NATS0, 1, 1);
    node.answer(NATS1, 0, 0);
    let added = node.log[&2].entries().next().unwrap();
    assert_eq!((added.kind, added.data), (EntryKind::AddPeer, &NATS1.0[..]));
}
