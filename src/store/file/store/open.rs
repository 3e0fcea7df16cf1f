//! Opens and creates stores.

use super::super::adopt;
use super::super::build::{self, BuildError, Builder, Place};
use super::super::convert::{self, ConvertError, Converted, Converter};
use super::super::crypt::KeyRing;
use super::super::files::{self, FileError};
use super::super::hash::KeyedHash;
use super::super::layout;
use super::super::lengths::LengthTable;
use super::super::manifest::Manifest;
use super::super::record::{Kind, Record};
use super::super::recover::{self, IndexUse, RecoverError, Recovered};
use super::super::repair::{self, Fix, Purge};
use super::super::staged::Staged;
use super::super::state::{BlockState, Gaps};
use super::FileStore;
use super::disk::Disk;
use super::limits;
use super::losses::{self, Shortfall};
use super::message_block::MessageBlock;
use crate::base::Env;
use crate::base::fs::Fs;
use crate::ds::expiries::Expiries;
use crate::model::{FileStreamInfo, StreamConfig};
use crate::store::message;
use crate::store::proposals::Proposals;
use crate::store::schedules::Schedules;
use crate::store::sources::{SourceState, Sources};
use crate::store::stream::{Effects, StoreError, StoredMessage, StreamStore};
use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of sequences in a block. No server writes more, so a larger span means
/// corruption.
pub(super) const SPAN_MAX: usize = 16 << 20;

/// Options for opening a store.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The configured keys for the stream's account.
    pub keys: Option<Arc<KeyRing>>,
    /// Length at which the next block begins, bytes; `None` for upstream's choice.
    pub block_len_max: Option<u64>,
}

/// How a server watches over the files of a stream.
pub struct Watch<'a> {
    /// Lists what the stream must have. The store keeps it up to date.
    pub manifest: Option<Arc<Manifest>>,
    /// Hears of damage before its traces are removed.
    pub on_damage: &'a dyn Fn(&Recovered),
}

impl Default for Watch<'_> {
    fn default() -> Self {
        Self { manifest: None, on_damage: &|_| () }
    }
}

/// An opened store.
pub struct Opened {
    /// The store.
    pub store: FileStore,
    /// The damage in its files, and how it was repaired.
    pub fixes: Vec<Fix>,
    /// What was converted to the configured key and cipher.
    pub converted: Converted,
    /// What happened to an interrupted purge, if there was one.
    pub purge: Option<Purge>,
}

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory cannot be created.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The directory cannot be converted to the configured key and cipher.
    #[error(transparent)]
    Convert(#[from] ConvertError),
    /// The directory cannot be read.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The limits cannot be enforced, or messages after the index cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The configuration does not match its checksum, and would remove messages.
    #[error("{}: does not match meta.sum, and its limits would remove messages", .0.display())]
    Limits(PathBuf),
    /// The block has more deleted sequences than any server would write.
    #[error("block {0} spans too many sequences")]
    Implausible(u32),
}

impl From<FileError> for OpenError {
    fn from(error: FileError) -> Self {
        Self::Recover(error.into())
    }
}

/// Refuses a configuration that belongs to another stream. Also refuses an unencrypted one that
/// does not match its checksum if its limits would remove messages, because it may be damaged.
/// Upstream's crash between writing the two files leaves such a mismatch, so a configuration that
/// removes nothing is accepted. Upstream refuses every mismatch. Returns whether the stream is known to
/// have several replicas.
fn check_config(
    fs: &dyn Fs,
    dir: &Path,
    keys: Option<&KeyRing>,
    now_ns: i64,
) -> Result<bool, OpenError> {
    let (path, name) = (dir.join(layout::META), recover::name(dir));
    // A configuration that is not readable yet may be in the middle of a conversion.
    let Ok(meta) = files::meta(fs, dir, &name, &name, keys) else { return Ok(false) };
    let Ok(FileStreamInfo { config, .. }) = FileStreamInfo::decode(&meta.content) else {
        return Ok(false);
    };
    let is_replicated = config.num_replicas > 1;
    if config.name != name {
        return Err(RecoverError::Name { path, name: config.name }.into());
    }
    if meta.sum_matches || meta.key.is_some() {
        return Ok(is_replicated);
    }
    let next_sum = files::read_if_there(fs, &dir.join(layout::NEXT_META_SUM))?;
    if next_sum == Some(KeyedHash::named(&name).hex(&meta.content).into_bytes()) {
        return Ok(is_replicated);
    }
    // A usual recovery would apply the limits in question.
    let found = recover::salvage(fs, dir, &name, keys)?;
    if limits::removes(&config, &found.totals, &found.subjects, now_ns) {
        return Err(OpenError::Limits(path));
    }
    Ok(is_replicated)
}

