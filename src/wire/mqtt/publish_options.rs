//! The headers by which a NATS client asks for what MQTT publishers have.

use super::Qos;
use super::copies::{PUBLISHED, RETAIN, published_qos};
use crate::wire::headers;
use thiserror::Error;

/// What the names of these headers begin with.
pub const PREFIX: &[u8] = b"Nmqtt-";
/// Asks to retain the message. Subscribers see another header, so that none of them retains it again
/// by passing it on.
const TO_RETAIN: &str = "Nmqtt-Retain";
/// Asks for an answer once the message is stored.
const TO_CONFIRM: &str = "Nmqtt-Confirm";

/// How a NATS client wants its message to reach MQTT clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishOptions {
    /// Its quality of service.
    pub qos: Qos,
    /// Whether later subscribers get it.
    pub retain: bool,
    /// Whether its reply subject is for the server's confirmation.
    pub confirm: bool,
    /// What is wrong with the headers. The message is not stored then.
    pub fault: Option<Fault>,
}

/// Why the options of a message cannot be met.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Fault {
    #[error("the header Nmqtt-Pub must be 0, 1 or 2")]
    Qos,
    #[error("the header {0} must be true or false")]
    Flag(&'static str),
    #[error("there is nothing to confirm: add the header Nmqtt-Pub: 1 or Nmqtt-Retain: true")]
    Nothing,
}

impl PublishOptions {
    /// Those of a header block; `None` if it has none.
    pub fn read(block: &[u8]) -> Option<Self> {
        let flag = |name: &'static str| match headers::value(block, name.as_bytes()) {
            None => Ok(false),
            Some(value) => match &*value.trim_ascii().to_ascii_lowercase() {
                b"true" | b"1" => Ok(true),
                b"false" | b"0" => Ok(false),
                _ => Err(Fault::Flag(name)),
            },
        };
        let qos = match published_qos(block) {
            None if headers::value(block, PUBLISHED).is_some() => Err(Fault::Qos),
            qos => Ok(qos.unwrap_or(0)),
        };
        let (retain, confirm) = (flag(TO_RETAIN), flag(TO_CONFIRM));
        let is_idle = (qos, retain, confirm) == (Ok(0), Ok(false), Ok(true));
        let fault = qos.and(retain).and(confirm).err().or(is_idle.then_some(Fault::Nothing));
        let (qos, retain) = (qos.unwrap_or(0), retain == Ok(true));
        let options = Self { qos, retain, confirm: confirm != Ok(false), fault };
        (options != Self::default()).then_some(options)
    }

    /// The header block that subscribers get in the place of `block`.
    pub fn live_headers(&self, block: &[u8]) -> Vec<u8> {
        let mut live = headers::without(block, &[TO_RETAIN.as_bytes(), TO_CONFIRM.as_bytes()]);
        if self.fault.is_some() {
            // No copy follows, so subscribers with QoS 1 and 2 must not skip this one.
            live = headers::without(&live, &[PUBLISHED]);
        } else if self.retain {
            headers::replace(&mut live, RETAIN, b"1");
        }
        live
    }
}
