//! Locates, creates, locks and checks the JetStream store directory.

use crate::base::fs::{DirLock, Sharing, reason};
use crate::base::{Env, host};
use crate::logging::Logger;
use crate::store::file::layout::{self, STREAMS};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// JetStream's subdirectory of the configured `store_dir`.
const JETSTREAM: &str = "jetstream";
/// The default `store_dir`, in the folder for lasting state or for temporary files.
const NATS: &str = "nats";
/// A file that is written and removed to test for write access.
const PROBE: &str = "_test_";
/// How often, and at what interval, the lock is tried. A server that was just told to stop may
/// still hold it.
const LOCK_TRIES: (u32, Duration) = (20, Duration::from_millis(50));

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
    /// Another process has locked the directory.
    #[error(
        "storage directory {} is in use by another process; stop it, or configure another store_dir",
        .0.display()
    )]
    InUse(PathBuf),
    /// The directory is not writable.
    #[error("storage directory is not writable")]
    ReadOnly,
}

/// The JetStream directory for the configured `store_dir`.
///
/// Without one, a store stays where it is. A lasting one comes first, since anybody can create folders among the
/// temporary ones. An empty `nats` there may be a mounted volume.
pub(super) fn locate(env: &Env, configured: &str) -> PathBuf {
    if !configured.is_empty() {
        return Path::new(configured).join(JETSTREAM);
    }
    let exists = |path: &Path| env.fs().metadata(path).is_ok();
    let lasting = host::state_dir(env, NATS).map(|dir| dir.join(JETSTREAM));
    let is_chosen = |dir: &PathBuf| {
        exists(dir) || !exists(&host::temp_dir(env).join(NATS)) && host::may_create(env, dir)
    };
    lasting.filter(is_chosen).unwrap_or_else(|| temporary(env))
}

/// The default of upstream's server, which may not survive a reboot.
fn temporary(env: &Env) -> PathBuf {
    host::temp_dir(env).join(NATS).join(JETSTREAM)
}

/// Warns if the default `dir` is the temporary one, or hides a store there.
pub(super) fn warn_of_default(env: &Env, log: &Logger, dir: &Path) {
    let temporary = temporary(env);
    if dir == temporary {
        log.warn(format_args!(
            "Temporary storage directory used, data could be lost on system reboot"
        ));
    } else if env.fs().metadata(&temporary).is_ok() {
        log.warn(format_args!(
            "The store in {} is not used, since {} exists; set store_dir to choose one",
            temporary.display(),
            dir.display()
        ));
    }
}

/// Creates the directory if necessary, locks it, and checks that it is writable. Nothing in it may
/// be changed without the lock.
pub(super) async fn claim(env: &Env, log: &Logger, dir: &Path) -> Result<DirLock, StoreDirError> {
    create(env, dir)?;
    let lock = lock(env, log, dir).await?;
    let (fs, probe) = (env.fs(), dir.join(PROBE));
    match fs.write(&probe, b"", 0).and_then(|()| fs.remove_file(&probe)).map_err(|e| e.kind()) {
        // A full disk still serves reads, and deletions make room on it.
        Ok(()) | Err(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Ok(lock),
        Err(_) => Err(StoreDirError::ReadOnly),
    }
}

/// Syncs what is in the store, since all that follows builds on it. Upstream's server and a copy leave it unsynced.
///
/// A sync of each file takes long. So where the volume has no sync of its own, only a store that `is_foreign`
/// gets that. Blocks.
pub(super) fn sync_inherited(env: &Env, dir: PathBuf, is_foreign: bool) -> io::Result<()> {
    let fs = env.fs();
    if fs.read_dir(&dir)?.iter().all(|path| path.ends_with(crate::base::fs::SCRATCH)) {
        return Ok(());
    }
    match fs.sync_volumes(std::slice::from_ref(&dir)) {
        Err(e) if e.kind() == ErrorKind::Unsupported && is_foreign => fs.sync_tree(&dir),
        Err(e) if e.kind() == ErrorKind::Unsupported => Ok(()),
        synced => synced,
    }
}

fn create(env: &Env, dir: &Path) -> Result<(), StoreDirError> {
    let fs = env.fs();
    match fs.metadata(dir) {
        Ok(found) if found.is_dir => Ok(()),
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

async fn lock(env: &Env, log: &Logger, dir: &Path) -> Result<DirLock, StoreDirError> {
    let warn = |e: &io::Error, against: &str| {
        log.warn(format_args!(
            "Storage directory {} cannot be locked{against} ({}); make sure that no other server \
             uses it",
            dir.display(),
            reason(e)
        ));
    };
    for _ in 0..LOCK_TRIES.0 {
        match env.fs().lock_dir(dir, Sharing::Exclusive) {
            Ok(lock) => {
                lock.flaw().inspect(|e| warn(e, " against other machines"));
                return Ok(lock);
            }
            Err(e) if e.kind() == ErrorKind::WouldBlock => env.clock().sleep(LOCK_TRIES.1).await,
            Err(e) => {
                warn(&e, "");
                return Ok(DirLock::default());
            }
        }
    }
    Err(StoreDirError::InUse(dir.to_owned()))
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
    if !fs.read_dir(dir)?.iter().all(|path| layout::is_hidden(path)) {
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

/// Removes the account folders in `dir` that hold nothing, except those that `stays` names.
pub(super) fn remove_empty_accounts(env: &Env, dir: &Path, stays: impl Fn(&str) -> bool) {
    let fs = env.fs();
    for account in fs.read_dir(dir).unwrap_or_default() {
        if layout::is_hidden(&account) {
            continue;
        }
        if account.file_name().and_then(|name| name.to_str()).is_some_and(|name| !stays(name)) {
            // Both fail unless the folder is empty.
            let _ = fs.remove_dir(&account.join(STREAMS));
            let _ = fs.remove_dir(&account);
        }
    }
}
