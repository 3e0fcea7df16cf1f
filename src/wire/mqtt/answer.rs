//! The MQTT acks and PINGRESP that a server sends.

use super::packet::{RESERVED, write_length};
use super::{Qos, kind};

/// CONNACK return codes.
#[allow(missing_docs)]
pub mod code {
    pub const ACCEPTED: u8 = 0;
    pub const VERSION: u8 = 1;
    pub const CLIENT_ID: u8 = 2;
    pub const CREDENTIALS: u8 = 4;
    pub const NOT_AUTHORIZED: u8 = 5;
    /// The will has QoS 2, which the server rejects. An upstream extension to MQTT 3.1.1.
    pub const WILL_QOS2: u8 = 0x10;
}

/// The SUBACK code of a refused subscription.
pub const SUBACK_FAILURE: Qos = 0x80;

/// The encoded reply to a PINGREQ.
pub const PINGRESP: [u8; 2] = [kind::PINGRESP, 0];

/// Encodes a CONNACK; `present` is the session-present flag.
pub fn connack(code: u8, present: bool) -> [u8; 4] {
    [kind::CONNACK, 2, u8::from(present && code == code::ACCEPTED), code]
}

/// Encodes a packet that holds only a packet identifier, such as PUBACK or PUBREL.
pub fn about(kind: u8, identifier: u16) -> [u8; 4] {
    let [high, low] = identifier.to_be_bytes();
    let flags = if kind == kind::PUBREL { RESERVED } else { 0 };
    [kind | flags, 2, high, low]
}

/// Encodes a SUBACK with each subscription's granted QoS, or [`SUBACK_FAILURE`].
pub fn suback(identifier: u16, granted: &[Qos]) -> Vec<u8> {
    let mut packet = vec![kind::SUBACK];
    write_length(&mut packet, 2 + granted.len());
    packet.extend_from_slice(&identifier.to_be_bytes());
    packet.extend_from_slice(granted);
    packet
}

/// Encodes an UNSUBACK.
pub fn unsuback(identifier: u16) -> [u8; 4] {
    about(kind::UNSUBACK, identifier)
}

/// The name of a packet type in the trace log.
pub fn name(kind: u8) -> &'static str {
    match kind {
        kind::PUBACK => "PUBACK",
        kind::PUBREC => "PUBREC",
        kind::PUBREL => "PUBREL",
        kind::PUBCOMP => "PUBCOMP",
        kind::SUBACK => "SUBACK",
        kind::UNSUBACK => "UNSUBACK",
        _ => "(???)",
    }
}

/// Describes one of this module's packets for the trace log.
pub fn describe(packet: &[u8]) -> String {
    let (first, identifier) = match *packet {
        [first, _, high, low, ..] => (first & 0xf0, u16::from_be_bytes([high, low])),
        [first, ..] => (first & 0xf0, 0),
        [] => return String::new(),
    };
    match first {
        kind::CONNACK => {
            let [present, code] = identifier.to_be_bytes();
            format!("CONNACK sp={} rc={code}", present == 1)
        }
        kind::PINGRESP => "PINGRESP".to_owned(),
        kind => format!("{} pi={identifier}", name(kind)),
    }
}
