//! The journal of a consumer, `o.log`: the changes of its state since `o.dat` was written.
//!
//! ```text
//! record: uvarint length | changes, sealed like o.dat | hash
//! ```
//!
//! The hash covers the changes and the hash before it. The first record's covers the bytes of
//! `o.dat`, so a journal applies to no other file. Upstream and older releases ignore the journal,
//! and may write a state of their own. Even an equal one has other bytes, since a journal only
//! begins on a state from `codec::encode_marked`.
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
    /// Open from the first record on.
    file: Option<Box<dyn File>>,
}

impl Journal {
    /// The empty journal of a state file with these bytes.
    pub fn after(state_file: &[u8]) -> Self {
        let hash = KeyedHash::named(layout::CONSUMER_JOURNAL);
        let len_max = LEN_MIN.max(state_file.len() as u64 * LEN_FACTOR);
        Self { last: hash.sum(&[state_file]), hash, len: 0, len_max, file: None }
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
        let (sum, is_new) = (self.hash.sum(&[&self.last, body]), self.len == 0);
        let mut record = Vec::with_capacity(body.len() + 2 * HASH_LEN);
        put_bytes(&mut record, body);
        record.extend_from_slice(&sum);
        let mode = OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() };
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(fs.open(&dir.join(layout::CONSUMER_JOURNAL), mode)?),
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

    /// Reads the record that follows, if it is sound.
    fn read(&mut self, cursor: &mut Cursor<'_>, key: Option<&AssetKey>) -> Option<Changes> {
        let (body, sum) = (cursor.prefixed()?, cursor.array::<HASH_LEN>()?);
        if sum != self.hash.sum(&[&self.last, body]) {
            return None;
        }
        self.last = sum;
        match key {
            Some(key) => Changes::decode(&key.unseal(body).ok()?),
            None => Changes::decode(body),
        }
    }
}

/// Applies the journal in `dir` to `state`, which was read from `state_file`. Returns whether it had
/// changes for that file.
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
) -> Result<bool, FileError> {
    let Some(file) = files::read_if_there(fs, &dir.join(layout::CONSUMER_JOURNAL))? else {
        return Ok(false);
    };
    let (mut journal, mut cursor) = (Journal::after(state_file), Cursor::new(&file));
    let mut applies = false;
    while let Some(changes) = journal.read(&mut cursor, key) {
        changes.apply(state);
        applies = true;
    }
    Ok(applies)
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
