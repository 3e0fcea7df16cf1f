//! TCP connections and listeners, based on tokio.

use super::shutdown::Shutdown;
use super::{names, no_such_host, polling};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Idle time before the first keepalive probe, and the interval between probes.
const KEEP_ALIVE_STEP: Duration = Duration::from_secs(15);
/// Unanswered keepalive probes after which the connection is dropped.
const KEEP_ALIVE_PROBES: u32 = 9;

/// A TCP connection without Nagle's delay.
#[derive(Debug)]
pub struct TcpStream(Arc<tokio::net::TcpStream>, Shutdown);

/// A TCP listener.
#[derive(Debug)]
pub struct TcpListener {
    listener: tokio::net::TcpListener,
    /// The address it was asked to listen on.
    ip: IpAddr,
}

impl TcpListener {
    pub(super) async fn bind(host: &str, port: u16) -> io::Result<Self> {
        let addrs = resolve(host, port).await?;
        Self::bind_one(to_listen_on(&addrs).ok_or_else(no_such_host)?)
    }

    fn bind_one(addr: SocketAddr) -> io::Result<Self> {
        use socket2::{Domain, Protocol, Socket, Type};
        let socket = |domain| Socket::new(domain, Type::STREAM, Some(Protocol::TCP));
        // Like Go, either wildcard address accepts both IPv4 and IPv6, unless the machine has no
        // IPv6.
        let both = addr.ip().is_unspecified().then(|| socket(Domain::IPV6).ok()).flatten();
        let (socket, bound) = match both {
            Some(socket) => {
                socket.set_only_v6(false)?;
                (socket, SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), addr.port()))
            }
            None => (socket(Domain::for_address(addr))?, addr),
        };
        // Windows binds beside closed connections anyway, and with this option beside a listener, too.
        if cfg!(unix) {
            socket.set_reuse_address(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&bound.into())?;
        // The system reduces this to its own limit (`somaxconn`).
        socket.listen(i32::MAX)?;
        let listener = tokio::net::TcpListener::from_std(socket.into())?;
        Ok(Self { listener, ip: addr.ip() })
    }

    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let accept = |cx: &mut Context<'_>| {
            #[cfg(unix)]
            spare_reserve(&self.listener)?;
            self.listener.poll_accept(cx)
        };
        // Except for Linux, systems report a connection that was reset in the queue as an error of
        // either call. That is no fault of the listener; the first read ends such a connection.
        let (stream, peer) = loop {
            match std::future::poll_fn(accept).await {
                Err(e) if e.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(e) if cfg!(windows) && e.kind() == io::ErrorKind::ConnectionReset => {}
                accepted => break accepted?,
            }
        };
        let _ = stream.set_nodelay(true);
        // A client that connected with IPv4 gets its IPv4 address, whichever socket accepted it.
        let stream = TcpStream(stream.into(), Shutdown::new());
        Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::new(self.ip, self.listener.local_addr()?.port()))
    }
}

/// Fails as if descriptors had run out if the next one is among the highest, which are left to files.
/// The system always hands out the lowest that is free. The connection stays in the queue meanwhile.
#[cfg(unix)]
fn spare_reserve(listener: &tokio::net::TcpListener) -> io::Result<()> {
    use crate::base::limits::{DESCRIPTOR_RESERVE, DESCRIPTOR_RESERVE_SHARE};
    use std::os::fd::AsRawFd;
    // If there is no descriptor, accepting reports that.
    let Ok(descriptor) = rustix::io::fcntl_dupfd_cloexec(listener, 0) else { return Ok(()) };
    let (limit, (least, most)) = (crate::base::host::open_files_limit(), DESCRIPTOR_RESERVE);
    let reserve = (limit / DESCRIPTOR_RESERVE_SHARE).clamp(least, most);
    match u64::from(descriptor.as_raw_fd().unsigned_abs()) + reserve < limit {
        true => Ok(()),
        false => Err(rustix::io::Errno::MFILE.into()),
    }
}

