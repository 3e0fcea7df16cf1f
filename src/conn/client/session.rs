//! Reads and processes what a client sends.
//!
//! In each turn, the session reads into the thread's input buffer, parses and delivers there, and
//! yields after some batches.

use super::Client;
use super::granted::Granted;
use super::handshake::Opened;
use super::ops::Next;
use crate::auth::authenticator::UserLimits;
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::base::limits::{
    BATCHES_PER_TURN, INPUT_PER_FLUSH, LARGE_MESSAGE, READ_SCRATCH, READ_WINDOW_LARGE,
    READ_WINDOW_THROTTLED, TURN_TIME,
};
use crate::base::secret::Secret;
use crate::base::tasks;
use crate::base::text::go_duration;
use crate::broker::batch::Publisher;
use crate::broker::cache::{Importers, Scope};
use crate::broker::endpoint::flag;
use crate::broker::publish_pause::ActivePauses;
use crate::broker::rounds::UnderWay;
use crate::broker::user_path::Beacon;
use crate::broker::{Account, Batch, CloseReason, Endpoint, Hub, Kind, Workspace};
use crate::conn::context::{Context, Phase};
use crate::conn::input::{Done, Input, await_link, poll_once};
use crate::conn::settings::Settings;
use crate::operator::Member;
use crate::wire::connect::Connect;
use crate::wire::parser::{Limits, Op, PAYLOAD_END, PAYLOAD_END_LF, ParseError, Step, parse};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// How long a publisher waits after a read for a subscriber that is far behind.
const STALL_MAX: Duration = Duration::from_millis(10);
/// Longer waits are logged.
const STALL_REPORTED: Duration = Duration::from_millis(5);

/// The account, permissions and connection that every operation needs. Only CONNECT and reload
/// change them.
pub(crate) struct Caller {
    pub(crate) hub: Arc<Hub>,
    pub(super) endpoint: Arc<Endpoint>,
    pub(crate) client: Arc<Client>,
    pub(crate) account: Arc<Account>,
    pub(super) permissions: Option<Arc<Checker>>,
    pub(super) uncached: bool,
    pub(super) beacon: Beacon,
}

impl Caller {
    pub(crate) fn ctx(&self) -> &Arc<Context> {
        &self.client.ctx
    }

    pub(crate) fn publisher(&self, now: Mono) -> Publisher<'_> {
        Publisher {
            hub: &self.hub,
            endpoint: &self.endpoint,
            posted: false,
            scope: Scope {
                seed: self.hub.seed,
                account: &self.account,
                permissions: self.permissions.as_deref(),
                from: Kind::Client,
                maps: true,
                uncached: self.uncached,
                relayed: &[],
                importers: Importers::All,
            },
            origin: &[],
            now,
            sent_after: now,
        }
    }
}

/// The state that operations change.
pub(crate) struct State {
    pub(crate) limits: Limits,
    pub(super) awaits_connect: bool,
    /// Whether any operation was processed. Without authentication, none has to be a CONNECT.
    has_begun: bool,
    pub(super) verbose: bool,
    pub(super) pedantic: bool,
    pub(super) no_responders: bool,
    pub(super) max_subs: Option<usize>,
    pub(super) max_sub_tokens: usize,
    /// Whether the client published, subscribed or unsubscribed since this was last checked.
    pub(super) active: bool,
    /// Whether any subscription has a maximum of deliveries.
    pub(super) has_maxima: bool,
    /// Deliveries in progress when the client unsubscribed. Its next operation waits for them.
    pub(super) leaving: Leaving,
    /// The `+OK` for the UNSUB also waits for them.
    pub(super) owes_ok: bool,
    /// Made at the first request that a grant decides.
    pub(super) granted: Option<Box<Granted>>,
}

/// Whether messages may still be on their way to a subscription that has ended.
pub(super) enum Leaving {
    No,
    /// Looking takes a lock of all threads, so consecutive UNSUBs do it once, after the last.
    Unchecked,
    Awaits(UnderWay),
}

