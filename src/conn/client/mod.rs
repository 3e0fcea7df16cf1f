//! A client connection.
//!
//! ```text
//! handshake.rs   from accept to the first byte of protocol: INFO, PROXY header, TLS
//! session.rs     the reader: a turn reads, parses and delivers; owns what only it needs
//! ops.rs         what each operation does
//! granted.rs     messages that only a grant allows
//! inboxes.rs     the inboxes of a user, which nobody else hears
//! connect.rs     CONNECT: options, authentication, account
//! callout.rs     authentication by auth callout
//! token.rs       authentication by the token of an identity provider
//! member.rs      clients with a JWT
//! leaf.rs        leaf nodes, which authenticate as clients do
//! mqtt.rs        what differs for MQTT clients
//! keepalive.rs   PING, PONG, stale connections, the authentication deadline
//! rate.rs        rate limits
//! trace.rs       protocol trace lines
//! snapshot.rs    what monitoring shows
//! ```
//!
//! Timers, monitoring, reload and shutdown use [`Client`]. State that only the reader needs is in
//! its `Session`, without a lock.
//!
//! Bad bytes become an `-ERR` and a close reason: in `session.rs` for what the parser refuses, in
//! `ops.rs` and `connect.rs` for what an operation or a CONNECT refuses.
//!
//! A message that exceeds a rate limit stays in the input while the reader pauses
//! (`conn::throttle`). Without a limit that costs one branch.

mod asking;
mod callout;
mod connect;
mod granted;
pub(crate) mod handshake;
mod hook;
mod inboxes;
mod keepalive;
mod leaf;
mod member;
mod mqtt;
mod ops;
mod rate;
mod session;
mod snapshot;
mod token;
mod trace;

pub use handshake::{serve, serve_console, serve_upgraded};
pub(in crate::conn) use leaf::LeafLogin;
pub use mqtt::Devices;
pub(crate) use session::{Session as Identified, read_error};
pub use snapshot::Snapshot;
pub(super) use trace::traced_payload;

use super::context::Context;
use super::throttle::Throttle;
use super::websocket::Cookies;
use crate::auth::authenticator::Who;
use crate::auth::claims::sources::Source;
use crate::auth::permissions::Checker;
use crate::auth::users::{CALLOUT_SUBJECT, ConnectionType};
use crate::base::Mono;
use crate::base::lazy_box::{LazyBox, Vacant};
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::secret::Secret;
use crate::base::text::quote;
use crate::broker::endpoint::{Owner, flag};
use crate::broker::{Account, CloseReason, Endpoint, Subscription};
use crate::model::ClientInfo;
use crate::operator::Profile;
use crate::wire::connect::Connect;
use crate::wire::info::Info;
use crate::wire::mark;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Monitoring shows this instead of a token.
const REDACTED: &str = "[REDACTED]";

/// The part of a client connection that other parts of the server use.
#[derive(Debug)]
pub struct Client {
    ctx: Arc<Context>,
    /// The broker's part of the connection.
    pub endpoint: Arc<Endpoint>,
    /// The protocol by which the client connected.
    connection: ConnectionType,
    /// The type of connection whose users, certificates and timeouts apply. It differs from
    /// `connection` only for the console.
    listener: ConnectionType,
    start: Mono,
    start_wall_ns: i64,
    /// When the client last published, subscribed or unsubscribed.
    last: AtomicU64,
    ctl: Mutex<Ctl>,
}

/// State that rarely changes.
#[derive(Debug)]
struct Ctl {
    /// `None` if the client is in this process.
    peer: Option<SocketAddr>,
    account: Arc<Account>,
    /// The options of CONNECT without secrets; `None` before CONNECT.
    said: Option<Arc<Connect>>,
    /// Whether a CONNECT was accepted.
    registered: bool,
    /// Whether an auth callout admitted the client.
    by_callout: bool,
    /// Whether the account counts this client as connected.
    counted: bool,
    /// How log lines name its user.
    user_label: Option<Box<str>>,
    /// What log lines add to its address and id, taken from the first CONNECT.
    label_suffix: Box<str>,
    who: Who,
    permissions: Option<Arc<Checker>>,
    /// Details from the user's JWT, once accepted.
    profile: Option<Arc<Profile>>,
    rtt: Duration,
    ping_sent: Option<Mono>,
    pings_out: i32,
    last_ping_in: Mono,
    first_pong_sent: bool,
    tls_first: bool,
    /// What an MQTT client's CONNECT said.
    mqtt: Option<Box<mqtt::Said>>,
    ping_due: Option<Mono>,
    auth_due: Option<Mono>,
    /// Its rate limits. [`flag::THROTTLED`] tells without this lock whether it has any.
    throttle: Option<Arc<Throttle>>,
    rare: LazyBox<Rare>,
}

