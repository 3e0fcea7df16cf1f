//! Which filters match which topics, and shared subscriptions.

use super::*;
use crate::mqtt5::USERS;

/// Checks which of the topics each filter gets: live, from a consumer, and retained.
fn check_matches(topics: &[&str], filters: &[(&str, &[&str])]) {
    let broker = Broker::start();
    let mut readers = Vec::new();
    for (filter, matches) in filters {
        for qos in 0..2 {
            let mut reader = broker.device("");
            assert_eq!(reader.subscribe(filter, qos), qos, "{filter:?}");
            readers.push((filter, matches, reader));
        }
    }
    let mut writer = broker.device("writer");
    for topic in topics {
        assert_eq!(writer.post(&Message::new(topic, "on", 1).retained()), 0, "{topic:?}");
    }
    broker.await_retained(topics[topics.len() - 1], true);
    for (filter, matches, mut reader) in readers {
        let mut live: Vec<Message> = matches.iter().map(|_| reader.take()).collect();
        live.extend(reader.drain());
        for messages in [live, retained(&broker, filter)] {
            let mut came: Vec<String> = messages.into_iter().map(|message| message.topic).collect();
            came.sort_by_key(|topic| topics.iter().position(|one| one == topic));
            assert_eq!(came, *matches, "{filter:?}");
        }
    }
}

#[test]
fn wildcards_match_whole_levels_and_no_leading_dollar() {
    check_matches(
        &["$x", "$x/b", "a", "a/", "/a", "a/b", "a/$x", "a/b/c", "ab"],
        &[
            ("#", &["a", "a/", "/a", "a/b", "a/$x", "a/b/c", "ab"]),
            ("+", &["a", "ab"]),
            ("+/+", &["a/", "/a", "a/b", "a/$x"]),
            ("+/b/#", &["a/b", "a/b/c"]),
            ("a/#", &["a", "a/", "a/b", "a/$x", "a/b/c"]),
            ("a/+/c", &["a/b/c"]),
            ("$x/#", &["$x", "$x/b"]),
        ],
    );
}

#[test]
fn a_topic_matches_only_the_same_characters() {
    let topics = [
        "a",
        "A",
        "\u{feff}a",
        "a/b",
        "a.b",
        "a//b",
        "a b",
        "a/20b",
        "*",
        ">",
        "\u{e9}",
        "e\u{301}",
    ];
    check_matches(&topics, &topics.each_ref().map(|topic| (*topic, std::slice::from_ref(topic))));
}

#[test]
fn the_longest_topics_are_refused_whole() {
    let broker = Broker::start();
    let (mut client, mut nats) = (broker.device("client"), broker.client("all"));
    client.subscribe("#", 0);
    let longest = "x".repeat(65_535);
    assert_eq!(client.post(&Message::new(&longest, "", 1)), 0x90);
    assert_eq!(client.subscribe(&longest, 0), 0x8f);
    // Nor does a NATS client make the server send a topic that MQTT forbids.
    ["a+", "a.#", "valid"].into_iter().for_each(|subject| nats.publish(subject, "", "", ""));
    assert_eq!(client.message().topic, "valid");
}

#[test]
fn a_shared_subscription_has_a_name_and_a_filter() {
    let broker = Broker::start();
    let mut client = broker.device("client");
    for filter in ["$share/", "$share//t", "$share/g", "$share/g/", "$share/+/t", "$share/g#/t"] {
        assert_eq!(client.subscribe(filter, 0), 0x8f, "{filter}");
    }
    let mut writer = broker.device("writer");
    for (asked, granted) in [(0, 0), (1, 1), (2, 1)] {
        assert_eq!(client.subscribe(&format!("$share/g/t/{asked}"), asked), granted);
        for qos in 0..3 {
            writer.publish(&format!("t/{asked}"), "", qos);
            assert_eq!(client.take().qos, qos.min(granted));
        }
    }
}

#[test]
fn a_message_that_a_member_refuses_goes_to_no_other() {
    let broker = Broker::with("ack_wait: '1h'", USERS);
    let [mut first, mut second, mut writer] = [(); 3].map(|()| broker.device(""));
    first.subscribe("$share/g/t", 1);
    writer.publish("t", "refused", 1);
    let id = first.message().id;
    second.subscribe("$share/g/t", 1);
    first.send(&refusal(PUBACK, id));
    first.leave();
    broker.await_state("$MQTT_msgs", "messages", 0);
    writer.publish("t", "next", 1);
    assert_eq!(second.take().payload, "next");
}
