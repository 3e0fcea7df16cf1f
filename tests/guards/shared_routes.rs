//! What one account makes a route's reader do neither closes that route nor stops others' groups.

use nats_testkit::{
    ACCOUNTS, Client, JETSTREAM, PATIENCE, PATIENT_LINKS, Server, cluster, cluster_of, eventually,
    eventually_after, eventually_reaches, free_port,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[test]
fn a_route_stays_open_while_its_reader_is_busy() {
    let servers =
        cluster(2, &format!("write_deadline: 2s\n{ACCOUNTS}").replace("jetstream: on,", ""));
    // The other server knows one queue group, but this one lists its members for each new subject.
    let mut members = servers[1].client("a");
    members.send((100..30_100).map(|sid| format!("SUB f.* q {sid}\r\n")).collect::<String>());
    let last = members.subscribe("last");
    let mut publisher = servers[0].client("a");
    eventually("the interest is known", || {
        publisher.publish("last", "", "", "");
        members.drain(last).pop()
    });
    let body = "x".repeat(200);
    publisher
        .send((0..100_000).map(|n| format!("PUB f.{n} 200\r\n{body}\r\n")).collect::<String>());
    eventually("three deadlines have passed", || {
        let log = servers[0].log();
        assert!(!log.contains("Slow Consumer (Write Deadline)"), "{log}");
        (log.matches("WriteDeadline of").count() >= 3).then_some(())
    });
}

/// Creates a stream with three replicas. Returns a client of its leader.
fn replicated(servers: &[Server], mut config: Value) -> Client {
    (config["name"], config["num_replicas"]) = (json!("S"), json!(3));
    let info = servers[0].client("a").api_ok("STREAM.CREATE.S", &config);
    let leader = ["n1", "n2", "n3"].iter().position(|name| info["cluster"]["leader"] == *name);
    servers[leader.unwrap()].client("a")
}

#[test]
fn slow_checks_of_waiting_messages_hold_up_no_other_stream() {
    const REFUSED: usize = 20_000;
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut bystander = servers[0].client("b");
    bystander.api_ok("STREAM.CREATE.B", &json!({"name": "B", "num_replicas": 3}));
    let mut client = replicated(&servers, json!({"subjects": ["s.>"]}));
    // Half of the subjects have each token of the search, so Bloom filters do not rule it out.
    client
        .send((0..3000).map(|n| format!("PUB s.{n}.{0}.{0} 0\r\n\r\n", n % 2)).collect::<String>());
    let last = client.request("s.z.z", "", "").json()["seq"].as_u64().unwrap();
    // Each of these waits for the one before it, and the others wait behind them.
    let (inbox, sid) = client.inbox();
    let publish = |header: String| {
        let block = format!("NATS/1.0\r\n{header}\r\n\r\n");
        format!("HPUB s.z.z {inbox} {0} {0}\r\n{block}\r\n", block.len())
    };
    let chain =
        (last..last + 200).map(|seq| publish(format!("Nats-Expected-Last-Sequence: {seq}")));
    let expected = "Nats-Expected-Last-Subject-Sequence";
    let search = publish(format!("{expected}: 5\r\n{expected}-Subject: *.*.0.1"));
    client.send(chain.collect::<String>() + &search.repeat(REFUSED));
    (0..=200).for_each(|_| drop(client.next(sid)));
    (1..=20).for_each(|seq| assert_eq!(bystander.request("B", "", "").json()["seq"], seq));
    assert!(client.drain(sid).len() < REFUSED - 1, "the bystander waited for all of them");
    // They go on although nothing is committed any more.
    client.next(sid);
}

#[test]
fn one_delivery_to_many_sources_stays_near_the_limit() {
    const SOURCES: usize = 100;
    let accounts = ACCOUNTS.replacen("jetstream: on", "jetstream: {max_mem: 8M, max_file: 8M}", 1);
    let servers = cluster(3, &format!("{JETSTREAM}{accounts}"));
    let mut origin = servers[0].client("a");
    let resets = origin.subscribe("x.>");
    for server in &servers {
        eventually("the interest is known", || {
            let mut client = server.client("a");
            client.publish("x.there", "", "", "");
            client.flush();
            origin.drain(resets).pop()
        });
    }
    let source = |n| {
        let consumer = json!({"name": "c", "deliver_subject": "d"});
        json!({"name": format!("o{n}"), "external": {"api": "x"}, "consumer": consumer})
    };
    let sources: Vec<Value> = (0..SOURCES).map(source).collect();
    let mut client = replicated(&servers, json!({"storage": "memory", "sources": sources}));
    let answer = json!({"config": {"ack_policy": "flow_control"}}).to_string();
    let mut answered = 0;
    while answered < SOURCES {
        let reply = origin.next(resets).reply;
        if !reply.is_empty() {
            origin.publish(&reply, "", "", &answer);
            answered += 1;
        }
    }
    origin.api_ok("STREAM.CREATE.O", &json!({"name": "O"}));
    let config = json!({"durable_name": "c", "deliver_subject": "d", "ack_policy": "none"});
    origin.api_ok("CONSUMER.CREATE.O.c", &json!({"stream_name": "O", "config": config}));
    origin.request("O", "", vec![b'x'; 500_000]);
    let mut state = || client.api_ok("STREAM.INFO.S", &Value::Null)["state"].take();
    eventually("the first copies are stored", || (state()["messages"] != 0).then_some(()));
    // A purge is answered after all messages in flight.
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    let stored =
        client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["last_seq"].as_u64().unwrap();
    assert!(stored < 40, "{stored} copies");
}

const CONGESTED: u64 = 256 << 20;

/// A jammed route takes a gigabyte of memory, so those tests take turns.
fn turn_to_jam() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The most that one route of the server has yet to write.
fn pending(server: &Server) -> u64 {
    let routes = server.get("/routez")["routes"].take();
    let sizes = routes.as_array().unwrap().iter().map(|route| route["pending_size"].as_u64());
    sizes.flatten().max().unwrap()
}

/// Waits until a route has more than `bytes` to write, for as long as its backlog grows.
#[track_caller]
fn await_pending(server: &Server, bytes: u64) {
    // Heartbeats add a few bytes for ever, which is no progress.
    eventually_reaches(bytes >> 20, "the route fills", || pending(server) >> 20);
    eventually("the route is full", || (pending(server) > bytes).then_some(()));
}

/// Stops the second server and congests the route to it with messages on `a`. Returns the clients
/// that have to stay connected for that.
fn congest(servers: &[Server], user: &str) -> [Client; 2] {
    // These names make a line of 64 KB out of each message.
    let mut members = servers[1].client(user);
    (0..16).for_each(|n| _ = members.subscribe(&format!("a {n}{}", "q".repeat(4000))));
    let last = members.subscribe("last");
    let mut publisher = servers[0].client(user);
    eventually("the interest is known", || {
        publisher.publish("last", "", "", "");
        members.drain(last).pop()
    });
    servers[1].signal(Signal::STOP);
    publisher.send("PUB a 0\r\n\r\n".repeat(8000));
    await_pending(&servers[0], CONGESTED);
    [members, publisher]
}

/// How many messages the server has read from the connection of this name, once it has read any.
fn published(server: &Server, name: &str) -> u64 {
    eventually("the server has read the messages", || {
        let all = server.get("/connz?state=all")["connections"].take();
        let own = all.as_array()?.iter().find(|one| one["name"] == name)?;
        own["in_msgs"].as_u64().filter(|count| *count > 0)
    })
}

/// Sends a large message from a new connection, and waits until the route has it or overflows. Threads
/// that deliver at the same time can each add a message beyond that mark.
fn publish_large(server: &Server, login: &Value, subject: &str, reply: &str, body: &[u8]) {
    let before = pending(server);
    let mut client = Client::connect(server.port, login);
    client.publish(subject, reply, "", body);
    published(server, login["name"].as_str().unwrap());
    let awaited = (before + body.len() as u64 / 2).min(2 * CONGESTED);
    eventually("the route has the message", || (pending(server) > awaited).then_some(()));
}

#[test]
fn no_publisher_skips_the_wait_for_a_congested_route() {
    let servers = cluster(2, PATIENT_LINKS);
    let mut bystander = servers[0].client("");
    let own = bystander.subscribe("own");
    bystander.flush();
    let _clients = congest(&servers, "");
    for (name, end) in [("again", "CONNECT {}"), ("leaving", "-ERR 'x'")] {
        let mut client = Client::connect(servers[0].port, &json!({"name": name}));
        client.send(format!("{}{end}\r\n", "PUB a 0\r\n\r\n".repeat(100)));
        assert_eq!(published(&servers[0], name), 1, "{name}");
    }
    assert!(pending(&servers[0]) < CONGESTED + (32 << 20));
    // Messages that stay on this server pass.
    (0..100).for_each(|_| bystander.publish("own", "", "", ""));
    assert_eq!(bystander.drain(own).len(), 100);
}

#[test]
fn a_publisher_waits_for_a_congested_route_behind_an_import() {
    let accounts = r#"accounts {
        A { users: [{user: a, password: a}], imports: [{stream: {account: B, subject: b}, to: a}] }
        B { users: [{user: b, password: b}], exports: [{stream: b}] }
    }"#;
    let servers = cluster(2, &format!("{PATIENT_LINKS}{accounts}"));
    let _clients = congest(&servers, "a");
    let login = json!({"name": "exporter", "user": "b", "pass": "b"});
    let mut exporter = Client::connect(servers[0].port, &login);
    exporter.send("PUB b 0\r\n\r\n".repeat(100));
    assert_eq!(published(&servers[0], "exporter"), 1);
}

