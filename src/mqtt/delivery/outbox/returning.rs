//! An outbox from one connection to the next.

use super::{Body, COUNTED_MAX, ENTRY_SIZE, Entry, Key, Outbox, Outgoing, Sink, Source, Tables};
use crate::base::limits::{MQTT_ABSENT_MAX, MQTT_ABSENT_RETAINED_MAX};
use crate::base::sorted::Sort as _;
use crate::base::tally::Tally;
use crate::wire::mqtt::Qos;
use hashbrown::HashMap;
use std::sync::Arc;

/// The tables themselves, and the room for eleven entries that a `BTreeMap` takes with its first.
const TABLES_SIZE: usize = size_of::<Tables>() + 11 * size_of::<(u64, Entry)>();

impl Outbox {
    /// Frees the messages at the end of a connection. Their places and identifiers stay.
    pub(crate) fn rewind(&mut self) {
        (self.is_paused, self.is_returning, self.expected, self.followed) = Default::default();
        let Some(tables) = &mut self.tables else { return };
        (tables.gap, tables.charge) = (None, None);
        let is_fleeting = |entry: &Entry| {
            entry.qos == 0 || matches!(entry.source, Source::Nowhere) && !entry.needs_release()
        };
        for number in tables.numbers(is_fleeting) {
            tables.remove(number);
        }
        tables.limit_retained();
        tables.entries.values_mut().for_each(|entry| entry.body = Body::Absent);
        tables.sort_releases();
        tables
            .releases
            .values_mut()
            .for_each(|release| (release.is_sent, release.seq) = (false, 0));
        (tables.cursor, tables.barrier, tables.unacked, tables.bytes) = (0, 0, 0, 0);
    }

    /// Like [`Self::rewind`], for a client that stays away. No limit of connections counts its session,
    /// so beyond the account's budget it forgets its places, as after a crash.
    pub(crate) fn park(&mut self, absent: &Arc<Tally>) {
        self.rewind();
        self.tables.take_if(|tables| tables.entries.is_empty() && tables.releases.is_empty());
        let Some(tables) = &mut self.tables else { return };
        let fits = |bytes: usize| absent.bytes() + bytes <= MQTT_ABSENT_MAX;
        let mut bytes = tables.shrink();
        if !fits(bytes) {
            // Their consumers still know of these, and the client never did.
            for number in tables.numbers(|entry| entry.identifier == 0 && entry.key().is_some()) {
                tables.remove(number);
            }
            bytes = tables.shrink();
        }
        if fits(bytes) {
            tables.charge.insert(absent.reserve()).set(bytes);
        } else {
            self.tables = None;
        }
    }

    /// The memory for messages that were completed lately, which [`Self::park`] does not charge.
    pub(crate) fn completed_size(&self) -> usize {
        self.completed.as_ref().map_or(0, |completed| completed.size())
    }

    /// Whether a new outbox could take its place.
    pub(crate) fn is_blank(&self) -> bool {
        self.tables.is_none() && self.completed.is_none()
    }

    /// The consumers' messages that have a packet identifier, in their order.
    pub(crate) fn identified(&self) -> impl Iterator<Item = (&Key, u16, Qos)> {
        let entries = self.tables.iter().flat_map(|tables| tables.entries.values());
        entries
            .filter_map(|entry| Some((entry.key()?, entry.identifier, entry.qos)))
            .filter(|(_, id, _)| *id > 0)
    }

    /// Restores one of [`Self::identified`] from a record, unless it collides with another.
    pub(crate) fn restore(&mut self, key: Key, identifier: u16, qos: Qos) {
        let tables = self.tables.get_or_insert_default();
        if identifier == 0
            || tables.by_identifier.contains_key(&identifier)
            || tables.by_key.contains_key(&key)
        {
            return;
        }
        let source = Source::Consumer { key, ack: Box::default() };
        tables.insert(Entry { source, body: Body::Absent, qos, identifier, dup: true, size: 0 });
        if identifier <= COUNTED_MAX {
            self.last = identifier;
        }
    }