/// The part of [`Ctl`] that most connections lack.
#[derive(Debug, Default)]
struct Rare {
    proxy_key: Option<String>,
    /// Credentials from the cookies of its HTTP request.
    cookies: Option<Box<Cookies>>,
    /// The client address that an HTTP proxy forwarded. It can be forged, so it is only logged.
    forwarded_for: Option<IpAddr>,
    expiry_due: Option<Mono>,
    /// The token of an identity provider that has admitted the client. Its CONNECT may have others.
    token: Option<Secret>,
    /// The account that counts the client as one that has hung up.
    lingers_in: Option<Arc<Account>>,
}

impl Vacant for Rare {
    const VACANT: &'static Self = &Self {
        proxy_key: None,
        cookies: None,
        forwarded_for: None,
        expiry_due: None,
        token: None,
        lingers_in: None,
    };
}

impl Client {
    /// Creates the state of a connection that came by this protocol. Without a `peer` it comes from
    /// this process.
    pub(crate) fn new(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        connection: ConnectionType,
    ) -> Arc<Self> {
        Self::as_on_listener(ctx, endpoint, peer, connection, connection)
    }

    /// Like [`Client::new`], with the settings for connections of the type `listener`.
    fn as_on_listener(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        connection: ConnectionType,
        listener: ConnectionType,
    ) -> Arc<Self> {
        let clock = ctx.hub.env.clock();
        let (start, start_wall_ns) = (clock.now(), clock.wall_ns());
        let account = ctx.accounts.global().clone();
        let ctl = Ctl {
            peer,
            account,
            said: None,
            registered: false,
            by_callout: false,
            counted: false,
            user_label: None,
            label_suffix: Box::default(),
            who: Who::Anonymous,
            permissions: None,
            profile: None,
            rtt: Duration::ZERO,
            ping_sent: None,
            pings_out: 0,
            last_ping_in: start,
            first_pong_sent: false,
            tls_first: false,
            mqtt: None,
            ping_due: None,
            auth_due: None,
            throttle: None,
            rare: LazyBox::default(),
        };
        let client = Arc::new(Self {
            ctx,
            endpoint,
            connection,
            listener,
            start,
            start_wall_ns,
            last: AtomicU64::new(start.0),
            ctl: Mutex::new(Rank::Client, ctl),
        });
        let owner: Arc<dyn Owner> = client.clone();
        client.endpoint.set_owner(Arc::downgrade(&owner));
        client
    }

    /// The connection id.
    pub fn cid(&self) -> u64 {
        self.endpoint.id
    }

    /// The protocol by which it connected.
    pub fn connection(&self) -> ConnectionType {
        self.connection
    }

    /// The type of connection whose settings apply to it.
    pub fn listener(&self) -> ConnectionType {
        self.listener
    }

    /// Whether it came by the console's WebSocket on the monitoring port.
    pub fn is_console(&self) -> bool {
        self.listener != self.connection
    }

    pub fn account(&self) -> Arc<Account> {
        self.ctl().account.clone()
    }

    /// Moves the client to another account and updates both connection counts. Returns false if the
    /// new account is at its limit.
    fn move_to(&self, account: Arc<Account>) -> bool {
        let before = {
            let mut ctl = self.ctl();
            let moves = ctl.counted && ctl.account.id != account.id;
            if moves && !account.admit_client() {
                return false;
            }
            let before = std::mem::replace(&mut ctl.account, account.clone());
            if !moves {
                return true;
            }
            before.stats.clients.fetch_sub(1, Ordering::Relaxed);
            self.ctx.registry.change_account(self.cid(), Some(before.id), Some(account.id));
            before
        };
        self.ctx.counted(&before);
        self.ctx.counted(&account);
        true
    }

