//! A point-in-time view of the messages, so that a slow snapshot does not block writers.
//!
//! Block files only grow or are replaced by other files. A second name for each file, in a folder
//! beside the stream's, therefore keeps it as it was, whatever is removed meanwhile. Where the file
//! system has no such links, the files are held open instead.

use super::super::compress::{self, Unpacked};
use super::super::files::{Block, BlockError};
use super::super::hash::KeyedHash;
use super::super::layout;
use super::super::lengths::LengthSums;
use super::super::snapshot::{Consumer, Remembered, SnapshotError, Visitor, archive, visit_block};
use super::super::state::{BlockState, Gaps};
use super::FileStore;
use super::disk::{BlockFile, Disk};
use crate::base::fs::OpenMode;
use crate::model::StreamState;
use crate::store::s2_stream::Chunks;
use crate::store::stream::{StoreError, StreamStore};
use std::io;
use std::path::PathBuf;

/// The messages of a stream as they were at one moment.
pub struct Frozen {
    disk: Disk,
    state: StreamState,
    remembered: Remembered,
    blocks: Vec<(BlockState, LengthSums, BlockFile)>,
    /// The folder of the links.
    links: PathBuf,
}

impl FileStore {
    /// Captures the current messages. Does blocking I/O.
    ///
    /// # Errors
    /// If flushing or opening a block fails.
    pub fn freeze(&mut self) -> Result<Frozen, StoreError> {
        self.freeze_part(&Gaps::of(0, u64::MAX), usize::MAX)
    }

    /// The sequences of its messages.
    pub fn held(&self) -> Gaps {
        match self.totals.messages {
            0 => Gaps::default(),
            _ => Gaps::of(self.totals.first_seq, self.totals.last_seq).without(&self.gaps()),
        }
    }

    /// Like [`FileStore::freeze`], for those of the `wanted` messages that are in their first `blocks_max` blocks.
    ///
    /// # Errors
    /// If flushing or opening a block fails.
    pub fn freeze_part(&mut self, wanted: &Gaps, blocks_max: usize) -> Result<Frozen, StoreError> {
        self.flush()?;
        let disk =
            Disk::new(&self.disk.env, &self.disk.dir, &self.disk.stream, self.disk.keys.clone());
        let mut id = [0; 8];
        disk.env.entropy(&mut id);
        let links = layout::beside(&self.dir, &format!("snapshot-{:x}", u64::from_le_bytes(id)));
        // Without the folder linking fails, too.
        let _ = disk.env.fs().create_dir_all(&links);
        let state = self.short_state();
        let remembered = Remembered::of(self, &state);
        let mut frozen = Frozen { disk, state, remembered, blocks: Vec::new(), links };
        for block in self.blocks.iter().filter(|block| block.messages > 0) {
            let own = wanted.between(block.first.0, block.last.0);
            if own.is_empty() || frozen.blocks.len() >= blocks_max {
                continue;
            }
            let mut state = block.state();
            let unwanted = Gaps::of(state.first_seq, state.last_seq).without(&own);
            state.messages = state.messages.saturating_sub(unwanted.without(&state.deleted).len());
            state.deleted = state.deleted.union(&unwanted);
            let file = frozen.hold(block.index)?;
            frozen.blocks.push((state, block.lengths, file));
        }
        Ok(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.blocks.clear();
        // The next start removes a folder that stays.
        let _ = self.disk.env.fs().remove_dir_all(&self.links);
    }
}

impl Frozen {
    /// Keeps a block's present file readable.
    fn hold(&self, index: u32) -> io::Result<BlockFile> {
        let (path, link) = (self.disk.block_path(index), layout::block(&self.links, index));
        let pinned = self.disk.env.fs().link(&path, &link).is_err();
        let mode = OpenMode { pinned, ..OpenMode::default() };
        self.disk.open_block_at(index, if pinned { &path } else { &link }, mode)
    }

    /// The stream's state when it was captured.
    pub fn state(&self) -> &StreamState {
        &self.state
    }

    /// Archives the captured messages, like [`super::super::snapshot::snapshot`].
    ///
    /// # Errors
    /// If a block is unreadable or the sink fails.
    pub fn archive(
        &self,
        consumers: &[Consumer],
        now_ns: i64,
        chunks: Chunks<'_>,
    ) -> Result<(), SnapshotError> {
        archive((&self.state, &self.remembered), consumers, now_ns, chunks, |archive| {
            (0..self.pieces()).try_for_each(|at| self.visit(at, &mut |it| archive.message(it)))
        })
    }

    /// What the stream knew of removed messages.
    pub fn remembered(&self) -> &Remembered {
        &self.remembered
    }

    /// The number of captured messages.
    pub fn messages(&self) -> u64 {
        self.blocks.iter().map(|(state, ..)| state.messages).sum()
    }

    /// The number of blocks that they are in.
    pub fn pieces(&self) -> usize {
        self.blocks.len()
    }

    /// Reads one of those blocks, and passes its captured messages to `visit`.
    ///
    /// # Errors
    /// If the block is unreadable or `visit` fails.
    pub fn visit(&self, piece: usize, visit: Visitor<'_>) -> Result<(), SnapshotError> {
        let (state, lengths, file) = &self.blocks[piece];
        let path = layout::block(&self.disk.dir, state.index);
        let hash = KeyedHash::for_block(&self.disk.stream, state.index);
        let mut raw = file.read_all()?;
        let (file_len, mut unpacked) = (raw.len() as u64, Vec::new());
        let (is_plain, error) = match compress::decompress(&raw, &mut unpacked) {
            Unpacked::Plain => (true, None),
            Unpacked::Whole => (false, None),
            Unpacked::Damaged(e) => (false, Some(BlockError::Compressed(e))),
        };
        let records = if is_plain { &mut raw } else { &mut unpacked };
        lengths.expose_damage(records, &hash);
        let block = Block { records, file_len, is_plain, error };
        visit_block(&block, &hash, (state, self.state.last_seq), path, visit)
    }
}
