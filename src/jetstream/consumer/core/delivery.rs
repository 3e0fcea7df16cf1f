//! Finds a consumer's next message, and sends it.

use super::pending::Entry;
use super::{Core, Event, Interest, Outlet, Room, Source, StopReason, Update, ack_subject};
use crate::base::limits::FREE_PENDING;
use crate::model::AckPolicy;
use crate::store::stream::StoreError;
use crate::wire::headers;

/// A turn ends after it has passed over this many requests that stand by, or deferred messages.
const PASSED_MAX: usize = 10_000;

impl Core {
    /// Delivers as many messages as are allowed now.
    pub fn deliver(
        &mut self,
        source: &mut Source<'_>,
        now: i64,
        wall_ns: i64,
        out: &mut dyn Outlet,
    ) -> StopReason {
        let mut reply = Vec::new();
        self.passed = 0;
        let rest = match self.sync(source, out) {
            Ok(()) if self.keys.is_some() && !self.count_keys(source, out) => StopReason::CaughtUp,
            Ok(()) if self.paused(wall_ns) => StopReason::Idle,
            Ok(()) => loop {
                if out.is_full() || self.passed >= PASSED_MAX {
                    break StopReason::Full;
                }
                if let Some(rest) = self.deliver_one(source, &mut reply, now, out) {
                    break rest;
                }
            },
            Err(error) if out.repairs(&error) => StopReason::CaughtUp,
            Err(error) => {
                out.event(Event::Unreadable { error: &error });
                StopReason::Idle
            }
        };
        // A `no_wait` request ends when no message is left, but not while `max_ack_pending` holds
        // messages back.
        let end = !matches!(rest, StopReason::Full | StopReason::Behind | StopReason::AckPending);
        if end && self.requests.has_no_wait() {
            let idle = self.idle();
            self.requests.end_no_wait(now, &idle, out);
        }
        // Such a client acks when its pull has ended, and the deferred messages may wait for that.
        if self.pending.deferred() > 0
            && !self.requests.is_empty()
            && matches!(rest, StopReason::CaughtUp | StopReason::AckPending)
        {
            self.requests.end_begun(out);
        }
        self.rest = match rest {
            // No waiting request can take the next message.
            StopReason::CaughtUp if self.push.is_none() && self.requests.is_empty() => {
                StopReason::Idle
            }
            rest => rest,
        };
        self.rest
    }

