//! Stores messages: appends records, begins blocks, and keeps track of what must still be written
//! and synced.

use super::super::build::DELETED_MAX;
use super::super::manifest::Ticket;
use super::super::record::{EMPTY_LEN, RECORD_LEN_MAX, SEQ_MAX, message_len};
use super::message_block::{MessageBlock, Stamp};
use super::remove::Gone;
use super::{FileStore, Folder};
use crate::base::Env;
use crate::base::fs::File;
use crate::model::StoreCompression;
use crate::store::message;
use crate::store::redo::Redo;
use crate::store::stream::{NewMessage, StoreError};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The store flushes on its own once this many bytes are buffered. The last message may exceed it.
const PENDING_MAX: u64 = 512 * 1024;

/// The files that must be synced to make all stored messages durable. Syncing them does not need
/// the store.
#[must_use]
pub struct SyncBatch {
    unsynced: Arc<Unsynced>,
    folder: Folder,
    last_seq: u64,
    durable: Arc<AtomicU64>,
    /// The records in the shared log, with the number of the last one that the sync makes needless.
    records: Option<(Redo, u64)>,
    /// What the manifest lists after the sync.
    listing: Option<Ticket>,
}

/// What a [`SyncBatch`] has taken over from its store.
#[derive(Clone, Default)]
pub(super) struct Unsynced {
    files: Vec<Arc<dyn File>>,
    dir: Option<(Env, PathBuf)>,
}

impl SyncBatch {
    /// Syncs the files; returns the last durable sequence.
    ///
    /// # Errors
    /// The underlying I/O error. The caller must then call [`FileStore::fail`].
    pub fn run(self) -> io::Result<u64> {
        let Unsynced { files, dir } = &*self.unsynced;
        let synced = files.iter().try_for_each(|file| file.sync_data()).and_then(|()| {
            dir.iter().try_for_each(|(env, dir)| self.folder.run(|| env.fs().sync_dir(dir)))
        });
        let listed = self.listing.filter(|_| synced.is_ok()).map_or(Ok(()), Ticket::commit);
        match &self.records {
            // The files are durable even if the log has failed.
            Some((redo, last)) if synced.is_ok() => _ = redo.trim(*last),
            Some((redo, _)) => redo.keep(),
            None => {}
        }
        synced.and(listed)?;
        self.durable.fetch_max(self.last_seq, Ordering::Relaxed);
        Ok(self.last_seq)
    }

    /// Whether there is nothing to sync.
    pub fn is_empty(&self) -> bool {
        self.unsynced.files.is_empty() && self.unsynced.dir.is_none()
    }
}

impl FileStore {
    /// The next sequence, if `seq` is that sequence or 0.
    pub(super) fn next_seq(&self, seq: u64) -> Result<u64, StoreError> {
        let next = self.totals.last_seq + 1;
        let fits = (seq == 0 || seq == next) && next <= SEQ_MAX;
        fits.then_some(next).ok_or(StoreError::SequenceMismatch)
    }

    pub(super) fn store_message(
        &mut self,
        new: &NewMessage<'_>,
        seq: u64,
        time_ns: i64,
    ) -> Result<(), StoreError> {
        let len = message_len(new.subject.len(), new.headers.len(), new.payload.len());
        if len > RECORD_LEN_MAX || new.subject.len() > usize::from(u16::MAX) {
            return Err(StoreError::TooLarge);
        }
        // Flush first, so that a failed store leaves nothing visible.
        if self.blocks.back().is_some_and(|block| block.pending() >= PENDING_MAX) {
            self.flush_last()?;
        }
        let sums = self.config.num_replicas > 1;
        let block = self.room(len as u64)?;
        let len = block.append_message(new, (seq, time_ns), sums)?;
        block.ttls += u64::from(new.ttl_s > 0);
        let index = block.index;
        let subject = self.subjects.add(new.subject, index, seq);
        self.blocks.back_mut().into_iter().for_each(|block| block.census.add(subject));
        let totals = &mut self.totals;
        if totals.messages == 0 {
            (totals.first_seq, totals.first_ns) = (seq, time_ns);
        }
        totals.messages += 1;
        totals.bytes += len;
        (totals.last_seq, totals.last_ns) = (seq, time_ns);
        self.dirty = true;
        self.effects.messages += 1;
        self.effects.bytes += len as i64;
        // The position comes before the limits, since removing a block may save it.
        if !self.sources.0.is_empty()
            && let Some((name, state)) = message::source(new.headers)
            && let Some(known) = self.sources.0.get_mut(&name)
        {
            *known = state;
        }
        if let Some(deferred) = &mut self.deferred {
            deferred.push((new.subject.into(), len));
        } else {
            self.enforce_subject(new.subject)?;
            self.enforce_totals()?;
        }
        self.note(new, seq, time_ns);
        Ok(())
    }

    /// Updates expiries and schedules for a stored message. Most streams have neither.
    fn note(&mut self, new: &NewMessage<'_>, seq: u64, time_ns: i64) {
        if new.ttl_s > 0 && self.config.allow_msg_ttl && self.stays(seq).is_some() {
            self.expiries.add(seq, message::expiry_ns(time_ns, new.ttl_s));
        }
        if self.schedules.is_some() {
            self.note_schedule(new, seq, time_ns);
        }
    }

