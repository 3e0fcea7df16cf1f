//! Tests frame round trips with arbitrarily split input, and the errors for invalid frames.

use super::*;
use crate::base::Rng;
use proptest::collection::vec;
use proptest::prelude::*;

const MAX: usize = 1 << 20;

/// Feeds `input` to the receiver `step` bytes at a time, reads `room` bytes at a time, and collects
/// all output.
fn receive(receiver: &mut Receiver, input: &[u8], step: usize, room: usize) -> (Vec<u8>, Answers) {
    let (mut got, mut answers) = (Vec::new(), Answers::default());
    let mut kept: Vec<u8> = Vec::new();
    let mut out = vec![0; room];
    for piece in input.chunks(step) {
        kept.extend_from_slice(piece);
        loop {
            let Received { used, written } = receiver.read(&mut kept, &mut out, MAX);
            kept.drain(..used);
            got.extend_from_slice(&out[..written]);
            let new = receiver.take_answers();
            answers.pongs.extend(new.pongs);
            answers.close = new.close.or(answers.close);
            if written == 0 {
                break;
            }
        }
    }
    (got, answers)
}

/// A frame as a client sends it.
fn frame(opcode: Opcode, last: bool, compressed: bool, payload: &[u8]) -> Vec<u8> {
    let key = [1, 2, 3, payload.len() as u8];
    let mut payload = payload.to_vec();
    let len = payload.len() as u64;
    mask(&mut payload, key);
    let mut frame = Vec::new();
    Head { opcode, last, compressed, mask: Some(key), len }.encode(&mut frame);
    frame.extend(payload);
    frame
}

/// A message in frames of `split` bytes, with a ping after each.
fn message(payload: &[u8], compressed: bool, split: usize) -> Vec<u8> {
    let packed = match compressed {
        true => Deflater::default().compress(std::iter::once(payload)).unwrap(),
        false => payload.to_vec(),
    };
    let count = packed.len().div_ceil(split).max(1);
    let mut frames = Vec::new();
    for i in 0..count {
        let part = &packed[(i * split).min(packed.len())..((i + 1) * split).min(packed.len())];
        let opcode = if i == 0 { Opcode::Binary } else { Opcode::Continuation };
        frames.extend(frame(opcode, i + 1 == count, compressed && i == 0, part));
        frames.extend(frame(Opcode::Ping, true, false, b"?"));
    }
    frames
}

fn text() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![Just(b'a'), Just(b'b'), any::<u8>()], 0..700)
}

proptest! {
    #[test]
    fn messages_arrive_however_they_are_cut(
        messages in vec((text(), any::<bool>(), 1usize..400), 0..6),
        step in 1usize..500,
        room in 1usize..500,
    ) {
        let mut sent = Vec::new();
        let mut want = Vec::new();
        for (payload, compressed, split) in &messages {
            sent.extend(message(payload, *compressed, *split));
            want.extend_from_slice(payload);
        }
        let mut receiver = Receiver::new(true, true);
        let (got, answers) = receive(&mut receiver, &sent, step, room);
        prop_assert_eq!(receiver.ended(), None);
        prop_assert_eq!(got, want);
        prop_assert!(answers.pongs.chunks(3).all(|pong| pong == [0x8a, 1, b'?']));
        prop_assert_eq!(answers.pongs.is_empty(), messages.is_empty());
    }

    #[test]
    fn what_is_framed_can_be_read(
        parts in vec(text(), 0..5),
        compressed: bool,
        frame_max in prop_oneof![Just(None), (1usize..300).prop_map(Some)],
        unsplit: bool,
        masked: bool,
    ) {
        let framing = Framing { compressed, frame_max, unsplit, masked };
        let mut frames = Vec::new();
        let slices = parts.iter().map(Vec::as_slice);
        framing.encode(slices, &mut None, &mut Rng::from_seed(1), &mut frames);
        let (got, _) = receive(&mut Receiver::new(masked, compressed), &frames, 100, 1000);
        prop_assert_eq!(got, parts.concat());
    }

    #[test]
    fn heads_are_what_was_encoded(
        len in prop_oneof![0u64..200, 65_000u64..66_000, 0u64..1 << 63],
        mask: Option<[u8; 4]>,
        last: bool,
        compressed: bool,
    ) {
        let head = Head { opcode: Opcode::Text, last, compressed, mask, len };
        let mut bytes = Vec::new();
        head.encode(&mut bytes);
        prop_assert!(bytes.len() <= HEAD_MAX);
        prop_assert_eq!(Head::decode(&bytes), Ok(Some((head, bytes.len()))));
        prop_assert_eq!(Head::decode(&bytes[..bytes.len() - 1]), Ok(None));
    }

    #[test]
    fn masks_go_on_where_they_stopped(mut bytes: Vec<u8>, key: [u8; 4], cut: prop::sample::Index) {
        let want: Vec<u8> = bytes.iter().enumerate().map(|(i, b)| b ^ key[i % 4]).collect();
        let (front, back) = bytes.split_at_mut(cut.index(want.len() + 1));
        let key = mask(front, key);
        mask(back, key);
        prop_assert_eq!(bytes, want);
    }
}

