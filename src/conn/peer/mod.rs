//! What routes, gateways and leaf connections have in common.
//!
//! ```text
//! dial.rs     connecting to another server
//! auth.rs     TLS and passwords
//! certified.rs  the name that a dialed server's certificate must have
//! reader.rs   the read loop; each kind of connection brings its dialect
//! foreign.rs  the other server's subscriptions
//! keep_alive.rs    PING and PONG
//! protocol_trace.rs  the protocol in the log
//! ```
//!
//! The other server's queue groups are weighted by their number of members. A message goes to a
//! group's members in this cluster if there are any, then to leaf nodes, then to the nearest other
//! cluster.
//!
//! Messages from a cluster of leaf nodes carry its name (`Publisher::origin`) and do not go back
//! there. Gateways between two of our servers pass the name on. On routes, the interest of leaf
//! nodes carries it too, or `_` if they have no cluster.

pub(super) mod auth;
pub(super) mod certified;
pub(super) mod dial;
mod foreign;
pub(super) mod keep_alive;
mod protocol_trace;
pub(super) mod reader;

use super::context::Context;
use crate::base::Mono;
use crate::base::limits::REFUSED_NAME_MAX;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::text::quote;
use crate::broker::{CloseReason, Endpoint};
use crate::config::WriteTimeoutPolicy;
use crate::config::listener::ListenerKind;
use crate::model::{ClientInfo, Time};
use foreign::Foreign;
use keep_alive::KeepAlive;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A connection to another server. Routes, gateways and leaf connections dereference to it.
#[derive(Debug)]
pub struct Connection {
    pub(super) ctx: Arc<Context>,
    /// The broker's part of the connection.
    pub endpoint: Arc<Endpoint>,
    pub(super) peer: Option<SocketAddr>,
    pub(super) start: Mono,
    pub(super) start_wall_ns: i64,
    pub(super) subs: Foreign,
    /// `route`, `gateway` or `leafnode`. Log lines call its id `rid`, `gid` or `lid`.
    link: &'static str,
    keep_alive: Mutex<KeepAlive>,
}

/// The times and counters that monitoring shows of a [`Connection`].
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Activity {
    pub peer: Option<SocketAddr>,
    pub start_ns: i64,
    pub last_activity_ns: i64,
    pub rtt: Duration,
    pub uptime: Duration,
    pub idle: Duration,
    pub pending: usize,
    pub in_msgs: u64,
    pub in_bytes: u64,
    pub out_msgs: u64,
    pub out_bytes: u64,
}

/// What `/metrics` shows of a [`Connection`]. Unlike a snapshot, it lists no subscriptions.
#[derive(Clone, Debug)]
pub struct Link {
    /// The connection's id.
    pub id: u64,
    /// The name of the other server; for a gateway, of its cluster.
    pub name: String,
    /// The only account that uses the connection; empty if it is shared.
    pub account: String,
    /// Whether this server has dialled.
    pub is_outbound: bool,
    /// The number of the other side's subscriptions.
    pub subs: usize,
    /// Its times and counters.
    pub activity: Activity,
}

impl Connection {
    pub(super) fn link_to(&self, name: String, account: String, is_outbound: bool) -> Link {
        let (id, subs, activity) = (self.endpoint.id, self.subs.count(), self.activity());
        Link { id, name, account, is_outbound, subs, activity }
    }

    pub(super) fn new(
        ctx: Arc<Context>,
        endpoint: Arc<Endpoint>,
        peer: Option<SocketAddr>,
        link: &'static str,
    ) -> Self {
        let clock = ctx.hub.env.clock();
        let (start, start_wall_ns) = (clock.now(), clock.wall_ns());
        let subs = Foreign::new(ctx.hub.seed);
        let keep_alive = Mutex::new(Rank::Client, KeepAlive::new(start));
        Self { ctx, endpoint, peer, start, start_wall_ns, subs, link, keep_alive }
    }

