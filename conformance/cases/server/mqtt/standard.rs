//! Where this server follows the standard of MQTT 3.1.1, and upstream does not.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, broker_with, publish};
use serde_json::json;

crate::cases! {
    "server/mqtt_test.go",
    better unacked_messages_come_first_at_a_return => "mqtt-resend",
    better a_full_window_queues => "mqtt-window",
    better a_takeover_publishes_the_will => "mqtt-takeover-will",
    better blanks_and_stars_are_ordinary => "mqtt-topic-characters",
    better wildcards_are_whole_levels => "mqtt-partial-wildcards",
    better republished_messages_keep_their_qos => "mqtt-republished",
    better the_users_stream_is_asked_for_its_ack => "mqtt-user-stream",
    better a_nats_client_publishes_with_a_qos => "mqtt-from-nats",
    better version_5_is_accepted => "mqtt-5",
}

async fn unacked_messages_come_first_at_a_return(cx: Cx) {
    let server = broker(&cx, "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("t", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "t", "old").await;
    sub.message("t", "old").await;
    sub.disconnect().await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    publisher.publish(1, "t", "new").await;
    if !cx.on_upstream() {
        assert!(sub.message("t", "old").await.dup);
    }
    sub.message("t", "new").await;
}

async fn a_full_window_queues(cx: Cx) {
    let server = broker_with(&cx, "max_ack_pending: 1, ack_wait: '2s'", "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("a", 1), ("b", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "a", "first").await;
    let first = sub.message("a", "first").await;
    publisher.publish(1, "b", "second").await;
    sub.expect_nothing(std::time::Duration::from_millis(200)).await;
    sub.ack(first.id).await;
    // Upstream has dropped the first attempt.
    assert_eq!(sub.message("b", "second").await.dup, cx.on_upstream());
}

async fn a_takeover_publishes_the_will(cx: Cx) {
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("status", 0)]).await;
    let (mut old, _) =
        Hello::new("twice").will("status", "offline", 0, false).connect(&server).await;
    let mut new = Client::connect(&server, "twice").await;
    old.expect_closed().await;
    new.publish(0, "status", "online").await;
    if !cx.on_upstream() {
        sub.message("status", "offline").await;
    }
    sub.message("status", "online").await;
}

async fn republished_messages_keep_their_qos(cx: Cx) {
    let server = broker(&cx, "").await;
    let republish = json!({"src": "raw.>", "dest": "stored.>"});
    let stream = json!({"name": "RAW", "subjects": ["raw.>"], "republish": republish});
    let nats = server.client().await;
    nats.request("$JS.API.STREAM.CREATE.RAW", stream.to_string().into()).await.unwrap();
    let mut publisher = Client::connect(&server, "pub").await;
    let mut subs = [Client::connect(&server, "zero").await, Client::connect(&server, "one").await];
    for (qos, sub) in (0..).zip(&mut subs) {
        sub.subscribe(&[("stored/+", qos)]).await;
    }
    publisher.publish(1, "raw/1", "first").await;
    let [zero, one] = &mut subs;
    zero.message("stored/1", "first").await;
    if !cx.on_upstream() {
        assert_eq!(one.message("stored/1", "first").await.qos, 1);
    }
    publisher.publish(0, "raw/1", "second").await;
    for sub in &mut subs {
        sub.message("stored/1", "second").await;
    }
}

async fn the_users_stream_is_asked_for_its_ack(cx: Cx) {
    let server = broker(&cx, "").await;
    let nats = server.client().await;
    let stream = json!({"name": "RAW", "subjects": ["raw.>"]});
    nats.request("$JS.API.STREAM.CREATE.RAW", stream.to_string().into()).await.unwrap();
    let mut raw = Js::new(&server).await.raw;
    raw.send("SUB raw.1 2\r\n").await;
    raw.flush().await;
    Client::connect(&server, "pub").await.publish(1, "raw/1", "first").await;
    assert_eq!(raw.read_msg().await.reply.is_none(), cx.on_upstream());
}

async fn a_nats_client_publishes_with_a_qos(cx: Cx) {
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("cmd", 1)]).await;
    let (nats, mut headers) = (server.client().await, async_nats::HeaderMap::new());
    headers.insert("Nmqtt-Pub", "1");
    nats.publish_with_headers("cmd", headers, "first".into()).await.unwrap();
    if !cx.on_upstream() {
        assert_eq!(sub.message("cmd", "first").await.qos, 1);
    }
    nats.publish("cmd", "second".into()).await.unwrap();
    sub.message("cmd", "second").await;
}

async fn blanks_and_stars_are_ordinary(cx: Cx) {
    let server = broker(&cx, "").await;
    server.allow_errors("character not supported for MQTT topics");
    let mut client = Client::connect(&server, "me").await;
    let granted = client.subscribe(&[("s/*", 0), ("Living Room", 0)]).await;
    client.publish(0, "s/x", "matched").await;
    if cx.on_upstream() {
        assert_eq!(granted, [0, 0x80]);
        client.message("s/x", "matched").await;
        client.send(&publish(0, "Living Room", 0, "on")).await;
        return client.expect_closed().await;
    }
    for topic in ["s/*", "Living Room"] {
        client.publish(0, topic, "on").await;
        client.message(topic, "on").await;
    }
    let mut nats = server.raw_connected().await;
    nats.send("PUB Living/20Room 3\r\noff\r\n").await;
    client.message("Living Room", "off").await;
}

async fn wildcards_are_whole_levels(cx: Cx) {
    let server = broker(&cx, "").await;
    server.allow_errors("invalid topic");
    let mut client = Client::connect(&server, "me").await;
    let code = if cx.on_upstream() { 0 } else { 0x80 };
    assert_eq!(client.subscribe(&[("sport+", 0), ("sport/ten#", 0)]).await, [code; 2]);
}

async fn version_5_is_accepted(cx: Cx) {
    let server = broker(&cx, "").await;
    server.allow_errors("unacceptable protocol version of 5");
    let mut client = Client::tcp(crate::cases::mqtt::address(&server).await).await;
    client.send(b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x01a").await;
    assert_eq!(client.expect(0x20).await[1], u8::from(cx.on_upstream()));
}
