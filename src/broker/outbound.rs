//! The output of one connection.
//!
//! A thread that has bytes for a connection writes them to its socket itself, without a queue and
//! without waking a task. It copies bytes into a list of chunks only when they cannot be written
//! now, because another thread is writing or the peer reads too slowly:
//!
//! ```text
//!            send(bytes)
//!                |
//!      busy? ----+---- no -> claim `busy`, write -----> all written: release `busy`
//!       |                          |
//!       | yes                      | would block
//!       v                          v
//!   chunks.push(copy)        chunks.push_front(rest), drain task keeps `busy`
//! ```
//!
//! Only the holder of `busy` touches the socket. The lock is never held during a write. Pending
//! bytes are limited: beyond the limit the connection counts as a slow consumer and is closed.

use super::chunks::Chunks;
use super::compression::Compression;
use super::endpoint::{CloseReason, Endpoint, flag};
use super::hub::Hub;
use super::kind::Kind;
use super::websocket::{Carrier, WebsocketSession};
use crate::base::Mono;
use crate::base::limits::{CLOSING_OUTPUT_MAX, MAX_PENDING, SMALL_OUTPUT, WRITE_ROUNDS};
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::net::Stream;
use crate::base::tasks;
use crate::tls::session::TlsSession;
use smallvec::SmallVec;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// The output of one connection. The module's documentation explains it.
#[derive(Debug)]
pub struct Outbound {
    stream: Stream,
    layer: OnceLock<Layer>,
    /// Used only between servers; sits below WebSocket and above TLS.
    compression: OnceLock<Box<Compression>>,
    hub: Arc<Hub>,
    state: Mutex<State>,
    max_pending: AtomicUsize,
    write_deadline_ms: AtomicU32,
    stalls: AtomicU32,
    retry_on_deadline: AtomicBool,
    /// Whether the peer has shown that it reads, since the last deadline.
    peer_reads: AtomicBool,
    /// A write deadline passed, and no write has finished in time since.
    late: AtomicBool,
    pending_mirror: AtomicUsize,
}

/// A transport layer between the protocol and the socket.
#[derive(Debug)]
enum Layer {
    Tls(Box<TlsSession>),
    Websocket(Box<Websocket>),
}

#[derive(Debug)]
struct Websocket {
    session: WebsocketSession,
    /// The TLS layer, if there is one.
    tls: Option<TlsSession>,
    /// The connection itself, which answers pings while it reads.
    endpoint: Weak<Endpoint>,
}

#[derive(Debug, Default)]
struct State {
    busy: bool,
    /// The connection takes no more output.
    closed: bool,
    chunks: Chunks,
    /// Bytes in `chunks`, and those that the drain task took.
    pending: usize,
    /// Wakes stalled publishers, and tasks that wait for the output to be written.
    waiting: Option<Arc<Notify>>,
}

/// What happened to bytes sent to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Written or queued.
    Ok,
    /// Queued, and the publisher should wait briefly because so much is queued.
    Stalled,
    /// Dropped, because the connection is closed or closing.
    Closed,
}

/// How far a write got.
struct Progress {
    /// Bytes of the caller's parts that were written, or that a layer took.
    written: usize,
    /// Whether the socket accepts no more.
    blocked: bool,
}

impl Outbound {
    /// What all endpoints of the server share.
    pub(super) fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    pub(super) fn new(stream: Stream, hub: Arc<Hub>) -> Self {
        Self {
            stream,
            layer: OnceLock::new(),
            compression: OnceLock::new(),
            hub,
            state: Mutex::new(Rank::Outbound, State::default()),
            max_pending: AtomicUsize::new(MAX_PENDING),
            write_deadline_ms: AtomicU32::new(10_000),
            stalls: AtomicU32::new(0),
            retry_on_deadline: false.into(),
            peer_reads: false.into(),
            late: false.into(),
            pending_mirror: AtomicUsize::new(0),
        }
    }

