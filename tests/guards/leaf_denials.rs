//! A leaf node's `deny_imports` take bounded memory at its hub.

use nats_testkit::{PATIENCE, Server, eventually, free_port};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// Connects a leaf node that denies this many thousand tokens. Returns the error if it is refused.
fn join(port: u16, user: &str, name: usize, thousands: usize) -> Result<TcpStream, String> {
    let mut leaf = TcpStream::connect(("127.0.0.1", port)).unwrap();
    leaf.set_read_timeout(Some(PATIENCE)).unwrap();
    let denied: Vec<_> = (0..thousands).map(|n| format!("{}{n}", "a.".repeat(999))).collect();
    let connect = json!({"user": user, "pass": user, "name": name.to_string(), "deny_pub": denied});
    leaf.write_all(format!("CONNECT {connect}\r\nPING\r\n").as_bytes()).unwrap();
    let mut lines = BufReader::new(&leaf).lines().map(Result::unwrap);
    let answer = lines.find(|line| line == "PONG" || line.starts_with("-ERR")).unwrap();
    if answer == "PONG" { Ok(leaf) } else { Err(answer) }
}

#[test]
fn they_count_against_the_account() {
    let port = free_port();
    let _server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}] }}
            B {{ users: [{{user: b, password: b}}] }}
        }}
        max_control_line: 16KB
        leafnodes {{ listen: 127.0.0.1:{port}, authorization {{ timeout: 60 }} }}"
    ));
    assert!(join(port, "a", 0, 132).unwrap_err().contains("deny_imports of this leaf node"));
    let mut leafs: Vec<_> = (1..=16).map(|name| join(port, "a", name, 131).unwrap()).collect();
    assert!(join(port, "a", 17, 5).unwrap_err().contains("of the account's leaf nodes"));
    join(port, "a", 18, 4).unwrap();
    join(port, "b", 19, 131).unwrap();
    leafs.pop();
    eventually("a closed one makes room", || join(port, "a", 20, 131).ok());
}
