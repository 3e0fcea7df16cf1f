//! Removes single messages and whole blocks.

use super::super::record::{EMPTY_LEN, EVICTED_NS};
use super::FileStore;
use super::disk::Disk;
use super::find::{behind, known};
use super::message_block::{MessageBlock, Stamp};
use super::sweep::{LATER, SOON};
use crate::base::limits::DEAD_BYTES_MIN;
use crate::ds::seq_set::SeqSet;
use crate::store::message;
use crate::store::stream::StoreError;
use std::sync::atomic::Ordering;

/// If all messages of the last block are gone and it has at least this many bytes, a new block
/// begins, so that it can be removed.
const SPENT_LEN: u64 = 64 * 1024;

/// On a disk that is short of room, a stream looks for dead space each time it has removed this much.
const TIGHT_STEP: u64 = 256 * 1024;
/// On such a disk, a purge rewrites a block rather than write more than this many bytes of tombstones.
const TIGHT_TOMBSTONES: u64 = 16 * 1024;

/// Why a message is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RemovalReason {
    /// A client or the owner removed it, so it must not come back.
    Asked,
    /// The per-subject limit evicted it. Needs a tombstone, because the newer messages may be
    /// removed before its record is.
    Replaced,
    /// The message expired. Needs a tombstone, because the clock may be set back before recovery.
    /// The oldest ones share that of [`FileStore::persist_evictions`].
    Age,
    /// `max_msgs` or `max_bytes` evicted it.
    Full,
}

/// A message that was removed from its block.
#[derive(Clone, Copy)]
pub(super) struct Gone {
    pub block: u32,
    pub seq: u64,
    pub len: u64,
    pub time_ns: i64,
    pub ttl_s: i64,
}

impl Gone {
    /// Reads length, time, TTL and subject of a message that is being removed. For a damaged
    /// message they stay zero or empty, so that it can still be removed.
    pub fn read(
        block: &mut MessageBlock,
        disk: &mut Disk,
        seq: u64,
        subject: &mut Vec<u8>,
    ) -> Result<Self, StoreError> {
        let mut gone = Self { block: block.index, seq, len: 0, time_ns: 0, ttl_s: 0 };
        subject.clear();
        match block.peek(disk, seq) {
            Ok(Some(record)) => {
                (gone.len, gone.time_ns) = (record.len as u64, record.time_ns);
                gone.ttl_s = message::ttl_s(record.headers);
                subject.extend_from_slice(record.subject);
                Ok(gone)
            }
            Ok(None) | Err(StoreError::BadMessage(_)) => Ok(gone),
            Err(e) => Err(e),
        }
    }
}

impl FileStore {
    /// Removes a message and reports it in the effects; returns whether it existed.
    pub(super) fn remove_one(&mut self, seq: u64, why: RemovalReason) -> Result<bool, StoreError> {
        let at = self.block_of(seq);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        if !block.holds(seq) {
            return Ok(false);
        }
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        let gone = Gone::read(block, &mut self.disk, seq, &mut self.subject)?;
        match why {
            RemovalReason::Full => self.evicted = true,
            RemovalReason::Age => {
                self.plan_sweep(at, LATER);
                // The shared tombstone lacks the time, which the last sequence has to keep.
                if seq == self.totals.first_seq && seq < self.totals.last_seq {
                    self.evicted = true;
                } else {
                    self.persist_evictions()?;
                    self.add_tombstone((seq, gone.time_ns))?;
                }
            }
            RemovalReason::Asked | RemovalReason::Replaced => {
                self.persist_evictions()?;
                if self.writes_delete_markers() && why == RemovalReason::Asked {
                    // This is how messages expire in such a stream.
                    self.promise_sweep(at, LATER)?;
                }
                self.add_tombstone((seq, gone.time_ns))?;
            }
        }
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        block.remove(&mut self.disk, seq, gone.len)?;
        let is_empty = block.messages == 0;
        self.forget(gone);
        if is_empty && self.leaves_spent && why != RemovalReason::Asked {
            self.spent = true;
        } else if is_empty && self.leaves_spent {
            self.leave_emptied(at)?;
        } else if is_empty {
            self.remove_spent(at)?;
        }
        if seq == self.totals.first_seq {
            // Many empty blocks may wait for maintenance.
            self.find_first_seq(at);
        }
        self.effects.push_removed(seq, &self.subject);
        Ok(true)
    }

