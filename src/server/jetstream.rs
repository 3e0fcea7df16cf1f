//! Starts and stops JetStream: at startup, at shutdown and on reload.

use super::Server;
use super::clustering::{can_extend, shares_jetstream};
use super::room::{budget_memory, cache_room, promisable_memory, reclaim_while_tight, with_room};
use super::store_dir::{self, StoreDirError};
use super::sync_time;
use crate::base::Env;
use crate::base::container::go_memory_limit;
use crate::base::fs::{FilePool, SCRATCH, is_no_room};
use crate::base::limits::{CACHE_IDLE, OPEN_FILE_IDLE};
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::base::tasks::TaskScope;
use crate::base::text::{friendly_bytes, go_duration};
use crate::broker::Account;
use crate::config::accounts::AccountJetStream;
use crate::config::feature_flags;
use crate::config::jetstream::JetStreamOptions;
use crate::config::options::Options;
use crate::jetstream::context::Ending;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::API_LEVEL;
use crate::jetstream::{Context, Identity, JetStream};
use crate::raft::log::LogError;
use crate::store::file::spelling;
use crate::wire::info::Info;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use thiserror::Error;

const BANNER: [&str; 8] = [
    "    _ ___ _____ ___ _____ ___ ___   _   __  __",
    " _ | | __|_   _/ __|_   _| _ \\ __| /_\\ |  \\/  |",
    "| || | _|  | | \\__ \\ | | |   / _| / _ \\| |\\/| |",
    " \\__/|___| |_| |___/ |_| |_|_\\___/_/ \\_\\_|  |_|",
    "",
    "         https://docs.nats.io/jetstream",
    "",
    "---------------- JETSTREAM ----------------",
];

/// Why JetStream does not start.
#[derive(Debug, Error)]
pub enum JetStreamError {
    /// The store directory is unusable.
    #[error("Can't start JetStream: {0}")]
    StoreDir(#[from] StoreDirError),
    /// The key is to come from a TPM, which upstream supports on Windows only.
    #[error("Can't start JetStream: TPM functionality is not supported on this platform")]
    Tpm,
    /// Both a key and a TPM are configured.
    #[error("Can't start JetStream: JetStream encryption key may not be used with TPM options")]
    KeyAndTpm,
    /// Account limits exceed the server's resources.
    #[error("Can't start JetStream: Error enabling jetstream on configured accounts: {0}")]
    Accounts(ApiError),
    /// Clustering needs routes or a system account leaf remote, and neither is configured.
    #[error(
        "Can't start JetStream: JetStream cluster requires configured routes or solicited leafnode for the system account"
    )]
    Routes,
    /// Clustering needs a system account.
    #[error("Can't start JetStream: JetStream cluster requires a system account")]
    NoSystemAccount,
    /// The server's log, or the meta group's, is unusable.
    #[error("Can't start JetStream: {0}")]
    Cluster(#[from] LogError),
    /// JetStream is configured for the system account.
    #[error("Not allowed to enable JetStream on the system account")]
    SystemAccount,
}

impl JetStreamError {
    /// Whether a later start may succeed once the disk has room.
    pub(super) fn is_no_room(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.io().is_some_and(is_no_room))
    }

    /// Whether it is an error of the disk, which may end.
    fn is_of_disk(&self) -> bool {
        matches!(self, Self::StoreDir(_))
            || matches!(self, Self::Cluster(error) if error.io().is_some())
    }
}

/// Refuses options with which JetStream cannot start.
pub(super) fn check(options: &Options) -> Result<(), JetStreamError> {
    let js = &options.jetstream;
    let system = options.accounts.iter().find(|one| options.system() == Some(&one.name));
    // A meta group that spans gateways needs routes, whatever a hub offers.
    let can_join = !options.routes.is_empty() || options.gateway.port == 0 && can_extend(options);
    if !js.enabled {
        Ok(())
    } else if system.is_some_and(|system| system.jetstream.is_some()) {
        Err(JetStreamError::SystemAccount)
    } else if !js.tpm.keys_file.is_empty() {
        Err(if js.key.is_empty() { JetStreamError::Tpm } else { JetStreamError::KeyAndTpm })
    } else if shares_jetstream(options) && !can_join {
        Err(JetStreamError::Routes)
    } else if shares_jetstream(options) && options.system().is_none() {
        Err(JetStreamError::NoSystemAccount)
    } else {
        Ok(())
    }
}

