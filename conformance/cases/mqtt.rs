//! A small MQTT client, which says what came and what was expected.
//!
//! ```text
//! let server = broker(&cx, "").await;
//! let mut sub = Client::connect(&server, "sub").await;
//! sub.subscribe(&[("home/#", 1)]).await;
//! let mut publisher = Client::connect(&server, "pub").await;
//! publisher.publish(1, "home/lamp", "on").await;
//! let message = sub.message("home/lamp", "on").await;
//! sub.ack(message.id).await;
//! ```

use std::net::SocketAddr;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::Cx;
use crate::cases::ws::Opening;
use crate::kit::tls::TlsClient;
use crate::kit::{PATIENCE, Server, TIME_IS_UP, patience};

/// What [`broker`] puts before the case's own lines.
pub(crate) const BASE: &str = "server_name: mqtt\njetstream { store_dir: '{dir}/js' }\n";

/// A server with JetStream and an MQTT port. `more` are further lines of its configuration.
#[track_caller]
pub(crate) fn broker(cx: &Cx, more: &str) -> impl Future<Output = Server> + use<> {
    cx.server(&with_mqtt(more))
}

/// The configuration of [`broker`].
pub(crate) fn with_mqtt(more: &str) -> String {
    format!("{BASE}mqtt {{ listen: '127.0.0.1:-1' }}\n{more}")
}

/// A server with these lines inside of its `mqtt {}` block.
#[track_caller]
pub(crate) fn broker_with(cx: &Cx, mqtt: &str, more: &str) -> impl Future<Output = Server> + use<> {
    cx.server(&format!("{BASE}mqtt {{ listen: '127.0.0.1:-1'\n{mqtt}\n}}\n{more}"))
}

/// Where a server takes MQTT connections.
pub(crate) async fn address(server: &Server) -> SocketAddr {
    let line = server.log_line("Listening for MQTT clients on ").await;
    let port = line.rsplit(':').next().and_then(|port| port.trim().parse().ok());
    SocketAddr::from(([127, 0, 0, 1], port.unwrap_or_else(|| panic!("no port in {line:?}"))))
}

/// What a client says in its CONNECT.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hello {
    id: String,
    keep: bool,
    keep_alive: u16,
    will: Option<(String, String, u8, bool)>,
    user: Option<String>,
    password: Option<String>,
}

impl Hello {
    /// A client whose session ends with its connection.
    pub(crate) fn new(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    /// Its session stays.
    pub(crate) fn keep(mut self) -> Self {
        self.keep = true;
        self
    }

    pub(crate) fn keep_alive(mut self, seconds: u16) -> Self {
        self.keep_alive = seconds;
        self
    }

    pub(crate) fn will(mut self, topic: &str, text: &str, qos: u8, retain: bool) -> Self {
        self.will = Some((topic.to_owned(), text.to_owned(), qos, retain));
        self
    }

    pub(crate) fn user(mut self, user: &str, password: &str) -> Self {
        (self.user, self.password) = (Some(user.to_owned()), Some(password.to_owned()));
        self
    }

    /// The packet.
    pub(crate) fn packet(&self) -> Vec<u8> {
        let mut flags = if self.keep { 0 } else { 2 };
        let mut payload = text(&self.id);
        if let Some((topic, message, qos, retain)) = &self.will {
            flags |= 4 | qos << 3 | u8::from(*retain) << 5;
            payload.extend(text(topic));
            payload.extend(text(message));
        }
        if let Some(user) = &self.user {
            flags |= 0x80;
            payload.extend(text(user));
        }
        if let Some(password) = &self.password {
            flags |= 0x40;
            payload.extend(text(password));
        }
        let [high, low] = self.keep_alive.to_be_bytes();
        packet(0x10, &[b"\0\x04MQTT\x04", &[flags, high, low][..], &payload].concat())
    }

    /// Connects and returns the client with the answer's code and whether a session was there.
    #[track_caller]
    pub(crate) fn answer(self, server: &Server) -> impl Future<Output = (Client, u8, bool)> + '_ {
        let at = Location::caller();
        async move {
            let mut client = Client::tcp(address(server).await).await;
            client.send(&self.packet()).await;
            let (code, present) = client.connack(at).await;
            (client, code, present)
        }
    }

    /// Connects, which the server must accept. Returns also whether a session was there.
    #[track_caller]
    pub(crate) fn connect(self, server: &Server) -> impl Future<Output = (Client, bool)> + '_ {
        let at = Location::caller();
        let answer = self.answer(server);
        async move {
            let (client, code, present) = answer.await;
            assert_eq!(code, 0, "{at}: the connection was refused");
            (client, present)
        }
    }
}

