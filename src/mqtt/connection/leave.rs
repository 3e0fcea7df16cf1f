//! Handles a DISCONNECT, and lets go of the session when a connection ends.

use super::Connection;
use super::connect::capped_expiry;
use super::ended::Ended;
use crate::broker::{CloseReason, Posts};
use crate::conn::context::Phase;
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::names::SESSIONS;
use crate::mqtt::session::takeover::{CLAIM_MAX, TAKEOVER_MAX};
use crate::mqtt::{wall_ms, will};
use crate::wire::mqtt::{Disconnect, Malformed, Reason};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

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
        if is_replaced {
            self.client.withhold();
        } else if !self.is_releasing() {
            sessions.api.forget(&self.client);
        }
        if session.is_held_by(&self.client) {
            // Tending the session would publish the stored will.
            sessions.deadlines.clear(&session.hash);
        }
        // Before anything is awaited, since no reload reaches the connection any more.
        let is_allowed = self.will.as_ref().is_some_and(|will| self.may_leave(will));
        let has_detached = self.detach(&link, is_allowed);
        self.say_why(ended);
        if is_stopping {
            self.stored_will
                .filter(|_| !is_allowed)
                .inspect(|seq| sessions.api.delete_only(SESSIONS.0, *seq));
            // JetStream may have stopped already. The next server to open the session goes on.
            return self.client.note_gone();
        }
        if has_detached {
            sessions.left(&session.id);
            self.allowance().admit(pin!(self.end_in_order(&link, is_replaced))).await;
        }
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
        sessions.api.forget(&self.client);
        if has_detached && !is_replaced {
            self.allowance().admit(pin!(sessions.tend(session))).await;
        }
    }

    /// Publishes the will if that is up to this connection, and waits until all of its messages have arrived.
    async fn end_in_order(&mut self, link: &Link, is_replaced: bool) {
        let Link { sessions, session } = link;
        let (clock, stored_delay_s) = (sessions.api.hub.env.clock(), session.lock().will_delay_s());
        let will = self.will.take().filter(|will| stored_delay_s.unwrap_or(will.delay_s) == 0);
        if let Some((will, throttle)) = will.as_ref().zip(self.inner.who.client.throttle()) {
            // A will keeps its place before the client's next connection, so that one waits instead.
            throttle.overdraw(will.payload.len(), clock.now());
        }
        // That connection publishes a stored will if it is there first, which orders the two.
        let is_own = will.is_some() && stored_delay_s.is_some() && !is_replaced;
        let reserved = is_own.then(|| sessions.try_reserve(&session.id)).flatten();
        let is_marked = reserved.is_some()
            && sessions.has(session)
            && will::mark(sessions, session).await.is_ok();
        let is_due = is_marked || stored_delay_s.is_none() && !self.client.is_overtaken();
        if let Some(will) = will.filter(|_| is_due)
            && let Err(Ended { text: Some(problem), .. }) = self.publish_will(&will)
        {
            self.inner.who.client.log_error(&problem);
        }
        let cancelled = self.stored_will.filter(|_| stored_delay_s.is_none());
        let cancel = async {
            // Another server would find the will in the record. After a failure, the next write drops it.
            let _ = sessions.api.delete(SESSIONS.0, cancelled?).await;
            Some(())
        };
        clock.timeout(TAKEOVER_MAX, async { tokio::join!(cancel, self.await_arrival(link)) }).await;
        // Otherwise the session stores the copies again.
        if is_marked && self.client.has_stored_all() {
            let mut state = session.lock();
            state.is_unsaved = state.expiry_s > 0;
            let will = state.will.take();
            drop(state);
            will.iter().for_each(|will| sessions.api.delete_only(SESSIONS.0, will.seq));
        }
    }

    /// Waits until what the connection has published is in its streams and on the other servers of the cluster.
    async fn await_arrival(&mut self, Link { sessions, .. }: &Link) {
        self.finish_releases().await;
        self.client.settled().await;
        // The client has got no ack for what fails.
        let client = self.client.clone();
        let _ = self.await_confirmations(|| client.is_overtaken()).await;
        if self.client.endpoint.stats.in_msgs.load(Ordering::Relaxed) > 0 {
            sessions.flush_routes().await;
        }
    }

    /// Ends the deliveries, unless another connection of this server has the session. Returns whether it did.
    fn detach(&self, Link { sessions, session }: &Link, keeps_will: bool) -> bool {
        let (api, mut posts) = (&sessions.api, Posts::default());
        let has_consumers = {
            let state = &mut *session.lock();
            if !state.is_held_by(&self.client) && state.holder.strong_count() > 0 {
                return false;
            }
            let had_will = state.will.is_some();
            state.will.take_if(|_| !keeps_will);
            (state.holder, state.left_ms) = (Weak::new(), Some(wall_ms(&api.hub)));
            state.leaving = Arc::downgrade(&self.client);
            let live = std::mem::take(&mut state.live);
            for ack in state.outbox.give_back(|consumer| live.pulls.has(consumer), true) {
                api.reject(&mut posts, &ack);
            }
            state.outbox.park(&sessions.absent);
            let has_identifiers =
                state.lists_identifiers || state.outbox.identified().next().is_some();
            state.is_unsaved = state.expiry_s > 0 && (state.is_v5 || had_will || has_identifiers);
            let keeps_consumers = state.expiry_s > 0 && !state.consumers.is_empty();
            keeps_consumers || !live.pulls.is_empty()
        };
        // Without the subscriptions, shared messages go to other members from now on, and the session's
        // own, such as its will, do not count as delivered.
        let subs = if has_consumers { self.client.endpoint.subs() } else { Vec::new() };
        subs.iter().for_each(|sub| self.inner.who.unsubscribe_from(sub.sid()));
        api.send(posts);
        true
    }
}
