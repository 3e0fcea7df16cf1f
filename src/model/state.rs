//! The states of streams and consumers. Go: `server/store.go`.

use super::time::Time;
use crate::base::json::is_zero;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// Counts and sequences of a stream's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamState {
    /// Number of messages.
    pub messages: u64,
    /// Total size of the messages.
    pub bytes: u64,
    /// Sequence of the first message; of the next one when there is none.
    pub first_seq: u64,
    /// When the first message was stored.
    pub first_ts: Time,
    /// The last assigned sequence, even if its message was deleted.
    pub last_seq: u64,
    /// The time of the last message.
    pub last_ts: Time,
    /// Number of distinct subjects.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_subjects: u64,
    /// Message count per subject, if requested.
    #[serde(skip_serializing_if = "is_zero")]
    pub subjects: BTreeMap<String, u64>,
    /// Number of interior deletes: missing sequences between first and last.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_deleted: u64,
    /// The deleted sequences, if requested.
    #[serde(skip_serializing_if = "is_zero")]
    pub deleted: Vec<u64>,
    /// Messages lost to damaged files.
    #[serde(skip_serializing_if = "is_zero")]
    pub lost: Option<LostStreamData>,
    /// Number of consumers.
    pub consumer_count: u64,
}

/// Messages that were lost to damage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostStreamData {
    /// The lost sequences; `null` in JSON if none is known.
    #[serde(serialize_with = "null_if_empty")]
    pub msgs: Vec<u64>,
    /// Number of bytes lost.
    pub bytes: u64,
    /// The consumers whose files are missing. Upstream has no such field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<String>,
}

/// Count and sequence range of the messages of a subject or filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SimpleState {
    /// Number of messages.
    pub messages: u64,
    /// Sequence of the first message.
    pub first_seq: u64,
    /// Sequence of the last message.
    pub last_seq: u64,
}

/// One message, by its sequence in the consumer and in the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SequencePair {
    /// The consumer sequence, which increases with every delivery.
    pub consumer_seq: u64,
    /// The message's sequence in the stream.
    pub stream_seq: u64,
}

/// A consumer's delivery and ack state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerState {
    /// The last message that was delivered.
    pub delivered: SequencePair,
    /// All messages up to and including this one are acknowledged.
    pub ack_floor: SequencePair,
    /// Messages that wait for an acknowledgement, by stream sequence.
    #[serde(skip_serializing_if = "is_zero", serialize_with = "by_text")]
    pub pending: BTreeMap<u64, Pending>,
    /// Redelivery counts by stream sequence.
    #[serde(skip_serializing_if = "is_zero", serialize_with = "by_text")]
    pub redelivered: BTreeMap<u64, u64>,
    /// Up to this sequence, only the last message of each subject is to be delivered.
    #[serde(skip)]
    pub selected_seq: u64,
}

impl ConsumerState {
    /// Forgets all that lies beyond a stream's last sequence.
    pub fn clamp_to(&mut self, last_seq: u64) {
        for pair in [&mut self.delivered, &mut self.ack_floor] {
            pair.stream_seq = pair.stream_seq.min(last_seq);
        }
        self.selected_seq = self.selected_seq.min(last_seq);
        self.pending.retain(|seq, _| *seq <= last_seq);
        self.redelivered.retain(|seq, _| *seq <= last_seq);
    }
}

/// A message that waits for an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Pending {
    /// Consumer sequence of its first delivery.
    pub sequence: u64,
    /// Last delivery, nanoseconds since the Unix epoch.
    pub timestamp: i64,
}

fn null_if_empty<S: Serializer>(seqs: &[u64], serializer: S) -> Result<S::Ok, S::Error> {
    if seqs.is_empty() { serializer.serialize_none() } else { seqs.serialize(serializer) }
}

/// Serializes a map with its numeric keys sorted as strings, as Go does.
fn by_text<S: Serializer, T: Serialize>(
    map: &BTreeMap<u64, T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let sorted: BTreeMap<String, &T> =
        map.iter().map(|(n, value)| (n.to_string(), value)).collect();
    let mut out = serializer.serialize_map(Some(sorted.len()))?;
    for (key, value) in &sorted {
        out.serialize_entry(key, value)?;
    }
    out.end()
}
