//! MQTT in two accounts, one of which imports the other's internal subjects.

use super::Broker;
use nats_server::model::short_hash;
use nats_testkit::mqtt::{Mqtt, QOS1, hello};
use serde_json::json;

fn importing(subject: &str) -> Broker {
    Broker::start(&format!(
        "accounts {{
            A {{ jetstream: on, users: [{{user: a, password: a}}], exports: [{{stream: '>'}}] }}
            B {{
                jetstream: on, users: [{{user: b, password: b}}]
                imports: [{{stream: {{account: A, subject: '{subject}'}}}}]
            }}
        }}"
    ))
}

#[test]
fn an_importer_acknowledges_no_message_of_the_exporter() {
    let broker = importing("$MQTT.sub.>");
    let (mut writer, _first) = (broker.device("writer", "a"), broker.device("first", "b"));
    let config = json!({
        "durable_name": "theirs", "filter_subject": "$MQTT.msgs.>", "ack_policy": "explicit",
        "deliver_subject": "$MQTT.sub.theirs", "deliver_policy": "new",
    });
    let record = json!({"id": "device", "subs": {">": 1}, "cons": {">": config}}).to_string();
    broker.client("b").request(&format!("$MQTT.sess.{}", short_hash("device")), "", record);
    let mut device = Mqtt::connect(broker.mqtt, &hello(0, "device", &[], "b"));
    device.ping();
    let mut owner = broker.client("a");
    let create = json!({"stream_name": "$MQTT_msgs", "config": config});
    owner.api_ok("CONSUMER.DURABLE.CREATE.$MQTT_msgs.theirs", &create);
    // The server acknowledges for a client what a wildcard hides from it.
    writer.publish(QOS1, "$hidden", "first");
    writer.publish(QOS1, "open", "second");
    assert_eq!(device.message(), ["open", "second"]);
    let info = owner.request("$JS.API.CONSUMER.INFO.$MQTT_msgs.theirs", "", "").json();
    assert_eq!(info["ack_floor"]["consumer_seq"], 0, "{info}");
}

#[test]
fn an_exporters_session_closes_no_client_of_the_importer() {
    let broker = importing("$MQTT.JSA.>");
    let mut device = broker.device("device", "b");
    // What another server of a cluster receives when it stores the session `device` of A.
    let stored = json!({"stream": "$MQTT_sess", "seq": 1000}).to_string();
    let mut exporter = broker.client("a");
    exporter.publish(&format!("$MQTT.JSA.other.SP.{}.1", short_hash("device")), "", "", stored);
    exporter.flush();
    device.ping();
}

#[test]
fn an_imported_message_reaches_a_subscription_with_qos_1() {
    let broker = importing("open");
    let (mut writer, mut reader) = (broker.device("writer", "a"), broker.device("reader", "b"));
    assert_eq!(reader.subscribe(&["open"], 1), Some(vec![1]));
    writer.publish(QOS1, "open", "imported");
    assert_eq!(reader.message(), ["open", "imported"]);
}
