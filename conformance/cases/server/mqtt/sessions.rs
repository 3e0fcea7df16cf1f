//! Sessions that outlive their connection, and clients with the same id.

use std::time::Duration;

use serde_json::json;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{BASE, Client, Hello, address, broker, subscribe};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire clean_sessions_forget => ["TestMQTTCleanSession"],
    wire the_newest_connection_wins => ["TestMQTTDuplicateClientID", "TestMQTTFlappingSession"],
    wire sessions_survive_restarts => ["TestMQTTPersistedSession"],
    wire sessions_take_more_subscriptions => [
        "TestMQTTRecoverSessionAndAddNewSub",
        "TestMQTTRecoverSessionWithSubAndClientResendSub",
        "TestMQTTSubRestart",
    ],
    wire ids_with_the_same_hash => ["TestMQTTRejectsHashCollidingClientID"],
    wire connack_is_the_first_packet => ["TestMQTTConnAckFirstPacket"],
    wire consumers_are_as_configured => [
        "TestMQTTConsumerMemStorageReload",
        "TestMQTTConsumerInactiveThreshold",
    ],
    wire sessions_of_old_servers_move => [],
    wire records_are_upstreams => [],
    not_applicable "TestMQTTLockedSession" =>
        "locks a session by upstream's own method and watches others wait; clients cannot hold one",
}

async fn clean_sessions_forget(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|CONNACK", "packet|DISCONNECT");
    let server = broker(&cx, "").await;
    for (hello, want) in [
        (Hello::new("me").keep(), false),
        (Hello::new("me").keep(), true),
        (Hello::new("me"), false),
        (Hello::new("me").keep(), false),
    ] {
        let (client, present) = hello.connect(&server).await;
        assert_eq!(present, want);
        client.disconnect().await;
    }
    server.closed_for("Client Closed").await;
}

async fn the_newest_connection_wins(cx: Cx) {
    crate::exercises!("gap_areas", "6.6");
    crate::exercises!(
        "mqtt_surface",
        "close condition|duplicate client id",
        "limit|session flapping jail"
    );
    let server = broker(&cx, "").await;
    server.allow_errors("unable to connect: connection closed");
    let (mut old, _) = Hello::new("me").keep().connect(&server).await;
    let (mut new, present) = Hello::new("me").keep().connect(&server).await;
    assert!(present);
    old.expect_closed().await;
    server.closed_for("Duplicate Client ID").await;
    server.log_line("Replacing old client").await;
    // If the old one comes back at once, it has to wait, and is closed.
    let mut again = Client::tcp(address(&server).await).await;
    again.send(&Hello::new("me").keep().packet()).await;
    again.send(&subscribe(1, &[("foo", 1)])).await;
    again.expect_closed().await;
    new.ping().await;
    let (mut later, present) = Hello::new("me").keep().connect(&server).await;
    assert!(present);
    later.ping().await;
    new.expect_closed().await;
}

async fn restart(cx: &Cx, mut server: Server) -> Server {
    server.stop().await;
    broker(cx, "").await
}

async fn sessions_survive_restarts(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_sess", "consumer|<client id hash>_<nuid>");
    let hello = || Hello::new("sub").keep();
    let server = broker(&cx, "").await;
    let (mut sub, _) = hello().connect(&server).await;
    assert_eq!(sub.subscribe(&[("foo/#", 1), ("bar", 1), ("baz", 0)]).await, [1, 1, 0]);
    drop(sub);

    let server = restart(&cx, server).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo/bar", "while away").await;
    let (mut sub, present) = hello().connect(&server).await;
    assert!(present);
    let message = sub.message("foo/bar", "while away").await;
    assert_eq!(message.qos, 1);
    sub.ack(message.id).await;
    sub.ping().await;
    let mut nats = server.raw_connected().await;
    for (subject, topic) in [("foo.bar", "foo/bar"), ("foo", "foo"), ("bar", "bar"), ("baz", "baz")]
    {
        nats.send(format!("PUB {subject} 3\r\nmsg\r\n")).await;
        sub.message(topic, "msg").await;
    }
    sub.unsubscribe("bar").await;
    assert_eq!(sub.subscribe(&[("foo/#", 0)]).await, [0]);
    // Upstream answers before the consumers are gone, and a restart now would leave them.
    let mut js = Js::new(&server).await;
    eventually(PATIENCE, async || js.state("$MQTT_msgs").await["consumer_count"] == 0).await;
    drop((sub, nats, publisher, js));

    let server = restart(&cx, server).await;
    let (mut sub, present) = hello().connect(&server).await;
    assert!(present);
    sub.ping().await;
    let mut publisher = Client::connect(&server, "pub").await;
    for topic in ["bar", "foo/bar", "baz"] {
        publisher.publish(1, topic, "msg").await;
    }
    assert_eq!(sub.message("foo/bar", "msg").await.qos, 0, "`bar` is gone, `foo/#` has QoS 0");
    sub.message("baz", "msg").await;
    sub.disconnect().await;

    for _ in 0..2 {
        let (mut sub, present) = Hello::new("sub").connect(&server).await;
        assert!(!present);
        publisher.publish(0, "foo/bar", "msg").await;
        publisher.ping().await;
        sub.ping().await;
        sub.disconnect().await;
    }
    let mut js = Js::new(&server).await;
    // What remains is the publisher's.
    eventually(PATIENCE, async || js.state("$MQTT_sess").await["messages"] == 1).await;
    assert_eq!(js.state("$MQTT_msgs").await["consumer_count"], 0);
}

