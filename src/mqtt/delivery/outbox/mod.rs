//! The messages on their way to a client: a queue in front of a window of unacked packets.
//!
//! Messages leave in the order in which they came, and keep their packet identifier until the
//! client acks them, also on a later connection. The streams have every message with QoS 1 or 2, so
//! the outbox holds one only while it waits for the window, and only up to a limit. For any other
//! it keeps the place in the queue, and has the consumer deliver it again.

mod completed;
mod gaps;
mod identifiers;
mod returning;
mod tables;
#[cfg(test)]
mod tests;

pub(crate) use identifiers::COUNTED_MAX;
pub(crate) use returning::Progress;

use super::writer::Outgoing;
use crate::base::Mono;
use crate::base::limits::{MQTT_QUEUE_MAX, MQTT_QUEUED_MAX};
use crate::base::small_map::SmallMap;
use crate::base::tally::Reservation;
use crate::wire::mqtt::Qos;
use completed::Completed;
use gaps::Followed;
use hashbrown::HashMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes that an entry counts besides its message.
const ENTRY_SIZE: usize = 256;
/// In place of an entry's number: the message is released, and has no entry any more.
const RELEASED: u64 = u64::MAX;

/// The connection, as the outbox sees it.
pub(crate) trait Sink {
    /// Most packets that the client may leave unacked.
    fn window(&self) -> usize;
    fn now(&self) -> Mono;
    /// Whether packets are sent again on the same connection. MQTT 5 forbids that.
    fn repeats(&self) -> bool;
    /// Whether the session outlives the connection.
    fn lasts(&self) -> bool;
    fn has_expired(&self, message: &Outgoing<'_>) -> bool;
    /// Sends a PUBLISH. Returns false if the client cannot get this message.
    fn publish(&mut self, message: &Outgoing<'_>, identifier: u16, dup: bool) -> bool;
    /// Sends a PUBREL.
    fn release(&mut self, identifier: u16);
    /// Tells a consumer that its delivery with this ack subject is done.
    fn ack(&mut self, subject: &[u8]);
    /// Has the message's consumer confirm its ack, before the client's next packet is read.
    fn ack_surely(&mut self, message: &Key);
    /// Has a consumer repeat its delivery with this ack subject.
    fn nak(&mut self, subject: &[u8]);
}

/// A consumer's name, and the sequence of one of its messages.
pub(crate) type Key = (Arc<str>, u64);

/// Where a message is stored.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// Nowhere, so it is not sent on a later connection.
    Nowhere,
    /// It is the retained message of `subject`, for the subscription `sid`.
    Retained { sid: Arc<str>, subject: Arc<[u8]>, seq: u64 },
    /// A consumer has delivered it, with this ack subject.
    Consumer { key: Key, ack: Box<[u8]> },
}

#[derive(Debug)]
enum Body {
    /// It came on an earlier connection, and not yet on this one.
    Absent,
    /// There was no room for it.
    Dropped,
    /// Its consumer was asked for it at this time.
    Asked(Mono),
    Held(Box<Outgoing<'static>>),
    /// It was sent on this connection.
    Sent,
}

#[derive(Debug)]
struct Entry {
    source: Source,
    body: Body,
    qos: Qos,
    /// 0 until it is sent.
    identifier: u16,
    /// The client may have got it before.
    dup: bool,
    size: usize,
}

/// A PUBREL that awaits its PUBCOMP.
#[derive(Debug, Default)]
struct Release {
    /// The ack subject of its stored copy; empty until that is delivered.
    ack: Box<[u8]>,
    /// The released message, which its consumer may deliver once more.
    message: Option<Key>,
    /// The sequence of its stored copy, once it was delivered on this connection; otherwise 0.
    seq: u64,
    /// Whether it was sent on this connection.
    is_sent: bool,
    /// Its place among the session's PUBRELs. Clients may hand a message over at its PUBREL.
    number: u64,
}

/// The messages and PUBRELs that a session's client has not acked.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// `None` while all is acked, to keep idle clients small.
    tables: Option<Box<Tables>>,
    completed: Option<Box<Completed>>,
    /// The consumers that have delivered on this connection, by name.
    followed: SmallMap<Box<str>, Followed>,
    /// The last counted identifier. Counting on from it avoids reusing a freed one at once.
    last: u16,
    /// No message leaves until [`Self::resume`].
    is_paused: bool,
    /// No PUBREL leaves until [`Self::restart`] either, since new deliveries overtake repeated ones.
    is_returning: bool,
    /// Repeated deliveries that a recall still waits for.
    expected: u32,
}

#[derive(Debug, Default)]
struct Tables {
    /// By their number, which is their place in the queue.
    entries: BTreeMap<u64, Entry>,
    next: u64,
    /// Entries below this number were sent on this connection.
    cursor: u64,
    /// Live messages with QoS 0 wait until the cursor is here, behind older retained ones.
    barrier: u64,
    /// Entries from this number on wait for deliveries that were lost before them.
    gap: Option<u64>,
    by_identifier: HashMap<u16, u64>,
    /// The numbers of entries, or [`RELEASED`].
    by_key: HashMap<Key, u64>,
    releases: HashMap<u16, Release>,
    /// The numbers of the last PUBREL, and of the last one that was sent.
    last_release: u64,
    last_sent_release: u64,
    /// Entries that are [`Body::Sent`].
    unacked: usize,
    /// The size of those that are [`Body::Held`].
    bytes: usize,
    /// What the places count against their account while the client is away.
    charge: Option<Reservation>,
}

impl Outbox {
    /// Queues or sends a consumer's delivery. `again` tells that it is not the first one.
    pub(crate) fn delivered(
        &mut self,
        key: Key,
        ack: &[u8],
        again: bool,
        mut message: Outgoing<'_>,
        sink: &mut impl Sink,
    ) {
        if again && self.has_completed(&key) {
            self.expected = self.expected.saturating_sub(1);
            return sink.ack(ack);
        }
        let tables = self.tables.get_or_insert_default();
        let has_room = tables.bytes < MQTT_QUEUE_MAX;
        let Some(&number) = tables.by_key.get(&key) else {
            self.expected = self.expected.saturating_sub(again.into());
            if tables.entries.len() >= MQTT_QUEUED_MAX {
                // Without an ack, its consumer delivers it again.
                return;
            }
            let goes_now = !self.is_paused
                && tables.gap.is_none()
                && tables.cursor == tables.next
                && tables.has_window(sink);
            let number = tables.push(Source::Consumer { key, ack: ack.into() }, &message, again);
            if goes_now
                && tables
                    .entries
                    .get(&number)
                    .is_some_and(|entry| !tables.awaits_identifier(entry, sink))
            {
                tables.send(number, &message, &mut self.last, sink);
            } else if has_room {
                tables.hold(number, message);
            }
            return;
        };
        let has_spare_room = tables.bytes < 2 * MQTT_QUEUE_MAX;
        let is_next =
            tables.entries.range(tables.cursor..).next().is_some_and(|(n, _)| *n == number);
        let Some(entry) = tables.entries.get_mut(&number) else {
            // The message is released, and its ack got lost with a connection or a server.
            self.expected = self.expected.saturating_sub(again.into());
            return sink.ack(ack);
        };
        if entry.identifier > 0 {
            // The client expects the same packet, also if it has lowered the QoS since.
            message.qos = message.qos.max(entry.qos);
        }
        if let Source::Consumer { ack: known, .. } = &mut entry.source {
            *known = ack.into();
        }
        if matches!(entry.body, Body::Absent) {
            self.expected = self.expected.saturating_sub(1);
            (entry.body, entry.qos) = (Body::Dropped, message.qos);
            entry.size = ENTRY_SIZE + message.size();
        }
        match entry.body {
            Body::Sent if sink.repeats() => {
                sink.publish(&message, entry.identifier, true);
            }
            // What comes may be larger than what was asked for, if its stream was replaced.
            Body::Asked(_) if has_spare_room || is_next => tables.hold(number, message),
            Body::Asked(_) => entry.body = Body::Dropped,
            Body::Dropped if has_room => tables.hold(number, message),
            _ => {}
        }
    }

