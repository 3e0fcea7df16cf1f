//! Routes: the connections between the servers of a cluster.
//!
//! ```text
//! opening.rs   connection setup and teardown
//! admission.rs which servers may join
//! session.rs   protocol operations
//! cluster.rs   the cluster name and advertised client URLs
//! greeting.rs  INFO handling and gossip
//! solicit.rs   connecting to configured and gossiped servers, with retries
//! registry.rs  the servers of the cluster, and the connections to each
//! telling.rs   announces this server's interest
//! pool.rs      changes of the pool size and of the accounts with dedicated routes
//! review.rs    applies a reloaded `cluster` block to open routes
//! keepalive.rs PING, PONG and deadlines
//! snapshot.rs  what monitoring shows
//! ```
//!
//! Two servers have a pool of connections. An account always uses the same one, so its messages and
//! interest stay in order. The system account, and any that are configured so, have their own.
//!
//! Each server has routes to every other one, so a message crosses one route at most. Only a
//! message for a queue group whose members have just ended crosses up to two more.

mod admission;
mod cluster;
mod greeting;
mod keepalive;
mod opening;
mod pool;
mod registry;
mod review;
mod session;
mod snapshot;
mod solicit;
mod telling;

pub use greeting::told_subjects;
pub use opening::accept;
pub use registry::Routes;
pub use snapshot::RouteSnapshot;
pub use telling::Audience;

use super::compression::Mode;
use super::context::Context;
use super::peer::Connection;
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::broker::endpoint::Owner;
use crate::broker::{Account, CloseReason, Endpoint, Subscription};
use crate::config::listener::ListenerKind;
use crate::config::url::Url;
use crate::conn::peer::keep_alive::KeptAlive;
use crate::model::ClientInfo;
use crate::wire::server_info::ServerInfo;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The destination of a solicited route.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub url: Url,
    /// Whether the route is configured, not discovered by gossip.
    pub configured: bool,
    /// The account of a dedicated route; otherwise empty.
    pub account: String,
    /// The gossip mode; see [`greeting`].
    pub gossip: u8,
    /// The address to try first, so that a pool leads to one server even if the URL names many.
    pub address: Option<SocketAddr>,
    /// How many attempts in a row collided; see [`Route::collided`].
    pub collisions: u8,
}

impl Target {
    fn learned(url: Url, account: &str, gossip: u8) -> Self {
        Self {
            url,
            configured: false,
            account: account.to_owned(),
            gossip,
            address: None,
            collisions: 0,
        }
    }
}

/// A connection to another server of the cluster.
#[derive(Debug)]
pub struct Route {
    connection: Connection,
    ctl: Mutex<Ctl>,
}

#[derive(Debug, Default)]
struct Ctl {
    /// The destination of a solicited route; `None` for an accepted one.
    target: Option<Target>,
    /// The peer's INFO, once received.
    remote: Option<Arc<ServerInfo>>,
    /// The server id from the peer's CONNECT.
    said_id: String,
    /// The credentials of an inbound route.
    login: Option<admission::Login>,
    /// The account of a dedicated route; otherwise empty.
    account: String,
    /// The route's pool index, once it is registered.
    index: Option<usize>,
    /// Whether this is the only route to the peer, because one side does not use pools.
    alone: bool,
    /// Set to prevent a reconnect.
    done: bool,
    /// The next pool connection, to be solicited when a PONG arrives.
    next: Option<Target>,
    permissions: Option<Arc<Checker>>,
    /// The compression mode, once negotiated.
    compression: Option<Mode>,
    /// Whether this is a dedicated route that waits for its first PONG.
    takes_over: bool,
    /// Accounts that moved to dedicated routes, until the reader has ended their subscriptions.
    moved: Vec<String>,
    pin_request: Option<Arc<pool::PinRequest>>,
}

impl Route {
    fn new(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        target: Option<Target>,
    ) -> Arc<Self> {
        let account = target.as_ref().map(|target| target.account.clone()).unwrap_or_default();
        let ctl = Ctl { target, account, ..Ctl::default() };
        let route = Arc::new(Self {
            connection: Connection::new(ctx, endpoint, peer, "route"),
            ctl: Mutex::new(Rank::Client, ctl),
        });
        let owner: Arc<dyn Owner> = route.clone();
        route.endpoint.set_owner(Arc::downgrade(&owner));
        route.limit_output(ListenerKind::Route);
        route
    }

    fn ctl(&self) -> Guard<'_, Ctl> {
        self.ctl.lock()
    }

    /// The connection id.
    pub fn rid(&self) -> u64 {
        self.endpoint.id
    }

    /// Whether this server connected to the other one.
    fn is_solicited(&self) -> bool {
        self.ctl().target.is_some()
    }

    /// Closes the connection; `done` prevents a reconnect.
    fn end(&self, reason: CloseReason, done: bool) {
        self.ctl().done |= done;
        self.endpoint.close(reason);
    }
}

impl Deref for Route {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Owner for Route {
    fn label(&self) -> String {
        self.name()
    }

    fn info(&self) -> ClientInfo {
        let name = self.ctl().remote.as_ref().map(|remote| remote.server_name.clone());
        let name = name.unwrap_or_default();
        ClientInfo { id: self.rid(), name, kind: "Router", ..ClientInfo::default() }
    }

    fn round_trip(&self) -> Option<oneshot::Receiver<()>> {
        self.may_ping().then(|| self.request_pong())
    }

    fn ping_since(&self, time: Mono) {
        KeptAlive::ping_since(self, time);
    }

    fn slow_consumer(&self) {}

    fn sub_exhausted(&self, _: &Account, _: &Arc<Subscription>) {}

    fn trace_output(&self, bytes: &[u8]) {
        self.trace_sent(bytes);
    }
}
