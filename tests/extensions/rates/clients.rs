//! The limits of connections, users and accounts in the configuration.

use super::{TRICKLE, accounts, assert_bounded, large, overdraw, paused, reload};
use crate::extensions::metric;
use nats_testkit::mqtt::{self, Mqtt};
use nats_testkit::{Client, JETSTREAM, Server, eventually, free_port};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Instant;

/// Has each user publish 40 messages of 100 bytes. All must arrive in order, and at no time more than
/// 200 per second and 11.
fn assert_slowed(config: &str, users: &[&str]) {
    let server = Server::start(config);
    let mut reader = server.client("a2");
    let sid = reader.subscribe("*");
    reader.flush();
    let mut clients: Vec<_> = users.iter().map(|user| server.client(user)).collect();
    let start = Instant::now();
    for n in 0..40 {
        for (at, client) in clients.iter_mut().enumerate() {
            client.publish(&at.to_string(), "", "", format!("{n:100}"));
        }
    }
    let mut next = vec![0; users.len()];
    for passed in 1..=40 * users.len() {
        let message = reader.next(sid);
        assert_bounded(passed, start, 200, 11);
        let next = &mut next[message.subject.parse::<usize>().unwrap()];
        assert_eq!(message.body, format!("{next:100}").as_bytes());
        *next += 1;
    }
    for mut client in clients {
        client.flush();
        assert!(client.errors.is_empty());
    }
}

#[test]
fn no_more_than_the_rate_and_the_burst_passes() {
    for rate in [
        "publish_rate { msgs: 200, burst: 10 }",
        "publish_rate { bytes: 20k, burst: 1000 }",
        "publish_rate { msgs: 1000, bytes: 20000, burst: 50ms }",
    ] {
        assert_slowed(&(accounts("", "") + rate), &["a"]);
        assert_slowed(&accounts(rate, ""), &["a", "a"]);
        assert_slowed(&accounts("publish_rate { msgs: 150, burst: 1 }", rate), &["a", "a", "a2"]);
    }
}

#[test]
fn a_message_above_the_burst_passes_and_is_paid_off() {
    let server = Server::start(&accounts("publish_rate { bytes: 100k, burst: 100 }", ""));
    let mut client = server.client("a");
    let (sid, start) = (client.subscribe("*"), Instant::now());
    overdraw(&mut client);
    assert_eq!([client.next(sid).subject, client.next(sid).subject], ["passes", "waits"]);
    assert_bounded(large().len(), start, 100_000, 100);
}

#[test]
fn a_limit_pauses_only_those_that_it_is_for() {
    for (config, others) in [
        (accounts("", "") + TRICKLE, &["a", "a2", "b"][..]),
        (accounts(TRICKLE, ""), &["a2", "b"]),
        (accounts("", TRICKLE), &["b"]),
    ] {
        let server = Server::start(&config);
        let mut client = server.client("a");
        overdraw(&mut client);
        paused(&server, 1);
        for user in others {
            let mut other = server.client(user);
            other.publish("x", "", "", "x");
            other.flush();
        }
    }
}

#[test]
fn a_connection_is_limited_without_connect_and_after_another() {
    let server = Server::start(TRICKLE);
    let mut client = Client::open(server.port);
    client.publish("passes", "", "", large());
    client.send("CONNECT {}\r\nPUB waits 1\r\nx\r\n");
    assert_eq!(paused(&server, 1)[0]["in_msgs"], 1);
}

#[test]
fn a_paused_client_receives_is_not_stale_and_loses_nothing() {
    let config = |rate| accounts(rate, "") + "ping_interval: 300ms\nping_max: 1";
    let server = Server::start(&config(TRICKLE));
    // These clients send all at once, since they answer no PING while the test waits.
    let send = |user: &str, operations: &str| {
        let mut client = Client::open(server.port);
        let connect = json!({"user": user, "pass": user, "verbose": false});
        client.send(format!("CONNECT {connect}\r\n{operations}"));
        client
    };
    let body = "x".repeat(10_000);
    let mut client =
        send("a", &format!("SUB x.* 1\r\nPUB y 10000\r\n{body}\r\nPUB x.own 0\r\n\r\n"));
    paused(&server, 1);
    for stale in 1..=2 {
        let _silent = send("a2", "PUB x.other 0\r\n\r\n");
        assert_eq!(client.next(1).subject, "x.other");
        eventually("a silent client is stale", || {
            (server.get("/varz")["stale_connections"] == stale).then_some(())
        });
    }
    paused(&server, 1);
    reload(&server, &config(""));
    assert_eq!(client.next(1).subject, "x.own");
}

