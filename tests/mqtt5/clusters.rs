//! Sessions, wills and shared subscriptions across the servers of a cluster.

use super::client::Hello;
use super::{Broker, brokers};
use nats_testkit::mqtt::packets::*;
use nats_testkit::{eventually, eventually_after};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Has n1 lead the only consumer, and n2 the streams, so that only the consumer fails with n1.
/// Returns both servers, and the consumer's name in API subjects.
fn isolate_consumer(brokers: &[Broker]) -> (&Broker, &Broker, String) {
    let mut nats = brokers[1].client("all");
    let names = nats.api_ok("CONSUMER.NAMES.$MQTT_msgs", &Value::Null);
    let consumer = format!("$MQTT_msgs.{}", names["consumers"][0].as_str().unwrap());
    nats.move_leader("CONSUMER", &consumer, "n1");
    for stream in ["$MQTT_sess", "$MQTT_msgs"] {
        nats.move_leader("STREAM", stream, "n2");
    }
    (&brokers[0], &brokers[1], consumer)
}

#[test]
fn a_session_and_a_group_span_the_servers() {
    let brokers = brokers();
    let hello = Hello::new("mover").keep(600);
    let (mut mover, mut writer) = (hello.connect(&brokers[0]), brokers[2].device("writer"));
    mover.subscribe_with("a", 1, &[SUBSCRIPTION_ID, 7]);
    writer.publish("a", "unacked", 1);
    mover.message();
    let mut moved = hello.connect(&brokers[1]);
    assert_eq!(mover.dismissal(), 0x8e);
    writer.publish("a", "newer", 1);
    let again = moved.take();
    assert_eq!(
        (&*again.payload, again.dup, again.properties),
        ("unacked", true, vec![vec![SUBSCRIPTION_ID, 7]])
    );
    assert_eq!(moved.take().payload, "newer");

    let one_at_a_time = Hello::new("").with(short(RECEIVE_MAX, 1));
    let mut members = [0, 1].map(|at| one_at_a_time.connect(&brokers[at]));
    members.iter_mut().for_each(|member| assert_eq!(member.subscribe("$share/g/jobs", 1), 1));
    ["1", "2"].into_iter().for_each(|job| writer.publish("jobs", job, 1));
    let mut jobs = members.each_mut().map(|member| member.message().payload);
    jobs.sort();
    assert_eq!(jobs, ["1", "2"]);
}

#[test]
fn another_server_publishes_the_wills_of_a_crashed_one() {
    let brokers = brokers();
    let mut watcher = brokers[1].device("watcher");
    watcher.subscribe("status", 0);
    let _device =
        Hello::new("device").will(Message::new("status", "offline", 0)).connect(&brokers[0]);
    brokers[0].signal(Signal::KILL);
    let silence = Duration::from_secs(45);
    let will = eventually_after(silence, "the will has come", || watcher.drain().pop());
    assert_eq!(will.payload, "offline");
}

#[test]
fn a_takeover_keeps_the_identifiers_of_messages_with_qos_2() {
    let brokers = brokers();
    let hello = Hello::new("mover").keep(600);
    let (mut mover, mut writer) = (hello.connect(&brokers[0]), brokers[2].device("writer"));
    mover.subscribe("a", 2);
    writer.publish("a", "complete", 2);
    mover.take();
    brokers[0].await_state("$MQTT_out", "messages", 0);
    writer.publish("a", "open", 2);
    let open = mover.message();
    let again = hello.connect(&brokers[1]).message();
    assert_eq!((again.payload, again.id), (open.payload, open.id));
}

#[test]
fn a_client_whose_server_led_its_consumer_first_gets_what_it_has_not_acked() {
    let brokers = brokers();
    let hello = Hello::new("device").keep(600);
    let mut device = hello.connect(&brokers[0]);
    device.subscribe("a", 1);
    device.leave();
    let (failing, other, _) = isolate_consumer(&brokers);
    let (mut device, mut writer) = (hello.connect(failing), other.device("writer"));
    writer.publish("a", "unacked", 1);
    device.message();
    failing.signal(Signal::KILL);
    let mut device =
        eventually("it is back", || Some(hello.answer(other)).filter(|it| it.code == 0));
    writer.publish("a", "newer", 1);
    assert_eq!([device.take().payload, device.take().payload], ["unacked", "newer"]);
}

