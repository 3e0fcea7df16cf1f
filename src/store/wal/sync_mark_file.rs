//! A copy of the last mark, in a file of its own.
//!
//! A segment that was cut looks like one whose last write was interrupted, and has lost the marks that
//! would tell. This copy follows each sync, so it never claims too much. It is not synced itself:
//! without it, recovery only knows less.
//!
//! ```text
//! CRC-32C of the rest u32  length u32  the mark's position  its number u64  its body
//! ```

use super::record::{Mark, Position};
use crate::base::codec::Cursor;
use crate::base::fs::{File, Fs, OpenMode};
use std::path::Path;

const NAME: &str = "mark.idx";

/// The file, once it is open.
#[derive(Debug, Default)]
pub struct SyncMarkFile(Option<Box<dyn File>>);

impl SyncMarkFile {
    /// The copy in the log's folder, if it is sound.
    pub fn read(fs: &dyn Fs, dir: &Path) -> Option<(Position, Mark)> {
        let file = fs.read(&dir.join(NAME)).ok()?;
        let mut cursor = Cursor::new(&file);
        let (checksum, len) = (cursor.u32()?, cursor.u32()?);
        let content = cursor.bytes(len as usize).filter(|it| crc32c::crc32c(it) == checksum)?;
        let mut cursor = Cursor::new(content);
        let (at, number) = (Position::decode(&mut cursor)?, cursor.u64()?);
        Some((at, Mark::decode(number, cursor.rest())?))
    }

    /// Replaces the copy by that of the mark at this position.
    pub fn write(&mut self, fs: &dyn Fs, dir: &Path, at: Position, (number, body): (u64, Vec<u8>)) {
        let content = [&at.encode()[..], &number.to_le_bytes(), &body].concat();
        let head = [crc32c::crc32c(&content), content.len() as u32].map(u32::to_le_bytes);
        if self.0.is_none() {
            let mode = OpenMode { write: true, create: true, ..OpenMode::default() };
            self.0 = fs.open(&dir.join(NAME), mode).ok();
        }
        if let Some(file) = &self.0 {
            _ = file.write_at(&[head.as_flattened(), &content].concat(), 0);
        }
    }
}
