//! What an origin tells its mirrors and sources about their position.
//!
//! A sequence alone does not name a message. A stream may be created anew, restored from a backup, or
//! lose its last messages in a power cut, and then gives the same sequences to others.

use crate::jetstream::stream::Stream;
use crate::model::{Time, short_hash};
use crate::store::stream::StoredMessage;
use crate::wire::headers;
use std::str::FromStr;

/// The header with a stream's identity, which changes when it is created anew or restored.
pub const STREAM_IDENTITY: &str = "Nats-Stream-Identity";
/// The header beside the identity of a restored stream, with the last sequence up to which it has the
/// messages of the stream that the request names.
pub const RESTORED_SEQUENCE: &str = "Nats-Restored-Sequence";
/// The header with the time of the message before a consumer's start. In a request it is that of the
/// source's last message, and in the answer the origin's own.
pub const TIME_BEFORE: &str = "Nats-Time-Before-Start";

/// The value of [`STREAM_IDENTITY`] for a stream with this creation time.
pub fn identity(created: Time) -> String {
    short_hash(&Time::from_unix_ns(created.unix_ns()).to_string())
}

/// The number in one of these headers.
pub fn number<T: FromStr>(block: &[u8], name: &str) -> Option<T> {
    std::str::from_utf8(headers::value(block, name.as_bytes())?).ok()?.parse().ok()
}

impl Stream {
    /// The value of [`STREAM_IDENTITY`]. In a cluster it is the assignment's, since replicas that
    /// upstream wrote may have other creation times in their files.
    pub fn identity(&self) -> String {
        identity(self.replica().map_or(self.created, |replica| replica.assignment().created))
    }

    /// The time of the message `seq`, if the stream has it.
    pub(super) fn time_of(&self, seq: u64) -> Option<i64> {
        let mut found = StoredMessage::default();
        self.lock().store.get_mut().load(seq, &mut found).ok().map(|_| found.time_ns)
    }

    /// The value of [`TIME_BEFORE`] for a start after `seq`: 0 if the stream has not come that far.
    /// A replica cannot tell that, since it may have lost the lead without knowing.
    pub(in crate::jetstream) fn time_before(&self, seq: u64) -> Option<i64> {
        let is_ahead = seq > self.state().last_seq && !self.is_replicated();
        if is_ahead { Some(0) } else { self.time_of(seq) }
    }

    /// The last sequence that a source knows, if this stream has lost the last message that it has read:
    /// `seq`, with this time. Clocks may step, so times are compared only then.
    pub(in crate::jetstream) fn kept_until(&self, seq: u64, time_ns: i64) -> u64 {
        let mut state = self.lock();
        let store = state.store.get_mut();
        let first_new = store.seq_from_time(time_ns.saturating_add(1));
        first_new.min(seq).saturating_sub(1).min(store.fast_state().last_seq)
    }
}
