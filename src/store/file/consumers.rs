//! Reads the consumers of a stream from its directory without changing it. Reports a damaged
//! consumer with everything that is readable of it.

use super::crypt::{AssetKey, KeyRing};
use super::files::{self, FileError};
use super::{journal, layout};
use crate::base::fs::Fs;
use crate::model::{ConsumerState, FileConsumerInfo};
use crate::store::consumer::codec::{self, DecodeError};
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
        source: serde_json::Error,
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
    let state = state(fs, dir, key.as_ref());
    Consumer { name: name.to_owned(), info, state, sum_matches }
}

/// Reads a consumer's state. `key` is `None` if it is unknown, and `Some(None)` if the consumer is
/// not encrypted.
fn state(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&Option<AssetKey>>,
) -> Result<ConsumerState, ConsumerError> {
    let path = dir.join(layout::CONSUMER_STATE);
    let Some(file) = files::read_if_there(fs, &path)? else {
        return Ok(ConsumerState::default());
    };
    match decode_state(fs, dir, &file, key.and_then(Option::as_ref)) {
        Err(ConsumerError::State { .. }) if key.is_none() && !file.is_empty() => {
            Err(ConsumerError::Sealed(path))
        }
        decoded => decoded.map(|(state, _)| state),
    }
}

/// The state in `file`, the `o.dat` of the consumer in `dir`, after the changes in its journal. Also
/// returns whether there were any.
pub(super) fn decode_state(
    fs: &dyn Fs,
    dir: &Path,
    file: &[u8],
    key: Option<&AssetKey>,
) -> Result<(ConsumerState, bool), ConsumerError> {
    let path = || dir.join(layout::CONSUMER_STATE);
    let opened = key.map(|key| key.unseal(file)).transpose();
    let opened = opened.map_err(|source| FileError::Crypt { path: path(), source })?;
    let mut state = codec::decode_file(opened.as_deref().unwrap_or(file))
        .map_err(|source| ConsumerError::State { path: path(), source })?;
    let has_journal = journal::replay(fs, dir, file, key, &mut state)?;
    Ok((state, has_journal))
}