#[test]
fn publishers_that_come_and_go_do_not_close_a_congested_route() {
    let _turn = turn_to_jam();
    let servers = cluster(2, &format!("{PATIENT_LINKS}max_payload: 32MB"));
    let _clients = congest(&servers, "");
    let body = vec![b'x'; 32 << 20];
    for n in 0..12 {
        publish_large(&servers[0], &json!({"name": n.to_string()}), "a", "", &body);
    }
    eventually("messages are dropped", || {
        servers[0].log().contains("a route or gateway is too far behind").then_some(())
    });
    assert!(pending(&servers[0]) < 2 * CONGESTED + (40 << 20));
    // Others' subscriptions do not wait for that.
    let mut bystander = servers[0].client("");
    let own = bystander.subscribe("own");
    bystander.flush();
    bystander.publish("own", "", "", "");
    bystander.next(own);
}

#[test]
fn api_requests_are_dropped_before_they_jam_the_system_accounts_route() {
    let _turn = turn_to_jam();
    let limits = format!("{PATIENT_LINKS}max_payload: 32MB");
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}{limits}"));
    servers[1].signal(Signal::STOP);
    let body = vec![b'x'; 31 << 20];
    for n in 0..22 {
        let login = json!({"name": n.to_string(), "user": "a", "pass": "a"});
        publish_large(&servers[0], &login, "$JS.API.STREAM.INFO.S", "_INBOX.unheard", &body);
    }
    let pending = pending(&servers[0]);
    assert!((CONGESTED..2 * CONGESTED + (40 << 20)).contains(&pending), "{pending}");
}