    /// Sets whether the account counts the client. It does while the client is connected, even
    /// before CONNECT.
    fn set_counted(&self, counted: bool) {
        let account = {
            let mut ctl = self.ctl();
            match (std::mem::replace(&mut ctl.counted, counted), counted) {
                (false, true) => ctl.account.stats.clients.fetch_add(1, Ordering::Relaxed),
                (true, false) => ctl.account.stats.clients.fetch_sub(1, Ordering::Relaxed),
                _ => return,
            };
            let id = ctl.account.id;
            self.ctx.registry.change_account(self.cid(), Some(id), counted.then_some(id));
            ctl.account.clone()
        };
        self.ctx.counted(&account);
    }

    /// The identity that it authenticated as.
    pub fn who(&self) -> Who {
        self.ctl().who.clone()
    }

    /// Whether an auth callout or a token has admitted it, so that the configuration lacks its user.
    pub(crate) fn is_vouched_for(&self) -> bool {
        let ctl = self.ctl();
        ctl.by_callout || ctl.rare.token.is_some()
    }

    fn token(&self) -> Option<Secret> {
        self.ctl().rare.token.clone()
    }

    /// The client's address; `None` if it is in this process.
    pub fn ip(&self) -> Option<IpAddr> {
        self.ctl().peer.map(|peer| peer.ip())
    }

    /// How it reached the server, for the restrictions in a user's claims.
    fn source(&self, proxied: bool) -> Source {
        Source { connection: self.connection, ip: self.ip(), proxied }
    }

    fn is_in_process(&self) -> bool {
        self.connection == ConnectionType::InProcess
    }

    /// The client's permissions; `None` allows everything.
    pub fn permissions(&self) -> Option<Arc<Checker>> {
        self.ctl().permissions.clone()
    }

    /// Whether the client accepts INFO at any time.
    pub fn takes_async_info(&self) -> bool {
        let ctl = self.ctl();
        ctl.first_pong_sent && ctl.said.as_ref().is_some_and(|c| c.protocol >= 1)
    }

