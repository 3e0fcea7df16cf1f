//! The messages on their way to a client: a queue in front of a window of unacked packets.
//!
//! Messages leave in the order in which they came, and keep their packet identifier until the
//! client acks them, also on a later connection. The streams have every message with QoS 1 or 2, so
//! the outbox holds one only while it waits for the window, and only up to a limit. For any other
//! it keeps the place in the queue, and has the consumer deliver it again.

use super::writer::Outgoing;
use crate::base::Mono;
use crate::base::limits::MQTT_QUEUE_MAX;
use crate::wire::mqtt::Qos;
use hashbrown::HashMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A message that does not come this long after it was asked for has left its stream.
const PATIENCE: Duration = Duration::from_secs(5);
/// Bytes that an entry counts besides its message.
const ENTRY_SIZE: usize = 256;

/// The connection, as the outbox sees it.
pub(super) trait Sink {
    /// Most packets that the client may leave unacked.
    fn window(&self) -> usize;
    fn now(&self) -> Mono;
    /// Whether packets are sent again on the same connection. MQTT 5 forbids that.
    fn repeats(&self) -> bool;
    /// Sends a PUBLISH. Returns false if the client cannot get this message.
    fn publish(&mut self, message: &Outgoing<'_>, identifier: u16, dup: bool) -> bool;
    /// Sends a PUBREL.
    fn release(&mut self, identifier: u16);
    /// Tells a consumer that its delivery with this ack subject is done.
    fn ack(&mut self, subject: &[u8]);
    /// Has a consumer repeat its delivery with this ack subject.
    fn nak(&mut self, subject: &[u8]);
}

/// A consumer's name, and the sequence of one of its messages.
pub(super) type Key = (Arc<str>, u64);

/// Where a message is stored.
#[derive(Clone, Debug)]
pub(super) enum Source {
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
    /// Whether it was sent on this connection.
    is_sent: bool,
}

/// The messages and PUBRELs that a session's client has not acked.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// `None` while all is acked, to keep idle clients small.
    tables: Option<Box<Tables>>,
    /// The last identifier assigned. Counting on from it avoids reusing a freed one at once.
    last: u16,
    /// No message leaves until [`Self::resume`].
    is_paused: bool,
    /// Repeated deliveries that a returning client still waits for.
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
    by_identifier: HashMap<u16, u64>,
    /// A number without an entry is that of a released message.
    by_key: HashMap<Key, u64>,
    releases: HashMap<u16, Release>,
    /// Entries that are [`Body::Sent`].
    unacked: usize,
    /// The size of those that are [`Body::Held`].
    bytes: usize,
}

