//! A group's log inside the write-ahead log that all groups of a server share.
//!
//! Changes are only appended; the driver flushes and syncs the [`Wal`]. A memory log keeps its entries
//! and its snapshot out of it.

mod convert;
mod switch;

pub use switch::{Layout, Note};

use super::files::Trust;
use super::{Finding, LogError, Opened, add_entry, snapshots};
use crate::model::{FileStreamInfo, StorageType, StreamState, Time};
use crate::raft::core::{Position, Saved, Snapshot, Terms};
use crate::raft::wire::{AppendEntry, DecodeError, PeerId, PeerState};
use crate::store::file::files::FileError;
use crate::store::file::hash::KeyedHash;
use crate::store::wal::{Appended, LogId, Loss, Stored, Wal};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

// The slots of a group's values, which have the bytes of the corresponding files. `Note` has the next.
/// `meta.inf`; a memory log has none.
const INFO: u8 = 0;
/// `trust.idx`: term, vote, members and doubt.
const STATE: u8 = 1;
const SNAPSHOT: u8 = 2;

/// What a memory log loses with its process.
#[derive(Default)]
struct Memory {
    entries: VecDeque<Bytes>,
    snapshot: Option<Snapshot>,
}

/// A group's part of the shared log. Its methods fail when the [`Wal`] does.
pub struct SharedLog {
    wal: Arc<Wal>,
    id: LogId,
    name: String,
    hash: KeyedHash,
    memory: Option<Memory>,
    trust: Trust,
    /// The indexes of the snapshot and of the last entry.
    base: u64,
    last: u64,
    bytes: u64,
    /// See [`SharedLog::needs_sync`].
    needs_sync: bool,
    /// When this process appended the first entry to the empty log, and the last one.
    times: [Time; 2],
}

impl SharedLog {
    /// Creates a group's log, in the place of any other. `info` has its name and storage type.
    pub fn create(wal: &Wal, info: &FileStreamInfo, peers: &PeerState) -> Result<(), LogError> {
        let trust = Trust { peers: peers.clone(), ..Trust::default() };
        let in_files = Some(info).filter(|info| info.config.storage == StorageType::File);
        create(wal, &info.config.name, in_files, &trust).map(drop)
    }

    /// Opens a group's log. Removes the entries that follow damage, and reports it.
    ///
    /// # Errors
    /// [`LogError::NoPeers`] if there is no such log, or nothing in it lists the members.
    pub fn open(
        wal: &Arc<Wal>,
        name: &str,
        storage: StorageType,
    ) -> Result<Opened<Self>, LogError> {
        let mut opened = Self::read(wal, name, storage)?;
        let log = &mut opened.log;
        // A power cut takes no entry that a folder depends on, but damage may.
        if opened.findings.iter().any(|finding| !matches!(finding, Finding::Unsynced))
            && wal.value(log.id, Note::History as u8)? != Stored::Missing
        {
            wal.put(log.id, Note::History as u8, &[])?;
        }
        if opened.saved.doubtful {
            log.save_state()?;
            wal.forget_loss(log.id)?;
        }
        if opened.findings.iter().any(|finding| matches!(finding, Finding::SharedSnapshot)) {
            wal.put(log.id, SNAPSHOT, &[])?;
        }
        if wal.extent(log.id).is_some_and(|it| it.first <= log.base || it.last > log.last) {
            wal.trim(log.id, log.base)?;
            wal.truncate(log.id, log.last)?;
        }
        log.count_bytes();
        wal.flush_unless_synced()?;
        Ok(opened)
    }

