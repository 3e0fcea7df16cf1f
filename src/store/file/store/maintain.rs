//! Periodic work: writes the index, compacts blocks and frees memory.

use super::super::hash::KeyedHash;
use super::super::{index, layout, lengths};
use super::census::Census;
use super::disk::{FILE_MODE, gone};
use super::{FileStore, Folder, SyncBatch};
use crate::base::Env;
use crate::base::fs::OpenMode;
use crate::base::long_step;
use crate::model::FileStreamInfo;
use crate::store::message;
use crate::store::stream::{Filter, StoreError};
use std::io;
use std::path::{Path, PathBuf};

/// Dropping this many subjects is a long step.
const LONG_SHEDDING: usize = 128 * 1024;

/// On a disk that is short of room, a block is rewritten to gain one part in this many, and at least
/// this many bytes.
const TIGHT_SHARE: u64 = 16;
const TIGHT_GAIN: u64 = 16 * 1024;
/// The same part for the oldest of several blocks, while a limit empties it from its front anyway.
const OLDEST_SHARE: u64 = 4;

/// A point-in-time copy of a store's state, which can be written without borrowing the store.
#[must_use]
pub struct Checkpoint {
    env: Env,
    sync: SyncBatch,
    folder: Folder,
    files: Vec<(PathBuf, Option<Vec<u8>>)>,
    epoch: u64,
}

/// A checkpoint staged in temporary files, ready for [`FileStore::finish_checkpoint`].
#[must_use]
pub struct Written {
    files: Vec<(PathBuf, bool)>,
    epoch: u64,
}

impl Checkpoint {
    /// Syncs the messages that the checkpoint covers, then writes it to temporary files. Does
    /// blocking I/O.
    ///
    /// # Errors
    /// The underlying I/O error. The caller must then call [`FileStore::fail`].
    pub fn write(self) -> io::Result<Written> {
        self.sync.run()?;
        let (fs, mode) = (self.env.fs(), FILE_MODE);
        let mut files = Vec::with_capacity(self.files.len());
        for (path, content) in self.files {
            // `finish_checkpoint` discards the files of a folder that was left, and its path may be
            // another stream's by now.
            if let Some(content) = content.as_ref().filter(|_| !self.folder.is_left()) {
                let open = OpenMode {
                    write: true,
                    create: true,
                    truncate: true,
                    mode,
                    ..OpenMode::default()
                };
                self.folder.run(|| {
                    let file = fs.open(&aside(&path), open)?;
                    file.write_at(content, 0)?;
                    file.sync_all()
                })?;
            }
            files.push((path, content.is_some()));
        }
        Ok(Written { files, epoch: self.epoch })
    }
}

/// The temporary path of a file that will replace another.
fn aside(path: &Path) -> PathBuf {
    path.with_added_extension("next.tmp")
}

/// The path of a state file and its new content; `None` removes the file.
type StateFile = (PathBuf, Option<Vec<u8>>);

impl FileStore {
    /// Whether [`FileStore::maintain`] should be called soon, to remove blocks or subjects.
    pub fn wants_maintenance(&self) -> bool {
        (self.spent || self.subjects.is_bloated()) && self.failed.is_none()
    }

    /// Asks for maintenance if the disk is short of room, and that would free some.
    pub(crate) fn check_tight_space(&mut self) {
        self.spent = self.spent
            || self.disk.env.space().is_tight()
                && (0..self.blocks.len())
                    .any(|at| self.has_gain(at) && self.has_room_to_rewrite(at));
    }

    /// Whether a block is worth its rewrite on a disk that is short of room.
    fn has_gain(&self, at: usize) -> bool {
        let block = &self.blocks[at];
        let is_oldest = at == 0
            && block.deleted.is_empty()
            && self.blocks.len() as u64 >= TIGHT_SHARE / OLDEST_SHARE;
        let share = if is_oldest { OLDEST_SHARE } else { TIGHT_SHARE };
        let gain = block.len().saturating_sub(block.bytes);
        !block.compact && gain >= TIGHT_GAIN.max(block.len() / share)
    }

    /// Defers removing blocks that a limit empties to [`FileStore::maintain`], so that storing a
    /// message need not wait for it.
    pub fn leave_spent_blocks(&mut self) {
        self.leaves_spent = true;
    }

