//! The directory of a running consumer, `obs/<consumer>/`, with its configuration and state.
//!
//! The store has no background writer. Its owner passes it changes, which go to the shared log as a
//! journal, and are durable after that log's next sync. So are the files of a new consumer. Without a
//! log, each change is written whole, and synced at once.
//!
//! Upstream reads only the state file. So the journal is *folded* into that when the consumer stops,
//! and in rounds in between (`consumer_syncs`). An older state file only causes redeliveries. Before an ack is
//! confirmed, the owner can have the file overwritten without a sync, while the log has a copy to restore it from.
//!
//! A large state is too costly for that. Its journal is written to a file instead, and its configuration gets a
//! *fence*: a field for which upstream's server keeps the stream offline. A stop or an export removes both.
//!
//! To delete a consumer, the store renames its folder out of `obs/` in one step. No part of it can
//! then be found under its old name.
//!
//! A damaged, truncated or empty state file is an error; it does not reset the consumer. To reset
//! it, call [`set_state_aside`].
//!
//! Go: server/filestore.go consumerFileStore.

use super::consumers::{ConsumerError, decode_state};
use super::convert::{ConvertError, Converter};
use super::crypt::{AssetKey, KeyRing};
use super::files::{self, FileError};
use super::hash::KeyedHash;
use super::journal::{self, Journal};
use super::layout;
use super::manifest::Manifest;
use super::replace;
use super::spelling;
use crate::base::fs::{Fs, OpenMode};
use crate::model::{ConsumerConfig, ConsumerState, FileConsumerInfo, Time};
use crate::store::consumer::changes::Changes;
use crate::store::consumer::codec;
use crate::store::consumer::core::{ConsumerCore, validate};
use crate::store::redo::{Redo, RedoLog, Write};
use crate::store::stream::StoreError;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Name of a damaged state that was set aside.
const DAMAGED_STATE: &str = "damaged.o.dat";
/// Prefix of a consumer's folder while it is being deleted; it is in the stream's folder then.
const DELETED: &str = ".deleted.";
/// A state with up to this many entries is cheap to write whole.
const SMALL: u64 = 1024;
/// The files that may have been written without a sync.
const FILES: [&str; 6] = [
    layout::META,
    layout::META_SUM,
    layout::META_KEY,
    layout::CONSUMER_STATE,
    layout::CONSUMER_JOURNAL,
    layout::IDENTITY,
];
/// The most syncs of [`sync_folder`].
pub(super) const FOLDER_SYNCS: usize = FILES.len() + 3;

/// Source of cryptographically secure random bytes.
pub type Entropy = Box<dyn FnMut(&mut [u8]) + Send>;

/// Where a consumer is stored.
pub struct Place<'a> {
    /// The file system.
    pub fs: Arc<dyn Fs>,
    /// The folder of its stream; its name is the stream's.
    pub stream_dir: &'a Path,
    /// The store's keys; `None` if it is not encrypted.
    pub keys: Option<&'a KeyRing>,
    /// Source of cryptographically secure random bytes, used as long as the consumer is open.
    pub entropy: Entropy,
    /// The shared log. Without it, data is on disk before a call returns.
    pub log: Option<&'a Arc<RedoLog>>,
}

/// Why a consumer cannot be opened. Nothing was removed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The name cannot be the name of a folder.
    #[error("consumer name {0:?} is not valid")]
    Name(String),
    /// The consumer's files are unreadable or damaged.
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    /// The consumer's files could not be converted to the configured key.
    #[error(transparent)]
    Convert(#[from] ConvertError),
}

