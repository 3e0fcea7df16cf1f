//! What a session's record says about the messages with QoS 2 that its client has sent.
//!
//! A stream keeps a copy of each until its release, and the copy names the connection that wrote it. A stalled
//! server or a cut route can bring one after the client has moved on, and even released its repeat.

use crate::base::json::is_zero;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Received {
    /// The last connection that has listed the copies, and the last sequence that it found.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) listed: (u64, u64),
    /// The sequences of the copies that are released, in order. Subscribers may have got their messages.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "super::record::identifiers")]
    pub(crate) released: Vec<u64>,
}

impl Received {
    /// Whether a copy came after the end of the connection that wrote it, so that the client got no PUBREC.
    pub(crate) fn is_late(&self, seq: u64, writer: Option<u64>) -> bool {
        writer.is_some_and(|writer| writer < self.listed.0) && seq > self.listed.1
    }

    pub(crate) fn is_released(&self, seq: u64) -> bool {
        self.released.binary_search(&seq).is_ok()
    }
}
