//! A WebSocket client that shows and sends single frames.
//!
//! ```text
//! let mut c = Opening::new().compressed().open(&server).await;   // INFO is read
//! c.connect(json!({})).await;                                    // CONNECT, PING, PONG
//! c.send("SUB foo 1\r\nPUB foo 2\r\nhi\r\n").await;              // one message
//! c.expect("MSG foo 1 2\r\nhi\r\n").await;                       // in however many messages
//! ```

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::kit::tls::TlsClient;
use crate::kit::{PATIENCE, Server, TIME_IS_UP, patience};

pub(crate) const BINARY: u8 = 2;
pub(crate) const CLOSE: u8 = 8;
pub(crate) const PING: u8 = 9;
pub(crate) const PONG: u8 = 10;
/// In the first byte: the message ends with this frame.
pub(crate) const LAST: u8 = 0x80;
/// In the first byte: the message is compressed.
pub(crate) const COMPRESSED: u8 = 0x40;

/// The mask of all frames.
const KEY: [u8; 4] = [1, 2, 3, 4];

/// How a connection begins.
#[derive(Clone)]
pub(crate) struct Opening {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    tls: Option<Arc<ClientConfig>>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A connection; see the module.
pub(crate) struct Ws {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
    /// What came in messages and was not expected yet.
    text: String,
    /// The answer to the request: status line, headers and body.
    pub(crate) answer: String,
    /// The INFO that came first.
    pub(crate) info: Value,
}

/// A received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    /// Opcode, [`LAST`] and [`COMPRESSED`].
    pub(crate) first: u8,
    pub(crate) payload: Vec<u8>,
}

impl Opening {
    /// A sound request.
    pub(crate) fn new() -> Self {
        let headers = [
            ("Host", "127.0.0.1"),
            ("Upgrade", "websocket"),
            ("Connection", "Upgrade"),
            ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("Sec-WebSocket-Version", "13"),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Self { method: "GET".to_owned(), path: "/".to_owned(), headers, tls: None }
    }

    pub(crate) fn method(mut self, method: &str) -> Self {
        self.method = method.to_owned();
        self
    }

    pub(crate) fn path(mut self, path: &str) -> Self {
        self.path = path.to_owned();
        self
    }

    pub(crate) fn without(mut self, name: &str) -> Self {
        self.headers.retain(|header| header.0 != name);
        self
    }

    /// Adds a header, in place of the one that a sound request has.
    pub(crate) fn header(self, name: &str, value: &str) -> Self {
        self.without(name).and(name, value)
    }

    /// Adds a further header of this name.
    pub(crate) fn and(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Offers compression.
    pub(crate) fn compressed(self) -> Self {
        self.header("Sec-WebSocket-Extensions", "permessage-deflate")
    }

    /// Looks like a browser.
    pub(crate) fn browser(self) -> Self {
        self.header("User-Agent", "Mozilla/5.0")
    }

    pub(crate) fn tls(mut self, tls: &TlsClient) -> Self {
        self.tls = Some(Arc::new(tls.config()));
        self
    }

    /// The bytes of the request.
    pub(crate) fn text(&self) -> String {
        let headers: String = self.headers.iter().map(|(n, v)| format!("{n}: {v}\r\n")).collect();
        format!("{} {} HTTP/1.1\r\n{headers}\r\n", self.method, self.path)
    }

    /// Sends the request and reads the answer.
    ///
    /// # Errors
    /// If there is none.
    pub(crate) async fn ask(&self, server: &Server) -> std::io::Result<Ws> {
        let addr = SocketAddr::from(([127, 0, 0, 1], server.port_of("websocket")));
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => {
                let name = ServerName::try_from("localhost").expect("a name");
                Box::new(TlsConnector::from(tls.clone()).connect(name, stream).await?)
            }
        };
        let (buffer, text, answer) = (Vec::new(), String::new(), String::new());
        let mut ws = Ws { stream, buffer, text, answer, info: Value::Null };
        ws.write(self.text().as_bytes()).await;
        let end = loop {
            if let Some(end) = memchr::memmem::find(&ws.buffer, b"\r\n\r\n") {
                break end + 4;
            }
            if ws.fill().await? == 0 {
                return Err(std::io::Error::other("no answer"));
            }
        };
        ws.answer = String::from_utf8_lossy(&ws.buffer[..end]).into_owned();
        ws.buffer.drain(..end);
        Ok(ws)
    }

    /// Connects and reads INFO.
    pub(crate) async fn open(&self, server: &Server) -> Ws {
        let mut ws = self.ask(server).await.unwrap_or_else(|e| panic!("opening: {e}"));
        assert!(ws.answer.starts_with("HTTP/1.1 101 "), "{}", ws.answer);
        let line = ws.line().await;
        let json = line.strip_prefix("INFO ").unwrap_or_else(|| panic!("no INFO: {line}"));
        ws.info = serde_json::from_str(json).unwrap_or_else(|e| panic!("{json}: {e}"));
        ws
    }

    /// [`Opening::open`], then a CONNECT without options.
    pub(crate) async fn connect(&self, server: &Server) -> Ws {
        let mut ws = self.open(server).await;
        ws.connect(json!({})).await;
        ws
    }

    /// The status of the answer; the server must refuse the request and close.
    pub(crate) async fn refused(&self, server: &Server) -> u16 {
        let ws = self.ask(server).await.unwrap_or_else(|e| panic!("opening: {e}"));
        let status = ws.answer.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("no status: {}", ws.answer));
        assert_ne!(status, 101, "{}", ws.answer);
        status
    }
}

