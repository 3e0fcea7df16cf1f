//! Reads what another server sends, and hands each operation to the connection's [`Dialect`].

use super::Connection;
use super::foreign::Named;
use super::keep_alive::ReadProgress;
use crate::base::Mono;
use crate::base::disk::{DiskUse, OVERDUE};
use crate::base::limits::{
    GREETING_MAX, INPUT_PER_FLUSH, READ_SCRATCH, READ_WINDOW_THROTTLED, TURN_TIME,
};
use crate::base::tasks;
use crate::base::text::{quote, same};
use crate::broker::batch::Publisher;
use crate::broker::cache::{Importers, Scope};
use crate::broker::endpoint::flag;
use crate::broker::leaf_payload::PayloadLimit;
use crate::broker::publish_pause::ActivePauses;
use crate::broker::{Account, Batch, CloseReason, Endpoint, Kind, Subscription};
use crate::conn::input::{Done, Input, await_link, poll_once};
use crate::conn::throttle::Throttle;
use crate::conn::trace;
use crate::wire::parser::parse_size;
use crate::wire::peer::{Message, Names, Op, Step, header_size, parse};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

/// The protocol handler of one kind of server connection.
pub(in crate::conn) trait Dialect {
    /// The peer's kind in log lines.
    const PEER: &'static str;

    /// Called at the start of each read.
    fn begin(&mut self) -> Rules;

    /// Whether the reader may wait for the disk like a client's, since it holds up nobody who could do without.
    fn may_use_disk(&self) -> bool {
        false
    }

    /// Handles an operation. Returns an event if reading has to pause for it.
    fn operation(&mut self, read: &mut Read<'_>, op: Op<'_>) -> Option<Event>;
}

/// The parsing rules and limits, valid until the next [`Event`].
pub(in crate::conn) struct Rules {
    pub names: Names,
    /// Whether the handshake is done. Until then, operations have a small size limit.
    pub registered: bool,
    pub max_payload: Option<PayloadLimit>,
}

/// Work that is done outside a batch, because it may take long or send much.
pub(in crate::conn) enum Event {
    Info(Vec<u8>),
    Connect(Vec<u8>),
    /// See [`Connection::review`].
    Review,
    Close(CloseReason),
}

/// Why a turn of the reader ends.
enum TurnEnd {
    Event(Event),
    /// Other tasks should run.
    Yield,
    /// A leaf node's messages went to a route or gateway that has too much unwritten output.
    Wait(Arc<Endpoint>),
    /// A task does what may wait for the disk.
    Disk,
    /// A rate limit does not let a leaf node's next message pass.
    Pause(Arc<Throttle>),
    /// The subject of a leaf node's next message is held.
    PublishPause(ActivePauses),
}

/// The reader of a connection to another server.
pub(in crate::conn) struct Reader {
    pub input: Input,
    source: Source,
    accounts: Named,
    /// A buffer for the subject of a message with its queue groups.
    key: Vec<u8>,
}

/// Where the operations in the current batch come from.
struct Source {
    from: Kind,
    account: Arc<Account>,
    /// The leaf node cluster that published the messages; otherwise empty.
    origin: Vec<u8>,
    /// See [`Publisher::sent_after`].
    sent_after: Mono,
    progress: ReadProgress,
}

/// One read, while its operations are handled.
pub(in crate::conn) struct Read<'a> {
    pub batch: &'a mut Batch,
    pub now: Mono,
    connection: &'a Connection,
    source: &'a mut Source,
    accounts: &'a mut Named,
    key: &'a mut Vec<u8>,
    data: &'a [u8],
    /// The offset of the current operation in `data`.
    at: usize,
}

/// The arguments of `RS+`, `RS-`, `LS+` and `LS-`.
#[derive(Clone, Copy)]
pub(in crate::conn) struct SubArgs<'a> {
    /// The cluster of the leaf nodes that subscribed; empty if clients did.
    pub origin: &'a [u8],
    pub account: &'a [u8],
    pub subject: &'a [u8],
    pub queue: &'a [u8],
    pub weight: u32,
}