    /// Like [`SharedLog::open`], without any change.
    fn read(wal: &Arc<Wal>, name: &str, storage: StorageType) -> Result<Opened<Self>, LogError> {
        let (id, hash) = (wal.find(name).ok_or(LogError::NoPeers)?, KeyedHash::named(name));
        let (loss, mut findings) = (wal.loss(id)?, Vec::new());
        findings.extend(loss.map(|loss| match loss {
            Loss::Unsynced => Finding::Unsynced,
            Loss::Damage => Finding::SharedRecords,
        }));
        let trust = wal.value(id, STATE)?.sound().and_then(|bytes| Trust::verified(&bytes, &hash));
        let stored = wal.value(id, SNAPSHOT)?;
        findings.extend((stored == Stored::Damaged).then_some(Finding::SharedSnapshot));
        let snapshot = stored.sound().and_then(|bytes| snapshots::decode(&bytes, &hash));
        let base = snapshot
            .as_ref()
            .map_or(Position::default(), |it| Position { term: it.term, index: it.index });
        let mut saved = Saved { terms: Terms::new(base), commit: base.index, ..Saved::default() };
        for index in base.index + 1..=wal.extent(id).map_or(0, |extent| extent.last) {
            let entry =
                wal.entry(id, index)?.sound().and_then(|it| AppendEntry::decode(it.into()).ok());
            // Damage may have brought back a truncated entry, which its successor does not name.
            let is_linked = |entry: &AppendEntry| {
                loss != Some(Loss::Damage) || entry.header.prev_term == saved.terms.last().term
            };
            if !entry.filter(is_linked).is_some_and(|entry| add_entry(&mut saved, entry)) {
                findings.push(Finding::Entry(index));
                break;
            }
        }
        let last = saved.terms.last();
        saved.forgot_vote =
            loss == Some(Loss::Damage) || trust.as_ref().is_none_or(|it| it.vote.0 < last.term);
        findings.extend(saved.forgot_vote.then_some(Finding::Vote));
        let mut trust = trust.unwrap_or_default();
        let memory = (storage == StorageType::Memory).then(Memory::default);
        // A memory log with a saved term was lost when the previous process ended.
        trust.doubtful |= !findings.is_empty() || memory.is_some() && trust.vote.0 > 0;
        if saved.forgot_vote {
            // An outdated vote must not pass for the last one after a restart or an export.
            (trust.vote, trust.forgot_term) = ((0, None), true);
        }
        (saved.term, saved.vote) = trust.vote;
        (saved.doubtful, saved.forgot_term) = (trust.doubtful, trust.forgot_term);
        saved.peers = snapshot.as_ref().map_or(&trust.peers, |snapshot| &snapshot.peers).clone();
        super::check_members(&saved)?;
        let (wal, name, times) = (wal.clone(), name.to_owned(), Default::default());
        let log = Self {
            wal,
            id,
            name,
            hash,
            memory,
            trust,
            base: base.index,
            last: last.index,
            bytes: 0,
            needs_sync: false,
            times,
        };
        Ok(Opened { log, saved, snapshot, findings })
    }

    fn save_state(&self) -> Result<(), LogError> {
        let state = self.trust.encode(&self.hash);
        match self.memory {
            // So an open log in memory never waits for the disk.
            Some(_) => self.wal.put_later(self.id, STATE, state),
            None => self.wal.put(self.id, STATE, &state)?,
        }
        Ok(())
    }

    /// Saves term and vote. They are durable after the next sync.
    pub fn save_vote(&mut self, term: u64, vote: Option<PeerId>) -> Result<(), LogError> {
        self.trust.vote = (term, vote);
        self.save_state()
    }

    /// Saves the members. They are durable after the next sync.
    pub fn save_peers(&mut self, peers: &PeerState) -> Result<(), LogError> {
        self.trust.peers.clone_from(peers);
        self.save_state()
    }

    /// Marks the log as doubtful, and its term as lost with `forgot_term`.
    pub fn doubt(&mut self, forgot_term: bool) -> Result<(), LogError> {
        (self.trust.doubtful, self.trust.forgot_term) = (true, forgot_term);
        self.save_state()
    }

    /// Clears the doubtful mark.
    pub fn trust(&mut self) -> Result<(), LogError> {
        (self.trust.doubtful, self.trust.forgot_term) = (false, false);
        self.save_state()
    }

    /// Adds the next entry.
    pub fn append(&mut self, entry: &AppendEntry, now_ns: i64) -> Result<(), LogError> {
        self.append_with(entry, now_ns, Wal::append)
    }

    /// Adds the next entry, which no client waits for; see [`Wal::append_upkeep`].
    pub fn append_upkeep(&mut self, entry: &AppendEntry, now_ns: i64) -> Result<(), LogError> {
        self.append_with(entry, now_ns, Wal::append_upkeep)
    }

    fn append_with(
        &mut self,
        entry: &AppendEntry,
        now_ns: i64,
        append: fn(&Wal, LogId, u64, &[u8]) -> Result<Appended, FileError>,
    ) -> Result<(), LogError> {
        assert_eq!(entry.index(), self.last + 1, "entries are appended in order");
        self.bytes += match &mut self.memory {
            Some(memory) => {
                // A copy, since the original may have spare capacity.
                memory.entries.push_back(Bytes::copy_from_slice(entry.bytes()));
                size_in_memory(entry.bytes())
            }
            None => {
                let appended = append(&self.wal, self.id, entry.index(), entry.bytes())?;
                self.needs_sync = appended.needs_sync;
                appended.bytes
            }
        };
        self.times[usize::from(self.last > self.base)..].fill(Time::from_unix_ns(now_ns));
        self.last += 1;
        Ok(())
    }

