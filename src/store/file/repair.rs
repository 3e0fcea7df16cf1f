//! Repairs on disk what recovery found, before a stream is opened for writing.
//!
//! | remedy | repair |
//! | --- | --- |
//! | [`Remedy::Cut`] | cuts off the torn end of the last block |
//! | [`Remedy::Quarantine`] | sets the block aside and keeps its readable records |
//! | [`Remedy::Rewrite`] | rewrites `meta.sum`; removes other files, which shutdown rewrites |
//! | [`Remedy::Remove`] | writes tombstones for removed messages that only the index or the manifest knows |
//!
//! First it completes or undoes an interrupted purge, by upstream's rule.
//!
//! Each step survives a crash: repeating the repair gives the same result, and readable records
//! stay readable in between. Therefore
//!
//! - a block is copied before a single rename replaces it;
//! - the index is durably removed before a block changes, because recovery could otherwise trust it
//!   again;
//! - facts that only the index knows (the last sequence, removed messages) are first written into
//!   records;
//! - the new block keeps its key file, because two files cannot be replaced at once. The copy gets
//!   a new key, because two files encrypted with the same key stream would reveal their difference.
//!
//! The copy of a block is called `<N>.blk.damaged`, which no server takes for a block, and its key
//! file `<N>.key.damaged`. Only a purge removes them.
//!
//! Go: server/filestore.go recoverPartialPurge.

use super::block;
use super::build::Place;
use super::compress;
use super::crypt::AssetKey;
use super::files::{self, FileError};
use super::hash::KeyedHash;
use super::layout;
use super::lengths::{LengthSums, SealedSums};
use super::manifest::Removals;
use super::record::{Kind, append_skipped, append_tombstone};
use super::recover::{self, Cause, Damage, Options, RecoverError, Recovered, Remedy};
use crate::base::fs::{Fs, OpenMode};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::model::StoreCompression;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A repaired stream.
#[derive(Debug)]
pub struct Repaired {
    /// The stream after the repair. Any remaining damage cannot be repaired.
    pub stream: Recovered,
    /// What happened to an interrupted purge, if there was one.
    pub purge: Option<Purge>,
    /// The damage, and how each was repaired.
    pub fixes: Vec<Fix>,
}

/// One instance of damage and its repair.
#[derive(Debug)]
pub struct Fix {
    /// The damage that recovery found.
    pub damage: Damage,
    /// The repair.
    pub done: Done,
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. ", self.damage)?;
        match &self.done {
            Done::Cut { bytes } => write!(f, "The last {bytes} bytes were cut off"),
            Done::SetAside { kept, records } => write!(
                f,
                "{records} records were saved, and the damaged file is kept as {}",
                kept.display()
            ),
            Done::Rewritten => f.write_str("The file was rewritten"),
            Done::Removed => f.write_str("The file was removed"),
            Done::Remembered => f.write_str("These sequences stay used, without their messages"),
            Done::Nothing => f.write_str("Nothing on this server can replace it"),
        }
    }
}

/// The kinds of repairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// The torn end of the file was cut off.
    Cut {
        /// Number of bytes cut off.
        bytes: u64,
    },
    /// The damaged block was set aside.
    SetAside {
        /// The path of the copy.
        kept: PathBuf,
        /// Number of records in the new block; with 0 there is none.
        records: u64,
    },
    /// The file was rewritten.
    Rewritten,
    /// The file was removed.
    Removed,
    /// New records persist what only the index held: the last sequence, so that it is not reused,
    /// or the removal of messages.
    Remembered,
    /// Nothing could be repaired.
    Nothing,
}

/// What happened to an interrupted purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// The purge was completed, and its messages are gone.
    Finished,
    /// The purge had not come far enough and was undone, so the messages stay.
    Undone,
}

