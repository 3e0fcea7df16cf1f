//! A group's directory, which upstream's servers can open, too.
//!
//! ```text
//! <group>/
//!     meta.inf meta.sum msgs/         the entries: a file store whose sequences are their indexes
//!     snapshots/snap.<term>.<index>   the newest snapshot
//!     tav.idx                         term and vote
//!     peers.idx                       the committed members
//!     commit.idx                      a commit index, by upstream's servers since 2.15.1
//!     trust.idx                       detects lost entries; upstream does not have it
//! ```
//!
//! **Detecting loss.** Unless every write is synced before its ack, a machine crash can lose acked
//! entries. Files can also be damaged or truncated while no server runs. [`Log::open`] detects this
//! where it can: by checksums, by gaps, and by `trust.idx`, which records the boot id under which
//! the log was written and, after a clean shutdown, the last index. It then marks the log as
//! doubtful ([`Saved::doubtful`]). The mark survives restarts until [`Log::trust`].
//!
//! A memory log uses the same directory, but keeps no entries or snapshots across restarts.
//!
//! [`SharedLog`] holds the same inside one log for all groups, and [`Layout`] converts between the two.

mod error;
mod files;
mod shared;
mod snapshots;

pub use error::LogError;
pub use shared::{Layout, Note, SharedLog};
pub use snapshots::{Writer as SnapshotWriter, decode as decode_snapshot};

use crate::base::Env;
use crate::base::fs::File;
use crate::config::jetstream::StoreCipher;
use crate::model::{FileStreamInfo, StorageType, StreamConfig, StreamState};
use crate::raft::core::{Position, Saved, Snapshot, Terms};
use crate::raft::wire::{AppendEntry, EntryKind, PeerId, PeerState};
use crate::store::file::crypt::KeyRing;
use crate::store::file::files::FileError;
use crate::store::file::hash::KeyedHash;
use crate::store::file::layout;
use crate::store::file::recover::Remedy;
use crate::store::file::repair::Fix;
use crate::store::file::store::{self, FileStore, SyncBatch};
use crate::store::memory::MemoryStore;
use crate::store::stream::{NewMessage, StoreError, StoredMessage, StreamStore};
use bytes::Bytes;
use files::Trust;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A busy log is trimmed by whole blocks, so they are smaller than those of a stream.
pub const BLOCK_LEN: u64 = 2 << 20;

/// How to open a log.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The storage type of the entries.
    pub storage: StorageType,
    /// The keys of the group, if entries are encrypted.
    pub keys: Option<Arc<KeyRing>>,
    /// Length of a block of entries, bytes; `None` for the default.
    pub block_len_max: Option<u64>,
    /// Whether entries are synced before they are acknowledged.
    pub always_synced: bool,
    /// Identifies the cache that unsynced writes go to ([`crate::base::host::cache_id`]).
    pub boot: Option<[u8; 16]>,
}

/// Damage found while opening a log.
#[derive(Debug, thiserror::Error)]
pub enum Finding {
    /// A file of the entries was repaired.
    #[error("{}: {}", .0.damage.file.display(), .0.damage.cause)]
    Repaired(Fix),
    /// A snapshot is unreadable. It was renamed.
    #[error("{}: snapshot corrupt", .0.display())]
    Snapshot(PathBuf),
    /// Entries do not follow the snapshot. They were moved aside.
    #[error("entries begin at {first}, but the snapshot ends at {snapshot}; see {}", kept.display())]
    Gap {
        /// The first entry.
        first: u64,
        /// The end of the snapshot.
        snapshot: u64,
        /// Where the entries are now.
        kept: PathBuf,
    },
    /// An entry is missing, unreadable or out of order. It and all later ones were removed.
    #[error("entry {0} is unreadable, and the log ends before it")]
    Entry(u64),
    /// The machine stopped before everything was synced.
    #[error("the machine stopped before all entries were synced")]
    Unsynced,
    /// The log is shorter than at the last clean shutdown, when it ended at this index.
    #[error("the log ended at {0} when the server was stopped")]
    Shortened(u64),
    /// A log that has had entries has no block. Even an empty one has its last index in a block.
    #[error("the blocks of the log are missing")]
    NoBlock,
    /// `trust.idx`, which detects lost entries, is itself damaged.
    #[error("{}: corrupt", .0.display())]
    Trust(PathBuf),
    /// The snapshot in the shared log is unreadable.
    #[error("snapshot corrupt")]
    SharedSnapshot,
    /// The shared log has lost records that may have been this group's.
    #[error("the shared log is damaged, and may lack records of this group")]
    SharedRecords,
    /// Term and vote are lost.
    #[error("term and vote are lost")]
    Vote,
}

