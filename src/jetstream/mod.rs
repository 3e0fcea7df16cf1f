//! JetStream: streams that store what is published, and consumers that deliver it.
//!
//! | room | owns |
//! | --- | --- |
//! | [`account`] | JetStream of one account: its streams, and what clients send to `$JS.` |
//! | [`api`] | requests to `$JS.API.`, a table of handlers |
//! | [`stream`] | a stream: what is published to it, its store, its configuration |
//! | [`consumer`] | deliveries and acknowledgements |
//! | [`cluster`] | which server has which streams and consumers |
//! | [`group`] | servers that agree on the content of a stream, a consumer, or the cluster |
//! | [`context`] | what all of them share |
//! | [`deadlines`] | their timers |
//! | [`errors`] | the errors of the API |
//! | [`events`] | advisories under `$JS.EVENT.` |
//! | [`metadata`] | what servers write into the metadata of streams and consumers |
//! | [`reservations`] | bytes that streams have reserved |
//! | [`transfers`] | restores and snapshots that are under way |
//! | [`usage`] | bytes that streams use |
//!
//! A [`stream::Stream`] receives a message like any subscriber, on the publisher's thread
//! ([`crate::broker::Service`]), and stores and acks it there. Waiting consumers deliver it after
//! the acks are sent. Streams and consumers have no task or timer of their own.

// A simulation repeats a run only if no hash order decides what happens first.
#![deny(clippy::iter_over_hash_type)]

pub mod account;
pub mod api;
mod bounds;
pub mod cluster;
mod configure;
pub mod consumer;
pub mod context;
pub mod deadlines;
pub mod errors;
pub mod events;
pub mod group;
mod held;
pub mod latencies;
pub mod metadata;
pub mod reservations;
pub mod stream;
pub mod transfers;
pub mod usage;

pub use account::JsAccount;
pub use context::{Context, Identity};

use crate::base::lock::{Mutex, Rank};
use crate::broker::Account;
use crate::config::accounts::AccountJetStream;
use crate::raft::log::LogError;
use crate::store::file::layout;
use api::DisabledAccount;
use cluster::Cluster;
use errors::ApiError;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use stream::config::Capacity;

/// JetStream of a server.
#[derive(Debug)]
pub struct JetStream {
    ctx: Arc<Context>,
    accounts: Mutex<BTreeMap<String, Arc<JsAccount>>>,
    /// Accounts without JetStream.
    disabled: Mutex<BTreeMap<String, Arc<DisabledAccount>>>,
    cluster: Mutex<Option<Arc<Cluster>>>,
}

impl JetStream {
    /// JetStream without accounts.
    pub fn new(ctx: Arc<Context>) -> Self {
        let accounts = Mutex::new(Rank::JetStream, BTreeMap::new());
        let disabled = Mutex::new(Rank::JetStream, BTreeMap::new());
        Self { ctx, accounts, disabled, cluster: Mutex::new(Rank::Leaf, None) }
    }

    /// The shared state.
    pub fn context(&self) -> &Arc<Context> {
        &self.ctx
    }

    /// Enables JetStream for an account, and opens its streams from disk. Blocks.
    pub fn enable(&self, account: &Arc<Account>, limits: AccountJetStream) -> Arc<JsAccount> {
        let enabled = JsAccount::new(&self.ctx, account, limits);
        enabled.remove_leftovers();
        self.accounts.lock().insert(account.name.clone(), enabled.clone());
        drop(self.disabled.lock().remove(&account.name));
        match self.ctx.cluster() {
            // The cluster decides which streams run here.
            Some(cluster) => {
                cluster.route_traffic(&enabled);
                cluster.reconcile_account(&account.name);
            }
            None => {
                enabled.recover();
                enabled.subscribe();
            }
        }
        enabled
    }

