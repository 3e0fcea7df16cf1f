//! CONNECT, CONNACK, and the reasons why a connection ends.

use super::client::Hello;
use super::{Broker, USERS};
use nats_testkit::eventually;
use nats_testkit::mqtt::packets::*;
use rustix::process::Signal;

#[test]
fn the_connack_tells_what_the_server_grants() {
    let broker =
        Broker::with("max_keep_alive: '1m', max_session_expiry: '1h'", "max_payload: 5000");
    let granted = Hello::new("").keep(9999).with(vec![0x19, 1]).connect(&broker).granted;
    for property in [
        short(RECEIVE_MAX, 1024),
        short(ALIAS_MAX, 64),
        long(PACKET_MAX, 5000),
        short(0x13, 60),
        long(SESSION_EXPIRY, 3600),
    ] {
        assert!(granted.contains(&property), "{property:?} in {granted:?}");
    }
    let value = |id: u8| {
        String::from_utf8(granted.iter().find(|one| one[0] == id).unwrap()[3..].to_vec()).unwrap()
    };
    assert!(value(0x1a).starts_with("_INBOX/"));
    let again = Hello::new(&value(0x12)).keep(10).keep_alive(60).connect(&broker);
    assert!(again.present, "the assigned id names the session");
    assert_eq!(again.granted.len(), 3, "the limits alone");
}

#[test]
fn a_refused_client_learns_why() {
    let accounts = "accounts {
        A { jetstream: on, users: [{user: all, password: all}] }
        B { users: [{user: b, password: b}] }
        C { jetstream: on, limits: {max_connections: 1}, users: [{user: c, password: c}] }
    }";
    let broker = Broker::with("reject_qos2_publish: true", accounts);
    let _only = Hello::new("c1").user("c", "c").connect(&broker);
    for (hello, code) in [
        (Hello::new("a").user("all", "wrong"), 0x86),
        (Hello::new("a\nb"), 0x85),
        (Hello::new("a").user("b", "b"), 0x88),
        (Hello::new("c2").user("c", "c"), 0x97),
        (Hello::new("a").with(string(0x15, "SCRAM-SHA-1")), 0x8c),
        (Hello::new("a").with(short(RECEIVE_MAX, 0)), 0x82),
        (Hello::new("a").with(short(ALIAS, 1)), 0x81),
        (Hello::new("a").will(Message::new("a", "", 2)), 0x9b),
        (Hello::new("a").will(Message::new("a/#", "", 0)), 0x90),
    ] {
        let mut client = hello.answer(&broker);
        assert_eq!((client.code, client.read()), (code, None));
    }
}

#[test]
fn a_bad_packet_is_answered_with_its_reason() {
    let broker = Broker::with("", "max_payload: 1000");
    let with = |property: Property| Message::new("a", "", 0).with(&[property]).encode(true);
    for (bytes, code) in [
        (with(vec![0x7f, 0]), 0x81),
        (with(vec![SUBSCRIPTION_ID, 1]), 0x81),
        (with([long(MESSAGE_EXPIRY, 1), long(MESSAGE_EXPIRY, 1)].concat()), 0x82),
        (with(string(RESPONSE_TOPIC, "a/+")), 0x82),
        (with(short(ALIAS, 0)), 0x94),
        (with(short(ALIAS, 65)), 0x94),
        (Message::new("", "", 0).with(&[short(ALIAS, 1)]).encode(true), 0x82),
        (Message::new("a/+", "", 0).encode(true), 0x90),
        (Message::new("a", &"x".repeat(1000), 0).encode(true), 0x95),
        (packet(0x82, &[vec![0, 1, 0], text("$share/g/a"), vec![4]].concat()), 0x82),
        (packet(0xe0, &[vec![0], sized(&long(SESSION_EXPIRY, 1))].concat()), 0x82),
        (packet(0xf0, b""), 0x82),
    ] {
        let mut client = broker.device("");
        client.send(&bytes);
        assert_eq!(client.dismissal(), code, "{bytes:?}");
    }
}

