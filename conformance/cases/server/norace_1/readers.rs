//! Many readers, large messages, and readers that are too slow.

use crate::Cx;
use crate::kit::{PATIENCE, Raw, Server, eventually, in_time};
use futures_util::future::join_all;
use std::collections::HashSet;

crate::cases! {
    "server/norace_1_test.go",
    wire large_messages_are_no_reason => ["TestNoRaceAvoidSlowConsumerBigMessages"],
    wire too_slow_for_the_write_deadline => ["TestNoRaceClosedSlowConsumerWriteDeadline", "TestNoRaceWriteDeadline"],
    wire too_much_is_pending => ["TestNoRaceClosedSlowConsumerPendingBytes", "TestNoRaceSlowConsumerPendingBytes"],
    wire one_message_for_each_member => ["TestNoRaceQueueAutoUnsubscribe"],
    wire what_was_sent_takes_no_memory => ["TestNoRaceClientOutboundQueueMemory"],
}

const MB: usize = 1 << 20;

async fn subscriber(server: &Server, subject: &str) -> Raw {
    let mut c = server.raw_connected().await;
    c.send(format!("SUB {subject} 1\r\n")).await;
    c.flush().await;
    c
}

async fn publish(server: &Server, count: usize) {
    let mut publisher = server.raw_connected().await;
    let message = format!("PUB foo {MB}\r\n{}\r\n", "x".repeat(MB));
    for _ in 0..count {
        publisher.send(&message).await;
    }
    publisher.flush().await;
}

async fn large_messages_are_no_reason(cx: Cx) {
    // More than a reader may have pending by default, which is 64 MB.
    const COUNT: usize = 100;
    let server = cx.server("").await;
    let mut c = subscriber(&server, "foo").await;
    let (_, msgs) = tokio::join!(publish(&server, COUNT), async {
        let mut lengths = Vec::new();
        while lengths.len() < COUNT {
            // The server holds the publisher back for some milliseconds a message, which is the reader's deadline.
            let whole = format!("MSG foo 1 {MB}\r\n").len() + MB + 2;
            in_time!(c.brings(whole).await, "the reader has fallen behind");
            lengths.push(c.read_msg().await.payload.len());
        }
        lengths
    });
    assert_eq!(msgs, [MB; COUNT]);
    assert_eq!(server.varz().await["slow_consumers"], 0);
}

async fn too_slow_for_the_write_deadline(cx: Cx) {
    crate::exercises!("config_keys", "top|write_deadline");
    for deadline in ["10ms", "30ms"] {
        let config = format!("write_deadline: {deadline:?}, max_pending: 500MB");
        closed_for(&cx, &config, "Slow Consumer (Write Deadline)").await;
    }
}

async fn too_much_is_pending(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    let config = "write_deadline: '30s', max_pending: 1MB";
    closed_for(&cx, config, "Slow Consumer (Pending Bytes)").await;
}

/// More than socket buffers take is published to somebody who does not read.
async fn closed_for(cx: &Cx, config: &str, reason: &str) {
    let server = cx.server(config).await;
    let mut c = subscriber(&server, "foo").await;
    publish(&server, 40).await;
    server.closed_for(reason).await;
    assert!(c.read_to_close().await.len() < 40 * MB);
    assert_eq!(server.varz().await["connections"], 0);
}

async fn one_message_for_each_member(cx: Cx) {
    const MEMBERS: usize = 1000;
    let server = cx.server("").await;
    let mut c = server.raw_connected().await;
    let before = server.subsz("").await["num_subscriptions"].clone();
    for number in 0..MEMBERS {
        let groups = format!(
            "SUB foo bar bar{number}\r\nUNSUB bar{number} 1\r\n\
             SUB foo baz baz{number}\r\nUNSUB baz{number} 1\r\n"
        );
        c.send(groups).await;
    }
    c.flush().await;
    let mut publisher = server.raw_connected().await;
    publisher.send("PUB foo 2\r\nOK\r\n".repeat(MEMBERS)).await;
    publisher.flush().await;
    let msgs = c.read_msgs(2 * MEMBERS).await;
    let members: HashSet<_> = msgs.into_iter().map(|msg| msg.sid).collect();
    assert_eq!(members.len(), 2 * MEMBERS, "each gets one message");
    publisher.send("PUB foo 4\r\nmore\r\n").await;
    publisher.flush().await;
    c.flush().await;
    eventually(PATIENCE, async || server.subsz("").await["num_subscriptions"] == before).await;
}

async fn what_was_sent_takes_no_memory(cx: Cx) {
    const READERS: usize = 1000;
    const SIZE: usize = 48_000;
    let server = cx.server("").await;
    let mut readers = Vec::new();
    for _ in 0..READERS {
        readers.push(subscriber(&server, "test").await);
    }
    let mut publisher = server.raw_connected().await;
    let message = format!("PUB test {SIZE}\r\n{}\r\n", "x".repeat(SIZE));
    let mut used = Vec::new();
    for _ in 0..12 {
        publisher.send(&message).await;
        let msgs = join_all(readers.iter_mut().map(Raw::read_msg)).await;
        assert!(msgs.iter().all(|msg| msg.payload.len() == SIZE));
        used.push(server.varz().await["mem"].as_u64().expect("bytes"));
    }
    // What the readers got in the end would fill this many times over.
    let more = used[11].saturating_sub(used[1]) as usize;
    assert!(more < 2 * READERS * SIZE, "{more} more bytes: {used:?}");
}