/// Which optional arguments a line has. Only queue groups have a weight.
#[derive(Clone, Copy)]
pub(in crate::conn) struct SubFields {
    pub origin: bool,
    pub account: bool,
    pub weight: bool,
}

impl<'a> SubArgs<'a> {
    /// `None` if there are too few or too many arguments.
    pub(in crate::conn) fn parse(args: &'a [u8], has: SubFields) -> Option<Self> {
        let mut args = args.split(|b| matches!(b, b' ' | b'\t')).filter(|arg| !arg.is_empty());
        let origin = if has.origin { args.next()? } else { &[] };
        let account = if has.account { args.next()? } else { &[] };
        let subject = args.next()?;
        let queue = args.next().unwrap_or_default();
        let weight = match has.weight && !queue.is_empty() {
            true => u32::try_from(parse_size(args.next()?)?).ok()?,
            false => 1,
        };
        args.next().is_none().then_some(Self { origin, account, subject, queue, weight })
    }
}

impl Connection {
    /// Makes the reader apply changed settings or claims, between two of its batches.
    pub fn review(&self) {
        self.endpoint.set_flag(flag::REVIEW, true);
        self.endpoint.wake();
    }

    /// Waits for the tasks that use the disk for the reader, until they are overdue. A disk that is
    /// only busy thus slows the other server down, and nothing piles up.
    async fn follow_disk(&self) {
        let ended = std::future::poll_fn(|_| match self.endpoint.awaits_disk() {
            true => Poll::Pending,
            false => Poll::Ready(()),
        });
        self.ctx.hub.env.clock().timeout(OVERDUE, ended).await;
    }
}

impl Reader {
    /// A reader that begins in `account`, with `input` that was read already.
    pub(in crate::conn) fn new(from: Kind, account: Arc<Account>, input: Vec<u8>) -> Self {
        let source = Source {
            from,
            account,
            origin: Vec::new(),
            sent_after: Mono(0),
            progress: ReadProgress::default(),
        };
        Self { input: Input::after(input), source, accounts: Named::default(), key: Vec::new() }
    }

    /// Reads and delivers until the next event.
    pub(in crate::conn) async fn next(
        &mut self,
        connection: &Connection,
        dialect: &mut impl Dialect,
    ) -> Event {
        loop {
            let turn =
                match std::future::poll_fn(|cx| self.poll_turn(cx, connection, dialect)).await {
                    Ok(Some(TurnEnd::Pause(throttle))) => {
                        Box::pin(self.turn_after_pause(&throttle, connection, dialect)).await
                    }
                    turn => turn,
                };
            match turn {
                Ok(None | Some(TurnEnd::Yield | TurnEnd::Pause(_))) => tasks::yield_now().await,
                Ok(Some(TurnEnd::Wait(link))) => {
                    Box::pin(await_link(&connection.endpoint, &link, || false)).await
                }
                Ok(Some(TurnEnd::PublishPause(pauses))) => {
                    Box::pin(pauses.wait(&connection.ctx.hub)).await
                }
                Ok(Some(TurnEnd::Disk)) => connection.follow_disk().await,
                Ok(Some(TurnEnd::Event(event))) => return event,
                Err(reason) => return Event::Close(reason),
            }
        }
    }

    /// Pauses, and takes a turn while the readers that share a limit with this one wait.
    async fn turn_after_pause(
        &mut self,
        throttle: &Throttle,
        connection: &Connection,
        dialect: &mut impl Dialect,
    ) -> Result<Option<TurnEnd>, CloseReason> {
        let clock = connection.ctx.hub.env.clock();
        let mut pause = pin!(throttle.pause(clock, &connection.endpoint, || false));
        let _place = loop {
            self.source.progress.report(connection);
            if let Some(place) = clock.timeout(ReadProgress::INTERVAL, &mut pause).await {
                break place;
            }
        };
        poll_once(|cx| self.poll_turn(cx, connection, dialect)).await.unwrap_or(Ok(None))
    }

