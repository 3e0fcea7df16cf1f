//! A blocking MQTT client that checks nothing that it sends.

pub mod packets;

pub use packets::{packet, text};

use crate::socket::Socket;
use packets::{Message, take_packet};

/// The flag of a CONNECT for a session that ends with the connection.
pub const CLEAN: u8 = 2;
/// The first bytes of PUBLISH packets.
pub const QOS0: u8 = 0x30;
pub const QOS1: u8 = 0x32;
pub const QOS2: u8 = 0x34;
pub const RETAIN: u8 = 1;
pub const DUP: u8 = 8;

/// A CONNECT of the user whose password is its name. `will` is empty, or a topic and a message.
pub fn hello(flags: u8, id: &str, will: &[&str], user: &str) -> Vec<u8> {
    let flags = flags | 0xc0 | if will.is_empty() { 0 } else { 4 };
    let mut body = [&text("MQTT")[..], &[4, flags, 0, 0], &text(id)].concat();
    will.iter().chain(&[user, user]).for_each(|field| body.extend(text(field)));
    packet(0x10, &body)
}

pub struct Mqtt {
    socket: Socket,
    input: Vec<u8>,
}

impl Mqtt {
    pub fn open(port: u16) -> Self {
        Self { socket: Socket::open(port), input: Vec::new() }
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
        self.socket.send(bytes);
    }

    /// The first byte and the body of the next packet; `None` once the connection is closed.
    #[track_caller]
    pub fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        loop {
            if let Some(packet) = take_packet(&mut self.input) {
                return Some(packet);
            }
            self.input.extend_from_slice(self.socket.read()?);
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
        let Message { topic, payload, .. } = Message::decode(first, &body, false);
        [topic, payload]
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
