//! The connection of a monitoring client as hyper sees it, with timeouts on request heads and writes.

use super::request_line::RequestLines;
use crate::base::Clock;
use crate::base::limits::MONITOR_STALL_MAX;
use crate::base::net::Stream;
use crate::tls::{self, session::TlsSession};
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How long a request's head (and a TLS handshake) may take.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

type Deadline = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A connection of an HTTP client.
///
/// The first head must come within [`HEAD_TIMEOUT`] of the connection's start, later ones within
/// that time of their own first byte: a connection that waits for its next request costs nothing.
pub struct Transport {
    inner: tls::Transport,
    lines: RequestLines,
    /// Read and encoded, not yet taken by hyper.
    read: Bytes,
    clock: Clock,
    /// The number of complete request heads, incremented by the service.
    heads: Arc<AtomicU64>,
    heads_seen: u64,
    deadline: Option<Deadline>,
    /// Runs while the client takes no output.
    stall: Option<Deadline>,
}

impl Transport {
    /// Wraps `stream`, after its TLS handshake if any. The caller increments `heads` per request.
    pub fn new(
        stream: Stream,
        tls: Option<TlsSession>,
        clock: Clock,
        heads: Arc<AtomicU64>,
    ) -> Self {
        let mut transport = Self {
            inner: tls::Transport { stream, tls },
            lines: RequestLines::new(),
            read: Bytes::new(),
            clock,
            heads,
            heads_seen: 0,
            deadline: None,
            stall: None,
        };
        transport.arm();
        transport
    }

    /// The connection below, for another protocol.
    pub fn into_inner(self) -> tls::Transport {
        self.inner
    }

    fn arm(&mut self) {
        let clock = self.clock.clone();
        self.deadline = Some(Box::pin(async move { clock.sleep(HEAD_TIMEOUT).await }));
    }

    /// Polls a write. A client that stops reading would hold its response and a descriptor forever.
    fn poll_output<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut tls::Transport>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(written) = write(Pin::new(&mut self.inner), cx) {
            self.stall = None;
            return Poll::Ready(written);
        }
        let stall = self.stall.get_or_insert_with(|| {
            let clock = self.clock.clone();
            Box::pin(async move { clock.sleep(MONITOR_STALL_MAX).await })
        });
        ready!(stall.as_mut().poll(cx));
        self.stall = None;
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let heads = this.heads.load(Ordering::Relaxed);
        if heads != this.heads_seen {
            this.heads_seen = heads;
            this.deadline = None;
        }
        // Loop, because rewriting may drop or buffer all the bytes of a read.
        while this.read.is_empty()
            && let Poll::Ready(read) = this.inner.poll_clear(cx, buf.initialize_unfilled())
        {
            let n = read?;
            if n == 0 {
                return Poll::Ready(Ok(()));
            }
            if this.deadline.is_none() {
                this.arm();
            }
            this.read = this.lines.encode(&buf.initialize_unfilled()[..n]).into();
            // A client that never pauses must not outlast the deadline.
            if this.read.is_empty()
                && this.deadline.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready())
            {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        if !this.read.is_empty() {
            let n = this.read.len().min(buf.remaining());
            buf.put_slice(&this.read.split_to(n));
            return Poll::Ready(Ok(()));
        }
        match &mut this.deadline {
            Some(deadline) => {
                ready!(deadline.as_mut().poll(cx));
                Poll::Ready(Err(io::Error::from(io::ErrorKind::TimedOut)))
            }
            None => Poll::Pending,
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(cx, |inner, cx| inner.poll_write(cx, buf))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, |inner, cx| inner.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, |inner, cx| inner.poll_shutdown(cx))
    }
}
