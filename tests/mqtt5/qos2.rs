//! Many messages of one publisher in flight, and exactly one delivery of each.

use super::client::Hello;
use super::{Broker, USERS};
use nats_testkit::eventually;
use nats_testkit::mqtt::packets::*;
use rustix::process::Signal;
use serde_json::json;

fn numbered(id: u16, qos: u8) -> Vec<u8> {
    Message::new("a", &id.to_string(), qos).numbered(id).encode(true)
}

#[test]
fn releases_are_handled_together_and_answered_in_order() {
    let broker = Broker::start();
    let (mut reader, mut writer) = (broker.device("reader"), broker.device("writer"));
    reader.subscribe("a", 1);
    let mut nats = broker.client("all");
    let requests = nats.subscribe("$JS.API.STREAM.*.*.$MQTT_qos2in");
    nats.flush();
    for _ in 0..2 {
        writer.send(&(1..=200).flat_map(|id| numbered(id, 2)).collect::<Vec<u8>>());
        (1..=200).for_each(|id| assert_eq!(writer.outcome(PUBREC), (id, 0)));
        writer.send(&(1..=200).flat_map(|id| ack(PUBREL, id)).collect::<Vec<u8>>());
        (1..=200).for_each(|id| assert_eq!(writer.outcome(PUBCOMP), (id, 0)));
        (1..=200).for_each(|id| assert_eq!(reader.take().payload, id.to_string()));
    }
    reader.is_quiet();
    assert_eq!(broker.state("$MQTT_qos2in")["messages"], 0);
    assert!(nats.drain(requests).len() < 20, "no read and no deletion for each message");
}

#[test]
fn a_release_removes_no_other_message() {
    let broker = Broker::start();
    let hello = Hello::new("any id.*").keep(600);
    let (mut reader, mut writer) = (broker.device("reader"), hello.connect(&broker));
    reader.subscribe("a", 0);
    writer.send(&numbered(1, 2));
    writer.outcome(PUBREC);
    writer.leave();
    let mut writer = hello.connect(&broker);
    for (published, released) in [(&[2, 3][..], &[2, 3][..]), (&[4, 5, 6], &[5, 6]), (&[], &[4, 1])]
    {
        published.iter().for_each(|id| writer.send(&numbered(*id, 2)));
        published.iter().for_each(|id| assert_eq!(writer.outcome(PUBREC), (*id, 0)));
        writer.send(&released.iter().flat_map(|id| ack(PUBREL, *id)).collect::<Vec<u8>>());
        for id in released {
            assert_eq!(writer.outcome(PUBCOMP), (*id, 0));
            assert_eq!(reader.message().payload, id.to_string());
        }
    }
    writer.send(&ack(PUBREL, 1));
    assert_eq!(writer.outcome(PUBCOMP), (1, 0x92));
}

#[test]
fn messages_beyond_the_memory_of_a_connection_are_released_too() {
    let broker = Broker::start();
    let (mut reader, mut writer) = (broker.device("reader"), broker.device("writer"));
    reader.subscribe("a", 0);
    let message = |id: u16| {
        Message::new("a", &"x".repeat(100_000), 2).numbered(id).with(&[user("n", &id.to_string())])
    };
    (1..=44).for_each(|id| writer.send(&message(id).encode(true)));
    (1..=44).for_each(|id| assert_eq!(writer.outcome(PUBREC), (id, 0)));
    writer.send(&(1..=44).flat_map(|id| ack(PUBREL, id)).collect::<Vec<u8>>());
    (1..=44).for_each(|id| assert_eq!(reader.message().properties, message(id).properties));
    (1..=44).for_each(|id| assert_eq!(writer.outcome(PUBCOMP), (id, 0)));
}

#[test]
fn acks_keep_their_order_among_refusals() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    let mut writer = Hello::new("writer").user("some", "some").connect(&broker);
    let mut config = nats.api_ok("STREAM.INFO.$MQTT_msgs", &json!(null))["config"].take();
    config["max_msg_size"] = 100.into();
    nats.api_ok("STREAM.UPDATE.$MQTT_msgs", &config);
    let large = "x".repeat(100);
    let kinds = [("a", "", 0), ("secret/a", "", 0x87), ("a", &large, 0x97), ("a\tb", "", 0x90)];
    let message = |id: u16| {
        let (topic, payload, _) = kinds[usize::from(id % 4)];
        Message::new(topic, payload, 1).numbered(id).encode(true)
    };
    writer.send(&(1..100).flat_map(message).collect::<Vec<u8>>());
    (1..100).for_each(|id| assert_eq!(writer.outcome(PUBACK), (id, kinds[usize::from(id % 4)].2)));
    assert_eq!(writer.post(&Message::new("secret/a", "", 2)), 0x87);
}

