//! A TLS session over a stream, without its own task.
//!
//! The reader decrypts through it, and the thread that writes a connection's output encrypts
//! through it. Both share one rustls state, whose lock is held only briefly.

use crate::base::limits::TLS_HANDSHAKE_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::net::Stream;
use crate::tls::client_staple::{self, ClientStaple};
use crate::tls::{ClientTls, PeerTls, ServerTls, cipher_name};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};
use std::cell::RefCell;
use std::io::{self, IoSlice, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

/// Most encrypted bytes read at once.
const RAW_READ: usize = 64 * 1024;
/// Most clear text bytes that are encrypted before writing.
const WRITE_STEP: usize = 256 * 1024;

/// This server's end of a TLS session.
#[derive(Debug)]
pub struct TlsSession {
    state: Mutex<State>,
    wants_write: AtomicBool,
}

#[derive(Debug)]
struct State {
    conn: Connection,
    /// The configuration that follows the client's preference; `None` after its first message was
    /// checked.
    as_clients_wish: Option<Arc<ServerConfig>>,
    /// The staple for this side's client certificate, until the handshake begins.
    staple: Option<Box<ClientStaple>>,
    /// Received bytes. Those after `read` were not decrypted yet.
    incoming: Vec<u8>,
    read: usize,
    /// Encrypted bytes that the socket did not accept yet.
    outgoing: Vec<u8>,
    sent: usize,
}

/// What monitoring shows of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionInfo {
    /// `1.2` or `1.3`.
    pub version: String,
    /// Go's name of the cipher suite.
    pub cipher_suite: String,
    /// The peer's certificates, DER.
    pub peer_certs: Vec<Vec<u8>>,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The first bytes are not TLS: a plaintext client or a port scan.
    #[error("tls: first record does not look like a TLS handshake")]
    NotTls,
    /// The client closed the connection.
    #[error("EOF")]
    Ended,
    /// The peer keeps sending without completing the handshake.
    #[error("tls: handshake is longer than {TLS_HANDSHAKE_MAX} bytes")]
    TooLong,
    /// The client or the connection failed.
    #[error(transparent)]
    Failed(#[from] io::Error),
}

/// Length of a TLS record's header, bytes.
const RECORD_HEADER: usize = 5;

/// Whether the first record may be TLS: an alert or a handshake of a known version.
fn looks_like_tls(first: &[u8]) -> bool {
    const ALERT: u8 = 21;
    const HANDSHAKE: u8 = 22;
    matches!(first, [ALERT | HANDSHAKE, major, ..] if *major < 0x10)
}

/// Whether a client's first record prefers ChaCha20 to AES, because its processor does not support
/// AES. Returns false if the preference has not arrived yet.
fn prefers_chacha(first: &[u8]) -> bool {
    /// Offset of the session id's length: after headers, version and random bytes.
    const SESSION_ID: usize = RECORD_HEADER + 4 + 2 + 32;
    let suites = || {
        let id_length = usize::from(*first.get(SESSION_ID)?);
        let (length, suites) = first.get(SESSION_ID + 1 + id_length..)?.split_first_chunk()?;
        suites.get(..usize::from(u16::from_be_bytes(*length)))
    };
    let ids = suites().unwrap_or_default().chunks_exact(2);
    let mut ids = ids.map(|id| rustls::CipherSuite::from(u16::from_be_bytes([id[0], id[1]])));
    let known = ids.find_map(|id| {
        let name = cipher_name(id);
        (name.contains("_GCM_") || name.contains("_CHACHA20_")).then_some(name)
    });
    known.is_some_and(|name| name.contains("_CHACHA20_"))
}

fn connection(config: Arc<ServerConfig>) -> io::Result<Connection> {
    let mut conn = Connection::from(ServerConnection::new(config).map_err(tls_error)?);
    conn.set_buffer_limit(None);
    Ok(conn)
}

thread_local! {
    static RAW: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static OUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

fn tls_error(e: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, super::errors::text(&e))
}

impl TlsSession {
    /// Creates a session that waits for the client's first message; `already_read` are bytes that
    /// were read before.
    pub fn accept(tls: ServerTls, already_read: &[u8]) -> io::Result<Self> {
        let state = State {
            conn: connection(tls.config)?,
            as_clients_wish: Some(tls.as_clients_wish),
            staple: None,
            incoming: already_read.to_vec(),
            read: 0,
            outgoing: Vec::new(),
            sent: 0,
        };
        Ok(Self { state: Mutex::new(Rank::Tls, state), wants_write: AtomicBool::new(false) })
    }

    /// Creates a session with the server `host`, which must have a certificate for that name.
    pub fn connect(tls: ClientTls, host: &str) -> io::Result<Self> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut conn = Connection::from(ClientConnection::new(tls.0, name).map_err(tls_error)?);
        conn.set_buffer_limit(None);
        let state = State {
            conn,
            as_clients_wish: None,
            staple: None,
            incoming: Vec::new(),
            read: 0,
            outgoing: Vec::new(),
            sent: 0,
        };
        Ok(Self { state: Mutex::new(Rank::Tls, state), wants_write: AtomicBool::new(false) })
    }

    /// Like [`TlsSession::connect`], for a route or gateway: shows the certificate's OCSP staple, if
    /// it has one and the peer asks.
    pub fn connect_peer(tls: &PeerTls, host: &str) -> io::Result<Self> {
        let Some(response) = tls.accepts.stapled() else {
            return Self::connect(tls.connects.clone(), host);
        };
        let mut session = Self::connect(tls.connects_stapled.clone(), host)?;
        session.state.get_mut().staple = Some(Box::new(ClientStaple::new(response)));
        Ok(session)
    }

    /// Completes after the handshake.
    ///
    /// # Errors
    /// The client's error; the client was sent an alert.
    pub async fn handshake(&self, stream: &Stream) -> Result<(), HandshakeError> {
        let (mut buf, mut left) = (vec![0; 4096], TLS_HANDSHAKE_MAX);
        let accepts = matches!(self.state.lock().conn, Connection::Server(_));
        while accepts && self.state.lock().incoming.len() < RECORD_HEADER {
            self.receive(stream, &mut buf, &mut left).await?;
        }
        if accepts && !looks_like_tls(&self.state.lock().incoming) {
            return Err(HandshakeError::NotTls);
        }
        self.state.lock().heed_wish()?;
        let mut staple = self.state.lock().staple.take();
        loop {
            let (out, done, failed) = {
                let mut state = self.state.lock();
                let failed = client_staple::lend(&mut staple, || state.process_kept()).err();
                let mut out = Vec::new();
                while state.conn.wants_write() {
                    state.conn.write_tls(&mut out)?;
                }
                (out, !state.conn.is_handshaking(), failed)
            };
            let wrote = stream.write_all(&out).await;
            if let Some(e) = failed {
                return Err(e.into());
            }
            wrote?;
            if done {
                return Ok(());
            }
            self.receive(stream, &mut buf, &mut left).await?;
        }
    }

    async fn receive(
        &self,
        stream: &Stream,
        buf: &mut [u8],
        left: &mut usize,
    ) -> Result<(), HandshakeError> {
        match stream.read(buf).await? {
            0 => Err(HandshakeError::Ended),
            n => {
                *left = left.checked_sub(n).ok_or(HandshakeError::TooLong)?;
                self.state.lock().incoming.extend_from_slice(&buf[..n]);
                Ok(())
            }
        }
    }

    /// Reads clear text; `Ready(Ok(0))` means the client closed.
    pub fn poll_read(
        &self,
        stream: &Stream,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let (n, ended) = self.take(|state| state.take_kept(buf))?;
            if n > 0 || ended {
                return Poll::Ready(Ok(n));
            }
            let read = RAW.with_borrow_mut(|raw| {
                raw.resize(RAW_READ, 0);
                let n = ready!(stream.poll_read(cx, raw))?;
                if n == 0 {
                    return Poll::Ready(Ok((0, true)));
                }
                Poll::Ready(self.take(|state| state.take_new(&raw[..n], buf)))
            });
            let (n, ended) = ready!(read)?;
            if n > 0 || ended {
                return Poll::Ready(Ok(n));
            }
        }
    }

    /// Runs `step` under the lock, then records whether rustls has output pending.
    fn take<T>(&self, step: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        let taken = step(&mut state)?;
        if state.conn.wants_write() {
            self.wants_write.store(true, Ordering::Release);
        }
        Ok(taken)
    }

    /// Writes what was left over before, then encrypts and writes `parts` from byte `skip` on.
    /// Returns how far it got in `parts`, and whether the socket accepts no more. Only the holder
    /// of the connection's output may call it.
    pub fn write(
        &self,
        stream: &Stream,
        parts: &[IoSlice<'_>],
        skip: usize,
    ) -> io::Result<(usize, bool)> {
        let mut state = self.state.lock();
        let mut done = skip;
        let total: usize = parts.iter().map(|p| p.len()).sum();
        loop {
            if !state.push(stream)? {
                self.wants_write.store(true, Ordering::Release);
                return Ok((done, true));
            }
            if done == total && !state.conn.wants_write() {
                self.wants_write.store(false, Ordering::Release);
                return Ok((done, false));
            }
            done += state.encrypt(parts, done)?;
            state.send(stream)?;
        }
    }

    /// Whether the session has output of its own, or encrypted bytes that the socket did not accept
    /// yet.
    pub fn wants_write(&self) -> bool {
        self.wants_write.load(Ordering::Acquire)
    }

    /// Capacity of the buffers for received and unsent bytes.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        let state = self.state.lock();
        state.incoming.capacity() + state.outgoing.capacity()
    }

    /// Sends the closing alert, as far as the socket accepts it.
    pub fn close(&self, stream: &Stream) {
        let mut state = self.state.lock();
        state.conn.send_close_notify();
        // Ignore errors, because the connection ends anyway.
        let _ = state.push(stream).and_then(|_| state.send(stream));
    }

    /// The negotiated parameters, and the client's certificates.
    pub fn info(&self) -> SessionInfo {
        let peer_certs = {
            let state = self.state.lock();
            let certs = state.conn.peer_certificates().unwrap_or_default();
            certs.iter().map(|c| c.to_vec()).collect()
        };
        SessionInfo { peer_certs, ..self.agreed() }
    }

    /// Like [`TlsSession::info`], without certificates.
    pub fn agreed(&self) -> SessionInfo {
        let state = self.state.lock();
        let version = match state.conn.protocol_version() {
            Some(rustls::ProtocolVersion::TLSv1_3) => "1.3",
            Some(rustls::ProtocolVersion::TLSv1_2) => "1.2",
            _ => "",
        };
        let cipher_suite = state
            .conn
            .negotiated_cipher_suite()
            .map(|s| cipher_name(s.suite()))
            .unwrap_or_default();
        SessionInfo { version: version.to_owned(), cipher_suite, peer_certs: Vec::new() }
    }
}

