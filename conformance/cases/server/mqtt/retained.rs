//! Retained messages.

use std::time::Duration;

use serde_json::json;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, broker_with};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire later_subscribers_get_the_last_one => ["TestMQTTPublishRetain", "TestMQTTRetainFlag"],
    wire they_survive_a_restart => ["TestMQTTPersistRetainedMsg", "TestMQTTRestoreRetainedMsgs"],
    wire they_come_after_the_answer => ["TestMQTTSubRetainedRace"],
    wire updates_do_not_mix => ["TestMQTTRetainedNoMsgBodyCorruption"],
    wire one_that_is_gone_is_forgotten => ["TestMQTTRetainedMsgRemovedFromMapIfNotInStream"],
    wire qos_2_may_be_refused => ["TestMQTTQoS2RetainedReject"],
    not_applicable "TestMQTTRetainedMsgCleanup" =>
        "looks for a message in upstream's cache after its time; the server has no such cache",
}

/// What a new subscriber gets at once; `None` for nothing.
async fn kept(server: &Server, filter: &str, qos: u8) -> Option<(String, u8)> {
    let mut client = Client::connect(server, "reader").await;
    client.subscribe(&[(filter, qos)]).await;
    client.send(b"\xc0\0").await;
    let (first, body) = client.packet().await;
    if first == 0xd0 {
        client.disconnect().await;
        return None;
    }
    assert_eq!(first & 0xf1, 0x31, "a retained message");
    let topic = usize::from(u16::from_be_bytes([body[0], body[1]]));
    let payload = &body[2 + topic + if first & 6 > 0 { 2 } else { 0 }..];
    Some((String::from_utf8_lossy(payload).into_owned(), first >> 1 & 3))
}

async fn later_subscribers_get_the_last_one(cx: Cx) {
    crate::exercises!("gap_areas", "6.5");
    crate::exercises!("mqtt_surface", "stream|$MQTT_rmsgs", "subject|$MQTT.rmsgs.<subject>");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    let large = "0123456789abcdef".repeat(8192);
    let reads = async |want: Option<&str>| {
        eventually(PATIENCE, async || {
            kept(&server, "foo/#", 1).await.map(|(payload, _)| payload).as_deref() == want
        })
        .await;
    };
    publisher.retain(0, "foo", &large).await;
    publisher.ping().await;
    reads(Some(&large)).await;
    publisher.retain(0, "foo", "retained").await;
    publisher.ping().await;
    reads(Some("retained")).await;
    publisher.publish(0, "foo", "not retained").await;
    publisher.ping().await;
    reads(Some("retained")).await;
    // Those who are there get it as any other message.
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 0)]).await;
    assert!(sub.message("foo", "retained").await.retain);
    publisher.retain(0, "foo", "next").await;
    assert!(!sub.message("foo", "next").await.retain);
    publisher.retain(0, "foo", "").await;
    assert!(!sub.message("foo", "").await.retain);
    reads(None).await;
}

async fn they_survive_a_restart(cx: Cx) {
    crate::exercises!("mqtt_surface", "consumer|$MQTT_rmsgs_<nuid>");
    let mut server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    for (qos, topic, payload) in [
        (1, "moo/foo", "foo1"),
        (1, "moo/foo", "foo2"),
        (1, "moo/bar", "bar1"),
        (0, "moo/baz", "baz1"),
    ] {
        publisher.retain(qos, topic, payload).await;
    }
    publisher.retain(1, "moo/bar", "").await;
    publisher.disconnect().await;
    let mut js = Js::new(&server).await;
    eventually(PATIENCE, async || js.state("$MQTT_rmsgs").await["messages"] == 2).await;
    server.stop().await;

    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.ping().await;
    // The server learns of them when its first client connects.
    eventually(PATIENCE, async || kept(&server, "moo/baz", 0).await.is_some()).await;
    for filters in
        [&[("moo/foo", 1), ("moo/baz", 1), ("moo/bar", 1)][..], &[("moo/+", 1)], &[("moo/#", 1)]]
    {
        sub.subscribe(filters).await;
        let mut came = [sub.any_message().await, sub.any_message().await];
        came.sort_by_key(|message| message.topic.clone());
        let [from_baz, from_foo] = came;
        assert_eq!(
            (from_baz.topic.as_str(), from_baz.payload.as_str(), from_baz.qos),
            ("moo/baz", "baz1", 0)
        );
        assert_eq!(
            (from_foo.topic.as_str(), from_foo.payload.as_str(), from_foo.qos),
            ("moo/foo", "foo2", 1)
        );
        assert!(from_baz.retain && from_foo.retain && !from_foo.dup);
        sub.ack(from_foo.id).await;
        sub.ping().await;
    }
}

