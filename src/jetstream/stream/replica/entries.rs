//! The log entries of a stream's group, byte-compatible with upstream.

use crate::base::codec::{Cursor, put_uvarint};
use crate::base::json;
use crate::jetstream::common::requester::Requester;
use serde::{Deserialize, Serialize};

/// Op codes: the first byte of an entry.
pub const MESSAGE: u8 = 4;
const PURGE: u8 = 5;
const DELETE: u8 = 6;
const MESSAGE_PACKED: u8 = 14;
const GAP: u8 = 15;
const IN_BATCH: u8 = 16;
const ENDS_BATCH: u8 = 17;

/// Message flags that only this implementation sets. Upstream ignores them: it reads only the
/// lowest bit, which does not affect what is stored.
const CHECKED: u64 = 1 << 18;
const WANTED: u64 = 1 << 19;
const UNWANTED: u64 = 1 << 20;

/// The maximum size of a message after decompression.
const UNPACKED_MAX: usize = 128 << 20;

/// A proposed message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Message<'a> {
    /// The sequence before its own, counting messages that were refused.
    pub last_seq: u64,
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The subject that it was published to.
    pub subject: &'a [u8],
    /// The reply subject for the ack.
    pub reply: &'a [u8],
    /// Its header block.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
    /// The leader has checked the expected last id. Replicas that have restarted may not know it.
    pub checked: bool,
    /// Whether a consumer has interest, if the leader decided that for all replicas. Replicas learn
    /// of new consumers at different times.
    pub wanted: Option<bool>,
}

impl<'a> Message<'a> {
    /// Appends the encoded message to `out`, without the op code.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let short = |bytes: &'a [u8]| &bytes[..bytes.len().min(usize::from(u16::MAX))];
        out.extend_from_slice(&self.last_seq.to_le_bytes());
        out.extend_from_slice(&self.time_ns.to_le_bytes());
        for part in [self.subject, self.reply, self.headers].map(short) {
            out.extend_from_slice(&(part.len() as u16).to_le_bytes());
            out.extend_from_slice(part);
        }
        let len = u32::try_from(self.payload.len()).unwrap_or(u32::MAX);
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(&self.payload[..len as usize]);
        let wanted = self.wanted.map_or(0, |wanted| if wanted { WANTED } else { UNWANTED });
        put_uvarint(out, wanted | if self.checked { CHECKED } else { 0 });
    }

    /// Reads a message; `None` if it is cut short.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let (last_seq, time_ns) = (cursor.u64()?, cursor.u64()? as i64);
        let mut part = || {
            let len = cursor.u16()?;
            cursor.bytes(len.into())
        };
        let (subject, reply, headers) = (part()?, part()?, part()?);
        let len = usize::try_from(cursor.u32()?).ok()?;
        let payload = cursor.bytes(len)?;
        let flags = cursor.uvarint().unwrap_or(0);
        let wanted = (flags & (WANTED | UNWANTED) != 0).then_some(flags & WANTED != 0);
        let checked = flags & CHECKED != 0;
        Some(Self { last_seq, time_ns, subject, reply, headers, payload, checked, wanted })
    }

    /// Whether this is a placeholder for a skipped sequence.
    pub fn is_skipped(&self) -> bool {
        let Self { subject, headers, payload, time_ns, .. } = self;
        subject.is_empty() && headers.is_empty() && payload.is_empty() && *time_ns == 0
    }
}

/// A proposed purge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Purge {
    /// The requesting client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Requester>,
    /// The stream.
    pub stream: String,
    /// The last sequence when the leader took the request.
    pub last_seq: u64,
    /// The request's subject.
    pub subject: String,
    /// The request's reply subject.
    pub reply: String,
    /// The purge options; `None` purges everything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<PurgeRequest>,
}

/// Which messages are purged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PurgeRequest {
    /// Purge only below this sequence, unless it is 0.
    #[serde(skip_serializing_if = "crate::base::json::is_zero")]
    pub seq: u64,
    /// Purge only matching subjects, unless this is empty.
    #[serde(skip_serializing_if = "crate::base::json::is_zero")]
    pub filter: String,
    /// The number of newest messages to keep.
    #[serde(skip_serializing_if = "crate::base::json::is_zero")]
    pub keep: u64,
}

/// A proposed message deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delete {
    /// The requesting client; `None` for a removal by retention or expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Requester>,
    /// The stream, if a client asks.
    pub stream: String,
    /// The message's sequence.
    pub seq: u64,
    /// Do not overwrite the message's bytes.
    #[serde(skip_serializing_if = "crate::base::json::is_zero")]
    pub no_erase: bool,
    /// The request's subject.
    pub subject: String,
    /// The request's reply subject.
    pub reply: String,
}

/// Sequences without messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Gap {
    /// The first sequence.
    pub first: u64,
    /// The number of sequences.
    pub num: u64,
}

