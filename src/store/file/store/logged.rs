//! Records the writes to a stream's blocks in the shared log, whose sync then makes them durable.
//!
//! A start repeats the recorded writes. So before a block's file is replaced or removed, its records have to be
//! gone for good, and before that the file has to be synced.

use super::super::layout;
use super::FileStore;
use super::disk::{BlockFile, Disk};
use crate::base::fs::OpenMode;
use crate::store::redo::{Redo, RedoLog, Write};
use crate::store::stream::StoreError;
use std::io::{self, Write as _};
use std::sync::Arc;

/// The records of a stream's blocks.
pub(super) struct Logged {
    pub redo: Redo,
    /// The blocks whose records a start may find, each with the number of its last one.
    blocks: Vec<(u32, u64)>,
    /// The last block that was written, its length, and its last bytes.
    end: Option<(u32, u64, [u8; 8])>,
    /// The number, block and offset of each block's first record, and of the first after each checkpoint.
    starts: Vec<(u64, u32, u64)>,
}

impl Logged {
    /// Records that a block's file has got these bytes at its end.
    pub fn record(
        &mut self,
        index: u32,
        file: &BlockFile,
        bytes: &[u8],
        offset: u64,
    ) -> io::Result<()> {
        let mut after = [0; 8];
        match (self.end, offset.checked_sub(after.len() as u64)) {
            (Some((block, len, last)), _) if (block, len) == (index, offset) => after = last,
            (_, Some(at)) => _ = file.file.read_at(&mut after, at)?,
            (_, None) => {}
        }
        let mut name = io::Cursor::new([0; 16]);
        write!(name, "{index}.blk")?;
        let file = String::from_utf8_lossy(&name.get_ref()[..name.position() as usize]);
        let is_first = self.redo.is_at_checkpoint() || offset == 0;
        let number = self.redo.record(Write::Append { file: &file, offset, after, bytes })?;
        if is_first {
            self.starts.retain(|(number, ..)| !self.redo.is_trimmed(*number).0);
            self.starts.push((number, index, offset));
        }
        self.end = bytes.last_chunk().map(|last| (index, offset + bytes.len() as u64, *last));
        match self.blocks.last_mut() {
            Some((block, last)) if *block == index => *last = number,
            _ => {
                self.blocks.retain(|(_, last)| !self.redo.is_trimmed(*last).1);
                self.blocks.push((index, number));
            }
        }
        Ok(())
    }
}

impl Disk {
    /// After a failed sync, cuts off what the records will write again. The volume may not even let the rest be read.
    pub(super) fn cut_unsynced(&self) {
        let Some(Logged { redo, starts, .. }) = self.logged.as_ref().filter(|it| it.redo.is_kept())
        else {
            return;
        };
        let mode = OpenMode { write: true, ..OpenMode::default() };
        for (_, index, offset) in
            starts.iter().rev().filter(|(number, ..)| !redo.is_trimmed(*number).0)
        {
            // Otherwise the next start finds a torn end.
            _ = self
                .env
                .fs()
                .open(&self.block_path(*index), mode)
                .and_then(|file| file.set_len(*offset));
        }
    }

    /// Durably drops the records of a block, or of all blocks. Call it before any change but an append.
    pub(super) fn drop_records(&mut self, of: Option<u32>) -> io::Result<()> {
        self.are_lengths_due = true;
        let Some(Logged { redo, blocks, end, .. }) = &mut self.logged else { return Ok(()) };
        *end = None;
        let is_meant = |(block, _): &&(u32, u64)| of.is_none_or(|index| index == *block);
        let Some(&(_, last)) = blocks.iter().rfind(is_meant) else { return Ok(()) };
        if !redo.is_trimmed(last).0 {
            let (fs, covered) = (self.env.fs(), redo.begin_checkpoint());
            let mode = OpenMode { write: true, ..OpenMode::default() };
            let sync = |(index, _): &(u32, u64)| {
                fs.open(&layout::block(&self.dir, *index), mode)?.sync_data()
            };
            let synced =
                blocks.iter().filter(|(_, last)| !redo.is_trimmed(*last).0).try_for_each(sync);
            synced.and_then(|()| fs.sync_dir(&self.dir)).inspect_err(|_| redo.keep())?;
            redo.trim(covered)?;
        }
        if !redo.is_trimmed(last).1 {
            redo.sync()?;
        }
        blocks.retain(|(_, number)| *number > last);
        Ok(())
    }
}

impl FileStore {
    /// See [`crate::store::stream::StreamStore::use_log`].
    pub(super) fn switch_log(&mut self, log: Option<&Arc<RedoLog>>) -> Result<(), StoreError> {
        self.flush_last()?;
        // A record needs the bytes before it.
        if log.is_some() && self.blocks.iter().any(|block| block.unsynced && block.len() > 0) {
            self.sync_now()?;
        }
        self.disk.drop_records(None)?;
        let logged = |log: &Arc<RedoLog>| Logged {
            redo: log.folder(&self.disk.dir),
            blocks: Vec::new(),
            end: None,
            starts: Vec::new(),
        };
        self.disk.logged = log.map(logged);
        self.redo().inspect(|redo| redo.bind_to_stream(&self.disk.dir));
        Ok(())
    }

    /// The records of its writes, if the shared log has them.
    pub(crate) fn redo(&self) -> Option<&Redo> {
        self.disk.logged.as_ref().map(|logged| &logged.redo)
    }
}
