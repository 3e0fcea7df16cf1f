//! A route's keep-alive and authentication deadline.

use super::Route;
use crate::broker::CloseReason;
use crate::config::cluster::CompressionOptions;
use crate::conn::compression;
use crate::conn::peer::keep_alive::{KeptAlive, watch};
use std::sync::Arc;
use std::time::Duration;

/// Longest interval between PINGs: the round trip time should be recent.
const INTERVAL_MAX: Duration = Duration::from_secs(30);

impl Route {
    /// Starts the PING task. With `auth_timeout`, the peer's CONNECT must arrive within it.
    pub(super) fn keep_alive(self: &Arc<Self>, auth_timeout: Option<Duration>) {
        watch(self, auth_timeout, |route: &Self| {
            if route.ctl().said_id.is_empty() {
                route.send_auth_timeout();
                route.end(CloseReason::AuthenticationTimeout, false);
            }
        });
    }

    /// Handles a PONG. The other server accepted this one, so the pool may grow.
    pub(super) fn answered(&self) {
        self.pong();
        if std::mem::take(&mut self.ctl().takes_over) {
            self.take_over_from_pool();
        }
        let next = self.ctl().next.take();
        if let Some(next) = next {
            self.ctx.solicit(next, true);
        }
    }
}

impl KeptAlive for Route {
    fn ping_settings(&self) -> (Duration, i64) {
        let options = &self.ctx.settings.load().options;
        let interval = match options.cluster.ping_interval {
            Duration::ZERO => options.ping_interval,
            interval => interval,
        };
        let max = match options.cluster.max_pings_out {
            0 => options.max_pings_out,
            max => max,
        };
        (interval.min(INTERVAL_MAX), max)
    }

    fn compression(&self) -> Option<CompressionOptions> {
        Some(self.ctx.settings.load().options.cluster.compression.clone())
    }

    fn may_ping(&self) -> bool {
        let options = &self.ctx.settings.load().options.cluster.compression;
        !compression::is_wanted(options) || self.ctl().remote.is_some()
    }
}
