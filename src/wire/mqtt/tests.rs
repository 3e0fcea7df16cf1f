use super::Version::{V3, V5};
use super::answer::{self, code};
use super::properties::encode;
use super::subscribe::SendRetained;
use super::topic::{from_subject, level_above, to_pattern, to_subject};
use super::*;
use crate::wire::subject;
use proptest::prelude::*;

/// The whole of `bytes` as one packet.
fn packet(bytes: &[u8]) -> (u8, u8, &[u8]) {
    match split(V3, bytes) {
        Ok(Split::Packet { kind, flags, body, len }) if len == bytes.len() => (kind, flags, body),
        other => panic!("{other:?}"),
    }
}

#[test]
fn topics_become_subjects_and_come_back() {
    let cases: [(&str, &str); 17] = [
        ("Living Room/ ", "Living/20Room./20"),
        ("*/>/a*", "/2A./3E.a*"),
        (".20", "//20"),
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
        assert_eq!(&*to_pattern(filter).unwrap(), pattern, "{filter}");
        assert!(matches!(to_subject(filter.as_bytes()), Err(Malformed::Wildcard(_))), "{filter}");
    }
    for topic in ["foo\t", "\r", "foo/\n", "\x0c", "\x0b", "\x1b", "\x7f/foo"] {
        assert_eq!(to_subject(topic.as_bytes()), Err(Malformed::TopicCharacter), "{topic:?}");
        assert_eq!(to_pattern(topic), Err(Malformed::TopicCharacter), "{topic:?}");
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
        assert_eq!(split(V3, &[kind | 1]), Err(Malformed::Flags { flags: 1, kind }));
    }
    for kind in [0x60, 0x80, 0xa0] {
        assert_eq!(split(V3, &[kind]), Err(Malformed::Flags { flags: 0, kind }));
    }
    assert_eq!(split(V3, b"\x40\x01\0"), Err(Malformed::RemainingLength { len: 1, kind: 0x40 }));
    assert_eq!(split(V3, b"\xe0\x01\0"), Err(Malformed::RemainingLength { len: 1, kind: 0xe0 }));
    assert_eq!(split(V3, b"\x30\xff\xff\xff\xff"), Err(Malformed::Length));
    let longest = Split::Incomplete { kind: Some(kind::PUBLISH), need: (1 << 28) + 4 };
    assert_eq!(split(V3, b"\x30\xff\xff\xff\x7f"), Ok(longest));
}

#[test]
fn a_connect_is_refused_for_what_is_wrong_with_it() {
    let check = |body: &[u8], code: Option<u8>, text: &str| {
        let refused = Connect::read(body, true).unwrap_err();
        assert_eq!((refused.code, refused.problem.to_string().as_str()), (code, text));
    };
    check(b"", None, "error reading protocol name: unexpected EOF");
    check(b"\0\x04MQ", None, "error reading protocol name: unexpected EOF");
    check(b"\0\x06MQIsdp\x04", Some(code::VERSION), "unacceptable protocol version of 4");
    check(b"\0\x04MQTT\x85", Some(code::VERSION), "unacceptable protocol version of 133");
    check(b"\0\x01A", None, "expected connect packet with protocol name \"MQTT\", got \"A\"");
    check(b"\0\x04MQTT", None, "error reading protocol level: EOF");
    check(b"\0\x04MQTT\x06", Some(code::VERSION), "unacceptable protocol version of 6");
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
    check(2, b"\0\x01\n", Some(code::CLIENT_ID), "invalid character in client ID \"\\n\"");
    check(2, b"\0\x01\0", Some(code::CLIENT_ID), "invalid null character in client ID \"\\x00\"");
    check(2, b"\0\x01\xff", Some(code::CLIENT_ID), "invalid utf8 for client ID \"\\xff\"");
    check(6, b"\0\x01a\0\0", None, "empty Will topic not allowed");
    check(6, b"\0\x01a\0\x01#\0\0", None, "wildcards not allowed in publish's topic: \"#\"");
    check(6, b"\0\x01a\0\x01b", None, "error reading Will message: unexpected EOF");
    check(0xc2, b"\0\x01a\0\x01b", None, "error reading password: unexpected EOF");
}

