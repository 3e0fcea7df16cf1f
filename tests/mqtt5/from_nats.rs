//! Messages of NATS clients with a QoS, retained ones, and their confirmations.

use super::client::Hello;
use super::{Broker, brokers};
use nats_testkit::mqtt::packets::*;
use nats_testkit::{Client, JETSTREAM, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

fn block(lines: &[&str]) -> String {
    format!("NATS/1.0\r\n{}\r\n\r\n", lines.join("\r\n"))
}

/// Publishes with these headers, and returns the confirmation.
#[track_caller]
fn confirmed(nats: &mut Client, subject: &str, lines: &[&str], payload: &str) -> Value {
    nats.request(subject, &block(&[lines, &["Nmqtt-Confirm: true"]].concat()), payload).json()
}

/// A session with a subscription to `cmd/+`, whose client is away.
fn sleeper(broker: &Broker, qos: u8) -> Hello {
    let hello = Hello::new("sleeper").keep(600);
    let mut device = hello.connect(broker);
    device.subscribe("cmd/+", qos);
    device.leave();
    hello
}

#[test]
fn a_command_reaches_a_sleeping_device_after_a_restart() {
    let mut broker = Broker::start();
    let (hello, mut nats) = (sleeper(&broker, 2), broker.client("all"));
    let ack = confirmed(&mut nats, "cmd.a", &["Nmqtt-Pub: 1", "Room: hall"], "on");
    assert_eq!(ack, json!({"stream": "$MQTT_msgs", "seq": 1}));
    for _ in 0..2 {
        confirmed(&mut nats, "cmd.a", &["Nmqtt-Pub: 2", "Nats-Msg-Id: 7"], "off");
    }
    broker.restart();
    let mut device = hello.connect(&broker);
    let [on, off] = [device.take(), device.take()];
    assert_eq!((&*on.payload, on.qos, on.properties), ("on", 1, vec![user("Room", "hall")]));
    assert_eq!((&*off.payload, off.qos), ("off", 2));
    device.is_quiet();
}

#[test]
fn each_subscriber_gets_a_long_burst_once_and_in_order() {
    let broker = Broker::start();
    let mut readers = [0, 1].map(|qos| (broker.device(""), qos));
    readers.iter_mut().for_each(|(reader, qos)| assert_eq!(reader.subscribe("a", *qos), *qos));
    let (mut nats, headers) = (broker.client("all"), block(&["Nmqtt-Pub: 1"]));
    (0..5000).for_each(|n| nats.publish("a", "", &headers, n.to_string()));
    for (reader, qos) in &mut readers {
        for n in 0..5000 {
            let message = reader.take();
            assert_eq!((message.payload, message.qos), (n.to_string(), *qos));
        }
        reader.is_quiet();
    }
}

#[test]
fn a_message_is_retained_before_the_first_device_has_come() {
    let broker = Broker::start();
    let (mut nats, mut relay) = (broker.client("all"), broker.client("all"));
    let live = relay.subscribe("config.a");
    relay.flush();
    let ack = confirmed(&mut nats, "config.a", &["Nmqtt-Retain: true"], "blue");
    assert_eq!(ack["stream"], "$MQTT_rmsgs");
    // A subscriber neither answers in the server's place, nor retains what it passes on.
    let seen = relay.next(live);
    assert_eq!((&*seen.reply, &*seen.headers), ("", &*block(&["Nmqtt-Ret: 1"])));
    relay.publish("config.b", "", &seen.headers, "passed on");
    relay.flush();
    let mut device = broker.device("device");
    device.subscribe("config/+", 1);
    assert_eq!(device.drain(), [Message::new("config/a", "blue", 0).retained().numbered(0)]);
    confirmed(&mut nats, "config.a", &["Nmqtt-Retain: true"], "");
    broker.await_retained("config/a", false);
}

#[test]
fn a_request_with_qos_1_has_a_response_topic() {
    let broker = Broker::start();
    let (hello, mut nats) = (sleeper(&broker, 1), broker.client("all"));
    nats.publish("cmd.a", "answers.1", &block(&["Nmqtt-Pub: 1"]), "");
    broker.await_state("$MQTT_msgs", "messages", 1);
    assert_eq!(hello.connect(&broker).take().properties, [string(RESPONSE_TOPIC, "answers/1")]);
}

#[test]
fn what_cannot_be_stored_gets_an_error_that_says_why() {
    let broker = Broker::start();
    let (mut reader, mut nats) = (broker.device("reader"), broker.client("all"));
    reader.subscribe("a", 1);
    for (subject, header, why) in [
        ("a", "Nmqtt-Pub: 3", "Nmqtt-Pub must be 0, 1 or 2"),
        ("a", "Nmqtt-Retain: yes", "Nmqtt-Retain must be true or false"),
        ("a", "Nmqtt-Pub: 0", "nothing to confirm"),
        ("a.#", "Nmqtt-Pub: 1", "stands for no MQTT topic"),
    ] {
        let answer = confirmed(&mut nats, subject, &[header], "live");
        assert!(answer["error"]["description"].as_str().unwrap().contains(why), "{answer}");
        eventually("it is logged", || broker.log().contains(why).then_some(()));
    }
    assert_eq!(reader.drain().len(), 3);

    let plain = Server::start(JETSTREAM);
    let mut nats = Client::connect(plain.port, &json!({}));
    let answer = confirmed(&mut nats, "a", &["Nmqtt-Pub: 1"], "");
    assert!(answer["error"]["description"].as_str().unwrap().contains("no MQTT"), "{answer}");
}

#[test]
fn headers_that_are_passed_on_create_no_streams() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    nats.publish("a", "", &block(&["Nmqtt-Pub:1", "Nmqtt-Ret: 1"]), "");
    // An error follows what the server does about earlier messages.
    confirmed(&mut nats, "a", &["Nmqtt-Pub: 3"], "");
    assert_eq!(nats.api_ok("STREAM.NAMES", &Value::Null)["total"], 0);
}

