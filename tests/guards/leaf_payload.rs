//! A message that is too large does not close another account's leaf connection.

use crate::kit::{Client, PATIENCE, Server, free_port};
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
