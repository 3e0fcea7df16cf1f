//! A stream stores the messages published to its subjects, in order.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the stream and its life |
//! | `account.rs` | the streams of an account |
//! | `configure.rs` | checking their configurations against each other |
//! | `transfers.rs` | restores and snapshots that are under way |
//! | `store.rs` | the messages, in files or in memory |
//! | `ingest/` | published messages |
//! | `sourcing/` | mirrors and sources |
//! | `erase.rs` | deleting and purging messages on request |
//! | `freeze.rs` | a point-in-time view, for a snapshot |
//! | `backup.rs` | what backups take from it, and their status |
//! | `info.rs` | stream information |
//! | `locked.rs` | the lock's guard, which accounts for storage |
//! | `losses.rs` | messages, consumers and streams that are lost with their files |
//! | `update.rs` | configuration updates |
//! | `consumers.rs` | what it knows of its consumers |
//! | `readers.rs` | its consumers, and those that wait for messages |
//! | `filter_index.rs` | its consumers by filter |
//! | `replica/` | its place in a cluster |
//! | `retention.rs` | removing messages that no consumer needs |
//! | `removals.rs` | recently removed messages |
//!
//! One lock guards all changes of the messages. Acknowledgements, deliveries and advisories are
//! collected under it and sent after it is released.
//!
//! The server's log makes its writes durable: as entries of its Raft group, or else as they are.

pub mod account;
mod backup;
pub(in crate::jetstream) mod configure;
mod consumers;
mod erase;
mod filter_index;
mod freeze;
mod info;
pub mod ingest;
mod locked;
pub(in crate::jetstream) mod losses;
mod readers;
pub mod removals;
pub mod replica;
pub mod retention;
pub mod sourcing;
mod store;
pub mod transfers;
mod update;
mod write_error;

pub use account::JsAccount;
pub use backup::{BackupStatus, Increment};
pub use consumers::StreamConsumer;
pub use filter_index::FilterIndex;
pub use freeze::Frozen;
pub use info::{StreamExtInfo, StreamInfo};
pub use locked::Locked;
pub use store::Store;

use crate::base::disk::DiskUse;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::broker::{Endpoint, Service, service};
use crate::jetstream::common::refusals::Refusals;
use crate::jetstream::context::Context;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::Action;
use crate::jetstream::group::Group;
use crate::model::{StreamConfig, StreamState, Time};
use crate::store::commit::CommitHandle;
use crate::store::file::manifest::Manifest;
use crate::store::stream::StoreError;
use arc_swap::{ArcSwap, ArcSwapOption};
use consumers::Attached;
use ingest::{Inbox, IngestState, Syncer};
use readers::Readers;
use removals::Removals;
use replica::Replica;
use sourcing::Sourcing;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// How long monitoring waits for a stream's lock.
const MONITOR_PATIENCE: std::time::Duration = std::time::Duration::from_millis(50);

/// A stream.
#[derive(Debug)]
pub struct Stream {
    /// State shared by all of JetStream.
    pub ctx: Arc<Context>,
    /// The account that owns the stream.
    pub account: Weak<JsAccount>,
    /// Its name.
    pub name: String,
    /// The creation time.
    pub created: Time,
    config: ArcSwap<StreamConfig>,
    state: Mutex<State>,
    consumers: Mutex<Attached>,
    /// Keep all messages, because a consumer could not be opened and may still need them.
    keeps_all: AtomicBool,
    /// The names of the consumers on disk that could not be opened.
    unopened: Mutex<Vec<String>>,
    /// See [`Stream::has_lost_consumer`].
    lost_consumers: Mutex<SortedSet<String>>,
    /// Whether a job is about to give up the damaged messages of this only copy.
    is_giving_up: AtomicBool,
    /// See [`Stream::manifest`].
    manifest: Option<Arc<Manifest>>,
    endpoint: OnceLock<Arc<Endpoint>>,
    inbox: Inbox,
    sourcing: Sourcing,
    /// Whether the stream, as a mirror, has caught up with its origin since it was opened.
    caught_up: AtomicBool,
    /// The use of all work under its lock, if its store is in files.
    files_use: DiskUse,
    /// Syncs a file store.
    syncs: OnceLock<CommitHandle>,
    /// See [`Stream::write_error`].
    write_error: OnceLock<String>,
    /// Whether opening the stream again may end that error.
    is_disk_error: AtomicBool,
    /// The position of its last write in the server's log.
    logged: AtomicU64,
    /// See [`Stream::recent_state`].
    last_state: Mutex<StreamState>,
    /// The first consumer that has failed an assertion. Health checks must not wait for `consumers`.
    pub aborted_consumer: OnceLock<String>,
    /// The messages that it has refused.
    pub refusals: Refusals,
    /// How its backups go, while this server makes them.
    pub backup: ArcSwapOption<BackupStatus>,
    /// The bytes currently charged to the account.
    counted: AtomicU64,
    /// The cluster state; `None` on a standalone server.
    replica: ArcSwapOption<Replica>,
}

