//! Maps the sequences of a block's messages to the offsets of their records.

/// Offsets by sequence. Takes four bytes for each message and for each sequence in a short gap.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// Stretches of sequences without a long gap, ascending.
    runs: Vec<Run>,
    at: Vec<u32>,
}

#[derive(Debug)]
struct Run {
    first_seq: u64,
    /// Where its offsets begin in `at`.
    start: usize,
}

/// A longer gap begins another run.
const GAP_MAX: u64 = 8;
/// Marks a sequence without a record.
const NOWHERE: u32 = u32::MAX;

impl Places {
    /// Adds a message. Ignores a sequence that does not increase, because a later record superseded
    /// it.
    pub fn push(&mut self, seq: u64, at: u32) {
        let next = self.runs.last().map(|run| run.first_seq + (self.at.len() - run.start) as u64);
        match next.map(|next| seq.checked_sub(next)) {
            Some(None) => return,
            Some(Some(gap @ ..=GAP_MAX)) => self.at.resize(self.at.len() + gap as usize, NOWHERE),
            _ => self.runs.push(Run { first_seq: seq, start: self.at.len() }),
        }
        self.at.push(at);
    }

    /// The offset of a message's record.
    pub fn get(&self, seq: u64) -> Option<u32> {
        let after = self.runs.partition_point(|run| run.first_seq <= seq);
        let run = &self.runs[after.checked_sub(1)?];
        let end = self.runs.get(after).map_or(self.at.len(), |next| next.start);
        let slot = usize::try_from(seq - run.first_seq).ok()?;
        self.at[run.start..end].get(slot).copied().filter(|at| *at != NOWHERE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_of_any_length_take_little_memory() {
        let (mut places, seqs) = (Places::default(), [5, 6, 9, 18, 28, 16_000_000, 16_000_001]);
        seqs.iter().zip(0..).for_each(|(seq, at)| places.push(*seq, at));
        places.push(7, 99);
        for seq in (0..40).chain(15_999_990..16_000_010) {
            let at = seqs.iter().position(|known| *known == seq).map(|at| at as u32);
            assert_eq!(places.get(seq), at, "{seq}");
        }
        assert!(places.at.len() < 20);
    }
}
