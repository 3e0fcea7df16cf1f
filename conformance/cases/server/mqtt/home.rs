//! What home automation needs: retained discovery, births and wills, and state that survives a restart.

use crate::Cx;
use crate::cases::mqtt::{Client, Hello, broker};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/mqtt_ex_test_test.go",
    wire home_automation => [],
    not_applicable "TestXMQTTCompliance" =>
        "runs HiveMQ's command line program, which is not part of the repository",
    not_applicable "TestXMQTTRetainedMessages" =>
        "runs a load program of its own repository against clusters, and prints how long that took",
}

async fn home_automation(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "stream|$MQTT_rmsgs",
        "stream|$MQTT_sess",
        "stream|$MQTT_msgs"
    );
    let mut server = broker(&cx, "").await;
    let device = |id: &str| Hello::new(id).will("lamp/status", "offline", 1, true);
    let (mut lamp, _) = device("lamp").connect(&server).await;
    lamp.retain(1, "homeassistant/light/lamp/config", r#"{"name":"Lamp"}"#).await;
    lamp.retain(1, "lamp/status", "online").await;
    let (mut hub, _) = Hello::new("hub").keep().connect(&server).await;
    hub.subscribe(&[("homeassistant/#", 0), ("+/status", 1), ("lamp/state", 1)]).await;
    assert!(hub.message("homeassistant/light/lamp/config", r#"{"name":"Lamp"}"#).await.retain);
    let status = hub.message("lamp/status", "online").await;
    hub.ack(status.id).await;
    hub.ping().await;
    drop(lamp);
    let status = hub.message("lamp/status", "offline").await;
    hub.ack(status.id).await;
    hub.disconnect().await;
    // The hub is away; the lamp goes on, and the server restarts.
    let (mut lamp, _) = device("lamp").connect(&server).await;
    lamp.retain(1, "lamp/status", "online").await;
    lamp.publish(1, "lamp/state", "on").await;
    lamp.disconnect().await;
    server.stop().await;
    let server = broker(&cx, "").await;
    let (mut hub, present) = Hello::new("hub").keep().connect(&server).await;
    assert!(present);
    let mut came = Vec::new();
    while came.len() < 2 {
        let message = hub.any_message().await;
        hub.ack(message.id).await;
        came.push((message.topic, message.payload));
    }
    came.sort();
    let text = |topic: &str, payload: &str| (topic.to_owned(), payload.to_owned());
    assert_eq!(came, [text("lamp/state", "on"), text("lamp/status", "online")]);
    eventually(PATIENCE, async || {
        let mut late = Client::connect(&server, "late").await;
        late.subscribe(&[("lamp/status", 0)]).await;
        late.send(b"\xc0\0").await;
        let (first, body) = late.packet().await;
        first == 0x31 && body.ends_with(b"online")
    })
    .await;
}
