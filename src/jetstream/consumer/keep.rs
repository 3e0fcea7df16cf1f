//! Opens, finds and removes the files of a consumer.

use crate::base::sorted::SortedSet;
use crate::jetstream::common::account::AccountContext;
use crate::jetstream::stream::Stream;
use crate::model::{
    ConsumerConfig, ConsumerState, DeliverPolicy, FileConsumerInfo, SequencePair, StorageType,
};
use crate::store::file::consumer_store::{self, FileConsumerStore, Place};
use crate::store::file::consumers::{self, ConsumerError};
use crate::store::file::files::FileError;
use crate::store::file::{files, layout, spelling};
use crate::store::stream::StoreError;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Whether a consumer lives in memory, without files.
pub(super) fn is_volatile(stream: &Stream, config: &ConsumerConfig) -> bool {
    stream.config().storage == StorageType::Memory || config.mem_storage || config.direct
}

/// Whether the disk gives the folder of another consumer for this name. Blocks.
pub(in crate::jetstream) fn is_folder_of_another(stream: &Stream, name: &str) -> bool {
    let (Some(account), Some(folder)) = (stream.account.upgrade(), stream.consumer_dir(name))
    else {
        return false;
    };
    let fs = stream.ctx.hub.env.fs();
    let is_own = || {
        let asset = layout::consumer_asset(&stream.name, name);
        let (hashed, keys) =
            (format!("{}/{name}", stream.name), stream.ctx.keys(&account.account.name));
        files::meta(fs, &folder, &asset, &hashed, keys.as_deref()).is_ok_and(|it| it.sum_matches)
    };
    let others = || stream.all_attached().iter().map(|other| other.name().to_owned()).collect();
    spelling::is_of_another(fs, &folder, &is_own, &others)
}

/// Opens or creates a consumer's files. `is_recovered` means that it was found on disk. Blocks.
pub(super) fn open(
    stream: &Stream,
    info: &FileConsumerInfo,
    is_recovered: bool,
) -> Result<FileConsumerStore, String> {
    let mut kept = open_sound(stream, info)?;
    // A client expects any other consumer to vanish.
    if let Some(manifest) = stream.manifest().filter(|_| !info.config.durable_name.is_empty()) {
        kept.list_in(manifest).map_err(|e| e.to_string())?;
    }
    if !kept.has_state()
        && let Some(stream_seq) = start_after_loss(stream, info, is_recovered)
    {
        let position = SequencePair { consumer_seq: 0, stream_seq };
        let state =
            ConsumerState { delivered: position, ack_floor: position, ..Default::default() };
        kept.save(&state).map_err(|e| e.to_string())?;
    }
    Ok(kept)
}

/// The sequence after which a consumer goes on that has lost its state, if its deliver policy would
/// skip the messages that came since its creation. Blocks.
fn start_after_loss(stream: &Stream, info: &FileConsumerInfo, is_recovered: bool) -> Option<u64> {
    let (fs, dir) = (stream.ctx.hub.env.fs(), stream.dir()?);
    let was_damaged = || {
        stream.has_lost_consumer(&info.name)
            || consumer_store::has_state_aside(fs, &dir, &info.name)
    };
    match info.config.deliver_policy {
        DeliverPolicy::New if is_recovered || was_damaged() => {
            let first = stream.lock().store.get_mut().seq_from_time(info.created.unix_ns());
            Some(first.saturating_sub(1))
        }
        DeliverPolicy::Last | DeliverPolicy::LastPerSubject if was_damaged() => Some(0),
        _ => None,
    }
}