    pub(super) fn keep_alive(&self) -> Guard<'_, KeepAlive> {
        self.keep_alive.lock()
    }

    /// Applies a listener's `write_deadline` and `write_timeout`, also to outbound connections.
    pub(crate) fn limit_output(&self, kind: ListenerKind) {
        let options = &self.ctx.settings.load().options;
        let listener = options.listener(kind);
        let max_pending = usize::try_from(options.max_pending).unwrap_or(usize::MAX);
        let retries = listener.write_timeout != WriteTimeoutPolicy::Close;
        self.endpoint.out.configure(max_pending, listener.write_deadline, retries);
    }

    /// Runs `serving`, closes the connection, and has `unregister` remove it from all tables, even
    /// after a panic. Then writes the remaining output.
    pub(super) async fn serve(
        &self,
        serving: impl Future<Output = Result<(), CloseReason>>,
        unregister: impl FnOnce(CloseReason),
    ) {
        let mut guard = Registration { connection: self, unregister: Some(unregister) };
        let reason = guard.end(serving.await.err().unwrap_or(CloseReason::ClientClosed));
        Box::pin(self.endpoint.out.finish(!reason.skips_flush())).await;
    }

    pub(super) fn activity(&self) -> Activity {
        let now = self.ctx.hub.env.clock().now();
        let (rtt, last_in) = {
            let keep_alive = self.keep_alive();
            (keep_alive.rtt, keep_alive.last_in)
        };
        let stats = &self.endpoint.stats;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let last = last_in.max(Mono(load(&stats.last_out)));
        let since_start = i64::try_from(last.since(self.start).as_nanos()).unwrap_or(0);
        Activity {
            peer: self.peer,
            start_ns: self.start_wall_ns,
            last_activity_ns: self.start_wall_ns.saturating_add(since_start),
            rtt,
            uptime: now.since(self.start),
            idle: now.since(last),
            pending: self.endpoint.out.pending(),
            in_msgs: load(&stats.in_msgs),
            in_bytes: load(&stats.in_bytes),
            out_msgs: load(&stats.out_msgs),
            out_bytes: load(&stats.out_bytes),
        }
    }

    pub(super) fn send(&self, bytes: &[u8]) {
        self.endpoint.out.send_bytes(&self.endpoint, bytes);
    }

    pub(super) fn send_err(&self, text: &str) {
        self.send(format!("-ERR '{text}'\r\n").as_bytes());
    }

    pub(super) fn send_err_and_log(&self, text: &str) {
        self.send_err(text);
        self.log_error(text);
    }

    /// Tells the peer that its CONNECT is overdue. Any idle connection causes this, so the log gets
    /// only a debug line, at most once a second for all connections.
    pub(super) fn send_auth_timeout(&self) {
        let text = "Authentication Timeout";
        self.send_err(text);
        if self.ctx.first_in_a_while(text) {
            self.log_debug(text);
        }
    }

    /// Refuses a server that did not authenticate, and returns the reason for closing.
    pub(super) fn unauthorized(&self) -> CloseReason {
        self.refuse_login("", "")
    }

    /// As [`Connection::unauthorized`], for a server whose CONNECT had this name and user.
    pub(super) fn refuse_login(&self, name: &str, user: &str) -> CloseReason {
        self.send_err("Authorization Violation");
        match user {
            "" => self.log_error("authentication error"),
            _ => self.log_error(&format!("authentication error - User {}", quote(user.as_bytes()))),
        }
        self.report_refusal(name, user);
        CloseReason::AuthenticationViolation
    }

    /// Tells the system account that the other server did not authenticate.
    pub(super) fn report_refusal(&self, name: &str, user: &str) {
        let Some((observer, owner)) = self.ctx.observer().zip(self.endpoint.owner()) else {
            return;
        };
        let cut = |text: &str| text[..text.floor_char_boundary(REFUSED_NAME_MAX)].to_owned();
        let server = ClientInfo {
            start: Some(Time::from_unix_ns(self.start_wall_ns)),
            host: self.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            account: "N/A".to_owned(),
            user: cut(user),
            name: cut(name),
            ..owner.info()
        };
        observer.refused_server(server, &self.activity());
    }

    /// How log lines name the connection.
    pub(super) fn name(&self) -> String {
        let peer = self.peer.map(|peer| peer.to_string()).unwrap_or_default();
        let over = if self.endpoint.out.websocket().is_some() { "_ws" } else { "" };
        format!("{peer} - {:.1}id{over}:{}", self.link, self.endpoint.id)
    }

    pub(super) fn log_error(&self, text: &str) {
        self.ctx.hub.log.error(format_args!("{} - {text}", self.name()));
    }

    pub(super) fn log_info(&self, text: &str) {
        self.ctx.hub.log.info(format_args!("{} - {text}", self.name()));
    }

    pub(super) fn log_debug(&self, text: &str) {
        let log = &self.ctx.hub.log;
        if log.debug_on() {
            log.debug(format_args!("{} - {text}", self.name()));
        }
    }
}

/// Unregisters a connection when its task ends.
struct Registration<'a, F: FnOnce(CloseReason)> {
    connection: &'a Connection,
    unregister: Option<F>,
}

impl<F: FnOnce(CloseReason)> Registration<'_, F> {
    /// Returns the first reason that was given for closing.
    fn end(&mut self, reason: CloseReason) -> CloseReason {
        self.connection.endpoint.close(reason);
        let reason = self.connection.endpoint.closing().unwrap_or(reason);
        if let Some(unregister) = self.unregister.take() {
            unregister(reason);
        }
        reason
    }
}

impl<F: FnOnce(CloseReason)> Drop for Registration<'_, F> {
    fn drop(&mut self) {
        if self.unregister.is_none() {
            return;
        }
        if std::thread::panicking() {
            self.connection.log_error("Its task panicked, the connection is closed");
        }
        self.end(CloseReason::ReadError);
        self.connection.endpoint.out.stream().shutdown();
    }
}
