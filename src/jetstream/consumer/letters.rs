//! Dead letters as messages: their subject and headers, and the answers of their target.

use super::arrivals::confirm;
use super::core::{DeadLetter, LETTER_PREFIX, Reason};
use super::{Consumer, State};
use crate::base::disk::DiskUse;
use crate::base::json;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Endpoint, Post, Posts, ScopedSubscription, Service, service};
use crate::model::Time;
use crate::store::stream::StoredMessage;
use crate::wire::headers;
use serde::Deserialize;
use std::sync::{Arc, Weak};

/// A message's headers with these prefixes get the first one in its letter. The target would obey
/// those of NATS, and the others could pass for the letter's own.
pub(super) const PREFIXES: [&[u8]; 2] = [b"Dlq-", b"Nats-"];

/// No stream takes more headers from a publisher. The rest is for the last ones, and for the prefix of the subject.
const HEADERS_MAX: usize = crate::base::limits::PUBLISHED_HEADERS_MAX - 1024;

/// Receives the answers to a consumer's letters, until it is dropped.
#[derive(Debug)]
pub struct DeadLetterInbox {
    consumer: Weak<Consumer>,
    /// Begins the reply subjects; ends with a dot.
    prefix: String,
    _endpoint: Arc<Endpoint>,
    _sub: ScopedSubscription,
}

/// A stream's answer to a published message.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PublishAnswer {
    stream: String,
    seq: u64,
    error: Option<Refusal>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Refusal {
    description: String,
}

impl DeadLetterInbox {
    fn new(consumer: &Arc<Consumer>) -> Arc<Self> {
        let hub = &consumer.ctx.hub;
        let prefix = format!("$JSC.R.{}.", hub.rng().letters(16));
        Arc::new_cyclic(|me: &Weak<Self>| {
            let endpoint = service::endpoint(hub, me.clone());
            let sub = ScopedSubscription::new(&consumer.account, &endpoint, &format!("{prefix}*"));
            Self { consumer: Arc::downgrade(consumer), prefix, _endpoint: endpoint, _sub: sub }
        })
    }

    /// Posts the letter of `message`. Mappings do not apply, so that its subject is fixed.
    pub(super) fn post(
        &self,
        consumer: &Consumer,
        (message, letter, token): (&StoredMessage, &DeadLetter, &str),
        posts: &mut Posts,
    ) {
        let Some(stream) = consumer.stream.upgrade() else { return };
        let names = (stream.name.as_str(), consumer.name.as_str());
        let to = [format!("{LETTER_PREFIX}{}.{}.", names.0, names.1).as_bytes(), message.subject()]
            .concat();
        posts.post_unmapped(&Post {
            account: &consumer.account,
            to: &to,
            subject: &to,
            reply: format!("{}{token}", self.prefix).as_bytes(),
            headers: &letter_headers(names, message, letter),
            payload: message.payload(),
        });
    }
}

fn letter_headers(
    (stream, consumer): (&str, &str),
    message: &StoredMessage,
    letter: &DeadLetter,
) -> Vec<u8> {
    let (seq, time_ns, mut block) = (message.seq, message.time_ns, Vec::new());
    let mut add = |key: &str, value: &[u8]| headers::append(&mut block, key.as_bytes(), value);
    add("Nats-Msg-Id", format!("{stream}.{consumer}.{seq}.{time_ns}").as_bytes());
    add("Dlq-Stream", stream.as_bytes());
    add("Dlq-Consumer", consumer.as_bytes());
    add("Dlq-Subject", message.subject());
    add("Dlq-Sequence", seq.to_string().as_bytes());
    add("Dlq-Time", Time::from_unix_ns(time_ns).to_string().as_bytes());
    add("Dlq-Deliveries", letter.deliveries.to_string().as_bytes());
    add("Dlq-Reason", if letter.reason == Reason::Term { b"term" } else { b"max_deliver" });
    if !letter.text.is_empty() {
        add("Dlq-Text", letter.text.as_bytes());
    }
    let mut dropped = 0_usize;
    for line in message.headers().split(|byte| *byte == b'\n').skip(1) {
        let Some(colon) = memchr::memchr(b':', line) else { continue };
        let (key, value) = (&line[..colon], line[colon + 1..].trim_ascii());
        let has = |prefix: &&[u8]| {
            key.get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix))
        };
        match PREFIXES.iter().any(has) {
            _ if block.len() + line.len() + message.subject().len() > HEADERS_MAX => dropped += 1,
            true => headers::append(&mut block, &[PREFIXES[0], key].concat(), value),
            false => headers::append(&mut block, key, value),
        }
    }
    if dropped > 0 {
        headers::append(&mut block, b"Dlq-Headers-Dropped", dropped.to_string().as_bytes());
    }
    block
}

impl Service for DeadLetterInbox {
    fn disk_use(&self) -> DiskUse {
        self.consumer.upgrade().map_or(DiskUse::Never, |consumer| consumer.steps.disk_use())
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        let Some(consumer) = self.consumer.upgrade() else { return };
        let Some(stream) = consumer.stream.upgrade() else { return };
        let mut state = consumer.state.lock();
        if state.closed || state.is_follower {
            return;
        }
        let (mark, now) = (posts.mark(), consumer.now());
        for arrival in arrivals {
            let token = arrival.subject.get(self.prefix.len()..).unwrap_or_default();
            // Ordinary subscribers may answer, too.
            let answer = json::from_slice::<PublishAnswer>(arrival.payload).unwrap_or_default();
            if let Some(error) = answer.error {
                state.core.letter_answered(token, Err(&error.description), now);
            } else if answer.seq > 0 && !answer.stream.is_empty() {
                state.core.letter_answered(token, Ok(()), now);
            }
        }
        consumer.answer_terms(&mut state, posts);
        consumer.report_done(&stream, &mut state, posts);
        consumer.replicate(&mut state, mark, true, posts);
        consumer.after_change(&mut state);
        drop(state);
        posts.later(consumer);
    }
}

impl Consumer {
    /// The inbox for its letters, if it has any.
    pub(super) fn letter_inbox(
        self: &Arc<Self>,
        state: &mut State,
    ) -> Option<Arc<DeadLetterInbox>> {
        let has_letters = state.core.has_letters();
        has_letters
            .then(|| state.letter_inbox.get_or_insert_with(|| DeadLetterInbox::new(self)).clone())
    }

    /// Confirms each `+TERM` whose letter has ended, as other acknowledgements are confirmed. Logs that
    /// letters have begun to fail.
    pub(super) fn answer_terms(self: &Arc<Self>, state: &mut State, posts: &mut Posts) {
        if let Some(error) = state.core.take_letter_error() {
            self.warn(format_args!("Dead letters of consumer '{}' wait: {error}", self.label()));
        }
        for reply in state.core.take_answerable() {
            confirm(state, &self.account, reply, posts);
        }
        if !state.core.has_letters() {
            state.letter_inbox = None;
        }
    }
}
