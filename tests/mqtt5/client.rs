//! A blocking client of either version that checks nothing that it sends.

use super::Broker;
use nats_testkit::mqtt;
use nats_testkit::mqtt::packets::*;
use std::collections::VecDeque;

/// A CONNECT.
#[derive(Clone)]
pub struct Hello(Connect);

impl Hello {
    pub fn new(id: &str) -> Self {
        let (id, user) = (id.to_owned(), ["all"; 2]);
        Self(Connect { id, is_v5: true, is_clean: true, user, ..Connect::default() })
    }

    pub fn v5(self, is_v5: bool) -> Self {
        Self(Connect { is_v5, ..self.0 })
    }

    /// Continues a session, and keeps it for this many seconds; in MQTT 3.1.1 for ever.
    pub fn keep(self, seconds: u32) -> Self {
        Self(Connect { is_clean: false, ..self.0 }).with(long(SESSION_EXPIRY, seconds))
    }

    pub fn user(self, name: &'static str, password: &'static str) -> Self {
        Self(Connect { user: [name, password], ..self.0 })
    }

    pub fn keep_alive(self, keep_alive: u16) -> Self {
        Self(Connect { keep_alive, ..self.0 })
    }

    pub fn with(mut self, property: Property) -> Self {
        self.0.properties.push(property);
        self
    }

    pub fn will(self, will: Message) -> Self {
        Self(Connect { will: Some(will), ..self.0 })
    }

    /// Sends the CONNECT and reads the CONNACK.
    #[track_caller]
    pub fn answer(&self, broker: &Broker) -> Mqtt {
        self.answer_on(Mqtt::open(broker, self.0.is_v5))
    }

    /// Like [`Self::answer`], on a connection that is open.
    #[track_caller]
    pub fn answer_on(&self, mut client: Mqtt) -> Mqtt {
        client.send(&self.0.encode());
        let connack = client.expect(0x20);
        assert!(client.early.is_empty(), "the CONNACK comes first");
        (client.present, client.code) = (connack[0] == 1, connack[1]);
        if self.0.is_v5 {
            client.granted = take_properties(&mut &connack[2..]);
        }
        client
    }

    #[track_caller]
    pub fn connect(&self, broker: &Broker) -> Mqtt {
        let client = self.answer(broker);
        assert_eq!(client.code, 0, "the server admits the client: {}", broker.log());
        client
    }
}

pub struct Mqtt {
    socket: mqtt::Mqtt,
    is_v5: bool,
    /// Messages that came before an awaited packet.
    early: VecDeque<Message>,
    /// What the CONNACK said.
    pub present: bool,
    pub code: u8,
    pub granted: Vec<Property>,
}

impl Mqtt {
    /// A connection on which nothing is sent yet.
    pub fn open(broker: &Broker, is_v5: bool) -> Self {
        let (socket, early) = (mqtt::Mqtt::open(broker.mqtt), VecDeque::new());
        Self { socket, is_v5, early, present: false, code: 0, granted: Vec::new() }
    }

    /// Sends bytes. If the server has closed the connection, the next read shows that.
    pub fn send(&mut self, bytes: &[u8]) {
        self.socket.send(bytes);
    }

    /// The first byte and the body of the next packet; `None` once the connection is closed.
    #[track_caller]
    pub fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        self.socket.read()
    }

    /// The body of the next packet that is no PUBLISH. It must begin with `first`.
    #[track_caller]
    pub fn expect(&mut self, first: u8) -> Vec<u8> {
        loop {
            let (came, body) = self.read().expect("the connection is open");
            if came >> 4 != 3 {
                assert_eq!(came, first, "{:?}", String::from_utf8_lossy(&body));
                return body;
            }
            self.early.push_back(Message::decode(came, &body, self.is_v5));
        }
    }

    /// The identifier and the reason code of the next ack, which must be of this kind.
    #[track_caller]
    pub fn outcome(&mut self, first: u8) -> (u16, u8) {
        let body = self.expect(first);
        (u16::from_be_bytes([body[0], body[1]]), body.get(2).copied().unwrap_or(0))
    }

    /// The next message, which is not acked.
    #[track_caller]
    pub fn message(&mut self) -> Message {
        if let Some(early) = self.early.pop_front() {
            return early;
        }
        let (first, body) = self.read().expect("the connection is open");
        Message::decode(first, &body, self.is_v5)
    }

    /// The next message, which is acked.
    #[track_caller]
    pub fn take(&mut self) -> Message {
        let message = self.message();
        match message.qos {
            0 => {}
            1 => self.send(&ack(PUBACK, message.id)),
            _ => {
                self.send(&ack(PUBREC, message.id));
                assert_eq!(self.outcome(PUBREL), (message.id, 0));
                self.send(&ack(PUBCOMP, message.id));
            }
        }
        message
    }

    /// The messages that come before the answer to a PINGREQ.
    #[track_caller]
    pub fn drain(&mut self) -> Vec<Message> {
        self.send(b"\xc0\0");
        self.expect(0xd0);
        std::mem::take(&mut self.early).into()
    }

    /// Checks that nothing has come.
    #[track_caller]
    pub fn is_quiet(&mut self) {
        assert_eq!(self.drain(), []);
    }

    /// Publishes with all steps of the message's QoS. Returns the reason code of the first ack.
    #[track_caller]
    pub fn post(&mut self, message: &Message) -> u8 {
        self.send(&message.encode(self.is_v5));
        let code = match message.qos {
            0 => 0,
            1 => self.outcome(PUBACK).1,
            _ => self.outcome(PUBREC).1,
        };
        if message.qos == 2 && code < 0x80 {
            self.send(&ack(PUBREL, message.id));
            assert_eq!(self.outcome(PUBCOMP), (message.id, 0));
        }
        code
    }

    #[track_caller]
    pub fn publish(&mut self, topic: &str, payload: &str, qos: u8) {
        assert_eq!(self.post(&Message::new(topic, payload, qos)), 0);
    }

    /// Subscribes with this byte of options, and returns the SUBACK's code.
    #[track_caller]
    pub fn subscribe(&mut self, filter: &str, options: u8) -> u8 {
        self.subscribe_with(filter, options, &[])
    }

    #[track_caller]
    pub fn subscribe_with(&mut self, filter: &str, options: u8, properties: &[u8]) -> u8 {
        let properties = if self.is_v5 { sized(properties) } else { Vec::new() };
        self.send(&packet(0x82, &[vec![0, 1], properties, text(filter), vec![options]].concat()));
        *self.expect(0x90).last().unwrap()
    }

    /// Returns the UNSUBACK's code.
    #[track_caller]
    pub fn unsubscribe(&mut self, filter: &str) -> u8 {
        self.send(&packet(0xa2, &[vec![0, 1, 0], text(filter)].concat()));
        self.expect(0xb0)[3]
    }

    /// Sends a DISCONNECT with this body, and waits until the server has closed the connection.
    #[track_caller]
    pub fn leave_with(mut self, body: &[u8]) {
        self.send(&packet(0xe0, body));
        while self.read().is_some() {}
    }

    #[track_caller]
    pub fn leave(self) {
        self.leave_with(b"");
    }

    /// The reason code of the server's DISCONNECT.
    #[track_caller]
    pub fn dismissal(mut self) -> u8 {
        let code = self.expect(0xe0)[0];
        assert_eq!(self.read(), None);
        code
    }
}
