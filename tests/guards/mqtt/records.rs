//! What clients write into the streams of MQTT.

use super::{Broker, USERS};
use nats_server::model::short_hash;
use nats_testkit::mqtt::{Mqtt, QOS1, QOS2, RETAIN, hello};
use serde_json::{Value, json};

/// Stores a session for the client id `device`, and continues it as `user`.
fn continue_session(broker: &Broker, user: &str, subs: Value, cons: Value) -> Mqtt {
    let record = json!({"id": "device", "subs": subs, "cons": cons}).to_string();
    broker.client("all").request(&format!("$MQTT.sess.{}", short_hash("device")), "", record);
    let mut device = Mqtt::connect(broker.mqtt, &hello(0, "device", &[], user));
    device.ping();
    device
}

fn consumer(name: &str, filter: &str, inbox: &str) -> Value {
    json!({
        "durable_name": name, "filter_subject": format!("$MQTT.msgs.{filter}"), "mem_storage": true,
        "deliver_subject": inbox, "deliver_policy": "new", "ack_policy": "explicit",
    })
}

#[test]
fn a_record_chooses_no_subject_for_the_server() {
    let broker = Broker::start(USERS);
    let mut writer = broker.device("writer", "all");
    let mut nats = broker.client("all");
    let (requests, aside) = (nats.subscribe("$JS.API.>"), nats.subscribe("aside"));
    nats.flush();
    let cons = json!({
        "a": consumer("odd.name", "a", "$MQTT.sub.1"),
        "b": consumer("plain", "b", "aside"),
    });
    let mut device = continue_session(&broker, "all", json!({"a": 1, "b": 1, "c": 9}), cons);
    assert!(nats.drain(requests).iter().all(|request| !request.subject.contains("odd")));
    for topic in ["c", "a", "b"] {
        writer.publish(QOS1, topic, "sent");
    }
    assert_eq!([device.message(), device.message()], [["a", "sent"], ["b", "sent"]]);
    assert!(nats.drain(aside).is_empty());
}

#[test]
fn a_record_with_huge_numbers_opens() {
    let broker = Broker::start(USERS);
    broker.device("first", "all");
    let huge = |name: &str| {
        let mut config = consumer(name, name, &format!("$MQTT.sub.{name}"));
        config["max_ack_pending"] = i64::MAX.into();
        config
    };
    let cons = json!({"a": huge("a"), "b": huge("b")});
    continue_session(&broker, "all", json!({"a": 1, "b": 1, "c": 1}), cons);
}

/// The record of the client id `device`.
fn stored_record(broker: &Broker) -> Value {
    let last = json!({"last_by_subj": format!("$MQTT.sess.{}", short_hash("device"))});
    let stored = broker.client("all").api_ok("STREAM.MSG.GET.$MQTT_sess", &last);
    let data = stored["message"]["data"].as_str().unwrap().as_bytes();
    serde_json::from_slice(&data_encoding::BASE64.decode(data).unwrap()).unwrap()
}

#[test]
fn empty_consumers_in_a_record_take_little_memory() {
    let broker = Broker::start(USERS);
    broker.device("first", "all");
    let before = broker.peak_memory();
    let cons = (0..90_000).map(|n| (format!("{n:x}"), json!({}))).collect();
    continue_session(&broker, "all", json!({}), Value::Object(cons));
    assert!(broker.peak_memory() < before + 40);
}

#[test]
fn a_record_brings_no_more_consumers_than_a_session_may_have() {
    let broker = Broker::start(&format!("{USERS}\nmax_payload: 8MB"));
    broker.device("first", "all");
    let config = |n| json!({"durable_name": format!("d{n}"), "deliver_subject": "$MQTT.sub.i"});
    let cons = (0..16_400).map(|n| (n.to_string(), config(n))).collect();
    continue_session(&broker, "all", json!({}), Value::Object(cons));
    assert_eq!(stored_record(&broker)["cons"].as_object().unwrap().len(), 16_384);
}

