//! State shared by all endpoints of a server.

use super::account::Account;
use super::endpoint::Endpoint;
use super::hash::Seed;
use super::interest::InterestSize;
use super::kind::ByKind;
use super::links::remote_latency::SystemPublisher;
use super::posts::Dropped;
use super::return_path::ReturnPath;
use super::rounds::Rounds;
use super::service::ClusterStreams;
use super::slow_link::SlowLink;
use crate::base::disk::DiskPermits;
use crate::base::limits::DISK_PERMITS;
use crate::base::limits::{MAX_CONTROL_LINE, PEER_LINE_FACTOR};
use crate::base::sorted::SortedMap;
use crate::base::tally::Tally;
use crate::base::tasks::{TaskScope, reader_tasks};
use crate::base::{Env, Rng};
use crate::logging::Logger;
use crate::model::ClientInfo;
use crate::wire::peer;
use arc_swap::{ArcSwap, ArcSwapOption};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The environment of the broker, and the server's counters.
#[derive(Debug)]
pub struct Hub {
    /// Clock and randomness.
    pub env: Env,
    /// The server's log.
    pub log: Logger,
    /// The scope of drain tasks.
    pub tasks: TaskScope,
    /// The seed of subject hashes.
    pub seed: Seed,
    /// Counters for /varz.
    pub stats: ServerStats,
    /// Marks deliveries that worker threads have decided but not written yet.
    pub rounds: Rounds,
    /// The subjects whose publishers wait.
    pub(super) publish_pauses: super::publish_pause::PublishPauses,
    /// Limits the tasks that use the disk.
    pub(super) disk_permits: DiskPermits,
    /// See [`reader_tasks`].
    pub(crate) reader_tasks: usize,
    /// The Raft groups that can go on while the disk stalls.
    pub(crate) groups_in_memory: Arc<Tally>,
    /// Publishers skip a subscriber that is far behind instead of waiting for it
    /// (`no_fast_producer_stall`).
    pub no_stall: AtomicBool,
    /// Workers do not cache match results (`disable_sublist_cache`).
    pub no_match_cache: AtomicBool,
    /// Longest line between servers, bytes. Peers do not announce theirs, so this server's stands
    /// for it.
    peer_line_max: AtomicUsize,
    /// When [`Hub::warn_dropped`] may log again; see [`crate::base::Mono`].
    next_warning: AtomicU64,
    /// The route or gateway that was last congested.
    pub(super) congested_link: SlowLink,
    /// The one that was last jammed, which a congested one must not hide.
    pub(super) jammed_link: SlowLink,
    /// The output that closed connections are still writing.
    pub(super) closing_output: Arc<crate::base::tally::Tally>,
    /// What routes and gateways may have to carry beyond their limit.
    pub interest_size: Arc<InterestSize>,
    /// The server's name, once it has one.
    pub server_name: OnceLock<String>,
    /// The name of its cluster; empty if it is in none.
    pub cluster: ArcSwap<String>,
    /// The clusters that it is connected to, the nearest first.
    pub other_clusters: ArcSwap<Vec<String>>,
    /// This server's gateway reply prefix, if it has gateways.
    pub return_path: OnceLock<ReturnPath>,
    /// Publishes in the system account, if there is one.
    pub system: OnceLock<Weak<dyn SystemPublisher>>,
    /// Whether JetStream has started and is not stopping. Otherwise streams may lack their subscriptions.
    pub runs_jetstream: AtomicBool,
    /// The streams of all servers, if JetStream is clustered.
    pub cluster_streams: ArcSwapOption<Weak<dyn ClusterStreams>>,
    /// The names that hubs have for this server's accounts, where they differ: by account, then by
    /// the hub's configured addresses.
    pub(super) names_at_hubs: ArcSwap<SortedMap<String, SortedMap<Vec<String>, String>>>,
    services: AtomicU64,
}

/// Ids of services begin here, far above those of clients. `/subsz` shows them, so they stay below
/// 2^53, where JavaScript's numbers are exact.
const SERVICE_IDS: u64 = 1 << 52;

/// Server-wide counters.
#[derive(Debug, Default)]
pub struct ServerStats {
    /// Messages received from clients.
    pub in_msgs: AtomicU64,
    /// Payload bytes received from clients.
    pub in_bytes: AtomicU64,
    /// Messages sent to clients.
    pub out_msgs: AtomicU64,
    /// Payload bytes sent to clients.
    pub out_bytes: AtomicU64,
    /// The share of the counts above that was exchanged with other servers.
    pub of_servers: Traffic,
    /// Messages from or for MQTT clients that a stream has refused.
    pub mqtt_refused: AtomicU64,
    /// Connections that read too slowly, by pending bytes or write deadline.
    pub slow_consumers: ByKind,
    /// Connections that did not answer PINGs.
    pub stale_connections: ByKind,
    /// How often a publisher waited for a subscriber.
    pub stalls: AtomicI64,
}

/// Messages and payload bytes in both directions.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct Traffic {
    pub in_msgs: AtomicU64,
    pub in_bytes: AtomicU64,
    pub out_msgs: AtomicU64,
    pub out_bytes: AtomicU64,
}

