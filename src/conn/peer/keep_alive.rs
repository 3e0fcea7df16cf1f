//! PING and PONG between servers.

use super::Connection;
use crate::base::Mono;
use crate::broker::CloseReason;
use crate::config::cluster::CompressionOptions;
use crate::conn::compression;
use crate::conn::throttle::Throttle;
use crate::wire::peer::PROGRESS;
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// The keep-alive state and round trip time of a connection.
#[derive(Debug)]
pub(in crate::conn) struct KeepAlive {
    pub rtt: Duration,
    /// PINGs since the peer last showed that it reads.
    pings_out: i64,
    /// The PINGs without a PONG: when each was sent, and who waits for it.
    unanswered: VecDeque<(Mono, Option<oneshot::Sender<()>>)>,
    /// When the last PING was sent that has its PONG. A connection keeps its order, so the peer has sent
    /// all further input after this time.
    pub(super) sent_after: Mono,
    /// When input last arrived.
    pub last_in: Mono,
    /// Whether the reader is still handling that input.
    pub(super) is_handling: bool,
    /// The rate limits of a leaf node that connected to this server.
    pub throttle: Option<Arc<Throttle>>,
}

impl KeepAlive {
    pub(in crate::conn) fn new(now: Mono) -> Self {
        Self {
            rtt: Duration::ZERO,
            pings_out: 0,
            unanswered: VecDeque::new(),
            sent_after: now,
            last_in: now,
            is_handling: false,
            throttle: None,
        }
    }
}

/// Keeps a connection open while its reader works slowly through a backlog, or is paused.
///
/// One account decides what its messages cost here. PINGs and PONGs wait behind them, and the peer's
/// writes reach their deadline. So the reader sends PONGs unasked, and takes its progress for one.
#[derive(Debug, Default)]
pub(super) struct ReadProgress {
    /// Input handled since `since`.
    pub bytes: usize,
    since: Mono,
}

impl ReadProgress {
    pub(super) const INTERVAL: Duration = Duration::from_millis(250);
    /// Time between two looks for a long step; well below the default `write_deadline`.
    const LOOK: Duration = Duration::from_secs(3);
    /// A reader whose step takes this long may never return, and only a new connection would help.
    const STUCK: Duration = Duration::from_secs(600);
    /// More input than this in an interval lets the peer's writes go on by themselves.
    const SLOW_BYTES: usize = 1 << 20;

    /// Called when the reader has used up its turn, and while it is paused.
    #[cold]
    pub(super) fn report(&mut self, connection: &Connection) {
        let now = connection.ctx.hub.env.clock().now();
        if now.since(self.since) < Self::INTERVAL {
            return;
        }
        connection.keep_alive().pings_out = 0;
        if std::mem::replace(self, Self { bytes: 0, since: now }).bytes < Self::SLOW_BYTES {
            connection.send(PROGRESS);
        }
    }

    /// Reports in place of a reader whose one step is long, such as a message with very many subscribers.
    fn report_long_step(connection: &Connection, now: Mono) {
        let mut keep_alive = connection.keep_alive();
        if keep_alive.is_handling
            && (Self::INTERVAL..Self::STUCK).contains(&now.since(keep_alive.last_in))
        {
            keep_alive.pings_out = 0;
            drop(keep_alive);
            connection.send(PROGRESS);
        }
    }
}

impl Connection {
    /// Notes that the peer reads this server's output.
    pub(super) fn note_peer_reads(&self) {
        if !self.endpoint.kind.is_leaf_link() {
            self.endpoint.out.note_peer_reads();
        }
        self.keep_alive().pings_out = 0;
    }
}

