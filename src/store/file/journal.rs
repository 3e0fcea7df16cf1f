//! The journal of a consumer, `o.log`: the changes of its state since `o.dat` was written.
//!
//! A running consumer has its journal in the shared log. The file exists only after a start has repeated those
//! writes, until the state is written whole; and while the consumer is fenced (`consumer_store`).
//!
//! ```text
//! record: uvarint length | changes, sealed like o.dat | hash
//! ```
//!
//! The hash covers the changes and the hash before it. The first record's covers the bytes of
//! `o.dat`, so a journal applies to no other file. Upstream and older releases ignore the journal,
//! and may write a state of their own. Even an equal one has other bytes, since a journal only
//! begins on a file with a checksum.
//!
//! A journal ends at the first record that is torn or damaged. That leaves a state that the consumer
//! once had.

use super::crypt::AssetKey;
use super::files::{self, FileError};
use super::hash::{HASH_LEN, KeyedHash};
use super::layout;
use crate::base::codec::{Cursor, put_bytes};
use crate::base::fs::{Fs, OpenMode};
use crate::model::ConsumerState;
use crate::store::consumer::changes::Changes;
use crate::store::redo::{Redo, Write};
use std::io;
use std::path::Path;

/// The end of a journal.
#[derive(Debug)]
pub struct Journal {
    hash: KeyedHash,
    /// The hash of the last record, or of the state file.
    last: [u8; HASH_LEN],
    len: u64,
    /// The last records, if the file is kept current and lacks them.
    unwritten: Option<Vec<u8>>,
}

impl Journal {
    /// The empty journal of a state file with these bytes.
    pub fn after(state_file: &[u8]) -> Self {
        let hash = KeyedHash::named(layout::CONSUMER_JOURNAL);
        Self { last: hash.sum(&[state_file]), hash, len: 0, unwritten: None }
    }

    /// Has this empty journal keep its records for [`Journal::write`].
    pub fn with_file(self) -> Self {
        Self { unwritten: Some(Vec::new()), ..self }
    }

    /// Whether it is [`Journal::with_file`].
    pub fn has_file(&self) -> bool {
        self.unwritten.is_some()
    }

    /// Brings the file in `dir` up to date, without a sync.
    ///
    /// # Errors
    ///
    /// The underlying I/O error.
    pub fn write(&mut self, fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        let Some(records) = self.unwritten.as_mut().filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        let mode = OpenMode { write: true, ..OpenMode::default() };
        let file = fs.open(&dir.join(layout::CONSUMER_JOURNAL), mode)?;
        file.write_at(records, self.len - records.len() as u64).map(|()| records.clear())
    }

    /// Its length, bytes.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether it has changes for its state file.
    pub fn has_records(&self) -> bool {
        self.len > 0
    }

    /// Appends a record to the file, by way of the shared log.
    ///
    /// # Errors
    ///
    /// If the log takes no more.
    pub fn append(&mut self, redo: &Redo, body: &[u8]) -> io::Result<()> {
        let (sum, file) = (self.hash.sum(&[&self.last, body]), layout::CONSUMER_JOURNAL);
        let mut record = Vec::with_capacity(body.len() + 2 * HASH_LEN);
        put_bytes(&mut record, body);
        record.extend_from_slice(&sum);
        redo.record(match self.len {
            0 => Write::Replace { file, bytes: &record },
            offset => Write::Append { file, offset, after: self.last, bytes: &record },
        })?;
        (self.last, self.len) = (sum, self.len + record.len() as u64);
        self.unwritten.iter_mut().for_each(|records| records.extend_from_slice(&record));
        Ok(())
    }

    /// Reads the record that follows in `file`, if it is sound.
    fn read(&mut self, file: &[u8], key: Option<&AssetKey>) -> Option<Changes> {
        let mut cursor = Cursor::new(file.get(usize::try_from(self.len).ok()?..)?);
        let (body, sum) = next_record(&mut cursor)?;
        if sum != self.hash.sum(&[&self.last, body]) {
            return None;
        }
        let changes = decode(body, key)?;
        (self.last, self.len) = (sum, (file.len() - cursor.rest().len()) as u64);
        Some(changes)
    }
}

fn next_record<'a>(cursor: &mut Cursor<'a>) -> Option<(&'a [u8], [u8; HASH_LEN])> {
    Some((cursor.prefixed()?, cursor.array()?))
}

fn decode(body: &[u8], key: Option<&AssetKey>) -> Option<Changes> {
    match key {
        Some(key) => Changes::decode(&key.unseal(body).ok()?),
        None => Changes::decode(body),
    }
}

/// A journal that was read.
pub struct Replayed {
    /// Its sound records.
    pub journal: Journal,
    /// Whether it goes on with records that are torn or damaged, or belong to another state file.
    pub has_rest: bool,
}

/// Applies the journal in `dir` to `state`, which was read from `state_file`.
///
/// # Errors
///
/// If the journal exists and cannot be read.
pub fn replay(
    fs: &dyn Fs,
    dir: &Path,
    state_file: &[u8],
    key: Option<&AssetKey>,
    state: &mut ConsumerState,
) -> Result<Replayed, FileError> {
    let file = files::read_if_there(fs, &dir.join(layout::CONSUMER_JOURNAL))?.unwrap_or_default();
    let mut journal = Journal::after(state_file);
    while let Some(changes) = journal.read(&file, key) {
        changes.apply(state);
    }
    // A crash may leave a journal beside the state file that it was folded into.
    let is_folded = || {
        let mut cursor = Cursor::new(&file);
        let last = std::iter::from_fn(|| next_record(&mut cursor)).last();
        last.and_then(|(body, _)| decode(body, key)).is_some_and(|last| {
            (last.delivered, last.ack_floor) == (state.delivered, state.ack_floor)
        })
    };
    let has_rest = journal.len < file.len() as u64 && (journal.has_records() || !is_folded());
    Ok(Replayed { journal, has_rest })
}

/// Durably removes the journal in `dir`, if there is one.
///
/// # Errors
///
/// The underlying I/O error.
pub fn remove(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    match fs.remove_file(&dir.join(layout::CONSUMER_JOURNAL)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs.sync_dir(dir)),
    }
}
