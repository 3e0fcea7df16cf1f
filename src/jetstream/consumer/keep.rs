//! The state of a consumer on disk.
//!
//! The state is written at most 100 ms after a change, and before an acknowledgement is confirmed.
//! With order per key, it is also written before a message is sent.
//!
//! Blocking threads write it; one write covers all changes and all waiting clients. It costs as
//! much as the changes, since the store appends them to a journal.

use super::core::Unsaved;
use super::outlet::answer;
use super::{Consumer, State};
use crate::broker::Posts;
use crate::broker::posts::Mark;
use crate::jetstream::common::kept_reply::KeptReply;
use crate::jetstream::stream::Stream;
use crate::model::{ConsumerConfig, ConsumerState, FileConsumerInfo, StorageType};
use crate::store::consumer::ConsumerStore;
use crate::store::consumer::core::validate;
use crate::store::file::consumer_store::{self, FileConsumerStore, Place};
use crate::store::file::consumers::{self, ConsumerError};
use crate::store::file::layout;
use crate::store::stream::StoreError;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// Whether a consumer lives in memory, without files.
pub(super) fn is_volatile(stream: &Stream, config: &ConsumerConfig) -> bool {
    stream.config().storage == StorageType::Memory || config.mem_storage || config.direct
}

/// Opens or creates a consumer's files. Blocks.
pub(super) fn open(stream: &Stream, info: &FileConsumerInfo) -> Result<FileConsumerStore, String> {
    let account = stream.account.upgrade().ok_or("the account is gone")?;
    let dir = account.dir().join(&stream.name);
    let env = stream.ctx.hub.env.clone();
    let keys = stream.ctx.keys(&account.account.name);
    let place = || {
        let env = env.clone();
        Place {
            fs: env.shared_fs(),
            stream_dir: &dir,
            keys: keys.as_deref(),
            entropy: Box::new(move |buf| env.entropy(buf)),
            durable: stream.ctx.options.load().sync_always,
        }
    };
    let folder = layout::consumer(&dir, &info.name);
    let opened = match FileConsumerStore::open_unsynced(place(), info) {
        // The consumer is being created again: `info` replaces the file, and the state stays.
        Err(e) if e.is_damage_in(layout::META) => {
            let renamed =
                env.fs().rename(&folder.join(layout::META), &folder.join(layout::DAMAGED_META));
            renamed.map_err(|e| e.to_string())?;
            FileConsumerStore::open(place(), info)
        }
        opened => opened,
    };
    let problem = match opened {
        Err(e) if e.is_damage_in(layout::CONSUMER_STATE) => e.to_string(),
        Err(e) => return Err(e.to_string()),
        // The file has no checksum, so damage may only show as a state that contradicts itself.
        Ok(kept) => match kept.core().and_then(|core| validate(core.state())) {
            Ok(()) => return Ok(kept),
            Err(e) => format!("{}: {e}", folder.join(layout::CONSUMER_STATE).display()),
        },
    };
    // Start over without the damaged state: redelivering is better than never delivering.
    let aside = consumer_store::set_state_aside(env.fs(), &dir, &info.name);
    let aside = aside.map_err(|e| e.to_string())?;
    stream.ctx.hub.log.error(format_args!(
        "{problem}. Consumer '{} > {}' begins anew, and the file is kept as {}",
        stream.name,
        info.name,
        aside.display()
    ));
    FileConsumerStore::open(place(), info).map_err(|e| e.to_string())
}

/// The saved state, if the consumer has delivered or skipped a message.
pub(super) fn state(kept: &FileConsumerStore) -> Option<ConsumerState> {
    let core = kept.core().ok().filter(|_| kept.has_state())?;
    Some(core.state().clone())
}

/// A consumer's name, and its configuration or why that is unreadable.
type Found = (String, Result<FileConsumerInfo, String>);

