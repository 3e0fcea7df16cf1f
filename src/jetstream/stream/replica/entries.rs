//! The log entries of a stream's group, byte-compatible with upstream.

use super::Roster;
use crate::base::codec::{Cursor, put_bytes, put_uvarint};
use crate::base::json;
use crate::jetstream::common::requester::Requester;
use crate::store::limits::Limits;
use serde::{Deserialize, Serialize};

/// Op codes: the first byte of an entry.
pub const MESSAGE: u8 = 4;
const PURGE: u8 = 5;
const DELETE: u8 = 6;
pub const MESSAGE_PACKED: u8 = 14;
const GAP: u8 = 15;
const IN_BATCH: u8 = 16;
const ENDS_BATCH: u8 = 17;

/// Message flags that only this implementation sets. Upstream ignores them: it reads only the
/// lowest bit, which does not affect what is stored.
const ALLOWS_ROLLUP: u64 = 1 << 16;
/// The limits and the subject of a [`Stamp`] follow the flags.
const STAMPED: u64 = 1 << 17;
const CHECKED: u64 = 1 << 18;
const WANTED: u64 = 1 << 19;
const UNWANTED: u64 = 1 << 20;

/// Other servers take a tick for a request of flow control, which stores nothing.
const TICK_REPLY: &[u8] = b"$JS.FC.tick";
/// Its headers are this, a token if it asks for digests, and the end.
const TICK_HEADERS: (&[u8], &[u8]) = (b"NATS/1.0 100 Tick", b"\r\n\r\n");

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
    /// How it is stored; without a stamp, by each replica's own configuration.
    pub stamp: Option<Stamp<'a>>,
}

/// All of the leader's configuration that decides what a message does to a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp<'a> {
    /// The store's limits from this message on.
    pub limits: Limits,
    /// Its subject after the stream's transform; empty if that leaves it as it is. A tick has its
    /// [`Roster`] here.
    pub subject: &'a [u8],
    /// Whether its headers may purge other messages.
    pub allows_rollup: bool,
}

