//! The encoding of packets, and the refusal of those that break it.

use super::*;
use crate::mqtt5::client::Hello;

const MALFORMED: u8 = 0x81;
const PROTOCOL_ERROR: u8 = 0x82;

/// Not UTF-8, a surrogate, too long an encoding, and a null character.
const NO_STRINGS: [&[u8]; 4] = [b"a\xff", b"a\xed\xa0\x80", b"a\xc0\xaf", b"a\0"];

/// Checks that the one answer is a DISCONNECT with this code, and with no property but its reason.
#[track_caller]
fn is_dismissed(broker: &Broker, bytes: &[u8], code: u8) {
    let mut client = broker.device("");
    client.send(&[bytes, PINGREQ].concat());
    let body = client.expect(0xe0);
    assert_eq!((body[0], client.read()), (code, None), "{bytes:x?}");
    assert!(take_properties(&mut &body[1..]).iter().all(|one| one[0] == REASON_STRING));
}

/// Checks that the one answer is a CONNACK with this code, and without a session.
#[track_caller]
fn is_refused(broker: &Broker, bytes: &[u8], code: u8) {
    let all = answers(broker, bytes);
    let heads: Vec<_> = all.iter().map(|(first, body)| (*first, body[0], body[1])).collect();
    assert_eq!(heads, [(0x20, 0, code)], "{bytes:x?}");
}

#[test]
fn strings_are_utf8_without_null() {
    let broker = Broker::with("", "");
    for bad in NO_STRINGS.map(field) {
        let (good, none) = (text("a"), vec![0]);
        for (flags, payload) in [
            (0, vec![bad.clone()]),
            (0x04, vec![good.clone(), none.clone(), bad.clone(), good.clone()]),
            (0x80, vec![good.clone(), bad.clone()]),
        ] {
            is_refused(&broker, &connect(CLEAN | flags, &[], &payload), MALFORMED);
        }
        let with = |parts: &[&[u8]]| Message::new("a", "", 0).with(&[parts.concat()]).encode(true);
        for bytes in [
            packet(0x30, &[&bad[..], &none].concat()),
            with(&[&[RESPONSE_TOPIC], &bad]),
            with(&[&[CONTENT_TYPE], &bad]),
            with(&[&[0x26], &bad, &good]),
            with(&[&[0x26], &good, &bad]),
            packet(0x82, &[&[0, 1, 0], &bad[..], &none].concat()),
            packet(0xa2, &[&[0, 1, 0], &bad[..]].concat()),
        ] {
            is_dismissed(&broker, &bytes, MALFORMED);
        }
    }
}

#[test]
fn reserved_flags_have_their_values() {
    let broker = Broker::with("", "");
    for valid in [
        ack(PUBACK, 1),
        ack(PUBREC, 1),
        ack(PUBREL, 1),
        ack(PUBCOMP, 1),
        subscribe(1, &[("a", 0)]),
        unsubscribe(1, &["a"]),
        PINGREQ.to_vec(),
        packet(0xe0, b""),
        packet(0xf0, b""),
    ] {
        for bit in [1, 2, 4, 8] {
            is_dismissed(&broker, &[&[valid[0] ^ bit], &valid[1..]].concat(), MALFORMED);
        }
    }
    for bit in [0x40, 0x80] {
        is_dismissed(&broker, &subscribe(1, &[("a", bit)]), MALFORMED);
    }
    let valid = connect(CLEAN, &[], &[text("a")]);
    assert_eq!(answers(&broker, &[&[0x11], &valid[1..]].concat()), []);
}

#[test]
fn a_connect_has_the_fields_that_its_flags_name() {
    let broker = Broker::with("", "");
    let (id, none) = (text("a"), vec![0]);
    let will = [id.clone(), none.clone(), text("topic"), text("payload")];
    let texts = |count: usize| vec![id.clone(); count];
    for (flags, payload) in [
        (0x01, texts(1)),
        (0x00, texts(0)),
        // The will.
        (0x04, will[..1].to_vec()),
        (0x04, will[..2].to_vec()),
        (0x04, will[..3].to_vec()),
        (0x00, will.to_vec()),
        (0x08, texts(1)),
        (0x10, texts(1)),
        (0x20, texts(1)),
        (0x1c, will.to_vec()),
        // User name and password.
        (0x00, texts(2)),
        (0x80, texts(1)),
        (0x80, texts(3)),
        (0xc0, texts(2)),
    ] {
        is_refused(&broker, &connect(CLEAN | flags, &[], &payload), MALFORMED);
    }
}

