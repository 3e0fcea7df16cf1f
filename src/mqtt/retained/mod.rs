//! Retained messages: a new subscriber gets the last one of each matching subject. A stream stores
//! them, and each server has an index of its subjects.
//!
//! ```text
//! mod.rs        a message as it is stored
//! index.rs      keeps the index in step with the stream
//! position.rs   how far it has got
//! subjects.rs   what it holds
//! backlog.rs    messages of this server that are not in the index yet
//! ```
//!
//! A message without a payload is a delete marker. The server that stored it removes it a little
//! later. Expired messages are removed in the same way.

mod backlog;
mod index;
mod position;
mod subjects;

pub(super) use backlog::Storing;
pub(super) use index::Index;
pub(super) use subjects::Entry;

use super::connection::publish::Message as Published;
use super::extras::Extras;
use crate::base::json::{self, Decoder};
use crate::base::limits::MQTT_NAME_MAX;
use crate::wire::mqtt::Qos;
use data_encoding::BASE64;
use std::borrow::Cow;

const TOPIC: &str = "Nmqtt-RTopic";
const FLAGS: &str = "Nmqtt-RFlags";
const ORIGIN: &str = "Nmqtt-ROrigin";
const SOURCE: &str = "Nmqtt-RSource";

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Retained<'a> {
    /// The flags of its PUBLISH.
    pub(super) flags: u8,
    /// The server that received the PUBLISH.
    pub(super) origin: Cow<'a, str>,
    /// The user who published it.
    pub(super) source: Cow<'a, str>,
    pub(super) payload: Cow<'a, [u8]>,
    pub(super) extras: Extras,
}

impl<'a> Retained<'a> {
    /// A message that the server `origin` has received from the user `source`.
    pub(super) fn of(message: &Published<'a>, origin: &'a str, source: &'a str) -> Self {
        Self {
            flags: message.qos << 1 | 1,
            origin: origin.into(),
            source: source.into(),
            payload: message.payload.into(),
            extras: message.extras.clone(),
        }
    }

    pub(super) fn qos(&self) -> Qos {
        self.flags >> 1 & 3
    }

    /// The header block under which the message is stored.
    pub(super) fn headers(&self, topic: &[u8]) -> Vec<u8> {
        let mut block = format!("NATS/1.0\r\n{TOPIC}:").into_bytes();
        block.extend_from_slice(topic);
        // A `-` before the flags denotes a delete marker. Older servers cannot parse such flags.
        let mark = if self.payload.is_empty() { "-" } else { "" };
        let flags = format!("\r\n{FLAGS}:{mark}{:x}\r\n", self.flags);
        block.extend_from_slice(flags.as_bytes());
        for (name, value) in [(ORIGIN, &self.origin), (SOURCE, &self.source)] {
            if is_storable(value) {
                block.extend_from_slice(format!("{name}:{value}\r\n").as_bytes());
            }
        }
        block.extend_from_slice(b"\r\n");
        self.extras.write(&mut block);
        block
    }

    /// Reads a stored message. Old servers stored one as JSON, without headers.
    pub(super) fn read(block: &'a [u8], payload: &'a [u8]) -> Option<Self> {
        let text = |name| value(block, name).map(String::from_utf8_lossy).unwrap_or_default();
        let flags = text(FLAGS);
        let message = match &*flags {
            "" => Self::read_json(payload)?,
            flags => {
                let flags = match flags.strip_prefix('-') {
                    Some(flags) if !flags.is_empty() => flags,
                    _ => flags,
                };
                Self {
                    flags: u8::from_str_radix(flags, 16).ok()?,
                    origin: text(ORIGIN),
                    source: text(SOURCE),
                    payload: Cow::Borrowed(payload),
                    extras: Extras::stored(block),
                }
            }
        };
        (message.qos() <= 2 && message.flags < 0x0f).then_some(message)
    }

    fn read_json(text: &[u8]) -> Option<Self> {
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Old {
            origin: String,
            msg: String,
            flags: u8,
            source: String,
        }
        json::members(text)?;
        let Old { origin, msg, flags, source } = Decoder::default().decode(text).ok()?;
        let payload = BASE64.decode(msg.as_bytes()).ok()?.into();
        Some(Self {
            flags,
            origin: origin.into(),
            source: source.into(),
            payload,
            extras: Extras::default(),
        })
    }
}

/// Whether a name can be the value of a header. A server without configured users takes any user
/// name.
fn is_storable(name: &str) -> bool {
    (1..=MQTT_NAME_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// The value of a header. Other programs may write these messages, with spaces around the colon.
fn value<'a>(block: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let lines =
        block.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut values = lines.filter_map(|line| {
        let colon = memchr::memchr(b':', line)?;
        let is_it = line[..colon].trim_ascii_end() == name.as_bytes();
        is_it.then(|| line[colon + 1..].trim_ascii_start())
    });
    values.next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_stored() {
        let message = |payload: &'static [u8]| Retained {
            flags: 3,
            origin: "server".into(),
            source: "user".into(),
            payload: payload.into(),
            extras: Extras::default(),
        };
        let full = message(b"on");
        let headers = full.headers(b"home/lamp");
        let text = "NATS/1.0\r\nNmqtt-RTopic:home/lamp\r\nNmqtt-RFlags:3\r\nNmqtt-ROrigin:server\r\n\
                    Nmqtt-RSource:user\r\n\r\n";
        assert_eq!(String::from_utf8_lossy(&headers), text);
        assert_eq!(Retained::read(&headers, b"on"), Some(full));
        let empty = message(b"");
        let headers = empty.headers(b"home/lamp");
        assert!(String::from_utf8_lossy(&headers).contains("Nmqtt-RFlags:-3\r\n"));
        assert_eq!(Retained::read(&headers, b""), Some(empty));
    }

    #[test]
    fn what_old_servers_stored_and_what_nobody_did() {
        let old = br#"{"origin":"s","subject":"a","topic":"a","msg":"b24=","flags":1}"#;
        let read = Retained::read(b"", old).unwrap();
        assert_eq!((&*read.payload, read.flags, &*read.origin), (&b"on"[..], 1, "s"));
        for other in [&b""[..], b"null", b"[]", b"{\"msg\":\"*\"}", b"{\"flags\":7}"] {
            assert_eq!(Retained::read(b"", other), None, "{other:?}");
        }
        let flags = |text: &str| format!("NATS/1.0\r\nNmqtt-RFlags:{text}\r\n\r\n").into_bytes();
        for wrong in ["x", "-", "100", "7"] {
            assert_eq!(Retained::read(&flags(wrong), b"a"), None, "{wrong}");
        }
    }
}
