use super::answer::{self, code};
use super::subscribe::{self, write_subscribe, write_unsubscribe};
use super::topic::{from_subject, level_above, to_pattern, to_subject};
use super::*;
use crate::wire::subject;
use proptest::prelude::*;

/// The whole of `bytes` as one packet.
fn packet(bytes: &[u8]) -> (u8, u8, &[u8]) {
    match split(bytes) {
        Ok(Split::Packet { kind, flags, body, len }) if len == bytes.len() => (kind, flags, body),
        other => panic!("{other:?}"),
    }
}

#[test]
fn topics_become_subjects_and_come_back() {
    let cases: [(&str, &str); 14] = [
        ("foo", "foo"),
        ("/", "/./"),
        ("//", "/././"),
        ("/foo", "/.foo"),
        ("/foo/bar", "/.foo.bar"),
        ("foo/", "foo./"),
        ("foo//bar", "foo./.bar"),
        ("//foo", "/./.foo"),
        ("foo.bar", "foo//bar"),
        (".", "//"),
        ("./", "//./"),
        ("/.", "/.//"),
        ("foo/.bar", "foo.//bar"),
        ("foo./bar/", "foo//.bar./"),
    ];
    for (topic, subject) in cases {
        assert_eq!(&*to_subject(topic.as_bytes()).unwrap(), subject.as_bytes(), "{topic}");
        assert_eq!(from_subject(subject.as_bytes()).unwrap(), topic.as_bytes(), "{subject}");
    }
    let patterns = [("+", "*"), ("#", ">"), ("foo/+/#", "foo.*.>"), ("/+", "/.*"), ("+/", "*./")];
    for (filter, pattern) in patterns {
        assert_eq!(&*to_pattern(filter.as_bytes()).unwrap(), pattern, "{filter}");
        assert!(matches!(to_subject(filter.as_bytes()), Err(Malformed::Wildcard(_))), "{filter}");
    }
    for topic in ["foo bar", "foo\t", "\r", "foo/\n", "\x0c", "\x0b", "\x1b", "\x7f/foo"] {
        assert_eq!(to_subject(topic.as_bytes()), Err(Malformed::TopicCharacter), "{topic:?}");
        assert_eq!(to_pattern(topic.as_bytes()), Err(Malformed::TopicCharacter), "{topic:?}");
    }
    assert_eq!(level_above(b"foo.>"), Some(&b"foo"[..]));
    assert_eq!((level_above(b">"), level_above(b".>"), level_above(b"foo")), (None, None, None));
}

#[test]
fn a_death_gets_another_time() {
    let death = |payload: &[u8]| sparkplug::with_time(payload, 300);
    assert_eq!(death(b""), b"\x08\xac\x02", "a time was missing");
    assert_eq!(death(b"\x08\x01\x18\x05"), b"\x08\xac\x02\x18\x05");
    assert_eq!(death(b"\x12\x02ab\x08\x01"), b"\x12\x02ab\x08\xac\x02");
    assert_eq!(death(b"\x12\x09ab"), b"\x12\x09ab", "no message of Protocol Buffers");
    use sparkplug::{Event, event};
    let birth = |certificate| Some(Event::Birth { certificate });
    assert_eq!(event(b"spBv1.0/group/NBIRTH/node"), birth(false));
    assert_eq!(event(b"$sparkplug/certificates/spBv1.0/group/DBIRTH/node/device"), birth(true));
    assert_eq!(event(b"spBv1.0/group/NDEATH/node"), Some(Event::Death { certificate: false }));
    for other in ["spBv1.0/group/NBIRTH", "spBv1.0/group/NDATA/node", "group/NBIRTH/node"] {
        assert_eq!(event(other.as_bytes()), None, "{other}");
    }
}

#[test]
fn what_the_first_byte_and_the_length_may_say() {
    for kind in [0x10, 0x40, 0x50, 0x70, 0xc0, 0xe0] {
        assert_eq!(split(&[kind | 1]), Err(Malformed::Flags { flags: 1, kind }));
    }
    for kind in [0x60, 0x80, 0xa0] {
        assert_eq!(split(&[kind]), Err(Malformed::Flags { flags: 0, kind }));
    }
    assert_eq!(split(b"\x40\x01\0"), Err(Malformed::RemainingLength { len: 1, kind: 0x40 }));
    assert_eq!(split(b"\xe0\x01\0"), Err(Malformed::RemainingLength { len: 1, kind: 0xe0 }));
    assert_eq!(split(b"\x30\xff\xff\xff\xff"), Err(Malformed::Length));
    let longest = Split::Incomplete { kind: Some(kind::PUBLISH), need: (1 << 28) + 4 };
    assert_eq!(split(b"\x30\xff\xff\xff\x7f"), Ok(longest));
}

