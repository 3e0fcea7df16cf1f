//! Switches a store between a folder for each group and the shared log.
//!
//! | `_js_` is | the logs are in |
//! | --- | --- |
//! | a folder | it; `_wal_` is a leftover |
//! | a file, the *fence* | `_wal_` |
//! | missing | `_wal_`, if that exists: a switch was interrupted |
//!
//! Without `_js_`, upstream's server would delete all streams as orphans. With the fence it refuses
//! to start. Either form is complete and synced before one step exchanges the folder and the fence.
//!
//! A single server has `_wal_` only for the writes to its files ([`crate::store::redo`]), and nothing keeps
//! upstream's server from starting on those. The writes must not be repeated once it has, so they count only while
//! a file exists in the folder that upstream's server removes at each start.

use crate::base::Env;
use crate::base::fs::{SCRATCH as STORE_SCRATCH, copy_tree};
use crate::raft::log::LogError;
use crate::raft::log::snapshots::{self, gone};
use crate::store::file::crypt::KeyRing;
use crate::store::file::files::FileError;
use crate::store::file::layout::{GROUPS, IDENTITY, SET_ASIDE, SHARED_LOG};
use crate::store::file::manifest::is_manifest_name;
use crate::store::file::replace::is_there;
use crate::store::redo::{RedoLog, is_folder_name};
use crate::store::wal::{self, SEGMENT_LEN, Wal};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FENCE: &str = "\
The Raft logs of this server are in the folder _wal_, which only nats-server-rs can read.
To start another server on this store, first run `nats-server store export DIR` of nats-server-rs,
or start and stop that server. Do not remove this file: upstream's server would delete all streams.
";
/// In `_wal_`: holds what is about to become `_js_`, and afterwards what that was.
const SCRATCH: &str = "switch";
/// In the store's scratch folder: exists while no other server has started since a single server's log began.
const OWN: &str = "log_is_current";
/// What the small files and folders of a group take of a disk.
const FOLDER_BYTES: u64 = 48 << 10;

/// What a group's owner keeps with its log. The number is its slot in the shared log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// Which stream or consumer the log belongs to.
    Identity = 3,
    /// Which history the meta log continues. Damage to the log empties it.
    History = 4,
}

impl Note {
    pub(super) const ALL: [Self; 2] = [Self::Identity, Self::History];

    /// Its file in a group's folder.
    pub const fn file(self) -> &'static str {
        match self {
            Self::Identity => IDENTITY,
            Self::History => "history.idx",
        }
    }
}

/// The Raft logs of a store. All methods block, and fail on I/O errors and wrong keys.
pub struct Layout<'a> {
    /// The machine.
    pub env: &'a Env,
    /// The store's folder, which has those of the accounts.
    pub store: &'a Path,
    /// The system account's folder.
    pub dir: PathBuf,
    /// See [`wal::Options::boot`].
    pub boot: Option<[u8; 16]>,
    /// The keys for the files of a named owner.
    pub keys: &'a dyn Fn(&str) -> Option<Arc<KeyRing>>,
    /// Hears of damage.
    pub warn: &'a dyn Fn(fmt::Arguments<'_>),
}

