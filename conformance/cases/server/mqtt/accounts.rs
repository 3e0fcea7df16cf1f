//! Messages between accounts.

use std::time::Duration;

use serde_json::json;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire imported_streams => ["TestMQTTImportExport"],
    wire imported_services => ["TestMQTTSubjectMappingWithImportExport"],
    wire subjects_of_their_own => ["TestMQTTMappingsQoS0"],
    wire retained_messages_of_another_account => ["TestMQTTCrossAccountRetain"],
    better every_deletion_reaches_a_source => "mqtt-delete-markers",
}

async fn connect(server: &Server, id: &str, user: &str) -> Client {
    Hello::new(id).user(user, "pwd").connect(server).await.0
}

async fn imported_streams(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBLISH");
    let accounts = "accounts {
        org {
            jetstream: enabled
            users: [{user: org, password: pwd}]
            imports: [{stream: {account: device, subject: foo}, prefix: org}]
        }
        device {
            users: [{user: device, password: pwd}]
            exports: [{stream: foo}]
        }
    }
    no_auth_user: device";
    let server = broker(&cx, accounts).await;
    let mut subs = Vec::new();
    for qos in [0, 1] {
        let mut sub = connect(&server, &format!("sub{qos}"), "org").await;
        assert_eq!(sub.subscribe(&[("org/foo", qos)]).await, [qos]);
        subs.push(sub);
    }
    let mut nats = server.raw_connected().await;
    nats.send("PUB foo 3\r\nmsg\r\n").await;
    nats.flush().await;
    for sub in &mut subs {
        assert_eq!(sub.message("org/foo", "msg").await.qos, 0);
    }
}

async fn imported_services(cx: Cx) {
    crate::exercises!("mqtt_surface", "subject|$MQTT.msgs.<subject>");
    let accounts = "accounts {
        A {
            jetstream: enabled
            users: [{user: a, password: pwd}]
            mappings: { bar: foo }
            exports: [{service: bar}]
        }
        B {
            jetstream: enabled
            users: [{user: b, password: pwd}]
            mappings: { foo: bar }
            imports: [{service: {account: A, subject: bar}}]
        }
    }";
    let server = broker(&cx, accounts).await;
    let mut subs = Vec::new();
    for (user, topic, gets_it) in
        [("a", "foo", true), ("a", "bar", false), ("b", "foo", false), ("b", "bar", true)]
    {
        for qos in [0, 1] {
            let mut sub = connect(&server, &format!("{user}{topic}{qos}"), user).await;
            assert_eq!(sub.subscribe(&[(topic, qos)]).await, [qos]);
            subs.push((sub, topic, qos, gets_it));
        }
    }
    let mut publisher = connect(&server, "pub", "b").await;
    let mut b = Js::with(&server, json!({"user": "b", "pass": "pwd"})).await;
    for (payload, published) in [("nats", None), ("mqtt0", Some(0)), ("mqtt1", Some(1))] {
        match published {
            None => b.send("foo", "", "", payload).await,
            Some(qos) => publisher.publish(qos, "foo", payload).await,
        }
        for (sub, topic, qos, _) in subs.iter_mut().filter(|sub| sub.3) {
            let message = sub.message(topic, payload).await;
            assert_eq!(message.qos, published.unwrap_or(0).min(*qos), "{topic} {payload}");
        }
        for (sub, ..) in subs.iter_mut().filter(|sub| !sub.3) {
            sub.expect_nothing(Duration::from_millis(20)).await;
        }
    }
    // Each account has stored the last message for its own subscriber.
    let mut a = Js::with(&server, json!({"user": "a", "pass": "pwd"})).await;
    for (js, subject) in [(&mut a, "$MQTT.msgs.foo"), (&mut b, "$MQTT.msgs.bar")] {
        assert_eq!(js.stored("$MQTT_msgs", 1).await.expect("a message").subject, subject);
        assert_eq!(js.extent("$MQTT_msgs").await, [1, 1, 1]);
    }
}

async fn subjects_of_their_own(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|Nmqtt-Mapped");
    let accounts = "accounts {
        A {
            jetstream: enabled, users: [{user: a, password: pwd}]
            exports: [{stream: 'foo.>'}], mappings: { 'baz.>': 'bazz.>' }
        }
        B {
            jetstream: enabled, users: [{user: b, password: pwd}]
            imports: [{stream: {account: A, subject: 'foo.>'}, to: 'bar.>'}]
        }
        C {
            jetstream: enabled, users: [{user: c, password: pwd}]
            imports: [{stream: {account: A, subject: 'foo.>'}, to: 'baz.>'}]
        }
    }";
    let server = broker(&cx, accounts).await;
    let mut own = connect(&server, "own", "a").await;
    own.subscribe(&[("#", 0)]).await;
    let mut publisher = connect(&server, "pub", "a").await;
    publisher.retain(0, "baz/x", "msg1").await;
    own.message("bazz/x", "msg1").await;
    let mut subs = Vec::new();
    for (user, level) in [("b", "bar"), ("c", "baz")] {
        for wildcard in ["#", "+"] {
            let mut sub = connect(&server, &format!("{user}{}", subs.len()), user).await;
            sub.subscribe(&[(&format!("{level}/{wildcard}"), 0)]).await;
            subs.push((sub, format!("{level}/x")));
        }
    }
    publisher.retain(0, "foo/x", "msg2").await;
    publisher.retain(0, "foo/x", "msg3").await;
    for (sub, topic) in &mut subs {
        assert!(!sub.message(topic, "msg2").await.retain);
        assert!(!sub.message(topic, "msg3").await.retain);
        sub.ping().await;
    }
}

