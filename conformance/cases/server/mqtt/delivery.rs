//! From publishers to subscribers, by MQTT and by NATS.

use std::time::Duration;

use serde_json::json;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, broker, broker_with};

crate::cases! {
    "server/mqtt_test.go",
    wire published_messages_are_acknowledged => ["TestMQTTPublish"],
    wire subscriptions_get_what_they_may => ["TestMQTTSubAck"],
    wire everybody_gets_a_message_once => ["TestMQTTPubSubMatrix", "TestMQTTSubQoS1"],
    wire subscribing_again_changes_the_qos => ["TestMQTTSubDups"],
    wire unsubscribing => ["TestMQTTUnsub"],
    wire streams_get_messages_too => [
        "TestMQTTSubWithNATSStream",
        "TestMQTTJetStreamRepublishAndQoS0Subscribers",
    ],
    wire mapped_subjects => ["TestMQTTSubjectMapping"],
    wire streams_have_subjects => ["TestMQTTStreamInfoReturnsNonEmptySubject"],
}

async fn published_messages_are_acknowledged(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBACK", "fact|nmqtt-pub header");
    let server = broker(&cx, "").await;
    let mut nats = Js::new(&server).await.raw;
    nats.send("SUB foo 2\r\n").await;
    nats.flush().await;
    let mut client = Client::connect(&server, "me").await;
    for qos in 0..3 {
        client.publish(qos, "foo", "msg").await;
        let came = nats.read_msg().await;
        let headers = format!("NATS/1.0\r\nNmqtt-Pub:{qos}\r\n\r\n");
        assert_eq!((came.headers, came.payload.as_str()), (Some(headers), "msg"));
    }
}

async fn subscriptions_get_what_they_may(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|SUBACK");
    let users = "authorization { users: [{ user: user, password: pass,
        permissions: { subscribe: [foo, bar, baz, 'foo.>'] } }] }";
    let server = broker(&cx, users).await;
    server.allow_errors(r#"Subscription Violation - Subject "other""#);
    server.allow_errors("a wildcard must be a whole level");
    let hello = crate::cases::mqtt::Hello::new("me").user("user", "pass");
    let (mut client, _) = hello.connect(&server).await;
    // The last one is no filter.
    let granted = client.subscribe(&[("foo", 0), ("bar", 1), ("baz", 2), ("foo/#/bar", 0)]).await;
    assert_eq!(granted, [0, 1, 2, 0x80]);
    assert_eq!(client.subscribe(&[("other", 0), ("foo/bar", 1)]).await, [0x80, 1]);
}

async fn everybody_gets_a_message_once(cx: Cx) {
    crate::exercises!("mqtt_surface", "subject|$MQTT.msgs.<subject>", "subject|$MQTT.sub.<nuid>");
    let server = broker(&cx, "").await;
    let mut nats = server.raw_connected().await;
    nats.send("SUB foo.bar 1\r\n").await;
    nats.flush().await;
    let mut qos0 = Client::connect(&server, "qos0").await;
    qos0.subscribe(&[("foo/bar", 0)]).await;
    let mut qos1 = Client::connect(&server, "qos1").await;
    qos1.subscribe(&[("foo/bar", 1)]).await;
    // Each of its subscriptions gets one.
    let mut twice = Client::connect(&server, "twice").await;
    twice.subscribe(&[("foo/#", 1), ("foo/bar", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    for (payload, published) in [("nats", None), ("mqtt 0", Some(0)), ("mqtt 1", Some(1))] {
        match published {
            None => {
                let len = payload.len();
                nats.send(format!("PUB foo.bar {len}\r\n{payload}\r\n")).await;
            }
            Some(qos) => publisher.publish(qos, "foo/bar", payload).await,
        }
        assert_eq!(nats.read_msg().await.payload, payload);
        assert_eq!(qos0.message("foo/bar", payload).await.qos, 0);
        let want = published.unwrap_or(0);
        let message = qos1.message("foo/bar", payload).await;
        assert_eq!(message.qos, want, "{payload}");
        let both =
            [twice.message("foo/bar", payload).await, twice.message("foo/bar", payload).await];
        assert_eq!(both.clone().map(|message| message.qos), [want; 2]);
        if want > 0 {
            assert_ne!(both[0].id, both[1].id);
            qos1.ack(message.id).await;
            twice.ack(both[0].id).await;
            twice.ack(both[1].id).await;
        }
    }
    for client in [&mut qos0, &mut qos1, &mut twice] {
        client.expect_nothing(Duration::from_millis(50)).await;
    }
    nats.flush().await;
}

async fn subscribing_again_changes_the_qos(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|SUBSCRIBE");
    let server = broker(&cx, "").await;
    let subscriptions =
        async || server.connz("mqtt_client=sub").await["connections"][0]["subscriptions"].clone();
    let mut publisher = Client::connect(&server, "pub").await;
    let mut sub = Client::connect(&server, "sub").await;
    assert_eq!(sub.subscribe(&[("foo", 1), ("foo", 0)]).await, [1, 0]);
    assert_eq!(sub.subscribe(&[("bar", 0)]).await, [0]);
    assert_eq!(sub.subscribe(&[("bar", 1)]).await, [1]);
    for (topic, qos) in [("foo", 0), ("bar", 1)] {
        publisher.publish(1, topic, "msg").await;
        let message = sub.message(topic, "msg").await;
        assert_eq!(message.qos, qos, "{topic}");
        if qos > 0 {
            sub.ack(message.id).await;
        }
    }
    // `foo/#` also means `foo`. Each with a consumer needs two subscriptions.
    sub.subscribe(&[("foo/#", 1)]).await;
    assert_eq!(subscriptions().await, 7);
    publisher.publish(0, "foo", "msg").await;
    sub.message("foo", "msg").await;
    sub.message("foo", "msg").await;
    sub.subscribe(&[("foo/#", 0)]).await;
    assert_eq!(subscriptions().await, 5);
    publisher.publish(0, "foo", "msg").await;
    sub.message("foo", "msg").await;
    sub.message("foo", "msg").await;
    sub.ping().await;
}

async fn unsubscribing(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|UNSUBSCRIBE", "packet|UNSUBACK");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo/bar", 0), ("foo/#", 0)]).await;
    for copies in [2, 1, 0] {
        publisher.publish(0, "foo/bar", "msg").await;
        publisher.ping().await;
        for _ in 0..copies {
            sub.message("foo/bar", "msg").await;
        }
        sub.ping().await;
        sub.unsubscribe(if copies == 2 { "foo/#" } else { "foo/bar" }).await;
    }
    sub.unsubscribe("never/subscribed").await;
}

