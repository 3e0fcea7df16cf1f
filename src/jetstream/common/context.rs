//! State shared by all of JetStream on a server.

use crate::base::changes::{self, Changes};
use crate::base::fs::{FilePool, is_no_room};
use crate::base::limits::MAX_PAYLOAD;
use crate::base::share::ThreadShare;
use crate::base::sorted::SortedMap;
use crate::base::tally::Tally;
use crate::base::tasks::TaskScope;
use crate::broker::fence::Fence;
use crate::broker::{Account, Hears, Hub, Requester, service};
use crate::config::feature_flags::Features;
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::common::erasures::Erasures;
use crate::jetstream::common::footprint::MemoryBudget;
use crate::jetstream::common::log::{CHECKPOINT_DELAY, ServerLog};
use crate::jetstream::deadlines::Deadlines;
use crate::jetstream::events::{self, OutOfStorage};
use crate::jetstream::latencies::Latencies;
use crate::jetstream::reservations::Reservations;
use crate::jetstream::usage::Usage;
use crate::raft::wire::PeerId;
use crate::store::commit::CommitPool;
use crate::store::file::consumer_syncs::ConsumerSyncs;
use crate::store::file::crypt::KeyRing;
use crate::store::file::spelling;
use arc_swap::{ArcSwap, ArcSwapOption};
use std::any::Any;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};

/// The maximum number of threads that sync the files of streams, and that write those of replicated ones.
const COMMIT_THREADS: usize = 8;
const WRITER_THREADS: usize = 2;
/// The maximum number of Raft groups whose mailbox is emptied, or whose leader is moved, at the same time.
const ELECTION_THREADS: usize = 32;
/// The maximum number of groups that transfer their leadership at the same time. More elections would
/// delay each other's heartbeats.
const TRANSFERS_MAX: usize = 32;
/// The threads that those take in turns. A transfer mostly waits for other servers, and then needs none.
const TRANSFER_THREADS: usize = 8;
/// The maximum number of replicas that work on a blocking thread at the same time. Further ones would only wait
/// for the disk or the lock of the subscriptions.
const REPLICA_THREADS: usize = 16;
/// The maximum number of threads that write snapshots, and that compare replicas.
const SNAPSHOT_THREADS: usize = 16;
const COMPARISON_THREADS: usize = 4;

/// This server's identity in responses and advisories.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Its id, a server nkey.
    pub id: String,
    /// Its name.
    pub name: String,
}

/// Why a backup has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFailure {
    /// `target`, `store` or `conflict`.
    pub cause: &'static str,
    /// It may name the target, and so is for operators alone.
    pub text: String,
}

/// For how long JetStream shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Until a restart or a reload.
    Lasting,
    /// Until the disk has room.
    UntilRoom,
    /// Until the disk takes writes again.
    UntilWritable,
}

