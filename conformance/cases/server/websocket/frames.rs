//! Frames that clients send.

use crate::Cx;
use crate::cases::ws::{BINARY, CLOSE, COMPRESSED, Frame, LAST, Opening, PING, PONG, frame};

crate::cases! {
    "server/websocket_test.go",
    wire a_message_is_a_piece_of_the_stream => ["TestWSReadUncompressedFrames", "TestWSReadVariousFrameSizes", "TestWSBatchedPubInSingleFrame"],
    wire frames_are_cut_anywhere => ["TestWSGet", "TestWSReadPartialFrameHeaderAtEndOfReadBuffer", "TestWSReadGetErrors"],
    wire messages_come_in_several_frames => ["TestWSReadFragmentedFrames", "TestWSReadControlFrameBetweebFragmentedFrames"],
    wire pings_are_answered => ["TestWSReadPingFrame", "TestWSReadPongFrame"],
    wire a_closing_frame_is_answered => ["TestWSReadCloseFrame"],
    wire wrong_closing_frames_are_refused => ["TestWSCloseFrameWithPartialOrInvalid", "TestWSHandleControlFrameErrors"],
    wire wrong_frames_end_the_connection => ["TestWSReadErrors", "TestWSReadHugePayloadLenDoesNotPanic"],
    wire what_came_before_a_wrong_frame_is_delivered => ["TestWSFlushesBufferedDeliveryBeforeProtocolClose"],
    wire clients_may_ask_to_send_without_masks => [],
}

async fn a_message_is_a_piece_of_the_stream(cx: Cx) {
    let server = super::server(&cx, "", "max_payload: 70000").await;
    let mut c = Opening::new().connect(&server).await;
    c.send("SUB foo 1\r\n").await;
    // Several operations in one message, which is longer than a payload may be.
    let half = "x".repeat(40_000);
    let one = format!("PUB foo 40000\r\n{half}\r\n");
    c.send(&format!("{one}{one}PING\r\n")).await;
    let delivered = format!("MSG foo 1 40000\r\n{half}\r\n");
    c.expect(&format!("{delivered}{delivered}PONG\r\n")).await;
    // One operation in several messages, at every length that heads of frames tell apart.
    for len in [1, 125, 126, 127, 65_535, 65_536] {
        let payload = "y".repeat(len);
        c.send(&format!("PUB foo {len}\r\n")).await;
        c.send(&payload).await;
        c.send("").await;
        c.send("\r\n").await;
        c.expect(&format!("MSG foo 1 {len}\r\n{payload}\r\n")).await;
    }
    // Text is as good as bytes.
    c.write(&frame(LAST | 1, b"PING\r\n")).await;
    c.expect("PONG\r\n").await;
}

async fn frames_are_cut_anywhere(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().connect(&server).await;
    let payload = "z".repeat(150);
    c.send("SUB foo 1\r\n").await;
    let bytes = frame(LAST | BINARY, format!("PUB foo 150\r\n{payload}\r\n").as_bytes());
    for cut in 1..12 {
        // After another client's answers, the server has most likely read this piece alone.
        c.write(&bytes[..cut]).await;
        Opening::new().connect(&server).await;
        c.write(&bytes[cut..]).await;
        c.expect(&format!("MSG foo 1 150\r\n{payload}\r\n")).await;
    }
    // A client that goes away in the middle of a frame is only gone.
    c.write(&bytes[..3]).await;
    drop(c);
    server.closed_for("Client Closed").await;
}

async fn messages_come_in_several_frames(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().connect(&server).await;
    c.write(&frame(BINARY, b"SUB foo 1\r\nPU")).await;
    c.write(&frame(LAST | PING, b"between")).await;
    assert_eq!(c.frame().await, Frame { first: LAST | PONG, payload: b"between".to_vec() });
    c.write(&frame(0, b"B foo 2\r\nh")).await;
    c.write(&frame(LAST | PONG, b"nobody asked")).await;
    c.write(&frame(LAST, b"i\r\n")).await;
    c.expect("MSG foo 1 2\r\nhi\r\n").await;
}

async fn pings_are_answered(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().connect(&server).await;
    for payload in ["", "optional payload", &"p".repeat(125)] {
        c.write(&frame(LAST | PING, payload.as_bytes())).await;
        let want = Frame { first: LAST | PONG, payload: payload.into() };
        assert_eq!(c.frame().await, want);
    }
    c.write(&frame(LAST | PONG, b"")).await;
    c.write(&frame(LAST | PONG, b"with a payload")).await;
    c.send("PING\r\n").await;
    c.expect("PONG\r\n").await;
}

