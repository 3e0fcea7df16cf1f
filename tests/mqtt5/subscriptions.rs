//! Topic filters, and the options and identifiers of subscriptions.

use super::client::Hello;
use super::{Broker, USERS};
use nats_testkit::mqtt::packets::*;
use std::collections::HashSet;

const NO_LOCAL: u8 = 4;
const AS_PUBLISHED: u8 = 8;

#[test]
fn each_filter_gets_its_reason() {
    let broker = Broker::start();
    let mut client = Hello::new("a").user("some", "some").connect(&broker);
    for filter in
        ["a+", "a/#/b", "a/b#", "+a", "#/", "$share/g", "$share//a", "$share/g+/a", "$MQTT/msgs/#"]
    {
        assert_eq!(client.subscribe(filter, 0), 0x8f, "{filter}");
    }
    assert_eq!(client.subscribe("secret/a", 1), 0x87);
    assert_eq!(client.subscribe("$share/g/secret/a", 1), 0x87);
    assert_eq!(client.subscribe("a/+", 2), 2);
    assert_eq!(["a/+", "a/+", "a+"].map(|filter| client.unsubscribe(filter)), [0, 0x11, 0x8f]);
}

#[test]
fn overlapping_subscriptions_are_told_apart_also_after_a_restart() {
    let mut broker = Broker::start();
    broker.device("writer").post(&Message::new("home", "kept", 1).retained());
    broker.await_retained("home", true);
    let hello = Hello::new("reader").keep(600);
    let mut reader = hello.connect(&broker);
    for (filter, id) in [("home/#", 1), ("+", 2)] {
        reader.subscribe_with(filter, 1, &[SUBSCRIPTION_ID, id]);
        assert_eq!(reader.take().properties, [[SUBSCRIPTION_ID, id]]);
    }
    reader.leave();
    broker.restart();
    let mut reader = hello.connect(&broker);
    reader.is_quiet();
    for qos in [0, 1] {
        broker.device("").publish("home", "live", qos);
        let mut ids = [reader.take().properties, reader.take().properties];
        ids.sort();
        assert_eq!(ids, [[[SUBSCRIPTION_ID, 1]], [[SUBSCRIPTION_ID, 2]]]);
    }
}

#[test]
fn no_local_leaves_out_the_clients_own_messages() {
    let broker = Broker::start();
    let (mut client, mut other) = (broker.device("client"), broker.device("other"));
    client.subscribe("a", 2 | NO_LOCAL);
    for qos in 0..3 {
        client.publish("a", "own", qos);
        client.is_quiet();
        other.publish("a", "other", qos);
        assert_eq!(client.take().payload, "other");
    }
    broker.await_state("$MQTT_msgs", "messages", 0);
}

#[test]
fn the_retain_flag_is_kept_on_request() {
    let broker = Broker::start();
    let (mut keeps, mut clears) = (broker.device("keeps"), broker.device("clears"));
    keeps.subscribe("a", 1 | AS_PUBLISHED);
    clears.subscribe("a", 1);
    let mut writer = Hello::new("writer").v5(false).connect(&broker);
    for (qos, retain) in [(0, true), (0, false), (1, true), (2, true), (1, false)] {
        writer.post(&Message { retain, ..Message::new("a", "on", qos) });
        assert_eq!((keeps.take().retain, clears.take().retain), (retain, false));
    }
}

#[test]
fn retain_handling_decides_who_gets_retained_messages() {
    let broker = Broker::start();
    let mut client = broker.device("client");
    client.post(&Message::new("a", "kept", 1).retained());
    broker.await_retained("a", true);
    for (filter, handling, count) in
        [("a", 1, 1), ("a", 1, 0), ("a", 0, 1), ("+", 2, 0), ("$share/g/a", 0, 0)]
    {
        client.subscribe(filter, handling << 4);
        assert_eq!(client.drain().len(), count, "{filter} {handling}");
    }
}

#[test]
fn a_subscription_takes_effect_before_its_suback() {
    let broker = Broker::start();
    let (mut writer, mut nats) = (broker.device("writer"), broker.client("all"));
    let creations = nats.subscribe("$JS.API.CONSUMER.DURABLE.CREATE.>");
    nats.flush();
    for (filter, qos) in [("a", 0), ("b", 1), ("c", 2), ("$share/g/d", 1)] {
        let (mut reader, topic) = (broker.device(""), filter.rsplit('/').next().unwrap());
        nats.drain(creations);
        // The consumers of the first filters keep the server busy.
        let filters = (0..8).map(|n| format!("busy/{n}")).chain([filter.to_owned()]);
        let filters: Vec<u8> = filters.flat_map(|one| [text(&one), vec![1]].concat()).collect();
        reader.send(&packet(0x82, &[vec![0, 1, 0], filters].concat()));
        nats.next(creations);
        writer.post(&Message::new(topic, "meanwhile", qos).retained());
        reader.expect(0x90);
        while reader.take().retain {}
    }
}

#[test]
fn a_subscription_misses_no_retained_message() {
    let broker = Broker::start();
    let (mut writer, mut reader) = (broker.device("writer"), broker.device("reader"));
    for round in 0..20 {
        let message = |n: u16| Message::new(&format!("{round}/{n}"), "on", round % 2).retained();
        let all: Vec<u8> = (1..=50).flat_map(|n| message(n).numbered(n).encode(true)).collect();
        writer.send(&all);
        reader.subscribe(&format!("{round}/+"), 0);
        let mut topics = HashSet::new();
        while topics.len() < 50 {
            topics.insert(reader.message().topic);
        }
        (0..50 * (round % 2)).for_each(|_| drop(writer.expect(PUBACK)));
        writer.is_quiet();
        reader.drain();
    }
    for n in 0..20 {
        writer.post(&Message::new(&format!("acked/{n}"), "on", 1).retained());
        reader.subscribe(&format!("acked/{n}"), 0);
        assert!(reader.message().retain);
    }
}

#[test]
fn a_lower_qos_loses_no_message() {
    for is_v5 in [false, true] {
        let broker = Broker::with("max_ack_pending: 2", USERS);
        let mut reader = Hello::new("reader").v5(is_v5).connect(&broker);
        let mut writer = broker.device("writer");
        reader.subscribe("a", 1);
        (0..5).for_each(|n| writer.publish("a", &n.to_string(), 1));
        let unacked = [reader.message(), reader.message()];
        reader.subscribe("a", 0);
        writer.publish("a", "5", 1);
        unacked.iter().for_each(|message| reader.send(&ack(PUBACK, message.id)));
        let mut unacked = unacked.into_iter();
        for n in 0..6 {
            let message = unacked.next().unwrap_or_else(|| reader.take());
            assert_eq!((message.payload, message.qos), (n.to_string(), u8::from(n < 2)));
        }
        broker.await_state("$MQTT_msgs", "messages", 0);
        reader.subscribe("a", 0);
        assert_eq!(broker.state("$MQTT_msgs")["consumer_count"], 0);
        writer.publish("a", "live", 1);
        assert_eq!(reader.message().payload, "live");
        reader.is_quiet();
    }
}
