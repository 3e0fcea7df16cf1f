//! Sessions that move between this server and upstream's, and exchanges that a failure interrupts.

use serde_json::{Value, json};

use super::clusters::{anonymous, mqtt, persistent, receives, retains};
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::leafs::{joined, url};
use crate::cases::mqtt::{Client, Hello, broker, packet, publish};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    cluster a_store_goes_there_and_back => [],
    cluster a_live_session_goes_there_and_back => [],
    better a_release_that_cannot_be_stored => "mqtt-release-kept",
}

fn other(cx: &Cx) -> Cx {
    Cx::new(cx.target().other_or_skip())
}

/// Publishes with QoS 2 and packet identifier 9, without the PUBREL.
async fn begin(publisher: &mut Client, topic: &str, payload: &str) {
    publisher.send(&publish(4, topic, 9, payload)).await;
    publisher.expect(0x50).await;
}

async fn release(publisher: &mut Client) {
    publisher.send(&packet(0x62, &[0, 9])).await;
    publisher.expect(0x70).await;
}

async fn all_confirmed(server: &Server) {
    let mut js = Js::new(server).await;
    for stream in ["$MQTT_msgs", "$MQTT_out", "$MQTT_qos2in"] {
        eventually(PATIENCE, async || js.state(stream).await["messages"] == 0).await;
    }
}

async fn a_store_goes_there_and_back(cx: Cx) {
    crate::exercises!("gap_areas", "6.1", "6.3");
    let store = cx.dir().join("js");
    let config = format!("server_name: a\njetstream {{ store_dir: {store:?} }}\n{}", mqtt(""));
    for (life, cx) in [&cx, &other(&cx), &cx].into_iter().enumerate() {
        let mut server = cx.server(&config).await;
        let mut sub = persistent(&server, "sub", life > 0).await;
        let mut publisher = persistent(&server, "pub", life > 0).await;
        if life == 0 {
            sub.subscribe(&[("home/#", 2)]).await;
        } else {
            let before = (life - 1).to_string();
            receives(&mut sub, 1, "home/lamp", &before).await;
            retains(&server, &Hello::new(""), "home/lamp", &before).await;
            release(&mut publisher).await;
            let message = sub.message("home/door", &before).await;
            sub.complete(message.id).await;
        }
        sub.disconnect().await;
        all_confirmed(&server).await;
        publisher.retain(1, "home/lamp", life.to_string()).await;
        begin(&mut publisher, "home/door", &life.to_string()).await;
        server.stop().await;
    }
}

async fn a_live_session_goes_there_and_back(cx: Cx) {
    crate::exercises!("gap_areas", "6.1");
    let other = other(&cx);
    for (hub, leaf) in [(&cx, &other), (&other, &cx)] {
        let config = "server_name: hub\njetstream { store_dir: '{dir}/js', domain: HUB }
            leafnodes { listen: '127.0.0.1:-1' }\n";
        let hub = hub.server(&(mqtt("") + config)).await;
        let remote = url(&hub, "").await;
        let config = format!("server_name: leaf\nleafnodes {{ remotes: [{{url: '{remote}'}}] }}");
        let leaf = leaf.server(&(mqtt("js_domain: HUB") + &config)).await;
        hub.allow_lost_peers();
        leaf.allow_lost_peers();
        joined(&leaf, 1).await;
        let mut sub = persistent(&hub, "sub", false).await;
        sub.subscribe(&[("lamp", 1)]).await;
        for (to, from) in [(&leaf, &hub), (&hub, &leaf)] {
            let moved = persistent(to, "sub", true).await;
            std::mem::replace(&mut sub, moved).expect_closed().await;
            sub.ping().await;
            anonymous(from).await.publish(1, "lamp", "on").await;
            receives(&mut sub, 1, "lamp", "on").await;
            all_confirmed(&hub).await;
        }
    }
}

async fn a_release_that_cannot_be_stored(cx: Cx) {
    let server = broker(&cx, "").await;
    server.allow_errors("message size exceeds maximum allowed");
    let mut sub = anonymous(&server).await;
    sub.subscribe(&[("door", 1)]).await;
    let mut js = Js::new(&server).await;
    let mut config = js.ask("STREAM.INFO.$MQTT_msgs", Value::Null).await["config"].take();
    let mut limit = async |size: i64| {
        config["max_msg_size"] = json!(size);
        js.ask("STREAM.UPDATE.$MQTT_msgs", config.clone()).await;
    };
    limit(1).await;
    let mut publisher = persistent(&server, "pub", false).await;
    begin(&mut publisher, "door", "open").await;
    publisher.send(&packet(0x62, &[0, 9])).await;
    publisher.expect_closed().await;
    limit(-1).await;
    let mut publisher = persistent(&server, "pub", true).await;
    release(&mut publisher).await;
    release(&mut publisher).await;
    publisher.publish(1, "door", "shut").await;
    if !cx.on_upstream() {
        receives(&mut sub, 1, "door", "open").await;
    }
    receives(&mut sub, 1, "door", "shut").await;
}
