//! Decides which messages a client gets, and in what form.
//!
//! Each MQTT subscription is a NATS subscription whose messages become PUBLISH packets on the
//! publisher's thread. With QoS 1 or 2, a second subscription receives the deliveries of a
//! consumer. A message takes one of the two paths: the consumer if both publisher and subscriber
//! use QoS 1 or 2, otherwise the direct one. What a client publishes to the topic of its will takes the will's path.
//!
//! ```text
//! receiver.rs   the endpoint that a client's subscriptions deliver to
//! outbox/       the queue and the window
//! writer.rs     the packets
//! requests.rs   the client's requests that NATS services may answer
//! ```
//!
//! All packets for a client are written under its session's lock, so they leave in order.

pub(super) mod outbox;
pub(super) mod receiver;
pub(super) mod requests;
pub(super) mod writer;

use super::extras::Extras;
use super::names::{
    Delivered, MESSAGES, RELEASES, has_only_qos, is_from, is_of_another_domain, published_qos,
    released, released_message, was_retained, was_sent_with_qos_0,
};
use super::session::Session;
use super::session::subs::Terms;
use super::session::table::Sessions;
use super::shared::Pulls;
use super::{importers, wall_ms};
use crate::base::small_map::SmallMap;
use crate::base::{Mono, long_step};
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::{Arrival, CloseReason};
use crate::wire::mqtt::sparkplug::{self, Event};
use crate::wire::mqtt::{Property, Qos, Version, topic};
use crate::wire::{mark, subject};
use outbox::{Outbox, Sink, Source};
use requests::Requests;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use writer::{Outgoing, Writer};

/// A shared message that was too large for its members this often, in about five minutes, is dropped.
const OFFERS_MAX: u64 = 100;
const OFFER_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The routes of a connection, by subscription id.
pub(super) type Routes = SmallMap<Box<[u8]>, Route>;

/// How messages for a subscription reach the client.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) terms: Terms,
    /// The subject that the client's permissions were checked for.
    pub(super) pattern: Box<[u8]>,
    pub(super) way: Way,
    /// Its QoS is 0, but the consumer from a higher one still brings messages with QoS 1 and 2.
    pub(super) keeps_consumer: bool,
    /// Until then, publishers [wait](super::holds) for its consumer.
    pub(super) holds_until: Mono,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// Directly from the publisher, with QoS 0.
    Direct,
    /// The same, as a member of a queue group.
    Group,
    /// Through the session's consumer of this name.
    Consumer(Arc<str>),
    /// Through the consumer of a shared subscription, which also has the level above a `#`.
    Shared(Arc<str>),
    /// PUBRELs, through the consumer of this name.
    Releases(Arc<str>),
}

/// A session's way to its client, under the session's lock.
pub(super) struct Delivery<'a> {
    pub(super) sessions: &'a Sessions,
    pub(super) session: &'a Session,
    pub(super) outbox: &'a mut Outbox,
    pub(super) routes: &'a mut Routes,
    pub(super) pulls: &'a mut Pulls,
    pub(super) requests: &'a mut Requests,
    pub(super) writer: Writer<'a>,
}

/// The topic of a subject, kept because the next message usually has the same one.
#[derive(Default)]
struct Topics<'a> {
    subject: Option<&'a [u8]>,
    topic: Vec<u8>,
}

impl<'a> Topics<'a> {
    #[inline]
    fn of(&mut self, subject: &'a [u8]) -> Option<&[u8]> {
        if self.subject != Some(subject) {
            self.subject = None;
            topic::write(subject, &mut self.topic)?;
            self.subject = Some(subject);
        }
        Some(&self.topic)
    }
}

/// `None` if the client does not get the message.
type Sent = Option<()>;