impl Outbox {
    /// Queues or sends a consumer's delivery. `again` tells that it is not the first one.
    pub(super) fn delivered(
        &mut self,
        key: Key,
        ack: &[u8],
        again: bool,
        message: Outgoing<'_>,
        sink: &mut impl Sink,
    ) {
        let tables = self.tables.get_or_insert_default();
        let has_room = tables.bytes < MQTT_QUEUE_MAX;
        let Some(&number) = tables.by_key.get(&key) else {
            self.expected = self.expected.saturating_sub(again.into());
            let goes_now =
                !self.is_paused && tables.cursor == tables.next && tables.has_window(sink);
            let number = tables.push(Source::Consumer { key, ack: ack.into() }, &message, again);
            if goes_now {
                tables.send(number, &message, &mut self.last, sink);
            } else if has_room {
                tables.hold(number, message);
            }
            return;
        };
        let Some(entry) = tables.entries.get_mut(&number) else { return };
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
            Body::Asked(_) => tables.hold(number, message),
            Body::Dropped if has_room => tables.hold(number, message),
            _ => {}
        }
    }

    /// Queues a retained message, or a live one with QoS 0. The caller bounds [`Self::bytes`].
    pub(super) fn queue(&mut self, source: Source, message: Outgoing<'_>) {
        let tables = self.tables.get_or_insert_default();
        let number = tables.push(source, &message, false);
        tables.hold(number, message);
        tables.barrier = tables.next;
    }

    /// Whether live messages with QoS 0 must be [queued](Self::queue) to keep their order.
    #[inline]
    pub(super) fn holds_back(&self) -> bool {
        self.is_paused || self.tables.as_ref().is_some_and(|tables| tables.cursor < tables.barrier)
    }

    /// The size of the messages in memory.
    pub(super) fn bytes(&self) -> usize {
        self.tables.as_ref().map_or(0, |tables| tables.bytes)
    }

    /// How many more messages could leave at once.
    pub(super) fn room(&self, window: usize) -> usize {
        let taken = self.tables.as_ref().map_or(0, |all| all.entries.len() + all.releases.len());
        if self.is_paused { 0 } else { window.saturating_sub(taken) }
    }

    /// Sends what the window allows.
    #[inline]
    pub(super) fn pump(&mut self, sink: &mut impl Sink) {
        let Some(tables) = self.tables.as_mut().filter(|_| !self.is_paused) else { return };
        while tables.step(&mut self.last, sink) {}
        if tables.entries.is_empty() && tables.releases.is_empty() {
            self.tables = None;
        }
    }

    /// Handles a PUBACK, or a PUBREC that refuses the message.
    pub(super) fn acked(&mut self, identifier: u16, sink: &mut impl Sink) {
        let Some(tables) = &mut self.tables else { return };
        if let Some(&number) = tables.by_identifier.get(&identifier) {
            tables.finish(number, sink);
        }
    }

    /// Handles a PUBREC. Returns the message's ack subject, which is empty if it has none; `None`
    /// if no message with QoS 2 has this identifier.
    pub(super) fn received(&mut self, identifier: u16) -> Option<Box<[u8]>> {
        let tables = self.tables.as_mut()?;
        let number = *tables.by_identifier.get(&identifier)?;
        tables.entries.get(&number).filter(|entry| entry.qos == 2)?;
        let (message, ack) = match tables.remove(number)?.source {
            Source::Consumer { key, ack } => {
                tables.by_key.insert(key.clone(), number);
                (Some(key), ack)
            }
            _ => Default::default(),
        };
        tables.forget_release(identifier);
        tables.releases.insert(identifier, Release { message, ..Release::default() });
        Some(ack)
    }

    /// Whether a PUBREL with this identifier awaits its PUBCOMP.
    pub(super) fn is_releasing(&self, identifier: u16) -> bool {
        self.tables.as_ref().is_some_and(|tables| tables.releases.contains_key(&identifier))
    }

    /// Sends a PUBREL that its consumer has delivered.
    pub(super) fn release(
        &mut self,
        identifier: u16,
        ack: &[u8],
        again: bool,
        sink: &mut impl Sink,
    ) {
        let release = self.tables.get_or_insert_default().releases.entry(identifier).or_default();
        release.ack = ack.into();
        let is_first = !std::mem::replace(&mut release.is_sent, true);
        self.expected = self.expected.saturating_sub((is_first && again).into());
        if is_first || sink.repeats() {
            sink.release(identifier);
        }
    }

    /// Handles a PUBCOMP.
    pub(super) fn completed(&mut self, identifier: u16, sink: &mut impl Sink) {
        if let Some(release) = self.tables.as_mut().and_then(|all| all.forget_release(identifier)) {
            sink.ack(&release.ack);
        }
    }

    /// Forgets the messages of a subscription that has ended. With `completes`, those that were
    /// sent keep their place in the window until the client acks them.
    pub(super) fn end(&mut self, is_its: impl Fn(&Source) -> bool, completes: bool) {
        let Some(tables) = &mut self.tables else { return };
        for number in tables.numbers(|entry| is_its(&entry.source)) {
            match tables.entries.get_mut(&number) {
                Some(entry) if completes && matches!(entry.body, Body::Sent) => {
                    let source = std::mem::replace(&mut entry.source, Source::Nowhere);
                    if let Source::Consumer { key, .. } = source {
                        tables.by_key.remove(&key);
                    }
                }
                _ => drop(tables.remove(number)),
            }
        }
    }

    /// Forgets the messages of consumers that other clients share, and returns their ack subjects.
    /// Those that were sent stay, unless the client `has_left`.
    pub(super) fn give_back(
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

    /// Stops sending messages.
    pub(super) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Goes on after [`Self::pause`].
    pub(super) fn resume(&mut self) {
        self.is_paused = false;
    }
}

/// A session from one connection to the next.
impl Outbox {
    /// Frees the messages at the end of a connection. Their places and identifiers stay.
    pub(super) fn rewind(&mut self) {
        (self.is_paused, self.expected) = (false, 0);
        let Some(tables) = &mut self.tables else { return };
        let is_fleeting = |entry: &Entry| entry.qos == 0 || matches!(entry.source, Source::Nowhere);
        for number in tables.numbers(is_fleeting) {
            tables.remove(number);
        }
        tables.entries.values_mut().for_each(|entry| entry.body = Body::Absent);
        tables.releases.values_mut().for_each(|release| release.is_sent = false);
        (tables.cursor, tables.barrier, tables.unacked, tables.bytes) = (0, 0, 0, 0);
    }

