//! PING and PONG between servers.

use super::Connection;
use crate::base::Mono;
use crate::broker::CloseReason;
use crate::config::cluster::CompressionOptions;
use crate::conn::compression;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The keep-alive state and round trip time of a connection.
#[derive(Debug)]
pub(in crate::conn) struct Pulse {
    pub rtt: Duration,
    ping_sent: Option<Mono>,
    pings_out: i64,
    /// When input last arrived.
    pub last_in: Mono,
}

impl Pulse {
    pub(in crate::conn) fn new(now: Mono) -> Self {
        Self { rtt: Duration::ZERO, ping_sent: None, pings_out: 0, last_in: now }
    }
}

/// A server connection that is kept alive by periodic PINGs.
pub(in crate::conn) trait Pulsing:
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
        let now = self.ctx.hub.env.clock().now();
        {
            let mut pulse = self.pulse();
            pulse.pings_out += 1;
            pulse.ping_sent = Some(now);
        }
        if !self.may_ping() {
            return;
        }
        self.send(b"PING\r\n");
    }

    /// Handles a PONG.
    fn pong(&self) {
        let now = self.ctx.hub.env.clock().now();
        let rtt = {
            let mut pulse = self.pulse();
            pulse.pings_out = 0;
            if let Some(sent) = pulse.ping_sent {
                pulse.rtt = now.since(sent).max(Duration::from_nanos(1));
            }
            pulse.rtt
        };
        if let Some(options) = self.compression() {
            compression::follow_rtt(&self.endpoint, &options, rtt);
        }
    }

    /// Sends a PING, or closes the connection if too many were not answered.
    fn check(&self) {
        if self.pulse().pings_out < self.ping_settings().1 {
            return self.send_ping();
        }
        self.send_err("Stale Connection");
        self.ctx.hub.stats.stale_connections.add(self.endpoint.kind);
        self.endpoint.close(CloseReason::StaleConnection);
    }
}

/// Starts a connection's PING task. With a `deadline`, the task first waits for it and calls
/// `late`, which must close a connection that has not authenticated.
pub(in crate::conn) fn watch<T: Pulsing>(
    server: &Arc<T>,
    deadline: Option<Duration>,
    late: impl Fn(&T) + Send + 'static,
) {
    let ctx = &server.ctx;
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
            clock.sleep(interval).await;
            let Some(server) = weak.upgrade() else { return };
            if server.endpoint.closing().is_some() {
                return;
            }
            server.check();
        }
    });
}
