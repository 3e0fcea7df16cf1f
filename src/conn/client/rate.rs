//! The rate limits of a client; see [`crate::conn::throttle`].

use super::Client;
use super::session::Session;
use crate::broker::endpoint::flag;
use crate::conn::throttle::{Place, Publishing, Throttle};
use crate::model::Rate;
use std::sync::Arc;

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
        let place = throttle.pause(clock, &self.who.endpoint, || self.is_outdated()).await;
        // The client's PONG or PINGREQ may wait behind its messages.
        let mut ctl = self.who.client.ctl();
        (ctl.pings_out, ctl.last_ping_in) = (0, clock.now());
        place
    }
}
