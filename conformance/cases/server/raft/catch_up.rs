//! How a follower gets what it lacks, and how a leader sends it.

use std::time::Duration;

use bytes::Bytes;
use nats_server::raft::core::{Action, Source};
use nats_server::raft::wire::{AppendEntryResponse, PeerId};

use super::node::{NATS0, NATS1, Node, again, heartbeat, message};

crate::cases! {
    "server/raft_test.go",
    library entries_with_a_quorum_stay => ["TestNRGCatchupDoesNotTruncateUncommittedEntriesWithQuorum"],
    library entries_without_a_quorum_go => ["TestNRGCatchupCanTruncateMultipleEntriesWithoutQuorum"],
    library committed_entries_stay_when_old_ones_come_again => ["TestNRGCatchupDoesNotTruncateCommittedEntriesDuringRedelivery"],
    library an_empty_log_takes_the_leaders_term => ["TestNRGCatchupFromNewLeaderWithIncorrectPterm"],
    library a_later_term_ends_a_catch_up => ["TestNRGCancelCatchupWhenDetectingHigherTermDuringVoteRequest", "TestNRGRejectAppendEntryDuringCatchupFromPreviousLeader"],
    library only_live_messages_are_acknowledged => ["TestNRGCatchupDontCountTowardQuorum", "TestNRGDelayedMessagesAfterCatchupDontCountTowardQuorum"],
    library a_catch_up_that_was_given_up_is_over => ["TestNRGIgnoreEntryAfterCanceledCatchup"],
    library a_catch_up_goes_on_undisturbed => ["TestNRGNewEntriesFromOldLeaderResetsWALDuringCatchup"],
    library two_catch_ups_do_not_cut_each_other => ["TestNRGParallelCatchupRollback"],
    library a_term_stays_during_a_catch_up => ["TestNRGTermDoesntRollBackToPtermOnCatchup"],
    library a_leader_sends_what_is_missing => ["TestNRGLeaderCatchupHandling"],
    library a_second_request_replaces_the_first => ["TestNRGCatchupRerequestDoesNotOrphanProgressQueue"],
    library who_catches_up_is_not_current => ["TestNRGHealthCheckWaitForCatchup", "TestNRGHealthCheckWaitForDoubleCatchup"],
    not_applicable "TestNRGCatchupFollowerNoWaitGroupLeakWhenGoRoutineFails" => "a catch-up has no goroutine and no wait group that could be left behind",
}

fn entries_with_a_quorum_stay() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (0, 0)));
    node.live(&message((NATS0, 1, 1), (1, 1)));
    node.live(&message((NATS0, 1, 1), (1, 2)));
    assert_eq!((node.core.commit(), node.last()), (1, (1, 3)));
    // The next leader has another third entry, and this is its fourth.
    let missed = message((NATS1, 2, 1), (1, 2));
    let trigger = message((NATS1, 2, 1), (2, 3));
    node.live(&trigger);
    assert_eq!((node.last(), node.core.commit()), ((1, 2), 1));
    assert_eq!(node.catching_up_from(), Some((1, 2)));
    node.caught_up(&again(&missed, 2));
    node.caught_up(&again(&trigger, 2));
    assert_eq!(
        (node.last(), node.leader_of(2), node.leader_of(4)),
        ((2, 4), Some(NATS0), Some(NATS1))
    );
    node.live(&heartbeat((NATS1, 2, 4), (2, 4)));
    assert_eq!((node.core.commit(), node.core.catching_up()), (4, None));
}

fn entries_without_a_quorum_go() {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..3 {
        node.live(&message((NATS0, 1, index.min(1)), (index.min(1), index)));
    }
    assert_eq!((node.core.commit(), node.last()), (1, (1, 3)));
    // The next leader has its own entries from the second on.
    let entries: Vec<_> =
        [(1, 1), (2, 2), (2, 3)].map(|at| again(&message((NATS1, 2, 1), at), 2)).into();
    node.live(&message((NATS1, 2, 1), (2, 3)));
    assert_eq!(node.catching_up_from(), Some((1, 2)));
    // The leader answers with what it thinks comes next, which shows another difference.
    node.caught_up(&entries[1]);
    assert_eq!((node.last(), node.core.catching_up()), ((1, 1), None));
    node.live(&heartbeat((NATS1, 2, 2), (2, 4)));
    assert_eq!((node.catching_up_from(), node.core.commit()), (Some((1, 1)), 1));
    for entry in &entries {
        node.caught_up(entry);
    }
    assert_eq!((node.last(), node.leader_of(4)), ((2, 4), Some(NATS1)));
    node.live(&heartbeat((NATS1, 2, 4), (2, 4)));
    assert_eq!((node.core.commit(), node.core.catching_up()), (4, None));
}