/// Reads the directory of a stream like [`recover::stream`] and repairs what it can.
///
/// `verify` and `now_ns` have the same meaning as in [`Options`]. The `removals` of a manifest stay removed, and its
/// `lengths` are checked. `on_damage` is called before the repair removes the traces of the damage.
///
/// # Errors
///
/// The errors of [`recover::stream`], a block without the configured key, or a system error. The
/// files are then no worse than before, and another attempt continues from there.
pub fn repair(
    place: &mut Place<'_>,
    verify: bool,
    now_ns: Option<i64>,
    (removals, lengths): (&Removals, &SealedSums),
    on_damage: &dyn Fn(&Recovered),
) -> Result<Repaired, RecoverError> {
    let options = Options { keys: place.keys, verify, now_ns };
    let purge = finish_interrupted_purge(place.fs, place.dir)?;
    let (fs, dir, name) = (place.fs, place.dir, recover::name(place.dir));
    let read = || recover::stream_without(fs, dir, &name, options, removals, lengths);
    let mut stream = read()?;
    sweep(place.fs, &stream)?;
    if stream.damage.is_empty() {
        return Ok(Repaired { stream, purge, fixes: Vec::new() });
    }
    on_damage(&stream);
    let done = Repair { name: name.clone(), place, found: &stream }.run()?;
    let damage = std::mem::take(&mut stream.damage);
    let fixes = damage.into_iter().zip(done).map(|(damage, done)| Fix { damage, done }).collect();
    Ok(Repaired { stream: read()?, purge, fixes })
}

/// Completes a purge whose new block is in place, and undoes any other.
fn finish_interrupted_purge(fs: &dyn Fs, dir: &Path) -> Result<Option<Purge>, FileError> {
    let (new, messages) = (dir.join(layout::NEW_MESSAGES), dir.join(layout::MESSAGES));
    let mut purge = None;
    if let Some(paths) = list(fs, &new)? {
        let blocks: Vec<&PathBuf> =
            paths.iter().filter(|path| layout::block_index(path).is_some()).collect();
        if blocks.is_empty() {
            // The new block's key was already moved, so the block itself would count as
            // unencrypted. Remove it.
            for index in paths.iter().filter_map(|path| layout::key_index(path)) {
                remove_if_there(fs, &layout::block(&messages, index))?;
            }
            if list(fs, &messages)?.is_some() {
                sync_dir(fs, &messages)?;
            }
            remove_all(fs, &new)?;
            purge = Some(Purge::Undone);
        } else {
            for path in blocks {
                let file = fs.open(path, OpenMode { write: true, ..OpenMode::default() });
                file.and_then(|file| file.sync_all()).map_err(FileError::io(path))?;
            }
            sync_dir(fs, &new)?;
            sync_dir(fs, dir)?;
            remove_all(fs, &messages)?;
            fs.rename(&new, &messages).map_err(FileError::io(&messages))?;
            purge = Some(Purge::Finished);
        }
        sync_dir(fs, dir)?;
    }
    remove_all(fs, &dir.join(layout::PURGED_MESSAGES))?;
    Ok(purge)
}

/// Extensions of temporary files, and of files that older servers wrote for each block (its index
/// and subjects).
const LEFT: [&str; 3] = ["tmp", "idx", "fss"];

/// Removes files that crashes and older servers left, and the keys of removed blocks. Keeps the key
/// of a missing block, which may reappear.
fn sweep(fs: &dyn Fs, found: &Recovered) -> Result<(), FileError> {
    let paths = list(fs, &found.messages_dir)?.unwrap_or_default();
    let missing = |damage: &&Damage| matches!(damage.cause, Cause::Missing);
    let missing = found.damage.iter().filter(missing).map(|damage| &damage.file);
    let blocks: SortedSet<u32> =
        paths.iter().chain(missing).filter_map(|path| layout::block_index(path)).collect();
    let is_left = |path: &&PathBuf| {
        path.extension().is_some_and(|extension| LEFT.iter().any(|left| extension == *left))
            || layout::key_index(path).is_some_and(|index| !blocks.contains(&index))
    };
    let left: Vec<&PathBuf> = paths.iter().filter(is_left).collect();
    for path in &left {
        remove_if_there(fs, path)?;
    }
    if left.is_empty() { Ok(()) } else { sync_dir(fs, &found.messages_dir) }
}

struct Repair<'r, 'a> {
    /// The stream's name.
    name: String,
    place: &'r mut Place<'a>,
    found: &'r Recovered,
}

/// How to repair a block.
#[derive(Default)]
struct Plan {
    set_aside: bool,
    /// Offset at which to cut the block.
    cut: Option<u64>,
    /// Later blocks hold the sequences from this one on.
    below: Option<u64>,
}

/// A block's content.
struct Content {
    /// Decrypted, if the key is known.
    bytes: Vec<u8>,
    key: Key,
}

enum Key {
    /// The block has no key file.
    None,
    Open(AssetKey),
    /// The key file, which cannot be opened.
    Shut(Vec<u8>),
}

