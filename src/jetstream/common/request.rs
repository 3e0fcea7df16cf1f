//! API requests and the queue they wait in.

use super::lines::{Lines, Topic};
use super::requester::Requester;
use crate::base::Mono;
use crate::base::limits::{ACCOUNT_THREADS_MAX, API_QUEUE_BYTES_MAX};
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Tally;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Post, Sender};
use crate::model::{ClientInfo, Time};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::Semaphore;

/// Requests that their consumer or stream answers at once, whoever asks.
const UNAUDITED: [&[u8]; 2] = [b"$JS.API.CONSUMER.MSG.NEXT.", b"$JS.API.DIRECT.GET."];

/// Something that is kept only for what its drop does.
pub type Guard = Arc<dyn std::fmt::Debug + Send + Sync>;

/// A term of a group that this server ends by a hand-over. The hand-over waits briefly for the
/// requests that hold this.
#[derive(Debug)]
pub struct CededTerm {
    /// The group's name.
    pub group: String,
    /// The term.
    pub term: u64,
    /// When the hand-over began.
    pub since: Mono,
}

/// A message to `$JS.API.`.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Its subject.
    pub subject: Vec<u8>,
    /// The reply subject.
    pub reply: Vec<u8>,
    /// Its header block.
    pub headers: Vec<u8>,
    /// The body.
    pub payload: Vec<u8>,
    /// The connection that sent it, as it was then: it may close before the request is handled.
    pub from: Option<Box<ClientInfo>>,
    /// The message is the server's own answer to a client's reply subject, not a request.
    pub is_answer: bool,
    /// The original client of a request relayed through the system account, as in a cluster.
    pub relayed: Option<Requester>,
    /// It asks the meta leader about a stream or consumer that did not exist when it arrived.
    pub was_absent: bool,
    /// How often the request found no leader.
    pub tries: u8,
    /// When the stream was created that it has waited for.
    pub stream_created: Option<Time>,
    /// The hand-over that it has met on this server.
    pub ceded: Option<Arc<CededTerm>>,
    /// This server had ignored it, until another one reminded it.
    pub is_recalled: bool,
    /// Keeps a consumer from beginning to deliver while the request waits.
    pub hold: Option<Guard>,
    /// When it entered its lane.
    pub queued: Option<Mono>,
}

impl Request {
    /// A request of no connection, as the server has posted it.
    pub(crate) fn of_post(post: &Post<'_>) -> Self {
        Self {
            subject: post.to.to_vec(),
            reply: post.reply.to_vec(),
            headers: post.headers.to_vec(),
            payload: post.payload.to_vec(),
            ..Self::default()
        }
    }

    /// The request in a delivery from the broker.
    pub(crate) fn new(
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
        relayed: Option<Requester>,
    ) -> Self {
        let is_described =
            relayed.is_none() && !UNAUDITED.iter().any(|begin| arrival.subject.starts_with(begin));
        let owner = by.connection().filter(|_| is_described).and_then(|from| from.owner());
        Self {
            subject: arrival.subject.to_vec(),
            reply: arrival.reply.to_vec(),
            headers: arrival.headers.to_vec(),
            payload: arrival.payload.to_vec(),
            from: owner.map(|owner| Box::new(ClientInfo { jwt: String::new(), ..owner.info() })),
            is_answer: arrival.sender(by) == Sender::Answer,
            relayed,
            was_absent: false,
            tries: 0,
            stream_created: None,
            ceded: None,
            is_recalled: false,
            hold: None,
            queued: None,
        }
    }

    /// Its bytes.
    pub(crate) fn len(&self) -> usize {
        let chosen = |from: &ClientInfo| from.name.len() + from.lang.len() + from.version.len();
        let message =
            self.subject.len() + self.reply.len() + self.headers.len() + self.payload.len();
        message + self.from.as_deref().map_or(0, chosen)
    }
}

/// One of an account's queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiLane {
    /// Requests that may change something.
    Change,
    /// Read-only requests.
    Info,
}

