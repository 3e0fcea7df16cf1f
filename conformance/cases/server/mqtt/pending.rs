//! Messages with QoS 1 that wait for their confirmation.

use std::time::{Duration, Instant};

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{BASE, Client, Hello, broker, broker_with};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    wire unconfirmed_messages_come_again => ["TestMQTTRedeliveryAckWait"],
    wire identifiers_are_not_used_again_at_once => ["TestMQTTPacketIdentifierMonotonicAfterAck"],
    wire what_a_subscription_leaves_behind => [
        "TestMQTTQoS0DowngradePurgesPending",
        "TestMQTTUnsubscribeWithPendingAcks",
    ],
    wire consumers_keep_their_time => ["TestMQTTAckWaitConfigChange"],
    wire at_most_so_many_at_once => ["TestMQTTMaxAckPending"],
    wire all_subscriptions_share_the_limit => ["TestMQTTMaxAckPendingForMultipleSubs"],
    better all_limits_together_have_none => "mqtt-no-ceilings",
    wire a_reload_changes_both => ["TestMQTTConfigReload"],
    not_applicable "TestMQTTMaxAckPendingOverLimit" =>
        "expects subscriptions to be refused that share the session's window here (docs/deviations.md, mqtt-no-ceilings)",
    not_applicable "TestMQTTTrackPendingOverrun" =>
        "calls methods of upstream's session type on tables that it fills itself",
}

async fn unconfirmed_messages_come_again(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|ack_wait");
    let server = broker_with(&cx, "ack_wait: '250ms'", "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo", "foo1").await;
    publisher.publish(1, "foo", "foo2").await;
    for dup in [false, true] {
        for (id, payload) in [(1, "foo1"), (2, "foo2")] {
            let message = sub.message("foo", payload).await;
            assert_eq!((message.id, message.dup), (id, dup));
        }
    }
    sub.ack(1).await;
    for _ in 0..2 {
        assert_eq!(sub.message("foo", "foo2").await.id, 2);
    }
    // Also to the client's next connection.
    drop(sub);
    let (mut sub, present) = Hello::new("sub").keep().connect(&server).await;
    assert!(present);
    let message = sub.message("foo", "foo2").await;
    assert_eq!((message.id, message.dup), (2, true));
    sub.ack(2).await;
    sub.ping().await;
    sub.expect_nothing(Duration::from_millis(400)).await;
}

async fn identifiers_are_not_used_again_at_once(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBACK");
    let server = broker(&cx, "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    for id in 1..4 {
        publisher.publish(1, "foo", "msg").await;
        assert_eq!(sub.message("foo", "msg").await.id, id);
        sub.ack(id).await;
        sub.ping().await;
    }
}