    /// Reads an entry. Fails if it is missing or damaged.
    pub fn load(&self, index: u64) -> Result<AppendEntry, LogError> {
        let bytes = match &self.memory {
            Some(memory) => index
                .checked_sub(self.base + 1)
                .and_then(|at| memory.entries.get(at as usize).cloned()),
            None => self.wal.entry(self.id, index)?.sound().map(Bytes::from),
        };
        Ok(AppendEntry::decode(bytes.ok_or(DecodeError)?)?)
    }

    /// Removes all entries after `last`.
    pub fn truncate(&mut self, last: u64) -> Result<(), LogError> {
        self.last = last.clamp(self.base, self.last);
        match &mut self.memory {
            Some(memory) => memory.entries.truncate((self.last - self.base) as usize),
            None => self.wal.truncate(self.id, self.last)?,
        }
        self.count_bytes();
        Ok(())
    }

    /// Saves a snapshot, and removes the entries that it covers, and those after it unless `keeps_rest`.
    pub fn save_snapshot(&mut self, snapshot: &Snapshot, keeps_rest: bool) -> Result<(), LogError> {
        assert!(snapshot.index >= self.base, "snapshots never go back");
        if !keeps_rest {
            self.truncate(snapshot.index)?;
        }
        if let Some(memory) = &mut self.memory {
            memory.entries.drain(..(snapshot.index.min(self.last) - self.base) as usize);
            memory.entries.shrink_to_fit();
            memory.snapshot = Some(snapshot.clone());
        } else {
            self.wal.put(self.id, SNAPSHOT, &snapshots::encode(snapshot, &self.hash))?;
            self.wal.trim(self.id, snapshot.index)?;
            self.flush()?;
        }
        (self.base, self.last) = (snapshot.index, self.last.max(snapshot.index));
        self.count_bytes();
        Ok(())
    }

    /// Reads the snapshot; `None` if there is none, or it is damaged.
    pub fn load_snapshot(&self) -> Result<Option<Snapshot>, LogError> {
        Ok(match &self.memory {
            Some(memory) => memory.snapshot.clone(),
            None => self
                .wal
                .value(self.id, SNAPSHOT)?
                .sound()
                .and_then(|it| snapshots::decode(&it, &self.hash)),
        })
    }

    /// See [`Wal::flush_unless_synced`].
    pub fn flush(&self) -> Result<(), LogError> {
        Ok(self.wal.flush_unless_synced()?)
    }

    fn count_bytes(&mut self) {
        self.bytes = match &self.memory {
            Some(memory) => memory.entries.iter().map(size_in_memory).sum(),
            None => self.wal.extent(self.id).map_or(0, |extent| extent.bytes),
        };
    }

    /// The number of entries and their index range.
    pub fn state(&self) -> StreamState {
        StreamState {
            messages: self.last - self.base,
            bytes: self.bytes,
            first_seq: if self.last == 0 { 0 } else { self.base + 1 },
            first_ts: self.times[0],
            last_seq: self.last,
            last_ts: self.times[1],
            ..StreamState::default()
        }
    }

    /// Whether the entries are on disk.
    pub fn is_in_files(&self) -> bool {
        self.memory.is_none()
    }

    /// Bytes of all entries.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the last entry may be acknowledged only after a sync.
    pub fn needs_sync(&self) -> bool {
        self.needs_sync
    }

    /// Closes the log.
    pub fn stop(self) -> Result<(), LogError> {
        self.flush()
    }

    /// Removes the log.
    pub fn delete(self) -> Result<(), LogError> {
        self.wal.delete(&self.name)?;
        self.flush()
    }
}

fn size_in_memory(entry: &Bytes) -> u64 {
    (size_of::<Bytes>() + entry.len()) as u64
}

fn create(
    wal: &Wal,
    name: &str,
    info: Option<&FileStreamInfo>,
    trust: &Trust,
) -> Result<LogId, LogError> {
    let (info, state) = (info.map(FileStreamInfo::encode), trust.encode(&KeyedHash::named(name)));
    let info = info.as_deref().map(|info| (INFO, info));
    Ok(wal.create(name, &Vec::from_iter(info.into_iter().chain([(STATE, &state[..])])))?)
}
