//! The journal of a consumer, `o.log`: the changes of its state since `o.dat` was written.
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
use crate::base::fs::{File, Fs, OpenMode};
use crate::model::ConsumerState;
use crate::store::consumer::changes::Changes;
use std::io::{self, ErrorKind};
use std::path::Path;

/// A journal may grow to this many bytes, so that a busy consumer seldom replaces its state file,
const LEN_MIN: u64 = 512 << 10;
/// or to this many times the length of its state file.
const LEN_FACTOR: u64 = 4;

/// The end of a journal.
#[derive(Debug)]
pub struct Journal {
    hash: KeyedHash,
    /// The hash of the last record, or of the state file.
    last: [u8; HASH_LEN],
    len: u64,
    len_max: u64,
    /// Open from the first append on.
    file: Option<Box<dyn File>>,
}

impl Journal {
    /// The empty journal of a state file with these bytes.
    pub fn after(state_file: &[u8]) -> Self {
        let hash = KeyedHash::named(layout::CONSUMER_JOURNAL);
        let len_max = LEN_MIN.max(state_file.len() as u64 * LEN_FACTOR);
        Self { last: hash.sum(&[state_file]), hash, len: 0, len_max, file: None }
    }

    /// Its length, bytes.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether it has changes for its state file.
    pub fn has_records(&self) -> bool {
        self.len > 0
    }

    /// Whether it is time to write the whole state instead.
    pub fn is_full(&self) -> bool {
        self.len >= self.len_max
    }

    /// Appends a record in the consumer's folder `dir`. If `durable`, it is on disk when this returns.
    ///
    /// # Errors
    ///
    /// The underlying I/O error. Nothing more may be appended then.
    pub fn append(
        &mut self,
        fs: &dyn Fs,
        dir: &Path,
        body: &[u8],
        durable: bool,
    ) -> io::Result<()> {
        let (sum, is_new) = (self.hash.sum(&[&self.last, body]), self.file.is_none());
        let mut record = Vec::with_capacity(body.len() + 2 * HASH_LEN);
        put_bytes(&mut record, body);
        record.extend_from_slice(&sum);
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                let mode = OpenMode { write: true, create: true, ..OpenMode::default() };
                let file = fs.open(&dir.join(layout::CONSUMER_JOURNAL), mode)?;
                // What follows the last sound record must not count again.
                if file.len()? > self.len {
                    file.set_len(self.len)?;
                }
                none.insert(file)
            }
        };
        file.write_at(&record, self.len)?;
        if durable {
            file.sync_data()?;
        }
        if durable && is_new {
            fs.sync_dir(dir)?;
        }
        (self.last, self.len) = (sum, self.len + record.len() as u64);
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

/// Removes the journal in `dir`, if there is one.
///
/// # Errors
///
/// The underlying I/O error.
pub fn remove(fs: &dyn Fs, dir: &Path, durable: bool) -> io::Result<()> {
    match fs.remove_file(&dir.join(layout::CONSUMER_JOURNAL)) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Ok(()) if durable => fs.sync_dir(dir),
        removed => removed,
    }
}
