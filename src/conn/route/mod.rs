//! Routes: the connections between the servers of a cluster.
//!
//! ```text
//! opening.rs   from accepting or connecting to the CONNECT and INFO that begin a route
//! admission.rs which servers may join
//! session.rs   what its operations mean
//! cluster.rs   its name, and the addresses for clients
//! greeting.rs  what the other server's INFO says, and what follows from it
//! solicit.rs   connecting to configured and learned servers, again and again if necessary
//! registry.rs  the servers of the cluster, and the connections to each
//! telling.rs   passes on what this server's subscribers are interested in
//! pool.rs      changes of the pool size and of the accounts with dedicated routes
//! review.rs    what a changed `cluster` block means for them
//! keepalive.rs PING, PONG and deadlines
//! snapshot.rs  what monitoring shows
//! ```
//!
//! Two servers have a pool of connections. An account always uses the same one, and some accounts have
//! one of their own. Messages and interest of an account therefore stay in order.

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
use crate::base::lock::{Guard, Mutex, Rank};
use crate::broker::endpoint::Owner;
use crate::broker::{Account, CloseReason, Endpoint, Subscription};
use crate::config::url::Url;
use crate::model::ClientInfo;
use crate::wire::server_info::ServerInfo;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

/// Where this server connects to.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub url: Url,
    /// Whether the route is configured, not discovered by gossip.
    pub configured: bool,
    /// The only account that the connection is for; empty for all.
    pub account: String,
    /// See [`greeting`].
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
    /// Where this server connected to; `None` if the other one did.
    target: Option<Target>,
    /// The other server, once its INFO came.
    remote: Option<Arc<ServerInfo>>,
    /// The server's id as its CONNECT says.
    said_id: String,
    /// The credentials of an inbound route.
    login: Option<admission::Login>,
    /// The only account that the connection is for; empty for all.
    account: String,
    /// Its place in the pool, once it is registered.
    index: Option<usize>,
    /// Whether the other server has only this connection.
    alone: bool,
    /// Whether not to connect again.
    done: bool,
    /// What the next PONG starts.
    next: Option<Target>,
    permissions: Option<Arc<Checker>>,
    /// What the two servers agreed on, once they have.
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
        let block = &route.ctx.settings.load_full().options.cluster;
        route.limit_output(block.write_deadline, block.write_timeout);
        route
    }

    fn ctl(&self) -> Guard<'_, Ctl> {
        self.ctl.lock()
    }

    /// Its id.
    pub fn rid(&self) -> u64 {
        self.endpoint.id
    }

    /// Whether this server connected to the other one.
    fn is_solicited(&self) -> bool {
        self.ctl().target.is_some()
    }

    /// Closes the connection. With `done`, this server does not connect there again.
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

    fn slow_consumer(&self) {}

    fn sub_exhausted(&self, _: &Account, _: &Arc<Subscription>) {}

    fn trace_delivery(&self, _: &[u8], _: &[u8], _: usize) {}
}