#[test]
fn a_record_brings_no_more_filters_than_a_session_may_have() {
    let broker = Broker::start(&format!("{USERS}\nmax_payload: 8MB"));
    broker.device("first", "all");
    let subs = (0..600).map(|n| (format!("{n:04000}"), json!(0))).collect();
    continue_session(&broker, "all", Value::Object(subs), json!({}));
    assert_eq!(stored_record(&broker)["subs"].as_object().unwrap().len(), (2 << 20) / 4005);
}

#[test]
fn a_consumer_loses_an_overlong_id_and_still_ends_with_its_session() {
    let broker = Broker::start(USERS);
    broker.device("first", "all");
    let (mut nats, config) = (broker.client("all"), consumer("long", "a", "$MQTT.sub.long"));
    let create = json!({"stream_name": "$MQTT_msgs", "config": config});
    nats.api_ok("CONSUMER.DURABLE.CREATE.$MQTT_msgs.long", &create);
    let mut device =
        continue_session(&broker, "all", json!({}), json!({"k".repeat(100_000): config}));
    assert!(stored_record(&broker).to_string().len() < 1000);
    device.send(b"\xe0\0");
    while device.read().is_some() {}
    broker.device("device", "all");
    assert_eq!(nats.api_ok("CONSUMER.NAMES.$MQTT_msgs", &Value::Null)["total"], 0);
}

#[test]
fn skipped_retained_messages_are_logged_within_the_budget() {
    const COUNT: usize = 15_000;
    let broker = Broker::start(USERS);
    let mut writer = broker.device("writer", "all");
    let mut nats = broker.client("all");
    nats.send((0..COUNT).map(|n| format!("PUB $MQTT.rmsgs.\x7f{n} 0\r\n\r\n")).collect::<String>());
    nats.flush();
    writer.publish(QOS1 | RETAIN, "last", "kept");
    broker.await_retained("last", true);
    // The account's other warnings, as of a slow step, share the budget.
    let lines = || broker.log().lines().count();
    nats_testkit::eventually("the budget is used up", || (lines() >= 10_000).then_some(()));
    assert!(lines() < COUNT - 1000 && broker.log().contains("Skipping retained message"));
}

#[test]
fn another_consumer_delivers_nothing_beyond_the_subscription() {
    let broker = Broker::start(USERS);
    let mut writer = broker.device("writer", "all");
    let config = consumer("wide", ">", "$MQTT.sub.wide");
    let create = json!({"stream_name": "$MQTT_msgs", "config": config});
    broker.client("all").api_ok("CONSUMER.DURABLE.CREATE.$MQTT_msgs.wide", &create);
    let mut stored = config;
    stored["mem_storage"] = false.into();
    let mut device = continue_session(&broker, "some", json!({"open": 1}), json!({"open": stored}));
    writer.publish(QOS1, "secret/x", "denied");
    writer.publish(QOS1, "open", "allowed");
    assert_eq!(device.message(), ["open", "allowed"]);
}

#[test]
fn a_user_name_adds_no_header() {
    let broker = Broker::start("");
    broker.device("writer", "me\r\nAdded: yes").publish(QOS1 | RETAIN, "a", "kept");
    let mut nats = broker.client("any");
    let stored = nats.api_ok("STREAM.MSG.GET.$MQTT_rmsgs", &json!({"seq": 1}));
    let headers = stored["message"]["hdrs"].as_str().unwrap().as_bytes();
    let headers = String::from_utf8(data_encoding::BASE64.decode(headers).unwrap()).unwrap();
    assert!(!headers.contains("Added"), "{headers}");
}

#[test]
fn another_account_makes_no_message_a_duplicate() {
    let broker = Broker::start(
        "accounts {
            A { jetstream: on, users: [{user: a, password: a}], exports: [{service: open}] }
            B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: open}}] }
        }",
    );
    let mut reader = broker.device("reader", "a");
    reader.subscribe(&["open", "own"], 1);
    let headers = "NATS/1.0\r\nNmqtt-Pub:1\r\nNats-Msg-Id:q2-1\r\n\r\n";
    let mut other = broker.client("b");
    other.publish("open", "", headers, "asked");
    assert_eq!(reader.message(), ["open", "asked"]);
    let mut writer = broker.device("writer", "a");
    writer.publish(QOS2, "own", "once");
    writer.send(b"\x62\x02\0\x01");
    writer.expect(0x70);
    writer.publish(QOS1, "own", "later");
    assert_eq!(reader.message(), ["own", "once"]);
}

