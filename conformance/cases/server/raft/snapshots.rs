//! Snapshots of the owner's state.

use nats_server::raft::core::{Core, Position, SnapshotError};
use nats_server::raft::wire::{AppendEntryResponse, Batch, EntryKind};

use super::node::{NATS0, NATS1, Node, SELF, again, entry, heartbeat, message, snapshot};

crate::cases! {
    "server/raft_test.go",
    library a_snapshot_stays_when_the_log_is_cut => ["TestNRGDontRemoveSnapshotIfTruncateToApplied", "TestNRGSnapshotAndTruncateToApplied"],
    library there_is_no_second_snapshot_of_the_same => ["TestNRGIgnoreDoubleSnapshot"],
    library a_restart_does_not_apply_the_snapshot => ["TestNRGSnapshotRecovery"],
    library one_snapshot_at_a_time => ["TestNRGInstallSnapshotFromCheckpoint", "TestNRGForcedInstallSnapshotAbortsInProgressCheckpoint"],
    library followers_that_catch_up_hold_snapshots_back => ["TestNRGInstallSnapshotForce"],
    library after_a_leaders_snapshot_there_is_nothing_new => ["TestNRGInstallSnapshotFromCheckpointAfterTruncateToSnapshot"],
    library a_snapshot_in_an_entry_is_saved => ["TestNRGSendSnapshotInstallsSnapshot"],
    library entries_after_a_leaders_snapshot_stay => ["TestNRGApplyCommitDoesNotResetWALAtSnapshotBoundary"],
    library snapshots_have_the_committed_members => ["TestNRGSnapshotExcludesUncommittedMembershipChange"],
    not_applicable "TestNRGAppendEntriesSeqStopsOnRangeBreak" => "a test of Go's range functions; entries are read one at a time",
    not_applicable "TestNRGSnapshotCheckpointNodeClosed" => "a stopped member does not exist any more, so nobody can ask it for a snapshot",
}

/// A follower with `entries` entries, all committed and applied.
fn applied(entries: u64) -> Node {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..entries {
        node.live(&message((NATS0, 1, 0), (index.min(1), index)));
    }
    node.live(&heartbeat((NATS0, 1, entries), (1, entries)));
    node.apply(entries);
    node
}

fn a_snapshot_stays_when_the_log_is_cut() {
    let mut node = applied(1);
    node.snap(b"one");
    node.live(&message((NATS0, 1, 1), (1, 1)));
    node.live(&heartbeat((NATS1, 2, 1), (1, 1)));
    assert_eq!((node.last(), node.core.snapshot().index), ((1, 1), 1));

    // It leads for a while, and has an entry that nobody else gets.
    let mut node = applied(2);
    node.lead();
    node.answer(NATS1, 2, 3);
    node.apply(3);
    node.snap(b"three");
    assert!(node.log.is_empty());
    node.propose();
    assert_eq!((node.core.commit(), node.log.len()), (3, 1));
    node.live(&heartbeat((NATS1, 3, 3), (2, 3)));
    assert_eq!((node.core.commit(), node.core.applied(), node.log.len()), (3, 3, 0));
    assert_eq!(node.core.snapshot(), Position { term: 2, index: 3 });
}

fn there_is_no_second_snapshot_of_the_same() {
    let mut node = applied(1);
    node.live(&message((NATS0, 2, 1), (1, 1)));
    assert_eq!((node.last(), node.core.term()), ((2, 2), 2));
    node.snap(b"");
    assert_eq!(node.core.snapshot(), Position { term: 1, index: 1 });
    assert_eq!(node.core.begin_snapshot(false), Err(SnapshotError::Nothing));
    assert_eq!(node.core.snapshot(), Position { term: 1, index: 1 });
}

fn a_restart_does_not_apply_the_snapshot() {
    let mut node = applied(1);
    node.snap(b"");
    node.restart();
    let core = Core::new(node.now, node.start.clone());
    assert_eq!((core.last().index, core.commit(), core.applied()), (1, 1, 0));
}

