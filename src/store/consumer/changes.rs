//! The difference between two states of a consumer, and its bytes.
//!
//! ```text
//! uvarints: ack floor (consumer, stream), delivered (consumer, stream)
//! for each message: uvarint stream sequence, uvarint redeliveries, 0 or
//!     1, uvarint consumer sequence, varint time
//! ```

use crate::base::codec::{Cursor, put_uvarint, put_varint};
use crate::model::{ConsumerState, Pending, SequencePair};

/// A time changes by less than this on its way to the monotonic clock and back.
const JITTER_NS: u64 = 1_000_000;

/// The new values of all that has changed in a state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The last delivery.
    pub delivered: SequencePair,
    /// The position up to which all messages are acknowledged.
    pub ack_floor: SequencePair,
    /// The messages whose entries have changed.
    pub messages: Vec<Message>,
}

/// All that a state holds about one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its sequence in the stream.
    pub seq: u64,
    /// Its delivery, if that waits for an acknowledgement.
    pub pending: Option<Pending>,
    /// How often it was delivered again.
    pub redelivered: u64,
}

impl Changes {
    /// The changes that lead from `old` to `new`, but for times that differ by less than [`JITTER_NS`].
    pub(crate) fn between(old: &ConsumerState, new: &ConsumerState) -> Self {
        let message = |state: &ConsumerState, seq: u64| Message {
            seq,
            pending: state.pending.get(&seq).copied(),
            redelivered: state.redelivered.get(&seq).copied().unwrap_or(0),
        };
        let listed = [old, new].map(|state| state.pending.keys().chain(state.redelivered.keys()));
        let mut seqs: Vec<u64> = listed.into_iter().flatten().copied().collect();
        seqs.sort_unstable();
        seqs.dedup();
        let differs = |new: &Message| match (message(old, new.seq), new.pending) {
            (Message { pending: Some(was), redelivered, .. }, Some(is)) => {
                (was.sequence, redelivered) != (is.sequence, new.redelivered)
                    || was.timestamp.abs_diff(is.timestamp) >= JITTER_NS
            }
            (old, _) => old != *new,
        };
        let messages = seqs.into_iter().map(|seq| message(new, seq)).filter(differs).collect();
        Self { delivered: new.delivered, ack_floor: new.ack_floor, messages }
    }

    /// Changes a state.
    pub fn apply(&self, state: &mut ConsumerState) {
        (state.delivered, state.ack_floor) = (self.delivered, self.ack_floor);
        for &Message { seq, pending, redelivered } in &self.messages {
            match pending {
                Some(pending) => state.pending.insert(seq, pending),
                None => state.pending.remove(&seq),
            };
            match redelivered {
                0 => state.redelivered.remove(&seq),
                count => state.redelivered.insert(seq, count),
            };
        }
    }

    /// Encodes the changes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(32 + self.messages.len() * 8);
        for position in [self.ack_floor, self.delivered] {
            put_uvarint(&mut out, position.consumer_seq);
            put_uvarint(&mut out, position.stream_seq);
        }
        for message in &self.messages {
            put_uvarint(&mut out, message.seq);
            put_uvarint(&mut out, message.redelivered);
            out.push(u8::from(message.pending.is_some()));
            if let Some(pending) = message.pending {
                put_uvarint(&mut out, pending.sequence);
                put_varint(&mut out, pending.timestamp);
            }
        }
        out
    }

    /// Decodes changes; `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        // As in the state file, a set top bit means that a sequence underflowed.
        let mut position = || {
            let (consumer_seq, stream_seq) = (cursor.uvarint()?, cursor.uvarint()?);
            i64::try_from(stream_seq).is_ok().then_some(SequencePair { consumer_seq, stream_seq })
        };
        let (ack_floor, delivered) = (position()?, position()?);
        let mut messages = Vec::new();
        while !cursor.is_empty() {
            let (seq, redelivered) = (cursor.uvarint().filter(|seq| *seq > 0)?, cursor.uvarint()?);
            let pending = match cursor.u8()? {
                0 => None,
                1 => Some(Pending { sequence: cursor.uvarint()?, timestamp: cursor.varint()? }),
                _ => return None,
            };
            messages.push(Message { seq, pending, redelivered });
        }
        Some(Self { delivered, ack_floor, messages })
    }
}