/// The consumers that a stream has on disk; `None` if they cannot be listed. Blocks.
pub(super) fn find(stream: &Stream) -> Option<Vec<Found>> {
    let account = stream.account.upgrade()?;
    let (fs, log) = (stream.ctx.hub.env.fs(), &stream.ctx.hub.log);
    let dir = account.dir().join(&stream.name);
    if let Err(e) = consumer_store::remove_deleted(fs, &dir) {
        log.warn(format_args!("Deleted consumers of stream '{}' are left: {e}", stream.name));
    }
    let keys = stream.ctx.keys(&account.account.name);
    // In a cluster the assignment has the configuration, and creates the consumer again with its
    // state.
    let set_aside = |path: &Path, problem: &dyn Display| {
        log.warn(format_args!("{}: {problem}", path.display()));
        let is_aside = fs.rename(path, &path.with_file_name(layout::DAMAGED_META)).is_ok();
        // A power cut could bring the file back without the checksum that exposes it.
        if let Some(Err(e)) = path.parent().map(|folder| fs.sync_dir(folder)) {
            log.warn(format_args!("{}: {e}", path.display()));
        }
        is_aside
    };
    let assigned = |name: &str| account.node()?.consumer(&account.account.name, &stream.name, name);
    let is_replaced = |found: &consumers::Consumer| match &found.info {
        _ if !stream.ctx.is_clustered() => false,
        Err(ConsumerError::Meta { path, source }) => set_aside(path, source),
        // Decryption has checked an encrypted file.
        Ok(info) if !found.sum_matches && keys.is_none() => {
            let Some(assigned) = assigned(&found.name) else { return false };
            let folder = layout::consumer(&dir, &found.name);
            // An empty checksum only shows a power loss, so the assignment has to judge. Another time
            // may be a predecessor's, and is needed to tell the two apart.
            let has_sum = fs.metadata(&folder.join(layout::META_SUM)).is_ok_and(|sum| sum.len > 0);
            let is_wrong = info.created.is_zero()
                || info.created == assigned.created && info.config != assigned.named_config();
            (has_sum || is_wrong)
                && set_aside(&folder.join(layout::META), &"does not match its checksum")
        }
        other => matches!(other, Err(ConsumerError::File(e)) if e.is_not_found()),
    };
    // A crash while a consumer is being created leaves a folder without these files.
    let is_unfinished = |found: &consumers::Consumer| {
        let folder = layout::consumer(&dir, &found.name);
        let lacks = |file: &str| {
            fs.metadata(&folder.join(file)).is_err_and(|e| e.kind() == ErrorKind::NotFound)
        };
        found.info.is_err() && lacks(layout::META) && lacks(layout::CONSUMER_STATE)
    };
    // A power loss before the first sync leaves these files empty. The name is then free again.
    let is_removed = |found: &consumers::Consumer| {
        let folder = layout::consumer(&dir, &found.name);
        let len = |file: &str| fs.metadata(&folder.join(file)).map(|file| file.len).ok();
        let is_empty = found.info.is_err()
            && len(layout::META) == Some(0)
            && len(layout::META_SUM).is_none_or(|len| len == 0);
        if is_empty {
            log.warn(format_args!(
                "Consumer '{} > {}' was not on the disk yet when the machine stopped; create it again",
                stream.name, found.name
            ));
        }
        is_empty && consumer_store::delete_folder(fs, &folder, &found.name, false).is_ok()
    };
    match consumers::consumers(fs, &dir, &stream.name, keys.as_deref()) {
        Ok(found) => Some(
            found
                .into_iter()
                .filter(|found| !is_unfinished(found) && !is_replaced(found) && !is_removed(found))
                .map(|found| (found.name, found.info.map_err(|e| e.to_string())))
                .collect(),
        ),
        Err(e) => {
            log.error(format_args!("Consumers of stream '{}' cannot be read: {e}", stream.name));
            None
        }
    }
}

/// Removes the files. Blocks.
pub(super) fn delete(kept: &mut FileConsumerStore) -> Result<(), StoreError> {
    kept.delete()
}

