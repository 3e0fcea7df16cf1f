//! Compressed messages.

use crate::Cx;
use crate::cases::ws::{BINARY, COMPRESSED, LAST, Opening, deflate, frame};

crate::cases! {
    "server/websocket_test.go",
    wire compressed_messages_arrive => ["TestWSCompressedPubInSingleFrame", "TestWSCompressedSequentialFramesRemainResponsive"],
    wire compressed_messages_come_in_several_frames => ["TestWSCompressedFragmentedFrame"],
    wire damaged_compression_is_refused => ["TestWSCorruptedCompressedFrameIsRejected"],
    wire compression_hides_no_large_payload => ["TestWSDecompressLimit"],
    wire a_message_that_explodes_is_cut_off => [],
    wire long_output_is_compressed => ["TestWSCompressionBasic"],
    wire browsers_get_compressed_messages_in_small_frames => ["TestWSCompressionFrameSizeLimit", "TestWSCompressedFragmentsDoNotShareNbPoolBuffer"],
}

async fn compressed_messages_arrive(cx: Cx) {
    let server = super::server(&cx, "compression: true", "max_payload: 64").await;
    let mut c = Opening::new().compressed().connect(&server).await;
    c.send_packed("SUB foo 1\r\n").await;
    for _ in 0..64 {
        c.send_packed("PUB foo 1\r\na\r\n").await;
    }
    c.expect(&"MSG foo 1 1\r\na\r\n".repeat(64)).await;
    c.send_packed("PING\r\n").await;
    c.expect("PONG\r\n").await;
    // Whoever may compress need not.
    c.send("PING\r\n").await;
    c.expect("PONG\r\n").await;
}

async fn compressed_messages_come_in_several_frames(cx: Cx) {
    let server = super::server(&cx, "compression: true", "").await;
    let mut c = Opening::new().compressed().connect(&server).await;
    c.send("SUB foo 1\r\n").await;
    let packed = deflate(b"PUB foo 1\r\na\r\n");
    let (front, back) = packed.split_at(packed.len() / 2);
    c.write(&frame(COMPRESSED | BINARY, front)).await;
    c.write(&frame(0, b"")).await;
    c.write(&frame(LAST, back)).await;
    c.expect("MSG foo 1 1\r\na\r\n").await;
    c.send_packed("PING\r\n").await;
    c.expect("PONG\r\n").await;
}

async fn damaged_compression_is_refused(cx: Cx) {
    let server = super::server(&cx, "compression: true", "").await;
    server.allow_errors("read error: flate: corrupt input");
    let mut c = Opening::new().compressed().connect(&server).await;
    let mut packed = deflate(b"PING\r\n");
    *packed.last_mut().unwrap() ^= 0xff;
    c.write(&frame(LAST | COMPRESSED | BINARY, &packed)).await;
    server.log_line("read error: flate: corrupt input").await;
    c.rest().await;
    server.closed_for("Read Error").await;
}

async fn compression_hides_no_large_payload(cx: Cx) {
    for max in [1 << 20, 2 << 20, 4096] {
        let server = super::server(&cx, "compression: true", &format!("max_payload: {max}")).await;
        server.allow_errors("maximum payload exceeded");
        let mut c = Opening::new().compressed().open(&server).await;
        let payload = "\0".repeat(max + 1);
        c.send_packed(&format!("PUB foo {}\r\n{payload}\r\n", max + 1)).await;
        let text = "Maximum Message Payload Exceeded";
        c.expect_refusal("Maximum Payload Violation", 1009, text).await;
        server.log_line("maximum payload exceeded").await;
    }
}

async fn a_message_that_explodes_is_cut_off(cx: Cx) {
    crate::exercises!("config_keys", "top|max_payload");
    let server = super::server(&cx, "compression: true", "max_payload: 10000").await;
    server.allow_errors("maximum payload exceeded");
    let mut listener = server.raw_connected().await;
    listener.send("SUB foo 1\r\n").await;
    listener.flush().await;
    let mut c = Opening::new().compressed().connect(&server).await;
    // None of these is too large, but all of them are.
    let small = format!("PUB foo 1000\r\n{}\r\n", "x".repeat(1000));
    c.send_packed(&small.repeat(1000)).await;
    server.log_line("read error: maximum payload exceeded").await;
    c.rest().await;
    server.closed_for("Read Error").await;
    assert_eq!(listener.read_msgs(9).await.len(), 9);
    listener.flush().await;
}

async fn long_output_is_compressed(cx: Cx) {
    let server = super::server(&cx, "compression: true", "").await;
    let mut publisher = server.raw_connected().await;
    let mut c = Opening::new().compressed().connect(&server).await;
    c.send("SUB foo 1\r\nPING\r\n").await;
    c.expect("PONG\r\n").await;
    // A message of up to 64 bytes is not worth it.
    let line = "MSG foo 1 10\r\n";
    publisher.send(format!("PUB foo 10\r\n{}\r\n", "a".repeat(10))).await;
    let small = c.frame().await;
    assert_eq!((small.first, &small.payload[..line.len()]), (LAST | BINARY, line.as_bytes()));
    publisher.send(format!("PUB foo 5000\r\n{}\r\n", "a".repeat(5000))).await;
    let large = c.frame().await;
    assert_eq!(large.first, LAST | COMPRESSED | BINARY);
    assert!(large.payload.len() < 100, "{}", large.payload.len());
    let payload: String = (0..100_000_u64).map(|i| char::from(b'!' + (i * i % 93) as u8)).collect();
    publisher.send(format!("PUB foo 100000\r\n{payload}\r\n")).await;
    c.expect(&format!("MSG foo 1 100000\r\n{payload}\r\n")).await;
}

async fn browsers_get_compressed_messages_in_small_frames(cx: Cx) {
    let server = super::server(&cx, "compression: true", "").await;
    let mut publisher = server.raw_connected().await;
    // What is random does not become shorter.
    let mut state = 12345_u32;
    let payload: String = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_103_515_245).wrapping_add(12345);
        char::from(b'!' + (state >> 16) as u8 % 93)
    })
    .take(16 * 1024)
    .collect();
    let safari = "Mozilla/5.0 AppleWebKit/605.1.15 Version/14.1.2 Safari/605.1.15";
    let chrome = "Mozilla/5.0 AppleWebKit/537.36 Chrome/92.0 Safari/537.36";
    for (browser, whole) in [("Mozilla/5.0", false), (chrome, false), (safari, true)] {
        let opening = Opening::new().compressed().header("User-Agent", browser);
        for read in [false, true] {
            let mut c = opening.connect(&server).await;
            c.send("SUB foo 1\r\nPING\r\n").await;
            c.expect("PONG\r\n").await;
            publisher.send(format!("PUB foo {}\r\n{payload}\r\n", payload.len())).await;
            if read {
                c.expect(&format!("MSG foo 1 {}\r\n{payload}\r\n", payload.len())).await;
                continue;
            }
            let first = c.frame().await;
            assert_eq!(first.first & LAST != 0, whole, "{browser}");
            assert_eq!(first.payload.len() <= 4096, !whole, "{browser}");
            assert_eq!(first.first & COMPRESSED, COMPRESSED);
        }
    }
}