#[test]
fn wrong_frames_end_the_connection() {
    let check = |frames: &[u8], compressed: bool, want: BadFrame| {
        let mut receiver = Receiver::new(true, compressed);
        let (_, answers) = receive(&mut receiver, frames, 1, 10);
        assert_eq!(receiver.ended(), Some(Ended::Frame(want)));
        let close = close_payload(status::PROTOCOL_ERROR, &want.to_string());
        assert_eq!(answers.close, Some(close));
    };
    let first = frame(Opcode::Binary, false, false, b"a");
    let after = |frame: Vec<u8>| [first.clone(), frame].concat();
    check(&[0xa2], false, BadFrame::Reserved);
    check(&[0x83], false, BadFrame::Opcode(3));
    check(&[0x82, 1, b'a'], false, BadFrame::Unmasked);
    check(&frame(Opcode::Binary, true, true, b"a"), false, BadFrame::NotNegotiated);
    check(&frame(Opcode::Ping, true, true, b""), true, BadFrame::CompressedControl);
    check(&frame(Opcode::Ping, false, false, b""), false, BadFrame::SplitControl);
    check(&frame(Opcode::Ping, true, false, &[0; 126]), false, BadFrame::LongControl);
    check(&frame(Opcode::Continuation, true, false, b""), false, BadFrame::Continuation);
    check(&after(frame(Opcode::Text, true, false, b"")), false, BadFrame::Interrupted);
    check(&after(frame(Opcode::Continuation, true, true, b"")), true, BadFrame::Continuation);
    check(&[0x82, 0xff, 0x80, 0, 0, 0, 0, 0, 0, 0], false, BadFrame::Length);
    check(&frame(Opcode::Close, true, false, b"a"), false, BadFrame::ShortClose);
    check(&frame(Opcode::Close, true, false, &[3, 0xed]), false, BadFrame::Status(1005));
}

#[test]
fn a_close_frame_is_answered() {
    let check = |payload: &[u8], want: &[u8]| {
        let mut receiver = Receiver::new(true, false);
        let frames = [
            frame(Opcode::Binary, true, false, b"before"),
            frame(Opcode::Close, true, false, payload),
            frame(Opcode::Binary, true, false, b"after"),
        ];
        let (got, answers) = receive(&mut receiver, &frames.concat(), 7, 10);
        assert_eq!((got.as_slice(), receiver.ended()), (b"before".as_slice(), Some(Ended::Closed)));
        assert_eq!(answers.close.as_deref(), Some(want));
    };
    check(b"", b"");
    check(b"\x03\xe8bye", b"\x03\xe8bye");
    check(b"\x03\xe8\xff", b"\x03\xefinvalid utf8 body in close frame");
}

#[test]
fn long_texts_of_close_frames_are_cut() {
    let payload = close_payload(1000, &"ä".repeat(100));
    assert_eq!(payload.len(), CONTROL_MAX);
    assert!(payload.ends_with("ä...".as_bytes()));
}

#[test]
fn messages_that_explode_are_cut_off() {
    let payload = vec![b'x'; MAX + 1];
    let mut receiver = Receiver::new(true, true);
    let (got, answers) = receive(&mut receiver, &message(&payload, true, 100), 1000, 5000);
    assert_eq!(got.len(), MAX);
    assert_eq!(receiver.ended(), Some(Ended::Message(InflateError::TooLong)));
    assert_eq!(answers.close, Some(close_payload(status::TOO_BIG, "maximum payload exceeded")));
    let mut receiver = Receiver::new(true, true);
    let (got, _) = receive(&mut receiver, &message(&payload[1..], true, 100), 1000, 5000);
    assert_eq!((got.len(), receiver.ended()), (MAX, None));
}

