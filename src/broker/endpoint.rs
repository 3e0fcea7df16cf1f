//! A connection or service, as the broker knows it.

use super::account::Account;
use super::hash::{Place, Seed, Table};
use super::hub::Hub;
use super::kind::Kind;
use super::leaf_payload::PayloadLimit;
use super::links::ImportId;
use super::outbound::Outbound;
use super::parked::Served;
use super::service::Service;
use super::sub::Subscription;
use crate::auth::permissions::Checker;
use crate::auth::responses::ReplyTracker;
use crate::base::limits::{POSTPONED_MAX, REQUEST_INFO_MAX};
use crate::base::lock::{Mutex, Rank};
use crate::base::{Mono, net::Stream};
use crate::model::ClientInfo;
use crate::wire::mark::{self, Mark};
use crate::wire::subject::{is_internal, split_return_path};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use tokio::sync::oneshot;

macro_rules! close_reasons {
    ($($value:literal $name:ident $text:literal,)*) => {
        /// Why a connection ended. Values below 100, with their names and texts, are upstream's; /connz shows them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        #[allow(missing_docs)]
        pub enum CloseReason { $($name = $value,)* }

        impl CloseReason {
            /// The text that monitoring shows.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            fn from_u8(value: u8) -> Option<Self> {
                match value { $($value => Some(Self::$name),)* _ => None }
            }
        }
    };
}

close_reasons! {
    1 ClientClosed "Client Closed",
    2 AuthenticationTimeout "Authentication Timeout",
    3 AuthenticationViolation "Authentication Failure",
    4 TlsHandshakeError "TLS Handshake Failure",
    5 SlowConsumerPendingBytes "Slow Consumer (Pending Bytes)",
    6 SlowConsumerWriteDeadline "Slow Consumer (Write Deadline)",
    7 WriteError "Write Error",
    8 ReadError "Read Error",
    9 ParseError "Parse Error",
    10 StaleConnection "Stale Connection",
    11 ProtocolViolation "Protocol Violation",
    12 BadClientProtocolVersion "Bad Client Protocol Version",
    13 WrongPort "Incorrect Port",
    14 MaxAccountConnectionsExceeded "Maximum Account Connections Exceeded",
    15 MaxConnectionsExceeded "Maximum Connections Exceeded",
    16 MaxPayloadExceeded "Maximum Message Payload Exceeded",
    17 MaxControlLineExceeded "Maximum Control Line Exceeded",
    18 MaxSubscriptionsExceeded "Maximum Subscriptions Exceeded",
    19 DuplicateRoute "Duplicate Route",
    20 RouteRemoved "Route Removed",
    21 ServerShutdown "Server Shutdown",
    22 AuthenticationExpired "Authentication Expired",
    23 WrongGateway "Wrong Gateway",
    24 MissingAccount "Missing Account",
    25 Revocation "Credentials Revoked",
    26 InternalClient "Internal Client",
    27 MsgHeaderViolation "Message Header Violation",
    28 NoRespondersRequiresHeaders "No Responders Requires Headers",
    29 ClusterNameConflict "Cluster Name Conflict",
    30 DuplicateRemoteLeafnodeConnection "Duplicate Remote LeafNode Connection",
    31 DuplicateClientId "Duplicate Client ID",
    32 DuplicateServerName "Duplicate Server Name",
    33 MinimumVersionRequired "Minimum Version Required",
    34 ClusterNamesIdentical "Cluster Names Identical",
    35 Kicked "Kicked",
    36 ProxyNotTrusted "Proxy Not Trusted",
    37 ProxyRequired "Proxy Required",
    100 IssuerUnavailable "Token Issuer Unavailable",
}

impl CloseReason {
    /// Whether to close at once instead of waiting for unwritten output.
    pub fn skips_flush(self) -> bool {
        matches!(
            self,
            Self::ReadError
                | Self::WriteError
                | Self::SlowConsumerPendingBytes
                | Self::SlowConsumerWriteDeadline
                | Self::TlsHandshakeError
        )
    }
}

