//! What the owner of a group is given, and what it says.

use std::time::Duration;

use nats_server::raft::core::{Action, ELECTION_TIMEOUT};
use nats_server::raft::wire::EntryKind;

use super::node::{NATS0, NATS1, Node, entry, heartbeat, message};

crate::cases! {
    "server/raft_test.go",
    library processed_and_applied => ["TestNRGProcessed"],
    library who_has_to_apply_is_not_current => ["TestNRGHealthCheckWaitForPendingCommitsWhenPaused"],
    library the_owner_starts_again_from_the_snapshot => ["TestNRGDrainAndReplaySnapshot"],
    library observers_wait_before_they_campaign => ["TestNRGElectionTimerAfterObserver"],
}

fn processed_and_applied() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let follow = |node: &mut Node, index: u64| {
        node.live(&message((NATS0, 1, index), (index.min(1), index)));
        node.live(&heartbeat((NATS0, 1, index + 1), (1, index + 1)));
        assert_eq!((node.core.commit(), node.core.released()), (index + 1, index + 1));
    };
    (0..3).for_each(|index| follow(&mut node, index));
    for (processed, applied) in [(1, 0), (2, 1), (3, 3)] {
        node.core.processed(processed, applied);
        assert_eq!(node.core.applied(), applied);
        // Only who has processed everything campaigns.
        assert_eq!(node.would_campaign(), processed == 3);
    }
    (3..5).for_each(|index| follow(&mut node, index));
    assert_eq!(node.core.applied(), 3);
    // Nothing is applied that was not processed.
    node.core.processed(4, 5);
    assert_eq!(node.core.applied(), 4);
}

fn who_has_to_apply_is_not_current() {
    let mut node = Node::among(&[NATS0]);
    let current = |node: &Node| node.core.is_current(node.now);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    assert!(!current(&node));
    node.live(&message((NATS0, 1, 1), (1, 1)));
    assert!(!current(&node));
    node.apply(1);
    assert!(current(&node));
    node.core.pause(node.now);
    assert!(current(&node));
    node.live(&heartbeat((NATS0, 1, 2), (1, 2)));
    assert!(!current(&node));
    node.core.resume(node.now);
    assert!(!current(&node));
    node.apply(2);
    assert!(current(&node));
}

fn given(node: &mut Node) -> Vec<(u64, u64)> {
    node.work();
    let given = |action| match action {
        Action::Commit { first, last } => Some((first, last)),
        _ => None,
    };
    node.take().into_iter().filter_map(given).collect()
}

fn the_owner_starts_again_from_the_snapshot() {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..3 {
        node.live(&message((NATS0, 1, 0), (index.min(1), index)));
    }
    node.live(&heartbeat((NATS0, 1, 3), (1, 3)));
    assert_eq!(given(&mut node), [(1, 3)]);
    // Without a snapshot there is nothing to start from.
    assert!(!node.core.replay(node.now) && !node.core.is_paused());
    node.apply(1);
    node.snap(b"state");
    assert!(node.core.replay(node.now) && node.core.is_paused());
    assert_eq!((node.core.released(), node.core.commit()), (1, 3));
    node.core.resume(node.now);
    assert_eq!((node.core.is_paused(), given(&mut node)), (false, vec![(2, 3)]));
    // Entries that come meanwhile are given afterwards, however often it starts again.
    assert!(node.core.replay(node.now));
    node.live(&message((NATS0, 1, 3), (1, 3)));
    node.live(&heartbeat((NATS0, 1, 4), (1, 4)));
    assert!(node.core.replay(node.now));
    assert_eq!((node.core.released(), node.core.commit(), given(&mut node)), (1, 4, vec![]));
    node.core.resume(node.now);
    assert_eq!(given(&mut node), [(2, 4)]);
}

fn observers_wait_before_they_campaign() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.core.set_observer(node.now, true);
    for _ in 0..20 {
        assert!(!node.campaign());
    }
    node.core.set_observer(node.now, false);
    assert!(node.core.deadline().since(node.now) >= ELECTION_TIMEOUT.0);
    assert!(node.campaign());
    // A leader that steps down does not choose an observer as its successor.
    let mut node = Node::among(&[NATS0, NATS1]);
    node.core.set_observer(node.now, true);
    node.live(&entry((NATS0, 1, 0), (0, 0), EntryKind::LeaderTransfer, &node.core.id().0));
    node.pass(Duration::from_millis(20));
    assert!(!node.core.is_candidate());
}
