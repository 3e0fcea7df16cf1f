//! Packet identifiers.
//!
//! A client tells a repeated message with QoS 2 from a new one by its identifier alone. In a session
//! that outlives its connection, the identifier therefore follows from where the message is stored:
//! every server finds the same one, also after a crash. All others are counted.
//!
//! No consumer repeats a retained message, or one of an ended subscription. The session's record lists
//! their identifiers, and a PUBREL frees those before another message gets them.

use super::{Body, Entry, Outbox, Sink, Source, Tables};

/// The highest counted identifier in a session that outlives its connection. Those of consumers' messages
/// with QoS 2 are above.
pub(crate) const COUNTED_MAX: u16 = 0x7fff;

impl Entry {
    /// The identifier that follows from its source, if it needs such a one.
    fn derived(&self, lasts: bool) -> Option<u16> {
        // Servers of all versions must agree on this. The name sets overlapping subscriptions apart.
        let number = |name: &str, seq: u64| {
            let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
            ((name.bytes().fold(0x811c_9dc5, step) >> 8) as u16).wrapping_add(seq as u16)
        };
        match &self.source {
            _ if self.qos < 2 || self.identifier > 0 || !lasts => None,
            Source::Consumer { key: (name, seq), .. } => Some(number(name, *seq) | !COUNTED_MAX),
            Source::Retained { sid, seq, .. } => Some(1 + number(sid, *seq) % COUNTED_MAX),
            Source::Nowhere => None,
        }
    }

    /// Whether the client may wait for its PUBREL, and no consumer would bring that about.
    pub(super) fn needs_release(&self) -> bool {
        self.qos == 2 && self.identifier > 0 && self.key().is_none()
    }
}

impl Outbox {
    /// The identifiers that a record must list. Some may be there twice.
    pub(crate) fn open_identifiers(&self) -> impl Iterator<Item = u16> {
        self.tables.iter().flat_map(|tables| {
            let entries = tables.entries.values().filter(|it| it.qos == 2 && it.key().is_none());
            let entries = entries.map(|it| it.derived(true).unwrap_or(it.identifier));
            let releases = tables.releases.iter().filter(|(_, it)| it.message.is_none());
            entries.filter(|id| *id > 0).chain(releases.map(|(id, _)| *id))
        })
    }

    /// Restores one of these, unless a message has it.
    pub(crate) fn restore_open(&mut self, identifier: u16) {
        let tables = self.tables.get_or_insert_default();
        if identifier > 0 && tables.is_free(identifier) {
            let (source, body) = (Source::Nowhere, Body::Absent);
            tables.insert(Entry { source, body, qos: 2, identifier, dup: true, size: 0 });
        }
    }
}

impl Tables {
    fn is_free(&self, identifier: u16) -> bool {
        !self.by_identifier.contains_key(&identifier) && !self.releases.contains_key(&identifier)
    }

    /// Whether a message must wait until the client has acked another with its identifier.
    pub(super) fn awaits_identifier(&self, entry: &Entry, sink: &impl Sink) -> bool {
        // One that waits behind it would never be acked.
        let waits_too = |id| self.by_identifier.get(&id).is_some_and(|at| *at >= self.cursor);
        entry.derived(sink.lasts()).is_some_and(|id| !self.is_free(id) && !waits_too(id))
    }

    /// A free identifier for an entry. `last` is the last counted one.
    pub(super) fn identify(&self, entry: &Entry, last: &mut u16, sink: &impl Sink) -> Option<u16> {
        if let Some(derived) = entry.derived(sink.lasts()).filter(|id| self.is_free(*id)) {
            return Some(derived);
        }
        // Entries with an identifier are sent first, so the window leaves a free one.
        let max = if sink.lasts() { COUNTED_MAX } else { u16::MAX };
        let from = max.min(*last);
        *last = (from..max).chain(0..from).map(|id| id + 1).find(|id| self.is_free(*id))?;
        Some(*last)
    }
}
