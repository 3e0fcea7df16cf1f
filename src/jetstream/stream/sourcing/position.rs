//! What an origin tells its mirrors and sources about their position.
//!
//! A sequence alone does not name a message. A stream may be created anew, restored from a backup, or
//! lose its last messages in a power cut, and then gives the same sequences to others.

use crate::jetstream::common::metadata;
use crate::jetstream::stream::Stream;
use crate::model::{Time, short_hash};
use crate::store::stream::StoredMessage;
use crate::wire::headers;
use std::str::FromStr;

/// The header with a stream's identity, which changes when it is created anew or restored.
pub const STREAM_IDENTITY: &str = "Nats-Stream-Identity";
/// The header with the identity of the stream that a mirror has copied, or empty. Unlike a source, it requires none.
pub const MIRRORED_IDENTITY: &str = "Nats-Mirrored-Identity";
/// The header beside the identity of a restored stream, with the last sequence up to which it has the
/// messages of the stream that the request names.
pub const RESTORED_SEQUENCE: &str = "Nats-Restored-Sequence";
/// The header with the time of the message before a consumer's start. In a request it is that of the
/// source's last message, and in the answer the origin's own.
pub const TIME_BEFORE: &str = "Nats-Time-Before-Start";
/// Takes the place of [`TIME_BEFORE`] for a source that has restarted or changed its leader, since it stores
/// its messages with times of its own: the hash of that message's payload, and in a request that time.
pub const HASH_BEFORE: &str = "Nats-Hash-Before-Start";

/// The header that tells a mirror the creation time of its origin, if that has no message from before it,
/// unlike a mirror or a restored stream.
pub const BEGAN: &str = "Nats-Stream-Began";

/// The last message that a source has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastStored {
    /// Its sequence in the origin.
    pub seq: u64,
    pub hash: u32,
    /// When the source stored it.
    pub time_ns: i64,
}

/// The hash in [`HASH_BEFORE`].
pub fn hash(payload: &[u8]) -> u32 {
    crc32c::crc32c(payload)
}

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
        identity(self.creation())
    }

    pub(in crate::jetstream) fn creation(&self) -> Time {
        self.replica().map_or(self.created, |replica| replica.assignment().created)
    }

    /// The value of [`BEGAN`].
    pub(in crate::jetstream) fn began_ns(&self) -> Option<i64> {
        let (config, state, created_ns) = (self.config(), self.state(), self.creation().unix_ns());
        let is_copy = config.mirror.is_some() || metadata::has_predecessors(&config.metadata);
        // Upstream's backups name no predecessor.
        (!is_copy && (state.messages == 0 || state.first_ts.unix_ns() >= created_ns))
            .then_some(created_ns)
    }

    /// The time of the message `seq`, if the stream has it.
    pub(super) fn time_of(&self, seq: u64) -> Option<i64> {
        let mut found = StoredMessage::default();
        self.lock().store.get_mut().load(seq, &mut found).ok().map(|_| found.time_ns)
    }

    /// Compares the message before a start with the one that a `request` names, and adds this stream's own
    /// to the `answer`'s headers. If it has lost that message, returns the last sequence that the source knows.
    /// A replica may have lost the lead without knowing, so its end counts only if it `is_confirmed`.
    pub(in crate::jetstream) fn compare_before(
        &self,
        (seq, request): (u64, &[u8]),
        is_confirmed: bool,
        mut answer: impl FnMut(&str, &str),
    ) -> Option<u64> {
        let (mut state, mut own) = (self.lock(), StoredMessage::default());
        let store = state.store.get_mut();
        let is_ahead = seq > store.last_seq() && is_confirmed;
        let own = store.load(seq, &mut own).ok().map(|_| own);
        (own.is_some() || is_ahead).then_some(())?;
        let (own_ns, own_hash) = own.map_or((0, None), |it| (it.time_ns, Some(hash(it.payload()))));
        answer(TIME_BEFORE, &own_ns.to_string());
        let by_hash = || {
            let (read, time_ns) = number::<String>(request, HASH_BEFORE)?
                .split_once(' ')
                .map(|(read, time_ns)| (read.parse::<u32>().ok(), time_ns.parse().ok()))?;
            answer(HASH_BEFORE, &own_hash.map_or("none".to_owned(), |it| it.to_string()));
            time_ns.filter(|_| read.is_some() && read != own_hash)
        };
        let read_ns: i64 =
            number(request, TIME_BEFORE).filter(|it| *it != own_ns).or_else(by_hash)?;
        // Clocks may step, so times are compared only now.
        let first_new = store.seq_from_time(read_ns.saturating_add(1));
        Some(first_new.min(seq).saturating_sub(1).min(store.last_seq()))
    }
}