impl ApiLane {
    /// The lane for a subject, given without `$JS.API.`.
    pub fn of(subject: &[u8]) -> Self {
        let asks: [&[u8]; 7] = [
            b"INFO",
            b"STREAM.NAMES",
            b"STREAM.LIST",
            b"STREAM.INFO.",
            b"CONSUMER.NAMES.",
            b"CONSUMER.LIST.",
            b"CONSUMER.INFO.",
        ];
        match asks.iter().any(|begin| subject.starts_with(begin)) {
            true => Self::Info,
            false => Self::Change,
        }
    }

    /// Its name in logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Change => "JetStream API queue",
            Self::Info => "JetStream API info queue",
        }
    }
}

/// The result of queueing a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The request waits for a worker.
    Waits,
    /// The caller must start a worker.
    NeedsWorker,
    /// The lane was full; this many requests were dropped, including the new one.
    Dropped(usize),
}

/// An account's request lanes and API counters.
#[derive(Debug)]
pub struct Queue {
    change: Mutex<Waiting>,
    info: Mutex<Waiting>,
    /// Requests that were put off, until an election ends or a quorum answers.
    pub backlog: Backlog,
    /// Bounds how many of those are answered at once.
    pub resumed: Arc<Semaphore>,
    /// The lists that wait for other servers outside their lines.
    pub overdue_lists: Arc<Tally>,
    total: AtomicU64,
    errors: AtomicU64,
}

/// The memory that a request counts as, besides its bytes: itself, and a task that holds it.
const REQUEST_COST: usize = 2048;

/// Counts requests that wait outside a lane. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<AtomicUsize>);

/// A request's place in a [`Backlog`], until it is dropped.
#[derive(Debug)]
pub struct Ticket(Backlog, usize);