pub(super) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let host = host.to_owned();
    tokio::task::spawn_blocking(move || names::look_up(&host, port)).await?
}

/// Picks the resolved address to bind: like Go, the first IPv4 one, if any. The others are not
/// tried, since a failed bind must be reported rather than move the listener somewhere unexpected.
fn to_listen_on(addrs: &[SocketAddr]) -> Option<SocketAddr> {
    addrs.iter().find(|addr| addr.is_ipv4()).or(addrs.first()).copied()
}

impl TcpStream {
    pub(super) async fn connect(to: SocketAddr) -> io::Result<Self> {
        let stream = tokio::net::TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        Ok(Self(stream.into(), Shutdown::new()))
    }

    #[inline]
    pub(super) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            if self.1.ends_reading(cx) {
                return Poll::Ready(Ok(0));
            }
            ready!(self.0.poll_read_ready(cx))?;
            match self.0.try_read(buf) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                other => {
                    polling::note_read(&self.0);
                    return Poll::Ready(other);
                }
            }
        }
    }

    pub(super) fn has_hung_up(&self) -> bool {
        let ready = std::pin::pin!(self.0.ready(tokio::io::Interest::READABLE));
        let ready = ready.poll(&mut Context::from_waker(std::task::Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed()) || self.1.is_done()
    }

    #[inline]
    pub(super) fn try_write(&self, buf: &[u8]) -> io::Result<usize> {
        self.0.try_write(buf)
    }

    #[inline]
    pub(super) fn try_write_vectored(&self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(bufs)
    }

    pub(super) async fn writable(&self) -> io::Result<()> {
        self.1.writable(&self.0).await
    }

    pub(super) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.1.ends_writing(cx) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.0.poll_write_ready(cx)
    }

    pub(super) fn keep_alive(&self) -> io::Result<()> {
        let wanted =
            socket2::TcpKeepalive::new().with_time(KEEP_ALIVE_STEP).with_interval(KEEP_ALIVE_STEP);
        // Windows sends ten probes, and not every release can be told otherwise.
        let wanted = if cfg!(windows) { wanted } else { wanted.with_retries(KEEP_ALIVE_PROBES) };
        socket2::SockRef::from(&*self.0).set_tcp_keepalive(&wanted)
    }

    pub(super) fn peer_addr(&self) -> Option<SocketAddr> {
        let peer = self.0.peer_addr().ok()?;
        Some(SocketAddr::new(peer.ip().to_canonical(), peer.port()))
    }

    pub(super) fn shutdown(&self) {
        // Ignore errors: a connection that is already gone needs no shutdown.
        let _ = socket2::SockRef::from(&*self.0).shutdown(std::net::Shutdown::Both);
        self.1.tell();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_addresses_of_both_kinds_are_ipv4() {
        let addrs = |text: &[&str]| -> Vec<SocketAddr> {
            text.iter().map(|addr| addr.parse().unwrap()).collect()
        };
        let chosen = |text: &[&str]| to_listen_on(&addrs(text)).map(|addr| addr.to_string());
        let both = ["[::1]:1", "127.0.0.1:1", "127.0.1.1:1"];
        assert_eq!(chosen(&both).as_deref(), Some("127.0.0.1:1"));
        assert_eq!(chosen(&["[::1]:1", "[::2]:1"]).as_deref(), Some("[::1]:1"));
        assert_eq!(chosen(&[]), None);
    }

    #[tokio::test]
    async fn everywhere_is_ipv4_and_ipv6() {
        if TcpListener::bind("::1", 0).await.is_err() {
            return;
        }
        for everywhere in ["0.0.0.0", "::"] {
            let listener = TcpListener::bind(everywhere, 0).await.unwrap();
            let addr = listener.local_addr().unwrap();
            assert_eq!(addr.ip().to_string(), everywhere);
            for ip in ["127.0.0.1", "::1"] {
                let _client = TcpStream::connect(SocketAddr::new(ip.parse().unwrap(), addr.port()))
                    .await
                    .unwrap();
                assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), ip);
            }
        }
    }
}
