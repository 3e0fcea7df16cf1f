//! Runs a stream's store in upstream's directory format. Go: `server/filestore.go`.
//!
//! | module | owns |
//! | --- | --- |
//! | [`open`] | opens and creates stores |
//! | [`append`] | stores messages, begins blocks, writes and syncs |
//! | [`logged`] | records those writes in the shared log |
//! | [`remove`] | removes single messages and whole blocks |
//! | [`purge`] | removes many messages: purge, compact, truncate |
//! | [`id_log`] | keeps message ids over a restart |
//! | [`limits`] | enforces limits and expires messages |
//! | [`find`] | finds the next and the last message that match a filter |
//! | [`freeze`] | holds the messages as they are at one moment, for a snapshot |
//! | [`holes`] | tells the lost end of a block from deleted messages |
//! | [`losses`] | keeps the manifest, and finds the blocks that are missing or cut short |
//! | [`queries`] | counts messages and reports states |
//! | [`stream_store`] | implements [`crate::store::stream::StreamStore`] |
//! | [`maintain`] | writes the index, compacts blocks, frees memory |
//! | [`sweep`] | takes purged, expired and erased messages out of the files |
//! | [`mend`] | finds damaged records, and replaces them with those of another replica or gives them up |
//! | [`message_block`] | a block: its counts, its records |
//! | [`body`], [`places`], [`disk`] | a block's bytes, where its records are, its file |
//! | [`window`], [`pieces`] | the buffer for reads; the chunks of a compressed block |
//! | [`postings`], [`census`] | the messages of a block by subject; their numbers |
//!
//! The indexes of blocks and their decompressed chunks are made when they are needed, and kept in
//! the server's [`crate::base::cache`]. Only a block that this process has written has a census.
//!
//! The store has no background tasks. Its owner, the stream, calls `flush` after a batch and before
//! it acks, [`FileStore::begin_sync`] to make a batch durable, `expire` at the time that the last
//! call returned, [`FileStore::maintain`] periodically, and [`FileStore::sweep`] when that is due.
//!
//! **Durability.** A message, removal or purge is durable once a sync that began after it has
//! ended: of the files, or of the shared log if the store uses that. A crash before that may lose it, but never what was durable before. When a write fails,
//! the store drops its buffered messages at once, so that readers do not see messages that a
//! restart would lose, unless its owner has deferred their flush.
//!
//! These rules ensure it:
//!
//! - The store only appends to the last block's file. Every other change writes a new file, makes
//!   it durable, and then replaces the old one.
//! - Recovery cannot detect every change that makes `index.db` stale, so the store durably removes
//!   the index before it removes or replaces a file.
//! - A message evicted by the per-subject limit gets a tombstone, because the newer messages may be
//!   removed before its record is. Messages evicted by `max_msgs` or `max_bytes` share a single
//!   tombstone, written when anything else is removed. The oldest ones that expire together share it too.
//! - A tombstone is dropped only after the record that it deletes is durably gone.
//! - A block is removed only after a later sequence is durable in another block, and the manifest allows it.
//! - Recovery reads message ids and the position in each source from records, those of removed
//!   messages too. A record therefore leaves its file only after `ids.log` and `sources.db` cover it.

mod append;
mod body;
mod census;
#[cfg(test)]
mod cost_tests;
#[cfg(test)]
mod crash_tests;
mod disk;
mod find;
mod folder;
mod freeze;
mod holes;
mod id_log;
#[cfg(test)]
mod id_log_tests;
mod limits;
mod logged;
mod losses;
mod maintain;
mod mend;
mod message_block;
mod open;
mod pieces;
mod places;
mod postings;
mod purge;
mod queries;
mod remove;
mod stream_store;
mod sweep;
#[cfg(test)]
mod sweep_tests;
#[cfg(test)]
mod tests;
mod window;

pub use append::SyncBatch;
pub use freeze::Frozen;
pub use maintain::{Checkpoint, Written};
pub use open::{OpenError, Opened, Options, Watch};

use super::crypt::AssetKey;
use super::state::Totals;
use super::subjects::Subjects;
use crate::base::Mono;
use crate::base::fs::WriteBehind;
use crate::ds::expiries::Expiries;
use crate::ds::seq_set::SeqSet;
use crate::model::StreamConfig;
use crate::model::Time;
use crate::store::ids::Ids;
use crate::store::proposals::Proposals;
use crate::store::schedules::Schedules;
use crate::store::sources::Sources;
use crate::store::stream::{Effects, StoreError};
use disk::Disk;
use folder::Folder;
use message_block::MessageBlock;
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

