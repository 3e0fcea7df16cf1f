//! Retained messages as older servers stored them, and records that make no sense.

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire old_messages_get_their_own_subjects => ["TestMQTTRetainedMsgMigration"],
    wire what_is_stored_and_read => [
        "TestMQTTDecodeRetainedMessage",
        "TestMQTTSliceHeadersAndDecodeRetainedMessage",
    ],
    wire records_without_sense_break_nothing => ["TestMQTTPoisonedJSONRecordsDoNotCrashServer"],
    wire subjects_with_del_are_left_out => ["TestMQTTRetainedMessageWithDelSubjectIsNotRestored"],
    not_applicable "TestMQTTJSAPIPoisonedRepliesDoNotCrash" =>
        "injects answers into upstream's own request table; only the server knows its reply subjects",
    not_applicable "TestMQTTLoadRetainedMessagesPoisonedReplyDoesNotCrash" =>
        "injects answers into upstream's own request table; only the server knows its reply subjects",
}

/// A message as servers before 2.10.11 stored it.
fn old(subject: &str, payload: &str) -> String {
    let msg = BASE64.encode(payload.as_bytes());
    json!({"origin": "b5IQZNtG", "subject": subject, "topic": subject, "msg": msg, "flags": 1})
        .to_string()
}

async fn old_messages_get_their_own_subjects(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "retained record field (legacy JSON)|msg",
        "retained record field (legacy JSON)|origin",
        "retained record field (legacy JSON)|subject",
        "retained record field (legacy JSON)|topic",
        "retained record field (legacy JSON)|flags"
    );
    const COUNT: usize = 100;
    let server = broker(&cx, "").await;
    let mut js = Js::new(&server).await;
    js.create("$MQTT_rmsgs", json!({"subjects": ["$MQTT.rmsgs"]})).await;
    for n in 0..COUNT {
        js.publish("$MQTT.rmsgs", "", &old(&format!("test{n}"), "bar")).await;
    }
    let mut client = Client::connect(&server, "me").await;
    eventually(PATIENCE, async || {
        let filter = json!({"subjects_filter": "$MQTT.rmsgs.>"});
        let info = js.ask("STREAM.INFO.$MQTT_rmsgs", filter).await;
        let subjects = info["state"]["subjects"].as_object().map_or(0, |all| all.len());
        subjects == COUNT && info["state"]["messages"] == COUNT
    })
    .await;
    let mut topics = std::collections::BTreeSet::new();
    while topics.len() < COUNT {
        client.subscribe(&[("+", 0)]).await;
        client.send(b"\xc0\0").await;
        loop {
            let (first, body) = client.packet().await;
            if first == 0xd0 {
                break;
            }
            let text = String::from_utf8_lossy(&body[2..]).into_owned();
            assert!(text.ends_with("bar"), "{text}");
            topics.insert(text);
        }
    }
}

async fn what_is_stored_and_read(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "fact|Nmqtt-RTopic, Nmqtt-ROrigin, Nmqtt-RFlags, Nmqtt-RSource"
    );
    let server = broker(&cx, "authorization { user: someone, password: pwd }").await;
    let hello = |id: &str| Hello::new(id).user("someone", "pwd");
    let (mut publisher, _) = hello("pub").connect(&server).await;
    publisher.retain(1, "foo/bar", "msg").await;
    let mut js = Js::with(&server, json!({"user": "someone", "pass": "pwd"})).await;
    let stored = js.stored("$MQTT_rmsgs", 1).await.expect("it is retained");
    let lines: Vec<&str> = stored.headers.split_terminator("\r\n").collect();
    let [topic, flags, origin, source] = lines[..] else { panic!("{lines:?}") };
    assert_eq!(
        [topic, flags, source],
        ["Nmqtt-RTopic:foo/bar", "Nmqtt-RFlags:3", "Nmqtt-RSource:someone"]
    );
    assert_eq!(origin.len(), "Nmqtt-ROrigin:".len() + 8);
    assert_eq!((stored.subject.as_str(), stored.payload.as_str()), ("$MQTT.rmsgs.foo.bar", "msg"));
    // Messages with other spacing, and in the old form.
    js.publish("$MQTT.rmsgs.spaced", "Nmqtt-RFlags :  1\r\n", "spaced").await;
    js.publish("$MQTT.rmsgs.old", "", &old("old", "old")).await;
    // These make no sense.
    for (subject, headers, payload) in [
        ("$MQTT.rmsgs.wrong.1", "Nmqtt-RFlags: x\r\n", "msg"),
        ("$MQTT.rmsgs.wrong.2", "Nmqtt-RFlags: f\r\n", "msg"),
        ("$MQTT.rmsgs.wrong.3", "Nmqtt-RFlags: 7\r\n", "msg"),
        ("$MQTT.rmsgs.wrong.4", "", "no json"),
    ] {
        js.publish(subject, headers, payload).await;
    }
    let (mut sub, _) = hello("sub").connect(&server).await;
    for (topic, payload) in [("old", "old"), ("spaced", "spaced"), ("foo/bar", "msg")] {
        sub.subscribe(&[(topic, 0)]).await;
        assert!(sub.message(topic, payload).await.retain);
    }
    sub.subscribe(&[("wrong/#", 0)]).await;
    sub.ping().await;
}

async fn records_without_sense_break_nothing(cx: Cx) {
    crate::exercises!("mqtt_surface", "session record field|cons");
    let server = broker(&cx, "").await;
    let mut first = Client::connect(&server, "first").await;
    let mut js = Js::new(&server).await;
    for payload in ["null", "[]", "{}", "no json"] {
        js.publish("$MQTT.rmsgs.x", "", payload).await;
        js.send("$MQTT.JSA.other.SP.abcdefgh.1", "", "", payload).await;
    }
    let hash = nats_server::model::short_hash("poison");
    let record = r#"{"id":"poison","cons":{"sub1":null},"subs":null}"#;
    let ack: Value =
        serde_json::from_str(&js.publish(&format!("$MQTT.sess.{hash}"), "", record).await).unwrap();
    assert_eq!(ack["stream"], "$MQTT_sess");
    Client::connect(&server, "poison").await.ping().await;
    first.retain(0, "foo/bar", "msg").await;
    first.ping().await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo/bar", 0)]).await;
    sub.message("foo/bar", "msg").await;
}

async fn subjects_with_del_are_left_out(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|topic to subject");
    let mut server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.retain(1, "foo/ok", "ok").await;
    let mut js = Js::new(&server).await;
    js.publish("$MQTT.rmsgs.foo.\x7fbad", "", &old("foo.\x7fbad", "bad")).await;
    drop((publisher, js));
    server.stop().await;
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    server.log_line("unsupported character 0x7f").await;
    sub.subscribe(&[("foo/+", 0)]).await;
    sub.message("foo/ok", "ok").await;
    sub.ping().await;
}