impl<'a> Message<'a> {
    /// A stored message, as a catch-up sends it: with its own sequence in `last_seq`.
    pub(super) fn of_stored(found: &'a crate::store::stream::StoredMessage) -> Self {
        let (subject, headers, payload) = (found.subject(), found.headers(), found.payload());
        Self {
            last_seq: found.seq,
            time_ns: found.time_ns,
            subject,
            headers,
            payload,
            ..Self::default()
        }
    }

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
        self.encode_end(out);
    }

    /// What follows the payload of a message that is checked, wanted and has this stamp.
    pub(in crate::jetstream::stream) fn plain_end(stamp: Stamp<'a>) -> Vec<u8> {
        let mut end = Vec::new();
        Self { checked: true, wanted: Some(true), stamp: Some(stamp), ..Self::default() }
            .encode_end(&mut end);
        end
    }

    /// Reads the message of an entry with this [end](Message::plain_end), but leaves out what that says.
    #[inline]
    pub(in crate::jetstream::stream) fn decode_plain(entry: &'a [u8], end: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(entry.strip_prefix(&[MESSAGE])?);
        Self::decode_parts(&mut cursor).filter(|it| cursor.rest() == end && !it.subject.is_empty())
    }

    fn encode_end(&self, out: &mut Vec<u8>) {
        let wanted = self.wanted.map_or(0, |wanted| if wanted { WANTED } else { UNWANTED });
        let flags = wanted | if self.checked { CHECKED } else { 0 };
        let Some(stamp) = &self.stamp else { return put_uvarint(out, flags) };
        put_uvarint(out, flags | STAMPED | if stamp.allows_rollup { ALLOWS_ROLLUP } else { 0 });
        stamp.limits.encode(out);
        put_bytes(out, stamp.subject);
    }

    /// The entry of a tick: a stamp without a message. What has expired by its time is removed.
    pub(in crate::jetstream::stream) fn encode_tick(
        last_seq: u64,
        time_ns: i64,
        (limits, roster): (Limits, Option<Roster>),
        digest_token: &[u8],
    ) -> Vec<u8> {
        let (mut entry, roster) = (vec![MESSAGE], Roster::encode(roster));
        let stamp = Some(Stamp { limits, subject: &roster, allows_rollup: false });
        let headers = [TICK_HEADERS.0, digest_token, TICK_HEADERS.1].concat();
        let tick = Message { last_seq, time_ns, reply: TICK_REPLY, stamp, ..Message::default() };
        Message { headers: &headers, ..tick }.encode(&mut entry);
        entry
    }

    /// Whether an entry is a tick.
    pub(in crate::jetstream::stream) fn is_tick(entry: &[u8]) -> bool {
        let parts = entry
            .strip_prefix(&[MESSAGE])
            .and_then(|it| Message::decode_parts(&mut Cursor::new(it)));
        parts.is_some_and(|it| it.subject.is_empty() && it.reply == TICK_REPLY)
    }

    /// Names the inbox to which each replica sends its digest after this tick.
    pub(in crate::jetstream::stream) fn digest_token(&self) -> Option<&'a [u8]> {
        let token = self.headers.strip_prefix(TICK_HEADERS.0)?.strip_suffix(TICK_HEADERS.1)?;
        (!token.is_empty()).then_some(token)
    }

    /// Reads up to the end of the payload.
    #[inline]
    fn decode_parts(cursor: &mut Cursor<'a>) -> Option<Self> {
        let (last_seq, time_ns) = (cursor.u64()?, cursor.u64()? as i64);
        let mut part = || {
            let len = cursor.u16()?;
            cursor.bytes(len.into())
        };
        let (subject, reply, headers) = (part()?, part()?, part()?);
        let len = usize::try_from(cursor.u32()?).ok()?;
        let payload = cursor.bytes(len)?;
        Some(Self { last_seq, time_ns, subject, reply, headers, payload, ..Self::default() })
    }

    /// Reads a message; `None` if it is cut short.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let parts = Self::decode_parts(&mut cursor)?;
        let flags = cursor.uvarint().unwrap_or(0);
        let wanted = (flags & (WANTED | UNWANTED) != 0).then_some(flags & WANTED != 0);
        let checked = flags & CHECKED != 0;
        let stamp = match flags & STAMPED {
            0 => None,
            _ => Some(Stamp {
                limits: Limits::decode(&mut cursor)?,
                subject: cursor.prefixed()?,
                allows_rollup: flags & ALLOWS_ROLLUP != 0,
            }),
        };
        Some(Self { checked, wanted, stamp, ..parts })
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
    /// In a catch-up, the stream's `last_ts` if it ends with them, in nanoseconds since the Unix epoch. Upstream's servers ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<i64>,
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

    /// Whether it is compressed.
    pub(in crate::jetstream::stream) fn is_packed(&self) -> bool {
        self.is_packed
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
            DELETE => Self::Delete(Box::new(
                Delete::decode_removal(rest).or_else(|| json::from_slice(rest).ok())?,
            )),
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

    /// The text around the sequence of a removal by retention. A work queue has one for each message, so it
    /// leaves out the name, which only log lines use, and takes no JSON codec.
    const REMOVAL: (&[u8], &[u8]) =
        (br#"{"stream":"","seq":"#, br#","no_erase":true,"subject":"","reply":""}"#);

    /// Appends the entry that removes a message without a request.
    pub(in crate::jetstream::stream) fn encode_removal(seq: u64, out: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        for part in [&[DELETE], Self::REMOVAL.0, digits.format(seq).as_bytes(), Self::REMOVAL.1] {
            out.extend_from_slice(part);
        }
    }

    fn decode_removal(text: &[u8]) -> Option<Self> {
        let digits = text.strip_prefix(Self::REMOVAL.0)?.strip_suffix(Self::REMOVAL.1)?;
        let seq = crate::base::text::parse_u64(digits).filter(|_| !digits.starts_with(b"0"))?;
        Some(Self { seq, no_erase: true, ..Self::default() })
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
    fn a_removal_is_the_json_of_its_deletion() {
        for seq in [0, 1, 4711, u64::MAX] {
            let mut entry = Vec::new();
            Delete::encode_removal(seq, &mut entry);
            assert_eq!(entry, Delete { seq, no_erase: true, ..Delete::default() }.encode());
            let Some(Entry::Delete(read)) = Entry::decode(&entry) else { panic!("{seq}") };
            assert_eq!(read.encode(), entry);
        }
    }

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
            stamp: Some(Stamp {
                limits: Limits { max_msgs: -1, max_age_ns: 1 << 40, ..Limits::default() },
                subject: b"c",
                allows_rollup: true,
            }),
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
        let gap = Gap { first: 3, num: 4, time: None };
        assert_eq!(gap.encode(), b"\x0f{\"First\":3,\"Num\":4}");
        assert!(matches!(Entry::decode(&gap.encode()), Some(Entry::Gap(read)) if read == gap));
    }
}