    fn has_completed(&self, key: &Key) -> bool {
        self.completed.as_ref().is_some_and(|completed| completed.contains(key))
    }

    /// Queues a retained message, or a live one with QoS 0. The caller bounds [`Self::bytes`].
    pub(crate) fn queue(&mut self, source: Source, message: Outgoing<'_>) {
        let tables = self.tables.get_or_insert_default();
        let number = tables.push(source, &message, false);
        tables.hold(number, message);
        tables.barrier = tables.next;
    }

    /// Whether live messages with QoS 0 must be [queued](Self::queue) to keep their order.
    #[inline]
    pub(crate) fn holds_back(&self) -> bool {
        self.is_paused || self.tables.as_ref().is_some_and(|tables| tables.cursor < tables.barrier)
    }

    /// The size of the messages in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.tables.as_ref().map_or(0, |tables| tables.bytes)
    }

    /// How many more messages could leave at once.
    pub(crate) fn room(&self, window: usize) -> usize {
        let taken = self.tables.as_ref().map_or(0, |all| all.entries.len() + all.releases.len());
        if self.is_paused { 0 } else { window.saturating_sub(taken) }
    }

    /// Sends what the window allows.
    #[inline]
    pub(crate) fn pump(&mut self, sink: &mut impl Sink) {
        let Some(tables) = self.tables.as_mut().filter(|_| !self.is_paused) else { return };
        while tables.step(&mut self.last, sink) {}
        if tables.entries.is_empty() && tables.releases.is_empty() && tables.gap.is_none() {
            self.tables = None;
        }
    }

