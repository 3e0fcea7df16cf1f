//! Wills and the order of messages while JetStream does not answer. The tests take its subjects
//! away, and play the other server of a cluster.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS};
use nats_server::model::short_hash;
use nats_testkit::mqtt::packets::*;
use nats_testkit::{Client, eventually};
use serde_json::{Value, json};

fn set_subject(nats: &mut Client, stream: &str, subject: &str) {
    let mut config = nats.api_ok(&format!("STREAM.INFO.{stream}"), &Value::Null)["config"].take();
    config["subjects"] = json!([subject]);
    nats.api_ok(&format!("STREAM.UPDATE.{stream}"), &config);
}

/// Connects a client with this will, and writes its record as a server that adopts the session
/// would. `$MQTT_msgs` is unavailable until the connection has ended. Returns a NATS client.
fn adopt(broker: &Broker, will: Message, change: impl Fn(&mut Value)) -> Client {
    let mut nats = broker.client("all");
    let records = nats.subscribe("$MQTT.sess.*");
    nats.flush();
    let device = Hello::new("device").keep(600).will(will).connect(broker);
    let stored = nats.next(records);
    let (hash, mut record) = (stored.subject.rsplit('.').next().unwrap(), stored.json());
    change(&mut record);
    set_subject(&mut nats, "$MQTT_msgs", "away");
    let reply = format!("$MQTT.JSA.other.SP.{hash}.rs-1");
    nats.publish(&stored.subject, &reply, "", record.to_string());
    assert_eq!(device.dismissal(), 0x8e);
    set_subject(&mut nats, "$MQTT_msgs", "$MQTT.msgs.>");
    nats
}

#[test]
fn a_will_that_its_server_could_not_store_is_left_to_the_adopter() {
    let mut broker = Broker::start();
    let watcher = Hello::new("watcher").keep(600);
    let mut first = watcher.connect(&broker);
    first.subscribe("status", 1);
    first.leave();
    adopt(&broker, Message::new("status", "offline", 1), |_| {});
    // The record names this server, so its next run stands in for the adopter.
    broker.restart();
    assert_eq!(watcher.connect(&broker).take().payload, "offline");
}

#[test]
fn an_adopter_whose_write_takes_effect_late_publishes_the_will() {
    let broker = Broker::start();
    let will = Message::new("status", "offline", 0).with(&[long(WILL_DELAY, 1)]);
    let mut nats = adopt(&broker, will, |record| record["origin"] = json!("other"));
    let (writes, wills) = (nats.subscribe("$MQTT.sess.*"), nats.subscribe("status"));
    set_subject(&mut nats, "$MQTT_sess", "away");
    nats.stretch_patience(4);
    let write = nats.next(writes);
    // The other server is back. The write is held until it is repeated, or a whole round has passed.
    let (pings, mut answered) = (nats.subscribe("$MQTT.JSA.other.PI"), 0);
    let answer_pings = |nats: &mut Client| {
        let asked = nats.drain(pings);
        asked.iter().for_each(|ping| nats.publish(&ping.reply, "", "", ""));
        asked.len()
    };
    eventually("the write has timed out", || {
        answered += answer_pings(&mut nats);
        (answered > 1 || !nats.drain(writes).is_empty()).then_some(())
    });
    set_subject(&mut nats, "$MQTT_sess", "$MQTT.sess.>");
    nats.publish(&write.subject, "", &write.headers, &write.body);
    eventually("the will has come", || {
        answer_pings(&mut nats);
        nats.drain(wills).pop()
    });
}

#[test]
fn a_server_that_returns_during_its_last_ping_keeps_its_new_sessions() {
    let broker = Broker::with("js_api_timeout: '3s'", USERS);
    let (_device, mut nats) = (broker.device("device"), broker.client("all"));
    let (pings, adopted) = (nats.subscribe("$MQTT.JSA.other.PI"), nats.subscribe("$MQTT.sess.*"));
    let write = |nats: &mut Client, id: &str| {
        let (hash, record) =
            (short_hash(id), json!({"id": id, "origin": "other", "v5": {"expiry": 600}}));
        let reply = format!("$MQTT.JSA.other.SP.{hash}.rs-1");
        nats.publish(&format!("$MQTT.sess.{hash}"), &reply, "", record.to_string());
        assert_eq!(nats.next(adopted).json(), record);
    };
    write(&mut nats, "old");
    (0..3).for_each(|_| drop(nats.next(pings)));
    write(&mut nats, "new");
    nats.next(pings);
    let ids: Vec<_> = nats.drain(adopted).iter().map(|write| write.json()["id"].take()).collect();
    assert_eq!(ids, ["old"]);
}