/// A stream's messages in files.
pub struct FileStore {
    dir: PathBuf,
    disk: Disk,
    /// See [`FileStore::write_behind`].
    behind: WriteBehind,
    created: Time,
    config: StreamConfig,
    /// The key of the files that are not blocks.
    key: Option<AssetKey>,
    block_len_max: u64,
    /// Whether a full block grows where a new one would wait for the disk.
    avoids_waits: bool,
    blocks: VecDeque<MessageBlock>,
    /// The index in `blocks` of the block that was searched for last.
    recent: Cell<usize>,
    subjects: Subjects,
    totals: Totals,
    expiries: Expiries,
    /// Where the `max_age` check resumes. Earlier messages are removed, proposed for removal, or
    /// exempt.
    aged_seq: u64,
    /// Whether the files may hold messages that were removed without a tombstone, before the first one.
    evicted: bool,
    /// The messages of an only copy that have got tombstones since the last sync began, for the manifest.
    tombstoned: SeqSet,
    /// Messages that the owner must remove.
    proposals: Proposals,
    schedules: Option<Schedules>,
    sources: Sources,
    /// `sources.db` is known to cover the messages below this sequence.
    sources_saved: u64,
    ids: Ids,
    id_log: id_log::IdLog,
    effects: Effects,
    /// While limits are deferred, the subject and size of each new message.
    deferred: Option<Vec<(Box<[u8]>, u64)>>,
    /// See [`FileStore::has_trusted_index`].
    has_trusted_index: bool,
    /// Whether the directory may have an index.
    indexed: bool,
    /// Incremented by every change that invalidates a checkpoint in progress or a list of matches.
    epoch: u64,
    /// See [`FileStore::take_unexplained`].
    unexplained: Vec<RangeInclusive<u64>>,
    /// See [`FileStore::sync_full_blocks`].
    syncs_full_blocks: bool,
    /// Whether empty blocks are left to [`FileStore::maintain`], and whether it has space to free.
    leaves_spent: bool,
    spent: bool,
    /// Bytes of the records that were removed or skipped since [`FileStore::check_dead_space`].
    removed_bytes: u64,
    /// See [`FileStore::sweep_at`].
    sweep_at: Option<Mono>,
    /// Whether the directory has [`super::layout::UNSWEPT`].
    is_marked_unswept: bool,
    /// See [`crate::store::stream::StreamStore::defer_flush`].
    is_flush_deferred: bool,
    /// Whether the state differs from the index.
    dirty: bool,
    /// Whether the folder of blocks has entries that are not synced yet.
    dir_unsynced: bool,
    /// The files of the last [`SyncBatch`], until it has run.
    syncing: Weak<append::Unsynced>,
    folder: Folder,
    /// A record with this sequence or a later one is durable.
    durable: Arc<AtomicU64>,
    /// Counts block reads. `idle` is its value at the last maintenance.
    reads: u64,
    idle: u64,
    failed: Option<(io::ErrorKind, String)>,
    closed: bool,
    /// Scratch buffer for the subject of the message being read or removed.
    subject: Vec<u8>,
}

impl FileStore {
    /// Fails if the store is closed.
    fn check_open(&self) -> Result<(), StoreError> {
        if self.closed { Err(StoreError::Closed) } else { Ok(()) }
    }

    /// Fails if the store cannot be written to. After a failed write the content on disk is
    /// unknown, so the store only allows reading.
    fn check_writable(&self) -> Result<(), StoreError> {
        self.check_open()?;
        match &self.failed {
            Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone()).into()),
            None => Ok(()),
        }
    }

    /// Runs an operation that writes, and remembers a failure.
    fn writing<R>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.check_writable()?;
        // An index of another server may have any counts.
        let was_sound = self.are_counts_sound();
        let written = write(self).and_then(|outcome| {
            // The shared log has no record for the removal of a block.
            if std::mem::take(&mut self.disk.has_removed) && self.disk.logged.is_some() {
                self.sync_dir()?;
            }
            if !self.disk.replaced.is_empty() {
                self.list_replaced()?;
            }
            if std::mem::take(&mut self.disk.are_lengths_due) {
                self.list_lengths()?;
            }
            Ok(outcome)
        });
        let is_sound = !was_sound || written.is_err() || self.are_counts_sound();
        assert!(is_sound, "the counts of messages agree with their sequences");
        if let Err(StoreError::Io(e)) = &written {
            self.fail(e);
        }
        written
    }

    fn are_counts_sound(&self) -> bool {
        let Totals { messages, first_seq, last_seq, .. } = self.totals;
        messages <= last_seq.saturating_add(1).saturating_sub(first_seq)
            && self.blocks.back().is_none_or(|block| {
                block.messages == 0 || block.messages <= messages && block.last.0 <= last_seq
            })
    }

    /// Reports that stored messages could not be made durable. The store then accepts no more
    /// messages and drops buffered ones.
    pub fn fail(&mut self, error: &io::Error) {
        if self.failed.is_none() {
            self.failed = Some((error.kind(), error.to_string()));
            if !self.is_flush_deferred {
                self.discard_unwritten();
            }
        }
    }

    /// The queue that the writes to its blocks pass. It keeps none, unless the owner says so.
    pub(crate) fn write_behind(&self) -> &WriteBehind {
        &self.behind
    }

    /// Whether it was opened without reading its records, which may therefore be damaged.
    pub(crate) fn has_trusted_index(&self) -> bool {
        self.has_trusted_index
    }

    /// The stream's folder.
    pub(crate) fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    /// The index in `blocks` of the first block whose last sequence is `seq` or later.
    fn block_of(&self, seq: u64) -> usize {
        // Fast path: lookups usually hit the same block as last time.
        let recent = self.recent.get();
        let knows = |at: usize| self.blocks.get(at).is_some_and(|block| block.last.0 >= seq);
        if knows(recent) && (recent == 0 || !knows(recent - 1)) {
            return recent;
        }
        let at = self.blocks.partition_point(|block| block.last.0 < seq);
        self.recent.set(at);
        at
    }

    /// The configuration.
    pub fn config(&self) -> &StreamConfig {
        &self.config
    }

    /// When the stream was created.
    pub fn created(&self) -> Time {
        self.created
    }

    /// Number of blocks.
    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }
}
