//! A process's listeners and streams on the simulated network.

use super::executor::READS_CONNECTION;
use super::net::{Backlog, EndId, Network};
use super::{Process, host};
use parking_lot::MutexGuard;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long a caller waits before it repeats an unanswered attempt to connect.
const CONNECT_AGAIN: Duration = Duration::from_secs(1);

/// Accepts connections on a port of its host.
#[derive(Debug)]
pub struct SimListener {
    process: Process,
    port: u16,
}

/// One end of a connection between hosts.
#[derive(Debug)]
pub struct SimStream {
    process: Process,
    id: EndId,
    peer: SocketAddr,
}

impl Process {
    fn net(&self) -> MutexGuard<'_, Network> {
        self.world().0.net.lock()
    }

    pub(in crate::base) fn listen(&self, port: u16) -> io::Result<SimListener> {
        let mut net = self.net();
        let port = if port == 0 { net.ephemeral_port() } else { port };
        if !self.is_alive() || net.listeners.contains_key(&(self.host().index(), port)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        net.listeners.insert((self.host().index(), port), Backlog::default());
        Ok(SimListener { process: self.clone(), port })
    }

    pub(in crate::base) fn resolve(&self, name: &str, port: u16) -> io::Result<SocketAddr> {
        let index = self.net().find(name).ok_or(ErrorKind::HostUnreachable)?;
        Ok(SocketAddr::new(host::address(index), port))
    }

    pub(in crate::base) async fn connect(&self, peer: SocketAddr) -> io::Result<SimStream> {
        let (world, from) = (self.world(), self.host().index());
        let to = self.net().find(&peer.ip().to_string()).ok_or(ErrorKind::HostUnreachable)?;
        let round_trip = 2 * self.net().latency();
        world.sleep(Duration::from_nanos(round_trip)).await;
        let is_answered = || {
            let net = self.net();
            net.reaches(from, to) && net.reaches(to, from)
        };
        while !is_answered() {
            world.sleep(CONNECT_AGAIN).await;
        }
        let id = self.net().connect(from, to, peer.port())?;
        Ok(SimStream { process: self.clone(), id, peer })
    }
}

impl SimListener {
    fn key(&self) -> (usize, u16) {
        (self.process.host().index(), self.port)
    }

    pub(in crate::base) async fn accept(&self) -> (SimStream, SocketAddr) {
        std::future::poll_fn(|cx| {
            let mut net = self.process.net();
            let Some(backlog) = net.listeners.get_mut(&self.key()) else { return Poll::Pending };
            let Some((id, peer)) = backlog.waiting.pop_front() else {
                backlog.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready((SimStream { process: self.process.clone(), id, peer }, peer))
        })
        .await
    }

    pub(in crate::base) fn local_addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, self.port))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        // The port of a dead process may belong to its successor by now.
        if self.process.is_alive() {
            let mut net = self.process.net();
            let waiting = net.listeners.remove(&self.key()).unwrap_or_default().waiting;
            waiting.into_iter().for_each(|(id, _)| net.close(self.process.world(), id));
        }
    }
}

impl SimStream {
    pub(in crate::base) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        READS_CONNECTION.set(true);
        self.process.net().read(self.id, cx.waker(), buf)
    }

    pub(in crate::base) fn try_write_vectored(&self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        let (world, mut net) = (self.process.world(), self.process.net());
        let (room, mut bytes) = (net.room(self.id)?, Vec::new());
        for buf in bufs {
            bytes.extend_from_slice(&buf[..buf.len().min(room - bytes.len())]);
        }
        let written = bytes.len();
        if written > 0 {
            world.event(self.process.host(), "send", self.id.0, &bytes);
            net.write(world, self.id, bytes);
        }
        if room == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(written) }
    }

    pub(in crate::base) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut net = self.process.net();
        if net.room(self.id).is_ok_and(|room| room == 0) {
            net.wake_when_writable(self.id, cx.waker());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    pub(in crate::base) fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    pub(in crate::base) fn shutdown(&self) {
        self.process.net().close(self.process.world(), self.id);
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.shutdown();
    }
}
