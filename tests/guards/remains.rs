//! What the server keeps after a connection has closed is small, however long its names were.

use nats_testkit::{Client, Server, eventually, free_port};
use serde_json::json;

/// A server with these settings of the account A, and a leaf node in that account.
fn with_leaf(account: &str, name: &str) -> (Server, Client) {
    let port = free_port();
    let server = Server::start(&format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}], {account} }}, SYS {{}} }}
        system_account: SYS
        leafnodes {{ listen: 127.0.0.1:{port} }}"
    ));
    let mut leaf = Client::open(port);
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "a", "pass": "a", "name": name})));
    leaf.flush();
    (server, leaf)
}

#[test]
fn a_closed_leaf_node_leaves_no_long_names_or_subscriptions() {
    let (server, mut leaf) = with_leaf("", &"n".repeat(50_000));
    for at in 0..600 {
        leaf.send(format!("LS+ {at}{}\r\n", "s".repeat(60_000)));
    }
    leaf.flush();
    drop(leaf);
    let closed = eventually("the leaf node is listed as closed", || {
        server.get("/connz?state=closed&subs=1")["connections"].get(0).cloned()
    });
    assert_eq!(closed["subscriptions"], 600);
    assert_eq!(closed["name"].as_str().unwrap().len(), 1024);
    assert!(closed["subscriptions_list"].is_null());
}

#[test]
fn long_reply_subjects_are_not_kept_for_latency() {
    let export = "exports: [{service: work, latency: {sampling: 100, subject: took}}]";
    let (server, mut leaf) = with_leaf(export, "leaf");
    let before = server.peak_memory();
    for at in 0..500 {
        leaf.send(format!("LMSG work _R_.{at}{}.abcdefgh.T 0\r\n\r\n", "r".repeat(60_000)));
    }
    leaf.flush();
    assert!(server.peak_memory() < before + 40);
}

#[test]
fn a_latency_report_has_no_long_name() {
    let server = Server::start(
        "max_control_line: 64KB, system_account: SYS, accounts { SYS {}
          A { users: [{user: a, password: a}]
              exports: [{service: work, latency: {sampling: 100, subject: took}}] }
          B { users: [{user: b, password: b}]
              imports: [{service: {account: A, subject: work}, share: true}] } }",
    );
    let mut service = server.client("a");
    let (_, reports) = (service.subscribe("work"), service.subscribe("took"));
    service.flush();
    let fields = json!({"user": "b", "pass": "b", "name": "n".repeat(50_000)});
    let mut requester = Client::connect(server.port, &fields);
    requester.send("SUB r 99\r\nPUB work r 0\r\n\r\n");
    requester.flush();
    requester.send("UNSUB 99\r\n");
    assert_eq!(service.next(reports).json()["requestor"]["name"].as_str().unwrap().len(), 256);
}

#[test]
fn closed_connections_keep_a_bounded_amount_of_output() {
    let server = Server::start("write_deadline: 600s, max_pending: 128MB");
    let subs: String = (0..60).map(|sid| format!("SUB a {sid}\r\n")).collect();
    let input = format!("{subs}PUB a 1000000\r\n{}\r\nX\r\n", "x".repeat(1_000_000));
    let close_unread = |_| {
        let mut client = Client::connect(server.port, &json!({}));
        client.send(&input);
        eventually("it is closed", || (server.get("/varz")["connections"] == 0).then_some(()));
        client
    };
    let _sockets: Vec<_> = (0..24).map(close_unread).collect();
    assert!(server.peak_memory() < 1000, "{} MB", server.peak_memory());
}
