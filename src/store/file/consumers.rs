//! Reads the consumers of a stream from its directory without changing it. Reports a damaged
//! consumer with everything that is readable of it.

use super::crypt::{AssetKey, KeyRing};
use super::files::{self, FileError};
use super::journal::{self, Journal, Replayed};
use super::layout;
use crate::base::fs::Fs;
use crate::base::json;
use crate::model::{ConsumerState, FileConsumerInfo};
use crate::store::consumer::codec::{self, DecodeError};
use crate::store::consumer::core::validate;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// A consumer as read from its directory.
#[derive(Debug)]
pub struct Consumer {
    /// The name of its directory.
    pub name: String,
    /// Its `meta.inf`.
    pub info: Result<FileConsumerInfo, ConsumerError>,
    /// Its `o.dat` with the changes in `o.log`; an empty state if there is none.
    pub state: Result<ConsumerState, ConsumerError>,
    /// The offset from which `o.log` is torn or damaged, and does not count.
    pub journal_damage: Option<u64>,
    /// Whether `meta.sum` exists and is right.
    pub sum_matches: bool,
}

/// Why a consumer's file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not a valid consumer configuration.
    #[error("{}: {source}", path.display())]
    Meta {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: json::DecodeError,
    },
    /// The file is not a valid consumer state.
    #[error("{}: {source}", path.display())]
    State {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: DecodeError,
    },
    /// The state's key is unknown, because `meta.inf` is unreadable.
    #[error("{}: sealed with a key that is not known", .0.display())]
    Sealed(PathBuf),
}

/// Reads all consumers of the stream in `dir`, sorted by name.
///
/// # Errors
///
/// If the folder of consumers cannot be read.
pub fn consumers(
    fs: &dyn Fs,
    dir: &Path,
    stream: &str,
    keys: Option<&KeyRing>,
) -> Result<Vec<Consumer>, FileError> {
    let folder = dir.join(layout::CONSUMERS);
    let paths = match fs.read_dir(&folder) {
        Ok(paths) => paths,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(FileError::Io { path: folder, source }),
    };
    let mut found = Vec::new();
    for path in paths {
        // Report an unreadable consumer with the others. One that has disappeared meanwhile does
        // not count.
        let is_dir = match fs.metadata(&path) {
            Ok(metadata) => metadata.is_dir,
            Err(e) => e.kind() != ErrorKind::NotFound,
        };
        if is_dir && let Some(name) = path.file_name().and_then(|name| name.to_str()) {
            found.push(consumer(fs, &path, stream, name, keys));
        }
    }
    Ok(found)
}

/// Reads the consumer in `dir`.
pub fn consumer(
    fs: &dyn Fs,
    dir: &Path,
    stream: &str,
    name: &str,
    keys: Option<&KeyRing>,
) -> Consumer {
    let asset = layout::consumer_asset(stream, name);
    let meta = files::meta(fs, dir, &asset, &format!("{stream}/{name}"), keys);
    let path = dir.join(layout::META);
    let (key, sum_matches) = match &meta {
        Ok(meta) => (Some(meta.key.clone()), meta.sum_matches),
        Err(_) => (None, false),
    };
    let info = meta.map_err(ConsumerError::from).and_then(|meta| {
        let decoded = FileConsumerInfo::decode(&meta.content);
        let mut info = decoded.map_err(|source| ConsumerError::Meta { path, source })?;
        // Upstream drops the name when it rewrites the file of an ephemeral consumer after a
        // restart.
        if info.name.is_empty() {
            name.clone_into(&mut info.name);
        }
        Ok(info)
    });
    let found = state(fs, dir, key.as_ref());
    let journal_damage = found.as_ref().ok().and_then(|(_, damage)| *damage);
    let state = found.map(|(state, _)| state);
    Consumer { name: name.to_owned(), info, state, journal_damage, sum_matches }
}

/// Reads a consumer's state, and finds the damage in its journal. `key` is `None` if it is unknown,
/// and `Some(None)` if the consumer is not encrypted.
fn state(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&Option<AssetKey>>,
) -> Result<(ConsumerState, Option<u64>), ConsumerError> {
    let path = dir.join(layout::CONSUMER_STATE);
    let has_journal =
        || fs.metadata(&dir.join(layout::CONSUMER_JOURNAL)).is_ok_and(|it| it.len > 0);
    let file = match fs.read(&path) {
        // A journal continues a state file, so with one that file is lost.
        Err(e) if e.kind() == ErrorKind::NotFound && !has_journal() => {
            return Ok(Default::default());
        }
        read => read.map_err(FileError::io(&path))?,
    };
    match decode_state(fs, dir, &file, key.and_then(Option::as_ref)) {
        Err(ConsumerError::State { .. }) if key.is_none() && !file.is_empty() => {
            Err(ConsumerError::Sealed(path))
        }
        decoded => decoded.map(|found| (found.state, found.journal_damage)),
    }
}

/// A state file with its journal.
pub(super) struct Decoded {
    /// The state after the changes in the journal.
    pub state: ConsumerState,
    /// The sound part of the journal.
    pub journal: Journal,
    /// See [`Consumer::journal_damage`].
    pub journal_damage: Option<u64>,
    /// Upstream's files have none.
    pub has_checksum: bool,
}

/// Decodes `file`, the `o.dat` of the consumer in `dir`.
pub(super) fn decode_state(
    fs: &dyn Fs,
    dir: &Path,
    file: &[u8],
    key: Option<&AssetKey>,
) -> Result<Decoded, ConsumerError> {
    let path = || dir.join(layout::CONSUMER_STATE);
    let damaged = |source| ConsumerError::State { path: path(), source };
    let opened = key.map(|key| key.unseal(file)).transpose();
    let opened = opened.map_err(|source| FileError::Crypt { path: path(), source })?;
    let content = opened.as_deref().unwrap_or(file);
    let mut state = codec::decode_file(content).map_err(damaged)?;
    let Replayed { journal, has_rest } = journal::replay(fs, dir, file, key, &mut state)?;
    // Without a checksum, damage may only show as a state that contradicts itself.
    validate(&state).map_err(|_| damaged(DecodeError::Corrupt))?;
    let has_checksum = codec::matches_checksum(content).is_some();
    // A server that knows no journal leaves the last one behind.
    let is_damaged = has_rest && (has_checksum || journal.has_records());
    Ok(Decoded { state, journal_damage: is_damaged.then(|| journal.len()), journal, has_checksum })
}
