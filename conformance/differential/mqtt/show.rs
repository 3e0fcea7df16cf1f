//! Writes a server's packets as text, without what the standard leaves to the server:
//!
//! - its limits, reason strings and response information, and the client id that it assigns;
//! - the order of different properties, and how much of a message's expiry has passed;
//! - whether it says that a message has no subscribers;
//! - whether it says why it closes, unless the standard has a code for that very fault.

use super::encode::{Form, PROPERTIES};

const HIDDEN: [&str; 6] = [
    "receive-max",
    "alias-max",
    "packet-max",
    "server-keep-alive",
    "response-info",
    "reason-string",
];
/// "Unspecified error", "malformed packet" and "protocol error".
const GENERAL_ERRORS: [u8; 3] = [0x80, 0x81, 0x82];
const NO_SUBSCRIBERS: u8 = 0x10;
/// Longer payloads are shown by their length.
const PAYLOAD_MAX: usize = 64;

pub(super) struct Packet {
    pub(super) first: u8,
    pub(super) body: Vec<u8>,
}

struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn number(&mut self, len: usize) -> Option<u32> {
        Some(self.0.split_off(..len)?.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }

    fn variable(&mut self) -> Option<u32> {
        let byte = self.number(1)?;
        Some(if byte < 128 { byte } else { byte & 127 | self.variable()? << 7 })
    }

    fn text(&mut self) -> Option<String> {
        let len = self.number(2)? as usize;
        Some(escape(self.0.split_off(..len)?))
    }

    /// The reason code at the end of a packet, which may be left out.
    fn reason(&mut self) -> u8 {
        self.number(1).unwrap_or(0) as u8
    }

    /// Each property behind a blank.
    fn properties(&mut self) -> Option<String> {
        let len = if self.0.is_empty() { 0 } else { self.variable()? as usize };
        let (mut block, mut all) = (Fields(self.0.split_off(..len)?), Vec::new());
        while let Some(id) = block.number(1) {
            let (_, name, form) = PROPERTIES.iter().find(|(known, ..)| u32::from(*known) == id)?;
            let value = match *form {
                Form::Number(len) if *name == "expiry" => {
                    u64::from(block.number(len)?).next_multiple_of(100).to_string()
                }
                Form::Number(len) => block.number(len)?.to_string(),
                Form::Variable => block.variable()?.to_string(),
                Form::Text if *name == "assigned-id" => block.text().map(|_| "<id>".to_owned())?,
                Form::Text => block.text()?,
                Form::Pair => format!("{}:{}", block.text()?, block.text()?),
            };
            if !HIDDEN.contains(name) {
                all.push((id, format!(" {name}={value}")));
            }
        }
        all.sort_by_key(|(id, _)| *id);
        Some(all.into_iter().map(|(_, text)| text).collect())
    }
}

/// Bytes as a script writes them.
fn escape(bytes: &[u8]) -> String {
    let one = |byte: &u8| match byte.is_ascii_graphic() && *byte != b'%' {
        true => char::from(*byte).to_string(),
        false => format!("%{byte:02x}"),
    };
    if bytes.is_empty() { "-".to_owned() } else { bytes.iter().map(one).collect() }
}

impl Packet {
    pub(super) fn is_publish(&self) -> bool {
        self.first >> 4 == 3
    }

    pub(super) fn is_release(&self) -> bool {
        self.first == 0x62
    }

    /// Whether it continues an exchange: a PUBREL, or a PUBLISH that is sent again.
    pub(super) fn is_sequel(&self) -> bool {
        self.is_release() || self.first & 8 != 0
    }

    /// Whether the server closes the connection after it.
    pub(super) fn is_last(&self) -> bool {
        self.first == 0xe0 || self.first == 0x20 && self.body.get(1) != Some(&0)
    }

    /// The packet identifier, if the server has chosen one.
    pub(super) fn identifier(&self) -> Option<u16> {
        let mut fields = Fields(&self.body);
        if !self.is_release() {
            fields.text().filter(|_| self.first & 6 != 0)?;
        }
        fields.number(2).map(|id| id as u16)
    }

    /// The packet without an identifier that the server has chosen; empty if it is hidden.
    pub(super) fn text(&self) -> String {
        self.read().unwrap_or_else(|| format!("malformed {:02x} {:02x?}", self.first, self.body))
    }

    fn read(&self) -> Option<String> {
        let mut fields = Fields(&self.body);
        let text = match self.first {
            0x20 => match (fields.number(1)?, fields.reason(), fields.properties()?) {
                (0, reason, _) if GENERAL_ERRORS.contains(&reason) => String::new(),
                (flags, reason, all) => format!("connack present={flags} reason={reason:02x}{all}"),
            },
            0x30..=0x3f => return self.read_publish(),
            0x40 | 0x50 | 0x70 => {
                let name = ["puback", "pubrec", "", "pubcomp"][usize::from(self.first >> 4) - 4];
                let (id, reason) = (fields.number(2)?, fields.reason());
                let reason = if reason == NO_SUBSCRIBERS { 0 } else { reason };
                format!("{name} {id} reason={reason:02x}{}", fields.properties()?)
            }
            0x62 => {
                fields.number(2)?;
                format!("pubrel reason={:02x}{}", fields.reason(), fields.properties()?)
            }
            0x90 | 0xb0 => {
                let name = if self.first == 0x90 { "suback" } else { "unsuback" };
                let (id, all) = (fields.number(2)?, fields.properties()?);
                format!("{name} {id} {:02x?}{all}", std::mem::take(&mut fields.0))
            }
            0xd0 => "pingresp".to_owned(),
            0xe0 => match (fields.reason(), fields.properties()?) {
                (reason, _) if GENERAL_ERRORS.contains(&reason) => String::new(),
                (reason, all) => format!("disconnect reason={reason:02x}{all}"),
            },
            _ => return None,
        };
        fields.0.is_empty().then_some(text)
    }

    fn read_publish(&self) -> Option<String> {
        let mut fields = Fields(&self.body);
        let (topic, qos) = (fields.text()?, self.first >> 1 & 3);
        fields.number(if qos > 0 { 2 } else { 0 })?;
        let all = fields.properties()?;
        let payload = match fields.0.len() {
            ..=PAYLOAD_MAX => escape(fields.0),
            len => format!("<{len} bytes>"),
        };
        let flag = |bit: u8, name| if self.first & bit != 0 { name } else { "" };
        let (retain, dup) = (flag(1, " retain"), flag(8, " dup"));
        Some(format!("publish {topic} {payload} qos={qos}{retain}{dup}{all}"))
    }
}
