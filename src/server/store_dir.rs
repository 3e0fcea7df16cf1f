//! The folder that JetStream keeps everything in: where it is, and whether it is fit for that.

use crate::base::Env;
use crate::base::fs::reason;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Below the configured folder.
const JETSTREAM: &str = "jetstream";
/// Written and removed, to see whether that is possible.
const PROBE: &str = "_test_";

/// Why a folder is not fit.
#[derive(Debug, Error)]
pub enum StoreDirError {
    /// It is not there, and cannot be made.
    #[error("could not create storage directory - mkdir {}: {}", path.display(), reason(source))]
    Create {
        /// The folder.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Something else has its name.
    #[error("storage directory is not a directory")]
    NoDirectory,
    /// The directory's content cannot be read or moved.
    #[error("{}", reason(.0))]
    Unusable(#[from] io::Error),
    /// Nothing can be written there.
    #[error("storage directory is not writable")]
    ReadOnly,
}

/// Where everything is kept if `configured` is; and whether that is gone when the system starts anew.
pub(super) fn locate(env: &Env, configured: &str) -> (PathBuf, bool) {
    match configured {
        "" => {
            let temporary = env.var("TMPDIR").filter(|dir| !dir.is_empty());
            let temporary = PathBuf::from(temporary.unwrap_or_else(|| "/tmp".to_owned()));
            (temporary.join("nats").join(JETSTREAM), true)
        }
        dir => (Path::new(dir).join(JETSTREAM), false),
    }
}

/// Makes the folder, or sees whether the one that is there can be written to.
pub(super) fn prepare(env: &Env, dir: &Path) -> Result<(), StoreDirError> {
    let fs = env.fs();
    match fs.metadata(dir) {
        Ok(found) if found.is_dir => {
            let probe = dir.join(PROBE);
            let tried = fs.write(&probe, b"", 0o600).and_then(|()| fs.remove_file(&probe));
            tried.map_err(|_| StoreDirError::ReadOnly)
        }
        Err(e) if e.kind() == ErrorKind::NotFound => fs
            .create_dir_all(dir)
            .map_err(|source| StoreDirError::Create { path: dir.to_owned(), source }),
        _ => Err(StoreDirError::NoDirectory),
    }
}

/// Moves accounts that are beside `dir`, where they were kept before there was a folder for JetStream,
/// into it; not if something is there. Returns what was moved, from where to where.
pub(super) fn relocate(
    env: &Env,
    dir: &Path,
    is_account: impl Fn(&str) -> bool,
) -> Result<Vec<(PathBuf, PathBuf)>, StoreDirError> {
    let fs = env.fs();
    let Some(parent) = dir.parent() else { return Ok(Vec::new()) };
    if !fs.read_dir(dir)?.is_empty() {
        return Ok(Vec::new());
    }
    let mut moved = Vec::new();
    for from in fs.read_dir(parent)? {
        let Some(name) = from.file_name().and_then(|name| name.to_str()) else { continue };
        if from != dir && is_account(name) {
            let to = dir.join(name);
            fs.rename(&from, &to)?;
            moved.push((from, to));
        }
    }
    Ok(moved)
}
