//! Packets that are none, and how the server closes the connection.

use crate::Cx;
use crate::cases::mqtt::{Client, Hello, address, broker, packet, publish, text};
use crate::kit::Server;

crate::cases! {
    "server/mqtt_test.go",
    wire connects_that_are_wrong => ["TestMQTTParseConnect", "TestMQTTConnectFailsOnParse"],
    better what_mosquitto_admits_connects => "mqtt-connects",
    wire subscribes_that_are_wrong => ["TestMQTTParseSub", "TestMQTTParseUnsub"],
    wire publishes_that_are_wrong => ["TestMQTTParsePub", "TestMQTTPublishTopicErrors"],
    wire confirmations_that_are_wrong => ["TestMQTTParsePIMsg"],
    wire flags_that_are_wrong => ["TestMQTTMalformedFixedHeaderFlagsCauseDisconnect"],
    wire lengths_that_are_wrong => ["TestMQTTMalformedRemainingLengthCausesDisconnect"],
    wire connect_comes_first_and_once => ["TestMQTTConnectNotFirstPacket", "TestMQTTSecondConnect"],
    wire a_large_connect_is_refused => [
        "TestMQTTIncompleteConnectMaxPayloadViolationDisconnects",
        "TestMQTTPacketLenMaxPayloadViolation",
    ],
    wire large_messages_are_refused => [
        "TestMQTTMaxPayloadEnforced",
        "TestMQTTMaxPayloadDoesNotCapPublishTopic",
    ],
    wire packets_may_come_in_pieces => ["TestMQTTPartial", "TestMQTTReader", "TestMQTTWriter"],
    wire who_is_silent_is_closed => ["TestMQTTConnKeepAlive"],
    wire the_server_sends_no_pings => ["TestMQTTDontSetPinger"],
}

/// Sends each of these on a connection of its own, connected if `connected`. The server logs what is
/// wrong, answers with `code` if that is to be, and closes.
async fn refused(server: &Server, connected: bool, cases: &[(&[u8], &str, Option<u8>)]) {
    for (bytes, problem, code) in cases {
        server.allow_errors(problem);
        let from = server.log().len();
        let mut client = match connected {
            true => Client::connect(server, "wrong").await,
            false => Client::tcp(address(server).await).await,
        };
        client.send(bytes).await;
        if let Some(code) = code {
            assert_eq!(client.expect(0x20).await, [0, *code], "{problem}");
        }
        client.expect_closed().await;
        server.log_line_from(from, problem).await;
    }
}

async fn connects_that_are_wrong(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "packet|CONNECT",
        "connack code|0x01",
        "connack code|0x02",
        "connack code|0x04",
        "close condition|bad protocol level",
        "error|expected connect packet with protocol name %q, got %q",
        "error|unacceptable protocol version of %v",
        "error|connect flags reserved bit not set to 0",
        "error|if Will flag is set to 0, Will QoS must be 0 too, got %v",
        "error|if Will flag is set to 0, Will Retain flag must be 0 too",
        "error|if Will flag is set to 1, Will QoS can be 0, 1 or 2, got %v",
        "error|password flag set but username flag is not",
        "error|when client ID is empty, clean session flag must be set to 1",
        "error|error reading %s: %v",
        "error|empty Will topic not allowed",
        "error|invalid utf8 for %s %q",
        "error|invalid null character in %s %q",
        "error|invalid character in %s %q"
    );
    let server = broker(&cx, "").await;
    let connect = |body: &[u8]| packet(0x10, body);
    let flags = |flags: u8, rest: &[u8]| {
        packet(0x10, &[b"\0\x04MQTT\x04", &[flags][..], b"\0\0", rest].concat())
    };
    let packets = [
        (connect(b"\0"), "unexpected EOF", None),
        (connect(b"\0\x04BAD"), "protocol name", None),
        (
            connect(b"\0\x03BAD"),
            "expected connect packet with protocol name \"MQTT\", got \"BAD\"",
            None,
        ),
        (connect(b"\0\x04MQTT"), "error reading protocol level: EOF", None),
        (connect(b"\0\x04MQTT\x0a"), "unacceptable protocol version of 10", Some(1)),
        (connect(b"\0\x04MQTT\x04"), "error reading flags: EOF", None),
        (flags(1, b""), "connect flags reserved bit not set to 0", None),
        (flags(8, b""), "if Will flag is set to 0, Will QoS must be 0 too, got 1", None),
        (flags(0x20, b""), "if Will flag is set to 0, Will Retain flag must be 0 too", None),
        (flags(0x1c, b""), "if Will flag is set to 1, Will QoS can be 0, 1 or 2, got 3", None),
        (flags(0x40, b""), "password flag set but username flag is not", None),
        (connect(b"\0\x04MQTT\x04\0"), "error reading keep alive: unexpected EOF", None),
        (flags(0, b""), "error reading client ID: unexpected EOF", None),
        (
            flags(0, b"\0\0"),
            "when client ID is empty, clean session flag must be set to 1",
            Some(2),
        ),
        (flags(0, b"\0\x01\xf1"), "invalid utf8 for client ID \"\\xf1\"", Some(2)),
        (flags(0, b"\0\x03a\0b"), "invalid null character in client ID \"a\\x00b\"", Some(2)),
        (flags(0, b"\0\x01\t"), "invalid character in client ID \"\\t\"", Some(2)),
        (flags(6, b"\0\0"), "error reading Will topic: unexpected EOF", None),
        (flags(6, b"\0\0\0\0"), "empty Will topic not allowed", None),
        (flags(6, b"\0\0\0\x01\xf1"), "invalid utf8 for Will topic \"\\xf1\"", None),
        (flags(6, b"\0\0\0\x01#"), "wildcards not allowed in publish's topic: \"#\"", None),
        (flags(6, b"\0\0\0\x01a\0\x03"), "error reading Will message: unexpected EOF", None),
        (flags(0x82, b"\0\0"), "error reading user name: unexpected EOF", None),
        (flags(0x82, b"\0\0\0\x01\xf1"), "invalid utf8 for user name \"\\xf1\"", Some(4)),
        (
            flags(0x82, b"\0\0\0\x03a\0b"),
            "invalid null character in user name \"a\\x00b\"",
            Some(4),
        ),
        (flags(0xc2, b"\0\0\0\x01a"), "error reading password: unexpected EOF", None),
    ];
    let packets: Vec<(&[u8], &str, Option<u8>)> =
        packets.iter().map(|(bytes, problem, code)| (&bytes[..], *problem, *code)).collect();
    refused(&server, false, &packets).await;
}

