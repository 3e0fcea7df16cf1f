//! The streams of one account.

use super::Stream;
use super::configure::remove_folder;
use super::transfers::Transfers;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::tasks::for_each_in_parallel;
use crate::config::accounts::AccountJetStream;
use crate::jetstream::common::account::AccountContext;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::Action;
use crate::jetstream::group::Node;
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::plan::inbox_consumers::InboxConsumers;
use crate::jetstream::plan::offline::Offline;
use crate::model::StreamConfig;
use crate::store::file::layout;
use std::ops::Deref;
use std::sync::{Arc, Weak};

/// JetStream of one account: its streams, and through `Deref` what they share.
#[derive(Debug)]
pub struct JsAccount {
    shared: AccountContext,
    /// Never upgrades on a standalone server.
    node: Weak<Node>,
    /// Restores and snapshots that are under way.
    pub transfers: Transfers,
    streams: Mutex<SortedMap<String, Arc<Stream>>>,
    /// Each with the bytes that it counts as.
    pub(super) offline: Mutex<SortedMap<String, (Offline, i64)>>,
    /// See [`JsAccount::num_lost_streams`].
    pub(in crate::jetstream) lost_streams: Mutex<SortedSet<String>>,
    /// The configurations of the running and the offline streams. It changes under the lock of `streams`.
    catalog: Mutex<Arc<Catalog>>,
    /// The consumers that are open on this server, if they deliver to inboxes.
    pub(in crate::jetstream) inbox_consumers: Mutex<InboxConsumers>,
    is_running: Mutex<bool>,
}

/// Holds the subjects and the room of a stream that is being created, until it is dropped.
pub(in crate::jetstream) struct Reserved<'a> {
    account: &'a JsAccount,
    config: Arc<StreamConfig>,
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.account.ctx.reservations.change(None, Some(&self.config));
        self.account.update_catalog(&self.config.name);
    }
}

impl Deref for JsAccount {
    type Target = AccountContext;

    fn deref(&self) -> &AccountContext {
        &self.shared
    }
}

impl JsAccount {
    /// JetStream of an account that has no streams yet.
    pub fn new(shared: AccountContext, node: Option<&Arc<Node>>) -> Arc<Self> {
        Arc::new(Self {
            shared,
            node: node.map(Arc::downgrade).unwrap_or_default(),
            transfers: Transfers::default(),
            streams: Mutex::new(Rank::Streams, SortedMap::new()),
            offline: Mutex::new(Rank::Leaf, SortedMap::new()),
            lost_streams: Mutex::new(Rank::Leaf, SortedSet::new()),
            catalog: Mutex::new(Rank::Leaf, Arc::default()),
            inbox_consumers: Mutex::new(Rank::Leaf, InboxConsumers::default()),
            is_running: Mutex::new(Rank::Creating, true),
        })
    }

    /// This server in its cluster, if it is in one.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    /// Replaces the account's limits, and applies the server's present default for its overhead.
    pub fn set_limits(&self, limits: AccountJetStream) {
        self.overhead.configure(&limits, &self.ctx.options.load());
        self.limits.store(Arc::new(limits));
        if let Some(node) = self.node() {
            node.route_traffic(self);
        }
    }

    /// Unsubscribes and stops all streams, which persist their state. Blocks.
    pub(in crate::jetstream) fn stop(&self) {
        *self.is_running.lock() = false;
        for sub in self.endpoint().take_subs(true) {
            self.account.sublist.remove(&sub);
            sub.close();
        }
        let streams = std::mem::take(&mut *self.streams.lock());
        streams.keys().for_each(|name| self.update_catalog(name));
        let streams: Vec<_> = streams.into_values().collect();
        for_each_in_parallel(&self.ctx.hub.env, &streams, |stream| stream.stop());
        let offline: Vec<_> = self.offline.lock().keys().cloned().collect();
        offline.iter().for_each(|name| _ = self.end_offline(name));
    }

