//! Orders of events that random faults rarely or never reach, played to one member of three.

use bytes::Bytes;
use nats_server::base::Mono;
use nats_server::raft::core::{Action, Core, Inbox, Position, Saved, Source, Start, Terms};
use nats_server::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, Header, PeerId, PeerState, VoteRequest,
    VoteResponse,
};
use std::time::Duration;

const OWN: PeerId = PeerId([b'A'; 8]);
const LEADER: PeerId = PeerId([b'B'; 8]);
const THIRD: PeerId = PeerId([b'C'; 8]);
const START: Mono = Mono(1);

fn member(is_new: bool) -> Core {
    member_among(vec![OWN, LEADER, THIRD], is_new)
}

fn member_among(peers: Vec<PeerId>, is_new: bool) -> Core {
    let peers = PeerState { size: peers.len() as u32, peers, ..Default::default() };
    member_with(Saved { peers, ..Default::default() }, is_new)
}

fn member_with(saved: Saved, is_new: bool) -> Core {
    let start = Start {
        id: OWN,
        seed: 1,
        saved,
        new: is_new,
        maybe_lost: false,
        joins: false,
        managed: true,
        observer: false,
    };
    Core::new(START, start)
}

/// An entry of `term` that follows the given one, and commits it.
fn entry(term: u64, (prev_term, prev_index): (u64, u64)) -> AppendEntry {
    let (leader, commit) = (Some(LEADER), prev_index);
    let header = Header { leader, term, commit, prev_term, prev_index, leader_term: 0 };
    Batch::of(EntryKind::Normal, b"data").seal(header)
}

/// Stores what the member wants stored, and returns all its actions.
fn work(core: &mut Core) -> Vec<Action> {
    let (mut all, mut actions) = (Vec::new(), Vec::new());
    loop {
        core.take_actions(&mut actions);
        if actions.is_empty() {
            return all;
        }
        for action in &actions {
            if let Action::Append(entry) = action {
                core.persisted(START, entry.header.term, entry.index());
            }
        }
        all.append(&mut actions);
    }
}

fn live(core: &mut Core, now: Mono, entry: AppendEntry) -> Vec<Action> {
    core.append_entry(now, Source::Live, entry, Bytes::from_static(b"reply"));
    work(core)
}

fn tell_term(core: &mut Core, peer: PeerId, term: u64) -> Vec<Action> {
    core.vote_response(START, VoteResponse { term, peer, granted: false, empty: false });
    work(core)
}

fn acknowledges(actions: &[Action]) -> bool {
    actions.iter().any(|it| matches!(it, Action::Answer { response, .. } if response.success))
}

#[test]
fn an_empty_member_does_not_help_a_deposed_leader() {
    let mut core = member(false);
    let actions = live(&mut core, START, entry(1, (0, 0)));
    assert!(actions.iter().any(|it| matches!(it, Action::RequestVotes(ask) if ask.term == 0)));
    assert!(!acknowledges(&actions));
    assert!(!acknowledges(&tell_term(&mut core, LEADER, 1)));
    assert!(!acknowledges(&live(&mut core, START, entry(1, (1, 1)))));
    assert!(!acknowledges(&tell_term(&mut core, THIRD, 2)));
    assert!(!acknowledges(&live(&mut core, START, entry(1, (1, 2)))));
    assert!(core.may_have_lost_entries());
    assert!(acknowledges(&live(&mut core, START, entry(2, (1, 2)))));
}

#[test]
fn an_empty_member_acknowledges_once_it_knows_the_term() {
    let mut core = member(false);
    live(&mut core, START, entry(1, (0, 0)));
    tell_term(&mut core, LEADER, 1);
    assert!(acknowledges(&tell_term(&mut core, THIRD, 1)));
    assert!(!core.may_have_lost_entries());
}

fn votes(core: &mut Core, candidate: PeerId, term: u64) -> bool {
    let request = VoteRequest { term, last_term: 1, last_index: 1, candidate };
    core.vote_request(START, request, Bytes::from_static(b"reply"));
    work(core).iter().any(|it| matches!(it, Action::Vote { response, .. } if response.granted))
}

#[test]
fn an_empty_member_votes_in_the_next_term_once_all_have_told_theirs() {
    for all_told in [false, true] {
        let mut core = member(false);
        live(&mut core, START, entry(1, (0, 0)));
        tell_term(&mut core, LEADER, 1);
        if all_told {
            tell_term(&mut core, THIRD, 1);
        }
        assert!(!votes(&mut core, THIRD, 1));
        assert_eq!(votes(&mut core, THIRD, 2), all_told);
    }
}

