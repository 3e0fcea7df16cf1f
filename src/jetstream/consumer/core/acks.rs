//! Acknowledgements: `+ACK`, `-NAK`, `+WPI` and `+TERM`.

use super::{Core, Entry, Event, Held, Outlet, Source, Update};
use crate::base::duration::GoDuration;
use crate::base::json;
use crate::base::text::parse_u64;
use crate::model::AckPolicy;
use crate::wire::subject;
use serde::Deserialize;

/// The delivery that an ack subject names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Token {
    /// Sequence in the stream.
    pub seq: u64,
    /// Sequence of the delivery.
    pub consumer_seq: u64,
    /// How often the message was delivered by then.
    pub deliveries: u64,
}

impl Token {
    /// Reads what follows the names in the subject: deliveries, stream sequence, consumer sequence
    /// and more.
    pub fn parse(rest: &[u8]) -> Option<Self> {
        let mut numbers = subject::tokens(rest).map(parse_u64);
        let mut number = || numbers.next().flatten();
        let (deliveries, seq) = (number()?, number()?);
        Some(Self { seq, consumer_seq: number()?, deliveries })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NakOptions {
    delay: GoDuration,
}

/// The redelivery delay that follows `-NAK`.
///
/// # Errors
/// If the delay is neither a duration nor JSON.
pub fn nak_delay(argument: &[u8]) -> Result<Option<i64>, String> {
    let argument = argument.trim_ascii();
    if argument.is_empty() {
        return Ok(None);
    }
    if argument.first() == Some(&b'{') {
        let options: NakOptions = json::from_slice(argument).map_err(|e| e.to_string())?;
        return Ok(Some(options.delay.0));
    }
    GoDuration::parse(&String::from_utf8_lossy(argument)).map(|delay| Some(delay.0))
}

impl Core {
    /// The first of its invariants that does not hold.
    pub(in crate::jetstream::consumer) fn broken_invariant(&self) -> Option<&'static str> {
        let (floor, last, pending) = (self.floor, self.delivered, &self.pending);
        let is_below =
            floor.stream_seq <= last.stream_seq && floor.consumer_seq <= last.consumer_seq;
        let is_passed = pending.last().is_none_or(|entry| entry.seq < self.next);
        let invariants = [
            (is_below, "the ack floor is not beyond the last delivery"),
            (is_passed, "no pending message is ahead of the consumer"),
            (pending.deferred() <= pending.len(), "deferred messages are pending"),
        ];
        invariants.into_iter().find(|(holds, _)| !holds).map(|(_, text)| text)
    }

    /// Whether an ack for `seq` that names this time is for a delivery of this consumer, and not for one
    /// of the same name in another account or domain, or of a stream that was here before. `None` if
    /// only the stream can tell.
    pub fn is_own(&self, seq: u64, time_ns: u64) -> Option<bool> {
        let Some(entry) = self.pending.get(seq) else {
            let covers_others =
                self.config.ack_policy != AckPolicy::Explicit && seq > self.floor.stream_seq;
            // Otherwise it changes nothing.
            return (!covers_others && !self.redelivered.contains_key(&seq)).then_some(true);
        };
        entry.was_stored_at(time_ns)
    }

    /// Like [`Core::is_own`], by the stored message. An ack counts if that is gone.
    pub fn is_own_by(&mut self, source: &mut Source<'_>, seq: u64, time_ns: u64) -> bool {
        if source.store.load(seq, source.message).is_err() {
            return true;
        }
        let stored_at = source.message.time_ns as u64;
        self.pending.get_mut(seq).into_iter().for_each(|entry| entry.set_stored_at(stored_at));
        stored_at == time_ns
    }

    /// Whether the consumer has an extension, and a later delivery than `token`'s is out. That one's
    /// worker then decides about a redelivery, a dead letter and the key.
    pub(super) fn is_overtaken(&self, token: Token) -> bool {
        self.has_extensions()
            && self.pending.get(token.seq).is_some_and(Entry::awaits_ack)
            && token.deliveries < self.deliveries(token.seq)
    }

    pub(super) fn has_extensions(&self) -> bool {
        self.keys.is_some() || self.letters.is_some()
    }

    /// Acknowledges a message, or all up to it. Returns whether the client gets a reply. With
    /// `sampled`, the latency is published as a metric.
    pub fn ack(&mut self, token: Token, sampled: bool, now: i64, out: &mut dyn Outlet) -> bool {
        let Token { seq, consumer_seq, deliveries } = token;
        let delivered = seq < self.next || self.config.flow_control;
        // An ack from before a reset or a crash can meet a message that is deferred again.
        let is_deferred =
            self.pending.deferred() > 0 && self.pending.held(seq) == Some(Held::Deferred);
        if seq == 0 || !delivered || is_deferred {
            return false;
        }
        self.last_used = now;
        match self.config.ack_policy {
            AckPolicy::None => return false,
            AckPolicy::Explicit => {
                if self.keys.is_some() {
                    self.worker_finished(token, now);
                }
                if let Some(letters) = &mut self.letters {
                    letters.close(seq);
                }
                let was_redelivered = self.redelivered.remove(&seq).is_some();
                // Replicas would ignore a number at or below their floor, and keep the message pending.
                let first = self.pending.get(seq).map_or(0, |entry| entry.consumer_seq);
                self.record_update(Update::Acked { consumer_seq: consumer_seq.max(first), seq });
                if let Some(entry) = self.take_pending(seq) {
                    if sampled {
                        let delay = now.saturating_sub(entry.time);
                        out.event(Event::Acked { seq, consumer_seq, deliveries, delay });
                    }
                    self.is_done(seq);
                } else if was_redelivered {
                    // The ack came after the last delivery had timed out.
                    self.is_done(seq);
                }
            }
            AckPolicy::All | AckPolicy::FlowControl => {
                if consumer_seq <= self.floor.consumer_seq || seq <= self.floor.stream_seq {
                    return true;
                }
                self.ack_all(seq, consumer_seq);
            }
        }
        self.last_ack = Some(now);
        self.changed = true;
        true
    }

    /// Acknowledges everything up to a flow control reply (`ack_policy: flow_control`).
    pub fn flow_ack(&mut self, token: Token, now: i64, out: &mut dyn Outlet) {
        if self.config.ack_policy == AckPolicy::FlowControl {
            self.ack(token, false, now, out);
        }
    }

    fn ack_all(&mut self, seq: u64, consumer_seq: u64) {
        // The client supplies these numbers, so the floor is capped at the last delivery.
        let consumer_seq = consumer_seq.min(self.delivered.consumer_seq);
        self.record_update(Update::Acked { consumer_seq, seq });
        let up_to = self.pending.iter().take_while(|entry| entry.seq <= seq);
        let seqs: Vec<u64> = up_to.map(|entry| entry.seq).collect();
        for seq in seqs {
            self.pending.remove(seq);
            self.redelivered.remove(&seq);
            self.is_done(seq);
        }
        // A message that reached `max_deliver` stays in the stream until an ack names it.
        if self.redelivered.remove(&seq).is_some() {
            self.is_done(seq);
        }
        self.floor.stream_seq = seq.min(self.delivered.stream_seq);
        self.floor.consumer_seq = consumer_seq;
    }

    /// Handles `-NAK`: redelivers the message, after `delay` if given.
    pub fn nak(&mut self, token: Token, delay: Option<i64>, now: i64, out: &mut dyn Outlet) {
        let Token { seq, consumer_seq, deliveries } = token;
        let known = consumer_seq > self.floor.consumer_seq
            && consumer_seq <= self.delivered.consumer_seq.saturating_add(1)
            && self.pending.held(seq) == Some(Held::No);
        if self.is_overtaken(token) {
            return;
        } else if !known {
            return self.worker_finished(token, now);
        }
        self.last_used = now;
        out.event(Event::Naked { seq, consumer_seq, deliveries });
        // After the last delivery, a delay would only hold up the dead letter and the key.
        let Some(delay) = delay.filter(|_| !(self.has_extensions() && self.is_exhausted(seq)))
        else {
            return self.queue_failed(seq, out);
        };
        let wait = self.ack_wait(seq);
        if let Some(entry) = self.pending.get_mut(seq) {
            entry.queued = false;
            entry.time = now.saturating_add(delay).saturating_sub(wait);
            let (consumer_seq, time) = (entry.consumer_seq, entry.time);
            self.changed = true;
            // The client may have changed the count in the ack subject.
            let deliveries = self.redelivered.get(&seq).map_or(1, |n| n.saturating_add(1));
            self.record_update(Update::Delivered { consumer_seq, seq, deliveries, time });
        }
        self.unqueue(seq);
        self.watch_acks(seq, now);
    }

    /// Takes back a delivery that no client has got, so that it does not count against `max_deliver`.
    pub fn take_back(&mut self, token: Token) {
        // Two subscriptions may give the same delivery back, and the next one may be out by then.
        let is_open =
            |it: &&Entry| it.held == Held::No && it.last_sent == token.consumer_seq as u32;
        let Some(&Entry { seq, consumer_seq, .. }) = self.pending.get(token.seq).filter(is_open)
        else {
            return;
        };
        self.queue_untaken(seq);
        self.changed = true;
        self.record_update(Update::Held { consumer_seq, seq, stored_time: Entry::UNTAKEN_TIME });
    }

    /// Restarts the ack wait, because the client is still working on the message.
    pub fn progress(&mut self, token: Token, now: i64) {
        self.last_used = now;
        self.worker_goes_on(token, now);
        if let Some(entry) = self.pending.get_mut(token.seq).filter(|it| it.held == Held::No) {
            entry.time = now;
            let (consumer_seq, seq) = (entry.consumer_seq, token.seq);
            self.changed = true;
            self.record_update(Update::Delivered { consumer_seq, seq, deliveries: 1, time: now });
        }
    }

    /// Handles `+TERM`: the message is never redelivered. Returns whether the client gets a reply.
    pub fn term(&mut self, token: Token, reason: &str, now: i64, out: &mut dyn Outlet) -> bool {
        let answered = self.ack(token, false, now, out);
        let Token { seq, consumer_seq, deliveries } = token;
        out.event(Event::Terminated { seq, consumer_seq, deliveries, reason });
        answered
    }

    /// Removes a pending message, and raises the ack floor if it was the lowest one.
    pub(super) fn take_pending(&mut self, seq: u64) -> Option<Entry> {
        let lowest = self.pending.first()?.seq;
        let entry = self.pending.remove(seq)?;
        if let Some(letters) = &mut self.letters {
            letters.miss(seq);
        }
        if self.keys.is_some() {
            self.free_key(&entry);
        }
        match self.pending.first() {
            None => self.floor = self.delivered,
            Some(first) if seq == lowest => {
                // A state from a backup may have pending messages beyond its last delivery.
                let before = |first: u64, last: u64| first.saturating_sub(1).min(last);
                let (floor, last) = (&mut self.floor, self.delivered);
                floor.consumer_seq =
                    floor.consumer_seq.max(before(first.consumer_seq, last.consumer_seq));
                floor.stream_seq = floor.stream_seq.max(before(first.seq, last.stream_seq));
            }
            Some(_) => {}
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_delays_are_read() {
        let token = Token { seq: 7, consumer_seq: 3, deliveries: 2 };
        assert_eq!(Token::parse(b"2.7.3.1700000000.5"), Some(token));
        for bad in [&b""[..], b"1.2", b"1.2.x", b"1.-2.3", b"1..3", b"1.99999999999999999999.3"] {
            assert_eq!(Token::parse(bad), None);
        }
        assert_eq!(nak_delay(b" "), Ok(None));
        assert_eq!(nak_delay(b" 2s"), Ok(Some(2_000_000_000)));
        assert_eq!(nak_delay(br#" {"delay": 5}"#), Ok(Some(5)));
        assert!(nak_delay(b" soon").is_err() && nak_delay(b"{").is_err());
    }
}