#[test]
fn a_member_that_returns_amid_the_election_of_a_meta_leader_stays_in_its_group() {
    let brokers = brokers();
    let hello = Hello::new("member").keep(600);
    let mut member = hello.connect(&brokers[0]);
    member.subscribe("$share/g/jobs", 1);
    member.leave();
    let leader = brokers[0].get("/jsz")["meta_cluster"]["leader"].take();
    let failing = (0..3).find(|at| leader == format!("n{}", at + 1)).unwrap();
    let staying = (failing + 1) % 3;
    let (other, name) = (&brokers[staying], format!("n{}", staying + 1));
    let mut nats = other.client("all");
    ["$MQTT_sess", "$MQTT_msgs"]
        .iter()
        .for_each(|stream| nats.move_leader("STREAM", stream, &name));
    let mut writer = other.device("writer");
    brokers[failing].signal(Signal::KILL);
    let mut member = hello.connect(other);
    member.is_quiet();
    for qos in [0, 1] {
        writer.publish("jobs", "job", qos);
        let election = Duration::from_secs(15);
        eventually_after(election, "the job has come", || member.drain().pop());
    }
}

#[test]
fn a_delivery_that_fails_with_its_leader_comes_before_newer_ones() {
    let brokers = brokers();
    let (mut device, mut writer) = (brokers[1].device("device"), brokers[1].device("writer"));
    device.subscribe("a", 1);
    let (failing, other, consumer) = isolate_consumer(&brokers);

    // The pause ends while the followers stand still, so the delivery waits for a quorum.
    let mut nats = failing.client("all");
    let pauses = nats.subscribe("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.>");
    let until = jiff::Timestamp::try_from(SystemTime::now() + Duration::from_secs(2)).unwrap();
    nats.api_ok(&format!("CONSUMER.PAUSE.{consumer}"), &json!({"pause_until": until.to_string()}));
    let was_paused = nats.next(pauses).json()["paused"] == true;
    writer.publish("a", "lost", 1);
    let path = format!("CONSUMER.INFO.{consumer}");
    eventually("n1 has the message", || {
        let info = nats.api(&path, &Value::Null);
        (info["num_pending"] == 1 || info["num_ack_pending"] == 1).then_some(())
    });
    brokers[1..].iter().for_each(|broker| broker.signal(Signal::STOP));
    assert!(!was_paused || nats.next(pauses).json()["paused"] == false);
    eventually("it is proposed", || {
        (nats.api(&path, &Value::Null)["num_ack_pending"] == 1).then_some(())
    });
    failing.signal(Signal::KILL);
    brokers[1..].iter().for_each(|broker| broker.signal(Signal::CONT));

    other.client("all").await_leader("CONSUMER", &consumer, |leader| leader != "n1");
    writer.publish("a", "newer", 1);
    assert_eq!([device.take().payload, device.take().payload], ["lost", "newer"]);
}

#[test]
fn a_subscription_that_times_out_leaves_no_consumer() {
    let brokers = brokers();
    let mut device = brokers[0].device("device");
    brokers[1..].iter().for_each(|broker| broker.signal(Signal::STOP));
    assert!(device.subscribe("a", 1) >= 0x80);
    brokers[1..].iter().for_each(|broker| broker.signal(Signal::CONT));
    // Requests amid an election get no answer, so none is awaited.
    let mut nats = brokers[0].client("all");
    let mut ask = |path: &str, body: &str, is_wanted: fn(&Value) -> bool| {
        let (inbox, sid) = nats.inbox();
        eventually_after(Duration::from_secs(15), path, || {
            nats.publish(&format!("$JS.API.{path}"), &inbox, "", body);
            nats.drain(sid).pop().filter(|it| !it.body.is_empty() && is_wanted(&it.json()))
        });
    };
    // The subscription's consumer is decided before this one.
    let config = json!({"durable_name": "later", "ack_policy": "explicit"});
    let create = json!({"stream_name": "$MQTT_msgs", "config": config}).to_string();
    ask("CONSUMER.CREATE.$MQTT_msgs.later", &create, |answer| answer["error"].is_null());
    ask("CONSUMER.NAMES.$MQTT_msgs", "", |answer| answer["consumers"] == json!(["later"]));
}

