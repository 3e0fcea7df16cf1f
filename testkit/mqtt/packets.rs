//! The encoding of packets, written apart from the server's.

pub const PUBACK: u8 = 0x40;
pub const PUBREC: u8 = 0x50;
pub const PUBREL: u8 = 0x62;
pub const PUBCOMP: u8 = 0x70;

pub const MESSAGE_EXPIRY: u8 = 0x02;
pub const CONTENT_TYPE: u8 = 0x03;
pub const RESPONSE_TOPIC: u8 = 0x08;
pub const CORRELATION: u8 = 0x09;
pub const SUBSCRIPTION_ID: u8 = 0x0b;
pub const SESSION_EXPIRY: u8 = 0x11;
pub const WILL_DELAY: u8 = 0x18;
pub const RECEIVE_MAX: u8 = 0x21;
pub const ALIAS_MAX: u8 = 0x22;
pub const ALIAS: u8 = 0x23;
pub const PACKET_MAX: u8 = 0x27;

/// An encoded property.
pub type Property = Vec<u8>;

pub fn text(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

pub fn string(id: u8, value: &str) -> Property {
    [vec![id], text(value)].concat()
}

pub fn short(id: u8, value: u16) -> Property {
    [&[id][..], &value.to_be_bytes()].concat()
}

pub fn long(id: u8, value: u32) -> Property {
    [&[id][..], &value.to_be_bytes()].concat()
}

pub fn user(name: &str, value: &str) -> Property {
    [string(0x26, name), text(value)].concat()
}

/// The length of `body`, and `body`.
pub fn sized(body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut len) = (Vec::new(), body.len());
    while len > 127 {
        bytes.push(len as u8 | 128);
        len >>= 7;
    }
    [&bytes, &[len as u8][..], body].concat()
}

pub fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    [vec![first], sized(body)].concat()
}

pub fn ack(first: u8, id: u16) -> Vec<u8> {
    packet(first, &id.to_be_bytes())
}

/// Takes the first byte and the body of a packet off the front of `input`, once it is complete.
pub fn take_packet(input: &mut Vec<u8>) -> Option<(u8, Vec<u8>)> {
    let (len, rest) = split_length(input.get(1..)?)?;
    let (packet, end) = ((input[0], rest.get(..len)?.to_vec()), input.len() - rest.len() + len);
    input.drain(..end);
    Some(packet)
}

/// The number of variable width at the front of `bytes`, and what follows it.
fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 128)? + 1);
    Some((digits.iter().rev().fold(0, |len, byte| len << 7 | usize::from(byte & 127)), rest))
}

fn number(bytes: &[u8]) -> u16 {
    u16::from_be_bytes([bytes[0], bytes[1]])
}

/// Takes the properties off the front of `bytes`.
pub fn take_properties(bytes: &mut &[u8]) -> Vec<Property> {
    let (len, rest) = split_length(bytes).unwrap();
    let (mut block, mut all) = (&rest[..len], Vec::new());
    *bytes = &rest[len..];
    while let [id, value @ ..] = block {
        let string = |at: usize| 2 + usize::from(number(&value[at..]));
        let len = match id {
            0x01 | 0x24 => 1,
            0x13 | 0x21..=0x23 => 2,
            0x02 | 0x11 | 0x27 => 4,
            0x0b => value.len() - split_length(value).unwrap().1.len(),
            0x26 => string(0) + string(string(0)),
            _ => string(0),
        };
        all.push(block[..=len].to_vec());
        block = &value[len..];
    }
    all
}

/// A CONNECT.
#[derive(Clone, Default)]
pub struct Connect {
    pub id: String,
    pub is_v5: bool,
    pub is_clean: bool,
    /// Name and password.
    pub user: [&'static str; 2],
    pub keep_alive: u16,
    pub properties: Vec<Property>,
    pub will: Option<Message>,
}

impl Connect {
    pub fn encode(&self) -> Vec<u8> {
        let block = |all: &[Property]| if self.is_v5 { sized(&all.concat()) } else { Vec::new() };
        let mut flags = 0xc0 | u8::from(self.is_clean) << 1;
        let mut rest = self.keep_alive.to_be_bytes().to_vec();
        rest.extend([block(&self.properties), text(&self.id)].concat());
        if let Some(will) = &self.will {
            flags |= 4 | will.qos << 3 | u8::from(will.retain) << 5;
            rest.extend([block(&will.properties), text(&will.topic), text(&will.payload)].concat());
        }
        rest.extend(self.user.map(text).concat());
        packet(0x10, &[text("MQTT"), vec![4 + u8::from(self.is_v5), flags], rest].concat())
    }
}

/// A PUBLISH, in either direction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub payload: String,
    pub qos: u8,
    pub id: u16,
    pub dup: bool,
    pub retain: bool,
    pub properties: Vec<Property>,
}

impl Message {
    pub fn new(topic: &str, payload: &str, qos: u8) -> Self {
        Self { topic: topic.into(), payload: payload.into(), qos, id: 1, ..Self::default() }
    }

    pub fn retained(self) -> Self {
        Self { retain: true, ..self }
    }

    pub fn numbered(self, id: u16) -> Self {
        Self { id, ..self }
    }

    pub fn with(self, properties: &[Property]) -> Self {
        Self { properties: properties.to_vec(), ..self }
    }

    pub fn encode(&self, is_v5: bool) -> Vec<u8> {
        let id = if self.qos > 0 { self.id.to_be_bytes().to_vec() } else { Vec::new() };
        let properties = if is_v5 { sized(&self.properties.concat()) } else { Vec::new() };
        let body = [text(&self.topic), id, properties, self.payload.clone().into()].concat();
        packet(0x30 | u8::from(self.dup) << 3 | self.qos << 1 | u8::from(self.retain), &body)
    }

    #[track_caller]
    pub fn decode(first: u8, body: &[u8], is_v5: bool) -> Self {
        assert_eq!(first >> 4, 3, "a PUBLISH, not {first:#x} {:?}", String::from_utf8_lossy(body));
        let (topic, mut rest) = body[2..].split_at(number(body).into());
        let qos = first >> 1 & 3;
        let id = if qos > 0 { number(rest.split_off(..2).unwrap()) } else { 0 };
        let properties = if is_v5 { take_properties(&mut rest) } else { Vec::new() };
        let [topic, payload] = [topic, rest].map(|part| String::from_utf8_lossy(part).into_owned());
        Self { topic, payload, qos, id, dup: first & 8 != 0, retain: first & 1 != 0, properties }
    }
}
