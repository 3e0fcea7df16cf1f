//! Delivers messages to an MQTT client.
//!
//! Each MQTT subscription is a NATS subscription whose messages become PUBLISH packets here, on the
//! publisher's thread. With QoS 1 or 2, a second subscription receives the deliveries of a
//! consumer. A message takes one of the two paths: the consumer if both publisher and subscriber
//! use QoS 1 or 2, otherwise the direct one.

use super::names::{Delivered, MESSAGES, RELEASES, published_qos, released};
use super::session::{Route, Session, State, Way};
use crate::base::limits::INPUT_PER_FLUSH;
use crate::base::net::Stream;
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::{
    Account, Arrival, CloseReason, Endpoint, Hears, Hub, Post, Posts, Service, Subscription,
};
use crate::wire::mqtt::sparkplug::{self, Event};
use crate::wire::mqtt::{Publish, Qos, answer, kind, topic};
use crate::wire::subject;
use std::borrow::Cow;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;

/// The output of an MQTT client.
#[derive(Debug)]
pub(in crate::conn) struct Receiver {
    pub(in crate::conn) endpoint: Arc<Endpoint>,
    hub: Arc<Hub>,
    /// Set when the client has connected.
    session: OnceLock<(Arc<Session>, Arc<Account>)>,
    /// Limit on unacked messages (`max_ack_pending`).
    pub(super) max_inflight: AtomicU16,
    /// Messages of the client that are not stored yet.
    owed: AtomicU32,
}

impl Receiver {
    /// The output of a connection over `stream`.
    pub(in crate::conn) fn new(cid: u64, stream: Stream, hub: &Arc<Hub>) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let service: Weak<dyn Service> = me.clone();
            Self {
                endpoint: Arc::new(Endpoint::serving(cid, stream, hub.clone(), service)),
                hub: hub.clone(),
                session: OnceLock::new(),
                max_inflight: AtomicU16::new(0),
                owed: AtomicU32::new(0),
            }
        })
    }

    /// Attaches the client's session, which belongs to `account`.
    pub(super) fn enter(&self, session: &Arc<Session>, account: &Arc<Account>) {
        // A connection has one CONNECT.
        let _ = self.session.set((session.clone(), account.clone()));
    }

    /// Sends a packet.
    pub(super) fn send(&self, packet: &[u8]) {
        self.endpoint.out.send_bytes(&self.endpoint, packet);
        if self.endpoint.flags() & flag::TRACE != 0 {
            self.trace(&answer::describe(packet));
        }
    }

    fn trace(&self, line: &str) {
        if let Some(owner) = self.endpoint.owner() {
            owner.trace_delivery(line.as_bytes(), b"", 0);
        }
    }

    pub(super) fn log_error(&self, text: &str) {
        self.hub.log.error(format_args!("{} - {text}", self.endpoint.label()));
    }

    /// Logs the error and closes the connection.
    pub(super) fn fail(&self, text: &str) {
        if self.endpoint.close(CloseReason::ProtocolViolation) {
            self.log_error(text);
        }
    }

    /// Counts a message of the client that awaits its stream's ack.
    pub(super) fn owe(&self) {
        self.owed.fetch_add(1, Ordering::SeqCst);
    }

    /// Completes `count` stores, successful or not: sends their acks, and wakes the reader if none
    /// is left.
    pub(super) fn paid(&self, count: u32, answers: &[[u8; 4]]) {
        if self.endpoint.flags() & flag::TRACE != 0 {
            answers.iter().for_each(|answer| self.send(answer));
        } else if !answers.is_empty() {
            self.endpoint.out.send_bytes(&self.endpoint, answers.as_flattened());
        }
        if self.owed.fetch_sub(count, Ordering::SeqCst) == count {
            self.endpoint.wake();
        }
    }

    /// Whether all messages of the client are stored.
    pub(super) fn is_settled(&self) -> bool {
        self.owed.load(Ordering::SeqCst) == 0
    }

    /// Waits until all of the client's messages are stored or it closes. Only its reader may call
    /// this.
    pub(super) async fn settled(&self) {
        std::future::poll_fn(|cx| {
            self.endpoint.set_reader(cx.waker());
            match self.is_settled() || self.endpoint.closing().is_some() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }
}

impl Service for Receiver {
    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        let Some((session, account)) = self.session.get() else { return };
        let mut delivery = Delivery {
            client: &self,
            account,
            by,
            posts,
            flags: self.endpoint.flags(),
            max_inflight: usize::from(self.max_inflight.load(Ordering::Relaxed)),
            out: Vec::new(),
            topic: Vec::new(),
            subject: None,
            traced: Vec::new(),
        };
        let mut state = session.lock();
        if !state.is_held_by(&self) {
            return arrivals.iter().for_each(|_| delivery.posts.reached_nobody());
        }
        let State { routes, inflight, .. } = &mut *state;
        'all: for arrivals in arrivals.chunk_by(|one, next| Arc::ptr_eq(one.sub, next.sub)) {
            let Some(route) = routes.get_mut(arrivals[0].sub.sid()) else { continue };
            for arrival in arrivals {
                let before = delivery.out.len();
                let sent = match &route.way {
                    Way::Direct => delivery.direct(route, arrival),
                    Way::Consumer { name, pattern } => {
                        delivery.consumed(route, name, pattern, inflight, arrival)
                    }
                    Way::Releases(name) => delivery.release(name, inflight, arrival),
                };
                if sent.is_none() {
                    delivery.posts.reached_nobody();
                } else if !route.retained.is_empty() {
                    // Retained messages are older, so they go first.
                    delivery.out.splice(before..before, std::mem::take(&mut route.retained));
                }
                // Each matching subscription makes a copy, and `max_pending` counts only what is sent.
                if delivery.out.len() >= 2 * INPUT_PER_FLUSH {
                    self.endpoint.out.send_bytes(&self.endpoint, &delivery.out);
                    delivery.out.clear();
                    if self.endpoint.closing().is_some() {
                        break 'all;
                    }
                }
            }
        }
        drop(state);
        if !delivery.out.is_empty() {
            self.endpoint.out.send_bytes(&self.endpoint, &delivery.out);
        }
        delivery.traced.iter().for_each(|line| self.trace(line));
    }
}

