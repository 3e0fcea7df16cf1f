//! Restores a stream from an archive.

use super::open;
use crate::base::json;
use crate::base::limits::{MAX_RESTORED_CONFIG_BYTES, MAX_RESTORED_CONSUMER_BYTES};
use crate::base::tally::Reservation;
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::Action;
use crate::jetstream::metadata;
use crate::jetstream::plan::consumer_config::Plan;
use crate::jetstream::plan::{bounds, consumer_config as consumer, stream_config, table_size};
use crate::jetstream::stream::configure::remove_folder;
use crate::jetstream::stream::{JsAccount, Store, Stream};
use crate::model::{
    ConsumerAction, ConsumerConfig, ConsumerState, FileConsumerInfo, FileStreamInfo, StorageType,
    StreamConfig, Time,
};
use crate::store::file::build::Place;
use crate::store::file::restore::{self, Admission, Limits, RestoreError};
use crate::store::file::store::OpenError;
use crate::store::stream::StoreError;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The archive was refused.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The restored directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The stream cannot run here.
    #[error("{0}")]
    Recover(String),
    /// The messages cannot be copied into the memory store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A stream of that name was created meanwhile.
    #[error(transparent)]
    Taken(ApiError),
}

/// What restored consumers will add to a cluster's table of assignments.
pub struct Unassigned {
    /// Their configurations as JSON.
    configs: Reservation,
    /// Their states, and the rest of their assignments.
    states: Reservation,
}

impl Unassigned {
    pub fn of(account: &JsAccount) -> Self {
        Self {
            configs: account.counts.restored.reserve(),
            states: account.counts.restored_states.reserve(),
        }
    }
}

/// Admits what the account could create and publish. The bytes count as used while they arrive.
struct RestoreAdmission<'a> {
    account: &'a JsAccount,
    config: &'a StreamConfig,
    reserved: i64,
    consumers: Vec<(String, Arc<ConsumerConfig>)>,
    unassigned: &'a mut Unassigned,
    overhead: Charge,
    filters: Reservation,
}

impl Admission for RestoreAdmission<'_> {
    fn limits(&self) -> Limits {
        let message = self.account.ctx.max_payload.load(Ordering::Relaxed) as u64;
        Limits { message, stream: self.account.room(self.config) }
    }

    fn reserve(&mut self, bytes: u64) -> bool {
        let fits = bytes <= self.account.room(self.config);
        let Some(bytes) = i64::try_from(bytes).ok().filter(|_| fits) else { return false };
        self.account.change_usage(self.config, bytes);
        self.reserved += bytes;
        true
    }

    fn hold_overhead(&mut self, bytes: u64) -> Result<(), String> {
        let more = (bytes as usize).saturating_sub(self.overhead.bytes());
        if more > 0 && !self.overhead.try_reserve(more) {
            return Err(self.account.overhead_refusal(Kind::Restores));
        }
        self.overhead.set(bytes as usize);
        Ok(())
    }

    fn admit(&mut self, info: &mut FileConsumerInfo, state: &ConsumerState) -> Result<(), String> {
        let (options, limits) = (self.account.ctx.options.load(), self.account.limits.load());
        let (stream, server) = (self.config, &options.limits);
        let setting = consumer::Setting { stream, server, account: &limits, pedantic: false };
        let siblings = match consumer::needs_siblings(&setting, self.consumers.len()) {
            true => &self.consumers[..],
            false => &[],
        };
        // A backup may be restored with fewer replicas than it had.
        let num_replicas = info.config.num_replicas;
        let asked = ConsumerConfig { num_replicas: num_replicas.min(0), ..info.config.clone() };
        let plan = consumer::plan(asked, ConsumerAction::Create, &setting, siblings, |_| false);
        let (Plan::New(mut config) | Plan::Change(_, mut config)) =
            plan.map_err(|e| e.to_string())?;
        metadata::restore_level(&mut config.metadata, &info.config.metadata)?;
        info.config = ConsumerConfig { num_replicas, ..config };
        let tokens = bounds::filter_tokens(&info.config);
        let all = self.filters.grow(tokens) + self.account.counts.filters.bytes();
        bounds::check_filter_tokens(all - tokens, all).map_err(|e| e.to_string())?;
        self.admit_assignment(&info.config, state)?;
        self.consumers.push((info.name.clone(), Arc::new(info.config.clone())));
        Ok(())
    }
}

