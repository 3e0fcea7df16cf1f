//! The messages with QoS 2 that a client has completed lately.
//!
//! An ack gets lost while its consumer has no leader. The next leader then delivers the message again
//! after `ack_wait`, and the client must not get it twice.

use super::Key;
use crate::base::Mono;
use crate::ds::seq_set::SeqSet;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A message is remembered for at least this long, four times the default `ack_wait`.
const GENERATION_TIME: Duration = Duration::from_secs(120);
/// A generation ends early at this size, about 150 KB. For one consumer, that spans at least a million
/// messages of the stream.
const GENERATION_NODES: usize = 512;
/// About the bytes of a node.
const NODE_SIZE: usize = 320;

#[derive(Debug, Default)]
pub(super) struct Completed {
    /// Sequences by consumer: the current generation, and the one before it.
    generations: [BTreeMap<Arc<str>, SeqSet>; 2],
    /// When the current generation began, and the nodes of its sets.
    since: Mono,
    nodes: usize,
}

impl Completed {
    pub(super) fn insert(&mut self, (consumer, seq): Key, now: Mono) {
        if now.since(self.since) >= GENERATION_TIME || self.nodes >= GENERATION_NODES {
            self.generations[1] = std::mem::take(&mut self.generations[0]);
            (self.since, self.nodes) = (now, 0);
        }
        let seqs = self.generations[0].entry(consumer).or_default();
        let before = seqs.nodes();
        seqs.insert(seq);
        self.nodes += seqs.nodes() - before;
    }

    /// About its memory.
    pub(super) fn size(&self) -> usize {
        let sets = self.generations.iter().flatten();
        sets.map(|(name, seqs)| name.len() + (1 + seqs.nodes()) * NODE_SIZE).sum()
    }

    pub(super) fn contains(&self, (consumer, seq): &Key) -> bool {
        self.generations.iter().filter_map(|all| all.get(consumer)).any(|seqs| seqs.contains(*seq))
    }
}
