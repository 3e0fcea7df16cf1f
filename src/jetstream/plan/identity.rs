//! One incarnation of a stream or consumer, as its assignment names it.

use super::assignment::{ConsumerAssignment, StreamAssignment};
use serde::{Deserialize, Serialize};

/// One incarnation of a stream or consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The assignment's time of creation, in nanoseconds since the Unix epoch.
    pub created: i64,
    /// A stream's subject for catch-ups.
    sync: String,
    /// The name of its Raft group.
    pub group: String,
}

impl Identity {
    /// Whether both are the same incarnation. Any equal part proves that: scaling renames the
    /// group, and older meta leaders renew the time when a client repeats a creation.
    pub fn is_same(&self, other: &Self) -> bool {
        let equal = |own: &str, other: &str| !own.is_empty() && own == other;
        self.created == other.created
            || equal(&self.sync, &other.sync)
            || equal(&self.group, &other.group)
    }
}

impl StreamAssignment {
    pub fn identity(&self) -> Identity {
        let (sync, group) = (self.sync.clone(), self.group.name.clone());
        Identity { created: self.created.unix_ns(), sync, group }
    }
}

impl ConsumerAssignment {
    pub fn identity(&self) -> Identity {
        let group = self.group.name.clone();
        Identity { created: self.created.unix_ns(), sync: String::new(), group }
    }
}
