//! Finds, creates and updates the consumers of a stream.

use super::{Consumer, DeliveryPause};
use crate::broker::Posts;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::Action;
use crate::jetstream::plan::bounds::{check_filter_tokens, filter_tokens};
use crate::jetstream::plan::consumer_config::{self, Plan, Setting};
use crate::jetstream::stream::{Stream, StreamConsumer};
use crate::model::{ConsumerAction, ConsumerConfig, ConsumerState, RetentionPolicy, Time};
use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

/// The consumers of a stream, which itself knows them only as [`StreamConsumer`]s.
pub trait StreamExt {
    /// The consumer of that name.
    ///
    /// # Errors
    /// If there is none.
    fn consumer(&self, name: &str) -> Result<Arc<Consumer>, ApiError>;

    /// All consumers by name.
    fn consumers(&self) -> Vec<Arc<Consumer>>;

    /// The consumers that clients created, without those of mirrors and sources.
    fn client_consumers(&self) -> Vec<Arc<Consumer>>;

    /// Creates a consumer, or updates the one of that name. Keep the hold until the client has its
    /// answer. Blocks.
    ///
    /// # Errors
    /// If the configuration is invalid, is not an allowed update, or contradicts `action`.
    fn create_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        action: ConsumerAction,
        pedantic: bool,
    ) -> Result<(Arc<Consumer>, Option<DeliveryPause>), ApiError>;

    /// Checks the consumers that came out of an archive, and holds them to the limits. Blocks.
    ///
    /// # Errors
    /// If the stream must not be restored with them.
    fn check_restored_consumers(&self) -> Result<(), ApiError>;

    /// Creates a consumer from a validated configuration. It delivers when the hold ends. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    fn add_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        created: Time,
    ) -> Result<(Arc<Consumer>, DeliveryPause), ApiError>;

    /// Opens the consumers that are in the stream's folder. Blocks.
    fn recover_consumers(self: &Arc<Self>);

    /// Starts the consumers that were found on disk; see [`Consumer::start`].
    fn start_consumers(&self);
}

fn typed(consumer: Arc<dyn StreamConsumer>) -> Option<Arc<Consumer>> {
    (consumer as Arc<dyn Any + Send + Sync>).downcast().ok()
}

impl StreamExt for Stream {
    fn consumer(&self, name: &str) -> Result<Arc<Consumer>, ApiError> {
        self.attached(name).and_then(typed).ok_or(errors::CONSUMER_NOT_FOUND)
    }

    fn consumers(&self) -> Vec<Arc<Consumer>> {
        self.all_attached().into_iter().filter_map(typed).collect()
    }

    fn client_consumers(&self) -> Vec<Arc<Consumer>> {
        self.consumers().into_iter().filter(|consumer| !consumer.is_direct()).collect()
    }