    fn note_schedule(&mut self, new: &NewMessage<'_>, seq: u64, time_ns: i64) {
        let Some(at) = self.stays(seq) else { return };
        let Some(schedules) = &mut self.schedules else { return };
        let (env, stored) = (&self.disk.env, (seq, time_ns));
        let is_one =
            message::note_schedule(env, schedules, stored, new.subject, new.headers, time_ns);
        if is_one && let Some(block) = self.blocks.get_mut(at) {
            block.schedules += 1;
        }
    }

    /// The index of the block that holds a stored message, unless the limits removed the message at
    /// once.
    fn stays(&self, seq: u64) -> Option<usize> {
        let at = self.block_of(seq);
        self.blocks.get(at).is_some_and(|block| block.holds(seq)).then_some(at)
    }

    /// Skips `count` sequences starting at `seq`, which must be the next one. With `touch`, sets
    /// the stream's last timestamp to `now_ns`.
    pub(super) fn skip_messages(
        &mut self,
        seq: u64,
        count: u64,
        now_ns: i64,
        touch: bool,
    ) -> Result<(), StoreError> {
        let Some(more) = count.checked_sub(1) else { return Ok(()) };
        let last = seq.checked_add(more).filter(|last| *last <= SEQ_MAX);
        let last = last.ok_or(StoreError::SequenceMismatch)?;
        let touch = touch || self.totals.last_ns == 0;
        let time_ns = if touch { now_ns } else { self.totals.last_ns };
        // Recovery counts the sequences of a gap one by one, so begin a new block after too many.
        let sparse = self.blocks.back().is_some_and(|block| {
            block.messages > 0 && block.deleted.len().saturating_add(count) > DELETED_MAX
        });
        if sparse {
            self.new_block()?;
        }
        self.room(EMPTY_LEN as u64)?.append_skipped(last, time_ns)?;
        self.count_dead(EMPTY_LEN as u64);
        (self.totals.last_seq, self.totals.last_ns) = (last, time_ns);
        if self.totals.messages == 0 {
            (self.totals.first_seq, self.totals.first_ns) = (last + 1, 0);
        }
        self.dirty = true;
        Ok(())
    }

    /// Appends a tombstone for a message to the last block.
    pub(super) fn add_tombstone(&mut self, stamp: Stamp) -> Result<(), StoreError> {
        self.dirty = true;
        self.room(EMPTY_LEN as u64)?.append_tombstone(stamp)?;
        // The manifest's first sequence covers the oldest message. A replica learns of the others from its group.
        if stamp.0 > self.totals.first_seq
            && self.config.num_replicas <= 1
            && self.disk.manifest.is_some()
        {
            self.tombstoned.insert(stamp.0);
        }
        Ok(())
    }

    /// The last block, or a new one if the last has no room for `len` bytes.
    fn room(&mut self, len: u64) -> Result<&mut MessageBlock, StoreError> {
        let (max, last_seq) = (self.block_len_max, self.totals.last_seq);
        let may_grow = self.avoids_waits && self.waits_for_room(len);
        let fits = self.blocks.back().is_some_and(|block| {
            let lost = last_seq.saturating_sub(block.last.0);
            let has_room = block.len() == 0 || block.len().saturating_add(len) <= max;
            block.is_open() && (has_room || may_grow) && lost <= DELETED_MAX
        });
        if !fits {
            self.new_block()?;
        }
        let block = self.blocks.back_mut().ok_or(StoreError::Closed)?;
        if !block.has_all_lengths() {
            block.check_lengths(&self.disk);
        }
        Ok(block)
    }

    /// Whether a new block waits for the disk in spite of [`FileStore::write_behind`]: it needs its key to be
    /// durable, or the one before has to be compressed.
    pub(super) fn new_block_waits(&self) -> bool {
        self.disk.keys.is_some() || self.config.compression == StoreCompression::S2
    }

    /// Whether storing a message of this size may wait for a new block.
    pub(super) fn waits_for_room(&self, len: u64) -> bool {
        let is_full =
            |block: &MessageBlock| !block.is_open() || block.len() + len > self.block_len_max;
        self.new_block_waits() && self.blocks.back().is_none_or(is_full)
    }

    /// Begins a new last block.
    pub(super) fn new_block(&mut self) -> Result<(), StoreError> {
        let last = (self.totals.last_seq, self.totals.last_ns);
        let mut index = 1;
        if self.syncs_full_blocks {
            self.sync_now()?;
        }
        if let Some(before) = self.blocks.back_mut() {
            index = before.index.checked_add(1).ok_or(StoreError::SequenceMismatch)?;
            before.flush(&mut self.disk)?;
            if self.config.compression == StoreCompression::S2
                && before.is_open()
                && self.disk.env.space().has_room_for(before.len())
            {
                self.drop_index()?;
                if let Some(before) = self.blocks.back_mut() {
                    before.pack(&mut self.disk)?;
                }
            }
        }
        if let Some(before) = self.blocks.back_mut() {
            before.close(&self.disk);
        }
        let block = MessageBlock::create(&self.disk, index, last)?;
        self.dir_unsynced = true;
        self.blocks.push_back(block);
        Ok(())
    }

