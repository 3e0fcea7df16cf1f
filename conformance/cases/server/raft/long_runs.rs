//! Groups over minutes of their own time.

use std::time::Duration;

use nats_server::base::Rng;
use nats_server::raft::wire::{Batch, EntryKind};

use super::group::Group;

crate::cases! {
    "server/jetstream_cluster_long_test.go",
    library random_stops_and_snapshots => ["TestLongNRGChainOfBlocks"],
    library a_removed_member_may_return_later => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterPeerRemovalAndServerBroughtBack"],
}

/// Each number adds this much to a sum, and a random part that stays below it. So a sum tells how many it has.
const ONE: i64 = 1 << 40;

fn random_stops_and_snapshots() {
    for seed in 0..4 {
        let (mut group, mut rng) = (Group::new(3), Rng::from_seed(seed));
        // The sum after each count of numbers, as the first member to get there had it.
        let mut history = std::collections::BTreeMap::new();
        for step in 0..3000 {
            let at = rng.below(3) as usize;
            let choice = rng.below(29);
            let stopped = Vec::from_iter((0..3).filter(|at| !group.members[*at].up));
            match choice {
                0..3 if step % 10 == 0 => group.stop(at),
                3..5 if step % 10 == 0 => (0..3).for_each(|at| group.stop(at)),
                5..8 => stopped.into_iter().take(1).for_each(|at| group.restart(at)),
                8..11 | 25.. => stopped.into_iter().for_each(|at| group.restart(at)),
                11..13 if group.members[at].up && has_news(&group, at) => group.snap(at),
                21..25 => group.run(Duration::from_millis(rng.below(250))),
                _ => propose(&mut group, ONE + rng.below(1 << 20) as i64),
            }
            for member in &group.members {
                let known = *history.entry(member.sum / ONE).or_insert(member.sum);
                assert_eq!(member.sum, known, "seed {seed}, step {step}");
            }
            if choice >= 25 {
                group.await_leader();
                let highest = *history.last_key_value().unwrap().1;
                group.until(|group| {
                    let sum = group.members[0].sum;
                    sum >= highest && group.members.iter().all(|member| member.sum == sum)
                });
            }
        }
        assert!(history.len() > 100, "seed {seed}: only {} sums", history.len());
    }
}

/// Whether a member has applied numbers since its last snapshot, and is not busy with catching up.
fn has_news(group: &Group, at: usize) -> bool {
    let member = &group.members[at];
    let saved = member.node.snapshot.as_ref().map_or(&[0; 8][..], |snapshot| &snapshot.data);
    saved != member.sum.to_le_bytes() && member.node.catching_up_from().is_none()
}

/// Proposes to the leader, if there is one.
fn propose(group: &mut Group, number: i64) {
    if let Some(leader) = group.leader() {
        let batch = Batch::of(EntryKind::Normal, &number.to_le_bytes());
        group.tell(leader, |node, now| node.core.propose(now, node.core.term(), batch)).unwrap();
    }
}

/// The wait is five minutes, which no case with processes has.
fn a_removed_member_may_return_later() {
    let mut group = Group::new(5);
    let leader = group.await_leader();
    let gone = group.followers()[0];
    let id = group.members[gone].id;
    let size = |group: &Group| group.members[group.leader().unwrap_or(leader)].node.core.size();
    group.stop(gone);
    group.run(Duration::from_secs(20));
    assert_eq!(size(&group), 5);
    group.tell(leader, |node, now| node.core.remove_peer(now, id)).unwrap();
    group.until(|group| group.sizes() == [4; 4]);
    group.run(Duration::from_secs(5 * 60));
    assert_eq!(size(&group), 4);
    group.restart(gone);
    group.until(|group| size(group) == 5);
}
