//! The monitoring endpoints over HTTP.
//!
//! ```text
//! serve.rs      accepting HTTP clients
//! transport.rs  adapts connections for hyper; request_line.rs rewrites their requests
//! guard.rs      authentication
//! router.rs     from a path to an endpoint
//! query.rs      parameters
//! reply.rs      responses; body.rs sends large ones in chunks
//! json.rs       documents as upstream's encoder writes them
//! process.rs    memory, CPU and cores of this process
//! profile.rs    profiles of CPU time and of waits for locks; pprof.rs encodes them
//! blocks.rs     what /varz shows of subsystems
//! links.rs      what /accountz shows of exports and imports
//! documents.rs  the endpoints' documents for system account requests
//! console/      the web console
//! jetstream.rs  what /jsz and /varz show of JetStream
//! ```
//!
//! Every endpoint has a file named after it. Each turns its parameters into options and those
//! into a document; field names, their order and what is left out are upstream's.

mod accountz;
mod accstatz;
mod blocks;
mod body;
mod cluster_health;
mod connz;
mod console;
pub mod documents;
mod expvar;
mod gatewayz;
mod guard;
mod healthz;
mod index;
mod ipqueuesz;
mod jetstream;
pub mod json;
mod jsz;
mod leafz;
pub mod links;
mod meta_cluster;
mod metrics;
mod pprof;
mod process;
mod profile;
mod query;
mod raftz;
mod reply;
mod request_line;
mod router;
mod routez;
mod serve;
mod stacksz;
mod statsz;
mod subsz;
mod transport;
mod varz;

pub use ipqueuesz::{QueueLength, SystemQueues};
pub use serve::Port;

use crate::base::container::cores;
use crate::base::fair_semaphore::FairSemaphore;
use crate::base::fs::Gate;
use crate::base::host::open_files_limit;
use crate::base::limits::{MONITOR_ANSWERS_MAX, MONITOR_KEPT_MAX, MONITOR_KEPT_SHARE};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::{Clock, Mono};
use crate::broker::Account;
use crate::conn::Context;
use crate::jetstream::JetStream;
use arc_swap::ArcSwapOption;
use json::Time;
use process::Usage;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Semaphore;

/// The server state that the monitoring endpoints read. Clones share everything but `over_http`
/// and `document_max`.
#[derive(Clone, Debug)]
pub struct Monitor {
    ctx: Arc<Context>,
    start: Mono,
    start_wall_ns: i64,
    /// The cores that the server planned for at its start. Asking again would read the cgroup's files.
    planned_cores: usize,
    /// Whether the server accepts clients.
    accepting: Arc<AtomicBool>,
    /// JetStream, while it is on.
    jetstream: Arc<ArcSwapOption<JetStream>>,
    /// The system account's queues, once it is served.
    system: Arc<OnceLock<Weak<dyn SystemQueues>>>,
    /// The concurrency limiter for JetStream's disk I/O.
    disk: Gate,
    base_path: String,
    usage: Arc<Usage>,
    history: Arc<console::History>,
    /// Limit how many HTTP requests are answered at once. Health checks do not wait for others.
    answers: FairSemaphore,
    health_checks: FairSemaphore,
    hashing: Arc<guard::Hashing>,
    /// Limits how many HTTP connections stay open between requests.
    kept: Arc<Semaphore>,
    /// HTTP request counts by endpoint.
    requests: Arc<Mutex<SortedMap<&'static str, u64>>>,
    /// Whether this clone serves HTTP. Only HTTP requests are counted.
    over_http: bool,
    /// Most bytes of a document for a request over NATS.
    document_max: usize,
}

impl Monitor {
    /// Creates the monitor. `start` and `start_wall_ns` are the server's start time on the
    /// monotonic and wall clocks.
    pub fn new(
        ctx: Arc<Context>,
        jetstream: Arc<ArcSwapOption<JetStream>>,
        disk: Gate,
        start: Mono,
        start_wall_ns: i64,
    ) -> Self {
        let base_path = router::normalize(&ctx.settings.load().options.http_base_path);
        let kept = usize::try_from(open_files_limit() / MONITOR_KEPT_SHARE).unwrap_or(usize::MAX);
        Self {
            planned_cores: cores(&ctx.hub.env),
            ctx,
            start,
            start_wall_ns,
            accepting: Arc::default(),
            jetstream,
            system: Arc::default(),
            disk,
            base_path,
            usage: Arc::default(),
            history: Arc::default(),
            answers: FairSemaphore::new(MONITOR_ANSWERS_MAX),
            health_checks: FairSemaphore::new(MONITOR_ANSWERS_MAX),
            hashing: Arc::default(),
            kept: Arc::new(Semaphore::new(kept.min(MONITOR_KEPT_MAX))),
            requests: Arc::new(Mutex::new(Rank::Leaf, SortedMap::new())),
            over_http: true,
            document_max: usize::MAX,
        }
    }

    /// Records whether the server accepts clients, for `/healthz`.
    pub fn set_accepting(&self, accepting: bool) {
        self.accepting.store(accepting, Ordering::Release);
    }

    /// Adds the system account's queues to `/ipqueuesz`.
    pub fn show_queues(&self, system: Weak<dyn SystemQueues>) {
        self.system.get_or_init(|| system);
    }

    fn clock(&self) -> &Clock {
        self.ctx.hub.env.clock()
    }

    fn now(&self) -> Time {
        Time(self.clock().wall_ns())
    }

    fn server_id(&self) -> String {
        self.ctx.info.load().server_id.clone()
    }

    /// Counts an HTTP request to `endpoint`.
    fn count(&self, endpoint: &'static str) {
        if self.over_http {
            *self.requests.lock().entry(endpoint).or_default() += 1;
        }
    }

    /// An account's display name: the name in its JWT in operator mode, where `account` is a key.
    fn name_tag(&self, account: &str) -> String {
        let known = self.ctx.operator.as_ref().and_then(|operator| operator.known(account));
        known.map_or_else(|| account.to_owned(), |known| known.display_name().to_owned())
    }

    /// The account named `filter`, or all accounts if `filter` is empty. Leaves out those that the
    /// configuration lacks: the broker keeps their interest, in case a reload adds them.
    fn accounts(&self, filter: &str) -> Vec<Arc<Account>> {
        let mut accounts = match filter {
            "" => self.ctx.accounts.all(),
            name => self.ctx.accounts.get(name).into_iter().collect(),
        };
        if self.ctx.operator.is_none() {
            let settings = self.ctx.settings.load();
            accounts.retain(|account| {
                settings.is_configured(account) || account.stats.clients.load(Ordering::Relaxed) > 0
            });
        }
        accounts
    }
}
