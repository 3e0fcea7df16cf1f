//! How many messages each subject has in a block, so that the block can be dropped without reading it.

use crate::store::file::subjects::SubjectId;

/// Only so many subjects of a stream are counted, which bounds a census at 4 KiB.
const SUBJECTS_MAX: usize = 1024;

/// The messages that were appended to a block, by the id of their subject. Unknown by default.
#[derive(Debug, Default)]
pub(super) struct Census(Option<Vec<u32>>);

impl Census {
    /// The census of a new block.
    pub fn empty() -> Self {
        Self(Some(Vec::new()))
    }

    /// Counts an appended message.
    pub fn add(&mut self, subject: Option<SubjectId>) {
        match (&mut self.0, subject.map(|id| id as usize)) {
            (Some(counts), Some(id @ ..SUBJECTS_MAX)) => {
                if id >= counts.len() {
                    counts.resize((id + 1).next_power_of_two(), 0);
                }
                counts[id] += 1;
            }
            (counts, _) => *counts = None,
        }
    }

    /// Takes the counts of a block that has `messages`; `None` if they are unknown, or it has lost any.
    pub fn take(
        &mut self,
        messages: u64,
    ) -> Option<impl Iterator<Item = (SubjectId, u64)> + use<>> {
        let counts = self.0.take()?;
        let is_whole = counts.iter().copied().map(u64::from).sum::<u64>() == messages;
        is_whole
            .then(|| (0..).zip(counts.into_iter().map(u64::from)).filter(|(_, count)| *count > 0))
    }
}