impl OpenError {
    /// Whether the content of the consumer's file of this name is damaged.
    pub fn is_damage_in(&self, file: &str) -> bool {
        match self {
            Self::Consumer(
                ConsumerError::Meta { path, .. }
                | ConsumerError::State { path, .. }
                | ConsumerError::File(FileError::Crypt { path, .. }),
            )
            | Self::Convert(
                ConvertError::NotPlain(path) | ConvertError::File(FileError::Crypt { path, .. }),
            ) => path.ends_with(file),
            _ => false,
        }
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    let error = FileError::io(path);
    |source| ConsumerError::File(error(source)).into()
}

/// Syncs the files in a consumer's folder, that folder, `obs`, and the stream's, in which `obs` may be
/// new. The store may meanwhile go on, and remove any of them.
pub(super) fn sync_folder(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    let mode = OpenMode { write: true, ..OpenMode::default() };
    let files = FILES.iter().map(|name| fs.open(&dir.join(name), mode)?.sync_data());
    let folders = dir.ancestors().take(3).map(|folder| fs.sync_dir(folder));
    let mut errors = files.chain(folders).filter_map(Result::err);
    errors.find(|e| e.kind() != ErrorKind::NotFound).map_or(Ok(()), Err)
}

/// Stores a consumer's state in its directory. If writing fails, the state stays dirty, and the
/// next flush tries again. It must not be used after its stream was closed.
pub struct FileConsumerStore {
    fs: Arc<dyn Fs>,
    entropy: Entropy,
    dir: PathBuf,
    /// `<stream>/<consumer>`, which keys the hash in `meta.sum`.
    hashed: Box<str>,
    key: Option<AssetKey>,
    /// `name`, `created` and the configuration (held by the owner) make up `meta.inf`.
    name: String,
    created: Time,
    /// `None` after the store was stopped.
    core: Option<ConsumerCore>,
    redo: Option<Redo>,
    /// See [`FileConsumerStore::list_in`].
    manifest: Option<Arc<Manifest>>,
    /// Whether the state differs from what the files and the log have together.
    dirty: bool,
    /// Whether they have a state at all.
    has_file: bool,
    /// Where changes are appended; `None` if the whole state must be written first.
    journal: Option<Box<Journal>>,
    /// Whether the state file alone has an older state than that.
    is_behind: bool,
    sum_was_wrong: bool,
    /// Whether `meta.inf` has the fence. The journal's file then exists, if only for an export to find.
    is_fenced: bool,
    /// Counts the files that were written without a sync; 0 once they are all synced.
    unsynced: u32,
    /// The position from which on the log has the state file that the journal continues; 0 if only the disk has that.
    state_logged_at: u64,
    /// Whether it waits for a round of `consumer_syncs`.
    pub(super) is_listed: bool,
}

impl std::fmt::Debug for FileConsumerStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileConsumerStore").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl FileConsumerStore {
    /// Opens the consumer `info.name`, or creates it. An existing `meta.inf` stays, whatever `info`
    /// says. Files under another key are converted to the configured one.
    ///
    /// # Errors
    ///
    /// If the name is invalid, files are damaged or sealed with an unknown key, or the system
    /// reports an error. A consumer that could not be created is removed.
    pub fn open(place: Place<'_>, info: &FileConsumerInfo) -> Result<Self, OpenError> {
        if !layout::is_asset_name(&info.name)
            || spelling::check(&*place.fs, "consumer", &info.name).is_err()
        {
            return Err(OpenError::Name(info.name.clone()));
        }
        let stream = place.stream_dir.file_name().map(|name| name.to_string_lossy().into_owned());
        let stream = stream.unwrap_or_default();
        let dir = layout::consumer(place.stream_dir, &info.name);
        let mut store = Self {
            fs: place.fs,
            entropy: place.entropy,
            hashed: format!("{stream}/{}", info.name).into(),
            redo: place.log.map(|log| log.folder(&dir)),
            dir,
            manifest: None,
            key: None,
            name: info.name.clone(),
            created: info.created,
            core: Some(ConsumerCore::new(&info.config)),
            dirty: false,
            has_file: false,
            journal: None,
            is_behind: false,
            sum_was_wrong: false,
            is_fenced: false,
            unsynced: 0,
            state_logged_at: 0,
            is_listed: false,
        };
        let is_new = !replace::is_there(&*store.fs, &store.dir).map_err(io_error(&store.dir))?;
        let opened = match is_new {
            true => (store.make_folder(place.log).map_err(io_error(&store.dir)))
                .and_then(|()| store.create(&stream, info, place.keys)),
            false => store.load(&stream, info, place.keys),
        };
        if opened.is_err() && is_new {
            // Best-effort cleanup; report the original error.
            let _ = (store.fs.remove_dir_all(&store.dir), store.trim());
        }
        opened.map(|()| store)
    }