fn begin_at(mut builder: Builder<'_>, first_seq: u64) -> Result<Builder<'_>, BuildError> {
    if first_seq > 1 {
        builder.skip_to(first_seq - 1)?;
    }
    Ok(builder)
}

impl FileStore {
    /// Creates a stream's directory, whose name must be the stream's, and opens it. The directory
    /// is durable then.
    ///
    /// # Errors
    /// If the directory exists already, or the system reports an error.
    pub fn create(
        env: &Env,
        dir: &Path,
        info: &FileStreamInfo,
        options: Options,
        now_ns: i64,
    ) -> Result<Self, OpenError> {
        Ok(Self::create_with(env, dir, info, options, now_ns, Watch::default())?.store)
    }

    /// As [`FileStore::create`]. If the manifest is that of this very stream, its directory was lost.
    ///
    /// # Errors
    /// The same.
    pub fn create_with(
        env: &Env,
        dir: &Path,
        info: &FileStreamInfo,
        options: Options,
        now_ns: i64,
        watch: Watch<'_>,
    ) -> Result<Opened, OpenError> {
        let place = Place {
            fs: env.fs(),
            dir,
            keys: options.keys.as_deref(),
            entropy: &mut |buf| env.entropy(buf),
        };
        begin_at(Builder::new(place, info)?, info.config.first_seq)?.finish()?;
        Self::open_with(env, dir, options, now_ns, watch)
    }

    /// The first step of [`FileStore::create`], for several streams at once. Each needs another
    /// `number`, since a disk may ignore the case in which two names differ.
    pub(crate) fn stage(
        env: &Env,
        dir: &Path,
        info: &FileStreamInfo,
        keys: Option<&KeyRing>,
        number: usize,
    ) -> Result<Staged, BuildError> {
        let place = Place { fs: env.fs(), dir, keys, entropy: &mut |buf| env.entropy(buf) };
        let builder = Builder::staged_as(place, info, &format!("new-{number}"))?;
        begin_at(builder, info.config.first_seq)?.stage()
    }

    /// Opens a stream's directory that has messages but has lost its configuration, and gives it
    /// this one. Returns `None` if there is no such directory.
    ///
    /// # Errors
    /// The same as for [`FileStore::open`].
    pub fn adopt(
        env: &Env,
        dir: &Path,
        info: &FileStreamInfo,
        options: Options,
        now_ns: i64,
        watch: Watch<'_>,
    ) -> Result<Option<Opened>, OpenError> {
        let mut place = Place {
            fs: env.fs(),
            dir,
            keys: options.keys.as_deref(),
            entropy: &mut |buf| env.entropy(buf),
        };
        if !adopt::adopt(&mut place, info)? {
            return Ok(None);
        }
        Self::open_with(env, dir, options, now_ns, watch).map(Some)
    }

    /// Opens a stream's directory, whose name must be the stream's. Repairs damage or sets it
    /// aside, and reports it. Removes messages that the limits exclude at `now_ns`; with several
    /// replicas, only those that had expired when the last one came, since the log tells the time.
    ///
    /// # Errors
    /// If the directory is not a stream directory, belongs to another stream, or cannot be read
    /// with the configured keys, or if its configuration may be damaged so that messages would be
    /// lost. Nothing changes then.
    pub fn open(env: &Env, dir: &Path, options: Options, now_ns: i64) -> Result<Opened, OpenError> {
        Self::open_with(env, dir, options, now_ns, Watch::default())
    }

    /// As [`FileStore::open`], and also finds what is missing.
    ///
    /// # Errors
    /// The same.
    pub fn open_with(
        env: &Env,
        dir: &Path,
        options: Options,
        now_ns: i64,
        Watch { manifest, on_damage }: Watch<'_>,
    ) -> Result<Opened, OpenError> {
        let mut entropy = |buf: &mut [u8]| env.entropy(buf);
        let mut converted = Converted::default();
        let keys = options.keys.as_deref();
        let is_replicated = check_config(env.fs(), dir, keys, now_ns)?;
        if keys.is_some() {
            let mut converter = Converter { fs: env.fs(), keys, entropy: &mut entropy };
            converted = converter.stream(dir)?;
        } else {
            convert::check_interrupted(env.fs(), dir, None)?;
        }
        let mut place = Place { fs: env.fs(), dir, keys, entropy: &mut entropy };
        let at_ns = if is_replicated { recover::AT_LAST_MESSAGE } else { now_ns };
        let short = manifest.as_ref().map(|it| losses::short_blocks(env.fs(), dir, it));
        let short = short.unwrap_or_default();
        let removals = manifest.as_ref().filter(|_| !is_replicated).map(|it| it.removals());
        let (removals, verify) = (removals.unwrap_or_default(), !short.is_empty());
        let lengths = manifest.as_ref().map(|it| it.lengths()).unwrap_or_default();
        let listed = (&removals, &lengths);
        let mut repaired = repair::repair(&mut place, verify, Some(at_ns), listed, on_damage)?;
        let lengths = repaired.stream.lengths(env.fs())?;
        let mut shortfall = Shortfall::default();
        if let Some(manifest) = &manifest {
            let found = &mut repaired.stream;
            let last_block = found.blocks.last().map_or(0, |block| block.index);
            manifest.bind(found.info.created.unix_ns(), last_block).map_err(StoreError::Io)?;
            shortfall = Shortfall::find(env.fs(), manifest, (found, &repaired.fixes), &short);
            found.damage = std::mem::take(&mut shortfall.damage);
            if !found.damage.is_empty() {
                on_damage(found);
            }
            repaired.fixes.extend(found.damage.drain(..).map(losses::unrepaired));
        }
        let Recovered {
            info, totals, blocks, subjects, index, messages_dir, key, unexplained, ..
        } = repaired.stream;
        let config = info.config;
        // An operator may have removed the folder, so that the replica fetches all messages again.
        if blocks.is_empty() && env.fs().metadata(&messages_dir).is_err() {
            let made = env.fs().create_dir_all(&messages_dir).and_then(|()| env.fs().sync_dir(dir));
            made.map_err(FileError::io(&messages_dir))?;
        }
        let (env, behind) = env.with_write_behind();
        let disk = Disk::new(&env, &messages_dir, &config.name, options.keys.clone());
        let block_len_max = options
            .block_len_max
            .unwrap_or_else(|| build::block_len_max(&config, disk.keys.is_some()));
        let mut store = Self {
            dir: dir.to_owned(),
            disk,
            behind,
            created: info.created,
            key,
            block_len_max,
            avoids_waits: false,
            blocks: VecDeque::new(),
            recent: Cell::default(),
            subjects,
            totals,
            expiries: Expiries::new(),
            aged_seq: 0,
            evicted: config.max_msgs > 0 || config.max_bytes > 0 || config.max_age.0 > 0,
            tombstoned: Default::default(),
            proposals: Proposals::default(),
            schedules: config.allow_msg_schedules.then(Schedules::new),
            sources: Sources::default(),
            sources_saved: 0,
            ids: Default::default(),
            id_log: Default::default(),
            effects: Effects::default(),
            deferred: None,
            has_trusted_index: index == IndexUse::Sound,
            indexed: true,
            epoch: 0,
            unexplained,
            syncs_full_blocks: false,
            leaves_spent: false,
            spent: false,
            removed_bytes: 0,
            sweep_at: None,
            is_marked_unswept: false,
            is_flush_deferred: false,
            dirty: true,
            dir_unsynced: true,
            syncing: std::sync::Weak::new(),
            folder: super::Folder::default(),
            durable: Arc::default(),
            reads: 0,
            idle: 0,
            failed: None,
            closed: false,
            subject: Vec::new(),
            config,
        };
        // A sound index was written after everything was durable.
        store.take_blocks(blocks, &lengths, index != IndexUse::Sound)?;
        store.resume_sweeps(now_ns);
        store.recover_derived(now_ns)?;
        store.recover_ids(now_ns)?;
        store.disk.manifest = manifest;
        store.accept_losses(shortfall, is_replicated)?;
        if let Some(last_seq) = store.unfinished_batch() {
            store.truncate(last_seq, now_ns)?;
        }
        store.enforce_totals()?;
        store.enforce_subjects()?;
        // Subject delete markers need the running stream, so defer expiry if they are on.
        if !store.writes_delete_markers() && !is_replicated {
            store.expire_at(now_ns)?;
        }
        store.effects = Effects::default();
        Ok(Opened { store, fixes: repaired.fixes, purge: repaired.purge, converted })
    }

    /// If the stream ends with an atomic batch that lacks its commit, the sequence before it.
    fn unfinished_batch(&mut self) -> Option<u64> {
        let (mut last, mut other) = (StoredMessage::default(), StoredMessage::default());
        self.config.allow_atomic.then(|| self.load(self.totals.last_seq, &mut last))?.ok()?;
        let (id, count) = message::uncommitted(last.headers())?;
        let before = last.seq.checked_sub(count)?;
        // Clients write these headers, so the earlier messages must confirm them.
        let mut next = self.next_held(before + 1);
        while let Some(seq) = next {
            self.load(seq, &mut other).ok()?;
            if message::uncommitted(other.headers()) != Some((id, seq - before)) {
                return None;
            }
            next = self.next_held(seq + 1);
        }
        Some(before)
    }

    /// Takes over the recovered blocks, and also empty ones that recovery left out, because their
    /// tombstones may be needed.
    fn take_blocks(
        &mut self,
        recovered: Vec<BlockState>,
        lengths: &LengthTable,
        unsynced: bool,
    ) -> Result<(), OpenError> {
        let present = recover::blocks(&recover::list(self.disk.env.fs(), &self.disk.dir)?);
        let mut recovered = recovered.into_iter().peekable();
        let mut last = (0, 0);
        for index in present {
            while recovered.peek().is_some_and(|state| state.index < index) {
                // The file is missing, which was already reported.
                recovered.next();
            }
            let state = match recovered.next_if(|state| state.index == index) {
                Some(state) => state,
                None => BlockState {
                    index,
                    first_seq: last.0 + 1,
                    last_seq: last.0,
                    last_ns: last.1,
                    deleted: Gaps::default(),
                    ..BlockState::default()
                },
            };
            if state.deleted.len() > SPAN_MAX as u64 {
                return Err(OpenError::Implausible(index));
            }
            last = (state.last_seq, state.last_ns);
            let (written, packed) = self.disk.look_at_block(index).map_err(StoreError::Io)?;
            let mut block = MessageBlock::recovered(&self.disk, &state, written, packed);
            block.unsynced = unsynced;
            block.lengths = lengths.get(&index).copied().unwrap_or_default();
            block.saved_lengths = block.lengths.totals();
            self.blocks.push_back(block);
        }
        if let Some(block) = self.blocks.back_mut() {
            block.check_open(&self.disk).map_err(StoreError::Io)?;
        }
        Ok(())
    }

    /// Loads expiries, schedules and sources from their files, and updates them from later
    /// messages.
    fn recover_derived(&mut self, now_ns: i64) -> Result<(), OpenError> {
        let read = |path: &Path| files::read_if_there(self.disk.env.fs(), path);
        let expiries = read(&self.disk.dir.join(layout::EXPIRIES))?;
        let schedules = read(&self.disk.dir.join(layout::SCHEDULES))?;
        let sources = read(&self.dir.join(layout::SOURCES))?;
        let (mut from_ttl, mut from_schedule, mut from_source) = (0, 0, 0);
        // Rebuild from the messages if a file is unreadable (already reported) or ahead of the
        // stream. A file's high sequence is the first one that it does not cover.
        let last_seq = self.totals.last_seq;
        if let Some((found, next)) = expiries.and_then(|file| Expiries::decode(&file).ok())
            && next.saturating_sub(1) <= last_seq
        {
            (self.expiries, from_ttl) = (found, next.saturating_sub(1));
        }
        if let Some((found, next)) = schedules.and_then(|file| Schedules::decode(&file).ok())
            && next.saturating_sub(1) <= last_seq
        {
            (self.schedules, from_schedule) = (Some(found), next.saturating_sub(1));
        }
        if let Some((found, next)) = sources.and_then(|file| Sources::decode(&file).ok()) {
            // Keep this file even if it is ahead: deleted messages cannot restore its content.
            (self.sources, from_source) = (found, next.saturating_sub(1).min(last_seq));
        }
        if !self.config.allow_msg_ttl {
            self.expiries = Expiries::new();
        } else {
            self.read_ttls(from_ttl)?;
        }
        if !self.config.allow_msg_schedules {
            self.schedules = None;
        } else {
            self.read_schedules(from_schedule, now_ns)?;
        }
        if !self.config.sources.is_empty() || !self.sources.0.is_empty() {
            self.read_sources(from_source)?;
        }
        Ok(())
    }

    /// Reads the times to live of messages after `high`.
    pub(super) fn read_ttls(&mut self, high: u64) -> Result<(), StoreError> {
        let mut found = Vec::new();
        self.visit_headers(
            high,
            |block| block.ttls > 0,
            |seq, time_ns, _, headers| {
                found.push((seq, time_ns, message::ttl_s(headers)));
            },
        )?;
        for (seq, time_ns, ttl_s) in found.into_iter().filter(|(_, _, ttl_s)| *ttl_s > 0) {
            self.expiries.add(seq, message::expiry_ns(time_ns, ttl_s));
        }
        Ok(())
    }

    /// Reads the schedules among the messages after `high`.
    pub(super) fn read_schedules(&mut self, high: u64, now_ns: i64) -> Result<(), StoreError> {
        let mut schedules = self.schedules.take().unwrap_or_default();
        let env = self.disk.env.clone();
        let read = self.visit_headers(
            high,
            |_| true,
            |seq, time_ns, subject, headers| {
                let stored = (seq, time_ns);
                message::note_schedule(&env, &mut schedules, stored, subject, headers, now_ns);
            },
        );
        self.schedules = Some(schedules);
        read
    }

    /// Recovers the position in each source from the messages after `high`. Removed ones count,
    /// too, or the source would deliver them again.
    fn read_sources(&mut self, high: u64) -> Result<(), StoreError> {
        let (last_seq, count) = (self.totals.last_seq, self.blocks.len());
        if high >= last_seq {
            return Ok(());
        }
        // Old headers name only a stream: for each, the last message and the sequence in its header.
        let mut by_stream = HashMap::new();
        // The last message that names a source, since there are such headers.
        let mut by_name = HashMap::new();
        for (at, block) in self.blocks.iter_mut().enumerate() {
            // An empty block loses its sequence range on restart, so it is always read.
            if block.messages > 0 && block.last.0 <= high {
                continue;
            }
            let records = block.records(&mut self.disk)?;
            if at + 1 < count {
                block.release(&mut self.disk);
            }
            let mut rest = &records[..];
            while let Ok(record) = Record::decode_unverified(rest) {
                rest = &rest[record.len..];
                if record.kind != Kind::Message || !(high + 1..=last_seq).contains(&record.seq) {
                    continue;
                }
                if let Some((name, state)) = message::source(record.headers) {
                    if !by_stream.is_empty() {
                        by_name.insert(name.clone(), record.seq);
                    }
                    self.sources.0.insert(name, state);
                } else if let Some((stream, seq)) = message::source_stream(record.headers) {
                    by_stream.insert(stream.to_vec(), (record.seq, seq));
                }
            }
        }
        // An old header may be of any source that reads its stream.
        for source in &self.config.sources {
            let streams = [source.name.as_str(), &source.stream_name()]
                .map(|it| by_stream.get(it.as_bytes()));
            let Some(&(last, seq)) = streams.into_iter().flatten().max() else { continue };
            let name = source.index_name().into_bytes();
            if by_name.get(&name).is_none_or(|named| *named < last) {
                self.sources.0.insert(name, SourceState { seq, ident: Vec::new() });
            }
        }
        Ok(())
    }

    /// Passes sequence, time, subject and headers of messages after `high` to `visit`, in the
    /// blocks that `wants` selects. Skips unreadable messages.
    fn visit_headers(
        &mut self,
        high: u64,
        wants: impl Fn(&MessageBlock) -> bool,
        mut visit: impl FnMut(u64, i64, &[u8], &[u8]),
    ) -> Result<(), StoreError> {
        let begin = self.block_of(high.saturating_add(1));
        for at in begin..self.blocks.len() {
            if !self.blocks.get(at).is_some_and(&wants) {
                continue;
            }
            self.touch(at);
            let Some(block) = self.blocks.get_mut(at) else { break };
            let mut next = block.next_held(high.saturating_add(1));
            while let Some(seq) = next {
                match block.peek(&mut self.disk, seq) {
                    Ok(Some(record)) => {
                        visit(seq, record.time_ns, record.subject, record.headers);
                    }
                    Ok(None) | Err(StoreError::BadMessage(_)) => {}
                    Err(e) => return Err(e),
                }
                next = block.next_held(seq + 1);
            }
        }
        Ok(())
    }

    /// Applies a new configuration.
    pub(super) fn take_over(
        &mut self,
        config: &StreamConfig,
        now_ns: i64,
    ) -> Result<(), StoreError> {
        if self.config != *config {
            // Messages excluded by the old limits may fit into the new ones, so they need a
            // tombstone. Nor would the next start look for their records.
            self.mark_unswept()?;
            self.persist_evictions()?;
            self.flush_last()?;
        }
        let before = std::mem::replace(&mut self.config, config.clone());
        if before != *config {
            self.write_meta()?;
        }
        if !config.allow_msg_ttl {
            self.expiries = Expiries::new();
        } else if !before.allow_msg_ttl {
            self.read_ttls(0)?;
        }
        if !config.allow_msg_schedules {
            self.schedules = None;
        } else if self.schedules.is_none() {
            self.read_schedules(0, now_ns)?;
        }
        self.enforce_new_totals()?;
        if config.max_msgs_per_subject != before.max_msgs_per_subject {
            self.enforce_subjects()?;
        }
        self.reconsider(now_ns)?;
        self.expire_at(now_ns)?;
        self.flush_last()
    }
}
