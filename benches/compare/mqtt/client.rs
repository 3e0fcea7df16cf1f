//! The packets of MQTT clients.

use std::io::Read;

use crate::Result;
use crate::conn::{Conn, Target};

pub const PUBACK: u8 = 0x40;
pub const PUBREC: u8 = 0x50;
pub const PUBREL: u8 = 0x62;
pub const PUBCOMP: u8 = 0x70;
/// Bytes of each of these packets.
pub const ACK: usize = 4;
/// Bytes of payload.
pub const SIZE: usize = 128;

/// The protocol level.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Version {
    V3 = 4,
    V5 = 5,
}

impl Version {
    /// Connects without a keep-alive. The session ends with the connection if it `is_clean`.
    pub fn connect(self, target: &Target, id: &str, is_clean: bool) -> Result<Conn> {
        const NEVER_EXPIRES: [u8; 6] = [5, 0x11, 0xff, 0xff, 0xff, 0xff];
        let properties = match self {
            Version::V5 if !is_clean => &NEVER_EXPIRES,
            _ => self.no_properties(),
        };
        let head = [self as u8, u8::from(is_clean) << 1, 0, 0];
        let mut conn = Conn::Plain(target.dial()?);
        conn.send(&packet(0x10, &[&text("MQTT"), &head, properties, &text(id)]))?;
        // The properties of a CONNACK differ between servers.
        let answer = read(&mut conn, 2)?;
        match (answer[0], read(&mut conn, answer[1].into())?.as_slice()) {
            (0x20, [0, 0, ..]) => Ok(conn),
            (kind, body) => Err(format!("the server answers a CONNECT with {kind:#x}: {body:?}")),
        }
    }

    /// Subscribes to all `topics` with one packet.
    pub fn subscribe(self, conn: &mut Conn, topics: &[String], qos: u8) -> Result<()> {
        let filters: Vec<u8> =
            topics.iter().flat_map(|topic| text(topic).into_iter().chain([qos])).collect();
        let with = |first, rest: &[u8]| packet(first, &[&[0, 1], self.no_properties(), rest]);
        exchange(conn, &with(0x82, &filters), &with(0x90, &vec![qos; topics.len()]))
    }

    /// A PUBLISH; with QoS 1 and 2, its packet identifier is 1.
    pub fn publish(self, topic: &str, qos: u8) -> Vec<u8> {
        let id: &[u8] = if qos == 0 { &[] } else { &[0, 1] };
        packet(0x30 | qos << 1, &[&text(topic), id, self.no_properties(), &[b'x'; SIZE]])
    }

    /// Where the packet identifier is in a PUBLISH of this length.
    pub fn identifier_at(self, length: usize) -> usize {
        length - SIZE - self.no_properties().len() - 2
    }

    fn no_properties(self) -> &'static [u8] {
        if self == Version::V5 { &[0] } else { &[] }
    }
}

/// Sends `bytes` and fails unless the server answers `due`.
pub fn exchange(conn: &mut Conn, bytes: &[u8], due: &[u8]) -> Result<()> {
    conn.send(bytes)?;
    let answer = read(conn, due.len())?;
    if answer == due { Ok(()) } else { Err(format!("the server answers {answer:?}")) }
}

pub fn read(conn: &mut Conn, count: usize) -> Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    conn.read_exact(&mut bytes).map_err(|e| format!("awaiting the server: {e}"))?;
    Ok(bytes)
}

/// A packet of less than 16 KiB.
fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = match body.len() {
        length @ ..128 => vec![first, length as u8],
        length => vec![first, length as u8 | 0x80, (length >> 7) as u8],
    };
    [head, body].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
