//! The consumers of a stream, as far as it needs to know them.

use super::{Stream, retention};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::Posts;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, Action};
use crate::model::{ConsumerConfig, ConsumerState, RetentionPolicy};
use crate::store::file::{consumer_store, layout, spelling};
use std::any::Any;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The length of a generated consumer name.
const NAME_LEN: usize = 8;

/// A consumer as its stream sees it.
pub trait StreamConsumer: Any + Send + Sync {
    /// Its id among the stream's readers.
    fn id(&self) -> u64;
    /// Its name.
    fn name(&self) -> &str;
    /// When it was created, in nanoseconds since the Unix epoch.
    fn created_ns(&self) -> i64;
    /// Its configuration.
    fn config(&self) -> Arc<ConsumerConfig>;
    /// Whether a mirror or source has made it.
    fn is_direct(&self) -> bool;
    /// Whether this server is its leader, or standalone.
    fn leads(&self) -> bool;
    /// Whether it has yet to deliver a message, or waits for its ack.
    fn needs(&self, seq: u64, subject: &[u8]) -> bool;
    /// It needs no message before this range, and all that match its filters after it.
    fn in_progress(&self) -> Range<u64>;
    /// Its state, for a backup.
    fn snapshot(&self) -> ConsumerState;
    /// Adapts to the stream's new retention policy.
    fn follow_retention(&self, retention: RetentionPolicy);
    /// Forgets the messages before `first_seq`.
    fn stream_purged(self: Arc<Self>, first_seq: u64, posts: &mut Posts);
    /// Has its mirror or source ask the stream's leader for a new consumer.
    fn redirect_source(&self);
    /// Stops it and saves its state. Blocks.
    fn stop(&self);
    /// Stops it and removes its files. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    fn delete(&self) -> Result<(), ApiError>;
}

crate::base::debug_by_name!(StreamConsumer);

/// The consumers of a stream.
#[derive(Debug, Default)]
pub(super) struct Attached {
    by_name: SortedMap<Box<str>, Arc<dyn StreamConsumer>>,
    /// The names of those of mirrors and sources, so that counting the others locks no consumer.
    direct: SortedSet<Box<str>>,
}

impl Attached {
    pub(super) fn remove(&mut self, name: &str) -> Option<Arc<dyn StreamConsumer>> {
        self.direct.remove(name);
        self.by_name.remove(name)
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = Arc<dyn StreamConsumer>> {
        self.by_name.into_values()
    }
}

impl Stream {
    /// Number of consumers.
    pub fn num_consumers(&self) -> usize {
        self.consumers.lock().by_name.len()
    }

    /// The same without those of mirrors and sources.
    pub fn num_client_consumers(&self) -> usize {
        let attached = self.consumers.lock();
        attached.by_name.len() - attached.direct.len()
    }

    /// Returns the consumer that had the name before.
    fn insert_consumer(
        &self,
        consumer: Arc<dyn StreamConsumer>,
    ) -> Option<Arc<dyn StreamConsumer>> {
        let (name, is_direct) = (Box::<str>::from(consumer.name()), consumer.is_direct());
        let mut attached = self.consumers.lock();
        let replaced = attached.remove(&name);
        attached.direct.extend(is_direct.then(|| name.clone()));
        attached.by_name.insert(name, consumer);
        replaced
    }

    /// The consumer of that name.
    pub fn attached(&self, name: &str) -> Option<Arc<dyn StreamConsumer>> {
        self.consumers.lock().by_name.get(name).cloned()
    }

    /// All consumers by name.
    pub fn all_attached(&self) -> Vec<Arc<dyn StreamConsumer>> {
        self.consumers.lock().by_name.values().cloned().collect()
    }

    /// Adds a new consumer, in the place of any other of its name. Blocks.
    pub fn attach(self: &Arc<Self>, consumer: Arc<dyn StreamConsumer>, is_volatile: bool) {
        let name = consumer.name();
        // A consumer without files would leave those of a damaged predecessor for the next start.
        if is_volatile
            && self.is_unopened(name)
            && let Err(error) = self.delete_consumer_folder(name)
        {
            let log = &self.ctx.hub.log;
            log.warn(format_args!(
                "Could not remove the old files of consumer '{} > {name}': {error}",
                self.name
            ));
        }
        if let Some(replaced) = self.insert_consumer(consumer.clone()) {
            self.lock().readers.remove(replaced.id());
        }
        if self.forget_unopened(name) {
            retention::enforce(self);
        }
    }

    /// Adds the consumers that were found on disk, and the names of those that could not be opened.
    /// Blocks.
    pub fn attach_recovered(
        self: &Arc<Self>,
        found: Vec<Arc<impl StreamConsumer>>,
        unopened: Vec<String>,
    ) {
        self.keeps_all.store(!unopened.is_empty(), Ordering::Relaxed);
        *self.unopened.lock() = unopened;
        for consumer in found {
            self.insert_consumer(consumer);
        }
        retention::finish_deleting(self);
        retention::enforce(self);
    }

    /// Keeps all messages, because the folder of the consumers is unreadable.
    pub fn keep_all_messages(&self) {
        self.keeps_all.store(true, Ordering::Relaxed);
    }

    /// Deletes the files of a consumer that could not be opened. Blocks.
    pub(super) fn delete_unopened(self: &Arc<Self>, name: &str) -> Result<(), ApiError> {
        if !self.is_unopened(name) {
            return Err(errors::CONSUMER_NOT_FOUND);
        }
        self.delete_consumer_folder(name)?;
        if self.forget_unopened(name) {
            // The stream kept messages of all subjects, as for a consumer without a filter.
            retention::consumer_removed(self, &ConsumerConfig::default(), 1);
        }
        Ok(())
    }

    /// Whether a consumer of this name has files that could not be opened.
    pub(in crate::jetstream) fn is_unopened(&self, name: &str) -> bool {
        self.unopened.lock().iter().any(|other| other == name)
    }

    /// The folder of a consumer, whoever has sent its name.
    pub(in crate::jetstream) fn consumer_dir(&self, name: &str) -> Option<PathBuf> {
        Some(spelling::folder(self.ctx.hub.env.fs(), &self.dir()?.join(layout::CONSUMERS), name))
    }

    fn delete_consumer_folder(&self, name: &str) -> Result<(), ApiError> {
        let dir = self.consumer_dir(name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        let released = self.manifest().map_or(Ok(()), |it| it.release_consumer(name, true));
        released.map_err(errors::stream_general_error)?;
        consumer_store::delete_folder(self.ctx.hub.env.fs(), &dir)
            .map_err(errors::stream_general_error)
    }

    /// Stops keeping messages for a consumer that could not be opened. Returns whether it was the
    /// last such consumer.
    fn forget_unopened(&self, name: &str) -> bool {
        // A cluster creates a lost consumer again by itself, which must not hide the loss.
        if !self.ctx.is_clustered() {
            self.forget_lost_consumer(name);
        }
        let mut unopened = self.unopened.lock();
        let was_last = matches!(unopened.as_slice(), [only] if only == name);
        unopened.retain(|other| other != name);
        if was_last {
            self.keeps_all.store(false, Ordering::Relaxed);
        }
        was_last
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
            if self.attached(&name).is_none() {
                return name;
            }
        }
    }
}
