//! A connection's unprocessed input.
//!
//! A reader processes input in the buffer of its thread. Between turns it keeps only the bytes of
//! an incomplete operation, so that an idle connection owns no buffer.

use crate::base::limits::{BATCHES_PER_TURN, LARGE_REST, READ_SCRATCH, TURN_TIME};
use crate::base::long_step::{self, CODED_BYTES_PER_UNIT};
use crate::broker::{Batch, CloseReason, Endpoint, Hub, Workspace};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The unprocessed input of one connection.
#[derive(Debug)]
pub(super) struct Input {
    bytes: Vec<u8>,
    /// Whether `bytes` may hold complete operations.
    resume: bool,
    /// Where the unprocessed part of `bytes` begins; 0 unless `resume` is set.
    from: usize,
    /// Length of the operation at the front of `bytes`; 0 if unknown.
    need: usize,
    /// Most bytes to read at once.
    window: usize,
}

/// How far input was processed.
pub(super) struct Done<T> {
    /// Bytes that were processed.
    pub used: usize,
    /// Length of the operation after them; 0 if unknown.
    pub need: usize,
    /// Most bytes to read at once from now on.
    pub window: usize,
    /// Set if the reader must handle an event before it reads on.
    pub turn: Option<T>,
}

impl Default for Input {
    fn default() -> Self {
        Self::after(Vec::new())
    }
}

impl Input {
    /// Begins with bytes that were read before.
    pub(super) fn after(bytes: Vec<u8>) -> Self {
        Self { resume: !bytes.is_empty(), bytes, from: 0, need: 0, window: READ_SCRATCH }
    }

    /// Takes the bytes that were not processed.
    pub(super) fn take_rest(&mut self) -> Vec<u8> {
        (self.resume, self.need) = (false, 0);
        std::mem::take(&mut self.bytes)[std::mem::take(&mut self.from)..].to_vec()
    }

    /// Reads and calls `process` until that returns an event. Returns `None` when the reader should
    /// yield to other tasks.
    pub(super) fn poll_turn<T>(
        &mut self,
        cx: &mut Context<'_>,
        hub: &Arc<Hub>,
        endpoint: &Arc<Endpoint>,
        mut process: impl FnMut(&[u8], &mut Batch) -> Done<T>,
    ) -> Poll<Result<Option<T>, CloseReason>> {
        endpoint.set_reader(cx.waker());
        let clock = hub.env.clock();
        let end = clock.now().after(TURN_TIME);
        Workspace::with(hub, |scratch, batch| {
            for _ in 0..BATCHES_PER_TURN {
                if let Some(reason) = endpoint.closing() {
                    return Poll::Ready(Err(reason));
                }
                let turn = ready!(self.poll(cx, endpoint, scratch, |data| process(data, batch)))?;
                if turn.is_some() {
                    return Poll::Ready(Ok(turn));
                }
                if clock.now() >= end {
                    break;
                }
            }
            Poll::Ready(Ok(None))
        })
    }

    /// Reads once and calls `process`. Returns its event, if any, or why the connection ends.
    pub(super) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        endpoint: &Arc<Endpoint>,
        scratch: &mut [u8],
        process: impl FnOnce(&[u8]) -> Done<T>,
    ) -> Poll<Result<Option<T>, CloseReason>> {
        if endpoint.is_ahead() {
            return Poll::Pending;
        }
        let kept = self.bytes.len();
        if self.resume {
            // One read may hold thousands of events, and none of them waits for the socket.
            ready!(tokio::task::coop::poll_proceed(cx)).made_progress();
            return Poll::Ready(Ok(self.process_kept(process)));
        }
        let is_large = self.need > scratch.len() || self.rest() >= LARGE_REST;
        if is_large || kept >= scratch.len() {
            return self.poll_large(cx, endpoint, scratch, process);
        }
        let end = self.window.max(self.need).max(kept + 1).min(scratch.len());
        let n = ready!(read(cx, endpoint, &mut scratch[kept..end]))?;
        scratch[..kept].copy_from_slice(&self.bytes);
        self.bytes.clear();
        let turn = self.process(&scratch[..kept + n], process);
        if self.bytes.is_empty() {
            self.bytes = Vec::new();
        }
        Poll::Ready(Ok(turn))
    }

    /// Bytes missing from the operation at the front of `bytes`; 0 if unknown.
    fn rest(&self) -> usize {
        self.need.saturating_sub(self.bytes.len())
    }

    /// Collects a long operation directly in `bytes`, up to its end. Reading further would copy it
    /// to the thread's buffer and back at every read.
    fn poll_large<T>(
        &mut self,
        cx: &mut Context<'_>,
        endpoint: &Arc<Endpoint>,
        scratch: &mut [u8],
        process: impl FnOnce(&[u8]) -> Done<T>,
    ) -> Poll<Result<Option<T>, CloseReason>> {
        let end = match self.rest() {
            0 => scratch.len(),
            rest => rest.min(scratch.len()),
        };
        let n = ready!(read(cx, endpoint, &mut scratch[..end]))?;
        self.bytes.extend_from_slice(&scratch[..n]);
        if self.bytes.len() < self.need {
            return Poll::Ready(Ok(None));
        }
        let bytes = std::mem::take(&mut self.bytes);
        Poll::Ready(Ok(self.process(&bytes, process)))
    }

    /// Goes on after an event. The rest is not copied, since the next event may follow at once.
    fn process_kept<T>(&mut self, process: impl FnOnce(&[u8]) -> Done<T>) -> Option<T> {
        let Done { used, need, window, turn } = process(&self.bytes[self.from..]);
        self.from += used;
        if turn.is_none() || self.from == self.bytes.len() {
            self.bytes = self.take_rest();
        }
        (self.need, self.window) = (need, window);
        turn
    }

    /// Passes `data` to `process` and keeps the unprocessed rest.
    fn process<T>(&mut self, data: &[u8], process: impl FnOnce(&[u8]) -> Done<T>) -> Option<T> {
        let Done { used, need, window, turn } = process(data);
        self.bytes.extend_from_slice(&data[used..]);
        (self.need, self.window) = (need, window);
        if turn.is_some() {
            self.resume = !self.bytes.is_empty();
        }
        turn
    }
}

