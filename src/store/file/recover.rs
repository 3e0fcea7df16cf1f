//! Reads the state of a stream from its directory without changing it.
//!
//! Recovery trusts `index.db` if it is sound: its hash matches, no block is missing, and its last
//! block is the last one on disk and ends with the record that the index names. Otherwise, or on
//! request, recovery verifies every record of every block and rebuilds the state. Messages that the
//! index lists as removed then stay removed if nothing was written after the index, or if their
//! tombstones were lost.
//!
//! Recovery never drops data silently. It reports anything unreadable as [`Damage`], with a remedy.
//! Only a torn write may be truncated: damage at the end of the last block with no readable record
//! after it. Any other damaged block must be quarantined (set aside), and its readable records are
//! kept.
//!
//! Go: server/filestore.go recoverFullState, recoverPartialPurge.

use super::block;
use super::crypt::{AssetKey, KeyRing};
use super::files::{self, BlockError, BlockReader, FileError};
use super::hash::{HASH_LEN, KeyedHash};
use super::index::{Index, IndexError};
use super::layout;
use super::lengths::{self, LengthTable, SealedSums};
use super::manifest::Removals;
use super::record::{Kind, Record, RecordError};
use super::scan::Scan;
use super::state::{BlockState, Gaps, Totals};
use super::subjects::Subjects;
use crate::base::fs::Fs;
use crate::base::json::DecodeError;
use crate::ds::expiries::Expiries;
use crate::model::{FileStreamInfo, StreamConfig};
use crate::store::message::Malformed;
use crate::store::schedules::Schedules;
use crate::store::sources::Sources;
use crate::wire::subject;
use std::fmt;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};

/// As [`Options::now_ns`], stands for the time of the stream's last message.
pub(super) const AT_LAST_MESSAGE: i64 = i64::MAX;

/// How to read a directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The configured keys for the stream's account.
    pub keys: Option<&'a KeyRing>,
    /// Verify every record, whatever the index says.
    pub verify: bool,
    /// The current time, nanoseconds since the Unix epoch. A state built from blocks leaves out
    /// messages that are too old by then. Without a time, no message is too old.
    pub now_ns: Option<i64>,
}

/// What is wrong with a stream's files.
#[derive(Debug)]
pub struct Damage {
    /// The damaged file.
    pub file: PathBuf,
    /// Offset of the damage, bytes.
    pub offset: u64,
    /// Length of the damage, bytes.
    pub len: u64,
    /// First and last sequence that may be lost. This is an upper bound, since some of them may
    /// have been deleted before.
    pub seqs: Option<(u64, u64)>,
    /// No message up to this sequence is lost here, also if `seqs` is not known. It is `u64::MAX` if
    /// the messages on both sides follow each other, so that only tombstones can be lost.
    pub intact_until: u64,
    /// The cause.
    pub cause: Cause,
    /// The repair that the damage needs.
    pub remedy: Remedy,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}, {} bytes", self.file.display(), self.offset, self.len)?;
        match self.seqs {
            Some((first, last)) if first == last => write!(f, ", sequence {first}")?,
            Some((first, last)) => write!(f, ", sequences {first} to {last}")?,
            None => {}
        }
        write!(f, ": {}", self.cause)
    }
}

/// The kinds of damage.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// A record is unreadable.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A block or its end is unreadable.
    #[error(transparent)]
    Block(#[from] BlockError),
    /// The index is unreadable.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// A block that the index lists does not exist.
    #[error("the block is missing")]
    Missing,
    /// The block has sequences that a later block has, too.
    #[error("sequences that a later block has too")]
    Overlap,
    /// The index has a higher last sequence than the blocks.
    #[error("the block is gone or cut short, with messages that the index lists")]
    Behind,
    /// Tombstones are lost, but the index or the manifest knows of their messages.
    #[error("the records that have removed these messages are lost")]
    Removed,
    /// The block lacks records at its end. It ends with a complete record, but the index knows a
    /// later one.
    #[error("records are missing at the end")]
    Tail,
    /// Reading the file fails with an I/O error. Only [`salvage`] continues after that.
    #[error(transparent)]
    File(#[from] FileError),
    /// The expiry, schedule or source file is unreadable. It can be rebuilt from the messages.
    #[error("not readable; it is made again from the messages")]
    Derived,
    /// `meta.sum` is missing or wrong.
    #[error("meta.sum does not match meta.inf")]
    MetaSum,
}

/// How to repair damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Truncate the file at this offset: a crash tore the last write.
    Cut,
    /// Set the block aside unchanged, and write a new one with its readable records.
    Quarantine,
    /// Rebuild the file from the recovered state.
    Rewrite,
    /// Rewrite the lost tombstones.
    Remove,
    /// Nothing can be repaired.
    Lost,
}

