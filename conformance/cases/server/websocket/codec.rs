//! Frames as bytes.

use nats_server::broker::CloseReason;
use nats_server::conn::websocket::close_status;
use nats_server::wire::websocket::{
    CONTROL_MAX, HEAD_MAX, Head, Opcode, close_payload, mask, status,
};

crate::cases! {
    "server/websocket_test.go",
    library three_opcodes_control => ["TestWSIsControlFrame"],
    library masks_go_on_over_pieces => ["TestWSUnmask"],
    library close_payloads_fit_into_a_frame => ["TestWSCreateCloseMessage"],
    library heads_are_as_short_as_they_can_be => ["TestWSCreateFrameHeader"],
    library every_reason_has_a_status => ["TestWSEnqueueCloseMsg"],
    not_applicable "TestWSUpgradeNoHijacker" => "replaces Go's HTTP server by one that gives no access to its connections; here there is no such server between",
    not_applicable "TestWSUpgradeResponseWriteError" => "lets a fake connection of Go's HTTP server fail; from outside it is a client that went away, of which nobody hears",
    not_applicable "TestWSAbnormalFailureOfWebServer" => "closes the listener behind the back of Go's HTTP server, within the process; nothing outside can",
    not_applicable "TestWSCompressionPoolBufferRecycling" => "checks which of Go's pooled buffers are reused; there are no such pools here",
    not_applicable "TestWSReadByteWithEmptyCompressedBufferDoesNotPanic" => "calls a reader over a list of buffers with an empty buffer in it; here compressed bytes are in one buffer",
}

fn three_opcodes_control() {
    let control = [Opcode::Close, Opcode::Ping, Opcode::Pong];
    let others = [Opcode::Continuation, Opcode::Text, Opcode::Binary];
    assert!(control.into_iter().all(Opcode::is_control));
    assert!(!others.into_iter().any(Opcode::is_control));
}

fn masks_go_on_over_pieces() {
    let key = [1, 2, 3, 4];
    let clear: Vec<u8> = (0..200u32).map(|i| b'a' + (i % 26) as u8).collect();
    let masked: Vec<u8> = clear.iter().zip(key.iter().cycle()).map(|(b, k)| b ^ k).collect();
    for cuts in [&[200][..], &[50, 200], &[3, 5, 9, 30, 200], &[17, 18, 19, 200]] {
        let (mut bytes, mut next, mut from) = (masked.clone(), key, 0);
        for &to in cuts {
            next = mask(&mut bytes[from..to], next);
            from = to;
        }
        assert_eq!(bytes, clear, "{cuts:?}");
    }
}

fn close_payloads_fit_into_a_frame() {
    assert_eq!(close_payload(1000, ""), [3, 0xe8]);
    assert_eq!(close_payload(1001, "away"), b"\x03\xe9away");
    let longest = "a".repeat(CONTROL_MAX - 2);
    assert_eq!(&close_payload(1000, &longest)[2..], longest.as_bytes());
    let cut = close_payload(1000, &format!("{longest}b"));
    assert_eq!(cut.len(), CONTROL_MAX);
    assert!(cut.ends_with(b"aaa..."));
}

fn heads_are_as_short_as_they_can_be() {
    let encode = |opcode, compressed, mask, len| {
        let mut bytes = Vec::new();
        Head { opcode, last: true, compressed, mask, len }.encode(&mut bytes);
        bytes
    };
    assert_eq!(encode(Opcode::Binary, false, None, 10), [0x82, 10]);
    assert_eq!(encode(Opcode::Binary, false, None, 600), [0x82, 126, 2, 0x58]);
    let long = [0x82, 127, 0, 0, 0, 0, 0, 1, 0x11, 0x70];
    assert_eq!(encode(Opcode::Binary, false, None, 70_000), long);
    assert_eq!(encode(Opcode::Text, true, None, 10), [0xc1, 10]);
    assert_eq!(encode(Opcode::Ping, false, None, 0), [0x89, 0]);
    assert_eq!(encode(Opcode::Binary, false, Some([1, 2, 3, 4]), 10), [0x82, 0x8a, 1, 2, 3, 4]);
    assert_eq!(encode(Opcode::Binary, true, Some([0; 4]), 70_000).len(), HEAD_MAX);
}

fn every_reason_has_a_status() {
    use CloseReason::*;
    let check = |status: u16, reasons: &[CloseReason]| {
        reasons.iter().for_each(|reason| assert_eq!(close_status(*reason), status, "{reason:?}"));
    };
    check(status::NORMAL, &[ClientClosed]);
    check(
        status::POLICY_VIOLATION,
        &[
            AuthenticationTimeout,
            AuthenticationViolation,
            SlowConsumerPendingBytes,
            SlowConsumerWriteDeadline,
            MaxAccountConnectionsExceeded,
            MaxConnectionsExceeded,
            MaxControlLineExceeded,
            MaxSubscriptionsExceeded,
            MissingAccount,
            AuthenticationExpired,
            Revocation,
        ],
    );
    check(status::TLS_HANDSHAKE, &[TlsHandshakeError]);
    check(status::PROTOCOL_ERROR, &[ParseError, ProtocolViolation, BadClientProtocolVersion]);
    check(status::TOO_BIG, &[MaxPayloadExceeded]);
    check(status::GOING_AWAY, &[ServerShutdown, WriteError, ReadError, StaleConnection]);
    check(status::INTERNAL_ERROR, &[DuplicateServerName, InternalClient]);
}
