//! `DIRECT.GET.<stream>[.<subject>]`: returns raw messages, on the thread that received the
//! request or its confirmation (`pacer`).
//!
//! A batch is sent in parts, so that it does not hold up its connection or others.

use super::messages::is_too_large;
use super::pacer::waits_for_link;
use crate::base::disk::DiskUse;
use crate::base::json;
use crate::base::limits::READ_COST;
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Account, Post, Posts, Work};
use crate::ds::generic_sublist::SimpleSublist;
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::common::request::Request;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::jetstream::{consumer, metadata};
use crate::model::Time;
use crate::model::api::GetRequest;
use crate::store::stream::{Filter, StoreError, StoredMessage};
use crate::wire::{headers, subject};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The maximum number of subjects that a `multi_last` request may match.
const MULTI_MAX: usize = 1024;
/// The default and maximum size of a batch, in bytes.
const BATCH_BYTES: u64 = 64 << 20;
/// Bytes and messages that are sent in one turn.
pub(super) const TURN_BYTES: usize = 256 << 10;
const TURN_MESSAGES: usize = 256;
/// The status of a read that has failed. A 404 would deny a message that may exist.
const DAMAGED: &str = "500 Replica Damaged";
/// The status of a read that no quorum has confirmed in time, or whose replica lags.
const NOT_CURRENT: &str = "500 Replica Not Current";
/// The headers that describe a message; the last two only in a batch. A message that another stream
/// has republished is stored with that stream's.
const OWN_HEADERS: [&[u8]; 6] = [
    b"Nats-Stream",
    b"Nats-Subject",
    b"Nats-Sequence",
    b"Nats-Time-Stamp",
    b"Nats-Num-Pending",
    b"Nats-Last-Sequence",
];

/// Handles a direct get. `names` is the rest of its subject: `<stream>[.<subject>]`.
pub(super) fn get(account: &Arc<JsAccount>, names: &[u8], request: &Request, posts: &mut Posts) {
    let (name, subject) = match memchr::memchr(b'.', names) {
        Some(dot) => (&names[..dot], Some(&names[dot + 1..])),
        None => (names, None),
    };
    let Some(stream) = find(account, name).filter(|_| subject != Some(b"")) else {
        return consumer::no_responders(&account.account, &request.subject, &request.reply, posts);
    };
    let to = ReplyTo { account: account.account.clone(), reply: request.reply.clone() };
    if to.reply.is_empty() {
        return;
    }
    if !metadata::is_level_enough(&request.headers) {
        return to.status(posts, "412 Required Api Level");
    }
    if account.is_parking_full() && !account.ctx.log.is_released(stream.logged()) {
        return to.status(posts, "429 Too Many Requests");
    }
    match parse(&request.payload, subject) {
        Ok(request) if request.multi_last.is_empty() => one_or_more(&stream, request, to, posts),
        Ok(request) => {
            let mark = posts.mark();
            multi(account, &stream, &request, to, posts);
            stream.park_until_durable(mark, posts);
        }
        Err(status) => to.status(posts, status),
    }
}

/// Answers a get whose replica has not become current.
pub(super) fn refuse(account: &JsAccount, request: Request, posts: &mut Posts) {
    ReplyTo { account: account.account.clone(), reply: request.reply }.status(posts, NOT_CURRENT);
}

/// The stream that a get names, if it allows direct gets. `names` is as for [`get`].
pub(super) fn own_stream(account: &JsAccount, names: &[u8]) -> Option<Arc<Stream>> {
    let name = std::str::from_utf8(subject::tokens(names).next()?).ok()?;
    account.stream(name).ok().filter(|stream| stream.config().allow_direct)
}

/// The stream `name` if it allows direct gets, or else a mirror of it with `mirror_direct`.
fn find(account: &JsAccount, name: &[u8]) -> Option<Arc<Stream>> {
    let is_fit = |stream: &Arc<Stream>| stream.group_for_reads().is_some() || stream.is_in_touch();
    let (own, name) = (own_stream(account, name).filter(is_fit), std::str::from_utf8(name).ok()?);
    own.or_else(|| {
        let catalog = account.catalog();
        let mut mirrors = catalog.mirrors_of(name).filter_map(|name| account.stream(name).ok());
        mirrors.find(|stream| {
            let config = stream.config();
            stream.has_caught_up()
                && config.mirror_direct
                && config.mirror.as_ref().is_some_and(|origin| origin.name == name)
                && stream.is_in_touch()
        })
    })
}