    /// Has its stream's manifest list it, from when its folder is durable until it is deleted.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub(crate) fn list_in(&mut self, manifest: &Arc<Manifest>) -> io::Result<()> {
        self.manifest = Some(manifest.clone());
        if self.unsynced == 0 { manifest.list_consumer(&self.name) } else { Ok(()) }
    }

    /// Its folder.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Its records in the shared log.
    pub(crate) fn redo(&self) -> Option<&Redo> {
        self.redo.as_ref()
    }

    /// Whether a round of syncs has work here: something is unsynced, or the state file is behind.
    pub(super) fn has_work(&self) -> bool {
        self.unsynced > 0 || self.is_behind || self.dirty
    }

    /// If [`sync_folder`] is due, a number to pass to [`Self::folder_synced`] afterwards.
    pub(super) fn unsynced(&self) -> Option<u32> {
        (self.unsynced > 0).then_some(self.unsynced)
    }

    /// Takes the outcome of a [`sync_folder`].
    pub(super) fn folder_synced(
        &mut self,
        unsynced: u32,
        outcome: io::Result<()>,
    ) -> io::Result<()> {
        if outcome.is_err() {
            // The system may have dropped the data, and only a replay writes it again.
            self.redo.iter().for_each(Redo::keep);
        }
        self.unsynced = if self.unsynced == unsynced { 0 } else { self.unsynced };
        outcome?;
        self.manifest.iter().try_for_each(|manifest| manifest.list_consumer(&self.name))?;
        if self.has_work() { Ok(()) } else { self.trim() }
    }

    fn trim(&mut self) -> io::Result<()> {
        self.state_logged_at = 0;
        self.redo.iter().try_for_each(|redo| redo.trim(redo.begin_checkpoint()))
    }

    /// The length of the journal, if a fold is due and costs little more than the journal has.
    pub(super) fn foldable(&self) -> Option<u64> {
        let (state, len) =
            (self.core.as_ref()?.state(), self.journal.as_ref().map_or(0, |it| it.len()));
        let entries = (state.pending.len() + state.redelivered.len()) as u64;
        (self.is_behind && (len == 0 || entries <= SMALL + len / 8)).then_some(len)
    }

    /// Whether the state has changed since it was last written.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Whether `meta.sum` was missing or wrong when the consumer was opened; it was rewritten.
    /// Causes are a crash between writing the two files, and damage to an unencrypted `meta.inf`.
    pub fn sum_was_wrong(&self) -> bool {
        self.sum_was_wrong
    }

    /// Writes the whole state, unless the state file has it, and syncs all.
    ///
    /// # Errors
    ///
    /// The system's error, or [`StoreError::Closed`].
    pub fn flush(&mut self) -> Result<(), StoreError> {
        let folded = self.fold().and_then(|()| self.set_fence(false));
        // On a disk without room for the state file, the log still has the state.
        folded.and(Ok(self.redo.iter().try_for_each(Redo::sync)?))
    }

    /// Gives the files all that the log has of them, syncs them, and trims the log.
    pub(super) fn fold(&mut self) -> Result<(), StoreError> {
        self.core()?;
        if let Some(unsynced) = self.unsynced() {
            self.folder_synced(unsynced, sync_folder(&*self.fs, &self.dir))?;
        }
        if !self.dirty && !self.is_behind {
            return Ok(());
        }
        let content = self.encoded()?;
        let path = self.dir.join(layout::CONSUMER_STATE);
        // If there is no room for the file, the journal goes on.
        replace::whole(&*self.fs, &path, &content, false)?;
        (self.journal, self.dirty, self.has_file) = (None, true, true);
        self.fs.sync_dir(&self.dir)?;
        // The journal would apply again if the consumer has returned to its last state file.
        self.clear_journal()?;
        self.trim()?;
        (self.dirty, self.is_behind) = (false, false);
        let journal = Journal::after(&content);
        self.journal = Some(Box::new(if self.is_fenced { journal.with_file() } else { journal }));
        Ok(())
    }

    fn clear_journal(&self) -> io::Result<()> {
        match self.is_fenced {
            true => self.fs.replace(&self.dir.join(layout::CONSUMER_JOURNAL), b"", 0),
            false => journal::remove(&*self.fs, &self.dir),
        }
    }

    /// Durably adds or removes the fence. The state file is current afterwards.
    fn set_fence(&mut self, is_wanted: bool) -> Result<(), StoreError> {
        if self.is_fenced == is_wanted {
            return Ok(());
        }
        let sealed = self.fs.read(&self.dir.join(layout::META))?;
        let content = match &self.key {
            Some(key) => key.unseal(&sealed).map_err(io::Error::other)?,
            None => sealed,
        };
        let info = FileConsumerInfo::decode(&content).map_err(io::Error::other)?;
        self.is_fenced = is_wanted;
        let begun = if is_wanted { self.clear_after_fold() } else { Ok(()) };
        let written = begun.and_then(|()| self.update_config(&info.config));
        written.inspect_err(|_| self.is_fenced = !is_wanted)?;
        if is_wanted { self.fold() } else { self.clear_after_fold() }
    }

    /// Folds even if the state file is current, so that the journal's file goes with the fence.
    fn clear_after_fold(&mut self) -> Result<(), StoreError> {
        self.is_behind = true;
        self.fold()
    }

    /// Takes a whole state, and writes how it differs.
    ///
    /// # Errors
    ///
    /// The system's error, or [`StoreError::Closed`]; or if the state contradicts itself.
    pub fn save(&mut self, state: &ConsumerState) -> Result<(), StoreError> {
        validate(state)?;
        self.dirty |= !self.has_file;
        // The journal has no place for this.
        self.dirty |= self.core.as_mut().is_some_and(|core| core.set_selected(state.selected_seq));
        self.append(&Changes::between(self.core()?.state(), state))
    }

    /// Applies changes and writes them. With a log, the cost is that of the changes alone, and only the
    /// first state of a consumer touches a file.
    ///
    /// # Errors
    ///
    /// The system's error, or [`StoreError::Closed`]; or if the new state contradicts itself, and
    /// must be replaced.
    pub fn append(&mut self, changes: &Changes) -> Result<(), StoreError> {
        self.apply(changes)?;
        if !self.dirty {
            return Ok(());
        }
        let Some(redo) = self.redo.clone() else { return self.fold() };
        // After a failure the journal stays away, since its end is unknown.
        let journal = match self.journal.take() {
            Some(mut journal) => {
                journal.append(&redo, &self.seal(changes.encode()))?;
                self.is_behind = true;
                journal
            }
            None => {
                let (file, bytes) = (layout::CONSUMER_STATE, &self.encoded()?);
                if self.has_file {
                    // The last journal would apply again to an equal state.
                    redo.record(Write::Replace { file, bytes })?;
                    redo.record(Write::Replace { file: layout::CONSUMER_JOURNAL, bytes: b"" })?;
                    self.is_behind = true;
                } else {
                    self.write_file(file, bytes)?;
                }
                self.state_logged_at = redo.position();
                Box::new(Journal::after(bytes))
            }
        };
        (self.journal, self.dirty, self.has_file) = (Some(journal), false, true);
        Ok(())
    }

    /// Prepares [`Self::write_state`] for the next changes. Returns false if the file is always current.
    pub(crate) fn plan_write(&mut self) -> bool {
        // The next write then gives the log the whole state.
        self.dirty |= self.redo.is_some() && !self.needs_fence() && self.state_logged_at == 0;
        self.redo.is_some()
    }

    fn needs_fence(&self) -> bool {
        let entries =
            |state: &ConsumerState| state.pending.len().max(state.redelivered.len()) as u64;
        self.is_fenced || self.core.as_ref().is_some_and(|it| entries(it.state()) > SMALL)
    }

    /// Gives the files the present state, without a sync, so that upstream's server has it after a kill or
    /// refuses. Returns false, and does nothing, while the log's copy of the state file is not among its durable
    /// records up to `synced`.
    ///
    /// # Errors
    ///
    /// The system's error. The log still has the state.
    pub(crate) fn write_state(&mut self, synced: u64) -> Result<bool, StoreError> {
        if self.is_behind && self.core.is_some() && self.needs_fence() {
            match self.journal.as_mut().filter(|journal| journal.has_file()) {
                Some(journal) => journal.write(&*self.fs, &self.dir)?,
                None => self.set_fence(true).and_then(|()| self.fold())?,
            }
            return Ok(true);
        }
        if self.state_logged_at > synced {
            return Ok(false);
        }
        if self.state_logged_at > 0 && self.is_behind && self.core.is_some() {
            let (content, mode) = (self.encoded()?, OpenMode { write: true, ..Default::default() });
            let file = self.fs.open(&self.dir.join(layout::CONSUMER_STATE), mode)?;
            file.write_at(&content, 0)?;
            if file.len()? > content.len() as u64 {
                file.set_len(content.len() as u64)?;
            }
        }
        Ok(true)
    }

    /// Writes a file that does not exist yet, or whose loss does no harm. It is durable once the log is
    /// synced, or at once without a log.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub(crate) fn write_file(&mut self, file: &str, bytes: &[u8]) -> io::Result<()> {
        debug_assert!(FILES.contains(&file), "a checkpoint syncs the file");
        self.redo
            .iter()
            .try_for_each(|redo| redo.record(Write::Replace { file, bytes }).map(drop))?;
        self.put(file, bytes)
    }

    /// Writes a file of which the log, if there is one, has a record.
    fn put(&mut self, file: &str, bytes: &[u8]) -> io::Result<()> {
        self.unsynced += u32::from(self.redo.is_some());
        replace::file(&*self.fs, &self.dir.join(file), bytes, self.redo.is_none())
    }

    fn apply(&mut self, changes: &Changes) -> Result<(), StoreError> {
        let core = self.core.as_mut().ok_or(StoreError::Closed)?;
        let &ConsumerState { delivered, ack_floor, .. } = core.state();
        let goes_back = changes.delivered.stream_seq < delivered.stream_seq
            || changes.ack_floor.stream_seq < ack_floor.stream_seq;
        if self.dirty || goes_back {
            self.journal = None;
        }
        self.dirty |= !changes.messages.is_empty()
            || (changes.delivered, changes.ack_floor) != (delivered, ack_floor);
        core.apply(changes)
    }

    /// The content of the state file.
    fn encoded(&mut self) -> Result<Vec<u8>, StoreError> {
        let content = codec::encode_file(self.core()?.state());
        Ok(self.seal(content))
    }

    fn seal(&mut self, content: Vec<u8>) -> Vec<u8> {
        match &self.key {
            Some(key) => key.seal(&content, &mut self.entropy),
            None => content,
        }
    }

    /// Writes a new configuration, then applies it.
    ///
    /// # Errors
    ///
    /// The system's error, or [`StoreError::Closed`]. The store keeps the old configuration then,
    /// even if the disk may have the new one.
    pub fn update_config(&mut self, config: &ConsumerConfig) -> Result<(), StoreError> {
        self.core()?;
        let info = FileConsumerInfo {
            config: config.clone(),
            name: self.name.clone(),
            created: self.created,
        };
        let files = self.meta_files(&info);
        if let Some(redo) = &self.redo {
            // The records come first: after a power loss, an empty configuration would lose the consumer.
            files.iter().try_for_each(|(file, bytes)| {
                redo.record(Write::Replace { file, bytes }).map(drop)
            })?;
            redo.sync()?;
        }
        files.iter().try_for_each(|(file, bytes)| self.put(file, bytes))?;
        if let Some(core) = &mut self.core {
            core.config = config.into();
        }
        Ok(())
    }

    /// Creates the consumer's folder.
    fn make_folder(&self, log: Option<&Arc<RedoLog>>) -> io::Result<()> {
        // The first record drops that of a predecessor's deletion.
        if log.is_some_and(|log| log.has_records(&self.dir)) {
            self.dir.parent().map_or(Ok(()), |obs| self.fs.sync_dir(obs))?;
        }
        self.redo.iter().try_for_each(|redo| redo.record(Write::Create).map(drop))?;
        self.fs.create_dir_all(&self.dir)
    }

    /// Writes the key and the configuration.
    fn create(
        &mut self,
        stream: &str,
        info: &FileConsumerInfo,
        keys: Option<&KeyRing>,
    ) -> Result<(), OpenError> {
        self.prepare(stream, keys, &self.dir.join(layout::META_KEY))?;
        let files = self.meta_files(info);
        files
            .iter()
            .try_for_each(|(file, bytes)| self.write_file(file, bytes))
            .map_err(io_error(&self.dir))
    }

    /// Reads existing files and writes missing ones.
    fn load(
        &mut self,
        stream: &str,
        info: &FileConsumerInfo,
        keys: Option<&KeyRing>,
    ) -> Result<(), OpenError> {
        let [meta, sum, state] =
            [layout::META, layout::META_SUM, layout::CONSUMER_STATE].map(|n| self.dir.join(n));
        let key_path = self.dir.join(layout::META_KEY);
        replace::resume(&*self.fs, &[&meta, &sum, &state], &key_path)
            .map_err(io_error(&self.dir))?;
        let name = self.name.clone();
        if !replace::is_there(&*self.fs, &meta).map_err(io_error(&meta))? {
            // The files are about to be converted, so the log must have no record of them.
            let redo = self.redo.take();
            self.create(stream, info, keys)?;
            self.redo = redo;
        }
        let asset = layout::consumer_asset(stream, &name);
        let found = files::meta(&*self.fs, &self.dir, &asset, &self.hashed, keys);
        let found = found.map_err(ConsumerError::File)?;
        FileConsumerInfo::decode(&found.content)
            .map_err(|source| ConsumerError::Meta { path: meta.clone(), source })?;
        self.sum_was_wrong = !found.sum_matches;
        self.is_fenced = FileConsumerInfo::has_fence(&found.content);
        if self.sum_was_wrong {
            let raw = self.fs.read(&meta).map_err(io_error(&meta))?;
            let right = KeyedHash::named(&self.hashed).hex(&raw);
            self.fs.replace(&sum, right.as_bytes(), 0).map_err(io_error(&sum))?;
        }
        let (fs, entropy) = (&*self.fs, &mut *self.entropy);
        let is_converted = keys.is_some()
            && Converter { fs, keys, entropy }.consumer(&self.dir, stream, &name)?.assets > 0;
        self.key = match is_converted {
            false => found.key,
            true => files::asset_key(fs, &key_path, &asset, keys).map_err(ConsumerError::File)?,
        };
        self.load_state(&state, &info.config)
    }

    /// Prepares the folder and key of a consumer that has no `meta.inf`. Keeps an existing state
    /// file: before a crash, it may have reached the disk ahead of the configuration.
    fn prepare(
        &mut self,
        stream: &str,
        keys: Option<&KeyRing>,
        key_path: &Path,
    ) -> Result<(), OpenError> {
        // An earlier process may have created the folder and died before making it durable.
        for folder in self.dir.ancestors().skip(1).take(2).filter(|_| self.redo.is_none()) {
            self.fs.sync_dir(folder).map_err(io_error(folder))?;
        }
        let asset = layout::consumer_asset(stream, &self.name);
        let state = self.dir.join(layout::CONSUMER_STATE);
        let has_state = replace::is_there(&*self.fs, &state).map_err(io_error(&state))?;
        let key = files::asset_key(&*self.fs, key_path, &asset, keys);
        self.key = match (key, keys) {
            (Ok(Some(key)), _) => Some(key),
            // A key that has sealed nothing can be replaced. An unencrypted state is converted
            // later, together with the configuration.
            (_, Some(keys)) if !has_state => {
                let (key, file) = keys.create(&asset, &mut self.entropy);
                // Write the key before the configuration that it seals, which would be useless
                // without it.
                self.write_file(layout::META_KEY, &file).map_err(io_error(key_path))?;
                Some(key)
            }
            (key, _) => key.map_err(ConsumerError::File)?,
        };
        Ok(())
    }

    fn load_state(&mut self, path: &Path, config: &ConsumerConfig) -> Result<(), OpenError> {
        if let Some(file) = files::read_if_there(&*self.fs, path).map_err(ConsumerError::File)? {
            let found = decode_state(&*self.fs, &self.dir, &file, self.key.as_ref())?;
            (self.has_file, self.is_behind) = (true, found.journal.has_records());
            // The last process may have ended without a sync.
            self.unsynced += u32::from(self.is_behind || !found.has_checksum);
            self.journal = found.has_checksum.then(|| Box::new(found.journal));
            self.core = Some(ConsumerCore::with_state(config, found.state));
        }
        if !self.is_behind {
            // The journal of another state file would apply if the consumer returned to that state.
            self.clear_journal().map_err(io_error(&self.dir))?;
        }
        Ok(())
    }

    /// The names and contents of the configuration and its checksum.
    fn meta_files(&mut self, info: &FileConsumerInfo) -> [(&'static str, Vec<u8>); 2] {
        let content = self.seal(if self.is_fenced { info.encode_fenced() } else { info.encode() });
        let sum = KeyedHash::named(&self.hashed).hex(&content);
        [(layout::META, content), (layout::META_SUM, sum.into_bytes())]
    }
}

