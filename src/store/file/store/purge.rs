//! Removes many messages at once: purge, compact and truncate.

use super::super::layout;
use super::super::manifest::Ticket;
use super::super::record::SEQ_MAX;
use super::FileStore;
use super::disk::{Disk, gone};
use super::message_block::{MessageBlock, Stamp};
use super::remove::Gone;
use crate::base::fs::{File, OpenMode};
use crate::base::long_step;
use crate::base::tasks::for_each_in_parallel;
use crate::ds::expiries::Expiries;
use crate::ds::seq_set::SeqSet;
use crate::model::StoreCompression;
use crate::store::message;
use crate::store::proposals::Proposals;
use crate::store::schedules::Schedules;
use crate::store::stream::{Filter, StoreError};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

/// `compact` rewrites a mostly dead block at once if its file is larger than this.
const COMPACT_LEN: u64 = 2 << 20;

impl FileStore {
    /// Removes all messages, so that the next sequence is at least `next`. Returns their number.
    pub(super) fn clear(&mut self, next: u64) -> Result<u64, StoreError> {
        let purged = self.totals.messages;
        let last_seq = self.totals.last_seq.max(next.saturating_sub(1));
        if last_seq >= SEQ_MAX {
            return Err(StoreError::SequenceMismatch);
        }
        self.flush_last()?;
        // The messages may be the only record of their ids, and of how far the sources were read.
        self.save_sources()?;
        self.keep_ids(last_seq)?;
        self.empty((last_seq, self.totals.last_ns))?;
        Ok(purged)
    }

    /// Replaces all blocks by one that ends at `last`. The state changes only once the files have,
    /// since a store that has failed is still read.
    fn empty(&mut self, last: Stamp) -> Result<(), StoreError> {
        self.epoch += 1;
        // A stream without any block may report a loss, too.
        let last_block = self.blocks.back().map_or(0, |block| block.index);
        self.manifest().map_or(Ok(()), |manifest| manifest.release_blocks(last_block, true))?;
        self.disk.drop_records(None)?;
        let emptied = self.empty_only_block(last)?;
        let has_trash = emptied.is_none();
        let block = emptied.map_or_else(|| self.replace_folder(last), Ok)?;
        (self.indexed, self.dir_unsynced) = (false, false);
        (self.totals.last_seq, self.totals.last_ns) = last;
        self.sweep_at = self.sweep_at.filter(|_| self.is_marked_unswept);
        self.durable = Arc::new(AtomicU64::new(last.0));
        (self.totals.first_seq, self.totals.first_ns) = (last.0 + 1, 0);
        long_step::run_if(self.blocks.len() > 1, || {
            self.blocks = VecDeque::from([block]);
            self.forget_all();
            if has_trash { self.remove_trash() } else { Ok(()) }
        })?;
        Ok(self.stage_manifest().map_or(Ok(()), Ticket::commit)?)
    }

    /// Purges a folder that has only one block and its index, with fewer syncs than a new folder takes.
    fn empty_only_block(&mut self, last: Stamp) -> Result<Option<MessageBlock>, StoreError> {
        let Disk { env, dir, keys, .. } = &self.disk;
        // A sync in progress could reopen the block's path, and take the new file for its own.
        let is_syncing = self.syncing.strong_count() > 0;
        if is_syncing || last.0 == 0 || keys.is_some() || self.blocks.len() != 1 {
            return Ok(None);
        }
        let own = [self.disk.block_path(self.blocks[0].index), dir.join(layout::INDEX)];
        if !env.fs().read_dir(dir).is_ok_and(|files| files.iter().all(|file| own.contains(file))) {
            return Ok(None);
        }
        self.drop_index()?;
        // The block's tombstones may belong to earlier blocks, whose removal is not durable yet.
        self.sync_dir()?;
        self.blocks[0].emptied(&mut self.disk, last).map(Some)
    }

