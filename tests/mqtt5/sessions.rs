//! The expiry of sessions, and wills.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS};
use nats_testkit::eventually;
use nats_testkit::jwt::{Key, claims_of};
use nats_testkit::mqtt::packets::*;
use serde_json::json;

fn will(delay: u32) -> Message {
    Message::new("status", "offline", 1).retained().with(&[long(WILL_DELAY, delay), user("a", "b")])
}

fn watcher(broker: &Broker) -> Mqtt {
    let mut watcher = broker.device("watcher");
    watcher.subscribe("status", 0);
    watcher
}

#[test]
fn a_session_ends_at_its_expiry_also_across_a_restart() {
    let mut broker = Broker::start();
    for restarts in [false, true] {
        let mut client = Hello::new("client").keep(if restarts { 4 } else { 1 }).connect(&broker);
        client.subscribe("a", 1);
        client.leave();
        if restarts {
            broker.restart();
            broker.device("other").leave();
        }
        broker.await_state("$MQTT_msgs", "consumer_count", 0);
        broker.await_state("$MQTT_sess", "messages", 0);
    }
}

#[test]
fn sessions_beyond_the_memory_for_absent_ones_go_on_from_their_records() {
    let broker = Broker::start();
    let filter = |n| [text(&format!("{n:03}{}", "x".repeat(3900))), vec![0]].concat();
    let megabyte: Vec<u8> = (0..250).flat_map(filter).collect();
    let mut owner = broker.client("all");
    let mut fill = |ids: std::ops::Range<u32>| {
        for id in ids {
            let mut client = Hello::new(&format!("filler{id}")).v5(false).keep(1).connect(&broker);
            client.send(&packet(0x82, &[&[0, 1], &megabyte[..]].concat()));
            client.expect(0x90);
            client.leave();
            // The session then counts against no limit of storage.
            owner.api_ok("STREAM.PURGE.$MQTT_sess", &json!({}));
        }
        broker.peak_memory()
    };
    let full = fill(0..70);
    assert!(fill(70..100) < full + 15);
    let (mut watcher, plain) = (watcher(&broker), Hello::new("plain").keep(u32::MAX));
    for hello in [&plain, &Hello::new("willing").keep(600).will(will(1))] {
        let mut client = hello.connect(&broker);
        client.send(&packet(0x82, &[&[0, 1, 0], &megabyte[..]].concat()));
        client.expect(0x90);
        client.subscribe("a", 1);
    }
    assert_eq!(watcher.take().payload, "offline");
    watcher.publish("a", "kept", 1);
    let mut client = plain.connect(&broker);
    assert!(client.present && client.take().payload == "kept");
}

#[test]
fn clean_start_and_expiry_are_two_things() {
    let broker = Broker::start();
    Hello::new("a").with(long(SESSION_EXPIRY, 600)).connect(&broker).leave();
    let last = Hello::new("a").keep(0).connect(&broker);
    assert!(last.present);
    last.leave();
    let kept = Hello::new("a").keep(600).connect(&broker);
    assert!(!kept.present);
    kept.leave_with(&[vec![0], sized(&long(SESSION_EXPIRY, 0))].concat());
    assert!(!Hello::new("a").keep(600).connect(&broker).present);
}

#[test]
fn a_session_moves_between_the_versions() {
    let broker = Broker::start();
    let mut client = Hello::new("a").keep(600).connect(&broker);
    client.subscribe_with("t", 1, &[SUBSCRIPTION_ID, 7]);
    for is_v5 in [false, true] {
        client.leave();
        broker.device("writer").publish("t", "away", 1);
        client = Hello::new("a").v5(is_v5).keep(600).connect(&broker);
        assert_eq!(client.take().properties.len(), usize::from(is_v5));
    }
}

#[test]
fn only_a_normal_disconnect_cancels_the_will() {
    let broker = Broker::start();
    let mut watcher = watcher(&broker);
    Hello::new("a").will(will(0)).connect(&broker).leave();
    watcher.is_quiet();
    Hello::new("a").will(will(0)).connect(&broker).leave_with(&[4]);
    assert_eq!(watcher.message().properties, [user("a", "b")]);
    broker.await_state("$MQTT_sess", "messages", 1);
}

#[test]
fn the_will_of_a_replaced_connection_precedes_the_birth_of_the_new_one() {
    let broker = Broker::start();
    let mut watcher = watcher(&broker);
    for is_v5 in [false, true] {
        let hello = Hello::new(&is_v5.to_string()).v5(is_v5).keep(600).will(will(0));
        let _old = hello.connect(&broker);
        let mut new = hello.connect(&broker);
        new.publish("status", "online", 1);
        assert_eq!([watcher.message().payload, watcher.message().payload], ["offline", "online"]);
        new.leave();
    }
}