/// What a new subscriber gets at once; empty for nothing.
async fn kept(server: &Server, user: &str, topic: &str) -> String {
    let mut client = connect(server, "", user).await;
    client.subscribe(&[(topic, 0)]).await;
    client.send(b"\xc0\0").await;
    let (first, body) = client.packet().await;
    if first == 0xd0 {
        return String::new();
    }
    String::from_utf8_lossy(&body[2 + topic.len()..]).into_owned()
}

async fn retain(server: &Server, user: &str, topic: &str, payload: &str) {
    connect(server, "", user).await.retain(1, topic, payload).await;
}

#[track_caller]
fn reads(server: &Server, user: &str, topic: &str, want: &str) -> impl Future<Output = ()> {
    eventually(PATIENCE, async move || kept(server, user, topic).await == want)
}

/// A server whose account B sources the retained messages of A. A's `foo/x` is B's `foobar/x`.
async fn sourcing_retained(cx: &Cx) -> Server {
    let accounts = "accounts {
        A {
            jetstream: enabled, users: [{user: a, password: pwd}]
            exports: [{stream: 'foo.>'}, {service: '$JS.API.>', response_type: stream}, {stream: 'a2b.>'}]
        }
        B {
            jetstream: enabled, users: [{user: b, password: pwd}]
            imports: [
                {stream: {account: A, subject: 'foo.>'}, to: 'foobar.>'}
                {service: {account: A, subject: '$JS.API.>'}, to: 'A.$JS.API.>'}
                {stream: {account: A, subject: 'a2b.>'}}
            ]
        }
    }";
    let server = broker(cx, accounts).await;
    connect(&server, "first", "b").await.disconnect().await;
    retain(&server, "a", "foo/x", "in A").await;
    let mut js = Js::with(&server, json!({"user": "b", "pass": "pwd"})).await;
    let mut config = js.ask("STREAM.INFO.$MQTT_rmsgs", json!(null)).await["config"].take();
    config["sources"] = json!([{
        "name": "$MQTT_rmsgs",
        "external": {"api": "A.$JS.API", "deliver": "a2b"},
        "subject_transforms": [{"src": "$MQTT.rmsgs.foo.>", "dest": "$MQTT.rmsgs.foobar.>"}],
    }]);
    js.ask("STREAM.UPDATE.$MQTT_rmsgs", config).await;
    server
}

async fn retained_messages_of_another_account(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_rmsgs");
    let server = sourcing_retained(&cx).await;
    reads(&server, "a", "foo/x", "in A").await;
    reads(&server, "b", "foobar/x", "in A").await;
    retain(&server, "b", "foobar/x", "in B").await;
    reads(&server, "b", "foobar/x", "in B").await;
    reads(&server, "a", "foo/x", "in A").await;
    retain(&server, "a", "foo/x", "in A again").await;
    reads(&server, "b", "foobar/x", "in A again").await;
    retain(&server, "a", "foo/x", "").await;
    reads(&server, "a", "foo/x", "").await;
    // Upstream often removes the delete marker before the source has read it, so the deletion is
    // repeated. `every_deletion_reaches_a_source` allows no repetition.
    eventually(PATIENCE, async || {
        retain(&server, "a", "foo/x", "").await;
        kept(&server, "b", "foobar/x").await.is_empty()
    })
    .await;
}

async fn every_deletion_reaches_a_source(cx: Cx) {
    let server = sourcing_retained(&cx).await;
    let mut js = Js::with(&server, json!({"user": "a", "pass": "pwd"})).await;
    for _ in 0..30 {
        retain(&server, "a", "foo/x", "on").await;
        reads(&server, "b", "foobar/x", "on").await;
        retain(&server, "a", "foo/x", "").await;
        if !cx.on_upstream() {
            reads(&server, "b", "foobar/x", "").await;
            assert_eq!(js.state("$MQTT_rmsgs").await["messages"], 1, "the marker stays");
        }
    }
    eventually(2 * PATIENCE, async || js.state("$MQTT_rmsgs").await["messages"] == 0).await;
}