/// Parses a request, or returns the status that refuses it.
fn parse(payload: &[u8], subject: Option<&[u8]>) -> Result<GetRequest, &'static str> {
    const MALFORMED: &str = "408 Malformed Request";
    const EMPTY: &str = "408 Empty Request";
    const BAD: &str = "408 Bad Request";
    let read = || json::from_slice::<GetRequest>(payload).map_err(|_| MALFORMED);
    if let Some(subject) = subject {
        let mut request = if payload.is_empty() { GetRequest::default() } else { read()? };
        let more = !request.selects_nothing()
            || !request.multi_last.is_empty()
            || request.batch != 0
            || request.up_to_seq != 0
            || request.up_to_time.is_some();
        request.last_by_subj = String::from_utf8_lossy(subject).into_owned();
        return if more || is_too_large(&request) { Err(BAD) } else { Ok(request) };
    }
    let request = if payload.is_empty() { Err(EMPTY) } else { read() }?;
    let multi = !request.multi_last.is_empty();
    if request.selects_nothing() && !multi {
        return Err(EMPTY);
    }
    let wrong = request.is_contradictory()
        || is_too_large(&request)
        || !request.last_by_subj.is_empty() && (request.batch > 0 || multi)
        || !request.next_by_subj.is_empty() && multi
        || request.up_to_seq > 0 && request.up_to_time.is_some();
    if wrong { Err(BAD) } else { Ok(request) }
}

/// The account and subject that get the answer.
#[derive(Debug)]
struct ReplyTo {
    account: Arc<Account>,
    reply: Vec<u8>,
}

impl ReplyTo {
    /// Charges a request that may take several turns to its account.
    fn hold(&self, account: &JsAccount, request: &GetRequest) -> Charge {
        let mut held = account.overhead.charge(Kind::Reads);
        held.add(READ_COST + self.reply.len() + request.next_by_subj.len());
        held
    }

    fn send(&self, posts: &mut Posts, headers: &[u8], payload: &[u8]) {
        let (account, to) = (&self.account, &self.reply);
        posts.post_unmapped(&Post { account, to, subject: to, reply: b"", headers, payload });
    }

    /// Sends a status message. `text` is the status, optionally followed by header lines.
    fn status(&self, posts: &mut Posts, text: &str) {
        self.send(posts, format!("NATS/1.0 {text}\r\n\r\n").as_bytes(), b"");
    }

    /// Sends a message with its stream, subject, sequence and time as headers. `batch` holds the
    /// pending count and the previous sequence.
    fn message(
        &self,
        posts: &mut Posts,
        stream: &Stream,
        message: &StoredMessage,
        batch: Option<(u64, u64)>,
    ) {
        let own = if batch.is_some() { &OWN_HEADERS[..] } else { &OWN_HEADERS[..4] };
        let mut block = headers::without(message.headers(), own);
        let mut digits = itoa::Buffer::new();
        headers::append(&mut block, b"Nats-Stream", stream.name.as_bytes());
        headers::append(&mut block, b"Nats-Subject", message.subject());
        headers::append(&mut block, b"Nats-Sequence", digits.format(message.seq).as_bytes());
        let time = Time::from_unix_ns(message.time_ns).to_string();
        headers::append(&mut block, b"Nats-Time-Stamp", time.as_bytes());
        if let Some((pending, last)) = batch {
            headers::append(&mut block, b"Nats-Num-Pending", digits.format(pending).as_bytes());
            headers::append(&mut block, b"Nats-Last-Sequence", digits.format(last).as_bytes());
        }
        self.send(posts, &block, message.payload());
    }
}

/// Bytes of a message as they count for `max_bytes`.
fn size(message: &StoredMessage) -> u64 {
    (message.subject().len() + message.headers().len() + message.payload().len()) as u64
}

/// The request's effective byte limit.
fn bytes_max(request: &GetRequest) -> u64 {
    match u64::try_from(request.max_bytes) {
        Ok(0) => BATCH_BYTES,
        Ok(max) => max.min(BATCH_BYTES),
        // As upstream, one message is sent all the same.
        Err(_) => 0,
    }
}

