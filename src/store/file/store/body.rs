//! The records of a block: its file, and the part that is in memory.

use super::super::compress::{self, Unpacked};
use super::super::hash::HASH_LEN;
use super::disk::{BlockFile, Disk, Part};
use std::io;

/// This much of the last block stays in memory after it is written, because recently stored
/// messages are often read.
const TAIL_KEPT: usize = 256 * 1024;

/// The records of a block.
#[derive(Default)]
pub(super) struct Body {
    index: u32,
    pub file: Option<BlockFile>,
    /// Whether the file is compressed.
    pub packed: bool,
    /// Length of the file, bytes.
    pub written: u64,
    /// The records from `tail_at` on. Those from `written` on are not written yet.
    pub tail: Vec<u8>,
    tail_at: u64,
    /// The decompressed records of a compressed file.
    unpacked: Option<Vec<u8>>,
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
                disk.write(file, &self.tail[from..], self.written)?;
            }
            self.written = self.len();
        }
        if self.tail.len() >= TAIL_KEPT {
            self.tail_at = self.written;
            self.tail.clear();
        }
        Ok(waits)
    }

    /// Drops the buffered records.
    pub fn discard_unwritten(&mut self) {
        self.tail.truncate((self.written - self.tail_at) as usize);
    }

    /// Frees the write buffer if it is fully flushed.
    pub fn close(&mut self) {
        if self.len() == self.written {
            self.tail_at = self.written;
            self.tail = Vec::new();
        }
    }

    /// Frees the decompressed records and closes the file.
    pub fn release(&mut self) {
        (self.unpacked, self.file) = (None, None);
    }

    /// Loads a compressed file, so that its records can be read; returns the length of the records.
    pub fn load(&mut self, disk: &Disk) -> io::Result<u64> {
        if !self.packed {
            return Ok(self.len());
        }
        let records = match self.unpacked.take() {
            Some(records) => records,
            None => self.read_all(disk)?,
        };
        Ok(self.unpacked.insert(records).len() as u64)
    }

    /// Reads a record, or only its header, from offset `at`. Returns fewer bytes at the end.
    pub fn read<'a>(&'a mut self, disk: &'a mut Disk, at: u64, part: Part) -> io::Result<&'a [u8]> {
        if self.packed {
            self.load(disk)?;
            let records = self.unpacked.as_deref().unwrap_or_default();
            return Ok(records.get(at as usize..).unwrap_or_default());
        }
        if at >= self.tail_at {
            return Ok(self.tail.get((at - self.tail_at) as usize..).unwrap_or_default());
        }
        self.file(disk)?;
        match &self.file {
            Some(file) => disk.read(self.index, file, at, self.tail_at, part),
            None => Ok(&[]),
        }
    }

    /// All written records.
    pub fn read_all(&mut self, disk: &Disk) -> io::Result<Vec<u8>> {
        let content = disk.read_all(self.file(disk)?)?;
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
        *self = Self::new(self.index, written, packed);
        Ok(())
    }

    /// The hash of the last written record.
    pub fn last_hash(&mut self, disk: &Disk) -> io::Result<[u8; HASH_LEN]> {
        let mut hash = [0; HASH_LEN];
        let Some(at) = self.written.checked_sub(HASH_LEN as u64) else { return Ok(hash) };
        let file = self.file(disk)?;
        file.file.read_at(&mut hash, at)?;
        if let Some(key) = &file.key {
            key.apply(at, &mut hash);
        }
        Ok(hash)
    }
}