impl Consumer {
    /// Writes its state. Blocks.
    pub(in crate::jetstream) fn save_now(&self) -> Result<(), StoreError> {
        match &mut *self.kept.lock() {
            Some(kept) => {
                self.state.lock().core.forget_saved();
                kept.save(&self.snapshot())
            }
            None => Ok(()),
        }
    }

    /// Syncs its folder if that is new. Blocks.
    pub(super) fn sync_creation(&self) {
        let mut kept = self.kept.lock();
        if let Some(kept) = kept.as_mut().filter(|_| !self.state.lock().closed)
            && let Err(e) = kept.sync_creation()
        {
            self.warn_unsaved(&e.into());
        }
    }

    /// Starts saving the state on a blocking thread.
    pub(super) fn save_soon(self: &Arc<Self>, state: &mut State) {
        if !std::mem::replace(&mut state.saving, true) {
            let consumer = self.clone();
            self.spawn_blocking(move || consumer.save());
        }
    }

    /// Holds back what was posted since `mark` until the state is written. After a kill, the
    /// consumer would otherwise not know which keys are out.
    pub(super) fn send_after_save(
        self: &Arc<Self>,
        state: &mut State,
        mark: Mark,
        posts: &mut Posts,
    ) {
        let output = posts.split_off(mark);
        match state.unsent.is_empty() {
            true => *state.unsent = output,
            false => state.unsent.append(output),
        }
        self.save_soon(state);
    }

    /// Runs blocking work on the threads of the consumer's account.
    pub(super) fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        match self.stream.upgrade() {
            Some(stream) => stream.spawn_blocking(work),
            None => self.ctx.tasks.spawn_blocking(work),
        }
    }

    /// Writes the state, and again while it changes or clients wait for it. Blocks.
    fn save(self: &Arc<Self>) {
        loop {
            let mut kept = self.kept.lock();
            let (unsaved, is_due, confirm, unsent) = {
                let (now, wall_ns) = (self.now(), self.ctx.now_ns());
                let mut state = self.state.lock();
                // The deadline outlasts a write for confirmations, which only appends.
                let is_due = state.save_at.take_if(|at| at.0 as i64 <= now).is_some();
                let confirm = state.confirm.take();
                let unsent = state.unsent.take();
                if !is_due && confirm.is_empty() && unsent.is_empty() {
                    state.saving = false;
                    return;
                }
                (state.core.take_unsaved(now, wall_ns), is_due, confirm, unsent)
            };
            let written = match (&mut *kept, unsaved) {
                (Some(kept), Unsaved::All(state)) => kept.save(&state),
                (Some(kept), Unsaved::Changes(changes)) if is_due => kept.settle(&changes),
                (Some(kept), Unsaved::Changes(changes)) => kept.append(&changes),
                // The consumer was deleted.
                (None, _) => Err(StoreError::Closed),
            };
            if written.is_err() {
                self.state.lock().core.forget_saved();
            }
            drop(kept);
            // A full disk does not stop the deliveries, which may free it.
            if !unsent.is_empty() {
                self.publish(|posts| posts.append(unsent));
            }
            match written {
                Ok(()) => self.confirm(&confirm),
                Err(StoreError::Closed) => {}
                // Leave the acks unconfirmed, so that the clients retry.
                Err(e) => {
                    self.warn_unsaved(&e);
                    let mut state = self.state.lock();
                    state.core.change();
                    self.after_change(&mut state);
                    if state.unsent.is_empty() {
                        state.saving = false;
                        return;
                    }
                }
            }
        }
    }

    /// Confirms acknowledgements that are saved now.
    fn confirm(&self, replies: &[KeptReply]) {
        let Some(account) = self.stream.upgrade().and_then(|stream| stream.account.upgrade())
        else {
            return;
        };
        if !replies.is_empty() {
            self.publish(|posts| {
                replies.iter().for_each(|to| posts.post_unmapped(&answer(&account.account, to)));
            });
        }
    }

    pub(super) fn warn_unsaved(&self, error: &StoreError) {
        let consumer = self.label();
        self.warn(format_args!("Consumer '{consumer}' is not written: {error}"));
    }
}