impl RestoreAdmission<'_> {
    /// In a cluster, checks that the table of assignments can take a consumer, together with those
    /// of the account's other restores here. The meta leader cannot refuse them later.
    fn admit_assignment(
        &mut self,
        config: &ConsumerConfig,
        state: &ConsumerState,
    ) -> Result<(), String> {
        let Some(node) = self.account.node() else { return Ok(()) };
        if !fits_assignment(config, state) {
            let max = MAX_RESTORED_CONSUMER_BYTES;
            return Err(format!("its state exceeds {max} bytes, the most that a cluster restores"));
        }
        let configs = self.unassigned.configs.grow(json::compact(config).len());
        if configs > MAX_RESTORED_CONFIG_BYTES {
            return Err(format!(
                "the consumers' configurations in the account's running restores exceed \
                 {MAX_RESTORED_CONFIG_BYTES} bytes in all"
            ));
        }
        let states = self.unassigned.states.grow(table_size::of_restored(state) as usize);
        let bytes = (configs + states) as i64;
        node.table().check_room(&self.account.account.name, bytes).map_err(|e| e.to_string())
    }
}

/// Whether the meta group's log can take a consumer with its state.
fn fits_assignment(config: &ConsumerConfig, state: &ConsumerState) -> bool {
    // The shortest possible entries spare the encoding of a state that is far too large.
    let at_least = state.pending.len() * 32 + state.redelivered.len() * 6;
    at_least <= MAX_RESTORED_CONSUMER_BYTES
        && json::compact(&(config, state)).len() <= MAX_RESTORED_CONSUMER_BYTES
}

impl Drop for RestoreAdmission<'_> {
    fn drop(&mut self) {
        self.account.change_usage(self.config, -self.reserved);
    }
}

/// Creates a stream from a validated configuration and an archive's messages and consumers.
/// In a cluster, keep `unassigned` until those are assigned. Blocks.
///
/// # Errors
/// If the archive is refused. Nothing of it is kept then.
pub fn restore_stream(
    account: &Arc<JsAccount>,
    config: &StreamConfig,
    created: Time,
    unassigned: &mut Unassigned,
    input: impl Read,
) -> Result<Arc<Stream>, Failure> {
    let ctx = &account.ctx;
    let env = &ctx.hub.env;
    let dir = account.stream_dir(&config.name);
    let keys = ctx.keys(&account.account.name);
    let mut entropy = |buf: &mut [u8]| env.entropy(buf);
    let place = Place { fs: env.fs(), dir: &dir, keys: keys.as_deref(), entropy: &mut entropy };
    // A memory stream is also restored to disk first, so that it appears whole or not at all.
    let on_disk = StreamConfig { storage: StorageType::File, ..config.clone() };
    let now_ns = ctx.now_ns();
    let info = FileStreamInfo { created, config: on_disk };
    let mut admission = RestoreAdmission {
        account,
        config,
        reserved: 0,
        consumers: Vec::new(),
        unassigned,
        overhead: account.overhead.charge(Kind::Restores),
        filters: account.counts.restored_filters.reserve(),
    };
    restore::restore(place, &info, &mut admission, now_ns, input).map_err(|e| {
        match account.stream(&config.name) {
            Ok(_) => Failure::Taken(errors::STREAM_NAME_EXIST_RESTORE_FAILED),
            Err(_) => Failure::Restore(e),
        }
    })?;
    let stream = match config.storage {
        StorageType::File => open::recover(account, &dir).map_err(Failure::Recover),
        StorageType::Memory => load(account, &dir, config),
    };
    // The reservation lasts until the stream counts its own bytes.
    drop(admission);
    // Files without a stream would count against nobody's limits.
    let stream = stream.inspect_err(|_| _ = remove_folder(ctx, &dir))?;
    adopt(account, &stream).map_err(Failure::Taken)?;
    Ok(stream)
}

/// Registers a stream that was restored from an archive.
///
/// # Errors
/// If its name or subjects are taken or its consumers are refused; the restored stream is then deleted.
fn adopt(account: &JsAccount, stream: &Arc<Stream>) -> Result<(), ApiError> {
    // Other streams may have been created while the archive arrived.
    let checked = stream_config::check_overlap(&stream.config(), &account.catalog())
        .and_then(|()| stream.check_restored_consumers());
    if let Err(error) = checked {
        stream.delete()?;
        return Err(errors::stream_restore(error));
    }
    if !account.insert_new(stream) {
        stream.delete()?;
        return Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED);
    }
    stream.start_consumers();
    account.publish_stream_advisory(&stream.name, Action::Create);
    Ok(())
}

/// Moves the stream that is in a folder to memory.
fn load(
    account: &Arc<JsAccount>,
    dir: &std::path::Path,
    config: &StreamConfig,
) -> Result<Arc<Stream>, Failure> {
    let (mut from, _, created) = Store::open(account, dir)?;
    let mut to = Store::create(account, config, created)?;
    let copied = to.copy(&mut from, account.ctx.memory.left(), account.ctx.now_ns());
    let stream = copied.map(|()| Stream::start(account, config.clone(), created, to));
    if let Ok(stream) = &stream {
        stream.recover_consumers();
    }
    from.delete(&account.ctx)?;
    Ok(stream?)
}
