//! Backs up the streams that this server leads, and restores streams on request. [`crate::backup`] has the format.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | when the work is done, and what is reported |
//! | `run.rs` | one run of one stream |
//! | `chores.rs` | deleted streams, the erasures of followers, and the resolver's JWTs |
//! | `restore.rs` | `$SYS.REQ.BACKUP.RESTORE` |
//!
//! No client waits for the target: all work is done by blocking tasks, which hold a stream's lock only to capture it.

mod chores;
mod restore;
mod run;

use crate::backup::{Error, Repository, SeriesName};
use crate::base::Mono;
use crate::base::blocking_task::BoxFuture;
use crate::base::share::ThreadShare;
use crate::base::sorted::SortedMap;
use crate::base::tasks::TaskScope;
use crate::config::backup::BackupOptions;
use crate::jetstream::assets::accounts::EnabledAccounts;
use crate::jetstream::common::erasures::StreamId;
use crate::jetstream::context::{BackupFailure, Context};
use crate::jetstream::plan::extensions::StreamExtensions;
use crate::jetstream::stream::{BackupStatus, Stream};
use chores::Chores;
use run::Cursor;
use std::sync::Arc;
use tokio::sync::{Mutex, Notify, Semaphore};

/// The streams are looked at so many times within `every`, so that a new leader soon takes over.
const TICKS: u32 = 6;
/// The most runs at a time. Each holds about two segments, which bounds the memory of all.
const RUNS_MAX: usize = 8;
/// The threads that those runs share.
const THREADS: usize = 4;

/// The JWTs of accounts, which operator mode has.
pub trait Resolver: Send + Sync {
    /// Changes with the JWTs; `None` unless this server keeps all of them in a folder.
    fn digest(&self) -> Option<[u8; 32]>;
    /// The keys and the JWTs of all accounts. Blocks.
    fn jwts(&self) -> Vec<(String, String)>;
    /// Whether it has no JWT of this account, and has not deleted one. Blocks.
    fn lacks(&self, account: &str) -> bool;
    /// Loads an account that no client has needed yet.
    fn load(self: Arc<Self>, account: String) -> BoxFuture;
}

/// Backups with one configuration.
struct Backups {
    ctx: Arc<Context>,
    accounts: Arc<EnabledAccounts>,
    resolver: Option<Arc<dyn Resolver>>,
    options: BackupOptions,
    repository: Repository,
    /// Ends with this configuration.
    tasks: TaskScope,
    threads: ThreadShare,
    turns: Semaphore,
    /// When the next bulk of messages may be read. It is held meanwhile, so all streams share one pace.
    pace: Mutex<Mono>,
}

/// A stream that this server backs up.
struct Led {
    stream: Arc<Stream>,
    /// Locked during a run.
    cursor: Arc<Mutex<Cursor>>,
}

impl From<Error> for BackupFailure {
    fn from(error: Error) -> Self {
        let cause = match error {
            Error::Overtaken => "conflict",
            Error::Stream(_) | Error::Stopped => "store",
            _ => "target",
        };
        Self { cause, text: error.to_string() }
    }
}

/// Makes backups as the options say, until JetStream stops. `reloaded` tells of new options.
pub(in crate::jetstream) async fn run(
    accounts: &Arc<EnabledAccounts>,
    resolver: Option<Arc<dyn Resolver>>,
    reloaded: &Notify,
) {
    let ctx = &accounts.ctx;
    while !ctx.tasks.is_cancelled() {
        let (options, tasks) = (ctx.options.load().backup.clone(), TaskScope::new());
        if let Some(options) = options.clone() {
            match Backups::new(accounts, resolver.clone(), options, &tasks) {
                Ok(backups) => backups.clone().spawn(backups.keep_time()),
                Err(error) => report(ctx, Some(error.into())),
            }
        }
        while ctx.options.load().backup == options && !ctx.tasks.is_cancelled() {
            tokio::select! {
                biased;
                () = ctx.tasks.cancelled() => {}
                () = reloaded.notified() => {}
            }
        }
        tasks.cancel();
        tasks.wait().await;
        ctx.backup_failure.store(None);
        let streams = accounts.all().into_iter().flat_map(|account| account.streams());
        streams.for_each(|stream| stream.backup.store(None));
    }
}

/// Shows a failure to monitoring. The log has the first of each cause, and their end.
fn report(ctx: &Context, failure: Option<BackupFailure>) {
    let before = ctx.backup_failure.swap(failure.clone().map(Arc::new));
    match failure {
        Some(now) if before.as_ref().is_none_or(|before| before.cause != now.cause) => {
            ctx.hub.log.warn(format_args!("Backups fail: {}", now.text));
        }
        None if before.is_some() => ctx.hub.log.info(format_args!("Backups work again")),
        _ => {}
    }
}