    fn poll_turn(
        &mut self,
        cx: &mut Context<'_>,
        connection: &Connection,
        dialect: &mut impl Dialect,
    ) -> Poll<Result<Option<TurnEnd>, CloseReason>> {
        let Self { input, source, accounts, key } = self;
        let (hub, endpoint) = (&connection.ctx.hub, &connection.endpoint);
        endpoint.set_reader(cx.waker());
        if endpoint.flags() & flag::REVIEW != 0 {
            endpoint.set_flag(flag::REVIEW, false);
            return Poll::Ready(Ok(Some(TurnEnd::Event(Event::Review))));
        }
        if source.from.is_leaf_link() {
            std::task::ready!(source.account.long_steps.poll_admit(cx));
        }
        input.poll_turn(cx, hub, endpoint, |data, batch| {
            let now = hub.env.clock().now();
            if !dialect.may_use_disk() {
                batch.limit_disk_use(DiskUse::Never);
            }
            let read = Read { batch, now, connection, source, accounts, key, data, at: 0 };
            read.process(dialect)
        })
    }
}

impl Source {
    /// Logs an error that the account's clients can repeat.
    fn log_error(&self, connection: &Connection, text: &str) {
        if self.account.may_log(&connection.ctx.hub) {
            connection.log_error(text);
        }
    }

    #[inline]
    fn publisher<'a>(&'a self, connection: &'a Connection, now: Mono) -> Publisher<'a> {
        let hub = &connection.ctx.hub;
        let scope = Scope {
            seed: hub.seed,
            account: &self.account,
            permissions: None,
            from: self.from,
            // The sender of a route or gateway message has already applied the mappings.
            maps: !matches!(self.from, Kind::Route | Kind::Gateway),
            uncached: hub.no_match_cache.load(Ordering::Relaxed),
            relayed: &[],
            importers: Importers::All,
        };
        Publisher {
            hub,
            endpoint: &connection.endpoint,
            posted: false,
            scope,
            origin: &self.origin,
            now,
            sent_after: if self.from == Kind::Route { self.sent_after } else { now },
        }
    }
}