async fn what_mosquitto_admits_connects(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "error|older protocol %q not supported",
        "error|empty user name not allowed"
    );
    let server = broker(&cx, "").await;
    let packets: [(&[u8], &str, Option<u8>); 5] = [
        (b"\0\x06MQIsdp\x03\x02\0\0\0\x01a", "older protocol \"MQIsdp\" not supported", None),
        (b"\0\x04MQTT\x84\x02\0\0\0\x01b", "unacceptable protocol version of 132", Some(1)),
        (b"\0\x04MQTT\x04\x02\0\0\0\x03c.d", "invalid character in client ID", Some(2)),
        (b"\0\x04MQTT\x04\x02\0\0\0\x03e f", "invalid character in client ID", Some(2)),
        (b"\0\x04MQTT\x04\x82\0\0\0\x01g\0\0", "empty user name not allowed", Some(4)),
    ];
    for (body, problem, code) in packets {
        let connect = packet(0x10, body);
        if cx.on_upstream() {
            refused(&server, false, &[(&connect, problem, code)]).await;
        } else {
            let mut client = Client::tcp(address(&server).await).await;
            client.send(&connect).await;
            assert_eq!(client.expect(0x20).await, [0, 0], "{problem}");
        }
    }
}

async fn subscribes_that_are_wrong(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "packet|SUBSCRIBE",
        "packet|UNSUBSCRIBE",
        "error|%ssubscribe protocol must contain at least 1 topic filter",
        "error|topic filter cannot be empty",
        "error|subscribe QoS value must be 0, 1 or 2, got %v"
    );
    let server = broker(&cx, "").await;
    let (sub, unsub) = (|body: &[u8]| packet(0x82, body), |body: &[u8]| packet(0xa2, body));
    let packets = [
        (packet(0x83, b""), "invalid fixed header flags 3 for packet type 80"),
        (packet(0xa3, b""), "invalid fixed header flags 3 for packet type a0"),
        (sub(b"\x01"), "error reading packet identifier: unexpected EOF"),
        (unsub(b"\x01"), "error reading packet identifier: unexpected EOF"),
        (sub(b"\0\0"), "packet identifier cannot be 0"),
        (unsub(b"\0\0"), "packet identifier cannot be 0"),
        (sub(b"\0\x01"), "subscribe protocol must contain at least 1 topic filter"),
        (unsub(b"\0\x01"), "unsubscribe protocol must contain at least 1 topic filter"),
        (sub(b"\0\x01\0\x02a"), "error reading topic filter: unexpected EOF"),
        (unsub(b"\0\x01\0\x02a"), "error reading topic filter: unexpected EOF"),
        (sub(b"\0\x01\0\0"), "topic filter cannot be empty"),
        (unsub(b"\0\x01\0\0"), "topic filter cannot be empty"),
        (sub(b"\0\x01\0\x01\xf1"), "invalid utf8 for topic filter"),
        (unsub(b"\0\x01\0\x01\xf1"), "invalid utf8 for topic filter"),
        (sub(b"\0\x01\0\x03a\0b\0"), "invalid null character in topic filter"),
        (unsub(b"\0\x01\0\x03a\0b"), "invalid null character in topic filter"),
        (sub(b"\0\x01\0\x01a"), "error reading QoS: EOF"),
        (sub(b"\0\x01\0\x01a\x03"), "subscribe QoS value must be 0, 1 or 2, got 3"),
    ];
    let packets: Vec<(&[u8], &str, Option<u8>)> =
        packets.iter().map(|(bytes, problem)| (&bytes[..], *problem, None)).collect();
    refused(&server, true, &packets).await;
}

