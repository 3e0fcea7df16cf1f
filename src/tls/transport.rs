//! Adapts a plain or TLS stream to the async I/O traits, for hyper.

use super::session::TlsSession;
use crate::base::net::Stream;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection that carries HTTP.
pub struct Transport {
    /// The connection.
    pub stream: Stream,
    /// Its TLS session, after the handshake.
    pub tls: Option<TlsSession>,
}

impl Transport {
    /// Reads clear text; 0 means that the peer has closed.
    pub fn poll_clear(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match &self.tls {
            Some(tls) => tls.poll_read(&self.stream, cx, buf),
            None => self.stream.poll_read(cx, buf),
        }
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let n = ready!(self.poll_clear(cx, buf.initialize_unfilled()))?;
        buf.advance(n);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let wrote = match &self.tls {
                Some(tls) => tls.write(&self.stream, &[IoSlice::new(buf)], 0).map(|(n, _)| n),
                None => match self.stream.try_write(buf) {
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(0),
                    wrote => wrote,
                },
            };
            match wrote? {
                0 if !buf.is_empty() => ready!(self.stream.poll_writable(cx))?,
                n => return Poll::Ready(Ok(n)),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(tls) = &self.tls else { return Poll::Ready(Ok(())) };
        while tls.wants_write() {
            let (_, blocked) = tls.write(&self.stream, &[], 0)?;
            if blocked {
                ready!(self.stream.poll_writable(cx))?;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        if let Some(tls) = &self.tls {
            tls.close(&self.stream);
        }
        self.stream.shutdown();
        Poll::Ready(Ok(()))
    }
}