    /// The consumers' messages that have a packet identifier, in their order.
    pub(super) fn identified(&self) -> impl Iterator<Item = (&Key, u16)> {
        let entries = self.tables.iter().flat_map(|tables| tables.entries.values());
        entries.filter_map(|entry| Some((entry.key()?, entry.identifier))).filter(|(_, id)| *id > 0)
    }

    /// Restores one of [`Self::identified`] from a record, unless it collides with another.
    pub(super) fn restore(&mut self, key: Key, identifier: u16) {
        let tables = self.tables.get_or_insert_default();
        if identifier == 0
            || tables.by_identifier.contains_key(&identifier)
            || tables.by_key.contains_key(&key)
        {
            return;
        }
        let source = Source::Consumer { key, ack: Box::default() };
        tables.insert(Entry { source, body: Body::Absent, qos: 1, identifier, dup: true, size: 0 });
        self.last = identifier;
    }

    /// What has come of each consumer's messages on this connection.
    pub(super) fn progress(&self) -> HashMap<Arc<str>, Progress> {
        let mut all = HashMap::<Arc<str>, Progress>::new();
        for entry in self.tables.iter().flat_map(|tables| tables.entries.values()) {
            let Some((name, seq)) = entry.key() else { continue };
            let progress = all.entry(name.clone()).or_default();
            match entry.body {
                Body::Absent => progress.absent.push(*seq),
                _ => progress.present.push(*seq),
            }
        }
        all
    }

    /// Sets how many repeated deliveries a returning client waits for.
    pub(super) fn expect(&mut self, count: usize) {
        self.expected = u32::try_from(count).unwrap_or(u32::MAX);
    }

    /// Whether some of those have not come.
    pub(super) fn is_expecting(&self) -> bool {
        self.expected > 0
    }

    /// The retained messages of an earlier connection, with their numbers.
    pub(super) fn absent_retained(&self) -> Vec<(u64, Source)> {
        let entries = self.tables.iter().flat_map(|tables| &tables.entries);
        let absent = entries
            .filter(|(_, entry)| entry.key().is_none() && matches!(entry.body, Body::Absent));
        absent.map(|(number, entry)| (*number, entry.source.clone())).collect()
    }

    /// Supplies one of [`Self::absent_retained`].
    pub(super) fn supply(&mut self, number: u64, message: Outgoing<'_>) {
        if let Some(tables) = &mut self.tables {
            tables.hold(number, message);
        }
    }

    /// Ends the pause of a returning client. What was sent before goes first, then the rest in the
    /// order of the stream. What has not come is no longer in its stream.
    pub(super) fn restart(&mut self, sink: &mut impl Sink) {
        (self.is_paused, self.expected) = (false, 0);
        let Some(tables) = &mut self.tables else { return };
        for (identifier, release) in tables.releases.iter_mut().filter(|(_, one)| !one.is_sent) {
            release.is_sent = true;
            sink.release(*identifier);
        }
        for number in tables.numbers(|entry| matches!(entry.body, Body::Absent)) {
            tables.remove(number);
        }
        let mut entries: Vec<Entry> = std::mem::take(&mut tables.entries).into_values().collect();
        entries.sort_by_key(|entry| match &entry.source {
            _ if entry.identifier > 0 => (0, 0),
            Source::Retained { .. } => (1, 0),
            Source::Consumer { key, .. } => (2, key.1),
            Source::Nowhere => (3, 0),
        });
        for entry in entries {
            let is_barrier = entry.key().is_none();
            tables.insert(entry);
            if is_barrier {
                tables.barrier = tables.next;
            }
        }
    }
}

/// The sequences of a consumer's messages in an outbox.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Those that came on this connection.
    pub(super) present: Vec<u64>,
    /// Those that came only on an earlier one.
    pub(super) absent: Vec<u64>,
}

impl Entry {
    fn key(&self) -> Option<&Key> {
        match &self.source {
            Source::Consumer { key, .. } => Some(key),
            _ => None,
        }
    }
}

impl Tables {
    fn has_window(&self, sink: &impl Sink) -> bool {
        self.unacked + self.releases.len() < sink.window()
    }