impl Backups {
    fn new(
        accounts: &Arc<EnabledAccounts>,
        resolver: Option<Arc<dyn Resolver>>,
        options: BackupOptions,
        tasks: &TaskScope,
    ) -> Result<Arc<Self>, Error> {
        let ctx = accounts.ctx.clone();
        let encrypted = if options.key.is_empty() { "without a key" } else { "encrypted" };
        ctx.hub.log.info(format_args!("Backing up to {}, {encrypted}", options.location));
        Ok(Arc::new(Self {
            repository: Repository::new(&ctx.hub.env, tasks, &options)?,
            accounts: accounts.clone(),
            resolver,
            options,
            tasks: tasks.clone(),
            threads: ThreadShare::new(tasks, THREADS),
            turns: Semaphore::new(RUNS_MAX),
            pace: Mutex::new(ctx.hub.env.clock().now()),
            ctx,
        }))
    }

    /// Runs a blocking task until it ends, or these backups do.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (tasks, task) = (self.tasks.clone(), Box::pin(task));
        self.threads.spawn_in_steps(async move {
            tokio::select! {
                biased;
                () = tasks.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// What tells this JetStream from others that use the same target.
    fn site(&self) -> String {
        let (domain, server) = (self.ctx.options.load().domain.clone(), &self.ctx.identity);
        match domain.is_empty() {
            true if self.ctx.is_clustered() => self.ctx.cluster_name(),
            true if server.name != server.id => server.name.clone(),
            _ => domain,
        }
    }

    fn series_of(&self, id: &StreamId) -> SeriesName {
        self.repository.series_of(&id.account, &id.stream, id.created_ns)
    }

    /// The streams on this server that are to have backups.
    fn streams(&self) -> SortedMap<StreamId, Arc<Stream>> {
        let all = self.accounts.all().into_iter().flat_map(|account| account.streams());
        let wanted = all.filter(|stream| !StreamExtensions::skips_backup(&stream.config()));
        wanted.filter_map(|stream| Some((stream.id()?, stream))).collect()
    }

    /// Begins the runs and the chores that are due. Never returns.
    async fn keep_time(self: Arc<Self>) {
        let _requests = restore::Requests::listen(&self);
        let (clock, chores) = (self.ctx.hub.env.clock(), Arc::new(Mutex::new(Chores::default())));
        let (mut led, mut chores_failure) = (SortedMap::<StreamId, Led>::new(), None);
        let mut due = clock.now();
        for tick in 0_u64.. {
            let streams = self.streams();
            led.retain(|id, Led { stream, .. }| {
                let stays =
                    stream.leads() && streams.get(id).is_some_and(|it| Arc::ptr_eq(it, stream));
                if !stays {
                    stream.backup.store(None);
                }
                stays
            });
            let mut store_failure = self.ctx.erasures.save(&self.ctx).err();
            let mut existing = None;
            if let Ok(mut chores) = chores.clone().try_lock_owned() {
                store_failure = chores.remember(&self, &streams).err().or(store_failure);
                (chores_failure, existing) = (chores.failure.clone(), chores.existing.take());
                if tick % u64::from(TICKS) == 0 {
                    let backups = self.clone();
                    self.spawn(async move { chores.run(&backups).await });
                }
            }
            for (id, stream) in streams.iter().filter(|(_, stream)| stream.leads()) {
                let led = led.entry(id.clone()).or_insert_with(|| Led::new(stream));
                let Ok(mut cursor) = led.cursor.clone().try_lock_owned() else { continue };
                if existing.as_ref().is_some_and(|all| !all.contains(&self.series_of(id))) {
                    *cursor = Cursor::default();
                }
                if cursor.due_tick <= tick {
                    let (backups, id, stream) = (self.clone(), id.clone(), stream.clone());
                    self.spawn(async move { cursor.run(&backups, (&id, &stream), tick).await });
                }
            }
            let of_streams =
                led.values().find_map(|it| it.stream.backup.load().as_ref()?.failure.clone());
            let store_failure = store_failure.map(|text| Error::Stream(text).into());
            report(&self.ctx, of_streams.or_else(|| chores_failure.clone()).or(store_failure));
            due = due.after(self.options.every / TICKS).max(clock.now());
            clock.sleep_until(due).await;
        }
    }
}

impl Led {
    fn new(stream: &Arc<Stream>) -> Self {
        let since = stream.ctx.hub.env.clock().now();
        stream.backup.store(Some(Arc::new(BackupStatus { time: None, since, failure: None })));
        Self { stream: stream.clone(), cursor: Arc::default() }
    }
}