impl FileConsumerStore {
    /// The state, with the configuration that interprets it.
    pub fn core(&self) -> Result<&ConsumerCore, StoreError> {
        self.core.as_ref().ok_or(StoreError::Closed)
    }

    /// Applies `transition` to the state. The state counts as changed even if that fails, because the
    /// transition may still have removed a redelivery count.
    pub fn change(
        &mut self,
        transition: &mut dyn FnMut(&mut ConsumerCore) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let core = self.core.as_mut().ok_or(StoreError::Closed)?;
        self.dirty = true;
        transition(core)
    }

    /// Whether the consumer has a state to continue from.
    pub fn has_state(&self) -> bool {
        self.core.as_ref().is_some_and(|core| self.has_file || core.has_state())
    }

    /// Writes and syncs the changed state, and closes the store. If that fails, the store stays open.
    pub fn stop(&mut self) -> Result<(), StoreError> {
        if self.core.is_some() {
            self.flush()?;
        }
        self.core = None;
        Ok(())
    }

    /// Closes the store and deletes its data. With a log, the folder is only moved out of the way, and
    /// [`finish_deletion`] removes it.
    pub fn delete(&mut self) -> Result<(), StoreError> {
        (self.core, self.journal) = (None, None);
        // Until the log is synced, the moved folder shows that the consumer was not lost.
        if let Some(manifest) = self.manifest.take() {
            manifest.release_consumer(&self.name, self.redo.is_none())?;
        }
        let Some(redo) = &self.redo else { return delete_folder(&*self.fs, &self.dir) };
        move_away(&*self.fs, &self.dir)?;
        Ok(redo.record(Write::Remove).map(drop)?)
    }
}

