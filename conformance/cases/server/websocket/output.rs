//! What clients over WebSocket get.

use serde_json::json;

use crate::Cx;
use crate::cases::ws::{BINARY, Frame, LAST, Opening};

crate::cases! {
    "server/websocket_test.go",
    wire clients_of_both_kinds_exchange_messages => ["TestWSPubSub"],
    wire output_is_in_frames => ["TestWSFrameOutbound"],
    wire browsers_get_small_frames => ["TestWSWebrowserClient"],
    wire slow_readers_get_everything => ["TestWSWithPartialWrite", "TestWSCompressionWithPartialWrite"],
    wire pings_come_at_their_own_interval => ["TestWebsocketPingInterval"],
    wire a_real_client_connects => [],
}

async fn clients_of_both_kinds_exchange_messages(cx: Cx) {
    for compression in [false, true] {
        let server = super::server(&cx, &format!("compression: {compression}"), "").await;
        let mut plain = server.raw_connected().await;
        plain.send("SUB foo 1\r\n").await;
        plain.flush().await;
        let opening = Opening::new();
        let opening = if compression { opening.compressed() } else { opening };
        let mut c = opening.connect(&server).await;
        c.send("SUB bar 1\r\nPUB foo 7\r\nfrom ws\r\nPING\r\n").await;
        c.expect("PONG\r\n").await;
        plain.expect("MSG foo 1 7\r\nfrom ws\r\n").await;
        plain.send("PUB bar 9\r\nfrom nats\r\n").await;
        c.expect("MSG bar 1 9\r\nfrom nats\r\n").await;
    }
}

async fn output_is_in_frames(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    let mut publisher = server.raw_connected().await;
    let mut c = Opening::new().connect(&server).await;
    c.send("SUB f 1\r\nPING\r\n").await;
    assert_eq!(c.frame().await, Frame { first: LAST | BINARY, payload: b"PONG\r\n".to_vec() });
    for len in [0, 100, 200, 70_000] {
        let payload = "x".repeat(len);
        publisher.send(format!("PUB f {len}\r\n{payload}\r\n")).await;
        let want = format!("MSG f 1 {len}\r\n{payload}\r\n");
        let mut got = Vec::new();
        while got.len() < want.len() {
            let frame = c.frame().await;
            assert_eq!(frame.first, LAST | BINARY);
            got.extend(frame.payload);
        }
        assert_eq!(got, want.as_bytes());
    }
}

async fn browsers_get_small_frames(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    let mut publisher = server.raw_connected().await;
    let mut c = Opening::new().browser().connect(&server).await;
    c.send("SUB foo 1\r\nPING\r\n").await;
    c.expect("PONG\r\n").await;
    let payload = "x".repeat(204_813);
    publisher.send(format!("PUB foo 204813\r\n{payload}\r\n")).await;
    let want = format!("MSG foo 1 204813\r\n{payload}\r\n");
    let mut got = Vec::new();
    while got.len() < want.len() {
        let frame = c.frame().await;
        assert_eq!(frame.first, LAST | BINARY);
        assert!(frame.payload.len() <= 4096, "{}", frame.payload.len());
        got.extend(frame.payload);
    }
    assert_eq!(got, want.as_bytes());
}

async fn slow_readers_get_everything(cx: Cx) {
    for compression in [false, true] {
        let server = super::server(&cx, &format!("compression: {compression}"), "").await;
        let mut publisher = server.raw_connected().await;
        let opening = Opening::new().browser();
        let opening = if compression { opening.compressed() } else { opening };
        let mut c = opening.connect(&server).await;
        c.send("SUB foo 1\r\nPING\r\n").await;
        c.expect("PONG\r\n").await;
        // More than the sockets take while nobody reads, in messages of all lengths.
        let message = |i: usize| {
            let payload: String = (0..i * 777 % 50_000)
                .map(|j| char::from(b'!' + ((i + j * j) % 90) as u8))
                .collect();
            format!("{}\r\n{payload}\r\n", payload.len())
        };
        // Made beforehand, so that the reader pauses for less than the server's write deadline.
        let messages: Vec<String> = (0..800).map(message).collect();
        for message in &messages {
            publisher.send(format!("PUB foo {message}")).await;
        }
        publisher.flush().await;
        for message in &messages {
            c.expect(&format!("MSG foo 1 {message}")).await;
        }
    }
}

async fn pings_come_at_their_own_interval(cx: Cx) {
    crate::exercises!("config_keys", "websocket|ping_interval");
    let server = super::server(&cx, "ping_interval: \"200ms\"", "ping_interval: \"1h\"").await;
    let mut c = Opening::new().open(&server).await;
    c.begin(json!({})).await;
    c.expect("PONG\r\n").await;
    for _ in 0..3 {
        c.expect("PING\r\n").await;
        c.send("PONG\r\n").await;
    }
}

async fn a_real_client_connects(cx: Cx) {
    crate::exercises!("protocol", "fact|websocket headers");
    use futures_util::StreamExt;
    let server = super::server(&cx, "compression: true", "").await;
    let url = format!("ws://127.0.0.1:{}", server.port_of("websocket"));
    let client = async_nats::connect(url).await.expect("a connection");
    let mut messages = client.subscribe("foo").await.expect("a subscription");
    client.publish("foo", "hello".into()).await.expect("a message");
    let message = messages.next().await.expect("a message");
    assert_eq!(&message.payload[..], b"hello");
}
