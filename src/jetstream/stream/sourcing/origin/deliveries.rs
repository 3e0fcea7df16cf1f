//! Stores what the origin's consumer delivers, and answers its flow control.

use super::{Origin, Phase, State};
use crate::base::Mono;
use crate::base::limits::SOURCE_BACKLOG_MAX;
use crate::broker::{Posts, service};
use crate::jetstream::common::overhead::Kind;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::ingest::{
    Incoming, MessageBuffer, QueueLimits, SLOW_TURN, Sourced, delivered,
};
use crate::jetstream::stream::sourcing::progress::{Delivery, Next, Progress};
use crate::wire::transform::Transform;
use crate::wire::{headers, subject};
use std::borrow::Cow;
use std::sync::Arc;

/// The buffer limit for messages that arrive before the API response. The excess is requested
/// again. A consumer's first window of flow control is half as large.
const EARLY_MAX: usize = 4 << 20;
/// Messages are stored once the copies of their headers and subjects have this many bytes.
const GATHERED_MAX: usize = 256 << 10;
/// After this many stalled heartbeats in a row, the flow control replies are presumed lost.
const STALLED_AFTER: u32 = 3;
/// A mirror with less lag counts as caught up, since a busy origin is always a little ahead.
const CAUGHT_UP_LAG: u64 = 10;

/// A message to store.
struct Gathered<'a> {
    message: Sourced<'a>,
    /// The progress to return to if it is not stored.
    before: Progress,
    /// Its number among the messages that [`Origin::follow`] got.
    at: usize,
}

