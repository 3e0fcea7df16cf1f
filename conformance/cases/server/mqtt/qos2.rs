//! Messages that arrive exactly once.

use std::time::Duration;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, broker_with, packet, publish};

crate::cases! {
    "server/mqtt_test.go",
    wire each_subscription_has_its_own_qos => ["TestMQTTSubQoS2"],
    wire sessions_with_qos_2_go_on => ["TestMQTTSubQoS2Restart"],
    wire repeated_messages_count_once => ["TestMQTTQoS2RejectPublishDuplicates"],
    wire unconfirmed_messages_come_again => ["TestMQTTQoS2RetriesPublish"],
    wire unconfirmed_releases_come_again => ["TestMQTTQoS2RetriesPubRel"],
    wire another_connection_may_release => [
        "TestMQTTQoS2PubRelResumedSessionDelivery",
        "TestMQTTNatsHeaderFlags",
    ],
    wire publishing_may_be_refused => ["TestMQTTQoS2PubReject", "TestMQTTQoS2WillReject"],
    wire subscribing_may_be_downgraded => ["TestMQTTQoS2SubDowngrade"],
    not_applicable "TestMQTTQoS2InflightMsgsDeliveredAfterUnsubscribe" => "skips itself as flaky",
}

async fn each_subscription_has_its_own_qos(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBREC", "packet|PUBREL", "packet|PUBCOMP");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    let mut sub = Client::connect(&server, "sub").await;
    let granted = sub.subscribe(&[("foo/#", 0), ("foo/bar/#", 1), ("foo/bar/baz", 2)]).await;
    assert_eq!(granted, [0, 1, 2]);
    for (published, want) in [(0, [0, 0, 0]), (1, [0, 1, 1]), (2, [0, 1, 2])] {
        publisher.publish(published, "foo/bar/baz", "msg").await;
        let mut came = Vec::new();
        for _ in 0..3 {
            came.push(sub.message("foo/bar/baz", "msg").await);
        }
        came.sort_by_key(|message| message.qos);
        assert_eq!(came.iter().map(|message| message.qos).collect::<Vec<_>>(), want);
        for message in came {
            match message.qos {
                0 => {}
                1 => sub.ack(message.id).await,
                _ => sub.complete(message.id).await,
            }
        }
    }
}

