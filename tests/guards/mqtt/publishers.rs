//! Messages that the server publishes or keeps for a client.

use super::{Broker, USERS};
use nats_testkit::mqtt::{CLEAN, Mqtt, QOS1, QOS2, RETAIN, hello};
use serde_json::json;

#[test]
fn a_removed_user_leaves_no_will() {
    let broker = Broker::start(USERS);
    let mut removed = Mqtt::connect(broker.mqtt, &hello(CLEAN, "a", &["gone", "removed"], "some"));
    let stays = Mqtt::connect(broker.mqtt, &hello(CLEAN, "b", &["gone", "stayed"], "all"));
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["gone"], 0);
    broker.reload("authorization { users: [{user: all, password: all}] }");
    while removed.read().is_some() {}
    drop(stays);
    assert_eq!(reader.message(), ["gone", "stayed"]);
}

#[test]
fn a_denied_message_with_qos_2_takes_no_room() {
    let broker = Broker::start(USERS);
    let mut writer = broker.device("writer", "some");
    writer.publish(QOS2, "secret/x", "denied");
    let unreleased = broker.client("all").api_ok("STREAM.INFO.$MQTT_qos2in", &json!(null));
    assert_eq!(unreleased["state"]["messages"], 0);
    writer.send(b"\x62\x02\0\x01");
    writer.expect(0x70);
}

#[test]
fn a_birth_certificate_follows_mappings_and_denials() {
    let broker = Broker::start(
        "authorization { users: [
            {user: all, password: all}
            {user: some, password: some, permissions: {publish: {
                allow: 'spBv1//0.>', deny: '$sparkplug.certificates.*.secret.>'
            }}}
        ] }
        mappings { 'spBv1//0.old.>': 'spBv1//0.new.>' }",
    );
    let mut reader = broker.device("reader", "all");
    reader.subscribe(&["$sparkplug/#"], 0);
    let mut writer = broker.device("writer", "some");
    writer.publish(QOS1, "spBv1.0/secret/NBIRTH/node", "denied");
    writer.publish(QOS1, "spBv1.0/old/NBIRTH/node", "mapped");
    assert_eq!(reader.message(), ["$sparkplug/certificates/spBv1.0/new/NBIRTH/node", "mapped"]);
}

#[test]
fn a_reload_waits_for_no_stream_of_retained_messages() {
    let broker = Broker::start(USERS);
    broker.device("writer", "some").publish(QOS1 | RETAIN, "a", "kept");
    broker.await_retained("a", true);
    let mut nats = broker.client("all");
    let requests = nats.subscribe("$JS.API.STREAM.MSG.GET.>");
    nats.flush();
    broker.reload("authorization { users: [{user: all, password: all}] }");
    assert!(nats.drain(requests).is_empty());
    broker.await_retained("a", false);
}