    /// Applies the limits of the configuration.
    pub fn configure(&self, max_pending: usize, write_deadline: Duration, retry: bool) {
        self.max_pending.store(max_pending, Ordering::Relaxed);
        let ms = u32::try_from(write_deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        self.write_deadline_ms.store(ms, Ordering::Relaxed);
        self.retry_on_deadline.store(retry, Ordering::Relaxed);
    }

    /// The connection's stream.
    pub fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Sends all further reads and writes through `session`.
    pub fn set_tls(&self, session: TlsSession) {
        // The protocol has no second handshake on a connection.
        let _ = self.layer.set(Layer::Tls(Box::new(session)));
    }

    /// Sends all further reads and writes through `session`, and through `tls` below it.
    pub fn set_websocket(
        &self,
        endpoint: &Arc<Endpoint>,
        session: WebsocketSession,
        tls: Option<TlsSession>,
    ) {
        let endpoint = Arc::downgrade(endpoint);
        // A connection has only one HTTP request, at its start.
        let _ = self.layer.set(Layer::Websocket(Box::new(Websocket { session, tls, endpoint })));
    }

    /// Writes `last` uncompressed, then turns on compression in both directions. Only the
    /// connection's reader may call this.
    pub async fn compress(
        &self,
        endpoint: &Arc<Endpoint>,
        last: &[u8],
        compression: Compression,
    ) -> Result<(), CloseReason> {
        while !self.claim() {
            if let Some(waiting) = self.waiting() {
                waiting.await;
            }
            if endpoint.closing().is_some() {
                return Err(CloseReason::WriteError);
            }
        }
        // Bytes buffered in a higher layer must also be flushed before compression starts.
        let (clock, mut written) = (self.hub.env.clock(), 0);
        while let Some(blocked) = self.write(&[IoSlice::new(last)], written).ok().map(|progress| {
            written = progress.written;
            progress.blocked
        }) {
            if !blocked {
                // Compression is negotiated only once, in the handshake.
                let _ = self.compression.set(Box::new(compression));
                self.release(endpoint);
                return Ok(());
            }
            let writable = clock.timeout(self.write_deadline(), self.stream.writable());
            if !matches!(writable.await, Some(Ok(()))) {
                break;
            }
        }
        self.fail(endpoint, CloseReason::WriteError);
        Err(CloseReason::WriteError)
    }

    /// Takes `busy`; returns false if it is held or the output is closed.
    fn claim(&self) -> bool {
        let mut state = self.state.lock();
        let free = !state.busy && !state.closed;
        state.busy |= free;
        free
    }

    /// The transport below WebSocket: compression, TLS and the socket.
    fn carrier(&self) -> Carrier<'_> {
        Carrier { stream: &self.stream, tls: self.tls(), compression: self.compression() }
    }

    /// The compression, if the other end is a server that agreed to it.
    pub fn compression(&self) -> Option<&Compression> {
        self.compression.get().map(|compression| &**compression)
    }

    /// Whether TLS, WebSocket or compression is in use.
    pub fn is_layered(&self) -> bool {
        self.layer.get().is_some() || self.compression.get().is_some()
    }

    /// The TLS session, if there is one.
    pub fn tls(&self) -> Option<&TlsSession> {
        match self.layer.get()? {
            Layer::Tls(tls) => Some(tls),
            Layer::Websocket(websocket) => websocket.tls.as_ref(),
        }
    }

    /// The WebSocket session, if there is one.
    pub fn websocket(&self) -> Option<&WebsocketSession> {
        match self.layer.get()? {
            Layer::Tls(_) => None,
            Layer::Websocket(websocket) => Some(&websocket.session),
        }
    }

    /// Whether a layer has output of its own, or some that the socket did not accept yet.
    fn owes(&self) -> bool {
        self.is_layered()
            && (self.tls().is_some_and(TlsSession::wants_write)
                || self.websocket().is_some_and(WebsocketSession::wants_write)
                || self.compression().is_some_and(Compression::wants_write))
    }

    /// Whether to skip messages: `no_fast_producer_stall` is set and the peer is far behind.
    #[inline]
    pub fn skips_messages(&self) -> bool {
        self.hub.no_stall.load(Ordering::Relaxed) && self.pending() > self.stall_at()
    }

    /// Publishers wait when more bytes than this are unwritten.
    fn stall_at(&self) -> usize {
        self.max_pending.load(Ordering::Relaxed) / 4 * 3
    }

    pub(super) fn max_pending(&self) -> usize {
        self.max_pending.load(Ordering::Relaxed)
    }

