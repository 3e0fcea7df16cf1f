//! PUBLISH.

use super::*;
use crate::mqtt5::client::Hello;
use nats_testkit::eventually;

#[test]
fn only_a_message_with_the_retain_flag_changes_what_is_retained() {
    let broker = Broker::start();
    let mut client = broker.device("client");
    client.subscribe("t", 0);
    for qos in 0..3 {
        for (payload, retain, kept) in [
            ("unkept", false, &[][..]),
            ("first", true, &["first"]),
            ("second", true, &["second"]),
            ("unkept", false, &["second"]),
            ("", false, &["second"]),
            ("", true, &[]),
        ] {
            client.post(&Message { retain, ..Message::new("t", payload, qos) });
            assert_eq!(client.message().payload, payload);
            // Retained messages are stored in order, so this one shows that `t` is up to date.
            let mark = format!("{qos} {payload} {retain}");
            client.post(&Message::new("mark", &mark, 1).retained());
            eventually("the mark is retained", || {
                (payloads(retained(&broker, "mark")) == [mark.as_str()]).then_some(())
            });
            let all = retained(&broker, "t");
            assert!(all.iter().all(|message| message.retain));
            assert_eq!(payloads(all), kept);
        }
    }
}

#[test]
fn a_delivery_has_the_lower_qos_and_its_own_dup_flag() {
    let broker = Broker::start();
    let mut writer = broker.device("writer");
    for published in 0..3 {
        let topic = published.to_string();
        let message = Message { dup: published > 0, ..Message::new(&topic, "on", published) };
        let readers = [0, 1, 2].map(|granted| {
            let mut reader = broker.device("");
            assert_eq!(reader.subscribe(&topic, granted), granted);
            (granted, reader)
        });
        writer.post(&message.retained());
        broker.await_retained(&topic, true);
        for (granted, mut reader) in readers {
            let live = reader.take();
            reader.subscribe(&topic, granted);
            for (message, retain) in [(live, false), (reader.take(), true)] {
                let Message { qos, dup, .. } = message;
                assert_eq!((qos, dup, message.retain), (published.min(granted), false, retain));
            }
        }
    }
}

#[test]
fn overlapping_subscriptions_get_their_own_qos_and_identifier() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("a/b", 0);
    reader.subscribe_with("a/+", 1, &[SUBSCRIPTION_ID, 1]);
    reader.subscribe_with("a/#", 2, &[SUBSCRIPTION_ID, 0xff, 0xff, 0xff, 0x7f]);
    broker.device("writer").publish("a/b", "on", 2);
    let mut copies = [(); 3].map(|()| reader.take()).map(|one| (one.qos, one.properties.concat()));
    copies.sort();
    let highest = vec![SUBSCRIPTION_ID, 0xff, 0xff, 0xff, 0x7f];
    assert_eq!(copies, [(0, vec![]), (1, vec![SUBSCRIPTION_ID, 1]), (2, highest)]);
}

#[test]
fn aliases_keep_their_limits_and_end_with_the_connection() {
    let broker = Broker::start();
    let topic = |n: u16| format!("topic/{n}");
    for max in [None, Some(0), Some(3)] {
        let hello = Hello::new("client").keep(600);
        let hello = max.into_iter().fold(hello, |hello, max| hello.with(short(ALIAS_MAX, max)));
        // The second connection continues the session of the first.
        for _ in 0..2 {
            let mut client = hello.connect(&broker);
            client.subscribe("topic/+", 0);
            for is_first in [true, false] {
                for n in 1..=64 {
                    let name = if is_first { topic(n) } else { String::new() };
                    client.post(&Message::new(&name, "", 0).with(&[short(ALIAS, n)]));
                }
                for n in 1..=64 {
                    let Message { topic: name, properties, .. } = client.message();
                    let has_alias = n <= max.unwrap_or(0);
                    assert_eq!(properties, Vec::from_iter(has_alias.then(|| short(ALIAS, n))));
                    assert_eq!(name, if has_alias && !is_first { String::new() } else { topic(n) });
                }
            }
            client.leave();
        }
        let mut client = hello.connect(&broker);
        client.post(&Message::new("", "", 0).with(&[short(ALIAS, 1)]));
        assert_eq!(client.dismissal(), 0x82);
    }
}
