//! What subscriptions cost the server.

use super::{Broker, USERS};
use nats_testkit::eventually;
use nats_testkit::mqtt::{Mqtt, QOS0, QOS1, RETAIN, hello, packet};

#[test]
fn retained_messages_count_before_they_are_copied() {
    let broker = Broker::start("max_pending: 4MB");
    broker.device("writer", "any").publish(QOS1 | RETAIN, "big", &"x".repeat(900_000));
    broker.await_retained("big", true);
    let before = broker.peak_memory();
    assert_eq!(broker.device("greedy", "any").subscribe(&["big"; 200], 0), None);
    assert!(broker.peak_memory() < before + 50);
    let mut modest = broker.device("modest", "any");
    assert_eq!(modest.subscribe(&["big", "a/#", "big", "+"], 0), Some(vec![0; 4]));
    (0..3).for_each(|_| assert_eq!(modest.message()[0], "big"));
    modest.ping();
}

#[test]
fn denied_retained_messages_are_not_loaded() {
    let broker = Broker::start(&format!("{USERS}\nmax_pending: 1MB"));
    let mut writer = broker.device("writer", "all");
    writer.publish(QOS1 | RETAIN, "secret/x", &"x".repeat(500_000));
    writer.publish(QOS1 | RETAIN, "open/x", "small");
    broker.await_retained("open/x", true);
    let mut requests = broker.client("all");
    let sid = requests.subscribe("$JS.API.STREAM.MSG.GET.$MQTT_rmsgs");
    requests.flush();
    let mut reader = broker.device("reader", "some");
    let granted = reader.subscribe(&["secret/#", "secret/x", "+/x"], 0);
    assert_eq!(granted, Some(vec![0x80, 0x80, 0]));
    assert_eq!(reader.message(), ["open/x", "small"]);
    reader.ping();
    assert_eq!(requests.drain(sid).len(), 1);
}

#[test]
fn copies_for_overlapping_filters_count_as_they_are_made() {
    let broker = Broker::start("max_pending: 4MB");
    let filter = |bits: u32| {
        (0..8).map(|at| if bits >> at & 1 == 0 { "a" } else { "+" }).collect::<Vec<_>>().join("/")
    };
    let mut greedy = broker.device("greedy", "any");
    greedy.subscribe(&(0..256).map(filter).collect::<Vec<_>>(), 0);
    let before = broker.peak_memory();
    let mut writer = broker.device("writer", "any");
    writer.publish(QOS0, &filter(0), &"x".repeat(900_000));
    writer.ping();
    eventually("the subscriber is closed", || broker.log().contains("Slow Consumer").then_some(()));
    assert!(broker.peak_memory() < before + 50);
}

#[test]
fn filters_are_limited_in_a_packet_and_in_a_session() {
    let broker = Broker::start("");
    assert_eq!(broker.device("many", "any").subscribe(&vec!["a"; 16_385], 0), None);
    let mut client = broker.device("long", "any");
    let mut subscribe = |from: usize| {
        let filters: Vec<String> = (from..from + 200).map(|n| format!("{n:04000}")).collect();
        client.subscribe(&filters, 0).unwrap()
    };
    assert_eq!([subscribe(0), subscribe(200)], [[0; 200]; 2]);
    assert_eq!(subscribe(400).last(), Some(&0x80));
    assert_eq!(subscribe(0), [0; 200], "those that it has");
}

#[test]
fn an_absent_client_keeps_few_unsent_retained_messages() {
    const WINDOW: usize = 1024;
    let (broker, topic) = (Broker::start(""), "t".repeat(3840));
    broker.device("writer", "any").publish(QOS1 | RETAIN, &topic, "x");
    broker.await_retained(&topic, true);
    let connect = || Mqtt::connect(broker.mqtt, &hello(0, "device", &[], "any"));
    let mut device = connect();
    device.subscribe(&["+"; WINDOW + 500], 1).unwrap();
    device.send(b"\xe0\0");
    while device.read().is_some() {}
    let (mut device, mut count) = (connect(), 0);
    loop {
        let before = count;
        device.send(b"\xc0\0");
        while let Some((_, body)) = device.read().filter(|(first, _)| *first != 0xd0) {
            device.send(&packet(0x40, &body[2 + topic.len()..][..2]));
            count += 1;
        }
        if count == before {
            break;
        }
    }
    // Those that were sent, and 1 MiB of others.
    assert_eq!(count, WINDOW + 256);
}