    /// Keeps the account from stopping, while streams are created. The value says whether it still runs.
    pub(in crate::jetstream) fn keep_running(&self) -> Guard<'_, bool> {
        self.is_running.lock()
    }

    /// Lists a stream as offline. The files of its messages count as used storage. Blocks.
    pub(in crate::jetstream) fn set_offline(&self, name: &str, offline: Offline) {
        let fs = self.ctx.hub.env.fs();
        let files = fs.read_dir(&self.stream_dir(name).join(layout::MESSAGES)).unwrap_or_default();
        let blocks = files.iter().filter(|file| layout::block_index(file).is_some());
        let bytes: u64 = blocks.filter_map(|file| fs.metadata(file).ok()).map(|it| it.len).sum();
        let bytes = i64::try_from(bytes).unwrap_or(0);
        self.change_usage(&offline.config, bytes);
        let before = self.offline.lock().insert(name.to_owned(), (offline, bytes));
        self.update_catalog(name);
        if let Some((before, bytes)) = before {
            self.change_usage(&before.config, -bytes);
        }
    }

    /// Undoes [`JsAccount::set_offline`]; returns whether the stream was offline.
    pub(in crate::jetstream) fn end_offline(&self, name: &str) -> bool {
        let Some((offline, bytes)) = self.offline.lock().remove(name) else { return false };
        self.update_catalog(name);
        self.change_usage(&offline.config, -bytes);
        true
    }

    /// Has the checks of other streams count a new one whose files are not durable yet.
    pub(in crate::jetstream) fn reserve(&self, config: StreamConfig) -> Reserved<'_> {
        let config = Arc::new(config);
        self.ctx.reservations.change(Some(&config), None);
        let _streams = self.streams.lock();
        Arc::make_mut(&mut self.catalog.lock()).insert_pending(config.clone());
        Reserved { account: self, config }
    }

    /// Lists a running stream, in the place of any other of its name.
    pub(in crate::jetstream) fn insert(&self, stream: &Arc<Stream>) {
        self.change(&stream.name, |all| all.insert(stream.name.clone(), stream.clone()));
    }

    /// Lists a running stream if its name is free; returns whether it was.
    pub(in crate::jetstream) fn insert_new(&self, stream: &Arc<Stream>) -> bool {
        self.change(&stream.name, |all| {
            Arc::ptr_eq(all.entry(stream.name.clone()).or_insert_with(|| stream.clone()), stream)
        })
    }

    /// Takes a running stream off the list.
    pub(in crate::jetstream) fn remove(&self, name: &str) -> Option<Arc<Stream>> {
        self.change(name, |all| all.remove(name))
    }

    /// Gives the catalog the configuration that a stream has now, if any.
    pub(super) fn update_catalog(&self, name: &str) {
        self.change(name, |_| ());
    }

    /// Changes which stream runs under a name, and has the catalog follow.
    fn change<R>(
        &self,
        name: &str,
        change: impl FnOnce(&mut SortedMap<String, Arc<Stream>>) -> R,
    ) -> R {
        let mut streams = self.streams.lock();
        let outcome = change(&mut streams);
        let offline = self.offline.lock().get(name).map(|(offline, _)| offline.config.clone());
        let mut catalog = self.catalog.lock();
        match streams.get(name).map(|stream| stream.config()).or(offline) {
            Some(config) => Arc::make_mut(&mut catalog).insert(config),
            None => Arc::make_mut(&mut catalog).remove(name),
        }
        outcome
    }

    /// The configurations of all streams, also of those that are offline. A change has to copy them
    /// while the caller keeps this.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.lock().clone()
    }

    /// The stream of that name.
    pub fn stream(&self, name: &str) -> Result<Arc<Stream>, ApiError> {
        let stream = self.streams.lock().get(name).cloned();
        stream.ok_or_else(|| match self.offline.lock().get(name) {
            Some((offline, _)) => errors::stream_offline_reason(&offline.reason),
            None => errors::STREAM_NOT_FOUND,
        })
    }

    /// All streams by name.
    pub fn streams(&self) -> Vec<Arc<Stream>> {
        self.streams.lock().values().cloned().collect()
    }

    /// Deletes a stream with its messages and consumers. Blocks.
    ///
    /// # Errors
    /// If the stream does not exist, or on an I/O error.
    pub fn delete_stream(&self, name: &str) -> Result<(), ApiError> {
        if self.end_offline(name) {
            return match remove_folder(&self.ctx, &self.stream_dir(name)) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(errors::stream_delete(e)),
                _ => Ok(()),
            };
        }
        let stream = self.remove(name).ok_or(errors::STREAM_NOT_FOUND)?;
        let leads = stream.leads();
        if leads {
            stream.release_origins();
        }
        let consumers = stream.all_attached().into_iter().filter(|consumer| consumer.leads());
        let consumers: Vec<_> = consumers.map(|consumer| consumer.name().to_owned()).collect();
        stream.delete()?;
        consumers
            .iter()
            .for_each(|consumer| stream.publish_consumer_advisory(consumer, Action::Delete));
        if leads {
            self.publish_stream_advisory(name, Action::Delete);
        }
        Ok(())
    }
}
