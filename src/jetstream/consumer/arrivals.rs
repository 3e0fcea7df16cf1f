//! Receives pull requests, acknowledgements and flow control replies.

use super::core::{Request as Pull, Token, is_reserved, nak_delay};
use super::outlet::{Out, answer};
use super::turn::source;
use super::{Consumer, State, StreamExt};
use crate::base::limits::{MAX_WAITING_PULLS, TERM_REASON_MAX};
use crate::broker::account::Account;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Post, Posts, Subscription};
use crate::jetstream::common::kept_reply::KeptReply;
use crate::jetstream::common::request::Request;
use crate::jetstream::metadata::API_LEVEL;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::store::stream::StoredMessage;
use crate::wire::{ack, headers, subject};
use std::sync::Arc;

/// The log quotes this many bytes of a bad `-NAK`.
const QUOTED_MAX: usize = 256;

/// The stream's name, the consumer's name, and the rest of a subject.
type Names<'a> = (&'a [u8], &'a [u8], &'a [u8]);

/// Splits what follows `$JS.ACK.` or `$JS.FC.`. Newer subjects have a domain and an account in
/// front of the names, which must be ours; `short` is how many tokens the older ones have.
fn names<'a>(account: &JsAccount, rest: &'a [u8], short: usize) -> Option<Names<'a>> {
    let mut tokens = subject::tokens(match subject::token_count(rest) {
        count if count == short => rest,
        count if count >= short + 2 => rest.strip_prefix(account.ack_tokens.as_bytes())?,
        _ => return None,
    });
    Some((tokens.next()?, tokens.next()?, tokens.rest()?))
}

/// The names in the subject of an ack or a flow control reply.
fn names_in<'a>(account: &JsAccount, subject: &'a [u8]) -> Option<Names<'a>> {
    match subject.strip_prefix(b"$JS.ACK.") {
        Some(rest) => names(account, rest, 7),
        None => names(account, subject.strip_prefix(b"$JS.FC.")?, 3),
    }
}

/// The stream that such a subject names.
pub(in crate::jetstream) fn stream_of<'a>(
    account: &JsAccount,
    subject: &'a [u8],
) -> Option<&'a [u8]> {
    names_in(account, subject).map(|(stream, ..)| stream)
}

/// The line in which messages about a stream or its consumers wait for the disk.
pub(in crate::jetstream) fn line_of(account: &JsAccount, stream: &[u8]) -> u64 {
    account.ctx.hub.seed.hash(stream)
}

pub(super) fn find(account: &JsAccount, stream: &[u8], consumer: &[u8]) -> Option<Arc<Consumer>> {
    let (stream, consumer) =
        (std::str::from_utf8(stream).ok()?, std::str::from_utf8(consumer).ok()?);
    account.stream(stream).ok()?.consumer(consumer).ok()
}

/// Tells a client that there are no responders for its request, unless an import takes the request
/// to another account.
pub fn no_responders(account: &Arc<Account>, subject: &[u8], reply: &[u8], posts: &mut Posts) {
    if !reply.is_empty() && !account.imports_service(subject) {
        let headers = crate::broker::no_responders::headers(subject);
        posts.post_unmapped(&Post { headers: &headers, ..answer(account, reply) });
    }
}

/// Answers an ack or a flow control reply for a consumer that this server does not have. It may be
/// one of a JetStream domain behind a leaf connection, which then answers.
fn unknown_consumer(
    account: &Arc<Account>,
    arrival: &Arrival<'_>,
    by: &Publisher<'_>,
    posts: &mut Posts,
) {
    let Arrival { subject, reply, .. } = *arrival;
    let link = by.connection().filter(|from| from.kind.is_leaf_link());
    let goes_on = |sub: &Arc<Subscription>| {
        sub.kind().is_leaf_link()
            && link.is_none_or(|link| sub.endpoint().as_ptr() != Arc::as_ptr(link))
    };
    if reply.is_empty() || account.sublist.find(subject, goes_on).is_some() {
        return;
    }
    match link.filter(|link| account.sublist.has_interest_of(subject, link)) {
        Some(link) => link.owner().iter().for_each(|to| to.report_no_responders(subject, reply)),
        None => no_responders(account, subject, reply, posts),
    }
}

