//! Keeps a store's manifest up to date, and compares the blocks with it when the store is opened.
//!
//! A replica only reports what it lacks, and fetches that. A stream without replicas notes the lost messages, and
//! keeps their sequences used.

use super::super::layout;
use super::super::manifest::{Extent, ListedBlock, LostMessages, Manifest, Ticket};
use super::super::recover::{Cause, Damage, Recovered, Remedy};
use super::super::repair::{Done, Fix};
use super::super::state::{BlockState, Gaps};
use super::FileStore;
use super::message_block::MessageBlock;
use super::open::SPAN_MAX;
use crate::base::fs::Fs;
use crate::base::sorted::{Sort as _, SortedMap};
use crate::ds::seq_set::SeqSet;
use crate::store::stream::StoreError;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The length of a block's file; `None` if it is missing. Recovery reports any other error.
fn file_len(fs: &dyn Fs, messages: &Path, index: u32) -> Option<u64> {
    match fs.metadata(&layout::block(messages, index)) {
        Ok(found) => Some(found.len),
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(_) => Some(u64::MAX),
    }
}

/// The listed blocks that are missing or too short, so that no index can be trusted, with the lengths of their files.
pub(super) fn short_blocks(fs: &dyn Fs, dir: &Path, manifest: &Manifest) -> ShortBlocks {
    let messages = dir.join(layout::MESSAGES);
    let if_short = |(index, listed): (u32, ListedBlock)| {
        Some((index, file_len(fs, &messages, index))).filter(|(_, len)| *len < Some(listed.len))
    };
    manifest.blocks().1.into_iter().filter_map(if_short).collect()
}

type ShortBlocks = SortedMap<u32, Option<u64>>;

/// What a repaired stream lacks of its manifest.
#[derive(Default)]
pub(super) struct Shortfall {
    extent: Extent,
    /// The listed state of each block that lacks messages, and their sequences.
    blocks: Vec<(BlockState, Gaps)>,
    /// The part of it that the repair has not reported.
    pub damage: Vec<Damage>,
}

impl Shortfall {
    /// `short` is the result of [`short_blocks`] before the repair that has made `fixes`.
    pub fn find(
        fs: &dyn Fs,
        manifest: &Manifest,
        (found, fixes): (&Recovered, &[Fix]),
        short: &ShortBlocks,
    ) -> Self {
        let (extent, listed) = manifest.blocks();
        let mut shortfall = Self { extent, ..Self::default() };
        if short.is_empty() && fixes.is_empty() {
            return shortfall;
        }
        let removals = manifest.removals();
        for (index, listed) in listed {
            let file = layout::block(&found.messages_dir, index);
            let Some(state) = listed.state() else { continue };
            let is_set_aside = |it: &&Damage| it.file == file && it.remedy == Remedy::Quarantine;
            let damage =
                || fixes.iter().map(|fix| &fix.damage).filter(|it| it.remedy != Remedy::Remove);
            let mut suspect =
                Vec::from_iter(damage().filter(is_set_aside).filter_map(|it| it.seqs));
            // The repair may have given the number of a missing block to a new one.
            let len = short.get(&index).copied();
            let len = len.unwrap_or_else(|| file_len(fs, &found.messages_dir, index));
            if len < Some(listed.len) {
                let left = found.blocks.iter().find(|it| it.index == index && it.messages > 0);
                suspect.push((left.map_or(0, |it| it.last_seq.saturating_add(1)), u64::MAX));
            }
            let is_lacking = |seq: &u64| {
                suspect.iter().any(|(first, last)| (first..=last).contains(&seq))
                    && state.holds(*seq)
                    && !found.holds(*seq)
                    && !removals.had_tombstone(index, *seq)
            };
            let span = if suspect.is_empty() { 0 } else { SPAN_MAX };
            let seqs = (state.first_seq.max(extent.first_seq)..=state.last_seq).take(span);
            let mut lacking = Gaps::default();
            seqs.filter(is_lacking).for_each(|seq| lacking.push(seq, seq));
            let (Some(&(first, _)), Some(&(_, last))) =
                (lacking.ranges().first(), lacking.ranges().last())
            else {
                continue;
            };
            let is_told = |(first, last): &(u64, u64)| {
                damage().filter_map(|it| it.seqs).any(|told| told.0 <= *first && *last <= told.1)
            };
            if !lacking.ranges().iter().all(is_told) {
                shortfall.damage.push(Damage {
                    file,
                    offset: len.unwrap_or(0),
                    len: listed.len.saturating_sub(len.unwrap_or(0)),
                    seqs: Some((first, last)),
                    intact_until: 0,
                    cause: if len.is_some() { Cause::Tail } else { Cause::Missing },
                    remedy: Remedy::Lost,
                });
            }
            shortfall.blocks.push((state, lacking));
        }
        shortfall
    }
}

/// How the log describes damage that only the manifest shows.
pub(super) fn unrepaired(damage: Damage) -> Fix {
    Fix { damage, done: Done::Nothing }
}

fn listed(block: &MessageBlock) -> ListedBlock {
    ListedBlock::new(block.len(), &block.state())
}

impl FileStore {
    /// Its manifest, if it keeps one.
    pub(crate) fn manifest(&self) -> Option<&Arc<Manifest>> {
        self.disk.manifest.as_ref()
    }