    fn ctl(&self) -> Guard<'_, Ctl> {
        self.ctl.lock()
    }

    /// Marks the client as closing; its reader then closes the connection.
    pub fn close(&self, reason: CloseReason) {
        self.endpoint.close(reason);
    }

    /// Makes the session revalidate the user against its account's new claims.
    pub fn review(&self) {
        self.endpoint.set_flag(flag::REVIEW, true);
        self.endpoint.wake();
    }

    /// Makes the client apply changed settings now instead of at its next message.
    pub fn wake(&self) {
        self.endpoint.wake();
    }

    /// Sends `+OK`.
    fn send_ok(&self) {
        if self.traced() {
            self.trace_out("OK", b"");
        }
        self.endpoint.out.send_bytes(&self.endpoint, b"+OK\r\n");
    }

    /// Sends an error line.
    pub fn send_err(&self, text: &str) {
        if self.traced() {
            self.trace_out("-ERR", text.as_bytes());
        }
        if !self.speaks_mqtt() {
            self.endpoint.out.send_bytes(&self.endpoint, format!("-ERR '{text}'\r\n").as_bytes());
        }
    }

    /// Adds this client's own fields to the server's INFO.
    fn address(&self, info: &mut Info) {
        info.client_id = self.cid();
        info.client_ip = self.ip().map(|ip| ip.to_string()).unwrap_or_default();
        if let Some(max) = self.account().limits().payload.and_then(|max| i64::try_from(max).ok()) {
            info.max_payload = if info.max_payload < 0 { max } else { max.min(info.max_payload) };
        }
        let ws_connect_urls = std::mem::take(&mut info.ws_connect_urls);
        if let Some(listener) = self.ctx.websocket.get()
            && self.listener == ConnectionType::Websocket
        {
            info.host.clone_from(&listener.host);
            info.port = i64::from(listener.port);
            (info.tls_required, info.tls_available) = (listener.tls, listener.tls);
            info.connect_urls = ws_connect_urls;
        }
        // Connections within the process need no encryption.
        if self.is_in_process() && info.tls_required && !self.ctl().tls_first {
            (info.tls_required, info.tls_available) = (false, true);
        }
    }

    /// Sends the server's INFO after applying `change`.
    pub fn send_info(&self, change: impl FnOnce(&mut Info)) {
        let mut info = Info::clone(&self.ctx.info.load());
        self.address(&mut info);
        change(&mut info);
        self.endpoint.out.send_bytes(&self.endpoint, &info.to_line());
    }

    fn traced(&self) -> bool {
        self.endpoint.flags() & flag::TRACE != 0
    }

    /// Turns protocol trace on or off with the log's setting. Clients of the system account are
    /// traced only if verbose trace is on, too.
    pub fn set_trace(&self) {
        let log = &self.ctx.hub.log;
        let system = self.ctl().account.is_system;
        let on = log.trace_on() && (!system || log.trace_verbose_on());
        // A leaf node is a client only while it logs in, and its own connection traces it.
        self.endpoint.set_flag(flag::TRACE, on && !self.endpoint.kind.is_server());
    }

    /// Applies the limits of new settings.
    pub fn apply_settings(&self) {
        let settings = self.ctx.settings.load();
        let options = &settings.options;
        let max_pending = usize::try_from(options.max_pending).unwrap_or(usize::MAX);
        self.endpoint.out.configure(max_pending, options.write_deadline, settings.retries_writes());
    }

    /// Logs an error about this client.
    pub(crate) fn log_error(&self, text: &str) {
        if self.account().may_log(&self.ctx.hub) {
            self.ctx.hub.log.error(format_args!("{} - {text}", self.label()));
        }
    }

    /// Logs a warning about this client.
    pub(crate) fn log_warn(&self, text: &str) {
        if !self.account().may_log(&self.ctx.hub) {
            return;
        }
        let suffix = self.user_suffix();
        let text = self.with_account(text);
        self.ctx.hub.log.warn(format_args!("{} - {text}{suffix}", self.label()));
    }

    pub(crate) fn log_debug(&self, text: &str) {
        let log = &self.ctx.hub.log;
        if log.debug_on() {
            log.debug(format_args!("{} - {text}", self.label()));
        }
    }

    /// Sends an error line and logs it. The log gets it at most once a second for all connections.
    fn send_err_and_log(&self, text: &str, error: bool) {
        self.send_err(text);
        let line = self.with_account(text);
        if self.ctx.first_in_a_while(&line) {
            let text = format!("{line}{}", self.user_suffix());
            if error { self.log_error(&text) } else { self.log_debug(&text) }
        }
    }

    /// Closes the client because there are too many connections.
    pub fn exceeds_max_connections(&self) {
        self.send_err_and_log("maximum connections exceeded", true);
        self.close(CloseReason::MaxConnectionsExceeded);
    }

    /// Closes the client because its account exceeds its connection limit.
    pub fn exceeds_account_connections(&self) {
        self.send_err_and_log("maximum account active connections exceeded", true);
        self.close(CloseReason::MaxAccountConnectionsExceeded);
    }

    /// `text` with the client's account, as some log lines have it.
    fn with_account(&self, text: &str) -> String {
        let ctl = self.ctl();
        match ctl.registered {
            true => format!("{text} - Account:{}", ctl.account.name),
            false => text.to_owned(),
        }
    }

    fn user_suffix(&self) -> String {
        let ctl = self.ctl();
        ctl.user_label.as_deref().map(|user| format!(" - {user}")).unwrap_or_default()
    }
}

/// How log lines name the user of a CONNECT.
fn user_label(said: &Connect, who: &Who) -> Option<String> {
    match (said.nkey.as_str(), said.public_user(), said.auth_token.is_empty()) {
        // A client without credentials may be `no_auth_user`.
        ("", "", true) => match who {
            Who::User(name) => Some(format!("user:{name}")),
            Who::Jwt(key) => Some(format!("jwt:{key}")),
            _ => None,
        },
        ("", "", false) => Some("token".to_owned()),
        ("", user, _) => Some(format!("user:{user}")),
        (nkey, ..) => Some(format!("nkey:{nkey}")),
    }
}