#[test]
fn a_paused_client_that_has_closed_loses_nothing_to_a_write() {
    let server = Server::start(&accounts(TRICKLE, ""));
    let (mut gone, mut other) = (server.client("a"), server.client("a2"));
    let waits = other.subscribe("waits");
    other.flush();
    gone.send("SUB tick workers 100\r\n");
    overdraw(&mut gone);
    paused(&server, 1);
    drop(gone);
    // The first write brings a reset, and the second one fails. Then the group has no member.
    let member = other.subscribe("tick workers");
    let mut in_a_row = 0;
    eventually("the other member gets every message", || {
        (0..20).for_each(|_| other.publish("tick", "", "", ""));
        in_a_row = if other.drain(member).len() == 20 { in_a_row + 1 } else { 0 };
        (in_a_row == 2).then_some(())
    });
    reload(&server, &accounts("", ""));
    other.next(waits);
}

#[test]
fn a_kick_or_a_shutdown_ends_a_paused_connection() {
    let mut server = Server::start(&accounts(TRICKLE, ""));
    let (mut first, mut second) = (server.client("a"), server.client("a"));
    overdraw(&mut first);
    paused(&server, 1);
    second.publish("waits", "", "", "x");
    // This one waits for the other, and not for a timer.
    let cid = paused(&server, 2)[1]["cid"].clone();
    let id = server.get("/varz")["server_id"].as_str().unwrap().to_owned();
    let kick = format!("$SYS.REQ.SERVER.{id}.KICK");
    server.client("sys").request(&kick, "", json!({"cid": cid}).to_string());
    second.expect_closed();
    paused(&server, 1);
    server.stop();
    first.expect_closed();
}

#[test]
fn reconnecting_or_reloading_does_not_refill_a_bucket() {
    for config in [accounts(TRICKLE, ""), accounts("", TRICKLE)] {
        let server = Server::start(&config);
        let mut client = server.client("a");
        client.publish("passes", "", "", large());
        client.flush();
        drop(client);
        eventually("it is gone", || (server.get("/connz")["total"] == 0).then_some(()));
        reload(&server, &config);
        let mut client = server.client("a");
        client.publish("waits", "", "", "x");
        assert_eq!(paused(&server, 1)[0]["in_msgs"], 0);
    }
}

#[test]
fn the_connections_of_a_user_share_its_rate_fairly() {
    let server = Server::start(&accounts("publish_rate { msgs: 200, burst: 1 }", ""));
    let mut clients = [(); 3].map(|()| server.client("a"));
    for (at, client) in clients.iter_mut().enumerate() {
        client.send(format!("PUB {at} 0\r\n\r\n").repeat(5000));
    }
    paused(&server, 3);
    let mut reader = server.client("a2");
    let (sid, mut shares) = (reader.subscribe("*"), [0; 3]);
    for _ in 0..150 {
        shares[reader.next(sid).subject.parse::<usize>().unwrap()] += 1;
    }
    assert!(shares.iter().all(|share| *share >= 20), "{shares:?}");
}

#[test]
fn the_system_account_is_not_charged() {
    let server = Server::start(&(accounts("", "") + TRICKLE));
    let mut client = server.client("sys");
    overdraw(&mut client);
    client.flush();
    assert!(server.get("/connz")["connections"][0]["publish_rate"].is_null());
}

#[test]
fn acks_are_not_charged() {
    let server = Server::start(&(accounts(TRICKLE, "") + JETSTREAM));
    let (mut worker, mut owner) = (server.client("a"), server.client("a2"));
    let sid = worker.subscribe("work");
    worker.publish("passes", "", "", large());
    worker.flush();
    owner.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "deliver_subject": "work"});
    owner.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    owner.request("S", "", "x");
    let ack = worker.next(sid).reply;
    worker.request(&ack, "", "+ACK");
    assert_eq!(owner.api_ok("CONSUMER.INFO.S.C", &json!(null))["ack_floor"]["stream_seq"], 1);
    // That is no way to carry data.
    worker.publish(&ack, "", "", large());
    paused(&server, 1);
}