/// The state of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexUse {
    /// There is no index.
    Absent,
    /// The index is sound.
    Sound,
    /// The index is readable, but blocks were written after it.
    Outdated,
    /// The index is unreadable.
    Damaged,
}

/// A stream as recovered from its directory.
#[derive(Debug)]
pub struct Recovered {
    /// Its `meta.inf`.
    pub info: FileStreamInfo,
    /// The totals of its messages.
    pub totals: Totals,
    /// Its existing blocks, ascending.
    pub blocks: Vec<BlockState>,
    /// Its subjects; empty for streams whose messages have none.
    pub subjects: Subjects,
    /// Whether the index was usable.
    pub index: IndexUse,
    /// All damage, in no particular order.
    pub damage: Vec<Damage>,
    /// Sequences and times of messages that the index or the manifest lists as removed, but that are still in the
    /// blocks without a tombstone. The state excludes them.
    pub removed: Vec<(u64, i64)>,
    /// Ascending ranges of sequences that are absent between two blocks without a tombstone. Either
    /// compaction has removed all trace of them, or the earlier block has lost its end.
    pub unexplained: Vec<RangeInclusive<u64>>,
    /// Messages that clients cannot parse, by ascending sequence; found only with `verify`. They do
    /// not count as damage, since the files are intact.
    pub malformed: Vec<(u64, Malformed)>,
    /// Damaged blocks that an earlier repair set aside.
    pub set_aside: Vec<PathBuf>,
    /// The folder with its blocks.
    pub messages_dir: PathBuf,
    /// The stream's key, which seals `meta.inf` and `index.db`.
    pub key: Option<AssetKey>,
    /// The checksums of lengths in its manifest.
    pub(super) listed_lengths: SealedSums,
}

/// Why a directory cannot be read as a stream's.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// `meta.inf` is not a valid stream configuration.
    #[error("{}: {source}", path.display())]
    Meta {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: DecodeError,
    },
    /// The stream has another name: the directory was renamed, or belongs to another stream.
    /// Nothing in it can be verified under this name.
    #[error("{}: the stream's name is {name:?}", path.display())]
    Name {
        /// Its `meta.inf`.
        path: PathBuf,
        /// The name in `meta.inf`.
        name: String,
    },
}

/// Reads the directory of a stream, whose name is the directory's.
///
/// # Errors
///
/// If `meta.inf` is missing or cannot be read with the configured keys, or a file cannot be read
/// for a reason other than its content.
pub fn stream(fs: &dyn Fs, dir: &Path, options: Options<'_>) -> Result<Recovered, RecoverError> {
    stream_named(fs, dir, &name(dir), options)
}

/// Like [`stream`], in a directory with another name.
///
/// # Errors
///
/// The same as for [`stream`].
pub fn stream_named(
    fs: &dyn Fs,
    dir: &Path,
    name: &str,
    options: Options<'_>,
) -> Result<Recovered, RecoverError> {
    stream_without(fs, dir, name, options, &Removals::default(), &SealedSums::new())
}

/// Like [`stream_named`], and finds the tombstones that are lost among those of a manifest's `removals`. That
/// manifest's `lengths` take the place of the file's.
pub(super) fn stream_without(
    fs: &dyn Fs,
    dir: &Path,
    name: &str,
    options: Options<'_>,
    removals: &Removals,
    lengths: &SealedSums,
) -> Result<Recovered, RecoverError> {
    let meta = files::meta(fs, dir, name, name, options.keys)?;
    let path = dir.join(layout::META);
    let info = FileStreamInfo::decode(&meta.content)
        .map_err(|source| RecoverError::Meta { path: path.clone(), source })?;
    if info.config.name != name {
        return Err(RecoverError::Name { path, name: info.config.name });
    }
    let mut recovered = Recovered::new(info, messages_dir(fs, dir)?, meta.key);
    recovered.listed_lengths = lengths.clone();
    if !meta.sum_matches {
        recovered.report(path, 0..0, None, Cause::MetaSum, Remedy::Rewrite);
    }
    recovered.check_derived(fs, dir)?;
    let present = recovered.list_blocks(fs)?;
    let messages_dir = recovered.messages_dir.clone();
    let mut reader =
        BlockReader::new(fs, &messages_dir, name, options.keys).checking(recovered.lengths(fs)?);
    let index = recovered.read_index(fs, name, &present, &mut reader)?;
    match index {
        Some(index) if recovered.index == IndexUse::Sound && !options.verify => {
            recovered.totals = index.totals;
            recovered.blocks = index.blocks;
            recovered.subjects = index.subjects;
        }
        index => {
            let mut scan =
                Scan::new(&mut recovered, name, options, index.as_ref()).without(removals);
            for index in present.iter().rev() {
                scan.block(&reader.read(*index)?, *index, Some(index) == present.last());
            }
            scan.finish();
        }
    }
    Ok(recovered)
}

