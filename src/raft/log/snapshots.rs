//! The files of snapshots.
//!
//! ```text
//! last term u64  last index u64  length u32  members [length]  state  hash [8]
//! ```

use super::{Finding, files};
use crate::base::Env;
use crate::base::codec::Cursor;
use crate::base::fs::Fs;
use crate::base::sorted::Sort as _;
use crate::raft::core::{Position, Snapshot};
use crate::raft::wire::PeerState;
use crate::store::file::files::{FileError, read_if_there};
use crate::store::file::hash::{HASH_LEN, KeyedHash};
use bytes::Bytes;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The folder of snapshots.
pub const DIR: &str = "snapshots";

fn path(dir: &Path, end: Position) -> PathBuf {
    dir.join(DIR).join(name(end))
}

fn name(end: Position) -> String {
    format!("snap.{}.{}", end.term, end.index)
}

/// Parses a snapshot's last term and index from its file name.
fn end_of(path: &Path) -> Option<Position> {
    let found = path.file_name()?.to_str()?;
    let (term, index) = found.strip_prefix("snap.")?.split_once('.')?;
    let end = Position { term: term.parse().ok()?, index: index.parse().ok()? };
    (name(end) == found).then_some(end)
}

pub fn encode(snapshot: &Snapshot, hash: &KeyedHash) -> Vec<u8> {
    let peers = snapshot.peers.encode();
    let len = u32::try_from(peers.len()).expect("a group has few members");
    let mut out = Vec::with_capacity(20 + peers.len() + snapshot.data.len() + HASH_LEN);
    out.extend_from_slice(&snapshot.term.to_le_bytes());
    out.extend_from_slice(&snapshot.index.to_le_bytes());
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(&peers);
    out.extend_from_slice(&snapshot.data);
    let sum = hash.sum(&[&out]);
    out.extend_from_slice(&sum);
    out
}

/// Reads the bytes of a snapshot's file; `None` if they are damaged.
pub fn decode(bytes: &[u8], hash: &KeyedHash) -> Option<Snapshot> {
    let (content, sum) = bytes.split_last_chunk::<HASH_LEN>()?;
    if hash.sum(&[content]) != *sum {
        return None;
    }
    let mut cursor = Cursor::new(content);
    let (term, index) = (cursor.u64()?, cursor.u64()?);
    let len = usize::try_from(cursor.u32()?).ok()?;
    let peers = PeerState::decode(cursor.bytes(len)?)?;
    Some(Snapshot { term, index, peers, data: Bytes::copy_from_slice(cursor.rest()) })
}

/// All snapshots, newest first. Ignores other files, such as temporary ones left by a crash.
fn all(fs: &dyn Fs, dir: &Path) -> Result<Vec<(Position, PathBuf)>, FileError> {
    let folder = dir.join(DIR);
    let paths = match fs.read_dir(&folder) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(FileError::io(&folder))?,
    };
    let mut found: Vec<_> =
        paths.into_iter().filter_map(|path| Some((end_of(&path)?, path))).collect();
    found.order_by(|a, b| b.cmp(a));
    Ok(found)
}

/// Removes unfinished snapshot files left by a crash, and replaces a lost folder.
fn tidy_up(fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
    let folder = dir.join(DIR);
    let paths = match fs.read_dir(&folder) {
        Err(e) if e.kind() == ErrorKind::NotFound => {
            let made = fs.create_dir_all(&folder).and_then(|()| fs.sync_dir(dir));
            return made.map_err(FileError::io(&folder));
        }
        paths => paths.unwrap_or_default(),
    };
    let unfinished = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.starts_with("new.") || name.ends_with(".tmp")
    };
    for path in paths.into_iter().filter(|path| unfinished(path)) {
        gone(fs.remove_file(&path)).map_err(FileError::io(&path))?;
    }
    Ok(())
}

/// The newest snapshot that is readable. Renames those that are not.
pub fn newest(
    fs: &dyn Fs,
    dir: &Path,
    hash: &KeyedHash,
    findings: &mut Vec<Finding>,
) -> Result<Option<Snapshot>, FileError> {
    tidy_up(fs, dir)?;
    for (end, path) in all(fs, dir)? {
        // Upstream 2.9.12 could write a snapshot that covers no entries.
        if end.index == 0 {
            gone(fs.remove_file(&path)).map_err(FileError::io(&path))?;
            continue;
        }
        match load(fs, dir, hash, end)? {
            Some(snapshot) => return Ok(Some(snapshot)),
            None => {
                let kept = path.with_added_extension("damaged");
                fs.rename(&path, &kept).map_err(FileError::io(&path))?;
                findings.push(Finding::Snapshot(kept));
            }
        }
    }
    Ok(None)
}

/// Reads a snapshot; `None` if it is missing or damaged.
pub fn load(
    fs: &dyn Fs,
    dir: &Path,
    hash: &KeyedHash,
    end: Position,
) -> Result<Option<Snapshot>, FileError> {
    let read = read_if_there(fs, &path(dir, end))?;
    let read = read.and_then(|bytes| decode(&bytes, hash));
    Ok(read.filter(|read| (read.term, read.index) == (end.term, end.index)))
}

/// Writes snapshots of a group, on any thread.
#[derive(Clone, Debug)]
pub struct Writer {
    pub(super) env: Env,
    pub(super) dir: PathBuf,
    pub(super) hash: KeyedHash,
    pub(super) number: u64,
}

impl Writer {
    /// Writes a snapshot durably. It takes effect only with [`super::Log::adopt_snapshot`].
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, snapshot: &Snapshot) -> Result<(), FileError> {
        let folder = self.dir.join(DIR);
        // Name the file after the writer: two writers may be writing the same snapshot.
        let aside = format!("new.{}", self.number);
        files::save_all(self.env.fs(), &folder, &[(&aside, &encode(snapshot, &self.hash))])
    }

    /// Removes a snapshot that is no longer needed.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn discard(&self) -> Result<(), FileError> {
        let aside = self.dir.join(DIR).join(format!("new.{}", self.number));
        gone(self.env.fs().remove_file(&aside)).map_err(FileError::io(&aside))
    }

    /// Renames the written file to its final name.
    pub(super) fn publish(&self, end: Position) -> Result<(), FileError> {
        let (folder, path) = (self.dir.join(DIR), path(&self.dir, end));
        let aside = folder.join(format!("new.{}", self.number));
        self.env.fs().rename(&aside, &path).map_err(FileError::io(&path))
    }

    /// Makes the name of an adopted snapshot durable.
    ///
    /// # Errors
    /// If the folder cannot be synced.
    pub fn sync(&self) -> Result<(), FileError> {
        let folder = self.dir.join(DIR);
        self.env.fs().sync_dir(&folder).map_err(FileError::io(&folder))
    }
}

/// Removes all snapshots before the newest.
pub fn remove_older(fs: &dyn Fs, dir: &Path, newest: Position) -> Result<(), FileError> {
    for (end, path) in all(fs, dir)? {
        if end != newest {
            gone(fs.remove_file(&path)).map_err(FileError::io(&path))?;
        }
    }
    Ok(())
}

/// Empties the folder of snapshots.
pub fn remove_all(fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
    let folder = dir.join(DIR);
    gone(fs.remove_dir_all(&folder)).map_err(FileError::io(&folder))?;
    fs.create_dir_all(&folder).map_err(FileError::io(&folder))
}

/// Takes a missing file for a removed one.
pub fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