#[test]
fn the_first_packet_is_a_connect_of_a_known_protocol() {
    let broker = Broker::with("", "");
    let named = |name: &str, level: u8| {
        packet(0x10, &[text(name), vec![level, CLEAN, 0, 0, 0], text("a")].concat())
    };
    for bytes in [
        PINGREQ.to_vec(),
        Message::new("a", "", 0).encode(true),
        packet(0xe0, b""),
        packet(0xf0, b""),
        named("mqtt", 5),
    ] {
        assert_eq!(answers(&broker, &bytes), [], "{bytes:x?}");
    }
    assert_eq!(answers(&broker, &named("MQTT", 6)), [(0x20, vec![0, 1])]);
    is_dismissed(&broker, &named("MQTT", 5), PROTOCOL_ERROR);
}

#[test]
fn packets_that_break_a_rule_end_the_connection() {
    let broker = Broker::with("", "");
    let message = |qos: u8| Message::new("a", "", qos);
    let code = |first: u8, code: u8| packet(first, &[0, 1, code]);
    for bytes in [
        // Numbers that are longer than they need be.
        b"\xc0\x80\0".to_vec(),
        b"\x30\x05\0\x01a\x80\0".to_vec(),
        packet(0x82, &[&[0, 1, 3, SUBSCRIPTION_ID, 0x81, 0], &text("a")[..], &[0]].concat()),
        // No property length.
        message(0).encode(false),
        Message { dup: true, ..message(0) }.encode(true),
        message(3).encode(true),
        subscribe(1, &[("", 0)]),
        unsubscribe(1, &[""]),
    ] {
        is_dismissed(&broker, &bytes, MALFORMED);
    }
    for bytes in [
        message(1).numbered(0).encode(true),
        message(2).numbered(0).encode(true),
        subscribe(0, &[("a", 0)]),
        unsubscribe(0, &["a"]),
        subscribe(1, &[]),
        unsubscribe(1, &[]),
        subscribe(1, &[("a", 3)]),
        subscribe(1, &[("a", 0x30)]),
        Message::new("", "", 0).encode(true),
        message(0).with(&[string(RESPONSE_TOPIC, "#")]).encode(true),
        code(PUBACK, 0x92),
        code(PUBREC, 0x92),
        code(PUBREL, 0x80),
        code(PUBCOMP, 0x80),
        packet(0xe0, &[0x01]),
        packet(0xf0, &[0x19, 0]),
    ] {
        is_dismissed(&broker, &bytes, PROTOCOL_ERROR);
    }
    for topic in ["#", "+", "a/#", "a+"] {
        is_dismissed(&broker, &Message::new(topic, "", 1).encode(true), 0x90);
    }
}

#[test]
fn the_old_version_refuses_surplus_fields_and_dup_with_qos_0() {
    let broker = Broker::with("", "");
    let surplus = [text("MQTT"), vec![4, CLEAN, 0, 0], text("a"), text("user")].concat();
    assert_eq!(answers(&broker, &[&packet(0x10, &surplus), &b"\xe0\0"[..]].concat()), []);
    let mut client = Hello::new("a").v5(false).connect(&broker);
    let message = Message { dup: true, ..Message::new("a", "", 0) };
    client.send(&[&message.encode(false), PINGREQ].concat());
    assert_eq!(client.read(), None);
}

#[test]
fn answers_have_their_identifier_and_no_properties() {
    let broker = Broker::start();
    let hello = Hello::new("a").user("some", "some");
    for hello in [hello.clone().with(vec![0x17, 0]), hello.with(long(PACKET_MAX, 20))] {
        let mut client = hello.connect(&broker);
        let message = |topic, qos| Message::new(topic, "", qos).numbered(7).encode(true);
        for (bytes, first, body) in [
            (message("a", 1), PUBACK, &[0, 7][..]),
            (message("secret/a", 1), PUBACK, &[0, 7, 0x87]),
            (message("a", 2), PUBREC, &[0, 7]),
            (ack(PUBREL, 7), PUBCOMP, &[0, 7]),
            (message("secret/a", 2), PUBREC, &[0, 7, 0x87]),
            (ack(PUBREL, 7), PUBCOMP, &[0, 7, 0x92]),
            (ack(PUBREC, 7), PUBREL, &[0, 7, 0x92]),
            (subscribe(8, &[("secret/a", 0)]), 0x90, &[0, 8, 0, 0x87]),
            (unsubscribe(9, &["a"]), 0xb0, &[0, 9, 0, 0x11]),
            (subscribe(10, &[("a", 0)]), 0x90, &[0, 10, 0, 0]),
            (message("a", 0), 0x30, b"\0\x01a\0"),
            (PINGREQ.to_vec(), 0xd0, &[]),
        ] {
            client.send(&bytes);
            assert_eq!(client.read(), Some((first, body.to_vec())), "{bytes:x?}");
        }
        client.leave();
    }
}
