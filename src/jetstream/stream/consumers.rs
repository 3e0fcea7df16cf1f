//! Creates and updates the consumers of a stream.

use super::{Stream, retention};
use crate::jetstream::consumer::config::{self, Plan, Setting};
use crate::jetstream::consumer::{Consumer, Hold};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, Action};
use crate::model::{ConsumerAction, ConsumerConfig, Time};
use crate::store::file::{consumer_store, layout};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The length of a generated consumer name.
const NAME_LEN: usize = 8;

impl Stream {
    /// Creates a consumer, or updates the one of that name. Keep the hold until the client has its
    /// answer. Blocks.
    ///
    /// # Errors
    /// If the configuration is invalid, is not an allowed update, or contradicts `action`.
    pub fn create_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        action: ConsumerAction,
        pedantic: bool,
    ) -> Result<(Arc<Consumer>, Option<Hold>), ApiError> {
        let account = self.account.upgrade().ok_or(errors::STREAM_INVALID)?;
        let (stream, limits) = (self.config(), account.limits.load());
        let options = self.ctx.options.load();
        let limits = limits.tier(stream.num_replicas).ok_or(errors::NO_LIMITS)?;
        let setting =
            Setting { stream: &stream, server: &options.limits, account: limits, pedantic };
        let named = |consumer: Arc<Consumer>| (consumer.name.clone(), consumer.config());
        let consumers: Vec<_> = match config::needs_siblings(&setting, self.num_consumers()) {
            true => self.consumers().into_iter().map(named).collect(),
            false => self.consumer(config::name(&config)).into_iter().map(named).collect(),
        };
        let is_bound = |subject: &str| account.account.has_interest(subject.as_bytes());
        match config::plan(config, action, &setting, &consumers, is_bound)? {
            Plan::New(mut config) => {
                let is_nameless = config::name(&config).is_empty();
                if is_nameless {
                    config.name = self.free_name();
                }
                let (consumer, hold) =
                    self.add_consumer(config, Time::from_unix_ns(self.ctx.now_ns()))?;
                consumer.set_nameless(is_nameless);
                if let Some(cluster) = self.ctx.cluster() {
                    cluster.host(self, &consumer)?;
                }
                self.publish_consumer_advisory(&consumer.name, Action::Create);
                consumer.publish_initial_pause();
                Ok((consumer, Some(hold)))
            }
            Plan::Change(name, config) => {
                let consumer = self.consumer(&name)?;
                let hold = consumer.update_held(config)?;
                consumer.set_nameless(false);
                consumer.restart_for_source()?;
                Ok((consumer, hold))
            }
        }
    }

    /// Checks the consumers that came out of an archive, and holds them to the limits. Blocks.
    ///
    /// # Errors
    /// If the stream must not be restored with them.
    pub(in crate::jetstream) fn check_restored_consumers(&self) -> Result<(), ApiError> {
        let account = self.account.upgrade().ok_or(errors::STREAM_INVALID)?;
        let (stream, limits) = (self.config(), account.limits.load());
        let (options, consumers) = (self.ctx.options.load(), self.consumers());
        let account = limits.tier(stream.num_replicas).ok_or(errors::NO_LIMITS)?;
        let setting =
            Setting { stream: &stream, server: &options.limits, account, pedantic: false };
        let configs: Vec<_> = consumers.iter().map(|consumer| consumer.config()).collect();
        for (consumer, limited) in consumers.iter().zip(config::check_restored(&configs, &setting)?)
        {
            limited.map_or(Ok(()), |config| consumer.update(config))?;
        }
        Ok(())
    }

    /// Creates a consumer from a validated configuration. It delivers when the hold ends. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub(in crate::jetstream) fn add_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        created: Time,
    ) -> Result<(Arc<Consumer>, Hold), ApiError> {
        let consumer = Consumer::create(self, config, created)?;
        let hold = consumer.hold();
        // A consumer without files would leave those of a damaged predecessor for the next start.
        if consumer.is_volatile()
            && self.is_unopened(&consumer.name)
            && let Err(error) = self.delete_consumer_folder(&consumer.name)
        {
            let (log, name) = (&self.ctx.hub.log, &consumer.name);
            log.warn(format_args!(
                "Could not remove the old files of consumer '{} > {name}': {error}",
                self.name
            ));
        }
        let replaced = self.consumers.lock().insert(consumer.name.clone(), consumer.clone());
        if let Some(replaced) = replaced {
            self.lock().readers.remove(&replaced);
        }
        if self.forget_unopened(&consumer.name) {
            retention::enforce(self);
        }
        consumer.start();
        Ok((consumer, hold))
    }

    /// Deletes the files of a consumer that could not be opened. Blocks.
    pub(super) fn delete_unopened(self: &Arc<Self>, name: &str) -> Result<(), ApiError> {
        if !self.is_unopened(name) {
            return Err(errors::CONSUMER_NOT_FOUND);
        }
        self.delete_consumer_folder(name)?;
        if self.forget_unopened(name) {
            // The stream kept messages of all subjects, as for a consumer without a filter.
            retention::consumer_removed(self, &ConsumerConfig::default());
        }
        Ok(())
    }

    /// Whether a consumer of this name has files that could not be opened.
    pub(in crate::jetstream) fn is_unopened(&self, name: &str) -> bool {
        self.unopened.lock().iter().any(|other| other == name)
    }

    fn delete_consumer_folder(&self, name: &str) -> Result<(), ApiError> {
        let dir = self.dir().ok_or(errors::CONSUMER_NOT_FOUND)?;
        let (fs, durable) = (self.ctx.hub.env.fs(), self.ctx.options.load().sync_always);
        consumer_store::delete_folder(fs, &layout::consumer(&dir, name), name, durable)
            .map_err(errors::stream_general_error)
    }

    /// Stops keeping messages for a consumer that could not be opened. Returns whether it was the
    /// last such consumer.
    fn forget_unopened(&self, name: &str) -> bool {
        let mut unopened = self.unopened.lock();
        let was_last = matches!(unopened.as_slice(), [only] if only == name);
        unopened.retain(|other| other != name);
        if was_last {
            self.keeps_all.store(false, Ordering::Relaxed);
        }
        was_last
    }

    /// Starts the consumers that were found on disk; see [`Consumer::start`].
    pub(in crate::jetstream) fn start_consumers(&self) {
        self.consumers().iter().for_each(Consumer::start);
    }

    /// Publishes the advisory of a created or deleted consumer.
    pub(in crate::jetstream) fn publish_consumer_advisory(&self, consumer: &str, action: Action) {
        if let Some(account) = self.account.upgrade() {
            events::send(
                &account,
                &events::ConsumerAction { stream: &self.name, consumer, action },
            );
        }
    }

    /// A name that no consumer has.
    pub(in crate::jetstream) fn free_name(&self) -> String {
        let mut rng = self.ctx.hub.rng();
        loop {
            let name = rng.letters(NAME_LEN);
            if self.consumer(&name).is_err() {
                return name;
            }
        }
    }
}
