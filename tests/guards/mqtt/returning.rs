//! What a session loads again when its client returns.

use super::Broker;
use nats_testkit::mqtt::{Mqtt, QOS1, RETAIN, hello, packet, text};
use serde_json::Value;

fn connect(broker: &Broker) -> Mqtt {
    Mqtt::connect(broker.mqtt, &hello(0, "device", &[], "any"))
}

/// Leaves a session with so many copies of a retained message that were sent and not acked.
fn leave_unacked(broker: &Broker, copies: usize, payload: &str) {
    broker.device("writer", "any").publish(QOS1 | RETAIN, "t", payload);
    let mut device = connect(broker);
    for _ in 0..copies {
        device.subscribe(&["t"], 1).unwrap();
        device.message();
    }
    device.send(b"\xe0\0");
    while device.read().is_some() {}
}

#[test]
fn unacked_retained_messages_come_again_up_to_max_pending() {
    let broker = Broker::start("max_pending: 1MB");
    leave_unacked(&broker, 8, &"x".repeat(300_000));
    let mut device = connect(&broker);
    (0..3).for_each(|_| assert_eq!(device.message()[0], "t"));
    device.ping();
}

#[test]
fn a_larger_message_under_the_same_sequence_does_not_come() {
    let broker = Broker::start("");
    leave_unacked(&broker, 1, "small");
    let mut nats = broker.client("any");
    let config = nats.api_ok("STREAM.INFO.$MQTT_rmsgs", &Value::Null)["config"].take();
    nats.api_ok("STREAM.DELETE.$MQTT_rmsgs", &Value::Null);
    nats.api_ok("STREAM.CREATE.$MQTT_rmsgs", &config);
    nats.request("$MQTT.rmsgs.t", "NATS/1.0\r\nNmqtt-RFlags:3\r\n\r\n", "much larger");
    connect(&broker).ping();
}

#[test]
fn a_backlog_that_fills_the_storage_does_not_lock_its_subscriber_out() {
    for limit in [
        "accounts { A { jetstream: {max_file: 50K}, users: [{user: any, password: any}] } }",
        "jetstream { store_dir: '<store>', max_file: 50K }",
    ] {
        let broker = Broker::start(limit);
        let mut device = connect(&broker);
        device.subscribe(&["t"], 1).unwrap();
        device.send(b"\xe0\0");
        while device.read().is_some() {}
        let mut writer = broker.device("writer", "any");
        let is_stored = |_: &usize| {
            writer.send(&packet(QOS1, &[&text("t")[..], b"\0\x01x"].concat()));
            writer.read().is_some()
        };
        let stored = (0..1000).take_while(is_stored).count();
        assert!((100..1000).contains(&stored), "{stored} messages");
        let mut device = connect(&broker);
        (0..stored).for_each(|_| assert_eq!(device.message(), ["t", "x"]));
    }
}