#[test]
fn a_connect_is_refused_for_what_is_wrong_with_it() {
    let check = |body: &[u8], code: Option<u8>, text: &str| {
        let refused = Connect::read(body, true).unwrap_err();
        assert_eq!((refused.code, refused.problem.to_string().as_str()), (code, text));
    };
    check(b"", None, "error reading protocol name: unexpected EOF");
    check(b"\0\x04MQ", None, "error reading protocol name: unexpected EOF");
    check(b"\0\x06MQIsdp\x03", None, "older protocol \"MQIsdp\" not supported");
    check(b"\0\x01A", None, "expected connect packet with protocol name \"MQTT\", got \"A\"");
    check(b"\0\x04MQTT", None, "error reading protocol level: EOF");
    check(b"\0\x04MQTT\x05", Some(code::VERSION), "unacceptable protocol version of 5");
    check(b"\0\x04MQTT\x04", None, "error reading flags: EOF");
    let flags = |flags: u8, rest: &[u8]| [b"\0\x04MQTT\x04", &[flags][..], b"\0\0", rest].concat();
    let check = |sent: u8, rest: &[u8], code, text| check(&flags(sent, rest), code, text);
    check(1, b"", None, "connect flags reserved bit not set to 0");
    check(8, b"", None, "if Will flag is set to 0, Will QoS must be 0 too, got 1");
    check(0x20, b"", None, "if Will flag is set to 0, Will Retain flag must be 0 too");
    check(0x1c, b"", None, "if Will flag is set to 1, Will QoS can be 0, 1 or 2, got 3");
    check(0x14, b"", Some(code::WILL_QOS2), "server does not accept QoS2 for Will messages");
    check(0x40, b"", None, "password flag set but username flag is not");
    let no_id = "when client ID is empty, clean session flag must be set to 1";
    check(0, b"\0\0", Some(code::CLIENT_ID), no_id);
    check(2, b"\0\x01.", Some(code::CLIENT_ID), "invalid character in client ID \".\"");
    check(2, b"\0\x01\0", Some(code::CLIENT_ID), "invalid null character in client ID \"\\x00\"");
    check(2, b"\0\x01\xff", Some(code::CLIENT_ID), "invalid utf8 for client ID \"\\xff\"");
    check(6, b"\0\x01a\0\0", None, "empty Will topic not allowed");
    check(6, b"\0\x01a\0\x01#\0\0", None, "wildcards not allowed in publish's topic: \"#\"");
    check(6, b"\0\x01a\0\x01b", None, "error reading Will message: unexpected EOF");
    check(0x82, b"\0\x01a\0\0", Some(code::CREDENTIALS), "empty user name not allowed");
    check(0xc2, b"\0\x01a\0\x01b", None, "error reading password: unexpected EOF");
}

#[test]
fn what_other_packets_may_not_have() {
    let publish = |flags, body| Publish::read(flags, body, true).unwrap_err().to_string();
    assert_eq!(publish(6, b""), "QoS=3 is invalid in MQTT");
    assert_eq!(publish(4, b""), "QoS=2 is disabled for PUBLISH messages");
    assert_eq!(publish(0, b"\0\0"), "topic cannot be empty");
    assert_eq!(publish(0, b"\0\x05ab"), "error reading topic: unexpected EOF");
    assert_eq!(publish(2, b"\0\x01a"), "error reading packet identifier: unexpected EOF");
    assert_eq!(publish(2, b"\0\x01a\0\0"), "with QoS=1, packet identifier cannot be 0");
    let subscribe = |body| subscribe::subscribe(body).unwrap_err().to_string();
    assert_eq!(subscribe(b"\0"), "error reading packet identifier: unexpected EOF");
    assert_eq!(subscribe(b"\0\0"), "packet identifier cannot be 0");
    assert_eq!(subscribe(b"\0\x01"), "subscribe protocol must contain at least 1 topic filter");
    assert_eq!(subscribe(b"\0\x01\0\0"), "topic filter cannot be empty");
    assert_eq!(subscribe(b"\0\x01\0\x01a"), "error reading QoS: EOF");
    assert_eq!(subscribe(b"\0\x01\0\x01a\x03"), "subscribe QoS value must be 0, 1 or 2, got 3");
    let unsubscribe = |body| subscribe::unsubscribe(body).unwrap_err().to_string();
    assert_eq!(unsubscribe(b"\0\x01"), "unsubscribe protocol must contain at least 1 topic filter");
    assert_eq!(identifier(b"\0\0"), Err(Malformed::Identifier));
}

