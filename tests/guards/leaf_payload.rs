//! A message that is too large does not close another account's leaf connection.

use nats_testkit::{Client, PATIENCE, Server, free_port};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

#[test]
fn a_leaf_node_without_notices_gets_nothing_that_no_client_could_publish() {
    let port = free_port();
    let _server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}], imports: [{{service: {{account: B, subject: s}}}}] }}
            B {{ users: [{{user: b, password: b}}], exports: [{{service: s}}] }}
        }}
        leafnodes {{ listen: 127.0.0.1:{port} }}"
    ));
    let mut responder = TcpStream::connect(("127.0.0.1", port)).unwrap();
    responder.set_read_timeout(Some(PATIENCE)).unwrap();
    let (info, connect) =
        (json!({"max_payload": 1 << 20}), json!({"user": "b", "pass": "b", "name": "b"}));
    write!(responder, "INFO {info}\r\nCONNECT {connect}\r\nLS+ s\r\nPING\r\n").unwrap();
    let mut lines = BufReader::new(responder).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "PONG"));

    let mut requester = Client::open(port);
    let connect = json!({"user": "a", "pass": "a", "name": "a", "notices": true});
    requester.send(format!("CONNECT {connect}\r\n"));
    for size in [1_500_000, 5] {
        requester.send(format!("LMSG s {size}\r\n{}\r\n", "x".repeat(size)));
    }
    requester.flush();
    assert_eq!(lines.find(|line| line.starts_with("LMSG s ")).unwrap(), "LMSG s 5");
}

#[test]
fn an_import_brings_nothing_above_the_limit_of_a_leaf_node_without_notices() {
    let port = free_port();
    let server = Server::start(&format!(
        "accounts {{
            A {{
                users: [{{user: a, password: a}}]
                imports: [{{service: {{account: B, subject: s.request}}}}]
                exports: [{{stream: s.event}}]
            }}
            B {{
                users: [{{user: b, password: b}}]
                imports: [{{stream: {{account: A, subject: s.event}}}}]
                exports: [{{service: s.request}}]
            }}
        }}
        leafnodes {{ listen: 127.0.0.1:{port} }}"
    ));
    let mut leaf = TcpStream::connect(("127.0.0.1", port)).unwrap();
    leaf.set_read_timeout(Some(PATIENCE)).unwrap();
    let (info, connect) =
        (json!({"max_payload": 1000}), json!({"user": "b", "pass": "b", "name": "b"}));
    write!(leaf, "INFO {info}\r\nCONNECT {connect}\r\nLS+ s.*\r\nPING\r\n").unwrap();
    let mut lines = BufReader::new(leaf).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "PONG"));

    let mut publisher = server.client("a");
    for subject in ["s.request", "s.event"] {
        for size in [500_000, 5] {
            publisher.publish(subject, "", "", "x".repeat(size));
        }
        let first = lines.find(|line| line.starts_with("LMSG s.")).unwrap();
        assert_eq!(first, format!("LMSG {subject} 5"));
    }
}
