//! Topic filters, and the options and identifiers of subscriptions.

use crate::Broker;
use crate::client::Hello;
use crate::packets::*;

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