impl State {
    fn heed_wish(&mut self) -> io::Result<()> {
        if let Some(config) = self.as_clients_wish.take()
            && prefers_chacha(&self.incoming)
        {
            self.conn = connection(config)?;
        }
        Ok(())
    }

    /// Passes the buffered input to rustls.
    fn process_kept(&mut self) -> io::Result<()> {
        let kept = std::mem::take(&mut self.incoming);
        let mut rest = &kept[std::mem::take(&mut self.read)..];
        self.process(&mut rest)?;
        self.keep_from(kept.len() - rest.len(), kept);
        Ok(())
    }

    /// Passes `input` to rustls in small steps, until there is clear text.
    fn process(&mut self, input: &mut &[u8]) -> io::Result<()> {
        while !input.is_empty() {
            let before = input.len();
            self.conn.read_tls(input)?;
            let state = self.conn.process_new_packets().map_err(tls_error)?;
            if input.len() == before || state.plaintext_bytes_to_read() > 0 {
                break;
            }
        }
        Ok(())
    }

    /// Buffers the part of `bytes` after `read`.
    fn keep_from(&mut self, read: usize, bytes: Vec<u8>) {
        if read < bytes.len() {
            (self.incoming, self.read) = (bytes, read);
        }
    }

    /// Decrypts buffered input into `buf`; see [`State::take_clear`].
    fn take_kept(&mut self, buf: &mut [u8]) -> io::Result<(usize, bool)> {
        let kept = std::mem::take(&mut self.incoming);
        let mut rest = &kept[std::mem::take(&mut self.read)..];
        let taken = self.take_clear(&mut rest, buf)?;
        self.keep_from(kept.len() - rest.len(), kept);
        Ok(taken)
    }