/// Bits that delivery checks.
pub mod flag {
    /// The connection does not get what it publishes itself.
    pub const NO_ECHO: u32 = 1;
    /// The connection understands headers.
    pub const HEADERS: u32 = 2;
    /// A subscription overlaps a denied subject, so every delivery must be checked.
    pub const DENY_FILTER: u32 = 4;
    /// The connection may answer the requests that it gets (`allow_responses`).
    pub const TRACK_REPLIES: u32 = 8;
    /// The connection's protocol is traced.
    pub const TRACE: u32 = 16;
    /// The endpoint relays messages to other accounts, so matching it does not prove that a message
    /// has a recipient.
    pub const RELAY: u32 = 32;
    /// The claims of the connection's account changed, so its user must be revalidated.
    pub const REVIEW: u32 = 64;
    /// The route is pinned to one account, so its protocol omits the account name.
    pub const ONE_ACCOUNT: u32 = 128;
    /// The peer is a server that supports message tracing.
    pub const TRACES: u32 = 256;
    /// The peer is a gateway that takes messages with their cluster of leaf nodes.
    pub const ORIGINS: u32 = 512;
    /// The peer is a leaf node or hub that takes notices, which upstream's servers do not.
    pub const NOTICES: u32 = 1024;
    /// The client wants a status for requests that reach nobody.
    pub const NO_RESPONDERS: u32 = 2048;
    /// The client has a rate limit.
    pub const THROTTLED: u32 = 4096;
    /// Such a client, or one with [`READS_TO_END`], has gone. It stays open until the messages that it
    /// sent have passed.
    pub const UNWRITABLE: u32 = 8192;
    /// Messages wait for the endpoint's service.
    pub(crate) const PARKED: u32 = 16384;
    /// The client may close without reading its answers, as MQTT's devices do.
    pub const READS_TO_END: u32 = 32768;
    /// The server at the other end of the route seems to be dead.
    pub const SILENT: u32 = 65536;
    /// The client has or had grants, so each delivery of a consumer must be checked, and its inboxes may
    /// have a mark.
    pub const GRANTS: u32 = 131_072;
    /// The peer of a route or gateway knows the paths of users, as one with [`NOTICES`] does.
    pub const PATHS: u32 = 262_144;
    /// Each of these requires extra work for every delivery.
    pub const SPECIAL: u32 = DENY_FILTER | TRACK_REPLIES | TRACE | GRANTS;
}

/// What the broker needs of a connection: its output, its subscriptions and its options.
#[derive(Debug)]
pub struct Endpoint {
    /// Client id; unique in the server.
    pub id: u64,
    /// The kind of peer.
    pub kind: Kind,
    /// Its output.
    pub out: Outbound,
    /// Counters for /connz.
    pub stats: Stats,
    flags: AtomicU32,
    /// The [`Mark`] of its user.
    mark: AtomicU64,
    /// Round trip time to the peer server, in microseconds.
    distance: AtomicU32,
    /// The payload limit of the peer server, bytes.
    max_payload: AtomicU32,
    close_reason: AtomicU8,
    /// The sum of the weights of its [`Postponed`].
    postponed: AtomicU32,
    /// The number of its [`AwaitsDisk`].
    awaits_disk: AtomicU32,
    reader: OnceLock<Waker>,
    subs: Mutex<Subs>,
    special: Mutex<Option<Box<Special>>>,
    owner: OnceLock<Weak<dyn Owner>>,
    /// The cluster of the server at the other end.
    // A thin pointer keeps the endpoints of all clients in a smaller size class.
    #[allow(clippy::box_collection)]
    origin: OnceLock<Box<String>>,
    /// The service that gets the messages, if this is not a connection.
    served: Option<Box<Served>>,
}

