//! API requests and the queue they wait in.

use super::requester::Requester;
use super::response::PREFIX;
use crate::base::Mono;
use crate::base::limits::{ACCOUNT_THREADS_MAX, API_QUEUE_BYTES_MAX, API_WORKERS_MAX};
use crate::base::queue::{self, Worker};
use crate::base::tally::Tally;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Post, Sender};
use crate::model::api::ApiRequest;
use crate::model::{ClientInfo, Time};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::Semaphore;

/// Something that is kept only for what its drop does.
pub type Guard = Arc<dyn std::fmt::Debug + Send + Sync>;

/// A term of a group that this server ends by a leadership transfer. The transfer waits briefly for the
/// requests that hold this.
#[derive(Debug)]
pub struct TransferredTerm {
    /// The group's name.
    pub group: String,
    /// The term.
    pub term: u64,
    /// When the leadership transfer began.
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
    /// The leadership transfer that it has met on this server.
    pub transferred: Option<Arc<TransferredTerm>>,
    /// This server had ignored it, until another one reminded it.
    pub is_recalled: bool,
    /// Keeps a consumer from beginning to deliver while the request waits.
    pub delivery_pause: Option<Guard>,
    /// When it entered its lane.
    pub queued: Option<Mono>,
    /// See [`Publisher::sent_after`].
    pub sent_after: Mono,
}

/// Identifies a request on all servers: the unique reply subject that its import has given it,
/// without a gateway's prefix.
pub fn request_id(reply: &[u8]) -> Option<&str> {
    Some(std::str::from_utf8(reply).ok()?.split_once("_R_.")?.1)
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
        // A consumer or a stream answers pulls and direct gets at once, whoever asks.
        let direct = arrival.subject.strip_prefix(PREFIX).and_then(ApiRequest::names_in_direct);
        let is_described = relayed.is_none() && direct.is_none();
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
            transferred: None,
            is_recalled: false,
            delivery_pause: None,
            queued: None,
            sent_after: by.sent_after,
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
        use ApiRequest as R;
        match ApiRequest::parse(subject).map(|(request, _)| request) {
            Some(
                R::AccountInfo
                | R::StreamNames
                | R::StreamList
                | R::StreamInfo
                | R::ConsumerNames
                | R::ConsumerList
                | R::ConsumerInfo,
            ) => Self::Info,
            _ => Self::Change,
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

/// A lane was full. This many requests were dropped, including the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped(pub usize);

/// An account's request lanes and API counters.
#[derive(Debug)]
pub struct Queue {
    change: queue::Queue<Request>,
    info: queue::Queue<Request>,
    /// Requests that were put off, until an election ends or a quorum answers.
    pub backlog: Backlog,
    /// Bounds how many of those are answered at once.
    pub resumed: Arc<Semaphore>,
    /// The requests that wait for other servers outside their lines.
    pub overdue: Arc<Tally>,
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

impl Default for Queue {
    fn default() -> Self {
        Self {
            change: queue::Queue::new(API_WORKERS_MAX),
            info: queue::Queue::new(API_WORKERS_MAX),
            backlog: Backlog::default(),
            resumed: Arc::new(Semaphore::new(ACCOUNT_THREADS_MAX)),
            overdue: Arc::default(),
            total: AtomicU64::new(0),
            errors: AtomicU64::new(0),
        }
    }
}

impl Queue {
    fn lane(&self, lane: ApiLane) -> &queue::Queue<Request> {
        match lane {
            ApiLane::Change => &self.change,
            ApiLane::Info => &self.info,
        }
    }

    /// Queues a request in these lines, and returns a worker if the caller must start one.
    ///
    /// # Errors
    /// A lane that reaches `limit` requests is dropped entirely.
    pub fn push(
        &self,
        lane: ApiLane,
        lines: &[&[u8]],
        request: Request,
        limit: usize,
    ) -> Result<Option<Worker<Request>>, Dropped> {
        let (lane, bytes) = (self.lane(lane), request.len());
        let load = lane.load();
        if load.waiting + 1 >= limit || load.bytes + bytes > API_QUEUE_BYTES_MAX {
            return Err(Dropped(lane.clear().len() + 1));
        }
        Ok(lane.push(lines, request, bytes))
    }

    /// Whether a new request would be the only one in its lane.
    pub fn is_idle(&self, lane: ApiLane) -> bool {
        self.lane(lane).is_idle()
    }

    /// The numbers of waiting requests: changing ones, and read-only ones.
    pub fn waiting(&self) -> (usize, usize) {
        (self.change.load().waiting, self.info.load().waiting)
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

    fn push(queue: &Queue, lane: ApiLane, request: Request) -> Result<Vec<Worker<Request>>, usize> {
        queue.push(lane, &[b"S"], request, 3).map(Vec::from_iter).map_err(|dropped| dropped.0)
    }

    #[test]
    fn who_asks_too_much_loses_what_waits() {
        let queue = Queue::default();
        let change = |payload| push(&queue, ApiLane::Change, request(payload));
        let served = |workers: Vec<Worker<Request>>| workers.into_iter().flatten().count();
        let workers = change(1).unwrap();
        assert!(change(1).unwrap().is_empty());
        let others = push(&queue, ApiLane::Info, request(1)).unwrap();
        assert_eq!((change(1).unwrap_err(), served(workers)), (3, 0));
        let workers = change(API_QUEUE_BYTES_MAX).unwrap();
        assert_eq!((change(1).unwrap_err(), served(workers)), (2, 0), "by size");
        assert_eq!(served(others), 1, "each lane has its own limit");
    }

    #[test]
    fn headers_count_in_lanes_and_backlogs() {
        let large = Request { headers: vec![0; API_QUEUE_BYTES_MAX], ..request(1) };
        let queue = Queue::default();
        let ticket = queue.backlog.admit(&large);
        assert!(ticket.is_some() && queue.backlog.admit(&request(1)).is_none());
        drop(ticket);
        assert!(queue.backlog.admit(&request(1)).is_some());
        assert_eq!(push(&queue, ApiLane::Info, large).unwrap_err(), 1);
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
