//! Follows one origin: requests a push consumer there, and requests it again after silence or a
//! gap.

use super::backlog::Backlog;
use super::link::{self, Link};
use super::past;
use super::progress::{Delivery, Next, Progress};
use super::request::{Answer, Features, Refusal, Requester, SILENCE, Start, reach, reply_tokens};
use crate::base::limits::{
    SOURCE_BACKLOG_MAX, SOURCE_SPACING, SOURCE_TEXT_MAX, SOURCES_AT_ONCE, SOURCES_BACKLOG_MAX,
    SOURCES_EARLY_MAX,
};
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Held;
use crate::base::{Mono, Rng, json};
use crate::broker::batch::Publisher;
use crate::broker::{
    Account, Arrival, Endpoint, Hears, Post, Posts, Service, Subscription, service,
};
use crate::jetstream::context::Context;
use crate::jetstream::deadlines::{Lane, Timed};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::ingest::{
    Incoming, MessageBuffer, QueueLimits, SLOW_TURN, Sourced, delivered,
};
use crate::jetstream::stream::{STREAM_IDENTITY, Stream};
use crate::model::{AckPolicy, ConsumerConfig, StreamSource};
use crate::store::sources::SourceState;
use crate::wire::transform::Transform;
use crate::wire::{headers, subject};
use std::borrow::Cow;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The sids of the API response and delivery subscriptions.
const ANSWER: &[u8] = b"answer";
const MESSAGE: &[u8] = b"message";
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
/// The buffer limit for messages that arrive before the API response. The excess is requested
/// again. A consumer's first window of flow control is half as large.
const EARLY_MAX: usize = 4 << 20;
/// Messages are stored once the copies of their headers and subjects have this many bytes.
const GATHERED_MAX: usize = 256 << 10;
/// After this many stalled heartbeats in a row, the flow control replies are presumed lost.
const STALLED_AFTER: u32 = 3;
/// A mirror with less lag counts as caught up, since a busy origin is always a little ahead.
const CAUGHT_UP_LAG: u64 = 10;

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
    /// The start position while no message has been read.
    begin: Start,
    pub heard: Option<Mono>,
    pub error: Option<ApiError>,
    /// The mirror's origin was recreated, so the mirror has messages of both streams.
    pub is_mixed: bool,
    /// Distinguishes the origin from a later stream of the same name.
    identity: String,
    /// Messages that arrived before the API response. Storing them needs the stream identity from
    /// that response.
    early: Option<(MessageBuffer, Held)>,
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

/// A message to store.
struct Gathered<'a> {
    message: Sourced<'a>,
    /// The progress to return to if it is not stored.
    before: Progress,
    /// Its number among the messages that [`Origin::follow`] got.
    at: usize,
}