#[test]
fn an_adoption_just_before_a_connect_is_no_takeover() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    let _first = broker.device("first");
    set_subject(&mut nats, "$MQTT_sess", "away");
    let writes = nats.subscribe("$MQTT.sess.*");
    nats.flush();
    std::thread::scope(|threads| {
        let connecting = threads.spawn(|| broker.device("device"));
        let write = nats.next(writes);
        set_subject(&mut nats, "$MQTT_sess", "$MQTT.sess.>");
        let hash = write.subject.rsplit('.').next().unwrap();
        nats.publish(&write.subject, &format!("$MQTT.JSA.other.SP.{hash}.rs-1"), "", &write.body);
        nats.flush();
        nats.publish(&write.subject, &write.reply, &write.headers, &write.body);
        nats.flush();
        connecting.join().unwrap().is_quiet();
    });
}

#[test]
fn a_connect_that_its_client_has_given_up_leaves_no_will() {
    let broker = Broker::start();
    let (mut watcher, mut nats) = (broker.device("watcher"), broker.client("all"));
    watcher.subscribe("status", 0);
    // The CONNECT waits for the other server to publish this will.
    let v5 = json!({"expiry": 600, "left": 1, "will": {"seq": 999, "published": true}});
    let record = json!({"id": "device", "origin": "other", "v5": v5});
    nats.request(&format!("$MQTT.sess.{}", short_hash("device")), "", record.to_string());
    let texts = ["status", "offline", "all", "all"].map(text).concat();
    let connect = [text("MQTT"), vec![4, 0xc6, 0, 0], text("device"), texts].concat();
    Mqtt::open(&broker, false).send(&packet(0x10, &connect));
    eventually("the connection is closed", || {
        let closed = broker.get("/connz?state=closed&mqtt_client=device");
        (closed["num_connections"] == 1).then_some(())
    });
    watcher.is_quiet();
}

/// A server that sends `subjects` to `held.>`, and a session with an unacked and a newer message.
fn with_unacked(subjects: &str) -> (Broker, Hello) {
    let mappings = format!("mappings {{ '{subjects}': 'held.>' }}\n{USERS}");
    let broker = Broker::with("ack_wait: '1h'", &mappings);
    let hello = Hello::new("device").keep(600);
    let (mut device, mut writer) = (hello.connect(&broker), broker.device("writer"));
    device.subscribe("a", 1);
    writer.publish("a", "unacked", 1);
    device.message();
    device.leave();
    writer.publish("a", "newer", 1);
    (broker, hello)
}

#[test]
fn a_returning_client_is_closed_if_its_consumer_does_not_answer() {
    let (broker, hello) = with_unacked("$JS.API.CONSUMER.INFO.>");
    let (first, body) = hello.connect(&broker).read().unwrap();
    assert_eq!((first, body[0]), (0xe0, 0x80));
}

#[test]
fn a_recall_that_is_lost_is_repeated() {
    let (broker, hello) = with_unacked("$JS.ACK.>");
    let mut nats = broker.client("all");
    let naks = nats.subscribe("held.>");
    nats.flush();
    let _device = hello.connect(&broker);
    let (first, second) = (nats.next(naks), nats.next(naks));
    assert_eq!([first.body, second.body], [b"-NAK"; 2]);
}

#[test]
fn a_pubrel_is_kept_until_the_ack_of_its_message_is_confirmed() {
    let mappings = format!("mappings {{ '$JS.ACK.$MQTT_msgs.>': 'held.>' }}\n{USERS}");
    let broker = Broker::with("ack_wait: '1h'", &mappings);
    let (hello, mut nats) = (Hello::new("device").keep(600), broker.client("all"));
    let (mut device, acks) = (hello.connect(&broker), nats.subscribe("held.>"));
    nats.flush();
    device.subscribe("a", 2);
    broker.device("writer").publish("a", "once", 2);
    device.take();
    let mut next = || std::iter::repeat_with(|| nats.next(acks)).find(|it| !it.reply.is_empty());
    assert_eq!(next().unwrap().subject, next().unwrap().subject);
    assert_eq!(broker.state("$MQTT_out")["messages"], 1);
    eventually("the PUBREL has gone", || {
        nats.drain(acks).into_iter().for_each(|ack| nats.publish(&ack.reply, "", "", ""));
        (broker.state("$MQTT_out")["messages"] == 0).then_some(())
    });
}
