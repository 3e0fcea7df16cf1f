//! The messages of a stream, in files or in memory.

use super::JsAccount;
use super::losses::manifests;
use crate::jetstream::context::Context;
use crate::model::{FileStreamInfo, StorageType, StreamConfig, Time};
use crate::store::file::manifest::Manifest;
use crate::store::file::state::Gaps;
use crate::store::file::store::{FileStore, OpenError, Opened, Options, Watch};
use crate::store::memory::MemoryStore;
use crate::store::message;
use crate::store::redo::Redo;
use crate::store::stream::{Filter, NewMessage, StoreError, StoredMessage, StreamStore};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The messages of a stream.
pub enum Store {
    /// In files.
    File(Box<FileStore>),
    /// In memory.
    Memory(Box<MemoryStore>),
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File(_) => "File",
            Self::Memory(_) => "Memory",
        })
    }
}

/// Opens the manifest of the stream in `dir`. A single server's stream that was lost is being replaced by a new one.
fn open_manifest(account: &JsAccount, dir: &Path) -> Result<Arc<Manifest>, OpenError> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    account.forget_lost_stream(&name).map_err(StoreError::Io)?;
    Ok(manifests(&account.ctx, &account.account.name).open(&name)?)
}

impl Store {
    /// Creates an empty store. Blocks.
    pub(in crate::jetstream) fn create(
        account: &Arc<JsAccount>,
        config: &StreamConfig,
        created: Time,
    ) -> Result<Self, OpenError> {
        let (ctx, name) = (&account.ctx, &account.account.name);
        if config.storage == StorageType::Memory {
            account.forget_lost_stream(&config.name).map_err(StoreError::Io)?;
            let store = MemoryStore::new(&ctx.hub.env, config)?;
            return Ok(Self::Memory(Box::new(store)));
        }
        let info = FileStreamInfo { created, config: config.clone() };
        let options = Options { keys: ctx.keys(name), block_len_max: None };
        let dir = account.stream_dir(&config.name);
        let watch = Watch { manifest: Some(open_manifest(account, &dir)?), ..Watch::default() };
        let opened =
            FileStore::create_with(&ctx.hub.env, &dir, &info, options, ctx.now_ns(), watch)?;
        Ok(Self::opened(ctx, opened))
    }

    /// Opens the stream's folder if it has messages but no configuration. Blocks.
    pub(in crate::jetstream) fn adopt(
        account: &Arc<JsAccount>,
        config: &StreamConfig,
        created: Time,
    ) -> Result<Option<Self>, OpenError> {
        if config.storage == StorageType::Memory {
            return Ok(None);
        }
        let ctx = &account.ctx;
        let info = FileStreamInfo { created, config: config.clone() };
        let options = Options { keys: ctx.keys(&account.account.name), block_len_max: None };
        let dir = account.stream_dir(&config.name);
        let on_damage = &|found: &_| super::replica::mark_holes(ctx, &dir, found);
        let watch = Watch { manifest: Some(open_manifest(account, &dir)?), on_damage };
        let opened = FileStore::adopt(&ctx.hub.env, &dir, &info, options, ctx.now_ns(), watch)?;
        Ok(opened.map(|opened| Self::opened(ctx, opened)))
    }

    /// Opens the store in a folder. Also returns its configuration and creation time. Blocks.
    pub(in crate::jetstream) fn open(
        account: &Arc<JsAccount>,
        dir: &Path,
    ) -> Result<(Self, StreamConfig, Time), OpenError> {
        let ctx = &account.ctx;
        // A stream that could not sync its files when it stopped has left its records.
        ctx.log.redo().map(|log| log.replay(dir)).transpose()?;
        let options = Options { keys: ctx.keys(&account.account.name), block_len_max: None };
        let on_damage = &|found: &_| super::replica::mark_holes(ctx, dir, found);
        let watch = Watch { manifest: Some(open_manifest(account, dir)?), on_damage };
        let opened = FileStore::open_with(&ctx.hub.env, dir, options, ctx.now_ns(), watch)?;
        let (config, created) = (opened.store.config().clone(), opened.store.created());
        Ok((Self::opened(ctx, opened), config, created))
    }

    /// Logs the damage that recovery found.
    fn opened(ctx: &Context, opened: Opened) -> Self {
        let name = opened.store.config().name.clone();
        for fix in &opened.fixes {
            ctx.hub.log.warn(format_args!("Stream '{name}' has damage in {fix}"));
        }
        Self::file(opened.store)
    }