/// An opened log.
pub struct Opened<L = Log> {
    /// The log.
    pub log: L,
    /// The persisted state, for the core.
    pub saved: Saved,
    /// The snapshot that the owner starts from.
    pub snapshot: Option<Snapshot>,
    /// The damage that was found.
    pub findings: Vec<Finding>,
}

impl<L> Opened<L> {
    /// The same with the log in another type.
    pub fn map<M>(self, wrap: impl FnOnce(L) -> M) -> Opened<M> {
        let Self { log, saved, snapshot, findings } = self;
        Opened { log: wrap(log), saved, snapshot, findings }
    }
}

enum Entries {
    File(Box<FileStore>),
    Memory(Box<MemoryStore>),
}

impl Entries {
    fn open(
        env: &Env,
        dir: &Path,
        options: &Options,
        now_ns: i64,
        findings: &mut Vec<Finding>,
    ) -> Result<Self, LogError> {
        if options.storage == StorageType::File {
            return open_entries(env, dir, options, now_ns, findings).map(Self::File);
        }
        snapshots::remove_all(env.fs(), dir)?;
        Ok(Self::Memory(Box::new(MemoryStore::new(env, &config(dir, options.storage))?)))
    }

    fn store(&mut self) -> &mut dyn StreamStore {
        match self {
            Self::File(store) => &mut **store,
            Self::Memory(store) => &mut **store,
        }
    }
}

/// The files of a group. After a failed write, the caller must close the log.
pub struct Log {
    env: Env,
    dir: PathBuf,
    hash: KeyedHash,
    entries: Entries,
    /// The end of the snapshot.
    base: Position,
    trust: Trust,
    /// Whether `trust.idx` already marks the log as in use.
    marked: bool,
    /// Counts the writers of snapshots.
    writers: u64,
    message: StoredMessage,
}

fn config(dir: &Path, storage: StorageType) -> StreamConfig {
    let name = dir.file_name().map(|name| name.to_string_lossy().into_owned());
    StreamConfig { name: name.unwrap_or_default(), storage, ..Default::default() }
}

impl Log {
    /// Creates a new group's directory, which is named after the group. The metadata in `info`
    /// identifies the group's owner.
    ///
    /// # Errors
    /// If it exists, or cannot be written.
    pub fn create(
        env: &Env,
        dir: &Path,
        mut info: FileStreamInfo,
        peers: &PeerState,
        options: &Options,
        now_ns: i64,
    ) -> Result<(), LogError> {
        let name = config(dir, options.storage).name;
        (info.config.name, info.config.storage) = (name, options.storage);
        if options.storage == StorageType::File {
            let options = store_options(options);
            FileStore::create(env, dir, &info, options, now_ns)?.stop()?;
        }
        let snapshots = dir.join(snapshots::DIR);
        env.fs().create_dir_all(&snapshots).map_err(FileError::io(&snapshots))?;
        let trust = Trust { peers: peers.clone(), ..Default::default() };
        let trust = trust.encode(&KeyedHash::named(&info.config.name));
        let both = [(files::TRUST, &trust[..]), (files::PEERS, &peers.encode())];
        Ok(files::save_all(env.fs(), dir, &both)?)
    }

