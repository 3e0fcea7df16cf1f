//! A client's connection: plain, TLS or WebSocket, greeted and logged in.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::Result;
use crate::websocket::Websocket;

/// How long any single answer of a server may take.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// Where and how to connect.
#[derive(Clone)]
pub struct Target {
    pub address: SocketAddr,
    /// User and password.
    pub login: Option<(String, String)>,
    /// A user's JWT that is a bearer token.
    pub jwt: Option<String>,
    pub tls: Option<Arc<ClientConfig>>,
    pub websocket: bool,
}

impl Target {
    pub fn plain(address: SocketAddr) -> Target {
        Target { address, login: None, jwt: None, tls: None, websocket: false }
    }

    /// Connects and says nothing.
    pub fn dial(&self) -> Result<TcpStream> {
        let say = |e: io::Error| format!("connecting to {}: {e}", self.address);
        let socket = TcpStream::connect(self.address).map_err(say)?;
        socket.set_nodelay(true).map_err(say)?;
        socket.set_read_timeout(Some(PATIENCE)).map_err(say)?;
        Ok(socket)
    }

    /// Waits until messages from here reach the subscriptions that `far` has now. Servers tell
    /// each other of subscriptions in order, so a new one stands for all before it.
    pub fn await_interest_of(&self, far: &Target) -> Result<()> {
        let (mut near, mut far) = (self.connect()?, far.connect()?);
        far.send(b"SUB load.ready 1\r\n")?;
        let (deadline, mut piece) = (Instant::now() + PATIENCE, [0; 4096]);
        while Instant::now() < deadline {
            near.send(b"PUB load.ready 0\r\n\r\n")?;
            if far.is_readable_within(Duration::from_millis(1))? {
                let count = far.read(&mut piece).map_err(|e| e.to_string())?;
                if memchr::memmem::find(&piece[..count], b"MSG load.ready").is_some() {
                    return Ok(());
                }
            }
        }
        Err("a subscription does not reach the publishers' server".into())
    }

    /// Connects, logs in and waits until the server has taken it.
    pub fn connect(&self) -> Result<Conn> {
        let mut socket = self.dial()?;
        if !self.websocket {
            await_text(&mut socket, b"\r\n")?;
        }
        let mut conn = match &self.tls {
            None if self.websocket => {
                Conn::Websocket(Websocket::open(socket).map_err(|e| format!("WebSocket: {e}"))?)
            }
            None => Conn::Plain(socket),
            Some(config) => {
                let name = self.address.ip().into();
                let session =
                    ClientConnection::new(config.clone(), name).map_err(|e| format!("TLS: {e}"))?;
                let socket = Buffered(BufReader::with_capacity(256 * 1024, socket));
                Conn::Tls(Box::new(StreamOwned::new(session, socket)))
            }
        };
        let mut options = serde_json::json!({
            "verbose": false, "pedantic": false, "lang": "compare", "version": "1", "protocol": 1,
            "headers": true, "no_responders": true,
        });
        if let Some((user, password)) = &self.login {
            options["user"] = user.as_str().into();
            options["pass"] = password.as_str().into();
        }
        if let Some(jwt) = &self.jwt {
            options["jwt"] = jwt.as_str().into();
        }
        conn.send(format!("CONNECT {options}\r\nPING\r\n").as_bytes())?;
        await_text(&mut conn, b"PONG\r\n")?;
        Ok(conn)
    }
}

/// A connection that is ready to publish and subscribe.
pub enum Conn {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, Buffered>>),
    Websocket(Websocket),
}

impl Conn {
    /// Writes all of `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.write_all(bytes).map_err(|e| format!("writing to the server: {e}"))?;
        self.flush().map_err(|e| format!("writing to the server: {e}"))
    }

    /// Waits until the server has processed all that was sent; nothing else may be on its way.
    pub fn sync(&mut self) -> Result<()> {
        self.send(b"PING\r\n")?;
        await_text(self, b"PONG\r\n")
    }

    pub fn set_read_timeout(&self, timeout: Duration) -> Result<()> {
        self.socket().set_read_timeout(Some(timeout)).map_err(|e| e.to_string())
    }

    /// Waits until there is something to read, at most for `pause`.
    pub fn is_readable_within(&self, pause: Duration) -> Result<bool> {
        let timeout =
            Timespec { tv_sec: pause.as_secs() as i64, tv_nsec: i64::from(pause.subsec_nanos()) };
        let mut polled = [PollFd::new(self.socket(), PollFlags::IN)];
        match rustix::event::poll(&mut polled, Some(&timeout)) {
            Ok(ready) => Ok(ready > 0),
            Err(Errno::INTR) => Ok(false),
            Err(e) => Err(format!("awaiting the server: {e}")),
        }
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Conn::Plain(socket) => socket,
            Conn::Tls(tls) => tls.sock.0.get_ref(),
            Conn::Websocket(ws) => &ws.socket,
        }
    }
}

impl AsFd for Conn {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket().as_fd()
    }
}

impl Read for Conn {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Conn::Plain(socket) => socket.read(into),
            Conn::Tls(tls) => tls.read(into),
            Conn::Websocket(ws) => ws.read(into),
        }
    }
}

impl Write for Conn {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Conn::Plain(socket) => socket.write(bytes),
            Conn::Tls(tls) => tls.write(bytes),
            Conn::Websocket(ws) => ws.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Conn::Plain(socket) => socket.flush(),
            Conn::Tls(tls) => tls.flush(),
            Conn::Websocket(ws) => ws.flush(),
        }
    }
}

/// rustls asks for a few KiB at a time; this gets them from the kernel in large pieces.
pub struct Buffered(BufReader<TcpStream>);

impl Read for Buffered {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, bytes: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.get_mut().flush()
    }
}

/// Reads until the server has said `text` and is at the end of a line (it may send INFO again at
/// any time); an `-ERR` is an error.
pub fn await_text(from: &mut impl Read, text: &[u8]) -> Result<()> {
    let mut seen = Vec::new();
    let mut piece = [0; 4096];
    while !seen.ends_with(b"\r\n") || memchr::memmem::find(&seen, text).is_none() {
        let count = from.read(&mut piece).map_err(|e| format!("awaiting the server: {e}"))?;
        seen.extend_from_slice(&piece[..count]);
        if count == 0 || memchr::memmem::find(&seen, b"-ERR").is_some() {
            return Err(format!("the server refuses: {}", seen.escape_ascii()));
        }
    }
    Ok(())
}