/// Stands for deliveries that an endpoint's messages caused, while a task continues them.
#[derive(Debug)]
pub(crate) struct Postponed {
    endpoint: Weak<Endpoint>,
    /// Its share of [`POSTPONED_MAX`].
    weight: u32,
}

impl Postponed {
    /// Lets the connection go on, since the deliveries may never end.
    pub(super) fn release(&mut self) {
        self.lower_to(1);
    }

    fn lower_to(&mut self, weight: u32) {
        let less = std::mem::replace(&mut self.weight, weight) - weight;
        if let Some(endpoint) = self.endpoint.upgrade().filter(|_| less > 0) {
            endpoint.postponed.fetch_sub(less, Ordering::AcqRel);
            endpoint.wake();
        }
    }
}

impl Drop for Postponed {
    fn drop(&mut self) {
        self.lower_to(0);
    }
}

/// Stands for work on the disk that an endpoint's reader should not run ahead of.
#[derive(Debug)]
pub(crate) struct AwaitsDisk(Arc<Endpoint>);

impl Drop for AwaitsDisk {
    fn drop(&mut self) {
        if self.0.awaits_disk.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.wake();
        }
    }
}

/// Callbacks from the broker to the owner of a connection.
pub trait Owner: Send + Sync {
    /// How log lines name the connection.
    fn label(&self) -> String;
    /// The client's description in events, without its server.
    fn info(&self) -> ClientInfo;
    /// The client details that other accounts always see: account and round trip time.
    fn public_info(&self) -> ClientInfo {
        let ClientInfo { account, rtt, .. } = self.info();
        ClientInfo { account, rtt, ..ClientInfo::default() }
    }
    /// Called when the connection becomes a slow consumer.
    fn slow_consumer(&self);
    /// Ends a subscription of this account that reached its maximum of deliveries.
    fn sub_exhausted(&self, account: &Account, sub: &Arc<Subscription>);
    /// Forgets a subscription that was sent a delivery which its user may not read, and tells the client.
    /// The caller removes it from its account.
    fn sub_refused(&self, _: &Arc<Subscription>) {}
    /// Traces a delivery: its line, and its payload with the CRLF.
    fn trace_delivery(&self, _line: &[u8], _payload: &[u8], _header_len: usize) {}
    /// Traces whole operations that are sent to another server.
    fn trace_output(&self, _: &[u8]) {}
    /// Whether this server has connected to a hub that has one of these addresses.
    fn leads_to(&self, _addresses: &[String]) -> bool {
        false
    }
    /// Whether the server behind a leaf connection applies an import of its account itself.
    fn applies_import(&self, _: ImportId) -> bool {
        false
    }
    /// Tells the server behind a leaf connection that a request reached nobody.
    fn report_no_responders(&self, _subject: &[u8], _reply: &[u8]) {}
    /// Sends a PING on a route or gateway. The result completes with its PONG.
    fn round_trip(&self) -> Option<oneshot::Receiver<()>> {
        None
    }
    /// Sends a PING on a route, unless one was sent since `time`; see [`super::fence`].
    fn ping_since(&self, _time: Mono) {}
    /// Has a gateway connect to another server, if it ends at one of these and that one answers no PING.
    /// The first call sends the PING, and a later one decides.
    fn leave_if_silent(&self, _servers: &[String]) {}
    /// Whether a gateway in optimistic mode may have interest in a subject.
    fn may_want(&self, _: &Account, _: &[u8]) -> bool {
        false
    }
}

crate::base::debug_by_name!(Owner);

/// Messages and payload bytes of one connection.
#[derive(Debug, Default)]
pub struct Stats {
    /// Messages from the connection.
    pub in_msgs: AtomicU64,
    /// Payload bytes from the connection.
    pub in_bytes: AtomicU64,
    /// Messages to the connection.
    pub out_msgs: AtomicU64,
    /// Payload bytes to the connection.
    pub out_bytes: AtomicU64,
    /// When a message last went to the connection; see [`Mono`].
    pub last_out: AtomicU64,
}