impl<'a> Repair<'_, 'a> {
    fn blocks(&mut self) -> Blocks<'_, 'a> {
        Blocks { name: &self.name, dir: &self.found.messages_dir, place: self.place }
    }

    /// Repairs all damage and returns the repairs in the same order.
    fn run(mut self) -> Result<Vec<Done>, FileError> {
        let found = self.found;
        let is_behind = found.damage.iter().any(|damage| matches!(damage.cause, Cause::Behind));
        if is_behind || !found.removed.is_empty() {
            self.remember(is_behind)?;
        }
        let plans = self.plans()?;
        // Remove the index, which would otherwise report the missing end every time.
        let has_lost_end = found.damage.iter().any(|damage| matches!(damage.cause, Cause::Tail));
        if has_lost_end || plans.values().any(|plan| plan.set_aside) {
            self.remove(&found.messages_dir.join(layout::INDEX))?;
        }
        let mut blocks = SortedMap::new();
        for (index, plan) in plans {
            let done = match plan {
                Plan { set_aside: true, .. } => self.set_aside(index, &plan)?,
                Plan { cut: Some(at), .. } => self.cut(index, at)?,
                _ => continue,
            };
            blocks.insert(index, done);
        }
        let done = found.damage.iter().map(|damage| match damage.remedy {
            Remedy::Cut | Remedy::Quarantine => {
                let index = layout::block_index(&damage.file);
                let done = index.and_then(|index| blocks.get(&index)).cloned();
                Ok(done.unwrap_or(Done::Nothing))
            }
            Remedy::Rewrite if matches!(damage.cause, Cause::MetaSum) => self.write_meta_sum(),
            Remedy::Rewrite => self.remove(&damage.file).map(|()| Done::Removed),
            Remedy::Remove => Ok(Done::Remembered),
            Remedy::Lost if matches!(damage.cause, Cause::Behind) => Ok(Done::Remembered),
            Remedy::Lost => Ok(Done::Nothing),
        });
        done.collect()
    }

    fn plans(&self) -> Result<SortedMap<u32, Plan>, FileError> {
        let mut plans: SortedMap<u32, Plan> = SortedMap::new();
        for damage in &self.found.damage {
            let Some(index) = layout::block_index(&damage.file) else { continue };
            match damage.remedy {
                Remedy::Cut => {
                    let plan = plans.entry(index).or_default();
                    plan.cut = Some(damage.offset);
                    // The write may not be torn: the block may have lost its key file.
                    let key = layout::block_key(&self.found.messages_dir, index);
                    plan.set_aside |= damage.offset == 0
                        && self.place.keys.is_some()
                        && files::read_if_there(self.place.fs, &key)?.is_none();
                }
                Remedy::Quarantine => {
                    let plan = plans.entry(index).or_default();
                    plan.set_aside = true;
                    if let (Cause::Overlap, Some((first, _))) = (&damage.cause, damage.seqs) {
                        plan.below = Some(first);
                    }
                }
                Remedy::Rewrite | Remedy::Remove | Remedy::Lost => {}
            }
        }
        Ok(plans)
    }

    /// Cuts the end off a block. Keeps a copy if that end has readable records.
    fn cut(&mut self, index: u32, at: u64) -> Result<Done, FileError> {
        let (dir, config) = (&self.found.messages_dir, &self.found.info.config);
        let path = layout::block(dir, index);
        if config.mirror.is_some() || !config.sources.is_empty() {
            let content = self.blocks().read(index, &path, &layout::block_key(dir, index))?;
            let (hash, mut has_records) = (KeyedHash::for_block(&self.name, index), false);
            block::scan(&content.bytes, &hash, |offset, _| has_records |= offset as u64 > at);
            if has_records {
                self.blocks().keep(index, &content)?;
            }
        }
        let mode = OpenMode { write: true, ..OpenMode::default() };
        let cut = self.place.fs.open(&path, mode).and_then(|file| {
            let bytes = file.len()?.saturating_sub(at);
            file.set_len(at)?;
            file.sync_all()?;
            Ok(bytes)
        });
        Ok(Done::Cut { bytes: cut.map_err(FileError::io(&path))? })
    }

    /// Copies a block and replaces it by one with its readable records.
    fn set_aside(&mut self, index: u32, plan: &Plan) -> Result<Done, FileError> {
        let (fs, dir) = (self.place.fs, &self.found.messages_dir);
        let (path, key_path) = (layout::block(dir, index), layout::block_key(dir, index));
        let content = self.blocks().read(index, &path, &key_path)?;
        let kept = self.blocks().keep(index, &content)?;
        let (mut block, records) = match content.key {
            Key::Shut(_) => (Vec::new(), 0),
            _ => self.readable(index, &content.bytes, plan, self.found.lengths(fs)?.get(&index)),
        };
        if records == 0 {
            self.remove(&path)?;
            self.remove(&key_path)?;
            return Ok(Done::SetAside { kept, records });
        }
        if let Key::Open(key) = &content.key {
            key.apply(0, &mut block);
        }
        fs.replace(&path, &block, 0).map_err(FileError::io(&path))?;
        Ok(Done::SetAside { kept, records })
    }

    /// Builds a block from the records that recovery accepts; also returns their number.
    fn readable(
        &self,
        index: u32,
        content: &[u8],
        plan: &Plan,
        sums: Option<&LengthSums>,
    ) -> (Vec<u8>, u64) {
        let mut records = Vec::new();
        if compress::salvage(content, &mut records) == compress::Unpacked::Plain {
            records = content.to_vec();
        }
        // The sums will not apply to the new block, so a wrong length would pass from then on.
        let hash = KeyedHash::for_block(&self.name, index);
        sums.inspect(|sums| sums.expose_damage(&mut records, &hash));
        // Records after a cut may be readable, but they lie between holes that nobody would fill.
        let records = plan.cut.and_then(|at| records.get(..at as usize)).unwrap_or(&records);
        let (mut kept, mut count, mut last) = (Vec::new(), 0, 0);
        block::scan(records, &hash, |at, record| {
            // Skip records whose sequence does not increase. A later record superseded them, and
            // without the records before them they would count again.
            let goes_up = record.seq > last;
            let is_tombstone = record.kind == Kind::Tombstone;
            if goes_up && !is_tombstone {
                last = record.seq;
            }
            if is_tombstone || goes_up && plan.below.is_none_or(|below| record.seq < below) {
                kept.extend_from_slice(&records[at..at + record.len]);
                count += 1;
            }
        });
        // Leave the last block uncompressed, because the server appends to it.
        let is_last = self.found.blocks.last().is_some_and(|block| block.index == index);
        if !is_last && self.found.info.config.compression == StoreCompression::S2 {
            let mut packed = Vec::new();
            compress::compress(&kept, &mut packed);
            return (packed, count);
        }
        (kept, count)
    }

    /// Writes a new last block with tombstones for removed messages. If `is_behind`, no other
    /// record holds the last sequence, so the block gets a skipped record for it.
    fn remember(&mut self, is_behind: bool) -> Result<(), FileError> {
        let (fs, dir) = (self.place.fs, &self.found.messages_dir);
        let paths = list(fs, dir)?.unwrap_or_default();
        let last = paths.iter().filter_map(|path| layout::block_index(path)).max().unwrap_or(0);
        let invalid = |path: &Path| FileError::io(path)(ErrorKind::InvalidData.into());
        let index = last.checked_add(1).ok_or_else(|| invalid(dir))?;
        let (path, totals) = (layout::block(dir, index), &self.found.totals);
        let (mut block, hash) = (Vec::new(), KeyedHash::for_block(&self.name, index));
        for (seq, time_ns) in &self.found.removed {
            append_tombstone(&mut block, &hash, *seq, *time_ns).map_err(|_| invalid(&path))?;
        }
        if is_behind {
            append_skipped(&mut block, &hash, totals.last_seq, totals.last_ns)
                .map_err(|_| invalid(&path))?;
        }
        let key_path = layout::block_key(dir, index);
        match self.place.keys {
            Some(keys) => {
                let asset = layout::block_asset(&self.name, index);
                let (key, file) = keys.create(&asset, self.place.entropy);
                key.apply(0, &mut block);
                fs.replace(&key_path, &file, 0).map_err(FileError::io(&key_path))?;
            }
            None => self.remove(&key_path)?,
        }
        fs.replace(&path, &block, 0).map_err(FileError::io(&path))
    }

    fn write_meta_sum(&self) -> Result<Done, FileError> {
        let (fs, dir) = (self.place.fs, self.place.dir);
        let (meta, sum) = (dir.join(layout::META), dir.join(layout::META_SUM));
        let content = fs.read(&meta).map_err(FileError::io(&meta))?;
        let hex = KeyedHash::named(&self.name).hex(&content);
        fs.replace(&sum, hex.as_bytes(), 0).map_err(FileError::io(&sum))?;
        Ok(Done::Rewritten)
    }

    /// Durably removes a file.
    fn remove(&self, path: &Path) -> Result<(), FileError> {
        remove_if_there(self.place.fs, path)?;
        sync_dir(self.place.fs, path.parent().unwrap_or(path))
    }
}

