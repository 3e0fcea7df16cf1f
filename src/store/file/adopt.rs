//! Adopts a stream directory that has lost its configuration.
//!
//! A power loss may leave `meta.inf` empty while the messages survive. A client that creates a
//! stream of the same name gets those messages back.

use super::build::{Place, sealed};
use super::files::{self, FileError};
use super::hash::KeyedHash;
use super::layout;
use crate::model::FileStreamInfo;
use std::io::ErrorKind;

/// Writes `info` into a directory that has messages but a missing or empty `meta.inf`. Returns
/// false, and changes nothing, for any other directory.
///
/// # Errors
///
/// If the directory's key cannot be opened, or the system reports an error.
pub fn adopt(place: &mut Place<'_>, info: &FileStreamInfo) -> Result<bool, FileError> {
    let Place { fs, dir, keys, entropy } = place;
    let meta = dir.join(layout::META);
    let messages = dir.join(layout::MESSAGES);
    let is_there = |path| match fs.metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(e) => Err(FileError::io(path)(e)),
    };
    let has_messages = is_there(&messages)?.is_some_and(|found| found.is_dir);
    let is_lost = is_there(&meta)?.is_none_or(|found| found.len == 0);
    if !(has_messages && is_lost) {
        return Ok(false);
    }
    let name = &info.config.name;
    let key = files::asset_key(*fs, &dir.join(layout::META_KEY), name, *keys)?;
    let content = sealed(key.as_ref(), info.encode(), *entropy);
    // Write `meta.inf` last: until it exists, a retry after a crash repeats the adoption.
    let sum = (dir.join(layout::META_SUM), KeyedHash::named(name).hex(&content).into_bytes());
    for (path, content) in [sum, (meta, content)] {
        fs.replace(&path, &content, 0).map_err(FileError::io(&path))?;
    }
    Ok(true)
}