/// Where the consumer's folder `dir` is while it is being deleted.
fn deleted(dir: &Path) -> PathBuf {
    // The consumer's name may already be as long as a file name can be.
    let hash = KeyedHash::named(&dir.file_name().unwrap_or_default().to_string_lossy()).hex(b"");
    dir.parent().unwrap_or(dir).with_file_name(format!("{DELETED}{hash}"))
}

/// Whether the deletion of a consumer has begun, and [`remove_deleted`] has not ended it.
pub(crate) fn is_being_deleted(fs: &dyn Fs, stream_dir: &Path, consumer: &str) -> bool {
    fs.metadata(&deleted(&layout::consumer(stream_dir, consumer))).is_ok()
}

fn move_away(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    remove_all(fs, &deleted(dir))?;
    match fs.rename(dir, &deleted(dir)) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

/// Removes what is left of the deleted consumer in `dir`. Sync `obs` and the log first.
pub(super) fn finish_deletion(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    remove_all(fs, &deleted(dir))
}

/// Durably deletes the folder of a consumer that is not open, even if its files are damaged.
///
/// # Errors
///
/// The underlying I/O error.
pub fn delete_folder(fs: &dyn Fs, dir: &Path) -> Result<(), StoreError> {
    move_away(fs, dir)?;
    match fs.sync_dir(dir.parent().ok_or(StoreError::Closed)?) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        synced => Ok(synced.and_then(|()| finish_deletion(fs, dir))?),
    }
}