fn committed_entries_stay_when_old_ones_come_again() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let first = message((NATS0, 1, 0), (0, 0));
    node.live(&first);
    node.live(&message((NATS0, 1, 1), (1, 1)));
    node.live(&heartbeat((NATS0, 1, 2), (1, 2)));
    node.live(&message((NATS0, 1, 1), (1, 2)));
    node.live(&first);
    assert_eq!((node.core.commit(), node.last()), (2, (1, 3)));
    node.live(&heartbeat((NATS0, 1, 3), (1, 3)));
    assert_eq!(node.core.commit(), 3);
}

fn an_empty_log_takes_the_leaders_term() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let beat = heartbeat((NATS0, 1, 1), (1, 1));
    node.live(&beat);
    assert_eq!((node.core.commit(), node.catching_up_from()), (0, Some((0, 0))));
    // The leader names a term for the entry before its first.
    node.caught_up(&message((NATS0, 1, 0), (1, 0)));
    assert_eq!((node.last(), node.leader_of(1)), ((1, 1), Some(NATS0)));
    node.live(&beat);
    assert_eq!(node.core.commit(), 1);
}

fn a_later_term_ends_a_catch_up() {
    for names_term in [true, false] {
        let again = |entry| if names_term { again(&entry, 1) } else { entry };
        let mut node = Node::among(&[NATS0, NATS1]);
        let second = message((NATS0, 1, 1), (1, 1));
        node.live(&second);
        assert_eq!(node.catching_up_from(), Some((0, 0)));
        let inbox = node.inbox();
        node.caught_up(&again(message((NATS0, 1, 0), (0, 0))));
        assert_eq!(node.last(), (1, 1));
        assert!(node.vote(5, (1, 2), NATS1).granted);
        assert_eq!(node.core.catching_up(), None);
        // What the old leader still sends is not taken, live or not.
        node.deliver(Source::CatchUp(inbox), &again(second.clone()));
        node.live(&second);
        assert_eq!(node.last(), (1, 1));
    }
}

fn only_live_messages_are_acknowledged() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let entries: Vec<_> =
        (0..3).map(|index| message((NATS0, 1, index.min(1)), (index.min(1), index))).collect();
    let answer = node.live(&entries[2]).unwrap();
    assert_eq!((answer.success, answer.index), (false, 0));
    assert!(node.done.iter().any(|action| matches!(action, Action::Answer { inbox: Some(_), .. })));
    for entry in &entries[..2] {
        assert_eq!(node.caught_up(&again(entry, 1)), None);
    }
    assert_eq!((node.last(), node.core.commit()), ((1, 2), 1));
    // Live ones that were delayed prove nothing about the end of the log either.
    for entry in &entries[..2] {
        assert_eq!(node.live(entry), None);
    }
    let answer = node.live(&entries[2]).unwrap();
    assert_eq!((answer.success, answer.index), (true, 3));
    assert!(
        !node.done.iter().any(|action| matches!(action, Action::Answer { inbox: Some(_), .. }))
    );
}

fn a_catch_up_that_was_given_up_is_over() {
    let mut node = Node::among(&[NATS0, NATS1]);
    node.live(&message((NATS0, 1, 0), (1, 1)));
    let inbox = node.inbox();
    // Nothing arrives, and at last the member gives up.
    while node.core.catching_up().is_some() {
        node.campaign();
    }
    node.deliver(Source::CatchUp(inbox), &message((NATS0, 1, 0), (0, 0)));
    assert_eq!(node.last(), (0, 0));
}

fn a_catch_up_goes_on_undisturbed() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let entries: Vec<_> =
        (0..3).map(|index| message((NATS0, 20, 0), (20 * index.min(1), index))).collect();
    node.live(&entries[1]);
    let inbox = node.inbox();
    node.caught_up(&again(&entries[0], 20));
    assert_eq!(node.last(), (20, 1));
    // An old leader sends, even after the catch-up has stalled.
    node.now = node.now.after(Duration::from_secs(3));
    let answer = node.live(&message((NATS1, 1, 0), (0, 0))).unwrap();
    assert_eq!((answer.success, answer.index, answer.term), (false, 1, 20));
    node.live(&message((NATS1, 1, 0), (1, 1)));
    assert_eq!((node.last(), node.inbox()), ((20, 1), inbox));
    // Entries of the catch-up are taken also after it has ended.
    node.caught_up(&again(&entries[1], 20));
    node.live(&heartbeat((NATS0, 20, 0), (20, 2)));
    assert_eq!((node.last(), node.core.catching_up()), ((20, 2), None));
    node.deliver(Source::CatchUp(inbox), &again(&entries[2], 20));
    assert_eq!(node.last(), (20, 3));
}

fn two_catch_ups_do_not_cut_each_other() {
    let mut node = Node::among(&[NATS0, NATS1]);
    let entries = [(0, 0), (1, 1)].map(|at| again(&message((NATS0, 1, 0), at), 1));
    node.live(&message((NATS0, 1, 0), (1, 1)));
    let inbox = node.inbox();
    for entry in &entries {
        node.caught_up(entry);
    }
    let answer = node.live(&heartbeat((NATS0, 1, 0), (1, 2))).unwrap();
    assert_eq!((answer.success, answer.term, answer.index), (true, 1, 2));
    node.deliver(Source::CatchUp(inbox), &entries[0]);
    assert_eq!(node.last(), (1, 2));
}