/// A pull request, to `$JS.API.CONSUMER.MSG.NEXT.<stream>.<consumer>`.
pub fn next(account: &Arc<JsAccount>, names: &[u8], request: &Request, posts: &mut Posts) {
    let mut tokens = subject::tokens(names);
    let (Some(stream), Some(name), None) = (tokens.next(), tokens.next(), tokens.next()) else {
        return no_responders(&account.account, &request.subject, &request.reply, posts);
    };
    let Some(consumer) = find(account, stream, name) else {
        return no_responders(&account.account, &request.subject, &request.reply, posts);
    };
    let is_late =
        consumer.replica().is_some_and(|it| it.is_fenced_off(account, request.sent_after));
    if request.reply.is_empty() || is_late {
        return;
    }
    let level = headers::value(&request.headers, b"Nats-Required-Api-Level");
    let supported = |level: &[u8]| {
        std::str::from_utf8(level)
            .ok()?
            .parse()
            .ok()
            .filter(|level: &i64| *level <= i64::from(API_LEVEL))
    };
    if level.is_some_and(|level| !level.is_empty() && supported(level).is_none()) {
        let headers = b"NATS/1.0 412 Required Api Level\r\n\r\n";
        posts.post_unmapped(&Post { headers, ..answer(&account.account, &request.reply) });
        return;
    }
    let asked = {
        let mut state = consumer.state.lock();
        consumer.pull(&mut state, account, &request.reply, &request.payload, posts)
    };
    if asked {
        posts.later(consumer);
    }
}

impl Consumer {
    /// Queues or refuses a pull request. Returns whether the consumer should run.
    fn pull(
        &self,
        state: &mut State,
        account: &JsAccount,
        reply: &[u8],
        payload: &[u8],
        posts: &mut Posts,
    ) -> bool {
        if reply.is_empty() || state.closed || state.is_follower {
            return false;
        }
        if is_reserved(reply) {
            let consumer = self.label();
            self.warn(format_args!(
                "Refused a pull request on consumer '{consumer}' for messages to {:?}",
                String::from_utf8_lossy(reply)
            ));
            return false;
        }
        let config = state.core.config();
        let pushes = !config.deliver_subject.is_empty();
        let kept = KeptReply::new(account, reply, state.requests.len() + state.core.num_waiting());
        // Requests may come faster than turns take them.
        let request = match kept.filter(|_| state.requests.len() < MAX_WAITING_PULLS) {
            _ if pushes => Err("409 Consumer is push based".to_owned()),
            Some(reply) => Pull::parse(reply, payload, config, self.now()),
            None => Err("409 Exceeded MaxWaiting".to_owned()),
        };
        match request {
            Ok(request) => {
                state.requests.push(request);
                true
            }
            Err(text) => {
                let headers = format!("NATS/1.0 {text}\r\n\r\n");
                posts.post_unmapped(&Post {
                    headers: headers.as_bytes(),
                    ..answer(&self.account, reply)
                });
                false
            }
        }
    }
}

/// Whether `subject` is for acks or flow control replies to one of the account's consumers, on any server.
pub fn is_ack_of(account: &JsAccount, subject: &[u8]) -> bool {
    let Some((stream, name, _)) = names_in(account, subject) else { return false };
    let Some(node) = account.node() else { return find(account, stream, name).is_some() };
    let (stream, name) = (String::from_utf8_lossy(stream), String::from_utf8_lossy(name));
    node.consumer(&account.account.name, &stream, &name).is_some()
}