#[test]
fn a_user_that_waits_for_a_congested_route_can_be_removed() {
    let config = |users: &str| format!("{PATIENT_LINKS}authorization {{ users: [{users}] }}");
    let (a, b) = ("{user: a, password: a}", "{user: b, password: b}");
    let servers = cluster(2, &config(&format!("{a}, {b}")));
    let _clients = congest(&servers, "a");
    let login = json!({"name": "removed", "user": "b", "pass": "b"});
    let mut removed = Client::connect(servers[0].port, &login);
    removed.publish("a", "", "", "");
    published(&servers[0], "removed");
    let file = servers[0].path("server.conf");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, text.replace(&format!(", {b}"), "")).unwrap();
    servers[0].signal(Signal::HUP);
    removed.expect_closed();
    assert!(pending(&servers[0]) > CONGESTED);
}

#[test]
fn changes_of_subscriptions_wait_before_they_close_a_route() {
    let _turn = turn_to_jam();
    let mqtt = free_port();
    let limits = format!("{PATIENT_LINKS}max_control_line: 128KB");
    let servers = cluster_of(2, &limits, |server, at, config| {
        if at == 0 {
            server.configure(&format!("{config}\nmqtt {{ listen: 127.0.0.1:{mqtt} }}"));
        }
    });
    let _clients = congest(&servers, "");
    let socket = TcpStream::connect(("127.0.0.1", servers[0].port)).unwrap();
    socket.set_write_timeout(Some(PATIENCE)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let change = format!("SUB {} 1\r\nUNSUB 1\r\n", "s".repeat(100_000));
            (&socket).write_all(b"CONNECT {\"verbose\":false}\r\n").unwrap();
            // Enough to close the route. The writes fail once the socket is shut down.
            let _ = (0..6000).try_for_each(|_| (&socket).write_all(change.as_bytes()));
        });
        await_pending(&servers[0], 3 * CONGESTED);
        let mut device = TcpStream::connect(("127.0.0.1", mqtt)).unwrap();
        device.write_all(b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d").unwrap();
        eventually("the device is refused", || {
            servers[0].log().contains("too far behind; try again later").then_some(())
        });
        let pending = pending(&servers[0]);
        socket.shutdown(Shutdown::Both).unwrap();
        assert!((3 * CONGESTED..3 * CONGESTED + (1 << 20)).contains(&pending), "{pending}");
    });
    // A route that is gone refuses nobody.
    servers[1].signal(Signal::KILL);
    eventually("the routes are closed", || {
        (servers[0].get("/routez")["num_routes"] == 0).then_some(())
    });
    let mut device = TcpStream::connect(("127.0.0.1", mqtt)).unwrap();
    device.write_all(b"\x10\x0d\0\x04MQTT\x09\x02\0\0\0\x01d").unwrap();
    let mut connack = [0; 4];
    device.read_exact(&mut connack).unwrap();
    assert_eq!(connack, [0x20, 2, 0, 1], "the CONNECT is read, and its version refused");
}