async fn sessions_take_more_subscriptions(cx: Cx) {
    crate::exercises!("mqtt_surface", "session record field|subs");
    let mut server = broker(&cx, "").await;
    for restarts in [false, true] {
        let id = format!("sub{restarts}");
        let (mut sub, _) = Hello::new(&id).keep().connect(&server).await;
        sub.subscribe(&[("foo", 1)]).await;
        sub.disconnect().await;
        if restarts {
            server = restart(&cx, server).await;
        }
        // Anybody who listens to everything must not be taken for the session's client.
        let mut nats = server.raw_connected().await;
        nats.send("SUB > 1\r\n").await;
        nats.flush().await;
        let (mut sub, present) = Hello::new(&id).keep().connect(&server).await;
        assert!(present);
        sub.subscribe(&[("foo", 1)]).await;
        let connz = server.connz(&format!("mqtt_client={id}")).await;
        assert_eq!(connz["connections"][0]["subscriptions"], 2, "one, and one for its consumer");
        sub.subscribe(&[("bar", 1)]).await;
        let mut publisher = Client::connect(&server, "pub").await;
        for topic in ["foo", "bar"] {
            publisher.publish(1, topic, "msg").await;
            let message = sub.message(topic, "msg").await;
            assert_eq!(message.qos, 1);
            sub.ack(message.id).await;
        }
        sub.subscribe(&[("foo", 0)]).await;
        publisher.publish(1, "foo", "msg").await;
        assert_eq!(sub.message("foo", "msg").await.qos, 0);
        sub.disconnect().await;
        publisher.disconnect().await;
    }
}

async fn ids_with_the_same_hash(cx: Cx) {
    crate::exercises!("mqtt_surface", "error|stored session does not match client ID");
    let server = broker(&cx, "").await;
    server.allow_errors("stored session does not match client ID");
    let (mut first, _) = Hello::new("cid-03579431").keep().connect(&server).await;
    first.subscribe(&[("foo", 1)]).await;
    first.disconnect().await;
    let (mut other, code, _) = Hello::new("cid-09191235").keep().answer(&server).await;
    assert_eq!(code, 2);
    other.expect_closed().await;
    let (mut first, present) = Hello::new("cid-03579431").keep().connect(&server).await;
    assert!(present);
    first.ping().await;
    Client::connect(&server, "pub").await.publish(0, "foo", "msg").await;
    first.message("foo", "msg").await;
}