/// Handles the `$JS.ACK.` messages from one read of a connection.
pub fn acknowledge(
    account: &Arc<JsAccount>,
    arrivals: &[Arrival<'_>],
    by: &Publisher<'_>,
    posts: &mut Posts,
) {
    let mut rest = arrivals;
    while let [first, ..] = rest {
        let to = first.subject.strip_prefix(b"$JS.ACK.").and_then(|rest| names(account, rest, 7));
        let numbers_at = first.subject.len() - to.map_or(0, |(_, _, numbers)| numbers.len());
        let (prefix, tokens) = (&first.subject[..numbers_at], subject::token_count(first.subject));
        let is_alike = |next: &&Arrival<'_>| {
            next.subject.starts_with(prefix) && subject::token_count(next.subject) == tokens
        };
        let arrivals;
        (arrivals, rest) = rest.split_at(rest.iter().take_while(is_alike).count());
        let found = to.and_then(|(stream, name, _)| {
            let stream = account.stream(std::str::from_utf8(stream).ok()?).ok()?;
            let consumer = stream.consumer(std::str::from_utf8(name).ok()?).ok()?;
            // A consumer without acks takes nothing back, but may have another reader by now.
            let is_untaken =
                || arrivals.iter().all(|it| it.payload == ack::UNTAKEN && it.reply.is_empty());
            (consumer.acknowledges() || is_untaken()).then_some((stream, consumer))
        });
        match found {
            Some((stream, consumer)) => {
                consumer.acknowledged(&stream, account, arrivals, (numbers_at, by), posts);
            }
            None => {
                for arrival in arrivals {
                    unknown_consumer(&account.account, arrival, by, posts);
                }
            }
        }
    }
}

/// Whether an ack with these `numbers` is for this consumer's message at `seq`. Clients of the account
/// may leave the message's time out; imports and leaf connections let no such ack pass.
#[inline]
fn is_own(stream: &Stream, state: &mut State, seq: u64, numbers: &[u8]) -> bool {
    let Some(time_ns) = subject::tokens(numbers).nth(3).and_then(ack::time) else { return true };
    state.core.is_own(seq, time_ns).unwrap_or_else(|| {
        let (mut messages, mut message) = (stream.lock(), StoredMessage::default());
        state.core.is_own_by(&mut source(&mut messages, &mut message), seq, time_ns)
    })
}