/// Opens or creates a consumer's files, and sets damaged ones aside. Blocks.
fn open_sound(stream: &Stream, info: &FileConsumerInfo) -> Result<FileConsumerStore, String> {
    let account = stream.account.upgrade().ok_or("the account is gone")?;
    let dir = account.stream_dir(&stream.name);
    let env = stream.ctx.hub.env.clone();
    let keys = stream.ctx.keys(&account.account.name);
    let place = || {
        let env = env.clone();
        Place {
            fs: env.shared_fs(),
            stream_dir: &dir,
            keys: keys.as_deref(),
            entropy: Box::new(move |buf| env.entropy(buf)),
            log: stream.ctx.log.redo(),
        }
    };
    let folder = layout::consumer(&dir, &info.name);
    let opened = match FileConsumerStore::open(place(), info) {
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
        opened => return opened.map_err(|e| e.to_string()),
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

/// Ends the deletions of consumers that a crash has interrupted. Blocks.
fn finish_deletions(stream: &Stream, dir: &Path) -> io::Result<()> {
    let fs = stream.ctx.hub.env.fs();
    if let Some(manifest) = stream.manifest() {
        let mut names = manifest.consumers();
        names.retain(|name| consumer_store::is_being_deleted(fs, dir, name));
        names.iter().try_for_each(|name| manifest.release_consumer(name, true))?;
    }
    consumer_store::remove_deleted(fs, dir)
}

/// Reports the consumers that the manifest lists, but that were not `found`. Returns those for which the stream
/// has to keep its messages. Blocks.
fn find_lost(stream: &Stream, found: &[consumers::Consumer]) -> Vec<String> {
    let (Some(manifest), fs) = (stream.manifest(), stream.ctx.hub.env.fs()) else {
        return Vec::new();
    };
    let found = SortedSet::from_iter(found.iter().map(|it| &*it.name));
    // Some disks list all names in lower case.
    let has_files = |name: &str| {
        stream.consumer_dir(name).is_some_and(|dir| fs.metadata(&dir.join(layout::META)).is_ok())
    };
    let mut lost = manifest.consumers();
    lost.retain(|name| !found.contains(&**name) && !has_files(name));
    stream.note_lost_consumers(lost)
}

/// The consumers that a stream has on disk, and the names of those that it waits for because their files are
/// missing; `None` if they cannot be listed. Blocks.
pub(super) fn find(stream: &Stream) -> Option<(Vec<Found>, Vec<String>)> {
    let account = stream.account.upgrade()?;
    let (fs, log) = (stream.ctx.hub.env.fs(), &stream.ctx.hub.log);
    let dir = account.stream_dir(&stream.name);
    if let Err(e) = finish_deletions(stream, &dir) {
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
        // The key has opened the stream, and the group's log has the state.
        Err(ConsumerError::File(e @ FileError::Crypt { .. }))
            if assigned(&found.name).is_some_and(|it| it.group.is_replicated()) =>
        {
            log.warn(format_args!("{e}. The consumer gets its state from its group"));
            fs.remove_dir_all(&layout::consumer(&dir, &found.name)).is_ok()
        }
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
        // One that the manifest lists was on the disk, and is reported as lost.
        let is_listed = || stream.manifest().is_some_and(|it| it.consumers().contains(&found.name));
        if is_empty && !is_listed() {
            log.warn(format_args!(
                "Consumer '{} > {}' was not on the disk yet when the machine stopped; create it again",
                stream.name, found.name
            ));
        }
        is_empty && consumer_store::delete_folder(fs, &folder).is_ok()
    };
    match consumers::consumers(fs, &dir, &stream.name, keys.as_deref()) {
        Ok(mut found) => {
            found.retain(|found| !is_unfinished(found) && !is_removed(found));
            let lost = find_lost(stream, &found);
            found.retain(|found| !is_replaced(found));
            let found = found.into_iter().map(|it| (it.name, it.info.map_err(|e| e.to_string())));
            Some((found.collect(), lost))
        }
        Err(e) => {
            log.error(format_args!("Consumers of stream '{}' cannot be read: {e}", stream.name));
            None
        }
    }
}

/// Removes the files. Blocks.
pub(super) fn delete(
    account: &AccountContext,
    kept: &mut FileConsumerStore,
) -> Result<(), StoreError> {
    kept.delete()?;
    kept.redo().inspect(|redo| account.note_logged(redo.position()));
    account.ctx.consumer_syncs.add_deleted(kept);
    Ok(())
}