#[test]
fn the_index_of_retained_messages_stays_within_the_storage_limit() {
    let broker = Broker::start(
        "accounts { A { jetstream: {max_memory: 0, max_store: 1MB}, users: [{user: all, password: all}] } }",
    );
    let (mut writer, mut nats) = (broker.device("writer", "all"), broker.client("all"));
    let mut config = nats.api_ok("STREAM.INFO.$MQTT_rmsgs", &Value::Null)["config"].take();
    config["max_msgs"] = 50.into();
    nats.api_ok("STREAM.UPDATE.$MQTT_rmsgs", &config);
    let long = "x".repeat(3900);
    for n in 0..4800 {
        writer.publish(QOS1 | RETAIN, &format!("{n}/{long}"), "old");
    }
    writer.publish(QOS1 | RETAIN, "last", "kept");
    nats_testkit::eventually("the index was emptied", || {
        broker.log().contains("reading the stream anew").then_some(())
    });
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["last"], 0);
    assert_eq!(reader.message(), ["last", "kept"]);
}

#[test]
fn retained_messages_are_found_after_their_consumer_was_deleted() {
    let broker = Broker::start(USERS);
    let (mut writer, mut nats) = (broker.device("writer", "all"), broker.client("all"));
    let names = nats.api_ok("CONSUMER.NAMES.$MQTT_rmsgs", &Value::Null);
    let name = names["consumers"][0].as_str().unwrap();
    nats.api_ok(&format!("CONSUMER.DELETE.$MQTT_rmsgs.{name}"), &Value::Null);
    for topic in ["one", "two"] {
        writer.publish(QOS1 | RETAIN, topic, "kept");
        let mut reader = broker.device(topic, "all");
        reader.subscribe(&[topic], 0);
        assert_eq!(reader.message(), [topic, "kept"]);
    }
}

#[test]
fn a_forged_list_of_streams_ends() {
    let mapping = "mappings { '$JS.API.STREAM.NAMES': '$JS.API.CONSUMER.MSG.NEXT.S.C' }";
    let broker = Broker::start(&format!("{USERS}\n{mapping}"));
    let mut nats = broker.client("all");
    nats.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let page = json!({"total": 1_u64 << 53, "streams": vec!["$MQTT_sess_"; 50_000]});
    nats.request("S", "", page.to_string());
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": 1_000_000});
    nats.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    broker.device("first", "all").ping();
}

#[test]
fn a_record_that_repeats_a_consumer_causes_no_more_requests() {
    let broker = Broker::start(USERS);
    broker.device("first", "all");
    let mut nats = broker.client("all");
    let requests = nats.subscribe("$JS.API.CONSUMER.INFO.>");
    nats.flush();
    let cons = (0..500).map(|n| (n.to_string(), consumer("one", "0", "$MQTT.sub.1"))).collect();
    continue_session(&broker, "all", json!({"0": 1}), cons);
    let count = nats.drain(requests).len();
    assert!(count < 50, "{count} requests");
}

#[test]
fn a_record_whose_will_is_due_elsewhere_is_read_few_times() {
    let broker = Broker::start(USERS);
    broker.device("first", "all");
    let mut nats = broker.client("all");
    let v5 = json!({"expiry": 0, "left": 1, "will": {"seq": 9, "delay": 0}});
    let record = json!({"origin": "other", "id": "device", "v5": v5}).to_string();
    nats.request(&format!("$MQTT.sess.{}", short_hash("device")), "", record);
    let reads = nats.subscribe("$JS.API.STREAM.MSG.GET.$MQTT_sess");
    nats.flush();
    broker.device("device", "all").ping();
    let count = nats.drain(reads).len();
    assert!((1..20).contains(&count), "{count} reads");
}
