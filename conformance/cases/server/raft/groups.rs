//! Groups of members whose owners add up numbers.

use std::time::Duration;

use nats_server::raft::core::MembershipError;
use nats_server::raft::wire::EntryKind;

use super::group::Group;

crate::cases! {
    "server/raft_test.go",
    library everybody_adds_the_same => ["TestNRGSimple", "TestNRGChainOfBlocksRunInLockstep"],
    library a_snapshot_and_a_restart => ["TestNRGSnapshotAndRestart"],
    library a_leader_is_found_after_all_have_forgotten_it => ["TestNRGRecoverFromFollowingNoLeader", "TestNRGInlineStepdown"],
    library observers_apply => ["TestNRGObserverMode"],
    library everybody_votes_for_the_first_candidate => ["TestNRGSimpleElection"],
    library the_preferred_member_leads_next => ["TestNRGLeaderTransfer"],
    library a_term_from_isolation_is_taken_over => ["TestNRGAssumeHighTermAfterCandidateIsolation"],
    library leaders_that_lose_their_log_come_back => ["TestNRGHeartbeatOnLeaderChange"],
    library an_entry_of_one_member_alone_goes => ["TestNRGWALEntryWithoutQuorumMustTruncate"],
    library an_entry_waits_for_a_quorum => ["TestNRGDontRejectAppendEntryFromReplay"],
    library who_comes_back_catches_up => ["TestNRGSimpleCatchup", "TestNRGChainOfBlocksStopAndCatchUp"],
    library who_comes_back_gets_a_snapshot => ["TestNRGSnapshotCatchup"],
    library a_follower_is_removed => ["TestNRGProposeRemovePeer", "TestNRGProposeRemovePeerConcurrent"],
    library a_removal_needs_those_who_stay => ["TestNRGProposeRemovePeerQuorum"],
    library a_leader_is_removed => ["TestNRGProposeRemovePeerLeader", "TestNRGRemoveLeaderPeerDeadlockBug"],
    library the_last_member_stays => ["TestNRGProposeRemovePeerAll"],
    library a_restart_brings_no_removed_member_back => ["TestNRGLeaderResurrectsRemovedPeers"],
    library servers_become_members => ["TestNRGAddPeers"],
    library new_members_alone_are_no_majority => ["TestNRGDisjointMajorities"],
    library a_group_shrinks_to_one_and_grows => ["TestNRGSingleNodeElection"],
    library who_knows_how_far_others_are => ["TestNRGTrackPeerLag", "TestNRGTrackPeerActive"],
    library a_removal_reaches_the_removed_later => ["TestNRGPartitionedPeerRemove"],
    library an_addition_outlives_its_leader => ["TestNRGPeerAddAndPartitionLeader"],
    library half_of_a_grown_group_elects_nobody => ["TestNRGLeaderWithoutQuorumAfterPeerAdd"],
    library a_removed_member_elects_nobody => ["TestNRGRemovedPeerVoteDoesNotElectLeader"],
}

fn everybody_adds_the_same() {
    crate::exercises!("gap_areas", "8.1");
    let mut group = Group::new(3);
    let mut sum = 0;
    for number in [22, -11, -10].into_iter().chain(1..50) {
        group.add(number);
        sum += number;
        group.until_all_have(sum);
        let logs: Vec<_> = group.members.iter().map(|member| &member.node.log).collect();
        assert!(logs.iter().all(|log| *log == logs[0]));
    }
}

fn a_snapshot_and_a_restart() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let follower = group.followers()[0];
    for number in 0..1000 {
        group.add(number);
        if number == 250 {
            group.until_all_have(250 * 251 / 2);
            group.snap(leader);
            group.snap(follower);
            group.stop(follower);
        }
    }
    group.restart(follower);
    group.until_all_have(1000 * 999 / 2);
}

fn a_leader_is_found_after_all_have_forgotten_it() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let term = group.members[leader].node.core.term();
    group.tell(leader, |node, now| node.core.step_down(now, None, |_| false)).unwrap();
    assert!(!group.members[leader].node.core.is_leader());
    for at in 0..3 {
        group.tell(at, |node, now| node.core.pause(now));
    }
    group.run(Duration::from_secs(20));
    assert_eq!(group.leader(), None);
    for at in 0..3 {
        group.tell(at, |node, now| node.core.resume(now));
    }
    let leader = group.await_leader();
    assert!(group.members[leader].node.core.term() > term);
}