    /// Creates the directory of a log that was kept elsewhere, and opens it for its entries.
    fn restore(
        env: &Env,
        dir: &Path,
        info: FileStreamInfo,
        trust: &Trust,
        options: &Options,
        now_ns: i64,
    ) -> Result<Self, LogError> {
        Self::create(env, dir, info, &trust.peers, options, now_ns)?;
        let entries = Entries::open(env, dir, options, now_ns, &mut Vec::new())?;
        let mut log = Self { trust: trust.clone(), ..Self::new(env, dir, entries) };
        log.save_vote(trust.vote.0, trust.vote.1)?;
        Ok(log)
    }

    fn new(env: &Env, dir: &Path, entries: Entries) -> Self {
        Self {
            env: env.clone(),
            dir: dir.to_owned(),
            hash: KeyedHash::named(&dir.file_name().unwrap_or_default().to_string_lossy()),
            entries,
            base: Position::default(),
            trust: Trust::default(),
            marked: false,
            writers: 0,
            message: StoredMessage::default(),
        }
    }

    /// Opens the directory of a group. Damage is set aside and reported.
    ///
    /// # Errors
    /// If the files cannot be read at all, or none lists the members.
    pub fn open(env: &Env, dir: &Path, options: &Options, now_ns: i64) -> Result<Opened, LogError> {
        let mut opened = Self::read(env, dir, options, now_ns)?;
        if opened.saved.doubtful {
            opened.log.mark()?;
        }
        Ok(opened)
    }

    /// Like [`Log::open`], but does not save the doubt.
    fn read(env: &Env, dir: &Path, options: &Options, now_ns: i64) -> Result<Opened, LogError> {
        let (fs, mut findings) = (env.fs(), Vec::new());
        let entries = Entries::open(env, dir, options, now_ns, &mut findings);
        let entries = entries.map_err(|e| e.blame_key_file(fs, dir, options.keys.as_deref()))?;
        let mut log = Self::new(env, dir, entries);
        let Self { entries, hash, .. } = &mut log;
        let snapshot = snapshots::newest(fs, dir, hash, &mut findings)?;
        let base = snapshot.as_ref().map_or(Position::default(), |snapshot| Position {
            term: snapshot.term,
            index: snapshot.index,
        });
        let before = Trust::read(fs, dir, hash)?;
        let trust = dir.join(files::TRUST);
        if before.is_none() && fs.metadata(&trust).is_ok() {
            findings.push(Finding::Trust(trust));
        }
        if matches!(entries, Entries::File(store) if store.blocks() == 0)
            && base.index > 0
            && before.as_ref().is_some_and(|before| before.running)
        {
            findings.push(Finding::NoBlock);
        }
        let first = entries.store().fast_state().first_seq;
        if entries.store().last_seq() > base.index && first > base.index + 1 {
            entries.store().stop()?;
            let kept = set_aside(env, dir)?;
            findings.push(Finding::Gap { first, snapshot: base.index, kept });
            *entries = Entries::open(env, dir, options, now_ns, &mut findings)?;
        }
        log.base = base;
        let mut saved = log.read_entries(options, now_ns, &mut findings)?;
        let has_data = saved.terms.last().index > 0;
        let vote = files::read_vote(fs, dir, before.as_ref())?;
        // A member cannot have entries of a term that it has not seen.
        let last_term = saved.terms.last().term;
        saved.forgot_vote = has_data && vote.is_none_or(|(term, _)| term < last_term);
        if saved.forgot_vote {
            findings.push(Finding::Vote);
        }
        // A memory log with a saved term was lost when the previous process ended.
        let vote = vote.unwrap_or_default();
        let lost = options.storage == StorageType::Memory && vote.0 > 0;
        (saved.term, saved.vote) = vote;
        let noted = files::read_commit(fs, dir, &log.hash)?;
        saved.commit = saved.commit.max(noted).max(base.index);
        saved.peers = match &snapshot {
            Some(snapshot) => snapshot.peers.clone(),
            None => files::read_peers(fs, dir, before.as_ref())?.unwrap_or_default(),
        };
        check_members(&saved)?;
        let last = saved.terms.last().index;
        saved.doubtful =
            lost || may_have_lost_entries(before.as_ref(), options, last, &mut findings);
        saved.forgot_term = before.as_ref().is_some_and(|before| before.forgot_term);
        log.trust = Trust {
            running: true,
            boot: options.boot,
            always_synced: options.always_synced,
            doubtful: saved.doubtful,
            forgot_term: saved.forgot_term || saved.forgot_vote,
            vote,
            last: 0,
            peers: files::read_peers(fs, dir, before.as_ref())?.unwrap_or_default(),
        };
        Ok(Opened { log, saved, snapshot, findings })
    }