impl Read<'_> {
    fn process<D: Dialect>(mut self, dialect: &mut D) -> Done<TurnEnd> {
        let (connection, data, rules) = (self.connection, self.data, dialect.begin());
        let throttle = {
            let mut keep_alive = connection.keep_alive();
            (keep_alive.last_in, keep_alive.is_handling) = (self.now, true);
            self.source.sent_after = keep_alive.sent_after;
            keep_alive.throttle.clone()
        };
        let mut pause = None;
        let may_pause = self.source.from.is_leaf_link();
        let pauses = may_pause.then(|| self.batch.begin_read(&connection.ctx.hub)).flatten();
        let max_line = connection.ctx.hub.peer_line_max();
        // No operation up to this length can break a limit.
        let short = rules.max_payload.map_or(max_line, |limit| limit.max.min(max_line));
        let traces = connection.ctx.hub.log.trace_on();
        let (mut flushed, mut need, mut event, mut yields) = (0, 0, None, false);
        while self.at < data.len() && event.is_none() && !yields {
            let rest = &data[self.at..];
            let (op, len) = match parse(rest, rules.names) {
                Step::Op(op, len) => (Some(op), len),
                Step::Incomplete { need: whole } => {
                    need = whole;
                    (None, whole.max(rest.len()))
                }
                Step::Fail(problem) => {
                    event = Some(match rules.registered {
                        true => self.unknown(&format!("{} parser error: {problem}", D::PEER)),
                        false => Event::Close(connection.unauthorized()),
                    });
                    break;
                }
            };
            if len > short || !rules.registered {
                event = self.check_length(len, &rules, max_line).err().map(Event::Close);
            }
            let (Some(op), None) = (op, &event) else { break };
            if let Some(pauses) = pauses
                && let Op::Message(message) = &op
                && pauses.concerns(&self.source.account, message.subject)
            {
                pause = Some(TurnEnd::PublishPause(pauses));
                break;
            }
            if let Some(throttle) = &throttle
                && let Op::Message(message) = &op
                && !throttle.admits_to(message.subject, message.payload.len(), self.now)
            {
                pause = Some(TurnEnd::Pause(throttle.clone()));
                break;
            }
            // Interest is never dropped, and a wait after it would end with the connection.
            if matches!(op, Op::Sub { .. } | Op::Info(_))
                && self.source.from.is_leaf_link()
                && let Some(link) = connection.ctx.hub.jammed_link()
            {
                pause = Some(TurnEnd::Wait(link));
                break;
            }
            if traces {
                connection.trace_received(&op, rest);
            }
            match op {
                Op::Progress if rules.registered => connection.note_peer_reads(),
                Op::Progress => event = dialect.operation(&mut self, Op::Pong),
                op => event = dialect.operation(&mut self, op),
            }
            self.at += len;
            let is_full = self.batch.is_full();
            if is_full || self.at - flushed >= INPUT_PER_FLUSH {
                self.flush();
                flushed = self.at;
                yields = self.batch.is_held_up()
                    || is_full && connection.ctx.hub.env.clock().now() >= self.now.after(TURN_TIME);
            }
        }
        self.flush();
        self.batch.end_read();
        connection.keep_alive().is_handling = false;
        self.source.progress.bytes = self.source.progress.bytes.saturating_add(self.at);
        if yields && !self.source.from.is_leaf_link() {
            self.source.progress.report(connection);
        }
        let waits = |link: &Arc<Endpoint>| link.is_congested() && self.source.from.is_leaf_link();
        let wait = self.batch.take_behind().filter(waits).map(TurnEnd::Wait);
        let follows = self.at > 0
            && connection.endpoint.awaits_disk()
            && !connection.ctx.hub.env.disk().is_slow();
        let disk = follows.then_some(TurnEnd::Disk);
        let turn = event
            .map(TurnEnd::Event)
            .or(wait)
            .or(pause)
            .or(disk)
            .or(yields.then_some(TurnEnd::Yield));
        let window = if throttle.is_some() { READ_WINDOW_THROTTLED } else { READ_SCRATCH };
        Done { used: self.at, need, window, turn }
    }

    /// Refuses the current operation, which has at least `len` bytes, before it is buffered whole.
    fn check_length(&self, len: usize, rules: &Rules, max_line: usize) -> Result<(), CloseReason> {
        let (connection, rest) = (self.connection, &self.data[self.at..]);
        let line = memchr::memchr(b'\n', rest).map_or(rest, |end| &rest[..=end]);
        // Nothing in a handshake has a payload.
        if !rules.registered && len > line.len().min(GREETING_MAX) {
            return Err(connection.unauthorized());
        }
        let args = memchr::memchr(b' ', line).map_or(line, |verb| &line[verb + 1..]);
        if args.trim_ascii_end().len() > max_line || args.len() > max_line.saturating_add(1024) {
            connection.send_err_and_log("maximum control line exceeded");
            return Err(CloseReason::MaxControlLineExceeded);
        }
        let size = len.saturating_sub(line.len() + "\r\n".len());
        if let Some(PayloadLimit { max, .. }) =
            rules.max_payload.filter(|limit| !limit.takes(header_size(line), size))
        {
            connection.log_error(&format!("maximum payload exceeded: {size} vs {max}"));
            connection.send_err("Maximum Payload Violation");
            return Err(CloseReason::MaxPayloadExceeded);
        }
        Ok(())
    }

    /// Delivers the messages that were read so far.
    pub(in crate::conn) fn flush(&mut self) {
        self.batch.flush(&self.source.publisher(self.connection, self.now), self.data);
    }

    /// The account that operations apply to.
    pub(in crate::conn) fn account(&self) -> &Arc<Account> {
        &self.source.account
    }

    /// Switches to an account; false if this server does not have it.
    #[inline]
    pub(in crate::conn) fn enter(&mut self, name: &[u8]) -> bool {
        if self.source.account.name.as_bytes() != name {
            let accounts = &self.connection.ctx.accounts;
            let Some(account) = self.accounts.get(accounts, name) else { return false };
            // A batch holds the operations of one account.
            self.flush();
            self.source.account = account;
        }
        true
    }

    /// Delivers a message in the current account. `origin` is its cluster of leaf nodes, if any.
    /// Returns the destination of its trace instead, if `allows` denies that.
    #[inline]
    pub(in crate::conn) fn relay(
        &mut self,
        origin: &[u8],
        message: &Message<'_>,
        allows: impl Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        if !same(&self.source.origin, origin) {
            self.flush();
            origin.clone_into(&mut self.source.origin);
        }
        let (connection, at, data) = (self.connection, self.at, self.data);
        let by = self.source.publisher(connection, self.now);
        if !trace::may_ask(message) {
            self.batch.relay(&by, self.key, at, message);
            return None;
        }
        let source = &*self.source;
        let (ctx, log) = (&*connection.ctx, |problem: &str| source.log_error(connection, problem));
        let relayed = trace::Relayed { ctx, by: &by, allows, log, at, data };
        let denied = relayed.deliver(self.batch, self.key, message)?;
        log(&format!("Publish Violation - Subject {}", quote(&denied)));
        Some(denied)
    }

    /// Adds a subscription or changes its weight. If this server lacks the account, the
    /// subscription waits for it, since the other server will not repeat it.
    pub(in crate::conn) fn subscribe(&mut self, args: SubArgs<'_>) {
        let connection = self.connection;
        let endpoint = Arc::downgrade(&connection.endpoint);
        let sub = Subscription::new(endpoint, args.subject, args.queue, args.origin);
        let mut sub = sub.of_server(self.source.from, args.weight);
        if !self.enter(args.account) {
            let (name, subject) = (quote(args.account), quote(args.subject));
            connection.log_debug(&format!("Unknown account {name} for remote subject {subject}"));
            match connection.subs.defer(args.account, sub) {
                // Another thread added the account just now.
                Some(back) if self.enter(args.account) => sub = back,
                _ => return,
            }
        }
        match connection.subs.add(self.account(), sub) {
            Ok(changes) => changes.into_iter().for_each(|change| self.batch.change(change)),
            Err(e) => {
                self.source.log_error(connection, &format!("Could not insert subscription: {e}"));
            }
        }
    }

    /// Ends a subscription; with `any_origin`, those of all clusters of leaf nodes, too.
    pub(in crate::conn) fn unsubscribe(&mut self, args: SubArgs<'_>, any_origin: bool) {
        let subs = &self.connection.subs;
        let same_origin = |origin: &[u8]| any_origin || same(origin, args.origin);
        let removed = subs.remove(args.account, args.subject, args.queue, same_origin);
        if self.enter(args.account) {
            removed.into_iter().for_each(|change| self.batch.change(change));
        }
    }

    /// Answers a PING, after the deliveries that came before it.
    pub(in crate::conn) fn answer_ping(&mut self) {
        self.batch.control(&self.connection.endpoint, b"PONG\r\n");
    }

    /// Has `answered` handle a PONG. Its round trip ends after the messages before it, and before all others.
    pub(in crate::conn) fn take_pong(&mut self, answered: impl FnOnce()) {
        self.flush();
        answered();
        self.source.sent_after = self.connection.keep_alive().sent_after;
    }

    /// Refuses an operation that the dialect does not have.
    pub(in crate::conn) fn unknown(&self, problem: &str) -> Event {
        self.connection.send_err("Unknown Protocol Operation");
        self.connection.log_error(problem);
        Event::Close(CloseReason::ProtocolViolation)
    }

    /// Refuses the arguments of an operation; `step` is upstream's name for it in the log.
    pub(in crate::conn) fn malformed(&self, step: &str, args: &[u8]) -> Event {
        self.connection.log_error(&format!("{step} Parse Error: {}", quote(args)));
        Event::Close(CloseReason::ProtocolViolation)
    }
}