/// Subscriptions of a connection by id.
#[derive(Debug)]
struct Subs {
    by_sid: Table<Arc<Subscription>>,
    closed: bool,
}

/// State that only connections with permissions need.
#[derive(Debug)]
struct Special {
    permissions: Arc<Checker>,
    replies: Option<ReplyTracker>,
}

impl Endpoint {
    /// The endpoint of a client's connection over `stream`.
    pub fn new(id: u64, stream: Stream, hub: Arc<Hub>) -> Self {
        Self::with(id, stream, hub, None)
    }

    /// The endpoint of a connection to another server.
    pub fn of_server(id: u64, stream: Stream, hub: Arc<Hub>, kind: Kind) -> Self {
        Self { kind, ..Self::with(id, stream, hub, None) }
    }

    /// The endpoint of a connection whose `service` writes the messages in the connection's own
    /// protocol.
    pub fn serving(id: u64, stream: Stream, hub: Arc<Hub>, service: Weak<dyn Service>) -> Self {
        Self::with(id, stream, hub, Some(service))
    }

    /// The endpoint of a service.
    pub(super) fn of_service(id: u64, hub: Arc<Hub>, service: Weak<dyn Service>) -> Self {
        let endpoint = Self::with(id, Stream::None, hub, Some(service));
        endpoint.set_flag(flag::HEADERS, true);
        endpoint
    }

    fn with(id: u64, stream: Stream, hub: Arc<Hub>, service: Option<Weak<dyn Service>>) -> Self {
        Self {
            id,
            kind: Kind::Client,
            out: Outbound::new(stream, hub),
            stats: Stats::default(),
            flags: AtomicU32::new(0),
            mark: AtomicU64::new(Mark::NONE.0),
            distance: AtomicU32::new(0),
            max_payload: AtomicU32::new(u32::MAX),
            close_reason: AtomicU8::new(0),
            postponed: AtomicU32::new(0),
            awaits_disk: AtomicU32::new(0),
            reader: OnceLock::new(),
            subs: Mutex::new(Rank::ConnCtl, Subs { by_sid: Table::default(), closed: false }),
            special: Mutex::new(Rank::ConnCtl, None),
            owner: OnceLock::new(),
            origin: OnceLock::new(),
            served: service.map(Served::new),
        }
    }

    /// The service that gets the messages; `None` for a NATS protocol connection.
    #[inline]
    pub fn service(&self) -> Option<&Weak<dyn Service>> {
        self.served().map(|served| &served.service)
    }

    #[inline]
    pub(super) fn served(&self) -> Option<&Served> {
        self.served.as_deref()
    }

    /// Sets the cluster of the leaf node peer. That cluster distributes its own messages itself.
    pub fn set_origin(&self, cluster: &str) {
        // A server stays in its cluster while it is connected.
        let _ = self.origin.set(Box::new(cluster.into()));
    }

    /// See [`Endpoint::set_origin`]; empty if the other end has none.
    pub fn origin(&self) -> &[u8] {
        self.origin.get().map_or(&[], |origin| origin.as_bytes())
    }

    /// Sets the connection's owner, once, right after both were created.
    pub fn set_owner(&self, owner: Weak<dyn Owner>) {
        // Only the first owner counts.
        let _ = self.owner.set(owner);
    }

    /// The connection's owner.
    pub fn owner(&self) -> Option<Arc<dyn Owner>> {
        self.owner.get()?.upgrade()
    }

