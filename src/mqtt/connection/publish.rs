//! Publishes the messages of MQTT clients.
//!
//! NATS subscribers get each message with a header that holds its QoS. QoS 1 and 2 messages are
//! also stored, for the consumers of QoS 1 and 2 subscriptions.

use super::Connection;
use super::ended::Ended;
use super::unconfirmed::{Destination, Repeat};
use crate::base::Mono;
use crate::base::limits::MQTT_ALIASES_MAX;
use crate::base::text::quote;
use crate::broker::cache::Scope;
use crate::broker::{Batch, Post, Publication, Workspace};
use crate::mqtt::api::{Question, Stored, Then};
use crate::mqtt::extras::Extras;
use crate::mqtt::importers::Importers;
use crate::mqtt::names::{self, MESSAGES, RETAINED};
use crate::mqtt::retained::Retained;
use crate::mqtt::retained::Storing;
use crate::mqtt::wall_ms;
use crate::wire::mqtt::sparkplug::{self, CERTIFICATES, Event};
use crate::wire::mqtt::topic;
use crate::wire::mqtt::{Ack, Malformed, Publish, Qos, Reason, Version, kind};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::Arc;

/// A message of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    /// The subject of its topic.
    pub(crate) subject: &'a [u8],
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    pub(crate) payload: &'a [u8],
    pub(crate) extras: &'a Extras,
}

impl<'a> Message<'a> {
    /// The bytes of its payload and properties.
    pub(crate) fn size(&self) -> usize {
        self.payload.len() + self.extras.properties().bytes().len()
    }

    /// The headers of the server, which all its copies have.
    #[inline]
    pub(crate) fn headers(&self) -> Cow<'static, [u8]> {
        let mut block = Cow::Borrowed(names::published(self.qos));
        if self.retain {
            names::mark_retained(block.to_mut());
        }
        if !self.extras.is_empty() {
            self.extras.write(block.to_mut());
        }
        block
    }

    /// What the streams of retained messages and of messages with QoS 1 and 2 keep of it, if the
    /// server stores it in the name of `user`.
    pub(in crate::mqtt) fn copies(
        &self,
        topic: &[u8],
        server: &str,
        user: &str,
    ) -> [Option<Question<'a>>; 2] {
        let copy = |prefix: &str, headers| Question {
            subject: [prefix.as_bytes(), self.subject].concat().into(),
            headers,
            payload: self.payload,
        };
        let retained = || copy(RETAINED.1, Retained::of(self, server, user).headers(topic).into());
        [self.retain.then(retained), (self.qos > 0).then(|| copy(MESSAGES.1, self.headers()))]
    }

    /// The headers of the live copy. It has plain ones too, if they fit into `max_payload`.
    #[inline]
    pub(crate) fn live_headers<'b>(
        &self,
        headers: &'b [u8],
        max_payload: Option<usize>,
    ) -> Cow<'b, [u8]> {
        let fits =
            |block: &[u8]| max_payload.is_none_or(|max| block.len() + self.payload.len() <= max);
        if self.extras.is_empty() {
            // The mark of a retained message does not make it too large.
            return if fits(headers) { headers } else { names::published(self.qos) }.into();
        }
        let mut block = headers.to_vec();
        self.extras.write_plain(&mut block);
        if fits(&block) { block.into() } else { headers.into() }
    }
}

/// What makes the server publish a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A PUBLISH with QoS 0 or 1, and this packet identifier.
    Packet(u16),
    /// The PUBREL of the unreleased message with this sequence.
    Release(u64),
    /// The end of a connection that has a will.
    Will,
}

/// The messages of one read, until they are delivered.
pub(crate) struct Outlet<'a> {
    pub(crate) batch: &'a mut Batch,
    /// Their subjects, headers and payloads.
    pub(crate) messages: Vec<u8>,
    pub(crate) now: Mono,
    /// The subject of the last message with QoS 1 or 2, and the user's stream for it.
    last: (SmallVec<[u8; 64]>, Option<Destination>),
    /// False if subscribers may have got the message already, so that only streams get it.
    is_live: bool,
}

