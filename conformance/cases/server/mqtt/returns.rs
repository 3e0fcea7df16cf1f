//! Sessions whose clients leave at a bad moment, or come back to other permissions.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, broker_with, publish, with_mqtt};
use crate::kit::{PATIENCE, eventually};
use std::time::Duration;

crate::cases! {
    "server/mqtt_test.go",
    wire a_star_in_a_topic_reveals_no_retained_message => [],
    wire a_refused_subscription_keeps_its_messages => [],
    wire packets_before_a_quick_close_count => [],
    better a_withdrawn_permission_ends_deliveries => "mqtt-revoked",
    better a_new_session_inherits_no_message => "mqtt-unreleased-cleared",
    better an_expired_consumer_comes_back => "mqtt-consumer-revived",
    better unacked_retained_messages_block_nothing => "mqtt-retained-unacked",
}

const QUIET: Duration = Duration::from_millis(300);

/// User `all` may do anything; user `some` may not subscribe to `denied`.
fn users(denied: &str) -> String {
    with_mqtt(&format!(
        "authorization {{ users: [{{user: all, password: p}}, \
         {{user: some, password: p, permissions: {{subscribe: {{deny: '{denied}'}}}}}}] }}"
    ))
}

async fn gets_if(client: &mut Client, gets: bool, payload: &str) {
    match gets {
        true => drop(client.message("t", payload).await),
        false => client.expect_nothing(QUIET).await,
    }
}

async fn a_star_in_a_topic_reveals_no_retained_message(cx: Cx) {
    crate::exercises!("gap_areas", "6.5");
    let server = cx.server(&users("a.secret")).await;
    let all = Hello::new("").user("all", "p");
    let (mut writer, _) = all.clone().connect(&server).await;
    writer.retain(1, "a/*", "bait").await;
    writer.retain(1, "a/secret", "secret").await;
    super::clusters::retains(&server, &all, "a/secret", "secret").await;
    let (mut reader, _) = Hello::new("").user("some", "p").connect(&server).await;
    reader.subscribe(&[("a/+", 0)]).await;
    writer.publish(0, "a/end", "end").await;
    let mut came = reader.any_message().await;
    // Upstream does not find the retained message of that topic.
    if came.payload == "bait" {
        came = reader.any_message().await;
    }
    assert_eq!(came.payload, "end");
}

async fn a_refused_subscription_keeps_its_messages(cx: Cx) {
    crate::exercises!("gap_areas", "6.1");
    let server = cx.server(&users("t")).await;
    server.allow_errors(r#"Subscription Violation - Subject "t""#);
    let device = |user| Hello::new("device").keep().user(user, "p").connect(&server);
    let (mut client, _) = device("all").await;
    client.subscribe(&[("t", 1)]).await;
    client.disconnect().await;
    let (mut client, _) = device("some").await;
    client.publish(1, "t", "queued").await;
    client.disconnect().await;
    device("all").await.0.message("t", "queued").await;
}

async fn packets_before_a_quick_close_count(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PINGREQ");
    let server = broker(&cx, "").await;
    let mut reader = Client::connect(&server, "reader").await;
    reader.subscribe(&[("t", 0)]).await;
    let mut hasty = Client::connect(&server, "hasty").await;
    let with_ping = [&publish(0, "t", 0, "sent")[..], b"\xc0\0"].concat();
    hasty.send(&with_ping.repeat(5)).await;
    drop(hasty);
    for _ in 0..5 {
        reader.message("t", "sent").await;
    }
}

async fn a_withdrawn_permission_ends_deliveries(cx: Cx) {
    let server = cx.server(&users("other")).await;
    let (mut reader, _) = Hello::new("reader").user("some", "p").connect(&server).await;
    reader.subscribe(&[("t", 1)]).await;
    server.reload(&users("t")).await;
    reader.ping().await;
    let (mut writer, _) = Hello::new("writer").user("all", "p").connect(&server).await;
    writer.publish(1, "t", "denied").await;
    gets_if(&mut reader, cx.on_upstream(), "denied").await;
}

async fn a_new_session_inherits_no_message(cx: Cx) {
    let server = broker(&cx, "").await;
    let mut reader = Client::connect(&server, "reader").await;
    reader.subscribe(&[("t", 0)]).await;
    let mut writer = Client::connect(&server, "writer").await;
    writer.send(&publish(4, "t", 1, "old")).await;
    writer.expect(0x50).await;
    writer.disconnect().await;
    let mut writer = Client::connect(&server, "writer").await;
    writer.send(&publish(4, "t", 1, "new")).await;
    writer.expect(0x50).await;
    writer.send(b"\x62\x02\0\x01").await;
    reader.message("t", if cx.on_upstream() { "old" } else { "new" }).await;
}

async fn an_expired_consumer_comes_back(cx: Cx) {
    let server = broker_with(&cx, "consumer_inactive_threshold: '500ms'", "").await;
    let (mut client, _) = Hello::new("device").keep().connect(&server).await;
    client.subscribe(&[("t", 1)]).await;
    client.disconnect().await;
    let mut js = Js::new(&server).await;
    eventually(PATIENCE, async || js.state("$MQTT_msgs").await["consumer_count"] == 0).await;
    let (mut client, _) = Hello::new("device").keep().connect(&server).await;
    client.ping().await;
    Client::connect(&server, "writer").await.publish(1, "t", "live").await;
    gets_if(&mut client, !cx.on_upstream(), "live").await;
}

async fn unacked_retained_messages_block_nothing(cx: Cx) {
    let server = broker_with(&cx, "max_ack_pending: 1", "").await;
    let mut writer = Client::connect(&server, "writer").await;
    writer.retain(1, "t", "retained").await;
    super::clusters::retains(&server, &Hello::new(""), "t", "retained").await;
    let (mut client, _) = Hello::new("device").keep().connect(&server).await;
    client.subscribe(&[("t", 1)]).await;
    client.message("t", "retained").await;
    client.disconnect().await;
    let (mut client, _) = Hello::new("device").keep().connect(&server).await;
    if !cx.on_upstream() {
        let again = client.message("t", "retained").await;
        assert!(again.dup);
        client.ack(again.id).await;
    }
    client.ping().await;
    writer.publish(1, "t", "live").await;
    gets_if(&mut client, !cx.on_upstream(), "live").await;
}