    /// The QoS of the unfinished delivery that this connection has seen with this identifier.
    pub(crate) fn qos_of(&self, identifier: u16) -> Option<Qos> {
        let tables = self.tables.as_ref()?;
        match tables.by_identifier.get(&identifier).and_then(|number| tables.entries.get(number)) {
            Some(entry) => matches!(entry.body, Body::Sent).then_some(entry.qos),
            None => tables.releases.get(&identifier)?.is_sent.then_some(2),
        }
    }

    /// Handles a PUBACK, or a PUBREC that refuses the message.
    pub(crate) fn acked(&mut self, identifier: u16, sink: &mut impl Sink) {
        let Some(tables) = &mut self.tables else { return };
        if let Some(&number) = tables.by_identifier.get(&identifier) {
            tables.finish(number, sink);
        }
    }

    /// Handles a PUBREC. Returns where the message is from; `None` if no message with QoS 2 has this
    /// identifier.
    pub(crate) fn received(&mut self, identifier: u16, sink: &mut impl Sink) -> Option<Source> {
        let tables = self.tables.as_mut()?;
        let number = *tables.by_identifier.get(&identifier)?;
        tables.entries.get(&number).filter(|entry| entry.qos == 2)?;
        let source = tables.remove(number)?.source;
        tables.forget_release(identifier);
        tables.release(identifier);
        if let Source::Consumer { key, .. } = &source {
            tables.supersede(key.clone(), identifier, sink);
            sink.ack_surely(key);
        }
        Some(source)
    }

    /// Whether a PUBREL with this identifier awaits its PUBCOMP.
    pub(crate) fn is_releasing(&self, identifier: u16) -> bool {
        self.tables.as_ref().is_some_and(|tables| tables.releases.contains_key(&identifier))
    }

    /// Sends a PUBREL that its consumer has delivered from `seq`. It releases `message`.
    pub(crate) fn release(
        &mut self,
        identifier: u16,
        message: Option<Key>,
        (seq, ack): (u64, &[u8]),
        again: bool,
        sink: &mut impl Sink,
    ) {
        if again && message.as_ref().is_some_and(|key| self.has_completed(key)) {
            self.expected = self.expected.saturating_sub(1);
            return sink.ack(ack);
        }
        let tables = self.tables.get_or_insert_default();
        // PUBRELs are stored in order, so the earlier ones are stored, and their delivery was lost.
        // Those of a returning client are on their way.
        if !self.is_returning
            && let Some(number) = tables.releases.get(&identifier).map(|release| release.number)
        {
            if number > tables.last_sent_release + 1 {
                tables.send_releases(number, sink);
            }
            tables.last_sent_release = tables.last_sent_release.max(number);
        }
        let is_known = tables.releases.get(&identifier).is_some_and(|one| one.message.is_some());
        if let Some(key) = message.as_ref().filter(|_| !is_known || self.is_returning) {
            // The connection that got its PUBREC may have ended before that.
            sink.ack_surely(key);
        }
        if let Some(key) = message.filter(|_| !is_known) {
            tables.supersede(key, identifier, sink);
        }
        let release = tables.release(identifier);
        release.ack = ack.into();
        let is_first = std::mem::replace(&mut release.seq, seq) != seq;
        self.expected = self.expected.saturating_sub((is_first && again).into());
        if !self.is_returning && (!std::mem::replace(&mut release.is_sent, true) || sink.repeats())
        {
            sink.release(identifier);
        }
    }