    /// A new folder replaces the old one, with one block that has nothing but the last sequence. It is
    /// built under the name that recovery removes, so the old blocks need no sync. Once it is called
    /// [`layout::NEW_MESSAGES`], the purge counts as done.
    fn replace_folder(&mut self, last: Stamp) -> Result<MessageBlock, StoreError> {
        let fs = self.disk.env.fs();
        let new = self.dir.join(layout::NEW_MESSAGES);
        let trash = self.dir.join(layout::PURGED_MESSAGES);
        for left_over in [&new, &trash] {
            gone(fs.remove_dir_all(left_over))?;
        }
        let block = self.make_only_block(&trash, last)?;
        fs.rename(&trash, &new)?;
        // A sync in progress succeeds once its files have moved, so the purge must be durable first.
        fs.sync_dir(&self.dir)?;
        self.syncing = Weak::new();
        std::mem::take(&mut self.folder).leave();
        fs.rename(&self.disk.dir, &trash)?;
        fs.rename(&new, &self.disk.dir)?;
        fs.sync_dir(&self.dir)?;
        Ok(block)
    }

    /// Removes the old folder. Freeing a file takes long, and happens only when it is closed: so another
    /// thread closes them, unless the room is needed now. The pool takes back descriptors that it lacks.
    fn remove_trash(&self) -> io::Result<()> {
        let (env, trash) = (&self.disk.env, self.dir.join(layout::PURGED_MESSAGES));
        let files = env.fs().read_dir(&trash).unwrap_or_default();
        let later = if env.space().is_tight() { &[] } else { &files[..] };
        let open = later.iter().filter_map(|file| env.fs().open(file, OpenMode::default()).ok());
        let open = Vec::from_iter(open);
        // The last step reports what stays.
        for_each_in_parallel(env, &files, |file| _ = env.fs().remove_file(file));
        let removed = self.disk.remove_left(&trash);
        if open.len() > 1 {
            env.thread("disk", move || drop(open));
        }
        removed
    }

    /// Creates the folder `dir`, and in it the next block, durably and with nothing but `last`.
    fn make_only_block(&self, dir: &Path, last: Stamp) -> Result<MessageBlock, StoreError> {
        let index = self.blocks.back().map_or(Some(1), |block| block.index.checked_add(1));
        let index = index.ok_or(StoreError::SequenceMismatch)?;
        let Disk { env, stream, keys, .. } = &self.disk;
        let mut disk = Disk::new(env, dir, stream, keys.clone());
        env.fs().create_dir_all(dir)?;
        let mut block = MessageBlock::create(&disk, index, last)?;
        if last.0 > 0 {
            block.append_tombstone(last)?;
        }
        block.flush(&mut disk)?;
        block.sync(&disk)?;
        env.fs().sync_dir(dir)?;
        // A pooled file would reopen itself at this path.
        block.release(&mut disk);
        Ok(block)
    }

    /// Resets all state about messages.
    fn forget_all(&mut self) {
        self.effects.messages -= self.totals.messages as i64;
        self.effects.bytes -= self.totals.bytes as i64;
        (self.totals.messages, self.totals.bytes) = (0, 0);
        self.aged_seq = 0;
        self.subjects.clear();
        self.expiries = Expiries::new();
        self.proposals = Proposals::default();
        if let Some(schedules) = &mut self.schedules {
            *schedules = Schedules::new();
        }
        self.dirty = true;
    }

    /// Removes all messages and lets sequences begin anew.
    pub(super) fn reset(&mut self, now_ns: i64) -> Result<(), StoreError> {
        self.drop_derived()?;
        self.flush_last()?;
        self.sources_saved = 0;
        self.manifest().map_or(Ok(()), |manifest| manifest.release_seqs_after(0))?;
        self.empty((0, now_ns))?;
        self.totals.first_seq = 0;
        Ok(())
    }

    /// Removes the messages before `seq`, or all if that is 0. Returns their number.
    pub(super) fn purge_before(&mut self, seq: u64) -> Result<u64, StoreError> {
        if seq == 0 || seq > self.totals.last_seq { self.clear(seq) } else { self.compact_to(seq) }
    }