impl Origin {
    /// Keeps messages until the answer comes, as far as they fit.
    pub(super) fn keep_early<'a>(
        &self,
        state: &mut State,
        messages: impl Iterator<Item = Incoming<'a>>,
    ) {
        let Some(account) = self.stream.upgrade().and_then(|it| it.account.upgrade()) else {
            return;
        };
        let empty = || (MessageBuffer::default(), account.overhead.charge(Kind::Early));
        let (early, charge) = state.early.get_or_insert_with(empty);
        for message in messages {
            if early.bytes() < EARLY_MAX && !charge.is_full() {
                early.push(&message);
                charge.set(early.bytes());
            }
        }
    }

    /// Answers a flow control request. It may come from another account, which must not choose
    /// other subjects of this one.
    fn resume(&self, posts: &mut Posts, to: &[u8], headers: &[u8]) {
        if to.starts_with(b"$JS.FC.") || to.starts_with(b"_R_.") {
            self.post(posts, to, "", headers, b"");
        }
    }

    /// Handles a heartbeat or a flow control request.
    fn control(
        self: &Arc<Self>,
        state: &mut State,
        arrival: &Incoming<'_>,
        now: Mono,
        posts: &mut Posts,
    ) {
        if !arrival.reply.is_empty() {
            let Progress { stream_seq, consumer_seq, .. } = state.progress;
            let headers = format!(
                "NATS/1.0\r\nNats-Last-Consumer: {consumer_seq}\r\nNats-Last-Stream: {stream_seq}\r\n\r\n"
            );
            return self.resume(posts, arrival.reply, headers.as_bytes());
        }
        let last = headers::value(arrival.headers, b"Nats-Last-Consumer");
        let last = last.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
        if last.is_some_and(|last| state.progress.has_missed(last)) {
            // A server that gives up its replica sends such a heartbeat.
            if self.is_in_cluster() {
                state.link.note_transfer(now);
            }
            return self.again(state, now);
        }
        let Some(to) = headers::value(arrival.headers, headers::CONSUMER_STALLED) else {
            (state.stalls, state.error) = (0, None);
            return;
        };
        self.resume(posts, to, b"");
        state.stalls = state.stalls.saturating_add(1);
        if state.stalls == STALLED_AFTER {
            state.error = Some(errors::SOURCE_CONSUMER_FLOW_CONTROL_STALLED);
            self.warn(format_args!(
                "JetStream stream '{} > {}' {} '{}' is stalled on flow control, replies are not \
                 reaching the consumer",
                self.account.name,
                self.stream_name,
                self.kind(),
                self.source.name
            ));
        }
    }

    /// Converts a delivery into the message to store.
    fn adopt<'a>(
        &self,
        state: &mut State,
        arrival: &Incoming<'a>,
        delivery: &Delivery,
    ) -> Sourced<'a> {
        let mut block = arrival.headers.to_vec();
        headers::remove_prefix(&mut block, b"Nats-Expected-");
        headers::remove_prefix(&mut block, b"Nats-Batch-");
        if !self.is_mirror {
            headers::remove(&mut block, b"Nats-Stream-Source");
            let index = self.source.index_name();
            let (stream, filter) = index.split_once(' ').unwrap_or((&index, "> >"));
            let mut from = format!("{stream} {} {filter} ", delivery.stream_seq).into_bytes();
            from.extend_from_slice(arrival.subject);
            if !state.identity.is_empty() {
                from.push(b' ');
                from.extend_from_slice(state.identity.as_bytes());
            }
            headers::append(&mut block, b"Nats-Stream-Source", &from);
        }
        let matches = |transform: &&Transform| {
            subject::subset_match(arrival.subject, transform.source().as_bytes())
        };
        // A message whose subject cannot be transformed keeps it, so that later ones go on.
        let transformed =
            self.transforms.iter().find(matches).and_then(|transform| {
                transform.match_subject(arrival.subject, &mut state.rng).ok()
            });
        Sourced {
            subject: transformed.map_or(Cow::Borrowed(arrival.subject), Cow::Owned),
            headers: block,
            payload: arrival.payload,
            place: self.is_mirror.then_some((delivery.stream_seq, delivery.time_ns)),
        }
    }

    /// Handles the consumer's messages for one turn, and leaves the others to a task.
    pub(super) fn receive<'a>(
        self: &Arc<Self>,
        state: &mut State,
        messages: impl Iterator<Item = Incoming<'a>> + Clone,
        now: Mono,
        posts: &mut Posts,
    ) {
        let mut handled = 0;
        if state.backlog.is_none() {
            let Some(left) = self.follow(state, messages.clone(), now, posts) else { return };
            handled = left;
            self.follow_in_task(posts);
        }
        let backlog = state.backlog.get_or_insert_default();
        if state.phase == Phase::Following
            && let Some(stream) = self.stream.upgrade()
            && let Some(account) = stream.account.upgrade()
        {
            // Flow control limits the bytes that a consumer sends ahead, and not their number.
            let limits = QueueLimits {
                messages: usize::MAX,
                bytes: SOURCE_BACKLOG_MAX,
                overhead: account.overhead.clone(),
                kind: Kind::Backlogs,
            };
            backlog.add(messages.skip(handled), &limits);
        }
    }

    /// Handles the backlog turn by turn, and ends it once it is empty.
    fn follow_in_task(self: &Arc<Self>, posts: &mut Posts) {
        let (origin, mut sent) = (self.clone(), Some(delivered(posts)));
        self.ctx.tasks.spawn_abortable(async move {
            while let Some(mut earlier) = sent.take() {
                earlier.recv().await;
                tokio::task::yield_now().await;
                service::publish(&origin.ctx.hub, origin.endpoint(), |posts| {
                    sent = origin.follow_backlog(posts).then(|| delivered(posts));
                });
            }
        });
    }

    /// Handles a part of the backlog. Returns false if it was empty.
    fn follow_backlog(self: &Arc<Self>, posts: &mut Posts) -> bool {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some((first, part)) = state.backlog.as_mut().and_then(|backlog| backlog.take()) else {
            state.backlog = None;
            return false;
        };
        let messages = part.clone().filter_map(|at| first.get(at));
        let left = self.follow(state, messages, self.ctx.hub.env.clock().now(), posts);
        if let Some(backlog) = state.backlog.as_mut().filter(|_| state.phase == Phase::Following) {
            backlog.put_back(first, left.map_or(part.end, |left| part.start + left));
        }
        true
    }

    /// Handles the consumer's deliveries and control messages. If the turn that began `now` is
    /// spent first, returns how many are handled.
    fn follow<'a>(
        self: &Arc<Self>,
        state: &mut State,
        messages: impl Iterator<Item = Incoming<'a>>,
        now: Mono,
        posts: &mut Posts,
    ) -> Option<usize> {
        let (mut gathered, mut bytes, mut has_stored) = (Vec::new(), 0, false);
        for (at, message) in messages.enumerate() {
            if state.phase != Phase::Following {
                break;
            }
            if std::mem::take(&mut has_stored)
                && self.ctx.hub.env.clock().now().since(now) >= SLOW_TURN
            {
                return Some(at);
            }
            state.heard = Some(now);
            if message.payload.is_empty() && message.headers.starts_with(b"NATS/1.0 100 ") {
                has_stored = !gathered.is_empty();
                if let Some(left) = self.store(state, &mut gathered, now, posts) {
                    return Some(left);
                }
                let mark = posts.mark();
                self.control(state, &message, now, posts);
                // The reply lets a work queue origin remove its messages, so hold it until they are
                // committed here.
                self.stream.upgrade().inspect(|stream| stream.park(mark, posts));
                continue;
            }
            let Some(delivery) = Delivery::read(message.reply) else { continue };
            (state.stalls, state.error) = (0, None);
            let before = state.progress;
            match state.progress.next(&delivery) {
                Next::Store => {
                    let sourced = self.adopt(state, &message, &delivery);
                    bytes += sourced.subject.len() + sourced.headers.len();
                    gathered.push(Gathered { message: sourced, before, at });
                    if bytes >= GATHERED_MAX {
                        (bytes, has_stored) = (0, true);
                        if let Some(left) = self.store(state, &mut gathered, now, posts) {
                            return Some(left);
                        }
                    }
                }
                // An operator's consumer was reset to after the stored messages. If it delivers their
                // sequences anew, it may read a successor, and flow control would acknowledge those.
                Next::Ignore if self.source.consumer.is_none() || delivery.deliveries > 1 => {}
                Next::Ignore | Next::Again => {
                    if let Some(left) = self.store(state, &mut gathered, now, posts) {
                        return Some(left);
                    }
                    self.again(state, now);
                }
            }
        }
        self.store(state, &mut gathered, now, posts)
    }

    /// Logs why the message after `stored_seq` is not stored. One that is too large holds up all later
    /// ones until an operator acts: skipping it would lose a work queue's only copy.
    fn log_refusal(&self, error: &ApiError, stored_seq: u64) {
        let (hub, origin, name) = (&self.ctx.hub, &self.source.name, &self.stream_name);
        let permanent =
            [errors::STREAM_HEADER_EXCEEDS_MAXIMUM, errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM];
        if permanent.contains(error) && self.account.may_log(hub) {
            hub.log.warn(format_args!(
                "JetStream stream '{} > {name}' cannot store its next message of '{origin}' after \
                 sequence {stored_seq}, and waits until that fits or is deleted there: {error}",
                self.account.name
            ));
        } else {
            hub.log.debug(format_args!(
                "Error processing inbound source {origin:?} for '{name}': {error}"
            ));
        }
    }

    /// Stores the gathered messages. If the turn is spent first, returns the number of the first
    /// that is left.
    fn store(
        self: &Arc<Self>,
        state: &mut State,
        gathered: &mut Vec<Gathered<'_>>,
        now: Mono,
        posts: &mut Posts,
    ) -> Option<usize> {
        let (messages, places): (Vec<_>, Vec<_>) =
            gathered.drain(..).map(|one| (one.message, (one.before, one.at))).unzip();
        let stream = self.stream.upgrade().filter(|_| !messages.is_empty())?;
        if self.is_mirror && state.progress.lag < CAUGHT_UP_LAG {
            stream.note_caught_up();
        }
        match stream.take_sourced(&messages, posts) {
            Ok(taken) => {
                let (before, at) = *places.get(taken)?;
                state.progress = before;
                Some(at)
            }
            Err((failed, error)) => {
                state.progress = places[failed].0;
                if error == errors::CLUSTER_NOT_LEADER {
                    // The stream is between two groups or terms. Its leader starts the origin again.
                    state.phase = Phase::Stopped;
                    state.drop_unstored();
                } else {
                    self.log_refusal(&error, state.progress.stream_seq);
                    self.again(state, now);
                }
                None
            }
        }
    }
}
