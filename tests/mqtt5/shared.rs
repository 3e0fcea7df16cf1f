//! Shared subscriptions.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS};
use nats_testkit::mqtt::packets::*;
use serde_json::json;
use std::collections::BTreeSet;

fn member(broker: &Broker, hello: Hello, filter: &str, qos: u8) -> Mqtt {
    let mut member = hello.connect(broker);
    assert_eq!(member.subscribe(filter, qos), qos.min(1));
    member
}

#[test]
fn each_group_gets_a_message_once() {
    let broker = Broker::start();
    let filters =
        [("$share/g/a/#", 0), ("$share/g/a/#", 2), ("$share/g/+", 1), ("$share/h/a/#", 0)];
    let mut members = filters.map(|(filter, qos)| member(&broker, Hello::new(""), filter, qos));
    let (mut writer, mut nats) = (broker.device("writer"), broker.client("all"));
    for n in 0..30 {
        writer.publish("a", "mqtt", n % 3);
        nats.publish("a", "", "", "nats");
    }
    nats.flush();
    writer.is_quiet();
    let mut counts = [0; 4];
    nats_testkit::eventually("all has come", || {
        counts
            .iter_mut()
            .zip(&mut members)
            .for_each(|(count, member)| *count += member.drain().len());
        ([counts[0] + counts[1], counts[2], counts[3]] == [60; 3]).then_some(())
    });
    assert!(counts[0] > 0 && counts[1] > 0, "{counts:?}");
}

#[test]
fn a_busy_member_holds_up_nobody_and_gives_back_what_it_had() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let mut busy = member(&broker, Hello::new("busy").with(short(RECEIVE_MAX, 1)), "$share/g/a", 1);
    let mut writer = broker.device("writer");
    (0..10).for_each(|n| writer.publish("a", &n.to_string(), 1));
    assert_eq!(busy.message().payload, "0");
    let mut other = member(&broker, Hello::new("other"), "$share/g/a", 1);
    (1..10).for_each(|n| assert_eq!(other.take().payload, n.to_string()));
    drop(busy);
    assert_eq!(other.take().payload, "0");
}

#[test]
fn messages_wait_as_long_as_the_group_has_a_session() {
    let mut broker = Broker::start();
    let hello = Hello::new("kept").keep(600);
    member(&broker, hello.clone(), "$share/g/a", 1).leave();
    member(&broker, Hello::new("clean"), "$share/g/a", 1).leave();
    broker.device("writer").publish("a", "waits", 1);
    broker.restart();
    let mut kept = hello.connect(&broker);
    assert_eq!(kept.take().payload, "waits");
    assert_eq!(kept.unsubscribe("$share/g/a"), 0);
    assert_eq!(broker.state("$MQTT_msgs")["consumer_count"], 0);
}

#[test]
fn a_member_neither_gets_nor_discards_what_it_is_denied() {
    let broker = Broker::with("ack_wait: '100ms'", USERS);
    let mut some = member(&broker, Hello::new("some").user("some", "some"), "$share/g/+/a", 1);
    let mut writer = broker.device("writer");
    writer.publish("secret/a", "denied", 1);
    writer.publish("open/a", "allowed", 1);
    assert_eq!(some.take().payload, "allowed");
    let mut all = member(&broker, Hello::new("all"), "$share/g/+/a", 1);
    while all.take().payload != "denied" {}
    assert!(some.drain().iter().all(|message| message.payload == "allowed"));
}

#[test]
fn the_old_version_shares_only_with_an_option() {
    for (options, topic) in [("", "$share/g/a"), ("v3_shared_subscriptions: true", "a")] {
        let broker = Broker::with(options, USERS);
        let mut old = member(&broker, Hello::new("old").v5(false), "$share/g/a", 1);
        ["a", "$share/g/a"].into_iter().for_each(|to| old.publish(to, "on", 1));
        assert_eq!(old.take().topic, topic);
        old.is_quiet();
    }
}

#[test]
fn a_member_without_a_record_keeps_no_consumer() {
    let mut broker = Broker::start();
    let (mut first, mut nats) = (broker.device("first"), broker.client("all"));
    for restarts in [false, true] {
        first.subscribe("$share/g/a", 1);
        let group = nats.api_ok("CONSUMER.NAMES.$MQTT_msgs", &json!({}))["consumers"][0].take();
        nats.request(&format!("$MQTT.sess.{}.gone", group.as_str().unwrap()), "", "1");
        if restarts {
            nats.api_ok("STREAM.PURGE.$MQTT_sess", &json!({"keep": 1}));
            broker.restart();
            broker.device("other").leave();
        } else {
            first.unsubscribe("$share/g/a");
        }
        broker.await_state("$MQTT_msgs", "consumer_count", 0);
    }
    broker.await_state("$MQTT_sess", "messages", 0);
}

#[test]
fn plain_shared_and_retained_subscriptions_get_the_same_topics() {
    let broker = Broker::start();
    let topics = ["d", "d/7", "d/7/t", "d//t", "e/7", "$d/7"];
    for (filter, expected) in
        [("d/+/#", &topics[1..4]), ("+/#", &topics[..5]), ("+/7/#", &["d/7", "d/7/t", "e/7"])]
    {
        let shared = format!("$share/g/{filter}");
        let mut readers = [filter, &shared].map(|it| member(&broker, Hello::new(""), it, 1));
        readers[0].drain();
        let mut writer = broker.device("writer");
        for topic in topics {
            writer.post(&Message::new(topic, "on", 1).retained());
        }
        let mut later = member(&broker, Hello::new(""), filter, 1);
        for reader in readers.iter_mut().chain([&mut later]) {
            let got = BTreeSet::from_iter(expected.iter().map(|_| reader.take().topic));
            assert_eq!(got, expected.iter().map(|it| it.to_string()).collect(), "{filter}");
            reader.is_quiet();
        }
    }
}

#[test]
fn permissions_take_the_name_of_a_share_for_its_queue_group() {
    let broker = Broker::with(
        "",
        "authorization { users: [{user: all, password: all}, {user: some, password: some, permissions: {
            subscribe: { allow: ['jobs.* workers', 'news.*'], deny: ['news.* spies', 'jobs.secret workers'] }
        }}] }",
    );
    let mut worker = Hello::new("worker").user("some", "some").connect(&broker);
    for (filter, code) in [
        ("jobs/+", 0x87),
        ("$share/others/jobs/+", 0x87),
        ("$share/spies/news/+", 0x87),
        ("$share/readers/news/+", 1),
        ("$share/workers/jobs/+", 1),
    ] {
        assert_eq!(worker.subscribe(filter, 1), code, "{filter}");
    }
    let mut writer = broker.device("writer");
    for qos in [0, 1] {
        writer.publish("jobs/secret", "", qos);
        writer.publish("jobs/open", "", qos);
        assert_eq!(worker.take().topic, "jobs/open");
    }
}

#[test]
fn what_one_member_cannot_take_goes_to_the_next() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let small = Hello::new("small").with(long(PACKET_MAX, 200));
    let _unable = [small, Hello::new("denied").user("some", "some")]
        .map(|hello| member(&broker, hello, "$share/g/+/a", 1));
    let mut able = member(&broker, Hello::new("able"), "$share/g/+/a", 1);
    let mut writer = broker.device("writer");
    (0..9).for_each(|_| writer.publish("secret/a", &"x".repeat(300), 1));
    (0..9).for_each(|_| drop(able.take()));
}