    /// Removes the messages before `seq`, which must not be after the last one. Returns their
    /// number.
    pub(super) fn compact_to(&mut self, seq: u64) -> Result<u64, StoreError> {
        if self.totals.first_seq >= seq {
            return Ok(0);
        }
        let before = self.totals.messages;
        self.persist_evictions()?;
        self.drop_index()?;
        // Remove whole blocks before `seq`, but never the last one.
        let last_whole = self.blocks.iter().rev().skip(1).find(|block| block.last.0 < seq);
        if let Some((manifest, block)) = self.manifest().zip(last_whole) {
            manifest.release_blocks(block.index, false)?;
        }
        while self.blocks.len() > 1 && self.blocks.front().is_some_and(|b| b.last.0 < seq) {
            self.forget_oldest_block(0)?;
            // The block's tombstones belong to blocks that are gone. Make their removal durable
            // before dropping the tombstones.
            self.needed_tombstones(0)?;
            self.drop_block(0)?;
        }
        self.compact_block_to(0, seq)?;
        self.advance_first_seq();
        self.flush_last()?;
        Ok(before - self.totals.messages)
    }

    /// Removes the oldest blocks while more than `keep` messages remain. Returns the number of theirs.
    pub(super) fn purge_blocks(&mut self, keep: u64) -> Result<u64, StoreError> {
        let mut left = self.totals.messages;
        let spare = self.blocks.iter().filter(|block| block.messages > 0).take_while(|block| {
            left = left.saturating_sub(block.messages);
            left > keep
        });
        let end = spare.last().map_or(0, |block| block.last.0 + 1);
        self.compact_to(end)
    }

    /// Removes the entries of a Raft log before `seq`, without syncing. A crash may therefore bring
    /// them back, or lose the last sequence; the log's snapshot corrects both.
    ///
    /// Returns the removed files, still open. Closing them frees their pages, which takes long.
    ///
    /// # Errors
    /// The system's error. The store accepts no more messages then.
    pub fn trim_log(&mut self, seq: u64) -> Result<Vec<Arc<dyn File>>, StoreError> {
        debug_assert!(self.subjects.is_empty(), "entries of a log have no subject");
        self.writing(|store| {
            store.drop_index()?;
            let mut files = Vec::new();
            while store.blocks.len() > 1
                && let Some(block) = store.blocks.pop_front_if(|block| block.last.0 < seq)
            {
                store.totals.messages = store.totals.messages.saturating_sub(block.messages);
                store.totals.bytes = store.totals.bytes.saturating_sub(block.bytes);
                (store.dirty, store.dir_unsynced) = (true, true);
                files.extend(block.open_file());
                store.disk.remove_block(block.index)?;
            }
            store.forget_messages(0, seq)?;
            store.advance_first_seq();
            Ok(files)
        })
    }

    /// Removes the messages of a block before `seq`. Also rewrites its file if that saves enough.
    fn compact_block_to(&mut self, at: usize, seq: u64) -> Result<(), StoreError> {
        let gone = self.forget_messages(at, seq)?;
        let Some(block) = self.blocks.get(at) else { return Ok(()) };
        let large = block.len() > COMPACT_LEN && block.bytes.saturating_mul(2) < block.len();
        let index = block.index;
        if large && block.messages > 0 && self.has_room_to_rewrite(at) {
            return self.rewrite_block(at);
        }
        self.persist_removal(index, gone)
    }

    /// Whether the disk has room for a copy of what remains of a block.
    pub(super) fn has_room_to_rewrite(&mut self, at: usize) -> bool {
        let Some(block) = self.blocks.get_mut(at) else { return false };
        self.disk.env.space().has_room_for(block.len()) || {
            let len = block.kept_len(&mut self.disk);
            len == 0 || self.disk.env.space().has_room_for(len)
        }
    }