    /// Compacts blocks whose messages are mostly gone, frees buffers, and closes files that were
    /// not read since the last call. Upstream does this with every periodic sync, by default every two minutes.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn maintain(&mut self) -> Result<(), StoreError> {
        self.writing(|store| {
            // A removal has left this step to a thread that may wait.
            if std::mem::take(&mut store.spent) && store.new_block_waits() && store.is_last_spent()
            {
                store.new_block()?;
            }
            store.compact_blocks()?;
            store.compact_subjects();
            let idle = std::mem::replace(&mut store.idle, store.reads);
            let last = store.blocks.len().saturating_sub(1);
            let unused = store.blocks.iter_mut().take(last).filter(|block| block.used <= idle);
            unused.for_each(|block| block.release(&mut store.disk));
            store.blocks.back_mut().into_iter().for_each(|block| block.shrink());
            store.disk.shrink();
            if idle == store.reads {
                store.disk.window.shrink();
            }
            Ok(())
        })
    }

    fn compact_subjects(&mut self) {
        // Compacting the subjects renumbers their ids, which invalidates postings and censuses.
        if self.subjects.maintain() {
            for block in &mut self.blocks {
                block.postings.clear();
                block.census = Census::default();
            }
        }
    }

    /// Drops the subjects without messages ahead of a query, if walking them would cost more than
    /// making all postings again. The caller must hold no subject's id.
    pub(super) fn shed_subjects(&mut self, filter: Filter<'_>) {
        let dead = self.subjects.dead();
        let walks = matches!(filter, Filter::Pattern(_) | Filter::Set(_));
        if walks && dead as u64 > self.totals.messages {
            long_step::run_if(dead >= LONG_SHEDDING, || self.compact_subjects());
        }
    }

    /// Rewrites blocks that have lost more than half of their content, and removes empty ones. If the
    /// disk is short of room, less is enough, also in the last block.
    fn compact_blocks(&mut self) -> Result<(), StoreError> {
        // The bytes of deleted records so far, less those of the tombstones that they can explain.
        let (mut at, mut deleted) = (0, 0_u64);
        let mut earlier_len = 0;
        let is_tight = self.disk.env.space().is_tight();
        while at < self.blocks.len() {
            let is_last = at + 1 == self.blocks.len();
            let Some(block) = self.blocks.get_mut(at) else { break };
            let dead = block.len().saturating_sub(block.bytes);
            if block.compact && deleted < dead && earlier_len < block.doubted_at {
                // The records of some of its tombstones may have left the earlier files.
                (block.compact, block.doubted_at) = (false, earlier_len);
            }
            let sparse = block.bytes.saturating_mul(2) < block.len() && !block.compact;
            let is_due = sparse && !is_last || is_tight && self.has_gain(at);
            let block = &self.blocks[at];
            if !is_due {
                earlier_len += block.len();
                deleted = if block.compact { deleted.saturating_sub(dead) } else { deleted + dead };
                at += 1;
                continue;
            }
            let (spent, index) = (block.messages == 0, block.index);
            if spent {
                self.remove_spent(at)?;
            }
            let stays = self.blocks.get(at).is_some_and(|block| block.index == index);
            if stays {
                if self.has_room_to_rewrite(at) {
                    self.rewrite_block(at)?;
                }
                earlier_len += self.blocks.get(at).map_or(0, |block| block.len());
                at += 1;
            }
        }
        Ok(())
    }

    /// Marks a block as used, so that its file stays open. Call it before reading the block.
    pub(super) fn touch(&mut self, at: usize) {
        self.reads += 1;
        long_step::count(1);
        if let Some(block) = self.blocks.get_mut(at) {
            block.used = self.reads;
        }
    }

    /// Durably removes `index.db`. Call it before a change after which recovery could not detect
    /// that the index is stale.
    pub(super) fn drop_index(&mut self) -> Result<(), StoreError> {
        self.epoch += 1;
        if self.indexed {
            let fs = self.disk.env.fs();
            gone(fs.remove_file(&self.disk.dir.join(layout::INDEX)))?;
            fs.sync_dir(&self.disk.dir)?;
            (self.indexed, self.dir_unsynced, self.dirty) = (false, false, true);
        }
        Ok(())
    }

    /// Saves the message ids and the position in each source, if a block's records may be all that
    /// tells them. Call it before records leave that block's file.
    pub(super) fn keep_derived(&mut self, at: usize) -> Result<(), StoreError> {
        let Some(last_seq) = self.blocks.get(at).map(|block| block.last.0) else { return Ok(()) };
        if last_seq >= self.sources_saved {
            self.save_sources()?;
        }
        self.keep_ids(last_seq)
    }

    /// Durably writes the position in each source.
    pub(super) fn save_sources(&mut self) -> Result<(), StoreError> {
        let (sources, last_seq) = (self.known_sources(), self.totals.last_seq);
        self.sources_saved = 0;
        if sources.0.is_empty() || last_seq == 0 {
            return Ok(());
        }
        // A position ahead of the durable messages would skip some after a crash.
        self.sync_now()?;
        // A checkpoint in progress has older positions.
        self.epoch += 1;
        self.replace(&self.dir.join(layout::SOURCES), &sources.encode(last_seq + 1))?;
        self.sources_saved = last_seq + 1;
        Ok(())
    }

    /// Durably removes the expiry and schedule files, which become invalid when sequences are
    /// reused.
    pub(super) fn drop_derived(&mut self) -> Result<(), StoreError> {
        self.epoch += 1;
        let fs = self.disk.env.fs();
        for name in [layout::EXPIRIES, layout::SCHEDULES] {
            gone(fs.remove_file(&self.disk.dir.join(name)))?;
        }
        Ok(fs.sync_dir(&self.disk.dir)?)
    }

    /// Writes the state, so that the next start need not read the messages. Makes all stored
    /// messages durable.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn checkpoint(&mut self) -> Result<(), StoreError> {
        self.writing(Self::write_state)
    }

    pub(super) fn write_state(&mut self) -> Result<(), StoreError> {
        // Sync first: the index must not list messages that are not durable.
        self.sync_now()?;
        if !self.dirty {
            return Ok(());
        }
        for (path, content) in self.state_files()? {
            match content {
                Some(content) => self.replace(&path, &content)?,
                None => gone(self.disk.env.fs().remove_file(&path))?,
            }
        }
        (self.indexed, self.dirty) = (true, false);
        Ok(())
    }

    /// The state as files, the index last. A file without content must be removed.
    fn state_files(&mut self) -> Result<Vec<StateFile>, StoreError> {
        let mut files = Vec::new();
        // These files cover the messages below the next sequence.
        let next_seq = self.totals.last_seq + 1;
        if self.config.allow_msg_ttl {
            // Include messages that the owner has yet to remove.
            let mut expiries = self.expiries.clone();
            for seq in self.proposals.iter().collect::<Vec<_>>() {
                if let Some((time_ns, ttl_s)) = self.age_of(seq)?.filter(|(_, ttl_s)| *ttl_s > 0) {
                    expiries.add(seq, message::expiry_ns(time_ns, ttl_s));
                }
            }
            let content = expiries.encode(next_seq);
            files.push((self.disk.dir.join(layout::EXPIRIES), Some(content)));
        }
        if let Some(schedules) = &self.schedules {
            let content = schedules.encode(next_seq);
            files.push((self.disk.dir.join(layout::SCHEDULES), Some(content)));
        }
        let sources = self.known_sources();
        // Write no empty file: its high sequence would also apply to sources configured later.
        let content = (!sources.0.is_empty()).then(|| sources.encode(next_seq));
        files.push((self.dir.join(layout::SOURCES), content));
        files.push((self.dir.join(layout::LENGTHS), self.encoded_lengths()));
        if let Some(index) = self.encoded_index()? {
            files.push((self.disk.dir.join(layout::INDEX), Some(index)));
        }
        let len = files.iter().flat_map(|(_, content)| content).map(Vec::len).sum::<usize>();
        if !self.disk.env.space().has_room_for(len as u64) {
            // The next start reads the rest from the records.
            files.retain(|(path, _)| path.ends_with(layout::SOURCES));
        }
        Ok(files)
    }

    pub(super) fn encoded_lengths(&self) -> Option<Vec<u8>> {
        let sums = self.blocks.iter().filter(|it| it.messages > 0).map(|it| (it.index, it.lengths));
        lengths::encode(sums, |body| self.sealed(body))
    }

    fn encoded_index(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(last) = self.blocks.back_mut() else { return Ok(None) };
        let (last_block, last_hash) = (last.index, last.last_hash(&self.disk)?);
        let counts = |block: &&super::MessageBlock| block.messages > 0 || block.index == last_block;
        let blocks: Vec<_> = self.blocks.iter().filter(counts).map(|b| b.state()).collect();
        let mut content = Vec::new();
        index::encode(&mut content, &self.totals, &self.subjects, &blocks, last_block, last_hash);
        let mut file = self.sealed(content);
        let sum = KeyedHash::named(&self.config.name).sum(&[&file]);
        file.extend_from_slice(&sum);
        Ok(Some(file))
    }

    /// Starts a three-step [`FileStore::checkpoint`]. Only the second step, [`Checkpoint::write`],
    /// waits for the disk, and it does not borrow the store.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn begin_checkpoint(&mut self) -> Result<Checkpoint, StoreError> {
        self.writing(|store| {
            let sync = store.sync_batch()?;
            let files = if store.dirty { store.state_files()? } else { Vec::new() };
            // Changes from now on are not part of the checkpoint.
            store.dirty &= !files.iter().any(|(path, _)| path.ends_with(layout::INDEX));
            let (env, folder) = (store.disk.env.clone(), store.folder.clone());
            Ok(Checkpoint { env, sync, folder, files, epoch: store.epoch })
        })
    }

    /// The last step of a checkpoint: renames the temporary files, unless a change in the meantime
    /// invalidated them.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub fn finish_checkpoint(&mut self, written: Written) -> Result<(), StoreError> {
        if written.files.is_empty() {
            return Ok(());
        }
        if self.epoch != written.epoch || self.closed {
            self.dirty = true;
            return Ok(());
        }
        self.writing(|store| {
            let fs = store.disk.env.fs();
            for (path, is_there) in &written.files {
                match is_there {
                    true => fs.rename(&aside(path), path)?,
                    false => gone(fs.remove_file(path))?,
                }
            }
            (store.indexed, store.dir_unsynced) = (true, true);
            Ok(())
        })
    }

    /// Writes the configuration.
    pub(super) fn write_meta(&mut self) -> Result<(), StoreError> {
        // The records name the file that is about to change.
        self.disk.drop_records(None)?;
        let info = FileStreamInfo { created: self.created, config: self.config.clone() };
        let meta = self.sealed(info.encode());
        // The hash comes first, so that a crash between the two files does not look like damage.
        let (fs, next) = (self.disk.env.fs(), self.dir.join(layout::NEXT_META_SUM));
        self.replace(&next, KeyedHash::named(&self.config.name).hex(&meta).as_bytes())?;
        self.replace(&self.dir.join(layout::META), &meta)?;
        self.redo().inspect(|redo| redo.bind_to_stream(&self.disk.dir));
        fs.rename(&next, &self.dir.join(layout::META_SUM))?;
        Ok(fs.sync_dir(&self.dir)?)
    }

    pub(super) fn sealed(&self, content: Vec<u8>) -> Vec<u8> {
        match &self.key {
            Some(key) => key.seal(&content, &mut |buf| self.disk.env.entropy(buf)),
            None => content,
        }
    }

    pub(super) fn replace(&self, path: &Path, content: &[u8]) -> Result<(), StoreError> {
        Ok(self.disk.env.fs().replace(path, content, FILE_MODE)?)
    }

    /// Removes the stream's directory. A crash leaves either all of it under its name, or nothing.
    pub(super) fn remove_all(&mut self) -> Result<(), StoreError> {
        let fs = self.disk.env.fs();
        let aside = layout::beside(&self.dir, "deleted");
        gone(fs.remove_dir_all(&aside))?;
        gone(fs.rename(&self.dir, &aside))?;
        if let Some(parent) = self.dir.parent() {
            fs.sync_dir(parent)?;
        }
        Ok(self.disk.remove_left(&aside)?)
    }
}