/// State shared by all of JetStream on a server.
#[derive(Debug)]
pub struct Context {
    /// Clock, file system, log and message delivery.
    pub hub: Arc<Hub>,
    /// Which server this is.
    pub identity: Identity,
    /// The system account, if there is one.
    pub system: Option<Arc<Account>>,
    /// The configuration.
    pub options: ArcSwap<JetStreamOptions>,
    /// `<store_dir>/jetstream`.
    pub dir: PathBuf,
    /// The feature flags.
    pub features: Features,
    /// Its tasks.
    pub tasks: TaskScope,
    /// Makes all changes durable.
    pub log: ServerLog,
    /// Syncs the files of streams.
    pub commits: CommitPool,
    /// Threads that write the blocks of replicated streams.
    pub(in crate::jetstream) block_writers: ThreadShare,
    /// The bytes that are queued for the blocks of all streams.
    pub(in crate::jetstream) queued_writes: Arc<Tally>,
    /// Is notified when an error of the disk has stopped a stream, or kept it from opening.
    pub(in crate::jetstream) stream_failed: Notify,
    /// Writes the files of consumers.
    pub(crate) consumer_syncs: ConsumerSyncs,
    /// Threads for the mailboxes of Raft groups, and for moves of their leaders.
    pub elections: ThreadShare,
    /// Places and threads for the leadership transfers of all groups.
    pub(in crate::jetstream) transfers: Semaphore,
    pub(in crate::jetstream) transfer_threads: ThreadShare,
    /// Threads that replicas take in turns: to change their role, load a snapshot, catch up or serve a catch-up.
    pub(in crate::jetstream) replicas: ThreadShare,
    /// Threads for the snapshots of all groups.
    pub(in crate::jetstream) snapshots: ThreadShare,
    /// Threads for the comparisons of all replicas.
    pub(in crate::jetstream) comparisons: ThreadShare,
    /// Held for each step of a scrub and the pause after it, so that all streams share one pace.
    pub(in crate::jetstream) scrubbing: tokio::sync::Mutex<()>,
    /// Bytes that streams use.
    pub usage: Usage,
    /// What streams in memory really take.
    pub memory: Arc<MemoryBudget>,
    /// The streams, by account and name, of whose replicas too few have room on their disks; with one
    /// of the servers that has none.
    pub(crate) short_replicas: ArcSwap<SortedMap<(String, String), String>>,
    /// Bytes that streams have reserved.
    pub reservations: Reservations,
    /// Timers of streams and consumers.
    pub deadlines: Arc<Deadlines>,
    /// The server's maximum payload, in bytes.
    pub max_payload: AtomicUsize,
    /// Atomic batches that are open.
    pub atomic: Arc<Tally>,
    /// Fast batches that are open.
    pub fast: Arc<Tally>,
    /// How long acks, syncs, commits and API requests take.
    pub latencies: Latencies,
    /// The erased messages that backups still have.
    pub(in crate::jetstream) erasures: Erasures,
    /// Why backups fail on this server, if any do.
    pub backup_failure: ArcSwapOption<BackupFailure>,
    broken: watch::Sender<Option<Ending>>,
    /// The API of the cluster. Its type is hidden, so that no earlier room can reach up to it.
    cluster: OnceLock<Weak<dyn Any + Send + Sync>>,
}

/// Whether the operating system says that the disk takes no writes. Nothing that an account does to
/// its own files can look like that, except filling the disk, which its limits prevent.
pub fn concerns_all_streams(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
    )
}

impl Context {
    /// This server's Raft peer id.
    pub fn peer_id(&self) -> PeerId {
        PeerId::of_server(&self.identity.name)
    }

    /// Has a group's `fence` admit the requests that are sent from now on, unless it is open already.
    pub(in crate::jetstream) fn open_fence(&self, fence: &Fence) {
        fence.open(self.hub.env.clock().now());
        self.system.iter().for_each(|system| fence.ping_routes(system));
    }

    /// The name of this server's cluster, which a reload may change; empty if it has none.
    pub fn cluster_name(&self) -> String {
        String::clone(&self.hub.cluster.load())
    }

    /// The system account's folder, which has the Raft logs.
    pub fn system_dir(&self) -> PathBuf {
        self.account_dir(self.system.as_ref().map_or("$SYS", |system| &system.name))
    }

    /// The folder of an account.
    pub(crate) fn account_dir(&self, name: &str) -> PathBuf {
        spelling::account_folder(self.hub.env.fs(), &self.dir, name)
    }