#[test]
fn the_servers_receive_maximum_holds() {
    let broker = Broker::start();
    let mut writer = broker.device("writer");
    writer.send(&(1..=1024).flat_map(|id| numbered(id, 2)).collect::<Vec<u8>>());
    (1..=1024).for_each(|id| assert_eq!(writer.outcome(PUBREC), (id, 0)));
    writer.send(&numbered(1025, 2));
    assert_eq!(writer.dismissal(), 0x93);
}

#[test]
fn identifiers_survive_a_crash() {
    let mut broker = Broker::with("ack_wait: '1h'", USERS);
    let hello = Hello::new("reader").keep(600);
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("a", 2);
    writer.publish("a", "complete", 2);
    reader.take();
    broker.await_state("$MQTT_out", "messages", 0);
    writer.publish("a", "open", 2);
    let open = reader.message();
    broker.signal(Signal::KILL);
    eventually("the server has ended", || (!broker.is_running()).then_some(()));
    broker.run();
    broker.device("writer").publish("a", "new", 2);
    let mut reader = hello.connect(&broker);
    let [again, new] = [reader.message(), reader.message()];
    assert_eq!((again.payload, again.id), (open.payload, open.id));
    assert!(new.payload == "new" && new.id != open.id);
}

#[test]
fn a_released_message_does_not_come_again() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let (hello, mut nats) = (Hello::new("reader").keep(600), broker.client("all"));
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("a", 2);
    writer.publish("a", "once", 2);
    let id = reader.message().id;
    reader.leave();
    // As if a server had stored the PUBREL, and stopped before it acked the message.
    let consumer = nats.api_ok("CONSUMER.NAMES.$MQTT_msgs", &json!({}))["consumers"][0].take();
    let consumer = consumer.as_str().unwrap();
    let hash = consumer.split('_').next().unwrap();
    let headers = format!("NATS/1.0\r\nNmqtt-PubRel:{id}\r\nNmqtt-Released:{consumer}.1\r\n\r\n");
    nats.request(&format!("$MQTT.out.pubrel.{hash}"), &headers, "");
    let mut reader = hello.connect(&broker);
    assert_eq!(reader.outcome(PUBREL), (id, 0));
    broker.await_state("$MQTT_msgs", "messages", 0);
}

#[test]
fn a_message_waits_while_another_has_its_identifier() {
    let broker = Broker::start();
    let mut reader = Hello::new("reader").keep(600).connect(&broker);
    reader.subscribe("a", 2);
    let (mut writer, mut nats) = (broker.device("writer"), broker.client("all"));
    writer.publish("a", "first", 2);
    (1..0x8000).for_each(|_| nats.publish("$MQTT.msgs.b", "", "", ""));
    broker.await_state("$MQTT_msgs", "last_seq", 0x8000);
    writer.publish("a", "second", 2);
    let first = reader.message();
    reader.is_quiet();
    reader.send(&ack(PUBREC, first.id));
    assert_eq!(reader.outcome(PUBREL), (first.id, 0));
    reader.send(&ack(PUBCOMP, first.id));
    let second = reader.message();
    assert_eq!((&*second.payload, second.id), ("second", first.id));
}

#[test]
fn a_puback_tells_whether_the_message_is_retained() {
    let broker = Broker::start();
    let (mut writer, mut nats) = (broker.device("writer"), broker.client("all"));
    let mut config = nats.api_ok("STREAM.INFO.$MQTT_rmsgs", &json!(null))["config"].take();
    config["max_msg_size"] = 500.into();
    nats.api_ok("STREAM.UPDATE.$MQTT_rmsgs", &config);
    let large = "x".repeat(500);
    let kinds = [("on", true, 0), (&large, true, 0x97), (&large, false, 0)];
    let message = |id: u16| {
        let (payload, retain, _) = kinds[usize::from(id % 3)];
        Message { retain, id, ..Message::new("a", payload, 1) }.encode(true)
    };
    writer.send(&(1..30).flat_map(message).collect::<Vec<u8>>());
    (1..30).for_each(|id| assert_eq!(writer.outcome(PUBACK), (id, kinds[usize::from(id % 3)].2)));
}

#[test]
fn a_new_message_replaces_an_unreleased_one_with_its_identifier() {
    let broker = Broker::start();
    let (hello, mut reader) = (Hello::new("writer").keep(600), broker.device("reader"));
    reader.subscribe("a", 0);
    let message = |payload: &str, id| Message::new("a", payload, 2).numbered(id);
    let repeated = Message { dup: true, ..message("repeated", 2) };
    for messages in [[message("old", 1), message("kept", 2)], [message("new", 1), repeated]] {
        let mut writer = hello.connect(&broker);
        writer.send(&messages.map(|message| message.encode(true)).concat());
        [1, 2].into_iter().for_each(|id| assert_eq!(writer.outcome(PUBREC), (id, 0)));
        writer.leave();
    }
    let mut writer = hello.connect(&broker);
    for (id, payload) in [(1, "new"), (2, "kept")] {
        writer.send(&ack(PUBREL, id));
        assert_eq!(writer.outcome(PUBCOMP), (id, 0));
        assert_eq!(reader.message().payload, payload);
    }
    broker.await_state("$MQTT_qos2in", "messages", 0);
}

