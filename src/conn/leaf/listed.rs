//! A leaf connection as `/connz` and events list it among the clients.

use super::{Leaf, LeafSnapshot};
use crate::auth::users::ConnectionType;
use crate::broker::CloseReason;
use crate::conn::client::Snapshot;

impl Leaf {
    /// The current state; `None` during the handshake.
    pub fn as_client(&self, with_subs: bool) -> Option<Snapshot> {
        let LeafSnapshot { num_subs, subs, .. } = self.snapshot(with_subs)?;
        let tls = self.endpoint.out.tls().map(|tls| tls.agreed());
        Some(Snapshot { num_subs, subs, tls, ..self.summary() })
    }

    /// The state without subscriptions and TLS details, for events.
    pub(super) fn summary(&self) -> Snapshot {
        let activity = self.activity();
        let now = self.ctx.hub.env.clock().now();
        let throttled = self.keep_alive().throttle.as_ref().map(|throttle| throttle.snapshot(now));
        let ctl = self.ctl();
        Snapshot {
            cid: self.lid(),
            connection: ConnectionType::Leafnode,
            peer: activity.peer,
            start_ns: activity.start_ns,
            last_activity_ns: activity.last_activity_ns,
            rtt: activity.rtt,
            pending: activity.pending,
            in_msgs: activity.in_msgs,
            in_bytes: activity.in_bytes,
            out_msgs: activity.out_msgs,
            out_bytes: activity.out_bytes,
            stalls: self.endpoint.out.stalls(),
            throttled,
            name: ctl.name.clone(),
            account: ctl.account.name.clone(),
            ..ctl.login.clone()
        }
    }

    /// Records the connection as closed, and publishes the disconnect event if it had joined.
    pub(super) fn list_as_closed(&self) {
        let joined = self.as_client(true);
        let observer = self.ctx.observer().filter(|_| joined.is_some());
        let open = joined.unwrap_or_else(|| self.summary());
        let reason = self.endpoint.closing().or(Some(CloseReason::ClientClosed));
        let last = Snapshot { stop_ns: Some(self.ctx.hub.env.clock().wall_ns()), reason, ..open };
        if let Some(observer) = observer {
            observer.ended(&last);
        }
        self.ctx.registry.remove(last.cid, Some(last));
    }
}