    fn create_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        action: ConsumerAction,
        pedantic: bool,
    ) -> Result<(Arc<Consumer>, Option<DeliveryPause>), ApiError> {
        let account = self.account.upgrade().ok_or(errors::STREAM_INVALID)?;
        let (stream, limits) = (self.config(), account.limits.load());
        let options = self.ctx.options.load();
        let limits = limits.tier(stream.num_replicas).ok_or(errors::NO_LIMITS)?;
        let setting =
            Setting { stream: &stream, server: &options.limits, account: limits, pedantic };
        let named = |consumer: Arc<Consumer>| (consumer.name.clone(), consumer.config());
        let consumers: Vec<_> =
            match consumer_config::needs_siblings(&setting, self.num_consumers()) {
                true => self.consumers().into_iter().map(named).collect(),
                false => {
                    self.consumer(consumer_config::name(&config)).into_iter().map(named).collect()
                }
            };
        let is_bound = |subject: &str| account.account.has_interest(subject.as_bytes());
        let tokens = account.counts.filters.bytes();
        match consumer_config::plan(config, action, &setting, &consumers, is_bound)? {
            Plan::New(mut config) => {
                check_filter_tokens(tokens, tokens + filter_tokens(&config))?;
                let is_nameless = consumer_config::name(&config).is_empty();
                if is_nameless {
                    config.name = self.free_name();
                }
                let (consumer, delivery_pause) =
                    self.add_consumer(config, Time::from_unix_ns(self.ctx.now_ns()))?;
                consumer.set_nameless(is_nameless);
                if let Some(node) = account.node() {
                    consumer.run_unassigned(&node, self)?;
                }
                self.publish_consumer_advisory(&consumer.name, Action::Create);
                consumer.publish_initial_pause();
                Ok((consumer, Some(delivery_pause)))
            }
            Plan::Change(name, config) => {
                let consumer = self.consumer(&name)?;
                let others = tokens.saturating_sub(filter_tokens(&consumer.config()));
                check_filter_tokens(tokens, others + filter_tokens(&config))?;
                let delivery_pause = consumer.update_paused(config)?;
                consumer.set_nameless(false);
                consumer.restart_for_source()?;
                Ok((consumer, delivery_pause))
            }
        }
    }

    fn check_restored_consumers(&self) -> Result<(), ApiError> {
        let account = self.account.upgrade().ok_or(errors::STREAM_INVALID)?;
        let (stream, limits) = (self.config(), account.limits.load());
        let (options, consumers) = (self.ctx.options.load(), self.consumers());
        let tokens = account.counts.filters.bytes();
        let account = limits.tier(stream.num_replicas).ok_or(errors::NO_LIMITS)?;
        let setting =
            Setting { stream: &stream, server: &options.limits, account, pedantic: false };
        let configs: Vec<_> = consumers.iter().map(|consumer| consumer.config()).collect();
        // These consumers are open, so the account's count includes them.
        let own = configs.iter().map(|config| filter_tokens(config)).sum();
        check_filter_tokens(tokens.saturating_sub(own), tokens)?;
        for (consumer, limited) in
            consumers.iter().zip(consumer_config::check_restored(&configs, &setting)?)
        {
            limited.map_or(Ok(()), |config| consumer.update(config))?;
        }
        Ok(())
    }

    fn add_consumer(
        self: &Arc<Self>,
        config: ConsumerConfig,
        created: Time,
    ) -> Result<(Arc<Consumer>, DeliveryPause), ApiError> {
        let consumer = Consumer::create(self, config, created)?;
        let delivery_pause = consumer.pause_deliveries();
        self.attach(consumer.clone(), consumer.is_volatile());
        consumer.start();
        Ok((consumer, delivery_pause))
    }

    fn recover_consumers(self: &Arc<Self>) {
        match Consumer::recover_all(self) {
            Some((found, unopened)) => self.attach_recovered(found, unopened),
            None => self.keep_all_messages(),
        }
    }

    fn start_consumers(&self) {
        self.consumers().iter().for_each(Consumer::start);
    }
}

impl StreamConsumer for Consumer {
    fn id(&self) -> u64 {
        self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn created_ns(&self) -> i64 {
        self.created.unix_ns()
    }

    fn config(&self) -> Arc<ConsumerConfig> {
        Consumer::config(self)
    }

    fn is_direct(&self) -> bool {
        Consumer::is_direct(self)
    }

    fn leads(&self) -> bool {
        Consumer::leads(self)
    }

    fn needs(&self, seq: u64, subject: &[u8]) -> bool {
        Consumer::needs(self, seq, subject)
    }

    fn in_progress(&self) -> Range<u64> {
        Consumer::in_progress(self)
    }

    fn snapshot(&self) -> ConsumerState {
        Consumer::snapshot(self)
    }

    fn follow_retention(&self, retention: RetentionPolicy) {
        Consumer::follow_retention(self, retention)
    }

    fn redirect_source(&self) {
        Consumer::redirect_source(self)
    }

    fn stop(&self) {
        Consumer::stop(self)
    }

    fn delete(&self) -> Result<(), ApiError> {
        Consumer::delete(self)
    }

    fn stream_purged(self: Arc<Self>, first_seq: u64, posts: &mut Posts) {
        Consumer::stream_purged(&self, first_seq, posts);
    }
}