#[test]
fn what_other_packets_may_not_have() {
    let publish = |flags, body| Publish::read(V3, flags, body, true).unwrap_err().to_string();
    assert_eq!(publish(6, b""), "QoS=3 is invalid in MQTT");
    assert_eq!(publish(4, b""), "QoS=2 is disabled for PUBLISH messages");
    assert_eq!(publish(0, b"\0\0"), "topic cannot be empty");
    assert_eq!(publish(0, b"\0\x05ab"), "error reading topic: unexpected EOF");
    assert_eq!(publish(2, b"\0\x01a"), "error reading packet identifier: unexpected EOF");
    assert_eq!(publish(2, b"\0\x01a\0\0"), "with QoS=1, packet identifier cannot be 0");
    let subscribe = |body| Subscribe::read(V3, body).unwrap_err().to_string();
    assert_eq!(subscribe(b"\0"), "error reading packet identifier: unexpected EOF");
    assert_eq!(subscribe(b"\0\0"), "packet identifier cannot be 0");
    assert_eq!(subscribe(b"\0\x01"), "subscribe protocol must contain at least 1 topic filter");
    assert_eq!(subscribe(b"\0\x01\0\0"), "topic filter cannot be empty");
    assert_eq!(subscribe(b"\0\x01\0\x01a"), "error reading QoS: EOF");
    assert_eq!(subscribe(b"\0\x01\0\x01a\x03"), "subscribe QoS value must be 0, 1 or 2, got 3");
    let unsubscribe = |body| Unsubscribe::read(V3, body).unwrap_err().to_string();
    assert_eq!(unsubscribe(b"\0\x01"), "unsubscribe protocol must contain at least 1 topic filter");
    assert_eq!(Ack::read(kind::PUBACK, b"\0\0"), Err(Malformed::Identifier));
}

#[test]
fn answers() {
    assert_eq!(answer::connack(code::ACCEPTED, true), *b"\x20\x02\x01\x00");
    assert_eq!(answer::connack(code::NOT_AUTHORIZED, true), *b"\x20\x02\x00\x05");
    let outcomes = [Ok(0), Ok(2), Err(Reason::QUOTA)];
    assert_eq!(answer::suback(V3, 1, &outcomes), b"\x90\x05\0\x01\0\x02\x80");
    assert_eq!(answer::suback(V5, 1, &outcomes), b"\x90\x06\0\x01\0\0\x02\x97");
    let mut acks = Vec::new();
    let release = Ack::new(kind::PUBREL, 258).because(Reason::UNKNOWN_IDENTIFIER);
    [V3, V5].into_iter().for_each(|version| release.write(version, &mut acks));
    assert_eq!(acks, b"\x62\x02\x01\x02\x62\x03\x01\x02\x92");
}

#[test]
fn what_properties_may_not_be() {
    let publish = |rest: &[u8]| Publish::read(V5, 0, &[b"\0\x01a", rest].concat(), false).err();
    assert_eq!(publish(b"\0"), None);
    assert_eq!(publish(b""), Some(Malformed::Cut("property length")));
    assert_eq!(publish(b"\x80\0"), Some(Malformed::Length), "not the shortest form");
    assert_eq!(publish(b"\x03\x01\0"), Some(Malformed::Cut("properties")));
    assert_eq!(
        publish(b"\x02\x01\x02"),
        Some(Malformed::PropertyValue("payload format indicator"))
    );
    assert_eq!(publish(b"\x02\x24\0"), Some(Malformed::MisplacedProperty("maximum QoS")));
    assert_eq!(Ack::read(kind::PUBACK, b"\0\x01\x92"), Err(Malformed::ReasonCode(0x92)));
    assert_eq!(Disconnect::read(b"\0\0\0"), Err(Malformed::Trailing(1)));
}

fn version() -> impl Strategy<Value = Version> {
    prop::sample::select(&[V3, V5][..])
}

fn name() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9_/-]{1,20}"
}

