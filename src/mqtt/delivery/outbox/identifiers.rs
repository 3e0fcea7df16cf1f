//! Packet identifiers.
//!
//! A client tells a repeated message with QoS 2 from a new one by its identifier alone. In a session
//! that outlives its connection, the identifier therefore follows from where the message is stored:
//! every server finds the same one, also after a crash. All others are counted.

use super::{Entry, Sink, Source, Tables};

/// The highest counted identifier in a session that outlives its connection. Derived ones are above.
pub(crate) const COUNTED_MAX: u16 = 0x7fff;

impl Entry {
    /// The identifier that follows from its source, if it needs such a one.
    fn derived(&self, sink: &impl Sink) -> Option<u16> {
        let (name, seq) = match &self.source {
            _ if self.qos < 2 || self.identifier > 0 || !sink.lasts() => return None,
            Source::Consumer { key: (name, seq), .. } | Source::Retained { sid: name, seq, .. } => {
                (name, seq)
            }
            Source::Nowhere => return None,
        };
        // Servers of all versions must agree on this. The name sets overlapping subscriptions apart.
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let offset = (name.bytes().fold(0x811c_9dc5, step) >> 8) as u16;
        Some(offset.wrapping_add(*seq as u16) | !COUNTED_MAX)
    }
}

impl Tables {
    fn is_free(&self, identifier: u16) -> bool {
        !self.by_identifier.contains_key(&identifier) && !self.releases.contains_key(&identifier)
    }

    /// Whether a consumer's message must wait until the client has acked another with its identifier.
    pub(super) fn awaits_identifier(&self, entry: &Entry, sink: &impl Sink) -> bool {
        // One that waits behind it would never be acked.
        let waits_too = |id| self.by_identifier.get(&id).is_some_and(|at| *at >= self.cursor);
        entry.key().is_some()
            && entry.derived(sink).is_some_and(|id| !self.is_free(id) && !waits_too(id))
    }

    /// A free identifier for an entry. `last` is the last counted one.
    pub(super) fn identify(&self, entry: &Entry, last: &mut u16, sink: &impl Sink) -> Option<u16> {
        if let Some(derived) = entry.derived(sink).filter(|id| self.is_free(*id)) {
            return Some(derived);
        }
        // Entries with an identifier are sent first, so the window leaves a free one.
        let max = if sink.lasts() { COUNTED_MAX } else { u16::MAX };
        let from = max.min(*last);
        *last = (from..max).chain(0..from).map(|id| id + 1).find(|id| self.is_free(*id))?;
        Some(*last)
    }
}