fn one_snapshot_at_a_time() {
    crate::exercises!("gap_areas", "8.5");
    let mut node = applied(1);
    let first = node.core.begin_snapshot(false).unwrap();
    assert_eq!(first.end, Position { term: 1, index: 1 });
    assert_eq!(node.core.begin_snapshot(false), Err(SnapshotError::InProgress));
    assert!(node.core.finish_snapshot(&first));
    assert!(!node.core.wants_snapshot(&first) && !node.core.finish_snapshot(&first));

    node.live(&message((NATS0, 1, 1), (1, 1)));
    node.live(&heartbeat((NATS0, 1, 2), (1, 2)));
    node.apply(2);
    let given_up = node.core.begin_snapshot(false).unwrap();
    node.core.abort_snapshot(&given_up);
    assert!(!node.core.finish_snapshot(&given_up));

    // One at shutdown replaces one under way, which ends later and changes nothing.
    let slow = node.core.begin_snapshot(false).unwrap();
    let forced = node.core.begin_snapshot(true).unwrap();
    assert!(!node.core.wants_snapshot(&slow));
    node.core.abort_snapshot(&slow);
    assert!(!node.core.finish_snapshot(&slow) && node.core.finish_snapshot(&forced));
    assert_eq!(node.core.snapshot().index, 2);

    // So does one that a leader sends.
    node.live(&message((NATS0, 1, 2), (1, 2)));
    node.live(&heartbeat((NATS0, 1, 3), (1, 3)));
    node.apply(3);
    let slow = node.core.begin_snapshot(false).unwrap();
    node.live(&heartbeat((NATS0, 1, 9), (1, 9)));
    node.caught_up(&snapshot((NATS0, 1, 9), (1, 9), &[SELF, NATS0, NATS1], b"nine"));
    assert!(!node.core.finish_snapshot(&slow));
    assert_eq!(node.core.snapshot().index, 9);
}

fn followers_that_catch_up_hold_snapshots_back() {
    let mut node = applied(1);
    node.lead();
    let refusal = AppendEntryResponse { term: 0, index: 0, peer: NATS1, success: false };
    node.core.append_response(node.now, refusal, Some("inbox".into()), None);
    assert_eq!(node.core.begin_snapshot(false), Err(SnapshotError::CatchUps));
    let forced = node.core.begin_snapshot(true).unwrap();
    assert!(node.core.finish_snapshot(&forced));
    assert_eq!(node.core.snapshot().index, 1);
}

fn after_a_leaders_snapshot_there_is_nothing_new() {
    crate::exercises!("gap_areas", "8.3");
    let mut node = applied(1);
    node.snap(b"");
    node.live(&heartbeat((NATS0, 1, 100), (1, 100)));
    node.caught_up(&snapshot((NATS0, 1, 100), (1, 100), &[SELF, NATS0, NATS1], b"catch-up"));
    assert_eq!((node.core.snapshot().index, node.core.applied()), (100, 1));
    assert_eq!(node.core.begin_snapshot(false), Err(SnapshotError::Nothing));
    node.apply(100);
    assert_eq!(node.core.begin_snapshot(false), Err(SnapshotError::Nothing));
    node.live(&message((NATS0, 1, 100), (1, 100)));
    node.live(&heartbeat((NATS0, 1, 101), (1, 101)));
    node.apply(101);
    assert_eq!(node.core.begin_snapshot(false).unwrap().end.index, 101);
    assert_eq!(node.snapshot.as_ref().unwrap().data, "catch-up");
    assert_eq!(node.log.keys().copied().collect::<Vec<_>>(), [101]);
}

fn a_snapshot_in_an_entry_is_saved() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.lead();
    node.answer(NATS0, 1, 1);
    assert!(node.snapshot.is_none());
    // A stream that gets replicas sends its state so.
    let batch = Batch::of(EntryKind::Snapshot, b"snapshot_data");
    assert_eq!(node.core.propose(node.now, 1, batch), Ok(2));
    node.work();
    assert!(node.snapshot.is_none());
    node.answer(NATS0, 1, 2);
    let saved = node.snapshot.clone().unwrap();
    assert_eq!((saved.term, saved.index, &saved.data[..]), (1, 1, &b"snapshot_data"[..]));
    assert!(node.core.replay(node.now));
}

fn entries_after_a_leaders_snapshot_stay() {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..3 {
        node.live(&message((NATS0, 1, 0), (index.min(1), index)));
    }
    node.live(&heartbeat((NATS0, 1, 0), (1, 4)));
    node.caught_up(&snapshot((NATS0, 1, 2), (1, 2), &[SELF, NATS0, NATS1], b""));
    assert_eq!((node.core.commit(), node.last(), node.log.len()), (2, (1, 3), 1));
    node.caught_up(&again(&message((NATS0, 1, 0), (1, 3)), 1));
    node.live(&heartbeat((NATS0, 1, 3), (1, 4)));
    assert_eq!((node.core.commit(), node.log.len()), (3, 2));
}

fn snapshots_have_the_committed_members() {
    for (kind, size) in [(EntryKind::AddPeer, 2), (EntryKind::RemovePeer, 3)] {
        let others = [NATS0, NATS1];
        let mut node = Node::among(&others[..size - 1]);
        node.live(&message((NATS0, 1, 0), (0, 0)));
        node.live(&entry((NATS0, 1, 1), (1, 1), kind, &NATS1.0));
        assert_eq!((node.core.changing(), node.core.size()), (Some(NATS1), 5 - size));
        node.apply(1);
        node.snap(b"");
        let saved = node.snapshot.unwrap();
        assert_eq!(
            (saved.index, saved.peers.size, saved.peers.peers.len()),
            (1, size as u32, size)
        );
        assert_eq!(saved.peers.peers.contains(&NATS1), size == 3);
    }
}
