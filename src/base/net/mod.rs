//! The network: streams and listeners over TCP, or in memory with the same behaviour.
//!
//! [`Stream`] is an enum rather than a trait object, so that the message path has no dynamic
//! dispatch. Writing takes `&self`, because publishers write to other connections' sockets from
//! their own tasks.

mod mem;
mod names;
mod outlet;
mod polling;
mod shutdown;
mod tcp;

pub use mem::MemNet;
pub use names::asks_dns_first;
pub(crate) use names::first_to_answer;
pub use outlet::{Collector, Outlet};
pub use polling::Polling;

use super::Clock;
use super::sim::{Process, SimListener, SimStream};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll};

/// Creates streams and listeners.
#[derive(Clone, Debug)]
pub enum Net {
    /// The machine's network.
    Os,
    /// Pipes within this process.
    Mem(MemNet),
    /// The network of a simulated world, as this process sees it.
    Sim(Process),
}

/// A connected byte stream.
#[derive(Debug)]
pub enum Stream {
    /// TCP.
    Tcp(tcp::TcpStream),
    /// In memory.
    Mem(mem::MemStream),
    /// Between simulated hosts.
    Sim(Box<SimStream>),
    /// No stream: internal clients receive their messages directly.
    None,
}

/// A bound listener.
#[derive(Debug)]
pub enum Listener {
    /// TCP.
    Tcp(tcp::TcpListener),
    /// In memory.
    Mem(mem::MemListener),
    /// On a simulated host.
    Sim(SimListener),
}

fn no_such_host() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "no such host")
}

impl Net {
    /// The machine's network.
    pub fn os() -> Self {
        Self::Os
    }

    /// A new network in memory.
    pub fn mem() -> Self {
        Self::Mem(MemNet::default())
    }

    pub(super) fn process(&self) -> Option<&Process> {
        match self {
            Self::Sim(process) => Some(process),
            Self::Os | Self::Mem(_) => None,
        }
    }

    /// Listens on `host:port`; port 0 picks a free one. For a name with several addresses, uses the
    /// first IPv4 address, if there is one.
    pub async fn listen(&self, host: &str, port: u16) -> io::Result<Listener> {
        match self {
            Self::Os => Ok(Listener::Tcp(tcp::TcpListener::bind(host, port).await?)),
            Self::Mem(net) => Ok(Listener::Mem(net.listen(port)?)),
            Self::Sim(process) => Ok(Listener::Sim(process.listen(port)?)),
        }
    }

    /// The addresses of `host:port`. The network in memory has one host.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        match self {
            Self::Os => tcp::resolve(host, port).await,
            Self::Mem(_) => Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))]),
            Self::Sim(process) => Ok(vec![process.resolve(host, port)?]),
        }
    }

    /// Connects to an address.
    pub async fn connect_to(&self, address: SocketAddr) -> io::Result<Stream> {
        match self {
            Self::Os => Ok(Stream::Tcp(tcp::TcpStream::connect(address).await?)),
            Self::Mem(net) => Ok(Stream::Mem(net.connect(address.port())?)),
            Self::Sim(process) => Ok(Stream::Sim(Box::new(process.connect(address).await?))),
        }
    }

    /// Connects to the address of `host:port` that answers first.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Stream> {
        match self {
            Self::Os => {
                let (clock, addresses) = (Clock::os(), tcp::resolve(host, port).await?);
                let first = first_to_answer(&clock, &addresses, tcp::TcpStream::connect).await;
                Ok(Stream::Tcp(first.map_err(|e| e.unwrap_or_else(no_such_host))?))
            }
            Self::Mem(net) => Ok(Stream::Mem(net.connect(port)?)),
            Self::Sim(process) => self.connect_to(process.resolve(host, port)?).await,
        }
    }
}

impl Net {
    /// Opens a blocking, one-way connection to a log collector. The in-memory network has none.
    pub fn outlet(&self, to: &Collector) -> io::Result<Outlet> {
        match self {
            Self::Os => Outlet::connect(to),
            Self::Mem(_) | Self::Sim(_) => Err(io::Error::from(io::ErrorKind::Unsupported)),
        }
    }
}