    /// Has the server's log make its writes durable, after a sync of what a killed process has written: a
    /// publisher's retry is acknowledged as a duplicate, without a write or a sync of its own. Blocks.
    pub(super) fn begin_logging(&mut self, ctx: &Context) -> Result<(), StoreError> {
        match (self, ctx.log.redo()) {
            (Self::File(store), None) if ctx.options.load().sync_always => store.sync_recovered(),
            (Self::File(store), log @ Some(_)) => store.use_log(log),
            _ => Ok(()),
        }
    }

    /// Its records in the server's log.
    pub(super) fn redo(&self) -> Option<&Redo> {
        match self {
            Self::File(store) => store.redo(),
            Self::Memory(_) => None,
        }
    }

    /// The manifest of a stream in files.
    pub(super) fn manifest(&self) -> Option<&Arc<Manifest>> {
        match self {
            Self::File(store) => store.manifest(),
            Self::Memory(_) => None,
        }
    }

    fn file(mut store: FileStore) -> Self {
        store.leave_spent_blocks();
        Self::File(Box::new(store))
    }

    /// The store behind its common interface.
    pub fn get(&self) -> &dyn StreamStore {
        match self {
            Self::File(store) => &**store,
            Self::Memory(store) => &**store,
        }
    }

    /// Mutable version of [`Store::get`]; loading messages needs it too.
    pub fn get_mut(&mut self) -> &mut dyn StreamStore {
        match self {
            Self::File(store) => &mut **store,
            Self::Memory(store) => &mut **store,
        }
    }

    /// The sequences of its messages.
    pub(in crate::jetstream) fn held(&self) -> Gaps {
        match self {
            Self::File(store) => store.held(),
            Self::Memory(store) => store.held(),
        }
    }

    /// Whether the file store needs maintenance soon.
    pub(in crate::jetstream) fn wants_maintenance(&self) -> bool {
        matches!(self, Self::File(store) if store.wants_maintenance())
    }

    /// Copies all messages of `from` into this empty store, unless they take more than `memory` bytes. Blocks.
    pub(in crate::jetstream) fn copy(
        &mut self,
        from: &mut Self,
        memory: u64,
        now_ns: i64,
    ) -> Result<(), StoreError> {
        let (from, to) = (from.get_mut(), self.get_mut());
        let state = from.fast_state();
        if state.first_seq > 1 {
            to.compact(state.first_seq)?;
        }
        let mut message = StoredMessage::default();
        let mut next = state.first_seq.max(1);
        loop {
            match from.load_next(Filter::All, next, &mut message) {
                Err(StoreError::Eof) => break,
                loaded => loaded?,
            }
            if message.seq > next {
                to.skip_many(next, message.seq - next, message.time_ns)?;
            }
            let new = NewMessage {
                subject: message.subject(),
                headers: message.headers(),
                payload: message.payload(),
                ttl_s: message::ttl_s(message.headers()),
            };
            to.store_raw(new, message.seq, message.time_ns, false)?;
            if to.footprint() as u64 > memory {
                return Err(StoreError::MaxBytes);
            }
            next = message.seq + 1;
        }
        if state.last_seq >= next {
            to.skip_many(next, state.last_seq + 1 - next, now_ns)?;
        }
        let sources = from.sources_state();
        to.track_sources(&Vec::from_iter(sources.0.keys().cloned()));
        to.apply_sources_state(&sources)?;
        to.adopt_ids(from.ids().after(0).collect())
    }

    /// Saves the state for the next start. Blocks.
    pub(in crate::jetstream) fn stop(&mut self) -> Result<(), StoreError> {
        match self {
            Self::File(store) => store.stop(),
            Self::Memory(store) => store.stop(),
        }
    }

    /// Deletes the store with all its data, and its folder's records in the server's log. Blocks.
    pub(in crate::jetstream) fn delete(&mut self, ctx: &Context) -> Result<(), StoreError> {
        match self {
            Self::File(store) => {
                let dir = store.dir().to_owned();
                store.delete().and_then(|()| Ok(ctx.log.forget(&dir)?))
            }
            Self::Memory(store) => store.delete(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;

    #[test]
    fn a_copy_ends_with_the_memory() {
        let config = StreamConfig { storage: StorageType::Memory, ..StreamConfig::default() };
        let new =
            || Store::Memory(Box::new(MemoryStore::new(&Env::simulated(1), &config).unwrap()));
        let (mut from, message) = (new(), NewMessage { subject: b"a", ..NewMessage::default() });
        (0..1000).for_each(|_| _ = from.get_mut().store(message, 1).unwrap());
        let needed = from.get().footprint() as u64;
        assert!(new().copy(&mut from, needed, 1).is_ok());
        assert!(matches!(new().copy(&mut from, needed / 2, 1), Err(StoreError::MaxBytes)));
    }
}