    /// Rewrites a block's file with its remaining content.
    pub(super) fn rewrite_block(&mut self, at: usize) -> Result<(), StoreError> {
        let needed = self.needed_tombstones(at)?;
        self.drop_index()?;
        self.keep_derived(at)?;
        self.explain_gaps(at)?;
        // The file may be the only place that holds the block's last sequences.
        self.secure_last_seq(at)?;
        let last_seq = self.totals.last_seq;
        let is_last = at + 1 == self.blocks.len();
        // One block holds the last message; other blocks, with only tombstones, may end with the
        // same sequence.
        let holder = self.blocks.iter().position(|block| block.holds(last_seq));
        let is_elsewhere = holder.is_some_and(|holder| holder != at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(()) };
        // The block with the last sequence keeps it, as a skipped record. A block without messages
        // keeps it as a tombstone instead, because there may be several such blocks, and only
        // tombstones of the same sequence may be repeated.
        let ends = block.last.0 == last_seq && !is_elsewhere;
        let last = Some(block.last).filter(|_| ends && block.messages > 0);
        let mark = Some(block.last).filter(|_| ends && block.messages == 0);
        let packed = self.config.compression == StoreCompression::S2 && !is_last;
        let before = block.len();
        block.rewrite(&mut self.disk, last, mark.as_slice(), packed, |seq| needed.contains(seq))?;
        block.compact = block.len() >= before;
        if block.messages == 0 && mark.is_none() {
            // The block no longer holds a sequence, so it ends where its predecessor does.
            let before = at.checked_sub(1).and_then(|at| self.blocks.get(at));
            let before = before.map_or((0, 0), |block| block.last);
            self.blocks.get_mut(at).into_iter().for_each(|block| block.end_at(before));
        }
        Ok(())
    }

    /// Removes matching messages; see [`crate::store::stream::StreamStore::purge_ex`].
    pub(super) fn purge_matching(
        &mut self,
        filter: Filter<'_>,
        seq: u64,
        keep: u64,
    ) -> Result<u64, StoreError> {
        let state = self.count(1, filter)?;
        if state.messages <= keep {
            return Ok(0);
        }
        self.persist_evictions()?;
        let most = state.messages - keep;
        let last = if seq == 0 { state.last_seq } else { (seq - 1).min(state.last_seq) };
        let (mut removed, mut next) = (0, state.first_seq);
        let mut only = None;
        // The messages removed from the current block. They need no tombstones if the whole block
        // is removed.
        let (mut gone, mut index) = (Vec::new(), 0);
        while removed < most
            && let Some(found) = self.find_next(filter, next)?.filter(|found| *found <= last)
        {
            next = found + 1;
            if self.blocks.get(self.block_of(found)).is_some_and(|block| block.index != index) {
                self.persist_removal(index, std::mem::take(&mut gone))?;
            }
            let at = self.block_of(found);
            let Some(block) = self.blocks.get_mut(at) else { break };
            let message = Gone::read(block, &mut self.disk, found, &mut self.subject)?;
            block.remove(&mut self.disk, found, message.len)?;
            index = block.index;
            gone.push((found, message.time_ns));
            self.forget(message);
            removed += 1;
            only = (removed == 1).then_some(found);
        }
        if let Some(only) = only {
            self.effects.push_removed(only, &self.subject);
        }
        self.persist_removal(index, gone)?;
        self.advance_first_seq();
        self.flush_last()?;
        Ok(removed)
    }

