//! Creates and deletes streams, and opens those on disk with their consumers.

use crate::base::sorted::SortedMap;
use crate::base::text::comma;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::plan::offline::{self, Offline};
use crate::jetstream::plan::stream_config;
use crate::jetstream::stream::configure::{is_leftover, remove_folder};
use crate::jetstream::stream::{JsAccount, Store, Stream};
use crate::model::{
    ConsumerConfig, FileConsumerInfo, FileStreamInfo, StorageType, StreamConfig, Time,
};
use crate::store::file::{files, layout, spelling};
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// Opens the streams that are on disk. Blocks.
pub fn recover_streams(js: &Arc<JsAccount>) {
    let (log, account) = (&js.ctx.hub.log, &js.account.name);
    for name in js.find_lost_streams() {
        log.warn(format_args!(
            "Stream '{account} > {name}' is lost: its folder is missing. Restore it, create it again, or delete it"
        ));
        js.lost_streams.lock().insert(name);
    }
    let found = match js.ctx.hub.env.fs().read_dir(&js.dir()) {
        Ok(found) => found,
        Err(e) if e.kind() == ErrorKind::NotFound => return,
        Err(e) => {
            log.error(format_args!("Streams of account {account:?} cannot be read: {e}"));
            return;
        }
    };
    for dir in found.into_iter().filter(|dir| !is_leftover(dir)) {
        if let Err(problem) = recover_stream(js, &dir) {
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            log.warn(format_args!("  Error recreating stream {name:?}: {problem}"));
        }
    }
}

pub(super) fn recover_stream(js: &Arc<JsAccount>, dir: &Path) -> Result<(), String> {
    if let Some(offline) = offline_on_disk(js, dir) {
        let (account, name) = (&js.account.name, offline.config.name.clone());
        let reason = &offline.reason;
        js.ctx
            .hub
            .log
            .warn(format_args!("  Detected unsupported stream '{account} > {name}': {reason}"));
        js.set_offline(&name, offline);
        return Ok(());
    }
    let (log, clock, account) = (&js.ctx.hub.log, js.ctx.hub.env.clock(), &js.account.name);
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    log.info(format_args!("  Starting restore for stream '{account} > {name}'"));
    let start = clock.now();
    let stream = recover(js, dir)?;
    let messages = comma(i64::try_from(stream.state().messages).unwrap_or(i64::MAX));
    let took = clock.now().since(start).as_millis();
    log.info(format_args!(
        "  Restored {messages} messages for stream '{account} > {name}' in {took}ms"
    ));
    let consumers = stream.num_consumers();
    if consumers > 0 {
        log.info(format_args!(
            "  Recovering {consumers} consumers for stream - '{account} > {name}'"
        ));
    }
    js.insert(&stream);
    stream.start_consumers();
    Ok(())
}

/// Deletes a single server's stream, also one that is lost, or that a damaged configuration has kept closed.
/// Blocks.
///
/// # Errors
/// If the stream does not exist, or on an I/O error.
pub fn delete_stream(js: &JsAccount, name: &str) -> Result<(), ApiError> {
    if js.forget_lost_stream(name).map_err(errors::stream_delete)? {
        return Ok(());
    }
    match has_damaged_config(js, name) {
        true => remove_folder(&js.ctx, &js.stream_dir(name)).map_err(errors::stream_delete),
        false => js.delete_stream(name),
    }
}

/// Whether a folder that no stream uses has no configuration, or one that does not match its
/// checksum. Blocks.
pub(super) fn has_damaged_config(js: &JsAccount, name: &str) -> bool {
    let (fs, dir) = (js.ctx.hub.env.fs(), js.stream_dir(name));
    // A client's name may be one that has no folder.
    dir.file_name() == Some(name.as_ref())
        && !js.uses_folder(name)
        && js.offline_stream(name).is_none()
        && files::is_meta_damaged(fs, &dir, name, js.ctx.keys(&js.account.name).as_deref())
            .unwrap_or_else(|e| e.is_not_found() && fs.metadata(&dir).is_ok())
        && !is_folder_of_another(js, name)
}

/// Whether the disk gives the folder of another stream for this name. Blocks.
pub(super) fn is_folder_of_another(js: &JsAccount, name: &str) -> bool {
    let (fs, dir) = (js.ctx.hub.env.fs(), js.stream_dir(name));
    let is_own = || {
        let keys = js.ctx.keys(&js.account.name);
        files::meta(fs, &dir, name, name, keys.as_deref()).is_ok_and(|meta| meta.sum_matches)
    };
    let others = || {
        let catalog = js.catalog();
        let in_files = catalog.iter().filter(|other| other.storage == StorageType::File);
        let with_folder = in_files.filter(|other| !catalog.is_pending(&other.name));
        with_folder.map(|other| other.name.clone()).collect()
    };
    spelling::is_of_another(fs, &dir, &is_own, &others)
}

