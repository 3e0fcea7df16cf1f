//! Reads the `Nats-` headers of a published message.

use super::Incoming;
use crate::base::{json, text};
use crate::broker::acknowledger;
use crate::wire::headers::{self, CONSUMER_STALLED, REPLAY_FOR, REQUEST_INFO};
use memchr::{memchr, memchr_iter};
use serde::Deserialize;
use std::borrow::Cow;

/// No known header has a longer name. Without a bound, each line that lacks a colon would be
/// searched to the end of the block.
const KEY_LEN_MAX: usize = 64;

/// The raw value of the first occurrence of each header. Most messages have none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Directives<'a> {
    pub msg_id: Option<&'a [u8]>,
    pub expected_stream: Option<&'a [u8]>,
    pub expected_last_seq: Option<&'a [u8]>,
    pub expected_last_id: Option<&'a [u8]>,
    pub expected_subject_seq: Option<&'a [u8]>,
    pub expected_subject: Option<&'a [u8]>,
    pub rollup: Option<&'a [u8]>,
    pub ttl: Option<&'a [u8]>,
    pub incr: Option<&'a [u8]>,
    pub counter_sources: Option<&'a [u8]>,
    pub source: Option<&'a [u8]>,
    pub schedule: Option<&'a [u8]>,
    pub schedule_zone: Option<&'a [u8]>,
    pub schedule_ttl: Option<&'a [u8]>,
    pub schedule_rollup: Option<&'a [u8]>,
    pub schedule_target: Option<&'a [u8]>,
    pub schedule_source: Option<&'a [u8]>,
    pub schedule_next: Option<&'a [u8]>,
    pub scheduler: Option<&'a [u8]>,
    pub batch_id: Option<&'a [u8]>,
    pub batch_seq: Option<&'a [u8]>,
    pub batch_commit: Option<&'a [u8]>,
    pub api_level: Option<&'a [u8]>,
    pub request_info: Option<&'a [u8]>,
}

impl<'a> Directives<'a> {
    /// Parses a header block in one pass.
    pub fn read(block: &'a [u8]) -> Self {
        let mut directives = Self::default();
        let mut rest = block;
        while let Some(at) = line_end(rest) {
            rest = &rest[at + 2..];
            let Some(line) = rest.strip_prefix(b"Nats-") else { continue };
            let Some(colon) = memchr(b':', &line[..line.len().min(KEY_LEN_MAX)]) else { continue };
            let Some(slot) = directives.slot(&line[..colon]) else { continue };
            if slot.is_none() {
                let value = &line[colon + 1..];
                let value = &value[value.iter().take_while(|byte| **byte == b' ').count()..];
                *slot = Some(&value[..line_end(value).unwrap_or(value.len())]);
            }
        }
        directives
    }

    /// Whether a small message with these headers may cause much work: a search of all subjects, a
    /// purge, a long number, a file or a whole batch.
    pub fn may_be_slow(&self) -> bool {
        let Self { expected_subject_seq, rollup, incr, schedule, schedule_zone, .. } = self;
        let slow = [expected_subject_seq, rollup, incr, schedule, schedule_zone, &self.scheduler];
        slow.into_iter().chain([&self.batch_commit]).any(Option::is_some)
    }

    /// Whether storing the message may purge others.
    pub fn may_purge(&self) -> bool {
        given(self.rollup).is_some() || given(self.schedule_next) == Some(b"purge")
    }

    /// The field for a header name, given without `Nats-`.
    fn slot(&mut self, key: &[u8]) -> Option<&mut Option<&'a [u8]>> {
        Some(match key {
            b"Msg-Id" => &mut self.msg_id,
            b"Expected-Stream" => &mut self.expected_stream,
            b"Expected-Last-Sequence" => &mut self.expected_last_seq,
            b"Expected-Last-Msg-Id" => &mut self.expected_last_id,
            b"Expected-Last-Subject-Sequence" => &mut self.expected_subject_seq,
            b"Expected-Last-Subject-Sequence-Subject" => &mut self.expected_subject,
            b"Rollup" => &mut self.rollup,
            b"TTL" => &mut self.ttl,
            b"Incr" => &mut self.incr,
            b"Counter-Sources" => &mut self.counter_sources,
            b"Stream-Source" => &mut self.source,
            b"Schedule" => &mut self.schedule,
            b"Schedule-Time-Zone" => &mut self.schedule_zone,
            b"Schedule-TTL" => &mut self.schedule_ttl,
            b"Schedule-Rollup" => &mut self.schedule_rollup,
            b"Schedule-Target" => &mut self.schedule_target,
            b"Schedule-Source" => &mut self.schedule_source,
            b"Schedule-Next" => &mut self.schedule_next,
            b"Scheduler" => &mut self.scheduler,
            b"Batch-Id" => &mut self.batch_id,
            b"Batch-Sequence" => &mut self.batch_seq,
            b"Batch-Commit" => &mut self.batch_commit,
            b"Required-Api-Level" => &mut self.api_level,
            b"Request-Info" => &mut self.request_info,
            _ => return None,
        })
    }
}

