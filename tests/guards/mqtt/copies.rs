//! The subjects under which the server passes on the messages of topics.

use super::{Broker, USERS};
use nats_testkit::mqtt::{QOS1, QOS2, RETAIN};

#[test]
fn a_nats_user_stores_no_message_for_a_denied_topic() {
    let broker = Broker::start(USERS);
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["+/x"], 1);
    let mut writer = broker.client("some");
    let headers = "NATS/1.0\r\nNmqtt-Pub:1\r\nNmqtt-RFlags:1\r\n\r\n";
    for subject in ["msgs.secret.x", "rmsgs.secret.x", "qos2.in.reader.1", "msgs.open.x"] {
        writer.publish(&format!("$MQTT.{subject}"), "", headers, "sent");
    }
    writer.flush();
    assert_eq!(reader.message(), ["open/x", "sent"]);
    assert_eq!(writer.errors.len(), 3, "{:?}", writer.errors);
}

#[test]
fn a_nats_user_reads_no_copy_of_a_denied_message() {
    let broker = Broker::start(USERS);
    let mut writer = broker.device("writer", "all");
    let mut reader = broker.client("some");
    let (all, one) = (reader.subscribe("$MQTT.>"), reader.subscribe("$MQTT.msgs.secret.x"));
    reader.flush();
    writer.publish(QOS1 | RETAIN, "secret/x", "denied");
    broker.await_retained("secret/x", true);
    writer.publish(QOS2, "secret/x", "denied");
    writer.publish(QOS1, "open/x", "allowed");
    let subjects = reader.drain(all).into_iter().map(|message| message.subject);
    let subjects: Vec<String> = subjects.filter(|one| !one.starts_with("$MQTT.sess.")).collect();
    assert_eq!(subjects, ["$MQTT.msgs.open.x"]);
    assert!(reader.drain(one).is_empty());
}