/// The error for a stream whose folder would be that of another.
pub(super) fn folder_taken(name: &str) -> ApiError {
    errors::stream_create(spelling::refusal("stream", name))
}

/// Creates a stream from a validated configuration. Blocks.
///
/// # Errors
/// If the store cannot be created.
pub(super) fn create(
    account: &Arc<JsAccount>,
    config: StreamConfig,
    created: Time,
) -> Result<Arc<Stream>, ApiError> {
    if config.storage == StorageType::File {
        spelling::check(account.ctx.hub.env.fs(), "stream", &config.name)
            .map_err(errors::stream_create)?;
        if is_folder_of_another(account, &config.name) {
            return Err(folder_taken(&config.name));
        }
    }
    let failed = |e| creation_failed(account, &config.name, &e);
    if let Some(store) = Store::adopt(account, &config, created).map_err(failed)? {
        let stream = Stream::start(account, config, created, store);
        stream.recover_consumers();
        return Ok(stream);
    }
    let store = Store::create(account, &config, created).map_err(failed)?;
    let stream = Stream::start(account, config, created, store);
    // A manifest lists consumers if the folder of this very stream was lost.
    stream.manifest().inspect(|manifest| _ = stream.note_lost_consumers(manifest.consumers()));
    Ok(stream)
}

/// Logs why a stream's store cannot be created, and returns the client's error.
pub(super) fn creation_failed(js: &JsAccount, name: &str, cause: &dyn Display) -> ApiError {
    let (log, account) = (&js.ctx.hub.log, &js.account.name);
    log.warn(format_args!("Stream create failed for '{account} > {name}': {cause}"));
    errors::stream_create("error creating store for stream")
}

/// Renames a stream's configuration if it does not match its checksum. Returns whether the folder has
/// none now, so that [`create`] adopts its messages. Blocks.
pub(super) fn clear_damaged_config(account: &JsAccount, name: &str) -> bool {
    let (fs, dir) = (account.ctx.hub.env.fs(), account.stream_dir(name));
    let keys = account.ctx.keys(&account.account.name);
    match files::is_meta_damaged(fs, &dir, name, keys.as_deref()) {
        Ok(false) => false,
        Ok(true) => fs.rename(&dir.join(layout::META), &dir.join(layout::DAMAGED_META)).is_ok(),
        Err(e) => e.is_not_found(),
    }
}

/// Opens the stream that is in a folder. Blocks.
///
/// # Errors
/// When its files are not readable, or it cannot run here.
pub(super) fn recover(account: &Arc<JsAccount>, dir: &Path) -> Result<Arc<Stream>, String> {
    let opened = Store::open(account, dir).map_err(|e| e.to_string())?;
    let (mut store, found, created) = opened;
    let mut config = found.clone();
    stream_config::repair(&mut config, account.ctx.is_clustered()).map_err(|e| e.to_string())?;
    if config != found {
        let updated = store.get_mut().update_config(&config, account.ctx.now_ns());
        updated.map_err(|e| e.to_string())?;
    }
    let stream = Stream::start(account, config, created, store);
    stream.recover_consumers();
    stream.scrub_only_copy();
    Ok(stream)
}

/// Checks whether the stream in a folder must stay offline. `None` if it can run, or if its
/// files are unreadable, which opening it reports.
pub(super) fn offline_on_disk(account: &JsAccount, dir: &Path) -> Option<Offline> {
    let fs = account.ctx.hub.env.fs();
    let keys = account.ctx.keys(&account.account.name);
    let name = dir.file_name()?.to_str()?;
    let meta = files::meta(fs, dir, name, name, keys.as_deref()).ok()?;
    let config = FileStreamInfo::decode(&meta.content).ok()?.config;
    let mut consumers = SortedMap::new();
    for dir in fs.read_dir(&dir.join(layout::CONSUMERS)).unwrap_or_default() {
        let Some(consumer) = dir.file_name().and_then(|name| name.to_str()) else { continue };
        let asset = layout::consumer_asset(name, consumer);
        let hashed = format!("{name}/{consumer}");
        let Ok(meta) = files::meta(fs, &dir, &asset, &hashed, keys.as_deref()) else {
            continue;
        };
        let Ok(info) = FileConsumerInfo::decode(&meta.content) else { continue };
        let level = metadata::unsupported_level(&info.config.metadata);
        let also = &["Created", "Name", FileConsumerInfo::FENCE];
        if let Some(reason) = offline::reason::<ConsumerConfig>(&meta.content, also, level) {
            consumers.insert(consumer.to_owned(), reason);
        }
    }
    let level = metadata::unsupported_level(&config.metadata);
    let own = offline::reason::<StreamConfig>(&meta.content, &["Created"], level);
    Offline::new(Arc::new(config), own, consumers)
}