#[test]
fn what_only_looks_like_an_ack_is_charged() {
    let server = Server::start(&(accounts(TRICKLE, "") + JETSTREAM));
    let mut owner = server.client("a2");
    owner.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    owner.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    owner.subscribe("$JS.ACK.S.C.>");
    owner.flush();
    let mut first = server.client("a");
    first.publish("passes", "", "", large());
    first.flush();
    let subjects = ["$JS.FC.data", "$JS.ACK.S.none.1.1.1.1.0", "$JS.ACK.S.C.1.1.1.1.0"];
    let _clients = subjects.map(|subject| {
        let mut client = server.client("a");
        client.publish(subject, "", "", "data");
        client
    });
    assert!(paused(&server, 3).iter().all(|one| one["in_msgs"] == 0));
}

#[test]
fn denied_messages_cost_the_account_nothing() {
    let server = Server::start(&accounts("permissions: {publish: {deny: '>'}}", TRICKLE));
    let mut denied = server.client("a");
    for _ in 0..3 {
        denied.publish("x", "", "", large());
    }
    denied.flush();
    let mut other = server.client("a2");
    other.publish("x", "", "", "passes");
    other.flush();
}

#[test]
fn clients_that_have_hung_up_take_no_place() {
    let limits = format!("{TRICKLE}, limits {{ max_connections: 2 }}");
    let server = Server::start(&(accounts("", &limits) + "max_connections: 2"));
    let login = json!({"user": "a", "pass": "a"});
    for _ in 0..5 {
        let mut job =
            eventually("a place is free", || Client::try_connect(server.port, &login).ok());
        overdraw(&mut job);
    }
    paused(&server, 5);
}

#[test]
fn a_rate_may_have_a_fraction() {
    let server = Server::start(&accounts("publish_rate { msgs: 0.001, bytes: '1.5MB' }", ""));
    let mut client = server.client("a");
    client.send("PUB passes 0\r\n\r\nPUB waits 0\r\n\r\n");
    let shown = paused(&server, 1).remove(0);
    assert_eq!(shown["in_msgs"], 1);
    assert_eq!(
        shown["publish_rate"]["user"],
        json!({"msgs": 0.001, "bytes": 1_572_864, "burst": "1s"})
    );
}

#[test]
fn websocket_clients_are_charged() {
    let port = free_port();
    let websocket = format!("websocket {{ listen: 127.0.0.1:{port}, no_tls: true }}");
    let server = Server::start(&(accounts(TRICKLE, "") + &websocket));
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let request = "GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    BufReader::new(&socket).lines().map(Result::unwrap).find(String::is_empty).unwrap();
    let connect = json!({"user": "a", "pass": "a"});
    let text =
        format!("CONNECT {connect}\r\nPUB passes 50000\r\n{}\r\nPUB waits 0\r\n\r\n", large());
    let [high, low] = u16::try_from(text.len()).unwrap().to_be_bytes();
    socket.write_all(&[&[0x82, 0xfe, high, low, 0, 0, 0, 0], text.as_bytes()].concat()).unwrap();
    assert_eq!(paused(&server, 1)[0]["in_msgs"], 1);
}

#[test]
fn a_will_is_charged_and_holds_up_the_next_login_with_one() {
    let port = free_port();
    let config = format!("{}{JETSTREAM}mqtt {{ listen: 127.0.0.1:{port} }}", accounts(TRICKLE, ""));
    let server = Server::start(&config);
    let mut reader = server.client("a2");
    let wills = reader.subscribe("gone");
    reader.flush();
    let hello = |id| mqtt::hello(mqtt::CLEAN, id, &["gone", &large()], "a");
    drop(Mqtt::connect(port, &hello("first")));
    reader.next(wills);
    let mut next = Mqtt::open(port);
    next.send(&hello("second"));
    paused(&server, 1);
    Mqtt::connect(port, &mqtt::hello(mqtt::CLEAN, "without", &[], "a"));
}