#[test]
fn the_server_says_why_it_closes() {
    let broker = Broker::start();
    let first = broker.device("twice");
    let second = broker.device("twice");
    assert_eq!(first.dismissal(), 0x8e);
    assert_eq!(Hello::new("silent").keep_alive(1).connect(&broker).dismissal(), 0x8d);
    broker.signal(Signal::INT);
    assert_eq!(second.dismissal(), 0x8b);
}

#[test]
fn a_removed_user_is_disconnected_without_its_will() {
    let broker = Broker::start();
    let will = Message::new("gone", "removed", 0).with(&[long(WILL_DELAY, 60)]);
    let removed = Hello::new("a").user("some", "some").keep(60).will(will).connect(&broker);
    let mut reader = broker.device("reader");
    reader.subscribe("gone", 0);
    let config = std::fs::read_to_string(broker.path("server.conf")).unwrap();
    let only_all = "authorization { users: [{user: all, password: all}] }";
    std::fs::write(broker.path("server.conf"), config.replace(USERS, only_all)).unwrap();
    broker.signal(Signal::HUP);
    assert_eq!(removed.dismissal(), 0x98);
    // A clean start ends the session, which would publish its will.
    broker.device("a");
    reader.is_quiet();
}

#[test]
fn lame_duck_mode_names_another_server() {
    let times = "lame_duck_grace_period: '10ms', lame_duck_duration: '30s'";
    let broker = Broker::with("server_reference: 'other:1883'", times);
    let mut client = broker.device("a");
    broker.signal(Signal::USR2);
    let body = client.expect(0xe0);
    assert_eq!(body[0], 0x9c);
    assert!(take_properties(&mut &body[1..]).contains(&string(0x1c, "other:1883")));
}

#[test]
fn a_delayed_will_needs_no_known_user_without_authentication() {
    let broker = Broker::with("", "");
    let mut reader = broker.device("reader");
    reader.subscribe("gone", 0);
    let will = Message::new("gone", "late", 0).with(&[long(WILL_DELAY, 1)]);
    drop(Hello::new("a").user("anybody", "any").keep(60).will(will).connect(&broker));
    assert_eq!(reader.take().payload, "late");
}

#[test]
fn a_client_whose_consumers_ended_with_jetstream_is_made_to_subscribe_again() {
    let accounts = "accounts { B { jetstream: on }, A { jetstream: on, users: [{user: all, password: all}] } }";
    let broker = Broker::with("", accounts);
    let mut device = broker.device("device");
    device.subscribe("a", 1);
    let on = std::fs::read_to_string(broker.path("server.conf")).unwrap();
    for (config, reloads) in [(on.replace("jetstream: on,", ""), 1), (on, 2)] {
        std::fs::write(broker.path("server.conf"), config).unwrap();
        broker.signal(Signal::HUP);
        eventually("the reload has applied", || {
            (broker.log().matches("Reloaded server configuration").count() == reloads).then_some(())
        });
    }
    assert_eq!(device.dismissal(), 0x98);
    let mut device = broker.device("device");
    device.subscribe("a", 1);
    broker.device("writer").publish("a", "again", 1);
    assert_eq!(device.take().payload, "again");
}

#[test]
fn the_announced_packet_size_is_legal_and_true_to_the_byte() {
    let huge = Broker::with("", "max_payload: 256MB, max_pending: 512MB");
    assert!(huge.device("").granted.contains(&long(PACKET_MAX, 268_435_455)));
    let broker = Broker::with("", "max_payload: 1000");
    for qos in 0..3 {
        let (mut reader, mut writer) = (broker.device(""), broker.device(""));
        reader.subscribe("a", qos);
        let message =
            |len| Message::new("a", &"x".repeat(len), qos).with(&[user("k", &"v".repeat(300))]);
        let room = 1000 - message(0).encode(true).len();
        assert_eq!(writer.post(&message(room)), 0);
        assert_eq!(reader.take().payload.len(), room);
        writer.send(&message(room + 1).encode(true));
        assert_eq!(writer.dismissal(), 0x95);
    }
}