fn a_term_stays_during_a_catch_up() {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..6 {
        node.live(&message((NATS0, 1, 0), (index.min(1), index)));
    }
    let answer = node.live(&heartbeat((NATS1, 2, 0), (2, 7))).unwrap();
    assert_eq!((answer.success, answer.term, answer.index), (false, 1, 6));
    assert_eq!(node.core.term(), 2);
    node.caught_up(&again(&message((NATS1, 2, 0), (1, 6)), 2));
    assert_eq!((node.core.term(), node.last()), (2, (2, 7)));
}

/// What a leader sends to a follower that asks for entries after `(term, index)`.
fn requested(
    node: &mut Node,
    peer: PeerId,
    (term, index): (u64, u64),
    inbox: &'static str,
) -> Vec<Action> {
    node.take();
    let refusal = AppendEntryResponse { term, index, peer, success: false };
    node.core.append_response(node.now, refusal, Some(Bytes::from_static(inbox.as_bytes())), None);
    node.work();
    let sends = |action: &Action| {
        matches!(action, Action::SendEntries { .. } | Action::SendSnapshot { .. })
    };
    node.take().into_iter().filter(sends).collect()
}

fn leader_with_entries(entries: u64) -> Node {
    let mut node = Node::among(&[NATS0, NATS1]);
    for index in 0..entries {
        node.live(&message((NATS0, 1, 0), (index.min(1), index)));
    }
    node.lead();
    node
}

fn a_leader_sends_what_is_missing() {
    let mut node = leader_with_entries(3);
    let term = node.core.term();
    let sent = |inbox, first| Action::SendEntries {
        peer: NATS1,
        to: Bytes::from_static(inbox),
        first,
        last: 4,
        term,
    };
    assert_eq!(requested(&mut node, NATS1, (1, 1), "a"), [sent(b"a", 2)]);
    // A follower with entries of a term that this log does not have there begins further back.
    assert_eq!(requested(&mut node, NATS1, (1, 3), "b"), [sent(b"b", 4)]);
    // A snapshot replaces what is not in the log any more.
    node.answer(NATS0, term, 4);
    node.apply(2);
    node.core.sent(node.now, NATS1, 4, 5);
    node.snap(b"state");
    let actions = requested(&mut node, NATS1, (1, 1), "c");
    let [Action::SendSnapshot { header, .. }, entries] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert_eq!((header.prev_term, header.prev_index, header.term), (1, 2, term));
    assert_eq!(*entries, sent(b"c", 3));
}

fn a_second_request_replaces_the_first() {
    let mut node = leader_with_entries(3);
    requested(&mut node, NATS1, (0, 0), "one");
    // It asks again while the first part of the answer is sent.
    requested(&mut node, NATS1, (1, 1), "two");
    node.core.sent(node.now, NATS1, 1, 3);
    node.pass(Duration::from_millis(100));
    let to = |node: &mut Node| {
        node.take().into_iter().find_map(|action| match action {
            Action::SendEntries { to, first, .. } => Some((to, first)),
            _ => None,
        })
    };
    assert_eq!(to(&mut node), None);
    node.core.sent(node.now, NATS1, 2, 3);
    node.pass(Duration::from_millis(100));
    assert_eq!(to(&mut node), Some((Bytes::from_static(b"two"), 3)));
}

fn who_catches_up_is_not_current() {
    let mut node = Node::among(&[NATS0]);
    let current = |node: &Node| node.core.is_current(node.now);
    let entries: Vec<_> =
        (0..3).map(|index| again(&message((NATS0, 1, index), (index.min(1), index)), 1)).collect();
    let beats = [2, 3].map(|index| heartbeat((NATS0, 1, index), (1, index)));
    let ahead = node.live(&beats[0]);
    assert_eq!(ahead.map(|answer| answer.success), Some(false));
    node.caught_up(&entries[0]);
    assert!(!current(&node));
    // The leader goes on meanwhile.
    node.live(&beats[1]);
    assert_eq!((node.last(), current(&node)), ((1, 1), false));
    node.caught_up(&entries[1]);
    node.apply(1);
    assert_eq!((node.last(), node.core.commit(), current(&node)), ((1, 2), 1, false));
    // Having reached the first target, it learns that there is more.
    node.live(&beats[1]);
    let target = node.core.catching_up().unwrap().target;
    assert_eq!((node.catching_up_from(), target.index), (Some((1, 2)), 3));
    node.caught_up(&entries[2]);
    node.apply(2);
    assert!(!current(&node));
    node.live(&beats[1]);
    assert_eq!((node.core.catching_up(), node.core.commit(), current(&node)), (None, 3, false));
    node.apply(3);
    assert!(current(&node));
}