    /// Reads all entries after the snapshot, and repairs the log if one is damaged.
    fn read_entries(
        &mut self,
        options: &Options,
        now_ns: i64,
        findings: &mut Vec<Finding>,
    ) -> Result<Saved, LogError> {
        let saved = self.read_sound_entries(now_ns, findings);
        if !matches!(saved, Err(LogError::Store(StoreError::BadMessage(_)))) {
            return saved;
        }
        // With a sound index, the store reads no records when it opens. Without one, it finds the
        // damage and sets it aside.
        let index = self.dir.join(layout::MESSAGES).join(layout::INDEX);
        self.env.fs().remove_file(&index).map_err(FileError::io(&index))?;
        let entries = open_entries(&self.env, &self.dir, options, now_ns, findings)?;
        self.entries = Entries::File(entries);
        self.read_sound_entries(now_ns, findings)
    }

    /// Reads the entries after the snapshot. Removes those it covers, and truncates at the first
    /// entry that is out of order.
    fn read_sound_entries(
        &mut self,
        now_ns: i64,
        findings: &mut Vec<Finding>,
    ) -> Result<Saved, LogError> {
        let mut saved = Saved { terms: Terms::new(self.base), ..Default::default() };
        let next = self.base.index + 1;
        let state = self.entries.store().fast_state();
        let covered = state.messages > 0 && state.first_seq < next;
        if covered || state.last_seq < self.base.index {
            self.entries.store().compact(next)?;
        }
        for index in next..=state.last_seq {
            match self.load(index).map(|entry| add_entry(&mut saved, entry)) {
                Ok(true) => {}
                Err(LogError::Store(e @ (StoreError::Io(_) | StoreError::BadMessage(_)))) => {
                    return Err(e.into());
                }
                _ => {
                    findings.push(Finding::Entry(index));
                    self.cut(index - 1, now_ns)?;
                    break;
                }
            }
        }
        Ok(saved)
    }

