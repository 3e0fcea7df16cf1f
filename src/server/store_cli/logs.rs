//! The part of `store check` that reads Raft logs, in either layout.

use super::check::{PAUSE, QUIET_NS, file_status, has_changed};
use super::{DAMAGED, Keys, SOUND, UNREADABLE};
use crate::base::Env;
use crate::base::fs::copy_tree;
use crate::base::host::cache_id;
use crate::model::StorageType;
use crate::raft::log::{self, BLOCK_LEN, Finding, Log};
use crate::store::file::files::FileError;
use crate::store::file::layout::{self, GROUPS, SET_ASIDE, SHARED_LOG};
use crate::store::wal::{self, SEGMENT_LEN, Wal};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How often to read a log that seems damaged while a server changes it.
const LOOKS_MAX: usize = 8;

/// The result of checking the shared log, or the log of one group.
pub(super) struct CheckedLog {
    /// Its folder.
    pub dir: PathBuf,
    /// What is damaged.
    pub damage: Vec<String>,
    /// Why it cannot be read.
    pub error: Option<String>,
}

impl CheckedLog {
    fn new(dir: &Path, found: Result<Vec<String>, FileError>) -> Self {
        let (damage, error) = match found {
            Ok(damage) => (damage, None),
            Err(e) if file_status(&e) == DAMAGED => (vec![e.to_string()], None),
            Err(e) => (Vec::new(), Some(e.to_string())),
        };
        Self { dir: dir.to_owned(), damage, error }
    }

    /// The exit status for this log alone.
    pub fn status(&self) -> u8 {
        match (&self.error, self.damage.is_empty()) {
            (Some(_), _) => UNREADABLE,
            (None, false) => DAMAGED,
            (None, true) => SOUND,
        }
    }
}

/// Checks the logs in a system account's folder that a server would use.
pub(super) fn check(env: &Env, keys: &Keys, account: &Path) -> Vec<CheckedLog> {
    let (fs, groups) = (env.fs(), account.join(GROUPS));
    if !fs.metadata(&groups).is_ok_and(|found| found.is_dir) {
        let options = wal::Options {
            dir: account.join(SHARED_LOG),
            set_aside: account.join(SET_ASIDE),
            keys: keys.ring(SHARED_LOG).map(Arc::new),
            segment_len: SEGMENT_LEN,
            always_synced: false,
            boot: cache_id(env, account),
        };
        let look = || CheckedLog::new(&options.dir, Wal::check(env, &options));
        return vec![lasting(env, &options.dir, &look)];
    }
    let dirs = match fs.read_dir(&groups) {
        Ok(dirs) => dirs,
        Err(e) => return vec![CheckedLog::new(&groups, Err(FileError::io(&groups)(e)))],
    };
    let of_groups = dirs.iter().filter(|dir| !layout::is_hidden(dir));
    let checked = of_groups.map(|dir| lasting(env, dir, &|| look_at_group(env, keys, dir)));
    // A server may have removed a group meanwhile.
    let is_gone = |dir: &Path| fs.metadata(dir).is_err_and(|e| e.kind() == ErrorKind::NotFound);
    checked.filter(|log| !is_gone(&log.dir)).collect()
}

/// Looks at a log. While a server changes it, only the damage counts that every look finds.
fn lasting(env: &Env, dir: &Path, look: &dyn Fn() -> CheckedLog) -> CheckedLog {
    let quiet_since_ns = env.clock().wall_ns().saturating_sub(QUIET_NS);
    let mut checked = look();
    for _ in 1..LOOKS_MAX {
        if checked.damage.is_empty() || !has_changed(env.fs(), dir, quiet_since_ns).unwrap_or(false)
        {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "the command runs without a runtime")]
        env.pause(PAUSE);
        let again = look();
        checked.damage.retain(|damage| again.damage.contains(damage));
    }
    checked
}

/// Opens a copy in memory, since opening a log repairs it.
fn look_at_group(env: &Env, keys: &Keys, dir: &Path) -> CheckedLog {
    let copy = env.in_memory();
    if let Err(e) = copy_tree(env.fs(), dir, copy.fs(), dir) {
        return CheckedLog::new(dir, Err(FileError::io(dir)(e)));
    }
    let has = |name: &str| copy.fs().metadata(&dir.join(name)).is_ok();
    let is_in_files = has(layout::META) || has(layout::MESSAGES);
    let options = log::Options {
        storage: if is_in_files { StorageType::File } else { StorageType::Memory },
        keys: keys.ring(&dir.file_name().unwrap_or_default().to_string_lossy()).map(Arc::new),
        block_len_max: Some(BLOCK_LEN),
        always_synced: false,
        boot: cache_id(env, dir),
    };
    let (damage, error) = match Log::open(&copy, dir, &options, env.clock().wall_ns()) {
        Ok(opened) => {
            // That says nothing about the files: any log that is checked on another machine has it.
            let damage = opened.findings.iter().filter(|it| !matches!(it, Finding::Unsynced));
            (damage.map(ToString::to_string).collect(), None)
        }
        Err(e) if e.is_damage() => (vec![e.to_string()], None),
        Err(e) => (Vec::new(), Some(e.to_string())),
    };
    CheckedLog { dir: dir.to_owned(), damage, error }
}