#[test]
fn permissions_hold_for_the_subject_and_for_the_confirmation() {
    let broker = Broker::start();
    let (mut reader, mut nats) = (broker.device("reader"), broker.client("some"));
    // A filter for all topics would get the confirmation, too.
    reader.subscribe("secret/#", 1);
    reader.subscribe("open", 1);
    let headers = block(&["Nmqtt-Pub: 1", "Nmqtt-Retain: true", "Nmqtt-Confirm: true"]);
    nats.publish("secret.a", "", &headers, "denied");
    // The user may not publish to this reply subject, so nobody else gets the confirmation.
    nats.publish("open", "secret.a", &headers, "first");
    confirmed(&mut nats, "open", &["Nmqtt-Pub: 1"], "second");
    assert_eq!([reader.take().payload, reader.take().payload], ["first", "second"]);
    reader.is_quiet();
    assert_eq!(nats.errors.len(), 1);
    assert_eq!(broker.state("$MQTT_rmsgs")["messages"], 1);
}

#[test]
fn commands_outlast_the_death_of_a_leader() {
    let brokers = brokers();
    let (hello, mut nats) = (sleeper(&brokers[1], 1), brokers[2].client("all"));
    nats.move_leader("STREAM", "$MQTT_msgs", "n1");
    brokers[0].signal(Signal::STOP);
    nats.publish("cmd.a", "", &block(&["Nmqtt-Pub: 1"]), "first");
    nats.flush();
    brokers[0].signal(Signal::KILL);
    assert_eq!(confirmed(&mut nats, "cmd.a", &["Nmqtt-Pub: 1"], "second")["seq"], 2);
    let mut device = hello.connect(&brokers[1]);
    assert_eq!([device.take().payload, device.take().payload], ["first", "second"]);
}
