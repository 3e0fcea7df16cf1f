//! What has changed since the state was saved, so that saving costs as much as the changes.
//!
//! The pending messages and the redelivery counts note each change themselves, so none is missed.

use super::Core;
use crate::model::ConsumerState;
use crate::store::consumer::changes::{Changes, Message};
use std::collections::BTreeMap;
use std::ops::Deref;

/// So many changes are noted, and one more for each entry of the state. Beyond that, the whole
/// state is shorter.
const NOTED: usize = 1024;

/// What there is to save.
#[derive(Debug)]
pub enum Unsaved {
    /// The whole state, since its changes are not known.
    All(ConsumerState),
    /// The changes since the last call.
    Changes(Changes),
}

/// The sequences whose entries have changed. By default they are unknown, and nothing is noted.
#[derive(Debug, Default)]
pub struct Touched(Option<Box<TouchedSeqs>>);

#[derive(Debug)]
struct TouchedSeqs {
    seqs: Vec<u64>,
    /// At this length the list is given up.
    room: usize,
}

impl Touched {
    /// Notes a change.
    pub fn note(&mut self, seq: u64) {
        if let Some(noted) = &mut self.0 {
            noted.seqs.push(seq);
            self.0.take_if(|noted| noted.seqs.len() >= noted.room);
        }
    }

    /// Takes the sequences, if they are known, and begins a new list.
    fn restart(&mut self, room: usize) -> Option<Vec<u64>> {
        self.0.replace(Box::new(TouchedSeqs { seqs: Vec::new(), room })).map(|old| old.seqs)
    }
}

/// Redelivery counts by stream sequence.
#[derive(Debug, Default)]
pub struct Redelivered {
    counts: BTreeMap<u64, u64>,
    touched: Touched,
}

impl From<BTreeMap<u64, u64>> for Redelivered {
    fn from(counts: BTreeMap<u64, u64>) -> Self {
        Self { counts, touched: Touched::default() }
    }
}

impl Deref for Redelivered {
    type Target = BTreeMap<u64, u64>;

    fn deref(&self) -> &Self::Target {
        &self.counts
    }
}

impl Redelivered {
    /// Sets a count.
    pub fn insert(&mut self, seq: u64, count: u64) {
        self.touched.note(seq);
        self.counts.insert(seq, count);
    }

    /// Takes a count out.
    pub fn remove(&mut self, seq: &u64) -> Option<u64> {
        self.counts.remove(seq).inspect(|_| self.touched.note(*seq))
    }

    /// Keeps only the counts for which `keeps` is true.
    pub fn retain(&mut self, mut keeps: impl FnMut(&u64, &u64) -> bool) {
        let removed = self.counts.extract_if(.., |seq, count| !keeps(seq, count));
        removed.for_each(|(seq, _)| self.touched.note(seq));
    }
}

impl Core {
    /// Takes what has changed since the last call. `wall_ns` is the wall clock at `now`.
    pub fn take_unsaved(&mut self, now: i64, wall_ns: i64) -> Unsaved {
        let room = NOTED + self.pending.len() + self.redelivered.len();
        let touched = (self.pending.touched.restart(room), self.redelivered.touched.restart(room));
        let (Some(mut seqs), Some(again)) = touched else {
            return Unsaved::All(self.state(now, wall_ns));
        };
        seqs.extend(again);
        seqs.sort_unstable();
        seqs.dedup();
        let message = |seq: u64| Message {
            seq,
            pending: self.pending.get(seq).map(|entry| self.saved(entry, now, wall_ns)),
            redelivered: self.redelivered.get(&seq).copied().unwrap_or(0),
        };
        let messages = seqs.into_iter().map(message).collect();
        Unsaved::Changes(Changes { delivered: self.delivered, ack_floor: self.floor, messages })
    }

    /// Has the next [`Core::take_unsaved`] return the whole state, because the store may not hold
    /// the one that the last call has described.
    pub fn forget_saved(&mut self) {
        self.pending.touched = Touched::default();
    }
}
