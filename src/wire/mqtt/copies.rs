//! The copies of messages with QoS 1 and 2, which a stream keeps for subscribers with such a QoS.
//! Those subscribers skip the message itself.

use super::Qos;
use super::topic::is_reserved;
use crate::wire::headers;

/// The prefix of their subjects.
pub const PREFIX: &str = "$MQTT.msgs.";

/// The header that holds the QoS of a message published over MQTT.
pub const PUBLISHED: &[u8] = b"Nmqtt-Pub";
/// Has the value 1 in a message that was published as a retained one.
pub const RETAIN: &[u8] = b"Nmqtt-Ret";
/// How a block begins in which the server has written that header.
pub const HEADER: &[u8] = b"NATS/1.0\r\nNmqtt-Pub:";
/// Marks the copy of a republished message.
const REPUBLISHED: &[u8] = b"Nmqtt-Republished";

/// The QoS that a message was published with; `None` if it did not come by MQTT.
#[inline]
pub fn published_qos(block: &[u8]) -> Option<Qos> {
    let digit = match block.strip_prefix(HEADER) {
        Some([digit @ b'0'..=b'2', ..]) => digit,
        None if block.is_empty() => return None,
        // A NATS client that passes a message on may write a blank after the colon.
        _ => headers::value(block, PUBLISHED)?.first()?,
    };
    digit.checked_sub(b'0').filter(|qos| *qos <= 2)
}

/// Subject and headers of the copy for a message that a stream republishes to `target`, if it needs one.
pub fn of_republished(target: &[u8], block: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    // A stream may get the copies too, and would republish them without end.
    if published_qos(block)? == 0
        || is_reserved(target)
        || headers::value(block, REPUBLISHED).is_some()
    {
        return None;
    }
    // The stream of copies would obey other headers, such as `Nats-Msg-Id`.
    let mut own = Vec::new();
    for name in [PUBLISHED, RETAIN, b"Nmqtt-Expires", b"Nmqtt-Props"] {
        headers::value(block, name)
            .into_iter()
            .for_each(|value| headers::append(&mut own, name, value));
    }
    headers::append(&mut own, REPUBLISHED, b"1");
    Some(([PREFIX.as_bytes(), target].concat(), own))
}