#[test]
fn what_a_device_sends_before_it_hangs_up_counts() {
    let broker = Broker::start();
    let mut watcher = broker.device("watcher");
    watcher.subscribe("sensor/+", 0);
    watcher.post(&Message::new("setting", "on", 1).retained());
    let reading = Message::new("sensor/reading", "21.5", 0).encode(true);
    let subscribe = packet(0x82, &[vec![0, 1, 0], text("setting"), vec![1]].concat());
    for _ in 0..100 {
        let mut sensor = Hello::new("").will(Message::new("sensor/will", "", 0)).connect(&broker);
        // The answers meet a closed socket before the server reads on.
        sensor.send(&subscribe.repeat(5));
        sensor.send(&reading);
        sensor.send(&packet(0xe0, b""));
        drop(sensor);
        assert_eq!(watcher.take().topic, "sensor/reading");
    }
    watcher.is_quiet();
}

#[test]
fn a_bridge_gets_no_echo_and_keeps_the_retain_flag() {
    let broker = Broker::with("", "");
    let mut writer = broker.device("writer");
    for (name, level, qos) in [("MQTT", 0x84, 0), ("MQTT", 0x84, 1), ("MQIsdp", 0x83, 1)] {
        let topic = format!("site/{level}/{qos}");
        let mut bridge = super::Mqtt::open(&broker, false);
        bridge.send(&packet(0x10, &[text(name), vec![level, 2, 0, 0], text(&topic)].concat()));
        assert_eq!(bridge.expect(0x20), [0, 0]);
        // MQTT 3.1 marks a repeated SUBSCRIBE as a duplicate.
        let first = if name == "MQIsdp" { 0x8a } else { 0x82 };
        bridge.send(&packet(first, &[vec![0, 1], text(&topic), vec![qos]].concat()));
        assert_eq!(bridge.expect(0x90), [0, 1, qos]);
        bridge.publish(&topic, "own", 1);
        writer.post(&Message::new(&topic, "other", 1).retained());
        let message = bridge.take();
        assert_eq!((&*message.payload, message.retain), ("other", true));
    }
}

#[test]
fn a_reload_closes_only_clients_whose_login_has_ended() {
    for login in ["user: all, password: all", "token: all"] {
        let broker = Broker::with("", &format!("authorization {{ {login} }}"));
        let mut device = broker.device("device");
        let reload = |login: &str, count: usize| {
            let (jetstream, port) = (nats_testkit::JETSTREAM, broker.mqtt);
            broker.configure(&format!(
                "{jetstream}mqtt {{ listen: 127.0.0.1:{port} }}\nauthorization {{ {login} }}"
            ));
            broker.signal(rustix::process::Signal::HUP);
            let reloads = || broker.log().matches("Reloaded server configuration").count();
            nats_testkit::eventually("it has reloaded", || (reloads() == count).then_some(()));
        };
        reload(login, 1);
        device.is_quiet();
        reload("user: all, password: other", 2);
        assert_eq!(device.dismissal(), 0x87);
    }
}

#[test]
fn a_client_that_a_rate_limit_pauses_gets_its_ping_answered() {
    let users = "authorization { users: [
        {user: all, password: all}, {user: slow, password: slow, publish_rate: {msgs: 20}}] }";
    let broker = Broker::with("", users);
    let mut reader = broker.device("reader");
    reader.subscribe("a", 0);
    let mut device = Hello::new("device").user("slow", "slow").keep_alive(2).connect(&broker);
    device.send(&Message::new("a", "", 0).encode(true).repeat(400));
    device.is_quiet();
    assert!(reader.drain().len() < 400);
}