    /// Like [`State::take_kept`], for bytes that were just received.
    fn take_new(&mut self, mut new: &[u8], buf: &mut [u8]) -> io::Result<(usize, bool)> {
        if !self.incoming.is_empty() {
            self.incoming.extend_from_slice(new);
            return self.take_kept(buf);
        }
        let taken = self.take_clear(&mut new, buf)?;
        self.incoming = new.to_vec();
        Ok(taken)
    }

    /// Decrypts `input` into `buf`; returns the length of the clear text, and whether the client
    /// ended the session.
    fn take_clear(&mut self, input: &mut &[u8], buf: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut n = 0;
        loop {
            match self.conn.reader().read(&mut buf[n..]) {
                Ok(0) => return Ok((n, n < buf.len())),
                Ok(read) => n += read,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    let before = input.len();
                    self.process(input)?;
                    if input.len() == before {
                        return Ok((n, false));
                    }
                }
                Err(e) => return Err(e),
            }
        }
    }

    /// Encrypts the next part of `parts` from byte `skip` on; returns its length.
    fn encrypt(&mut self, parts: &[IoSlice<'_>], mut skip: usize) -> io::Result<usize> {
        let mut taken = 0;
        for part in parts {
            if skip >= part.len() {
                skip -= part.len();
                continue;
            }
            let rest = &part[skip..];
            let rest = &rest[..rest.len().min(WRITE_STEP - taken)];
            self.conn.writer().write_all(rest)?;
            taken += rest.len();
            skip = 0;
            if taken == WRITE_STEP {
                break;
            }
        }
        Ok(taken)
    }

    /// Writes rustls's pending records through a thread-local buffer. Queues them in `outgoing` if
    /// older bytes are still waiting there or the socket would block.
    fn send(&mut self, stream: &Stream) -> io::Result<()> {
        OUT.with_borrow_mut(|out| {
            out.clear();
            while self.conn.wants_write() {
                self.conn.write_tls(out)?;
            }
            let sent = if self.outgoing.is_empty() { write_some(stream, out)? } else { 0 };
            self.outgoing.extend_from_slice(&out[sent..]);
            Ok(())
        })
    }

    /// Flushes `outgoing`; returns false if the socket would block.
    fn push(&mut self, stream: &Stream) -> io::Result<bool> {
        self.sent += write_some(stream, &self.outgoing[self.sent..])?;
        if self.sent < self.outgoing.len() {
            return Ok(false);
        }
        (self.outgoing, self.sent) = (Vec::new(), 0);
        Ok(true)
    }
}

/// Writes until the socket accepts no more; returns the number of written bytes.
fn write_some(stream: &Stream, bytes: &[u8]) -> io::Result<usize> {
    let mut sent = 0;
    while sent < bytes.len() {
        match stream.try_write(&bytes[sent..]) {
            Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero)),
            Ok(n) => sent += n,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(sent)
}