/// The offset of the first CRLF. Lines are too short for a search that has to be set up.
fn line_end(bytes: &[u8]) -> Option<usize> {
    memchr_iter(b'\r', bytes).find(|at| bytes.get(at + 1) == Some(&b'\n'))
}

/// A header's value, unless it is missing or empty.
pub fn given(value: Option<&[u8]>) -> Option<&[u8]> {
    value.filter(|value| !value.is_empty())
}

/// The sequence that a header expects. A value that is not a number matches no sequence.
pub fn sequence(value: Option<&[u8]>) -> Option<u64> {
    given(value).map(|digits| text::parse_u64(digits).unwrap_or(u64::MAX))
}

/// The original reply subject of a message that came through a service import. Fast batches encode
/// their position in it.
pub fn relayed_reply(message: &Incoming<'_>) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    struct Info {
        reply: String,
    }
    let info = message.reply.starts_with(b"_R_.").then_some(message.headers)?;
    let info: Info = json::from_slice(headers::value(info, REQUEST_INFO)?).ok()?;
    Some(info.reply.into_bytes())
}

/// The header block to store: without the client information that the server added, and without
/// what makes a consumer's heartbeat. Clients keep a status among the headers, so they would take a
/// header `Status` for one, and publish to the subject in [`CONSUMER_STALLED`] with their own rights.
/// Only a replay, known by its `reply`, may hide a message from consumers.
pub fn stored<'a>(block: &'a [u8], reply: &[u8]) -> Cow<'a, [u8]> {
    const LINE: &[u8] = b"NATS/1.0\r";
    if block.is_empty() {
        return Cow::Borrowed(block);
    }
    let is_dropped = |rest: &[u8]| {
        [REQUEST_INFO, CONSUMER_STALLED, REPLAY_FOR].iter().any(|key| rest.starts_with(key))
    };
    if block.starts_with(LINE) && !memchr_iter(b'N', block).any(|at| is_dropped(&block[at..])) {
        return Cow::Borrowed(block);
    }
    let mut block = headers::without_look_alikes(block, CONSUMER_STALLED).into_owned();
    headers::remove_status(&mut block);
    headers::remove(&mut block, REQUEST_INFO);
    if !acknowledger::is_replay(reply) {
        block = headers::without_look_alikes(&block, REPLAY_FOR).into_owned();
    }
    Cow::Owned(block)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::headers;

    #[test]
    fn headers_are_found_as_others_find_them() {
        let block = b"NATS/1.0\r\nA: Nats-TTL: 3\r\nNats-TTL:  5m \r\nNats-Msg-Id:x\r\n\
            Nats-TTL: 7\r\nNats-Rollup:\r\nnats-incr: 1\r\nNats-Expected-Stream\r\n\r\n";
        let directives = Directives::read(block);
        assert_eq!(directives.ttl, Some(&b"5m "[..]));
        assert_eq!(directives.ttl, headers::value(block, b"Nats-TTL"));
        assert_eq!(directives.msg_id, Some(&b"x"[..]));
        assert_eq!((directives.rollup, given(directives.rollup)), (Some(&b""[..]), None));
        assert_eq!((directives.incr, directives.expected_stream), (None, None));
        assert_eq!(sequence(Some(b"12")), Some(12));
        assert_eq!(sequence(Some(b"a")), Some(u64::MAX));
        assert_eq!(sequence(Some(b"")), None);
        assert!(Directives::read(b"").ttl.is_none());
    }

    #[test]
    fn what_the_server_added_is_not_stored() {
        let plain = b"NATS/1.0\r\nA: b\r\n\r\n";
        assert!(matches!(stored(plain, b""), Cow::Borrowed(_)));
        assert_eq!(
            *stored(b"NATS/1.0 503 No\r\nA: b\r\nNats-Request-Info: {}\r\n\r\n", b""),
            plain[..]
        );
        assert!(stored(b"NATS/1.0 503\r\n\r\n", b"").is_empty());
    }
}
