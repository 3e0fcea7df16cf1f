//! The rate limits of a client; see [`crate::conn::throttle`].

use super::Client;
use super::session::Session;
use crate::base::limits::LINGERING_MAX;
use crate::broker::CloseReason;
use crate::broker::endpoint::flag;
use crate::conn::throttle::{Place, Publishing, Throttle};
use crate::model::Rate;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The first and the longest time after which a paused reader looks whether its client has hung up. A
/// socket with unread input wakes nobody for that.
const HANG_UP_CHECKS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

impl Client {
    /// Its rate limits, if it has any.
    #[inline]
    pub(crate) fn throttle(&self) -> Option<Arc<Throttle>> {
        if self.is_throttled() { self.ctl().throttle.clone() } else { None }
    }

    #[inline]
    pub(crate) fn is_throttled(&self) -> bool {
        self.endpoint.flags() & flag::THROTTLED != 0
    }

    /// Whether the server does not read from it now, so that its silence means nothing.
    pub(super) fn is_paused(&self) -> bool {
        self.throttle().is_some_and(|throttle| throttle.is_paused())
    }

    /// See [`Throttle::refund`].
    #[cold]
    pub(crate) fn refund(&self, subject: &[u8], bytes: usize) {
        self.throttle().inspect(|throttle| throttle.refund(subject, bytes));
    }

    /// Gives the place of a client that has hung up to live ones, while its messages pass.
    fn linger(&self) {
        let account = self.account();
        self.ctl().rare.replace(|rare| &mut rare.lingers_in, Some(account.clone()));
        self.ctx.registry.lingering.fetch_add(1, Ordering::Relaxed);
        if account.stats.lingering.fetch_add(1, Ordering::Relaxed) >= LINGERING_MAX {
            self.log_warn(&format!(
                "Dropped the messages of a closed connection: those of {LINGERING_MAX} others wait \
                 for publish_rate. Have clients flush before they close"
            ));
            self.close(CloseReason::ClientClosed);
        }
    }

    /// Undoes [`Client::linger`] when the connection ends.
    pub(super) fn stop_lingering(&self) {
        if let Some(account) = self.ctl().rare.replace(|rare| &mut rare.lingers_in, None) {
            account.stats.lingering.fetch_sub(1, Ordering::Relaxed);
            self.ctx.registry.lingering.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Applies the rate of its user, and the current ones of the server and its account.
    pub(super) fn apply_rates(&self, of_user: Option<Rate>) {
        let of_connection = self.ctx.settings.load().options.publish_rate;
        let now = self.ctx.hub.env.clock().now();
        let mut ctl = self.ctl();
        let publishing =
            Publishing { account: &ctl.account, who: &ctl.who, of_user, of_connection };
        let throttle = self.ctx.rate_limits.throttle(publishing, ctl.throttle.as_deref(), now);
        self.endpoint.set_flag(flag::THROTTLED, throttle.is_some());
        ctl.throttle = throttle;
    }
}

impl Session {
    /// Waits until the client may publish again, or until its reader has something else to do.
    pub(crate) async fn pause<'a>(&self, throttle: &'a Throttle) -> Place<'a> {
        let clock = self.who.hub.env.clock();
        let (client, endpoint) = (&self.who.client, &self.who.endpoint);
        let mut pausing = pin!(throttle.pause(clock, endpoint, || self.is_outdated()));
        let mut wait = HANG_UP_CHECKS.0;
        let place = loop {
            let lingers = client.ctl().rare.lingers_in.is_some();
            if lingers {
                break pausing.await;
            }
            if let Some(place) = clock.timeout(wait, pausing.as_mut()).await {
                break place;
            }
            if endpoint.out.stream().has_hung_up() {
                client.linger();
            }
            wait = (2 * wait).min(HANG_UP_CHECKS.1);
        };
        // The client's PONG or PINGREQ may wait behind its messages.
        let mut ctl = self.who.client.ctl();
        (ctl.pings_out, ctl.last_ping_in) = (0, clock.now());
        place
    }
}
