//! The extensions of JetStream (`docs/extensions.md`), shown on server processes. Upstream's server
//! takes part where it shares a store or a cluster with ours.

mod keys;
mod letters;
mod order;
mod rates;
mod replay;
mod scene;
mod upstream;

use nats_testkit::{ACCOUNTS, JETSTREAM, Server};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;

/// JetStream, and the accounts of the kit.
fn config() -> String {
    format!("{JETSTREAM}{ACCOUNTS}")
}

/// The value of the first series of that name in `/metrics`.
fn metric(server: &Server, name: &str) -> Option<f64> {
    let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
    socket.write_all(b"GET /metrics?consumers=true HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    let line = text
        .lines()
        .find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// The index of the server that leads, by the information of a stream or consumer.
fn leader_in(info: &Value) -> usize {
    let name = info["cluster"]["leader"].as_str().unwrap_or("n1");
    name[1..].parse::<usize>().unwrap() - 1
}
