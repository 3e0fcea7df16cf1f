//! Where clients get more than from upstream.

use crate::Cx;
use crate::cases::mqtt::{Client, Hello, broker, with_mqtt};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/mqtt_test.go",
    better messages_are_counted => "mqtt-out-msgs",
    better retained_messages_of_the_server_are_hidden => "mqtt-retained-hidden",
    better retained_messages_survive_a_new_password => "mqtt-retained-password",
}

async fn messages_are_counted(cx: Cx) {
    let server = broker(&cx, "").await;
    let mut client = Client::connect(&server, "me").await;
    client.subscribe(&[("foo", 0)]).await;
    for payload in ["one", "two"] {
        client.publish(0, "foo", payload).await;
        client.message("foo", payload).await;
    }
    // The counters follow the write.
    eventually(PATIENCE, async || {
        let shown = &server.connz("mqtt_client=me").await["connections"][0];
        shown["in_msgs"] == 2 && shown["out_msgs"] == if cx.on_upstream() { 0 } else { 2 }
    })
    .await;
}

async fn retained_messages_of_the_server_are_hidden(cx: Cx) {
    let server = broker(&cx, "").await;
    let mut client = Client::connect(&server, "me").await;
    client.retain(1, "$status/one", "hidden").await;
    client.retain(1, "one", "seen").await;
    // The PUBACK may come before the server has indexed the message.
    super::clusters::retains(&server, &Hello::new(""), "one", "seen").await;
    client.subscribe(&[("#", 0)]).await;
    if cx.on_upstream() {
        let mut topics = [client.any_message().await.topic, client.any_message().await.topic];
        topics.sort();
        assert_eq!(topics, ["$status/one", "one"]);
    } else {
        client.message("one", "seen").await;
    }
    client.ping().await;
    client.subscribe(&[("$status/#", 0)]).await;
    client.message("$status/one", "hidden").await;
}

async fn retained_messages_survive_a_new_password(cx: Cx) {
    let config =
        |password: &str| with_mqtt(&format!("authorization {{ user: me, password: {password} }}"));
    let server = cx.server(&config("old")).await;
    let (mut client, _) = Hello::new("me").user("me", "old").connect(&server).await;
    client.retain(1, "foo", "msg").await;
    client.disconnect().await;
    // The server indexes a retained message a moment after its PUBACK.
    eventually(PATIENCE, async || {
        let (mut reader, _) = Hello::new("").user("me", "old").connect(&server).await;
        reader.subscribe(&[("foo", 0)]).await;
        reader.send(b"\xc0\0").await;
        let is_there = reader.packet().await.0 != 0xd0;
        if is_there {
            reader.packet().await;
        }
        reader.disconnect().await;
        is_there
    })
    .await;
    server.reload(&config("new")).await;
    let (mut client, _) = Hello::new("me").user("me", "new").connect(&server).await;
    client.subscribe(&[("foo", 0)]).await;
    if !cx.on_upstream() {
        client.message("foo", "msg").await;
    }
    client.ping().await;
}