    /// Saves term and vote durably.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn save_vote(&mut self, term: u64, vote: Option<PeerId>) -> Result<(), LogError> {
        self.trust.vote = (term, vote);
        let trust = self.trust.encode(&self.hash);
        let vote = files::encode_vote(self.trust.vote);
        let both = [(files::TRUST, &trust[..]), (files::VOTE, &vote[..])];
        files::save_all(self.env.fs(), &self.dir, &both)?;
        self.marked = true;
        Ok(())
    }

    /// Saves the members durably.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn save_peers(&mut self, peers: &PeerState) -> Result<(), LogError> {
        self.trust.peers.clone_from(peers);
        let trust = self.trust.encode(&self.hash);
        let both = [(files::TRUST, &trust[..]), (files::PEERS, &peers.encode())];
        files::save_all(self.env.fs(), &self.dir, &both)?;
        self.marked = true;
        Ok(())
    }

    /// Marks the log as doubtful, and its term as lost with `forgot_term`. That is durable before
    /// the next entry or vote is.
    pub fn doubt(&mut self, forgot_term: bool) {
        self.marked &= self.trust.doubtful && self.trust.forgot_term == forgot_term;
        (self.trust.doubtful, self.trust.forgot_term) = (true, forgot_term);
    }

    /// Durably clears the doubtful mark.
    ///
    /// # Errors
    /// If that cannot be written.
    pub fn trust(&mut self) -> Result<(), LogError> {
        (self.trust.doubtful, self.trust.forgot_term) = (false, false);
        self.mark()
    }

    /// Whether the next entry needs no sync of `trust.idx` before it.
    pub fn is_marked(&self) -> bool {
        self.marked
    }

    /// Writes `trust.idx`.
    fn mark(&mut self) -> Result<(), LogError> {
        let trust = self.trust.encode(&self.hash);
        files::save_all(self.env.fs(), &self.dir, &[(files::TRUST, &trust)])?;
        self.marked = true;
        Ok(())
    }

    /// Adds an entry, which must be the next one. [`Log::flush`] writes it.
    ///
    /// # Errors
    /// If its index is not the next one, or it cannot be written.
    pub fn append(&mut self, entry: &AppendEntry, now_ns: i64) -> Result<(), LogError> {
        if !self.marked {
            self.mark()?;
        }
        let message = NewMessage { payload: entry.bytes(), ..Default::default() };
        Ok(self.entries.store().store_raw(message, entry.index(), now_ns, false)?)
    }

    /// Writes all appended entries, so that they survive a process crash.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn flush(&mut self) -> Result<(), LogError> {
        self.entries.store().flush()?;
        // The driver caches the entries that it still needs.
        if let Entries::File(store) = &mut self.entries {
            store.forget_flushed();
        }
        Ok(())
    }

    /// Writes all appended entries and returns the sync that makes them survive a power loss;
    /// `None` for a memory log.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn begin_sync(&mut self) -> Result<Option<SyncBatch>, LogError> {
        match &mut self.entries {
            Entries::File(store) => Ok(Some(store.begin_sync()?)),
            Entries::Memory(_) => Ok(None),
        }
    }

    /// Reads an entry.
    ///
    /// # Errors
    /// If the entry is missing or damaged.
    pub fn load(&mut self, index: u64) -> Result<AppendEntry, LogError> {
        self.entries.store().load(index, &mut self.message)?;
        Ok(AppendEntry::decode(Bytes::copy_from_slice(self.message.payload()))?)
    }

    /// Removes all entries after `last`.
    ///
    /// # Errors
    /// If files cannot be changed.
    pub fn truncate(&mut self, last: u64, now_ns: i64) -> Result<(), LogError> {
        self.cut(last, now_ns)
    }

    fn cut(&mut self, last: u64, now_ns: i64) -> Result<(), LogError> {
        let store = self.entries.store();
        if last > 0 && last < store.fast_state().first_seq {
            // Empty the store, but keep `last + 1` as the next index.
            store.truncate(0, now_ns)?;
            store.compact(last + 1)?;
            return Ok(());
        }
        Ok(store.truncate(last, now_ns)?)
    }

    /// A writer that can write a snapshot while another thread uses the log.
    pub fn snapshot_writer(&mut self) -> SnapshotWriter {
        self.writers += 1;
        let (env, dir, hash) = (self.env.clone(), self.dir.clone(), self.hash.clone());
        SnapshotWriter { env, dir, hash, number: self.writers }
    }

    /// Makes a written snapshot the saved one, and removes the entries that it covers. The core
    /// must still want it ([`crate::raft::core::Core::finish_snapshot`]).
    ///
    /// # Errors
    /// If files cannot be changed.
    pub fn adopt_snapshot(
        &mut self,
        writer: &SnapshotWriter,
        end: Position,
    ) -> Result<(), LogError> {
        self.name_snapshot(writer, end)?;
        writer.sync()?;
        self.trim(end).map(drop)
    }

    /// The first step of [`Log::adopt_snapshot`], for callers that release their lock during the
    /// second one, [`SnapshotWriter::sync`].
    ///
    /// # Errors
    /// If the file cannot be renamed.
    pub fn name_snapshot(
        &mut self,
        writer: &SnapshotWriter,
        end: Position,
    ) -> Result<(), LogError> {
        writer.publish(end)?;
        self.base = end;
        Ok(())
    }

    /// The last step of [`Log::adopt_snapshot`]; does nothing if a newer snapshot came meanwhile.
    /// Returns removed files, to be closed without a lock.
    ///
    /// # Errors
    /// If files cannot be changed.
    pub fn trim(&mut self, end: Position) -> Result<Vec<Arc<dyn File>>, LogError> {
        match &mut self.entries {
            _ if self.base != end => Ok(Vec::new()),
            // A log of one block is compacted exactly, so that quiet groups take little disk space.
            Entries::File(store) if store.blocks() > 1 && store.last_seq() >= end.index => {
                let files = store.trim_log(end.index + 1)?;
                snapshots::remove_older(self.env.fs(), &self.dir, end)?;
                Ok(files)
            }
            _ => self.cover(end).map(|()| Vec::new()),
        }
    }

    /// Removes the entries up to `end`, and older snapshots.
    fn cover(&mut self, end: Position) -> Result<(), LogError> {
        self.entries.store().compact(end.index + 1)?;
        self.base = end;
        Ok(snapshots::remove_older(self.env.fs(), &self.dir, end)?)
    }

    /// Saves a snapshot durably, then removes the entries that it covers, and those after it unless
    /// `keeps_rest`.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn save_snapshot(
        &mut self,
        snapshot: &Snapshot,
        keeps_rest: bool,
        now_ns: i64,
    ) -> Result<(), LogError> {
        let end = Position { term: snapshot.term, index: snapshot.index };
        let writer = self.snapshot_writer();
        writer.write(snapshot)?;
        if keeps_rest {
            return self.adopt_snapshot(&writer, end);
        }
        // If a crash leaves the old entries, their lower terms show that they do not follow the
        // snapshot.
        writer.publish(end)?;
        writer.sync()?;
        self.entries.store().truncate(0, now_ns)?;
        self.cover(end)
    }

    /// Reads the snapshot; `None` if there is none.
    ///
    /// # Errors
    /// If it cannot be read, or is damaged.
    pub fn load_snapshot(&self) -> Result<Option<Snapshot>, LogError> {
        Ok(snapshots::load(self.env.fs(), &self.dir, &self.hash, self.base)?)
    }

    /// The number of entries and their index range.
    pub fn state(&mut self) -> StreamState {
        self.entries.store().fast_state()
    }

    /// Whether the entries are on disk.
    pub fn is_in_files(&self) -> bool {
        matches!(self.entries, Entries::File(_))
    }

    /// Bytes of all entries.
    pub fn bytes(&mut self) -> u64 {
        self.entries.store().bytes()
    }

    /// Syncs and closes the log.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn stop(mut self) -> Result<(), LogError> {
        if let Some(batch) = self.begin_sync()? {
            batch.run().map_err(StoreError::Io)?;
        }
        self.trust.last = self.entries.store().last_seq();
        self.trust.running = false;
        self.entries.store().stop()?;
        if self.marked { self.mark() } else { Ok(()) }
    }

    /// Closes the log and removes the directory.
    ///
    /// # Errors
    /// If files cannot be removed.
    pub fn delete(mut self) -> Result<(), LogError> {
        self.entries.store().stop()?;
        let (fs, name) = (self.env.fs(), self.dir.file_name().unwrap_or_default());
        let leftover = self.dir.with_file_name(format!(".deleted.{}", name.display()));
        // A crash must not leave a part of the folder under its name: without its identity, nobody
        // could tell that it was deleted.
        fs.rename(&self.dir, &leftover).map_err(FileError::io(&self.dir))?;
        if let Some(parent) = self.dir.parent().filter(|_| self.trust.always_synced) {
            fs.sync_dir(parent).map_err(FileError::io(parent))?;
        }
        match fs.remove_dir_all(&leftover) {
            // A sweep of the logs' folder removes leftovers, too.
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
            removed => Ok(removed.map_err(FileError::io(&leftover))?),
        }
    }
}