async fn what_a_subscription_leaves_behind(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|max_ack_pending");
    // If what nobody confirms counted for ever, the second message would not come.
    let server = broker_with(&cx, "max_ack_pending: 2", "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.retain(1, "foo", "retained").await;
    let mut sub = Client::connect(&server, "sub").await;
    for round in 0..3 {
        sub.subscribe(&[("foo", 1)]).await;
        assert_eq!(sub.message("foo", "retained").await.qos, 1, "round {round}");
        publisher.publish(1, "foo", "msg").await;
        assert_eq!(sub.message("foo", "msg").await.qos, 1, "round {round}");
        if round == 1 {
            sub.unsubscribe("foo").await;
        } else {
            sub.subscribe(&[("foo", 0)]).await;
            assert_eq!(sub.message("foo", "retained").await.qos, 0);
        }
    }
}

async fn consumers_keep_their_time(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|ack_wait");
    let server = broker_with(&cx, "ack_wait: '250ms'", "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("foo", 1)]).await;
    Client::connect(&server, "pub").await.publish(1, "foo", "msg1").await;
    sub.message("foo", "msg1").await;
    assert!(sub.message("foo", "msg1").await.dup);
    drop(sub);
    let server = restart(&cx, server, "ack_wait: '10ms'").await;
    let start = Instant::now();
    let (mut sub, present) = Hello::new("sub").keep().connect(&server).await;
    assert!(present);
    // The return and a time that ran out during the restart may each cause a copy at once.
    for _ in 0..3 {
        sub.message("foo", "msg1").await;
    }
    assert!(start.elapsed() > Duration::from_millis(200), "{:?}", start.elapsed());
    // A new one has the new time: it tries again much more often.
    sub.subscribe(&[("bar", 1)]).await;
    Client::connect(&server, "pub").await.publish(1, "bar", "msg2").await;
    let mut copies = [0, 0];
    while copies[1] < 8 {
        copies[usize::from(sub.any_message().await.topic == "bar")] += 1;
    }
    assert!(copies[0] <= 4, "{copies:?}");
}

/// Ends a server, and starts another one on its store with these options for MQTT.
async fn restart(cx: &Cx, mut server: Server, mqtt: &str) -> Server {
    server.stop().await;
    broker_with(cx, mqtt, "").await
}

async fn at_most_so_many_at_once(cx: Cx) {
    crate::exercises!("gap_areas", "6.4");
    crate::exercises!("mqtt_surface", "config|max_ack_pending");
    let server = broker_with(&cx, "max_ack_pending: 1", "").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo", "msg1").await;
    publisher.publish(1, "foo", "msg2").await;
    let one_by_one = async |sub: &mut Client, payloads: [&str; 2]| {
        let first = sub.message("foo", payloads[0]).await;
        sub.expect_nothing(Duration::from_millis(100)).await;
        sub.ack(first.id).await;
        let second = sub.message("foo", payloads[1]).await;
        sub.ack(second.id).await;
        sub.ping().await;
    };
    one_by_one(&mut sub, ["msg1", "msg2"]).await;
    sub.disconnect().await;
    publisher.publish(1, "foo", "msg3").await;
    publisher.publish(1, "foo", "msg4").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    one_by_one(&mut sub, ["msg3", "msg4"]).await;
    // The consumer keeps its limit.
    drop((sub, publisher));
    let server = restart(&cx, server, "max_ack_pending: 2").await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo", "msg5").await;
    publisher.publish(1, "foo", "msg6").await;
    let (mut sub, _) = Hello::new("sub").keep().connect(&server).await;
    one_by_one(&mut sub, ["msg5", "msg6"]).await;
}

async fn all_subscriptions_share_the_limit(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|max_ack_pending");
    let server = broker_with(&cx, "max_ack_pending: 1, ack_wait: '1s'", "").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 1), ("bar", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo", "msg1").await;
    let first = sub.message("foo", "msg1").await;
    publisher.publish(1, "bar", "msg2").await;
    sub.expect_nothing(Duration::from_millis(100)).await;
    sub.ack(first.id).await;
    sub.message("bar", "msg2").await;
}

async fn all_limits_together_have_none(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|max_ack_pending total per session");
    let server = broker_with(&cx, "max_ack_pending: 20000", "").await;
    server.allow_errors("max_ack_pending for all consumers would be 80000");
    let mut client = Client::connect(&server, "me").await;
    assert_eq!(client.subscribe(&[("foo", 1)]).await, [1]);
    // This one has two consumers.
    assert_eq!(client.subscribe(&[("bar/#", 1)]).await, [1]);
    assert_eq!(client.subscribe(&[("bar", 1)]).await, [if cx.on_upstream() { 0x80 } else { 1 }]);
}

async fn a_reload_changes_both(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|ack_wait", "config|max_ack_pending");
    let config = |wait: &str, max: u16| {
        format!(
            "{BASE}mqtt {{ listen: '127.0.0.1:-1', ack_wait: '{wait}', max_ack_pending: {max} }}"
        )
    };
    let server = cx.server(&config("5s", 10000)).await;
    server.reload(&config("250ms", 1)).await;
    server.log_line("Reloaded: MQTT ack_wait = 250ms").await;
    server.log_line("Reloaded: MQTT max_ack_pending = 1").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("foo", 1)]).await;
    let mut publisher = Client::connect(&server, "pub").await;
    publisher.publish(1, "foo", "msg1").await;
    publisher.publish(1, "foo", "msg2").await;
    sub.message("foo", "msg1").await;
    let again = sub.message("foo", "msg1").await;
    assert!(again.dup);
    sub.ack(again.id).await;
    let second = sub.message("foo", "msg2").await;
    sub.ack(second.id).await;
    sub.disconnect().await;
    // Old consumers keep their limit, the session has the new one.
    let mut js = Js::new(&server).await;
    eventually(PATIENCE, async || js.state("$MQTT_msgs").await["consumer_count"] == 0).await;
    server.reload(&config("30s", 10)).await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("bar", 1)]).await;
    publisher.publish(1, "bar", "msg3").await;
    publisher.publish(1, "bar", "msg4").await;
    sub.message("bar", "msg3").await;
    sub.message("bar", "msg4").await;
}