    /// Removes all messages after `seq`, which must be before the last one.
    ///
    /// Tombstones in the removed part may still be needed. The order is therefore: copy these
    /// tombstones to the block of `seq`, remove the later blocks from the front, and cut the block
    /// of `seq`. A crash in between leaves some of the messages that were to be removed, and no
    /// other change.
    pub(super) fn truncate_to(&mut self, seq: u64) -> Result<(), StoreError> {
        self.persist_evictions()?;
        // The cut also takes the records of earlier messages that are removed.
        self.keep_ids(seq)?;
        self.drop_derived()?;
        self.drop_index()?;
        self.flush_last()?;
        self.manifest().map_or(Ok(()), |manifest| manifest.release_seqs_after(seq))?;
        let at = self.block_of(seq).min(self.blocks.len().saturating_sub(1));
        // Rewrite empty blocks first. They may still hold records of removed messages, but their
        // sequence range is lost on restart.
        for before in 0..at {
            if self.blocks.get(before).is_some_and(|block| block.messages == 0) {
                self.rewrite_block(before)?;
            }
        }
        let (mut carried, mut concerned) = (Vec::new(), false);
        for later in at + 1..self.blocks.len() {
            let needed = self.needed_tombstones(later)?;
            concerned |= !needed.is_empty();
            let Some(block) = self.blocks.get_mut(later) else { break };
            let tombstones = block.tombstones(&mut self.disk)?;
            let is_carried = |of: u64| needed.contains(of) && of <= seq;
            carried.extend(tombstones.into_iter().filter(|stamp| is_carried(stamp.0)));
        }
        let own = self.needed_tombstones(at)?;
        let last = self.last_stamp(at, seq)?;
        if concerned && let Some(block) = self.blocks.get_mut(at) {
            // The rewrite drops this block's deleted records, whose tombstones are about to go.
            let whole = Some(block.last);
            block.rewrite(&mut self.disk, whole, &carried, false, |seq| own.contains(seq))?;
        }
        while self.blocks.len() > at + 1 {
            self.forget_messages(at + 1, u64::MAX)?;
            // The block's tombstones belong to earlier blocks. Make earlier removals durable before
            // dropping them.
            self.needed_tombstones(at + 1)?;
            self.drop_block(at + 1)?;
        }
        self.sync_dir()?;
        self.cut(at, last, &carried, &own)?;
        (self.totals.last_seq, self.totals.last_ns) = last;
        self.aged_seq = self.aged_seq.min(seq);
        // Use a new counter: a sync in progress would report sequences that no longer exist.
        self.durable = Arc::new(AtomicU64::new(seq));
        self.advance_first_seq();
        // `sources.db` must not claim to cover the sequences that will be used again.
        if self.sources_saved > seq + 1 {
            self.save_sources()?;
        }
        Ok(())
    }

    /// Sequence and time of the stream's new end at `seq`.
    fn last_stamp(&mut self, at: usize, seq: u64) -> Result<(u64, i64), StoreError> {
        let Some(block) = self.blocks.get_mut(at) else { return Ok((seq, self.totals.last_ns)) };
        let time_ns = match block.holds(seq) {
            true => block.time_of(&mut self.disk, seq)?,
            false => block.last.1,
        };
        Ok((seq, time_ns))
    }

    /// Cuts the last block after `last`.
    fn cut(
        &mut self,
        at: usize,
        last: (u64, i64),
        carried: &[(u64, i64)],
        own: &SeqSet,
    ) -> Result<(), StoreError> {
        let Some(block) = self.blocks.get_mut(at) else { return Ok(()) };
        let index = block.index;
        let mut seqs = Vec::new();
        let mut next = block.next_held(last.0 + 1);
        while let Some(seq) = next {
            seqs.push(seq);
            next = block.next_held(seq + 1);
        }
        for seq in seqs.into_iter().rev() {
            let Some(block) = self.blocks.get_mut(at) else { break };
            let Some(record) = block.peek(&mut self.disk, seq)? else { continue };
            let (len, time_ns) = (record.len as u64, record.time_ns);
            let ttl_s = message::ttl_s(record.headers);
            self.subject.clear();
            self.subject.extend_from_slice(record.subject);
            block.remove(&mut self.disk, seq, len)?;
            self.forget(Gone { block: index, seq, len, time_ns, ttl_s });
        }
        let Some(block) = self.blocks.get_mut(at) else { return Ok(()) };
        block.rewrite(&mut self.disk, Some(last), carried, false, |seq| own.contains(seq))?;
        block.end_at(last);
        block.check_open(&self.disk)?;
        Ok(())
    }
}