    /// What has come of each consumer's messages on this connection.
    pub(crate) fn progress(&self) -> HashMap<Arc<str>, Progress> {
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

    /// The same for PUBRELs.
    pub(crate) fn progress_of_releases(&self) -> Progress {
        let releases = self.tables.iter().flat_map(|tables| tables.releases.values());
        let present = releases.map(|release| release.seq).filter(|seq| *seq > 0).collect();
        Progress { present, absent: Vec::new() }
    }

    /// Holds back all packets of a returning client until [`Self::restart`].
    pub(crate) fn pause_for_recall(&mut self) {
        (self.is_paused, self.is_returning) = (true, true);
    }

    /// Sets how many repeated deliveries a recall waits for.
    pub(crate) fn expect(&mut self, count: usize) {
        self.expected = u32::try_from(count).unwrap_or(u32::MAX);
    }

    /// Whether some of those have not come.
    pub(crate) fn is_expecting(&self) -> bool {
        self.expected > 0
    }

    /// The first retained messages of an earlier connection that fit into `room` bytes, with their
    /// numbers. Those that it has sent took no room then.
    pub(crate) fn absent_retained(&self, mut room: usize) -> Vec<(u64, Source)> {
        let entries = self.tables.iter().flat_map(|tables| &tables.entries);
        let absent = entries
            .filter(|(_, entry)| entry.key().is_none() && matches!(entry.body, Body::Absent));
        let fitting = absent.map_while(|(number, entry)| {
            room = room.checked_sub(entry.size)?;
            Some((*number, entry.source.clone()))
        });
        fitting.collect()
    }

    /// Supplies one of [`Self::absent_retained`], unless it is larger than it was. In a stream that
    /// was created anew, its sequence names another message.
    pub(crate) fn supply(&mut self, number: u64, message: Outgoing<'_>) {
        let fits = |entry: &Entry| ENTRY_SIZE + message.size() <= entry.size;
        if let Some(tables) = &mut self.tables
            && tables.entries.get(&number).is_some_and(fits)
        {
            tables.hold(number, message);
        }
    }

    /// Ends the pause of a returning client. What was sent before goes first, then the rest in the
    /// order of the stream. What has not come is no longer in its stream.
    pub(crate) fn restart(&mut self, sink: &mut impl Sink) {
        (self.is_paused, self.is_returning, self.expected) = (false, false, 0);
        let Some(tables) = &mut self.tables else { return };
        tables.sort_releases();
        for number in tables.numbers(|entry| matches!(entry.body, Body::Absent)) {
            if let Some(identifier) = tables.give_up(number) {
                tables.release(identifier);
            }
        }
        tables.send_releases(u64::MAX, sink);
        tables.sort_from(0);
        // A gap that has opened during the recall holds back all of them.
        tables.gap = tables.gap.map(|_| 0);
        self.close_gap();
    }
}

/// The sequences of a consumer's messages in an outbox.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Those that came on this connection.
    pub(crate) present: Vec<u64>,
    /// Those that came only on an earlier one.
    pub(crate) absent: Vec<u64>,
}

impl Tables {
    /// Puts the PUBRELs that have come into the order of their stream. The others keep their places.
    fn sort_releases(&mut self) {
        let mut stored: Vec<_> = self.releases.values_mut().filter(|one| one.seq > 0).collect();
        let mut numbers: Vec<_> = stored.iter().map(|one| one.number).collect();
        stored.order_by_key(|one| (one.seq, one.number));
        numbers.sort_unstable();
        stored.into_iter().zip(numbers).for_each(|(one, number)| one.number = number);
    }

    /// Frees the room that a longer queue has left in the hash tables. Returns the memory that stays.
    fn shrink(&mut self) -> usize {
        self.by_identifier.shrink_to_fit();
        self.by_key.shrink_to_fit();
        self.releases.shrink_to_fit();
        let hashed = self.by_identifier.allocation_size()
            + self.by_key.allocation_size()
            + self.releases.allocation_size();
        let places = self.entries.values().map(|entry| entry.source.size());
        let releases = self.releases.values().map(|release| release.ack.len());
        TABLES_SIZE + hashed + places.chain(releases).map(|len| ENTRY_SIZE + len).sum::<usize>()
    }

    /// Forgets the unsent retained messages beyond a limit. One short SUBSCRIBE can queue very many,
    /// and no limit of connections counts a session whose client is away.
    fn limit_retained(&mut self) {
        let mut bytes = 0;
        for number in self.numbers(|entry| entry.identifier == 0) {
            let source = self.entries.get(&number).map(|entry| &entry.source);
            if let Some(Source::Retained { subject, .. }) = source {
                bytes += ENTRY_SIZE + subject.len();
                if bytes > MQTT_ABSENT_RETAINED_MAX {
                    self.remove(number);
                }
            }
        }
    }
}