async fn connack_is_the_first_packet(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|CONNACK");
    let server = broker(&cx, "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("foo", 0)]).await;
    sub.disconnect().await;
    let mut nats = server.raw_connected().await;
    for _ in 0..30 {
        let (mut sub, present) = {
            let connecting = Hello::new("sub").keep().connect(&server);
            let publishing = async {
                for _ in 0..200 {
                    nats.send("PUB foo 3\r\nmsg\r\n").await;
                }
            };
            tokio::join!(connecting, publishing).0
        };
        assert!(present);
        sub.send(b"\xe0\0").await;
        // The rest is messages.
        nats.flush().await;
        drop(sub);
        eventually(PATIENCE, async || server.varz().await["connections"] == 1).await;
    }
}

async fn consumers_are_as_configured(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "config|consumer_memory_storage",
        "config|consumer_inactive_threshold"
    );
    let config = |more: &str| format!("{BASE}mqtt {{ listen: '127.0.0.1:-1'\n{more} }}");
    let server = cx.server(&config("")).await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    server
        .reload(&config("consumer_memory_storage: true, consumer_inactive_threshold: '200ms'"))
        .await;
    server.log_line("Reloaded: MQTT consumer_memory_storage = true").await;
    server.log_line("Reloaded: MQTT consumer_inactive_threshold = 200ms").await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut js = Js::new(&server).await;
    let list = js.ask("CONSUMER.LIST.$MQTT_msgs", json!(null)).await;
    let config = &list["consumers"][0]["config"];
    assert_eq!(config["mem_storage"], true, "{config}");
    assert_eq!(config["inactive_threshold"], 200_000_000);
    sub.expect_nothing(Duration::from_millis(300)).await;
    drop(sub);
    eventually(PATIENCE, async || js.state("$MQTT_msgs").await["consumer_count"] == 0).await;
}

async fn records_are_upstreams(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "session record field|id",
        "session record field|origin",
        "session record field|pubrel",
        "subject|$MQTT.sess.<domain.><client id hash>",
        "subject|$MQTT.deliver.pubrel.<client id hash>",
        "limit|ack_wait default",
        "limit|max_ack_pending default"
    );
    let server = broker(&cx, "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("foo/#", 1), ("bar", 0), ("baz", 2)]).await;
    let mut js = Js::new(&server).await;
    let [_, _, last] = js.extent("$MQTT_sess").await;
    let stored = js.stored("$MQTT_sess", last).await.expect("the session");
    let hash = nats_server::model::short_hash("sub");
    assert_eq!(stored.subject, format!("$MQTT.sess.{hash}"));
    // Names that the server makes up differ each time.
    let masked = regex::Regex::new(r"(sub\.|_)[0-9A-Za-z]{22}").unwrap();
    let record = masked.replace_all(&stored.payload, "$1*").into_owned();
    let consumer = |subject: &str| {
        format!(
            r#"{{"durable_name":"{hash}_*","deliver_policy":"new","ack_policy":"explicit","ack_wait":30000000000,"filter_subject":"$MQTT.msgs.{subject}","replay_policy":"instant","max_ack_pending":1024,"deliver_subject":"$MQTT.sub.*","num_replicas":0}}"#
        )
    };
    let origin = nats_server::model::short_hash("mqtt");
    let want = format!(
        r#"{{"origin":"{origin}","id":"sub","subs":{{"bar":0,"baz":2,"foo.\u003e":1}},"cons":{{"baz":{},"foo fwc":{},"foo.\u003e":{}}},"pubrel":{{"durable_name":"$MQTT_PUBREL_{hash}","deliver_policy":"new","ack_policy":"explicit","ack_wait":30000000000,"filter_subject":"$MQTT.out.pubrel.{hash}","replay_policy":"instant","max_ack_pending":1024,"deliver_subject":"$MQTT.deliver.pubrel.{hash}","num_replicas":0}}}}"#,
        consumer("baz"),
        consumer("foo"),
        consumer(r"foo.\u003e"),
    );
    assert_eq!(record, want);
}

/// Upstream 2.7 kept each session in a stream of its own.
async fn sessions_of_old_servers_move(cx: Cx) {
    crate::exercises!("mqtt_surface", "stream|$MQTT_sess_<hash>");
    let server = broker(&cx, "").await;
    let mut js = Js::new(&server).await;
    let name = format!("$MQTT_sess_{}", nats_server::model::short_hash("old"));
    for (name, record) in [
        (name.as_str(), r#"{"origin":"b5IQZNtG","id":"old","subs":{"foo":0}}"#),
        ("$MQTT_sess_x", "x"),
    ] {
        js.create(name, json!({"subjects": [name]})).await;
        js.publish(name, "", record).await;
    }
    let (mut old, present) = Hello::new("old").keep().connect(&server).await;
    assert!(present);
    server.log_line("Transferring 2 MQTT session streams").await;
    old.publish(0, "foo", "msg").await;
    old.message("foo", "msg").await;
    let gone = js.try_ask(&format!("STREAM.INFO.{name}"), json!({})).await;
    assert_eq!(gone["error"]["code"], 404);
}