async fn publishes_that_are_wrong(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "packet|PUBLISH",
        "close condition|wildcards in publish topic",
        "error|QoS=%v is invalid in MQTT",
        "error|topic cannot be empty",
        "error|wildcards not allowed in publish's topic: %q",
        "error|character not supported for MQTT topics",
        "error|with QoS=%v, packet identifier cannot be 0"
    );
    let server = broker(&cx, "").await;
    let unsupported = "character not supported for MQTT topics";
    let packets = [
        (packet(0x36, b""), "QoS=3 is invalid in MQTT"),
        (packet(0x30, b""), "error reading topic: unexpected EOF"),
        (packet(0x30, b"\0\x03fo"), "error reading topic: unexpected EOF"),
        (packet(0x30, b"\0\0"), "topic cannot be empty"),
        (packet(0x30, b"\0\x01#"), "wildcards not allowed in publish's topic: \"#\""),
        (packet(0x30, b"\0\x01\xf1"), "invalid utf8 for topic \"\\xf1\""),
        (packet(0x30, b"\0\x03f\0o"), "invalid null character in topic"),
        (packet(0x32, b"\0\x03foo"), "error reading packet identifier: unexpected EOF"),
        (packet(0x32, b"\0\x03foo\0\0"), "with QoS=1, packet identifier cannot be 0"),
        (publish(0, "foo/+", 0, "msg"), "wildcards not allowed in publish's topic: \"foo/+\""),
        (publish(0, "foo/#", 0, "msg"), "wildcards not allowed in publish's topic: \"foo/#\""),
        (publish(0, "foo\tbar", 0, "msg"), unsupported),
        (publish(0, "foo\nbar", 0, "msg"), unsupported),
        (publish(0, "foo\rbar", 0, "msg"), unsupported),
        (publish(0, "foo\x0cbar", 0, "msg"), unsupported),
        (publish(0, "foo\x7fbar", 0, "msg"), unsupported),
    ];
    let packets: Vec<(&[u8], &str, Option<u8>)> =
        packets.iter().map(|(bytes, problem)| (&bytes[..], *problem, None)).collect();
    refused(&server, true, &packets).await;
}

async fn confirmations_that_are_wrong(cx: Cx) {
    crate::exercises!("mqtt_surface", "error|packet identifier cannot be 0");
    let server = broker(&cx, "").await;
    let packets = [0x40, 0x50, 0x62, 0x70].map(|first| packet(first, b"\0\0"));
    let zero = |bytes: &'_ Vec<u8>| -> Vec<u8> { bytes.clone() };
    for bytes in packets.iter().map(zero) {
        refused(&server, true, &[(&bytes, "packet identifier cannot be 0", None)]).await;
    }
}

async fn flags_that_are_wrong(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "close condition|invalid packet flags or length",
        "error|invalid fixed header flags %x for packet type %x"
    );
    let server = broker(&cx, "").await;
    let mut connect = Hello::new("me").packet();
    connect[0] |= 1;
    let problem = "invalid fixed header flags 1 for packet type 10";
    refused(&server, false, &[(&connect, problem, None)]).await;
    refused(
        &server,
        true,
        &[
            (b"\xc1\0", "invalid fixed header flags 1 for packet type c0", None),
            (b"\x41\x02\0\x01", "invalid fixed header flags 1 for packet type 40", None),
            (b"\x51\x02\0\x01", "invalid fixed header flags 1 for packet type 50", None),
            (b"\x61\x02\0\x01", "invalid fixed header flags 1 for packet type 60", None),
            (b"\x71\x02\0\x01", "invalid fixed header flags 1 for packet type 70", None),
            (b"\xe1\0", "invalid fixed header flags 1 for packet type e0", None),
        ],
    )
    .await;
}

