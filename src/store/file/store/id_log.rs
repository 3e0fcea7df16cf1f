//! Keeps the ids within the duplicate window over a restart.
//!
//! A start reads them from the records, those of removed messages too. Before a record leaves its
//! file, its id goes to `ids.log`. A stream whose messages outlast the window never writes one,
//! unless it has lasting ids: those go there when their window ends, since a start reads no older records.
//! The first one goes there at once, which tells a start to look for them.

use super::super::{files, id_file, layout};
use super::disk::{FILE_MODE, gone};
use super::{FileStore, OpenError};
use crate::base::fs::OpenMode;
use crate::base::long_step;
use crate::store::ids::KnownId;
use crate::store::message;
use crate::store::stream::StoreError;

/// The file is written anew when it is this many times as long as the ids in the window,
const LEN_FACTOR: u64 = 4;
/// and longer than this.
const LEN_MIN: u64 = 256 << 10;

/// How long after it is due a lasting id may still be unsaved, in nanoseconds.
const LATE_NS: i64 = 10_000_000_000;

/// What `ids.log` holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdLog {
    /// Its length; 0 if there is no such file.
    len: u64,
    /// It has the ids up to this sequence.
    last_seq: u64,
    /// Whether a lasting id is among them.
    has_lasting: bool,
}

impl FileStore {
    /// Saves the ids, if one may be nowhere but in a record up to `seq`.
    pub(super) fn keep_ids(&mut self, seq: u64) -> Result<(), StoreError> {
        if self.ids.after(self.id_log.last_seq).next().is_none_or(|first| first.seq > seq) {
            return Ok(());
        }
        let needed = (self.ids.len() * KnownId::LEN) as u64;
        if self.id_log.len == 0 || self.id_log.len > LEN_MIN.max(LEN_FACTOR * needed) {
            return self.rewrite_ids();
        }
        let Some((record, id_log)) = self.ids_record(self.id_log)? else { return Ok(()) };
        let mode = OpenMode { write: true, create: true, mode: FILE_MODE, ..OpenMode::default() };
        let file = self.disk.env.fs().open(&self.dir.join(layout::IDS), mode)?;
        file.write_at(&record, self.id_log.len)?;
        file.sync_data()?;
        self.id_log = id_log;
        Ok(())
    }

    /// Durably replaces the file by the ids that are known now.
    pub(super) fn rewrite_ids(&mut self) -> Result<(), StoreError> {
        let path = self.dir.join(layout::IDS);
        if let Some((record, id_log)) = self.ids_record(IdLog::default())? {
            self.replace(&path, &record)?;
            self.id_log = id_log;
        } else if self.id_log.len > 0 {
            gone(self.disk.env.fs().remove_file(&path))?;
            self.disk.env.fs().sync_dir(&self.dir)?;
            self.id_log = IdLog::default();
        }
        Ok(())
    }

    /// The record of the ids that `log` lacks, and what it holds with that. A full disk gets none,
    /// since removals are what makes room.
    fn ids_record(&mut self, mut log: IdLog) -> Result<Option<(Vec<u8>, IdLog)>, StoreError> {
        let len = self.ids.after(log.last_seq).count() * KnownId::LEN;
        if len == 0 || !self.disk.env.space().has_room_for(len as u64) {
            return Ok(None);
        }
        // The id of a message that a power cut takes would turn its retry away.
        self.sync_now()?;
        long_step::count(len / long_step::BYTES_PER_UNIT);
        let mut body = Vec::with_capacity(len);
        for known in self.ids.after(log.last_seq) {
            known.encode(&mut body);
            log.last_seq = known.seq;
            log.has_lasting |= known.is_lasting();
        }
        let record = id_file::record(&self.sealed(body));
        log.len += record.len() as u64;
        Ok(Some((record, log)))
    }

    /// Forgets the ids after `seq`, before these sequences are used again.
    pub(super) fn truncate_ids(&mut self, seq: u64) -> Result<(), StoreError> {
        self.ids.truncate(seq);
        if self.id_log.last_seq > seq { self.rewrite_ids() } else { Ok(()) }
    }

    /// See [`crate::store::stream::StreamStore::expire_ids`].
    pub(super) fn expire_ids_at(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError> {
        let next = self.ids.forget(self.config.duplicate_window.0, now_ns);
        if self.ids.is_empty() {
            self.rewrite_ids()?;
        } else if self.id_log.has_lasting {
            self.keep_ids(self.ids.last_aged_seq())?;
        } else {
            self.keep_ids(self.ids.last_lasting_seq())?;
        }
        Ok(next)
    }

    /// Reads the ids from `ids.log` and from later records.
    pub(super) fn recover_ids(&mut self, now_ns: i64) -> Result<(), OpenError> {
        let (mut found, is_sound) = self.read_id_log()?;
        let (saved, last_seq) = (self.id_log.last_seq, self.totals.last_seq);
        let since_ns = now_ns.saturating_sub(self.config.duplicate_window.0);
        // How long before the last message a lasting id can be that the file lacks.
        let unsaved_ns = match self.id_log.has_lasting {
            true => Some(self.config.duplicate_window.0.saturating_add(LATE_NS)),
            false => (!self.has_trusted_index).then_some(LATE_NS),
        };
        let read_since_ns =
            unsaved_ns.map_or(since_ns, |ns| since_ns.min(self.totals.last_ns.saturating_sub(ns)));
        let mut has_unplaced = false;
        let is_recent = self.config.duplicate_window.0 > 0 && self.totals.last_ns > read_since_ns;
        let count = if is_recent { self.blocks.len() } else { 0 };
        for (at, block) in self.blocks.iter_mut().enumerate().take(count) {
            // An empty block loses its sequences and times on restart, so it is always read.
            if block.messages > 0 && (block.last.0 <= saved || block.last.1 <= read_since_ns) {
                continue;
            }
            let before = found.len();
            block.for_each_message_record(&mut self.disk, |record| {
                if record.seq > saved
                    && let Some(id) = message::id(record.headers)
                {
                    found.push(KnownId::new(id, record.seq, record.time_ns));
                }
            })?;
            has_unplaced |= found[before..].iter().any(|known| known.seq > block.last.0);
            if at + 1 < count {
                block.release(&mut self.disk);
            }
        }
        let counts = |known: &KnownId| known.counts_since(since_ns) && known.seq <= last_seq;
        self.ids.merge(found.into_iter().filter(counts));
        if !is_sound || saved > last_seq || has_unplaced {
            self.rewrite_ids()?;
        }
        Ok(())
    }

    /// The sound ids in the file, and whether those are all.
    fn read_id_log(&mut self) -> Result<(Vec<KnownId>, bool), OpenError> {
        let file = files::read_if_there(self.disk.env.fs(), &self.dir.join(layout::IDS))?;
        let file = file.unwrap_or_default();
        let (ids, is_sound) = id_file::read(&file, self.key.as_ref());
        let found: Vec<_> = KnownId::decode_all(&ids).collect();
        let last_seq = found.last().map_or(0, |known| known.seq);
        let has_lasting = found.iter().any(KnownId::is_lasting);
        self.id_log = IdLog { len: file.len() as u64, last_seq, has_lasting };
        Ok((found, is_sound))
    }
}