/// The state of the connection to the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The next request is due at this time.
    Resting(Mono),
    /// A request waits for its answer.
    Asked,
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
            begin: Start::configured(&source),
            heard: None,
            error: None,
            is_mixed: false,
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
    pub(super) fn start(self: &Arc<Self>, known: &SourceState) {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        if state.phase != Phase::Stopped {
            return;
        }
        state.progress = Progress { stream_seq: known.seq, ..Progress::default() };
        (state.features, state.fails) = (Features::first(self.is_mirror), 0);
        // A mirror's store does not keep the identity.
        if !self.is_mirror {
            state.identity = String::from_utf8_lossy(&known.ident).into_owned();
        }
        if known.seq > 0 {
            self.note_loss(&mut state, now);
        }
        let at = now.after(FIRST + self.spread(&mut state));
        state.phase = Phase::Resting(at);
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
        self.listen(&[]);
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
            self.listen(&[(&reply, ANSWER)]);
            self.post(posts, self.delete_subject().as_bytes(), &reply, b"", b"");
        });
        self.ctx.tasks.clone().spawn_abortable(async move {
            self.ctx.hub.env.clock().sleep(SILENCE.to_std()).await;
            self.released(&mut self.state.lock(), Some("timed out"));
        });
    }

    /// Ends a release, and warns if a consumer may be left behind.
    fn released(&self, state: &mut State, problem: Option<&str>) {
        let was = std::mem::replace(&mut state.phase, Phase::Stopped);
        self.listen(&[]);
        if let Some(problem) = problem.filter(|_| was == Phase::Releasing && state.is_durable) {
            self.ctx.hub.log.warn(format_args!(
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
            state.armed = Some(at);
            let timed: Weak<dyn Timed> = Arc::<Self>::downgrade(self) as _;
            self.ctx.deadlines.set(timed, at);
        }
    }

    /// Replaces all subscriptions with these.
    fn listen(&self, subjects: &[(&str, &[u8])]) {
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

    /// Requests a consumer that starts after the last stored message.
    fn request_consumer(self: &Arc<Self>, state: &mut State, now: Mono, posts: &mut Posts) {
        let Some(stream) = self.stream.upgrade() else { return };
        let config = stream.config();
        let options = self.ctx.options.load();
        let start = match state.progress.stream_seq {
            0 => state.begin,
            last => Start::Seq(last.saturating_add(1)),
        };
        let (reply, token) = (self.reply_subject(&mut state.rng), state.rng.letters(16));
        let requester =
            Requester { stream: &config, account: &self.account.name, domain: &options.domain };
        let ask =
            requester.request_consumer(&self.source, &self.consumer, start, state.features, &token);
        self.listen(&[(&reply, ANSWER), (&ask.deliver_subject, MESSAGE)]);
        let mut headers = Vec::new();
        if let Some(level) = state.features.api_level() {
            headers::append(&mut headers, b"Nats-Required-Api-Level", level);
        }
        // An empty header asks for the identity without requiring one: mirrors follow any stream of
        // that name.
        match state.features {
            Features::Identity => {
                let identity = state.identity.as_bytes();
                headers::append(&mut headers, STREAM_IDENTITY.as_bytes(), identity);
            }
            Features::Sourcing if self.is_mirror => {
                headers::append(&mut headers, STREAM_IDENTITY.as_bytes(), b"");
            }
            _ => {}
        }
        self.post(posts, ask.subject.as_bytes(), &reply, &headers, &ask.payload);
        (state.is_unasked, state.is_alive) = (false, false);
        state.progress.restart();
        state.drop_unstored();
        (state.phase, state.asked) = (Phase::Asked, Some(now));
        self.arm(state, now.after(self.timeout(state, now)));
    }

    /// Retries soon unless the consumer is delivering; a new connection may reach the origin.
    pub(super) fn retry(self: &Arc<Self>) {
        self.hurry(&mut self.state.lock(), self.ctx.hub.env.clock().now());
    }

    fn hurry(self: &Arc<Self>, state: &mut State, now: Mono) {
        /// Time for the connection to exchange interest.
        const SOON: Duration = Duration::from_millis(250);
        state.link.join(now);
        match state.phase {
            Phase::Resting(_) | Phase::Asked => {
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
            self.hurry(state, now);
        }
        let next = now.after(link::POLL + self.spread(state));
        self.arm(state, next);
    }

    /// The timeout of a request that was sent at `asked`.
    fn timeout(&self, state: &State, asked: Mono) -> Duration {
        let usual = if self.source.consumer.is_some() { RESET_WITHIN } else { ANSWERED_WITHIN };
        state.link.timeout(asked, usual)
    }

    /// Notes that the consumer is lost. In a cluster, the same crash may have taken the leader that
    /// has to answer the next request.
    fn note_loss(&self, state: &mut State, now: Mono) {
        if self.source.external.is_none() && self.ctx.is_clustered() {
            state.link.lose(now);
        }
    }

    /// Schedules another consumer request, with backoff.
    fn again(self: &Arc<Self>, state: &mut State, now: Mono) {
        if state.phase == Phase::Following {
            self.note_loss(state, now);
        }
        if state.link.is_starting(now) {
            state.fails = 0;
        }
        let mut backoff = (BACKOFF * state.fails).min(BACKOFF_MAX);
        // An origin that has just delivered is there, and need not wait for those that are not.
        if state.phase != Phase::Following {
            backoff += self.spread(state);
        }
        let at = state.asked.map_or(now, |asked| asked.after(PAUSE).max(now)).after(backoff);
        state.phase = Phase::Resting(at);
        state.drop_unstored();
        state.features = Features::first(self.is_mirror);
        self.listen(&[]);
        self.arm(state, at);
    }

    fn answered(
        self: &Arc<Self>,
        state: &mut State,
        arrival: &Arrival<'_>,
        now: Mono,
        posts: &mut Posts,
    ) {
        if state.phase == Phase::Stopped {
            return;
        }
        let answer: Result<Answer, _> = json::from_slice(arrival.payload);
        if state.phase == Phase::Releasing {
            let refusal = answer.ok().and_then(|answer| answer.error);
            let problem = refusal.map(|e| format!("{} ({})", e.description, e.err_code));
            return self.released(state, problem.as_deref());
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(e) => return self.refused(state, errors::invalid_json(e), now),
        };
        if let Some(Refusal { code, err_code, description }) = answer.error {
            if err_code == errors::consumer_stream_identity_mismatch("").err_code {
                // The origin was recreated, so read it from the start.
                self.report_recreated();
                state.identity.clear();
                state.progress = Progress::default();
                state.begin = Start::configured(&self.source);
                return self.again(state, now);
            }
            let of_older = [errors::REQUIRED_API_LEVEL, errors::invalid_json("")];
            let is_older = of_older.iter().any(|error| error.err_code == err_code);
            if let Some(features) = state.features.lower().filter(|_| is_older) {
                state.features = features;
                return self.request_consumer(state, now, posts);
            }
            let description = cut(&description).to_owned().into();
            let error = ApiError { code, err_code, description };
            return self.refused(state, error, now);
        }
        if let Err(error) = self.check(answer.config.as_ref()) {
            return self.refused(state, error, now);
        }
        (state.error, state.fails, state.stalls) = (None, 0, 0);
        state.is_durable = answer.config.is_some_and(|config| !config.durable_name.is_empty());
        if let Some(identity) = headers::value(arrival.headers, STREAM_IDENTITY.as_bytes()) {
            let identity = cut(&String::from_utf8_lossy(identity)).to_owned();
            if !state.identity.is_empty() && state.identity != identity {
                self.report_recreated();
                state.is_mixed = self.is_mirror;
                if !self.is_mirror {
                    // The requested start sequence belonged to the old stream.
                    state.identity = identity;
                    state.progress = Progress::default();
                    state.begin = match Start::configured(&self.source) {
                        // The last request moved an operator's consumer to the old position, so
                        // move it back.
                        Start::All if self.source.consumer.is_some() => Start::Seq(1),
                        configured => configured,
                    };
                    return self.again(state, now);
                }
            }
            state.identity = identity;
        }
        (state.phase, state.heard) = (Phase::Following, Some(now));
        self.arm(state, now.after(SILENCE.to_std()));
        // `delivered` gives the start position only before the first delivery.
        if answer.delivered.consumer_seq == 0 {
            let begins = answer.delivered.stream_seq;
            state.progress.stream_seq = state.progress.stream_seq.max(begins);
            if self.is_mirror
                && let Some(stream) = self.stream.upgrade()
            {
                stream.skip_to(begins, posts);
                if answer.num_pending == 0 {
                    stream.note_caught_up();
                }
            }
        }
        if let Some((early, _held)) = state.early.take() {
            self.receive(state, early.iter(), now, posts);
        }
    }

    /// Keeps messages until the answer comes, as far as they fit.
    fn keep_early<'a>(&self, state: &mut State, messages: impl Iterator<Item = Incoming<'a>>) {
        let Some(account) = self.stream.upgrade().and_then(|it| it.account.upgrade()) else {
            return;
        };
        let all = &account.held.early;
        let (early, held) =
            state.early.get_or_insert_with(|| (MessageBuffer::default(), all.hold()));
        for message in messages {
            if early.bytes() < EARLY_MAX && all.bytes() < SOURCES_EARLY_MAX {
                early.push(&message);
                held.set(early.bytes());
            }
        }
    }

    /// Checks that the response describes a usable consumer.
    fn check(&self, consumer: Option<&ConsumerConfig>) -> Result<(), ApiError> {
        let Some(consumer) = consumer else {
            let text = "invalid consumer create response";
            return Err(match self.is_mirror {
                true => errors::mirror_consumer_setup_failed(text),
                false => errors::source_consumer_setup_failed(text),
            });
        };
        if self.source.consumer.is_none() || consumer.ack_policy == AckPolicy::FlowControl {
            return Ok(());
        }
        Err(match self.is_mirror {
            true => errors::MIRROR_CONSUMER_REQUIRES_ACK_FC,
            false => errors::SOURCE_CONSUMER_REQUIRES_ACK_FC,
        })
    }

    /// Records and logs the error, and retries with backoff.
    fn refused(self: &Arc<Self>, state: &mut State, error: ApiError, now: Mono) {
        let stream = &self.stream_name;
        self.ctx.hub.log.warn(format_args!(
            "JetStream error response for stream {stream} create source consumer {}: {error}",
            self.source.name
        ));
        // The end of the last subscription may reach the meta leader after the request.
        let is_early = error == errors::CONSUMER_NAME_EXIST && state.link.is_electing(now);
        state.error = Some(error);
        state.fails += u32::from(!is_early);
        self.again(state, now);
    }

    fn report_recreated(&self) {
        let (name, stream) = (&self.source.name, &self.stream_name);
        self.ctx.hub.log.warn(format_args!(
            "JetStream source stream {name:?} for stream '{stream}' was recreated"
        ));
    }

    /// Answers a flow control request. It may come from another account, which must not choose
    /// other subjects of this one.
    fn resume(&self, posts: &mut Posts, to: &[u8], headers: &[u8]) {
        if to.starts_with(b"$JS.FC.") || to.starts_with(b"_R_.") {
            self.post(posts, to, "", headers, b"");
        }
    }

    /// Handles a heartbeat or a flow control request.
    fn control(
        self: &Arc<Self>,
        state: &mut State,
        arrival: &Incoming<'_>,
        now: Mono,
        posts: &mut Posts,
    ) {
        if !arrival.reply.is_empty() {
            let Progress { stream_seq, consumer_seq, .. } = state.progress;
            let headers = format!(
                "NATS/1.0\r\nNats-Last-Consumer: {consumer_seq}\r\nNats-Last-Stream: {stream_seq}\r\n\r\n"
            );
            return self.resume(posts, arrival.reply, headers.as_bytes());
        }
        let last = headers::value(arrival.headers, b"Nats-Last-Consumer");
        let last = last.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
        if last.is_some_and(|last| state.progress.has_missed(last)) {
            return self.again(state, now);
        }
        let Some(to) = headers::value(arrival.headers, b"Nats-Consumer-Stalled") else {
            (state.stalls, state.error) = (0, None);
            return;
        };
        self.resume(posts, to, b"");
        state.stalls = state.stalls.saturating_add(1);
        if state.stalls == STALLED_AFTER {
            state.error = Some(errors::SOURCE_CONSUMER_FLOW_CONTROL_STALLED);
            self.ctx.hub.log.warn(format_args!(
                "JetStream stream '{} > {}' {} '{}' is stalled on flow control, replies are not \
                 reaching the consumer",
                self.account.name,
                self.stream_name,
                self.kind(),
                self.source.name
            ));
        }
    }

    /// Converts a delivery into the message to store.
    fn adopt<'a>(
        &self,
        state: &mut State,
        arrival: &Incoming<'a>,
        delivery: &Delivery,
    ) -> Sourced<'a> {
        let mut block = arrival.headers.to_vec();
        headers::remove_prefix(&mut block, b"Nats-Expected-");
        headers::remove_prefix(&mut block, b"Nats-Batch-");
        if !self.is_mirror {
            headers::remove(&mut block, b"Nats-Stream-Source");
            let index = self.source.index_name();
            let (stream, filter) = index.split_once(' ').unwrap_or((&index, "> >"));
            let mut from = format!("{stream} {} {filter} ", delivery.stream_seq).into_bytes();
            from.extend_from_slice(arrival.subject);
            if !state.identity.is_empty() {
                from.push(b' ');
                from.extend_from_slice(state.identity.as_bytes());
            }
            headers::append(&mut block, b"Nats-Stream-Source", &from);
        }
        let matches = |transform: &&Transform| {
            subject::subset_match(arrival.subject, transform.source().as_bytes())
        };
        // A message whose subject cannot be transformed keeps it, so that later ones go on.
        let transformed =
            self.transforms.iter().find(matches).and_then(|transform| {
                transform.match_subject(arrival.subject, &mut state.rng).ok()
            });
        Sourced {
            subject: transformed.map_or(Cow::Borrowed(arrival.subject), Cow::Owned),
            headers: block,
            payload: arrival.payload,
            place: self.is_mirror.then_some((delivery.stream_seq, delivery.time_ns)),
        }
    }

    /// Handles the consumer's messages for one turn, and leaves the others to a task.
    fn receive<'a>(
        self: &Arc<Self>,
        state: &mut State,
        messages: impl Iterator<Item = Incoming<'a>> + Clone,
        now: Mono,
        posts: &mut Posts,
    ) {
        let mut handled = 0;
        if state.backlog.is_none() {
            let Some(left) = self.follow(state, messages.clone(), now, posts) else { return };
            handled = left;
            self.follow_in_task(posts);
        }
        let backlog = state.backlog.get_or_insert_default();
        if state.phase == Phase::Following
            && let Some(stream) = self.stream.upgrade()
            && let Some(account) = stream.account.upgrade()
        {
            // Flow control limits the bytes that a consumer sends ahead, and not their number.
            let limits = QueueLimits {
                messages: usize::MAX,
                bytes: SOURCE_BACKLOG_MAX,
                account: account.held.backlogs.clone(),
                account_bytes: SOURCES_BACKLOG_MAX,
            };
            backlog.add(messages.skip(handled), &limits);
        }
    }

    /// Handles the backlog turn by turn, and ends it once it is empty.
    fn follow_in_task(self: &Arc<Self>, posts: &mut Posts) {
        let (origin, mut sent) = (self.clone(), Some(delivered(posts)));
        self.ctx.tasks.spawn_abortable(async move {
            while let Some(mut earlier) = sent.take() {
                earlier.recv().await;
                tokio::task::yield_now().await;
                service::publish(&origin.ctx.hub, origin.endpoint(), |posts| {
                    sent = origin.follow_backlog(posts).then(|| delivered(posts));
                });
            }
        });
    }

    /// Handles a part of the backlog. Returns false if it was empty.
    fn follow_backlog(self: &Arc<Self>, posts: &mut Posts) -> bool {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some((first, part)) = state.backlog.as_mut().and_then(|backlog| backlog.take()) else {
            state.backlog = None;
            return false;
        };
        let messages = part.clone().filter_map(|at| first.get(at));
        let left = self.follow(state, messages, self.ctx.hub.env.clock().now(), posts);
        if let Some(backlog) = state.backlog.as_mut().filter(|_| state.phase == Phase::Following) {
            backlog.put_back(first, left.map_or(part.end, |left| part.start + left));
        }
        true
    }

    /// Handles the consumer's deliveries and control messages. If the turn that began `now` is
    /// spent first, returns how many are handled.
    fn follow<'a>(
        self: &Arc<Self>,
        state: &mut State,
        messages: impl Iterator<Item = Incoming<'a>>,
        now: Mono,
        posts: &mut Posts,
    ) -> Option<usize> {
        let (mut gathered, mut bytes, mut has_stored) = (Vec::new(), 0, false);
        for (at, message) in messages.enumerate() {
            if state.phase != Phase::Following {
                break;
            }
            if std::mem::take(&mut has_stored)
                && self.ctx.hub.env.clock().now().since(now) >= SLOW_TURN
            {
                return Some(at);
            }
            state.heard = Some(now);
            if message.payload.is_empty() && message.headers.starts_with(b"NATS/1.0 100 ") {
                has_stored = !gathered.is_empty();
                if let Some(left) = self.store(state, &mut gathered, now, posts) {
                    return Some(left);
                }
                let mark = posts.mark();
                self.control(state, &message, now, posts);
                // The reply lets a work queue origin remove its messages, so hold it until they are
                // committed here.
                self.stream.upgrade().inspect(|stream| stream.park(mark, posts));
                continue;
            }
            let Some(delivery) = Delivery::read(message.reply) else { continue };
            (state.stalls, state.error) = (0, None);
            let before = state.progress;
            match state.progress.next(&delivery) {
                Next::Store => {
                    let sourced = self.adopt(state, &message, &delivery);
                    bytes += sourced.subject.len() + sourced.headers.len();
                    gathered.push(Gathered { message: sourced, before, at });
                    if bytes >= GATHERED_MAX {
                        (bytes, has_stored) = (0, true);
                        if let Some(left) = self.store(state, &mut gathered, now, posts) {
                            return Some(left);
                        }
                    }
                }
                Next::Ignore => {}
                Next::Again => {
                    if let Some(left) = self.store(state, &mut gathered, now, posts) {
                        return Some(left);
                    }
                    self.again(state, now);
                }
            }
        }
        self.store(state, &mut gathered, now, posts)
    }

    /// Stores the gathered messages. If the turn is spent first, returns the number of the first
    /// that is left.
    fn store(
        self: &Arc<Self>,
        state: &mut State,
        gathered: &mut Vec<Gathered<'_>>,
        now: Mono,
        posts: &mut Posts,
    ) -> Option<usize> {
        let (messages, places): (Vec<_>, Vec<_>) =
            gathered.drain(..).map(|one| (one.message, (one.before, one.at))).unzip();
        let stream = self.stream.upgrade().filter(|_| !messages.is_empty())?;
        if self.is_mirror && state.progress.lag < CAUGHT_UP_LAG {
            stream.note_caught_up();
        }
        match stream.take_sourced(&messages, posts) {
            Ok(taken) => {
                let (before, at) = *places.get(taken)?;
                state.progress = before;
                Some(at)
            }
            Err((failed, error)) => {
                state.progress = places[failed].0;
                let name = &stream.name;
                self.ctx.hub.log.debug(format_args!(
                    "Error processing inbound source {:?} for '{name}': {error}",
                    self.source.name
                ));
                self.again(state, now);
                None
            }
        }
    }
}

/// What a source keeps of a text from its origin, which any client can play.
fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(SOURCE_TEXT_MAX)]
}

impl Service for Origin {
    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        let state = &mut *state;
        for kind in arrivals.chunk_by(|one, next| one.sub.sid() == next.sub.sid()) {
            if kind[0].sub.sid() == ANSWER {
                kind.iter().for_each(|arrival| self.answered(state, arrival, now, posts));
                continue;
            }
            let messages = kind.iter().map(Incoming::new);
            // An operator's consumer may still deliver from before its reset, so those messages are
            // dropped.
            if state.phase == Phase::Asked && self.source.consumer.is_none() {
                self.keep_early(state, messages);
            } else {
                state.is_alive = true;
                self.receive(state, messages, now, posts);
            }
        }
    }
}

impl Timed for Origin {
    fn lane(&self) -> Option<Lane> {
        Some(Lane::Assets(self.account.id))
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
        match state.phase {
            Phase::Resting(at) if at <= now => self.request_consumer(state, now, posts),
            Phase::Resting(at) => self.arm(state, at),
            Phase::Asked => {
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
                let late = heard.after(state.link.silence(heard, SILENCE.to_std()));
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
