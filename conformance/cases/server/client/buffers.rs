//! How output is gathered, and what an idle connection keeps of its buffers.

use crate::Cx;
use crate::cases::ws::Opening;
use crate::kit::{PATIENCE, Raw, Server, eventually};

crate::cases! {
    "",
    wire messages_of_one_read_leave_together => [],
    wire idle_publishers_keep_no_large_buffer => [],
    wire idle_subscribers_keep_no_large_buffer => [],
}

const CLIENTS: usize = 200;
const MESSAGE_BYTES: usize = 256 << 10;

/// A WebSocket shows each flush of the server, as a frame.
async fn messages_of_one_read_leave_together(cx: Cx) {
    crate::exercises!("gap_areas", "5.1");
    const MESSAGES: usize = 1000;
    let server = cx.server("websocket { listen: '127.0.0.1:-1', no_tls: true }").await;
    let mut subscriber = Opening::new().connect(&server).await;
    subscriber.send("SUB foo 1\r\nPING\r\n").await;
    subscriber.expect("PONG\r\n").await;
    let mut publisher = server.raw_connected().await;
    publisher.send("PUB foo 2\r\nhi\r\n".repeat(MESSAGES)).await;
    let expected = "MSG foo 1 2\r\nhi\r\n".repeat(MESSAGES);
    let (mut received, mut frames) = (String::new(), 0);
    while received.len() < expected.len() {
        let payload = subscriber.frame().await.payload;
        received += &String::from_utf8(payload).unwrap().replace("PING\r\n", "");
        frames += 1;
    }
    assert_eq!(received, expected);
    assert!(frames <= MESSAGES / 10, "{frames} frames");
}

async fn idle_publishers_keep_no_large_buffer(cx: Cx) {
    crate::exercises!("gap_areas", "5.10");
    let server = cx.server("").await;
    let mut publishers = clients(&server).await;
    let before = heap_bytes(&server);
    for publisher in &mut publishers {
        publisher.send(large_message()).await;
        publisher.flush().await;
    }
    assert_eq!(server.varz().await["in_bytes"], CLIENTS * MESSAGE_BYTES);
    gives_back(&cx, &server, before).await;
}

async fn idle_subscribers_keep_no_large_buffer(cx: Cx) {
    crate::exercises!("gap_areas", "5.6");
    let server = cx.server("write_deadline: '60s'").await;
    let mut subscribers = clients(&server).await;
    for subscriber in &mut subscribers {
        subscriber.send("SUB foo 1\r\n").await;
        subscriber.flush().await;
    }
    let mut publisher = server.raw_connected().await;
    let before = heap_bytes(&server);
    publisher.send(large_message()).await;
    for subscriber in &mut subscribers {
        assert_eq!(subscriber.read_msg().await.payload.len(), MESSAGE_BYTES);
    }
    gives_back(&cx, &server, before).await;
}

async fn clients(server: &Server) -> Vec<Raw> {
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(server.raw_connected().await);
    }
    clients
}

fn large_message() -> String {
    format!("PUB foo {MESSAGE_BYTES}\r\n{}\r\n", "x".repeat(MESSAGE_BYTES))
}

/// Waits until the server has less than an eighth of a message more for each client than `before`.
/// Upstream's garbage collector takes minutes to give memory back, so only this server is asked.
async fn gives_back(cx: &Cx, server: &Server, before: usize) {
    if !cx.on_upstream() {
        eventually(PATIENCE, async || heap_bytes(server) < before + CLIENTS * MESSAGE_BYTES / 8)
            .await;
    }
}

/// Resident memory without the program's code.
fn heap_bytes(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}