/// What log lines add to a client's address and id: its program, account and user.
fn label_suffix(said: &Connect, account: &str, user: Option<&str>) -> String {
    let version =
        if said.version.is_empty() { String::new() } else { format!("v{}", said.version) };
    let program = [version.as_str(), &said.lang, &said.name]
        .into_iter()
        .filter(|s| !s.is_empty())
        .collect::<Vec<_>>()
        .join(":");
    let quoted = |name: &str| {
        quote(&name.as_bytes()[..name.floor_char_boundary(crate::base::limits::LOG_NAME_MAX)])
    };
    let mut suffix = String::new();
    if !program.is_empty() {
        suffix.push_str(&format!(" - {}", quoted(&program)));
    }
    if let Some(user) = user {
        suffix.push_str(&format!(" - {}", quoted(&format!("{account}/{user}"))));
    }
    suffix
}

impl Owner for Client {
    fn label(&self) -> String {
        let ctl = self.ctl();
        // `SocketAddr` puts IPv6 addresses in brackets.
        let peer = ctl.peer.map_or_else(|| "pipe".to_owned(), |peer| peer.to_string());
        let (cid, suffix) = (self.cid(), &ctl.label_suffix);
        let kind = match self.connection {
            ConnectionType::Websocket => "wid",
            ConnectionType::Mqtt => "mid",
            ConnectionType::MqttWs => "mid_ws",
            ConnectionType::Leafnode => "lid",
            ConnectionType::LeafnodeWs => "lid_ws",
            _ => "cid",
        };
        let from = match ctl.rare.forwarded_for {
            Some(IpAddr::V4(ip)) => format!("{ip}/"),
            Some(IpAddr::V6(ip)) => format!("[{ip}]/"),
            None => String::new(),
        };
        format!("{from}{peer} - {kind}:{cid}{suffix}")
    }

    fn info(&self) -> ClientInfo {
        self.snapshot().info()
    }

    fn public_info(&self) -> ClientInfo {
        let ctl = self.ctl();
        ClientInfo {
            account: ctl.account.name.clone(),
            rtt: snapshot::go_duration(ctl.rtt),
            ..ClientInfo::default()
        }
    }

    fn slow_consumer(&self) {
        self.account().stats.slow_consumers.fetch_add(1, Ordering::Relaxed);
    }

    fn sub_exhausted(&self, account: &Account, sub: &Arc<Subscription>) {
        if sub.is_closed() {
            // An earlier message of the same batch already ended it.
            return;
        }
        self.log_debug(&format!(
            "Auto-unsubscribe limit of {} reached for sid '{}'",
            sub.max(),
            String::from_utf8_lossy(sub.sid())
        ));
        self.drop_sub(account, sub);
    }

    fn sub_refused(&self, sub: &Arc<Subscription>) {
        if !self.endpoint.remove_sub(self.ctx.hub.seed, sub) {
            // An earlier delivery or the client has ended it.
            return;
        }
        self.trace_dropped(sub);
        let subject = quote(mark::unmarked(sub.subject()).as_deref().unwrap_or(sub.subject()));
        self.send_err(&format!("Permissions Violation for Subscription to {subject}"));
        self.log_error(&format!(
            "Subscription Violation - Subject {subject} - not granted: a consumer delivers there what the user may not read"
        ));
    }

    fn trace_delivery(&self, line: &[u8], payload: &[u8], header_len: usize) {
        self.trace_line("->> ", line);
        // The request of an auth callout holds a client's password.
        if line.split(|b| *b == b' ').nth(1) != Some(CALLOUT_SUBJECT.as_bytes()) {
            self.trace_payload("->>", payload, header_len);
        }
    }
}

impl Client {
    fn trace_dropped(&self, sub: &Subscription) {
        if self.traced() {
            self.trace_op("<->", "DELSUB", sub.sid());
        }
    }

    /// Removes a subscription everywhere. The caller names its account, because the client may be
    /// changing accounts at this moment.
    fn drop_sub(&self, account: &Account, sub: &Arc<Subscription>) {
        if self.endpoint.remove_sub(self.ctx.hub.seed, sub) {
            self.trace_dropped(sub);
            account.sublist.remove(sub);
        }
        sub.close();
    }
}