async fn streams_get_messages_too(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_msgs");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo/bar", 1), ("again/#", 0)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    let mut js = Js::new(&server).await;
    let again = json!({"src": "foo.>", "dest": "again.>"});
    js.create("test", json!({"subjects": ["foo.>"], "republish": again})).await;
    js.raw.send("SUB bar 2\r\n").await;
    let consumer = json!({"stream_name": "test", "config": {
        "durable_name": "dur", "ack_policy": "explicit", "deliver_subject": "bar",
    }});
    js.ask("CONSUMER.DURABLE.CREATE.test.dur", consumer).await;
    js.send("foo.bar", "", "", "nats").await;
    for (payload, qos) in [("nats", 0), ("qos0", 0), ("qos1", 1)] {
        if payload != "nats" {
            publisher.publish(qos, "foo/bar", payload).await;
        }
        let consumed = js.raw.read_msg().await;
        assert_eq!((consumed.subject.as_str(), consumed.payload.as_str()), ("foo.bar", payload));
        let mut came = [sub.any_message().await, sub.any_message().await];
        came.sort_by_key(|message| message.topic.clone());
        let text = |message: &crate::cases::mqtt::Message| {
            (message.topic.clone(), message.payload.clone(), message.qos)
        };
        let want = [("again/bar".to_owned(), payload.to_owned(), 0)];
        assert_eq!(came[..1].iter().map(text).collect::<Vec<_>>(), want);
        assert_eq!(text(&came[1]), ("foo/bar".to_owned(), payload.to_owned(), qos));
        if qos > 0 {
            sub.ack(came[1].id).await;
        }
    }
    sub.expect_nothing(Duration::from_millis(50)).await;
}

async fn mapped_subjects(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|Nmqtt-Mapped");
    let server = broker(&cx, "mappings = { foo0: bar0, foo1: bar1 }").await;
    let mut js = Js::new(&server).await;
    for qos in [0, 1] {
        let (from, to) = (format!("foo{qos}"), format!("bar{qos}"));
        let mut sub = Client::connect(&server, "sub").await;
        sub.subscribe(&[(&to, qos)]).await;
        let mut publisher = Client::connect(&server, "pub").await;
        js.send(&from, "", "", "nats").await;
        assert_eq!(sub.message(&to, "nats").await.qos, 0);
        for published in [0, 1] {
            publisher.publish(published, &from, "plain").await;
            publisher.retain(published, &from, "retained").await;
            for payload in ["plain", "retained"] {
                let message = sub.message(&to, payload).await;
                assert_eq!((message.qos, message.retain), (published.min(qos), false));
            }
        }
        publisher.disconnect().await;
        for will_qos in [0, 1] {
            let hello = crate::cases::mqtt::Hello::new("dies").will(&from, "will", will_qos, false);
            let (mut dies, _) = hello.connect(&server).await;
            dies.ping().await;
            drop(dies);
            assert_eq!(sub.message(&to, "will").await.qos, will_qos.min(qos));
        }
        // One message, one retained one and the will.
        let stored = if qos == 0 { 0 } else { 3 };
        assert_eq!(js.state("$MQTT_msgs").await["messages"], stored);
        let mut late = Client::connect(&server, "late").await;
        late.subscribe(&[(&to, 0)]).await;
        assert!(late.message(&to, "retained").await.retain);
        sub.disconnect().await;
    }
}

async fn streams_have_subjects(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "stream|$MQTT_msgs",
        "stream|$MQTT_rmsgs",
        "stream|$MQTT_sess",
        "stream|$MQTT_qos2in",
        "stream|$MQTT_out"
    );
    let server = broker_with(&cx, "stream_replicas: 1", "").await;
    Client::connect(&server, "me").await.disconnect().await;
    let mut js = Js::new(&server).await;
    for (name, subject, retention, discard, max) in [
        ("$MQTT_msgs", "$MQTT.msgs.>", "interest", "old", -1),
        ("$MQTT_rmsgs", "$MQTT.rmsgs.>", "limits", "old", 1),
        ("$MQTT_sess", "$MQTT.sess.>", "limits", "old", 1),
        ("$MQTT_qos2in", "$MQTT.qos2.in.>", "limits", "new", 1),
        ("$MQTT_out", "$MQTT.out.>", "interest", "old", -1),
    ] {
        let config = js.ask(&format!("STREAM.INFO.{name}"), json!(null)).await["config"].take();
        let want = json!([[subject], retention, discard, max, "file", 1]);
        let got = json!([
            config["subjects"],
            config["retention"],
            config["discard"],
            config["max_msgs_per_subject"],
            config["storage"],
            config["num_replicas"],
        ]);
        assert_eq!(got, want, "{name}");
    }
}