/// The reader of a connection.
pub(crate) struct Session {
    pub(crate) who: Caller,
    pub(crate) state: State,
    /// The options of all CONNECTs so far.
    pub(super) options: Option<Arc<Connect>>,
    /// See [`crate::auth::authenticator::Identity::proof`].
    pub(super) proof: Option<Secret>,
    /// The user, if the client connected with a JWT.
    pub(super) member: Option<Box<Member>>,
    pub(super) nonce: Box<str>,
    /// Limits of the user alone.
    pub(super) user_limits: UserLimits,
    settings_generation: u64,
    /// Tells a reload that this session still uses the old settings.
    follows: watch::Receiver<()>,
    input: Input,
    /// See [`Done`].
    need: usize,
    /// See [`Done`].
    window: usize,
}

/// Why a turn ended.
enum TurnEnd {
    /// Other tasks should run.
    Yield,
    /// A CONNECT came. It is handled outside the batch because it may take long.
    Connect(Zeroizing<Vec<u8>>),
    /// The settings changed.
    Reloaded,
    /// The claims of the client's account changed.
    Review,
    /// The client did not begin with CONNECT, which only `no_auth_user` allows.
    NotConnect,
    /// The publisher should wait for a subscriber that is far behind.
    Stall(Arc<Endpoint>),
    /// A rate limit does not let the next message pass.
    Pause,
    /// JetStream must be asked before the last message can be judged.
    Question,
    /// The subject of the next message is held.
    PublishPause(ActivePauses),
    /// Other threads still deliver to a subscription that the client ended.
    Leaving,
    /// The connection ends.
    Close(CloseReason),
}

impl Session {
    /// Creates a session. `settings` are those that the handshake used; the first turn notices
    /// newer ones.
    pub(crate) fn new(client: Arc<Client>, opened: Opened, settings: &Settings) -> Self {
        let ctx = client.ctx.clone();
        let options = &settings.options;
        let state = State {
            limits: settings.limits_before_login(),
            awaits_connect: settings.authenticator_for(client.listener).required(),
            has_begun: false,
            verbose: true,
            pedantic: true,
            no_responders: false,
            max_subs: settings.max_subs(),
            max_sub_tokens: usize::from(options.max_sub_tokens),
            active: false,
            has_maxima: false,
            leaving: Leaving::No,
            owes_ok: false,
            granted: None,
        };
        let who = Caller {
            hub: ctx.hub.clone(),
            endpoint: client.endpoint.clone(),
            account: client.account(),
            permissions: None,
            beacon: Beacon::default(),
            uncached: ctx.hub.no_match_cache.load(Ordering::Relaxed),
            client,
        };
        Self {
            who,
            state,
            options: None,
            proof: None,
            member: None,
            nonce: opened.nonce.into(),
            user_limits: UserLimits::default(),
            settings_generation: settings.generation,
            follows: settings.followers.subscribe(),
            input: Input::after(opened.input),
            need: 0,
            window: READ_SCRATCH,
        }
    }

    /// Reads until the connection ends.
    pub(super) async fn run(&mut self) {
        loop {
            // One variable: a second `TurnEnd` across the await would enlarge every idle connection.
            let mut turn = std::future::poll_fn(|cx| self.poll_turn(cx)).await;
            if matches!(turn, TurnEnd::Pause) {
                turn = Box::pin(self.turn_after_pause()).await;
            }
            match turn {
                TurnEnd::Yield | TurnEnd::Pause => tasks::yield_now().await,
                TurnEnd::Close(reason) => {
                    self.who.endpoint.close(reason);
                    return;
                }
                TurnEnd::Connect(json) => Box::pin(self.connect(&json)).await,
                TurnEnd::Reloaded => Box::pin(self.take_over_settings()).await,
                TurnEnd::Review => self.review(),
                TurnEnd::NotConnect => Box::pin(self.connect_without_connect()).await,
                TurnEnd::Question => Box::pin(self.ask()).await,
                TurnEnd::PublishPause(pauses) => Box::pin(pauses.wait(&self.who.hub)).await,
                TurnEnd::Leaving => Box::pin(self.leave()).await,
                TurnEnd::Stall(target) => Box::pin(self.wait_for(&target)).await,
            }
        }
    }

