//! Gateways: the connections between clusters.
//!
//! ```text
//! opening.rs   connection setup and teardown
//! session.rs   protocol operations
//! greeting.rs  INFO handling
//! solicit.rs   outbound connections, with retries
//! remote.rs    another cluster: its addresses and its TLS
//! registry.rs  the clusters that are known, and the connections to and from them
//! admission.rs decides which clusters may connect
//! answers.rs   forwards replies to the requester's server
//! gossip.rs    discovery of clusters
//! telling.rs   announces this cluster's interest
//! interest.rs  a remote cluster's interest modes
//! snapshot.rs  what monitoring shows
//! ```
//!
//! Each server has one outbound connection to each other cluster. It sends messages on it and
//! receives that cluster's interest. On inbound connections it receives messages and sends its own
//! interest. What came by a gateway goes to this cluster only.

mod admission;
mod answers;
mod gossip;
mod greeting;
mod interest;
mod opening;
mod registry;
mod remote;
mod session;
mod snapshot;
mod solicit;
mod telling;

pub use interest::{InterestMode, NO_INTEREST_MAX};
pub use opening::accept;
pub use registry::Gateways;
pub use snapshot::{AccountInterest, GatewaySnapshot};

use super::context::Context;
use super::peer::Connection;
use super::peer::keep_alive::KeptAlive;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::broker::endpoint::Owner;
use crate::broker::{Account, CloseReason, Endpoint, Subscription};
use crate::config::listener::ListenerKind;
use crate::config::url::Url;
use crate::model::ClientInfo;
use crate::wire::server_info::ServerInfo;
use interest::Wants;
use remote::Remote;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Longest interval between PINGs, kept short because queue groups pick clusters by RTT.
const PING_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// How long a server that its own cluster reports as silent has to answer a PING, beyond two round trips.
const LAST_CHANCE: Duration = Duration::from_millis(200);

/// The destination of an outbound connection.
#[derive(Clone, Debug)]
struct Target {
    remote: Arc<Remote>,
    url: Url,
}

/// A connection to or from a server of another cluster.
#[derive(Debug)]
pub struct Gateway {
    connection: Connection,
    /// `None` for an inbound connection.
    target: Option<Target>,
    /// The other cluster's interest modes and refusals.
    wants: Mutex<Wants>,
    ctl: Mutex<Ctl>,
}

#[derive(Debug, Default)]
struct Ctl {
    /// The peer's INFO, once received.
    info: Option<Arc<ServerInfo>>,
    /// Whether the peer's CONNECT was accepted.
    admitted: bool,
    /// Set to prevent a reconnect.
    done: bool,
    /// Set when the peer has fallen silent, so that the reconnect goes to another server at once.
    is_silent: bool,
}

impl Gateway {
    fn new(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        target: Option<Target>,
    ) -> Arc<Self> {
        let gateway = Arc::new(Self {
            connection: Connection::new(ctx, endpoint, peer, "gateway"),
            target,
            wants: Mutex::new(Rank::Leaf, Wants::default()),
            ctl: Mutex::new(Rank::Client, Ctl::default()),
        });
        let owner: Arc<dyn Owner> = gateway.clone();
        gateway.endpoint.set_owner(Arc::downgrade(&owner));
        gateway.limit_output(ListenerKind::Gateway);
        gateway
    }

    fn ctl(&self) -> Guard<'_, Ctl> {
        self.ctl.lock()
    }

    /// The connection id.
    pub fn gid(&self) -> u64 {
        self.endpoint.id
    }

    /// The name of the other cluster; empty while it is not known.
    fn cluster(&self) -> String {
        match &self.target {
            Some(target) => target.remote.name.clone(),
            None => self.ctl().info.as_ref().map(|info| info.gateway.clone()).unwrap_or_default(),
        }
    }

    /// Closes the connection; `done` prevents a reconnect.
    fn end(&self, reason: CloseReason, done: bool) {
        self.ctl().done |= done;
        self.endpoint.close(reason);
    }
}

impl KeptAlive for Gateway {
    fn ping_settings(&self) -> (Duration, i64) {
        let options = &self.ctx.settings.load().options;
        (options.ping_interval.min(PING_INTERVAL_MAX), options.max_pings_out)
    }
}

impl Deref for Gateway {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Owner for Gateway {
    fn label(&self) -> String {
        self.name()
    }

    fn info(&self) -> ClientInfo {
        let name =
            self.ctl().info.as_ref().map(|info| info.server_name.clone()).unwrap_or_default();
        ClientInfo { id: self.gid(), name, kind: "Gateway", ..ClientInfo::default() }
    }

    fn round_trip(&self) -> Option<oneshot::Receiver<()>> {
        Some(self.request_pong())
    }

    fn leave_if_silent(&self, servers: &[String]) {
        let name = self.info().name;
        if servers.contains(&name)
            && self.is_silent_for(LAST_CHANCE)
            && !std::mem::replace(&mut self.ctl().is_silent, true)
        {
            self.log_info(&format!("Server {name:?} has fallen silent; connecting to another one"));
            self.close_as_stale();
        }
    }

    fn slow_consumer(&self) {}

    fn sub_exhausted(&self, _: &Account, _: &Arc<Subscription>) {}

    fn trace_output(&self, bytes: &[u8]) {
        self.trace_sent(bytes);
    }

    fn may_want(&self, account: &Account, subject: &[u8]) -> bool {
        self.wants.lock().may_want(&account.name, subject)
    }
}
