//! The packet identifiers of a client's QoS 2 messages that it has sent on more than one connection.
//!
//! A stalled server or a cut route can bring an earlier connection's copy to the stream after the
//! message is released. If the client then repeats its PUBREL, that copy must not be published. So each
//! copy names its connection, by a sequence of the session's record, and the record keeps which
//! connection has released the message.

use serde::{Deserialize, Serialize};

/// How many are kept, the latest ones.
pub(super) const REPEATS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Repeat {
    id: u16,
    connection: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Repeats(pub(super) Vec<Repeat>);

impl Repeats {
    /// Notes that a connection has published the message with this identifier.
    pub(crate) fn note(&mut self, id: u16, connection: u64) {
        self.0.retain(|repeat| repeat.id != id);
        self.0.push(Repeat { id, connection });
        self.0.drain(..self.0.len().saturating_sub(REPEATS_MAX));
    }

    /// Whether a later connection has published the message of which this one has stored a copy.
    pub(crate) fn is_late(&self, id: u16, connection: u64) -> bool {
        self.0.iter().any(|repeat| repeat.id == id && repeat.connection > connection)
    }
}
