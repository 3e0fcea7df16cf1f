//! Creates, updates and recovers the streams of an account.

use super::account::JsAccount;
use super::errors::{self, ApiError};
use super::events::Action;
use super::metadata;
use super::stream::config::{self, Capacities, Creation, Setting};
use super::stream::{Offline, Stream};
use crate::base::text::comma;
use crate::model::{StreamConfig, Time};
use std::collections::btree_map::Entry;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// A leading dot marks a stream that a server had begun to create, restore or delete.
fn is_leftover(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

impl JsAccount {
    /// Removes the unfinished stream folders that a crash left. Blocks.
    pub(super) fn remove_leftovers(&self) {
        let (fs, log) = (self.ctx.hub.env.fs(), &self.ctx.hub.log);
        for dir in fs.read_dir(&self.dir()).unwrap_or_default() {
            if is_leftover(&dir)
                && let Err(e) = fs.remove_dir_all(&dir)
            {
                log.warn(format_args!("{} cannot be removed: {e}", dir.display()));
            }
        }
    }

    /// Opens the streams that are on disk. Blocks.
    pub(super) fn recover(self: &Arc<Self>) {
        let (log, account) = (&self.ctx.hub.log, &self.account.name);
        let found = match self.ctx.hub.env.fs().read_dir(&self.dir()) {
            Ok(found) => found,
            Err(e) if e.kind() == ErrorKind::NotFound => return,
            Err(e) => {
                log.error(format_args!("Streams of account {account:?} cannot be read: {e}"));
                return;
            }
        };
        for dir in found.into_iter().filter(|dir| !is_leftover(dir)) {
            if let Err(problem) = self.recover_stream(&dir) {
                let name = dir.file_name().unwrap_or_default().to_string_lossy();
                log.warn(format_args!("  Error recreating stream {name:?}: {problem}"));
            }
        }
    }

    fn recover_stream(self: &Arc<Self>, dir: &Path) -> Result<(), String> {
        if let Some(offline) = Offline::on_disk(self, dir) {
            let (account, name) = (&self.account.name, &offline.config.name);
            let reason = &offline.reason;
            self.ctx
                .hub
                .log
                .warn(format_args!("  Detected unsupported stream '{account} > {name}': {reason}"));
            self.offline.lock().insert(name.clone(), offline);
            return Ok(());
        }
        let (log, clock, account) =
            (&self.ctx.hub.log, self.ctx.hub.env.clock(), &self.account.name);
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        log.info(format_args!("  Starting restore for stream '{account} > {name}'"));
        let start = clock.now();
        let stream = Stream::recover(self, dir)?;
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
        self.streams.lock().insert(stream.name.clone(), stream.clone());
        stream.start_consumers();
        Ok(())
    }

    /// Streams on disk that this server cannot run, by name.
    pub fn offline(&self) -> Vec<Offline> {
        self.offline.lock().values().cloned().collect()
    }

    /// The stream of that name, if this server cannot run it.
    pub(super) fn offline_stream(&self, name: &str) -> Option<Offline> {
        self.offline.lock().get(name).cloned()
    }

    /// Validates a stream configuration against the account's current streams and limits.
    pub(super) fn check<T>(
        &self,
        pedantic: bool,
        check: impl FnOnce(&Setting<'_>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let mut streams: Vec<_> = self.streams().iter().map(|stream| stream.config()).collect();
        streams.extend(self.offline().into_iter().map(|offline| offline.config));
        streams.sort_by(|a, b| a.name.cmp(&b.name));
        self.check_among(&streams, pedantic, check)
    }

    /// Checks that a new stream also fits into the limits beside those that are being restored.
    pub(super) fn check_beside_restores(&self, new: &StreamConfig) -> Result<(), ApiError> {
        let mut streams = self.transfers.restoring();
        if streams.is_empty() {
            return Ok(());
        }
        streams.extend(self.streams().iter().map(|stream| stream.config()));
        streams.sort_by(|a, b| a.name.cmp(&b.name));
        streams.dedup_by(|a, b| a.name == b.name);
        self.check_among(&streams, false, |setting| {
            config::check_streams(new, setting)?;
            config::check_capacity(new, None, setting)
        })
    }

    /// Like [`JsAccount::check`], against the given streams, sorted by name.
    ///
    /// # Errors
    /// If `check` fails.
    pub(super) fn check_among<T>(
        &self,
        streams: &[Arc<StreamConfig>],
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

    /// Creates a stream, or returns the existing one if its configuration is identical. Blocks.
    ///
    /// # Errors
    /// If the configuration is invalid, or a different stream has that name.
    pub fn create_stream(
        self: &Arc<Self>,
        config: StreamConfig,
        pedantic: bool,
    ) -> Result<Arc<Stream>, ApiError> {
        let name = config.name.clone();
        match self.check(pedantic, |setting| config::check_new(config, setting))? {
            Creation::Same => self.stream(&name),
            Creation::New(config) => {
                self.check_beside_restores(&config)?;
                let stream = Stream::create(self, *config, Time::from_unix_ns(self.ctx.now_ns()))?;
                self.streams.lock().insert(name, stream.clone());
                stream.start_consumers();
                self.publish_stream_advisory(&stream.name, Action::Create);
                Ok(stream)
            }
        }
    }

    /// Registers a stream that was restored from an archive.
    ///
    /// # Errors
    /// If its name or subjects are taken or its consumers are refused; the restored stream is then deleted.
    pub(super) fn adopt(&self, stream: &Arc<Stream>) -> Result<(), ApiError> {
        // Other streams may have been created while the archive arrived.
        let others: Vec<_> = self.streams().iter().map(|other| other.config()).collect();
        let checked = config::check_overlap(&stream.config(), &others)
            .and_then(|()| stream.check_restored_consumers());
        if let Err(error) = checked {
            stream.delete()?;
            return Err(errors::stream_restore(error));
        }
        let taken = match self.streams.lock().entry(stream.name.clone()) {
            Entry::Occupied(_) => true,
            Entry::Vacant(free) => {
                free.insert(stream.clone());
                false
            }
        };
        if taken {
            stream.delete()?;
            return Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED);
        }
        stream.start_consumers();
        self.publish_stream_advisory(&stream.name, Action::Create);
        Ok(())
    }

    /// Changes the configuration of the stream `name`. Blocks.
    ///
    /// # Errors
    /// If the configuration is invalid, the change is not allowed, or the stream does not exist.
    pub fn update_stream(
        &self,
        name: &str,
        config: StreamConfig,
        pedantic: bool,
    ) -> Result<Arc<Stream>, ApiError> {
        let mut config = self.check(pedantic, |setting| config::check(config, setting))?;
        if config.name != name {
            return Err(errors::STREAM_MISMATCH);
        }
        let stream = self.stream(name)?;
        metadata::set_stream_level(&mut config);
        let old = stream.config();
        let new = self.check(pedantic, |setting| config::check_update(&old, config, setting))?;
        stream.update(new)?;
        self.publish_stream_advisory(name, Action::Modify);
        Ok(stream)
    }
}