async fn a_closing_frame_is_answered(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    for payload in [&b""[..], b"\x03\xe8", b"\x03\xe8optional payload", b"\x0b\xb8own status"] {
        let mut c = Opening::new().connect(&server).await;
        c.write(&frame(LAST | CLOSE, payload)).await;
        let want = Frame { first: LAST | CLOSE, payload: payload.to_vec() };
        assert_eq!(c.rest().await, [want]);
    }
    server.closed_for("Client Closed").await;
}

/// The server must say this in its log, and close.
async fn refused(cx: &Cx, compressed: bool, bytes: &[u8], problem: &str) {
    let server = super::server(cx, "compression: true", "").await;
    server.allow_errors(&format!("read error: {problem}"));
    let opening = Opening::new();
    let opening = if compressed { opening.compressed() } else { opening };
    let mut c = opening.connect(&server).await;
    c.write(bytes).await;
    let line = server.log_line("read error").await;
    assert!(line.ends_with(&format!("read error: {problem}")), "{line}");
    // Whether a closing frame comes depends on the oracle's timing.
    for frame in c.rest().await {
        assert_eq!(frame.first, LAST | CLOSE);
        assert_eq!(frame.payload, [b"\x03\xea", problem.as_bytes()].concat());
    }
    server.closed_for("Read Error").await;
}

async fn wrong_closing_frames_are_refused(cx: Cx) {
    let close = |payload: &[u8]| frame(LAST | CLOSE, payload);
    refused(&cx, false, &close(b"x"), "close frame payload cannot be 1 byte").await;
    refused(&cx, false, &close(&[3, 0xed]), "invalid close status code 1005").await;
    refused(&cx, false, &close(&[3, 0xe7]), "invalid close status code 999").await;
    refused(&cx, false, &close(&[0x13, 0x88]), "invalid close status code 5000").await;
    // A text that is none is no reason to complain.
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().connect(&server).await;
    c.write(&close(b"\x03\xe8\xff\xfe")).await;
    c.expect_close(1007, "invalid utf8 body in close frame").await;
}

async fn wrong_frames_end_the_connection(cx: Cx) {
    let begun = frame(BINARY, b"P");
    let after = |frame: Vec<u8>| [begun.clone(), frame].concat();
    let long = [&[LAST | BINARY, 0xff, 0x80][..], &[0; 7]].concat();
    for (compressed, bytes, problem) in [
        (false, frame(LAST | 0x20 | BINARY, b"x"), "RSV2 and RSV3 must be clear"),
        (false, vec![LAST | BINARY, 1, b'x'], "mask bit missing"),
        (
            false,
            frame(LAST | PING, &[0; 126]),
            "control frame length bigger than maximum allowed of 125 bytes",
        ),
        (false, frame(PING, b"x"), "control frame does not have final bit set"),
        (true, frame(LAST | COMPRESSED | PING, b"x"), "control frame must not be compressed"),
        (
            false,
            frame(LAST | COMPRESSED | BINARY, b"x"),
            "compressed frame received without negotiated permessage-deflate",
        ),
        (
            false,
            after(frame(LAST | BINARY, b"x")),
            "new message started before final frame for previous message was received",
        ),
        (false, frame(LAST, b"x"), "invalid continuation frame"),
        (true, after(frame(COMPRESSED, b"x")), "invalid continuation frame"),
        (false, frame(LAST | 15, b"x"), "unknown opcode 15"),
        (false, long, "invalid 64-bit payload length"),
    ] {
        refused(&cx, compressed, &bytes, problem).await;
    }
}

async fn what_came_before_a_wrong_frame_is_delivered(cx: Cx) {
    let server = super::server(&cx, "", "").await;
    server.allow_errors("read error: mask bit missing");
    let mut listener = server.raw_connected().await;
    listener.send("SUB foo 1\r\n").await;
    listener.flush().await;
    let mut c = Opening::new().connect(&server).await;
    let sound = frame(LAST | BINARY, b"PUB foo 1\r\na\r\n");
    c.write(&[sound, vec![LAST | PING, 0]].concat()).await;
    listener.expect("MSG foo 1 1\r\na\r\n").await;
    server.log_line("read error: mask bit missing").await;
}

async fn clients_may_ask_to_send_without_masks(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-No-Masking");
    let server = super::server(&cx, "", "").await;
    let mut c = Opening::new().header("Nats-No-Masking", "true").open(&server).await;
    assert!(c.answer.contains("\r\nNats-No-Masking: true\r\n"), "{}", c.answer);
    c.write(b"\x82\x06PING\r\n").await;
    c.expect("PONG\r\n").await;
}
