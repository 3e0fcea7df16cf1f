//! The steps of each QoS, the order of messages, and flow control.

use super::*;
use crate::mqtt5::client::Hello;
use std::collections::BTreeSet;

#[test]
fn an_identifier_names_a_new_message_once_its_exchange_is_over() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("t", 1);
    let mut writer = Hello::new("writer").user("some", "some").connect(&broker);
    let again = |payload: &str, qos: u8| Message { dup: true, ..Message::new("t", payload, qos) };
    writer.publish("t", "1", 1);
    assert_eq!(writer.post(&again("2", 1)), 0);
    assert_eq!(writer.post(&Message::new("secret/a", "", 2)), 0x87);
    // Until the PUBREL, the identifier names the same message.
    for _ in 0..3 {
        writer.send(&again("3", 2).encode(true));
        assert_eq!(writer.outcome(PUBREC), (1, 0));
    }
    writer.send(&ack(PUBREL, 1));
    assert_eq!(writer.outcome(PUBCOMP), (1, 0));
    assert_eq!(writer.post(&again("4", 2)), 0);
    assert_eq!([(); 4].map(|()| reader.take().payload), ["1", "2", "3", "4"]);
}

#[test]
fn a_return_repeats_exactly_what_is_not_acked() {
    let broker = Broker::start();
    let hello = Hello::new("reader").keep(600);
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("t", 2);
    let sent = [1, 1, 1, 2, 2, 2, 2].map(|qos| {
        writer.publish("t", "", qos);
        reader.message()
    });
    let ids = sent.each_ref().map(|message| message.id);
    assert_eq!(BTreeSet::from_iter(ids.into_iter().chain([0])).len(), 8, "unused, and not 0");
    assert!(sent.iter().all(|message| !message.dup));
    reader.send(&[ack(PUBACK, ids[0]), refusal(PUBACK, ids[1]), refusal(PUBREC, ids[3])].concat());
    for id in [ids[4], ids[5]] {
        reader.send(&ack(PUBREC, id));
        assert_eq!(reader.outcome(PUBREL), (id, 0));
    }
    reader.send(&ack(PUBCOMP, ids[4]));
    reader.leave();

    let mut reader = hello.connect(&broker);
    assert_eq!(reader.outcome(PUBREL), (ids[5], 0));
    for at in [2, 6] {
        assert_eq!(reader.message(), Message { dup: true, ..sent[at].clone() });
    }
    writer.publish("t", "last", 1);
    assert_eq!(reader.message().payload, "last");
}

#[test]
fn an_ack_of_the_other_qos_completes_no_delivery() {
    let broker = Broker::start();
    let mut writer = broker.device("writer");
    for (qos, wrong) in [(2, PUBACK), (1, PUBREC), (1, PUBCOMP)] {
        let (hello, topic) = (Hello::new(&wrong.to_string()).keep(600), wrong.to_string());
        let mut reader = hello.connect(&broker);
        reader.subscribe(&topic, 2);
        writer.publish(&topic, "on", qos);
        let message = reader.message();
        reader.send(&[&ack(wrong, message.id), PINGREQ].concat());
        assert_eq!(reader.dismissal(), 0x82);
        assert_eq!(hello.connect(&broker).take(), Message { dup: true, ..message });
    }
}

#[test]
fn an_exchange_with_qos_2_outlasts_the_expiry_of_its_message() {
    let broker = Broker::start();
    let hello = Hello::new("reader").keep(600);
    let (mut reader, mut writer) = (hello.connect(&broker), broker.device("writer"));
    reader.subscribe("t", 2);
    let message = Message::new("t", "on", 2).with(&[long(MESSAGE_EXPIRY, 2)]);
    writer.send(&message.clone().numbered(2).encode(true));
    assert_eq!(writer.outcome(PUBREC), (2, 0));
    writer.post(&message.retained());
    let id = reader.message().id;
    reader.leave();
    // The retained copy shows that both messages have expired.
    broker.await_state("$MQTT_rmsgs", "messages", 0);
    writer.send(&ack(PUBREL, 2));
    assert_eq!(writer.outcome(PUBCOMP), (2, 0));
    let again = hello.connect(&broker).take();
    assert_eq!((again.id, again.dup), (id, true));
}

#[test]
fn messages_of_one_topic_and_qos_keep_their_order() {
    let broker = Broker::start();
    let (mut reader, mut writer) = (broker.device("reader"), broker.device("writer"));
    reader.subscribe("t", 2);
    let all = |one: &dyn Fn(u16) -> Vec<u8>| (1..=100).flat_map(one).collect::<Vec<u8>>();
    for qos in 0..3 {
        writer.send(&all(&|n| Message::new("t", &n.to_string(), qos).numbered(n).encode(true)));
        if qos > 0 {
            let first = if qos == 1 { PUBACK } else { PUBREC };
            (1..=100).for_each(|id| assert_eq!(writer.outcome(first), (id, 0)));
        }
        if qos == 2 {
            writer.send(&all(&|id| ack(PUBREL, id)));
        }
        let messages: Vec<Message> = (0..100).map(|_| reader.message()).collect();
        if qos == 2 {
            messages.iter().for_each(|message| reader.send(&ack(PUBREC, message.id)));
            messages.iter().for_each(|message| assert_eq!(reader.outcome(PUBREL), (message.id, 0)));
        }
        assert_eq!(payloads(messages), Vec::from_iter((1..=100).map(|n| n.to_string())));
    }
}

#[test]
fn a_full_window_holds_up_only_messages() {
    let broker = Broker::start();
    let mut client = Hello::new("client").with(short(RECEIVE_MAX, 1)).connect(&broker);
    client.subscribe("t", 2);
    ["sent", "waits"].into_iter().for_each(|payload| client.publish("t", payload, 2));
    let id = client.message().id;
    assert_eq!((client.subscribe("other", 1), client.unsubscribe("other")), (1, 0));
    (1..3).for_each(|qos| client.publish("other", "", qos));
    client.send(&ack(PUBREC, id));
    assert_eq!(client.outcome(PUBREL), (id, 0));
    client.is_quiet();
    client.send(&ack(PUBCOMP, id));
    let next = client.take();
    assert_eq!((&*next.payload, next.dup), ("waits", false));
}