#[test]
fn mqtt_clients_are_charged_and_outlast_their_keep_alive() {
    let port = free_port();
    let config =
        |rate| format!("{}{JETSTREAM}mqtt {{ listen: 127.0.0.1:{port} }}", accounts(rate, ""));
    let server = Server::start(&config(TRICKLE));
    let hello = |id, user| {
        let mut hello = mqtt::hello(mqtt::CLEAN, id, &[], user);
        // The keep-alive, in seconds.
        hello[11] = 2;
        hello
    };
    let publish = |identifier, payload: &str| {
        mqtt::packet(
            mqtt::QOS1,
            &[&mqtt::text("t"), &[0, identifier][..], payload.as_bytes()].concat(),
        )
    };
    let mut device = Mqtt::open(port);
    device.send(&[hello("slow", "a"), publish(1, &large()), publish(2, "x")].concat());
    device.expect(0x20);
    assert_eq!(device.expect(0x40), [0, 1]);
    assert!(Mqtt::connect(port, &hello("silent", "a2")).read().is_none());
    assert_eq!(paused(&server, 1)[0]["in_msgs"], 1);
    reload(&server, &config(""));
    assert_eq!(device.expect(0x40), [0, 2]);
}

#[test]
fn a_reload_applies_to_open_connections_and_monitoring_shows_it() {
    let server = Server::start(&accounts("", ""));
    let mut client = server.client("a");
    let sid = client.subscribe("waits");
    assert!(server.get("/connz")["connections"][0]["publish_rate"].is_null());
    let of_account = "publish_rate { msgs: 1k, bytes: 1MB }";
    let config = |rate| accounts(rate, of_account) + "publish_rate { msgs: 500, burst: 2s }";
    reload(&server, &config(TRICKLE));
    overdraw(&mut client);
    let shown = &paused(&server, 1)[0]["publish_rate"];
    assert_eq!(shown["connection"], json!({"msgs": 500, "burst": "2s"}));
    assert_eq!(shown["user"], json!({"bytes": 1, "burst": "1m40s"}));
    assert_eq!(shown["account"], json!({"msgs": 1000, "bytes": 1 << 20, "burst": "1s"}));
    assert_eq!(metric(&server, "nats_account_max_publish_rate_messages"), Some(1000.0));
    assert_eq!(metric(&server, "nats_account_max_publish_rate_bytes"), Some(1_048_576.0));

    reload(&server, &config("publish_rate { bytes: 2 }"));
    client.next(sid);
    assert_eq!(paused(&server, 1)[0]["publish_rate"]["user"]["bytes"], 2);
    let name = r#"nats_account_publish_paused_seconds_total{account="A"}"#;
    assert!(metric(&server, name).unwrap() > 0.0);
}

#[test]
fn wrong_keys_and_values_are_refused_by_name() {
    for (block, error) in [
        ("{ msg: 1 }", r#"publish_rate: "msg" is unknown"#),
        ("{ msgs: 0 }", r#"publish_rate: "msgs" must be a number above 0, not "0""#),
        ("{ bytes: -1 }", r#""bytes" must be a number above 0, not "-1""#),
        ("{ msgs: '1.5.1' }", r#""msgs" must be a number above 0, not "1.5.1""#),
        ("{ msgs: 1, burst: 1m }", "put this burst in quotes"),
        ("{ burst: 5 }", r#""burst" needs msgs or bytes"#),
        ("{ msgs: 1, burst: 0s }", r#""burst" must be a number or a time above 0, not "0s""#),
        ("{ msgs: 1, bytes: 1, burst: 5 }", r#""burst" must be a time"#),
        ("{}", "publish_rate needs msgs or bytes"),
        ("100", "Expected publish_rate to be a map"),
    ] {
        let rate = format!("publish_rate: {block}");
        for config in [accounts(&rate, ""), accounts("", &rate), rate] {
            let refused = nats_server::config::load_str(&nats_server::base::Env::os(), &config);
            let said = refused.err().unwrap().to_string();
            assert!(said.contains(error), "{config}: {said}");
        }
    }
}