async fn sessions_with_qos_2_go_on(cx: Cx) {
    crate::exercises!("mqtt_surface", "consumer|$MQTT_PUBREL_<client id hash>");
    let server = broker(&cx, "").await;
    let (mut sub, present) = Hello::new("sub").keep().connect(&server).await;
    assert!(!present);
    sub.subscribe(&[("foo/bar", 2), ("foo/+", 2)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    for payload in ["msg1", "msg2", "msg3"] {
        if payload == "msg2" {
            sub.disconnect().await;
            publisher.publish(2, "foo/bar", payload).await;
            let again = Hello::new("sub").keep().connect(&server).await;
            assert!(again.1, "the session was kept");
            sub = again.0;
        } else {
            publisher.publish(2, "foo/bar", payload).await;
        }
        let both = [sub.message("foo/bar", payload).await, sub.message("foo/bar", payload).await];
        for message in both {
            assert_eq!(message.qos, 2);
            sub.complete(message.id).await;
        }
        sub.expect_nothing(Duration::from_millis(50)).await;
    }
}

async fn repeated_messages_count_once(cx: Cx) {
    crate::exercises!("mqtt_surface", "subject|$MQTT.qos2.in.<client id hash>.<packet id>");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 2)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    let id = 444_u16.to_be_bytes();
    for (flags, payload) in [(4, "data1"), (0xc, "data2"), (4, "data3")] {
        publisher.send(&publish(flags, "foo", 444, payload)).await;
    }
    for _ in 0..3 {
        assert_eq!(publisher.expect(0x50).await, id);
    }
    for _ in 0..3 {
        publisher.send(&packet(0x62, &id)).await;
    }
    for _ in 0..3 {
        assert_eq!(publisher.expect(0x70).await, id);
    }
    let message = sub.message("foo", "data1").await;
    sub.complete(message.id).await;
    // Then the identifier is free for another message.
    publisher.send(&publish(4, "foo", 444, "data4")).await;
    assert_eq!(publisher.expect(0x50).await, id);
    publisher.send(&packet(0x62, &id)).await;
    assert_eq!(publisher.expect(0x70).await, id);
    let message = sub.message("foo", "data4").await;
    sub.complete(message.id).await;
    sub.expect_nothing(Duration::from_millis(50)).await;
}

async fn unconfirmed_messages_come_again(cx: Cx) {
    crate::exercises!("gap_areas", "6.3");
    crate::exercises!("mqtt_surface", "config|ack_wait");
    let server = broker_with(&cx, "ack_wait: '100ms'", "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 2)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(2, "foo", "data").await;
    let first = sub.message("foo", "data").await;
    assert!(!first.dup);
    for _ in 0..2 {
        let again = sub.message("foo", "data").await;
        assert_eq!((again.id, again.dup), (first.id, true));
    }
    sub.send(&packet(0x50, &first.id.to_be_bytes())).await;
    // Another copy may have been under way.
    let mut answer = sub.packet().await;
    while answer.0 & 0xf0 == 0x30 {
        answer = sub.packet().await;
    }
    assert_eq!(answer, (0x62, first.id.to_be_bytes().to_vec()));
    sub.send(&packet(0x70, &first.id.to_be_bytes())).await;
    sub.ping().await;
    sub.expect_nothing(Duration::from_millis(250)).await;
}

async fn unconfirmed_releases_come_again(cx: Cx) {
    crate::exercises!("mqtt_surface", "subject|$MQTT.out.pubrel.<client id hash>");
    let server = broker_with(&cx, "ack_wait: '100ms'", "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 2)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(2, "foo", "data").await;
    let message = sub.message("foo", "data").await;
    let id = message.id.to_be_bytes();
    sub.send(&packet(0x50, &id)).await;
    for _ in 0..3 {
        assert_eq!(sub.expect(0x62).await, id);
    }
    sub.send(&packet(0x70, &id)).await;
    sub.ping().await;
    sub.expect_nothing(Duration::from_millis(250)).await;
}

async fn another_connection_may_release(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_qos2in");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 1)]).await;
    let (mut publisher, _) = Hello::new("pub").keep().connect(&server).await;
    let id = 7_u16.to_be_bytes();
    publisher.send(&publish(5, "foo", 7, "m")).await;
    assert_eq!(publisher.expect(0x50).await, id);
    publisher.disconnect().await;
    sub.ping().await;
    let (mut publisher, present) = Hello::new("pub").keep().connect(&server).await;
    assert!(present);
    for _ in 0..2 {
        // The second time there is nothing to publish.
        publisher.send(&packet(0x62, &id)).await;
        assert_eq!(publisher.expect(0x70).await, id);
    }
    let message = sub.message("foo", "m").await;
    assert_eq!((message.qos, message.retain), (1, false));
    sub.ack(message.id).await;
    sub.expect_nothing(Duration::from_millis(50)).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.state("$MQTT_rmsgs").await["messages"], 1);
    let mut late = Client::connect(&server, "late").await;
    late.subscribe(&[("foo", 1)]).await;
    let message = late.message("foo", "m").await;
    assert_eq!((message.qos, message.retain), (1, true));
}

async fn publishing_may_be_refused(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|reject_qos2_publish", "connack code|0x10");
    let server = broker_with(&cx, "reject_qos2_publish: true", "").await;
    server.allow_errors("QoS=2 is disabled for PUBLISH messages");
    server.allow_errors("server does not accept QoS2 for Will messages");
    let mut client = Client::connect(&server, "me").await;
    client.publish(1, "foo", "msg").await;
    client.send(&publish(4, "foo", 2, "msg")).await;
    client.expect_closed().await;
    let (mut client, code, _) = Hello::new("me").will("foo", "bye", 2, false).answer(&server).await;
    assert_eq!(code, 0x10);
    client.expect_closed().await;
}

async fn subscribing_may_be_downgraded(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|downgrade_qos2_subscribe");
    let server = broker_with(&cx, "downgrade_qos2_subscribe: true", "").await;
    let mut client = Client::connect(&server, "me").await;
    assert_eq!(client.subscribe(&[("bar", 1), ("baz", 2)]).await, [1, 1]);
    server.log_line("Downgrading subscription QoS2 to QoS1 for \"baz\", as configured").await;
}