    /// The client's description for other accounts: without `share`, only its account and round
    /// trip time. `None` for a service.
    pub fn client_info(&self, share: bool) -> Option<ClientInfo> {
        let owner = self.owner()?;
        let info = if share { self.out.hub().locate(owner.info()) } else { owner.public_info() };
        // Each request or report carries a copy.
        let chosen = [&info.name, &info.lang, &info.version, &info.user, &info.jwt];
        let is_long = chosen.iter().map(|text| text.len()).sum::<usize>() > REQUEST_INFO_MAX;
        Some(if is_long { info.shortened() } else { info })
    }

    /// How log lines name the connection.
    pub fn label(&self) -> String {
        self.owner().map_or_else(|| format!("cid:{}", self.id), |owner| owner.label())
    }

    /// Tells the owner that the connection is a slow consumer.
    pub fn note_slow_consumer(&self) {
        if let Some(owner) = self.owner() {
            owner.slow_consumer();
        }
    }

    /// The [`flag`] bits.
    #[inline]
    pub fn flags(&self) -> u32 {
        self.flags.load(Ordering::Relaxed)
    }

    /// Sets or clears a [`flag`] bit.
    pub fn set_flag(&self, bit: u32, on: bool) {
        if on {
            self.flags.fetch_or(bit, Ordering::Relaxed);
        } else {
            self.flags.fetch_and(!bit, Ordering::Relaxed);
        }
    }

