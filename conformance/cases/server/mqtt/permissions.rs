//! What clients may publish and subscribe to.

use std::time::Duration;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::json;

crate::cases! {
    "server/mqtt_test.go",
    wire topics_are_checked => ["TestMQTTPermissionsViolation"],
    wire the_servers_subjects_are_no_way_around => [
        "TestMQTTSubscribeDenyInternalMessageSubject",
        "TestMQTTSessionPersistSpoofPrevented",
    ],
    wire wildcards_do_not_lift_a_ban => ["TestMQTTSubscribeDenyRetainedAndQoSReplay"],
    wire retained_messages_need_a_publisher => ["TestMQTTPublishRetainPermViolation"],
    wire so_do_wills => ["TestMQTTWillRetainPermViolation"],
}

async fn connect(server: &Server, id: &str, user: &str) -> Client {
    Hello::new(id).user(user, "pass").connect(server).await.0
}

async fn topics_are_checked(cx: Cx) {
    crate::exercises!("mqtt_surface", "close condition|subscribe to $MQTT.sub. or bad filter");
    let users = "authorization { users: [
        { user: mqtt, password: pass, permissions: {
            publish: ['foo.bar'], subscribe: { allow: ['foo.*'], deny: ['foo.baz'] } } }
        { user: mqtt2, password: pass, permissions: {
            publish: [foo], subscribe: { allow: [foo], deny: ['$MQTT.sub.>'] } } }
    ] }";
    let server = broker(&cx, users).await;
    for line in [
        r#"Publish Violation - Subject "foo.baz""#,
        r#"Publish Violation - Subject "$MQTT.msgs.foo.bar""#,
        r#"Subscription Violation - Subject "foo"#,
        r#"Subscription Violation - Subject "$MQTT.sub."#,
        r#"Unable to create subscription for JetStream consumer on "foo""#,
        "topics under $MQTT/ are reserved",
        "a wildcard must be a whole level",
    ] {
        server.allow_errors(line);
    }
    let (mut sub, _) = Hello::new("sub").user("mqtt", "pass").keep().connect(&server).await;
    let filters = [
        ("foo/+", 1),
        ("foo/baz", 0x80),
        ("foo/+/+", 0x80),
        ("foo/#", 0x80),
        ("foo/+/#", 0x80),
        ("foo/#/+", 0x80),
        ("$MQTT/msgs/#", 0x80),
        ("$MQTT/deliver/pubrel/+", 0x80),
    ];
    for (filter, want) in filters {
        assert_eq!(sub.subscribe(&[(filter, 1)]).await, [want], "{filter}");
    }
    let mut publisher = connect(&server, "pub", "mqtt").await;
    for qos in [0, 1] {
        publisher.publish(qos, "foo/baz", "denied").await;
        publisher.publish(qos, "$MQTT/msgs/foo/bar", "denied").await;
        publisher.publish(qos, "foo/bar", "allowed").await;
        let message = sub.message("foo/bar", "allowed").await;
        assert_eq!(message.qos, qos);
        if qos > 0 {
            sub.ack(message.id).await;
        }
    }
    sub.disconnect().await;
    let (mut sub, present) = Hello::new("sub").user("mqtt", "pass").keep().connect(&server).await;
    assert!(present);
    sub.expect_nothing(Duration::from_millis(100)).await;
    // The server needs those subjects for QoS 1, but a ban counts.
    let mut other = connect(&server, "other", "mqtt2").await;
    assert_eq!(other.subscribe(&[("foo", 1), ("foo", 0)]).await, [0x80, 0]);
}

async fn the_servers_subjects_are_no_way_around(cx: Cx) {
    crate::exercises!("mqtt_surface", "subject|$MQTT.JSA.<server hash>.SP.<client id hash>.<uuid>");
    let users = "authorization { users: [
        { user: victim, password: pass, permissions: { publish: ['secret.>', 'foo.>'], subscribe: ['foo.>'] } }
        { user: attacker, password: pass, permissions: { publish: ['foo.>'], subscribe: { deny: ['secret.>'] } } }
    ] }";
    let server = broker(&cx, users).await;
    for line in [
        r#"Publish Violation - Subject "$MQTT.JSA.fakenode."#,
        r#"Subscription Violation - Subject "secret.>""#,
        "topics under $MQTT/ are reserved",
    ] {
        server.allow_errors(line);
    }
    let mut attacker = connect(&server, "attacker", "attacker").await;
    for filter in ["secret/#", "$MQTT/#", "$MQTT/msgs/secret/#"] {
        assert_eq!(attacker.subscribe(&[(filter, 0)]).await, [0x80], "{filter}");
    }
    let mut victim = connect(&server, "victim", "victim").await;
    victim.subscribe(&[("foo/+", 1)]).await;
    victim.publish(1, "secret/x", "secret").await;
    attacker.ping().await;
    // Another server would say this if the client had connected there.
    let hash = nats_server::model::short_hash("victim");
    let topic = format!("$MQTT/JSA/fakenode/SP/{hash}/fakeuuid");
    attacker.publish(0, &topic, r#"{"stream":"$MQTT_sess","seq":999}"#).await;
    attacker.publish(0, "foo/bar", "still alive").await;
    victim.message("foo/bar", "still alive").await;
    victim.ping().await;
}