    /// Checks that an account's limits fit into the server's, beside other accounts' limits and
    /// streams' reservations. As upstream, disk space is checked only if its limit is configured
    /// (`has_disk_limit`). Limits on memory may add up to `memory`, even if the server's is lower.
    ///
    /// # Errors
    /// If the limits do not fit, or the account's name cannot be that of its folder.
    pub fn check_account_limits(
        &self,
        name: &str,
        limits: &AccountJetStream,
        memory: i64,
        has_disk_limit: bool,
    ) -> Result<(), ApiError> {
        if !layout::is_account_name(name) {
            let text = format!("account name {name:?} cannot be a folder of the store, rename it");
            return Err(errors::stream_general_error(text));
        }
        let before = self.account(name).map(|account| account.limits.load_full());
        let options = self.ctx.options.load();
        let capacities = self.ctx.reservations.capacities(&options);
        let fits = |room: Capacity, of: fn(&AccountJetStream) -> i64| {
            let more = of(limits) - before.as_ref().map_or(0, |before| of(before).max(0));
            if more <= 0 || room.total < 0 {
                return true;
            }
            let promised = self.accounts().into_iter().map(|one| of(&one.limits.load()).max(0));
            let all = promised.fold(0, i64::saturating_add);
            all.max(room.reserved).saturating_add(more) <= room.total
        };
        if !fits(
            Capacity { total: memory.max(capacities.memory.total), ..capacities.memory },
            |limits| limits.max_memory,
        ) {
            return Err(errors::MEMORY_RESOURCES_EXCEEDED);
        }
        if has_disk_limit && !fits(capacities.file, |limits| limits.max_store) {
            return Err(errors::STORAGE_RESOURCES_EXCEEDED);
        }
        Ok(())
    }

    /// Closes the streams of an account, and stops answering its requests. Blocks.
    pub fn forget(&self, account: &Account) {
        self.disable(account);
        let other = self.disabled.lock().remove(&account.name);
        drop(other);
    }

    fn disable(&self, account: &Account) {
        let running = self.accounts.lock().remove(&account.name);
        if let Some(running) = running {
            running.stop();
        }
    }

    /// Closes the streams of an account, and answers its requests with "not enabled". Blocks.
    pub fn refuse(self: &Arc<Self>, account: &Arc<Account>) {
        self.disable(account);
        // In a cluster, one server answers for all.
        if self.ctx.cluster().is_some() || self.disabled.lock().contains_key(&account.name) {
            return;
        }
        let other = DisabledAccount::new(self, account);
        let before = self.disabled.lock().insert(account.name.clone(), other);
        drop(before);
    }

    /// Deletes an account's streams, or its leftover files if it no longer has JetStream. Blocks.
    pub(crate) fn purge_account(&self, name: &str) {
        let log = &self.ctx.hub.log;
        if !layout::is_account_name(name) {
            return log.warn(format_args!("Purge request for the invalid account name {name:?}"));
        }
        let Some(account) = self.account(name) else {
            log.info(format_args!("Purge request for account {name} (hasAccount: false)"));
            let removed = self.ctx.hub.env.fs().remove_dir_all(&self.ctx.dir.join(name));
            if let Err(e) = removed
                && e.kind() != ErrorKind::NotFound
            {
                log.warn(format_args!("Purge of account {name} failed: {e}"));
            }
            return;
        };
        let streams = account.streams();
        let count = streams.len();
        log.info(format_args!(
            "Purge request for account {name} (streams: {count}, hasAccount: true)"
        ));
        for stream in streams {
            if let Err(e) = account.delete_stream(&stream.name) {
                log.warn(format_args!("Purge of stream {name} > {} failed: {e}", stream.name));
            }
        }
    }

    /// The named account's JetStream state, if JetStream is enabled for it.
    pub fn account(&self, name: &str) -> Option<Arc<JsAccount>> {
        self.accounts.lock().get(name).cloned()
    }

    /// All JetStream-enabled accounts, sorted by name.
    pub fn accounts(&self) -> Vec<Arc<JsAccount>> {
        self.accounts.lock().values().cloned().collect()
    }

    /// Runs the timers of streams and consumers. Never returns.
    pub async fn run_deadlines(&self) {
        self.ctx.deadlines.run(&self.ctx.hub, &self.ctx.tasks).await;
    }

    /// Ends waiting pull requests at shutdown. Their connections must still be open.
    pub fn end_pull_requests(&self) {
        let accounts: Vec<_> = self.accounts.lock().values().cloned().collect();
        for stream in accounts.iter().flat_map(|account| account.streams()) {
            stream.consumers().iter().for_each(|consumer| consumer.end_with_server());
        }
    }

    /// Joins a cluster. Call this before enabling accounts. Blocks.
    ///
    /// # Errors
    /// If the meta group's log cannot be opened.
    pub fn join(self: &Arc<Self>, setting: cluster::Setting) -> Result<(), LogError> {
        let cluster = Cluster::start(&self.ctx, self, setting)?;
        *self.cluster.lock() = Some(cluster);
        Ok(())
    }

    /// Stops all streams, which save their state for the next start. Blocks.
    pub fn stop(&self) {
        let cluster = self.cluster.lock().take();
        if let Some(cluster) = &cluster {
            cluster.stop();
        }
        let disabled = std::mem::take(&mut *self.disabled.lock());
        drop(disabled);
        let accounts = std::mem::take(&mut *self.accounts.lock());
        accounts.into_values().for_each(|account| account.stop());
    }
}
