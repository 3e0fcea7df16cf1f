//! Leaf nodes: servers that share one account with this one.
//!
//! ```text
//! accept.rs    the hub's side: INFO, TLS, CONNECT, authentication
//! remote.rs    the leaf node's side: connecting and reconnecting to a hub
//! dial.rs      TCP, the WebSocket upgrade
//! tunnel.rs    HTTP proxies
//! opening.rs   the soliciting side of the handshake
//! session.rs   protocol operations
//! inbound.rs   which of the peer's messages its permissions let in
//! joining.rs   permissions, account limits and interest after the handshake
//! domain.rs    which of JetStream's subjects cross
//! copies.rs             which of MQTT's subjects and which dead letters cross
//! notices.rs   what this server tells its own kind beyond upstream's protocol
//! imports.rs   the imports that both sides apply
//! registry.rs  the leaf connections of a server
//! snapshot.rs  what monitoring shows
//! ```
//!
//! Each side sends only messages that the other one subscribed to. The hub's permissions hold on
//! both sides: the leaf node learns them, and does not send forbidden messages at all.
//!
//! Notices carry the payload limit of each side, requests that have reached nobody, and the imports
//! that both apply (`broker::links::shared`).

mod accept;
mod copies;
mod dial;
mod domain;
mod imports;
mod inbound;
mod joining;
mod listed;
mod notices;
mod opening;
mod registry;
mod remote;
mod session;
mod snapshot;
mod tunnel;

pub use accept::{accept, accept_upgraded};
pub use domain::Watcher;
pub use registry::Leafs;
pub use snapshot::LeafSnapshot;

use super::compression::{self, Mode};
use super::context::Context;
use super::peer::Connection;
use super::peer::keep_alive::KeptAlive;
use crate::auth::permissions::Checker;
use crate::base::limits::CLUSTER_NAME_MAX;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::base::tally::Reservation;
use crate::base::text::quote;
use crate::broker::endpoint::Owner;
use crate::broker::interest::{Announcer, Interest, NO_CLUSTER, Wish};
use crate::broker::links::ImportId;
use crate::broker::{Account, CloseReason, Endpoint, Kind, Subscription};
use crate::config::cluster::CompressionOptions;
use crate::config::leafnode::{LeafNodeOptions, RemoteLeaf};
use crate::config::listener::ListenerKind;
use crate::conn::client::Snapshot;
use crate::model::ClientInfo;
use crate::wire::line::has_separator;
use crate::wire::mark;
use crate::wire::server_info::{Notice, ServerInfo, line};
use crate::wire::subject::{collide, is_internal};
use arc_swap::{ArcSwap, ArcSwapOption};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Error texts of a hub. Leaf nodes match on them, so they must not change.
const SAME_CLUSTER: &str = "remote leafnode has same cluster name";
const MINIMUM_VERSION: &str = "connection rejected since minimum version required is";

/// A leaf connection, on either side.
#[derive(Debug)]
pub struct Leaf {
    connection: Connection,
    /// The remote's options for a solicited connection; `None` for an accepted one.
    remote: Option<Arc<RemoteLeaf>>,
    /// The other side's role. The soliciting side may declare itself the hub.
    role: OnceLock<Kind>,
    /// The peer's permissions, as if it were a client. `None` allows everything.
    permissions: ArcSwapOption<Checker>,
    /// The peer's permissions without the implicit JetStream denies; checks inbound messages.
    inbound: ArcSwapOption<Checker>,
    /// The imports of the account that the peer applies itself.
    shared_imports: ArcSwap<SortedSet<ImportId>>,
    ctl: Mutex<Ctl>,
}

#[derive(Debug)]
struct Ctl {
    account: Arc<Account>,
    /// The other server's name.
    name: String,
    /// The account on the peer's side.
    remote_account: String,
    /// The peer's JetStream domain.
    domain: String,
    /// Whether each side has accepted the other.
    is_admitted: bool,
    /// The peer's user and version, for an accepted connection.
    login: Snapshot,
    /// The nonce for the peer to sign.
    nonce: String,
    /// The compression mode, once negotiated.
    compression: Option<Mode>,
    /// Whether the interest of other leaf nodes is withheld from the peer.
    isolated: bool,
    /// Whether the connection is included in its account's count.
    counted: bool,
    /// What the peer's `deny_imports` count against the account.
    denials: Option<Reservation>,
    /// The local interest announced to the peer; set once the handshake is complete.
    interest: Option<Arc<Interest>>,
    /// The mapping sources last announced to the peer.
    mapped: Vec<Vec<u8>>,
    /// Whether the hub's permissions name queue groups, which only the hub checks.
    has_queue_permissions: bool,
    imports: imports::Agreement,
    /// The payload limit last sent in a notice.
    told_max_payload: Option<Option<usize>>,
    /// How long to wait before connecting again, if longer than usual.
    pause: Option<Duration>,
    /// The URLs that the hub advertised for its cluster.
    hubs: Vec<String>,
}