impl<'a> Outlet<'a> {
    pub(crate) fn new(batch: &'a mut Batch, now: Mono) -> Self {
        Self { batch, messages: Vec::new(), now, last: Default::default(), is_live: true }
    }
}

/// Adds a message to those of a read, in the form of a `PUB`.
#[inline]
fn write<'a>(
    messages: &'a mut Vec<u8>,
    subject: &[u8],
    reply: &[u8],
    (headers, payload): (&[u8], &[u8]),
) -> Publication<'a> {
    let (mut header_digits, mut digits) = (itoa::Buffer::new(), itoa::Buffer::new());
    let header_size = header_digits.format(headers.len()).as_bytes();
    let size = digits.format(headers.len() + payload.len()).as_bytes();
    let at = messages.len();
    messages.reserve(subject.len() + reply.len() + headers.len() + payload.len() + 32);
    let mut add = |part: &[u8], end: &[u8]| {
        let start = messages.len();
        messages.extend_from_slice(part);
        messages.extend_from_slice(end);
        start..start + part.len()
    };
    let subject = add(subject, b" ");
    let reply = if reply.is_empty() { 0..0 } else { add(reply, b" ") };
    let (header_size, size) = (add(header_size, b" "), add(size, b"\r\n"));
    let payload = add(headers, b"").start..add(payload, b"\r\n").end;
    let [subject, reply, header_size, size, payload] =
        [subject, reply, header_size, size, payload].map(|part| &messages[part]);
    Publication { subject, reply, header_size, size, payload, at, canonical: true }
}

impl Connection {
    /// Handles a PUBLISH.
    pub(crate) fn published(
        &mut self,
        outlet: &mut Outlet<'_>,
        packet: &Publish<'_>,
    ) -> Result<(), Ended> {
        if self.inner.who.traced() {
            let client = &self.inner.who.client;
            client.trace_in("PUBLISH", packet.to_string().as_bytes());
            client.trace_payload("<<-", &[packet.payload, b"\r\n"].concat(), 0);
        }
        let aliased = packet.alias().map(|alias| self.aliased(alias, packet.topic)).transpose()?;
        let Publish { identifier, qos, retain, payload, .. } = *packet;
        let subject = match topic::to_subject(aliased.as_deref().unwrap_or(packet.topic)) {
            Err(problem @ (Malformed::TopicCharacter | Malformed::LongTopic(_)))
                if self.version == Version::V5 && qos > 0 =>
            {
                self.refuse(&problem.to_string(), qos, identifier, problem.reason());
                return Ok(());
            }
            subject => subject?,
        };
        self.inner.who.client.active(outlet.now);
        let hub = &self.inner.who.hub;
        let extras = Extras::of_packet(packet.properties.unwrap_or_default(), || wall_ms(hub));
        let message = Message { subject: &subject, qos, retain, payload, extras: &extras };
        match qos {
            2 => self.keep_unreleased(&message, packet, outlet.now),
            _ => self.publish(outlet, &message, Cause::Packet(identifier)),
        }
    }

    /// The topic of an alias. A `topic` that is not empty becomes that.
    fn aliased(&mut self, alias: u16, topic: &[u8]) -> Result<Arc<[u8]>, Malformed> {
        if !(1..=MQTT_ALIASES_MAX).contains(&alias) {
            return Err(Malformed::AliasRange(alias));
        }
        if !topic.is_empty() {
            self.aliases.insert(alias, topic.into());
        }
        self.aliases.get(&alias).cloned().ok_or(Malformed::UnknownAlias(alias))
    }

