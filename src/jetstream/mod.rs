//! JetStream: streams that store what is published, and consumers that deliver it.
//!
//! A room imports only from those above it in this table, and adds no methods to their types.
//! `tests/tidy.rs` checks both.
//!
//! | room | owns |
//! | --- | --- |
//! | [`common`] | what all rooms share: errors, events, timers, usage, requests and responses |
//! | [`plan`] | decisions without lock, clock or I/O: configurations, the table, placement, migration |
//! | [`group`] | Raft groups, and this server as a node of its cluster |
//! | [`stream`] | the streams of an account: what is published to them, and their stores |
//! | [`consumer`] | deliveries and acknowledgements |
//! | [`assets`] | opening, changing and removing streams and consumers |
//! | [`meta`] | the meta group, which assigns streams and consumers to servers |
//! | [`api`] | requests to `$JS.API.`, a table of handlers |
//! | [`backup`] | when streams are backed up, and restoring them from there |
//!
//! A [`stream::Stream`] receives a message like any subscriber, on the publisher's thread
//! ([`crate::broker::Service`]), and stores and acks it there. Waiting consumers deliver it after
//! the acks are sent. Streams and consumers have no task or timer of their own.
//!
//! Of the guarantees in `docs/security.md`, these are JetStream's:
//!
//! | guarantee | place |
//! | --- | --- |
//! | an ack counts for its own delivery | `consumer::arrivals` compares the message's time; imports and leaf connections let no ack without one pass (`wire::ack`) |
//! | configurations have bounded sizes | `plan::bounds`, which names every field; `store::file::restore::admission` for archives |
//! | an account's memory is bounded | `common::overhead` |
//! | memory streams fit the container | `common::footprint`, `meta::memory` |
//! | answers wait for a slow route or gateway | `AccountContext::await_links`, `api::pacer` |
//! | a full disk refuses messages and nothing else | `base::fs::space` keeps a reserve, `server::disk_space` watches it, `meta::full_disks` tells the other servers |
//! | a write error stops one stream, for a while | `stream::write_error`, `assets::reopen` |
//! | a purge or deletion is no write error | `store::file::store::folder` for work without the stream's lock, `JsAccount::uses_folder` for restores |

// A simulation repeats a run only if no hash order decides what happens first.
#![deny(clippy::iter_over_hash_type)]

pub mod api;
pub mod assets;
pub mod backup;
pub mod common;
pub mod consumer;
pub mod group;
pub mod meta;
pub mod plan;
pub mod stream;

pub use common::{context, deadlines, errors, events, latencies, metadata, reservations, usage};
pub use context::{Context, Identity};
pub use stream::JsAccount;

use crate::base::fs::is_no_room;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::broker::Account;
use crate::config::accounts::AccountJetStream;
use crate::raft::log::LogError;
use crate::store::file::files::FileError;
use crate::store::file::{layout, spelling};
use api::DisabledAccount;
use api::cluster::ClusterApi;
use assets::accounts::EnabledAccounts;
use common::account::AccountContext;
use consumer::StreamExt;
use errors::ApiError;
use meta::Cluster;
use reservations::Capacity;
use std::sync::Arc;
use tokio::sync::Notify;

/// JetStream of a server.
#[derive(Debug)]
pub struct JetStream {
    ctx: Arc<Context>,
    accounts: Arc<EnabledAccounts>,
    /// Accounts without JetStream.
    disabled: Mutex<SortedMap<String, Arc<DisabledAccount>>>,
    cluster: Mutex<Option<Arc<ClusterApi>>>,
    /// Is notified when a reload has replaced the options.
    pub reloaded: Notify,
}

impl JetStream {
    /// JetStream without accounts.
    pub fn new(ctx: Arc<Context>) -> Self {
        let accounts = EnabledAccounts::new(&ctx);
        let disabled = Mutex::new(Rank::JetStream, SortedMap::new());
        Self {
            ctx,
            accounts,
            disabled,
            cluster: Mutex::new(Rank::Leaf, None),
            reloaded: Notify::new(),
        }
    }

    /// The shared state.
    pub fn context(&self) -> &Arc<Context> {
        &self.ctx
    }