#[test]
fn a_release_that_its_connection_does_not_outlast_is_published_once() {
    let broker = Broker::start();
    let (hello, mut reader) = (Hello::new("writer").keep(600), broker.device("reader"));
    reader.subscribe("a", 0);
    let mut writer = hello.connect(&broker);
    writer.send(&numbered(1, 2));
    assert_eq!(writer.outcome(PUBREC), (1, 0));
    // A malformed packet ends the connection in the same read.
    writer.send(&[&ack(PUBREL, 1)[..], b"\x36\x00"].concat());
    assert_eq!(reader.message().payload, "1");
    // No stream has to remember the message until the client returns.
    broker.await_state("$MQTT_qos2in", "messages", 0);
    let mut writer = hello.connect(&broker);
    writer.send(&ack(PUBREL, 1));
    assert_eq!(writer.outcome(PUBCOMP).0, 1);
    assert!(reader.drain().is_empty(), "it is published twice");
}

#[test]
fn repeated_releases_precede_one_that_was_stored_meanwhile() {
    let mut broker = Broker::with("ack_wait: '1h'", USERS);
    let hello = Hello::new("reader").keep(600);
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("a", 2);
    writer.publish("a", "first", 2);
    let first = reader.message().id;
    reader.send(&ack(PUBREC, first));
    assert_eq!(reader.outcome(PUBREL).0, first);
    reader.leave();
    broker.restart();
    let to = format!("$MQTT.out.pubrel.{}", nats_server::model::short_hash("reader"));
    broker.client("all").request(&to, "NATS/1.0\r\nNmqtt-PubRel:7\r\n\r\n", "");
    let mut reader = hello.connect(&broker);
    assert_eq!([(); 2].map(|()| reader.outcome(PUBREL).0), [first, 7]);
}

#[test]
fn a_release_frees_an_identifier_whose_message_does_not_come_again() {
    for is_retained in [true, false] {
        let mut broker = Broker::with("ack_wait: '1h'", USERS);
        let hello = Hello::new("reader").keep(600);
        let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
        if is_retained {
            writer.post(&Message::new("a", "open", 2).retained());
            reader.subscribe("a", 2);
        } else {
            reader.subscribe("a", 2);
            writer.publish("a", "open", 2);
        }
        let id = reader.message().id;
        if !is_retained {
            reader.unsubscribe("a");
        }
        broker.signal(Signal::KILL);
        eventually("the server has ended", || (!broker.is_running()).then_some(()));
        broker.run();
        assert_eq!(hello.connect(&broker).outcome(PUBREL), (id, 0));
    }
}

#[test]
fn messages_beyond_the_memory_of_a_connection_replace_forgotten_ones_too() {
    let broker = Broker::start();
    let (hello, mut reader) = (Hello::new("writer").keep(600), broker.device("reader"));
    reader.subscribe("a", 0);
    let send_all = |letter: &str| {
        let mut writer = hello.connect(&broker);
        let message = |id| Message::new("a", &letter.repeat(100_000), 2).numbered(id).encode(true);
        (1..=44).for_each(|id| writer.send(&message(id)));
        (1..=44).for_each(|id| assert_eq!(writer.outcome(PUBREC), (id, 0)));
        writer
    };
    send_all("x").leave();
    send_all("y").send(&ack(PUBREL, 44));
    assert!(reader.message().payload.starts_with('y'));
}

#[test]
fn an_import_keeps_the_qos_also_for_a_device_that_sleeps() {
    let accounts = "accounts {
        A { jetstream: on, users: [{user: all, password: all}], exports: [{stream: 'a.>'}] }
        B { jetstream: on, users: [{user: b, password: b}]
            imports: [{stream: {account: A, subject: 'a.>'}, prefix: from}] }
    }";
    let (broker, hello) =
        (Broker::with("", accounts), Hello::new("reader").user("b", "b").keep(600));
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("from/#", 2);
    for qos in 0..3 {
        writer.publish("a/b", "awake", qos);
        let message = reader.take();
        assert_eq!((&*message.topic, message.qos), ("from/a/b", qos));
    }
    reader.is_quiet();
    reader.leave();
    writer.publish("a/b", "asleep", 1);
    assert_eq!(hello.connect(&broker).take().payload, "asleep");
}
