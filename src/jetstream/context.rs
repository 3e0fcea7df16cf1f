//! State shared by all of JetStream on a server.

use super::cluster::Cluster;
use super::deadlines::Deadlines;
use super::events::{self, OutOfStorage};
use super::group::Groups;
use super::reservations::Reservations;
use super::stream::Stream;
use super::stream::ingest::open::Open;
use super::usage::Usage;
use crate::base::limits::MAX_PAYLOAD;
use crate::base::tasks::TaskScope;
use crate::broker::{Account, Hub, service};
use crate::config::feature_flags::Features;
use crate::config::jetstream::JetStreamOptions;
use crate::raft::wire::PeerId;
use crate::store::commit::CommitPool;
use crate::store::file::crypt::KeyRing;
use arc_swap::ArcSwap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::watch;

/// Threads that write streams to disk, at most.
const COMMIT_THREADS: usize = 8;

/// Which server this is, as responses and advisories say it.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Its id, a server nkey.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its cluster's name, if it has one.
    pub cluster: String,
}

/// State shared by all of JetStream on a server.
#[derive(Debug)]
pub struct Context {
    /// Clock, disk, log and the way to subscribers.
    pub hub: Arc<Hub>,
    /// Which server this is.
    pub identity: Identity,
    /// The account of server events, if there is one.
    pub system: Option<Arc<Account>>,
    /// The configuration.
    pub options: ArcSwap<JetStreamOptions>,
    /// `<store_dir>/jetstream`.
    pub dir: PathBuf,
    /// The feature flags.
    pub features: Features,
    /// Its tasks.
    pub tasks: TaskScope,
    /// Makes streams durable.
    pub commits: CommitPool,
    /// Bytes that streams use.
    pub usage: Usage,
    /// Bytes that streams have reserved.
    pub reservations: Reservations,
    /// Timers of streams and consumers.
    pub deadlines: Arc<Deadlines>,
    /// Bytes of the largest message that clients may send.
    pub max_payload: AtomicUsize,
    /// Atomic batches that are open.
    pub atomic: Arc<Open>,
    /// Fast batches that are open.
    pub fast: Arc<Open>,
    /// Groups of servers that this one is in.
    pub groups: Groups,
    broken: watch::Sender<bool>,
    cluster: OnceLock<Weak<Cluster>>,
}

impl Context {
    /// Takes part in this cluster from now on.
    pub(super) fn join(&self, cluster: &Arc<Cluster>) {
        self.cluster.get_or_init(|| Arc::downgrade(cluster));
    }

    /// This server, as groups name it.
    pub fn peer_id(&self) -> PeerId {
        PeerId::of_server(&self.identity.name)
    }

    /// Whether the server is in a cluster.
    pub fn is_clustered(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// The cluster, if the server is in one.
    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }

    /// JetStream shuts down; the server goes on.
    pub fn end(&self) {
        self.broken.send_replace(true);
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
            hub,
            identity,
            system,
            options: ArcSwap::from_pointee(options),
            dir,
            features,
            tasks: tasks.clone(),
            commits: CommitPool::new(tasks, COMMIT_THREADS),
            usage: Usage::default(),
            reservations: Reservations::default(),
            deadlines: Arc::default(),
            max_payload: AtomicUsize::new(MAX_PAYLOAD),
            atomic: Arc::default(),
            fast: Arc::default(),
            groups: Groups::default(),
            broken: watch::Sender::default(),
            cluster: OnceLock::new(),
        })
    }

    /// Wall clock, nanoseconds since the Unix epoch: the time of messages.
    pub fn now_ns(&self) -> i64 {
        self.hub.env.clock().wall_ns()
    }

    /// A stream could not write. Other streams may fail as well, so JetStream shuts down; the server
    /// goes on.
    pub fn disk_failed(self: &Arc<Self>, stream: &Stream, error: &io::Error) {
        if self.broken.send_replace(true) {
            return;
        }
        let (log, name) = (&self.hub.log, &stream.name);
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                log.error(format_args!("JetStream out of File resources, will be DISABLED"));
                self.tell_full(stream);
            }
            ErrorKind::PermissionDenied => log.warn(format_args!(
                "Filesystem permission denied while writing msg, disabling JetStream: {error}"
            )),
            _ => log.error(format_args!("JetStream stream '{name}' critical write error: {error}")),
        }
    }

    /// Tells the system account that the disk is full. A task does so, since this may be called during
    /// a delivery.
    fn tell_full(self: &Arc<Self>, stream: &Stream) {
        let Some(system) = self.system.clone() else { return };
        let (ctx, by, name) = (self.clone(), stream.endpoint().clone(), stream.name.clone());
        self.tasks.spawn(async move {
            let event = OutOfStorage {
                server: &ctx.identity.name,
                server_id: &ctx.identity.id,
                stream: &name,
                cluster: &ctx.identity.cluster,
            };
            service::publish(&ctx.hub, &by, |posts| events::publish(&ctx, &system, posts, &event));
        });
    }

    /// Completes when a stream could not write.
    pub async fn broken(&self) {
        // The sender is `self`.
        let _ = self.broken.subscribe().wait_for(|is_broken| *is_broken).await;
    }

    /// The keys of an account's files; none when they are not encrypted.
    pub fn keys(&self, account: &str) -> Option<Arc<KeyRing>> {
        let options = self.options.load();
        let cipher = options.cipher.unwrap_or_default();
        KeyRing::new(account, &options.key, &options.old_key, cipher).map(Arc::new)
    }
}
