//! Follows one origin: requests a push consumer there, and requests it again after silence or a
//! gap.

mod backlog;
mod deliveries;
mod setup;

use super::link::{self, Link};
use super::past;
use super::position::LastStored;
use super::progress::Progress;
use super::request::{Features, SILENCE, Start, reach, reply_tokens};
use crate::base::disk::DiskUse;
use crate::base::limits::{SOURCE_SPACING, SOURCES_AT_ONCE};
use crate::base::lock::{Mutex, Rank};
use crate::base::{Mono, Rng};
use crate::broker::batch::Publisher;
use crate::broker::{
    Account, Arrival, Endpoint, Hears, Post, Posts, Service, Subscription, service,
};
use crate::jetstream::common::overhead::Charge;
use crate::jetstream::context::Context;
use crate::jetstream::deadlines::{Timed, TimerLane};
use crate::jetstream::errors::ApiError;
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::ingest::{Incoming, MessageBuffer};
use crate::model::StreamSource;
use crate::store::sources::SourceState;
use crate::wire::transform::Transform;
use backlog::Backlog;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The sids of the API response and delivery subscriptions.
const ANSWER: &[u8] = b"answer";
const MESSAGE: &[u8] = b"message";
/// The sid of the advisories about the origin's elections.
const ELECTED: &[u8] = b"elected";
/// The delay of the first request, which lets streams that start together open first.
const FIRST: Duration = Duration::from_millis(50);
/// The minimum time between two requests.
const PAUSE: Duration = Duration::from_secs(2);
/// The delay that each failure adds, and its maximum.
const BACKOFF: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(2 * 60);
/// The timeouts for creating a consumer, and for resetting an existing one.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
const RESET_WITHIN: Duration = Duration::from_secs(5);

/// An origin of a stream.
#[derive(Debug)]
pub struct Origin {
    pub(super) ctx: Arc<Context>,
    stream: Weak<Stream>,
    stream_name: String,
    account: Arc<Account>,
    /// The name of the consumer that is requested.
    pub(super) consumer: String,
    /// The entry in the stream's configuration.
    pub source: StreamSource,
    pub(super) is_mirror: bool,
    transforms: Vec<Transform>,
    endpoint: OnceLock<Arc<Endpoint>>,
    pub(super) state: Mutex<State>,
}

/// The mutable state, under the origin's lock.
#[derive(Debug)]
pub(super) struct State {
    pub phase: Phase,
    pub progress: Progress,
    /// The message at which the origin was last started.
    last_stored: Option<LastStored>,
    /// The start position while no message has been read.
    begin: Start,
    pub heard: Option<Mono>,
    pub error: Option<ApiError>,
    /// Why a mirror has other messages than its origin.
    pub divergence: Option<Divergence>,
    /// Distinguishes the origin from a later stream of the same name.
    identity: String,
    /// Messages that arrived before the API response. Storing them needs the stream identity from
    /// that response.
    early: Option<(MessageBuffer, Charge)>,
    /// Set while a task handles the deliveries, because some have outlasted a turn.
    backlog: Option<Box<Backlog>>,
    /// The features that the next request asks for.
    features: Features,
    asked: Option<Mono>,
    fails: u32,
    /// The consumer has sent something since the last request, other than `early` messages.
    is_alive: bool,
    link: Link,
    /// The number of `Nats-Consumer-Stalled` heartbeats since the last message.
    stalls: u32,
    /// The origin keeps the consumer until it is deleted: its retention depends on consumers.
    is_durable: bool,
    /// An update has added the source and it has made no request, so there is no consumer to delete.
    is_unasked: bool,
    armed: Option<Mono>,
    rng: Rng,
}

impl State {
    /// Drops the messages that are not stored yet.
    fn drop_unstored(&mut self) {
        self.early = None;
        if let Some(backlog) = &mut self.backlog {
            **backlog = Backlog::default();
        }
    }
}

/// What has given an origin's sequences to other messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Divergence {
    /// A new stream of that name. The mirror stops.
    Replaced,
    /// The same, or a restore that cannot be told from it.
    Recreated,
    /// A power cut, or the restore of an older backup.
    LostMessages,
}

/// The state of the connection to the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The next request is due at this time.
    Backoff(Mono),
    /// A request waits for its answer.
    Requested,
    /// The consumer delivers.
    Following,
    /// The stream no longer follows the origin.
    Stopped,
    /// Stopped, and the deletion of the consumer is not answered yet.
    Releasing,
}