impl Leaf {
    fn new(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        remote: Option<Arc<RemoteLeaf>>,
        account: Arc<Account>,
    ) -> Arc<Self> {
        let isolates = remote.as_ref().is_some_and(|remote| remote.local_isolation)
            || ctx.settings.load().options.leafnode.isolate_leafnode_interest;
        let ctl = Ctl {
            account,
            name: String::new(),
            remote_account: String::new(),
            domain: String::new(),
            is_admitted: false,
            login: Snapshot::default(),
            nonce: String::new(),
            compression: None,
            isolated: isolates,
            counted: false,
            denials: None,
            interest: None,
            mapped: Vec::new(),
            has_queue_permissions: false,
            imports: imports::Agreement::default(),
            told_max_payload: None,
            pause: None,
            hubs: Vec::new(),
        };
        let role = match &remote {
            Some(remote) => OnceLock::from(if remote.hub { Kind::Leaf } else { Kind::Hub }),
            None => OnceLock::new(),
        };
        let leaf = Arc::new(Self {
            connection: Connection::new(ctx, endpoint, peer, "leafnode"),
            remote,
            role,
            permissions: ArcSwapOption::empty(),
            inbound: ArcSwapOption::empty(),
            shared_imports: ArcSwap::default(),
            ctl: Mutex::new(Rank::Client, ctl),
        });
        let owner: Arc<dyn Owner> = leaf.clone();
        leaf.endpoint.set_owner(Arc::downgrade(&owner));
        leaf.limit_output(ListenerKind::Leafnode);
        leaf
    }

    /// Sends an accepted leaf node an INFO with this cluster's current URLs.
    pub(super) fn tell_hubs(&self) {
        if self.remote.is_none() && self.ctl().interest.is_some() {
            self.send(&line("INFO", &ServerInfo { nonce: String::new(), ..self.own_info() }));
        }
    }

    /// Ends the connection if its remote was removed or disabled, or its certificate is not pinned.
    pub fn follow(&self, options: &LeafNodeOptions) {
        match &self.remote {
            Some(hub) => match options.remotes.iter().find(|remote| remote.is_same(hub)) {
                Some(remote) if !remote.disabled => self.check_pinned(remote.tls.as_ref()),
                _ => {
                    self.endpoint.close(CloseReason::ClientClosed);
                }
            },
            // This connection uses the WebSocket listener's `tls` block.
            None if self.endpoint.out.websocket().is_some() => {}
            None => self.check_pinned(options.tls.as_ref()),
        }
    }

    /// Applies compression options that a reload changed.
    pub fn follow_compression(&self, before: &LeafNodeOptions) {
        let (options, agreed) = (self.compression_options(), self.ctl().compression);
        if let Some(agreed) = agreed.filter(|_| self.compression_in(before) != options) {
            let rtt = self.keep_alive().rtt;
            compression::reload(&self.endpoint, Mode::of(&self.endpoint, agreed), &options, rtt);
        }
    }

    fn compression_options(&self) -> CompressionOptions {
        self.compression_in(&self.ctx.settings.load().options.leafnode)
    }

    /// This connection's compression options in `leafnode`.
    fn compression_in(&self, leafnode: &LeafNodeOptions) -> CompressionOptions {
        let Some(hub) = &self.remote else { return leafnode.compression.clone() };
        let remote = leafnode.remotes.iter().find(|remote| remote.is_same(hub));
        remote.map_or_else(|| hub.compression.clone(), |remote| remote.compression.clone())
    }

    /// The peer's role: leaf node or hub.
    fn kind(&self) -> Kind {
        self.role.get().copied().unwrap_or(Kind::Leaf)
    }

