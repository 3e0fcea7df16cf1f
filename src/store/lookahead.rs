//! The next messages that match a filter, so that a reader of a few among many searches only once.

/// All sequences of a range that matched when the list was made. Some may be removed since.
#[derive(Debug)]
pub struct Lookahead {
    start: u64,
    /// Ascending. The last one is the end of the range, and need not match.
    seqs: Box<[u64]>,
    /// See [`super::stream::StreamStore::epoch`].
    epoch: u64,
}

impl Lookahead {
    /// Each reader keeps at most this many sequences.
    const LEN_MAX: usize = 8192;

    /// The list of all matches from `start` up to `last`, which come in any order.
    pub(super) fn new((start, last): (u64, u64), mut seqs: Vec<u64>, epoch: u64) -> Self {
        seqs.push(last + 1);
        if seqs.len() > Self::LEN_MAX {
            seqs.select_nth_unstable(Self::LEN_MAX);
            seqs.truncate(Self::LEN_MAX);
        }
        seqs.sort_unstable();
        Self { start, seqs: seqs.into(), epoch }
    }

    /// The end of the range.
    pub fn end(&self) -> u64 {
        self.seqs.last().copied().unwrap_or(self.start)
    }

    /// The first sequence from `seq` on that may match; `None` if the list does not tell.
    pub fn next(&self, seq: u64, epoch: u64) -> Option<u64> {
        let next = self.seqs.get(self.seqs.partition_point(|listed| *listed < seq));
        next.copied().filter(|_| epoch == self.epoch && (self.start..self.end()).contains(&seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_keeps_the_nearest() {
        let list = Lookahead::new((5, 200_000), (1..20_000).rev().map(|n| 10 * n).collect(), 0);
        assert!((5..list.end()).all(|seq| list.next(seq, 0) == Some(seq.next_multiple_of(10))));
        assert_eq!((list.next(4, 0), list.end(), list.next(81_920, 0)), (None, 81_920, None));
    }
}
