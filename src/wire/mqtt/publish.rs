//! Decodes and encodes the MQTT PUBLISH packet.

use super::fields::{text, write_bytes};
use super::packet::write_length;
use super::{Fields, Malformed, Qos, kind};

const RETAIN: u8 = 1;
const DUP: u8 = 8;

/// A PUBLISH packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Its topic.
    pub topic: &'a [u8],
    /// The packet identifier; 0 with QoS 0.
    pub identifier: u16,
    /// The quality of service.
    pub qos: Qos,
    /// The packet is a retransmission.
    pub dup: bool,
    /// Inbound: retain the message for later subscribers. Outbound: this is a retained message.
    pub retain: bool,
    /// Its payload.
    pub payload: &'a [u8],
}

impl<'a> Publish<'a> {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed, or has QoS 2 while the server `refuses_qos2`.
    /// [`super::topic::to_subject`] checks the topic.
    pub fn read(flags: u8, body: &'a [u8], refuses_qos2: bool) -> Result<Self, Malformed> {
        let qos = flags >> 1 & 3;
        if qos > 2 {
            return Err(Malformed::Qos(qos));
        }
        if qos == 2 && refuses_qos2 {
            return Err(Malformed::Qos2);
        }
        let mut fields = Fields::new(body);
        let topic = fields.bytes("topic")?;
        if topic.is_empty() {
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
        Ok(Self { topic, identifier, qos, dup, retain, payload: fields.rest() })
    }

    /// The fixed header's flags: DUP, QoS and RETAIN.
    pub fn flags(&self) -> u8 {
        self.qos << 1 | if self.dup { DUP } else { 0 } | if self.retain { RETAIN } else { 0 }
    }

    /// Whether a packet has room for this payload beside any topic: its length has 28 bits.
    #[inline]
    pub fn fits(payload: &[u8]) -> bool {
        payload.len() < (1 << 28) - (1 << 17)
    }

    /// Appends the packet, whose payload [fits](Self::fits).
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let identifier = if self.qos > 0 { 2 } else { 0 };
        let topic = &self.topic[..self.topic.len().min(usize::from(u16::MAX))];
        out.reserve(self.payload.len() + topic.len() + 9);
        out.push(kind::PUBLISH | self.flags());
        write_length(out, 2 + topic.len() + identifier + self.payload.len());
        write_bytes(out, topic);
        if self.qos > 0 {
            out.extend_from_slice(&self.identifier.to_be_bytes());
        }
        out.extend_from_slice(self.payload);
    }
}

/// The trace log format, without the payload.
impl std::fmt::Display for Publish<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, identifier, qos, dup, retain, payload } = self;
        let (topic, size) = (String::from_utf8_lossy(topic), payload.len());
        write!(f, "{topic} dup={dup} QoS={qos} retain={retain} size={size}")?;
        if *identifier > 0 { write!(f, " pi={identifier}") } else { Ok(()) }
    }
}
