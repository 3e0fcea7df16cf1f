//! Many messages of one publisher in flight, and stored ones that are gone or unreadable.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, packet, publish};
use serde_json::{Value, json};

crate::cases! {
    "server/mqtt_test.go",
    wire acks_keep_their_order => [],
    wire acks_end_at_a_message_that_cannot_be_stored => [],
    wire what_is_gone_already_is_no_error => [],
    wire a_released_message_has_an_id => [],
    wire an_unreadable_message_is_not_released => [],
}

async fn acks_keep_their_order(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBACK", "packet|PUBREC", "packet|PUBCOMP");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("t", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    let all = |packet: &dyn Fn(u16) -> Vec<u8>| (1..=100).flat_map(packet).collect::<Vec<u8>>();
    for (packets, answer, is_published) in [
        (all(&|id| publish(2, "t", id, id.to_string())), 0x40, true),
        (all(&|id| publish(4, "t", id, id.to_string())), 0x50, false),
        (all(&|id| packet(0x62, &id.to_be_bytes())), 0x70, true),
    ] {
        publisher.send(&packets).await;
        for id in 1..=100_u16 {
            assert_eq!(publisher.expect(answer).await, id.to_be_bytes());
            if is_published {
                sub.message("t", &id.to_string()).await;
            }
        }
    }
}

async fn acks_end_at_a_message_that_cannot_be_stored(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBACK");
    let server = broker(&cx, "").await;
    server.allow_errors("message size exceeds maximum allowed");
    let mut publisher = Client::connect(&server, "pub").await;
    let mut js = Js::new(&server).await;
    let mut config = js.ask("STREAM.INFO.$MQTT_msgs", Value::Null).await["config"].take();
    config["max_msg_size"] = json!(100);
    js.ask("STREAM.UPDATE.$MQTT_msgs", config).await;
    let packets =
        [publish(2, "t", 1, ""), publish(2, "t", 2, "x".repeat(100)), publish(2, "t", 3, "")];
    publisher.send(&packets.concat()).await;
    assert_eq!(publisher.expect(0x40).await, [0, 1]);
    publisher.expect_closed().await;
}

async fn what_is_gone_already_is_no_error(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_qos2in", "stream|$MQTT_sess");
    let server = broker(&cx, "").await;
    let (mut publisher, _) = Hello::new("pub").keep().connect(&server).await;
    publisher.send(&publish(4, "t", 1, "held")).await;
    publisher.expect(0x50).await;
    let mut js = Js::new(&server).await;
    js.ask("STREAM.PURGE.$MQTT_qos2in", Value::Null).await;
    publisher.send(&packet(0x62, &[0, 1])).await;
    publisher.expect(0x70).await;
    publisher.disconnect().await;
    js.ask("STREAM.PURGE.$MQTT_sess", Value::Null).await;
    Client::connect(&server, "pub").await.ping().await;
}

async fn a_released_message_has_an_id(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_msgs");
    let server = broker(&cx, "").await;
    let mut nats = Js::new(&server).await.raw;
    nats.send("SUB $MQTT.msgs.t 2\r\n").await;
    nats.flush().await;
    Client::connect(&server, "pub").await.publish(2, "t", "once").await;
    let headers = nats.read_msg().await.headers;
    assert_eq!(headers.as_deref(), Some("NATS/1.0\r\nNmqtt-Pub:2\r\nNats-Msg-Id:q2-1\r\n\r\n"));
}

async fn an_unreadable_message_is_not_released(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_qos2in");
    let server = broker(&cx, "").await;
    server.allow_errors("invalid message in QoS2 PUBREL stream");
    let (mut publisher, _) = Hello::new("pub").keep().connect(&server).await;
    Js::new(&server).await.publish("$MQTT.qos2.in.pub.9", "", "no headers").await;
    publisher.send(&packet(0x62, &[0, 9])).await;
    // This server also sends a PUBCOMP, so that the client does not try again.
    server.log_line("invalid message in QoS2 PUBREL stream").await;
    server.closed_for("Protocol Violation").await;
}