#[test]
fn compressed_messages_that_are_none_are_refused() {
    let mut receiver = Receiver::new(true, true);
    let frames = frame(Opcode::Binary, true, true, &[0xff; 20]);
    let (got, _) = receive(&mut receiver, &frames, 100, 100);
    assert_eq!((got.len(), receiver.ended()), (0, Some(Ended::Message(InflateError::Corrupt))));
}

#[test]
fn pings_without_end_fill_no_memory() {
    let mut pings = frame(Opcode::Ping, true, false, &[7; 100]).repeat(10_000);
    let mut receiver = Receiver::new(true, false);
    assert_eq!(receiver.read(&mut pings, &mut [0; 10], MAX).used, pings.len());
    let pongs = receiver.take_answers().pongs;
    assert!(pongs.len() < 20_000);
    assert!(pongs.ends_with(&control(Opcode::Pong, &[7; 100])));
}

mod requests {
    use super::super::handshake::*;

    const SOUND: &str = "GET /x?y HTTP/1.1\r\nHost: h\r\nupgrade: WebSocket\r\nConnection: keep-alive, \
                         Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                         Sec-WebSocket-Version: 13\r\n\r\n";

    #[test]
    fn a_sound_request_has_a_key() {
        let request = Request::parse(SOUND.as_bytes()).unwrap();
        let key = request.key().unwrap();
        assert_eq!((request.path.as_str(), key), ("/x", "dGhlIHNhbXBsZSBub25jZQ=="));
        let accepted = Accepted { key, compression: Some(Default::default()), unmasked: true };
        let answer = accepted.encode([("a", "b")].into_iter());
        // The example of RFC 6455.
        assert!(answer.contains("Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"));
        assert!(answer.ends_with("Nats-No-Masking: true\r\na: b\r\n\r\n"));
    }

    #[test]
    fn others_are_refused() {
        let check = |what: &str, instead: &str, status: u16, reason: &str| {
            let text = SOUND.replace(what, instead);
            let refused = Request::parse(text.as_bytes()).and_then(|r| r.key().map(str::to_owned));
            assert_eq!(refused, Err(Refused::new(status, reason)), "{instead}");
        };
        check("GET", "POST", 405, "request method must be GET");
        check("Host: h", "Host: ", 400, "'Host' missing in request");
        check("WebSocket", "h2c", 400, "invalid value for header 'Upgrade'");
        check("keep-alive, Upgrade", "close", 400, "invalid value for header 'Connection'");
        check("Sec-WebSocket-Key", "Key", 400, "key missing");
        check("dGhl", "", 400, "invalid websocket key");
        check("dGhl", "dG l", 400, "invalid websocket key");
        check("Version: 13", "Version: 12", 400, "invalid version");
        check("HTTP/1.1", "HTTP", 400, "malformed HTTP request");
    }

    #[test]
    fn compression_is_offered_by_its_name() {
        let offers = |value: &str| {
            let text = SOUND.replace("Host: h", &format!("Host: h\r\n{value}"));
            Request::parse(text.as_bytes()).unwrap().compression().is_some()
        };
        assert!(offers(
            "Sec-WebSocket-Extensions: foo, Permessage-Deflate; client_max_window_bits"
        ));
        assert!(offers(
            "Sec-WebSocket-Extensions: foo\r\nsec-websocket-extensions: permessage-deflate"
        ));
        assert!(!offers("Sec-WebSocket-Extensions: foo; permessage-deflate"));
        assert!(!offers("Accept: permessage-deflate"));
    }

    #[test]
    fn cookies_have_names() {
        let text = SOUND.replace("Host: h", "Host: h\r\nCookie: a=b; c=\"d=e\"; f\r\nCookie: g=");
        let request = Request::parse(text.as_bytes()).unwrap();
        let cookies: Vec<_> = request.cookies().collect();
        assert_eq!(cookies, [("a", "b"), ("c", "d=e"), ("g", "")]);
    }

    #[test]
    fn a_head_ends_with_an_empty_line() {
        let all = SOUND.as_bytes();
        assert_eq!(head_len(all, 0), Some(all.len()));
        assert_eq!(head_len(all, all.len() - 1), Some(all.len()));
        assert_eq!(head_len(&all[..all.len() - 1], 0), None);
        assert_eq!(head_len(b"GET / HTTP/1.1\n\nmore", 0), Some(16));
    }
}