/// Removes folders of deleted consumers that a crash left in a stream's folder.
///
/// # Errors
///
/// The underlying I/O error.
pub fn remove_deleted(fs: &dyn Fs, stream_dir: &Path) -> io::Result<()> {
    for path in fs.read_dir(stream_dir)? {
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_some_and(|name| name.starts_with(DELETED)) {
            remove_all(fs, &path)?;
        }
    }
    Ok(())
}

/// Renames a consumer's damaged state, so that the consumer starts anew when it is opened. Returns
/// the new name.
///
/// # Errors
///
/// The underlying I/O error.
pub fn set_state_aside(fs: &dyn Fs, stream_dir: &Path, consumer: &str) -> io::Result<PathBuf> {
    let dir = layout::consumer(stream_dir, consumer);
    let aside = dir.join(DAMAGED_STATE);
    fs.rename(&dir.join(layout::CONSUMER_STATE), &aside)?;
    fs.sync_dir(&dir)?;
    Ok(aside)
}

/// Whether [`set_state_aside`] has been called for a consumer.
pub(crate) fn has_state_aside(fs: &dyn Fs, stream_dir: &Path, consumer: &str) -> bool {
    fs.metadata(&layout::consumer(stream_dir, consumer).join(DAMAGED_STATE)).is_ok()
}

fn remove_all(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    match fs.remove_dir_all(dir) {
        Err(e) if e.kind() == ErrorKind::NotADirectory => fs.remove_file(dir),
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "consumer_store_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "journal_tests.rs"]
mod journal_tests;