fn observers_apply() {
    let mut group = Group::new(3);
    group.await_leader();
    let followers = group.followers();
    for at in &followers {
        group.tell(*at, |node, now| node.core.set_observer(now, true));
    }
    (1..4).for_each(|number| group.add(number));
    group.until_all_have(6);
    assert!(followers.iter().all(|at| group.members[*at].node.core.is_observer()));
}

fn everybody_votes_for_the_first_candidate() {
    crate::exercises!("gap_areas", "8.8");
    let mut group = Group::new(9);
    let leader = group.await_leader();
    let term = group.members[leader].node.core.term();
    group.tell(leader, |node, now| node.core.step_down(now, None, |_| true)).unwrap();
    group.until(|group| group.leader().is_some_and(|at| at != leader));
    let candidate = group.members[group.leader().unwrap()].id;
    for member in &group.members {
        let core = &member.node.core;
        assert_eq!((core.term(), core.vote()), (term + 1, Some(candidate)));
    }
}

fn the_preferred_member_leads_next() {
    crate::exercises!("gap_areas", "8.4");
    let mut group = Group::new(3);
    for _ in 0..5 {
        let leader = group.await_leader();
        group.run(Duration::from_secs(2));
        let preferred = group.followers()[1];
        let id = group.members[preferred].id;
        group.tell(leader, |node, now| node.core.step_down(now, Some(id), |_| true)).unwrap();
        group.run(Duration::from_millis(100));
        assert_eq!(group.leader(), Some(preferred));
        let mut entries = group.members[preferred].node.log.values().flat_map(|e| e.entries());
        assert!(entries.any(|e| e.kind == EntryKind::LeaderTransfer && e.data == id.0));
    }
}

fn a_term_from_isolation_is_taken_over() {
    let mut group = Group::new(3);
    group.await_leader();
    let alone = group.followers()[0];
    group.members[alone].part = 1;
    group.run(Duration::from_secs(200));
    let term = group.members[alone].node.core.term();
    assert!(term > 10);
    group.members[alone].part = 0;
    group.run(Duration::from_secs(10));
    group.add(1);
    group.until_all_have(1);
    assert!(group.members.iter().all(|member| member.node.core.term() >= term));
    assert!(!group.members[alone].node.core.is_candidate());
}

fn leaders_that_lose_their_log_come_back() {
    let mut group = Group::new(3);
    for round in 1..=10 {
        [22, -11, -10].into_iter().for_each(|number| group.add(number));
        group.until_all_have(round);
        let leader = group.await_leader();
        group.stop(leader);
        group.restart_empty(leader);
        group.await_leader();
    }
}

/// An entry that only the leader has, which then stops.
fn entry_of_one(group: &mut Group) -> usize {
    let leader = group.await_leader();
    group.members[leader].part = 1;
    group.add(5);
    group.run(Duration::from_millis(1));
    group.stop(leader);
    group.members[leader].part = 0;
    leader
}

fn an_entry_of_one_member_alone_goes() {
    for number in [0, 11] {
        let mut group = Group::new(3);
        let leader = entry_of_one(&mut group);
        if number > 0 {
            group.add(number);
        }
        group.await_leader();
        group.restart(leader);
        group.until_all_have(number);
        group.until(|group| {
            let content = |at: usize| {
                let log = group.members[at].node.log.values();
                log.map(|entry| (entry.header.term, entry.index(), entry.header.leader))
                    .collect::<Vec<_>>()
            };
            content(0) == content(1) && content(1) == content(2)
        });
    }
}

fn an_entry_waits_for_a_quorum() {
    for restarts in [false, true] {
        let mut group = Group::new(3);
        let leader = group.await_leader();
        let followers = group.followers();
        followers.iter().for_each(|at| group.stop(*at));
        group.add(10);
        group.run(Duration::from_secs(1));
        assert_eq!(group.members[leader].sum, 0);
        if restarts {
            group.stop(leader);
            group.restart(leader);
        }
        group.restart(followers[0]);
        group.until_all_have(10);
    }
}

