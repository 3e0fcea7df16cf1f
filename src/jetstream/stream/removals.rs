//! A stream's recently removed messages.
//!
//! Consumers update `num_pending` from this list, which is much cheaper than recounting. They
//! recount if the list does not reach back far enough. The more that costs, the longer the list
//! gets, so that recounts take a bounded time for each removal.

use crate::store::stream::{Effects, StreamStore};
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::VecDeque;

/// The number of removals that are always kept.
pub const REMEMBERED: u64 = 1024;
/// Beyond that, one removal is kept for this many units of a recount's work, or messages.
const SHARE: u64 = 8;
/// The bytes of subjects that are kept for each of those removals, on average.
const SUBJECT_BYTES: u64 = 256;

/// A subject, stored inline if it is short.
type Subject = SmallVec<[u8; 40]>;

/// Recently removed messages, in the order of their removal.
#[derive(Debug, Default)]
pub struct Removals {
    recent: VecDeque<(u64, Subject)>,
    /// The bytes of their subjects.
    bytes: u64,
    /// The number of the first one in the list, counted from the stream's start.
    first: u64,
    /// The value of [`gone`] at the last entry.
    gone: u64,
    /// The units of work of the longest recount that the list could not prevent.
    recount: Cell<u64>,
}

/// The number of sequences without a message. Every kind of removal increases it; storing a message
/// does not change it.
pub fn gone(store: &dyn StreamStore) -> u64 {
    let state = store.fast_state();
    state.last_seq.wrapping_sub(state.messages)
}

impl Removals {
    /// The empty list of a store that was just opened.
    pub fn new(store: &dyn StreamStore) -> Self {
        Self { gone: gone(store), ..Self::default() }
    }

    /// Adds the removals in effects that were just taken from the store.
    pub fn note(&mut self, effects: &Effects, store: &dyn StreamStore) {
        let gone = gone(store);
        if gone == self.gone {
            return;
        }
        let messages = store.last_seq().wrapping_sub(gone);
        let kept = REMEMBERED.max(self.recount.get().min(messages) / SHARE);
        let recorded = effects.removed().count() as u64;
        let is_whole = gone == std::mem::replace(&mut self.gone, gone).wrapping_add(recorded);
        if !is_whole || recorded > kept {
            // A purge does not report single messages, and too many do not fit, so consumers must recount.
            self.first += self.recent.len() as u64 + recorded + 1;
            (self.recent, self.bytes) = (VecDeque::new(), 0);
            return;
        }
        self.recent.extend(effects.removed().map(|(seq, subject)| (seq, Subject::from(subject))));
        self.bytes += effects.removed().map(|(_, subject)| subject.len() as u64).sum::<u64>();
        while (self.recent.len() as u64 > kept || self.bytes > kept * SUBJECT_BYTES)
            && let Some((_, subject)) = self.recent.pop_front()
        {
            self.bytes -= subject.len() as u64;
            self.first += 1;
        }
    }

    /// Notes that a consumer has missed removals, and spent these units of work on a recount.
    pub fn caused_recount(&self, units: u64) {
        self.recount.set(self.recount.get().max(units));
    }

    /// Notes a sequence that was used up without a message, so that it is not taken for a purge.
    pub fn skipped(&mut self) {
        self.gone = self.gone.wrapping_add(1);
    }

    /// The number that the next removal will get.
    pub fn end(&self) -> u64 {
        self.first + self.recent.len() as u64
    }

    /// Sequences and subjects from removal number `from` on, if they are still known. `gone` is the
    /// current value of [`gone`].
    pub fn since(&self, from: u64, gone: u64) -> Option<impl Iterator<Item = (u64, &[u8])>> {
        let skip = usize::try_from(from.checked_sub(self.first)?).ok()?;
        let known = gone == self.gone;
        known.then(|| self.recent.iter().skip(skip).map(|(seq, subject)| (*seq, &subject[..])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use crate::model::{StorageType, StreamConfig};
    use crate::store::memory::MemoryStore;
    use crate::store::stream::NewMessage;

    #[test]
    fn a_mass_removal_causes_recounts_and_keeps_no_memory() {
        let config =
            StreamConfig { storage: StorageType::Memory, max_msgs: 1, ..StreamConfig::default() };
        let mut store = MemoryStore::new(&Env::simulated(1), &config).unwrap();
        let (mut removals, mut effects) = (Removals::new(&store), Effects::default());
        for (count, listed) in [(20_000, None), (10, Some(10))] {
            let from = removals.end();
            for _ in 0..count {
                store.store(NewMessage { subject: b"a", ..NewMessage::default() }, 1).unwrap();
            }
            store.take_effects(&mut effects);
            removals.note(&effects, &store);
            assert_eq!(removals.since(from, gone(&store)).map(Iterator::count), listed);
            assert!(removals.recent.capacity() as u64 <= 2 * REMEMBERED);
        }
    }
}
