//! How far the index has read its stream, by deliveries and by gets.

use crate::base::Mono;
use crate::mqtt::names::Delivered;
use std::time::Duration;

/// A consumer that works is faster than gets, so one that this many have overtaken is replaced.
const OVERTAKEN_MAX: u32 = 32;
/// The least time between two such replacements.
const REPLACE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Position {
    /// The name of the consumer that the index follows.
    pub(super) consumer: String,
    /// When that replaced another one.
    replaced: Option<Mono>,
    /// Messages that were fetched since the consumer last brought one.
    overtaken: u32,
    /// The index has every message up to this sequence.
    pub(super) indexed: u64,
    /// The last sequence that was fetched. Deliveries up to it are outdated.
    fetched: u64,
    /// The consumer's last delivery: its number, and its sequence in the stream.
    delivered: (u64, u64),
    /// The sequence that the consumers before it had reached.
    reached: u64,
}

impl Position {
    pub(super) fn new(consumer: String) -> Self {
        Self { consumer, ..Self::default() }
    }

    /// Notes a delivery. Returns whether it is the next message for the index.
    pub(super) fn admits(&mut self, delivered: Delivered) -> bool {
        let is_next = delivered.consumer_seq <= self.delivered.0.saturating_add(1)
            && self.indexed >= self.delivered.1
            && delivered.seq > self.fetched;
        self.delivered = (delivered.consumer_seq, delivered.seq);
        if is_next {
            (self.indexed, self.overtaken) = (delivered.seq, 0);
        }
        is_next
    }

    /// Notes that the stream has nothing between `from` and `seq`. Returns whether the index moves on.
    pub(super) fn admits_fetched(&mut self, from: u64, seq: u64) -> bool {
        let is_next = (from..seq).contains(&self.indexed);
        if is_next {
            (self.indexed, self.fetched) = (seq, seq);
            self.overtaken = self.overtaken.saturating_add(1);
        }
        is_next
    }

    /// The highest sequence that a consumer has delivered.
    pub(super) fn known_end(&self) -> u64 {
        self.delivered.1.max(self.reached)
    }

    /// Whether the index lacks messages that were delivered, or its new consumer may not exist.
    pub(super) fn may_be_behind(&self) -> bool {
        self.indexed < self.known_end() || self.replaced.is_some() && self.delivered.0 == 0
    }

    /// Goes back to the stream's start. The consumer's deliveries are left out until gets catch up.
    pub(super) fn rewind(&mut self) {
        self.delivered.1 = self.delivered.1.max(self.indexed);
        (self.indexed, self.fetched) = (0, 0);
    }

    /// Notes that the consumer has not brought a message up to `seq`, as if gets had overtaken it.
    pub(super) fn note_missing(&mut self, seq: u64) {
        (self.reached, self.overtaken) = (self.reached.max(seq), OVERTAKEN_MAX);
    }

    pub(super) fn needs_new_consumer(&self, now: Mono) -> bool {
        self.overtaken >= OVERTAKEN_MAX
            && self.replaced.is_none_or(|at| now.since(at) >= REPLACE_INTERVAL)
    }

    /// Follows a consumer that begins after what is indexed. Returns the name of the old one.
    pub(super) fn replace_consumer(&mut self, new: String, now: Mono) -> String {
        self.reached = self.known_end();
        (self.replaced, self.overtaken, self.delivered) = (Some(now), 0, (0, 0));
        std::mem::replace(&mut self.consumer, new)
    }
}
