//! A summary of which messages a store has and of their content, by which replicas compare themselves.

use super::stream::{StoredMessage, StreamStore};
use super::stream_state::{DeleteBlock, EncodedStreamState};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A hash of a message with its sequence and time. Unlike a record's, it covers the borders between the
/// parts, and is the same in every block.
pub(crate) fn fingerprint(
    (seq, time_ns): (u64, i64),
    subject: &[u8],
    headers: &[u8],
    payload: &[u8],
) -> u64 {
    let parts = [subject, headers, payload].into_iter().filter(|part| !part.is_empty());
    let content = u64::from(parts.fold(0, crc32c::crc32c_append)) << 32 | payload.len() as u64;
    let borders = (headers.len() as u64) << 32 | subject.len() as u64;
    [seq, time_ns.cast_unsigned(), borders, content].into_iter().fold(0, |hash: u64, word| {
        let mixed = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ mixed >> 32
    })
}

impl StoredMessage {
    pub(crate) fn fingerprint(&self) -> u64 {
        fingerprint((self.seq, self.time_ns), self.subject(), self.headers(), self.payload())
    }
}

/// It is the same for the same messages, however a store has divided them into blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub last_seq: u64,
    pub messages: u64,
    bytes: u64,
    /// The wrapping sum of the messages' sequences.
    seq_sum: u64,
    /// See [`StreamStore::content_sum`].
    content: Option<u64>,
}

impl Digest {
    /// Takes time for each gap between the messages. `None` if the store is closed.
    pub fn of(store: &dyn StreamStore) -> Option<Self> {
        let state = EncodedStreamState::decode(&store.encoded_stream_state(0, false).ok()?).ok()?;
        Some(Self { content: store.content_sum(), ..Self::of_state(&state) })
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
        Self {
            last_seq: state.last_seq,
            messages: state.msgs,
            bytes: state.bytes,
            seq_sum,
            content: None,
        }
    }

    /// Whether it covers the content of the messages.
    pub fn has_content(&self) -> bool {
        self.content.is_some()
    }

    /// The part that a store knows without reading its messages.
    pub fn without_content(self) -> Self {
        Self { content: None, ..self }
    }

    /// Whether it has more messages within the same sequences.
    pub fn exceeds(&self, other: &Self) -> bool {
        self.last_seq == other.last_seq && self.messages > other.messages
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = self.seq_sum.wrapping_add(self.content.unwrap_or(0));
        write!(f, "{} messages of {} bytes ({sum:x})", self.messages, self.bytes)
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