async fn lengths_that_are_wrong(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "error|malformed variable int",
        "error|invalid remaining length %d for packet type %x",
        "error|received unknown packet type %d"
    );
    let server = broker(&cx, "").await;
    let beyond = [&b"\x30\x02"[..], &text("a".repeat(64))].concat();
    let too_short = match cx.on_upstream() {
        true => "invalid remaining length 2 for PUBLISH packet",
        false => "error reading topic: unexpected EOF",
    };
    refused(
        &server,
        true,
        &[
            (b"\xc0\x01\0", "invalid remaining length 1 for packet type c0", None),
            (b"\x40\x03\0\x01\0", "invalid remaining length 3 for packet type 40", None),
            (b"\x50\x03\0\x01\0", "invalid remaining length 3 for packet type 50", None),
            (b"\x62\x03\0\x01\0", "invalid remaining length 3 for packet type 60", None),
            (b"\x70\x03\0\x01\0", "invalid remaining length 3 for packet type 70", None),
            (b"\x30\xff\xff\xff\xff", "malformed variable int", None),
            (b"\xf0\0", "received unknown packet type 15", None),
            (&beyond, too_short, None),
        ],
    )
    .await;
}

async fn connect_comes_first_and_once(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "close condition|first packet not CONNECT",
        "close condition|second CONNECT",
        "error|the first packet should be a CONNECT (%v), got %v",
        "error|received a second CONNECT packet"
    );
    let server = broker(&cx, "").await;
    let message = publish(0, "foo", 0, "hello");
    let problem = "the first packet should be a CONNECT (16), got 48";
    refused(&server, false, &[(&message, problem, None)]).await;
    let again = Hello::new("wrong").packet();
    refused(&server, true, &[(&again, "received a second CONNECT packet", None)]).await;
}

async fn a_large_connect_is_refused(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|max packet size vs max_payload");
    let server = broker(&cx, "max_payload: 1024").await;
    server.allow_errors("maximum payload exceeded");
    let mut client = Client::tcp(address(&server).await).await;
    // The last byte never comes.
    let whole = packet(0x10, &[b'A'; 1025]);
    client.send(&whole[..whole.len() - 1]).await;
    client.expect_closed().await;
    server.log_line("maximum payload exceeded: 1028 vs 1024").await;
    server.closed_for("Maximum Message Payload Exceeded").await;
}

async fn large_messages_are_refused(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|max packet size vs max_payload");
    let server = broker(&cx, "max_payload: 1024").await;
    server.allow_errors("maximum payload exceeded");
    // Only the payload counts, not the topic.
    let mut client = Client::connect(&server, "me").await;
    client.publish(0, &"a".repeat(1100), "").await;
    client.publish(0, "foo", "A".repeat(900)).await;
    client.ping().await;
    client.publish(0, "foo", "A".repeat(1500)).await;
    client.expect_closed().await;
    server.closed_for("Maximum Message Payload Exceeded").await;
}

async fn packets_may_come_in_pieces(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBACK");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut client = Client::tcp(address(&server).await).await;
    let long = "x".repeat(200);
    let packets = [Hello::new("pieces").packet(), publish(2, "foo", 1, &long)].concat();
    for byte in &packets {
        client.send(&[*byte]).await;
    }
    assert_eq!(client.expect(0x20).await, [0, 0]);
    assert_eq!(client.expect(0x40).await, [0, 1]);
    let first = sub.message("foo", &long).await;
    assert_eq!((first.qos, first.dup, first.retain), (1, false, false));
    // And many packets at once.
    let many: Vec<u8> = (2..102).flat_map(|id| publish(2, "foo", id, "msg")).collect();
    client.send(&many).await;
    for id in 2..102_u16 {
        assert_eq!(client.expect(0x40).await, id.to_be_bytes());
        sub.message("foo", "msg").await;
    }
}

async fn who_is_silent_is_closed(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|keep alive");
    let server = broker(&cx, "").await;
    let (mut client, _) = Hello::new("silent").keep_alive(1).connect(&server).await;
    client.publish(0, "foo", "msg").await;
    client.expect_closed().await;
    server.closed_for("Read Error").await;
}

async fn the_server_sends_no_pings(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PINGREQ", "packet|PINGRESP");
    let server = broker(&cx, "ping_interval: '15ms', ping_max: 1").await;
    let mut client = Client::connect(&server, "me").await;
    client.expect_nothing(std::time::Duration::from_millis(200)).await;
    client.ping().await;
}