/// A server connection that is kept alive by periodic PINGs.
pub(in crate::conn) trait KeptAlive:
    Deref<Target = Connection> + Send + Sync + 'static
{
    /// The interval between PINGs, and how many may stay unanswered.
    fn ping_settings(&self) -> (Duration, i64);

    /// How the connection is compressed, if it can be.
    fn compression(&self) -> Option<CompressionOptions> {
        None
    }

    /// Whether a PING may be sent; false while compression is being negotiated.
    fn may_ping(&self) -> bool {
        true
    }

    fn send_ping(&self) {
        let (now, may_ping) = (self.ctx.hub.env.clock().now(), self.may_ping());
        {
            let mut keep_alive = self.keep_alive();
            keep_alive.pings_out += 1;
            keep_alive.unanswered.extend(may_ping.then_some((now, None)));
        }
        if !may_ping {
            return;
        }
        self.send(b"PING\r\n");
    }

    /// Sends a PING that does not count towards a stale connection. The result completes with its PONG.
    fn request_pong(&self) -> oneshot::Receiver<()> {
        let (now, (waiter, pong)) = (self.ctx.hub.env.clock().now(), oneshot::channel());
        self.keep_alive().unanswered.push_back((now, Some(waiter)));
        self.send(b"PING\r\n");
        pong
    }

    /// Sends such a PING, unless one was sent since `time`.
    fn ping_since(&self, time: Mono) {
        let keep_alive = self.keep_alive();
        let last = keep_alive.unanswered.back().map_or(keep_alive.sent_after, |(sent, _)| *sent);
        drop(keep_alive);
        if last < time && self.may_ping() {
            drop(self.request_pong());
        }
    }

    /// Whether nothing has come since a PING whose PONG is overdue by `patience`. Sends a PING if none
    /// was sent after the last input.
    fn is_silent_for(&self, patience: Duration) -> bool {
        let (now, keep_alive) = (self.ctx.hub.env.clock().now(), self.keep_alive());
        let mut sent = keep_alive.unanswered.iter().map(|(sent, _)| *sent);
        if let Some(sent) = sent.find(|sent| *sent >= keep_alive.last_in) {
            return !keep_alive.is_handling && now.since(sent) >= patience + 2 * keep_alive.rtt;
        }
        drop(keep_alive);
        drop(self.request_pong());
        false
    }

    /// Handles a PONG.
    fn pong(&self) {
        self.note_peer_reads();
        let now = self.ctx.hub.env.clock().now();
        let rtt = {
            let mut keep_alive = self.keep_alive();
            if let Some((sent, waiter)) = keep_alive.unanswered.pop_front() {
                keep_alive.sent_after = keep_alive.sent_after.max(sent);
                keep_alive.rtt = now.since(sent).max(Duration::from_nanos(1));
                // The waiter may have given up.
                waiter.into_iter().for_each(|waiter| _ = waiter.send(()));
            }
            keep_alive.rtt
        };
        if let Some(options) = self.compression() {
            compression::follow_rtt(&self.endpoint, &options, rtt);
        }
    }

    /// Sends a PING, or closes the connection if too many were not answered.
    fn check(&self) {
        if self.keep_alive().pings_out < self.ping_settings().1 {
            return self.send_ping();
        }
        self.close_as_stale();
    }

    fn close_as_stale(&self) {
        self.send_err("Stale Connection");
        self.ctx.hub.stats.stale_connections.add(self.endpoint.kind);
        self.endpoint.close(CloseReason::StaleConnection);
    }
}

/// Starts a connection's PING task. With a `deadline`, the task first waits for it and calls
/// `late`, which must close a connection that has not authenticated.
pub(in crate::conn) fn watch<T: KeptAlive>(
    server: &Arc<T>,
    deadline: Option<Duration>,
    late: impl Fn(&T) + Send + 'static,
) {
    let (ctx, is_shared) = (&server.ctx, server.endpoint.kind.is_shared());
    let (weak, clock) = (Arc::downgrade(server), ctx.hub.env.clock().clone());
    ctx.tasks.spawn_abortable(async move {
        if let Some(deadline) = deadline {
            clock.sleep(deadline).await;
            match Weak::upgrade(&weak) {
                Some(server) => late(&server),
                None => return,
            }
        }
        loop {
            let interval = weak.upgrade().map(|server| server.ping_settings().0);
            let Some(interval) = interval else { return };
            let due = clock.now().after(interval);
            while is_shared && clock.now() < due {
                clock.sleep_until(due.min(clock.now().after(ReadProgress::LOOK))).await;
                let Some(server) = weak.upgrade() else { return };
                ReadProgress::report_long_step(&server, clock.now());
            }
            clock.sleep_until(due).await;
            let Some(server) = weak.upgrade() else { return };
            if server.endpoint.closing().is_some() {
                return;
            }
            server.check();
        }
    });
}
