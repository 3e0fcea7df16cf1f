//! Bounds the memory of sessions whose clients are away.
//!
//! Their records count against the account's storage, but that does not bound the table: a write
//! may have failed, or a client may have purged the stream. So a session that does not fit leaves
//! the table, and is read from its record when its client returns.
//!
//! That loses nothing, unless the session has a deadline or messages that were not acked. Those have
//! more room, and beyond it go on as after a crash of the server.

use super::State;
use crate::base::limits::{MQTT_ABSENT_SESSIONS_MAX, MQTT_CACHED_SESSIONS_MAX};
use hashbrown::HashMap;

/// About the memory of a session without subscriptions, and what each adds besides its record.
const SESSION_SIZE: usize = 768;
const FILTER_SIZE: usize = 64;

/// The sizes of an account's absent sessions in memory, by their hashes.
#[derive(Debug, Default)]
pub(super) struct Cached {
    sizes: HashMap<Box<str>, usize>,
    bytes: usize,
}

impl Cached {
    /// Charges a session, if it fits. It `is_needed` if its record cannot stand in for it.
    pub(super) fn admit(&mut self, hash: &str, size: usize, is_needed: bool) -> bool {
        self.release(hash);
        let max = if is_needed { MQTT_ABSENT_SESSIONS_MAX } else { MQTT_CACHED_SESSIONS_MAX };
        let fits = self.bytes + size <= max;
        if fits {
            self.sizes.insert(hash.into(), size);
            self.bytes += size;
        }
        fits
    }

    pub(super) fn release(&mut self, hash: &str) {
        self.bytes -= self.sizes.remove(hash).unwrap_or(0);
    }
}

impl State {
    /// About its memory without the places in the outbox, which have a budget of their own.
    pub(super) fn cached_size(&self) -> usize {
        let subs = self.record_size() + self.subs.len() * FILTER_SIZE;
        SESSION_SIZE
            + subs
            + self.outbox.completed_size()
            + size_of_val(&self.received.released[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_sessions_have_more_room_and_a_bound_too() {
        let mut cached = Cached::default();
        assert!((0..2).all(|_| cached.admit("a", MQTT_CACHED_SESSIONS_MAX, false)));
        assert!(!cached.admit("b", 1, false));
        assert!(cached.admit("b", MQTT_ABSENT_SESSIONS_MAX - MQTT_CACHED_SESSIONS_MAX, true));
        assert!(!cached.admit("c", 1, true));
        cached.release("a");
        assert!(cached.admit("c", 1, true));
    }
}