/// The mutable state, under the stream's lock.
#[derive(Debug)]
pub struct State {
    /// The messages.
    pub store: Store,
    /// The consumers by filter.
    pub readers: Readers,
    /// Recently removed messages.
    pub removals: Removals,
    ingest: IngestState,
}

impl Stream {
    /// Runs a stream on its store. Blocks.
    pub(in crate::jetstream) fn start(
        account: &Arc<JsAccount>,
        config: StreamConfig,
        created: Time,
        mut store: Store,
    ) -> Arc<Self> {
        let config = Arc::new(config);
        let is_logged = store.begin_logging(&account.ctx);
        let ingest = IngestState::new(account, config.clone(), store.get_mut());
        let syncs = matches!(store, Store::File(_));
        let manifest = store.manifest().cloned();
        let removals = Removals::new(store.get());
        let last_state = Mutex::new(Rank::Leaf, store.get().fast_state());
        let state = State { store, readers: Readers::new(account.ctx.log.wal()), removals, ingest };
        let stream = Arc::new(Self {
            ctx: account.ctx.clone(),
            account: Arc::downgrade(account),
            name: config.name.clone(),
            created,
            counted: AtomicU64::new(0),
            config: ArcSwap::new(config),
            state: Mutex::new(Rank::Stream, state),
            consumers: Mutex::new(Rank::Consumers, Attached::default()),
            keeps_all: AtomicBool::new(false),
            write_error: OnceLock::new(),
            is_disk_error: AtomicBool::new(false),
            logged: AtomicU64::new(0),
            last_state,
            aborted_consumer: OnceLock::new(),
            unopened: Mutex::new(Rank::Leaf, Vec::new()),
            lost_consumers: Mutex::new(Rank::Leaf, SortedSet::new()),
            is_giving_up: AtomicBool::new(false),
            manifest,
            endpoint: OnceLock::new(),
            inbox: Inbox::default(),
            sourcing: Sourcing::default(),
            caught_up: AtomicBool::new(false),
            files_use: account.ctx.hub.env.disk().new_lock(),
            syncs: OnceLock::new(),
            refusals: Refusals::default(),
            backup: ArcSwapOption::empty(),
            replica: ArcSwapOption::empty(),
        });
        if syncs {
            let syncer = Arc::new(Syncer(Arc::downgrade(&stream)));
            stream.syncs.get_or_init(|| account.ctx.commits.join(syncer));
            stream.write_behind();
        }
        let service: Weak<dyn Service> = Arc::<Self>::downgrade(&stream) as _;
        stream.endpoint.get_or_init(|| service::endpoint(&account.ctx.hub, service));
        let config = stream.config();
        stream.ctx.reservations.change(Some(&config), None);
        // Dropping the guard adds the stored bytes to the account's usage.
        drop(stream.lock());
        if let Err(StoreError::Io(error)) = is_logged {
            stream.write_failed(&error);
        }
        // A clustered stream starts when it becomes the leader.
        if !account.ctx.is_clustered() {
            stream.start_ingest();
        }
        stream
    }

    /// Starts ingesting from the stream's subjects and origins.
    fn start_ingest(self: &Arc<Self>) {
        self.log_extensions(None);
        self.subscribe(&self.config().subjects);
        self.begin();
        self.sourcing.follow(self, None);
    }

    /// Stops ingesting, because another server leads.
    fn stop_ingest(&self) {
        self.unsubscribe(false);
    }

    /// Whether this mirror has caught up with its origin since it was opened. Until then it would
    /// answer the origin's direct gets with old values.
    pub fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    /// Lets this mirror answer its origin's direct gets from now on.
    fn note_caught_up(&self) {
        if !self.caught_up.swap(true, Ordering::Relaxed)
            && self.config().mirror_direct
            && let Some(replica) = self.replica()
        {
            replica.update_direct_subscriptions_soon();
        }
    }