proptest! {
    #[test]
    fn no_two_subjects_have_one_topic(subject in "([ab./+# \\x00é]|/20|/2A|/3E|2){0,6}") {
        if let Some(topic) = from_subject(subject.as_bytes()) {
            prop_assert_eq!(&*to_subject(&topic).unwrap(), subject.as_bytes());
        }
    }

    #[test]
    fn any_topic_survives(topic in "[a2A0 ./$>*é]{1,12}") {
        let subject = to_subject(topic.as_bytes()).unwrap();
        prop_assert_eq!(from_subject(&subject).unwrap(), topic.as_bytes());
        prop_assert!(!subject::has_empty_token(&subject) && !subject::has_wildcard(&subject));
    }

    #[test]
    fn a_connect_is_read_as_it_was_written(
        (version, client_id) in (version(), name()),
        (seconds, receive_max) in (any::<u32>(), prop::option::of(1..=u16::MAX)),
        (clean, keep_alive_s) in any::<(bool, u16)>(),
        will in prop::option::of((name(), any::<Vec<u8>>(), 0..3_u8, any::<bool>())),
        user in prop::option::of((name(), prop::option::of(name()))),
    ) {
        let (seconds, receive_max) = if version == V5 { (seconds, receive_max) } else { (0, None) };
        let will = will.map(|(topic, payload, qos, retain)| {
            let properties = encode((seconds > 0).then_some(Property::ContentType(&topic)));
            Will { topic: topic.into(), payload, qos, retain, delay_s: seconds, properties }
        });
        let (user, password) = user.unzip();
        let password = password.flatten().map(Into::into);
        let limits = Connect { session_expiry_s: seconds, receive_max, ..Connect::default() };
        let connect = Connect { version, client_id, clean, keep_alive_s, will, user, password, ..limits };
        let bytes = connect.encode();
        prop_assert_eq!(Connect::read(packet(&bytes).2, false), Ok(connect));
    }

    #[test]
    fn a_message_is_read_as_it_was_written(
        (version, topic) in (version(), name()),
        (identifier, dup, retain) in any::<(u16, bool, bool)>(),
        qos in 0..3_u8,
        payload in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let identifier = if qos == 0 { 0 } else { identifier.max(1) };
        let properties = encode([Property::User((&topic, "")), Property::CorrelationData(&payload)]);
        let properties = (version == V5).then(|| Properties::written(&properties));
        let (topic, dup) = (topic.as_bytes(), dup && qos > 0);
        let message = Publish { topic, identifier, qos, dup, retain, properties, payload: &payload };
        let mut bytes = Vec::new();
        message.write(&mut bytes);
        let (kind, flags, body) = packet(&bytes);
        prop_assert_eq!(kind, super::kind::PUBLISH);
        prop_assert_eq!(bytes.len(), message.size());
        prop_assert_eq!(Publish::read(version, flags, body, false), Ok(message));
        for end in 0..bytes.len() {
            let cut = split(V3, &bytes[..end]);
            prop_assert!(matches!(cut, Ok(Split::Incomplete { .. })), "{:?}", cut);
        }
    }

    #[test]
    fn the_ends_of_packets_are_found_in_pieces_of_any_size(
        lens in prop::collection::vec(prop_oneof![0..3_usize, 126..130_usize, 16_382..16_386_usize], 1..6),
        size in 1..40_usize,
    ) {
        let packets: Vec<_> = lens.iter().map(|len| super::packet::frame(0x30, &vec![0xff; *len])).collect();
        let (mut boundaries, mut found, mut len) = (super::packet::Boundaries::default(), Vec::new(), 0);
        for mut piece in packets.concat().chunks(size) {
            while let Some(end) = boundaries.next(piece) {
                found.push(std::mem::take(&mut len) + end);
                piece = &piece[end..];
            }
            len += piece.len();
        }
        prop_assert_eq!(found, Vec::from_iter(packets.iter().map(Vec::len)));
    }

    #[test]
    fn filters_match_topics_by_the_rule_of_the_standard(
        mut filter in prop::collection::vec(prop::sample::select(&["a", "$a", "", "a.b", "*", ">", "+", "+"][..]), 0..4),
        ends_open in any::<bool>(),
    ) {
        fn matches(filter: &[&str], topic: &[&str]) -> bool {
            match (filter, topic) {
                (["#"], _) | ([], []) => true,
                ([level, filter @ ..], [own, topic @ ..]) => (*level == "+" || level == own) && matches(filter, topic),
                _ => false,
            }
        }
        filter.extend(ends_open.then_some("#"));
        let Ok(pattern) = super::topic::to_pattern(&filter.join("/")) else { return Ok(()) };
        let mut topics = vec![vec![]];
        while let Some(levels) = topics.pop() {
            if levels.len() < 4 {
                topics.extend(["a", "$a", "", "a.b", "*", ">"].map(|next| [&levels[..], &[next]].concat()));
            }
            let name = levels.join("/");
            let Ok(subject) = super::topic::to_subject(name.as_bytes()) else { continue };
            let is_hidden = name.starts_with('$') && matches!(filter[0], "+" | "#");
            let pattern = pattern.as_bytes();
            let is_got = super::topic::covers(pattern, &subject) && !super::topic::is_hidden(pattern, &subject);
            prop_assert_eq!(is_got, matches(&filter, &levels) && !is_hidden, "{:?} {}", filter, name);
        }
    }

    #[test]
    fn subscriptions_are_read_as_they_were_written(
        (identifier, id) in (1..=u16::MAX, 0..1_u32 << 28),
        entries in prop::collection::vec((name(), 0..3_u8, any::<bool>()), 1..5),
    ) {
        let filters = entries.iter().map(|&(ref topic, qos, flag)| {
            let retained = if flag { SendRetained::IfNew } else { SendRetained::Never };
            Filter { topic, qos, no_local: flag, retain_as_published: !flag, retained }
        });
        let subscribe = Subscribe { identifier, id, filters: filters.collect() };
        let bytes = subscribe.encode(V5);
        prop_assert_eq!(Subscribe::read(V5, packet(&bytes).2), Ok(subscribe));
        let topics = entries.iter().map(|entry| entry.0.as_str()).collect();
        let unsubscribe = Unsubscribe { identifier, topics };
        for version in [V3, V5] {
            let bytes = unsubscribe.encode(version);
            prop_assert_eq!(Unsubscribe::read(version, packet(&bytes).2), Ok(unsubscribe.clone()));
        }
    }
}