    /// Publishes a message.
    pub(crate) fn publish(
        &mut self,
        outlet: &mut Outlet<'_>,
        message: &Message<'_>,
        cause: Cause,
    ) -> Result<(), Ended> {
        let Message { subject, qos, payload, .. } = *message;
        let (Outlet { batch, messages, now, last, is_live }, max) = (outlet, self.max_payload());
        let behind_will = self.headers_behind_will(message, max);
        let is_stored = qos > 0 || behind_will.is_some();
        let headers = behind_will.unwrap_or_else(|| message.headers());
        let live = message.live_headers(&headers, max);
        self.check_payload(message.size(), live.len())?;
        let request = if message.extras.is_empty() || cause == Cause::Will {
            None
        } else {
            self.add_request(message, *now)
        };
        let reply = request.as_ref().map_or(&b""[..], |(_, reply)| reply.as_bytes());
        let mut publication = write(messages, subject, reply, (&live, payload));
        let link = self.link.as_ref().filter(|_| message.retain);
        let storing = link.map(|link| link.sessions.retained.backlog.begin());
        let admitted =
            batch.admit(&self.inner.who.publisher(*now), &publication).or_else(|result| {
                if self.inner.who.is_granted(&publication, &result) {
                    Ok(result)
                } else {
                    Err(result)
                }
            });
        let result = match admitted {
            Ok(result)
                if !topic::is_reserved(result.delivered_as(subject))
                    && self.inner.who.check_orders(&publication, &result).is_none() =>
            {
                result
            }
            Ok(result) | Err(result) => {
                let (qos, identifier) = match cause {
                    Cause::Packet(identifier) => {
                        self.inner.who.client.refund(subject, payload.len());
                        (qos, identifier)
                    }
                    _ => (0, 0),
                };
                self.deny(result.delivered_as(subject), qos, identifier);
                return Ok(());
            }
        };
        // What is stored reaches all subscribers.
        if result.is_for_one_user() {
            if let Cause::Packet(identifier) = cause
                && qos == 1
            {
                self.refusal = Some(Ack::new(kind::PUBACK, identifier));
            }
            if *is_live {
                batch.deliver(&self.inner.who.publisher(*now), &publication, result);
            }
            return Ok(());
        }
        let mapped = Message { subject: result.delivered_as(subject), ..*message };
        self.retain(&mapped, storing, cause, *now);
        let live =
            match (qos > 0).then(|| self.store_for_importers(&mapped, &live, cause)).flatten() {
                Some(marked) => {
                    let at = publication.at;
                    messages.truncate(at);
                    publication = write(messages, subject, reply, (&marked, payload));
                    Cow::Owned(marked)
                }
                None => live,
            };
        if let Some(link) = self.link.as_ref().filter(|_| qos > 0 && cause != Cause::Will) {
            if *last.0 != *mapped.subject {
                let destination = Destination::of(&link.sessions, mapped.subject, &result);
                *last = (mapped.subject.into(), destination);
            }
            // A stream that this server cannot know of may get the message again from another one.
            if last.1.is_some()
                || qos == 2 && !link.sessions.user_streams.knows_all(&link.sessions.api)
            {
                let mut live = live;
                if let Cause::Release(seq) = cause {
                    names::mark_once(live.to_mut(), &self.release_id(link, "", seq));
                }
                let reply = match &last.1 {
                    Some(to) => self.expect_confirmation(&mapped, &live, (cause, request), to),
                    None => request.map(|(_, reply)| reply),
                };
                let (at, reply) = (publication.at, reply.unwrap_or_default());
                messages.truncate(at);
                publication = write(messages, subject, reply.as_bytes(), (&live, payload));
            }
        }
        if is_stored {
            self.store(&mapped, headers, cause);
        }
        if *is_live {
            batch.deliver(&self.inner.who.publisher(*now), &publication, result);
        }
        Ok(())
    }

