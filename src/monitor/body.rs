//! The bodies of responses. A large one is written a chunk at a time, as its client reads it: filling
//! megabytes of fresh memory would take longer than sending them.

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Produces a body on a network thread, so it must not take locks.
pub trait Chunks: Iterator<Item = Vec<u8>> + Send {}

crate::base::debug_by_name!(Chunks);

impl<T: Iterator<Item = Vec<u8>> + Send> Chunks for T {}

/// A body of a known length.
#[derive(Debug)]
pub struct Body {
    chunks: Box<dyn Chunks>,
    /// The bytes that are still to come.
    left: usize,
    /// Whether other tasks run before the next chunk.
    yields: bool,
}

impl Body {
    /// A body of `chunks`, which have `len` bytes in all.
    pub fn new(len: usize, chunks: impl Chunks + 'static) -> Self {
        Self { chunks: Box::new(chunks), left: len, yields: false }
    }

    pub fn into_bytes(mut self) -> Vec<u8> {
        let mut bytes = self.chunks.next().unwrap_or_default();
        bytes.extend(self.chunks.flatten());
        bytes
    }
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(bytes.len(), std::iter::once(bytes))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if std::mem::take(&mut self.yields) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Some(chunk) = self.chunks.next() else { return Poll::Ready(None) };
        self.left = self.left.saturating_sub(chunk.len());
        self.yields = true;
        Poll::Ready(Some(Ok(Frame::data(chunk.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left as u64)
    }
}