    /// Writes the buffered records. Only the last block has any.
    pub(super) fn flush_last(&mut self) -> Result<(), StoreError> {
        if let Some(block) = self.blocks.back_mut() {
            block.flush(&mut self.disk)?;
        }
        self.is_flush_deferred = false;
        Ok(())
    }

    /// Drops buffered records that will never be written. None of them was acknowledged.
    pub(super) fn discard_unwritten(&mut self) {
        let Some(at) = self.blocks.len().checked_sub(1) else { return };
        while let Some(block) = self.blocks.get_mut(at).filter(|block| block.pending() > 0) {
            let flushed = block.flushed;
            let Some(seq) = block.prev_held(u64::MAX).filter(|seq| *seq > flushed.0) else {
                block.discard_unwritten();
                (self.totals.last_seq, self.totals.last_ns) = flushed;
                break;
            };
            let read = Gone::read(block, &mut self.disk, seq, &mut self.subject);
            let Ok(gone) = read else { break };
            if block.remove(&mut self.disk, seq, gone.len).is_err() {
                break;
            }
            self.forget(gone);
        }
        self.advance_first_seq();
    }

    /// Writes the buffered records, and returns the files to sync so that all of them become
    /// durable.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn begin_sync(&mut self) -> Result<SyncBatch, StoreError> {
        self.writing(Self::sync_batch)
    }

    /// Keeps no copy of the flushed records, for an owner that has its own.
    pub(crate) fn forget_flushed(&mut self) {
        self.blocks.back_mut().into_iter().for_each(MessageBlock::reuse_tail);
    }

    /// Like [`FileStore::begin_sync`], without the oldest blocks if they are empty and wait for
    /// [`FileStore::maintain`].
    ///
    /// # Errors
    /// As that.
    pub fn begin_sync_of_kept(&mut self) -> Result<SyncBatch, StoreError> {
        let spent = self.blocks.iter().position(|block| block.messages > 0).filter(|_| self.spent);
        // A checkpoint has to cover all blocks.
        let spent = spent.filter(|_| self.disk.logged.is_none());
        self.writing(|store| store.sync_batch_from(spent.unwrap_or(0)))
    }

    pub(super) fn sync_batch(&mut self) -> Result<SyncBatch, StoreError> {
        self.sync_batch_from(0)
    }

    fn sync_batch_from(&mut self, first: usize) -> Result<SyncBatch, StoreError> {
        self.flush_last()?;
        // This batch may end before the last one does, and must not vouch for that one's files unsynced.
        let mut unsynced = self.syncing.upgrade().map(Arc::unwrap_or_clone).unwrap_or_default();
        let inherited = unsynced.files.len();
        for block in self.blocks.iter_mut().skip(first) {
            let is_new =
                |file: &_| !unsynced.files[..inherited].iter().any(|it| Arc::ptr_eq(it, file));
            let file = block.take_unsynced(&self.disk)?.filter(is_new);
            unsynced.files.extend(file);
        }
        if std::mem::take(&mut self.dir_unsynced) {
            unsynced.dir = Some((self.disk.env.clone(), self.disk.dir.clone()));
        }
        let unsynced = Arc::new(unsynced);
        (self.syncing, self.disk.unsynced_bytes) = (Arc::downgrade(&unsynced), 0);
        let (last_seq, durable) = (self.totals.last_seq, self.durable.clone());
        let records = self.redo().map(|redo| (redo.clone(), redo.begin_checkpoint()));
        let (folder, listing) = (self.folder.clone(), self.stage_manifest());
        Ok(SyncBatch { unsynced, folder, last_seq, durable, records, listing })
    }

    /// The bytes that were written since the last sync began.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.disk.unsynced_bytes
    }

    /// Makes all stored messages durable; returns the last sequence.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn sync(&mut self) -> Result<u64, StoreError> {
        self.writing(Self::sync_now)
    }

    /// Makes what a killed process has written durable, in a store that was just opened. After a clean
    /// stop it does nothing.
    ///
    /// # Errors
    /// As [`FileStore::sync`].
    pub(crate) fn sync_recovered(&mut self) -> Result<(), StoreError> {
        if self.blocks.iter().any(|block| block.unsynced) {
            self.sync()?;
        }
        Ok(())
    }

    pub(super) fn sync_now(&mut self) -> Result<u64, StoreError> {
        Ok(self.sync_batch()?.run()?)
    }

    /// Syncs the folder of blocks if its entries changed.
    pub(super) fn sync_dir(&mut self) -> Result<(), StoreError> {
        if self.dir_unsynced || self.syncing.upgrade().is_some_and(|it| it.dir.is_some()) {
            self.disk.env.fs().sync_dir(&self.disk.dir)?;
            self.dir_unsynced = false;
        }
        Ok(())
    }
}