/// Its owner would take all messages of the term for new ones, and deliver them again.
#[test]
fn an_empty_member_has_not_elected_the_leader_that_it_finds() {
    let mut core = member(false);
    live(&mut core, START, entry(1, (0, 0)));
    tell_term(&mut core, LEADER, 1);
    tell_term(&mut core, THIRD, 1);
    assert_eq!(core.vote(), Some(LEADER));
    assert!(!core.has_elected_leader());
    assert!(votes(&mut core, LEADER, 2));
    live(&mut core, START, entry(2, (1, 1)));
    assert!(core.has_elected_leader());
}

#[test]
fn an_empty_member_of_two_votes_at_once() {
    assert!(votes(&mut member_among(vec![OWN, LEADER], false), LEADER, 2));
}

#[test]
fn a_leader_without_committed_entries_is_noticed() {
    // Its log is shorter, or as long with other entries.
    for previous in [(1, 1), (2, 3)] {
        let mut core = member(true);
        for index in 0..4 {
            live(&mut core, START, entry(1, (index.min(1), index)));
        }
        core.processed(3, 3);
        assert!(core.is_healthy(START));
        assert!(live(&mut core, START, entry(2, previous)).contains(&Action::Diverged));
        assert!(!core.is_healthy(START) && core.last().index == 4);
    }
}

#[test]
fn only_a_paced_catch_up_is_answered() {
    let mut core = member(true);
    live(&mut core, START, entry(1, (1, 5)));
    let inbox: Inbox = core.catching_up().expect("it lacks entries").inbox;
    core.append_entry(START, Source::CatchUp(inbox), entry(1, (0, 0)), "reply".into());
    assert!(!acknowledges(&work(&mut core)));
    core.paced_entry(START, inbox, entry(1, (1, 1)), "progress".into());
    let response = AppendEntryResponse { term: 1, index: 2, peer: OWN, success: true };
    let report = Action::Answer { to: "progress".into(), response, inbox: None };
    assert!(work(&mut core).contains(&report));
}

#[test]
fn a_hand_over_lasts_until_the_successor_has_it() {
    let mut core = member(true);
    let now = core.deadline();
    core.tick(now);
    core.vote_response(now, VoteResponse { term: 1, peer: THIRD, granted: true, empty: false });
    core.step_down(now, None, |_| true).expect("it leads");
    for (peer, index) in [(THIRD, 1), (LEADER, 2), (THIRD, 2)] {
        assert_eq!(core.handing_over_to(), Some(THIRD));
        let response = AppendEntryResponse { term: 1, index, peer, success: true };
        core.append_response(now, response, None, None);
    }
    assert_eq!(core.handing_over_to(), None);
}

#[test]
fn a_former_leader_does_not_follow_itself() {
    let mut core = member(true);
    let now = core.deadline();
    core.tick(now);
    core.vote_response(now, VoteResponse { term: 1, peer: THIRD, granted: true, empty: false });
    core.step_down(now, None, |_| true).expect("it leads");
    for action in work(&mut core) {
        if let Action::Publish { entry, .. } = action {
            live(&mut core, now, entry);
        }
    }
    assert_eq!(core.leader(), None);
}

#[test]
fn a_busy_follower_is_healthy_and_a_stuck_one_is_not() {
    let (mut core, mut now) = (member(true), START);
    live(&mut core, now, entry(1, (0, 0)));
    live(&mut core, now, entry(1, (1, 1)));
    assert!(!core.is_healthy(now), "it has applied nothing yet");
    for index in 2..30 {
        // The owner is always one entry behind, and stops at the twentieth.
        core.processed((index - 1).min(20), (index - 1).min(20));
        now = now.after(Duration::from_millis(300));
        live(&mut core, now, entry(1, (1, index)));
        assert!(!core.is_current(now));
        assert_eq!(core.is_healthy(now), index < 25, "at {index}");
    }
}

#[test]
fn a_member_that_has_lost_the_growth_of_its_group_does_not_lead_alone() {
    let (mut core, later) = (member_among(vec![OWN], false), START.after(Duration::from_secs(60)));
    core.set_assigned(vec![OWN, LEADER, THIRD]);
    core.tick(later);
    for peer in [LEADER, THIRD] {
        assert!(core.is_candidate());
        let vote = VoteResponse { term: core.term(), peer, granted: true, empty: true };
        core.vote_response(later, vote);
    }
    assert!(core.is_leader());
}

#[test]
fn the_size_of_a_new_group_does_not_shrink_one_with_a_log() {
    let peers = PeerState { size: 3, peers: vec![OWN, LEADER, THIRD], ..Default::default() };
    let terms = Terms::new(Position { term: 1, index: 5 });
    let mut core = member_with(Saved { peers, terms, ..Default::default() }, false);
    core.set_boot_size(2).unwrap();
    assert_eq!(core.size(), 3);
}
