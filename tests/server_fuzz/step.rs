//! What the generators produce, and the encodings that they share with the checks.

use crate::report::shown;
use crate::topology::Port;
use nats_testkit::mqtt;
use nats_testkit::nats;
use std::fmt;
use std::time::Duration;

/// A connection that logs in. It is opened at its first use, and again after a server closed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Who {
    pub user: &'static str,
    pub port: Port,
    pub server: u16,
}

impl Who {
    pub const fn client(user: &'static str, server: u16) -> Self {
        Self { user, port: Port::Client, server }
    }
}

/// A message without its subject.
#[derive(Clone, Default)]
pub struct Letter {
    pub reply: Vec<u8>,
    pub headers: Vec<u8>,
    pub payload: Vec<u8>,
}

impl Letter {
    pub fn new(reply: &str, payload: impl Into<Vec<u8>>) -> Self {
        Self { reply: reply.into(), headers: Vec::new(), payload: payload.into() }
    }

    /// The operation that publishes the letter.
    pub fn to(&self, subject: impl AsRef<[u8]>) -> Vec<u8> {
        self.operation(if self.headers.is_empty() { "PUB" } else { "HPUB" }, subject.as_ref())
    }

    pub fn operation(&self, name: &str, subject: &[u8]) -> Vec<u8> {
        nats::encode(name, subject, &self.reply, &self.headers, &self.payload)
    }
}

pub enum Action {
    /// Sends bytes of the connection's protocol; for WebSocket, the content of a frame.
    Send(Who, Vec<u8>),
    /// Sends the letter under a subject once for each number up to `count`, which replaces `{n}` in
    /// the subject, the reply subject and the headers.
    Series {
        who: Who,
        subject: String,
        letter: Letter,
        count: usize,
    },
    /// Writes `start`, then `piece` again and again, as they are.
    Flood {
        who: Who,
        start: Vec<u8>,
        piece: Vec<u8>,
        count: usize,
    },
    /// Like [`Action::Flood`], on a new connection that nothing logs in.
    Stranger {
        port: u16,
        start: Vec<u8>,
        piece: Vec<u8>,
        count: usize,
    },
    /// Sends the letter to the reply subjects of the last messages that the connection received.
    Answer(Who, Letter),
    /// Subscribes to the inbox that the last reply subject which the connection received belongs to.
    Overhear(Who),
    /// Sends chunks to the subject that the last restore of the connection was given.
    Chunks(Who, Vec<Vec<u8>>),
    Close(Who),
    Wait(Duration),
}

impl Action {
    /// The bytes of a request that configures a stream or a consumer; 0 for other actions.
    pub fn configuration_len(&self) -> usize {
        let Self::Send(_, bytes) = self else { return 0 };
        let start = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]);
        let configures = [".CREATE.", ".UPDATE.", ".RESTORE."].iter().any(|it| start.contains(it));
        if configures { bytes.len() } else { 0 }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |who: &Who| format!("{} at {:?} {}", who.user, who.port, who.server);
        match self {
            Self::Send(who, bytes) => write!(f, "{}: {}", name(who), shown(bytes)),
            Self::Series { who, subject, letter, count } => {
                write!(f, "{}: {count} times {}", name(who), shown(&letter.to(subject)))
            }
            Self::Flood { who, start, piece, count } => {
                write!(f, "{}: {}, then {count} times {}", name(who), shown(start), shown(piece))
            }
            Self::Stranger { port, start, piece, count } => {
                write!(f, "port {port}: {}, then {count} times {}", shown(start), shown(piece))
            }
            Self::Answer(who, letter) => write!(f, "{}: {}", name(who), shown(&letter.to("REPLY"))),
            Self::Overhear(who) => write!(f, "{} subscribes beside the last REPLY", name(who)),
            Self::Chunks(who, chunks) => write!(f, "{}: {}", name(who), shown(&chunks.concat())),
            Self::Close(who) => write!(f, "{} closes", name(who)),
            Self::Wait(time) => write!(f, "{time:?} pass"),
        }
    }
}

pub fn mqtt_text(text: &[u8]) -> Vec<u8> {
    let text = &text[..text.len().min(u16::MAX.into())];
    [&(text.len() as u16).to_be_bytes(), text].concat()
}

/// A CONNECT with the client's id, and the further texts that its flags announce.
pub fn mqtt_connect(flags: u8, texts: &[&[u8]]) -> Vec<u8> {
    let texts: Vec<u8> = texts.iter().flat_map(|text| mqtt_text(text)).collect();
    mqtt::packet(0x10, &[&b"\0\x04MQTT\x04"[..], &[flags, 0, 0], &texts].concat())
}

pub fn mqtt_id(who: Who) -> String {
    format!("{}{}", who.user, who.server)
}

pub fn websocket_request(path: &str, more: &[u8]) -> Vec<u8> {
    let start = format!(
        "GET {path} HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n"
    );
    [start.as_bytes(), more, b"\r\n"].concat()
}

/// A frame whose mask changes nothing.
pub fn websocket_frame(first: u8, content: &[u8]) -> Vec<u8> {
    let length = match content.len() {
        n @ 0..126 => vec![0x80 | n as u8],
        n @ 126..65_536 => [&[0xfe][..], &(n as u16).to_be_bytes()].concat(),
        n => [&[0xff][..], &(n as u64).to_be_bytes()].concat(),
    };
    [&[first][..], &length, &[0; 4], content].concat()
}