#[test]
fn replication_adds_nothing_to_a_jammed_route() {
    let _turn = turn_to_jam();
    let limits = format!("{PATIENT_LINKS}max_payload: 32MB");
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}{limits}"));
    replicated(&servers, json!({"storage": "memory"}));
    let mut client = servers[0].client("a");
    client.move_leader("STREAM", "S", "n1");
    // A new subscription would wait for the jammed route.
    let (inbox, sid) = client.inbox();
    client.flush();
    let clients = congest(&servers, "sys");
    let body = vec![b'x'; 32 << 20];
    for n in 0..17 {
        let login = json!({"name": n.to_string(), "user": "sys", "pass": "sys"});
        let mut client = Client::connect(servers[0].port, &login);
        client.publish("a", "", "", &body);
        published(&servers[0], &n.to_string());
    }
    await_pending(&servers[0], 3 * CONGESTED + (31 << 20));
    let before = pending(&servers[0]);
    client.publish("S", &inbox, "", &body[..8 << 20]);
    assert_eq!(client.next(sid).json()["seq"], 1);
    let after = pending(&servers[0]);
    assert!(after.abs_diff(before) < 4 << 20, "{before} bytes, then {after}");
    eventually("the log tells of the loss", || {
        servers[0].log().contains("a route or gateway is too far behind").then_some(())
    });
    drop(clients);
    servers[1].signal(Signal::CONT);
    eventually_after(4 * PATIENCE, "the replica has caught up", || {
        (servers[1].get("/jsz")["messages"] == 1).then_some(())
    });
}
