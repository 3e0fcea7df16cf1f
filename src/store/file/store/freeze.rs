//! A point-in-time view of the messages, so that a slow snapshot does not block writers.
//!
//! Block files only grow or are replaced by other files. An open file can therefore be read as it
//! was, whatever is removed meanwhile.

use super::super::compress::{self, Unpacked};
use super::super::files::{Block, BlockError};
use super::super::hash::KeyedHash;
use super::super::layout;
use super::super::snapshot::{Consumer, SnapshotError, archive, write_block};
use super::super::state::BlockState;
use super::FileStore;
use super::disk::{BlockFile, Disk};
use crate::model::StreamState;
use crate::store::s2_stream::Chunks;
use crate::store::stream::{StoreError, StreamStore};

/// The messages of a stream as they were at one moment.
pub struct Frozen {
    disk: Disk,
    state: StreamState,
    blocks: Vec<(BlockState, BlockFile)>,
}

impl FileStore {
    /// Captures the current messages. Does blocking I/O.
    ///
    /// # Errors
    /// If flushing or opening a block fails.
    pub fn freeze(&mut self) -> Result<Frozen, StoreError> {
        self.flush()?;
        let disk =
            Disk::new(&self.disk.env, &self.disk.dir, &self.disk.stream, self.disk.keys.clone());
        let mut blocks = Vec::new();
        for state in self.blocks.iter().map(|block| block.state()) {
            if state.messages > 0 {
                let file = disk.open_block(state.index)?;
                blocks.push((state, file));
            }
        }
        Ok(Frozen { disk, state: self.short_state(), blocks })
    }
}

impl Frozen {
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
        archive(&self.state, consumers, now_ns, chunks, |archive| {
            for (state, file) in &self.blocks {
                let path = layout::block(&self.disk.dir, state.index);
                let hash = KeyedHash::for_block(&self.disk.stream, state.index);
                let raw = self.disk.read_all(file)?;
                let (file_len, mut unpacked) = (raw.len() as u64, Vec::new());
                let (is_plain, error) = match compress::decompress(&raw, &mut unpacked) {
                    Unpacked::Plain => (true, None),
                    Unpacked::Whole => (false, None),
                    Unpacked::Damaged(e) => (false, Some(BlockError::Compressed(e))),
                };
                let records = if is_plain { &raw } else { &unpacked };
                let block = Block { records, file_len, is_plain, error };
                write_block(archive, &block, &hash, state, self.state.last_seq, path)?;
            }
            Ok(())
        })
    }
}
