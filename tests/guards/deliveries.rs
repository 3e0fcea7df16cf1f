//! Deliveries take bounded memory, and those that cause others take turns.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, eventually, free_port};
use serde_json::{Value, json};

/// More cycles than any machine that runs the tests has network threads.
fn cycles() -> usize {
    2 * std::thread::available_parallelism().unwrap().get() + 2
}

fn stream(client: &mut Client, name: &str, republish: &Value) {
    let config = json!({
        "name": name, "subjects": [name], "storage": "memory", "max_msgs": 10, "republish": republish
    });
    client.api_ok(&format!("STREAM.CREATE.{name}"), &config);
}

fn last_sequence(client: &mut Client, stream: &str) -> u64 {
    let info = client.api_ok(&format!("STREAM.INFO.{stream}"), &Value::Null);
    info["state"]["last_seq"].as_u64().unwrap()
}

/// Subscribes this many times to `x`.
fn crowd(server: &Server, count: usize, queue: impl Fn(usize) -> String) -> Client {
    let mut client = server.client("a");
    client.send((0..count).map(|n| format!("SUB x {} {n}\r\n", queue(n))).collect::<String>());
    client.flush();
    client
}

#[test]
fn consumers_that_deliver_into_each_other_leave_others_served() {
    let mut server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut owner = server.client("a");
    for n in 0..cycles() {
        for (own, other) in [("a", "b"), ("b", "a")] {
            let name = format!("{own}{n}");
            stream(&mut owner, &name, &Value::Null);
            let config = json!({"deliver_subject": format!("{other}{n}"), "ack_policy": "none"});
            let request = json!({"stream_name": name, "config": config});
            owner.api_ok(&format!("CONSUMER.CREATE.{name}.c"), &request);
        }
    }
    for n in 0..cycles() {
        let mut publisher = server.client("a");
        // It waits for 32,768 steps of its cycle, which takes turns with the earlier ones.
        publisher.stretch_patience(n as u32 + 1);
        publisher.publish(&format!("a{n}"), "", "", "m");
        publisher.flush();
        publisher.flush();
    }
    server.client("b").flush();
    let before = last_sequence(&mut owner, "a0");
    eventually("the message circles on", || {
        (last_sequence(&mut owner, "a0") > before).then_some(())
    });
    server.stop();
}

#[test]
fn streams_that_republish_to_each_other_come_to_an_end() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut owner = server.client("a");
    stream(&mut owner, "a", &json!({"src": "a", "dest": "b", "headers_only": true}));
    stream(&mut owner, "b", &json!({"src": "b", "dest": "a", "headers_only": true}));
    owner.publish("a", "", "", "m");
    eventually("the cycle is cut", || server.log().contains("in a cycle").then_some(()));
    assert_eq!(last_sequence(&mut owner, "a") + last_sequence(&mut owner, "b"), 1 + 256);
}

#[test]
fn few_sources_share_a_deliver_subject() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let consumer = json!({"name": "c", "deliver_subject": "d"});
    let source = |n| json!({"name": format!("O{n}"), "consumer": consumer});
    let config = |count| json!({"name": "S", "sources": Vec::from_iter((0..count).map(source))});
    assert_eq!(server.client("a").api("STREAM.CREATE.S", &config(129))["error"]["code"], 400);
    server.client("a").api_ok("STREAM.CREATE.S", &config(128));
}

#[test]
fn a_large_message_for_many_subscriptions_stops_at_max_pending() {
    let server = Server::start(&format!("{ACCOUNTS}max_pending: 4MB"));
    let (mut subscriber, mut publisher) =
        (crowd(&server, 1000, |_| String::new()), server.client("a"));
    publisher.publish("x", "", "", vec![0; 1_000_000]);
    publisher.flush();
    subscriber.expect_closed();
    assert!(server.peak_memory() < 150, "{} MiB", server.peak_memory());
}

#[test]
fn small_messages_for_many_subscriptions_stop_at_max_pending() {
    let server = Server::start(&format!("{ACCOUNTS}max_pending: 4MB"));
    let (mut subscriber, mut publisher) =
        (crowd(&server, 5000, |_| String::new()), server.client("a"));
    publisher.send(format!("PUB x 4000\r\n{}\r\n", "m".repeat(4000)).repeat(30));
    publisher.flush();
    subscriber.expect_closed();
    assert!(server.peak_memory() < 150, "{} MiB", server.peak_memory());
}

#[test]
fn subjects_used_once_do_not_each_hold_a_copy_of_a_large_queue_group() {
    let server = Server::start(ACCOUNTS);
    let mut client = server.client("a");
    client.send((0..2000).map(|n| format!("SUB x.* q {n}\r\n")).collect::<String>());
    client.flush();
    client.send((0..2000).map(|n| format!("PUB x.{n} 0\r\n\r\n")).collect::<String>());
    client.flush();
    assert!(server.peak_memory() < 150, "{} MiB", server.peak_memory());
}

#[test]
fn many_queue_groups_on_one_subject_each_get_a_message() {
    const GROUPS: u32 = 60_000;
    let server = Server::start(ACCOUNTS);
    let mut client = crowd(&server, GROUPS as usize, |n| format!("q{n}"));
    client.send((0..GROUPS).step_by(7).map(|sid| format!("UNSUB {sid}\r\n")).collect::<String>());
    client.publish("x", "", "", "");
    for sid in (0..GROUPS).step_by(1000) {
        assert_eq!(client.drain(sid).len(), usize::from(sid % 7 != 0), "group {sid}");
    }
}

#[test]
fn the_report_of_a_trace_has_a_limited_size() {
    let server = Server::start(ACCOUNTS);
    let name = "n".repeat(3000);
    let mut subscriber =
        Client::connect(server.port, &json!({"user": "a", "pass": "a", "name": name}));
    subscriber.send((0..10_000).map(|n| format!("SUB x {n}\r\n")).collect::<String>());
    subscriber.flush();
    let mut publisher = server.client("a");
    let (inbox, sid) = publisher.inbox();
    publisher.publish("x", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {inbox}\r\n\r\n"), "");
    let report = publisher.next(sid);
    assert!((4_000_000..5_000_000).contains(&report.body.len()), "{}", report.body.len());
}

#[test]
fn a_leaf_node_that_reads_nothing_is_closed_before_its_deadline() {
    let port = free_port();
    let config = "write_deadline: 1h\nmax_payload: 8MB\n";
    let server =
        Server::start(&format!("{ACCOUNTS}{config}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let mut leaf = Client::open(port);
    leaf.send("CONNECT {\"user\":\"a\",\"pass\":\"a\",\"name\":\"leaf\"}\r\nLS+ x\r\n");
    leaf.flush();
    let (mut publisher, body) = (server.client("a"), vec![0; 8_000_000]);
    (0..40).for_each(|_| publisher.publish("x", "", "", &body));
    publisher.flush();
    eventually("the leaf node is gone", || (server.get("/leafz")["leafnodes"] == 0).then_some(()));
}
