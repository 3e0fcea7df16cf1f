//! The codecs of the test kit, on which the other tests rely to see a garbled answer.

use nats_testkit::mqtt::packets::{packet, take_packet};
use nats_testkit::nats::{Delivery, Operation, decode};

#[test]
fn a_nats_message_is_decoded_once_it_is_complete() {
    let input = b"HMSG s 7 r 12 15\r\nNATS/1.0\r\n\r\na\nb\r\n";
    (0..input.len()).for_each(|len| assert_eq!(decode(&input[..len]), None));
    let headers = b"NATS/1.0\r\n\r\n";
    let delivery = Delivery { subject: b"s", sid: b"7", reply: b"r", headers, body: b"a\nb" };
    assert_eq!(decode(input), Some((Operation::Message(delivery), input.len())));
}

#[test]
fn a_malformed_line_is_no_nats_message() {
    for line in ["MSG s 0", "MSG s 1 r r 0", "MSG s 1 x", "HMSG s 1 2 1", "HMSG s 1 r r 0 0"] {
        let expected = (Operation::Unknown(line.as_bytes()), line.len() + 2);
        assert_eq!(decode(format!("{line}\r\n").as_bytes()), Some(expected));
    }
}

#[test]
fn an_mqtt_packet_is_taken_once_it_is_complete() {
    let mut input = Vec::new();
    for byte in packet(0x30, &[7; 200]) {
        assert_eq!(take_packet(&mut input), None);
        input.push(byte);
    }
    assert_eq!(take_packet(&mut input), Some((0x30, vec![7; 200])));
    assert!(input.is_empty());
}