    /// Unwritten bytes.
    pub fn pending(&self) -> usize {
        self.pending_mirror.load(Ordering::Relaxed)
    }

    /// How often publishers waited for this connection.
    pub fn stalls(&self) -> u32 {
        self.stalls.load(Ordering::Relaxed)
    }

    /// Reads clear text; `Ready(Ok(0))` means the peer closed.
    #[inline]
    pub fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.is_layered() {
            false => self.stream.poll_read(cx, buf),
            true => self.poll_layer(cx, buf),
        }
    }

    fn poll_layer(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let Some(Layer::Websocket(websocket)) = self.layer.get() else {
            return self.carrier().poll_read(cx, buf);
        };
        let read = websocket.session.poll_read(self.carrier(), cx, buf);
        if websocket.session.wants_write()
            && let Some(endpoint) = websocket.endpoint.upgrade()
        {
            self.send(&endpoint, &[], 0);
        }
        read
    }

    /// Whether the connection takes no more output.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Writes or queues `parts`, `len` bytes in all.
    pub fn send(&self, endpoint: &Arc<Endpoint>, parts: &[IoSlice<'_>], len: usize) -> Sent {
        if endpoint.kind.is_server() && self.hub.log.trace_on() {
            Self::trace(endpoint, parts);
        }
        {
            let mut state = self.state.lock();
            if state.closed {
                return Sent::Closed;
            }
            if state.busy {
                return self.queue(state, endpoint, parts, len);
            }
            state.busy = true;
        }
        match self.write(parts, 0) {
            Ok(Progress { written, blocked: false }) if written == len => self.release(endpoint),
            Ok(progress) => self.leave_to_drain(endpoint, parts, progress.written),
            Err(_) => {
                self.fail(endpoint, CloseReason::WriteError);
                Sent::Closed
            }
        }
    }

    /// Writes or queues one piece.
    pub fn send_bytes(&self, endpoint: &Arc<Endpoint>, bytes: &[u8]) -> Sent {
        self.send(endpoint, &[IoSlice::new(bytes)], bytes.len())
    }

    /// Sends the TLS session's own output (tickets, key updates, alerts).
    pub fn flush_tls(&self, endpoint: &Arc<Endpoint>) {
        if self.tls().is_some_and(TlsSession::wants_write) {
            self.send(endpoint, &[], 0);
        }
    }

    #[cold]
    fn trace(endpoint: &Endpoint, parts: &[IoSlice<'_>]) {
        if let Some(owner) = endpoint.owner() {
            let parts: Vec<&[u8]> = parts.iter().map(|part| &**part).collect();
            owner.trace_output(&parts.concat());
        }
    }

    fn queue(
        &self,
        mut state: Guard<'_, State>,
        endpoint: &Arc<Endpoint>,
        parts: &[IoSlice<'_>],
        len: usize,
    ) -> Sent {
        let max = self.closes_at(endpoint.kind);
        if state.pending + len > max {
            state.closed = true;
            state.chunks = Chunks::default();
            drop(state);
            self.slow_consumer(endpoint, max);
            return Sent::Closed;
        }
        parts.iter().for_each(|part| state.append(part));
        self.pending_mirror.store(state.pending, Ordering::Relaxed);
        if endpoint.is_congested() {
            if self.is_jammed() {
                self.hub.jammed_link.set(endpoint);
            }
            self.hub.congested_link.set(endpoint);
        }
        self.outcome(state.pending)
    }

    /// The result for a publisher whose messages a service wrote to this connection.
    pub(super) fn backlog(&self) -> Sent {
        self.outcome(self.pending())
    }

    /// The result for a publisher that left this many bytes unwritten.
    fn outcome(&self, pending: usize) -> Sent {
        let no_stall = self.hub.no_stall.load(Ordering::Relaxed);
        if pending > self.stall_at() && !no_stall { Sent::Stalled } else { Sent::Ok }
    }

    fn slow_consumer(&self, endpoint: &Arc<Endpoint>, max: usize) {
        if endpoint.close(CloseReason::SlowConsumerPendingBytes) {
            self.hub.stats.slow_consumers.add(endpoint.kind);
            endpoint.note_slow_consumer();
            self.hub.log.info(format_args!(
                "{} - Slow Consumer Detected: MaxPending of {max} Exceeded",
                endpoint.label()
            ));
        }
    }

    /// Tries once to write `parts` from byte `skip` on.
    fn write(&self, parts: &[IoSlice<'_>], skip: usize) -> io::Result<Progress> {
        let layered = match (self.layer.get(), self.compression()) {
            (None, None) => None,
            (Some(Layer::Websocket(websocket)), _) => {
                Some(websocket.session.write(self.carrier(), parts, skip)?)
            }
            (_, Some(compression)) => {
                let carrier = self.carrier();
                Some(compression.write(parts, skip, |bytes| carrier.write_packed(bytes))?)
            }
            (Some(Layer::Tls(tls)), None) => Some(tls.write(&self.stream, parts, skip)?),
        };
        if let Some((written, blocked)) = layered {
            return Ok(Progress { written, blocked });
        }
        let total: usize = parts.iter().map(|p| p.len()).sum();
        let mut done = skip;
        while done < total {
            let rest = tail(parts, done);
            let wrote = match &rest[..] {
                [one] => self.stream.try_write(one),
                many => self.stream.try_write_vectored(many),
            };
            match wrote {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero)),
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(Progress { written: done, blocked: true });
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(Progress { written: done, blocked: false })
    }

    /// Writes what others queued meanwhile, then releases `busy`. After some rounds a task takes
    /// over, so that one publisher does not write for all others.
    fn release(&self, endpoint: &Arc<Endpoint>) -> Sent {
        for _ in 0..WRITE_ROUNDS {
            let chunks = {
                let mut state = self.state.lock();
                if state.chunks.is_empty() && !self.owes() {
                    self.idle(state);
                    return Sent::Ok;
                }
                std::mem::take(&mut state.chunks)
            };
            match self.write_chunks(chunks, endpoint) {
                Round::Done => {}
                Round::Blocked => return Sent::Ok,
                Round::Failed => return Sent::Closed,
            }
        }
        self.spawn_drain(endpoint);
        Sent::Ok
    }

    fn write_chunks(&self, mut chunks: Chunks, endpoint: &Arc<Endpoint>) -> Round {
        while !chunks.is_empty() {
            let result = self.write(&chunks.front(), 0);
            match result {
                Ok(progress) => {
                    chunks.advance(progress.written);
                    let mut state = self.state.lock();
                    state.pending = state.pending.saturating_sub(progress.written);
                    self.pending_mirror.store(state.pending, Ordering::Relaxed);
                    if progress.blocked {
                        chunks.put_before(&mut state.chunks);
                        drop(state);
                        self.spawn_drain(endpoint);
                        return Round::Blocked;
                    }
                }
                Err(_) => {
                    self.fail(endpoint, CloseReason::WriteError);
                    return Round::Failed;
                }
            }
        }
        Round::Done
    }

    /// Releases `busy` after everything was written, and wakes the tasks that wait for this.
    fn idle(&self, mut state: Guard<'_, State>) {
        state.busy = false;
        // An idle connection does not keep a list that grew in a burst.
        state.chunks = Chunks::default();
        state.pending = 0;
        self.pending_mirror.store(0, Ordering::Relaxed);
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.notify_waiters();
        }
    }

    fn leave_to_drain(
        &self,
        endpoint: &Arc<Endpoint>,
        parts: &[IoSlice<'_>],
        written: usize,
    ) -> Sent {
        let max = self.closes_at(endpoint.kind);
        let (parts, mut rest) = (tail(parts, written), Chunks::default());
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if len <= max {
            parts.iter().for_each(|part| rest.append(part));
        }
        let mut state = self.state.lock();
        state.pending += len;
        rest.put_before(&mut state.chunks);
        self.pending_mirror.store(state.pending, Ordering::Relaxed);
        let pending = state.pending;
        if pending > max {
            state.closed = true;
            drop(state);
            self.slow_consumer(endpoint, max);
            self.fail(endpoint, CloseReason::SlowConsumerPendingBytes);
            return Sent::Closed;
        }
        drop(state);
        self.spawn_drain(endpoint);
        self.outcome(pending)
    }

    /// Ends all output after the socket failed.
    fn fail(&self, endpoint: &Arc<Endpoint>, reason: CloseReason) {
        let mut state = self.state.lock();
        state.closed = true;
        state.busy = false;
        // Bytes that will never be written still count as pending, and monitoring shows them.
        state.chunks = Chunks::default();
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.notify_waiters();
        }
        // The reader of these finds the same error, behind the messages that wait.
        let reads_on = endpoint.flags() & (flag::THROTTLED | flag::READS_TO_END) != 0;
        if reason == CloseReason::WriteError && reads_on {
            endpoint.set_flag(flag::UNWRITABLE, true);
        } else {
            endpoint.close(reason);
        }
    }

    fn spawn_drain(&self, endpoint: &Arc<Endpoint>) {
        let endpoint = endpoint.clone();
        self.hub.tasks.spawn(async move { endpoint.out.drain(&endpoint).await });
    }

    /// Writes the chunks as fast as the peer reads, then releases `busy`.
    async fn drain(&self, endpoint: &Arc<Endpoint>) {
        loop {
            let mut chunks = {
                let mut state = self.state.lock();
                if state.chunks.is_empty() && !self.owes() {
                    self.idle(state);
                    return;
                }
                std::mem::take(&mut state.chunks)
            };
            if let Err(reason) = self.drain_chunks(endpoint, &mut chunks).await {
                self.fail(endpoint, reason);
                return;
            }
        }
    }

    async fn drain_chunks(
        &self,
        endpoint: &Arc<Endpoint>,
        chunks: &mut Chunks,
    ) -> Result<(), CloseReason> {
        let clock = self.hub.env.clock();
        let mut attempt = Attempt::new(chunks, clock.now());
        loop {
            let progress = self.write(&chunks.front(), 0).map_err(|_| CloseReason::WriteError)?;
            attempt.written += progress.written;
            chunks.advance(progress.written);
            {
                let mut state = self.state.lock();
                let was_congested = state.pending > self.congested_at();
                state.pending = state.pending.saturating_sub(progress.written);
                self.pending_mirror.store(state.pending, Ordering::Relaxed);
                let calm = state.pending <= self.max_pending.load(Ordering::Relaxed) / 2
                    || was_congested && !self.is_congested();
                if let Some(waiting) = state.waiting.as_ref().filter(|_| calm) {
                    waiting.notify_waiters();
                }
                if endpoint.closing().is_some_and(CloseReason::skips_flush) {
                    return Err(CloseReason::WriteError);
                }
            }
            if !progress.blocked {
                if chunks.is_empty() {
                    self.recovered(endpoint, &attempt);
                    return Ok(());
                }
                // Yield even if the peer takes everything at once, so that other tasks can run.
                tasks::yield_now().await;
                continue;
            }
            let deadline = self.write_deadline();
            let left = attempt.start.after(deadline).since(clock.now());
            // The deadline also applies to a peer that keeps reading a little.
            let writable = match left.is_zero() {
                true => None,
                false => clock.timeout(left, self.stream.writable()).await,
            };
            match writable {
                Some(Ok(())) => {}
                Some(Err(_)) => return Err(CloseReason::WriteError),
                None => {
                    self.deadline_passed(endpoint, deadline, &attempt)?;
                    attempt = Attempt::new(chunks, clock.now());
                }
            }
        }
    }

    /// Handles a passed write deadline: closes the connection, unless the configuration allows a
    /// retry and the peer read at least something.
    fn deadline_passed(
        &self,
        endpoint: &Arc<Endpoint>,
        deadline: Duration,
        attempt: &Attempt,
    ) -> Result<(), CloseReason> {
        let (again, slow) =
            (self.late.swap(true, Ordering::Relaxed), &self.hub.stats.slow_consumers);
        match endpoint.kind {
            // As upstream, a route counts as a slow route only once until it catches up.
            Kind::Route if again => _ = slow.all.fetch_add(1, Ordering::Relaxed),
            kind => slow.add(kind),
        }
        endpoint.note_slow_consumer();
        self.hub.log.info(format_args!(
            "{} - Slow Consumer {}: WriteDeadline of {} exceeded with {} chunks of {} total bytes.",
            endpoint.label(),
            if again { "State" } else { "Detected" },
            crate::base::text::go_duration(deadline),
            attempt.chunks,
            attempt.bytes,
        ));
        // Before the first drain, the publisher itself wrote until the socket was full.
        let took_something =
            self.peer_reads.swap(false, Ordering::Relaxed) || attempt.written > 0 || !again;
        match self.retry_on_deadline.load(Ordering::Relaxed) && took_something {
            true => Ok(()),
            false => Err(CloseReason::SlowConsumerWriteDeadline),
        }
    }

    /// Notes that the peer reads, although too little may leave its socket for a write to succeed.
    pub fn note_peer_reads(&self) {
        self.peer_reads.store(true, Ordering::Relaxed);
    }

    /// Logs that a slow consumer caught up.
    fn recovered(&self, endpoint: &Arc<Endpoint>, attempt: &Attempt) {
        if self.late.swap(false, Ordering::Relaxed) {
            let took = self.hub.env.clock().now().since(attempt.start);
            self.hub.log.info(format_args!(
                "{} - Slow Consumer Recovered: Flush took {:.3}s with {} chunks of {} total bytes.",
                endpoint.label(),
                took.as_secs_f64(),
                attempt.chunks,
                attempt.bytes,
            ));
        }
    }

    fn write_deadline(&self) -> Duration {
        Duration::from_millis(u64::from(self.write_deadline_ms.load(Ordering::Relaxed)))
    }

    /// A future that completes when the output is written or nearly written; `None` if it already
    /// is. It is created under the lock, so it misses no notification after `busy` was checked.
    fn waiting(&self) -> Option<OwnedNotified> {
        let mut state = self.state.lock();
        if !state.busy {
            return None;
        }
        Some(state.waiting.get_or_insert_with(Arc::default).clone().notified_owned())
    }

    /// Waits until the connection caught up, for at most `longest`; returns whether it did.
    pub async fn stall(&self, longest: Duration) -> bool {
        self.stalls.fetch_add(1, Ordering::Relaxed);
        self.hub.stats.stalls.fetch_add(1, Ordering::Relaxed);
        match self.waiting() {
            Some(waiting) => self.hub.env.clock().timeout(longest, waiting).await.is_some(),
            None => true,
        }
    }

    /// Completes when at most `most` bytes are unwritten, or when the connection writes nothing
    /// more.
    pub async fn below(&self, most: usize) {
        while self.pending() > most {
            let Some(waiting) = self.waiting() else { return };
            // The writer may have passed the mark before this waiter was known.
            if self.pending() > most {
                waiting.await;
            }
        }
    }

    /// Takes no more output. Completes when everything queued is written, or at the write deadline.
    pub async fn finish(&self, flush: bool) {
        self.state.lock().closed = true;
        let (mut held, pending) = (self.hub.closing_output.reserve(), self.pending());
        held.set(pending);
        if flush && (pending <= SMALL_OUTPUT || held.of_others() < CLOSING_OUTPUT_MAX) {
            let clock = self.hub.env.clock();
            let end = clock.now().after(self.write_deadline());
            while let Some(waiting) = self.waiting() {
                let left = end.since(clock.now());
                if left.is_zero() || clock.timeout(left, waiting).await.is_none() {
                    break;
                }
            }
        }
        if let Some(websocket) = self.websocket() {
            websocket.close(self.carrier());
        }
        if let Some(tls) = self.tls() {
            tls.close(&self.stream);
        }
        self.stream.shutdown();
    }
}

/// One attempt to write everything that was queued at some moment. The write deadline applies to
/// the whole attempt.
struct Attempt {
    start: Mono,
    chunks: usize,
    bytes: usize,
    written: usize,
}

impl Attempt {
    fn new(chunks: &Chunks, start: Mono) -> Self {
        Self { start, chunks: chunks.count(), bytes: chunks.len(), written: 0 }
    }
}

enum Round {
    Done,
    Blocked,
    Failed,
}

impl State {
    fn append(&mut self, part: &[u8]) {
        self.pending += part.len();
        self.chunks.append(part);
    }
}

/// `parts` without their first `skip` bytes.
fn tail<'a>(parts: &'a [IoSlice<'a>], mut skip: usize) -> SmallVec<[IoSlice<'a>; 8]> {
    let mut rest = SmallVec::new();
    for part in parts {
        if skip >= part.len() {
            skip -= part.len();
            continue;
        }
        rest.push(IoSlice::new(&part[skip..]));
        skip = 0;
    }
    rest
}