/// Reads the messages of a directory that [`stream`] refuses. Needs no configuration, so applies no
/// limits, and skips blocks that fail with an I/O error. `name` must be the stream's, because it
/// keys the record hashes.
///
/// # Errors
///
/// If the folder of blocks cannot be read.
pub fn salvage(
    fs: &dyn Fs,
    dir: &Path,
    name: &str,
    keys: Option<&KeyRing>,
) -> Result<Recovered, FileError> {
    let config = StreamConfig { name: name.to_owned(), ..StreamConfig::default() };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    // Without the stream's key its index is unreadable, but blocks have their own keys.
    let key = files::asset_key(fs, &dir.join(layout::META_KEY), name, keys).ok().flatten();
    let mut recovered = Recovered::new(info, messages_dir(fs, dir)?, key);
    let present = recovered.list_blocks(fs)?;
    let messages_dir = recovered.messages_dir.clone();
    let mut reader = BlockReader::new(fs, &messages_dir, name, keys)
        .checking(recovered.lengths(fs).unwrap_or_default());
    let index = recovered.read_index(fs, name, &present, &mut reader).unwrap_or_default();
    let options = Options { keys, verify: true, now_ns: None };
    let mut closed = Vec::new();
    let mut scan = Scan::new(&mut recovered, name, options, index.as_ref());
    for index in present.iter().rev() {
        match reader.read(*index) {
            Ok(block) => scan.block(&block, *index, Some(index) == present.last()),
            Err(e) => closed.push((layout::block(&messages_dir, *index), e)),
        }
    }
    scan.finish();
    for (file, e) in closed {
        recovered.report(file, 0..0, None, Cause::File(e), Remedy::Lost);
    }
    Ok(recovered)
}