/// Fails if JetStream would refuse a configured account on any machine of this system.
pub(super) fn foresee_accounts(env: &Env, options: &Options) -> Result<(), JetStreamError> {
    let js = &options.jetstream;
    let accounts = options.accounts.iter().filter(|one| js.enabled && one.jetstream.is_some());
    let exceeds = |max: i64, of: fn(&AccountJetStream) -> i64| {
        let limits = accounts.clone().flat_map(|one| &one.jetstream).map(|own| of(own).max(0));
        max >= 0 && limits.fold(0, i64::saturating_add) > max
    };
    let names = accounts.clone().map(|one| one.name.as_str());
    names.clone().try_for_each(JetStream::check_account_name).map_err(JetStreamError::Accounts)?;
    spelling::check_accounts(env.fs(), names)
        .map_err(|e| JetStreamError::Accounts(errors::stream_general_error(e)))?;
    if exceeds(js.max_memory, |limits| limits.max_memory) {
        Err(JetStreamError::Accounts(errors::MEMORY_RESOURCES_EXCEEDED))
    } else if exceeds(js.max_store, |limits| limits.max_store) {
        Err(JetStreamError::Accounts(errors::STORAGE_RESOURCES_EXCEEDED))
    } else {
        Ok(())
    }
}

impl Server {
    /// Recovers the store directory and starts serving, if JetStream is enabled.
    ///
    /// # Errors
    /// If the store directory or the configuration is unusable.
    pub(super) async fn start_jetstream(&self, options: &Options) -> Result<(), JetStreamError> {
        if !options.jetstream.enabled {
            return Ok(());
        }
        let claimed =
            self.0.ctx.operator.as_ref().and_then(|op| op.jetstream_of(options.system()?));
        if claimed.is_some() {
            return Err(JetStreamError::SystemAccount);
        }
        let (log, clock) = (&self.0.log, self.0.env.clock());
        log.info(format_args!("Starting JetStream"));
        let start = clock.now();
        let opened = self.open_jetstream(options).await;
        self.0.ctx.hub.runs_jetstream.store(opened.is_ok(), Ordering::Release);
        let took = go_duration(clock.now().since(start));
        log.info(format_args!("Took {took} to start JetStream"));
        opened
    }