    /// The mark of its user, if that has or had permissions.
    #[inline]
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.mark.load(Ordering::Relaxed))
    }

    pub(crate) fn set_mark(&self, mark: Mark) {
        self.mark.store(mark.0, Ordering::Relaxed);
    }

    /// The round trip time to the peer server in microseconds; 0 until measured.
    pub fn distance(&self) -> u32 {
        self.distance.load(Ordering::Relaxed)
    }

    /// Sets [`Endpoint::distance`].
    pub fn set_distance(&self, distance: u32) {
        self.distance.store(distance, Ordering::Relaxed);
    }

    /// The payload limit of the peer server.
    #[inline]
    pub(super) fn payload_limit(&self) -> PayloadLimit {
        let max = self.max_payload.load(Ordering::Relaxed) as usize;
        PayloadLimit { max, takes_responses: self.flags() & flag::NOTICES != 0 }
    }

    /// Sets the payload limit of the peer server, bytes; `None` if it has none.
    pub fn set_max_payload(&self, max: Option<usize>) {
        let max = max.and_then(|max| u32::try_from(max).ok()).unwrap_or(u32::MAX);
        self.max_payload.store(max, Ordering::Relaxed);
    }

    /// Registers the reader's waker, once; closing the connection wakes it.
    pub fn set_reader(&self, waker: &Waker) {
        self.reader.get_or_init(|| waker.clone());
    }

    /// Marks the connection as closing and wakes its reader, which closes it. Only the first reason
    /// counts; returns whether this was the first.
    pub fn close(&self, reason: CloseReason) -> bool {
        let first = self
            .close_reason
            .compare_exchange(0, reason as u8, Ordering::AcqRel, Ordering::Acquire)
            .is_ok();
        if first {
            self.wake();
        }
        first
    }

    /// Wakes the reader, so that it notices changes.
    pub fn wake(&self) {
        if let Some(reader) = self.reader.get() {
            reader.wake_by_ref();
            crate::base::tasks::note_woken();
        }
    }

    /// The reason for closing, once the connection is closing.
    #[inline]
    pub fn closing(&self) -> Option<CloseReason> {
        match self.close_reason.load(Ordering::Acquire) {
            0 => None,
            value => CloseReason::from_u8(value),
        }
    }

    /// Whether to skip messages for this connection, because it is far behind and publishers must
    /// not wait for it.
    #[inline]
    pub fn skips_messages(&self) -> bool {
        self.out.skips_messages()
    }

    /// Whether the connection closes or must be reviewed, which ends any wait of its reader.
    pub fn wants_reader(&self) -> bool {
        self.closing().is_some() || self.flags() & flag::REVIEW != 0
    }

    /// Whether this is an open route or gateway with so much unwritten that publishers must wait.
    pub fn is_congested(&self) -> bool {
        self.kind.is_shared() && self.out.is_congested() && self.closing().is_none()
    }

    /// Whether this is an open route or gateway with more than `max_pending` unwritten.
    pub(super) fn is_backlogged(&self) -> bool {
        self.kind.is_shared() && self.out.is_backlogged() && self.closing().is_none()
    }

    /// Makes the reader wait for deliveries that continue in a task.
    pub(crate) fn postpone(self: &Arc<Self>) -> Postponed {
        self.postponed.fetch_add(POSTPONED_MAX, Ordering::AcqRel);
        Postponed { endpoint: Arc::downgrade(self), weight: POSTPONED_MAX }
    }

    /// Whether the reader must wait for deliveries that the connection caused; it is woken when one
    /// ends. A connection that accounts share never waits.
    #[inline]
    pub fn is_ahead(&self) -> bool {
        self.postponed.load(Ordering::Acquire) >= POSTPONED_MAX && !self.kind.is_shared()
            || self.awaits_disk() && !self.kind.is_server()
    }

    /// Makes the reader wait for work on the disk; that of another server only briefly.
    pub(crate) fn await_disk(self: &Arc<Self>) -> AwaitsDisk {
        self.awaits_disk.fetch_add(1, Ordering::AcqRel);
        AwaitsDisk(self.clone())
    }

    /// Whether the reader should wait for work on the disk; it is woken when that has ended.
    #[inline]
    pub(crate) fn awaits_disk(&self) -> bool {
        self.awaits_disk.load(Ordering::Acquire) > 0
    }

    /// The subscription of that id.
    pub fn sub(&self, seed: Seed, sid: &[u8]) -> Option<Arc<Subscription>> {
        self.subs.lock().by_sid.find(seed.hash(sid), |s| s.sid() == sid).cloned()
    }

    /// Adds a subscription. `Err` holds the one that already has its id, or `None` when the
    /// connection is closed.
    pub fn add_sub(
        &self,
        seed: Seed,
        sub: &Arc<Subscription>,
    ) -> Result<(), Option<Arc<Subscription>>> {
        let hash = seed.hash(sub.sid());
        let mut subs = self.subs.lock();
        if subs.closed {
            return Err(None);
        }
        match subs.by_sid.place(hash, |s| s.sid() == sub.sid()) {
            Place::Held(held) => Err(Some(held.clone())),
            Place::Free(free) => {
                free.insert(sub.clone());
                Ok(())
            }
        }
    }

    /// Removes and returns the subscription of that id.
    pub fn take_sub(&self, seed: Seed, sid: &[u8]) -> Option<Arc<Subscription>> {
        let mut subs = self.subs.lock();
        let sub = subs.by_sid.remove(seed.hash(sid), |s| s.sid() == sid);
        subs.by_sid.shrink();
        sub
    }

    /// Removes a subscription; returns whether it was there.
    pub fn remove_sub(&self, seed: Seed, sub: &Arc<Subscription>) -> bool {
        let mut subs = self.subs.lock();
        let removed = subs.by_sid.remove(seed.hash(sub.sid()), |s| Arc::ptr_eq(s, sub)).is_some();
        if removed {
            subs.by_sid.shrink();
        }
        removed
    }

    /// Removes and returns all subscriptions; with `closed`, none can be added afterwards.
    pub fn take_subs(&self, closed: bool) -> Vec<Arc<Subscription>> {
        let mut subs = self.subs.lock();
        subs.closed = closed;
        subs.by_sid.take().collect()
    }

    /// All subscriptions.
    pub fn subs(&self) -> Vec<Arc<Subscription>> {
        self.subs.lock().by_sid.iter().cloned().collect()
    }

    /// Number of subscriptions.
    pub fn subs_len(&self) -> usize {
        self.subs.lock().by_sid.len()
    }

    /// Sets the permissions that delivery checks. During the change, no message is delivered that
    /// either the old or the new permissions deny.
    ///
    /// Open requests stay open if the new permissions allow responses, too.
    pub fn set_permissions(&self, checker: Option<Arc<Checker>>, now: Mono) {
        let tracks = checker.as_ref().is_some_and(|checker| checker.responses().is_some());
        if checker.is_some() {
            // Check every delivery until it is known whether any subscription needs it.
            self.set_flag(flag::DENY_FILTER, true);
        }
        {
            let mut special = self.special.lock();
            let open = special.take().and_then(|before| before.replies);
            *special = checker.clone().map(|permissions| {
                let replies = permissions.responses().map(|limits| match open {
                    Some(open) => open.with_permission(limits),
                    None => ReplyTracker::new(limits, now),
                });
                Box::new(Special { permissions, replies })
            });
        }
        self.set_flag(flag::TRACK_REPLIES, tracks);
        // The flag stays when a user loses its last grant, since its consumers stay too.
        if checker.as_ref().is_some_and(|checker| checker.grants().is_some()) {
            self.set_flag(flag::GRANTS, true);
        }
        let filtered = checker.is_some_and(|checker| {
            let needs = |sub: &Arc<Subscription>| {
                let queue = (!sub.queue().is_empty()).then_some(sub.queue());
                checker.needs_delivery_filter(sub.subject(), queue)
            };
            // The subscriptions of other servers are kept elsewhere.
            self.kind.is_server() || self.subs().iter().any(needs)
        });
        self.set_flag(flag::DENY_FILTER, filtered);
    }

    /// Whether permissions forbid delivering a message on `subject` to a member of `queue`.
    pub fn delivery_denied(&self, subject: &[u8], queue: &[u8]) -> bool {
        let queue = (!queue.is_empty()).then_some(queue);
        let special = self.special.lock();
        special.as_ref().is_some_and(|s| {
            s.permissions.denies_delivery(subject, queue)
                || self.kind.is_here() && s.permissions.denies_delivery_as_copy(subject)
        })
    }

    /// See [`Checker::may_get_delivery`].
    pub(super) fn may_get_delivery(&self, to: &[u8], ack: &[u8], subject: &[u8]) -> bool {
        self.special
            .lock()
            .as_ref()
            .is_none_or(|it| it.permissions.may_get_delivery(to, ack, subject))
    }

    /// Whether this is a leaf connection that may not be in `queue` on the routed `subject`. Its
    /// wildcard subscriptions may exceed its `allow` list.
    pub fn is_barred_from(&self, subject: &[u8], queue: &[u8]) -> bool {
        let allows = |special: &Special| special.permissions.can_subscribe(subject, Some(queue));
        matches!(self.kind, Kind::Leaf | Kind::Hub)
            && !is_internal(subject)
            && !self.special.lock().as_deref().is_none_or(allows)
    }

    /// Whether permissions allow forwarding a message on `subject` to the peer server, plainly or
    /// for one of the queue `members`. Its wildcard subscriptions may match denied subjects.
    pub fn may_forward(&self, subject: &[u8], members: &[Arc<Subscription>]) -> bool {
        let subject = split_return_path(subject).map_or(subject, |(_, subject)| subject);
        let special = self.special.lock();
        let Some(Special { permissions, .. }) = special.as_deref() else { return true };
        permissions.can_subscribe(subject, None)
            || members.iter().any(|member| {
                !member.queue().is_empty()
                    && permissions.can_subscribe(subject, Some(member.queue()))
            })
            || self.kind.is_trusted_with_responses()
                && is_internal(subject)
                && !permissions.denies_delivery(subject, None)
    }

    /// Whether the permissions of the peer server let it send any subject, as an answer on a path needs
    /// if that server does not look behind the path.
    pub(super) fn may_send_anything(&self) -> bool {
        self.special.lock().as_ref().is_none_or(|it| it.permissions.can_publish(b">"))
    }

    /// Remembers that a request with this reply subject, which may have paths, was delivered here.
    pub fn track_reply(&self, reply: &[u8], now: Mono) {
        if let Some(special) = self.special.lock().as_deref_mut()
            && let Some(replies) = &mut special.replies
            && !special.permissions.can_publish(reply)
        {
            replies.delivered(reply, now);
        }
    }

    /// Forgets all open requests, since their reply subjects mean something else in another account.
    pub fn forget_replies(&self, now: Mono) {
        if let Some(special) = self.special.lock().as_deref_mut() {
            let limits = special.permissions.responses();
            special.replies = limits.map(|limits| ReplyTracker::new(limits, now));
        }
    }

    /// Frees the memory of requests that can no longer be answered.
    pub fn forget_stale_replies(&self, now: Mono) {
        if self.flags() & flag::TRACK_REPLIES != 0
            && let Some(replies) =
                self.special.lock().as_deref_mut().and_then(|s| s.replies.as_mut())
        {
            replies.forget_stale(now);
        }
    }

    /// Whether [`Endpoint::reply_allowed`] may hold for `subject`. This counts no answer.
    pub fn awaits_reply(&self, subject: &[u8]) -> bool {
        let special = self.special.lock();
        special.as_ref().and_then(|s| s.replies.as_ref()).is_some_and(|open| open.awaits(subject))
    }

    /// The paths that a message to `subject` must take, if it answers a delivered request. Counts the answer.
    pub fn reply_allowed(&self, subject: &[u8], now: Mono) -> Option<Box<[u8]>> {
        self.special.lock().as_deref_mut()?.replies.as_mut()?.allow(mark::bare(subject), now)
    }

    /// Like [`Endpoint::reply_allowed`], but counts no answer.
    pub(crate) fn open_request(&self, subject: &[u8], now: Mono) -> Option<Box<[u8]>> {
        if self.flags() & flag::TRACK_REPLIES == 0 {
            return None;
        }
        self.special.lock().as_deref()?.replies.as_ref()?.open(subject, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::permissions::CheckerIds;
    use crate::auth::users::{Permissions, SubjectPermission};
    use crate::base::Env;
    use crate::base::tasks::TaskScope;
    use crate::logging::Logger;

    fn denies(subject: &str) -> Option<Arc<Checker>> {
        let deny = SubjectPermission { allow: None, deny: vec![subject.to_owned()] };
        let permissions = Permissions { subscribe: Some(deny), ..Permissions::default() };
        let checker = Checker::compile(&Arc::new(permissions), &CheckerIds::default());
        Some(Arc::new(checker.unwrap()))
    }

    #[tokio::test]
    async fn permissions_hold_for_subscriptions_that_are_there() {
        let env = Env::simulated(7);
        let log = Logger::none(&env);
        let hub = Arc::new(Hub::new(env.clone(), log, TaskScope::new()));
        let listener = env.net().listen("", 1).await.unwrap();
        let stream = env.net().connect("", 1).await.unwrap();
        let _peer = listener.accept().await.unwrap();
        let endpoint = Arc::new(Endpoint::new(1, stream, hub.clone()));
        let now = env.clock().now();
        let filters = |permissions| {
            endpoint.set_permissions(permissions, now);
            endpoint.flags() & flag::DENY_FILTER != 0
        };
        assert!(!filters(denies("foo.bar")), "nothing is subscribed to");
        let sub = Subscription::new(Arc::downgrade(&endpoint), b"foo.*", b"", b"1");
        endpoint.add_sub(hub.seed, &Arc::new(sub)).unwrap();
        assert!(filters(denies("foo.bar")));
        assert!(filters(denies("foo.baz")), "other permissions, the same need");
        assert!(!filters(denies("bar")));
        assert!(filters(denies("foo.bar")));
        assert!(!filters(None));
    }
}