async fn they_come_after_the_answer(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|SUBACK");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    let mut all = Client::connect(&server, "all").await;
    all.subscribe(&[("#", 0)]).await;
    publisher.retain(2, "/bar", "msg").await;
    assert_eq!(all.message("/bar", "msg").await.qos, 0);
    eventually(PATIENCE, async || kept(&server, "/bar", 0).await.is_some()).await;
    for filter in ["#", "/bar", "/+", "/#"] {
        for qos in 0..3 {
            let mut sub = Client::connect(&server, "sub").await;
            assert_eq!(sub.subscribe(&[(filter, qos)]).await, [qos]);
            let message = sub.message("/bar", "msg").await;
            assert_eq!((message.qos, message.retain), (qos, true), "{filter}");
            match qos {
                0 => {}
                1 => sub.ack(message.id).await,
                _ => sub.complete(message.id).await,
            }
            sub.ping().await;
            sub.disconnect().await;
        }
    }
}

async fn updates_do_not_mix(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "fact|Nmqtt-RTopic, Nmqtt-ROrigin, Nmqtt-RFlags, Nmqtt-RSource"
    );
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.retain(0, "foo/bar", "retained 1").await;
    publisher.ping().await;
    // As another server would store it.
    let headers = "Nmqtt-ROrigin: XXXXXXXX\r\nNmqtt-RTopic: foo/bar\r\nNmqtt-RFlags: 1\r\n";
    let mut js = Js::new(&server).await;
    for n in 0..200 {
        let payload = format!("retained {}", "x".repeat(1 + n % 7));
        js.publish("$MQTT.rmsgs.foo.bar", headers, &payload).await;
        if n % 10 == 0 {
            let read = kept(&server, "foo/#", 0).await;
            let (read, _) = read.expect("there always is one");
            let rest = read.strip_prefix("retained ").expect("a whole message");
            assert!(rest == "1" || rest.bytes().all(|b| b == b'x'), "{read:?}");
        }
    }
}

async fn one_that_is_gone_is_forgotten(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_rmsgs");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.retain(1, "foo", "msg").await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.extent("$MQTT_rmsgs").await, [1, 1, 1]);
    js.ask("STREAM.MSG.DELETE.$MQTT_rmsgs", json!({"seq": 1})).await;
    assert_eq!(kept(&server, "foo", 0).await, None);
    server.log_line("no message found").await;
    let from = server.log().len();
    assert_eq!(kept(&server, "foo", 0).await, None);
    let log = server.log();
    assert!(!log[from..].contains("no message found"), "asked for again: {}", &log[from..]);
}

async fn qos_2_may_be_refused(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|reject_qos2_publish");
    let mut server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.retain(2, "foo", "qos2").await;
    publisher.retain(1, "bar", "qos1").await;
    publisher.disconnect().await;
    server.stop().await;
    let server = broker_with(&cx, "reject_qos2_publish: true", "").await;
    let (mut first, _) = Hello::new("first").connect(&server).await;
    first.ping().await;
    eventually(PATIENCE, async || kept(&server, "bar/#", 2).await == Some(("qos1".to_owned(), 1)))
        .await;
    let mut sub = Client::connect(&server, "sub").await;
    assert_eq!(sub.subscribe(&[("foo/#", 2)]).await, [2]);
    sub.expect_nothing(Duration::from_millis(50)).await;
}
