//! What a session's record says about the messages with QoS 2 that its client has sent.
//!
//! A stream keeps a copy of each until its release, and the copy names the connection that wrote it. A stalled
//! server or a cut route can bring one after the client has moved on, and even released its repeat.

use crate::base::json::is_zero;
use crate::base::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Received {
    /// The last connection that has listed the copies, and the last sequence that it found.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) listed: (u64, u64),
    /// The sequences of the copies that are released. Subscribers may have got their messages. Each keeps its
    /// place, which is the slot of its [lasting id](crate::store::ids); 0 stands for a free one.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "super::record::identifiers")]
    pub(crate) released: Vec<u64>,
    /// A random part of those ids, since sequences begin anew if their stream does.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) salt: u32,
}

impl Received {
    /// Whether a copy came after the end of the connection that wrote it, so that the client got no PUBREC.
    pub(crate) fn is_late(&self, seq: u64, writer: Option<u64>) -> bool {
        writer.is_some_and(|writer| writer < self.listed.0) && seq > self.listed.1
    }

    /// Makes these the released copies.
    pub(crate) fn set_released(&mut self, mut open: SortedSet<u64>) {
        self.released.iter_mut().filter(|seq| !open.remove(&**seq)).for_each(|seq| *seq = 0);
        for free in self.released.iter_mut().filter(|seq| **seq == 0) {
            *free = open.pop_first().unwrap_or(0);
        }
        self.released.extend(open.iter());
        while self.released.pop_if(|seq| *seq == 0).is_some() {}
    }

    /// The slot of each released copy, by its sequence.
    pub(crate) fn slots(&self) -> SortedMap<u64, usize> {
        self.released.iter().copied().zip(0..).filter(|(seq, _)| *seq > 0).collect()
    }
}