fn who_comes_back_catches_up() {
    let mut group = Group::new(3);
    let mut sum = 0;
    for round in 0..50 {
        group.await_leader();
        let stopped = round % 3;
        group.stop(stopped);
        group.await_leader();
        for number in 1..4 {
            group.add(number);
            sum += number;
        }
        group.until_all_have(sum);
        assert_eq!(group.members[stopped].sum, sum - 6);
        if round % 2 == 0 {
            let leader = group.leader().unwrap();
            group.tell(leader, |node, now| node.core.step_down(now, None, |_| true)).unwrap();
        }
        group.restart(stopped);
        group.until_all_have(sum);
    }
}

fn who_comes_back_gets_a_snapshot() {
    for restarts in [false, true] {
        let mut group = Group::new(3);
        let leader = group.await_leader();
        let followers = group.followers();
        group.stop(followers[0]);
        group.add(10);
        group.until_all_have(10);
        group.stop(followers[1]);
        group.snap(leader);
        group.add(10);
        if restarts {
            group.stop(leader);
            group.restart(leader);
        }
        group.restart(followers[0]);
        group.until_all_have(20);
        assert!(group.members[followers[0]].node.snapshot.is_some());
    }
}

/// Has the leader remove a member.
fn remove(group: &mut Group, at: usize) -> Result<(), MembershipError> {
    let (leader, id) = (group.leader().unwrap(), group.members[at].id);
    group.tell(leader, |node, now| node.core.remove_peer(now, id))
}

fn changes(group: &Group, at: usize) -> bool {
    group.members[at].node.core.changing().is_some()
}

fn a_follower_is_removed() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let followers = group.followers();
    followers.iter().for_each(|at| group.members[*at].part = 1);
    remove(&mut group, followers[0]).unwrap();
    assert!(changes(&group, leader));
    assert_eq!(remove(&mut group, followers[1]), Err(MembershipError::InProgress));
    followers.iter().for_each(|at| group.members[*at].part = 0);
    group.until(|group| group.members.iter().all(|member| member.node.core.size() == 2));
}

fn a_removal_needs_those_who_stay() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let followers = group.followers();
    group.members[followers[0]].part = 1;
    remove(&mut group, followers[1]).unwrap();
    group.run(Duration::from_secs(1));
    assert!(changes(&group, leader));
    group.members[followers[0]].part = 0;
    group.until(|group| !changes(group, leader));
}

fn a_leader_is_removed() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let followers = group.followers();
    group.members[followers[0]].part = 1;
    remove(&mut group, leader).unwrap();
    group.run(Duration::from_secs(1));
    // Its own copy of the entry does not count.
    assert!(changes(&group, leader));
    group.members[followers[0]].part = 0;
    group.until(|group| group.members[leader].removed);
    let next = group.await_leader();
    assert_ne!(next, leader);
    assert_eq!((group.members[next].node.core.peers().len(), changes(&group, next)), (2, false));
}

fn the_last_member_stays() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    for at in group.followers() {
        remove(&mut group, at).unwrap();
        group.until(|group| !changes(group, leader));
    }
    assert_eq!(group.members[leader].node.core.peers(), [group.members[leader].id]);
    assert_eq!(remove(&mut group, leader), Err(MembershipError::Last));
}

fn a_restart_brings_no_removed_member_back() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    let followers = group.followers();
    remove(&mut group, followers[0]).unwrap();
    group.until(|group| !changes(group, leader));
    group.stop(leader);
    group.stop(followers[1]);
    for at in [leader, followers[1]] {
        group.restart(at);
        assert_eq!(group.members[leader].node.core.peers().len(), 2);
    }
}

fn servers_become_members() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    assert_eq!(group.members[leader].node.core.size(), 3);
    for _ in 0..6 {
        group.join();
    }
    group.until(|group| group.sizes() == [9; 9]);
}

fn new_members_alone_are_no_majority() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    group.run(Duration::from_secs(1));
    for at in group.followers() {
        group.members[at].part = 1;
    }
    group.join();
    group.join();
    group.run(Duration::from_secs(5));
    let core = &group.members[leader].node.core;
    assert_eq!((core.size(), core.changing().is_some()), (4, true));
}

