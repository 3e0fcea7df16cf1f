//! Tracks the QoS 1 and 2 messages in flight to a client.
//!
//! A message keeps its packet identifier until the client acks it, even if it is redelivered on
//! another connection.

use super::names::Delivered;
use hashbrown::HashMap;
use std::sync::Arc;

/// The packets that a client has not acked.
#[derive(Debug, Default)]
pub(super) struct Inflight {
    tables: Option<Box<Tables>>,
    /// The last identifier assigned. Counting on from it avoids reusing a freed one at once.
    last: u16,
}

#[derive(Debug, Default)]
struct Tables {
    /// PUBLISHes.
    messages: HashMap<u16, Waiting>,
    /// PUBRELs.
    releases: HashMap<u16, Waiting>,
    /// The identifiers of messages, by consumer and sequence.
    identifiers: HashMap<(Arc<str>, u64), u16>,
}

#[derive(Debug)]
struct Waiting {
    /// The consumer that delivered it.
    consumer: Arc<str>,
    seq: u64,
    /// The ack subject; empty for retained messages, which have no consumer.
    ack: Box<[u8]>,
}

impl Inflight {
    /// The packet identifier for a consumer's delivery. `None` leaves the message to a redelivery:
    /// `max` messages are unacked, or its PUBREL is in flight.
    pub(super) fn message(
        &mut self,
        consumer: &Arc<str>,
        delivered: Delivered,
        ack: &[u8],
        max: usize,
    ) -> Option<u16> {
        let tables = self.tables.get_or_insert_default();
        let key = (consumer.clone(), delivered.seq);
        let identifier = match tables.identifiers.get(&key) {
            Some(identifier) if tables.releases.contains_key(identifier) => return None,
            Some(identifier) => *identifier,
            None if tables.messages.len() >= max => return None,
            None => {
                let identifier = tables.free(&mut self.last)?;
                tables.identifiers.insert(key, identifier);
                identifier
            }
        };
        let waiting = Waiting { consumer: consumer.clone(), seq: delivered.seq, ack: ack.into() };
        tables.messages.insert(identifier, waiting);
        Some(identifier)
    }

    /// Assigns an identifier to a retained message. `consumer` is its subscription's pseudo name.
    pub(super) fn retained(&mut self, consumer: &Arc<str>) -> Option<u16> {
        let tables = self.tables.get_or_insert_default();
        let identifier = tables.free(&mut self.last)?;
        let seq = u64::from(identifier);
        tables.identifiers.insert((consumer.clone(), seq), identifier);
        let waiting = Waiting { consumer: consumer.clone(), seq, ack: Box::default() };
        tables.messages.insert(identifier, waiting);
        Some(identifier)
    }

    /// Whether a PUBLISH with this identifier is in flight.
    pub(super) fn awaits(&self, identifier: u16) -> bool {
        self.tables.as_ref().is_some_and(|tables| tables.messages.contains_key(&identifier))
    }

    /// Handles a PUBACK or PUBREC. Returns the message's ack subject; empty if it has none.
    pub(super) fn received(&mut self, identifier: u16) -> Box<[u8]> {
        let Some(tables) = &mut self.tables else { return Box::default() };
        let removed = tables.messages.remove(&identifier);
        self.forget(removed)
    }

    /// Tracks a PUBREL that is about to be stored, or that `consumer` has `delivered`.
    pub(super) fn release(
        &mut self,
        consumer: &Arc<str>,
        identifier: u16,
        delivered: Option<(Delivered, &[u8])>,
    ) {
        let tables = self.tables.get_or_insert_default();
        let (seq, ack) = delivered.map_or((0, &b""[..]), |(delivered, ack)| (delivered.seq, ack));
        let waiting = Waiting { consumer: consumer.clone(), seq, ack: ack.into() };
        if let Some(before) = tables.releases.insert(identifier, waiting) {
            tables.identifiers.remove(&(before.consumer, before.seq));
        }
        if seq > 0 {
            tables.identifiers.insert((consumer.clone(), seq), identifier);
        }
    }

    /// Handles a PUBCOMP. Returns the PUBREL's ack subject; empty if it has none.
    pub(super) fn completed(&mut self, identifier: u16) -> Box<[u8]> {
        let Some(tables) = &mut self.tables else { return Box::default() };
        let removed = tables.releases.remove(&identifier);
        self.forget(removed)
    }

