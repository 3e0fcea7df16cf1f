//! What the clients of a family have been told, and the checks that it never contradicts itself.
//!
//! Each message has an id, and its payload names that and its family. A publish without an answer
//! may or may not have happened, so only acknowledged messages must exist.

use crate::context::Checked;
use crate::ensure;
use std::collections::{BTreeMap, BTreeSet};

/// The subjects of a family, which are the keys of a key-value stream.
pub const KEYS: u64 = 4;

/// What has been seen of one stream.
#[derive(Debug, Default)]
pub struct Seen {
    pub id_at: BTreeMap<u64, u64>,
    pub seq_of: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// Begins each payload, such as `<S0/3>`.
    pub mark: String,
    last_id: u64,
    /// Counts the times at which all was forgotten. Answers to earlier requests mean nothing.
    pub epoch: u64,
    /// The origin and its copy.
    pub seen: [Seen; 2],
    pub acknowledged: BTreeSet<u64>,
    /// Successful writes that expected a key's last sequence: that one, and the id written.
    swaps: Vec<(u64, u64)>,
    /// Writes that were refused for the sequence that they expected: that one, the id, and the ids sent by then.
    refused: Vec<(u64, u64, u64)>,
    /// What the current consumer has delivered, and for what it has confirmed an ack.
    pub delivered: BTreeSet<u64>,
    pub done: BTreeSet<u64>,
}

impl Ledger {
    pub fn new(mark: String) -> Self {
        Self { mark, ..Self::default() }
    }

    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Forgets all promises, after a loss that the server may have.
    pub fn forget(&mut self) {
        let (mark, epoch) = (std::mem::take(&mut self.mark), self.epoch + 1);
        *self = Self { mark, last_id: self.last_id, epoch, ..Self::default() };
    }

    /// The payload of a message, whose length is between the shortest and `longest` more.
    pub fn payload(&self, id: u64, longest: u64) -> Vec<u8> {
        let mut payload = format!("{}{id} ", self.mark).into_bytes();
        payload.resize(payload.len() + (id * 7919 % longest) as usize, b'a' + (id % 26) as u8);
        payload
    }

    /// The id in a payload that the server has returned.
    pub fn id_in(&self, payload: &[u8], longest: u64) -> Checked<u64> {
        let start = String::from_utf8_lossy(&payload[..payload.len().min(32)]);
        let id =
            start.strip_prefix(&self.mark).and_then(|rest| rest.split(' ').next()?.parse().ok());
        let (id, mark) = (id.unwrap_or(u64::MAX), &self.mark);
        ensure!(id <= self.last_id, "foreign message", "{mark} serves {start:?}");
        ensure!(payload == self.payload(id, longest), "changed message", "{mark} serves {start:?}");
        Ok(id)
    }

    /// Records that `stream` has message `id` at `seq`.
    pub fn observe(&mut self, stream: usize, seq: u64, id: u64) -> Checked {
        let (seen, mark) = (&mut self.seen[stream], &self.mark);
        let name = ["origin", "copy"][stream];
        let other = *seen.id_at.entry(seq).or_insert(id);
        ensure!(
            other == id,
            "sequence reused",
            "{mark} {name} has message {other} and then {id} at {seq}"
        );
        let other = *seen.seq_of.entry(id).or_insert(seq);
        ensure!(
            other == seq,
            "stored twice",
            "{mark} {name} has message {id} at {other} and at {seq}"
        );
        Ok(())
    }

    /// The highest sequence that the origin is known to have reached.
    pub fn last_seq(&self) -> u64 {
        self.seen[0].id_at.last_key_value().map_or(0, |(seq, _)| *seq)
    }

    /// The highest sequence that a key is known to have had.
    pub fn last_seq_of(&self, key: u64) -> u64 {
        self.seen[0].id_at.iter().rfind(|(_, id)| *id % KEYS == key).map_or(0, |(seq, _)| *seq)
    }

    /// Records the acknowledgement of a message that was first sent when the stream had reached
    /// `floor`.
    pub fn acknowledge(&mut self, id: u64, seq: u64, floor: u64, expected: Option<u64>) -> Checked {
        self.observe(0, seq, id)?;
        ensure!(
            seq > floor,
            "order",
            "{} puts message {id} at {seq}, after it had {floor}",
            self.mark
        );
        self.acknowledged.insert(id);
        self.swaps.extend(expected.map(|expected| (expected, id)));
        Ok(())
    }

    /// Records that a write was told of another last sequence than it `expected`.
    pub fn refuse_swap(&mut self, id: u64, expected: u64) {
        self.refused.push((expected, id, self.last_id));
    }

    /// Checks that no write came between a swap and the sequence that it expected, and that one did before
    /// each refusal. With the checks of order and of gets, that makes the history of each key linearizable:
    /// the sequences name the order that a checker would have to search for.
    pub fn check_swaps(&self) -> Checked {
        for &(expected, id, last_sent) in &self.refused {
            let (Seen { id_at, seq_of }, mark) = (&self.seen[0], &self.mark);
            let seq = seq_of.get(&id);
            ensure!(seq.is_none(), "swap", "{mark} refused message {id}, and has it at {seq:?}");
            let next = id_at.range(expected + 1..).find(|(_, other)| **other % KEYS == id % KEYS);
            // The history of a key may be gone in part.
            let has_gap = |to: u64| (expected + 1..to).any(|seq| !id_at.contains_key(&seq));
            let is_due = match next {
                Some((seq, other)) => *other <= last_sent || has_gap(*seq),
                None => has_gap(self.last_seq()),
            };
            ensure!(
                is_due,
                "swap",
                "{mark} refused message {id}, though its key was at {expected}"
            );
        }
        for &(expected, id) in &self.swaps {
            let Seen { id_at, seq_of } = &self.seen[0];
            let before = id_at.range(..seq_of[&id]).rfind(|(_, other)| *other % KEYS == id % KEYS);
            let before = before.map_or(0, |(seq, _)| *seq);
            ensure!(
                before == expected,
                "swap",
                "{} took message {id} after {before}, not {expected}",
                self.mark
            );
        }
        Ok(())
    }

    /// Checks that the copy has the origin's order.
    pub fn check_copy_order(&self) -> Checked {
        let in_origin = self.seen[1].id_at.values().filter_map(|id| self.seen[0].seq_of.get(id));
        let seqs: Vec<_> = in_origin.collect();
        let swapped = seqs.windows(2).find(|pair| pair[0] > pair[1]);
        ensure!(swapped.is_none(), "order", "{} copied the sequences {swapped:?}", self.mark);
        Ok(())
    }
}
