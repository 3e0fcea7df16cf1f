//! Text of a client never becomes protocol, and never closes a link between servers.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually, free_port};
use serde_json::json;

/// A client of A on the first server, and one on the second that gets all that A publishes.
struct Pair {
    servers: Vec<Server>,
    sender: Client,
    receiver: Client,
    all: u32,
}

impl Pair {
    fn start(config: &str) -> Self {
        Self::of(cluster(2, &format!("{ACCOUNTS}{config}")))
    }

    fn of(servers: Vec<Server>) -> Self {
        let (sender, mut receiver) = (servers[0].client("a"), servers[1].client("a"));
        let all = receiver.subscribe(">");
        let mut pair = Self { servers, sender, receiver, all };
        pair.await_interest();
        pair
    }

    /// Waits until the first server knows the receiver's subscriptions.
    fn await_interest(&mut self) {
        let (inbox, sid) = self.sender.inbox();
        eventually("the receiver reaches the sender", || {
            self.receiver.publish(&inbox, "", "", "");
            self.receiver.drain(self.all);
            self.sender.drain(sid).pop()
        });
        // Further ones may be on their way.
        self.receiver.publish(&inbox, "", "", "last");
        self.receiver.drain(self.all);
        while self.sender.next(sid).body != b"last" {}
    }

    /// The subjects that have crossed the route, which must never have closed.
    #[track_caller]
    fn crossed(&mut self) -> Vec<String> {
        self.sender.publish("end", "", "", "");
        let subjects = std::iter::repeat_with(|| self.receiver.next(self.all).subject);
        let subjects = subjects.take_while(|subject| subject != "end").collect();
        for server in &self.servers {
            let log = server.log();
            let broke = ["parser error", "Parse Error", "control line"];
            assert!(!broke.iter().any(|text| log.contains(text)), "{log:.2000}");
        }
        subjects
    }
}

/// A connection that speaks as a leaf node of account A.
fn leaf(port: u16, cluster: &str) -> Client {
    let mut leaf = Client::open(port);
    let connect =
        json!({"user": "a", "pass": "a", "name": "leaf", "cluster": cluster, "headers": true});
    leaf.send(format!("CONNECT {connect}\r\n"));
    leaf
}

/// Two servers of which the first takes leaf nodes, and the port for these.
fn pair_with_leaf_port() -> (Pair, u16) {
    let (routes, leafs) = (free_port(), free_port());
    let first = Server::start(&format!(
        "{ACCOUNTS}cluster {{ name: C, listen: 127.0.0.1:{routes} }}\nleafnodes {{ listen: 127.0.0.1:{leafs} }}"
    ));
    let cluster = format!("name: C, listen: 127.0.0.1:-1, routes: [nats://127.0.0.1:{routes}]");
    let mut second = Server::stopped("n2", &format!("{ACCOUNTS}cluster {{ {cluster} }}"));
    second.run();
    (Pair::of(vec![first, second]), leafs)
}

