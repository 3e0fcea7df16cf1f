//! Checks the configurations of the streams of an account.

use super::JsAccount;
use crate::jetstream::context::Context;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::stream_config::{self, Setting};
use crate::jetstream::reservations::Capacities;
use crate::model::StreamConfig;
use std::io;
use std::path::Path;

/// A leading dot marks a stream that a server had begun to create, restore or delete.
pub(in crate::jetstream) fn is_leftover(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Removes the folder of a stream or log that is not open. A crash leaves all of it under its name,
/// or nothing. Blocks.
pub(in crate::jetstream) fn remove_folder(ctx: &Context, dir: &Path) -> io::Result<()> {
    let fs = ctx.hub.env.fs();
    let leftover = dir.with_file_name(format!(".deleted.{}", ctx.now_ns()));
    super::losses::release_folder(ctx, dir)?;
    fs.rename(dir, &leftover)?;
    dir.parent().map_or(Ok(()), |parent| fs.sync_dir(parent))?;
    ctx.log.forget(dir)?;
    fs.remove_dir_all(&leftover)
}

impl JsAccount {
    /// Removes the unfinished stream folders that a crash left. Blocks.
    pub(in crate::jetstream) fn remove_leftovers(&self) {
        let (fs, log) = (self.ctx.hub.env.fs(), &self.ctx.hub.log);
        for dir in fs.read_dir(&self.dir()).unwrap_or_default() {
            if is_leftover(&dir)
                && let Err(e) = fs.remove_dir_all(&dir)
            {
                log.warn(format_args!("{} cannot be removed: {e}", dir.display()));
            }
        }
    }

    /// Streams on disk that this server cannot run, by name.
    pub fn offline(&self) -> Vec<Offline> {
        self.offline.lock().values().map(|(offline, _)| offline.clone()).collect()
    }

    /// The stream of that name, if this server cannot run it.
    pub(in crate::jetstream) fn offline_stream(&self, name: &str) -> Option<Offline> {
        self.offline.lock().get(name).map(|(offline, _)| offline.clone())
    }

    /// Validates a stream configuration against the account's current streams and limits.
    pub(in crate::jetstream) fn check<T>(
        &self,
        pedantic: bool,
        check: impl FnOnce(&Setting<'_>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        self.check_among(&self.catalog(), pedantic, check)
    }

    /// Checks that a new stream also fits into the limits beside those that are being restored.
    pub(in crate::jetstream) fn check_beside_restores(
        &self,
        new: &StreamConfig,
    ) -> Result<(), ApiError> {
        let restoring = self.transfers.restoring();
        if restoring.is_empty() {
            return Ok(());
        }
        let streams = self.catalog().iter().cloned().chain(restoring).collect();
        self.check_among(&streams, false, |setting| {
            stream_config::check_streams(new, setting)?;
            stream_config::check_capacity(new, None, setting)
        })
    }

    /// Like [`JsAccount::check`], against the given streams.
    ///
    /// # Errors
    /// If `check` fails.
    pub(in crate::jetstream) fn check_among<T>(
        &self,
        streams: &Catalog,
        pedantic: bool,
        check: impl FnOnce(&Setting<'_>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let (limits, options) = (self.limits.load(), self.ctx.options.load());
        let clustered = self.ctx.is_clustered();
        if !clustered && limits.tier(1).is_none() {
            return Err(errors::NO_LIMITS);
        }
        // In a cluster, capacity is checked on the servers that get the stream.
        let capacities = match clustered {
            true => Capacities::UNLIMITED,
            false => self.ctx.reservations.capacities(&options),
        };
        let (server, account) = (&options.limits, &**limits);
        check(&Setting { server, account, streams, capacities, pedantic, clustered })
    }

    /// The configuration for a stream that is to be restored.
    ///
    /// # Errors
    /// If the configuration is invalid here, or the stream exists.
    pub fn check_restore(&self, config: StreamConfig) -> Result<StreamConfig, ApiError> {
        if self.stream(&config.name).is_ok() {
            return Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED);
        }
        let config = self.check(false, |setting| stream_config::check_restore(config, setting))?;
        self.check_beside_restores(&config).map(|()| config)
    }
}
