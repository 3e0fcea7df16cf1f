//! Copies one group's log from its folder into the shared log, and back.

use super::{INFO, Layout, Note, SNAPSHOT, SharedLog};
use crate::base::fs::copy_tree;
use crate::model::{FileStreamInfo, StorageType};
use crate::raft::log::{BLOCK_LEN, Entries, Finding, Log, LogError, Opened, Options, snapshots};
use crate::store::file::files::{FileError, read_if_there};
use crate::store::file::layout;
use crate::store::wal::{Stored, Wal};
use std::path::Path;
use std::sync::Arc;

impl Layout<'_> {
    fn options(&self, name: &str, is_in_files: bool) -> Options {
        Options {
            storage: if is_in_files { StorageType::File } else { StorageType::Memory },
            keys: (self.keys)(name),
            block_len_max: Some(BLOCK_LEN),
            always_synced: false,
            boot: self.boot,
        }
    }

    /// Adds the log in `dir` to the shared one, and returns the damage that it had.
    pub(super) fn import_group(
        &self,
        wal: &Wal,
        name: &str,
        dir: &Path,
    ) -> Result<Vec<Finding>, LogError> {
        let files = self.env.fs().read_dir(dir).map_err(FileError::io(dir))?;
        let has = |name: &str| files.iter().any(|path| path.ends_with(name));
        let options = self.options(name, has(layout::META) || has(layout::MESSAGES));
        let Opened { mut log, saved, snapshot, findings } =
            Log::read(self.env, dir, &options, self.env.clock().wall_ns())?;
        // The folder may be read again after a crash, when repairs have hidden the damage.
        if saved.doubtful && !findings.is_empty() {
            // Doubt alone ends no history: an export keeps that of a power cut, too.
            if has(Note::History.file()) {
                let path = dir.join(Note::History.file());
                self.env.fs().replace(&path, b"", 0o600).map_err(FileError::io(&path))?;
            }
            log.mark()?;
        }
        let info = match &log.entries {
            Entries::File(it) => {
                Some(FileStreamInfo { created: it.created(), config: it.config().clone() })
            }
            Entries::Memory(_) => None,
        };
        let id = super::create(wal, name, info.as_ref(), &log.trust)?;
        if let Some(snapshot) = snapshot {
            wal.put(id, SNAPSHOT, &snapshots::encode(&snapshot, &log.hash))?;
        }
        for index in saved.terms.base().index + 1..=saved.terms.last().index {
            wal.append(id, index, log.load(index)?.bytes())?;
        }
        for note in Note::ALL {
            if let Some(content) = read_if_there(self.env.fs(), &dir.join(note.file()))? {
                wal.put(id, note as u8, &content)?;
            }
        }
        Ok(findings)
    }

    /// Writes a group's log to the new folder `to`, without a sync.
    pub(super) fn export_group(
        &self,
        wal: &Arc<Wal>,
        name: &str,
        to: &Path,
    ) -> Result<Vec<Finding>, LogError> {
        let id = wal.find(name).ok_or(LogError::NoPeers)?;
        let info = wal.value(id, INFO)?;
        let has_data = wal.extent(id).is_some() || wal.value(id, SNAPSHOT)? != Stored::Missing;
        let options = self.options(name, has_data || info != Stored::Missing);
        let info = info.sound().and_then(|info| FileStreamInfo::decode(&info).ok());
        let Opened { log: shared, snapshot, findings, .. } =
            SharedLog::read(wal, name, options.storage)?;
        // The folder is made in memory, which spares the disk its temporary files and syncs.
        let (env, dir, now_ns) =
            (self.env.in_memory(), Path::new("/").join(name), self.env.clock().wall_ns());
        let mut log =
            Log::restore(&env, &dir, info.unwrap_or_default(), &shared.trust, &options, now_ns)?;
        if let Some(snapshot) = snapshot {
            log.save_snapshot(&snapshot, true, now_ns)?;
        }
        for index in shared.base + 1..=shared.last {
            log.append(&shared.load(index)?, now_ns)?;
        }
        log.stop()?;
        copy_tree(env.fs(), &dir, self.env.fs(), to).map_err(FileError::io(to))?;
        for note in Note::ALL {
            if let Some(content) = wal.value(id, note as u8)?.sound() {
                self.env
                    .fs()
                    .write(&to.join(note.file()), &content, 0)
                    .map_err(FileError::io(to))?;
            }
        }
        Ok(findings)
    }
}
