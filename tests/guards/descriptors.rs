//! A shortage of file descriptors fails single operations, and passes.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, PATIENCE, Server, eventually};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

fn server_with_open_files(limit: u32) -> Server {
    let mut server = Server::stopped("n1", &format!("{JETSTREAM}{ACCOUNTS}"));
    server.open_files = Some(limit);
    server.run();
    server
}

/// A stream whose blocks each take one of the messages of [`fill_block`].
fn create_with_small_blocks(client: &mut Client, name: &str) {
    client.api_ok(&format!("STREAM.CREATE.{name}"), &json!({"name": name, "max_bytes": 100_000}));
    let large = json!({"name": name, "max_bytes": 100_000_000});
    client.api_ok(&format!("STREAM.UPDATE.{name}"), &large);
}

fn fill_block(client: &mut Client, stream: &str) -> Value {
    client.request(stream, "", [b'x'; 20_000]).json()
}

#[test]
fn more_streams_than_descriptors_are_written_restarted_and_read() {
    let mut server = server_with_open_files(40);
    let names: Vec<String> = (0..60).map(|n| format!("S{n}")).collect();
    let mut a = server.client("a");
    for name in &names {
        a.api_ok(&format!("STREAM.CREATE.{name}"), &json!({"name": name}));
        assert_eq!(a.request(name, "", "m").json()["seq"], 1);
    }
    server.stop();
    server.run();
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap();
    let mut open = open.filter_map(|entry| fs::read_link(entry.unwrap().path()).ok());
    assert_eq!(open.find(|path| path.extension().is_some_and(|end| end == "blk")), None);
    let mut a = server.client("a");
    for name in &names {
        assert_eq!(a.request(name, "", "m").json()["seq"], 2);
        a.api_ok(&format!("STREAM.MSG.GET.{name}"), &json!({"seq": 1}));
    }
}

#[test]
fn connections_leave_descriptors_to_the_store() {
    let server = server_with_open_files(64);
    let mut a = server.client("a");
    create_with_small_blocks(&mut a, "S");
    let _idle: Vec<Client> = (0..64).map(|_| Client::open(server.http)).collect();
    eventually("no more are accepted", || server.log().contains("Accept error").then_some(()));
    for seq in 1..=20 {
        assert_eq!(fill_block(&mut a, "S")["seq"], seq);
    }
    a.api_ok("STREAM.CREATE.T", &json!({"name": "T"}));
    a.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": {"durable_name": "c"}}));
    a.api_ok("STREAM.PURGE.S", &json!(null));
}

#[test]
fn without_any_descriptor_messages_are_refused_until_there_are_some_again() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut a, mut b) = (server.client("a"), server.client("b"));
    create_with_small_blocks(&mut a, "S");
    b.api_ok("STREAM.CREATE.T", &json!({"name": "T"}));
    fill_block(&mut a, "S");
    // One inbox for all, since responses after an UNSUB wait for the deliveries under way.
    let (replies, answers) = b.inbox();
    b.flush();
    let mut ask = |subject: &str, body: &str| {
        b.publish(subject, &replies, "", body);
        b.next(answers).json()
    };
    let pid = Pid::from_raw(server.pid().cast_signed());
    let none = Rlimit { current: Some(0), ..getrlimit(Resource::Nofile) };
    let before = prlimit(pid, Resource::Nofile, none).unwrap();
    let (inbox, acks) = a.inbox();
    a.publish("S", &inbox, "", [b'x'; 20_000]);
    eventually("the shortage is reported", || {
        server.log().contains("refuses writes").then_some(())
    });
    assert_eq!(ask("T", "m")["error"]["code"], 429);
    assert_eq!(ask("$JS.API.STREAM.CREATE.U", r#"{"name":"U"}"#)["error"]["code"], 503);
    prlimit(pid, Resource::Nofile, before).unwrap();
    assert_eq!(a.next(acks).json()["seq"], 2);
    assert_eq!(ask("T", "m")["seq"], 1);
    assert_eq!(server.get("/healthz")["status"], "ok");
}

#[test]
fn a_snapshot_has_more_blocks_than_there_are_descriptors() {
    let server = server_with_open_files(40);
    let mut a = server.client("a");
    create_with_small_blocks(&mut a, "S");
    (0..60).for_each(|_| _ = fill_block(&mut a, "S"));
    // The transfer waits for a subscriber, so the purge comes before it reads the last blocks.
    a.api_ok("STREAM.SNAPSHOT.S", &json!({"deliver_subject": "backup"}));
    a.api_ok("STREAM.PURGE.S", &json!(null));
    let chunks = a.subscribe("backup");
    let mut chunk = a.next(chunks);
    while !chunk.body.is_empty() {
        chunk = a.next(chunks);
    }
    assert!(chunk.headers.is_empty() || chunk.headers.starts_with("NATS/1.0 204"), "{chunk:?}");
}

#[test]
fn idle_monitoring_connections_leave_descriptors_to_clients() {
    let server = server_with_open_files(64);
    let ask = |_| {
        let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(b"GET /healthz HTTP/1.1\r\nHost: n1\r\n\r\n").unwrap();
        socket.read_exact(&mut [0]).expect("monitoring answers");
        socket
    };
    let _idle: Vec<TcpStream> = (0..100).map(ask).collect();
    server.client("a");
}

#[test]
fn a_monitoring_client_that_stops_reading_is_closed() {
    let server = Server::start("");
    let mut client = Client::connect(server.port, &json!({}));
    // The response is larger than the buffers of both sockets.
    (0..3000).for_each(|n| _ = client.subscribe(&format!("{n:04000}")));
    client.flush();
    let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(b"GET /connz?subs=1 HTTP/1.0\r\n\r\n").unwrap();
    socket.read_exact(&mut [0]).expect("monitoring answers");
    eventually("the server has closed the connection", || socket.write_all(b"\n").err());
}

#[test]
fn a_purge_frees_more_blocks_than_there_are_descriptors() {
    let mut server = server_with_open_files(40);
    let mut a = server.client("a");
    create_with_small_blocks(&mut a, "S");
    (0..60).for_each(|_| _ = fill_block(&mut a, "S"));
    // After a start the store has no file open, which it could close to make room.
    server.stop();
    server.run();
    assert_eq!(server.client("a").api_ok("STREAM.PURGE.S", &json!(null))["purged"], 60);
}