#[test]
fn a_trace_destination_with_white_space_gets_no_report() {
    let mut pair = Pair::start("");
    for dest in ["x.y 300\nz", "x y", "x\ty"] {
        pair.sender.publish("foo", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {dest}\r\n\r\n"), "");
    }
    // Reports leave in order.
    let (inbox, sid) = pair.sender.inbox();
    pair.sender.publish("foo", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {inbox}\r\n\r\n"), "");
    pair.sender.next(sid);
    let crossed = pair.crossed();
    assert!(crossed.iter().all(|subject| subject == "foo" || *subject == inbox), "{crossed:?}");
}

#[test]
fn a_subject_with_a_line_end_reaches_nobody() {
    let mut pair = Pair::start("");
    let own = pair.sender.subscribe(">");
    pair.sender.send("PUB \nfoo 0\r\n\r\nPUB a\r1 0\r\n\r\nPUB foo a\rb 0\r\n\r\nPUB ok 0\r\n\r\n");
    assert_eq!(pair.sender.drain(own).len(), 1);
    assert_eq!(pair.crossed(), ["ok"]);
    let warning = "dropped: a subject or name is empty or has white space";
    eventually("the log says why", || pair.servers[0].log().contains(warning).then_some(()));
}

#[test]
fn a_mapped_subject_that_no_route_carries_reaches_nobody() {
    let long = ["{{wildcard(1)}}"; 20].join(".");
    let accounts = ACCOUNTS.replace("A { ", &format!("A {{ mappings {{ \"m.*\": \"{long}\" }}, "));
    let mut pair = Pair::of(cluster(2, &accounts));
    let own = pair.sender.subscribe(">");
    pair.sender.publish(&format!("m.{}", "x".repeat(4000)), "", "", "");
    assert!(pair.sender.drain(own).is_empty());
    assert_eq!(pair.crossed(), [""; 0]);
}

#[test]
fn a_message_for_more_queue_groups_than_a_line_holds_keeps_the_route() {
    let mut pair = Pair::start("");
    let join = |n| pair.receiver.subscribe(&format!("work {n}{}", "q".repeat(4000)));
    let members: Vec<u32> = (0..20).map(join).collect();
    pair.await_interest();
    pair.sender.publish("work", "", "", "");
    assert_eq!(pair.crossed(), ["work"]);
    let served = members.into_iter().filter(|sid| pair.receiver.drain(*sid).len() == 1);
    assert_eq!(served.count(), 16);
}

#[test]
fn a_stream_with_a_subject_that_no_route_carries_is_refused() {
    let mut pair = Pair::start(JETSTREAM);
    let config = json!({"name": "LONG", "subjects": ["y".repeat(70_000)]});
    assert!(pair.sender.api("STREAM.CREATE.LONG", &config)["error"].is_object());
    pair.crossed();
}

#[test]
fn what_a_leaf_node_writes_does_not_break_a_route() {
    let (mut pair, port) = pair_with_leaf_port();
    let mut leaf = leaf(port, "far");
    // These lines fit on a leaf connection, but not with the names that a route adds.
    let long = "y".repeat(65_530);
    leaf.send(format!("LS+ {long}\r\nLMSG {long} 0\r\n\r\n"));
    leaf.send("LMSG a\tb 0\r\n\r\nLMSG foo a\rb 0\r\n\r\nLMSG ok 0\r\n\r\n");
    leaf.flush();
    assert_eq!(pair.crossed(), ["ok"]);
}

#[test]
fn a_leaf_node_with_an_unfit_cluster_name_is_refused() {
    let (mut pair, port) = pair_with_leaf_port();
    for name in ["far\r\nPING", "a\tb", &"c".repeat(600)] {
        let mut leaf = leaf(port, name);
        leaf.send("LS+ foo\r\n");
        assert!(!leaf.ping());
        assert!(leaf.errors.concat().contains("cluster name"), "{:?}", leaf.errors);
    }
    pair.crossed();
}

#[test]
fn a_client_cannot_write_a_line_of_the_log() {
    let server = Server::start("");
    let mut client = Client::connect(
        server.port,
        &json!({"name": "x\n[1] [ERR] forged", "lang": "\n[ERR] forged"}),
    );
    client.send("-ERR \x1b[2J\r[ERR] forged\r\n");
    let log = eventually("the error is logged", || {
        Some(server.log()).filter(|log| log.contains("Client Error"))
    });
    assert!(!log.contains(['\x1b', '\r']), "{log:?}");
    assert!(log.lines().all(|line| line.starts_with(&format!("[{}] ", server.pid()))), "{log}");
}

#[test]
fn a_high_max_control_line_makes_no_line_that_closes_a_route() {
    let servers =
        cluster(2, &format!("max_control_line: 1MB{}", ACCOUNTS.replace("jetstream: on,", "")));
    let (mut publisher, mut subscriber) = (servers[0].client("a"), servers[1].client("a"));
    (0..5).for_each(|n| subscriber.send(format!("SUB x {n}{} 10{n}\r\n", "q".repeat(1_000_000))));
    let last = subscriber.subscribe("last");
    eventually("the subscriptions have arrived", || {
        publisher.publish("last", "", "", "");
        subscriber.drain(last).pop()
    });
    publisher.publish("x", "", "", "");
    publisher.publish("last", "", "", "end");
    while subscriber.next(last).body != b"end" {}
    assert!(!servers[1].log().contains("Protocol Violation"));
}

#[test]
fn a_trace_quotes_the_whole_last_message_id() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    client.request("S", "NATS/1.0\r\nNats-Msg-Id: one two\r\n\r\n", "");
    let traces = client.subscribe("trace");
    let headers = "NATS/1.0\r\nNats-Trace-Dest: trace\r\nNats-Expected-Last-Msg-Id: x\r\n\r\n";
    client.publish("S", "", headers, "");
    let trace = client.next(traces).json();
    assert_eq!(trace["events"][1]["error"], r#"last msgid mismatch: "x" vs "one two""#, "{trace}");
}