    fn ctl(&self) -> Guard<'_, Ctl> {
        self.ctl.lock()
    }

    /// The connection id.
    pub fn lid(&self) -> u64 {
        self.endpoint.id
    }

    /// Its account on this server.
    pub fn account(&self) -> Arc<Account> {
        self.ctl().account.clone()
    }

    /// Logs an error that the peer can cause again and again, within its account's budget.
    fn log_repeatable(&self, text: &str) {
        if self.account().may_log(&self.ctx.hub) {
            self.log_error(text);
        }
    }

    /// Closes the connection because of a loop; with `tell`, also sends the peer the error.
    fn loop_detected(&self, tell: bool) {
        /// Long reconnect delay, since only a configuration change fixes a loop.
        const PAUSE: Duration = Duration::from_secs(30);
        let account = quote(self.account().name.as_bytes());
        let text = format!(
            "Loop detected for leafnode account={account}. Delaying attempt to reconnect for 30s"
        );
        self.ctl().pause = Some(PAUSE);
        match tell {
            true => self.send_err_and_log(&text),
            false => self.log_error(&text),
        }
        self.endpoint.close(CloseReason::ProtocolViolation);
    }

    /// Reports a permissions violation and closes the connection.
    fn violation(&self, what: &str, subject: &[u8]) {
        let subject = quote(subject);
        self.send(format!("-ERR 'Permissions Violation for {what} to {subject}'\r\n").as_bytes());
        let what = what.trim_end_matches(" to");
        self.log_error(&format!("{what} Violation on {subject} - Check other side configuration"));
        self.endpoint.close(CloseReason::ProtocolViolation);
    }
}

impl Announcer for Leaf {
    fn tell(&self, account: &str, wishes: &[Wish<'_>]) {
        // A hub also announces JetStream's subjects, for leaf nodes with an empty
        // `default_js_domain`.
        let permissions = if self.is_hub() { &self.inbound } else { &self.permissions }.load_full();
        let allowed = |subject: &[u8]| {
            is_internal(subject)
                || self.takes_notices() && mark::is_whole_path(subject)
                || permissions.as_ref().is_none_or(|p| may_send_to(p, subject))
        };
        let mut out = Vec::new();
        for wish in wishes.iter().filter(|wish| wish.weight == 0 || allowed(wish.subject)) {
            wish.write_to(&mut out, &self.endpoint, account);
        }
        if !out.is_empty() {
            self.send(&out);
        }
    }
}

/// Checks the name of the peer's cluster, which goes into lines on routes.
fn check_cluster_name(name: &str) -> Result<(), &'static str> {
    if has_separator(name.as_bytes()) {
        return Err("cluster name cannot contain spaces or special characters");
    }
    if name.as_bytes() == NO_CLUSTER {
        return Err("cluster name is reserved");
    }
    if name.len() > CLUSTER_NAME_MAX { Err("cluster name is too long") } else { Ok(()) }
}

/// Whether the other side may send any message that a subscription matches.
fn may_send_to(permissions: &Checker, subject: &[u8]) -> bool {
    let allowed = permissions.listed().publish.iter().flat_map(|publish| &publish.allow);
    let mut allowed = allowed.flatten().inspect(|_| long_step::count(1));
    permissions.can_publish(subject)
        || !permissions.denies_publish(subject)
            && allowed.any(|allowed| collide(allowed.as_bytes(), subject))
}

impl KeptAlive for Leaf {
    fn ping_settings(&self) -> (Duration, i64) {
        let options = &self.ctx.settings.load().options;
        (options.ping_interval, options.max_pings_out)
    }

    fn compression(&self) -> Option<CompressionOptions> {
        Some(self.compression_options())
    }

    fn may_ping(&self) -> bool {
        self.ctl().interest.is_some()
    }
}

impl Deref for Leaf {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Owner for Leaf {
    fn label(&self) -> String {
        self.name()
    }

    fn info(&self) -> ClientInfo {
        self.summary().info()
    }

    fn leads_to(&self, addresses: &[String]) -> bool {
        let Some(remote) = &self.remote else { return false };
        remote.urls.iter().any(|url| addresses.contains(&url.host))
            || self.ctl().hubs.iter().any(|advertised| addresses.contains(advertised))
    }

    fn applies_import(&self, import: ImportId) -> bool {
        self.shared_imports.load().contains(&import)
    }

    fn report_no_responders(&self, subject: &[u8], reply: &[u8]) {
        if let (Ok(subject), Ok(reply)) = (str::from_utf8(subject), str::from_utf8(reply)) {
            self.notify(Notice::NoResponders { subject: subject.into(), reply: reply.into() });
        }
    }

    fn slow_consumer(&self) {}

    fn sub_exhausted(&self, _: &Account, _: &Arc<Subscription>) {}

    fn trace_output(&self, bytes: &[u8]) {
        self.trace_sent(bytes);
    }
}