    async fn open_jetstream(&self, options: &Options) -> Result<(), JetStreamError> {
        let (ctx, log, env) = (&self.0.ctx, &self.0.log, &self.0.env);
        let dir = store_dir::locate(env, &options.store_dir);
        if options.store_dir.is_empty() {
            store_dir::warn_of_default(env, log, &dir);
        }
        let is_foreign = env.fs().metadata(&dir.join(SCRATCH)).is_err();
        let lock = store_dir::claim(env, log, &dir).await?;
        let (own_env, store) = (env.clone(), dir.clone());
        let sync = move || store_dir::sync_inherited(&own_env, store, is_foreign);
        if let Some(Err(e)) = self.0.tasks.blocking(sync).await {
            log.warn(format_args!("Storage directory {} was not synced: {e}", dir.display()));
        }
        let is_account = |name: &str| ctx.accounts.get(name).is_some();
        for (from, to) in store_dir::relocate(env, &dir, is_account)? {
            log.info(format_args!("JetStream relocated account {from:?} to {to:?}"));
        }
        let stays = |name: &str| {
            let mut built_in = ctx.accounts.system().into_iter().chain([ctx.accounts.global()]);
            built_in.any(|account| account.name == name)
        };
        store_dir::remove_empty_accounts(env, &dir, stays);
        ctx.hub.env.space().watch(&dir);
        self.wait_out_shortages(Some(&dir));
        if let Err(text) = go_memory_limit(env) {
            log.warn(format_args!(
                "GOMEMLIMIT={text:?} is ignored: it must be a number of bytes, KiB, MiB, GiB or TiB"
            ));
        }
        let room = with_room(env, &dir, options.jetstream.clone());
        env.cache().set_budget(cache_room(env));
        self.describe_jetstream(&room, &dir);
        let tasks = TaskScope::new();
        let context = Context::new(
            ctx.hub.clone(),
            Identity { id: self.id(), name: self.name().to_owned() },
            ctx.accounts.system().cloned(),
            room,
            dir,
            feature_flags::Features::new(&options.feature_flags),
            &tasks,
        );
        if let Ok(max_payload) = usize::try_from(options.max_payload) {
            context.max_payload.store(max_payload, Ordering::Relaxed);
        }
        budget_memory(&context, &options.jetstream);
        if options.jetstream.sync_always {
            self.time_sync(&context).await;
        }
        let jetstream = Arc::new(JetStream::new(context.clone()));
        self.join_cluster(&jetstream, options).await?;
        if let Some(refusal) = self.adjust_accounts(&jetstream, options).await {
            self.0.tasks.blocking(move || jetstream.stop()).await;
            return Err(JetStreamError::Accounts(refusal));
        }
        // Mirrors and sources contact their origins once timers run, so enable all accounts first.
        let timers = jetstream.clone();
        tasks.spawn_abortable(async move { timers.run_deadlines().await });
        let upkeep = jetstream.clone();
        tasks.spawn_abortable(async move { upkeep.run_upkeep().await });
        let (backups, resolver) = (jetstream.clone(), self.resolver_for_backups());
        tasks.spawn(async move { backups.run_backups(resolver).await });
        tasks.spawn_abortable(self.clone().release_idle_cache());
        tasks.spawn_abortable(self.clone().watch_space(context.clone()));
        tasks.spawn_abortable(reclaim_while_tight(jetstream.clone()));
        if let Some(pool) = ctx.hub.env.file_pool() {
            // Recovery has opened every stream.
            pool.close_all();
            tasks.spawn_abortable(self.clone().close_idle_files(pool.clone()));
        }
        *self.0.store_lock.lock() = Some(lock);
        let cluster = jetstream.cluster();
        self.0.jetstream.store(Some(jetstream));
        if let Some(cluster) = cluster {
            tasks.spawn_abortable(self.clone().migrate_leaders(cluster.clone()));
            tasks.spawn_abortable(cluster.run());
        }
        self.tell_clients();
        let server = self.clone();
        self.0.listeners.spawn_abortable(async move {
            tokio::select! {
                biased;
                ending = context.broken() => {
                    server.stop_jetstream().await;
                    match ending {
                        Ending::UntilRoom => server.start_jetstream_with_room(),
                        Ending::UntilWritable => server.start_jetstream_when_writable(),
                        Ending::Lasting => {}
                    }
                }
                () = tasks.cancelled() => {}
            }
        });
        Ok(())
    }

    /// Tells the operator what a slow disk costs. The log reports a disk that fails.
    async fn time_sync(&self, context: &Context) {
        let (env, scratch) = (context.hub.env.clone(), context.dir.join(SCRATCH));
        let measured = self.0.tasks.blocking(move || sync_time::measure(&env, &scratch)).await;
        if let Some(time) = measured.and_then(Result::ok).filter(|time| *time >= sync_time::SLOW) {
            let price = sync_time::price(*context.latencies.slow_sync.get_or_init(|| time));
            self.0
                .log
                .info(format_args!("A sync of JetStream's disk {price}. {}", sync_time::WAYS_OUT));
        }
    }

    /// Lets the disk operations in `store` wait while descriptors or memory are short. `None` ends
    /// that, so that a shortage cannot hold up a shutdown.
    pub(super) fn wait_out_shortages(&self, store: Option<&Path>) {
        if let Some(pool) = self.0.ctx.hub.env.file_pool() {
            pool.wait_in(store);
        }
    }

    /// Frees what the store has cached and no longer uses. Never returns.
    async fn release_idle_cache(self) {
        loop {
            self.0.env.clock().sleep(CACHE_IDLE).await;
            let env = self.0.ctx.hub.env.clone();
            self.0.tasks.blocking(move || env.cache().release_idle()).await;
        }
    }

