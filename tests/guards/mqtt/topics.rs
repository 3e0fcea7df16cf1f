//! Topics, filters and client ids on their way to subjects, and back.

use super::{Broker, USERS};
use nats_testkit::mqtt::{CLEAN, Mqtt, QOS0, QOS1, hello};
use serde_json::json;

#[test]
fn the_servers_own_topics_take_no_message() {
    let broker = Broker::start(&format!("{USERS}\nmappings {{ 'in.>': '$MQTT.>' }}"));
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["secret/#"], 1);
    let mut writer = broker.device("writer", "some");
    for topic in ["$MQTT/msgs/secret/x", "in/msgs/secret/x", "$MQTT/rmsgs/secret/x"] {
        writer.publish(QOS1, topic, "denied");
    }
    broker.device("other", "all").publish(QOS1, "secret/x", "allowed");
    assert_eq!(reader.message(), ["secret/x", "allowed"]);
    let retained = broker.client("all").api_ok("STREAM.INFO.$MQTT_rmsgs", &json!(null));
    assert_eq!(retained["state"]["messages"], 0);
}

#[test]
fn long_names_and_control_characters_are_refused() {
    let broker = Broker::start("");
    // A dot takes two bytes of the subject.
    let (longest, longer) = ("a".repeat(4000), ".".repeat(2001));
    for name in [&longer, "a\x0bb", "a\x1bb"] {
        let mut client = broker.device("", "any");
        assert_eq!(client.subscribe(&[name, &longest], 1), Some(vec![0x80, 1]));
        client.publish(QOS0, &longest, "fits");
        assert_eq!(client.message(), [&*longest, "fits"]);
        client.publish(QOS0, name, "");
        assert_eq!(client.read(), None);
        let mut client = Mqtt::open(broker.mqtt);
        client.send(&hello(CLEAN, "", &[name, "gone"], "any"));
        assert_eq!(client.read(), None);
    }
    for id in [&"a".repeat(1025), "a\x0bb"] {
        let mut client = Mqtt::open(broker.mqtt);
        client.send(&hello(CLEAN, id, &[], "any"));
        assert_eq!(client.expect(0x20), [0, 2]);
    }
}

#[test]
fn a_subject_without_a_topic_reaches_no_mqtt_client() {
    let broker = Broker::start(USERS);
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["#"], 0);
    let mut writer = broker.client("some");
    for subject in ["sec/ret.x", "secret/.x", "a.+", "a#", "a\0b", "/"] {
        writer.publish(subject, "", "", "no topic");
    }
    writer.send(b"PUB a\xff 0\r\n\r\n");
    writer.publish("/.v1//2", "", "", "fine");
    assert_eq!(reader.message(), ["/v1.2", "fine"]);
}

#[test]
fn the_subject_of_an_unreleased_message_is_checked() {
    let broker = Broker::start("");
    let mut device = broker.device("device", "any");
    let mut nats = broker.client("any");
    let sid = nats.subscribe("a.>");
    let headers = "NATS/1.0\r\nNmqtt-Pub:2\r\nNmqtt-Subject:a.b 1 0\n\nMSG c\r\n\r\n";
    nats.request("$MQTT.qos2.in.device.1", headers, "forged");
    device.send(b"\x62\x02\0\x01");
    device.expect(0x70);
    assert!(nats.drain(sid).is_empty());
}
