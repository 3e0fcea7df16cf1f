//! The state of a block, and of a whole stream.

use crate::base::sorted::Sort as _;
use crate::ds::seq_set::SeqSet;

/// Missing sequences, as ascending ranges that include both ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps(Vec<(u64, u64)>);

impl Gaps {
    /// Adds a range after all others, and joins it with the last one if they touch. Ignores an
    /// empty range (`first` above `last`).
    pub fn push(&mut self, first: u64, last: u64) {
        if first > last {
            return;
        }
        match self.0.last_mut() {
            Some(before) if before.1.checked_add(1) == Some(first) => before.1 = last,
            before => {
                debug_assert!(before.is_none_or(|before| before.1 < first));
                self.0.push((first, last));
            }
        }
    }

    /// The sequences from `first` to `last`.
    pub fn of(first: u64, last: u64) -> Self {
        Self::from_iter([(first, last)])
    }

    /// The sequences that either has.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).copied().collect()
    }

    /// Those of its sequences that `other` has, too.
    #[must_use]
    pub fn within(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Those of its sequences that `other` does not have.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut left = Self::default();
        for &(first, last) in &self.0 {
            let cuts = &other.0[other.0.partition_point(|cut| cut.1 < first)..];
            let mut next = Some(first);
            for &(from, to) in cuts.iter().take_while(|cut| cut.0 <= last) {
                next.filter(|next| *next < from).inspect(|next| left.push(*next, from - 1));
                next = to.checked_add(1);
            }
            next.inspect(|next| left.push(*next, last));
        }
        left
    }

    /// Those of its sequences from `first` to `last`.
    #[must_use]
    pub fn between(&self, first: u64, last: u64) -> Self {
        let from = &self.0[self.0.partition_point(|range| range.1 < first)..];
        let within = from.iter().take_while(|range| range.0 <= last && first <= last);
        Self(within.map(|range| (range.0.max(first), range.1.min(last))).collect())
    }

    /// The first and the last sequence.
    pub fn bounds(&self) -> Option<(u64, u64)> {
        Some((self.0.first()?.0, self.0.last()?.1))
    }

    /// The ranges.
    pub fn ranges(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// Number of missing sequences, saturating at `u64::MAX`.
    pub fn len(&self) -> u64 {
        let sizes = self.0.iter().map(|(first, last)| (last - first).saturating_add(1));
        sizes.fold(0, u64::saturating_add)
    }

    /// Whether no sequence is missing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `seq` is missing.
    pub fn contains(&self, seq: u64) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < seq);
        self.0.get(at).is_some_and(|(first, _)| *first <= seq)
    }

    /// The missing sequences as a set.
    pub fn to_set(&self) -> SeqSet {
        let mut set = SeqSet::new();
        self.0.iter().for_each(|(first, last)| set.insert_range(*first, *last));
        set
    }

    /// The missing sequences one by one.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }
}

/// The ranges may overlap, and come in any order.
impl FromIterator<(u64, u64)> for Gaps {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges.into_iter().filter(|(first, last)| first <= last));
        ranges.order();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1.saturating_add(1);
            kept.1 = if touches { kept.1.max(next.1) } else { kept.1 };
            touches
        });
        Self(ranges)
    }
}

/// The state of a block. Times are nanoseconds since the Unix epoch, 0 if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockState {
    /// Its number, from 1.
    pub index: u32,
    /// Number of remaining messages.
    pub messages: u64,
    /// Size of their records, bytes.
    pub bytes: u64,
    /// Sequence of the first remaining message; `last_seq + 1` if there is none.
    pub first_seq: u64,
    /// Time of that message.
    pub first_ns: i64,
    /// The last sequence in the block, even if it was deleted or skipped.
    pub last_seq: u64,
    /// Time of that sequence.
    pub last_ns: i64,
    /// Missing sequences between first and last.
    pub deleted: Gaps,
    /// Number of messages with a time to live.
    pub ttls: u64,
    /// Number of messages that are schedules.
    pub schedules: u64,
}

impl BlockState {
    /// Whether the block still has a message with this sequence.
    pub fn holds(&self, seq: u64) -> bool {
        self.messages > 0
            && (self.first_seq..=self.last_seq).contains(&seq)
            && !self.deleted.contains(seq)
    }
}

/// The totals of a stream. Times are nanoseconds since the Unix epoch, 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of messages.
    pub messages: u64,
    /// Size of their records, bytes.
    pub bytes: u64,
    /// Sequence of the first message. Without messages, the next sequence, or 0 if there never was
    /// one.
    pub first_seq: u64,
    /// Time of that message.
    pub first_ns: i64,
    /// The last used sequence.
    pub last_seq: u64,
    /// Time of that sequence.
    pub last_ns: i64,
}

/// The missing sequences between a stream's first and last, in and between its blocks.
pub fn deleted(totals: &Totals, blocks: &[BlockState]) -> Gaps {
    let mut gaps = Gaps::default();
    if totals.messages == 0 {
        return gaps;
    }
    let mut next = totals.first_seq;
    for block in blocks.iter().filter(|block| block.messages > 0) {
        if block.first_seq > next {
            gaps.push(next, block.first_seq - 1);
        }
        for (first, last) in block.deleted.ranges() {
            gaps.push((*first).max(next), *last);
        }
        next = next.max(block.last_seq.saturating_add(1));
    }
    gaps.push(next, totals.last_seq);
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_joined_and_searched() {
        let mut gaps = Gaps::default();
        gaps.push(3, 5);
        gaps.push(6, 6);
        gaps.push(9, 8);
        gaps.push(10, 12);
        assert_eq!(gaps.ranges(), [(3, 6), (10, 12)]);
        assert_eq!((gaps.len(), gaps.iter().sum::<u64>()), (7, 18 + 33));
        let found: Vec<u64> = (0..20).filter(|seq| gaps.contains(*seq)).collect();
        assert_eq!(found, gaps.iter().collect::<Vec<_>>());
        let mut all = Gaps::default();
        all.push(0, u64::MAX);
        assert_eq!(all.len(), u64::MAX);
    }

    #[test]
    fn ranges_are_combined_like_sets() {
        let of =
            |bits: u64| Gaps::from_iter((0..6).filter(|at| bits >> at & 1 == 1).map(|at| (at, at)));
        for (a, b) in (0..64).flat_map(|a| (0..64).map(move |b| (a, b))) {
            let found = [Gaps::union, Gaps::within, Gaps::without].map(|with| with(&of(a), &of(b)));
            assert_eq!(found, [a | b, a & b, a & !b].map(of));
        }
        assert!(Gaps::of(0, u64::MAX).without(&Gaps::of(0, u64::MAX)).is_empty());
    }

    #[test]
    fn gaps_between_blocks_count() {
        let block = |first_seq, last_seq, gone: &[(u64, u64)]| BlockState {
            messages: 1,
            first_seq,
            last_seq,
            deleted: Gaps(gone.to_vec()),
            ..BlockState::default()
        };
        let blocks = [block(3, 8, &[(4, 4), (8, 8)]), BlockState::default(), block(11, 12, &[])];
        let totals = Totals { messages: 6, first_seq: 3, last_seq: 15, ..Totals::default() };
        assert_eq!(deleted(&totals, &blocks).ranges(), [(4, 4), (8, 10), (13, 15)]);
        assert!(deleted(&Totals::default(), &blocks).is_empty());
    }
}
