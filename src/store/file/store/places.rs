//! Maps the sequences of a block's messages to the offsets of their records.

/// Offsets by sequence. Takes four bytes for each sequence between the first and the last.
#[derive(Debug, Default)]
pub(super) struct Places {
    base: u64,
    at: Vec<u32>,
}

/// Maximum number of sequences in a block. No server writes more, so a larger span means
/// corruption.
pub(super) const SPAN_MAX: usize = 16 << 20;
/// Marks a sequence without a record.
const NOWHERE: u32 = u32::MAX;

impl Places {
    /// Adds a message. Ignores a sequence that does not increase, because a later record superseded
    /// it.
    pub fn push(&mut self, seq: u64, at: u32) {
        if self.at.is_empty() {
            self.base = seq;
        }
        let Some(slot) = seq.checked_sub(self.base).and_then(|slot| usize::try_from(slot).ok())
        else {
            return;
        };
        if slot < self.at.len() || slot >= SPAN_MAX {
            return;
        }
        self.at.resize(slot, NOWHERE);
        self.at.push(at);
    }

    /// The offset of a message's record.
    pub fn get(&self, seq: u64) -> Option<u32> {
        let slot = usize::try_from(seq.checked_sub(self.base)?).ok()?;
        self.at.get(slot).copied().filter(|at| *at != NOWHERE)
    }
}