    /// This server's member of the meta group, if it is in a cluster.
    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        ClusterApi::of(&self.ctx).map(|api| api.meta.clone())
    }

    /// Enables JetStream for an account, and opens its streams from disk. Blocks.
    pub fn enable(&self, account: &Arc<Account>, limits: AccountJetStream) -> Arc<JsAccount> {
        let cluster = self.cluster();
        let shared = AccountContext::new(&self.ctx, account, limits);
        let enabled = JsAccount::new(shared, cluster.as_ref().map(|cluster| &cluster.node));
        api::serve(&enabled);
        enabled.remove_leftovers();
        self.accounts.insert(&enabled);
        drop(self.disabled.lock().remove(&account.name));
        match cluster {
            // The cluster decides which streams run here.
            Some(cluster) => {
                cluster.node.route_traffic(&enabled);
                cluster.assets.reconcile_account(&account.name);
            }
            None => {
                assets::open::recover_streams(&enabled);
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
        Self::check_account_name(name)?;
        spelling::check_account(self.ctx.hub.env.fs(), name)
            .map_err(errors::stream_general_error)?;
        let before = self.account(name).map(|account| account.limits.load_full());
        if before.is_none() && self.accounts.shares_folder(name) {
            return Err(errors::stream_general_error(spelling::refusal("account", name)));
        }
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

    /// Refuses the name of an account that cannot be the name of its folder.
    pub(crate) fn check_account_name(name: &str) -> Result<(), ApiError> {
        if layout::is_account_name(name) {
            return Ok(());
        }
        let text = format!("account name {name:?} cannot be a folder of the store, rename it");
        Err(errors::stream_general_error(text))
    }

    /// Closes the streams of an account, and stops answering its requests. Blocks.
    pub fn forget(&self, account: &Account) {
        self.accounts.stop(&account.name);
        let other = self.disabled.lock().remove(&account.name);
        drop(other);
    }

    /// Closes the streams of an account, and answers its requests with "not enabled". Blocks.
    pub fn refuse(&self, account: &Arc<Account>) {
        self.accounts.stop(&account.name);
        // In a cluster, one server answers for all.
        if self.cluster().is_some() || self.disabled.lock().contains_key(&account.name) {
            return;
        }
        let other = DisabledAccount::new(&self.accounts, account);
        let before = self.disabled.lock().insert(account.name.clone(), other);
        drop(before);
    }

    /// The named account's JetStream state, if JetStream is enabled for it.
    pub fn account(&self, name: &str) -> Option<Arc<JsAccount>> {
        self.accounts.get(name)
    }

    /// All JetStream-enabled accounts, sorted by name.
    pub fn accounts(&self) -> Vec<Arc<JsAccount>> {
        self.accounts.all()
    }

    /// Runs the timers of streams and consumers. Never returns.
    pub async fn run_deadlines(&self) {
        self.ctx.deadlines.run(&self.ctx.hub, &self.ctx.tasks).await;
    }

    /// Sends the mirrors and sources that read from followers on this server to the leaders. Blocks.
    pub fn redirect_sources(&self) {
        let accounts = self.accounts();
        for stream in accounts.iter().flat_map(|it| it.streams()).filter(|it| !it.leads()) {
            stream.consumers().iter().for_each(|consumer| consumer.redirect_source());
        }
    }

    /// Ends waiting pull requests at shutdown. Their connections must still be open.
    pub fn end_pull_requests(&self) {
        let accounts = self.accounts();
        for stream in accounts.iter().flat_map(|account| account.streams()) {
            stream.consumers().iter().for_each(|consumer| consumer.end_with_server());
        }
    }

    /// Opens the log of a server without a cluster. Call this before enabling accounts. Blocks.
    ///
    /// # Errors
    /// If the log of the last process cannot be read, or its writes cannot be repeated.
    pub fn run_alone(&self) -> Result<(), LogError> {
        let (ctx, options) = (&self.ctx, self.ctx.options.load());
        let opened = match ctx.with_layout(|layout| layout.restore_folders()) {
            Ok(_) => ctx.with_layout(|layout| layout.open_alone(options.sync_always)),
            // A cluster has to learn of that loss, so no new log may take the place.
            Err(error @ LogError::NoSharedLog(_)) => Err(error),
            Err(error) => return Err(error),
        };
        match opened {
            Ok(wal) => ctx.use_log(&wal),
            Err(error) if error.io().is_none_or(is_no_room) => ctx.hub.log.warn(format_args!(
                "JetStream runs without its log until a restart, so each write takes a sync of its own: {error}"
            )),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Tends the log of a server without a cluster, and opens streams again after write errors. Never returns.
    pub async fn run_upkeep(&self) {
        let assets = self.cluster().map(|cluster| cluster.assets.clone());
        if assets.is_none() {
            self.ctx.tasks.spawn_abortable(self.ctx.clone().tend_log(|| ()));
        }
        assets::reopen::run(self.accounts.clone(), assets).await;
    }

    /// Makes backups while the options ask for them. Returns when JetStream's tasks are cancelled.
    pub async fn run_backups(&self, resolver: Option<Arc<dyn backup::Resolver>>) {
        backup::run(&self.accounts, resolver, &self.reloaded).await;
    }

    /// Joins a cluster. Call this before enabling accounts. Blocks.
    ///
    /// # Errors
    /// If the meta group's log cannot be opened.
    pub fn join(&self, setting: meta::Setting) -> Result<(), LogError> {
        if let Some(system) = &self.ctx.system {
            spelling::check_account(self.ctx.hub.env.fs(), &system.name)
                .map_err(FileError::io(&self.ctx.dir))?;
        }
        let cluster = ClusterApi::start(Cluster::new(&self.accounts, setting))?;
        *self.cluster.lock() = Some(cluster);
        Ok(())
    }

    /// Stops all streams, which save their state for the next start. Blocks.
    pub fn stop(&self) {
        let cluster = self.cluster.lock().take();
        if let Some(cluster) = &cluster {
            cluster.meta.stop();
        }
        let disabled = std::mem::take(&mut *self.disabled.lock());
        drop(disabled);
        self.accounts.stop_all();
        self.ctx.log.close();
        if let Some(cluster) = cluster {
            cluster.meta.node.shared_logs().export();
        } else if let Some(wal) = self.ctx.log.wal()
            && let Err(e) = self.ctx.with_layout(|layout| layout.close_alone(wal))
        {
            self.ctx.hub.log.warn(format_args!(
                "JetStream's log was not closed: {e}. Before upstream's server starts on this store, run \
                 `nats-server store export`"
            ));
        }
    }
}
