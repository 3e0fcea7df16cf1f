//! MQTT over WebSocket.

use super::*;
use nats_testkit::{PATIENCE, free_port};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;

struct Socket(BufReader<TcpStream>);

impl Socket {
    fn open(port: u16) -> Self {
        Self::offering(port, "mqtt")
    }

    /// Offers this subprotocol and an unknown one, and checks the choice.
    fn offering(port: u16, protocol: &str) -> Self {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let request = format!(
            "GET /mqtt HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n\
            Connection: Upgrade\r\nSec-WebSocket-Protocol: other, {protocol}\r\n\
            Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).unwrap();
        let mut socket = BufReader::new(socket);
        let lines = socket.by_ref().lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head.contains(&format!("Sec-WebSocket-Protocol: {protocol}")), "{head:?}");
        Self(socket)
    }

    /// Sends a short frame, whose mask changes nothing.
    fn send(&mut self, first: u8, bytes: &[u8]) {
        let head = [first, 0x80 | u8::try_from(bytes.len()).unwrap(), 0, 0, 0, 0];
        self.0.get_mut().write_all(&[&head, bytes].concat()).unwrap();
    }

    /// The contents of the short frames that come before the closing one. All must be binary.
    fn rest(mut self) -> Vec<Vec<u8>> {
        let (mut all, mut head) = (Vec::new(), [0; 2]);
        loop {
            self.0.read_exact(&mut head).unwrap();
            if head[0] == CLOSE {
                return all;
            }
            assert!(head[0] == BINARY && head[1] < 126, "{head:x?}");
            let mut frame = vec![0; head[1].into()];
            self.0.read_exact(&mut frame).unwrap();
            all.push(frame);
        }
    }
}

#[test]
fn packets_travel_in_binary_frames_of_any_size() {
    let port = free_port();
    let config = format!("websocket {{ listen: 127.0.0.1:{port}, no_tls: true }}");
    let broker = Broker::with("", &config);
    let (hello, bye) = (connect(CLEAN, &[], &[text("a")]), packet(0xe0, b""));
    let message = Message::new("t", "on", 0).encode(true);
    let bytes = [&hello, &subscribe(1, &[("t", 0)]), &message, &message, PINGREQ, &bye].concat();
    let over_tcp = answers(&broker, &bytes);
    assert_eq!(Vec::from_iter(over_tcp.iter().map(|one| one.0)), [0x20, 0x90, 0x30, 0x30, 0xd0]);
    let over_tcp: Vec<Vec<u8>> =
        over_tcp.iter().map(|(first, body)| packet(*first, body)).collect();
    for size in [1, 7, bytes.len()] {
        let mut socket = Socket::open(port);
        bytes.chunks(size).for_each(|part| socket.send(BINARY, part));
        assert_eq!(socket.rest(), over_tcp, "each packet has a frame");
    }

    let mut socket = Socket::open(port);
    socket.send(BINARY, &hello);
    socket.send(TEXT, &[PINGREQ, &bye].concat());
    let all = socket.rest().concat();
    let disconnect = all.strip_prefix(&over_tcp[0][..]).unwrap();
    assert_eq!([disconnect[0], disconnect[2]], [0xe0, 0x82]);
}

#[test]
fn the_subprotocol_of_mqtt_3_1_is_answered_with_itself() {
    let port = free_port();
    let _broker =
        Broker::with("", &format!("websocket {{ listen: 127.0.0.1:{port}, no_tls: true }}"));
    Socket::offering(port, "mqttv3.1");
}
