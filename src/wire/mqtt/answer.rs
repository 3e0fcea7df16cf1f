//! The packets that only a server sends.

use super::packet::frame;
use super::properties::write_all;
use super::{Property, Qos, Reason, Version, kind};

/// CONNACK return codes of MQTT 3.1.1.
#[allow(missing_docs)]
pub mod code {
    pub const ACCEPTED: u8 = 0;
    pub const VERSION: u8 = 1;
    pub const CLIENT_ID: u8 = 2;
    pub const UNAVAILABLE: u8 = 3;
    pub const CREDENTIALS: u8 = 4;
    pub const NOT_AUTHORIZED: u8 = 5;
    /// The will has QoS 2, which the server rejects. An upstream extension to MQTT 3.1.1.
    pub const WILL_QOS2: u8 = 0x10;
}

/// The encoded reply to a PINGREQ.
pub const PINGRESP: [u8; 2] = [kind::PINGRESP, 0];

/// Encodes a CONNACK of MQTT 3.1.1; `present` is the session-present flag.
pub fn connack(code: u8, present: bool) -> [u8; 4] {
    [kind::CONNACK, 2, u8::from(present && code == code::ACCEPTED), code]
}

/// Encodes a CONNACK of MQTT 5.
pub fn connack5(reason: Reason, present: bool, properties: &[Property<'_>]) -> Vec<u8> {
    let mut body = vec![u8::from(present && !reason.is_error()), reason.0];
    write_all(&mut body, properties.iter().copied());
    frame(kind::CONNACK, &body)
}

/// Encodes a DISCONNECT, which only MQTT 5 has in this direction.
pub fn disconnect(reason: Reason, properties: &[Property<'_>]) -> Vec<u8> {
    let mut body = vec![reason.0];
    write_all(&mut body, properties.iter().copied());
    frame(kind::DISCONNECT, &body)
}

/// Encodes a SUBACK with the granted QoS of each subscription, or why it has failed.
pub fn suback(version: Version, identifier: u16, outcomes: &[Result<Qos, Reason>]) -> Vec<u8> {
    let mut body = identifier.to_be_bytes().to_vec();
    if version == Version::V5 {
        write_all(&mut body, []);
    }
    body.extend(outcomes.iter().map(|outcome| match (outcome, version) {
        (Ok(qos), _) => *qos,
        (Err(_), Version::V3) => Reason::UNSPECIFIED.0,
        (Err(reason), Version::V5) => reason.0,
    }));
    frame(kind::SUBACK, &body)
}

/// Encodes an UNSUBACK.
pub fn unsuback(version: Version, identifier: u16, reasons: &[Reason]) -> Vec<u8> {
    let mut body = identifier.to_be_bytes().to_vec();
    if version == Version::V5 {
        write_all(&mut body, []);
        body.extend(reasons.iter().map(|reason| reason.0));
    }
    frame(kind::UNSUBACK, &body)
}

/// Describes one of this module's packets for the trace log.
pub fn describe(packet: &[u8]) -> String {
    let Some((first, rest)) = packet.split_first() else { return String::new() };
    let mut body = rest.iter().skip_while(|byte| **byte & 0x80 != 0).skip(1).copied();
    let [one, two] = [body.next().unwrap_or(0), body.next().unwrap_or(0)];
    let identifier = u16::from_be_bytes([one, two]);
    match first & 0xf0 {
        kind::CONNACK => format!("CONNACK sp={} rc={two}", one == 1),
        kind::SUBACK => format!("SUBACK pi={identifier}"),
        kind::UNSUBACK => format!("UNSUBACK pi={identifier}"),
        kind::DISCONNECT => format!("DISCONNECT rc={one}"),
        _ => "PINGRESP".to_owned(),
    }
}
