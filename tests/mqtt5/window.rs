//! The queue and the window of a session, in both versions.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS};
use nats_testkit::mqtt::packets::*;

fn seen(message: Message) -> (String, u16, bool) {
    (message.payload, message.id, message.dup)
}

/// A client that leaves the messages 0 to 3 of two subscriptions unacked, and their identifiers.
fn leave_four(broker: &Broker, hello: &Hello) -> (Mqtt, Vec<u16>) {
    let (mut reader, mut writer) = (hello.connect(broker), broker.device("writer"));
    reader.subscribe("a", 1);
    reader.subscribe("b", 2);
    // Identifiers that begin anew would differ.
    writer.publish("a", "acked", 1);
    reader.take();
    let mut ids = Vec::new();
    for (n, topic) in ["b", "a", "a", "b"].into_iter().enumerate() {
        writer.publish(topic, &n.to_string(), 2);
        ids.push(reader.message().id);
    }
    (reader, ids)
}

#[track_caller]
fn expect_four_and_a_new_one(broker: &Broker, hello: &Hello, ids: &[u16]) {
    broker.device("writer").publish("a", "new", 1);
    let mut reader = hello.connect(broker);
    for (n, id) in ids.iter().enumerate() {
        assert_eq!(seen(reader.message()), (n.to_string(), *id, true));
    }
    assert_eq!(seen(reader.message()), ("new".into(), ids[2] + 1, false));
    reader.is_quiet();
}

#[test]
fn unacked_messages_come_first_at_a_return() {
    let mut broker = Broker::with("ack_wait: '1h'", USERS);
    for (is_v5, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        let hello = Hello::new(&format!("reader{is_v5}{restarts}")).v5(is_v5).keep(600);
        let (reader, ids) = leave_four(&broker, &hello);
        reader.leave();
        if restarts {
            broker.restart();
        }
        expect_four_and_a_new_one(&broker, &hello, &ids);
    }
}

#[test]
fn unacked_messages_come_first_after_the_server_has_closed_the_client() {
    let mut broker = Broker::with("ack_wait: '1h'", USERS);
    let hello = Hello::new("reader").keep(600);
    let (_reader, ids) = leave_four(&broker, &hello);
    broker.restart();
    expect_four_and_a_new_one(&broker, &hello, &ids);
}

#[test]
fn a_full_window_queues_in_order() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let mut reader = Hello::new("reader").with(short(RECEIVE_MAX, 2)).connect(&broker);
    reader.subscribe("a", 1);
    reader.subscribe("b", 1);
    let mut writer = broker.device("writer");
    // More than the queue keeps in memory.
    let payload = |n: usize| n.to_string() + &"x".repeat(200_000);
    (0..60).for_each(|n| writer.publish(["a", "b"][n % 2], &payload(n), 1));
    let [first, second] = [reader.message(), reader.message()];
    reader.is_quiet();
    reader.send(&[ack(PUBACK, first.id), ack(PUBACK, second.id)].concat());
    // The order holds for each subscription.
    let mut next = [0, 1];
    for message in [first, second].into_iter().chain((2..60).map(|_| reader.take())) {
        let n = &mut next[usize::from(message.topic == "b")];
        assert!(message.payload == payload(*n) && !message.dup, "{n}: {:.9}", message.payload);
        *n += 2;
    }
    broker.await_state("$MQTT_msgs", "messages", 0);
}

#[test]
fn retained_messages_wait_for_the_window_and_live_ones_for_them() {
    let broker = Broker::start();
    let mut writer = broker.device("writer");
    for topic in ["r/1", "r/2"] {
        writer.post(&Message::new(topic, "old", 1).retained());
    }
    broker.await_retained("r/2", true);
    let mut reader = Hello::new("reader").with(short(RECEIVE_MAX, 1)).connect(&broker);
    reader.subscribe("r/+", 1);
    let first = reader.message();
    writer.publish("r/2", "new", 0);
    writer.is_quiet();
    reader.is_quiet();
    reader.send(&ack(PUBACK, first.id));
    assert_eq!([reader.take().payload, reader.take().payload], ["old", "new"]);
}

#[test]
fn only_the_old_version_repeats_on_a_live_connection() {
    let broker = Broker::with("ack_wait: '50ms'", USERS);
    let (mut new, mut old) = (broker.device("new"), Hello::new("old").v5(false).connect(&broker));
    new.subscribe("a", 1);
    old.subscribe("a", 1);
    broker.device("writer").publish("a", "once", 1);
    assert_eq!([(); 4].map(|()| old.message().dup), [false, true, true, true]);
    assert_eq!(new.drain().len(), 1);
}

#[test]
fn a_message_with_qos_2_keeps_its_place_until_its_pubcomp() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let hello = Hello::new("reader").keep(600).with(short(RECEIVE_MAX, 1));
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("a", 2);
    for payload in ["released", "refused", "last"] {
        writer.publish("a", payload, 2);
    }
    let id = reader.message().id;
    reader.send(&ack(PUBREC, id));
    assert_eq!(reader.outcome(PUBREL), (id, 0));
    reader.is_quiet();
    reader.leave();
    let mut reader = hello.connect(&broker);
    assert_eq!(reader.outcome(PUBREL), (id, 0));
    reader.send(&ack(PUBCOMP, id));
    let [high, low] = reader.message().id.to_be_bytes();
    reader.send(&packet(PUBREC, &[high, low, 0x80]));
    assert_eq!(reader.take().payload, "last");
    broker.await_state("$MQTT_msgs", "messages", 0);
    broker.await_state("$MQTT_out", "messages", 0);
}

#[test]
fn a_session_and_an_account_have_many_subscriptions_with_qos_1() {
    let limit = "jetstream { store_dir: '<store>', limits { default_max_consumers: 10 } }";
    let broker = Broker::with("consumer_memory_storage: true", limit);
    let mut reader = Hello::new("reader").v5(false).connect(&broker);
    let filters: Vec<u8> =
        (0..100).flat_map(|n| [text(&format!("t/{n}")), vec![1]].concat()).collect();
    reader.send(&packet(0x82, &[vec![0, 1], filters].concat()));
    assert_eq!(reader.expect(0x90)[2..], [1; 100]);
    broker.device("writer").publish("t/99", "last", 1);
    assert_eq!(reader.message().qos, 1);
}