/// Notes an entry that was read, if it is the next one.
fn add_entry(saved: &mut Saved, entry: AppendEntry) -> bool {
    use EntryKind::{AddPeer, PeerState, RemovePeer};
    let last = saved.terms.last();
    if entry.index() != last.index + 1 || entry.is_empty() || entry.header.term < last.term {
        return false;
    }
    saved.terms.push(entry.header.term);
    saved.commit = saved.commit.max(entry.header.commit);
    if entry.entries().any(|entry| matches!(entry.kind, PeerState | AddPeer | RemovePeer)) {
        saved.changes.push(entry);
    }
    true
}

/// Fails if nothing lists the members.
fn check_members(saved: &Saved) -> Result<(), LogError> {
    let known =
        |entry: &AppendEntry| entry.entries().any(|entry| entry.kind == EntryKind::PeerState);
    if saved.peers.peers.is_empty() && !saved.changes.iter().any(known) {
        return Err(LogError::NoPeers);
    }
    Ok(())
}

/// Whether a log that ends at `last` may lack acked entries. `before` is the content of `trust.idx`
/// at startup.
fn may_have_lost_entries(
    before: Option<&Trust>,
    options: &Options,
    last: u64,
    findings: &mut Vec<Finding>,
) -> bool {
    if let Some(before) = before {
        let other_boot = options.boot.is_none() || before.boot != options.boot;
        if before.running && !before.always_synced && other_boot {
            findings.push(Finding::Unsynced);
        }
        if before.last > last {
            findings.push(Finding::Shortened(before.last));
        }
    }
    // After a reboot, a torn last entry is harmless: it was not acked yet.
    let torn = before.is_some_and(|before| before.boot != options.boot);
    let harmless = |finding: &Finding| match finding {
        Finding::Repaired(fix) => match fix.damage.remedy {
            Remedy::Rewrite => true,
            Remedy::Cut => torn,
            _ => false,
        },
        _ => false,
    };
    before.is_some_and(|before| before.doubtful) || !findings.iter().all(harmless)
}