impl Hub {
    /// The route or gateway that was last congested, if it still is.
    #[inline]
    pub(super) fn congested_link(&self) -> Option<Arc<Endpoint>> {
        self.congested_link.get().filter(|link| link.is_congested())
    }

    /// The route or gateway that last had no room for changes of subscriptions, if it still has none.
    pub fn jammed_link(&self) -> Option<Arc<Endpoint>> {
        let link = self.jammed_link.get()?;
        (link.is_congested() && link.out.is_jammed()).then_some(link)
    }

    /// Whether `link` is a route or gateway too far behind for messages of `account`. Logs that.
    #[inline]
    pub fn drops_on(&self, link: &Endpoint, account: &Account) -> bool {
        let drops = link.kind.is_shared() && link.out.is_overflowing();
        if drops {
            self.warn_dropped(&account.name, Dropped::Overflow);
        }
        drops
    }

    /// Creates the shared state of one server.
    pub fn new(env: Env, log: Logger, tasks: TaskScope) -> Self {
        Self {
            seed: Seed(env.rng().next_u64()),
            reader_tasks: reader_tasks(&env),
            env,
            log,
            tasks,
            stats: ServerStats::default(),
            rounds: Rounds::default(),
            publish_pauses: Default::default(),
            disk_permits: DiskPermits::new(DISK_PERMITS.1),
            groups_in_memory: Arc::default(),
            no_stall: AtomicBool::new(false),
            no_match_cache: AtomicBool::new(false),
            runs_jetstream: AtomicBool::new(false),
            peer_line_max: AtomicUsize::new(MAX_CONTROL_LINE * PEER_LINE_FACTOR),
            next_warning: AtomicU64::new(0),
            congested_link: SlowLink::default(),
            jammed_link: SlowLink::default(),
            closing_output: Arc::default(),
            interest_size: Arc::default(),
            server_name: OnceLock::new(),
            cluster: ArcSwap::default(),
            other_clusters: ArcSwap::default(),
            return_path: OnceLock::new(),
            system: OnceLock::new(),
            cluster_streams: ArcSwapOption::empty(),
            names_at_hubs: ArcSwap::default(),
            services: AtomicU64::new(SERVICE_IDS),
        }
    }

    /// Longest line between servers, bytes.
    #[inline]
    pub fn peer_line_max(&self) -> usize {
        self.peer_line_max.load(Ordering::Relaxed)
    }

    /// Derives [`Hub::peer_line_max`] from the limit for clients.
    pub fn set_max_control_line(&self, max: usize) {
        // The limit is for the arguments, and the parser's for the whole line.
        let max = max.saturating_mul(PEER_LINE_FACTOR).min(peer::LINE_MAX - 1024);
        self.peer_line_max.store(max, Ordering::Relaxed);
    }

    /// Logs that a message of `account` is not delivered.
    #[cold]
    pub(super) fn warn_dropped(&self, account: &str, why: Dropped) {
        self.warn_rarely(format_args!("Message in account {account:?} dropped: {why}"));
    }

    /// Logs a warning that clients can cause, at most one a second.
    pub(crate) fn warn_rarely(&self, text: std::fmt::Arguments<'_>) {
        let now = self.env.clock().now();
        let next = |next| (now.0 >= next).then_some(now.after(Duration::from_secs(1)).0);
        if self.next_warning.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok() {
            self.log.warn(text);
        }
    }

    /// An id for the endpoint of a service.
    pub(super) fn next_service_id(&self) -> u64 {
        self.services.fetch_add(1, Ordering::Relaxed)
    }

    /// The streams of all servers, while JetStream runs in a cluster.
    pub fn clustered(&self) -> Option<Arc<dyn ClusterStreams>> {
        self.cluster_streams.load().as_deref().and_then(Weak::upgrade)
    }

    /// See [`ClusterStreams::acknowledger`].
    pub fn cluster_acknowledger(&self, account: &str, to: &[u8]) -> Option<super::Acknowledger> {
        self.clustered()?.acknowledger(account, to)
    }

    /// See [`ClusterStreams::hold`].
    pub fn cluster_holds(&self, request: &super::Post<'_>) -> bool {
        self.clustered().is_some_and(|streams| streams.hold(request))
    }

    /// A random generator for one thread.
    pub fn rng(&self) -> Rng {
        self.env.rng()
    }

    /// Adds this server and its cluster to the description of a requester.
    pub(super) fn locate(&self, info: ClientInfo) -> ClientInfo {
        let server = self.server_name.get().cloned().unwrap_or_default();
        let cluster = String::clone(&self.cluster.load());
        ClientInfo { server, cluster, alternates: Vec::clone(&self.other_clusters.load()), ..info }
    }
}

/// Adds to a counter that only monitoring reads.
#[inline]
pub(crate) fn count(counter: &AtomicU64, n: u64) {
    if n > 0 {
        counter.fetch_add(n, Ordering::Relaxed);
    }
}