impl Layout<'_> {
    /// Whether this is a folder; `None` if it does not exist.
    fn is_folder(&self, name: &str) -> Result<Option<bool>, FileError> {
        let path = self.dir.join(name);
        match self.env.fs().metadata(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            found => Ok(Some(found.map_err(FileError::io(&path))?.is_dir)),
        }
    }

    /// Opens the shared log, and moves the groups' folders into it. [`Layout::tidy_up`] removes them.
    pub fn open_shared(&self, always_synced: bool) -> Result<Arc<Wal>, LogError> {
        let (fs, has_folders) = (self.env.fs(), self.is_folder(GROUPS)?);
        if has_folders == Some(true) {
            self.drop_leftover()?;
        }
        let wal = self.open_wal(always_synced, (self.keys)(SHARED_LOG))?;
        if has_folders == Some(false) {
            return Ok(wal);
        }
        if has_folders.is_some() {
            self.import(&wal)?;
        }
        wal.sync()?;
        let staged = self.stage()?;
        fs.replace(&staged, FENCE.as_bytes(), 0).map_err(FileError::io(&staged))?;
        self.switch_to(&staged)?;
        Ok(wal)
    }

    /// Opens the log of a single server. Call [`Layout::restore_folders`] first.
    pub fn open_alone(&self, always_synced: bool) -> Result<Arc<Wal>, LogError> {
        // Its records have the bytes of files, which are encrypted already.
        let (fs, wal) = (self.env.fs(), self.open_wal(always_synced, None)?);
        let scratch = self.store.join(STORE_SCRATCH);
        fs.create_dir_all(&scratch)
            .and_then(|()| fs.write(&scratch.join(OWN), b"", 0))
            .and_then(|()| fs.sync_together(&[], &[scratch.clone(), self.store.to_owned()]))
            .map_err(FileError::io(&scratch))?;
        Ok(wal)
    }

    /// Ends the log of a single server, whose streams have all stopped, and so leaves upstream's layout.
    pub fn close_alone(&self, wal: &Arc<Wal>) -> Result<(), LogError> {
        self.replay(wal)?;
        wal.close()?;
        self.remove_shared()?;
        // It stays if it has anything else.
        _ = self.env.fs().remove_dir(&self.dir);
        Ok(())
    }

    /// Ends the log that a killed single server has left, if there is one.
    pub fn end_log_without_groups(&self) -> Result<(), LogError> {
        if self.is_folder(GROUPS)?.is_some() || self.is_folder(SHARED_LOG)?.is_none() {
            return Ok(());
        }
        // Nothing is acknowledged meanwhile, so a power cut casts no doubt.
        let wal = self.open_wal(true, (self.keys)(SHARED_LOG))?;
        if wal.names().is_empty() { self.close_alone(&wal) } else { Ok(wal.close()?) }
    }

    /// Makes sure that each group has its folder, and that the files of streams and consumers lack no write. Returns how many it took from a shared log, if
    /// there was one.
    pub fn restore_folders(&self) -> Result<Option<usize>, LogError> {
        let had_log = self.is_folder(SHARED_LOG)?.is_some();
        self.end_log_without_groups()?;
        match (self.is_folder(GROUPS)?, self.is_folder(SHARED_LOG)?) {
            (Some(true) | None, None) => Ok(had_log.then_some(0)),
            (Some(true), Some(_)) => self.drop_leftover().map(|()| None),
            // Upstream's server would take an export without groups for the deletion of all streams.
            (Some(false), _) if !Wal::exists(self.env, &self.dir.join(SHARED_LOG))? => {
                Err(LogError::NoSharedLog(self.dir.join(SHARED_LOG)))
            }
            _ => self.export(&self.open_wal(true, (self.keys)(SHARED_LOG))?).map(Some),
        }
    }

    /// Whether the writes to files in the shared log count.
    fn has_current_writes(&self) -> Result<bool, FileError> {
        let own = self.store.join(STORE_SCRATCH).join(OWN);
        Ok(self.is_folder(GROUPS)? == Some(false)
            || is_there(self.env.fs(), &own).map_err(FileError::io(&own))?)
    }

    /// Repeats the writes to files that the shared log has.
    fn replay(&self, wal: &Arc<Wal>) -> Result<(), FileError> {
        for dir in RedoLog::new(self.env, wal, self.store).replay(self.store)? {
            (self.warn)(format_args!(
                "The last writes to {} are damaged in the shared log, or were for another stream. Its messages may be delivered again, \
                 and after a power cut the last ones may be lost",
                dir.display()
            ));
        }
        Ok(())
    }

    /// Drops writes to files that do not count, and keeps a copy: the store may only have lost its scratch folder.
    fn set_writes_aside(&self, wal: &Arc<Wal>) -> Result<(), FileError> {
        let forget = || RedoLog::new(self.env, wal, self.store).forget(self.store);
        if !wal.names().iter().any(|name| is_folder_name(name) && !is_manifest_name(name)) {
            return forget();
        }
        let (fs, kept) = (self.env.fs(), self.place_aside(SHARED_LOG)?);
        copy_tree(fs, &self.dir.join(SHARED_LOG), fs, &kept)
            .and_then(|()| fs.sync_tree(&kept))
            .map_err(FileError::io(&kept))?;
        (self.warn)(format_args!(
            "The last writes of a server that has crashed are not repeated, and are kept in {}. That is right if \
             upstream's server has run since. If this store is a copy, copy it again, with {STORE_SCRATCH}",
            kept.display()
        ));
        forget()
    }

    /// Removes a shared log beside the groups' folders, after the writes to files that it may have.
    fn drop_leftover(&self) -> Result<(), LogError> {
        if self.has_current_writes()? {
            self.open_wal(true, (self.keys)(SHARED_LOG))?.close()?;
        }
        Ok(self.remove_shared()?)
    }

    /// Closes the shared log, and replaces it by a folder for each group. Returns their number.
    pub fn export(&self, wal: &Arc<Wal>) -> Result<usize, LogError> {
        self.replay(wal)?;
        wal.close()?;
        let (fs, names) = (self.env.fs(), wal.names());
        // The next start copies the folders back.
        if !self.env.space().has_room_for(2 * wal.live_bytes() + names.len() as u64 * FOLDER_BYTES)
        {
            return Err(FileError::io(&self.dir)(ErrorKind::StorageFull.into()).into());
        }
        let staged = self.stage()?;
        let write = || {
            fs.create_dir_all(&staged).map_err(FileError::io(&staged))?;
            names.iter().try_for_each(|name| self.export_or_warn(wal, name, &staged.join(name)))?;
            Ok(fs.sync_tree(&staged).map_err(FileError::io(&staged))?)
        };
        // The unfinished folders may be what fills the disk.
        write().inspect_err(|_: &LogError| _ = self.tidy_up())?;
        self.switch_to(&staged)?;
        self.remove_shared()?;
        Ok(names.len())
    }

    /// Moves a group's log out of the shared one into a folder of `set_aside`, which it returns.
    pub fn set_aside(&self, wal: &Arc<Wal>, name: &str) -> Result<PathBuf, LogError> {
        let kept = self.write_aside(name, |to| self.export_or_warn(wal, name, to))?;
        wal.delete(name)?;
        Ok(kept)
    }

    /// Removes what a switch has left. It must not run during another one.
    pub fn tidy_up(&self) -> Result<(), FileError> {
        let scratch = self.dir.join(SHARED_LOG).join(SCRATCH);
        gone(self.env.fs().remove_dir_all(&scratch)).map_err(FileError::io(&scratch))
    }

    /// Opens the shared log, and repeats its writes to files.
    fn open_wal(
        &self,
        always_synced: bool,
        keys: Option<Arc<KeyRing>>,
    ) -> Result<Arc<Wal>, LogError> {
        let (fs, dir) = (self.env.fs(), self.dir.join(SHARED_LOG));
        if self.has_current_writes()? && !Wal::exists(self.env, &dir)? {
            (self.warn)(format_args!(
                "The shared log in {} is missing. Replicas are fetched from the other servers. After a power cut, \
                 streams and consumers with one replica may lack their last changes",
                dir.display()
            ));
        }
        // This also makes a switch durable that the last process did not sync.
        let parents: Vec<_> = self.dir.ancestors().take(2).map(Path::to_owned).collect();
        fs.create_dir_all(&dir)
            .and_then(|()| fs.sync_together(&[], &parents))
            .map_err(FileError::io(&dir))?;
        let options = wal::Options {
            dir,
            set_aside: self.dir.join(SET_ASIDE),
            keys,
            segment_len: if self.env.buggify("short segments") { 16 << 10 } else { SEGMENT_LEN },
            always_synced,
            boot: self.boot,
        };
        let (wal, damaged) = Wal::open(self.env, options)?;
        for kept in damaged {
            (self.warn)(format_args!(
                "RAFT A damaged part of the shared log is kept in {}",
                kept.display()
            ));
        }
        let wal = Arc::new(wal);
        match self.has_current_writes()? {
            true => self.replay(&wal)?,
            false => self.set_writes_aside(&wal)?,
        }
        Ok(wal)
    }

    /// Removes a shared log that the folders have replaced.
    fn remove_shared(&self) -> Result<(), FileError> {
        let (fs, dir) = (self.env.fs(), self.dir.join(SHARED_LOG));
        if self.is_folder(SHARED_LOG)?.is_none() {
            return Ok(());
        }
        // Of a log that is removed in part, trimmed records may be left.
        let scratch = self.store.join(STORE_SCRATCH);
        let is_void = fs.remove_file(&scratch.join(OWN)).and_then(|()| fs.sync_dir(&scratch));
        gone(is_void).map_err(FileError::io(&scratch))?;
        // The last process may have ended before it synced the switch.
        fs.sync_dir(&self.dir).and_then(|()| fs.remove_dir_all(&dir)).map_err(FileError::io(&dir))
    }

    /// Copies all folders into the log, and those with data that it cannot take to `set_aside`, too.
    fn import(&self, wal: &Wal) -> Result<(), LogError> {
        let (fs, folders) = (self.env.fs(), self.dir.join(GROUPS));
        for dir in fs.read_dir(&folders).map_err(FileError::io(&folders))? {
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            // A folder that begins with a dot was being removed.
            if !name.starts_with('.') && !self.import_or_warn(wal, &name, &dir)? {
                let kept = self.write_aside(&name, |to| {
                    Ok(copy_tree(fs, &dir, fs, to).map_err(FileError::io(to))?)
                })?;
                (self.warn)(format_args!(
                    "RAFT [{name}] The damaged log is kept in {}",
                    kept.display()
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the log has all that the folder has.
    fn import_or_warn(&self, wal: &Wal, name: &str, dir: &Path) -> Result<bool, LogError> {
        let fs = self.env.fs();
        if !fs.metadata(dir).map_err(FileError::io(dir))?.is_dir {
            return Ok(false);
        }
        match self.import_group(wal, name, dir) {
            Ok(findings) => {
                findings.iter().for_each(|it| (self.warn)(format_args!("RAFT [{name}] {it}")))
            }
            Err(error) if error.is_damage() => {
                (self.warn)(format_args!("RAFT [{name}] {error}"));
                // The empty log shows that the member is not a new one.
                return Ok(wal.create(name, &[]).map(|_| false)?);
            }
            Err(error) => return Err(error),
        }
        let files =
            [dir, &dir.join(snapshots::DIR)].map(|dir| fs.read_dir(dir).unwrap_or_default());
        let mut names = files.iter().flatten().filter_map(|path| path.file_name()?.to_str());
        Ok(!names.any(|name| name.contains(".damaged")))
    }

    /// Has a group's folder written to `set_aside`, and syncs it.
    fn write_aside(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> Result<(), LogError>,
    ) -> Result<PathBuf, LogError> {
        let (fs, kept) = (self.env.fs(), self.place_aside(name)?);
        write(&kept)?;
        let sync_names = |()| kept.ancestors().skip(1).take(2).try_for_each(|dir| fs.sync_dir(dir));
        fs.sync_tree(&kept).and_then(sync_names).map_err(FileError::io(&kept))?;
        Ok(kept)
    }

    fn export_or_warn(&self, wal: &Arc<Wal>, name: &str, to: &Path) -> Result<(), LogError> {
        match self.export_group(wal, name, to) {
            Ok(findings) => {
                findings.iter().for_each(|it| (self.warn)(format_args!("RAFT [{name}] {it}")))
            }
            Err(error @ LogError::NoPeers) => {
                (self.warn)(format_args!("RAFT [{name}] {error}"));
                // The empty folder shows that the member is not a new one.
                self.env.fs().create_dir_all(to).map_err(FileError::io(to))?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// A free path for a group's folder in `set_aside`.
    pub fn place_aside(&self, name: &str) -> Result<PathBuf, FileError> {
        let place = self.dir.join(SET_ASIDE);
        self.env.fs().create_dir_all(&place).map_err(FileError::io(&place))?;
        Ok(place.join(format!("{name}.{}", self.env.clock().wall_ns())))
    }

    /// A free path for the next `_js_`.
    fn stage(&self) -> Result<PathBuf, FileError> {
        self.tidy_up()?;
        let scratch = self.dir.join(SHARED_LOG).join(SCRATCH);
        self.env.fs().create_dir_all(&scratch).map_err(FileError::io(&scratch))?;
        Ok(scratch.join("next"))
    }

    /// Makes `staged` the new `_js_` durably, and leaves the old one in its folder.
    fn switch_to(&self, staged: &Path) -> Result<(), FileError> {
        let (fs, path) = (self.env.fs(), self.dir.join(GROUPS));
        let switched = match fs.exchange(staged, &path) {
            Err(e) if matches!(e.kind(), ErrorKind::Unsupported | ErrorKind::NotFound) => {
                gone(fs.rename(&path, &staged.with_file_name("previous")))
                    .and_then(|()| fs.rename(staged, &path))
            }
            exchanged => exchanged,
        };
        switched.and_then(|()| fs.sync_dir(&self.dir)).map_err(FileError::io(&path))
    }
}
