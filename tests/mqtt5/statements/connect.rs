//! CONNECT, CONNACK and DISCONNECT.

use super::*;
use crate::mqtt5::USERS;
use crate::mqtt5::client::Hello;

const ASSIGNED_ID: u8 = 0x12;

#[test]
fn clean_start_decides_whether_the_session_goes_on() {
    let broker = Broker::start();
    let (hello, mut writer) = (Hello::new("a").keep(600), broker.device("writer"));
    let mut client = hello.connect(&broker);
    assert!(!client.present);
    client.subscribe("t", 1);
    client.send(&Message::new("t", "unreleased", 2).encode(true));
    assert_eq!(client.outcome(PUBREC), (1, 0));
    client.leave();
    writer.publish("t", "waits", 1);
    assert!(!Hello::new("A").keep(600).connect(&broker).present);
    let mut client = hello.connect(&broker);
    assert!(client.present);
    assert_eq!(client.message().payload, "waits");
    client.leave();

    let mut client = broker.device("a");
    assert!(!client.present);
    assert_eq!(client.unsubscribe("t"), 0x11);
    client.send(&ack(PUBREL, 1));
    assert_eq!(client.outcome(PUBCOMP), (1, 0x92));
    client.subscribe("t", 1);
    writer.publish("t", "new", 1);
    assert_eq!(client.message().payload, "new");
}

#[test]
fn a_session_does_not_expire_while_its_client_is_connected() {
    let broker = Broker::start();
    let mut client = Hello::new("stays").keep(1).connect(&broker);
    client.subscribe("gone", 1);
    // This will tells that a younger session with the same expiry has ended.
    let will = Message::new("gone", "expired", 1).with(&[long(WILL_DELAY, 600)]);
    drop(Hello::new("leaves").keep(1).will(will).connect(&broker));
    assert_eq!(client.take().payload, "expired");
    assert_eq!(client.unsubscribe("gone"), 0);
    assert!(!Hello::new("leaves").keep(1).connect(&broker).present);
}

#[test]
fn client_ids_are_taken_or_assigned() {
    let broker = Broker::start();
    for id in ["0", "0123456789abcdefghijklm", "nopqrstuvwxyzABCDEFGHIJ", "KLMNOPQRSTUVWXYZ"] {
        assert!(broker.device(id).granted.iter().all(|one| one[0] != ASSIGNED_ID));
    }
    let mut clients = [broker.device(""), broker.device("")];
    let [one, other] = clients.each_mut().map(|client| {
        client.is_quiet();
        client.granted.iter().find(|one| one[0] == ASSIGNED_ID).unwrap().clone()
    });
    assert_ne!(one, other);
}

#[test]
fn a_connack_has_nothing_that_the_client_did_not_ask_for() {
    let broker = Broker::with("", "");
    for properties in [vec![], vec![vec![0x19, 0]]] {
        let bytes = [connect(CLEAN, &properties, &[text("a")]), packet(0xe0, b"")].concat();
        let limits = [short(RECEIVE_MAX, 1024), short(ALIAS_MAX, 64), long(PACKET_MAX, 1 << 20)];
        let connack = [vec![0, 0], sized(&limits.concat())].concat();
        assert_eq!(answers(&broker, &bytes), [(0x20, connack)]);
    }
}

#[test]
fn what_follows_a_connect_waits_for_its_outcome() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("t", 0);
    Hello::new("a").keep(600).connect(&broker).leave();
    let flight = |password: &str| {
        let payload = [text("a"), text("all"), text(password)];
        let hello = connect(0xc0, &[long(SESSION_EXPIRY, 600)], &payload);
        let message = Message::new("t", password, 1).encode(true);
        let all = answers(&broker, &[hello, message, packet(0xe0, b"")].concat());
        all.iter().map(|(first, body)| (*first, body[0], body[1])).collect::<Vec<_>>()
    };
    assert_eq!(flight("wrong"), [(0x20, 0, 0x86)]);
    assert_eq!(flight("all"), [(0x20, 1, 0), (PUBACK, 0, 1)]);
    assert_eq!(payloads(reader.drain()), ["all"]);
}

#[test]
fn a_reason_string_gives_way_to_the_maximum_packet_size() {
    let broker = Broker::with("reject_qos2_publish: true", USERS);
    let (small, id) = (long(PACKET_MAX, 20), [text("a")]);
    let will = [text("a"), vec![0], text("t"), text("")];
    for (bytes, code) in [
        (connect(CLEAN, std::slice::from_ref(&small), &id), 0x86),
        (connect(CLEAN | 1, std::slice::from_ref(&small), &id), 0x81),
        (connect(CLEAN, std::slice::from_ref(&small), &[text("\n")]), 0x85),
        (connect(CLEAN | 0x14, std::slice::from_ref(&small), &will), 0x9b),
        (connect(CLEAN, &[string(0x15, "SCRAM-SHA-1"), small.clone()], &id), 0x8c),
    ] {
        assert_eq!(answers(&broker, &bytes), [(0x20, vec![0, code, 0])]);
    }
    let mut client = Hello::new("a").with(small).connect(&broker);
    client.send(&packet(0xf0, b""));
    assert_eq!(client.read(), Some((0xe0, vec![0x82, 0])));
}

#[test]
fn a_server_without_qos_2_says_so() {
    let broker = Broker::with("reject_qos2_publish: true", USERS);
    let mut client = broker.device("a");
    assert!(client.granted.contains(&vec![0x24, 1]));
    assert_eq!([0, 1, 2].map(|qos| client.subscribe("t", qos)), [0, 1, 1]);
    client.send(&Message::new("t", "", 2).encode(true));
    assert_eq!(client.dismissal(), 0x9b);
}

#[test]
fn the_keep_alive_is_the_clients_or_the_one_that_the_server_names() {
    let broker = Broker::with("max_keep_alive: '2s'", USERS);
    let mut watcher = Hello::new("watcher").v5(false).connect(&broker);
    watcher.subscribe("gone", 0);
    let silent = |id: &str, seconds: u16| {
        Hello::new(id).keep_alive(seconds).will(Message::new("gone", id, 0)).connect(&broker)
    };
    let (own, capped) = (silent("own", 1), silent("capped", 600));
    assert!(own.granted.iter().all(|one| one[0] != 0x13));
    assert!(capped.granted.contains(&short(0x13, 2)));
    assert_eq!([own.dismissal(), capped.dismissal()], [0x8d; 2]);
    let mut wills = payloads(vec![watcher.message(), watcher.message()]);
    wills.sort();
    assert_eq!(wills, ["capped", "own"]);
}

#[test]
fn nothing_follows_a_disconnect() {
    let broker = Broker::start();
    let mut reader = broker.device("reader");
    reader.subscribe("late", 0);
    let late = Message::new("late", "", 0).encode(true);
    let mut client = broker.device("");
    client.send(&[packet(0xe0, b""), late.clone(), PINGREQ.to_vec()].concat());
    assert_eq!(client.read(), None);

    // The server still owes acks and deliveries when it closes.
    let mut client = broker.device("");
    client.subscribe("t", 1);
    let messages = (1..100).flat_map(|id| Message::new("t", "", 1).numbered(id).encode(true));
    client.send(&[messages.collect(), packet(0xf0, b""), late].concat());
    while client.read().unwrap().0 != 0xe0 {}
    assert_eq!(client.read(), None);
    reader.is_quiet();
}