    /// Closes the files of idle streams, and reports a lasting shortage. Never returns.
    async fn close_idle_files(self, pool: FilePool) {
        loop {
            self.0.env.clock().sleep(OPEN_FILE_IDLE).await;
            if pool.is_stalled() {
                self.0.log.warn(format_args!(
                    "JetStream is out of file descriptors or memory, and refuses writes meanwhile"
                ));
            }
            // This also keeps a blocking thread alive, for times when the system starts no more.
            let pool = pool.clone();
            self.0.tasks.blocking(move || pool.close_idle()).await;
        }
    }

    /// Logs the JetStream banner and configuration.
    fn describe_jetstream(&self, options: &JetStreamOptions, dir: &Path) {
        let log = &self.0.log;
        BANNER.iter().for_each(|line| log.info(format_args!("{line}")));
        if !options.no_strict {
            log.info(format_args!("  Strict:          true"));
        }
        log.info(format_args!("  Max Memory:      {}", friendly_bytes(options.max_memory)));
        log.info(format_args!("  Max Storage:     {}", friendly_bytes(options.max_store)));
        log.info(format_args!("  Store Directory: \"{}\"", dir.display()));
        if !options.domain.is_empty() {
            log.info(format_args!("  Domain:          {}", options.domain));
        }
        if !options.key.is_empty() {
            let cipher = options.cipher.unwrap_or_default();
            log.info(format_args!("  Encryption:      {cipher}"));
        }
        log.info(format_args!("  API Level:       {API_LEVEL}"));
        log.info(format_args!("-------------------------------------------"));
    }

    /// Applies the JetStream limits of all accounts; see [`Server::adjust`].
    async fn adjust_accounts(
        &self,
        jetstream: &Arc<JetStream>,
        options: &Options,
    ) -> Option<ApiError> {
        let (mut wanted, all) = (self.jetstream_accounts(options), self.0.ctx.accounts.all());
        let all = all.into_iter().map(|account| (wanted.remove(&account.name), account));
        self.adjust(jetstream, options, all.collect()).await
    }

    /// Applies the JetStream limits in the claims of the `changed` accounts, and tries those again
    /// that could not be applied before.
    pub(super) async fn adjust_changed_accounts(
        &self,
        changed: &SortedSet<String>,
    ) -> Option<ApiError> {
        let ctx = &self.0.ctx;
        self.0.unadjusted.lock().extend(changed.iter().cloned());
        let (jetstream, operator) = (self.0.jetstream.load_full()?, ctx.operator.as_ref()?);
        let names = std::mem::take(&mut *self.0.unadjusted.lock());
        let of = |name: &String| Some((operator.jetstream_of(name), ctx.accounts.get(name)?));
        let accounts = names.iter().filter_map(of).collect();
        self.adjust(&jetstream, &self.options(), accounts).await
    }

    /// Enables, updates or disables JetStream for each account. An account whose limits exceed the
    /// server's keeps its old state, and the error is returned.
    async fn adjust(
        &self,
        jetstream: &Arc<JetStream>,
        options: &Options,
        mut accounts: Vec<(Option<AccountJetStream>, Arc<Account>)>,
    ) -> Option<ApiError> {
        // Disable accounts first, which frees their share for the others.
        accounts.order_by_key(|(limits, _)| limits.is_some());
        let server = self.clone();
        let (jetstream, has_limit) = (jetstream.clone(), options.jetstream.max_store >= 0);
        let memory = match options.jetstream.max_memory {
            ..0 => promisable_memory(&self.0.env),
            configured => configured,
        };
        let adjust = move || {
            let mut refusal = None;
            for (limits, account) in accounts {
                if let Some(limits) = &limits
                    && let Err(e) =
                        jetstream.check_account_limits(&account.name, limits, memory, has_limit)
                {
                    refusal = Some(e);
                    server.0.unadjusted.lock().insert(account.name.clone());
                    if jetstream.account(&account.name).is_none() {
                        jetstream.refuse(&account);
                    }
                    continue;
                }
                match (limits, jetstream.account(&account.name)) {
                    (Some(limits), Some(running)) => running.set_limits(limits),
                    (Some(limits), None) => {
                        drop(jetstream.enable(&account, limits));
                        server.0.mqtt.jetstream_started(Some(&account.name));
                    }
                    (None, _) if server.0.ctx.has_removed(&account) => jetstream.forget(&account),
                    (None, _) => jetstream.refuse(&account),
                }
            }
            refusal
        };
        self.0.tasks.blocking(adjust).await.flatten()
    }