impl Listener {
    /// Accepts the next connection; also returns its address.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(l) => l.accept().await.map(|(s, a)| (Stream::Tcp(s), a)),
            Self::Mem(l) => l.accept().await.map(|(s, a)| (Stream::Mem(s), a)),
            Self::Sim(l) => {
                let (stream, address) = l.accept().await;
                Ok((Stream::Sim(Box::new(stream)), address))
            }
        }
    }

    /// The bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(l) => l.local_addr(),
            Self::Mem(l) => Ok(l.local_addr()),
            Self::Sim(l) => Ok(l.local_addr()),
        }
    }
}

impl Stream {
    /// Creates both ends of a connection within this process.
    pub fn pair() -> (Self, Self) {
        let (one, other) = mem::MemStream::pair();
        (Self::Mem(one), Self::Mem(other))
    }

    /// Reads into `buf`; `Ready(Ok(0))` is the end of the stream.
    #[inline]
    pub fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match self {
            Self::Tcp(s) => s.poll_read(cx, buf),
            Self::Mem(s) => s.poll_read(cx, buf),
            Self::Sim(s) => s.poll_read(cx, buf),
            Self::None => Poll::Ready(Ok(0)),
        }
    }

    /// Whether the other end has closed, even if its last bytes are unread. Only TCP can tell.
    pub(crate) fn has_hung_up(&self) -> bool {
        matches!(self, Self::Tcp(s) if s.has_hung_up())
    }

    /// Writes as much as possible now; returns `WouldBlock` if that is nothing.
    #[inline]
    pub fn try_write(&self, buf: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(s) => s.try_write(buf),
            Self::Mem(s) => s.try_write(buf),
            Self::Sim(s) => s.try_write_vectored(&[IoSlice::new(buf)]),
            Self::None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Like [`Stream::try_write`], for several slices.
    #[inline]
    pub fn try_write_vectored(&self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Tcp(s) => s.try_write_vectored(bufs),
            Self::Mem(s) => s.try_write_vectored(bufs),
            Self::Sim(s) => s.try_write_vectored(bufs),
            Self::None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Completes when a write may make progress.
    pub async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(s) => s.writable().await,
            Self::Mem(s) => s.writable().await,
            Self::Sim(s) => std::future::poll_fn(|cx| s.poll_writable(cx)).await,
            Self::None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Like [`Stream::writable`], for the one task that both reads and writes.
    pub fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(s) => s.poll_writable(cx),
            Self::Mem(s) => s.poll_writable(cx),
            Self::Sim(s) => s.poll_writable(cx),
            Self::None => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    /// Reads into `buf`; returns the number of bytes, 0 at the end of the stream.
    pub async fn read(&self, buf: &mut [u8]) -> io::Result<usize> {
        std::future::poll_fn(|cx| self.poll_read(cx, buf)).await
    }

    /// Writes all of `buf`.
    pub async fn write_all(&self, mut buf: &[u8]) -> io::Result<()> {
        while !buf.is_empty() {
            match self.try_write(buf) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero)),
                Ok(n) => buf = &buf[n..],
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Enables TCP keepalive, which detects a dead peer after two and a half minutes. Without it,
    /// an idle connection to a dead peer would stay open forever.
    pub fn keep_alive(&self) -> io::Result<()> {
        match self {
            Self::Tcp(s) => s.keep_alive(),
            // An in-process peer cannot vanish without closing its end.
            Self::Mem(_) | Self::Sim(_) | Self::None => Ok(()),
        }
    }

    /// The address of the other end, if it has one.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(s) => s.peer_addr(),
            Self::Sim(s) => Some(s.peer_addr()),
            Self::Mem(_) | Self::None => None,
        }
    }

    /// Ends both directions. The peer and our own reader see the end of the stream.
    pub fn shutdown(&self) {
        match self {
            Self::Tcp(s) => s.shutdown(),
            Self::Mem(s) => s.shutdown(),
            Self::Sim(s) => s.shutdown(),
            Self::None => {}
        }
    }
}
