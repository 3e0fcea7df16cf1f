//! A summary of which messages a store has, by which replicas compare themselves. Their content is
//! covered by the checksums of records.

use super::stream::StreamStore;
use super::stream_state::{DeleteBlock, EncodedStreamState};
use serde::{Deserialize, Serialize};
use std::fmt;

/// It is the same for the same messages, however a store has divided them into blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub last_seq: u64,
    pub messages: u64,
    bytes: u64,
    /// The wrapping sum of the messages' sequences.
    seq_sum: u64,
}

impl Digest {
    /// Takes time for each gap between the messages. `None` if the store is closed.
    pub fn of(store: &dyn StreamStore) -> Option<Self> {
        let state = EncodedStreamState::decode(&store.encoded_stream_state(0, false).ok()?).ok()?;
        Some(Self::of_state(&state))
    }

    fn of_state(state: &EncodedStreamState) -> Self {
        let sum = |(first, last): (u64, u64)| {
            let (first, last) = (first.max(state.first_seq), last.min(state.last_seq));
            let count = (u128::from(last) + 1).saturating_sub(first.into());
            // One of the two factors is even.
            let (a, b) = (count, u128::from(first) + u128::from(last));
            (if a % 2 == 0 { (a / 2).wrapping_mul(b) } else { a.wrapping_mul(b / 2) }) as u64
        };
        let mut seq_sum = sum((state.first_seq, state.last_seq));
        let mut remove = |run| seq_sum = seq_sum.wrapping_sub(sum(run));
        for block in &state.deleted {
            match block {
                DeleteBlock::Set(set) => set.runs().for_each(&mut remove),
                DeleteBlock::Run { .. } => block.bounds().into_iter().for_each(&mut remove),
                DeleteBlock::List(seqs) => seqs.iter().for_each(|seq| remove((*seq, *seq))),
            }
        }
        let seq_sum = if state.msgs == 0 { 0 } else { seq_sum };
        Self { last_seq: state.last_seq, messages: state.msgs, bytes: state.bytes, seq_sum }
    }

    /// Whether it has more messages within the same sequences.
    pub fn exceeds(&self, other: &Self) -> bool {
        self.last_seq == other.last_seq && self.messages > other.messages
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} messages of {} bytes ({:x})", self.messages, self.bytes, self.seq_sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(first_seq: u64, deleted: Vec<DeleteBlock>) -> Digest {
        let state = EncodedStreamState::default();
        Digest::of_state(&EncodedStreamState { msgs: 5, first_seq, last_seq: 10, deleted, ..state })
    }

    #[test]
    fn only_the_messages_count_and_not_how_gaps_are_written() {
        let run = |first, count| DeleteBlock::Run { first, count };
        let one = digest(3, vec![run(5, 3)]);
        assert_eq!(one.seq_sum, 3 + 4 + 8 + 9 + 10);
        assert_eq!(digest(3, vec![run(1, 2), DeleteBlock::Set((5..=7).collect())]), one);
        assert_eq!(digest(3, vec![run(5, 1), DeleteBlock::List(vec![6, 7])]), one);
        assert_ne!(digest(3, vec![run(6, 3)]), one);
    }
}
