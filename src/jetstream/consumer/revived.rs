//! The headers of the message in a dead letter: the inverse of what `letters` writes.

use super::letters::PREFIXES;
use crate::model::{RetentionPolicy, StreamConfig};
use crate::wire::headers;

/// What follows `Nats-` in the headers that were orders for the first time that the message was
/// published. Now they would refuse, divert or repeat it, or remove other messages.
const SPENT: [&[u8]; 14] = [
    b"Replay-For",
    b"Msg-Id",
    b"Author-May",
    b"Expected-",
    b"Rollup",
    b"Schedule",
    b"Batch-",
    b"Incr",
    b"Counter-",
    b"Stream-Source",
    b"Marker-Reason",
    b"Trace-",
    b"Request-Info",
    b"Required-Api-Level",
];

fn after<'a>(key: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let (start, rest) = key.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// The header block with which the message of a `letter` goes back into `stream`, under a new `id`, for
/// `consumer`.
pub(in crate::jetstream) fn revived_headers(
    letter: &[u8],
    id: &str,
    stream: &StreamConfig,
    consumer: &str,
) -> Vec<u8> {
    let ([dlq, nats], mut block) = (PREFIXES, Vec::new());
    let has_prefix = |key: &[u8]| PREFIXES.iter().any(|prefix| after(key, prefix).is_some());
    let is_spent = |name: &[u8]| {
        SPENT.iter().any(|spent| after(name, spent).is_some())
            || name == b"TTL" && !stream.allow_msg_ttl
    };
    if stream.retention != RetentionPolicy::WorkQueue {
        let name = format!("{}.{consumer}", stream.name);
        headers::append(&mut block, headers::REPLAY_FOR, name.as_bytes());
    }
    headers::append(&mut block, b"Nats-Msg-Id", id.as_bytes());
    for line in letter.split(|byte| *byte == b'\n').skip(1) {
        let Some(colon) = memchr::memchr(b':', line) else { continue };
        let key = match &line[..colon] {
            // The others with a prefix are the letter's own.
            key if has_prefix(key) => after(key, dlq).filter(|own| has_prefix(own)),
            key => Some(key),
        };
        if let Some(key) = key.filter(|key| !after(key, nats).is_some_and(is_spent)) {
            headers::append(&mut block, key, line[colon + 1..].trim_ascii());
        }
    }
    block
}
