//! WebSocket frames: headers, masking, and close payloads.

use std::str::from_utf8;

/// Maximum length of a frame header, bytes.
pub const HEAD_MAX: usize = 14;
/// Longest payload of a control frame, bytes.
pub const CONTROL_MAX: usize = 125;

const FIN: u8 = 0x80;
const COMPRESSED: u8 = 0x40;
const RESERVED: u8 = 0x30;
const MASKED: u8 = 0x80;
/// Length marker: a 16-bit extended length follows.
const LEN_16: u8 = 126;
/// Length marker: a 64-bit extended length follows.
const LEN_64: u8 = 127;

/// Status codes of close frames.
#[allow(missing_docs)]
pub mod status {
    pub const NORMAL: u16 = 1000;
    pub const GOING_AWAY: u16 = 1001;
    pub const PROTOCOL_ERROR: u16 = 1002;
    pub const INVALID_DATA: u16 = 1007;
    pub const POLICY_VIOLATION: u16 = 1008;
    pub const TOO_BIG: u16 = 1009;
    pub const INTERNAL_ERROR: u16 = 1011;
    pub const TLS_HANDSHAKE: u16 = 1015;
}

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Opcode {
    /// A further fragment of a message.
    Continuation = 0,
    /// A text message, or its first fragment.
    Text = 1,
    /// A binary message, or its first fragment.
    Binary = 2,
    /// The end of the connection.
    Close = 8,
    /// Requests a pong.
    Ping = 9,
    /// The answer to a ping.
    Pong = 10,
}

impl Opcode {
    fn from_bits(bits: u8) -> Option<Self> {
        let all =
            [Self::Continuation, Self::Text, Self::Binary, Self::Close, Self::Ping, Self::Pong];
        all.into_iter().find(|opcode| *opcode as u8 == bits)
    }

    /// Whether this is a control frame: close, ping or pong.
    pub fn is_control(self) -> bool {
        self as u8 >= Self::Close as u8
    }
}

/// Why a frame is refused. The texts are upstream's, where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum BadFrame {
    #[error("RSV2 and RSV3 must be clear")]
    Reserved,
    #[error("compressed frame received without negotiated permessage-deflate")]
    NotNegotiated,
    #[error("mask bit missing")]
    Unmasked,
    #[error("control frame length bigger than maximum allowed of {CONTROL_MAX} bytes")]
    LongControl,
    #[error("control frame does not have final bit set")]
    SplitControl,
    #[error("control frame must not be compressed")]
    CompressedControl,
    #[error("new message started before final frame for previous message was received")]
    Interrupted,
    #[error("invalid continuation frame")]
    Continuation,
    #[error("unknown opcode {0}")]
    Opcode(u8),
    #[error("invalid 64-bit payload length")]
    Length,
    #[error("close frame payload cannot be 1 byte")]
    ShortClose,
    #[error("invalid close status code {0}")]
    Status(u16),
    #[error("text frame where only binary ones are allowed")]
    Text,
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The frame's type.
    pub opcode: Opcode,
    /// The FIN bit: this is the message's last frame.
    pub last: bool,
    /// The RSV1 bit: the message is compressed. Set only on its first frame.
    pub compressed: bool,
    /// The masking key.
    pub mask: Option<[u8; 4]>,
    /// Length of the payload, bytes.
    pub len: u64,
}

impl Head {
    /// Decodes the header at the front of `input` and returns it with its length; `None` if it is
    /// incomplete.
    ///
    /// # Errors
    /// If the header violates RFC 6455.
    pub fn decode(input: &[u8]) -> Result<Option<(Self, usize)>, BadFrame> {
        let Some(&first) = input.first() else { return Ok(None) };
        if first & RESERVED != 0 {
            return Err(BadFrame::Reserved);
        }
        let bits = first & 0x0f;
        let opcode = Opcode::from_bits(bits).ok_or(BadFrame::Opcode(bits))?;
        let Some(&second) = input.get(1) else { return Ok(None) };
        let (last, compressed) = (first & FIN != 0, first & COMPRESSED != 0);
        let short = second & !MASKED;
        if opcode.is_control() {
            match (short, last, compressed) {
                (LEN_16.., ..) => return Err(BadFrame::LongControl),
                (_, false, _) => return Err(BadFrame::SplitControl),
                (.., true) => return Err(BadFrame::CompressedControl),
                _ => {}
            }
        }
        let rest = &input[2..];
        let (len, at) = match short {
            LEN_16 => match rest.first_chunk() {
                Some(len) => (u64::from(u16::from_be_bytes(*len)), 4),
                None => return Ok(None),
            },
            LEN_64 => match rest.first_chunk().map(|len| u64::from_be_bytes(*len)) {
                Some(len) if len >> 63 != 0 => return Err(BadFrame::Length),
                Some(len) => (len, 10),
                None => return Ok(None),
            },
            short => (u64::from(short), 2),
        };
        let head = Self { opcode, last, compressed, mask: None, len };
        if second & MASKED == 0 {
            return Ok(Some((head, at)));
        }
        let mask = input[at..].first_chunk().copied();
        Ok(mask.map(|mask| (Self { mask: Some(mask), ..head }, at + 4)))
    }

