//! Decodes and encodes PUBACK, PUBREC, PUBREL and PUBCOMP.

use super::packet::RESERVED;
use super::{Fields, Malformed, Place, Reason, Version, kind};

/// A step in the delivery of a message with QoS 1 or 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// See [`kind`].
    pub kind: u8,
    /// The packet identifier of the message.
    pub identifier: u16,
    /// MQTT 3.1.1 knows only success.
    pub reason: Reason,
}

impl Ack {
    /// An ack that reports success.
    pub fn new(kind: u8, identifier: u16) -> Self {
        Self { kind, identifier, reason: Reason::SUCCESS }
    }

    /// The same ack with another reason.
    #[must_use]
    pub fn because(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }

    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed.
    #[inline]
    pub fn read(kind: u8, body: &[u8]) -> Result<Self, Malformed> {
        let mut fields = Fields::new(body);
        let identifier = fields.identifier()?;
        let known: &[u8] = match kind {
            kind::PUBACK | kind::PUBREC => &[0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99],
            _ => &[0, 0x92],
        };
        let (reason, _) = fields.outcome(known, Place::Ack)?;
        Ok(Self { kind, identifier, reason })
    }

    /// Appends the packet.
    #[inline]
    pub fn write(self, version: Version, out: &mut Vec<u8>) {
        let [high, low] = self.identifier.to_be_bytes();
        let first = self.kind | if self.kind == kind::PUBREL { RESERVED } else { 0 };
        match version == Version::V3 || self.reason == Reason::SUCCESS {
            true => out.extend_from_slice(&[first, 2, high, low]),
            false => out.extend_from_slice(&[first, 3, high, low, self.reason.0]),
        }
    }

    /// The name of the packet's type.
    pub fn name(self) -> &'static str {
        match self.kind {
            kind::PUBACK => "PUBACK",
            kind::PUBREC => "PUBREC",
            kind::PUBREL => "PUBREL",
            _ => "PUBCOMP",
        }
    }
}