impl Consumer {
    fn acknowledged(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        account: &JsAccount,
        arrivals: &[Arrival<'_>],
        (numbers_at, by): (usize, &Publisher<'_>),
        posts: &mut Posts,
    ) {
        let mut state = self.state.lock();
        let is_full = state.proposals.as_ref().is_some_and(|proposals| proposals.is_full());
        if state.closed || state.is_follower || is_full {
            return;
        }
        let mark = posts.mark();
        let mut wake = state.core.is_at_max_ack_pending();
        self.checked(&mut state, posts, |state, posts| {
            let now = self.now();
            for arrival in arrivals {
                let numbers = &arrival.subject[numbers_at..];
                let Some(token) = Token::parse(numbers) else { continue };
                match is_own(stream, state, token.seq, numbers) {
                    true => wake |= self.answered(state, account, arrival, token, now, posts),
                    false => unknown_consumer(&account.account, arrival, by, posts),
                }
            }
            if state.core.has_letters() {
                self.answer_terms(state, posts);
            }
            wake |= state.core.has_freed_key();
            self.report_done(stream, state, posts);
            self.replicate(state, mark, true, posts);
            self.after_change(state);
        });
        drop(state);
        if wake {
            posts.later(self.clone());
        }
    }

    /// Handles one acknowledgement. Returns whether the consumer can deliver more now.
    fn answered(
        &self,
        state: &mut State,
        account: &JsAccount,
        arrival: &Arrival<'_>,
        token: Token,
        now: i64,
        posts: &mut Posts,
    ) -> bool {
        let sampled = self.is_sampled(state);
        let mut out = Out::new(self, &account.account, posts);
        let reply = |listed| match arrival.reply {
            [] => None,
            reply => KeptReply::new(account, reply, listed),
        };
        let payload = arrival.payload;
        let (answered, wake) = if matches!(payload, b"" | b"+ACK" | b"+OK") {
            (state.core.ack(token, sampled, now, &mut out), false)
        } else if let Some(request) = payload.strip_prefix(b"+NXT") {
            state.core.ack(token, sampled, now, &mut out);
            (false, self.pull(state, account, arrival.reply, request, posts))
        } else if let Some(argument) = payload.strip_prefix(b"-NAK") {
            let delay = nak_delay(argument).unwrap_or_else(|_| {
                let argument = &argument[..argument.len().min(QUOTED_MAX)];
                let (argument, consumer) = (String::from_utf8_lossy(argument), self.label());
                self.warn(format_args!(
                    "JetStream consumer '{consumer}' bad NAK delay value: {:?}",
                    argument.trim()
                ));
                None
            });
            state.core.nak(token, delay, now, &mut out);
            (token.seq > 0, true)
        } else if payload == ack::UNTAKEN {
            state.core.take_back(token);
            (false, true)
        } else if payload == b"+WPI" {
            state.core.progress(token, now);
            (token.seq > 0, false)
        } else if let Some(reason) = payload.strip_prefix(b"+TERM") {
            let reason = reason.trim_ascii();
            let reason = String::from_utf8_lossy(&reason[..reason.len().min(TERM_REASON_MAX)]);
            match state.core.term_with_letter(token, &reason, reply, now, &mut out) {
                true => (false, true),
                false => (state.core.term(token, &reason, now, &mut out), false),
            }
        } else {
            (token.seq > 0, false)
        };
        if answered && let Some(reply) = reply(state.confirm.len()) {
            confirm(state, &account.account, reply, posts);
        }
        wake
    }

    fn is_sampled(&self, state: &State) -> bool {
        match state.sampled {
            0 => false,
            100.. => true,
            percent => self.ctx.hub.env.rng().below(100) < percent,
        }
    }

    /// Whether the ack policy is `explicit` or `all`.
    fn acknowledges(&self) -> bool {
        self.state.lock().core.acknowledges()
    }
}

/// Answers an acknowledgement; with a state in files, once that is written.
pub(super) fn confirm(
    state: &mut State,
    account: &Arc<Account>,
    reply: KeptReply,
    posts: &mut Posts,
) {
    match state.volatile {
        true => posts.post_unmapped(&answer(account, &reply)),
        false => state.confirm.push(reply),
    }
}

/// Handles a flow control reply on `$JS.FC.`.
pub fn flow_control(
    account: &Arc<JsAccount>,
    arrival: &Arrival<'_>,
    by: &Publisher<'_>,
    posts: &mut Posts,
) {
    let rest = arrival.subject.strip_prefix(b"$JS.FC.").and_then(|rest| names(account, rest, 3));
    let Some(consumer) = rest.and_then(|(stream, name, _)| find(account, stream, name)) else {
        return unknown_consumer(&account.account, arrival, by, posts);
    };
    let number = |key: &[u8]| {
        let value = headers::value(arrival.headers, key)?;
        std::str::from_utf8(value).ok()?.trim().parse::<u64>().ok()
    };
    let token = number(b"Nats-Last-Stream").map(|seq| Token {
        seq,
        consumer_seq: number(b"Nats-Last-Consumer").unwrap_or(0),
        deliveries: 1,
    });
    let Some(stream) = consumer.stream.upgrade() else { return };
    {
        let mut state = consumer.state.lock();
        if state.closed || state.is_follower || !state.core.answered(arrival.subject) {
            return;
        }
        consumer.checked(&mut state, posts, |state, posts| {
            let mark = posts.mark();
            if let Some(token) = token {
                let now = consumer.now();
                let mut out = Out::new(&consumer, &account.account, posts);
                state.core.flow_ack(token, now, &mut out);
            }
            consumer.report_done(&stream, state, posts);
            consumer.replicate(state, mark, false, posts);
            consumer.after_change(state);
        });
    }
    posts.later(consumer);
}