    /// Pauses, and takes a turn while the readers that share a limit with this one wait.
    async fn turn_after_pause(&mut self) -> TurnEnd {
        let Some(throttle) = self.who.client.throttle() else { return TurnEnd::Yield };
        let _place = self.pause(&throttle).await;
        poll_once(|cx| self.poll_turn(cx)).await.unwrap_or(TurnEnd::Yield)
    }

    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd> {
        self.who.endpoint.set_reader(cx.waker());
        if self.is_outdated() {
            return Poll::Ready(TurnEnd::Reloaded);
        }
        if self.who.endpoint.flags() & flag::REVIEW != 0 {
            return Poll::Ready(TurnEnd::Review);
        }
        ready!(self.who.account.long_steps.poll_admit(cx));
        let hub = self.who.hub.clone();
        let clock = hub.env.clock();
        let end = clock.now().after(TURN_TIME);
        Workspace::with(&hub, |scratch, batch| {
            for _ in 0..BATCHES_PER_TURN {
                if let Some(reason) = self.who.endpoint.closing() {
                    return Poll::Ready(TurnEnd::Close(reason));
                }
                if let Some(turn) = ready!(self.poll_batch(cx, scratch, batch)) {
                    return Poll::Ready(turn);
                }
                if clock.now() >= end {
                    break;
                }
            }
            Poll::Ready(TurnEnd::Yield)
        })
    }

    /// Reads once and processes the input. Returns a value if the turn ends.
    fn poll_batch(
        &mut self,
        cx: &mut TaskContext<'_>,
        scratch: &mut [u8],
        batch: &mut Batch,
    ) -> Poll<Option<TurnEnd>> {
        let mut input = std::mem::take(&mut self.input);
        let endpoint = self.who.endpoint.clone();
        let turn = input.poll(cx, &endpoint, scratch, |data| self.process(data, batch));
        self.input = input;
        turn.map(|turn| turn.unwrap_or_else(|reason| Some(TurnEnd::Close(reason))))
    }

    /// Processes the operations in `data` and delivers their messages.
    fn process(&mut self, data: &[u8], batch: &mut Batch) -> Done<TurnEnd> {
        let now = self.who.hub.env.clock().now();
        self.need = 0;
        let pauses = batch.begin_read(&self.who.hub);
        let (used, turn) = self.operations(data, batch, now, pauses);
        self.state.has_begun |= used > 0;
        // Before the PONG, after which the client may look it up.
        if std::mem::take(&mut self.state.active) {
            self.who.client.active(now);
        }
        batch.flush(&self.who.publisher(now), data);
        batch.end_read();
        let behind = batch.take_behind();
        let turn = match turn {
            None | Some(TurnEnd::Yield | TurnEnd::Pause) => behind.map(TurnEnd::Stall).or(turn),
            turn => turn,
        };
        let window =
            if self.who.client.is_throttled() { READ_WINDOW_THROTTLED } else { self.window };
        Done { used, need: self.need, window, turn }
    }

