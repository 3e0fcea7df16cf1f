//! Publishes the messages of MQTT clients.
//!
//! NATS subscribers get each message with a header that holds its QoS. QoS 1 and 2 messages are
//! also stored, for the consumers of QoS 1 and 2 subscriptions.

use super::api::{ApiError, Get, Stored, Then, unless};
use super::connection::{Connection, Ended, Link, too_large};
use super::names::{
    MESSAGES, RETAINED, UNRELEASED, published, published_once, read_unreleased, unreleased,
};
use super::retained::Retained;
use crate::base::Mono;
use crate::base::text::quote;
use crate::broker::cache::Scope;
use crate::broker::{Batch, Post, Publication, Workspace};
use crate::wire::mqtt::sparkplug::{self, CERTIFICATES, Event};
use crate::wire::mqtt::topic::{self, Subject};
use crate::wire::mqtt::{Publish, Will, answer, kind};
use smallvec::SmallVec;

/// What makes the server publish a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A PUBLISH with QoS 0 or 1.
    Packet,
    /// The PUBREL of the unreleased message with this sequence.
    Release(u64),
    /// The end of a connection that has a will.
    Will,
}

impl Connection {
    /// Publishes a message to `subject`.
    pub(super) fn publish(
        &mut self,
        batch: &mut Batch,
        messages: &mut Vec<u8>,
        now: Mono,
        message: &Publish<'_>,
        subject: &Subject<'_>,
        cause: Cause,
    ) -> Result<(), Ended> {
        let subject: &[u8] = subject;
        let answer = (cause == Cause::Packet && message.qos == 1)
            .then(|| answer::about(kind::PUBACK, message.identifier));
        let headers = published(message.qos);
        let size = headers.len() + message.payload.len();
        if let Some(max) = self.max_payload().filter(|max| size > *max) {
            return Err(too_large(size, max));
        }
        let (mut header_digits, mut digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (header_size, size) = (header_digits.format(headers.len()), digits.format(size));
        let at = messages.len();
        messages.reserve(subject.len() + headers.len() + message.payload.len() + 32);
        let line = [subject, b" ", header_size.as_bytes(), b" ", size.as_bytes(), b"\r\n"];
        line.iter().for_each(|part| messages.extend_from_slice(part));
        let payload_at = messages.len();
        messages.extend_from_slice(headers);
        messages.extend_from_slice(message.payload);
        let payload_end = messages.len();
        messages.extend_from_slice(b"\r\n");
        let publication = Publication {
            subject,
            reply: b"",
            header_size: header_size.as_bytes(),
            size: size.as_bytes(),
            payload: &messages[payload_at..payload_end],
            at,
            canonical: true,
        };
        let result = match batch.admit(&self.inner.who.publisher(now), &publication) {
            Ok(result) if !topic::is_reserved(result.delivered_as(subject)) => result,
            Ok(result) | Err(result) => {
                self.refuse(result.delivered_as(subject), answer);
                return Ok(());
            }
        };
        let seen = result.delivered_as(subject);
        self.retain(message, seen, now);
        if message.qos > 0
            && let Some(link) = &self.link
        {
            let mut to = SmallVec::<[u8; 128]>::from_slice(MESSAGES.1.as_bytes());
            to.extend_from_slice(seen);
            let then = answer.map_or(Then::Nothing, Then::Answer);
            let stored = Stored { client: self.client.clone(), then };
            let api = &link.sessions.api;
            let headers = match cause {
                Cause::Release(seq) => &published_once(seq)[..],
                Cause::Packet | Cause::Will => headers,
            };
            api.store(&mut self.posts, &to, headers, message.payload, stored);
        }
        batch.deliver(&self.inner.who.publisher(now), &publication, result);
        Ok(())
    }

    /// Drops a message that the client may not publish. MQTT 3.1.1 has no packet to say so, and the
    /// client would repeat a message that gets no `answer`.
    #[cold]
    fn refuse(&self, subject: &[u8], answer: Option<[u8; 4]>) {
        let subject = quote(subject);
        self.inner.who.client.log_error(&format!("Publish Violation - Subject {subject}"));
        if let Some(answer) = answer {
            self.client.send(&answer);
        }
    }

    /// Whether `allows` accepts any subject that the account's mappings may turn `subject` into.
    fn any_destination(scope: &Scope<'_>, subject: &[u8], allows: impl Fn(&[u8]) -> bool) -> bool {
        match scope.account.mappings().and_then(|mappings| mappings.destinations(subject)) {
            Some(destinations) => destinations.iter().any(|to| allows(to)),
            None => allows(subject),
        }
    }

    /// Stores a retained message or a Sparkplug birth certificate. `subject` is the mapped one.
    fn retain(&mut self, message: &Publish<'_>, subject: &[u8], now: Mono) {
        if !message.retain && !subject.starts_with(b"spB") {
            return;
        }
        let (Some(link), Some(mut topic)) = (&self.link, topic::from_subject(subject)) else {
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
        let retained = Retained {
            flags: Publish { retain: true, ..*message }.flags(),
            origin: (&*api.server).into(),
            source: self.inner.user().into(),
            payload: message.payload.into(),
        };
        let headers = retained.headers(&topic);
        let to = [RETAINED.1.as_bytes(), to].concat();
        let then = Then::Retained(String::from_utf8_lossy(&subject).into_owned());
        let stored = Stored { client: self.client.clone(), then };
        api.store(&mut self.posts, &to, &headers, message.payload, stored);
    }

    /// Stores a QoS 2 message until its PUBREL. The stream rejects a duplicate, and the client gets
    /// a PUBREC either way.
    pub(super) fn keep_unreleased(
        &mut self,
        message: &Publish<'_>,
        subject: &Subject<'_>,
        now: Mono,
    ) -> Result<(), Ended> {
        let headers = unreleased(message.flags(), subject);
        let size = headers.len() + message.payload.len();
        if let Some(max) = self.max_payload().filter(|max| size > *max) {
            return Err(too_large(size, max));
        }
        let received = answer::about(kind::PUBREC, message.identifier);
        // The PUBREL decides. A message that it is certain to refuse gets no room in the stream.
        let scope = self.inner.who.publisher(now).scope;
        let allows = |to: &[u8]| {
            !topic::is_reserved(to) && scope.permissions.is_none_or(|user| user.can_publish(to))
        };
        if !Self::any_destination(&scope, subject, allows) {
            self.refuse(subject, Some(received));
            return Ok(());
        }
        let Some(Link { sessions, session }) = &self.link else { return Ok(()) };
        let to = format!("{}{}.{}", UNRELEASED.1, session.id, message.identifier);
        session.lock().unreleased += 1;
        let stored = Stored { client: self.client.clone(), then: Then::Answer(received) };
        let (api, posts) = (&sessions.api, &mut self.posts);
        api.store(posts, to.as_bytes(), &headers, message.payload, stored);
        Ok(())
    }

    /// Handles a PUBREL: publishes the message that was kept for it.
    pub(super) async fn released(&mut self, identifier: u16) -> Result<(), Ended> {
        self.trace_in("PUBREL", &format!("pi={identifier}"));
        let Some(Link { sessions, session }) = self.link.clone() else { return Ok(()) };
        let answer = answer::about(kind::PUBCOMP, identifier);
        let subject = format!("{}{}.{identifier}", UNRELEASED.1, session.id);
        let last = Get { last_by_subj: &subject, ..Get::default() };
        let kept = unless(sessions.api.get(UNRELEASED.0, last).await, ApiError::NO_MESSAGE);
        let Some(kept) = kept.map_err(|e| e.to_string())? else {
            // An earlier PUBREL has published the message.
            self.client.send(&answer);
            return Ok(());
        };
        // Any client with the permission may have written the record.
        let (flags, stored) = read_unreleased(&kept.hdrs).unwrap_or_default();
        let topic = topic::from_subject(stored).unwrap_or_default();
        let Ok(subject) = topic::to_subject(&topic) else {
            sessions.api.delete_only(UNRELEASED.0, kept.seq);
            self.client.send(&answer);
            return Err("invalid message in QoS2 PUBREL stream".to_owned().into());
        };
        let message = Publish {
            topic: &topic,
            identifier,
            qos: 2,
            dup: false,
            retain: flags & 1 != 0,
            payload: &kept.data,
        };
        self.publish_now(&message, &subject, Cause::Release(kept.seq))?;
        // Keep the unreleased message until its copy is stored: after a failure, the client repeats
        // the PUBREL.
        self.settle().await?;
        if self.client.endpoint.closing().is_none() {
            let deleted = sessions.api.delete(UNRELEASED.0, kept.seq).await;
            unless(deleted, ApiError::NO_SEQUENCE).map_err(|e| e.to_string())?;
            session.lock().released();
            self.client.send(&answer);
        }
        Ok(())
    }

    /// Publishes the will.
    pub(super) fn publish_will(&mut self, will: &Will) -> Result<(), Ended> {
        let subject = topic::to_subject(&will.topic)?;
        let message = Publish {
            topic: &will.topic,
            qos: will.qos,
            retain: will.retain,
            payload: &will.payload,
            ..Publish::default()
        };
        self.publish_now(&message, &subject, Cause::Will)
    }

    /// Publishes a message outside of a batch.
    fn publish_now(
        &mut self,
        message: &Publish<'_>,
        subject: &Subject<'_>,
        cause: Cause,
    ) -> Result<(), Ended> {
        let hub = self.inner.who.hub.clone();
        let now = hub.env.clock().now();
        let published = Workspace::with(&hub, |_, batch| {
            let mut messages = Vec::new();
            let published = self.publish(batch, &mut messages, now, message, subject, cause);
            batch.flush(&self.inner.who.publisher(now), &messages);
            published
        });
        self.send_posts();
        published
    }
}