/// Connects once. `None` if the server closes without a CONNACK, as it does when JetStream fails.
pub(crate) async fn try_connect(server: &Server, hello: &Hello) -> Option<(Client, bool)> {
    server.allow_errors("unable to connect");
    let mut client = Client::tcp(address(server).await).await;
    client.send(&hello.packet()).await;
    client.fill().await.ok().filter(|read| *read > 0)?;
    let (code, present) = client.connack(Location::caller()).await;
    assert_eq!(code, 0, "the connection was refused");
    Some((client, present))
}

/// A string with its length.
pub(crate) fn text(text: impl AsRef<[u8]>) -> Vec<u8> {
    let text = text.as_ref();
    [&(text.len() as u16).to_be_bytes()[..], text].concat()
}

/// A packet with this first byte.
pub(crate) fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut bytes, mut len) = (vec![first], body.len());
    loop {
        let more = if len > 0x7f { 0x80 } else { 0 };
        bytes.push((len & 0x7f) as u8 | more);
        len >>= 7;
        if len == 0 {
            break;
        }
    }
    bytes.extend_from_slice(body);
    bytes
}

/// A PUBLISH.
pub(crate) fn publish(flags: u8, topic: &str, id: u16, payload: impl AsRef<[u8]>) -> Vec<u8> {
    let mut body = text(topic);
    if flags & 6 != 0 {
        body.extend(id.to_be_bytes());
    }
    body.extend_from_slice(payload.as_ref());
    packet(0x30 | flags, &body)
}

/// A SUBSCRIBE.
pub(crate) fn subscribe(id: u16, filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    for (filter, qos) in filters {
        body.extend(text(filter));
        body.push(*qos);
    }
    packet(0x82, &body)
}

/// A message that came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) payload: String,
    /// The packet identifier; 0 with QoS 0.
    pub(crate) id: u16,
    pub(crate) qos: u8,
    pub(crate) dup: bool,
    pub(crate) retain: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// An MQTT connection.
pub(crate) struct Client {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
    next: u16,
}