    /// Makes a store that was just opened agree with its manifest.
    pub(super) fn accept_losses(
        &mut self,
        Shortfall { extent, blocks, .. }: Shortfall,
        is_replicated: bool,
    ) -> Result<(), StoreError> {
        let Some(manifest) = self.disk.manifest.clone() else { return Ok(()) };
        if is_replicated {
            self.note_unlisted_gaps(extent);
            return Ok(());
        }
        // A mirror reads its last messages from the origin again, under the same sequences.
        let mut skipped = extent.last_seq.saturating_sub(self.totals.last_seq);
        if self.config.mirror.is_some() && std::mem::take(&mut skipped) > 0 {
            manifest.release_seqs_after(self.totals.last_seq)?;
        }
        if blocks.is_empty() && skipped == 0 {
            return Ok(());
        }
        let mut tombstones = SeqSet::new();
        for block in &mut self.blocks {
            block
                .tombstones(&mut self.disk)?
                .iter()
                .for_each(|(seq, _)| _ = tombstones.insert(*seq));
            block.release(&mut self.disk);
        }
        self.drop_index()?;
        if skipped > 0 {
            self.skip_messages(self.next_seq(0)?, skipped, extent.last_ns, true)?;
        }
        let mut lost = LostMessages::clone(&manifest.lost());
        for (state, lacking) in blocks {
            let mut gone = Gaps::default();
            let is_lost = |seq: &u64| *seq <= self.totals.last_seq && !tombstones.contains(*seq);
            lacking.iter().filter(is_lost).for_each(|seq| gone.push(seq, seq));
            lost.add(&gone, (state.messages, state.bytes));
        }
        manifest.stage_lost(lost);
        self.sync_now().map(drop)
    }

    /// Notes the sequences of the blocks that are missing among those that were never synced. A replica's log has
    /// their messages.
    fn note_unlisted_gaps(&mut self, extent: Extent) {
        let (mut index, mut last_seq) = (extent.last_block, extent.last_seq);
        let mut is_in_gap = false;
        for block in self.blocks.iter().filter(|block| block.index >= extent.last_block) {
            is_in_gap |= block.index - index > 1;
            if is_in_gap && block.messages > 0 {
                let gap = last_seq.saturating_add(1)..=block.first.0.saturating_sub(1);
                self.unexplained.extend(Some(gap).filter(|gap| !gap.is_empty()));
                is_in_gap = false;
            }
            index = block.index;
            last_seq = if is_in_gap { last_seq } else { last_seq.max(block.last.0) };
        }
        self.unexplained.order_by_key(|gap| *gap.start());
    }

    /// Notes what a sync that begins now will make durable. All records must be flushed.
    pub(super) fn stage_manifest(&mut self) -> Option<Ticket> {
        let tombstoned = std::mem::take(&mut self.tombstoned);
        let lengths = self.unsaved_lengths();
        let manifest = self.disk.manifest.as_ref()?;
        manifest.stage_lengths(lengths);
        let is_clean = |index| self.block_numbered(index).is_none_or(|it| !it.may_have_removed());
        manifest.stage_removals(self.removals_by_block(&tombstoned), &is_clean);
        let extent = Extent {
            first_seq: self.totals.first_seq,
            last_seq: self.totals.last_seq,
            last_ns: self.totals.last_ns,
            last_block: self.blocks.back().map_or(0, |block| block.index),
        };
        let kept = self.blocks.iter().filter(|block| block.messages > 0);
        let kept = Vec::from_iter(kept.map(|block| (block.index, block.len())));
        let describe = |index| self.block_numbered(index).map(listed);
        Some(manifest.stage(extent, &kept, &describe, self.spent))
    }

    /// Those of the messages whose records may be left, and that the first sequence does not cover.
    fn removals_by_block(&self, seqs: &SeqSet) -> Vec<(u32, Gaps)> {
        let mut all: Vec<(u32, Gaps)> = Vec::new();
        for seq in seqs.iter_from(self.totals.first_seq) {
            let block = self.blocks.get(self.block_of(seq));
            let Some(block) = block.filter(|it| it.may_have_removed() && !it.holds(seq)) else {
                continue;
            };
            match all.last_mut() {
                Some((index, seqs)) if *index == block.index => seqs.push(seq, seq),
                _ => all.push((block.index, Gaps::of(seq, seq))),
            }
        }
        all
    }

    /// Lists the blocks whose files were replaced with their present messages.
    pub(super) fn list_replaced(&mut self) -> io::Result<()> {
        let replaced = std::mem::take(&mut self.disk.replaced);
        let Some(manifest) = &self.disk.manifest else { return Ok(()) };
        let is_durable = |it: &&MessageBlock| it.messages > 0 && !it.unsynced && it.pending() == 0;
        let blocks = replaced.into_iter().filter_map(|index| self.block_numbered(index));
        blocks
            .filter(is_durable)
            .try_for_each(|block| manifest.list_block(block.index, listed(block)))
    }

    /// Has the manifest note the checksums of lengths that have changed.
    pub(super) fn list_lengths(&mut self) -> io::Result<()> {
        let lengths = self.unsaved_lengths();
        self.disk.manifest.as_ref().map_or(Ok(()), |manifest| manifest.list_lengths(lengths))
    }

    /// The checksums of lengths that have changed since the last call, sealed.
    fn unsaved_lengths(&mut self) -> Vec<(u32, Box<[u8]>)> {
        let mut changed = Vec::new();
        for block in self.blocks.iter_mut().filter(|block| block.messages > 0) {
            let totals = block.lengths.totals();
            if std::mem::replace(&mut block.saved_lengths, totals) != totals {
                changed.push((block.index, block.lengths.encode()));
            }
        }
        changed.into_iter().map(|(index, it)| (index, self.sealed(it).into())).collect()
    }

    fn block_numbered(&self, index: u32) -> Option<&MessageBlock> {
        self.blocks.get(self.blocks.binary_search_by_key(&index, |block| block.index).ok()?)
    }
}
