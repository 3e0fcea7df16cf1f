//! Restores a stream from an archive.

use super::{Store, Stream};
use crate::base::json;
use crate::base::limits::{MAX_RESTORED_CONFIG_BYTES, MAX_RESTORED_CONSUMER_BYTES};
use crate::jetstream::account::JsAccount;
use crate::jetstream::consumer::config::{self as consumer, Plan};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::stream::config::{self, Creation, Setting};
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

/// The configuration for a stream that is to be restored.
///
/// # Errors
/// If the configuration is invalid here, or the stream exists.
pub fn check_restore(
    mut config: StreamConfig,
    setting: &Setting<'_>,
) -> Result<StreamConfig, ApiError> {
    // A new stream cannot be sealed, but backups of sealed ones exist.
    let sealed = std::mem::take(&mut config.sealed);
    let before = config.metadata.clone();
    match config::check_new(config, setting)? {
        Creation::New(mut config) => {
            metadata::copy_level(&mut config.metadata, &before);
            Ok(StreamConfig { sealed, ..*config })
        }
        Creation::Same => Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED),
    }
}

impl JsAccount {
    /// The configuration for a stream that is to be restored.
    ///
    /// # Errors
    /// If the configuration is invalid here, or the stream exists.
    pub fn check_restore(&self, config: StreamConfig) -> Result<StreamConfig, ApiError> {
        if self.stream(&config.name).is_ok() {
            return Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED);
        }
        let config = self.check(false, |setting| check_restore(config, setting))?;
        self.check_beside_restores(&config).map(|()| config)
    }

    /// Creates a stream from a validated configuration and an archive's messages and consumers.
    /// Blocks.
    ///
    /// # Errors
    /// If the archive is refused. Nothing of it is kept then.
    pub fn restore_stream(
        self: &Arc<Self>,
        config: &StreamConfig,
        created: Time,
        input: impl Read,
    ) -> Result<Arc<Stream>, Failure> {
        let ctx = &self.ctx;
        let env = &ctx.hub.env;
        let dir = self.dir().join(&config.name);
        let keys = ctx.keys(&self.account.name);
        let mut entropy = |buf: &mut [u8]| env.entropy(buf);
        let place = Place { fs: env.fs(), dir: &dir, keys: keys.as_deref(), entropy: &mut entropy };
        // A memory stream is also restored to disk first, so that it appears whole or not at all.
        let on_disk = StreamConfig { storage: StorageType::File, ..config.clone() };
        let now_ns = ctx.now_ns();
        let info = FileStreamInfo { created, config: on_disk };
        let admission = RestoreAdmission {
            account: self,
            config,
            reserved: 0,
            consumers: Vec::new(),
            config_bytes: 0,
        };
        restore::restore(place, &info, admission, now_ns, input).map_err(|e| {
            match self.stream(&config.name) {
                Ok(_) => Failure::Taken(errors::STREAM_NAME_EXIST_RESTORE_FAILED),
                Err(_) => Failure::Restore(e),
            }
        })?;
        let stream = match config.storage {
            StorageType::File => Stream::recover(self, &dir).map_err(Failure::Recover),
            StorageType::Memory => Stream::load(self, &dir, config),
        };
        // Files without a stream would count against nobody's limits.
        let stream = stream.inspect_err(|_| _ = env.fs().remove_dir_all(&dir))?;
        self.adopt(&stream).map_err(Failure::Taken)?;
        Ok(stream)
    }
}

/// Admits what the account could create and publish. The bytes count as used while they arrive.
struct RestoreAdmission<'a> {
    account: &'a JsAccount,
    config: &'a StreamConfig,
    reserved: i64,
    consumers: Vec<(String, Arc<ConsumerConfig>)>,
    /// The size of their configurations as JSON.
    config_bytes: usize,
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

    fn admit(&mut self, info: &mut FileConsumerInfo, state: &ConsumerState) -> Result<(), String> {
        let (options, limits) = (self.account.ctx.options.load(), self.account.limits.load());
        let (stream, server) = (self.config, &options.limits);
        let setting = consumer::Setting { stream, server, account: &limits, pedantic: false };
        let siblings = match consumer::needs_siblings(&setting, self.consumers.len()) {
            true => &self.consumers[..],
            false => &[],
        };
        // A backup may be restored with fewer replicas than it had.
        let ConsumerConfig { num_replicas, metadata, .. } = info.config.clone();
        let asked = ConsumerConfig { num_replicas: num_replicas.min(0), ..info.config.clone() };
        let plan = consumer::plan(asked, ConsumerAction::Create, &setting, siblings, |_| false);
        let (Plan::New(config) | Plan::Change(_, config)) = plan.map_err(|e| e.to_string())?;
        info.config = ConsumerConfig { num_replicas, metadata, ..config };
        if self.account.ctx.is_clustered() && !fits_assignment(&info.config, state) {
            let max = MAX_RESTORED_CONSUMER_BYTES;
            return Err(format!("its state exceeds {max} bytes, the most that a cluster restores"));
        }
        self.config_bytes += json::compact(&info.config).len();
        if self.account.ctx.is_clustered() && self.config_bytes > MAX_RESTORED_CONFIG_BYTES {
            let max = MAX_RESTORED_CONFIG_BYTES;
            return Err(format!("the consumers' configurations exceed {max} bytes in all"));
        }
        self.consumers.push((info.name.clone(), Arc::new(info.config.clone())));
        Ok(())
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

impl Stream {
    /// Moves the stream that is in a folder to memory.
    fn load(
        account: &Arc<JsAccount>,
        dir: &std::path::Path,
        config: &StreamConfig,
    ) -> Result<Arc<Self>, Failure> {
        let (mut from, _, created) = Store::open(account, dir)?;
        let mut to = Store::create(account, config, created)?;
        let copied = to.copy(&mut from, account.ctx.now_ns());
        let stream = copied.map(|()| Self::start(account, config.clone(), created, to));
        if let Ok(stream) = &stream {
            stream.recover_consumers();
        }
        from.delete()?;
        Ok(stream?)
    }
}