/// A masked frame; `first` holds opcode, [`LAST`] and [`COMPRESSED`].
pub(crate) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first];
    match payload.len() {
        len @ ..126 => frame.push(0x80 | len as u8),
        len @ 126..0x10000 => {
            frame.push(0x80 | 126);
            frame.extend((len as u16).to_be_bytes());
        }
        len => {
            frame.push(0x80 | 127);
            frame.extend((len as u64).to_be_bytes());
        }
    }
    frame.extend(KEY);
    frame.extend(payload.iter().zip(KEY.iter().cycle()).map(|(byte, key)| byte ^ key));
    frame
}

/// The compressed form of a message.
pub(crate) fn deflate(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("memory takes it");
    encoder.flush().expect("memory takes it");
    let mut packed = std::mem::take(encoder.get_mut());
    assert!(packed.ends_with(&[0, 0, 0xff, 0xff]));
    packed.truncate(packed.len() - 4);
    packed
}

fn inflate(packed: &[u8]) -> Vec<u8> {
    let stream = [packed, &[0, 0, 0xff, 0xff, 1, 0, 0, 0xff, 0xff]].concat();
    let mut bytes = Vec::new();
    DeflateDecoder::new(&stream[..]).read_to_end(&mut bytes).expect("a compressed message");
    bytes
}

impl Ws {
    /// Sends CONNECT with these options and the defaults of the Go tests; the server must accept
    /// that.
    pub(crate) async fn connect(&mut self, options: Value) {
        self.begin(options).await;
        self.expect("PONG\r\n").await;
    }

    /// Sends CONNECT and PING.
    pub(crate) async fn begin(&mut self, options: Value) {
        let mut all = json!({"verbose": false, "pedantic": false});
        for (name, value) in options.as_object().into_iter().flatten() {
            all[name] = value.clone();
        }
        self.send(&format!("CONNECT {all}\r\nPING\r\n")).await;
    }

    /// Sends a message.
    pub(crate) async fn send(&mut self, text: &str) {
        self.write(&frame(LAST | BINARY, text.as_bytes())).await;
    }

    /// Sends a compressed message.
    pub(crate) async fn send_packed(&mut self, text: &str) {
        self.write(&frame(LAST | COMPRESSED | BINARY, &deflate(text.as_bytes()))).await;
    }