    /// Processes operations up to the end of `data`, or until one must be handled outside the
    /// batch.
    fn operations(
        &mut self,
        data: &[u8],
        batch: &mut Batch,
        now: Mono,
        pauses: Option<ActivePauses>,
    ) -> (usize, Option<TurnEnd>) {
        let (mut at, mut published, mut flushed) = (0, 0, 0);
        let throttle = self.who.client.throttle();
        while at < data.len() {
            if !matches!(self.state.leaving, Leaving::No) && self.waits_to_leave(data[at]) {
                return (at, Some(TurnEnd::Leaving));
            }
            if self.state.awaits_connect && !data[at].eq_ignore_ascii_case(&b'C') {
                return (at, Some(TurnEnd::NotConnect));
            }
            match parse(&data[at..], &self.state.limits) {
                Step::Op(Op::Pub(p), len) => {
                    if let Some(pauses) = pauses
                        && pauses.concerns(&self.who.account, p.subject)
                    {
                        return (at, Some(TurnEnd::PublishPause(pauses)));
                    }
                    if let Some(throttle) = &throttle
                        && !throttle.admits_to(p.subject, p.payload.len(), now)
                    {
                        return (at, Some(TurnEnd::Pause));
                    }
                    if self.who.traced() {
                        self.who.trace_publish(&data[at..], &p);
                    }
                    let next = self.who.publish(&mut self.state, batch, now, data, &p, at);
                    at += len;
                    if next == Next::Question {
                        return (at, Some(TurnEnd::Question));
                    }
                    published += 1;
                    if at - flushed >= INPUT_PER_FLUSH {
                        batch.flush(&self.who.publisher(now), data);
                        flushed = at;
                    }
                }
                Step::Op(Op::Connect(json), len) => {
                    return (at + len, Some(TurnEnd::Connect(Zeroizing::new(json.to_vec()))));
                }
                Step::Op(op, len) => {
                    // Interest is never dropped, and a wait after it would end with the connection.
                    if matches!(op, Op::Sub(_))
                        && let Some(link) = self.who.hub.jammed_link()
                    {
                        return (at, Some(TurnEnd::Stall(link)));
                    }
                    let delivers_first = match op {
                        // Deliver earlier messages before the subscription ends.
                        Op::Unsub(_) => true,
                        // Earlier messages may end a subscription, which frees its id and makes
                        // room for this one.
                        Op::Sub(_) => self.state.has_maxima,
                        _ => false,
                    };
                    if delivers_first && !batch.is_empty() {
                        batch.flush(&self.who.publisher(now), data);
                    }
                    at += len;
                    let done = self.who.operation(&mut self.state, batch, now, op);
                    if let ControlFlow::Break(reason) = done {
                        return (at, Some(TurnEnd::Close(reason)));
                    }
                }
                Step::Incomplete { need } => {
                    self.need = need;
                    break;
                }
                Step::Fail(mut error) => {
                    let line = matches!(
                        error,
                        ParseError::Args(_)
                            | ParseError::HeadersNotSupported
                            | ParseError::MaxPayload { .. }
                            | ParseError::Unknown { state: PAYLOAD_END..=PAYLOAD_END_LF, .. }
                    );
                    if line && self.who.traced() {
                        self.who.trace_publish_line(&data[at..]);
                    }
                    if let ParseError::Unknown { at: place, .. } = &mut error {
                        *place += at;
                    }
                    if let ParseError::MaxPayload { .. } = error {
                        self.who.trace_too_long(now, &data[at..], &error.to_string());
                    }
                    let reason = self.who.refuse(batch, &error);
                    return (data.len(), Some(TurnEnd::Close(reason)));
                }
            }
            if batch.is_full() {
                batch.flush(&self.who.publisher(now), data);
                let is_over = self.who.hub.env.clock().now() >= now.after(TURN_TIME);
                if (is_over || batch.is_held_up()) && !self.state.owes_ok {
                    return (at, Some(TurnEnd::Yield));
                }
                flushed = at;
            }
        }
        // Small messages profit from large reads. Large messages do not, and long turns delay other
        // connections.
        let large = published > 0 && at / published >= LARGE_MESSAGE;
        self.window = if large { READ_WINDOW_LARGE } else { READ_SCRATCH };
        (at, self.state.owes_ok.then_some(TurnEnd::Leaving))
    }

    /// Whether the operation that begins with `next` must wait for the deliveries in `leaving`.
    #[cold]
    fn waits_to_leave(&mut self, next: u8) -> bool {
        self.state.owes_ok
            || !next.eq_ignore_ascii_case(&b'U') && self.who.must_wait(&mut self.state.leaving)
    }

    /// Waits for the deliveries in `leaving`. Other threads are writing them and wait for nothing,
    /// so this ends soon.
    async fn leave(&mut self) {
        if let Leaving::Awaits(under_way) = std::mem::replace(&mut self.state.leaving, Leaving::No)
        {
            under_way.over().await;
        }
        if std::mem::take(&mut self.state.owes_ok) {
            self.who.client.send_ok();
        }
    }

    /// Whether a reload has changed the settings.
    pub(crate) fn is_outdated(&self) -> bool {
        self.who.ctx().settings.load().generation != self.settings_generation
    }

    /// Applies new settings after a reload. A client that is in is authenticated again.
    pub(crate) async fn take_over_settings(&mut self) {
        let settings = self.load_settings();
        if self.options.is_none() && !self.state.has_begun {
            self.await_login(&settings);
        }
        if !self.state.awaits_connect {
            self.authenticate_again().await;
        }
        self.follow(&settings);
    }

