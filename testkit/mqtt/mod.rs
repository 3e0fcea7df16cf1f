//! A blocking MQTT client that checks nothing that it sends.

pub mod packets;

use crate::PATIENCE;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

/// The flag of a CONNECT for a session that ends with the connection.
pub const CLEAN: u8 = 2;
/// The first bytes of PUBLISH packets.
pub const QOS0: u8 = 0x30;
pub const QOS1: u8 = 0x32;
pub const QOS2: u8 = 0x34;
pub const RETAIN: u8 = 1;
pub const DUP: u8 = 8;

pub fn text(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

pub fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut packet, mut len) = (vec![first], body.len());
    while len > 127 {
        packet.push(len as u8 | 128);
        len >>= 7;
    }
    packet.push(len as u8);
    packet.extend_from_slice(body);
    packet
}

/// A CONNECT of the user whose password is its name. `will` is empty, or a topic and a message.
pub fn hello(flags: u8, id: &str, will: &[&str], user: &str) -> Vec<u8> {
    let flags = flags | 0xc0 | if will.is_empty() { 0 } else { 4 };
    let mut body = [&text("MQTT")[..], &[4, flags, 0, 0], &text(id)].concat();
    will.iter().chain(&[user, user]).for_each(|field| body.extend(text(field)));
    packet(0x10, &body)
}

pub struct Mqtt(BufReader<TcpStream>);

impl Mqtt {
    pub fn open(port: u16) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.set_write_timeout(Some(PATIENCE)).unwrap();
        Self(BufReader::new(socket))
    }

    #[track_caller]
    pub fn connect(port: u16, hello: &[u8]) -> Self {
        let mut client = Self::open(port);
        client.send(hello);
        assert_eq!(client.expect(0x20)[1], 0, "the server admits the client");
        client
    }

    /// Sends bytes. If the server has closed the connection, the next read shows that.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.0.get_mut().write_all(bytes);
    }

    /// The first byte and the body of the next packet; `None` once the connection is closed.
    #[track_caller]
    pub fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        let (first, mut len) = (self.bytes(1)?[0], 0);
        for shift in [0, 7, 14, 21] {
            let byte = self.bytes(1)?[0];
            len |= usize::from(byte & 127) << shift;
            if byte < 128 {
                break;
            }
        }
        Some((first, self.bytes(len)?))
    }

    #[track_caller]
    fn bytes(&mut self, len: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; len];
        match self.0.read_exact(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("the server is silent"),
            read => read.ok().map(|()| bytes),
        }
    }

    /// The body of the next packet, which must begin with `first`.
    #[track_caller]
    pub fn expect(&mut self, first: u8) -> Vec<u8> {
        let (came, body) = self.read().expect("the connection is open");
        assert_eq!(came, first, "{:.100}", String::from_utf8_lossy(&body));
        body
    }

    /// The topic and the payload of the next packet, which must be a PUBLISH.
    #[track_caller]
    pub fn message(&mut self) -> [String; 2] {
        let (first, body) = self.read().expect("the connection is open");
        assert_eq!(first >> 4, 3, "a PUBLISH");
        let (topic, rest) = body[2..].split_at(u16::from_be_bytes([body[0], body[1]]).into());
        let payload = if first & 6 == 0 { rest } else { &rest[2..] };
        [topic, payload].map(|part| String::from_utf8_lossy(part).into_owned())
    }

    /// Publishes with the packet identifier 1, and waits for the first answer that the QoS asks for.
    #[track_caller]
    pub fn publish(&mut self, first: u8, topic: &str, payload: &str) {
        let identifier: &[u8] = if first & 6 == 0 { b"" } else { b"\0\x01" };
        self.send(&packet(first, &[&text(topic), identifier, payload.as_bytes()].concat()));
        match first & !(RETAIN | DUP) {
            QOS1 => drop(self.expect(0x40)),
            QOS2 => drop(self.expect(0x50)),
            _ => {}
        }
    }

    /// The codes in the SUBACK; `None` if the server closes the connection instead.
    #[track_caller]
    pub fn subscribe(&mut self, filters: &[impl AsRef<str>], qos: u8) -> Option<Vec<u8>> {
        let mut body = vec![0, 1];
        filters.iter().for_each(|one| body.extend([text(one.as_ref()), vec![qos]].concat()));
        self.send(&packet(0x82, &body));
        let (first, body) = self.read()?;
        assert_eq!(first, 0x90);
        Some(body[2..].to_vec())
    }

    /// Waits until the server has handled all that was sent. Nothing else may arrive meanwhile.
    #[track_caller]
    pub fn ping(&mut self) {
        self.send(b"\xc0\0");
        self.expect(0xd0);
    }
}