    /// Has maintenance remove a block without messages, so that no ack waits for the syncs of the files and the log.
    fn leave_emptied(&mut self, at: usize) -> Result<(), StoreError> {
        self.spent |= at + 1 < self.blocks.len() || self.is_last_spent();
        if at + 1 == self.blocks.len() && self.is_last_spent() && !self.new_block_waits() {
            self.new_block()?;
        }
        Ok(())
    }

    /// Whether the last block has no messages, and is long enough to be replaced.
    pub(super) fn is_last_spent(&self) -> bool {
        self.blocks.back().is_some_and(|block| block.messages == 0 && block.len() >= SPENT_LEN)
    }

    /// Writes one tombstone for the oldest messages, which limits have evicted. Call it before
    /// any other removal: that frees room under the limits, and recovery would resurrect the
    /// evicted messages.
    pub(super) fn persist_evictions(&mut self) -> Result<(), StoreError> {
        let before = self.totals.first_seq.saturating_sub(1);
        if std::mem::take(&mut self.evicted) && before > 0 {
            self.add_tombstone((before, EVICTED_NS))?;
        }
        Ok(())
    }

    /// Updates everything but the block after a message was removed. `self.subject` must hold its
    /// subject.
    pub(super) fn forget(&mut self, gone: Gone) {
        self.forget_subject(gone.block, gone.seq);
        if gone.ttl_s > 0 {
            self.expiries.remove(gone.seq, message::expiry_ns(gone.time_ns, gone.ttl_s));
        }
        self.proposals.remove(gone.seq, &self.subject);
        if let Some(schedules) = &mut self.schedules {
            schedules.remove(gone.seq);
        }
        self.count_removed(1, gone.len);
    }

    fn count_removed(&mut self, messages: u64, bytes: u64) {
        self.dirty = true;
        self.totals.messages = self.totals.messages.saturating_sub(messages);
        self.totals.bytes = self.totals.bytes.saturating_sub(bytes);
        self.effects.messages -= messages as i64;
        self.effects.bytes -= bytes as i64;
        self.count_dead(bytes);
    }

    /// Counts bytes of the files that belong to no message.
    pub(super) fn count_dead(&mut self, len: u64) {
        self.removed_bytes += len;
        if self.removed_bytes > DEAD_BYTES_MIN.max(self.totals.bytes) {
            self.check_dead_space();
        } else if self.removed_bytes % TIGHT_STEP < len {
            self.check_tight_space();
        }
    }

    /// Asks for maintenance if the files consist mostly of removed messages, which no limit counts.
    #[cold]
    pub(super) fn check_dead_space(&mut self) {
        let used: u64 = self.blocks.iter().map(|block| block.len()).sum();
        self.spent |= used > 2 * self.totals.bytes + DEAD_BYTES_MIN;
        self.removed_bytes = 0;
        self.check_tight_space();
    }

    /// Updates the state of the subject in `self.subject` after message `seq` was removed from
    /// block `index`.
    fn forget_subject(&mut self, index: u32, seq: u64) {
        let Some(id) = self.subjects.find(&self.subject) else { return };
        let left = self.subjects.remove(id);
        let state = self.subjects.state_mut(id);
        if left == 0 {
            return;
        }
        if state.first_seq == seq {
            // A single remaining message is both the first and the last.
            let only = left == 1 && state.last_seq != seq && state.last_seq != 0;
            state.first_seq = if only { state.last_seq } else { behind(seq) };
            state.first_block = state.first_block.max(index);
            // The index stores only the block, and the search after a restart begins there.
            if only && let Some(last) = self.blocks.back().filter(|b| b.holds(state.last_seq)) {
                state.first_block = last.index;
            }
        }
        if state.last_seq == seq {
            state.last_seq = known(state.first_seq).filter(|_| left == 1).unwrap_or(0);
            state.last_block = state.last_block.min(index);
        }
    }

    /// Sets the first sequence to that of the first remaining message.
    pub(super) fn advance_first_seq(&mut self) {
        self.find_first_seq(0);
    }

