//! The properties of messages, between MQTT and NATS clients.

use super::client::Hello;
use super::{Broker, USERS};
use nats_testkit::eventually;
use nats_testkit::mqtt::packets::*;

#[test]
fn properties_arrive_unchanged_on_every_path() {
    let broker = Broker::start();
    let properties = [
        user("b", "line\nbreak"),
        vec![0x01, 1],
        user("a", ""),
        string(CONTENT_TYPE, "text/plain"),
        vec![CORRELATION, 0, 2, 0, 0xff],
        string(RESPONSE_TOPIC, "back"),
        user("b", "again"),
    ];
    let (mut reader, mut old) =
        (broker.device("reader"), Hello::new("old").v5(false).connect(&broker));
    reader.subscribe("a", 2);
    old.subscribe("a", 2);
    for qos in 0..3 {
        broker.device("").post(&Message::new("a", "on", qos).retained().with(&properties));
        assert_eq!(reader.take().properties, properties);
        assert_eq!(old.take().payload, "on");
    }
    broker.await_retained("a", true);
    reader.subscribe("a", 0);
    assert_eq!(reader.take().properties, properties);
}

#[test]
fn user_properties_are_headers_and_back() {
    let broker = Broker::start();
    let (mut nats, mut device) = (broker.client("all"), broker.device("device"));
    let sid = nats.subscribe("up");
    nats.flush();
    let unfit = [
        user("nats-msg-id", "1"),
        user("Nmqtt-Pub", "2"),
        user("no name", "x"),
        user("Two", "a\r\nb: c"),
    ];
    let fit = [user("Room", "hall"), string(CONTENT_TYPE, "text/plain")];
    device.post(&Message::new("up", "on", 1).with(&[&unfit[..], &fit].concat()));
    let headers = nats.next(sid).headers;
    let lines: Vec<&str> =
        headers.lines().filter(|line| !line.starts_with("Nmqtt-Props")).collect();
    assert_eq!(lines, ["NATS/1.0", "Nmqtt-Pub:1", "Room: hall", "Content-Type: text/plain", ""]);
    device.subscribe("down", 1);
    nats.publish(
        "down",
        "",
        "NATS/1.0\r\nRoom: hall\r\nBell: \x07\r\nContent-Type: text/plain\r\n\r\n",
        "on",
    );
    assert_eq!(device.message().properties, fit);
}

#[test]
fn plain_headers_give_way_to_max_payload() {
    let broker = Broker::with("", &format!("{USERS}\nmax_payload: 1000"));
    let mut device = broker.device("device");
    device.subscribe("a", 0);
    let message = Message::new("a", &"x".repeat(400), 0).with(&[user("long", &"y".repeat(300))]);
    device.post(&message);
    assert_eq!(device.message().properties, message.properties);
}

#[test]
fn expired_messages_are_skipped() {
    let broker = Broker::start();
    let hello = Hello::new("reader").keep(600);
    let mut reader = hello.connect(&broker);
    reader.subscribe("a/+", 1);
    reader.leave();
    let mut writer = broker.device("writer");
    for (topic, seconds) in [("a/long", 1000), ("a/short", 1)] {
        writer
            .post(&Message::new(topic, "on", 1).retained().with(&[long(MESSAGE_EXPIRY, seconds)]));
    }
    broker.await_state("$MQTT_rmsgs", "messages", 1);
    let mut reader = hello.connect(&broker);
    let message = reader.take();
    let left = u32::from_be_bytes(message.properties[0][1..].try_into().unwrap());
    assert!(message.topic == "a/long" && (900..1000).contains(&left), "{message:?}");
    broker.await_state("$MQTT_msgs", "messages", 0);
    reader.subscribe("a/+", 0);
    assert_eq!(reader.drain().len(), 1);
}

#[test]
fn aliases_work_in_both_directions() {
    let broker = Broker::start();
    let mut client = Hello::new("client").with(short(ALIAS_MAX, 1)).connect(&broker);
    client.subscribe("#", 0);
    let alias = [short(ALIAS, 64)];
    for (topic, comes_as, has_alias) in [
        ("home/hall", "home/hall", true),
        ("", "", true),
        ("home/yard", "home/yard", false),
        ("", "home/yard", false),
    ] {
        client.post(&Message::new(topic, "on", 0).with(&alias));
        let message = client.message();
        assert_eq!(
            (&*message.topic, message.properties == [short(ALIAS, 1)]),
            (comes_as, has_alias)
        );
    }
}

#[test]
fn a_message_that_is_too_large_for_a_client_counts_as_delivered() {
    let broker = Broker::start();
    let mut reader = Hello::new("reader").with(long(PACKET_MAX, 50)).connect(&broker);
    reader.subscribe("a", 1);
    let mut writer = broker.device("writer");
    // The packet has eight more bytes.
    [43, 42].into_iter().for_each(|len| writer.publish("a", &"x".repeat(len), 1));
    assert_eq!(reader.take().payload.len(), 42);
    eventually("both are acked", || (broker.state("$MQTT_msgs")["messages"] == 0).then_some(()));
}

#[test]
fn a_delivery_that_has_begun_outlasts_the_expiry() {
    let broker = Broker::start();
    let hello = Hello::new("reader").keep(600).with(short(RECEIVE_MAX, 1));
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("a", 1);
    for payload in ["begun", "queued"] {
        writer.post(&Message::new("a", payload, 1).retained().with(&[long(MESSAGE_EXPIRY, 2)]));
    }
    let begun = reader.message();
    reader.leave();
    broker.await_state("$MQTT_rmsgs", "messages", 0);
    let mut reader = hello.connect(&broker);
    let again = reader.take();
    assert_eq!((again.payload, again.id, again.dup), (begun.payload, begun.id, true));
    reader.is_quiet();
    broker.await_state("$MQTT_msgs", "messages", 0);
}

#[test]
fn a_message_that_a_nats_client_passes_on_reaches_every_subscriber() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("a", 1);
    let mut nats = broker.client("all");
    nats.publish("a", "", "NATS/1.0\r\nNmqtt-Pub: 0\r\n\r\n", "passed on");
    nats.flush();
    assert_eq!(reader.drain().pop().expect("the message").payload, "passed on");
}
