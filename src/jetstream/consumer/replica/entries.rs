//! The log entries of a consumer's group, byte-compatible with upstream.

use super::Update;
use crate::base::codec::{Cursor, put_uvarint, put_varint, unzigzag};
use crate::jetstream::consumer::core::Pin;

const DELIVERED: u8 = 7;
const ACKED: u8 = 8;
const SKIP: u8 = 10;
const ADD_REQUEST: u8 = 12;
const REMOVE_REQUEST: u8 = 13;
const RESET: u8 = 18;

/// An entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// A change of the delivery state.
    Update(Update),
    /// A pull request with this reply subject is waiting.
    Request(&'a [u8]),
    /// The pull request with this reply subject has ended.
    RequestGone(&'a [u8]),
    /// The consumer's configuration is that of the meta log at this index, or a later one.
    MetaIndex(u64),
    /// The client that is pinned at a leadership transfer. Its times count from then.
    Pin(Pin),
}

/// Upstream has no [`Entry::MetaIndex`] and no [`Entry::Pin`], but ignores the end of an unknown pull request.
/// No reply subject has a blank.
const META_INDEX: &[u8] = b"meta ";
const PIN: &[u8] = b"pin ";

/// Appends an encoded update. `wall` converts the core's monotonic time to wall clock time.
pub fn encode(update: &Update, wall: impl Fn(i64) -> i64, out: &mut Vec<u8>) {
    match *update {
        Update::Delivered { consumer_seq, seq, deliveries, time } => {
            out.push(DELIVERED);
            [consumer_seq, seq, deliveries].iter().for_each(|number| put_uvarint(out, *number));
            put_varint(out, wall(time));
        }
        Update::Held { consumer_seq, seq, stored_time: time } => {
            out.push(DELIVERED);
            [consumer_seq, seq, 1].iter().for_each(|number| put_uvarint(out, *number));
            put_varint(out, time);
        }
        Update::Acked { consumer_seq, seq } => {
            out.push(ACKED);
            put_uvarint(out, consumer_seq);
            put_uvarint(out, seq);
        }
        Update::Begins { seq, selected_seq } => {
            out.push(SKIP);
            out.extend_from_slice(&seq.to_le_bytes());
            // Upstream reads no further.
            if selected_seq > 0 {
                put_uvarint(out, selected_seq);
            }
        }
        Update::Reset(seq) => {
            out.push(RESET);
            out.extend_from_slice(&seq.to_le_bytes());
        }
    }
}

/// The entry for a pull request that begins to wait, or waits no longer.
pub fn encode_request(reply: &[u8], waits: bool) -> Vec<u8> {
    [&[if waits { ADD_REQUEST } else { REMOVE_REQUEST }], reply].concat()
}

/// Encodes an [`Entry::MetaIndex`].
pub fn encode_meta_index(index: u64) -> Vec<u8> {
    encode_request(&[META_INDEX, &index.to_le_bytes()].concat(), false)
}

/// Encodes an [`Entry::Pin`].
pub fn encode_pin(pin: &Pin) -> Vec<u8> {
    let (since, ends) = (pin.since.to_le_bytes(), pin.ends.to_le_bytes());
    let parts = [PIN, &since, &ends, pin.id.as_bytes(), b" ", pin.group.as_bytes()];
    encode_request(&parts.concat(), false)
}

fn decode_pin(bytes: &[u8]) -> Option<Pin> {
    let (since, bytes) = bytes.strip_prefix(PIN)?.split_first_chunk()?;
    let (ends, names) = bytes.split_first_chunk()?;
    let (id, group) = str::from_utf8(names).ok()?.split_once(' ')?;
    let (since, ends) = (i64::from_le_bytes(*since), i64::from_le_bytes(*ends));
    // The id goes into headers.
    let is_plain = id.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| Pin { id: id.to_owned(), group: group.to_owned(), since, ends })
}

/// Reads an entry; `None` if it is damaged or unknown. Times are the wall clock's.
pub fn decode(bytes: &[u8]) -> Option<Entry<'_>> {
    let (op, rest) = bytes.split_first()?;
    let mut cursor = Cursor::new(rest);
    Some(match *op {
        DELIVERED => Entry::Update(Update::Delivered {
            consumer_seq: cursor.uvarint()?,
            seq: cursor.uvarint()?,
            deliveries: cursor.uvarint()?,
            time: unzigzag(cursor.uvarint()?),
        }),
        ACKED => {
            Entry::Update(Update::Acked { consumer_seq: cursor.uvarint()?, seq: cursor.uvarint()? })
        }
        SKIP => Entry::Update(Update::Begins {
            seq: cursor.u64()?,
            selected_seq: cursor.uvarint().unwrap_or(0),
        }),
        RESET => Entry::Update(Update::Reset(cursor.u64()?)),
        ADD_REQUEST => Entry::Request(rest),
        REMOVE_REQUEST => {
            let index = rest.strip_prefix(META_INDEX).and_then(|index| Cursor::new(index).u64());
            let own = index.map(Entry::MetaIndex).or_else(|| decode_pin(rest).map(Entry::Pin));
            own.unwrap_or(Entry::RequestGone(rest))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_as_they_were_written() {
        for update in [
            Update::Delivered { consumer_seq: 300, seq: 70_000, deliveries: 2, time: 5 },
            Update::Acked { consumer_seq: 1, seq: 2 },
            Update::Begins { seq: 9, selected_seq: 0 },
            Update::Reset(10),
        ] {
            let mut entry = Vec::new();
            encode(&update, |at| at, &mut entry);
            assert_eq!(decode(&entry), Some(Entry::Update(update)));
            for end in 0..entry.len() {
                assert_eq!(decode(&entry[..end]), None);
            }
        }
        assert_eq!(decode(b"\x0c_INBOX"), Some(Entry::Request(b"_INBOX")));
        assert_eq!(decode(b"\x63"), None);
    }
}