    /// The same, if the blocks before `at` are empty.
    fn find_first_seq(&mut self, at: usize) {
        let first =
            self.blocks.iter().skip(at).find(|block| block.messages > 0).map(|block| block.first);
        let next = if self.totals.last_seq == 0 { 0 } else { self.totals.last_seq + 1 };
        (self.totals.first_seq, self.totals.first_ns) = first.unwrap_or((next, 0));
    }

    /// Evicts all messages of the first block that has any. The effects report only the totals.
    pub(super) fn evict_block(&mut self, at: usize) -> Result<(), StoreError> {
        self.forget_oldest_block(at)?;
        self.evicted = true;
        self.spent |= self.leaves_spent;
        if !self.leaves_spent {
            self.remove_spent(at)?;
        }
        self.find_first_seq(at);
        Ok(())
    }

    /// Like [`FileStore::forget_messages`], for all of a block that follows only empty ones.
    pub(super) fn forget_oldest_block(&mut self, at: usize) -> Result<(), StoreError> {
        let has_deadlines = !self.expiries.is_empty()
            || self.proposals.iter().next().is_some()
            || self.schedules.as_ref().is_some_and(|all| !all.is_empty());
        let Some(block) = self.blocks.get_mut(at) else { return Ok(()) };
        let Some(counts) = block.census.take(block.messages).filter(|_| !has_deadlines) else {
            return self.forget_messages(at, u64::MAX).map(drop);
        };
        for (id, count) in counts {
            self.subjects.remove_many(id, count);
            let state = self.subjects.state_mut(id);
            (state.first_seq, state.first_block) = (behind(block.last.0), block.index);
        }
        let (messages, bytes) = (block.messages, block.bytes);
        block.remove_all();
        self.count_removed(messages, bytes);
        Ok(())
    }

    /// Removes a block's messages below `end` from the in-memory state, and returns their stamps.
    /// The effects report only the totals.
    pub(super) fn forget_messages(
        &mut self,
        at: usize,
        end: u64,
    ) -> Result<Vec<Stamp>, StoreError> {
        let mut gone = Vec::new();
        let Some(block) = self.blocks.get(at) else { return Ok(gone) };
        let mut next = block.next_held(0);
        while let Some(seq) = next.filter(|seq| *seq < end) {
            let Some(block) = self.blocks.get_mut(at) else { break };
            let message = Gone::read(block, &mut self.disk, seq, &mut self.subject)?;
            next = block.next_held(seq + 1);
            block.remove(&mut self.disk, seq, message.len)?;
            gone.push((seq, message.time_ns));
            self.forget(message);
        }
        Ok(gone)
    }

    /// Persists the removal of `gone` from a block: deletes the block if possible, and writes
    /// tombstones otherwise, unless the disk is short of room for them.
    pub(super) fn persist_removal(
        &mut self,
        index: u32,
        gone: Vec<Stamp>,
    ) -> Result<(), StoreError> {
        let Some(at) = self.blocks.iter().position(|b| b.index == index) else { return Ok(()) };
        if self.blocks[at].messages == 0 && self.remove_spent(at)? || gone.is_empty() {
            return Ok(());
        }
        let are_many = (gone.len() * EMPTY_LEN) as u64 > TIGHT_TOMBSTONES;
        if are_many && self.disk.env.space().is_tight() && self.has_room_to_rewrite(at) {
            self.sync_now()?;
            return self.rewrite_block(at);
        }
        self.promise_sweep(at, LATER)?;
        gone.into_iter().try_for_each(|stamp| self.add_tombstone(stamp))
    }

    /// Removes a block without messages, unless its tombstones or the last sequence are needed.
    /// Returns whether it was removed.
    pub(super) fn remove_spent(&mut self, at: usize) -> Result<bool, StoreError> {
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        // Any bytes still counted belong to damaged messages of unknown length.
        let lost = std::mem::take(&mut block.bytes);
        self.totals.bytes = self.totals.bytes.saturating_sub(lost);
        self.effects.bytes -= lost as i64;
        let (len, last_seq, kept_at) = (block.len(), block.last.0, block.kept_at);
        let is_last = at + 1 == self.blocks.len();
        // Every ack may empty a work queue's last block, so scan it again only when it has doubled.
        if is_last && len < SPENT_LEN.max(2 * kept_at) {
            return Ok(false);
        }
        if !self.needed_tombstones(at)?.is_empty() {
            self.blocks[at].kept_at = len;
            return Ok(false);
        }
        if is_last {
            self.new_block()?;
        }
        // If the last message exists, a tombstone would delete it.
        let holder = self.blocks.get(self.block_of(last_seq));
        let is_there = holder.is_some_and(|block| block.holds(last_seq));
        if last_seq == self.totals.last_seq && !is_there {
            // Another block must durably hold the last sequence before this one is removed.
            self.add_tombstone((self.totals.last_seq, self.totals.last_ns))?;
            self.sync_now()?;
        }
        self.drop_block(at)?;
        Ok(true)
    }