    fn forget(&mut self, removed: Option<Waiting>) -> Box<[u8]> {
        let (Some(tables), Some(waiting)) = (&mut self.tables, removed) else {
            return Box::default();
        };
        tables.identifiers.remove(&(waiting.consumer, waiting.seq));
        if tables.messages.is_empty() && tables.releases.is_empty() {
            // Free the tables, to keep idle clients small.
            self.tables = None;
        }
        waiting.ack
    }

    /// Forgets the messages of a consumer that is gone.
    pub(super) fn end(&mut self, consumer: &str) {
        let Some(tables) = &mut self.tables else { return };
        tables.identifiers.retain(|(of, _), _| &**of != consumer);
        tables.messages.retain(|_, waiting| &*waiting.consumer != consumer);
    }

    /// Forgets retained messages. They are not redelivered, so no later connection would ack them.
    pub(super) fn end_retained(&mut self) {
        let Some(tables) = &mut self.tables else { return };
        for (_, waiting) in tables.messages.extract_if(|_, waiting| waiting.ack.is_empty()) {
            tables.identifiers.remove(&(waiting.consumer, waiting.seq));
        }
    }

    /// Forgets the message with this identifier, if it is a retained one.
    pub(super) fn end_one_retained(&mut self, identifier: u16) {
        let waiting = self.tables.as_ref().and_then(|tables| tables.messages.get(&identifier));
        if waiting.is_some_and(|waiting| waiting.ack.is_empty()) {
            self.received(identifier);
        }
    }

    /// Forgets everything.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Tables {
    fn free(&self, last: &mut u16) -> Option<u16> {
        if self.messages.len() + self.releases.len() >= usize::from(u16::MAX) {
            return None;
        }
        for _ in 0..u16::MAX {
            *last = last.checked_add(1).unwrap_or(1);
            if !self.messages.contains_key(last) && !self.releases.contains_key(last) {
                return Some(*last);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nth(seq: u64) -> Delivered {
        Delivered { seq, times: 1, pending: 0 }
    }

    #[test]
    fn a_message_keeps_its_identifier_until_it_is_confirmed() {
        let (mut inflight, consumer) = (Inflight::default(), Arc::from("c"));
        let mut send = |seq, max| inflight.message(&consumer, nth(seq), b"ack", max);
        assert_eq!((send(5, 2), send(6, 2), send(7, 2)), (Some(1), Some(2), None));
        assert_eq!(send(5, 2), Some(1), "sent again");
        assert_eq!(&*inflight.received(1), b"ack");
        assert_eq!(&*inflight.received(1), b"", "only once");
        assert_eq!(inflight.message(&consumer, nth(7), b"", 2), Some(3), "1 is not used at once");
        inflight.end("c");
        assert_eq!(&*inflight.received(2), b"");
    }

    #[test]
    fn a_released_message_is_not_sent_again() {
        let (mut inflight, consumer) = (Inflight::default(), Arc::from("c"));
        let releases = Arc::from("r");
        assert_eq!(inflight.message(&consumer, nth(1), b"ack", 9), Some(1));
        inflight.release(&releases, 1, None);
        assert_eq!(inflight.message(&consumer, nth(1), b"ack", 9), None);
        assert_eq!(&*inflight.received(1), b"ack");
        inflight.release(&releases, 1, Some((nth(4), b"rel")));
        assert_eq!(&*inflight.completed(1), b"rel");
        assert!(inflight.tables.is_none());
        assert_eq!(inflight.retained(&consumer), Some(2));
        assert_eq!(&*inflight.received(2), b"");
    }

    #[test]
    fn repeated_releases_take_no_room() {
        let (mut inflight, releases) = (Inflight::default(), Arc::from("r"));
        (1..100).for_each(|seq| inflight.release(&releases, 1, Some((nth(seq), b"rel"))));
        assert_eq!(inflight.tables.unwrap().identifiers.len(), 1);
    }

    #[test]
    fn identifiers_run_out_and_come_back() {
        let (mut inflight, consumer) = (Inflight::default(), Arc::from("c"));
        for seq in 1..=65535 {
            assert_eq!(inflight.message(&consumer, nth(seq), b"", usize::MAX), Some(seq as u16));
        }
        assert_eq!(inflight.retained(&consumer), None);
        inflight.received(300);
        assert_eq!(inflight.retained(&consumer), Some(300));
    }
}