impl Delivery<'_> {
    /// Delivers the messages of one batch. Returns how many of them the client gets.
    pub(super) fn take(&mut self, arrivals: &[Arrival<'_>], by: &Publisher<'_>) -> usize {
        let (routes, mut topics, mut taken) = (std::mem::take(self.routes), Topics::default(), 0);
        for arrivals in arrivals.chunk_by(|one, next| Arc::ptr_eq(one.sub, next.sub)) {
            let Some(route) = routes.get(arrivals[0].sub.sid()) else { continue };
            for arrival in arrivals {
                if self.writer.client.endpoint.closing().is_some_and(CloseReason::skips_flush) {
                    break;
                }
                // Each matching subscription reads the message, also one that then skips it.
                let Arrival { subject, headers, payload, .. } = *arrival;
                let parsed = subject.len() + headers.len();
                long_step::count(1 + parsed / 64 + payload.len() / long_step::BYTES_PER_UNIT);
                let sent = match &route.way {
                    Way::Direct | Way::Group => self.direct(route, arrival, by, &mut topics),
                    Way::Consumer(name) | Way::Shared(name) => {
                        self.consumed(route, name, arrival, &mut topics)
                    }
                    Way::Releases(name) => self.release(name, arrival),
                };
                taken += usize::from(sent.is_some());
            }
        }
        *self.routes = routes;
        taken
    }

    #[inline]
    fn direct<'b>(
        &mut self,
        route: &Route,
        arrival: &Arrival<'b>,
        by: &Publisher<'_>,
        topics: &mut Topics<'b>,
    ) -> Sent {
        let endpoint = &self.writer.client.endpoint;
        // Skip deliveries of JetStream consumers, which an MQTT client cannot acknowledge.
        let is_delivery = arrival.reply.starts_with(b"$JS.ACK.");
        let consumed = is_delivery && by.endpoint.service().is_some();
        let account = &self.sessions.api.account;
        let by_consumer = (route.terms.qos > 0 || route.keeps_consumer || route.way == Way::Group)
            && published_qos(arrival.headers).is_some_and(|qos| qos > 0)
            && (by.scope.account.id == account.id
                || importers::is_kept(arrival.headers, account, arrival.subject));
        if by_consumer
            && by.now < route.holds_until
            && let Some(publisher) = by.connection()
        {
            self.sessions.subscribe_barrier.add(publisher.id, endpoint.id);
        }
        let is_own =
            route.terms.no_local && by.connection().is_some_and(|from| from.id == endpoint.id);
        if consumed || by_consumer || is_own || is_hidden(route, arrival.subject) {
            return None;
        }
        if endpoint.skips_messages() || self.is_denied(arrival.subject, arrival.sub.listed_queue())
        {
            return None;
        }
        let topic = topics.of(arrival.subject)?;
        let mut message = self.outgoing(route, topic, arrival, 0, Extras::live);
        // A reserved reply subject is for the acknowledgement of a stream.
        let is_request = !arrival.reply.is_empty()
            && !is_delivery
            && !topic::is_reserved(mark::bare(arrival.reply));
        if is_request && self.writer.peer.version == Version::V5 {
            self.add_response_topic(&mut message.extras, arrival.reply, by);
        }
        self.send_live(message)
    }

    /// Lets the client answer a request of a NATS client.
    fn add_response_topic(&self, extras: &mut Extras, reply: &[u8], by: &Publisher<'_>) {
        let topic =
            topic::from_subject(mark::bare(reply)).and_then(|topic| String::from_utf8(topic).ok());
        if let Some(topic) = topic.filter(|_| extras.response_topic().is_none()) {
            extras.add(Property::ResponseTopic(&topic));
            let endpoint = &self.writer.client.endpoint;
            if endpoint.flags() & flag::TRACK_REPLIES != 0 {
                endpoint.track_reply(reply, by.now);
            }
        }
    }

    /// Sends a message with QoS 0.
    #[inline]
    fn send_live(&mut self, message: Outgoing<'_>) -> Sent {
        if !self.outbox.holds_back() {
            return self.writer.publish(&message, 0, false).then_some(());
        }
        let max = self.sessions.ctx.settings.load().options.max_pending;
        if i64::try_from(self.outbox.bytes()).is_ok_and(|bytes| bytes <= max) {
            self.outbox.queue(Source::Nowhere, message);
            return Some(());
        }
        let client = self.writer.client;
        if client.endpoint.close(CloseReason::SlowConsumerPendingBytes) {
            client.log_error(&self.sessions.api.account, &format!(
                "Slow Consumer Detected: messages behind unacknowledged ones exceed max_pending of {max} bytes"
            ));
        }
        None
    }

    fn consumed<'b>(
        &mut self,
        route: &Route,
        consumer: &Arc<str>,
        arrival: &Arrival<'b>,
        topics: &mut Topics<'b>,
    ) -> Sent {
        let is_shared = matches!(route.way, Way::Shared(_));
        let delivered = Delivered::read(arrival.reply, MESSAGES.0, consumer);
        if is_shared {
            self.pulls.answered(consumer, delivered.is_some(), arrival.headers);
        }
        let delivered = delivered?;
        if !is_shared {
            if self.outbox.is_outdated(consumer, delivered.consumer_seq, delivered.seq) {
                return None;
            }
            self.outbox.follow(consumer, delivered.consumer_seq);
        }
        let subject = arrival.subject.strip_prefix(MESSAGES.1.as_bytes())?;
        let published = published_qos(arrival.headers).filter(|qos| *qos > 0)?;
        // The client's permissions were checked for the pattern, and the consumer may be another's.
        if !topic::covers(&route.pattern, subject) {
            return None;
        }
        let share = if is_shared { self.pulls.share_name(consumer) } else { "" };
        let is_denied = self.is_denied(subject, share.as_bytes());
        if is_denied && is_shared {
            self.offer_to_next(arrival.reply, delivered.times);
            return None;
        }
        let is_own = route.terms.no_local && is_from(arrival.headers, &self.session.hash);
        let topic =
            topics.of(subject).filter(|_| !is_denied && !is_own && !is_hidden(route, subject));
        let Some(topic) = topic else {
            self.writer.ack(arrival.reply);
            return None;
        };
        let qos =
            if was_sent_with_qos_0(arrival.headers) { 0 } else { published.min(route.terms.qos) };
        let message = self.outgoing(route, topic, arrival, qos, Extras::stored);
        if is_shared && delivered.times < OFFERS_MAX && !self.writer.fits(&message) {
            self.offer_to_next(arrival.reply, delivered.times);
            return None;
        }
        let (key, again) = ((consumer.clone(), delivered.seq), delivered.times > 1);
        self.outbox.delivered(key, arrival.reply, again, message, &mut self.writer);
        Some(())
    }

    /// Has another member of a shared subscription get a message. The pauses grow, since this one may be the
    /// only one that waits.
    fn offer_to_next(&mut self, ack: &[u8], times: u64) {
        let pause = Duration::from_millis(times.saturating_mul(times)).min(OFFER_PAUSE_MAX);
        self.writer.api.reject_for(self.writer.posts, ack, pause);
    }

    fn release(&mut self, consumer: &str, arrival: &Arrival<'_>) -> Sent {
        let home = self.sessions.api.home.get();
        if home.is_some_and(|home| is_of_another_domain(arrival.headers, home)) {
            return None;
        }
        let identifier = released(arrival.headers)?;
        let delivered = Delivered::read(arrival.reply, RELEASES.0, consumer)?;
        let message = released_message(arrival.headers).map(|(name, seq)| (name.into(), seq));
        self.outbox.release(
            identifier,
            message,
            (delivered.seq, arrival.reply),
            delivered.times > 1,
            &mut self.writer,
        );
        Some(())
    }

    /// Delivers the answer of a NATS service to the client's request with this number. Only this
    /// client gets it, and only by a subscription to the response topic.
    pub(super) fn answer(&mut self, number: u64, arrival: &Arrival<'_>) -> Sent {
        let request = self.requests.get(number, self.writer.now())?;
        let subject = topic::to_subject(request.topic.as_bytes()).ok()?;
        if self.is_denied(&subject, b"") {
            return None;
        }
        // A service may have copied the request's headers, so those of MQTT mean nothing here.
        let mut extras = Extras::of_plain_headers(arrival.headers);
        if let Some(data) = &request.correlation {
            extras.add(Property::CorrelationData(data));
        }
        let matches = |route: &&Route| {
            route.way == Way::Direct
                && subject::matches(&subject, &route.pattern)
                && !is_hidden(route, &subject)
        };
        let ids: Vec<u32> =
            self.routes.values().filter(matches).map(|route| route.terms.id).collect();
        let topic = request.topic.clone();
        for id in ids {
            if self.writer.client.endpoint.closing().is_some() {
                return None;
            }
            long_step::count(1 + arrival.payload.len() / long_step::BYTES_PER_UNIT);
            let (topic, payload) = (topic.as_bytes().into(), arrival.payload.into());
            self.send_live(Outgoing {
                topic,
                payload,
                extras: extras.clone(),
                id,
                ..Outgoing::default()
            })?;
        }
        Some(())
    }

    #[inline]
    fn is_denied(&self, subject: &[u8], queue: &[u8]) -> bool {
        let endpoint = &self.writer.client.endpoint;
        endpoint.flags() & flag::DENY_FILTER != 0 && endpoint.delivery_denied(subject, queue)
    }

    /// The message for one subscription. `extras` reads its properties from its headers.
    #[inline]
    fn outgoing<'b>(
        &self,
        route: &Route,
        topic: &'b [u8],
        arrival: &Arrival<'b>,
        qos: Qos,
        extras: fn(&[u8]) -> Extras,
    ) -> Outgoing<'b> {
        let Arrival { headers, payload, .. } = *arrival;
        let extras = match self.writer.peer.version {
            _ if has_only_qos(headers) => Extras::default(),
            Version::V3 => Extras::expiry_only(headers),
            Version::V5 => extras(headers),
        };
        let mut payload = Cow::Borrowed(payload);
        let mut retain = route.terms.retain_as_published && was_retained(headers);
        match sparkplug::event(topic) {
            Some(Event::Birth { certificate }) if qos == 0 => retain |= certificate,
            Some(Event::Death { certificate: false }) => {
                long_step::count(payload.len() / 64);
                payload = sparkplug::with_time(&payload, wall_ms(&self.writer.api.hub)).into();
            }
            _ => {}
        }
        Outgoing { topic: topic.into(), payload, extras, qos, retain, id: route.terms.id }
    }
}

/// Whether `subject` is reserved, or a `$` topic that a leading wildcard has matched.
#[inline]
fn is_hidden(route: &Route, subject: &[u8]) -> bool {
    topic::is_hidden(&route.pattern, subject) || topic::is_reserved(subject)
}
