//! Compressed WebSocket messages cause no panic.

use flate2::Compression;
use flate2::write::DeflateEncoder;
use nats_testkit::{PATIENCE, Server, eventually, free_port};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

#[test]
fn a_login_may_lower_the_payload_limit_within_a_message() {
    let port = free_port();
    let server = Server::start(&format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}], limits: {{max_payload: 100}} }} }}
        websocket {{ listen: 127.0.0.1:{port}, no_tls: true, compression: true }}"
    ));
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = "GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; \
        client_no_context_takeover\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    BufReader::new(&socket)
        .lines()
        .find(|line| line.as_ref().unwrap().is_empty())
        .unwrap()
        .unwrap();

    // The message is longer than one read, so the login happens in the middle of it.
    let mut packer = DeflateEncoder::new(Vec::new(), Compression::default());
    packer.write_all(b"CONNECT {\"user\":\"a\",\"pass\":\"a\",\"verbose\":false}\r\n").unwrap();
    packer.write_all(&b"PONG\r\n".repeat(60_000)).unwrap();
    let packed = packer.finish().unwrap();
    let [high, low] = u16::try_from(packed.len()).unwrap().to_be_bytes();
    socket.write_all(&[&[0xc2, 0xfe, high, low, 0, 0, 0, 0], &packed[..]].concat()).unwrap();

    eventually("the client is closed", || {
        server.get("/connz?state=closed")["connections"].get(0).cloned()
    });
    assert!(!server.log().contains("panicked"));
}