async fn wildcards_do_not_lift_a_ban(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_msgs");
    let users = "authorization { users: [
        { user: pub, password: pass, permissions: { publish: ['secret.>', 'foo.>'] } }
        { user: sub, password: pass, permissions: { subscribe: { allow: ['>'], deny: ['secret.>'] } } }
    ] }";
    let server = broker(&cx, users).await;
    let mut publisher = connect(&server, "pub", "pub").await;
    let mut live = connect(&server, "live", "sub").await;
    live.subscribe(&[("#", 0)]).await;
    publisher.publish(0, "secret/one", "denied").await;
    publisher.publish(0, "foo/live", "allowed").await;
    live.message("foo/live", "allowed").await;
    live.disconnect().await;

    let kept = || Hello::new("kept").user("sub", "pass").keep();
    let (mut sub, _) = kept().connect(&server).await;
    sub.subscribe(&[("#", 1)]).await;
    sub.disconnect().await;
    publisher.publish(1, "secret/one", "denied").await;
    publisher.publish(1, "foo/replay", "allowed").await;
    let (mut sub, _) = kept().connect(&server).await;
    let message = sub.message("foo/replay", "allowed").await;
    sub.ack(message.id).await;
    sub.expect_nothing(Duration::from_millis(50)).await;
    sub.disconnect().await;

    publisher.retain(1, "secret/one", "denied").await;
    publisher.retain(1, "foo/ret", "allowed").await;
    let mut late = connect(&server, "late", "sub").await;
    late.subscribe(&[("#", 0)]).await;
    assert!(late.message("foo/ret", "allowed").await.retain);
    late.ping().await;
}

/// Whether a new subscriber gets a retained message.
async fn is_kept(server: &Server, user: &str, topic: &str) -> bool {
    let mut client = connect(server, "reader", user).await;
    assert_eq!(client.subscribe(&[(topic, 0)]).await, [0], "{user} {topic}");
    client.send(b"\xc0\0").await;
    let (mut kept, mut first) = (false, 0);
    while first != 0xd0 {
        first = client.packet().await.0;
        kept |= first == 0x31;
    }
    client.disconnect().await;
    kept
}

async fn retained_messages_need_a_publisher(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "fact|Nmqtt-RTopic, Nmqtt-ROrigin, Nmqtt-RFlags, Nmqtt-RSource"
    );
    let config = |two: &str, three: &str| {
        crate::cases::mqtt::with_mqtt(&format!(
            "authorization {{ users: [
            {{ user: one, password: pass, permissions: {{ publish: [foo], subscribe: [bar] }} }}
            {{ user: two, password: pass, permissions: {{ publish: [{two}], subscribe: ['>'] }} }}
            {{ user: three, password: pass, permissions: {{ publish: [{three}], subscribe: ['>'] }} }}
            {{ user: four, password: pass }}
        ] }}"
        ))
    };
    let server = cx.server(&config("foo, bar", "'foo.bar', baz, barbaz")).await;
    server.allow_errors("Publish Violation");
    for (user, topic) in [("one", "bar"), ("two", "foo"), ("three", "foo/bar"), ("four", "bat")] {
        let mut publisher = connect(&server, "pub", user).await;
        publisher.retain(1, topic, "retained").await;
        publisher.disconnect().await;
        // The first one may not publish there.
        assert_eq!(is_kept(&server, user, topic).await, user != "one", "{user}");
    }
    // One that another server took in.
    let headers = "Nmqtt-ROrigin: SomeOtherServer\r\nNmqtt-RTopic: barbaz\r\nNmqtt-RFlags: 1\r\n";
    let mut js = Js::with(&server, json!({"user": "four", "pass": "pass"})).await;
    js.publish("$MQTT.rmsgs.barbaz", headers, "retained").await;
    eventually(PATIENCE, async || is_kept(&server, "three", "barbaz").await).await;
    server.reload(&config("foo", "baz")).await;
    eventually(PATIENCE, async || !is_kept(&server, "three", "foo/bar").await).await;
    for (user, topic) in [("two", "foo"), ("three", "barbaz"), ("four", "bat")] {
        assert!(is_kept(&server, user, topic).await, "{user} {topic}");
    }
}

async fn so_do_wills(cx: Cx) {
    crate::exercises!("mqtt_surface", "close condition|will on abnormal close");
    let config = |publish: &str| {
        crate::cases::mqtt::with_mqtt(&format!(
            "authorization {{ users: [{{ user: mqtt, password: pass,
                permissions: {{ publish: [{publish}], subscribe: [foo, bar] }} }}] }}"
        ))
    };
    let server = cx.server(&config("foo")).await;
    server.allow_errors("Publish Violation");
    for topic in ["foo", "bar"] {
        let hello =
            Hello::new(&format!("dies_{topic}")).user("mqtt", "pass").will(topic, "bye", 1, true);
        let (mut dies, _) = hello.connect(&server).await;
        dies.ping().await;
    }
    eventually(PATIENCE, async || is_kept(&server, "mqtt", "foo").await).await;
    server.log_line("Publish Violation").await;
    assert!(!is_kept(&server, "mqtt", "bar").await);
    server.reload(&config("baz")).await;
    eventually(PATIENCE, async || !is_kept(&server, "mqtt", "foo").await).await;
}
