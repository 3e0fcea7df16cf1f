//! Splits packets off the input.

use super::{Malformed, Version};

/// Packet types: the high nibble of the first byte.
#[allow(missing_docs)]
pub mod kind {
    pub const CONNECT: u8 = 0x10;
    pub const CONNACK: u8 = 0x20;
    pub const PUBLISH: u8 = 0x30;
    pub const PUBACK: u8 = 0x40;
    pub const PUBREC: u8 = 0x50;
    pub const PUBREL: u8 = 0x60;
    pub const PUBCOMP: u8 = 0x70;
    pub const SUBSCRIBE: u8 = 0x80;
    pub const SUBACK: u8 = 0x90;
    pub const UNSUBSCRIBE: u8 = 0xa0;
    pub const UNSUBACK: u8 = 0xb0;
    pub const PINGREQ: u8 = 0xc0;
    pub const PINGRESP: u8 = 0xd0;
    pub const DISCONNECT: u8 = 0xe0;
}

/// Flags of PUBREL, SUBSCRIBE and UNSUBSCRIBE.
pub(super) const RESERVED: u8 = 2;

/// The first packet of the input, complete or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split<'a> {
    /// A packet.
    Packet {
        /// See [`kind`].
        kind: u8,
        /// The low nibble of the first byte.
        flags: u8,
        /// The bytes after the length.
        body: &'a [u8],
        /// Bytes of the whole packet.
        len: usize,
    },
    /// The beginning of a packet.
    Incomplete {
        /// Its kind; `None` without any input.
        kind: Option<u8>,
        /// Length of the whole packet; 0 if the length field is still incomplete.
        need: usize,
    },
}

/// Splits the first packet off `input`.
///
/// # Errors
/// If the fixed header's flags or remaining length are invalid.
pub fn split(version: Version, input: &[u8]) -> Result<Split<'_>, Malformed> {
    split_ignoring(0, version, input)
}

/// Like [`split`] for MQTT 3.1, which marks any repeated packet as a duplicate.
///
/// # Errors
/// As [`split`].
pub fn split_3_1(input: &[u8]) -> Result<Split<'_>, Malformed> {
    const DUP: u8 = 8;
    split_ignoring(DUP, Version::V3, input)
}

#[inline]
fn split_ignoring(ignored: u8, version: Version, input: &[u8]) -> Result<Split<'_>, Malformed> {
    let Some((first, rest)) = input.split_first() else {
        return Ok(Split::Incomplete { kind: None, need: 0 });
    };
    let (kind, flags) = (first & 0xf0, first & 0x0f);
    check_flags(version, kind, flags & !ignored)?;
    let Some((remaining, digits)) = length(rest)? else {
        return Ok(Split::Incomplete { kind: Some(kind), need: 0 });
    };
    if version == Version::V5 && digits != length_size(remaining) {
        return Err(Malformed::Length);
    }
    let len = 1 + digits + remaining;
    match input.get(1 + digits..len) {
        Some(body) => {
            check_length(version, kind, remaining)?;
            Ok(Split::Packet { kind, flags, body, len })
        }
        None => Ok(Split::Incomplete { kind: Some(kind), need: len }),
    }
}

/// The remaining length, and how many bytes it takes; `None` if it is cut off.
pub(super) fn length(input: &[u8]) -> Result<Option<(usize, usize)>, Malformed> {
    /// Maximum size of the length field; each byte carries seven bits.
    const BYTES_MAX: usize = 4;
    let mut value = 0;
    for (at, byte) in input.iter().take(BYTES_MAX).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(Some((value, at + 1)));
        }
    }
    if input.len() >= BYTES_MAX { Err(Malformed::Length) } else { Ok(None) }
}

fn check_flags(version: Version, kind: u8, flags: u8) -> Result<(), Malformed> {
    use kind::*;
    let expected = match kind {
        CONNECT | PUBACK | PUBREC | PUBCOMP | PINGREQ | DISCONNECT => 0,
        PUBREL | SUBSCRIBE | UNSUBSCRIBE => RESERVED,
        _ if kind != PUBLISH && version == Version::V5 => 0,
        _ => return Ok(()),
    };
    if flags == expected { Ok(()) } else { Err(Malformed::Flags { flags, kind }) }
}

fn check_length(version: Version, kind: u8, len: usize) -> Result<(), Malformed> {
    use kind::*;
    let expected = match kind {
        PINGREQ => 0,
        _ if version == Version::V5 => return Ok(()),
        PUBACK | PUBREC | PUBREL | PUBCOMP => 2,
        DISCONNECT => 0,
        _ => return Ok(()),
    };
    if len == expected { Ok(()) } else { Err(Malformed::RemainingLength { len, kind }) }
}

/// Finds where the packets of a valid output end, whose bytes come in pieces of any size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Boundaries {
    /// The fixed header so far.
    head: [u8; 5],
    head_len: usize,
    /// The bytes of the packet that are still to come, once the header is complete.
    left: Option<usize>,
}

impl Boundaries {
    /// Takes `bytes` up to the end of the current packet, and returns their number. `None` if it goes
    /// on after them.
    pub fn next(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        let left = loop {
            if let Some(left) = self.left {
                break left;
            }
            self.head[self.head_len] = *bytes.get(at)?;
            (self.head_len, at) = (self.head_len + 1, at + 1);
            let length = length(&self.head[1..self.head_len]);
            self.left = length.map_or(Some(0), |known| known.map(|(len, _)| len));
        };
        if left > bytes.len() - at {
            self.left = Some(left - (bytes.len() - at));
            return None;
        }
        *self = Self::default();
        Some(at + left)
    }
}

/// The greatest length that a packet can declare.
pub const LENGTH_MAX: usize = (1 << 28) - 1;

/// How many bytes a length takes.
#[inline]
pub(super) fn length_size(len: usize) -> usize {
    (len | 1).ilog2() as usize / 7 + 1
}

/// A packet with this first byte and body.
pub(super) fn frame(first: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![first];
    write_length(&mut packet, body.len());
    packet.extend_from_slice(body);
    packet
}

/// Appends a packet's length.
pub(super) fn write_length(out: &mut Vec<u8>, mut len: usize) {
    loop {
        let byte = (len & 0x7f) as u8;
        len >>= 7;
        out.push(if len > 0 { byte | 0x80 } else { byte });
        if len == 0 {
            return;
        }
    }
}
