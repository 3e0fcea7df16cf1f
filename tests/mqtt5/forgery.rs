//! What NATS clients write into the headers and records of MQTT 5.

use super::client::Hello;
use super::{Broker, USERS};
use data_encoding::BASE64;
use nats_server::model::short_hash;
use nats_testkit::mqtt::packets::*;
use serde_json::json;

const WILL: &str = "NATS/1.0\r\nNmqtt-Will: 0\r\nNmqtt-User: \r\n\r\n";

#[test]
fn forged_properties_reach_no_client() {
    let broker = Broker::start();
    let (mut nats, mut reader) = (broker.client("all"), broker.device("reader"));
    reader.subscribe("a", 1);
    let forged = [
        short(ALIAS, 1),
        vec![SUBSCRIPTION_ID, 9],
        vec![0x26, 0, 9],
        string(RESPONSE_TOPIC, "#"),
        string(CONTENT_TYPE, "\0"),
    ];
    for encoded in forged.iter().map(|bytes| BASE64.encode(bytes)).chain(["*".to_owned()]) {
        for (subject, qos) in [("a", 0), ("$MQTT.msgs.a", 1)] {
            let headers = format!(
                "NATS/1.0\r\nNmqtt-Pub:{qos}\r\nNmqtt-Props: {encoded}\r\nNmqtt-Expires: -1\r\n\r\n"
            );
            nats.publish(subject, "", &headers, "sent");
            let message = reader.take();
            assert_eq!((message.qos, message.properties), (qos, Vec::new()), "{encoded}");
        }
    }
}

#[test]
fn a_stored_will_is_as_restricted_as_its_subject() {
    let listed = "{user: listed, password: listed, permissions: {publish: ['$MQTT.>', open]}}\n]";
    let broker = Broker::with("", &USERS.replace("\n]", &format!("\n{listed}")));
    let mut overhears = broker.client("some");
    let sid = overhears.subscribe("$MQTT.sess.$will.>");
    overhears.flush();
    let _device = Hello::new("a").will(Message::new("secret/a", "hidden", 0)).connect(&broker);
    assert!(overhears.drain(sid).is_empty());
    for user in ["some", "listed"] {
        let mut nats = broker.client(user);
        nats.publish(&format!("$MQTT.sess.$will.{}.secret.a", short_hash("b")), "", WILL, "forged");
        nats.flush();
        assert_eq!(nats.errors.len(), 1, "{user}");
    }
}

#[test]
fn a_record_publishes_no_message_but_its_own_will() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("+/a", 0);
    let _victim = Hello::new("victim").will(Message::new("secret/a", "gone", 0)).connect(&broker);
    let mut nats = broker.client("some");
    for seq in 1..4 {
        let record = json!({"id": "forger", "v5": {"expiry": 1, "left": 1, "will": {"seq": seq, "delay": 1}}});
        nats.publish(&format!("$MQTT.sess.{}", short_hash("forger")), "", "", record.to_string());
        nats.flush();
        broker.device("forger").leave();
        broker.await_state("$MQTT_sess", "messages", 3);
    }
    reader.is_quiet();
}

#[test]
fn a_record_gives_no_subscription_that_its_user_may_not_have() {
    let broker = Broker::start();
    let mut writer = broker.device("writer");
    let shared = |subject: &str| json!({"name": "g", "subject": subject, "options": {"qos": 1}});
    let record = json!({"id": "forger", "subs": {"open": 0, "large": 0}, "v5": {
        "expiry": 600, "options": {"large": {"id": u32::MAX}},
        "shared": [shared("secret.a"), shared("$MQTT.msgs.>"), shared("a b")],
    }});
    broker.client("all").request(
        &format!("$MQTT.sess.{}", short_hash("forger")),
        "",
        record.to_string(),
    );
    let mut forger = Hello::new("forger").user("some", "some").keep(600).connect(&broker);
    forger.is_quiet();
    ["secret/a", "large", "open"].into_iter().for_each(|topic| writer.publish(topic, "sent", 1));
    assert_eq!(forger.message().topic, "open");
    forger.is_quiet();
}

#[test]
fn accounts_share_no_group_and_no_answer() {
    let broker = Broker::with("", nats_testkit::ACCOUNTS);
    let [mut a, mut b] =
        ["a", "b"].map(|user| Hello::new("same").user(user, user).connect(&broker));
    for client in [&mut a, &mut b] {
        client.subscribe("$share/g/t", 1);
        client.subscribe("back", 0);
    }
    let (mut service, mut stranger) = (broker.client("a"), broker.client("b"));
    let sid = service.subscribe("t");
    service.flush();
    a.post(&Message::new("t", "ask", 1).with(&[string(RESPONSE_TOPIC, "back")]));
    assert_eq!(a.take().payload, "ask");
    stranger.publish(&service.next(sid).reply, "", "", "forged");
    stranger.flush();
    a.is_quiet();
    b.is_quiet();
}

#[test]
fn an_importer_chooses_neither_the_asker_nor_the_response_topic() {
    let accounts = "accounts {
        A { jetstream: on, users: [{user: a, password: a}], exports: [{service: s}] }
        B { jetstream: on, users: [{user: b, password: b}], imports: [{service: {account: A, subject: s}}] }
    }";
    let broker = Broker::with("", accounts);
    let mut responder = Hello::new("responder").user("a", "a").connect(&broker);
    responder.subscribe("s", 1);
    let mut importer = Hello::new("importer").user("b", "b").connect(&broker);
    let forged = [
        user("nats-request-info", "{\"acc\":\"forged\"}"),
        string(RESPONSE_TOPIC, "forged/topic"),
        user("plain", "kept"),
    ];
    for qos in [0, 1] {
        importer.post(&Message::new("s", "", qos).with(&forged));
        let properties =
            String::from_utf8_lossy(&responder.take().properties.concat()).into_owned();
        assert!(properties.contains("kept") && !properties.contains("forged"), "{properties}");
        assert_eq!(properties.contains("\"acc\":\"B\"") && properties.contains("_R_/"), qos == 0);
    }
}