    /// The Raft group, if the stream is replicated.
    pub(in crate::jetstream) fn group(&self) -> Option<Arc<Group>> {
        self.replica.load().as_ref()?.group()
    }

    /// The broker endpoint that publishes the stream's messages.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("set when it was made")
    }

    /// Runs blocking work on the threads of the stream's account.
    pub(in crate::jetstream) fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        match self.account.upgrade() {
            Some(account) => account.threads.spawn(work),
            None => self.ctx.tasks.spawn_blocking(work),
        }
    }

    /// Its configuration.
    pub fn config(&self) -> Arc<StreamConfig> {
        self.config.load_full()
    }

    /// Number of messages, first and last sequence and the like.
    pub fn state(&self) -> StreamState {
        self.lock().store.get().fast_state()
    }

    /// Like [`Stream::state`], for monitoring. While a write holds the stream up, it is the state after the last one.
    pub fn recent_state(&self) -> StreamState {
        match self.lock_within(MONITOR_PATIENCE) {
            Some(state) => state.store.get().fast_state(),
            None => self.last_state.lock().clone(),
        }
    }

    /// Where its folder is if it is kept in files; `None` once its account is gone.
    pub fn dir(&self) -> Option<PathBuf> {
        self.account.upgrade().map(|account| account.stream_dir(&self.name))
    }

    /// The maximum message size: the stream's limit, else the account's, else the server's.
    pub fn largest_message(&self) -> u32 {
        let own = u32::try_from(self.config().max_msg_size).ok().filter(|size| *size > 0);
        let of_account = self.account.upgrade().and_then(|js| js.account.limits().payload);
        let clients = || of_account.unwrap_or(self.ctx.max_payload.load(Ordering::Relaxed));
        own.unwrap_or_else(|| u32::try_from(clients()).unwrap_or(u32::MAX))
    }

    /// Ends the stream's subscriptions; with `for_good`, it cannot subscribe again.
    fn unsubscribe(&self, for_good: bool) {
        self.sourcing.stop();
        let Some(account) = self.account.upgrade() else { return };
        for sub in self.endpoint().take_subs(for_good) {
            account.account.sublist.remove(&sub);
            sub.close();
        }
    }

    /// Stops the stream and saves its state for the next start. Blocks.
    pub(in crate::jetstream) fn stop(&self) {
        self.ctx.reservations.change(None, Some(&self.config()));
        self.unsubscribe(true);
        let consumers = std::mem::take(&mut *self.consumers.lock());
        let consumers: Vec<_> = consumers.into_values().collect();
        crate::base::tasks::for_each_in_parallel(&self.ctx.hub.env, &consumers, |it| it.stop());
        if let Some(replica) = self.replica.swap(None) {
            replica.leave(false);
        }
        let mut state = self.lock();
        state.ingest.close();
        if let Err(e) = state.store.stop() {
            self.ctx.hub.log.error(format_args!("Error stopping stream {}: {e}", self.name));
        }
        self.forget_usage();
    }

    /// Deletes the consumers that the stream has on its origins, before the stream is deleted.
    pub(super) fn release_origins(&self) {
        self.sourcing.release();
    }

    /// Deletes the stream with its messages and consumers. Blocks.
    pub(in crate::jetstream) fn delete(&self) -> Result<(), ApiError> {
        self.ctx.reservations.change(None, Some(&self.config()));
        self.unsubscribe(true);
        let consumers = std::mem::take(&mut *self.consumers.lock());
        for consumer in consumers.into_values() {
            // Files that a consumer fails to remove go with the stream's folder.
            let _ = consumer.delete();
        }
        if let Some(replica) = self.replica.swap(None) {
            replica.leave(true);
        }
        self.forget_usage();
        let mut state = self.lock();
        state.ingest.close();
        state.store.delete(&self.ctx).map_err(errors::stream_delete)
    }

    /// Removes a consumer. Blocks.
    ///
    /// # Errors
    /// If the consumer does not exist, or the disk fails.
    pub fn delete_consumer(self: &Arc<Self>, name: &str) -> Result<(), ApiError> {
        let removed = self.consumers.lock().remove(name);
        let Some(consumer) = removed else { return self.delete_unopened(name) };
        let leads = consumer.leads();
        retention::while_deleting(self, || {
            let deleted = consumer.delete();
            self.lock().readers.remove(consumer.id());
            retention::consumer_removed(self, &consumer.config(), consumer.in_progress().start);
            deleted
        })?;
        if leads {
            self.publish_consumer_advisory(name, Action::Delete);
        }
        Ok(())
    }
}
