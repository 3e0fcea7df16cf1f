//! The records of a block: its file, and the part that is in memory.

use super::super::compress::{self, Unpacked};
use super::super::hash::HASH_LEN;
use super::super::record::{HEADER_LEN, Header};
use super::disk::{BlockFile, Disk};
use super::pieces::Pieces;
use super::window::Part;
use crate::base::long_step;
use std::io;

/// This much of the last block stays in memory after it is written, because recently stored
/// messages are often read.
const TAIL_KEPT: usize = 256 * 1024;
/// A buffer of up to this size outlasts maintenance.
const TAIL_IDLE: usize = 4 * 1024;

/// The records of a block.
#[derive(Default)]
pub(super) struct Body {
    index: u32,
    pub file: Option<BlockFile>,
    /// Whether the file is compressed.
    pub packed: bool,
    /// Whether records can be appended to the file as it is.
    pub open: bool,
    /// Length of the file, bytes.
    pub written: u64,
    /// The records from `tail_at` on. Those from `written` on are not written yet.
    pub tail: Vec<u8>,
    tail_at: u64,
    /// The parts of a compressed file, once it is read.
    pieces: Option<Pieces>,
}

impl Body {
    /// The body of a file with `written` bytes.
    pub fn new(index: u32, written: u64, packed: bool) -> Self {
        Self { index, packed, written, tail_at: written, ..Self::default() }
    }

    /// Length of the records or, if the file is compressed, of the file.
    pub fn len(&self) -> u64 {
        self.tail_at + self.tail.len() as u64
    }

    /// The file; opened if necessary.
    pub fn file(&mut self, disk: &Disk) -> io::Result<&BlockFile> {
        if self.file.is_none() {
            self.file = Some(disk.open_block(self.index)?);
        }
        self.file.as_ref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Writes the buffered records; returns whether there were any.
    pub fn flush(&mut self, disk: &mut Disk) -> io::Result<bool> {
        let waits = self.len() > self.written;
        if waits {
            self.file(disk)?;
            let from = (self.written - self.tail_at) as usize;
            if let Some(file) = &self.file {
                disk.write(self.index, file, &self.tail[from..], self.written)?;
            }
            self.written = self.len();
        }
        if self.tail.len() >= TAIL_KEPT {
            self.reuse_tail();
        }
        Ok(waits)
    }

    /// Empties the write buffer if it is fully flushed. Its records are then read from the file.
    pub fn reuse_tail(&mut self) {
        if self.len() == self.written {
            self.tail_at = self.written;
            self.tail.clear();
        }
    }

    /// The buffered records.
    pub fn unwritten(&self) -> &[u8] {
        &self.tail[(self.written - self.tail_at) as usize..]
    }

    /// Drops the buffered records.
    pub fn discard_unwritten(&mut self) {
        self.tail.truncate((self.written - self.tail_at) as usize);
    }

    /// Frees a write buffer that has grown, if it is fully flushed.
    pub fn shrink(&mut self) {
        if self.tail.capacity() > TAIL_IDLE {
            self.free_tail();
        }
    }

    /// Frees the write buffer if it is fully flushed.
    pub fn free_tail(&mut self) {
        if self.len() == self.written {
            self.tail_at = self.written;
            self.tail = Vec::new();
        }
    }

    /// Frees the decompressed records and closes the file.
    pub fn release(&mut self) {
        (self.pieces, self.file) = (None, None);
    }

    /// Length of the records, also if the file is compressed.
    pub fn records_len(&mut self, disk: &Disk) -> io::Result<u64> {
        if self.packed && self.pieces.is_none() {
            let written = self.written;
            self.pieces = Some(Pieces::list(self.file(disk)?, written)?);
        }
        Ok(self.pieces.as_ref().map_or(self.len(), Pieces::len))
    }

    /// Reads a record, or only its header, from offset `at`. Returns fewer bytes at the end.
    pub fn read<'a>(&'a mut self, disk: &'a mut Disk, at: u64, part: Part) -> io::Result<&'a [u8]> {
        if !self.packed && at >= self.tail_at {
            return Ok(self.tail.get((at - self.tail_at) as usize..).unwrap_or_default());
        }
        let end = if self.packed { self.records_len(disk)? } else { self.tail_at };
        self.file(disk)?;
        let Some(file) = &self.file else { return Ok(&[]) };
        let (pieces, env) = (&mut self.pieces, &disk.env);
        disk.window.read(self.index, (at, end), part, |out, at, onward| match pieces {
            Some(pieces) => pieces.read((file, env.cache()), out, at, onward),
            None => file.read(out, at),
        })
    }

    /// Passes the offset and header of every record to `visit`.
    pub fn scan(&mut self, disk: &mut Disk, mut visit: impl FnMut(u64, Header)) -> io::Result<()> {
        let end = self.records_len(disk)?;
        let mut at = 0;
        while at + HEADER_LEN as u64 <= end {
            long_step::count(1);
            let Ok(header) = Header::decode(self.read(disk, at, Part::Header)?) else { break };
            let next = at + header.len as u64;
            if next > end {
                break;
            }
            visit(at, header);
            at = next;
        }
        Ok(())
    }

    /// All written records.
    pub fn read_all(&mut self, disk: &Disk) -> io::Result<Vec<u8>> {
        let content = self.file(disk)?.read_all()?;
        if !self.packed {
            return Ok(content);
        }
        let mut records = Vec::new();
        match compress::decompress(&content, &mut records) {
            Unpacked::Plain => Ok(content),
            Unpacked::Whole => Ok(records),
            Unpacked::Damaged(e) => Err(io::Error::new(io::ErrorKind::InvalidData, e)),
        }
    }

    /// Durably replaces all records. Drops the buffered ones.
    pub fn replace(&mut self, disk: &mut Disk, records: Vec<u8>, packed: bool) -> io::Result<()> {
        let key = self.file(disk)?.key.clone();
        self.open &= !packed;
        let packed = packed && records.len() > HASH_LEN;
        let mut content = records;
        if packed {
            let mut squeezed = Vec::new();
            compress::compress(&content, &mut squeezed);
            content = squeezed;
        }
        let written = content.len() as u64;
        disk.replace_block(self.index, key.as_ref(), content)?;
        // The open handle still refers to the old file, so reset the state.
        *self = Self { open: self.open, ..Self::new(self.index, written, packed) };
        Ok(())
    }

    /// Durably replaces the record at `at` with one of the same length. Flush first.
    pub fn patch(&mut self, disk: &mut Disk, at: u64, record: Vec<u8>) -> io::Result<()> {
        if self.packed {
            let mut records = self.read_all(disk)?;
            let old = records.get_mut(at as usize..at as usize + record.len());
            old.ok_or(io::ErrorKind::UnexpectedEof)?.copy_from_slice(&record);
            return self.replace(disk, records, true);
        }
        disk.patch_block(self.index, self.file(disk)?, at, record)?;
        *self = Self { open: self.open, ..Self::new(self.index, self.written, false) };
        Ok(())
    }

    /// The hash of the last written record.
    pub fn last_hash(&mut self, disk: &Disk) -> io::Result<[u8; HASH_LEN]> {
        let mut hash = [0; HASH_LEN];
        let Some(at) = self.written.checked_sub(HASH_LEN as u64) else { return Ok(hash) };
        self.file(disk)?.read(&mut hash, at)?;
        Ok(hash)
    }
}