    /// Has a client that has sent nothing yet log in by these settings. Its deadline stays.
    fn await_login(&mut self, settings: &Settings) {
        let client = &self.who.client;
        let is_required = settings.authenticator_for(client.listener).required();
        if !is_required {
            client.stop_auth_timer();
        } else if !self.state.awaits_connect {
            client.start_auth_timer(settings.auth_timeout_for(client.listener));
        }
        client.set_trace();
        (self.state.awaits_connect, self.state.limits) =
            (is_required, settings.limits_before_login());
    }

    /// Switches to the current settings. The caller must judge the client by them.
    pub(super) fn load_settings(&mut self) -> Arc<Settings> {
        let settings = self.who.ctx().settings.load_full();
        self.settings_generation = settings.generation;
        self.state.max_sub_tokens = usize::from(settings.options.max_sub_tokens);
        self.who.uncached = self.who.hub.no_match_cache.load(Ordering::Relaxed);
        settings
    }

    /// Tells the reload that brought these settings that the client is judged.
    pub(super) fn follow(&mut self, settings: &Settings) {
        // A client that is being closed keeps its old receiver, so that the reload waits until it
        // is gone.
        if self.who.endpoint.closing().is_none() {
            self.follows = settings.followers.subscribe();
        }
    }

    /// Waits briefly for a subscriber that is far behind.
    pub(crate) async fn wait_for(&self, target: &Endpoint) {
        let clock = self.who.hub.env.clock();
        let start = clock.now();
        if !target.out.stall(STALL_MAX).await {
            let waited = go_duration(STALL_MAX);
            self.who.client.log_debug(&format!("Timed out of fast producer stall ({waited})"));
        }
        if target.is_congested() {
            await_link(&self.who.endpoint, target, || self.is_outdated()).await;
        }
        let waited = clock.now().since(start);
        let line = "Producer was stalled for a total of";
        if waited >= STALL_REPORTED && self.who.ctx().first_in_a_while(line) {
            let waited = Duration::from_millis(waited.as_micros().div_ceil(1000) as u64);
            self.who.client.log_warn(&format!("{line} {}", go_duration(waited)));
        }
    }

    /// The receiver of [`Settings::followers`].
    pub(crate) fn into_following(self) -> watch::Receiver<()> {
        self.follows
    }
}

impl Caller {
    /// Whether deliveries that may reach this client are in progress; notes them in `leaving`.
    pub(super) fn must_wait(&self, leaving: &mut Leaving) -> bool {
        let mut under_way = self.hub.rounds.under_way(|id| self.account.hears(id));
        let waits = !under_way.is_over();
        *leaving = if waits { Leaving::Awaits(under_way) } else { Leaving::No };
        waits
    }

    /// Reports a parse error to the client and the log, and returns the reason for closing.
    fn refuse(&self, batch: &mut Batch, error: &ParseError) -> CloseReason {
        let client = &self.client;
        let mut say = |text: &str| self.error(batch, text);
        match error {
            ParseError::Unknown { .. } => {
                say("Unknown Protocol Operation");
                client.log_error(&format!("Client {error}"));
                CloseReason::ProtocolViolation
            }
            ParseError::MaxControlLine { .. } => {
                say("maximum control line exceeded");
                client.log_error(&error.to_string());
                CloseReason::MaxControlLineExceeded
            }
            ParseError::MaxPayload { size, max } => {
                client.log_error(&format!("{error}: {size} vs {max}"));
                say("Maximum Payload Violation");
                CloseReason::MaxPayloadExceeded
            }
            ParseError::HeadersNotSupported | ParseError::Args(_) => {
                client.log_error(&error.to_string());
                CloseReason::ProtocolViolation
            }
        }
    }

    /// Sends an error line, in order with the client's other output.
    pub(super) fn error(&self, batch: &mut Batch, text: &str) {
        if self.traced() {
            self.client.trace_out("-ERR", text.as_bytes());
        }
        batch.control(&self.endpoint, format!("-ERR '{text}'\r\n").as_bytes());
    }

    #[inline]
    pub(crate) fn traced(&self) -> bool {
        self.endpoint.flags() & flag::TRACE != 0
    }

    pub(super) fn shutting_down(&self) -> bool {
        self.ctx().phase() == Phase::ShuttingDown
    }
}

pub(crate) fn read_error(e: &std::io::Error) -> CloseReason {
    match e.kind() {
        std::io::ErrorKind::UnexpectedEof => CloseReason::ClientClosed,
        _ => CloseReason::ReadError,
    }
}
