//! The entries of an outbox: how they are added, sent and removed.

use super::{Body, ENTRY_SIZE, Entry, Key, Outgoing, RELEASED, Release, Sink, Source, Tables};
use crate::base::limits::MQTT_QUEUE_MAX;
use crate::base::long_step;
use crate::base::sorted::Sort as _;
use hashbrown::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// A message that does not come this long after it was asked for has left its stream.
const PATIENCE: Duration = Duration::from_secs(5);

impl Tables {
    pub(super) fn has_window(&self, sink: &impl Sink) -> bool {
        self.unacked + self.releases.len() < sink.window()
    }

    pub(super) fn numbers(&self, wanted: impl Fn(&Entry) -> bool) -> Vec<u64> {
        long_step::count(self.entries.len() / 16);
        self.entries.iter().filter(|(_, entry)| wanted(entry)).map(|(number, _)| *number).collect()
    }

    pub(super) fn push(&mut self, source: Source, message: &Outgoing<'_>, dup: bool) -> u64 {
        let (qos, size) = (message.qos, ENTRY_SIZE + message.size());
        self.insert(Entry { source, body: Body::Dropped, qos, identifier: 0, dup, size })
    }

    pub(super) fn insert(&mut self, entry: Entry) -> u64 {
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

    /// Sorts the entries from this number on, of which this connection has sent none. Those that an
    /// earlier one has sent go first, and the consumers' messages in the order of the stream.
    pub(super) fn sort_from(&mut self, number: u64) {
        let mut entries: Vec<_> = self.entries.split_off(&number).into_iter().collect();
        long_step::count(entries.len() / 4);
        // The sequences and places of those that were sent, by consumer.
        let mut sent = HashMap::<Arc<str>, Vec<(u64, u64)>>::new();
        for (place, entry) in entries.iter().filter(|(_, entry)| entry.identifier > 0) {
            if let Some((name, seq)) = entry.key() {
                sent.entry(name.clone()).or_default().push((*seq, *place));
            }
        }
        entries.order_by_cached_key(|(place, entry)| match &entry.source {
            _ if entry.identifier > 0 => (0, *place, u64::MAX),
            Source::Retained { .. } => (1, 0, 0),
            // A message before one that was sent has lost its ack or its PUBREL, and keeps its turn.
            Source::Consumer { key: (name, seq), .. } => {
                let sent = sent.get(name).map_or(&[][..], Vec::as_slice);
                match sent.get(sent.partition_point(|(earlier, _)| earlier < seq)) {
                    Some((_, later)) => (0, *later, *seq),
                    None => (2, 0, *seq),
                }
            }
            Source::Nowhere => (3, 0, 0),
        });
        for (_, entry) in entries {
            let is_barrier = entry.key().is_none();
            self.insert(entry);
            if is_barrier {
                self.barrier = self.next;
            }
        }
    }

    pub(super) fn hold(&mut self, number: u64, message: Outgoing<'_>) {
        if let Some(entry) = self.entries.get_mut(&number) {
            debug_assert!(!matches!(entry.body, Body::Held(_) | Body::Sent));
            (entry.qos, entry.size) = (message.qos, ENTRY_SIZE + message.size());
            entry.body = Body::Held(Box::new(message.into_owned()));
            self.bytes += entry.size;
        }
    }

    /// Frees the message of an entry that this connection has not sent, as if it had not come.
    pub(super) fn unload(&mut self, number: u64) {
        let unsent = self.entries.get_mut(&number).filter(|it| !matches!(it.body, Body::Sent));
        if let Some(entry) = unsent
            && let Body::Held(_) = std::mem::replace(&mut entry.body, Body::Absent)
        {
            self.bytes -= entry.size;
        }
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Entry> {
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
    pub(super) fn finish(&mut self, number: u64, sink: &mut impl Sink) {
        if let Some(Entry { source: Source::Consumer { ack, .. }, .. }) = self.remove(number) {
            sink.ack(&ack);
        }
    }

    /// Notes that the PUBREL with this identifier has taken the place of a consumer's message.
    pub(super) fn supersede(&mut self, key: Key, identifier: u16, sink: &mut impl Sink) {
        if let Some(&number) = self.by_key.get(&key) {
            self.finish(number, sink);
        }
        self.by_key.insert(key.clone(), RELEASED);
        self.release(identifier).message = Some(key);
    }

    /// The PUBREL with this identifier; a new one comes after all others.
    pub(super) fn release(&mut self, identifier: u16) -> &mut Release {
        self.releases.entry(identifier).or_insert_with(|| {
            self.last_release += 1;
            Release { number: self.last_release, ..Release::default() }
        })
    }

    /// Sends the PUBRELs below this number that the connection has not seen, in their order.
    pub(super) fn send_releases(&mut self, below: u64, sink: &mut impl Sink) {
        long_step::count(self.releases.len() / 16);
        let is_due = |release: &Release| !release.is_sent && release.number < below;
        let mut unsent: Vec<_> = self.releases.iter_mut().filter(|(_, one)| is_due(one)).collect();
        unsent.order_by_key(|(_, release)| release.number);
        for (identifier, release) in unsent {
            release.is_sent = true;
            sink.release(*identifier);
        }
    }

    pub(super) fn forget_release(&mut self, identifier: u16) -> Option<Release> {
        let release = self.releases.remove(&identifier)?;
        if let Some(key) = &release.message {
            self.by_key.remove(key);
        }
        Some(release)
    }

    /// Handles the first entry that waits. Returns whether the next one may follow.
    pub(super) fn step(&mut self, last: &mut u16, sink: &mut impl Sink) -> bool {
        let has_window = self.has_window(sink);
        let Some((&number, entry)) = self.entries.range(self.cursor..).next() else {
            self.cursor = self.next;
            return false;
        };
        let is_behind_gap = self.gap.is_some_and(|gap| number >= gap);
        if is_behind_gap || entry.qos > 0 && !has_window || self.awaits_identifier(entry, sink) {
            return false;
        }
        let Some(entry) = self.entries.get_mut(&number) else { return false };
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
            _ => {
                if let Some(identifier) = self.give_up(number) {
                    self.release(identifier).is_sent = true;
                    sink.release(identifier);
                }
            }
        }
        true
    }

    /// Removes an entry whose message is gone. Returns its identifier if a PUBREL has to free that.
    pub(super) fn give_up(&mut self, number: u64) -> Option<u16> {
        self.remove(number).filter(Entry::needs_release).map(|entry| entry.identifier)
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
    pub(super) fn send(
        &mut self,
        number: u64,
        message: &Outgoing<'_>,
        last: &mut u16,
        sink: &mut impl Sink,
    ) {
        self.cursor = number + 1;
        let Some(entry) = self.entries.get(&number) else { return };
        let (mut identifier, dup) = (entry.identifier, entry.dup || entry.identifier > 0);
        // A message with QoS 1 that only its consumer has repeated may still expire.
        if identifier == 0 && dup && entry.qos == 1 && sink.has_expired(message) {
            return self.finish(number, sink);
        }
        if entry.qos > 0 && identifier == 0 {
            let Some(free) = self.identify(entry, last, sink) else {
                return drop(self.remove(number));
            };
            identifier = free;
            self.by_identifier.insert(free, number);
        }
        let Some(entry) = self.entries.get_mut(&number) else { return };
        entry.identifier = identifier;
        if sink.publish(message, identifier, dup && entry.qos > 0) && entry.qos > 0 {
            entry.body = Body::Sent;
            self.unacked += 1;
        } else {
            self.finish(number, sink);
        }
    }
}
