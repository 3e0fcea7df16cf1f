//! Sparkplug B: the server retains the birth certificates of devices, and timestamps their death
//! messages.

/// The topic prefix of Sparkplug B.
const NAMESPACE: &[u8] = b"spBv1.0/";
/// The topic prefix of birth certificates.
pub const CERTIFICATES: &[u8] = b"$sparkplug/certificates/";

/// The Sparkplug event that a topic stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A device or node has come online.
    Birth {
        /// The topic is under the `$sparkplug/certificates/` prefix.
        certificate: bool,
    },
    /// A device or node has gone offline.
    Death {
        /// The topic is under the `$sparkplug/certificates/` prefix.
        certificate: bool,
    },
}

/// The event that this topic is for, if any.
#[inline]
pub fn event(topic: &[u8]) -> Option<Event> {
    if !matches!(topic.first(), Some(b's' | b'$')) {
        return None;
    }
    let (certificate, topic) = match topic.strip_prefix(CERTIFICATES) {
        Some(topic) => (true, topic),
        None => (false, topic),
    };
    let levels: Vec<&[u8]> = topic.strip_prefix(NAMESPACE)?.split(|b| *b == b'/').collect();
    match levels[..] {
        [_, b"NBIRTH" | b"DBIRTH", _] | [_, b"NBIRTH" | b"DBIRTH", _, _] => {
            Some(Event::Birth { certificate })
        }
        [_, b"NDEATH" | b"DDEATH", _] | [_, b"NDEATH" | b"DDEATH", _, _] => {
            Some(Event::Death { certificate })
        }
        _ => None,
    }
}

/// Sets the timestamp (field 1) in the protobuf payload of a death message. Returns a payload that
/// cannot be parsed unchanged.
pub fn with_time(payload: &[u8], unix_ms: u64) -> Vec<u8> {
    const TIMESTAMP: u8 = 1 << 3;
    let mut changed = Vec::with_capacity(payload.len() + 11);
    let mut rest = payload;
    while !rest.is_empty() {
        let Some((tag, len)) = field(rest) else { return payload.to_vec() };
        let (this, after) = rest.split_at(len);
        rest = after;
        if tag == u64::from(TIMESTAMP) {
            break;
        }
        changed.extend_from_slice(this);
    }
    changed.push(TIMESTAMP);
    write_varint(&mut changed, unix_ms);
    changed.extend_from_slice(rest);
    changed
}

/// The tag (field number and wire type) and the total length of the first protobuf field.
fn field(message: &[u8]) -> Option<(u64, usize)> {
    let (tag, tag_len) = varint(message)?;
    let number = tag >> 3;
    if number == 0 || number > i32::MAX as u64 {
        return None;
    }
    let value = &message[tag_len..];
    let value_len = match tag & 7 {
        0 => varint(value)?.1,
        1 => 8,
        2 => {
            let (len, len_len) = varint(value)?;
            usize::try_from(len).ok()?.checked_add(len_len)?
        }
        5 => 4,
        _ => return None,
    };
    (value_len <= value.len()).then(|| (tag, tag_len + value_len))
}

fn varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0;
    for (i, byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            // The tenth byte has room for one bit.
            return (i < 9 || *byte < 2).then_some((value, i + 1));
        }
    }
    None
}

fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