#[test]
fn retained_messages_are_found_without_the_consumer_of_the_index() {
    let brokers = brokers();
    let mut nats = brokers[0].client("all");
    let names = nats.api_ok("CONSUMER.NAMES.$MQTT_rmsgs", &Value::Null);
    for name in names["consumers"].as_array().unwrap() {
        let path = format!("CONSUMER.DELETE.$MQTT_rmsgs.{}", name.as_str().unwrap());
        nats.api_ok(&path, &Value::Null);
    }
    let mut writer = brokers[1].device("writer");
    for (topic, payload) in [("a/1", "old"), ("a/2", "two"), ("a/1", "one")] {
        assert_eq!(writer.post(&Message::new(topic, payload, 1).retained()), 0);
    }
    for broker in &brokers {
        let mut device = broker.device("");
        device.subscribe("a/+", 0);
        assert_eq!([device.take().payload, device.take().payload], ["one", "two"]);
    }

    // A long backlog is not fetched one by one: the index gets a new consumer.
    let topics: Vec<_> = (0..100).map(|n| format!("b/{n:03}")).collect();
    for topic in &topics {
        assert_eq!(writer.post(&Message::new(topic, topic, 1).retained()), 0);
    }
    let mut device = brokers[0].device("");
    device.subscribe("b/+", 0);
    for topic in &topics {
        assert_eq!(device.take().payload, *topic);
    }
    eventually("the index has a consumer again", || {
        let names = nats.api_ok("CONSUMER.NAMES.$MQTT_rmsgs", &Value::Null);
        (names["total"] == 1).then_some(())
    });
}

#[test]
fn a_publisher_stays_connected_while_its_streams_change_their_leaders() {
    let brokers = brokers();
    let (mut reader, mut writer) = (brokers[0].device("reader"), brokers[1].device("writer"));
    reader.subscribe("a", 1);
    let mut nats = brokers[2].client("all");
    std::thread::scope(|threads| {
        let operator = threads.spawn(move || {
            for server in ["n1", "n2", "n3", "n1"] {
                nats.move_leader("STREAM", "$MQTT_msgs", server);
            }
        });
        for n in (0..).take_while(|_| !operator.is_finished()) {
            writer.publish("a", &n.to_string(), 1);
            assert_eq!(reader.take().payload, n.to_string());
        }
    });
}

#[test]
fn the_will_of_a_moved_device_comes_before_what_it_publishes_next() {
    let brokers = brokers();
    let mut watcher = brokers[0].device("watcher");
    watcher.subscribe("state/+", 1);
    for n in 0..24 {
        let topic = format!("state/{n}");
        let will = Message::new(&topic, "offline", 1).retained();
        let hello = Hello::new(&topic).v5(n % 2 == 0).will(will);
        let hello = if n % 4 < 2 { hello.keep(600) } else { hello };
        let _old = hello.connect(&brokers[n % 3]);
        let mut new = hello.connect(&brokers[(n + 1) % 3]);
        new.post(&Message::new(&topic, "online", 1).retained());
        assert_eq!([0; 2].map(|_| watcher.take().payload), ["offline", "online"]);
        let mut later = brokers[(n + 2) % 3].device("");
        later.subscribe(&topic, 0);
        assert_eq!(later.take().payload, "online");
        new.leave();
    }
}

#[test]
fn a_message_that_dies_with_its_streams_leader_goes_to_the_next_one() {
    let brokers = brokers();
    let (mut reader, mut writer) = (brokers[1].device("reader"), brokers[2].device("writer"));
    reader.subscribe("a", 0);
    brokers[1].client("all").move_leader("STREAM", "$MQTT_msgs", "n1");
    writer.publish("a", "before", 1);
    brokers[0].signal(Signal::STOP);
    writer.send(&Message::new("a", "amid", 1).encode(true));
    assert_eq!([0; 2].map(|_| reader.take().payload), ["before", "amid"]);
    brokers[0].signal(Signal::KILL);
    assert_eq!(writer.outcome(0x40).1, 0);
    reader.is_quiet();
}