/// An entry.
#[derive(Clone, Debug)]
pub enum Entry<'a> {
    /// A message, possibly compressed.
    Message(Body<'a>),
    /// A message of an atomic batch, with the batch id, its batch sequence, and whether it is the
    /// last.
    Batched(&'a [u8], u64, bool, Body<'a>),
    /// Messages are purged.
    Purge(Box<Purge>),
    /// A message is deleted.
    Delete(Box<Delete>),
    /// There are no messages with these sequences.
    Gap(Gap),
}

/// An encoded, possibly compressed message.
#[derive(Clone, Copy, Debug)]
pub struct Body<'a> {
    is_packed: bool,
    bytes: &'a [u8],
}

impl<'a> Body<'a> {
    fn new(op: u8, bytes: &'a [u8]) -> Option<Self> {
        matches!(op, MESSAGE | MESSAGE_PACKED)
            .then_some(Self { is_packed: op == MESSAGE_PACKED, bytes })
    }

    /// Decodes the message, decompressing it into `buffer` if necessary.
    pub fn message<'b>(&self, buffer: &'b mut Vec<u8>) -> Option<Message<'b>>
    where
        'a: 'b,
    {
        if !self.is_packed {
            return Message::decode(self.bytes);
        }
        let (len, _) = minlz::s2::decode_len(self.bytes).ok()?;
        if len > UNPACKED_MAX {
            return None;
        }
        *buffer = minlz::s2::decode(self.bytes).ok()?;
        Message::decode(buffer)
    }
}

impl<'a> Entry<'a> {
    /// Reads an entry; `None` if it is damaged or unknown.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (op, rest) = bytes.split_first()?;
        Some(match *op {
            op @ (MESSAGE | MESSAGE_PACKED) => Self::Message(Body::new(op, rest)?),
            op @ (IN_BATCH | ENDS_BATCH) => {
                let mut cursor = Cursor::new(rest);
                let len = cursor.u16()?;
                let (id, seq) = (cursor.bytes(len.into())?, cursor.uvarint()?);
                let (inner, body) = cursor.rest().split_first()?;
                Self::Batched(id, seq, op == ENDS_BATCH, Body::new(*inner, body)?)
            }
            PURGE => Self::Purge(Box::new(json::from_slice(rest).ok()?)),
            DELETE => Self::Delete(Box::new(json::from_slice(rest).ok()?)),
            GAP => Self::Gap(json::from_slice(rest).ok()?),
            _ => return None,
        })
    }
}

fn with_op(op: u8, text: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(text.len() + 1);
    entry.push(op);
    entry.extend_from_slice(text);
    entry
}

impl Purge {
    /// Encodes the purge as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        with_op(PURGE, &json::compact(self))
    }
}

impl Delete {
    /// Encodes the deletion as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        with_op(DELETE, &json::compact(self))
    }
}

impl Gap {
    /// Encodes the gap as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        with_op(GAP, &json::compact(self))
    }
}

/// The entry prefix for a message of an atomic batch.
pub fn batch_head(id: &[u8], seq: u64, ends: bool) -> Vec<u8> {
    let mut head = vec![if ends { ENDS_BATCH } else { IN_BATCH }];
    head.extend_from_slice(&(id.len() as u16).to_le_bytes());
    head.extend_from_slice(id);
    put_uvarint(&mut head, seq);
    head.push(MESSAGE);
    head
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_as_they_were_written() {
        let message = Message {
            last_seq: 6,
            time_ns: 7,
            subject: b"a.b",
            reply: b"_INBOX",
            headers: b"NATS/1.0\r\n\r\n",
            payload: &[3; 9000],
            checked: true,
            wanted: Some(false),
        };
        let mut body = Vec::new();
        message.encode(&mut body);
        let plain = [&[MESSAGE][..], &body].concat();
        let packed = [&[MESSAGE_PACKED][..], &minlz::s2::encode(&body)].concat();
        assert!(packed.len() < plain.len());
        let batched = [batch_head(b"id", 3, true), body.clone()].concat();
        for entry in [&plain, &packed, &batched] {
            let body = match Entry::decode(entry).unwrap() {
                Entry::Message(body) => body,
                Entry::Batched(b"id", 3, true, body) => body,
                other => panic!("{other:?}"),
            };
            assert_eq!(body.message(&mut Vec::new()), Some(message));
            for end in 0..entry.len().min(60) {
                // A truncated entry must fail to decode, and never panic.
                if let Some(Entry::Message(body)) = Entry::decode(&entry[..end]) {
                    assert_eq!(body.message(&mut Vec::new()), None);
                }
            }
        }
        let gap = Gap { first: 3, num: 4 };
        assert_eq!(gap.encode(), b"\x0f{\"First\":3,\"Num\":4}");
        assert!(matches!(Entry::decode(&gap.encode()), Some(Entry::Gap(read)) if read == gap));
    }
}
