//! The stream that acknowledges the messages of a subject, and repeats that go to it alone.
//!
//! The server may have to send a message to its stream again after subscribers have got it. The reply
//! subject of such a repeat names the stream, and each server on the way leaves all others out.

use super::matched::Matched;
use super::return_path::ReturnPath;
use crate::model::{Rate, StreamConfig, short_hash};
use crate::wire::subject;
use std::rc::Rc;

/// How the reply subject of a repeat begins.
pub(crate) const REPEAT_PREFIX: &str = "$MQTT.JSA.";
/// What follows its next token if it is that of a dead letter's replay.
pub(crate) const REPLAY_TOKEN: &str = ".replay.";
/// How it begins and ends.
const REPEAT: (&[u8], &[u8]) = (REPEAT_PREFIX.as_bytes(), b".$AGAIN");

/// A stream that acknowledges a subject's messages on their reply subjects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledger {
    /// Its name.
    pub stream: String,
    /// Its JetStream domain; empty without one.
    pub domain: String,
    /// The subject that its leader subscribes to.
    pub pattern: String,
    /// Whether it refuses messages above a rate.
    pub has_rate_limit: bool,
}

impl Acknowledger {
    /// The stream of this configuration, if it acknowledges messages to `to`.
    pub fn of(config: &StreamConfig, domain: &str, to: &[u8]) -> Option<Self> {
        let pattern = config.subjects.iter().find(|own| subject::matches(to, own.as_bytes()))?;
        (!config.no_ack).then(|| Self {
            stream: config.name.clone(),
            domain: domain.to_owned(),
            pattern: pattern.clone(),
            has_rate_limit: config.metadata.iter().any(|(key, _)| key.starts_with(Rate::PREFIX)),
        })
    }

    /// Makes one of the server's reply subjects that of a repeat for this stream.
    pub fn address(&self, reply: &[u8]) -> Vec<u8> {
        [reply, b".", self.token().as_bytes(), REPEAT.1].concat()
    }

    fn token(&self) -> String {
        short_hash(&format!("{} {}", self.domain, self.stream))
    }
}

/// The reply subject of a repeat without what [`Acknowledger::address`] has added, and the token of
/// its stream. `None` for any other.
#[inline]
pub fn split_repeat(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = reply.strip_suffix(REPEAT.1)?;
    let rest = ReturnPath::split(rest).map_or(rest, |(_, rest)| rest);
    let dot = memchr::memrchr(b'.', rest).filter(|_| rest.starts_with(REPEAT.0))?;
    Some((&rest[..dot], &rest[dot + 1..]))
}

/// Whether this is the reply subject of a replay. No client may use one.
pub(crate) fn is_replay(reply: &[u8]) -> bool {
    split_repeat(reply).is_some_and(|(own, _)| {
        let rest = own.get(REPEAT.0.len()..).unwrap_or_default();
        memchr::memchr(b'.', rest)
            .is_some_and(|dot| rest[dot..].starts_with(REPLAY_TOKEN.as_bytes()))
    })
}

/// The targets of a message to `to` with this reply subject: `all`, unless it is a repeat.
#[inline]
pub(super) fn narrow(all: Rc<Matched>, to: &[u8], reply: &[u8]) -> Rc<Matched> {
    match split_repeat(reply) {
        None => all,
        Some((_, token)) => towards(token, &all, to),
    }
}

#[cold]
fn towards(token: &[u8], all: &Matched, to: &[u8]) -> Rc<Matched> {
    let to = all.delivered_as(to);
    Rc::new(all.only(|sub| {
        sub.kind().is_server()
            || sub.acknowledger(to).is_some_and(|stream| stream.token().as_bytes() == token)
    }))
}

impl super::Subscription {
    /// The stream of this server that has this subscription, if it acknowledges messages to `to`.
    pub fn acknowledger(&self, to: &[u8]) -> Option<Acknowledger> {
        self.endpoint().upgrade()?.service()?.upgrade()?.acknowledger(to)
    }
}