fn a_group_shrinks_to_one_and_grows() {
    let mut group = Group::new(3);
    for _ in 0..2 {
        let leader = group.await_leader();
        remove(&mut group, leader).unwrap();
        group.until(|group| group.members[leader].removed);
        group.stop(leader);
        assert!(!changes(&group, leader));
    }
    let leader = group.await_leader();
    assert_eq!(group.members[leader].node.core.size(), 1);
    [1, 10, 100].into_iter().for_each(|number| group.add(number));
    group.until_all_have(111);
    group.join();
    group.join();
    group.until(|group| group.sizes() == [3; 3] && !changes(group, leader));
    group.until_all_have(111);
}

fn who_knows_how_far_others_are() {
    let mut group = Group::new(3);
    for round in 1..=2 {
        for _ in 0..5 {
            group.add(10);
        }
        group.until_all_have(50 * round);
        group.run(Duration::from_millis(50));
        let (now, leader) = (group.now, group.leader().unwrap());
        for (at, member) in group.members.iter().enumerate() {
            for info in member.node.core.peer_infos(now) {
                let known = at == leader || info.id == group.members[leader].id;
                assert_eq!((info.lag, info.current), (0, known || info.id == member.id));
                let recently = info.heard.is_none_or(|at| now.since(at) < Duration::from_secs(1));
                assert!(recently && (info.heard.is_some() || !known || info.id == member.id));
            }
        }
        group.tell(leader, |node, now| node.core.step_down(now, None, |_| true)).unwrap();
    }
}

fn a_removal_reaches_the_removed_later() {
    let mut group = Group::new(2);
    let leader = group.await_leader();
    let follower = group.followers()[0];
    group.run(Duration::from_secs(1));
    group.members[leader].part = 1;
    remove(&mut group, follower).unwrap();
    group.tell(follower, |node, now| node.core.campaign_first(now));
    group.run(Duration::from_secs(1));
    assert_eq!((group.members[leader].node.core.size(), changes(&group, leader)), (1, false));
    let core = &group.members[follower].node.core;
    assert_eq!((core.is_leader(), core.size(), core.changing()), (false, 2, None));
    group.members[leader].part = 0;
    group.until(|group| group.members[follower].node.core.size() == 1);
}

fn an_addition_outlives_its_leader() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    group.run(Duration::from_secs(1));
    group.cuts_off_adding_leader = Some(0);
    group.join();
    group.until(|group| group.members[leader].part == 1);
    group.until(|group| group.leader().is_some_and(|at| at != leader));
    let sizes = |group: &Group| {
        let others = group.members.iter().filter(|member| member.part == 0);
        others.map(|member| member.node.core.size()).collect::<Vec<_>>()
    };
    group.until(|group| sizes(group) == [4; 3]);
    group.members[leader].part = 0;
    group.until(|group| group.sizes() == [4; 4] && !changes(group, leader));
}

fn half_of_a_grown_group_elects_nobody() {
    let mut group = Group::new(3);
    let leader = group.await_leader();
    group.run(Duration::from_secs(1));
    group.cuts_off_adding_leader = Some(1);
    group.join();
    group.until(|group| group.members[leader].part == 1);
    group.run(Duration::from_secs(30));
    let leaders = group.members.iter().filter(|member| member.node.core.is_leader());
    assert_eq!(leaders.count(), 0);
    group.members.iter_mut().for_each(|member| member.part = 0);
    group.await_leader();
    group.until(|group| group.sizes() == [4; 4]);
}

fn a_removed_member_elects_nobody() {
    let mut group = Group::new(4);
    group.await_leader();
    group.run(Duration::from_secs(1));
    let [_, other, removed] = group.followers()[..] else { panic!("there are three") };
    group.members[removed].part = 1;
    remove(&mut group, removed).unwrap();
    group.until(|group| group.sizes().iter().filter(|size| **size == 3).count() == 3);
    group.members[other].part = 1;
    group.tell(other, |node, now| node.core.campaign_first(now));
    group.run(Duration::from_secs(30));
    let leads = |at: usize| group.members[at].node.core.is_leader();
    assert!(!leads(other) && !leads(removed));
}
