//! Handles a DISCONNECT, and lets go of the session when a connection ends.

use super::Connection;
use super::connect::capped_expiry;
use super::ended::Ended;
use crate::broker::{CloseReason, Posts};
use crate::conn::context::Phase;
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::names::SESSIONS;
use crate::mqtt::session::takeover::{CLAIM_MAX, TAKEOVER_MAX};
use crate::mqtt::wall_ms;
use crate::mqtt::will::StoredWill;
use crate::wire::mqtt::{Disconnect, Malformed, Reason};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A server that takes longer to answer may be dead, and must not delay each new connection for long.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

impl Connection {
    /// Handles a DISCONNECT.
    pub(super) fn disconnect(&mut self, body: &[u8]) -> Result<(), Ended> {
        self.trace_in("DISCONNECT", String::new);
        let Disconnect { reason, session_expiry_s } = Disconnect::read(body)?;
        if let (Some(seconds), Some(link)) = (session_expiry_s, &self.link) {
            let seconds =
                capped_expiry(seconds, &self.inner.who.ctx().settings.load().options.mqtt);
            let mut state = link.session.lock();
            if state.is_held_by(&self.client) {
                if state.expiry_s == 0 && seconds > 0 {
                    return Err(Malformed::LateExpiry.into());
                }
                state.expiry_s = seconds;
            }
        }
        if reason == Reason::SUCCESS {
            self.will = None;
        }
        self.client.note_disconnect();
        Err(CloseReason::ClientClosed.into())
    }

    /// Lets go of the session, tells the client why, and publishes the will.
    pub(super) async fn leave(&mut self, ended: &Ended) {
        let Some(link) = self.link.clone() else { return self.say_why(ended) };
        let Link { sessions, session } = &link;
        self.send_posts();
        let is_stopping = self.inner.who.ctx().phase() == Phase::ShuttingDown;
        let is_replaced =
            !is_stopping && self.client.endpoint.closing() == Some(CloseReason::DuplicateClientId);
        match is_replaced {
            true => self.client.withhold(),
            false => sessions.api.forget(&self.client),
        }
        let is_allowed = self.will.as_ref().is_some_and(|will| self.may_leave(will));
        let waits = |delay_s: u32| is_stopping || is_allowed && delay_s > 0;
        if session.is_held_by(&self.client) {
            // Tending the session would drop the will from its record before a stream has it.
            sessions.deadlines.clear(&session.hash);
        }
        let keeps_will = self.detach(&link, waits);
        let has_detached = keeps_will.is_some();
        self.say_why(ended);
        if is_stopping {
            // JetStream may have stopped already. The next server to open the session goes on.
            return self.client.note_gone();
        }
        // Before anything is awaited, since no reload reaches the connection any more.
        let is_due =
            !keeps_will.unwrap_or(self.will.as_ref().is_some_and(|will| waits(will.delay_s)));
        let will = self.will.take().filter(|_| is_due && !self.client.is_overtaken());
        if let Some((will, throttle)) = will.as_ref().zip(self.inner.who.client.throttle()) {
            // A will keeps its place before the client's next connection, so that one waits instead.
            throttle.overdraw(will.payload.len(), sessions.api.hub.env.clock().now());
        }
        if let Some(will) = &will
            && let Err(Ended { text: Some(problem), .. }) = self.publish_will(will)
        {
            self.inner.who.client.log_error(&problem);
        }
        let is_kept = will.is_some_and(|will| will.qos > 0 || will.retain);
        if has_detached {
            sessions.left(&session.id);
        }
        sessions.api.hub.env.clock().timeout(TAKEOVER_MAX, self.await_arrival(&link)).await;
        if is_replaced && has_detached && session.holder().is_none() {
            sessions.tend_after(session, CLAIM_MAX);
        }
        {
            let leaving = &mut session.lock().leaving;
            if std::ptr::eq(leaving.as_ptr(), Arc::as_ptr(&self.client)) {
                *leaving = Weak::new();
            }
        }
        self.client.note_gone();
        if is_due {
            self.allowance().admit(pin!(self.end_stored_will(&link, is_kept))).await;
        }
        sessions.api.forget(&self.client);
        if has_detached && !is_replaced {
            self.allowance().admit(pin!(sessions.tend(session))).await;
        }
    }

    /// Waits until what the connection has published is in its streams and on the other servers of the
    /// cluster. The client's next connection may be on one of those, and its messages take other ways.
    async fn await_arrival(&mut self, Link { sessions, .. }: &Link) {
        self.client.settled().await;
        // The client has got no ack for what fails.
        let client = self.client.clone();
        let _ = self.await_confirmations(|| client.is_overtaken()).await;
        if !sessions.is_standalone && self.client.endpoint.stats.in_msgs.load(Ordering::Relaxed) > 0
        {
            let flushed = sessions.api.account.sublist.flush_routes();
            sessions.api.hub.env.clock().timeout(ROUND_TRIP_MAX, flushed).await;
        }
    }

    /// Ends the deliveries. Returns whether the session keeps the will, because one with its delay
    /// `waits`; `None` if another connection of this server has the session.
    fn detach(
        &self,
        Link { sessions, session }: &Link,
        waits: impl Fn(u32) -> bool,
    ) -> Option<bool> {
        let (api, mut posts) = (&sessions.api, Posts::default());
        let (has_consumers, keeps_will) = {
            let state = &mut *session.lock();
            if !state.is_held_by(&self.client) && state.holder.strong_count() > 0 {
                return None;
            }
            // Under the same lock, or the next connection could publish the stored will too.
            let keeps_will = state.will_delay_s().is_some_and(waits);
            state.will.take_if(|_| !keeps_will);
            (state.holder, state.left_ms) = (Weak::new(), Some(wall_ms(&api.hub)));
            state.leaving = Arc::downgrade(&self.client);
            let live = std::mem::take(&mut state.live);
            for ack in state.outbox.give_back(|consumer| live.pulls.has(consumer), true) {
                api.reject(&mut posts, &ack);
            }
            state.outbox.park(&sessions.absent);
            state.is_unsaved =
                state.expiry_s > 0 && (state.is_v5 || state.outbox.identified().next().is_some());
            let keeps_consumers = state.expiry_s > 0 && !state.consumers.is_empty();
            (keeps_consumers || !live.pulls.is_empty(), keeps_will)
        };
        // Without the subscriptions, shared messages go to other members from now on, and the session's
        // own, such as its will, do not count as delivered.
        let subs = if has_consumers { self.client.endpoint.subs() } else { Vec::new() };
        subs.iter().for_each(|sub| self.inner.who.unsubscribe_from(sub.sid()));
        api.send(posts);
        Some(keeps_will)
    }

    /// Removes the stored copy of the will. If a stream was to keep the published will and was
    /// unavailable, the session publishes it again instead, on whichever server has it by then.
    async fn end_stored_will(&self, Link { sessions, session }: &Link, is_kept: bool) {
        let Some(seq) = self.stored_will else { return };
        if is_kept && !sessions.api.settle_closed(&self.client).await {
            if !sessions.has(session) {
                // The record still names the copy, unless the client is back and has removed it.
                return;
            }
            let mut state = session.lock();
            if state.left_ms.is_some() && state.will.is_none() {
                state.will = Some(Box::new(StoredWill { seq, delay: 0 }));
                return;
            }
        }
        sessions.api.delete_only(SESSIONS.0, seq);
    }
}
