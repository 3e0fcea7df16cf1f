//! A server: created from options, started, reloaded and shut down.
//!
//! ```text
//! accounts.rs   mappings, exports and imports of accounts
//! cli.rs        the command line program
//! args.rs       the arguments of its subcommands
//! backup_cli.rs `nats-server backup`
//! check.rs      what a start and `-t` refuse
//! start.rs      from options to a running server
//! listeners.rs  opening listeners, accepting clients
//! leafnodes.rs  the port for leaf nodes, and the hubs of this server
//! reload.rs     applying a changed configuration
//! certificates.rs  using renewed certificates
//! ending.rs     lame duck mode and shutdown
//! signals.rs    handling and sending signals
//! ocsp.rs       OCSP stapling and the peer response cache
//! gateways.rs   the gateway listener
//! files.rs      pid file and ports file
//! jetstream.rs  switching JetStream on and off
//! operator.rs   accounts of operator mode
//! store_dir.rs  the JetStream store directory
//! sync_time.rs  the time of a sync on its disk
//! routes.rs     the route listener
//! health.rs     `nats-server healthz`
//! system.rs     the system account
//! in_process.rs clients within the server's own process
//! ```

mod accounts;
mod args;
mod backup_cli;
mod certificates;
mod check;
pub mod cli;
mod clustering;
mod disk_space;
#[cfg(test)]
mod disk_tests;
mod ending;
mod files;
mod gateways;
mod grants_cli;
mod health;
mod in_process;
mod jetstream;
mod leafnodes;
mod listeners;
mod migration_check;
mod ocsp;
mod operator;
mod reload;
mod room;
mod routes;
mod signals;
mod start;
mod store_cli;
mod store_dir;
mod sync_time;
mod system;
#[cfg(test)]
mod tests;
mod token_cli;

pub use in_process::InProcess;
pub use jetstream::JetStreamError;
pub use reload::ReloadError;
pub use start::StartError;
pub use store_dir::StoreDirError;

use crate::auth::nkey::PublicKey;
use crate::auth::permissions::CheckerIds;
use crate::base::Env;
use crate::base::fs::DirLock;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::base::tasks::TaskScope;
use crate::config::options::Options;
use crate::conn::Context;
use crate::jetstream::JetStream;
use crate::jetstream::common::pause_notices::PauseNotices;
use crate::logging::Logger;
use crate::monitor::Monitor;
use crate::mqtt::Mqtt;
use crate::system::System;
use arc_swap::ArcSwapOption;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// A running server. Clones refer to the same server.
///
/// Dropping all clones does not end it; call [`Server::shutdown`].
#[derive(Clone, Debug)]
pub struct Server(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) env: Env,
    pub(crate) log: Logger,
    pub(crate) ctx: Arc<Context>,
    pub(crate) id: PublicKey,
    pub(crate) name: String,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) mqtt: Arc<Mqtt>,
    pub(crate) start_wall_ns: i64,
    pub(crate) start: crate::base::Mono,
    /// Accept loops. They stop as soon as lame duck mode begins.
    pub(crate) accepting: TaskScope,
    /// Tasks for monitoring and timers.
    pub(crate) listeners: TaskScope,
    /// Tasks that end the server. Shutdown neither cancels nor awaits them, since it runs in one of
    /// them.
    pub(crate) endings: TaskScope,
    /// All other tasks.
    pub(crate) tasks: TaskScope,
    pub(crate) checker_ids: CheckerIds,
    pub(crate) addresses: Mutex<Addresses>,
    pub(crate) ended: Notify,
    pub(crate) has_ended: std::sync::atomic::AtomicBool,
    /// JetStream, while it is on.
    pub(crate) jetstream: Arc<ArcSwapOption<JetStream>>,
    /// The accounts whose latest limits JetStream has not taken yet, as it was off or had no room.
    pub(crate) unadjusted: Mutex<SortedSet<String>>,
    /// The lock of the store directory, while JetStream is on.
    pub(crate) store_lock: Mutex<Option<DirLock>>,
    /// The system account's services, if the server has a system account.
    pub(crate) system: OnceLock<Arc<System>>,
    /// Set in a cluster with a system account.
    pub(crate) pause_notices: OnceLock<Arc<PauseNotices>>,
    /// Tasks that renew the stapled OCSP responses.
    pub(crate) stapling: ocsp::Stapling,
    /// Lets one reload run at a time.
    pub(crate) reloading: tokio::sync::Mutex<()>,
    /// Wakes the watch of certificates for new options.
    pub(crate) reloaded: Notify,
}

/// Where the server listens.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addresses {
    pub(crate) client: Option<SocketAddr>,
    pub(crate) cluster: Option<SocketAddr>,
    pub(crate) gateway: Option<SocketAddr>,
    pub(crate) monitor: Option<SocketAddr>,
    pub(crate) monitor_tls: bool,
    pub(crate) profiler: Option<SocketAddr>,
    pub(crate) websocket: Option<SocketAddr>,
}

impl Addresses {
    pub(crate) fn locked() -> Mutex<Self> {
        Mutex::new(Rank::ServerRegistry, Self::default())
    }
}

impl Server {
    /// Starts a server on the current runtime.
    ///
    /// # Errors
    /// If options contradict each other or are not supported yet, files cannot be read, or ports
    /// are in use.
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Box::pin(Self::start_in(Env::os(), options)).await
    }

    /// The server's current options.
    pub fn options(&self) -> Arc<Options> {
        self.0.ctx.settings.load().options.clone()
    }

    /// The server ID, a public server nkey.
    pub fn id(&self) -> String {
        self.0.id.to_string()
    }

    /// The server name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Where clients connect; `None` if the server does not listen.
    pub fn client_addr(&self) -> Option<SocketAddr> {
        self.0.addresses.lock().client
    }

    /// Where clients over WebSocket connect.
    pub fn websocket_addr(&self) -> Option<SocketAddr> {
        self.0.addresses.lock().websocket
    }

    /// The port where MQTT clients connect.
    pub fn mqtt_port(&self) -> Option<u16> {
        self.0.ctx.mqtt_port.get().copied()
    }

    /// Where monitoring is served.
    pub fn monitor_addr(&self) -> Option<SocketAddr> {
        self.0.addresses.lock().monitor
    }

    /// Time since the server started.
    pub fn uptime(&self) -> std::time::Duration {
        self.0.env.clock().now().since(self.0.start)
    }

    /// The start time, in nanoseconds since the Unix epoch.
    pub fn started_at(&self) -> i64 {
        self.0.start_wall_ns
    }

    /// JetStream's internals, for tests that violate its invariants.
    #[doc(hidden)]
    pub fn jetstream(&self) -> Option<Arc<JetStream>> {
        self.0.jetstream.load_full()
    }

    /// Number of connected clients.
    pub fn num_clients(&self) -> usize {
        self.0.ctx.registry.num_open()
    }
}
