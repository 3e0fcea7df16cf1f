//! SUBSCRIBE and UNSUBSCRIBE.

use super::*;
use crate::mqtt5::client::Hello;

const IF_NEW: u8 = 0x10;

#[test]
fn several_filters_count_as_several_packets() {
    let broker = Broker::start();
    let mut client = Hello::new("client").user("some", "some").connect(&broker);
    client.post(&Message::new("kept", "once", 1).retained());
    broker.await_retained("kept", true);
    let filters = [("a", 2), ("a+", 0), ("b", 0), ("secret/a", 1), ("a", 1)];
    client.send(&subscribe(3, &[&filters[..], &[("kept", IF_NEW); 2]].concat()));
    assert_eq!(client.expect(0x90), [0, 3, 0, 2, 0x8f, 0, 0x87, 1, 0, 0]);
    assert_eq!(payloads(client.drain()), ["once"]);
    broker.device("writer").publish("a", "on", 2);
    assert_eq!(client.take().qos, 1);
    client.send(&unsubscribe(4, &["b", "c", "a+", "a", "b"]));
    assert_eq!(client.expect(0xb0), [0, 4, 0, 0, 0x11, 0x8f, 0, 0x11]);
    client.is_quiet();
}

#[test]
fn the_same_filter_replaces_a_subscription_and_loses_nothing() {
    let broker = Broker::start();
    let mut reader = Hello::new("reader").with(short(RECEIVE_MAX, 1)).connect(&broker);
    let mut writer = broker.device("writer");
    reader.subscribe_with("t", 1, &[SUBSCRIPTION_ID, 1]);
    ["sent", "waits"].into_iter().for_each(|payload| writer.publish("t", payload, 1));
    let sent = reader.message();
    reader.subscribe_with("t", 2, &[SUBSCRIPTION_ID, 2]);
    writer.publish("t", "new", 2);
    reader.send(&ack(PUBACK, sent.id));
    assert_eq!(reader.take().payload, "waits");
    let new = reader.take();
    assert_eq!(
        (&*new.payload, new.qos, new.properties),
        ("new", 2, vec![vec![SUBSCRIPTION_ID, 2]])
    );
    reader.is_quiet();
}

#[test]
fn only_the_same_filter_ends_a_subscription() {
    let broker = Broker::start();
    let (mut reader, mut writer) = (broker.device("reader"), broker.device("writer"));
    reader.subscribe("a/#", 1);
    reader.subscribe("last", 1);
    for filter in ["a", "a/b", "a/+", "#", "A/#", "a/>", "$share/g/a/#"] {
        assert_eq!(reader.unsubscribe(filter), 0x11, "{filter}");
    }
    for topic in ["a", "a/b"] {
        writer.publish(topic, "", 1);
        assert_eq!(reader.take().topic, topic);
    }
    assert_eq!(reader.unsubscribe("a/#"), 0);
    for (topic, qos) in [("a", 0), ("a", 1), ("a/b", 0), ("a/b", 1), ("last", 1)] {
        writer.publish(topic, "", qos);
    }
    assert_eq!(reader.take().topic, "last");
    reader.is_quiet();
}

#[test]
fn a_delivery_that_has_begun_outlasts_its_subscription() {
    let broker = Broker::start();
    let mut reader = Hello::new("reader").with(short(RECEIVE_MAX, 2)).connect(&broker);
    let mut writer = broker.device("writer");
    reader.subscribe("t", 2);
    reader.subscribe("next", 1);
    let [one, two] = [1, 2].map(|qos| {
        writer.publish("t", "", qos);
        reader.message().id
    });
    assert_eq!(reader.unsubscribe("t"), 0);
    reader.send(&[ack(PUBACK, one), ack(PUBREC, two)].concat());
    assert_eq!(reader.outcome(PUBREL), (two, 0));
    reader.send(&ack(PUBCOMP, two));
    // Both places of the window are free again.
    for _ in 0..2 {
        writer.publish("next", "", 1);
        assert_eq!(reader.message().topic, "next");
    }
}