/// Sends a single message, or starts a batch.
fn one_or_more(stream: &Arc<Stream>, request: GetRequest, to: ReplyTo, posts: &mut Posts) {
    let next = {
        let mut state = stream.lock();
        let store = state.store.get_mut();
        let seq = match request.start_time {
            Some(time) => store.seq_from_time(time.unix_ns()),
            None => request.seq,
        };
        if request.batch == 0 {
            let mut found = StoredMessage::default();
            let loaded = if !request.next_by_subj.is_empty() {
                store.load_next(Filter::of(request.next_by_subj.as_bytes()), seq, &mut found)
            } else if seq > 0 {
                store.load(seq, &mut found)
            } else {
                store.load_last(Filter::of(request.last_by_subj.as_bytes()), &mut found)
            };
            let (mark, is_durable) =
                (posts.mark(), loaded.is_ok() && state.readers.is_durable(found.seq));
            drop(state);
            match loaded {
                Err(error) if stream.may_hide_message(&error) => to.status(posts, DAMAGED),
                Err(_) => to.status(posts, "404 Message Not Found"),
                Ok(()) if request.no_hdr => to.send(posts, b"", found.payload()),
                Ok(()) => to.message(posts, stream, &found, None),
            }
            if !is_durable {
                stream.park_until_durable(mark, posts);
            }
            return;
        }
        let filter = Filter::of(request.next_by_subj.as_bytes());
        let Ok((pending, valid_through)) = store.num_pending(seq, filter, false) else { return };
        Next { seq, pending, valid_through, last: 0, sent: 0, bytes: 0 }
    };
    let Some(held) = stream.account.upgrade().map(|account| to.hold(&account, &request)) else {
        return;
    };
    let is_crowded = held.is_full();
    let next = Mutex::new(Rank::Leaf, next);
    let batch = Batch { stream: stream.clone(), request, to, next, is_crowded, _held: held };
    Arc::new(batch).run(posts);
}

/// A batched direct get in progress.
#[derive(Debug)]
struct Batch {
    stream: Arc<Stream>,
    request: GetRequest,
    to: ReplyTo,
    next: Mutex<Next>,
    /// The account holds too much, so the batch ends with its first message.
    is_crowded: bool,
    _held: Charge,
}

/// How far a batch has got.
#[derive(Clone, Copy, Debug)]
struct Next {
    seq: u64,
    /// Messages after the last one that was sent.
    pending: u64,
    /// The last sequence that `pending` covers.
    valid_through: u64,
    /// The last sequence sent.
    last: u64,
    sent: u64,
    bytes: u64,
}

impl Work for Batch {
    fn disk_use(&self) -> DiskUse {
        self.stream.disk_use()
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        if self.stream.account.upgrade().is_some_and(|account| waits_for_link(&account, &self)) {
            return;
        }
        let (mark, stream) = (posts.mark(), self.stream.clone());
        self.send_part(posts);
        stream.park_until_durable(mark, posts);
    }
}

impl Batch {
    fn send_part(self: Arc<Self>, posts: &mut Posts) {
        let Self { stream, request, to, .. } = &*self;
        let mut next = *self.next.lock();
        let filter = Filter::of(request.next_by_subj.as_bytes());
        let most = u64::try_from(request.batch).unwrap_or(0);
        let mut found = StoredMessage::default();
        let enough = posts.bytes() + TURN_BYTES;
        let mut state = stream.lock();
        let store = state.store.get_mut();
        for _ in 0..TURN_MESSAGES {
            let ends = next.sent >= most
                || next.sent > 0 && (self.is_crowded || next.bytes >= bytes_max(request));
            let loaded = match ends {
                true => Err(StoreError::Eof),
                false => store.load_next(filter, next.seq, &mut found),
            };
            if let Err(error) = loaded {
                if stream.may_hide_message(&error) {
                    return to.status(posts, DAMAGED);
                }
                if next.sent == 0 && most > 0 {
                    return to.status(posts, "404 Message Not Found");
                }
                if store.fast_state().last_seq > next.valid_through
                    && let Ok((pending, _)) = store.num_pending(next.seq, filter, false)
                {
                    next.pending = pending;
                }
                let Next { pending, last, .. } = next;
                let end =
                    format!("204 EOB\r\nNats-Num-Pending: {pending}\r\nNats-Last-Sequence: {last}");
                return to.status(posts, &end);
            }
            if request.no_hdr {
                to.send(posts, b"", found.payload());
            } else {
                next.pending = next.pending.saturating_sub(1);
                to.message(posts, stream, &found, Some((next.pending, next.last)));
            }
            (next.seq, next.last) = (found.seq + 1, found.seq);
            next.sent += 1;
            next.bytes += size(&found);
            if posts.bytes() >= enough && !self.is_crowded {
                break;
            }
        }
        drop(state);
        *self.next.lock() = next;
        posts.later(self);
    }
}

