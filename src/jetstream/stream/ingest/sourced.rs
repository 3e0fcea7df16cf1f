//! Messages that come from other streams: of mirrors and sources.

use super::Incoming;
use super::Turn;
use super::check::{Checked, Origin, Refusal, count};
use super::counters::Counter;
use super::directives::Directives;
use crate::broker::Posts;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::Stream;
use crate::model::DiscardPolicy;
use crate::store::stream::{StoreError, seq_max};
use crate::wire::headers;
use std::borrow::Cow;
use std::sync::Arc;

/// A message of another stream.
#[derive(Clone, Debug)]
pub struct Sourced<'a> {
    /// The subject to store the message under.
    pub subject: Cow<'a, [u8]>,
    /// The header block; it includes `Nats-Stream-Source` unless this is a mirror.
    pub headers: Vec<u8>,
    /// The body.
    pub payload: &'a [u8],
    /// The origin's sequence and timestamp, which only a mirror preserves.
    pub place: Option<(u64, i64)>,
}

impl Stream {
    /// Stores sourced messages in order, skipping duplicates, until the turn is spent. Returns how
    /// many it has taken, at least one.
    ///
    /// # Errors
    /// The index of the first message that cannot be stored, and the reason. Later ones are not
    /// stored. A stream that is closed, or whose leader is not this server, stores none.
    pub fn take_sourced(
        self: &Arc<Self>,
        messages: &[Sourced<'_>],
        posts: &mut Posts,
    ) -> Result<usize, (usize, ApiError)> {
        let mut outcome = Err((0, errors::CLUSTER_NOT_LEADER));
        self.turn(posts, |turn| {
            if turn.sends_acks() {
                outcome = turn.take_all_sourced(messages);
            }
        });
        outcome
    }

    /// Skips the sequences up to `seq`, after which the mirror's origin begins.
    pub fn skip_to(self: &Arc<Self>, seq: u64, posts: &mut Posts) {
        self.turn(posts, |turn| {
            if let Err(error) = turn.make_place(seq.saturating_add(1))
                && turn.account.account.may_log(&turn.stream.ctx.hub)
            {
                let name = &turn.stream.name;
                turn.stream.ctx.hub.log.warn(format_args!("Stream {name}: {error}"));
            }
        });
    }
}

impl Turn<'_> {
    fn warn_skipped(&self, why: std::fmt::Arguments<'_>) {
        let (hub, name) = (&self.stream.ctx.hub, &self.stream.name);
        if self.stream.account.upgrade().is_some_and(|account| account.account.may_log(hub)) {
            hub.log.warn(format_args!("Stream {name} skips a sourced message{why}"));
        }
    }

    fn take_all_sourced(&mut self, messages: &[Sourced<'_>]) -> Result<usize, (usize, ApiError)> {
        let early_end = self.stream.ctx.hub.env.buggify("sourced in parts").then_some(1);
        for (at, message) in messages.iter().enumerate() {
            if self.is_spent || early_end == Some(at) {
                return Ok(at);
            }
            let directives = Directives::read(&message.headers);
            let taken =
                if message.place.is_some() || self.obeys_sourced(&message.headers, &directives) {
                    self.take_sourced(message, &directives)
                } else {
                    // Replicas and further copies go by the stored headers.
                    let mut plain = message.clone();
                    headers::remove(&mut plain.headers, b"Nats-Rollup");
                    self.take_sourced(&plain, &Directives::read(&plain.headers))
                };
            taken.map_err(|e| (at, e))?;
            self.count_step(directives.may_be_slow());
        }
        Ok(messages.len())
    }

    fn take_sourced(
        &mut self,
        message: &Sourced<'_>,
        directives: &Directives<'_>,
    ) -> Result<(), ApiError> {
        let Sourced { subject, headers, payload, place } = message;
        if let Some(error) = &self.failed {
            return Err(errors::stream_store_failed(error));
        }
        if let Some((seq, _)) = place
            && !self.make_place(*seq)?
        {
            return Ok(());
        }
        // Skip a duplicate of a message in flight. Mirrors never deduplicate.
        if place.is_none() && self.is_in_flight(directives) {
            return Ok(());
        }
        let incoming = &Incoming { subject, reply: b"", headers, payload };
        if self.is_flooded() || self.may_be_full_for(incoming) {
            return Err(errors::stream_store_failed("messages in flight fill the stream"));
        }
        let checked = match self.check(incoming, directives, Origin::Other) {
            Ok(checked) => Checked { time_ns: place.map(|(_, time_ns)| time_ns), ..checked },
            Err(Refusal::Duplicate(_)) => return Ok(()),
            // It would never fit, and would hold up all later messages.
            Err(Refusal::Store(StoreError::MaxBytes))
                if self.rules.config.discard == DiscardPolicy::Old =>
            {
                self.warn_skipped(format_args!(" above its max_bytes"));
                return Ok(());
            }
            Err(refusal @ Refusal::Store(StoreError::TooLarge)) => {
                self.warn_skipped(format_args!(": {}", refusal.into_error()));
                return Ok(());
            }
            Err(refusal) => return Err(refusal.into_error()),
        };
        self.put(incoming, &checked, b"").map(drop).map_err(|e| {
            let error = errors::stream_store_failed(&e);
            self.store_failed(e);
            error
        })
    }

    /// Skips the origin's deleted sequences, so that `seq` is the next one. Returns false if `seq`
    /// is stored already.
    fn make_place(&mut self, seq: u64) -> Result<bool, ApiError> {
        if seq > seq_max(self.store.kind()) {
            return Err(errors::stream_store_failed("the stream has no sequences left"));
        }
        let next = self.last_seq() + 1;
        if seq > next && self.is_replicated() {
            self.propose_gap(next, seq - next);
        } else if seq > next {
            self.is_changed = true;
            let skipped = self.store.skip_many(next, seq - next, self.now_ns);
            skipped.map_err(errors::stream_store_failed)?;
        }
        Ok(seq >= next)
    }

    /// Adds the growth of a source's counter to this stream's counter.
    pub(super) fn count_sourced(&mut self, checked: &mut Checked<'_>) -> Result<(), ApiError> {
        let broken = || errors::MESSAGE_COUNTER_BROKEN;
        let theirs = Counter::read(b"", &checked.payload).ok_or_else(broken)?.total;
        let from = headers::value(&checked.headers, b"Nats-Stream-Source").unwrap_or_default();
        let from = String::from_utf8_lossy(from);
        let mut fields = from.split(' ');
        let stream = fields.next().unwrap_or_default().to_owned();
        let subject = fields
            .nth(3)
            .map_or_else(|| String::from_utf8_lossy(&checked.subject).into_owned(), str::to_owned);
        let mut counter = self.counter(&checked.subject)?;
        let before = counter.contribute(stream, subject, &theirs);
        let more = theirs.plus(&before.negated());
        headers::set(checked.headers.to_mut(), b"Nats-Incr", more.to_string().as_bytes());
        count(checked, &counter, &more);
        Ok(())
    }
}