#[test]
fn a_will_waits_for_its_delay_or_the_end_of_the_session() {
    let broker = Broker::start();
    let mut watcher = watcher(&broker);
    for (id, delay, expiry) in [("a", 1, 600), ("b", 600, 1), ("c", 600, 0)] {
        drop(Hello::new(id).keep(expiry).will(will(delay)).connect(&broker));
        assert_eq!(watcher.message().properties, [user("a", "b")], "{id}");
    }
    let hello = Hello::new("d").keep(600).will(will(600));
    hello.connect(&broker).leave_with(&[4]);
    hello.connect(&broker).leave_with(&[4]);
    watcher.is_quiet();
    broker.device("d");
    assert_eq!(
        watcher.drain().len(),
        1,
        "a return cancels one will, and a clean start publishes the other"
    );
    broker.await_retained("status", true);
}

#[test]
fn a_will_outlives_its_server() {
    let mut broker = Broker::start();
    let _device = Hello::new("a").will(will(0)).connect(&broker);
    broker.restart();
    assert_eq!(watcher(&broker).message().payload, "offline");
}

#[test]
fn a_device_with_a_new_id_replaces_its_stored_will() {
    let mut broker = Broker::start();
    let hello = Hello::new("").will(will(0));
    let _lost = hello.connect(&broker);
    let other = Message::new("status", "other", 1).retained();
    let _dead = Hello::new("").will(other).connect(&broker);
    broker.restart();
    let _device = hello.connect(&broker);
    let mut watcher = watcher(&broker);
    assert_eq!(watcher.message().payload, "other");
    // The records of the device and the watcher, and the device's will.
    broker.await_state("$MQTT_sess", "messages", 3);
    watcher.is_quiet();
}

#[test]
fn a_clients_own_will_is_no_repetition() {
    let broker = Broker::start();
    let (hello, mut watcher) = (Hello::new("a").keep(600), watcher(&broker));
    let mut client = hello.clone().will(will(0)).connect(&broker);
    client.subscribe("status", 1);
    drop(client);
    watcher.message();
    assert!(!hello.connect(&broker).message().dup);
}

#[test]
fn only_a_session_that_outlives_its_connection_has_consumers_on_disk() {
    let mut broker = Broker::start();
    let mut brief = broker.device("brief");
    brief.subscribe("a", 1);
    broker.device("writer").publish("a", "unacked", 1);
    brief.message();
    assert_eq!(broker.state("$MQTT_msgs")["messages"], 1);
    broker.restart();
    let state = broker.state("$MQTT_msgs");
    assert_eq!((state["consumer_count"].as_u64(), state["messages"].as_u64()), (Some(0), Some(0)));

    let hello = Hello::new("brief").keep(600);
    let mut kept = hello.connect(&broker);
    assert!(!kept.present);
    kept.subscribe("a", 1);
    broker.device("writer").publish("a", "unacked", 1);
    kept.message();
    broker.restart();
    assert_eq!(hello.connect(&broker).take().payload, "unacked");
}

#[test]
fn a_will_waits_for_a_stream_that_does_not_answer() {
    let broker = Broker::with("js_api_timeout: '2s'", USERS);
    let (device, mut nats) = (Hello::new("a").will(will(0)).connect(&broker), broker.client("all"));
    let config = nats.api_ok("STREAM.INFO.$MQTT_rmsgs", &json!(null))["config"].take();
    let mut deaf = config.clone();
    deaf["subjects"] = json!(["other"]);
    nats.api_ok("STREAM.UPDATE.$MQTT_rmsgs", &deaf);
    let attempts = nats.subscribe("$MQTT.rmsgs.status");
    nats.flush();
    drop(device);
    nats.next(attempts);
    nats.api_ok("STREAM.UPDATE.$MQTT_rmsgs", &config);
    broker.await_retained("status", true);
}

#[test]
fn a_retained_message_follows_the_older_ones_that_waited_for_the_session() {
    let broker = Broker::start();
    let (hello, mut writer) = (Hello::new("sleeper").keep(600), broker.device("writer"));
    let mut sleeper = hello.connect(&broker);
    sleeper.subscribe("s/#", 1);
    for round in 0..10 {
        sleeper.leave();
        let newest = format!("newest {round}");
        (0..30).for_each(|n| writer.publish("s/x", &n.to_string(), 1));
        writer.post(&Message::new("s/x", &newest, 0).retained());
        writer.is_quiet();
        sleeper = hello.connect(&broker);
        sleeper.subscribe("s/#", 1);
        (0..30).for_each(|n| assert_eq!(sleeper.take().payload, n.to_string()));
        assert_eq!(sleeper.take().payload, newest);
        sleeper.is_quiet();
    }
}