    /// Whether the server is in a cluster.
    pub fn is_clustered(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// Signals JetStream to shut down; the server keeps running.
    pub fn end(&self) {
        self.broken.send_replace(Some(Ending::Lasting));
    }

    /// Creates the shared state.
    pub fn new(
        hub: Arc<Hub>,
        identity: Identity,
        system: Option<Arc<Account>>,
        options: JetStreamOptions,
        dir: PathBuf,
        features: Features,
        tasks: &TaskScope,
    ) -> Arc<Self> {
        Arc::new(Self {
            consumer_syncs: ConsumerSyncs::new(&hub.env, tasks, CHECKPOINT_DELAY),
            hub,
            identity,
            system,
            options: ArcSwap::from_pointee(options),
            dir,
            features,
            tasks: tasks.clone(),
            log: ServerLog::default(),
            block_writers: ThreadShare::new(tasks, WRITER_THREADS),
            queued_writes: Arc::default(),
            stream_failed: Notify::new(),
            commits: CommitPool::new(tasks, COMMIT_THREADS),
            elections: ThreadShare::new(tasks, ELECTION_THREADS),
            transfers: Semaphore::new(TRANSFERS_MAX),
            transfer_threads: ThreadShare::new(tasks, TRANSFER_THREADS),
            replicas: ThreadShare::new(tasks, REPLICA_THREADS),
            snapshots: ThreadShare::new(tasks, SNAPSHOT_THREADS),
            comparisons: ThreadShare::new(tasks, COMPARISON_THREADS),
            scrubbing: tokio::sync::Mutex::default(),
            usage: Usage::default(),
            memory: Arc::default(),
            short_replicas: ArcSwap::default(),
            reservations: Reservations::default(),
            deadlines: Arc::default(),
            max_payload: AtomicUsize::new(MAX_PAYLOAD),
            atomic: Arc::default(),
            fast: Arc::default(),
            latencies: Latencies::default(),
            erasures: Erasures::default(),
            backup_failure: ArcSwapOption::empty(),
            broken: watch::Sender::default(),
            cluster: OnceLock::new(),
        })
    }

    /// Waits until a condition `holds` that only depends on what `changes` announce. Returns false after
    /// `limit`, or if JetStream stops.
    pub(in crate::jetstream) async fn wait_until(
        &self,
        changes: &[&Changes],
        limit: Option<Duration>,
        holds: impl Fn() -> bool,
    ) -> bool {
        let clock = self.hub.env.clock();
        let end = limit.map(|limit| clock.now().after(limit));
        changes::wait_until((clock, &self.tasks), changes, end, holds).await
    }

    /// Wall clock, nanoseconds since the Unix epoch: the time of messages.
    pub fn now_ns(&self) -> i64 {
        self.hub.env.clock().wall_ns()
    }

    /// Whether the disk cannot be used just now, for lack of file descriptors or memory. Work that
    /// has begun waits for the end of that, so new work must be refused.
    pub fn is_disk_stalled(&self) -> bool {
        self.hub.env.file_pool().is_some_and(FilePool::is_stalled)
    }

    /// Shuts JetStream down after an error that all streams will meet. The server keeps running, and starts
    /// it again.
    pub fn disk_failed(self: &Arc<Self>, name: &str, error: &io::Error) {
        let ending = if is_no_room(error) { Ending::UntilRoom } else { Ending::UntilWritable };
        let is_first =
            |broken: &mut Option<_>| broken.is_none() && broken.replace(ending).is_none();
        if !self.broken.send_if_modified(is_first) {
            return;
        }
        let log = &self.hub.log;
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                log.error(format_args!("JetStream out of File resources, will be DISABLED"));
                self.publish_out_of_storage(name);
            }
            ErrorKind::PermissionDenied => log.warn(format_args!(
                "Filesystem permission denied while writing msg, disabling JetStream: {error}"
            )),
            _ => log.error(format_args!("JetStream cannot write, will be DISABLED: {error}")),
        }
    }

    /// Publishes the out-of-storage advisory in the system account. Uses a task, because the caller
    /// may be inside a delivery.
    fn publish_out_of_storage(self: &Arc<Self>, name: &str) {
        let Some(system) = self.system.clone() else { return };
        let (ctx, name) = (self.clone(), name.to_owned());
        self.tasks.spawn(async move {
            let event = OutOfStorage {
                server: &ctx.identity.name,
                server_id: &ctx.identity.id,
                stream: &name,
                cluster: &ctx.cluster_name(),
            };
            let by = Requester::new(&ctx.hub, Hears::Servers);
            service::publish(&ctx.hub, by.endpoint(), |posts| {
                events::publish(&ctx, &system, posts, &event)
            });
        });
    }

    /// Completes when JetStream must shut down, for example after a write error.
    pub async fn broken(&self) -> Ending {
        // Cannot fail: `self` owns the sender.
        let mut broken = self.broken.subscribe();
        broken.wait_for(Option::is_some).await.ok().and_then(|it| *it).unwrap_or(Ending::Lasting)
    }

    /// The keys of an account's files; none when they are not encrypted.
    pub fn keys(&self, account: &str) -> Option<Arc<KeyRing>> {
        let options = self.options.load();
        let cipher = options.cipher.unwrap_or_default();
        KeyRing::new(account, &options.key, &options.old_key, cipher).map(Arc::new)
    }

    /// Records that this server has joined a cluster, and what answers its requests.
    pub fn join(&self, api: Weak<dyn Any + Send + Sync>) {
        self.cluster.get_or_init(|| api);
    }

    /// What was given to [`Context::join`], until JetStream stops.
    pub fn cluster_api<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.cluster.get()?.upgrade()?.downcast().ok()
    }
}
