//! Decodes and encodes the MQTT PUBLISH packet.

use super::fields::{text, write_bytes};
use super::packet::{length_size, write_length};
use super::{Fields, Malformed, Place, Properties, Property, Qos, Version, kind};

const RETAIN: u8 = 1;
/// The flag of a packet that was sent before.
pub const DUP: u8 = 8;

/// A PUBLISH packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Its topic; empty if an alias stands for it.
    pub topic: &'a [u8],
    /// The packet identifier; 0 with QoS 0.
    pub identifier: u16,
    /// The quality of service.
    pub qos: Qos,
    /// The packet is a retransmission.
    pub dup: bool,
    /// Inbound: retain the message for later subscribers. Outbound: this is a retained message.
    pub retain: bool,
    /// `None` in MQTT 3.1.1.
    pub properties: Option<Properties<'a>>,
    /// Its payload.
    pub payload: &'a [u8],
}

impl<'a> Publish<'a> {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed, or has QoS 2 while the server `refuses_qos2`.
    /// [`super::topic::to_subject`] checks the topic.
    #[inline]
    pub fn read(
        version: Version,
        flags: u8,
        body: &'a [u8],
        refuses_qos2: bool,
    ) -> Result<Self, Malformed> {
        let qos = flags >> 1 & 3;
        if qos > 2 {
            return Err(Malformed::Qos(qos));
        }
        if qos == 2 && refuses_qos2 {
            return Err(Malformed::Qos2);
        }
        let mut fields = Fields::new(body);
        let topic = fields.bytes("topic")?;
        if topic.is_empty() && version == Version::V3 {
            return Err(Malformed::NoTopic);
        }
        text(topic, "topic")?;
        let identifier = match qos {
            0 => 0,
            _ => match fields.number("packet identifier")? {
                0 => return Err(Malformed::PublishIdentifier(qos)),
                identifier => identifier,
            },
        };
        let (dup, retain) = (flags & DUP != 0, flags & RETAIN != 0);
        if dup && qos == 0 {
            return Err(Malformed::Flags { flags, kind: kind::PUBLISH });
        }
        let properties = fields.properties(version, Place::Publish)?;
        let message =
            Self { topic, identifier, qos, dup, retain, properties, payload: fields.rest() };
        if topic.is_empty() && message.alias().is_none() {
            return Err(Malformed::NoTopic);
        }
        Ok(message)
    }

    /// The topic alias.
    #[inline]
    pub fn alias(&self) -> Option<u16> {
        self.properties?.iter().find_map(|property| match property {
            Property::TopicAlias(alias) => Some(alias),
            _ => None,
        })
    }

    /// The fixed header's flags: DUP, QoS and RETAIN.
    pub fn flags(&self) -> u8 {
        self.qos << 1 | if self.dup { DUP } else { 0 } | if self.retain { RETAIN } else { 0 }
    }

    #[inline]
    fn remaining_length(&self) -> usize {
        let identifier = if self.qos > 0 { 2 } else { 0 };
        let properties = self.properties.map(|properties| properties.bytes().len());
        let properties = properties.map_or(0, |len| length_size(len) + len);
        2 + self.topic.len() + identifier + properties + self.payload.len()
    }

    /// Bytes of the whole packet.
    #[inline]
    pub fn size(&self) -> usize {
        let len = self.remaining_length();
        1 + length_size(len) + len
    }

    /// Appends the packet. Its topic must fit a string, and its [size](Self::size)
    /// [`LENGTH_MAX`](super::packet::LENGTH_MAX).
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let len = self.remaining_length();
        out.reserve(len + 5);
        out.push(kind::PUBLISH | self.flags());
        write_length(out, len);
        write_bytes(out, self.topic);
        if self.qos > 0 {
            out.extend_from_slice(&self.identifier.to_be_bytes());
        }
        if let Some(properties) = self.properties {
            properties.write(out);
        }
        out.extend_from_slice(self.payload);
    }
}

/// The trace log format, without the payload.
impl std::fmt::Display for Publish<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, identifier, qos, dup, retain, payload, .. } = self;
        let (topic, size) = (String::from_utf8_lossy(topic), payload.len());
        write!(f, "{topic} dup={dup} QoS={qos} retain={retain} size={size}")?;
        if *identifier > 0 { write!(f, " pi={identifier}") } else { Ok(()) }
    }
}