impl Origin {
    /// Creates a stopped origin; see [`Origin::start`].
    pub(super) fn new(
        stream: &Arc<Stream>,
        account: &Arc<Account>,
        source: StreamSource,
        consumer: String,
    ) -> Arc<Self> {
        let transforms = source.subject_transforms.iter().filter(|each| !each.dest.is_empty());
        // Validation has refused invalid transforms.
        let transforms = transforms
            .filter_map(|each| Transform::new(&each.src, &each.dest).ok().flatten())
            .collect();
        let ctx = stream.ctx.clone();
        let state = State {
            phase: Phase::Stopped,
            progress: Progress::default(),
            last_stored: None,
            begin: Start::configured(&source),
            heard: None,
            error: None,
            divergence: None,
            identity: String::new(),
            early: None,
            backlog: None,
            features: Features::first(stream.config().mirror.is_some()),
            asked: None,
            fails: 0,
            is_alive: false,
            link: Link::default(),
            stalls: 0,
            is_durable: false,
            is_unasked: false,
            armed: None,
            rng: ctx.hub.rng(),
        };
        let origin = Arc::new(Self {
            stream: Arc::downgrade(stream),
            stream_name: stream.name.clone(),
            account: account.clone(),
            consumer,
            is_mirror: stream.config().mirror.is_some(),
            source,
            transforms,
            endpoint: OnceLock::new(),
            state: Mutex::new(Rank::Consumer, state),
            ctx,
        });
        let service: Weak<dyn Service> = Arc::<Self>::downgrade(&origin) as _;
        origin.endpoint.get_or_init(|| service::endpoint(&stream.ctx.hub, service));
        origin
    }

    fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("set when it was made")
    }

    /// Chooses where a source begins if nothing of it is stored.
    pub(super) fn choose_start(&self, stream: &Stream, is_added: bool) {
        let begin = (!self.is_mirror).then(|| past::begin(stream, &self.source, is_added));
        let mut state = self.state.lock();
        state.is_unasked = is_added;
        if let Some(begin) = begin {
            state.begin = begin;
        }
    }

    /// Whether the origin waits for [`Origin::start`].
    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().phase == Phase::Stopped
    }

    /// Schedules a stopped origin's first request, for the messages after those that are `known`.
    pub(super) fn start(self: &Arc<Self>, known: &SourceState, last: Option<LastStored>) {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        if state.phase != Phase::Stopped {
            return;
        }
        state.progress = Progress { stream_seq: known.seq, ..Progress::default() };
        state.last_stored = last;
        (state.features, state.fails) = (Features::first(self.is_mirror), 0);
        // A mirror's store does not keep the identity.
        if !self.is_mirror {
            state.identity = String::from_utf8_lossy(&known.ident).into_owned();
        }
        if known.seq > 0 && self.is_in_cluster() {
            state.link.note_transfer(now);
        }
        let at = now.after(FIRST + self.spread(&mut state));
        state.phase = Phase::Backoff(at);
        self.arm(&mut state, at);
    }

    /// A random delay for the origins of a stream that has very many. However many they are, they
    /// then make about one request in [`SOURCE_SPACING`].
    fn spread(&self, state: &mut State) -> Duration {
        let sources = self.stream.upgrade().map_or(0, |stream| stream.config().sources.len());
        match sources.saturating_sub(SOURCES_AT_ONCE) {
            0 => Duration::ZERO,
            more => SOURCE_SPACING * state.rng.below(more as u64) as u32,
        }
    }

    /// Stops following the origin.
    pub(super) fn stop(&self) {
        {
            let mut state = self.state.lock();
            state.phase = Phase::Stopped;
            state.drop_unstored();
        }
        self.listen_only(&[]);
    }

    /// The subject that deletes the consumer.
    pub(super) fn delete_subject(&self) -> String {
        reach(&self.source, &format!("DELETE.{}.{}", self.source.name, self.consumer))
    }

    /// Stops, and tries once to delete the consumer unless an operator made it. An interest stream
    /// would otherwise keep all further messages for it.
    pub(super) fn release(self: Arc<Self>) {
        if self.source.consumer.is_some() || self.state.lock().is_unasked {
            return self.stop();
        }
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            let mut state = self.state.lock();
            state.phase = Phase::Releasing;
            let reply = self.reply_subject(&mut state.rng);
            self.listen_only(&[(&reply, ANSWER)]);
            self.post(posts, self.delete_subject().as_bytes(), &reply, b"", b"");
        });
        // The wait only serves a warning. Streams that come and go must not pile up their origins.
        if !self.state.lock().is_durable {
            return self.stop();
        }
        self.ctx.tasks.clone().spawn_abortable(async move {
            self.ctx.hub.env.clock().sleep(SILENCE.to_std()).await;
            self.released(&mut self.state.lock(), Some("timed out"));
        });
    }

    /// Logs a warning, within the account's budget.
    #[track_caller]
    fn warn(&self, text: std::fmt::Arguments<'_>) {
        if self.account.may_log(&self.ctx.hub) {
            self.ctx.hub.log.warn(text);
        }
    }

    /// Ends a release, and warns if a consumer may be left behind.
    fn released(&self, state: &mut State, problem: Option<&str>) {
        let was = std::mem::replace(&mut state.phase, Phase::Stopped);
        self.listen_only(&[]);
        if let Some(problem) = problem.filter(|_| was == Phase::Releasing && state.is_durable) {
            self.warn(format_args!(
                "Cleanup of {} consumer '{} > {}' failed for stream '{} > {}': {problem}",
                self.kind(),
                self.source.name,
                self.consumer,
                self.account.name,
                self.stream_name
            ));
        }
    }

    fn kind(&self) -> &'static str {
        if self.is_mirror { "mirror" } else { "source" }
    }

    fn reply_subject(&self, rng: &mut Rng) -> String {
        let unique = rng.letters(16);
        if !self.ctx.features.api_reply_v2 {
            return format!("$JSC.R.{unique}");
        }
        format!(
            "$JSC.R.{}.{unique}",
            reply_tokens(&self.source, &self.account.name, &self.consumer)
        )
    }

    fn post(&self, posts: &mut Posts, to: &[u8], reply: &str, headers: &[u8], payload: &[u8]) {
        let (account, reply) = (&self.account, reply.as_bytes());
        posts.post(&Post { account, to, subject: to, reply, headers, payload });
    }

    /// Sets the timer to `at`, unless it fires earlier.
    fn arm(self: &Arc<Self>, state: &mut State, at: Mono) {
        if state.armed.is_none_or(|armed| at < armed) {
            let timed: Weak<dyn Timed> = Arc::<Self>::downgrade(self) as _;
            self.ctx.deadlines.replace(timed, state.armed.replace(at), at);
        }
    }

    /// Replaces all subscriptions with these, and with one to the elections of an origin in this cluster.
    fn listen(&self, subjects: &[(&str, &[u8])]) {
        let elections = format!("$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.{}", self.source.name);
        let elections = self.is_in_cluster().then_some((&*elections, ELECTED));
        self.listen_only(&Vec::from_iter(subjects.iter().copied().chain(elections)));
    }

    /// Has a new leader of the origin asked soon, unless the consumer has outlived the last one.
    fn note_election(self: &Arc<Self>, state: &mut State, now: Mono) {
        state.link.note_election(now);
        match state.phase {
            Phase::Backoff(_) | Phase::Requested | Phase::Following => {
                self.arm(state, now.after(link::AFTER_ELECTION));
            }
            Phase::Stopped | Phase::Releasing => {}
        }
    }

    fn listen_only(&self, subjects: &[(&str, &[u8])]) {
        let sublist = &self.account.sublist;
        for sub in self.endpoint().take_subs(false) {
            sublist.remove(&sub);
            sub.close();
        }
        for (subject, sid) in subjects {
            let endpoint = Arc::downgrade(self.endpoint());
            let sub = Arc::new(Subscription::new(endpoint, subject.as_bytes(), b"", sid));
            if sublist.insert(sub.clone()).is_ok() {
                // Cannot fail: the old subscriptions are gone, so the sids are free.
                let _ = self.endpoint().add_sub(self.ctx.hub.seed, &sub);
            }
        }
    }

    /// Retries soon unless the consumer is delivering; a new connection may reach the origin.
    pub(super) fn retry(self: &Arc<Self>) {
        self.retry_soon(&mut self.state.lock(), self.ctx.hub.env.clock().now());
    }

    fn retry_soon(self: &Arc<Self>, state: &mut State, now: Mono) {
        /// Time for the connection to exchange interest.
        const SOON: Duration = Duration::from_millis(250);
        state.link.join(now);
        match state.phase {
            Phase::Backoff(_) | Phase::Requested => {
                (state.fails, state.asked) = (0, None);
                self.again(state, now.after(SOON));
            }
            Phase::Following => self.arm(state, now.after(SOON)),
            Phase::Stopped | Phase::Releasing => {}
        }
    }

    /// Notices that an external origin is back, also if it connects to another server.
    fn look(self: &Arc<Self>, state: &mut State, now: Mono) {
        if self.source.external.is_none()
            || matches!(state.phase, Phase::Stopped | Phase::Releasing)
        {
            return;
        }
        if state.link.note(self.account.has_interest(self.delete_subject().as_bytes())) {
            self.retry_soon(state, now);
        }
        let next = now.after(link::POLL + self.spread(state));
        self.arm(state, next);
    }

    /// The timeout of a request that was sent at `asked`.
    fn timeout(&self, state: &State, asked: Mono) -> Duration {
        let usual = if self.source.consumer.is_some() { RESET_WITHIN } else { ANSWERED_WITHIN };
        state.link.timeout(asked, usual)
    }

    /// Whether the origin is in this cluster. What has ended its consumer may then have taken the
    /// leader that has to answer the next request.
    fn is_in_cluster(&self) -> bool {
        self.source.external.is_none() && self.ctx.is_clustered()
    }

    /// Schedules another consumer request, with backoff.
    fn again(self: &Arc<Self>, state: &mut State, now: Mono) {
        if state.phase == Phase::Following
            && (self.is_in_cluster() || self.source.external.is_some())
        {
            state.link.lose(now);
        }
        if state.link.is_starting(now) {
            state.fails = 0;
        }
        let mut backoff = (BACKOFF * state.fails).min(BACKOFF_MAX);
        // An origin that has just delivered is there, and need not wait for those that are not.
        if state.phase != Phase::Following {
            backoff += self.spread(state);
        }
        let earliest = state.asked.map_or(now, |asked| state.link.next_request(asked, PAUSE));
        let at = earliest.max(now).after(backoff);
        state.phase = Phase::Backoff(at);
        state.drop_unstored();
        state.features = Features::first(self.is_mirror);
        self.listen(&[]);
        self.arm(state, at);
    }
}