impl Client {
    /// A client that has connected, and whose session ends with it.
    #[track_caller]
    pub(crate) fn connect<'a>(
        server: &'a Server,
        id: &str,
    ) -> impl Future<Output = Self> + use<'a> {
        let connecting = Hello::new(id).connect(server);
        async move { connecting.await.0 }
    }

    /// A connection on which nothing was said yet.
    pub(crate) async fn tcp(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.unwrap_or_else(|e| panic!("{address}: {e}"));
        stream.set_nodelay(true).expect("a fresh socket takes options");
        Self { stream: Box::new(stream), buffer: Vec::new(), next: 0 }
    }

    /// The same over TLS.
    pub(crate) async fn tls(address: SocketAddr, tls: &TlsClient) -> std::io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from("localhost").expect("a name");
        let stream = TlsConnector::from(Arc::new(tls.config())).connect(name, stream).await?;
        Ok(Self { stream: Box::new(stream), buffer: Vec::new(), next: 0 })
    }

    /// The same over WebSocket, on the server's port for that.
    pub(crate) async fn ws(server: &Server, opening: Opening) -> Self {
        let asked = opening.path("/mqtt").ask(server).await;
        let ws = asked.unwrap_or_else(|e| panic!("opening: {e}"));
        assert!(ws.answer.starts_with("HTTP/1.1 101 "), "{}", ws.answer);
        let answer = ws.answer.to_lowercase();
        assert!(answer.contains("\r\nsec-websocket-protocol: mqtt\r\n"), "{answer}");
        let (stream, far) = tokio::io::duplex(64 * 1024);
        tokio::spawn(ws.carry(far));
        Self { stream: Box::new(stream), buffer: Vec::new(), next: 0 }
    }

    /// Sends CONNECT. Returns the answer's code and whether a session was there.
    #[track_caller]
    pub(crate) fn greet<'a>(&'a mut self, hello: &Hello) -> impl Future<Output = (u8, bool)> + 'a {
        let (at, packet) = (Location::caller(), hello.packet());
        async move {
            self.send(&packet).await;
            self.connack(at).await
        }
    }

    /// Sends these bytes as they are. The server may have closed.
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    fn id(&mut self) -> u16 {
        self.next += 1;
        self.next
    }

    // --- what it does

    /// Subscribes and returns what was granted.
    #[track_caller]
    pub(crate) fn subscribe<'a>(
        &'a mut self,
        filters: &'a [(&'a str, u8)],
    ) -> impl Future<Output = Vec<u8>> + 'a {
        let at = Location::caller();
        async move {
            let id = self.id();
            self.send(&subscribe(id, filters)).await;
            let body = self.expect_at(at, 0x90).await;
            assert_eq!(body[..2], id.to_be_bytes(), "{at}: the SUBACK of another SUBSCRIBE");
            body[2..].to_vec()
        }
    }

    #[track_caller]
    pub(crate) fn unsubscribe<'a>(&'a mut self, filter: &'a str) -> impl Future<Output = ()> + 'a {
        let at = Location::caller();
        async move {
            let id = self.id();
            let body = [&id.to_be_bytes()[..], &text(filter)].concat();
            self.send(&packet(0xa2, &body)).await;
            assert_eq!(self.expect_at(at, 0xb0).await, id.to_be_bytes(), "{at}");
        }
    }

    /// Publishes a message, and waits until the server has it if `qos` says so.
    #[track_caller]
    pub(crate) fn publish<'a>(
        &'a mut self,
        qos: u8,
        topic: &'a str,
        payload: impl AsRef<[u8]> + 'a,
    ) -> impl Future<Output = ()> + 'a {
        self.publish_with(qos << 1, topic, payload)
    }

    /// Like [`Client::publish`], with the server keeping the message for later subscribers.
    #[track_caller]
    pub(crate) fn retain<'a>(
        &'a mut self,
        qos: u8,
        topic: &'a str,
        payload: impl AsRef<[u8]> + 'a,
    ) -> impl Future<Output = ()> + 'a {
        self.publish_with(qos << 1 | 1, topic, payload)
    }

    #[track_caller]
    fn publish_with<'a>(
        &'a mut self,
        flags: u8,
        topic: &'a str,
        payload: impl AsRef<[u8]> + 'a,
    ) -> impl Future<Output = ()> + 'a {
        let at = Location::caller();
        async move {
            let id = self.id();
            self.send(&publish(flags, topic, id, payload)).await;
            match flags >> 1 & 3 {
                0 => {}
                1 => assert_eq!(self.expect_at(at, 0x40).await, id.to_be_bytes(), "{at}: PUBACK"),
                _ => {
                    assert_eq!(self.expect_at(at, 0x50).await, id.to_be_bytes(), "{at}: PUBREC");
                    self.send(&packet(0x62, &id.to_be_bytes())).await;
                    assert_eq!(self.expect_at(at, 0x70).await, id.to_be_bytes(), "{at}: PUBCOMP");
                }
            }
        }
    }

    /// Tells that a message with QoS 1 has arrived.
    pub(crate) async fn ack(&mut self, id: u16) {
        self.send(&packet(0x40, &id.to_be_bytes())).await;
    }

    /// Takes a message with QoS 2 to its end.
    #[track_caller]
    pub(crate) fn complete(&mut self, id: u16) -> impl Future<Output = ()> + '_ {
        let at = Location::caller();
        async move {
            self.send(&packet(0x50, &id.to_be_bytes())).await;
            assert_eq!(self.expect_at(at, 0x62).await, id.to_be_bytes(), "{at}: PUBREL");
            self.send(&packet(0x70, &id.to_be_bytes())).await;
        }
    }

    /// Waits until the server has processed everything that was sent. Nothing may come before that.
    #[track_caller]
    pub(crate) fn ping(&mut self) -> impl Future<Output = ()> + '_ {
        let at = Location::caller();
        async move {
            self.send(b"\xc0\0").await;
            self.expect_at(at, 0xd0).await;
        }
    }

    /// Says goodbye and waits for the end of the connection.
    #[track_caller]
    pub(crate) fn disconnect(mut self) -> impl Future<Output = ()> {
        let at = Location::caller();
        async move {
            self.send(b"\xe0\0").await;
            self.closed_at(at).await;
        }
    }

    // --- what comes

    /// The next packet: its first byte, and its body.
    #[track_caller]
    pub(crate) fn packet(&mut self) -> impl Future<Output = (u8, Vec<u8>)> + '_ {
        let at = Location::caller();
        async move { self.next_packet(at).await }
    }

    /// The next packet must have this first byte. Returns its body.
    #[track_caller]
    pub(crate) fn expect(&mut self, first: u8) -> impl Future<Output = Vec<u8>> + '_ {
        self.expect_at(Location::caller(), first)
    }

    /// The next packet must be a message.
    #[track_caller]
    pub(crate) fn any_message(&mut self) -> impl Future<Output = Message> + '_ {
        let at = Location::caller();
        async move { self.next_message(at).await }
    }

    /// The next packet must be this message.
    #[track_caller]
    pub(crate) fn message<'a>(
        &'a mut self,
        topic: &'a str,
        payload: &'a str,
    ) -> impl Future<Output = Message> + 'a {
        let at = Location::caller();
        async move {
            let message = self.next_message(at).await;
            let came = (message.topic.as_str(), message.payload.as_str());
            assert_eq!(came, (topic, payload), "{at}: {message:?}");
            message
        }
    }

    /// The server must close, and send nothing before that.
    #[track_caller]
    pub(crate) fn expect_closed(&mut self) -> impl Future<Output = ()> + '_ {
        self.closed_at(Location::caller())
    }

    /// Nothing may come for this long.
    #[track_caller]
    pub(crate) fn expect_nothing(&mut self, for_long: Duration) -> impl Future<Output = ()> + '_ {
        let at = Location::caller();
        async move {
            let mut chunk = [0; 4096];
            let read = tokio::time::timeout(for_long, self.stream.read(&mut chunk)).await;
            assert!(read.is_err() && self.buffer.is_empty(), "{at}: {:?} {read:?}", self.buffer);
        }
    }

    // --- inside

    async fn connack(&mut self, at: &Location<'_>) -> (u8, bool) {
        let body = self.expect_at(at, 0x20).await;
        (body[1], body[0] == 1)
    }

    async fn expect_at(&mut self, at: &Location<'_>, first: u8) -> Vec<u8> {
        let (came, body) = self.next_packet(at).await;
        let start = &body[..body.len().min(80)];
        assert_eq!(came, first, "{at}: {came:#x} came instead of {first:#x}: {start:?}");
        body
    }

    async fn next_message(&mut self, at: &Location<'_>) -> Message {
        let (first, body) = self.next_packet(at).await;
        assert_eq!(first & 0xf0, 0x30, "{at}: {first:#x} came instead of a message: {body:?}");
        let qos = first >> 1 & 3;
        let (len, rest) = body.split_at(2);
        let (topic, rest) = rest.split_at(usize::from(u16::from_be_bytes([len[0], len[1]])));
        let (id, payload) = match qos {
            0 => (0, rest),
            _ => (u16::from_be_bytes([rest[0], rest[1]]), &rest[2..]),
        };
        Message {
            topic: String::from_utf8_lossy(topic).into_owned(),
            payload: String::from_utf8_lossy(payload).into_owned(),
            id,
            qos,
            dup: first & 8 != 0,
            retain: first & 1 != 0,
        }
    }

    async fn next_packet(&mut self, at: &Location<'_>) -> (u8, Vec<u8>) {
        loop {
            if let Some((start, end)) = self.extent() {
                let packet: Vec<u8> = self.buffer.drain(..end).collect();
                return (packet[0], packet[start..].to_vec());
            }
            match self.fill().await {
                Ok(0) => panic!("{at}: the server closed instead of sending a packet"),
                Ok(_) => {}
                Err(error) => panic!("{at}: {error}; {:?}", self.buffer),
            }
        }
    }

    /// Where the body of the first packet begins and ends.
    fn extent(&self) -> Option<(usize, usize)> {
        let mut len = 0;
        for (i, byte) in self.buffer.iter().skip(1).take(4).enumerate() {
            len |= usize::from(byte & 0x7f) << (7 * i);
            if byte & 0x80 == 0 {
                let start = i + 2;
                return (self.buffer.len() >= start + len).then_some((start, start + len));
            }
        }
        None
    }

    async fn fill(&mut self) -> std::io::Result<usize> {
        let mut chunk = vec![0; 64 * 1024];
        let read = tokio::time::timeout(patience(PATIENCE), self.stream.read(&mut chunk));
        let n = read.await.map_err(|_| std::io::Error::other(TIME_IS_UP))??;
        self.buffer.extend_from_slice(&chunk[..n]);
        Ok(n)
    }

    async fn closed_at(&mut self, at: &Location<'_>) {
        loop {
            match self.fill().await {
                Ok(0) => break,
                Ok(_) => {}
                // A server that closes with our bytes unread resets the connection.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("{at}: not closed: {error}"),
            }
        }
        assert!(self.buffer.is_empty(), "{at}: before it closed came {:?}", self.buffer);
    }
}