    /// Delivers the next message; returns the reason if it cannot. `reply` is a buffer.
    fn deliver_one(
        &mut self,
        source: &mut Source<'_>,
        reply: &mut Vec<u8>,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Option<StopReason> {
        match &self.push {
            Some(push) if !push.ready() => return Some(StopReason::Idle),
            None if self.requests.is_empty() => return Some(StopReason::Idle),
            _ => {}
        }
        if let Some(seq) = self.next_redelivery(source, out) {
            let deliveries = self.deliveries(seq).saturating_add(1);
            return self.send(source, reply, deliveries, now, out);
        }
        let most = usize::try_from(self.config.max_ack_pending).unwrap_or(usize::MAX);
        let acks = self.config.ack_policy != AckPolicy::None;
        let aside = self.letters.as_ref().map_or(0, |letters| letters.set_aside());
        if acks && most > 0 && self.pending.delivered().saturating_sub(aside) >= most {
            return Some(StopReason::AckPending);
        }
        if self.room == Room::None && self.pending.delivered() >= FREE_PENDING {
            if self.config.ack_policy == AckPolicy::FlowControl {
                self.ask(out);
            }
            return Some(StopReason::AckPending);
        }
        if self.pending.deferred() > 0 {
            match self.next_deferred(source, now, out) {
                Ok(true) => return self.send(source, reply, 1, now, out),
                Ok(false) => {}
                Err(rest) => return Some(rest),
            }
        }
        while let Some(seq) = self.first.front().copied() {
            match source.store.load(seq, source.message) {
                Ok(()) => return self.send_new(source, reply, now, out),
                Err(StoreError::NotFound | StoreError::Eof) => {}
                Err(error) if out.repairs(&error) => return Some(StopReason::CaughtUp),
                Err(error) => out.event(Event::Unreadable { error: &error }),
            }
            self.first.pop_front();
        }
        let start = self.search_start(source);
        match source.store.load_next(self.filters.get(&self.config), start, source.message) {
            Ok(()) => self.send_new(source, reply, now, out),
            Err(StoreError::Eof | StoreError::NotFound) => {
                // No message up to the stream's end matches.
                let last_seq = source.store.last_seq();
                if last_seq > self.next && self.updates.is_some() {
                    // Replicate the position, so that the next leader does not scan this range
                    // again.
                    self.delivered.stream_seq = last_seq;
                    if !acks {
                        self.floor = self.delivered;
                    }
                    self.replicate_start();
                }
                self.next = self.next.max(last_seq + 1);
                self.lag.left = 0;
                Some(StopReason::CaughtUp)
            }
            Err(error) if out.repairs(&error) => Some(StopReason::CaughtUp),
            Err(StoreError::BadMessage(seq)) => {
                out.event(Event::Unreadable { error: &StoreError::BadMessage(seq) });
                self.next = self.next.max(seq + 1);
                self.lag.forget();
                None
            }
            Err(error) => {
                out.event(Event::Unreadable { error: &error });
                Some(StopReason::Idle)
            }
        }
    }

    /// Sends the message that was read for the first time, unless it is not durable or its key is full.
    #[inline(always)]
    fn send_new(
        &mut self,
        source: &mut Source<'_>,
        reply: &mut Vec<u8>,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Option<StopReason> {
        if source.message.seq > source.durable_seq {
            return Some(StopReason::Unsynced);
        }
        if headers::replay_for(source.message.headers())
            .is_some_and(|name| !self.takes_replay(name))
        {
            self.pass_over(source.message.seq);
            return None;
        }
        match self.keys {
            None => self.send(source, reply, 1, now, out),
            Some(_) => self.send_or_defer(source, reply, now, out),
        }
    }

    /// Whether the consumer gets what was replayed for the one of that name. Mirrors, sources and mere readers
    /// get the stream as it is.
    #[cold]
    fn takes_replay(&self, name: &[u8]) -> bool {
        let config = &self.config;
        let only_reads = config.durable_name.is_empty() && config.ack_policy == AckPolicy::None;
        only_reads
            || config.direct
            || config.sourcing
            || self.is_in_queue
            || self.names.is_own(name)
    }

    /// Finishes a new message without a delivery.
    #[cold]
    fn pass_over(&mut self, seq: u64) {
        // Replicas know such a message by a step of one.
        if seq > self.delivered.stream_seq + 1 {
            self.delivered.stream_seq = seq - 1;
            self.replicate_start();
        }
        self.advance(seq);
        self.replicate_start();
        let is_alone = self.updates.is_none() && self.pending.first().is_none();
        if is_alone || self.config.ack_policy == AckPolicy::None {
            self.floor = self.delivered;
        }
        self.is_done(seq);
        self.changed = true;
    }

    /// Sends the message that was read, for the `deliveries`-th time.
    pub(super) fn send(
        &mut self,
        source: &mut Source<'_>,
        reply: &mut Vec<u8>,
        deliveries: u64,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Option<StopReason> {
        let message = &*source.message;
        if self.pace.as_mut().is_some_and(|pace| !pace.allows(message, now)) {
            return Some(StopReason::Idle);
        }
        let again = self.again.front() == Some(&message.seq);
        let left = self.left().saturating_sub(u64::from(!again));
        let consumer_seq = self.delivered.consumer_seq.saturating_add(1);
        let numbers = [deliveries, message.seq, consumer_seq, message.time_ns as u64, left];
        ack_subject::write(reply, &self.names.ack, numbers);
        let (mut own_headers, mut pinned);
        let (mut headers, mut payload) = (message.headers(), message.payload());
        if self.config.headers_only {
            own_headers = headers::without(headers, &[b"Nats-Msg-Size"]);
            let size = payload.len().to_string();
            headers::append(&mut own_headers, b"Nats-Msg-Size", size.as_bytes());
            (headers, payload) = (&own_headers[..], &[][..]);
        }
        let size = message.subject().len() + reply.len() + headers.len() + payload.len();
        if self.push.is_some() {
            let to = self.config.deliver_subject.as_bytes();
            match out.wants(to) {
                Interest::Behind => return Some(StopReason::Behind),
                // The interest watch reports an unsubscribe late; sending now would lose the
                // message.
                Interest::None => return Some(StopReason::Idle),
                Interest::Ready => {}
            }
            out.message(to, message.subject(), reply, headers, payload);
        } else {
            let undeferred = left.saturating_sub(self.pending.deferred() as u64);
            let fills = match self.choose(size, undeferred + 1, now, out) {
                Ok(fills) => fills,
                Err(rest) => return Some(rest),
            };
            if let Some(id) = self.pin_header() {
                pinned = headers::without(headers, &[b"Nats-Pin-Id"]);
                headers::append(&mut pinned, b"Nats-Pin-Id", id.as_bytes());
                headers = &pinned;
            }
            let Some(request) = self.requests.front() else { return Some(StopReason::Idle) };
            out.message(&request.reply, message.subject(), reply, headers, payload);
            let served = self.requests.served(self.config.priority_policy, fills, now);
            if let Some(request) = served.filter(|request| request.bytes > 0) {
                request.status("409 Batch Completed").send(&request.reply, out);
            }
        }
        let size = reply.len() + headers.len() + payload.len();
        let (seq, time_ns) = (message.seq, message.time_ns);
        self.sent((seq, time_ns), deliveries, now);
        self.pushed(size + self.config.deliver_subject.len(), now, out);
        if let Some(pace) = &mut self.pace {
            pace.sent(time_ns, now);
        }
        None
    }

    /// Notes that the message with this sequence and time was delivered.
    fn sent(&mut self, (seq, time_ns): (u64, i64), deliveries: u64, now: i64) {
        self.changed = true;
        self.delivered.consumer_seq = self.delivered.consumer_seq.saturating_add(1);
        let consumer_seq = self.delivered.consumer_seq;
        self.last_delivery = Some(now);
        self.last_used = now;
        self.record_update(Update::Delivered { consumer_seq, seq, deliveries, time: now });
        if self.again.pop_front_if(|first| *first == seq).is_some() {
            if deliveries > 1 {
                self.redelivered.insert(seq, deliveries - 1);
            }
            if let Some(entry) = self.pending.get_mut(seq) {
                (entry.time, entry.queued, entry.is_untaken) = (now, false, false);
                entry.last_sent = consumer_seq as u32;
                entry.set_stored_at(time_ns as u64);
            }
            self.watch_acks(seq, now);
            return;
        }
        if self.pending.deferred() > 0 && self.sent_deferred(seq, time_ns, now) {
            return;
        }
        self.advance(seq);
        if self.config.ack_policy == AckPolicy::None {
            self.floor = self.delivered;
            self.is_done(seq);
        } else {
            let mut entry = Entry::new(seq, consumer_seq, now);
            entry.set_stored_at(time_ns as u64);
            self.pending.push(entry);
            self.watch_acks(seq, now);
        }
    }

    /// Moves past a new message.
    pub(super) fn advance(&mut self, seq: u64) {
        if self.first.front() == Some(&seq) {
            self.first.pop_front();
        } else {
            self.next = seq + 1;
            self.lag.left = self.lag.left.saturating_sub(1);
        }
        self.delivered.stream_seq = self.delivered.stream_seq.max(seq);
    }
}