    /// Sends these bytes as they are.
    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        // A server that closed tells more by what it sent.
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    /// The next frame; `None` if the server closed.
    pub(crate) async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some((frame, len)) = parse(&self.buffer) {
                self.buffer.drain(..len);
                return Some(frame);
            }
            match self.fill().await {
                Ok(0) => {
                    assert!(self.buffer.is_empty(), "half a frame: {:?}", self.buffer);
                    return None;
                }
                Ok(_) => {}
                Err(e) if e.kind() == std::io::ErrorKind::ConnectionReset => return None,
                Err(e) => panic!("no frame: {e}"),
            }
        }
    }

    /// The next frame, which must come.
    pub(crate) async fn frame(&mut self) -> Frame {
        self.next().await.expect("the connection is open")
    }

    /// Reads the next message into `text`.
    async fn message(&mut self) {
        let first = self.frame().await;
        assert_eq!(first.first & 0xf, BINARY, "{first:?}");
        let mut payload = first.payload;
        let mut last = first.first;
        while last & LAST == 0 {
            let next = self.frame().await;
            assert_eq!(next.first & !LAST, 0, "{next:?}");
            payload.extend(next.payload);
            last = next.first;
        }
        if first.first & COMPRESSED != 0 {
            payload = inflate(&payload);
        }
        self.text.push_str(&String::from_utf8_lossy(&payload));
    }

    /// The next line in messages, without its end.
    pub(crate) async fn line(&mut self) -> String {
        loop {
            if let Some(end) = self.text.find("\r\n") {
                let line = self.text[..end].to_owned();
                self.text.drain(..end + 2);
                return line;
            }
            self.message().await;
        }
    }

    /// The next bytes in messages must be these. PINGs before them are answered.
    pub(crate) async fn expect(&mut self, want: &str) {
        while self.text.len() < want.len() || self.text.starts_with("PING\r\n") {
            if !want.starts_with("PING") && self.text.starts_with("PING\r\n") {
                self.text.drain(..6);
                self.send("PONG\r\n").await;
            } else if self.text.len() >= want.len() {
                break;
            } else {
                self.message().await;
            }
        }
        let got: String = self.text.drain(..want.len()).collect();
        assert!(got == want, "expected {want:?}, got {got:?}");
    }

    /// The server must end the connection with this error, and say so in a closing frame with this
    /// status and text.
    pub(crate) async fn expect_refusal(&mut self, error: &str, status: u16, text: &str) {
        self.expect(&format!("-ERR '{error}'\r\n")).await;
        self.expect_close(status, text).await;
    }

    /// The server must send this closing frame, and close.
    pub(crate) async fn expect_close(&mut self, status: u16, text: &str) {
        let payload = [&status.to_be_bytes(), text.as_bytes()].concat();
        assert_eq!(self.next().await, Some(Frame { first: LAST | CLOSE, payload }));
        self.expect_closed().await;
    }

    pub(crate) async fn expect_closed(&mut self) {
        assert_eq!(self.next().await, None);
    }

    /// What comes until the server closes.
    pub(crate) async fn rest(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        while let Some(frame) = self.next().await {
            frames.push(frame);
        }
        frames
    }

    /// Carries another protocol: what comes on `stream` goes into messages, and what messages hold
    /// comes back. Ends when either side does.
    pub(crate) async fn carry(mut self, mut stream: DuplexStream) {
        let mut chunk = [0; 4096];
        loop {
            tokio::select! {
                frame = self.next() => match frame {
                    Some(frame) if frame.first & 0xf != CLOSE => {
                        assert_eq!(frame.first & COMPRESSED, 0, "no case carries compressed messages");
                        if stream.write_all(&frame.payload).await.is_err() {
                            return;
                        }
                    }
                    _ => return,
                },
                read = stream.read(&mut chunk) => match read {
                    Ok(n @ 1..) => self.write(&frame(LAST | BINARY, &chunk[..n])).await,
                    _ => return,
                },
            }
        }
    }

    async fn fill(&mut self) -> std::io::Result<usize> {
        let mut chunk = vec![0; 64 * 1024];
        let read = tokio::time::timeout(patience(PATIENCE), self.stream.read(&mut chunk));
        let n = match read.await.map_err(|_| std::io::Error::other(TIME_IS_UP))? {
            // Go's TLS servers close without a closing alert.
            Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => 0,
            read => read?,
        };
        self.buffer.extend_from_slice(&chunk[..n]);
        Ok(n)
    }
}

/// The frame at the front, and its length.
fn parse(bytes: &[u8]) -> Option<(Frame, usize)> {
    let (&first, &second) = (bytes.first()?, bytes.get(1)?);
    assert!(second < 0x80, "a server does not mask");
    let (len, at) = match second {
        126 => (u16::from_be_bytes(*bytes[2..].first_chunk()?) as usize, 4),
        127 => (u64::from_be_bytes(*bytes[2..].first_chunk()?) as usize, 10),
        len => (len as usize, 2),
    };
    let payload = bytes.get(at..at + len)?.to_vec();
    Some((Frame { first, payload }, at + len))
}