impl Backlog {
    /// Counts a request; `None` if too many wait.
    pub fn admit(&self, request: &Request) -> Option<Ticket> {
        let ticket = Ticket(self.clone(), REQUEST_COST + request.len());
        (self.0.fetch_add(ticket.1, Ordering::Relaxed) < API_QUEUE_BYTES_MAX).then_some(ticket)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct Waiting {
    requests: Lines<Request>,
    bytes: usize,
}

/// A request that a worker has taken.
#[derive(Debug)]
pub struct Taken {
    /// The request.
    pub request: Request,
    /// To be passed to the next [`Queue::pop`].
    pub topic: Topic,
    /// The caller must start so many more workers.
    pub new_workers: usize,
}

impl Default for Queue {
    fn default() -> Self {
        let lane = || Mutex::new(Rank::Leaf, Waiting::default());
        Self {
            change: lane(),
            info: lane(),
            backlog: Backlog::default(),
            resumed: Arc::new(Semaphore::new(ACCOUNT_THREADS_MAX)),
            overdue_lists: Arc::default(),
            total: AtomicU64::new(0),
            errors: AtomicU64::new(0),
        }
    }
}

impl Queue {
    fn lane(&self, lane: ApiLane) -> &Mutex<Waiting> {
        match lane {
            ApiLane::Change => &self.change,
            ApiLane::Info => &self.info,
        }
    }

    /// Queues a request. A lane that reaches `limit` requests is dropped entirely.
    pub fn push(&self, lane: ApiLane, topic: Topic, request: Request, limit: usize) -> Pushed {
        let mut waiting = self.lane(lane).lock();
        waiting.bytes += request.len();
        waiting.requests.push(topic, request);
        if waiting.requests.waiting() >= limit.max(1) || waiting.bytes > API_QUEUE_BYTES_MAX {
            waiting.bytes = 0;
            let dropped = waiting.requests.clear();
            drop(waiting);
            return Pushed::Dropped(dropped.len());
        }
        if waiting.requests.add_worker() { Pushed::NeedsWorker } else { Pushed::Waits }
    }

    /// The next request for a worker, which passes the topic of its last one. `None` ends the worker.
    pub fn pop(&self, lane: ApiLane, finished: Option<Topic>) -> Option<Taken> {
        let mut waiting = self.lane(lane).lock();
        let (topic, request) = waiting.requests.next(finished)?;
        waiting.bytes -= request.len();
        let new_workers = (0..).take_while(|_| waiting.requests.add_worker()).count();
        Some(Taken { request, topic, new_workers })
    }

    /// See [`Lines::join`].
    pub fn join(&self, wanted: impl FnOnce(&Request) -> bool) -> Option<Request> {
        let mut waiting = self.change.lock();
        let request = waiting.requests.join(wanted)?;
        waiting.bytes -= request.len();
        Some(request)
    }

    /// Whether a new request would be the only one in its lane.
    pub fn is_idle(&self, lane: ApiLane) -> bool {
        self.lane(lane).lock().requests.is_idle()
    }

    /// The numbers of waiting requests: changing ones, and read-only ones.
    pub fn waiting(&self) -> (usize, usize) {
        let change = self.change.lock().requests.waiting();
        (change, self.info.lock().requests.waiting())
    }

    /// Counts a request that was answered.
    pub fn count(&self, failed: bool) {
        self.total.fetch_add(1, Ordering::Relaxed);
        self.errors.fetch_add(u64::from(failed), Ordering::Relaxed);
    }

    /// Requests that were answered, and those of them that failed.
    pub fn counts(&self) -> (u64, u64) {
        (self.total.load(Ordering::Relaxed), self.errors.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(payload: usize) -> Request {
        Request { payload: vec![0; payload], ..Request::default() }
    }

    fn topic() -> Topic {
        Topic { line: b"S"[..].into(), reshapes: false }
    }

    #[test]
    fn who_asks_too_much_loses_what_waits() {
        let queue = Queue::default();
        assert_eq!(queue.push(ApiLane::Change, topic(), request(1), 3), Pushed::NeedsWorker);
        assert_eq!(queue.push(ApiLane::Change, topic(), request(1), 3), Pushed::Waits);
        assert_eq!(
            queue.push(ApiLane::Info, topic(), request(1), 3),
            Pushed::NeedsWorker,
            "each has its own"
        );
        assert_eq!(queue.push(ApiLane::Change, topic(), request(1), 3), Pushed::Dropped(3));
        assert!(queue.pop(ApiLane::Change, None).is_none());
        assert_eq!(
            queue.push(ApiLane::Change, topic(), request(API_QUEUE_BYTES_MAX), 3),
            Pushed::NeedsWorker
        );
        assert_eq!(
            queue.push(ApiLane::Change, topic(), request(1), 3),
            Pushed::Dropped(2),
            "by size"
        );
        assert!(
            queue.pop(ApiLane::Change, None).is_none() && queue.pop(ApiLane::Info, None).is_some()
        );
    }

    #[test]
    fn headers_count_in_lanes_and_backlogs() {
        let large = Request { headers: vec![0; API_QUEUE_BYTES_MAX], ..request(1) };
        let queue = Queue::default();
        let ticket = queue.backlog.admit(&large);
        assert!(ticket.is_some() && queue.backlog.admit(&request(1)).is_none());
        drop(ticket);
        assert!(queue.backlog.admit(&request(1)).is_some());
        assert_eq!(queue.push(ApiLane::Info, topic(), large, 3), Pushed::Dropped(1));
    }

    #[test]
    fn only_questions_are_asked_beside_the_others() {
        for (subject, lane) in [
            ("INFO", ApiLane::Info),
            ("STREAM.INFO.S", ApiLane::Info),
            ("CONSUMER.LIST.S", ApiLane::Info),
            ("STREAM.MSG.GET.S", ApiLane::Change),
            ("STREAM.DELETE.INFO", ApiLane::Change),
        ] {
            assert_eq!(ApiLane::of(subject.as_bytes()), lane, "{subject}");
        }
    }
}