    /// The accounts with JetStream and their limits: those that are configured so, or the global account
    /// if no accounts are configured.
    fn jetstream_accounts(&self, options: &Options) -> SortedMap<String, AccountJetStream> {
        let accounts = &self.0.ctx.accounts;
        if let Some(operator) = &self.0.ctx.operator {
            let of =
                |one: Arc<Account>| Some((one.name.clone(), operator.jetstream_of(&one.name)?));
            return accounts.all().into_iter().filter_map(of).collect();
        }
        if options.accounts.iter().all(|account| options.system() == Some(&account.name)) {
            return [(accounts.global().name.clone(), AccountJetStream::default())].into();
        }
        let with = options.accounts.iter();
        with.filter_map(|one| Some((one.name.clone(), one.jetstream.clone()?))).collect()
    }

    /// Starts JetStream on a running server. Returns false if the disk has kept it from that.
    pub(super) async fn restart_jetstream(&self, options: &Options) -> bool {
        self.0.log.info(format_args!("Restarting JetStream"));
        let started = match check(options) {
            Ok(()) => self.start_jetstream(options).await,
            refused => refused,
        };
        match &started {
            Ok(()) => self.0.mqtt.jetstream_started(None),
            Err(e) => self.0.log.warn(format_args!("{e}")),
        }
        !started.is_err_and(|e| e.is_of_disk())
    }

    /// Applies reloaded options, starting or stopping JetStream as needed.
    pub(super) async fn adjust_jetstream(&self, options: &Options) {
        let log = &self.0.log;
        if !options.jetstream.enabled {
            return self.stop_jetstream().await;
        }
        let Some(jetstream) = self.0.jetstream.load_full() else {
            self.restart_jetstream(options).await;
            return;
        };
        let ctx = jetstream.context();
        let before = ctx.options.load_full();
        // Unconfigured limits keep their current values, such as those detected at startup.
        let or = |max: i64, before: i64| if max < 0 { before } else { max };
        ctx.options.store(Arc::new(JetStreamOptions {
            max_memory: or(options.jetstream.max_memory, before.max_memory),
            max_store: or(options.jetstream.max_store, before.max_store),
            ..options.jetstream.clone()
        }));
        jetstream.reloaded.notify_one();
        budget_memory(ctx, &options.jetstream);
        if let Ok(max_payload) = usize::try_from(options.max_payload) {
            ctx.max_payload.store(max_payload, Ordering::Relaxed);
        }
        if let Some(cluster) = jetstream.cluster() {
            // The meta leader places streams by the tags and limits in the statistics.
            cluster.node.publish_statsz_soon();
        }
        let _paused = match &self.0.ctx.operator {
            Some(operator) => Some(operator.pause_updates().await),
            None => None,
        };
        if let Some(refusal) = self.adjust_accounts(&jetstream, options).await {
            log.error(format_args!("Error enabling jetstream on configured accounts: {refusal}"));
        }
    }

    /// Updates the `jetstream` flag in the INFO for new clients.
    fn tell_clients(&self) {
        let info = Info::clone(&self.0.ctx.info.load());
        let jetstream = self.0.jetstream.load().is_some();
        self.0.ctx.info.store(Arc::new(Info { jetstream, ..info }));
    }

    /// Stops JetStream and persists its state for the next start.
    pub(super) async fn stop_jetstream(&self) {
        let Some(jetstream) = self.0.jetstream.swap(None) else { return };
        self.0.ctx.hub.runs_jetstream.store(false, Ordering::Release);
        let log = &self.0.log;
        log.info(format_args!("Initiating JetStream Shutdown..."));
        self.tell_clients();
        self.wait_out_shortages(None);
        let tasks = jetstream.context().tasks.clone();
        let lock = self.0.store_lock.lock().take();
        // The thread holds the lock, since it goes on writing even if this task is cancelled.
        let stop = move || {
            jetstream.stop();
            lock
        };
        let lock = self.0.endings.blocking(stop).await;
        tasks.cancel();
        tasks.wait().await;
        drop(lock);
        log.info(format_args!("JetStream Shutdown"));
    }
}