/// Sends the last message of several subjects, from one consistent view of the stream.
fn multi(
    account: &JsAccount,
    stream: &Arc<Stream>,
    request: &GetRequest,
    to: ReplyTo,
    posts: &mut Posts,
) {
    const NONE: &str = "404 No Results";
    /// More than the server's headers add to a message, without the stream's name and the subject.
    const HEADERS_LEN: usize = 256;
    let mut subjects = SimpleSublist::default();
    for subject in &request.multi_last {
        // An invalid subject matches nothing.
        let _ = subjects.insert(subject.as_bytes(), ());
    }
    let (mut messages, mut held) = (VecDeque::new(), to.hold(account, request));
    let (read, up_to) = {
        let mut state = stream.lock();
        let store = state.store.get_mut();
        let mut up_to = request.up_to_seq;
        if let Some(time) = request.up_to_time {
            let after = store.seq_from_time(time.unix_ns());
            if after <= store.fast_state().first_seq {
                return to.status(posts, NONE);
            }
            up_to = after - 1;
        }
        if up_to == 0 {
            up_to = store.fast_state().last_seq;
        }
        let most = usize::try_from(request.batch).ok().filter(|most| *most > 0);
        let (mut bytes, mut posted) = (0, 0);
        let mut visit = |message: &StoredMessage, pending: u64| {
            bytes += size(message);
            messages.push_back((message.clone(), pending));
            // Those that the first turn sends need no room. A post has its subject twice.
            posted +=
                size(message) as usize + 2 * (to.reply.len() + stream.name.len()) + HEADERS_LEN;
            held.add(size(message) as usize + HEADERS_LEN);
            let is_full = posted >= TURN_BYTES && held.is_full();
            match is_full || bytes >= bytes_max(request) || Some(messages.len()) == most {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let range = (request.seq, up_to);
        (store.multi_last_msgs(Filter::Set(&subjects), range, MULTI_MAX, &mut visit), up_to)
    };
    match read {
        Ok((0, _)) => to.status(posts, NONE),
        Ok((_, pending)) => {
            let rest = Rest { messages, last: 0, pending, up_to };
            let rest = Mutex::new(Rank::Leaf, rest);
            let multi = Arc::new(Multi { stream: stream.clone(), to, rest, _held: held });
            // A slow link would run it later, whether or not the messages are durable by then.
            if stream.ctx.log.is_released(stream.logged()) {
                multi.run(posts)
            } else {
                posts.later(multi)
            }
        }
        Err(StoreError::TooManyResults) => to.status(posts, "413 Too Many Results"),
        Err(error) if stream.may_hide_message(&error) => to.status(posts, DAMAGED),
        Err(_) => to.status(posts, "404 Message Not Found"),
    }
}

/// Messages that were read and are to be sent.
#[derive(Debug)]
struct Multi {
    stream: Arc<Stream>,
    to: ReplyTo,
    rest: Mutex<Rest>,
    _held: Charge,
}

#[derive(Debug)]
struct Rest {
    /// Each message with its pending count.
    messages: VecDeque<(StoredMessage, u64)>,
    last: u64,
    pending: u64,
    up_to: u64,
}

impl Work for Multi {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        if self.stream.account.upgrade().is_some_and(|account| waits_for_link(&account, &self)) {
            return;
        }
        let enough = posts.bytes() + TURN_BYTES;
        let mut rest = self.rest.lock();
        while posts.bytes() < enough || rest.messages.is_empty() {
            let Some((message, pending)) = rest.messages.pop_front() else {
                let Rest { last, pending, up_to, .. } = *rest;
                let end = format!(
                    "204 EOB\r\nNats-Num-Pending: {pending}\r\nNats-Last-Sequence: {last}\r\n\
                     Nats-UpTo-Sequence: {up_to}"
                );
                return self.to.status(posts, &end);
            };
            self.to.message(posts, &self.stream, &message, Some((pending, rest.last)));
            rest.last = message.seq;
        }
        drop(rest);
        posts.later(self);
    }
}
