//! Wills: what others learn if a connection breaks.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire a_broken_connection_has_a_will => ["TestMQTTWill"],
    wire wills_may_be_retained => ["TestMQTTWillRetain"],
}

async fn a_broken_connection_has_a_will(cx: Cx) {
    crate::exercises!("gap_areas", "6.2");
    crate::exercises!(
        "mqtt_surface",
        "close condition|will on abnormal close",
        "packet|DISCONNECT"
    );
    let server = broker(&cx, "").await;
    let mut nats = server.raw_connected().await;
    nats.send("SUB will.topic 1\r\n").await;
    nats.flush().await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("will/#", 2)]).await;
    for qos in 0..3 {
        let hello = Hello::new("dies").will("will/topic", "bye", qos, false);
        let (polite, _) = hello.clone().connect(&server).await;
        polite.disconnect().await;
        let (mut dies, _) = hello.connect(&server).await;
        dies.ping().await;
        drop(dies);
        let message = sub.message("will/topic", "bye").await;
        assert_eq!((message.qos, message.retain), (qos, false));
        match qos {
            0 => {}
            1 => sub.ack(message.id).await,
            _ => sub.complete(message.id).await,
        }
        assert_eq!(nats.read_msg().await.payload, "bye");
        sub.ping().await;
        nats.flush().await;
    }
}

async fn wills_may_be_retained(cx: Cx) {
    crate::exercises!("mqtt_surface", "close condition|will on abnormal close");
    let server = broker(&cx, "").await;
    let mut js = Js::new(&server).await;
    for (published, subscribed) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let topic = format!("will/{published}{subscribed}");
        let mut sub = Client::connect(&server, "sub").await;
        sub.subscribe(&[(&topic, subscribed)]).await;
        let hello = Hello::new("dies").will(&topic, "bye", published, true);
        let (mut dies, _) = hello.connect(&server).await;
        dies.ping().await;
        drop(dies);
        let want = published.min(subscribed);
        let message = sub.message(&topic, "bye").await;
        assert_eq!((message.qos, message.retain), (want, false));
        let subject = topic.replace('/', ".");
        eventually(PATIENCE, async || {
            let last = serde_json::json!({"last_by_subj": format!("$MQTT.rmsgs.{subject}")});
            js.try_ask("STREAM.MSG.GET.$MQTT_rmsgs", last).await["message"].is_object()
        })
        .await;
        let mut late = Client::connect(&server, "late").await;
        late.subscribe(&[(&topic, subscribed)]).await;
        let message = late.message(&topic, "bye").await;
        assert_eq!((message.qos, message.retain), (want, true));
        sub.disconnect().await;
        late.disconnect().await;
    }
}