/// Runs `opening` until it is done or the connection is closed. A silent peer, or a password that
/// waits to be hashed, must not delay a shutdown.
pub(crate) async fn until_closed<T>(
    endpoint: &Endpoint,
    mut opening: Pin<Box<impl Future<Output = Result<T, CloseReason>>>>,
) -> Result<T, CloseReason> {
    std::future::poll_fn(|cx| {
        endpoint.set_reader(cx.waker());
        match endpoint.closing() {
            Some(reason) => Poll::Ready(Err(reason)),
            None => opening.as_mut().poll(cx),
        }
    })
    .await
}

/// Waits until `link` is not congested. Ends early if the waiting connection closes or must be
/// reviewed, or once `is_outdated` holds after its reader was woken: a revocation must not wait.
pub(super) async fn await_link(
    endpoint: &Endpoint,
    link: &Endpoint,
    is_outdated: impl Fn() -> bool,
) {
    let mut waiting = std::pin::pin!(link.out.uncongested());
    std::future::poll_fn(|cx| {
        endpoint.set_reader(cx.waker());
        let is_wanted = endpoint.wants_reader() || is_outdated();
        if is_wanted { Poll::Ready(()) } else { waiting.as_mut().poll(cx) }
    })
    .await;
}

/// Calls `poll` once; `None` if it is pending.
pub(crate) async fn poll_once<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
    std::future::poll_fn(|cx| match poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// Reads more of another server's handshake, and takes it from the bytes that are `left` for that.
pub(super) async fn read_greeting(
    endpoint: &Arc<Endpoint>,
    input: &mut Vec<u8>,
    left: &mut usize,
) -> Result<(), CloseReason> {
    if *left == 0 {
        return Err(CloseReason::MaxControlLineExceeded);
    }
    // Decompressed input is there without waiting for the socket, so reading need not yield.
    tokio::task::coop::consume_budget().await;
    std::future::poll_fn(|cx| {
        let mut buf = [0; 4096];
        let most = buf.len().min(*left);
        let n = ready!(read(cx, endpoint, &mut buf[..most]))?;
        input.extend_from_slice(&buf[..n]);
        *left -= n;
        Poll::Ready(Ok(()))
    })
    .await
}

fn read(
    cx: &mut Context<'_>,
    endpoint: &Arc<Endpoint>,
    buf: &mut [u8],
) -> Poll<Result<usize, CloseReason>> {
    let n = match ready!(endpoint.out.poll_read(cx, buf)) {
        Ok(0) => return Poll::Ready(Err(CloseReason::ClientClosed)),
        Ok(n) => n,
        Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => {
            return Poll::Ready(Err(CloseReason::ClientClosed));
        }
        Err(_) => return Poll::Ready(Err(CloseReason::ReadError)),
    };
    endpoint.out.flush_tls(endpoint);
    // Decompressed input is there without waiting for the socket, so no read ends the task's turn.
    long_step::count(1 + n / CODED_BYTES_PER_UNIT);
    Poll::Ready(Ok(n))
}