/// The name of a stream, from its directory.
pub(super) fn name(dir: &Path) -> String {
    dir.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// The folder of a stream's blocks. A purge that had its new block in place counts as done.
fn messages_dir(fs: &dyn Fs, dir: &Path) -> Result<PathBuf, FileError> {
    let new = dir.join(layout::NEW_MESSAGES);
    let purged = !blocks(&list(fs, &new)?).is_empty();
    Ok(if purged { new } else { dir.join(layout::MESSAGES) })
}

/// The content of a folder; empty if it does not exist.
pub(super) fn list(fs: &dyn Fs, dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    match fs.read_dir(dir) {
        Ok(paths) => Ok(paths),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(FileError::Io { path: dir.to_owned(), source }),
    }
}

/// The numbers of the blocks among these paths, ascending.
pub(super) fn blocks(paths: &[PathBuf]) -> Vec<u32> {
    let mut found: Vec<u32> = paths.iter().filter_map(|path| layout::block_index(path)).collect();
    found.sort_unstable();
    found
}

impl Recovered {
    /// A stream of which only the configuration is known.
    fn new(info: FileStreamInfo, messages_dir: PathBuf, key: Option<AssetKey>) -> Self {
        Self {
            info,
            totals: Totals::default(),
            blocks: Vec::new(),
            subjects: Subjects::default(),
            index: IndexUse::Absent,
            damage: Vec::new(),
            removed: Vec::new(),
            unexplained: Vec::new(),
            malformed: Vec::new(),
            set_aside: Vec::new(),
            messages_dir,
            key,
            listed_lengths: SealedSums::new(),
        }
    }

    pub(super) fn lengths(&self, fs: &dyn Fs) -> Result<LengthTable, FileError> {
        let dir = self.messages_dir.parent().unwrap_or(&self.messages_dir);
        lengths::read(fs, dir, self.key.as_ref(), &self.listed_lengths)
    }

    /// The numbers of the existing blocks. Also records blocks that were set aside.
    fn list_blocks(&mut self, fs: &dyn Fs) -> Result<Vec<u32>, FileError> {
        let paths = list(fs, &self.messages_dir)?;
        self.set_aside = paths.iter().filter(|path| layout::is_set_aside(path)).cloned().collect();
        Ok(blocks(&paths))
    }

    /// Whether a message with this sequence exists.
    pub fn holds(&self, seq: u64) -> bool {
        let at = self.blocks.partition_point(|block| block.last_seq < seq);
        self.blocks[at..].iter().take_while(|block| block.first_seq <= seq).any(|b| b.holds(seq))
    }

    /// Passes the messages from `first` to `last` to `visit`, in ascending order, until it breaks.
    /// Leaves out unreadable ones.
    ///
    /// # Errors
    ///
    /// If a block cannot be read for a reason other than its content.
    pub fn messages(
        &self,
        fs: &dyn Fs,
        keys: Option<&KeyRing>,
        (first, last): (u64, u64),
        mut visit: impl FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> Result<(), FileError> {
        let stream = &self.info.config.name;
        let mut reader =
            BlockReader::new(fs, &self.messages_dir, stream, keys).checking(self.lengths(fs)?);
        for state in &self.blocks {
            if state.messages == 0 || state.last_seq < first || state.first_seq > last {
                continue;
            }
            let block = reader.read(state.index)?;
            let mut flow = ControlFlow::Continue(());
            let mut before = 0;
            block::scan(block.records, &KeyedHash::for_block(stream, state.index), |_, record| {
                let newer = record.seq > before && record.kind != Kind::Tombstone;
                let wanted = record.kind == Kind::Message && (first..=last).contains(&record.seq);
                if newer && wanted && flow.is_continue() && state.holds(record.seq) {
                    flow = visit(&record);
                }
                if newer {
                    before = record.seq;
                }
            });
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// The deleted sequences between first and last.
    pub fn deleted(&self) -> Gaps {
        super::state::deleted(&self.totals, &self.blocks)
    }

    pub(super) fn report(
        &mut self,
        file: PathBuf,
        bytes: std::ops::Range<u64>,
        seqs: Option<(u64, u64)>,
        cause: Cause,
        remedy: Remedy,
    ) {
        let (offset, len) = (bytes.start, bytes.end - bytes.start);
        self.damage.push(Damage { file, offset, len, seqs, intact_until: 0, cause, remedy });
    }

    /// Checks the expiry, schedule and source files, which are derived from the messages.
    fn check_derived(&mut self, fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
        type Readable = fn(&[u8]) -> bool;
        let files: [(PathBuf, Readable); 3] = [
            (self.messages_dir.join(layout::EXPIRIES), |file| Expiries::decode(file).is_ok()),
            (self.messages_dir.join(layout::SCHEDULES), |file| Schedules::decode(file).is_ok()),
            (dir.join(layout::SOURCES), |file| Sources::decode(file).is_ok()),
        ];
        for (path, is_readable) in files {
            if let Some(file) = files::read_if_there(fs, &path)?.filter(|file| !is_readable(file)) {
                let bytes = 0..file.len() as u64;
                self.report(path, bytes, None, Cause::Derived, Remedy::Rewrite);
            }
        }
        Ok(())
    }

    /// Reads the index and sets `self.index`.
    fn read_index(
        &mut self,
        fs: &dyn Fs,
        name: &str,
        present: &[u32],
        reader: &mut BlockReader<'_>,
    ) -> Result<Option<Index>, FileError> {
        let path = self.messages_dir.join(layout::INDEX);
        let Some(file) = files::read_if_there(fs, &path)? else { return Ok(None) };
        let index = match Index::decode(&file, &KeyedHash::named(name), self.key.as_ref()) {
            Ok(index) => index,
            Err(e) => {
                self.index = IndexUse::Damaged;
                self.report(path, 0..file.len() as u64, None, e.into(), Remedy::Rewrite);
                return Ok(None);
            }
        };
        let is_last = present.last() == Some(&index.last_block)
            && index.blocks.last().is_some_and(|block| block.index == index.last_block);
        let matches = is_last && {
            let (hash, len) = reader.last_hash(index.last_block)?;
            // The last record may equal an earlier one, such as a tombstone that was written twice.
            // A hash of zeros belongs to a block without records, but a crash may also have left
            // zeros.
            let is_empty = index.last_hash == [0; HASH_LEN];
            hash == Some(index.last_hash)
                && (len == 0 || !is_empty)
                && index.blocks.last().is_some_and(|block| block.bytes <= len)
                // Some servers wrote subjects into the index that were corrupted in memory. A
                // message may really have such a subject, so rescan without reporting damage.
                && index.subjects.iter().all(|(name, _)| subject::is_valid_stored_subject(name))
        };
        self.index = if matches { IndexUse::Sound } else { IndexUse::Outdated };
        // Later writes may have emptied and removed a block. Otherwise a missing block is lost.
        for block in index.blocks.iter().filter(|block| matches && block.messages > 0) {
            if present.binary_search(&block.index).is_err() {
                self.index = IndexUse::Outdated;
                let file = layout::block(&self.messages_dir, block.index);
                let seqs = Some((block.first_seq, block.last_seq));
                self.report(file, 0..0, seqs, Cause::Missing, Remedy::Lost);
            }
        }
        Ok(Some(index))
    }
}