fn store_options(options: &Options) -> store::Options {
    // Upstream ignores `cipher` for Raft logs, and does not start with one in AES.
    let keys = options.keys.as_ref().map(|keys| Arc::new(keys.with_cipher(StoreCipher::ChaCha)));
    store::Options { keys, block_len_max: options.block_len_max }
}

fn open_entries(
    env: &Env,
    dir: &Path,
    options: &Options,
    now_ns: i64,
    findings: &mut Vec<Finding>,
) -> Result<Box<FileStore>, LogError> {
    let mut opened = FileStore::open(env, dir, store_options(options), now_ns)?;
    // Only damage gives a log limits. They have removed nothing yet, or the store would not open.
    let found = opened.store.config();
    if found.max_msgs > 0
        || found.max_bytes > 0
        || found.max_age.0 > 0
        || found.max_msgs_per_subject > 0
    {
        let sound =
            StreamConfig { metadata: found.metadata.clone(), ..config(dir, options.storage) };
        opened.store.update_config(&sound, now_ns)?;
    }
    // The member counts all entries that it starts with as persisted.
    if options.always_synced {
        opened.store.sync_recovered()?;
    }
    findings.extend(opened.fixes.into_iter().map(Finding::Repaired));
    Ok(Box::new(opened.store))
}

/// Moves the entries to another folder, so that nothing that may be of use is deleted.
fn set_aside(env: &Env, dir: &Path) -> Result<PathBuf, LogError> {
    let (fs, messages) = (env.fs(), dir.join(layout::MESSAGES));
    let kept = (1..)
        .map(|n| dir.join(format!("{}.damaged.{n}", layout::MESSAGES)))
        .find(|path| fs.metadata(path).is_err())
        .expect("one of all numbers is free");
    fs.rename(&messages, &kept).map_err(FileError::io(&kept))?;
    fs.create_dir_all(&messages).map_err(FileError::io(&messages))?;
    fs.sync_dir(dir).map_err(FileError::io(dir))?;
    Ok(kept)
}
