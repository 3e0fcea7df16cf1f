//! Tells the lost end of a block from deleted messages.
//!
//! A power cut may take whole records from the end of a block, and leave the next block. Compaction
//! leaves the same gap, so a replica first notes how far its blocks are synced.

use super::super::layout;
use super::FileStore;
use crate::base::text::parse_u64;
use crate::store::stream::StoreError;
use std::ops::RangeInclusive;

impl FileStore {
    /// Takes the ranges of sequences that were missing between blocks when the store was opened. They
    /// count as deleted, and may have been if this store did not compact the blocks as a replica.
    pub fn take_unexplained(&mut self) -> Vec<RangeInclusive<u64>> {
        let mut gaps = std::mem::take(&mut self.unexplained);
        if !gaps.is_empty() {
            let compacted = self.compacted_seq();
            gaps.retain(|gap| *gap.end() > compacted);
        }
        gaps
    }

    /// Sets whether a block is synced before the next one begins, so that it cannot lose its end.
    pub fn sync_full_blocks(&mut self, is_on: bool) {
        self.syncs_full_blocks = is_on;
    }

    /// Notes that gaps at the ends of this block are no losses. Call it before compacting the block.
    pub(super) fn explain_gaps(&mut self, at: usize) -> Result<(), StoreError> {
        if self.config.num_replicas > 1
            && self.blocks.len() > 1
            && self.blocks.get(at).is_some_and(|block| block.last.0 > self.compacted_seq())
        {
            let synced = self.sync_now()?;
            self.save_compacted_seq(synced)?;
        }
        Ok(())
    }

    /// Takes that note back for the sequences after the last one, which are to be used again.
    pub(super) fn forget_later_gaps(&self) -> Result<(), StoreError> {
        match self.compacted_seq() > self.totals.last_seq {
            true => self.save_compacted_seq(self.totals.last_seq),
            false => Ok(()),
        }
    }

    fn save_compacted_seq(&self, seq: u64) -> Result<(), StoreError> {
        self.replace(&self.dir.join(layout::COMPACTED), seq.to_string().as_bytes())
    }

    fn compacted_seq(&self) -> u64 {
        let text = self.disk.env.fs().read(&self.dir.join(layout::COMPACTED));
        text.ok().and_then(|text| parse_u64(&text)).unwrap_or(0)
    }
}