/// Keeps a copy of a running store's block, as a repair does. Returns its path.
pub(super) fn keep_copy(place: &mut Place<'_>, index: u32) -> Result<PathBuf, FileError> {
    let (name, dir) = (&recover::name(place.dir), &place.dir.join(layout::MESSAGES));
    let mut blocks = Blocks { name, dir, place };
    let content = blocks.read(index, &layout::block(dir, index), &layout::block_key(dir, index))?;
    blocks.keep(index, &content)
}

/// The files of a stream's blocks.
struct Blocks<'r, 'a> {
    /// The stream's name.
    name: &'r str,
    dir: &'r Path,
    place: &'r mut Place<'a>,
}

impl Blocks<'_, '_> {
    /// Makes the quarantine copy of a block and returns its path. Reuses the copy of an earlier
    /// attempt.
    fn keep(&mut self, index: u32, content: &Content) -> Result<PathBuf, FileError> {
        let (fs, dir) = (self.place.fs, self.dir);
        let mut n = 1;
        let (path, key_path) = loop {
            let path = layout::set_aside(&layout::block(dir, index), n);
            let key_path = layout::set_aside(&layout::block_key(dir, index), n);
            match self.read(index, &path, &key_path) {
                Ok(copy) if copy.bytes == content.bytes => return Ok(path),
                Ok(_) => n += 1,
                Err(e) if e.is_not_found() => break (path, key_path),
                Err(e) => return Err(e),
            }
        };
        let (key_file, bytes) = match &content.key {
            Key::None => (None, content.bytes.clone()),
            Key::Shut(file) => (Some(file.clone()), content.bytes.clone()),
            Key::Open(_) => {
                let keys = self.place.keys.ok_or_else(|| FileError::NoKey(path.clone()))?;
                let asset = layout::block_asset(self.name, index);
                let (key, file) = keys.create(&asset, self.place.entropy);
                let mut bytes = content.bytes.clone();
                key.apply(0, &mut bytes);
                (Some(file), bytes)
            }
        };
        match key_file {
            Some(file) => fs.replace(&key_path, &file, 0).map_err(FileError::io(&key_path))?,
            None => remove_if_there(fs, &key_path).and_then(|()| sync_dir(fs, dir))?,
        }
        fs.replace(&path, &bytes, 0).map_err(FileError::io(&path))?;
        Ok(path)
    }