    /// The headers of a message with QoS 0 to the topic of a will with a higher one. Such wills reach subscribers
    /// through their consumers, so this message does too, or it could pass the will of the last connection.
    #[inline]
    fn headers_behind_will(
        &self,
        message: &Message<'_>,
        max_payload: Option<usize>,
    ) -> Option<Cow<'static, [u8]>> {
        let will = self.will.as_ref().filter(|will| message.qos == 0 && will.qos > 0)?;
        topic::to_subject(&will.topic).ok().filter(|subject| **subject == *message.subject)?;
        let mut block = Message { qos: 1, ..*message }.headers();
        names::mark_sent_with_qos_0(block.to_mut());
        max_payload.is_none_or(|max| block.len() + message.payload.len() <= max).then_some(block)
    }

    /// Stores a message for the accounts that import it. Returns new headers for the `live` one if there are any.
    fn store_for_importers(
        &mut self,
        message: &Message<'_>,
        live: &[u8],
        cause: Cause,
    ) -> Option<Vec<u8>> {
        let link = self.link.as_ref()?;
        let importers = Importers::of(&link.sessions.api.account, message.subject)?;
        let marked = importers.mark(live);
        if self.max_payload().is_some_and(|max| marked.len() + message.payload.len() > max) {
            return None;
        }
        let id = |importer: &str| match cause {
            Cause::Release(seq) => Some(self.release_id(link, &format!("{importer}-"), seq)),
            _ => None,
        };
        let copies = importers.copies(message, id);
        self.posts.append(copies);
        Some(marked)
    }

    /// Notes a message with a response topic. Returns its number, and the subject on which NATS
    /// services answer it.
    fn add_request(&self, message: &Message<'_>, now: Mono) -> Option<(u64, String)> {
        let link = self.link.as_ref()?;
        let mut state = link.session.lock();
        let number = state
            .is_held_by(&self.client)
            .then(|| state.live.requests.add(message.extras, now))??;
        Some((number, format!("{}{}.{number}", link.sessions.replies, link.session.hash)))
    }

    /// Stores a message for the consumers of subscriptions.
    fn store(&mut self, message: &Message<'_>, mut headers: Cow<'_, [u8]>, cause: Cause) {
        let Some(link) = &self.link else { return };
        if self.has_no_local {
            names::mark_origin(headers.to_mut(), &link.session.hash);
        }
        let then = match cause {
            Cause::Packet(_) if message.qos == 0 => Then::Disregard,
            Cause::Packet(identifier) => Then::Answer(Ack::new(kind::PUBACK, identifier)),
            Cause::Release(seq) => {
                names::mark_once(headers.to_mut(), &self.stored_release_id(link, seq));
                Then::Nothing
            }
            Cause::Will => {
                if let Some(seq) = self.stored_will {
                    names::mark_will(headers.to_mut(), &link.session.hash, seq);
                }
                Then::Nothing
            }
        };
        let mut to = SmallVec::<[u8; 128]>::from_slice(MESSAGES.1.as_bytes());
        to.extend_from_slice(message.subject);
        let stored = Stored { client: self.client.clone(), then };
        link.sessions.api.store(&mut self.posts, &to, &headers, message.payload, stored);
    }

    /// Drops a message that the client may not publish.
    #[cold]
    pub(crate) fn deny(&mut self, subject: &[u8], qos: Qos, identifier: u16) {
        let problem = format!("Publish Violation - Subject {}", quote(subject));
        self.refuse(&problem, qos, identifier, Reason::NOT_AUTHORIZED);
    }

    /// Drops a message. MQTT 3.1.1 has no packet to say so, and its client gets a plain ack, or it
    /// would repeat the message.
    #[cold]
    fn refuse(&mut self, problem: &str, qos: Qos, identifier: u16, reason: Reason) {
        self.inner.who.client.log_error(problem);
        if qos > 0 {
            let kind = if qos == 1 { kind::PUBACK } else { kind::PUBREC };
            self.refusal = Some(Ack::new(kind, identifier).because(reason));
        }
    }

    /// Whether `allows` accepts any subject that the account's mappings may turn `subject` into.
    pub(crate) fn any_destination(
        scope: &Scope<'_>,
        subject: &[u8],
        allows: impl Fn(&[u8]) -> bool,
    ) -> bool {
        match scope.account.mappings().and_then(|mappings| mappings.destinations(subject)) {
            Some(destinations) => destinations.iter().any(|to| allows(to)),
            None => allows(subject),
        }
    }

    /// Whether the client may publish to the mapped subject `to`.
    pub(crate) fn may_publish(scope: &Scope<'_>, to: &[u8]) -> bool {
        !topic::is_reserved(to) && scope.permissions.is_none_or(|user| user.lets_client_publish(to))
    }

    /// Stores a retained message or a Sparkplug birth certificate.
    fn retain(&mut self, message: &Message<'_>, storing: Option<Storing>, cause: Cause, now: Mono) {
        if !message.retain && !message.subject.starts_with(b"spB") {
            return;
        }
        let (Some(link), Some(mut topic)) = (&self.link, topic::from_subject(message.subject))
        else {
            return;
        };
        let birth = sparkplug::event(&topic) == Some(Event::Birth { certificate: false });
        if message.retain == birth {
            // Skip ordinary messages, and births with the retain flag, which Sparkplug forbids.
            return;
        }
        if birth {
            topic = [CERTIFICATES, &topic].concat();
        }
        // A mapping or the prefix may have made it too long.
        let Ok(subject) = topic::to_subject(&topic) else { return };
        let (api, to) = (&link.sessions.api, &*subject);
        if birth {
            // The certificate is the server's message, so it needs no entry in an `allow` list.
            let scope = self.inner.who.publisher(now).scope;
            let denies = |to: &[u8]| scope.permissions.is_some_and(|user| user.denies_publish(to));
            if Self::any_destination(&scope, to, denies) || denies(to) {
                return;
            }
            if !message.payload.is_empty() {
                let (account, reply, headers) = (&api.account, &b""[..], &b""[..]);
                let payload = message.payload;
                self.posts.post(&Post { account, to, subject: to, reply, headers, payload });
            }
        }
        // A reload checks the name against the configuration, which lacks the users of callouts and tokens.
        let is_configured = !self.inner.who.client.is_vouched_for();
        let user = if is_configured { self.inner.user() } else { Default::default() };
        let headers = Retained::of(message, &api.server, &user).headers(&topic);
        let to = [RETAINED.1.as_bytes(), to].concat();
        let identifier = if let Cause::Packet(identifier) = cause { identifier } else { 0 };
        if message.qos == 1 {
            self.client.withhold();
        }
        let mut storing = storing.unwrap_or_else(|| link.sessions.retained.backlog.begin());
        storing.subject = String::from_utf8_lossy(&subject).into();
        let then = Then::Retained { storing, qos: message.qos, identifier };
        let stored = Stored { client: self.client.clone(), then };
        api.store(&mut self.posts, &to, &headers, message.payload, stored);
    }

    /// Publishes a message outside of a batch. Unless it `is_live`, only streams get it.
    pub(crate) fn publish_now(
        &mut self,
        message: &Message<'_>,
        cause: Cause,
        is_live: bool,
    ) -> Result<(), Ended> {
        let hub = self.inner.who.hub.clone();
        let now = hub.env.clock().now();
        let published = Workspace::with(&hub, |_, batch| {
            let mut outlet = Outlet { is_live, ..Outlet::new(batch, now) };
            let published = self.publish(&mut outlet, message, cause);
            outlet.batch.flush(&self.inner.who.publisher(now), &outlet.messages);
            published
        });
        if !is_live {
            self.repeat(Repeat::All);
        }
        if !self.is_held() || cause == Cause::Will {
            self.send_posts();
        }
        published
    }
}
