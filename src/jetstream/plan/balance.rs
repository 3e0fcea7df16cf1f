//! Which groups a server offers to their followers, so that all lead about as many.
//!
//! A group only goes to a server that leads at least two fewer. Each move brings the numbers closer, so moves end.
//! While others may be giving, too, a server keeps its share: what it gave beyond that could not return for minutes.

use crate::base::sorted::SortedMap;
use crate::raft::wire::PeerId;

/// A server gives away so many quiet groups in a round, or one that is busy.
const ROUND: usize = 20;

/// Whether a move makes the numbers of leaders more even.
pub fn evens_out(giver: usize, taker: usize) -> bool {
    giver.saturating_sub(taker) >= 2
}

/// One round of a server's offers, for streams or for consumers.
#[derive(Debug)]
pub struct Round {
    leads: usize,
    takers: SortedMap<PeerId, usize>,
    /// How many more groups it may give away, and what they may cost.
    spare: usize,
    left: usize,
}

impl Round {
    /// A round of a server that `leads` so many. `takers` are the others that take groups, with their numbers.
    /// `are_settled` if none of these has changed lately.
    pub fn new(leads: usize, takers: &[(PeerId, usize)], are_settled: bool) -> Self {
        let all = takers.iter().fold(leads, |all, (_, leads)| all.saturating_add(*leads));
        let share = all.div_ceil(takers.len() + 1);
        let spare = leads.saturating_sub(share).max(are_settled.into());
        Self { leads, takers: takers.iter().copied().collect(), spare, left: ROUND }
    }

    fn cost(is_busy: bool) -> usize {
        if is_busy { ROUND } else { 1 }
    }

    /// Whether such a group could still go to some server.
    pub fn has_room(&self, is_busy: bool) -> bool {
        self.spare > 0
            && self.left >= Self::cost(is_busy)
            && self.takers.values().any(|it| evens_out(self.leads, *it))
    }

    /// The follower that is offered a group, if any.
    pub fn offer(&mut self, followers: &[PeerId], is_busy: bool) -> Option<PeerId> {
        let (spare, left) =
            (self.spare.checked_sub(1)?, self.left.checked_sub(Self::cost(is_busy))?);
        let takers = self.takers.iter_mut().filter(|(id, _)| followers.contains(id));
        let (taker, leads) = takers
            .min_by_key(|(_, leads)| **leads)
            .filter(|(_, it)| evens_out(self.leads, **it))?;
        *leads += 1;
        (self.leads, self.spare, self.left) = (self.leads - 1, spare, left);
        Some(*taker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn moves_end_when_no_leader_has_two_more_than_a_follower(
            mut groups in prop::collection::vec(prop::sample::subsequence(vec![0, 1, 2, 3, 4], 3), 0..80),
        ) {
            let ids = ["a", "b", "c", "d", "e"].map(PeerId::of_server);
            // The first member of a group leads it.
            let leads = |groups: &[Vec<usize>], at: usize| groups.iter().filter(|it| it[0] == at).count();
            for giver in (0..5).cycle().take(200) {
                let others = (0..5).filter(|at| *at != giver).map(|at| (ids[at], leads(&groups, at)));
                let mut round = Round::new(leads(&groups, giver), &Vec::from_iter(others), true);
                for group in groups.iter_mut().filter(|it| it[0] == giver) {
                    if let Some(taker) = round.offer(&[ids[group[1]], ids[group[2]]], false) {
                        let at = group.iter().position(|it| ids[*it] == taker).unwrap();
                        group.swap(0, at);
                    }
                }
            }
            for group in &groups {
                prop_assert!(group.iter().all(|at| !evens_out(leads(&groups, group[0]), leads(&groups, *at))));
            }
        }
    }

    #[test]
    fn a_giver_keeps_its_share() {
        let ids = ["a", "b"].map(PeerId::of_server);
        let mut round = Round::new(15, &[(ids[0], 15), (ids[1], 0)], false);
        assert_eq!(std::iter::from_fn(|| round.offer(&ids, false)).count(), 5);
    }

    #[test]
    fn a_round_moves_one_busy_group_or_twenty_quiet_ones() {
        let taker = PeerId::of_server("a");
        for (is_busy, moves) in [(true, 1), (false, 20)] {
            let mut round = Round::new(100, &[(taker, 0)], false);
            assert_eq!(std::iter::from_fn(|| round.offer(&[taker], is_busy)).count(), moves);
            assert!(!round.has_room(false));
        }
    }
}