#[test]
fn a_copy_that_is_stored_after_its_release_is_not_published_again() {
    let brokers = brokers();
    let (hello, mut reader) = (Hello::new("writer").keep(600), brokers[0].device("reader"));
    reader.subscribe("a", 1);
    let mut nats = brokers[0].client("all");
    let copies = nats.subscribe("$MQTT.qos2.in.>");
    nats.flush();
    let message = |payload: &str| Message::new("a", payload, 2).numbered(7);

    // The first copy is taken out of the stream again, as if its server had stalled before the write.
    let mut writer = hello.connect(&brokers[0]);
    writer.send(&message("once").encode(true));
    assert_eq!(writer.outcome(PUBREC), (7, 0));
    let late = nats.next(copies);
    nats.api_ok("STREAM.PURGE.$MQTT_qos2in", &Value::Null);

    let mut writer = hello.connect(&brokers[1]);
    writer.send(&Message { dup: true, ..message("once") }.encode(true));
    assert_eq!(writer.outcome(PUBREC), (7, 0));
    writer.send(&ack(PUBREL, 7));
    assert_eq!(writer.outcome(PUBCOMP), (7, 0));
    assert!(nats.request(&late.subject, &late.headers, &late.body).json()["error"].is_null());

    // The client has missed its PUBCOMP. Its next message has the same identifier, and also moves.
    let mut writer = hello.connect(&brokers[2]);
    writer.send(&ack(PUBREL, 7));
    assert_eq!(writer.outcome(PUBCOMP).0, 7);
    writer.send(&Message { dup: true, ..message("next") }.encode(true));
    assert_eq!(writer.outcome(PUBREC), (7, 0));
    let mut writer = hello.connect(&brokers[0]);
    writer.send(&ack(PUBREL, 7));
    assert_eq!(writer.outcome(PUBCOMP), (7, 0));
    assert_eq!([0; 2].map(|_| reader.take().payload), ["once", "next"]);
}

#[test]
fn a_connection_leaves_the_unreleased_message_of_its_successor_alone() {
    let brokers = brokers();
    let (hello, mut reader) = (Hello::new("writer").keep(600), brokers[0].device("reader"));
    reader.subscribe("a", 1);
    let mut overtaken = hello.connect(&brokers[0]);
    // As a connection on a server that this one does not hear would store it.
    let headers = "NATS/1.0\r\nNmqtt-Pub:24\r\nNmqtt-Subject:a\r\nNmqtt-Connection: 99999\r\n\r\n";
    brokers[0].client("all").request("$MQTT.qos2.in.writer.7", headers, "later");
    overtaken.send(&Message::new("a", "earlier", 2).numbered(7).encode(true));
    assert_eq!(overtaken.dismissal(), 0x8e);

    let mut writer = hello.connect(&brokers[1]);
    writer.send(&ack(PUBREL, 7));
    assert_eq!(writer.outcome(PUBCOMP), (7, 0));
    assert_eq!(reader.take().payload, "later");
}

#[test]
fn a_death_amid_a_connect_a_subscribe_or_a_release_disconnects_nobody() {
    let brokers = brokers();
    let (mut nats, survivor) = (brokers[1].client("all"), &brokers[1]);
    for stream in ["$MQTT_sess", "$MQTT_rmsgs", "$MQTT_qos2in"] {
        nats.move_leader("STREAM", stream, "n1");
    }
    nats.move_leader("STREAM", "$MQTT_msgs", "n2");
    let [mut reader, mut writer] = ["reader", "writer"].map(|id| survivor.device(id));
    writer.send(&Message::new("b", "", 2).numbered(1).encode(true));
    assert_eq!(writer.outcome(PUBREC), (1, 0));
    let questions =
        ["$JS.API.STREAM.MSG.*.$MQTT_sess", "$MQTT.sess.*", "$JS.API.STREAM.MSG.*.$MQTT_qos2in"];
    let questions = questions.map(|subject| nats.subscribe(subject));
    nats.flush();
    brokers[0].signal(Signal::STOP);
    std::thread::scope(|threads| {
        threads.spawn(|| survivor.device("new").is_quiet());
        threads.spawn(|| assert_eq!(reader.subscribe("a", 0), 0));
        writer.send(&ack(PUBREL, 1));
        questions.into_iter().for_each(|sid| drop(nats.next(sid)));
        brokers[0].signal(Signal::KILL);
        assert_eq!(writer.outcome(PUBCOMP), (1, 0));
    });
}