    fn read(&self, index: u32, path: &Path, key_path: &Path) -> Result<Content, FileError> {
        let fs = self.place.fs;
        let mut bytes = fs.read(path).map_err(FileError::io(path))?;
        let asset = layout::block_asset(self.name, index);
        let key = match files::asset_key(fs, key_path, &asset, self.place.keys) {
            Ok(None) => Key::None,
            Ok(Some(key)) => {
                key.apply(0, &mut bytes);
                Key::Open(key)
            }
            Err(FileError::Crypt { .. }) => {
                Key::Shut(fs.read(key_path).map_err(FileError::io(key_path))?)
            }
            Err(e) => return Err(e),
        };
        Ok(Content { bytes, key })
    }
}

/// The content of a directory; `None` if it does not exist.
fn list(fs: &dyn Fs, dir: &Path) -> Result<Option<Vec<PathBuf>>, FileError> {
    absent(fs.read_dir(dir)).map_err(FileError::io(dir))
}

fn remove_if_there(fs: &dyn Fs, path: &Path) -> Result<(), FileError> {
    absent(fs.remove_file(path)).map(|_| ()).map_err(FileError::io(path))
}

fn remove_all(fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
    absent(fs.remove_dir_all(dir)).map(|_| ()).map_err(FileError::io(dir))
}

fn sync_dir(fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
    fs.sync_dir(dir).map_err(FileError::io(dir))
}

/// Turns "not found" into `None`.
fn absent<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
#[path = "repair_tests.rs"]
mod tests;