#[test]
fn answers() {
    assert_eq!(answer::connack(code::ACCEPTED, true), *b"\x20\x02\x01\x00");
    assert_eq!(answer::connack(code::NOT_AUTHORIZED, true), *b"\x20\x02\x00\x05");
    assert_eq!(answer::about(kind::PUBREL, 258), *b"\x62\x02\x01\x02");
    assert_eq!(answer::suback(1, &[0, 2, answer::SUBACK_FAILURE]), b"\x90\x05\0\x01\0\x02\x80");
}

fn name() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9_/-]{1,20}"
}

proptest! {
    #[test]
    fn no_two_subjects_have_one_topic(subject in "[ab./+# \\x00é]{0,6}") {
        if let Some(topic) = from_subject(subject.as_bytes()) {
            prop_assert_eq!(&*to_subject(&topic).unwrap(), subject.as_bytes());
        }
    }

    #[test]
    fn any_topic_survives(topic in "[a-z./$>*é]{1,12}") {
        let subject = to_subject(topic.as_bytes()).unwrap();
        prop_assert_eq!(from_subject(&subject).unwrap(), topic.as_bytes());
        prop_assert!(!subject::has_empty_token(&subject));
    }

    #[test]
    fn a_connect_is_read_as_it_was_written(
        client_id in name(),
        (clean, keep_alive_s) in any::<(bool, u16)>(),
        will in prop::option::of((name(), any::<Vec<u8>>(), 0..3_u8, any::<bool>())),
        user in prop::option::of((name(), prop::option::of(name()))),
    ) {
        let will = will.map(|(topic, payload, qos, retain)| {
            Will { topic: topic.into(), payload, qos, retain }
        });
        let (user, password) = user.unzip();
        let password = password.flatten().map(Into::into);
        let connect = Connect { client_id, clean, keep_alive_s, will, user, password };
        let mut bytes = Vec::new();
        connect.write(&mut bytes);
        prop_assert_eq!(Connect::read(packet(&bytes).2, false), Ok(connect));
    }

    #[test]
    fn a_message_is_read_as_it_was_written(
        topic in name(),
        (identifier, dup, retain) in any::<(u16, bool, bool)>(),
        qos in 0..3_u8,
        payload in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let identifier = if qos == 0 { 0 } else { identifier.max(1) };
        let topic = topic.as_bytes();
        let message = Publish { topic, identifier, qos, dup, retain, payload: &payload };
        let mut bytes = Vec::new();
        message.write(&mut bytes);
        let (kind, flags, body) = packet(&bytes);
        prop_assert_eq!(kind, super::kind::PUBLISH);
        prop_assert_eq!(Publish::read(flags, body, false), Ok(message));
        for end in 0..bytes.len() {
            let cut = split(&bytes[..end]);
            prop_assert!(matches!(cut, Ok(Split::Incomplete { .. })), "{:?}", cut);
        }
    }

    #[test]
    fn subscriptions_are_read_as_they_were_written(
        identifier in 1..=u16::MAX,
        topics in prop::collection::vec((name(), 0..3_u8), 1..5),
    ) {
        let filter = |(topic, qos): &(String, u8)| (topic.as_bytes().to_vec(), *qos);
        let topics: Vec<(Vec<u8>, u8)> = topics.iter().map(filter).collect();
        let filters: Vec<Filter<'_>> =
            topics.iter().map(|(topic, qos)| Filter { topic, qos: *qos }).collect();
        let mut bytes = Vec::new();
        write_subscribe(&mut bytes, identifier, &filters);
        prop_assert_eq!(subscribe::subscribe(packet(&bytes).2), Ok((identifier, filters.clone())));
        bytes.clear();
        let names: Vec<&[u8]> = filters.iter().map(|filter| filter.topic).collect();
        write_unsubscribe(&mut bytes, identifier, &names);
        let (read, ended) = subscribe::unsubscribe(packet(&bytes).2).unwrap();
        prop_assert_eq!(read, identifier);
        prop_assert!(ended.iter().map(|filter| filter.topic).eq(names));
    }
}