    /// Appends the header to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let bit = |set: bool, bit: u8| if set { bit } else { 0 };
        let first = self.opcode as u8 | bit(self.last, FIN) | bit(self.compressed, COMPRESSED);
        let masked = bit(self.mask.is_some(), MASKED);
        match (u8::try_from(self.len), u16::try_from(self.len)) {
            (Ok(len), _) if len < LEN_16 => out.extend([first, masked | len]),
            (_, Ok(len)) => {
                out.extend([first, masked | LEN_16]);
                out.extend(len.to_be_bytes());
            }
            _ => {
                out.extend([first, masked | LEN_64]);
                out.extend(self.len.to_be_bytes());
            }
        }
        out.extend(self.mask.iter().flatten());
    }
}

/// Masks or unmasks `payload`. Returns the mask for the bytes that follow.
pub fn mask(payload: &mut [u8], mut mask: [u8; 4]) -> [u8; 4] {
    let wide = u128::from_ne_bytes(std::array::from_fn(|i| mask[i % 4]));
    let (blocks, rest) = payload.as_chunks_mut::<16>();
    for block in blocks {
        *block = (u128::from_ne_bytes(*block) ^ wide).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(mask.iter().cycle()) {
        *byte ^= key;
    }
    mask.rotate_left(rest.len() % 4);
    mask
}

/// Encodes an unmasked control frame, truncating the payload to [`CONTROL_MAX`].
pub fn control(opcode: Opcode, payload: &[u8]) -> Vec<u8> {
    let payload = &payload[..payload.len().min(CONTROL_MAX)];
    let mut frame = Vec::with_capacity(2 + payload.len());
    let len = payload.len() as u64;
    Head { opcode, last: true, compressed: false, mask: None, len }.encode(&mut frame);
    frame.extend_from_slice(payload);
    frame
}

/// The content of a close frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Close {
    /// An empty payload.
    Silent,
    /// A status code and a reason.
    Status(u16, String),
}

impl Close {
    /// Reads the payload of a close frame.
    ///
    /// # Errors
    /// If the status code is truncated, or not one that a peer may send.
    pub fn decode(payload: &[u8]) -> Result<Self, BadFrame> {
        let Some((code, text)) = payload.split_first_chunk() else {
            return if payload.is_empty() { Ok(Self::Silent) } else { Err(BadFrame::ShortClose) };
        };
        let code = u16::from_be_bytes(*code);
        // Other codes below 3000 are reserved, or for local use only.
        if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
            return Err(BadFrame::Status(code));
        }
        Ok(match from_utf8(text) {
            Ok(text) => Self::Status(code, text.to_owned()),
            Err(_) => {
                let text = "invalid utf8 body in close frame";
                Self::Status(status::INVALID_DATA, text.to_owned())
            }
        })
    }
}

/// Encodes the payload of a close frame. Truncates a long reason with `...`.
pub fn close_payload(status: u16, text: &str) -> Vec<u8> {
    const TEXT_MAX: usize = CONTROL_MAX - 2;
    let mut payload = status.to_be_bytes().to_vec();
    if text.len() <= TEXT_MAX {
        payload.extend_from_slice(text.as_bytes());
    } else {
        payload.extend_from_slice(&text.as_bytes()[..text.floor_char_boundary(TEXT_MAX - 3)]);
        payload.extend_from_slice(b"...");
    }
    payload
}