    fn numbers(&self, wanted: impl Fn(&Entry) -> bool) -> Vec<u64> {
        self.entries.iter().filter(|(_, entry)| wanted(entry)).map(|(number, _)| *number).collect()
    }

    fn push(&mut self, source: Source, message: &Outgoing<'_>, dup: bool) -> u64 {
        let (qos, size) = (message.qos, ENTRY_SIZE + message.size());
        self.insert(Entry { source, body: Body::Dropped, qos, identifier: 0, dup, size })
    }

    fn insert(&mut self, entry: Entry) -> u64 {
        let number = self.next;
        self.next += 1;
        if let Some(key) = entry.key() {
            self.by_key.insert(key.clone(), number);
        }
        if entry.identifier > 0 {
            self.by_identifier.insert(entry.identifier, number);
        }
        self.entries.insert(number, entry);
        number
    }

    fn hold(&mut self, number: u64, message: Outgoing<'_>) {
        if let Some(entry) = self.entries.get_mut(&number) {
            debug_assert!(!matches!(entry.body, Body::Held(_) | Body::Sent));
            entry.qos = message.qos;
            entry.body = Body::Held(Box::new(message.into_owned()));
            self.bytes += entry.size;
        }
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        match entry.body {
            Body::Held(_) => self.bytes -= entry.size,
            Body::Sent => self.unacked -= 1,
            _ => {}
        }
        self.by_identifier.remove(&entry.identifier);
        if let Some(key) = entry.key() {
            self.by_key.remove(key);
        }
        Some(entry)
    }

    /// Removes an entry, and acks it to its consumer.
    fn finish(&mut self, number: u64, sink: &mut impl Sink) {
        if let Some(Entry { source: Source::Consumer { ack, .. }, .. }) = self.remove(number) {
            sink.ack(&ack);
        }
    }

    fn forget_release(&mut self, identifier: u16) -> Option<Release> {
        let release = self.releases.remove(&identifier)?;
        if let Some(key) = &release.message {
            self.by_key.remove(key);
        }
        Some(release)
    }

    /// Handles the first entry that waits. Returns whether the next one may follow.
    fn step(&mut self, last: &mut u16, sink: &mut impl Sink) -> bool {
        let has_window = self.has_window(sink);
        let Some((&number, entry)) = self.entries.range_mut(self.cursor..).next() else {
            self.cursor = self.next;
            return false;
        };
        if entry.qos > 0 && !has_window {
            return false;
        }
        match std::mem::replace(&mut entry.body, Body::Dropped) {
            Body::Held(message) => {
                self.bytes -= entry.size;
                self.send(number, &message, last, sink);
            }
            Body::Asked(at) if sink.now().since(at) < PATIENCE => {
                entry.body = Body::Asked(at);
                return false;
            }
            Body::Dropped => {
                self.ask(sink);
                return false;
            }
            _ => drop(self.remove(number)),
        }
        true
    }

    /// Asks for the dropped messages at the front of the queue.
    fn ask(&mut self, sink: &mut impl Sink) {
        let mut bytes = 0;
        for (_, entry) in self.entries.range_mut(self.cursor..) {
            let (Body::Dropped, Source::Consumer { ack, .. }) = (&entry.body, &entry.source) else {
                return;
            };
            sink.nak(ack);
            entry.body = Body::Asked(sink.now());
            bytes += entry.size;
            if bytes >= MQTT_QUEUE_MAX / 2 {
                return;
            }
        }
    }

    /// Sends the first entry that waits.
    fn send(&mut self, number: u64, message: &Outgoing<'_>, last: &mut u16, sink: &mut impl Sink) {
        self.cursor = number + 1;
        let Some(entry) = self.entries.get_mut(&number) else { return };
        let dup = entry.dup || entry.identifier > 0;
        if entry.qos > 0 && entry.identifier == 0 {
            // Entries with an identifier are sent first, so the window leaves a free one.
            let is_free =
                |id: &u16| !self.by_identifier.contains_key(id) && !self.releases.contains_key(id);
            let Some(free) = (*last..u16::MAX).chain(0..*last).map(|id| id + 1).find(is_free)
            else {
                return drop(self.remove(number));
            };
            (entry.identifier, *last) = (free, free);
            self.by_identifier.insert(free, number);
        }
        if sink.publish(message, entry.identifier, dup && entry.qos > 0) && entry.qos > 0 {
            entry.body = Body::Sent;
            self.unacked += 1;
        } else {
            self.finish(number, sink);
        }
    }
}