/// The deliveries of one batch.
struct Delivery<'a, 'b> {
    client: &'a Arc<Receiver>,
    /// The client's account. The publisher's differs if the messages are imported.
    account: &'a Arc<Account>,
    by: &'a Publisher<'a>,
    posts: &'a mut Posts,
    flags: u32,
    max_inflight: usize,
    out: Vec<u8>,
    /// The topic for `subject`, cached because the next message usually has the same one.
    topic: Vec<u8>,
    subject: Option<&'b [u8]>,
    traced: Vec<String>,
}

/// `None` if the client does not get the message.
type Sent = Option<()>;

impl<'b> Delivery<'_, 'b> {
    fn direct(&mut self, route: &Route, arrival: &Arrival<'b>) -> Sent {
        // Skip deliveries of JetStream consumers, which an MQTT client cannot acknowledge.
        let consumed =
            arrival.reply.starts_with(b"$JS.ACK.") && self.by.endpoint.service().is_some();
        let by_consumer =
            route.qos > 0 && published_qos(arrival.headers).is_some_and(|qos| qos > 0);
        let skips = self.client.endpoint.skips_messages();
        if consumed || by_consumer || skips || !self.may_see(route, arrival.sub, arrival.subject) {
            return None;
        }
        self.address(arrival.subject, arrival.payload)?;
        self.message(arrival.payload, 0, 0, false);
        Some(())
    }

    fn consumed(
        &mut self,
        route: &Route,
        consumer: &Arc<str>,
        pattern: &[u8],
        inflight: &mut super::inflight::Inflight,
        arrival: &Arrival<'b>,
    ) -> Sent {
        let subject = arrival.subject.strip_prefix(MESSAGES.1.as_bytes())?;
        let qos = published_qos(arrival.headers).unwrap_or(0).min(route.qos);
        let delivered = Delivered::read(arrival.reply, MESSAGES.0, consumer)?;
        // The client's permissions were checked for the pattern, and the consumer may be another's.
        if qos == 0 || !subject::matches(subject, pattern) {
            return None;
        }
        if !self.may_see(route, arrival.sub, subject)
            || self.address(subject, arrival.payload).is_none()
        {
            self.acknowledge(arrival.reply);
            return None;
        }
        let identifier = inflight.message(consumer, delivered, arrival.reply, self.max_inflight)?;
        self.message(arrival.payload, qos, identifier, delivered.times > 1);
        Some(())
    }

    fn release(
        &mut self,
        consumer: &Arc<str>,
        inflight: &mut super::inflight::Inflight,
        arrival: &Arrival<'b>,
    ) -> Sent {
        let identifier = released(arrival.headers)?;
        let delivered = Delivered::read(arrival.reply, RELEASES.0, consumer)?;
        inflight.release(consumer, identifier, Some((delivered, arrival.reply)));
        let packet = answer::about(kind::PUBREL, identifier);
        self.out.extend_from_slice(&packet);
        if self.flags & flag::TRACE != 0 {
            self.traced.push(answer::describe(&packet));
        }
        Some(())
    }

    fn acknowledge(&mut self, subject: &[u8]) {
        let account = self.account;
        let (to, nothing) = (subject, &b""[..]);
        let (reply, headers, payload) = (nothing, nothing, nothing);
        self.posts.post(&Post { account, to, subject, reply, headers, payload });
    }

    /// Whether the client may get `subject`: permissions allow it, and it is neither reserved nor
    /// a `$` topic matched by a leading wildcard.
    fn may_see(&self, route: &Route, sub: &Subscription, subject: &[u8]) -> bool {
        let hidden = subject.first() == Some(&b'$') && (route.hides || topic::is_reserved(subject));
        let denied = self.flags & flag::DENY_FILTER != 0
            && self.client.endpoint.delivery_denied(subject, sub.queue());
        !hidden && !denied
    }

    /// Finds the topic for the next message. `None` if no packet can carry the message.
    fn address(&mut self, subject: &'b [u8], payload: &[u8]) -> Sent {
        if self.subject != Some(subject) {
            self.subject = None;
            topic::write(subject, &mut self.topic)?;
            self.subject = Some(subject);
        }
        Publish::fits(payload).then_some(())
    }

    /// Writes a message to the topic that [`Self::address`] found.
    fn message(&mut self, payload: &[u8], qos: Qos, identifier: u16, dup: bool) {
        let (mut payload, mut retain) = (Cow::Borrowed(payload), false);
        match sparkplug::event(&self.topic) {
            Some(Event::Birth { certificate }) if qos == 0 => retain = certificate,
            Some(Event::Death { certificate: false }) => {
                let now_ms = self.by.hub.env.clock().wall_ns() / 1_000_000;
                let now_ms = u64::try_from(now_ms).unwrap_or(0);
                payload = Cow::Owned(sparkplug::with_time(&payload, now_ms));
            }
            _ => {}
        }
        let topic = &self.topic;
        let message = Publish { topic, identifier, qos, dup, retain, payload: &payload };
        message.write(&mut self.out);
        if self.flags & flag::TRACE != 0 {
            self.traced.push(format!("PUBLISH {message}"));
        }
    }
}
