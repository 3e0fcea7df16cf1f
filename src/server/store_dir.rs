//! Locates, creates and checks the JetStream store directory.

use crate::base::Env;
use crate::base::fs::reason;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// JetStream's subdirectory of the configured `store_dir`.
const JETSTREAM: &str = "jetstream";
/// A file that is written and removed to test for write access.
const PROBE: &str = "_test_";

/// Why the store directory is unusable.
#[derive(Debug, Error)]
pub enum StoreDirError {
    /// The directory does not exist and cannot be created.
    #[error("could not create storage directory - mkdir {}: {}", path.display(), reason(source))]
    Create {
        /// The folder.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The path is not a directory.
    #[error("storage directory is not a directory")]
    NoDirectory,
    /// The directory's content cannot be read or moved.
    #[error("{}", reason(.0))]
    Unusable(#[from] io::Error),
    /// The directory is not writable.
    #[error("storage directory is not writable")]
    ReadOnly,
}

/// Returns the JetStream directory for the configured `store_dir`, and whether it is a temporary
/// one that may not survive a reboot.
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

/// Creates the directory, or checks that the existing one is writable.
pub(super) fn prepare(env: &Env, dir: &Path) -> Result<(), StoreDirError> {
    let fs = env.fs();
    match fs.metadata(dir) {
        Ok(found) if found.is_dir => {
            let probe = dir.join(PROBE);
            let tried = fs.write(&probe, b"", 0o600).and_then(|()| fs.remove_file(&probe));
            tried.map_err(|_| StoreDirError::ReadOnly)
        }
        Err(e) if e.kind() == ErrorKind::NotFound => {
            let made = fs.create_dir_all(dir);
            made.map_err(|source| StoreDirError::Create { path: dir.to_owned(), source })?;
            // Make the new names durable. Folders further up may not be readable.
            dir.ancestors().skip(1).for_each(|parent| _ = fs.sync_dir(parent));
            Ok(())
        }
        _ => Err(StoreDirError::NoDirectory),
    }
}

/// Migrates the legacy layout, where account directories are siblings of `dir`, by moving them into
/// `dir` if it is empty. Returns the moves as `(from, to)`.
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