    /// Removes a block with all its content.
    pub(super) fn drop_block(&mut self, at: usize) -> Result<(), StoreError> {
        self.drop_index()?;
        self.keep_derived(at)?;
        self.secure_last_seq(at)?;
        if let Some(block) = self.blocks.remove(at) {
            self.disk.remove_block(block.index)?;
            self.dir_unsynced = true;
        }
        Ok(())
    }

    /// Makes a later sequence durable, so that no sequence of this block can be used again after
    /// the block is removed and a power loss follows.
    pub(super) fn secure_last_seq(&mut self, at: usize) -> Result<(), StoreError> {
        let Some(last_seq) = self.blocks.get(at).map(|block| block.last.0) else { return Ok(()) };
        if self.durable.load(Ordering::Relaxed) > last_seq {
            return Ok(());
        }
        let mut later = self.blocks.iter_mut().skip(at + 1);
        let Some(block) = later.find(|block| block.last.0 > last_seq) else { return Ok(()) };
        block.flush(&mut self.disk)?;
        block.sync(&self.disk)?;
        let durable = block.last.0;
        self.sync_dir()?;
        self.durable.fetch_max(durable, Ordering::Relaxed);
        Ok(())
    }

    /// The tombstones of a block that are still needed, because an earlier block's file holds the
    /// deleted messages.
    pub(super) fn needed_tombstones(&mut self, at: usize) -> Result<SeqSet, StoreError> {
        let mut needed = SeqSet::new();
        let Some(block) = self.blocks.get_mut(at) else { return Ok(needed) };
        let tombstones = block.tombstones(&mut self.disk)?;
        if tombstones.is_empty() {
            return Ok(needed);
        }
        // Without this, a removed block might reappear after a crash.
        self.sync_dir()?;
        // An empty block loses its sequence range on restart, so search all empty blocks too.
        let empty: Vec<usize> = (0..at).filter(|at| self.blocks[*at].messages == 0).collect();
        for (seq, time_ns) in tombstones {
            if time_ns == EVICTED_NS {
                // Keep a range tombstone while any earlier block may hold evicted messages.
                _ = at > 0 && needed.insert(seq);
                continue;
            }
            let holder = Some(self.block_of(seq)).filter(|holder| *holder < at);
            for holder in holder.iter().chain(&empty) {
                if self.blocks[*holder].has_record(&mut self.disk, seq)? {
                    needed.insert(seq);
                    break;
                }
            }
        }
        Ok(needed)
    }

    /// Removes a message and overwrites its bytes, or has them swept soon.
    pub(super) fn erase_one(&mut self, seq: u64) -> Result<bool, StoreError> {
        let at = self.block_of(seq);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        if !block.holds(seq) {
            // A crash may have come between the removal and the overwriting.
            if block.may_have_removed() && block.has_record(&mut self.disk, seq)? {
                self.promise_sweep(at, SOON)?;
            }
            return Ok(false);
        }
        // Overwriting takes a copy of the file. Like upstream, do not overwrite encrypted ones.
        let wipe = self.disk.keys.is_none() && self.disk.env.space().has_room_for(block.len());
        if !wipe {
            self.promise_sweep(at, SOON)?;
        } else {
            self.drop_index()?;
            self.keep_derived(at)?;
            self.flush_last()?;
        }
        let index = self.blocks.get(at).map(|block| block.index);
        let removed = self.remove_one(seq, RemovalReason::Asked)?;
        // The block is gone if this was its last message.
        let block = self.blocks.iter_mut().find(|block| Some(block.index) == index);
        if wipe && let Some(block) = block {
            block.erase(&mut self.disk, seq)?;
        }
        Ok(removed)
    }
}