#[test]
fn a_deleted_consumer_returns_with_its_client() {
    let broker = Broker::start();
    let hello = Hello::new("device").keep(600);
    let mut device = hello.connect(&broker);
    device.subscribe("a", 1);
    device.leave();
    let mut nats = broker.client("all");
    let names = nats.api_ok("CONSUMER.NAMES.$MQTT_msgs", &serde_json::Value::Null);
    let path = format!("CONSUMER.DELETE.$MQTT_msgs.{}", names["consumers"][0].as_str().unwrap());
    nats.api_ok(&path, &serde_json::Value::Null);
    let mut device = hello.connect(&broker);
    device.is_quiet();
    broker.device("writer").publish("a", "again", 1);
    assert_eq!(device.take().payload, "again");
}

/// The response of a callout service that lets a client in.
fn admission(issuer: &Key, request: &[u8]) -> String {
    let asked = &claims_of(request)["nats"];
    let (key, audience) = (&asked["user_nkey"], &asked["server_id"]["id"]);
    let nats = json!({"type": "user", "version": 2});
    let user = issuer.sign(json!({"sub": key, "aud": "$G", "name": "guest", "nats": nats}));
    let nats = json!({"type": "authorization_response", "version": 2, "jwt": user});
    issuer.sign(json!({"sub": key, "aud": audience, "nats": nats}))
}

#[test]
fn a_login_amid_a_reload_is_judged_anew_before_it_gets_its_session() {
    let issuer = Key::new(nats_server::auth::nkey::Kind::Account);
    let callout = format!("auth_callout {{ issuer: {}, auth_users: [all] }}", issuer.public);
    let config = format!(
        "authorization {{ timeout: 60, users: [{{user: all, password: all}}], {callout} }}"
    );
    let broker = Broker::with("authorization { timeout: 60 }", &config);
    let silent = Mqtt::open(&broker, true);
    let (mut service, mut holder) = (broker.client("all"), broker.device("device"));
    let requests = service.subscribe("$SYS.REQ.USER.AUTH");
    service.flush();
    std::thread::scope(|scope| {
        let guest = scope.spawn(|| Hello::new("device").user("guest", "any").answer(&broker).code);
        let first = service.next(requests);
        broker.signal(rustix::process::Signal::HUP);
        eventually("it has reloaded", || broker.log().contains("Reloaded server").then_some(()));
        service.publish(&first.reply, "", "", admission(&issuer, &first.body));
        let second = service.next(requests);
        service.publish(&second.reply, "", "", "refused");
        assert_eq!(guest.join().unwrap(), 0x86);
    });
    holder.is_quiet();
    assert_eq!(Hello::new("late").answer_on(silent).code, 0);
}

#[test]
fn the_user_of_an_auth_callout_leaves_a_delayed_will() {
    let issuer = Key::new(nats_server::auth::nkey::Kind::Account);
    let callout = format!("auth_callout {{ issuer: {}, auth_users: [all] }}", issuer.public);
    let users = "users: [{user: all, password: all}]";
    let broker = Broker::with("", &format!("authorization {{ timeout: 30, {users}, {callout} }}"));
    let mut service = broker.client("all");
    let (requests, wills) = (service.subscribe("$SYS.REQ.USER.AUTH"), service.subscribe("status"));
    service.flush();
    let hello = Hello::new("device").user("guest", "any").keep(600).will(will(1));
    std::thread::scope(|scope| {
        scope.spawn(|| drop(hello.connect(&broker)));
        let request = service.next(requests);
        service.publish(&request.reply, "", "", admission(&issuer, &request.body));
    });
    assert_eq!(service.next(wills).body, will(1).payload.as_bytes());
}

#[test]
fn beside_an_auth_callout_a_removed_user_loses_its_retained_message() {
    let issuer = Key::new(nats_server::auth::nkey::Kind::Account).public;
    let config = |more: &str| {
        let callout = format!("auth_callout {{ issuer: {issuer}, auth_users: [all, some] }}");
        format!("authorization {{ users: [{{user: all, password: all}}{more}], {callout} }}")
    };
    let broker = Broker::with("", &config(", {user: some, password: some}"));
    let mut writer = Hello::new("writer").user("some", "some").connect(&broker);
    assert_eq!(writer.post(&Message::new("a", "kept", 1).retained()), 0);
    broker.await_retained("a", true);
    let mqtt = format!("mqtt {{ listen: 127.0.0.1:{} }}", broker.mqtt);
    broker.configure(&format!("{}{mqtt}\n{}", nats_testkit::JETSTREAM, config("")));
    broker.signal(rustix::process::Signal::HUP);
    broker.await_retained("a", false);
}