impl Service for Origin {
    fn disk_use(&self) -> DiskUse {
        self.stream.upgrade().map_or(DiskUse::Never, |stream| stream.disk_use())
    }

    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        let state = &mut *state;
        // What has waited for the disk may belong to an earlier request, whose subscriptions are closed.
        // The position in its answer would set the progress back.
        let is_current = |arrival: &&Arrival<'_>| !arrival.sub.is_closed();
        for kind in arrivals.chunk_by(|one, next| one.sub.sid() == next.sub.sid()) {
            if kind[0].sub.sid() == ANSWER {
                for arrival in kind.iter().filter(is_current) {
                    self.answered(state, arrival, now, posts);
                }
                continue;
            }
            if kind[0].sub.sid() == ELECTED {
                self.note_election(state, now);
                continue;
            }
            let messages = kind.iter().filter(is_current).map(Incoming::new);
            // An operator's consumer may still deliver from before its reset, so those messages are
            // dropped.
            if state.phase == Phase::Requested && self.source.consumer.is_none() {
                self.keep_early(state, messages);
            } else {
                state.is_alive = true;
                self.receive(state, messages, now, posts);
            }
        }
    }
}

impl Timed for Origin {
    fn disk_use(&self) -> DiskUse {
        Service::disk_use(self)
    }

    fn lane(&self) -> Option<TimerLane> {
        Some(TimerLane::Assets(self.account.id))
    }

    fn publisher(&self) -> Arc<Endpoint> {
        self.endpoint().clone()
    }

    fn due(self: Arc<Self>, now: Mono, posts: &mut Posts) {
        let mut state = self.state.lock();
        let state = &mut *state;
        if state.armed.is_some_and(|armed| armed > now) {
            return;
        }
        state.armed = None;
        self.look(state, now);
        let alive_at = if state.phase == Phase::Following { state.heard } else { state.asked };
        match state.link.check_election(now, alive_at) {
            ControlFlow::Continue(Some(at)) => self.arm(state, at),
            ControlFlow::Break(()) if !matches!(state.phase, Phase::Stopped | Phase::Releasing) => {
                state.fails = 0;
                self.again(state, now);
            }
            _ => {}
        }
        match state.phase {
            Phase::Backoff(at) if at <= now => self.request_consumer(state, now, posts),
            Phase::Backoff(at) => self.arm(state, at),
            Phase::Requested => {
                let asked = state.asked.unwrap_or(now);
                let late = asked.after(self.timeout(state, asked));
                if late <= now {
                    // The backoff is for origins that cannot be reached.
                    match state.is_alive {
                        true => state.fails = 0,
                        false => state.fails += u32::from(!state.link.is_electing(asked)),
                    }
                    self.again(state, now);
                } else {
                    self.arm(state, late);
                }
            }
            Phase::Following => {
                let heard = state.heard.unwrap_or(now);
                let is_external = self.source.external.is_some();
                let late = heard.after(state.link.silence(heard, is_external, SILENCE.to_std()));
                if late <= now {
                    self.again(state, now);
                } else {
                    self.arm(state, late);
                }
            }
            Phase::Stopped | Phase::Releasing => {}
        }
    }
}