    /// Handles a PUBCOMP.
    pub(crate) fn completed(&mut self, identifier: u16, sink: &mut impl Sink) {
        if let Some(release) = self.tables.as_mut().and_then(|all| all.forget_release(identifier)) {
            sink.ack(&release.ack);
            if let Some(key) = release.message {
                self.completed.get_or_insert_default().insert(key, sink.now());
            }
        }
    }

    /// Forgets the messages of a subscription that has ended. With `completes`, those that were
    /// sent keep their place in the window until the client acks them. Those with QoS 2 always keep their
    /// identifiers.
    pub(crate) fn end(&mut self, is_its: impl Fn(&Source) -> bool, completes: bool) {
        let Some(tables) = &mut self.tables else { return };
        for number in tables.numbers(|entry| is_its(&entry.source)) {
            match tables.entries.get_mut(&number) {
                Some(entry)
                    if completes && matches!(entry.body, Body::Sent)
                        || entry.qos == 2 && entry.identifier > 0 =>
                {
                    let source = std::mem::replace(&mut entry.source, Source::Nowhere);
                    if let Source::Consumer { key, .. } = source {
                        tables.by_key.remove(&key);
                    }
                    tables.unload(number);
                }
                _ => drop(tables.remove(number)),
            }
        }
    }

    /// Takes the messages of a subscription that were sent for acked.
    pub(crate) fn presume_acked(&mut self, is_its: impl Fn(&Source) -> bool, sink: &mut impl Sink) {
        let Some(tables) = &mut self.tables else { return };
        let is_sent = |entry: &Entry| matches!(entry.body, Body::Sent) && is_its(&entry.source);
        for number in tables.numbers(is_sent) {
            tables.finish(number, sink);
        }
    }

    /// Forgets the messages of consumers that other clients share, and returns their ack subjects.
    /// Those that were sent stay, unless the client `has_left`.
    pub(crate) fn give_back(
        &mut self,
        is_shared: impl Fn(&str) -> bool,
        has_left: bool,
    ) -> Vec<Box<[u8]>> {
        let Some(tables) = &mut self.tables else { return Vec::new() };
        let numbers = tables.numbers(|entry| {
            (has_left || !matches!(entry.body, Body::Sent))
                && entry.key().is_some_and(|key| is_shared(&key.0))
        });
        let ack = |entry: Entry| match entry.source {
            Source::Consumer { ack, .. } => Some(ack),
            _ => None,
        };
        numbers.into_iter().filter_map(|number| ack(tables.remove(number)?)).collect()
    }

    /// Stops sending messages. Returns the place of the next one that comes.
    pub(crate) fn pause(&mut self) -> u64 {
        self.is_paused = true;
        self.tables.as_ref().map_or(0, |tables| tables.next)
    }

    /// Among the messages that came since a [pause](Self::pause), puts the retained ones first.
    pub(crate) fn put_retained_first(&mut self, since: u64) {
        let Some(tables) = &mut self.tables else { return };
        let is_live = |entry: &Entry| !matches!(entry.source, Source::Retained { .. });
        let live: Vec<_> = tables
            .entries
            .range(since..)
            .filter(|(_, entry)| is_live(entry))
            .map(|(number, _)| *number)
            .collect();
        for number in live {
            if let Some(entry) = tables.entries.remove(&number) {
                tables.insert(entry);
            }
        }
        tables.barrier = tables.next;
    }

    /// Goes on after [`Self::pause`].
    pub(crate) fn resume(&mut self) {
        self.is_paused = false;
    }
}

impl Source {
    /// The bytes that it may be the only one to hold.
    fn size(&self) -> usize {
        match self {
            Self::Retained { sid, subject, .. } => sid.len() + subject.len(),
            Self::Consumer { ack, .. } => ack.len(),
            Self::Nowhere => 0,
        }
    }

    /// Whether the message is for the subscription `sid`, which has this `consumer`.
    pub(crate) fn is_of(&self, sid: &str, consumer: &str) -> bool {
        match self {
            Self::Retained { sid: of, .. } => **of == *sid,
            Self::Consumer { key, .. } => *key.0 == *consumer,
            Self::Nowhere => false,
        }
    }
}

impl Entry {
    fn key(&self) -> Option<&Key> {
        match &self.source {
            Source::Consumer { key, .. } => Some(key),
            _ => None,
        }
    }
}
